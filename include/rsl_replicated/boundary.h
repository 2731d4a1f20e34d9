// Carries exceptions, settings and streams into the library and out of it. A part of rsl_replicated.h.
#ifndef RSL_REPLICATED_BOUNDARY_H_
#define RSL_REPLICATED_BOUNDARY_H_

#include <algorithm>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <cstdio>
#include <exception>
#include <filesystem>
#include <functional>
#include <istream>
#include <limits>
#include <locale>
#include <memory>
#include <ostream>
#include <stdexcept>
#include <streambuf>
#include <string>
#include <string_view>
#include <vector>

#include "codec.h"
#include "settings.h"

namespace rsl {

namespace detail {

// The text of the exception that is being handled. It is valid until that handler ends.
inline const char* thrown_text() noexcept {
    try {
        throw;
    } catch (const std::exception& thrown) {
        return thrown.what();
    } catch (...) {
        return "an exception that is no std::exception";
    }
}

inline Error thrown_error() { return Error(Code::Exception, thrown_text(), true, std::current_exception()); }

// The error of a function of the C ABI that has just failed on this thread.
inline Error refusal(rsl_status status) {
    std::string text(rsl_last_error(nullptr, 0), '\0');
    rsl_last_error(text.data(), text.size() + 1);
    switch (status) {
    case RSL_FAST_READ_STALE: return Error(Code::Stale, text, true);
    case RSL_E_ARGUMENT: return Error(Code::Invalid, text, true);
    case RSL_E_STATE: return Error(Code::Stopped, text, true);
    case RSL_E_CONFIG: return Error(Code::WrongSetting, text, true);
    case RSL_E_REENTRANT: return Error(Code::Reentrant, text, true);
    default: return Error(Code::Failed, text, false);
    }
}

inline void check(rsl_status status) {
    if (status != RSL_OK) throw refusal(status);
}

inline Error moved_from() { return Error(Code::Stopped, "this object has been moved from", true); }

// Runs steps that throw an Error, for a function that returns it.
template <class T, class Steps> Result<T> attempt(Steps steps) {
    try {
        return steps();
    } catch (const Error& error) {
        return error;
    }
}

// The C ABI would take a NUL for the end, and act on another name than was meant.
inline const char* c_text(const std::string& text, Code code = Code::Invalid, const char* name = "an argument") {
    if (text.find('\0') != std::string::npos) throw Error(code, std::string(name) + ": contains a NUL", true);
    return text.c_str();
}

inline std::string text_of(const std::filesystem::path& path) { return std::string(view_of(path.u8string())); }

inline std::filesystem::path path_of(std::string_view text) {
#ifdef __cpp_lib_char8_t
    return std::u8string(text.begin(), text.end());
#else
    return std::filesystem::u8path(text);
#endif
}

inline std::vector<rsl_setting> lend(const Settings& settings) {
    std::vector<rsl_setting> lent;
    for (const auto& [name, value] : settings.values) {
        lent.push_back({c_text(name, Code::WrongSetting, name.c_str()), c_text(value, Code::WrongSetting, name.c_str())});
    }
    return lent;
}

// An older library lacks the functions, and the loader may notice that only at their first call, by ending the process.
inline void check_abi() {
    const std::uint32_t abi = rsl_abi_version();
    if (abi >> 16 != RSL_ABI_MAJOR || (abi & 0xffff) < RSL_ABI_MINOR) {
        throw Error(Code::Failed, "the library does not have the ABI of the header that this program was compiled with", true);
    }
}

inline std::string_view view_of(const std::uint8_t* bytes, std::size_t len) { return {reinterpret_cast<const char*>(bytes), len}; }
inline Position position_of(rsl_position at) { return {at.decree, at.index}; }
inline Time time_of(std::uint64_t us) { return Time(Time::duration(static_cast<Time::rep>(std::min<std::uint64_t>(us, INT64_MAX)))); }
inline std::uint64_t microseconds(Time time) { return static_cast<std::uint64_t>(std::max<Time::rep>(time.time_since_epoch().count(), 0)); }

// At least 1, because 0 means the default to the C ABI.
inline std::uint32_t limit_of(std::chrono::milliseconds time) {
    return static_cast<std::uint32_t>(std::clamp<std::int64_t>(time.count(), 1, UINT32_MAX));
}

// Marks a thread that the library has called, where waiting for a call could wait for that very thread.
struct Inside {
    static int& depth() noexcept {
        static thread_local int count = 0;
        return count;
    }
    Inside() noexcept { ++depth(); }
    Inside(const Inside&) = delete;
    ~Inside() { --depth(); }
};

// Runs a callback of the library, which no exception may leave.
template <class Body> std::int32_t guarded(Body body) noexcept {
    const Inside inside;
    try {
        body();
        return 0;
    } catch (...) {
        return rsl_callback_failed(thrown_text());
    }
}

// What the C ABI has as a state. Its callbacks for a state get no context, so the state carries what they need of that.
template <class State> struct Held {
    State state;
    LayoutCheck* layouts;
};

template <class State> const State& state_in(const void* held) { return static_cast<const Held<State>*>(held)->state; }

using Log = std::function<void(Level, std::string_view)>;

// Logs the exception that is being handled, which has no caller to go to.
inline void report(const std::weak_ptr<const Log>& to) noexcept {
    const char* text = thrown_text();
    try {
        const std::string entry = std::string("an exception has left the completion of a call: ") + text;
        if (const auto log = to.lock(); log && *log) return (*log)(Level::Error, entry);
        std::fprintf(stderr, "%s\n", entry.c_str());
    } catch (...) {
        // The log itself has failed, so there is nobody to tell.
    }
}

inline constexpr std::size_t buffer_size = 64 << 10;

class OutputBuffer final : public std::streambuf {
public:
    explicit OutputBuffer(rsl_output* into) : into_(into), space_(new char[buffer_size]) { setp(space_.get(), space_.get() + buffer_size); }

private:
    int sync() override {
        check(rsl_output_write(into_, pbase(), static_cast<std::size_t>(pptr() - pbase())));
        setp(pbase(), epptr());
        return 0;
    }
    int_type overflow(int_type next) override {
        sync();
        return next == traits_type::eof() ? traits_type::not_eof(next) : sputc(traits_type::to_char_type(next));
    }

