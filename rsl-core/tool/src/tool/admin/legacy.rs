//! What the commands do in a set in which some members run the legacy library.
//!
//! A replica of this library makes its own checks, and the tool only asks for the result. A legacy replica
//! answers nothing but status queries. So the tool compares the statuses of the members to find a legacy
//! primary, and to learn what the set has acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use rsl_core::types::{Decree, MemberId};
use rsl_core_protocol::wire::StatusResponse;
use rsl_core_protocol::wire::admin::Description;

use super::contact::{Contact, RUNS_LEGACY, legacy_status};
use super::set::{Set, Step};
use crate::tool::ask::{for_all, learn_address};

/// The roles in a status response [WIRE-96].
const PRIMARY: u32 = 1;
const SECONDARY: u32 = 2;

impl Set {
    /// The status of member `id` if it is a legacy replica. `None` if it is silent, or runs this library.
    pub(super) fn legacy_status(&self, id: MemberId) -> Option<StatusResponse> {
        // The replica on the command line is known not to be legacy. Its address may be unreachable from
        // here, so asking it could cost a timeout.
        let node = self.members.get(id)?;
        if id == self.named() {
            return None;
        }
        legacy_status(&learn_address(node)).filter(|status| status.header.member == id)
    }

    /// The statuses of the legacy members in a [survey](Self::survey). Silent members are not asked again,
    /// because that would double the wait for them.
    fn legacy_statuses(&self, all: &BTreeMap<MemberId, Result<Contact, String>>) -> Vec<StatusResponse> {
        all.iter()
            .filter(|(_, contact)| contact.as_ref().is_err_and(|why| why.contains(RUNS_LEGACY)))
            .filter_map(|(id, _)| self.legacy_status(*id))
            .collect()
    }

    /// The legacy primary that one of these members follows. A primary's own status is not enough, because a
    /// deposed one keeps the role.
    pub(super) fn legacy_primary<'a>(
        &self,
        members: impl Iterator<Item = &'a Contact>,
    ) -> Option<(MemberId, Decree)> {
        let followed: BTreeSet<MemberId> = members.map(|member| member.description.primary).collect();
        let statuses = followed.into_iter().filter_map(|id| self.legacy_status(id));
        let newest =
            statuses.filter(|status| status.state == PRIMARY).max_by_key(|status| status.header.decree)?;
        Some((newest.header.member, newest.header.decree))
    }

    /// Finds the primary when only legacy members answer. It is the member that reports that role, provided
    /// that a majority reports being primary or secondary.
    pub(super) fn primary_of_legacy_set(&self) -> Option<(MemberId, Decree)> {
        let statuses =
            for_all(&self.members.nodes, |node| self.legacy_status(node.id).ok_or_else(String::new));
        let current =
            || statuses.iter().flatten().filter(|status| status.header.configuration >= self.configuration);
        let works = |id| {
            current().any(|status| status.header.member == id && matches!(status.state, PRIMARY | SECONDARY))
        };
        let primary =
            current().filter(|status| status.state == PRIMARY).max_by_key(|status| status.header.decree)?;
        if !self.members.has_majority(works) {
            return None;
        }
        Some((primary.header.member, primary.header.decree))
    }

    /// A decree up to which the log contains every acknowledged request, in a set whose legacy primary has
    /// `accepted` this decree. That primary cannot ask a majority, and may have been deposed.
    ///
    /// A legacy status gives only the accepted decree, which is at least the committed one. The secondaries
    /// learn of its commit with the next heartbeat, so a wait for it ends.
    pub(super) fn acknowledged_under_legacy(&mut self, accepted: Decree) -> Decree {
        let all = self.survey();
        let known = last_acknowledged(accepted, all.values().flatten().map(|member| &member.description));
        self.legacy_statuses(&all)
            .into_iter()
            .filter(|status| matches!(status.state, PRIMARY | SECONDARY))
            .map(|status| status.header.decree)
            .fold(known, Ord::max)
    }
}

/// Checks that member `id` is ready by asking that member, because a legacy primary does not report who
/// follows it.
pub(super) fn check_ready_at_member(set: &Set, id: MemberId) -> Step<()> {
    let is_working_legacy =
        || set.legacy_status(id).is_some_and(|status| matches!(status.state, PRIMARY | SECONDARY));
    match set.contact(id) {
        Ok(member) if member.description.unready.is_empty() => Step::Done(()),
        Ok(member) => Step::Waits(format!("member {id} is not ready: {}", member.description.unready)),
        Err(_) if is_working_legacy() => Step::Done(()),
        Err(why) => Step::Waits(format!("member {id} catches up or is down: {why}")),
    }
}

/// The highest of `of_primary` and the committed decrees that these members report. A member that neither
/// leads nor is ready does not count, because it may have another history.
fn last_acknowledged<'a>(of_primary: Decree, members: impl Iterator<Item = &'a Description>) -> Decree {
    members
        .filter(|description| description.primary == description.member || description.unready.is_empty())
        .map(|description| description.passed)
        .fold(of_primary, Ord::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_covers_what_the_successor_of_a_deposed_primary_has_acknowledged() {
        let [successor, secondary] = [2, 3].map(MemberId::from_number);
        for (member, unready, passed, expected) in [
            (successor, "it lags", 9, 9),
            (secondary, "", 8, 8),
            (secondary, "", 4, 5),
            (secondary, "it differs", 9, 5),
        ] {
            let description = Description {
                member,
                primary: successor,
                passed: Decree(passed),
                unready: unready.to_owned(),
                ..Description::default()
            };
            assert_eq!(last_acknowledged(Decree(5), std::iter::once(&description)), Decree(expected));
        }
    }
}
