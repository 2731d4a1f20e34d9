//! The run of a new set, on a network that neither fails nor takes time.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;

use super::{FIRST_NEW_NODE, fails};
use crate::checker::Violation;
use crate::history::History;
use crate::machine::Call;
use crate::member::{Errand, Launch, Member};
use crate::plan::{Plan, address, member, node_of};
use crate::service::Store;
use crate::tools::{NEW_SET_DIRECTORY, Workstation};
use crate::world::Check;
use rsl_core_node::start::StartError;
use rsl_core_node::{Action, NodeEvent, Notification, Observation};
use rsl_core_protocol::engine::{ConnectionId, Destination, Direction, Origin, Parameters, PeerLink};
use rsl_core_protocol::types::{Decree, Instant, MemberSet};
use rsl_core_protocol::wire::{Announcement, Message, Vote, VoteContent};

/// The time between two turns of a member.
const TURN_INTERVAL: Duration = Duration::from_millis(50);

/// Starts the node `own`, connected to all other members.
pub(super) fn start(
    plan: &Plan,
    Workstation { disk, rng, .. }: &mut Workstation,
    own: usize,
    members: &MemberSet,
    store: &Store,
) -> Result<Member, StartError> {
    let mut engine = Parameters::from(plan.settings.clone());
    // Without fast fail-over, only votes show that a primary is alive, so they must come well within the election delay.
    engine.heartbeat_interval = engine.heartbeat_interval.min(engine.election_delay / 3);
    let launch = Launch {
        plan,
        disk,
        working_dir: Path::new(NEW_SET_DIRECTORY),
        node: &members.nodes[own - FIRST_NEW_NODE],
        members: Some(members),
        store,
        engine,
        accept_all_messages: true,
        now: Instant(0),
    };
    let mut started = Member::start(launch, rng)?;
    let links = members.nodes.iter().filter(|peer| peer.id != member(own)).map(|peer| PeerLink {
        ip: peer.ip,
        learn_port: peer.effective_learn_port(),
        member: peer.id,
        connected: true,
        unsent: 0,
        last_send: None,
    });
    started.sockets.links = links.collect();
    Ok(started)
}

impl Member {
    /// Compares the member's states with those of the old set. Returns true when the member has recovered as primary.
    fn check_calls(&mut self, history: &History, proved: Decree) -> Result<bool, Violation> {
        let mut serves = false;
        for call in self.machine.take_calls() {
            match call {
                Call::Loaded((decree, digest)) | Call::Finished(_, Some((decree, digest)))
                    if decree <= proved =>
                {
                    history.is_state_after(decree, digest).map_err(fails)?
                }
                Call::Notified(Notification::PrimaryRecovered) => serves = true,
                Call::Posted(event, _) => self.mailbox.push(NodeEvent::Engine(event)),
                Call::Stop(reason) => return Err(fails(format!("a new member stops: {reason:?}"))),
                _ => {}
            }
        }
        Ok(serves)
    }
}

/// Runs the set until it has a primary, which must have the history up to `proved`. Returns the time.
pub(super) fn run(
    set: &mut [Member],
    history: &History,
    proved: Decree,
    patience: Duration,
) -> Result<Instant, Violation> {
    let mut now = Instant(0);
    while now < Instant(0) + patience {
        now = now + TURN_INTERVAL;
        for own in 0..set.len() {
            set[own].turn(now)?;
            deliver(set, own)?;
            if set[own].check_calls(history, proved)? {
                let executed = set[own].machine.state.progress.executed();
                let text = || format!("it serves with {executed}, and its source had executed {proved}");
                if let Some((stored, _)) = set
                    .iter()
                    .filter_map(|member| member.machine.view())
                    .find(|(at, _)| *at > executed.next())
                {
                    return Err(fails(format!(
                        "it serves with {executed}, and a member has a state of {stored}"
                    )));
                }
                return if executed < proved { Err(fails(text())) } else { Ok(now) };
            }
        }
    }
    let reasons: Vec<_> = set.iter().map(|member| member.node.unready(now)).collect();
    Err(fails(format!("it elects no primary: {reasons:?}")))
}

