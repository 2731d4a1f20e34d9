// RSL_FIELDS, which lists the fields of a type, and lets the compiler prove that none is missing [V7-60]. A part of rsl_replicated.h.
//
//     struct Account {
//         RSL_FIELDS(cents, fees, RSL_SKIP(cache, lock))
//         std::int64_t cents = 0, fees = 0;
//         std::optional<std::string> cache;
//         std::mutex lock;
//     };
//
// The macro may stand anywhere in the class, also among its private members. It names each field once, and at most 100 of them. The order
// of the list is the order of the bytes. RSL_SKIP names the fields that are no data: they are not saved, and take no place in the list.
//
// The macro cannot take a type that has fields both of its own and in a base class, an anonymous union, a bit-field or a reference that is
// data, or a field that is saved only under a condition. Such a type lists its values by hand, and nothing notices one that is missing:
//
//     template <class Archive> void serialize_unchecked(Archive& archive) { Base::serialize(archive); archive(cents, fees); }
//
// The macro defines the member `serialize`, as cereal has it, so that line also works for a base class with a public RSL_FIELDS.
#ifndef RSL_REPLICATED_FIELD_LIST_H_
#define RSL_REPLICATED_FIELD_LIST_H_

#include <tuple>
#include <type_traits>
#include <utility>

#include "for_each.h"

// The result of serialize tells which class has the macro. Its call of the proof instantiates that in a class template too. The proof comes
// last, because g++ -Wpedantic allows no semicolon after a template.
#define RSL_FIELDS(...)                                                                                                    \
    friend struct ::rsl::detail::Access;                                                                                   \
    template <class RslArchive> auto serialize(RslArchive& rsl_archive) -> ::rsl::detail::ListedBy<decltype(this)> {       \
        this->rsl_prove_that_each_field_is_named();                                                                        \
        ::rsl::detail::announce_names(rsl_archive, "" RSL_FOR_EACH_(RSL_FIELD_, RSL_NAME_, RSL_NO_GAP_, __VA_ARGS__));     \
        RSL_FOR_EACH_(RSL_FIELD_, RSL_VISIT_, RSL_NO_GAP_, __VA_ARGS__)                                                    \
        return {};                                                                                                         \
    }                                                                                                                      \
    void rsl_prove_that_each_field_is_named() {                                                                            \
        using RslSelf = ::std::remove_pointer_t<decltype(this)>;                                                           \
        RSL_SCAN_(RSL_FIELD_(RSL_COUNTS_, RSL_SCAN_(RSL_FIRST_(__VA_ARGS__, ~)))(__VA_ARGS__))                             \
        RSL_FOR_EACH_(RSL_FIELD_, RSL_PROVE_, RSL_NO_GAP_, __VA_ARGS__)                                                    \
    }

#define RSL_SKIP(...) RSL_FOR_EACH_(RSL_MARK_, ~, RSL_COMMA_, __VA_ARGS__)
#define RSL_MARK_(job, name) RSL_SKIPPED_(name)

// Calls the macro of a job for one argument of RSL_FIELDS: JOB_listed(name), JOB_skipped(name), or JOB_none(~) for an empty list. Only
// the last two kinds complete RSL_KIND_ to a macro, whose commas then move other arguments into the places of `kind` and `name`.
#define RSL_FIELD_(job, argument) RSL_CLASSIFY_(job, argument)
#define RSL_CLASSIFY_(job, argument) RSL_DISPATCH_(job, RSL_KIND_##argument, listed, argument, ~)
#define RSL_KIND_RSL_SKIPPED_(name) ~, skipped, name
#define RSL_KIND_ ~, none, ~
#define RSL_DISPATCH_(...) RSL_SCAN_(RSL_RUN_JOB_(__VA_ARGS__))
#define RSL_RUN_JOB_(job, probe, kind, name, ...) job##kind(name)
#define RSL_FIRST_(first, ...) first

