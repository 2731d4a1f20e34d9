//! Threads that look for work all the time, so that nothing waits until they wake up.

/// The size of the system's affinity mask. `core_affinity` panics at higher numbers.
const PROCESSORS: usize = if cfg!(windows) { usize::BITS as usize } else { 1024 };

/// The processors of a replica whose loop and execution thread do not sleep.
#[derive(Clone, Debug)]
pub(super) struct Polling {
    /// Empty: any.
    pub(super) processors: Vec<usize>,
}

/// The threads that do not sleep.
#[derive(Clone, Copy, Debug)]
pub(super) enum Poller {
    Loop,
    Execution,
}

impl Polling {
    /// Keeps the calling thread on its processor.
    pub(super) fn pin(&self, thread: Poller) {
        let place = match thread {
            Poller::Loop => 0,
            Poller::Execution => 1,
        };
        let Some(&id) = self.processors.iter().cycle().nth(place) else { return };
        if id >= PROCESSORS || !core_affinity::set_for_current(core_affinity::CoreId { id }) {
            tracing::warn!(processor = id, ?thread, "the thread cannot be kept on this processor");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_processor_that_does_not_exist_is_ignored() {
        let before = core_affinity::get_core_ids();
        for id in [PROCESSORS - 1, PROCESSORS, 1 << 20, usize::MAX] {
            Polling { processors: vec![id] }.pin(Poller::Execution);
            assert_eq!(core_affinity::get_core_ids(), before);
        }
    }
}
