//! The protocol state that every part of the engine reads. The parts borrow it immutably; only the methods of
//! `Engine` change it.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::time::Duration;

use super::input::{ApplyTime, Origin, PeerLink};
use super::log_book::{AcceptorState, LogBook};
use super::rank::Priorities;
use super::settings::Parameters;
use super::status::PeerVote;
use super::window::Newest;
use crate::types::{
    Ballot, Configuration, Decree, Instant, MemberId, MemberMap, Node, Position, ProtocolVersion,
};
use crate::wire::{Header, Reach, Vote, VoteContent};

/// How often the primary or candidate checks whether to resend its vote or Prepare [PROTO-106].
pub(super) const RESEND_INTERVAL: Duration = Duration::from_secs(1);

/// The size of the largest vote that is resent early with fast fail-over. A Prepare is resent early only if
/// the newest vote is within this limit, because the replies may carry that vote.
pub(super) const SHORT_VOTE: usize = 16 << 10;

/// The shortest time between two heartbeats.
pub(super) const MIN_HEARTBEAT_PERIOD: Duration = Duration::from_millis(1);

/// Members that lose their primary at the same moment start their elections one after another, this far
/// apart.
const STAGGER: Duration = Duration::from_millis(15);

/// The log counts as hung if a record takes longer than this to become durable. A replica with a hung log
/// starts no election.
const LOG_HANG_TIME: Duration = Duration::from_secs(1);

pub(super) fn is_due(deadline: Option<Instant>, now: Instant) -> bool {
    deadline.is_some_and(|deadline| now >= deadline)
}

/// The current role of a replica. The discriminants are sent in `StatusResponse`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u32)]
pub enum Role {
    /// Not a member of the current configuration.
    Inactive = 0,
    /// Owns the promised ballot and proposes votes (the leader).
    Primary = 1,
    /// Accepts the votes of a primary (a follower).
    Secondary = 2,
    /// Candidate: has sent a Prepare and collects promises.
    Preparing = 3,
    /// Asks the others for their status, and learns from them if it is behind.
    Initializing = 4,
}

/// Another member of the configuration in which this replica currently votes.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) node: Node,
    /// Whether the peer counts for majorities.
    pub(super) is_voting: bool,
    /// Whether the peer runs without the service.
    pub(super) is_witness: bool,
    /// When a long message to or from the peer last made progress.
    pub(super) long_message_progress_at: Option<Instant>,
    /// The state of the connection to the peer, as the driver last reported it.
    pub(super) link: Option<PeerLink>,
    /// The peer's last acknowledgement. It is recorded only while this replica is primary.
    pub(super) vote: Option<PeerVote>,
}

impl Peer {
    pub(super) fn new(node: &Node) -> Peer {
        Peer {
            node: node.clone(),
            is_voting: node.is_voting(),
            is_witness: node.is_witness(),
            long_message_progress_at: None,
            link: None,
            vote: None,
        }
    }

    /// The address that the peer's messages come from: the one that its host name resolves to, or else the
    /// configured one.
    pub(super) fn ip(&self) -> IpAddr {
        self.link.map_or(self.node.ip.into(), |link| link.ip)
    }

    /// The port on which the peer serves its log.
    pub(super) fn learn_port(&self) -> u16 {
        self.link.map_or(self.node.effective_learn_port(), |link| link.learn_port)
    }
}

/// The period in which one primary leads, identified by a configuration and a ballot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Term {
    pub(super) configuration: u32,
    pub(super) ballot: Ballot,
}

