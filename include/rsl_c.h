/* The C ABI of the Replicated State Library. docs/FFI.md is the guide to it.
 *
 * Rules for every function, unless its comment says otherwise:
 * - A NULL or malformed argument gives a negative code and changes nothing; out-parameters are written on success only.
 * - Input is borrowed for the call and copied. What a callback gets is valid until it returns.
 * - Any thread may call it, callbacks included; it waits neither for a callback nor for another replica. Who creates,
 *   initializes, replays and destroys one machine does that in turn. None may be called while the library is unloaded,
 *   or in the child of a fork that follows the start of a machine.
 * - A status is RSL_OK (0), a legacy code above 0, or a negative code with a text (rsl_last_error). On a machine that is
 *   not initialised, functions with a status give RSL_E_STATE, others 0; structs of a wrong size give RSL_E_ABI.
 * - What is handed out has one function that releases it; nothing is freed across the boundary otherwise.
 * - Strings are UTF-8 and end with a NUL. A backslash in a path is a separator; outside Windows a path may have any encoding.
 *
 * Generated from rsl-ffi by `cargo xtask header`. Do not edit. */

#ifndef RSL_C_H
#define RSL_C_H

#include <stddef.h>
#include <stdint.h>

#if UINTPTR_MAX != 0xffffffffffffffff
#error "librsl is for 64-bit targets"
#endif

// How functions and callbacks are called, whatever a program's compiler is told to do with its own (/Gv, /Gz). A callback that
// is compiled with such an option needs it, too: int32_t RSL_CALL load(void *ctx, rsl_reader *reader).
#ifdef _WIN32
#define RSL_CALL __cdecl
#else
#define RSL_CALL
#endif

// The layout of structs, whatever packing a program has chosen (/Zp).
#pragma pack(push, 8)

// The size of the buffer for a member id, in bytes, including the terminating NUL.
#define RSL_MEMBER_ID_SIZE 64

// The size of the buffer for a host name, in bytes, including the terminating NUL.
#define RSL_HOST_NAME_SIZE 256

// The maximum size of a member set's cookie, in bytes.
#define RSL_MAX_MEMBER_SET_COOKIE 8192

// Start an election even while committed decrees are waiting for execution.
#define RSL_CFG_PROMOTE_WHILE_CATCHING_UP 1

// Keep the data in a sub-directory of working_dir named like the member id.
#define RSL_CFG_MEMBER_ID_IN_WORKING_DIR 2

// This flag has no effect, because the library does not use overlapped (asynchronous) disk reads.
#define RSL_CFG_CANCEL_DISK_IO 4

// Use the flag of rsl_machine_set_accept_messages instead of the callback accept_message.
#define RSL_CFG_GLOBAL_ACCEPT_FLAG 8

// Prevents other members from bootstrapping this replica with a Bootstrap message.
#define RSL_CFG_NO_REMOTE_BOOTSTRAP 16

// After it has copied a checkpoint or stepped down, the machine restarts inside the running process, instead
// of requiring a restart of the process. It aborts requests, calls notify_status(0) if it was primary, and
// then calls load_state. It does not call shut_down.
#define RSL_CFG_RELOAD_IN_PLACE 32

// Every message is answered; accept_message is not called, which saves two thread switches per vote.
#define RSL_CFG_ACCEPT_ALL_MESSAGES 64

// Fills log files with zeroes in advance, which makes syncs faster. Use it only in sets without legacy
// members, because a killed process leaves zeroes in its log. A legacy replica that takes over that log
// sends them to members that are catching up, which then fail. After a power failure, the machine must be
// started with this flag again.
#define RSL_CFG_ZEROED_LOG 128

// Lets the machine start with a damaged log. The machine keeps the entries before the damage. It votes only
// after it has heard from all other members and has caught up with them.
#define RSL_CFG_REPAIR_DAMAGE 256

// Lets the primary have several log entries in flight, as soon as all members support protocol version 7.
// This cannot be undone: legacy members can then neither participate nor read the log.
#define RSL_CFG_PIPELINING 512

// Callbacks run on threads that the machines of the process share, with stacks of 2 MiB; rsl_spawn is not
// called. This is for processes with hundreds of machines. Callbacks keep their order and mutual exclusion,
// and a callback that blocks delays no other machine. Thread-local state does not work.
#define RSL_CFG_SHARED_CALLBACKS 1024

// Log Debug entries too.
#define RSL_INIT_DEBUG_LOG 1

// The process is about to exit with code 0, because the machine needs a restart or was unloaded.
#define RSL_EXIT_REASON_SHUTDOWN 1

// The process is about to exit with code 1, because of a failed assertion or a panic. The exit policy cannot
// prevent that.
#define RSL_EXIT_REASON_FATAL 2

// The library resolves host names itself; resolve_node is not called.
#define RSL_CB_DEFAULT_RESOLVE 1

// The major version of the ABI. It rises with changes that break callers.
#define RSL_ABI_MAJOR 1

// The minor version of the ABI. It rises with additions.
#define RSL_ABI_MINOR 23

// The request gets a decree of its own.
#define RSL_REQ_EXCLUSIVE 1

// Together with RSL_REQ_EXCLUSIVE: the machine accepts no further request after this one.
#define RSL_REQ_LAST 2

// The length of the id of a set in bytes.
#define RSL_SET_ID_SIZE 16

// Receives the primary cookie from the application. It is valid only inside can_become_primary.
typedef struct rsl_cookie_sink rsl_cookie_sink;

// One replica of one replicated state machine.
typedef struct rsl_machine rsl_machine;

// An immutable member set that the library has returned.
typedef struct rsl_member_set rsl_member_set;

// A checkpoint to be read. Used by one thread at a time.
typedef struct rsl_reader rsl_reader;

// A checkpoint to be written. Used by one thread at a time.
typedef struct rsl_writer rsl_writer;

// The result of most functions. The values 0..6 are those of the legacy `RSLResponseCode`. Values from 100
// up are response codes that this library adds. A negative value means that the call itself was invalid or
// has failed, and `rsl_last_error` gives the reason. The codes are never renumbered.
typedef int32_t rsl_status;

