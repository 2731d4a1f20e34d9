//! Admission decides when a replica may vote, if its data directory may have lost promises or
//! votes [HARD-395].
//!
//! An acceptor that forgets can break consensus, and a member cannot tell whether its empty directory is new
//! or wiped. The rule: **a member votes in a configuration only when it holds everything that it may have
//! promised or accepted there.** `admission/rule.rs` lists the ways to prove this condition, and ADR 0023
//! explains why they are safe. Until the condition is proved, the replica only catches up.
//!
//! There are two degrees of loss. If the replica knows which vote it lacks (`Admission::lost_vote`), it only
//! has to fetch that vote again. If anything may be missing (a [`Loss`]), it sends *inquiries*, which ask the
//! other members for their newest vote and their promise. As a last resort, an operator can *vouch* for the
//! directory, which lets it vote without a proof.
//!
//! After a restart, the votes that the replica has learned must not be mistaken for votes that it held before
//! the loss. A legacy program must not vote with the directory either. So the driver marks the directory at
//! its first start (`promise.dat`), and the replica votes only after the mark is gone.

mod empty_state;
mod inquiry;
mod newcomers;
mod progress;
mod rule;
mod sole_voter;
mod wait;

use std::collections::BTreeMap;
use std::time::Duration;

use self::newcomers::Newcomers;
use self::progress::ProgressWrite;
use crate::engine::acceptor::Acceptor;
use crate::engine::context::{Context, Role};
use crate::engine::effect::AppendSeq;
use crate::engine::emitter::Emitter;
use crate::engine::input::{Direction, Origin};
use crate::engine::recovered::Recovered;
use crate::engine::report::Report;
use crate::engine::window::{LogWindow, Newest};
use crate::format::{Progress, Promise};
use crate::types::{Ballot, Decree, Instant, MemberId, Position, ProtocolVersion, RareBranch};
use crate::wire::{Doubt, Header, Prepare, PrimaryCookie};

pub use empty_state::FoundingSigns;
pub(in crate::engine) use rule::Circumstances;
pub use rule::Founding;
pub use wait::Wait;

/// How long a replica waits before it logs why it may not vote. It repeats the message every
/// `REPORT_INTERVAL`.
const REPORT_AFTER: Duration = Duration::from_secs(2);
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The answer of another member to an inquiry that this replica has sent since it started.
#[derive(Clone, Copy, Debug)]
struct InquiryAnswer {
    /// The number of the inquiry that the member has answered.
    number: u64,
    newest: Newest,
    promised: Ballot,
    version: ProtocolVersion,
    /// Set if the member may have lost data. `None`: the member's log is complete.
    doubt: Option<Doubt>,
    /// The value of `Loss::waited` when the member last replied.
    heard_at: Duration,
}

/// The values of `Loss::waited` and `Loss::last_inquiry` at the moment when an operator vouched for this
/// replica. Members that replied before then are queried again, because their logs may have grown.
#[derive(Clone, Copy, Debug)]
struct Vouched {
    waited: Duration,
    last_inquiry: u64,
}

/// The state of a replica that may have lost promises or votes, including the information that it has
/// gathered to decide when it may vote again.
///
/// It has two clocks of its own, `listened` and `waited`, so that a suspension of the process hardly counts.
/// A `Duration` whose name ends in `_at` is a reading of `waited`.
#[derive(Debug)]
struct Loss {
    // What the replica knows about the loss.
    /// How far the log once reached, according to the directory's own files.
    recorded: Progress,
    /// The first configuration that began after the loss, as a primary has confirmed. From that configuration
    /// on, nothing can be missing.
    known_from: Option<u32>,
    vouched: Option<Vouched>,

    // The clocks.
    /// How long this replica has been able to receive messages in `configuration`.
    listened: Duration,
    /// How long this replica has waited for answers in `configuration`. The clock stands still during a
    /// fetch from another member, because the replica sends no inquiries then.
    waited: Duration,
    /// When the two clocks were last advanced.
    clocks_updated: Option<Instant>,

