//! Simulates the two threads of a process that call the application, and checks what they do.
//!
//! The *execution thread* takes one step at a time, such as executing a decree or saving a checkpoint. The
//! simulator draws a duration when a step begins, and performs the whole step when that time has passed
//! (`worked`). The *callback thread* asks the application questions, and delivers notifications to it. Each
//! call of the application is recorded as a `Call`, which `follow_calls` hands to the checks.

use std::time::Duration;

use bytes::Bytes;

use super::app::App;
use super::machine::Call;
use super::network::ProcessId;
use super::process::{CallbackTask, Process, Work};
use super::{Check, Event, SECOND_SET, World};
use crate::checks::checker::Violation;
use crate::plan::Durations;
use rsl_core_node::replicated::Objects;
use rsl_core_node::{Cookie, Due, NextVote, NodeEvent, Notification, Performed, Step};
use rsl_core_protocol::engine::{Answer, Event as EngineEvent, Question, QuestionId, SaveOutcome};
use rsl_core_protocol::types::{Decree, Instant};
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::{CheckpointReader, StoredPosition};

/// Takes the next work of a process, and checks that only one thread gets it [PROTO-136].
fn next_work(node: usize, process: &mut Process, applies_on_loop: bool) -> Result<Due, Violation> {
    let mut order = process.state.order.lock();
    let has_work = order.has_work(&process.state);
    // With `apply_on_loop`, the loop may borrow the step from the execution thread.
    let lent_step = if applies_on_loop { order.lend(&process.state) } else { None };
    process.is_lent = lent_step.is_some();
    // The execution thread may wake at any time, even while the loop runs a step. It must then find nothing
    // to do.
    match (lent_step, order.next(&process.state)) {
        (Some(step), Due::Nothing) => Ok(Due::Step(step)),
        (None, Due::Nothing) => Ok(Due::Nothing),
        (None, work) if has_work => Ok(work),
        // The thread has got work while the loop has a step, or although none was announced.
        (_, work) => Err(Violation::new("PROTO-136", format!("node {node} has {work:?} out of turn"))),
    }
}

