//! Detects wrong fields in the header of a checkpoint. The header ends with the "next vote", which is the log
//! entry that follows the checkpoint. The fields before it have no checksum. Therefore each field is compared
//! with other data: the next vote with its checksum, the file, and the other checkpoints in the directory.
//!
//! | field | compared with | effect of a wrong bit that is not detected |
//! |---|---|---|
//! | version | the fields, which do not decode | versions 4, 5 and 6 have one layout, and nothing else depends on it |
//! | header length | the length of the fields | always detected |
//! | checksum | - | none: the field is unused [STOR-32] |
//! | member id | - | promises in older logs may be read or ignored; the highest ballot covers them |
//! | last executed decree | the file name and the next vote | always detected |
//! | highest ballot | the next vote, [`MAX_BALLOT_DISTANCE`] | too high: one more election. Too low, but at least the ballot of the next vote: the logs contain the promise, unless the file was copied from a peer and no vote followed |
//! | configuration number | the next vote; after a reconfiguration, the logs | none, unless logs are missing too |
//! | first decree of the configuration | the last executed decree, older checkpoints | only Join messages contain it, and no receiver uses it |
//! | members | duplicate ids; other checkpoints of the same configuration | in the only checkpoint: this replica cannot reach one member, or does not count it |
//! | state flag | the decree and the body | none: all values other than 0 mean the same |
//! | file size | the file | raw body: the field is unused [STOR-47] |
//! | block size | the blocks | the body has a single block and is read correctly |
//! | next vote | its checksum [STOR-36] | always detected |
//!
//! The engine detects errors that only a comparison with peers can reveal.

use bytes::{Bytes, BytesMut};

use super::checkpoint_reader::CheckpointError;
use crate::format::CheckpointHeader;
use crate::types::{Ballot, Decree, MemberSet, ProtocolVersion};
use crate::wire::{CookieLimit, checksum, encode_member_set};

/// How far a promised ballot may plausibly exceed the ballot of the log entry in a checkpoint's header. The
/// value allows one election per second for half a year without a commit. Larger values would exhaust the 32
/// bits of a ballot.
const MAX_BALLOT_DISTANCE: u32 = 1 << 24;

/// Checks the header fields against each other. `body` is the size of the body in bytes.
pub(super) fn check_fields(header: &CheckpointHeader, body: u64) -> Result<(), CheckpointError> {
    let wrong = |field, why| Err(CheckpointError::Field { field, why });
    let executed = header.executed;
    let vote = &header.next_vote;
    // Only the first checkpoint of a new set, which a bootstrap writes, may lack the application's
    // state [STOR-52].
    let is_bootstrap = executed == Decree::ZERO && body == 0;
    if !header.state_saved && !is_bootstrap {
        return wrong("state flag", format!("it says that there is no state after decree {executed}"));
    }

    // The headers of protocol versions 1 and 2 have none of the remaining fields.
    let Some(configuration) = &header.configuration else { return Ok(()) };
    if !has_plausible_promise(header) {
        let promised = header.promised;
        let next = vote.ballot();
        return wrong("highest ballot", format!("it is {promised}, the next vote has {next}"));
    }
    let number = configuration.number;
    let expected = vote.header().configuration;
    if number != expected && !is_placeholder(header) {
        return wrong("configuration number", format!("it is {number}, the next vote has {expected}"));
    }
    let first = configuration.initial_decree;
    if first > executed.next() {
        let why = format!("it is {first}, the state is that after decree {executed}");
        return wrong("first decree of the configuration", why);
    }
    let nodes = &configuration.members.nodes;
    for (index, node) in nodes.iter().enumerate() {
        if nodes[..index].iter().any(|earlier| earlier.id == node.id) {
            return wrong("member set", format!("member {} occurs twice", node.id));
        }
    }
    Ok(())
}

/// Returns the promised ballot in a damaged checkpoint header. If that ballot is implausibly high, returns
/// the ballot of the log entry in the header instead.
pub(super) fn plausible_promise(header: &CheckpointHeader) -> Ballot {
    if has_plausible_promise(header) { header.promised } else { header.next_vote.ballot() }
}

/// Whether the promised ballot is near enough to the ballot of the next vote. The limit is higher if that
/// ballot is empty, as at the start of a configuration, because the number of earlier elections is unknown.
fn has_plausible_promise(header: &CheckpointHeader) -> bool {
    let vote_ballot = header.next_vote.ballot();
    let max_distance = if vote_ballot == Ballot::EMPTY { 1 << 31 } else { MAX_BALLOT_DISTANCE };
    header.promised.id.saturating_sub(vote_ballot.id) <= max_distance
}

/// Returns whether the log entry in the checkpoint's header (`next_vote`) is a placeholder. A placeholder
/// stands for the first decree of a new configuration that has committed nothing yet. It carries no
/// configuration number [WIRE-92] [HARD-44].
pub(super) fn is_placeholder(header: &CheckpointHeader) -> bool {
    let vote = header.next_vote.header();
    vote.ballot == Ballot::EMPTY && vote.configuration == 0
}

