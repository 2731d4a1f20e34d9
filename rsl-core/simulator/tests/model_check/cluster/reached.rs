//! The states that a search has reached, to leave out those that can add nothing.
//!
//! No packet has to arrive, and no rule looks at the network. So of two states that differ only in their
//! packets, the one that has all packets of the other can do all that the other can. It *covers* the other.

use std::collections::{HashMap, HashSet};

use bit_set::BitSet;
use stateright::{Checker as _, Model as _};

use super::{Bounds, Cluster, State, lock};
use crate::{LINKED, NOTHING, THREE, TWO, TWO_TO_ONE};

/// For each combination of replicas and remaining events, the networks that no other one contains.
#[derive(Default)]
pub(super) struct Reached(HashMap<(Vec<usize>, Bounds), Vec<BitSet>>);

impl Reached {
    /// Returns false if an earlier state covers this one. Otherwise the caller has to explore this state,
    /// because it now stands for those that it covers.
    pub(super) fn insert(&mut self, state: &State) -> bool {
        let network: BitSet = state.network.iter().copied().collect();
        let networks = self.0.entry((state.nodes.clone(), state.left)).or_default();
        if networks.iter().any(|earlier| network.is_subset(earlier)) {
            return false;
        }
        networks.retain(|earlier| !earlier.is_subset(&network));
        networks.push(network);
        true
    }
}

/// Every state of the model, whether or not another one covers it.
fn all_states(model: &Cluster) -> HashSet<State> {
    let mut pending = model.init_states();
    let mut all: HashSet<State> = pending.iter().cloned().collect();
    while let Some(state) = pending.pop() {
        pending.extend(model.next_states(&state).into_iter().filter(|next| all.insert(next.clone())));
    }
    all
}

#[test]
fn the_search_reaches_the_same_replicas_as_one_that_leaves_nothing_out() {
    let election = Bounds { rounds: 1, requests: 1, ..NOTHING };
    for model in [
        Cluster::new(THREE, election).syncs_at_once(),
        Cluster::new(TWO, Bounds { copies: 1, crashes: 1, ..election }).pipelining().after(LINKED),
        Cluster::new(TWO_TO_ONE, Bounds { changes: 1, lost_disks: 1, ..election }).syncs_at_once(),
    ] {
        let checker = model.checker().spawn_bfs().join();
        let all = all_states(checker.model());
        assert!(checker.unique_state_count() < all.len(), "no state is covered");
        let reached = lock(&checker.model().reached);
        let found: HashSet<_> = reached.0.keys().map(|(nodes, _)| nodes).collect();
        assert!(found == all.iter().map(|state| &state.nodes).collect());
    }
}
