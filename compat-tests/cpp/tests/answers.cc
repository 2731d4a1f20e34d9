// What a running service gets from the library, and how long it stays valid. Usage: answers PART DIRECTORY PORT PORT PORT
#include "rslutil.h"

#include <sys/stat.h>
#include <unistd.h>

#include <map>

#include "service.h"

using namespace RSLib;

static int ports[3];

// A service whose callbacks a test can replace before it starts.
class Observer : public Service {
public:
    Observer() : candidate(true), refusesLoads(false), config(TestConfig("data")) { config.m_addMemberIdToWorkingDir = true; }

    std::atomic<bool> candidate;
    bool refusesLoads;
    std::string copiedFile;
    RSLConfigParam config;
    std::function<void()> onLoad, onAfter;
    std::function<void(char*, size_t)> onExecute;
    std::function<void(RSLNode*, char*)> onAccept;
    std::function<void(RSLNode*)> onResolved;

    bool Start(const RSLNodeCollection& nodes, const RSLNode& self) {
        primary = recovered = false;
        return Initialize(&config, nodes, self, RSLProtocolVersion_6, false, SpawnThread);
    }
    bool StartAlone(const RSLNode& self) {
        RSLNodeCollection nodes;
        nodes.Append(self);
        return Start(nodes, self);
    }
    void Lead() {
        CHECK(Eventually([&] { return primary && recovered; }));
    }
    void Execute(std::string request) {
        const unsigned long long before = executed;
        CHECK(Eventually([&] { return ReplicateRequest(&request[0], request.size(), NULL) == RSLSuccess; }));
        CHECK(Eventually([&] { return executed > before; }));
    }
    void Checkpoint() {
        const unsigned long long before = saved;
        wantSave = true;
        Execute("s");
        CHECK(Eventually([&] { return saved > before; }));
    }
    RSLNode Primary() {
        RSLNode node;
        GetCurrentPrimary(&node);
        return node;
    }
    // Number, size and cookie of the configuration.
    std::string Configuration() {
        RSLMemberSet set;
        unsigned int number = 99, length = 0;
        CHECK(GetConfiguration(&set, &number));
        const char* cookie = static_cast<char*>(set.GetConfigurationCookie(&length));
        return std::to_string(number) + "/" + std::to_string(set.GetNumMembers()) + "/" + std::string(cookie, cookie + length);
    }
    RSLNode FirstMember() {
        RSLMemberSet set;
        CHECK(GetConfiguration(&set));
        return *set.GetMemberInfo(0);
    }

protected:
    bool LoadState(RSLCheckpointStreamReader* reader) override {
        if (onLoad) {
            onLoad();
        }
        return !refusesLoads && Service::LoadState(reader);
    }
    void ExecuteReplicatedRequest(void* request, size_t len, void* cookie, bool* saveState) override {
        if (onExecute) {
            onExecute(static_cast<char*>(request), len);
        }
        Service::ExecuteReplicatedRequest(request, len, cookie, saveState);
    }
    void AfterExecuteReplicatedRequests() override {
        if (onAfter) {
            onAfter();
        }
        afters++;
    }
    void StateCopied(unsigned long long, const char* fileName, void*) override {
        copiedFile = fileName == NULL ? "none" : fileName;
        copied++;
    }
    using Service::CanBecomePrimary;
    bool CanBecomePrimary() override { return candidate; }
    bool AcceptMessageFromReplica(RSLNode* node, void* data, unsigned int) override {
        if (onAccept) {
            onAccept(node, static_cast<char*>(data));
        }
        return true;
    }
    bool ResolveNode(RSLNode* node) override {
        const bool found = Service::ResolveNode(node);
        if (onResolved) {
            onResolved(node);
        }
        return found;
    }
};

static bool Exists(const std::string& path) { return access(path.c_str(), F_OK) == 0; }

static std::string Fields(const RSLNode& node) {
    return std::string(node.m_memberIdString) + (node.m_ip == 0 ? " unresolved" : " resolved") +
           (node.m_rslLearnPort == 0 ? "" : " learn") + " app=" + std::to_string(node.m_appPort) + " priority=" + std::to_string(node.m_priority);
}

