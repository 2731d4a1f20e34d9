// A new service: its defaults, writes at any member, and a state on disk, with and without the id of its set.
#include "rsl.h"

#include <atomic>
#include <fstream>

#include "service.h"

using namespace RSLib;

// Counts requests in a file. "s" asks for a checkpoint.
class Counter : public RSLStateMachine, public Extensions::StateOnDisk {
public:
    std::string store;
    std::atomic<unsigned long long> count{0}, executed{0}, cookies{0}, copies{0}, saves{0}, saved{0}, shutDowns{0}, thrown{0};
    std::atomic<int> aborted{0};
    std::atomic<bool> primary{false}, diskIsFull{false}, isEndless{false};

    unsigned long long MakeDurable() override {
        unsigned long long seqNo = 0;
        std::ifstream(store) >> seqNo;
        return seqNo;
    }

protected:
    unsigned long long m_uncommitted = 0;

    virtual void Commit(unsigned long long seqNo, unsigned long long value) {
        std::ofstream(store) << seqNo << ' ' << value;
        count = m_uncommitted = value;
    }
    bool LoadState(RSLCheckpointStreamReader* reader) override {
        unsigned long long seqNo = 0, value = 0;
        if (reader == NULL) {
            std::ifstream(store) >> seqNo >> value;
            count = m_uncommitted = value;
            return true;
        }
        unsigned long long state[2];
        unsigned long got = 0;
        CHECK(reader->GetData(state, sizeof state, &got) == NO_ERROR && got == sizeof state);
        CHECK(reader->GetCheckpointSequenceNumber() >= state[0]);
        copies++;
        Commit(reader->GetCheckpointSequenceNumber(), state[1]);
        return true;
    }
    void ExecuteReplicatedRequest(void* request, size_t, void* cookie, bool* saveState) override {
        if (diskIsFull) {
            return FailRSLReplica("the disk is full");
        }
        *saveState = *static_cast<char*>(request) == 's';
        m_uncommitted++;
        executed++;
        cookies += reinterpret_cast<size_t>(cookie);
    }
    void AfterExecuteReplicatedRequests() override { Commit(GetCurrentSequenceNumber(), m_uncommitted); }
    void SaveState(RSLCheckpointStreamWriter* writer) override {
        const unsigned long long state[2] = {MakeDurable(), count};
        saves++;
        for (const std::vector<char> part(1 << 16); isEndless; std::this_thread::sleep_for(std::chrono::milliseconds(5))) {
            if (writer->Write(part.data(), static_cast<unsigned long>(part.size())) != NO_ERROR) {
                thrown++;
                throw std::string("the state cannot be written");
            }
        }
        CHECK(writer->Write(state, sizeof state) == NO_ERROR);
    }
    void StateSaved(unsigned long long, const char*) override { saved++; }
    void AbortRequest(RSLResponseCode status, void*) override { aborted = status; }
    void NotifyStatus(bool isPrimary) override { primary = isPrimary; }
    void ShutDown(RSLResponseCode) override {
        primary = false;
        shutDowns++;
    }
    void ExecuteFastReadRequest(void*, size_t, void*) override {}
    void NotifyConfigurationChanged(void*) override {}
    void AbortChangeConfiguration(RSLResponseCode, void*) override {}
};

// Also stores the id of its set.
class CounterWithId : public Counter {
public:
    Extensions::RSLSetId atLoad;

    Extensions::RSLSetId GetStoredRSLSetId() override {
        Extensions::RSLSetId id;
        std::ifstream(store + ".id", std::ios::binary).read(reinterpret_cast<char*>(id.m_bytes), sizeof id.m_bytes);
        return id;
    }

private:
    void Commit(unsigned long long seqNo, unsigned long long value) override {
        const Extensions::RSLSetId id = GetRSLSetId();
        std::ofstream(store + ".id", std::ios::binary).write(reinterpret_cast<const char*>(id.m_bytes), sizeof id.m_bytes);
        Counter::Commit(seqNo, value);
    }
    bool LoadState(RSLCheckpointStreamReader* reader) override {
        atLoad = GetRSLSetId();
        return Counter::LoadState(reader);
    }
};

