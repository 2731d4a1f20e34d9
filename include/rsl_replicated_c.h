/* Replicated over bytes: the C ABI for new services. docs/SERVICES.md describes it, and rsl_replicated.h is its
 * C++ interface. It needs no rsl_init, and never ends the process.
 *
 * Rules for every function, unless its comment says otherwise:
 * - A status is RSL_OK, or a negative code whose text rsl_last_error has on the same thread. A NULL or malformed argument gives such
 *   a code and changes nothing.
 * - Input is borrowed for the call and copied. What a callback gets is valid until it returns. No exception may leave a callback.
 * - Any thread may call it, beside any other call. A callback that makes a call which could wait for it gets RSL_E_REENTRANT.
 * - A function with an rsl_done_fn does not block. If it returns RSL_OK, done is called exactly once, possibly before the function has
 *   returned, and otherwise never. Each replica has one thread for all its completions, so a completion must not wait for another
 *   one. A caller that gives up a read or a wait calls rsl_cancel_wait. Of any other call it ignores the completion.
 * - Strings are UTF-8 and end with a NUL.
 *
 * Generated from rsl-ffi by `cargo xtask header`. Do not edit. */

#ifndef RSL_REPLICATED_C_H
#define RSL_REPLICATED_C_H

#include <stddef.h>
#include <stdint.h>

#include "rsl_c.h"

#pragma pack(push, 8)

// The call has succeeded.
#define RSL_OUTCOME_OK 0

// This member does not lead. The outcome names the leader, if one is known.
#define RSL_OUTCOME_NOT_LEADER 1

// No leader accepted the command before the timeout, or this member has no state yet.
#define RSL_OUTCOME_NOT_TAKEN 2

// The request was rejected because too many requests are already waiting.
#define RSL_OUTCOME_BUSY 3

// The command was rejected: it is too large, its idempotency key or the key's retention time is invalid, or
// an operator has ordered the command to be skipped.
#define RSL_OUTCOME_INVALID 4

// The command cannot be used yet. Some member lacks the service version that the command needs.
#define RSL_OUTCOME_TOO_EARLY 5

// The replica has ended, or is being stopped.
#define RSL_OUTCOME_STOPPED 6

// The outcome is unknown: the command may have been applied, or may be applied later. A repeat with the same
// request number, or with the same key within its retention, is safe and can find that out.
#define RSL_OUTCOME_UNKNOWN 7

// A later request of the same client has been applied, so the answer to this request is no longer stored.
// Do not retry, but read the state.
#define RSL_OUTCOME_OUTDATED 8

// The request has already been applied, but its answer can no longer be returned. Do not retry, but read the
// state.
#define RSL_OUTCOME_ANSWER_LOST 9

// The set no longer has a record of this client, so the request may have been applied. Do not retry, but
// read the state. The client's next request number must exceed the outcome's field `number`.
#define RSL_OUTCOME_FORGOTTEN 10

// The state could not be brought up to date in time.
#define RSL_OUTCOME_TIMED_OUT 11

// The reader of the stream has fallen behind, and the member no longer has the requested commands. The
// outcome holds the position of the oldest command that is still available.
#define RSL_OUTCOME_FELL_BEHIND 12

// Any other failure. The text gives the reason.
#define RSL_OUTCOME_FAILED 13

// The request number or idempotency key was already used for a different request, whose command stands.
#define RSL_OUTCOME_OTHER_COMMAND 14

// The set has no room for another idempotency key until earlier keys expire.
#define RSL_OUTCOME_KEYS_FULL 15

// The request number was already used, and the set cannot tell whether for this command or for another. The
// first command stands. Do not retry, but read the state.
#define RSL_OUTCOME_MAYBE_OTHER_COMMAND 16

// The retention of the idempotency key was over before the request could be applied, and an earlier attempt
// may have been applied. The key now counts as new, so do not retry, but read the state. Since ABI 1.23.
#define RSL_OUTCOME_KEY_EXPIRED 17

// The call was cancelled with `rsl_cancel_wait`.
#define RSL_OUTCOME_CANCELLED 100

// Flag of a write: the fields `client` and `number` identify the request, and the command is applied once
// however often it is repeated.
#define RSL_WRITE_ONCE 1

// Flag of a write: only the leader accepts the write, and the write has no time limit.
#define RSL_WRITE_AT_LEADER 2

// Flag of a write: the command is applied only once for as long as the set retains its idempotency key.
// Combine it with RSL_WRITE_REQUEST, and with no other flag. Alone, it tells a repeat from another request
// by a comparison of the commands, which is not exact.
#define RSL_WRITE_KEY 4

// Flag of a write with RSL_WRITE_KEY: the write is a repeat exactly if its field `request` has the same
// bytes as the first time.
#define RSL_WRITE_REQUEST 8

// The library may verify a checkpoint by loading it into a temporary second state, which may share data with
// the first. If the application has no `snapshot` callback, no command is applied during the verification.
#define RSL_STATES_MAY_SHARE 1

