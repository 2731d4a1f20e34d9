//! The functions that write, read, or wait for a replica to become ready or to stop.

use std::ffi::c_void;
use std::io;
use std::time::Duration;

use rsl_core::replica::StopReason;
use rsl_core::replicated::{ReadError, Replicated, RequestId, WriteError, bindings};

use super::application::{Command, Foreign, INLINE_COMMAND_LEN};
use super::callback::{Inside, Opaque};
use super::caller::{Call, Done, Once, Outcome, Start};
use super::reads::ReadFunction;
use super::rsl_replica;
use super::turns::Kind;
use super::types::*;
use super::waits::{LAST_WAIT, Wait};
use crate::codes::{RSL_E_STATE, RSL_FAST_READ_STALE, rsl_status};
use crate::guard::{self, Fail};

/// The default time limit of a write.
const DEFAULT_WRITE_TIMEOUT: Duration = Duration::from_secs(30);

impl rsl_replica {
    /// Runs an asynchronous call on the thread that completes this replica's calls.
    pub(super) fn spawn<F: Future<Output: Into<Outcome>> + Send + 'static>(
        &self,
        (done, ctx): (rsl_done_fn, *mut c_void),
        call: impl FnOnce(Replicated<Foreign>) -> F,
    ) -> Result<(), Fail> {
        let done = Done::new(done, ctx)?;
        let (member, caller) = self.running(Inside::State)?;
        let call = call(member);
        caller.run(
            Kind::Write,
            Start::OnCompletionThread,
            Once::new(|| async move { call.await.into() }),
            done,
        );
        Ok(())
    }

    /// Like `spawn`, but the call can be cancelled. It is only for calls that have no side effects.
    pub(super) fn spawn_wait<F: Future<Output: Into<Outcome>> + Send + 'static>(
        &self,
        done: (rsl_done_fn, *mut c_void),
        call: impl FnOnce(Replicated<Foreign>) -> F + Send + 'static,
    ) -> Result<(), Fail> {
        self.spawn_wait_as(Kind::Read, done, call)
    }

    fn spawn_wait_as<F: Future<Output: Into<Outcome>> + Send + 'static>(
        &self,
        kind: Kind,
        (done, ctx): (rsl_done_fn, *mut c_void),
        call: impl FnOnce(Replicated<Foreign>) -> F + Send + 'static,
    ) -> Result<(), Fail> {
        let done = Done::new(done, ctx)?;
        let (member, caller) = self.running(Inside::State)?;
        let wait = Wait::open();
        let number = wait.number;
        caller.run(kind, Start::OnCompletionThread, Once::new(move || wait.run(move || call(member))), done);
        LAST_WAIT.set(number);
        Ok(())
    }
}

/// Replicates a command, and completes with its answer when this member has applied it. Without flags, the
/// call works at any member and waits through elections, and the command is applied at most once. With
/// RSL_WRITE_ONCE or RSL_WRITE_KEY the library also repeats the command while its outcome is unknown.
///
/// The library cannot tell whether the application can read the command. If apply fails for a command, every
/// member ends.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_write(
    replica: *const rsl_replica,
    write: *const rsl_write,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica), write = sized(write)] {
        // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
        let bytes = unsafe { guard::items(write.bytes, write.len) }.map_err(|fail| fail.about("bytes"))?;
        check_write_flags(write.flags)?;
        let has_flag = |flag: u32| write.flags & flag != 0;
        let done = Done::new(done, ctx)?;
        let (member, caller) = replica.running(Inside::State)?;
        let timeout = match write.timeout_ms {
            0 => DEFAULT_WRITE_TIMEOUT,
            millis => Duration::from_millis(millis.into()),
        };
        let command = copy_command(&member, bytes, write.required_version);

        if has_flag(RSL_WRITE_KEY) {
            // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
            let key = unsafe { guard::items(write.key.bytes, write.key.len) }.map_err(|fail| fail.about("key"))?;
            let mut key = bindings::key(&member, key, Duration::from_millis(write.retention_ms));
            if has_flag(RSL_WRITE_REQUEST) {
                // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
                let request = unsafe { guard::items(write.request.bytes, write.request.len) };
                let request = request.map_err(|fail| fail.about("request"))?;
                key = key.map(|key| bindings::with_request(key, request));
            }
            match (command, key) {
                (Ok(command), Ok(key)) => caller.begin(KeyedWrite { member, command, key, timeout }, done),
                (Err(error), _) | (_, Err(error)) => caller.complete_later(Kind::Write, error.into(), done),
            }
            return Ok(());
        }
        let id = RequestId { client: write.client, number: write.number };
        let id = has_flag(RSL_WRITE_ONCE).then_some(id);
        let is_at_leader = has_flag(RSL_WRITE_AT_LEADER);
        match command {
            Ok(command) => caller.begin(Write { member, command, id, is_at_leader, timeout }, done),
            Err(error) => caller.complete_later(Kind::Write, error.into(), done),
        }
        Ok(())
    })
}

