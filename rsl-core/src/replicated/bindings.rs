//! What the C ABI needs beyond the public calls. Its applications are chosen at run time, and their commands are bytes.

use std::sync::Arc;

use super::machine::Machine;
use super::state::Typed;
use super::{Batch, Codec, Notes, Position, ReadError, Replicable, Replicated, Settings, StartFailure};
use crate::metrics::Health;
use crate::replica::shared::Replicas;

pub use super::named::Named;
pub use crate::node::replicated::Objects;
pub use crate::runtime::service_threads::{Stopwatch, service_thread, set_service_stack};

/// Makes an empty state in memory.
pub type Create<A> = Arc<dyn Fn() -> A + Send + Sync>;

/// Starts a member with either kind of state. One in memory comes with `create`.
///
/// # Errors
/// Like [`Replicated::start`].
pub async fn start<A: Replicable>(
    settings: Settings,
    first: A,
    create: Option<(Create<A>, Objects)>,
) -> Result<Replicated<A>, StartFailure> {
    let (memory, create) = (
        settings.stream_memory,
        create.map(|(create, objects)| (Box::new(move || Typed(create())) as _, objects)),
    );
    Replicated::launch(settings, move || Machine::new(first, create, memory)).await
}

/// Marks the log entries of the replica with this number, in the field `log` of their span.
#[must_use]
pub fn with_log(settings: Settings, log: u32) -> Settings {
    settings.setup(move |setup| crate::replica::Setup { log: Some(log), ..setup })
}

/// Lets the health of the replica show when the thread that completes its calls is stuck.
#[must_use]
pub fn with_completions(settings: Settings, stopwatch: Arc<Stopwatch>) -> Settings {
    settings.setup(move |setup| crate::replica::Setup { completions: Some(Arc::clone(&stopwatch)), ..setup })
}

/// Whether the commands of a batch need no check for unknown fields.
#[must_use]
pub const fn is_trusted<Command, Answer>(batch: &Batch<'_, Command, Answer>) -> bool {
    batch.untyped.is_trusted()
}

/// Like [`Batch::run`], without decoding the commands.
///
/// # Errors
/// The first one of `apply`.
pub fn run<Command, Answer: Codec, E>(
    batch: Batch<'_, Command, Answer>,
    mut apply: impl FnMut(&[u8], Position) -> Result<Answer, E>,
) -> Result<Notes, E> {
    batch.untyped.run(|command, at| apply(command, at).map(Typed))
}

/// Like [`Replicated::read`], with the position from which a stream continues that state.
///
/// # Errors
/// The same.
pub async fn read<A: Replicable, R>(
    member: &Replicated<A>,
    read: impl FnOnce(&A) -> R,
) -> Result<(R, Position), ReadError> {
    member.read_state(|state| (read(&state.application().0), state.next_position())).await
}

/// No longer command can be written.
#[must_use]
pub fn longest_command<A: Replicable>(member: &Replicated<A>) -> u64 {
    member.0.replica.shared().admission.longest_request()
}

/// The health of this member alone. Waits at most a second.
#[must_use]
pub fn health<A: Replicable>(member: &Replicated<A>) -> Health {
    Health::of(&Replicas::read_one(member.0.replica.run()))
}
