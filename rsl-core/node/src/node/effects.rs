//! Turns the effects of the engine into actions, in the order that the contract of [`Effect`] requires:
//!
//! 1. The messages that need no durability leave. So a vote travels before the local log write starts [DEC-11].
//! 2. The application gets its decrees, and then the questions that must follow them.
//! 3. All records of the turn are written and synced once.
//!
//! The other messages wait in the outbox until that write has ended. All messages wait for the [marks](super::marks).

use std::mem;

use bytes::Bytes;

use super::identity::IdentityState;
use super::{Action, Observation, ReplicaNode};
use crate::batch::Batch;
use crate::engine::{Answer, Apply, Consensus, Effect, Event, FetchKind, Question, Role, StopReason};
use crate::format::Record;
use crate::types::{Configuration, Decree, Instant, MemberId};
use crate::wire::Message;

/// The work of a turn that follows its messages.
#[derive(Default)]
struct Rest {
    applies: Vec<Apply>,
    /// The application is notified of a bootstrap or a demotion before it is asked for addresses, or whether it may become primary.
    later: Vec<Action>,
    batch: Batch,
    /// The lowest decree of a vote in the batch.
    first_vote: Option<Decree>,
    clean_up: bool,
    stop: Option<StopReason>,
}

impl<C: Consensus> ReplicaNode<C> {
    pub(super) fn order_effects(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let (mut rest, mut effects) = (Rest::default(), mem::take(&mut self.output.effects));
        effects.drain(..).for_each(|effect| self.order_effect(now, effect, &mut rest, actions));
        self.output.effects = effects;
        actions.push(Action::Flush);
        self.hold_execution(actions);
        self.note_identity_mark();
        rest.batch.marks = self.marks.take_due();
        if let Some(through) = rest.batch.through {
            self.appends.submitted(through, rest.first_vote, &self.state.progress);
        }
        rest.batch.progress = self.appends.progress_for_batch(self.output.progress.take());
        if !self.output.returned.is_empty() {
            self.batch_delay.forwards_ended(now, &self.state.admission);
        }
        if !rest.applies.is_empty() {
            actions.push(Action::Apply(rest.applies));
        }
        self.give_back(actions);
        actions.append(&mut rest.later);
        if rest.clean_up {
            actions.push(Action::CleanUp);
        }
        if !rest.batch.is_empty() {
            actions.push(Action::Write { batch: rest.batch, is_urgent: self.batch_delay.overlaps() });
        }
        if let Some(reason) = rest.stop {
            actions.push(Action::Stop(reason));
        }
        self.marks.hold(actions);
    }

