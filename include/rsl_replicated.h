// Replicated for C++17 and later: a plain class becomes a replicated service. It is header-only over rsl_replicated_c.h.
//
// docs/CPP.md is the guide. The calls are those of class Replicated, in rsl_replicated/replica.h, and rsl_replicated/codec.h has the
// formats of commands and answers. Include only this header, because the names of its parts may change.
//
// ---- The members of a state
//
// A state declares the types Command and Answer, which may be void. It must not be final, and needs no copy or move constructor. Its const
// functions may run on several threads at once, and all others run alone. Use the names below for nothing else, not even for a private
// field. A static_assert reports a wrong signature. To pass arguments to the constructor, give start a factory, as in
// start(settings, [&] { return Bank(limits); }).
//
//     Answer apply(Command)                     Required. An optional second parameter, an rsl::Position, gets the command's position.
//     RSL_FIELDS(first, second)                 Names all fields, which gives the state save, load and a digest (rsl_replicated/field_list.h).
//     void load(std::istream&)                  In place of RSL_FIELDS: reads a saved state into a new object.
//     void save(std::ostream&) const            Beside load: writes the state. No command is applied meanwhile.
//     snapshot() const                          In place of save: returns a function void(std::ostream&) that another thread calls.
//     using Snapshot = rsl::SavedCopy;          In place of snapshot, for a state in memory: shortens the pause for a save.
//     std::uint64_t digest() const              A hash of the state. Do not use std::hash, whose results differ between builds.
//     void advance(rsl::Time)                   Gets the time of the set before each batch, even an empty one.
//     std::optional<rsl::Time> alarm() const    Beside advance: the next deadline, at which advance is called.
//
// These allow upgrades (docs/SERVICES.md#upgrade-your-service). use_set_version is called after load and before each batch.
//
//     static std::uint32_t service_version()
//     static std::uint32_t required_version(const Command&)
//     void use_set_version(std::uint32_t)
//     static rsl::DigestChange digest_changed_in_service_version()
//
// A class that declares commit, sync or note is a state on disk. It needs the following functions, snapshot, a load that replaces the data
// and leaves the notes unchanged, and a constructor or factory that takes the store's directory as a std::filesystem::path.
//
//     void begin()                      Opens the transaction of a batch. The same thread then calls use_set_version, advance, apply, commit.
//     void commit(const rsl::Notes&)    Writes the notes, and commits. That must be atomic, but need not be durable.
//     void rollback()                   Abandons the transaction, after your code has thrown during the batch or in commit.
//     void sync(const rsl::Notes&)      Stores the notes, and makes them and all committed transactions durable.
//     std::optional<std::string> note(std::uint32_t) const    Returns the latest value of that key.
//
// The streams for save and load are buffered and binary, use the "C" locale, write a double with 17 digits, and cannot seek. A failed write
// throws. load fails if it throws, or leaves the stream with failbit set and eofbit clear.
//
// ---- Threads
//
// A method that needs no waiting returns a Result. The others return a Call, which is already running (rsl_replicated/calls.h). then and
// rsl::as_result can continue on your executor, such as one of asio, and Call::with cancels the wait.
//
// Each member has one completion thread, which runs your callbacks, your resumed coroutines and the functions that you pass to read. Code on
// that thread must not block. There, get and result fail with Reentrant, and waiting for a std::future would deadlock. Reads and writes take
// turns there. stop and the destructor return at once on that thread, and the process must not exit before the shutdown ends. So call
// ended() first, and wait for that Call on another thread.
//
// A daemon must fork before the first start, because a child has none of the library's threads. TLS and the metrics server follow it.
//
// ---- Failures
//
//     A setting is wrong                  start fails with WrongSetting, and names the setting.
//     A field has moved in its list       start fails with Failed, and names the field, if a checkpoint has it at another place.
//     A port stays in use                 start fails with Failed, after some minutes.
//     The codec fails for a command       The write fails with Invalid, and the command is not applied.
//     The codec fails for an answer       The write fails with AnswerLost, although the command was applied.
//     apply throws                        Every member stops at that command. ended() reports the position and the exception's text.
//     save, digest or a snapshot throws   Only that checkpoint, transfer or digest fails.
//     advance, alarm, use_set_version, begin, commit, sync or note throws    The member stops.
//     A read function throws              The caller gets the exception, or the code Exception, whose cause() returns it.
//     A callback of then throws           The library logs the exception, or your executor gets it.
#ifndef RSL_REPLICATED_H_
#define RSL_REPLICATED_H_

#if __cplusplus < 201703L && !(defined(_MSVC_LANG) && _MSVC_LANG >= 201703L)
#error "rsl_replicated.h needs C++17 or later"
#endif
#if !defined(__cpp_exceptions) && !defined(_CPPUNWIND)
#error "rsl_replicated.h needs exceptions"
#endif

#include "rsl_replicated/values.h"
#include "rsl_replicated/errors.h"
#include "rsl_replicated/for_each.h"
#include "rsl_replicated/field_list.h"
#include "rsl_replicated/serialize.h"
#include "rsl_replicated/layout.h"
#include "rsl_replicated/saved_layout.h"
#include "rsl_replicated/codec.h"
#include "rsl_replicated/settings.h"
#include "rsl_replicated/boundary.h"
#include "rsl_replicated/calls.h"
#include "rsl_replicated/saved_copy.h"
#include "rsl_replicated/application.h"
#include "rsl_replicated/replica.h"
#include "rsl_replicated/testing.h"

#endif
