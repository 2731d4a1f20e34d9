// Replicated for C++17 and later: a plain class becomes a replicated service. It is header-only over rsl_replicated_c.h.
//
// Begin at class Replicated, near the end. docs/SERVICES.md is the guide, and docs/FFI.md lists the members that a state may have.
// Long file: a service includes one header, and templates cannot live in the library.
#ifndef RSL_REPLICATED_H_
#define RSL_REPLICATED_H_

#if __cplusplus < 201703L && !(defined(_MSVC_LANG) && _MSVC_LANG >= 201703L)
#error "rsl_replicated.h needs C++17 or later"
#endif
#if !defined(__cpp_exceptions) && !defined(_CPPUNWIND)
#error "rsl_replicated.h needs exceptions"
#endif

#include <algorithm>
#include <atomic>
#include <chrono>
#include <condition_variable>
#include <cstddef>
#include <cstdint>
#include <cstdio>
#include <cstring>
#include <exception>
#include <filesystem>
#include <functional>
#include <future>
#include <initializer_list>
#include <istream>
#include <limits>
#include <list>
#include <locale>
#include <memory>
#include <mutex>
#include <optional>
#include <ostream>
#include <sstream>
#include <stdexcept>
#include <streambuf>
#include <string>
#include <string_view>
#include <tuple>
#include <type_traits>
#include <utility>
#include <variant>
#include <vector>
#ifdef __cpp_impl_coroutine
#include <coroutine>
#endif

#include "rsl_replicated_c.h"

namespace rsl {

// ---- Values

// The time of a set. It counts microseconds on every platform, so that members on different ones save the same numbers.
using Time = std::chrono::time_point<std::chrono::system_clock, std::chrono::microseconds>;

// What a state on disk keeps for the library: keys with their values. A note replaces an earlier one with the same key.
using Notes = std::vector<std::pair<std::uint32_t, std::string>>;

// The place of a command in the history of a set. It is written DECREE.INDEX.
struct Position {
    std::uint64_t decree = 0;  // The log entry.
    std::uint32_t index = 0;   // The place in that entry, from 0.

    // The position from which a stream continues after this command.
    Position next() const { return {decree, index + 1}; }
    friend bool operator==(Position a, Position b) { return a.decree == b.decree && a.index == b.index; }
    friend bool operator!=(Position a, Position b) { return !(a == b); }
    friend bool operator<(Position a, Position b) { return a.decree != b.decree ? a.decree < b.decree : a.index < b.index; }
    friend std::ostream& operator<<(std::ostream& out, Position at) { return out << at.decree << '.' << at.index; }
};

// Names a request that is applied once, however often it is repeated.
struct RequestId {
    std::uint64_t client = 0;  // It has one request at a time.
    std::uint64_t number = 0;  // It is higher for each new request of the client.
};

// A command that was applied.
template <class Command> struct Applied {
    Position position;
    Time time;                       // That of its batch. It advances with each command only for a state that keeps time.
    std::optional<Command> command;  // It is empty if the state got only the time.
};

// A part of the stream of applied commands.
template <class Command> struct Portion {
    std::vector<Applied<Command>> commands;
    Position next;  // The stream continues here.
};

// A command that was applied, with its answer. That is empty without a command, or if it has no encoded form.
template <class Command, class Answer> struct Answered : Applied<Command> {
    std::optional<std::conditional_t<std::is_void_v<Answer>, std::monostate, Answer>> answer;
};

// One step of a subscription: what was read from the state, which replaces all earlier steps, or else the next changes.
template <class T, class Command, class Answer> struct Update {
    std::optional<T> state;
    std::vector<Answered<Command, Answer>> changes;
    Position next;  // The subscription continues here. The index also names the history of the set.
};

// What all members know about a command while they apply it.
struct Applying {
    Position position;
    Time time;                  // That of its batch. It advances with each command only for a state that has advance, or is on disk.
    std::uint32_t version = 0;  // The version of the set.

    // That of the command which this thread applies. It is empty outside of apply.
    static std::optional<Applying> current() noexcept {
        rsl_applying now{};
        now.struct_size = sizeof now;
        if (rsl_get_applying(&now) != RSL_OK) return std::nullopt;
        return Applying{{now.position.decree, now.position.index}, Time(Time::duration(static_cast<Time::rep>(now.time_us))), now.version};
    }
};

// The member that leads the set. Both texts are empty during an election.
struct Leader {
    std::string id;
    std::string client_address;
};

// What was read from a state, and the position from which the stream continues that state.
template <class T> struct Followed {
    T value;
    Position next;
};

// What a replica does.
struct Progress {
    bool is_leader = false;
    bool has_ended = false;
    std::uint32_t version = 0;  // The version of the set, as far as this member has applied the log.
    std::uint64_t applied = 0;  // The last applied decree.
    std::uint64_t run = 0;      // How often a state was loaded.
};

// A member of the set.
struct Member {
    std::string id;
    std::string client_address;  // Where clients reach it, or an empty text.
    bool is_voting = false;
    bool is_leader = false;  // As far as the member knows that was asked.
};

// Whether the set can count on a replica.
struct Health {
    bool is_ready = false;
    bool needs_restart = false;  // It has ended or is stuck. With neither flag it waits, and a restart would not help.
    std::string why;             // It is empty if the replica is ready.
};

// ---- Errors

// Why a call has failed. Up to KeysFull these are the RSL_OUTCOME codes of rsl_replicated_c.h, which explains them.
enum class Code {
    NotLeader = RSL_OUTCOME_NOT_LEADER,
    NotTaken = RSL_OUTCOME_NOT_TAKEN,
    Busy = RSL_OUTCOME_BUSY,
    Invalid = RSL_OUTCOME_INVALID,
    TooEarly = RSL_OUTCOME_TOO_EARLY,
    Stopped = RSL_OUTCOME_STOPPED,
    Unknown = RSL_OUTCOME_UNKNOWN,
    Outdated = RSL_OUTCOME_OUTDATED,
    AnswerLost = RSL_OUTCOME_ANSWER_LOST,
    Forgotten = RSL_OUTCOME_FORGOTTEN,
    TimedOut = RSL_OUTCOME_TIMED_OUT,
    FellBehind = RSL_OUTCOME_FELL_BEHIND,
    Failed = RSL_OUTCOME_FAILED,
    OtherCommand = RSL_OUTCOME_OTHER_COMMAND,
    KeysFull = RSL_OUTCOME_KEYS_FULL,
    Cancelled = RSL_OUTCOME_CANCELLED,  // The wait has ended by a Cancellation. A call with an effect continues.
    Stale = 101,  // For read_recent, this member has no state or has not been current within the age.
    WrongSetting = RSL_E_CONFIG,  // The text names the setting as it was written.
    Reentrant = RSL_E_REENTRANT,  // A callback has made a call that could wait for that callback.
    Exception = RSL_E_CALLBACK,   // The function of a read has thrown, or a command of the stream cannot be decoded.
};

// What a caller should do after a failure.
enum class Advice {
    Retry,    // Nothing was executed, and a repeat may succeed: after a pause, or at the leader.
    Unknown,  // The command may have been executed, so only a write with an id or a key may be repeated.
    Refused,  // Nothing was executed, and a repeat at this member would fail in the same way.
};

// A failure. what() gives the reason.
class Error : public std::runtime_error {
public:
    Error(Code kind, const std::string& why, bool had_no_effect, std::exception_ptr thrown = nullptr)
        : std::runtime_error(why), code_(kind), is_not_executed_(had_no_effect), cause_(std::move(thrown)) {}
    explicit Error(const rsl_outcome& outcome)
        : std::runtime_error(outcome.text), code_(static_cast<Code>(outcome.code)), is_not_executed_(outcome.is_not_executed != 0),
          leader_(outcome.leader), leader_address_(outcome.leader_address), number_(outcome.number),
          oldest_{outcome.position.decree, outcome.position.index} {}

