//! The settings the engine runs with; the driver derives them from the replica's configuration.

use std::time::Duration;

use super::limits::Limits;
use super::prng::Prng;
use super::window::Window;
use crate::types::{MemberId, ProtocolVersion};

/// Which requests need credit [V7-68].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreditFor {
    /// None. Like the legacy library, a primary replicates on while its application is blocked.
    Nothing,
    /// Those of `Event::Writes`. In a `Replicated`, all other requests are the library's own.
    Writes,
    /// Also those of `Command::Replicate`, with which a ported service submits.
    AllRequests,
}

/// The validated settings of one engine. If a field's description mentions randomization, the engine applies
/// that randomization itself.
#[derive(Clone, Debug)]
pub struct Parameters {
    /// The member id of this replica.
    pub member: MemberId,
    /// The port where this replica serves its log [WIRE-1].
    pub learn_port: u16,
    /// The protocol version at the start [PROTO-41].
    pub version: ProtocolVersion,
    /// How long this replica postpones an election after it has promised another member's new ballot. Legacy:
    /// m_newLeaderGracePeriodSec.
    pub new_leader_grace_period: Duration,
    /// Longest pause between votes of an idle primary. Legacy: m_heartBeatIntervalSec.
    pub heartbeat_interval: Duration,
    /// How long a secondary waits to hear from the primary before it starts an election. Legacy:
    /// m_electionDelaySec.
    pub election_delay: Duration,
    /// The randomization of `election_delay` in percent, 0..=100. Legacy: m_electionRandomize.
    pub election_randomize_percent: u32,
    /// The upper bound for the randomization of `election_delay`. Legacy: m_maxElectionRandomizeSec.
    pub max_election_randomize: Duration,
    /// The interval between rounds of status queries. Legacy: m_initializeRetryIntervalSec.
    pub initialize_retry_interval: Duration,
    /// The pause before a Prepare is resent to a peer that is not connected. Legacy:
    /// m_prepareRetryIntervalSec.
    pub prepare_retry_interval: Duration,
    /// The pause before a vote is resent to a peer that is not connected. Legacy: m_voteRetryIntervalSec.
    pub vote_retry_interval: Duration,
    /// The pause before a vote or Prepare is resent to a connected peer. Legacy: m_receiveTimeoutSec.
    pub receive_timeout: Duration,
    /// The primary steps down if a vote has waited this long for a majority. Legacy:
    /// `m_voteMaxOutstandingIntervalSec`.
    pub vote_max_outstanding_interval: Duration,
    /// The interval at which a primary looks for a checkpoint to copy. Legacy: m_cPQueryRetryIntervalSec.
    pub checkpoint_query_interval: Duration,
    /// The interval between invitations to a new configuration. Legacy: m_joinMessagesIntervalSec.
    pub join_messages_interval: Duration,
    /// Time between checkpoints; zero = by log size only. Legacy: m_maxCheckpointIntervalSec.
    pub max_checkpoint_interval: Duration,
    /// Log size in bytes at which a new file is started. Legacy: m_maxLogLenMB.
    pub max_log_len: u64,
    /// The randomization of `max_log_len` in percent, 0..=100. Legacy: m_logLenRandomize.
    pub log_len_randomize_percent: u32,
    /// The maximum size, in bytes, of the votes that a replica caches while it is initializing. Legacy:
    /// m_maxCacheLengthMB.
    pub max_cache_len: u64,
    /// The largest vote in bytes: the message limit minus the header of a PrepareAccepted, which contains a
    /// vote [HARD-558].
    pub max_vote_len: u64,
    /// Whether this replica may become a candidate while committed decrees are still waiting to be executed.
    /// Legacy: m_allowPrimaryPromotionWhileCatchingUp.
    pub promote_while_catching_up: bool,
    /// Whether this replica accepts Bootstrap messages from its peers [HARD-308] [DEC-15].
    pub remote_bootstrap: bool,
    /// Use the flag of SetAcceptMessages instead of asking the application. Legacy:
    /// m_useGlobalAcceptMessagesFlag.
    pub use_global_accept_flag: bool,
    /// How long a primary waits for replies from a majority, or for its own log write, before it steps down.
    /// The default is the election delay. [`Self::vote_max_outstanding_interval`] remains the upper
    /// limit [PROTO-109] [HARD-323].
    pub majority_timeout: Option<Duration>,
    /// If true, a primary that gives up leadership continues as a secondary. By default the replica stops
    /// instead, as in the legacy library [HARD-321].
    pub steps_down_in_place: bool,
    /// Limits the votes in flight.
    pub window: Window,
    /// How many bytes of old log files are kept for members that catch up. The limit in effect is at least
    /// twice the checkpoint's size.
    pub spare_logs: u64,
    /// This replica asks for leadership whenever it has followed another primary for a while.
    pub prefers_to_lead: bool,
    /// If true, the voting member whose id and address have the highest hash asks to become primary, unless
    /// an operator has chosen the primary.
    pub spreads_primaries: bool,
    /// This replica has no state. It copies checkpoints instead of saving them, and takes no requests
    /// [V7-72].
    pub is_witness: bool,
    /// Enables fast failover, with which elections take milliseconds and an idle set writes nothing.
    pub fast_failover: bool,
    /// If true, a primary steps down when it gets stuck applying log entries. It also throttles writes while
    /// all secondaries are far behind in applying them.
    pub watches_execution: bool,
    /// The length of the leases that this replica grants and asks for.
    pub read_lease: Option<Duration>,
    /// A secondary saves a checkpoint only while no other secondary does.
    pub saves_in_turn: bool,
    /// If true, a full log file triggers a checkpoint only when the log written since the last checkpoint is
    /// at least half the size of that checkpoint.
    pub spaces_checkpoints: bool,
    /// True if the application keeps its state on disk. Checkpoints are then fast, but only the member that
    /// saved a checkpoint can use it.
    pub stores_state: bool,
    /// The requests that wait until the set can apply them soon [V7-68].
    pub credit: CreditFor,
    /// A new set begins only when all its founders have answered.
    pub waits_for_all_founders: bool,
    /// A new service begins a set from the empty state only on purpose [V7-69].
    pub is_new_service: bool,
    /// While its log is empty, this replica prefers a checkpoint to a log [XFER-62].
    pub begins_from_checkpoint: bool,
    /// The capacities of the internal tables and queues. Only tests change them.
    pub limits: Limits,
}

