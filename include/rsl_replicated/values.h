// The plain values that calls take and return. A part of rsl_replicated.h.
#ifndef RSL_REPLICATED_VALUES_H_
#define RSL_REPLICATED_VALUES_H_

#include <chrono>
#include <cstdint>
#include <optional>
#include <ostream>
#include <string>
#include <type_traits>
#include <utility>
#include <variant>
#include <vector>

#include "../rsl_replicated_c.h"

namespace rsl {

// The time of a set. It counts microseconds on every platform, so that members on different ones save the same numbers.
using Time = std::chrono::time_point<std::chrono::system_clock, std::chrono::microseconds>;

// What a state on disk keeps for the library: keys with their values. A note replaces an earlier one with the same key.
using Notes = std::vector<std::pair<std::uint32_t, std::string>>;

// With this result, a state declares the version of the service that has last changed its digest on purpose:
//     static rsl::DigestChange digest_changed_in_service_version() { return {2}; }
// The build then ignores the digests of lower versions.
struct DigestChange {
    std::uint32_t version = 0;
};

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

// Names a request that is applied once, however often it is repeated. Number a new request with the current
// time in microseconds, or with the last number plus one if that is higher. Low numbers get Forgotten once
// the set has seen a million clients.
struct RequestId {
    std::uint64_t client = 0;  // It has one request at a time.
    std::uint64_t number = 0;  // It is higher for each new request of the client.
};

// A command that was applied.
template <class Command> struct Applied {
    Position position;
    Time time;                       // That of its batch.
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
    Time time;                  // That of its batch.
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
    bool is_leader = false;   // As far as the member knows that was asked.
    bool is_witness = false;  // It votes without running the service, and takes no calls.
};

// Whether the set can count on a replica.
struct Health {
    bool is_ready = false;
    bool needs_restart = false;  // It has ended or is stuck. With neither flag it waits, and a restart would not help.
    std::string why;             // It is empty if the replica is ready.
};

}  // namespace rsl

#endif
