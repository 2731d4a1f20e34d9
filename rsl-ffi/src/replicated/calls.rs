//! Writes, reads and the stream.

use std::ffi::c_void;
use std::io;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rsl_core::replica::StopReason;
use rsl_core::replicated::{Position, Replicated, RequestId, WriteError, bindings};

use super::application::{Command, Foreign, SHORT};
use super::callback::{Inside, Opaque};
use super::caller::{Done, Outcome};
use super::rsl_replica;
use super::types::*;
use crate::codes::rsl_status;
use crate::guard::{self, Fail};

/// The time limit of a write that names none.
const USUAL_TIMEOUT: Duration = Duration::from_secs(30);
/// The most commands of a stream in one outcome.
const PORTION: usize = 1024;

impl rsl_replica {
    /// Runs a call on the replica's thread.
    pub(super) fn spawn<F: Future<Output: Into<Outcome>> + Send + 'static>(
        &self,
        (done, ctx): (rsl_done_fn, *mut c_void),
        call: impl FnOnce(Replicated<Foreign>) -> F,
    ) -> Result<(), Fail> {
        let (done, (member, caller)) = (Done::new(done, ctx)?, self.running(Inside::State)?);
        let call = call(member);
        caller.spawn(|| async move { call.await.into() }, done);
        Ok(())
    }
}

/// Replicates a command, and completes with its answer when this member has applied it. Without flags it works at any member, waits
/// through elections, and is applied once at most. With RSL_WRITE_ONCE it is also repeated while its outcome is unknown.
///
/// The library cannot tell whether the application can read the command. One that apply fails at ends every member.
///
/// # Safety
/// Pointers as the rules of the header say.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_write(
    replica: *const rsl_replica,
    write: *const rsl_write,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica), write = sized(write)] {
        // SAFETY: as the caller promises.
        let bytes = unsafe { guard::items(write.bytes, write.len) }.map_err(|fail| fail.about("bytes"))?;
        if write.flags & !(RSL_WRITE_ONCE | RSL_WRITE_AT_LEADER) != 0 {
            return Err(Fail::argument("flags: has an unknown one"));
        }
        let (done, (member, caller)) = (Done::new(done, ctx)?, replica.running(Inside::State)?);
        let id = (write.flags & RSL_WRITE_ONCE != 0).then_some(RequestId { client: write.client, number: write.number });
        let (is_at_leader, required_version) = (write.flags & RSL_WRITE_AT_LEADER != 0, write.required_version);
        let timeout = if write.timeout_ms == 0 { USUAL_TIMEOUT } else { Duration::from_millis(write.timeout_ms.into()) };
        // What is too large is not even copied. For a short command the question would cost more than the copy.
        let fits = bytes.len() <= SHORT || bytes.len() as u64 <= bindings::longest_command(&member);
        let command = fits.then(|| Command { bytes: smallvec::SmallVec::from_slice(bytes), required_version });
        let call = move || async move {
            let Some(command) = &command else { return WriteError::Invalid(io::Error::other("it is too large")).into() };
            match (id, is_at_leader) {
                (None, false) => member.write_anywhere(command, timeout).await,
                (Some(id), false) => member.write_once_anywhere(id, command, timeout).await,
                (None, true) => member.write(command).await,
                // It is the largest future, whose room every write would have.
                (Some(id), true) => Box::pin(member.write_once(id, command)).await,
            }
            .into()
        };
        caller.begin(call, done);
        Ok(())
    })
}

/// Lends a state to a callback that reads it.
fn lend(
    read: unsafe extern "C" fn(*mut c_void, *const c_void),
    ctx: Opaque,
    foreign: &Foreign,
) -> io::Result<()> {
    // SAFETY: the application has given both for this call, and the state is locked for reading.
    foreign.state().map(|state| Inside::State.call(|| unsafe { read(ctx.get(), state) }))
}

/// Calls read, once at most, with a state that contains every write that was answered before this call, at any member. Then it
/// completes, with the position from which a stream continues that state. Both callbacks get ctx, on the thread of the completions.
///
/// # Safety
/// Pointers as the rules of the header say.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_read(
    replica: *const rsl_replica,
    read: rsl_read_fn,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] {
        let (read, context) = (read.ok_or_else(|| Fail::argument("read: is NULL"))?, Opaque::new(ctx));
        replica.spawn((done, ctx), async move |member| {
            let (lent, position) = bindings::read(&member, |foreign| lend(read, context, foreign)).await?;
            lent.map(|()| position).map_err(|error| Outcome::failure(RSL_OUTCOME_FAILED, error, true))
        })
    })
}

/// Calls read with the state of this member, which may be old, before it returns. It blocks while a batch is applied. No callback that
/// has a state may call it.
///
/// # Safety
/// Pointers as the rules of the header say.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_read_local(
    replica: *const rsl_replica,
    read: rsl_read_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] {
        let read = read.ok_or_else(|| Fail::argument("read: is NULL"))?;
        let (member, _) = replica.running(Inside::Completion)?;
        member.read_local(|foreign| lend(read, Opaque::new(ctx), foreign)).map_err(super::replica::failed)
    })
}

/// Completes with the next applied commands from a position on, and the position after them. After timeout_ms without a command it
/// completes with none. A member has its newest commands since it loaded its state; see the setting stream_memory.
///
/// # Safety
/// Pointers as the rules of the header say.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_next(
    replica: *const rsl_replica,
    from: *const rsl_position,
    timeout_ms: u32,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica), from = borrow(from)] {
        let (from, timeout) = (Position::from(*from), Duration::from_millis(timeout_ms.into()));
        replica.spawn((done, ctx), async move |member| {
            let (mut stream, mut commands) = (member.stream(from), Vec::new());
            commands.extend(tokio::time::timeout(timeout, stream.next()).await.ok().transpose()?);
            // A failure here comes again with the next call.
            while (1..PORTION).contains(&commands.len())
                && let Poll::Ready(Ok(more)) = std::pin::pin!(stream.next()).poll(&mut Context::from_waker(Waker::noop()))
            {
                commands.push(more);
            }
            Ok::<_, Outcome>(Outcome { commands, position: stream.position().into(), ..Outcome::default() })
        })
    })
}

/// Completes when the set works and this member is up to date, or the replica has ended.
///
/// # Safety
/// Pointers as the rules of the header say.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_ready(
    replica: *const rsl_replica,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] { replica.spawn((done, ctx), async |member| member.ready().await) })
}

/// Completes when the replica has ended: with RSL_OUTCOME_OK after a stop, and with RSL_OUTCOME_FAILED and the reason if it cannot
/// continue. A service should then stop it and exit with an error, so that it is started again.
///
/// # Safety
/// Pointers as the rules of the header say.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_ended(
    replica: *const rsl_replica,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] {
        replica.spawn((done, ctx), async |member| {
            let why = match member.ended().await {
                None | Some(StopReason::Unloaded) => return Ok(()),
                Some(StopReason::ApplicationFailed(why)) => format!("the application has failed: {why}"),
                Some(StopReason::LogFailed(why)) => format!("the log cannot be written: {why}"),
                Some(StopReason::ReloadFailed(why)) => format!("the restart in place has failed: {why}"),
                Some(StopReason::NetworkFailed(why)) => format!("the network has failed: {why}"),
                Some(StopReason::Panicked(why)) => why,
                Some(reason) => format!("the replica has to be started again: {reason:?}"),
            };
            Err(Outcome::failure(RSL_OUTCOME_FAILED, why, false))
        })
    })
}
