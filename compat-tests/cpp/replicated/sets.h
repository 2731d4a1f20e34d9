// Tests of what a set offers: writes at any member, the stream, versions, members, backups, a state on disk, and the test set.
#pragma once

#include <array>
#include <iomanip>
#include <unordered_map>

#include "states.h"

inline void writes() {
    rsl::TestSet<Bank> set(3, {{"read_timeout", "3 s"}});
    const std::uint32_t leader = set.leader(), other = (leader + 1) % 3, third = (leader + 2) % 3;
    const Replica& bank = set.member(other);
    CHECK(bank.write(add(1)).get().value == 1);
    CHECK(set.member(leader).write_at_leader(add(1)).get().value == 2);
    const rsl::Error elsewhere = FAILS(NotLeader, "", bank.write_at_leader(add(1)));
    CHECK(elsewhere.is_not_executed() && elsewhere.leader() == std::to_string(leader));
    FAILS(NotLeader, "", bank.write_once_at_leader({7, 1}, add(10)));

    CHECK(bank.write_once({7, 1}, add(10)).get().value == 12);
    CHECK(set.member(third).write_once({7, 1}, add(10)).get().value == 12);
    CHECK(set.member(leader).write_once_at_leader({7, 1}, add(10)).get().value == 12);
    CHECK(bank.write_once({7, 2}, add(10)).get().value == 22);
    CHECK(!FAILS(Outdated, "", bank.write_once({7, 1}, add(10))).is_not_executed());
    CHECK(set.same_state(total_of) == 22);
    CHECK(set.member(leader).progress()->is_leader && !bank.progress()->is_leader && bank.progress()->applied > 0);
    CHECK(soon([] { return Bank::digests > 0; }));

    // A member that is cut off has only its old state.
    set.partition({other});
    CHECK(set.write(add(1)).value == 23);
    FAILS(TimedOut, "", bank.read(total_of));
    CHECK(bank.read_local(total_of).value() == 22);
    set.heal();
    CHECK(soon([&] { return bank.read_local(total_of).value() == 23; }));

    set.stop(other);
    FAILS(Stopped, "", bank.write(add(1)));
    set.restart(other);
    CHECK(soon([&] { return bank.read_local(total_of).value() == 23; }));
    THROWS(Failed, "differ", set.same_state([](const Bank& state) { return static_cast<const void*>(&state); }));
    THROWS(Failed, "no view", set.same_state([](const Bank&) -> int { throw std::runtime_error("no view"); }));
    THROWS(Invalid, "no such order", set.write({Order::Unreadable, 0}));
    THROWS(Invalid, "no member 3", set.restart(3));
    THROWS(Invalid, "no member 3", set.member(3));

    auto waiting = bank.ended();
    {
        const rsl::TestSet<Bank> moved = std::move(set);
        THROWS(Stopped, "moved", set.leader());
    }
    CHECK(waiting.is_done() && Bank::alive == 0);
}

// A lease of an hour. The command takes it or gives it back, and the answer says whether it was free.
struct HourLease {
    using Command = bool;
    using Answer = bool;

    bool apply(bool takes) {
        const bool was_free = !ends;
        ends = takes ? std::optional(rsl::Applying::current().value().time + 1h) : std::nullopt;
        return was_free;
    }
    void advance(rsl::Time now) {
        if (ends && *ends <= now) ends.reset();
    }
    std::optional<rsl::Time> alarm() const { return ends; }
    RSL_FIELDS(ends)

    std::optional<rsl::Time> ends;
};

inline void advanced_time() {
    rsl::TestSet<HourLease> set(3);
    const auto is_held = [](const HourLease& lease) { return lease.ends.has_value(); };
    CHECK(set.write(true) && !set.member(0).write(false).get() && set.member(1).write(true).get());
    set.advance_time(30min);
    CHECK(set.same_state(is_held));
    set.advance_time(30min);
    CHECK(!set.same_state(is_held));
    THROWS(Invalid, "cannot go back", set.advance_time(-1s));
    THROWS(Invalid, "century", set.advance_time(std::chrono::microseconds::max()));
}

