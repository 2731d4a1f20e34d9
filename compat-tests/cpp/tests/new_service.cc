// A new service in a set of three: its defaults, writes at any member, and a state on disk.
#include "rsl.h"

#include <atomic>
#include <fstream>

#include "service.h"

using namespace RSLib;

// Counts requests in a file. "s" asks for a checkpoint.
class Counter : public RSLStateMachine, public Extensions::StateOnDisk {
public:
    std::string store;
    std::atomic<unsigned long long> count{0}, executed{0}, cookies{0}, copies{0}, saves{0}, saved{0}, shutDowns{0};
    std::atomic<int> aborted{0};
    std::atomic<bool> primary{false}, diskIsFull{false};

    unsigned long long MakeDurable() override {
        unsigned long long seqNo = 0;
        std::ifstream(store) >> seqNo;
        return seqNo;
    }

private:
    unsigned long long m_uncommitted = 0;

    void Commit(unsigned long long seqNo, unsigned long long value) {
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

static std::atomic<int> alerts(0);

static void Log(const char*, const char*, int, int, CallBackLogLevel level, const char*, const char* format, va_list arguments) {
    char text[512];
    vsnprintf(text, sizeof text, format, arguments);
    alerts += level == CallBackLogLevel_Alert && strstr(text, "the disk is full") != NULL;
}

int main(int argc, char** argv) {
    CHECK(argc == 5 && RSLInit(NULL, false, NULL, Log));
    Counter members[3];
    RSLNodeCollection nodes;
    RSLConfigParam config;
    strncpy(config.m_workingDir, argv[1], MAX_PATH);
    for (size_t i = 0; i < 3; i++) {
        nodes.Append(TestNode(std::to_string(i).c_str(), atoi(argv[i + 2])));
        members[i].store = std::string(argv[1]) + "/store" + std::to_string(i);
        members[i].UseRSLNewServiceDefaults();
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

    // With the legacy defaults a fail-over takes 9 s or more.
    members[first].UnloadThisOne();
    const auto lost = std::chrono::steady_clock::now();
    primary();
    CHECK(std::chrono::steady_clock::now() - lost < std::chrono::seconds(7));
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

    RSLStateMachine::Unload();
    puts("done");
    return 0;
}
