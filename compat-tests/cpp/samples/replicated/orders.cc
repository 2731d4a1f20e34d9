// A service whose types keep changing, so it takes protobuf in place of RSL_FIELDS. This is its version 2.
//
//     protoc --cpp_out=. orders.proto
//     c++ -std=c++17 orders.cc orders.pb.cc $(pkg-config --cflags --libs rsl protobuf-lite) && ./a.out
#include <iostream>

#include <rsl_replicated.h>

#include "orders.pb.h"

template <> struct rsl::Codec<shop::Order> {
    static void encode(const shop::Order& order, std::string& into) {
        if (!order.AppendToString(&into)) throw std::invalid_argument("the order cannot be written");
    }
    static shop::Order decode(std::string_view bytes) {
        shop::Order order;
        if (!order.ParseFromString(std::string(bytes))) throw std::invalid_argument("the bytes are no order");
        // A build that ignored a field or an enumerator would get another state than the one that knows it.
        if (!order.unknown_fields().empty()) throw std::invalid_argument("the order has an unknown value");
        return order;
    }
};

struct Orders {
    using Command = shop::Order;
    using Answer = void;

    static std::uint32_t service_version() { return 2; }
    static std::uint32_t required_version(const Command& order) {
        return order.has_is_valid() || order.stage() == shop::CHECKED ? 2 : 0;
    }

    void apply(const Command& order) { *book.add_orders() = order; }

    void save(std::ostream& out) const {
        if (!book.SerializeToOstream(&out)) throw std::runtime_error("the book cannot be written");
    }
    void load(std::istream& in) {
        if (!book.ParseFromIstream(&in)) throw std::runtime_error("the checkpoint holds no book");
    }
    // It hashes the values, because protobuf does not promise the same bytes in every build.
    std::uint64_t digest() const {
        std::uint64_t hash = 0;
        const auto add = [&hash](std::uint64_t value) { hash = ((hash ^ hash >> 29 ^ value) + 1) * 0x9E3779B97F4A7C15; };
        for (const shop::Order& order : book.orders()) {
            add(order.id());
            add(order.stage());
            // A new field counts only if it differs from its default, so the digests of version 1 stay right.
            if (!order.is_valid()) add(1);
        }
        return hash;
    }

    shop::Book book;
};

static shop::Order draw(std::uint64_t random) {
    shop::Order order;
    order.set_id(random % 100);
    order.set_stage(random % 3 == 0 ? shop::PAID : shop::OPEN);
    return order;
}

static std::string view(const Orders& state) {
    std::string text;
    for (const shop::Order& order : state.book.orders()) {
        text += std::to_string(order.id()) + ' ' + shop::Stage_Name(order.stage()) + (order.is_valid() ? ";" : " void;");
    }
    return text;
}

int main() try {
    rsl::TestSet<Orders> set(3);
    // These are the bytes that version 1 has written for the paid order 7.
    set.write(rsl::Codec<shop::Order>::decode("\x08\x07\x10\x01"));
    std::cout << set.same_state(view) << '\n';
    set.shake(1, 0, draw, view);
} catch (const std::exception& failure) {
    std::cerr << failure.what() << '\n';
    return 1;
}