// Like `RSL_STATES_MAY_SHARE`, but the two states share no data. Verifying a checkpoint therefore never
// keeps commands from being applied.
#define RSL_STATES_SEPARATE 2

// The diagnostic log level for debugging details.
#define RSL_ENTRY_DEBUG 1

// The diagnostic log level for normal operation.
#define RSL_ENTRY_INFO 2

// The diagnostic log level for warnings.
#define RSL_ENTRY_WARNING 3

// The diagnostic log level for errors.
#define RSL_ENTRY_ERROR 4

// The diagnostic log level for errors that need an operator.
#define RSL_ENTRY_ALERT 5

// The replica is healthy and ready.
#define RSL_HEALTH_READY 0

// The replica is not ready because it is waiting for something. A restart would not help.
#define RSL_HEALTH_WAITS 1

// The replica has ended or is stuck, and needs a restart.
#define RSL_HEALTH_FAILS 2

// A stream from which a callback reads its input. The stream is valid until the callback returns, and only
// one thread at a time may use it.
typedef struct rsl_input rsl_input;

// A stream to which a callback writes its output. The stream is valid until the callback returns, and only
// one thread at a time may use it.
typedef struct rsl_output rsl_output;

// One member of a set.
typedef struct rsl_replica rsl_replica;

// A set for tests. Its members run in this process, on loopback and in a temporary directory. Their ids are
// numbers, starting at 0.
//
// The functions of the set block for at most a minute per step, and must not be called from callbacks.
// RSL_E_FAILED means that the test has failed.
//
// A function that stops members first waits for all other calls on the set. So if a call can finish only
// after members have stopped, making it on the set would deadlock. Make it on a member's handle instead.
typedef struct rsl_test_set rsl_test_set;

// The position of a command in the log. Its text form is `DECREE.INDEX`.
typedef struct rsl_position {
  // The decree of the log entry that contains the command.
  uint64_t decree;
  // The index of the command within its log entry, counted from 0.
  uint32_t index;
} rsl_position;

// Information about the command that is being applied. It is the same at all members.
typedef struct rsl_applying {
  // sizeof(rsl_applying).
  uint32_t struct_size;
  // The service version that the set uses.
  uint32_t version;
  // The position of the command in the log.
  struct rsl_position position;
  // The time of the command's batch, as in rsl_command.
  uint64_t time_us;
} rsl_applying;

// A command that is being applied, or has been applied.
typedef struct rsl_command {
  // The bytes of the command. In a stream, NULL means that only the time advanced, and the application got
  // no command.
  const uint8_t *bytes;
  // The number of bytes.
  size_t len;
  // The position of the command in the log.
  struct rsl_position position;
  // The time of the command's batch, in microseconds since 1970.
  uint64_t time_us;
} rsl_command;

// A value that a state on disk keeps for the library.
typedef struct rsl_note {
  // The key under which the value is stored. The value replaces any earlier value with the same key.
  uint32_t key;
  // The value.
  const uint8_t *bytes;
  // The number of bytes.
  size_t len;
} rsl_note;

