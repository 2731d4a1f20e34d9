//! Members of the first configuration are restarted with other lists. No directory is lost.

use super::{Harm, Members, Rules, has, ids, is_majority, majorities};

/// Which lists a directory accepts besides the one that it has recorded.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Exception {
    None,
    Any,
    /// Every majority of the new list meets every majority of the recorded one.
    MajoritiesMeet,
    /// The new list has one more member. The directory records it at the start, so that there is no way back.
    OneMore,
    /// As `OneMore`, but the record moves only with a vote.
    OneMoreAtVote,
}

#[derive(Clone, Copy, Debug)]
struct RecordedList {
    first: Members,
    /// The members that exist. Those outside the first list have empty directories.
    world: Members,
    exception: Exception,
    restarts: u8,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct State {
    /// A member that does not run has the empty list.
    list: [Members; 5],
    /// A directory without a record is in doubt.
    recorded: [Members; 5],
    /// The members that hold the newest commit.
    current: Members,
    restarts: u8,
    has_refused: bool,
    has_committed: bool,
    is_lost: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Restart(usize, Members),
    Commit(Members),
    /// The newcomer starts with this list, and is served by a majority or answered by all others.
    Admit(usize, Members),
}

impl RecordedList {
    fn accepts(&self, recorded: Members, list: Members) -> bool {
        list == recorded
            || match self.exception {
                Exception::None => false,
                Exception::Any => true,
                Exception::MajoritiesMeet => majorities(list).all(|new| !is_majority(!new, recorded)),
                Exception::OneMore | Exception::OneMoreAtVote => {
                    recorded & !list == 0 && (list ^ recorded).count_ones() == 1
                }
            }
    }
}

impl State {
    fn running_with(&self, list: Members) -> Members {
        ids(list).filter(|id| self.list[*id] == list).map(|id| 1 << id).sum()
    }
}

impl Rules for RecordedList {
    type State = State;
    type Step = Step;

    fn starts(&self) -> Vec<State> {
        let list = std::array::from_fn(|id| if has(self.first, id) { self.first } else { 0 });
        vec![State { list, recorded: list, current: self.first, ..State::default() }]
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        let mut steps = Vec::new();
        for id in ids(self.world).filter(|id| state.recorded[*id] != 0) {
            if state.restarts < self.restarts {
                let lists = (1..=self.world).filter(|list| has(*list, id) && *list != state.list[id]);
                steps.extend(lists.map(|list| Step::Restart(id, list)));
            }
            let list = state.list[id];
            let running = state.running_with(list);
            if ids(running).next() == Some(id) {
                steps.extend(majorities(list).filter(|quorum| quorum & !running == 0).map(Step::Commit));
                steps.extend(
                    ids(list).filter(|new| state.recorded[*new] == 0).map(|new| Step::Admit(new, list)),
                );
            }
        }
        steps
    }

    fn take(&self, mut state: State, step: Step) -> Option<State> {
        match step {
            Step::Restart(id, list) if self.accepts(state.recorded[id], list) => {
                state.list[id] = list;
                state.restarts += 1;
                if self.exception == Exception::OneMore {
                    state.recorded[id] = list;
                }
            }
            Step::Restart(..) => state.has_refused = true,
            Step::Commit(quorum) => {
                state.is_lost |= quorum & state.current == 0;
                state.current = quorum;
                state.has_committed |= self.exception == Exception::None || quorum & !self.first != 0;
                ids(quorum).for_each(|id| state.recorded[id] = state.list[id]);
            }
            Step::Admit(id, list) => {
                let others = state.running_with(list);
                if !is_majority(others, list) && others | (1 << id) != list {
                    return None;
                }
                (state.list[id], state.recorded[id]) = (list, list);
                if others & state.current != 0 {
                    state.current |= 1 << id;
                }
            }
        }
        Some(state)
    }

    fn shows(&self, state: &State, harm: Harm) -> bool {
        harm == Harm::Lost && state.is_lost
    }

    /// A list was refused, and the set has committed, with a newcomer if the rule lets it grow.
    fn has_reached_event(&self, state: &State) -> bool {
        state.has_refused && state.has_committed
    }
}

const THREE: RecordedList =
    RecordedList { first: 0b111, world: 0b111, exception: Exception::None, restarts: 6 };

#[test]
fn a_directory_keeps_to_its_list() {
    THREE.holds();
    RecordedList { exception: Exception::Any, ..THREE }.breaks(Harm::Lost);
}

/// Two lists that both fit the record need not fit each other, and a record that moves leaves other
/// directories behind.
#[test]
fn lists_whose_majorities_meet_the_recorded_one_give_two_histories() {
    for first in [0b11, 0b111, 0b1111] {
        RecordedList { first, world: first, exception: Exception::MajoritiesMeet, ..THREE }
            .breaks(Harm::Lost);
    }
}

/// A newcomer is admitted only after a majority of the earlier members has left the earlier list for good.
#[test]
fn a_list_may_grow_if_the_start_records_it() {
    for (first, world) in [(0b1, 0b1111), (0b11, 0b1111), (0b111, 0b11111)] {
        RecordedList { first, world, exception: Exception::OneMore, restarts: 8 }.holds();
    }
    RecordedList { first: 0b1, world: 0b1111, exception: Exception::OneMoreAtVote, restarts: 8 }
        .breaks(Harm::Lost);
}
