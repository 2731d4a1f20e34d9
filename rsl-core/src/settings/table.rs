//! Every setting, declared once.
//!
//! A row has a description, the name, the type, and the default of ported services. It may continue with the default of `new`
//! services, the limits (`in`), the `legacy` name, another name that is `also` known, and the [`Group`] of the manual that it stands
//! `under`. Then use `config.NAME` where the setting matters, and run `rsl settings > docs/SETTINGS.md`. C, C++, C#, flags and
//! environment variables need no change.

use std::path::PathBuf;
use std::time::Duration;

use super::Group;
use super::addresses::{Admin, Listen};
use super::declare::settings;
use super::tls::{Source, Subjects, Thumbprints};
use super::value::ByteSize;
use crate::types::MemberId;

settings! {
    // `Config` has a getter for these, and `ConfigBuilder` a setter. The order is that of the legacy table [API-23].
    parameters {
        /// After a replica has accepted another member as the new primary, it starts no election of its own for this time.
        new_leader_grace_period: Duration = "15 s", new "2 s", in "0.01 s" ..= "1 h", legacy "m_newLeaderGracePeriodSec";
        /// An idle primary sends a heartbeat at least this often. A member whose application has declined to lead also waits this long
        /// before it tries again. Without `fast_failover`, the default of new services is at most a third of `election_delay`.
        heartbeat_interval: Duration = "2 s", new "1 s", in "0.01 s" ..= "1 h", legacy "m_heartBeatIntervalSec";
        /// A secondary starts an election when it has heard nothing from the primary for this time. If you set it, `fast_failover` is off
        /// unless you turn that on too.
        election_delay: Duration = "10 s", new "0.7 s", in "0.01 s" ..= "1 h", legacy "m_electionDelaySec", under First;
        /// The random time that is added to the election delay is at most this long.
        max_election_randomize: Duration = "1 s", in "0 s" ..= "2147483647 s", legacy "m_maxElectionRandomizeSec";
        /// A replica that starts or catches up asks the other members for their status at this interval.
        initialize_retry_interval: Duration = "1 s", in "0.01 s" ..= "1 h", legacy "m_initializeRetryIntervalSec";
        /// During an election, the candidate repeats its request to disconnected members at this interval.
        prepare_retry_interval: Duration = "1 s", in "0.01 s" ..= "1 h", legacy "m_prepareRetryIntervalSec";
        /// The primary sends a log entry again to disconnected members at this interval.
        vote_retry_interval: Duration = "3 s", new "1 s", in "0.01 s" ..= "1 h", legacy "m_voteRetryIntervalSec";
        /// The primary steps down when no majority has accepted a log entry within this time [DEC-2].
        vote_max_outstanding_interval: Duration = "480 s", in "1 s" ..= "1 h", legacy "m_voteMaxOutstandingIntervalSec";
        /// A primary that needs a checkpoint asks the other members for one at this interval.
        checkpoint_query_interval: Duration = "5 s", new "1 s", in "0.01 s" ..= "1 h", legacy "m_cPQueryRetryIntervalSec";
        /// A replica saves a checkpoint at this interval, even if its log is short. With `off` or zero, only the length of the log causes
        /// checkpoints.
        max_checkpoint_interval: Duration = "0 s", in "0 s" ..= "9223372036854775807 s", legacy "m_maxCheckpointIntervalSec";
        /// After a change of the members, a replica invites the members of the new configuration at this interval.
        join_messages_interval: Duration = "1 s", in "0.01 s" ..= "1 h", legacy "m_joinMessagesIntervalSec";
        /// When a log file has about this size, the replica starts a new file and saves a checkpoint. A larger value means fewer
        /// checkpoints and a longer restart.
        max_log_len: ByteSize = "100 MiB", in "1 MiB" ..= "100 GiB", legacy "m_maxLogLenMB", under First;
        /// A replica drops a packet, or ends a copy to another member, when it could send nothing of it for this time.
        send_timeout: Duration = "5 s", in "1 s" ..= "1 h", legacy "m_sendTimeoutSec";
        /// A member that copies log entries, a checkpoint or a state asks another source when the first one is silent for this time. The
        /// primary also sends a log entry again to connected members at this interval.
        receive_timeout: Duration = "5 s", in "1 s" ..= "1 h", legacy "m_receiveTimeoutSec";
        /// This size limits four buffers, each on its own. A replica that is catching up keeps this much of newly received log entries, and
        /// drops them if there are more. A replica accepts and proposes no further entries while more than this waits to be written to its
        /// log. The primary refuses requests that other members forward while this much waits in its queue. It is also the default of
        /// `execution_queue_size`.
        max_cache_len: ByteSize = "50 MiB", in "1 MiB" ..= "1 GiB", legacy "m_maxCacheLengthMB";
        /// The library only checks that the value is within its limits, as the legacy library does.
        max_votes_in_log: u32 = "10000", in "1" ..= "2147483647", legacy "m_maxVotesInLog", under NoEffect;
        /// The primary skips a member for which this many packets already wait. With pipelining, a connected member still gets the log
        /// entries that are in flight.
        max_outstanding_per_replica: u32 = "10", in "1" ..= "2147483647", legacy "m_maxOutstandingPerReplica";
        /// A replica keeps this many checkpoint files.
        max_checkpoints: u32 = "4", in "1" ..= "2147483647", legacy "m_maxCheckpoints", under First;
        /// A checkpoint that is larger than this raises an alert. `off` or zero turns the alert off.
        max_checkpoint_size: ByteSize = "0 GiB", in "0 GiB" ..= "2147483647 GiB", legacy "m_maxCheckpointSizeGB";
        /// The replica raises an alert when the free space on its disk is less than this many checkpoints need. `off` or zero turns the
        /// alert off.
        min_checkpoint_space_file_count: u32 = "0", new "3", in "0" ..= "2147483647", legacy "m_minCheckpointSpaceFileCount";
        /// A replica keeps this many log files, and deletes an older one only when a checkpoint covers it. If the application keeps its
        /// state on disk, the other members can catch up from all of these files.
        max_logs: u32 = "10", in "1" ..= "2147483647", legacy "m_maxLogs", under First;
        /// The size at which a log file ends varies at random by up to this percentage of `max_log_len`.
        log_len_randomize_percent: u32 = "20", in "0" ..= "100", legacy "m_logLenRandomize";
        /// A random time of up to this percentage is added to `election_delay`, so that the members do not all start an election at once.
        election_randomize_percent: u32 = "10", in "0" ..= "100", legacy "m_electionRandomize";
        /// A fast read may ask for a state that is at most this many log entries ahead of the replica, and waits for it.
        fast_read_threshold: u32 = "0", in "0" ..= "2147483647", legacy "m_fastReadSeqThreshold", under Ported;
        /// Up to this much of committed log entries stays in memory until the application has applied them. Zero means the value of
        /// `max_cache_len`.
        execution_queue_size: ByteSize = "0 MiB", in "0 MiB" ..= "2147483647 MiB", legacy "m_inMemoryExecutionQueueSizeMB";
        /// This many threads serve fast reads. Zero means one thread for each logical processor.
        reader_threads: u32 = "1", in "0" ..= "100", legacy "m_numReaderThreads", under Ported;
        /// No packet between members, and so no request, can be larger than this. Give every member the same value. The library adds 1 KiB
        /// for headers, and treats a value above 2047 MiB as 2047 MiB [HARD-2].
        max_message_size: ByteSize = "100 MiB", in "1 MiB" ..= "2147483647 MiB", legacy "m_maxMessageSizeMB", under First;
        /// A packet that is larger than this raises an alert. `off` or zero turns the alert off.
        max_message_alert_size: ByteSize = "0 MiB", in "0 MiB" ..= "2147483647 MiB", legacy "m_maxMessageAlertSizeMB";
        /// The replica may start an election although it has not applied all committed log entries yet.
        promote_while_catching_up: bool = "off", legacy "m_allowPrimaryPromotionWhileCatchingUp", under Ported;
        /// The replica keeps its files in a member directory, which is named after its id, below the data directory. With `off`, the files
        /// are directly in the data directory [API-25].
        member_id_in_working_dir: bool = "on", legacy "m_addMemberIdToWorkingDir";
        /// The library has no asynchronous reads that it could cancel.
        cancel_disk_io: bool = "on", legacy "m_cancelDiskIo", under NoEffect;
        /// The replica looks at the flag of `set_accept_messages` instead of asking the application about each message [API-83].
        use_global_accept_flag: bool = "off", new "on", legacy "m_useGlobalAcceptMessagesFlag", under Ported;
        /// A replica without a set joins the set that another member bootstraps, if the list of members names both of them [HARD-308]
        /// [DEC-15].
        remote_bootstrap: bool = "on", under Ported;
    }

    // `Setup` has a setter for these, with an argument of the type after `by`.
    options {
        /// A fast read never runs while the application executes a request [API-78].
        serialize_fast_reads: bool = "off", also "serialize-fastreads", by bool, under Ported;
        /// Heartbeats always continue while a callback of the application blocks [API-52].
        independent_heartbeat: bool = "off", by bool, under NoEffect;
        /// The replica listens on all addresses of the machine, and lets the system choose the source address of its own connections
        /// [API-13].
        listen_on_all: bool = "off", also "listen-all", by bool, under Ported;
        /// The replica listens on this address instead of the one at which the other members reach it, for example behind NAT. `::` means
        /// all IPv4 and IPv6 addresses. If you also give a port, the learn port moves by the same distance.
        listen: Option<Listen> = "", under First;
        /// This turns TLS on. The replica accepts the certificates with these thumbprints, and presents the first of them whose key it has.
        /// Commas separate the thumbprints.
        tls_thumbprints: Option<Thumbprints> = "", also "ssl-thumbs", under Tls;
        /// This turns TLS on. The replica accepts every certificate that has one of these subjects and is signed by one of `tls_issuers`. A
        /// subject is the common name without `CN=`. Commas separate the subjects; if a subject contains a comma, end each subject with a
        /// semicolon.
        tls_subjects: Option<Subjects> = "", under Tls;
        /// These are the thumbprints of the authorities that may sign a certificate for `tls_subjects`.
        tls_issuers: Option<Thumbprints> = "", under Tls;
        /// The replica reads its certificates and keys from here: `dir:PATH`, `file:PATH` or `winstore:LocalMachine/NAME`. If it is not
        /// set, the variable `RSL_TLS_CERTS` is used, and else `/etc/rsl/certs` or the store `MY` of Windows.
        tls_certificates: Option<Source> = "", also "ssl-certificates", under Tls;
        /// A certificate must also be valid at present and lead to a trusted root. If it is not set, it is on with `tls_subjects` and off
        /// without.
        tls_validate_chain: Option<bool> = "", also "ssl-validate-ca", under Tls;
        /// While chains are validated, a certificate on a revocation list is refused.
        tls_check_revocation: bool = "on", under Tls;
        /// The certificate of a member must name that member, in the alternative name `URI:rsl:member:ID`. A stolen certificate then cannot
        /// speak for another member.
        tls_member_names: bool = "off", also "ssl-member-names", under Tls;
        /// When changed certificates or revocation lists no longer accept a peer, its open connections end too.
        tls_end_refused: bool = "off", also "ssl-end-refused", under Tls;
        /// The replica recognizes a member by its TLS certificate, whatever address the connection comes from. You need this behind source
        /// NAT or a sidecar. **A copy of a member that runs elsewhere with that certificate is then accepted too**.
        known_by_certificate: bool = "off", by bool, under Tls;
        /// This turns administration on, so that `rsl member`, `rsl backup` and similar commands can reach the replica. `socket` opens the
        /// local socket `admin.sock` in the member directory, and a path opens it elsewhere; on Windows that file names a pipe. `tls`
        /// accepts commands over the network from a certificate with the alternative name `URI:rsl:admin`.
        admin: Option<Admin> = "", under First;
        /// The primary refuses a change of the members unless a majority of the new members is working. With `off`, it makes the change and
        /// logs a warning.
        check_changes: bool = "off", new "on", by bool;
        /// A new set begins only when all of its first members have answered. With `off`, a majority is enough; then a member that loses
        /// its disk can begin the set a second time, together with a member that has never run. `Replicated` in C++ and C# turns it on.
        wait_for_all_founders: bool = "off", by bool, under First;
        /// The member with this id asks to become primary whenever it has followed another primary for ten seconds.
        preferred_primary: Option<MemberId> = "", by MemberId, under First;
        /// Many sets on the same machines get their primaries on different machines. Each set prefers the member that a hash of the
        /// members' addresses selects. A member that has become primary through a transfer to it by name stays primary. Every
        /// member needs the setting, and `preferred_primary` overrides it.
        spread_primaries: bool = "off", by bool;
        /// The thread that runs the protocol also applies the requests, which saves a thread switch. Turn it on if the application keeps
        /// its state in memory, needs only microseconds for a request, and has no thread-local state. That thread is the library's
        /// own, and has a stack of 2 MiB. A replica with shared threads ignores the setting.
        apply_on_loop: bool = "off", by bool;
        /// An election takes milliseconds. A secondary starts one as soon as its connection to the primary closes, provided that a majority
        /// has lost the primary too. Heartbeats need no disk, so an idle set writes nothing, and secondaries apply a request as soon as it
        /// is committed. **Do not use it if your service builds leases on the election delay**. For that reason, it is off by default when
        /// you set `election_delay`.
        fast_failover: bool = "off", new "on", by bool;
        /// The replica watches whether the application keeps applying log entries. On any member, `/healthz` fails when the application
        /// stands still for 30 s. With `fast_failover`, the primary also steps down when its application stands still for
        /// `majority_timeout` while another member's continues, and it slows the writes when no secondary applies them fast enough to take
        /// over. Turn it off if a callback may block for long.
        watch_execution: bool = "off", new "on", by bool;
        /// The primary answers consistent reads without asking the other members, because a majority has promised to elect nobody else for
        /// this time. A fail-over then takes at least this long. **No clock may run a tenth too fast or too slow, or stand still** as in a
        /// paused virtual machine. Every member needs the setting. Before you restart a member with a shorter time, wait for the longer
        /// one.
        read_lease: Option<Duration> = "", by Duration, under First;
        /// A member of a `Replicated` stops serving and voting when its application has given other answers than the majority. With `off`,
        /// the difference is only reported, because equal answers may be encoded differently. A member whose state has another digest stops
        /// in any case.
        stop_if_answers_differ: bool = "off", by bool;
        /// The secondaries save their checkpoints one after the other, so that one of them is always free to become primary.
        save_in_turn: bool = "off", new "on", by bool;
        /// After the replica has copied a checkpoint or has handed leadership over, it restarts inside the process instead of ending. It
        /// aborts its requests, calls `notify_status(false)` if it was primary, and calls `load_state`. **`load_state` must then replace
        /// the whole state of an object that was in use**, even if there is no checkpoint [DEC-3] [DEC-13] [HARD-380] [HARD-321].
        reload_in_place: bool = "off", new "on", by bool, under Ported;
        /// A primary that has handed leadership over continues as a secondary and keeps its state, so `load_state` is not called.
        /// `Replicated` turns it on [HARD-321].
        step_down_in_place: bool = "off", by bool, under Ported;
        /// The replica never calls `accept_message_from_replica`. That saves two thread switches for each log entry [DEC-14].
        accept_all_messages: bool = "off", new "on", by bool, under Ported;
        /// Callbacks keep the order that the main thread of the legacy library gives them. The first `resolve_node` of each member returns
        /// before the replica asks the application anything else, and a new primary sends nothing during `notify_status(true)`. The legacy
        /// interfaces for C, C++ and C# turn it on.
        legacy_main_thread: bool = "off", by bool, under Ported;
        /// The replica fills its log file with zeroes in advance, which makes a request a fifth to a third faster. After a power failure,
        /// the replica must start with the same setting. **Use it only in sets without legacy members**: a legacy replica must not serve
        /// the zeroes that a crash leaves behind. `rsl convert --truncate` removes them [DEC-20].
        zeroed_log: bool = "off", new "on", by bool, under Ported;
        /// As primary, the replica moves an existing set to protocol version 7 once all members know that version. The set then has several
        /// log entries in flight at a time. **There is no way back**: legacy members cannot participate any more, and releases without
        /// version 7 cannot read the log.
        pipelining: bool = "off", by bool, under Ported;
        /// A new set that this replica begins uses protocol version 7 from the start, and so has several log entries in flight at a time.
        /// An existing set keeps its version.
        found_with_pipelining: bool = "off", new "on", by bool, under Ported;
        /// A replica whose log is damaged starts anyway. It sets the damaged files aside, and votes again when it has caught up from all
        /// other members. A running replica also searches its files for damage, and replaces damaged ones by a new checkpoint [HARD-375].
        repair_damage: bool = "off", new "on", by bool;
        /// With `repair_damage`, the replica reads all its files at this interval to find damage. It reads 8 MiB per second.
        scrub_interval: Duration = "24 h", by Duration;
        /// The requests that wait may have this size in total, and so may the reads that wait. A single one may always be as large as a
        /// message. The default is lowered to a quarter of `ulimit -v` if that is less [DEC-16].
        queue_limit: ByteSize = "1 GiB", new "512 MiB", also "request-queue-limit-mb", by ByteSize;
        /// The replica saves or copies a checkpoint at no more than this many bytes per second, so that the log keeps its share of the
        /// disk. `off` or zero means no limit. Note that a replica applies no log entries while it saves [XFER-36].
        checkpoint_rate: ByteSize = "0 MiB", also "checkpoint-rate-mb", by ByteSize;
        /// A primary steps down when no majority has answered it, or a write to its log has hung, for this time. If it is not set, the
        /// election delay is used. The time in use is at least 2 s and at most `vote_max_outstanding_interval` [HARD-323].
        majority_timeout: Option<Duration> = "", also "majority-timeout-sec", by Duration;
        /// The replica ends when a write to its log takes longer than this, so that a service manager can act.
        disk_hang_limit: Option<Duration> = "", also "disk-hang-limit-sec", by Duration;
        /// The replica shares its threads with the other replicas of its runtime. A single replica is faster with threads of its own, and
        /// many replicas are faster with shared ones. If it is not set, the runtime decides.
        shared_threads: Option<bool> = "", by bool, under Many;
        /// Callbacks also run on shared threads, even if the service supplies threads of its own. It is meant for hundreds of replicas in
        /// C, C++ or C#. The application cannot use thread-local state then.
        shared_callbacks: bool = "off", by bool, under Many;
        /// The replicas of two processes may send their packets over one shared connection. They do so when at least eight replicas share
        /// threads, and neither TLS nor RDMA is in use. Turn it off if the network treats the ports of the sets differently.
        trunks: bool = "on", by bool, under Many;
        /// All replicas of a runtime make their logs durable through a journal in this directory, with one sync for all of them. They then
        /// share their threads. After a power failure, the next start needs the journal, even if this setting is off by then.
        journal: Option<PathBuf> = "", under Many;
        /// The replica makes its log durable through a journal of its own in this directory, which must be in persistent memory. It
        /// replaces `journal`. A Rust program must also call `rsl_persistent_memory::apply`.
        memory_journal: Option<PathBuf> = "", under Hardware;
        /// `memory_journal` may be in ordinary memory, such as `/dev/shm`. Use it only for measurements, because a power failure loses
        /// acknowledged writes.
        simulated_memory: bool = "off", under Hardware;
        /// The replica sends packets and copies over RDMA to the members that have it too. The value is the name of a network card, or
        /// `auto` for the card that has the member's address. A Rust program must also call `rsl_rdma::apply`.
        rdma: Option<String> = "", under Hardware;
        /// The replica uses `rdma` even though TLS is on. RDMA encrypts nothing.
        trust_rdma_network: bool = "off", under Hardware;
        /// The two busiest threads of the replica never sleep, and **take a whole processor each**. The value lists the processors, such as
        /// `2,3`, or is `any`. A replica with shared threads ignores it.
        polling: Option<Vec<usize>> = "", under Hardware;
    }
}
