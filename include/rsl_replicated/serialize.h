// Saves, loads and hashes a struct that lists its values. A part of rsl_replicated.h.
//
// A state, a command or an answer can list its values with RSL_FIELDS, or else with serialize_unchecked (field_list.h).
//
// A state without load then gets save, load and a digest, and any other type gets a Codec. A value is a number, an enum, a time, a
// standard container, pair, tuple, optional, variant or unique_ptr of values, or lists values itself. Numbers are exact. A later build may
// only append values, enumerators and alternatives. Give a new value the default zero or empty, because that is
// what it gets in an old command. docs/SERVICES.md has the details.
//
// Logs and checkpoints hold these bytes, so they may never change. A change of the digest needs a new digest_scheme.
#ifndef RSL_REPLICATED_SERIALIZE_H_
#define RSL_REPLICATED_SERIALIZE_H_

#include <cstddef>
#include <cstdint>
#include <cstring>
#include <deque>
#include <limits>
#include <list>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <stdexcept>
#include <streambuf>
#include <string>
#include <string_view>
#include <tuple>
#include <type_traits>
#include <unordered_map>
#include <unordered_set>
#include <utility>
#include <variant>
#include <vector>

#include "errors.h"
#include "field_list.h"

namespace rsl {

namespace detail {

// Calls a function for each value of a struct, with its number from 1.
template <class Function> struct Archive {
    template <class... Values> Archive& operator()(Values&... values) {
        (each(++count, values), ...);
        return *this;
    }
    template <class Value> Archive& operator&(Value& value) { return (*this)(value); }
    Function each;
    std::uint64_t count;
};

struct Ignore {
    template <class Value> void operator()(std::uint64_t, Value&) const {}
};

template <class T> using Serializes = decltype(Access::result(lvalue<T>(), lvalue<Archive<Ignore>>()));
template <class T> using SerializesUnchecked = decltype(lvalue<T>().serialize_unchecked(lvalue<Archive<Ignore>>()));
// It includes the types that each_value refuses, so that they get its reasons.
template <class T> inline constexpr bool lists_values = compiles<void, Serializes, T> || compiles<void, SerializesUnchecked, T>;

template <class Class> Class* class_with_macro(ListedBy<Class*>);
template <class Class, class Member> Class* class_of(Member Class::*);
template <class T> using HasMacro = decltype(class_with_macro(std::declval<Serializes<T>>()));
template <class T> using DeclaresMacro = std::enable_if_t<std::is_same_v<HasMacro<T>, T*>>;
template <class T> using UncheckedMember = decltype(&T::template serialize_unchecked<Archive<Ignore>>);
template <class T> using DeclaresUnchecked = std::enable_if_t<std::is_same_v<decltype(class_of(UncheckedMember<T>())), T*>>;
// An inherited serialize_unchecked counts only without a serialize, which may list further fields.
template <class T> inline constexpr bool is_unchecked =
    compiles<void, SerializesUnchecked, T> && (!compiles<void, Serializes, T> || compiles<void, DeclaresUnchecked, T>);

template <class T> using IsOptional = std::enable_if_t<std::is_same_v<T, std::optional<typename T::value_type>>>;
template <class T> using IsTimePoint = decltype(lvalue<T>().time_since_epoch());
template <class T> using IsDuration = typename T::period;
template <class T> using IsMap = typename T::mapped_type;
template <class T> using IsUnordered = typename T::hasher;
// A comparator with a state is not saved. The order then counts in the digest, so that a proof notices its loss.
template <class T> using HasFixedOrder = std::enable_if_t<std::is_empty_v<typename T::key_compare>>;
template <class T> using IsVariant = decltype(std::variant_size<T>::value);
template <class T> using IsOwner = std::enable_if_t<std::is_same_v<T, std::unique_ptr<typename T::element_type>>>;
template <class T> using IsContainer = decltype(lvalue<T>().insert(lvalue<T>().end(), std::declval<typename T::value_type>()));

// The size of the standard container that a class is, or derives from.
template <class Container> using Size = std::integral_constant<std::size_t, sizeof(Container)>;
template <class... Parts> Size<std::basic_string<Parts...>> standard_size(const std::basic_string<Parts...>*);
template <class... Parts> Size<std::vector<Parts...>> standard_size(const std::vector<Parts...>*);
template <class... Parts> Size<std::deque<Parts...>> standard_size(const std::deque<Parts...>*);
template <class... Parts> Size<std::list<Parts...>> standard_size(const std::list<Parts...>*);
template <class... Parts> Size<std::set<Parts...>> standard_size(const std::set<Parts...>*);
template <class... Parts> Size<std::multiset<Parts...>> standard_size(const std::multiset<Parts...>*);
template <class... Parts> Size<std::map<Parts...>> standard_size(const std::map<Parts...>*);
template <class... Parts> Size<std::multimap<Parts...>> standard_size(const std::multimap<Parts...>*);
template <class... Parts> Size<std::unordered_set<Parts...>> standard_size(const std::unordered_set<Parts...>*);
template <class... Parts> Size<std::unordered_multiset<Parts...>> standard_size(const std::unordered_multiset<Parts...>*);
template <class... Parts> Size<std::unordered_map<Parts...>> standard_size(const std::unordered_map<Parts...>*);
template <class... Parts> Size<std::unordered_multimap<Parts...>> standard_size(const std::unordered_multimap<Parts...>*);
template <class T> using ExtendsContainer = std::enable_if_t<decltype(standard_size(static_cast<T*>(nullptr)))::value != sizeof(T)>;

#ifdef __SIZEOF_INT128__
__extension__ typedef __int128 Int128;
__extension__ typedef unsigned __int128 Uint128;
#else
using Int128 = std::int64_t;
using Uint128 = std::uint64_t;
#endif

template <class T> inline constexpr bool is_struct = lists_values<T> || compiles<void, IsTuple, T> || std::is_same_v<T, std::monostate>;
template <class T> inline constexpr bool is_number = std::is_arithmetic_v<T> || std::is_enum_v<T> || compiles<void, IsDuration, T> ||
    std::is_same_v<T, Int128> || std::is_same_v<T, Uint128>;
template <class T> inline constexpr bool may_be_absent = compiles<void, IsOptional, T> || compiles<void, IsOwner, T>;

// A log may also hold digests of scheme 0, which are not comparable with these.
inline constexpr std::uint32_t digest_scheme = 2;
// The most structs and pairs that are saved inside each other. The stack of a callback has room for them.
inline constexpr int max_depth = 4096;

// serialize is not const, because it also loads.
template <class T, class Function> void each_value(const T& whole, Function each) {
    [[maybe_unused]] Archive<Function> archive{each, 0};
    if constexpr (compiles<void, DeclaresMacro, T>) {
        static_assert(!is_unchecked<T>, "rsl: a type has either RSL_FIELDS or serialize_unchecked");
        Access::list(const_cast<T&>(whole), archive);
    } else if constexpr (is_unchecked<T>) {
        const_cast<T&>(whole).serialize_unchecked(archive);
    } else if constexpr (compiles<void, Serializes, T>) {
        static_assert(!compiles<void, HasMacro, T>,
                      "rsl: a type only inherits RSL_FIELDS, which would miss its own fields. If it has none, repeat the macro in it. Otherwise write: "
                      "template <class Archive> void serialize_unchecked(Archive& archive) { Base::serialize(archive); archive(own, fields); }");
        static_assert(compiles<void, HasMacro, T>,
                      "rsl: replace serialize by RSL_FIELDS(first, second, RSL_SKIP(no_data)), in the same order, which keeps the bytes. If the macro "
                      "cannot take the type, as with a base class or a conditional field, rename serialize to serialize_unchecked");
    } else if constexpr (compiles<void, IsTuple, T>) {
        std::apply(archive, const_cast<T&>(whole));
    }
}

// A number as it is saved. Only one that does not fit into 64 bits is wide.
struct Bits {
    bool is_zero() const { return low == 0 && !is_wide; }
    std::uint64_t low = 0, high = 0;
    bool is_wide = false;
};

inline Bits bits_of_wide(Uint128 number) {
    const auto high = static_cast<std::uint64_t>(number >> 32 >> 32);
    return {static_cast<std::uint64_t>(number), high, high != 0};
}

template <class T> Bits bits_of(T number) {
    static_assert(!std::is_same_v<T, long double>, "rsl: a long double differs between platforms");
    if constexpr (compiles<void, IsTimePoint, T>) {
        return bits_of(number.time_since_epoch());
    } else if constexpr (compiles<void, IsDuration, T>) {
        return bits_of(number.count());
    } else if constexpr (std::is_floating_point_v<T>) {
        // Processors differ in the bits of a NaN.
        const bool is_nan = !(number <= 0 || number > 0);
        const double narrow = is_nan ? std::numeric_limits<double>::quiet_NaN() : static_cast<double>(number);
        if constexpr (sizeof(T) > sizeof narrow) {
            Uint128 all = 0;
            std::memcpy(&all, &number, sizeof all);
            if (static_cast<T>(narrow) < number || static_cast<T>(narrow) > number) return {bits_of_wide(all).low, bits_of_wide(all).high, true};
        }
        Bits bits;
        std::memcpy(&bits.low, &narrow, sizeof narrow);
        return bits;
    } else if constexpr (std::is_same_v<T, char>) {
        return {static_cast<unsigned char>(number)};
    } else if constexpr (sizeof(T) > sizeof(std::uint64_t)) {
        return bits_of_wide(static_cast<Uint128>(number));
    } else {
        return {static_cast<std::uint64_t>(number)};
    }
}

template <class T> T number_of(Bits bits) {
    [[maybe_unused]] const Uint128 all = Uint128{bits.high} << 32 << 32 | bits.low;
    if constexpr (compiles<void, IsTimePoint, T>) {
        return T(number_of<typename T::duration>(bits));
    } else if constexpr (compiles<void, IsDuration, T>) {
        return T(number_of<typename T::rep>(bits));
    } else if constexpr (std::is_floating_point_v<T>) {
        double narrow = 0;
        std::memcpy(&narrow, &bits.low, sizeof narrow);
        T number = static_cast<T>(narrow);
        if constexpr (sizeof(T) > sizeof narrow) {
            if (bits.is_wide) std::memcpy(&number, &all, sizeof all);
        }
        return number;
    } else if constexpr (sizeof(T) > sizeof(std::uint64_t)) {
        return static_cast<T>(all);
    } else {
        return static_cast<T>(bits.low);
    }
}

// Whether a value is left out, because it is zero or empty. A struct in a state has to say which values its build has known.
template <bool keeps_structs, class T> bool is_blank(const T& value) {
    if constexpr (is_struct<T>) {
        bool all = !(keeps_structs && lists_values<T>);
        each_value(value, [&all](std::uint64_t, const auto& one) { all = all && is_blank<keeps_structs>(one); });
        return all;
    } else if constexpr (is_number<T>) {
        return bits_of(value).is_zero();
    } else if constexpr (may_be_absent<T>) {
        static_assert(!std::is_polymorphic_v<std::decay_t<decltype(*value)>> || compiles<void, IsOptional, T>,
                      "rsl: a save would lose the derived part of an object. Use a std::variant of the derived types");
        return !value;
    } else if constexpr (compiles<void, IsContainer, T>) {
        static_assert(!compiles<void, ExtendsContainer, T>,
                      "rsl: a save would lose the fields that a class adds to a container. Hold the plain container, and list those fields beside it");
        return value.empty();
    } else {
        static_assert(compiles<void, IsVariant, T>,
                      "rsl: a value needs the member RSL_FIELDS(first, second). Or use a type from docs/SERVICES.md#types-in-c");
        return false;
    }
}

inline std::uint64_t mix(std::uint64_t one, std::uint64_t other) {
    const std::uint64_t sum = (((one << 23 | one >> 41) ^ other) + 0x9E3779B97F4A7C15) * 0xBF58476D1CE4E5B9;
    const std::uint64_t again = (sum ^ sum >> 31) * 0x94D049BB133111EB;
    return again ^ again >> 29;
}

// Takes the numbers of a value for its digest.
struct Hasher {
    static constexpr bool is_state = false;
    void operator()(std::uint64_t number) { hash = (((hash << 29 | hash >> 35) ^ number) + 1) * 0x94D049BB133111EB; }
    void wide(Bits bits) { hash = mix(mix(hash, bits.low), bits.high); }
    // The digest leaves out what is too deep to be saved.
    void too_deep() const {}
    int depth = 0;
    std::uint64_t hash = 0;
};

template <class T> using HasBytes = std::enable_if_t<
    std::is_same_v<decltype(lvalue<const T>().data()), const char*> || std::is_same_v<decltype(lvalue<const T>().data()), const unsigned char*> ||
    std::is_same_v<decltype(lvalue<const T>().data()), const std::byte*>>;

// Another container with data() need not list its items in that order.
template <class T> inline constexpr bool is_byte_array = std::is_same_v<T, std::string> || std::is_same_v<T, std::vector<char>> ||
    std::is_same_v<T, std::vector<unsigned char>> || std::is_same_v<T, std::vector<std::byte>>;

// Takes up to eight numbers below 256 as one, so that texts and bytes are quick. The result depends on the numbers, and not on their type.
template <class T> void hash_numbers(const T& numbers, Hasher& hasher) {
    // Two hashes take turns, so that their multiplications overlap.
    Hasher one, other;
    const auto take = [&](std::uint64_t word) {
        one(word);
        std::swap(one.hash, other.hash);
    };
    auto next = numbers.begin();
    if constexpr (compiles<void, HasBytes, T>) {
        // All supported processors are little-endian.
        for (std::uint64_t word = 0; numbers.end() - next >= 8; next += 8) {
            std::memcpy(&word, &*next, 8);
            take(word + 64);
        }
    }
    std::uint64_t word = 0, filled = 0;
    const auto flush = [&] {
        if (filled > 0) take(word + filled);
        word = filled = 0;
    };
    for (; next != numbers.end(); ++next) {
        const Bits bits = bits_of<typename T::value_type>(*next);
        if (bits.is_wide || bits.low > 255) {
            flush();
            take(bits.is_wide ? mix(bits.low, bits.high) : bits.low);
        } else {
            word |= bits.low << filled;
            filled += 8;
            if (filled == 64) flush();
        }
    }
    flush();
    hasher(mix(one.hash, other.hash));
}

// Takes the numbers of a value for a stream: seven bits in each byte, the lowest ones first.
template <bool of_state> struct NumberWriter {
    static constexpr bool is_state = of_state;
    void operator()(std::uint64_t number) const {
        for (; number >= 0x80; number >>= 7) into->sputc(static_cast<char>(number | 0x80));
        into->sputc(static_cast<char>(number));
    }
    // Writes each byte as a number. Those below 128 stand for themselves, so most texts are copied in runs.
    void text(const void* first, std::size_t count) const {
        const char* next = static_cast<const char*>(first);
        for (const char* const end = next + count; next != end;) {
            const char* const run = next;
            for (std::uint64_t word = 0; end - next >= 8; next += 8) {
                std::memcpy(&word, next, 8);
                if ((word & 0x8080808080808080) != 0) break;
            }
            if (next != run) into->sputn(run, next - run);
            for (int left = 8; left > 0 && next != end; --left) (*this)(static_cast<unsigned char>(*next++));
        }
    }
    // Writes the first bytes of a number, each of which announces another one.
    void begin(std::uint64_t number, std::uint64_t bytes) const {
        for (; bytes > 0; --bytes, number >>= 7) into->sputc(static_cast<char>(number | 0x80));
    }
    // The lower half always takes ten bytes, so a reader of 64 bits refuses the number instead of cutting it.
    void wide(Bits bits) const {
        begin(bits.low, 10);
        (*this)(bits.high);
    }
    [[noreturn]] void too_deep() const {
        throw std::length_error("RSL_FIELDS cannot save more than " + std::to_string(max_depth) +
                                " structs inside each other: keep the nodes in a map, and let them name each other by key");
    }
    std::streambuf* into;
    int depth = 0;
};

struct Number {
    Bits bits;
    std::uint64_t bytes = 0;
};

inline Number read_number(std::streambuf& from, bool may_be_wide = false) {
    Number number;
    for (int shift = 0, byte = 0; shift < 64 && (byte = from.sbumpc()) != std::char_traits<char>::eof(); shift += 7) {
        number.bits.low |= static_cast<std::uint64_t>(byte & 0x7f) << shift;
        ++number.bytes;
        if (byte < 0x80) return number;
    }
    if (number.bytes < 10 || !may_be_wide) throw std::invalid_argument("the bytes were not written by RSL_FIELDS");
    return {{number.bits.low, read_number(from).bits.low, true}, number.bytes};
}

template <class T, class Sink> void write_value(const T& value, Sink& sink);

// A struct is the number and the bytes of each value that is not blank, and then a zero. In a state, the length of that zero tells how many
// blank values have followed: none for two bytes, and up to eight. A zero of one byte, as in old checkpoints, does not tell.
template <class T, class Sink> void write_struct(const T& value, Sink& sink) {
    if (sink.depth == max_depth) return sink.too_deep();
    ++sink.depth;
    std::uint64_t count = 0, last = 0, forced = 0;
    const auto write = [&](std::uint64_t number, const auto& one) {
        count = number;
        if (forced == 0 ? is_blank<Sink::is_state>(one) : number != forced) return;
        sink(last = number);
        write_value(one, sink);
    };
    each_value(value, write);
    if constexpr (Sink::is_state && lists_values<T>) {
        if (count - last > 8) {
            forced = count - 8;
            each_value(value, write);
        }
        sink.begin(0, 1 + count - last);
    }
    sink(0);
    --sink.depth;
}

template <class T, class Sink> void write_value(const T& value, Sink& sink) {
    // It has the assertions about the type.
    static_cast<void>(&is_blank<Sink::is_state, T>);
    if constexpr (is_struct<T>) {
        write_struct(value, sink);
    } else if constexpr (is_number<T>) {
        const Bits bits = bits_of(value);
        bits.is_wide ? sink.wide(bits) : sink(bits.low);
    } else if constexpr (may_be_absent<T>) {
        sink(static_cast<bool>(value));
        if (value) write_value(*value, sink);
    } else if constexpr (compiles<void, IsVariant, T>) {
        sink(value.index());
        std::visit([&sink](const auto& one) { write_value(one, sink); }, value);
    } else if constexpr ((compiles<void, HasFixedOrder, T> || compiles<void, IsUnordered, T>) && std::is_same_v<Sink, Hasher>) {
        std::uint64_t sum = 0;
        for (const auto& item : value) {
            Hasher one{sink.depth};
            write_value(item, one);
            sum += mix(1, one.hash);
        }
        sink(sum);
    } else if constexpr (is_number<typename T::value_type> && std::is_same_v<Sink, Hasher>) {
        sink(value.size());
        hash_numbers(value, sink);
    } else if constexpr (is_byte_array<T>) {
        sink(value.size());
        sink.text(value.data(), value.size());
    } else {
        sink(value.size());
        for (const typename T::value_type& item : value) write_value(item, sink);
    }
}

template <class T> void read_value(T& value, std::streambuf* from);

// `next` is the first number in its bytes.
template <class T> void read_struct(T& value, Number next, std::streambuf* from) {
    std::uint64_t last = 0;
    each_value(value, [&next, &last, from](std::uint64_t number, auto& one) {
        // A value that the writer has not known keeps its default.
        if (next.bits.low == 0 && next.bytes > 1 && number > last + next.bytes - 2) return;
        const bool is_written = number == next.bits.low;
        read_value(one, is_written ? from : nullptr);
        if (!is_written) return;
        last = number;
        next = read_number(*from);
    });
    // A later build may have appended structs whose values are all blank.
    for (; next.bits.low != 0; next = read_number(*from)) {
        const Number first = read_number(*from, true);
        if (first.bits.is_zero() && first.bytes > 1) continue;
        throw std::invalid_argument("this build does not know value " + std::to_string(next.bits.low) + " of a struct");
    }
}

template <std::size_t index = 0, class T> void read_variant(T& value, std::uint64_t wanted, std::streambuf* from) {
    if constexpr (index < std::variant_size_v<T>) {
        index == wanted ? read_value(value.template emplace<index>(), from) : read_variant<index + 1>(value, wanted, from);
    } else {
        throw std::invalid_argument("this build does not know alternative " + std::to_string(wanted) + " of a variant");
    }
}

// The bytes that a stream has in its buffer. Only a derived class may name these members.
struct Buffered : std::streambuf {
    static const char* begin(std::streambuf& from) { return (from.*&Buffered::gptr)(); }
    static const char* end(std::streambuf& from) { return (from.*&Buffered::egptr)(); }
    static void skip(std::streambuf& from, std::ptrdiff_t count) { (from.*&Buffered::gbump)(static_cast<int>(count)); }
};

// Decodes up to `count` bytes from the stream's buffer, and returns their number. NumberWriter::text writes a byte below 128 as itself,
// and any other as itself and a 1. This stops before every other form, so that read_value decides about it.
inline std::size_t decode_buffered(std::streambuf& from, unsigned char* into, std::size_t count) {
    const char* const first = Buffered::begin(from);
    const char* const end = Buffered::end(from);
    const char* next = first;
    std::size_t length = 0;
    for (std::uint64_t word = 0; count - length >= 8 && end - next > 8;) {
        std::memcpy(&word, next, 8);
        const std::uint64_t high = (word & 0x8080808080808080) >> 7;
        if (high == 0) {
            std::memcpy(into + length, &word, 8);
            length += 8;
            next += 8;
            continue;
        }
        // The 1 after the last byte lies outside the word.
        const std::uint64_t ones = high << 8, last_is_high = high >> 56;
        if ((word & (ones * 0xFF)) != ones || (last_is_high & (next[8] != 1 ? 1U : 0U)) != 0) break;
        // A 1 is overwritten by the next byte. A branch would be unpredictable.
        for (std::uint64_t rest = word, kept = ones ^ 0x0101010101010101, left = 8; left > 0; --left, rest >>= 8, kept >>= 8) {
            into[length] = static_cast<unsigned char>(rest);
            length += static_cast<std::size_t>(kept & 1);
        }
        next += 8 + last_is_high;
    }
    for (; length < count && end - next >= 2; ++length) {
        const auto byte = static_cast<unsigned char>(next[0]);
        if (byte >= 0x80 && next[1] != 1) break;
        into[length] = byte;
        next += 1 + (byte >> 7);
    }
    Buffered::skip(from, next - first);
    return length;
}

// Reads a text or bytes in runs, because inserting each item on its own is several times slower.
template <class T> void read_bytes(T& value, std::uint64_t count, std::streambuf* from) {
    typename T::value_type run[256];
    for (value.clear(); count > 0;) {
        const std::size_t wanted = count < std::size(run) ? static_cast<std::size_t>(count) : std::size(run);
        for (std::size_t length = 0; length < wanted;) {
            if constexpr (sizeof *run == 1) length += decode_buffered(*from, reinterpret_cast<unsigned char*>(run) + length, wanted - length);
            if (length < wanted) read_value(run[length++], from);
        }
        value.insert(value.end(), run, run + wanted);
        count -= wanted;
    }
}

// Without bytes, the value becomes zero or empty.
template <class T> void read_value(T& value, std::streambuf* from) {
    const Number first = from ? read_number(*from, is_number<T>) : Number{};
    [[maybe_unused]] std::uint64_t count = first.bits.low;
    if constexpr (is_struct<T>) {
        read_struct(value, first, from);
    } else if constexpr (is_number<T>) {
        value = number_of<T>(first.bits);
        const Bits kept = bits_of(value);
        if (kept.low != first.bits.low || kept.high != first.bits.high) throw std::invalid_argument("a number does not fit its type in this build");
    } else if constexpr (compiles<void, IsOptional, T>) {
        value.reset();
        if (count != 0) read_value(value.emplace(), from);
    } else if constexpr (compiles<void, IsOwner, T>) {
        value = count == 0 ? nullptr : std::make_unique<typename T::element_type>();
        if (value) read_value(*value, from);
    } else if constexpr (compiles<void, IsVariant, T>) {
        read_variant(value, count, from);
    } else if constexpr (compiles<void, IsMap, T>) {
        for (value.clear(); count > 0; --count) {
            std::pair<typename T::key_type, typename T::mapped_type> item{};
            read_value(item, from);
            value.insert(value.end(), std::move(item));
        }
    } else if constexpr (compiles<void, HasBytes, T>) {
        read_bytes(value, count, from);
    } else {
        for (value.clear(); count > 0; --count) {
            typename T::value_type item{};
            read_value(item, from);
            value.insert(value.end(), std::move(item));
        }
    }
}

// Whether a value of this type can hold a hash table, whose bytes have no fixed order.
template <class T> bool holds_hash_table();
template <class... Types> bool any_holds_hash_table(const std::variant<Types...>*) { return (holds_hash_table<Types>() || ...); }
template <class T> bool holds_hash_table_in(const T& value) {
    if constexpr (is_struct<T>) {
        bool any = false;
        each_value(value, [&any](std::uint64_t, const auto& one) { any = any || holds_hash_table_in(one); });
        return any;
    } else if constexpr (is_number<T> || compiles<void, IsUnordered, T>) {
        return !is_number<T>;
    } else if constexpr (compiles<void, IsVariant, T>) {
        return any_holds_hash_table(&value);
    } else if constexpr (compiles<void, IsOwner, T>) {
        return holds_hash_table<typename T::element_type>();
    } else {
        return holds_hash_table<typename T::value_type>();
    }
}
template <class T> bool holds_hash_table() {
    // A type may contain itself.
    thread_local bool is_open = false;
    if (std::exchange(is_open, true)) return false;
    const bool holds = holds_hash_table_in(T{});
    is_open = false;
    return holds;
}

}  // namespace detail

}  // namespace rsl

#endif