    Code code() const noexcept { return code_; }
    // Whether the call certainly had no effect, so that a repeat is harmless.
    bool is_not_executed() const noexcept { return is_not_executed_; }
    // Whether a repeat is harmless, and whether it is worth it.
    Advice advice() const noexcept {
        const bool passes = code_ == Code::NotLeader || code_ == Code::NotTaken || code_ == Code::Busy || code_ == Code::TooEarly ||
                            code_ == Code::TimedOut || code_ == Code::KeysFull || code_ == Code::Stale;
        return !is_not_executed_ ? Advice::Unknown : passes ? Advice::Retry : Advice::Refused;
    }
    // After a failed write: the member that leads, or an empty text.
    const std::string& leader() const noexcept { return leader_; }
    // Where clients reach that member, or an empty text.
    const std::string& leader_address() const noexcept { return leader_address_; }
    // With Forgotten: the number that the client's next request has to exceed.
    std::uint64_t number() const noexcept { return number_; }
    // With FellBehind: the first position that the member has.
    Position oldest() const noexcept { return oldest_; }
    // With Exception: what was thrown.
    std::exception_ptr cause() const noexcept { return cause_; }
    // Throws the cause if there is one, and otherwise this error.
    [[noreturn]] void rethrow() const {
        if (cause_) std::rethrow_exception(cause_);
        throw *this;
    }

private:
    Code code_;
    bool is_not_executed_;
    std::exception_ptr cause_;
    std::string leader_, leader_address_;
    std::uint64_t number_ = 0;
    Position oldest_;
};

// A value, or the reason why there is none. T may be void.
template <class T> class [[nodiscard]] Result {
    using Value = std::conditional_t<std::is_void_v<T>, std::monostate, T>;

public:
    Result(Value held) : value_(std::in_place, std::move(held)) {}
    Result(Error failure) : error_(std::make_shared<const Error>(std::move(failure))) {}

    bool ok() const noexcept { return value_.has_value(); }
    explicit operator bool() const noexcept { return ok(); }
    // The reason. It throws std::bad_optional_access if there is a value.
    const Error& error() const {
        if (!error_) throw std::bad_optional_access();
        return *error_;
    }
    // The value. Without one it throws, as Error::rethrow does; so do * and ->.
    std::add_lvalue_reference_t<T> value() & { return static_cast<std::add_lvalue_reference_t<T>>(checked(*this)); }
    decltype(auto) value() const& { return static_cast<std::add_lvalue_reference_t<const T>>(checked(*this)); }
    T value() && { return static_cast<T>(std::move(checked(*this))); }
    Value& operator*() & { return checked(*this); }
    const Value& operator*() const& { return checked(*this); }
    Value operator*() && { return std::move(checked(*this)); }
    Value* operator->() { return std::addressof(checked(*this)); }
    const Value* operator->() const { return std::addressof(checked(*this)); }

private:
    template <class Self> static auto& checked(Self& self) {
        if (!self.ok()) self.error().rethrow();
        return *self.value_;
    }

    // A variant would take much longer to compile, for each type of a result.
    std::optional<Value> value_;
    // It is large and rare, and every call in flight has a result.
    std::shared_ptr<const Error> error_;
};

// ---- Saving a struct
//
// A state, a command or an answer can list its values in one member, as cereal and Boost have it:
//
//     template <class Archive> void serialize(Archive& archive) { archive(total, names); }
//
// A state without load then gets save, load and a digest, and any other type gets a Codec. A value is a number, an enum, a time, a
// standard container, pair, tuple, optional, variant or unique_ptr of values, or has serialize itself. Numbers are exact. A later build may
// only append values, enumerators and alternatives. Give a new value the default zero or empty, because that is
// what it gets in an old command. docs/SERVICES.md has the details.
//
// Logs and checkpoints hold these bytes, so they may never change. A change of the digest needs a new digest_scheme.

namespace detail {

template <class, template <class...> class Expression, class... Types> inline constexpr bool compiles = false;
template <template <class...> class Expression, class... Types>
inline constexpr bool compiles<std::void_t<Expression<Types...>>, Expression, Types...> = true;
template <class T> T& lvalue();

// Calls a function for each value of a struct, with its number from 1.
template <class Function> struct Archive {
    template <class... Values> Archive& operator()(Values&... values) {
        (each(++count, values), ...);
        return *this;
    }
    template <class Value> Archive& operator&(Value& value) { return (*this)(value); }
    Function each;
    std::uint64_t count;
};

struct Ignore {
    template <class Value> void operator()(std::uint64_t, Value&) const {}
};
template <class T> using Serializes = decltype(lvalue<T>().serialize(lvalue<Archive<Ignore>>()));
template <class T> using IsTuple = decltype(std::tuple_size<T>::value);
template <class T> using IsOptional = std::enable_if_t<std::is_same_v<T, std::optional<typename T::value_type>>>;
template <class T> using IsTimePoint = decltype(lvalue<T>().time_since_epoch());
template <class T> using IsDuration = typename T::period;
template <class T> using IsMap = typename T::mapped_type;
template <class T> using IsUnordered = typename T::hasher;
// A comparator with a state is not saved. The order then counts in the digest, so that a proof notices its loss.
template <class T> using HasFixedOrder = std::enable_if_t<std::is_empty_v<typename T::key_compare>>;
template <class T> using IsVariant = decltype(std::variant_size<T>::value);
template <class T> using IsOwner = std::enable_if_t<std::is_same_v<T, std::unique_ptr<typename T::element_type>>>;
template <class T> using IsContainer = decltype(lvalue<T>().insert(lvalue<T>().end(), std::declval<typename T::value_type>()));

#ifdef __SIZEOF_INT128__
__extension__ typedef __int128 Int128;
__extension__ typedef unsigned __int128 Uint128;
#else
using Int128 = std::int64_t;
using Uint128 = std::uint64_t;
#endif

template <class T> inline constexpr bool is_struct =
    compiles<void, Serializes, T> || compiles<void, IsTuple, T> || std::is_same_v<T, std::monostate>;
template <class T> inline constexpr bool is_number = std::is_arithmetic_v<T> || std::is_enum_v<T> || compiles<void, IsDuration, T> ||
    std::is_same_v<T, Int128> || std::is_same_v<T, Uint128>;
template <class T> inline constexpr bool may_be_absent = compiles<void, IsOptional, T> || compiles<void, IsOwner, T>;

// Release 1.1.0 had scheme 0.
inline constexpr std::uint32_t digest_scheme = 2;
// The most structs and pairs that are saved inside each other. The stack of a callback has room for them.
inline constexpr int max_depth = 4096;

// serialize is not const, because it also loads.
template <class T, class Function> void each_value(const T& whole, Function each) {
    [[maybe_unused]] Archive<Function> archive{each, 0};
    if constexpr (compiles<void, Serializes, T>) {
        const_cast<T&>(whole).serialize(archive);
    } else if constexpr (compiles<void, IsTuple, T>) {
        std::apply(archive, const_cast<T&>(whole));
    }
}

// A number as it is saved. Only one that does not fit into 64 bits is wide.
struct Bits {
    bool is_zero() const { return low == 0 && !is_wide; }
    std::uint64_t low = 0, high = 0;
    bool is_wide = false;
};

inline Bits bits_of_wide(Uint128 number) {
    const auto high = static_cast<std::uint64_t>(number >> 32 >> 32);
    return {static_cast<std::uint64_t>(number), high, high != 0};
}

template <class T> Bits bits_of(T number) {
    static_assert(!std::is_same_v<T, long double>, "rsl: a long double differs between platforms");
    if constexpr (compiles<void, IsTimePoint, T>) {
        return bits_of(number.time_since_epoch());
    } else if constexpr (compiles<void, IsDuration, T>) {
        return bits_of(number.count());
    } else if constexpr (std::is_floating_point_v<T>) {
        // Processors differ in the bits of a NaN.
        const bool is_nan = !(number <= 0 || number > 0);
        const double narrow = is_nan ? std::numeric_limits<double>::quiet_NaN() : static_cast<double>(number);
        if constexpr (sizeof(T) > sizeof narrow) {
            Uint128 all = 0;
            std::memcpy(&all, &number, sizeof all);
            if (static_cast<T>(narrow) < number || static_cast<T>(narrow) > number) return {bits_of_wide(all).low, bits_of_wide(all).high, true};
        }
        Bits bits;
        std::memcpy(&bits.low, &narrow, sizeof narrow);
        return bits;
    } else if constexpr (std::is_same_v<T, char>) {
        return {static_cast<unsigned char>(number)};
    } else if constexpr (sizeof(T) > sizeof(std::uint64_t)) {
        return bits_of_wide(static_cast<Uint128>(number));
    } else {
        return {static_cast<std::uint64_t>(number)};
    }
}

template <class T> T number_of(Bits bits) {
    [[maybe_unused]] const Uint128 all = Uint128{bits.high} << 32 << 32 | bits.low;
    if constexpr (compiles<void, IsTimePoint, T>) {
        return T(number_of<typename T::duration>(bits));
    } else if constexpr (compiles<void, IsDuration, T>) {
        return T(number_of<typename T::rep>(bits));
    } else if constexpr (std::is_floating_point_v<T>) {
        double narrow = 0;
        std::memcpy(&narrow, &bits.low, sizeof narrow);
        T number = static_cast<T>(narrow);
        if constexpr (sizeof(T) > sizeof narrow) {
            if (bits.is_wide) std::memcpy(&number, &all, sizeof all);
        }
        return number;
    } else if constexpr (sizeof(T) > sizeof(std::uint64_t)) {
        return static_cast<T>(all);
    } else {
        return static_cast<T>(bits.low);
    }
}

// Whether a value is left out, because it is zero or empty. A struct in a state has to say which values its build has known.
template <bool keeps_structs, class T> bool is_blank(const T& value) {
    if constexpr (is_struct<T>) {
        bool all = !(keeps_structs && compiles<void, Serializes, T>);
        each_value(value, [&all](std::uint64_t, const auto& one) { all = all && is_blank<keeps_structs>(one); });
        return all;
    } else if constexpr (is_number<T>) {
        return bits_of(value).is_zero();
    } else if constexpr (may_be_absent<T>) {
        static_assert(!std::is_polymorphic_v<std::decay_t<decltype(*value)>> || compiles<void, IsOptional, T>,
                      "rsl: serialize would lose the derived part of an object. Use a std::variant of the derived types");
        return !value;
    } else if constexpr (compiles<void, IsContainer, T>) {
        return value.empty();
    } else {
        static_assert(compiles<void, IsVariant, T>,
                      "rsl: a value needs the member: template <class Archive> void serialize(Archive&). Or use a type from docs/SERVICES.md#types-in-c");
        return false;
    }
}

inline std::uint64_t mix(std::uint64_t one, std::uint64_t other) {
    const std::uint64_t sum = (((one << 23 | one >> 41) ^ other) + 0x9E3779B97F4A7C15) * 0xBF58476D1CE4E5B9;
    const std::uint64_t again = (sum ^ sum >> 31) * 0x94D049BB133111EB;
    return again ^ again >> 29;
}

// Takes the numbers of a value for its digest.
struct Hasher {
    static constexpr bool is_state = false;
    void operator()(std::uint64_t number) { hash = (((hash << 29 | hash >> 35) ^ number) + 1) * 0x94D049BB133111EB; }
    void wide(Bits bits) { hash = mix(mix(hash, bits.low), bits.high); }
    // The digest leaves out what is too deep to be saved.
    void too_deep() const {}
    int depth = 0;
    std::uint64_t hash = 0;
};

template <class T> using HasBytes = std::enable_if_t<
    std::is_same_v<decltype(lvalue<const T>().data()), const char*> || std::is_same_v<decltype(lvalue<const T>().data()), const unsigned char*> ||
    std::is_same_v<decltype(lvalue<const T>().data()), const std::byte*>>;

// Takes up to eight numbers below 256 as one, so that texts and bytes are quick. The result depends on the numbers, and not on their type.
template <class T> void hash_numbers(const T& numbers, Hasher& hasher) {
    // Two hashes take turns, so that their multiplications overlap.
    Hasher one, other;
    const auto take = [&](std::uint64_t word) {
        one(word);
        std::swap(one.hash, other.hash);
    };
    auto next = numbers.begin();
    if constexpr (compiles<void, HasBytes, T>) {
        // All supported processors are little-endian.
        for (std::uint64_t word = 0; numbers.end() - next >= 8; next += 8) {
            std::memcpy(&word, &*next, 8);
            take(word + 64);
        }
    }
    std::uint64_t word = 0, filled = 0;
    const auto flush = [&] {
        if (filled > 0) take(word + filled);
        word = filled = 0;
    };
    for (; next != numbers.end(); ++next) {
        const Bits bits = bits_of<typename T::value_type>(*next);
        if (bits.is_wide || bits.low > 255) {
            flush();
            take(bits.is_wide ? mix(bits.low, bits.high) : bits.low);
        } else {
            word |= bits.low << filled;
            filled += 8;
            if (filled == 64) flush();
        }
    }
    flush();
    hasher(mix(one.hash, other.hash));
}

// Takes the numbers of a value for a stream: seven bits in each byte, the lowest ones first.
template <bool of_state> struct NumberWriter {
    static constexpr bool is_state = of_state;
    void operator()(std::uint64_t number) const {
        for (; number >= 0x80; number >>= 7) into->sputc(static_cast<char>(number | 0x80));
        into->sputc(static_cast<char>(number));
    }
    // Writes the first bytes of a number, each of which announces another one.
    void begin(std::uint64_t number, std::uint64_t bytes) const {
        for (; bytes > 0; --bytes, number >>= 7) into->sputc(static_cast<char>(number | 0x80));
    }
    // Release 1.1.0 refuses a number of more than ten bytes, and so does not cut it.
    void wide(Bits bits) const {
        begin(bits.low, 10);
        (*this)(bits.high);
    }
    [[noreturn]] void too_deep() const {
        throw std::length_error("serialize cannot save more than " + std::to_string(max_depth) +
                                " structs inside each other: keep the nodes in a map, and let them name each other by key");
    }
    std::streambuf* into;
    int depth = 0;
};

struct Number {
    Bits bits;
    std::uint64_t bytes = 0;
};

inline Number read_number(std::streambuf& from, bool may_be_wide = false) {
    Number number;
    for (int shift = 0, byte = 0; shift < 64 && (byte = from.sbumpc()) != std::char_traits<char>::eof(); shift += 7) {
        number.bits.low |= static_cast<std::uint64_t>(byte & 0x7f) << shift;
        ++number.bytes;
        if (byte < 0x80) return number;
    }
    if (number.bytes < 10 || !may_be_wide) throw std::invalid_argument("the bytes were not written by serialize");
    return {{number.bits.low, read_number(from).bits.low, true}, number.bytes};
}

template <class T, class Sink> void write_value(const T& value, Sink& sink);

// A struct is the number and the bytes of each value that is not blank, and then a zero. In a state, the length of that zero tells how many
// blank values have followed: none for two bytes, and up to eight. Release 1.1.0 reads any such zero, and has written one byte.
template <class T, class Sink> void write_struct(const T& value, Sink& sink) {
    if (sink.depth == max_depth) return sink.too_deep();
    ++sink.depth;
    std::uint64_t count = 0, last = 0, forced = 0;
    const auto write = [&](std::uint64_t number, const auto& one) {
        count = number;
        if (forced == 0 ? is_blank<Sink::is_state>(one) : number != forced) return;
        sink(last = number);
        write_value(one, sink);
    };
    each_value(value, write);
    if constexpr (Sink::is_state && compiles<void, Serializes, T>) {
        if (count - last > 8) {
            forced = count - 8;
            each_value(value, write);
        }
        sink.begin(0, 1 + count - last);
    }
    sink(0);
    --sink.depth;
}

template <class T, class Sink> void write_value(const T& value, Sink& sink) {
    // It has the assertions about the type.
    static_cast<void>(&is_blank<Sink::is_state, T>);
    if constexpr (is_struct<T>) {
        write_struct(value, sink);
    } else if constexpr (is_number<T>) {
        const Bits bits = bits_of(value);
        bits.is_wide ? sink.wide(bits) : sink(bits.low);
    } else if constexpr (may_be_absent<T>) {
        sink(static_cast<bool>(value));
        if (value) write_value(*value, sink);
    } else if constexpr (compiles<void, IsVariant, T>) {
        sink(value.index());
        std::visit([&sink](const auto& one) { write_value(one, sink); }, value);
    } else if constexpr ((compiles<void, HasFixedOrder, T> || compiles<void, IsUnordered, T>) && std::is_same_v<Sink, Hasher>) {
        std::uint64_t sum = 0;
        for (const auto& item : value) {
            Hasher one{sink.depth};
            write_value(item, one);
            sum += mix(1, one.hash);
        }
        sink(sum);
    } else if constexpr (is_number<typename T::value_type> && std::is_same_v<Sink, Hasher>) {
        sink(value.size());
        hash_numbers(value, sink);
    } else {
        sink(value.size());
        for (const typename T::value_type& item : value) write_value(item, sink);
    }
}

template <class T> void read_value(T& value, std::streambuf* from);

// `next` is the first number in its bytes.
template <class T> void read_struct(T& value, Number next, std::streambuf* from) {
    std::uint64_t last = 0;
    each_value(value, [&next, &last, from](std::uint64_t number, auto& one) {
        // A value that the writer has not known keeps its default.
        if (next.bits.low == 0 && next.bytes > 1 && number > last + next.bytes - 2) return;
        const bool is_written = number == next.bits.low;
        read_value(one, is_written ? from : nullptr);
        if (!is_written) return;
        last = number;
        next = read_number(*from);
    });
    // A later build may have appended structs whose values are all blank.
    for (; next.bits.low != 0; next = read_number(*from)) {
        const Number first = read_number(*from, true);
        if (first.bits.is_zero() && first.bytes > 1) continue;
        throw std::invalid_argument("this build does not know value " + std::to_string(next.bits.low) + " of a struct");
    }
}

template <std::size_t index = 0, class T> void read_variant(T& value, std::uint64_t wanted, std::streambuf* from) {
    if constexpr (index < std::variant_size_v<T>) {
        index == wanted ? read_value(value.template emplace<index>(), from) : read_variant<index + 1>(value, wanted, from);
    } else {
        throw std::invalid_argument("this build does not know alternative " + std::to_string(wanted) + " of a variant");
    }
}

// Reads a text or bytes in runs, because inserting each item on its own is several times slower.
template <class T> void read_bytes(T& value, std::uint64_t count, std::streambuf* from) {
    typename T::value_type run[256];
    for (value.clear(); count > 0;) {
        std::size_t length = 0;
        for (; length < std::size(run) && count > 0; ++length, --count) {
            const int next = from->sgetc();
            if (next >= 0 && next < 0x80) {
                run[length] = static_cast<typename T::value_type>(from->sbumpc());
            } else {
                read_value(run[length], from);
            }
        }
        value.insert(value.end(), run, run + length);
    }
}

// Without bytes, the value becomes zero or empty.
template <class T> void read_value(T& value, std::streambuf* from) {
    const Number first = from ? read_number(*from, is_number<T>) : Number{};
    [[maybe_unused]] std::uint64_t count = first.bits.low;
    if constexpr (is_struct<T>) {
        read_struct(value, first, from);
    } else if constexpr (is_number<T>) {
        value = number_of<T>(first.bits);
        const Bits kept = bits_of(value);
        if (kept.low != first.bits.low || kept.high != first.bits.high) throw std::invalid_argument("a number does not fit its type in this build");
    } else if constexpr (compiles<void, IsOptional, T>) {
        value.reset();
        if (count != 0) read_value(value.emplace(), from);
    } else if constexpr (compiles<void, IsOwner, T>) {
        value = count == 0 ? nullptr : std::make_unique<typename T::element_type>();
        if (value) read_value(*value, from);
    } else if constexpr (compiles<void, IsVariant, T>) {
        read_variant(value, count, from);
    } else if constexpr (compiles<void, IsMap, T>) {
        for (value.clear(); count > 0; --count) {
            std::pair<typename T::key_type, typename T::mapped_type> item{};
            read_value(item, from);
            value.insert(value.end(), std::move(item));
        }
    } else if constexpr (compiles<void, HasBytes, T>) {
        read_bytes(value, count, from);
    } else {
        for (value.clear(); count > 0; --count) {
            typename T::value_type item{};
            read_value(item, from);
            value.insert(value.end(), std::move(item));
        }
    }
}

// Whether a value of this type can hold a hash table, whose bytes have no fixed order.
template <class T> bool holds_hash_table();
template <class... Types> bool any_holds_hash_table(const std::variant<Types...>*) { return (holds_hash_table<Types>() || ...); }
template <class T> bool holds_hash_table_in(const T& value) {
    if constexpr (is_struct<T>) {
        bool any = false;
        each_value(value, [&any](std::uint64_t, const auto& one) { any = any || holds_hash_table_in(one); });
        return any;
    } else if constexpr (is_number<T> || compiles<void, IsUnordered, T>) {
        return !is_number<T>;
    } else if constexpr (compiles<void, IsVariant, T>) {
        return any_holds_hash_table(&value);
    } else if constexpr (compiles<void, IsOwner, T>) {
        return holds_hash_table<typename T::element_type>();
    } else {
        return holds_hash_table<typename T::value_type>();
    }
}
template <class T> bool holds_hash_table() {
    // A type may contain itself.
    thread_local bool is_open = false;
    if (std::exchange(is_open, true)) return false;
    const bool holds = holds_hash_table_in(T{});
    is_open = false;
    return holds;
}

template <class T, bool = compiles<void, Serializes, T>> struct StructCodec {};
template <class T> struct StructCodec<T, true> {
    static void encode(const T& value, std::string& into) {
        std::stringbuf bytes;
        NumberWriter<false> writer{&bytes};
        write_value(value, writer);
        into += bytes.str();
    }
    static T decode(std::string_view bytes) {
        std::stringbuf from{std::string(bytes)};
        T value{};
        read_value(value, &from);
        if (from.in_avail() > 0) throw std::invalid_argument("further bytes follow the value");
        return value;
    }
};

}  // namespace detail

// ---- Formats

// How commands and answers become bytes. The formats of this header are those of Rust. For a type of your own without serialize, write:
//
//     template <> struct rsl::Codec<Transfer> {
//         static void encode(const Transfer& value, std::string& into);  // Appends the bytes.
//         static Transfer decode(std::string_view bytes);                // Throws unless exactly these bytes are a value.
//     };
//
// decode must throw rather than ignore a part, because this member would continue with another state than a newer one.
template <class T, class Enable = void> struct Codec : detail::StructCodec<T> {};

namespace detail {

template <class T> inline constexpr bool is_bytes = std::is_same_v<T, std::string> || std::is_same_v<T, std::vector<char>> ||
    std::is_same_v<T, std::vector<unsigned char>> || std::is_same_v<T, std::vector<std::byte>>;

template <class T, bool = std::is_integral_v<T>> inline constexpr bool is_integer64 = false;
template <class T> inline constexpr bool is_integer64<T, true> = sizeof(T) == 8;

template <class T> std::string_view view_of(const T& bytes) { return {reinterpret_cast<const char*>(bytes.data()), bytes.size()}; }

}  // namespace detail

// Strings and vectors of bytes are written as they are.
template <class T> struct Codec<T, std::enable_if_t<detail::is_bytes<T>>> {
    static void encode(const T& value, std::string& into) { into += detail::view_of(value); }
    static T decode(std::string_view bytes) {
        auto first = reinterpret_cast<const typename T::value_type*>(bytes.data());
        return T(first, first + bytes.size());
    }
};

// An integer of 64 bits has 8 bytes, the lowest one first.
template <class T> struct Codec<T, std::enable_if_t<detail::is_integer64<T>>> {
    static void encode(T value, std::string& into) {
        for (int shift = 0; shift < 64; shift += 8) into += static_cast<char>(static_cast<std::uint64_t>(value) >> shift);
    }
    static T decode(std::string_view bytes) {
        if (bytes.size() != 8) throw std::invalid_argument("an integer has 8 bytes, not " + std::to_string(bytes.size()));
        std::uint64_t value = 0;
        for (std::size_t at = 0; at < 8; ++at) value |= std::uint64_t{static_cast<unsigned char>(bytes[at])} << (8 * at);
        return static_cast<T>(value);
    }
};

// An optional is the byte 0, or the byte 1 and its value.
template <class T> struct Codec<std::optional<T>> {
    static void encode(const std::optional<T>& value, std::string& into) {
        into += value ? '\1' : '\0';
        if (value) Codec<T>::encode(*value, into);
    }
    static std::optional<T> decode(std::string_view bytes) {
        if (bytes.size() == 1 && bytes[0] == '\0') return std::nullopt;
        if (bytes.empty() || bytes[0] != '\1') throw std::invalid_argument("an optional is 0, or 1 and a value");
        return std::optional<T>(std::in_place, Codec<T>::decode(bytes.substr(1)));
    }
};

// Like () in Rust, it has no bytes.
template <> struct Codec<std::monostate> {
    static void encode(std::monostate, std::string&) {}
    static std::monostate decode(std::string_view) { return {}; }
};

// ---- Settings

// How much a log entry matters. An alert needs an operator.
enum class Level { Debug = RSL_ENTRY_DEBUG, Info, Warning, Error, Alert };

// Settings by name, such as {{"id", "1"}, {"election_delay", "3 s"}}. docs/FFI.md and docs/SETTINGS.md list the names.
struct Settings {
    using Pair = std::pair<std::string, std::string>;

