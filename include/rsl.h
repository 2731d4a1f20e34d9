// The Replicated State Library for C++: the classes of the legacy rsl.h, header-only over the C ABI (rsl_c.h). A service
// that was written for the legacy library compiles unchanged and links librsl instead. C++11 and up.
//
// What a service implements is class RSLStateMachine, at the end. Additions to the legacy API are in RSLib::Extensions.
#ifndef RSL_RSL_H_
#define RSL_RSL_H_

// System headers see neither the packing that a program has chosen for its own structs, nor its macros for finding leaks.
#pragma push_macro("delete")
#undef delete
#pragma push_macro("new")
#undef new
#pragma push_macro("pack")
#undef pack
#pragma push_macro("pop")
#undef pop
#pragma push_macro("push")
#undef push
#ifdef _MSC_VER
#pragma pack(push, 8)
#else
#pragma pack(push)
#pragma pack()
#endif

#ifdef _WIN32
#include <windows.h>
#else
#include "rsl_win32.h"
#endif

// What the legacy header brought along with windows.h and vector; services use it without including it themselves.
#include <ctype.h>
#include <limits.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <wchar.h>

#include <exception>
#include <limits>
#include <new>
#include <stdexcept>
#include <string>
#include <type_traits>
#include <utility>
#include <vector>

#pragma pack(pop)
#pragma pop_macro("delete")
#pragma pop_macro("new")
#pragma pop_macro("pack")
#pragma pop_macro("pop")
#pragma pop_macro("push")

// Macros of the program do not reach the declarations of this library. A program that has names of the C ABI itself, types
// or constants that begin with rsl_ or RSL_, defines RSL_NO_C_NAMES.
#if defined(RSL_NO_C_NAMES) && !defined(RSL_C_H)
#define RSL_HIDE_C_
#endif
#include "rsl_names.h"

#include "rsl_c.h"

#pragma pack(push, 8)

// The macros of the legacy header, for classes of the program: none of this library is exported or imported.
#ifndef RSL_IMPORT_EXPORT
#if defined(_WIN32) && defined(RSL_EXPORTS)
#define RSL_IMPORT_EXPORT __declspec(dllexport)
#elif defined(_WIN32) && defined(RSL_IMPORTS)
#define RSL_IMPORT_EXPORT __declspec(dllimport)
#else
#define RSL_IMPORT_EXPORT
#endif
#endif
#ifndef STDCALL
#define STDCALL __stdcall
#endif

// Classes that a program exports may derive from ours and hold them, as when those were imported.
#if defined(_MSC_VER) && defined(RSL_IMPORTS)
#pragma warning(disable : 4251 4275)
#endif

#if defined(__cpp_exceptions) || defined(__EXCEPTIONS) || defined(_CPPUNWIND)
#define RSL_TRY_ try
#define RSL_CATCH_ALL_ catch (...)
#else
#define RSL_TRY_ if (true)
#define RSL_CATCH_ALL_ else
#endif

// A test hook of the legacy library, which services may name.
class TestEngine;

namespace RSLibImpl {
// Types of the legacy implementation, which never had a public definition.
class Legislator;
class PrimaryCookie;
class MemberSet;
class CheckpointHeader;
class APSEQREAD;
class APSEQWRITE;
}

namespace RSLib {

// ---- codes ----------------------------------------------------------------------------------------------------------

// Codes above the legacy ones are values of the type, too. With Microsoft's compilers they are anyway, and a service may have
// declared the enumeration ahead, which only they allow.
#ifdef _MSC_VER
enum RSLResponseCode {
#else
enum RSLResponseCode : int {
#endif
    RSLSuccess = 0,
    RSLFastReadStale = 1,
    RSLNotPrimary = 2,
    RSLShuttingDown = 3,
    RSLAlreadyBootstrapped = 4,
    RSLBootstrapFailed = 5,
    RSLInvalidParameter = 6
};

enum RSLProtocolVersion {
    RSLProtocolVersion_1 = 1,
    RSLProtocolVersion_2 = 2,
    RSLProtocolVersion_3 = 3,
    RSLProtocolVersion_4 = 4,
    RSLProtocolVersion_5 = 5,
    RSLProtocolVersion_6 = 6
};

enum ThreadPriority {
    Priority_Normal = 0,
    Priority_AboveNormal = 1,
    Priority_BelowNormal = 2,
    Priority_Highest = 3,
    Priority_Lowest = 4,
    Priority_OutOfGC = 16
};

typedef enum {
    CallBackLogLevel_Debug = 0,
    CallBackLogLevel_Info = 1,
    CallBackLogLevel_Status = 2,
    CallBackLogLevel_Warning = 3,
    CallBackLogLevel_Error = 4,
    CallBackLogLevel_Alert = 5,
    CallBackLogLevel_Assert = 6
} CallBackLogLevel;

// level: 0 Debug, 1 Info, 2 Status, 3 Warning, 4 Error, 5 Assert, 6 Alert. Called on the thread concerned; must not call RSL.
typedef void (*NotificationsCallback)(int level, int logId, const char* title, const char* message);

// Gets every log entry and replaces log files. fmt is never NULL and fits args. Must not call RSL.
typedef void (*LogEntryCallback)(const char* file, const char* function, int line, int logId, CallBackLogLevel level,
                                 const char* title, const char* fmt, va_list args);

// Has to run start(arg) exactly once on another thread.
typedef void (*SpawnRoutine)(unsigned int(__stdcall* start)(void*), ThreadPriority priority, void* arg);

class RSLNode;
class RSLStateMachine;
class RSLCheckpointUtility;

} // namespace RSLib

// ---- what the classes share; not for programs -------------------------------------------------------------------------

// Outside RSLib, where `using namespace RSLib` would find it.
namespace RslDetail_ {

inline bool AbiFits() {
    const uint32_t version = rsl_abi_version();
    return version >> 16 == static_cast<uint32_t>(RSL_ABI_MAJOR) && (version & 0xffffu) + 1 > RSL_ABI_MINOR;
}

struct ProcessCallbacks {
    RSLib::NotificationsCallback notify;
    RSLib::LogEntryCallback log;
};

inline ProcessCallbacks& Callbacks() {
    static ProcessCallbacks callbacks = {NULL, NULL};
    return callbacks;
}

// In a catch block of a callback. The exception reaches the service where its own call has run the callback. On other threads
// nobody would catch it, and it ends the process.
inline void Escaped(const char* callback) {
    std::exception_ptr* thrown = new std::exception_ptr(std::current_exception());
    if (rsl_cancel_call(thrown) != RSL_OK) {
        rsl_fatal((std::string("exception escaped ") + callback).c_str());
    }
}

// After a call that runs callbacks on this thread: throws what has escaped from one.
inline rsl_status Rethrow(rsl_status status) {
    std::exception_ptr* kept = static_cast<std::exception_ptr*>(rsl_take_cancel_reason());
    if (kept != NULL) {
        const std::exception_ptr thrown = *kept;
        delete kept;
        std::rethrow_exception(thrown);
    }
    return status;
}

// A va_list can only be made by a function with "...".
inline void ForwardEntry(RSLib::LogEntryCallback log, const rsl_log_record* record, RSLib::CallBackLogLevel level, const char* fmt, ...) {
    va_list args;
    va_start(args, fmt);
    log(record->file, record->function, record->line, record->log_id, level, record->title, fmt, args);
    va_end(args);
}

inline void RSL_CALL OnLog(void*, const rsl_log_record* record) {
    // Alert and Assert are numbered the other way round here.
    int level = record->level;
    level = level == 5 ? 6 : level == 6 ? 5 : level;
    RSL_TRY_ {
        ForwardEntry(Callbacks().log, record, static_cast<RSLib::CallBackLogLevel>(level), "%s", record->text);
    }
    RSL_CATCH_ALL_ { Escaped("the log entry callback"); }
}

inline void RSL_CALL OnNotify(void*, int32_t level, int32_t log_id, const char* title, const char* message) {
    RSL_TRY_ { Callbacks().notify(level, log_id, title, message); }
    RSL_CATCH_ALL_ { Escaped("the notifications callback"); }
}

#ifdef _WIN32
// Paths are in the process's code page outside, in UTF-8 inside. Empty when a letter is missing or malformed on either side.
inline std::string Recode(const char* text, size_t length, unsigned int from, unsigned int to) {
    const int size = static_cast<int>(length);
    std::vector<wchar_t> wide(static_cast<size_t>(size) + 1);
    const int wides =
        size == 0 ? 0 : ::MultiByteToWideChar(from, MB_ERR_INVALID_CHARS, text, size, wide.data(), size + 1);
    // A process whose code page is UTF-8 has every letter, and Windows wants to be asked differently there.
    const bool unicode = to == CP_UTF8 || ::GetACP() == CP_UTF8;
    BOOL replaced = FALSE;
    std::vector<char> out(static_cast<size_t>(wides) * 4 + 1);
    const int bytes = wides == 0 ? 0
                                 : ::WideCharToMultiByte(to, unicode ? WC_ERR_INVALID_CHARS : WC_NO_BEST_FIT_CHARS, wide.data(),
                                                         wides, out.data(), wides * 4, NULL, unicode ? NULL : &replaced);
    return std::string(out.data(), static_cast<size_t>(replaced ? 0 : bytes));
}
// What cannot be converted becomes bytes that the library refuses as no UTF-8.
inline std::string ToUtf8(const char* text, size_t length) {
    const std::string out = Recode(text, length, CP_ACP, CP_UTF8);
    return out.empty() && length != 0 ? std::string("\xff") : out;
}
inline std::string FromUtf8(const char* text) { return Recode(text, strlen(text), CP_UTF8, CP_ACP); }
#else
inline std::string ToUtf8(const char* text, size_t length) { return std::string(text, length); }
inline std::string FromUtf8(const char* text) { return std::string(text); }
#endif

// A string of the program, or none.
class Text {
public:
    explicit Text(const char* text) : m_present(text != NULL), m_text(text == NULL ? "" : ToUtf8(text, strlen(text))) {}
    const char* Get() const { return m_present ? m_text.c_str() : NULL; }

private:
    bool m_present;
    std::string m_text;
};

// Microseconds since 1970 as a calendar time in UTC; all zero for "never".
inline SYSTEMTIME ToSystemTime(int64_t microseconds) {
    SYSTEMTIME time;
    memset(&time, 0, sizeof time);
    if (microseconds <= 0) {
        return time;
    }
    const int64_t milliseconds = microseconds / 1000;
    const int64_t days = milliseconds / 86400000;
    const int64_t rest = milliseconds % 86400000;
    // Days since 0000-03-01 in the Gregorian calendar, by eras of 400 years.
    const int64_t shifted = days + 719468;
    const int64_t era = shifted / 146097;
    const int64_t day_of_era = shifted % 146097;
    const int64_t year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36524 - day_of_era / 146096) / 365;
    const int64_t day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    const int64_t month = (5 * day_of_year + 2) / 153;
    const int64_t calendar_month = month < 10 ? month + 3 : month - 9;
    time.wYear = static_cast<unsigned short>(year_of_era + era * 400 + (calendar_month <= 2 ? 1 : 0));
    time.wMonth = static_cast<unsigned short>(calendar_month);
    time.wDay = static_cast<unsigned short>(day_of_year - (153 * month + 2) / 5 + 1);
    time.wDayOfWeek = static_cast<unsigned short>((days + 4) % 7);
    time.wHour = static_cast<unsigned short>(rest / 3600000);
    time.wMinute = static_cast<unsigned short>(rest / 60000 % 60);
    time.wSecond = static_cast<unsigned short>(rest / 1000 % 60);
    time.wMilliseconds = static_cast<unsigned short>(rest % 1000);
    return time;
}

} // namespace RslDetail_

