//! Defines the thread that completes a replica's asynchronous calls, and the outcomes of those calls.

use std::ffi::{CString, c_void};
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use async_task::Runnable;
use parking_lot::Mutex;
use rsl_core::replicated::bindings::{EncodedCommand, Portion, Stopwatch, service_thread};
use rsl_core::replicated::{ChangeError, Leader, Position, ReadError, StreamError, WriteError};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{mpsc, oneshot};

use super::application::{AnswerBytes, Table, microseconds};
use super::callback::{Inside, Opaque};
use super::reads::NewestGroup;
use super::turns::{Kind, Turns};
use super::types::*;
use super::waits::LAST_WAIT;
use crate::fatal::c_text;
use crate::guard::{Fail, panic_text};

/// A handle to the thread that runs completion callbacks. Each call in flight holds a clone, and the thread
/// exits when the last clone is dropped.
#[derive(Clone)]
pub(super) struct Caller(Arc<Thread>);

struct Thread {
    runtime: Handle,
    /// The queue of calls that are ready to be polled again.
    woken: mpsc::UnboundedSender<(Kind, Runnable)>,
    stopwatch: Arc<Stopwatch>,
    newest_group: Mutex<NewestGroup>,
    /// Dropping this sender ends the thread.
    _alive: oneshot::Sender<()>,
}

/// Where a call is polled for the first time. Every later poll is on the completion thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// The completion thread then wakes only when the replica has answered.
    OnCallingThread,
    OnCompletionThread,
}

/// The completion callback of one call, and its context.
pub(super) struct Done {
    callback: unsafe extern "C" fn(*mut c_void, *const rsl_outcome),
    ctx: Opaque,
}

impl Done {
    pub(super) fn new(done: rsl_done_fn, ctx: *mut c_void) -> Result<Done, Fail> {
        // Every asynchronous call creates a `Done`, so this is the place to reset the id that `rsl_last_wait`
        // returns. A cancellable call stores its own id afterwards.
        LAST_WAIT.set(0);
        let callback = done.ok_or_else(|| Fail::argument("done: is NULL"))?;
        Ok(Done { callback, ctx: Opaque::new(ctx) })
    }

    pub(super) const fn ctx(&self) -> Opaque {
        self.ctx
    }

    /// Calls the completion callback with an `rsl_outcome` that borrows from `outcome`.
    pub(super) fn complete(self, outcome: &Outcome) {
        // An empty text gets no C string of its own, which saves an allocation in most calls.
        let to_c_string = |text: &str| if text.is_empty() { None } else { Some(c_text(text)) };
        let text_pointer = |text: &Option<CString>| text.as_deref().unwrap_or(c"").as_ptr();
        let text = to_c_string(&outcome.text);
        let leader = outcome.leader.as_ref();
        let id = leader.and_then(|leader| to_c_string(&leader.id.to_string()));
        let address = leader.and_then(|leader| to_c_string(&leader.client_address));
        let Lists { commands, answers, next_positions } = Lists::of(outcome);
        let outcome = rsl_outcome {
            answers: answers.as_ptr(),
            answer_count: answers.len(),
            next_positions: next_positions.as_ptr(),
            progress: outcome.progress.as_deref().map_or(std::ptr::null(), std::ptr::from_ref),
            code: outcome.code,
            is_not_executed: outcome.is_not_executed.into(),
            text: text_pointer(&text),
            answer: outcome.answer.0.as_ptr(),
            answer_len: outcome.answer.0.len(),
            commands: commands.as_ptr(),
            command_count: commands.len(),
            position: outcome.position,
            number: outcome.number,
            leader: text_pointer(&id),
            leader_address: text_pointer(&address),
        };
        // SAFETY: the application has supplied the function and its context for this one call. The outcome's
        // data lives until the function returns.
        Inside::Completion.call(|| unsafe { (self.callback)(self.ctx.get(), &raw const outcome) });
    }
}

/// The arrays of an `rsl_outcome`. They point into an `Outcome`.
#[derive(Default)]
struct Lists {
    commands: Vec<rsl_command>,
    answers: Vec<rsl_slice>,
    next_positions: Vec<rsl_position>,
}