/// A write without a key.
struct Write {
    member: Replicated<Foreign>,
    command: Command,
    id: Option<RequestId>,
    is_at_leader: bool,
    timeout: Duration,
}

impl Call for Write {
    async fn run(&mut self) -> Outcome {
        match (self.id, self.is_at_leader) {
            (None, false) => self.member.write_anywhere(&self.command, self.timeout).await,
            (Some(id), false) => self.member.write_once_anywhere(id, &self.command, self.timeout).await,
            (None, true) => self.member.write(&self.command).await,
            // This future is boxed because it is the largest. Otherwise every write would need room for it.
            (Some(id), true) => Box::pin(self.member.write_once(id, &self.command)).await,
        }
        .into()
    }
}

/// A write with an idempotency key.
struct KeyedWrite {
    member: Replicated<Foreign>,
    command: Command,
    key: bindings::Key,
    timeout: Duration,
}

impl Call for KeyedWrite {
    async fn run(&mut self) -> Outcome {
        bindings::write_keyed(&self.member, self.key, &self.command, self.timeout).await.into()
    }
}

fn check_write_flags(flags: u32) -> Result<(), Fail> {
    let has_flag = |flag: u32| flags & flag != 0;
    let known_flags = RSL_WRITE_ONCE | RSL_WRITE_AT_LEADER | RSL_WRITE_KEY | RSL_WRITE_REQUEST;
    if flags & !known_flags != 0 {
        return Err(Fail::argument("flags: has an unknown one"));
    }
    if has_flag(RSL_WRITE_KEY) {
        if has_flag(RSL_WRITE_ONCE) || has_flag(RSL_WRITE_AT_LEADER) {
            return Err(Fail::argument("flags: a write with a key has no number, and works at any member"));
        }
    } else if has_flag(RSL_WRITE_REQUEST) {
        return Err(Fail::argument("flags: RSL_WRITE_REQUEST needs RSL_WRITE_KEY"));
    }
    Ok(())
}

/// Copies the caller's bytes. A long command is copied only if the queue has space for it. For a short one,
/// that check would cost more than the copy.
fn copy_command(
    member: &Replicated<Foreign>,
    bytes: &[u8],
    required_version: u32,
) -> Result<Command, WriteError> {
    if bytes.len() > INLINE_COMMAND_LEN {
        bindings::admit_write(member, [bytes.len() as u64])?;
    }
    Ok(Command { bytes: smallvec::SmallVec::from(bytes), required_version })
}

/// Writes to *bytes the size limit for the commands of one rsl_replica_write_many. Each command counts as its
/// length plus 64. A caller that encodes commands can stop as soon as they exceed the limit, because the call
/// then fails with RSL_OUTCOME_INVALID.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_get_write_limit(
    replica: *const rsl_replica,
    bytes: *mut u64,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica), bytes = out(bytes)] {
        bytes.set(bindings::budget(&replica.member(Inside::State)?).largest_call());
        Ok(())
    })
}

