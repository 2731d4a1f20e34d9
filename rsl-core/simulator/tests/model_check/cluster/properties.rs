//! What has to hold in every state, and what a check has to reach.
//!
//! No rule may look at the packets of a state, because the search leaves out states that only have fewer.

use rsl_core_protocol::engine::Role;
use stateright::Property;

use super::{Bounds, Cluster, State, place};
use crate::settings::id;

type P = Property<Cluster>;

/// The number of the last request of a check. Forwarded requests have the numbers above those of the others.
const LAST: u64 = 1;

impl Cluster {
    /// Whether nobody has started an election since the first state.
    fn is_first_term(&self, state: &State) -> bool {
        let first = self.locals(&self.first().0.nodes)[0].promised;
        self.locals(&state.nodes).iter().all(|local| local.promised == first)
    }

    /// Whether the member has started an election, and has promised no other ballot since.
    fn stands(&self, state: &State, member: u64) -> bool {
        self.locals(&state.nodes)[place(member)].promised.member == id(member)
    }

    /// Whether some replica is in the last configuration.
    fn has_changed(&self, state: &State) -> bool {
        self.locals(&state.nodes).iter().any(|local| local.configuration as usize == self.sets.len())
    }

    pub(super) fn rules_and_goals(&self) -> Vec<P> {
        let mut properties = vec![
            P::always("one value is chosen", |model, state| model.history(state, |all| all.is_chosen_once())),
            P::always("a primary has all chosen decrees", |model, state| {
                model.history(state, |all| all.keeps_chosen())
            }),
            P::always("one value is executed", |model, state| {
                model.history(state, |all| all.is_executed_once())
            }),
            P::always("promises are kept", |model, state| model.history(state, |all| all.broken().is_none())),
        ];
        if self.has_sequels {
            properties.extend([
                P::always("sequels keep the history", |model, state| {
                    model.verdict(state).unsafe_because.is_none()
                }),
                P::always("a sound majority serves", |model, state| {
                    model.verdict(state).stuck_because.is_none()
                }),
            ]);
        }
        if self.features.leases {
            properties.extend(leases());
        }
        if self.bounds.forwards > 0 {
            properties.extend(forwarding(self.bounds));
        }
        if self.bounds.closes > 0 {
            properties.extend(fast_failover(self.bounds));
        }
        if self.bounds.changes > 0 && self.bounds.rounds > 1 {
            properties.extend(elections_and_a_change());
        }
        if self.bounds.changes > 0 && self.bounds.lost_disks > 0 {
            properties.extend(a_loss_and_a_change());
        }
        // The bounds must be wide enough for what a check is about.
        let Bounds { rounds, requests, changes, lost_disks, lost_logs, .. } = self.bounds;
        let sometimes = [
            (
                rounds > 0,
                P::sometimes("another member leads", |model, state| {
                    model.locals(&state.nodes)[1..].iter().any(|local| local.is_primary)
                }),
            ),
            (
                requests > 0,
                P::sometimes("a request is executed", |model, state| {
                    model.some_replica(state, |facts| facts.has_executed(LAST))
                }),
            ),
            (
                self.features.pipelining && !self.before.is_empty() && requests > 1,
                P::sometimes("votes overlap", |model, state| {
                    model.some_replica(state, |facts| facts.has_overlapping_votes)
                }),
            ),
            // The sequels with all replicas demand that anyway.
            (
                lost_disks + lost_logs > 0 && !self.has_sequels,
                P::sometimes("a member votes after its loss", |model, state| {
                    model.some_replica(state, |facts| facts.has_lost && facts.is_sound())
                }),
            ),
            (changes > 0, P::sometimes("the set changes", Cluster::has_changed)),
        ];
        properties
            .extend(sometimes.into_iter().filter_map(|(applies, property)| applies.then_some(property)));
        properties
    }
}

