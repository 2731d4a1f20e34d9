//! The half of a node that the loop runs: the engine, and the decisions around it.
//!
//! | file or folder | duty |
//! |---|---|
//! | `turn.rs` | takes events, runs the engine, and says when the next turn is due |
//! | `effects.rs` | turns the effects of the engine into actions, in a safe order |
//! | `queries.rs` | answers the questions of other threads |
//! | `log/` | the writes that are not durable yet, the messages that wait for them, and when requests go to the engine |
//! | `readiness/` | whether the set can count on this replica and on its peers |
//! | `duties.rs`, `member.rs` | calls the parts below, which a legacy replica lacks |
//! | `right_to_vote/` | the identity and the marks of this directory, and the check of every sender's set, address, history and directory |
//! | `peers/` | the connections to the other members, their releases, and the sources of a copy |
//! | `file_watch.rs` | files that are deleted or moved while the replica runs |
//! | `service/` | digests, clocks, versions and repairs of a `Replicated` |
//! | `wishes/` | the steps to the members that an operator wants |
//!
//! Each part owns its state. Its methods take the shared `Context`, and name the other parts that they read.

mod context;
mod duties;
mod effects;
mod file_watch;
mod interface;
mod log;
mod member;
mod peers;
mod queries;
mod readiness;
mod reports;
pub(crate) mod right_to_vote;
mod service;
mod turn;
mod wishes;

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use self::context::Context;
use self::duties::{Duties, LegacyDuties};
pub use self::interface::{Action, Environment, NodeEvent, Observation};
use self::log::{Appends, BatchDelay};
use self::member::Member;
pub use self::peers::{Offer, Sources};
pub use self::right_to_vote::Mark;
pub use self::service::{Order, ServiceStatus};
pub use self::wishes::{CookieMaker, Wish, WishState, check_list, edited, is_met, is_same_place, named_by};
use crate::engine::{Command, Consensus, Event, Output, Parameters, Restart, StopReason};
use crate::shared::NodeState;
use crate::start::Started;
use crate::types::{Decree, Instant, MemberId};

/// The settings of a node. The fields have the names of the service's settings.
#[derive(Clone, Debug)]
pub struct NodeSettings {
    /// The settings of the engine.
    pub engine: Parameters,
    /// The set switches to version 7 when all members know it.
    pub pipelining: bool,
    /// A new set begins in version 7.
    pub found_with_pipelining: bool,
    /// The application is not asked whether it accepts a message.
    pub accept_all_messages: bool,
    /// How often the files are checked for damage. `None`: never.
    pub scrub_interval: Option<Duration>,
    /// Why the last run has ended, if the replica restarts in place.
    pub last_stop: Option<StopReason>,
    /// Where the clients of the service reach this member.
    pub client_address: Option<Bytes>,
    /// A replica stops when its application has given other answers than those of a majority.
    pub stop_if_answers_differ: bool,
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
        }
    }
}

/// One run of a replica around a consensus core `C`. Services always use the engine as the core.
///
/// A driver passes events to [`handle`](Self::handle), runs a [`turn`](Self::turn) when something has arrived or the
/// [`deadline`](Self::deadline) is reached, and performs the [actions](Action) of both.
#[derive(Debug)]
pub struct ReplicaNode<C> {
    cx: Context<C>,
    duties: Box<dyn Duties<C>>,
    appends: Appends,
    batch_delay: BatchDelay,
    /// The first decree that the logs serve, as last reported to the engine.
    serves_from: Option<Decree>,
    /// Since when bookkeeping events have waited for a turn.
    waiting_since: Option<Instant>,
    /// The deadline of the engine. It changes only in the engine's turns.
    core_due_at: Option<Instant>,
    /// Buffers that are empty between turns, and are kept to reuse their memory.
    arrived: Vec<NodeEvent>,
    output: Output,
    /// The primary, as last reported to the driver. `None` before the first report.
    primary: Option<MemberId>,
    /// The first member set is being written. Until it is durable, the engine would refuse votes, and the replica would then have to copy a
    /// checkpoint. So messages wait in their sockets.
    is_persisting: bool,
}

impl<C: Consensus> ReplicaNode<C> {
    /// Makes the node from what a start has found, after [`NodeState::restored`]. `open` is [`Consensus::open`].
    pub fn new<J>(
        open: impl FnOnce(Parameters, Restart, u64, Instant) -> C,
        mut settings: NodeSettings,
        state: &Arc<NodeState>,
        started: &mut Started<J>,
        random: &mut dyn FnMut() -> u64,
        now: Instant,
        actions: &mut Vec<Action>,
    ) -> ReplicaNode<C> {
        let mut restart = Restart::from(started.recovered.clone());
        (restart.votes, restart.progress) = (mem::take(&mut started.votes), started.progress);
        restart.lacks_state = state.progress.lacks_state();
        settings.engine.stores_state = state.stored.is_on();
        state.service.applied.lock().trail.set_limits(settings.engine.limits);
        let core = open(settings.engine.clone(), restart, random(), now);
        let mut cx = Context::new(core, settings, state, started, now);
        // If the application declined to save during the replay, saving stays off until it allows it again [XFER-46].
        cx.events.extend(started.saving_refused.then_some(Event::Command(Command::AllowSaveState(false))));
        let duties: Box<dyn Duties<C>> = match started.identity.take() {
            Some(record) => Box::new(Member::new(record, &mut cx, started, random, now, actions)),
            None => Box::new(LegacyDuties),
        };
        let mut node = ReplicaNode {
            core_due_at: cx.core.deadline(),
            appends: Appends::new(cx.settings.engine.limits),
            cx,
            duties,
            batch_delay: BatchDelay::default(),
            serves_from: None,
            waiting_since: None,
            arrived: Vec::new(),
            output: Output::default(),
            primary: None,
            is_persisting: false,
        };
        node.hold(actions);
        node
    }
}