    Settings() = default;
    Settings(std::initializer_list<Pair> first) : values(first) {}
    // Of two values with the same name, the later one counts.
    Settings& set(std::string name, std::string value) {
        values.emplace_back(std::move(name), std::move(value));
        return *this;
    }

    std::vector<Pair> values;
    // Takes the log entries in place of standard error. It runs on several threads at once, must return soon, and may not call a replica.
    std::function<void(Level, std::string_view)> log;
    Level log_level = Level::Warning;  // The lowest level that is logged.
};

// ---- The way into the library and out of it

namespace detail {

// The text of the exception that is being handled. It is valid until that handler ends.
inline const char* thrown_text() noexcept {
    try {
        throw;
    } catch (const std::exception& thrown) {
        return thrown.what();
    } catch (...) {
        return "an exception that is no std::exception";
    }
}

inline Error thrown_error() { return Error(Code::Exception, thrown_text(), true, std::current_exception()); }

// The error of a function of the C ABI that has just failed on this thread.
inline Error refusal(rsl_status status) {
    std::string text(rsl_last_error(nullptr, 0), '\0');
    rsl_last_error(text.data(), text.size() + 1);
    switch (status) {
    case RSL_FAST_READ_STALE: return Error(Code::Stale, text, true);
    case RSL_E_ARGUMENT: return Error(Code::Invalid, text, true);
    case RSL_E_STATE: return Error(Code::Stopped, text, true);
    case RSL_E_CONFIG: return Error(Code::WrongSetting, text, true);
    case RSL_E_REENTRANT: return Error(Code::Reentrant, text, true);
    default: return Error(Code::Failed, text, false);
    }
}

inline void check(rsl_status status) {
    if (status != RSL_OK) throw refusal(status);
}

inline Error moved_from() { return Error(Code::Stopped, "this object has been moved from", true); }

// Runs steps that throw an Error, for a function that returns it.
template <class T, class Steps> Result<T> attempt(Steps steps) {
    try {
        return steps();
    } catch (const Error& error) {
        return error;
    }
}

// The C ABI would take a NUL for the end, and act on another name than was meant.
inline const char* c_text(const std::string& text, Code code = Code::Invalid, const char* name = "an argument") {
    if (text.find('\0') != std::string::npos) throw Error(code, std::string(name) + ": contains a NUL", true);
    return text.c_str();
}

inline std::string text_of(const std::filesystem::path& path) { return std::string(view_of(path.u8string())); }

inline std::filesystem::path path_of(std::string_view text) {
#ifdef __cpp_lib_char8_t
    return std::u8string(text.begin(), text.end());
#else
    return std::filesystem::u8path(text);
#endif
}

inline std::vector<rsl_setting> lend(const Settings& settings) {
    std::vector<rsl_setting> lent;
    for (const auto& [name, value] : settings.values) {
        lent.push_back({c_text(name, Code::WrongSetting, name.c_str()), c_text(value, Code::WrongSetting, name.c_str())});
    }
    return lent;
}

// An older library lacks the functions, and the loader may notice that only at their first call, by ending the process.
inline void check_abi() {
    const std::uint32_t abi = rsl_abi_version();
    if (abi >> 16 != RSL_ABI_MAJOR || (abi & 0xffff) < RSL_ABI_MINOR) {
        throw Error(Code::Failed, "the library does not have the ABI of the header that this program was compiled with", true);
    }
}

inline std::string_view view_of(const std::uint8_t* bytes, std::size_t len) { return {reinterpret_cast<const char*>(bytes), len}; }
inline Position position_of(rsl_position at) { return {at.decree, at.index}; }
inline Time time_of(std::uint64_t us) { return Time(Time::duration(static_cast<Time::rep>(std::min<std::uint64_t>(us, INT64_MAX)))); }
inline std::uint64_t microseconds(Time time) { return static_cast<std::uint64_t>(std::max<Time::rep>(time.time_since_epoch().count(), 0)); }

// At least 1, because 0 means the default to the C ABI.
inline std::uint32_t limit_of(std::chrono::milliseconds time) {
    return static_cast<std::uint32_t>(std::clamp<std::int64_t>(time.count(), 1, UINT32_MAX));
}

// Marks a thread that the library has called, where waiting for a call could wait for that very thread.
struct Inside {
    static int& depth() noexcept {
        static thread_local int count = 0;
        return count;
    }
    Inside() noexcept { ++depth(); }
    Inside(const Inside&) = delete;
    ~Inside() { --depth(); }
};

// Runs a callback of the library, which no exception may leave.
template <class Body> std::int32_t guarded(Body body) noexcept {
    const Inside inside;
    try {
        body();
        return 0;
    } catch (...) {
        return rsl_callback_failed(thrown_text());
    }
}

using Log = std::function<void(Level, std::string_view)>;

// Logs the exception that is being handled, which has no caller to go to.
inline void report(const std::weak_ptr<const Log>& to) noexcept {
    const char* text = thrown_text();
    try {
        const std::string entry = std::string("an exception has left the completion of a call: ") + text;
        if (const auto log = to.lock(); log && *log) return (*log)(Level::Error, entry);
        std::fprintf(stderr, "%s\n", entry.c_str());
    } catch (...) {
        // The log itself has failed, so there is nobody to tell.
    }
}

inline constexpr std::size_t buffer_size = 64 << 10;

class OutputBuffer final : public std::streambuf {
public:
    explicit OutputBuffer(rsl_output* into) : into_(into), space_(new char[buffer_size]) { setp(space_.get(), space_.get() + buffer_size); }

private:
    int sync() override {
        check(rsl_output_write(into_, pbase(), static_cast<std::size_t>(pptr() - pbase())));
        setp(pbase(), epptr());
        return 0;
    }
    int_type overflow(int_type next) override {
        sync();
        return next == traits_type::eof() ? traits_type::not_eof(next) : sputc(traits_type::to_char_type(next));
    }

