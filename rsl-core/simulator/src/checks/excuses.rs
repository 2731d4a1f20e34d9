//! The one list of what the simulator forgives, and how often it may.
//!
//! An *excuse* is a row of `docs/GUARANTEES.md` under which a promise does not hold. A rule may break only if
//! an excuse names it, and only while the cause lasts. The same goes for a wait that an operator has to end.
//! The comment of each excuse says when it ends. The rows of rare waits are in `docs/spec/waits.md`.
//!
//! The plain effect of an injected fault needs no excuse: a save fails while the disk is full.

mod ceilings;

use super::checker::Violation;
use crate::world::{Check, World};

/// What an excuse gives up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Promises 1 to 3: the set has lost data, or has served wrong data.
    Safety,
    /// Promise 4: the set does not serve, or serves late or with an operator's help.
    Service,
    /// One member does not work as it should, and the set keeps its promises.
    Member,
}

/// The rules that compare a replica with the one history of its set.
const ONE_HISTORY: &[&str] = &[
    "HARD-395",
    "PROTO-5",
    "PROTO-6",
    "PROTO-11",
    "PROTO-12",
    "PROTO-13",
    "PROTO-19",
    "PROTO-20",
    "PROTO-23",
    "V7-12",
    "consistent reads",
];
/// The rules that take their place after an operator's mistake that may fork the history.
const NO_FORK: &[&str] =
    &["lost request", "two histories", "stale leader", "consistent reads", "false success"];
/// The rules by which members in contact must notice a fork.
const UNNOTICED_FORK: &[&str] = &["own history", "ready and different"];
/// The rules that keep the state of a bad build from spreading.
const SOUND_STATE: &[&str] = &["V7-58", "V7-59", "V7-63", "PROTO-24"];
const LIVENESS: &[&str] = &["liveness", "no service", "no fail-over"];

