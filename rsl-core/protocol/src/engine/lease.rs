//! Read leases let a primary answer reads without asking the other members, as long as a majority has
//! promised not to elect anybody else.
//!
//! This is the only rule that relies on clocks. The primary measures a lease from just before it sent its
//! heartbeat, and uses only 80% of the duration. So each clock may run 10% fast or slow, but no clock may
//! stand still. After a restart, a member does not know which leases it has granted, so it waits for one full
//! lease duration.

use std::time::Duration;

use super::context::Context;
use super::heartbeats::Heartbeats;
use crate::types::Instant;
use crate::wire::HeartbeatResponse;

#[derive(Debug, Default)]
pub(super) struct Lease {
    /// The latest possible expiry of a lease that this replica granted before it restarted.
    earlier_grants_until: Instant,
    /// The expiry of the last lease that this replica has granted since it started.
    granted_until: Instant,
    /// A lease is ignored if it was granted in reply to a heartbeat with this timestamp or an earlier one.
    last_void_heartbeat: Instant,
}

impl Lease {
    pub(super) fn new(length: Option<Duration>, now: Instant) -> Lease {
        Lease { earlier_grants_until: now + length.unwrap_or_default(), ..Lease::default() }
    }

    /// Returns the expiry of the lease that this replica has granted, or `None` if no lease is active. Until
    /// then, the replica must not promise a ballot or start an election.
    pub(super) fn active_grant_until(&self, cx: &Context) -> Option<Instant> {
        let until = self.earlier_grants_until.max(self.granted_until);
        // A sole voter has no other primary that could rely on a lease.
        if cx.now < until && !cx.decides_alone() { Some(until) } else { None }
    }

    /// Grants a lease in answer to the newest heartbeat, and returns its length. A length of zero also ends
    /// an earlier lease.
    pub(super) fn grant(&mut self, cx: &Context, is_requested: bool) -> Duration {
        let length = match cx.settings.read_lease {
            Some(length) if is_requested && cx.is_voting => length,
            _ => Duration::ZERO,
        };
        self.granted_until = cx.now + length;
        length
    }

    /// Ends the lease that this replica has granted to the primary. This is safe, because a primary stops
    /// using its lease once it has committed a configuration change.
    pub(super) const fn configuration_changed(&mut self, cx: &Context) {
        self.granted_until = cx.now;
    }

    /// From now on, ignores leases granted in reply to heartbeats whose timestamp is `heartbeat` or earlier.
    pub(super) const fn void_until(&mut self, heartbeat: Instant) {
        self.last_void_heartbeat = heartbeat;
    }

    /// Returns the time until which the primary may rely on the lease granted in `response`. For an invalid
    /// lease, that time is in the past.
    pub(super) fn expiry_of(
        &self,
        cx: &Context,
        heartbeats: &Heartbeats,
        response: &HeartbeatResponse,
    ) -> Instant {
        let is_valid = response.at > self.last_void_heartbeat && response.at <= heartbeats.last_sent();
        let length = response.lease.min(cx.settings.read_lease.unwrap_or_default());
        if is_valid { response.at + length * 4 / 5 } else { Instant(0) }
    }
}

/// Returns the time until which the primary holds leases from a majority, or `None` if that time has passed.
/// The primary counts towards the majority with its own lease of duration `length`.
pub(super) fn majority_lease(cx: &Context, heartbeats: &Heartbeats, length: Duration) -> Option<Instant> {
    let mut ends: Vec<Instant> = heartbeats.lease_ends(cx).collect();
    ends.push(cx.now + length);
    ends.sort_unstable();
    // The leases that end last form the majority, and the first of them to end limits it.
    let until = ends.into_iter().nth_back(cx.others_needed())?;
    if cx.now < until { Some(until) } else { None }
}
