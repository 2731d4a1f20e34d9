//! Tracks pending log writes and the messages that wait for them, and batches requests for the engine.

mod appends;
mod batch_delay;

pub(super) use self::appends::Appends;
pub(super) use self::batch_delay::BatchDelay;
