//! The procedures that a legacy replica's protocol rules are built from (protocol.md section 7).

use super::{Asked, Cookies, LegacyModel, Outstanding, Proposal};
use rsl_core_protocol::engine::ChangeToken;
use rsl_core_protocol::engine::{
    AppendSeq, Apply, Destination, Effect, Question, QuestionId, RequestToken, Role,
};
use rsl_core_protocol::format::Record;
use rsl_core_protocol::types::{Ballot, Configuration, Decree, Instant, Position};
use rsl_core_protocol::wire::{Header, Message, Prepare, Vote, VoteContent};

impl LegacyModel {
    /// INIT: starts a status round [PROTO-60].
    pub(super) fn start_status_round(&mut self) {
        self.role = Role::Initializing;
        self.answered.clear();
        self.replies.clear();
        self.action_at = Some(self.now + self.settings.initialize_retry_interval);
        if self.quorum() == 1 {
            self.election_at = Some(Instant(0));
            self.maybe_elect();
        } else {
            self.query_all();
        }
    }

    /// Sends a StatusQuery to all peers.
    pub(super) fn query_all(&mut self) {
        let query = Header { ballot: self.accepted.ballot(), ..self.header(self.accepted.decree()) };
        self.send_all(Message::StatusQuery(query));
    }

    /// SEC: becomes a secondary [PROTO-61].
    pub(super) fn become_secondary(&mut self) {
        self.election_forced = false;
        self.role = Role::Secondary;
        self.answered.clear();
        self.action_at = None;
    }

    /// ELECT?: becomes a secondary, unless an election is due and possible. In that case it asks the
    /// application, and continues in [`may_lead`](Self::may_lead) [PROTO-62] [PROTO-121].
    pub(super) fn maybe_elect(&mut self) {
        let is_due = self.election_at.is_some_and(|deadline| self.now >= deadline);
        let owns_ballot = self.promised.member == self.settings.member;
        let wants_election = is_due || owns_ballot || self.election_forced;
        if wants_election {
            if !self.saving {
                // An election cancels a pending save, unless the application asked for it [XFER-40].
                if self.pending_save.is_some_and(|save| !save.by_application) {
                    self.pending_save = None;
                }
                if self.execution_allows_election() {
                    return self.ask(Question::CanBecomePrimary, Asked::MayLead);
                }
            }
            self.election_at = Some(self.now + self.settings.heartbeat_interval);
        }
        self.become_secondary();
    }

    pub(super) fn may_lead(&mut self, cookie: Option<rsl_core_protocol::wire::PrimaryCookie>) {
        if let Some(cookie) = cookie {
            self.cookie = cookie;
            self.start_preparing();
        } else {
            self.election_at = Some(self.now + self.settings.heartbeat_interval);
            self.become_secondary();
        }
    }

    pub(super) fn ask(&mut self, ask: Question, asked: Asked) {
        self.next_question += 1;
        let question = QuestionId(self.next_question);
        self.asked = Some((question, asked));
        self.emit(Effect::Ask { question, ask });
    }

    /// PREP: starts an election with a ballot above those promised and seen [PROTO-63] [PROTO-8].
    fn start_preparing(&mut self) {
        self.role = Role::Preparing;
        let member = self.settings.member;
        let own_ballot_above = |ballot: Ballot| ballot.id.checked_add(1).map(|id| Ballot::new(id, member));
        let ballot = match own_ballot_above(self.promised) {
            Some(ballot) if ballot < self.seen => own_ballot_above(self.seen),
            other => other,
        };
        let Some(ballot) = ballot else { return self.crash("no ballot is left [HARD-306]") };
        self.action_at = Some(self.now + super::RESEND_INTERVAL);
        self.give_up_at = Some(self.now + self.election_delay * 30);
        self.answered.clear();
        self.freshest = Some(self.accepted.clone());
        let header = Header { ballot, ..self.header(self.accepted.decree()) };
        let prepare = Prepare { header, cookie: self.cookie.clone() };
        if self.quorum() == 1 {
            self.log_prepare(prepare);
            self.become_primary();
        } else {
            self.send_all(Message::Prepare(prepare.clone()));
            self.prepare = Some(prepare.clone());
            self.log_prepare(prepare);
        }
    }

