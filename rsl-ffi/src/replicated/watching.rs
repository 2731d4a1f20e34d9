//! The calls that complete when something has changed: the state, the leader or the progress of the member.

use std::ffi::{c_char, c_void};
use std::num::NonZeroUsize;
use std::time::Duration;

use rsl_core::replicated::{Position, Progress, Replicated, Stream, StreamError, bindings};

use super::application::Foreign;
use super::callback::Opaque;
use super::caller::Outcome;
use super::calls::call_reader;
use super::rsl_replica;
use super::types::*;
use crate::codes::rsl_status;
use crate::guard::Fail;

/// The maximum number of commands that one call returns from a stream.
const MAX_COMMANDS_PER_CALL: NonZeroUsize = NonZeroUsize::new(1024).unwrap();

/// Collects the next commands of a stream. `position` computes the position from which the caller continues.
async fn next_commands(
    member: &Replicated<Foreign>,
    from: Position,
    timeout_ms: u32,
    position: fn(&Stream<Foreign>) -> Position,
) -> Result<Outcome, StreamError> {
    let mut stream = member.stream(from);
    let next = bindings::next_portion(&mut stream, MAX_COMMANDS_PER_CALL);
    let commands = match tokio::time::timeout(Duration::from_millis(timeout_ms.into()), next).await {
        Ok(portion) => Some(Box::new(portion?)),
        Err(_) if bindings::is_cut_off(member) => return Err(StreamError::TimedOut),
        Err(_) => None,
    };
    Ok(Outcome { commands, position: position(&stream).into(), ..Outcome::default() })
}

/// Reads applied commands, starting at the given position. The outcome holds the commands, their answers, and
/// the next position. It holds no commands if none arrives within timeout_ms. A member buffers only recent
/// commands (see the setting `stream_memory`), and only those that it has applied since it loaded its state.
/// The outcome is RSL_OUTCOME_TIMED_OUT if the member has been out of date for read_timeout.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_next(
    replica: *const rsl_replica,
    from: *const rsl_position,
    timeout_ms: u32,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica), from = borrow(from)] {
        let from = Position::from(*from);
        replica.spawn_wait((done, ctx), async move |member| {
            next_commands(&member, from, timeout_ms, Stream::position).await
        })
    })
}

/// Streams commands like rsl_replica_next, but falls back to rsl_replica_read if the stream cannot resume.
/// That happens if the position is NULL, is no longer buffered by this member, or predates a recovery or a
/// restore. Pass the position from each outcome to the next call, at any member. The field `index` of that
/// position also identifies the set's history.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_subscribe(
    replica: *const rsl_replica,
    from_or_null: *const rsl_position,
    timeout_ms: u32,
    read: rsl_read_fn,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] {
        // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
        let from = unsafe { from_or_null.as_ref() }.map(|from| Position::from(*from));
        let read = read.ok_or_else(|| Fail::argument("read: is NULL"))?;
        let context = Opaque::new(ctx);
        replica.spawn_wait((done, ctx), async move |member| {
            if let Some(from) = from
                && bindings::has_reached(&member, from).await?
            {
                match next_commands(&member, from, timeout_ms, bindings::named_position).await {
                    Err(StreamError::FellBehind { .. }) => {}
                    result => return result.map_err(Outcome::from),
                }
            }
            let (result, stream) = member.follow(|foreign| call_reader(read, context, foreign)).await?;
            result.map_err(|error| Outcome::failure(RSL_OUTCOME_FAILED, error, true))?;
            Ok(Outcome::from(bindings::named_position(&stream)))
        })
    })
}

/// Completes when the id of the leader, as this member sees it, differs from the argument `known`. The
/// outcome names the new leader. An empty id, in the argument or in the outcome, means that there is an
/// election.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_leader_changed(
    replica: *const rsl_replica,
    known: *const c_char,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica), known = text(known)] {
        let known = Some(known.trim()).filter(|id| !id.is_empty()).map(str::parse).transpose();
        let known = known.map_err(|error| Fail::argument(format!("known: {error}")))?;
        replica.spawn_wait((done, ctx), async move |member| {
            member.leader_changed(known).await.map(|leader| Outcome { leader: leader.map(Box::new), ..Outcome::default() })
        })
    })
}

/// A member's progress, as a struct of the C ABI.
pub(super) fn progress_of(member: &Replicated<Foreign>, now: Progress) -> rsl_replica_progress {
    rsl_replica_progress {
        struct_size: u32::try_from(size_of::<rsl_replica_progress>()).unwrap_or(0),
        version: member.version(),
        is_leader: member.is_leader().into(),
        has_ended: now.has_ended.into(),
        applied: now.applied.0,
        run: now.run,
    }
}

/// Completes with the progress of this member, as soon as the progress differs from the argument `known`, or
/// the member has ended.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_progress_changed(
    replica: *const rsl_replica,
    known: *const rsl_replica_progress,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica), known = sized(known)] {
        replica.spawn_wait((done, ctx), async move |member| {
            let fields = |of: &rsl_replica_progress| (of.version, of.is_leader, of.applied, of.run);
            let mut progress = bindings::progress(&member);
            loop {
                let seen = *progress.borrow_and_update();
                let now = progress_of(&member, seen);
                let has_changed = seen.has_ended || fields(&now) != fields(&known);
                // The wait fails if the member is gone.
                if has_changed || progress.changed().await.is_err() {
                    return Outcome { progress: Some(Box::new(now)), ..Outcome::default() };
                }
            }
        })
    })
}