// The configuration. Ranges and defaults are those of the legacy RSLConfigParam; `rsl_config_defaults` fills
// them in.
typedef struct rsl_config {
  // sizeof(rsl_config).
  uint32_t struct_size;
  // A combination of `RSL_CFG_*` flags.
  uint32_t flags;
  // After accepting another member's ballot, the machine starts no election for this long. Seconds,
  // 1..3600.
  int64_t new_leader_grace_period_sec;
  // The heartbeat interval: the longest time that an idle primary lets pass between two log entries.
  // Seconds, 1..3600.
  int64_t heart_beat_interval_sec;
  // A secondary starts an election after this long without a message from the primary. Seconds, 1..3600.
  int64_t election_delay_sec;
  // The upper limit for the random part of the election delay. Seconds, 0..2^31-1.
  int64_t max_election_randomize_sec;
  // Period of the status queries while initializing. Seconds, 1..3600.
  int64_t initialize_retry_interval_sec;
  // Interval for resending a Prepare to disconnected peers. Seconds, 1..3600.
  int64_t prepare_retry_interval_sec;
  // Interval for resending a vote to disconnected peers. Seconds, 1..3600.
  int64_t vote_retry_interval_sec;
  // The primary steps down if no majority accepts a vote within this time. Seconds, 1..3600.
  int64_t vote_max_outstanding_interval_sec;
  // How often the primary asks the other members whether they have a checkpoint that it can copy. Seconds,
  // 1..3600.
  int64_t cp_query_retry_interval_sec;
  // The time between checkpoints, in seconds. With 0, only the size of the log makes a checkpoint due.
  int64_t max_checkpoint_interval_sec;
  // Interval for resending Join messages to a new configuration. Seconds, 1..3600.
  int64_t join_messages_interval_sec;
  // Log length at which a new log file and a checkpoint are due. MiB, 1..102400.
  int64_t max_log_len_mb;
  // A packet must be written within this time. Seconds, 1..3600.
  uint32_t send_timeout_sec;
  // Interval for resending a vote to connected peers. Seconds, 1..3600.
  uint32_t receive_timeout_sec;
  // The size limit for votes that are cached while the machine catches up. MiB, 1..1024.
  uint32_t max_cache_length_mb;
  // The range is checked, but the value is otherwise unused. 1..2^31-1.
  uint32_t max_votes_in_log;
  // Broadcasts skip a peer when this many packets are waiting for it. 1..2^31-1.
  uint32_t max_outstanding_per_replica;
  // The number of checkpoint files to keep. 1..2^31-1.
  uint32_t max_checkpoints;
  // A checkpoint larger than this many GiB raises an alert. 0 disables the alert.
  uint32_t max_checkpoint_size_gb;
  // An alert is raised if the free disk space cannot hold this many checkpoints; 0 = off.
  uint32_t min_checkpoint_space_file_count;
  // The number of log files to keep. 1..2^31-1.
  uint32_t max_logs;
  // How much `max_log_len_mb` is varied at random. Percent, 0..100.
  uint32_t log_len_randomize;
  // Randomization of the election delay. Percent, 0..100.
  uint32_t election_randomize;
  // A fast read may wait for a decree that is at most this far ahead of the last executed decree.
  uint32_t fast_read_seq_threshold;
  // The memory limit for committed log entries that wait for execution, in MiB. 0 means
  // max_cache_length_mb.
  uint32_t in_memory_execution_queue_size_mb;
  // Threads for fast reads; 0 = one per logical processor. 0..100.
  uint32_t num_reader_threads;
  // The maximum packet size, which must be the same on every member. MiB, 1..2^31-1.
  uint32_t max_message_size_mb;
  // A packet larger than this many MiB raises an alert. 0 disables the alert.
  uint32_t max_message_alert_size_mb;
  // The working directory; its parent has to exist.
  const char *working_dir;
  // The size limit for queued requests, in MiB. Queued reads have the same limit. 0 means 1024 MiB, or a
  // quarter of `ulimit -v` or `-d` if that is less. Not a legacy parameter.
  uint32_t request_queue_limit_mb;
  // Padding; always 0.
  uint32_t pad0;
  // The highest rate at which a checkpoint is saved or copied, which leaves disk bandwidth for the log;
  // 0 = no limit. MiB per second. Not a legacy parameter.
  uint32_t checkpoint_rate_mb;
  // Padding; always 0.
  uint32_t pad1;
  // A primary steps down if it has not heard from a majority for this many seconds, or if a write to its
  // log hangs for that long. 0 means the election delay. The limit is at most
  // `vote_max_outstanding_interval_sec`. Not a legacy parameter.
  uint32_t majority_timeout_sec;
  // Padding; always 0.
  uint32_t pad2;
  // The machine ends with a fatal error when a write to its log takes longer than this; 0 = never.
  // Seconds. Not a legacy parameter.
  uint32_t disk_hang_limit_sec;
  // Padding; always 0.
  uint32_t pad3;
} rsl_config;

// Gets each notification for operators, on the thread that raises it. Must not call the library; may end the
// process.
typedef void (RSL_CALL *rsl_notify_fn)(void *ctx,
                                       int32_t level,
                                       int32_t log_id,
                                       const char *title,
                                       const char *message_or_null);

// One entry of the diagnostic log. It is valid only during the log callback.
typedef struct rsl_log_record {
  // sizeof(rsl_log_record).
  uint32_t struct_size;
  // 0 Debug, 1 Info, 2 Status, 3 Warning, 4 Error, 5 Assert, 6 Alert.
  int32_t level;
  // The area of the library that logged the entry: 0 Logging, 1 Common, 2 Netlib, 3 RSL, 4
  // NetlibCorruptPacket.
  int32_t log_id;
  // Line in the source file.
  int32_t line;
  // Source file.
  const char *file;
  // The module that logged the entry.
  const char *function;
  // What happened.
  const char *title;
  // `Name="Value"` pairs; may be empty, never NULL.
  const char *text;
} rsl_log_record;

// A callback that receives every entry of the diagnostic log, on the thread that logs the entry. It must not
// call the library.
typedef void (RSL_CALL *rsl_log_fn)(void *ctx, const struct rsl_log_record *record);

// Logging and notifications of the process.
typedef struct rsl_init_params {
  // sizeof(rsl_init_params).
  uint32_t struct_size;
  // A combination of `RSL_INIT_*` flags.
  uint32_t flags;
  // Where log files go; NULL = none are written.
  const char *log_path;
  // The callback that receives notifications, or NULL for none.
  rsl_notify_fn notify;
  // Passed back to the application with every notification.
  void *notify_ctx;
  // Receives the log entries in place of log files. If NULL, log files are used.
  rsl_log_fn log;
  // Passed back to the application with every log entry.
  void *log_ctx;
} rsl_init_params;

// The exit policy, which the library asks before it ends the process.
typedef struct rsl_exit_policy {
  // sizeof(rsl_exit_policy).
  uint32_t struct_size;
  // Padding; always 0.
  uint32_t pad0;
  // Passed back to the application with every call.
  void *ctx;
  // Called before the library ends the process. Return non-zero to keep the process alive. An unloaded
  // machine then stays stopped. A machine that needs a restart restarts in place, as with
  // RSL_CFG_RELOAD_IN_PLACE; for such a machine, this callback runs before shut_down. The callback runs on
  // a library thread, or on the unloading thread. `machine` is NULL for RSL_EXIT_REASON_FATAL and
  // rsl_unload_all.
  int32_t (RSL_CALL *on_exit)(void *ctx, struct rsl_machine *machine, int32_t reason, int32_t exit_code);
} rsl_exit_policy;

// The id and the address of a member. The struct has the 336-byte layout of the legacy `RSLNode`, and will
// never gain fields.
typedef struct rsl_node {
  // The id of the member, as a NUL-terminated string of at most 63 bytes.
  char member_id[RSL_MEMBER_ID_SIZE];
  // The NUL-terminated host name. It is resolved if `ip` is 0.
  char host_name[RSL_HOST_NAME_SIZE];
  // The IPv4 address in network byte order, or 0 to resolve `host_name` instead.
  uint32_t ip;
  // Packet port, host byte order.
  uint16_t rsl_port;
  // Learn port; 0 = rsl_port + 1.
  uint16_t learn_port;
  // Not used, but kept in files up to protocol version 3.
  uint16_t app_port;
  // Padding; always 0.
  uint16_t pad0;
  // Not used.
  uint32_t priority;
} rsl_node;

