//! The structs that are passed between C and Rust. Their layouts are frozen, except that a struct that starts
//! with `struct_size` may gain fields at its end.

use std::ffi::{c_char, c_void};

use crate::machine::rsl_machine;

/// The size of the buffer for a member id, in bytes, including the terminating NUL.
pub const RSL_MEMBER_ID_SIZE: usize = 64;
/// The size of the buffer for a host name, in bytes, including the terminating NUL.
pub const RSL_HOST_NAME_SIZE: usize = 256;
/// The maximum size of a member set's cookie, in bytes.
pub const RSL_MAX_MEMBER_SET_COOKIE: u32 = 8192;

/// The id and the address of a member. The struct has the 336-byte layout of the legacy `RSLNode`, and will
/// never gain fields.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct rsl_node {
    /// The id of the member, as a NUL-terminated string of at most 63 bytes.
    pub member_id: [c_char; RSL_MEMBER_ID_SIZE],
    /// The NUL-terminated host name. It is resolved if `ip` is 0.
    pub host_name: [c_char; RSL_HOST_NAME_SIZE],
    /// The IPv4 address in network byte order, or 0 to resolve `host_name` instead.
    pub ip: u32,
    /// Packet port, host byte order.
    pub rsl_port: u16,
    /// Learn port; 0 = rsl_port + 1.
    pub learn_port: u16,
    /// Not used, but kept in files up to protocol version 3.
    pub app_port: u16,
    /// Padding; always 0.
    pub pad0: u16,
    /// Not used.
    pub priority: u32,
}

/// A list of members that the caller passes to the library. The library borrows it only for the duration of
/// the call.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct rsl_member_view {
    /// sizeof(rsl_member_view).
    pub struct_size: u32,
    /// The length of the configuration cookie in bytes, at most `RSL_MAX_MEMBER_SET_COOKIE`.
    pub cookie_len: u32,
    /// The members; NULL when there are none.
    pub nodes: *const rsl_node,
    /// The number of members.
    pub node_count: usize,
    /// The configuration cookie: opaque bytes that are stored with the list of members. NULL if there are
    /// none.
    pub cookie: *const c_void,
}

/// Start an election even while committed decrees are waiting for execution.
pub const RSL_CFG_PROMOTE_WHILE_CATCHING_UP: u32 = 0x1;
/// Keep the data in a sub-directory of working_dir named like the member id.
pub const RSL_CFG_MEMBER_ID_IN_WORKING_DIR: u32 = 0x2;
/// This flag has no effect, because the library does not use overlapped (asynchronous) disk reads.
pub const RSL_CFG_CANCEL_DISK_IO: u32 = 0x4;
/// Use the flag of rsl_machine_set_accept_messages instead of the callback accept_message.
pub const RSL_CFG_GLOBAL_ACCEPT_FLAG: u32 = 0x8;
/// Prevents other members from bootstrapping this replica with a Bootstrap message.
pub const RSL_CFG_NO_REMOTE_BOOTSTRAP: u32 = 0x10;
/// After it has copied a checkpoint or stepped down, the machine restarts inside the running process, instead
/// of requiring a restart of the process. It aborts requests, calls notify_status(0) if it was primary, and
/// then calls load_state. It does not call shut_down.
pub const RSL_CFG_RELOAD_IN_PLACE: u32 = 0x20;
/// Every message is answered; accept_message is not called, which saves two thread switches per vote.
pub const RSL_CFG_ACCEPT_ALL_MESSAGES: u32 = 0x40;

/// Fills log files with zeroes in advance, which makes syncs faster. Use it only in sets without legacy
/// members, because a killed process leaves zeroes in its log. A legacy replica that takes over that log
/// sends them to members that are catching up, which then fail. After a power failure, the machine must be
/// started with this flag again.
pub const RSL_CFG_ZEROED_LOG: u32 = 0x80;

/// Lets the machine start with a damaged log. The machine keeps the entries before the damage. It votes only
/// after it has heard from all other members and has caught up with them.
pub const RSL_CFG_REPAIR_DAMAGE: u32 = 0x100;

/// Lets the primary have several log entries in flight, as soon as all members support protocol version 7.
/// This cannot be undone: legacy members can then neither participate nor read the log.
pub const RSL_CFG_PIPELINING: u32 = 0x200;
/// Callbacks run on threads that the machines of the process share, with stacks of 2 MiB; rsl_spawn is not
/// called. This is for processes with hundreds of machines. Callbacks keep their order and mutual exclusion,
/// and a callback that blocks delays no other machine. Thread-local state does not work.
pub const RSL_CFG_SHARED_CALLBACKS: u32 = 0x400;

/// All configuration flags.
pub(crate) const RSL_CFG_ALL: u32 = 0x7ff;

