//! Keeps the only voting member of a set from serving with an outdated copy of its directory [V7-46].
//!
//! Such a directory looks complete, and a sole voter needs nobody's answer to become primary. So after each
//! start it first asks the non-voting members for their status. It waits a limited time for their answers,
//! but without a limit for the log entries that one of them turns out to have.

use super::Admission;
use crate::engine::context::{Context, Role};
use crate::engine::input::Origin;
use crate::engine::window::Newest;
use crate::types::MemberId;
use crate::wire::StatusResponse;

/// How long the only voting member of a set waits at startup for answers from the non-voting members, as a
/// multiple of the election delay.
const NON_VOTER_WAIT_DELAYS: u32 = 5;

impl Admission {
    /// Returns true if this replica is the sole voter and must query the non-voting members before it becomes
    /// primary. Only those members can detect that its directory is a stale copy [V7-46].
    pub(in crate::engine) fn asks_non_voters(&self, cx: &Context) -> bool {
        let is_recent = |start| cx.now.since(start) < NON_VOTER_WAIT_DELAYS * cx.settings.election_delay;
        let has_just_started = self.unconfirmed_since.is_some_and(is_recent);
        (cx.decides_alone() && has_just_started) || self.trails_non_voter(cx)
    }

    /// Returns true if this replica is the sole voter and a non-voting member is ahead of it. The replica
    /// then waits without a timeout, because the missing entries may have been acknowledged to clients.
    pub(in crate::engine) fn trails_non_voter(&self, cx: &Context) -> bool {
        if !cx.decides_alone() || self.unconfirmed_since.is_none() {
            return false;
        }
        self.members_ahead
            .iter()
            .any(|(member, newest)| cx.peers.contains_key(member) && cx.newest().is_behind(newest))
    }

    /// Records whether `member` is ahead. `ahead` is the member's newest vote, if the member offers entries
    /// that this replica lacks.
    pub(in crate::engine) fn note_non_voter_ahead(
        &mut self,
        cx: &Context,
        member: MemberId,
        ahead: Option<Newest>,
    ) {
        if let Some(newest) = ahead
            && self.asks_non_voters(cx)
        {
            self.members_ahead.insert(member, newest);
        } else {
            self.members_ahead.remove(&member);
        }
    }

    /// Records whether a member that answers from a later configuration is ahead. The status round never sees
    /// such an answer.
    pub(in crate::engine) fn note_later_position(
        &mut self,
        cx: &Context,
        from: &Origin,
        response: &StatusResponse,
    ) {
        let header = &response.header;
        if header.configuration <= cx.configuration.number || !cx.is_peer(header.member, from) {
            return;
        }
        // An ordinary crash can leave the member one decree ahead, because the decision of a change is sent
        // before it is logged.
        let is_ahead = response.state != Role::Inactive as u32 && header.decree > cx.accepted.decree().next();
        // Compare only the decrees, because the header names the owner of a linked ballot by its place in
        // another list of members.
        let newest = Newest { position: header.position(), is_linked: false };
        self.note_non_voter_ahead(cx, header.member, is_ahead.then_some(newest));
    }

    /// Records that the replica has finished querying the other members at startup, and now participates in
    /// the set.
    pub(in crate::engine) const fn on_participating(&mut self) {
        self.unconfirmed_since = None;
    }
}
