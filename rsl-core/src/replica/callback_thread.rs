//! The callback thread: asks the application consensus questions, copies checkpoints for it, and ends the replica.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SendError, Sender, TryRecvError};

use super::callbacks::Inside;
use super::copier::{Copier, Sources};
use super::executor::abort_late;
use super::hosted_loop::ENDINGS;
use super::resolver::Resolver;
use super::shared::Shared;
use super::start::Reload;
use super::threads::{Priority, ThreadGroup, ThreadSpawner};
use super::{Cookie, CookieSink, Refused, StateMachine};
use crate::engine::{Answer, Input, Question, QuestionId, Status, StopReason};
use crate::net::learn::LearnCanceller;
use crate::threads::{Signal, catch_panic};
use crate::types::{Decree, Node};

/// A task for the callback thread. Tasks run in order.
#[derive(Debug)]
pub(super) enum CallbackTask {
    /// Ask the application.
    Ask {
        question: QuestionId,
        ask: Question,
        /// The member that an AcceptMessage question concerns, if it is still a member.
        from: Option<Node>,
    },
    /// Copy a checkpoint for the application [XFER-26].
    CopyState { cookie: Cookie, sources: Sources },
    /// End the replica after the loop has ended.
    Finish { reason: StopReason, last: Option<Box<Status>> },
}

/// Submits tasks to the callback thread.
#[derive(Clone, Debug)]
pub(super) struct CallbackTasks {
    pub(super) sender: Sender<CallbackTask>,
    /// Wakes the task of the workers that takes the place of the thread.
    pub(super) signal: Arc<Signal>,
}

impl CallbackTasks {
    /// Returns the task if the thread has ended.
    pub(super) fn send(&self, task: CallbackTask) -> Option<CallbackTask> {
        let returned = self.sender.send(task).err().map(|SendError(task)| task);
        self.signal.notify_one();
        returned
    }
}

/// The threads and objects that the callback thread needs to end the replica.
#[derive(Debug)]
pub(super) struct ThreadGroups {
    /// The execution thread.
    pub(super) execution: ThreadGroup,
    /// The threads that run fast reads.
    pub(super) readers: ThreadGroup,
    /// The resolver thread.
    pub(super) resolver: ThreadGroup,
    /// The resolver itself.
    pub(super) resolving: Arc<Resolver>,
    /// The loop's threads and the threads that the loop started.
    pub(super) native: ThreadGroup,
}

/// The running copies for the application, and the means to start one.
#[derive(Debug)]
pub(super) struct Copies {
    pub(super) spawner: Arc<dyn ThreadSpawner>,
    pub(super) copier: Arc<Copier>,
    pub(super) group: ThreadGroup,
    pub(super) cancellers: Vec<LearnCanceller>,
}

impl Copies {
    /// Starts a copy on a separate thread. If no thread can be created, the copy fails immediately.
    fn start(&mut self, machine: &Arc<dyn StateMachine>, cookie: Cookie, sources: Sources) {
        let canceller = LearnCanceller::default();
        self.cancellers.retain(|canceller| !canceller.is_cancelled());
        self.cancellers.push(canceller.clone());
        let (copier, for_thread) = (Arc::clone(&self.copier), Arc::clone(machine));
        let shared = Arc::clone(&self.copier.shared);
        let copy = move || copier.run(&*for_thread, cookie, sources, &canceller);
        let panicked = move |text| shared.stop(StopReason::Panicked(text));
        let spawned = self.group.spawn(&*self.spawner, "rsl copy", Priority::Normal, copy, panicked);
        if let Err(error) = spawned {
            tracing::error!(%error, "cannot create a thread to copy a checkpoint");
            let (_guard, _inside) = self.copier.shared.callbacks.shared();
            machine.state_copied(Decree::ZERO, None, cookie);
        }
    }

    /// Cancels all copies.
    fn end(&mut self) {
        self.cancellers.iter().for_each(LearnCanceller::cancel);
        self.group.join();
    }
}

/// The callback thread.
pub(super) struct CallbackThread {
    pub(super) shared: Arc<Shared>,
    pub(super) machine: Arc<dyn StateMachine>,
    pub(super) tasks: Receiver<CallbackTask>,
    pub(super) groups: ThreadGroups,
    pub(super) copies: Copies,
    pub(super) reload: Option<Reload>,
}

/// How a replica has ended.
struct End {
    reason: StopReason,
    last: Option<Box<Status>>,
}

impl CallbackThread {
    /// Performs tasks until the replica has ended, which returns true. If it does not wait for tasks, it returns false when
    /// there is none at the moment.
    pub(super) fn run_in(slot: &mut Option<CallbackThread>, waits: bool) -> bool {
        while let Some(thread) = slot {
            let task = match thread.tasks.try_recv() {
                Err(TryRecvError::Empty) if waits => thread.tasks.recv().ok(),
                Err(TryRecvError::Empty) => return false,
                task => task.ok(),
            };
            // Without a sender, the start of the replica has failed.
            let Some(task) = task else { break };
            if let Some(end) = thread.perform(task)
                && let Some(thread) = slot.take()
            {
                if waits { thread.finish(end) } else { thread.finish_elsewhere(end) }
            }
        }
        true
    }

