// Writes a layout after the state in a checkpoint, and checks it in a load [V7-60]. A part of rsl_replicated.h.
//
// docs/spec/files.md has the format. Release 2.0.0 stops reading at the end of the state, so it loads such a checkpoint too.
#ifndef RSL_REPLICATED_SAVED_LAYOUT_H_
#define RSL_REPLICATED_SAVED_LAYOUT_H_

#include <cstddef>
#include <cstdint>
#include <exception>
#include <memory>
#include <mutex>
#include <sstream>
#include <stdexcept>
#include <streambuf>
#include <string>
#include <string_view>
#include <utility>

#include "layout.h"

namespace rsl {

namespace detail {

// A struct ends with a zero, so no state without a layout ends like this.
inline constexpr std::string_view layout_marker = "RSLNAME1";
// The length of the shapes, and the marker.
inline constexpr std::size_t layout_footer_size = 4 + layout_marker.size();
// It includes the footer.
inline constexpr std::size_t max_layout_size = 1 << 20;

inline std::string encode_layout(const Layout& layout) {
    std::stringbuf into;
    const NumberWriter<false> write{&into};
    write(layout.size());
    for (const Shape& shape : layout) {
        write(static_cast<std::uint64_t>(shape.kind));
        write(shape.places.size());
        for (const Shape::Place& place : shape.places) {
            write(place.name.size());
            into.sputn(place.name.data(), static_cast<std::streamsize>(place.name.size()));
            write(place.shape);
        }
    }
    std::string bytes = into.str();
    const std::size_t length = bytes.size();
    if (length > max_layout_size - layout_footer_size) throw std::length_error("the names of all fields take more than 1 MiB");
    for (int shift = 0; shift < 32; shift += 8) bytes += static_cast<char>(length >> shift);
    return bytes.append(layout_marker);
}

[[noreturn]] inline void refuse_damaged_layout() { throw std::invalid_argument("the names of the fields after the state are damaged"); }

// `bytes` lack the footer.
inline Layout decode_layout(std::string_view bytes) {
    std::stringbuf from{std::string(bytes)};
    const auto read = [&from](std::size_t least, std::size_t most) {
        std::uint64_t number = 0;
        try {
            number = read_number(from).bits.low;
        } catch (const std::invalid_argument&) {
            refuse_damaged_layout();
        }
        if (number < least || number > most) refuse_damaged_layout();
        return static_cast<std::size_t>(number);
    };
    // A shape has at least two bytes.
    const std::size_t count = read(1, bytes.size() / 2);
    Layout layout;
    while (layout.size() < count) {
        Shape& shape = layout.emplace_back();
        shape.kind = static_cast<Shape::Kind>(read(1, 3));
        shape.places.resize(read(0, Shape::max_places));
        for (Shape::Place& place : shape.places) {
            place.name.resize(read(0, bytes.size()));
            // After a name that is cut short, the next number is missing.
            from.sgetn(place.name.data(), static_cast<std::streamsize>(place.name.size()));
            place.shape = read(0, count);
        }
    }
    if (from.in_avail() > 0 || layout[0].kind != Shape::Kind::Struct) refuse_damaged_layout();
    return layout;
}

inline bool ends_with_layout(std::string_view bytes) {
    return bytes.size() >= layout_footer_size && bytes.substr(bytes.size() - layout_marker.size()) == layout_marker;
}

// Compares the layout at the end of these bytes with that of this build. Returns its size, which is 0 if they have none.
inline std::size_t check_saved_layout(std::string_view bytes, const Layout& own) {
    if (!ends_with_layout(bytes)) return 0;
    const std::size_t end = bytes.size() - layout_footer_size;
    std::size_t length = 0;
    for (std::size_t at = 0; at < 4; ++at) length |= std::size_t{static_cast<unsigned char>(bytes[end + at])} << (8 * at);
    if (length > end || length > max_layout_size - layout_footer_size) refuse_damaged_layout();
    compare_layouts(decode_layout(bytes.substr(end - length, length)), own);
    return length + layout_footer_size;
}

// Passes a stream on, and remembers enough of its last bytes for a layout. It reads into two blocks in turn.
class TailBuffer final : public std::streambuf {
public:
    explicit TailBuffer(std::streambuf& from) : from_(from) {}

    // The bytes of the stream that have been read, and those that have been fetched.
    std::uint64_t position() const { return fetched_ - static_cast<std::uint64_t>(egptr() - gptr()); }
    std::uint64_t fetched() const { return fetched_; }

    // Skips to the end of the stream, and returns its last bytes.
    std::string tail() {
        while (fetch()) continue;
        return std::string(earlier_.bytes.get(), earlier_.size).append(latest_.bytes.get(), latest_.size);
    }

private:
    struct Block {
        std::unique_ptr<char[]> bytes{new char[max_layout_size]};
        std::size_t size = 0;
    };

    int_type underflow() override { return fetch() ? traits_type::to_int_type(*gptr()) : traits_type::eof(); }

    // Only the last block of a stream is not full.
    bool fetch() {
        if (from_.sgetc() == traits_type::eof()) return false;
        std::swap(earlier_, latest_);
        char* const first = latest_.bytes.get();
        latest_.size = static_cast<std::size_t>(from_.sgetn(first, max_layout_size));
        fetched_ += latest_.size;
        setg(first, first, first + latest_.size);
        return true;
    }

    std::streambuf& from_;
    Block earlier_, latest_;
    std::uint64_t fetched_ = 0;
};

// Reads a state, and checks the layout after it.
template <class S> void read_checkpoint(S& state, std::streambuf& stream, const Layout& own) {
    TailBuffer from(stream);
    // A moved field often makes the state unreadable. The layout then has the better reason, so its error comes first.
    std::exception_ptr unreadable;
    try {
        read_value(state, &from);
    } catch (...) {
        unreadable = std::current_exception();
    }
    const std::uint64_t end_of_state = from.position();
    const std::size_t layout_size = check_saved_layout(from.tail(), own);
    if (unreadable) std::rethrow_exception(unreadable);
    if (end_of_state + layout_size != from.fetched()) throw std::invalid_argument("the state does not end where its bytes do");
}

// What the states of one member share. It has the layout before any of them is saved or loaded.
class LayoutCheck {
public:
    template <class Describe> void describe_once(Describe describe) {
        const std::lock_guard<std::mutex> lock(mutex_);
        if (!bytes_.empty()) return;
        layout_ = describe();
        bytes_ = encode_layout(layout_);
    }
    const Layout& layout() const { return layout_; }
    const std::string& bytes() const { return bytes_; }

    // After a failed load, the library tries an older checkpoint or the whole log. Those may have no layout, and this build would misread
    // them too. So the member gets no further state, which fails its start.
    void refuse_build(const LayoutDiffers& refusal) {
        const std::lock_guard<std::mutex> lock(mutex_);
        refusal_ = refusal.what();
    }
    void throw_if_refused() {
        const std::lock_guard<std::mutex> lock(mutex_);
        if (!refusal_.empty()) throw std::invalid_argument(refusal_);
    }

private:
    std::mutex mutex_;
    Layout layout_;
    std::string bytes_, refusal_;
};

}  // namespace detail

}  // namespace rsl

#endif
