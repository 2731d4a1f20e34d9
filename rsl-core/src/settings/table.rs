//! Every setting, declared once.
//!
//! A new row goes into `options`, because `parameters` follows the legacy table. A row has a description, the
//! name, the type, and the default of ported services. It may continue with the default of `new` services,
//! the limits (`in`), the `legacy` name, another name that is `also` known, the type that a setter of `Setup`
//! takes (`by`), and the [`Group`] of the manual that it stands `under`. Then use `config.NAME` where the
//! setting matters, and run `rsl settings > docs/SETTINGS.md`. The engine gets its values from
//! [`Config::parameters`]. C, C++, C#, flags and environment variables need no change.

use std::path::PathBuf;
use std::time::Duration;

use super::Group;
use super::addresses::{Admin, Listen};
use super::declare::settings;
use super::tls::{Source, Subjects, Thumbprints};
use super::value::{ByteSize, FinishUpgrades};
use crate::types::MemberId;

settings! {
    // `Config` has a getter for these, and `ConfigBuilder` a setter. The order is that of the legacy
    // table [API-23].
    parameters {
        /// After it has accepted a new leader, a member waits this long before it starts an election.
        new_leader_grace_period: Duration = "15 s", new "2 s", in "0.01 s" ..= "1 h", legacy "m_newLeaderGracePeriodSec";
        /// An idle leader sends a heartbeat at least this often. A member whose application refuses to lead
        /// asks it again after this time. Without `fast_failover`, a new service defaults to a third of
        /// `election_delay`, but at most 1 s.
        heartbeat_interval: Duration = "2 s", new "1 s", in "0.01 s" ..= "1 h", legacy "m_heartBeatIntervalSec";
        /// The election timeout: a follower starts an election when it has heard nothing from the leader for
        /// this long. If you set it, `fast_failover` defaults to `off`.
        election_delay: Duration = "10 s", new "0.7 s", in "0.01 s" ..= "1 h", legacy "m_electionDelaySec", under First;
        /// The most by which a member varies its `election_delay` at random.
        max_election_randomize: Duration = "1 s", in "0 s" ..= "2147483647 s", legacy "m_maxElectionRandomizeSec";
        /// How often a member that starts or catches up asks the others for their status.
        initialize_retry_interval: Duration = "1 s", in "0.01 s" ..= "1 h", legacy "m_initializeRetryIntervalSec";
        /// How often a candidate resends its request to a disconnected member.
        prepare_retry_interval: Duration = "1 s", in "0.01 s" ..= "1 h", legacy "m_prepareRetryIntervalSec";
        /// How often the leader resends a log entry to a disconnected member.
        vote_retry_interval: Duration = "3 s", new "1 s", in "0.01 s" ..= "1 h", legacy "m_voteRetryIntervalSec";
        /// The leader steps down if a log entry stays uncommitted for this long [DEC-2].
        vote_max_outstanding_interval: Duration = "480 s", in "1 s" ..= "1 h", legacy "m_voteMaxOutstandingIntervalSec";
        /// While a checkpoint is due, the leader asks the followers for one this often.
        checkpoint_query_interval: Duration = "5 s", new "1 s", in "0.01 s" ..= "1 h", legacy "m_cPQueryRetryIntervalSec";
        /// A member saves a checkpoint this often, even if its log is short. Zero turns that off.
        max_checkpoint_interval: Duration = "0 s", in "0 s" ..= "9223372036854775807 s", legacy "m_maxCheckpointIntervalSec";
        /// After a change of the members, a member repeats its invitation to the listed ones this often.
        join_messages_interval: Duration = "1 s", in "0.01 s" ..= "1 h", legacy "m_joinMessagesIntervalSec";
        /// At about this size, a member starts a new log file and saves a checkpoint, subject to
        /// `space_checkpoints`. A larger value means fewer checkpoints, but a longer restart.
        max_log_len: ByteSize = "100 MiB", in "1 MiB" ..= "100 GiB", legacy "m_maxLogLenMB", under First;
        /// If sending makes no progress for this long, a member drops the packet or aborts the transfer.
        send_timeout: Duration = "5 s", in "1 s" ..= "1 h", legacy "m_sendTimeoutSec";
        /// If a fetch of log entries or of a state gets no data for this long, it tries another member. The
        /// leader also resends an unacknowledged log entry to connected members this often.
        receive_timeout: Duration = "5 s", in "1 s" ..= "1 h", legacy "m_receiveTimeoutSec";
        /// Limits each of three buffers. That of the log entries which arrive while a member catches up is
        /// discarded when it overflows. While that of the unwritten entries is full, the member neither
        /// accepts nor proposes any. While that of the forwarded requests is full, the leader refuses more.
        /// In a new service, a memory limit lowers the default.
        max_cache_len: ByteSize = "50 MiB", in "1 MiB" ..= "1 GiB", legacy "m_maxCacheLengthMB";
        /// Like the legacy library, this library checks the value's limits but never uses the value.
        max_votes_in_log: u32 = "10000", in "1" ..= "2147483647", legacy "m_maxVotesInLog", under NoEffect;
        /// The leader queues at most this many packets for one member. With `pipelining`, log entries for a
        /// connected member may exceed that.
        max_outstanding_per_replica: u32 = "10", in "1" ..= "2147483647", legacy "m_maxOutstandingPerReplica";
        /// A member keeps this many checkpoint files.
        max_checkpoints: u32 = "4", in "1" ..= "2147483647", legacy "m_maxCheckpoints", under First;
        /// A larger checkpoint raises an alert. Zero turns that off.
        max_checkpoint_size: ByteSize = "0 GiB", in "0 GiB" ..= "2147483647 GiB", legacy "m_maxCheckpointSizeGB";
        /// A disk without room for this many checkpoints raises an alert. Zero turns that off.
        min_checkpoint_space_file_count: u32 = "0", new "3", in "0" ..= "2147483647", legacy "m_minCheckpointSpaceFileCount";
        /// A member keeps this many log files, and any that no checkpoint covers. With a state on disk, more
        /// files let a member catch up after a longer absence.
        max_logs: u32 = "10", in "1" ..= "2147483647", legacy "m_maxLogs", under First;
        /// The percentage by which the size of a full log file varies around `max_log_len`.
        log_len_randomize_percent: u32 = "20", in "0" ..= "100", legacy "m_logLenRandomize";
        /// The percentage by which each member varies its `election_delay`, so that elections do not collide.
        election_randomize_percent: u32 = "10", in "0" ..= "100", legacy "m_electionRandomize";
        /// A fast read, which reads the local state, waits for the log entry that it names if the replica is
        /// at most this many entries behind. Otherwise it is refused.
        fast_read_threshold: u32 = "0", in "0" ..= "2147483647", legacy "m_fastReadSeqThreshold", under Ported;
        /// The memory for committed log entries that are not applied yet. Zero means `max_cache_len`.
        execution_queue_size: ByteSize = "0 MiB", in "0 MiB" ..= "2147483647 MiB", legacy "m_inMemoryExecutionQueueSizeMB";
        /// This many threads serve fast reads. Zero means one for each logical processor.
        reader_threads: u32 = "1", in "0" ..= "100", legacy "m_numReaderThreads", under Ported;
        /// The largest packet between members, and so the largest request, with 1 KiB more for headers. Give
        /// every member the same value. One above 2047 MiB counts as 2047 MiB [HARD-2].
        max_message_size: ByteSize = "100 MiB", in "1 MiB" ..= "2147483647 MiB", legacy "m_maxMessageSizeMB", under First;
        /// A larger packet raises an alert. Zero turns that off.
        max_message_alert_size: ByteSize = "0 MiB", in "0 MiB" ..= "2147483647 MiB", legacy "m_maxMessageAlertSizeMB";
        /// The replica may start an election even before it has applied all committed log entries.
        promote_while_catching_up: bool = "off", legacy "m_allowPrimaryPromotionWhileCatchingUp", under Ported;
        /// A member keeps its files in a subdirectory that is named after its id. With `off`, they are
        /// directly in the data directory [API-25].
        member_id_in_working_dir: bool = "on", legacy "m_addMemberIdToWorkingDir";
        /// This setting would cancel asynchronous disk reads, but the library makes no such reads.
        cancel_disk_io: bool = "on", legacy "m_cancelDiskIo", under NoEffect;
        /// With `off`, the replica asks the application whether to accept each message. With `on`, the
        /// replica instead checks a flag, which the application sets with `set_accept_messages` [API-83].
        use_global_accept_flag: bool = "off", new "on", legacy "m_useGlobalAcceptMessagesFlag", under Ported;
        /// A replica without a set accepts the list of a member that bootstraps a new one, if that list names
        /// both. `Replicated` turns it off [HARD-308] [DEC-15].
        remote_bootstrap: bool = "on", under Ported;
    }

    // `Setup` has a setter for these, with an argument of the type after `by`.
    options {
        /// No fast read runs while the application executes a request [API-78].
        serialize_fast_reads: bool = "off", also "serialize-fastreads", by bool, under Ported;
        /// Whatever the value, the replica continues to send heartbeats while a callback of the application
        /// blocks [API-52].
        independent_heartbeat: bool = "off", by bool, under NoEffect;
        /// The replica listens on all addresses, and lets the operating system choose its source address
        /// [API-13].
        listen_on_all: bool = "off", also "listen-all", by bool, under Ported;
        /// A member listens here instead of at its listed address, as behind NAT. `::` means all IPv4 and
        /// IPv6 addresses. With a port, such as `10.0.0.1:5000`, the second port shifts by the same amount.
        listen: Option<Listen> = "", under First;
        /// No other variable changes a setting, but one that asks for more protection fails the start. It
        /// suits a process with several sets, and a service that has its own variables with names like those
        /// of the settings.
        ignore_environment: bool = "off";
        /// Without a secret or TLS, lets a new service listen beyond loopback, and admit other users of its
        /// machine. **Anybody who reaches its ports can then read and change its data**.
        trust_network: bool = "off", by bool, under Tls;
        /// Turns TLS on, and accepts certificates with these thumbprints, separated by commas. A member
        /// presents the first one whose private key it has.
        tls_thumbprints: Option<Thumbprints> = "", also "ssl-thumbs", under Tls;
        /// Turns TLS on, and accepts certificates with these common names, if their issuer is in
        /// `tls_issuers`. Write them without `CN=`, separated by commas. If one contains a comma, end each
        /// with a semicolon instead.
        tls_subjects: Option<Subjects> = "", under Tls;
        /// The thumbprints of the authorities that may sign for `tls_subjects`.
        tls_issuers: Option<Thumbprints> = "", under Tls;
        /// Where the certificates and keys are: `dir:PATH`, `file:PATH` or `winstore:LocalMachine/NAME`. The
        /// default is the variable `RSL_TLS_CERTS`, or else `/etc/rsl/certs`, or the store `MY` on Windows.
        tls_certificates: Option<Source> = "", also "ssl-certificates", under Tls;
        /// A certificate must be within its validity period, and chain to a trusted root. The default is `on`
        /// only with `tls_subjects`.
        tls_validate_chain: Option<bool> = "", also "ssl-validate-ca", under Tls;
        /// A member refuses a certificate that is on a revocation list. With a Windows store, this needs
        /// `tls_validate_chain`.
        tls_check_revocation: bool = "on", under Tls;
        /// A member's certificate must have the subject alternative name `URI:rsl:member:ID`, so that a
        /// stolen one cannot impersonate another member.
        tls_member_names: bool = "off", also "ssl-member-names", under Tls;
        /// A member closes its connections to a peer whose certificate it refuses for any reason, such as an
        /// expiry or a damaged revocation list. Without the setting, only a revocation does that.
        tls_end_refused: bool = "off", also "ssl-end-refused", under Tls;
        /// A file with a secret that all members share, as from `openssl rand -base64 32`. They then encrypt
        /// their traffic, and accept only its holders. Other users must not be able to read the file. Use
        /// either this or the `tls_` settings.
        secret_file: Option<PathBuf> = "", under Tls;
        /// Members identify each other by certificate, and not by address, as behind source NAT or a sidecar.
        /// **They then also accept a copy of a member on another machine**.
        known_by_certificate: bool = "off", by bool, under Tls;
        /// Who may send commands such as `rsl member` and `rsl backup`. `socket` opens the local socket
        /// `admin.sock` in the member directory, and a path opens it there. On Windows, that file names a
        /// pipe. `tls` admits holders of the secret, or of a certificate with the subject alternative name
        /// `URI:rsl:admin`. `auto` opens `admin.sock` if it can, and admits holders of the secret.
        admin: Option<Admin> = "", new "auto", under First;
        /// The leader changes the members only if a majority of the resulting set works. With `off`, it only
        /// warns.
        check_changes: bool = "off", new "on", by bool;
        /// A new set serves only when all its first members run. With `off`, a majority is enough. In a
        /// ported service, members with empty directories can then begin an empty set while the others are
        /// down. A new service still waits for `rsl init`. `Replicated` turns the setting on.
        wait_for_all_founders: bool = "off", by bool, under First;
        /// The ready member with the highest priority leads, unless an operator has transferred the lead to a
        /// named member. Equal priorities never move the lead. With 0, a member leads only while no other one
        /// can. Priorities have no effect while a member runs a release before 3.0.0.
        lead_priority: u32 = "1", in "0" ..= "1000", by u32, under First;
        /// The member with this id asks to lead whenever another has led for ten seconds, unless that one has
        /// a higher `lead_priority`.
        preferred_primary: Option<MemberId> = "", by MemberId;
        /// Spreads the leaders of many sets over their machines, by a hash of the addresses. Turn it on at
        /// every member. `preferred_primary` and a transfer to a named member override it.
        spread_primaries: bool = "off", by bool;
        /// A member applies requests on its protocol thread, which saves a thread switch. Use it only for a
        /// state in memory that takes microseconds, needs no thread-local variables, and fits a stack of 2
        /// MiB. `shared_threads` overrides it.
        apply_on_loop: bool = "off", by bool;
        /// A follower starts an election as soon as its connection to the leader closes. That takes
        /// milliseconds, but only if a majority has lost contact. An idle set then writes nothing to disk,
        /// and followers apply each request as soon as it is committed. **Turn it off if your service relies
        /// on a fail-over taking `election_delay`**, as for its own leases. Setting `election_delay`
        /// therefore turns the default off.
        fast_failover: bool = "off", new "on", by bool;
        /// `/healthz` fails when the application has applied nothing for 30 s. With `fast_failover`, the
        /// leader also steps down if only its application is stuck for `majority_timeout`, and slows the
        /// writes if all followers fall behind. The requests of a ported service wait until the set can
        /// execute them soon. Turn it off if your callbacks may block for long.
        watch_execution: bool = "off", new "on", by bool;
        /// The duration of leader leases, during which the leader answers consistent reads without asking the
        /// others. A fail-over takes at least this long. **Every member's clock must run at the right speed,
        /// within 10%, and never stop**, as in a paused virtual machine. Every member needs the setting. To
        /// lower it, stop the member until its last lease has expired.
        read_lease: Option<Duration> = "", by Duration, under First;
        /// A member of a `Replicated` stops serving and voting if its answers differ from those of the
        /// majority, even only in their encoding. With `off`, it reports that. Whatever the setting, it stops
        /// serving if its digest contradicts one that the set has agreed on.
        stop_if_answers_differ: bool = "off", by bool;
        /// A checkpoint of a `Replicated` in memory counts only after the member has loaded it into a second
        /// object, and compared the digests. With `off`, a faulty `save` or `load` can cost data. A running
        /// member then also drops its old state before it loads a copy, and local reads wait for that.
        prove_checkpoints: bool = "on", by bool;
        /// A member of a `Replicated` in memory compresses the checkpoints that it saves, and so also copies
        /// and backups. It begins when all members run release 3.0.0 or later. **Release 2.0.0 cannot load
        /// such a checkpoint.** Without a snapshot, the pause for a save grows.
        compress: bool = "off", by bool;
        /// With `manual`, the version of a set rises only after `rsl finish-upgrade`, so that the earlier
        /// build can come back until then. If all members have `auto`, it rises as soon as they run the new
        /// build, which suits a program without an operator.
        finish_upgrades: FinishUpgrades = "manual", by FinishUpgrades;
        /// The version of the set does not rise above this value, which may be 0, even after `rsl
        /// finish-upgrade`. The lowest value of any member counts.
        max_set_version: Option<u32> = "", by u32;
        /// A read fails after this time. So does a subscription at a member that has not been current for
        /// this long.
        read_timeout: Duration = "30 s", under Replicated;
        /// A member keeps this many bytes of the newest commands and answers for streams and subscriptions.
        /// A memory limit lowers the default.
        stream_memory: ByteSize = "8 MiB", under Replicated;
        /// This setting limits the set's table of idempotency keys when this member writes a key. If it is
        /// not set, the member also refuses new keys while the table takes an eighth of its memory limit.
        key_memory: ByteSize = "512 MiB", in "256" ..= "18446744073709551615", under Replicated;
        /// If the member ends by itself, the library calls `exit(1)`. If your `main` returns after `ended()`,
        /// it may end the process first, so let it return an error too. A .NET host is stopped in order
        /// instead.
        stop_host: bool = "off", under Replicated;
        /// The followers save their checkpoints one at a time, so that one is always free to take over.
        save_in_turn: bool = "off", new "on", by bool;
        /// A checkpoint waits until the log since the last one has half of its size. A large state is then
        /// saved less often, and a restart takes longer. A disk without room for two more checkpoints ends
        /// the wait. Commands that have taken ten seconds cause a checkpoint too, if saving is quick.
        space_checkpoints: bool = "off", new "on", by bool;
        /// After the copy of a checkpoint or a handover, the replica restarts inside its process instead of
        /// shutting down. It aborts its pending requests, and a former primary calls `notify_status(false)`.
        /// It then calls `load_state` on the existing object, **which must discard all of its old state**,
        /// even without a checkpoint. `Replicated` turns it on [DEC-3] [DEC-13] [HARD-380] [HARD-321].
        reload_in_place: bool = "off", by bool, under Ported;
        /// After a handover, the old primary keeps its state, and continues as a secondary. `Replicated`
        /// turns it on [HARD-321].
        step_down_in_place: bool = "off", by bool, under Ported;
        /// The replica does not call `accept_message_from_replica`, which saves two thread switches for each
        /// log entry [DEC-14].
        accept_all_messages: bool = "off", new "on", by bool, under Ported;
        /// Callbacks have the legacy order: the first `resolve_node` for each member returns before any other
        /// question, and a new primary sends nothing until `notify_status(true)` has returned. The legacy
        /// interfaces for C, C++ and C# turn it on.
        legacy_main_thread: bool = "off", by bool, under Ported;
        /// The replica fills its log file with zeroes in advance, which makes requests a fifth to a third
        /// faster. Do not change it between a power failure and the next start. **Use it only without legacy
        /// members**: one that takes over such a log after a crash sends the zeroes to others, which then
        /// fail. `rsl convert --truncate` removes them [DEC-20].
        zeroed_log: bool = "off", new "on", by bool, under Ported;
        /// As primary, this replica raises the set to protocol version 7, with several log entries in flight,
        /// as soon as all members support it. **You cannot undo that**, and legacy members can then neither
        /// join nor read the log.
        pipelining: bool = "off", by bool, under Ported;
        /// A set that this replica creates has protocol version 7 from the start. An existing set keeps its
        /// version.
        found_with_pipelining: bool = "off", new "on", by bool, under Ported;
        /// A member starts even with a damaged log, moves the damaged files aside, and votes only when it has
        /// caught up with all others. While it runs, it scans its files, and replaces a damaged one by a new
        /// checkpoint [HARD-375].
        repair_damage: bool = "off", new "on", by bool;
        /// With `repair_damage`, a member reads all its files this often, at 8 MiB per second.
        scrub_interval: Duration = "24 h", by Duration;
        /// Limits the size of the queued requests, and separately that of the queued reads. A single one may
        /// exceed it. A memory limit lowers the default: `ulimit -v` or `ulimit -d`, and for a new service
        /// also that of its container. An open write of a `Replicated` counts as its size plus 64 bytes, but
        /// uses up to three times its size plus 1,600 bytes. Under a memory limit, the default bounds that
        /// true cost too, and refuses further writes as `Busy` [DEC-16].
        queue_limit: ByteSize = "1 GiB", new "512 MiB", also "request-queue-limit-mb", by ByteSize;
        /// A member saves or copies a checkpoint at no more than this many bytes per second, which leaves the
        /// disk to the log but prolongs the pause for a save. Zero means no limit [XFER-36].
        checkpoint_rate: ByteSize = "0 MiB", also "checkpoint-rate-mb", by ByteSize;
        /// The leader steps down if no majority answers, or a write to its log hangs, for this long. The
        /// default is the election delay. It is always at least 2 s, and at most
        /// `vote_max_outstanding_interval` [HARD-323].
        majority_timeout: Option<Duration> = "", also "majority-timeout-sec", by Duration;
        /// If a write to the log takes longer, the member shuts down, so that a service manager can restart
        /// it.
        disk_hang_limit: Option<Duration> = "", also "disk-hang-limit-sec", by Duration;
        /// The member shares its threads with the others of its `Runtime`, which is faster for many members,
        /// and slower for one. By default the `Runtime` decides.
        shared_threads: Option<bool> = "", by bool, under Many;
        /// Callbacks run on shared threads, even if the service supplies its own, and must not rely on
        /// thread-local variables. Use it for hundreds of members in C, C++ or C#.
        shared_callbacks: bool = "off", by bool, under Many;
        /// The members of a process share one connection to each other process, once eight of them use shared
        /// threads, and never with TLS or RDMA. Turn it off if your firewall has different rules for
        /// different sets.
        trunks: bool = "on", by bool, under Many;
        /// The members of one `Runtime` share their threads, and a journal in this directory, so that one
        /// flush serves all. After a power failure, a member needs the journal to start, even if the setting
        /// is then off.
        journal: Option<PathBuf> = "", under Many;
        /// Log entries become durable through a journal in this directory, which must be in persistent
        /// memory. It overrides `journal`. A Rust program must also call `rsl_persistent_memory::apply`.
        memory_journal: Option<PathBuf> = "", under Hardware;
        /// Lets `memory_journal` be in ordinary memory, such as `/dev/shm`. Use it only for measurements,
        /// because a power failure loses acknowledged writes.
        simulated_memory: bool = "off", under Hardware;
        /// Members that both have this setting use RDMA. It names a network card, or is `auto` for the one
        /// with the member's address. A Rust program must also call `rsl_rdma::apply`.
        rdma: Option<String> = "", under Hardware;
        /// A member uses RDMA even with TLS. That traffic is not encrypted.
        trust_rdma_network: bool = "off", under Hardware;
        /// The two busiest threads poll instead of sleeping, so **each occupies a whole processor**. The
        /// value lists the processors, as in `2,3`, or is `any`. `shared_threads` overrides it.
        polling: Option<Vec<usize>> = "", under Hardware;
    }
}
