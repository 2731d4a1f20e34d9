/* rsl_c.h of release 2.0.0, without comments: what later releases have to keep. Never changes. */
#ifndef RSL_C_H
#define RSL_C_H
#include <stddef.h>
#include <stdint.h>
#if UINTPTR_MAX != 0xffffffffffffffff
#error "librsl is for 64-bit targets"
#endif
#ifdef _WIN32
#define RSL_CALL __cdecl
#else
#define RSL_CALL
#endif
#pragma pack(push, 8)
#define RSL_MEMBER_ID_SIZE 64
#define RSL_HOST_NAME_SIZE 256
#define RSL_MAX_MEMBER_SET_COOKIE 8192
#define RSL_CFG_PROMOTE_WHILE_CATCHING_UP 1
#define RSL_CFG_MEMBER_ID_IN_WORKING_DIR 2
#define RSL_CFG_CANCEL_DISK_IO 4
#define RSL_CFG_GLOBAL_ACCEPT_FLAG 8
#define RSL_CFG_NO_REMOTE_BOOTSTRAP 16
#define RSL_CFG_RELOAD_IN_PLACE 32
#define RSL_CFG_ACCEPT_ALL_MESSAGES 64
#define RSL_CFG_ZEROED_LOG 128
#define RSL_CFG_REPAIR_DAMAGE 256
#define RSL_CFG_PIPELINING 512
#define RSL_CFG_SHARED_CALLBACKS 1024
#define RSL_INIT_DEBUG_LOG 1
#define RSL_EXIT_REASON_SHUTDOWN 1
#define RSL_EXIT_REASON_FATAL 2
#define RSL_CB_DEFAULT_RESOLVE 1
#define RSL_ABI_MAJOR 1
#define RSL_ABI_MINOR 22
#define RSL_REQ_EXCLUSIVE 1
#define RSL_REQ_LAST 2
#define RSL_SET_ID_SIZE 16
typedef struct rsl_cookie_sink rsl_cookie_sink;
typedef struct rsl_machine rsl_machine;
typedef struct rsl_member_set rsl_member_set;
typedef struct rsl_reader rsl_reader;
typedef struct rsl_writer rsl_writer;
typedef int32_t rsl_status;
typedef struct rsl_config {
  uint32_t struct_size;
  uint32_t flags;
  int64_t new_leader_grace_period_sec;
  int64_t heart_beat_interval_sec;
  int64_t election_delay_sec;
  int64_t max_election_randomize_sec;
  int64_t initialize_retry_interval_sec;
  int64_t prepare_retry_interval_sec;
  int64_t vote_retry_interval_sec;
  int64_t vote_max_outstanding_interval_sec;
  int64_t cp_query_retry_interval_sec;
  int64_t max_checkpoint_interval_sec;
  int64_t join_messages_interval_sec;
  int64_t max_log_len_mb;
  uint32_t send_timeout_sec;
  uint32_t receive_timeout_sec;
  uint32_t max_cache_length_mb;
  uint32_t max_votes_in_log;
  uint32_t max_outstanding_per_replica;
  uint32_t max_checkpoints;
  uint32_t max_checkpoint_size_gb;
  uint32_t min_checkpoint_space_file_count;
  uint32_t max_logs;
  uint32_t log_len_randomize;
  uint32_t election_randomize;
  uint32_t fast_read_seq_threshold;
  uint32_t in_memory_execution_queue_size_mb;
  uint32_t num_reader_threads;
  uint32_t max_message_size_mb;
  uint32_t max_message_alert_size_mb;
  const char *working_dir;
  uint32_t request_queue_limit_mb;
  uint32_t pad0;
  uint32_t checkpoint_rate_mb;
  uint32_t pad1;
  uint32_t majority_timeout_sec;
  uint32_t pad2;
  uint32_t disk_hang_limit_sec;
  uint32_t pad3;
} rsl_config;
typedef void (RSL_CALL *rsl_notify_fn)(void *ctx,
                                       int32_t level,
                                       int32_t log_id,
                                       const char *title,
                                       const char *message_or_null);
