//! What a turn leaves for the disk.

use crate::engine::{AppendSeq, SaveRequest};
use crate::format::{Progress, Record};
use crate::types::Decree;

/// The records of a turn that must become durable. They are written in order and synced once.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) records: Vec<(Record, Option<Decree>)>,
    /// The last append.
    pub(crate) through: Option<AppendSeq>,
    /// The highest defunct configuration number, written after the records.
    pub(crate) defunct: Option<u32>,
    /// How far the log reaches with these records, written after them.
    pub(crate) progress: Option<Progress>,
    /// The first member set of a bootstrap.
    pub(crate) members: Option<SaveRequest>,
}

impl Batch {
    pub(crate) const fn is_empty(&self) -> bool {
        self.records.is_empty() && self.defunct.is_none() && self.members.is_none()
    }

    pub(crate) fn len(&self) -> u64 {
        self.records.iter().map(|(record, _)| record.padded_len()).sum()
    }
}
