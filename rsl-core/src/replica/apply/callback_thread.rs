//! The callback thread. It asks the application for consensus decisions, tells it of role changes, and shuts
//! the replica down.
//!
//! These calls may block, so the loop queues them as tasks for this thread. If replicas share threads, a
//! *shared worker* runs the same code, but returns instead of waiting, and is called again after a signal.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SendError, Sender, TryRecvError};

use crate::engine::{Answer, Event, Question, QuestionId, Status, StopReason};
use crate::node::{ExecutionOrder, Notification};
use crate::replica::api::{CookieSink, ReplicaHost, StateMachine};
use crate::replica::catch_up::{Copier, StateCopy};
use crate::replica::commit::LAST_WRITE_TIMEOUT;
use crate::replica::peers::Resolver;
use crate::replica::shared::{Ending, Refused, Shared};
use crate::runtime::ThreadGroup;
use crate::threads::{Signal, catch_panic};
use crate::types::Node;

/// A task for the callback thread. Tasks run in order.
#[derive(Debug)]
pub(crate) enum CallbackTask {
    /// Ask the application whether to start an election or to accept a message.
    Ask {
        question: QuestionId,
        ask: Question,
        /// For an `AcceptMessage` question, the sender of the message. It is `None` if the sender is no
        /// longer a member.
        from: Option<Node>,
    },
    /// Deliver the notifications up to this number. A notification is delivered only after all earlier
    /// decrees are executed.
    Notify(u64),
    /// Resolve the addresses of the members of a new configuration.
    Resolve,
    /// Start a copy of a checkpoint for the application [XFER-26].
    Start(StateCopy),
    /// Finish stopping the replica, now that the loop has exited. If `unloader` is set, hand this work to the
    /// caller of `unload`.
    Finish { reason: StopReason, last_status: Option<Box<Status>>, unloader: Option<Sender<Ending>> },
}

/// Submits tasks to the callback thread.
#[derive(Clone, Debug)]
pub(crate) struct CallbackTasks {
    pub(crate) sender: Sender<CallbackTask>,
    /// Wakes the worker task that replaces the callback thread when replicas share threads.
    pub(crate) signal: Arc<Signal>,
}

impl CallbackTasks {
    /// Submits a task. Gives the task back if the callback thread has ended.
    pub(crate) fn send(&self, task: CallbackTask) -> Option<CallbackTask> {
        let returned = self.sender.send(task).err().map(|SendError(task)| task);
        self.signal.notify_one();
        returned
    }

    /// Ends the replica after the loop has ended. The callback thread does the remaining work. If that thread
    /// is gone, the replica ends here.
    pub(crate) fn finish(
        &self,
        shared: &Shared,
        reason: StopReason,
        last_status: Option<Box<Status>>,
        unloader: Option<Sender<Ending>>,
    ) {
        shared.mailbox.close();
        shared.execution.change(ExecutionOrder::engine_gone);
        let undelivered = self.send(CallbackTask::Finish { reason, last_status, unloader });
        if let Some(CallbackTask::Finish { reason, last_status, .. }) = undelivered {
            shared.end(reason, last_status);
        }
    }
}

/// The threads and objects that the callback thread needs to end the replica.
#[derive(Clone, Debug, Default)]
pub(crate) struct ThreadGroups {
    /// The execution thread.
    pub(crate) execution: ThreadGroup,
    /// The threads that run fast reads.
    pub(crate) readers: ThreadGroup,
    /// The resolver thread.
    pub(crate) resolver_thread: ThreadGroup,
    /// The `Resolver` that the resolver thread runs.
    pub(crate) resolver: Arc<Resolver>,
    /// The loop's threads and the threads that the loop started.
    pub(crate) internal: ThreadGroup,
    /// The callback thread.
    pub(crate) callbacks: ThreadGroup,
}

/// Restarts a replica in place [PROTO-169].
pub(crate) trait Reload: Send {
    /// Whether a replica that ended for this reason restarts in place.
    fn wants(&self, reason: &StopReason) -> bool;

    /// Starts the replica again, after it has stopped completely. `load_state` runs on this thread.
    fn run(&self, previous_run: &Shared, reason: &StopReason);
}

/// The callback thread.
pub(crate) struct CallbackThread {
    pub(crate) shared: Arc<Shared>,
    pub(crate) machine: Arc<dyn ReplicaHost>,
    pub(crate) tasks: Receiver<CallbackTask>,
    pub(crate) groups: ThreadGroups,
    pub(crate) copier: Arc<Copier>,
    pub(crate) reload: Box<dyn Reload>,
    /// The number of the last notification that must be delivered before the next task runs, or 0 if there is
    /// none.
    pub(crate) notify_through: u64,
}