// The callbacks and options of an application. A state in memory needs `create`, `destroy`, `apply`, `load`,
// and either `save` or `snapshot`. Setting `commit` declares a state on disk, which also needs `begin`,
// `rollback`, `sync`, `note` and `snapshot`. Every other callback may be NULL.
//
// A callback with an integer result returns 0 on success, and the result of `rsl_callback_failed` on
// failure. A failure of `create`, `use_version`, `advance`, `alarm`, `apply`, `begin`, `commit`, `sync` or
// `note` stops this member. Callbacks that take a const state may run concurrently with each other and with
// reads. All others have exclusive access to the state.
typedef struct rsl_application {
  // sizeof(rsl_application).
  uint32_t struct_size;
  // The version of this build of the service. The set switches to a higher version once all members
  // support it.
  uint32_t version;
  // The context pointer that is passed to the callbacks `create`, `log` and `release`.
  void *ctx;
  // Tells the application that no further callback follows. The library calls it once each time this
  // struct is passed to a start function, even if the start fails. It is not called if the start returns
  // `RSL_E_ABI`.
  void (RSL_CALL *release)(void *ctx);
  // Receives an entry of the diagnostic log, on any thread. It must return quickly, and must not call any
  // function of a replica. If it is NULL, entries go to standard error.
  void (RSL_CALL *log)(void *ctx, int32_t level, const char *text);
  // The lowest RSL_ENTRY level that is logged. 0 means warnings.
  int32_t log_level;
  // Creates a state. For a state in memory, the argument store is NULL, and the callback creates an empty
  // state; it is called before each load. For a state on disk, the callback opens the state in the
  // existing directory that store names.
  int32_t (RSL_CALL *create)(void *ctx, const char *store, void **state);
  // Frees a state. It is called after all snapshots of that state have been freed, and may run on any
  // thread.
  void (RSL_CALL *destroy)(void *state);
  // Applies a command, and writes its answer. The new state and the answer must depend only on the old
  // state and the command. Report an invalid command in the answer, and do not return a failure, which
  // would stop every member.
  int32_t (RSL_CALL *apply)(void *state, const struct rsl_command *command, struct rsl_output *answer);
  // Writes the state. No command is applied meanwhile. After a failure the replica tries again later.
  int32_t (RSL_CALL *save)(const void *state, struct rsl_output *into);
  // Loads a saved state. A state in memory is newly created before this call. A state on disk must replace
  // its data, but keep the values that it stores for the library (see `rsl_note`).
  int32_t (RSL_CALL *load)(void *state, struct rsl_input *from);
  // Creates a snapshot of the current state, which another thread saves while further commands are
  // applied.
  int32_t (RSL_CALL *snapshot)(const void *state, void **snapshot);
  // Writes a snapshot in the same format as save. It is called at most once for each snapshot.
  int32_t (RSL_CALL *save_snapshot)(void *snapshot, struct rsl_output *into);
  // Frees a snapshot, on any thread.
  void (RSL_CALL *destroy_snapshot)(void *snapshot);
  // Receives the service version that the set uses. It is called after a load, and before each batch of
  // commands.
  int32_t (RSL_CALL *use_version)(void *state, uint32_t version);
  // Receives the time of the set, which applies to the commands that follow. A state in memory needs
  // this callback to have an alarm.
  int32_t (RSL_CALL *advance)(void *state, uint64_t time_us);
  // Sets *time_us to the time by which the application wants advance to be called next, or leaves it at
  // UINT64_MAX. The library calls this after each batch.
  int32_t (RSL_CALL *alarm)(void *state, uint64_t *time_us);
  // Sets `*digest` to a hash of the state, which the members compare. If the callback fails, this digest
  // is skipped.
  int32_t (RSL_CALL *digest)(const void *state, uint64_t *digest);
  // Begins the transaction of a batch. use_version, advance, apply and commit follow on the same thread.
  int32_t (RSL_CALL *begin)(void *state);
  // Stores `notes`, the library's own key-value pairs, in the transaction, and commits the transaction.
  // The commit need not be durable, but must be atomic even in a crash.
  int32_t (RSL_CALL *commit)(void *state, const struct rsl_note *notes, size_t count);
  // Rolls the transaction back, after commit or another callback in the transaction has failed.
  void (RSL_CALL *rollback)(void *state);
  // Stores `notes`, the library's own key-value pairs, if there are any. Then makes the whole state
  // durable.
  int32_t (RSL_CALL *sync)(void *state, const struct rsl_note *notes, size_t count);
  // Looks up the value that `commit` or `sync` has stored for the library under `key`, and writes it to
  // `into`. Writes nothing if the key is absent. A stored value is never empty.
  int32_t (RSL_CALL *note)(const void *state, uint32_t key, struct rsl_output *into);
  // An RSL_STATES code, which lets the library verify a checkpoint by loading it into a second state. 0
  // disables that verification for a state in memory.
  uint64_t states;
  // Identifies the digest algorithm, if the C++ or .NET binding computes the digest for the application.
  // Otherwise it is 0.
  uint32_t digest_scheme;
  // Set this to non-zero if two encodings of one command may order their bytes differently, as with a hash
  // set. A repeat of a request number with another order then gets RSL_OUTCOME_MAYBE_OTHER_COMMAND, and
  // not RSL_OUTCOME_OTHER_COMMAND. JSON commands do not need this.
  uint32_t has_unordered_commands;
  // The version of the service that has last changed the digest on purpose, or 0. The build ignores the
  // digests of lower versions.
  uint64_t digest_changed_in_service_version;
} rsl_application;

// A setting. Letter case, hyphens and underscores in its name are ignored. docs/SETTINGS.md lists the names.
typedef struct rsl_setting {
  // The name of the setting, such as "election_delay".
  const char *name;
  // The value of the setting, such as "3 s".
  const char *value;
} rsl_setting;

// The role and the progress of a replica.
typedef struct rsl_replica_progress {
  // sizeof(rsl_replica_progress).
  uint32_t struct_size;
  // The service version that the set uses, as of the last log entry that this member has applied.
  uint32_t version;
  // 1 if this member leads the set.
  int32_t is_leader;
  // 1 if the replica has ended.
  int32_t has_ended;
  // The last applied decree.
  uint64_t applied;
  // The number of times that the replica has loaded a state.
  uint64_t run;
} rsl_replica_progress;

// A member of the set.
typedef struct rsl_replica_member {
  // The id of the member.
  const char *id;
  // The address at which clients reach this member, or an empty string.
  const char *client_address;
  // 1 if it is a voting member.
  int32_t is_voting;
  // 1 if this member is the leader, as far as the queried replica knows.
  int32_t is_leader;
} rsl_replica_member;

