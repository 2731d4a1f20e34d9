//! The mailbox through which other threads send messages to the loop and wake it.

use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use super::health::PeerHealth;
use super::reading::LoopReading;
use super::run::Located;
use crate::engine::{Absence, Event, Origin, Probe, Status, StopReason};
use crate::node::{Cookie, Order, Refused, Written};
use crate::runtime::ThreadGroup;
use crate::storage::LogWriteError;
use crate::types::{Decree, MemberId, MemberSet};
use crate::wire::Message;
use crate::wire::admin::Findings;

/// A message to the loop.
#[derive(Debug)]
pub(crate) enum LoopMessage {
    /// An event for the engine.
    Engine(Event),
    /// A request for the engine's state.
    Status(Sender<Status>),
    /// A request for the health of the peers [API-28].
    Health(Sender<Vec<PeerHealth>>),
    /// A request for the loop's part of the metrics.
    Metrics(Sender<Box<LoopReading>>),
    /// A request for the facts about this member that `rsl check` compares.
    Findings(Sender<Box<Findings>>),
    /// An operator's command for the service, and the channel for the result.
    Order(Order, Sender<Result<(), String>>),
    /// A StatusQuery on the learn port [XFER-6].
    LearnQuery {
        /// The origin of the query. Its connection number differs from that of every connection on the packet
        /// port.
        from: Origin,
        /// The query.
        message: Message,
        /// The channel for the encoded answer. If it is dropped, the query gets no answer.
        answer: Sender<Bytes>,
    },
    /// The resolver has found an address.
    Resolved(Located),
    /// The result of writing the identity file.
    Identity(std::io::Result<()>),
    /// The result of a check of the member directory.
    DirectoryChecked(Option<Box<crate::node::files::DirectoryCheck>>),
    /// Asks the loop to adopt the initial member list of a new set [PROTO-159].
    Bootstrap {
        /// The initial members of the set.
        members: Arc<MemberSet>,
        /// How long to wait for the first primary to be elected.
        timeout: Duration,
        /// The channel for the result. If it is dropped, the replica has ended.
        done: Sender<Result<(), Refused>>,
    },
    /// A request for the learn ports from which a state can be copied. The primary's port comes last.
    Sources(Sender<Vec<std::net::SocketAddr>>),
    /// Passes a proposed member list and the members' status replies to the node. The reply lists the members
    /// that would not participate, each with the reason.
    Introduce(Arc<MemberSet>, Vec<Probe>, Sender<Vec<(MemberId, Absence)>>),
    /// Asks for the messages that allow new members with empty directories to vote. The loop replies as soon
    /// as the node has these messages.
    Introductions(Sender<Vec<(MemberId, Message)>>),
    /// Asks which members must be queried before a membership change. The fields are the change, whether it
    /// is forced, and the reply channel.
    Questions(
        crate::wire::admin::Edit,
        bool,
        Sender<Result<crate::node::Change, crate::node::ChangeRefused>>,
    ),
    /// An operator requests a change of the members.
    Wish(crate::node::Wish),
    /// Asks for the target member list of the membership change in progress.
    Wanted(Sender<crate::wire::admin::Wanted>),
    /// Copy a checkpoint for the application [XFER-26].
    CopyState {
        /// The cookie that the StateCopied callback gets.
        cookie: Cookie,
        /// The channel that hands the prepared copy to the caller, who then starts it. The channel closes if
        /// the replica stops. If this is `None`, the callback thread starts the copy.
        caller: Option<Sender<StartCopy>>,
    },
    /// Pause or resume the handling of messages and timers [PROTO-171].
    Pause(bool, Sender<()>),
    /// The result of a log write: either the batches are now durable, or the write has failed.
    Logged(Result<Written, LogWriteError>),
    /// End the replica.
    Stop(StopReason),
    /// End the replica. The caller waits, and runs the last callbacks on its own thread.
    Unload(Sender<Ending>),
}