impl CallbackThread {
    /// Performs tasks, and returns true when the replica has ended. On a shared worker, returns false as soon
    /// as no task is ready. Ending the replica consumes the `CallbackThread`, which leaves `slot` empty.
    pub(crate) fn run_tasks(slot: &mut Option<CallbackThread>, has_own_thread: bool) -> bool {
        while let Some(thread) = slot {
            let are_delivered = thread.deliver_notifications();
            if !are_delivered {
                return false;
            }
            let task = match thread.tasks.try_recv() {
                Err(TryRecvError::Empty) if has_own_thread => thread.tasks.recv().ok(),
                Err(TryRecvError::Empty) => return false,
                task => task.ok(),
            };
            // The channel closes only if the replica has failed to start.
            let Some(task) = task else { break };
            match task {
                CallbackTask::Ask { question, ask, from } => thread.ask(question, &ask, from.as_ref()),
                CallbackTask::Notify(last) => thread.notify_through = last,
                CallbackTask::Resolve => thread.resolve_members(),
                CallbackTask::Start(copy) => thread.catching_panic(|| copy.start_or_report()),
                CallbackTask::Finish { reason, last_status, unloader } => {
                    let Some(thread) = slot.take() else { break };
                    thread.end(reason, last_status, unloader, has_own_thread);
                }
            }
        }
        true
    }

    fn ask(&self, question: QuestionId, ask: &Question, from: Option<&Node>) {
        self.catching_panic(|| {
            let answer = ask_application(&self.shared, self.machine.state_machine(), ask, from);
            self.shared.mailbox.event(Event::Answered { question, answer });
        });
    }

    fn resolve_members(&self) {
        self.catching_panic(|| {
            let _in_callback = self.shared.callbacks.unlocked();
            self.groups.resolver.resolve_pending(self.machine.state_machine(), &self.shared.mailbox);
        });
    }

    /// Calls the application and catches a panic, because this thread is still needed to end the replica.
    fn catching_panic(&self, call: impl FnOnce()) {
        if let Err(text) = catch_panic("rsl callbacks", call) {
            self.shared.stop(StopReason::Panicked(text));
        }
    }

    /// Delivers the notifications that must precede the next task, and returns whether all have been
    /// delivered. On a shared worker thread, returns false instead of waiting for them to become due.
    fn deliver_notifications(&mut self) -> bool {
        if self.notify_through == 0 {
            return true;
        }
        let executor = self.shared.executor(&*self.machine);
        let deliver = |notifications| self.catching_panic(|| executor.deliver(notifications));
        let are_delivered = self.shared.execution.deliver(self.notify_through, deliver);
        if are_delivered {
            self.notify_through = 0;
        }
        are_delivered
    }

    /// Runs the final callbacks, or hands them to the caller of `unload` if there is one. On a shared worker,
    /// the final callbacks move to another thread, because they wait for earlier callbacks that may need this
    /// worker.
    fn end(
        self,
        reason: StopReason,
        last_status: Option<Box<Status>>,
        unloader: Option<Sender<Ending>>,
        has_own_thread: bool,
    ) {
        let shared = Arc::clone(&self.shared);
        let callbacks = self.groups.callbacks.clone();
        let endings = Arc::clone(&shared.runtime.resources.endings);
        let finish = move || {
            if let Err(text) = catch_panic("rsl ending", || self.run_final_callbacks(reason, last_status)) {
                shared.end(StopReason::Panicked(text), None);
            }
        };
        let mut ending = Ending { callbacks, finish: Box::new(finish) };

        if let Some(unloader) = unloader {
            match unloader.send(ending) {
                Ok(()) => return,
                // The caller of `unload` has stopped waiting.
                Err(SendError(unsent)) => ending = unsent,
            }
        }
        let Ending { finish, .. } = ending;
        if has_own_thread {
            finish();
        } else if let Err(error) = endings.run(finish) {
            tracing::error!(%error, "cannot create a thread to end a replica");
        }
    }

