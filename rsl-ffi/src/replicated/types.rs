//! The structs and codes that are passed between C and Rust.

use std::ffi::{c_char, c_void};

use rsl_core::replicated::Position;
use rsl_core::types::Decree;

use super::{rsl_input, rsl_output};
use crate::codes::rsl_status;
use crate::sized::Sized32;

/// A start, a restore or a step of a test has failed.
pub const RSL_E_FAILED: rsl_status = -14;

/// The call has succeeded.
pub const RSL_OUTCOME_OK: i32 = 0;
/// This member does not lead. The outcome names the leader, if one is known.
pub const RSL_OUTCOME_NOT_LEADER: i32 = 1;
/// No leader accepted the command before the timeout, or this member has no state yet.
pub const RSL_OUTCOME_NOT_TAKEN: i32 = 2;
/// The request was rejected because too many requests are already waiting.
pub const RSL_OUTCOME_BUSY: i32 = 3;
/// The command was rejected: it is too large, its idempotency key or the key's retention time is invalid, or
/// an operator has ordered the command to be skipped.
pub const RSL_OUTCOME_INVALID: i32 = 4;
/// The command cannot be used yet. Some member lacks the service version that the command needs.
pub const RSL_OUTCOME_TOO_EARLY: i32 = 5;
/// The replica has ended, or is being stopped.
pub const RSL_OUTCOME_STOPPED: i32 = 6;
/// The outcome is unknown: the command may have been applied, or may be applied later. A repeat with the same
/// request number, or with the same key within its retention, is safe and can find that out.
pub const RSL_OUTCOME_UNKNOWN: i32 = 7;
/// A later request of the same client has been applied, so the answer to this request is no longer stored.
/// Do not retry, but read the state.
pub const RSL_OUTCOME_OUTDATED: i32 = 8;
/// The request has already been applied, but its answer can no longer be returned. Do not retry, but read the
/// state.
pub const RSL_OUTCOME_ANSWER_LOST: i32 = 9;
/// The set no longer has a record of this client, so the request may have been applied. Do not retry, but
/// read the state. The client's next request number must exceed the outcome's field `number`.
pub const RSL_OUTCOME_FORGOTTEN: i32 = 10;
/// The state could not be brought up to date in time.
pub const RSL_OUTCOME_TIMED_OUT: i32 = 11;
/// The reader of the stream has fallen behind, and the member no longer has the requested commands. The
/// outcome holds the position of the oldest command that is still available.
pub const RSL_OUTCOME_FELL_BEHIND: i32 = 12;
/// Any other failure. The text gives the reason.
pub const RSL_OUTCOME_FAILED: i32 = 13;
/// The request number or idempotency key was already used for a different request, whose command stands.
pub const RSL_OUTCOME_OTHER_COMMAND: i32 = 14;
/// The set has no room for another idempotency key until earlier keys expire.
pub const RSL_OUTCOME_KEYS_FULL: i32 = 15;
/// The request number was already used, and the set cannot tell whether for this command or for another. The
/// first command stands. Do not retry, but read the state.
pub const RSL_OUTCOME_MAYBE_OTHER_COMMAND: i32 = 16;
/// The retention of the idempotency key was over before the request could be applied, and an earlier attempt
/// may have been applied. The key now counts as new, so do not retry, but read the state. Since ABI 1.23.
pub const RSL_OUTCOME_KEY_EXPIRED: i32 = 17;
/// The call was cancelled with `rsl_cancel_wait`.
pub const RSL_OUTCOME_CANCELLED: i32 = 100;

/// Flag of a write: the fields `client` and `number` identify the request, and the command is applied once
/// however often it is repeated.
pub const RSL_WRITE_ONCE: u32 = 1;
/// Flag of a write: only the leader accepts the write, and the write has no time limit.
pub const RSL_WRITE_AT_LEADER: u32 = 2;
/// Flag of a write: the command is applied only once for as long as the set retains its idempotency key.
/// Combine it with RSL_WRITE_REQUEST, and with no other flag. Alone, it tells a repeat from another request
/// by a comparison of the commands, which is not exact.
pub const RSL_WRITE_KEY: u32 = 4;
/// Flag of a write with RSL_WRITE_KEY: the write is a repeat exactly if its field `request` has the same
/// bytes as the first time.
pub const RSL_WRITE_REQUEST: u32 = 8;

