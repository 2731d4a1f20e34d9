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
use super::value::ByteSize;
use crate::types::MemberId;

settings! {
    // `Config` has a getter for these, and `ConfigBuilder` a setter. The order is that of the legacy
    // table [API-23].
    parameters {
        /// After a replica has accepted another member as the new primary, the replica waits at least this
        /// long before it starts an election.
        new_leader_grace_period: Duration = "15 s", new "2 s", in "0.01 s" ..= "1 h", legacy "m_newLeaderGracePeriodSec";
        /// An idle primary sends a heartbeat at least this often. If the application refuses to let its
        /// member become primary, the member also waits this long before it asks again. Without
        /// `fast_failover`, a new service defaults to a third of `election_delay`, but at most 1 s.
        heartbeat_interval: Duration = "2 s", new "1 s", in "0.01 s" ..= "1 h", legacy "m_heartBeatIntervalSec";
        /// This is the election timeout: a secondary starts an election when it has received nothing from the
        /// primary for this long. If you set this timeout, `fast_failover` defaults to `off`.
        election_delay: Duration = "10 s", new "0.7 s", in "0.01 s" ..= "1 h", legacy "m_electionDelaySec", under First;
        /// Each member lengthens or shortens its `election_delay` by a random amount. This setting is the
        /// upper limit of that amount.
        max_election_randomize: Duration = "1 s", in "0 s" ..= "2147483647 s", legacy "m_maxElectionRandomizeSec";
        /// While a replica is starting or catching up, it asks the other members for their status at this
        /// interval.
        initialize_retry_interval: Duration = "1 s", in "0.01 s" ..= "1 h", legacy "m_initializeRetryIntervalSec";
        /// If a member is disconnected, a candidate retries sending its election request to that member at
        /// this interval.
        prepare_retry_interval: Duration = "1 s", in "0.01 s" ..= "1 h", legacy "m_prepareRetryIntervalSec";
        /// If a member is disconnected, the primary retries sending a log entry to that member at this
        /// interval.
        vote_retry_interval: Duration = "3 s", new "1 s", in "0.01 s" ..= "1 h", legacy "m_voteRetryIntervalSec";
        /// The primary steps down if one of its log entries is still uncommitted after this time [DEC-2].
        vote_max_outstanding_interval: Duration = "480 s", in "1 s" ..= "1 h", legacy "m_voteMaxOutstandingIntervalSec";
        /// The primary normally copies its checkpoints from other members. While a checkpoint is due, the
        /// primary asks those members for one at this interval.
        checkpoint_query_interval: Duration = "5 s", new "1 s", in "0.01 s" ..= "1 h", legacy "m_cPQueryRetryIntervalSec";
        /// A replica saves a checkpoint at this interval, even if its log is short. With `off` or zero, the
        /// replica saves a checkpoint only as its log grows.
        max_checkpoint_interval: Duration = "0 s", in "0 s" ..= "9223372036854775807 s", legacy "m_maxCheckpointIntervalSec";
        /// After a membership change, a replica invites the listed members to join the changed set. It
        /// repeats the invitation at this interval.
        join_messages_interval: Duration = "1 s", in "0.01 s" ..= "1 h", legacy "m_joinMessagesIntervalSec";
        /// When a log file reaches about this size, the replica starts a new file and saves a checkpoint,
        /// subject to `space_checkpoints`. With a larger value, checkpoints are less frequent, but a restart
        /// takes longer.
        max_log_len: ByteSize = "100 MiB", in "1 MiB" ..= "100 GiB", legacy "m_maxLogLenMB", under First;
        /// If sending to another member makes no progress for this long, the replica drops the packet or
        /// aborts the transfer.
        send_timeout: Duration = "5 s", in "1 s" ..= "1 h", legacy "m_sendTimeoutSec";
        /// This timeout applies when a member fetches log entries, a checkpoint or a state from another
        /// member. If no data arrives for this long, the fetching member tries a different member. The
        /// primary also uses this interval to resend an unacknowledged log entry to connected members.
        receive_timeout: Duration = "5 s", in "1 s" ..= "1 h", legacy "m_receiveTimeoutSec";
        /// This limit applies separately to three buffers. The first buffer holds new log entries that arrive
        /// while a replica is catching up. If that buffer overflows, the replica discards its contents. The
        /// second buffer holds entries that wait to be written to the log. While that buffer is full, the
        /// replica neither accepts nor proposes entries. The third buffer holds requests that other members
        /// have forwarded to the primary. While that buffer is full, the primary refuses forwarded requests.
        max_cache_len: ByteSize = "50 MiB", in "1 MiB" ..= "1 GiB", legacy "m_maxCacheLengthMB";
        /// Like the legacy library, this library checks the value's limits but never uses the value.
        max_votes_in_log: u32 = "10000", in "1" ..= "2147483647", legacy "m_maxVotesInLog", under NoEffect;
        /// When this many packets are queued for one member, the primary queues no further packets for that
        /// member. In a set that uses `pipelining`, log entries for a connected member may exceed this limit.
        max_outstanding_per_replica: u32 = "10", in "1" ..= "2147483647", legacy "m_maxOutstandingPerReplica";
        /// A replica keeps this many checkpoint files.
        max_checkpoints: u32 = "4", in "1" ..= "2147483647", legacy "m_maxCheckpoints", under First;
        /// A checkpoint that is larger than this raises an alert. `off` or zero turns the alert off.
        max_checkpoint_size: ByteSize = "0 GiB", in "0 GiB" ..= "2147483647 GiB", legacy "m_maxCheckpointSizeGB";
        /// The replica raises an alert when its disk has too little free space for this many checkpoints.
        /// `off` or zero turns the alert off.
        min_checkpoint_space_file_count: u32 = "0", new "3", in "0" ..= "2147483647", legacy "m_minCheckpointSpaceFileCount";
        /// A replica keeps this many log files. It deletes an older file only when a checkpoint includes all
        /// entries of that file. If the state is on disk, more log files let a member catch up after a longer
        /// absence.
        max_logs: u32 = "10", in "1" ..= "2147483647", legacy "m_maxLogs", under First;
        /// The size of a full log file varies at random around `max_log_len`, by up to this percentage.
        log_len_randomize_percent: u32 = "20", in "0" ..= "100", legacy "m_logLenRandomize";
        /// Each member varies its `election_delay` at random, by up to this percentage in either direction.
        /// The variation keeps the members from starting elections at the same moment.
        election_randomize_percent: u32 = "10", in "0" ..= "100", legacy "m_electionRandomize";
        /// A fast read is a read of the replica's local state. The caller names a log entry that the replica
        /// must have applied first. If the replica is at most this many entries behind, the read waits. If
        /// the replica is further behind, it refuses the read.
        fast_read_threshold: u32 = "0", in "0" ..= "2147483647", legacy "m_fastReadSeqThreshold", under Ported;
        /// Committed log entries stay in memory until the application has applied them. This setting limits
        /// their total size in memory. With zero, the limit is `max_cache_len`.
        execution_queue_size: ByteSize = "0 MiB", in "0 MiB" ..= "2147483647 MiB", legacy "m_inMemoryExecutionQueueSizeMB";
        /// This many threads serve fast reads, which are reads of the local state. Zero means one thread for
        /// each logical processor.
        reader_threads: u32 = "1", in "0" ..= "100", legacy "m_numReaderThreads", under Ported;
        /// This is the maximum size of a packet between members, and therefore also of a request. Give every
        /// member the same value. The library allows an extra 1 KiB for headers. A value above 2047 MiB
        /// counts as 2047 MiB [HARD-2].
        max_message_size: ByteSize = "100 MiB", in "1 MiB" ..= "2147483647 MiB", legacy "m_maxMessageSizeMB", under First;
        /// A packet that is larger than this raises an alert. `off` or zero turns the alert off.
        max_message_alert_size: ByteSize = "0 MiB", in "0 MiB" ..= "2147483647 MiB", legacy "m_maxMessageAlertSizeMB";
        /// The replica may start an election even before it has applied all committed log entries.
        promote_while_catching_up: bool = "off", legacy "m_allowPrimaryPromotionWhileCatchingUp", under Ported;
        /// The replica stores its files in a subdirectory of the data directory, named after the member id.
        /// With `off`, the files are directly in the data directory [API-25].
        member_id_in_working_dir: bool = "on", legacy "m_addMemberIdToWorkingDir";
        /// This setting would cancel asynchronous disk reads, but the library makes no such reads.
        cancel_disk_io: bool = "on", legacy "m_cancelDiskIo", under NoEffect;
        /// With `off`, the replica asks the application whether to accept each message. With `on`, the
        /// replica instead checks a flag, which the application sets with `set_accept_messages` [API-83].
        use_global_accept_flag: bool = "off", new "on", legacy "m_useGlobalAcceptMessagesFlag", under Ported;
        /// When one member bootstraps a new set, it sends the member list to the other listed members. With
        /// this setting, a replica that has no set yet accepts the list and joins. The list must name both
        /// the sender and the receiver [HARD-308] [DEC-15].
        remote_bootstrap: bool = "on", under Ported;
    }

    // `Setup` has a setter for these, with an argument of the type after `by`.
    options {
        /// The replica never runs a fast read (a read of the local state) while the application is executing
        /// a request [API-78].
        serialize_fast_reads: bool = "off", also "serialize-fastreads", by bool, under Ported;
        /// Whatever the value, the replica continues to send heartbeats while a callback of the application
        /// blocks [API-52].
        independent_heartbeat: bool = "off", by bool, under NoEffect;
        /// The replica listens on all addresses of the machine. For outgoing connections, it lets the
        /// operating system choose the source address [API-13].
        listen_on_all: bool = "off", also "listen-all", by bool, under Ported;
        /// The replica listens on this address instead of its address in the member list. You need this
        /// setting behind NAT, for example. `::` means all IPv4 and IPv6 addresses. If you include a port,
        /// the replica's second port shifts by the same amount. For example, `10.0.0.1:5000` changes the
        /// ports 4000 and 4001 to 5000 and 5001.
        listen: Option<Listen> = "", under First;
        /// A new service listens on an address beyond loopback only with `secret_file`, with TLS, or with
        /// this setting. With `on`, **anybody who reaches the member's ports can read and change its data**.
        /// Of host names, only `localhost` counts as loopback. A ported service needs none of the three.
        trust_network: bool = "off", by bool, under Tls;
        /// To turn TLS on, set this to a comma-separated list of certificate thumbprints. The replica accepts
        /// peers whose certificate has one of these thumbprints. The replica itself presents the first listed
        /// certificate whose private key it has.
        tls_thumbprints: Option<Thumbprints> = "", also "ssl-thumbs", under Tls;
        /// To turn TLS on, set this to a comma-separated list of certificate subjects. The replica accepts a
        /// certificate if its subject is in this list and its issuer is in `tls_issuers`. Write each subject
        /// as the common name without `CN=`. If a subject contains a comma, end each subject with a semicolon
        /// instead.
        tls_subjects: Option<Subjects> = "", under Tls;
        /// This setting lists the thumbprints of certificate authorities. A certificate that matches
        /// `tls_subjects` must be signed by one of these authorities.
        tls_issuers: Option<Thumbprints> = "", under Tls;
        /// This setting tells the replica where its certificates and keys are: `dir:PATH`, `file:PATH` or
        /// `winstore:LocalMachine/NAME`. Without the setting, the replica uses the variable `RSL_TLS_CERTS`.
        /// Without that variable, it uses `/etc/rsl/certs`, or the certificate store `MY` on Windows.
        tls_certificates: Option<Source> = "", also "ssl-certificates", under Tls;
        /// The replica accepts a certificate only if it is within its validity period and chains to a trusted
        /// root. The default is `on` if you set `tls_subjects`, and `off` otherwise.
        tls_validate_chain: Option<bool> = "", also "ssl-validate-ca", under Tls;
        /// The replica refuses a certificate that is on a revocation list. This check runs only if
        /// `tls_validate_chain` is on.
        tls_check_revocation: bool = "on", under Tls;
        /// Each member's certificate must contain that member's id, as the subject alternative name
        /// `URI:rsl:member:ID`. An attacker who steals one member's certificate then cannot impersonate
        /// another member.
        tls_member_names: bool = "off", also "ssl-member-names", under Tls;
        /// The replica closes its open connections to a peer as soon as it refuses that peer's certificate
        /// for any reason, which includes an expiry and a damaged revocation list. A revoked certificate
        /// loses its connections also without this setting.
        tls_end_refused: bool = "off", also "ssl-end-refused", under Tls;
        /// The path of a file with a secret that all members share, as from `openssl rand -base64 32`. The
        /// members then encrypt their traffic, and accept only holders of the secret. Each line has at least
        /// 32 base64 or hexadecimal characters. The replica presents the first line, accepts all lines, and
        /// reads the file again every five seconds. Use either this setting or the `tls_` settings.
        secret_file: Option<PathBuf> = "", under Tls;
        /// The replica identifies a member by its TLS certificate, and does not check which address the
        /// connection comes from. You need this setting behind source NAT or a sidecar proxy. **If a copy of
        /// a member runs on another machine with the same certificate, the replica accepts that copy too**.
        known_by_certificate: bool = "off", by bool, under Tls;
        /// This setting says who may send administrative commands, such as `rsl member` and `rsl backup`.
        /// With `socket`, the replica opens the local socket `admin.sock` in its member directory. With a
        /// path, it opens the socket there. On Windows, that file holds the name of a pipe. With `tls`, it
        /// accepts commands over the network, from holders of the secret or of a certificate with the subject
        /// alternative name `URI:rsl:admin`. With `auto`, it opens `admin.sock` if it can, and also admits
        /// holders of the secret.
        admin: Option<Admin> = "", new "auto", under First;
        /// The primary makes a membership change only if a majority of the resulting set is working. With
        /// `off`, the primary makes the change even without such a majority, and logs a warning.
        check_changes: bool = "off", new "on", by bool;
        /// A new set begins to serve only when all of its initial members are running. With `off`, a majority
        /// is enough, but the set can lose data: members with empty directories can start it again with an
        /// empty state while the others are down or loading. `Replicated` turns this setting on.
        wait_for_all_founders: bool = "off", by bool, under First;
        /// The member with this id asks to become primary whenever another member has been its primary for
        /// ten seconds.
        preferred_primary: Option<MemberId> = "", by MemberId, under First;
        /// If many sets run on the same machines, this setting spreads their primaries over those machines.
        /// Each set picks a preferred primary from a hash of its members' addresses. If you transfer
        /// leadership to a specific member, the preferred primary does not take leadership back. Turn the
        /// setting on at every member. `preferred_primary` overrides this setting.
        spread_primaries: bool = "off", by bool;
        /// The replica applies requests on its protocol thread, which saves a thread switch. Use this setting
        /// only for an in-memory state that applies a request in microseconds. The application must not rely
        /// on thread-local variables. The library creates the protocol thread itself, with a stack of 2 MiB.
        /// A replica that uses `shared_threads` ignores this setting.
        apply_on_loop: bool = "off", by bool;
        /// A secondary starts an election as soon as its connection to the primary closes, without waiting
        /// for `election_delay`. The election takes milliseconds, but goes ahead only if a majority has lost
        /// contact with the primary. With this setting, heartbeats are not written to the log, so an idle set
        /// writes nothing to disk. Secondaries also apply each request as soon as it is committed. **Turn
        /// this setting off if your service relies on a minimum fail-over time of `election_delay`**, for
        /// example for its own leases. To protect such services, the default changes to `off` when you set
        /// `election_delay`.
        fast_failover: bool = "off", new "on", by bool;
        /// The replica detects an application that has stopped applying log entries. After 30 s without
        /// progress, the health check `/healthz` fails. If `fast_failover` is on too, the primary takes two
        /// further measures. First, it steps down if its application is stuck for `majority_timeout` while
        /// another member's application makes progress. Second, if all secondaries fall behind in applying
        /// entries, the primary slows down writes, so that a secondary stays ready to take over. Turn this
        /// setting off if your callbacks may block for a long time.
        watch_execution: bool = "off", new "on", by bool;
        /// This setting turns on leader leases, and gives their duration. During a lease, the primary answers
        /// consistent reads without contacting other members, because a majority has promised not to elect a
        /// new primary. A fail-over therefore takes at least as long as a lease. **Every member's clock must
        /// run at the right speed, within 10%, and must never stop**. A clock can stop when a virtual machine
        /// is paused, for example. Every member needs the setting. To lower the value, stop the member, wait
        /// until its last lease has expired, and then restart it.
        read_lease: Option<Duration> = "", by Duration, under First;
        /// The members of a `Replicated` service compare the answers that their applications return. With
        /// this setting, a member stops serving and voting if its answers differ from those of the majority.
        /// With `off`, the member only reports the difference. A difference is harmless if equal answers were
        /// merely encoded differently. A member whose state contradicts a digest in the log stops serving
        /// regardless of this setting.
        stop_if_answers_differ: bool = "off", by bool;
        /// Before a checkpoint of a `Replicated` state in memory counts, the member loads it into a fresh
        /// object and compares the digests. Meanwhile the process holds the state twice. With `off`, a `save`
        /// or `load` that loses data can cost you the logs that still had that data. A running member then
        /// also drops its old state before it loads a copy, and local reads wait for that load.
        prove_checkpoints: bool = "on", by bool;
        /// The version of a `Replicated` service's set does not rise above this value, which may be 0. Set it
        /// to the present version during an upgrade, so that the earlier build can come back until you remove
        /// the setting. The lowest value of any member counts. Meanwhile the upgraded members keep all logs.
        max_set_version: Option<u32> = "", by u32;
        /// A read fails after this time. So does a subscription at a member that has not been current for
        /// this long.
        read_timeout: Duration = "30 s", under Replicated;
        /// A member keeps this many bytes of the newest commands and answers for streams and subscriptions.
        stream_memory: ByteSize = "8 MiB", under Replicated;
        /// This setting limits the set's table of idempotency keys when this member writes a key.
        key_memory: ByteSize = "512 MiB", in "256" ..= "18446744073709551615", under Replicated;
        /// If the member ends by itself, the library calls `exit(1)`. If your `main` returns after `ended()`,
        /// it may end the process first, so let it return an error too. A .NET host is stopped in order
        /// instead.
        stop_host: bool = "off", under Replicated;
        /// The secondaries save their checkpoints one at a time. That way, one secondary is always free to
        /// take over if the primary fails.
        save_in_turn: bool = "off", new "on", by bool;
        /// A full log file causes a checkpoint only once the log since the last checkpoint has half of that
        /// checkpoint's size. A large state is then saved less often, and a restart applies more of the log.
        /// A disk without room for two more checkpoints ends the wait.
        space_checkpoints: bool = "off", new "on", by bool;
        /// After copying a checkpoint or transferring leadership, a replica has to restart. With this
        /// setting, the replica restarts inside the running process instead of shutting down. It aborts its
        /// pending requests, and a former primary calls `notify_status(false)`. The replica then calls
        /// `load_state` on the existing application object. **`load_state` must discard all of the object's
        /// old state**, even if there is no checkpoint to load [DEC-3] [DEC-13] [HARD-380] [HARD-321].
        reload_in_place: bool = "off", new "on", by bool, under Ported;
        /// After a leadership transfer, the old primary continues as a secondary without a restart. It keeps
        /// its state, and does not call `load_state`. `Replicated` turns this setting on [HARD-321].
        step_down_in_place: bool = "off", by bool, under Ported;
        /// The replica accepts messages without calling the application's `accept_message_from_replica`.
        /// Skipping that callback saves two thread switches for each log entry [DEC-14].
        accept_all_messages: bool = "off", new "on", by bool, under Ported;
        /// The replica runs callbacks in the same order as the legacy library does. The replica's first
        /// `resolve_node` call for each member must return before the replica asks the application anything
        /// else. A new primary sends no messages until `notify_status(true)` has returned. The legacy
        /// interfaces for C, C++ and C# turn this setting on.
        legacy_main_thread: bool = "off", by bool, under Ported;
        /// The replica fills its log file with zeroes in advance, which makes requests a fifth to a third
        /// faster. Do not change this setting between a power failure and the next start. **Use the setting
        /// only in sets without legacy members**. If a legacy replica takes over such a log after a crash, it
        /// sends the zeroes to members that are catching up, and those members fail. `rsl convert --truncate`
        /// removes the zeroes from a log [DEC-20].
        zeroed_log: bool = "off", new "on", by bool, under Ported;
        /// When this replica is the primary, it upgrades the set to protocol version 7 as soon as all members
        /// support that version. With version 7, the set replicates several log entries at a time. **You
        /// cannot undo the upgrade**. Legacy members cannot join the upgraded set, and releases that lack
        /// version 7 cannot read its log.
        pipelining: bool = "off", by bool, under Ported;
        /// If this replica creates a new set, the set uses protocol version 7 from the start. With version 7,
        /// the set replicates several log entries at a time. An existing set keeps its version.
        found_with_pipelining: bool = "off", new "on", by bool, under Ported;
        /// A replica starts even if its log is damaged, and moves the damaged files aside. It does not vote
        /// until it has caught up with all other members. A running replica also scans its files for damage.
        /// If it finds damage, it saves or copies a new checkpoint, so that it no longer needs the damaged
        /// file [HARD-375].
        repair_damage: bool = "off", new "on", by bool;
        /// With `repair_damage`, the replica reads all its files at this interval to find damage. It reads 8
        /// MiB per second.
        scrub_interval: Duration = "24 h", by Duration;
        /// This setting limits the total size of the queued requests. The same limit applies separately to
        /// the queued reads. If the queue is empty, a single request or read may exceed this limit, up to
        /// `max_message_size`. The default is at most a quarter of the process's memory limit, which is that
        /// of `ulimit -v` or `ulimit -d`, and for a new service also that of its container [DEC-16]. An open
        /// write of a `Replicated` counts as its size plus 64 bytes, but uses up to three times its size plus
        /// 1,600 bytes. So the default also keeps that true cost within the quarter, and refuses further
        /// writes as `Busy`.
        queue_limit: ByteSize = "1 GiB", new "512 MiB", also "request-queue-limit-mb", by ByteSize;
        /// The replica saves or copies a checkpoint at no more than this many bytes per second, which leaves
        /// disk bandwidth for the log. `off` or zero means no limit. A low rate makes saving slow, and a
        /// replica applies no log entries while it saves [XFER-36].
        checkpoint_rate: ByteSize = "0 MiB", also "checkpoint-rate-mb", by ByteSize;
        /// The primary steps down if it gets no response from a majority for this long. It also steps down if
        /// a write to its log hangs for this long. The default is the election delay. Whatever you set, the
        /// timeout is at least 2 s and at most `vote_max_outstanding_interval` [HARD-323].
        majority_timeout: Option<Duration> = "", also "majority-timeout-sec", by Duration;
        /// If a write to the log takes longer than this, the replica shuts down, so that a service manager
        /// can restart it.
        disk_hang_limit: Option<Duration> = "", also "disk-hang-limit-sec", by Duration;
        /// The replica shares its threads with the other replicas of its `Runtime`, the object that owns
        /// their common resources. Dedicated threads are faster for a single replica, and shared threads are
        /// faster for many replicas. Without this setting, the `Runtime` decides which replicas share
        /// threads.
        shared_threads: Option<bool> = "", by bool, under Many;
        /// The replica runs the application's callbacks on shared threads, even if the service supplies
        /// threads of its own. Use this setting if a program in C, C++ or C# runs hundreds of replicas. The
        /// callbacks must then not rely on thread-local variables.
        shared_callbacks: bool = "off", by bool, under Many;
        /// The replicas of a process share one connection to each other process. Sharing begins when at least
        /// eight replicas in the process use shared threads. With TLS or RDMA, connections are never shared.
        /// Turn this setting off if your network has different rules, such as firewall rules, for the ports
        /// of different sets.
        trunks: bool = "on", by bool, under Many;
        /// The replicas of one `Runtime` write their log entries to a shared journal in this directory. A
        /// single disk flush then makes the entries of all these replicas durable. Replicas that share a
        /// journal also share their threads. After a power failure, the replica needs the journal to start,
        /// even if you have turned this setting off in the meantime.
        journal: Option<PathBuf> = "", under Many;
        /// The replica makes its log entries durable by writing them to a journal file in this directory. The
        /// directory must be in persistent memory. This setting overrides `journal`. A Rust program must also
        /// call `rsl_persistent_memory::apply`.
        memory_journal: Option<PathBuf> = "", under Hardware;
        /// This setting allows the directory of `memory_journal` to be in ordinary memory, such as
        /// `/dev/shm`. Use the setting only for measurements, because a power failure loses acknowledged
        /// writes.
        simulated_memory: bool = "off", under Hardware;
        /// The replica uses RDMA for its traffic to every member that also has this setting. The value is the
        /// name of a network card, or `auto` for the card that has the member's address. A Rust program must
        /// also call `rsl_rdma::apply`.
        rdma: Option<String> = "", under Hardware;
        /// The replica uses RDMA even when TLS is on. The traffic over RDMA is not encrypted.
        trust_rdma_network: bool = "off", under Hardware;
        /// The two busiest threads of the replica poll instead of sleeping, so **each of them occupies a
        /// whole processor**. The value is a list of the processors to use, such as `2,3`, or the word `any`.
        /// A replica that uses `shared_threads` ignores this setting.
        polling: Option<Vec<usize>> = "", under Hardware;
    }
}
