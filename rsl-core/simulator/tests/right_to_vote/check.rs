//! One check: its rules and bounds, the steps that the checker tries, and how its result is judged.

use std::time::Instant;

use stateright::{Checker, HasDiscoveries, Model, Property};

use crate::directories::Loss;
use crate::state::{
    Ballot, Budget, Directory, Event, Evidence, Flight, Id, Member, Message, Role, Set, State,
};

pub(crate) const ONE_VALUE: &str = "one value per decree";
pub(crate) const NOTHING_LOST: &str = "nothing chosen is lost";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Founding {
    ByAll,
    ByMajority,
}

/// A way to the right to vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// A primary has named its ballot and its newest decree k. The newest vote has that ballot, and k + 2 is
    /// chosen and held.
    Served,
    /// A primary has heard this run, and has then proposed a vote and got it chosen. A later configuration
    /// has begun.
    Known,
    /// All others have answered, fewer than a majority are in doubt, and the member holds all that the
    /// answers name.
    Answered,
    /// No answer knows of a vote.
    Founded(Founding),
    /// A member is dead, and this one holds all that the answers of the living ones name.
    Vouched,
}

/// A rule that is weaker than the design. Each has a counterexample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Weakness {
    /// Decree k suffices.
    ServedBySameDecree,
    /// Decree k + 1 suffices.
    ServedByNextDecree,
    ServedByAnyBallot,
    /// The member has only heard that k + 2 is chosen.
    ServedWithoutHolding,
    KnownWithoutChosenVote,
    /// The vote is chosen after the primary heard the run, but may have been proposed before.
    KnownByEarlierProposal,
    KeepsAnswersAfterAnotherLoss,
    /// The answers may be older than the death of the silent member.
    VouchedWithEarlierAnswers,
    NoHistoryIds,
    NoGenerations,
    NoStatusRound,
    /// The others remember the generation of the later directory, which may equal that of the old one.
    LaterNeedNotBeHigher,
    /// After a start, the note of KNOWN admits a directory, with a new generation, before its status round.
    NoteBeforeStatusRound,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// All directories are empty and in doubt.
    Empty,
    /// All members may vote, and nobody has voted yet.
    Founded,
    /// Member 0 leads in round 1. Decree 1 is chosen, and all members hold it.
    Serving,
}

/// The first number is the member that acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// With this round.
    Elect(Id, u8),
    /// Receives the Prepare of this ballot for this decree.
    Promise(Id, Ballot, u8),
    /// Accepts or learns the vote of this ballot for this decree.
    Accept(Id, Ballot, u8),
    /// Counts the promises or acknowledgements of these members.
    Count(Id, Set),
    Propose(Id),
    ProposeChange(Id),
    Lose(Id, Loss),
    MountAgain,
    Die(Id),
    Ask(Id, Id),
    MeetPrimary(Id, Id, Way),
    Admit(Id, Way),
    Announce(Id, Id),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Check {
    pub(crate) members: usize,
    pub(crate) flight: Flight,
    pub(crate) start: Start,
    /// Sequences of steps that lead from the start to the first state. The bounds do not apply to them.
    pub(crate) prepared: &'static [&'static [Step]],
    pub(crate) ways: &'static [Way],
    pub(crate) weakness: Option<Weakness>,
    /// Directories have generations. An old one returns only when so many members remember a higher
    /// generation.
    pub(crate) old_directories: Option<usize>,
    /// Three additions to the design. Only members that are not in doubt answer a status round. A starting
    /// member does not answer a member in doubt. A member in doubt remembers the generations in the answers
    /// that it gets.
    pub(crate) guards_generations: bool,
    pub(crate) budget: Budget,
    pub(crate) last_decree: u8,
    pub(crate) candidates: Set,
    /// The members that may lose a directory.
    pub(crate) losers: Set,
    /// The members that may die.
    pub(crate) mortals: Set,
    /// The check fails unless each of these happens in some run.
    pub(crate) reaches: &'static [Event],
}

impl Check {
    pub(crate) fn allows(&self, way: Way) -> bool {
        self.ways.contains(&way)
    }

    pub(crate) fn with(self, weakness: Weakness) -> Check {
        Check { weakness: Some(weakness), ..self }
    }

    /// Explores all states. Both invariants must hold, and the check must reach its events.
    pub(crate) fn holds(self) {
        let began = Instant::now();
        let checker = self.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        println!(
            "{} members: {} states in {:.1?}",
            self.members,
            checker.unique_state_count(),
            began.elapsed()
        );
        for invariant in [ONE_VALUE, NOTHING_LOST] {
            if let Some(path) = checker.discovery(invariant) {
                panic!("\"{invariant}\" fails after {:?}", path.into_actions());
            }
        }
        checker.assert_properties();
    }

