//! The events of the simulated world.
//!
//! A plain `usize` is a node, unless the variant says otherwise.

use std::time::Duration;

use super::handover::Procedure;
use super::network::{Delivery, ProcessId};
use super::perform::FileTask;
use super::transfer::Piece;
use crate::plan::Step;
use rsl_core_protocol::engine::{Answer, FetchId, QuestionId};
use rsl_core_protocol::types::Instant;

/// Something that happens at a time.
#[derive(Debug)]
pub(crate) enum Event {
    Start(usize),
    /// The operator runs `rsl init`.
    Init(usize),
    Turn(ProcessId),
    /// A log write reaches the disk.
    Flushed(ProcessId),
    Deliver(Delivery),
    /// Some bytes of a long packet have moved between a replica and this node.
    Traffic(ProcessId, usize, Delivery),
    /// The execution thread has finished its step.
    Worked(ProcessId),
    /// The callback thread has delivered the notifications up to this number.
    Notified(ProcessId, u64),
    /// The save from a snapshot is done.
    SavedAside(ProcessId),
    FileTask(ProcessId, FileTask),
    /// The alarm thread wakes. The instant is the time for which it had planned that.
    Alarm(ProcessId, Instant),
    /// The write with this token is forwarded again, with this timeout.
    Retry(ProcessId, u64, Duration),
    /// A replica finds its connection to a node closed.
    Closed(ProcessId, usize),
    /// A replica has read the last bytes of this closed connection.
    ConnectionEnded(ProcessId, u64),
    /// The application answers a question of the engine.
    Answer(ProcessId, QuestionId, Answer),
    /// A learn request reaches its server.
    Serve(ProcessId, FetchId),
    /// A part of the answer to a learn request arrives.
    Piece(ProcessId, FetchId, Piece),
    TransferFails(ProcessId, FetchId),
    /// Injects the fault of the plan with this index. `target` replaces the node that the fault names.
    Fault {
        index: usize,
        target: Option<usize>,
    },
    /// One of a node's [`Conditions`](super::Conditions) may have ended.
    ConditionExpires(usize),
    Client,
    /// A shutdown or a transfer of the leadership, which has begun at this time, takes its next step.
    Procedure(ProcessId, Instant, Procedure),
    /// The operator ends a replica that has taken its last request.
    KillDrainedPrimary(ProcessId),
    /// The application ends its process, because it is no longer the primary.
    Exit(ProcessId),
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
    Greet(ProcessId, usize),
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
    RestartStuckLegacyReplicas,
}