/// For a first set of three members.
fn elections_and_a_change() -> Vec<P> {
    vec![
        P::sometimes("two candidates meet an undecided change", |model, state| {
            let stands = |member| model.stands(state, member);
            stands(2) && stands(3) && state.left.changes == 0 && !model.has_changed(state)
        }),
        // Each election raises the number of the ballot by one, and so does the change.
        P::sometimes("a member has seen two elections and the change", |model, state| {
            let first = model.locals(&model.first().0.nodes)[0].promised;
            let mut locals = model.locals(&state.nodes).into_iter();
            locals.any(|local| local.configuration > 1 && local.promised.id == first.id + 3)
        }),
    ]
}

fn a_loss_and_a_change() -> Vec<P> {
    vec![
        P::sometimes("a loss meets an undecided change", |model, state| {
            state.left.lost_disks == 0 && state.left.changes == 0 && !model.has_changed(state)
        }),
        P::sometimes("a loss meets the new set", |model, state| {
            state.left.lost_disks == 0 && model.has_changed(state)
        }),
    ]
}

fn leases() -> Vec<P> {
    vec![
        // A reader may come at any moment. Between two states no decree passes, and leases only end.
        P::always("nobody is ahead of a lease", |model, state| {
            let locals = model.locals(&state.nodes);
            let mut leases = locals.iter().filter_map(|local| local.leased);
            leases.all(|leased| locals.iter().all(|other| other.passed <= leased))
        }),
        P::sometimes("member 1 has a lease after a step of the clocks", |model, state| {
            state.left.ticks < model.bounds.ticks && model.locals(&state.nodes)[0].leased.is_some()
        }),
        P::sometimes("the next holder is ahead of a primary that has not noticed", |model, state| {
            let locals = model.locals(&state.nodes);
            locals[0].is_primary && locals.iter().any(|other| other.leased > Some(locals[0].passed))
        }),
    ]
}

fn forwarding(bounds: Bounds) -> Vec<P> {
    let mut properties = vec![
        P::always("a request is executed at most once", |model, state| {
            let requests = u64::from(model.bounds.requests + model.bounds.forwards);
            model.history(state, |all| (1..=requests).all(|request| all.executions(request) <= 1))
        }),
        P::always("a request that was not taken is not executed", |model, state| {
            model.history(state, |all| {
                let mut given_back = all.replicas.iter().flat_map(|facts| &facts.given_back);
                given_back.all(|request| all.executions(*request) == 0)
            })
        }),
        P::sometimes("a forwarded request is answered", |model, state| {
            model.some_replica(state, |facts| facts.answered_under.is_some())
        }),
    ];
    if bounds.rounds > 0 {
        properties.push(P::sometimes("the next primary takes a request again", |model, state| {
            model.some_replica(state, |facts| facts.answered_under > facts.forwarded_under)
        }));
    }
    if bounds.ticks > 0 {
        properties.push(P::sometimes("a request is given back as not taken", |model, state| {
            model.some_replica(state, |facts| !facts.given_back.is_empty())
        }));
    }
    properties
}

/// For three members, of which none is told to promote itself.
fn fast_failover(bounds: Bounds) -> Vec<P> {
    let mut properties = vec![
        P::always("one closed connection starts no election", |model, state| {
            model.bounds.closes - state.left.closes > 1 || model.is_first_term(state)
        }),
        // Before the first request nobody is behind, so nothing else ends a round without an election.
        P::sometimes("a pre-vote fails", |model, state| {
            state.left.rounds < model.bounds.rounds
                && state.left.requests == model.bounds.requests
                && model.is_first_term(state)
                && model.locals(&state.nodes)[1..].iter().all(|local| local.role == Role::Secondary)
        }),
    ];
    if bounds.ticks > 0 {
        // In the first term neither a vote nor a heartbeat follows the last request.
        properties.push(P::sometimes("a secondary executes after a Chosen message", |model, state| {
            state.left.rounds == model.bounds.rounds && model.locals(&state.nodes)[1].facts.has_executed(LAST)
        }));
    }
    properties
}
