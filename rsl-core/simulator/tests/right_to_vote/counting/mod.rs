//! Small models of the check that a receiver makes before it counts another member, one for each rule.
//!
//! The main model has shown that Paxos is safe among sound members of one list. So here a quorum elects and
//! commits in one step, which leaves room for twins, differing lists and whole-set restores.

mod acquaintance;
mod checkpoints;
mod founding;
mod identity;
mod invitation;
mod recorded_list;
mod restore;
mod strangers;
mod swaps;
mod tails;
mod twins;

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker, HasDiscoveries, Model, Property};

/// A set of members, with one bit for each.
type Members = u8;

fn ids(members: Members) -> impl Iterator<Item = usize> + Clone {
    (0..8).filter(move |id| has(members, *id))
}

fn has(members: Members, id: usize) -> bool {
    members & (1 << id) != 0
}

fn is_majority(members: Members, list: Members) -> bool {
    2 * (members & list).count_ones() > list.count_ones()
}

fn majorities(list: Members) -> impl Iterator<Item = Members> {
    (1..=list).filter(move |members| members & !list == 0 && is_majority(*members, list))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Harm {
    /// Something is committed in a history that lacks an earlier commit.
    Lost,
    /// Two members count each other although their committed prefixes differ.
    CountedAcrossFork,
    /// A member that the set needs, and that lacks nothing of the current history, may not vote.
    ShutOut,
    ForeignIdentity,
}

trait Rules: Copy + Debug + Send + Sync + 'static {
    type State: Copy + Debug + Hash + PartialEq + Send + Sync;
    type Step: Copy + Debug + PartialEq + Send + Sync;

    fn starts(&self) -> Vec<Self::State>;
    fn steps(&self, state: &Self::State) -> Vec<Self::Step>;
    /// `None` if the rules forbid the step.
    fn take(&self, state: Self::State, step: Self::Step) -> Option<Self::State>;
    fn shows(&self, state: &Self::State, harm: Harm) -> bool;
    /// The event without which a check would hold only because nothing happens.
    fn has_reached_event(&self, state: &Self::State) -> bool;

    /// Explores all states. None may show any harm, and one must reach the event.
    fn holds(self) {
        let all = vec![Harm::Lost, Harm::CountedAcrossFork, Harm::ShutOut, Harm::ForeignIdentity];
        self.avoids(all);
    }

    fn avoids(self, harms: Vec<Harm>) {
        let search = Search { rules: self, harms };
        let checker = search.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        println!("{self:?} holds: {} states", checker.unique_state_count());
        checker.assert_properties();
    }

    /// Some run must do this harm. Prints that run.
    fn breaks(self, harm: Harm) {
        let search = Search { rules: self, harms: vec![harm] };
        let checker = search.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        let states = checker.unique_state_count();
        let Some(path) = checker.discovery(HARMLESS) else {
            panic!("{self:?}: no {harm:?} in {states} states")
        };
        let start = path.clone().into_states()[0];
        println!("{self:?} breaks: {states} states\n  from {start:?}");
        println!("  {harm:?} after {:?}", path.into_actions());
    }
}

const HARMLESS: &str = "no harm is done";

struct Search<R> {
    rules: R,
    harms: Vec<Harm>,
}

impl<R: Rules> Search<R> {
    fn is_harmed(&self, state: &R::State) -> bool {
        self.harms.iter().any(|harm| self.rules.shows(state, *harm))
    }
}

impl<R: Rules> Model for Search<R> {
    type State = R::State;
    type Action = R::Step;

    fn init_states(&self) -> Vec<R::State> {
        self.rules.starts()
    }

    fn actions(&self, state: &R::State, steps: &mut Vec<R::Step>) {
        // The checker notices a failure only after a batch of states, and would print steps beyond the harm.
        if !self.is_harmed(state) {
            steps.extend(self.rules.steps(state));
        }
    }

    fn next_state(&self, state: &R::State, step: R::Step) -> Option<R::State> {
        self.rules.take(*state, step).filter(|next| next != state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(HARMLESS, |search: &Self, state| !search.is_harmed(state)),
            Property::sometimes("the event", |search: &Self, state| search.rules.has_reached_event(state)),
        ]
    }
}
