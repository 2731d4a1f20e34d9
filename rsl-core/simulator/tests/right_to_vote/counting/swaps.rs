//! Three members of one history are swapped to this library and back. A legacy program leaves the identity
//! file alone, and its operator may replace the machine. The next start may or may not notice that it has
//! run.

use super::{Harm, Members, Rules, ids, is_majority, majorities};

const ALL: Members = 0b111;
const IDENTITIES: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Yields {
    Never,
    /// To the identity of most of the others that run this library.
    ToMostOthers,
    /// To the identity of a majority of all members.
    ToMajority,
}

#[derive(Clone, Copy, Debug)]
struct Swaps(Yields);

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct State {
    /// 0 is none.
    identity: [u8; 3],
    swapped: Members,
    chosen: u8,
    /// The identity that each member has decided to take. It is in doubt from then on.
    taking: [u8; 3],
    has_yielded: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Swap { id: usize, notices: bool },
    GoBack { id: usize, is_replaced: bool },
    Agree(Members),
    Decide(usize, u8),
    Take(usize),
}

impl State {
    fn naming(&self, identity: u8) -> Members {
        ids(self.swapped).filter(|id| self.identity[*id] == identity).map(|id| 1 << id).sum()
    }
}

impl Swaps {
    fn yields(self, state: &State, id: usize, identity: u8) -> bool {
        state.identity[id] != identity
            && match self.0 {
                Yields::Never => false,
                Yields::ToMostOthers => is_majority(state.naming(identity), state.swapped & !(1 << id)),
                Yields::ToMajority => is_majority(state.naming(identity), ALL),
            }
    }
}

impl Rules for Swaps {
    type State = State;
    type Step = Step;

    fn starts(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        if let Some(id) = ids(ALL).find(|id| state.taking[*id] != 0) {
            // Only other decisions are quick enough to come in between.
            let others =
                ids(state.swapped).flat_map(|id| (1..=IDENTITIES).map(move |set| Step::Decide(id, set)));
            return others.chain([Step::Take(id)]).collect();
        }
        let mut steps: Vec<Step> =
            majorities(ALL).filter(|quorum| quorum & !state.swapped == 0).map(Step::Agree).collect();
        for flag in [false, true] {
            steps.extend(ids(ALL & !state.swapped).map(|id| Step::Swap { id, notices: flag }));
            steps.extend(ids(state.swapped).map(|id| Step::GoBack { id, is_replaced: flag }));
        }
        steps
            .extend(ids(state.swapped).flat_map(|id| (1..=IDENTITIES).map(move |set| Step::Decide(id, set))));
        steps
    }

    fn take(&self, mut state: State, step: Step) -> Option<State> {
        match step {
            Step::Swap { id, notices: forgets } | Step::GoBack { id, is_replaced: forgets } => {
                state.swapped ^= 1 << id;
                state.identity[id] *= u8::from(!forgets);
            }
            Step::Agree(quorum) => {
                let known = ids(quorum).map(|id| state.identity[id]).max()?;
                state.chosen += u8::from(known == 0);
                let identity = if known == 0 { state.chosen } else { known };
                if identity > IDENTITIES || ids(quorum).any(|id| ![0, identity].contains(&state.identity[id]))
                {
                    return None;
                }
                ids(quorum).for_each(|id| state.identity[id] = identity);
            }
            Step::Decide(id, identity) => {
                state.taking[id] = self.yields(&state, id, identity).then_some(identity)?
            }
            Step::Take(id) => {
                state.has_yielded |= state.identity[id] != 0;
                state.identity[id] = std::mem::take(&mut state.taking[id]);
            }
        }
        Some(state)
    }

    /// A member stays out of a set that has a majority, or a majority is in doubt at once.
    fn shows(&self, state: &State, harm: Harm) -> bool {
        let stays_out = |identity: u8| {
            let is_stuck =
                |id: usize| ![0, identity].contains(&state.identity[id]) && !self.yields(state, id, identity);
            is_majority(state.naming(identity), ALL) && ids(state.swapped).any(is_stuck)
        };
        let in_doubt = ids(ALL).filter(|id| state.taking[*id] != 0 && state.identity[*id] != 0).count();
        harm == Harm::ShutOut && ((1..=IDENTITIES).any(stays_out) || in_doubt > 1)
    }

    fn has_reached_event(&self, state: &State) -> bool {
        state.has_yielded
    }
}

#[test]
fn a_provisional_identity_yields_only_to_a_majority_of_all() {
    Swaps(Yields::ToMajority).holds();
    Swaps(Yields::Never).breaks(Harm::ShutOut);
    Swaps(Yields::ToMostOthers).breaks(Harm::ShutOut);
}
