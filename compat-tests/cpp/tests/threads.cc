// The threads of callbacks, what a callback may call, and the ends of machines. Each run checks the rule that its first argument
// names, in the current directory; the other arguments are three ports.
#include "rsl.h"

#include <atomic>
#include <fstream>
#include <map>
#include <mutex>
#include <set>
#include <stdexcept>

#include <dirent.h>
#include <unistd.h>

#include "service.h"

using namespace RSLib;

static int ports[3];

// Runs the hook of a callback's name, and notes the order and the thread.
class Ring : public RSLStateMachine {
public:
    std::map<std::string, std::function<void()>> on;
    std::atomic<bool> leads{false}, stands{true};
    std::atomic<int> executed{0}, reads{0}, saved{0}, copied{0}, aborted{0};
    SpawnRoutine spawn = SpawnThread;

    bool Start(int self = 0, int count = 0) {
        RSLConfigParam config = TestConfig(Directory(self));
        config.m_electionDelaySec = config.m_newLeaderGracePeriodSec = 2;
        config.m_fastReadSeqThreshold = 100;
        return Initialize(&config, count == 0 ? Members(self, 1) : Members(0, count), Member(self), RSLProtocolVersion_6, false, spawn);
    }
    void Run(int self = 0) { CHECK(Start(self) && Eventually([&] { return leads.load(); })); }
    // The request "!" asks for a checkpoint.
    RSLResponseCode Send(char request) { return ReplicateRequest(&request, 1, this); }
    RSLResponseCode Read(unsigned long long seen = 0, unsigned int timeout = 0) {
        char request = 'r';
        return FastReadRequest(seen, &request, 1, this, timeout);
    }
    void Do(char request) {
        const int before = executed;
        CHECK(Send(request) == RSLSuccess && Eventually([&] { return executed > before; }));
    }
    std::string Order() {
        std::lock_guard<std::mutex> lock(m_mutex);
        return m_order;
    }
    // The one thread of all these callbacks.
    std::thread::id ThreadOf(const std::vector<std::string>& names) {
        std::lock_guard<std::mutex> lock(m_mutex);
        std::set<std::thread::id> all;
        for (const std::string& name : names) {
            CHECK(!m_threads[name].empty());
            all.insert(m_threads[name].begin(), m_threads[name].end());
        }
        CHECK(all.size() == 1);
        return *all.begin();
    }

    static std::string Directory(int self) { return "data" + std::to_string(self); }
    static RSLNode Member(int self) { return TestNode(std::to_string(self + 1).c_str(), ports[self]); }
    static RSLNodeCollection Members(int first, int count) {
        RSLNodeCollection nodes;
        for (int i = first; i < first + count; i++) {
            nodes.Append(Member(i));
        }
        return nodes;
    }

protected:
    bool LoadState(RSLCheckpointStreamReader*) override { return Called("load"); }
    void ExecuteReplicatedRequest(void* request, size_t, void*, bool* save) override {
        *save = *static_cast<char*>(request) == '!';
        executed += Called("execute");
    }
    void ExecuteFastReadRequest(void*, size_t, void*) override { reads += Called("read"); }
    void AbortRequest(RSLResponseCode, void*) override { aborted += Called("abort"); }
    void SaveState(RSLCheckpointStreamWriter* writer) override { CHECK(Called("save") && writer->Write("x", 1) == NO_ERROR); }
    void StateSaved(unsigned long long, const char*) override { saved += Called("saved"); }
    void StateCopied(unsigned long long, const char*, void*) override { copied += Called("copied"); }
    void NotifyStatus(bool is) override { leads = Called(is ? "primary" : "secondary") && is && leads; }
    void NotifyPrimaryRecovered() override { leads = Called("recovered"); }
    void NotifyConfigurationChanged(void*) override { Called("changed"); }
    void AbortChangeConfiguration(RSLResponseCode, void*) override { Called("abort change"); }
    using RSLStateMachine::CanBecomePrimary;
    bool CanBecomePrimary() override { return stands && Called("stand"); }
    bool AcceptMessageFromReplica(RSLNode*, void*, unsigned int) override { return Called("accept"); }
    bool ResolveNode(RSLNode*) override { return Called("resolve"); }
    void ShutDown(RSLResponseCode) override { Called("shut down"); }

private:
    // The hook may delete the ring.
    bool Called(const std::string& name) {
        std::function<void()> hook;
        {
            std::lock_guard<std::mutex> lock(m_mutex);
            m_order += "[" + name + "]";
            m_threads[name].insert(std::this_thread::get_id());
            hook = on.count(name) != 0 ? on[name] : nullptr;
        }
        if (hook) {
            hook();
        }
        return true;
    }

