// The settings of a replica. A part of rsl_replicated.h.
#ifndef RSL_REPLICATED_SETTINGS_H_
#define RSL_REPLICATED_SETTINGS_H_

#include <functional>
#include <initializer_list>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "values.h"

namespace rsl {

// How much a log entry matters. An alert needs an operator.
enum class Level { Debug = RSL_ENTRY_DEBUG, Info, Warning, Error, Alert };

// Settings by name, such as {{"id", "1"}, {"election_delay", "3 s"}}. docs/SERVICES.md and docs/SETTINGS.md list the names.
struct Settings {
    using Pair = std::pair<std::string, std::string>;

    Settings() = default;
    Settings(std::initializer_list<Pair> first) : values(first) {}
    // Of two values with the same name, the later one counts.
    Settings& set(std::string name, std::string value) {
        values.emplace_back(std::move(name), std::move(value));
        return *this;
    }

    std::vector<Pair> values;
    // Takes the log entries in place of standard error. It runs on several threads at once, must return soon, and may not call a replica.
    std::function<void(Level, std::string_view)> log;
    Level log_level = Level::Warning;  // The lowest level that is logged.
};

}  // namespace rsl

#endif
