// The types for C++ in docs/SERVICES.md [V7-60]. near_misses.cc has those that the compiler refuses.
#pragma once

#include <array>
#include <cmath>
#include <deque>
#include <random>
#include <set>
#include <unordered_map>
#include <unordered_set>

#include "states.h"

template <class T> std::string saved(const T& state) {
    std::stringbuf bytes;
    rsl::detail::NumberWriter<true> writer{&bytes};
    rsl::detail::write_value(state, writer);
    return bytes.str();
}

template <class T> T loaded(const std::string& bytes) {
    std::stringbuf from(bytes);
    T state{};
    rsl::detail::read_value(state, &from);
    CHECK(from.in_avail() <= 0);
    return state;
}

template <class T> std::uint64_t digest_of(const T& state) {
    rsl::detail::Hasher hasher;
    rsl::detail::write_value(state, hasher);
    return hasher.hash;
}

template <class Body> std::string thrown(Body body) {
    try {
        body();
    } catch (const std::exception& error) {
        return error.what();
    }
    return "";
}

template <class T> bool works(const T& value) {
    const T copy = loaded<T>(saved(value));
    return copy == value && digest_of(copy) == digest_of(value);
}

template <int count> struct Limits {
    template <class Archive> void serialize_unchecked(Archive& archive) {
        for (std::size_t at = 0; at < count; ++at) archive(values[at]);
    }
    std::array<int, 12> values{100, 100, 100, 100, 100, 100, 100, 100, 100, 100, 100, 100};
};

struct Tree {
    RSL_FIELDS(children)
    std::map<std::string, Tree> children;
};

struct Link {
    RSL_FIELDS(value, next)
    int value = 0;
    std::unique_ptr<Link> next;
};

enum class Side : char { Left, Right };

struct Drawn {
    RSL_FIELDS(wide, share, text, either, times, tags, nested)
    auto all() const { return std::tie(wide, share, text, either, times, tags, nested); }
    bool operator==(const Drawn& other) const { return all() == other.all(); }

    static Drawn of(std::mt19937_64& random, int depth) {
        Drawn drawn;
        const std::uint64_t high = random(), low = random();
        drawn.wide = static_cast<rsl::detail::Int128>(rsl::detail::Uint128{high} << 32 << 32 | low);
        drawn.wide = random() % 3 == 0 ? 0 : drawn.wide >> random() % (8 * sizeof wide);
        drawn.share = random() % 3 == 0 ? 0 : std::ldexp(static_cast<double>(low >> 11), static_cast<int>(random() % 2200) - 1100);
        for (auto count = random() % 9; count > 0; --count) drawn.text += static_cast<char>(random());
        if (random() % 2 == 0) drawn.either = static_cast<Side>(random() % 2);
        for (auto count = random() % 3; count > 0; --count) drawn.times.emplace_back(random() >> 1);
        for (auto count = random() % 20; count > 0; --count) drawn.tags.insert(std::to_string(random() % 50));
        for (auto count = depth > 0 ? random() % 3 : 0; count > 0; --count) drawn.nested.push_back(of(random, depth - 1));
        return drawn;
    }

    rsl::detail::Int128 wide = 1;
    double share = 1;
    std::string text;
    std::variant<std::monostate, Side> either;
    std::deque<std::chrono::milliseconds> times;
    std::unordered_set<std::string> tags;
    std::vector<Drawn> nested;
};

// A stream that has at most `step` bytes in its buffer.
struct Trickle : std::streambuf {
    Trickle(std::string all, std::size_t most) : bytes(std::move(all)), step(most) { setg(bytes.data(), bytes.data(), bytes.data()); }
    int_type underflow() override {
        const auto left = static_cast<std::size_t>(bytes.data() + bytes.size() - gptr());
        setg(gptr(), gptr(), gptr() + (left < step ? left : step));
        return left == 0 ? traits_type::eof() : traits_type::to_int_type(*gptr());
    }
    std::string bytes;
    std::size_t step;
};