/// Checks a header against the other checkpoints of its directory. `given` are the members that the caller
/// supplies at startup.
///
/// An operator may have changed the members in one file on purpose, so two member lists indicate damage only
/// if they differ in exactly one bit. Even a one-bit difference is accepted if `is_intended` finds the marker
/// file; see [`intent_mark`].
pub(super) fn check_against_others(
    header: &CheckpointHeader,
    others: &[CheckpointHeader],
    given: Option<&MemberSet>,
    is_intended: impl FnOnce(&str) -> bool,
) -> Result<(), CheckpointError> {
    let Some(own) = &header.configuration else { return Ok(()) };
    let wrong = |field, why| Err(CheckpointError::Field { field, why });

    // Among the checkpoints of this configuration, count those with the same members, including this one,
    // and those whose members differ in one bit.
    let mut same_count = 1;
    let mut different_count = 0;
    let mut first_different = None;
    for other in others {
        let Some(theirs) = &other.configuration else { continue };
        let other_decree = other.executed;
        // Configuration numbers never fall as decrees rise. If the next vote is a real one, it has already
        // confirmed this header's number.
        let number_falls = if other_decree < header.executed {
            theirs.number > own.number
        } else {
            theirs.number < own.number
        };
        if number_falls && is_placeholder(header) {
            let why =
                format!("it is {}, in the checkpoint of decree {other_decree} {}", own.number, theirs.number);
            return wrong("configuration number", why);
        }
        if theirs.number != own.number {
            continue;
        }
        // A configuration cannot begin after a checkpoint that already has it.
        if own.initial_decree > other_decree.next() {
            let why = format!(
                "it is {}, the checkpoint of decree {other_decree} has the same configuration",
                own.initial_decree
            );
            return wrong("first decree of the configuration", why);
        }
        match different_bits(header, other) {
            0 => same_count += 1,
            1 => {
                different_count += 1;
                first_different.get_or_insert((other_decree, &theirs.members));
            }
            // A larger difference is an operator's change, and no damage.
            _ => {}
        }
    }

    let Some((other_decree, other_members)) = first_different else { return Ok(()) };
    // The list that more checkpoints hold is taken to be right.
    let wins_tie = same_count == different_count && is_likelier(&own.members, other_members, header, given);
    if same_count > different_count || wins_tie {
        return Ok(());
    }
    if intent_mark(header).is_some_and(|name| is_intended(&name)) {
        return Ok(());
    }
    wrong(
        "member set",
        format!(
            "it differs in one bit from the checkpoint of decree {other_decree}, which has the same configuration"
        ),
    )
}

/// Returns the name of the empty marker file which confirms that an operator chose this header's member list.
/// Without the marker, a one-bit difference from another checkpoint's list counts as damage. The marker also
/// covers later checkpoints with the same members.
pub(super) fn intent_mark(header: &CheckpointHeader) -> Option<String> {
    let mut bytes = BytesMut::new();
    encode_member_set(
        &header.configuration.as_ref()?.members,
        header.version,
        CookieLimit::OwnLog,
        &mut bytes,
    )
    .ok()?;
    Some(format!("{:016x}.members", checksum(&bytes)))
}

/// Decides between two member lists that occur in equally many checkpoints, and returns true if `own` wins.
/// The winner is the list that contains more of the member ids mentioned in `header`. If that is a tie too,
/// the winner is the list that equals `given`, the list supplied at startup.
fn is_likelier(
    own: &MemberSet,
    other_members: &MemberSet,
    header: &CheckpointHeader,
    given: Option<&MemberSet>,
) -> bool {
    let vote = header.next_vote.header();
    let mentioned_ids = [header.member, vote.member, vote.ballot.member, header.promised.member];
    let count_mentioned = |set: &MemberSet| mentioned_ids.iter().filter(|id| set.contains(**id)).count();
    let is_given = |set: &MemberSet| given.is_some_and(|given| given.nodes == set.nodes);
    (count_mentioned(own), is_given(own)) > (count_mentioned(other_members), is_given(other_members))
}

/// Counts the bits that differ between the encoded member lists of two headers. Ports that only one of the
/// two formats stores are ignored. The result is `u32::MAX` if the lists cannot be compared.
pub(super) fn different_bits(one: &CheckpointHeader, other: &CheckpointHeader) -> u32 {
    // Version 3 stores the application's port in the place where later versions store the learn port.
    let same_layout = one.version.has_learn_ports() == other.version.has_learn_ports();
    let bytes = |header: &CheckpointHeader| -> Option<Bytes> {
        let mut set = MemberSet::clone(&header.configuration.as_ref()?.members);
        if !same_layout {
            for node in set.nodes.iter_mut() {
                node.learn_port = 0;
                node.app_port = 0;
            }
        }
        let mut bytes = BytesMut::new();
        let version = if same_layout { header.version } else { ProtocolVersion::V4 };
        encode_member_set(&set, version, CookieLimit::OwnLog, &mut bytes).ok()?;
        Some(bytes.freeze())
    };
    match (bytes(one), bytes(other)) {
        (Some(one), Some(other)) if one.len() == other.len() => {
            one.iter().zip(&other).map(|(one, other)| (one ^ other).count_ones()).sum()
        }
        _ => u32::MAX,
    }
}
