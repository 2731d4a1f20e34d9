// The start refuses a serialize that leaves out a field, and takes every correct one [V7-60].
#pragma once

#include <any>
#include <functional>
#include <mutex>

#include "types.h"

#define LISTS(...) \
    template <class Archive> void serialize([[maybe_unused]] Archive& archive) { __VA_ARGS__; }

namespace forgetful {

struct Pay {
    LISTS(archive(memo))
    std::string memo;
    std::int64_t cents = 0;
};

template <class T> struct Holds {
    LISTS(archive(value))
    T value;
};

template <class Taken, class Given> struct Service {
    using Command = Taken;
    using Answer = Given;
    Answer apply(const Command&) { return Answer(); }
    LISTS()
};

// Only its factory gives it a limit, without which serialize throws.
struct Purse {
    using Command = std::uint64_t;
    using Answer = void;
    void apply(Command more) { sum += more; }
    LISTS(archive(limit.value()); if (is_marked) rsl::skip(archive, sum))
    static inline bool is_marked = false;
    std::optional<int> limit;
    std::uint64_t sum = 0;
};

struct Versioned {
    using Command = std::uint64_t;
    using Answer = void;
    void apply(Command) { ++count; }
    void use_set_version(std::uint32_t version) { set_version = version; }
    LISTS(if (lists_count) archive(count))
    static inline bool lists_count = true;
    std::uint32_t set_version = 0, count = 0;
};

struct Own : Holds<Pay> {};

// The mistakes.
struct Twice { LISTS(archive & a & a) int a, b; };
struct InPadding { LISTS(archive(wide, last)) std::int64_t wide; bool flag; std::int32_t last; };
struct AfterArray { LISTS(for (int& one : slots) archive(one)) int slots[3]; int sum; };
struct OfArray { LISTS(archive(sum)) int slots[2][2]; int sum; };
struct OfBits { LISTS(archive(sum)) int sum; unsigned : 2; unsigned bits : 3; };
struct OfStruct { LISTS(archive(first)) std::optional<int> first; Link link; };
struct BesideLock { LISTS(archive(first)) std::variant<int, std::string> first; std::mutex lock; std::unique_ptr<int> last; };
struct Recursive { LISTS(archive(children)) std::vector<Recursive> children; rsl::Time since; };
struct HalfMarked { LISTS(rsl::skip(archive, a)) int a, b; };
struct Longest { LISTS(archive(a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p, q, r, s, t, u, v, w, x, y, z, A, B, C, D, E))
    int a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p, q, r, s, t, u, v, w, x, y, z, A, B, C, D, E, F; };

// The correct ones, whose fields can be counted.
struct Marked { LISTS(archive(a); rsl::skip(archive, cache, slots); archive(b)) int a; std::string cache; int slots[2]; int b; };
struct Unmarked { LISTS(archive(a, b)) int a, b; };
struct MarkedBits { LISTS(archive(a); rsl::skip(archive, bits)) int a; unsigned bits : 3; };
struct CopiedBits { LISTS(unsigned copy = bits; archive(copy); bits = copy & 7) unsigned bits : 3; };
struct Aligned { LISTS(archive(b, a)) char a; alignas(64) char b; };
struct NoData {
    LISTS(archive(a))
    int a;
    mutable std::optional<int> cache;
    const int limit = 5;
    const bool& shared = Purse::is_marked;
    volatile unsigned signal : 1;
    std::mutex lock;
    std::atomic<int> reads;
    std::function<void()> tell;
    std::shared_ptr<int> log;
    const char* name;
    std::less<int> order;
};
struct Incomplete;
struct Shape { LISTS() virtual ~Shape() = default; };
struct HoldsNoData {
    LISTS(archive(a))
    int a;
    std::unique_ptr<std::mutex> lock;
    std::unique_ptr<Shape> shape;
    std::vector<std::function<void()>> listeners;
    std::map<int, Pay*> index;
    std::optional<std::pair<int, const char*>> name;
    std::variant<int, std::tuple<int, void*>> either;
    std::array<Incomplete*, 2> sides;
};
struct Nest : std::vector<Nest> {};
static_assert(!rsl::detail::is_value<std::unique_ptr<Incomplete>>() && rsl::detail::is_data<Nest>);
static_assert(rsl::detail::is_data<std::map<std::string, std::vector<std::variant<std::monostate, std::array<Pay, 2>, std::unique_ptr<Pay>>>>>);
struct Appends { LISTS(archive(pay, pay.cents)) Pay pay; };
struct Refuses { LISTS(archive(a); if (a == 0) throw std::invalid_argument("empty"); archive(b)) int a, b; };
struct Huge { LISTS(archive(bytes[0])) char bytes[32 << 20]; };

// Those whose fields cannot be counted. Each would be a compile error in a structured binding of the wrong length.
struct Explicit { explicit Explicit(int) {} };
struct Greedy { template <class T> Greedy(T) {} };
struct Picky { template <class T, std::enable_if_t<std::is_convertible_v<T, int>, int> = 0> Picky(T) {} };
struct Locked { std::mutex lock; int reads; };
struct Derived : Unmarked { LISTS(archive(a, b, c)) int c; };
struct OfLocked : Locked { LISTS(archive(c)) int c; };
struct OfOptional : std::optional<int> { LISTS(archive(c)) int c; };
struct WithUnion { LISTS(archive(kind, whole)) int kind; union { int whole; float part; }; };
struct WithAnonymous { LISTS(archive(kind, a, b)) int kind; __extension__ struct { int a, b; }; };
struct WithReference { LISTS(archive(a)) int a; bool& shared = Purse::is_marked; };
struct WithExplicit { LISTS(archive(a)) int a; Explicit b{1}; };
struct WithExplicits { LISTS(archive(a)) int a; Explicit b[2]{Explicit(1), Explicit(2)}; };
struct WithGreedy { LISTS(archive(a)) int a; Greedy b{1}; };
struct WithPicky { LISTS(archive(a)) int a; Picky b{1}; };
struct WithAny { LISTS(archive(a)) int a; std::any b; };
struct WithConstructor { WithConstructor() : a(1) {} LISTS(archive(a)) int a; };
class WithPrivate { int a = 0; public: LISTS(archive(a)) };
struct TooLong { LISTS() int a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p, q, r, s, t, u, v, w, x, y, z, A, B, C, D, E, F, G; };

template <class S> std::string of_service() {
    return thrown([] { rsl::detail::refuse_omissions<S>(rsl::detail::Construct<S>()); });
}

template <class T> std::string of_type() {
    rsl::detail::Omissions omissions;
    omissions.in_encoded<T>();
    return thrown([&] { omissions.refuse(); });
}

inline bool has(const std::string& text, const char* words) { return text.find(words) != std::string::npos; }

template <class T> void passes(bool is_counted) {
    check((rsl::detail::count_fields<T>() > 0) == is_counted, ("the count of " + rsl::detail::name_of_type<T>()).c_str(), __FILE__, __LINE__);
    check(of_type<T>().empty(), of_type<T>().c_str(), __FILE__, __LINE__);
}
template <class... Types> void pass_counted() { (passes<Types>(true), ...); }
template <class... Types> void pass_uncounted() { (passes<Types>(false), ...); }
template <class... Types> bool reach_pay() { return (has(of_type<Holds<Types>>(), "forgetful::Pay leaves out field 2 of 2") && ...); }

}  // namespace forgetful

