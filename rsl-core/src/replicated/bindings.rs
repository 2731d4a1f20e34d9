//! Functions that the C ABI needs in addition to the public API. An application that uses the C ABI is chosen
//! at run time, and its commands are plain bytes.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::machine::Machine;
use super::state::Typed;
use super::{
    Batch, Codec, Notes, Position, Progress, ReadError, Replicable, Replicated, Settings, StartFailure,
    Stream, StreamError, WriteError,
};
use crate::metrics::Health;
use crate::node::replicated::Kind;
use crate::replica::StopReason;
use crate::replica::shared::Replicas;

pub use super::budget::Budget;
pub use super::handle::read::Confirmed;
pub use super::keys::with_request;
pub use super::named::{for_restore, for_test_set, make_store};
pub use super::stream::{EncodedCommand, Portion};
pub use crate::node::replicated::{Key, Objects, ValueCheck, note_unknown_value};
pub use crate::runtime::service_threads::{Stopwatch, service_thread, set_service_stack};
pub use crate::storage::StoreLock;

/// A function that creates an empty in-memory state.
pub type Create<A> = Arc<dyn Fn() -> A + Send + Sync>;

/// Starts a member whose state is in memory or on disk. If the state is in memory, the caller must pass
/// `create`, which creates an empty state.
///
/// # Errors
/// Like [`Replicated::start`].
pub async fn start<A: Replicable>(
    mut settings: Settings,
    first: A,
    create: Option<(Create<A>, Objects)>,
) -> Result<Replicated<A>, StartFailure> {
    let create = create.map(|(create, objects)| (Box::new(move || Typed(create())) as _, objects));
    settings.has_own_runtime = true;
    Replicated::launch(settings, move |memory| Ok(Machine::new(first, create, memory))).await
}

/// Tags the replica's diagnostic log messages with the given number. It appears in the field `log` of their
/// tracing span.
#[must_use]
pub const fn with_log(mut settings: Settings, log: u32) -> Settings {
    settings.setup.log = Some(log);
    settings
}

/// Adds a `stopwatch` that times the thread that completes the replica's calls. The health check uses it to
/// detect that this thread is stuck.
#[must_use]
pub fn with_completions(mut settings: Settings, stopwatch: Arc<Stopwatch>) -> Settings {
    settings.setup.completions = Some(stopwatch);
    settings
}

/// Returns true if the commands of `batch` can be decoded without checking for unknown fields.
#[must_use]
pub const fn is_trusted<Command, Answer>(batch: &Batch<'_, Command, Answer>) -> bool {
    batch.untyped.is_trusted()
}

/// Takes the values that decoding drops from the commands of `batch`. `None` if they need no check.
#[must_use]
pub fn value_check<Command, Answer>(batch: &Batch<'_, Command, Answer>) -> Option<ValueCheck> {
    batch.untyped.value_check()
}

/// Like [`Batch::run`], without decoding the commands.
///
/// # Errors
/// The first error that `apply` returns.
pub fn run<Command, Answer: Codec, E>(
    batch: Batch<'_, Command, Answer>,
    apply: impl FnMut(&[u8], Position) -> Result<Answer, E>,
) -> Result<Notes, E> {
    batch.run_bytes(apply)
}

/// The first half of [`Replicated::write_idempotent`], which checks and hashes the key. The key's bytes are
/// not needed afterwards.
///
/// # Errors
/// When the key or its retention is invalid.
pub fn key<A: Replicable>(
    member: &Replicated<A>,
    key: &[u8],
    retention: Duration,
) -> Result<Key, WriteError> {
    member.key(key, retention)
}

/// The second half of [`Replicated::write_idempotent`]: writes the command with the result of [`key`].
///
/// # Errors
/// Like [`Replicated::write_idempotent`].
pub fn write_keyed<A: Replicable>(
    member: &Replicated<A>,
    key: Key,
    command: &A::Command,
    timeout: Duration,
) -> impl Future<Output = Result<A::Answer, WriteError>> {
    // This is no `async fn`, whose future would hold the key twice more. So the write begins at once.
    member.forward(Kind::Keyed(key), command, timeout)
}

