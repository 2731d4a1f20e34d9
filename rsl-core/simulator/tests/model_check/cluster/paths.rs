//! Single paths that a long check has found, so that every test run follows them.

use rsl_core_protocol::wire::Kind;
use stateright::{Expectation, Model as _};

use super::{Action, Bounds, Cluster, State, lock};
use crate::{NOTHING, THREE};

/// A state of the model, and how it was reached.
struct Path {
    model: Cluster,
    state: State,
    actions: Vec<Action>,
}

impl Path {
    fn begin(model: Cluster) -> Path {
        let state = model.init_states().remove(0);
        Path { model, state, actions: Vec::new() }
    }

    fn take(&mut self, action: Action) {
        self.state = self.model.next_state(&self.state, action).expect("the action changes the state");
        self.actions.push(action);
    }

    /// Delivers the first packet of this kind that is on its way between these members.
    fn deliver(&mut self, kind: Kind, from: u64, to: u64) {
        let fits = |packet: &usize| {
            let packet = &lock(&self.model.book).packets[*packet];
            (packet.message.kind(), packet.from, packet.to) == (kind, from, to)
        };
        let packet = self.state.network.iter().copied().find(fits).expect("such a packet is on its way");
        self.take(Action::Deliver { packet, copy: false });
    }

    fn assert_rules_hold(&self) {
        for rule in self.model.properties().iter().filter(|rule| rule.expectation == Expectation::Always) {
            let holds = (rule.condition)(&self.model, &self.state);
            assert!(holds, "{}\n{}", rule.name, self.model.explain(&self.state, &self.actions));
        }
    }
}

/// A promise arrives after the same member's acknowledgement, so the new primary reminds the member of its
/// log. The member gets that before its engine has heard that the acknowledged vote is durable [V7-46].
#[test]
fn a_late_promise_makes_no_directory_look_old() {
    let bounds = Bounds { rounds: 1, requests: 2, ..NOTHING };
    let mut path = Path::begin(Cluster::new(THREE, bounds).pipelining().syncs_at_once().with_sequels());
    for _ in 0..2 {
        path.take(Action::Request(1));
        path.deliver(Kind::Vote, 1, 2);
        path.deliver(Kind::Vote, 1, 3);
    }
    path.take(Action::Round { member: 2, peer: 3, copy: false });
    path.deliver(Kind::Prepare, 2, 1);
    path.deliver(Kind::Prepare, 2, 3);
    path.deliver(Kind::PrepareAccepted, 3, 2);
    for member in [3, 1] {
        path.deliver(Kind::Vote, 2, member);
        path.deliver(Kind::VoteAccepted, member, 2);
    }
    path.deliver(Kind::PrepareAccepted, 1, 2);
    path.deliver(Kind::Reminder, 2, 1);
    path.assert_rules_hold();
}
