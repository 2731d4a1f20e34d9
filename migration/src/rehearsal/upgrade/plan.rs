//! Rehearsal plans, read from TOML.

use std::fmt;

use serde::Deserialize;

/// Which of the two hosts a replica runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Side {
    Old,
    New,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Side::Old => "old",
            Side::New => "new",
        })
    }
}

/// The replica that a step applies to. Replicas are numbered from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(untagged)]
pub(super) enum Target {
    Number(usize),
    Role(Role),
}

/// Selects replicas by their role when the step begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Role {
    /// The primary.
    Primary,
    /// The running member with the lowest number that is not primary.
    Secondary,
    /// Each running member in turn, except the one that is primary at that time.
    Secondaries,
    /// Each running replica in turn, by number.
    Each,
    /// All running replicas at once. All are stopped before any is started again.
    All,
}

/// One step of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case", deny_unknown_fields)]
pub(super) enum Step {
    /// Stops a replica and starts the new host on its directory. Skips a replica that already runs
    /// the new host.
    Upgrade {
        replica: Target,
        #[serde(default)]
        kill: bool,
    },
    /// Like an upgrade, but to the old host.
    RollBack {
        replica: Target,
        #[serde(default)]
        kill: bool,
    },
    /// Brings all members to this host, in the order and at the pace of `rsl roll`.
    Roll { to: Side },
    /// Stops a replica and starts the same host again.
    Restart {
        replica: Target,
        #[serde(default)]
        kill: bool,
    },
    /// Restarts a replica with another protocol version.
    Version {
        replica: Target,
        to: u16,
        #[serde(default)]
        kill: bool,
    },
    /// Waits until all running members use this protocol version.
    AwaitVersion { version: u16 },
    /// Kills a replica and leaves it down.
    Kill { replica: Target },
    /// Starts a replica that is down.
    Start { replica: Target },
    /// Freezes a process with SIGSTOP and resumes it later. The process gets no notice of the
    /// pause.
    Freeze { replica: Target, seconds: u64 },
    /// Pauses a replica through the API, while its process keeps running.
    Pause { replica: Target, seconds: u64 },
    /// Removes the files of a replica that is down.
    LoseDisk { replica: Target },
    /// Damages the last record in the newest log of a replica that is down.
    CorruptDisk { replica: Target },
    /// Cuts all links between replicas of different groups, both ways.
    Partition { groups: Vec<Vec<usize>> },
    /// Cuts a replica's links in both directions, or only outbound (`out`) or inbound (`in`).
    Isolate {
        replica: Target,
        #[serde(default)]
        way: Way,
    },
    /// Delays all traffic to and from a replica.
    Delay { replica: Target, milliseconds: u64 },
    /// Duplicates every nth packet on each link of a replica.
    Duplicate { replica: Target, every: u64 },
    /// Removes all link faults.
    Heal,
    /// Resumes or pauses the load.
    Load { on: bool },
    /// Waits until this many more requests have been served.
    Serve { requests: u64 },
    /// Waits up to `within` seconds for a condition.
    Await {
        until: Condition,
        replica: Option<usize>,
        #[serde(default = "default_within")]
        within: u64,
    },
    /// Takes a checkpoint on every replica.
    Checkpoint,
    /// Pads the state to this many mebibytes.
    Grow { mebibytes: u64 },
    /// Makes a replica copy another's checkpoint through the API. With `wait = false`, the next
    /// step starts during the copy.
    CopyCheckpoint {
        replica: Target,
        #[serde(default = "default_wait")]
        wait: bool,
    },
    /// Changes the configuration, and waits until all its members are stable in it and removed
    /// members are inactive. `within` is the timeout in seconds for the members to become stable.
    /// With `wait = false`, the next step starts during the change.
    Members {
        set: Vec<usize>,
        #[serde(default = "default_within")]
        within: u64,
        #[serde(default = "default_wait")]
        wait: bool,
    },
    /// Kills all replicas and keeps only the directory of `replica`. The replicas in `set`, which
    /// have not served yet, continue from it as a new set.
    Recover { replica: usize, set: Vec<usize> },
    /// Bootstraps replicas that were started without members.
    Bootstrap { set: Vec<usize> },
    /// Makes the primary step down.
    Relinquish,
    /// Makes a replica primary.
    Promote { replica: Target },
    /// Waits for a fixed time.
    Sleep { seconds: u64 },
}

const fn default_within() -> u64 {
    60
}

const fn default_wait() -> bool {
    true
}

