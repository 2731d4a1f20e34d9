//! Elections: the status round, the candidacy, and the changes of role.

use std::collections::BTreeSet;
use std::time::Duration;

use super::core::{Engine, Role};
use super::effect::{Apply, Destination, Question, QuestionId};
use super::forwarded::Taken;
use super::membership::checksum_of;
use super::proposer::{Candidate, Proposal};
use super::pulses::Pulses;
use super::receive::MAX_BALLOT_ID;
use super::report::Report;
use super::timers::{RESEND_INTERVAL, is_due};
use crate::types::{Ballot, Instant, MemberId, RareBranch};
use crate::wire::{EncodeError, Header, Message, Prepare, PrepareAccepted, PrimaryCookie, Vote, VoteContent};

/// A candidate gives up after this many election delays [PROTO-95].
const CANDIDACY_DELAYS: u32 = 30;
/// The pause before AttemptPromotion is tried again [HARD-332].
const PROMOTION_RETRY: Duration = Duration::from_millis(100);
/// The longest random pause, in microseconds, before a candidate that cannot win tries another ballot
/// [HARD-325].
const MAX_RETRY_PAUSE: u64 = 1_000_000;

/// Each promise repeats the newest vote. With a longer one, a Prepare is not repeated early.
const SHORT_VOTE: usize = 16 << 10;

/// A call of AttemptPromotion. Under load, the other members are often one decree ahead in the status round,
/// and the legacy library then forgets the call [PROTO-122]. Here the call is valid for one election delay, or
/// until a Prepare is sent [HARD-332].
#[derive(Debug)]
pub(super) struct Promotion {
    /// When to start another status round.
    pub(super) again_at: Instant,
    /// The call expires at this time.
    until: Instant,
}

/// When and how this replica stands for election.
#[derive(Debug, Default)]
pub(super) struct Election {
    /// How long a secondary waits for a vote before it calls an election. Randomized at the start and by
    /// ChangeElectionDelay [PROTO-123].
    pub(super) delay: Duration,
    /// Call an election at once, without waiting for the election timer.
    pub(super) is_forced: bool,
    /// A call of AttemptPromotion that has not led to a Prepare yet.
    pub(super) promotion: Option<Promotion>,
    /// When a secondary without a newer vote starts a status round, and may stand for election after it. `None`: never.
    pub(super) at: Option<Instant>,
    /// When an Initializing replica starts the next status round. `None` while a transfer or a question to the
    /// application continues the round.
    pub(super) status_round_at: Option<Instant>,
    /// The question CanBecomePrimary that the application has not answered. A change of role or configuration voids it.
    pub(super) question: Option<QuestionId>,
    /// The state of a candidate; set only if the role is Preparing.
    pub(super) candidate: Option<Candidate>,
    /// The application's data about this primary, which every vote and Prepare carries.
    pub(super) cookie: PrimaryCookie,
    /// Whether [fast fail-over](super::failover) is on, and the last pause between two tries of a step then.
    pub(super) is_fast: bool,
    pub(super) pause: Duration,
    /// The members whose connection has closed since the last step.
    pub(super) closed: BTreeSet<MemberId>,
    /// The sender of the last vote that came while this replica was catching up, and when its next one is due.
    pub(super) live_primary: Option<(MemberId, Instant)>,
}

impl Election {
    pub(super) fn new(delay: Duration) -> Election {
        Election { delay, ..Election::default() }
    }
}

impl Engine {
    /// Calls an election at once, and tries again for as long as `patience` [PROTO-122].
    pub(super) fn attempt_promotion(&mut self, patience: Duration) {
        if self.is_member()
            && !self.configuration.members.voters().any(|node| node.id == self.settings.member)
        {
            return;
        }
        self.election.is_forced = true;
        if !matches!(self.role, Role::Preparing | Role::Primary) {
            let again_at = self.now + self.next_pause(PROMOTION_RETRY);
            self.election.promotion = Some(Promotion { again_at, until: self.now + patience });
        }
    }

    /// Starts another status round if AttemptPromotion has not led to a candidacy yet.
    pub(super) fn renew_promotion(&mut self) {
        if self.role != Role::Secondary {
            return;
        }
        self.election.promotion.take_if(|promotion| promotion.until <= self.now);
        if self.election.promotion.as_ref().is_some_and(|promotion| promotion.again_at <= self.now) {
            let again_at = self.now + self.next_pause(PROMOTION_RETRY);
            self.election.promotion.iter_mut().for_each(|promotion| promotion.again_at = again_at);
            self.election.is_forced = true;
        }
    }

