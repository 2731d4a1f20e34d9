//! The half of a node that the loop runs: the engine, and the decisions around it.
//!
//! | file or folder | duty |
//! |---|---|
//! | `turn.rs` | takes events, runs the engine, and says when the next turn is due |
//! | `dispatcher.rs`, `effects.rs` | passes requests and finished writes to the engine, and turns its effects into actions in a safe order |
//! | `queries.rs` | answers the questions of other threads |
//! | `batch.rs` | the records of a turn, and the small files that are written with them |
//! | `log/` | the writes that are not durable yet, the messages that wait for them, and when requests go to the engine |
//! | `readiness/` | whether the set can count on this replica and on its peers |
//! | `member.rs` | calls the parts below in their order |
//! | `right_to_vote/` | the identity and the metadata of this directory, and the check of every sender's set, address, history and directory |
//! | `peers/` | the connections to the other members, their priorities, what older ones lack, and the sources of a copy |
//! | `file_watch.rs` | files that are deleted or moved while the replica runs |
//! | `service/` | digests, clocks, versions and repairs of a `Replicated` |
//! | `membership/` | the checks and the steps of a change of the members |
//! | `invariants.rs` | what holds after every turn, as the simulator and the tests check it |
//!
//! Each part owns its state. Its methods take the shared `Context`, and name the other parts that they read.
//!
//! The model of the legacy library has a small node of its own in `legacy.rs`. A driver holds either node as
//! an [`AnyNode`].

mod any;
mod batch;
mod context;
mod dispatcher;
mod effects;
mod file_watch;
mod interface;
mod invariants;
mod legacy;
mod log;
mod member;
pub(crate) mod membership;
mod peers;
mod queries;
mod readiness;
mod reports;
mod right_to_vote;
mod service;
mod turn;

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

pub use self::any::AnyNode;
pub use self::batch::{Appended, Batch, SpaceCheck, Written};
use self::context::Context;
use self::dispatcher::Dispatcher;
pub use self::interface::{Action, Environment, NodeEvent, Observation};
pub use self::legacy::{LegacyNode, OtherCore};
use self::member::Member;
pub use self::membership::{CookieMaker, Wish, WishState, check_list, edited, is_met, is_settled, named_by};
pub(crate) use self::peers::legacy_limits;
pub use self::peers::{Offer, Sources};
pub use self::right_to_vote::{MetadataWrite, could_found_second_set};
use self::service::Waits;
pub use self::service::{Order, ServiceStatus};
use crate::engine::{Command, CreditFor, DEFAULT_PRIORITY, Engine, Event, Parameters, Restart, StopReason};
use crate::shared::NodeState;
use crate::start::Started;
use crate::types::{Decree, Instant};

/// The settings of a node. The fields have the names of the service's settings.
#[derive(Clone, Debug)]
pub struct NodeSettings {
    /// The settings of the engine.
    pub engine: Parameters,
    /// If true, the set switches to protocol version 7 (pipelining) once all members support it.
    pub pipelining: bool,
    /// If true, a new set starts with protocol version 7, which supports pipelining.
    pub found_with_pipelining: bool,
    /// If true, all messages are accepted without asking the application.
    pub accept_all_messages: bool,
    /// How often the files are checked for damage. `None`: never.
    pub scrub_interval: Option<Duration>,
    /// Why the replica last stopped, if it is restarting in place.
    pub last_stop: Option<StopReason>,
    /// Where the clients of the service reach this member.
    pub client_address: Option<Bytes>,
    /// If true, the replica stops when its application's answers differ from those of a majority.
    pub stop_if_answers_differ: bool,
    /// If true, writes wait for credit. Only the simulator turns this off, to compare two runs [V7-68].
    pub uses_credit: bool,
    /// The member with the highest priority leads.
    pub lead_priority: u32,
    /// If true, the checkpoints of a `Replicated` in memory are compressed.
    pub compress: bool,
}

impl From<Parameters> for NodeSettings {
    fn from(engine: Parameters) -> NodeSettings {
        NodeSettings {
            engine,
            pipelining: false,
            found_with_pipelining: false,
            accept_all_messages: false,
            scrub_interval: None,
            last_stop: None,
            client_address: None,
            stop_if_answers_differ: false,
            uses_credit: true,
            lead_priority: DEFAULT_PRIORITY,
            compress: false,
        }
    }
}