inline void stream() {
    rsl::TestSet<Bank> set(3, {{"stream_memory", "8 KiB"}});
    set.write(add(5));
    auto [total, at] = set.member(0).follow(total_of).get();
    const rsl::Position first = at;
    const auto empty = set.member(0).stream(at, 10ms).get();
    CHECK(total == 5 && empty.commands.empty() && !(empty.next < at));

    const auto began = std::chrono::system_clock::now();
    for (int amount = 1; amount <= 3; ++amount) set.write(add(amount));
    std::vector<std::int64_t> amounts;
    rsl::Position last;
    for (std::uint32_t turn = 0; amounts.size() < 3; ++turn) {
        const auto portion = set.member(turn % 3).stream(at).get();
        for (const auto& applied : portion.commands) {
            CHECK(last < applied.position && applied.time >= began);
            last = applied.position;
            amounts.push_back(applied.command.value().amount);
        }
        at = portion.next;
    }
    CHECK(amounts == std::vector<std::int64_t>{1, 2, 3} && at.decree > last.decree && last == set.member(0).read(&Bank::last).get());

    for (int more = 0; more < 50; ++more) set.member(0).write(add(1)).get();
    CHECK(first < FAILS(FellBehind, "", set.member(0).stream(first)).oldest());
}

inline void versions() {
    Bank::build = 1;
    {
        const Replica old = Replica::start(marked_founder(1, 1)).value();
        old.write(add(4)).get();
        CHECK(soon([&] { return old.progress()->version == 1; }));
        CHECK(FAILS(TooEarly, "needs version 2", old.write({Order::Double, 0})).is_not_executed());
    }
    Bank::build = 2;
    {
        const Replica bank = Replica::start(founder(1, 1)).value();
        bank.finish_upgrade().get();
        CHECK(bank.version().value() == 2);
        CHECK(bank.write({Order::Double, 0}).get().value == 8 && bank.read(&Bank::version).get() == 2);
    }
    // This build has another digest, which it must declare.
    Bank::build = 3;
    {
        const Replica silent = Replica::start(founder(1, 1)).value();
        CHECK(soon([&] { return silent.health()->why.find("declare that its digest has changed") != std::string::npos; }));
    }
    Bank::digest_changed_in = 3;
    const Replica declared = Replica::start(founder(1, 1)).value();
    declared.finish_upgrade().get();
    CHECK(soon([&] { return declared.progress()->version == 3; }));
    CHECK(declared.read(total_of).get() == 8);
}

// The witness itself is a process of the tool, and does not run here.
inline void witness() {
    const std::string full = "1@" + address(1) + ",2@" + address(2), all = full + ",3@" + address(3);
    const auto start = [&](int id, const char* priority) {
        rsl::Settings settings = marked_founder(id, 0).set("members", all + "/#witness").set("wait_for_all_founders", "off");
        return Replica::start(settings.set("lead_priority", priority).set("compress", "on")).value();
    };
    const Replica first = start(1, "0"), second = start(2, "2");
    first.write(add(3)).get();
    CHECK(soon([&] { return second.progress()->is_leader; }));
    // A list without the mark leaves the role as it is.
    first.set_members(all).get();
    const std::vector<rsl::Member> members = first.members().value();
    CHECK(members.size() == 3 && !members[0].is_witness && !members[1].is_witness && members[2].is_witness && members[2].is_voting);
    FAILS(Failed, "cannot change between a witness", first.set_members(full + "/#witness,3@" + address(3)));
}