#undef LISTS

template <> struct rsl::Codec<forgetful::Own> {
    static void encode(const forgetful::Own&, std::string&) {}
    static forgetful::Own decode(std::string_view) { return {}; }
};

inline void omissions() {
    using namespace forgetful;
    const auto make = [] { return Purse{5}; };
    const rsl::Error error = FAILS(Invalid, "serialize of forgetful::Purse leaves out field 2 of 2 (", rsl::Replicated<Purse>::start(founder(1, 1), make));
    CHECK(has(error.what(), "rsl::skip(archive, field)") && fs::is_empty(scratch));
    THROWS(Invalid, "forgetful::Purse leaves out", rsl::TestSet<Purse>(1, {}, make));
    Purse::is_marked = true;
    rsl::Replicated<Purse>::start(founder(1, 1), make).value().write(1).get();

    CHECK(has(of_service<Service<Pay, void>>(), "Pay leaves out") && has(of_service<Service<std::string, std::optional<Pay>>>(), "Pay leaves out"));
    CHECK(of_service<Service<Own, Own>>().empty() && of_service<Versioned>().empty());
    Versioned::lists_count = false;
    CHECK(has(of_service<Versioned>(), "Versioned leaves out field 2 of 2"));

    CHECK(reach_pay<Pay, std::vector<Pay>, std::map<int, std::list<Pay>>, std::optional<Pay>, std::unique_ptr<Pay>, std::variant<int, Pay>,
                    std::tuple<int, Pay>, std::array<Pay, 2>, Own>());
    CHECK(has(of_type<Twice>(), "field 2 of 2 (int). If such") && has(of_type<InPadding>(), "field 2 of 3 (bool). If such"));
    CHECK(has(of_type<AfterArray>(), "field 2 of 2") && has(of_type<OfArray>(), "field 1 of 2") && has(of_type<OfBits>(), "field 2 of 2"));
    CHECK(has(of_type<OfStruct>(), "field 2 of 2") && has(of_type<BesideLock>(), "field 3 of 3") && has(of_type<Recursive>(), "field 2 of 2"));
    CHECK(has(of_type<HalfMarked>(), "field 2 of 2") && has(of_type<Longest>(), "field 32 of 32"));
    const std::string both = of_type<Holds<std::pair<Twice, Pay>>>();
    CHECK(has(both, "Twice leaves out") && has(both, "Pay leaves out"));

    pass_counted<Marked, MarkedBits, CopiedBits, Aligned, NoData, HoldsNoData, Appends, Refuses, Huge, Tree, Link, Drawn, Limits<3>>();
    pass_uncounted<Derived, OfLocked, OfOptional, WithUnion, WithAnonymous, WithReference, WithExplicit, WithGreedy, WithPicky, WithAny,
                   WithExplicits, WithConstructor, WithPrivate, TooLong>();
    CHECK(saved(Marked{1, "cache", {}, 2}) == saved(Unmarked{1, 2}) && digest_of(Marked{1, "cache", {}, 2}) == digest_of(Unmarked{1, 2}));
}