    fn order_effect(&mut self, now: Instant, effect: Effect, rest: &mut Rest, actions: &mut Vec<Action>) {
        match effect {
            Effect::Send { message, .. } if self.refusals.withholds(now, &message) => {}
            Effect::Send { to, message, after } => {
                self.links.sent(now, to, &message);
                if let Some((to, message)) = self.appends.outbox.submit(to, message, after) {
                    actions.push(Action::Send(to, message));
                }
            }
            Effect::Append { seq, record, new_log } => {
                match &record {
                    Record::Vote(vote) => {
                        // A linked vote may replace earlier ones.
                        let (decree, owner) = (vote.decree(), vote.ballot().member);
                        rest.first_vote = Some(rest.first_vote.map_or(decree, |first| first.min(decree)));
                        // Its own vote of the turn in which it stepped down does not make it the primary again.
                        let leads = owner != self.settings.engine.member || self.core.role() == Role::Primary;
                        self.hint_primary(if leads { owner } else { MemberId::EMPTY }, actions);
                    }
                    // The next configuration starts without a primary [PROTO-126].
                    Record::Decision(_) => self.hint_primary(MemberId::EMPTY, actions),
                    Record::Prepare(_) => {}
                }
                rest.batch.through = Some(seq);
                rest.batch.records.push((record, new_log));
            }
            Effect::Disconnect(connection) => actions.push(Action::Disconnect(connection)),
            Effect::Peers(configuration) => {
                self.enter(now, configuration, actions);
                rest.later.push(Action::Resolve);
            }
            Effect::PersistMembers(request) => {
                self.is_persisting = true;
                rest.batch.members = Some(Box::new(request));
            }
            Effect::BootstrapEnded { token, result } => actions.push(Action::BootstrapEnded(token, result)),
            Effect::Ask { question, ask: Question::CanBecomePrimary } => {
                // Without its identity it would give the set a new one, and it has lost the record of its list too [V7-45].
                let is_adrift =
                    |own: &IdentityState| own.is_adrift(&self.core) && !own.machine.is_set_nameless();
                let abstains = now < self.abstains_until || self.identity.as_ref().is_some_and(is_adrift);
                if abstains || self.state.progress.lacks_state() {
                    let cookie = self.agreed_skip().filter(|_| !abstains).map(|_| Bytes::new());
                    self.events.push(Event::Answered { question, answer: Answer::MayLead(cookie) });
                } else {
                    rest.later.push(Action::Ask(question, Question::CanBecomePrimary));
                }
            }
            Effect::Ask { question, ask } => actions.push(Action::Ask(question, ask)),
            Effect::Apply(mut apply) => {
                if self.leads_without_state(&mut apply) {
                    return;
                } else if let Apply::Execute { vote, tokens, .. } = &apply {
                    if !tokens.is_empty() {
                        self.batch_delay.forwards_ended(now, &self.state.admission);
                    }
                    self.read_ahead(vote);
                    self.state.progress.set_passed(vote.decree());
                    self.state.history.lock().add(vote);
                    vote.reconfiguration()
                        .iter()
                        .for_each(|members| self.summaries.differences.enter(members));
                } else if let (Apply::Save(request), Some(identity)) = (&apply, &mut self.identity) {
                    identity.prepare_save(request.at);
                }
                rest.applies.push(apply);
            }
            Effect::Fetch { fetch, mut from, mut request, mut kind } => {
                if let (Message::FetchCheckpoint(header), FetchKind::Checkpoint { decree, size, .. }) =
                    (&mut request, &mut kind)
                    && self.identity.is_some()
                {
                    // A primary copies only to have a checkpoint.
                    let after = (self.core.role() != Role::Primary).then(|| self.core.accepted());
                    (from, *size) = self.files.resume(header, from, *size, after);
                    *decree = header.decree;
                }
                if let Message::FetchVotes(header) | Message::FetchCheckpoint(header) = &mut request {
                    header.checksum = self.state.fingerprint();
                }
                match (&mut request, &mut self.identity) {
                    (Message::FetchVotes(header), _) if header.checksum != 0 => {
                        header.payload = self.state.history.lock().proof(header.decree);
                    }
                    (Message::FetchCheckpoint(header), Some(identity)) => {
                        identity.copying = self.summaries.differences.reaching(header.decree);
                    }
                    _ => {}
                }
                actions.push(Action::Fetch(fetch, from, Box::new(request), kind))
            }
            Effect::CancelFetch(fetch) => actions.push(Action::CancelFetch(fetch)),
            Effect::CleanUp { serve_from } => {
                self.files.index().trim(serve_from);
                let checkpoint = self.files.current_checkpoint().unwrap_or_default();
                self.state
                    .history
                    .lock()
                    .trim(serve_from.min(checkpoint).min(self.state.progress.finished()));
                rest.clean_up = true;
            }
            // Batches are written in order, and this number is written after the records of its batch. Therefore
            // `after` needs no check.
            Effect::PersistDefunct { through, after: _ } => rest.batch.defunct = Some(through),
            Effect::Voted { decree: _, took } => {
                self.batch_delay.voted(now, took, &self.state.admission);
                actions.push(Action::Observe(Observation::Voted(took)));
            }
            Effect::Report(report) => {
                self.reports.tell(now, &report);
                actions.push(Action::Observe(Observation::Report(report)));
            }
            Effect::Stop(reason) => rest.stop = Some(reason),
        }
    }

    /// Ends the forwarded requests that have no answer.
    pub(super) fn give_back(&mut self, actions: &mut Vec<Action>) {
        if !self.output.returned.is_empty() {
            let writes = mem::take(&mut self.output.returned);
            let bytes = writes.iter().map(|(write, _)| write.payload.len() as u64).sum();
            self.state.admission.release(writes.len() as u64, bytes);
            actions.push(Action::GiveBack(writes));
        }
    }

    pub(super) fn hint_primary(&mut self, primary: MemberId, actions: &mut Vec<Action>) {
        if self.primary.replace(primary) != Some(primary) {
            actions.push(Action::Observe(Observation::Primary(primary)));
        }
    }

    fn enter(&mut self, now: Instant, configuration: Configuration, actions: &mut Vec<Action>) {
        // The model of a legacy replica does not watch its connections.
        if let Some(identity) = &mut self.identity {
            identity.enter(&self.core, &configuration, actions);
            self.summaries.enter(&configuration.members);
            self.wishes.enter(now, &configuration.members);
            self.service.has_news = true;
            self.links.enter(&configuration, self.settings.engine.member);
            self.agree_on_limit(now);
        }
        actions.push(Action::Peers(configuration));
        // The owner of the newest ballot may have become a member, or may have left the set [PROTO-126].
        self.primary = None;
        self.hint_primary(self.core.status().current_primary.unwrap_or(MemberId::EMPTY), actions);
        self.wants_links = true;
    }
}