/// The library may verify a checkpoint by loading it into a temporary second state, which may share data with
/// the first. If the application has no `snapshot` callback, no command is applied during the verification.
pub const RSL_STATES_MAY_SHARE: u64 = 1;
/// Like `RSL_STATES_MAY_SHARE`, but the two states share no data. Verifying a checkpoint therefore never
/// keeps commands from being applied.
pub const RSL_STATES_SEPARATE: u64 = 2;

/// The diagnostic log level for debugging details.
pub const RSL_ENTRY_DEBUG: i32 = 1;
/// The diagnostic log level for normal operation.
pub const RSL_ENTRY_INFO: i32 = 2;
/// The diagnostic log level for warnings.
pub const RSL_ENTRY_WARNING: i32 = 3;
/// The diagnostic log level for errors.
pub const RSL_ENTRY_ERROR: i32 = 4;
/// The diagnostic log level for errors that need an operator.
pub const RSL_ENTRY_ALERT: i32 = 5;

/// The replica is healthy and ready.
pub const RSL_HEALTH_READY: i32 = 0;
/// The replica is not ready because it is waiting for something. A restart would not help.
pub const RSL_HEALTH_WAITS: i32 = 1;
/// The replica has ended or is stuck, and needs a restart.
pub const RSL_HEALTH_FAILS: i32 = 2;

/// The position of a command in the log. Its text form is `DECREE.INDEX`.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default)]
pub struct rsl_position {
    /// The decree of the log entry that contains the command.
    pub decree: u64,
    /// The index of the command within its log entry, counted from 0.
    pub index: u32,
}

impl From<Position> for rsl_position {
    fn from(position: Position) -> rsl_position {
        rsl_position { decree: position.decree.0, index: position.index }
    }
}

impl From<rsl_position> for Position {
    fn from(position: rsl_position) -> Position {
        Position { decree: Decree(position.decree), index: position.index }
    }
}

/// A command that is being applied, or has been applied.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct rsl_command {
    /// The bytes of the command. In a stream, NULL means that only the time advanced, and the application got
    /// no command.
    pub bytes: *const u8,
    /// The number of bytes.
    pub len: usize,
    /// The position of the command in the log.
    pub position: rsl_position,
    /// The time of the command's batch, in microseconds since 1970.
    pub time_us: u64,
}

/// A byte slice, given as a pointer and a length.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct rsl_slice {
    /// Points to the first byte.
    pub bytes: *const u8,
    /// The number of bytes.
    pub len: usize,
}

/// Information about the command that is being applied. It is the same at all members.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct rsl_applying {
    /// sizeof(rsl_applying).
    pub struct_size: u32,
    /// The service version that the set uses.
    pub version: u32,
    /// The position of the command in the log.
    pub position: rsl_position,
    /// The time of the command's batch, as in rsl_command.
    pub time_us: u64,
}

/// A value that a state on disk keeps for the library.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct rsl_note {
    /// The key under which the value is stored. The value replaces any earlier value with the same key.
    pub key: u32,
    /// The value.
    pub bytes: *const u8,
    /// The number of bytes.
    pub len: usize,
}

/// A setting. Letter case, hyphens and underscores in its name are ignored. docs/SETTINGS.md lists the names.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct rsl_setting {
    /// The name of the setting, such as "election_delay".
    pub name: *const c_char,
    /// The value of the setting, such as "3 s".
    pub value: *const c_char,
}

