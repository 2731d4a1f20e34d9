// RSL_FIELDS takes every correct list, and gives the bytes of a list by hand [V7-60]. near_misses.cc has the wrong ones.
#pragma once

#include <functional>
#include <mutex>

#include "types.h"

namespace listed {

struct ByHand {
    template <class Archive> void serialize_unchecked(Archive& archive) { archive(memo, cents); }
    std::string memo;
    std::int64_t cents = 0;
};

template <class Amount> class Hidden {
    Amount cents = 0;
    std::string memo;
    RSL_FIELDS(memo, cents);

public:
    Hidden() = default;
    Hidden(std::string text, Amount amount) : cents(amount), memo(std::move(text)) {}
    virtual ~Hidden() = default;
};

// Its fields have the names of macros, and of what the macro might have used.
template <class Amount> struct Generic {
    RSL_FIELDS(archive, RSL_SKIP(bits, shared), max)
    std::string archive;
    Amount max = 0;
    unsigned bits : 3;
    fs::path& shared = scratch;
};

struct NoData {
    RSL_FIELDS(RSL_SKIP(lock), memo, RSL_SKIP(cache, limit, tell, slots, bits, shared), cents)
    std::string memo;
    std::int64_t cents = 0;
    mutable std::optional<int> cache = 1;
    const int limit = 5;
    std::mutex lock{};
    std::function<void()> tell{};
    int slots[2]{};
    unsigned bits : 3;
    fs::path& shared = scratch;
};

struct Memo {
    RSL_FIELDS(memo)
    std::string memo;
};
struct Derived : Memo {
    template <class Archive> void serialize_unchecked(Archive& archive) {
        Memo::serialize(archive);
        archive(cents);
    }
    std::int64_t cents = 0;
};
struct InheritsUnchecked : ByHand {};
struct Repeats : ByHand {
    RSL_FIELDS(memo, cents)
};

struct Clear {
    RSL_FIELDS()
};

#define TEN(tens) tens##0, tens##1, tens##2, tens##3, tens##4, tens##5, tens##6, tens##7, tens##8, tens##9
#define HUNDRED TEN(a), TEN(b), TEN(c), TEN(d), TEN(e), TEN(f), TEN(g), TEN(h), TEN(i), TEN(j)
struct Longest {
    RSL_FIELDS(HUNDRED)
    int HUNDRED;
};
#undef HUNDRED
#undef TEN

template <class T> std::string encoded(const T& value) {
    std::string bytes;
    rsl::Codec<T>::encode(value, bytes);
    return bytes;
}

// These are the bytes of a command and of a state in release 2.0.0.
template <class T> bool is_payment(const T& value) {
    return encoded(value) == std::string("\1\1a\2\7\0", 6) && saved(value) == std::string("\1\1a\2\7\x80\0", 7) &&
           digest_of(value) == digest_of(ByHand{"a", 7});
}

}  // namespace listed

inline void field_lists() {
    using namespace listed;
    CHECK(is_payment(ByHand{"a", 7}) && is_payment(Hidden<int>("a", 7)) && is_payment(Generic<int>{"a", 7, 1}));
    CHECK(is_payment(NoData{"a", 7, 1, 5, {}, {}, {}, 1}) && is_payment(Derived{{"a"}, 7}));
    CHECK(is_payment(InheritsUnchecked{{"a", 7}}) && is_payment(Repeats{{"a", 7}}));
    CHECK(is_payment(loaded<Hidden<int>>(saved(ByHand{"a", 7}))));
    Longest longest{};
    longest.j9 = 7;
    CHECK(encoded(longest) == std::string("\x64\7\0", 3));

    // A variant is the number of its alternative, and that value.
    using Command = std::variant<Clear, Memo>;
    CHECK(encoded(Command()) == std::string("\0\0", 2) && encoded(Command(Memo{"a"})) == std::string("\1\1\1a\0", 5));
    CHECK(std::get<Memo>(rsl::Codec<Command>::decode(encoded(Command(Memo{"a"})))).memo == "a");
    CHECK(thrown([] { rsl::Codec<Command>::decode("\2"); }) == "this build does not know alternative 2 of a variant");
}