/// Goes beyond the fault model: one member gets a forged vote with a correct checksum, and a request that the others never see. That member
/// must stop within seconds of executing it, and the others must stay ready [V7-47].
pub(super) fn make_differ(set: &mut [Member], mut now: Instant, request: &[u8], patience: Duration) -> Check {
    let Some(odd) = set.iter().position(|member| !member.node.core().is_primary()) else { return Ok(()) };
    let (until, history) = (now + patience, &History::default());
    let (mut forged, mut executed_at) = (None, None);
    while now < until {
        now = now + TURN_INTERVAL;
        for own in 0..set.len() {
            set[own].turn(now)?;
            deliver(set, own)?;
            set[own].check_calls(history, Decree::ZERO)?;
            for event in &mut set[odd].sockets.arrived {
                let NodeEvent::Packet(_, Message::Vote(vote), _) = event else { continue };
                if vote.link().is_some() && forged.is_none() {
                    // With linked votes, the next vote would not fit the forged one, and this driver has no transfers to repair that.
                    return Ok(());
                } else if vote.decree() == *forged.get_or_insert(vote.decree().next()) {
                    let content = VoteContent {
                        requests: vec![Bytes::copy_from_slice(request)],
                        ..VoteContent::default()
                    };
                    *vote = Vote::new(*vote.header(), &content).map_err(fails)?;
                }
            }
        }
        let has_executed =
            |member: &Member| forged.is_some_and(|decree| member.machine.state.progress.finished() >= decree);
        executed_at = executed_at.or(set.iter().all(has_executed).then_some(now));
        if executed_at.is_some_and(|at| now.since(at) > Duration::from_secs(6)) {
            let stopped: Vec<usize> =
                (0..set.len()).filter(|own| set[*own].machine.state.differs()).collect();
            let unready: Vec<usize> =
                (0..set.len()).filter(|own| set[*own].node.unready(now).is_some()).collect();
            let text = || {
                format!(
                    "member {odd} of a new set differs; {stopped:?} have stopped, {unready:?} are not ready"
                )
            };
            return if stopped == [odd] && unready == [odd] {
                Ok(())
            } else {
                Err(Violation::new("V7-47", text()))
            };
        }
    }
    Err(fails("its members execute nothing"))
}

/// Carries the messages of one member to the others.
fn deliver(set: &mut [Member], own: usize) -> Check {
    for errand in std::mem::take(&mut set[own].errands) {
        let (to, bytes) = match errand {
            Errand::Send(to, bytes) => (to, bytes),
            Errand::Other(action)
                if matches!(*action, Action::Stop(_) | Action::Observe(Observation::Stranger(_))) =>
            {
                return Err(fails(format!("a new member comes to {action:?}")));
            }
            // The members have the same files and a perfect network, so nothing is learned or redialled.
            Errand::Other(_) => continue,
        };
        // A connection has the number of the member at its other end.
        let (only, direction) = match to {
            Destination::AllPeers => (None, Direction::Inbound),
            Destination::Peer(peer) => (node_of(peer), Direction::Inbound),
            Destination::Connection(ConnectionId(id)) => (usize::try_from(id).ok(), Direction::Outbound),
        };
        let from = Origin {
            connection: ConnectionId((FIRST_NEW_NODE + own) as u64),
            direction,
            address: address(FIRST_NEW_NODE + own),
        };
        let message = Message::decode_packet_payload(&bytes).map_err(fails)?;
        for other in (0..set.len())
            .filter(|other| *other != own && only.is_none_or(|only| only == FIRST_NEW_NODE + other))
        {
            let announcement = Announcement::find(&message, &bytes).map(Box::new);
            set[other].sockets.arrived.push(NodeEvent::Packet(from, message.clone(), announcement));
        }
    }
    Ok(())
}
