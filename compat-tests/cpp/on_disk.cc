// A state on disk, which begins with the backup of a state in memory.
//   rsl init data/1
//   on_disk 1@127.0.0.1:4000
#include <fstream>
#include <iomanip>
#include <iostream>
#include <map>

#include <rsl_replicated.h>

struct Sum {
    using Command = std::uint64_t;
    using Answer = std::uint64_t;
    Answer apply(Command more) { return total += more; }
    RSL_FIELDS(total)
    std::uint64_t total = 0;
};

// A database in one file, which only flush writes.
class Database {
public:
    explicit Database(const std::filesystem::path& store) : file_(store / "sum") {
        std::ifstream in(file_, std::ios::binary);
        in >> sum;
        for (std::uint32_t key = 0; in >> key;) in >> std::quoted(notes_[key]);
    }
    void begin() { before_ = sum; }
    void commit(const rsl::Notes& notes) {
        for (const auto& [key, value] : notes) notes_[key] = value;
    }
    void rollback() { sum = before_; }
    void flush() const {
        std::ofstream out(file_, std::ios::binary);
        out << sum;
        for (const auto& [key, value] : notes_) out << ' ' << key << std::quoted(value);
    }
    std::optional<std::string> find(std::uint32_t key) const {
        return notes_.count(key) ? std::optional(notes_.at(key)) : std::nullopt;
    }

    std::uint64_t sum = 0;

private:
    std::filesystem::path file_;
    std::uint64_t before_ = 0;
    std::map<std::uint32_t, std::string> notes_;
};

// Sum, with a Database of your own that has transactions.
struct Stored {
    using Command = std::uint64_t;
    using Answer = std::uint64_t;
    explicit Stored(const std::filesystem::path& store) : data(store) {}
    void begin() { data.begin(); }
    Answer apply(Command more) { return data.sum += more; }
    void commit(const rsl::Notes& notes) { data.commit(notes); }
    void rollback() { data.rollback(); }
    void sync(const rsl::Notes& notes) { data.begin(); data.commit(notes); data.flush(); }
    std::optional<std::string> note(std::uint32_t key) const { return data.find(key); }
    auto snapshot() const {
        std::string bytes;
        rsl::Codec<Sum>::encode(Sum{data.sum}, bytes);
        return [bytes](std::ostream& out) { out << bytes; };
    }
    void load(std::istream& in) {
        data.begin();
        data.sum = rsl::Codec<Sum>::decode(std::string(std::istreambuf_iterator<char>(in), {})).total;
        data.commit({});
    }
    Database data;
};

int main(int, char** words) {
    rsl::Settings settings{{"directory", "data"}, {"id", "1"}, {"members", words[1]}};
    auto sum = rsl::Replicated<Sum>::start(settings).value();
    sum.write(5).get();
    sum.backup("sum.backup").get();
    sum.stop();

    rsl::restore_backup("sum.backup", settings.set("directory", "stored")).value();
    for (int start = 0; start < 2; ++start) {
        std::cout << "stored " << rsl::Replicated<Stored>::start(settings)->write(1).get() << std::endl;
    }
}
