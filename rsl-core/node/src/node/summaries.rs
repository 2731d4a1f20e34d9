//! The summaries with which a member repeats its statement, and what follows from the histories that the members state.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::differences::{Decrees, Difference, Differences, Finding};
use super::{Action, Environment, ReplicaNode};
use crate::engine::{Consensus, Destination, Effect, Event, Role};
use crate::format::Subject;
use crate::types::{Decree, Instant, MemberId, MemberSet, RareBranch};
use crate::wire::{Named, Summary};

/// A summary is repeated after this time although nothing has changed, because it may have been lost.
pub(super) const REPEAT: Duration = Duration::from_secs(10);
/// Longer lists and addresses are no summaries of this release.
pub(super) const MAX_CHECKSUMS: usize = 256;
const MAX_CLIENT_ADDRESS: usize = 4096;

/// The last summary for one member.
#[derive(Clone, Copy, Debug)]
struct Sent {
    /// The process that it was for.
    incarnation: u64,
    /// The last committed decree and the held one.
    decrees: (Decree, Decree),
    at: Instant,
    /// Since when that process has sent none itself.
    silent_since: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Summaries {
    /// A member has answered, perhaps from a new process.
    pub(super) has_answer: bool,
    /// A chosen decree that the log holds durably.
    pub(super) held: Decree,
    /// The members that vote on the next decree.
    pub(super) members: Arc<MemberSet>,
    sent: BTreeMap<MemberId, Sent>,
    /// The members whose last summary has said that they may vote.
    pub(super) sound: BTreeSet<MemberId>,
    pub(super) differences: Differences,
    /// A member that works with a majority of a later configuration has committed something else in these decrees.
    pub(super) refuted: Option<Decrees>,
    /// The gravest difference in each subject, also those of the service.
    pub(super) findings: Vec<Finding>,
}

impl Summaries {
    pub(super) fn note_sign_of(&mut self, now: Instant, member: MemberId) {
        self.sent.entry(member).and_modify(|sent| sent.silent_since = now);
    }

    pub(super) fn enter(&mut self, members: &Arc<MemberSet>) {
        self.sent.retain(|member, _| members.contains(*member));
        self.sound.retain(|member| members.contains(*member));
        self.members = Arc::clone(members);
    }
}

impl<C: Consensus> ReplicaNode<C> {
    pub(super) fn take_summary(&mut self, member: MemberId, summary: Summary) {
        let (own, mut addresses) = (self.settings.engine.member, self.state.client_addresses.lock());
        addresses.retain(|known, _| {
            *known != member && (*known == own || self.summaries.members.contains(*known))
        });
        // A copy, because the address would keep the whole receive buffer.
        let address = summary.client_address.filter(|address| address.len() <= MAX_CLIENT_ADDRESS);
        addresses.extend(address.map(|address| (member, address.to_vec().into())));
        drop(addresses);
        if summary.held > Decree::ZERO {
            self.summaries.sound.insert(member)
        } else {
            self.summaries.sound.remove(&member)
        };
        if summary.wants_checkpoint > Decree::ZERO && self.core.role() == Role::Secondary {
            self.events.push(Event::SaveCheckpoint(summary.wants_checkpoint));
        }
    }

