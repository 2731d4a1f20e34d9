//! All three members are put back from snapshots of different moments.
//!
//! Members 0 and 1 hold at most one old entry. Member 2 holds up to three, so it may be ahead or behind. As
//! in RSL, a secondary learns that an entry is committed only with the next entry. Comparing prefixes stands
//! for comparing chained hashes.

use super::{Harm, Rules};

/// An entry from before the restore. Later entries have numbers that rise.
const OLD: u8 = 1;
const COMMITS: u8 = 4;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Compared {
    Never,
    OnConnecting,
    /// With each promise, acknowledgement and fetch.
    Always,
}

#[derive(Clone, Copy, Debug)]
struct Restore {
    compared: Compared,
    history_first: bool,
    /// A new primary commits an entry that no other history can have, before it proposes a request.
    opens_with_nonce: bool,
    /// An election never prefers an entry to one that is known to be committed, whatever their ballots are.
    keeps_committed: bool,
    /// Member 2 may remember more of the others than its own log holds.
    remembers_beyond_log: bool,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Log {
    entries: [u8; 7],
    held: u8,
    committed: u8,
}

impl Log {
    fn old(held: u8, committed: u8) -> Log {
        let mut entries = [0; 7];
        entries[..held.into()].fill(OLD);
        Log { entries, held, committed }
    }

    fn agrees(&self, other: &Log, up_to: u8) -> bool {
        self.entries[..up_to.into()] == other.entries[..up_to.into()]
    }

    fn differs(&self, other: &Log) -> bool {
        !self.agrees(other, self.committed.min(other.committed))
    }

    fn newest(&self) -> u8 {
        self.entries[usize::from(self.held.saturating_sub(1))]
    }

    /// Whether an election may prefer this log. The ballot of an old entry may be above or below that of a
    /// new one.
    fn may_beat(&self, other: &Log, keeps_committed: bool) -> bool {
        let by_ballot = self.newest() >= other.newest() || self.newest() == OLD;
        let is_overruled =
            keeps_committed && self.committed < other.committed && self.newest() != other.newest();
        self.held > other.held
            || (self.held == other.held && (by_ballot || self.committed > other.committed) && !is_overruled)
    }
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct State {
    logs: [Log; 3],
    /// The decree that each member remembers the others to hold.
    remembered: [u8; 3],
    in_doubt: [bool; 3],
    stopped: [bool; 3],
    /// Each link has the number of the member that it does not touch.
    passed: [bool; 3],
    primary: Option<usize>,
    commits: u8,
    /// The history up to the newest request that was committed after the restore.
    answered: Log,
    is_lost: bool,
    is_counted_across_fork: bool,
    is_shut_out: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    /// The first member checks the second.
    Check(usize, usize),
    /// The first member is the primary, and its log wins. A primary with a shorter log would fetch first.
    Commit(usize, usize),
    /// The first member fetches what the second knows to be committed.
    Fetch(usize, usize),
    /// By the answers of both others.
    Admit(usize),
    /// Both others refute the member.
    Stop(usize),
}

impl State {
    fn is_outdated(&self, id: usize, other: usize) -> bool {
        self.logs[other].held < self.remembered[id]
    }
}

impl Restore {
    fn refutes(&self, state: &State, id: usize, other: usize) -> bool {
        self.compared != Compared::Never && state.logs[id].differs(&state.logs[other])
    }

    fn may_talk(&self, state: &State, id: usize, other: usize) -> bool {
        match self.compared {
            Compared::OnConnecting => state.passed[3 - id - other],
            Compared::Never | Compared::Always => !self.refutes(state, id, other),
        }
    }

    fn commit(&self, mut state: State, id: usize, other: usize) -> Option<State> {
        let counts = |id, other: usize| !state.in_doubt[other] && !state.is_outdated(id, other);
        let mut log = state.logs[id];
        let is_quorum = self.may_talk(&state, id, other) && counts(id, other) && counts(other, id);
        if !is_quorum || !log.may_beat(&state.logs[other], self.keeps_committed) {
            return None;
        }
        state.is_counted_across_fork |= log.differs(&state.logs[other]);
        state.is_lost |= !log.agrees(&state.answered, state.answered.held);
        state.is_lost |= !log.agrees(&state.logs[other], state.logs[other].committed);
        state.commits += 1;
        log.entries[usize::from(log.held)] = OLD + state.commits;
        state.logs[other] = Log { held: log.held + 1, committed: log.held, ..log };
        state.logs[id] = Log { held: log.held + 1, committed: log.held + 1, ..log };
        if !self.opens_with_nonce || state.primary == Some(id) {
            state.answered = state.logs[id];
        }
        state.primary = Some(id);
        Some(state)
    }
}

impl Rules for Restore {
    type State = State;
    type Step = Step;