    /// Some run must break this invariant. Prints that run.
    pub(crate) fn breaks(self, invariant: &'static str) {
        let began = Instant::now();
        let wanted = HasDiscoveries::AnyOf([invariant].into());
        let checker = Check { reaches: &[], ..self }.checker().finish_when(wanted).spawn_bfs().join();
        let states = checker.unique_state_count();
        let Some(path) = checker.discovery(invariant) else {
            panic!("\"{invariant}\" holds in all {states} states")
        };
        println!("{} members, {:?}: {states} states in {:.1?}", self.members, self.weakness, began.elapsed());
        println!("  \"{invariant}\" fails after {:?}", path.into_actions());
    }

    fn first_state(&self) -> State {
        let is_in_doubt = self.start == Start::Empty;
        let disk = Directory { is_in_doubt, ..Directory::default() };
        let member = Member { disk, evidence: is_in_doubt.then(Evidence::default), ..Member::default() };
        let mut state = State { members: vec![member; self.members], ..State::default() };
        let mut steps = Vec::new();
        if self.start == Start::Serving {
            let (ballot, others) = (Ballot::new(0, 1, 0), 1..self.members);
            let count = Step::Count(0, Set((1 << state.majority()) - 2));
            steps.push(Step::Elect(0, 1));
            steps.extend(others.clone().map(|id| Step::Promise(id, ballot, 0)).chain([count]));
            steps.extend(
                others.clone().map(|id| Step::Accept(id, ballot, 0)).chain([count, Step::Propose(0)]),
            );
            steps.extend(others.map(|id| Step::Accept(id, ballot, 1)).chain([count]));
        }
        steps.extend(self.prepared.concat());
        for step in &steps {
            state =
                self.take(&state, *step).unwrap_or_else(|| panic!("{step:?} is impossible in {state:#?}"));
        }
        state.messages.retain(|message| self.start != Start::Serving || message.decree > 0);
        state.budget = self.budget;
        state.event = None;
        self.drop_useless(&mut state);
        // A member is told apart if something names it: the bounds, a ballot, or its own doubt or generation.
        let mut named = Set(self.candidates.0 | self.losers.0 | self.mortals.0);
        named.0 |= state.those(|member| member.losses > 0 || member.disk.is_in_doubt).0;
        for step in &steps {
            if let Step::Elect(id, _) = step {
                named.add(*id);
            }
        }
        state.interchangeable = Set(!named.0);
        state
    }

    fn take(&self, state: &State, step: Step) -> Option<State> {
        let receive = |id: Id, is_prepare: bool, ballot: Ballot, decree: u8| {
            let fits = |message: &&Message| {
                message.is_prepare == is_prepare && message.decree == decree && message.ballot == ballot
            };
            state.messages.iter().filter(fits).find_map(|message| state.receive(self, id, message))
        };
        match step {
            Step::Elect(id, round) => state.start_election(id, round),
            Step::Promise(id, ballot, decree) => receive(id, true, ballot, decree),
            Step::Accept(id, ballot, decree) => receive(id, false, ballot, decree),
            Step::Count(id, others) => state.count(self, id, others),
            Step::Propose(id) => state.propose(self, id, false),
            Step::ProposeChange(id) => state.propose(self, id, true),
            Step::Lose(id, loss) => Some(state.lose(self, id, loss)),
            Step::MountAgain => state.mount_again(self),
            Step::Die(id) => Some(state.die(self, id)),
            Step::Ask(id, other) => state.ask(self, id, other),
            Step::MeetPrimary(id, primary, way) => state.meet_primary(self, id, primary, way),
            Step::Admit(id, way) => state.admit(self, id, way),
            Step::Announce(id, other) => state.announce(self, id, other),
        }
    }

    /// Drops what can have no effect any more, so that states which differ only in that become one.
    fn drop_useless(&self, state: &mut State) {
        for id in 0..self.members {
            if !state.members[id].replies.is_empty() {
                let mut replies = std::mem::take(&mut state.members[id].replies);
                replies.retain(|reply| state.may_count(self, reply));
                state.members[id].replies = replies;
            }
            if let Some(Evidence { heard: Some((ballot, _)), .. }) = state.members[id].evidence {
                let leads =
                    state.members.iter().any(|member| member.is_primary() && member.disk.promised == ballot);
                let member = &mut state.members[id];
                if let Some(evidence) =
                    member.evidence.as_mut().filter(|_| !leads || member.disk.known_above.is_some())
                {
                    evidence.heard = None;
                }
            }
        }
        let mut messages = std::mem::take(&mut state.messages);
        messages.retain(|message| {
            let is_new =
                |member: &Member| member.disk.newest.is_below(self.flight, message.decree, message.ballot);
            (!message.is_prepare && (state.may_lose() || state.members.iter().any(is_new)))
                || state.may_count(self, message)
        });
        state.messages = messages;
    }