    rsl_output* into_;
    std::unique_ptr<char[]> space_;
};

class InputBuffer final : public std::streambuf {
public:
    explicit InputBuffer(rsl_input* from) : from_(from), space_(new char[1 + buffer_size]) {}

private:
    int_type underflow() override {
        // The last byte stays in front of the new ones, so that unget works at every place.
        char* first = space_.get() + 1;
        const bool has_last = gptr() != eback();
        if (has_last) first[-1] = gptr()[-1];
        std::size_t count = 0;
        check(rsl_input_read(from_, first, buffer_size, &count));
        setg(has_last ? first - 1 : first, first, first + count);
        return count == 0 ? traits_type::eof() : traits_type::to_int_type(*first);
    }

    rsl_input* from_;
    std::unique_ptr<char[]> space_;
};

// Streams have the classic locale, because that of the process may differ between members.
template <class Write> void write_stream(rsl_output* into, Write&& write) {
    OutputBuffer buffer(into);
    std::ostream out(&buffer);
    out.imbue(std::locale::classic());
    // The usual six digits would change a double.
    out.precision(std::numeric_limits<double>::max_digits10);
    out.exceptions(std::ios::badbit | std::ios::failbit);
    write(out);
    if (out.fail()) throw std::runtime_error("the stream has failed while the state was written");
    buffer.pubsync();
}

template <class Read> void read_stream(rsl_input* from, Read&& read) {
    InputBuffer buffer(from);
    std::istream in(&buffer);
    in.imbue(std::locale::classic());
    in.exceptions(std::ios::badbit);
    read(in);
    // A loop that reads up to the end also leaves failbit, but together with eofbit.
    if (in.bad() || (in.fail() && !in.eof())) throw std::runtime_error("load has left its stream failed before the end");
}

// The bytes of a value. They are in the value itself, or else in the space.
template <class T> std::string_view encoded(const T& value, [[maybe_unused]] std::string& space) {
    if constexpr (is_bytes<T>) {
        return view_of(value);
    } else {
        Codec<T>::encode(value, space);
        return space;
    }
}

inline void put(rsl_output* into, std::string_view bytes) { check(rsl_output_write(into, bytes.data(), bytes.size())); }

// ---- Calls in flight

// Deletes an object at the end of a scope. A unique_ptr would take much longer to compile, for each callback.
template <class T> struct Owned {
    ~Owned() { delete object; }
    T* object;
};

struct Waiter {
    virtual void wake() = 0;

protected:
    ~Waiter() = default;
};

class Sleeper final : public Waiter {
public:
    void sleep() {
        std::unique_lock<std::mutex> lock(mutex_);
        while (!is_woken_) woken_.wait(lock);
    }
    // The sleeper is gone as soon as it can take the lock, so it is notified before that.
    void wake() override {
        const std::lock_guard<std::mutex> lock(mutex_);
        is_woken_ = true;
        woken_.notify_one();
    }

private:
    std::mutex mutex_;
    std::condition_variable woken_;
    bool is_woken_ = false;
};

// The callback of a call that was complete at once.
struct Due : Waiter {
    // One that such a callback causes runs after it, or a callback that repeats a refused write would use up the stack.
    void run() noexcept {
        static thread_local Due* last = nullptr;
        if (Due* earlier = std::exchange(last, this)) {
            earlier->next = this;
            return;
        }
        // The same rules hold as if the call had been slower.
        const Inside inside;
        for (Due* due = this; due;) {
            try {
                due->call_back();
            } catch (...) {
                report(due->log);
            }
            const Owned<Due> done{std::exchange(due, due->next)};
            if (!due) last = nullptr;
        }
    }
    virtual void call_back() = 0;
    virtual ~Due() = default;

    std::weak_ptr<const Log> log;
    Due* next = nullptr;
};

enum class Stage { Running, Awaited, Abandoned, Done };

// A call in flight. The library and the Call each have a share in it, and whichever gives its share up last deletes it. One
// atomic says who that is, so a call takes no lock.
template <class T> class Pending {
public:
    virtual ~Pending() = default;

    // Returns false if the call is complete. Otherwise another thread may wake the waiter even before this returns.
    bool wake_later(Waiter* waiter) noexcept {
        waiter_ = waiter;
        Stage expected = Stage::Running;
        return stage_.compare_exchange_strong(expected, Stage::Awaited, std::memory_order_acq_rel);
    }
    bool is_done() const noexcept { return stage_.load(std::memory_order_acquire) == Stage::Done; }
    void abandon() noexcept {
        // Nobody can take the result any more. The function of a read runs all the same.
        const std::uint64_t needless = has_function ? 0 : wait;
        if (stage_.exchange(Stage::Abandoned, std::memory_order_acq_rel) == Stage::Done) {
            delete this;
        } else if (needless != 0) {
            // Only now, or the completion could wake a waiter that is being destroyed.
            rsl_cancel_wait(needless);
        }
    }
    void complete() noexcept {
        const Stage before = stage_.exchange(Stage::Done, std::memory_order_acq_rel);
        if (before == Stage::Abandoned) delete this;
        if (before != Stage::Awaited) return;
        // The waiter may delete this call, and even the replica.
        const auto own_log = std::move(log);
        try {
            waiter_->wake();
        } catch (...) {
            report(own_log);
        }
    }

    static void RSL_CALL on_done(void* ctx, const rsl_outcome* outcome) noexcept {
        const Inside inside;
        auto* self = static_cast<Pending*>(ctx);
        try {
            self->settle(*outcome);
        } catch (...) {
            // There was no memory for the error. The call is completed without a result, which its caller gets as bad_alloc.
        }
        self->complete();
    }

    std::optional<Result<T>> result;
    std::weak_ptr<const Log> log;
    std::uint64_t wait = 0;     // For rsl_cancel_wait. Only the Call uses it.
    bool has_function = false;  // The call is a read.

private:
    // Sets the result of a call that has succeeded.
    virtual void succeed(const rsl_outcome& outcome) = 0;

    void settle(const rsl_outcome& outcome) {
        if (outcome.code != RSL_OUTCOME_OK) {
            result.emplace(Error(outcome));
            return;
        }
        try {
            succeed(outcome);
        } catch (...) {
            // The call has succeeded, so only a read has had no effect.
            result.emplace(Error(Code::Exception, thrown_text(), has_function, std::current_exception()));
        }
    }

    std::atomic<Stage> stage_{Stage::Running};
    Waiter* waiter_ = nullptr;
};

// A call whose result is made from its outcome alone.
template <class T, Result<T> (*convert)(const rsl_outcome&)> class Converted final : public Pending<T> {
    void succeed(const rsl_outcome& outcome) override { this->result.emplace(convert(outcome)); }
};

inline Result<void> nothing(const rsl_outcome&) { return std::monostate(); }
inline Result<std::filesystem::path> file_of(const rsl_outcome& outcome) { return path_of(outcome.text); }

inline Result<Leader> leader_of(const rsl_outcome& outcome) { return Leader{outcome.leader, outcome.leader_address}; }
inline Progress progress_of(const rsl_replica_progress& now) { return {now.is_leader != 0, now.has_ended != 0, now.version, now.applied, now.run}; }
inline Result<Progress> new_progress(const rsl_outcome& outcome) { return progress_of(*outcome.progress); }

// Stands for an answer that cannot be encoded. The command has been applied by then, and a failure would end every member. The bytes are
// arbitrary, and the same as in C#, because the members compare their answers.
inline constexpr std::string_view no_answer{"\xFF\x9C\x52\x53\x4C\xE1\x07\xB4\x6D\xD8\x31\xFA\x85\x2E\xC3\x70", 16};

template <class Answer> Result<Answer> decode_answer([[maybe_unused]] std::string_view bytes) {
    if constexpr (std::is_void_v<Answer>) {
        return std::monostate();
    } else {
        if (!is_bytes<Answer> && bytes == no_answer) return Error(Code::AnswerLost, "the command was applied, and its answer cannot be encoded", false);
        try {
            return Codec<Answer>::decode(bytes);
        } catch (...) {
            return Error(Code::AnswerLost, std::string("the command was applied, and its answer cannot be read: ") + thrown_text(), false);
        }
    }
}

template <class Answer> Result<Answer> answer_of(const rsl_outcome& outcome) {
    return decode_answer<Answer>(view_of(outcome.answer, outcome.answer_len));
}

template <class Answer> using Answers = std::conditional_t<std::is_void_v<Answer>, void, std::vector<Answer>>;

template <class Answer> Result<Answers<Answer>> answers_of([[maybe_unused]] const rsl_outcome& outcome) {
    if constexpr (std::is_void_v<Answer>) {
        return std::monostate();
    } else {
        std::vector<Answer> all;
        all.reserve(outcome.answer_count);
        for (std::size_t at = 0; at < outcome.answer_count; ++at) {
            Result<Answer> one = decode_answer<Answer>(view_of(outcome.answers[at].bytes, outcome.answers[at].len));
            if (!one) return one.error();
            all.push_back(std::move(one).value());
        }
        return Result<std::vector<Answer>>(std::move(all));
    }
}

template <class Command> Result<Portion<Command>> portion_of(const rsl_outcome& outcome) {
    Portion<Command> portion{{}, position_of(outcome.position)};
    portion.commands.reserve(outcome.command_count);
    for (std::size_t at = 0; at < outcome.command_count; ++at) {
        const rsl_command& one = outcome.commands[at];
        portion.commands.push_back({position_of(one.position), time_of(one.time_us), std::nullopt});
        if (one.bytes) portion.commands.back().command.emplace(Codec<Command>::decode(view_of(one.bytes, one.len)));
    }
    return Result<Portion<Command>>(std::move(portion));
}

// A reference would outlive the lock on the state, so a read returns a copy.
template <class State, class Read> using ReadResult = std::decay_t<std::invoke_result_t<Read&, const State&>>;

template <class State, class Read> Result<ReadResult<State, Read>> read_state(Read& read, const void* state) {
    using Value = ReadResult<State, Read>;
    if constexpr (std::is_void_v<Value>) {
        std::invoke(read, *static_cast<const State*>(state));
        return std::monostate();
    } else {
        return Result<Value>(Value(std::invoke(read, *static_cast<const State*>(state))));
    }
}

template <class T, class Command, class Answer> void add_changes(Update<T, Command, Answer>& update, const rsl_outcome& outcome) {
    Portion<Command> portion = portion_of<Command>(outcome).value();
    update.next = portion.next;
    for (std::size_t at = 0; at < outcome.command_count; ++at) {
        update.changes.push_back({std::move(portion.commands[at]), std::nullopt});
        if (!outcome.answers[at].bytes) continue;
        Result<Answer> answer = decode_answer<Answer>(view_of(outcome.answers[at].bytes, outcome.answers[at].len));
        if (answer) update.changes.back().answer.emplace(std::move(*answer));
    }
}

// A read. T is what the function returns, that with a position, or an Update.
template <class State, class Read, class T = ReadResult<State, Read>> class Reading final : public Pending<T> {
    using Value = ReadResult<State, Read>;

public:
    explicit Reading(Read read) : read_(std::move(read)) { this->has_function = true; }

    static void RSL_CALL on_read(void* ctx, const void* state) noexcept {
        const Inside inside;
        auto* self = static_cast<Reading*>(static_cast<Pending<T>*>(ctx));
        try {
            self->value_.emplace(read_state<State>(self->read_, state));
        } catch (...) {
            self->thrown_ = std::current_exception();
        }
    }

private:
    void succeed([[maybe_unused]] const rsl_outcome& outcome) override {
        if (thrown_) std::rethrow_exception(thrown_);
        if constexpr (std::is_same_v<T, Value>) {
            this->result.emplace(std::move(value_).value());
        } else if constexpr (std::is_same_v<T, Followed<Value>>) {
            this->result.emplace(T{std::move(value_).value().value(), position_of(outcome.position)});
        } else {
            T update;
            if (value_) update.state.emplace(std::move(value_).value().value());
            add_changes(update, outcome);
            this->result.emplace(std::move(update));
        }
    }

    Read read_;
    std::optional<Result<Value>> value_;
    std::exception_ptr thrown_;
};

// A call that gets its result from another one.
template <class T> class Relayed final : public Pending<T> {
    void succeed(const rsl_outcome&) override {}
};

template <class Executor, class Function> using Posts = decltype(post(lvalue<Executor>(), std::declval<Function>()));

template <class Executor> using Guards = decltype(make_work_guard(lvalue<Executor>()));

// While the result exists, a context of asio does not run out of work. The argument leads to asio's make_work_guard.
template <class Executor> std::shared_ptr<void> count_as_work([[maybe_unused]] Executor& executor) {
    if constexpr (compiles<void, Guards, Executor>) {
        return std::make_shared<Guards<Executor>>(make_work_guard(executor));
    } else {
        return nullptr;
    }
}

// Has an executor run a function. The arguments lead to asio's post.
template <class Executor, class Function> void run_on(Executor& executor, Function function) {
    if constexpr (std::is_invocable_v<Executor&, Function>) {
        executor(std::move(function));
    } else if constexpr (compiles<void, Posts, Executor, Function>) {
        post(executor, std::move(function));
    } else {
        executor.execute(std::move(function));
    }
}

template <class T> class Awaiter;

}  // namespace detail

// Ends the waits for calls; see Call::with. Its copies are the same cancellation, and any thread may use them.
class Cancellation {
public:
    // Completes each of those calls that is still open, and each later one, with Cancelled. Their callbacks run on this thread.
    void cancel() const {
        std::list<std::function<void()>> waits;
        {
            const std::lock_guard<std::mutex> lock(shared_->mutex);
            shared_->is_cancelled = true;
            waits.swap(shared_->waits);
        }
        const detail::Inside inside;
        for (const auto& end : waits) end();
    }

private:
    template <class> friend class Call;