/// The configuration. Ranges and defaults are those of the legacy RSLConfigParam; `rsl_config_defaults` fills
/// them in.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct rsl_config {
    /// sizeof(rsl_config).
    pub struct_size: u32,
    /// A combination of `RSL_CFG_*` flags.
    pub flags: u32,
    /// After accepting another member's ballot, the machine starts no election for this long. Seconds,
    /// 1..3600.
    pub new_leader_grace_period_sec: i64,
    /// The heartbeat interval: the longest time that an idle primary lets pass between two log entries.
    /// Seconds, 1..3600.
    pub heart_beat_interval_sec: i64,
    /// A secondary starts an election after this long without a message from the primary. Seconds, 1..3600.
    pub election_delay_sec: i64,
    /// The upper limit for the random part of the election delay. Seconds, 0..2^31-1.
    pub max_election_randomize_sec: i64,
    /// Period of the status queries while initializing. Seconds, 1..3600.
    pub initialize_retry_interval_sec: i64,
    /// Interval for resending a Prepare to disconnected peers. Seconds, 1..3600.
    pub prepare_retry_interval_sec: i64,
    /// Interval for resending a vote to disconnected peers. Seconds, 1..3600.
    pub vote_retry_interval_sec: i64,
    /// The primary steps down if no majority accepts a vote within this time. Seconds, 1..3600.
    pub vote_max_outstanding_interval_sec: i64,
    /// How often the primary asks the other members whether they have a checkpoint that it can copy. Seconds,
    /// 1..3600.
    pub cp_query_retry_interval_sec: i64,
    /// The time between checkpoints, in seconds. With 0, only the size of the log makes a checkpoint due.
    pub max_checkpoint_interval_sec: i64,
    /// Interval for resending Join messages to a new configuration. Seconds, 1..3600.
    pub join_messages_interval_sec: i64,
    /// Log length at which a new log file and a checkpoint are due. MiB, 1..102400.
    pub max_log_len_mb: i64,
    /// A packet must be written within this time. Seconds, 1..3600.
    pub send_timeout_sec: u32,
    /// Interval for resending a vote to connected peers. Seconds, 1..3600.
    pub receive_timeout_sec: u32,
    /// The size limit for votes that are cached while the machine catches up. MiB, 1..1024.
    pub max_cache_length_mb: u32,
    /// The range is checked, but the value is otherwise unused. 1..2^31-1.
    pub max_votes_in_log: u32,
    /// Broadcasts skip a peer when this many packets are waiting for it. 1..2^31-1.
    pub max_outstanding_per_replica: u32,
    /// The number of checkpoint files to keep. 1..2^31-1.
    pub max_checkpoints: u32,
    /// A checkpoint larger than this many GiB raises an alert. 0 disables the alert.
    pub max_checkpoint_size_gb: u32,
    /// An alert is raised if the free disk space cannot hold this many checkpoints; 0 = off.
    pub min_checkpoint_space_file_count: u32,
    /// The number of log files to keep. 1..2^31-1.
    pub max_logs: u32,
    /// How much `max_log_len_mb` is varied at random. Percent, 0..100.
    pub log_len_randomize: u32,
    /// Randomization of the election delay. Percent, 0..100.
    pub election_randomize: u32,
    /// A fast read may wait for a decree that is at most this far ahead of the last executed decree.
    pub fast_read_seq_threshold: u32,
    /// The memory limit for committed log entries that wait for execution, in MiB. 0 means
    /// max_cache_length_mb.
    pub in_memory_execution_queue_size_mb: u32,
    /// Threads for fast reads; 0 = one per logical processor. 0..100.
    pub num_reader_threads: u32,
    /// The maximum packet size, which must be the same on every member. MiB, 1..2^31-1.
    pub max_message_size_mb: u32,
    /// A packet larger than this many MiB raises an alert. 0 disables the alert.
    pub max_message_alert_size_mb: u32,
    /// The working directory; its parent has to exist.
    pub working_dir: *const c_char,
    /// The size limit for queued requests, in MiB. Queued reads have the same limit. 0 means 1024 MiB, or a
    /// quarter of `ulimit -v` or `-d` if that is less. Not a legacy parameter.
    pub request_queue_limit_mb: u32,
    /// Padding; always 0.
    pub pad0: u32,
    /// The highest rate at which a checkpoint is saved or copied, which leaves disk bandwidth for the log;
    /// 0 = no limit. MiB per second. Not a legacy parameter.
    pub checkpoint_rate_mb: u32,
    /// Padding; always 0.
    pub pad1: u32,
    /// A primary steps down if it has not heard from a majority for this many seconds, or if a write to its
    /// log hangs for that long. 0 means the election delay. The limit is at most
    /// `vote_max_outstanding_interval_sec`. Not a legacy parameter.
    pub majority_timeout_sec: u32,
    /// Padding; always 0.
    pub pad2: u32,
    /// The machine ends with a fatal error when a write to its log takes longer than this; 0 = never.
    /// Seconds. Not a legacy parameter.
    pub disk_hang_limit_sec: u32,
    /// Padding; always 0.
    pub pad3: u32,
}