inline void members() {
    const auto joiner = [](int id) {
        return Replica::start(founder(id, 0).set("address", address(id)).set("client_address", "http://" + std::to_string(id))).value();
    };
    auto first = std::make_unique<Replica>(Replica::start(marked_founder(1, 1)).value());
    first->write(add(3)).get();
    const Replica second = joiner(2), third = joiner(3);
    first->add_member("2", address(2)).get();
    // An election follows each change, and either member may win it.
    const auto lead = [](const Replica& member, const char* id) {
        CHECK(soon([&] { return member.transfer_leadership_to(id).result() && member.write_at_leader(add(0)).result(); }));
    };
    lead(*first, "1");
    first->add_member("3", address(3), false).get();
    lead(*first, "1");
    std::vector<rsl::Member> all = first->members().value();
    CHECK(all.size() == 3 && all[0].id == "1" && all[0].is_leader && all[1].is_voting && !all[1].is_leader && !all[2].is_voting);
    second.set_members("1@" + address(1) + ",2@" + address(2) + ",3@" + address(3)).get();
    first->promote_member("3").get();
    FAILS(Failed, "no change of the members is unfinished", second.cancel_member_change());
    CHECK(first->members()->at(2).is_voting && third.read(total_of).get() == 3);
    CHECK(soon([&] { return second.health()->is_ready && third.health()->is_ready; }));

    lead(second, "2");
    CHECK(soon([&] { return second.progress()->is_leader && first->members()->at(1).client_address == "http://2"; }));
    CHECK(FAILS(NotLeader, "", first->write_at_leader(add(1))).leader_address() == "http://2");
    second.transfer_leadership().get();
    CHECK(!second.progress()->is_leader);
    lead(*first, "1");

    // The destructor of the leader hands over, so no write elsewhere is left with an unknown outcome.
    CHECK(soon([&] { return second.health()->is_ready && third.health()->is_ready; }));
    std::atomic<int> written{0};
    std::atomic<bool> goes_on{true};
    std::thread writer([&] {
        for (; goes_on; ++written) CHECK(third.write(add(1)).result());
    });
    CHECK(soon([&] { return written > 5; }));
    first.reset();
    goes_on = false;
    writer.join();
    CHECK(second.read(total_of).get() == 3 + written);
    lead(second, "2");
    second.remove_member("1").get();
    CHECK(soon([&] { return second.members()->size() == 2; }));
}

// It would write 1234 as 1,234.
struct Grouping : std::numpunct<char> {
    std::string do_grouping() const override { return "\3"; }
};

inline void backups() {
    const fs::path file = scratch / "bank.backup";
    rsl::Position wrong;
    {
        std::locale::global(std::locale(std::locale::classic(), new Grouping));
        const Replica bank = Replica::start(marked_founder(1, 1)).value();
        bank.write(add(1234)).get();
        CHECK(fs::file_size(bank.checkpoint().get()) > Bank::filler().size());
        bank.backup(file).get();
        CHECK(!bank.backup(file / "below a file").result());
        bank.write(add(1)).get();
        bank.write(add(1000000)).get();
        wrong = bank.read(&Bank::last).get();
        std::locale::global(std::locale::classic());
    }
    const auto total_in = [](const char* directory) {
        const Replica bank = Replica::start(founder(1, 1, directory)).value();
        CHECK(bank.read(&Bank::was_loaded).get());
        return bank.read(total_of).get();
    };
    CHECK(total_in("data") == 1001235);
    rsl::restore_backup(file, founder(1, 1, "restored")).value();
    CHECK(total_in("restored") == 1234);
    const fs::path logs = scratch / "data\\1";  // A backslash is a separator on every system.
    CHECK(rsl::restore_backup_until(file, logs, wrong, founder(1, 1, "cut"), "second").value() == wrong);
    CHECK(total_in("cut") == 1235);
    const auto too_late = rsl::restore_backup_until(file, logs, rsl::Position{wrong.decree + 1000, 0}, founder(1, 1, "end"));
    const rsl::Position offered = too_late.error().cut().value();
    CHECK(rsl::restore_backup_until(file, logs, offered, founder(1, 1, "end")).value() == offered);
    CHECK(!rsl::restore_backup_until(file, scratch / "missing", wrong, founder(1, 1, "none")).error().cut());
    FAILS(Invalid, "before every backup", rsl::restore_backup_until(file, logs, rsl::Position(), founder(1, 1, "none")));
    FAILS(Failed, "missing", rsl::restore_backup(scratch / "missing", founder(1, 1, "none")));
    FAILS(Invalid, "it has a history", rsl::init_directory(logs));
    rsl::init_directory(scratch / "new" / "1").value();
    CHECK(fs::exists(scratch / "new" / "1" / "founder"));
    CHECK(rsl::serve_metrics("127.0.0.1:0").value() != 0);
    FAILS(Invalid, "", rsl::serve_metrics(std::string(1, '\0')));
}

