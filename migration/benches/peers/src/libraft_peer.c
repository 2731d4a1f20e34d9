// A node of libraft 0.15 with its own disk and network code, raft_uv. The first one has the clients.
//
//     libraft_peer ID DIRECTORY ADDRESS_1 ADDRESS_2 ADDRESS_3 IN_FLIGHT BYTES WARM_UP_US DURATION_US
//
// The first node prints the time that it has measured, and then the latency of each write. Each is a uint32_t
// of microseconds. The other nodes run until they are killed, or their parent ends.

#include <limits.h>
#include <raft.h>
#include <raft/uv.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>

enum { NODES = 3, STUCK_MS = 10000 };

static struct raft raft;
static size_t in_flight, bytes;
static uint64_t warm_up_ns, duration_ns;

// The numbers of writes so far. Writes are answered in order, so write n belongs to client n % in_flight.
static uint64_t submitted, answered;
// When each client began its write.
static uint64_t *begun;
static struct raft_buffer *batch;

static enum { ELECTION, WARM_UP, MEASUREMENT } phase;
static uint64_t phase_begun;
static uint32_t *latencies;
static size_t latency_count, latency_room;

static void require(bool holds, const char *what) {
    if (!holds) {
        fprintf(stderr, "libraft: %s has failed. %s\n", what, raft_errmsg(&raft));
        exit(EXIT_FAILURE);
    }
}

static void record(uint64_t took_ns) {
    if (latency_count == latency_room) {
        latency_room = 2 * latency_room + 4096;
        latencies = realloc(latencies, latency_room * sizeof *latencies);
        require(latencies != NULL, "realloc");
    }
    latencies[latency_count++] = (uint32_t)(took_ns / 1000);
}

// At the leader, this answers a client, which begins its next write at once.
static int apply(struct raft_fsm *fsm, const struct raft_buffer *command, void **result) {
    (void)fsm;
    (void)command;
    *result = NULL;
    if (phase != ELECTION) {
        uint64_t now = uv_hrtime();
        uint64_t *since = &begun[answered++ % in_flight];
        record(now - *since);
        *since = now;
    }
    return 0;
}

static void on_applied(struct raft_apply *request, int status, void *result) {
    (void)result;
    require(status == 0, "a write");
    free(request);
}

// Gives the writes of all waiting clients to the library in one call.
static void submit_waiting(void) {
    unsigned count = (unsigned)(in_flight - (submitted - answered));
    if (count == 0) {
        return;
    }
    for (unsigned place = 0; place < count; place++) {
        // The library frees the bytes.
        batch[place] = (struct raft_buffer){.base = raft_malloc(bytes), .len = bytes};
        require(batch[place].base != NULL, "raft_malloc");
        memset(batch[place].base, (uint8_t)submitted, bytes);
        memcpy(batch[place].base, &submitted, sizeof submitted);
        submitted++;
    }
    struct raft_apply *request = malloc(sizeof *request);
    require(request != NULL && raft_apply(&raft, request, batch, count, on_applied) == 0, "raft_apply");
}

static void begin_phase(int next) {
    phase = next;
    phase_begun = uv_hrtime();
    latency_count = 0;
    for (size_t client = 0; client < in_flight; client++) {
        begun[client] = phase_begun;
    }
}

static void report(uint64_t took_ns) {
    uint32_t took = (uint32_t)(took_ns / 1000);
    fwrite(&took, sizeof took, 1, stdout);
    fwrite(latencies, sizeof *latencies, latency_count, stdout);
    require(fflush(stdout) == 0 && !ferror(stdout), "the report");
}

// Runs each time before the loop waits. Like the tasks of the other libraries, a phase begins with all
// clients at once, and ends when each has its last answer.
static void before_waiting(uv_prepare_t *handle) {
    (void)handle;
    uint64_t elapsed = uv_hrtime() - phase_begun;
    uint64_t length = phase == ELECTION ? 0 : phase == WARM_UP ? warm_up_ns : duration_ns;
    require(elapsed < length + STUCK_MS * UINT64_C(1000000), phase == ELECTION ? "the election" : "a write");
    if (phase == ELECTION) {
        if (raft_state(&raft) != RAFT_LEADER) {
            return;
        }
        raft_set_election_timeout(&raft, STUCK_MS);
        begin_phase(WARM_UP);
    } else if (elapsed >= length) {
        if (answered < submitted) {
            return;
        }
        if (phase == MEASUREMENT) {
            report(elapsed);
            exit(EXIT_SUCCESS);
        }
        begin_phase(MEASUREMENT);
    }
    submit_waiting();
}

int main(int count, char **arguments) {
    require(count == 7 + NODES, "reading the arguments");
    raft_id id = strtoull(arguments[1], NULL, 10);
    char *directory = arguments[2];
    char **addresses = &arguments[3];
    char **load = &addresses[NODES];
    in_flight = strtoull(load[0], NULL, 10);
    // The library takes only entries whose length is a multiple of 8.
    bytes = (strtoull(load[1], NULL, 10) + 7) / 8 * 8;
    warm_up_ns = 1000 * strtoull(load[2], NULL, 10);
    duration_ns = 1000 * strtoull(load[3], NULL, 10);
    require(1 <= id && id <= NODES && in_flight > 0 && bytes > 0, "reading the arguments");
    signal(SIGPIPE, SIG_IGN);
    prctl(PR_SET_PDEATHSIG, SIGKILL);

    static struct raft_uv_transport transport;
    static struct raft_io io;
    static struct raft_fsm fsm = {.version = 1, .apply = apply};
    uv_loop_t *loop = uv_default_loop();
    require(raft_uv_tcp_init(&transport, loop) == 0, "raft_uv_tcp_init");
    require(raft_uv_init(&io, loop, directory, &transport) == 0, "raft_uv_init");
    // The nodes start at the same time, so the first attempt to connect may come too early.
    raft_uv_set_connect_retry_delay(&io, 5);
    require(raft_init(&raft, &io, &fsm, id, addresses[id - 1]) == 0, "raft_init");
    raft_set_snapshot_threshold(&raft, UINT_MAX);
    // Only the first node stands for election.
    raft_set_election_timeout(&raft, id == 1 ? 40 : STUCK_MS);

    struct raft_configuration members;
    raft_configuration_init(&members);
    for (raft_id member = 1; member <= NODES; member++) {
        int status = raft_configuration_add(&members, member, addresses[member - 1], RAFT_VOTER);
        require(status == 0, "raft_configuration_add");
    }
    require(raft_bootstrap(&raft, &members) == 0, "raft_bootstrap");
    require(raft_start(&raft) == 0, "raft_start");

    uv_prepare_t clients;
    if (id == 1) {
        begun = calloc(in_flight, sizeof *begun);
        batch = calloc(in_flight, sizeof *batch);
        require(begun != NULL && batch != NULL, "calloc");
        begin_phase(ELECTION);
        uv_prepare_init(loop, &clients);
        uv_prepare_start(&clients, before_waiting);
    }
    return uv_run(loop, UV_RUN_DEFAULT);
}