    /// PRIM: becomes primary, and proposes the freshest vote of the election again [PROTO-64].
    pub(super) fn become_primary(&mut self) {
        self.transitioning = true;
        self.emit(Effect::Apply(Apply::Hold(true)));
        self.election_forced = false;
        self.role = Role::Primary;
        self.outstanding = None;
        self.answered.clear();
        let Some(freshest) = self.freshest.take() else {
            return self.crash("a candidate has a freshest vote");
        };
        // Reuse the cookies from when this replica proposed the vote, even if they were aborted
        // [HARD-331] [HARD-557].
        let cookies = self.cookies.take().filter(|cookies| cookies.position == freshest.position());
        let (tokens, change) = cookies.map_or((Vec::new(), None), |cookies| {
            let tokens = cookies.tokens.into_iter().map(RequestToken).collect();
            (tokens, cookies.change.map(ChangeToken))
        });
        // Re-encode the vote in this replica's version, whatever version it had [HARD-314].
        self.propose(Proposal {
            version: self.version,
            content: VoteContent {
                cookie: self.cookie.clone(),
                reconfiguration: freshest.reconfiguration().cloned(),
                relinquish: false,
                requests: freshest.requests().collect(),
            },
            size: 0,
            exclusive: false,
            tokens,
            change,
        });
    }

    /// PROPOSE: logs and sends a vote. A sole member commits it at once [PROTO-65].
    pub(super) fn propose(&mut self, proposal: Proposal) {
        if self.promised.member != self.settings.member || self.outstanding.is_some() {
            return self.crash("proposing under a foreign ballot [HARD-333]");
        }
        self.answered.clear();
        self.proposed_at = self.now;
        if self.relinquishing {
            // The proposal is dropped, and its cookies leak [HARD-318].
            return;
        }
        let decree = self.accepted.decree();
        // The first vote of a ballot repeats the accepted decree.
        let decree = if self.promised == self.accepted.ballot() { decree.next() } else { decree };
        let header = Header { version: proposal.version, ballot: self.promised, ..self.header(decree) };
        let Proposal { content, tokens, change, .. } = proposal;
        let vote = match Vote::new(header, &content) {
            Ok(vote) => vote,
            Err(error) => {
                return self.crash(&format!("a vote cannot be encoded: {error} [HARD-302, 313, 314]"));
            }
        };
        self.relinquishing |= vote.relinquish();
        if self.quorum() > 1 {
            self.cookies = Some(Cookies {
                position: vote.position(),
                tokens: tokens.iter().map(|token| token.0).collect(),
                change: change.as_ref().map(|change| change.0),
            });
            self.outstanding = Some(Outstanding { vote: vote.clone(), tokens, change });
            self.action_at = Some(self.now + super::RESEND_INTERVAL);
            self.log_vote(vote.clone(), Some(self.now));
            self.send_all(Message::Vote(vote));
        } else if vote.reconfiguration().is_some() {
            self.log_vote(vote.clone(), Some(self.now));
            self.outstanding = Some(Outstanding { vote: vote.clone(), tokens, change });
            self.decide(&vote);
        } else {
            self.log_vote(vote.clone(), Some(self.now));
            self.pass_with(vote, tokens, change);
            self.action_at = None;
        }
    }

    /// ACCEPT: logs another member's vote. A new decree proves that the previous one is chosen [PROTO-66].
    pub(super) fn accept(&mut self, vote: Vote, received: Option<Instant>) {
        let is_next = vote.position().is_next(&self.accepted_position());
        if !is_next || vote.header().configuration != self.configuration.number {
            return self.crash("a vote to be accepted is not the next one [HARD-336]");
        }
        if vote.decree().follows(self.accepted.decree()) {
            self.pass();
            let delay = if self.promised.member == self.settings.member {
                self.settings.heartbeat_interval
            } else {
                self.election_delay
            };
            self.election_at = Some(received.unwrap_or(self.now) + delay);
        }
        self.log_vote(vote, received);
    }