    // Returns a function that takes the wait back, or an empty one after the cancellation.
    std::function<void()> add(std::function<void()> end) const {
        const std::lock_guard<std::mutex> lock(shared_->mutex);
        if (shared_->is_cancelled) return nullptr;
        return [shared = shared_, place = shared_->waits.insert(shared_->waits.end(), std::move(end))] {
            const std::lock_guard<std::mutex> again(shared->mutex);
            if (!shared->is_cancelled) shared->waits.erase(place);
        };
    }

    struct Shared {
        std::mutex mutex;
        bool is_cancelled = false;
        std::list<std::function<void()>> waits;
    };
    std::shared_ptr<Shared> shared_ = std::make_shared<Shared>();
};

// A call that has begun. Take its result once: with get, result, future, then or co_await. Dropping it does not take the call back.
//
// A callback and a coroutine continue on the replica's one thread for completions, or at once if the call is complete. They must
// not block, because every other call of the replica waits for them. With an executor they continue there instead.
template <class T> class [[nodiscard]] Call {
public:
    Call(Call&& other) noexcept : pending_(std::exchange(other.pending_, nullptr)) {}
    Call& operator=(Call&& other) noexcept {
        const Call old(std::exchange(pending_, std::exchange(other.pending_, nullptr)));
        return *this;
    }
    ~Call() {
        if (pending_) pending_->abandon();
    }

    // Waits, and returns the value or throws, as Result::value does.
    T get() { return result().value(); }

    // Waits, and returns the value or the error. A callback that would have to wait gets Reentrant, and the call continues.
    Result<T> result() {
        if (is_done()) return take();
        if (detail::Inside::depth() > 0) return Error(Code::Reentrant, "a callback must not wait for a call: use then or co_await", false);
        detail::Sleeper sleeper;
        if (pending_->wake_later(&sleeper)) sleeper.sleep();
        return take();
    }

    // Calls the callback exactly once, with a Result<T>. An exception that leaves it is logged.
    template <class Callback> void then(Callback callback) {
        static_assert(std::is_invocable_v<Callback&, Result<T>>, "rsl: the callback of then takes an rsl::Result of the call's value");
        struct Continuation final : detail::Due {
            Continuation(Call&& from, Callback&& to) : function(std::move(to)), call(std::move(from)) {}
            void wake() override {
                const detail::Owned<Continuation> self{this};
                call_back();
            }
            // The destructors of what it has captured count as a part of the callback.
            void call_back() override {
                Callback own(std::move(function));
                own(call.take());
            }
            Callback function;
            Call call;
        };
        detail::Pending<T>* pending = pending_;
        auto* continuation = new Continuation(std::move(*this), std::move(callback));
        if (pending && pending->wake_later(continuation)) return;
        if (pending) continuation->log = pending->log;
        continuation->run();
    }

    // Posts the callback to an executor: one of asio, an object with execute, or a function that takes a function. It must accept
    // work for as long as the call is open, and gets the exceptions of the callback. For asio, the open call counts as work.
    template <class Executor, class Callback> void then(Executor executor, Callback callback) {
        static_assert(std::is_invocable_v<Callback&, Result<T>>, "rsl: the callback of then takes an rsl::Result of the call's value");
        auto guard = detail::count_as_work(executor);
        then([work = std::move(guard), on = std::move(executor), function = std::move(callback)](Result<T> outcome) mutable {
            // Some executors copy their functions.
            auto both = std::make_shared<std::pair<Callback, Result<T>>>(std::move(function), std::move(outcome));
            detail::run_on(on, [both] { both->first(std::move(both->second)); });
        });
    }

    // The same call, whose wait ends at a cancellation. A call that only waits or reads then frees its memory, though the function of a
    // read may be running. Any other call continues: a write may be applied.
    Call with(const Cancellation& cancellation) {
        if (is_done()) return std::move(*this);
        Call relayed(new detail::Relayed<T>);
        relayed.pending_->log = pending_->log;
        relayed.pending_->wait = pending_->wait;
        relayed.pending_->has_function = pending_->has_function;
        auto finish = [open = std::make_shared<std::atomic<detail::Pending<T>*>>(relayed.pending_)](Result<T> outcome) {
            if (detail::Pending<T>* first = open->exchange(nullptr)) {
                first->result.emplace(std::move(outcome));
                first->complete();
            }
        };
        const auto end = [finish, wait = pending_->wait] {
            finish(Error(Code::Cancelled, "the wait for the call was cancelled", false));
            rsl_cancel_wait(wait);
        };
        if (auto take_back = cancellation.add(end)) {
            then([finish, forget = std::move(take_back)](Result<T> outcome) {
                forget();
                finish(std::move(outcome));
            });
        } else {
            end();
        }
        return relayed;
    }

    // A future with the value, or with the exception that get would throw.
    std::future<T> future() {
        std::promise<T> promise;
        std::future<T> promised = promise.get_future();
        auto keep = [kept = std::move(promise)](Result<T> outcome) mutable {
            try {
                if constexpr (std::is_void_v<T>) {
                    outcome.value();
                    kept.set_value();
                } else {
                    kept.set_value(std::move(outcome).value());
                }
            } catch (...) {
                kept.set_exception(std::current_exception());
            }
        };
        // Inside a callback, then would put that off.
        if (is_done()) {
            keep(take());
        } else {
            then(std::move(keep));
        }
        return promised;
    }

    // Whether the result can be taken without waiting.
    bool is_done() const noexcept { return !pending_ || pending_->is_done(); }

private:
    template <class> friend class Replicated;
    friend class detail::Awaiter<T>;

    explicit Call(detail::Pending<T>* pending) noexcept : pending_(pending) {}

    Result<T> take() {
        const Call taken(std::move(*this));
        if (!taken.pending_) return Error(Code::Invalid, "the result of this call has been taken", false);
        if (!taken.pending_->result) throw std::bad_alloc();
        return std::move(*taken.pending_->result);
    }

    detail::Pending<T>* pending_;
};

#ifdef __cpp_impl_coroutine

namespace detail {

template <class T> class Awaiter : Waiter {
public:
    explicit Awaiter(Call<T>&& call) noexcept : call_(std::move(call)) {}
    Awaiter(Awaiter&&) = default;
    virtual ~Awaiter() = default;

    bool await_ready() const noexcept { return call_.is_done(); }
    // Once the waiter is known, the coroutine may run on another thread and destroy this object, so nothing may follow that.
    bool await_suspend(std::coroutine_handle<> coroutine) noexcept {
        coroutine_ = coroutine;
        return call_.pending_->wake_later(this);
    }
    Result<T> await_resume() { return call_.take(); }

private:
    void wake() override { std::coroutine_handle<>(coroutine_).resume(); }

    Call<T> call_;
    std::coroutine_handle<> coroutine_;
};

template <class T> struct ValueAwaiter final : Awaiter<T> {
    using Awaiter<T>::Awaiter;
    T await_resume() { return Awaiter<T>::await_resume().value(); }
};

template <class T, class Executor> struct PostedAwaiter {
    bool await_ready() const noexcept { return false; }
    // The coroutine may run on another thread and destroy this object before then has returned.
    void await_suspend(std::coroutine_handle<> coroutine) {
        Call<T>(std::move(call)).then(std::move(executor), [this, coroutine](Result<T> outcome) {
            result.emplace(std::move(outcome));
            std::coroutine_handle<>(coroutine).resume();
        });
    }
    Result<T> await_resume() { return std::move(*result); }

    Call<T> call;
    Executor executor;
    std::optional<Result<T>> result;
};

}  // namespace detail

// co_await gives the value of a call or throws, as get does.
template <class T> auto operator co_await(Call<T>&& call) noexcept { return detail::ValueAwaiter<T>(std::move(call)); }
template <class T> auto operator co_await(Call<T>& call) noexcept { return detail::ValueAwaiter<T>(std::move(call)); }

// co_await as_result(call) gives a Result instead.
template <class T> auto as_result(Call<T>&& call) noexcept { return detail::Awaiter<T>(std::move(call)); }
template <class T> auto as_result(Call<T>& call) noexcept { return detail::Awaiter<T>(std::move(call)); }
// co_await as_result(executor, call) continues on that executor.
template <class Executor, class T> auto as_result(Executor executor, Call<T> call) {
    return detail::PostedAwaiter<T, Executor>{std::move(call), std::move(executor), std::nullopt};
}

#endif

// ---- A class as an application of the C ABI

namespace detail {

template <class Expected, class Found> using Is = std::enable_if_t<std::is_same_v<Expected, Found>>;
template <class Found> using IsVoid = Is<void, Found>;
template <class Found> using IsHash = std::enable_if_t<is_integer64<Found> && std::is_unsigned_v<Found>>;
template <class Found, class Expected> using Becomes = std::enable_if_t<std::is_convertible_v<Found, Expected>>;

template <class T> using Encodes = IsVoid<decltype(Codec<T>::encode(lvalue<const T>(), lvalue<std::string>()))>;
template <class T> using Decodes = Is<T, decltype(Codec<T>::decode(std::string_view()))>;
template <class T> inline constexpr bool has_codec = compiles<void, Encodes, T> && compiles<void, Decodes, T>;

template <class S>
using AppliesAt = Becomes<decltype(lvalue<S>().apply(std::declval<typename S::Command>(), Position())), typename S::Answer>;
template <class S> using Applies = Becomes<decltype(lvalue<S>().apply(std::declval<typename S::Command>())), typename S::Answer>;

// has_NAME tells whether a class has any member of that name, even a private or overloaded one: the name is then ambiguous in a
// class that also inherits it from elsewhere. fits_NAME tells whether the member can be used as the last argument says.
#define RSL_MEMBER_(name, ...)                                                                    \
    struct With_##name {                                                                          \
        int name;                                                                                 \
    };                                                                                            \
    template <class S> using Lacks_##name = decltype(&Both<S, With_##name>::name);                \
    template <class S> using Fits_##name = __VA_ARGS__;                                           \
    template <class S> inline constexpr bool has_##name = !compiles<void, Lacks_##name, S>;       \
    template <class S> inline constexpr bool fits_##name = compiles<void, Fits_##name, S>;        \
    template <class S> inline constexpr bool lacks_or_fits_##name = !has_##name<S> || fits_##name<S>

struct Nothing {};
template <class S, class Other> struct Both : std::conditional_t<std::is_final_v<S>, Nothing, S>, Other {};

// The braces around a number refuse a parameter that is too narrow for it.
RSL_MEMBER_(save, IsVoid<decltype(lvalue<const S>().save(lvalue<std::ostream>()))>);
RSL_MEMBER_(load, IsVoid<decltype(lvalue<S>().load(lvalue<std::istream>()))>);
RSL_MEMBER_(snapshot, IsVoid<decltype(lvalue<std::decay_t<decltype(lvalue<const S>().snapshot())>>()(lvalue<std::ostream>()))>);
RSL_MEMBER_(advance, IsVoid<decltype(lvalue<S>().advance(Time()))>);
RSL_MEMBER_(alarm, Is<std::optional<Time>, std::decay_t<decltype(lvalue<const S>().alarm())>>);
RSL_MEMBER_(digest, IsHash<decltype(lvalue<const S>().digest())>);
RSL_MEMBER_(service_version, Is<std::uint32_t, decltype(S::service_version())>);
RSL_MEMBER_(required_version, Is<std::uint32_t, decltype(S::required_version(lvalue<const typename S::Command>()))>);
RSL_MEMBER_(use_set_version, IsVoid<decltype(lvalue<S>().use_set_version({lvalue<std::uint32_t>()}))>);
RSL_MEMBER_(begin, IsVoid<decltype(lvalue<S>().begin())>);
RSL_MEMBER_(commit, IsVoid<decltype(lvalue<S>().commit(Notes()))>);
RSL_MEMBER_(rollback, IsVoid<decltype(lvalue<S>().rollback())>);
RSL_MEMBER_(sync, IsVoid<decltype(lvalue<S>().sync(Notes()))>);
RSL_MEMBER_(note, Is<std::optional<std::string>, decltype(lvalue<const S>().note({lvalue<std::uint32_t>()}))>);
#undef RSL_MEMBER_

template <class S> inline constexpr bool is_serialized = !has_load<S> && !has_save<S> && !has_snapshot<S> && compiles<void, Serializes, S>;

// begin does not count, because containers have it too.
template <class S> inline constexpr bool is_on_disk = has_commit<S> || has_sync<S> || has_note<S>;

template <class S> constexpr bool check_members() {
    static_assert(!std::is_final_v<S>, "rsl: a state must not be final, because its members could not be checked then");
    static_assert(has_codec<typename S::Command>, "rsl: Command needs an rsl::Codec with encode and decode");
    static_assert(std::disjunction_v<std::is_void<typename S::Answer>, std::bool_constant<has_codec<typename S::Answer>>>,
                  "rsl: Answer needs an rsl::Codec with encode and decode, or has to be void");
    static_assert(compiles<void, Applies, S> || compiles<void, AppliesAt, S>,
                  "rsl: a state needs the public member: Answer apply(Command), or Answer apply(Command, rsl::Position)");
    static_assert(fits_load<S> || is_serialized<S>, "rsl: a state needs the public member: void load(std::istream&), or serialize");
    static_assert(has_save<S> || has_snapshot<S> || is_serialized<S> || std::is_final_v<S>, "rsl: a state needs save or snapshot");
    static_assert(lacks_or_fits_save<S>, "rsl: save has to be public: void save(std::ostream&) const");
    static_assert(lacks_or_fits_snapshot<S>, "rsl: snapshot has to be public and const, and return a function: void(std::ostream&)");
    static_assert(lacks_or_fits_advance<S>, "rsl: advance has to be public: void advance(rsl::Time)");
    static_assert(lacks_or_fits_alarm<S>, "rsl: alarm has to be public: std::optional<rsl::Time> alarm() const");
    static_assert(!has_alarm<S> || has_advance<S>, "rsl: a state with an alarm needs: void advance(rsl::Time)");
    static_assert(lacks_or_fits_digest<S>, "rsl: digest has to be public: std::uint64_t digest() const");
    static_assert(lacks_or_fits_service_version<S>, "rsl: service_version has to be public: static std::uint32_t service_version()");
    static_assert(lacks_or_fits_required_version<S>,
                  "rsl: required_version has to be public: static std::uint32_t required_version(const Command&)");
    static_assert(lacks_or_fits_use_set_version<S>, "rsl: use_set_version has to be public: void use_set_version(std::uint32_t)");
    if constexpr (is_on_disk<S>) {
#define RSL_ON_DISK_ "rsl: a state with commit, sync or note is on disk, and needs the public member: "
        static_assert(fits_begin<S>, RSL_ON_DISK_ "void begin()");
        static_assert(fits_commit<S>, RSL_ON_DISK_ "void commit(const rsl::Notes&)");
        static_assert(fits_rollback<S>, RSL_ON_DISK_ "void rollback()");
        static_assert(fits_sync<S>, RSL_ON_DISK_ "void sync(const rsl::Notes&)");
        static_assert(fits_note<S>, RSL_ON_DISK_ "std::optional<std::string> note(std::uint32_t) const");
        static_assert(has_snapshot<S>, RSL_ON_DISK_ "snapshot() const");
#undef RSL_ON_DISK_
    }
    return true;
}

// Makes a state with its constructor.
template <class S> struct Construct {
    S operator()() const {
        static_assert(std::is_default_constructible_v<S>, "rsl: a state needs a default constructor, or start a function that makes it");
        return S();
    }
    S operator()(const std::filesystem::path& store) const {
        static_assert(std::is_constructible_v<S, const std::filesystem::path&>,
                      "rsl: a state on disk needs a constructor from a std::filesystem::path, or start a function that opens it");
        return S(store);
    }
};

// What the library holds for an application, until it releases that.
template <class Make> struct Context {
    Make make;
    std::shared_ptr<const Log> log;
};

template <class T> bool has_unordered_bytes(const T*) {
    if constexpr (std::is_base_of_v<StructCodec<T, true>, Codec<T>>) {
        return holds_hash_table<T>();
    } else if constexpr (compiles<void, IsOptional, T>) {
        return has_unordered_bytes(static_cast<const typename T::value_type*>(nullptr));
    } else {
        return false;
    }
}

template <class S, class Make> struct Application {
    using Command = typename S::Command;
    using Answer = typename S::Answer;

    // The table owns a new context, which any start releases.
    static rsl_application table(Make make, const std::shared_ptr<const Log>& entries, Level level) {
        rsl_application all{};
        all.struct_size = sizeof all;
        all.release = release;
        all.log = *entries ? log : nullptr;
        all.log_level = static_cast<std::int32_t>(level);
        all.create = create;
        all.destroy = destroy<S>;
        all.apply = apply;
        all.load = load;
        all.states = std::is_empty_v<Make> ? RSL_STATES_SEPARATE : RSL_STATES_MAY_SHARE;
        if constexpr (fits_service_version<S>) all.version = S::service_version();
        if constexpr (fits_save<S> || is_serialized<S>) all.save = save;
        if constexpr (fits_use_set_version<S>) all.use_version = use_version;
        if constexpr (fits_advance<S>) all.advance = advance;
        if constexpr (fits_alarm<S>) all.alarm = alarm;
        if constexpr (fits_digest<S> || is_serialized<S>) all.digest = digest;
        if constexpr (!fits_digest<S> && is_serialized<S>) all.digest_scheme = digest_scheme;
        all.has_unordered_commands = has_unordered_bytes(static_cast<const Command*>(nullptr));
        if constexpr (fits_snapshot<S>) {
            using Snapshot = std::decay_t<decltype(lvalue<const S>().snapshot())>;
            all.snapshot = snapshot<Snapshot>;
            all.save_snapshot = save_snapshot<Snapshot>;
            all.destroy_snapshot = destroy<Snapshot>;
        }
        if constexpr (is_on_disk<S>) {
            all.begin = begin;
            all.commit = commit;
            all.rollback = rollback;
            all.sync = sync;
            all.note = note;
        }
        all.ctx = new Context<Make>{std::move(make), entries};
        return all;
    }

    static S& own(void* state) { return *static_cast<S*>(state); }
    static const S& own(const void* state) { return *static_cast<const S*>(state); }
    static Notes notes_of(const rsl_note* notes, std::size_t count) {
        Notes all;
        all.reserve(count);
        for (std::size_t at = 0; at < count; ++at) all.emplace_back(notes[at].key, view_of(notes[at].bytes, notes[at].len));
        return all;
    }
    static Command decode(const rsl_command& command) {
        try {
            return Codec<Command>::decode(view_of(command.bytes, command.len));
        } catch (...) {
            const std::string why = thrown_text();
            throw std::runtime_error("a command that another version of the service has written cannot be read: " + why);
        }
    }
    static Answer run(S& state, const rsl_command& command) {
        if constexpr (compiles<void, AppliesAt, S>) {
            return state.apply(decode(command), position_of(command.position));
        } else {
            return state.apply(decode(command));
        }
    }

    static void write_state(const S& state, std::ostream& out) {
        if constexpr (is_serialized<S>) {
            NumberWriter<true> writer{out.rdbuf()};
            write_value(state, writer);
        } else {
            state.save(out);
        }
    }
    static void read_state(S& state, std::istream& in) {
        if constexpr (is_serialized<S>) {
            read_value(state, in.rdbuf());
        } else {
            state.load(in);
        }
    }
    static std::uint64_t digest_of(const S& state) {
        if constexpr (fits_digest<S>) {
            return state.digest();
        } else {
            Hasher hasher;
            write_value(state, hasher);
            return hasher.hash;
        }
    }

    // The object is exactly a T, so its destructor need not be virtual.
#ifdef __GNUC__
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdelete-non-virtual-dtor"
#endif
    template <class T> static void RSL_CALL destroy(void* object) noexcept {
        guarded([&] { delete static_cast<T*>(object); });
    }
#ifdef __GNUC__
#pragma GCC diagnostic pop
#endif
    static void RSL_CALL release(void* ctx) noexcept { destroy<Context<Make>>(ctx); }
    static void RSL_CALL log(void* ctx, std::int32_t level, const char* text) noexcept {
        const Inside inside;
        try {
            (*static_cast<Context<Make>*>(ctx)->log)(static_cast<Level>(level), text);
        } catch (...) {
            // The log itself has failed, so there is nobody to tell.
        }
    }
    static std::int32_t RSL_CALL create(void* ctx, [[maybe_unused]] const char* store, void** state) noexcept {
        return guarded([&] {
            const Make& make = static_cast<Context<Make>*>(ctx)->make;
            if constexpr (is_on_disk<S>) {
                *state = new S(make(path_of(store)));
            } else {
                *state = new S(make());
            }
        });
    }
    static std::int32_t RSL_CALL apply(void* state, const rsl_command* command, [[maybe_unused]] rsl_output* answer) noexcept {
        return guarded([&] {
            if constexpr (std::is_void_v<Answer>) {
                run(own(state), *command);
            } else {
                const Answer value = run(own(state), *command);
                std::string space;
                std::string_view bytes;
                try {
                    bytes = encoded(value, space);
                } catch (const std::bad_alloc&) {
                    // The other members may have the memory, and would give another answer.
                    throw;
                } catch (...) {
                    // The caller gets AnswerLost. With MinGW, the call that has thrown may have overwritten the variable.
                    bytes = no_answer;
                }
                put(answer, bytes);
            }
        });
    }
    static std::int32_t RSL_CALL save(const void* state, rsl_output* into) noexcept {
        return guarded([&] { write_stream(into, [&](std::ostream& out) { write_state(own(state), out); }); });
    }
    static std::int32_t RSL_CALL load(void* state, rsl_input* from) noexcept {
        return guarded([&] { read_stream(from, [&](std::istream& in) { read_state(own(state), in); }); });
    }
    template <class Snapshot> static std::int32_t RSL_CALL snapshot(const void* state, void** taken) noexcept {
        return guarded([&] { *taken = new Snapshot(own(state).snapshot()); });
    }
    template <class Snapshot> static std::int32_t RSL_CALL save_snapshot(void* taken, rsl_output* into) noexcept {
        return guarded([&] { write_stream(into, *static_cast<Snapshot*>(taken)); });
    }
    static std::int32_t RSL_CALL use_version(void* state, std::uint32_t version) noexcept {
        return guarded([&] { own(state).use_set_version(version); });
    }
    static std::int32_t RSL_CALL advance(void* state, std::uint64_t time_us) noexcept {
        return guarded([&] { own(state).advance(time_of(time_us)); });
    }
    static std::int32_t RSL_CALL alarm(void* state, std::uint64_t* time_us) noexcept {
        return guarded([&] {
            if (const std::optional<Time> time = std::as_const(own(state)).alarm()) *time_us = microseconds(*time);
        });
    }
    static std::int32_t RSL_CALL digest(const void* state, std::uint64_t* hash) noexcept {
        return guarded([&] { *hash = digest_of(own(state)); });
    }
    static std::int32_t RSL_CALL begin(void* state) noexcept {
        return guarded([&] { own(state).begin(); });
    }
    static std::int32_t RSL_CALL commit(void* state, const rsl_note* notes, std::size_t count) noexcept {
        return guarded([&] { own(state).commit(notes_of(notes, count)); });
    }
    static void RSL_CALL rollback(void* state) noexcept {
        guarded([&] { own(state).rollback(); });
    }
    static std::int32_t RSL_CALL sync(void* state, const rsl_note* notes, std::size_t count) noexcept {
        return guarded([&] { own(state).sync(notes_of(notes, count)); });
    }
    static std::int32_t RSL_CALL note(const void* state, std::uint32_t key, rsl_output* into) noexcept {
        return guarded([&] {
            if (const auto value = own(state).note(key)) put(into, *value);
        });
    }
};

// Runs a start of the C ABI. Returns the log, which lives for as long as the application does.
template <class S, class Make, class Start> std::weak_ptr<const Log> launch(const Settings& settings, Make make, Start start) {
    static_assert(check_members<S>());
    static_assert(is_on_disk<S> ? std::is_invocable_v<const Make&, std::filesystem::path> : std::is_invocable_v<const Make&>,
                  "rsl: the function that makes a state is const, and takes nothing, or for a state on disk a std::filesystem::path");
    check_abi();
    const std::vector<rsl_setting> lent = lend(settings);
    const auto log = std::make_shared<const Log>(settings.log);
    const rsl_application table = Application<S, Make>::table(std::move(make), log, settings.log_level);
    const rsl_status status = start(&table, lent.data(), lent.size());
    if (status == RSL_E_ABI) table.release(table.ctx);
    check(status);
    return log;
}

// A write of this command, whose bytes are in the command or in the space. One that cannot be read again would end every member.
template <class S> rsl_write write_of(const typename S::Command& command, std::string& space) {
    using Command = typename S::Command;
    try {
        const std::string_view bytes = encoded(command, space);
        if constexpr (!is_bytes<Command> && !is_integer64<Command>) static_cast<void>(Codec<Command>::decode(bytes));
        rsl_write write{};
        write.struct_size = sizeof write;
        write.bytes = reinterpret_cast<const std::uint8_t*>(bytes.data());
        write.len = bytes.size();
        if constexpr (fits_required_version<S>) write.required_version = S::required_version(command);
        return write;
    } catch (...) {
        throw Error(Code::Invalid, std::string("the command cannot be replicated: ") + thrown_text(), true);
    }
}

// Lends a function to the C ABI for the time of one call, and keeps an exception for the caller.
template <class Argument, class Function> struct Lent {
    static void RSL_CALL call(void* ctx, Argument argument) noexcept {
        auto* self = static_cast<Lent*>(ctx);
        const Inside inside;
        try {
            self->function(argument);
        } catch (...) {
            self->thrown = std::current_exception();
        }
    }

    Function function;
    std::exception_ptr thrown;
};

template <class Argument, class Function, class Use> void with_callback(Function function, Use use) {
    Lent<Argument, Function> lent{std::move(function), nullptr};
    check(use(&lent.call, &lent));
    try {
        if (lent.thrown) std::rethrow_exception(lent.thrown);
    } catch (...) {
        throw thrown_error();
    }
}

}  // namespace detail