/// A function that starts the thread that copies a checkpoint.
pub(crate) type StartCopy = Box<dyn FnOnce() -> io::Result<()> + Send>;

/// The shutdown work that remains after the loop has exited.
pub(crate) struct Ending {
    /// The callback thread. Any other thread must join it before calling `finish`.
    pub(crate) callbacks: ThreadGroup,
    /// Runs the final callbacks to the application.
    pub(crate) finish: Box<dyn FnOnce() + Send>,
}

/// The inbox of the loop. Any thread may post; the loop takes all messages at the start of each iteration.
#[derive(Default)]
pub(crate) struct Mailbox {
    inbox: Mutex<Inbox>,
    /// Whether a thread has woken the loop and the loop has not run since. If so, other threads skip the
    /// system call that wakes it.
    signalled: AtomicBool,
    /// Whether the loop has promised to look at the request queue before it next sleeps. A loop on a shared
    /// thread never does.
    is_awake: AtomicBool,
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

#[derive(Debug, Default)]
struct Inbox {
    messages: Vec<LoopMessage>,
    /// Whether the loop has ended. Later messages are dropped, so that callers do not wait for an answer
    /// forever.
    closed: bool,
}

impl fmt::Debug for Mailbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mailbox").field("inbox", &self.inbox).finish_non_exhaustive()
    }
}

impl Mailbox {
    /// Sets the function that wakes the loop.
    pub(crate) fn connect(&self, wake: impl Fn() + Send + Sync + 'static) {
        assert!(self.wake.set(Box::new(wake)).is_ok(), "a mailbox has one loop");
        // Wake the loop now if messages were posted before the wake function was set.
        if self.signalled.load(Ordering::Acquire)
            && let Some(wake) = self.wake.get()
        {
            wake();
        }
    }

    /// Posts a message. It is dropped if the loop has ended.
    pub(crate) fn post(&self, message: LoopMessage) {
        let mut inbox = self.inbox.lock();
        if !inbox.closed {
            inbox.messages.push(message);
        }
        drop(inbox);
        self.wake();
    }

    /// Marks the loop as ended. Drops all present and later messages.
    pub(crate) fn close(&self) {
        let mut inbox = self.inbox.lock();
        inbox.closed = true;
        let dropped = std::mem::take(&mut inbox.messages);
        drop(inbox);
        drop(dropped);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.inbox.lock().closed
    }

    pub(crate) fn event(&self, event: Event) {
        self.post(LoopMessage::Engine(event));
    }

    /// Reports the progress of execution. A report replaces an earlier one that the loop has not read yet.
    /// The loop reads it in its next iteration, and is woken only if the report is `urgent`.
    pub(crate) fn executed(&self, decree: Decree, save_state: bool, urgent: bool) {
        let report = Event::Executed { decree, save_state };
        let mut inbox = self.inbox.lock();
        if inbox.closed {
            return;
        }
        // A report that asks for a checkpoint neither replaces another nor is replaced.
        match inbox.messages.last_mut() {
            Some(LoopMessage::Engine(last @ Event::Executed { save_state: false, .. })) if !save_state => {
                *last = report
            }
            _ => inbox.messages.push(LoopMessage::Engine(report)),
        }
        drop(inbox);
        if urgent {
            self.wake();
        }
    }

    /// Wakes the loop, unless another thread has already done so.
    pub(crate) fn wake(&self) {
        let was_signalled = self.signalled.swap(true, Ordering::AcqRel);
        if !was_signalled && let Some(wake) = self.wake.get() {
            wake();
        }
    }

    /// Wakes the loop for requests that are due, unless it is awake. Its present turn would often take them,
    /// and the wake-up would then cause a turn without work.
    pub(crate) fn wake_for_requests(&self) {
        // With the fence in `sleep`, either the loop sees the requests, or this thread sees that it sleeps.
        fence(Ordering::SeqCst);
        if !self.is_awake.load(Ordering::Relaxed) {
            self.wake();
        }
    }