/// The callbacks and options of an application. A state in memory needs `create`, `destroy`, `apply`, `load`,
/// and either `save` or `snapshot`. Setting `commit` declares a state on disk, which also needs `begin`,
/// `rollback`, `sync`, `note` and `snapshot`. Every other callback may be NULL.
///
/// A callback with an integer result returns 0 on success, and the result of `rsl_callback_failed` on
/// failure. A failure of `create`, `use_version`, `advance`, `alarm`, `apply`, `begin`, `commit`, `sync` or
/// `note` stops this member. Callbacks that take a const state may run concurrently with each other and with
/// reads. All others have exclusive access to the state.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct rsl_application {
    /// sizeof(rsl_application).
    pub struct_size: u32,
    /// The version of this build of the service. The set switches to a higher version once all members
    /// support it.
    pub version: u32,
    /// The context pointer that is passed to the callbacks `create`, `log` and `release`.
    pub ctx: *mut c_void,
    /// Tells the application that no further callback follows. The library calls it once each time this
    /// struct is passed to a start function, even if the start fails. It is not called if the start returns
    /// `RSL_E_ABI`.
    pub release: Option<unsafe extern "C" fn(ctx: *mut c_void)>,
    /// Receives an entry of the diagnostic log, on any thread. It must return quickly, and must not call any
    /// function of a replica. If it is NULL, entries go to standard error.
    pub log: Option<unsafe extern "C" fn(ctx: *mut c_void, level: i32, text: *const c_char)>,
    /// The lowest RSL_ENTRY level that is logged. 0 means warnings.
    pub log_level: i32,
    /// Creates a state. For a state in memory, the argument store is NULL, and the callback creates an empty
    /// state; it is called before each load. For a state on disk, the callback opens the state in the
    /// existing directory that store names.
    pub create:
        Option<unsafe extern "C" fn(ctx: *mut c_void, store: *const c_char, state: *mut *mut c_void) -> i32>,
    /// Frees a state. It is called after all snapshots of that state have been freed, and may run on any
    /// thread.
    pub destroy: Option<unsafe extern "C" fn(state: *mut c_void)>,
    /// Applies a command, and writes its answer. The new state and the answer must depend only on the old
    /// state and the command. Report an invalid command in the answer, and do not return a failure, which
    /// would stop every member.
    pub apply: Option<
        unsafe extern "C" fn(state: *mut c_void, command: *const rsl_command, answer: *mut rsl_output) -> i32,
    >,
    /// Writes the state. No command is applied meanwhile. After a failure the replica tries again later.
    pub save: Option<unsafe extern "C" fn(state: *const c_void, into: *mut rsl_output) -> i32>,
    /// Loads a saved state. A state in memory is newly created before this call. A state on disk must replace
    /// its data, but keep the values that it stores for the library (see `rsl_note`).
    pub load: Option<unsafe extern "C" fn(state: *mut c_void, from: *mut rsl_input) -> i32>,
    /// Creates a snapshot of the current state, which another thread saves while further commands are
    /// applied.
    pub snapshot: Option<unsafe extern "C" fn(state: *const c_void, snapshot: *mut *mut c_void) -> i32>,
    /// Writes a snapshot in the same format as save. It is called at most once for each snapshot.
    pub save_snapshot: Option<unsafe extern "C" fn(snapshot: *mut c_void, into: *mut rsl_output) -> i32>,
    /// Frees a snapshot, on any thread.
    pub destroy_snapshot: Option<unsafe extern "C" fn(snapshot: *mut c_void)>,
    /// Receives the service version that the set uses. It is called after a load, and before each batch of
    /// commands.
    pub use_version: Option<unsafe extern "C" fn(state: *mut c_void, version: u32) -> i32>,
    /// Receives the time of the set, which applies to the commands that follow. A state in memory needs
    /// this callback to have an alarm.
    pub advance: Option<unsafe extern "C" fn(state: *mut c_void, time_us: u64) -> i32>,
    /// Sets *time_us to the time by which the application wants advance to be called next, or leaves it at
    /// UINT64_MAX. The library calls this after each batch.
    pub alarm: Option<unsafe extern "C" fn(state: *mut c_void, time_us: *mut u64) -> i32>,
    /// Sets `*digest` to a hash of the state, which the members compare. If the callback fails, this digest
    /// is skipped.
    pub digest: Option<unsafe extern "C" fn(state: *const c_void, digest: *mut u64) -> i32>,
    /// Begins the transaction of a batch. use_version, advance, apply and commit follow on the same thread.
    pub begin: Option<unsafe extern "C" fn(state: *mut c_void) -> i32>,
    /// Stores `notes`, the library's own key-value pairs, in the transaction, and commits the transaction.
    /// The commit need not be durable, but must be atomic even in a crash.
    pub commit: Option<unsafe extern "C" fn(state: *mut c_void, notes: *const rsl_note, count: usize) -> i32>,
    /// Rolls the transaction back, after commit or another callback in the transaction has failed.
    pub rollback: Option<unsafe extern "C" fn(state: *mut c_void)>,
    /// Stores `notes`, the library's own key-value pairs, if there are any. Then makes the whole state
    /// durable.
    pub sync: Option<unsafe extern "C" fn(state: *mut c_void, notes: *const rsl_note, count: usize) -> i32>,
    /// Looks up the value that `commit` or `sync` has stored for the library under `key`, and writes it to
    /// `into`. Writes nothing if the key is absent. A stored value is never empty.
    pub note: Option<unsafe extern "C" fn(state: *const c_void, key: u32, into: *mut rsl_output) -> i32>,
    /// An RSL_STATES code, which lets the library verify a checkpoint by loading it into a second state. 0
    /// disables that verification for a state in memory.
    pub states: u64,
    /// Identifies the digest algorithm, if the C++ or .NET binding computes the digest for the application.
    /// Otherwise it is 0.
    pub digest_scheme: u32,
    /// Set this to non-zero if two encodings of one command may order their bytes differently, as with a hash
    /// set. A repeat of a request number with another order then gets RSL_OUTCOME_MAYBE_OTHER_COMMAND, and
    /// not RSL_OUTCOME_OTHER_COMMAND. JSON commands do not need this.
    pub has_unordered_commands: u32,
    /// The version of the service that has last changed the digest on purpose, or 0. The build ignores the
    /// digests of lower versions.
    pub digest_changed_in_service_version: u64,
}