    /// Lets an inactive replica start when it is a member of the configuration [PROTO-59] [PROTO-162].
    pub(super) fn enter_configuration(&mut self) {
        if self.role != Role::Inactive || self.stopped {
            return;
        }
        self.persist_members();
        if self.is_member() {
            self.rebuild_peers();
            self.initialize();
        } else if self.invites_members() && self.peers.is_empty() {
            // It has left the set and was restarted: the new members may know of their configuration from nobody else.
            self.rebuild_peers();
        }
    }

    /// INIT: starts a status round, which finds out whether this replica is behind [PROTO-60].
    pub(super) fn initialize(&mut self) {
        assert!(self.is_member(), "only members run status rounds [HARD-334]");
        self.set_role(Role::Initializing);
        self.learner.start_round();
        if self.asks_others() {
            self.inquire(Destination::AllPeers);
        }
        if self.learner.is_busy() {
            // The round starts when the running transfer has ended [XFER-21] [HARD-341].
            return;
        }
        self.election.status_round_at =
            Some(self.now + self.next_pause(self.settings.initialize_retry_interval));
        if self.asks_others() {
            self.query_status();
        } else {
            self.continue_round();
        }
    }

    /// A sole voter needs no answers, unless non-voting members may have what its directory has lost.
    fn asks_others(&self) -> bool {
        !self.peers.is_empty() && (!self.decides_alone() || self.must_relearn())
    }

    /// Acts on the answers of the status round.
    pub(super) fn continue_round(&mut self) {
        if self.asks_others() {
            self.decide_round();
        } else if !self.must_relearn() {
            self.election.at = Some(self.now);
            self.consider_candidacy();
        }
    }

    pub(super) fn query_status(&mut self) {
        if self.log_hangs() {
            // While the log hangs, the replica can use no answer. The next round asks again.
            return;
        }
        let query = self.own_header(self.accepted.ballot());
        self.send(Destination::AllPeers, Message::StatusQuery(query));
    }

    /// SEC: follows the votes of a primary [PROTO-61].
    pub(super) fn become_secondary(&mut self) {
        self.election.is_forced = false;
        self.set_role(Role::Secondary);
    }

    /// Leaves the current role and enters `role`, which may be the same one. Drops the answers, the candidacy, the
    /// question and the timers that belong to the old role; the caller sets those of the new one.
    pub(super) fn set_role(&mut self, role: Role) {
        if self.role != role {
            self.claims.role_changed();
            self.handover.role_changed();
            self.membership.lacks_members_since = None;
            tracing::info!(from = ?self.role, to = ?role, accepted = %self.accepted.position(), promised = %self.promised, "role changes");
        }
        self.role = role;
        self.proposer.acks.clear();
        self.election.candidate = None;
        self.election.question = None;
        self.election.status_round_at = None;
        self.proposer.resend_at = None;
        if role != Role::Primary {
            // A primary that has lost its ballot to another one is an ordinary replica again [HARD-317].
            self.proposer.relinquishing = false;
            self.proposer.queue.drop_forwarded();
        }
    }

    /// ELECT?: no member is ahead of this replica. Stands for election if an election is due and nothing
    /// prevents it [PROTO-62].
    pub(super) fn consider_candidacy(&mut self) {
        let own_ballot = self.promised.member == self.settings.member;
        if is_due(self.election.at, self.now) || own_ballot || self.election.is_forced {
            // A replica that takes no more requests leaves leadership to the others [HARD-322].
            let draining = self.proposer.draining && !self.decides_alone();
            let is_led = self.others_are_led();
            if is_led {
                RareBranch::StillLed.reached();
            }
            let is_able = self.votes && !self.lacks_state && !self.checkpoints.stops_execution();
            if is_able && !draining && !is_led && self.bound_until().is_none() {
                self.checkpoints.cancel_automatic_save();
                if self.execution_is_ready() {
                    self.election.question = Some(self.ask(Question::CanBecomePrimary));
                    self.election.status_round_at = None;
                    return;
                }
            }
            let longest =
                if self.election.is_fast { self.pulse_interval() } else { self.settings.heartbeat_interval };
            let again_at = self.now + self.next_pause(longest);
            self.election.at = Some(self.bound_until().unwrap_or(again_at));
        }
        self.become_secondary();
    }