// A structured binding compiles only if it has as many names as the type has fields, and no name twice. Compilers print the comment.
#define RSL_COUNTS_listed(name) RSL_BIND_ALL_
#define RSL_COUNTS_skipped(name) RSL_BIND_ALL_
#define RSL_COUNTS_none(name) RSL_BIND_NONE_
#define RSL_BIND_ALL_(...)                                                                                                 \
    static_assert(!::rsl::detail::binds_as_tuple<RslSelf>, "rsl: a type with a std::tuple_size needs serialize_unchecked"); \
    [[maybe_unused]] auto& [ /* Name each field, or RSL_SKIP it. With fields in a base too, write serialize_unchecked. */  \
        RSL_FOR_EACH_(RSL_FIELD_, RSL_BIND_, RSL_COMMA_, __VA_ARGS__)] = *this;
#define RSL_BIND_NONE_(...) static_assert(::rsl::detail::has_no_fields<RslSelf>, "rsl: RSL_FIELDS has to name each field");
#define RSL_BIND_listed(name) rslField##name
#define RSL_BIND_skipped(name) rslField##name

// The binding only counts, so each name must also be that of a field, and not that of a static member or a global variable.
#define RSL_PROVE_listed(name) static_assert(::rsl::detail::points_to_field(&RslSelf::name), "rsl: RSL_FIELDS names what is no field: " #name);
#define RSL_PROVE_skipped(name)                                                                                            \
    {                                                                                                                      \
        auto rsl_address = [](auto* rsl_self) -> decltype(&::std::remove_pointer_t<decltype(rsl_self)>::name) { return {}; }; \
        auto rsl_is_lvalue = [](auto* rsl_self) -> ::std::is_lvalue_reference<decltype((rsl_self->name))> { return {}; };  \
        static_assert(::rsl::detail::is_field<RslSelf, decltype(rsl_address), decltype(rsl_is_lvalue)>(),                  \
                      "rsl: RSL_SKIP names what is no field: " #name);                                                     \
        static_cast<void>(rsl_address);                                                                                    \
        static_cast<void>(rsl_is_lvalue);                                                                                  \
    }
#define RSL_PROVE_none(name)

#define RSL_NAME_listed(name) #name " "
#define RSL_NAME_skipped(name) "-" #name " "
#define RSL_NAME_none(name)

#define RSL_VISIT_listed(name) rsl_archive & this->name;
#define RSL_VISIT_skipped(name)
#define RSL_VISIT_none(name)

namespace rsl {

namespace detail {

template <class, template <class...> class Expression, class... Types> inline constexpr bool compiles = false;
template <template <class...> class Expression, class... Types>
inline constexpr bool compiles<std::void_t<Expression<Types...>>, Expression, Types...> = true;
template <class T> T& lvalue();

// Such a binding would count the items of the tuple, and not the fields.
template <class T> using IsTuple = decltype(std::tuple_size<T>::value);
template <class T> inline constexpr bool binds_as_tuple = compiles<void, IsTuple, T>;

// No binding can have zero names.
template <class T> inline constexpr bool has_no_fields = std::is_empty_v<T> || (std::is_polymorphic_v<T> && sizeof(T) == sizeof(void*));

template <class Pointer> constexpr bool points_to_field(Pointer) { return std::is_member_object_pointer_v<Pointer>; }

// The two functions take the address of a member of T, and tell whether it is an lvalue. Neither can be called if T lacks that member.
template <class T, class Address, class IsLvalue> constexpr bool is_field() {
    if constexpr (std::is_invocable_v<Address, T*>) {
        return std::is_member_object_pointer_v<std::invoke_result_t<Address, T*>>;
    } else {
        // A reference and a bit-field have no such address. Neither has an enumerator, but that is no lvalue.
        return std::is_invocable_r_v<std::true_type, IsLvalue, T*>;
    }
}

template <class This> struct ListedBy {};

// A type with RSL_FIELDS is its friend.
struct Access {
    template <class T, class Archive> static auto result(T& whole, Archive& archive) -> decltype(whole.serialize(archive));
    template <class T, class Archive> static void list(T& whole, Archive& archive) { whole.serialize(archive); }
};

// Tells an archive the names of the values that follow, if it has a use for them. A space ends each name, and a minus begins a skipped one.
template <class Archive> using TakesNames = decltype(lvalue<Archive>().each.take_field_names(0, ""));
template <class Archive> void announce_names([[maybe_unused]] Archive& archive, [[maybe_unused]] const char* names) {
    if constexpr (compiles<void, TakesNames, Archive>) archive.each.take_field_names(archive.count, names);
}

}  // namespace detail

}  // namespace rsl

#endif