    /// LOGV: logs a vote, and makes it the accepted one [PROTO-67].
    pub(super) fn log_vote(&mut self, vote: Vote, received: Option<Instant>) {
        self.received_at = received;
        if vote.position().is_same(&self.accepted_position()) {
            self.accepted = vote;
            return;
        }
        if !vote.position().is_next(&self.accepted_position()) {
            return self.crash("ballot in decreasing order [HARD-336]");
        }
        let new_log = self.new_log_for(&vote);
        self.append(Record::Vote(vote.clone()), new_log);
        self.note_defunct(vote.header().configuration.saturating_sub(1));
        let ballot = vote.ballot();
        self.accepted = vote;
        self.raise_promise(ballot);
        self.plan_checkpoint();
        self.try_save();
    }

    /// LOGP: logs a Prepare if it raises the promise [PROTO-68].
    pub(super) fn log_prepare(&mut self, prepare: Prepare) {
        let ballot = prepare.header.ballot;
        if ballot < self.promised {
            return self.crash("a Prepare below the promise is to be logged");
        }
        if ballot > self.promised {
            self.append(Record::Prepare(prepare), None);
            self.raise_promise(ballot);
        }
    }

    fn append(&mut self, record: Record, new_log: Option<Decree>) {
        self.appended = AppendSeq(self.appended.0 + 1);
        self.logs.append(&record, new_log);
        self.out.push(Effect::Append { seq: self.appended, record, new_log });
    }

    /// RAISE: raises the promise, and postpones this replica's own election [PROTO-69].
    fn raise_promise(&mut self, ballot: Ballot) {
        if ballot <= self.promised {
            return;
        }
        self.promised = ballot;
        let grace = if ballot.member == self.settings.member {
            self.settings.heartbeat_interval
        } else {
            self.settings.new_leader_grace_period
        };
        let earliest = self.now + grace;
        // An unset election timer stays unset.
        self.election_at = self.election_at.map(|at| at.max(earliest));
    }

    /// PASS: commits the accepted vote, with its cookies if it is also the outstanding vote [PROTO-70].
    pub(super) fn pass(&mut self) {
        let accepted = self.accepted_position();
        let mut tokens = Vec::new();
        let mut change = None;
        if let Some(outstanding) = &mut self.outstanding
            && outstanding.vote.position() == accepted
        {
            tokens = std::mem::take(&mut outstanding.tokens);
            change = outstanding.change.take();
            self.cookies = None;
        }
        self.pass_with(self.accepted.clone(), tokens, change);
    }

    /// Queues a chosen vote for execution, and adopts its version if that is higher [PROTO-134] [PROTO-43].
    pub(super) fn pass_with(&mut self, vote: Vote, tokens: Vec<RequestToken>, change: Option<ChangeToken>) {
        let version = vote.version();
        if vote.decree() != self.passed {
            self.passed = vote.decree();
            self.emit(Effect::Apply(Apply::Execute { vote, tokens, change }));
        }
        self.version = self.version.max(version);
    }

    /// DECIDE: announces that a reconfiguration is chosen [PROTO-71].
    pub(super) fn decide(&mut self, vote: &Vote) {
        let header = Header { ballot: vote.ballot(), ..self.header(vote.decree()) };
        let Some(Message::ReconfigurationDecision(header)) =
            with_checksum(&Message::ReconfigurationDecision(header))
        else {
            return self.crash("a Decision cannot be encoded [HARD-302]");
        };
        // The Decision is sent before it is logged locally [PROTO-27 O6].
        self.send_all(Message::ReconfigurationDecision(header));
        self.log_decision(header);
    }