    std::mutex m_mutex;
    std::string m_order;
    std::map<std::string, std::set<std::thread::id>> m_threads;
};

static void Say(const char* text) {
    puts(text);
    fflush(stdout);
}

static void Throw() { throw std::runtime_error("on purpose"); }

static bool Throws(const std::function<void()>& call) {
    try {
        call();
    } catch (const std::runtime_error& error) {
        return std::string(error.what()) == "on purpose";
    }
    return false;
}

static bool EndsWith(const std::string& text, const std::string& end) {
    return text.size() >= end.size() && text.compare(text.size() - end.size(), end.size(), end) == 0;
}

// The first of three members leads.
static void StartSet(Ring* set) {
    set[1].stands = set[2].stands = false;
    for (int i = 2; i >= 0; i--) {
        CHECK(set[i].Start(i, 3));
    }
    CHECK(Eventually([&] { return set[0].leads.load(); }));
}

static void OwnThreads() {
    Ring* rings = new Ring[3];
    std::set<std::thread::id> all = {std::this_thread::get_id()};
    for (int i = 0; i < 3; i++) {
        Ring& ring = rings[i];
        ring.spawn = i == 1 ? SpawnThread : NULL;
        ring.Run(i);
        ring.Do('!');
        ring.Do('a');
        CHECK(ring.Read() == RSLSuccess && Eventually([&] { return ring.reads == 1 && ring.saved == 1; }));
        CHECK(ring.ThreadOf({"load"}) == std::this_thread::get_id());
        all.insert({ring.ThreadOf({"stand", "primary"}), ring.ThreadOf({"recovered", "execute", "save", "saved"}), ring.ThreadOf({"read"})});
    }
    CHECK(all.size() == 10);
}

static void MainThread() {
    Ring* set = new Ring[3];
    static std::atomic<int> resolved(0);
    static std::thread::id first;
    set[0].on["resolve"] = [] {
        if (resolved++ == 0) {
            first = std::this_thread::get_id();
        }
    };
    StartSet(set);
    CHECK(set[0].Order().find("[load][resolve][resolve]") == 0 && first == set[0].ThreadOf({"stand"}));
    set[0].stands = false;
    set[1].stands = true;
    CHECK(Eventually([&] {
        set[1].AttemptPromotion();
        return set[1].leads && !set[0].leads;
    }));
    // A refused heartbeat can depose the primary before it has accepted a message of its successor.
    CHECK(Eventually([&] { return set[0].Order().find("[accept]") != std::string::npos; }));
    set[0].ThreadOf({"stand", "primary", "accept", "secondary"});
}

static int UseStack(int pages) {
    volatile char page[4096];
    page[0] = page[4095] = 1;
    return pages == 0 ? 0 : UseStack(pages - 1) + page[0];
}

// The test gives the process a default of 8 MiB.
static void Stack() {
    Ring& ring = *new Ring;
    ring.spawn = NULL;
    ring.on["primary"] = ring.on["execute"] = ring.on["read"] = [] { CHECK(UseStack(1500) == 1500); };
    ring.Run();
    ring.Do('a');
    CHECK(ring.Read() == RSLSuccess && Eventually([&] { return ring.reads == 1; }));
}