namespace RSLib {

// ---- the process ------------------------------------------------------------------------------------------------------

inline bool __stdcall RSLInit(const char* debugLogPath, bool logDebugMessages = false, NotificationsCallback callback = NULL,
                            LogEntryCallback logEntryCallback = NULL) {
    if (!RslDetail_::AbiFits()) {
        return false;
    }
    RslDetail_::Callbacks().notify = callback;
    RslDetail_::Callbacks().log = logEntryCallback;
    const RslDetail_::Text path(debugLogPath);
    rsl_init_params params;
    memset(&params, 0, sizeof params);
    params.struct_size = sizeof params;
    params.flags = logDebugMessages ? RSL_INIT_DEBUG_LOG : 0;
    params.log_path = path.Get();
    params.notify = callback == NULL ? NULL : RslDetail_::OnNotify;
    params.log = logEntryCallback == NULL ? NULL : RslDetail_::OnLog;
    return rsl_init(&params) == RSL_OK;
}

inline void __stdcall SetMinidumpEnabled(bool enabled) { rsl_set_minidump_enabled(enabled); }

// False: a thumbprint is malformed, or no certificate with its key is there. Earlier settings stay in force; without any, no
// machine starts until a call succeeds or NULL, NULL gives TLS up.
inline bool __stdcall SetThumbprintsForSsl(const char* thumbprintA, const char* thumbprintB, bool validateCAChain,
                                         bool checkCertificateRevocation) {
    return rsl_tls_set_thumbprints(thumbprintA, thumbprintB, validateCAChain, checkCertificateRevocation) == RSL_OK;
}

inline bool __stdcall SetSubjectNamesForSsl(const char* subjectA, const char* thumbprintsParentA, const char* subjectB,
                                          const char* thumbprintsParentB, bool considerIdentitiesWhitelist) {
    const RslDetail_::Text a(subjectA), b(subjectB);
    return rsl_tls_set_subjects(a.Get(), thumbprintsParentA, b.Get(), thumbprintsParentB, considerIdentitiesWhitelist) == RSL_OK;
}

inline void __stdcall EnableListenOnAllIPs() { rsl_enable_listen_on_all_ips(); }

inline void __stdcall RSLUnload() {
    rsl_shutdown();
    // Only the log files end.
    if (RslDetail_::Callbacks().notify != NULL || RslDetail_::Callbacks().log != NULL) {
        RSLInit(NULL, false, RslDetail_::Callbacks().notify, RslDetail_::Callbacks().log);
    }
}

// ---- checksum ---------------------------------------------------------------------------------------------------------

class RSLUtils {
public:
    // The 64-bit checksum of messages, log records and checkpoints.
    static unsigned long long CalculateChecksum(const void* data, const size_t length) {
        return rsl_checksum(data, length);
    }
};

// ---- nodes ------------------------------------------------------------------------------------------------------------

class RSLNode {
public:
    static const size_t MaxMemberIdLength = 63;

    char m_memberIdString[MaxMemberIdLength + 1];
    char m_hostName[256];
    unsigned int m_ip;            // network byte order
    unsigned short m_rslPort;
    unsigned short m_rslLearnPort; // 0 = m_rslPort + 1
    unsigned short m_appPort;
    unsigned int m_priority;

    RSLNode() : m_ip(0), m_rslPort(0), m_rslLearnPort(0), m_appPort(0), m_priority(0) {
        memset(m_memberIdString, 0, sizeof m_memberIdString);
        memset(m_hostName, 0, sizeof m_hostName);
    }

    void SetMemberIdAsUInt64(unsigned long long memberId) {
        snprintf(m_memberIdString, sizeof m_memberIdString, "%llu", memberId);
    }

    unsigned long long GetMemberIdAsUInt64() { return ParseMemberIdAsUInt64(m_memberIdString); }

    // By the prefix rules of C; 0 for what is no number.
    static unsigned long long ParseMemberIdAsUInt64(const char* memberId) {
        if (memberId == NULL || *memberId == '\0') {
            return 0;
        }
        char* end = NULL;
        const unsigned long long number = strtoull(memberId, &end, 0);
        if (*end != '\0') {
            rsl_log(4, "a member id is no number");
            return 0;
        }
        return number;
    }
};

static_assert(sizeof(RSLNode) == sizeof(rsl_node), "RSLNode and rsl_node have one layout");
static_assert(offsetof(RSLNode, m_hostName) == offsetof(rsl_node, host_name) &&
                  offsetof(RSLNode, m_ip) == offsetof(rsl_node, ip) &&
                  offsetof(RSLNode, m_rslPort) == offsetof(rsl_node, rsl_port) &&
                  offsetof(RSLNode, m_rslLearnPort) == offsetof(rsl_node, learn_port) &&
                  offsetof(RSLNode, m_appPort) == offsetof(rsl_node, app_port) &&
                  offsetof(RSLNode, m_priority) == offsetof(rsl_node, priority),
              "RSLNode and rsl_node have one layout");

} // namespace RSLib

namespace RslDetail_ {

inline rsl_node ToC(const RSLib::RSLNode& node) {
    rsl_node out;
    memset(&out, 0, sizeof out);
    memcpy(out.member_id, node.m_memberIdString, sizeof out.member_id);
    memcpy(out.host_name, node.m_hostName, sizeof out.host_name);
    out.ip = node.m_ip;
    out.rsl_port = node.m_rslPort;
    out.learn_port = node.m_rslLearnPort;
    out.app_port = node.m_appPort;
    out.priority = node.m_priority;
    return out;
}

inline RSLib::RSLNode FromC(const rsl_node& node) {
    RSLib::RSLNode out;
    memcpy(out.m_memberIdString, node.member_id, sizeof out.m_memberIdString);
    memcpy(out.m_hostName, node.host_name, sizeof out.m_hostName);
    out.m_ip = node.ip;
    out.m_rslPort = node.rsl_port;
    out.m_rslLearnPort = node.learn_port;
    out.m_appPort = node.app_port;
    out.m_priority = node.priority;
    return out;
}

// Copies of the requests of one decree. A service may change them, and use them until the requests of the next decree
// begin; the library's own bytes may still be on their way to the log and to peers.
class Requests {
public:
    void Begin() {
        // The largest chunk is used again, unless it is above 1 MiB.
        const bool reuse = !m_chunks.empty() && m_chunks.back().capacity() <= 1024 * 1024;
        m_chunks.erase(m_chunks.begin(), m_chunks.end() - (reuse ? 1 : 0));
        if (reuse) {
            m_chunks[0].clear();
        }
    }

    // A zero follows the copy, as it follows the last request in a legacy vote.
    void* Keep(const void* request, size_t length) {
        const size_t before = m_chunks.empty() ? 0 : m_chunks.back().capacity();
        if (m_chunks.empty() || before - m_chunks.back().size() <= length) {
            m_chunks.emplace_back();
            m_chunks.back().reserve(length < 2 * before ? 2 * before : length + 1);
        }
        std::vector<char>& chunk = m_chunks.back();
        const size_t start = chunk.size();
        chunk.insert(chunk.end(), static_cast<const char*>(request), static_cast<const char*>(request) + length);
        chunk.push_back('\0');
        return &chunk[start];
    }

private:
    // None grows beyond its capacity, so none moves.
    std::vector<std::vector<char> > m_chunks;
};

// What a callback is shown of a peer. Services keep these pointers, so each peer has one place as long as the machine lives.
class Peer {
public:
    Peer() { memset(&m_given, 0, sizeof m_given); }

    // What the service wrote into the node stays until the library's node changes.
    RSLib::RSLNode* Node(const rsl_node& given) {
        if (memcmp(&given, &m_given, sizeof given) != 0) {
            m_given = given;
            m_node = FromC(given);
        }
        return &m_node;
    }

    // The cookie of the peer's previous term stays valid, too: votes of that term may still wait for execution.
    void* Cookie(const void* data, size_t length) {
        if (length == 0) {
            return NULL;
        }
        if (length != m_cookie.size() || memcmp(data, m_cookie.data(), length) != 0) {
            m_previous.swap(m_cookie);
            m_cookie.assign(static_cast<const char*>(data), static_cast<const char*>(data) + length);
        }
        return m_cookie.data();
    }

private:
    rsl_node m_given;
    RSLib::RSLNode m_node;
    std::vector<char> m_cookie, m_previous;
};

// A value for each member id, which never moves. The header of std::map does not compile after some macros of services.
template <typename T>
class ByMember {
public:
    ByMember() {}
    ~ByMember() {
        for (size_t i = 0; i < m_entries.size(); i++) {
            delete m_entries[i];
        }
    }

    T& operator[](const char* member) {
        for (size_t i = 0; i < m_entries.size(); i++) {
            if (m_entries[i]->first == member) {
                return m_entries[i]->second;
            }
        }
        m_entries.push_back(new std::pair<std::string, T>(member, T()));
        return m_entries.back()->second;
    }

private:
    ByMember(const ByMember&) = delete;
    ByMember& operator=(const ByMember&) = delete;

    std::vector<std::pair<std::string, T>*> m_entries;
};

} // namespace RslDetail_

