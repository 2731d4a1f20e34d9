// The library as a guest in a service's process: signals, memory, settings, text and threads. Linux only.
// usage: guest CASE PORT [ARGUMENT], in an empty directory.
#include "service.h"

#include <arpa/inet.h>
#include <dirent.h>
#include <malloc.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

#include <climits>
#include <fstream>

using namespace RSLib;

static const size_t MiB = 1 << 20;
static int port;

class Guest : public Service {
public:
    Guest() : resolved(0), mayRead(false), config(TestConfig("data")) { nodes.Append(TestNode("1", port)); }
    void Start() { CHECK(Initialize(&config, nodes, nodes[0], RSLProtocolVersion_6, false, SpawnThread)); }
    void Lead() {
        Start();
        CHECK(Eventually([&] {
            AttemptPromotion();
            return recovered.load();
        }));
    }

    std::atomic<int> resolved;
    std::atomic<bool> mayRead;
    RSLConfigParam config;
    RSLNodeCollection nodes;

protected:
    void ExecuteFastReadRequest(void*, size_t, void*) override {
        CHECK(Eventually([&] { return mayRead.load(); }));
        reads++;
    }
    bool ResolveNode(RSLNode*) override {
        resolved++;
        return true;
    }
};

static int Ask(unsigned short server, int times) {
    sockaddr_in address = sockaddr_in();
    address.sin_family = AF_INET;
    address.sin_port = htons(server);
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    const int link = socket(AF_INET, SOCK_STREAM, 0);
    CHECK(connect(link, reinterpret_cast<sockaddr*>(&address), sizeof address) == 0);
    std::string text;
    for (int i = 0; i < times; i++) {
        text += times == 1 ? "GET /readyz HTTP/1.0\r\n\r\n" : "GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n";
    }
    CHECK(send(link, text.data(), text.size(), MSG_NOSIGNAL) == static_cast<ssize_t>(text.size()));
    return link;
}

static std::string Readiness(unsigned short server) {
    const int link = Ask(server, 1);
    std::string text;
    for (char byte; read(link, &byte, 1) == 1;) {
        text += byte;
    }
    close(link);
    return text;
}

// The client answers the first page with a reset, so the write of a later one fails.
static void Scrape(Guest& guest) {
    signal(SIGPIPE, SIG_DFL);
    guest.Lead();
    unsigned short server = 0;
    CHECK(rsl_metrics_listen("127.0.0.1:0", &server) == RSL_OK);
    for (int i = 0; i < 20; i++) {
        close(Ask(server, 10));
        CHECK(Readiness(server).find("200 OK") != std::string::npos);
    }
    CHECK(signal(SIGPIPE, SIG_DFL) == SIG_DFL);
}

