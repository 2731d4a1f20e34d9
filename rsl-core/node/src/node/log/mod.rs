//! What is on its way to the disk, what waits for it, and when requests leave for the engine.

mod appends;
mod batch_delay;
mod marks;

pub(super) use self::appends::Appends;
pub(super) use self::batch_delay::BatchDelay;
pub use self::marks::Mark;
pub(super) use self::marks::Marks;
