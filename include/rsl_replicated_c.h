/* Replicated over bytes: the C ABI for new services, since ABI 1.13. docs/SERVICES.md is the guide to it, and rsl_replicated.h is its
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

// No leader has taken the command in time, or this member has no state yet.
#define RSL_OUTCOME_NOT_TAKEN 2

// Too many requests wait.
#define RSL_OUTCOME_BUSY 3

// The command is too large, its key or retention is invalid, or an operator has had it skipped.
#define RSL_OUTCOME_INVALID 4

// The command needs a version, or its key a release, that not all members have yet.
#define RSL_OUTCOME_TOO_EARLY 5

// The replica has ended, or is being stopped.
#define RSL_OUTCOME_STOPPED 6

// The command may have been applied, or may still be.
#define RSL_OUTCOME_UNKNOWN 7

// A later request of the same client was applied, and the answer to this one is forgotten.
#define RSL_OUTCOME_OUTDATED 8

// The request was applied before, and its answer cannot be repeated.
#define RSL_OUTCOME_ANSWER_LOST 9

// The set has forgotten the client. Its next request needs a higher number than that of the outcome.
#define RSL_OUTCOME_FORGOTTEN 10

// The state could not be brought up to date in time.
#define RSL_OUTCOME_TIMED_OUT 11

// The member has the commands of a stream only from the position of the outcome on.
#define RSL_OUTCOME_FELL_BEHIND 12

// Any other failure. The text gives the reason.
#define RSL_OUTCOME_FAILED 13

// The number or the key of this request was used for another command. Since ABI 1.15.
#define RSL_OUTCOME_OTHER_COMMAND 14

// The set has no room for another idempotency key until earlier ones end. Since ABI 1.16.
#define RSL_OUTCOME_KEYS_FULL 15

// rsl_cancel_wait has ended the wait. Since ABI 1.17.
#define RSL_OUTCOME_CANCELLED 100

// Flag of a write: the client and the number count, and the command is applied once however often it is repeated.
#define RSL_WRITE_ONCE 1

// Flag of a write: only a leader takes it, and it has no time limit.
#define RSL_WRITE_AT_LEADER 2

// Flag of a write, without any other: the command is applied once within the retention of its key. Since ABI 1.16.
#define RSL_WRITE_KEY 4

// A second state may be made, loaded and destroyed to prove a checkpoint. Without snapshot, no command is applied meanwhile.
#define RSL_STATES_MAY_SHARE 1

// The same, and the states have nothing in common, so commands are always applied meanwhile.
#define RSL_STATES_SEPARATE 2

// Level of a log entry: details.
#define RSL_ENTRY_DEBUG 1

// Level of a log entry: the usual course.
#define RSL_ENTRY_INFO 2

// Level of a log entry: a warning.
#define RSL_ENTRY_WARNING 3

// Level of a log entry: an error.
#define RSL_ENTRY_ERROR 4

// Level of a log entry: an error that needs an operator.
#define RSL_ENTRY_ALERT 5

// The set can count on the replica.
#define RSL_HEALTH_READY 0

// The replica waits for something, and a restart would not help.
#define RSL_HEALTH_WAITS 1

// The replica has ended or is stuck, and needs a restart.
#define RSL_HEALTH_FAILS 2

// Has the bytes that a callback reads. It is valid until that returns, for one thread at a time.
typedef struct rsl_input rsl_input;

// Takes the bytes that a callback writes. It is valid until that returns, for one thread at a time.
typedef struct rsl_output rsl_output;

// One member of a set.
typedef struct rsl_replica rsl_replica;

// Members in this process, on loopback and in a temporary directory. They are numbered from 0, and those numbers are their ids. Its
// functions block, for a minute at most in each step, and no callback may call them. A step that stops members
// waits for all other steps, so one that needs it to end first must use a handle of a member. RSL_E_FAILED means that the test has failed.
typedef struct rsl_test_set rsl_test_set;

// The place of a command in the history of a set. It is written DECREE.INDEX.
typedef struct rsl_position {
  // The log entry.
  uint64_t decree;
  // The place in that entry, from 0.
  uint32_t index;
} rsl_position;

// What all members know about a command while they apply it.
typedef struct rsl_applying {
  // sizeof(rsl_applying).
  uint32_t struct_size;
  // The version of the set.
  uint32_t version;
  // The place of the command in the history.
  struct rsl_position position;
  // The time of its batch, as in rsl_command.
  uint64_t time_us;
} rsl_applying;

// A command that is applied, or was.
typedef struct rsl_command {
  // Its bytes. In a stream, NULL means that the application got only the time.
  const uint8_t *bytes;
  // Their number.
  size_t len;
  // Its place in the history.
  struct rsl_position position;
  // The time of its batch, in microseconds since 1970. It advances with each command only for an application that keeps time.
  uint64_t time_us;
} rsl_command;

// A value that a state on disk keeps for the library.
typedef struct rsl_note {
  // It replaces an earlier note with this key.
  uint32_t key;
  // The value.
  const uint8_t *bytes;
  // Its length.
  size_t len;
} rsl_note;

// An application. A state in memory needs create, destroy, apply, load, and save or snapshot. A state on disk has commit, and also
// needs begin, rollback, sync, note and snapshot. Every other callback may be NULL.
//
// A callback that returns a number returns 0, or the result of rsl_callback_failed. A failure of create, use_version, advance, alarm,
// apply, begin, commit, sync or note ends this member. Those that take a const state may run beside each other and beside reads;
// all others have the state to themselves.
typedef struct rsl_application {
  // sizeof(rsl_application).
  uint32_t struct_size;
  // The version of this build of the service. The version of the set rises when all members have a higher one.
  uint32_t version;
  // Passed to create, log and release.
  void *ctx;
  // The last callback. It is called once for each start that got this struct, also for one that fails, unless it gives RSL_E_ABI.
  void (RSL_CALL *release)(void *ctx);
  // Takes a log entry, on any thread, and must return soon. It may not call a replica. If NULL, entries go to standard error.
  void (RSL_CALL *log)(void *ctx, int32_t level, const char *text);
  // The lowest RSL_ENTRY level that is logged. 0 means warnings.
  int32_t log_level;
  // Makes an empty state in memory, which happens before each load; store is NULL then. Or opens the state on disk that is in the
  // directory store, which exists.
  int32_t (RSL_CALL *create)(void *ctx, const char *store, void **state);
  // Frees a state, after all its snapshots. It may run on any thread.
  void (RSL_CALL *destroy)(void *state);
  // Applies a command, and writes its answer. The state and the command alone must decide both. An invalid command needs an answer
  // that says so, because a failure ends every member.
  int32_t (RSL_CALL *apply)(void *state, const struct rsl_command *command, struct rsl_output *answer);
  // Writes the state. No command is applied meanwhile. After a failure the replica tries again later.
  int32_t (RSL_CALL *save)(const void *state, struct rsl_output *into);
  // Reads what was saved: into a state in memory that was just created, or in place of a state on disk, whose notes it leaves alone.
  int32_t (RSL_CALL *load)(void *state, struct rsl_input *from);
  // Hands out the present state, to be written on another thread while commands are applied.
  int32_t (RSL_CALL *snapshot)(const void *state, void **snapshot);
  // Writes a snapshot as save would have, once at most.
  int32_t (RSL_CALL *save_snapshot)(void *snapshot, struct rsl_output *into);
  // Frees a snapshot, on any thread.
  void (RSL_CALL *destroy_snapshot)(void *snapshot);
  // Tells the version of the set: after a load, and before each batch of commands.
  int32_t (RSL_CALL *use_version)(void *state, uint32_t version);
  // Tells the time of the commands that follow, of which there may be none. A state in memory keeps time only if it has this.
  int32_t (RSL_CALL *advance)(void *state, uint64_t time_us);
  // Sets when advance should be called next at the latest, or leaves UINT64_MAX. It is asked after each batch.
  int32_t (RSL_CALL *alarm)(void *state, uint64_t *time_us);
  // Sets a hash of the state, which the members compare. A failure leaves this digest out.
  int32_t (RSL_CALL *digest)(const void *state, uint64_t *digest);
  // Begins the transaction of a batch. use_version, advance, apply and commit follow on the same thread.
  int32_t (RSL_CALL *begin)(void *state);
  // Stores these notes in the transaction, and ends it. It need not be durable, but a crash keeps or loses it as a whole.
  int32_t (RSL_CALL *commit)(void *state, const struct rsl_note *notes, size_t count);
  // Gives up the transaction, after a failure in it or of commit.
  void (RSL_CALL *rollback)(void *state);
  // Stores these notes, of which there may be none, and makes everything durable.
  int32_t (RSL_CALL *sync)(void *state, const struct rsl_note *notes, size_t count);
  // Writes the note with this key, or nothing if there is none. No note is empty.
  int32_t (RSL_CALL *note)(const void *state, uint32_t key, struct rsl_output *into);
  // An RSL_STATES code. With 0, checkpoints of a state in memory get no proof. Since ABI 1.15.
  uint64_t states;
  // For the state helpers of the C++ and .NET layers: which of their ways to compute a digest this is. Otherwise 0. Since ABI 1.18.
  uint32_t digest_scheme;
  // Not 0 if equal commands may have their bytes in another order, as those with a hash set do. The check that a repeat has the
  // same command then ignores that order. Commands in JSON do not need it. Since ABI 1.18.
  uint32_t has_unordered_commands;
} rsl_application;

// A setting. Letter case, - and _ in its name do not count. docs/SETTINGS.md lists the names.
typedef struct rsl_setting {
  // Such as "election_delay".
  const char *name;
  // Such as "3 s".
  const char *value;
} rsl_setting;

// What a replica does.
typedef struct rsl_replica_progress {
  // sizeof(rsl_replica_progress).
  uint32_t struct_size;
  // The version of the set, as far as this member has applied the log.
  uint32_t version;
  // 1 if it leads the set.
  int32_t is_leader;
  // 1 if it has ended.
  int32_t has_ended;
  // The last applied decree.
  uint64_t applied;
  // How often a state was loaded.
  uint64_t run;
} rsl_replica_progress;

// A member of the set.
typedef struct rsl_replica_member {
  // Its id.
  const char *id;
  // Where clients reach it, or an empty text.
  const char *client_address;
  // 1 if it has a vote.
  int32_t is_voting;
  // 1 if it leads, as far as this member knows.
  int32_t is_leader;
} rsl_replica_member;

// Takes one member.
typedef void (RSL_CALL *rsl_member_fn)(void *ctx, const struct rsl_replica_member *member);

// Takes an RSL_HEALTH code, and the reason unless the replica is ready.
typedef void (RSL_CALL *rsl_health_fn)(void *ctx, int32_t health, const char *why);

// Some bytes.
typedef struct rsl_slice {
  // The first one.
  const uint8_t *bytes;
  // Their number.
  size_t len;
} rsl_slice;

// A write.
typedef struct rsl_write {
  // sizeof(rsl_write).
  uint32_t struct_size;
  // RSL_WRITE flags.
  uint32_t flags;
  // The bytes of the command.
  const uint8_t *bytes;
  // Their number.
  size_t len;
  // With RSL_WRITE_ONCE: the client, which has one request at a time.
  uint64_t client;
  // With RSL_WRITE_ONCE: higher for each new request of the client.
  uint64_t number;
  // How long it waits for a leader and its answer. 0 means 30 s.
  uint32_t timeout_ms;
  // The version of the set that the command needs.
  uint32_t required_version;
  // With RSL_WRITE_KEY: the idempotency key, which has 1 to 1,024 bytes. Since ABI 1.16.
  struct rsl_slice key;
  // With RSL_WRITE_KEY: for how long a repeat gets the first answer. Since ABI 1.16.
  uint64_t retention_ms;
} rsl_write;

// How a call has ended. No text is NULL.
typedef struct rsl_outcome {
  // An RSL_OUTCOME code.
  int32_t code;
  // 1 if the call has failed and certainly had no effect, so that a repeat is harmless.
  int32_t is_not_executed;
  // Why it has failed. For a checkpoint, its file.
  const char *text;
  // The answer to a write.
  const uint8_t *answer;
  // Its length.
  size_t answer_len;
  // The commands of a stream.
  const struct rsl_command *commands;
  // Their number.
  size_t command_count;
  // Of a read or a stream: the position from which a stream continues.
  struct rsl_position position;
  // With RSL_OUTCOME_FORGOTTEN: the number to exceed.
  uint64_t number;
  // After a failed write or a change of the leader: the member that leads, or an empty text.
  const char *leader;
  // Where clients reach that member, or an empty text.
  const char *leader_address;
  // The answers to many writes, or to the commands of a stream. One that has no encoded form has NULL for its bytes. Since ABI 1.16.
  const struct rsl_slice *answers;
  // Their number.
  size_t answer_count;
  // Of rsl_replica_progress_changed, and otherwise NULL. Since ABI 1.16.
  const struct rsl_replica_progress *progress;
  // For each command of a stream: the position from which a subscription continues after it. Since ABI 1.19.
  const struct rsl_position *next_positions;
} rsl_outcome;

// Completes a call.
typedef void (RSL_CALL *rsl_done_fn)(void *ctx, const struct rsl_outcome *outcome);

// Reads a state, and must not change it. No command is applied meanwhile.
typedef void (RSL_CALL *rsl_read_fn)(void *ctx, const void *state);

// What is restored.
typedef struct rsl_restore {
  // sizeof(rsl_restore).
  uint32_t struct_size;
  // The file of the backup.
  const char *backup;
  // NULL, or any text that tells this set from an earlier one of the same backup. It is the same for all members.
  const char *token;
  // NULL, or the member directory of an old member. Its commands after the backup are restored, too.
  const char *logs;
  // With logs: the first command that is left out, unless its decree is 0.
  struct rsl_position until_position;
  // With logs: the first time that is left out, in microseconds since 1970, unless it is 0.
  uint64_t until_time_us;
} rsl_restore;

// Writes a text that shows all of a state, in a fixed order.
typedef int32_t (RSL_CALL *rsl_view_fn)(void *ctx, const void *state, struct rsl_output *into);

// Writes a command for a random number, and may set the version that it needs.
typedef int32_t (RSL_CALL *rsl_draw_fn)(void *ctx, uint64_t random, struct rsl_output *into, uint32_t *required_version);

// A start, a restore or a step of a test has failed.
#define RSL_E_FAILED (-14)

#ifdef __cplusplus
extern "C" {
#endif // __cplusplus

// Notes why the callback fails that runs on this thread. Returns what that callback should return.
int32_t RSL_CALL rsl_callback_failed(const char *why);

// Inside apply: returns 1 if the command needs no check for unknown fields, and otherwise 0. It needs none if the set has applied
// it before, or if the service declares versions. Since ABI 1.15.
int32_t RSL_CALL rsl_command_is_trusted(void);

// Inside apply: fills in the position and the time of the command, and the version of the set. Elsewhere it gives RSL_E_STATE. Since ABI 1.16.
rsl_status RSL_CALL rsl_get_applying(struct rsl_applying *applying);

// Writes all of these bytes. After RSL_E_IO the callback should give up: it has failed in any case.
rsl_status RSL_CALL rsl_output_write(struct rsl_output *output, const void *bytes, size_t len);

// Reads up to cap bytes, and sets count. Fewer bytes mean the end. After RSL_E_IO the callback should give up: it has failed in any
// case.
rsl_status RSL_CALL rsl_input_read(struct rsl_input *input,
                                   void *buffer,
                                   size_t cap,
                                   size_t *count);

// Restores the state from the directory, joins the set, and sets replica. It blocks for as long as the restore takes, and does not
// wait for other members. docs/FFI.md lists the settings beyond those of docs/SETTINGS.md; the environment overrides the latter.
//
// RSL_E_CONFIG names the wrong setting as it was written. RSL_E_FAILED gives any other reason.
rsl_status RSL_CALL rsl_replica_start(const struct rsl_application *application,
                                      const struct rsl_setting *settings,
                                      size_t count,
                                      struct rsl_replica **replica);

// Ends the replica in order: writes that are under way get their answers, and a leader hands over. Every later call gives
// RSL_E_STATE. It returns when each call is completed, each state is destroyed and the application is released. Inside a callback it
// returns at once, and all of that follows. Any thread may call it at any time, and more than once. For a member of a test set it
// does nothing.
rsl_status RSL_CALL rsl_replica_stop(const struct rsl_replica *replica);

// Stops the replica, and frees its handle. No other thread may use the handle any more, and no callback. NULL is ignored.
void RSL_CALL rsl_replica_free(struct rsl_replica *replica);

// Fills in what the replica does, without waiting.
rsl_status RSL_CALL rsl_replica_get_progress(const struct rsl_replica *replica, struct rsl_replica_progress *progress);

// Calls take for each member of the set, before it returns.
rsl_status RSL_CALL rsl_replica_get_members(const struct rsl_replica *replica, rsl_member_fn take, void *ctx);

// Calls take with the health of the replica, before it returns. It waits a second at most.
rsl_status RSL_CALL rsl_replica_get_health(const struct rsl_replica *replica, rsl_health_fn take, void *ctx);

// Replicates a command, and completes with its answer when this member has applied it. Without flags it works at any member, waits
// through elections, and is applied once at most. With RSL_WRITE_ONCE or RSL_WRITE_KEY it is also repeated while its outcome is unknown.
//
// The library cannot tell whether the application can read the command. One that apply fails at ends every member.
rsl_status RSL_CALL rsl_replica_write(const struct rsl_replica *replica,
                                      const struct rsl_write *write,
                                      rsl_done_fn done,
                                      void *ctx);

// Sets the most bytes that the commands of one rsl_replica_write_many may count, each with its length plus 64. A caller that encodes
// commands can stop as soon as they count more, because the call then fails with RSL_OUTCOME_INVALID. Since ABI 1.17.
rsl_status RSL_CALL rsl_replica_get_write_limit(const struct rsl_replica *replica,
                                                uint64_t *bytes);

// Replicates commands in this order at less cost, and completes with their answers. Only a leader takes them, and there is no time
// limit. They are no transaction: after RSL_OUTCOME_UNKNOWN any number of the first ones may be applied. required_version is the
// highest that one of them needs. Since ABI 1.16.
rsl_status RSL_CALL rsl_replica_write_many(const struct rsl_replica *replica,
                                           const struct rsl_slice *commands,
                                           size_t count,
                                           uint32_t required_version,
                                           rsl_done_fn done,
                                           void *ctx);

// Calls read, once at most, with a state that contains every write that was answered before this call, at any member. Then it
// completes, with the position from which a stream continues that state. Both callbacks get ctx, on the thread of the completions.
rsl_status RSL_CALL rsl_replica_read(const struct rsl_replica *replica,
                                     rsl_read_fn read,
                                     rsl_done_fn done,
                                     void *ctx);

// Like rsl_replica_read_local, for a state that has every write which was answered more than max_age_ms ago. It asks nobody, and returns
// RSL_FAST_READ_STALE if this member has no state or has not been current within that age. The first call with an age below two seconds
// may fail at a healthy member. Since ABI 1.19.
rsl_status RSL_CALL rsl_replica_read_recent(const struct rsl_replica *replica,
                                            uint32_t max_age_ms,
                                            rsl_read_fn read,
                                            void *ctx);

// Calls read with whatever state this member has, before it returns. That may be of any age, or the empty state of a member with a new
// disk. It blocks while a batch is applied. No callback that has a state may call it.
rsl_status RSL_CALL rsl_replica_read_local(const struct rsl_replica *replica,
                                           rsl_read_fn read,
                                           void *ctx);

// Completes when the set works and this member is up to date, or the replica has ended.
rsl_status RSL_CALL rsl_replica_ready(const struct rsl_replica *replica, rsl_done_fn done, void *ctx);

// Completes when the replica has ended: with RSL_OUTCOME_OK after a stop, and with RSL_OUTCOME_FAILED and the reason if it cannot
// continue. A service should then stop it and exit with an error, so that it is started again.
rsl_status RSL_CALL rsl_replica_ended(const struct rsl_replica *replica,
                                      rsl_done_fn done,
                                      void *ctx);

// Completes with the next applied commands from a position on, their answers, and the position after them. After timeout_ms without a
// command it completes with none. A member has its newest commands since it loaded its state; see the setting stream_memory. A
// member that has not been current for read_timeout gives RSL_OUTCOME_TIMED_OUT.
rsl_status RSL_CALL rsl_replica_next(const struct rsl_replica *replica,
                                     const struct rsl_position *from,
                                     uint32_t timeout_ms,
                                     rsl_done_fn done,
                                     void *ctx);

// Like rsl_replica_next. Without a position, or if this member no longer has that command or the position is from before a recovery or a
// restore, it works like rsl_replica_read instead. Give the position of each outcome to the next call, at any member. Its index also names
// the history of the set. Since ABI 1.16.
rsl_status RSL_CALL rsl_replica_subscribe(const struct rsl_replica *replica,
                                          const struct rsl_position *from_or_null,
                                          uint32_t timeout_ms,
                                          rsl_read_fn read,
                                          rsl_done_fn done,
                                          void *ctx);

// Completes when this member knows of another leader than the one with the id known. The outcome names it. An empty text, there and
// here, means that there is an election. Since ABI 1.16.
rsl_status RSL_CALL rsl_replica_leader_changed(const struct rsl_replica *replica,
                                               const char *known,
                                               rsl_done_fn done,
                                               void *ctx);

// Completes with the progress of this member, as soon as that differs from known or the member has ended. Since ABI 1.16.
rsl_status RSL_CALL rsl_replica_progress_changed(const struct rsl_replica *replica,
                                                 const struct rsl_replica_progress *known,
                                                 rsl_done_fn done,
                                                 void *ctx);

// The number for rsl_cancel_wait of the last call with an rsl_done_fn that this thread has begun. These calls have one:
// rsl_replica_read, _next, _subscribe, _leader_changed, _progress_changed, _ready and _ended. All others have an effect that cannot be
// taken back, and give 0. Since ABI 1.17.
uint64_t RSL_CALL rsl_last_wait(void);

// Ends the wait with this number, and frees what it holds. Its done is still called once, with RSL_OUTCOME_CANCELLED unless another
// outcome comes first. It never blocks or calls back. It ignores 0 and a wait that is over, even if its replica has been freed.
// Since ABI 1.17.
void RSL_CALL rsl_cancel_wait(uint64_t wait);

// Makes these the members, and completes when they are: ID@HOST:PORT,..., as in the setting members. New members were started with
// the setting address, and vote only when they are up to date. Call it at any member. The set continues by itself after a fail-over.
// Since 1.14.
rsl_status RSL_CALL rsl_replica_set_members(const struct rsl_replica *replica,
                                            const char *members,
                                            rsl_done_fn done,
                                            void *ctx);

// Adds a member that was started with the setting address, and completes when it is up to date. Unless is_voting is 0, it gets its
// vote then. Another call continues where one has ended.
rsl_status RSL_CALL rsl_replica_add_member(const struct rsl_replica *replica,
                                           const char *id,
                                           const char *address,
                                           int32_t is_voting,
                                           rsl_done_fn done,
                                           void *ctx);

// Gives a member its vote, as soon as it is up to date.
rsl_status RSL_CALL rsl_replica_promote_member(const struct rsl_replica *replica,
                                               const char *id,
                                               rsl_done_fn done,
                                               void *ctx);

// Removes a member. A leader hands over first.
rsl_status RSL_CALL rsl_replica_remove_member(const struct rsl_replica *replica,
                                              const char *id,
                                              rsl_done_fn done,
                                              void *ctx);

// Ends an unfinished change of the members, and completes when the set has the members from before it. It fails if no change is
// unfinished. Since ABI 1.17.
rsl_status RSL_CALL rsl_replica_cancel_member_change(const struct rsl_replica *replica,
                                                     rsl_done_fn done,
                                                     void *ctx);

// With NULL, gives up the leadership of this member, if it leads and another one can take over. With an id, hands the leadership to
// that member; call it on the leader or on that member. It fails unless that member leads within ten seconds.
rsl_status RSL_CALL rsl_replica_transfer_leadership(const struct rsl_replica *replica,
                                                    const char *id_or_null,
                                                    rsl_done_fn done,
                                                    void *ctx);

// Takes a checkpoint, and completes with its file as the text. Only the leader can do this.
rsl_status RSL_CALL rsl_replica_checkpoint(const struct rsl_replica *replica, rsl_done_fn done, void *ctx);

// Writes a backup to a file. An earlier one there is replaced only when the new one is complete and durable. For a state in memory
// only the leader can do this.
rsl_status RSL_CALL rsl_replica_backup(const struct rsl_replica *replica,
                                       const char *file,
                                       rsl_done_fn done,
                                       void *ctx);

// Makes the directory of a member of a new set from a backup, and blocks meanwhile. The settings are those with which the member then
// starts. Every member is made from the same backup. With logs it sets cut to the first position that is left out, which has to be
// the same for all members.
rsl_status RSL_CALL rsl_replica_restore(const struct rsl_restore *restore,
                                        const struct rsl_setting *settings,
                                        size_t count,
                                        struct rsl_position *cut_or_null);

// Starts 1 to 254 members, and waits until all vote and one leads. The set chooses directories, ids and addresses itself, and ignores
// the environment.
rsl_status RSL_CALL rsl_test_set_start(const struct rsl_application *application,
                                       uint32_t members,
                                       const struct rsl_setting *settings,
                                       size_t count,
                                       struct rsl_test_set **set);

// Ends the members and removes their files. It returns as rsl_replica_stop does. No other thread may use the set any more, but the
// handles of its members stay valid. NULL is ignored.
void RSL_CALL rsl_test_set_free(struct rsl_test_set *set);

// Sets replica to a new handle of a member, which rsl_replica_free releases. It follows the member through restarts, and gives
// RSL_E_STATE while that is stopped. Callbacks may call this.
rsl_status RSL_CALL rsl_test_set_member(const struct rsl_test_set *set,
                                        uint32_t member,
                                        struct rsl_replica **replica);

// Waits until a member leads that is not cut off from the majority, and sets member.
rsl_status RSL_CALL rsl_test_set_leader(const struct rsl_test_set *set, uint32_t *member);

// Applies a command exactly once, through any election. It calls done with the answer before it returns RSL_OK. Of the write, only
// the bytes and the required version count.
rsl_status RSL_CALL rsl_test_set_write(const struct rsl_test_set *set,
                                       const struct rsl_write *write,
                                       rsl_done_fn done,
                                       void *ctx);

// Ends a member without a handover, if it runs.
rsl_status RSL_CALL rsl_test_set_stop(const struct rsl_test_set *set, uint32_t member);

// Stops a member, and starts it on its files.
rsl_status RSL_CALL rsl_test_set_restart(const struct rsl_test_set *set, uint32_t member);

// Restarts a member without any of its files.
rsl_status RSL_CALL rsl_test_set_wipe(const struct rsl_test_set *set, uint32_t member);

// Separates these members from all others, in place of an earlier partition. Without members it ends the partition.
rsl_status RSL_CALL rsl_test_set_partition(const struct rsl_test_set *set,
                                           const uint32_t *members,
                                           size_t count);

// Waits until the members are up to date that run and are not cut off, and fails unless view writes the same for all. It calls view
// on this thread.
rsl_status RSL_CALL rsl_test_set_same_state(const struct rsl_test_set *set,
                                            rsl_view_fn view,
                                            void *ctx);

// Checks each clause of the application's contract, and then runs the set through so many random faults. RSL_E_FAILED names the first
// broken clause. It needs three members, whose handles give RSL_E_STATE meanwhile. It calls draw and view on this thread.
rsl_status RSL_CALL rsl_test_set_shake(const struct rsl_test_set *set,
                                       uint64_t seed,
                                       uint32_t faults,
                                       rsl_draw_fn draw,
                                       rsl_view_fn view,
                                       void *ctx);

// Writes a file for rsl_test_set_check_history, to be kept with the tests: about 70 commands after the present state, with their
// answers, digests and some checkpoints. It calls draw on this thread. Since ABI 1.15.
rsl_status RSL_CALL rsl_test_set_record_history(const struct rsl_test_set *set,
                                                const char *file,
                                                uint64_t seed,
                                                rsl_draw_fn draw,
                                                void *ctx);

// Checks that this build, in this process, loads the checkpoints and replays the commands of such a file with the same digests.
// Without a digest it compares the answers. RSL_E_FAILED names the first difference. Since ABI 1.15.
rsl_status RSL_CALL rsl_test_set_check_history(const struct rsl_test_set *set,
                                               const char *file);

#ifdef __cplusplus
}  // extern "C"
#endif  // __cplusplus

#pragma pack(pop)

#endif  /* RSL_REPLICATED_C_H */
