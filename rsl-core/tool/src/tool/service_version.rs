//! The version of a service on `Replicated`, as `rsl status` and `rsl member list` show it.

use rsl_core_protocol::wire::admin::Findings;

/// The heading of the column with the version [of each member](of_member).
pub(crate) const HEADING: &str = "service version";

/// The version of a member's build. `None` for a ported service.
pub(crate) fn of_member(findings: &Findings) -> Option<u32> {
    Some(findings.service.as_ref()?.version)
}

/// The version that a set uses, as far as these members know. It never falls, so the highest is the newest.
pub(crate) fn of_set<'a>(members: impl IntoIterator<Item = &'a Findings>) -> Option<u32> {
    members.into_iter().filter_map(|found| Some(found.service.as_ref()?.state.as_ref()?.set_version)).max()
}

/// The line below the table.
pub(crate) fn line(of_set: u32) -> String {
    format!("the set has service version {of_set}")
}
