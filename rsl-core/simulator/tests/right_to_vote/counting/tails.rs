//! Member 0 returns on a snapshot, which may end with entries that were never committed. Both others remember
//! its last report.

use super::{Harm, Members, Rules, has, ids, majorities};

const ALL: Members = 0b111;
const LONGEST: usize = 3;

#[derive(Clone, Copy, Debug)]
struct Tails {
    compares_ballots: bool,
    /// The snapshot includes the memory, so the process does not start again.
    keeps_memory: bool,
    compares_running_process: bool,
}

/// The ballot of each entry, which also stands for its value. 0 is no entry.
#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Log([u8; LONGEST]);

impl Log {
    fn len(self) -> usize {
        self.0.iter().filter(|ballot| **ballot > 0).count()
    }

    fn newest(self) -> (u8, usize) {
        (self.0.into_iter().max().unwrap_or(0), self.len())
    }

    fn with(mut self, ballot: u8) -> Option<Log> {
        let len = self.len();
        *self.0.get_mut(len)? = ballot;
        Some(self)
    }
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct State {
    logs: [Log; 3],
    ballot: u8,
    primary: Option<usize>,
    committed: Log,
    /// The committed log that member 0 has last reported.
    reported: Log,
    snapshot: Option<Log>,
    has_returned: bool,
    is_refused: bool,
    /// Member 0 is refused although its log has never gone back.
    is_accused: bool,
    is_lost: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Elect(usize, Members),
    /// The primary logs an entry that reaches nobody.
    Log,
    Commit(Members),
    Snapshot,
    Return,
}

impl Rules for Tails {
    type State = State;
    type Step = Step;

    fn starts(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        let mut steps = vec![Step::Log, if state.snapshot.is_none() { Step::Snapshot } else { Step::Return }];
        for quorum in majorities(ALL).filter(|quorum| !(state.is_refused && has(*quorum, 0))) {
            steps.extend(ids(quorum).filter(|_| state.ballot < 3).map(|id| Step::Elect(id, quorum)));
            steps.push(Step::Commit(quorum));
        }
        steps
    }

    fn take(&self, mut state: State, step: Step) -> Option<State> {
        match step {
            Step::Elect(id, quorum) => {
                if ids(quorum).any(|other| state.logs[other].newest() > state.logs[id].newest()) {
                    return None;
                }
                (state.ballot, state.primary) = (state.ballot + 1, Some(id));
                state.is_lost |= !state.logs[id].0.starts_with(&state.committed.0[..state.committed.len()]);
            }
            Step::Log => state.logs[state.primary?] = state.logs[state.primary?].with(state.ballot)?,
            Step::Commit(quorum) => {
                state.committed =
                    state.logs[state.primary.filter(|id| has(quorum, *id))?].with(state.ballot)?;
                ids(quorum).for_each(|id| state.logs[id] = state.committed);
                if has(quorum, 0) {
                    state.reported = state.committed;
                }
            }
            Step::Snapshot => state.snapshot = Some(state.logs[0]),
            Step::Return => {
                let log = state.snapshot.filter(|_| !state.has_returned)?;
                let ((ballot, len), (reported_ballot, held)) = (log.newest(), state.reported.newest());
                let is_old = len < held || (self.compares_ballots && ballot < reported_ballot);
                state.is_refused = is_old && (self.compares_running_process || !self.keeps_memory);
                state.is_accused = state.is_refused && log == state.logs[0];
                (state.logs[0], state.has_returned) = (log, true);
                state.primary = state.primary.filter(|id| *id != 0);
            }
        }
        Some(state)
    }

    fn shows(&self, state: &State, harm: Harm) -> bool {
        (harm == Harm::Lost && state.is_lost) || (harm == Harm::ShutOut && state.is_accused)
    }

    fn has_reached_event(&self, state: &State) -> bool {
        state.is_refused
    }
}

const DESIGN: Tails = Tails { compares_ballots: true, keeps_memory: false, compares_running_process: true };

#[test]
fn the_length_of_a_log_says_nothing_without_its_ballot() {
    DESIGN.holds();
    Tails { compares_ballots: false, ..DESIGN }.breaks(Harm::Lost);
}

#[test]
fn a_running_process_is_compared_with_its_own_reports() {
    let check = Tails { keeps_memory: true, ..DESIGN };
    check.holds();
    Tails { compares_running_process: false, ..check }.breaks(Harm::Lost);
}