/// The command and the options of a write.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct rsl_write {
    /// sizeof(rsl_write).
    pub struct_size: u32,
    /// RSL_WRITE flags.
    pub flags: u32,
    /// The bytes of the command.
    pub bytes: *const u8,
    /// The number of bytes.
    pub len: usize,
    /// With RSL_WRITE_ONCE: the id of the client. A client may have only one request in progress at a time.
    pub client: u64,
    /// With RSL_WRITE_ONCE: the request number, which must rise with each new request of the client.
    /// Use the current time in microseconds, or the last number plus one if that is higher. Low numbers get
    /// RSL_OUTCOME_FORGOTTEN once the set has seen a million clients.
    pub number: u64,
    /// How long the write waits for a leader and for the answer. 0 means 30 s.
    pub timeout_ms: u32,
    /// The service version that the set must have reached for this command.
    pub required_version: u32,
    /// With RSL_WRITE_KEY: the idempotency key, which has 1 to 1,024 bytes.
    pub key: rsl_slice,
    /// With RSL_WRITE_KEY: how long a repeated request with the same key gets the original answer.
    pub retention_ms: u64,
    /// With RSL_WRITE_REQUEST: what the client has asked for, such as the method, path and body of an HTTP
    /// request. It may have any length, because only its SHA-256 is kept.
    pub request: rsl_slice,
}

/// How a call has ended. None of the strings is ever NULL.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct rsl_outcome {
    /// An RSL_OUTCOME code.
    pub code: i32,
    /// 1 if the call has failed and certainly had no effect, so that a repeat is harmless.
    pub is_not_executed: i32,
    /// The error message if the call has failed, or the path of the checkpoint file if the call has taken a
    /// checkpoint.
    pub text: *const c_char,
    /// The answer to a write.
    pub answer: *const u8,
    /// The length of the answer in bytes.
    pub answer_len: usize,
    /// The applied commands that a call has read from the command stream.
    pub commands: *const rsl_command,
    /// The number of commands.
    pub command_count: usize,
    /// The position from which to continue streaming commands. It is set after a read or a stream call.
    pub position: rsl_position,
    /// If the outcome is `RSL_OUTCOME_FORGOTTEN`, the client's next request number must be greater than this
    /// value.
    pub number: u64,
    /// The id of the leader, or an empty string. It is set after a failed write or a change of the leader.
    pub leader: *const c_char,
    /// The address at which clients reach the leader, or an empty string.
    pub leader_address: *const c_char,
    /// The answers to the commands of rsl_replica_write_many, or to the commands of a stream. An answer that
    /// has no encoded form has NULL for its bytes.
    pub answers: *const rsl_slice,
    /// The number of answers.
    pub answer_count: usize,
    /// The result of rsl_replica_progress_changed, or NULL for other calls.
    pub progress: *const rsl_replica_progress,
    /// For each command of a stream: the position to pass to a subscription in order to continue after that
    /// command.
    pub next_positions: *const rsl_position,
}

