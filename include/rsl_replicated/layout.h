// The names of a build's fields, and the place at which each is saved [V7-60]. A part of rsl_replicated.h.
//
// The bytes of a value have no names, so a build that lists two fields in another order would swap their values, and keep its digest.
// A checkpoint therefore holds the layout of its build (saved_layout.h), and a load compares that with its own.
#ifndef RSL_REPLICATED_LAYOUT_H_
#define RSL_REPLICATED_LAYOUT_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <set>
#include <stdexcept>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <variant>
#include <vector>

#include "serialize.h"

namespace rsl {

namespace detail {

// A type that holds other values. Pairs and tuples are structs without names. Containers, optional and unique_ptr hold items.
struct Shape {
    enum class Kind { Struct = 1, Variant = 2, Items = 3 };
    struct Place {
        // That of a field, or of the struct that is an alternative. It is empty for any other value.
        std::string name;
        // The number of the value's shape, from 1. It is 0 if the value can hold no names.
        std::size_t shape = 0;
    };
    // The layout leaves out later places, which only a loop in serialize_unchecked, an array or a huge variant can have.
    static constexpr std::size_t max_places = 256;

    // Places count from 0 here, and from 1 in messages.
    bool has(std::string_view name, std::size_t place) const { return place < places.size() && places[place].name == name; }

    Kind kind = Kind::Struct;
    std::vector<Place> places;
    // A checkpoint has neither of these.
    std::string type;
    std::vector<std::string> skipped;
};

// The first shape has the places of the state, the command and the answer. Types are matched by the way to them, so their names may change.
using Layout = std::vector<Shape>;

template <class T> const char* signature() {
#ifdef _MSC_VER
    return __FUNCSIG__;
#else
    return __PRETTY_FUNCTION__;
#endif
}

// It works without RTTI. Compilers may spell a type differently, which counts as a renaming.
inline std::string name_in_signature(std::string_view whole) {
    const std::string_view known = signature<double>(), name = "double";
    return std::string(whole.substr(known.find(name), whole.size() + name.size() - known.size()));
}

// Its address stands for the type.
template <class T> inline char tag_of_type = 0;

// Makes a layout from one new object of each type. Only an object can tell what its serialize_unchecked lists.
class LayoutBuilder {
public:
    // These return the number of a shape.
    template <class T> std::size_t of_value([[maybe_unused]] const T& value) {
        if constexpr (is_number<T>) {
            return 0;
        } else {
            if (const std::size_t known = numbers_[&tag_of_type<T>]) return known;
            if constexpr (is_struct<T>) {
                const std::size_t shape = add(&tag_of_type<T>, Shape::Kind::Struct, signature<T>());
                list_fields(value, shape);
                return shape;
            } else if constexpr (compiles<void, IsVariant, T>) {
                const std::size_t shape = add(&tag_of_type<T>, Shape::Kind::Variant, signature<T>());
                list_alternatives(value, shape);
                return shape;
            } else if constexpr (compiles<void, IsOwner, T>) {
                return of_holder<T, typename T::element_type>();
            } else {
                return of_holder<T, typename T::value_type>();
            }
        }
    }
    template <class T> std::size_t of_type() {
        // The object may be too large for the stack.
        if constexpr (is_number<T>) {
            return 0;
        } else if (const std::size_t known = numbers_[&tag_of_type<T>]) {
            return known;
        } else if constexpr (std::is_default_constructible_v<T>) {
            return of_value(*std::unique_ptr<T>(new T()));
        } else {
            return of_value(*std::unique_ptr<T>(new T{}));
        }
    }
    std::size_t optional_of(std::size_t item) {
        layout_.push_back({Shape::Kind::Items, {{"", item}}, "std::optional", {}});
        return layout_.size();
    }

    Layout finish(std::size_t state, std::size_t command, std::size_t answer) {
        layout_[0].places = {{"", state}, {"", command}, {"", answer}};
        return std::move(layout_);
    }

private:
    struct Fields {
        template <class Value> void operator()(std::uint64_t number, const Value& value) const {
            builder->set_shape(shape, number - 1, builder->of_value(value));
        }
        void take_field_names(std::uint64_t place, std::string_view names) const {
            for (std::size_t end = 0; (end = names.find(' ')) != names.npos; names.remove_prefix(end + 1)) {
                if (names[0] == '-') {
                    builder->layout_[shape - 1].skipped.emplace_back(names.substr(1, end - 1));
                } else if (Shape::Place* named = builder->place_at(shape, place++)) {
                    named->name = names.substr(0, end);
                }
            }
        }
        LayoutBuilder* builder;
        std::size_t shape;
    };

