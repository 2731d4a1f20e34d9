//! Decides when a base is copied and when old files are deleted. One thread does either, or asks for a
//! missing checkpoint, so that the log is followed meanwhile.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rsl_core::types::MemberId;
use rsl_core_node::replicated::Time;

use super::clock::TOLERANCE;
use super::copy::{Copier, Known, Outcome};
use super::members::{Members, View};
use super::names::Base;
use super::progress::Progress;
use super::retention::{Expiry, NotDeleted};
use super::store::Store;
use crate::tool::admin::checkpoint_for_archive;

/// The pause after a failure doubles within these limits, because each copy costs the set something.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(300);
/// The least pause between two requests for a checkpoint. A new one shows in a view long before that.
const FIRST_CHECKPOINT_PAUSE: Duration = Duration::from_secs(10);
/// How long an archiver that keeps running waits for a checkpoint, like `rsl checkpoint`.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(600);
/// A checkpoint that takes longer is an obstacle, because the service's `save` may be failing.
const USUAL_CHECKPOINT_TIME: Duration = Duration::from_secs(20);
/// The pause after a checkpoint that its member does not offer. The next one would most likely fare the same.
const UNOFFERED_CHECKPOINT_PAUSE: Duration = Duration::from_secs(3600);

/// What the thread does.
#[derive(Clone, Copy)]
enum Job {
    Checkpoint { since: Instant },
    Copy,
    Deletion,
}

enum Done {
    /// The member that has saved, or `None` if the archiver may not administer.
    Checkpoint(Result<Option<MemberId>, String>),
    Copy(Outcome, Known),
    Deletion(Expiry, Result<(), NotDeleted>),
}

/// What the bases wait for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// No base is due, or the set has nothing newer.
    Settled,
    /// A job runs, or begins when the log allows it.
    Busy,
    /// The archive cannot be restored to its end until somebody takes a checkpoint.
    NeedsCheckpoint(String),
    Waits(String),
}

pub(super) const NEEDS_CHECKPOINT: &str = "no member has a checkpoint from which the archive can continue: run \
    `rsl checkpoint MEMBER` (see docs/RECOVERY.md#the-archive-is-behind-or-has-a-gap)";

const AWAITS_CHECKPOINT: &str = "the archive needs a checkpoint, and no member has completed the one that was \
    asked for: if the state is not large, read their logs (see docs/RECOVERY.md#checkpoints-fail)";

const AWAITS_CHOSEN_STATE: &str = "after `rsl choose-state`, the archive needs a new base, and no member has a \
    checkpoint of the chosen state yet: run `rsl checkpoint MEMBER`";

/// How many bases a run takes because of their age.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    /// A short `--every` must not make `--once` ask for one base after the other. It waits for a
    /// checkpoint up to this `--timeout`.
    Once(Duration),
    Continuous,
}

/// When the job of one kind may be tried again, and why it failed.
struct Retry<Why = String> {
    at: Instant,
    pause: Duration,
    why: Why,
}

impl<Why> Retry<Why> {
    fn after(earlier: Option<&Self>, why: Why) -> Self {
        Retry::beginning_with(FIRST_PAUSE, earlier, why)
    }

    fn beginning_with(first_pause: Duration, earlier: Option<&Self>, why: Why) -> Self {
        let pause = earlier.map_or(first_pause, |earlier| LONGEST_PAUSE.min(2 * earlier.pause));
        Retry { at: Instant::now() + pause, pause, why }
    }

    fn is_pending(&self) -> bool {
        Instant::now() < self.at
    }
}

/// A checkpoint that a member has saved for the archive, and that no copy has found yet.
#[derive(Clone, Copy)]
struct Saved {
    member: MemberId,
    at: Instant,
}

impl Saved {
    /// Why to ask for no other checkpoint. The latest round, which does not show this one, began at `round`.
    fn obstacle(self, round: Instant, does_member_answer: bool) -> Option<State> {
        if round < self.at {
            return Some(State::Busy);
        }
        (does_member_answer && round < self.at + UNOFFERED_CHECKPOINT_PAUSE).then(|| {
            State::Waits(format!(
                "no member that answers offers the checkpoint that member {} has saved. While an unfinished upgrade \
                 holds the set's version, a newer build offers none: end the hold, or use `rsl backup` meanwhile \
                 (see docs/RECOVERY.md#the-archive-is-behind-or-has-a-gap)",
                self.member
            ))
        })
    }
}