/// The role and the progress of a replica.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct rsl_replica_progress {
    /// sizeof(rsl_replica_progress).
    pub struct_size: u32,
    /// The service version that the set uses, as of the last log entry that this member has applied.
    pub version: u32,
    /// 1 if this member leads the set.
    pub is_leader: i32,
    /// 1 if the replica has ended.
    pub has_ended: i32,
    /// The last applied decree.
    pub applied: u64,
    /// The number of times that the replica has loaded a state.
    pub run: u64,
}

/// A member of the set.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct rsl_replica_member {
    /// The id of the member.
    pub id: *const c_char,
    /// The address at which clients reach this member, or an empty string.
    pub client_address: *const c_char,
    /// 1 if it is a voting member.
    pub is_voting: i32,
    /// 1 if this member is the leader, as far as the queried replica knows.
    pub is_leader: i32,
}

/// A member of the set, with its role. Since ABI 1.23.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct rsl_member_details {
    /// sizeof(rsl_member_details).
    pub struct_size: u32,
    /// 1 if it is a witness, which votes without running the service, and takes no calls.
    pub is_witness: i32,
    /// What rsl_replica_get_members tells of it.
    pub member: rsl_replica_member,
}

/// The backup, and optionally the logs, from which a member is restored.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct rsl_restore {
    /// sizeof(rsl_restore).
    pub struct_size: u32,
    /// The path of the backup file.
    pub backup: *const c_char,
    /// NULL, or any text that distinguishes this set from an earlier set that was restored from the same
    /// backup. The text must be the same for all members.
    pub token: *const c_char,
    /// NULL, or a member directory of the set that the backup was taken from. Commands in that directory's
    /// logs that are newer than the backup are restored too.
    pub logs: *const c_char,
    /// If the field `logs` is set: only commands before this position are restored. A decree of 0 means no
    /// limit.
    pub until_position: rsl_position,
    /// If the field `logs` is set: only commands before this time are restored. It is in microseconds since
    /// 1970, and 0 means no limit.
    pub until_time_us: u64,
}

/// The callback that receives the outcome of a call.
pub type rsl_done_fn = Option<unsafe extern "C" fn(ctx: *mut c_void, outcome: *const rsl_outcome)>;
/// Reads a state, and must not change it. No command is applied meanwhile.
pub type rsl_read_fn = Option<unsafe extern "C" fn(ctx: *mut c_void, state: *const c_void)>;
/// A callback that receives the description of one member.
pub type rsl_member_fn = Option<unsafe extern "C" fn(ctx: *mut c_void, member: *const rsl_replica_member)>;
/// A callback that receives the details of one member.
pub type rsl_member_details_fn =
    Option<unsafe extern "C" fn(ctx: *mut c_void, details: *const rsl_member_details)>;
/// Receives an RSL_HEALTH code and, if the replica is not ready, the reason.
pub type rsl_health_fn = Option<unsafe extern "C" fn(ctx: *mut c_void, health: i32, why: *const c_char)>;
/// Writes the whole state as text, in a deterministic order.
pub type rsl_view_fn =
    Option<unsafe extern "C" fn(ctx: *mut c_void, state: *const c_void, into: *mut rsl_output) -> i32>;
/// Generates a test command from a random number, and writes it. The callback may also set the version that
/// the command needs.
pub type rsl_draw_fn = Option<
    unsafe extern "C" fn(
        ctx: *mut c_void,
        random: u64,
        into: *mut rsl_output,
        required_version: *mut u32,
    ) -> i32,
>;

// SAFETY: these structs contain only numbers, pointers and nullable function pointers.
unsafe impl Sized32 for rsl_application {}
// SAFETY: the struct contains only numbers, pointers and nullable function pointers.
unsafe impl Sized32 for rsl_write {}
// SAFETY: the struct contains only numbers, pointers and nullable function pointers.
unsafe impl Sized32 for rsl_applying {}
// SAFETY: the struct contains only numbers, pointers and nullable function pointers.
unsafe impl Sized32 for rsl_replica_progress {}
// SAFETY: the struct contains only numbers, pointers and nullable function pointers.
unsafe impl Sized32 for rsl_restore {}