/// This replica's role, accepted vote, promise, members and log, and the current time.
#[derive(Debug)]
pub(super) struct Context {
    pub(super) settings: Parameters,
    /// How long a secondary waits for a vote before it starts an election. The value is randomized at startup
    /// and at each call of `ChangeElectionDelay` [PROTO-123].
    pub(super) election_delay: Duration,
    /// A random id that is chosen at each start of the replica. It is above 0 and below 2^56. Query numbers
    /// start at this value, so that a stale reply from before a restart matches no current query.
    pub(super) run: u64,
    /// The time of the current call of the engine.
    pub(super) now: Instant,
    /// The replica has stopped. The engine refuses commands and ignores messages.
    pub(super) stopped: bool,
    /// This replica has diverged: the requests that it executed differ from those of a majority. It stays
    /// inactive.
    pub(super) has_diverged: bool,
    /// What this replica does at present.
    pub(super) role: Role,
    /// The protocol version of the messages that this replica sends. Never falls while the process
    /// runs [PROTO-43].
    pub(super) version: ProtocolVersion,
    /// The newest accepted vote. It is in the log, except before the first proposal of a configuration, when
    /// it is an empty placeholder.
    pub(super) accepted: Vote,
    /// The highest ballot that this replica has promised or accepted. Never falls, and is never below
    /// `accepted.ballot()` [PROTO-14]. Its log record may not be durable yet, so `send` holds back every
    /// message that depends on it.
    pub(super) promised: Ballot,
    /// The configuration that votes on the next decree.
    pub(super) configuration: Configuration,
    /// The other members of `configuration`.
    pub(super) peers: MemberMap<Peer>,
    /// Whether this replica is a voting member of `configuration`.
    pub(super) is_voting: bool,
    /// The number of peers that vote.
    pub(super) voting_peers: usize,
    /// Whether any member of `configuration` is a witness.
    pub(super) has_witness: bool,
    pub(super) priorities: Priorities,
    /// Set if the application's state on disk is older than the checkpoint requires. This replica's
    /// acknowledgements then do not count, because the set could not be restored from its files.
    pub(super) lacks_state: bool,
    /// If true, the replica votes and may become primary even though `lacks_state` is set [V7-52].
    pub(super) counts_without_state: bool,
    /// The application's state contradicts the log [V7-58].
    pub(super) is_refuted: bool,
    /// The secondaries lag because this primary has asked them to compute a digest [V7-65].
    pub(super) excuses_lag: bool,
    /// The maximum size of a proposed vote. It is the smallest of the members' limits.
    pub(super) vote_limit: u64,
    /// The last decree that has passed (is committed) and was handed to the application.
    pub(super) passed: Decree,
    /// The last decree that the application has executed.
    pub(super) executed: Decree,
    pub(super) apply_time: ApplyTime,
    pub(super) log: LogBook,
}

impl Context {
    /// Returns true if this replica does not count towards a majority, because its application has no state.
    pub(super) const fn waits_for_state(&self) -> bool {
        self.lacks_state && !self.counts_without_state
    }

    /// Whether the application can answer clients.
    pub(super) const fn has_usable_state(&self) -> bool {
        !self.lacks_state && !self.is_refuted
    }

    pub(super) fn is_member(&self) -> bool {
        self.configuration.members.contains(self.settings.member)
    }

    /// Returns true if this replica is a member and has not diverged, so that it may leave the Inactive role.
    pub(super) fn may_participate(&self) -> bool {
        self.is_member() && !self.has_diverged
    }

    /// The size of a majority of the voting members.
    pub(super) fn quorum(&self) -> usize {
        (self.voting_peers + usize::from(self.is_voting)) / 2 + 1
    }

    /// Returns the number of voting peers that this replica needs for a majority.
    pub(super) fn others_needed(&self) -> usize {
        self.quorum() - usize::from(self.is_voting)
    }

    /// This replica is the only voting member.
    pub(super) const fn decides_alone(&self) -> bool {
        self.is_voting && self.voting_peers == 0
    }

    /// The peers that vote.
    pub(super) fn voters(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.peers.iter().filter(|(_, peer)| peer.is_voting).map(|(member, _)| *member)
    }

