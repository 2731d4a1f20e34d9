//! Follows the log: fetches from one member (the *source*), archives what that log proves, and turns to the
//! other members when the source is behind. Such a *sweep* also decides whether there is a gap.
//!
//! A member is *compared* once its log has agreed with the newest entries of the archive (`witnesses.rs`).
//! That holds until it restarts, or another member delivers an entry.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rsl_core::types::{Decree, MemberId, Position, SetId};
use rsl_core_net::learn::{self, LearnCanceller, LearnError, LearnStream};
use rsl_core_node::replicated::Time;
use rsl_core_protocol::format::{RecordStream, StreamError};
use rsl_core_protocol::wire::{Header, Message, Vote};

use super::members::{Member, Members, TIMEOUT, View, checkpoint_of};
use super::progress::Progress;
use super::proof::Prover;
use super::store::Store;
use crate::tool::ask;

/// The source gets this long to deliver what another member has reported as chosen.
const SOURCE_GRACE: Duration = Duration::from_millis(400);
/// A gap needs so many failed sweeps in a row.
const SWEEPS_FOR_GAP: u32 = 3;
/// If a member was silent or a connection broke, the entries may still exist, so the sweeps last this long.
const PATIENCE_IN_DOUBT: Duration = Duration::from_secs(20);
/// While a long answer arrives, the archive is synced and the progress shown after each such time.
const TICK: Duration = Duration::from_millis(100);

/// Why the archiver cannot continue.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("the archive cannot be written: {0}")]
    Disk(#[from] io::Error),
    /// The set is not the one of the archive. Waiting does not help.
    #[error("{0}")]
    Refused(String),
}

/// A member, and the random number of its process.
type Process = (MemberId, Option<u64>);

fn process_of(answer: &ask::Answer) -> Process {
    (answer.status.header.member, answer.announcement.map(|announced| announced.incarnation))
}

/// What one fetch has shown.
#[derive(Clone, Debug, Default)]
struct Attempt {
    /// The last vote to which the log has led without a break.
    newest: Option<Position>,
    /// The log ends with `newest`, and all its unproved votes are empty. An idle set leaves such a tail.
    is_quiet: bool,
    /// The member or the connection has failed, which says nothing about its log.
    error: Option<String>,
    checkpoint: Option<Decree>,
}

pub(super) struct Follower {
    members: Members,
    progress: Progress,
    source: Option<Member>,
    /// The last fetch from the source.
    latest: Attempt,
    compared: Vec<Process>,
    /// When the view was made for which the last sweep ran.
    swept: Option<Instant>,
    /// Since when, and how often, no member has delivered a decree that the set has passed.
    failing: Option<(Instant, u32)>,
    /// The source has just saved a checkpoint, and so may be deleting logs.
    pub(super) has_seen_checkpoint: bool,
    /// No entry before the present run can be compared with the set, because the archiver has jumped.
    pub(super) has_jumped: bool,
}

impl Follower {
    pub(super) fn new(members: Members, progress: Progress) -> Follower {
        Follower {
            members,
            progress,
            source: None,
            latest: Attempt::default(),
            compared: Vec::new(),
            swept: None,
            failing: None,
            has_seen_checkpoint: false,
            has_jumped: false,
        }
    }

    /// Whether the archive has every request that a member of `view` knew to be chosen.
    pub(super) fn covers(&self, store: &Store, view: &View) -> bool {
        // A deposed primary may end with an empty vote where the set has chosen requests.
        let is_rest_empty = self.latest.is_quiet
            && self.latest.newest.is_some_and(|newest| {
                newest.decree >= view.target && view.ballot.is_none_or(|ballot| ballot == newest.ballot)
            });
        self.is_same_history(view) && (store.position() >= Some(view.target) || is_rest_empty)
    }

    /// Whether a process in `view` has been compared with the archive.
    pub(super) fn is_same_history(&self, view: &View) -> bool {
        view.members.iter().any(|member| self.compared.contains(&process_of(&member.answer)))
    }

    /// Why the archive does not cover `view`.
    pub(super) fn obstacle(&self, store: &Store, view: &View) -> String {
        let position = store.position().unwrap_or_default();
        if view.members.is_empty() {
            format!("no member answers ({})", view.failures.join("; "))
        } else if view.ballot.is_none() && view.has_legacy_primary {
            "the legacy primary has not shown its majority, which takes it three heartbeats if it has one"
                .to_owned()
        } else if view.ballot.is_none() {
            "no member that answers is a primary with a majority".to_owned()
        } else if view.passed < position {
            format!(
                "the set is behind the archive, which has decree {position}: its members may be on old directories"
            )
        } else if self.failing.is_some() {
            format!(
                "no member sends decree {}; after `rsl checkpoint`, the archive continues with a gap",
                position.next()
            )
        } else if store.lost_decree().is_some() {
            "the archive has lost its newest entries, and no member has sent them again yet".to_owned()
        } else {
            "the archive is behind the set".to_owned()
        }
    }

