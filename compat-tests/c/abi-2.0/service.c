/* A new service as it was compiled for release 2.0.0: service DIRECTORY MEMBERS. The header beside this file comes first. */
#include "rsl_replicated_c.h"

#include "../check.h"

static int32_t create(void *ctx, const char *store, void **state) {
    (void)ctx, (void)store;
    return (*state = calloc(1, sizeof(uint64_t))) ? RSL_OK : RSL_E_FAILED;
}

static int32_t save(const void *sum, rsl_output *into) { return rsl_output_write(into, sum, sizeof(uint64_t)); }

static int32_t apply(void *sum, const rsl_command *command, rsl_output *answer) {
    *(uint64_t *)sum += command->bytes[0];
    return save(sum, answer);
}

static int32_t load(void *sum, rsl_input *from) {
    size_t count = 0;
    return rsl_input_read(from, sum, sizeof(uint64_t), &count) == RSL_OK && count == sizeof(uint64_t) ? RSL_OK : RSL_E_FAILED;
}

typedef struct call {
    atomic_int is_done;
    int32_t code;
    uint64_t sum;
} call;

static void done(void *ctx, const rsl_outcome *outcome) {
    call *own = ctx;
    own->code = outcome->code;
    if (outcome->answer_len == sizeof own->sum) memcpy(&own->sum, outcome->answer, sizeof own->sum);
    own->is_done = 1;
}

/* Returns the new sum, or the negative code of the outcome. */
static long long add(const rsl_replica *replica, uint32_t flags, const char *key, uint8_t more) {
    const rsl_write write = {.struct_size = sizeof write, .flags = flags, .bytes = &more, .len = 1, .client = 1, .number = 1,
                             .key = {(const uint8_t *)key, strlen(key)}, .retention_ms = 3600000};
    call own = {0};
    SAME(rsl_replica_write(replica, &write, done, &own), RSL_OK);
    WAIT_FOR(own.is_done);
    return own.code == RSL_OUTCOME_OK ? (long long)own.sum : -own.code;
}

int main(int count, char **words) {
    CHECK(count == 3);
    const rsl_application application = {
        .struct_size = sizeof application, .create = create, .destroy = free, .apply = apply, .save = save, .load = load};
    const rsl_setting settings[] = {{"directory", words[1]}, {"id", "1"}, {"members", words[2]}};
    /* The second run repeats the requests of the first, whose answers it has from a checkpoint. */
    for (int run = 0; run < 2; ++run) {
        rsl_replica *replica = NULL;
        SAME(rsl_replica_start(&application, settings, 3, &replica), RSL_OK);
        SAME(add(replica, RSL_WRITE_ONCE, "", 1), 1);
        SAME(add(replica, RSL_WRITE_KEY, "commands", 2), 3);
        SAME(add(replica, RSL_WRITE_KEY, "commands", 9), -RSL_OUTCOME_OTHER_COMMAND);
        SAME(add(replica, RSL_WRITE_KEY | RSL_WRITE_REQUEST, "requests", 4), 7);
        SAME(add(replica, RSL_WRITE_KEY | RSL_WRITE_REQUEST, "requests", 9), 7);
        SAME(add(replica, 0, "", 10), 17 + 10 * run);
        call checkpoint = {0};
        SAME(rsl_replica_checkpoint(replica, done, &checkpoint), RSL_OK);
        WAIT_FOR(checkpoint.is_done);
        SAME(checkpoint.code, RSL_OUTCOME_OK);
        SAME(rsl_replica_stop(replica), RSL_OK);
        rsl_replica_free(replica);
    }
    puts("done");
    return 0;
}
