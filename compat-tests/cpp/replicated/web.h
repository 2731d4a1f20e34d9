// Tests of what a web service needs: keys, subscriptions, signals, executors and cancellation.
#pragma once

#include <deque>

#include "calls.h"

// Runs its functions when the test says so. It is found like an executor of asio.
namespace loop {
struct Queue {
    void run_one() {
        std::function<void()> first;
        CHECK(soon([&] {
            const std::lock_guard<std::mutex> lock(mutex);
            if (!work.empty()) first = std::move(work.front()), work.pop_front();
            return bool(first);
        }));
        first();
    }
    std::mutex mutex;
    std::deque<std::function<void()>> work;
};
struct Executor {
    Queue* queue;
};
inline void post(Executor on, std::function<void()> function) {
    const std::lock_guard<std::mutex> lock(on.queue->mutex);
    on.queue->work.push_back(std::move(function));
}
}  // namespace loop

#ifdef __cpp_impl_coroutine
inline Task write_on(loop::Executor on, const Replica& bank, std::thread::id& resumed_on) {
    const auto total = co_await rsl::as_result(on, bank.write(add(0)));
    CHECK(total.ok());
    resumed_on = std::this_thread::get_id();
}
#endif

// No call can succeed without a majority, so only a cancellation frees the function of one.
inline void limits_and_cancelled_waits() {
    rsl::Settings settings = marked_founder(1, 3, "lonely");
    settings.set("read_timeout", "1 h").set("queue_limit", "1000").set("max_message_size", "1 MiB");
    const Replica bank = Replica::start(settings).value();
    const auto held = std::make_shared<int>();
    const auto function = [held](const Bank& state) { return state.total; };
    const long own = held.use_count();
    const rsl::Cancellation cancellation;
    for (int round = 0; round < 2; ++round) {
        auto read = bank.read(function).with(cancellation);
        auto subscription = bank.subscribe({}, function).with(cancellation);
        cancellation.cancel();
        FAILS(Cancelled, "", read.result());
        FAILS(Cancelled, "", subscription.result());
        CHECK(soon([&] { return held.use_count() == own; }));
    }

    std::vector<rsl::Call<Total>> writes;
    for (int write = 0; write < 16; ++write) writes.push_back(bank.write_idempotent("key", "1", 1h, add(1), 1h));
    FAILS(Busy, "", writes.back().result());
    // The last command would fail with another text if it were encoded.
    std::vector<Order> many(20000, add(1));
    many.push_back({Order::Unwritable, 0});
    FAILS(Invalid, "queue_limit", bank.write_many(many));
}

inline void web() {
    limits_and_cancelled_waits();
    CHECK(FAILS(Stale, "recent enough", Replica::start(marked_founder(1, 3, "alone")).value().read_recent(1h, total_of)).advice() == rsl::Advice::Retry);
    rsl::TestSet<Bank> set(3, {{"key_memory", "512 B"}});
    const std::uint32_t leader = set.leader();
    const Replica &bank = set.member((leader + 1) % 3), &other = set.member((leader + 2) % 3);
    auto update = bank.subscribe({}, total_of).get();
    CHECK(update.state == 0 && update.changes.empty());

    CHECK(bank.write_idempotent("a", "5", 1h, add(5)).get().value == 5);
    CHECK(other.write_idempotent("a", "5", 1h, add(5)).get().value == 5);
    FAILS(OtherCommand, "", other.write_idempotent("a", "6", 1h, add(6)));
    const std::string zero(1, '\0');
    CHECK(bank.write_idempotent(zero, {}, 1h, add(1)).get().value == 6);
    CHECK(other.write_idempotent(zero, "", 1h, add(2)).get().value == 6);
    FAILS(OtherCommand, "first command stands", other.write_idempotent(zero, zero, 1h, add(1)));
    CHECK(FAILS(KeysFull, "key_memory", bank.write_idempotent("c", "1", 1h, add(1))).advice() == rsl::Advice::Retry);
    FAILS(Invalid, "empty", bank.write_idempotent("", "1", 1h, add(1)));
    FAILS(Invalid, "retention", bank.write_idempotent("c", "1", -1s, add(1)));
    CHECK(bank.read([](const Bank& state) { return state.applying.position == state.last; }).get() && !rsl::Applying::current());

    update = other.subscribe(update.next, total_of).get();
    CHECK(!update.state && update.changes.at(0).command->amount == 5 && update.changes[0].answer->value == 5);
    const auto many = set.member(leader).write_many({add(1), add(2)}).get();
    CHECK(many.size() == 2 && many[1].value == 9 && set.member(leader).write_many({}).get().empty());
    FAILS(NotLeader, "", bank.write_many({add(1)}));
    CHECK(FAILS(AnswerLost, "cannot be encoded", bank.write(add(-11))).advice() == rsl::Advice::ReadState);
    for (rsl::Code code : {rsl::Code::Outdated, rsl::Code::Forgotten, rsl::Code::MaybeOtherCommand, rsl::Code::KeyExpired}) {
        CHECK(rsl::Error(code, "", false).advice() == rsl::Advice::ReadState);
    }

    const rsl::Progress before = bank.progress().value();
    auto progress = bank.progress_changed(before);
    CHECK(bank.write(add(2)).get().value == 0 && progress.get().applied > before.applied);

    loop::Queue queue;
    std::thread::id ran_on;
    bank.write(add(0)).then(loop::Executor{&queue}, [&, own = std::make_unique<int>()](rsl::Result<Total>) { ran_on = std::this_thread::get_id(); });
    queue.run_one();
    CHECK(std::exchange(ran_on, {}) == std::this_thread::get_id());
#ifdef __cpp_impl_coroutine
    write_on({&queue}, bank, ran_on);
    queue.run_one();
    CHECK(ran_on == std::this_thread::get_id());
#endif

    const rsl::Cancellation cancellation;
    CHECK(bank.write(add(0)).with(cancellation).get().value == 0);
    auto end = bank.ended().with(cancellation);
    std::thread([&] { cancellation.cancel(); }).join();
    CHECK(FAILS(Cancelled, "", std::move(end)).advice() == rsl::Advice::RetryIfIdempotent);
    FAILS(Cancelled, "", bank.ended().with(cancellation));

    std::string known = bank.leader_changed("").get().id;
    CHECK(known == std::to_string(leader));
    set.stop(leader);
    while (known.empty() || known == std::to_string(leader)) known = bank.leader_changed(known).get().id;
}
