//! Lets some runs use the library's real default settings instead of random ones, and lets the members of
//! some runs have different settings. A *ported* service, which comes from the legacy library, has other
//! defaults than a *new* one.

use std::time::Duration;

use super::{LEARN_PORT, Plan};
use crate::rng::Rng;
use rsl_core_protocol::engine::Parameters;
use rsl_core_protocol::types::{MemberId, ProtocolVersion};

/// The two sets of defaults. A test of `rsl-core` compares them with the table of settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defaults {
    /// The defaults of a service that comes from the legacy library.
    Ported,
    /// The defaults of a new service.
    New,
}

impl Defaults {
    /// The switches that are on for a new service and off for a ported one.
    pub const SWITCHES: [&str; 5] =
        ["fast_failover", "watch_execution", "save_in_turn", "space_checkpoints", "accept_all_messages"];

    /// The settings of the engine, for a member without an id.
    #[must_use]
    pub const fn settings(self) -> Parameters {
        const fn millis(defaults: Defaults, ported: u64, new: u64) -> Duration {
            Duration::from_millis(if matches!(defaults, Defaults::New) { new } else { ported })
        }
        Parameters {
            new_leader_grace_period: millis(self, 15_000, 2_000),
            heartbeat_interval: millis(self, 2_000, 1_000),
            election_delay: millis(self, 10_000, 700),
            election_randomize_percent: 10,
            max_election_randomize: Duration::from_secs(1),
            initialize_retry_interval: Duration::from_secs(1),
            prepare_retry_interval: Duration::from_secs(1),
            vote_retry_interval: millis(self, 3_000, 1_000),
            receive_timeout: Duration::from_secs(5),
            vote_max_outstanding_interval: Duration::from_secs(480),
            checkpoint_query_interval: millis(self, 5_000, 1_000),
            join_messages_interval: Duration::from_secs(1),
            max_checkpoint_interval: Duration::ZERO,
            max_log_len: 100 << 20,
            log_len_randomize_percent: 20,
            max_cache_len: 50 << 20,
            max_vote_len: (100 << 20) + 832,
            promote_while_catching_up: false,
            remote_bootstrap: true,
            use_global_accept_flag: matches!(self, Defaults::New),
            ..Parameters::new(MemberId::EMPTY, LEARN_PORT, ProtocolVersion::V6)
        }
    }

    /// The defaults of a seed, if it does not draw its settings.
    pub(super) fn of(seed: u64, is_recommended: bool) -> Option<Defaults> {
        let drawn =
            [None, None, None, None, Some(Defaults::Ported), Some(Defaults::Ported), Some(Defaults::New)];
        if is_recommended { Some(Defaults::New) } else { Rng::new(seed, 18).pick(&drawn) }
    }

    /// These defaults with the size limits of `drawn`, because no run is long enough to fill a log of the
    /// real size.
    pub(crate) const fn with_sizes_of(self, drawn: &Parameters) -> Parameters {
        Parameters {
            max_checkpoint_interval: drawn.max_checkpoint_interval,
            max_log_len: drawn.max_log_len,
            max_cache_len: drawn.max_cache_len,
            ..self.settings()
        }
    }
}

/// Whether a seed runs what the README recommends: `Replicated` with its defaults. Half of the seeds without
/// legacy members do.
pub(super) fn is_recommended(seed: u64) -> bool {
    Rng::new(seed, 20).chance(500)
}

impl Plan {
    /// Makes the service a `Replicated` with the defaults of a new service.
    pub(super) fn with_recommendation(mut self, is_recommended: bool) -> Plan {
        let rng = &mut Rng::new(self.seed, 21);
        if is_recommended {
            self.service.is_replicated = true;
            self.service.forwards = rng.pick(&[300, 1000]);
            self.service.is_timed = rng.chance(500);
            self.service.saves_aside = rng.chance(500);
            self.steps_down_in_place = true;
            self.node.found_with_pipelining = true;
        }
        self
    }

    /// Sets the switches that belong to the defaults. In some plans the members also differ, as during a
    /// change of the settings.
    pub(super) fn with_defaults(mut self) -> Plan {
        let rng = &mut Rng::new(self.seed, 19);
        if let Some(defaults) = self.defaults {
            let is_new = defaults == Defaults::New;
            let share = if is_new { 1000 } else { 0 };
            self.service.fast_failover = share;
            self.service.watches_execution = share;
            self.service.saves_in_turn = is_new;
            self.node.accept_all_messages = is_new;
        }
        self.service.spaces_checkpoints = match self.defaults {
            Some(defaults) => defaults == Defaults::New,
            None => Rng::new(self.seed, 89).chance(500),
        };
        self.service.saves_memory = Rng::new(self.seed, 90).chance(200);
        self.other_defaults = rng.chance(150).then(|| rng.pick(&[Defaults::Ported, Defaults::New]));
        self
    }

    /// The defaults that take the place of the plan's settings at one start of a node, if any do.
    pub(crate) fn defaults_of_start(&self, node: usize, rng: &mut Rng) -> Option<Defaults> {
        let uses_other = self.other_defaults.is_some() && rng.chance(500);
        let other = if uses_other { self.other_defaults } else { None };
        // A legacy primary sends no heartbeats that are frequent enough for the short election delay of a new
        // service.
        let is_legacy = self.begins_as_legacy.get(node) == Some(&true);
        let has_defaults = other.is_some() || self.defaults.is_some();
        if is_legacy && has_defaults { Some(Defaults::Ported) } else { other }
    }

    /// The longest election delay of any member. With drawn settings, a longer retry interval or timeout
    /// counts instead.
    pub(crate) fn slowest_delay(&self) -> Duration {
        let own = &self.settings;
        let mut slowest = own.election_delay;
        if let Some(other) = self.other_defaults {
            slowest = slowest.max(other.settings().election_delay);
        }
        if self.defaults.is_none() {
            let waits = [
                own.new_leader_grace_period,
                own.initialize_retry_interval,
                own.prepare_retry_interval,
                own.vote_retry_interval,
                own.receive_timeout,
            ];
            slowest = waits.into_iter().fold(slowest, Duration::max);
        } else if self.has_legacy() {
            slowest = slowest.max(Defaults::Ported.settings().election_delay);
        }
        slowest
    }

    /// The shortest election delay of any member.
    pub(crate) fn quickest_delay(&self) -> Duration {
        let own = self.settings.election_delay;
        self.other_defaults.map_or(own, |other| own.min(other.settings().election_delay))
    }

    pub(crate) fn all_have_fast_failover(&self) -> bool {
        self.service.fast_failover == 1000
            && self.other_defaults != Some(Defaults::Ported)
            && self.lowest.has_primary_cookie()
    }

    /// Whether every member replaces a primary whose execution hangs.
    pub(crate) fn all_watch_execution(&self) -> bool {
        self.all_have_fast_failover() && self.service.watches_execution == 1000
    }
}
