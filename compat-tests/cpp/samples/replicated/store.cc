// A replicated key-value service. Any member takes commands and "get KEY" from its standard input, until that ends.
//   rsl init data/1 data/2 data/3                                        (once, when the set is created)
//   store data 1 1@127.0.0.1:4000,2@127.0.0.1:4010,3@127.0.0.1:4020      (and 2 and 3 in two other terminals)
#include <iostream>

#include "store.h"

int main(int count, char** words) {
    if (count != 4) {
        std::cerr << "usage: store DIRECTORY ID MEMBERS\n";
        return 2;
    }
    auto store = rsl::Replicated<Store>::start({{"directory", words[1]}, {"id", words[2]}, {"members", words[3]}});
    if (!store) {
        std::cerr << store.error().what() << '\n';
        return 1;
    }
    store->ended().then([](rsl::Result<void> end) {
        if (end) return;
        // The replica cannot continue. A service manager starts the service again.
        std::cerr << end.error().what() << '\n';
        std::_Exit(1);
    });
    if (store->ready().result()) std::cout << "ready" << std::endl;
    for (std::string line; std::getline(std::cin, line);) {
        auto get = [line](const Store& state) { return state.get(line.substr(4)); };
        auto answer = (line.rfind("get ", 0) == 0 ? store->read(get) : store->write(line)).result();
        if (answer) {
            std::cout << *answer << std::endl;
        } else {
            std::cout << (answer.error().is_not_executed() ? "not done: " : "perhaps done: ") << answer.error().what() << std::endl;
        }
    }
}