// A callback that receives the description of one member.
typedef void (RSL_CALL *rsl_member_fn)(void *ctx, const struct rsl_replica_member *member);

// A member of the set, with its role. Since ABI 1.23.
typedef struct rsl_member_details {
  // sizeof(rsl_member_details).
  uint32_t struct_size;
  // 1 if it is a witness, which votes without running the service, and takes no calls.
  int32_t is_witness;
  // What rsl_replica_get_members tells of it.
  struct rsl_replica_member member;
} rsl_member_details;

// A callback that receives the details of one member.
typedef void (RSL_CALL *rsl_member_details_fn)(void *ctx, const struct rsl_member_details *details);

// Receives an RSL_HEALTH code and, if the replica is not ready, the reason.
typedef void (RSL_CALL *rsl_health_fn)(void *ctx, int32_t health, const char *why);

// A byte slice, given as a pointer and a length.
typedef struct rsl_slice {
  // Points to the first byte.
  const uint8_t *bytes;
  // The number of bytes.
  size_t len;
} rsl_slice;

// The command and the options of a write.
typedef struct rsl_write {
  // sizeof(rsl_write).
  uint32_t struct_size;
  // RSL_WRITE flags.
  uint32_t flags;
  // The bytes of the command.
  const uint8_t *bytes;
  // The number of bytes.
  size_t len;
  // With RSL_WRITE_ONCE: the id of the client. A client may have only one request in progress at a time.
  uint64_t client;
  // With RSL_WRITE_ONCE: the request number, which must rise with each new request of the client.
  // Use the current time in microseconds, or the last number plus one if that is higher. Low numbers get
  // RSL_OUTCOME_FORGOTTEN once the set has seen a million clients.
  uint64_t number;
  // How long the write waits for a leader and for the answer. 0 means 30 s.
  uint32_t timeout_ms;
  // The service version that the set must have reached for this command.
  uint32_t required_version;
  // With RSL_WRITE_KEY: the idempotency key, which has 1 to 1,024 bytes.
  struct rsl_slice key;
  // With RSL_WRITE_KEY: how long a repeated request with the same key gets the original answer.
  uint64_t retention_ms;
  // With RSL_WRITE_REQUEST: what the client has asked for, such as the method, path and body of an HTTP
  // request. It may have any length, because only its SHA-256 is kept.
  struct rsl_slice request;
} rsl_write;

// How a call has ended. None of the strings is ever NULL.
typedef struct rsl_outcome {
  // An RSL_OUTCOME code.
  int32_t code;
  // 1 if the call has failed and certainly had no effect, so that a repeat is harmless.
  int32_t is_not_executed;
  // The error message if the call has failed, or the path of the checkpoint file if the call has taken a
  // checkpoint.
  const char *text;
  // The answer to a write.
  const uint8_t *answer;
  // The length of the answer in bytes.
  size_t answer_len;
  // The applied commands that a call has read from the command stream.
  const struct rsl_command *commands;
  // The number of commands.
  size_t command_count;
  // The position from which to continue streaming commands. It is set after a read or a stream call.
  struct rsl_position position;
  // If the outcome is `RSL_OUTCOME_FORGOTTEN`, the client's next request number must be greater than this
  // value.
  uint64_t number;
  // The id of the leader, or an empty string. It is set after a failed write or a change of the leader.
  const char *leader;
  // The address at which clients reach the leader, or an empty string.
  const char *leader_address;
  // The answers to the commands of rsl_replica_write_many, or to the commands of a stream. An answer that
  // has no encoded form has NULL for its bytes.
  const struct rsl_slice *answers;
  // The number of answers.
  size_t answer_count;
  // The result of rsl_replica_progress_changed, or NULL for other calls.
  const struct rsl_replica_progress *progress;
  // For each command of a stream: the position to pass to a subscription in order to continue after that
  // command.
  const struct rsl_position *next_positions;
} rsl_outcome;

// The callback that receives the outcome of a call.
typedef void (RSL_CALL *rsl_done_fn)(void *ctx, const struct rsl_outcome *outcome);

// Reads a state, and must not change it. No command is applied meanwhile.
typedef void (RSL_CALL *rsl_read_fn)(void *ctx, const void *state);

// The backup, and optionally the logs, from which a member is restored.
typedef struct rsl_restore {
  // sizeof(rsl_restore).
  uint32_t struct_size;
  // The path of the backup file.
  const char *backup;
  // NULL, or any text that distinguishes this set from an earlier set that was restored from the same
  // backup. The text must be the same for all members.
  const char *token;
  // NULL, or a member directory of the set that the backup was taken from. Commands in that directory's
  // logs that are newer than the backup are restored too.
  const char *logs;
  // If the field `logs` is set: only commands before this position are restored. A decree of 0 means no
  // limit.
  struct rsl_position until_position;
  // If the field `logs` is set: only commands before this time are restored. It is in microseconds since
  // 1970, and 0 means no limit.
  uint64_t until_time_us;
} rsl_restore;