namespace RSLib {

// Deprecated; RSLNodeCollection crosses library boundaries.
typedef std::vector<RSLNode> RSLNodeArray;

// The nodes lie in one array with room for at least five. References stay valid until the collection outgrows it.
class RSLNodeCollection {
public:
    RSLNodeCollection() : m_rslNodes_(5 + 1), m_rslCount_(0) {}
    RSLNodeCollection(const RSLNodeCollection& other) : m_rslNodes_(5 + 1), m_rslCount_(0) { *this = other; }
    RSLNodeCollection& operator=(const RSLNodeCollection& other) {
        const size_t count = other.m_rslCount_;
        Clear();
        for (size_t i = 0; i < count; i++) {
            Append(other.m_rslNodes_[i]);
        }
        return *this;
    }
    ~RSLNodeCollection() {}

    size_t Count() const { return m_rslCount_; }

    void Append(const RSLNode& node) {
        // The node may be one of ours.
        const RSLNode copy(node);
        if (m_rslCount_ == RslCapacity_()) {
            // The legacy collection moves at every multiple of five, so this one moves only when that one does.
            m_rslNodes_.resize(2 * m_rslCount_ + 1);
        }
        m_rslNodes_[m_rslCount_++] = copy;
    }

    // Ends the process for an index at or past Count().
    void Remove(size_t index) {
        RslCheckIndex_(index, m_rslCount_);
        for (m_rslCount_--; index < m_rslCount_; index++) {
            m_rslNodes_[index] = m_rslNodes_[index + 1];
        }
    }

    // &nodes[Count()] is the end of the nodes. Unused places hold default or former nodes; past them the process ends.
    RSLNode& operator[](size_t index) const {
        RslCheckIndex_(index, m_rslNodes_.size());
        return m_rslNodes_[index];
    }

    void Clear() { m_rslCount_ = 0; }

private:
    friend class RSLMemberSet;

    // The last place is never used: it is the end of a full collection.
    size_t RslCapacity_() const { return m_rslNodes_.size() - 1; }

    static void RslCheckIndex_(size_t index, size_t end) {
        if (index >= end) {
            rsl_fatal("RSLNodeCollection: index out of range");
        }
    }

    // operator[] hands out nodes that can be changed, also of a const collection.
    mutable std::vector<RSLNode> m_rslNodes_;
    size_t m_rslCount_;
};

class RSLMemberSet {
public:
    static const unsigned int s_MaxMemberSetCookieLength = 8192;

    RSLMemberSet() {}

    RSLMemberSet(const RSLNodeCollection& nodes, void* cookie, unsigned int cookieLength) : m_rslNodes_(nodes) {
        SetConfigurationCookie(cookie, cookieLength);
    }

    // Deprecated.
    RSLMemberSet(const RSLNodeArray& nodes, void* cookie, unsigned int cookieLength) {
        for (size_t i = 0; i < nodes.size(); i++) {
            m_rslNodes_.Append(nodes[i]);
        }
        SetConfigurationCookie(cookie, cookieLength);
    }

    ~RSLMemberSet() {}

    size_t GetNumMembers() const { return m_rslNodes_.Count(); }

    // Valid until the set outgrows its array. Past the last member come the unused places of that, then NULL.
    const RSLNode* GetMemberInfo(unsigned short whichMember) const {
        return whichMember < m_rslNodes_.RslCapacity_() ? &m_rslNodes_[whichMember] : NULL;
    }

    void GetMemberCollection(RSLNodeCollection& nodes) const { nodes = m_rslNodes_; }

    // Deprecated. Valid until the next call, or until the set changes.
    const RSLNodeArray* GetMemberArray() const {
        m_rslArray_.clear();
        for (size_t i = 0; i < m_rslNodes_.Count(); i++) {
            m_rslArray_.push_back(m_rslNodes_[i]);
        }
        return &m_rslArray_;
    }

    bool IncludesMember(const char* memberId) const {
        for (size_t i = 0; memberId != NULL && i < m_rslNodes_.Count(); i++) {
            if (strncmp(m_rslNodes_[i].m_memberIdString, memberId, sizeof m_rslNodes_[i].m_memberIdString) == 0) {
                return true;
            }
        }
        return false;
    }

    void SetConfigurationCookie(void* cookie, unsigned int length) {
        // The cookie may be our own.
        const char* bytes = static_cast<const char*>(cookie);
        std::vector<char> copy;
        if (bytes != NULL) {
            copy.assign(bytes, bytes + length);
        }
        m_rslCookie_.swap(copy);
    }

    void* GetConfigurationCookie(unsigned int* length) const {
        if (length != NULL) {
            *length = static_cast<unsigned int>(m_rslCookie_.size());
        }
        return m_rslCookie_.empty() ? NULL : &m_rslCookie_[0];
    }

private:
    friend class RSLStateMachine;
    friend class RSLCheckpointUtility;

    RSLMemberSet(const RSLMemberSet&) = delete;
    RSLMemberSet& operator=(const RSLMemberSet&) = delete;

    // Valid while `nodes` lives and the set does not change.
    rsl_member_view RslView_(std::vector<rsl_node>& nodes) const {
        nodes.clear();
        for (size_t i = 0; i < m_rslNodes_.Count(); i++) {
            nodes.push_back(RslDetail_::ToC(m_rslNodes_[i]));
        }
        rsl_member_view view;
        memset(&view, 0, sizeof view);
        view.struct_size = sizeof view;
        view.nodes = nodes.data();
        view.node_count = nodes.size();
        view.cookie = m_rslCookie_.data();
        view.cookie_len = static_cast<uint32_t>(m_rslCookie_.size());
        return view;
    }

    // Takes over and releases a set of the library.
    void RslTake_(rsl_member_set* set) {
        m_rslNodes_.Clear();
        for (size_t i = 0; i < rsl_member_set_count(set); i++) {
            m_rslNodes_.Append(RslDetail_::FromC(*rsl_member_set_node(set, i)));
        }
        uint32_t length = 0;
        const char* cookie = static_cast<const char*>(rsl_member_set_cookie(set, &length));
        std::vector<char> copy;
        if (cookie != NULL) {
            copy.assign(cookie, cookie + length);
        }
        m_rslCookie_.swap(copy);
        rsl_member_set_free(set);
    }

    RSLNodeCollection m_rslNodes_;
    mutable std::vector<char> m_rslCookie_;
    mutable RSLNodeArray m_rslArray_;
};

// ---- configuration, health, statistics ----------------------------------------------------------------------------------

struct RSLConfigParam {
    long long m_newLeaderGracePeriodSec;
    long long m_heartBeatIntervalSec;
    long long m_electionDelaySec;
    long long m_maxElectionRandomizeSec;
    long long m_initializeRetryIntervalSec;
    long long m_prepareRetryIntervalSec;
    long long m_voteRetryIntervalSec;
    long long m_voteMaxOutstandingIntervalSec;
    long long m_cPQueryRetryIntervalSec;
    long long m_maxCheckpointIntervalSec;
    long long m_joinMessagesIntervalSec;
    long long m_maxLogLenMB;
    unsigned int m_sendTimeoutSec;
    unsigned int m_receiveTimeoutSec;
    unsigned int m_maxCacheLengthMB;
    unsigned int m_maxVotesInLog;
    unsigned int m_maxOutstandingPerReplica;
    unsigned int m_maxCheckpoints;
    unsigned int m_maxCheckpointSizeGB;
    unsigned int m_minCheckpointSpaceFileCount;
    unsigned int m_maxLogs;
    unsigned int m_logLenRandomize;
    unsigned int m_electionRandomize;
    unsigned int m_fastReadSeqThreshold;
    unsigned int m_inMemoryExecutionQueueSizeMB;
    unsigned int m_numReaderThreads;
    unsigned int m_maxMessageSizeMB;
    unsigned int m_maxMessageAlertSizeMB;
    bool m_allowPrimaryPromotionWhileCatchingUp;
    char m_workingDir[MAX_PATH + 1];
    bool m_addMemberIdToWorkingDir;
    bool m_cancelDiskIo;
    bool m_useGlobalAcceptMessagesFlag;

    RSLConfigParam()
        : m_newLeaderGracePeriodSec(15), m_heartBeatIntervalSec(2), m_electionDelaySec(10), m_maxElectionRandomizeSec(1),
          m_initializeRetryIntervalSec(1), m_prepareRetryIntervalSec(1), m_voteRetryIntervalSec(3),
          m_voteMaxOutstandingIntervalSec(480), m_cPQueryRetryIntervalSec(5), m_maxCheckpointIntervalSec(0),
          m_joinMessagesIntervalSec(1), m_maxLogLenMB(100), m_sendTimeoutSec(5), m_receiveTimeoutSec(5),
          m_maxCacheLengthMB(50), m_maxVotesInLog(10000), m_maxOutstandingPerReplica(10), m_maxCheckpoints(4),
          m_maxCheckpointSizeGB(0), m_minCheckpointSpaceFileCount(0), m_maxLogs(10), m_logLenRandomize(20),
          m_electionRandomize(10), m_fastReadSeqThreshold(0), m_inMemoryExecutionQueueSizeMB(0), m_numReaderThreads(1),
          m_maxMessageSizeMB(100), m_maxMessageAlertSizeMB(0), m_allowPrimaryPromotionWhileCatchingUp(false),
          m_addMemberIdToWorkingDir(true), m_cancelDiskIo(true), m_useGlobalAcceptMessagesFlag(false) {
        memset(m_workingDir, 0, sizeof m_workingDir);
    }
};

// What a primary knows of one member. Times are UTC, all zero for "never".
class ReplicaHealth {
public:
    char m_memberId[RSLNode::MaxMemberIdLength + 1];
    bool m_isPrimary;
    bool m_connected;
    long m_numOutstanding;
    SYSTEMTIME m_failedAt;
    SYSTEMTIME m_lastRequestSentAt;
    SYSTEMTIME m_lastRequestVotedAt;
    unsigned long long m_lastRequestVotedDecree;
    unsigned int m_consecutiveFailures;
    bool m_needsResolve;
    unsigned long long m_lastVotePayload;

