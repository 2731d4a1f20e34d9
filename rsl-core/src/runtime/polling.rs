//! Threads that poll for work instead of sleeping, so that no work has to wait for a wake-up.

/// The number of processors that fit in the system's affinity mask. `core_affinity` panics if a processor
/// number does not fit.
const PROCESSORS: usize = if cfg!(windows) { usize::BITS as usize } else { 1024 };

/// Identifies a thread that polls for work instead of sleeping.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Poller {
    Loop,
    Execution,
}

/// Pins the calling thread to the entry of `processors` that belongs to `thread`. Does nothing if the list is
/// empty.
pub(crate) fn pin(processors: &[usize], thread: Poller) {
    let Some(&id) = processors.iter().cycle().nth(thread as usize) else { return };
    if id >= PROCESSORS || !core_affinity::set_for_current(core_affinity::CoreId { id }) {
        tracing::warn!(processor = id, ?thread, "the thread cannot be kept on this processor");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_processor_that_does_not_exist_is_ignored() {
        let before = core_affinity::get_core_ids();
        for id in [PROCESSORS - 1, PROCESSORS, 1 << 20, usize::MAX] {
            pin(&[id], Poller::Execution);
            assert_eq!(core_affinity::get_core_ids(), before);
        }
    }
}
