// Tests of the formats, and of what wrong settings, wrong commands and exceptions get.
#pragma once

#include <sstream>

#include "states.h"

template <class T> bool has_form(const T& value, const std::string& bytes) {
    std::string written = "x";
    rsl::Codec<T>::encode(value, written);
    return written == "x" + bytes && rsl::Codec<T>::decode(bytes) == value;
}

template <class T> bool is_refused(const std::string& bytes) {
    try {
        static_cast<void>(rsl::Codec<T>::decode(bytes));
    } catch (const std::invalid_argument&) {
        return true;
    }
    return false;
}

// The bytes are those of rsl-core/src/replicated/codec.rs.
inline void formats() {
    using namespace std::string_literals;
    using Text = std::optional<std::string>;
    CHECK(has_form("a\0\xff"s, "a\0\xff"s) && has_form(""s, ""));
    CHECK(has_form(std::vector<std::uint8_t>{1, 255}, "\1\xff") && has_form(std::vector<std::byte>{std::byte{7}}, "\7"));
    CHECK(has_form(std::vector<char>{}, "") && has_form(std::monostate(), ""));
    CHECK(has_form(std::uint64_t{0xf807060504030201}, "\1\2\3\4\5\6\7\xf8") && has_form(-2LL, "\xfe\xff\xff\xff\xff\xff\xff\xff"));
    CHECK(has_form(Text(), "\0"s) && has_form(Text(""), "\1") && has_form(Text("ab"), "\1ab"));
    CHECK(has_form(std::optional<Text>(Text()), "\1\0"s));
    CHECK(has_form(false, "\0"s) && has_form(true, "\1") && has_form(std::optional<bool>(false), "\1\0"s));
    CHECK(is_refused<bool>("") && is_refused<bool>("\2") && is_refused<bool>("\1\0"s));
    CHECK(is_refused<std::uint64_t>("1234567") && is_refused<std::uint64_t>("123456789"));
    CHECK(is_refused<Text>("") && is_refused<Text>("\0a"s) && is_refused<Text>("\2"));
}

inline void starts() {
    FAILS(WrongSetting, "ElektionDelay", Replica::start(founder(1, 1).set("ElektionDelay", "3 s")));
    FAILS(WrongSetting, "Election-Delay", Replica::start(founder(1, 1).set("Election-Delay", "soon")));
    FAILS(WrongSetting, "Id: contains a NUL", Replica::start(founder(1, 1).set("Id", std::string("1\0" "2", 3))));
    FAILS(WrongSetting, "directory is not set", Replica::start({}));
    THROWS(WrongSetting, "Directory", rsl::TestSet<Bank>(3, {{"Directory", "d"}}));
    THROWS(Invalid, "1 to 254", rsl::TestSet<Bank>(0));

    Bank::fails_to_start = true;
    FAILS(Failed, "no bank today", Replica::start(founder(1, 1)));
    THROWS(Failed, "no bank today", rsl::TestSet<Bank>(1));
    Bank::fails_to_start = false;

    // The function that makes a state, and the log, are released after a start that fails.
    const auto held = std::make_shared<int>();
    Replica first = Replica::start(marked_founder(1, 1)).value();
    {
        rsl::Settings settings = founder(1, 1, "file/data");
        std::ofstream(scratch / "file") << "no directory";
        settings.log = [held](rsl::Level, std::string_view) { throw std::runtime_error("a careless log"); };
        settings.log_level = rsl::Level::Debug;
        FAILS(Failed, "file", Replica::start(settings, [held] { return Bank(); }));
    }
    // The member that runs also keeps its first, empty state.
    CHECK(held.use_count() == 1 && Bank::alive == 2);
    FAILS(Invalid, "NUL", first.remove_member(std::string("2\0" "3", 3)));
    FAILS(Invalid, "", first.add_member("2", "no address"));
}

inline void commands() {
    Entries entries;
    const Replica bank = Replica::start(entries.in(marked_founder(1, 1), rsl::Level::Info)).value();
    CHECK(FAILS(Invalid, "no such form", bank.write({Order::Unwritable, 1})).is_not_executed());
    CHECK(FAILS(Invalid, "no such order", bank.write({Order::Unreadable, 1})).is_not_executed());
    CHECK(!FAILS(AnswerLost, "no such total", bank.write({Order::BadAnswer, 0})).is_not_executed());
    CHECK(bank.write(add(1)).get().value == 1 && entries.have("2: "));

    // A save that fails costs a checkpoint, and not the member.
    Bank::fails_to_save = true;
    auto checkpoint = bank.checkpoint();
    CHECK(soon([&] { return entries.have("no ink"); }));
    Bank::fails_to_save = false;
    CHECK(bank.write(add(1)).get().value == 2);
}

inline void exceptions() {
    for (const auto& [kind, words] : {std::pair(Order::Throw, "the vault is on fire"), std::pair(Order::ThrowNumber, "no std::exception")}) {
        const Replica bank = Replica::start(marked_founder(1, 1, std::string(1, kind))).value();
        bank.write(add(1)).get();
        CHECK(!FAILS(Unknown, "", bank.write({kind, 0})).is_not_executed());
        const std::string why = FAILS(Failed, words, bank.ended()).what();
        std::ostringstream position;
        position << "position " << Bank::begun << '.';
        check(why.find(position.str()) != why.npos, why.c_str(), __FILE__, __LINE__);
        CHECK(bank.progress()->has_ended && bank.health()->needs_restart);
        CHECK(FAILS(Stopped, "", bank.write(add(1))).is_not_executed());
    }

    // A store that fails ends its member after a rollback.
    const auto leases = rsl::Replicated<Leases>::start(marked_founder(1, 1, "leases")).value();
    leases.write(3600000).get();
    Leases::fails_to_commit = true;
    CHECK(!leases.write(3600000).result());
    FAILS(Failed, "the disk is full", leases.ended());
    CHECK(Leases::rollbacks == 1);
}
