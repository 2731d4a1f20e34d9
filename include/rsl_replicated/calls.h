// Calls in flight, and the ways to wait for them. A part of rsl_replicated.h.
#ifndef RSL_REPLICATED_CALLS_H_
#define RSL_REPLICATED_CALLS_H_

#include <atomic>
#include <condition_variable>
#include <cstddef>
#include <cstdint>
#include <exception>
#include <filesystem>
#include <functional>
#include <future>
#include <list>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <variant>
#include <vector>
#ifdef __cpp_impl_coroutine
#include <coroutine>
#endif

#include "boundary.h"

namespace rsl {

namespace detail {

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
        std::invoke(read, state_in<State>(state));
        return std::monostate();
    } else {
        return Result<Value>(Value(std::invoke(read, state_in<State>(state))));
    }
}

template <class T, class Command, class Answer> void add_changes(Update<T, Command, Answer>& update, const rsl_outcome& outcome) {
    Portion<Command> portion = portion_of<Command>(outcome).value();
    update.next = portion.next;
    update.changes.reserve(outcome.command_count);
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

}  // namespace rsl

#endif