    // The inquiries and their answers.
    /// The number of the configuration to which the answers apply.
    configuration: u32,
    /// The number of the last inquiry that this replica has sent.
    last_inquiry: u64,
    /// A member with a complete log must answer this inquiry or a later one. Its earlier answers are stale.
    first_valid_inquiry: u64,
    answers: BTreeMap<MemberId, InquiryAnswer>,
    /// The primary's newest vote, as given in its first answer. Set only if that vote has the primary's own
    /// ballot.
    primary_vote: Option<Position>,
    /// When `primary_vote` was set.
    primary_answered_at: Duration,

    // Signs that a set exists already, so that this replica must not found a new one.
    founding: Founding,
    /// The highest configuration number that this replica has heard of. It is stored in `promise.dat`.
    highest_configuration: u32,
    /// When a replica of a later configuration last answered or invited this one.
    later_configuration_heard_at: Option<Duration>,
    /// The time of the last message from each replica. If the table is full, any further non-members share
    /// one entry under the empty member id, so that their messages still count.
    senders: BTreeMap<MemberId, Instant>,

    // The end of the wait.
    /// The last Prepare received in this configuration. It is kept until this replica may vote, because the
    /// candidate would take seconds to resend it.
    prepare: Option<(Origin, Prepare)>,
    /// The append that must be durable before the replica may vote. Set once all missing data has been
    /// recovered.
    admitting_append: Option<AppendSeq>,

    // The diagnostic log.
    /// The next time at which this replica logs why it may not vote.
    report_at: Instant,
    /// The most recently logged reason why this replica may not vote.
    reported: Option<Wait>,
}

impl Loss {
    /// Returns a `Loss` if the recovered directory is empty or has a data-loss marker. `disk.relearn` holds
    /// either such a marker, which this call removes, or the position of a lost vote, which stays.
    fn recover(disk: &mut Recovered, run: u64, now: Instant) -> Option<Loss> {
        let mark = disk.relearn.take_if(|mark| Promise::lost_in(*mark).is_some());
        // A new set starts with a checkpoint for decree 0, which contains only the member list.
        let is_empty = disk.accepted.ballot() == Ballot::EMPTY
            && disk.promised == Ballot::EMPTY
            && disk.checkpoint.is_none_or(|checkpoint| checkpoint.decree == Decree::ZERO)
            && disk.logs.iter().all(|log| log.len == 0);
        if !is_empty && mark.is_none() {
            return None;
        }
        // Inquiries are numbered from `run`, the random id of this process, so that no answer to an earlier
        // process matches.
        Some(Loss::new(mark, disk.voting_configuration.number, run, now))
    }

    /// Starts to track a possible loss of data. `mark` is the data-loss marker, if there is one. The
    /// inquiries get the numbers after `last_inquiry`.
    fn new(mark: Option<Position>, configuration: u32, last_inquiry: u64, now: Instant) -> Loss {
        Loss {
            recorded: Progress::default(),
            known_from: mark.and_then(Promise::known_from),
            vouched: None,
            founding: Founding::Open,
            configuration,
            listened: Duration::ZERO,
            waited: Duration::ZERO,
            clocks_updated: None,
            highest_configuration: mark.and_then(Promise::lost_in).unwrap_or(0),
            later_configuration_heard_at: None,
            answers: BTreeMap::new(),
            primary_vote: None,
            primary_answered_at: Duration::ZERO,
            last_inquiry,
            first_valid_inquiry: last_inquiry,
            senders: BTreeMap::new(),
            prepare: None,
            admitting_append: None,
            report_at: now + REPORT_AFTER,
            reported: None,
        }
    }
}

/// Decides whether this replica may vote. Tracks the promises and log entries that the replica may have lost,
/// and how far its log is known to have reached.
#[derive(Debug)]
pub(in crate::engine) struct Admission {
    /// The newest vote that this replica is known to have accepted. Set only if part of the log was lost. The
    /// replica must fetch that decree again before it votes.
    lost_vote: Option<Position>,
    /// Set while any of this replica's promises or votes may have been lost. The replica does not vote during
    /// that time.
    loss: Option<Loss>,
    /// What this replica, as primary, knows about the members that a configuration change adds.
    newcomers: Newcomers,
    last_progress_write: Option<ProgressWrite>,
    /// Whether this replica's most recent right to vote came from being a founder of the set.
    has_founded: bool,
    founding_signs: FoundingSigns,
    /// The replica's start time. It is set if the log looked complete at startup, and cleared once the
    /// replica participates. Until then, the data directory may still turn out to be a stale copy.
    unconfirmed_since: Option<Instant>,
    /// The newest vote of each non-voting member that was ahead in its last answer. Recorded only while
    /// `unconfirmed_since` is set.
    members_ahead: BTreeMap<MemberId, Newest>,
}

