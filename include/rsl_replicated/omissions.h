// Finds a field that serialize leaves out, so that the start can refuse the program [V7-60]. A part of rsl_replicated.h.
//
// Nothing else would notice it: the digest and the proof of a checkpoint see only what serialize lists.
#ifndef RSL_REPLICATED_OMISSIONS_H_
#define RSL_REPLICATED_OMISSIONS_H_

#include <array>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <tuple>
#include <type_traits>
#include <utility>
#include <variant>
#include <vector>

#include "codec.h"
#include "fields.h"

namespace rsl {

namespace detail {

// The bytes of an object.
struct Extent {
    template <class T> static Extent of(const T& value) {
        const auto first = reinterpret_cast<std::uintptr_t>(std::addressof(value));
        return {first, first + sizeof value};
    }
    bool contains(Extent other) const { return begin <= other.begin && other.end <= end; }
    bool overlaps(Extent other) const { return begin < other.end && other.begin < end; }
    std::uintptr_t begin, end;
};

// Notes where the values of a struct are.
struct Lister {
    template <class Value> void operator()(std::uint64_t, const Value& value) const { listed->push_back(Extent::of(value)); }
    std::vector<Extent>* listed;
};

template <class T> const char* signature() {
#ifdef _MSC_VER
    return __FUNCSIG__;
#else
    return __PRETTY_FUNCTION__;
#endif
}

// It works without RTTI, and gives the name as the source has it.
template <class T> std::string name_of_type() {
    const std::string_view known = signature<double>(), whole = signature<T>(), name = "double";
    return std::string(whole.substr(known.find(name), whole.size() + name.size() - known.size()));
}

// The types that a pair, a tuple, an array or a variant holds.
template <class... Types> struct TypeList {};
template <class T> struct PartsOf {};
template <class First, class Second> struct PartsOf<std::pair<First, Second>> { using List = TypeList<First, Second>; };
template <class... Types> struct PartsOf<std::tuple<Types...>> { using List = TypeList<Types...>; };
template <class... Types> struct PartsOf<std::variant<Types...>> { using List = TypeList<Types...>; };
template <class T, std::size_t count> struct PartsOf<std::array<T, count>> { using List = TypeList<T>; };
template <class T> using HasParts = typename PartsOf<T>::List;

template <class... Around, class... Types> constexpr bool are_values(TypeList<Types...>);

// Whether serialize takes the type and all its items. `Around` are the types that hold it, because a container can hold its own type.
template <class T, class... Around> constexpr bool is_value() {
    if constexpr ((std::is_same_v<T, Around> || ...)) {
        return true;
    } else if constexpr (compiles<void, HasParts, T>) {
        return are_values<T, Around...>(HasParts<T>());
    } else if constexpr (is_struct<T> || is_number<T>) {
        return true;
    } else if constexpr (compiles<void, IsOwner, T>) {
        // What it points to may be incomplete, and then is no value.
        if constexpr (are_values<T, Around...>(TypeList<typename T::element_type>())) return !std::is_polymorphic_v<typename T::element_type>;
        else return false;
    } else if constexpr (compiles<void, IsOptional, T> || compiles<void, IsContainer, T>) {
        return are_values<T, Around...>(TypeList<typename T::value_type>());
    } else {
        return false;
    }
}

template <class... Around, class... Types> constexpr bool are_values(TypeList<Types...>) {
    return (is_value<std::remove_cv_t<Types>, Around...>() && ...);
}

// Whether serialize could list such a field, or its items. A lock, a pointer or a function is not left out by mistake, nor is what holds one.
template <class T> inline constexpr bool is_data = !std::is_empty_v<T> && is_value<T>();
template <class T, std::size_t count> inline constexpr bool is_data<T[count]> = is_data<T>;

// Its address stands for the type.
template <class T> inline char tag_of_type = 0;

// Looks at one object of each type that serialize can reach.
class Omissions {
public:
    // A state that is told the version of the set needs a field for it, and need not save that.
    template <class Make> void in_state(const Make& make, bool keeps_version) {
        with_made(make, [&](const auto& state) { in_value(state, {}, keeps_version); });
    }