// Writes the whole state as text, in a deterministic order.
typedef int32_t (RSL_CALL *rsl_view_fn)(void *ctx, const void *state, struct rsl_output *into);

// Generates a test command from a random number, and writes it. The callback may also set the version that
// the command needs.
typedef int32_t (RSL_CALL *rsl_draw_fn)(void *ctx, uint64_t random, struct rsl_output *into, uint32_t *required_version);

// A start, a restore or a step of a test has failed.
#define RSL_E_FAILED (-14)

#ifdef __cplusplus
extern "C" {
#endif // __cplusplus

// Records why the callback that is running on this thread has failed. Returns the value that the callback
// should return.
int32_t RSL_CALL rsl_callback_failed(const char *why);

// Reports that the `load` callback on this thread has met a saved value for which the program has no field.
// The member raises an alert with the name, whether or not the load then fails.
rsl_status RSL_CALL rsl_note_unknown_value(const char *name);

// Returns 1 if the apply callback can skip checking the current command for unknown fields, and otherwise 0.
// The check is unnecessary if the set has applied the command before, or if the service declares versions.
// Call this only inside apply.
int32_t RSL_CALL rsl_command_is_trusted(void);

// Returns 1 if the apply callback should look for values of the current command that the program has no
// field for, and otherwise 0. That mostly concerns the commands of earlier versions of the service. The
// callback reports each such value with `rsl_note_dropped_value`.
int32_t RSL_CALL rsl_command_needs_value_check(void);

// Reports that the program has no field for a value of the command that is being applied. Leave out a value
// that is zero or empty, or that the program drops on purpose. If the result is `RSL_E_STATE`, the apply
// callback must fail with the text of `rsl_last_error`, and must not apply the command.
rsl_status RSL_CALL rsl_note_dropped_value(const char *name);

// Fills in the position and the time of the command that is being applied, and the service version that the
// set uses. Outside the `apply` callback, it returns `RSL_E_STATE`.
rsl_status RSL_CALL rsl_get_applying(struct rsl_applying *applying);

// Writes all of these bytes. After RSL_E_IO the callback should return, because the callback counts as
// failed regardless of its result.
rsl_status RSL_CALL rsl_output_write(struct rsl_output *output, const void *bytes, size_t len);

// Reads up to cap bytes, and sets count. A count below cap means that the input has ended. After RSL_E_IO
// the callback should return, because the callback counts as failed regardless of its result.
rsl_status RSL_CALL rsl_input_read(struct rsl_input *input, void *buffer, size_t cap, size_t *count);

// Restores the state from the directory, joins the set, and stores a handle in `*replica`. It blocks for as
// long as the restore takes, and does not wait for other members. docs/SETTINGS.md lists the settings that
// the environment can override, and docs/SERVICES.md lists further ones.
//
// Errors: `RSL_E_CONFIG` for an invalid setting, which the error text names as the caller spelled it. Any
// other failure to start gives `RSL_E_FAILED`.
rsl_status RSL_CALL rsl_replica_start(const struct rsl_application *application,
                                      const struct rsl_setting *settings,
                                      size_t count,
                                      struct rsl_replica **replica);

// Ends the replica gracefully: writes that are under way get their answers, and a leader hands over. Every
// later call gives RSL_E_STATE. The function returns when each call is completed, each state is destroyed
// and the `release` callback has returned. Inside a callback it returns at once, and these steps happen
// afterwards. Any thread may call it at any time, and more than once. For a member of a test set it does
// nothing.
rsl_status RSL_CALL rsl_replica_stop(const struct rsl_replica *replica);

// Stops the replica, and frees its handle. No other thread and no callback may use the handle any more. NULL
// is ignored.
void RSL_CALL rsl_replica_free(struct rsl_replica *replica);

// Fills in the replica's role and progress, without waiting.
rsl_status RSL_CALL rsl_replica_get_progress(const struct rsl_replica *replica, struct rsl_replica_progress *progress);

// Calls the callback `take` once for each member of the set, and then returns.
rsl_status RSL_CALL rsl_replica_get_members(const struct rsl_replica *replica, rsl_member_fn take, void *ctx);

// Like rsl_replica_get_members, and also tells which members are witnesses. Since ABI 1.23.
rsl_status RSL_CALL rsl_replica_get_member_details(const struct rsl_replica *replica,
                                                   rsl_member_details_fn take,
                                                   void *ctx);

// Passes the health of the replica to the callback `take`, and then returns. The call waits a second at
// most.
rsl_status RSL_CALL rsl_replica_get_health(const struct rsl_replica *replica, rsl_health_fn take, void *ctx);

// Replicates a command, and completes with its answer when this member has applied it. Without flags, the
// call works at any member and waits through elections, and the command is applied at most once. With
// RSL_WRITE_ONCE or RSL_WRITE_KEY the library also repeats the command while its outcome is unknown.
//
// The library cannot tell whether the application can read the command. If apply fails for a command, every
// member ends.
rsl_status RSL_CALL rsl_replica_write(const struct rsl_replica *replica,
                                      const struct rsl_write *write,
                                      rsl_done_fn done,
                                      void *ctx);

// Writes to *bytes the size limit for the commands of one rsl_replica_write_many. Each command counts as its
// length plus 64. A caller that encodes commands can stop as soon as they exceed the limit, because the call
// then fails with RSL_OUTCOME_INVALID.
rsl_status RSL_CALL rsl_replica_get_write_limit(const struct rsl_replica *replica, uint64_t *bytes);

// Replicates several commands in order, and completes with their answers. This is cheaper than separate
// writes. The call works only at the leader, and has no timeout. It is not atomic: after
// RSL_OUTCOME_UNKNOWN, any prefix of the commands may be applied. required_version is the highest version
// that any of the commands needs.
rsl_status RSL_CALL rsl_replica_write_many(const struct rsl_replica *replica,
                                           const struct rsl_slice *commands,
                                           size_t count,
                                           uint32_t required_version,
                                           rsl_done_fn done,
                                           void *ctx);

// Performs a consistent read. The read callback runs at most once, and sees every write that any member
// acknowledged before this call. The outcome holds the position from which later commands can be streamed.
// Both callbacks receive ctx, and run on the completion thread.
rsl_status RSL_CALL rsl_replica_read(const struct rsl_replica *replica, rsl_read_fn read, rsl_done_fn done, void *ctx);

// Like rsl_replica_read_local, but the state includes every write that was answered more than max_age_ms
// ago. The call contacts no other member. It returns RSL_FAST_READ_STALE if this member has no state, or has
// not been up to date within that time. The first call with a `max_age_ms` below two seconds may fail even
// at a healthy member.
rsl_status RSL_CALL rsl_replica_read_recent(const struct rsl_replica *replica,
                                            uint32_t max_age_ms,
                                            rsl_read_fn read,
                                            void *ctx);

// Passes this member's current state to the callback `read`, and then returns. The state may be of any age.
// The call returns RSL_FAST_READ_STALE if the state is missing, half applied, or known to differ from that
// of the set. On a new directory it is missing until the member has applied an entry, or has been confirmed
// as up to date. The call blocks while a batch is applied. No callback that receives a state may call this
// function.
rsl_status RSL_CALL rsl_replica_read_local(const struct rsl_replica *replica, rsl_read_fn read, void *ctx);

// Completes when the set is available and this member is up to date. The only voter of a set also waits
// until it leads, for at most `read_timeout`. The call also completes if the replica stops first.
rsl_status RSL_CALL rsl_replica_ready(const struct rsl_replica *replica, rsl_done_fn done, void *ctx);

// Completes when the replica has ended: with RSL_OUTCOME_OK after a stop, and with RSL_OUTCOME_FAILED and
// the reason if it cannot continue. After such a failure, a service should stop the replica and exit with an
// error, so that the process is restarted.
rsl_status RSL_CALL rsl_replica_ended(const struct rsl_replica *replica, rsl_done_fn done, void *ctx);

// Reads applied commands, starting at the given position. The outcome holds the commands, their answers, and
// the next position. It holds no commands if none arrives within timeout_ms. A member buffers only recent
// commands (see the setting `stream_memory`), and only those that it has applied since it loaded its state.
// The outcome is RSL_OUTCOME_TIMED_OUT if the member has been out of date for read_timeout.
rsl_status RSL_CALL rsl_replica_next(const struct rsl_replica *replica,
                                     const struct rsl_position *from,
                                     uint32_t timeout_ms,
                                     rsl_done_fn done,
                                     void *ctx);

// Streams commands like rsl_replica_next, but falls back to rsl_replica_read if the stream cannot resume.
// That happens if the position is NULL, is no longer buffered by this member, or predates a recovery or a
// restore. Pass the position from each outcome to the next call, at any member. The field `index` of that
// position also identifies the set's history.
rsl_status RSL_CALL rsl_replica_subscribe(const struct rsl_replica *replica,
                                          const struct rsl_position *from_or_null,
                                          uint32_t timeout_ms,
                                          rsl_read_fn read,
                                          rsl_done_fn done,
                                          void *ctx);

// Completes when the id of the leader, as this member sees it, differs from the argument `known`. The
// outcome names the new leader. An empty id, in the argument or in the outcome, means that there is an
// election.
rsl_status RSL_CALL rsl_replica_leader_changed(const struct rsl_replica *replica,
                                               const char *known,
                                               rsl_done_fn done,
                                               void *ctx);

// Completes with the progress of this member, as soon as the progress differs from the argument `known`, or
// the member has ended.
rsl_status RSL_CALL rsl_replica_progress_changed(const struct rsl_replica *replica,
                                                 const struct rsl_replica_progress *known,
                                                 rsl_done_fn done,
                                                 void *ctx);

// Returns the id of this thread's last asynchronous call (one with an rsl_done_fn), for use with
// rsl_cancel_wait. The cancellable calls are rsl_replica_read, _next, _subscribe, _leader_changed,
// _progress_changed, _ready and _ended. After any other asynchronous call the result is 0, because such a
// call has effects that cannot be undone.
uint64_t RSL_CALL rsl_last_wait(void);

// Cancels the pending call with this number (see rsl_last_wait), and frees its resources. Its done callback
// is still called once, with RSL_OUTCOME_CANCELLED unless another outcome comes first. This function never
// blocks or calls back. It does nothing if the number is 0 or the call has already completed, even if the
// call's replica has been freed.
void RSL_CALL rsl_cancel_wait(uint64_t wait);

// Changes the members of the set, and completes when the change has finished. The argument `members` is a
// list `ID@HOST:PORT,...`, like the setting of that name. New members must have been started with the
// setting `address`, and vote only when they are up to date. This function may be called at any member. The
// set continues the change by itself after a fail-over. Since 1.14.
rsl_status RSL_CALL rsl_replica_set_members(const struct rsl_replica *replica,
                                            const char *members,
                                            rsl_done_fn done,
                                            void *ctx);

// Adds a member that was started with the setting `address`, and completes when that member is up to date.
// Unless `is_voting` is 0, the member then becomes a voting member. A repeated call continues where the
// earlier call stopped. Here and in every list, the address of a witness is `HOST:PORT/#witness`.
rsl_status RSL_CALL rsl_replica_add_member(const struct rsl_replica *replica,
                                           const char *id,
                                           const char *address,
                                           int32_t is_voting,
                                           rsl_done_fn done,
                                           void *ctx);

// Makes a member a voting member, as soon as it is up to date.
rsl_status RSL_CALL rsl_replica_promote_member(const struct rsl_replica *replica,
                                               const char *id,
                                               rsl_done_fn done,
                                               void *ctx);

// Removes a member. If that member is the leader, it first hands over the leadership.
rsl_status RSL_CALL rsl_replica_remove_member(const struct rsl_replica *replica,
                                              const char *id,
                                              rsl_done_fn done,
                                              void *ctx);

// Cancels an unfinished change of the members, and completes when the set has its previous members again. It
// fails if no change is in progress.
rsl_status RSL_CALL rsl_replica_cancel_member_change(const struct rsl_replica *replica, rsl_done_fn done, void *ctx);

// Transfers the leadership. If the id is NULL, this member steps down, provided that it is the leader and
// another member can take over. If an id is given, it names the successor, and the call must be made on the
// leader or on the successor. The call fails unless the successor becomes leader within 15 seconds.
rsl_status RSL_CALL rsl_replica_transfer_leadership(const struct rsl_replica *replica,
                                                    const char *id_or_null,
                                                    rsl_done_fn done,
                                                    void *ctx);

// Raises the version of the set to that of this build, as `rsl finish-upgrade` does. Call it at any member,
// when all run the new build. No earlier build starts afterwards. It fails with RSL_OUTCOME_TOO_EARLY if a
// member has an earlier build or a lower max_set_version, and with RSL_OUTCOME_UNKNOWN after the timeout.
// Since ABI 1.23.
rsl_status RSL_CALL rsl_replica_finish_upgrade(const struct rsl_replica *replica,
                                               uint32_t timeout_ms,
                                               rsl_done_fn done,
                                               void *ctx);

// Takes a checkpoint, and completes with the checkpoint's path as the text of the outcome. Only the leader
// can do this.
rsl_status RSL_CALL rsl_replica_checkpoint(const struct rsl_replica *replica, rsl_done_fn done, void *ctx);

// Writes a backup to a file. An earlier backup in that file is replaced only when the new one is complete
// and durable. For a state in memory only the leader can do this.
rsl_status RSL_CALL rsl_replica_backup(const struct rsl_replica *replica,
                                       const char *file,
                                       rsl_done_fn done,
                                       void *ctx);

// Restores a backup into the directory of one member of a new set, and blocks until that is done. Pass the
// settings with which the member will start. All members must be restored from the same backup. If
// restore->logs is set, cut receives the first position that was not restored, which must be the same for
// all members. If the restore is refused and another cut would work, cut receives that one. Other failures
// leave it unchanged.
rsl_status RSL_CALL rsl_replica_restore(const struct rsl_restore *restore,
                                        const struct rsl_setting *settings,
                                        size_t count,
                                        struct rsl_position *cut_or_null);

// Starts a test set of 1 to 254 members, and waits until all have begun to vote and one is the leader. The
// set chooses directories, ids and addresses itself, and ignores the environment.
rsl_status RSL_CALL rsl_test_set_start(const struct rsl_application *application,
                                       uint32_t members,
                                       const struct rsl_setting *settings,
                                       size_t count,
                                       struct rsl_test_set **set);

// Ends the members and removes their files. Like `rsl_replica_stop`, the call waits until that is done,
// except inside a callback. No other thread may use the set any more, but the handles of its members stay
// valid. NULL is ignored.
void RSL_CALL rsl_test_set_free(struct rsl_test_set *set);

// Stores a new handle of a member in `*replica`. Release the handle with `rsl_replica_free`. The handle
// stays valid when the member restarts, and gives RSL_E_STATE while the member is stopped. Callbacks may
// call this.
rsl_status RSL_CALL rsl_test_set_member(const struct rsl_test_set *set, uint32_t member, struct rsl_replica **replica);

// Waits for a leader that is not cut off from the majority, and writes the leader's number to `*member`.
rsl_status RSL_CALL rsl_test_set_leader(const struct rsl_test_set *set, uint32_t *member);

// Applies a command exactly once, even if elections occur meanwhile. The function calls `done` with the
// answer before it returns `RSL_OK`. Of the argument `write`, only the bytes and the required version are
// used.
rsl_status RSL_CALL rsl_test_set_write(const struct rsl_test_set *set,
                                       const struct rsl_write *write,
                                       rsl_done_fn done,
                                       void *ctx);

// Stops a member, if it is running, without a handover of the leadership.
rsl_status RSL_CALL rsl_test_set_stop(const struct rsl_test_set *set, uint32_t member);

// Stops a member, and restarts it with its existing files.
rsl_status RSL_CALL rsl_test_set_restart(const struct rsl_test_set *set, uint32_t member);

// Restarts a member without any of its files.
rsl_status RSL_CALL rsl_test_set_wipe(const struct rsl_test_set *set, uint32_t member);

// Cuts these members off from all others, and replaces any earlier partition. An empty list ends the
// partition.
rsl_status RSL_CALL rsl_test_set_partition(const struct rsl_test_set *set, const uint32_t *members, size_t count);

// Moves the wall clock of all members ahead in one jump, by a century at most in all. Timeouts and elections
// keep the real time. If an alarm becomes due, the function returns when the set has applied the new time.
// While no majority runs, it returns at once.
rsl_status RSL_CALL rsl_test_set_advance_time(const struct rsl_test_set *set, uint64_t by_us);

// Checks that all running members have the same state, except those that are cut off. It waits until the
// members are up to date, calls view for each of them on this thread, and fails if the texts differ.
rsl_status RSL_CALL rsl_test_set_same_state(const struct rsl_test_set *set, rsl_view_fn view, void *ctx);

// Checks each clause of the application's contract, and then runs the set through the given number of random
// faults. After `RSL_E_FAILED`, the error message names the first clause that was violated. The set needs
// three members. During the test, calls on their handles return `RSL_E_STATE`. The function calls draw and
// view on this thread.
rsl_status RSL_CALL rsl_test_set_shake(const struct rsl_test_set *set,
                                       uint64_t seed,
                                       uint32_t faults,
                                       rsl_draw_fn draw,
                                       rsl_view_fn view,
                                       void *ctx);

// Records a history file for rsl_test_set_check_history. Keep the file with your tests. It holds about 70
// commands that start from the current state, with their answers, digests and some checkpoints. The function
// calls draw on this thread.
rsl_status RSL_CALL rsl_test_set_record_history(const struct rsl_test_set *set,
                                                const char *file,
                                                uint64_t seed,
                                                rsl_draw_fn draw,
                                                void *ctx);

// Checks this build against a file from `rsl_test_set_record_history`. The function loads the file's
// checkpoints and replays its commands in this process, and compares the digests with the recorded ones. If
// there is no digest, it compares the answers. RSL_E_FAILED names the first difference.
rsl_status RSL_CALL rsl_test_set_check_history(const struct rsl_test_set *set, const char *file);

// Like `rsl_test_set_record_history`, for the test of an upgrade. The history begins with an empty state in
// a set that has set_version, and leaves out the commands that need a higher version. It also holds the
// texts of view. The function calls draw and view on this thread.
rsl_status RSL_CALL rsl_test_set_record_history_with(const struct rsl_test_set *set,
                                                     const char *file,
                                                     uint32_t set_version,
                                                     uint64_t seed,
                                                     rsl_draw_fn draw,
                                                     rsl_view_fn view,
                                                     void *ctx);

// Like `rsl_test_set_check_history`, for a file from `rsl_test_set_record_history_with`. It first checks
// that view, which it calls on this thread, gives the recorded texts.
rsl_status RSL_CALL rsl_test_set_check_history_with(const struct rsl_test_set *set,
                                                    const char *file,
                                                    rsl_view_fn view,
                                                    void *ctx);

#ifdef __cplusplus
}  // extern "C"
#endif  // __cplusplus

#pragma pack(pop)

#endif  /* RSL_REPLICATED_C_H */