impl NodeSettings {
    /// Returns the earliest time at which a replica that starts `now` may try to become primary [HARD-321].
    fn abstains_until(&self, now: Instant) -> Instant {
        match self.last_stop {
            Some(StopReason::Relinquished) => now + self.engine.election_delay,
            _ => now,
        }
    }
}

/// A replica that uses the engine, from its start to its stop.
///
/// A driver passes events to [`handle`](Self::handle), runs a [`turn`](Self::turn) when something has arrived
/// or the [`deadline`](Self::deadline) is reached, and performs the [actions](Action) that these calls
/// produce.
#[derive(Debug)]
pub struct ReplicaNode {
    cx: Context,
    member: Member,
    dispatcher: Dispatcher,
    waits: Waits,
    /// As last reported to the engine.
    time_in_apply: Duration,
    /// The arrival time of the oldest unhandled bookkeeping event. The event loop does not have to handle
    /// such events immediately.
    waiting_since: Option<Instant>,
    /// The engine's next deadline. It changes only when the engine runs.
    core_due_at: Option<Instant>,
    /// A buffer for received events. It is empty between iterations of the event loop, and is kept to reuse
    /// its memory.
    arrived: Vec<NodeEvent>,
    /// The values at the last check of the invariants, if there was one.
    last_checked: Option<invariants::Snapshot>,
}

impl ReplicaNode {
    /// Makes the node from the data that was read at startup. Call [`NodeState::restored`] first.
    ///
    /// # Panics
    /// If `started` lacks the contents of the identity file.
    pub fn new<J>(
        mut settings: NodeSettings,
        state: &Arc<NodeState>,
        started: &mut Started<J>,
        random: &mut dyn FnMut() -> u64,
        now: Instant,
        actions: &mut Vec<Action>,
    ) -> ReplicaNode {
        let restart = prepare(&mut settings, state, started);
        let core = Engine::open(settings.engine.clone(), restart, random(), now);
        let mut cx = Context::new(core, settings, state, started, now);
        cx.events.extend(first_event(started));
        let record = started.identity.take().expect("a start for the engine opens the identity file");
        let member = Member::new(record, &mut cx, started, random, now, actions);
        let mut node = ReplicaNode {
            core_due_at: cx.core.deadline(),
            dispatcher: Dispatcher::new(&cx.settings.engine, state, &started.files),
            cx,
            member,
            waits: Waits::default(),
            time_in_apply: Duration::ZERO,
            waiting_since: None,
            arrived: Vec::new(),
            last_checked: None,
        };
        node.hold(actions);
        node
    }
}

/// Copies values between the settings and the shared state, and returns the initial state of the consensus
/// core.
fn prepare<J>(settings: &mut NodeSettings, state: &NodeState, started: &mut Started<J>) -> Restart {
    let mut restart = Restart::from(started.recovered.clone());
    restart.votes = mem::take(&mut started.votes);
    restart.last_passed = started.last_passed.take();
    restart.progress = started.progress;
    restart.lacks_state = state.progress.lacks_state();
    settings.engine.stores_state = state.stored.is_on();
    settings.engine.is_witness = state.service.is_witness();
    // Neither a witness nor a store that has outlived its log executes the old entries again [XFER-62].
    let would_replay = !settings.engine.is_witness && state.stored.skips_through() == Decree::ZERO;
    settings.engine.begins_from_checkpoint = state.service.is_on() && would_replay;
    if settings.engine.is_witness {
        // A restart at the end of its term would take a vote from a set that has none to spare.
        settings.engine.steps_down_in_place = true;
    }
    settings.engine.credit = if !settings.uses_credit {
        CreditFor::Nothing
    } else if state.service.is_on() {
        CreditFor::Writes
    } else if settings.engine.watches_execution {
        CreditFor::AllRequests
    } else {
        CreditFor::Nothing
    };
    state.service.applied.lock().command_checksums.set_limits(settings.engine.limits);
    let own_address = settings.client_address.clone().map(|address| (settings.engine.member, address));
    state.client_addresses.lock().extend(own_address);
    restart
}

/// Returns an event that disables checkpoints if the application declined to save during the replay. They
/// stay disabled until the application allows them again [XFER-46].
fn first_event<J>(started: &Started<J>) -> Option<Event> {
    started.saving_refused.then_some(Event::Command(Command::AllowSaveState(false)))
}
