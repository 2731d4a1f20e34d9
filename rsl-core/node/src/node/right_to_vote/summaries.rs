//! Sends the periodic summaries of this member's configuration and history, and compares the histories that
//! the members report.
//!
//! A `Summary` says how far the sender's log is durable, and carries checksums of its committed entries. From
//! the former, the others can later tell that the sender has lost data (`generations.rs`). From the latter,
//! they can tell that its history differs from theirs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::identity::IdentityState;
use crate::engine::{Destination, Engine, Event, Role};
use crate::format::Subject;
use crate::node::Action;
use crate::node::context::{Context, Turn};
use crate::node::peers::{AnnouncedSettings, Links, probe};
use crate::state_check::{Decrees, Difference, Differences, Finding, cause_to_stop};
use crate::types::{Decree, Instant, MemberId, MemberSet, RareBranch};
use crate::wire::{Named, Summary};

/// A `Summary` message is resent after this time even if nothing has changed, because the previous one may
/// have been lost.
pub(crate) const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
/// The operator is told about a connected member that has sent no summary for this long.
const MAX_SILENCE: Duration = REPEAT_INTERVAL.saturating_mul(3);
/// The maximum number of checksums in a received summary. This release never sends more.
pub(crate) const MAX_CHECKSUMS: usize = 256;
/// The maximum length of the client address in a received summary. This release never sends a longer address.
const MAX_CLIENT_ADDRESS: usize = 4096;

/// The decrees that a summary reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LogPosition {
    committed: Decree,
    durable: Decree,
}

/// The last `Summary` message that was sent to one member.
#[derive(Clone, Copy, Debug)]
struct Sent {
    /// Identifies the peer process that the summary was sent to.
    incarnation: u64,
    position: LogPosition,
    at: Instant,
    /// The time since which this replica has been waiting for a summary from the recipient.
    silent_since: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Summaries {
    /// Triggers an immediate check for summaries to send. It is set, for example, when a peer replies,
    /// because the peer may have restarted.
    pub(crate) should_send: bool,
    /// The log is committed and durable at least up to this decree.
    pub(crate) held: Decree,
    sent: BTreeMap<MemberId, Sent>,
    /// The members whose last summary has said that they may vote.
    pub(crate) sound: BTreeSet<MemberId>,
    pub(crate) differences: Differences,
    /// Set if this replica's history differs from that of a primary or secondary in a later configuration.
    /// Holds the range of decrees that contains the difference.
    pub(crate) refuted: Option<Decrees>,
    /// The most serious difference between the members for each `Subject` that they compare. For a
    /// `Replicated` service, the subjects include its answers and its state.
    pub(crate) findings: Vec<Finding>,
}

impl Summaries {
    pub(crate) fn note_summary_from(&mut self, now: Instant, member: MemberId) {
        if let Some(sent) = self.sent.get_mut(&member) {
            sent.silent_since = now;
        }
    }

    pub(crate) fn enter(&mut self, members: &MemberSet) {
        self.sent.retain(|member, _| members.contains(*member));
        self.sound.retain(|member| members.contains(*member));
    }

    /// Describes how this replica has diverged from other members. `None` if it has not, or a majority agrees
    /// with this replica [V7-47].
    pub(crate) fn difference(&self) -> Option<String> {
        self.findings.iter().find(|finding| finding.is_unready()).map(Finding::public_text)
    }

    /// Like [`difference`](Self::difference), without the answers and states that no majority can judge.
    pub(crate) fn difference_beyond_tie(&self) -> Option<String> {
        let counts = |finding: &&Finding| finding.is_unready() && !finding.is_tie();
        self.findings.iter().find(counts).map(Finding::public_text)
    }

    /// Whether the divergence that [`difference`](Self::difference) describes is in the committed requests.
    pub(crate) fn has_other_history(&self) -> bool {
        self.findings.iter().any(|finding| finding.subject == Subject::Requests && finding.is_unready())
    }

    /// Takes from a member's summary its client address, whether it may vote, and its request for a
    /// checkpoint.
    pub(crate) fn take(&mut self, cx: &mut Context, member: MemberId, summary: Summary) {
        let own = cx.settings.engine.member;
        let mut addresses = cx.state.client_addresses.lock();
        // Forget the sender's previous address, and those of former members.
        addresses.retain(|known, _| *known != member && (*known == own || cx.members.contains(*known)));
        // The address is copied, because a slice would keep the whole receive buffer alive.
        if let Some(address) = summary.client_address
            && address.len() <= MAX_CLIENT_ADDRESS
        {
            addresses.insert(member, address.to_vec().into());
        }
        drop(addresses);

        // A member that may not vote reports decree 0 (see `update_held`).
        if summary.held > Decree::ZERO {
            self.sound.insert(member);
        } else {
            self.sound.remove(&member);
        }
        let can_save = cx.core.role() == Role::Secondary && !cx.settings.engine.is_witness;
        if summary.wants_checkpoint > Decree::ZERO && can_save {
            cx.events.push(Event::SaveCheckpoint(summary.wants_checkpoint));
        }
    }