/// Like [`Stream::next`], but returns up to `limit` commands with their answers, and neither decodes nor
/// copies them.
///
/// # Errors
/// Like [`Stream::next`].
pub async fn next_portion<A: Replicable>(
    stream: &mut Stream<A>,
    limit: NonZeroUsize,
) -> Result<Portion, StreamError> {
    stream.next_portion(limit).await
}

/// The position from which a [subscription](Replicated::subscribe) can continue this stream.
#[must_use]
pub fn named_position<A: Replicable>(stream: &Stream<A>) -> Position {
    stream.position_with_set_hash()
}

/// Whether the member is cut off from its set. If so, a stream that has run out of commands fails with
/// [`StreamError::TimedOut`].
#[must_use]
pub fn is_cut_off<A: Replicable>(member: &Replicated<A>) -> bool {
    member.inner.machine.freshness.is_cut_off()
}

/// Returns whether the set has applied all decrees before `position`. If so, a
/// [subscription](Replicated::subscribe) can resume there, unless the position is too old.
///
/// # Errors
/// Like [`Replicated::read`].
pub async fn has_reached<A: Replicable>(
    member: &Replicated<A>,
    position: Position,
) -> Result<bool, ReadError> {
    member.has_reached(position).await
}

/// Like [`Replicated::watch`], but the member is blocked while the caller holds the guard from the receiver's
/// `borrow()`. The caller must drop that guard promptly.
#[must_use]
pub fn progress<A: Replicable>(member: &Replicated<A>) -> watch::Receiver<Progress> {
    member.progress()
}

/// The first half of [`Replicated::read`], which waits until the state is current. It calls no code of the
/// application, so any thread may begin it.
///
/// # Errors
/// Like [`Replicated::read`].
pub async fn confirm<A: Replicable>(member: &Replicated<A>) -> Result<Confirmed, ReadError> {
    member.confirm().await
}

/// The second half of [`Replicated::read`], which takes the result of [`confirm`]. It also returns a
/// position. A stream that starts there yields the commands that were applied after the read.
///
/// # Errors
/// Like [`Replicated::read`].
pub fn read<A: Replicable, R>(
    member: &Replicated<A>,
    confirmed: Confirmed,
    read: impl FnOnce(&A) -> R,
) -> impl Future<Output = Result<(R, Position), ReadError>> {
    member.read_after(Some(confirmed), |state| (read(&state.application().0), state.next_position()))
}

/// Calls `then` once the member has ended without being asked to. It has then released its member directory,
/// and changes its store no more.
pub fn when_ended_by_itself<A: Replicable>(member: &Replicated<A>, then: impl FnOnce() + Send + 'static) {
    member.inner.replica.when_ended(|reason| {
        if reason != StopReason::Unloaded {
            then();
        }
    });
}

/// Reads the application's object, even if it holds no state of the set.
pub fn read_unchecked<A: Replicable, R>(member: &Replicated<A>, read: impl FnOnce(&A) -> R) -> R {
    member.read_unchecked(read)
}

/// Checks whether the member has room for a write with commands of these lengths, before a binding copies
/// them. The write must end with the error, because the metrics have counted it.
///
/// # Errors
/// Like [`Budget::check`], or [`WriteError::Stopped`].
pub fn admit_write<A: Replicable>(
    member: &Replicated<A>,
    lengths: impl IntoIterator<Item = u64>,
) -> Result<(), WriteError> {
    member.inner.budget.check(lengths).map_err(|error| member.refusal_of_budget(error))
}

/// The memory budget for the writes of a member.
#[must_use]
pub fn budget<A: Replicable>(member: &Replicated<A>) -> &Budget {
    &member.inner.budget
}

/// The health of this member alone. Waits at most a second.
#[must_use]
pub fn health<A: Replicable>(member: &Replicated<A>) -> Health {
    Health::of(&Replicas::read_one(member.inner.replica.current_run()))
}
