// Errors, and the result that holds a value or an error. A part of rsl_replicated.h.
#ifndef RSL_REPLICATED_ERRORS_H_
#define RSL_REPLICATED_ERRORS_H_

#include <cstdint>
#include <exception>
#include <memory>
#include <optional>
#include <stdexcept>
#include <string>
#include <type_traits>
#include <utility>
#include <variant>

#include "values.h"

namespace rsl {

// Why a call has failed. Up to Cancelled these are the RSL_OUTCOME codes of rsl_replicated_c.h, which explains them.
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
    MaybeOtherCommand = RSL_OUTCOME_MAYBE_OTHER_COMMAND,
    KeyExpired = RSL_OUTCOME_KEY_EXPIRED,
    Cancelled = RSL_OUTCOME_CANCELLED,  // The wait has ended by a Cancellation. A call with an effect continues.
    Stale = 101,  // This member has no state of the set, or for read_recent none that is recent enough.
    WrongSetting = RSL_E_CONFIG,  // The text names the setting as it was written.
    Reentrant = RSL_E_REENTRANT,  // A callback has made a call that could wait for that callback.
    Exception = RSL_E_CALLBACK,   // The function of a read has thrown, or a command of the stream cannot be decoded.
};

// What a caller should do after a failure.
enum class Advice {
    // Nothing was executed, and a repeat may succeed: after a pause, or at the leader.
    Retry,
    // The command may have been executed, so repeat it only with its id, or with its key within the
    // retention.
    RetryIfIdempotent,
    // Nothing was executed, and a repeat at this member would fail in the same way.
    Refused,
    // The command was executed or may have been, and no repeat can tell more. Do not repeat it, but read the
    // state.
    ReadState,
};

// A failure. what() gives the reason.
class Error : public std::runtime_error {
public:
    Error(Code kind, const std::string& why, bool had_no_effect, std::exception_ptr thrown = nullptr)
        : std::runtime_error(why), code_(kind), is_not_executed_(had_no_effect), cause_(std::move(thrown)) {}
    Error(const Error& refused_restore, Position cut) : Error(refused_restore) { cut_ = cut; }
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
        if (is_not_executed_) return passes ? Advice::Retry : Advice::Refused;
        const bool stays = code_ == Code::Outdated || code_ == Code::AnswerLost || code_ == Code::Forgotten ||
                           code_ == Code::MaybeOtherCommand || code_ == Code::KeyExpired;
        return stays ? Advice::ReadState : Advice::RetryIfIdempotent;
    }
    // After a failed write: the member that leads, or an empty text.
    const std::string& leader() const noexcept { return leader_; }
    // Where clients reach that member, or an empty text.
    const std::string& leader_address() const noexcept { return leader_address_; }
    // With Forgotten: the number that the client's next request has to exceed.
    std::uint64_t number() const noexcept { return number_; }
    // With FellBehind: the first position that the member has.
    Position oldest() const noexcept { return oldest_; }
    // After a refused restore: the cut that the text offers, or the earlier of two. A restore to it works.
    std::optional<Position> cut() const noexcept { return cut_; }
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
    std::optional<Position> cut_;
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

}  // namespace rsl

#endif