    rsl_output* into_;
    std::unique_ptr<char[]> space_;
};

class InputBuffer final : public std::streambuf {
public:
    explicit InputBuffer(rsl_input* from) : from_(from), space_(new char[1 + buffer_size]) {}

private:
    int_type underflow() override {
        // The last byte stays in front of the new ones, so that unget works at every place.
        char* first = space_.get() + 1;
        const bool has_last = gptr() != eback();
        if (has_last) first[-1] = gptr()[-1];
        std::size_t count = 0;
        check(rsl_input_read(from_, first, buffer_size, &count));
        setg(has_last ? first - 1 : first, first, first + count);
        return count == 0 ? traits_type::eof() : traits_type::to_int_type(*first);
    }

    rsl_input* from_;
    std::unique_ptr<char[]> space_;
};

// Streams have the classic locale, because that of the process may differ between members.
template <class Write> void write_stream(std::streambuf& buffer, Write&& write) {
    std::ostream out(&buffer);
    out.imbue(std::locale::classic());
    // The usual six digits would change a double.
    out.precision(std::numeric_limits<double>::max_digits10);
    out.exceptions(std::ios::badbit | std::ios::failbit);
    write(out);
    if (out.fail()) throw std::runtime_error("the stream has failed while the state was written");
    buffer.pubsync();
}

template <class Write> void write_stream(rsl_output* into, Write&& write) {
    OutputBuffer buffer(into);
    detail::write_stream(buffer, write);
}

template <class Read> void read_stream(rsl_input* from, Read&& read) {
    InputBuffer buffer(from);
    std::istream in(&buffer);
    in.imbue(std::locale::classic());
    in.exceptions(std::ios::badbit);
    read(in);
    // A loop that reads up to the end also leaves failbit, but together with eofbit.
    if (in.bad() || (in.fail() && !in.eof())) throw std::runtime_error("load has left its stream failed before the end");
}

// The bytes of a value. They are in the value itself, or else in the space.
template <class T> std::string_view encoded(const T& value, [[maybe_unused]] std::string& space) {
    if constexpr (is_bytes<T>) {
        return view_of(value);
    } else {
        Codec<T>::encode(value, space);
        return space;
    }
}

inline void put(rsl_output* into, std::string_view bytes) { check(rsl_output_write(into, bytes.data(), bytes.size())); }

}  // namespace detail

}  // namespace rsl

#endif
