//! The second half of the check of a sender: its history and its directory [V7-46] [V7-47].
//!
//! A member's *history* is the sequence of its committed entries, which the members compare by hashes. A
//! *directory* is outdated if it holds less than its member has reported before (`generations.rs`). The facts
//! come from three sources: the `Caller` is what the sender announced when the connection began, a
//! `Statement` has its configuration and a few hashes, and a `Summary` is its periodic report.

use super::Arrival;
use crate::engine::Caller;
use crate::node::context::Context;
use crate::node::member::Member;
use crate::node::right_to_vote::generations::Held;
use crate::node::right_to_vote::summaries::MAX_CHECKSUMS;
use crate::types::{Decree, Instant};
use crate::wire::{Announcement, Message, Refusal, Statement, Summary, VotingStatus};

/// The log position that `message` proves to be durable at its sender. `None` if the message says nothing
/// about the sender's directory.
pub(super) fn proven_durable(cx: &Context, message: &Message) -> Option<Held> {
    match message {
        Message::VoteAccepted(ack) if cx.core.is_primary() && ack.ballot == cx.core.promised() => {
            // The member's newest record does not count, because a restarting member drops a torn last
            // record.
            let decree = ack.decree.previous().min(cx.core.passed());
            Some(Held { decree, ballot_rank: cx.core.reach().ballot })
        }
        // An announcement shows the generation of the directory, but proves no log position.
        _ if Announcement::fits(message) => Some(Held::default()),
        _ => None,
    }
}

/// Updates what is known of the sender from its summary. Returns the log position that the summary proves to
/// be durable.
pub(super) fn refresh_caller(cx: &Context, caller: &mut Caller, summary: &Summary) -> Option<Held> {
    // A sender that may not vote reports decree 0.
    if caller.incarnation != summary.incarnation || summary.held == Decree::ZERO {
        return None;
    }
    // The announced voting status and set identity may date from before the set was founded, because
    // secondaries seldom query each other.
    if caller.voting_status == Some(VotingStatus::InDoubt) {
        // A summary does not say how far the log reached at startup. This value passes every comparison.
        let began_with = Decree(u64::MAX);
        caller.voting_status = Some(VotingStatus::Sound { generation: summary.generation, began_with });
    }
    caller.settled = *cx.state.set_identity.lock();
    Some(Held { decree: summary.held, ballot_rank: summary.ballot.unwrap_or(0) })
}

/// Combines the hashes that a sender has reported into one list, ordered by decree.
fn sorted_sample(statement: &Statement, checksums: Vec<(Decree, u64)>) -> Vec<(Decree, u64)> {
    let mut sample: Vec<(Decree, u64)> = statement.history.iter().copied().chain(checksums).collect();
    sample.sort_unstable();
    sample.dedup();
    sample
}

impl Member {
    /// Compares the sender's history with that of this replica, and records the result in `self.summaries`.
    /// `checksums` is empty unless the message is a `Summary` [V7-47].
    pub(super) fn compare_history(
        &mut self,
        cx: &Context,
        now: Instant,
        arrival: &Arrival<'_>,
        statement: Option<&Statement>,
        checksums: Vec<(Decree, u64)>,
    ) {
        let (Some(caller), Some(statement)) = (arrival.caller, statement) else { return };
        // If the first message on a connection is a refusal, `caller` is only the member's last known
        // process. A replica of another set may have taken over the address since then.
        let is_from_other_process = statement.incarnation != caller.incarnation;
        if is_from_other_process || !arrival.is_of_set || checksums.len() > MAX_CHECKSUMS {
            return;
        }

        let history = cx.state.history.lock();
        let differences = &mut self.summaries.differences;
        let sample = sorted_sample(statement, checksums);
        differences.make_room(caller.member, &cx.members, &cx.settings.engine.limits);
        differences.hear(now, caller.member, caller.incarnation, sample);
        differences.compare(now, |decree| history.after(decree));

        // A serving member of a later configuration speaks for a majority. If its history differs, this
        // replica's is the wrong one.
        let speaks_for_majority =
            statement.has_majority && statement.configuration > cx.configuration_number();
        let has_same_identity =
            || caller.settled.is_some() && caller.settled == *cx.state.set_identity.lock();
        if speaks_for_majority && has_same_identity() {
            self.summaries.refuted = self.summaries.refuted.or(differences.of(caller.member));
        }
    }

    /// Refuses a sender if its history differs from this replica's, or if its directory or the log position
    /// in `message` is stale. Otherwise records `held`, the sender's durable log position. The sender must
    /// already have passed the identity check [V7-46].
    pub(super) fn check_history_and_directory(
        &mut self,
        cx: &Context,
        arrival: &Arrival<'_>,
        message: Option<&Message>,
        held: Option<Held>,
    ) -> Result<(), Refusal> {
        // A replica that has stopped because it differs from a majority refuses no other member.
        if cx.state.differs() {
            return Ok(());
        }

        // Trust `held` only after the sender has identified itself on this connection. Until then,
        // `arrival.caller` may describe a process that has exited.
        let identity = &mut self.identity;
        let has_identified_itself =
            arrival.is_at_listed_address && identity.machine.has_checked(&arrival.from);
        let trusted_held = if has_identified_itself { held } else { None };

        let generations = &mut identity.generations;
        let Some(caller) = arrival.caller.as_ref().filter(|caller| caller.voting_status.is_some()) else {
            // Only the legacy library announces no voting status. It keeps no generation, so the remembered
            // one becomes meaningless once such a process is known to run the member.
            if trusted_held.is_some() {
                generations.forget(arrival.member);
            }
            return Ok(());
        };
        if self.summaries.differences.of_process(caller.member, caller.incarnation).is_some() {
            return Err(Refusal::OtherHistory);
        }
        let has_shrunk = |message| generations.has_shrunk(caller, message);
        if generations.is_old(caller) || message.is_some_and(has_shrunk) {
            return Err(Refusal::OldDirectory);
        }
        if let Some(held) = trusted_held
            && caller.settled == identity.machine.settled()
        {
            generations.remember(caller, held);
        }
        Ok(())
    }
}