typedef struct rsl_log_record {
  uint32_t struct_size;
  int32_t level;
  int32_t log_id;
  int32_t line;
  const char *file;
  const char *function;
  const char *title;
  const char *text;
} rsl_log_record;
typedef void (RSL_CALL *rsl_log_fn)(void *ctx, const struct rsl_log_record *record);
typedef struct rsl_init_params {
  uint32_t struct_size;
  uint32_t flags;
  const char *log_path;
  rsl_notify_fn notify;
  void *notify_ctx;
  rsl_log_fn log;
  void *log_ctx;
} rsl_init_params;
typedef struct rsl_exit_policy {
  uint32_t struct_size;
  uint32_t pad0;
  void *ctx;
  int32_t (RSL_CALL *on_exit)(void *ctx, struct rsl_machine *machine, int32_t reason, int32_t exit_code);
} rsl_exit_policy;
typedef struct rsl_node {
  char member_id[RSL_MEMBER_ID_SIZE];
  char host_name[RSL_HOST_NAME_SIZE];
  uint32_t ip;
  uint16_t rsl_port;
  uint16_t learn_port;
  uint16_t app_port;
  uint16_t pad0;
  uint32_t priority;
} rsl_node;
typedef struct rsl_callbacks {
  uint32_t struct_size;
  uint32_t flags;
  int32_t (RSL_CALL *load_state)(void *ctx, struct rsl_reader *reader_or_null);
  void (RSL_CALL *before_execute)(void *ctx);
  void (RSL_CALL *execute_replicated)(void *ctx, const void *request, size_t len, void *cookie, int32_t *save_state);
  void (RSL_CALL *after_execute)(void *ctx);
  void (RSL_CALL *execute_fast_read)(void *ctx, const void *request, size_t len, void *cookie);
  void (RSL_CALL *abort_request)(void *ctx, rsl_status why, void *cookie);
  int32_t (RSL_CALL *try_save_state)(void *ctx, struct rsl_writer *writer);
  void (RSL_CALL *state_saved)(void *ctx, uint64_t seq, const char *file);
  void (RSL_CALL *state_copied)(void *ctx, uint64_t seq, const char *file_or_null, void *cookie);
  void (RSL_CALL *notify_status)(void *ctx, int32_t is_primary);
  void (RSL_CALL *notify_primary_recovered)(void *ctx);
  void (RSL_CALL *notify_configuration_changed)(void *ctx, void *cookie);
  void (RSL_CALL *abort_change_configuration)(void *ctx, rsl_status why, void *cookie);
  int32_t (RSL_CALL *can_become_primary)(void *ctx, struct rsl_cookie_sink *sink);
  int32_t (RSL_CALL *accept_message)(void *ctx, const struct rsl_node *from, const void *data, uint32_t len);
  int32_t (RSL_CALL *resolve_node)(void *ctx, struct rsl_node *node);
  void (RSL_CALL *shut_down)(void *ctx, rsl_status why);
} rsl_callbacks;
typedef struct rsl_member_view {
  uint32_t struct_size;
  uint32_t cookie_len;
  const struct rsl_node *nodes;
  size_t node_count;
  const void *cookie;
} rsl_member_view;
typedef uint32_t (RSL_CALL *rsl_thread_main)(void *arg);
typedef struct rsl_spawn {
  uint32_t struct_size;
  uint32_t pad0;
  void *ctx;
  int32_t (RSL_CALL *spawn)(void *ctx, rsl_thread_main start, int32_t priority, void *arg);
} rsl_spawn;
typedef uint64_t (RSL_CALL *rsl_make_durable_fn)(void *ctx);
typedef uint64_t (RSL_CALL *rsl_make_durable_with_id_fn)(void *ctx, uint8_t *set_id);
typedef struct rsl_health {
  uint32_t struct_size;
  uint8_t is_primary;
  uint8_t connected;
  uint8_t needs_resolve;
  uint8_t pad0;
  char member_id[RSL_MEMBER_ID_SIZE];
  int32_t num_outstanding;
  uint32_t consecutive_failures;
  int64_t failed_at_us;
  int64_t last_request_sent_at_us;
  int64_t last_request_voted_at_us;
  uint64_t last_request_voted_decree;
  uint64_t last_vote_payload;
} rsl_health;
typedef struct rsl_stats {
  uint32_t struct_size;
  uint32_t pad0;
  uint64_t capture_time_us;
  uint64_t decrees_executed;
  uint64_t log_reads;
  uint64_t log_read_bytes;
  uint64_t log_read_us;
  uint64_t log_writes;
  uint64_t log_write_bytes;
  uint64_t log_write_us;
  uint64_t voting_time_us;
  uint32_t log_read_max_us;
  uint32_t log_write_max_us;
  uint32_t voting_time_max_us;
  uint32_t pad1;
} rsl_stats;
typedef struct rsl_engine_status {
  uint32_t struct_size;
  int32_t role;
  int32_t version;
  int32_t is_saving;
  uint32_t configuration;
  uint32_t state_configuration;
  uint32_t defunct;
  uint32_t accepted_configuration;
  uint64_t accepted_decree;
  uint32_t accepted_ballot;
  uint32_t promised_ballot;
  char accepted_member[RSL_MEMBER_ID_SIZE];
  char promised_member[RSL_MEMBER_ID_SIZE];
  char current_primary[RSL_MEMBER_ID_SIZE];
  uint64_t checkpointed_decree;
  uint64_t checkpoint_size;
  uint64_t save_checkpoint_at;
  uint64_t copy_checkpoint_at;
} rsl_engine_status;
typedef struct rsl_log_file {
  uint64_t first;
  uint64_t last;
  uint64_t len;
} rsl_log_file;
typedef uint32_t rsl_win32;
typedef void (RSL_CALL *rsl_save_fn)(void *ctx, struct rsl_writer *writer);
#define RSL_OK 0
#define RSL_FAST_READ_STALE 1
#define RSL_NOT_PRIMARY 2
#define RSL_SHUTTING_DOWN 3
#define RSL_ALREADY_BOOTSTRAPPED 4
#define RSL_BOOTSTRAP_FAILED 5
#define RSL_INVALID_PARAMETER 6
#define RSL_QUEUE_FULL 100
#define RSL_NOT_FORWARDED 101
#define RSL_E_ARGUMENT (-1)
#define RSL_E_STATE (-2)
#define RSL_E_REENTRANT (-3)
#define RSL_E_BUFFER_TOO_SMALL (-4)
#define RSL_E_ABI (-5)
#define RSL_E_CONFIG (-6)
#define RSL_E_IO (-7)
#define RSL_E_CORRUPT (-8)
#define RSL_E_NETWORK (-9)
#define RSL_E_TLS (-10)
#define RSL_E_NOT_FOUND (-11)
#define RSL_E_TOO_LARGE (-12)
#define RSL_E_CALLBACK (-13)
#define RSL_WIN32_OK 0
#define RSL_WIN32_FILE_NOT_FOUND 2
#define RSL_WIN32_PATH_NOT_FOUND 3
#define RSL_WIN32_ACCESS_DENIED 5
#define RSL_WIN32_INVALID_HANDLE 6
#define RSL_WIN32_OUT_OF_MEMORY 14
#define RSL_WIN32_CRC 23
#define RSL_WIN32_SHARING_VIOLATION 32
#define RSL_WIN32_HANDLE_EOF 38
#define RSL_WIN32_FILE_EXISTS 80
#define RSL_WIN32_INVALID_PARAMETER 87
#define RSL_WIN32_DISK_FULL 112
#define RSL_WIN32_INSUFFICIENT_BUFFER 122
#define RSL_WIN32_NAME_TOO_LONG 206
#define RSL_WIN32_IO_DEVICE 1117
#ifdef __cplusplus
extern "C" {
#endif // __cplusplus
rsl_status RSL_CALL rsl_cookie_sink_set(struct rsl_cookie_sink *sink, const void *data, uint32_t len);
uint32_t RSL_CALL rsl_abi_version(void);
uint64_t RSL_CALL rsl_struct_size(int32_t which);
rsl_status RSL_CALL rsl_config_defaults(struct rsl_config *config);
rsl_status RSL_CALL rsl_init(const struct rsl_init_params *params);
void RSL_CALL rsl_notify_warnings(int32_t yes);
void RSL_CALL rsl_shutdown(void);
rsl_status RSL_CALL rsl_set_exit_policy(const struct rsl_exit_policy *policy_or_null);
void RSL_CALL rsl_set_minidump_enabled(int32_t on);
void RSL_CALL rsl_enable_listen_on_all_ips(void);
uint64_t RSL_CALL rsl_tick_count_us(void);
uint64_t RSL_CALL rsl_checksum(const void *data, size_t len);
size_t RSL_CALL rsl_last_error(char *buffer, size_t cap);
void RSL_CALL rsl_fatal(const char *what);
rsl_status RSL_CALL rsl_log(int32_t level, const char *title);
rsl_status RSL_CALL rsl_resolve_node(struct rsl_node *node);
rsl_status RSL_CALL rsl_tls_set_thumbprints(const char *a_or_null,
                                            const char *b_or_null,
                                            int32_t validate_chain,
                                            int32_t check_revocation);
rsl_status RSL_CALL rsl_tls_set_subjects(const char *subject_a_or_null,
                                         const char *parents_a_or_null,
                                         const char *subject_b_or_null,
                                         const char *parents_b_or_null,
                                         int32_t consider_whitelist);
rsl_status RSL_CALL rsl_tls_set_certificate_source(const char *source);
void RSL_CALL rsl_tls_set_checks(int32_t member_names, int32_t end_refused);
int32_t RSL_CALL rsl_tls_is_enabled(void);
rsl_status RSL_CALL rsl_machine_create(const struct rsl_callbacks *callbacks, void *ctx, struct rsl_machine **out);
rsl_status RSL_CALL rsl_machine_initialize(struct rsl_machine *machine,
                                           const struct rsl_config *config,
                                           const struct rsl_member_view *members_or_null,
                                           const struct rsl_node *self_node,
                                           int32_t version,
                                           int32_t serialize_fast_reads,
                                           const struct rsl_spawn *spawn_or_null,
                                           int32_t independent_heartbeat);
rsl_status RSL_CALL rsl_machine_replay(struct rsl_machine *machine, const char *directory, uint64_t max_seq);
rsl_status RSL_CALL rsl_machine_replay_to_checkpoint(struct rsl_machine *machine,
                                                     const char *directory,
                                                     uint64_t max_seq,
                                                     uint64_t checkpoint_seq,
                                                     const char *checkpoint_dir);
int32_t RSL_CALL rsl_machine_is_running(const struct rsl_machine *machine);
rsl_status RSL_CALL rsl_machine_bootstrap(struct rsl_machine *machine,
                                          const struct rsl_member_view *members,
                                          uint32_t timeout_sec);
rsl_status RSL_CALL rsl_machine_pause(struct rsl_machine *machine);
rsl_status RSL_CALL rsl_machine_resume(struct rsl_machine *machine);
rsl_status RSL_CALL rsl_machine_set(struct rsl_machine *machine, const char *name, const char *value);
rsl_status RSL_CALL rsl_machine_use_new_service_defaults(struct rsl_machine *machine);
rsl_status RSL_CALL rsl_machine_use_fast_defaults(struct rsl_machine *machine);
rsl_status RSL_CALL rsl_machine_set_state_on_disk(struct rsl_machine *machine,
                                                  rsl_make_durable_fn make_durable,
                                                  void *ctx);
rsl_status RSL_CALL rsl_machine_set_state_on_disk_with_id(struct rsl_machine *machine,
                                                          rsl_make_durable_with_id_fn make_durable,
                                                          void *ctx);
rsl_status RSL_CALL rsl_machine_unload(struct rsl_machine *machine);
void RSL_CALL rsl_unload_all(void);
rsl_status RSL_CALL rsl_machine_fail(struct rsl_machine *machine, const char *reason_or_null);
void RSL_CALL rsl_machine_destroy(struct rsl_machine *machine);
void RSL_CALL rsl_machine_abandon(struct rsl_machine *machine);
rsl_status RSL_CALL rsl_cancel_call(void *reason);
void *RSL_CALL rsl_take_cancel_reason(void);
rsl_status RSL_CALL rsl_machine_set_exit_policy(struct rsl_machine *machine,
                                                const struct rsl_exit_policy *policy_or_null);
rsl_status RSL_CALL rsl_swap_thread_notify(rsl_notify_fn *notify);
void RSL_CALL rsl_remove_notify(rsl_notify_fn notify);
rsl_status RSL_CALL rsl_machine_replicate(struct rsl_machine *machine,
                                          const void *request,
                                          size_t len,
                                          void *cookie,
                                          uint32_t flags);
rsl_status RSL_CALL rsl_machine_forward(struct rsl_machine *machine,
                                        const void *request,
                                        size_t len,
                                        void *cookie,
                                        uint32_t timeout_ms);
rsl_status RSL_CALL rsl_machine_fast_read(struct rsl_machine *machine,
                                          uint64_t max_seen,
                                          const void *request,
                                          size_t len,
                                          void *cookie,
                                          uint32_t timeout_ms);
rsl_status RSL_CALL rsl_machine_consistent_read(struct rsl_machine *machine,
                                                const void *request,
                                                size_t len,
                                                void *cookie,
                                                uint32_t timeout_ms);
rsl_status RSL_CALL rsl_machine_change_configuration(struct rsl_machine *machine,
                                                     const struct rsl_member_view *members,
                                                     void *cookie);
rsl_status RSL_CALL rsl_machine_copy_state(struct rsl_machine *machine, void *cookie);
rsl_status RSL_CALL rsl_machine_attempt_promotion(struct rsl_machine *machine);
rsl_status RSL_CALL rsl_machine_relinquish_primary(struct rsl_machine *machine);
rsl_status RSL_CALL rsl_machine_change_election_delay(struct rsl_machine *machine, uint32_t seconds);
rsl_status RSL_CALL rsl_machine_allow_save_state(struct rsl_machine *machine, int32_t yes);
rsl_status RSL_CALL rsl_machine_set_vote_payload(struct rsl_machine *machine, uint64_t payload);
rsl_status RSL_CALL rsl_machine_set_accept_messages(struct rsl_machine *machine, int32_t accept);
uint64_t RSL_CALL rsl_machine_current_sequence(const struct rsl_machine *machine);
rsl_status RSL_CALL rsl_machine_get_set_id(const struct rsl_machine *machine, uint8_t *set_id);
uint64_t RSL_CALL rsl_machine_highest_passed_sequence(const struct rsl_machine *machine);
int32_t RSL_CALL rsl_machine_is_stable(const struct rsl_machine *machine);
int32_t RSL_CALL rsl_machine_has_pending_execution(const struct rsl_machine *machine);
rsl_status RSL_CALL rsl_machine_current_primary(struct rsl_machine *machine, struct rsl_node *out);
rsl_status RSL_CALL rsl_machine_get_configuration(struct rsl_machine *machine,
                                                  struct rsl_member_set **out,
                                                  uint32_t *number_or_null);
rsl_status RSL_CALL rsl_machine_replicas_health(struct rsl_machine *machine,
                                                struct rsl_health *array,
                                                size_t cap,
                                                size_t *count);
rsl_status RSL_CALL rsl_machine_replica_health(struct rsl_machine *machine,
                                               const char *member_id,
                                               struct rsl_health *out);
rsl_status RSL_CALL rsl_machine_stats(struct rsl_machine *machine, struct rsl_stats *out);
rsl_status RSL_CALL rsl_machine_engine_status(struct rsl_machine *machine, struct rsl_engine_status *out);
rsl_status RSL_CALL rsl_machine_log_files(struct rsl_machine *machine,
                                          struct rsl_log_file *array,
                                          size_t cap,
                                          size_t *count);
size_t RSL_CALL rsl_member_set_count(const struct rsl_member_set *set);
const struct rsl_node *RSL_CALL rsl_member_set_node(const struct rsl_member_set *set, size_t index);
const void *RSL_CALL rsl_member_set_cookie(const struct rsl_member_set *set, uint32_t *len_or_null);
void RSL_CALL rsl_member_set_free(struct rsl_member_set *set);
size_t RSL_CALL rsl_metrics(char *buffer, size_t cap);
rsl_status RSL_CALL rsl_metrics_listen(const char *address_or_null, uint16_t *port_or_null);
rsl_win32 RSL_CALL rsl_reader_open(const char *path, struct rsl_reader **out);
void RSL_CALL rsl_reader_close(struct rsl_reader *reader);
rsl_win32 RSL_CALL rsl_reader_data_pointer(struct rsl_reader *reader,
                                           uint64_t want,
                                           const void **data,
                                           uint64_t *got_or_null);
rsl_win32 RSL_CALL rsl_reader_read(struct rsl_reader *reader, void *into, uint64_t want, uint64_t *got_or_null);
rsl_win32 RSL_CALL rsl_reader_skip(struct rsl_reader *reader, uint64_t count);
rsl_win32 RSL_CALL rsl_reader_seek(struct rsl_reader *reader, uint64_t offset);
uint64_t RSL_CALL rsl_reader_tell(const struct rsl_reader *reader);
uint64_t RSL_CALL rsl_reader_size(const struct rsl_reader *reader);
uint64_t RSL_CALL rsl_reader_sequence(const struct rsl_reader *reader);
const char *RSL_CALL rsl_reader_path(const struct rsl_reader *reader);
rsl_win32 RSL_CALL rsl_writer_create_like(struct rsl_reader *like, const char *path, struct rsl_writer **out);
rsl_win32 RSL_CALL rsl_writer_write(struct rsl_writer *writer, const void *data, uint64_t len);
rsl_win32 RSL_CALL rsl_writer_close(struct rsl_writer *writer);
rsl_win32 RSL_CALL rsl_writer_abandon(struct rsl_writer *writer);
rsl_win32 RSL_CALL rsl_writer_finish(struct rsl_writer *writer, const char *path);
void RSL_CALL rsl_writer_free(struct rsl_writer *writer);
rsl_status RSL_CALL rsl_checkpoint_save(const char *dir,
                                        int32_t version,
                                        uint64_t last_seq,
                                        uint32_t configuration_number,
                                        const struct rsl_member_view *members_or_null,
                                        rsl_save_fn save,
                                        void *ctx);
rsl_status RSL_CALL rsl_checkpoint_set_members(const char *path,
                                               int32_t version_or_0,
                                               const struct rsl_member_view *members);
rsl_status RSL_CALL rsl_checkpoint_get_members(const char *path, struct rsl_member_set **out);
rsl_win32 RSL_CALL rsl_checkpoint_latest(const char *dir, char *buffer, size_t cap);
rsl_status RSL_CALL rsl_init_directory(const char *dir);
rsl_status RSL_CALL rsl_vouch(const char *dir);
#ifdef __cplusplus
}  // extern "C"
#endif  // __cplusplus
#pragma pack(pop)
#endif  /* RSL_C_H */
