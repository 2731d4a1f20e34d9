// Tests the key-value service on a set of three members inside this process.
#include <iostream>

#include "store.h"

static void expect(const std::string& found, const std::string& wanted) {
    if (found != wanted) throw std::runtime_error("found \"" + found + "\" in place of \"" + wanted + "\"");
}

static std::string everything(const Store& store) {
    std::string text;
    for (const auto& [key, value] : store.values) text += key + "=" + value + ";";
    return text;
}

int main() try {
    rsl::TestSet<Store> set(3);
    expect(set.write("set a 1"), "ok");
    expect(set.write("set b two \"words\""), "ok");
    expect(set.write("set c"), "say: set KEY VALUE, delete KEY or get KEY");

    // The set survives the loss of its leader, which then returns with the state of its checkpoint.
    const auto first = set.leader();
    set.member(first).checkpoint().get();
    set.stop(first);
    expect(set.write("delete a"), "deleted");
    set.restart(first);
    expect(set.member(first).read([](const Store& store) { return store.get("a"); }).get(), "no such key");
    expect(set.same_state(everything), "b=two \"words\";");
    std::cout << "passed\n";
} catch (const std::exception& failure) {
    std::cerr << failure.what() << '\n';
    return 1;
}