// The callbacks that the application implements. The struct is copied when a machine is created. Every
// callback receives the machine's `ctx` as its first argument, must return normally, and may call the
// machine's request and query functions.
//
// The thread that calls `rsl_machine_initialize` runs `load_state`, and executes the requests that are
// already in the log. The thread that unloads the machine runs the resulting aborts and `shut_down`.
//
// Each machine has its own threads for the other callbacks, created by the library or by `rsl_spawn`. The
// machine's main thread runs `can_become_primary`, `accept_message`, `notify_status`, the aborts of
// replicated requests, the notifications of a bootstrap, and the first `resolve_node` for each member of a
// configuration. A second thread executes requests and saves checkpoints. Further threads run fast reads. If
// `apply_on_loop` is set, then `before_execute`, `execute_replicated` and `after_execute` may also run on
// the consensus thread, which the library always creates itself.
//
// Callbacks with exclusive access run one at a time, and never during a callback with shared access.
// Callbacks with shared access may overlap each other. All other callbacks may overlap any callback on
// another thread.
typedef struct rsl_callbacks {
  // sizeof(rsl_callbacks).
  uint32_t struct_size;
  // A combination of `RSL_CB_*` flags.
  uint32_t flags;
  // Runs with exclusive access. Loads a checkpoint, or starts empty if the reader is NULL. Return 0 if the
  // checkpoint is not usable; the next older one is then tried. The reader belongs to the library.
  // Mandatory.
  int32_t (RSL_CALL *load_state)(void *ctx, struct rsl_reader *reader_or_null);
  // Runs with exclusive access. Called before the requests of a decree are executed.
  void (RSL_CALL *before_execute)(void *ctx);
  // Runs with exclusive access. Executes a request; its bytes are valid during the call. cookie is the
  // request's cookie on the machine where the request was submitted, and NULL elsewhere. Set *save_state,
  // which starts as 0, to ask for a checkpoint. Mandatory.
  void (RSL_CALL *execute_replicated)(void *ctx, const void *request, size_t len, void *cookie, int32_t *save_state);
  // Runs with exclusive access. Called after all requests of a decree have been executed.
  void (RSL_CALL *after_execute)(void *ctx);
  // Executes a fast read. Runs with shared access if fast reads are serialized; otherwise it may run at
  // any time. Mandatory.
  void (RSL_CALL *execute_fast_read)(void *ctx, const void *request, size_t len, void *cookie);
  // Called when a request is aborted, and receives the request's cookie. A replicated request may still be
  // executed, but without its cookie. The callback has exclusive access for replicated requests; for fast
  // reads it runs like execute_fast_read. Mandatory.
  void (RSL_CALL *abort_request)(void *ctx, rsl_status why, void *cookie);
  // Runs with shared access. Writes the state to the writer, which belongs to the library. Return 0 to
  // decline, which suspends checkpoints until rsl_machine_allow_save_state. If a write fails, for example
  // because the receiver has disconnected, still return 1, so that only this save fails. Mandatory.
  int32_t (RSL_CALL *try_save_state)(void *ctx, struct rsl_writer *writer);
  // Runs with shared access. Reports that the checkpoint of decree `seq` is now durable. `file` is its
  // path.
  void (RSL_CALL *state_saved)(void *ctx, uint64_t seq, const char *file);
  // Runs with shared access. A checkpoint was copied from another replica. `file_or_null` is NULL if the
  // application requested a copy, but no replica could supply one.
  void (RSL_CALL *state_copied)(void *ctx, uint64_t seq, const char *file_or_null, void *cookie);
  // Runs with exclusive access. The machine has become primary (1), or is not primary any more (0).
  // Mandatory.
  void (RSL_CALL *notify_status)(void *ctx, int32_t is_primary);
  // Runs with exclusive access. The machine has executed everything that was chosen under earlier
  // primaries.
  void (RSL_CALL *notify_primary_recovered)(void *ctx);
  // Runs with exclusive access. The configuration has changed. If this machine requested the change,
  // cookie is the cookie of that request. Mandatory.
  void (RSL_CALL *notify_configuration_changed)(void *ctx, void *cookie);
  // Runs with exclusive access. Called when a configuration change that this machine requested is aborted,
  // and receives the cookie of that request. notify_configuration_changed will not get that cookie.
  // Mandatory.
  void (RSL_CALL *abort_change_configuration)(void *ctx, rsl_status why, void *cookie);
  // Returns whether this machine may start an election. A NULL callback means yes.
  int32_t (RSL_CALL *can_become_primary)(void *ctx, struct rsl_cookie_sink *sink);
  // Returns whether a vote or Prepare from the member `from` should be answered. `data` is the sender's
  // primary cookie, or NULL if there is none. A NULL callback means yes.
  int32_t (RSL_CALL *accept_message)(void *ctx, const struct rsl_node *from, const void *data, uint32_t len);
  // Fills in the ip and the ports of a peer, and returns 1 if they are usable. With an ip of 0, the
  // library uses the IPv6 address that `rsl_resolve_node` finds. A NULL callback acts like
  // RSL_CB_DEFAULT_RESOLVE.
  int32_t (RSL_CALL *resolve_node)(void *ctx, struct rsl_node *node);
  // Called when the machine has ended, or is about to end. No other callback follows. Mandatory.
  void (RSL_CALL *shut_down)(void *ctx, rsl_status why);
} rsl_callbacks;

// A list of members that the caller passes to the library. The library borrows it only for the duration of
// the call.
typedef struct rsl_member_view {
  // sizeof(rsl_member_view).
  uint32_t struct_size;
  // The length of the configuration cookie in bytes, at most `RSL_MAX_MEMBER_SET_COOKIE`.
  uint32_t cookie_len;
  // The members; NULL when there are none.
  const struct rsl_node *nodes;
  // The number of members.
  size_t node_count;
  // The configuration cookie: opaque bytes that are stored with the list of members. NULL if there are
  // none.
  const void *cookie;
} rsl_member_view;

// The body of a thread that the library asks the application to create.
typedef uint32_t (RSL_CALL *rsl_thread_main)(void *arg);

// The application's function for creating the threads that run callbacks. The library creates all other
// threads itself.
typedef struct rsl_spawn {
  // sizeof(rsl_spawn).
  uint32_t struct_size;
  // Padding; always 0.
  uint32_t pad0;
  // Passed back to the application with every call.
  void *ctx;
  // Must run start(arg) exactly once on another thread, and return 0. A non-zero result means that start
  // will never run, and makes the library call that needed the thread fail. The priority is 0 for normal,
  // and 3 for highest.
  int32_t (RSL_CALL *spawn)(void *ctx, rsl_thread_main start, int32_t priority, void *arg);
} rsl_spawn;

// Persists all executed requests, and returns the stored sequence number, or 0 for an empty state. On
// failure, the callback must call rsl_machine_fail. The library calls it before each load_state, after
// loading a copied state, and instead of try_save_state when a checkpoint is due. No request is executed
// during the call.
typedef uint64_t (RSL_CALL *rsl_make_durable_fn)(void *ctx);

// As rsl_make_durable_fn. It also fills set_id with the id of the set, which the application has stored
// together with the sequence number. The RSL_SET_ID_SIZE bytes of set_id are zero on entry, and stay zero if
// no id is stored.
typedef uint64_t (RSL_CALL *rsl_make_durable_with_id_fn)(void *ctx, uint8_t *set_id);

// What a primary knows of one member.
typedef struct rsl_health {
  // sizeof(rsl_health).
  uint32_t struct_size;
  // 1 if this struct describes the primary, which is the queried machine itself. In an array, the primary
  // comes last.
  uint8_t is_primary;
  // 1 if the member is connected, as far as the primary knows.
  uint8_t connected;
  // 1 if the member's address is not known.
  uint8_t needs_resolve;
  // Padding; always 0.
  uint8_t pad0;
  // The id of the member.
  char member_id[RSL_MEMBER_ID_SIZE];
  // The number of packets for this member that were submitted and are not yet completely sent.
  int32_t num_outstanding;
  // Failed sends since the last one that worked.
  uint32_t consecutive_failures;
  // When the member was marked as failed. Microseconds since 1970, UTC; 0 = never.
  int64_t failed_at_us;
  // When the last send completed or failed.
  int64_t last_request_sent_at_us;
  // When the member's last acknowledgement of a vote arrived.
  int64_t last_request_voted_at_us;
  // The highest decree that the member has accepted.
  uint64_t last_request_voted_decree;
  // The vote payload in the member's last acknowledgement.
  uint64_t last_vote_payload;
} rsl_health;

// How much each counter has grown since the previous call of rsl_machine_stats. Times are in microseconds.
typedef struct rsl_stats {
  // sizeof(rsl_stats).
  uint32_t struct_size;
  // Padding; always 0.
  uint32_t pad0;
  // The length of the period that these counters cover.
  uint64_t capture_time_us;
  // The increase of the current sequence number during the period.
  uint64_t decrees_executed;
  // The number of log reads: votes that were read back from the log, and files that were served on the
  // learn port.
  uint64_t log_reads;
  // The total bytes of the log reads.
  uint64_t log_read_bytes;
  // The total time of the log reads.
  uint64_t log_read_us;
  // Votes appended to the log.
  uint64_t log_writes;
  // The total bytes of the log writes, rounded up to pages.
  uint64_t log_write_bytes;
  // The total time of the log writes.
  uint64_t log_write_us;
  // The total time from proposing each vote until a majority has accepted it.
  uint64_t voting_time_us;
  // The duration of the longest log read.
  uint32_t log_read_max_us;
  // The duration of the longest log write.
  uint32_t log_write_max_us;
  // The longest time from proposing a vote until a majority accepted it.
  uint32_t voting_time_max_us;
  // Padding; always 0.
  uint32_t pad1;
} rsl_stats;

