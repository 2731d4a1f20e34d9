// How commands and answers become bytes. A part of rsl_replicated.h.
#ifndef RSL_REPLICATED_CODEC_H_
#define RSL_REPLICATED_CODEC_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <sstream>
#include <stdexcept>
#include <string>
#include <string_view>
#include <type_traits>
#include <variant>
#include <vector>

#include "saved_layout.h"

namespace rsl {

namespace detail {

// The codec of a type that lists its values, and of a variant of values.
template <class T, bool = lists_values<T> || compiles<void, IsVariant, T>> struct StructCodec {};
template <class T> struct StructCodec<T, true> {
    static void encode(const T& value, std::string& into) {
        std::stringbuf bytes;
        NumberWriter<false> writer{&bytes};
        write_value(value, writer);
        into += bytes.str();
    }
    static T decode(std::string_view bytes) {
        T value{};
        // A load of your own reads the checkpoint of a state with RSL_FIELDS in this way, as for a move to disk.
        if (lists_values<T> && ends_with_layout(bytes)) {
            LayoutBuilder own;
            const std::size_t state = own.of_value(value);
            bytes.remove_suffix(check_saved_layout(bytes, own.finish(state, 0, 0)));
        }
        std::stringbuf from{std::string(bytes)};
        read_value(value, &from);
        if (from.in_avail() > 0) throw std::invalid_argument("further bytes follow the value");
        return value;
    }
};

}  // namespace detail

// How commands and answers become bytes. The formats below are those of Rust. A type with RSL_FIELDS and a std::variant of values have the
// format of serialize.h. For any other type of your own, write:
//
//     template <> struct rsl::Codec<Transfer> {
//         static void encode(const Transfer& value, std::string& into);  // Appends the bytes.
//         static Transfer decode(std::string_view bytes);                // Throws unless exactly these bytes are a value.
//     };
//
// decode must throw rather than ignore a part, because this member would continue with another state than a newer one.
template <class T, class Enable = void> struct Codec : detail::StructCodec<T> {};

namespace detail {

template <class T> inline constexpr bool is_bytes = std::is_same_v<T, std::string> || std::is_same_v<T, std::vector<char>> ||
    std::is_same_v<T, std::vector<unsigned char>> || std::is_same_v<T, std::vector<std::byte>>;

template <class T, bool = std::is_integral_v<T>> inline constexpr bool is_integer64 = false;
template <class T> inline constexpr bool is_integer64<T, true> = sizeof(T) == 8;

template <class T> std::string_view view_of(const T& bytes) { return {reinterpret_cast<const char*>(bytes.data()), bytes.size()}; }

}  // namespace detail

// Strings and vectors of bytes are written as they are.
template <class T> struct Codec<T, std::enable_if_t<detail::is_bytes<T>>> {
    static void encode(const T& value, std::string& into) { into += detail::view_of(value); }
    static T decode(std::string_view bytes) {
        auto first = reinterpret_cast<const typename T::value_type*>(bytes.data());
        return T(first, first + bytes.size());
    }
};

// A bool is the byte 0 or 1. The specialization is partial, so that a program can keep a Codec<bool> of its own.
template <class T> struct Codec<T, std::enable_if_t<std::is_same_v<T, bool>>> {
    static void encode(bool value, std::string& into) { into += value ? '\1' : '\0'; }
    static bool decode(std::string_view bytes) {
        if (bytes.size() != 1 || (bytes[0] != '\0' && bytes[0] != '\1')) throw std::invalid_argument("a bool is the byte 0 or 1");
        return bytes[0] == '\1';
    }
};

// An integer of 64 bits has 8 bytes, the lowest one first.
template <class T> struct Codec<T, std::enable_if_t<detail::is_integer64<T>>> {
    static void encode(T value, std::string& into) {
        for (int shift = 0; shift < 64; shift += 8) into += static_cast<char>(static_cast<std::uint64_t>(value) >> shift);
    }
    static T decode(std::string_view bytes) {
        if (bytes.size() != 8) throw std::invalid_argument("an integer has 8 bytes, not " + std::to_string(bytes.size()));
        std::uint64_t value = 0;
        for (std::size_t at = 0; at < 8; ++at) value |= std::uint64_t{static_cast<unsigned char>(bytes[at])} << (8 * at);
        return static_cast<T>(value);
    }
};

// An optional is the byte 0, or the byte 1 and its value.
template <class T> struct Codec<std::optional<T>> {
    static void encode(const std::optional<T>& value, std::string& into) {
        into += value ? '\1' : '\0';
        if (value) Codec<T>::encode(*value, into);
    }
    static std::optional<T> decode(std::string_view bytes) {
        if (bytes.size() == 1 && bytes[0] == '\0') return std::nullopt;
        if (bytes.empty() || bytes[0] != '\1') throw std::invalid_argument("an optional is 0, or 1 and a value");
        return std::optional<T>(std::in_place, Codec<T>::decode(bytes.substr(1)));
    }
};

// Like () in Rust, it has no bytes.
template <> struct Codec<std::monostate> {
    static void encode(std::monostate, std::string&) {}
    static std::monostate decode(std::string_view) { return {}; }
};

}  // namespace rsl

#endif