impl Lists {
    fn of(outcome: &Outcome) -> Lists {
        let lend = |bytes: Option<&[u8]>| rsl_slice {
            bytes: bytes.map_or(std::ptr::null(), <[u8]>::as_ptr),
            len: bytes.map_or(0, <[u8]>::len),
        };
        let Some(portion) = &outcome.commands else {
            let answers = outcome.answers.iter().map(|answer| lend(Some(&answer.0))).collect();
            return Lists { answers, ..Lists::default() };
        };
        let count = portion.command_count();
        let mut lists = Lists {
            commands: Vec::with_capacity(count),
            answers: Vec::with_capacity(count),
            next_positions: Vec::with_capacity(count),
        };
        portion.for_each(|EncodedCommand { applied, answer, next }| {
            let rsl_slice { bytes, len } = lend(applied.command);
            let time_us = microseconds(applied.time);
            lists.commands.push(rsl_command { bytes, len, position: applied.position.into(), time_us });
            lists.answers.push(lend(answer));
            lists.next_positions.push(next.into());
        });
        lists
    }
}

/// An asynchronous call that has not begun. It stays in its task until its future has ended, so a future
/// that borrows the arguments saves a second copy of them.
pub(super) trait Call: Send + 'static {
    /// Is called once.
    fn run(&mut self) -> impl Future<Output = Outcome> + Send;
}

/// A call whose future takes over what the function has captured.
pub(super) struct Once<Function>(Option<Function>);

impl<Function> Once<Function> {
    pub(super) const fn new(function: Function) -> Self {
        Once(Some(function))
    }
}

impl<Function, F> Call for Once<Function>
where
    Function: FnOnce() -> F + Send + 'static,
    F: Future<Output = Outcome> + Send,
{
    fn run(&mut self) -> impl Future<Output = Outcome> + Send {
        self.0.take().expect("a call runs once")()
    }
}

/// Polls a call, and turns a panic into an outcome, so that even a call that panics is completed.
pub(super) fn poll<F: Future>(
    call: Pin<&mut F>,
    context: &mut Context<'_>,
) -> Poll<Result<F::Output, Outcome>> {
    catch_unwind(AssertUnwindSafe(|| call.poll(context).map(Ok))).unwrap_or_else(|payload| {
        Poll::Ready(Err(Outcome::failure(RSL_OUTCOME_UNKNOWN, panic_text(&*payload), false)))
    })
}