    /// The application has answered whether this replica may become primary [PROTO-121] [PROTO-124].
    pub(super) fn on_may_lead(&mut self, question: QuestionId, verdict: Option<PrimaryCookie>) {
        if self.election.question.take_if(|asked| *asked == question).is_none() {
            return;
        }
        assert_eq!(self.role, Role::Initializing, "a change of role voids the question");
        match verdict {
            Some(cookie) => {
                self.election.cookie = cookie;
                if self.acceptor.cache.is_empty() || self.election.is_forced {
                    self.prepare();
                } else {
                    // Another primary has sent votes meanwhile. Handle them first.
                    self.become_secondary();
                }
            }
            None => {
                self.election.promotion = None;
                self.election.at = Some(self.now + self.settings.heartbeat_interval);
                self.become_secondary();
            }
        }
    }

    /// PREP: sends a Prepare with a new ballot to the other members (phase 1a) [PROTO-63].
    fn prepare(&mut self) {
        assert!(self.votes, "only a voting member stands for election");
        let me = self.settings.member;
        let mut ballot = Ballot::new(self.promised.id.saturating_add(1), me);
        if ballot < self.acceptor.highest_seen {
            ballot.id = self.acceptor.highest_seen.id.saturating_add(1);
        }
        if ballot.id > MAX_BALLOT_ID {
            self.report(Report::BallotsExhausted);
            self.election.at = Some(self.now + self.settings.heartbeat_interval);
            return self.become_secondary();
        }
        assert!(ballot > self.promised, "a new ballot is above the promise");
        self.set_role(Role::Preparing);
        (self.election.promotion, self.election.pause) = (None, Duration::ZERO);
        self.proposer.resend_at = Some(self.now + self.next_pause(RESEND_INTERVAL));
        let header = Header { payload: self.mark_of(&self.newest()), ..self.own_header(ballot) };
        let mut prepare = Prepare { header, cookie: self.election.cookie.clone() };
        if !self.decides_alone() {
            // The Prepare leaves before it is durable here [PROTO-9], without a message checksum [PROTO-31].
            self.send(Destination::AllPeers, Message::Prepare(prepare.clone()));
        }
        self.log_promise(prepare.clone());
        prepare.header.checksum = checksum_of(&Message::Prepare(prepare.clone()));
        self.election.candidate = Some(Candidate {
            prepare,
            promised: self.log.last(),
            freshest: self.accepted.clone(),
            sent_at: self.now,
            gives_up_at: self.now + self.election.delay * CANDIDACY_DELAYS,
            retry_at: None,
        });
    }

    /// Handles a promise (phase 1b) [PROTO-94].
    pub(super) fn on_prepare_accepted(&mut self, promise: PrepareAccepted) {
        let position = promise.header.position();
        let counts = self.is_voter(promise.header.member);
        let Some(candidate) = &mut self.election.candidate else { return };
        if !counts || !position.is_same(&candidate.prepare.header.position()) {
            return;
        }
        let reported = promise.vote.position();
        // The log of a candidate with a linked vote holds all that is chosen [V7-17].
        let is_linked = candidate.freshest.is_linked();
        if (reported.decree > position.decree && !is_linked) || reported.ballot > position.ballot {
            return;
        }
        let freshest = candidate.freshest.position();
        if !is_linked && reported.decree == freshest.decree && reported.ballot > freshest.ballot {
            if !reported_vote_is_sound(&promise) {
                return self.report(Report::BadVoteChecksum(promise.header.member));
            }
            candidate.freshest = promise.vote;
        }
        self.proposer.acks.insert(promise.header.member, position.decree);
        self.check_promises();
    }

    /// Becomes primary when a majority has promised and the replica's own promise is durable [PROTO-27].
    pub(super) fn check_promises(&mut self) {
        if self.role == Role::Preparing
            && self.acks_suffice()
            && let Some(candidate) =
                self.election.candidate.take_if(|candidate| self.log.is_durable(candidate.promised))
        {
            self.become_primary(candidate);
        }
    }

    /// PRIM: becomes primary, and proposes the freshest vote again under the new ballot [PROTO-64].
    fn become_primary(&mut self, candidate: Candidate) {
        assert_eq!(candidate.prepare.header.ballot, self.promised, "a candidate owns the promised ballot");
        assert_eq!(
            candidate.freshest.decree(),
            self.accepted.decree(),
            "nothing is accepted while preparing [PROTO-96]"
        );
        self.election.is_forced = false;
        self.set_role(Role::Primary);
        self.proposer.outstanding.clear();
        (self.proposer.chosen_at, self.proposer.taken) = (None, Taken::default());
        (self.pulses, self.election.pause) = (Pulses::new(self.accepted.decree()), Duration::ZERO);
        if !self.execution_is_idle() {
            self.proposer.execution_held = true;
            self.apply(Apply::Hold(true));
        }
        match self.reproposal(&candidate.freshest) {
            Ok(vote) => self.propose(vote, Proposal::default()),
            Err(error) => {
                // The vote arrived in a message, so it should fit into one. If not, start another round instead
                // of crashing.
                tracing::error!(%error, "the freshest vote cannot be proposed");
                self.initialize();
            }
        }
    }