pub(super) struct Bases {
    every: Duration,
    keep: Duration,
    pace: Pace,
    members: Members,
    progress: Progress,
    known: Known,
    job: Option<(Job, JoinHandle<Done>)>,
    copy_retry: Option<Retry>,
    /// What the last request for a checkpoint has led to, and when the next one may follow.
    checkpoint_retry: Option<Retry<State>>,
    saved: Option<Saved>,
    deletion_retry: Option<Retry>,
    /// The last base that this run has taken.
    taken: Option<Base>,
    /// When a member was last asked for its clock.
    compared_clocks: Option<Instant>,
}

impl Bases {
    pub(super) fn new(
        every: Duration,
        keep: Duration,
        pace: Pace,
        members: Members,
        progress: Progress,
    ) -> Bases {
        let known = Known::default();
        Bases {
            every,
            keep,
            pace,
            members,
            progress,
            known,
            job: None,
            copy_retry: None,
            checkpoint_retry: None,
            saved: None,
            deletion_retry: None,
            taken: None,
            compared_clocks: None,
        }
    }

    /// `may_copy` says that the set has the history of the archive.
    pub(super) fn step(&mut self, store: &mut Store, view: &Arc<View>, may_copy: bool) -> io::Result<State> {
        self.collect(store)?;
        match self.job {
            Some((Job::Checkpoint { since }, _)) if since.elapsed() >= USUAL_CHECKPOINT_TIME => {
                return Ok(State::Waits(AWAITS_CHECKPOINT.to_owned()));
            }
            Some(_) => return Ok(State::Busy),
            None => {}
        }
        self.compare_clocks(store, view);
        if let Some(expiry) = store.expired(self.keep)
            && !self.deletion_retry.as_ref().is_some_and(Retry::is_pending)
        {
            store.begin_deleting(&expiry);
            let disk = Arc::clone(&store.disk);
            let dir = store.dir.clone();
            return self.start(Job::Deletion, move || {
                let result = expiry.delete(&*disk, &dir);
                Done::Deletion(expiry, result)
            });
        }

        // A base from the far future shows that the clock was wrong, and must not hold back the next one.
        let now = (store.clock)().wall;
        let is_old = |newest: &Base| newest.taken + self.every <= now || newest.taken > now + LONGEST_PAUSE;
        let is_due =
            |newest: &Base| is_old(newest) && (self.pace == Pace::Continuous || self.taken != Some(*newest));
        let by_age = store.newest_base().filter(is_due).map(|newest| newest.decree.next());
        // The log of an idle set does not bring back the last vote of a lost base.
        let wanted = by_age.or_else(|| store.base_for_newest_chosen()).or_else(|| store.lost_decree());
        let needed = store.needed_base();
        let at_least = needed.or(wanted);
        let can_be_taken = at_least.is_some_and(|at_least| self.known.is_worth_asking(view, at_least));
        let is_hindered = self.copy_retry.is_some() || view.catching_up.is_some() || !may_copy;
        self.progress.set_base_overdue(can_be_taken && is_hindered);
        let Some(at_least) = at_least else {
            return Ok(State::Settled);
        };
        if view.members.is_empty() {
            return Ok(State::Busy);
        }
        if !can_be_taken {
            self.copy_retry = None;
            return match needed {
                // The members save the chosen state by themselves.
                Some(_) if needed == store.base_for_choice() => {
                    Ok(State::Waits(AWAITS_CHOSEN_STATE.to_owned()))
                }
                Some(_) => self.ask_for_checkpoint(store, view),
                None => Ok(State::Settled),
            };
        }
        if let Some(retry) = self.copy_retry.as_ref().filter(|retry| retry.is_pending()) {
            return Ok(State::Waits(retry.why.clone()));
        }
        if let Some(member) = view.catching_up {
            return Ok(State::Waits(format!("no base is copied while member {member} catches up")));
        }
        if !may_copy || !view.sees_lag {
            return Ok(State::Busy);
        }

        let copier = Copier {
            disk: Arc::clone(&store.disk),
            dir: store.dir.clone(),
            set: store.set,
            members: self.members.clone(),
            progress: self.progress.clone(),
            at_least,
        };
        let view = Arc::clone(view);
        let mut known = self.known;
        self.start(Job::Copy, move || Done::Copy(copier.run(&view, &mut known), known))
    }

    fn ask_for_checkpoint(&mut self, store: &Store, view: &View) -> io::Result<State> {
        let answers = |id| view.members.iter().any(|member| member.id() == id);
        if let Some(state) = self.saved.and_then(|saved| saved.obstacle(view.begun, answers(saved.member))) {
            return Ok(state);
        }
        if let Some(retry) = self.checkpoint_retry.as_ref().filter(|retry| retry.is_pending()) {
            return Ok(retry.why.clone());
        }
        let addresses = view.members.iter().map(|member| member.port.to_string()).collect();
        let set = store.set;
        let timeout = match self.pace {
            Pace::Once(timeout) => timeout,
            Pace::Continuous => CHECKPOINT_TIMEOUT,
        };
        let job = Job::Checkpoint { since: Instant::now() };
        self.start(job, move || Done::Checkpoint(checkpoint_for_archive(addresses, set, timeout)))
    }

