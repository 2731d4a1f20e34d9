//! Every setting, declared once.
//!
//! A row has a description, the name, the type, and the default of ported services. It may continue with the default of `new`
//! services, the limits (`in`), the `legacy` name, and another name that is `also` known. Then use `config.NAME` where the
//! setting matters, and run `rsl settings > docs/SETTINGS.md`. C, C++, C#, flags and environment variables need no change.

use std::path::PathBuf;
use std::time::Duration;

use super::addresses::{Admin, Listen};
use super::declare::settings;
use super::value::ByteSize;
use crate::types::MemberId;

settings! {
    // `Config` has a getter for these, and `ConfigBuilder` a setter. The order is that of the legacy table [API-23].
    parameters {
        /// The replica starts no election for this time after it accepted a new ballot of another member.
        new_leader_grace_period: Duration = "15 s", new "2 s", in "0.01 s" ..= "1 h", legacy "m_newLeaderGracePeriodSec";
        /// The longest pause between the decrees of an idle primary, and the delay after a declined promotion. Without
        /// `fast_failover`, the default of new services is at most a third of `election_delay`.
        heartbeat_interval: Duration = "2 s", new "1 s", in "0.01 s" ..= "1 h", legacy "m_heartBeatIntervalSec";
        /// A secondary starts an election when it has heard nothing from the primary for this time.
        election_delay: Duration = "10 s", new "0.7 s", in "0.01 s" ..= "1 h", legacy "m_electionDelaySec";
        /// The upper limit of the random part of the election delay.
        max_election_randomize: Duration = "1 s", in "0 s" ..= "2147483647 s", legacy "m_maxElectionRandomizeSec";
        /// The interval of status queries while the replica initializes.
        initialize_retry_interval: Duration = "1 s", in "0.01 s" ..= "1 h", legacy "m_initializeRetryIntervalSec";
        /// The interval at which a Prepare is sent again to disconnected peers.
        prepare_retry_interval: Duration = "1 s", in "0.01 s" ..= "1 h", legacy "m_prepareRetryIntervalSec";
        /// The interval at which a vote is sent again to disconnected peers.
        vote_retry_interval: Duration = "3 s", new "1 s", in "0.01 s" ..= "1 h", legacy "m_voteRetryIntervalSec";
        /// The primary steps down when no majority accepted a vote within this time [DEC-2].
        vote_max_outstanding_interval: Duration = "480 s", in "1 s" ..= "1 h", legacy "m_voteMaxOutstandingIntervalSec";
        /// The interval at which a primary searches for a checkpoint to copy.
        checkpoint_query_interval: Duration = "5 s", new "1 s", in "0.01 s" ..= "1 h", legacy "m_cPQueryRetryIntervalSec";
        /// The time between checkpoints; with zero, only the length of the log causes them.
        max_checkpoint_interval: Duration = "0 s", in "0 s" ..= "9223372036854775807 s", legacy "m_maxCheckpointIntervalSec";
        /// The interval at which Join messages are sent to the members of a new configuration.
        join_messages_interval: Duration = "1 s", in "0.01 s" ..= "1 h", legacy "m_joinMessagesIntervalSec";
        /// The log length (randomized) at which the replica starts a new log file and saves a checkpoint.
        max_log_len: ByteSize = "100 MiB", in "1 MiB" ..= "100 GiB", legacy "m_maxLogLenMB";
        /// A packet is dropped when nothing of it could be written for this time; the same for learn sockets.
        send_timeout: Duration = "5 s", in "1 s" ..= "1 h", legacy "m_sendTimeoutSec";
        /// The interval at which a vote is sent again to connected peers, and how long the source of votes, a checkpoint or a state
        /// may be silent before another one is asked.
        receive_timeout: Duration = "5 s", in "1 s" ..= "1 h", legacy "m_receiveTimeoutSec";
        /// The size of the vote cache while the replica learns; a larger cache is dropped.
        max_cache_len: ByteSize = "50 MiB", in "1 MiB" ..= "1 GiB", legacy "m_maxCacheLengthMB";
        /// Checked, otherwise unused, as in legacy.
        max_votes_in_log: u32 = "10000", in "1" ..= "2147483647", legacy "m_maxVotesInLog";
        /// Broadcasts skip a peer that has this many packets waiting. With pipelining, a connected peer still gets the votes in flight.
        max_outstanding_per_replica: u32 = "10", in "1" ..= "2147483647", legacy "m_maxOutstandingPerReplica";
        /// The number of checkpoint files to keep.
        max_checkpoints: u32 = "4", in "1" ..= "2147483647", legacy "m_maxCheckpoints";
        /// A larger checkpoint raises an alert; zero turns that off.
        max_checkpoint_size: ByteSize = "0 GiB", in "0 GiB" ..= "2147483647 GiB", legacy "m_maxCheckpointSizeGB";
        /// Less free space than for this many checkpoints raises an alert; zero turns that off.
        min_checkpoint_space_file_count: u32 = "0", new "3", in "0" ..= "2147483647", legacy "m_minCheckpointSpaceFileCount";
        /// The number of log files to keep; older ones are deleted only when a kept checkpoint covers them. With a state on disk,
        /// all of them are served.
        max_logs: u32 = "10", in "1" ..= "2147483647", legacy "m_maxLogs";
        /// The random part of the log length, in percent.
        log_len_randomize_percent: u32 = "20", in "0" ..= "100", legacy "m_logLenRandomize";
        /// The random part of the election delay, in percent.
        election_randomize_percent: u32 = "10", in "0" ..= "100", legacy "m_electionRandomize";
        /// The maximum number of decrees that a fast read may wait for.
        fast_read_threshold: u32 = "0", in "0" ..= "2147483647", legacy "m_fastReadSeqThreshold";
        /// The size of the chosen votes that stay in memory until their execution; zero means `max_cache_len`.
        execution_queue_size: ByteSize = "0 MiB", in "0 MiB" ..= "2147483647 MiB", legacy "m_inMemoryExecutionQueueSizeMB";
        /// The number of threads for fast reads; zero means one per logical processor.
        reader_threads: u32 = "1", in "0" ..= "100", legacy "m_numReaderThreads";
        /// The size of the largest packet, the same on every member: 1 KiB is added, and at most 2047 MiB count [HARD-2].
        max_message_size: ByteSize = "100 MiB", in "1 MiB" ..= "2147483647 MiB", legacy "m_maxMessageSizeMB";
        /// A larger packet raises an alert; zero turns that off.
        max_message_alert_size: ByteSize = "0 MiB", in "0 MiB" ..= "2147483647 MiB", legacy "m_maxMessageAlertSizeMB";
        /// The replica may start an election while chosen decrees wait for execution.
        promote_while_catching_up: bool = "off", legacy "m_allowPrimaryPromotionWhileCatchingUp";
        /// The data is in a subdirectory with the member's id as its name [API-25].
        member_id_in_working_dir: bool = "on", legacy "m_addMemberIdToWorkingDir";
        /// Has no effect, because reads are not asynchronous.
        cancel_disk_io: bool = "on", legacy "m_cancelDiskIo";
        /// The flag of `set_accept_messages` replaces the question to the application [API-83].
        use_global_accept_flag: bool = "off", new "on", legacy "m_useGlobalAcceptMessagesFlag";
        /// A Bootstrap message from a member of the proposed set can bootstrap this replica [HARD-308] [DEC-15].
        remote_bootstrap: bool = "on";
    }

    // `Setup` has a setter for these, with an argument of the type after `by`.
    options {
        /// Fast reads and execution exclude each other [API-78].
        serialize_fast_reads: bool = "off", also "serialize-fastreads", by bool;
        /// Has no effect: heartbeats always continue while a callback blocks the consensus questions [API-52].
        independent_heartbeat: bool = "off", by bool;
        /// The replica listens on all addresses, and leaves outgoing connections unbound [API-13].
        listen_on_all: bool = "off", also "listen-all", by bool;
        /// The address to listen on, where it is not the one that the others use; `::` takes IPv4 and IPv6. With a port, the learn
        /// port keeps its distance from it.
        listen: Option<Listen> = "";
        /// With TLS, a member is known by its certificate from whatever address it calls, as behind source NAT or a sidecar. **A copy
        /// of a member that runs elsewhere with that certificate is heard too**.
        known_by_certificate: bool = "off", by bool;
        /// How `rsl member`, `backup` and the other commands for a running set may reach the replica: through a local socket (`socket` is
        /// `admin.sock` in the data directory; on Windows that file names a pipe), or with `tls` and a certificate that has the
        /// alternative name `URI:rsl:admin`.
        admin: Option<Admin> = "";
        /// A change of the members is refused unless a majority of the new ones takes part at present; otherwise it is only logged.
        check_changes: bool = "off", new "on", by bool;
        /// A new set begins only when all its founders have answered; otherwise a majority is enough. With a majority, one founder
        /// that loses its disk can found the set again together with one that has not run yet.
        wait_for_all_founders: bool = "off", by bool;
        /// The member with this id asks for leadership whenever it has followed another primary for ten seconds.
        preferred_primary: Option<MemberId> = "", by MemberId;
        /// Elections take milliseconds: a closed connection to the primary begins one, the primary gives signs of life that need no
        /// disk, and a member stands only if a majority has lost the primary too. Secondaries execute a request as soon as it is
        /// chosen, and an idle set writes nothing. **Not for services that build leases on the election delay**, so a new service that
        /// chooses its `election_delay` has it only if it asks for it.
        fast_failover: bool = "off", new "on", by bool;
        /// With `fast_failover`, a primary steps down when its execution stands still for `majority_timeout` while another member's
        /// continues, and it slows the writes when no secondary executes fast enough to take over. On any member, `/healthz` fails
        /// when execution stands still for 30 s. Leave it off if a callback may block for long.
        watch_execution: bool = "off", new "on", by bool;
        /// The primary answers consistent reads by itself while a majority has promised to elect nobody else for this time, which
        /// a fail-over then takes at least. **No clock may run a tenth too fast or too slow, or stand still**, as in a virtual
        /// machine that is paused. Every member needs the setting; before a start with a shorter time, wait for the longer one.
        read_lease: Option<Duration> = "", by Duration;
        /// A member of a `Replicated` stops serving and voting when it has given other answers than a majority. Without it, that is
        /// only reported, because the encoding of an answer may vary. A member with another digest of its state stops in any case.
        stop_if_answers_differ: bool = "off", by bool;
        /// Secondaries save their checkpoints one after the other, so that one of them can always lead.
        save_in_turn: bool = "off", new "on", by bool;
        /// After a copied checkpoint or a handover the replica does not end: it aborts its requests, calls
        /// `notify_status(false)` if it was primary, and calls `load_state` [DEC-3] [DEC-13] [HARD-380] [HARD-321].
        /// **That must then replace the whole state of a used object**, also when there is no checkpoint.
        reload_in_place: bool = "off", new "on", by bool;
        /// A primary that has handed over continues as a secondary with its state, without `load_state`; `Replicated` turns it
        /// on [HARD-321].
        step_down_in_place: bool = "off", by bool;
        /// The replica does not call `accept_message_from_replica`, which saves two thread switches per vote [DEC-14].
        accept_all_messages: bool = "off", new "on", by bool;
        /// As on the main thread of legacy, the first `resolve_node` of each member comes before the next consensus question,
        /// and a primary is silent during `notify_status(true)`; C, C++ and C# turn it on.
        legacy_main_thread: bool = "off", by bool;
        /// The log is written over zeroes, which saves a fifth to a third of a request's time. **Only for sets without legacy
        /// members**, which must not serve the zeroes that a crash leaves (`rsl convert --truncate` removes them); after a power
        /// failure the replica needs the same setting [DEC-20].
        zeroed_log: bool = "off", new "on", by bool;
        /// As primary, the replica begins to have several votes in flight (version 7) once all members know that version. **There
        /// is no way back**: legacy members cannot participate then, and releases without version 7 cannot read the log.
        pipelining: bool = "off", by bool;
        /// A set that this replica founds has several votes in flight from its beginning. Other sets keep their version.
        found_with_pipelining: bool = "off", new "on", by bool;
        /// The replica starts although its log is damaged, sets the damaged files aside, and votes when it has learned from all
        /// other members; while it runs, it looks for damage and replaces such files by a new checkpoint [HARD-375].
        repair_damage: bool = "off", new "on", by bool;
        /// With `repair_damage`, the time from one reading of all files to the next; they are read at 8 MiB per second.
        scrub_interval: Duration = "24 h", by Duration;
        /// The size of all waiting requests, and separately of waiting reads, of which one may have the size of a message in any
        /// case; the default is at most a quarter of `ulimit -v` [DEC-16].
        queue_limit: ByteSize = "1 GiB", new "512 MiB", also "request-queue-limit-mb", by ByteSize;
        /// The bytes per second at which a checkpoint is saved or copied, so that the log keeps its share of the disk; zero means
        /// no limit. A replica executes nothing while it saves [XFER-36].
        checkpoint_rate: ByteSize = "0 MiB", also "checkpoint-rate-mb", by ByteSize;
        /// A primary steps down when no majority has answered, or its log has hung, for this time: at least 2 s, at most
        /// `vote_max_outstanding_interval`, and by default the election delay [HARD-323].
        majority_timeout: Option<Duration> = "", also "majority-timeout-sec", by Duration;
        /// The replica ends when a write to its log takes longer, so that a service manager can act.
        disk_hang_limit: Option<Duration> = "", also "disk-hang-limit-sec", by Duration;
        /// The replica shares its threads with the others of its runtime: one replica is faster without that, many are faster with
        /// it. By default the runtime decides.
        shared_threads: Option<bool> = "", by bool;
        /// Callbacks run on shared threads too, even if the service supplies threads: for hundreds of replicas in C, C++ or C#.
        /// Thread-local state does not work then.
        shared_callbacks: bool = "off", by bool;
        /// Packets may take one connection that all replicas of two processes share, from eight replicas with shared threads on
        /// and without TLS or RDMA; turn it off where the network treats the ports of the sets differently.
        trunks: bool = "on", by bool;
        /// The directory of a journal through which all replicas of a runtime make their logs durable with one sync; they share
        /// their threads then. After a power failure the next start needs the journal.
        journal: Option<PathBuf> = "";
        /// The directory of a journal in persistent memory, for this replica alone; it replaces `journal`.
        memory_journal: Option<PathBuf> = "";
        /// `memory_journal` is in ordinary memory, such as `/dev/shm`. For measurements only: what is acknowledged there is lost with
        /// the power.
        simulated_memory: bool = "off";
        /// Packets and copies take RDMA to the members that have it too: the name of a network card, or `auto` for the one with
        /// the member's address.
        rdma: Option<String> = "";
        /// `rdma` is used although TLS is on; RDMA encrypts nothing.
        trust_rdma_network: bool = "off";
        /// The loop and the execution thread never sleep, and **take a whole processor each**: those listed, such as `2,3`, or
        /// `any`. A replica with shared threads ignores it.
        polling: Option<Vec<usize>> = "";
    }
}