    /// Sends a summary to each process that has had none. `is_due`: also to all others, if there is news for them. A member
    /// that has not answered lately on an open connection is then asked for its status.
    pub(super) fn send_summaries(
        &mut self,
        now: Instant,
        is_due: bool,
        environment: &impl Environment,
        actions: &mut Vec<Action>,
    ) {
        let has_answer = mem::take(&mut self.summaries.has_answer);
        let Some(identity) = self.identity.as_ref().filter(|_| is_due || has_answer) else { return };
        if self.core.must_relearn() {
            self.summaries.held = Decree::ZERO;
        } else if !self.appends.are_pending()
            && !self.output.effects.iter().any(|effect| matches!(effect, Effect::Append { .. }))
        {
            // The newest record does not count: a start drops a torn one.
            self.summaries.held = self.core.passed().min(self.core.accepted().previous());
        }
        let history = self.state.history.lock();
        let decrees = (history.last(), self.summaries.held);
        let wants_checkpoint = self.presence.is_repairing().then(|| self.core.status().copy_at).flatten();
        let wants_checkpoint = wants_checkpoint.or(self.wishes.needs_checkpoint.then_some(Decree(1)));
        for link in environment.links() {
            if is_due && link.unsent == 0 && self.links.needs_probe(now, link.member) {
                self.links.expect_answer(now, link.member);
                actions.push(self.probe(link.member));
            }
            let Some(incarnation) = self.links.summarized_process(link.member).filter(|_| link.connected)
            else {
                continue;
            };
            let last = self.summaries.sent.get(&link.member).filter(|sent| sent.incarnation == incarnation);
            let silent_since = last.map_or(now, |sent| sent.silent_since);
            let is_urgent =
                wants_checkpoint.is_some() || self.summaries.differences.of(link.member).is_some();
            let has_news = |sent: &Sent| is_urgent || sent.decrees != decrees || now.since(sent.at) >= REPEAT;
            if last.is_some_and(|sent| !((is_due || wants_checkpoint.is_some()) && has_news(sent))) {
                continue;
            } else if now.since(silent_since) > 3 * REPEAT {
                self.reports.tell_no_summaries(now, link.member);
            }
            let mut summary = Summary::default();
            (summary.incarnation, summary.generation) =
                (identity.machine.announcement().incarnation, identity.generations.own());
            (summary.held, summary.statement) =
                (self.summaries.held, Some(identity.statement(&self.core, &history)));
            if identity.differs().is_none() {
                summary.checksums = history.sample();
            }
            summary.wants_checkpoint = wants_checkpoint.unwrap_or_default();
            summary.client_address =
                self.settings.client_address.clone().filter(|address| !address.is_empty());
            self.summaries.sent.insert(link.member, Sent { incarnation, decrees, at: now, silent_since });
            actions.push(Action::Send(
                Destination::Peer(link.member),
                Named::Summary(identity.header(&self.core), summary).into(),
            ));
        }
    }

    /// Compares the checksums and digests, says what differs, and stops a replica that differs from a majority.
    pub(super) fn check_differences(&mut self, now: Instant) {
        let mut findings = self.compare_service(now);
        let Some(identity) = &mut self.identity else { return };
        let Summaries { differences, members, refuted, .. } = &mut self.summaries;
        differences.compare(now, |decree| self.state.history.lock().after(decree));
        let judged = || differences.judge(now, self.settings.engine.member, members);
        let of_requests = refuted.map(Difference::Own).or_else(judged);
        findings.extend(of_requests.map(|difference| Finding::of(Subject::Requests, difference)));
        findings.sort_by_key(|finding| finding.subject);
        let cause = |finding: &Finding| match finding.difference {
            Difference::Own(decrees) if finding.stops => Some((finding.subject, decrees)),
            _ => None,
        };
        if let Some((subject, decrees)) = identity.differs() {
            // The answers still show where it began.
            findings.retain(|finding| {
                finding.subject == Subject::Answers && (!finding.stops || cause(finding).is_some())
            });
            if !findings.iter().any(|finding| finding.subject == subject) {
                findings.insert(0, Finding::of(subject, Difference::Own(decrees)));
            }
        } else if findings.iter().any(|finding| matches!(finding.difference, Difference::Refuted(_))) {
            if !self.state.differs.swap(true, Ordering::Relaxed) {
                RareBranch::Refuted.reached();
                self.events.insert(0, Event::Differs);
            }
        } else if let Some(cause) = findings.iter().find_map(cause) {
            RareBranch::StoppedForDifference.reached();
            identity.note_difference(Some(cause));
            self.state.differs.store(true, Ordering::Relaxed);
            self.events.insert(0, Event::Differs);
        }
        findings.iter().for_each(|finding| self.reports.tell_difference(now, *finding));
        self.summaries.findings = findings;
    }
}
