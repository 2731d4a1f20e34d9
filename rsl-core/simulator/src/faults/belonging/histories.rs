//! Arranges all states that any process has had in a tree, to detect forks and lost requests. A state's
//! parent is the state before its last decree, so a set with one history gives a single path. A state is
//! identified by the count and the chained hash of its requests.

use std::collections::BTreeMap;

use crate::checks::checker::Violation;
use crate::world::Check;
use crate::world::machine::{Call, StateAt};
use crate::world::service::{is_of_library, payload_of};
use rsl_core_protocol::types::Decree;
use rsl_core_protocol::wire::{Vote, checksum};

/// How the requests of the clients of a second set begin.
pub(crate) const SECOND_SET_REQUEST: &str = "second ";

/// A state, as its index in the tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct State(usize);

#[derive(Debug)]
struct Entry {
    parent: State,
    depth: usize,
    /// The decree that has led to this state.
    decree: Decree,
    /// Whether the state includes requests from clients of the first set, and of the second.
    sets: [bool; 2],
}

#[derive(Debug)]
pub(crate) struct Histories {
    /// The first entry is the empty state.
    entries: Vec<Entry>,
    by_digest: BTreeMap<[u64; 2], State>,
    /// The state of the latest process of each machine.
    present: BTreeMap<usize, State>,
    /// The states that each request has led to, by its checksum. Only forks give it more than one.
    results: BTreeMap<u64, Vec<State>>,
}

impl Histories {
    pub(crate) fn new() -> Histories {
        let empty = Entry { parent: State(0), depth: 0, decree: Decree::ZERO, sets: [false; 2] };
        Histories {
            entries: vec![empty],
            by_digest: BTreeMap::new(),
            present: BTreeMap::new(),
            results: BTreeMap::new(),
        }
    }

    pub(super) fn state_of(&self, node: usize) -> State {
        self.present.get(&node).copied().unwrap_or_default()
    }

    /// Records that a process begins, with the state that its store has.
    pub(crate) fn begin(&mut self, node: usize, stored: Option<StateAt>) {
        self.present.insert(node, stored.and_then(|(_, digest)| self.find(digest)).unwrap_or_default());
    }

    /// Follows a process's call to its application.
    pub(crate) fn called(&mut self, node: usize, call: &Call) -> Check {
        let state = match call {
            Call::Finished(vote, Some((decree, digest))) if *decree == vote.decree() => {
                match self.find(*digest) {
                    Some(state) => state,
                    None => {
                        let state = self.add_state(self.state_of(node), vote, *digest);
                        self.add_requests(vote, state)?;
                        state
                    }
                }
            }
            Call::Loaded(state) | Call::Finished(_, Some(state)) => self.state_with(node, *state)?,
            _ => return Ok(()),
        };
        self.present.insert(node, state);
        Ok(())
    }

    /// Checks that the requests which have led to a new state are not in its history already [DEC-12].
    fn add_requests(&mut self, vote: &Vote, state: State) -> Check {
        for request in vote.request_slices().filter(|request| !is_of_library(request)) {
            let key = checksum(request);
            if self.results.get(&key).into_iter().flatten().any(|earlier| self.contains(state, *earlier)) {
                return Err(Violation::new(
                    "DEC-12",
                    format!("a request is executed again in {}", vote.decree()),
                ));
            }
            self.results.entry(key).or_default().push(state);
        }
        Ok(())
    }

    pub(crate) fn has_executed(&self, request: &[u8]) -> bool {
        self.results.contains_key(&checksum(request))
    }

    /// Finds the state that a node has loaded, or shows to a reader.
    pub(crate) fn state_with(&self, node: usize, (decree, digest): StateAt) -> Result<State, Violation> {
        let text = || format!("node {node} has a state of {decree} that nobody had");
        self.find(digest).ok_or_else(|| Violation::new("unknown state", text()))
    }

    fn find(&self, [count, hash, ..]: [u64; 4]) -> Option<State> {
        if count == 0 { Some(State(0)) } else { self.by_digest.get(&[count, hash]).copied() }
    }

    /// Adds the state with this digest, to which `vote` has led from `parent`.
    fn add_state(&mut self, parent: State, vote: &Vote, digest: [u64; 4]) -> State {
        let has_request = |prefix: &str| {
            let has_prefix = |bytes: &[u8]| bytes.starts_with(prefix.as_bytes());
            vote.request_slices().any(|request| has_prefix(request) || has_prefix(payload_of(request)))
        };
        let [had_first, had_second] = self.entries[parent.0].sets;
        let sets = [had_first || has_request("request "), had_second || has_request(SECOND_SET_REQUEST)];
        let depth = self.entries[parent.0].depth + 1;

        let state = State(self.entries.len());
        self.entries.push(Entry { parent, depth, decree: vote.decree(), sets });
        let [count, hash, ..] = digest;
        self.by_digest.insert([count, hash], state);
        state
    }

    pub(super) fn has_requests_of(&self, state: State, set: usize) -> bool {
        self.entries[state.0].sets[set]
    }

    /// Whether `state` has all requests of `earlier`.
    pub(super) fn contains(&self, mut state: State, earlier: State) -> bool {
        while self.entries[state.0].depth > self.entries[earlier.0].depth {
            state = self.entries[state.0].parent;
        }
        state == earlier
    }

    /// Whether one of the states has all requests of the other.
    pub(super) fn are_one_history(&self, one: State, other: State) -> bool {
        self.contains(one, other) || self.contains(other, one)
    }

    /// The first decree after which two processes had different states. Each argument is a state and the last
    /// executed decree.
    pub(super) fn fork_decree(
        &self,
        (mut one, one_executed): (State, Decree),
        (mut other, other_executed): (State, Decree),
    ) -> Option<Decree> {
        // Walk up to the common ancestor, and find the lowest decree on the way.
        let mut first = Decree(u64::MAX);
        while one != other {
            let deeper =
                if self.entries[one.0].depth > self.entries[other.0].depth { &mut one } else { &mut other };
            first = first.min(self.entries[deeper.0].decree);
            *deeper = self.entries[deeper.0].parent;
        }
        // A process that has not executed that decree yet only lags.
        (first <= one_executed.min(other_executed)).then_some(first)
    }
}