// ---- A replica

// One member of a set that replicates a State:
//
//     struct Sum {
//         using Command = std::uint64_t;
//         using Answer = std::uint64_t;
//         Answer apply(Command more) { return total += more; }
//         void save(std::ostream& out) const { out << total; }
//         void load(std::istream& in) { in >> total; }
//         std::uint64_t total = 0;
//     };
//
// The state and the command alone must decide each answer and the next state. An exception in apply ends the member, and so every
// member that applies the same command: an invalid command needs an answer that says so.
//
// Any thread may call a const function beside any other. After stop, and on an object that was moved from, calls give Stopped.
template <class State> class Replicated {
public:
    using Command = typename State::Command;
    using Answer = typename State::Answer;
    using Timeout = std::chrono::milliseconds;

    // Restores the state from the directory, and joins the set. It does not wait for other members. make returns an empty state, on
    // any thread and before each load. For a state on disk it gets the directory of the store, and opens that.
    template <class Make = detail::Construct<State>> static Result<Replicated> start(const Settings& settings, Make make = Make()) {
        return detail::attempt<Replicated>([&] {
            rsl_replica* replica = nullptr;
            auto log = detail::launch<State>(settings, std::move(make), [&](auto table, auto values, std::size_t count) {
                return rsl_replica_start(table, values, count, &replica);
            });
            return Replicated(replica, std::move(log));
        });
    }

    Replicated(Replicated&& other) noexcept : replica_(std::exchange(other.replica_, nullptr)), log_(std::move(other.log_)) {}
    Replicated& operator=(Replicated&& other) noexcept {
        if (this == &other) return *this;
        // The last completions may still use this object, so it changes only after them.
        stop();
        rsl_replica_free(std::exchange(replica_, std::exchange(other.replica_, nullptr)));
        log_ = std::move(other.log_);
        return *this;
    }
    // Stops the replica.
    ~Replicated() {
        stop();
        rsl_replica_free(replica_);
    }

    // Ends the replica in order: writes that are under way get their answers, and a leader hands over. It returns when every call is
    // completed and the state is destroyed. In a callback, or a coroutine that a call has resumed, it returns at once, and all of that
    // follows. For a member of a test set it does nothing.
    void stop() const noexcept {
        if (replica_) rsl_replica_stop(replica_);
    }

    // Replicates a command, and completes with its answer when this member has applied it. It works at any member, waits through
    // elections, and is applied once at most. After a failure, Error::is_not_executed says whether a repeat is harmless.
    Call<Answer> write(const Command& command, Timeout timeout = std::chrono::seconds(30)) const { return submit(command, 0, {}, timeout); }
    // Like write, and repeats the request while its outcome is unknown. A later call with the same id gets the first answer.
    Call<Answer> write_once(RequestId id, const Command& command, Timeout timeout = std::chrono::seconds(30)) const {
        return submit(command, RSL_WRITE_ONCE, id, timeout);
    }
    // Like write_once, with an idempotency key of 1 to 1,024 bytes. `request` is what the client has asked
    // for, such as the method, path and body of an HTTP request. For the retention from the start of the
    // first call, the same bytes get the first answer at any member, whatever the command is, and other bytes
    // get OtherCommand. KeysFull says that the setting key_memory is used up, and TooEarly that a member may
    // run a release before 1.3.0.
    Call<Answer> write_idempotent(std::string_view key, std::string_view request, std::chrono::milliseconds retention,
                                  const Command& command, Timeout timeout = std::chrono::seconds(30)) const {
        return submit(command, RSL_WRITE_KEY | RSL_WRITE_REQUEST, {}, timeout, key, retention, request);
    }
    // The earlier form of write_idempotent. It compares the commands, so it can give the first answer to
    // another request, and it refuses a retry whose command has a new random id.
    Call<Answer> write_with_key(std::string_view key, std::chrono::milliseconds retention, const Command& command,
                                Timeout timeout = std::chrono::seconds(30)) const {
        return submit(command, RSL_WRITE_KEY, {}, timeout, key, retention);
    }
    // Like write_at_leader for each command, in this order and at less cost. It completes with their answers. They are no transaction:
    // after Unknown any number of the first ones may be applied. They are Invalid if they exceed both queue_limit and max_message_size.
    Call<detail::Answers<Answer>> write_many(const std::vector<Command>& commands) const {
        return begin<detail::Answers<Answer>, detail::answers_of<Answer>>([&](auto done, void* ctx) {
            std::uint64_t size = 0, limit = 0;
            detail::check(rsl_replica_get_write_limit(handle(), &limit));
            // The library refuses the commands up to the one that exceeds the limit, so the later ones need no memory.
            std::vector<std::string> spaces(static_cast<std::size_t>(std::min<std::uint64_t>(commands.size(), limit / 64 + 1)));
            std::vector<rsl_slice> all;
            std::uint32_t version = 0;
            for (const Command& command : commands) {
                const rsl_write one = detail::write_of<State>(command, spaces[all.size()]);
                all.push_back({one.bytes, one.len});
                version = std::max(version, one.required_version);
                if ((size += one.len + 64) > limit) break;
            }
            return rsl_replica_write_many(handle(), all.data(), all.size(), version, done, ctx);
        });
    }
    // Like write, but another member than the leader gives NotLeader, and there is no time limit.
    Call<Answer> write_at_leader(const Command& command) const { return submit(command, RSL_WRITE_AT_LEADER, {}, {}); }
    // Like write_at_leader. A later call with the same id gets the first answer.
    Call<Answer> write_once_at_leader(RequestId id, const Command& command) const {
        return submit(command, RSL_WRITE_ONCE | RSL_WRITE_AT_LEADER, id, {});
    }

    // Calls a function with a const State& that has every write which was answered before, at any member. It completes with a copy of
    // what the function returns, or with what that throws. The function runs on the thread of the completions.
    template <class Read> Call<detail::ReadResult<State, Read>> read(Read function) const {
        return read_as<detail::ReadResult<State, Read>>(std::move(function));
    }
    // Calls the function on this thread with a state that has every write which was answered more than max_age ago. It asks nobody, and gives
    // Stale if this member has no state or has not been current within that age. The first call with an age below two seconds may fail at a
    // healthy member. It blocks while a batch is applied.
    template <class Read> Result<detail::ReadResult<State, Read>> read_recent(Timeout max_age, Read function) const {
        return read_here(function, [&](auto call, void* ctx) { return rsl_replica_read_recent(handle(), detail::limit_of(max_age), call, ctx); });
    }
    // Like read_recent, with whatever state this member has. That may be of any age, or the empty state of a member with a new disk.
    template <class Read> Result<detail::ReadResult<State, Read>> read_local(Read function) const {
        return read_here(function, [&](auto call, void* ctx) { return rsl_replica_read_local(handle(), call, ctx); });
    }
    // Like read, and also gives the position from which stream continues the state that was read.
    template <class Read> Call<Followed<detail::ReadResult<State, Read>>> follow(Read function) const {
        static_assert(!std::is_void_v<detail::ReadResult<State, Read>>, "rsl: the function of follow has to return a value");
        return read_as<Followed<detail::ReadResult<State, Read>>>(std::move(function));
    }
    // Completes with the next applied commands from a position on, or with none after the timeout. Any member can continue a stream. A
    // reader that trails by more than the setting stream_memory gets FellBehind, and begins again with follow. A member that has not been
    // current for the setting read_timeout gives TimedOut: call again, or continue at another member.
    Call<Portion<Command>> stream(Position from, Timeout timeout = std::chrono::seconds(30)) const {
        const rsl_position at{from.decree, from.index};
        return begin<Portion<Command>, detail::portion_of<Command>>(
            [&](auto done, void* ctx) { return rsl_replica_next(handle(), &at, detail::limit_of(timeout), done, ctx); });
    }

    // Like stream, with the answers. Without a position, or if this member no longer has that command, or the position is from
    // before a recovery or a restore, it reads the state with the function instead. Give the field next of each update to the next call, at any member.
    template <class Read>
    Call<Update<detail::ReadResult<State, Read>, Command, Answer>> subscribe(std::optional<Position> from, Read function,
                                                                             Timeout timeout = std::chrono::seconds(30)) const {
        static_assert(!std::is_void_v<detail::ReadResult<State, Read>>, "rsl: the function of subscribe has to return a value");
        using T = Update<detail::ReadResult<State, Read>, Command, Answer>;
        using Reading = detail::Reading<State, Read, T>;
        const rsl_position at{from ? from->decree : 0, from ? from->index : 0};
        return send<T>(new Reading(std::move(function)), [&](auto done, void* ctx) {
            return rsl_replica_subscribe(handle(), from ? &at : nullptr, detail::limit_of(timeout), Reading::on_read, done, ctx);
        });
    }
    // Completes when this member knows of another leader than the one with this id. An empty id means that there is an election.
    Call<Leader> leader_changed(const std::string& known) const {
        return begin<Leader, detail::leader_of>(
            [&](auto done, void* ctx) { return rsl_replica_leader_changed(handle(), detail::c_text(known), done, ctx); });
    }
    // Completes with the progress of this member, as soon as that differs from the known one or the member has ended.
    Call<Progress> progress_changed(const Progress& known) const {
        const rsl_replica_progress old{sizeof(rsl_replica_progress), known.version, known.is_leader, known.has_ended, known.applied, known.run};
        return begin<Progress, detail::new_progress>(
            [&](auto done, void* ctx) { return rsl_replica_progress_changed(handle(), &old, done, ctx); });
    }

    // Completes when the set works and this member is up to date.
    Call<void> ready() const {
        return begin([&](auto done, void* ctx) { return rsl_replica_ready(handle(), done, ctx); });
    }
    // Completes when the replica has ended: without an error after stop, and with Failed and the reason if it cannot continue. A service
    // should then exit with an error, so that it is started again.
    Call<void> ended() const {
        return begin([&](auto done, void* ctx) { return rsl_replica_ended(handle(), done, ctx); });
    }
    // The role and the position of this member, and the version of the set.
    Result<Progress> progress() const {
        return detail::attempt<Progress>([&] {
            rsl_replica_progress now{};
            now.struct_size = sizeof now;
            detail::check(rsl_replica_get_progress(handle(), &now));
            return detail::progress_of(now);
        });
    }
    // The present members.
    Result<std::vector<Member>> members() const {
        return detail::attempt<std::vector<Member>>([&] {
            std::vector<Member> all;
            detail::with_callback<const rsl_replica_member*>(
                [&](auto* one) { all.push_back({one->id, one->client_address, one->is_voting != 0, one->is_leader != 0}); },
                [&](auto call, void* ctx) { return rsl_replica_get_members(handle(), call, ctx); });
            return all;
        });
    }
    // The health of this member. It waits a second at most.
    Result<Health> health() const {
        return detail::attempt<Health>([&] {
            Health now;
            detail::check(rsl_replica_get_health(handle(), take_health, &now));
            return now;
        });
    }

    // Makes these the members, and completes when they are: ID@HOST:PORT,..., as in the setting members. New members were started with
    // the setting address, and vote only when they are up to date. Call it at any member. The set continues by itself after a fail-over.
    Call<void> set_members(const std::string& members) const {
        return begin([&](auto done, void* ctx) { return rsl_replica_set_members(handle(), detail::c_text(members), done, ctx); });
    }
    // Adds a member that was started with the setting address, and completes when it is up to date.
    Call<void> add_member(const std::string& id, const std::string& address, bool is_voting = true) const {
        return begin([&](auto done, void* ctx) {
            return rsl_replica_add_member(handle(), detail::c_text(id), detail::c_text(address), is_voting, done, ctx);
        });
    }
    // Gives a member its vote, as soon as it is up to date.
    Call<void> promote_member(const std::string& id) const {
        return begin([&](auto done, void* ctx) { return rsl_replica_promote_member(handle(), detail::c_text(id), done, ctx); });
    }
    // Removes a member. A leader hands over first.
    Call<void> remove_member(const std::string& id) const {
        return begin([&](auto done, void* ctx) { return rsl_replica_remove_member(handle(), detail::c_text(id), done, ctx); });
    }
    // Ends an unfinished change of the members, and completes when the set has the members from before it. It fails if there is none.
    Call<void> cancel_member_change() const {
        return begin([&](auto done, void* ctx) { return rsl_replica_cancel_member_change(handle(), done, ctx); });
    }
    // Gives up the leadership of this member, if it leads and another one can take over.
    Call<void> transfer_leadership() const {
        return begin([&](auto done, void* ctx) { return rsl_replica_transfer_leadership(handle(), nullptr, done, ctx); });
    }
    // Hands the leadership to a member. Call it on the leader or on that member.
    Call<void> transfer_leadership_to(const std::string& id) const {
        return begin([&](auto done, void* ctx) { return rsl_replica_transfer_leadership(handle(), detail::c_text(id), done, ctx); });
    }
    // Takes a checkpoint, and completes with its file. Only the leader can do this.
    Call<std::filesystem::path> checkpoint() const {
        return begin<std::filesystem::path, detail::file_of>(
            [&](auto done, void* ctx) { return rsl_replica_checkpoint(handle(), done, ctx); });
    }
    // Writes a backup to a file, in place of an earlier one. For a state in memory only the leader can do this.
    Call<void> backup(const std::filesystem::path& file) const {
        return begin([&](auto done, void* ctx) { return rsl_replica_backup(handle(), detail::c_text(detail::text_of(file)), done, ctx); });
    }

private:
    template <class> friend class TestSet;

    Replicated(rsl_replica* replica, std::weak_ptr<const detail::Log> log) noexcept : replica_(replica), log_(std::move(log)) {}

    const rsl_replica* handle() const {
        if (!replica_) throw detail::moved_from();
        return replica_;
    }

    static void RSL_CALL take_health(void* ctx, std::int32_t code, const char* why) noexcept {
        auto* now = static_cast<Health*>(ctx);
        now->is_ready = code == RSL_HEALTH_READY;
        now->needs_restart = code == RSL_HEALTH_FAILS;
        detail::guarded([&] { now->why = why; });
    }

    // A call that the library refuses is completed here, so that every failure takes the same way to the caller.
    template <class T, class Send> Call<T> send(detail::Pending<T>* pending, Send to_library) const {
        detail::Owned<detail::Pending<T>> unsent{pending};
        pending->log = log_;
        try {
            detail::check(to_library(&detail::Pending<T>::on_done, pending));
            pending->wait = rsl_last_wait();
        } catch (const Error& error) {
            pending->result.emplace(error);
            pending->complete();
        }
        return Call<T>(std::exchange(unsent.object, nullptr));
    }
    template <class T = void, Result<T> (*convert)(const rsl_outcome&) = detail::nothing, class Send> Call<T> begin(Send to_library) const {
        return send<T>(new detail::Converted<T, convert>, to_library);
    }
    template <class Read, class Lend> Result<detail::ReadResult<State, Read>> read_here(Read& function, Lend lend) const {
        using T = detail::ReadResult<State, Read>;
        return detail::attempt<T>([&] {
            std::optional<Result<T>> value;
            auto run = [&](const void* state) { value.emplace(detail::read_state<State>(function, state)); };
            detail::with_callback<const void*>(run, lend);
            return std::move(value).value();
        });
    }

    template <class T, class Read> Call<T> read_as(Read function) const {
        using Reading = detail::Reading<State, Read, T>;
        return send<T>(new Reading(std::move(function)),
                       [&](auto done, void* ctx) { return rsl_replica_read(handle(), Reading::on_read, done, ctx); });
    }
    Call<Answer> submit(const Command& command, std::uint32_t flags, RequestId id, Timeout timeout, std::string_view key = {},
                        std::chrono::milliseconds retention = {}, std::string_view of_client = {}) const {
        return begin<Answer, detail::answer_of<Answer>>([&](auto done, void* ctx) {
            std::string space;
            rsl_write request = detail::write_of<State>(command, space);
            request.flags = flags;
            request.client = id.client;
            request.number = id.number;
            request.key = {reinterpret_cast<const std::uint8_t*>(key.data()), key.size()};
            request.request = {reinterpret_cast<const std::uint8_t*>(of_client.data()), of_client.size()};
            request.retention_ms = static_cast<std::uint64_t>(std::max<std::int64_t>(retention.count(), 0));
            request.timeout_ms = detail::limit_of(timeout);
            return rsl_replica_write(handle(), &request, done, ctx);
        });
    }

    rsl_replica* replica_;
    std::weak_ptr<const detail::Log> log_;
};

