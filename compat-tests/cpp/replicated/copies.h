// rsl::SavedCopy, and the runs in which RSL_FIELDS writes a text [V7-60].
#pragma once

#include "types.h"

// A copy of this object would share its text.
struct SharedText {
    using Command = std::uint64_t;
    using Answer = std::uint64_t;
    using Snapshot = rsl::SavedCopy;

    Answer apply(Command number) { return text->append(number % 20, static_cast<char>(number % 128)).size(); }
    template <class Archive> void serialize_unchecked(Archive& archive) { archive(*text); }

    std::shared_ptr<std::string> text = std::make_shared<std::string>();
};

// It inherits the choice, and has another format.
struct OwnFormat : SharedText {
    void save(std::ostream& out) const { out << *text; }
    void load(std::istream& in) { text->assign(std::istreambuf_iterator<char>(in), {}); }
};

template <class State> std::string copy_before_a_command(const std::string& text) {
    using Application = rsl::detail::Application<State, rsl::detail::Construct<State>>;
    const rsl_application table = Application::table({}, std::make_shared<const rsl::detail::Log>(), rsl::Level::Error);
    void *held = nullptr, *taken = nullptr;
    CHECK(table.create(table.ctx, nullptr, &held) == 0);
    *Application::own(held).text = text;
    CHECK(table.snapshot(held, &taken) == 0);
    Application::own(held).apply(1);
    std::ostringstream out;
    (*static_cast<rsl::detail::Blocks*>(taken))(out);
    table.destroy_snapshot(taken);
    table.destroy(held);
    table.release(table.ctx);
    return out.str();
}

inline void copies() {
    std::mt19937_64 random(1);
    for (const std::size_t length : {0u, 7u, 8u, 9u, 65'536u, 65'537u, 400'000u}) {
        std::string text;
        while (text.size() < length) text += static_cast<char>(random() % 135);
        CHECK(saved(text) == saved(std::deque<char>(text.begin(), text.end())));
        SharedText listed;
        *listed.text = text;
        CHECK(copy_before_a_command<SharedText>(text) == saved(listed) + rsl::detail::encode_layout(rsl::detail::layout_of(listed)));
        CHECK(copy_before_a_command<OwnFormat>(text) == text);
    }
    const auto draw = [](std::uint64_t number) { return number; };
    rsl::TestSet<SharedText>(3).shake(1, 0, draw, [](const SharedText& state) { return std::to_string(digest_of(state)); });
}
