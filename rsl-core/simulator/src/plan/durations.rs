//! How long the calls of the application and the syncs of each disk take. These durations remain after the
//! faults have ended.

use std::time::Duration;

use super::Plan;
use crate::rng::Rng;

/// The longest call of the application, in election delays.
const LONGEST_CALL: u32 = 3;

/// The space that an empty vote takes in a log.
const PAGE_LEN: u64 = 512;

#[derive(Clone, Debug, Default)]
pub(crate) struct Durations {
    /// The usual time of a sync at each node. A node without an entry has that of [`Plan::sync`].
    syncs: Vec<Duration>,
    /// If set, every sync takes exactly this long.
    pub(crate) steady_sync: Option<Duration>,
    /// The longest time of the calls that read or write the whole state. Each takes at least half of it.
    pub(crate) save: Duration,
    pub(crate) load: Duration,
    pub(crate) digest: Duration,
    /// Per 1000 other calls before the healing, how many take up to [`LONGEST_CALL`] election delays.
    slow_calls: u64,
}

impl Durations {
    /// The longest time for which a checkpoint stops execution: the save, the trial load with a digest before
    /// and after, and the digest that the members must agree on before it is published.
    pub(crate) fn checkpoint(&self) -> Duration {
        self.save + self.load + self.digest * 3
    }
}

impl Plan {
    pub(super) fn with_durations(mut self) -> Plan {
        let rng = &mut Rng::new(self.seed, 83);
        let delay = self.settings.election_delay;
        if rng.chance(500) {
            let speeds = [self.sync, Duration::ZERO, delay.min(Duration::from_secs(1)) / 20];
            self.durations.syncs = self.versions.iter().map(|_| rng.pick(&speeds)).collect();
        }
        let longest = if rng.chance(250) { delay * LONGEST_CALL } else { delay / 100 };
        let mut draw =
            || if rng.chance(500) { rng.between(longest / 10, longest) } else { rng.any_scale(longest) };
        let save = draw();
        let load = draw();
        let digest = draw();
        let digest = if self.service.has_digest { digest } else { Duration::ZERO };
        let slow_calls = rng.pick(&[0, 0, 0, 3, 20]);
        self.durations = Durations { save, load, digest, slow_calls, ..self.durations };
        // Requests may fill a log during one checkpoint. Empty votes and timers do not, or a member would do
        // nothing but save.
        let pause = self.durations.checkpoint() * 4;
        let settings = &mut self.settings;
        let empty_votes = pause.as_micros() / settings.heartbeat_interval.as_micros();
        settings.max_log_len = settings.max_log_len.max(u64::try_from(empty_votes).unwrap_or(0) * PAGE_LEN);
        if !settings.max_checkpoint_interval.is_zero() {
            settings.max_checkpoint_interval = settings.max_checkpoint_interval.max(pause);
        }
        self
    }

    /// The bytes of old logs that a member keeps for others that catch up. A slow copy can only succeed with
    /// enough of them. The other runs keep none, so that members often have to copy a checkpoint.
    pub(crate) const fn spare_logs(&self) -> u64 {
        if self.copy_takes.is_zero() { 0 } else { u64::MAX }
    }

    pub(crate) fn sync_of(&self, node: usize) -> Duration {
        self.durations.syncs.get(node).copied().unwrap_or(self.sync)
    }

    /// The extra time of a call whose cost does not depend on the size of the state.
    pub(crate) fn delay_of_call(&self, rng: &mut Rng) -> Duration {
        if rng.chance(self.durations.slow_calls) {
            rng.between(Duration::ZERO, self.settings.election_delay * LONGEST_CALL)
        } else {
            Duration::ZERO
        }
    }
}