static void Nodes() {
    Observer set[3];
    RSLNodeCollection nodes;
    for (int i = 0; i < 3; i++) {
        nodes.Append(TestNode(std::to_string(i + 1).c_str(), ports[i]));
        strcpy(nodes[nodes.Count() - 1].m_hostName, "localhost");
        set[i].candidate = i == 0;
        set[i].config.m_electionDelaySec = 5;
    }
    RSLNode own = nodes[0];
    own.m_priority = 9;
    nodes[0].m_ip = 0;
    nodes[0].m_appPort = 80;
    nodes[0].m_priority = 5;
    std::atomic<RSLNode*> sender(NULL);
    std::atomic<char*> cookie(NULL);
    set[1].onAccept = [&](RSLNode* node, char* data) {
        CHECK((sender == NULL || sender == node) && (cookie == NULL || cookie == data));
        sender = node;
        cookie = data;
    };
    set[2].onResolved = [](RSLNode* node) { node->m_appPort = 443; };
    for (size_t i = 0; i < 3; i++) {
        CHECK(set[i].Start(nodes, i == 0 ? own : nodes[i]));
    }
    set[0].Lead();
    set[0].Execute("a");
    CHECK(Eventually([&] { return set[1].executed == 1 && set[2].executed == 1 && sender != NULL; }));
    CHECK(Fields(*sender) == "1 resolved learn app=80 priority=5" && memcmp(cookie, "cookie", 6) == 0);
    CHECK(Fields(set[0].Primary()) == "1 resolved learn app=0 priority=9");
    CHECK(Fields(set[1].Primary()) == "1 resolved learn app=80 priority=5");
    CHECK(Fields(set[2].Primary()) == "1 resolved learn app=443 priority=5");
    CHECK(Fields(set[2].FirstMember()) == "1 unresolved app=80 priority=5");

    ReplicaHealth health[3];
    CHECK(set[0].GetReplicasInformation(0, NULL) == 2 && set[0].GetReplicasInformation(2, health) == 2);
    CHECK(health[0].m_memberId[0] == '2' && health[1].m_memberId[0] == '3' && health[2].m_memberId[0] == 0);
    CHECK(set[0].GetReplicasInformation(3, health) == 0 && health[2].m_isPrimary);

    // No message carries these two fields, so only the member that proposes a set has them.
    nodes[0].m_priority = 6;
    RSLMemberSet next(nodes, NULL, 0);
    CHECK(set[0].ChangeConfiguration(&next, NULL) == RSLSuccess);
    CHECK(Eventually([&] { return set[0].changes == 1 && set[1].changes == 1; }));
    CHECK(Fields(set[0].FirstMember()) == "1 unresolved app=80 priority=6");
    CHECK(Fields(set[1].FirstMember()) == "1 unresolved app=0 priority=0");
    for (Observer& member : set) {
        member.UnloadThisOne();
    }
}

// The IPv6 address passes through an override of ResolveNode, although m_ip has no room for it [API-94].
static void OverIpv6() {
    Observer set[2];
    RSLNodeCollection nodes;
    for (size_t i = 0; i < 2; i++) {
        nodes.Append(TestNode(std::to_string(i + 1).c_str(), ports[i]));
        nodes[i].m_ip = 0;
        strcpy(nodes[i].m_hostName, "::1");
        set[i].candidate = i == 0;
        set[i].onResolved = [](RSLNode* node) { node->m_appPort = 443; };
    }
    for (size_t i = 0; i < 2; i++) {
        CHECK(set[i].Start(nodes, nodes[i]));
    }
    set[0].Lead();
    set[0].Execute("a");
    CHECK(Eventually([&] { return set[1].executed == 1; }));
    CHECK(set[1].Primary().m_ip == 0 && set[1].Primary().m_appPort == 443);
    for (Observer& member : set) {
        member.UnloadThisOne();
    }
}

