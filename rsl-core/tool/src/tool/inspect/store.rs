//! Recognises a checkpoint that only points to a state on disk. The store is the application's, so no tool
//! can read it.

use std::path::Path;

use rsl_core_protocol::format::FileName;
use rsl_core_storage::{CheckpointReader, PlannedStart, StoredPosition, ToolDisk};
use serde_json::{Value, json};

/// The position that a checkpoint points to. `None` if it holds a state, or is damaged, which a survey
/// reports.
#[must_use]
pub fn pointer_in(checkpoint: &Path) -> Option<StoredPosition> {
    StoredPosition::pointer_in(&mut CheckpointReader::open(&ToolDisk::InPlace, checkpoint).ok()?).ok()?
}

/// The position that the store of a directory must have reached. `None` if the files that this start reads
/// hold the whole state.
#[must_use]
pub fn needed_by(directory: &Path, start: &PlannedStart) -> Option<StoredPosition> {
    pointer_in(&directory.join(FileName::Checkpoint(start.checkpoint?.decree).to_string()))
}

/// A position as JSON.
#[must_use]
pub fn to_json(position: StoredPosition) -> Value {
    json!({ "decree": position.decree.0, "set": position.set.map(|set| set.to_string()) })
}
