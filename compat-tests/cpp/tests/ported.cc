// A ported service with the additions: the warnings of a start, an exception after a full disk, and vouching.
#include "rsl.h"

#include <signal.h>
#include <sys/resource.h>

#include "service.h"

using namespace RSLib;

static std::mutex entriesMutex;
static std::vector<std::string> entries;

static void Keep(const std::string& entry) {
    std::lock_guard<std::mutex> lock(entriesMutex);
    entries.push_back(entry);
}

static void Log(const char*, const char*, int, int, CallBackLogLevel level, const char* title, const char* format, va_list arguments) {
    char text[512];
    vsnprintf(text, sizeof text, format, arguments);
    Keep("logged " + std::to_string(level) + " " + title + " " + text);
}

static void Notify(int level, int, const char* title, const char*) { Keep("notified " + std::to_string(level) + " " + title); }

// How many entries have this text.
static int Seen(const char* text) {
    std::lock_guard<std::mutex> lock(entriesMutex);
    int count = 0;
    for (const std::string& entry : entries) {
        count += entry.find(text) != std::string::npos;
    }
    return count;
}

static std::string directory;
static RSLNodeCollection nodes;

// Starts the first of so many members in a directory of its own, and forgets earlier entries.
static std::string Start(Service& service, size_t count) {
    static int starts = 0;
    const std::string own = directory + "/" + std::to_string(starts++);
    RSLConfigParam config = TestConfig(own);
    RSLNodeCollection members;
    for (size_t i = 0; i < count; i++) {
        members.Append(nodes[i]);
    }
    {
        std::lock_guard<std::mutex> lock(entriesMutex);
        entries.clear();
    }
    CHECK(service.Initialize(&config, members, members[0], RSLProtocolVersion_6, false, SpawnThread));
    return own;
}

// [CABI-52] [CABI-54] The entries also show which values were in force before the variables.
static void VariablesThatOverrideAreLogged() {
    const char* const variables[][2] = {{"RSL_ELECTION_DELAY", "2 s"}, {"RSL_MAX_LOGS", "7"},      {"RSL_ZEROED_LOG", "off"},
                                        {"RSL_RELOAD_IN_PLACE", "on"}, {"RSL_MAX_CHECKPOINTS", "4"}};
    for (const auto& variable : variables) {
        setenv(variable[0], variable[1], 1);
    }
    Service service;
    service.UseRSLFastDefaults();
    CHECK(service.SetRSLSetting("max_logs", "10"));
    Start(service, 1);
    service.UnloadThisOne();
    for (const auto& variable : variables) {
        unsetenv(variable[0]);
    }
    CHECK(Seen("logged 3 RSL_ELECTION_DELAY overrides the value that the program has set old=\"1 s\" new=\"2 s\"") == 1);
    CHECK(Seen("logged 3 RSL_MAX_LOGS overrides the value that the program has set old=\"10\" new=\"7\"") == 1);
    CHECK(Seen("logged 1 RSL_ZEROED_LOG overrides the default old=\"true\"") == 1);
    CHECK(Seen("logged 1 RSL_RELOAD_IN_PLACE overrides the default old=\"false\"") == 1);
    CHECK(Seen("RSL_MAX_CHECKPOINTS") == 0);
}

// [DEC-30]
static void AnInvalidVariableFailsTheStart() {
    setenv("RSL_MAX_LOGS", "7 # until Friday", 1);
    Service service;
    RSLConfigParam config = TestConfig(directory + "/refused");
    RSLNodeCollection members;
    members.Append(nodes[0]);
    CHECK(!service.Initialize(&config, members, members[0], RSLProtocolVersion_6, false, SpawnThread));
    unsetenv("RSL_MAX_LOGS");
    CHECK(Seen("RSL_MAX_LOGS is '7 # until Friday', expected is a number") == 1);
}

static void LimitFiles(rlim_t bytes) {
    rlimit limit;
    CHECK(getrlimit(RLIMIT_FSIZE, &limit) == 0);
    limit.rlim_cur = bytes;
    CHECK(setrlimit(RLIMIT_FSIZE, &limit) == 0);
}

// Its save finds the disk full, and throws.
class Thrower : public Service {
protected:
    void SaveState(RSLCheckpointStreamWriter* writer) override {
        const std::vector<char> state(20 << 20, 's');
        LimitFiles(5 << 20);
        CHECK(writer->Write(state.data(), state.size()) != NO_ERROR);
        LimitFiles(RLIM_INFINITY);
        throw std::string("the disk is full");
    }
};

// [CABI-53] The alert shows a failure; a refusal, which suspends checkpoints, has none.
// [CABI-57] A sound directory does not wait.
static void AnExceptionAfterAFullDiskFailsOneSave() {
    signal(SIGXFSZ, SIG_IGN);
    Thrower service;
    const std::string own = Start(service, 1);
    CHECK(Eventually([&] { return service.primary.load(); }));
    char request = 1;
    service.wantSave = true;
    CHECK(service.ReplicateRequest(&request, 1, NULL) == RSLSuccess);
    CHECK(Eventually([] { return Seen("the checkpoint could not be saved") == 1; }));
    CHECK(service.ReplicateRequest(&request, 1, NULL) == RSLSuccess);
    CHECK(Eventually([&] { return service.executed == 2; }) && service.saved == 0 && service.shutDowns == 0);
    CHECK(!Extensions::Vouch(own.c_str()) && rsl_vouch(own.c_str()) == RSL_E_STATE);
    CHECK(!Extensions::InitDirectory(own.c_str()) && rsl_init_directory(own.c_str()) == RSL_E_STATE);
    CHECK(Extensions::InitDirectory((own + "-new").c_str()));
    service.UnloadThisOne();
}

// [CABI-57]
static void AnEmptyDirectoryIsVouchedFor() {
    Service service;
    CHECK(Extensions::Vouch(Start(service, 3).c_str()));
    CHECK(Eventually([] { return Seen("an operator has vouched") == 1; }));
    service.UnloadThisOne();
}

int main(int argc, char** argv) {
    CHECK(argc == 5 && RSLInit(NULL, false, Notify, Log));
    directory = argv[1];
    for (int i = 0; i < 3; i++) {
        nodes.Append(TestNode(std::to_string(i).c_str(), atoi(argv[i + 2])));
    }
    VariablesThatOverrideAreLogged();
    AnInvalidVariableFailsTheStart();
    AnExceptionAfterAFullDiskFailsOneSave();
    AnEmptyDirectoryIsVouchedFor();
    puts("done");
    return 0;
}
