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

/// The version to which the set would rise if its upgrade were finished.
pub(crate) fn pending<'a>(members: impl IntoIterator<Item = &'a Findings> + Clone) -> Option<u32> {
    let of_set = of_set(members.clone())?;
    // A set that has logged nothing takes the version of its founders by itself.
    let has_history = |found: &Findings| {
        let at_start = found.service.iter().filter_map(|report| Some(report.state.as_ref()?.started_after));
        at_start.chain(found.requests.last().map(|last| last.0)).any(|decree| decree.0 > 1)
    };
    members.clone().into_iter().find(|found| has_history(found))?;
    members.into_iter().filter_map(of_member).max().filter(|newest| *newest > of_set)
}

pub(crate) fn line_of_pending(version: u32) -> String {
    format!("the upgrade to version {version} is pending: when all members have it, run `rsl finish-upgrade`")
}

/// The line below the table.
pub(crate) fn line(of_set: u32) -> String {
    format!("the set has service version {of_set}")
}
