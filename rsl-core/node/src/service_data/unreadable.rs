//! Recognises the error for a command that this build cannot decode. It needs another remedy than a command
//! that makes the application fail [V7-83].

/// The words with which each language reports that it cannot decode a command. They never change, because
/// compiled C++ programs and the file `execution.txt` hold them.
pub const UNREADABLE_COMMAND: &str =
    "a command that another version of the service has written cannot be read";

/// The advice for the operator, if `why` says that a command cannot be decoded. The usual advice for a
/// failing command is to skip it. Here that would lose data, because a member with another build may have
/// applied and acknowledged the command.
#[must_use]
pub fn cure_of_unreadable(why: &str) -> Option<&'static str> {
    why.contains(UNREADABLE_COMMAND).then_some(
        "start this member with a build that reads the command, such as the one that has written it; see \
         docs/RECOVERY.md#a-command-that-a-build-cannot-read",
    )
}
