//! The names of files in a working directory: `N.log`, `N.codex`, and how the legacy library reads other
//! names [STOR-4] [STOR-5].

use crate::types::Decree;

/// Suffix of log files.
const LOG: &str = ".log";
/// Suffix of checkpoint files.
const CHECKPOINT: &str = ".codex";
/// The suffix of the empty file that marks a checkpoint as copied from another member.
const COPY_MARK: &str = ".copied";

/// The file that stores the highest configuration number known to be defunct (replaced by a later
/// configuration) [STOR-7].
pub const DEFUNCT_FILE: &str = "defunct.txt";
/// The name of the file that stores promises which no log or checkpoint contains [HARD-41]. Legacy replicas
/// do not use this file.
pub const PROMISE_FILE: &str = "promise.dat";
/// The file that names the set, member and addresses of the directory [V7-25]. Legacy replicas do not know
/// it.
pub const IDENTITY_FILE: &str = "identity.dat";
/// The name of the file that points to the journal which holds this replica's newest log records. The replica
/// removes the file when it stops cleanly.
pub const JOURNAL_FILE: &str = "journal.dat";
/// The file that prevents a legacy replica from starting. A legacy replica mistakes the file for a log, finds
/// no number in its name, and fails before it changes anything [STOR-5].
pub const LEGACY_GUARD_FILE: &str = "journal.log";
/// The sub-directory for temporary files. The replica empties it at startup [STOR-3].
pub const TEMP_DIRECTORY: &str = "Temp";
/// The file that a replica locks while it uses the directory [DEC-26].
pub const LOCK_FILE: &str = "rsl.lock";
/// The file that names the process that holds the lock on the directory.
pub const OWNER_FILE: &str = "rsl.owner";
/// An empty file that a restore creates first and removes last. No replica starts beside it [HARD-70].
pub const RESTORING_FILE: &str = "restoring";

/// The name of the empty marker file which records that the state after `decree` was copied from another
/// member. In that case, the linked (pipelined) votes in the local log up to that decree may never have been
/// chosen [V7-21].
pub fn copy_mark(decree: Decree) -> String {
    format!("{decree}{COPY_MARK}")
}

/// Parses the decree from a file name that [`copy_mark`] has produced.
pub fn parse_copy_mark(name: &str) -> Option<Decree> {
    name.strip_suffix(COPY_MARK)?.parse().ok().map(Decree).filter(|decree| copy_mark(*decree) == name)
}

/// The kind and decree of a log or checkpoint file, as parsed from its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FileName {
    /// The log that starts with this decree [STOR-6].
    Log(Decree),
    /// The checkpoint of the state after this decree [STOR-6].
    Checkpoint(Decree),
}

impl FileName {
    /// Parses a file name. A valid name consists of a decimal number, with no sign and no leading zeroes, and
    /// a lower-case suffix [HARD-57].
    #[must_use]
    pub fn parse(name: &str) -> Option<FileName> {
        let number = |suffix| {
            let digits = name.strip_suffix(suffix)?;
            let decree: u64 = digits.parse().ok()?;
            (decree.to_string() == digits).then_some(Decree(decree))
        };
        number(LOG).map(FileName::Log).or_else(|| number(CHECKPOINT).map(FileName::Checkpoint))
    }
}

impl std::fmt::Display for FileName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            FileName::Log(decree) => write!(f, "{decree}{LOG}"),
            FileName::Checkpoint(decree) => write!(f, "{decree}{CHECKPOINT}"),
        }
    }
}

/// Whether a name resembles that of a log or checkpoint but is not valid. Such a file is ignored and reported
/// [HARD-57].
#[must_use]
pub fn is_foreign(name: &str) -> bool {
    legacy_pattern(name).is_some() && FileName::parse(name).is_none() && name != LEGACY_GUARD_FILE
}

/// Matches `name` against the legacy library's search patterns, `*.log` and `*.codex`, ignoring case. Returns
/// the `FileName` constructor for the pattern that matches. A longer extension that starts with `log` also
/// matches, because of the file's Windows 8.3 short name.
fn legacy_pattern(name: &str) -> Option<fn(Decree) -> FileName> {
    let (start, extension) = name.rsplit_once('.')?;
    let extension = extension.to_ascii_lowercase();
    if start.is_empty() || name.starts_with('.') {
        None
    } else if extension == CHECKPOINT[1..] {
        Some(FileName::Checkpoint)
    } else if extension.starts_with(&LOG[1..]) {
        Some(FileName::Log)
    } else {
        None
    }
}

/// How a legacy replica treats a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LegacyName {
    /// The legacy replica ignores the file.
    Ignored,
    /// The legacy replica treats the file as the given log or checkpoint. Only the number at the start of the
    /// name counts, whatever follows.
    File(FileName),
    /// A file with this name prevents the legacy replica from starting.
    Fatal,
}

impl LegacyName {
    /// How a legacy replica treats a file with this name [STOR-5].
    #[must_use]
    pub fn parse(name: &str) -> LegacyName {
        let Some(file_name_for) = legacy_pattern(name) else { return LegacyName::Ignored };
        // The number may have white space and a sign before it. It saturates, and a negative one wraps
        // around.
        let text = name.trim_start_matches([' ', '\t', '\n', '\r', '\x0b', '\x0c']);
        let (negative, text) = match text.as_bytes().first() {
            Some(b'-') => (true, &text[1..]),
            Some(b'+') => (false, &text[1..]),
            _ => (false, text),
        };
        let digit_count = text.len() - text.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        if digit_count == 0 {
            return LegacyName::Fatal;
        }
        let number = text[..digit_count].parse().unwrap_or(u64::MAX);
        let decree = Decree(if negative { number.wrapping_neg() } else { number });
        LegacyName::File(file_name_for(decree))
    }
}
