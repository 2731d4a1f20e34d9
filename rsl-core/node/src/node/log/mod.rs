//! The writes that are not durable yet, the messages that wait for them, and when requests go to the engine.

mod appends;
mod batch_delay;

pub(super) use self::appends::Appends;
pub(super) use self::batch_delay::BatchDelay;