    /// Updates the durable decree that the next `Summary` messages report. `is_logged` means that every log
    /// record is durable.
    pub(crate) fn update_held(&mut self, core: &Engine, is_logged: bool) {
        if core.must_relearn() {
            self.held = Decree::ZERO;
        } else if is_logged {
            // The newest record does not count as durable, because a restarting replica drops a torn last
            // record.
            self.held = core.passed().min(core.accepted().previous());
        }
    }

    /// Sends a first `Summary` to each new peer process. When the event loop runs its periodic checks, also
    /// sends a summary to each peer whose last summary is out of date, and probes connected members that have
    /// not answered lately.
    pub(crate) fn send(
        &mut self,
        cx: &mut Context,
        identity: &IdentityState,
        links: &mut Links,
        turn: Turn<'_>,
        wants_checkpoint: Option<Decree>,
        actions: &mut Vec<Action>,
    ) {
        let Turn { now, is_periodic, environment } = turn;
        let history = cx.state.history.lock();
        let position = LogPosition { committed: history.last(), durable: self.held };
        for link in environment.links() {
            if is_periodic && link.unsent == 0 && links.needs_probe(now, link.member) {
                links.expect_answer(now, link.member);
                actions.push(probe(&cx.core, link.member));
            }

            // Skip a peer that has not answered yet, or that runs the legacy library.
            let Some(incarnation) = links.summarized_process(link.member) else {
                continue;
            };
            if !link.connected {
                continue;
            }
            let last = self.sent.get(&link.member).filter(|sent| sent.incarnation == incarnation);
            let silent_since = last.map_or(now, |sent| sent.silent_since);
            // A new process and a request for a checkpoint need a summary at once. Any other can wait.
            if let Some(last) = last
                && wants_checkpoint.is_none()
            {
                let is_outdated = last.position != position || now.since(last.at) >= REPEAT_INTERVAL;
                let has_other_history = self.differences.of(link.member).is_some();
                let resends = is_periodic && (is_outdated || has_other_history);
                if !resends {
                    continue;
                }
            }
            if now.since(silent_since) > MAX_SILENCE {
                cx.reports.tell_no_summaries(now, link.member);
            }

            let mut summary = Summary::default();
            summary.incarnation = identity.machine.announcement().incarnation;
            summary.generation = identity.generations.own();
            summary.held = self.held;
            summary.statement = Some(identity.statement(&cx.core, &history));
            summary.ballot = Some(cx.core.reach().ballot);
            if identity.differs().is_none() {
                summary.checksums = history.sample();
            }
            summary.wants_checkpoint = wants_checkpoint.unwrap_or_default();
            summary.client_address = cx.settings.client_address.clone().filter(|address| !address.is_empty());
            AnnouncedSettings::put(cx, &mut summary);
            self.sent.insert(link.member, Sent { incarnation, position, at: now, silent_since });
            actions.push(Action::Send(
                Destination::Peer(link.member),
                Named::Summary(identity.header(&cx.core), summary).into(),
            ));
        }
    }

    /// Adds any differences between the members' histories to `findings`, and reports all findings to the
    /// operator. Stops this replica if it differs from a majority.
    pub(crate) fn judge(
        &mut self,
        cx: &mut Context,
        identity: &mut IdentityState,
        now: Instant,
        mut findings: Vec<Finding>,
    ) {
        let Summaries { differences, refuted, .. } = &mut *self;
        let members = &cx.members;
        differences.compare(now, |decree| cx.state.history.lock().after(decree));
        let log_difference = match *refuted {
            Some(decrees) => Some(Difference::Own(decrees)),
            None => differences.judge(now, cx.settings.engine.member, members),
        };
        if let Some(difference) = log_difference {
            findings.push(Finding::of(Subject::Requests, difference));
        }
        if let Some(cause) = cause_to_stop(&mut findings, identity.differs()) {
            RareBranch::StoppedForDifference.reached();
            identity.note_difference(Some(cause));
            cx.state.differs.store(true, Ordering::Relaxed);
            cx.events.insert(0, Event::Differs);
        }
        for finding in &findings {
            cx.reports.tell_difference(now, finding);
        }
        self.findings = findings;
    }

    pub(crate) fn check_invariants(&self, cx: &Context) {
        assert!(cx.are_members(self.sent.keys().chain(&self.sound)), "summaries end with their member");
        // A member in doubt reports decree 0, whatever `held` is.
        if self.held > Decree::ZERO && !cx.core.must_relearn() {
            assert!(self.held <= cx.core.passed(), "a summary names a chosen decree [V7-46]");
            // A linked vote may cut the log back to a chosen decree, which an earlier record holds too.
            let is_earlier = self.held < cx.core.accepted() || cx.core.is_pipelining();
            assert!(is_earlier, "a summary does not rest on the last record of the log [V7-46]");
        }
        self.differences.check_invariants();
    }
}
