//! A wiped member has a list of three. Another set, which the list lacks, invites it at any time.

use super::{Harm, Members, Rules, has, ids};

const OTHERS: Members = 0b110;

#[derive(Clone, Copy, Debug)]
struct Invitation {
    /// The listed members that run. Each answers within the time that the list gets.
    running: Members,
    waits_for_list: bool,
    prefers_any_answer: bool,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct State {
    answered: Members,
    has_waited: bool,
    is_foreign: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Answer(usize),
    Wait,
    Invite,
}

impl Rules for Invitation {
    type State = State;
    type Step = Step;

    fn starts(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        let answers = ids(self.running).filter(|id| !has(state.answered, *id)).map(Step::Answer);
        answers.chain([Step::Wait, Step::Invite]).collect()
    }

    fn take(&self, mut state: State, step: Step) -> Option<State> {
        match step {
            Step::Answer(id) => state.answered |= 1 << id,
            Step::Wait => state.has_waited = state.answered == self.running,
            Step::Invite => {
                let is_refused = state.answered == OTHERS || (self.prefers_any_answer && state.answered != 0);
                state.is_foreign = !is_refused && (state.has_waited || !self.waits_for_list);
            }
        }
        Some(state)
    }

    fn shows(&self, state: &State, harm: Harm) -> bool {
        harm == Harm::ForeignIdentity && state.is_foreign
    }

    fn has_reached_event(&self, state: &State) -> bool {
        state.has_waited
    }
}

const DESIGN: Invitation = Invitation { running: OTHERS, waits_for_list: true, prefers_any_answer: true };

#[test]
fn the_list_is_asked_first_and_one_answer_of_it_is_preferred() {
    DESIGN.holds();
    Invitation { waits_for_list: false, ..DESIGN }.breaks(Harm::ForeignIdentity);
    let one_is_down = Invitation { running: 0b010, ..DESIGN };
    one_is_down.holds();
    Invitation { prefers_any_answer: false, ..one_is_down }.breaks(Harm::ForeignIdentity);
}

/// The member cannot tell this from a set whose members have all been replaced.
#[test]
fn a_list_that_stays_silent_protects_nobody() {
    Invitation { running: 0, ..DESIGN }.breaks(Harm::ForeignIdentity);
}