    /// Whether this is a peer that votes.
    pub(super) fn is_voter(&self, member: MemberId) -> bool {
        self.peers.get(&member).is_some_and(|peer| peer.is_voting)
    }

    /// The peers that vote and run the service, and so can succeed a primary.
    pub(super) fn full_voters(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.voters().filter(|member| self.is_full_voter(*member))
    }

    /// Whether this is a peer that votes and runs the service.
    pub(super) fn is_full_voter(&self, member: MemberId) -> bool {
        self.peers.get(&member).is_some_and(|peer| peer.is_voting && !peer.is_witness)
    }

    /// Returns true if `member` is a peer and the message came from that peer's IP address.
    pub(super) fn is_peer(&self, member: MemberId, from: &Origin) -> bool {
        self.peers.get(&member).is_some_and(|peer| peer.ip() == from.address.ip())
    }

    /// The members of the configuration in the order of their ids.
    fn members(&self) -> impl Iterator<Item = MemberId> + '_ {
        let me = self.settings.member;
        let (lower, higher): (Vec<_>, Vec<_>) = self.peers.keys().copied().partition(|member| *member < me);
        lower.into_iter().chain([me]).chain(higher)
    }

    /// Whether this primary has received an acknowledgement from `member` within the activity window.
    pub(super) fn has_recent_ack(&self, member: MemberId) -> bool {
        let vote = self.peers.get(&member).and_then(|peer| peer.vote);
        vote.is_some_and(|vote| self.now.since(vote.at) < self.activity_window())
    }

    /// Records the highest decree that `member` has acknowledged to this primary, together with the member's
    /// vote payload.
    pub(super) fn note_peer_vote(&mut self, member: MemberId, decree: Decree, payload: u64) {
        if let Some(peer) = self.peers.get_mut(&member) {
            // Cap the decree at this primary's newest vote, because the peer cannot have accepted a vote that
            // was never proposed.
            let acknowledged = decree.min(self.accepted.decree());
            let previous = peer.vote.unwrap_or_default().decree;
            peer.vote = Some(PeerVote { at: self.now, decree: previous.max(acknowledged), payload });
        }
    }

    pub(super) const fn term(&self) -> Term {
        Term { configuration: self.configuration.number, ballot: self.promised }
    }

    pub(super) fn newest(&self) -> Newest {
        Newest::of(&self.accepted)
    }

    /// What this replica has accepted and promised.
    pub(super) fn acceptor_state(&self) -> AcceptorState {
        AcceptorState {
            newest: self.newest(),
            configuration: self.configuration.number,
            promised: self.promised,
        }
    }

    /// What this replica has accepted and promised durably.
    pub(super) fn durable_acceptor_state(&self) -> AcceptorState {
        self.log.durable_acceptor_state().unwrap_or_else(|| self.acceptor_state())
    }

    /// How far the durable log extends [V7-46].
    pub(super) fn reach(&self) -> Reach {
        self.reach_of(self.durable_acceptor_state())
    }

    pub(super) fn reach_of(&self, state: AcceptorState) -> Reach {
        let AcceptorState { newest: Newest { position, is_linked }, configuration, .. } = state;
        // A vote without a `Link` (versions 1 to 6) proves that its predecessor is chosen.
        let implied_commit = if is_linked { Decree::ZERO } else { position.decree.previous() };
        // `Reach::rank` needs the member list to convert a ballot into a number. That list is unknown for an
        // earlier configuration, so use 0 in that case. A number that is too low is safe, because it causes
        // no false report of data loss.
        let is_current = configuration == self.configuration.number;
        Reach {
            committed: self.passed.max(implied_commit).min(position.decree),
            newest: position.decree,
            ballot: if is_current { Reach::rank(position.ballot, &self.configuration.members) } else { 0 },
        }
    }

    /// Whether the oldest pending log record has waited too long for the disk. If so, the replica should
    /// start nothing that needs the log.
    pub(super) fn log_hangs(&self) -> bool {
        self.log.pending_since().is_some_and(|since| self.now.since(since) >= LOG_HANG_TIME)
    }

    pub(super) fn execution_is_idle(&self) -> bool {
        self.executed == self.passed
    }

    /// Returns how long a member counts as active after its last acknowledgement.
    pub(super) fn activity_window(&self) -> Duration {
        self.election_delay.max(2 * self.settings.heartbeat_interval)
    }

    /// Returns how long a primary may go without progress before it steps down. The time covers at least two
    /// resends, so that one lost packet is tolerated [HARD-323].
    pub(super) fn majority_timeout(&self) -> Duration {
        let limit = self.settings.majority_timeout.unwrap_or(self.election_delay);
        limit.min(self.settings.vote_max_outstanding_interval).max(2 * RESEND_INTERVAL)
    }

    /// Returns the interval between `Heartbeat` messages. This differs from the setting `heartbeat_interval`,
    /// which is the interval between empty votes.
    pub(super) fn heartbeat_period(&self) -> Duration {
        let mut period = (self.settings.heartbeat_interval / 2).min(self.election_delay / 4);
        if let Some(lease) = self.settings.read_lease {
            period = period.min(lease / 4);
        }
        period.max(MIN_HEARTBEAT_PERIOD)
    }

    /// Returns how long this replica delays its election after the member `lost` is gone. Voters with higher
    /// ranks get shorter delays, and then those with lower ids.
    pub(super) fn stagger(&self, lost: MemberId) -> Duration {
        let order = |member| (Reverse(self.rank_of(member)), member);
        let own = order(self.settings.member);
        let earlier = self.voters().filter(|member| order(*member) < own && *member != lost).count();
        (STAGGER * u32::try_from(earlier).unwrap_or(u32::MAX)).min(self.election_delay)
    }

    /// Whether the current protocol version can encode this member id in an answer [HARD-13].
    pub(super) fn can_encode(&self, member: MemberId) -> bool {
        self.version.has_string_ids() || member.is_canonical_number()
    }

    /// The header of a message about the newest accepted vote.
    pub(super) fn own_header(&self, ballot: Ballot) -> Header {
        Header::new(
            self.version,
            self.settings.member,
            self.accepted.decree(),
            self.configuration.number,
            ballot,
        )
    }

    /// Builds the header for a message that is valid only in the current term.
    pub(super) fn term_header(&self) -> Header {
        self.own_header(self.promised)
    }

    /// Adds the ballot of `newest` to `header` if that vote is linked (pipelined). The receiver then compares
    /// logs by the rules for pipelining.
    pub(super) fn with_newest(&self, header: Header, newest: &Newest) -> Header {
        if !newest.is_linked {
            return header;
        }
        let ballot = newest.position.ballot;
        let owner_index = self.members().position(|member| member == ballot.member);
        header.with_linked_ballot(ballot.id, owner_index)
    }

    /// Extracts the sender's newest vote from the header of a Prepare or StatusResponse.
    pub(super) fn newest_in(&self, header: &Header) -> Newest {
        if let Some((ballot_id, owner_index)) = header.linked_ballot()
            && let Some(owner) = self.members().nth(owner_index)
        {
            let ballot = Ballot::new(ballot_id, owner);
            return Newest { position: Position::new(header.decree, ballot), is_linked: true };
        }
        Newest { position: header.position(), is_linked: false }
    }

    /// Builds an empty placeholder vote for the first decree of a configuration. The first primary's proposal
    /// replaces the placeholder, which is never logged [PROTO-148].
    pub(super) fn placeholder(&self) -> Vote {
        let header = Header::new(
            self.version,
            self.settings.member,
            self.configuration.initial_decree,
            0,
            Ballot::EMPTY,
        );
        Vote::new(header, &VoteContent::default())
            .expect("the current version can encode an empty vote of this member")
    }
}