macro_rules! excuses {
    ($($(#[$doc:meta])* $name:ident: $scope:ident, waives $rules:expr, rows $rows:expr;)*) => {
        /// A reason for which a promise of `docs/GUARANTEES.md` does not hold.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Excuse {
            $($(#[$doc])* $name,)*
        }

        impl Excuse {
            /// Every excuse.
            pub const ALL: &[Excuse] = &[$(Excuse::$name,)*];

            const fn scope(self) -> Scope {
                match self {
                    $(Excuse::$name => Scope::$scope,)*
                }
            }

            fn waives(self, rule: &str) -> bool {
                let groups: &[&[&str]] = match self {
                    $(Excuse::$name => &$rules,)*
                };
                groups.iter().any(|rules| rules.contains(&rule))
            }

            /// The words by which a reader finds the rows.
            const fn rows(self) -> &'static [&'static str] {
                match self {
                    $(Excuse::$name => &$rows,)*
                }
            }
        }
    };
}

excuses! {
    /// Ends when the member has caught up and votes.
    OldDirectory: Safety, waives [ONE_HISTORY, NO_FORK], rows [
        "A member starts on an old copy of its directory, and [too few members notice]",
        "A removed member returns, together with one member on a directory from before that removal",
        "The newest records of a log or a journal are cut off cleanly",
    ];
    /// Ends when the empty members have met the history, or have caught up with it.
    BlindFounders: Safety, waives [ONE_HISTORY, NO_FORK, &["ready and different", "old directory stays out"]], rows [
        "A new set begins to serve although some of its first members have never been in touch",
        "A majority starts on empty directories, while the members with the data are down",
        "You wipe every member that has voted since the member list last changed",
        "New members start with a list in which they are a majority",
        "A set's only voter loses its `identity.dat`, and the set grows",
    ];
    /// Ends when the second process is gone, and no member has its history.
    TwinOfOnlyVoter: Safety, waives [NO_FORK], rows [
        "A second process runs on a copy of the directory of a set's only voter",
    ];
    /// Ends for a member when it has been in contact with the newer history.
    RestoredMachines: Safety, waives [NO_FORK], rows [
        "All machines are put back from snapshots, and a majority begins to serve without the member",
    ];
    /// Ends when all members follow one history again.
    ShortFork: Safety, waives [NO_FORK, LIVENESS, UNNOTICED_FORK], rows [
        "For log entries before its checkpoint, a member keeps only some hashes",
    ];
    /// Holds only for a fork that has another excuse, and lies before the checkpoint with which a member has
    /// started on a damaged `identity.dat`. Ends when all members follow one history again.
    LostHashes: Safety, waives [NO_FORK, UNNOTICED_FORK], rows ["A damaged `identity.dat` loses those hashes."];
    /// Holds only for a fork that has another excuse, and lies among the entries that a store had applied at
    /// a start, and that its log did not show as committed. Ends when all members follow one history again.
    StoreAhead: Safety, waives [NO_FORK, UNNOTICED_FORK], rows [
        "only that reveals a store with entries that the set has replaced",
    ];
    /// Ends when the member has caught up with its own set, or a listed member could claim it.
    OtherSet: Safety, waives [&["foreign identity", "foreign data"]], rows [
        "The same can happen to a founder whose set has no identity yet",
        "In a set of two, one member is wiped while another set with the same member ids answers",
        "A member is wiped while another set still has its id and address",
    ];
    /// Holds only while a state or a digest in the log is spoiled.
    UnwitnessedBuild: Safety, waives [SOUND_STATE, &["incident", "liveness"]], rows [
        "A set's only voter starts with a build that loads or replays wrongly",
        "All running members have a new build that applies new commands wrongly",
        "A majority of the voters loses the same data before any of them is checked",
        "No member of a majority has a state that matches the digests in the log",
    ];

    /// Holds only while the members that have lost nothing are too few.
    NoMajority: Service, waives [LIVENESS], rows [
        "No majority runs.",
        "A majority of the members has lost data.",
        "Exactly half of the members have lost data",
        "The only member of a set has lost data.",
        "But every member that has the state is down",
    ];
    /// Holds only while no majority is sound, and all logs with the entries that a member lacks are damaged.
    DamagedLogs: Service, waives [LIVENESS, &["incident"]], rows ["A majority still has complete logs."];
    /// The set gets more time, and `rsl vouch` for new directories. Ends when a majority may vote.
    UnadmittedMajority: Service, waives [LIVENESS], rows [
        "The other members cannot form a majority without it",
        "A new set begins.",
    ];
    /// Ends with `rsl vouch` at the member.
    UnknownIdentity: Service, waives [LIVENESS], rows [
        "A member's directory is empty, or its `identity.dat` is damaged",
    ];
    /// Ends when all members have stored the set's identity again.
    NewIdentity: Service, waives [&["V7-26"]], rows [
        "You have removed `identity.dat` at a majority of the members",
    ];
    /// Ends when all members have caught up with one history.
    UnevenSnapshots: Service, waives [LIVENESS], rows [
        "All machines are put back from snapshots of different moments",
    ];
    /// Ends when the operator has emptied the directories.
    MisledElection: Service, waives [LIVENESS, &["old directory stays out"]], rows [
        "A member has won an election with the help of an old directory",
    ];
    /// Ends with the restart of the replica.
    DeletedLog: Service, waives [LIVENESS], rows ["The log of a running replica was deleted"];
    /// Ends with the start of another build.
    RefusedCheckpoint: Service, waives [LIVENESS], rows [
        "The majority needs a member whose build of the application refuses its checkpoint",
        "Only one member has learned that the skip of a poison command is agreed",
    ];
    /// Holds only while the set commits requests and refuses others as `Busy`.
    FullQueue: Service, waives [LIVENESS], rows ["The queue of the primary is full"];
    /// Holds once in a run, while a service with callbacks commits writes whose callers have given up. Ends
    /// when that backlog is committed.
    Overload: Service, waives [&["liveness"]], rows ["Clients keep forwarding more writes than the set can commit"];
    /// Holds only while a slow primary has a backlog to apply, in a set that does not watch the execution.
    /// Ends when its application is quick again.
    SlowPrimary: Service, waives [&["liveness"]], rows [
        "An application is slow or hangs. | The service has the defaults of a new service.",
    ];
    /// Holds only for the writes that are open during the change.
    NewLeader: Service, waives [&["no harm"]], rows ["The leader changes under load"];

    /// Ends with the next successful start.
    TornAppend: Member, waives [&["XFER-44", "PROTO-14", "PROTO-26"]], rows [
        "Of an append that was not synced, the file system must keep only a prefix",
    ];
    /// Ends when the operator has repaired or emptied the directory or the store.
    BrokenFiles: Member, waives [&["XFER-44", "stored state", "refused start", "liveness"]], rows [
        "A member cannot start with the files that damage or a loss has left",
    ];
    /// Ends when the operator has corrected the list, or emptied a directory that has recorded it.
    WrongList: Member, waives [&["refused start", "old directory stays out", "liveness"]], rows [
        "Two members have different lists for the same configuration",
        "A member without a checkpoint starts with a list that lacks one of its earlier members",
    ];
    /// Holds only while a member without spare logs at its sources reports that it has to copy again.
    ShortRetention: Member, waives [&["old directory stays out", "liveness"]], rows [
        "The log entries written during the transfer and the load must not exceed",
    ];
    /// Ends with the upgrade of the member.
    OlderBuild: Member, waives [&["liveness"]], rows [
        "only members with a newer build of the service have one",
    ];
    /// Begins with the wrong value, which the simulator never corrects.
    WrongValue: Member, waives [&["liveness", "HARD-303", "HARD-306", "HARD-310", "HARD-391", "DEC-21"]],
        rows ["A member tells the others a wrong value"];
    /// Holds for one known fault of a member that runs the legacy model.
    LegacyBug: Member, waives [&["needless stop", "DEC-12", "PROTO-14", "PROTO-26", "HARD-375", "liveness"]],
        rows ["The guarantees are weaker while a set has [legacy members]"];
}

/// The excuses that a run has needed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Excuses(u64);

impl Excuses {
    /// Whether the run has needed this excuse.
    #[must_use]
    pub const fn contains(self, excuse: Excuse) -> bool {
        self.0 & (1 << excuse as u32) != 0
    }

    /// Whether the run has needed any excuse with this scope.
    #[must_use]
    pub fn has_scope(self, scope: Scope) -> bool {
        Excuse::ALL.iter().any(|excuse| excuse.scope() == scope && self.contains(*excuse))
    }

    /// Records that the excuse has waived this rule.
    pub(crate) fn add(&mut self, excuse: Excuse, rule: &str) {
        assert!(excuse.waives(rule), "{excuse:?} does not waive the rule {rule}");
        self.0 |= 1 << excuse as u32;
    }
}

impl World<'_> {
    /// Records that a rule is waived. The caller has established the cause.
    pub(crate) fn excuse(&mut self, excuse: Excuse, rule: &str) {
        if !self.checker.excuses.contains(excuse) {
            self.trace.explain(|| vec![format!("{excuse:?} waives the rule {rule}: {:?}", excuse.rows())]);
        }
        self.checker.excuses.add(excuse, rule);
    }

    /// Forgives a violation if one of the excuses whose cause holds waives its rule.
    pub(crate) fn forgive(&mut self, mut violation: Violation, open: &[Excuse]) -> Check {
        let Some(excuse) = open.iter().find(|excuse| excuse.waives(violation.rule)) else {
            if !open.is_empty() {
                violation.text = format!("despite {open:?}: {}", violation.text);
            }
            return Err(violation);
        };
        self.trace.explain(|| vec![format!("forgiven: {violation}")]);
        self.excuse(*excuse, violation.rule);
        Ok(())
    }

    /// The excuses whose cause holds now, and whose harm may show at any member.
    pub(crate) fn open_excuses(&self) -> Vec<Excuse> {
        let mut open = self.excuses_for_losses();
        if self.has_unwitnessed_build() {
            open.push(Excuse::UnwitnessedBuild);
        }
        if self.waits_for_damaged_logs() {
            open.push(Excuse::DamagedLogs);
        }
        open
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Plan, Profile};
    use crate::trace::Trace;

    #[test]
    fn each_excuse_has_its_rows_in_the_guarantees() {
        let read = |name: &str| {
            let page = std::fs::read_to_string(format!("{}/../../docs/{name}", env!("CARGO_MANIFEST_DIR")));
            page.unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
        };
        let page = read("GUARANTEES.md");
        let waits = read("spec/waits.md");
        for excuse in Excuse::ALL {
            for row in excuse.rows() {
                let is_rare_wait = excuse.scope() != Scope::Safety && waits.contains(row);
                assert!(page.contains(row) || is_rare_wait, "{excuse:?}: GUARANTEES does not say {row:?}");
            }
        }
    }

    #[test]
    fn an_old_directory_explains_a_second_value_but_no_leak() {
        let mut world = World::empty(&Plan::new(0, Profile::Ci), Trace::new(None));
        let open = [Excuse::OldDirectory];
        assert!(world.forgive(Violation::new("limits", ""), &open).is_err());
        assert!(world.forgive(Violation::new("PROTO-11", ""), &[]).is_err());
        assert_eq!(world.checker.excuses, Excuses::default());
        assert_eq!(world.forgive(Violation::new("PROTO-11", ""), &open), Ok(()));
        assert!(world.checker.excuses.has_scope(Scope::Safety));
    }
}
