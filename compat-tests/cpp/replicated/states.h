// The checks and the states that the tests of rsl_replicated.h share.
#pragma once

#include <cstdlib>
#include <cstring>
#include <fstream>
#include <map>
#include <thread>

#include <rsl_replicated.h>

using namespace std::chrono_literals;
namespace fs = std::filesystem;

// It ends the process, because a check may fail inside a callback, where the header would catch an exception.
inline void check(bool holds, const char* what, const char* file, int line) {
    if (holds) return;
    std::fprintf(stderr, "%s:%d: %s\n", file, line, what);
    std::_Exit(1);
}
#define CHECK(...) check(static_cast<bool>(__VA_ARGS__), #__VA_ARGS__, __FILE__, __LINE__)

// The failure that is expected. Each function gives the error that was found.
struct Expected {
    const rsl::Error& is(const rsl::Error& error) const {
        check(error.code() == code, ("code " + std::to_string(int(error.code())) + ": " + error.what()).c_str(), file, line);
        check(std::strstr(error.what(), words), error.what(), file, line);
        return error;
    }
    template <class T> rsl::Error in(const rsl::Result<T>& result) const {
        check(!result, "it has not failed", file, line);
        return is(result.error());
    }
    template <class T> rsl::Error in(rsl::Call<T>&& call) const { return in(call.result()); }

    rsl::Code code;
    const char *words, *file;
    int line;
};

// A call or a result has failed, or a statement throws, with this code and these words.
#define FAILS(code, words, ...) (Expected{rsl::Code::code, words, __FILE__, __LINE__}.in(__VA_ARGS__))
#define THROWS(code, words, ...)                                         \
    try {                                                                \
        __VA_ARGS__;                                                     \
        check(false, "it has not thrown", __FILE__, __LINE__);           \
    } catch (const rsl::Error& error) {                                  \
        Expected{rsl::Code::code, words, __FILE__, __LINE__}.is(error);  \
    }

template <class Condition> bool soon(Condition holds) {
    for (int look = 0; look < 30000; ++look, std::this_thread::sleep_for(2ms)) {
        if (holds()) return true;
    }
    return false;
}

// The directory and the three ports of this run.
inline fs::path scratch;
inline std::vector<std::string> ports;

inline std::string address(int id) { return "127.0.0.1:" + ports.at(id - 1); }

// For one of so many founders, whose ids begin at 1.
inline rsl::Settings founder(int id, int count, const std::string& directory = "data") {
    std::string members;
    for (int other = 1; other <= count; ++other) members += std::to_string(other) + "@" + address(other) + ",";
    rsl::Settings settings{{"directory", (scratch / directory).string()}, {"id", std::to_string(id)}, {"members", members}};
#ifdef _WIN32
    // Windows does not tell which user calls.
    settings.set("trust_network", "on");
#endif
    return settings;
}

// The same for its first start, before which an operator runs `rsl init`.
inline rsl::Settings marked_founder(int id, int count, const std::string& directory = "data") {
    rsl::init_directory(scratch / directory / std::to_string(id)).value();
    return founder(id, count, directory);
}

// A command with a codec of its own.
struct Order {
    enum Kind : char { Add = 'a', Double = 'd', Throw = 't', ThrowNumber = 'n', Unwritable = 'w', Unreadable = 'r', BadAnswer = 'b' };
    Kind kind;
    std::int64_t amount;
};

// An answer with a codec of its own, which cannot read a total of -1, or write one of -2.
struct Total {
    std::int64_t value;
};

template <> struct rsl::Codec<Order> {
    static void encode(const Order& order, std::string& into) {
        if (order.kind == Order::Unwritable) throw std::runtime_error("no such form");
        into += order.kind;
        Codec<std::int64_t>::encode(order.amount, into);
    }
    static Order decode(std::string_view bytes) {
        if (bytes.at(0) == Order::Unreadable) throw std::runtime_error("no such order");
        return {Order::Kind(bytes[0]), Codec<std::int64_t>::decode(bytes.substr(1))};
    }
};

template <> struct rsl::Codec<Total> {
    static void encode(Total total, std::string& into) {
        if (total.value == -2) throw std::runtime_error("no form for this total");
        Codec<std::int64_t>::encode(total.value, into);
    }
    static Total decode(std::string_view bytes) {
        const auto value = Codec<std::int64_t>::decode(bytes);
        if (value == -1) throw std::runtime_error("no such total");
        return {value};
    }
};

inline Order add(std::int64_t amount) { return {Order::Add, amount}; }

// A state in memory that can be neither copied nor moved. The tests steer it through its static members.
struct Bank {
    using Command = Order;
    using Answer = Total;

    Bank() {
        if (fails_to_start) throw std::runtime_error("no bank today");
        ++alive;
    }
    Bank(const Bank&) = delete;
    ~Bank() { --alive; }