    ReplicaHealth()
        : m_isPrimary(false), m_connected(false), m_numOutstanding(0), m_lastRequestVotedDecree(0),
          m_consecutiveFailures(0), m_needsResolve(false), m_lastVotePayload(0) {
        memset(m_memberId, 0, sizeof m_memberId);
        m_failedAt = m_lastRequestSentAt = m_lastRequestVotedAt = RslDetail_::ToSystemTime(0);
    }
};

// Increments since the previous snapshot, in microseconds and bytes.
struct RSLStats {
    size_t m_cbSizeOfThisStruct; // set by the caller: sizeof(RSLStats)
    unsigned long long m_cCaptureTimeInMicroseconds;
    unsigned long long m_cDecreesExecuted;
    unsigned long long m_cLogReads;
    unsigned long long m_cLogReadBytes;
    unsigned long long m_cLogReadMicroseconds;
    unsigned int m_cLogReadMaxMicroseconds;
    unsigned long long m_cLogWrites;
    unsigned long long m_cLogWriteBytes;
    unsigned long long m_cLogWriteMicroseconds;
    unsigned int m_cLogWriteMaxMicroseconds;
    unsigned long long m_cVotingTimeMicroseconds;
    unsigned int m_cVotingTimeMaxMicroseconds;
};

#if defined(_WIN64) || (defined(__LP64__) && defined(__x86_64__))
static_assert(sizeof(RSLNode) == 336 && sizeof(RSLConfigParam) == 432 && sizeof(RSLStats) == 104, "legacy layout");
static_assert(offsetof(RSLConfigParam, m_sendTimeoutSec) == 96 && offsetof(RSLConfigParam, m_workingDir) == 161 &&
                  offsetof(RSLConfigParam, m_useGlobalAcceptMessagesFlag) == 424,
              "legacy layout");
static_assert(offsetof(RSLStats, m_cLogWrites) == 56 && offsetof(RSLStats, m_cVotingTimeMaxMicroseconds) == 96,
              "legacy layout");
#endif
#ifdef _WIN64
static_assert(sizeof(ReplicaHealth) == 144 && offsetof(ReplicaHealth, m_failedAt) == 72 &&
                  offsetof(ReplicaHealth, m_lastVotePayload) == 136,
              "legacy layout");
#endif

// Given to CanBecomePrimary, and valid during it: bytes that travel with the votes of this replica.
class RSLPrimaryCookie {
public:
    RSLPrimaryCookie() : m_rslSink_(NULL) {}
    ~RSLPrimaryCookie() {}

    // Copies the bytes; the last call wins.
    void Set(void* data, unsigned int len) {
        if (m_rslSink_ != NULL) {
            rsl_cookie_sink_set(m_rslSink_, data, len);
        }
    }

private:
    friend class RSLStateMachine;
    RSLPrimaryCookie(const RSLPrimaryCookie&) = delete;
    RSLPrimaryCookie& operator=(const RSLPrimaryCookie&) = delete;

    rsl_cookie_sink* m_rslSink_;
};

// ---- checkpoint streams -------------------------------------------------------------------------------------------------

// All results are Win32 error numbers.
class RSLCheckpointStreamWriter {
public:
    RSLCheckpointStreamWriter() : m_rslWriter_(NULL), m_rslOwn_(false) {}
    RSLCheckpointStreamWriter(RSLCheckpointStreamWriter&& other) : m_rslWriter_(other.m_rslWriter_), m_rslOwn_(other.m_rslOwn_) {
        other.m_rslWriter_ = NULL;
        other.m_rslOwn_ = false;
    }
    ~RSLCheckpointStreamWriter() {
        if (m_rslOwn_) {
            rsl_writer_free(m_rslWriter_);
        }
    }

    unsigned int Write(const void* data, unsigned long length) {
        return m_rslWriter_ == NULL ? ERROR_INVALID_HANDLE : rsl_writer_write(m_rslWriter_, data, length);
    }

    // Nothing more is written; may be repeated.
    unsigned int Close() { return m_rslWriter_ == NULL ? ERROR_INVALID_HANDLE : rsl_writer_close(m_rslWriter_); }

    // Not defined: its second type has no public definition.
    unsigned int Init(const char* fileName, RSLibImpl::CheckpointHeader* header);

private:
    friend class RSLCheckpointStreamReader;
    friend class RSLStateMachine;
    friend class RSLCheckpointUtility;

    RSLCheckpointStreamWriter(rsl_writer* writer, bool own) : m_rslWriter_(writer), m_rslOwn_(own) {}
    RSLCheckpointStreamWriter(const RSLCheckpointStreamWriter&) = delete;
    RSLCheckpointStreamWriter& operator=(const RSLCheckpointStreamWriter&) = delete;

    rsl_writer* m_rslWriter_;
    bool m_rslOwn_;
};

class RSLCheckpointStreamReader {
public:
    RSLCheckpointStreamReader() : m_rslReader_(NULL), m_rslOwn_(false) {}
    RSLCheckpointStreamReader(RSLCheckpointStreamReader&& other)
        : m_rslReader_(other.m_rslReader_), m_rslOwn_(other.m_rslOwn_), m_rslName_(other.m_rslName_) {
        other.m_rslReader_ = NULL;
        other.m_rslOwn_ = false;
    }
    ~RSLCheckpointStreamReader() { RslRelease_(); }

    // Points at *bytesRead <= length bytes, which the service may change. They stay valid at least until the reader has left
    // their block. Short reads are normal: call again. At the end and after an error *bytesRead is 0 and *pointer is untouched.
    unsigned int GetDataPointer(void** pointer, unsigned long length, unsigned long* bytesRead) {
        return RslPoint_(pointer, length, bytesRead);
    }

    // As GetDataPointer, but copies.
    unsigned int GetData(void* buffer, unsigned long length, unsigned long* bytesRead) {
        return RslCopy_(buffer, length, bytesRead);
    }

#ifndef _WIN32
    // The same two for a count that is a DWORD; on Windows that is an unsigned long. Templates, so that NULL is not ambiguous.
    template <typename Dword>
    typename std::enable_if<std::is_same<Dword, unsigned int>::value, unsigned int>::type
    GetDataPointer(void** pointer, unsigned long length, Dword* bytesRead) {
        return RslPoint_(pointer, length > 0xffffffffUL ? 0xffffffffUL : length, bytesRead);
    }

    template <typename Dword>
    typename std::enable_if<std::is_same<Dword, unsigned int>::value, unsigned int>::type
    GetData(void* buffer, unsigned long length, Dword* bytesRead) {
        return RslCopy_(buffer, length > 0xffffffffUL ? 0xffffffffUL : length, bytesRead);
    }
#endif

    unsigned int Skip(unsigned long length) {
        return m_rslReader_ == NULL ? ERROR_INVALID_HANDLE : rsl_reader_skip(m_rslReader_, length);
    }

    unsigned int Seek(unsigned long long offset) {
        return m_rslReader_ == NULL ? ERROR_INVALID_HANDLE : rsl_reader_seek(m_rslReader_, offset);
    }

    unsigned long long Size() { return m_rslReader_ == NULL ? 0 : rsl_reader_size(m_rslReader_); }

#ifndef RSL_NO_EXTENSIONS
    // The last decree in the state. Inside LoadState, GetCurrentSequenceNumber differs from it when a state on disk is copied.
    unsigned long long GetCheckpointSequenceNumber() { return m_rslReader_ == NULL ? 0 : rsl_reader_sequence(m_rslReader_); }
#endif

    // Opens a checkpoint file. One that is open already is closed if that succeeds.
    unsigned int Init(const char* fileName) {
        const RslDetail_::Text path(fileName);
        rsl_reader* reader = NULL;
        const unsigned int error = rsl_reader_open(path.Get(), &reader);
        if (error == NO_ERROR) {
            RslRelease_();
            m_rslReader_ = reader;
            m_rslOwn_ = true;
            m_rslName_ = fileName;
        }
        return error;
    }

    // NULL before Init; belongs to the reader.
    char* GetFileName() { return m_rslReader_ == NULL ? NULL : &m_rslName_[0]; }

    // Creates or overwrites a file that gets new state under the header of this reader's file. The caller deletes the
    // writer after CloseWriterForThisReader. NULL on failure, for the reader's own file, and for the reader of LoadState.
    RSLCheckpointStreamWriter* CreateWriterForThisReader(const char* fileName) {
        const RslDetail_::Text path(fileName);
        rsl_writer* writer = NULL;
        if (m_rslReader_ == NULL || rsl_writer_create_like(m_rslReader_, path.Get(), &writer) != NO_ERROR) {
            return NULL;
        }
        return new RSLCheckpointStreamWriter(writer, true);
    }

    void CloseWriterForThisReader(const char* fileName, RSLCheckpointStreamWriter* writer) {
        const RslDetail_::Text path(fileName);
        if (writer == NULL || rsl_writer_finish(writer->m_rslWriter_, path.Get()) != NO_ERROR) {
            rsl_log(4, "CloseWriterForThisReader: the checkpoint was not completed");
        }
    }

    // Not defined: its second type has no public definition.
    unsigned int Init(const char* fileName, RSLibImpl::CheckpointHeader* header);

private:
    friend class RSLStateMachine;

    explicit RSLCheckpointStreamReader(rsl_reader* reader)
        : m_rslReader_(reader), m_rslOwn_(false), m_rslName_(RslDetail_::FromUtf8(rsl_reader_path(reader))) {}
    RSLCheckpointStreamReader(const RSLCheckpointStreamReader&) = delete;
    RSLCheckpointStreamReader& operator=(const RSLCheckpointStreamReader&) = delete;

    template <typename T>
    unsigned int RslPoint_(void** pointer, unsigned long length, T* bytesRead) {
        const void* data = NULL;
        uint64_t got = 0;
        const unsigned int error = m_rslReader_ == NULL
                                       ? ERROR_INVALID_HANDLE
                                       : rsl_reader_data_pointer(m_rslReader_, length, &data, bytesRead == NULL ? NULL : &got);
        if (bytesRead != NULL) {
            *bytesRead = static_cast<T>(got);
        }
        if (error == NO_ERROR && pointer != NULL) {
            *pointer = const_cast<void*>(data);
        }
        return error;
    }

    template <typename T>
    unsigned int RslCopy_(void* buffer, unsigned long length, T* bytesRead) {
        uint64_t got = 0;
        const unsigned int error = m_rslReader_ == NULL
                                       ? ERROR_INVALID_HANDLE
                                       : rsl_reader_read(m_rslReader_, buffer, length, bytesRead == NULL ? NULL : &got);
        if (bytesRead != NULL) {
            *bytesRead = static_cast<T>(got);
        }
        return error;
    }

