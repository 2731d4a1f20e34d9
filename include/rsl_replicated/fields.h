// The fields of a plain struct, as far as C++17 can list them. A part of rsl_replicated.h.
//
// A structured binding names the fields, but one that does not fit is an error that no template can catch. So this header first counts the
// initializers that the struct takes, and gives up at any doubt.
#ifndef RSL_REPLICATED_FIELDS_H_
#define RSL_REPLICATED_FIELDS_H_

#include <cstddef>
#include <type_traits>
#include <utility>

#include "serialize.h"

namespace rsl {

namespace detail {

// An initializer for the types that a rule accepts. Nothing calls it, but a type without linkage needs the definition.
template <class Rule> struct Initializer {
    template <class Field, std::enable_if_t<Rule::template accepts<Field>, int> = 0> operator Field() const { throw 0; }
};
struct AnyType {
    template <class> static constexpr bool accepts = true;
};
struct AnyReference {
    template <class Field> operator Field&() const { throw 0; }
};
template <class T> struct BaseOf {
    template <class Field> static constexpr bool accepts = std::is_base_of_v<Field, T> && !std::is_same_v<Field, T>;
};
// A base that cannot be moved takes no initializer, so only this refusal reveals it.
template <class T> struct NoBaseOf {
    template <class Field, std::enable_if_t<!std::is_base_of_v<Field, T>, int> = 0> operator Field() const { throw 0; }
    template <class Field, std::enable_if_t<std::is_base_of_v<Field, T>, long> = 0> operator Field() const = delete;
};
// No binding can name an anonymous union or struct, and no trait tells those from others without member functions.
struct MaybeAnonymous {
    template <class Field> static constexpr bool accepts =
        std::is_union_v<Field> || (std::is_class_v<Field> && std::is_aggregate_v<Field> && !std::is_empty_v<Field> && !is_struct<Field>);
};

// Shape<N> tries N fields. Empty braces initialize exactly one field, also if that is an array.
template <std::size_t count> struct Shape {};
template <> struct Shape<0> {
    template <class T, class... Next> static auto take() -> decltype(void(T{Next()...}));
};

// Each of these repeats a macro for the numbers from 2 on.
#define RSL_TO_1_(each)
#define RSL_TO_2_(each) RSL_TO_1_(each) each(2)
#define RSL_TO_3_(each) RSL_TO_2_(each) each(3)
#define RSL_TO_4_(each) RSL_TO_3_(each) each(4)
#define RSL_TO_5_(each) RSL_TO_4_(each) each(5)
#define RSL_TO_6_(each) RSL_TO_5_(each) each(6)
#define RSL_TO_7_(each) RSL_TO_6_(each) each(7)
#define RSL_TO_8_(each) RSL_TO_7_(each) each(8)
#define RSL_TO_9_(each) RSL_TO_8_(each) each(9)
#define RSL_TO_10_(each) RSL_TO_9_(each) each(10)
#define RSL_TO_11_(each) RSL_TO_10_(each) each(11)
#define RSL_TO_12_(each) RSL_TO_11_(each) each(12)
#define RSL_TO_13_(each) RSL_TO_12_(each) each(13)
#define RSL_TO_14_(each) RSL_TO_13_(each) each(14)
#define RSL_TO_15_(each) RSL_TO_14_(each) each(15)
#define RSL_TO_16_(each) RSL_TO_15_(each) each(16)
#define RSL_TO_17_(each) RSL_TO_16_(each) each(17)
#define RSL_TO_18_(each) RSL_TO_17_(each) each(18)
#define RSL_TO_19_(each) RSL_TO_18_(each) each(19)
#define RSL_TO_20_(each) RSL_TO_19_(each) each(20)
#define RSL_TO_21_(each) RSL_TO_20_(each) each(21)
#define RSL_TO_22_(each) RSL_TO_21_(each) each(22)
#define RSL_TO_23_(each) RSL_TO_22_(each) each(23)
#define RSL_TO_24_(each) RSL_TO_23_(each) each(24)
#define RSL_TO_25_(each) RSL_TO_24_(each) each(25)
#define RSL_TO_26_(each) RSL_TO_25_(each) each(26)
#define RSL_TO_27_(each) RSL_TO_26_(each) each(27)
#define RSL_TO_28_(each) RSL_TO_27_(each) each(28)
#define RSL_TO_29_(each) RSL_TO_28_(each) each(29)
#define RSL_TO_30_(each) RSL_TO_29_(each) each(30)
#define RSL_TO_31_(each) RSL_TO_30_(each) each(31)
#define RSL_TO_32_(each) RSL_TO_31_(each) each(32)

// Only a mutable field or a reference is not const in a const object.
template <class Field, class InConst>
inline constexpr bool is_variable = !std::is_const_v<Field> && !std::is_volatile_v<Field> && std::is_const_v<InConst>;

#define RSL_BRACES_(number) , {}
#define RSL_FIELD_(number) , field##number
#define RSL_CONST_(number) , in_const##number
#define RSL_VISIT_(number) \
    if constexpr (is_variable<decltype(field##number), decltype(in_const##number)>) each(number, in_const##number);
#define RSL_SHAPE_(count)                                                                                                        \
    template <> struct Shape<count> {                                                                                            \
        template <class T> static auto fit() -> decltype(void(T{{} RSL_TO_##count##_(RSL_BRACES_)}));                            \
        template <class T, class... Next> static auto take() -> decltype(void(T{{} RSL_TO_##count##_(RSL_BRACES_), Next()...})); \
        template <class T, class Next> static auto pass() -> decltype(void(T{{} RSL_TO_##count##_(RSL_BRACES_), {Next()}}));     \
        template <class T, class Function> static void visit(T& whole, [[maybe_unused]] Function each) {                         \
            [[maybe_unused]] auto& [field1 RSL_TO_##count##_(RSL_FIELD_)] = whole;                                               \
            [[maybe_unused]] auto& [in_const1 RSL_TO_##count##_(RSL_CONST_)] = std::as_const(whole);                             \
            RSL_VISIT_(1) RSL_TO_##count##_(RSL_VISIT_)                                                                          \
        }                                                                                                                        \
    };
RSL_SHAPE_(1) RSL_SHAPE_(2) RSL_SHAPE_(3) RSL_SHAPE_(4) RSL_SHAPE_(5) RSL_SHAPE_(6) RSL_SHAPE_(7) RSL_SHAPE_(8)
RSL_SHAPE_(9) RSL_SHAPE_(10) RSL_SHAPE_(11) RSL_SHAPE_(12) RSL_SHAPE_(13) RSL_SHAPE_(14) RSL_SHAPE_(15) RSL_SHAPE_(16)
RSL_SHAPE_(17) RSL_SHAPE_(18) RSL_SHAPE_(19) RSL_SHAPE_(20) RSL_SHAPE_(21) RSL_SHAPE_(22) RSL_SHAPE_(23) RSL_SHAPE_(24)
RSL_SHAPE_(25) RSL_SHAPE_(26) RSL_SHAPE_(27) RSL_SHAPE_(28) RSL_SHAPE_(29) RSL_SHAPE_(30) RSL_SHAPE_(31) RSL_SHAPE_(32)
#undef RSL_SHAPE_
#undef RSL_VISIT_
#undef RSL_CONST_
#undef RSL_FIELD_
#undef RSL_BRACES_
#undef RSL_TO_1_
#undef RSL_TO_2_
#undef RSL_TO_3_
#undef RSL_TO_4_
#undef RSL_TO_5_
#undef RSL_TO_6_
#undef RSL_TO_7_
#undef RSL_TO_8_
#undef RSL_TO_9_
#undef RSL_TO_10_
#undef RSL_TO_11_
#undef RSL_TO_12_
#undef RSL_TO_13_
#undef RSL_TO_14_
#undef RSL_TO_15_
#undef RSL_TO_16_
#undef RSL_TO_17_
#undef RSL_TO_18_
#undef RSL_TO_19_
#undef RSL_TO_20_
#undef RSL_TO_21_
#undef RSL_TO_22_
#undef RSL_TO_23_
#undef RSL_TO_24_
#undef RSL_TO_25_
#undef RSL_TO_26_
#undef RSL_TO_27_
#undef RSL_TO_28_
#undef RSL_TO_29_
#undef RSL_TO_30_
#undef RSL_TO_31_
#undef RSL_TO_32_

template <class T, std::size_t count, class = void> inline constexpr bool fits = false;
template <class T, std::size_t count> inline constexpr bool fits<T, count, decltype(Shape<count>::template fit<T>())> = true;
template <class, class T, std::size_t count, class... Next> inline constexpr bool takes_all = false;
template <class T, std::size_t count, class... Next>
inline constexpr bool takes_all<decltype(Shape<count>::template take<T, Next...>()), T, count, Next...> = true;
template <class T, std::size_t count, class... Next> inline constexpr bool takes = takes_all<void, T, count, Next...>;
// A constructor that is a template makes a plain initializer ambiguous, but takes one in braces.
template <class T, std::size_t count, class = void> inline constexpr bool takes_braced = false;
template <class T, std::size_t count>
inline constexpr bool takes_braced<T, count, decltype(Shape<count>::template pass<T, Initializer<AnyType>>())> = true;

// An array of items without a default constructor takes no fewer initializers than it has items.
template <class T, std::size_t count, class... Next> constexpr bool takes_some() {
    if constexpr (sizeof...(Next) == 32) {
        return false;
    } else {
        return takes<T, count, Initializer<AnyType>, Next...> || takes_some<T, count, Initializer<AnyType>, Next...>();
    }
}

// Continues after `count` fields.
template <class T, std::size_t count> constexpr std::size_t count_from() {
    if constexpr (takes<T, count, Initializer<MaybeAnonymous>>) {
        return 0;
    } else if constexpr (fits<T, count + 1>) {
        return count_from<T, count + 1>();
    } else {
        // A further field may refuse empty braces, or lie beyond the largest shape.
        return takes_some<T, count>() || takes<T, count, AnyReference> || takes_braced<T, count> ? 0 : count;
    }
}

// The number of fields, or 0 unless it is certain.
template <class T> constexpr std::size_t count_fields() {
    if constexpr (!std::is_class_v<T> || !std::is_aggregate_v<T> || compiles<void, IsTuple, T>) {
        return 0;
    } else if constexpr (takes<T, 0, Initializer<BaseOf<T>>> || !takes<T, 0, NoBaseOf<T>>) {
        return 0;
    } else {
        return count_from<T, 0>();
    }
}

// Calls a function for each field that is neither const, volatile, mutable nor a reference, with its number from 1. It gets a copy of a
// bit-field.
template <class T, class Function> void each_field(const T& whole, Function each) {
    Shape<count_fields<T>()>::visit(const_cast<T&>(whole), each);
}

}  // namespace detail

}  // namespace rsl

#endif
