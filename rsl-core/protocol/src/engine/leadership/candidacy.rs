//! A candidate collects promises, and resends its Prepare until it wins or gives up (phase 1).
//!
//! Each promise reports the member's newest vote. Without pipelining, the winner must propose the *freshest*
//! of these again. With pipelining (*linked* votes), only a candidate with an up-to-date log gets promises,
//! as in Raft, so it keeps its own newest vote.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Leadership;
use crate::engine::claims::Claims;
use crate::engine::context::{Context, RESEND_INTERVAL, SHORT_VOTE, is_due};
use crate::engine::effect::AppendSeq;
use crate::engine::emitter::Emitter;
use crate::engine::membership::checksum_of;
use crate::engine::prng::Prng;
use crate::engine::report::Report;
use crate::types::{Ballot, Instant, MemberId};
use crate::wire::{Message, Named, Prepare, PrepareAccepted, Vote};

/// A candidate gives up after this many election delays [PROTO-95].
const CANDIDACY_DELAYS: u32 = 30;

/// The longest random pause, in microseconds, before a candidate that cannot win tries another ballot
/// [HARD-325].
const MAX_RETRY_PAUSE_MICROS: u64 = 1_000_000;
/// With fast fail-over, that pause is shorter by this factor.
const FAST_RETRY_DIVISOR: u32 = 16;

/// The state of a candidate.
#[derive(Debug)]
pub(super) struct Candidate {
    /// The Prepare message, including its checksum. It is kept so that the candidate can resend it.
    prepare: Prepare,
    /// The number of the log append that persists this replica's own promise.
    own_promise: AppendSeq,
    /// The vote to propose again: the one with the highest ballot that a member has reported for this decree.
    freshest: Vote,
    /// When the Prepare was last due to be sent to all peers. Resends to disconnected peers alone do not
    /// update this time.
    sent_at: Instant,
    /// The candidacy ends without success at this time.
    gives_up_at: Instant,
    /// When to retry with a higher ballot. Set once the current ballot can no longer win.
    retry_at: Option<Instant>,
    /// The members that have promised.
    promises: BTreeSet<MemberId>,
    /// When to check whether to resend the Prepare.
    resend_at: Instant,
}

/// The result of running a candidate's timers.
pub(in crate::engine) enum Candidacy {
    Continues,
    NeedsHigherBallot,
    Failed,
}

impl Leadership {
    /// Starts to collect promises for `prepare`, which the caller must already have sent and appended as the
    /// last log record. `is_reelection` means that the application still regards this replica as primary. In
    /// that case, the candidacy has the same timeout as a primary that waits for a majority.
    pub(in crate::engine) fn begin_candidacy(
        &mut self,
        cx: &Context,
        mut prepare: Prepare,
        is_reelection: bool,
    ) {
        self.has_refused_candidate = false;
        let timeout =
            if is_reelection { cx.majority_timeout() } else { cx.election_delay * CANDIDACY_DELAYS };
        self.promotion = None;
        prepare.header.checksum = checksum_of(&Message::Prepare(prepare.clone()));
        self.candidate = Some(Candidate {
            prepare,
            own_promise: cx.log.last(),
            freshest: cx.accepted.clone(),
            sent_at: cx.now,
            gives_up_at: cx.now + timeout,
            retry_at: None,
            promises: BTreeSet::new(),
            resend_at: cx.now + self.next_pause(cx, RESEND_INTERVAL),
        });
    }

    /// Handles a promise (phase 1b) [PROTO-94].
    pub(in crate::engine) fn on_prepare_accepted(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        promise: PrepareAccepted,
    ) {
        let position = promise.header.position();
        let Some(candidate) = &mut self.candidate else { return };
        if !cx.is_voter(promise.header.member) || !position.is_same(&candidate.prepare.header.position()) {
            return;
        }

        // A correct member reports no vote beyond the Prepare, except a later decree with pipelining.
        let reported = promise.vote.position();
        let is_linked = candidate.freshest.is_linked();
        if reported.ballot > position.ballot || (reported.decree > position.decree && !is_linked) {
            return;
        }

        // With pipelining, the candidate need not adopt the vote that the promise reports, because its own
        // log already holds every committed vote [V7-17].
        let freshest = candidate.freshest.position();
        let is_fresher = reported.decree == freshest.decree && reported.ballot > freshest.ballot;
        if is_fresher && !is_linked {
            if !reported_vote_is_intact(&promise) {
                return out.report(Report::BadVoteChecksum(promise.header.member));
            }
            candidate.freshest = promise.vote;
        }
        candidate.promises.insert(promise.header.member);
    }

