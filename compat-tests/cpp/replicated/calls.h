// Tests of the ways to take a result, and of calls that are in flight when a replica ends.
#pragma once

#include "states.h"

#ifndef _WIN32
#include <sys/wait.h>
#include <unistd.h>
#endif

inline void results() {
    Entries entries;
    const Replica bank = Replica::start(entries.in(marked_founder(1, 1))).value();
    CHECK(bank.write(add(5)).get().value == 5);
    std::future<Total> future = bank.write(add(1)).future();
    CHECK(future.get().value == 6);
    bank.ready().future().get();

    std::promise<std::int64_t> seen;
    bank.write(add(1)).then([&, moved = std::make_unique<int>(3)](rsl::Result<Total> total) { seen.set_value(total->value + *moved); });
    CHECK(seen.get_future().get() == 10);

    // A call that is dropped still takes effect, and one that is complete runs its callback at once.
    static_cast<void>(bank.write(add(1)));
    CHECK(soon([&] { return bank.read_local(total_of).value() == 8; }));
    CHECK(soon([&] { return bank.read_recent(1h, total_of).ok(); }) && bank.read_recent(1h, total_of).value() == 8);
    auto done = bank.read(total_of);
    done = bank.read(&Bank::total);
    CHECK(soon([&] { return done.is_done(); }));
    bool has_run = false;
    done.then([&](rsl::Result<std::int64_t> total) { has_run = *total == 8; });
    CHECK(has_run);
    CHECK(!FAILS(Invalid, "has been taken", done.result()).is_not_executed());

    CHECK(*bank.read([](const Bank& state) { return std::make_unique<std::int64_t>(state.total); }).get() == 8);

    // Each of many calls from several threads gets its own answer.
    std::atomic<std::int64_t> sum{0};
    std::vector<std::thread> threads;
    for (int thread = 0; thread < 4; ++thread) {
        threads.emplace_back([&] {
            std::vector<rsl::Call<Total>> calls;
            for (int call = 0; call < 250; ++call) calls.push_back(bank.write(add(1)));
            for (auto& call : calls) sum += call.get().value - 8;
        });
    }
    for (auto& thread : threads) thread.join();
    CHECK(sum == 1000 * 1001 / 2);

    // An exception of a read reaches its caller with its type, and the replica continues.
    const auto throws = [](const Bank&) { throw std::out_of_range("no such account"); };
    const std::function<void()> ways[] = {[&] { bank.read(throws).get(); }, [&] { bank.read(throws).future().get(); },
                                          [&] { bank.read_local(throws).value(); }};
    for (const auto& way : ways) {
        try {
            way();
            CHECK(false);
        } catch (const std::out_of_range& thrown) {
            CHECK(thrown.what() == std::string("no such account"));
        }
    }
    CHECK(FAILS(Exception, "no such account", bank.read(throws)).cause());

    bank.write(add(0)).then([](rsl::Result<Total>) { throw std::runtime_error("a careless callback"); });
    CHECK(soon([&] { return entries.have("4: an exception has left the completion of a call: a careless callback"); }));

    // Each of these would wait for its own thread.
    bank.read([&](const Bank&) {
            CHECK(!FAILS(Reentrant, "must not wait", bank.write(add(2))).is_not_executed());
            FAILS(Reentrant, "", bank.read_local(total_of));
        }).get();
    CHECK(soon([&] { return bank.read(total_of).get() == 1010; }));
}

// A process may exit as soon as `ended` completes, so the callbacks of its answered writes must have run by then.
inline void end_comes_last() {
    constexpr int count = 500;
    std::atomic<int> answered{0};
    const Replica bank = Replica::start(marked_founder(1, 1)).value();
    bank.write(add(0)).get();
    std::promise<int> at_the_end;
    bank.ended().then([&](rsl::Result<void>) { at_the_end.set_value(answered); });
    bank.read(total_of).then([&](auto) {
        for (int call = 0; call < count; ++call) {
            bank.write(add(1)).then([&](rsl::Result<Total> total) {
                if (answered == 0) bank.stop();
                std::this_thread::sleep_for(2ms);
                answered += total.ok();
            });
        }
    });
    CHECK(at_the_end.get_future().get() == count);
}

inline void end_follows_reads() {
    constexpr int count = 100;
    std::atomic<int> completed{0};
    const Replica bank = Replica::start(marked_founder(1, 1)).value();
    bank.write(add(0)).get();
    std::promise<int> at_the_end;
    bank.ended().then([&](rsl::Result<void>) { at_the_end.set_value(completed); });
    bank.read(total_of).then([&](auto) {
        for (int call = 0; call < count; ++call) {
            bank.read(total_of).then([&](auto) {
                if (completed == 0) bank.stop();
                std::this_thread::sleep_for(3ms);
                ++completed;
            });
        }
    });
    CHECK(at_the_end.get_future().get() == count);
}