    /// Runs the loop's `wait`, which must check for due requests before it blocks.
    pub(crate) fn sleep<T>(&self, wait: impl FnOnce() -> T) -> T {
        self.is_awake.store(false, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        let result = wait();
        self.is_awake.store(true, Ordering::Relaxed);
        result
    }

    /// Moves all messages into the empty list `into`, and keeps that list's memory for the next ones. A
    /// message that is posted during the call wakes the loop again.
    pub(crate) fn take_into(&self, into: &mut Vec<LoopMessage>) {
        self.signalled.store(false, Ordering::Release);
        std::mem::swap(&mut self.inbox.lock().messages, into);
    }

    #[cfg(test)]
    pub(crate) fn take(&self) -> Vec<LoopMessage> {
        let mut messages = Vec::new();
        self.take_into(&mut messages);
        messages
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::AtomicU32;

    /// Connects the mailbox to a counter of its wake-ups.
    fn count_wakes(mailbox: &Mailbox) -> Arc<AtomicU32> {
        let wakes = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&wakes);
        mailbox.connect(move || {
            counter.fetch_add(1, Ordering::Relaxed);
        });
        wakes
    }

    /// Progress reports are merged, but a decree that asks for a checkpoint is reported separately (see
    /// `Event::Executed`). One wake-up serves many messages [HARD-358].
    #[test]
    fn progress_is_coalesced_and_wake_ups_are_shared() {
        let mailbox = Mailbox::default();
        let wakes = count_wakes(&mailbox);
        for decree in 1..=5 {
            mailbox.executed(Decree(decree), decree == 3, true);
        }
        let seen: Vec<_> = mailbox
            .take()
            .into_iter()
            .map(|message| match message {
                LoopMessage::Engine(Event::Executed { decree, save_state }) => (decree.0, save_state),
                other => panic!("unexpected {other:?}"),
            })
            .collect();
        assert_eq!(seen, [(2, false), (3, true), (5, false)]);
        assert_eq!(wakes.load(Ordering::Relaxed), 1);
        mailbox.executed(Decree(6), false, false);
        assert_eq!(wakes.load(Ordering::Relaxed), 1);
        mailbox.executed(Decree(7), false, true);
        assert_eq!(wakes.load(Ordering::Relaxed), 2);
    }

    /// A request wakes only a loop that may have missed it.
    #[test]
    fn requests_wake_no_loop_that_is_awake() {
        let mailbox = Mailbox::default();
        let wakes = count_wakes(&mailbox);
        let wakes_after_request = || {
            mailbox.take();
            mailbox.wake_for_requests();
            wakes.load(Ordering::Relaxed)
        };
        assert_eq!(wakes_after_request(), 1, "a loop on a shared thread never calls `sleep`");
        assert_eq!(mailbox.sleep(wakes_after_request), 2);
        assert_eq!(wakes_after_request(), 2);
        mailbox.post(LoopMessage::Stop(StopReason::Unloaded));
        assert_eq!(wakes.load(Ordering::Relaxed), 3, "the loop looks for no message before it sleeps");
    }

    /// A message posted before the loop starts wakes it. After the end of the loop, a caller gets no answer
    /// instead of waiting forever.
    #[test]
    fn nobody_waits_for_a_loop_that_is_not_there() {
        let mailbox = Mailbox::default();
        mailbox.executed(Decree(1), false, true);
        let wakes = count_wakes(&mailbox);
        assert_eq!(wakes.load(Ordering::Relaxed), 1);
        let (early, early_answer) = std::sync::mpsc::channel();
        mailbox.post(LoopMessage::Status(early));
        mailbox.close();
        let (late, late_answer) = std::sync::mpsc::channel();
        mailbox.post(LoopMessage::Status(late));
        assert!(early_answer.recv().is_err() && late_answer.recv().is_err());
        mailbox.executed(Decree(2), false, true);
        assert!(mailbox.take().is_empty());
    }
}
