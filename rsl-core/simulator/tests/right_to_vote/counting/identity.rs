//! Members without an identity take one from the answers of the others.

use super::{Harm, Members, Rules, has, ids, is_majority};

/// What answers at an address.
#[derive(Clone, Copy, Debug, Hash, PartialEq)]
enum Holds {
    Nothing,
    Own,
    /// A member of another set, with the same id and the same list of ids.
    Foreign,
    Down,
}

use Holds::{Down, Foreign, Nothing, Own};

#[derive(Clone, Copy, Debug)]
struct Identity {
    /// The last member is the primary, unless it is foreign or down.
    start: &'static [Holds],
    takes_first_answer: bool,
    /// The members without an identity are founders, and take it from the primary that they have elected.
    follows_primary: bool,
    /// A majority of sound members runs, so the set owes service.
    must_serve: bool,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq)]
struct State {
    holds: [Holds; 5],
    /// Who has named the own and the foreign identity to each member.
    named: [[Members; 2]; 5],
}

/// The first member hears the second.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Hear(usize, usize);

impl Identity {
    fn list(&self) -> Members {
        (1 << self.start.len()) - 1
    }
}

impl Rules for Identity {
    type State = State;
    type Step = Hear;

    fn starts(&self) -> Vec<State> {
        let holds = std::array::from_fn(|id| self.start.get(id).copied().unwrap_or(Down));
        vec![State { holds, named: [[0; 2]; 5] }]
    }

    fn steps(&self, state: &State) -> Vec<Hear> {
        let naming = ids(self.list()).filter(|id| matches!(state.holds[*id], Own | Foreign));
        let asking = ids(self.list()).filter(|id| state.holds[*id] == Nothing);
        let steps = asking.flat_map(|id| naming.clone().map(move |other| Hear(id, other)));
        steps.filter(|Hear(id, other)| !has(state.named[*id][0] | state.named[*id][1], *other)).collect()
    }

    fn take(&self, mut state: State, Hear(id, other): Hear) -> Option<State> {
        let identity = state.holds[other];
        let named = &mut state.named[id][usize::from(identity == Foreign)];
        *named |= 1 << other;
        let is_primary = identity == Own && other == self.start.len() - 1;
        if self.takes_first_answer
            || is_majority(*named, self.list() & !(1 << id))
            || (self.follows_primary && is_primary)
        {
            state.holds[id] = identity;
        }
        Some(state)
    }

    fn shows(&self, state: &State, harm: Harm) -> bool {
        let lacking = || ids(self.list()).filter(|id| self.start[*id] == Nothing).map(|id| state.holds[id]);
        match harm {
            Harm::ForeignIdentity => lacking().any(|holds| holds == Foreign),
            Harm::ShutOut => {
                self.must_serve && self.steps(state).is_empty() && lacking().any(|holds| holds == Nothing)
            }
            Harm::Lost | Harm::CountedAcrossFork => false,
        }
    }

    /// Member 0 has heard the foreign set, if there is one. It has the own identity, if the set owes service.
    fn has_reached_event(&self, state: &State) -> bool {
        (state.named[0][1] != 0 || !self.start.contains(&Foreign))
            && (state.holds[0] == Own || !self.must_serve)
    }
}

const DESIGN: Identity = Identity {
    start: &[Nothing, Foreign, Own, Own, Own],
    takes_first_answer: false,
    follows_primary: false,
    must_serve: true,
};

#[test]
fn an_identity_needs_a_majority_of_the_others() {
    let three = Identity { start: &[Nothing, Foreign, Own], must_serve: false, ..DESIGN };
    for check in [three, Identity { start: &[Nothing, Foreign, Own, Own], ..DESIGN }, DESIGN] {
        check.holds();
        Identity { takes_first_answer: true, ..check }.breaks(Harm::ForeignIdentity);
    }
}

#[test]
fn among_two_one_foreign_answer_is_a_majority_of_the_others() {
    Identity { start: &[Nothing, Foreign], must_serve: false, ..DESIGN }.breaks(Harm::ForeignIdentity);
}

/// At first only the primary names the identity that it has chosen.
#[test]
fn founders_must_take_the_identity_from_their_primary() {
    for start in [&[Nothing, Nothing, Own], &[Nothing, Down, Own], &[Nothing, Foreign, Own]] {
        let check = Identity { start, ..DESIGN };
        check.breaks(Harm::ShutOut);
        Identity { follows_primary: true, ..check }.holds();
    }
}
