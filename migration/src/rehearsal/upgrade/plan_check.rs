//! Validates a plan before anything starts: replica numbers, versions, and the requirements of each
//! step.

use super::plan::{Condition, Plan, Role, Step, Target};

/// The maximum number of replicas in a plan.
const MAX_REPLICAS: usize = 9;
/// The maximum size of a `grow` step, in mebibytes.
const MAX_GROWTH: u64 = 512;
/// Configurations can be changed from this version on.
const FIRST_WITH_CHANGES: u16 = 3;
/// A replica can start without a member list from this version on.
pub(super) const FIRST_WITHOUT_LIST: u16 = 4;
/// A primary can relinquish from this version on.
pub(super) const FIRST_WITH_RELINQUISH: u16 = 5;

impl Plan {
    /// Validates the plan. The error says why it cannot be run.
    pub(super) fn check(&self) -> Result<(), String> {
        if !(1..=MAX_REPLICAS).contains(&self.replicas) {
            return Err(format!("replicas is {}, expected 1 to {MAX_REPLICAS}", self.replicas));
        }
        if !(1..=6).contains(&self.version) {
            return Err(format!("version is {}, expected 1 to 6", self.version));
        }
        if !self.hosts.is_empty() && self.hosts.len() != self.replicas {
            return Err(format!("hosts names {} of {} replicas", self.hosts.len(), self.replicas));
        }
        let members = self.first_members();
        self.check_numbers("members", &members)?;
        // A replica outside the first members joins by a change. Without any first members, the set is
        // bootstrapped.
        let min_version = if members.is_empty() { FIRST_WITHOUT_LIST } else { FIRST_WITH_CHANGES };
        if members.len() < self.replicas && self.version < min_version {
            return Err(format!("replicas outside the first members need version {min_version} or later"));
        }

        let mut highest_version = self.version;
        for (number, step) in (1..).zip(&self.step) {
            self.check_step(step, highest_version).map_err(|why| format!("step {number}: {why}"))?;
            if let Step::Version { to, .. } = step {
                highest_version = highest_version.max(*to);
            }
        }
        Ok(())
    }

    /// Validates one step. `highest_version` is the highest that the set can have reached before this step.
    fn check_step(&self, step: &Step, highest_version: u16) -> Result<(), String> {
        let require_version = |min_version: u16| {
            if highest_version < min_version {
                Err(format!("needs version {min_version} or later"))
            } else {
                Ok(())
            }
        };
        match step {
            Step::Upgrade { replica, .. }
            | Step::RollBack { replica, .. }
            | Step::Restart { replica, .. } => self.check_target(*replica),
            Step::Promote { replica }
            | Step::CopyCheckpoint { replica, .. }
            | Step::Freeze { replica, .. }
            | Step::Pause { replica, .. }
            | Step::Isolate { replica, .. }
            | Step::Delay { replica, .. }
            | Step::Kill { replica } => self.check_single_target(*replica),
            Step::Duplicate { replica, every } => match every {
                0 => Err("every is 0".to_owned()),
                _ => self.check_single_target(*replica),
            },
            Step::Partition { groups } => self.check_numbers("groups", &groups.concat()),
            Step::Await { until, replica, .. } => match (until, replica) {
                (Condition::AnotherPrimary, None) => Err("the replica to compare with is missing".to_owned()),
                _ => self.check_numbers("replica", replica.as_slice()),
            },
            Step::Grow { mebibytes } => match mebibytes {
                1..=MAX_GROWTH => Ok(()),
                _ => Err(format!("mebibytes is {mebibytes}, expected 1 to {MAX_GROWTH}")),
            },
            Step::Start { replica } | Step::LoseDisk { replica } | Step::CorruptDisk { replica } => {
                match replica {
                    Target::Number(_) => self.check_target(*replica),
                    Target::Role(_) => Err("a stopped replica has no role; its number is needed".to_owned()),
                }
            }
            Step::Version { replica, to, .. } => {
                if !(1..=6).contains(to) {
                    return Err(format!("version {to}, expected 1 to 6"));
                }
                self.check_target(*replica)
            }
            Step::AwaitVersion { version: wanted } if *wanted > highest_version => {
                Err(format!("no replica speaks version {wanted} by then"))
            }
            Step::Members { set, .. } => {
                require_version(FIRST_WITH_CHANGES)?;
                self.check_set(set)
            }
            Step::Recover { replica, set } => {
                self.check_set(set)?;
                // The survivor must not be a member of the new set.
                self.check_numbers("replica and set", &[&[*replica], &set[..]].concat())
            }
            Step::Bootstrap { set } => {
                require_version(FIRST_WITHOUT_LIST)?;
                self.check_set(set)
            }
            Step::Relinquish => require_version(FIRST_WITH_RELINQUISH),
            Step::AwaitVersion { .. }
            | Step::Roll { .. }
            | Step::Load { .. }
            | Step::Serve { .. }
            | Step::Checkpoint
            | Step::Heal
            | Step::Sleep { .. } => Ok(()),
        }
    }