    void RslRelease_() {
        if (m_rslOwn_) {
            rsl_reader_close(m_rslReader_);
            m_rslReader_ = NULL;
            m_rslOwn_ = false;
        }
    }

    rsl_reader* m_rslReader_;
    bool m_rslOwn_;
    std::string m_rslName_;
};

} // namespace RSLib

// ---- additions to the legacy API ------------------------------------------------------------------------------------------

// A service with such names of its own defines RSL_NO_EXTENSIONS, and has the legacy names alone.

namespace RslDetail_ {

// Switches that the legacy configuration does not have. Set them before Initialize.
struct Options {
    unsigned int m_requestQueueLimitMB; // also for reads; 0 = 1024, or a quarter of ulimit -v
    bool m_remoteBootstrap;             // members of a proposed set may bootstrap this replica by message
    // After a copied checkpoint, or when it gave up being primary, the machine goes on in place: requests are aborted,
    // NotifyStatus(false) if it was primary, no ShutDown, then LoadState. Otherwise the process ends with code 0.
    bool m_reloadInPlace;
    // AcceptMessageFromReplica is not overridden, or has nothing to say: it is not called, which makes votes faster.
    bool m_acceptAllMessages;
    // The log is written over zeroes, which is quicker to sync. Only for sets without legacy members, which fail on
    // the zeroes that a killed process leaves; after a power failure the machine has to be started with the same switch.
    bool m_zeroedLog;
    // MiB per second that a checkpoint is saved or copied with at most, so that the disk is left to the log; 0 = no limit.
    unsigned int m_checkpointRateMB;
    // A primary steps down when no majority has answered anything for this long, or its log has hung for as long; 0 = the
    // election delay. At most m_voteMaxOutstandingIntervalSec.
    unsigned int m_majorityTimeoutSec;
    // The process ends with 1 when a write to the log takes longer; 0 = never.
    unsigned int m_diskHangLimitSec;
    // The machine starts although its log is damaged: it keeps what comes before the damage, and votes only after all other
    // members have answered and it has learned what they have. Otherwise the start fails.
    bool m_repairDamage;
    // As primary, the machine begins to have several votes in flight as soon as all members know protocol version 7. There is
    // no way back: legacy members then cannot participate or read the log.
    bool m_pipelining;
    // Callbacks run on threads that the machines of the process share, with stacks of 2 MiB; the SpawnRoutine is not called. For
    // hundreds of machines. Order and exclusion stay; thread-local state does not work.
    bool m_sharedCallbacks;

    Options()
        : m_requestQueueLimitMB(0), m_remoteBootstrap(true), m_reloadInPlace(false), m_acceptAllMessages(false), m_zeroedLog(false),
          m_checkpointRateMB(0), m_majorityTimeoutSec(0), m_diskHangLimitSec(0), m_repairDamage(false), m_pipelining(false),
          m_sharedCallbacks(false) {}
};

// The id of a replica set. All zeroes mean that there is none.
struct RSLSetId {
    unsigned char m_bytes[RSL_SET_ID_SIZE];

    RSLSetId() : m_bytes() {}
};

// A state that the service keeps on its own disk; see SetRSLStateOnDisk.
class StateOnDisk {
public:
    virtual ~StateOnDisk() {}

    // Makes everything durable that was executed, and returns the sequence number that is stored with it; 0 for an empty state. If
    // it cannot, it calls FailRSLReplica. Called before each LoadState, after that of a copied state, and when a checkpoint is due.
    // A LoadState that is not atomic first stores ~0ull: after a crash the replica then knows that the state is only a part of one.
    virtual unsigned long long MakeDurable() = 0;

    // Called after each MakeDurable. A service that stores GetRSLSetId with every sequence number, in the same transaction, returns
    // the stored id. Initialize then fails when the state belongs to another set.
    virtual RSLSetId GetStoredRSLSetId() { return RSLSetId(); }
};

// A log file that is served.
struct LogFile {
    unsigned long long m_first, m_last, m_length;
};

// The metrics of all machines of the process in the text format of Prometheus.
inline std::string GetMetrics() {
    std::vector<char> text(64 * 1024);
    for (;;) {
        const size_t length = rsl_metrics(&text[0], text.size());
        if (length < text.size()) {
            return std::string(&text[0], length);
        }
        text.resize(length + 4096);
    }
}

// Serves them, and /healthz and /readyz, over HTTP at an address such as "127.0.0.1:9464"; NULL ends it.
inline bool ServeMetrics(const char* address) { return rsl_metrics_listen(address, NULL) == RSL_OK; }

// As `rsl init`: lets the member of this directory begin a new set. Call it once, and never at every start; see the comment of
// rsl_init_directory. After false, rsl_last_error says why.
inline bool InitDirectory(const char* directory) { return rsl_init_directory(Text(directory).Get()) == RSL_OK; }

// As `rsl vouch`: lets the replica of the directory with these logs vote although it may lack something. That can lose requests; see
// the comment of rsl_vouch. After false, rsl_last_error says why.
inline bool Vouch(const char* directory) { return rsl_vouch(Text(directory).Get()) == RSL_OK; }

} // namespace RslDetail_

namespace RSLib {

#ifndef RSL_NO_EXTENSIONS
// Too many bytes of requests or reads wait already (see Options); try again later.
const RSLResponseCode RSLQueueFull = static_cast<RSLResponseCode>(RSL_QUEUE_FULL);
// A request of ForwardRSLRequest has reached no primary, and is never executed.
const RSLResponseCode RSLNotForwarded = static_cast<RSLResponseCode>(RSL_NOT_FORWARDED);

namespace Extensions {
using RslDetail_::GetMetrics;
using RslDetail_::InitDirectory;
using RslDetail_::LogFile;
using RslDetail_::Options;
using RslDetail_::RSLSetId;
using RslDetail_::ServeMetrics;
using RslDetail_::StateOnDisk;
using RslDetail_::Vouch;
}
#endif

// ---- the state machine ----------------------------------------------------------------------------------------------------

class RSLStateMachine {
public:
    RSLStateMachine() {}

    // A copy has the options of the original and nothing else: it is a machine that has not been initialized.
    RSLStateMachine(const RSLStateMachine& other) { m_rsl_.options = other.m_rsl_.options; }
    RSLStateMachine& operator=(const RSLStateMachine& other) {
        m_rsl_.options = other.m_rsl_.options;
        return *this;
    }

    // A machine that still runs ends without another callback: the derived part, which they need, is gone here.
    virtual ~RSLStateMachine() { rsl_machine_abandon(m_rsl_.machine); }

    // Restores the state on this thread, listens, and takes part. With members: configuration 1 where none is stored.
    bool Initialize(RSLConfigParam* cfg, const RSLNodeCollection& rgNodes, const RSLNode& self, RSLProtocolVersion version,
                    bool serializeFastReadsWithReplicate, SpawnRoutine spawnRoutine = NULL,
                    bool IndependentHeartbeat = false) {
        const RSLMemberSet members(rgNodes, NULL, 0);
        return m_rsl_.Start(this, cfg, &members, self, version, serializeFastReadsWithReplicate, spawnRoutine, IndependentHeartbeat);
    }

    // Deprecated.
    bool Initialize(RSLConfigParam* cfg, const RSLNodeArray& rgNodes, const RSLNode& self, RSLProtocolVersion version,
                    bool serializeFastReadsWithReplicate, SpawnRoutine spawnRoutine = NULL,
                    bool IndependentHeartbeat = false) {
        const RSLMemberSet members(rgNodes, NULL, 0);
        return m_rsl_.Start(this, cfg, &members, self, version, serializeFastReadsWithReplicate, spawnRoutine, IndependentHeartbeat);
    }

    // Without members: bootstrapped, or to be bootstrapped. Version 4 and later.
    bool Initialize(RSLConfigParam* cfg, const RSLNode& self, RSLProtocolVersion version,
                    bool serializeFastReadsWithReplicate, SpawnRoutine spawnRoutine = NULL,
                    bool IndependentHeartbeat = false) {
        return m_rsl_.Start(this, cfg, NULL, self, version, serializeFastReadsWithReplicate, spawnRoutine, IndependentHeartbeat);
    }

    RSLResponseCode Bootstrap(RSLMemberSet* memberSet, unsigned int timeout) {
        if (memberSet == NULL) {
            return RSLInvalidParameter;
        }
        std::vector<rsl_node> nodes;
        const rsl_member_view view = memberSet->RslView_(nodes);
        return m_rsl_.Code(rsl_machine_bootstrap(m_rsl_.Handle(this), &view, timeout), RSLBootstrapFailed);
    }

    // Loads the newest usable checkpoint of a data directory and executes its logs up to a sequence number, on this thread,
    // reading only. The newest vote of a log is not known to be chosen: compare GetCurrentSequenceNumber afterwards.
    bool Replay(const char* directory, unsigned long long maxSeqNo) {
        const RslDetail_::Text path(directory);
        return RslDetail_::Rethrow(rsl_machine_replay(m_rsl_.Handle(this), path.Get(), maxSeqNo)) == RSL_OK;
    }

    // And writes the state to another directory as the checkpoint of checkpointSeqNo. Both of the last two, or neither.
    bool Replay(const char* directory, unsigned long long maxSeqNo, unsigned long long checkpointSeqNo,
                const char* checkpointDirectory) {
        if ((checkpointSeqNo != 0) != (checkpointDirectory != NULL)) {
            return false;
        }
        if (checkpointDirectory == NULL) {
            return Replay(directory, maxSeqNo);
        }
        const RslDetail_::Text path(directory);
        const RslDetail_::Text into(checkpointDirectory);
        const rsl_status status = rsl_machine_replay_to_checkpoint(m_rsl_.Handle(this), path.Get(), maxSeqNo, checkpointSeqNo, into.Get());
        return RslDetail_::Rethrow(status) == RSL_OK;
    }

    // Submits a request; never calls back. After RSLSuccess the cookie comes back exactly once.
    RSLResponseCode ReplicateRequest(void* request, size_t len, void* cookie) {
        return m_rsl_.Code(rsl_machine_replicate(m_rsl_.Handle(this), request, len, cookie, 0), RSLNotPrimary);
    }

    // Alone in its decree.
    RSLResponseCode ReplicateRequestExclusiveVote(void* request, size_t len, void* cookie) {
        return ReplicateRequestExclusiveVote(request, len, cookie, false);
    }