// ---- Backups and monitoring

// The first command that a restore leaves out, by its position or its time. With neither, it takes the whole log.
using Until = std::variant<std::monostate, Position, Time>;

namespace detail {

inline Position restore(const std::filesystem::path& backup, const std::filesystem::path* logs, const Until& until,
                        const Settings& settings, const std::string& token) {
    check_abi();
    const std::string file = text_of(backup), directory = logs ? text_of(*logs) : "";
    rsl_restore what{};
    what.struct_size = sizeof what;
    what.backup = c_text(file);
    what.token = c_text(token);
    what.logs = logs ? c_text(directory) : nullptr;
    if (const auto* at = std::get_if<Position>(&until)) what.until_position = {at->decree, at->index};
    if (const auto* time = std::get_if<Time>(&until)) what.until_time_us = microseconds(*time);
    // The C ABI takes 0 for the end of the log, which is the opposite of what was asked.
    if (until.index() != 0 && what.until_position.decree == 0 && what.until_time_us == 0) {
        throw Error(Code::Invalid, "the cut is before every backup", true);
    }
    const std::vector<rsl_setting> lent = lend(settings);
    rsl_position cut{};
    check(rsl_replica_restore(&what, lent.data(), lent.size(), &cut));
    return position_of(cut);
}

}  // namespace detail

