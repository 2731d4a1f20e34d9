/* rsl_replicated_c.h of release 2.0.0, without comments: what later releases have to keep. Never changes. */
#ifndef RSL_REPLICATED_C_H
#define RSL_REPLICATED_C_H
#include <stddef.h>
#include <stdint.h>
#include "rsl_c.h"
#pragma pack(push, 8)
#define RSL_OUTCOME_OK 0
#define RSL_OUTCOME_NOT_LEADER 1
#define RSL_OUTCOME_NOT_TAKEN 2
#define RSL_OUTCOME_BUSY 3
#define RSL_OUTCOME_INVALID 4
#define RSL_OUTCOME_TOO_EARLY 5
#define RSL_OUTCOME_STOPPED 6
#define RSL_OUTCOME_UNKNOWN 7
#define RSL_OUTCOME_OUTDATED 8
#define RSL_OUTCOME_ANSWER_LOST 9
#define RSL_OUTCOME_FORGOTTEN 10
#define RSL_OUTCOME_TIMED_OUT 11
#define RSL_OUTCOME_FELL_BEHIND 12
#define RSL_OUTCOME_FAILED 13
#define RSL_OUTCOME_OTHER_COMMAND 14
#define RSL_OUTCOME_KEYS_FULL 15
#define RSL_OUTCOME_MAYBE_OTHER_COMMAND 16
#define RSL_OUTCOME_CANCELLED 100
#define RSL_WRITE_ONCE 1
#define RSL_WRITE_AT_LEADER 2
#define RSL_WRITE_KEY 4
#define RSL_WRITE_REQUEST 8
#define RSL_STATES_MAY_SHARE 1
#define RSL_STATES_SEPARATE 2
#define RSL_ENTRY_DEBUG 1
#define RSL_ENTRY_INFO 2
#define RSL_ENTRY_WARNING 3
#define RSL_ENTRY_ERROR 4
#define RSL_ENTRY_ALERT 5
#define RSL_HEALTH_READY 0
#define RSL_HEALTH_WAITS 1
#define RSL_HEALTH_FAILS 2
typedef struct rsl_input rsl_input;
typedef struct rsl_output rsl_output;
typedef struct rsl_replica rsl_replica;
typedef struct rsl_test_set rsl_test_set;
typedef struct rsl_position {
  uint64_t decree;
  uint32_t index;
} rsl_position;
typedef struct rsl_applying {
  uint32_t struct_size;
  uint32_t version;
  struct rsl_position position;
  uint64_t time_us;
} rsl_applying;
typedef struct rsl_command {
  const uint8_t *bytes;
  size_t len;
  struct rsl_position position;
  uint64_t time_us;
} rsl_command;
typedef struct rsl_note {
  uint32_t key;
  const uint8_t *bytes;
  size_t len;
} rsl_note;
typedef struct rsl_application {
  uint32_t struct_size;
  uint32_t version;
  void *ctx;
  void (RSL_CALL *release)(void *ctx);
  void (RSL_CALL *log)(void *ctx, int32_t level, const char *text);
  int32_t log_level;
  int32_t (RSL_CALL *create)(void *ctx, const char *store, void **state);
  void (RSL_CALL *destroy)(void *state);
  int32_t (RSL_CALL *apply)(void *state, const struct rsl_command *command, struct rsl_output *answer);
  int32_t (RSL_CALL *save)(const void *state, struct rsl_output *into);
  int32_t (RSL_CALL *load)(void *state, struct rsl_input *from);
  int32_t (RSL_CALL *snapshot)(const void *state, void **snapshot);
  int32_t (RSL_CALL *save_snapshot)(void *snapshot, struct rsl_output *into);
  void (RSL_CALL *destroy_snapshot)(void *snapshot);
  int32_t (RSL_CALL *use_version)(void *state, uint32_t version);
  int32_t (RSL_CALL *advance)(void *state, uint64_t time_us);
  int32_t (RSL_CALL *alarm)(void *state, uint64_t *time_us);
  int32_t (RSL_CALL *digest)(const void *state, uint64_t *digest);
  int32_t (RSL_CALL *begin)(void *state);
  int32_t (RSL_CALL *commit)(void *state, const struct rsl_note *notes, size_t count);
  void (RSL_CALL *rollback)(void *state);
  int32_t (RSL_CALL *sync)(void *state, const struct rsl_note *notes, size_t count);
  int32_t (RSL_CALL *note)(const void *state, uint32_t key, struct rsl_output *into);
  uint64_t states;
  uint32_t digest_scheme;
  uint32_t has_unordered_commands;
  uint64_t digest_changed_in_service_version;
} rsl_application;
typedef struct rsl_setting {
  const char *name;
  const char *value;
} rsl_setting;
typedef struct rsl_replica_progress {
  uint32_t struct_size;
  uint32_t version;
  int32_t is_leader;
  int32_t has_ended;
  uint64_t applied;
  uint64_t run;
} rsl_replica_progress;
typedef struct rsl_replica_member {
  const char *id;
  const char *client_address;
  int32_t is_voting;
  int32_t is_leader;
} rsl_replica_member;
typedef void (RSL_CALL *rsl_member_fn)(void *ctx, const struct rsl_replica_member *member);
typedef void (RSL_CALL *rsl_health_fn)(void *ctx, int32_t health, const char *why);
typedef struct rsl_slice {
  const uint8_t *bytes;
  size_t len;
} rsl_slice;
typedef struct rsl_write {
  uint32_t struct_size;
  uint32_t flags;
  const uint8_t *bytes;
  size_t len;
  uint64_t client;
  uint64_t number;
  uint32_t timeout_ms;
  uint32_t required_version;
  struct rsl_slice key;
  uint64_t retention_ms;
  struct rsl_slice request;
} rsl_write;
typedef struct rsl_outcome {
  int32_t code;
  int32_t is_not_executed;
  const char *text;
  const uint8_t *answer;
  size_t answer_len;
  const struct rsl_command *commands;
  size_t command_count;
  struct rsl_position position;
  uint64_t number;
  const char *leader;
  const char *leader_address;
  const struct rsl_slice *answers;
  size_t answer_count;
  const struct rsl_replica_progress *progress;
  const struct rsl_position *next_positions;
} rsl_outcome;
typedef void (RSL_CALL *rsl_done_fn)(void *ctx, const struct rsl_outcome *outcome);
typedef void (RSL_CALL *rsl_read_fn)(void *ctx, const void *state);
typedef struct rsl_restore {
  uint32_t struct_size;
  const char *backup;
  const char *token;
  const char *logs;
  struct rsl_position until_position;
  uint64_t until_time_us;
} rsl_restore;
typedef int32_t (RSL_CALL *rsl_view_fn)(void *ctx, const void *state, struct rsl_output *into);
typedef int32_t (RSL_CALL *rsl_draw_fn)(void *ctx, uint64_t random, struct rsl_output *into, uint32_t *required_version);
#define RSL_E_FAILED (-14)
#ifdef __cplusplus
extern "C" {
#endif // __cplusplus
int32_t RSL_CALL rsl_callback_failed(const char *why);
rsl_status RSL_CALL rsl_note_unknown_value(const char *name);
int32_t RSL_CALL rsl_command_is_trusted(void);
int32_t RSL_CALL rsl_command_needs_value_check(void);
rsl_status RSL_CALL rsl_note_dropped_value(const char *name);
rsl_status RSL_CALL rsl_get_applying(struct rsl_applying *applying);
rsl_status RSL_CALL rsl_output_write(struct rsl_output *output, const void *bytes, size_t len);
rsl_status RSL_CALL rsl_input_read(struct rsl_input *input, void *buffer, size_t cap, size_t *count);
rsl_status RSL_CALL rsl_replica_start(const struct rsl_application *application,
                                      const struct rsl_setting *settings,
                                      size_t count,
                                      struct rsl_replica **replica);
rsl_status RSL_CALL rsl_replica_stop(const struct rsl_replica *replica);
void RSL_CALL rsl_replica_free(struct rsl_replica *replica);
rsl_status RSL_CALL rsl_replica_get_progress(const struct rsl_replica *replica, struct rsl_replica_progress *progress);
rsl_status RSL_CALL rsl_replica_get_members(const struct rsl_replica *replica, rsl_member_fn take, void *ctx);
rsl_status RSL_CALL rsl_replica_get_health(const struct rsl_replica *replica, rsl_health_fn take, void *ctx);
rsl_status RSL_CALL rsl_replica_write(const struct rsl_replica *replica,
                                      const struct rsl_write *write,
                                      rsl_done_fn done,
                                      void *ctx);
rsl_status RSL_CALL rsl_replica_get_write_limit(const struct rsl_replica *replica, uint64_t *bytes);
rsl_status RSL_CALL rsl_replica_write_many(const struct rsl_replica *replica,
                                           const struct rsl_slice *commands,
                                           size_t count,
                                           uint32_t required_version,
                                           rsl_done_fn done,
                                           void *ctx);
rsl_status RSL_CALL rsl_replica_read(const struct rsl_replica *replica, rsl_read_fn read, rsl_done_fn done, void *ctx);
rsl_status RSL_CALL rsl_replica_read_recent(const struct rsl_replica *replica,
                                            uint32_t max_age_ms,
                                            rsl_read_fn read,
                                            void *ctx);
rsl_status RSL_CALL rsl_replica_read_local(const struct rsl_replica *replica, rsl_read_fn read, void *ctx);
rsl_status RSL_CALL rsl_replica_ready(const struct rsl_replica *replica, rsl_done_fn done, void *ctx);
rsl_status RSL_CALL rsl_replica_ended(const struct rsl_replica *replica, rsl_done_fn done, void *ctx);
rsl_status RSL_CALL rsl_replica_next(const struct rsl_replica *replica,
                                     const struct rsl_position *from,
                                     uint32_t timeout_ms,
                                     rsl_done_fn done,
                                     void *ctx);
rsl_status RSL_CALL rsl_replica_subscribe(const struct rsl_replica *replica,
                                          const struct rsl_position *from_or_null,
                                          uint32_t timeout_ms,
                                          rsl_read_fn read,
                                          rsl_done_fn done,
                                          void *ctx);
rsl_status RSL_CALL rsl_replica_leader_changed(const struct rsl_replica *replica,
                                               const char *known,
                                               rsl_done_fn done,
                                               void *ctx);
rsl_status RSL_CALL rsl_replica_progress_changed(const struct rsl_replica *replica,
                                                 const struct rsl_replica_progress *known,
                                                 rsl_done_fn done,
                                                 void *ctx);
uint64_t RSL_CALL rsl_last_wait(void);
void RSL_CALL rsl_cancel_wait(uint64_t wait);
rsl_status RSL_CALL rsl_replica_set_members(const struct rsl_replica *replica,
                                            const char *members,
                                            rsl_done_fn done,
                                            void *ctx);
rsl_status RSL_CALL rsl_replica_add_member(const struct rsl_replica *replica,
                                           const char *id,
                                           const char *address,
                                           int32_t is_voting,
                                           rsl_done_fn done,
                                           void *ctx);
rsl_status RSL_CALL rsl_replica_promote_member(const struct rsl_replica *replica,
                                               const char *id,
                                               rsl_done_fn done,
                                               void *ctx);
rsl_status RSL_CALL rsl_replica_remove_member(const struct rsl_replica *replica,
                                              const char *id,
                                              rsl_done_fn done,
                                              void *ctx);
rsl_status RSL_CALL rsl_replica_cancel_member_change(const struct rsl_replica *replica, rsl_done_fn done, void *ctx);
rsl_status RSL_CALL rsl_replica_transfer_leadership(const struct rsl_replica *replica,
                                                    const char *id_or_null,
                                                    rsl_done_fn done,
                                                    void *ctx);
rsl_status RSL_CALL rsl_replica_checkpoint(const struct rsl_replica *replica, rsl_done_fn done, void *ctx);
rsl_status RSL_CALL rsl_replica_backup(const struct rsl_replica *replica,
                                       const char *file,
                                       rsl_done_fn done,
                                       void *ctx);
rsl_status RSL_CALL rsl_replica_restore(const struct rsl_restore *restore,
                                        const struct rsl_setting *settings,
                                        size_t count,
                                        struct rsl_position *cut_or_null);
rsl_status RSL_CALL rsl_test_set_start(const struct rsl_application *application,
                                       uint32_t members,
                                       const struct rsl_setting *settings,
                                       size_t count,
                                       struct rsl_test_set **set);
void RSL_CALL rsl_test_set_free(struct rsl_test_set *set);
rsl_status RSL_CALL rsl_test_set_member(const struct rsl_test_set *set, uint32_t member, struct rsl_replica **replica);
rsl_status RSL_CALL rsl_test_set_leader(const struct rsl_test_set *set, uint32_t *member);
rsl_status RSL_CALL rsl_test_set_write(const struct rsl_test_set *set,
                                       const struct rsl_write *write,
                                       rsl_done_fn done,
                                       void *ctx);
rsl_status RSL_CALL rsl_test_set_stop(const struct rsl_test_set *set, uint32_t member);
rsl_status RSL_CALL rsl_test_set_restart(const struct rsl_test_set *set, uint32_t member);
rsl_status RSL_CALL rsl_test_set_wipe(const struct rsl_test_set *set, uint32_t member);
rsl_status RSL_CALL rsl_test_set_partition(const struct rsl_test_set *set, const uint32_t *members, size_t count);
rsl_status RSL_CALL rsl_test_set_advance_time(const struct rsl_test_set *set, uint64_t by_us);
rsl_status RSL_CALL rsl_test_set_same_state(const struct rsl_test_set *set, rsl_view_fn view, void *ctx);
rsl_status RSL_CALL rsl_test_set_shake(const struct rsl_test_set *set,
                                       uint64_t seed,
                                       uint32_t faults,
                                       rsl_draw_fn draw,
                                       rsl_view_fn view,
                                       void *ctx);
rsl_status RSL_CALL rsl_test_set_record_history(const struct rsl_test_set *set,
                                                const char *file,
                                                uint64_t seed,
                                                rsl_draw_fn draw,
                                                void *ctx);
rsl_status RSL_CALL rsl_test_set_check_history(const struct rsl_test_set *set, const char *file);
rsl_status RSL_CALL rsl_test_set_record_history_with(const struct rsl_test_set *set,
                                                     const char *file,
                                                     uint32_t set_version,
                                                     uint64_t seed,
                                                     rsl_draw_fn draw,
                                                     rsl_view_fn view,
                                                     void *ctx);
rsl_status RSL_CALL rsl_test_set_check_history_with(const struct rsl_test_set *set,
                                                    const char *file,
                                                    rsl_view_fn view,
                                                    void *ctx);
#ifdef __cplusplus
}  // extern "C"
#endif  // __cplusplus
#pragma pack(pop)
#endif  /* RSL_REPLICATED_C_H */