static void Succession() {
    Observer set[2];
    RSLNodeCollection nodes;
    for (size_t i = 0; i < 2; i++) {
        nodes.Append(TestNode(std::to_string(i + 1).c_str(), ports[i]));
        set[i].candidate = i == 0;
        set[i].config.m_electionDelaySec = 5;
        CHECK(set[i].Initialize(&set[i].config, nodes[i], RSLProtocolVersion_6, false, SpawnThread));
    }
    std::atomic<int> unknown(0);
    set[0].atStatus = [&] { unknown += set[0].Primary().m_memberIdString[0] == 0; };
    RSLMemberSet members(nodes, NULL, 0);
    CHECK(set[0].Bootstrap(&members, 60) == RSLSuccess);
    set[0].Lead();
    set[0].Execute("a");
    CHECK(set[0].CopyStateFromReplica(NULL) == RSLSuccess && Eventually([&] { return set[0].copied == 1; }));
    CHECK(set[0].copiedFile == "data/1/0.codex");

    // Without a delay a member takes over between two heartbeats.
    set[0].candidate = false;
    set[1].candidate = true;
    set[1].ChangeElectionDelay(0);
    set[1].Lead();
    set[1].Execute("b");
    CHECK(Eventually([&] { return !set[0].primary; }) && unknown == 0);
    set[0].UnloadThisOne();
    set[1].UnloadThisOne();
}

static void Restore() {
    RSLNodeCollection nodes;
    nodes.Append(TestNode("1", ports[0]));
    char cookie[] = "b";
    RSLMemberSet second(nodes, cookie, 1);
    Observer first;
    CHECK(first.Start(nodes, nodes[0]));
    first.Lead();
    first.Checkpoint();
    first.Execute("1");
    CHECK(first.ChangeConfiguration(&second, NULL) == RSLSuccess && Eventually([&] { return first.changes == 1; }));
    first.Execute("2");
    first.Execute("end");
    first.UnloadThisOne();

    // Without a checkpoint, the members of Initialize count only after the restore.
    const char* const expected[] = {" load 1/0/ 1@1 1/1/ 2@1 2/1/b", " load 1/0/ 1@ 1/1/ 2@ 2/1/b", " load 1/0/ load 1/0/ 1@1 1/0/ 2@1 2/1/b"};
    for (int way = 0; way < 3; way++) {
        Observer again;
        std::string seen;
        again.candidate = false;
        again.refusesLoads = way == 2;
        again.onLoad = [&] { seen += " load " + again.Configuration(); };
        again.onExecute = [&](char* request, size_t) {
            if (isdigit(*request)) {
                seen += std::string(" ") + request + "@" + again.Primary().m_memberIdString + " " + again.Configuration();
            }
        };
        CHECK(way == 1 ? again.Replay("data/1", 1000) : again.Start(nodes, nodes[0]));
        again.UnloadThisOne();
        CHECK(seen == expected[way]);
    }

    // 'b' and 'c' differ in one bit, as a damaged header would.
    CHECK(first.Start(nodes, nodes[0]));
    first.Lead();
    for (int i = 0; i < 3; i++) {
        first.Checkpoint();
    }
    first.UnloadThisOne();
    cookie[0] = 'c';
    second.SetConfigurationCookie(cookie, 1);
    CHECK(RSLCheckpointUtility::ChangeReplicaSet(first.SavedFile().c_str(), &second));
    CHECK(first.Start(nodes, nodes[0]) && first.Configuration() == "2/1/c");
    first.UnloadThisOne();
}

static void Requests() {
    Observer service;
    std::vector<char*> batch;
    std::string applied, wanted;
    service.onExecute = [&](char* request, size_t len) {
        request[len - 1] = ';';
        batch.push_back(request);
    };
    service.onAfter = [&] {
        for (char* request : batch) {
            applied += request;
        }
        batch.clear();
    };
    CHECK(service.StartAlone(TestNode("1", ports[0])));
    service.ChangeElectionDelay(0);
    service.Lead();
    service.Pause();
    for (size_t i = 0; i < 200; i++) {
        std::string request = std::string(i * 10, 'x') + "?";
        CHECK(service.ReplicateRequest(&request[0], request.size(), NULL) == RSLSuccess);
        wanted += std::string(i * 10, 'x') + ";";
    }
    service.Resume();
    CHECK(Eventually([&] { return service.executed == 200; }));
    // The distance of a fast read is signed.
    char read = 1;
    CHECK(service.FastReadRequest(~0ull, &read, 1, NULL) == RSLSuccess && Eventually([&] { return service.aborts == 1; }));
    RSLStats stats = RSLStats();
    stats.m_cbSizeOfThisStruct = sizeof stats;
    service.GetStatisticsSnapshot(&stats);
    CHECK(stats.m_cDecreesExecuted > 0 && stats.m_cVotingTimeMicroseconds == 0);
    service.UnloadThisOne();
    CHECK(applied == wanted);

    // The log has the requests as they were submitted.
    service.onExecute = [](char* request, size_t len) { CHECK(request[len - 1] == '?'); };
    CHECK(service.StartAlone(TestNode("1", ports[0])) && Eventually([&] { return service.executed == 400; }));
    service.UnloadThisOne();
}