static std::string Hex(const Extensions::RSLSetId& id) {
    char text[2 * sizeof id.m_bytes + 1];
    for (size_t i = 0; i < sizeof id.m_bytes; i++) {
        snprintf(text + 2 * i, 3, "%02x", id.m_bytes[i]);
    }
    return text;
}

// [CABI-51] Two sets of one member each. The log of the second is longer, so only the id shows that a store is not its own.
static void TheStoreOfAnotherSetIsRefused(const std::string& directory, char** ports) {
    const std::string none(32, '0');
    CounterWithId sets[2];
    const auto start = [&](size_t i) {
        RSLConfigParam config;
        // The later set uses these ports too, and would not begin beside what looks like its members' former ids.
        strncpy(config.m_workingDir, (directory + "/alone").c_str(), MAX_PATH - 1);
        RSLNodeCollection nodes;
        nodes.Append(TestNode(("only" + std::to_string(i)).c_str(), atoi(ports[i])));
        return sets[i].Initialize(&config, nodes, nodes[0], RSLProtocolVersion_6, false, SpawnThread);
    };
    std::string ids[2];
    for (size_t i = 0; i < 2; i++) {
        CounterWithId& only = sets[i];
        only.store = directory + "/store-only" + std::to_string(i);
        only.UseRSLNewServiceDefaults();
        CHECK(Extensions::InitDirectory((directory + "/alone/only" + std::to_string(i)).c_str()));
        CHECK(only.SetRSLStateOnDisk(&only) && Hex(only.GetRSLSetId()) == none);
        CHECK(Eventually([&] { return start(i); }) && Hex(only.atLoad) == none);
        CHECK(Eventually([&] { return (ids[i] = Hex(only.GetRSLSetId())) != none; }));
        while (only.count == 0 || only.MakeDurable() <= i * sets[0].MakeDurable()) {
            const unsigned long long before = only.count;
            CHECK(only.ForwardRSLRequest("w", 1, NULL, 30000) == RSLSuccess);
            CHECK(Eventually([&] { return only.count > before; }));
        }
        only.UnloadThisOne();
        CHECK(Hex(only.GetStoredRSLSetId()) == ids[i]);
    }
    CHECK(ids[0] != ids[1]);

    const std::string own = sets[1].store;
    sets[1].store = sets[0].store;
    sets[1].executed = 0;
    CHECK(!start(1) && sets[1].executed == 0);
    char text[1024];
    rsl_last_error(text, sizeof text);
    CHECK(strstr(text, ids[0].c_str()) != NULL && strstr(text, ids[1].c_str()) != NULL);

    sets[1].store = own;
    sets[1].atLoad = Extensions::RSLSetId();
    CHECK(Eventually([&] { return start(1); }) && Hex(sets[1].atLoad) == ids[1]);
    sets[1].UnloadThisOne();
}

static std::atomic<int> alerts(0);

static void Log(const char*, const char*, int, int, CallBackLogLevel level, const char*, const char* format, va_list arguments) {
    char text[512];
    vsnprintf(text, sizeof text, format, arguments);
    alerts += level == CallBackLogLevel_Alert && strstr(text, "the disk is full") != NULL;
}

// Shows that fast fail-over is on. Without it, an idle primary logs a heartbeat at least every 2 s.
static bool LogStopsGrowing(Counter& primary) {
    rsl_engine_status before, after;
    std::vector<Extensions::LogFile> logs;
    for (int attempt = 0; attempt < 20; attempt++) {
        CHECK(primary.GetEngineStatus(&before, &logs));
        std::this_thread::sleep_for(std::chrono::seconds(3));
        CHECK(primary.GetEngineStatus(&after, &logs));
        if (after.accepted_decree == before.accepted_decree) {
            return true;
        }
    }
    return false;
}

