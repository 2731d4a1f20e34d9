//! A second process has the id of member 2, and runs on a copy of its directory at another address.

use super::{Harm, Rules};

const REAL: usize = 2;
const TWIN: usize = 3;

#[derive(Clone, Copy, Debug)]
struct Twins {
    /// The twin is a clone with the same settings, so it states the address of the real member.
    is_clone: bool,
    /// The receiver believes the stated address. Otherwise it asks the process at that address whether it is
    /// the sender.
    believes_address: bool,
    counts_any_process: bool,
    remembers_any_process: bool,
    /// The twin may take over the address while the connections of the real member stay open.
    address_moves: bool,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct State {
    held: [u8; 4],
    generation: [u8; 4],
    /// The generation and the held decree that members 0 and 1 remember of member 2.
    remembered: [(u8, u8); 2],
    passed: [[bool; 4]; 2],
    has_moved: bool,
    committed: u8,
    is_twin_refused: bool,
    is_real_outdated: bool,
    is_lost: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    /// The process greets the member.
    Greet(usize, usize),
    Commit(usize, usize),
    VouchForTwin,
    MoveAddress,
}

impl Rules for Twins {
    type State = State;
    type Step = Step;

    fn starts(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn steps(&self, _: &State) -> Vec<Step> {
        let mut steps = vec![Step::VouchForTwin, Step::Commit(0, 1)];
        steps.extend(self.address_moves.then_some(Step::MoveAddress));
        for process in [REAL, TWIN] {
            steps.extend((0..2).flat_map(|id| [Step::Greet(process, id), Step::Commit(process, id)]));
        }
        steps
    }

    fn take(&self, mut state: State, step: Step) -> Option<State> {
        match step {
            Step::Greet(process, id) => {
                let is_at_address = (process == TWIN) == state.has_moved;
                let seems_real = is_at_address || (self.is_clone && self.believes_address);
                let stated = (state.generation[process], state.held[process]);
                let is_outdated = stated < state.remembered[id];
                state.passed[id][process] = (seems_real || self.counts_any_process) && !is_outdated;
                state.is_twin_refused |= process == TWIN && !seems_real;
                state.is_real_outdated |= process == REAL && is_outdated;
                if (seems_real || self.remembers_any_process) && !is_outdated {
                    state.remembered[id] = stated;
                }
            }
            Step::Commit(process, id) => {
                if state.committed == 2 || (process >= REAL && !state.passed[id][process]) {
                    return None;
                }
                state.is_lost |= state.held[process].max(state.held[id]) < state.committed;
                state.committed += 1;
                (state.held[process], state.held[id]) = (state.committed, state.committed);
            }
            Step::VouchForTwin => state.generation[TWIN] = 1,
            Step::MoveAddress => state.has_moved = true,
        }
        Some(state)
    }

    fn shows(&self, state: &State, harm: Harm) -> bool {
        (harm == Harm::Lost && state.is_lost) || (harm == Harm::ShutOut && state.is_real_outdated)
    }

    fn has_reached_event(&self, state: &State) -> bool {
        state.is_twin_refused && state.generation[TWIN] == 1 && state.held[REAL] == 2
    }
}

const DESIGN: Twins = Twins {
    is_clone: false,
    believes_address: true,
    counts_any_process: false,
    remembers_any_process: false,
    address_moves: false,
};

#[test]
fn a_twin_is_neither_counted_nor_remembered() {
    DESIGN.holds();
    Twins { counts_any_process: true, ..DESIGN }.breaks(Harm::Lost);
    Twins { remembers_any_process: true, ..DESIGN }.breaks(Harm::ShutOut);
}

#[test]
fn a_clone_is_exposed_only_by_asking_at_the_address() {
    let clone = Twins { is_clone: true, ..DESIGN };
    clone.breaks(Harm::Lost);
    clone.breaks(Harm::ShutOut);
    Twins { believes_address: false, ..clone }.holds();
}

/// Each receiver sees one process that has passed. To the second one, the twin is an old directory that
/// nobody notices.
#[test]
fn a_twin_that_takes_over_the_address_is_not_detected() {
    Twins { believes_address: false, address_moves: true, ..DESIGN }.breaks(Harm::Lost);
}
