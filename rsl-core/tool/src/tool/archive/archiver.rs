//! The main loop of `rsl archive`: settles the identity of the set, and then gives the log, the bases and the
//! disk their turns.

use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rsl_core::replica::make_archive_private;
use rsl_core::types::{Decree, SetId};
use rsl_core_storage::Disk;

use super::Args;
use super::bases::{Bases, NEEDS_CHECKPOINT, Pace, State};
use super::clock::system_clock;
use super::confirm::Confirmer;
use super::follower::{Failure, Follower};
use super::members::{FirstContact, Members, Replies, View, failure};
use super::outline::{Depth, Outline};
use super::progress::Progress;
use super::resume;
use super::show::format_time;
use super::store::Store;
use crate::common::polling::pause_after;

/// The pause while the source saves checkpoints, after each of which it may delete a log.
const SHORT_PAUSE: Duration = Duration::from_millis(10);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A set that has just been founded needs a moment to agree on its identity.
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(5);
/// An obstacle is reported when it has lasted this long, and again after the second time.
const REPORT_AFTER: Duration = Duration::from_secs(5);
const REPORT_EVERY: Duration = Duration::from_secs(60);
/// How long `--once` waits for the log to move towards a base that it has copied. That covers the next status
/// round.
const LOG_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stopping archiver waits for the copy of a base to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs the archiver. Returns what to print at its end.
pub(super) fn run(args: &Args, disk: &Arc<dyn Disk>, progress: &Progress) -> Result<String, String> {
    let dir = args.dir.display();
    let in_dir = |why: &dyn std::fmt::Display| format!("{dir}: {why}");
    let _lock = resume::lock(&**disk, &args.dir).map_err(|why| in_dir(&why))?;
    let outline = Outline::read(disk, &args.dir, Depth::Headers).map_err(|why| in_dir(&why))?;
    if outline.is_none() {
        make_archive_private(&args.dir);
    }
    let open =
        |set| Store::open(disk, &args.dir, set, outline.as_ref(), system_clock()).map_err(|why| in_dir(&why));
    for problem in outline.iter().flat_map(|outline| &outline.problems) {
        progress.warn(problem);
    }
    let existing = outline.as_ref().map(|outline| open(outline.set)).transpose()?;
    if let Some(store) = &existing {
        progress.update(store);
    }

    let given = args.addresses();
    let mut contact = FirstContact::default();
    let Some(set) = identify(args, &given, existing.as_ref(), &mut contact, progress)? else {
        return if args.once { Err(STOPPED.to_owned()) } else { Ok(format!("{dir} is unchanged")) };
    };
    let store = existing.map_or_else(|| open(set), Ok)?;
    drop(outline);
    let members =
        Members::watch(set, given, store.members.clone(), contact).map_err(|why| why.to_string())?;
    if !args.once {
        progress.say(format_args!("archiving set {set} in {dir}"));
    }
    let keep = args.keep.unwrap_or_else(|| store.default_keep());
    if keep.is_zero() {
        progress.warn("--keep 0 keeps one base and the log after it, and deletes all that is older");
    }
    let pace = if args.once { Pace::Once(args.timeout) } else { Pace::Continuous };
    let mut archiver = Archiver {
        args,
        keep,
        follower: Follower::new(members.clone(), progress.clone()),
        bases: Bases::new(args.every, keep, pace, members.clone(), progress.clone()),
        confirmer: Confirmer::default(),
        has_met_set: false,
        store,
        members,
        progress,
        goal: None,
        reached: None,
        of_log: Obstacle::new(REPORT_AFTER),
        of_bases: Obstacle::new(REPORT_AFTER),
        of_disk: Obstacle::new(Duration::ZERO),
    };
    archiver.run()
}

const STOPPED: &str = "it was stopped before it had caught up";