    /// Ends the replica in the order of [PROTO-168] and [PROTO-170]: executes the remaining chosen decrees,
    /// aborts requests, aborts fast reads, and calls ShutDown. No callback follows [HARD-348].
    fn run_final_callbacks(self, reason: StopReason, last_status: Option<Box<Status>>) {
        let CallbackThread { shared, machine, groups, copier, reload, .. } = self;
        copier.end();
        shared.execution.change(ExecutionOrder::stop);
        groups.execution.join();

        // Do not wait for a hanging disk, because the application must still be notified of the shutdown.
        // Threads that are blocked on the disk keep the directory locked.
        let disk_hangs = || shared.progress.writing_for(shared.clock.now()) >= LAST_WRITE_TIMEOUT;
        if !disk_hangs() {
            shared.close_notes();
        }
        let remaining = shared.order.lock().take_last(&shared);
        shared.executor(&*machine).deliver(remaining);
        // Dropping the copier releases the directory, which may be opened again as soon as the replica has
        // ended.
        drop(copier);

        shared.reads.close();
        groups.readers.join();
        groups.resolver.stop();
        groups.resolver_thread.join();
        let in_callback = shared.callbacks.unlocked();
        for cookie in shared.reads.drain() {
            machine.notify(Notification::Abort(cookie, Refused::ShuttingDown));
        }

        let may_restart = !shared.is_unload_wanted() && shared.failure().is_none();
        if may_restart && reload.wants(&reason) {
            // A restart in place does not call ShutDown, because no callback of this replica may follow
            // ShutDown [DEC-13].
            // If the replica was still primary, the application is told of its demotion instead.
            if shared.request_queue.is_open() {
                shared.request_queue.ended();
                let is_primary = false;
                machine.notify(Notification::Status(is_primary));
            }
            groups.internal.join();
            return reload.run(&shared, &reason);
        }

        machine.shut_down();
        drop(in_callback);
        shared.request_queue.ended();
        groups.internal.join_unless(disk_hangs);
        shared.end(reason, last_status);
    }
}

/// Asks the application whether to start an election or to accept a message. The callback lock is not held.
/// Questions never overlap, because only this thread asks them [PROTO-173]. Without a `StateMachine`, the
/// answer is always yes.
fn ask_application(
    shared: &Shared,
    machine: Option<&dyn StateMachine>,
    ask: &Question,
    from: Option<&Node>,
) -> Answer {
    let _in_callback = shared.callbacks.unlocked();
    match ask {
        Question::CanBecomePrimary => {
            let mut sink = CookieSink::with_limit(shared.request_queue.max_cookie_len());
            let refusal = Answer::MayLead(None);
            let agrees = machine.is_none_or(|machine| machine.can_become_primary(&mut sink));
            if !agrees {
                return refusal;
            }
            let cookie = sink.into_bytes().inspect_err(|len| {
                tracing::error!(
                    len,
                    "the primary cookie exceeds the message size limit: this replica does not start an election \
                     [HARD-522]"
                );
            });
            let Ok(cookie) = cookie else { return refusal };
            shared.request_queue.set_cookie_len(cookie.len() as u64);
            Answer::MayLead(Some(cookie.into()))
        }
        Question::AcceptMessage { cookie, .. } => {
            let Some(from) = from else { return Answer::Accept(false) };
            Answer::Accept(machine.is_none_or(|machine| machine.accept_message_from_replica(from, cookie)))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;
    use crate::replica::testing::Recorder;
    use crate::settings::{Config, Setup};
    use crate::types::{MemberId, ProtocolVersion};

    /// The application answers consensus questions while a callback holds the exclusive lock, so they overlap
    /// execution. A single thread asks them one after another [PROTO-173].
    #[test]
    fn questions_wait_for_no_callback() {
        let node = Node {
            id: MemberId::from_number(1),
            ip: std::net::Ipv4Addr::LOCALHOST,
            rsl_port: 1,
            learn_port: 0,
            app_port: 0,
            host_name: bytes::Bytes::new(),
        };
        let config = Config::builder("unused").build().unwrap();
        let shared = Arc::new(Shared::new(&Setup::new(config, ProtocolVersion::V6, node.clone())));
        let (_executing, _in_callback) = shared.callbacks.exclusive();
        let (sender, answers) = mpsc::channel();
        let for_thread = Arc::clone(&shared);
        std::thread::spawn(move || {
            let machine = Recorder::default();
            let asked =
                Question::AcceptMessage { from: node.id, cookie: bytes::Bytes::from_static(b"refuse") };
            for (question, from) in [(Question::CanBecomePrimary, None), (asked, Some(&node))] {
                sender.send(ask_application(&for_thread, Some(&machine), &question, from)).unwrap();
            }
        });
        let answer = || answers.recv_timeout(Duration::from_secs(60));
        assert_eq!(answer(), Ok(Answer::MayLead(Some(bytes::Bytes::from_static(b"cookie")))));
        assert_eq!(answer(), Ok(Answer::Accept(false)));
    }
}
