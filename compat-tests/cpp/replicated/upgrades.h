// The mistakes that no running member can see, and that the tests of docs/SERVICES.md find [V7-60]. And the
// hold, which leaves a way back from them.
#pragma once

#include "sets.h"

enum class OrderChange { None, AppendsZero, AppendsTrue, InsertsEnumerator, DropsValue };

// One type plays all builds, because each further state takes seconds to compile.
struct OrderBook {
    static inline std::atomic<OrderChange> change;
    static int paid() { return change == OrderChange::InsertsEnumerator ? 2 : 1; }
    struct Command {
        int stage = 0, count = 0;
        bool is_valid = true, is_gift = false;
        template <class Archive> void serialize_unchecked(Archive& archive) {
            archive(stage);
            if (change != OrderChange::DropsValue) archive(count);
            if (change == OrderChange::AppendsTrue) archive(is_valid);
            if (change == OrderChange::AppendsZero) archive(is_gift);
        }
    };
    using Answer = void;
    static std::uint32_t service_version() { return change == OrderChange::None ? 1 : 2; }
    static std::uint32_t required_version(const Command& order) { return order.is_gift ? 2 : 0; }
    void apply(const Command& order) { orders.push_back(order); }
    RSL_FIELDS(orders)
    std::string view() const {
        std::string text;
        for (const Command& order : orders) text += !order.is_valid ? "void " : order.stage == paid() ? "paid " : "open ";
        return text;
    }
    std::vector<Command> orders;
};

// Its save forgets the cents, and its saved digest hides that from the proof of a checkpoint.
struct TillWithSavedDigest {
    using Command = std::uint64_t;
    using Answer = void;
    void apply(Command amount) {
        cents += amount;
        running += amount;
    }
    void save(std::ostream& out) const { out << running; }
    void load(std::istream& in) { in >> running; }
    std::uint64_t digest() const { return running; }
    std::uint64_t cents = 0, running = 0;
};

inline void upgrades() {
    const auto draw = [](std::uint64_t random) {
        const bool is_gift = OrderBook::change == OrderChange::AppendsZero && random % 3 == 0;
        return OrderBook::Command{random % 2 == 0 ? OrderBook::paid() : 0, 1, true, is_gift};
    };
    const auto record = [&](OrderChange build) {
        OrderBook::change = build;
        rsl::TestSet<OrderBook>(1).record_history_with(scratch / "orders.history", 1, 7, draw, &OrderBook::view);
    };
    const auto replay = [](OrderChange build) {
        OrderBook::change = build;
        rsl::TestSet<OrderBook>(1).check_history_with(scratch / "orders.history", &OrderBook::view);
    };
    record(OrderChange::None);
    replay(OrderChange::AppendsZero);
    THROWS(Failed, "shows `void void", replay(OrderChange::AppendsTrue));
    THROWS(Failed, "shows `open open", replay(OrderChange::InsertsEnumerator));
    THROWS(Failed, "does not know value 2 of a struct, in the command at position", replay(OrderChange::DropsValue));

    // The earlier build reads the commands of the new one.
    record(OrderChange::AppendsZero);
    replay(OrderChange::None);
    record(OrderChange::AppendsTrue);
    THROWS(Failed, "a build that reads the command", replay(OrderChange::None));

    const auto amount = [](std::uint64_t random) { return random % 1000; };
    const auto cents = [](const TillWithSavedDigest& till) { return till.cents; };
    THROWS(Failed, "`load` does not undo `save`", rsl::TestSet<TillWithSavedDigest>(3).shake(1, 0, amount, cents));
}

// [V7-80] [V7-81] [V7-82]
inline void held_upgrade() {
    std::optional<Replica> set[3];
    const auto all = [&](auto holds) {
        return soon([&] { return holds(*set[0]) && holds(*set[1]) && holds(*set[2]); });
    };
    const auto has_version_1 = [](const Replica& member) { return member.version().value() == 1; };
    const auto restart = [&](int id, std::uint32_t build) {
        set[id - 1].reset();
        Bank::build = build;
        set[id - 1] = Replica::start(founder(id, 3)).value();
        CHECK(all([](const Replica& member) { return member.health()->is_ready; }));
    };
    Bank::build = 1;
    for (int id : {1, 2, 3}) set[id - 1] = Replica::start(marked_founder(id, 3)).value();
    set[0]->write(add(4)).get();
    CHECK(all(has_version_1));

    for (int id : {1, 2, 3}) restart(id, 2);
    // Without the hold, the version would rise within a second.
    std::this_thread::sleep_for(3s);
    CHECK(FAILS(TooEarly, "waits for `rsl finish-upgrade`", set[0]->write({Order::Double, 0})).is_not_executed());

    restart(3, 1);
    CHECK(set[2]->read(total_of).get() == 4);
    FAILS(TooEarly, "needs version 2", set[0]->finish_upgrade());
    CHECK(all(has_version_1));

    restart(3, 2);
    set[2]->finish_upgrade().get();
    CHECK(set[2]->write({Order::Double, 0}).get().value == 8);
    CHECK(all([](const Replica& member) { return member.version().value() == 2; }));
}