    fn check_target(&self, target: Target) -> Result<(), String> {
        match target {
            Target::Number(number) => self.check_numbers("replica", &[number]),
            Target::Role(_) => Ok(()),
        }
    }

    /// Validates the target of a step that applies to exactly one replica.
    fn check_single_target(&self, target: Target) -> Result<(), String> {
        match target {
            Target::Role(Role::Secondaries | Role::Each | Role::All) => {
                Err("it is done to one replica; expected a number, \"primary\" or \"secondary\"".to_owned())
            }
            Target::Role(Role::Primary | Role::Secondary) | Target::Number(_) => self.check_target(target),
        }
    }

    fn check_set(&self, set: &[usize]) -> Result<(), String> {
        if set.is_empty() { Err("the set is empty".to_owned()) } else { self.check_numbers("set", set) }
    }

    /// Checks that the replica numbers are distinct and exist. `what` names them in the error.
    fn check_numbers(&self, what: &str, numbers: &[usize]) -> Result<(), String> {
        let mut sorted = numbers.to_vec();
        sorted.sort_unstable();
        sorted.dedup();
        if sorted.len() < numbers.len() {
            return Err(format!("{what} names a replica twice"));
        }
        match numbers.iter().find(|number| !(1..=self.replicas).contains(number)) {
            Some(number) => Err(format!("{what} names replica {number}, there are 1 to {}", self.replicas)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_plans_are_refused_with_a_reason() {
        let head = "title = \"t\"\nreplicas = 3\n";
        for (body, expected) in [
            ("versoin = 3", "versoin"),
            ("version = 7", "expected 1 to 6"),
            ("hosts = [\"old\"]", "hosts names 1 of 3"),
            ("members = [1, 4]", "replica 4"),
            ("members = [1, 1]", "twice"),
            ("version = 2\nmembers = [1, 2]", "need version 3"),
            ("version = 3\nmembers = []", "need version 4"),
            ("[[step]]\ndo = \"dance\"", "dance"),
            ("[[step]]\ndo = \"kill\"", "replica"),
            ("[[step]]\ndo = \"kill\"\nreplica = \"all\"", "step 1: it is done to one replica"),
            ("[[step]]\ndo = \"kill\"\nreplica = 9", "step 1: replica names replica 9"),
            ("[[step]]\ndo = \"start\"\nreplica = \"primary\"", "number is needed"),
            ("version = 2\n[[step]]\ndo = \"members\"\nset = [1]", "needs version 3"),
            ("[[step]]\ndo = \"recover\"\nreplica = 1\nset = [1, 2]", "names a replica twice"),
            ("[[step]]\ndo = \"relinquish\"", "needs version 5"),
            ("[[step]]\ndo = \"members\"\nset = []", "empty"),
            ("[[step]]\ndo = \"duplicate\"\nreplica = 1\nevery = 0", "every is 0"),
            ("[[step]]\ndo = \"partition\"\ngroups = [[1], [2, 1]]", "groups names a replica twice"),
            ("[[step]]\ndo = \"isolate\"\nreplica = 1\nway = \"up\"", "up"),
            ("[[step]]\ndo = \"await\"\nuntil = \"another-primary\"", "replica to compare with"),
            ("[[step]]\ndo = \"corrupt-disk\"\nreplica = \"primary\"", "number is needed"),
            ("[[step]]\ndo = \"grow\"\nmebibytes = 0", "expected 1 to 512"),
            ("[[step]]\ndo = \"await-version\"\nversion = 6", "no replica speaks version 6"),
        ] {
            let why = Plan::parse(&format!("{head}{body}"), None).unwrap_err();
            assert!(why.contains(expected), "{body}: {why}");
        }
    }
}
