//! What `rsl member list` says about the setting `max_set_version`.

use rsl_core::types::MemberId;
use rsl_core_protocol::wire::admin::Findings;
use serde_json::{Value, json};

use super::contact::Contact;

/// The setting `max_set_version` at the members that answer.
pub(super) struct Hold {
    set_version: u32,
    /// The lowest value, which is the one that counts.
    max_set_version: u32,
    /// Whether a member has a version to which the set would rise without the setting.
    is_held: bool,
    /// The members that have the setting, with their values.
    holders: Vec<(MemberId, u32)>,
    /// The members that would raise the version as the primary, because their release lacks the setting.
    ignored_by: Vec<MemberId>,
}

/// Whether a release, as `Findings` names it, is older than the setting.
fn is_before_1_4(release: &str) -> bool {
    release.is_empty() || ["1.1.", "1.2.", "1.3."].iter().any(|earlier| release.starts_with(earlier))
}

impl Hold {
    /// Asks these members. `None` if none of them has the setting.
    pub(super) fn of<'a>(contacts: impl Iterator<Item = &'a Contact>) -> Option<Hold> {
        let answers = contacts.filter_map(|contact| Some((contact.id(), contact.findings().ok()?)));
        Hold::from_findings(&answers.collect::<Vec<_>>())
    }

    fn from_findings(all: &[(MemberId, Findings)]) -> Option<Hold> {
        let reports =
            || all.iter().filter_map(|(id, found)| Some((*id, found.service.as_ref()?, &found.release)));
        let holders: Vec<_> =
            reports().filter_map(|(id, report, _)| Some((id, report.max_set_version?))).collect();
        let max_set_version = holders.iter().map(|(_, max)| *max).min()?;
        let set_version =
            reports().filter_map(|(_, report, _)| Some(report.state.as_ref()?.set_version)).max()?;
        let limit = max_set_version.max(set_version);
        let is_held = reports().any(|(_, report, _)| report.version > limit);
        // An earlier build holds the version back by itself, whatever its release is.
        let ignored_by = reports()
            .filter(|(_, report, release)| is_before_1_4(release) && report.version > limit)
            .map(|(id, ..)| id)
            .collect();
        Some(Hold { set_version, max_set_version, is_held, holders, ignored_by })
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let Hold { set_version, max_set_version, .. } = *self;
        let holders: Vec<_> = self.holders.iter().map(|(id, max)| format!("{max} at member {id}")).collect();
        let mut lines =
            vec![format!("the set has version {set_version}; max_set_version is {}", holders.join(", "))];
        if set_version > max_set_version {
            lines.push(format!(
                "the version has already risen, so a build of version {max_set_version} cannot come back"
            ));
        }
        if !self.is_held {
            lines.push("no answering member has a higher version, so nothing is held".to_owned());
        }
        for id in &self.ignored_by {
            lines.push(format!(
                "member {id} runs a release before 1.4.0, which ignores max_set_version when it leads"
            ));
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
            "ignoredBy": self.ignored_by.iter().map(ToString::to_string).collect::<Vec<_>>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use rsl_core_protocol::wire::{ServiceReport, StateReport};

    use super::*;

    /// The lines for a set of version 1. Each member has a release, a version and a `max_set_version`.
    fn lines(members: &[(&str, u32, Option<u32>)]) -> Vec<String> {
        let mut all = Vec::new();
        for (id, &(release, version, max_set_version)) in (1..).zip(members) {
            let mut report = ServiceReport::default();
            report.version = version;
            report.max_set_version = max_set_version;
            report.state = Some(StateReport { set_version: 1, ..StateReport::default() });
            let mut findings = Findings::default();
            findings.service = Some(report);
            findings.release = release.to_owned();
            all.push((MemberId::from_number(id), findings));
        }
        Hold::from_findings(&all).map(|hold| hold.lines()).unwrap_or_default()
    }

    #[test]
    fn the_list_names_the_holders_and_what_defeats_them() {
        assert_eq!(lines(&[("1.4.0", 2, None), ("1.3.0", 2, None)]), [""; 0]);
        assert_eq!(
            lines(&[("1.4.0", 3, Some(2)), ("1.4.0", 2, Some(1)), ("1.3.0", 1, None), ("1.3.0", 2, None)]),
            [
                "the set has version 1; max_set_version is 2 at member 1, 1 at member 2",
                "member 4 runs a release before 1.4.0, which ignores max_set_version when it leads",
            ]
        );
        assert_eq!(
            lines(&[("1.4.0", 1, Some(0))])[1],
            "the version has already risen, so a build of version 0 cannot come back"
        );
    }

    #[test]
    fn a_hold_says_whether_it_holds() {
        let nothing = "no answering member has a higher version, so nothing is held";
        for (version, max_set_version, is_held) in [(2, 1, true), (1, 1, false), (2, 2, false), (3, 2, true)]
        {
            let lines = lines(&[("1.5.0", 1, None), ("1.5.0", version, Some(max_set_version))]);
            assert_eq!(lines[1..], *if is_held { vec![] } else { vec![nothing] }, "{lines:?}");
        }
    }
}