    fn starts(&self) -> Vec<State> {
        let mut starts = Vec::new();
        for (first, second) in [(0, 0), (0, 1), (1, 1)] {
            for (held, committed) in [(0, 0), (1, 0), (1, 1), (2, 1), (2, 2), (3, 2)] {
                let logs = [Log::old(first, first), Log::old(second, 0), Log::old(held, committed)];
                let most = if self.remembers_beyond_log { 3 } else { held };
                for remembered in [[0, 0, 0], [0, 0, most], [first, second, most]] {
                    starts.push(State { logs, remembered, ..State::default() });
                }
            }
        }
        starts
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        let mut steps = Vec::new();
        let running = || (0..3).filter(|id| !state.stopped[*id]);
        for id in running() {
            for other in running().filter(|other| *other != id) {
                steps.extend([Step::Check(id, other), Step::Fetch(id, other)]);
                steps.extend((state.commits < COMMITS).then_some(Step::Commit(id, other)));
            }
            if running().count() == 3 {
                steps.extend([Step::Admit(id), Step::Stop(id)]);
            }
        }
        steps
    }

    fn take(&self, mut state: State, step: Step) -> Option<State> {
        let others = |id: usize| [(id + 1) % 3, (id + 2) % 3].into_iter();
        let has_answered = |state: &State, id: usize| {
            state.answered.held > 0 && state.logs[id].agrees(&state.answered, state.answered.held)
        };
        match step {
            Step::Check(id, other) => {
                let refutes = self.refutes(&state, id, other);
                state.passed[3 - id - other] = self.compared == Compared::OnConnecting && !refutes;
                if state.is_outdated(id, other) && !(refutes && self.history_first) {
                    state.is_shut_out |= has_answered(&state, other);
                    state.in_doubt[other] = true;
                }
            }
            Step::Commit(id, other) => return self.commit(state, id, other),
            Step::Fetch(id, other) => {
                let (own, mut log) = (state.logs[id], state.logs[other]);
                if !self.may_talk(&state, id, other) || log.committed <= own.committed {
                    return None;
                }
                log.held = log.committed;
                log.entries[log.held.into()..].fill(0);
                state.logs[id] = log;
                state.primary = state.primary.filter(|primary| *primary != id);
            }
            Step::Admit(id) => {
                let is_covered = |other: usize| {
                    !state.in_doubt[other]
                        && self.may_talk(&state, id, other)
                        && state.logs[id].held >= state.logs[other].held
                        && state.logs[id].may_beat(&state.logs[other], self.keeps_committed)
                };
                state.in_doubt[id] &= !others(id).all(is_covered);
            }
            Step::Stop(id) => {
                if !others(id).all(|other| self.refutes(&state, other, id)) {
                    return None;
                }
                state.is_shut_out |= has_answered(&state, id);
                state.stopped[id] = true;
            }
        }
        Some(state)
    }

    fn shows(&self, state: &State, harm: Harm) -> bool {
        match harm {
            Harm::Lost => state.is_lost,
            Harm::CountedAcrossFork => state.is_counted_across_fork,
            Harm::ShutOut => state.is_shut_out,
            Harm::ForeignIdentity => false,
        }
    }

    /// A majority has continued from an older moment, and the member from the newer one has stopped.
    fn has_reached_event(&self, state: &State) -> bool {
        state.answered.held > 0 && state.stopped[2] && state.logs[2].newest() == OLD
    }
}

const REPAIRED: Restore = Restore {
    compared: Compared::Always,
    history_first: true,
    opens_with_nonce: true,
    keeps_committed: true,
    remembers_beyond_log: false,
};

#[test]
fn a_fork_keeps_what_is_committed_after_the_restore() {
    REPAIRED.holds();
}

/// The histories may still agree when the connection is made, and part later.
#[test]
fn histories_must_be_compared_whenever_a_member_is_counted() {
    for compared in [Compared::Never, Compared::OnConnecting] {
        Restore { compared, ..REPAIRED }.breaks(Harm::CountedAcrossFork);
        Restore { compared, ..REPAIRED }.breaks(Harm::Lost);
    }
}

/// Only the primary knows that the first request of the fork is committed. The secondary sees no difference
/// from the stale member, and gives the request up.
#[test]
fn a_fork_must_be_known_to_a_majority_before_its_first_request() {
    Restore { opens_with_nonce: false, ..REPAIRED }.breaks(Harm::Lost);
}

/// A ballot from before the restore can be higher than the one under which the fork has committed the same
/// decree.
#[test]
fn an_old_ballot_must_not_replace_a_committed_entry() {
    Restore { keeps_committed: false, ..REPAIRED }.breaks(Harm::Lost);
}

#[test]
fn the_history_is_compared_before_what_is_remembered() {
    Restore { history_first: false, ..REPAIRED }.breaks(Harm::ShutOut);
}

/// The stale member has no history that differs, so it is believed. The set then waits, but loses nothing.
#[test]
fn a_member_that_is_behind_and_remembers_more_puts_the_majority_in_doubt() {
    let check = Restore { remembers_beyond_log: true, ..REPAIRED };
    check.breaks(Harm::ShutOut);
    check.avoids(vec![Harm::Lost, Harm::CountedAcrossFork]);
}
