//! `include/rsl_names.h`: keeps macros of a program away from the C++ headers, and names of the C ABI away
//! from a program.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Context as _, Result};

use crate::native::root;

/// What the legacy headers declare for services. A macro of such a name changed declaration and use alike,
/// and still does.
const LEGACY: &str = "
RSLib RSLibImpl TestEngine Legislator PrimaryCookie MemberSet CheckpointHeader APSEQREAD APSEQWRITE
CallBackLogLevel CallBackLogLevel_Debug CallBackLogLevel_Info CallBackLogLevel_Status CallBackLogLevel_Warning
CallBackLogLevel_Error CallBackLogLevel_Alert CallBackLogLevel_Assert NotificationsCallback LogEntryCallback SpawnRoutine
ThreadPriority Priority_Normal Priority_AboveNormal Priority_BelowNormal Priority_Highest Priority_Lowest Priority_OutOfGC
RSLResponseCode RSLSuccess RSLFastReadStale RSLNotPrimary RSLShuttingDown RSLAlreadyBootstrapped RSLBootstrapFailed
RSLInvalidParameter RSLProtocolVersion RSLProtocolVersion_1 RSLProtocolVersion_2 RSLProtocolVersion_3 RSLProtocolVersion_4
RSLProtocolVersion_5 RSLProtocolVersion_6
RSLInit SetMinidumpEnabled SetThumbprintsForSsl SetSubjectNamesForSsl EnableListenOnAllIPs RSLUnload
RSLCheckpointStreamReader GetDataPointer GetData Skip Seek Size Init GetFileName CreateWriterForThisReader
CloseWriterForThisReader RSLCheckpointStreamWriter Write Close
RSLNode MaxMemberIdLength m_memberIdString m_hostName m_ip m_rslPort m_rslLearnPort m_appPort m_priority
SetMemberIdAsUInt64 GetMemberIdAsUInt64 ParseMemberIdAsUInt64
ReplicaHealth m_memberId m_isPrimary m_connected m_numOutstanding m_failedAt m_lastRequestSentAt m_lastRequestVotedAt
m_lastRequestVotedDecree m_consecutiveFailures m_needsResolve m_lastVotePayload
RSLNodeCollection Count Append Remove Clear RSLNodeArray RSLPrimaryCookie Set
RSLMemberSet GetNumMembers GetMemberInfo GetMemberCollection GetMemberArray IncludesMember SetConfigurationCookie
GetConfigurationCookie s_MaxMemberSetCookieLength
RSLConfigParam m_newLeaderGracePeriodSec m_heartBeatIntervalSec m_electionDelaySec m_maxElectionRandomizeSec
m_initializeRetryIntervalSec m_prepareRetryIntervalSec m_voteRetryIntervalSec m_voteMaxOutstandingIntervalSec
m_cPQueryRetryIntervalSec m_maxCheckpointIntervalSec m_joinMessagesIntervalSec m_maxLogLenMB m_sendTimeoutSec
m_receiveTimeoutSec m_maxCacheLengthMB m_maxVotesInLog m_maxOutstandingPerReplica m_maxCheckpoints m_maxCheckpointSizeGB
m_minCheckpointSpaceFileCount m_maxLogs m_logLenRandomize m_electionRandomize m_fastReadSeqThreshold
m_inMemoryExecutionQueueSizeMB m_numReaderThreads m_maxMessageSizeMB m_maxMessageAlertSizeMB
m_allowPrimaryPromotionWhileCatchingUp m_workingDir m_addMemberIdToWorkingDir m_cancelDiskIo m_useGlobalAcceptMessagesFlag
RSLStats m_cbSizeOfThisStruct m_cCaptureTimeInMicroseconds m_cDecreesExecuted m_cLogReads m_cLogReadBytes
m_cLogReadMicroseconds m_cLogReadMaxMicroseconds m_cLogWrites m_cLogWriteBytes m_cLogWriteMicroseconds
m_cLogWriteMaxMicroseconds m_cVotingTimeMicroseconds m_cVotingTimeMaxMicroseconds
RSLStateMachine Initialize RelinquishPrimary IsInStableState Bootstrap ChangeElectionDelay Unload
GetHighResolutionCurrentTickCount Replay AttemptPromotion RelinquishPrimaryStatus ReplicateRequest
ReplicateRequestExclusiveVote FastReadRequest ChangeConfiguration GetConfiguration GetCurrentSequenceNumber
GetHighestPassedSequenceNumber GetReplicasInformation GetReplicaInformation GetCurrentPrimary AllowSaveState SetVotePayload
IsAnyRequestPendingExecution CopyStateFromReplica GetStatisticsSnapshot SetAcceptMessages Pause Resume UnloadThisOne
LoadState BeforeExecuteReplicatedRequests AfterExecuteReplicatedRequests ExecuteReplicatedRequest ExecuteFastReadRequest
AbortRequest SaveState TrySaveState NotifyStatus NotifyConfigurationChanged AbortChangeConfiguration
NotifyPrimaryRecovered CanBecomePrimary AcceptMessageFromReplica ShutDown ResolveNode StateSaved StateCopied
RSLUtils CalculateChecksum IRSLCheckpointCreator RSLCheckpointUtility SaveCheckpoint ChangeReplicaSet MigrateToVersion3
MigrateToVersion4 GetReplicaSet GetLatestCheckpoint
";