    /// Fetches once from the source, and from the others if that is not enough.
    pub(super) fn step(&mut self, store: &mut Store, view: &Arc<View>) -> Result<(), Failure> {
        if store.position().is_none() {
            let Some(checkpoint) = view.newest_checkpoint() else { return Ok(()) };
            self.jump(store, checkpoint);
        }
        let has_had_time = view.ended.elapsed() >= SOURCE_GRACE;
        if let Some(source) = self.source.clone() {
            let attempt = self.poll(store, &source)?;
            self.has_seen_checkpoint = attempt.checkpoint > self.latest.checkpoint;
            self.latest = attempt;
        }
        let has_failed = self.source.is_none() || self.latest.error.is_some();
        let is_behind = has_had_time && !self.covers(store, view);
        if (has_failed || is_behind) && self.swept != Some(view.ended) {
            self.swept = Some(view.ended);
            self.sweep(store, view)?;
        }
        Ok(store.flush()?)
    }

    /// Tries the other members until one is far enough.
    fn sweep(&mut self, store: &mut Store, view: &View) -> Result<(), Failure> {
        let before = store.position();
        let old_source = self.source.as_ref().map(Member::id);
        let mut attempts = Vec::from_iter(old_source.map(|_| self.latest.clone()));
        for member in view.members.iter().filter(|member| Some(member.id()) != old_source) {
            let position = store.position();
            let attempt = self.poll(store, member)?;
            attempts.push(attempt.clone());
            // A log is newer if its last vote is: by ballot first, because a deposed primary's may be long.
            let rank = |attempt: &Attempt| attempt.newest.map(|newest| (newest.ballot, newest.decree));
            let is_better = self.latest.error.is_some() || rank(&attempt) > rank(&self.latest);
            if store.position() > position
                || (attempt.error.is_none() && (is_better || self.source.is_none()))
            {
                self.source = Some(member.clone());
                self.latest = attempt;
            }
            if self.latest.error.is_none() && self.covers(store, view) {
                break;
            }
        }
        if self.latest.error.is_some() {
            self.source = None;
        }
        self.progress.set_source(self.source.as_ref().map(Member::id));

        // A log that reaches the last chosen decree only waits for the vote that proves it.
        let reaches_end =
            |attempt: &Attempt| attempt.newest.is_some_and(|newest| newest.decree >= view.passed);
        let has_passed_next = Some(view.passed) > store.position();
        if store.position() > before || !has_passed_next || attempts.iter().any(reaches_end) {
            self.failing = None;
        } else if view.sees_lag {
            // The first round does not count, because the second follows it at once.
            self.note_failed_sweep(store, view, &attempts);
        }
        Ok(())
    }

    fn note_failed_sweep(&mut self, store: &mut Store, view: &View, attempts: &[Attempt]) {
        let (since, count) = self.failing.get_or_insert((Instant::now(), 0));
        *count += 1;
        let is_certain = view.is_complete && attempts.iter().all(|attempt| attempt.error.is_none());
        if *count < SWEEPS_FOR_GAP || (!is_certain && since.elapsed() < PATIENCE_IN_DOUBT) {
            return;
        }
        // A base of the archive that is ahead of its log leaves the smallest gap.
        let own_base =
            store.bases().iter().map(|base| base.decree).find(|base| Some(*base) > store.position());
        let checkpoint = attempts.iter().filter_map(|attempt| attempt.checkpoint).max();
        let (Some(position), Some(next_base)) = (store.position(), own_base.or(checkpoint)) else { return };
        if next_base > position {
            if store.newest_base().is_some() {
                self.progress.warn(format_args!(
                    "the archive has a gap: no member that answers still has decree {}, so it continues after \
                     decree {next_base} (see docs/RECOVERY.md#the-archive-is-behind-or-has-a-gap)",
                    position.next()
                ));
            }
            self.jump(store, next_base);
        }
    }

    fn jump(&mut self, store: &mut Store, decree: Decree) {
        store.continue_after(decree);
        self.latest = Attempt::default();
        self.failing = None;
        self.has_jumped = true;
    }