    /// LOGD: logs the Decision for the accepted vote, and switches to its configuration [PROTO-72].
    pub(super) fn log_decision(&mut self, header: Header) {
        if header.position() != self.accepted_position() {
            return;
        }
        let Some(members) = self.accepted.reconfiguration().cloned() else {
            return self.crash("a Decision for a vote that is no reconfiguration [HARD-310]");
        };
        self.append(Record::Decision(header), None);
        self.pass();
        if self
            .outstanding
            .as_ref()
            .is_some_and(|outstanding| outstanding.vote.position() == self.accepted_position())
        {
            self.outstanding = None;
        }
        let configuration = Configuration {
            number: self.configuration.number + 1,
            initial_decree: self.accepted.decree().next(),
            members,
        };
        self.change_configuration(configuration);
    }

    /// NEWCFG: switches to a configuration that has been chosen [PROTO-73] [PROTO-148].
    fn change_configuration(&mut self, configuration: Configuration) {
        self.configuration = configuration.clone();
        self.configurations.push(configuration);
        self.seen = Ballot::EMPTY;
        self.promised = Ballot {
            id: self.promised.id.wrapping_add(1),
            member: rsl_core_protocol::types::MemberId::EMPTY,
        };
        if !self.set_placeholder(0) {
            return;
        }
        self.received_at = None;
        self.joins_sent_at = None;
        self.make_peers();
        self.vote_cache.clear();
        self.messages.clear();
        if self.configuration.members.contains(self.settings.member) {
            self.start_status_round();
        } else {
            self.become_inactive();
        }
    }

    /// Sets the accepted vote to an unlogged empty vote at the configuration's first decree. After a
    /// reconfiguration the vote has configuration number 0 and no checksum [WIRE-92]. At bootstrap it has a
    /// checksum, which the checkpoint needs. Returns false if the model has crashed.
    pub(super) fn set_placeholder(&mut self, configuration: u32) -> bool {
        let header = Header { configuration, ..self.header(self.configuration.initial_decree) };
        let vote = Vote::new(header, &VoteContent::default()).ok();
        let vote =
            vote.and_then(|vote| if configuration == 0 { without_checksum(&vote) } else { Some(vote) });
        if let Some(vote) = vote {
            self.accepted = vote;
            return true;
        }
        self.crash("an empty vote cannot be encoded");
        false
    }

    pub(super) fn make_peers(&mut self) {
        let others = self.configuration.members.nodes.iter().filter(|node| node.id != self.settings.member);
        self.peers = others
            .map(|node| (node.id, super::Peer { node: node.clone(), link: None, vote: None }))
            .collect();
        self.emit(Effect::Peers(self.configuration.clone()));
    }

    /// INACT: stops participating, because this replica is no member [PROTO-74].
    fn become_inactive(&mut self) {
        self.role = Role::Inactive;
        self.replies.clear();
        self.answered.clear();
        self.election_at = None;
        self.action_at = None;
    }

    /// DEFUNCT: records that the configurations up to `number` are retired. A replica that is still active in
    /// one of them starts a status round instead [PROTO-75].
    pub(super) fn note_defunct(&mut self, number: u32) {
        if number <= self.defunct {
            return;
        }
        if self.configuration.number <= number && self.role != Role::Inactive {
            return self.start_status_round();
        }
        self.defunct = number;
        let after = self.has_pending_append().then_some(self.appended);
        self.emit(Effect::PersistDefunct { through: number, after });
    }

    /// Sends NotAccepted with the accepted decree and the promised ballot.
    pub(super) fn refuse(&mut self, from: rsl_core_protocol::engine::Origin, payload: u64) {
        let Position { decree, ballot } = self.promised_position();
        let header = Header { ballot, payload, ..self.header(decree) };
        self.send(Destination::Connection(from.connection), Message::NotAccepted(header));
    }
}

/// The message with its checksum computed.
pub(super) fn with_checksum(message: &Message) -> Option<Message> {
    Message::decode(&message.encode_with_checksum().ok()?).ok()
}

fn without_checksum(vote: &Vote) -> Option<Vote> {
    let mut bytes = vote.encoded().to_vec();
    // The checksum follows version and length.
    bytes.get_mut(6..14)?.fill(0);
    Vote::decode(&bytes.into()).ok()
}
