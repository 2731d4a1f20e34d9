// A ledger whose lines ../rust/ledger.rs describes.
#include <iostream>
#include <map>
#include <optional>
#include <set>
#include <sstream>
#include <unordered_map>

#include <rsl_replicated.h>

// Release 2.0.0 has a list by hand in place of the macro, and leaves a skipped field out of it.
#ifdef RSL_FIELDS
#define AND_SKIP(name) , RSL_SKIP(name)
#else
#define RSL_FIELDS(...) template <class Archive> void serialize(Archive& archive) { archive(__VA_ARGS__); }
#define AND_SKIP(name)
#endif

struct Payment {
    RSL_FIELDS(amount, names)

    std::uint64_t amount = 0;
    std::vector<std::string> names;
};

enum class Size { None, Small, Large };

struct Account {
    RSL_FIELDS(balance, last)

    std::uint64_t balance = 0;
    Size last = Size::None;
};

struct Ledger {
    using Command = Payment;
    using Answer = std::uint64_t;

    Answer apply(const Command& payment) {
        for (const std::string& name : payment.names) {
            accounts[name].balance += payment.amount;
            accounts[name].last = payment.amount < 6 ? Size::Small : Size::Large;
        }
        index.reset();
        vouchers.erase("first");
        greeting.reset();
        steps.resize(1);
        thirds += static_cast<double>(payment.amount) / 3;
        return accounts.at(payment.names.at(0)).balance;
    }

    RSL_FIELDS(accounts, vouchers, greeting, steps, thirds AND_SKIP(index))

    std::string show() const {
        std::ostringstream text;
        for (const auto& [name, account] : accounts) text << name << ' ' << account.balance << ' ' << static_cast<int>(account.last) << ' ';
        text << vouchers.size() << ' ' << greeting.value_or("none") << ' ' << steps.size() << ' ' << std::hexfloat << thirds;
        return text.str();
    }

    bool find(const std::string& name) const {
        const std::lock_guard<std::mutex> lock(index_mutex);
        if (!index) {
            index.emplace();
            for (const auto& entry : accounts) index->insert(entry.first);
        }
        return index->count(name) != 0;
    }

    std::map<std::string, Account> accounts;
    // The first payment empties or shortens these three, so a load must not keep their initial values.
    std::unordered_map<std::string, std::uint64_t> vouchers{{"first", 5}};
    std::optional<std::string> greeting = "hello";
    std::vector<int> steps{1, 2, 3};
    double thirds = 0.1;
    // It is not saved. Reads run beside each other, and the first one builds it.
    mutable std::optional<std::set<std::string>> index;
    static inline std::mutex index_mutex;
};

using Member = rsl::Replicated<Ledger>;

static Payment read_payment(std::istream& words) {
    Payment payment;
    words >> payment.amount;
    for (std::string name; words >> name;) payment.names.push_back(name);
    return payment;
}

static std::string answer(const Member& member, const std::string& line) {
    std::istringstream words(line);
    std::string verb;
    words >> verb;
    if (verb == "pay") return std::to_string(member.write(read_payment(words)).get());
    if (verb == "show") return member.read([](const Ledger& ledger) { return ledger.show(); }).get();
    if (verb == "checkpoint") {
        member.checkpoint().get();
        return "0";
    }
    std::string word;
    words >> word;
    if (verb == "keyed") return std::to_string(member.write_idempotent(word, line, std::chrono::hours(1), read_payment(words)).get());
    if (verb == "once") return std::to_string(member.write_once({1, std::stoull(word)}, read_payment(words)).get());
    if (verb == "find") return member.read([word](const Ledger& ledger) { return ledger.find(word); }).get() ? "true" : "false";
    throw std::invalid_argument("no such request: " + line);
}

int main(int count, char** arguments) {
    rsl::Settings settings;
    for (const std::string& argument : std::vector<std::string>(arguments + 1, arguments + count)) {
        const std::size_t equals = argument.find('=');
        settings.set(argument.substr(0, equals), argument.substr(equals + 1));
    }
    const Member member = Member::start(settings).value();
    for (std::string line; std::getline(std::cin, line);) {
        try {
            std::cout << answer(member, line) << std::endl;
        } catch (const rsl::Error& error) {
            if (error.code() == rsl::Code::OtherCommand) {
                std::cout << "another command" << std::endl;
            } else {
                std::cout << (error.is_not_executed() ? "not done: " : "perhaps done: ") << error.what() << std::endl;
            }
        }
    }
}