// The state of the consensus protocol at one machine, for operators and tests. It is not part of the legacy
// API.
typedef struct rsl_engine_status {
  // sizeof(rsl_engine_status).
  uint32_t struct_size;
  // 0 inactive, 1 primary, 2 secondary, 3 preparing, 4 initializing.
  int32_t role;
  // The protocol version that the machine speaks now.
  int32_t version;
  // 1 while a checkpoint is being saved.
  int32_t is_saving;
  // The number of the current voting configuration.
  uint32_t configuration;
  // The configuration number as of the last executed decree.
  uint32_t state_configuration;
  // The highest configuration number known to be defunct (replaced by a later configuration).
  uint32_t defunct;
  // Configuration number of the newest accepted vote.
  uint32_t accepted_configuration;
  // Decree of the newest accepted vote.
  uint64_t accepted_decree;
  // Number of the ballot of the newest accepted vote.
  uint32_t accepted_ballot;
  // Number of the highest ballot promised.
  uint32_t promised_ballot;
  // The member id in the ballot of the newest accepted log entry.
  char accepted_member[RSL_MEMBER_ID_SIZE];
  // The member id in the highest ballot that this machine has promised.
  char promised_member[RSL_MEMBER_ID_SIZE];
  // The probable primary, taken from the member id in the newest accepted ballot. Empty if that member is
  // unknown.
  char current_primary[RSL_MEMBER_ID_SIZE];
  // Decree of the newest checkpoint; 0 = none.
  uint64_t checkpointed_decree;
  // Size of the newest checkpoint's file.
  uint64_t checkpoint_size;
  // The decree at which a checkpoint will be saved, or 0 if none is pending.
  uint64_t save_checkpoint_at;
  // The decree at which a checkpoint will be copied, or 0 if none is pending.
  uint64_t copy_checkpoint_at;
} rsl_engine_status;

// A log file that the machine serves to other members.
typedef struct rsl_log_file {
  // The first decree in the file, or 0 if the file holds no vote.
  uint64_t first;
  // The last decree in the file.
  uint64_t last;
  // The total size of the records in the file (log entries and other logged messages), in bytes.
  uint64_t len;
} rsl_log_file;

// Result of the stream functions: a Win32 error number, on every platform.
typedef uint32_t rsl_win32;

// Writes the application's state; the writer is valid during the call.
typedef void (RSL_CALL *rsl_save_fn)(void *ctx, struct rsl_writer *writer);

// Success. If the call submitted a request, the request was accepted, and its cookie comes back exactly
// once.
#define RSL_OK 0

// This replica has not yet executed the decree that the fast read needs.
#define RSL_FAST_READ_STALE 1

// This replica is not the primary. If a request is aborted with this code, the outcome of the request is
// unknown.
#define RSL_NOT_PRIMARY 2

// The replica is draining its requests, or is shutting down.
#define RSL_SHUTTING_DOWN 3

// The set is already bootstrapped: this replica has seen a primary from an earlier bootstrap.
#define RSL_ALREADY_BOOTSTRAPPED 4

// The bootstrap did not produce a primary in time, or cannot succeed.
#define RSL_BOOTSTRAP_FAILED 5

// An argument is well-formed but unusable, such as an empty or oversized request, or an invalid member set.
#define RSL_INVALID_PARAMETER 6

// The request queue has reached its size limit; try again later.
#define RSL_QUEUE_FULL 100

// A request that was submitted with `rsl_machine_forward` did not reach a primary, and will never be
// executed.
#define RSL_NOT_FORWARDED 101

// An argument is NULL, out of range or malformed.
#define RSL_E_ARGUMENT (-1)

// The machine is in the wrong state for this call: it is not initialised, was unloaded, or is already
// running.
#define RSL_E_STATE (-2)

// The call was made from a callback, and would deadlock by waiting for that callback.
#define RSL_E_REENTRANT (-3)

// The buffer is too small. The call has stored the required number of elements in its count argument.
#define RSL_E_BUFFER_TOO_SMALL (-4)

// A struct_size is invalid, or the caller uses a field that this library does not know.
#define RSL_E_ABI (-5)

// The configuration is refused.
#define RSL_E_CONFIG (-6)

// A file operation failed.
#define RSL_E_IO (-7)

// Files are damaged, or the application refused to load every saved state.
#define RSL_E_CORRUPT (-8)

// A port cannot be listened on.
#define RSL_E_NETWORK (-9)

// TLS was requested, but cannot be set up.
#define RSL_E_TLS (-10)

// There is no such member or checkpoint.
#define RSL_E_NOT_FOUND (-11)

// An argument exceeds a size limit.
#define RSL_E_TOO_LARGE (-12)

// A callback reported failure.
#define RSL_E_CALLBACK (-13)

// Win32: the operation succeeded.
#define RSL_WIN32_OK 0

// Win32: the file is not there.
#define RSL_WIN32_FILE_NOT_FOUND 2

// Win32: the directory is not there.
#define RSL_WIN32_PATH_NOT_FOUND 3

// Win32: access is denied.
#define RSL_WIN32_ACCESS_DENIED 5

// Win32: the stream is closed.
#define RSL_WIN32_INVALID_HANDLE 6

// Win32: no memory.
#define RSL_WIN32_OUT_OF_MEMORY 14

// Win32: the data is damaged.
#define RSL_WIN32_CRC 23

// Win32: the file is in use by somebody else.
#define RSL_WIN32_SHARING_VIOLATION 32

// Win32: the end of the stream.
#define RSL_WIN32_HANDLE_EOF 38

// Win32: the file is there already.
#define RSL_WIN32_FILE_EXISTS 80

// Win32: a parameter is wrong.
#define RSL_WIN32_INVALID_PARAMETER 87

// Win32: the disk is full.
#define RSL_WIN32_DISK_FULL 112

// Win32: the buffer is too small.
#define RSL_WIN32_INSUFFICIENT_BUFFER 122

// Win32: the name is too long.
#define RSL_WIN32_NAME_TOO_LONG 206

// Win32: the device failed.
#define RSL_WIN32_IO_DEVICE 1117