// Makes the directory of a member of a new set from a backup. The settings are those with which the member then starts. The token tells
// this set from an earlier one of the same backup. All members are made from the same backup and token.
inline Result<void> restore_backup(const std::filesystem::path& backup, const Settings& settings, const std::string& token = "") {
    return detail::attempt<void>([&] {
        detail::restore(backup, nullptr, {}, settings, token);
        return std::monostate();
    });
}

// Like restore_backup, and adds the commands after the backup from the directory of an old member. Returns the first position that
// is left out, which has to be the same for all members.
inline Result<Position> restore_backup_until(const std::filesystem::path& backup, const std::filesystem::path& logs, const Until& until,
                                             const Settings& settings, const std::string& token = "") {
    return detail::attempt<Position>([&] { return detail::restore(backup, &logs, until, settings, token); });
}

// Serves /metrics, /healthz and /readyz for all replicas of the process, at an address such as 127.0.0.1:9464 and in place of an earlier
// one. Returns the port. There is no authentication.
inline Result<std::uint16_t> serve_metrics(const std::string& address) {
    return detail::attempt<std::uint16_t>([&] {
        std::uint16_t port = 0;
        detail::check(rsl_metrics_listen(detail::c_text(address), &port));
        return port;
    });
}

// ---- Tests

// A whole set inside one test, on loopback and in a temporary directory. Its members are numbered from 0, and those numbers are their ids.
// Its functions block, for a minute at most in each step, and throw an Error where the test has failed. No callback may call them.
template <class State> class TestSet {
public:
    using Command = typename State::Command;
    using Answer = typename State::Answer;

    // Starts 1 to 254 members, and waits until all vote and one leads. make is as for Replicated::start.
    template <class Make = detail::Construct<State>>
    explicit TestSet(std::uint32_t count, const Settings& settings = {}, Make make = Make()) {
        rsl_test_set* started = nullptr;
        const auto log = detail::launch<State>(settings, std::move(make), [&](auto table, auto values, std::size_t length) {
            return rsl_test_set_start(table, count, values, length, &started);
        });
        set_.reset(started);
        members_.reserve(count);
        for (std::uint32_t number = 0; number < count; ++number) {
            rsl_replica* replica = nullptr;
            detail::check(rsl_test_set_member(started, number, &replica));
            members_.push_back(Replicated<State>(replica, log));
        }
    }
    TestSet(TestSet&&) noexcept = default;
    TestSet& operator=(TestSet&& other) noexcept {
        if (this == &other) return *this;
        set_ = std::move(other.set_);
        members_ = std::move(other.members_);
        return *this;
    }

    // A member. The reference follows it through restarts, and its calls give Stopped while it is stopped.
    const Replicated<State>& member(std::uint32_t number) const {
        if (!set_) throw detail::moved_from();
        if (number >= members_.size()) throw Error(Code::Invalid, "there is no member " + std::to_string(number), true);
        return members_[number];
    }
    // Waits until a member leads that is not cut off from the majority.
    std::uint32_t leader() const {
        std::uint32_t number = 0;
        detail::check(rsl_test_set_leader(handle(), &number));
        return number;
    }
    // Applies a command exactly once, through any election, and returns its answer.
    Answer write(const Command& command) const {
        std::string space;
        const rsl_write request = detail::write_of<State>(command, space);
        std::optional<Result<Answer>> answer;
        detail::with_callback<const rsl_outcome*>([&](const rsl_outcome* outcome) { answer.emplace(detail::answer_of<Answer>(*outcome)); },
                                                  [&](auto done, void* ctx) { return rsl_test_set_write(handle(), &request, done, ctx); });
        return std::move(answer).value().value();
    }
    // Ends a member without a handover, if it runs.
    void stop(std::uint32_t number) { detail::check(rsl_test_set_stop(handle(), number)); }
    // Stops a member, and starts it on its files.
    void restart(std::uint32_t number) { detail::check(rsl_test_set_restart(handle(), number)); }
    // Restarts a member without any of its files.
    void wipe(std::uint32_t number) { detail::check(rsl_test_set_wipe(handle(), number)); }
    // Separates these members from all others, in place of an earlier partition.
    void partition(const std::vector<std::uint32_t>& side) { detail::check(rsl_test_set_partition(handle(), side.data(), side.size())); }
    // Ends the partition.
    void heal() { partition({}); }

    // Waits until the members are up to date that run and are not cut off, and returns what view shows of their states. It throws if that
    // differs. view takes a const State&, and returns something that << can write; those texts are compared.
    template <class View> detail::ReadResult<State, View> same_state(View view) const {
        Script<std::nullptr_t, View> script{nullptr, view, std::nullopt};
        detail::check(rsl_test_set_same_state(handle(), script.on_view, &script));
        return std::move(script.seen).value();
    }
    // Checks each clause of the application's contract, and then runs the set through so many random faults. The Error names the first
    // broken clause. draw makes a Command from a random std::uint64_t, and view shows the whole state in a fixed order.
    // It needs three members.
    template <class Draw, class View> void shake(std::uint64_t seed, std::uint32_t faults, Draw draw, View view) {
        Script<Draw&, View> script{draw, view, std::nullopt};
        detail::check(rsl_test_set_shake(handle(), seed, faults, script.on_draw, script.on_view, &script));
    }
    // Writes a file for check_history, to be kept with the tests: about 70 commands after the present state, with their answers, digests
    // and some checkpoints.
    template <class Draw> void record_history(const std::filesystem::path& file, std::uint64_t seed, Draw draw) const {
        auto view = [](const State&) { return 0; };
        Script<Draw&, decltype(view)> script{draw, view, std::nullopt};
        detail::check(rsl_test_set_record_history(handle(), detail::c_text(detail::text_of(file)), seed, script.on_draw, &script));
    }
    // Throws unless this build, in this process, loads the checkpoints and replays the commands of such a file with the same digests.
    // Without a digest it compares the answers.
    void check_history(const std::filesystem::path& file) const {
        detail::check(rsl_test_set_check_history(handle(), detail::c_text(detail::text_of(file))));
    }
    // The same pair for the test of an upgrade. The history begins with an empty state in a set that has
    // set_version, and leaves out the commands that need a higher version. It also holds the texts of view,
    // which shows what the state means: an enumerator by its name, and not by its number.
    template <class Draw, class View>
    void record_history_with(const std::filesystem::path& file, std::uint32_t set_version, std::uint64_t seed,
                             Draw draw, View view) const {
        Script<Draw&, View> script{draw, view, std::nullopt};
        detail::check(rsl_test_set_record_history_with(handle(), detail::c_text(detail::text_of(file)), set_version,
                                                       seed, script.on_draw, script.on_view, &script));
    }
    template <class View> void check_history_with(const std::filesystem::path& file, View view) const {
        Script<std::nullptr_t, View> script{nullptr, view, std::nullopt};
        detail::check(
            rsl_test_set_check_history_with(handle(), detail::c_text(detail::text_of(file)), script.on_view, &script));
    }

private:
    template <class Draw, class View> struct Script {
        static std::int32_t RSL_CALL on_view(void* ctx, const void* state, rsl_output* into) noexcept {
            auto* self = static_cast<Script*>(ctx);
            return detail::guarded([&] {
                self->seen.emplace(std::invoke(self->view, *static_cast<const State*>(state)));
                detail::write_stream(into, [&](std::ostream& out) {
                    // Numbers that differ in their last digit must not look alike.
                    out.precision(21);
                    out << *self->seen;
                });
            });
        }
        static std::int32_t RSL_CALL on_draw(void* ctx, std::uint64_t random, rsl_output* into, std::uint32_t* version) noexcept {
            return detail::guarded([&] {
                std::string space;
                const Command command = static_cast<Script*>(ctx)->draw(random);
                const rsl_write request = detail::write_of<State>(command, space);
                detail::put(into, detail::view_of(request.bytes, request.len));
                *version = request.required_version;
            });
        }

        Draw draw;
        View& view;
        std::optional<detail::ReadResult<State, View>> seen;
    };
    struct Free {
        void operator()(rsl_test_set* set) const noexcept { rsl_test_set_free(set); }
    };

    const rsl_test_set* handle() const {
        if (!set_) throw detail::moved_from();
        return set_.get();
    }

    // The set ends before the handles of its members, because its last completions may still use them.
    std::vector<Replicated<State>> members_;
    std::unique_ptr<rsl_test_set, Free> set_;
};

}  // namespace rsl

#endif