    // With isLastDecree this replica takes no further requests.
    RSLResponseCode ReplicateRequestExclusiveVote(void* request, size_t len, void* cookie, bool isLastDecree) {
        const uint32_t flags = isLastDecree ? RSL_REQ_EXCLUSIVE | RSL_REQ_LAST : RSL_REQ_EXCLUSIVE;
        return m_rsl_.Code(rsl_machine_replicate(m_rsl_.Handle(this), request, len, cookie, flags), RSLNotPrimary);
    }

    RSLResponseCode FastReadRequest(unsigned long long maxSeenSeqNo, void* request, size_t len, void* cookie) {
        return FastReadRequest(maxSeenSeqNo, request, len, cookie, 0);
    }

    // timeout in milliseconds; 0 = refused rather than made to wait.
    RSLResponseCode FastReadRequest(unsigned long long maxSeenSeqNo, void* request, size_t len, void* cookie,
                                    unsigned int timeout) {
        return m_rsl_.Code(rsl_machine_fast_read(m_rsl_.Handle(this), maxSeenSeqNo, request, len, cookie, timeout), RSLShuttingDown);
    }

    RSLResponseCode ChangeConfiguration(RSLMemberSet* memberSet, void* cookie) {
        if (memberSet == NULL) {
            return RSLInvalidParameter;
        }
        std::vector<rsl_node> nodes;
        const rsl_member_view view = memberSet->RslView_(nodes);
        return m_rsl_.Code(rsl_machine_change_configuration(m_rsl_.Handle(this), &view, cookie), RSLNotPrimary);
    }

    // The executed configuration; empty, and number 0, before bootstrap.
    bool GetConfiguration(RSLMemberSet* memberSet, unsigned int* number = NULL) {
        rsl_member_set* set = NULL;
        uint32_t found = 0;
        if (memberSet == NULL || rsl_machine_get_configuration(m_rsl_.Handle(this), &set, &found) != RSL_OK) {
            return false;
        }
        memberSet->RslTake_(set);
        if (number != NULL) {
            *number = found;
        }
        return true;
    }

    RSLResponseCode CopyStateFromReplica(void* cookie) {
        return m_rsl_.Code(RslDetail_::Rethrow(rsl_machine_copy_state(m_rsl_.Handle(this), cookie)), RSLShuttingDown);
    }

    void AttemptPromotion() { rsl_machine_attempt_promotion(m_rsl_.Handle(this)); }
    void RelinquishPrimary() { rsl_machine_relinquish_primary(m_rsl_.Handle(this)); }
    void RelinquishPrimaryStatus() { RelinquishPrimary(); }
    void ChangeElectionDelay(unsigned int delayInSecs) { rsl_machine_change_election_delay(m_rsl_.Handle(this), delayInSecs); }
    void AllowSaveState(bool yes) { rsl_machine_allow_save_state(m_rsl_.Handle(this), yes); }
    void SetVotePayload(unsigned long long payload) { rsl_machine_set_vote_payload(m_rsl_.Handle(this), payload); }
    void SetAcceptMessages(bool acceptMessages) { rsl_machine_set_accept_messages(m_rsl_.Handle(this), acceptMessages); }

    unsigned long long GetCurrentSequenceNumber() { return rsl_machine_current_sequence(m_rsl_.Handle(this)); }
    unsigned long long GetHighestPassedSequenceNumber() { return rsl_machine_highest_passed_sequence(m_rsl_.Handle(this)); }
    bool IsInStableState() { return rsl_machine_is_stable(m_rsl_.Handle(this)) != 0; }
    bool IsAnyRequestPendingExecution() { return rsl_machine_has_pending_execution(m_rsl_.Handle(this)) != 0; }

    // A hint; a node without id when it is unknown.
    void GetCurrentPrimary(RSLNode* node) {
        if (node == NULL) {
            return;
        }
        rsl_node found;
        *node = m_rsl_.machine != NULL && rsl_machine_current_primary(m_rsl_.machine, &found) == RSL_OK ? RslDetail_::FromC(found) : RSLNode();
    }

    // On the primary: the peers, then this replica; the other entries get an empty id. Returns 0 if all fit. Otherwise it
    // fills the entries and returns the number of peers, which is one less than the entries that are needed.
    unsigned short GetReplicasInformation(unsigned short numEntries, ReplicaHealth* replicaHealthArray) {
        std::vector<rsl_health> found(numEntries == 0 ? 1 : numEntries);
        found[0].struct_size = sizeof found[0];
        size_t count = 0;
        rsl_machine_replicas_health(m_rsl_.Handle(this), found.data(), numEntries, &count);
        for (unsigned short i = 0; replicaHealthArray != NULL && i < numEntries; i++) {
            if (i < count) {
                replicaHealthArray[i] = m_rsl_.ToHealth(found[i]);
            } else {
                replicaHealthArray[i].m_memberId[0] = '\0';
            }
        }
        return static_cast<unsigned short>(count > numEntries ? count - 1 : 0);
    }

    // On the primary: the member named by m_memberId.
    bool GetReplicaInformation(ReplicaHealth* replica) {
        if (replica == NULL) {
            return false;
        }
        char member[sizeof replica->m_memberId + 1] = {0};
        memcpy(member, replica->m_memberId, sizeof replica->m_memberId);
        rsl_health found;
        memset(&found, 0, sizeof found);
        found.struct_size = sizeof found;
        if (rsl_machine_replica_health(m_rsl_.Handle(this), member, &found) != RSL_OK) {
            return false;
        }
        *replica = m_rsl_.ToHealth(found);
        return true;
    }

    // Fills as many whole fields as m_cbSizeOfThisStruct has room for.
    void GetStatisticsSnapshot(RSLStats* stats) {
        if (stats == NULL || stats->m_cbSizeOfThisStruct < 16) {
            rsl_log(4, "GetStatisticsSnapshot: m_cbSizeOfThisStruct is not set");
            return;
        }
        rsl_stats taken;
        memset(&taken, 0, sizeof taken);
        taken.struct_size = sizeof taken;
        if (rsl_machine_stats(m_rsl_.Handle(this), &taken) == RSL_OK) {
            m_rsl_.FillStats(stats, taken);
        }
    }

    // For tests: no more messages and timers until Resume.
    void Pause() { rsl_machine_pause(m_rsl_.Handle(this)); }
    void Resume() { rsl_machine_resume(m_rsl_.Handle(this)); }

    // Ends the machine; AbortRequest and ShutDown run on this thread. Without a SpawnRoutine the process ends with code 0.
    void UnloadThisOne() {
        if (m_rsl_.machine != NULL) {
            RslDetail_::Rethrow(rsl_machine_unload(m_rsl_.machine));
        }
    }

    // UnloadThisOne on every machine of the process.
    static void Unload() {
        rsl_unload_all();
        RslDetail_::Rethrow(RSL_OK);
    }

    static unsigned long long GetHighResolutionCurrentTickCount() { return rsl_tick_count_us(); }

#ifndef RSL_NO_EXTENSIONS
    // ---- additions to the legacy API ----

    // Call it before Initialize.
    void SetOptions(const Extensions::Options& options) { m_rsl_.options = options; }

    // Sets any setting of docs/SETTINGS.md for this object's later calls of Initialize, such as "election_delay" to "3 s". After
    // false, rsl_last_error says why.
    bool SetRSLSetting(const char* name, const char* value) { return rsl_machine_set(m_rsl_.Handle(this), name, value) == RSL_OK; }

    // Takes the defaults for new services of docs/SETTINGS.md in this object's later calls of Initialize. Values of RSLConfigParam and
    // Options that differ from their defaults win, and so does SetRSLSetting. Only for sets without legacy members.
    // The process still ends after a handover or the copy of a checkpoint, unless the service sets "reload_in_place".
    // The set begins only after `rsl init` or Extensions::InitDirectory.
    // A ported service calls UseRSLFastDefaults instead.
    void UseRSLNewServiceDefaults() { rsl_machine_use_new_service_defaults(m_rsl_.Handle(this)); }

    // For a ported service: takes only those of these defaults that make writes and fail-overs faster and change no callback's
    // contract. Only for sets without legacy members. A service that builds leases on the election delay sets "election_delay".
    void UseRSLFastDefaults() { rsl_machine_use_fast_defaults(m_rsl_.Handle(this)); }

    // As ReplicateRequest, on any replica: the request goes to the primary, and waits through elections for up to the timeout in
    // milliseconds. It is executed once at most. After RSLSuccess the cookie comes back on this replica. Aborted with RSLNotForwarded or
    // RSLQueueFull it is never executed; otherwise its outcome is unknown.
    RSLResponseCode ForwardRSLRequest(const void* request, size_t len, void* cookie, unsigned int timeout) {
        return m_rsl_.Code(rsl_machine_forward(m_rsl_.Handle(this), request, len, cookie, timeout), RSLShuttingDown);
    }

    // For this object's later calls of Initialize; false while it runs. The service commits the requests of a decree together with
    // GetCurrentSequenceNumber in AfterExecuteReplicatedRequests. LoadState(NULL) then means "continue with what is committed". The
    // comment of rsl_machine_set_state_on_disk has the rest.
    bool SetRSLStateOnDisk(Extensions::StateOnDisk* state) {
        return rsl_machine_set_state_on_disk_with_id(m_rsl_.Handle(this), state == NULL ? NULL : &RslPrivate_::OnMakeDurable, state) ==
               RSL_OK;
    }

    // The id of the set; zeroes until its members have agreed on one. Every callback may call it, also during Initialize.
    Extensions::RSLSetId GetRSLSetId() {
        Extensions::RSLSetId id;
        rsl_machine_get_set_id(m_rsl_.Handle(this), id.m_bytes);
        return id;
    }

    // Ends this machine alone, because the service cannot continue: it logs the reason, aborts, and calls ShutDown. The process
    // continues. Call it inside the callback that fails, and return as usual. The rest of the decree is not executed, and
    // AfterExecuteReplicatedRequests is not called; a restart executes the decree again.
    void FailRSLReplica(const char* reason) { rsl_machine_fail(m_rsl_.Handle(this), RslDetail_::Text(reason).Get()); }

    // A read that needs everything that was answered before this call, on any replica and without a log record. After
    // RSLSuccess the cookie comes back in ExecuteFastReadRequest or, after the timeout in milliseconds, in AbortRequest.
    RSLResponseCode ConsistentReadRequest(void* request, size_t len, void* cookie, unsigned int timeout) {
        return m_rsl_.Code(rsl_machine_consistent_read(m_rsl_.Handle(this), request, len, cookie, timeout), RSLShuttingDown);
    }