/// Replicates several commands in order, and completes with their answers. This is cheaper than separate
/// writes. The call works only at the leader, and has no timeout. It is not atomic: after
/// RSL_OUTCOME_UNKNOWN, any prefix of the commands may be applied. required_version is the highest version
/// that any of the commands needs.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_write_many(
    replica: *const rsl_replica,
    commands: *const rsl_slice,
    count: usize,
    required_version: u32,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] {
        let done = Done::new(done, ctx)?;
        let (member, caller) = replica.running(Inside::State)?;
        let copy = |command: &rsl_slice| {
            // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
            let bytes = unsafe { guard::items(command.bytes, command.len) }.map_err(|fail| fail.about("commands"))?;
            Ok(Command { bytes: bytes.into(), required_version })
        };
        // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
        let commands = unsafe { guard::items(commands, count) }.map_err(|fail| fail.about("commands"))?;
        let commands = match bindings::admit_write(&member, commands.iter().map(|command| command.len as u64)) {
            Ok(()) => Ok(commands.iter().map(copy).collect::<Result<Vec<_>, Fail>>()?),
            Err(refusal) => Err(refusal),
        };
        let call = async move || {
            let answers = async { member.write_many(&commands?).await };
            answers.await.into()
        };
        caller.begin(Once::new(call), done);
        Ok(())
    })
}

/// Calls the callback `read` with a pointer to the application's state.
pub(super) fn call_reader(read: ReadFunction, ctx: Opaque, foreign: &Foreign) -> io::Result<()> {
    // SAFETY: the application has supplied the function and its context for this call, and the state is
    // locked for reading.
    foreign.state().map(|state| Inside::State.call(|| unsafe { read(ctx.get(), state) }))
}

/// Performs a consistent read. The read callback runs at most once, and sees every write that any member
/// acknowledged before this call. The outcome holds the position from which later commands can be streamed.
/// Both callbacks receive ctx, and run on the completion thread.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_read(
    replica: *const rsl_replica,
    read: rsl_read_fn,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] {
        let read = read.ok_or_else(|| Fail::argument("read: is NULL"))?;
        replica.begin_read(read, Done::new(done, ctx)?)
    })
}

/// Like rsl_replica_read_local, but the state includes every write that was answered more than max_age_ms
/// ago. The call contacts no other member. It returns RSL_FAST_READ_STALE if this member has no state, or has
/// not been up to date within that time. The first call with a `max_age_ms` below two seconds may fail even
/// at a healthy member.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_read_recent(
    replica: *const rsl_replica,
    max_age_ms: u32,
    read: rsl_read_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] {
        let read = read.ok_or_else(|| Fail::argument("read: is NULL"))?;
        let member = replica.member(Inside::Completion)?;
        let max_age = Duration::from_millis(max_age_ms.into());
        let result = member.read_recent(max_age, |foreign| call_reader(read, Opaque::new(ctx), foreign));
        result.map_err(refused_read)?.map_err(super::replica::failed)
    })
}

fn refused_read(error: ReadError) -> Fail {
    let status = if error == ReadError::Stale { RSL_FAST_READ_STALE } else { RSL_E_STATE };
    Fail::new(status, error.to_string())
}

/// Passes this member's current state to the callback `read`, and then returns. The state may be of any age.
/// The call returns RSL_FAST_READ_STALE if the state is missing, half applied, or known to differ from that
/// of the set. On a new directory it is missing until the member has applied an entry, or has been confirmed
/// as up to date. The call blocks while a batch is applied. No callback that receives a state may call this
/// function.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_read_local(
    replica: *const rsl_replica,
    read: rsl_read_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] {
        let read = read.ok_or_else(|| Fail::argument("read: is NULL"))?;
        let member = replica.member(Inside::Completion)?;
        let result = member.read_local(|foreign| call_reader(read, Opaque::new(ctx), foreign));
        result.map_err(refused_read)?.map_err(super::replica::failed)
    })
}

/// Completes when the set is available and this member is up to date. The only voter of a set also waits
/// until it leads, for at most `read_timeout`. The call also completes if the replica stops first.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_ready(
    replica: *const rsl_replica,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] { replica.spawn_wait((done, ctx), async |member| member.ready().await) })
}

/// Completes when the replica has ended: with RSL_OUTCOME_OK after a stop, and with RSL_OUTCOME_FAILED and
/// the reason if it cannot continue. After such a failure, a service should stop the replica and exit with an
/// error, so that the process is restarted.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_ended(
    replica: *const rsl_replica,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] {
        let released = replica.released.clone();
        let open_reads = replica.open_reads.clone();
        replica.spawn_wait_as(Kind::End, (done, ctx), async move |member| {
            let reason = member.ended().await;
            open_reads.completed().await;
            // The ending thread may not have come to this yet, and the program may start again at once.
            if let Some(released) = released {
                bindings::when_ended_by_itself(&member, move || released.unlock_store());
            }
            let why = match reason {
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
