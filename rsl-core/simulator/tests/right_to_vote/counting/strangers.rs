//! Three voters and two non-voting members start, and each directory belongs to one of two sets. Member 2 is
//! down.

use super::{Harm, Members, Rules, has, ids};

const RUNNING: Members = 0b11011;
/// The running voters, which are a majority only together.
const VOTERS: Members = 0b00011;

#[derive(Clone, Copy, Debug)]
struct Strangers {
    /// A member that has heard more strangers than members of its own set refuses everybody.
    counts_strangers: bool,
    checks_sender: bool,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct State {
    /// The members on a directory of the other set.
    foreign: Members,
    /// Whom each voter has heard.
    heard: [Members; 2],
}

/// The first member hears the second.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Hear(usize, usize);

impl Strangers {
    fn counts(self, state: &State, id: usize, other: usize) -> bool {
        let friends = if has(state.foreign, id) { state.foreign } else { !state.foreign };
        let is_outsider =
            (state.heard[id] & !friends).count_ones() > (state.heard[id] & friends).count_ones();
        has(state.heard[id], other)
            && (has(friends, other) || !self.checks_sender)
            && !(self.counts_strangers && is_outsider)
    }

    fn serves(self, state: &State) -> bool {
        self.counts(state, 0, 1) && self.counts(state, 1, 0)
    }
}

impl Rules for Strangers {
    type State = State;
    type Step = Hear;

    fn starts(&self) -> Vec<State> {
        (0..=RUNNING)
            .filter(|foreign| foreign & !RUNNING == 0)
            .map(|foreign| State { foreign, ..State::default() })
            .collect()
    }

    fn steps(&self, state: &State) -> Vec<Hear> {
        ids(VOTERS)
            .flat_map(|id| ids(RUNNING & !state.heard[id] & !(1 << id)).map(move |other| Hear(id, other)))
            .collect()
    }

    fn take(&self, mut state: State, Hear(id, other): Hear) -> Option<State> {
        state.heard[id] |= 1 << other;
        Some(state)
    }

    fn shows(&self, state: &State, harm: Harm) -> bool {
        match harm {
            Harm::ShutOut => {
                state.foreign & VOTERS == 0 && self.steps(state).is_empty() && !self.serves(state)
            }
            Harm::CountedAcrossFork => (state.foreign & VOTERS).count_ones() == 1 && self.serves(state),
            Harm::Lost | Harm::ForeignIdentity => false,
        }
    }

    fn has_reached_event(&self, state: &State) -> bool {
        state.foreign == RUNNING & !VOTERS && self.steps(state).is_empty() && self.serves(state)
    }
}

#[test]
fn the_check_of_each_sender_is_enough_and_counting_strangers_shuts_a_majority_out() {
    let design = Strangers { counts_strangers: false, checks_sender: true };
    design.holds();
    Strangers { counts_strangers: true, ..design }.breaks(Harm::ShutOut);
    Strangers { checks_sender: false, ..design }.breaks(Harm::CountedAcrossFork);
}