    fn note_checkpoint(&mut self, saver: Result<Option<MemberId>, String>) {
        self.saved = saver.clone().ok().flatten().map(|member| Saved { member, at: Instant::now() });
        let state = match saver {
            Ok(Some(member)) => {
                self.progress.say(format_args!("member {member} has saved a checkpoint for the archive"));
                State::Waits(format!("no member offers the checkpoint that member {member} has saved"))
            }
            Ok(None) => State::NeedsCheckpoint(NEEDS_CHECKPOINT.to_owned()),
            Err(why) => {
                State::NeedsCheckpoint(format!("{NEEDS_CHECKPOINT}; asking for one has failed: {why}"))
            }
        };
        let earlier = self.checkpoint_retry.as_ref();
        self.checkpoint_retry = Some(Retry::beginning_with(FIRST_CHECKPOINT_PAUSE, earlier, state));
    }

    /// Lets a member's clock bear out a leap of this one, such as after a long pause. Only a `Replicated`
    /// tells its clock.
    fn compare_clocks(&mut self, store: &mut Store, view: &View) {
        store.calendar.advance((store.clock)(), self.keep);
        if store.calendar.is_in_doubt()
            && self.compared_clocks.is_none_or(|at| at.elapsed() >= TOLERANCE)
            && let Some(member) = view.members.first()
        {
            self.compared_clocks = Some(Instant::now());
            if let Some(report) = member.findings().and_then(|findings| findings.service) {
                store.calendar.compare((store.clock)(), Time(report.clock).system());
            }
        }
    }

    /// After the loss of a base, a checkpoint that was too old may be needed.
    pub(super) fn forget_checkpoints(&mut self) {
        self.known = Known::default();
    }

    pub(super) const fn is_deleting(&self) -> bool {
        matches!(self.job, Some((Job::Deletion, _)))
    }

    fn start(&mut self, job: Job, work: impl FnOnce() -> Done + Send + 'static) -> io::Result<State> {
        self.job = Some((job, std::thread::Builder::new().name("bases".to_owned()).spawn(work)?));
        Ok(State::Busy)
    }

    pub(super) const fn is_working(&self) -> bool {
        self.job.is_some()
    }

    /// Takes the result of a job that has ended.
    pub(super) fn collect(&mut self, store: &mut Store) -> io::Result<()> {
        let Some((_, job)) = self.job.take_if(|(_, job)| job.is_finished()) else { return Ok(()) };
        self.progress.set_copied(None);
        match job.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
            Done::Checkpoint(saver) => self.note_checkpoint(saver),
            Done::Copy(outcome, known) => {
                self.known = known;
                // A checkpoint was offered, so another one may help.
                self.saved = None;
                match outcome {
                    Outcome::Taken(base, standing, member) => {
                        self.copy_retry = None;
                        self.checkpoint_retry = None;
                        self.taken = Some(base);
                        self.progress.say(format_args!(
                            "a new base has the state after decree {}, from member {member}",
                            base.decree
                        ));
                        store.add_base(base, standing)?;
                    }
                    Outcome::TooOld => {
                        self.copy_retry = Some(Retry::after(None, "no checkpoint is new enough".to_owned()));
                    }
                    Outcome::Failed(why) => {
                        let why = format!("no base could be copied: {why}");
                        self.copy_retry = Some(Retry::after(self.copy_retry.as_ref(), why));
                    }
                }
            }
            Done::Deletion(expiry, result) => {
                store.end_deleting(&expiry, &result);
                if result.is_err() {
                    self.forget_checkpoints();
                }
                self.deletion_retry = result.err().map(|why| {
                    self.progress.warn(&why);
                    Retry::after(self.deletion_retry.as_ref(), why.to_string())
                });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_that_answers_after_its_save_without_the_checkpoint_suggests_a_hold() {
        let (second, before) = (Duration::from_secs(1), Instant::now());
        let saved = Saved { member: MemberId::from_number(2), at: before + second };
        let after = saved.at + second;
        assert_eq!(saved.obstacle(before, true), Some(State::Busy));
        assert!(
            matches!(saved.obstacle(after, true), Some(State::Waits(why)) if why.contains("end the hold"))
        );
        assert_eq!(saved.obstacle(after, false), None, "another member is asked");
        assert_eq!(saved.obstacle(after + UNOFFERED_CHECKPOINT_PAUSE, true), None);
    }
}