    Total apply(Order order, rsl::Position at) {
        begun = at.decree;
        if (order.kind == Order::Throw) throw std::runtime_error("the vault is on fire");
        if (order.kind == Order::ThrowNumber) throw 7;
        if (order.kind == Order::BadAnswer) return {-1};
        total = order.kind == Order::Double ? total * 2 : total + order.amount;
        last = at;
        applying = rsl::Applying::current().value();
        return {total};
    }
    void save(std::ostream& out) const {
        if (fails_to_save) throw std::runtime_error("no ink");
        out << total << ' ' << filler();
    }
    void load(std::istream& in) {
        in >> total;
        CHECK(in.get() == ' ');
        // Each byte is put back once, also where the buffer has just been filled again.
        std::string rest;
        for (int next; (next = in.get()) != EOF; rest += char(next)) {
            if (in.peek() != EOF) CHECK(in.unget() && in.get() == next);
        }
        CHECK(rest == filler());
        was_loaded = true;
    }
    std::uint64_t digest() const {
        ++digests;
        return std::uint64_t(build < 3 ? total : ~total);
    }
    static std::uint32_t service_version() { return build; }
    static rsl::DigestChange digest_changed_in_service_version() { return {digest_changed_in}; }
    static std::uint32_t required_version(const Order& order) { return order.kind == Order::Double ? 2 : 0; }
    void use_set_version(std::uint32_t now) { version = now; }

    // It is longer than the buffers of the streams, and has every byte.
    static std::string filler() {
        std::string bytes;
        for (int at = 0; at < 70000; ++at) bytes += char(at + at / 256);
        return bytes;
    }

    std::int64_t total = 0;
    std::uint32_t version = 0;
    rsl::Position last;
    rsl::Applying applying;
    bool was_loaded = false;
    static inline std::atomic<int> alive{0}, digests{0};
    static inline std::atomic<std::uint64_t> begun{0};
    static inline std::atomic<std::uint32_t> build{0}, digest_changed_in{0};
    static inline std::atomic<bool> fails_to_start{false}, fails_to_save{false};
};

using Replica = rsl::Replicated<Bank>;

inline std::int64_t total_of(const Bank& bank) { return bank.total; }

// A state on disk. Each command grants a lease for so many milliseconds, and has no answer.
class Leases {
public:
    using Command = std::uint64_t;
    using Answer = void;

    explicit Leases(const fs::path& store) : file_(store / "state") {
        CHECK(fs::is_directory(store));
        std::ifstream in(file_, std::ios::binary);
        if (!in) return;
        load(in);
        std::size_t length = 0;
        for (std::uint32_t key = 0; in >> key >> length && in.get();) {
            notes_[key].resize(length);
            in.read(notes_[key].data(), std::streamsize(length));
        }
    }

    void begin() { before_ = data_; }
    void advance(rsl::Time now) {
        now_ = now;
        data_.ends.erase(data_.ends.begin(), data_.ends.upper_bound(now.time_since_epoch().count()));
    }
    void apply(std::uint64_t milliseconds) {
        CHECK(before_.has_value());
        ++data_.granted;
        ++data_.ends[(now_ + std::chrono::milliseconds(milliseconds)).time_since_epoch().count()];
    }
    void commit(const rsl::Notes& notes) {
        if (fails_to_commit) throw std::runtime_error("the disk is full");
        for (const auto& [key, value] : notes) notes_[key] = value;
        before_.reset();
    }
    void rollback() {
        data_ = before_.value();
        before_.reset();
        ++rollbacks;
    }
    void sync(const rsl::Notes& notes) {
        for (const auto& [key, value] : notes) notes_[key] = value;
        const fs::path fresh = file_.parent_path() / "new";
        {
            std::ofstream out(fresh, std::ios::binary);
            snapshot()(out);
            for (const auto& [key, value] : notes_) out << ' ' << key << ' ' << value.size() << ' ' << value;
        }
        fs::rename(fresh, file_);
    }
    std::optional<std::string> note(std::uint32_t key) const {
        return notes_.count(key) ? std::optional(notes_.at(key)) : std::nullopt;
    }
    std::optional<rsl::Time> alarm() const {
        if (data_.ends.empty()) return std::nullopt;
        return rsl::Time(rsl::Time::duration(data_.ends.begin()->first));
    }
    void load(std::istream& in) {
        std::size_t count = 0;
        in >> data_.granted >> count;
        if (!keeps_old_state) data_.ends.clear();
        for (std::int64_t end = 0; count-- > 0 && in >> end;) in >> data_.ends[end];
    }

    struct Data {
        std::uint64_t granted = 0;
        std::map<std::int64_t, int> ends;
    };
    // It can only be moved, like a read transaction.
    struct Snapshot {
        void operator()(std::ostream& out) {
            out << data->granted << ' ' << data->ends.size();
            for (const auto& [end, count] : data->ends) out << ' ' << end << ' ' << count;
        }
        std::unique_ptr<Data> data;
    };
    Snapshot snapshot() const { return {std::make_unique<Data>(data_)}; }

    std::string summary() const { return std::to_string(data_.granted) + " granted, " + std::to_string(data_.ends.size()) + " ends"; }

    static inline std::atomic<bool> fails_to_commit{false}, keeps_old_state{false};
    static inline std::atomic<int> rollbacks{0};

private:
    fs::path file_;
    Data data_;
    std::optional<Data> before_;
    std::map<std::uint32_t, std::string> notes_;
    rsl::Time now_;
};

// Collects log entries.
class Entries {
public:
    rsl::Settings in(rsl::Settings settings, rsl::Level lowest = rsl::Level::Warning) {
        settings.log = [this](rsl::Level level, std::string_view text) {
            const std::lock_guard<std::mutex> lock(mutex_);
            text_ += std::to_string(int(level)) + ": " + std::string(text) + "\n";
        };
        settings.log_level = lowest;
        return settings;
    }
    bool have(const std::string& words) {
        const std::lock_guard<std::mutex> lock(mutex_);
        return text_.find(words) != text_.npos;
    }

private:
    std::mutex mutex_;
    std::string text_;
};