impl Parameters {
    /// Returns the default settings of a ported service.
    #[must_use]
    pub const fn new(member: MemberId, learn_port: u16, version: ProtocolVersion) -> Parameters {
        Parameters {
            member,
            learn_port,
            version,
            new_leader_grace_period: Duration::from_secs(15),
            heartbeat_interval: Duration::from_secs(2),
            election_delay: Duration::from_secs(10),
            election_randomize_percent: 10,
            max_election_randomize: Duration::from_secs(1),
            initialize_retry_interval: Duration::from_secs(1),
            prepare_retry_interval: Duration::from_secs(1),
            vote_retry_interval: Duration::from_secs(3),
            receive_timeout: Duration::from_secs(5),
            vote_max_outstanding_interval: Duration::from_secs(480),
            checkpoint_query_interval: Duration::from_secs(5),
            join_messages_interval: Duration::from_secs(1),
            max_checkpoint_interval: Duration::ZERO,
            max_log_len: 100 << 20,
            log_len_randomize_percent: 20,
            max_cache_len: 50 << 20,
            max_vote_len: 100 << 20,
            promote_while_catching_up: false,
            remote_bootstrap: true,
            use_global_accept_flag: false,
            majority_timeout: None,
            steps_down_in_place: false,
            window: Window::DEFAULT,
            spare_logs: 0,
            prefers_to_lead: false,
            spreads_primaries: false,
            is_witness: false,
            fast_failover: false,
            watches_execution: false,
            read_lease: None,
            saves_in_turn: false,
            spaces_checkpoints: false,
            stores_state: false,
            credit: CreditFor::Nothing,
            waits_for_all_founders: false,
            is_new_service: false,
            begins_from_checkpoint: false,
            limits: Limits::DEFAULT,
        }
    }

    /// Whether the secondaries save their checkpoints one at a time. This is unnecessary if the application
    /// keeps its state on disk, because saving a checkpoint is then quick.
    pub(super) const fn takes_turns_to_save(&self) -> bool {
        self.saves_in_turn && !self.stores_state
    }

    /// Returns a randomized size limit for a log file. A new file is started at that size [STOR-24].
    pub(super) fn random_log_limit(&self, prng: &mut Prng) -> u64 {
        prng.randomize(self.max_log_len, self.log_len_randomize_percent, self.max_log_len)
    }

    /// Randomizes `delay`, because members with the same settings should not start their elections
    /// together [PROTO-123].
    pub(super) fn random_election_delay(&self, delay: Duration, prng: &mut Prng) -> Duration {
        prng.randomize_duration(delay, self.election_randomize_percent, self.max_election_randomize)
    }
}