    // The state of consensus, for operators; false when the machine has not started.
    bool GetEngineStatus(rsl_engine_status* status, std::vector<Extensions::LogFile>* logs) {
        memset(status, 0, sizeof *status);
        status->struct_size = sizeof *status;
        size_t count = 0;
        rsl_status result = rsl_machine_engine_status(m_rsl_.Handle(this), status);
        std::vector<rsl_log_file> files;
        while (result == RSL_OK) {
            result = rsl_machine_log_files(m_rsl_.Handle(this), files.data(), files.size(), &count);
            if (result != RSL_E_BUFFER_TOO_SMALL) {
                break;
            }
            files.resize(count + 4);
            result = RSL_OK;
        }
        logs->clear();
        for (size_t i = 0; result == RSL_OK && i < count; i++) {
            const Extensions::LogFile file = {files[i].first, files[i].last, files[i].len};
            logs->push_back(file);
        }
        return result == RSL_OK;
    }
#endif

protected:
    // What a service implements. Threads and exclusion are as the comment of rsl_callbacks in rsl_c.h says. An exception
    // that leaves a callback reaches the caller of Initialize, Replay or an unload on that thread; elsewhere it ends the process.
    // One that leaves SaveState or TrySaveState after a Write has failed only fails that save.

    // NULL: start empty; the result is ignored. False for a checkpoint: not usable, an older one is tried.
    virtual bool LoadState(RSLCheckpointStreamReader* reader) = 0;
    virtual void BeforeExecuteReplicatedRequests() {}
    virtual void AfterExecuteReplicatedRequests() {}
    virtual void ExecuteReplicatedRequest(void* request, size_t len, void* cookie, bool* saveState) = 0;
    virtual void ExecuteFastReadRequest(void* request, size_t len, void* cookie) = 0;
    virtual void AbortRequest(RSLResponseCode status, void* cookie) = 0;
    virtual void SaveState(RSLCheckpointStreamWriter* writer) = 0;
    virtual bool TrySaveState(RSLCheckpointStreamWriter* writer) {
        SaveState(writer);
        return true;
    }
    virtual void StateSaved(unsigned long long seqNo, const char* fileName) {
        (void)seqNo;
        (void)fileName;
    }
    virtual void StateCopied(unsigned long long seqNo, const char* fileName, void* cookie) {
        (void)seqNo;
        (void)fileName;
        (void)cookie;
    }
    virtual void NotifyStatus(bool isPrimary) = 0;
    virtual void NotifyPrimaryRecovered() {}
    virtual void NotifyConfigurationChanged(void* cookie) = 0;
    virtual void AbortChangeConfiguration(RSLResponseCode status, void* cookie) = 0;
    virtual bool CanBecomePrimary() { return true; }
    virtual bool CanBecomePrimary(RSLPrimaryCookie* cookie) {
        (void)cookie;
        return CanBecomePrimary();
    }
    virtual bool AcceptMessageFromReplica(RSLNode* node, void* data, unsigned int len) {
        (void)node;
        (void)data;
        (void)len;
        return true;
    }
    virtual bool ResolveNode(RSLNode* node) {
        rsl_node given = RslDetail_::ToC(*node);
        if (rsl_resolve_node(&given) != RSL_OK) {
            return false;
        }
        node->m_ip = given.ip;
        return true;
    }
    virtual void ShutDown(RSLResponseCode status) = 0;

private:
    // All that is ours, in one place: a service may have any other name.
    struct RslPrivate_ {
        rsl_machine* machine;
        SpawnRoutine spawner;
        RslDetail_::Options options;
        RslDetail_::Requests requests;
        // One for each callback, because the two may overlap.
        RslDetail_::ByMember<RslDetail_::Peer> senders;
        RslDetail_::ByMember<RSLNode> resolved;

        RslPrivate_() : machine(NULL), spawner(NULL) {}

        // The result of a call; `state` is what it answers when nothing runs.
        static RSLResponseCode Code(rsl_status status, RSLResponseCode state) {
            if (status >= 0) {
                return static_cast<RSLResponseCode>(status);
            }
            return status == RSL_E_STATE ? state : RSLInvalidParameter;
        }

        // The handle, which does nothing before Initialize.
        rsl_machine* Handle(RSLStateMachine* self) {
            if (machine == NULL && RslDetail_::AbiFits()) {
                rsl_machine_create(Table(), self, &machine);
            }
            return machine;
        }

        bool Start(RSLStateMachine* owner, RSLConfigParam* cfg, const RSLMemberSet* members, const RSLNode& self, RSLProtocolVersion version,
                   bool serialize, SpawnRoutine spawnRoutine, bool independentHeartbeat) {
            if (cfg == NULL || !RslDetail_::AbiFits()) {
                return false;
            }
            size_t length = 0;
            while (length < sizeof cfg->m_workingDir && cfg->m_workingDir[length] != '\0') {
                length++;
            }
            const std::string directory = RslDetail_::ToUtf8(cfg->m_workingDir, length);
            const rsl_config config = ToConfig(*cfg, directory);
            std::vector<rsl_node> nodes;
            rsl_member_view view;
            if (members != NULL) {
                view = members->RslView_(nodes);
            }
            const rsl_node node = RslDetail_::ToC(self);
            rsl_spawn spawn;
            memset(&spawn, 0, sizeof spawn);
            spawn.struct_size = sizeof spawn;
            spawn.ctx = owner;
            spawn.spawn = Spawn;
            if (!rsl_machine_is_running(Handle(owner))) {
                spawner = spawnRoutine;
            }
            const rsl_status status = rsl_machine_initialize(Handle(owner), &config, members == NULL ? NULL : &view, &node, version,
                                                             serialize, spawnRoutine == NULL ? NULL : &spawn, independentHeartbeat);
            return RslDetail_::Rethrow(status) == RSL_OK;
        }

        rsl_config ToConfig(const RSLConfigParam& from, const std::string& directory) const {
            rsl_config to;
            memset(&to, 0, sizeof to);
            to.struct_size = sizeof to;
            to.flags = (from.m_allowPrimaryPromotionWhileCatchingUp ? RSL_CFG_PROMOTE_WHILE_CATCHING_UP : 0u) |
                       (from.m_addMemberIdToWorkingDir ? RSL_CFG_MEMBER_ID_IN_WORKING_DIR : 0u) |
                       (from.m_cancelDiskIo ? RSL_CFG_CANCEL_DISK_IO : 0u) |
                       (from.m_useGlobalAcceptMessagesFlag ? RSL_CFG_GLOBAL_ACCEPT_FLAG : 0u) |
                       (options.m_remoteBootstrap ? 0u : RSL_CFG_NO_REMOTE_BOOTSTRAP) |
                       (options.m_reloadInPlace ? RSL_CFG_RELOAD_IN_PLACE : 0u) |
                       (options.m_acceptAllMessages ? RSL_CFG_ACCEPT_ALL_MESSAGES : 0u) |
                       (options.m_zeroedLog ? RSL_CFG_ZEROED_LOG : 0u) | (options.m_repairDamage ? RSL_CFG_REPAIR_DAMAGE : 0u) |
                       (options.m_pipelining ? RSL_CFG_PIPELINING : 0u) | (options.m_sharedCallbacks ? RSL_CFG_SHARED_CALLBACKS : 0u);
            to.new_leader_grace_period_sec = from.m_newLeaderGracePeriodSec;
            to.heart_beat_interval_sec = from.m_heartBeatIntervalSec;
            to.election_delay_sec = from.m_electionDelaySec;
            to.max_election_randomize_sec = from.m_maxElectionRandomizeSec;
            to.initialize_retry_interval_sec = from.m_initializeRetryIntervalSec;
            to.prepare_retry_interval_sec = from.m_prepareRetryIntervalSec;
            to.vote_retry_interval_sec = from.m_voteRetryIntervalSec;
            to.vote_max_outstanding_interval_sec = from.m_voteMaxOutstandingIntervalSec;
            to.cp_query_retry_interval_sec = from.m_cPQueryRetryIntervalSec;
            to.max_checkpoint_interval_sec = from.m_maxCheckpointIntervalSec;
            to.join_messages_interval_sec = from.m_joinMessagesIntervalSec;
            to.max_log_len_mb = from.m_maxLogLenMB;
            to.send_timeout_sec = from.m_sendTimeoutSec;
            to.receive_timeout_sec = from.m_receiveTimeoutSec;
            to.max_cache_length_mb = from.m_maxCacheLengthMB;
            to.max_votes_in_log = from.m_maxVotesInLog;
            to.max_outstanding_per_replica = from.m_maxOutstandingPerReplica;
            to.max_checkpoints = from.m_maxCheckpoints;
            to.max_checkpoint_size_gb = from.m_maxCheckpointSizeGB;
            to.min_checkpoint_space_file_count = from.m_minCheckpointSpaceFileCount;
            to.max_logs = from.m_maxLogs;
            to.log_len_randomize = from.m_logLenRandomize;
            to.election_randomize = from.m_electionRandomize;
            to.fast_read_seq_threshold = from.m_fastReadSeqThreshold;
            to.in_memory_execution_queue_size_mb = from.m_inMemoryExecutionQueueSizeMB;
            to.num_reader_threads = from.m_numReaderThreads;
            to.max_message_size_mb = from.m_maxMessageSizeMB;
            to.max_message_alert_size_mb = from.m_maxMessageAlertSizeMB;
            to.working_dir = directory.c_str();
            to.request_queue_limit_mb = options.m_requestQueueLimitMB;
            to.checkpoint_rate_mb = options.m_checkpointRateMB;
            to.majority_timeout_sec = options.m_majorityTimeoutSec;
            to.disk_hang_limit_sec = options.m_diskHangLimitSec;
            return to;
        }

        static ReplicaHealth ToHealth(const rsl_health& from) {
            ReplicaHealth to;
            memcpy(to.m_memberId, from.member_id, sizeof to.m_memberId);
            to.m_isPrimary = from.is_primary != 0;
            to.m_connected = from.connected != 0;
            to.m_numOutstanding = from.num_outstanding;
            to.m_failedAt = RslDetail_::ToSystemTime(from.failed_at_us);
            to.m_lastRequestSentAt = RslDetail_::ToSystemTime(from.last_request_sent_at_us);
            to.m_lastRequestVotedAt = RslDetail_::ToSystemTime(from.last_request_voted_at_us);
            to.m_lastRequestVotedDecree = from.last_request_voted_decree;
            to.m_consecutiveFailures = from.consecutive_failures;
            to.m_needsResolve = from.needs_resolve != 0;
            to.m_lastVotePayload = from.last_vote_payload;
            return to;
        }