static void BootstrapOrder() {
    Ring ring;
    RSLConfigParam config = TestConfig("data");
    RSLMemberSet members(Ring::Members(0, 1), NULL, 0);
    ring.on["changed"] = [] { std::this_thread::sleep_for(std::chrono::milliseconds(20)); };
    ring.on["primary"] = [&] { CHECK(ring.Bootstrap(&members, 60) == RSLAlreadyBootstrapped); };
    CHECK(ring.Initialize(&config, Ring::Member(0), RSLProtocolVersion_6, false, SpawnThread));
    CHECK(ring.Bootstrap(&members, 60) == RSLSuccess && ring.Send('a') == RSLSuccess);
    CHECK(Eventually([&] { return ring.leads.load(); }));
    CHECK(ring.Order().find("[load][saved][changed][stand][primary][recovered]") == 0);
    ring.ThreadOf({"saved", "changed", "stand", "primary"});
    RSLStateMachine::Unload();
}

static void UnloadingThread() {
    Ring ring;
    std::atomic<bool> refuses(false);
    ring.on["read"] = [&] { CHECK(Eventually([&] { return refuses = refuses || ring.Send('a') == RSLShuttingDown; })); };
    ring.Run();
    ring.Pause();
    // The second read can run, and does. The third one waits for a later decree.
    CHECK(ring.Send('a') == RSLSuccess && ring.Read() == RSLSuccess && ring.Read() == RSLSuccess);
    CHECK(ring.Read(ring.GetCurrentSequenceNumber() + 50, 60000) == RSLSuccess);
    ring.UnloadThisOne();
    CHECK(ring.reads == 2 && ring.aborted >= 2 && EndsWith(ring.Order(), "[abort][shut down]"));
    CHECK(ring.ThreadOf({"abort", "shut down"}) == std::this_thread::get_id());
}

static void RingManagesRings() {
    Ring master, created;
    Ring* dropped = new Ring;
    master.on["execute"] = [&] {
        RSLConfigParam config = TestConfig("created");
        RSLMemberSet members(Ring::Members(2, 1), NULL, 0);
        CHECK(created.Initialize(&config, Ring::Member(2), RSLProtocolVersion_6, false, SpawnThread));
        CHECK(created.Bootstrap(&members, 60) == RSLSuccess);
        dropped->UnloadThisOne();
        CHECK(dropped->ThreadOf({"shut down"}) == std::this_thread::get_id());
        delete dropped;
        Ring replayed;
        CHECK(replayed.Replay(Ring::Directory(1).c_str(), 1000) && replayed.executed >= 1);
        CHECK(!master.Start() && !master.Replay("created", 1));
    };
    master.Run(0);
    dropped->Run(1);
    dropped->Do('a');
    dropped->Do('a');
    master.Do('a');
    RSLStateMachine::Unload();
}

static void RingsUnloadEachOther() {
    Ring rings[2];
    std::atomic<int> inside(0);
    for (int i = 0; i < 2; i++) {
        rings[i].on["execute"] = [&] {
            inside++;
            CHECK(Eventually([&] { return inside == 2; }));
            RSLStateMachine::Unload();
        };
        rings[i].Run(i);
        CHECK(rings[i].Send('a') == RSLSuccess);
    }
    CHECK(Eventually([&] { return EndsWith(rings[0].Order(), "[shut down]") && EndsWith(rings[1].Order(), "[shut down]"); }));
    RSLStateMachine::Unload();
}

static void CallsInCallbacks() {
    Ring ring;
    ring.on["load"] = [&] {
        CHECK(ring.Read() == RSLSuccess && ring.Read(1) == RSLFastReadStale && ring.CopyStateFromReplica(NULL) == RSLSuccess);
        std::thread([&] { CHECK(ring.Read() == RSLSuccess); }).join();
    };
    ring.on["stand"] = [&] { CHECK(ring.CopyStateFromReplica(NULL) == RSLSuccess && Eventually([&] { return ring.copied >= 2; })); };
    ring.on["execute"] = [&] { ring.executed == 0 ? ring.Pause() : void(); };
    ring.on["read"] = [&] { ring.executed == 1 ? ring.Resume() : void(); };
    ring.Run();
    CHECK(Eventually([&] { return ring.reads == 2; }));
    ring.Do('a');
    CHECK(ring.Send('a') == RSLSuccess);
    std::this_thread::sleep_for(std::chrono::milliseconds(200));
    CHECK(ring.executed == 1 && ring.Read() == RSLSuccess && Eventually([&] { return ring.executed == 2; }));
    RSLStateMachine::Unload();
}