/// Yields once, and continues at the next poll.
pub(super) async fn yield_once() {
    let mut has_waited = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Polls the calls that are woken.
async fn run_calls(mut woken: mpsc::UnboundedReceiver<(Kind, Runnable)>, stopwatch: Arc<Stopwatch>) {
    let mut turns = Turns::new();
    let run = |call: Runnable| {
        stopwatch.time(|| {
            call.run();
        });
    };
    loop {
        if turns.is_empty() {
            let Some((kind, call)) = woken.recv().await else { return };
            turns.push(kind, call);
        }
        while let Ok((kind, call)) = woken.try_recv() {
            turns.push(kind, call);
        }
        turns.run_round(Instant::now, run);
        // Another task of this thread passes the answers to the writes. Even a short round must yield to it,
        // because a callback that repeats a refused write has the next call ready at once.
        tokio::task::yield_now().await;
    }
}

/// Starts a task. It uses `async_task`, because a tokio task cannot be polled first on the caller's thread.
fn spawn(
    woken: mpsc::UnboundedSender<(Kind, Runnable)>,
    kind: Kind,
    start: Start,
    future: impl Future<Output = ()> + Send + 'static,
) {
    // The completion thread, which receives from `woken`, outlives every call, so the send cannot fail.
    let (runnable, task) = async_task::spawn(future, move |call| drop(woken.send((kind, call))));
    task.detach();
    match start {
        Start::OnCallingThread => _ = runnable.run(),
        Start::OnCompletionThread => runnable.schedule(),
    }
}

impl Caller {
    /// Starts the thread that runs completion callbacks. The thread holds `table`, so that the application's
    /// `release` callback does not run before every call is completed.
    pub(super) fn start(table: &Arc<Table>) -> Result<Caller, Fail> {
        let failed = |error| Fail::new(RSL_E_FAILED, format!("no thread for the calls: {error}"));
        let runtime = Builder::new_current_thread().enable_time().build().map_err(failed)?;
        let (_alive, ended) = oneshot::channel();
        let (woken, calls) = mpsc::unbounded_channel();
        let stopwatch = Arc::<Stopwatch>::default();
        runtime.spawn(run_calls(calls, Arc::clone(&stopwatch)));
        let newest_group = Mutex::default();
        let caller = Caller(Arc::new(Thread {
            runtime: runtime.handle().clone(),
            woken,
            stopwatch,
            newest_group,
            _alive,
        }));
        let table = Arc::clone(table);
        let run = move || {
            drop(runtime.block_on(ended));
            drop(runtime);
            drop(table);
        };
        service_thread("rsl calls").spawn(run).map_err(failed)?;
        Ok(caller)
    }

    pub(super) fn runtime(&self) -> &Handle {
        &self.0.runtime
    }

    pub(super) fn stopwatch(&self) -> Arc<Stopwatch> {
        Arc::clone(&self.0.stopwatch)
    }

    pub(super) fn newest_group(&self) -> &Mutex<NewestGroup> {
        &self.0.newest_group
    }

    /// Runs `future`, which has to hold a `Caller`, in a task.
    pub(super) fn spawn(&self, kind: Kind, start: Start, future: impl Future<Output = ()> + Send + 'static) {
        spawn(self.0.woken.clone(), kind, start, future);
    }

    /// Runs `call` in a task, and completes it. The future is created inside the task, because moving it in
    /// would double its memory use.
    pub(super) fn run(self, kind: Kind, start: Start, mut call: impl Call, done: Done) {
        let woken = self.0.woken.clone();
        let run = async move {
            let mut polls = 0;
            let outcome = {
                let mut future = pin!(call.run());
                poll_fn(|context| {
                    polls += 1;
                    poll(future.as_mut(), context).map(|result| result.unwrap_or_else(|panicked| panicked))
                })
                .await
            };
            // The call holds a reference to the member, and the completion callback may stop that member.
            drop(call);
            // The completion callback must not run inside the exported function that started the call.
            if polls == 1 && start == Start::OnCallingThread {
                yield_once().await;
            }
            done.complete(&outcome);
            drop(self);
        };
        spawn(woken, kind, start, run);
    }

    /// Completes a call whose outcome is already known.
    pub(super) fn complete_later(self, kind: Kind, outcome: Outcome, done: Done) {
        self.run(kind, Start::OnCompletionThread, Once::new(|| std::future::ready(outcome)), done);
    }

    /// Runs a write, which calls nothing of the application but its completion callback.
    pub(super) fn begin(self, call: impl Call, done: Done) {
        self.run(Kind::Write, Start::OnCallingThread, call, done);
    }
}

/// The result of an asynchronous call. The application receives it as an [`rsl_outcome`].
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) code: i32,
    pub(super) is_not_executed: bool,
    pub(super) text: String,
    pub(super) answer: AnswerBytes,
    pub(super) commands: Option<Box<Portion>>,
    /// The answers of `rsl_replica_write_many`. Those of a stream are in `commands`.
    pub(super) answers: Vec<AnswerBytes>,
    pub(super) progress: Option<Box<rsl_replica_progress>>,
    pub(super) position: rsl_position,
    pub(super) number: u64,
    pub(super) leader: Option<Box<Leader>>,
}

impl Outcome {
    pub(super) fn failure(code: i32, why: impl ToString, is_not_executed: bool) -> Outcome {
        Outcome { code, is_not_executed, text: why.to_string(), ..Outcome::default() }
    }
}

impl From<()> for Outcome {
    fn from((): ()) -> Outcome {
        Outcome::default()
    }
}

impl From<AnswerBytes> for Outcome {
    fn from(answer: AnswerBytes) -> Outcome {
        Outcome { answer, ..Outcome::default() }
    }
}

impl From<Vec<AnswerBytes>> for Outcome {
    fn from(answers: Vec<AnswerBytes>) -> Outcome {
        Outcome { answers, ..Outcome::default() }
    }
}

impl From<Position> for Outcome {
    fn from(position: Position) -> Outcome {
        Outcome { position: position.into(), ..Outcome::default() }
    }
}