int main(int argc, char** argv) {
    CHECK(argc == 5 && RSLInit(NULL, false, NULL, Log));
    TheStoreOfAnotherSetIsRefused(argv[1], argv + 2);

    Counter members[3];
    RSLNodeCollection nodes;
    RSLConfigParam config;
    strncpy(config.m_workingDir, argv[1], MAX_PATH);
    for (size_t i = 0; i < 3; i++) {
        nodes.Append(TestNode(std::to_string(i).c_str(), atoi(argv[i + 2])));
        members[i].store = std::string(argv[1]) + "/store" + std::to_string(i);
        members[i].UseRSLNewServiceDefaults();
        CHECK(Extensions::InitDirectory((std::string(argv[1]) + "/" + std::to_string(i)).c_str()));
        CHECK(members[i].SetRSLStateOnDisk(&members[i]));
    }
    const auto start = [&](size_t i) {
        members[i].executed = 0;
        CHECK(Eventually([&] { return members[i].Initialize(&config, nodes, nodes[i], RSLProtocolVersion_6, false, SpawnThread); }));
    };
    const auto primary = [&] {
        size_t i = 0;
        CHECK(Eventually([&] { return members[i = (i + 1) % 3].primary.load(); }));
        return i;
    };
    unsigned long long written = 0;
    const auto write = [&](size_t i, const char* request) {
        const unsigned long long before = members[i].cookies;
        CHECK(members[i].ForwardRSLRequest(request, 1, reinterpret_cast<void*>(7), 30000) == RSLSuccess);
        written++;
        CHECK(Eventually([&] { return members[i].cookies == before + 7 && members[i].count == written; }));
    };
    const auto agree = [&] {
        CHECK(Eventually([&] { return members[0].count == written && members[1].count == written && members[2].count == written; }));
    };

    // Without a majority, a request is certainly not executed.
    CHECK(members[0].ForwardRSLRequest("w", 1, NULL, 50) == RSLShuttingDown);
    start(0);
    CHECK(!members[0].SetRSLStateOnDisk(NULL) && members[0].ForwardRSLRequest("", 0, NULL, 50) == RSLInvalidParameter);
    CHECK(members[0].ForwardRSLRequest("w", 1, NULL, 50) == RSLSuccess);
    CHECK(Eventually([&] { return members[0].aborted == RSLNotForwarded; }));
    start(1);
    start(2);

    // The cookie comes back where the request was made. A checkpoint does not hold the state.
    const size_t first = primary(), other = (first + 1) % 3;
    write(other, "s");
    CHECK(Eventually([&] { return members[0].saved > 0 && members[1].saved > 0 && members[2].saved > 0; }));
    write(other, "w");
    agree();
    CHECK(members[first].cookies == 0 && members[0].saves + members[1].saves + members[2].saves == 0);

    CHECK(LogStopsGrowing(members[first]));
    members[first].UnloadThisOne();
    primary();
    write(other, "w");

    // A restart executes only what the store lacks.
    start(first);
    agree();
    CHECK(members[first].executed == 1 && members[first].copies == 0);

    // A wiped store is copied from a member.
    members[first].UnloadThisOne();
    CHECK(remove(members[first].store.c_str()) == 0);
    start(first);
    agree();
    CHECK(members[first].copies == 1 && members[first].executed == 0);

    // A full disk ends one member, which commits nothing of the decree and so executes it after a restart.
    const unsigned long long stored = members[first].MakeDurable();
    members[first].diskIsFull = true;
    write(other, "w");
    CHECK(Eventually([&] { return members[first].shutDowns == 3; }));
    CHECK(members[first].MakeDurable() == stored && alerts == 1);
    members[first].diskIsFull = false;
    start(first);
    agree();
    CHECK(members[first].executed == 1 && members[first].copies == 1);

    // [CABI-53] The receiver of a state goes away. The sender throws, and continues to serve.
    members[first].UnloadThisOne();
    CHECK(remove(members[first].store.c_str()) == 0);
    Counter &one = members[other], &another = members[(other + 1) % 3];
    const unsigned long long sent = one.saves + another.saves;
    one.isEndless = another.isEndless = true;
    start(first);
    CHECK(Eventually([&] { return one.saves + another.saves > sent; }));
    members[first].UnloadThisOne();
    CHECK(Eventually([&] { return one.thrown + another.thrown > 0; }));
    write(other, "w");
    CHECK(one.shutDowns + another.shutDowns == 0);

    RSLStateMachine::Unload();
    puts("done");
    return 0;
}