// Log entries come from the thread that would have to answer.
static std::atomic<Ring*> queried;
static std::atomic<int> queries;
static void QueryInEntry(const char*, const char*, int, int, CallBackLogLevel, const char*, const char*, va_list) {
    ReplicaHealth health;
    if (Ring* ring = queried) {
        ring->GetReplicasInformation(1, &health);
        queries++;
    }
}

static void QueriesInLogEntries() {
    CHECK(RSLInit(NULL, false, NULL, QueryInEntry));
    Ring ring;
    ring.on["load"] = [&] { queried = &ring; };
    ring.Run();
    ring.UnloadThisOne();
    queried = NULL;
    CHECK(queries > 0);
}

static void SavingForbiddenAtOnce() {
    Ring ring;
    ring.on["execute"] = [&] { ring.executed == 0 ? ring.AllowSaveState(false) : void(); };
    ring.Run();
    ring.Do('!');
    ring.Do('a');
    CHECK(ring.Order().find("[save]") == std::string::npos);
    ring.AllowSaveState(true);
    CHECK(Eventually([&] { return ring.saved == 1; }));
    RSLStateMachine::Unload();
}

static void HangingPromotion() {
    Ring* set = new Ring[3];
    set[0].on["primary"] = [set] {
        set[0].stands = false;
        set[1].stands = true;
        CHECK(Eventually([&] { return set[1].leads.load(); }));
    };
    set[1].stands = set[2].stands = false;
    for (int i = 2; i >= 0; i--) {
        CHECK(set[i].Start(i, 3));
    }
    CHECK(Eventually([&] { return set[0].Order().find("[secondary]") != std::string::npos; }));
}

static void Exceptions() {
    Ring ring;
    ring.on["load"] = Throw;
    CHECK(Throws([&] { ring.Start(); }));
    ring.on.clear();
    ring.Run();
    for (int i = 0; i < 3; i++) {
        ring.Do('a');
    }
    ring.UnloadThisOne();

    Ring again;
    again.on["execute"] = [&] { again.executed % 2 == 1 ? Throw() : void(); };
    CHECK(Throws([&] { again.Replay(Ring::Directory(0).c_str(), 1000); }));
    CHECK(again.Order() == "[load][execute][execute]" && again.GetCurrentSequenceNumber() > 0);
    CHECK(Throws([&] { again.Start(); }));
    again.on.clear();
    again.spawn = [](unsigned int(__stdcall*)(void*), ThreadPriority, void*) { Throw(); };
    CHECK(Throws([&] { again.Start(); }));

    // The exception comes before the end of the process would.
    Ring last;
    last.spawn = NULL;
    last.on["shut down"] = Throw;
    last.Run();
    CHECK(last.executed == 3 && Throws([&] { last.UnloadThisOne(); }));
    last.leads = false;
    last.Run();
    CHECK(Throws(RSLStateMachine::Unload));
}

static void Deleted() {
    Ring* ring = new Ring;
    ring->spawn = NULL;
    ring->on["shut down"] = [] { CHECK(false); };
    ring->Run();
    ring->Do('a');
    RSLUnload();
    delete ring;
    // Directory and ports are free.
    ring = new Ring;
    ring->on["shut down"] = [&] {
        RSLUnload();
        delete ring;
    };
    ring->Run();
    CHECK(ring->executed == 1);
    ring->UnloadThisOne();
}

static void GlobalAtReturn() {
    static Ring ring;
    ring.spawn = NULL;
    ring.Run();
}

static void ExitInShutDown() {
    static Ring ring;
    ring.spawn = NULL;
    ring.on["shut down"] = [] {
        Say("done");
        exit(7);
    };
    ring.Run();
    RSLStateMachine::Unload();
}