impl Admission {
    pub(in crate::engine) fn recover(disk: &mut Recovered, run: u64, now: Instant) -> Admission {
        let loss = Loss::recover(disk, run, now);
        let looks_complete = loss.is_none() && disk.relearn.is_none();
        Admission {
            unconfirmed_since: if looks_complete { Some(now) } else { None },
            members_ahead: BTreeMap::new(),
            lost_vote: disk.relearn,
            loss,
            newcomers: Newcomers::default(),
            last_progress_write: None,
            has_founded: false,
            founding_signs: FoundingSigns::default(),
        }
    }

    /// Whether the directory may lack promises or votes, so that this replica does not vote yet.
    pub(in crate::engine) const fn is_pending(&self) -> bool {
        self.loss.is_some() || self.lost_vote.is_some()
    }

    /// Returns the data-loss marker to persist in the data directory, if any. The marker is encoded as a
    /// `Position`.
    pub(in crate::engine) fn loss_marker(&self) -> Option<Position> {
        let loss = self.loss.as_ref()?;
        Some(match loss.known_from {
            Some(configuration) => Promise::lost_before(configuration),
            None => Promise::all_lost(loss.highest_configuration),
        })
    }

    /// Remembers how far the log reached before the data loss, as recorded on disk in the progress file. Call
    /// this before the engine handles its first event.
    pub(in crate::engine) const fn note_recorded_progress(&mut self, progress: Progress) {
        if let Some(loss) = &mut self.loss {
            loss.recorded = progress;
        }
    }

    /// The highest decree that the directory is known to have lost.
    pub(in crate::engine) fn highest_lost_decree(&self) -> Decree {
        let lost = self.lost_vote.map_or(Decree::ZERO, |vote| vote.decree);
        let Some(loss) = &self.loss else { return lost };
        let newest = loss.recorded.newest.map_or(Decree::ZERO, |vote| vote.decree);
        lost.max(newest).max(loss.recorded.chosen)
    }

    /// Suspends the right to vote, because this directory has lost data and once held the decree `held`.
    pub(in crate::engine) fn begin_loss(&mut self, cx: &Context, held: Decree) {
        self.unconfirmed_since = None;
        let number = cx.configuration.number;
        let mark = Some(Promise::all_lost(number));
        // Number the `Inquiry` messages starting from `cx.run`, the random id of this process. The data was
        // lost before the process started, so the replies to all of its inquiries are valid.
        let loss = self.loss.get_or_insert_with(|| Loss::new(mark, number, cx.run, cx.now));
        // More data was lost than the local files showed, so it is no longer enough to catch up to the newest
        // vote in those files. If the replica was about to regain its right to vote, cancel that too.
        loss.recorded.newest = None;
        loss.admitting_append = None;
        loss.recorded.chosen = loss.recorded.chosen.max(held);
        loss.recorded.configuration = loss.recorded.configuration.max(number);
    }

    pub(in crate::engine) const fn on_founding(&mut self, founding: Founding) {
        if let Some(loss) = &mut self.loss {
            loss.founding = founding;
        }
    }

    pub(in crate::engine) fn on_founding_signs(&mut self, signs: FoundingSigns) {
        self.founding_signs = signs;
    }

    pub(in crate::engine) const fn has_founded(&self) -> bool {
        self.has_founded
    }

    /// Handles an operator's vouch. A `lost_vote` becomes a full `Loss`, so that the replica still asks the
    /// other members, and copies what they have before it votes.
    pub(in crate::engine) fn vouch(&mut self, cx: &Context) {
        if let Some(missing) = self.lost_vote {
            self.begin_loss(cx, missing.decree);
        }
        self.record_vouch();
    }