// The bytes that a load gives and the next byte of the stream, or the refusal.
template <class T> std::string outcome(const std::string& bytes, std::size_t step) {
    Trickle from(bytes, step);
    T value;
    const std::string refusal = thrown([&] { rsl::detail::read_value(value, &from); });
    return refusal.empty() ? std::string(value.begin(), value.end()) + std::to_string(from.sgetc()) : refusal;
}

// A text is read in runs, and a deque one number at a time. They agree about sound and damaged bytes, wherever a buffer ends.
inline void runs_of_bytes() {
    std::mt19937 random(1);
    for (int round = 0; round < 3000; ++round) {
        std::string text(random() % (round % 10 == 0 ? 600 : 40), 'x');
        const auto high_of_eight = random() % 9;
        for (char& byte : text) byte = static_cast<char>((random() % 8 < high_of_eight ? 0x80 : 0) + random() % 3);
        std::string bytes = saved(text) + "rest of the state";
        const std::size_t step = round % 2 == 0 ? 1 + random() % 24 : bytes.size();
        CHECK(outcome<std::string>(bytes, step) == text + std::to_string('r'));
        const char damage = "\x00\x01\x02\x80\x81"[random() % 5];
        bytes[random() % bytes.size()] = damage;
        if (round % 7 == 0) bytes.resize(random() % bytes.size());
        CHECK(outcome<std::string>(bytes, step) == outcome<std::deque<char>>(bytes, step));
    }
}

inline void types() {
    using std::tuple;
    CHECK(works(tuple(true, '\xff', INT64_MIN, UINT64_MAX, 0.1f, 0.1 + 0.2, HUGE_VAL, Side::Right, 5ms, rsl::Time(7us))));
    CHECK(works(tuple(~rsl::detail::Uint128{0}, rsl::detail::Int128{-1}, rsl::detail::Int128{1} << 32 << 30)));
    CHECK(std::isnan(loaded<double>(saved(std::nan("")))) && std::signbit(loaded<double>(saved(-0.0))));
    CHECK(works(tuple(std::string("a\0\xff", 3), std::u32string(U"\U0001F600"), std::vector<bool>{false, true}, std::list{2, 1})));
    CHECK(works(tuple(std::set{0, 1}, std::multimap<int, int>{{1, 3}, {1, 2}}, std::array{0, 1}, std::optional(0))));
    CHECK(works(std::unordered_map<std::string, std::variant<int, std::string>>{{"", 0}, {"a", "b"}}));
    CHECK(loaded<Link>(saved(Link{1, std::make_unique<Link>(Link{2, nullptr})})).next->value == 2);
    CHECK(digest_of(std::vector{1, 2}) != digest_of(std::vector{2, 1}));

    // Changes that keep the checkpoints and the digest.
    using Before = tuple<std::int8_t, float, std::vector<int>, std::unordered_set<int>>;
    using After = tuple<std::int64_t, double, std::deque<long>, std::set<int>, std::string>;
    const Before before{-1, 0.1f, {2, 1}, {5, 3, 9, 1}};
    CHECK(digest_of(loaded<After>(saved(before))) == digest_of(before));
    CHECK(digest_of(loaded<Before>(saved(loaded<After>(saved(before))))) == digest_of(before));
    CHECK(thrown([] { loaded<std::int8_t>(saved(300)); }) == "a number does not fit its type in this build");
    CHECK(thrown([] { loaded<Limits<1>>(saved(Limits<2>{})); }) == "this build does not know value 2 of a struct");
    CHECK(std::get<0>(loaded<tuple<int>>(saved(tuple(1, Limits<1>{{0}})))) == 1);

    // A new value keeps its default, and a saved zero does not.
    CHECK(std::get<0>(loaded<tuple<Limits<2>>>(saved(tuple(Limits<1>{{0}})))).values[0] == 0);
    CHECK(std::get<0>(loaded<tuple<Limits<2>>>(saved(tuple(Limits<1>{{0}})))).values[1] == 100);
    CHECK(loaded<Limits<12>>(saved(Limits<11>{{7}})).values == std::array{7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 100});
    CHECK(saved(Limits<3>{{7}}) == std::string("\1\7\x80\x80\x80\0", 6));
    CHECK(loaded<Limits<2>>(std::string("\1\7\0", 3)).values[1] == 0);

    // Bytes are taken a word at a time, and a later build may still widen them.
    std::set<std::uint64_t> of_texts;
    for (std::string text; text.size() < 20; text += text.size() % 3 ? '\0' : '\xff') {
        const std::vector<unsigned char> bytes(text.begin(), text.end());
        CHECK(digest_of(text) == digest_of(std::vector<std::uint64_t>(bytes.begin(), bytes.end())) && of_texts.insert(digest_of(text)).second);
    }
    CHECK(digest_of(std::vector{1, 256}) != digest_of(std::vector{256, 1}));

    runs_of_bytes();

    std::mt19937_64 random(1);
    std::vector<std::uint64_t> digests;
    for (int round = 0; round < 300; ++round) {
        const Drawn drawn = Drawn::of(random, 2);
        CHECK(works(drawn));
        digests.push_back(digest_of(drawn));
    }
    CHECK(std::set(digests.begin(), digests.end()).size() == digests.size());
#ifdef __SIZEOF_INT128__
    // Another process has computed it.
    CHECK(digest_of(digests) == 6284577170073605925U);
#endif
}

