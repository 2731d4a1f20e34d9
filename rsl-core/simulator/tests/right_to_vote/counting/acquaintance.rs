//! Three founders have all met. Any majority of them may then begin the set, and member 1 is wiped once.

use super::{Harm, Members, Rules, has, ids, is_majority, majorities};

const ALL: Members = 0b111;

#[derive(Clone, Copy, Debug)]
struct Acquaintance {
    /// A founder keeps whom it has met in its directory.
    stores: bool,
    /// It tells the others.
    tells: bool,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Member {
    is_sound: bool,
    held: u8,
    met: Members,
    /// Those that have stated no history in this run.
    heard: Members,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct State {
    members: [Member; 3],
    committed: u8,
    has_wiped: bool,
    is_lost: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    /// The first member hears the second.
    Hear(usize, usize),
    Found(usize),
    Commit(Members),
    Restart(usize),
    Wipe,
}

impl Rules for Acquaintance {
    type State = State;
    type Step = Step;

    fn starts(&self) -> Vec<State> {
        vec![State { members: [Member { met: ALL, heard: ALL, ..Member::default() }; 3], ..State::default() }]
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        let mut steps: Vec<Step> =
            majorities(ALL).filter(|_| state.committed < 2).map(Step::Commit).collect();
        for id in ids(ALL) {
            steps.extend(ids(ALL & !(1 << id)).map(|other| Step::Hear(id, other)));
            steps.extend([Step::Found(id), Step::Restart(id)]);
        }
        steps.extend((!state.has_wiped && state.committed > 0).then_some(Step::Wipe));
        steps
    }

    fn take(&self, mut state: State, step: Step) -> Option<State> {
        match step {
            Step::Hear(id, other) => {
                let stated = Some(state.members[other]).filter(|stated| stated.held == 0)?;
                state.members[id].heard |= 1 << other;
                state.members[id].met |= 1 << other | if self.tells { stated.met } else { 0 };
            }
            Step::Found(id) => {
                let Member { met, heard, .. } = state.members[id];
                let heard = heard | 1 << id;
                state.members[id].is_sound |= is_majority(heard, ALL) && met & !heard == 0;
            }
            Step::Commit(quorum) => {
                if ids(ALL).any(|id| has(quorum, id) && !state.members[id].is_sound) {
                    return None;
                }
                state.is_lost |= ids(quorum).all(|id| state.members[id].held < state.committed);
                state.committed += 1;
                ids(quorum).for_each(|id| state.members[id].held = state.committed);
            }
            Step::Restart(id) => {
                let member = &mut state.members[id];
                (member.is_sound, member.heard) = (member.held > 0, 0);
                member.met = if self.stores { member.met } else { 0 };
            }
            Step::Wipe => (state.members[1], state.has_wiped) = (Member::default(), true),
        }
        Some(state)
    }

    fn shows(&self, state: &State, harm: Harm) -> bool {
        harm == Harm::Lost && state.is_lost
    }

    /// The wiped member has heard a majority without a history, and waits.
    fn has_reached_event(&self, state: &State) -> bool {
        state.has_wiped && state.members[1].heard != 0 && !state.members[1].is_sound
    }
}

#[test]
fn a_founder_stores_and_tells_whom_it_has_met() {
    Acquaintance { stores: true, tells: true }.holds();
    Acquaintance { stores: false, tells: true }.breaks(Harm::Lost);
    Acquaintance { stores: true, tells: false }.breaks(Harm::Lost);
}
