// The snapshot that holds the bytes of a checkpoint in memory. A part of rsl_replicated.h.
#ifndef RSL_REPLICATED_SAVED_COPY_H_
#define RSL_REPLICATED_SAVED_COPY_H_

#include <algorithm>
#include <cstddef>
#include <memory>
#include <ostream>
#include <streambuf>
#include <utility>
#include <vector>

namespace rsl {

// A state with RSL_FIELDS or save gets a snapshot by this public line:
//
//     using Snapshot = rsl::SavedCopy;
//
// The member then pauses only to save the state into memory, and another thread writes the file. That takes
// as much memory as the checkpoint has bytes. No object is copied, so pointers in the state do no harm.
struct SavedCopy {};

namespace detail {

// Bytes in blocks of growing size. A single string could need twice its memory while it grows.
class Blocks final : public std::streambuf {
public:
    // Writes the bytes, once.
    void operator()(std::ostream& out) {
        for (Block& block : blocks_) {
            const char* first = block.bytes.get();
            const char* end = &block == &blocks_.back() ? pptr() : first + block.size;
            out.write(first, end - first);
            block.bytes.reset();
        }
    }

private:
    struct Block {
        std::unique_ptr<char[]> bytes;
        std::size_t size;
    };

    static constexpr std::size_t min_size = 64 << 10;
    // An allocator returns a block of this size to the system when it is freed, so the proof that follows a
    // save does not add to the copy's memory.
    static constexpr std::size_t max_size = 64 << 20;

    int_type overflow(int_type next) override {
        if (next == traits_type::eof()) return traits_type::not_eof(next);
        const std::size_t size = blocks_.empty() ? min_size : std::min<std::size_t>(max_size, 4 * blocks_.back().size);
        blocks_.push_back({std::unique_ptr<char[]>(new char[size]), size});
        char* first = blocks_.back().bytes.get();
        setp(first, first + size);
        return sputc(traits_type::to_char_type(next));
    }

    std::vector<Block> blocks_;
};

}  // namespace detail

}  // namespace rsl

#endif
