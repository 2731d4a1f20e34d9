//! Sends *inquiries*, with which a replica that may have lost data asks the other members for their newest
//! vote and their promise, and records the answers. `rule.rs` decides from them when it may vote [HARD-395].
//!
//! Inquiries are numbered, so that the replica can tell whether an answer was given before or after some
//! event. An answer has a `Doubt` if its sender may have lost data too. Otherwise the sender's log is
//! *complete*. A *run* is the random id that a replica draws at each start.

use super::{Admission, InquiryAnswer, Loss};
use crate::engine::context::{Context, Role};
use crate::engine::effect::Destination;
use crate::engine::emitter::Emitter;
use crate::engine::input::Origin;
use crate::types::{MemberId, RareBranch};
use crate::wire::{Doubt, Header, InquiryResponse, Named};

impl Admission {
    /// Asks members which votes and promises they hold. The inquiry says nothing about this replica, so it is
    /// sent without waiting for pending log writes.
    pub(in crate::engine) fn inquire(&mut self, cx: &Context, out: &mut Emitter, to: Destination) {
        let Some(loss) = &mut self.loss else { return };
        loss.last_inquiry += 1;
        let message = Named::Inquiry(Header::anonymous(cx.version), loss.last_inquiry);
        out.send(cx, to, message);
    }

    /// Describes this replica's possible data loss, for its reply to an `Inquiry` message. Returns `None` if
    /// the log is complete.
    pub(in crate::engine) fn doubt(&self, cx: &Context) -> Option<Doubt> {
        let has_history = match &self.loss {
            Some(loss) if loss.has_recovered_all_votes(cx) => return None,
            Some(loss) => loss.has_history(cx),
            None if self.lost_vote.is_some() => true,
            None => return None,
        };
        Some(Doubt { run: cx.run, has_history })
    }

    /// Handles a member's status query. The query shows that the member is running, so this replica asks at
    /// once for the member's newest vote and promise (an `Inquiry`), instead of waiting for the next round of
    /// inquiries.
    pub(in crate::engine) fn note_query(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        from: &Origin,
        query: &Header,
    ) {
        self.note_sender(cx, from, query);
        let lacks_answer = self.loss.as_ref().is_some_and(|loss| !loss.answers.contains_key(&query.member));
        if lacks_answer && cx.role == Role::Initializing && cx.peers.contains_key(&query.member) {
            self.inquire(cx, out, Destination::Peer(query.member));
        }
    }

    /// Records another member's answer to an `Inquiry`.
    pub(in crate::engine) fn note_inquiry_answer(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        response: &InquiryResponse,
    ) {
        let InquiryResponse { number, status, doubt } = *response;
        let member = status.header.member;
        let Some(loss) = &mut self.loss else { return };
        // Only answers to this process count. It numbers its inquiries from `cx.run` on.
        if !(cx.run..=loss.last_inquiry).contains(&number) {
            return;
        }
        let answer = InquiryAnswer {
            number,
            newest: cx.newest_in(&status.header),
            promised: status.max_ballot,
            version: status.header.version,
            doubt,
            heard_at: loss.waited,
        };

        // A primary counts only once its newest vote has its own ballot.
        let is_primary = status.state == Role::Primary as u32 && answer.promised.member == member;
        if is_primary && answer.newest.position.ballot == answer.promised {
            loss.note_primary(answer.newest.position);
        } else {
            loss.note_not_primary(member);
        }

        if let Some(earlier) = loss.earlier_answer_to_keep(member, &answer) {
            // The new answer only shows that the member is still running.
            earlier.heard_at = answer.heard_at;
            return;
        }
        let is_stale = doubt.is_none() && number < loss.first_valid_inquiry;
        if is_stale {
            // The member has answered an inquiry from before `inquire_again`.
            return self.inquire(cx, out, Destination::Peer(member));
        }

        let previous = loss.answers.insert(member, answer);
        let known_run = previous.and_then(|previous| previous.doubt).map(|doubt| doubt.run);
        let reports_new_loss = doubt.is_some_and(|doubt| Some(doubt.run) != known_run);
        if reports_new_loss {
            self.inquire_again(cx, out);
        }
    }

    /// Discards the answers of the members with a complete log, and asks them again, because another member
    /// may have lost data too. If that member was primary, it may have committed entries by counting this
    /// replica's acknowledgement, and both may have lost those entries since. The earlier answers may not
    /// include those entries.
    fn inquire_again(&mut self, cx: &Context, out: &mut Emitter) {
        let Some(loss) = &mut self.loss else { return };
        loss.first_valid_inquiry = loss.last_inquiry + 1;
        let discarded: Vec<_> = loss.answers.extract_if(.., |_, answer| answer.doubt.is_none()).collect();
        for (member, _) in discarded {
            RareBranch::AskedAgain.reached();
            self.inquire(cx, out, Destination::Peer(member));
        }
    }
}

impl Loss {
    /// Returns the earlier answer of `member`, if `new` must not replace it.
    ///
    /// A member with a complete log keeps its first answer. The answers determine the decree that this
    /// replica must catch up to. If each one raised that target, this replica might never catch up with a
    /// busy primary. The new answer does count if an operator has vouched since the earlier one, or if the
    /// member's log has become older.
    fn earlier_answer_to_keep(
        &mut self,
        member: MemberId,
        new: &InquiryAnswer,
    ) -> Option<&mut InquiryAnswer> {
        let earlier = self.answers.get_mut(&member)?;
        let predates_vouch = self.vouched.is_some_and(|vouched| earlier.number <= vouched.last_inquiry);
        let may_have_lost_data = earlier.doubt.is_some() || new.doubt.is_some();
        if predates_vouch || may_have_lost_data || new.newest.is_behind(&earlier.newest) {
            return None;
        }
        Some(earlier)
    }
}
