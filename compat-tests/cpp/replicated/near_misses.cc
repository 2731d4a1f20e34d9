// States and lists that must not compile. The comment on each one has the words of the error that has to refuse it.
#include <rsl_replicated.h>

// It is right, and has what could be taken for a mistake.
struct Base {
    using Command = std::string;
    using Answer = std::string;
    virtual const char* apply(const std::string&);
    void save(std::ostream&) const;
    void load(std::istream&);
    const char* begin() const;
};

struct Disk : Base {
    void begin();
    void commit(const rsl::Notes&);
    void rollback();
    void sync(rsl::Notes);
    std::optional<std::string> note(std::uint32_t) const;
    std::function<void(std::ostream&)> snapshot() const;
};

struct Timed : Base {
    void advance(std::chrono::system_clock::time_point);
};

struct Plain {
    using Command = std::string;
    using Answer = void;
    void apply(Command);
    void load(std::istream&);
};

#define STATE(name, ...) \
    struct name __VA_ARGS__; \
    static_assert(rsl::detail::check_members<name>())

STATE(Right, : Base {});
STATE(RightOnDisk, : Disk {});
STATE(RightWithAlarm, : Timed { std::optional<rsl::Time> alarm() const; });
STATE(RightWithThatName, : Base { static std::uint32_t digest_changed_in_service_version(); });
static_assert(!rsl::detail::changes_digest<RightWithThatName>);
inline auto starts() { return rsl::Replicated<Right>::start({}); }

#ifdef MISTAKES
STATE(A, : Base { std::uint64_t digest(); });                                  // refused: digest has to be
STATE(B, : Base { std::uint32_t digest() const; });                            // refused: digest has to be
STATE(C, : Base { private: std::uint64_t digest() const; });                   // refused: digest has to be
STATE(D, : Base { std::uint64_t digest(int) const; void digest(char); });      // refused: digest has to be
STATE(E, : Base { std::uint64_t digest; });                                    // refused: digest has to be
STATE(F, : Base { Base snapshot() const; });                                   // refused: snapshot has to be
STATE(G, : Base { std::function<bool(std::ostream&)> snapshot() const; });     // refused: snapshot has to be
STATE(H, : Timed { rsl::Time alarm() const; });                                // refused: alarm has to be
STATE(I, : Base { std::optional<rsl::Time> alarm() const; });                  // refused: a state with an alarm needs
STATE(J, : Base { void advance(std::uint64_t); });                             // refused: advance has to be
STATE(K, : Base { std::uint32_t service_version() const; });                   // refused: service_version has to be
STATE(L, : Base { static constexpr std::uint32_t service_version = 2; });      // refused: service_version has to be
STATE(M, : Base { std::uint32_t required_version(const Command&) const; });    // refused: required_version has to be
STATE(N, : Base { void use_set_version(bool); });                              // refused: use_set_version has to be
STATE(O, : Base { bool save(std::ostream&) const; });                          // refused: save has to be
STATE(P, : Base { bool load(std::istream&); });                                // refused: void load(
STATE(Q, : Plain {});                                                          // refused: needs save or snapshot
STATE(R, : Base { using Answer = std::uint64_t; });                            // refused: Answer apply(
STATE(S, : Base { using Answer = int; int apply(Command); });                  // refused: Answer needs
STATE(T, : Base { using Command = const char*; });                             // refused: Command needs
STATE(U, : Disk { std::string note(std::uint32_t) const; });                   // refused: note(std::uint32_t)
STATE(V, : Disk { void commit(); });                                           // refused: void commit(
STATE(W, : Disk { bool sync(const rsl::Notes&); });                            // refused: void sync(
STATE(X, final : Base {});                                                     // refused: must not be final
STATE(Y, : Disk { using Snapshot = rsl::SavedCopy; });                         // refused: either rsl::SavedCopy
STATE(Z, : Base { static rsl::DigestChange digest_changed_in_service_version(); });  // refused: needs service_version
struct Derivable {
    virtual ~Derivable();
    RSL_FIELDS()
};
template <class T> struct Holds {
    RSL_FIELDS(value)
    T value;
};
template <class T> bool is_blank = rsl::detail::is_blank<false>(Holds<T>{});
inline bool long_double = is_blank<long double>;                               // refused: a long double
inline bool shared = is_blank<std::unique_ptr<Derivable>>;                     // refused: the derived part
inline bool plain = is_blank<Plain>;                                           // refused: a value needs the member
struct Extended : std::map<int, int> { int sum; };
inline bool extended = is_blank<Extended>;                                     // refused: adds to a container

#define LISTED(name, ...) \
    struct name __VA_ARGS__; \
    inline void list(const name& value) { rsl::detail::each_value(value, rsl::detail::Ignore()); }
#define BY_HAND(function) template <class Archive> void function(Archive&) {}

struct Listed { RSL_FIELDS(a) int a; };
struct Unchecked { BY_HAND(serialize_unchecked) };
inline int stranger, outsider;
template <class T> struct Generic { RSL_FIELDS(a, b) T a, b, c; };
template <class T> struct Tied { RSL_FIELDS(a) T a, b; };
template <class T> struct std::tuple_size<Tied<T>> : std::integral_constant<std::size_t, 1> {};
template <class T> struct std::tuple_element<0, Tied<T>> { using type = T; };
template <std::size_t, class T> T get(const Tied<T>&);
inline bool in_template = is_blank<Generic<int>>;                              // refused: only 2 names
inline bool as_tuple = is_blank<Tied<int>>;                                    // refused: a std::tuple_size
LISTED(Forgets, { Forgets(); RSL_FIELDS(a) private: int a, b; })               // refused: only 1 name
LISTED(NamesNone, { RSL_FIELDS() char a; })                                    // refused: has to name each field
LISTED(Twice, { RSL_FIELDS(twice, RSL_SKIP(twice)) int twice, b; })            // refused repeatedly: rslFieldtwice
LISTED(OfGlobal, { RSL_FIELDS(stranger) int a; })                              // refused repeatedly: stranger
LISTED(SkipsGlobal, { RSL_FIELDS(RSL_SKIP(outsider)) int a; })                 // refused: RSL_SKIP names what is no field: outsider
LISTED(OfStatic, { RSL_FIELDS(b) int a; static int b; })                       // refused: RSL_FIELDS names what is no field: b
LISTED(SkipsStatic, { RSL_FIELDS(RSL_SKIP(b)) int a; static int b; })          // refused: RSL_SKIP names what is no field: b
LISTED(SkipsFunction, { RSL_FIELDS(RSL_SKIP(c)) int a; void c(); })            // refused: RSL_SKIP names what is no field: c
LISTED(SkipsEnumerator, { RSL_FIELDS(RSL_SKIP(d)) int a; enum { d }; })        // refused: RSL_SKIP names what is no field: d
LISTED(WithBase, : Listed { RSL_FIELDS(b) int b; })                            // refused: non-static data members
LISTED(Inherits, : Listed { int b; })                                          // refused: only inherits RSL_FIELDS
LISTED(InheritsBoth, : Listed, Unchecked {})                                   // refused: only inherits RSL_FIELDS
LISTED(HasBoth, { RSL_FIELDS() BY_HAND(serialize_unchecked) })                 // refused: either RSL_FIELDS or
LISTED(Written, { BY_HAND(serialize) })                                        // refused: replace serialize by RSL_FIELDS(
LISTED(HidesMacro, : Listed { BY_HAND(serialize) })                            // refused: replace serialize by RSL_FIELDS(
LISTED(HalfRenamed, : Unchecked { BY_HAND(serialize) })                        // refused: replace serialize by RSL_FIELDS(
#endif
