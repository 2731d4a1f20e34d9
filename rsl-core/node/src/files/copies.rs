//! Sends and receives a checkpoint between members. An interrupted copy resumes where it stopped [XFER-55].
//!
//! The receiver keeps the bytes that have arrived (the *partial copy*), and asks for the rest. The legacy
//! request has no field for an offset, so the offset travels in other header fields (see `RESUME_MARKER`).
//! Meanwhile the sender does not delete the checkpoint, which is then called *lent*.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddrV4;
use std::time::Duration;

use parking_lot::Mutex;
use rsl_core_protocol::engine::CheckpointInfo;
use rsl_core_protocol::types::{Ballot, Decree, MemberId};
use rsl_core_protocol::wire::Header;
use rsl_core_storage::{CopyRequest, DiskFile, PartialCopy, PublishError, continuation, copy_checkpoint};

use super::Files;

/// How long the source keeps a checkpoint after a transfer of it was interrupted.
const RESUME_WINDOW: Duration = Duration::from_secs(120);
/// A request to resume a copy carries this marker as the member id of its ballot. The request's ballot number
/// and configuration number together encode the byte offset.
const RESUME_MARKER: &str = "RSLresume";

#[derive(Debug, Default)]
pub(super) struct Copies {
    /// Held during a resumable copy, so that only one runs at a time.
    turn: Mutex<()>,
    /// The partial copy, and whether its source has answered the last attempt.
    partial: Mutex<Option<(PartialCopy, bool)>>,
    /// Protects checkpoints from deletion during transfers. Each value holds the number of running transfers,
    /// and the deadline for resuming an interrupted transfer.
    lent: Mutex<BTreeMap<Decree, (u32, Duration)>>,
}

/// An event in an outgoing checkpoint transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sending {
    /// The transfer begins.
    Begins,
    /// All bytes were sent.
    Done,
    /// The transfer was interrupted.
    Broken,
}

impl Copies {
    pub(super) fn new(partial: Option<PartialCopy>) -> Copies {
        Copies { partial: Mutex::new(partial.map(|partial| (partial, true))), ..Copies::default() }
    }
}

impl Files {
    /// Rewrites a checkpoint request so that it resumes the partial copy, if that copy is still useful.
    /// Returns the address to fetch from, and the checkpoint's size. If `after` is set, the partial copy is
    /// useful only if it is newer than that decree. Does no disk I/O.
    pub(crate) fn resume(
        &self,
        request: &mut Header,
        from: SocketAddrV4,
        size: u64,
        after: Option<Decree>,
    ) -> (SocketAddrV4, u64) {
        let mut known = self.copies.partial.lock();
        let Some((partial, is_answered)) = known.as_mut() else {
            return (from, size);
        };
        if !request.version.has_string_ids() {
            return (from, size);
        }
        let is_of_use = after.map_or(partial.decree == request.decree, |last| partial.decree > last);
        // Return to the partial copy's source if it answered the last attempt. Another source can continue
        // the copy only if it offers the same checkpoint.
        let found = if is_of_use && std::mem::take(is_answered) {
            (partial.source, partial.size)
        } else if partial.decree == request.decree {
            (from, size)
        } else {
            return (from, size);
        };
        let [a, b, c, d, high @ ..] = partial.offset.to_le_bytes();
        request.ballot =
            Ballot::new(u32::from_le_bytes([a, b, c, d]), RESUME_MARKER.parse().unwrap_or(MemberId::EMPTY));
        request.decree = partial.decree;
        request.configuration = u32::from_le_bytes(high);
        found
    }

    /// Copies a checkpoint from a learn stream. If `from` is given, an interrupted copy is kept so that it
    /// can be resumed.
    pub fn copy_from(
        &self,
        from: Option<SocketAddrV4>,
        (decree, size, promised): (Decree, u64, Ballot),
        source: &mut dyn io::Read,
    ) -> Result<CheckpointInfo, PublishError> {
        let request = CopyRequest { decree, size, promised, max_header: self.settings.max_header };
        let mut source = self.copying(source);
        let started = self.timer.elapsed();
        let copied = match from {
            None => copy_checkpoint(&self.directory, request, &mut source),
            Some(from) => {
                // Wait for the previous copy, which may still be running although it was cancelled.
                let _turn = self.copies.turn.lock();
                let before = self.copies.partial.lock().take().map(|(partial, _)| partial);
                let copied = self.directory.copy_resumably(from, request, &mut source);
                // The source counts as answering if the partial copy has changed, and no read has timed out.
                let is_silent = matches!(&copied, Err(PublishError::Io(error)) if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock));
                let partial = self.directory.partial_copy();
                *self.copies.partial.lock() =
                    partial.map(|partial| (partial, Some(partial) != before && !is_silent));
                copied
            }
        };
        copied.inspect(|info| {
            let mut checkpoints = self.checkpoints.lock();
            checkpoints.copied += 1;
            checkpoints.made(info, &*self.timer, started);
            drop(checkpoints);
            self.alert(info);
        })
    }

    /// Deletes the partial copy unless it is newer than the current checkpoint.
    pub(super) fn drop_overtaken_copy(&self) {
        let Some(_turn) = self.copies.turn.try_lock() else { return };
        if self
            .copies
            .partial
            .lock()
            .take_if(|(partial, _)| Some(partial.decree) <= self.current_checkpoint())
            .is_some()
        {
            self.directory.drop_partial_copy();
        }
    }

    /// Handles a request to resume a copy. Returns the prefix of the reply, and the file offset at which
    /// sending continues.
    pub(super) fn rest_for(&self, request: &Header, file: &dyn DiskFile) -> Option<([u8; 16], u64)> {
        let is_asked = request.ballot.member.as_bytes() == RESUME_MARKER.as_bytes()
            && Some(request.decree) <= self.current_checkpoint();
        if !is_asked {
            return None;
        }
        continuation(file, u64::from(request.configuration) << 32 | u64::from(request.ballot.id)).ok()
    }

    /// Protects a checkpoint from deletion while it is sent, and for a while after an interrupted transfer.
    pub fn note_sending(&self, decree: Decree, news: Sending) {
        let mut lent = self.copies.lent.lock();
        let now = self.timer.elapsed();
        let (running, until) = lent.entry(decree).or_default();
        *running = if news == Sending::Begins { *running + 1 } else { running.saturating_sub(1) };
        *until = if news == Sending::Broken { now + RESUME_WINDOW } else { Duration::ZERO };
        lent.retain(|_, (running, until)| *running > 0 || *until > now);
    }

    /// Returns the checkpoints that must not be deleted, because other members are still copying them.
    pub(super) fn lent(&self) -> Vec<Decree> {
        let lent = self.copies.lent.lock();
        let now = self.timer.elapsed();
        lent.iter()
            .filter(|(_, (running, until))| *running > 0 || *until > now)
            .map(|(decree, _)| *decree)
            .collect()
    }
}
