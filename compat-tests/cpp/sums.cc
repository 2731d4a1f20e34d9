// The C++ member of `cargo xtask languages`, which describes its arguments and its lines.
#include <array>
#include <cstdlib>
#include <iostream>
#include <sstream>

#include <sys/socket.h>

#include <rsl_replicated.h>

using namespace std::chrono_literals;
using Number = rsl::Codec<std::uint64_t>;

struct Sums {
    using Command = std::string;
    using Answer = std::uint64_t;

    Answer apply(const Command& command) {
        std::uint64_t& sum = sums.at(static_cast<unsigned char>(command.at(0)));
        return std::exchange(sum, sum + Number::decode(std::string_view(command).substr(1, 8)));
    }
    void save(std::ostream& out) const {
        std::string bytes;
        for (std::uint64_t sum : sums) Number::encode(sum, bytes);
        out << bytes;
    }
    void load(std::istream& in) {
        char bytes[8];
        for (std::uint64_t& sum : sums) sum = Number::decode({bytes, static_cast<std::size_t>(in.read(bytes, 8).gcount())});
    }
    std::uint64_t digest() const {
        std::uint64_t hash = 0;
        for (std::uint64_t sum : sums) hash = hash * 31 + sum;
        return hash;
    }

    std::array<std::uint64_t, 4> sums{};
};

using Member = rsl::Replicated<Sums>;
using Clock = std::chrono::steady_clock;

// A coroutine that runs by itself. It keeps its exceptions.
struct Detached {
    struct promise_type {
        Detached get_return_object() { return {}; }
        std::suspend_never initial_suspend() { return {}; }
        std::suspend_never final_suspend() noexcept { return {}; }
        void return_void() {}
        void unhandled_exception() { std::terminate(); }
    };
};

// Awaits a call until the end, and counts the answers. The function gets the number of the call.
template <class Begin> static Detached repeat_until(Begin begin, Clock::time_point end, std::promise<std::uint64_t> answered) {
    try {
        std::uint64_t count = 0;
        for (; Clock::now() < end; ++count) co_await begin(count);
        answered.set_value(count);
    } catch (...) {
        answered.set_exception(std::current_exception());
    }
}

// The same in so many coroutines. The function gets a text that no other coroutine of any load has, and the number of the call.
template <class Begin> static std::uint64_t repeat(std::uint64_t tasks, Clock::time_point end, Begin begin) {
    const std::string run = std::to_string(std::chrono::system_clock::now().time_since_epoch() / 1us);
    std::vector<std::future<std::uint64_t>> counts;
    while (counts.size() < tasks) {
        std::promise<std::uint64_t> answered;
        counts.push_back(answered.get_future());
        const std::string prefix = run + '-' + std::to_string(counts.size()) + '-';
        repeat_until([begin, prefix](std::uint64_t number) { return begin(prefix, number); }, end, std::move(answered));
    }
    // After a failure, the other coroutines still use what the function refers to.
    for (auto& one : counts) one.wait();
    std::uint64_t count = 0;
    for (auto& one : counts) count += one.get();
    return count;
}

// Repeats a read that blocks. It costs about as much as reading the clock, so that happens less often.
template <class Read> static std::uint64_t repeat_here(Clock::time_point end, Read read) {
    std::uint64_t count = 0;
    for (; count % 100 != 0 || Clock::now() < end; ++count) read().value();
    return count;
}

static Detached count_changes(const Member& member, rsl::Position from, Clock::time_point end, std::promise<std::uint64_t> received) {
    try {
        const auto sums = [](const Sums& state) { return state.sums; };
        std::uint64_t count = 0;
        while (Clock::now() < end) {
            auto call = member.subscribe(from, sums);
            const auto update = co_await call;
            count += update.changes.size();
            from = update.next;
        }
        received.set_value(count);
    } catch (...) {
        received.set_exception(std::current_exception());
    }
}

// Returns how often a feature has worked until the end.
static std::uint64_t use(const Member& member, const std::string& feature, std::uint64_t tasks, const std::string& bytes, Clock::time_point end) {
    const auto copy = [&](const Sums&) { return bytes; };
    const auto write = [&](const std::string&, std::uint64_t) { return member.write(bytes); };
    const auto keyed = [&](const std::string& prefix, std::uint64_t number) {
        return member.write_idempotent(prefix + std::to_string(number), bytes, 10s, bytes);
    };
    if (feature == "write") return repeat(tasks, end, write);
    if (feature == "keyed") return repeat(tasks, end, keyed);
    if (feature == "read") return repeat(tasks, end, [&](const std::string&, std::uint64_t) { return member.read(copy); });
    if (feature == "recent") return repeat_here(end, [&] { return member.read_recent(5s, copy); });
    if (feature == "local") return repeat_here(end, [&] { return member.read_local(copy); });
    if (feature != "subscription") throw std::invalid_argument("no such feature: " + feature);
    std::promise<std::uint64_t> received;
    std::future<std::uint64_t> count = received.get_future();
    count_changes(member, member.subscribe({}, [](const Sums& state) { return state.sums; }).get().next, end, std::move(received));
    repeat(tasks, end, write);
    // The subscriber may be waiting for a command.
    member.write(bytes).get();
    return count.get();
}