impl World<'_> {
    /// Lets the execution thread begin its next step, and the callback thread do what it can.
    pub(crate) fn start_due_work(&mut self, pid: ProcessId) -> Check {
        let applies_on_loop = self.plan.node.applies_on_loop;
        loop {
            self.run_callbacks(pid)?;
            let Some(process) = self.process(pid) else { return Ok(()) };
            if process.work.is_some() {
                return Ok(());
            }
            match next_work(pid.node, process, applies_on_loop)? {
                // The callback thread has to deliver them before the execution thread can continue.
                Due::Notifications => continue,
                Due::Nothing | Due::End => {}
                Due::CopyState => {
                    process.work = Some(Work::Copy(Default::default()));
                    self.after(Duration::ZERO, Event::Worked(pid));
                }
                Due::Step(step) => self.begin_step(pid, step),
            }
            return Ok(());
        }
    }

    /// Draws the duration of a step. `worked` performs the step when that time has passed.
    fn begin_step(&mut self, pid: ProcessId, step: Step) {
        let is_slow = self.nodes[pid.node].conditions.slow_execution_until > self.now;
        let mut duration = match step {
            Step::Save(..) | Step::Execute { .. } if is_slow => self.rng.millis(20, 1_000),
            Step::Save(..) => self.rng.millis(0, 100),
            Step::Execute { .. } => self.rng.between(Duration::ZERO, Duration::from_millis(2)),
            _ => Duration::ZERO,
        };
        duration += self.delay_of_call();
        if matches!(step, Step::Save(..)) {
            self.counts.saves_begun += 1;
            duration += self.pause_of_save();
        }
        if let Step::Execute { vote, .. } = &step {
            duration = duration.max(self.nodes[pid.node].costs.of_vote(vote));
        }
        let now = self.now;
        let Some(process) = self.process(pid) else { return };
        process.work = Some(Work::Step(step));
        process.step_takes = duration;
        let ends_at = process.locked_until.max(now) + duration;
        process.locked_until = ends_at;
        self.at(ends_at, Event::Worked(pid));
    }

    /// Begins a read that holds the state's lock for this long, once it has the lock.
    pub(crate) fn hold_state_lock(&mut self, node: usize, lasts: Duration) {
        if let Some(process) = &mut self.nodes[node].process {
            process.locked_until = process.locked_until.max(self.now) + lasts;
        }
    }

    /// Orders a checkpoint whose save ends after this time.
    pub(crate) fn save_slowly(&mut self, node: usize, lasts: Duration) {
        self.nodes[node].conditions.hung_save_until = self.now + lasts;
        if let Some(pid) = self.pid_of(node) {
            self.give_event(pid, EngineEvent::OrderCheckpoint(self.checker.history.last_executed()));
        }
    }

    /// The extra time of a callback. Slow calls are a fault, so they end with the safety phase.
    fn delay_of_call(&mut self) -> Duration {
        if self.is_healed() || self.is_healing_overdue() {
            Duration::ZERO
        } else {
            self.plan.delay_of_call(&mut self.rng)
        }
    }

    /// How long the calls of a checkpoint stop execution. Its trial load is compared with a digest of the
    /// live state, and stops execution too if the two objects may share data [V7-59].
    fn pause_of_save(&mut self) -> Duration {
        let service = self.plan.service;
        let durations = &self.plan.durations;
        let longest = if service.stores_state {
            durations.save
        } else if service.saves_aside {
            durations.digest
        } else if service.objects == Objects::MayShare {
            durations.digest + durations.save + durations.load + durations.digest
        } else {
            durations.digest + durations.save
        };
        self.rng.most_of(longest)
    }

    /// Runs the tasks of the callback thread until one has to wait. They run in order, so a question waits
    /// for the notifications before it.
    fn run_callbacks(&mut self, pid: ProcessId) -> Check {
        while let Some(process) = self.process(pid) {
            match process.callbacks.pop_front() {
                None => break,
                Some(CallbackTask::Ask(question, ask)) => self.ask(pid, question, &ask),
                // All notifications of this task are delivered, so it is done.
                Some(CallbackTask::Notify(last)) if process.state.order.lock().is_delivered(last) => {}
                Some(waiting @ CallbackTask::Notify(_)) => {
                    // The task stays queued until all its notifications are delivered.
                    process.callbacks.push_front(waiting);
                    let has_delivered = self.deliver_notifications(pid)?;
                    if !has_delivered {
                        break;
                    }
                }
                Some(CallbackTask::Busy) => {
                    process.callbacks.push_front(CallbackTask::Busy);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Delivers the notifications that are due. A slow call keeps the callback thread busy until
    /// `end_notifications`. Returns false if there were none.
    fn deliver_notifications(&mut self, pid: ProcessId) -> Result<bool, Violation> {
        let Some(process) = self.process(pid) else { return Ok(false) };
        let Some((notifications, last_delivered)) = process.state.order.lock().take_due() else {
            return Ok(false);
        };
        process.machine.executor().deliver(notifications);

        let duration = self.delay_of_call();
        let Some(process) = self.process(pid) else { return Ok(false) };
        if duration.is_zero() {
            process.state.order.lock().delivered(last_delivered);
        } else {
            process.callbacks.push_front(CallbackTask::Busy);
            self.after(duration, Event::Notified(pid, last_delivered));
        }
        self.check_calls(pid)?;
        Ok(true)
    }

    /// The application returns from a slow notification.
    pub(crate) fn end_notifications(&mut self, pid: ProcessId, last: u64) -> Check {
        if let Some(process) = self.process(pid) {
            // This removes `CallbackTask::Busy`.
            process.callbacks.pop_front();
            process.state.order.lock().delivered(last);
        }
        self.start_due_work(pid)
    }

    fn ask(&mut self, pid: ProcessId, question: QuestionId, ask: &Question) {
        let conditions = &self.nodes[pid.node].conditions;
        let answer = match ask {
            Question::CanBecomePrimary => {
                let is_willing = conditions.unelectable_until <= self.now;
                Answer::MayLead(is_willing.then(|| Bytes::from(format!("cookie {}", pid.incarnation))))
            }
            Question::AcceptMessage { .. } => Answer::Accept(conditions.gate_closed_until <= self.now),
        };
        let pause = self.rng.millis(0, if self.is_healed() { 2 } else { 40 }) + self.delay_of_call();
        self.after(pause, Event::Answer(pid, question, answer));
    }

    /// Performs the execution thread's step, whose simulated duration has passed.
    pub(crate) fn worked(&mut self, pid: ProcessId) -> Check {
        if self.crashes_here(pid) {
            return Ok(());
        }
        match self.process(pid).and_then(|process| process.work.take()) {
            Some(Work::Step(step)) => self.perform_step(pid, step)?,
            Some(Work::Digest(held)) => self.end_digest(pid, held)?,
            Some(Work::Copy(copy)) => self.continue_copy(pid, copy)?,
            None => return Err(Violation::new("simulator", "a step ends that has not begun")),
        }
        self.start_due_work(pid)
    }

    /// Updates the clocks and faults that a node's application and disk see during the next call.
    pub(crate) fn prepare_call(&self, node: usize) {
        let machine = &self.nodes[node];
        machine.disk.set_now(self.now.since(Instant(0)));
        if let Some(process) = &machine.process {
            process.machine.now.set(process.clock.shows(self.now));
            process.machine.refuses_saves.set(machine.conditions.refuses_saves_until > self.now);
        }
    }

    /// Lets the application perform a step, and schedules the digest or the save that the step has begun.
    pub(crate) fn perform_step(&mut self, pid: ProcessId, step: Step) -> Check {
        if let Step::Save(request, head) = &step {
            if let Some(next_vote) = &request.next_vote {
                self.checker.saving(pid.node, next_vote)?;
            } else if let Some(NextVote::Known(next_vote)) = head {
                self.checker.saving(pid.node, next_vote)?;
            }
        }
        self.prepare_call(pid.node);
        let costs = self.nodes[pid.node].costs;
        let Some(process) = self.process(pid) else { return Ok(()) };
        let now = process.machine.now.get();
        if let Some(service) = process.machine.service() {
            service.clock.begin_step(costs, process.step_takes);
        }
        let performed = process.machine.executor().perform(step, &*process.files, now);
        if let Performed::Executed(requests, _) = performed {
            process.state.note_execution(now, requests, process.step_takes);
        }
        // A step that has not reached `apply` has left the clock behind.
        if let Some(service) = process.machine.service() {
            service.clock.end_step();
        }
        if process.machine.is_digesting() {
            // The step ends only with its digest, in `end_digest`.
            return self.begin_digest(pid);
        }
        process.end_step();
        if let Performed::Snapshot(snapshot) = performed {
            let unsaved_snapshot = process.snapshot.replace(snapshot);
            if unsaved_snapshot.is_some() {
                let text = format!("node {} writes two snapshots at once", pid.node);
                return Err(Violation::new("XFER-33", text));
            }
            let Durations { save, load, digest, .. } = self.plan.durations;
            let time_of_writing = self.rng.any_scale(self.plan.settings.election_delay * 3);
            let time_of_calls = self.rng.most_of(save + load + digest);
            self.after(time_of_writing.max(time_of_calls), Event::SavedAside(pid));
        }
        self.check_calls(pid)
    }

    /// The callers of a decree have their answers before its digest begins. The loop is told of the decree
    /// afterwards.
    fn begin_digest(&mut self, pid: ProcessId) -> Check {
        self.counts.digests += 1;
        let duration = self.rng.most_of(self.plan.durations.digest);
        self.after(duration, Event::Worked(pid));
        let Some(process) = self.process(pid) else { return Ok(()) };
        let waits_for_digest = |call: &Call| matches!(call, Call::Posted(EngineEvent::Executed { .. }, _));
        let (held, calls) = process.machine.take_calls().into_iter().partition(waits_for_digest);
        process.work = Some(Work::Digest(held));
        self.follow_calls(pid, calls)
    }

    /// Ends a digest. `held` are the events that have waited for it.
    pub(crate) fn end_digest(&mut self, pid: ProcessId, held: Vec<Call>) -> Check {
        self.prepare_call(pid.node);
        let Some(process) = self.process(pid) else { return Ok(()) };
        process.machine.end_digest();
        process.end_step();
        self.follow_calls(pid, held)
    }

    /// Runs the save of a snapshot on its own thread. A save that still waits for an agreed digest is
    /// continued after a pause.
    pub(crate) fn saved_aside(&mut self, pid: ProcessId) -> Check {
        self.prepare_call(pid.node);
        if let Some(process) = self.process(pid)
            && let Some(save) = process.snapshot.take()
        {
            process.snapshot = process.machine.executor().save_snapshot(*save, &*process.files);
            if process.snapshot.is_some() {
                let pause = self.rng.millis(5, 100);
                self.after(pause, Event::SavedAside(pid));
            }
        }
        self.check_calls(pid)?;
        self.start_due_work(pid)
    }

    /// Checks the node's calls to its application, and delivers the resulting events to the loop.
    pub(crate) fn check_calls(&mut self, pid: ProcessId) -> Check {
        let Some(process) = self.process(pid) else { return Ok(()) };
        let calls = process.machine.take_calls();
        self.follow_calls(pid, calls)
    }

    fn follow_calls(&mut self, pid: ProcessId, calls: Vec<Call>) -> Check {
        for call in calls {
            self.checker.called(pid.node, &call)?;
            self.watch_call(pid, &call)?;
            match call {
                Call::Loaded(_) => {}
                Call::Answered(vote, cookies, _) => self.answered(pid, &vote, &cookies)?,
                Call::Finished(vote, state) => {
                    let node = pid.node;
                    let decree = vote.decree();
                    self.counts.reconfigured += u64::from(vote.reconfiguration().is_some());
                    self.trace.note(
                        self.now,
                        &[8, node as u64, decree.0, state.map_or(0, |(_, digest)| digest[1])],
                        || format!("node {node} executes {decree}: {} requests", vote.request_count()),
                    );
                }
                Call::Notified(notification) => self.notified(pid, notification)?,
                // Only an urgent event wakes the loop.
                Call::Posted(event, is_urgent) if is_urgent => {
                    if let EngineEvent::Saved(outcome) = event {
                        self.saved(pid, outcome)?;
                    }
                    self.give_event(pid, event);
                }
                Call::Posted(event, _) => {
                    if let Some(process) = self.process(pid) {
                        process.mailbox.push(NodeEvent::Engine(event));
                    }
                }
                Call::Stop(reason) => self.ask_to_stop(pid, reason),
            }
        }
        self.watch_alarm(pid);
        self.answer_reads(pid)
    }

    /// Reports the answered requests of a vote to the checker.
    fn answered(&mut self, pid: ProcessId, vote: &Vote, cookies: &[Cookie]) -> Check {
        for (&cookie, request) in cookies.iter().zip(vote.request_slices()) {
            if cookie.is_none() {
                continue;
            }
            let Cookie(token) = cookie;
            if let Some(process) = self.process(pid)
                && let Some(last) = process.last_request
                && token > last
                && !process.machine.forwarded.contains(&token)
            {
                let text = format!("node {} executes token {token} after its last request {last}", pid.node);
                return Err(Violation::new("PROTO-99", text));
            }
            self.checker.ended_well(pid.node, token, Some(request), vote.decree())?;
        }
        Ok(())
    }

    fn notified(&mut self, pid: ProcessId, notification: Notification) -> Check {
        let node = pid.node;
        match notification {
            Notification::Abort(Cookie(token), why) => self.aborted(pid, token, why)?,
            // The checker does not follow the change of a second set.
            Notification::AbortChange(..) if self.network.addresses.set_of(node) == SECOND_SET => {}
            Notification::AbortChange(Cookie(token), _) => self.checker.aborted(node, token)?,
            Notification::Status(is_primary) => {
                self.counts.promotions += u64::from(is_primary);
                self.elected += u64::from(is_primary && !self.is_healed());
                self.trace.note(self.now, &[9, node as u64, u64::from(is_primary)], || {
                    format!("node {node} is primary: {is_primary}")
                });
                if !is_primary && self.nodes[node].conditions.exits_when_deposed_until > self.now {
                    self.at(self.now, Event::Exit(pid));
                }
            }
            // Only the primary that has proposed the change gets a cookie other than 0.
            Notification::ConfigurationChanged(Cookie(token @ 1..)) => {
                let Some(process) = self.process(pid) else { return Ok(()) };
                let decree = process.state.progress.executed();
                let number = process.state.configuration.lock().number;
                self.checker.ended_well(node, token, None, decree)?;
                self.change_is_done(token, number);
            }
            Notification::ConfigurationChanged(_)
            | Notification::PrimaryRecovered
            | Notification::StateSaved(_)
            | Notification::StateCopied(_) => {}
        }
        Ok(())
    }

    /// Verifies a new checkpoint, or checks that an injected fault explains why the save has failed.
    fn saved(&mut self, pid: ProcessId, outcome: SaveOutcome) -> Check {
        let node = pid.node;
        let may_fail = self.may_save_fail(node);
        self.trace.note(self.now, &[10, node as u64], || format!("node {node} saves: {outcome:?}"));
        match outcome {
            SaveOutcome::Done { decree, .. } => {
                self.counts.saved += 1;
                self.verify_checkpoint(pid, decree)
            }
            SaveOutcome::Failed if !may_fail => {
                Err(Violation::new("XFER-34", format!("node {node} fails to save")))
            }
            SaveOutcome::Failed | SaveOutcome::Refused => Ok(()),
        }
    }

    /// Whether an injected fault or a documented rule explains a failed save.
    fn may_save_fail(&self, node: usize) -> bool {
        let machine = &self.nodes[node];
        let has_storage_fault =
            self.disk_is_faulty(node) || machine.store.has_died() || machine.disk.has_damaged_file();
        let has_planted_bug = machine.build.flaw.is_some() || self.has_digest_failed_proof(node);
        if has_storage_fault || has_planted_bug {
            return true;
        }
        let Some(process) = &machine.process else { return false };

        let has_forked = self.history_may_fork() && process.state.differs();
        let is_build_too_old =
            process.state.failure().is_some_and(|why| why.starts_with("the set has version"));
        if has_forked || is_build_too_old {
            return true;
        }

        // A checkpoint that waits for an agreed digest is abandoned when the next one is due, or when the
        // states differ [V7-58].
        if machine.build.has_digest {
            let is_next_save_due = process.state.order.lock().stands_at_save();
            if is_next_save_due || process.node.difference().is_some() {
                return true;
            }
        }

        // The save may have been due before the application failed, or before a repair brought a later state.
        let may_need_repair = self.incident_state.is_open() || machine.has_refused_checkpoint;
        let is_obsolete =
            process.state.failure().is_some() || process.state.stored.skips_through() > Decree::ZERO;
        may_need_repair && is_obsolete
    }

    pub(crate) fn disk_is_faulty(&self, node: usize) -> bool {
        let conditions = &self.nodes[node].conditions;
        conditions.full_disk_until > self.now || conditions.broken.is_some()
    }

    /// Reads a new checkpoint, and has the checker compare it with the history.
    pub(crate) fn verify_checkpoint(&mut self, pid: ProcessId, decree: Decree) -> Check {
        self.note_new_checkpoint(pid, decree);
        let node = pid.node;
        let history_may_fork = self.history_may_fork();
        let Some(process) = self.process(pid) else { return Ok(()) };
        let mut reader = CheckpointReader::open(
            &**process.files.directory().disk(),
            &process.files.checkpoint_path(decree),
        )
        .map_err(|error| Violation::new("PROTO-24", format!("node {node} {decree}.codex: {error}")))?;
        let digest = match StoredPosition::pointer_in(&mut reader) {
            Ok(Some(_)) if history_may_fork => return Ok(()),
            // This checkpoint only points to a state on disk, so the history supplies the digest.
            Ok(Some(pointer)) => self.checker.history.state_after(pointer.decree),
            _ if reader.header().state_saved => process.machine.digest_of(&mut reader),
            // The checkpoint that records the first members holds no state [STOR-52].
            _ => Some(App::default().digest()),
        };
        self.checker.checkpoint(node, decree, &reader, digest)
    }
}