inline void on_disk() {
    auto sharing = [](const char* directory) {
        rsl::Settings settings = founder(1, 1, directory);
        settings.set("store", (scratch / "shared").string());
        return rsl::Replicated<Leases>::start(settings);
    };
    rsl::init_directory(scratch / "first" / "1").value();
    {
        const auto first = sharing("first").value();
        FAILS(Failed, "the store is in use", sharing("second"));
    }
    CHECK(sharing("first").ok());

    rsl::TestSet<Leases> set(3);
    const auto began = std::chrono::system_clock::now();
    rsl::Position at = set.member(0).follow(&Leases::summary).get().next;
    set.write(3600000);
    set.member(0).write(100).get();

    // Nobody writes, so only the alarm can end the short lease. The stream shows that as a time without a command.
    std::vector<rsl::Applied<std::uint64_t>> seen;
    while (seen.size() < 3 || seen.back().command) {
        const auto portion = set.member(0).stream(at).get();
        CHECK(!portion.commands.empty());
        seen.insert(seen.end(), portion.commands.begin(), portion.commands.end());
        at = portion.next;
    }
    CHECK(seen.back().time >= began + 100ms && seen.back().time < began + 10min);
    CHECK(set.same_state(&Leases::summary) == "2 granted, 1 ends");

    set.restart(1);
    set.wipe(2);
    CHECK(set.same_state(&Leases::summary) == "2 granted, 1 ends");
}

enum class Role { Editor, Reader };

struct Grant {
    RSL_FIELDS(user, role, share)
    std::string user;
    Role role = Role::Editor;
    double share = 0;
};

struct Shop {
    using Command = Grant;
    using Answer = std::int64_t;
    Answer apply(const Grant& grant) {
        grants[grant.user].push_back(grant);
        last = {grant.share + last.first, grant.role};
        return --debt;
    }
    RSL_FIELDS(grants, last, debt, since)
    std::unordered_map<std::string, std::vector<Grant>> grants;
    std::pair<double, std::optional<Role>> last;
    int debt = 0;
    rsl::Time since;
};

struct LaterShop : Shop {
    template <class Archive> void serialize_unchecked(Archive& archive) { archive(grants, last, debt, since, added); }
    std::array<bool, 2> added{};
};

struct ForgetfulShop : Shop {
    Answer apply(const Grant& grant) { return Shop::apply({grant.user, Role::Editor, grant.share}); }
    RSL_FIELDS(grants, last, debt, since)
};

struct LossyTill {
    using Command = std::uint64_t;
    using Answer = void;
    void apply(Command cents) { total += static_cast<double>(cents) / 100; }
    void save(std::ostream& out) const { out << std::setprecision(3) << total; }
    void load(std::istream& in) { in >> total; }
    std::uint64_t digest() const { return static_cast<std::uint64_t>(total * 100); }
    double total = 0;
};

// [V7-59] [V7-60]
inline void builds() {
    const auto draw = [](std::uint64_t random) {
        return Grant{std::to_string(random % 7), static_cast<Role>(random % 2), static_cast<double>(random % 1000) / 7};
    };
    rsl::TestSet<Shop> set(3);
    set.shake(1, 2, draw, [](const Shop& shop) { return shop.last.first; });
    set.record_history(scratch / "shop.history", 1, draw);
    rsl::TestSet<LaterShop>(1).check_history(scratch / "shop.history");
    THROWS(Failed, "reads the history differently", rsl::TestSet<ForgetfulShop>(1).check_history(scratch / "shop.history"));
    THROWS(Failed, "cannot be read", set.check_history(scratch / "missing"));

    // Logs hold these bytes and such digests.
    std::string bytes;
    rsl::Codec<Grant>::encode({"a", Role::Reader, 0}, bytes);
    CHECK(bytes == std::string("\1\1a\2\1\0", 6));
    Shop known;
    known.apply({"a", Role::Reader, 0.5});
    rsl::detail::Hasher hasher;
    rsl::detail::write_value(known, hasher);
    CHECK(hasher.hash == 6967272175838431251U);

    rsl::TestSet<LossyTill> lossy(1);
    lossy.write(1234567);
    THROWS(Failed, "another digest", lossy.member(0).checkpoint().get());
}

inline void shake() {
    const auto draw = [](std::uint64_t random) { return 3600000 + random % 1000; };
    rsl::TestSet<Leases>(3).shake(1, 1, draw, &Leases::summary);
    Leases::keeps_old_state = true;
    THROWS(Failed, "load", rsl::TestSet<Leases>(3).shake(1, 0, draw, &Leases::summary));
}