        template <typename T>
        static void Field(RSLStats* stats, T RSLStats::*field, T value) {
            const size_t end = static_cast<size_t>(reinterpret_cast<char*>(&(stats->*field)) - reinterpret_cast<char*>(stats)) + sizeof(T);
            if (end <= stats->m_cbSizeOfThisStruct) {
                stats->*field = value;
            }
        }

        static void FillStats(RSLStats* stats, const rsl_stats& from) {
            typedef unsigned long long Long;
            typedef unsigned int Int;
            Field<Long>(stats, &RSLStats::m_cCaptureTimeInMicroseconds, from.capture_time_us);
            Field<Long>(stats, &RSLStats::m_cDecreesExecuted, from.decrees_executed);
            Field<Long>(stats, &RSLStats::m_cLogReads, from.log_reads);
            Field<Long>(stats, &RSLStats::m_cLogReadBytes, from.log_read_bytes);
            Field<Long>(stats, &RSLStats::m_cLogReadMicroseconds, from.log_read_us);
            Field<Int>(stats, &RSLStats::m_cLogReadMaxMicroseconds, from.log_read_max_us);
            Field<Long>(stats, &RSLStats::m_cLogWrites, from.log_writes);
            Field<Long>(stats, &RSLStats::m_cLogWriteBytes, from.log_write_bytes);
            Field<Long>(stats, &RSLStats::m_cLogWriteMicroseconds, from.log_write_us);
            Field<Int>(stats, &RSLStats::m_cLogWriteMaxMicroseconds, from.log_write_max_us);
            Field<Long>(stats, &RSLStats::m_cVotingTimeMicroseconds, from.voting_time_us);
            Field<Int>(stats, &RSLStats::m_cVotingTimeMaxMicroseconds, from.voting_time_max_us);
        }

        // ---- threads of the program ----

        struct Thread {
            rsl_thread_main m_start;
            void* m_arg;
        };

        static unsigned int __stdcall ThreadMain(void* arg) {
            const Thread thread = *static_cast<Thread*>(arg);
            delete static_cast<Thread*>(arg);
            return thread.m_start(thread.m_arg);
        }

        static int32_t RSL_CALL Spawn(void* ctx, rsl_thread_main start, int32_t priority, void* arg) {
            Thread* thread = NULL;
            RSL_TRY_ {
                thread = new Thread;
                thread->m_start = start;
                thread->m_arg = arg;
                Self(ctx)->m_rsl_.spawner(&ThreadMain, static_cast<ThreadPriority>(priority), thread);
            }
            RSL_CATCH_ALL_ {
                delete thread;
                RslDetail_::Escaped("the SpawnRoutine");
                return 1;
            }
            return 0;
        }

        // ---- from the library to the virtual functions ----

        static RSLStateMachine* Self(void* ctx) { return static_cast<RSLStateMachine*>(ctx); }

        // No exception passes through the library.
        template <typename F>
        static void Guarded(const char* name, F call) {
            RSL_TRY_ { call(); }
            RSL_CATCH_ALL_ { RslDetail_::Escaped(name); }
        }

        static int32_t RSL_CALL OnLoadState(void* ctx, rsl_reader* reader) {
            bool done = false;
            Guarded("LoadState", [&] {
                if (reader == NULL) {
                    done = Self(ctx)->LoadState(NULL);
                } else {
                    RSLCheckpointStreamReader stream(reader);
                    done = Self(ctx)->LoadState(&stream);
                }
            });
            return done;
        }
        static void RSL_CALL OnBefore(void* ctx) {
            Guarded("BeforeExecuteReplicatedRequests", [&] {
                Self(ctx)->m_rsl_.requests.Begin();
                Self(ctx)->BeforeExecuteReplicatedRequests();
            });
        }
        static void RSL_CALL OnAfter(void* ctx) {
            Guarded("AfterExecuteReplicatedRequests", [&] { Self(ctx)->AfterExecuteReplicatedRequests(); });
        }
        static void RSL_CALL OnExecute(void* ctx, const void* request, size_t len, void* cookie, int32_t* save_state) {
            bool save = false;
            Guarded("ExecuteReplicatedRequest", [&] {
                Self(ctx)->ExecuteReplicatedRequest(Self(ctx)->m_rsl_.requests.Keep(request, len), len, cookie, &save);
            });
            *save_state = save;
        }
        static void RSL_CALL OnFastRead(void* ctx, const void* request, size_t len, void* cookie) {
            Guarded("ExecuteFastReadRequest",
                    [&] { Self(ctx)->ExecuteFastReadRequest(const_cast<void*>(request), len, cookie); });
        }
        static void RSL_CALL OnAbort(void* ctx, rsl_status why, void* cookie) {
            Guarded("AbortRequest", [&] { Self(ctx)->AbortRequest(static_cast<RSLResponseCode>(why), cookie); });
        }
        static int32_t RSL_CALL OnTrySave(void* ctx, rsl_writer* writer) {
            bool done = false;
            Guarded("TrySaveState", [&] {
                RSLCheckpointStreamWriter stream(writer, false);
                RSL_TRY_ { done = Self(ctx)->TrySaveState(&stream); }
                RSL_CATCH_ALL_ {
                    // A full disk or a receiver that went away is no fault of the service. False would suspend checkpoints.
                    done = rsl_writer_close(writer) != NO_ERROR;
                    if (done) {
                        rsl_log(3, "exception escaped TrySaveState after its stream had failed: only this save fails");
                    } else {
                        RslDetail_::Escaped("TrySaveState");
                    }
                }
            });
            return done;
        }
        static uint64_t RSL_CALL OnMakeDurable(void* ctx, uint8_t* set_id) {
            RslDetail_::StateOnDisk* state = static_cast<RslDetail_::StateOnDisk*>(ctx);
            uint64_t seq = 0;
            bool done = false;
            Guarded("MakeDurable", [&] {
                seq = state->MakeDurable();
                done = true;
            });
            if (done) {
                Guarded("GetStoredRSLSetId", [&] { memcpy(set_id, state->GetStoredRSLSetId().m_bytes, RSL_SET_ID_SIZE); });
            }
            return seq;
        }
        static void RSL_CALL OnSaved(void* ctx, uint64_t seq, const char* file) {
            Guarded("StateSaved", [&] { Self(ctx)->StateSaved(seq, RslDetail_::FromUtf8(file).c_str()); });
        }
        static void RSL_CALL OnCopied(void* ctx, uint64_t seq, const char* file, void* cookie) {
            Guarded("StateCopied", [&] {
                const std::string path = RslDetail_::FromUtf8(file == NULL ? "" : file);
                Self(ctx)->StateCopied(seq, file == NULL ? NULL : path.c_str(), cookie);
            });
        }
        static void RSL_CALL OnStatus(void* ctx, int32_t is_primary) {
            Guarded("NotifyStatus", [&] { Self(ctx)->NotifyStatus(is_primary != 0); });
        }
        static void RSL_CALL OnRecovered(void* ctx) {
            Guarded("NotifyPrimaryRecovered", [&] { Self(ctx)->NotifyPrimaryRecovered(); });
        }
        static void RSL_CALL OnConfigurationChanged(void* ctx, void* cookie) {
            Guarded("NotifyConfigurationChanged", [&] { Self(ctx)->NotifyConfigurationChanged(cookie); });
        }
        static void RSL_CALL OnAbortChange(void* ctx, rsl_status why, void* cookie) {
            Guarded("AbortChangeConfiguration",
                    [&] { Self(ctx)->AbortChangeConfiguration(static_cast<RSLResponseCode>(why), cookie); });
        }
        static int32_t RSL_CALL OnCanBecomePrimary(void* ctx, rsl_cookie_sink* sink) {
            bool may = false;
            Guarded("CanBecomePrimary", [&] {
                RSLPrimaryCookie cookie;
                cookie.m_rslSink_ = sink;
                may = Self(ctx)->CanBecomePrimary(&cookie);
                cookie.m_rslSink_ = NULL;
            });
            return may;
        }
        static int32_t RSL_CALL OnAccept(void* ctx, const rsl_node* from, const void* data, uint32_t len) {
            bool accept = false;
            Guarded("AcceptMessageFromReplica", [&] {
                RslDetail_::Peer& peer = Self(ctx)->m_rsl_.senders[from->member_id];
                accept = Self(ctx)->AcceptMessageFromReplica(peer.Node(*from), peer.Cookie(data, len), len);
            });
            return accept;
        }
        static int32_t RSL_CALL OnResolve(void* ctx, rsl_node* node) {
            bool found = false;
            Guarded("ResolveNode", [&] {
                RSLNode& peer = Self(ctx)->m_rsl_.resolved[node->member_id];
                peer = RslDetail_::FromC(*node);
                found = Self(ctx)->ResolveNode(&peer);
                *node = RslDetail_::ToC(peer);
            });
            return found;
        }
        static void RSL_CALL OnShutDown(void* ctx, rsl_status why) {
            Guarded("ShutDown", [&] { Self(ctx)->ShutDown(static_cast<RSLResponseCode>(why)); });
        }

        static rsl_callbacks MakeTable() {
            rsl_callbacks table;
            memset(&table, 0, sizeof table);
            table.struct_size = sizeof table;
            table.load_state = OnLoadState;
            table.before_execute = OnBefore;
            table.execute_replicated = OnExecute;
            table.after_execute = OnAfter;
            table.execute_fast_read = OnFastRead;
            table.abort_request = OnAbort;
            table.try_save_state = OnTrySave;
            table.state_saved = OnSaved;
            table.state_copied = OnCopied;
            table.notify_status = OnStatus;
            table.notify_primary_recovered = OnRecovered;
            table.notify_configuration_changed = OnConfigurationChanged;
            table.abort_change_configuration = OnAbortChange;
            table.can_become_primary = OnCanBecomePrimary;
            table.accept_message = OnAccept;
            table.resolve_node = OnResolve;
            table.shut_down = OnShutDown;
            return table;
        }

        static const rsl_callbacks* Table() {
            static const rsl_callbacks table = MakeTable();
            return &table;
        }
    };

    RslPrivate_ m_rsl_;
};

} // namespace RSLib

#pragma pack(pop)
#include "rsl_names.h"

#endif
