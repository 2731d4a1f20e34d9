//! Decides when a set turns on pipelining (several votes in flight, protocol version 7). Legacy members
//! cannot participate afterwards.
//!
//! An existing set needs the setting `pipelining`, and waits until all members are known to support it. With
//! `found_with_pipelining`, a new set turns it on at its first election, unless one of its first members (the
//! *founders*) appears to run the legacy library.

use std::time::Duration;

use crate::engine::{Engine, Role};
use crate::node::right_to_vote::IdentityState;
use crate::node::{Environment, NodeSettings};
use crate::types::{Decree, Instant};

/// The first primary of a set waits this long for a connected founder to show that it does not run the legacy
/// library.
const FOUNDING_PERIOD: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct PipeliningSwitch {
    /// The setting `pipelining` is on, or the set was founded with pipelining.
    is_wanted: bool,
    /// The setting `found_with_pipelining`.
    is_wanted_by_founders: bool,
    /// The end of the founding period, in which a new set may still turn on pipelining because of
    /// `found_with_pipelining`.
    founds_until: Instant,
}

impl PipeliningSwitch {
    pub(crate) fn new(settings: &NodeSettings) -> PipeliningSwitch {
        PipeliningSwitch {
            is_wanted: settings.pipelining,
            is_wanted_by_founders: settings.found_with_pipelining,
            founds_until: Instant::default(),
        }
    }

    /// Returns whether a primary may start pipelining now, or `None` if there is nothing to decide.
    /// Pipelining may start if the operator wants it, and if all other members are connected and support
    /// protocol version 7. A new set does not wait for its last founder.
    ///
    /// The decision is made in every role, because a replica proposes its first entry in the same loop
    /// iteration in which it becomes primary.
    pub(crate) fn may_begin(
        &mut self,
        now: Instant,
        core: &Engine,
        identity: &IdentityState,
        environment: &dyn Environment,
    ) -> Option<bool> {
        // Each configuration begins without pipelining, so a set that was founded with pipelining has to turn
        // it on again.
        self.is_wanted |= identity.resumes_pipelining() && self.is_wanted_by_founders;
        let is_enabled = self.is_wanted || self.is_wanted_by_founders;
        if core.is_pipelining() || !is_enabled {
            return None;
        }
        let is_founding = self.is_wanted_by_founders && core.passed() == Decree::ZERO;
        if is_founding && core.role() == Role::Primary {
            self.founds_until = now + FOUNDING_PERIOD;
        }
        if is_founding && !environment.has_legacy_peers() {
            return Some(true);
        }
        // After the founding period, pipelining starts only if the `pipelining` setting is on. Starting it
        // automatically would keep the operator from moving a founder back to the legacy library.
        let is_wanted = self.is_wanted || now < self.founds_until;
        Some(is_wanted && identity.machine.may_pipeline(&environment.links()))
    }
}