/// What a primary knows of one member.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct rsl_health {
    /// sizeof(rsl_health).
    pub struct_size: u32,
    /// 1 if this struct describes the primary, which is the queried machine itself. In an array, the primary
    /// comes last.
    pub is_primary: u8,
    /// 1 if the member is connected, as far as the primary knows.
    pub connected: u8,
    /// 1 if the member's address is not known.
    pub needs_resolve: u8,
    /// Padding; always 0.
    pub pad0: u8,
    /// The id of the member.
    pub member_id: [c_char; RSL_MEMBER_ID_SIZE],
    /// The number of packets for this member that were submitted and are not yet completely sent.
    pub num_outstanding: i32,
    /// Failed sends since the last one that worked.
    pub consecutive_failures: u32,
    /// When the member was marked as failed. Microseconds since 1970, UTC; 0 = never.
    pub failed_at_us: i64,
    /// When the last send completed or failed.
    pub last_request_sent_at_us: i64,
    /// When the member's last acknowledgement of a vote arrived.
    pub last_request_voted_at_us: i64,
    /// The highest decree that the member has accepted.
    pub last_request_voted_decree: u64,
    /// The vote payload in the member's last acknowledgement.
    pub last_vote_payload: u64,
}

/// How much each counter has grown since the previous call of rsl_machine_stats. Times are in microseconds.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct rsl_stats {
    /// sizeof(rsl_stats).
    pub struct_size: u32,
    /// Padding; always 0.
    pub pad0: u32,
    /// The length of the period that these counters cover.
    pub capture_time_us: u64,
    /// The increase of the current sequence number during the period.
    pub decrees_executed: u64,
    /// The number of log reads: votes that were read back from the log, and files that were served on the
    /// learn port.
    pub log_reads: u64,
    /// The total bytes of the log reads.
    pub log_read_bytes: u64,
    /// The total time of the log reads.
    pub log_read_us: u64,
    /// Votes appended to the log.
    pub log_writes: u64,
    /// The total bytes of the log writes, rounded up to pages.
    pub log_write_bytes: u64,
    /// The total time of the log writes.
    pub log_write_us: u64,
    /// The total time from proposing each vote until a majority has accepted it.
    pub voting_time_us: u64,
    /// The duration of the longest log read.
    pub log_read_max_us: u32,
    /// The duration of the longest log write.
    pub log_write_max_us: u32,
    /// The longest time from proposing a vote until a majority accepted it.
    pub voting_time_max_us: u32,
    /// Padding; always 0.
    pub pad1: u32,
}

/// The state of the consensus protocol at one machine, for operators and tests. It is not part of the legacy
/// API.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct rsl_engine_status {
    /// sizeof(rsl_engine_status).
    pub struct_size: u32,
    /// 0 inactive, 1 primary, 2 secondary, 3 preparing, 4 initializing.
    pub role: i32,
    /// The protocol version that the machine speaks now.
    pub version: i32,
    /// 1 while a checkpoint is being saved.
    pub is_saving: i32,
    /// The number of the current voting configuration.
    pub configuration: u32,
    /// The configuration number as of the last executed decree.
    pub state_configuration: u32,
    /// The highest configuration number known to be defunct (replaced by a later configuration).
    pub defunct: u32,
    /// Configuration number of the newest accepted vote.
    pub accepted_configuration: u32,
    /// Decree of the newest accepted vote.
    pub accepted_decree: u64,
    /// Number of the ballot of the newest accepted vote.
    pub accepted_ballot: u32,
    /// Number of the highest ballot promised.
    pub promised_ballot: u32,
    /// The member id in the ballot of the newest accepted log entry.
    pub accepted_member: [c_char; RSL_MEMBER_ID_SIZE],
    /// The member id in the highest ballot that this machine has promised.
    pub promised_member: [c_char; RSL_MEMBER_ID_SIZE],
    /// The probable primary, taken from the member id in the newest accepted ballot. Empty if that member is
    /// unknown.
    pub current_primary: [c_char; RSL_MEMBER_ID_SIZE],
    /// Decree of the newest checkpoint; 0 = none.
    pub checkpointed_decree: u64,
    /// Size of the newest checkpoint's file.
    pub checkpoint_size: u64,
    /// The decree at which a checkpoint will be saved, or 0 if none is pending.
    pub save_checkpoint_at: u64,
    /// The decree at which a checkpoint will be copied, or 0 if none is pending.
    pub copy_checkpoint_at: u64,
}

