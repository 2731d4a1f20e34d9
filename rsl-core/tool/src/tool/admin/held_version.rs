//! What `rsl member list` says about the setting `max_set_version`.

use std::collections::BTreeMap;

use rsl_core::types::MemberId;
use rsl_core_protocol::wire::admin::Findings;
use serde_json::{Value, json};

use crate::tool::service_version;

/// The setting `max_set_version` at the members that answer.
pub(super) struct Hold {
    set_version: u32,
    /// The lowest value, which is the one that counts.
    max_set_version: u32,
    /// Whether a member has a version to which the set would rise without the setting.
    is_held: bool,
    /// The members that have the setting, with their values.
    holders: Vec<(MemberId, u32)>,
}

impl Hold {
    /// `None` if none of these members has the setting.
    pub(super) fn of(all: &BTreeMap<MemberId, Findings>) -> Option<Hold> {
        let reports = || all.iter().filter_map(|(id, found)| Some((*id, found.service.as_ref()?)));
        let holders: Vec<_> =
            reports().filter_map(|(id, report)| Some((id, report.max_set_version?))).collect();
        let max_set_version = holders.iter().map(|(_, max)| *max).min()?;
        let set_version = service_version::of_set(all.values())?;
        let limit = max_set_version.max(set_version);
        let is_held = reports().any(|(_, report)| report.version > limit);
        Some(Hold { set_version, max_set_version, is_held, holders })
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let Hold { set_version, max_set_version, .. } = *self;
        let holders: Vec<_> = self.holders.iter().map(|(id, max)| format!("{max} at member {id}")).collect();
        let mut lines = vec![format!("max_set_version is {}", holders.join(", "))];
        if set_version > max_set_version {
            lines.push(format!(
                "the version has already risen, so a build of version {max_set_version} cannot come back"
            ));
        }
        if !self.is_held {
            lines.push("no answering member has a higher version, so nothing is held".to_owned());
        }
        lines
    }

    pub(super) fn json(&self) -> Value {
        let holder = |(id, max): &(MemberId, u32)| json!({ "id": id.to_string(), "maxSetVersion": max });
        json!({
            "setVersion": self.set_version,
            "maxSetVersion": self.max_set_version,
            "held": self.is_held,
            "members": self.holders.iter().map(holder).collect::<Vec<_>>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use rsl_core_protocol::wire::{ServiceReport, StateReport};

    use super::*;

    /// The lines for a set of version 1. Each member has a version and a `max_set_version`.
    fn lines(members: &[(u32, Option<u32>)]) -> Vec<String> {
        let mut all = BTreeMap::new();
        for (id, &(version, max_set_version)) in (1..).zip(members) {
            let mut report = ServiceReport::default();
            report.version = version;
            report.max_set_version = max_set_version;
            report.state = Some(StateReport { set_version: 1, ..StateReport::default() });
            let mut findings = Findings::default();
            findings.service = Some(report);
            all.insert(MemberId::from_number(id), findings);
        }
        Hold::of(&all).map(|hold| hold.lines()).unwrap_or_default()
    }

    #[test]
    fn the_list_names_the_holders_and_what_defeats_them() {
        assert_eq!(lines(&[(2, None), (2, None)]), [""; 0]);
        assert_eq!(
            lines(&[(3, Some(2)), (2, Some(1)), (1, None), (2, None)]),
            ["max_set_version is 2 at member 1, 1 at member 2"]
        );
        assert_eq!(
            lines(&[(1, Some(0))])[1],
            "the version has already risen, so a build of version 0 cannot come back"
        );
    }

    #[test]
    fn a_hold_says_whether_it_holds() {
        let nothing = "no answering member has a higher version, so nothing is held";
        for (version, max_set_version, is_held) in [(2, 1, true), (1, 1, false), (2, 2, false), (3, 2, true)]
        {
            let lines = lines(&[(1, None), (version, Some(max_set_version))]);
            assert_eq!(lines[1..], *if is_held { vec![] } else { vec![nothing] }, "{lines:?}");
        }
    }
}
