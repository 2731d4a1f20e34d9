// An overloaded list of jobs, written against the interface of release 1.3.0. ../rust/overloaded.rs describes its lines and steps.
#include <algorithm>
#include <atomic>
#include <iostream>
#include <map>
#include <numeric>
#include <sstream>
#include <thread>

#include <rsl_replicated.h>

using namespace std::chrono_literals;
using Job = std::uint64_t;

constexpr Job job_count = 60;
constexpr Job no_job = 0;
constexpr std::chrono::milliseconds long_timeout = 60s;
constexpr std::chrono::milliseconds short_timeout = 500ms;

static std::atomic<bool> is_stalled{false};

// It has no serialize, and so no digest.
struct Jobs {
    using Command = Job;
    using Answer = Job;

    Answer apply(Job job) {
        while (is_stalled) std::this_thread::sleep_for(5ms);
        if (job != no_job) list.push_back(job);
        return job;
    }

    void save(std::ostream& out) const {
        out << list.size();
        for (const Job job : list) out << ' ' << job;
    }

    void load(std::istream& in) {
        std::size_t count = 0;
        in >> count;
        list.resize(count);
        for (Job& job : list) in >> job;
    }

    std::string show() const {
        return std::to_string(list.size()) + " jobs, sum " + std::to_string(std::accumulate(list.begin(), list.end(), Job{0}));
    }

    std::vector<Job> list;
};

using Member = rsl::Replicated<Jobs>;

static std::string caller_of(Job job) {
    static const char* const callers[] = {"patient", "hasty", "keyed"};
    return callers[job % 3];
}

static rsl::Call<Job> write_job(const Member& member, Job job, std::chrono::milliseconds timeout) {
    if (caller_of(job) == "keyed") return member.write_idempotent(std::to_string(job), "job", 1h, job, timeout);
    return member.write(job, timeout);
}

static const char* outcome(Job job, rsl::Call<Job>& call) {
    try {
        call.get();
        return "answered";
    } catch (const rsl::Error& error) {
        if (error.code() == rsl::Code::Busy) return "busy";
        if (error.is_not_executed()) return "refused";
        if (caller_of(job) == "patient") throw;
        return "unknown";
    }
}

static std::string overload(const Member& member, Job first) {
    const auto begun = std::chrono::steady_clock::now();
    is_stalled = true;
    rsl::Call<Job> slow = write_job(member, no_job, long_timeout);
    std::this_thread::sleep_for(200ms);
    is_stalled = false;
    slow.get();
    const auto trip = std::chrono::steady_clock::now() - begun;

    is_stalled = true;
    rsl::Call<Job> late = write_job(member, no_job, long_timeout);
    std::this_thread::sleep_for(2s + 4 * trip);

    std::map<Job, rsl::Call<Job>> patient, others;
    for (Job job = first; job < first + job_count; ++job) {
        const bool is_patient = caller_of(job) == "patient";
        (is_patient ? patient : others).emplace(job, write_job(member, job, is_patient ? long_timeout : short_timeout));
    }
    std::ostringstream words;
    for (auto* calls : {&others, &patient}) {
        for (auto& [job, call] : *calls) words << job << ':' << caller_of(job) << ':' << outcome(job, call) << ' ';
        is_stalled = false;
    }
    late.get();

    write_job(member, no_job, long_timeout).get();
    const std::vector<Job> applied = member.read([](const Jobs& jobs) { return jobs.list; }).get();
    for (Job job = first; job < first + job_count; ++job) {
        const bool is_applied = std::find(applied.begin(), applied.end(), job) != applied.end();
        if (caller_of(job) == "keyed" || !is_applied) write_job(member, job, long_timeout).get();
    }
    words << '|';
    for (const Job job : applied) {
        if (job >= first) words << ' ' << job;
    }
    return words.str();
}

static std::string answer(const Member& member, const std::string& line) {
    std::istringstream words(line);
    std::string verb;
    Job first = 0;
    words >> verb >> first;
    try {
        if (verb == "overload") return overload(member, first);
        if (verb == "show") return member.read([](const Jobs& jobs) { return jobs.show(); }).get();
        if (verb == "checkpoint") {
            member.checkpoint().get();
            return "0";
        }
    } catch (const rsl::Error& error) {
        const std::string why = error.what();
        if (verb != "overload") return "not done: " + why;
        return (error.is_not_executed() ? "failed: " : "perhaps done: ") + why;
    }
    throw std::invalid_argument("no such request: " + line);
}

int main(int count, char** arguments) {
    rsl::Settings settings;
    for (const std::string& argument : std::vector<std::string>(arguments + 1, arguments + count)) {
        const std::size_t equals = argument.find('=');
        settings.set(argument.substr(0, equals), argument.substr(equals + 1));
    }
    const Member member = Member::start(settings).value();
    for (std::string line; std::getline(std::cin, line);) std::cout << answer(member, line) << std::endl;
}