#ifdef __cplusplus
extern "C" {
#endif // __cplusplus

// Sets the primary cookie, which this machine sends with its Prepare message and its log entries. Call this
// only inside `can_become_primary`. A later call replaces the cookie. The bytes are copied.
rsl_status RSL_CALL rsl_cookie_sink_set(struct rsl_cookie_sink *sink, const void *data, uint32_t len);

// Returns the ABI version of the library, as `major << 16 | minor`. A caller should compare it with the
// version that the caller was compiled for, and refuse to run if the library's major version differs or its
// minor version is lower.
uint32_t RSL_CALL rsl_abi_version(void);

// Returns the size of a struct, so that callers can test their own definitions. `which` selects the struct:
// 0 rsl_node, 1 rsl_member_view, 2 rsl_config, 3 rsl_health, 4 rsl_stats, 5 rsl_callbacks, 6 rsl_spawn, 7
// rsl_log_record, 8 rsl_init_params, 9 rsl_exit_policy, 10 rsl_engine_status, 11 rsl_log_file. For any other
// value, the result is 0.
uint64_t RSL_CALL rsl_struct_size(int32_t which);

// Fills `config` with the legacy defaults, and sets `working_dir` to NULL. The caller must set `struct_size`
// first.
rsl_status RSL_CALL rsl_config_defaults(struct rsl_config *config);

// Installs logging and notifications. A later call replaces the settings. The call is optional: without it,
// the diagnostic log goes to standard error. The library copies the strings in `params`, and keeps the
// function pointers.
//
// Errors: RSL_E_IO when the log files cannot be opened: nothing is logged then, but notifications are still
// delivered.
rsl_status RSL_CALL rsl_init(const struct rsl_init_params *params);

// Sets whether log entries of the levels Warning, Error and Alert are also passed to the notify function (1)
// or not (0), regardless of the log's destination. The entry's fields become the message. The notify
// function may then run on any thread of the library, and blocks that thread. The setting applies to the
// whole process, and may be changed at any time.
void RSL_CALL rsl_notify_warnings(int32_t yes);

// Turns the diagnostic log off until the next rsl_init. If all machines have stopped, it also stops all
// threads of the library. When called from a log, notify or exit-policy callback, it only logs an error.
void RSL_CALL rsl_shutdown(void);

// Sets the exit policy, which is asked before the library ends the process; NULL removes it. The struct is
// copied.
rsl_status RSL_CALL rsl_set_exit_policy(const struct rsl_exit_policy *policy_or_null);

// Sets how a failed assertion ends the process. With 1, the default, it exits with code 1. With 0, it
// aborts, so that the system can write a dump; on Windows it raises exception 1653.
void RSL_CALL rsl_set_minidump_enabled(int32_t on);

// Machines that are initialised from now on listen on all addresses, and connect from any address. This
// cannot be undone.
void RSL_CALL rsl_enable_listen_on_all_ips(void);

// Microseconds since the system has started, on a monotonic clock.
uint64_t RSL_CALL rsl_tick_count_us(void);

// Computes the 64-bit checksum of `data`, with the algorithm that protects messages, log entries and
// checkpoints. Returns 0 if data is NULL and len is not 0.
uint64_t RSL_CALL rsl_checksum(const void *data, size_t len);

// Copies the message for the last negative result on this thread into buffer. RSL_INVALID_PARAMETER has a
// message too. The message is truncated to fit, and NUL-terminated. Returns its full length
// without the NUL.
size_t RSL_CALL rsl_last_error(char *buffer, size_t cap);

// Ends the process in the same way as a failed assertion of the library. It writes a log entry, sends a
// notification, prints a line on standard output, calls the exit policy, and exits with code 1. Use it if
// the caller cannot continue, for example after a callback has caught an exception. It does not return.
void RSL_CALL rsl_fatal(const char *what);

// Lets a language binding write an entry to the log. level: 0 Debug, 1 Info, 3 Warning, 4 Error; others are
// taken as Error.
rsl_status RSL_CALL rsl_log(int32_t level, const char *title);

// Runs the built-in resolver, which looks up the node's host name unless the node already has an address.
// Returns RSL_E_NOT_FOUND if no address is found, or if the node has no port. If the first address is an
// IPv6 address, the call succeeds and `ip` stays 0.
rsl_status RSL_CALL rsl_resolve_node(struct rsl_node *node);

// Protects all connections from now on: packets, log and checkpoint transfers. Accepts peers whose
// certificate has one of the two thumbprints (40 hexadecimal digits, or 64 of SHA-256), and presents the
// first of these certificates that is available locally with its private key. Passing NULL for both
// thumbprints turns TLS off, unless accepted certificate subjects are configured.
//
// RSL_E_TLS: a thumbprint is malformed, or no usable certificate matches a thumbprint. Earlier settings stay
// in force; if there are none, every connection is refused and no machine starts until a call succeeds.
rsl_status RSL_CALL rsl_tls_set_thumbprints(const char *a_or_null,
                                            const char *b_or_null,
                                            int32_t validate_chain,
                                            int32_t check_revocation);

// Accepts peers by the subject and the issuer of their certificate. For each subject, a `parents` argument
// lists the thumbprints of the allowed issuers, separated by semicolons. A subject without such a list is
// rejected. If consider_whitelist is set, peers that match rsl_tls_set_thumbprints are accepted too. The
// result codes are the same as for rsl_tls_set_thumbprints.
rsl_status RSL_CALL rsl_tls_set_subjects(const char *subject_a_or_null,
                                         const char *parents_a_or_null,
                                         const char *subject_b_or_null,
                                         const char *parents_b_or_null,
                                         int32_t consider_whitelist);

// Sets where certificates and private keys are: dir:/path or file:/path. The default is the environment
// variable RSL_TLS_CERTS, or else /etc/rsl/certs. Returns `RSL_E_TLS` if TLS is on and the source has no
// suitable certificate.
rsl_status RSL_CALL rsl_tls_set_certificate_source(const char *source);

// Enables stricter checks of peers, which are off by default. With member_names, a member's certificate must
// contain the alternative name URI:rsl:member:ID, so that a stolen certificate cannot impersonate another
// member. With end_refused, a change of the TLS settings closes the connections whose peers are no longer
// accepted.
void RSL_CALL rsl_tls_set_checks(int32_t member_names, int32_t end_refused);

// Returns 1 if connections are protected by TLS.
int32_t RSL_CALL rsl_tls_is_enabled(void);

// Creates a machine, without starting it. The `callbacks` struct is copied, and `ctx` is passed to every
// callback. Release the machine with rsl_machine_destroy. The create, initialize and destroy functions of
// one machine must not run at the same time.
rsl_status RSL_CALL rsl_machine_create(const struct rsl_callbacks *callbacks, void *ctx, struct rsl_machine **out);

// Starts the machine: restores its state from the working directory, listens, and joins the set. The call
// blocks during the whole restore, and runs the restore's callbacks on this thread. It may also block for
// minutes if a port is in use.
//
// If members is given, it becomes configuration 1 of a directory that has no configuration yet. If members
// is NULL, the machine waits to be bootstrapped, which needs version 4 or later. self is this node; version
// is 1..6. spawn creates the threads that run callbacks; NULL selects native threads with the default stack
// of the process. After a failure everything is released and the machine can be initialised again.
//
// Errors: RSL_E_STATE when the machine is already running, RSL_E_REENTRANT inside a callback of this
// machine, RSL_E_CALLBACK after rsl_cancel_call, RSL_E_CONFIG, RSL_E_IO, RSL_E_CORRUPT, RSL_E_NETWORK,
// RSL_E_TLS; RSL_INVALID_PARAMETER when members or self cannot be used.
rsl_status RSL_CALL rsl_machine_initialize(struct rsl_machine *machine,
                                           const struct rsl_config *config,
                                           const struct rsl_member_view *members_or_null,
                                           const struct rsl_node *self_node,
                                           int32_t version,
                                           int32_t serialize_fast_reads,
                                           const struct rsl_spawn *spawn_or_null,
                                           int32_t independent_heartbeat);

// Executes the decrees that a directory's logs show to be committed, up to decree `max_seq`. The replay
// opens no port, starts no thread and writes nothing. Its callbacks run on this thread: load_state,
// execution without cookies, notify_configuration_changed. rsl_machine_current_sequence and
// rsl_machine_get_configuration report afterwards where the replay ended. The machine is not running after a
// replay. With max_seq 0 nothing is done.
//
// Errors: RSL_E_STATE, RSL_E_REENTRANT and RSL_E_CALLBACK as for rsl_machine_initialize; RSL_E_CORRUPT when
// the files do not allow a replay.
rsl_status RSL_CALL rsl_machine_replay(struct rsl_machine *machine, const char *directory, uint64_t max_seq);

// Replays the log as `rsl_machine_replay` does, and then saves the state in the directory `checkpoint_dir`.
// The checkpoint is labelled with the decree `checkpoint_seq`, regardless of which decree the state has
// actually reached.
//
// Errors: RSL_E_ARGUMENT when checkpoint_seq is 0 or checkpoint_dir is the replayed directory, RSL_E_IO when
// the checkpoint cannot be written.
rsl_status RSL_CALL rsl_machine_replay_to_checkpoint(struct rsl_machine *machine,
                                                     const char *directory,
                                                     uint64_t max_seq,
                                                     uint64_t checkpoint_seq,
                                                     const char *checkpoint_dir);

// Returns 1 from the end of a successful rsl_machine_initialize until the machine has stopped. Returns 0
// otherwise, and also while the library is ending the process.
int32_t RSL_CALL rsl_machine_is_running(const struct rsl_machine *machine);

// Adopts the initial member set, sends it to the members, and waits until a primary is elected. The timeout
// is timeout_sec, but at least one second. The machine keeps the member set even after a timeout.
//
// Errors: RSL_INVALID_PARAMETER, RSL_ALREADY_BOOTSTRAPPED, RSL_BOOTSTRAP_FAILED, RSL_E_STATE,
// RSL_E_REENTRANT.
rsl_status RSL_CALL rsl_machine_bootstrap(struct rsl_machine *machine,
                                          const struct rsl_member_view *members,
                                          uint32_t timeout_sec);

// Pauses the machine, and waits until it handles no more messages and timers; execution and fast reads
// continue. This is for tests. It has no effect if the machine is already paused.
rsl_status RSL_CALL rsl_machine_pause(struct rsl_machine *machine);

// Resumes a paused machine. It has no effect if the machine is not paused.
rsl_status RSL_CALL rsl_machine_resume(struct rsl_machine *machine);

// Changes a setting by name, for example "election_delay" to "3 s". docs/SETTINGS.md lists the names. The
// value applies to every later `rsl_machine_initialize` of this machine, and overrides the value in
// `rsl_config`. An environment variable such as `RSL_ELECTION_DELAY` overrides both.
//
// Errors: RSL_E_CONFIG when no setting has the name, or the value does not suit it.
rsl_status RSL_CALL rsl_machine_set(struct rsl_machine *machine, const char *name, const char *value);

// Makes every later rsl_machine_initialize of this machine use the defaults for new services (see
// docs/SETTINGS.md). They are overridden by rsl_machine_set, by the environment, and by any value in
// rsl_config that differs from its legacy default. Use this only in sets without legacy members.
//
// These defaults change the contract of the callbacks, so a ported service should call
// rsl_machine_use_fast_defaults instead. The process still ends after a handover or the copy of a
// checkpoint, unless you set reload_in_place.
rsl_status RSL_CALL rsl_machine_use_new_service_defaults(struct rsl_machine *machine);

// Like rsl_machine_use_new_service_defaults, but for a ported service. It applies only the defaults that
// speed up writes and fail-overs without changing any callback's contract (see docs/FFI.md). Use it only in
// sets without legacy members. If the service's own leases depend on the election delay, set election_delay
// with rsl_machine_set, which keeps fast_failover off.
rsl_status RSL_CALL rsl_machine_use_fast_defaults(struct rsl_machine *machine);

// Declares that the application persists its own state on disk. This applies to every later
// rsl_machine_initialize, and a NULL function switches back to a state in memory. All members of a set must
// use the same mode. The application stores a decree's requests and rsl_machine_current_sequence in one
// transaction, and commits it in after_execute. The callbacks change as follows:
//
// - load_state without a reader means "continue with what is committed", and only later decrees are
//   executed. A start fails when the state is ahead of the log.
// - try_save_state is called only for a member that needs the whole state, and for a backup.
// - load_state with a reader replaces the state. It may also be called while the machine runs, on the thread
//   that executes requests. Unless the whole load is one transaction, first store `UINT64_MAX` ("half
//   loaded") as the sequence number. In either case, store the result of `rsl_reader_sequence` last.
//
// The state of another set is recognized only with rsl_machine_set_state_on_disk_with_id.
//
// Errors: RSL_E_STATE while the machine starts or runs.
rsl_status RSL_CALL rsl_machine_set_state_on_disk(struct rsl_machine *machine,
                                                  rsl_make_durable_fn make_durable,
                                                  void *ctx);

// Like `rsl_machine_set_state_on_disk`, but the application also stores the id of the set, from
// `rsl_machine_get_set_id`. It must write that id in every transaction that stores a sequence number. A
// start then fails when the state belongs to another set. If both functions are called, the later call wins.
//
// Errors: RSL_E_STATE while the machine starts or runs.
rsl_status RSL_CALL rsl_machine_set_state_on_disk_with_id(struct rsl_machine *machine,
                                                          rsl_make_durable_with_id_fn make_durable,
                                                          void *ctx);

// Stops the machine. Committed decrees are executed, waiting requests are aborted with `RSL_SHUTTING_DOWN`,
// `shut_down` is called, all threads end, and the ports close. The aborts and `shut_down` run on this
// thread. If the machine was initialised without `rsl_spawn`, the process then exits with code 0, unless the
// exit policy prevents that.
//
// The call normally waits for all these steps. It returns without waiting if it is made from a callback of
// this machine, or from a callback of a machine that this machine is unloading. It does nothing if the
// machine is not running. The machine may be initialised again.
//
// Errors: `RSL_E_CALLBACK` after `rsl_cancel_call`.
rsl_status RSL_CALL rsl_machine_unload(struct rsl_machine *machine);

// Unloads every machine of the process as rsl_machine_unload does; the process ends after the last of them.
// After rsl_cancel_call the remaining machines keep running.
void RSL_CALL rsl_unload_all(void);

// Ends this machine alone, because the application cannot continue: it logs the reason, aborts waiting
// requests, and calls shut_down. The process continues, and the machine may be initialised again. If the
// machine is starting, the start fails instead. Never waits.
//
// Call it inside the callback that fails, and return from that callback as usual. The decree gets no further
// execute_replicated and no after_execute; the non-NULL cookies of its remaining requests come back in
// `abort_request`. After a restart, the decree is executed again.
//
// Errors: RSL_E_STATE.
rsl_status RSL_CALL rsl_machine_fail(struct rsl_machine *machine, const char *reason_or_null);

// Releases a machine. If the machine is running, it is stopped first. The usual shutdown callbacks run, but
// the process does not end. Inside a callback of this machine, the call acts like rsl_machine_abandon. NULL
// is allowed.
void RSL_CALL rsl_machine_destroy(struct rsl_machine *machine);

// Releases a machine without starting any further callback, not even shut_down. Use it when ctx is about to
// become invalid, as in a destructor. A running machine is stopped without ending the process, and the call
// waits up to a second for it to stop. NULL is allowed.
void RSL_CALL rsl_machine_abandon(struct rsl_machine *machine);

// Cancels the library call that is running the current callback on this thread. Use it in a callback that
// cannot continue, for example after an exception. It applies to rsl_machine_initialize,
// rsl_machine_replay*, rsl_machine_copy_state and unloading. The cancelled call runs no further callback of
// the machine, releases its resources, and returns RSL_E_CALLBACK. A cancelled unload does not end the
// process. reason may be any value, and is returned by rsl_take_cancel_reason.
//
// Errors: RSL_E_STATE when this thread is in no such call, or the call has already been cancelled.
rsl_status RSL_CALL rsl_cancel_call(void *reason);

// Returns the reason of the last rsl_cancel_call on this thread, and clears it. Returns NULL if there is
// none.
void *RSL_CALL rsl_take_cancel_reason(void);

// Sets the exit policy for this machine, which the library consults before the machine ends the process. It
// overrides rsl_set_exit_policy, and NULL removes the override. Failed assertions always use the
// process-wide policy. The struct is copied.
rsl_status RSL_CALL rsl_machine_set_exit_policy(struct rsl_machine *machine,
                                                const struct rsl_exit_policy *policy_or_null);

// Sets `*notify` as the callback for notifications that this thread raises. The callback receives the
// `notify_ctx` that was passed to `rsl_init`. If `*notify` is NULL, the thread uses the callback from
// `rsl_init` again. On return, *notify holds the previous function.
rsl_status RSL_CALL rsl_swap_thread_notify(rsl_notify_fn *notify);

// Unregisters `notify`, if it is the notification callback that was passed to `rsl_init`. Logging continues.
// The call waits up to 2 s for notifications in progress.
void RSL_CALL rsl_remove_notify(rsl_notify_fn notify);

// Submits a request. This function never blocks, runs no callback, and copies the bytes. The cookie may have
// any value. After `RSL_OK`, the cookie comes back in exactly one call of `execute_replicated` or
// `abort_request`. After any other result, no callback receives it.
//
// Errors: RSL_INVALID_PARAMETER when the request is empty or too large, RSL_NOT_PRIMARY, RSL_SHUTTING_DOWN,
// RSL_QUEUE_FULL, RSL_E_STATE, RSL_E_TOO_LARGE.
rsl_status RSL_CALL rsl_machine_replicate(struct rsl_machine *machine,
                                          const void *request,
                                          size_t len,
                                          void *cookie,
                                          uint32_t flags);

// Submits a request on any machine of the set. The request is forwarded to the primary, which must not be a
// legacy member. During elections, the request waits for up to `timeout_ms`. It is executed once at most.
// Never blocks, never calls back. The bytes are copied. After RSL_OK the cookie comes back on this machine,
// in exactly one execute_replicated or abort_request. A request that is aborted with RSL_NOT_FORWARDED or
// RSL_QUEUE_FULL is never executed. After RSL_NOT_PRIMARY or RSL_SHUTTING_DOWN, it may still be executed,
// without its cookie.
//
// Errors: RSL_INVALID_PARAMETER when the request is empty or too large, RSL_NOT_FORWARDED while a state on
// disk is being copied, RSL_SHUTTING_DOWN, RSL_QUEUE_FULL, RSL_E_STATE, RSL_E_TOO_LARGE.
rsl_status RSL_CALL rsl_machine_forward(struct rsl_machine *machine,
                                        const void *request,
                                        size_t len,
                                        void *cookie,
                                        uint32_t timeout_ms);

// Submits a fast read that needs the state of decree max_seen or later. If that decree is not executed yet
// and timeout_ms is 0, the read is rejected at once. This function runs no callback, and copies the bytes.
// After RSL_OK, the cookie comes back in exactly one call of execute_fast_read or abort_request.
//
// Errors: RSL_FAST_READ_STALE, RSL_INVALID_PARAMETER when the request is empty or too large,
// RSL_SHUTTING_DOWN, RSL_QUEUE_FULL, RSL_E_STATE, RSL_E_TOO_LARGE.
rsl_status RSL_CALL rsl_machine_fast_read(struct rsl_machine *machine,
                                          uint64_t max_seen,
                                          const void *request,
                                          size_t len,
                                          void *cookie,
                                          uint32_t timeout_ms);

// Submits a read that sees every request that any machine of the set answered before this call. To ensure
// this, the machine asks a majority, but writes nothing to the log. This function runs no callback, and
// copies the bytes. After `RSL_OK`, the cookie comes back exactly once: in `execute_fast_read`, or in
// `abort_request` if `timeout_ms` expires.
//
// Errors: RSL_INVALID_PARAMETER when the request is empty or too large, RSL_SHUTTING_DOWN, RSL_QUEUE_FULL,
// RSL_E_STATE, RSL_E_TOO_LARGE.
rsl_status RSL_CALL rsl_machine_consistent_read(struct rsl_machine *machine,
                                                const void *request,
                                                size_t len,
                                                void *cookie,
                                                uint32_t timeout_ms);

// Proposes another member set. It first waits up to a second for the added members to answer, and up to
// three seconds in all if one of them has an empty directory. After RSL_OK the cookie comes back in exactly
// one notify_configuration_changed or abort_change_configuration. That cookie stays in this process; data
// that peers should see goes into the configuration cookie in `members`.
//
// Errors: RSL_INVALID_PARAMETER when the set cannot be used, RSL_NOT_PRIMARY, RSL_SHUTTING_DOWN,
// RSL_E_STATE.
rsl_status RSL_CALL rsl_machine_change_configuration(struct rsl_machine *machine,
                                                     const struct rsl_member_view *members,
                                                     void *cookie);

// Starts a thread that copies a checkpoint from a peer. The peer's checkpoint must be at least as new as the
// local one. After RSL_OK, state_copied is called exactly once with this cookie.
//
// Errors: RSL_SHUTTING_DOWN, RSL_E_STATE.
rsl_status RSL_CALL rsl_machine_copy_state(struct rsl_machine *machine, void *cookie);

// Asks the machine to start one election. If a checkpoint or the execution of committed decrees prevents
// that, the machine keeps trying for up to an election delay.
rsl_status RSL_CALL rsl_machine_attempt_promotion(struct rsl_machine *machine);

// Makes the machine step down as primary. Once a majority has accepted that, the machine shuts down and the
// process ends with code 0, unless the exit policy says otherwise. The call is ignored if the machine is not
// primary, the protocol version is below 5, or no other member can take over.
rsl_status RSL_CALL rsl_machine_relinquish_primary(struct rsl_machine *machine);

// Sets the election delay. The new value applies the next time the election timer is set. A value of 0 means
// 100 ms.
rsl_status RSL_CALL rsl_machine_change_election_delay(struct rsl_machine *machine, uint32_t seconds);

// Sets whether the machine may save checkpoints. Pass 0 to suspend saving. The setting does not survive a
// restart.
rsl_status RSL_CALL rsl_machine_allow_save_state(struct rsl_machine *machine, int32_t yes);

// Sets the vote payload that this machine sends with its acknowledgements, from the next acknowledgement on.
rsl_status RSL_CALL rsl_machine_set_vote_payload(struct rsl_machine *machine, uint64_t payload);

// Sets whether the machine answers messages. This applies only with RSL_CFG_GLOBAL_ACCEPT_FLAG.
rsl_status RSL_CALL rsl_machine_set_accept_messages(struct rsl_machine *machine, int32_t accept);

// Returns the last executed decree, or 0 before initialization. Inside execute_replicated, it returns the
// decree that is being executed. It never blocks.
uint64_t RSL_CALL rsl_machine_current_sequence(const struct rsl_machine *machine);

// Writes the id of the set to set_id. The id is all zeroes before initialize, in a replay, and until the
// members have agreed on one. Every callback may call this function, also during the start. Logs and tools
// show the bytes in this order, in hexadecimal.
rsl_status RSL_CALL rsl_machine_get_set_id(const struct rsl_machine *machine, uint8_t *set_id);

// Returns the last decree that this machine knows to be committed, or 0 before initialization. It never
// blocks.
uint64_t RSL_CALL rsl_machine_highest_passed_sequence(const struct rsl_machine *machine);

// Returns 1 if the machine is a stable primary or a stable secondary. It never blocks.
int32_t RSL_CALL rsl_machine_is_stable(const struct rsl_machine *machine);

// Returns 1 if a committed decree is waiting for execution or is being executed. It never blocks.
int32_t RSL_CALL rsl_machine_has_pending_execution(const struct rsl_machine *machine);

// Fills in the node that is probably primary, with its effective learn port. This is only a hint, taken from
// the newest accepted ballot. If the primary is unknown, the node has an empty id.
rsl_status RSL_CALL rsl_machine_current_primary(struct rsl_machine *machine, struct rsl_node *out);

// Returns the members and the number of the last executed configuration. Before bootstrap, the set is empty
// and the number is 0. Release the set with rsl_member_set_free.
rsl_status RSL_CALL rsl_machine_get_configuration(struct rsl_machine *machine,
                                                  struct rsl_member_set **out,
                                                  uint32_t *number_or_null);

// On a primary, fills the array with the health of each member: first the peers in the order of the
// configuration, then the primary itself. Any other machine reports no members. The caller sets
// `struct_size` in the first element, and that size is used as the distance between the elements. *count
// always gets the number of members.
//
// Errors: RSL_E_BUFFER_TOO_SMALL when cap is less than *count; the array then has the first cap members.
rsl_status RSL_CALL rsl_machine_replicas_health(struct rsl_machine *machine,
                                                struct rsl_health *array,
                                                size_t cap,
                                                size_t *count);

// Fills in the health of one member, as the primary sees it. The member may be the primary itself.
//
// Errors: RSL_E_NOT_FOUND when the machine is not primary, or does not know the member.
rsl_status RSL_CALL rsl_machine_replica_health(struct rsl_machine *machine,
                                               const char *member_id,
                                               struct rsl_health *out);

// Fills in how much the machine's counters have grown since the previous call.
rsl_status RSL_CALL rsl_machine_stats(struct rsl_machine *machine, struct rsl_stats *out);

// Fills `out` with the state of the consensus protocol at this machine. This function is not part of the
// legacy API.
rsl_status RSL_CALL rsl_machine_engine_status(struct rsl_machine *machine, struct rsl_engine_status *out);

// Fills the array with the log files that are still needed for a restart or by a lagging member, oldest
// first. *count is always set to the number of files. This function is not part of the legacy API.
//
// Errors: RSL_E_BUFFER_TOO_SMALL when cap is less than *count.
rsl_status RSL_CALL rsl_machine_log_files(struct rsl_machine *machine,
                                          struct rsl_log_file *array,
                                          size_t cap,
                                          size_t *count);

// The number of members.
size_t RSL_CALL rsl_member_set_count(const struct rsl_member_set *set);

// Returns the member at index, or NULL if index is past the end. The pointer is valid as long as the set
// lives.
const struct rsl_node *RSL_CALL rsl_member_set_node(const struct rsl_member_set *set, size_t index);

// Returns the configuration cookie and its length, or NULL and 0 if there is none. The pointer is valid as
// long as the set lives. len may be NULL.
const void *RSL_CALL rsl_member_set_cookie(const struct rsl_member_set *set, uint32_t *len_or_null);

// Frees a list of members that the library has returned. NULL is allowed.
void RSL_CALL rsl_member_set_free(struct rsl_member_set *set);

// Copies the metrics of all machines into buffer, in the text format of Prometheus. The text is truncated to
// fit, and NUL-terminated. Returns the full length without the NUL, which can grow from call to call. Waits
// at most a second for machines that are busy.
size_t RSL_CALL rsl_metrics(char *buffer, size_t cap);

// Serves GET /metrics, /healthz and /readyz over HTTP at `address`, such as 127.0.0.1:9464, until the next
// call; NULL stops the server. Port 0 chooses a free port, which is written to `port`. There is no
// authentication.
//
// Errors: RSL_E_IO when the address cannot be used: nothing is served then.
rsl_status RSL_CALL rsl_metrics_listen(const char *address_or_null, uint16_t *port_or_null);

// Opens a checkpoint file for reading, without a machine. Release the reader with rsl_reader_close.
//
// Errors: ERROR_CRC if the file cannot be opened or is not a checkpoint, ERROR_INVALID_PARAMETER if the path
// exceeds 65534 bytes.
rsl_win32 RSL_CALL rsl_reader_open(const char *path, struct rsl_reader **out);

// Releases a reader that rsl_reader_open made. Never pass a reader from load_state. NULL is allowed.
void RSL_CALL rsl_reader_close(struct rsl_reader *reader);

// Reads up to want bytes of state. Sets *data to a buffer that the caller may modify, and *got to the number
// of bytes. A read stops at the end of a block or after 4 MiB, so call again for the rest. Pointers into the
// five most recent blocks stay valid until the reader is released. In a file without blocks, pieces of about
// 4 MiB count as blocks.
//
// If `got` is NULL, a read from a file without blocks returns either all want bytes or ERROR_HANDLE_EOF.
//
// Errors: ERROR_HANDLE_EOF at the end, ERROR_CRC for a damaged block. In both cases *got is 0, and *data is
// unchanged.
rsl_win32 RSL_CALL rsl_reader_data_pointer(struct rsl_reader *reader,
                                           uint64_t want,
                                           const void **data,
                                           uint64_t *got_or_null);

// Copies up to `want` bytes of the state to the buffer `into`. In all other respects, it behaves like
// `rsl_reader_data_pointer`.
rsl_win32 RSL_CALL rsl_reader_read(struct rsl_reader *reader, void *into, uint64_t want, uint64_t *got_or_null);

// Skips count bytes, and verifies the blocks that it passes. If count reaches past the end, it stops at the
// end with ERROR_HANDLE_EOF.
rsl_win32 RSL_CALL rsl_reader_skip(struct rsl_reader *reader, uint64_t count);

// Moves to an offset between 0 and the size of the state. For a larger offset, it moves to the end and
// returns ERROR_HANDLE_EOF.
rsl_win32 RSL_CALL rsl_reader_seek(struct rsl_reader *reader, uint64_t offset);

// The offset of the next read, in bytes from the start of the application's state.
uint64_t RSL_CALL rsl_reader_tell(const struct rsl_reader *reader);

// The size of the state in bytes.
uint64_t RSL_CALL rsl_reader_size(const struct rsl_reader *reader);

// Returns the last decree that is included in the reader's state. This differs from
// rsl_machine_current_sequence while load_state is loading a copy of a state on disk.
uint64_t RSL_CALL rsl_reader_sequence(const struct rsl_reader *reader);

// The path of the file. The pointer is valid as long as the reader lives.
const char *RSL_CALL rsl_reader_path(const struct rsl_reader *reader);

// Creates a writer for a new checkpoint at path, and overwrites any existing file. The header is copied from
// the reader `like`, which must come from rsl_reader_open. The file becomes a valid checkpoint only after
// rsl_writer_finish. Release the writer with rsl_writer_free.
//
// Errors: `ERROR_ACCESS_DENIED` for a reader from `load_state`, `ERROR_SHARING_VIOLATION` if `path` is the
// reader's own file.
rsl_win32 RSL_CALL rsl_writer_create_like(struct rsl_reader *like, const char *path, struct rsl_writer **out);

// Appends any number of bytes of the application's state to the checkpoint. After an error, the whole
// checkpoint fails. Returns `ERROR_INVALID_HANDLE` if the writer is closed.
rsl_win32 RSL_CALL rsl_writer_write(struct rsl_writer *writer, const void *data, uint64_t len);

// Declares that nothing more will be written. May be repeated, and need not be called. Returns the error
// that has made the writer fail, if any.
rsl_win32 RSL_CALL rsl_writer_close(struct rsl_writer *writer);

// Makes the checkpoint fail as if a write had failed, so no file appears. Call this if the application
// cannot write its whole state.
rsl_win32 RSL_CALL rsl_writer_abandon(struct rsl_writer *writer);

// Completes a file that rsl_writer_create_like has created, which makes the file a checkpoint. `path` must
// be the path that the writer was created with. After an error, rsl_writer_free removes the file.
rsl_win32 RSL_CALL rsl_writer_finish(struct rsl_writer *writer, const char *path);

// Releases a writer that `rsl_writer_create_like` has created. The writer's file is deleted unless
// `rsl_writer_finish` was called. Never pass a writer from `try_save_state`. NULL is allowed.
void RSL_CALL rsl_writer_free(struct rsl_writer *writer);

// Writes the checkpoint `<dir>/<last_seq>.codex`. last_seq is the last executed decree, and must be above 0.
// configuration_number is the configuration at that decree. In protocol versions 1 and 2, the members are
// ignored and may be NULL. The function calls save once, on this thread. The file appears only when it is
// complete.
//
// Errors: RSL_E_ARGUMENT, RSL_INVALID_PARAMETER when the members cannot be used, RSL_E_IO.
rsl_status RSL_CALL rsl_checkpoint_save(const char *dir,
                                        int32_t version,
                                        uint64_t last_seq,
                                        uint32_t configuration_number,
                                        const struct rsl_member_view *members_or_null,
                                        rsl_save_fn save,
                                        void *ctx);

// Replaces the members in a checkpoint file, and keeps the application's state. Pass 3 or 4 as version_or_0
// to set the file's protocol version. Pass 0 to keep the current version, which must be at least 3. The file
// is replaced only when the new file is complete.
//
// Errors: RSL_INVALID_PARAMETER when the members cannot be used in that version, RSL_E_CORRUPT, RSL_E_IO.
rsl_status RSL_CALL rsl_checkpoint_set_members(const char *path,
                                               int32_t version_or_0,
                                               const struct rsl_member_view *members);

// Reads the members and the configuration cookie from a checkpoint file. Release the result with
// rsl_member_set_free.
//
// Errors: RSL_E_CORRUPT, also for a file that is not there; RSL_INVALID_PARAMETER for a checkpoint older
// than version 3.
rsl_status RSL_CALL rsl_checkpoint_get_members(const char *path, struct rsl_member_set **out);

// Copies the path of the highest-numbered checkpoint in dir into buffer. The file's content is not checked.
//
// Errors: ERROR_INVALID_PARAMETER for a NULL argument or an empty dir, ERROR_PATH_NOT_FOUND,
// ERROR_FILE_NOT_FOUND, and ERROR_INSUFFICIENT_BUFFER if the path was truncated.
rsl_win32 RSL_CALL rsl_checkpoint_latest(const char *dir, char *buffer, size_t cap);

// Lets the member of a directory begin a new set, as `rsl init` does. A new service needs that at a majority
// of its founders. dir is the member directory: by default the sub-directory of working_dir that is named
// like the member id. If it is missing, it is created. The member may be running.
//
// Call this once, when a set is created, and never at every start: members that have lost their disks would
// then begin an empty set.
//
// Errors: RSL_E_STATE when the directory has a history or is not a member directory, RSL_E_IO. Since
// ABI 1.22.
rsl_status RSL_CALL rsl_init_directory(const char *dir);

// Allows a replica to vote although its directory is empty or has lost data, as `rsl vouch` does. dir holds
// its logs: by default the sub-directory of working_dir that is named like the member id. The replica may be
// running. It catches up from the members that answer, and then votes.
//
// Vouching is safe if the member has never voted. If it has voted, any acknowledged request that only
// unreachable members still have is lost. Those members must then not rejoin with their old files. So call
// this function only on an operator's command, never at every start.
//
// Errors: RSL_E_STATE when the directory's member is not waiting to vote, RSL_E_IO.
rsl_status RSL_CALL rsl_vouch(const char *dir);

#ifdef __cplusplus
}  // extern "C"
#endif  // __cplusplus

#pragma pack(pop)

#endif  /* RSL_C_H */