    /// Stops requiring the lost vote, and notes the moment of the first vouch.
    pub(in crate::engine) const fn record_vouch(&mut self) {
        self.lost_vote = None;
        if let Some(loss) = &mut self.loss
            && loss.vouched.is_none()
        {
            loss.vouched = Some(Vouched { waited: loss.waited, last_inquiry: loss.last_inquiry });
        }
    }

    /// Resets the tracking of lost data after this replica has joined another set, because the evidence
    /// gathered in the previous set no longer applies [V7-55].
    pub(in crate::engine) fn on_other_set(&mut self, cx: &Context) {
        if let Some(loss) = &mut self.loss {
            *loss = Loss::new(None, cx.configuration.number, loss.last_inquiry + 1, cx.now);
        }
    }

    /// Records who sent a message, and when, because a message from outside the member list shows that a set
    /// exists already. Anonymous messages and requests on the learn port do not count.
    pub(in crate::engine) fn note_sender(&mut self, cx: &Context, from: &Origin, header: &Header) {
        let Some(loss) = &mut self.loss else { return };
        if from.direction == Direction::Learn || header.member.is_empty() {
            return;
        }

        let has_own_entry = loss.senders.len() < cx.settings.limits.non_members
            || loss.senders.contains_key(&header.member)
            || cx.configuration.members.contains(header.member);
        let entry = if has_own_entry { header.member } else { MemberId::EMPTY };
        loss.senders.insert(entry, cx.now);
        loss.highest_configuration = loss.highest_configuration.max(header.configuration);
    }

    /// Records that the sender of an answer or an invitation is running, if it is ahead in a later
    /// configuration. Such a replica never appears among the answers, and would otherwise pass for a silent
    /// one.
    pub(in crate::engine) fn note_later_configuration(&mut self, cx: &Context, header: &Header) {
        let is_ahead =
            header.configuration > cx.configuration.number && header.decree >= cx.accepted.decree();
        if let Some(loss) = self.loss.as_mut()
            && is_ahead
        {
            loss.later_configuration_heard_at = Some(loss.waited);
        }
    }

    /// Discards the answers and resets the clocks, if the configuration has changed since they were gathered.
    pub(in crate::engine) fn on_configuration_change(&mut self, cx: &Context) {
        let number = cx.configuration.number;
        let Some(loss) = &mut self.loss else { return };
        if loss.configuration == number {
            return;
        }

        loss.configuration = number;
        loss.answers.clear();
        loss.later_configuration_heard_at = None;
        loss.prepare = None;
        loss.primary_vote = None;
        loss.waited = Duration::ZERO;
        if let Some(vouched) = &mut loss.vouched {
            vouched.waited = Duration::ZERO;
        }
        // Reset the time spent listening for other replicas. A set's only founder keeps its accumulated time,
        // because it has been listening since it started.
        let is_only_founder = number <= 1 && cx.configuration.members.nodes.len() <= 1;
        if !is_only_founder {
            loss.listened = Duration::ZERO;
        }
    }

    /// Keeps a Prepare until this replica may vote.
    pub(in crate::engine) fn keep_prepare(&mut self, from: &Origin, prepare: Prepare) {
        if let Some(loss) = &mut self.loss {
            loss.prepare = Some((*from, prepare));
        }
    }

    /// Checks whether this replica has recovered all data that it may have lost. When the check first
    /// succeeds, returns the `RareBranch` that names the evidence. Until then, logs what the replica is
    /// waiting for.
    pub(in crate::engine) fn review(
        &mut self,
        cx: &Context,
        window: &LogWindow,
        circumstances: Circumstances,
    ) -> Option<RareBranch> {
        if let Some(loss) = &mut self.loss {
            loss.advance_clocks(cx, circumstances.is_fetching);
        }
        let durable = cx.durable_acceptor_state().newest;
        if self.lost_vote.is_some_and(|missing| durable.covers(missing)) {
            self.lost_vote = None;
        }

        let loss = self.loss.as_ref()?;
        if loss.admitting_append.is_some() {
            // The decision is made, and only the log has to become durable.
            return None;
        }
        match self.find_evidence(cx, window, circumstances) {
            Ok(reason) => {
                if reason == RareBranch::Vouched {
                    loss.log_given_up_decrees(cx, window);
                }
                self.has_founded = matches!(reason, RareBranch::BeganWithAll | RareBranch::BeganWithMajority);
                if self.has_founded {
                    self.founding_signs.report_founding(cx);
                }
                Some(reason)
            }
            Err(wait) => {
                self.report_wait(cx, wait);
                None
            }
        }
    }