/// What system headers and compilers have, some of it as macros, and the keywords. `new` and `delete` are
/// none of these: programs replace them to find leaks.
const SYSTEM: &str = "
BOOL CP_ACP CP_UTF8 DWORD ERROR_ACCESS_DENIED ERROR_CRC ERROR_DISK_FULL ERROR_FILE_NOT_FOUND ERROR_HANDLE_EOF
ERROR_INSUFFICIENT_BUFFER ERROR_INVALID_HANDLE ERROR_INVALID_PARAMETER ERROR_OUTOFMEMORY ERROR_PATH_NOT_FOUND
ERROR_SHARING_VIOLATION FALSE GetACP MAX_PATH MB_ERR_INVALID_CHARS MultiByteToWideChar NO_ERROR NULL STDCALL SYSTEMTIME
UINTPTR_MAX WC_ERR_INVALID_CHARS WC_NO_BEST_FIT_CHARS WORD WideCharToMultiByte wDay wDayOfWeek wHour wMilliseconds wMinute
wMonth wSecond wYear int32_t int64_t uint16_t uint32_t uint64_t uint8_t memcpy memset offsetof ptrdiff_t size_t snprintf std
strlen strncmp strtoull va_end va_list va_start wchar_t
bool break case catch char class const const_cast constexpr continue defined do double else enum explicit extern false float
for friend if inline int long mutable namespace noexcept nullptr operator private protected public reinterpret_cast return
short signed sizeof static static_assert static_cast struct switch template this throw true try typedef typename union
unsigned using virtual void volatile while
";

/// Words of `#pragma`, where some compilers expand macros.
const PRAGMAS: [&str; 5] = ["disable", "pack", "pop", "push", "warning"];

const TOP: &str = "\
// Included in pairs by rsl.h and rslutil.h: between the two, no macro of the program has any of these names, which the
// headers use for things of their own. With RSL_NO_C_NAMES, what rsl_c.h declares has other names outside.
// Generated from the headers by `cargo xtask header`. Do not edit.
";

/// Where the header is kept.
#[must_use]
pub fn path() -> PathBuf {
    root().join("include/rsl_names.h")
}

/// The words that the C++ headers use and neither the legacy headers nor the system has: what a service may
/// have, too. Those of the C ABI, which begin with `rsl_` or `RSL_`, are not among them.
///
/// # Errors
/// When a header cannot be read.
pub fn own_names() -> Result<BTreeSet<String>> {
    let known: BTreeSet<&str> = LEGACY.split_whitespace().chain(SYSTEM.split_whitespace()).collect();
    let mut names = BTreeSet::new();
    for header in ["rsl.h", "rslutil.h", "rsl_c.h"] {
        names.extend(words(&read(header)?));
    }
    names.retain(|name| {
        let reserved =
            name.starts_with('_') || name.to_lowercase().starts_with("rsl_") || name.ends_with("_H");
        !reserved && !known.contains(name.as_str())
    });
    Ok(names)
}

/// The text of the header as the others say it now.
///
/// # Errors
/// When a header cannot be read.
pub fn generate() -> Result<String> {
    let abi = read("rsl_c.h")?;
    let (mut hidden, constants) = (own_names()?, constants(&abi));
    let declared: Vec<String> = words(&abi).into_iter().filter(|name| name.starts_with("rsl_")).collect();
    hidden.extend(declared.iter().cloned());
    hidden.extend(PRAGMAS.map(str::to_owned));

    let mut out = format!("{TOP}#ifndef RSL_NAMES_ARE_OURS_\n#define RSL_NAMES_ARE_OURS_\n\n");
    let push = |name: &str| format!("#pragma push_macro(\"{name}\")\n#undef {name}\n");
    let pop = |name: &str| format!("#pragma pop_macro(\"{name}\")\n");
    out.extend(hidden.iter().map(|name| push(name)));
    out.push_str("\n#ifdef RSL_HIDE_C_\n");
    out.extend(constants.iter().map(|(name, value)| format!("{}#define {name} {value}\n", push(name))));
    // Functions have to keep theirs for the linker; they may be overloaded.
    let types = declared.iter().filter(|name| !abi.contains(&format!("RSL_CALL {name}(")));
    out.extend(types.map(|name| format!("#define {name} Rsl_{name}_\n")));
    out.push_str("#endif\n\n#else\n#undef RSL_NAMES_ARE_OURS_\n\n");
    out.extend(hidden.iter().map(|name| pop(name)));
    out.push_str("\n#ifdef RSL_HIDE_C_\n");
    out.extend(constants.iter().map(|(name, _)| pop(name)));
    out.push_str("#endif\n\n#endif\n");
    Ok(out)
}

/// The constants of the C ABI, which are macros, and their values.
fn constants(abi: &str) -> Vec<(String, String)> {
    let defines = abi.lines().filter_map(|line| line.strip_prefix("#define ")?.split_once(' '));
    let constants = defines.filter(|(name, _)| name.starts_with("RSL_") && *name != "RSL_CALL");
    constants.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn read(header: &str) -> Result<String> {
    std::fs::read_to_string(root().join("include").join(header)).with_context(|| header.to_owned())
}

/// The identifiers of a header: no comments, strings, characters, numbers, nor what directives say to the
/// preprocessor alone.
fn words(text: &str) -> BTreeSet<String> {
    let text = text.split_once("*/").filter(|(top, _)| top.starts_with("/*")).map_or(text, |(_, rest)| rest);
    let mut names = BTreeSet::new();
    for line in text.lines() {
        let line = line.split("//").next().unwrap_or_default().trim();
        let directive = line.strip_prefix('#').map(|rest| rest.split_whitespace().next().unwrap_or_default());
        if directive.is_some_and(|word| word != "define") {
            continue;
        }
        // Between quotes is every second part.
        for code in line.split('"').step_by(2) {
            let is_letter = |character: char| character.is_ascii_alphanumeric() || character == '_';
            for word in code.split(|character| !is_letter(character)) {
                if word.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_') {
                    names.insert(word.to_owned());
                }
            }
        }
    }
    names.remove("define");
    names
}
