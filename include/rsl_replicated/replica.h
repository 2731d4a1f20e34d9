// The class Replicated, with backups and monitoring. A part of rsl_replicated.h.
#ifndef RSL_REPLICATED_REPLICA_H_
#define RSL_REPLICATED_REPLICA_H_

#include <algorithm>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <filesystem>
#include <istream>
#include <memory>
#include <optional>
#include <ostream>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <variant>
#include <vector>

#include "application.h"

namespace rsl {

// One member of a set that replicates a State:
//
//     struct Sum {
//         using Command = std::uint64_t;
//         using Answer = std::uint64_t;
//         Answer apply(Command more) { return total += more; }
//         void save(std::ostream& out) const { out << total; }
//         void load(std::istream& in) { in >> total; }
//         std::uint64_t total = 0;
//     };
//
// The state and the command alone must decide each answer and the next state. An exception in apply ends the member, and so every
// member that applies the same command: an invalid command needs an answer that says so.
//
// Any thread may call a const function beside any other. After stop, and on an object that was moved from, calls give Stopped.
template <class State> class Replicated {
public:
    using Command = typename State::Command;
    using Answer = typename State::Answer;
    using Timeout = std::chrono::milliseconds;

    // Restores the state from the directory, and joins the set. It does not wait for other members. make returns an empty state, on
    // any thread and before each load. For a state on disk it gets the directory of the store, and opens that.
    template <class Make = detail::Construct<State>> static Result<Replicated> start(const Settings& settings, Make make = Make()) {
        return detail::attempt<Replicated>([&] {
            rsl_replica* replica = nullptr;
            auto log = detail::launch<State>(settings, std::move(make), [&](auto table, auto values, std::size_t count) {
                return rsl_replica_start(table, values, count, &replica);
            });
            return Replicated(replica, std::move(log));
        });
    }

    Replicated(Replicated&& other) noexcept : replica_(std::exchange(other.replica_, nullptr)), log_(std::move(other.log_)) {}
    Replicated& operator=(Replicated&& other) noexcept {
        if (this == &other) return *this;
        // The last completions may still use this object, so it changes only after them.
        stop();
        rsl_replica_free(std::exchange(replica_, std::exchange(other.replica_, nullptr)));
        log_ = std::move(other.log_);
        return *this;
    }
    // Stops the replica.
    ~Replicated() {
        stop();
        rsl_replica_free(replica_);
    }

    // Ends the replica in order: writes that are under way get their answers, and a leader hands over. It returns when every call is
    // completed and the state is destroyed. In a callback, or a coroutine that a call has resumed, it returns at once, and all of that
    // follows. For a member of a test set it does nothing.
    void stop() const noexcept {
        if (replica_) rsl_replica_stop(replica_);
    }

    // Replicates a command, and completes with its answer when this member has applied it. It works at any member, waits through
    // elections, and is applied once at most. After a failure, Error::is_not_executed says whether a repeat is harmless.
    Call<Answer> write(const Command& command, Timeout timeout = std::chrono::seconds(30)) const { return submit(command, 0, {}, timeout); }
    // Like write, and repeats the request while its outcome is unknown. A later call with the same id gets the first answer
    // if its command has the same bytes, and otherwise OtherCommand or MaybeOtherCommand.
    Call<Answer> write_once(RequestId id, const Command& command, Timeout timeout = std::chrono::seconds(30)) const {
        return submit(command, RSL_WRITE_ONCE, id, timeout);
    }
    // Like write_once, with an idempotency key of 1 to 1,024 bytes. `request` is what the client has asked
    // for, such as the method, path and body of an HTTP request. For the retention from the start of the
    // first call, the same bytes get the first answer at any member, whatever the command is, and other bytes
    // get OtherCommand. KeysFull says that the setting key_memory is used up. A repeat gets AnswerLost if the
    // set cannot give the first answer. Stop then, because a repeat after the retention is applied again.
    Call<Answer> write_idempotent(std::string_view key, std::string_view request, std::chrono::milliseconds retention,
                                  const Command& command, Timeout timeout = std::chrono::seconds(30)) const {
        return submit(command, RSL_WRITE_KEY | RSL_WRITE_REQUEST, {}, timeout, key, retention, request);
    }
    // Like write_at_leader for each command, in this order and at less cost. It completes with their answers. They are no transaction:
    // after Unknown any number of the first ones may be applied. They are Invalid if they exceed both queue_limit and max_message_size.
    Call<detail::Answers<Answer>> write_many(const std::vector<Command>& commands) const {
        return begin<detail::Answers<Answer>, detail::answers_of<Answer>>([&](auto done, void* ctx) {
            std::uint64_t size = 0, limit = 0;
            detail::check(rsl_replica_get_write_limit(handle(), &limit));
            // The library refuses the commands up to the one that exceeds the limit, so the later ones need no memory.
            std::vector<std::string> spaces(static_cast<std::size_t>(std::min<std::uint64_t>(commands.size(), limit / 64 + 1)));
            std::vector<rsl_slice> all;
            std::uint32_t version = 0;
            for (const Command& command : commands) {
                const rsl_write one = detail::write_of<State>(command, spaces[all.size()]);
                all.push_back({one.bytes, one.len});
                version = (std::max)(version, one.required_version);
                if ((size += one.len + 64) > limit) break;
            }
            return rsl_replica_write_many(handle(), all.data(), all.size(), version, done, ctx);
        });
    }
    // Like write, but another member than the leader gives NotLeader, and there is no time limit.
    Call<Answer> write_at_leader(const Command& command) const { return submit(command, RSL_WRITE_AT_LEADER, {}, {}); }
    // Like write_at_leader. A later call with the same id gets the first answer.
    Call<Answer> write_once_at_leader(RequestId id, const Command& command) const {
        return submit(command, RSL_WRITE_ONCE | RSL_WRITE_AT_LEADER, id, {});
    }

    // Calls a function with a const State& that has every write which was answered before, at any member. It completes with a copy of
    // what the function returns, or with what that throws. The function runs on the thread of the completions.
    template <class Read> Call<detail::ReadResult<State, Read>> read(Read function) const {
        return read_as<detail::ReadResult<State, Read>>(std::move(function));
    }
    // Calls the function on this thread with a state that has every write which was answered more than max_age ago. It asks nobody, and gives
    // Stale if this member has no state or has not been current within that age. The first call with an age below two seconds may fail at a
    // healthy member. It blocks while a batch is applied.
    template <class Read> Result<detail::ReadResult<State, Read>> read_recent(Timeout max_age, Read function) const {
        return read_here(function, [&](auto call, void* ctx) { return rsl_replica_read_recent(handle(), detail::limit_of(max_age), call, ctx); });
    }
    // Like read_recent, with a state of any age. It gives Stale if this member's state is missing, as on a new disk, half applied, or known
    // to differ from that of the set.
    template <class Read> Result<detail::ReadResult<State, Read>> read_local(Read function) const {
        return read_here(function, [&](auto call, void* ctx) { return rsl_replica_read_local(handle(), call, ctx); });
    }
    // Like read, and also gives the position from which stream continues the state that was read.
    template <class Read> Call<Followed<detail::ReadResult<State, Read>>> follow(Read function) const {
        static_assert(!std::is_void_v<detail::ReadResult<State, Read>>, "rsl: the function of follow has to return a value");
        return read_as<Followed<detail::ReadResult<State, Read>>>(std::move(function));
    }
    // Completes with the next applied commands from a position on, or with none after the timeout. Any member can continue a stream. A
    // reader that trails by more than the setting stream_memory gets FellBehind, and begins again with follow. A member that has not been
    // current for the setting read_timeout gives TimedOut: call again, or continue at another member.
    Call<Portion<Command>> stream(Position from, Timeout timeout = std::chrono::seconds(30)) const {
        const rsl_position at{from.decree, from.index};
        return begin<Portion<Command>, detail::portion_of<Command>>(
            [&](auto done, void* ctx) { return rsl_replica_next(handle(), &at, detail::limit_of(timeout), done, ctx); });
    }

    // Like stream, with the answers. Without a position, or if this member no longer has that command, or the position is from
    // before a recovery or a restore, it reads the state with the function instead. Give the field next of each update to the next call, at any member.
    template <class Read>
    Call<Update<detail::ReadResult<State, Read>, Command, Answer>> subscribe(std::optional<Position> from, Read function,
                                                                             Timeout timeout = std::chrono::seconds(30)) const {
        static_assert(!std::is_void_v<detail::ReadResult<State, Read>>, "rsl: the function of subscribe has to return a value");
        using T = Update<detail::ReadResult<State, Read>, Command, Answer>;
        using Reading = detail::Reading<State, Read, T>;
        const rsl_position at{from ? from->decree : 0, from ? from->index : 0};
        return send<T>(new Reading(std::move(function)), [&](auto done, void* ctx) {
            return rsl_replica_subscribe(handle(), from ? &at : nullptr, detail::limit_of(timeout), Reading::on_read, done, ctx);
        });
    }
    // Completes when this member knows of another leader than the one with this id. An empty id means that there is an election.
    Call<Leader> leader_changed(const std::string& known) const {
        return begin<Leader, detail::leader_of>(
            [&](auto done, void* ctx) { return rsl_replica_leader_changed(handle(), detail::c_text(known), done, ctx); });
    }
    // Completes with the progress of this member, as soon as that differs from the known one or the member has ended.
    Call<Progress> progress_changed(const Progress& known) const {
        const rsl_replica_progress old{sizeof(rsl_replica_progress), known.version, known.is_leader, known.has_ended, known.applied, known.run};
        return begin<Progress, detail::new_progress>(
            [&](auto done, void* ctx) { return rsl_replica_progress_changed(handle(), &old, done, ctx); });
    }

    // Completes when the set works and this member is up to date. A sole voter also waits until it leads, for at most read_timeout.
    Call<void> ready() const {
        return begin([&](auto done, void* ctx) { return rsl_replica_ready(handle(), done, ctx); });
    }
    // Completes when the replica has ended: without an error after stop, and with Failed and the reason if it cannot continue. A service
    // should then exit with an error, so that it is started again.
    Call<void> ended() const {
        return begin([&](auto done, void* ctx) { return rsl_replica_ended(handle(), done, ctx); });
    }
    // The role and the position of this member, and the version of the set.
    Result<Progress> progress() const {
        return detail::attempt<Progress>([&] {
            rsl_replica_progress now{};
            now.struct_size = sizeof now;
            detail::check(rsl_replica_get_progress(handle(), &now));
            return detail::progress_of(now);
        });
    }
    // The version of the set, as far as this member has applied the log.
    Result<std::uint32_t> version() const {
        return detail::attempt<std::uint32_t>([&] { return progress().value().version; });
    }
    // The present members.
    Result<std::vector<Member>> members() const {
        return detail::attempt<std::vector<Member>>([&] {
            std::vector<Member> all;
            detail::with_callback<const rsl_member_details*>(
                [&](auto* details) {
                    const rsl_replica_member& one = details->member;
                    all.push_back({one.id, one.client_address, one.is_voting != 0, one.is_leader != 0, details->is_witness != 0});
                },
                [&](auto call, void* ctx) { return rsl_replica_get_member_details(handle(), call, ctx); });
            return all;
        });
    }
    // The health of this member. It waits a second at most.
    Result<Health> health() const {
        return detail::attempt<Health>([&] {
            Health now;
            detail::check(rsl_replica_get_health(handle(), take_health, &now));
            return now;
        });
    }

    // Makes these the members, and completes when they are: ID@HOST:PORT,..., as in the setting members. New members were started with
    // the setting address, and vote only when they are up to date. Call it at any member. The set continues by itself after a fail-over.
    Call<void> set_members(const std::string& members) const {
        return begin([&](auto done, void* ctx) { return rsl_replica_set_members(handle(), detail::c_text(members), done, ctx); });
    }
    // Adds a member that was started with the setting address, and completes when it is up to date. Here and in every list,
    // the address of a witness is HOST:PORT/#witness.
    Call<void> add_member(const std::string& id, const std::string& address, bool is_voting = true) const {
        return begin([&](auto done, void* ctx) {
            return rsl_replica_add_member(handle(), detail::c_text(id), detail::c_text(address), is_voting, done, ctx);
        });
    }
    // Gives a member its vote, as soon as it is up to date.
    Call<void> promote_member(const std::string& id) const {
        return begin([&](auto done, void* ctx) { return rsl_replica_promote_member(handle(), detail::c_text(id), done, ctx); });
    }
    // Removes a member. A leader hands over first.
    Call<void> remove_member(const std::string& id) const {
        return begin([&](auto done, void* ctx) { return rsl_replica_remove_member(handle(), detail::c_text(id), done, ctx); });
    }
    // Ends an unfinished change of the members, and completes when the set has the members from before it. It fails if there is none.
    Call<void> cancel_member_change() const {
        return begin([&](auto done, void* ctx) { return rsl_replica_cancel_member_change(handle(), done, ctx); });
    }
    // Gives up the leadership of this member, if it leads and another one can take over.
    Call<void> transfer_leadership() const {
        return begin([&](auto done, void* ctx) { return rsl_replica_transfer_leadership(handle(), nullptr, done, ctx); });
    }
    // Hands the leadership to a member. Call it on the leader or on that member.
    Call<void> transfer_leadership_to(const std::string& id) const {
        return begin([&](auto done, void* ctx) { return rsl_replica_transfer_leadership(handle(), detail::c_text(id), done, ctx); });
    }
    // As `rsl finish-upgrade`: raises the version of the set to that of this build. Call it at any member,
    // when all run the new build. No earlier build starts afterwards. It fails with TooEarly if a member has
    // an earlier build or a lower max_set_version, and with Unknown after the timeout.
    Call<void> finish_upgrade(std::chrono::milliseconds timeout = std::chrono::seconds(30)) const {
        const auto limit = std::clamp<std::chrono::milliseconds::rep>(timeout.count(), 0, UINT32_MAX);
        return begin([&](auto done, void* ctx) { return rsl_replica_finish_upgrade(handle(), static_cast<uint32_t>(limit), done, ctx); });
    }
    // Takes a checkpoint, and completes with its file. Only the leader can do this.
    Call<std::filesystem::path> checkpoint() const {
        return begin<std::filesystem::path, detail::file_of>(
            [&](auto done, void* ctx) { return rsl_replica_checkpoint(handle(), done, ctx); });
    }
    // Writes a backup to a file, in place of an earlier one. For a state in memory only the leader can do this.
    Call<void> backup(const std::filesystem::path& file) const {
        return begin([&](auto done, void* ctx) { return rsl_replica_backup(handle(), detail::c_text(detail::text_of(file)), done, ctx); });
    }

private:
    template <class> friend class TestSet;

    Replicated(rsl_replica* replica, std::weak_ptr<const detail::Log> log) noexcept : replica_(replica), log_(std::move(log)) {}

    const rsl_replica* handle() const {
        if (!replica_) throw detail::moved_from();
        return replica_;
    }

    static void RSL_CALL take_health(void* ctx, std::int32_t code, const char* why) noexcept {
        auto* now = static_cast<Health*>(ctx);
        now->is_ready = code == RSL_HEALTH_READY;
        now->needs_restart = code == RSL_HEALTH_FAILS;
        detail::guarded([&] { now->why = why; });
    }

    // A call that the library refuses is completed here, so that every failure takes the same way to the caller.
    template <class T, class Send> Call<T> send(detail::Pending<T>* pending, Send to_library) const {
        detail::Owned<detail::Pending<T>> unsent{pending};
        pending->log = log_;
        try {
            detail::check(to_library(&detail::Pending<T>::on_done, pending));
            pending->wait = rsl_last_wait();
        } catch (const Error& error) {
            pending->result.emplace(error);
            pending->complete();
        }
        return Call<T>(std::exchange(unsent.object, nullptr));
    }
    template <class T = void, Result<T> (*convert)(const rsl_outcome&) = detail::nothing, class Send> Call<T> begin(Send to_library) const {
        return send<T>(new detail::Converted<T, convert>, to_library);
    }
    template <class Read, class Lend> Result<detail::ReadResult<State, Read>> read_here(Read& function, Lend lend) const {
        using T = detail::ReadResult<State, Read>;
        return detail::attempt<T>([&] {
            std::optional<Result<T>> value;
            auto run = [&](const void* state) { value.emplace(detail::read_state<State>(function, state)); };
            detail::with_callback<const void*>(run, lend);
            return std::move(value).value();
        });
    }

    template <class T, class Read> Call<T> read_as(Read function) const {
        using Reading = detail::Reading<State, Read, T>;
        return send<T>(new Reading(std::move(function)),
                       [&](auto done, void* ctx) { return rsl_replica_read(handle(), Reading::on_read, done, ctx); });
    }
    Call<Answer> submit(const Command& command, std::uint32_t flags, RequestId id, Timeout timeout, std::string_view key = {},
                        std::chrono::milliseconds retention = {}, std::string_view of_client = {}) const {
        return begin<Answer, detail::answer_of<Answer>>([&](auto done, void* ctx) {
            std::string space;
            rsl_write request = detail::write_of<State>(command, space);
            request.flags = flags;
            request.client = id.client;
            request.number = id.number;
            request.key = {reinterpret_cast<const std::uint8_t*>(key.data()), key.size()};
            request.request = {reinterpret_cast<const std::uint8_t*>(of_client.data()), of_client.size()};
            request.retention_ms = static_cast<std::uint64_t>(std::max<std::int64_t>(retention.count(), 0));
            request.timeout_ms = detail::limit_of(timeout);
            return rsl_replica_write(handle(), &request, done, ctx);
        });
    }

    rsl_replica* replica_;
    std::weak_ptr<const detail::Log> log_;
};

// ---- Backups and monitoring

// The first command that a restore leaves out, by its position or its time. With neither, it takes the whole log.
using Until = std::variant<std::monostate, Position, Time>;

namespace detail {

inline Position restore(const std::filesystem::path& backup, const std::filesystem::path* logs, const Until& until,
                        const Settings& settings, const std::string& token) {
    check_abi();
    const std::string file = text_of(backup), directory = logs ? text_of(*logs) : "";
    rsl_restore what{};
    what.struct_size = sizeof what;
    what.backup = c_text(file);
    what.token = c_text(token);
    what.logs = logs ? c_text(directory) : nullptr;
    if (const auto* at = std::get_if<Position>(&until)) what.until_position = {at->decree, at->index};
    if (const auto* time = std::get_if<Time>(&until)) what.until_time_us = microseconds(*time);
    // The C ABI takes 0 for the end of the log, which is the opposite of what was asked.
    if (until.index() != 0 && what.until_position.decree == 0 && what.until_time_us == 0) {
        throw Error(Code::Invalid, "the cut is before every backup", true);
    }
    const std::vector<rsl_setting> lent = lend(settings);
    rsl_position cut{};
    const rsl_status status = rsl_replica_restore(&what, lent.data(), lent.size(), &cut);
    if (status != RSL_OK && cut.decree != 0) throw Error(refusal(status), position_of(cut));
    check(status);
    return position_of(cut);
}

}  // namespace detail

// Makes the directory of a member of a new set from a backup. The settings are those with which the member then starts. The token tells
// this set from an earlier one of the same backup. All members are made from the same backup and token.
inline Result<void> restore_backup(const std::filesystem::path& backup, const Settings& settings, const std::string& token = "") {
    return detail::attempt<void>([&] {
        detail::restore(backup, nullptr, {}, settings, token);
        return std::monostate();
    });
}

// Like restore_backup, and adds the commands after the backup from the directory of an old member. Returns the first position that
// is left out, which has to be the same for all members.
inline Result<Position> restore_backup_until(const std::filesystem::path& backup, const std::filesystem::path& logs, const Until& until,
                                             const Settings& settings, const std::string& token = "") {
    return detail::attempt<Position>([&] { return detail::restore(backup, &logs, until, settings, token); });
}

// As `rsl init`: lets the member of this directory, DIRECTORY/ID of its settings, begin a new set. A majority of the founders needs
// that. Call it once, when a set is created, and never at every start. It fails with Invalid for a directory that has a history.
inline Result<void> init_directory(const std::filesystem::path& member_directory) {
    return detail::attempt<void>([&] {
        detail::check_abi();
        const rsl_status status = rsl_init_directory(detail::c_text(detail::text_of(member_directory)));
        if (status == RSL_E_STATE) throw Error(Code::Invalid, detail::refusal(status).what(), true);
        detail::check(status);
        return std::monostate();
    });
}

// Serves /metrics, /healthz and /readyz for all replicas of the process, at an address such as 127.0.0.1:9464 and in place of an earlier
// one. Returns the port. There is no authentication.
inline Result<std::uint16_t> serve_metrics(const std::string& address) {
    return detail::attempt<std::uint16_t>([&] {
        std::uint16_t port = 0;
        detail::check(rsl_metrics_listen(detail::c_text(address), &port));
        return port;
    });
}

}  // namespace rsl

#endif