    /// Archives what the log of `member` proves.
    fn poll(&mut self, store: &mut Store, member: &Member) -> Result<Attempt, Failure> {
        let answer = match member.status(store.set) {
            Ok(answer) => answer,
            Err(why) => return Ok(Attempt { error: Some(why), ..Attempt::default() }),
        };
        let last = store.position().expect("the log is followed from a checkpoint on");
        let accepted = answer.status.header.position();
        let is_compared = self.compared.contains(&process_of(&answer));
        let is_source = self.source.as_ref().is_some_and(|source| source.id() == member.id());
        if is_compared && is_source && self.latest.is_quiet && self.latest.newest == Some(accepted) {
            return Ok(Attempt { checkpoint: checkpoint_of(&answer), ..self.latest.clone() });
        }

        let offered = answer.status.log.min_decree_in_log;
        let starts = if is_compared { vec![last.next()] } else { store.witnesses.starts(last, offered) };
        let mut attempt = Attempt::default();
        for start in starts {
            attempt = self.fetch(store, member, &answer, start)?;
            // Compare less only if the member has later votes than those to which its older log leads.
            let has_hole =
                accepted.decree > last && attempt.newest.is_none_or(|newest| newest.decree <= last);
            let lacks_start = attempt.newest.is_none() && accepted.decree >= start;
            if attempt.error.is_some() || store.position() > Some(last) || !(has_hole || lacks_start) {
                break;
            }
        }
        Ok(attempt)
    }

    fn fetch(
        &mut self,
        store: &mut Store,
        member: &Member,
        answer: &ask::Answer,
        start: Decree,
    ) -> Result<Attempt, Failure> {
        let mut attempt = Attempt { checkpoint: checkpoint_of(answer), ..Attempt::default() };
        let mut records = match open(member, store.set, Message::FetchVotes, start) {
            Ok(stream) => RecordStream::new(stream, u32::MAX.into()),
            Err(error) => return Ok(Attempt { error: Some(error.to_string()), ..attempt }),
        };
        // Another member usually has the vote that a link names, so all are asked for that first.
        let loose_links_after = self.failing.map(|_| answer.status.log.checkpointed_decree);
        let mut prover = Prover::new(start, loose_links_after);
        let before = store.position();
        let mut ticked = Instant::now();
        let has_ended = loop {
            let record = match records.next_record() {
                Ok(Some(record)) => record,
                Ok(None) => break true,
                Err(error) => {
                    attempt.error = matches!(error, StreamError::Io(_)).then(|| error.to_string());
                    break false;
                }
            };
            let Ok(proved) = prover.take(record) else { break false };
            for vote in proved {
                attempt.newest = Some(vote.position());
                self.archive(store, member, vote)?;
            }
            attempt.newest = prover.unproved().back().map(Vote::position).or(attempt.newest);
            if ticked.elapsed() >= TICK {
                ticked = Instant::now();
                store.tick()?;
                self.progress.update(store);
                if self.progress.is_stopping() {
                    break false;
                }
            }
        };
        attempt.is_quiet = has_ended && prover.unproved().iter().all(Vote::is_empty);

        if store.position() > before {
            self.compared.clear();
            self.failing = None;
        }
        if attempt.newest.is_some() && Some(prover.proved()) == store.position() {
            self.compared.retain(|(id, _)| *id != member.id());
            self.compared.push(process_of(answer));
        }
        Ok(attempt)
    }

    /// Appends a chosen vote, or compares it if the archive has its decree.
    fn archive(&self, store: &mut Store, member: &Member, vote: Vote) -> Result<(), Failure> {
        if Some(vote.decree()) > store.position() {
            if let Some(members) = vote.reconfiguration() {
                self.members.learn(vote.header().configuration.saturating_add(1), members);
            }
            store.append(vote, Time::reaching((store.clock)().wall))?;
        } else if store.witnesses.contradict(&vote) {
            return Err(Failure::Refused(format!(
                "member {} has committed other requests or members at decree {} than the archive has, so the set has \
                 another history now. Keep this archive, and begin a new one in another directory",
                member.id(),
                vote.decree()
            )));
        }
        Ok(())
    }
}

/// Sends a FetchVotes or a FetchCheckpoint. It names the set and no member [V7-45].
pub(super) fn open(
    member: &Member,
    set: SetId,
    request: fn(Header) -> Message,
    decree: Decree,
) -> Result<LearnStream, LearnError> {
    let header = Header { checksum: set.fingerprint(), ..ask::header(decree) };
    learn::open(member.port, &request(header), ask::timeouts(TIMEOUT), &LearnCanceller::default())
}