    fn perform(&mut self, task: CallbackTask) -> Option<End> {
        match task {
            CallbackTask::Ask { question, ask, from } => {
                let answer = ask_application(&self.shared, &*self.machine, &ask, from.as_ref());
                self.shared.mailbox.input(Input::Answered { question, answer });
            }
            CallbackTask::CopyState { cookie, sources } => self.copies.start(&self.machine, cookie, sources),
            CallbackTask::Finish { reason, last } => return Some(End { reason, last }),
        }
        None
    }

    /// Finishes on another thread, because this one may have to run the callbacks that the end waits for.
    fn finish_elsewhere(self, end: End) {
        let shared = Arc::clone(&self.shared);
        let finish = move || {
            if let Err(text) = catch_panic("rsl callbacks", || self.finish(end)) {
                shared.end(StopReason::Panicked(text), None);
            }
        };
        if let Err(error) = ENDINGS.run(Box::new(finish)) {
            tracing::error!(%error, "cannot create a thread to end a replica");
        }
    }

    fn finish(mut self, end: End) {
        self.copies.end();
        // This releases the directory. It may be opened again as soon as the replica has ended.
        drop(self.copies);
        finish(&self.shared, &*self.machine, &self.groups, end.reason, end.last, self.reload.as_ref());
    }
}

/// Asks the application without holding the callback lock. The two questions never overlap, because only this thread
/// asks them [PROTO-173].
fn ask_application(
    shared: &Shared,
    machine: &dyn StateMachine,
    ask: &Question,
    from: Option<&Node>,
) -> Answer {
    let _inside = Inside::enter();
    match ask {
        Question::CanBecomePrimary => {
            if shared.no_candidate_until.is_some_and(|until| shared.clock.now() < until) {
                return Answer::MayLead(None);
            }
            let mut sink = CookieSink::with_limit(shared.admission.max_cookie_len());
            if !machine.can_become_primary(&mut sink) {
                return Answer::MayLead(None);
            }
            let cookie = sink.into_bytes().inspect_err(|len| {
                tracing::error!(
                    len,
                    "the primary cookie exceeds the message size limit: this replica does not start an election \
                     [HARD-522]"
                );
            });
            let Ok(cookie) = cookie else { return Answer::MayLead(None) };
            shared.admission.set_cookie_len(cookie.len() as u64);
            Answer::MayLead(Some(cookie.into()))
        }
        Question::AcceptMessage { cookie, .. } => {
            Answer::Accept(from.is_some_and(|node| machine.accept_message_from_replica(node, cookie)))
        }
    }
}

/// Ends the replica in the order of [PROTO-168] and [PROTO-170]: executes the remaining chosen decrees, aborts
/// requests, aborts fast reads, and calls ShutDown. No callback follows [HARD-348].
fn finish(
    shared: &Shared,
    machine: &dyn StateMachine,
    groups: &ThreadGroups,
    reason: StopReason,
    last: Option<Box<Status>>,
    reload: Option<&Reload>,
) {
    let late = shared.admission.shut_down();
    shared.reads.close();
    shared.execution.stop();
    groups.execution.join();
    for command in late {
        abort_late(shared, machine, command);
    }
    groups.readers.join();
    groups.resolving.stop();
    groups.resolver.join();
    let _inside = Inside::enter();
    for cookie in shared.reads.drain() {
        machine.abort_request(Refused::ShuttingDown, cookie);
    }
    if let Some(reload) = reload.filter(|reload| !shared.is_unload_wanted() && reload.wants(&reason)) {
        // ShutDown is not called here, because it is the last callback of the process's replica [DEC-13].
        if shared.admission.is_open() {
            shared.admission.ended();
            machine.notify_status(false);
        }
        groups.native.join();
        return reload.run(shared, &reason);
    }
    machine.shut_down(Refused::ShuttingDown);
    shared.admission.ended();
    groups.native.join();
    shared.end(reason, last);
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::super::testing::Recorder;
    use super::*;
    use crate::replica::{Config, Setup};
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
        let (_executing, _inside) = shared.callbacks.exclusive();
        let (sender, answers) = mpsc::channel();
        let for_thread = Arc::clone(&shared);
        std::thread::spawn(move || {
            let machine = Recorder::default();
            let asked =
                Question::AcceptMessage { from: node.id, cookie: bytes::Bytes::from_static(b"refuse") };
            for (question, from) in [(Question::CanBecomePrimary, None), (asked, Some(&node))] {
                sender.send(ask_application(&for_thread, &machine, &question, from)).unwrap();
            }
        });
        let answer = || answers.recv_timeout(Duration::from_secs(60));
        assert_eq!(answer(), Ok(Answer::MayLead(Some(bytes::Bytes::from_static(b"cookie")))));
        assert_eq!(answer(), Ok(Answer::Accept(false)));
    }
}