// The destructor of a thread that still runs would abort. This one waits for input, and holds the lock of that stream.
static void EndWithoutDestructors() {
    int ends[2];
    CHECK(pipe(ends) == 0 && dup2(ends[0], 0) == 0);
    static std::thread worker(getchar);
    Ring* ring = new Ring;
    ring->spawn = NULL;
    ring->on["shut down"] = [ring] {
        printf("done\n");
        delete ring;
    };
    ring->Run();
    ring->UnloadThisOne();
    CHECK(false);
}

static int ThreadsOfLibrary() {
    int count = 0;
    DIR* tasks = opendir("/proc/self/task");
    while (const dirent* task = readdir(tasks)) {
        std::ifstream file(std::string("/proc/self/task/") + task->d_name + "/comm");
        std::string name;
        count += std::getline(file, name) && name.compare(0, 3, "rsl") == 0;
    }
    closedir(tasks);
    return count;
}

static void NoThreadLeft() {
    for (int round = 0; round < 2; round++) {
        CHECK(RSLInit("logs") && Extensions::ServeMetrics("127.0.0.1:0"));
        Ring set[3];
        StartSet(set);
        set[0].Do('a');
        CHECK(ThreadsOfLibrary() > 0);
        RSLStateMachine::Unload();
        RSLUnload();
        // The system lists a thread for a moment after it was joined.
        std::this_thread::sleep_for(std::chrono::milliseconds(200));
        CHECK(ThreadsOfLibrary() == 0);
    }
}

static void SharedCallbacks() {
    Ring rings[3];
    Extensions::Options options;
    options.m_sharedCallbacks = true;
    std::atomic<int> blocked(0);
    for (int i = 0; i < 3; i++) {
        if (i == 0) {
            CHECK(!rings[i].SetRSLSetting("shared_callbacks", "sometimes") && rings[i].SetRSLSetting("shared_callbacks", "on"));
        } else {
            rings[i].SetOptions(options);
        }
        rings[i].on["execute"] = [&] {
            blocked++;
            CHECK(Eventually([&] { return rings[2].aborted == 1; }));
        };
        rings[i].Run(i);
        CHECK(rings[i].Send('a') == RSLSuccess);
    }
    CHECK(Spawned() == 0 && Eventually([&] { return blocked == 3; }));
    CHECK(rings[2].Read(rings[2].GetCurrentSequenceNumber() + 50, 10) == RSLSuccess);
    CHECK(Eventually([&] { return rings[2].executed == 1; }));
    RSLStateMachine::Unload();
    CHECK(rings[0].ThreadOf({"shut down"}) == std::this_thread::get_id());
}

int main(int argc, char** argv) {
    const std::map<std::string, void (*)()> rules = {
        {"own threads", OwnThreads},
        {"main thread", MainThread},
        {"stack", Stack},
        {"bootstrap", BootstrapOrder},
        {"unloading thread", UnloadingThread},
        {"ring manages rings", RingManagesRings},
        {"rings unload each other", RingsUnloadEachOther},
        {"calls in callbacks", CallsInCallbacks},
        {"queries in log entries", QueriesInLogEntries},
        {"saving forbidden", SavingForbiddenAtOnce},
        {"hanging promotion", HangingPromotion},
        {"exceptions", Exceptions},
        {"deleted", Deleted},
        {"global at return", GlobalAtReturn},
        {"exit in shut down", ExitInShutDown},
        {"end without destructors", EndWithoutDestructors},
        {"no thread left", NoThreadLeft},
        {"shared callbacks", SharedCallbacks},
    };
    CHECK(argc == 5 && RSLInit(NULL));
    for (int i = 0; i < 3; i++) {
        ports[i] = atoi(argv[i + 2]);
    }
    // A rule that is broken often hangs.
    std::thread([] {
        std::this_thread::sleep_for(std::chrono::seconds(90));
        CHECK(!"the rule ends");
    }).detach();
    rules.at(argv[1])();
    Say("done");
    return 0;
}
