// The C++ member of `cargo xtask large` and `cargo xtask bulk`. The first describes its arguments and its lines.
#include <iostream>
#include <map>
#include <sstream>

#include <rsl_replicated.h>

using namespace std::chrono_literals;
using Number = rsl::Codec<std::uint64_t>;

struct Entries {
    using Command = std::string;
    using Answer = std::uint64_t;

    Answer apply(const Command& command) {
        const std::uint64_t first = Number::decode(std::string_view(command).substr(0, 8));
        const std::uint64_t count = Number::decode(std::string_view(command).substr(8, 8));
        for (std::uint64_t key = first; key < first + count; ++key) values.insert_or_assign(values.end(), key, std::string(100, 'x'));
        return values.size();
    }
    RSL_FIELDS(values)

    std::map<std::uint64_t, std::string> values;
};

struct WithSnapshot : Entries {
    using Snapshot = rsl::SavedCopy;
    RSL_FIELDS(values)
};

// A state with RSL_FIELDS always has a digest, so this one has a digest that costs nothing.
struct Unchecked : Entries {
    std::uint64_t digest() const { return values.size(); }
    RSL_FIELDS(values)
};

template <class Work> static std::uint64_t microseconds_of(Work work) {
    const auto begun = std::chrono::steady_clock::now();
    work();
    return static_cast<std::uint64_t>((std::chrono::steady_clock::now() - begun) / 1us);
}

template <class State> static std::uint64_t time_digest(const State& state) {
    return microseconds_of([&] {
        rsl::detail::Hasher hasher;
        rsl::detail::write_value(state, hasher);
        [[maybe_unused]] const volatile std::uint64_t digest = hasher.hash;
    });
}

// C++ has no usual serializer. This is the least that one can do: each key, length and text, as it is in memory.
static void save_plainly(const Entries& state, std::streambuf& into) {
    for (const auto& [key, text] : state.values) {
        const std::uint64_t head[2] = {key, text.size()};
        into.sputn(reinterpret_cast<const char*>(head), sizeof head);
        into.sputn(text.data(), static_cast<std::streamsize>(text.size()));
    }
}

static void load_plainly(Entries& state, std::streambuf& from) {
    for (std::uint64_t head[2]; from.sgetn(reinterpret_cast<char*>(head), sizeof head) == sizeof head;) {
        std::string text(head[1], '\0');
        from.sgetn(text.data(), static_cast<std::streamsize>(text.size()));
        state.values.emplace_hint(state.values.end(), head[0], std::move(text));
    }
}

// Times a save into memory or a load from there, by the state helper or plainly.
static std::uint64_t time_bytes(const Entries& state, const std::string& verb) {
    static std::stringbuf of_helper, plain;
    of_helper.pubseekpos(0);
    plain.pubseekpos(0);
    Entries loaded;
    const rsl::detail::Layout layout = rsl::detail::layout_of(loaded);
    if (verb == "plain-save") return microseconds_of([&] { save_plainly(state, plain); });
    if (verb == "plain-load") return microseconds_of([&] { load_plainly(loaded, plain); });
    if (verb == "load") return microseconds_of([&] { rsl::detail::read_checkpoint(loaded, of_helper, layout); });
    return microseconds_of([&] {
        rsl::detail::NumberWriter<true> writer{&of_helper};
        rsl::detail::write_value(state, writer);
        std::ostream(&of_helper) << rsl::detail::encode_layout(layout);
    });
}

template <class State> static std::uint64_t answer(const rsl::Replicated<State>& member, std::istream& words) {
    std::string verb;
    words >> verb;
    if (verb == "write") {
        std::uint64_t first = 0, count = 0, padding = 0;
        words >> first >> count >> padding;
        std::string command;
        Number::encode(first, command);
        Number::encode(count, command);
        return member.write(command.append(padding, '\0'), 100s).get();
    }
    if (verb == "read") return member.read([](const State&) { return std::uint64_t{0}; }).get();
    if (verb == "digest") return member.read_local(time_digest<State>).value();
    if (verb == "save" || verb == "load" || verb == "plain-save" || verb == "plain-load") {
        return member.read_local([&verb](const State& state) { return time_bytes(state, verb); }).value();
    }
    if (verb == "run") return member.progress()->run;
    if (std::string id; verb == "lead" && words >> id) {
        member.transfer_leadership_to(id).get();
        return 0;
    }
    throw std::invalid_argument("no such call");
}

template <class State> static void serve(const rsl::Settings& settings) {
    const auto member = rsl::Replicated<State>::start(settings).value();
    for (std::string line, tag; std::getline(std::cin, line);) {
        std::istringstream words(line);
        words >> tag;
        try {
            const std::uint64_t value = answer(member, words);
            std::cout << tag << " ok " << value << std::endl;
        } catch (const std::exception& error) {
            std::cout << tag << " unknown " << error.what() << std::endl;
        }
    }
}

int main(int count, char** arguments) {
    rsl::Settings settings;
    bool is_checked = true;
    bool has_snapshot = false;
    for (const std::string& argument : std::vector<std::string>(arguments + 1, arguments + count)) {
        if (argument == "snapshot") {
            has_snapshot = true;
            continue;
        }
        settings.set(argument.substr(0, argument.find('=')), argument.substr(argument.find('=') + 1));
        is_checked = is_checked && argument != "prove_checkpoints=off";
    }
    if (!is_checked) {
        serve<Unchecked>(settings);
    } else if (has_snapshot) {
        serve<WithSnapshot>(settings);
    } else {
        serve<Entries>(settings);
    }
}