    // A command or an answer. A codec of the program's own is not judged.
    template <class T> void in_encoded() {
        if constexpr (std::is_base_of_v<StructCodec<T, true>, Codec<T>>) {
            in_type<T>();
        } else if constexpr (compiles<void, IsOptional, T>) {
            in_encoded<typename T::value_type>();
        }
    }

    // Throws an error that names all that was found.
    void refuse() const {
        if (found_.empty()) return;
        throw Error(Code::Invalid,
                    found_ + "If such a field is left out on purpose, call rsl::skip(archive, field) in serialize, which changes no bytes. "
                             "Otherwise append it to the list. In a set that already runs, that needs an upgrade of the service "
                             "(see docs/SERVICES.md#upgrade-your-service)",
                    true);
    }

private:
    // The object may be too large for the stack.
    template <class Make, class Look> static void with_made(const Make& make, Look look) {
        struct Box {
            decltype(make()) value;
        };
        try {
            look(std::unique_ptr<Box>(new Box{make()})->value);
        } catch (...) {
            // A serialize may refuse an empty object, which is no mistake. The start itself reports a factory that throws.
        }
    }

    template <class T> void in_type() {
        if constexpr (!is_number<T>) {
            if (seen_.count(&tag_of_type<T>) == 0) with_made(make_empty<T>, [this](const T& value) { in_value(value, {}); });
        }
    }
    template <class T> static T make_empty() {
        if constexpr (std::is_default_constructible_v<T>) {
            return T();
        } else {
            return T{};
        }
    }
    template <class... Types> void in_alternatives(const std::variant<Types...>&) { (in_type<Types>(), ...); }

    // `around` is what the enclosing struct has listed, which may include parts of this value.
    template <class T> void in_value(const T& value, [[maybe_unused]] const std::vector<Extent>& around, [[maybe_unused]] bool keeps_version = false) {
        if constexpr (!is_number<T>) {
            if (!seen_.insert(&tag_of_type<T>).second) return;
            if constexpr (is_struct<T>) {
                std::vector<Extent> listed;
                const Extent whole = Extent::of(value);
                for (const Extent part : around) {
                    if (whole.contains(part) && !part.contains(whole)) listed.push_back(part);
                }
                each_value(value, Lister{&listed});
                if constexpr (count_fields<T>() > 0) in_fields(value, listed, keeps_version);
                each_value(value, [&](std::uint64_t, const auto& one) { this->in_value(one, listed); });
            } else if constexpr (compiles<void, IsVariant, T>) {
                in_alternatives(value);
            } else if constexpr (compiles<void, IsOwner, T>) {
                in_type<typename T::element_type>();
            } else {
                in_type<typename T::value_type>();
            }
        }
    }

    template <class T> void in_fields(const T& value, const std::vector<Extent>& listed, bool keeps_version) {
        // A value elsewhere is a copy, or lies behind a pointer. It may stand for any field.
        for (const Extent part : listed) {
            if (!Extent::of(value).contains(part)) return;
        }
        each_field(value, [&](int number, [[maybe_unused]] const auto& field) {
            using Field = std::remove_const_t<std::remove_reference_t<decltype(field)>>;
            if constexpr (is_data<Field>) {
                for (const Extent part : listed) {
                    if (part.overlaps(Extent::of(field))) return;
                }
                if (std::is_same_v<Field, std::uint32_t> && std::exchange(keeps_version, false)) return;
                found_ += "serialize of " + name_of_type<T>() + " leaves out field " + std::to_string(number) + " of " +
                          std::to_string(count_fields<T>()) + " (" + name_of_type<Field>() + "). ";
            }
        });
    }

    std::set<const char*> seen_;
    std::string found_;
};

}  // namespace detail

// Marks fields that serialize leaves out on purpose, always or under a condition. It saves nothing, and takes no position among the values.
// With an archive of another library it does nothing.
template <class Archive, class... Fields> void skip([[maybe_unused]] Archive& archive, [[maybe_unused]] const Fields&... fields) {
    if constexpr (std::is_same_v<Archive, detail::Archive<detail::Lister>>) (archive.each(0, fields), ...);
}

}  // namespace rsl

#endif