impl<T: Into<Outcome>, E: Into<Outcome>> From<Result<T, E>> for Outcome {
    fn from(result: Result<T, E>) -> Outcome {
        result.map_or_else(Into::into, Into::into)
    }
}

impl From<WriteError> for Outcome {
    fn from(error: WriteError) -> Outcome {
        let code = match error {
            WriteError::NotLeader(_) => RSL_OUTCOME_NOT_LEADER,
            WriteError::NotTaken => RSL_OUTCOME_NOT_TAKEN,
            WriteError::Busy => RSL_OUTCOME_BUSY,
            WriteError::Invalid(_) => RSL_OUTCOME_INVALID,
            WriteError::TooEarly { .. } => RSL_OUTCOME_TOO_EARLY,
            WriteError::Stopped => RSL_OUTCOME_STOPPED,
            WriteError::KeysFull => RSL_OUTCOME_KEYS_FULL,
            WriteError::Unknown(_) => RSL_OUTCOME_UNKNOWN,
            WriteError::KeyExpired => RSL_OUTCOME_KEY_EXPIRED,
            WriteError::Outdated => RSL_OUTCOME_OUTDATED,
            WriteError::OtherCommand => RSL_OUTCOME_OTHER_COMMAND,
            WriteError::MaybeOtherCommand => RSL_OUTCOME_MAYBE_OTHER_COMMAND,
            WriteError::AnswerLost => RSL_OUTCOME_ANSWER_LOST,
            WriteError::Forgotten { .. } => RSL_OUTCOME_FORGOTTEN,
            _ => RSL_OUTCOME_FAILED,
        };
        let number = if let WriteError::Forgotten { up_to, .. } = error { up_to } else { 0 };
        Outcome {
            number,
            leader: error.leader().cloned().map(Box::new),
            ..Outcome::failure(code, &error, error.is_not_executed())
        }
    }
}

impl From<ReadError> for Outcome {
    fn from(error: ReadError) -> Outcome {
        let code = if error == ReadError::TimedOut { RSL_OUTCOME_TIMED_OUT } else { RSL_OUTCOME_STOPPED };
        Outcome::failure(code, error, true)
    }
}

impl From<StreamError> for Outcome {
    fn from(error: StreamError) -> Outcome {
        match error {
            StreamError::FellBehind { oldest } => {
                Outcome { position: oldest.into(), ..Outcome::failure(RSL_OUTCOME_FELL_BEHIND, error, true) }
            }
            StreamError::TimedOut => Outcome::failure(RSL_OUTCOME_TIMED_OUT, error, true),
            _ => Outcome::failure(RSL_OUTCOME_STOPPED, error, true),
        }
    }
}

impl From<ChangeError> for Outcome {
    fn from(error: ChangeError) -> Outcome {
        match error {
            ChangeError::Write(error) => error.into(),
            // A failed change may still have had an effect. For example, an unreachable member may have been
            // added as a non-voting member.
            error => Outcome::failure(RSL_OUTCOME_FAILED, error, false),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn an_expired_key_does_not_ask_for_a_repeat() {
        let outcome = Outcome::from(WriteError::KeyExpired);
        assert_eq!((outcome.code, outcome.is_not_executed), (RSL_OUTCOME_KEY_EXPIRED, false));
    }

    #[test]
    fn a_call_that_is_ready_again_at_once_lets_the_other_tasks_run() {
        let runtime = Builder::new_current_thread().build().unwrap();
        let (woken, calls) = mpsc::unbounded_channel();
        runtime.spawn(run_calls(calls, Arc::default()));
        let count_repeats = async {
            let is_answered = Arc::new(AtomicBool::new(false));
            let answer = Arc::clone(&is_answered);
            tokio::spawn(async move { answer.store(true, Ordering::SeqCst) });
            let mut repeats = 0;
            while !is_answered.load(Ordering::SeqCst) {
                repeats += 1;
                yield_once().await;
            }
            repeats
        };
        let (call, repeats) =
            async_task::spawn(count_repeats, move |call| drop(woken.send((Kind::Write, call))));
        call.schedule();
        assert_eq!(runtime.block_on(repeats), 1);
    }
}