// Measures how often a feature works per second.
static rsl::Result<std::uint64_t> load(const Member& member, const std::string& feature, std::uint64_t tasks, std::chrono::milliseconds time,
                                       std::size_t size) {
    const Clock::time_point begun = Clock::now();
    try {
        const std::uint64_t count = use(member, feature, tasks, std::string(size, '\0'), begun + time);
        return count * 1'000'000 / static_cast<std::uint64_t>(std::max<Clock::duration>(Clock::now() - begun, 1us) / 1us);
    } catch (const rsl::Error& error) {
        return error;
    }
}

// Begins one call of each kind, and gives it up.
static void cancel(const Member& member) {
    const rsl::Cancellation cancellation;
    const auto begin = [&](auto call) { call.with(cancellation).then([](auto) {}); };
    const auto sums = [](const Sums& state) { return state.sums; };
    begin(member.leader_changed(member.leader_changed("").get().id));
    begin(member.ended());
    begin(member.progress_changed(member.progress().value()));
    begin(member.stream({1ULL << 40, 0}, 24h));
    begin(member.subscribe({}, sums));
    begin(member.read(sums));
    begin(member.write(std::string(9, '\0'), 1s));
    static_cast<void>(member.ended());
    cancellation.cancel();
}

// Breaks the connections of this process to the other members, as a network does. Returns their number.
static std::uint64_t disconnect() {
    std::uint64_t count = 0;
    for (int descriptor = 0; descriptor < 256; ++descriptor) {
        sockaddr_storage peer{};
        socklen_t size = sizeof peer;
        if (getpeername(descriptor, reinterpret_cast<sockaddr*>(&peer), &size) != 0 || peer.ss_family != AF_INET) continue;
        count += shutdown(descriptor, SHUT_RDWR) == 0;
    }
    return count;
}

template <class T = std::uint64_t> static void say(const std::string& tag, const std::type_identity_t<rsl::Result<T>>& result) {
    static std::mutex output;
    const std::lock_guard<std::mutex> lock(output);
    if (result) {
        std::cout << tag << " ok " << *result << std::endl;
    } else {
        std::cout << tag << (result.error().is_not_executed() ? " refused " : " unknown ") << result.error().what() << std::endl;
    }
}

template <class T> static Detached answer(std::string tag, rsl::Call<T> call) {
    const rsl::Result<T> result = co_await rsl::as_result(call);
    if constexpr (std::is_same_v<T, std::uint64_t>) {
        say(tag, result);
    } else {
        say(tag, result ? rsl::Result<std::uint64_t>(0) : result.error());
    }
}

static Detached subscribe(const Member& member, std::string tag, rsl::Position from) {
    const auto sums = [](const Sums& state) { return state.sums; };
    auto call = member.subscribe(from.decree == 0 ? std::nullopt : std::optional(from), sums, 1s);
    const auto update = co_await rsl::as_result(call);
    if (!update) co_return say(tag, update.error());
    std::ostringstream text;
    text << update->next.decree << ' ' << update->next.index << (update->state ? " state" : " changes");
    if (update->state) {
        for (std::uint64_t sum : *update->state) text << ' ' << sum;
    }
    for (const auto& change : update->changes) {
        if (!change.command) continue;
        const std::string_view command = *change.command;
        text << ' ' << int{command.at(0)} << ' ' << Number::decode(command.substr(1, 8)) << ' ' << change.answer.value();
    }
    say<std::string>(tag, text.str());
}

static void begin(const Member& member, const std::string& line) {
    std::istringstream words(line);
    std::string tag, verb, rest;
    std::getline(words >> tag >> verb >> std::ws, rest);
    std::array<std::uint64_t, 5> numbers{};
    words = std::istringstream(rest);
    for (std::uint64_t& number : numbers) words >> number;
    if (verb == "write") {
        const auto [client, number, key, amount, padding] = numbers;
        std::string command(1, static_cast<char>(key));
        Number::encode(amount, command);
        command.append(padding, '\0');
        answer(tag, number == 0 ? member.write(command, 1s) : member.write_once({client, number}, command, 1s));
    } else if (verb == "read") {
        answer(tag, member.read([key = numbers[0]](const Sums& state) { return state.sums.at(key); }));
    } else if (verb == "subscribe") {
        subscribe(member, tag, {numbers[0], static_cast<std::uint32_t>(numbers[1])});
    } else if (verb == "run") {
        say(tag, member.progress()->run);
    } else if (verb == "lead") {
        answer(tag, member.transfer_leadership_to(rest));
    } else if (verb == "cancel") {
        cancel(member);
        say(tag, 0);
    } else if (verb == "disconnect") {
        say(tag, disconnect());
    } else if (verb == "checkpoint") {
        answer(tag, member.checkpoint());
    } else if (verb == "backup") {
        answer(tag, member.backup(rest));
    } else if (verb == "load") {
        say(tag, load(member, rest.substr(rest.rfind(' ') + 1), numbers[0], std::chrono::milliseconds(numbers[1]), numbers[2]));
    } else {
        throw std::invalid_argument("no such call: " + line);
    }
}

int main(int count, char** arguments) {
    rsl::Settings settings;
    for (const std::string& argument : std::vector<std::string>(arguments + 1, arguments + count)) {
        settings.set(argument.substr(0, argument.find('=')), argument.substr(argument.find('=') + 1));
    }
    if (const char* backup = std::getenv("RESTORE")) rsl::restore_backup(backup, settings).value();
    const Member member = Member::start(settings).value();
    // Otherwise each read would flush the output, beside the thread of the completions.
    std::cin.tie(nullptr);
    for (std::string line; std::getline(std::cin, line);) begin(member, line);
}