/// A log file that the machine serves to other members.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct rsl_log_file {
    /// The first decree in the file, or 0 if the file holds no vote.
    pub first: u64,
    /// The last decree in the file.
    pub last: u64,
    /// The total size of the records in the file (log entries and other logged messages), in bytes.
    pub len: u64,
}

/// The body of a thread that the library asks the application to create.
pub type rsl_thread_main = Option<unsafe extern "C" fn(arg: *mut c_void) -> u32>;

/// The application's function for creating the threads that run callbacks. The library creates all other
/// threads itself.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct rsl_spawn {
    /// sizeof(rsl_spawn).
    pub struct_size: u32,
    /// Padding; always 0.
    pub pad0: u32,
    /// Passed back to the application with every call.
    pub ctx: *mut c_void,
    /// Must run start(arg) exactly once on another thread, and return 0. A non-zero result means that start
    /// will never run, and makes the library call that needed the thread fail. The priority is 0 for normal,
    /// and 3 for highest.
    pub spawn: Option<
        unsafe extern "C" fn(
            ctx: *mut c_void,
            start: rsl_thread_main,
            priority: i32,
            arg: *mut c_void,
        ) -> i32,
    >,
}

/// One entry of the diagnostic log. It is valid only during the log callback.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct rsl_log_record {
    /// sizeof(rsl_log_record).
    pub struct_size: u32,
    /// 0 Debug, 1 Info, 2 Status, 3 Warning, 4 Error, 5 Assert, 6 Alert.
    pub level: i32,
    /// The area of the library that logged the entry: 0 Logging, 1 Common, 2 Netlib, 3 RSL, 4
    /// NetlibCorruptPacket.
    pub log_id: i32,
    /// Line in the source file.
    pub line: i32,
    /// Source file.
    pub file: *const c_char,
    /// The module that logged the entry.
    pub function: *const c_char,
    /// What happened.
    pub title: *const c_char,
    /// `Name="Value"` pairs; may be empty, never NULL.
    pub text: *const c_char,
}

/// A callback that receives every entry of the diagnostic log, on the thread that logs the entry. It must not
/// call the library.
pub type rsl_log_fn = Option<unsafe extern "C" fn(ctx: *mut c_void, record: *const rsl_log_record)>;

/// Gets each notification for operators, on the thread that raises it. Must not call the library; may end the
/// process.
pub type rsl_notify_fn = Option<
    unsafe extern "C" fn(
        ctx: *mut c_void,
        level: i32,
        log_id: i32,
        title: *const c_char,
        message_or_null: *const c_char,
    ),
>;

/// Log Debug entries too.
pub const RSL_INIT_DEBUG_LOG: u32 = 0x1;

/// Logging and notifications of the process.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct rsl_init_params {
    /// sizeof(rsl_init_params).
    pub struct_size: u32,
    /// A combination of `RSL_INIT_*` flags.
    pub flags: u32,
    /// Where log files go; NULL = none are written.
    pub log_path: *const c_char,
    /// The callback that receives notifications, or NULL for none.
    pub notify: rsl_notify_fn,
    /// Passed back to the application with every notification.
    pub notify_ctx: *mut c_void,
    /// Receives the log entries in place of log files. If NULL, log files are used.
    pub log: rsl_log_fn,
    /// Passed back to the application with every log entry.
    pub log_ctx: *mut c_void,
}

/// The process is about to exit with code 0, because the machine needs a restart or was unloaded.
pub const RSL_EXIT_REASON_SHUTDOWN: i32 = 1;
/// The process is about to exit with code 1, because of a failed assertion or a panic. The exit policy cannot
/// prevent that.
pub const RSL_EXIT_REASON_FATAL: i32 = 2;

/// The exit policy, which the library asks before it ends the process.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct rsl_exit_policy {
    /// sizeof(rsl_exit_policy).
    pub struct_size: u32,
    /// Padding; always 0.
    pub pad0: u32,
    /// Passed back to the application with every call.
    pub ctx: *mut c_void,
    /// Called before the library ends the process. Return non-zero to keep the process alive. An unloaded
    /// machine then stays stopped. A machine that needs a restart restarts in place, as with
    /// RSL_CFG_RELOAD_IN_PLACE; for such a machine, this callback runs before shut_down. The callback runs on
    /// a library thread, or on the unloading thread. `machine` is NULL for RSL_EXIT_REASON_FATAL and
    /// rsl_unload_all.
    pub on_exit: Option<
        unsafe extern "C" fn(ctx: *mut c_void, machine: *mut rsl_machine, reason: i32, exit_code: i32) -> i32,
    >,
}