/// Returns the identity of the set at the given addresses, or `None` if the archiver is stopped first.
fn identify(
    args: &Args,
    given: &[String],
    existing: Option<&Store>,
    contact: &mut FirstContact,
    progress: &Progress,
) -> Result<Option<SetId>, String> {
    let mut obstacle = Obstacle::new(Duration::ZERO);
    let mut first_answer = None;
    while !progress.is_stopping() {
        let mut replies = contact.ask(given);
        if let Some(store) = existing.filter(|store| !has_member_of(&replies, store.set)) {
            // Another set may have taken the address of a former member.
            let others: Vec<String> =
                store.members.iter().filter(|it| !given.contains(it)).cloned().collect();
            if replies.iter().any(|(_, reply)| reply.is_ok())
                && has_member_of(&FirstContact::default().ask(&others), store.set)
            {
                replies.retain(|(_, reply)| reply.is_ok());
                for (address, _) in replies {
                    progress.warn(format_args!("{address} is no member of set {} any more", store.set));
                }
                return Ok(Some(store.set));
            }
        }
        require_version_with_members(&replies)?;
        if let Some(set) = choose_identity(&replies, existing.map(|store| store.set))? {
            return Ok(Some(set));
        }
        if let Some((address, _)) = replies.iter().find(|(_, reply)| reply.is_ok()) {
            if first_answer.get_or_insert_with(Instant::now).elapsed() >= IDENTITY_TIMEOUT {
                return Err(format!(
                    "the set at {address} has no identity, so an archive could not tell it from another set. It gets \
                     one when its primary and a majority run this library. Until then, use `rsl backup` (see \
                     docs/ADMINISTRATION.md#identity-of-a-set)"
                ));
            }
        } else if let Some(store) = existing.filter(|store| !store.members.is_empty()) {
            // The given members may have left the set.
            return Ok(Some(store.set));
        } else {
            let failures =
                replies.into_iter().filter_map(|(address, reply)| Some(failure(&address, &reply.err()?)));
            let why = format!("no member answers ({})", failures.collect::<Vec<_>>().join("; "));
            if args.once {
                return Err(why);
            }
            obstacle.report(Some(why), progress);
        }
        sleep(RETRY_PAUSE);
    }
    Ok(None)
}

/// Fails if all that answer have protocol version 1 or 2. Their checkpoints name no members, so no set can be
/// restored from them.
fn require_version_with_members(replies: &Replies) -> Result<(), String> {
    let versions = replies
        .iter()
        .filter_map(|(address, reply)| Some((reply.as_ref().ok()?.answer.status.header.version, address)));
    match versions.max().filter(|(version, _)| !version.has_configuration()) {
        Some((_, address)) => Err(format!(
            "the set at {address} has protocol version 1 or 2, which cannot be archived. Raise it to version 3 or \
             later (see docs/UPGRADING.md#protocol-version-7)"
        )),
        None => Ok(()),
    }
}

fn has_member_of(replies: &Replies, set: SetId) -> bool {
    replies
        .iter()
        .any(|(_, reply)| reply.as_ref().is_ok_and(|member| member.answer.settled_set() == Some(set)))
}

fn choose_identity(replies: &Replies, archived: Option<SetId>) -> Result<Option<SetId>, String> {
    let found: Vec<(&str, SetId)> = (replies.iter())
        .filter_map(|(address, reply)| Some((address.as_str(), reply.as_ref().ok()?.answer.settled_set()?)))
        .collect();
    let Some(&(address, set)) = found.first() else { return Ok(None) };
    match (archived, found.iter().find(|(_, other)| *other != set)) {
        (Some(archived), _) if found.iter().any(|(_, set)| *set == archived) => Ok(Some(archived)),
        (Some(archived), _) => Err(another_set(address, set, archived)),
        (None, Some((other, _))) => Err(format!("{address} and {other} belong to different sets")),
        (None, None) => Ok(Some(set)),
    }
}

fn another_set(address: &str, found: SetId, archived: SetId) -> String {
    format!(
        "{address} belongs to set {found}, and the archive to set {archived}. A set that was restored or recovered is \
         another set: keep this archive, and begin a new one in another directory"
    )
}

/// Whether the log has moved towards what `--once` waits for: the `target` that it has yet to reach, or the
/// newest `base`.
fn is_progress(
    from: Option<Decree>,
    to: Option<Decree>,
    target: Option<Decree>,
    base: Option<Decree>,
) -> bool {
    to != from && from < target.max(base)
}

/// Reports one thing that the archiver waits for, unless it passes quickly.
struct Obstacle {
    patience: Duration,
    since: Option<Instant>,
    reported: Option<(String, Instant)>,
}

impl Obstacle {
    const fn new(patience: Duration) -> Obstacle {
        Obstacle { patience, since: None, reported: None }
    }

    fn report(&mut self, why: Option<String>, progress: &Progress) {
        let Some(why) = why else {
            self.since = None;
            if let Some((said, _)) = self.reported.take() {
                progress.say(format_args!("this has ended: {said}"));
            }
            return;
        };
        let has_lasted = self.since.get_or_insert_with(Instant::now).elapsed() >= self.patience;
        let pause = |said: &str| if said == why { REPORT_EVERY } else { REPORT_AFTER };
        let is_due = self.reported.as_ref().is_none_or(|(said, at)| at.elapsed() >= pause(said));
        if is_due && (has_lasted || why.starts_with(NEEDS_CHECKPOINT)) {
            progress.warn(&why);
            self.reported = Some((why, Instant::now()));
        }
    }
}