// Starts a sole member, and finds its log and checkpoint in `meant`.
static void RunsIn(const char* directory, const char* id, const std::string& meant) {
    Observer service;
    strcpy(service.config.m_workingDir, directory);
    CHECK(service.StartAlone(TestNode(id, ports[0])));
    service.Lead();
    service.Checkpoint();
    ReplicaHealth health;
    strcpy(health.m_memberId, id);
    CHECK(service.GetReplicaInformation(&health));
    service.UnloadThisOne();
    CHECK(Exists(meant + "/0.log") && Exists(service.SavedFile()));
}

static std::vector<const char*> titles;
static void OnNotification(int, int, const char* title, const char*) { titles.push_back(title); }

static void Paths() {
    CHECK(mkdir("parent", 0777) == 0 && mkdir("old\\name", 0777) == 0);
    CHECK(RSLInit("parent\\logs", false, OnNotification) && Exists("parent/logs"));
    RunsIn("parent\\data\\", "1", "parent/data/1");
    RunsIn("old\\name", "1", "old\\name/1");
    RunsIn("100%%", "1", "100%/1");
    RunsIn("gr\xfcn", "\xe4", "gr\xfcn/\xe4");
    RunsIn("parent", "data\\rack", "parent/data/rack");

    char latest[100];
    CHECK(RSLCheckpointUtility::GetLatestCheckpoint("parent\\data\\1", latest, sizeof latest) == NO_ERROR && Exists(latest));
    const std::string file = "parent\\data\\1\\" + std::string(strrchr(latest, '/') + 1);
    RSLCheckpointStreamReader reader;
    RSLMemberSet set;
    CHECK(reader.Init(file.c_str()) == NO_ERROR && file == reader.GetFileName());
    CHECK(RSLCheckpointUtility::GetReplicaSet(file.c_str(), &set) && RSLCheckpointUtility::ChangeReplicaSet(file.c_str(), &set));
    Observer service;
    CHECK(service.Replay("parent\\data\\1", 1000, 50, "parent\\copy") && Exists("parent/copy/50.codex"));

    // Each directory has its title, and the members are judged before the configuration.
    CHECK(fclose(fopen("file", "w")) == 0);
    const char* const starts[][2] = {{"missing/data", "1"}, {"file", "1"}, {".", "file"}, {"", "1"}};
    for (const auto& start : starts) {
        strcpy(service.config.m_workingDir, start[0]);
        CHECK(!service.StartAlone(TestNode(start[1], ports[0])));
    }
    CHECK(!service.StartAlone(TestNode("1", 0)));
    const std::vector<std::string> expected = {"Failed to create data directory", "Failed to create data member directory",
                                               "Failed to create temp directory", "Could not load config",
                                               "version is not compatible with this library"};
    CHECK(std::vector<std::string>(titles.begin(), titles.end()) == expected);
}

int main(int argc, char** argv) {
    CHECK(argc == 6 && chdir(argv[2]) == 0 && RSLInit(NULL));
    for (int i = 0; i < 3; i++) {
        ports[i] = atoi(argv[3 + i]);
    }
    const std::map<std::string, void (*)()> parts = {
        {"nodes", Nodes}, {"ipv6", OverIpv6}, {"succession", Succession}, {"restore", Restore}, {"requests", Requests}, {"paths", Paths}};
    parts.at(argv[1])();
    puts("done");
    return 0;
}