static void Limits(Guest& guest) {
    mallopt(M_ARENA_MAX, 2);
    const rlimit limit = {1024 * MiB, 1024 * MiB};
    CHECK(setrlimit(RLIMIT_AS, &limit) == 0);
    guest.config.m_maxMessageSizeMB = 1;
    guest.Lead();
    // Whoever copies these bytes crashes.
    const size_t huge = 300 * MiB;
    void* unreadable = mmap(NULL, huge, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    CHECK(unreadable != MAP_FAILED);
    CHECK(guest.ReplicateRequest(unreadable, 2 * MiB, NULL) == RSLInvalidParameter);
    CHECK(guest.FastReadRequest(0, unreadable, huge, NULL) == RSLInvalidParameter);
    CHECK(guest.FastReadRequest(1000, unreadable, MiB, NULL) == RSLFastReadStale);

    // Reads above the message limit work, as with legacy, until they fill a quarter of the memory.
    std::vector<char> bytes(2 * MiB);
    unsigned long long accepted = 0;
    while (guest.FastReadRequest(0, &bytes[0], bytes.size(), NULL) == RSLSuccess) {
        accepted++;
    }
    CHECK(accepted == 127 || accepted == 128);
    CHECK(guest.FastReadRequest(0, unreadable, 8 * MiB, NULL) == RSLQueueFull);
    guest.mayRead = true;
    CHECK(Eventually([&] { return guest.reads == accepted; }));
    CHECK(guest.FastReadRequest(0, &bytes[0], bytes.size(), NULL) == RSLSuccess);
}

static void Members(Guest& guest, int count) {
    for (int i = 1; i < count; i++) {
        // Nobody listens there.
        RSLNode node = TestNode(std::to_string(i + 1).c_str(), port);
        node.m_ip = htonl(0x7f010000u + static_cast<unsigned int>(i));
        guest.nodes.Append(node);
    }
    guest.Start();
    CHECK(Eventually([&] { return guest.resolved >= 2 * count; }));
    rusage usage;
    CHECK(getrusage(RUSAGE_SELF, &usage) == 0);
    printf("%ld\n", usage.ru_maxrss);
}

static void Extremes(Guest& guest) {
    RSLConfigParam& config = guest.config;
    config.m_maxCheckpointIntervalSec = LLONG_MAX;
    config.m_maxElectionRandomizeSec = config.m_maxMessageSizeMB = config.m_maxMessageAlertSizeMB = INT_MAX;
    config.m_maxCheckpointSizeGB = config.m_minCheckpointSpaceFileCount = config.m_inMemoryExecutionQueueSizeMB = INT_MAX;
    config.m_maxCheckpoints = config.m_maxLogs = config.m_maxOutstandingPerReplica = config.m_fastReadSeqThreshold = INT_MAX;
    config.m_logLenRandomize = config.m_electionRandomize = config.m_numReaderThreads = 100;
    config.m_maxLogLenMB = 102400;
    guest.Lead();
    guest.wantSave = true;
    char request[] = {1};
    CHECK(guest.FastReadRequest(INT_MAX, request, 1, NULL, UINT_MAX) == RSLSuccess);
    CHECK(guest.ReplicateRequest(request, 1, NULL) == RSLSuccess);
    CHECK(Eventually([&] { return guest.saved > 0; }));
}

// Leaves the machine running until standard input ends, so that tools can ask it.
static void Names(Guest& guest) {
    CHECK(RSLInit("logs", true));
    strcpy(guest.nodes[0].m_memberIdString, "m\nFORGED\x1b[2J\xc2\x9b");
    strcpy(guest.nodes[0].m_hostName, "h\r\nFORGED\x1b[2J");
    strcpy(guest.config.m_workingDir, "d\nFORGED\x1b[2J");
    guest.Lead();
    guest.wantSave = true;
    char request[] = {1};
    CHECK(guest.ReplicateRequest(request, 1, NULL) == RSLSuccess);
    CHECK(Eventually([&] { return guest.saved > 0; }));
    puts("ready");
    fflush(stdout);
    getchar();
    guest.UnloadThisOne();
    // Without a member set it is never ready.
    strcpy(guest.config.m_workingDir, "waits");
    Guest waiting;
    CHECK(waiting.Initialize(&guest.config, guest.nodes[0], RSLProtocolVersion_6, false, SpawnThread));
    unsigned short server = 0;
    CHECK(rsl_metrics_listen("127.0.0.1:0", &server) == RSL_OK);
    std::ofstream("readyz") << Readiness(server);
    waiting.UnloadThisOne();
}

static int Threads() {
    int count = 0;
    DIR* tasks = opendir("/proc/self/task");
    while (const dirent* task = readdir(tasks)) {
        count += task->d_name[0] != '.';
    }
    closedir(tasks);
    return count;
}

static void LogAndMetricsThreads() {
    const int before = Threads();
    CHECK(RSLInit("logs") && Extensions::ServeMetrics("127.0.0.1:0") && Threads() >= before + 2);
    RSLUnload();
    // The system lists a thread for a moment after it was joined.
    CHECK(Eventually([&] { return Threads() == before; }));
}

static std::atomic<int> entries(0);

static void InitInLogCallback(Guest& guest) {
    rsl_init_params params = rsl_init_params();
    params.struct_size = sizeof params;
    params.log = [](void*, const rsl_log_record*) {
        CHECK(RSLInit(NULL));
        entries++;
    };
    CHECK(rsl_init(&params) == RSL_OK);
    guest.Lead();
    CHECK(entries > 0);
}

int main(int argc, char** argv) {
    CHECK(argc >= 3);
    alarm(120);
    const std::string name = argv[1];
    port = atoi(argv[2]);
    Guest guest;
    if (name == "threads") {
        LogAndMetricsThreads();
    }
    CHECK(RSLInit(NULL));
    if (name == "scrape") {
        Scrape(guest);
    } else if (name == "limits") {
        Limits(guest);
    } else if (name == "members") {
        Members(guest, atoi(argv[3]));
    } else if (name == "extremes") {
        Extremes(guest);
    } else if (name == "names") {
        Names(guest);
    } else if (name == "init-in-log") {
        InitInLogCallback(guest);
    } else {
        CHECK(name == "threads");
    }
    guest.UnloadThisOne();
    RSLUnload();
    return 0;
}
