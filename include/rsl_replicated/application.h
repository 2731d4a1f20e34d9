// Turns a class into an application of the C ABI. A part of rsl_replicated.h.
#ifndef RSL_REPLICATED_APPLICATION_H_
#define RSL_REPLICATED_APPLICATION_H_

#include <cstddef>
#include <cstdint>
#include <exception>
#include <filesystem>
#include <istream>
#include <memory>
#include <optional>
#include <ostream>
#include <stdexcept>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

#include "calls.h"
#include "saved_copy.h"

namespace rsl {

namespace detail {

template <class Expected, class Found> using Is = std::enable_if_t<std::is_same_v<Expected, Found>>;
template <class Found> using IsVoid = Is<void, Found>;
template <class Found> using IsHash = std::enable_if_t<is_integer64<Found> && std::is_unsigned_v<Found>>;
template <class Found, class Expected> using Becomes = std::enable_if_t<std::is_convertible_v<Found, Expected>>;

template <class T> using Encodes = IsVoid<decltype(Codec<T>::encode(lvalue<const T>(), lvalue<std::string>()))>;
template <class T> using Decodes = Is<T, decltype(Codec<T>::decode(std::string_view()))>;
template <class T> inline constexpr bool has_codec = compiles<void, Encodes, T> && compiles<void, Decodes, T>;

template <class S>
using AppliesAt = Becomes<decltype(lvalue<S>().apply(std::declval<typename S::Command>(), Position())), typename S::Answer>;
template <class S> using Applies = Becomes<decltype(lvalue<S>().apply(std::declval<typename S::Command>())), typename S::Answer>;

// has_NAME tells whether a class has any member of that name, even a private or overloaded one: the name is then ambiguous in a
// class that also inherits it from elsewhere. fits_NAME tells whether the member can be used as the last argument says.
#define RSL_MEMBER_(name, ...)                                                                    \
    struct With_##name {                                                                          \
        int name;                                                                                 \
    };                                                                                            \
    template <class S> using Lacks_##name = decltype(&Both<S, With_##name>::name);                \
    template <class S> using Fits_##name = __VA_ARGS__;                                           \
    template <class S> inline constexpr bool has_##name = !compiles<void, Lacks_##name, S>;       \
    template <class S> inline constexpr bool fits_##name = compiles<void, Fits_##name, S>;        \
    template <class S> inline constexpr bool lacks_or_fits_##name = !has_##name<S> || fits_##name<S>

struct Nothing {};
template <class S, class Other> struct Both : std::conditional_t<std::is_final_v<S>, Nothing, S>, Other {};

// The braces around a number refuse a parameter that is too narrow for it.
RSL_MEMBER_(save, IsVoid<decltype(lvalue<const S>().save(lvalue<std::ostream>()))>);
RSL_MEMBER_(load, IsVoid<decltype(lvalue<S>().load(lvalue<std::istream>()))>);
RSL_MEMBER_(snapshot, IsVoid<decltype(lvalue<std::decay_t<decltype(lvalue<const S>().snapshot())>>()(lvalue<std::ostream>()))>);
RSL_MEMBER_(advance, IsVoid<decltype(lvalue<S>().advance(Time()))>);
RSL_MEMBER_(alarm, Is<std::optional<Time>, std::decay_t<decltype(lvalue<const S>().alarm())>>);
RSL_MEMBER_(digest, IsHash<decltype(lvalue<const S>().digest())>);
RSL_MEMBER_(service_version, Is<std::uint32_t, decltype(S::service_version())>);
RSL_MEMBER_(required_version, Is<std::uint32_t, decltype(S::required_version(lvalue<const typename S::Command>()))>);
RSL_MEMBER_(use_set_version, IsVoid<decltype(lvalue<S>().use_set_version({lvalue<std::uint32_t>()}))>);
RSL_MEMBER_(begin, IsVoid<decltype(lvalue<S>().begin())>);
RSL_MEMBER_(commit, IsVoid<decltype(lvalue<S>().commit(Notes()))>);
RSL_MEMBER_(rollback, IsVoid<decltype(lvalue<S>().rollback())>);
RSL_MEMBER_(sync, IsVoid<decltype(lvalue<S>().sync(Notes()))>);
RSL_MEMBER_(note, Is<std::optional<std::string>, decltype(lvalue<const S>().note({lvalue<std::uint32_t>()}))>);
#undef RSL_MEMBER_

template <class S> inline constexpr bool is_serialized = !has_load<S> && !has_save<S> && !has_snapshot<S> && lists_values<S>;

template <class S> using ChoosesCopy = Is<SavedCopy, typename S::Snapshot>;
template <class S> inline constexpr bool chooses_copy = compiles<void, ChoosesCopy, S>;

// The type of the result decides, so that an unrelated member of the state cannot match by its name.
template <class S> using ChangesDigest = Is<DigestChange, std::decay_t<decltype(lvalue<S>().digest_changed_in_service_version())>>;
template <class S> inline constexpr bool changes_digest = compiles<void, ChangesDigest, S>;

// begin does not count, because containers have it too.
template <class S> inline constexpr bool is_on_disk = has_commit<S> || has_sync<S> || has_note<S>;

template <class S> constexpr bool check_members() {
    static_assert(!std::is_final_v<S>, "rsl: a state must not be final, because its members could not be checked then");
    static_assert(has_codec<typename S::Command>, "rsl: Command needs an rsl::Codec with encode and decode");
    static_assert(std::disjunction_v<std::is_void<typename S::Answer>, std::bool_constant<has_codec<typename S::Answer>>>,
                  "rsl: Answer needs an rsl::Codec with encode and decode, or has to be void");
    static_assert(compiles<void, Applies, S> || compiles<void, AppliesAt, S>,
                  "rsl: a state needs the public member: Answer apply(Command), or Answer apply(Command, rsl::Position)");
    static_assert(fits_load<S> || is_serialized<S>, "rsl: a state needs the public member: void load(std::istream&), or RSL_FIELDS");
    static_assert(has_save<S> || has_snapshot<S> || is_serialized<S> || std::is_final_v<S>, "rsl: a state needs save or snapshot");
    static_assert(lacks_or_fits_save<S>, "rsl: save has to be public: void save(std::ostream&) const");
    static_assert(lacks_or_fits_snapshot<S>, "rsl: snapshot has to be public and const, and return a function: void(std::ostream&)");
    static_assert(!chooses_copy<S> || !has_snapshot<S>, "rsl: a state has either rsl::SavedCopy or a snapshot of its own");
    static_assert(lacks_or_fits_advance<S>, "rsl: advance has to be public: void advance(rsl::Time)");
    static_assert(lacks_or_fits_alarm<S>, "rsl: alarm has to be public: std::optional<rsl::Time> alarm() const");
    static_assert(!has_alarm<S> || has_advance<S>, "rsl: a state with an alarm needs: void advance(rsl::Time)");
    static_assert(lacks_or_fits_digest<S>, "rsl: digest has to be public: std::uint64_t digest() const");
    static_assert(lacks_or_fits_service_version<S>, "rsl: service_version has to be public: static std::uint32_t service_version()");
    static_assert(!changes_digest<S> || has_service_version<S>, "rsl: a state with an rsl::DigestChange needs service_version");
    static_assert(lacks_or_fits_required_version<S>,
                  "rsl: required_version has to be public: static std::uint32_t required_version(const Command&)");
    static_assert(lacks_or_fits_use_set_version<S>, "rsl: use_set_version has to be public: void use_set_version(std::uint32_t)");
    if constexpr (is_on_disk<S>) {
#define RSL_ON_DISK_ "rsl: a state with commit, sync or note is on disk, and needs the public member: "
        static_assert(fits_begin<S>, RSL_ON_DISK_ "void begin()");
        static_assert(fits_commit<S>, RSL_ON_DISK_ "void commit(const rsl::Notes&)");
        static_assert(fits_rollback<S>, RSL_ON_DISK_ "void rollback()");
        static_assert(fits_sync<S>, RSL_ON_DISK_ "void sync(const rsl::Notes&)");
        static_assert(fits_note<S>, RSL_ON_DISK_ "std::optional<std::string> note(std::uint32_t) const");
        static_assert(has_snapshot<S>, RSL_ON_DISK_ "snapshot() const");
#undef RSL_ON_DISK_
    }
    return true;
}

// Makes a state with its constructor.
template <class S> struct Construct {
    S operator()() const {
        static_assert(std::is_default_constructible_v<S>, "rsl: a state needs a default constructor, or start a function that makes it");
        return S();
    }
    S operator()(const std::filesystem::path& store) const {
        static_assert(std::is_constructible_v<S, const std::filesystem::path&>,
                      "rsl: a state on disk needs a constructor from a std::filesystem::path, or start a function that opens it");
        return S(store);
    }
};

// What the library holds for an application, until it releases that.
template <class Make> struct Context {
    Make make;
    std::shared_ptr<const Log> log;
    LayoutCheck layouts;
};

template <class T> bool has_unordered_bytes(const T*) {
    if constexpr (std::is_base_of_v<StructCodec<T, true>, Codec<T>>) {
        return holds_hash_table<T>();
    } else if constexpr (compiles<void, IsOptional, T>) {
        return has_unordered_bytes(static_cast<const typename T::value_type*>(nullptr));
    } else {
        return false;
    }
}

// The shape of a command or an answer. A codec of the program's own has none.
template <class T> std::size_t shape_of_encoded([[maybe_unused]] LayoutBuilder& builder) {
    if constexpr (std::is_void_v<T>) {
        return 0;
    } else if constexpr (std::is_base_of_v<StructCodec<T, true>, Codec<T>>) {
        return builder.of_type<T>();
    } else if constexpr (compiles<void, IsOptional, T>) {
        const std::size_t item = shape_of_encoded<typename T::value_type>(builder);
        return item == 0 ? 0 : builder.optional_of(item);
    } else {
        return 0;
    }
}

template <class S> Layout layout_of(const S& empty) {
    LayoutBuilder builder;
    const std::size_t state = builder.of_value(empty);
    const std::size_t command = shape_of_encoded<typename S::Command>(builder);
    const std::size_t answer = shape_of_encoded<typename S::Answer>(builder);
    return builder.finish(state, command, answer);
}

template <class S, class Make> struct Application {
    using Command = typename S::Command;
    using Answer = typename S::Answer;

    // The table owns a new context, which any start releases.
    static rsl_application table(Make make, const std::shared_ptr<const Log>& entries, Level level) {
        rsl_application all{};
        all.struct_size = sizeof all;
        all.release = release;
        all.log = *entries ? log : nullptr;
        all.log_level = static_cast<std::int32_t>(level);
        all.create = create;
        all.destroy = destroy<Held<S>>;
        all.apply = apply;
        all.load = load;
        all.states = std::is_empty_v<Make> ? RSL_STATES_SEPARATE : RSL_STATES_MAY_SHARE;
        if constexpr (fits_service_version<S>) all.version = S::service_version();
        if constexpr (changes_digest<S>) all.digest_changed_in_service_version = S::digest_changed_in_service_version().version;
        if constexpr (fits_save<S> || is_serialized<S>) all.save = save;
        if constexpr (fits_use_set_version<S>) all.use_version = use_version;
        if constexpr (fits_advance<S>) all.advance = advance;
        if constexpr (fits_alarm<S>) all.alarm = alarm;
        if constexpr (fits_digest<S> || is_serialized<S>) all.digest = digest;
        if constexpr (!fits_digest<S> && is_serialized<S>) all.digest_scheme = digest_scheme;
        all.has_unordered_commands = has_unordered_bytes(static_cast<const Command*>(nullptr));
        if constexpr (fits_snapshot<S>) {
            using Snapshot = std::decay_t<decltype(lvalue<const S>().snapshot())>;
            all.snapshot = snapshot<Snapshot>;
            all.save_snapshot = save_snapshot<Snapshot>;
            all.destroy_snapshot = destroy<Snapshot>;
        } else if constexpr (chooses_copy<S>) {
            all.snapshot = saved_copy;
            all.save_snapshot = save_snapshot<Blocks>;
            all.destroy_snapshot = destroy<Blocks>;
        }
        if constexpr (is_on_disk<S>) {
            all.begin = begin;
            all.commit = commit;
            all.rollback = rollback;
            all.sync = sync;
            all.note = note;
        }
        all.ctx = new Context<Make>{std::move(make), entries, {}};
        return all;
    }

    static S& own(void* state) { return static_cast<Held<S>*>(state)->state; }
    static const S& own(const void* state) { return state_in<S>(state); }
    static LayoutCheck& layouts_of(const void* state) { return *static_cast<const Held<S>*>(state)->layouts; }
    static Notes notes_of(const rsl_note* notes, std::size_t count) {
        Notes all;
        all.reserve(count);
        for (std::size_t at = 0; at < count; ++at) all.emplace_back(notes[at].key, view_of(notes[at].bytes, notes[at].len));
        return all;
    }
    static Command decode(const rsl_command& command) {
        try {
            return Codec<Command>::decode(view_of(command.bytes, command.len));
        } catch (...) {
            const std::string why = thrown_text();
            throw std::runtime_error("a command that another version of the service has written cannot be read: " + why);
        }
    }
    static Answer run(S& state, const rsl_command& command) {
        if constexpr (compiles<void, AppliesAt, S>) {
            return state.apply(decode(command), position_of(command.position));
        } else {
            return state.apply(decode(command));
        }
    }

    static void write_state(const void* state, std::ostream& out) {
        if constexpr (is_serialized<S>) {
            NumberWriter<true> writer{out.rdbuf()};
            write_value(own(state), writer);
            out << layouts_of(state).bytes();
        } else {
            own(state).save(out);
        }
    }
    static void read_state(void* state, std::istream& in) {
        try {
            if constexpr (is_serialized<S>) {
                read_checkpoint(own(state), *in.rdbuf(), layouts_of(state).layout());
            } else {
                own(state).load(in);
            }
        } catch (const LayoutDiffers& refusal) {
            layouts_of(state).refuse_build(refusal);
            throw;
        }
    }
    static std::uint64_t digest_of(const S& state) {
        if constexpr (fits_digest<S>) {
            return state.digest();
        } else {
            Hasher hasher;
            write_value(state, hasher);
            return hasher.hash;
        }
    }

    // The object is exactly a T, so its destructor need not be virtual.
#ifdef __GNUC__
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdelete-non-virtual-dtor"
#endif
    template <class T> static void RSL_CALL destroy(void* object) noexcept {
        guarded([&] { delete static_cast<T*>(object); });
    }
#ifdef __GNUC__
#pragma GCC diagnostic pop
#endif
    static void RSL_CALL release(void* ctx) noexcept { destroy<Context<Make>>(ctx); }
    static void RSL_CALL log(void* ctx, std::int32_t level, const char* text) noexcept {
        const Inside inside;
        try {
            (*static_cast<Context<Make>*>(ctx)->log)(static_cast<Level>(level), text);
        } catch (...) {
            // The log itself has failed, so there is nobody to tell.
        }
    }
    static std::int32_t RSL_CALL create(void* ctx, [[maybe_unused]] const char* store, void** state) noexcept {
        return guarded([&] {
            auto& context = *static_cast<Context<Make>*>(ctx);
            const Make& make = context.make;
            context.layouts.throw_if_refused();
            std::unique_ptr<Held<S>> held;
            if constexpr (is_on_disk<S>) {
                held.reset(new Held<S>{S(make(path_of(store))), &context.layouts});
            } else {
                held.reset(new Held<S>{S(make()), &context.layouts});
            }
            if constexpr (is_serialized<S>) context.layouts.describe_once([&] { return layout_of(held->state); });
            *state = held.release();
        });
    }
    static std::int32_t RSL_CALL apply(void* state, const rsl_command* command, [[maybe_unused]] rsl_output* answer) noexcept {
        return guarded([&] {
            if constexpr (std::is_void_v<Answer>) {
                run(own(state), *command);
            } else {
                const Answer value = run(own(state), *command);
                std::string space;
                std::string_view bytes;
                try {
                    bytes = encoded(value, space);
                } catch (const std::bad_alloc&) {
                    // The other members may have the memory, and would give another answer.
                    throw;
                } catch (...) {
                    // The caller gets AnswerLost. With MinGW, the call that has thrown may have overwritten the variable.
                    bytes = no_answer;
                }
                put(answer, bytes);
            }
        });
    }
    static std::int32_t RSL_CALL save(const void* state, rsl_output* into) noexcept {
        return guarded([&] { write_stream(into, [&](std::ostream& out) { write_state(state, out); }); });
    }
    static std::int32_t RSL_CALL load(void* state, rsl_input* from) noexcept {
        return guarded([&] { read_stream(from, [&](std::istream& in) { read_state(state, in); }); });
    }
    template <class Snapshot> static std::int32_t RSL_CALL snapshot(const void* state, void** taken) noexcept {
        return guarded([&] { *taken = new Snapshot(own(state).snapshot()); });
    }
    static std::int32_t RSL_CALL saved_copy(const void* state, void** taken) noexcept {
        return guarded([&] {
            auto blocks = std::make_unique<Blocks>();
            write_stream(*blocks, [&](std::ostream& out) { write_state(state, out); });
            *taken = blocks.release();
        });
    }
    template <class Snapshot> static std::int32_t RSL_CALL save_snapshot(void* taken, rsl_output* into) noexcept {
        return guarded([&] { write_stream(into, *static_cast<Snapshot*>(taken)); });
    }
    static std::int32_t RSL_CALL use_version(void* state, std::uint32_t version) noexcept {
        return guarded([&] { own(state).use_set_version(version); });
    }
    static std::int32_t RSL_CALL advance(void* state, std::uint64_t time_us) noexcept {
        return guarded([&] { own(state).advance(time_of(time_us)); });
    }
    static std::int32_t RSL_CALL alarm(void* state, std::uint64_t* time_us) noexcept {
        return guarded([&] {
            if (const std::optional<Time> time = std::as_const(own(state)).alarm()) *time_us = microseconds(*time);
        });
    }
    static std::int32_t RSL_CALL digest(const void* state, std::uint64_t* hash) noexcept {
        return guarded([&] { *hash = digest_of(own(state)); });
    }
    static std::int32_t RSL_CALL begin(void* state) noexcept {
        return guarded([&] { own(state).begin(); });
    }
    static std::int32_t RSL_CALL commit(void* state, const rsl_note* notes, std::size_t count) noexcept {
        return guarded([&] { own(state).commit(notes_of(notes, count)); });
    }
    static void RSL_CALL rollback(void* state) noexcept {
        guarded([&] { own(state).rollback(); });
    }
    static std::int32_t RSL_CALL sync(void* state, const rsl_note* notes, std::size_t count) noexcept {
        return guarded([&] { own(state).sync(notes_of(notes, count)); });
    }
    static std::int32_t RSL_CALL note(const void* state, std::uint32_t key, rsl_output* into) noexcept {
        return guarded([&] {
            if (const auto value = own(state).note(key)) put(into, *value);
        });
    }
};

// Runs a start of the C ABI. Returns the log, which lives for as long as the application does.
template <class S, class Make, class Start> std::weak_ptr<const Log> launch(const Settings& settings, Make make, Start start) {
    static_assert(check_members<S>());
    static_assert(is_on_disk<S> ? std::is_invocable_v<const Make&, std::filesystem::path> : std::is_invocable_v<const Make&>,
                  "rsl: the function that makes a state is const, and takes nothing, or for a state on disk a std::filesystem::path");
    check_abi();
    const std::vector<rsl_setting> lent = lend(settings);
    const auto log = std::make_shared<const Log>(settings.log);
    const rsl_application table = Application<S, Make>::table(std::move(make), log, settings.log_level);
    const rsl_status status = start(&table, lent.data(), lent.size());
    if (status == RSL_E_ABI) table.release(table.ctx);
    check(status);
    return log;
}

// A write of this command, whose bytes are in the command or in the space. One that cannot be read again would end every member.
template <class S> rsl_write write_of(const typename S::Command& command, std::string& space) {
    using Command = typename S::Command;
    try {
        const std::string_view bytes = encoded(command, space);
        if constexpr (!is_bytes<Command> && !is_integer64<Command>) static_cast<void>(Codec<Command>::decode(bytes));
        rsl_write write{};
        write.struct_size = sizeof write;
        write.bytes = reinterpret_cast<const std::uint8_t*>(bytes.data());
        write.len = bytes.size();
        if constexpr (fits_required_version<S>) write.required_version = S::required_version(command);
        return write;
    } catch (...) {
        throw Error(Code::Invalid, std::string("the command cannot be replicated: ") + thrown_text(), true);
    }
}

// Lends a function to the C ABI for the time of one call, and keeps an exception for the caller.
template <class Argument, class Function> struct Lent {
    static void RSL_CALL call(void* ctx, Argument argument) noexcept {
        auto* self = static_cast<Lent*>(ctx);
        const Inside inside;
        try {
            self->function(argument);
        } catch (...) {
            self->thrown = std::current_exception();
        }
    }

    Function function;
    std::exception_ptr thrown;
};

template <class Argument, class Function, class Use> void with_callback(Function function, Use use) {
    Lent<Argument, Function> lent{std::move(function), nullptr};
    check(use(&lent.call, &lent));
    try {
        if (lent.thrown) std::rethrow_exception(lent.thrown);
    } catch (...) {
        throw thrown_error();
    }
}

}  // namespace detail

}  // namespace rsl

#endif
