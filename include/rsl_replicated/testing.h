// A whole set in one process, for the tests of a service. A part of rsl_replicated.h.
#ifndef RSL_REPLICATED_TESTING_H_
#define RSL_REPLICATED_TESTING_H_

#include <chrono>
#include <cstddef>
#include <cstdint>
#include <filesystem>
#include <functional>
#include <memory>
#include <optional>
#include <ostream>
#include <string>
#include <utility>
#include <vector>

#include "replica.h"

namespace rsl {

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
    // Moves the wall clock of all members ahead in one jump, so that leases and idempotency keys expire without a wait. Timeouts and
    // elections keep the real time. If an alarm becomes due, it returns when the set has applied the new time. While no majority runs, it
    // returns at once.
    void advance_time(std::chrono::microseconds by) {
        if (by.count() < 0) throw Error(Code::Invalid, "the time of a test cannot go back", true);
        detail::check(rsl_test_set_advance_time(handle(), static_cast<std::uint64_t>(by.count())));
    }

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
                self->seen.emplace(std::invoke(self->view, detail::state_in<State>(state)));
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
