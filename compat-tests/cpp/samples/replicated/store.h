// The state of a key-value service. Its commands are "set KEY VALUE" and "delete KEY".
#pragma once
#include <iomanip>
#include <map>
#include <sstream>

#include <rsl_replicated.h>

struct Store {
    using Command = std::string;
    using Answer = std::string;

    Answer apply(const Command& command) {
        std::istringstream words(command);
        std::string verb, key, value;
        words >> verb >> key >> std::ws;
        if (verb == "delete") return values.erase(key) ? "deleted" : "no such key";
        if (verb != "set" || !std::getline(words, value)) return "say: set KEY VALUE, delete KEY or get KEY";
        values[key] = value;
        return "ok";
    }
    void save(std::ostream& out) const {
        for (const auto& [key, value] : values) out << std::quoted(key) << std::quoted(value);
    }
    void load(std::istream& in) {
        for (std::string key, value; in >> std::quoted(key) >> std::quoted(value);) values[key] = value;
    }
    std::string get(const std::string& key) const { return values.count(key) ? values.at(key) : "no such key"; }

    std::map<std::string, std::string> values;
};