struct Archiver<'a> {
    args: &'a Args,
    keep: Duration,
    store: Store,
    members: Members,
    follower: Follower,
    bases: Bases,
    confirmer: Confirmer,
    /// A member has answered in this run.
    has_met_set: bool,
    progress: &'a Progress,
    /// The oldest view with a confirmed primary that the archive does not cover yet, and the newest that it
    /// does.
    goal: Option<Arc<View>>,
    reached: Option<Arc<View>>,
    of_log: Obstacle,
    of_bases: Obstacle,
    of_disk: Obstacle,
}

impl Archiver<'_> {
    fn run(&mut self) -> Result<String, String> {
        let result = self.run_turns();
        self.progress.stop();
        let stopped = Instant::now();
        while self.bases.is_working()
            && stopped.elapsed() < STOP_TIMEOUT
            && self.bases.collect(&mut self.store).is_ok()
        {
            sleep(SHORT_PAUSE);
        }
        let dir = self.args.dir.display();
        // After a failed write, the store must write nothing more.
        let committed = if matches!(result, Err(Failure::Disk(_))) { Ok(()) } else { self.store.commit() };
        match result.and(committed.map_err(Failure::Disk)) {
            Ok(()) => Ok(match (self.store.needed_base(), self.store.position()) {
                (None, Some(decree)) => {
                    let age = self
                        .store
                        .durably_caught_up()
                        .map(|at| format!(", last caught up at {}", format_time(at)));
                    format!(
                        "{dir} has the state of set {} after decree {decree}{}",
                        self.store.set,
                        age.unwrap_or_default()
                    )
                }
                _ => format!("{dir} has no base that leads to its newest entry"),
            }),
            Err(failure @ Failure::Disk(_)) => Err(format!("{dir}: {failure}")),
            Err(Failure::Refused(why)) => Err(why),
        }
    }

    fn run_turns(&mut self) -> Result<(), Failure> {
        let begun = Instant::now();
        let mut moved = (self.store.position(), Instant::now());
        let mut first_target = None::<Decree>;
        let mut failed_at = Instant::now();
        while !self.progress.is_stopping() {
            let Some(view) = self.members.view() else {
                sleep(pause_after(begun.elapsed()));
                continue;
            };
            // The bases have their turn before the log, so they see its news only in the next one.
            let had_reached = self.reached.is_some();
            let turn = self.turn(&view);
            self.progress.update(&self.store);
            let bases = match turn {
                // A deletion may make room.
                Err(Failure::Disk(error)) if !self.args.once || self.bases.is_deleting() => {
                    self.reopen(error)?;
                    failed_at = Instant::now();
                    continue;
                }
                bases => bases?,
            };
            // A turn that had nothing to write proves nothing about the disk.
            if failed_at.elapsed() >= REPORT_AFTER {
                self.of_disk.report(None, self.progress);
            }
            if self.args.once {
                // The entries that the set adds during the run are no progress towards its end.
                first_target = first_target.or((!view.members.is_empty()).then_some(view.target));
                let target = first_target.max(self.goal.as_ref().map(|goal| goal.target));
                let base = self.store.bases().last().map(|base| base.decree);
                let has_advanced =
                    is_progress(moved.0, self.store.position(), target.filter(|_| !had_reached), base);
                if self.bases.is_working() || has_advanced {
                    moved = (self.store.position(), Instant::now());
                }
                if self.is_done(&view, &bases, had_reached, moved.1)? {
                    return Ok(());
                }
            } else {
                self.report(&view, bases);
            }
            // One fetch brings all entries of this time.
            let pause = pause_after(begun.elapsed());
            sleep(if self.follower.has_seen_checkpoint { pause.min(SHORT_PAUSE) } else { pause });
        }
        if self.args.once { Err(Failure::Refused(STOPPED.to_owned())) } else { Ok(()) }
    }

    /// Whether `--once` has caught up and has its base. Fails if it has waited since `moved` for too long.
    fn is_done(
        &self,
        view: &View,
        bases: &State,
        has_reached: bool,
        moved: Instant,
    ) -> Result<bool, Failure> {
        let is_late = moved.elapsed() >= self.args.timeout;
        if *bases == State::Settled && self.store.needed_base().is_none() && has_reached {
            // A base that was saved during the run is ahead of the log, and no older base leads to it yet.
            let newest_base = self.store.bases().last().map(|base| base.decree);
            let awaits_log = newest_base > self.store.position() && moved.elapsed() < LOG_TIMEOUT;
            if (awaits_log || Confirmer::is_waiting(&self.store, view)) && !is_late {
                return Ok(false);
            }
            if let Some(base) = self.store.unconfirmed_base() {
                self.progress.warn(format_args!(
                    "no digest has confirmed the base of decree {} yet, so a restore prefers an older one",
                    base.decree
                ));
            }
            return Ok(true);
        }
        Err(Failure::Refused(match bases {
            State::NeedsCheckpoint(why) => why.clone(),
            _ if !is_late => return Ok(false),
            State::Waits(why) => why.clone(),
            State::Settled | State::Busy => self.follower.obstacle(&self.store, view),
        }))
    }

    fn report(&mut self, view: &Arc<View>, bases: State) {
        let is_caught_up = self.reached.as_ref().is_some_and(|reached| Arc::ptr_eq(reached, view));
        // The log begins after the first checkpoint. The bases say what becomes of that.
        let only_lacks_checkpoint = self.store.position().is_none()
            && (matches!(bases, State::NeedsCheckpoint(_) | State::Waits(_)) || self.bases.is_working());
        let is_behind = !is_caught_up && !only_lacks_checkpoint;
        self.of_log.report(is_behind.then(|| self.follower.obstacle(&self.store, view)), self.progress);
        match bases {
            State::Settled => self.of_bases.report(None, self.progress),
            State::NeedsCheckpoint(why) | State::Waits(why) => self.of_bases.report(Some(why), self.progress),
            State::Busy => {}
        }
    }

    fn turn(&mut self, view: &Arc<View>) -> Result<State, Failure> {
        self.has_met_set |= !view.members.is_empty();
        // A set that is down for a moment is not replaced by one at the address of a former member.
        if let Some((address, set)) = view.stranger.as_ref().filter(|_| view.members.is_empty())
            && (!self.has_met_set || self.store.members.contains(address))
        {
            return Err(Failure::Refused(another_set(address, *set, self.store.set)));
        }
        self.store.members = self.members.addresses();
        self.store.keep = Some(self.keep);

        // The bases come first, because on a full disk only retention can make room for the log. A base of
        // another history would be restored with the entries of this one, so the log must have been compared.
        let follows_jump = self.follower.has_jumped && self.store.base_for_log().is_some();
        let may_copy = follows_jump || self.follower.is_same_history(view);
        let bases = self.bases.step(&mut self.store, view, may_copy)?;

        self.follower.step(&mut self.store, view)?;
        let has_judged = self.confirmer.step(&mut self.store, view, self.progress)?;
        self.note_reached(view);
        self.store.tick()?;
        // A verdict on a base can let another one expire, or make a new one due.
        Ok(if has_judged { State::Busy } else { bases })
    }

    fn note_reached(&mut self, view: &Arc<View>) {
        let confirmed = view.ballot.map(|_| Arc::clone(view));
        let is_covered =
            |view: &Arc<View>| self.follower.covers(&self.store, view) && self.store.lost_decree().is_none();
        if let Some(reached) = confirmed.clone().filter(is_covered).or(self.goal.clone().filter(is_covered)) {
            self.store.note_caught_up(reached.as_of, reached.passed);
            self.reached = Some(reached);
            self.goal = None;
        } else if self.goal.as_ref().is_none_or(|goal| !self.follower.is_same_history(goal)) {
            self.goal = confirmed;
        }
    }

    /// Continues from what the files hold, as a new process would.
    fn reopen(&mut self, mut error: std::io::Error) -> Result<(), Failure> {
        let disk = Arc::clone(&self.store.disk);
        let dir = &self.args.dir;
        loop {
            let why = format!("{}: the archive cannot be written: {error}", dir.display());
            self.of_disk.report(Some(why), self.progress);
            sleep(RETRY_PAUSE);
            if self.progress.is_stopping() {
                return Err(error.into());
            }
            let outline = Outline::read(&disk, dir, Depth::Headers).map_err(std::io::Error::other);
            if let Ok(Some(outline)) = &outline
                && outline.set != self.store.set
            {
                return Err(std::io::Error::other("it now holds the archive of another set").into());
            }
            let reopened = outline.and_then(|outline| {
                let store = Store::open(&disk, dir, self.store.set, outline.as_ref(), system_clock())?;
                Ok((store, outline.map(|outline| outline.problems).unwrap_or_default()))
            });
            match reopened {
                Ok((mut store, problems)) => {
                    for problem in problems {
                        self.progress.warn(problem);
                    }
                    store.calendar = self.store.calendar;
                    self.store = store;
                    self.progress.update(&self.store);
                    self.bases.forget_checkpoints();
                    // The files may have lost what the archive had reached.
                    self.reached = None;
                    self.follower = Follower::new(self.members.clone(), self.progress.clone());
                    return Ok(());
                }
                Err(again) if self.args.once => return Err(again.into()),
                Err(again) => error = again,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn once_waits_while_the_log_moves_towards_a_new_base() {
        let at = |decree| Some(Decree(decree));
        assert!(is_progress(at(5), at(6), None, at(9)));
        assert!(is_progress(at(5), at(6), at(9), at(2)));
        assert!(!is_progress(at(5), at(5), None, at(9)), "the log stands still");
        assert!(!is_progress(at(9), at(10), None, at(9)), "a busy set must not prolong the run");
    }
}