/// The directions of a replica's links that a fault applies to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Way {
    #[default]
    Both,
    /// Traffic to the replica.
    In,
    /// Traffic from the replica.
    Out,
}

/// A condition that a step can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Condition {
    /// Any replica, or the given one, serves as primary.
    Primary,
    /// A replica other than the given one serves as primary.
    AnotherPrimary,
    /// The given replica, or every member, has executed what the others had executed when the step
    /// began.
    UpToDate,
}

/// The setup and steps of a rehearsal.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Plan {
    /// One line for `--list`.
    pub(super) title: String,
    /// How many replicas there are.
    pub(super) replicas: usize,
    /// The initial members. If omitted, all replicas are members. If empty, none is until a
    /// bootstrap. Non-members start without a member list and wait. Versions before 4 require a
    /// list, so there the `members` step that adds a replica also starts it.
    pub(super) members: Option<Vec<usize>>,
    /// The initial protocol version.
    #[serde(default = "default_version")]
    pub(super) version: u16,
    /// The initial host of each replica. The default is the old host.
    #[serde(default)]
    pub(super) hosts: Vec<Side>,
    /// Arguments for every host. The old host gets none that only the hosts of this project know.
    #[serde(default)]
    pub(super) arguments: Vec<String>,
    /// How long a replica is down while its program is replaced. If this exceeds the election delay
    /// (4 s in tests), the others elect a primary meanwhile. Otherwise the previous primary may be
    /// re-elected.
    #[serde(default)]
    pub(super) swap_seconds: u64,
    /// The number of requests that must be served to complete a step that changed a replica, the
    /// set or its primary.
    #[serde(default = "default_served")]
    pub(super) served: u64,
    /// Puts proxies between the replicas even if no step needs them.
    #[serde(default)]
    pub(super) proxies: bool,
    #[serde(default)]
    pub(super) step: Vec<Step>,
}

const fn default_version() -> u16 {
    4
}

pub(super) const fn default_served() -> u64 {
    1000
}

impl Plan {
    /// Parses and validates a plan. `protocol` overrides its initial version.
    pub(super) fn parse(text: &str, protocol: Option<u16>) -> Result<Plan, String> {
        let mut plan: Plan = toml::from_str(text).map_err(|error| {
            let at = error.span().map_or(0, |span| span.start);
            let start = text[..at].rfind('\n').map_or(0, |end| end + 1);
            let line = text[start..].lines().next().unwrap_or_default();
            // The error quotes the line as it is, which hides an invisible character.
            let escaped = if line.is_ascii() { String::new() } else { format!(" in {line:?}") };
            format!("{}{escaped}", error.to_string().trim_end())
        })?;
        plan.version = protocol.unwrap_or(plan.version);
        plan.check()?;
        Ok(plan)
    }

    /// The numbers of the initial members.
    pub(super) fn first_members(&self) -> Vec<usize> {
        self.members.clone().unwrap_or_else(|| (1..=self.replicas).collect())
    }

    /// Whether the plan injects link faults, which requires proxies between the replicas.
    pub(super) fn disturbs_links(&self) -> bool {
        let disturbs = |step: &Step| {
            matches!(
                step,
                Step::Partition { .. } | Step::Isolate { .. } | Step::Delay { .. } | Step::Duplicate { .. }
            )
        };
        self.proxies || self.step.iter().any(disturbs)
    }

    /// The host that a replica runs initially.
    pub(super) fn first_host(&self, number: usize) -> Side {
        self.hosts.get(number - 1).copied().unwrap_or(Side::Old)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_shows_an_invisible_character() {
        let error = Plan::parse("title =\u{A0}1", None).unwrap_err();
        assert!(error.ends_with(r#" in "title =\u{a0}1""#), "{error}");
    }

    #[test]
    fn a_plan_is_read_with_its_defaults() {
        let text = r#"
            title = "t"
            replicas = 3
            [[step]]
            do = "upgrade"
            replica = 2
            [[step]]
            do = "upgrade"
            replica = "secondaries"
            kill = true
        "#;
        let plan = Plan::parse(text, Some(3)).unwrap();
        assert_eq!((plan.version, plan.first_members()), (3, vec![1, 2, 3]));
        assert_eq!(plan.first_host(3), Side::Old);
        assert_eq!(plan.step[0], Step::Upgrade { replica: Target::Number(2), kill: false });
        assert_eq!(plan.step[1], Step::Upgrade { replica: Target::Role(Role::Secondaries), kill: true });
    }
}