    template <class T> void list_fields(const T& value, std::size_t shape) {
        try {
            each_value(value, Fields{this, shape});
        } catch (...) {
            // A serialize_unchecked may refuse an empty object, which is no mistake.
            if (!is_unchecked<T>) throw;
        }
    }
    template <class... Types> void list_alternatives(const std::variant<Types...>&, std::size_t shape) {
        std::uint64_t place = 0;
        (list_alternative(shape, place++, of_type<Types>(), lists_values<Types>), ...);
    }
    // Only a struct gives its name, because a later build may widen a number to the type of another alternative.
    void list_alternative(std::size_t shape, std::uint64_t place, std::size_t inner, bool is_named) {
        if (Shape::Place* alternative = place_at(shape, place)) *alternative = {is_named ? layout_[inner - 1].type : "", inner};
    }
    template <class T, class Item> std::size_t of_holder() {
        if constexpr (is_number<Item>) {
            return 0;
        } else {
            const std::size_t shape = add(&tag_of_type<T>, Shape::Kind::Items, signature<T>());
            set_shape(shape, 0, of_type<Item>());
            return shape;
        }
    }

    // A shape gets its number before its parts do, because a type may contain itself.
    std::size_t add(const char* tag, Shape::Kind kind, std::string_view signature_of_type) {
        layout_.push_back({kind, {}, name_in_signature(signature_of_type), {}});
        return numbers_[tag] = layout_.size();
    }
    Shape::Place* place_at(std::size_t shape, std::uint64_t place) {
        if (place >= Shape::max_places) return nullptr;
        const auto index = static_cast<std::size_t>(place);
        std::vector<Shape::Place>& places = layout_[shape - 1].places;
        if (index >= places.size()) places.resize(index + 1);
        return &places[index];
    }
    void set_shape(std::size_t shape, std::uint64_t place, std::size_t inner) {
        if (Shape::Place* found = place_at(shape, place)) found->shape = inner;
    }

    Layout layout_ = Layout(1);
    std::map<const char*, std::size_t> numbers_;
};

// This build would give saved values another meaning.
struct LayoutDiffers : std::invalid_argument {
    explicit LayoutDiffers(const std::string& how)
        : std::invalid_argument(how + ", so this build would give old data another meaning. Keep the earlier order and types, and only append. "
                                      "A new field or alternative cannot take the earlier name of a renamed one (see docs/SERVICES.md#types-in-c)") {}
};

inline void compare_shapes(const Shape& saved, const Shape& own) {
    if (saved.kind != own.kind) throw LayoutDiffers(own.type + " stands where the checkpoint has another kind of type");
    for (std::size_t before = 0; before < saved.places.size(); ++before) {
        const std::string& name = saved.places[before].name;
        if (name.empty() || own.has(name, before)) continue;
        const auto differs = [&](const std::string& now) {
            return LayoutDiffers("the checkpoint has `" + name + "` at place " + std::to_string(before + 1) + ", and " + own.type + " " + now);
        };
        // A name may occur twice, as that of two alternatives, or in a base class and a derived one.
        for (std::size_t now = 0; now < own.places.size(); ++now) {
            if (own.has(name, now) && !saved.has(name, now)) throw differs("has it at place " + std::to_string(now + 1));
        }
        // The field still exists, so the one that would get its value is no renaming of it.
        for (const std::string& skipped : own.skipped) {
            if (skipped == name && before < own.places.size()) throw differs("skips it, and has another field there");
        }
    }
}

// Throws LayoutDiffers if a name of this build has stood at another place.
inline void compare_layouts(const Layout& saved, const Layout& own) {
    using Pair = std::pair<std::size_t, std::size_t>;
    std::set<Pair> seen{{1, 1}};
    for (std::vector<Pair> open{{1, 1}}; !open.empty();) {
        const Shape& before = saved[open.back().first - 1];
        const Shape& now = own[open.back().second - 1];
        open.pop_back();
        compare_shapes(before, now);
        for (std::size_t place = 0; place < before.places.size() && place < now.places.size(); ++place) {
            const Pair inner{before.places[place].shape, now.places[place].shape};
            if (inner.first != 0 && inner.second != 0 && seen.insert(inner).second) open.push_back(inner);
        }
    }
}

}  // namespace detail

}  // namespace rsl

#endif
