//! Retains the log files that lagging members still need, even after newer checkpoints.
//!
//! While a member copies one checkpoint, the set may already save the next. If the log between the two were
//! deleted, the member would have to copy again, possibly for ever. Every member retains the files, because
//! the lagging member may fetch from any of them.

use std::collections::BTreeMap;
use std::mem;

use super::checkpointing::Checkpointing;
use super::context::{Context, Role, is_due};
use super::effect::Destination;
use super::emitter::Emitter;
use super::input::{Direction, Origin};
use super::report::Report;
use crate::types::{Decree, Instant, MemberId, RareBranch};
use crate::wire::{Header, InquiryResponse, Named};

/// The number of the inquiries with which `poll` asks the lagging members.
const POLL_NUMBER: u64 = 0;

#[derive(Debug, Default)]
pub(super) struct LaggingMembers {
    /// The first decree that each lagging member may ask this replica for.
    first_needed_decrees: BTreeMap<MemberId, Decree>,
    /// When to ask the lagging members how far their logs reach.
    poll_at: Instant,
    /// The disk is full, so the next call of the engine stops keeping log files for lagging members.
    disk_is_full: bool,
}

impl LaggingMembers {
    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.first_needed_decrees.is_empty() { None } else { Some(self.poll_at) }
    }

    /// Marks the sender of a status query as lagging if its log ends at or before this replica's checkpoint.
    pub(super) fn on_status_query(
        &mut self,
        cx: &Context,
        checkpoints: &Checkpointing,
        from: &Origin,
        query: &Header,
    ) {
        let checkpoint = checkpoints.newest_decree();
        let is_lagging = checkpoint > Decree::ZERO && query.decree <= checkpoint;
        if is_lagging && from.direction == Direction::Inbound && cx.is_peer(query.member, from) {
            self.keep_logs_for(cx, checkpoints, query.member, query.decree);
        }
    }

    /// Retains the log from `decree` on, so that `member` can catch up. If this replica no longer serves
    /// `decree`, retains all of the log that it still serves.
    pub(super) fn keep_logs_for(
        &mut self,
        cx: &Context,
        checkpoints: &Checkpointing,
        member: MemberId,
        decree: Decree,
    ) {
        let oldest_available = cx.log.min_decree().min(checkpoints.newest_decree().next());
        if self.first_needed_decrees.is_empty() {
            self.poll_at = cx.now;
        }
        self.first_needed_decrees.insert(member, decree.max(oldest_available));
    }

    /// Updates a lagging member's position from its reply, even if that member is in another configuration.
    pub(super) fn on_response(&mut self, cx: &Context, from: &Origin, response: &InquiryResponse) {
        let header = &response.status.header;
        if response.number != POLL_NUMBER || !cx.is_peer(header.member, from) {
            return;
        }
        // A member that catches up is `Initializing` or `Inactive`.
        let caught_up_roles = [Role::Primary, Role::Secondary, Role::Preparing].map(|role| role as u32);
        let is_participating = caught_up_roles.contains(&response.status.state);
        if is_participating && header.configuration == cx.configuration.number {
            self.first_needed_decrees.remove(&header.member);
        } else if let Some(needed) = self.first_needed_decrees.get_mut(&header.member) {
            *needed = header.decree.max(*needed);
        }
    }

    pub(super) const fn on_disk_full(&mut self) {
        self.disk_is_full = true;
    }

    /// Stops keeping old log files for members that have left the set. If the disk is full, stops keeping
    /// them for any member, and returns true.
    pub(super) fn prune(&mut self, cx: &Context, out: &mut Emitter, checkpoints: &Checkpointing) -> bool {
        let is_full = mem::take(&mut self.disk_is_full);
        if self.first_needed_decrees.is_empty() || cx.stopped {
            return false;
        }
        self.first_needed_decrees
            .retain(|member, _| cx.role != Role::Inactive && cx.peers.contains_key(member));
        if is_full {
            let max_kept_bytes = 0;
            self.drop_members_beyond(cx, out, checkpoints, max_kept_bytes);
        }
        is_full
    }

    /// Polls the lagging members for their positions. Polling is needed because legacy members report a
    /// position only on request, and because a secondary does not see other members' acknowledgements.
    pub(super) fn poll(&mut self, cx: &Context, out: &mut Emitter) {
        if !cx.stopped && is_due(self.deadline(), cx.now) {
            self.poll_at = cx.now + cx.settings.initialize_retry_interval;
            for member in self.first_needed_decrees.keys() {
                out.send(
                    cx,
                    Destination::Peer(*member),
                    Named::Inquiry(Header::anonymous(cx.version), POLL_NUMBER),
                );
            }
        }
    }

    /// Returns the oldest decree that the log must retain. Stops tracking any lagging member that would need
    /// too many bytes of old log files.
    pub(super) fn first_needed(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        checkpoints: &Checkpointing,
    ) -> Decree {
        // The limit on the log bytes kept for lagging members grows with the checkpoint's size. That is
        // enough for any member that copies the checkpoint faster than the set writes, because the log then
        // grows by less than the checkpoint's size during the copy.
        let max_kept_bytes = cx.settings.spare_logs.max(checkpoints.newest_size().saturating_mul(2));
        self.drop_members_beyond(cx, out, checkpoints, max_kept_bytes);

        let for_restart = needed_by_restart(cx, checkpoints);
        let needed = self.first_needed_decrees.values().copied().fold(for_restart, Decree::min);
        if cx.log.len_between(needed, for_restart) > 0 {
            RareBranch::LogsKept.reached();
        }
        needed
    }

    /// Stops keeping old log files for any lagging member that needs more than `limit` bytes of them.
    fn drop_members_beyond(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        checkpoints: &Checkpointing,
        limit: u64,
    ) {
        let log = &cx.log;
        let for_restart = needed_by_restart(cx, checkpoints);
        let too_far_behind = self
            .first_needed_decrees
            .extract_if(.., |_, needed| log.len_between(*needed, for_restart) > limit);
        for (member, _) in too_far_behind {
            out.report(Report::CannotGain(member));
        }
    }
}

/// The oldest decree that this replica must replay from its log after a restart.
fn needed_by_restart(cx: &Context, checkpoints: &Checkpointing) -> Decree {
    checkpoints.newest_decree().min(cx.executed).next()
}