    fn paxos_steps(&self, state: &State, id: Id, steps: &mut Vec<Step>) {
        let member = &state.members[id];
        if state.budget.elections > 0 && self.candidates.has(id) {
            let promises = state.members.iter().map(|member| member.disk.promised);
            let ballots = promises.chain(state.messages.iter().map(|message| message.ballot));
            let highest = ballots
                .filter(|ballot| ballot.configuration() == member.configuration())
                .map(Ballot::round)
                .max();
            steps.extend(
                (member.disk.promised.round()..=highest.unwrap_or(0)).map(|round| Step::Elect(id, round + 1)),
            );
        }
        for message in &state.messages {
            if message.is_prepare {
                steps.push(Step::Promise(id, message.ballot, message.decree));
            } else if message.ballot >= member.disk.newest.ballot {
                steps.push(Step::Accept(id, message.ballot, message.decree));
            }
        }
        if matches!(member.role, Role::Candidate | Role::Proposing(_)) {
            let mut replied = Set(0);
            (0..self.members)
                .filter(|from| state.reply_for(self, id, *from).is_some())
                .for_each(|from| replied.add(from));
            let is_enough = |others: &Set| others.is_within(replied) && others.len() + 1 == state.majority();
            steps.extend((0..=replied.0).map(Set).filter(is_enough).map(|others| Step::Count(id, others)));
        }
        if member.is_primary() && member.disk.newest.decree < self.last_decree {
            steps.push(Step::Propose(id));
            steps.extend((state.budget.changes > 0).then_some(Step::ProposeChange(id)));
        }
    }

    fn directory_steps(&self, state: &State, id: Id, steps: &mut Vec<Step>) {
        let (member, budget) = (&state.members[id], state.budget);
        let others = || (0..self.members).filter(move |other| *other != id && !state.members[*other].is_dead);
        if self.losers.has(id) {
            let losses = [
                (Loss::Wipe, budget.wipes),
                (Loss::Unmount, budget.unmounts),
                (Loss::Restore, budget.restores),
            ];
            steps.extend(losses.iter().filter(|(_, left)| *left > 0).map(|(loss, _)| Step::Lose(id, *loss)));
        }
        if budget.deaths > 0 && self.mortals.has(id) {
            steps.push(Step::Die(id));
        }
        if self.old_directories.is_some() && member.losses > 0 {
            steps.extend(others().map(|other| Step::Announce(id, other)));
        }
        if member.disk.is_in_doubt {
            let needs_primary = |way: &&Way| matches!(way, Way::Served | Way::Known);
            for way in self.ways.iter().filter(needs_primary) {
                steps.extend(others().map(|other| Step::MeetPrimary(id, other, *way)));
            }
            if !self.ways.iter().all(|way| needs_primary(&way)) {
                steps.extend(others().map(|other| Step::Ask(id, other)));
            }
            steps.extend(self.ways.iter().map(|way| Step::Admit(id, *way)));
        }
    }
}

impl Model for Check {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![self.first_state()]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        for id in 0..self.members {
            if !state.members[id].is_dead {
                self.paxos_steps(state, id, steps);
                self.directory_steps(state, id, steps);
            }
        }
        if state.unmounted.is_some() {
            steps.push(Step::MountAgain);
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = self.take(state, step)?;
        self.drop_useless(&mut next);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Check>> {
        fn reached<const N: usize>(check: &Check, state: &State) -> bool {
            state.event == Some(check.reaches[N])
        }
        let events = [
            Property::sometimes("the first event of `reaches`", reached::<0>),
            Property::sometimes("the second event of `reaches`", reached::<1>),
            Property::sometimes("the third event of `reaches`", reached::<2>),
        ];
        assert!(self.reaches.len() <= events.len());
        let invariants = [
            Property::always(ONE_VALUE, |_, state: &State| state.has_one_value_per_decree()),
            Property::always(NOTHING_LOST, |check, state: &State| state.keeps_what_is_chosen(check)),
        ];
        invariants.into_iter().chain(events.into_iter().take(self.reaches.len())).collect()
    }
}