    /// The value of the freshest vote under this replica's ballot [PROTO-21]. An empty vote that nobody has
    /// proposed gets the current version [HARD-314].
    fn reproposal(&self, freshest: &Vote) -> Result<Vote, EncodeError> {
        let header = self.own_header(self.promised);
        let cookie = self.election.cookie.clone();
        if freshest.ballot() == Ballot::EMPTY {
            assert!(freshest.is_empty(), "a vote with the empty ballot has no value");
            let content = VoteContent { cookie, ..VoteContent::default() };
            return Vote::with_link(header, &content, self.next_link());
        }
        freshest.repropose(Header { payload: self.passed.0, ..header }, cookie)
    }

    /// A peer has promised a ballot above this candidate's, so this ballot cannot win. Tries a higher one soon
    /// [HARD-325].
    pub(super) fn retry_candidacy_soon(&mut self) {
        let pause = Duration::from_micros(self.prng.below(MAX_RETRY_PAUSE));
        let pause = if self.election.is_fast { pause / 16 } else { pause };
        let at = self.now + pause;
        if let Some(candidate) = &mut self.election.candidate {
            candidate.retry_at.get_or_insert(at);
        }
    }

    /// Runs the timers of a candidate [PROTO-95].
    pub(super) fn run_candidate_timers(&mut self, resend_due: bool) {
        let Some(candidate) = &self.election.candidate else { return };
        if is_due(candidate.retry_at, self.now) {
            self.prepare();
        } else if resend_due && (self.now > candidate.gives_up_at || self.objections_are_confirmed()) {
            self.initialize();
        } else if resend_due {
            let message = Message::Prepare(candidate.prepare.clone());
            // A peer may have missed the Prepare. The usual rule waits until no message has gone to the peer
            // for a while, and the Joins of every second would prevent that [PROTO-150]. So the Prepare is also
            // resent after twice that time, whatever else was sent.
            let unheard = candidate.sent_at + self.settings.receive_timeout;
            let is_cheap = self.accepted.is_linked() || self.accepted.encoded().len() <= SHORT_VOTE;
            if self.election.is_fast && self.election.pause < RESEND_INTERVAL && is_cheap {
                // A member ignores it during its own status round.
                self.resend_to_idle(&message);
            } else {
                self.resend(&message, self.settings.prepare_retry_interval, unheard);
            }
            // Not earlier: a peer without a connection is due sooner, and would keep the others from ever being due.
            if self.now >= unheard + self.settings.receive_timeout {
                let now = self.now;
                self.election.candidate.iter_mut().for_each(|candidate| candidate.sent_at = now);
            }
            self.proposer.resend_at = Some(self.now + self.next_pause(RESEND_INTERVAL));
        }
    }

    /// Sends a Prepare again to the voting peers that have not promised, unless packets wait for them.
    fn resend_to_idle(&mut self, prepare: &Message) {
        let is_idle = |member: &MemberId| self.peers[member].link.is_none_or(|link| link.unsent == 0);
        let silent = self.voters().filter(|member| !self.proposer.acks.contains_key(member)).filter(is_idle);
        for member in silent.collect::<Vec<_>>() {
            self.send(Destination::Peer(member), prepare.clone());
        }
    }

    /// Sets the election timer from the peers' answers, if it is not set yet [PROTO-117].
    pub(super) fn set_election_time(&mut self) {
        if self.election.at.is_none() {
            let youngest = self.learner.min_received_ago().unwrap_or(i64::MAX).max(0);
            let age = Duration::from_millis(youngest.unsigned_abs());
            self.election.at = Some(self.now - age.min(self.now.since(Instant(0))) + self.silence());
        }
    }
}

/// The empty vote that stands for the first decree of a configuration has no checksum [WIRE-92] [HARD-31].
fn reported_vote_is_sound(promise: &PrepareAccepted) -> bool {
    let vote = &promise.vote;
    (vote.ballot() == Ballot::EMPTY && vote.header().checksum == 0) || vote.checksum_is_valid()
}