    /// Returns this candidate's Prepare if `member` has not promised yet.
    pub(in crate::engine) fn unanswered_prepare(&self, member: MemberId) -> Option<&Prepare> {
        let candidate = self.candidate.as_ref()?;
        if candidate.promises.contains(&member) { None } else { Some(&candidate.prepare) }
    }

    /// Ends the candidacy when a majority has promised and the replica's own promise is durable. Returns the
    /// vote to propose again [PROTO-27].
    pub(in crate::engine) fn take_victory(&mut self, cx: &Context) -> Option<Vote> {
        let candidate = self.candidate.take_if(|candidate| {
            let has_majority = candidate.promises.len() >= cx.others_needed();
            has_majority && cx.log.is_durable(candidate.own_promise)
        })?;
        assert_eq!(candidate.prepare.header.ballot, cx.promised, "a candidate owns the promised ballot");
        Some(candidate.freshest)
    }

    /// Schedules an early retry with a higher ballot. Called when this candidate's ballot cannot win, because
    /// a peer has promised a higher one [HARD-325].
    pub(in crate::engine) fn retry_candidacy_soon(&mut self, cx: &Context, prng: &mut Prng) {
        let pause = Duration::from_micros(prng.below(MAX_RETRY_PAUSE_MICROS));
        let pause = if cx.settings.fast_failover { pause / FAST_RETRY_DIVISOR } else { pause };
        let retry_at = cx.now + pause;
        if let Some(candidate) = &mut self.candidate {
            candidate.retry_at.get_or_insert(retry_at);
        }
    }

    /// Gives the candidate more time while a long message is being transmitted. A promise carries the
    /// member's last vote, which may be long.
    pub(super) fn prolong_candidacy(&mut self, cx: &Context) {
        if let Some(candidate) = &mut self.candidate {
            candidate.gives_up_at = candidate.gives_up_at.max(cx.now + cx.election_delay);
        }
    }

    pub(in crate::engine) fn candidacy_deadline(&self) -> Option<Instant> {
        let candidate = self.candidate.as_ref()?;
        [candidate.retry_at, Some(candidate.resend_at)].into_iter().flatten().min()
    }

    /// Runs the timers of a candidate [PROTO-95].
    pub(in crate::engine) fn run_candidate_timers(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        claims: &Claims,
    ) -> Candidacy {
        let Some(candidate) = &self.candidate else { return Candidacy::Continues };
        if is_due(candidate.retry_at, cx.now) {
            return Candidacy::NeedsHigherBallot;
        }
        if cx.now < candidate.resend_at {
            return Candidacy::Continues;
        }
        let vote_proposed_at = None;
        if cx.now > candidate.gives_up_at || claims.objections_are_confirmed(cx, vote_proposed_at) {
            return Candidacy::Failed;
        }

        let resend_at = cx.now + self.next_pause(cx, RESEND_INTERVAL);
        if let Some(candidate) = &mut self.candidate {
            candidate.resend_prepare(cx, out);
            candidate.resend_at = resend_at;
        }
        Candidacy::Continues
    }
}

impl Candidate {
    /// Resends the Prepare to the voters that have not promised.
    fn resend_prepare(&mut self, cx: &Context, out: &mut Emitter) {
        let message = Named::Prepare(self.prepare.clone());
        let has_promised = |member: &MemberId| self.promises.contains(member);
        // The Prepare is normally resent only when the link to a peer has been idle for a timeout. Join
        // messages go out every second, so the link may never be idle [PROTO-150]. Therefore the Prepare is
        // also resent after two timeouts, regardless of other traffic.
        let first_timeout_at = self.sent_at + cx.settings.receive_timeout;
        let second_timeout_at = first_timeout_at + cx.settings.receive_timeout;

        let promises_are_short = cx.accepted.is_linked() || cx.accepted.encoded().len() <= SHORT_VOTE;
        if cx.settings.fast_failover && promises_are_short {
            // Resend the Prepare early. A peer may have ignored it while waiting for status replies, or
            // missed it while reconnecting.
            out.resend_to_idle(cx, &message, has_promised);
        } else {
            out.resend(cx, &message, cx.settings.prepare_retry_interval, first_timeout_at, has_promised);
        }

        // Advance `sent_at` only when the resend was due for all peers. Resends to disconnected peers are
        // more frequent. If they advanced `sent_at`, the connected peers would never get a resend.
        if cx.now >= second_timeout_at {
            self.sent_at = cx.now;
        }
    }
}

/// Verifies the checksum of the vote in `promise`. The empty placeholder vote at the start of a configuration
/// has no checksum, and is also valid [WIRE-92] [HARD-31].
fn reported_vote_is_intact(promise: &PrepareAccepted) -> bool {
    let vote = &promise.vote;
    (vote.ballot() == Ballot::EMPTY && vote.header().checksum == 0) || vote.checksum_is_valid()
}
