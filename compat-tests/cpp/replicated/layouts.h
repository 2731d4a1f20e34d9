// The names after the state in a checkpoint, and the builds that they refuse [V7-60].
#pragma once

#include "types.h"

// The types of several builds. Each is named after its list.
namespace moved {

struct AB { RSL_FIELDS(a, b) int a = 1, b = 2; };
struct BA { RSL_FIELDS(b, a) int a = 1, b = 2; };
struct XBC { RSL_FIELDS(x, b, c) int x = 1, b = 2, c = 0; };
struct AXSkipsB { RSL_FIELDS(a, x, RSL_SKIP(b)) int a = 1, x = 2, b = 0; };
struct ATextB { RSL_FIELDS(a, text, b) int a = 1, b = 2; std::string text; };

// It holds the fields of its base class, and then an item if it has one.
template <class Base, class Item> struct Unchecked : Base {
    template <class Archive> void serialize_unchecked(Archive& archive) {
        Base::serialize(archive);
        archive(item);
        if (!item) throw std::invalid_argument("it is empty");
    }
    std::optional<Item> item;
};

template <class Leaf> struct Deep {
    RSL_FIELDS(children, leaves)
    std::vector<Deep> children;
    std::map<int, std::unique_ptr<std::variant<int, Leaf>>> leaves;
};

template <class T> rsl::detail::Layout layout() {
    rsl::detail::LayoutBuilder builder;
    const std::size_t state = builder.of_type<T>();
    return builder.finish(state, 0, 0);
}

template <class T> std::string names() { return rsl::detail::encode_layout(layout<T>()); }

template <class Earlier, class Later> std::string upgrade() {
    return thrown([] { rsl::detail::check_saved_layout(names<Earlier>(), layout<Later>()); });
}

template <class T> std::string load(const std::string& bytes) {
    std::stringbuf from(bytes);
    T state;
    return thrown([&] { rsl::detail::read_checkpoint(state, from, layout<T>()); });
}

inline bool has(const std::string& text, const char* words) { return text.find(words) != std::string::npos; }

inline void changes() {
    CHECK(has(upgrade<AB, BA>(), "the checkpoint has `a` at place 1, and moved::BA has it at place 2"));
    CHECK(has(upgrade<ATextB, AB>(), "`b` at place 3") && has(upgrade<AB, AXSkipsB>(), "skips it, and has another field there"));
    CHECK(upgrade<AB, XBC>().empty() && upgrade<XBC, AB>().empty());
    CHECK(has(upgrade<Deep<AB>, Deep<BA>>(), "`a` at place 1") && upgrade<Deep<AB>, Deep<XBC>>().empty());
    CHECK(has(upgrade<Unchecked<AB, AB>, Unchecked<BA, AB>>(), "`a` at place 1"));
    CHECK(has(upgrade<Unchecked<AB, AB>, Unchecked<AB, BA>>(), "`a` at place 1"));

    // The fields of these two would pass as renamed.
    using Either = std::variant<AB, XBC>;
    CHECK(has(upgrade<Either, std::variant<XBC, AB>>(), "moved::AB` at place 1") && upgrade<Either, std::variant<AB, XBC, AB>>().empty());
    CHECK(has(upgrade<AB, Either>(), "another kind of type"));
}

inline void bytes() {
    // docs/spec/files.md has this example.
    const std::string state = saved(AB()), trailer = names<AB>();
    CHECK(trailer == std::string("\2" "\1\3\0\2\0\0\0\0" "\1\2\1a\0\1b\0" "\x11\0\0\0RSLNAME1", 29));
    CHECK(load<AB>(state).empty() && load<XBC>(state + trailer).empty());
    CHECK(has(load<AB>(state + "x"), "does not end") && has(load<AB>(state + "x" + trailer), "does not end"));

    // The moved field is the reason, although the state is unreadable too.
    const std::string large = saved(AB{1, 1000});
    CHECK(has(load<ATextB>(large), "were not written by") && has(load<ATextB>(large + trailer), "`b` at place 2"));

    // A load of the program's own reads a checkpoint with the codec.
    CHECK(rsl::Codec<AB>::decode(large + trailer).b == 1000);
    CHECK(has(thrown([&] { rsl::Codec<BA>::decode(state + trailer); }), "`a` at place 1"));

    // No damage to the numbers passes, and no other one harms the process.
    for (std::size_t at = 0; at < trailer.size(); ++at) {
        for (const char damage : {'\x00', '\x03', '\x7f', '\xff'}) {
            std::string damaged = trailer;
            damaged[at] = damage;
            const std::string why = load<AB>(state + damaged);
            const bool is_name = trailer[at] == 'a' || trailer[at] == 'b';
            if (damage == '\x7f' && !is_name) CHECK(has(why, at < 21 ? "are damaged" : "does not end"));
        }
    }
    CHECK(has(load<AB>(std::string(3 << 20, '\0') + std::string("\0\0\x20\0RSLNAME1", 12)), "are damaged"));
    rsl::detail::Layout huge = layout<AB>();
    huge[1].places[0].name.resize(rsl::detail::max_layout_size);
    CHECK(has(thrown([&] { rsl::detail::encode_layout(huge); }), "more than 1 MiB"));

    // The names are found wherever a block of the stream ends.
    for (const std::size_t short_of_block : {0u, 12u, 20u, 50u, 70u}) {
        const std::string checkpoint = saved(ATextB{1, 2, std::string(2 * rsl::detail::max_layout_size - short_of_block, 'x')}) + names<ATextB>();
        CHECK(load<ATextB>(checkpoint).empty() && has(load<AB>(checkpoint), "`b` at place 3"));
    }
}

// One state plays several builds, because each further state takes seconds to compile.
enum class Swap { None, InState, InCommand, InAnswer };
inline std::atomic<Swap> swap;

template <Swap where> struct Pair {
    template <class Archive> void serialize_unchecked(Archive& archive) { swap == where ? archive(other) : archive(usual); }
    AB usual;
    BA other;
};

struct Service {
    using Command = std::variant<std::monostate, Pair<Swap::InCommand>>;
    using Answer = std::optional<Pair<Swap::InAnswer>>;
    Answer apply(const Command& command) {
        sums.usual.a += std::get<1>(command).usual.a;
        sums.usual.b += std::get<1>(command).usual.b;
        return std::nullopt;
    }
    RSL_FIELDS(sums)
    Pair<Swap::InState> sums;
};

inline rsl::Result<rsl::Replicated<Service>> start(Swap build, const char* directory) {
    swap = build;
    return rsl::Replicated<Service>::start(founder(1, 1, directory));
}

inline void write_directory(const char* directory) {
    rsl::init_directory(scratch / directory / "1").value();
    const auto member = start(Swap::None, directory).value();
    member.write(Pair<Swap::InCommand>{{5000, 15}, {}}).get();
    member.checkpoint().get();
    member.write(Pair<Swap::InCommand>{{900, 3}, {}}).get();
}

// The whole log is still there, so a member could also start without the checkpoint, and would then misread the commands.
inline void starts(const char* directory) {
    for (const Swap build : {Swap::InState, Swap::InCommand, Swap::InAnswer}) FAILS(Failed, "`a` at place 1", start(build, directory));
    const AB sums = start(Swap::None, directory).value().read([](const Service& service) { return service.sums.usual; }).get();
    CHECK(sums.a == 5901 && sums.b == 20);
}

}  // namespace moved

inline void layouts() {
    moved::changes();
    moved::bytes();
    moved::write_directory("data");
    moved::starts("data");
    copy_kept("field-names");
    moved::starts("field-names");
}