inline void slow_reads() {
    Entries entries;
    const Replica bank = Replica::start(entries.in(marked_founder(1, 1))).value();
    bank.ready().get();
    // The reads would take two minutes, but hurry once the write has its answer.
    constexpr int count = 6000;
    std::atomic<bool> is_answered{false};
    std::atomic<int> done{0};
    std::vector<rsl::Call<int>> reads;
    for (int read = 0; read < count; ++read) {
        reads.push_back(bank.read([&](const Bank&) {
            if (!is_answered) std::this_thread::sleep_for(20ms);
            return ++done;
        }));
    }
    CHECK(soon([&] { return done > 1; }));
    CHECK(bank.write(add(5)).get().value == 5);
    CHECK(done < count / 4);
    is_answered = true;
    for (auto& read : reads) CHECK(read.get() > 0);
}

inline void destruction() {
    // With a leader, every write that is under way gets its answer before the destructor returns.
    int answered = 0;
    std::future<void> ended;
    {
        const Replica bank = Replica::start(marked_founder(1, 1)).value();
        bank.write(add(0)).get();
        ended = bank.ended().future();
        static std::mutex mutex;
        for (int call = 0; call < 200; ++call) {
            bank.write(add(1)).then([&](rsl::Result<Total> total) {
                const std::lock_guard<std::mutex> lock(mutex);
                answered += total.ok();
            });
        }
    }
    CHECK(answered == 200 && Bank::alive == 0 && ended.wait_for(0s) == std::future_status::ready);
    ended.get();

    // Without a majority no call can succeed, and each of them is completed all the same.
    auto lonely = std::make_unique<Replica>(Replica::start(marked_founder(1, 3, "lonely")).value());
    CHECK(FAILS(NotTaken, "", lonely->write(add(1), 0ms)).is_not_executed());
    CHECK(!lonely->health()->is_ready && !lonely->health()->needs_restart && !lonely->health()->why.empty());
    auto write = lonely->write(add(1), 1h), once = lonely->write_once({1, 1}, add(1), std::chrono::milliseconds::max());
    auto read = lonely->read(total_of);
    auto ready = lonely->ready();
    auto portion = lonely->stream({1000, 0}, 1h);
    bool was_refused = false;
    lonely->ready().then([&, &own = *lonely](rsl::Result<void>) { was_refused = FAILS(Stopped, "", own.write(add(1))).is_not_executed(); });
    lonely.reset();
    CHECK(write.is_done() && once.is_done() && read.is_done() && ready.is_done() && portion.is_done() && was_refused);
    CHECK(write.result().error().is_not_executed() && once.result().error().is_not_executed());
    FAILS(Stopped, "", read.result());
    FAILS(Stopped, "", ready.result());
    FAILS(Stopped, "", portion.result());

    // A callback destroys the replica that calls it.
    auto doomed = std::make_unique<Replica>(Replica::start(founder(1, 1)).value());
    auto end = doomed->ended();
    doomed->read([](const Bank&) { std::this_thread::sleep_for(50ms); }).then([&](rsl::Result<void>) { doomed.reset(); });
    end.get();
    CHECK(soon([] { return Bank::alive == 0; }));
}

inline void repeat_write(const Replica& bank, int& left) {
    bank.write(add(1)).then([&](rsl::Result<Total> total) {
        if (total.error().advice() == rsl::Advice::Refused && --left > 0) repeat_write(bank, left);
    });
}

// Everyday mistakes end in an error, and not in a hang or a crash.
inline void mistakes() {
    FAILS(Stale, "no state of the set", Replica::start(marked_founder(1, 3, "alone")).value().read_local(total_of));
    const Replica bank = Replica::start(marked_founder(1, 1)).value();
    CHECK(bank.write_once({1, 1}, add(1)).get().value == 1);
    CHECK(FAILS(OtherCommand, "another command", bank.write_once({1, 1}, add(2))).advice() == rsl::Advice::Refused);
#ifndef _WIN32
    const pid_t child = fork();
    if (child == 0) {
        alarm(20);
        FAILS(Stopped, "forked", bank.write(add(1)));
        bank.stop();
        _exit(0);
    }
    int status = -1;
    CHECK(waitpid(child, &status, 0) == child && status == 0);
    CHECK(bank.write(add(1)).get().value == 2);
#endif
#ifdef __linux__
    pthread_attr_t usual;
    std::size_t usual_size = 0;
    CHECK(pthread_attr_init(&usual) == 0 && pthread_attr_getstacksize(&usual, &usual_size) == 0);
    const auto stack_size = [](const Bank&) {
        pthread_attr_t own;
        std::size_t size = 0;
        CHECK(pthread_getattr_np(pthread_self(), &own) == 0 && pthread_attr_getstacksize(&own, &size) == 0);
        pthread_attr_destroy(&own);
        return size;
    };
    CHECK(bank.read(stack_size).get() >= usual_size);
#endif
    bank.stop();
    int left = 100000;
    repeat_write(bank, left);
    CHECK(left == 0);
}