    /// Returns the time at which [`review`](Self::review) must be called even if no event arrives.
    pub(in crate::engine) fn deadline(&self) -> Option<Instant> {
        self.loss.as_ref()?.next_clock_update_at()
    }

    /// Returns a Prepare for the highest ballot that other members have reported. This replica must promise
    /// that ballot, because a candidate may still rely on a promise that this replica has lost.
    pub(in crate::engine) fn promise_to_restore(
        &self,
        cx: &Context,
        out: &mut Emitter,
        acceptor: &Acceptor,
    ) -> Option<Prepare> {
        let loss = self.loss.as_ref()?;
        let mut highest: Option<&InquiryAnswer> = None;
        for (member, answer) in &loss.answers {
            // Skip ballots without a member id. They come from a configuration change, and belong to no
            // candidate.
            if answer.promised <= cx.promised || answer.promised.member.is_empty() {
                continue;
            }
            if !acceptor.is_plausible(cx, answer.promised) {
                out.report(Report::AbsurdBallot(*member));
            } else if highest.is_none_or(|highest| answer.promised >= highest.promised) {
                highest = Some(answer);
            }
        }

        let highest = highest?;
        let version = highest.version.max(cx.version);
        let header = Header { version, ..cx.own_header(highest.promised) };
        Some(Prepare { header, cookie: PrimaryCookie::new() })
    }

    /// Lets this replica vote as soon as the present end of the log is durable.
    pub(in crate::engine) const fn admit_when_durable(&mut self, cx: &Context) {
        if let Some(loss) = &mut self.loss {
            loss.admitting_append = Some(cx.log.last());
        }
    }

    /// Lets the directory vote if the records that make up for the loss are durable. Returns the Prepare that
    /// was kept meanwhile, if any.
    pub(in crate::engine) fn admit_if_durable(&mut self, cx: &Context) -> Option<(Origin, Prepare)> {
        let ended =
            self.loss.take_if(|loss| loss.admitting_append.is_some_and(|seq| cx.log.is_durable(seq)))?;
        // The default log shows only warnings, and its last word would be that this replica does not vote.
        if ended.reported.is_some() {
            tracing::warn!("the wait is over: this replica votes now");
        }
        ended.prepare
    }

    /// Logs why this replica may not vote: at intervals, and soon after the reason has changed.
    fn report_wait(&mut self, cx: &Context, wait: Wait) {
        let Some(loss) = &mut self.loss else { return };
        // A new member asks the others only when it has entered their configuration, and has ended its fetch.
        let has_just_asked = matches!(wait, Wait::Answers { .. }) && loss.waited < REPORT_AFTER;
        if wait.ends_by_itself() || has_just_asked {
            return;
        }
        let reason_has_changed = loss.reported.as_ref().is_some_and(|last| *last != wait);
        if reason_has_changed {
            loss.report_at = loss.report_at.min(cx.now + REPORT_AFTER);
        }
        if cx.now < loss.report_at {
            return;
        }
        match wait {
            Wait::Founders { .. } | Wait::Mark { .. } | Wait::OtherMembers => {
                tracing::warn!("this replica does not vote: {wait}")
            }
            _ => tracing::error!(alert = true, "this replica does not vote: {wait}"),
        }
        match wait {
            Wait::OtherSet | Wait::OtherMembers => RareBranch::FoundingRefused.reached(),
            Wait::SoundMembers { .. } => RareBranch::TooFewSound.reached(),
            Wait::Change => RareBranch::AwaitedChange.reached(),
            Wait::Mark { .. } => RareBranch::AwaitedMark.reached(),
            _ => {}
        }
        loss.report_at = cx.now + REPORT_INTERVAL;
        loss.reported = Some(wait);
    }

    pub(in crate::engine) fn check_invariants(&self, cx: &Context) {
        assert!(
            !self.is_pending() || matches!(cx.role, Role::Inactive | Role::Initializing),
            "a directory that may lack something does not vote [HARD-395]"
        );
    }
}