// A thread of the library has room for the deepest state, also where threads usually get a small stack, as on Windows.
inline void deepest_state() {
#ifdef __GLIBC__
    pthread_attr_t small;
    CHECK(pthread_attr_init(&small) == 0 && pthread_attr_setstacksize(&small, 1 << 20) == 0 && pthread_setattr_default_np(&small) == 0);
#endif
    const Replica bank = Replica::start(marked_founder(1, 1)).value();
    bank.ready().get();
    const auto save_and_load = [](const Bank&) {
        Tree tree;
        Tree* leaf = &tree;
        for (int depth = 3; depth < rsl::detail::max_depth; depth += 2) leaf = &leaf->children[""];
        CHECK(digest_of(loaded<Tree>(saved(tree))) == digest_of(tree));
        leaf->children[""];
        CHECK(thrown([&tree] { saved(tree); }).find("more than 4096 structs") != std::string::npos && digest_of(tree) != 0);
        return true;
    };
    CHECK(bank.read(save_and_load).get());
}

struct Basket {
    RSL_FIELDS(items)
    std::unordered_set<std::string> items;
};

struct Pantry {
    using Command = Basket;
    using Answer = std::uint64_t;
    Answer apply(const Basket& basket) {
        for (const auto& item : basket.items) ++stock[item];
        return ++baskets;
    }
    RSL_FIELDS(stock, baskets, spare)
    std::map<std::string, int> stock;
    std::uint64_t baskets = 0;
    double spare = 0;
};

// rsl-core/tests/directories/README.md says how the directory was made [V7-61].
inline void copy_kept(const char* name) {
    fs::create_directory(scratch / name);
    fs::copy(fs::path(__FILE__).parent_path() / "../../../rsl-core/tests/directories" / name, scratch / name / "1");
}

inline void open_kept(const char* name) {
    copy_kept(name);
    const auto member = rsl::Replicated<Pantry>::start(founder(1, 1, name)).value();
    member.ready().get();
    Basket basket;
    basket.items.reserve(1000);
    basket.items.insert({"tea", "rice", "salt", "oil"});
    // These keys have no request, so their commands are compared.
    CHECK(member.write_idempotent("saved", "", 1h, basket).get() == 1 && member.write_idempotent("logged", "", 1h, basket).get() == 2);
    FAILS(OtherCommand, "", member.write_idempotent("logged", "", 1h, Basket{{"tea"}}));
    member.checkpoint().get();
    CHECK(member.health()->is_ready && member.read([](const Pantry& pantry) { return pantry.stock.at("tea"); }).get() == 2);
}

inline void kept_directories() {
    open_kept("serialize");
    open_kept("serialize-1.5");
}