inline void all_calls_fail(const Replica& bank) {
    CHECK(FAILS(Stopped, "", bank.write(add(1))).is_not_executed());
    FAILS(Stopped, "", bank.write_once({1, 1}, add(1)));
    FAILS(Stopped, "", bank.write_at_leader(add(1)));
    FAILS(Stopped, "", bank.write_once_at_leader({1, 1}, add(1)));
    FAILS(Stopped, "", bank.read(total_of));
    FAILS(Stopped, "", bank.read_local(total_of));
    FAILS(Stopped, "", bank.follow(total_of));
    FAILS(Stopped, "", bank.stream({}));
    FAILS(Stopped, "", bank.ready());
    FAILS(Stopped, "", bank.ended());
    FAILS(Stopped, "", bank.progress());
    FAILS(Stopped, "", bank.members());
    FAILS(Stopped, "", bank.health());
    FAILS(Stopped, "", bank.add_member("2", address(2)));
    FAILS(Stopped, "", bank.promote_member("2"));
    FAILS(Stopped, "", bank.set_members("2@" + address(2)));
    FAILS(Stopped, "", bank.remove_member("2"));
    FAILS(Stopped, "", bank.cancel_member_change());
    FAILS(Stopped, "", bank.transfer_leadership());
    FAILS(Stopped, "", bank.transfer_leadership_to("2"));
    FAILS(Stopped, "", bank.finish_upgrade());
    FAILS(Stopped, "", bank.checkpoint());
    FAILS(Stopped, "", bank.backup(scratch / "backup"));
    THROWS(Stopped, "", bank.write(add(1)).future().get());
    bank.stop();
}

inline void stopped() {
    Replica first = Replica::start(marked_founder(1, 1)).value();
    auto call = first.write(add(1));
    Replica second = std::move(first);
    all_calls_fail(first);
    CHECK(call.get().value == 1 && second.write(add(1)).get().value == 2);

    // An assignment ends the replica that was there.
    second = std::move(first);
    CHECK(Bank::alive == 0);
    first = Replica::start(founder(1, 1)).value();
    CHECK(first.read(total_of).get() == 2);

    // Other threads write and stop at the same moment. Exactly the answered writes are in the log.
    std::atomic<int> answered{0};
    const auto writes = [&] {
        while (first.write(add(1)).result()) ++answered;
        first.stop();
    };
    std::thread one(writes), other(writes);
    CHECK(soon([&] { return answered > 20; }));
    first.stop();
    one.join();
    other.join();
    all_calls_fail(first);
    CHECK(Replica::start(founder(1, 1))->read(total_of).get() == 2 + answered);
}

#ifdef __cpp_impl_coroutine

// A coroutine that begins at once, and frees itself at its end.
struct Task {
    struct promise_type {
        Task get_return_object() { return {ended.get_future(), std::coroutine_handle<promise_type>::from_promise(*this)}; }
        std::suspend_never initial_suspend() { return {}; }
        std::suspend_never final_suspend() noexcept { return {}; }
        void return_void() { ended.set_value(); }
        void unhandled_exception() { ended.set_exception(std::current_exception()); }
        std::promise<void> ended;
    };
    std::future<void> ended;
    std::coroutine_handle<> frame;
};

inline Task use_and_destroy(Replica given) {
    const Replica bank = std::move(given);
    const Total total = co_await bank.write(add(2));
    auto later = bank.read(total_of);
    const std::int64_t read = co_await later;
    CHECK(read == total.value);
    const auto refused = co_await rsl::as_result(bank.write({Order::Unwritable, 0}));
    FAILS(Invalid, "no such form", refused);
    try {
        co_await bank.read([](const Bank&) { throw std::out_of_range("no such account"); });
        CHECK(false);
    } catch (const std::out_of_range&) {
    }
    co_await bank.read([](const Bank&) { std::this_thread::sleep_for(50ms); });
}

inline Task await(rsl::Call<void> call, std::atomic<int>& resumed) {
    co_await call;
    ++resumed;
}

inline void coroutines() {
    std::atomic<int> resumed{0};
    {
        const Replica bank = Replica::start(marked_founder(1, 1)).value();
        bank.ready().get();

        // The completion arrives between await_ready and await_suspend. Nobody would resume a coroutine that suspended then.
        std::promise<void> gate;
        auto held = bank.read([&](const Bank&) { gate.get_future().wait(); });
        auto awaiter = rsl::as_result(held);
        CHECK(!awaiter.await_ready());
        gate.set_value();
        CHECK(soon([&] { return awaiter.await_ready(); }));
        CHECK(!awaiter.await_suspend(std::noop_coroutine()) && awaiter.await_resume().ok());

        // These calls are so fast that they complete before, during and after await_suspend.
        for (int round = 0; round < 1000; ++round) await(bank.ready(), resumed).ended.get();
        CHECK(resumed == 1000);

        // A coroutine that is destroyed while it waits is not resumed.
        await(bank.ended(), resumed).frame.destroy();
    }
    CHECK(resumed == 1000);

    Replica bank = Replica::start(founder(1, 1)).value();
    auto end = bank.ended();
    use_and_destroy(std::move(bank)).ended.get();
    end.get();
    CHECK(soon([] { return Bank::alive == 0; }));
}

#endif
