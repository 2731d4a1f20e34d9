//! The events of the simulated world.
//!
//! An `End` is one run of a replica, from its start to its stop. A plain `usize` is a node, unless the
//! variant says otherwise.

use std::time::Duration;

use super::handover::Procedure;
use super::network::{Delivery, End};
use super::perform::FileTask;
use super::transfer::Piece;
use crate::plan::Step;
use rsl_core_protocol::engine::{Answer, FetchId, QuestionId};
use rsl_core_protocol::types::Instant;

/// Something that happens at a time.
#[derive(Debug)]
pub(crate) enum Event {
    Start(usize),
    Turn(End),
    /// A log write reaches the disk.
    Flushed(End),
    Deliver(Delivery),
    /// Some bytes of a long packet have moved between a replica and this node.
    Traffic(End, usize, Delivery),
    /// The execution thread has finished its step.
    Worked(End),
    /// The callback thread has delivered the notifications up to this number.
    Notified(End, u64),
    /// The save from a snapshot is done.
    SavedAside(End),
    FileTask(End, FileTask),
    /// The alarm thread wakes. The instant is the time for which it had planned that.
    Alarm(End, Instant),
    /// The write with this token is forwarded again, with this timeout.
    Retry(End, u64, Duration),
    /// A replica finds its connection to a node closed.
    Closed(End, usize),
    /// A replica has read the last bytes of this closed connection.
    ConnectionEnded(End, u64),
    /// The application answers a question of the engine.
    Answer(End, QuestionId, Answer),
    /// A learn request reaches its server.
    Serve(End, FetchId),
    /// A part of the answer to a learn request arrives.
    Piece(End, FetchId, Piece),
    TransferFails(End, FetchId),
    /// Injects the fault of the plan with this index. A node given here replaces the fault's own target.
    Fault(usize, Option<usize>),
    /// One of a node's [`Conditions`](super::Conditions) may have ended.
    Lifted(usize),
    Client,
    /// A shutdown or a transfer of the leadership, which has begun at this time, takes its next step.
    Procedure(End, Instant, Procedure),
    /// The operator ends a replica that has taken its last request.
    Drained(End),
    /// The operator gives the first member set to a replica.
    Bootstrap,
    /// The change of members with this index takes its next step.
    Change(usize),
    /// An operator requests a change of the members (a *wish*), or repeats the call with this index.
    Wish(rsl_core_protocol::wire::admin::Edit, Option<usize>),
    /// The call with this index takes its next step.
    Call(usize),
    /// The primary is killed, perhaps between two steps of a wish.
    InterruptWish,
    /// The operator puts an old directory back at this node, or undoes a restore there.
    PutBack(usize),
    /// A replica connects to a node that has started, or whose connection has ended.
    Greet(End, usize),
    /// The operator takes the next step in the incident of the plan.
    Incident,
    /// The operator repeats a step that had no effect.
    Step(Step),
    /// The next file of the snapshot with this number is copied.
    CopyFile(usize),
    /// The operator stops a removed member for good.
    Retire(usize),
    /// In a run with an operator's mistakes, the record of what each member has lost is updated.
    Review,
    /// The faults end, and the liveness phase begins.
    Heal,
    /// The liveness phase checks whether its goal is reached.
    PollLiveness,
    /// The operator restarts legacy replicas that are stuck.
    Care,
}
