// A member with the legacy callbacks and the defaults of a ported service, for the workload of the packages'
// profile. It has the arguments and lines of `cargo xtask languages`, and answers one call at a time:
//
//     load WRITERS MILLISECONDS [BYTES]    writes per second, at the primary
//     read                                 0, after a fast read
//     lead                                 0 if it is primary, and otherwise it starts an election
#include <atomic>
#include <chrono>
#include <condition_variable>
#include <iostream>
#include <mutex>
#include <sstream>
#include <stdexcept>
#include <string>
#include <thread>
#include <vector>

#include <rsl.h>

using namespace RSLib;
using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;

class Ported : public RSLStateMachine {
public:
    std::uint64_t load(std::uint64_t writers, std::chrono::milliseconds time, std::size_t length) {
        std::string request(length, 'x');
        const std::uint64_t before = submitted_;
        const Clock::time_point begun = Clock::now();
        while (Clock::now() < begun + time) {
            count(ReplicateRequest(request.data(), request.size(), this));
            wait_until_fewer_than(writers);
        }
        wait_until_fewer_than(1);
        return (submitted_ - before) * 1'000'000 / static_cast<std::uint64_t>((Clock::now() - begun) / 1us + 1);
    }

    void read() {
        char request = 0;
        count(FastReadRequest(0, &request, sizeof request, this));
        wait_until_fewer_than(1);
    }

    void lead() {
        if (is_primary_) return;
        AttemptPromotion();
        std::this_thread::sleep_for(200ms);
        throw std::runtime_error("it is not primary yet");
    }

private:
    void count(RSLResponseCode code) {
        if (code != RSLSuccess) throw std::runtime_error("code " + std::to_string(static_cast<int>(code)));
        ++submitted_;
    }

    void wait_until_fewer_than(std::uint64_t in_flight) {
        std::unique_lock<std::mutex> lock(mutex_);
        changed_.wait(lock, [&] { return submitted_ - answered_ < in_flight; });
        if (has_aborted_.exchange(false)) throw std::runtime_error("a request was aborted");
    }

    void answer() {
        {
            const std::lock_guard<std::mutex> lock(mutex_);
            ++answered_;
        }
        changed_.notify_one();
    }

    void ExecuteReplicatedRequest(void*, size_t length, void* cookie, bool*) override {
        bytes_ += length;
        if (cookie != nullptr) answer();
    }
    void ExecuteFastReadRequest(void*, size_t, void*) override { answer(); }
    void AbortRequest(RSLResponseCode, void*) override {
        has_aborted_ = true;
        answer();
    }
    bool LoadState(RSLCheckpointStreamReader* reader) override {
        unsigned long got = 0;
        return reader == nullptr || (reader->GetData(&bytes_, sizeof bytes_, &got) == NO_ERROR && got == sizeof bytes_);
    }
    void SaveState(RSLCheckpointStreamWriter* writer) override { writer->Write(&bytes_, sizeof bytes_); }
    void NotifyStatus(bool is_primary) override { is_primary_ = is_primary; }
    void NotifyConfigurationChanged(void*) override {}
    void AbortChangeConfiguration(RSLResponseCode, void*) override {}
    void ShutDown(RSLResponseCode) override {}

    // The replicated state.
    std::uint64_t bytes_ = 0;
    std::atomic<bool> is_primary_{false};
    std::atomic<bool> has_aborted_{false};
    std::uint64_t submitted_ = 0;
    std::uint64_t answered_ = 0;
    std::mutex mutex_;
    std::condition_variable changed_;
};

// Only the ports of the list count. The legacy interface gets the ids from 1.
static RSLNodeCollection members_of(const std::string& list) {
    RSLNodeCollection members;
    std::istringstream parts(list);
    for (std::string part; std::getline(parts, part, ',');) {
        RSLNode node;
        node.SetMemberIdAsUInt64(members.Count() + 1);
        const unsigned char loopback[] = {127, 0, 0, 1};
        memcpy(&node.m_ip, loopback, sizeof loopback);
        node.m_rslPort = static_cast<unsigned short>(std::stoi(part.substr(part.find(':') + 1)));
        members.Append(node);
    }
    return members;
}

// Without this routine, the unload would end the process before it has written its profile.
static void spawn(unsigned int (*start)(void*), ThreadPriority, void* argument) { std::thread(start, argument).detach(); }

static void start(Ported& member, const std::vector<std::string>& arguments) {
    RSLConfigParam config;
    RSLNodeCollection members;
    std::size_t own = 0;
    for (const std::string& argument : arguments) {
        const std::string name = argument.substr(0, argument.find('='));
        const std::string value = argument.substr(name.size() + 1);
        if (name == "id") {
            own = std::stoul(value);
        } else if (name == "members") {
            members = members_of(value);
        } else if (name == "directory") {
            snprintf(config.m_workingDir, sizeof config.m_workingDir, "%s", value.c_str());
        } else {
            throw std::invalid_argument("no such argument: " + name);
        }
    }
    const std::string logs = config.m_workingDir + ("/logs-" + std::to_string(own));
    if (!RSLInit(logs.c_str()) || !member.Initialize(&config, members, members[own], RSLProtocolVersion_6, false, spawn)) {
        throw std::runtime_error("it cannot start; see " + logs);
    }
}

static std::uint64_t call(Ported& member, std::istream& words) {
    std::string verb;
    std::uint64_t writers = 1;
    std::int64_t milliseconds = 0;
    std::size_t length = 100;
    words >> verb >> writers >> milliseconds >> length;
    if (verb == "load") return member.load(writers, std::chrono::milliseconds(milliseconds), length);
    if (verb == "read") {
        member.read();
    } else if (verb == "lead") {
        member.lead();
    } else {
        throw std::invalid_argument("no such call");
    }
    return 0;
}

int main(int count, char** arguments) {
    Ported member;
    start(member, {arguments + 1, arguments + count});
    for (std::string line, tag; std::getline(std::cin, line);) {
        std::istringstream words(line);
        words >> tag;
        try {
            const std::uint64_t value = call(member, words);
            std::cout << tag << " ok " << value << std::endl;
        } catch (const std::exception& error) {
            std::cout << tag << " unknown " << error.what() << std::endl;
        }
    }
    member.UnloadThisOne();
}
