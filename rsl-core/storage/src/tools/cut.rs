//! Decides which of the requests logged after a backup are restored. The *cut* is the position at which the
//! restored history ends.

use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;

use super::checks::journal_problem;
use super::chosen::{ChosenEnd, ChosenVotes, read_chosen, read_from};
use super::restore::BackupError;
use crate::Disk;
use crate::types::{CommandPosition, Decree};
use crate::wire::Vote;

/// How much of the logs after a backup is restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Until {
    /// Restores everything that the logs prove to be committed. The restore is refused if they end with
    /// further requests, because those may have been acknowledged.
    End,
    /// Restores everything before the command at this position. If the position's index is 0, its whole
    /// decree is excluded.
    Position(CommandPosition),
    /// Restores everything before the first batch whose timestamp is at or after this time. The restore is
    /// refused if a command may be on the wrong side of that cut.
    Time(SystemTime),
}

/// Functions that decode and encode the timestamps of a `Replicated` service, in microseconds since 1970. The
/// caller supplies these functions, because the formats are defined in a higher-level crate.
#[derive(Clone, Copy, Debug)]
pub struct Timekeeping {
    /// Reads the timestamp from a saved state. Returns 0 if the state has no timestamp, and `None` if the
    /// service is not a `Replicated`.
    pub of_state: fn(&mut dyn Read) -> Option<u64>,
    /// Computes the time of a vote's batch from the time of the previous batch.
    pub after: fn(u64, &Vote) -> u64,
    /// Encodes a request that carries only the given time.
    pub alarm: fn(u64) -> Bytes,
    /// Returns the positions of the earlier commands that a vote marks as skipped.
    pub skips: fn(&Vote) -> Vec<CommandPosition>,
}

/// The logs of a member, from the decree of a backup on.
pub(super) struct LogsAfter {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    /// Supplies the votes in place of the logs in `dir`.
    pub(super) other_source: Option<Arc<dyn ChosenVotes>>,
    /// The last decree that the backup includes.
    pub(super) backup: Decree,
    /// The timestamp stored in the backup, or `None` if the service is not a `Replicated`.
    pub(super) time: Option<u64>,
    pub(super) timekeeping: Timekeeping,
}

/// The point in the log at which a restore ends.
#[derive(Debug)]
pub(super) struct Cut {
    /// The position of the first command that is not restored.
    pub(super) position: CommandPosition,
    /// The configuration cookie of the last membership change before the restore point.
    pub(super) cookie: Option<Bytes>,
    /// The votes that are not restored only because the logs do not prove that they were committed.
    pub(super) unproved: Vec<Vote>,
}

/// What a restore keeps of one decree. A membership change has no requests.
pub(super) struct Kept<'a> {
    vote: &'a Vote,
    /// How many of the vote's requests are kept.
    count: u32,
    /// A request that follows them, and only carries the time of their batch.
    alarm: Option<Bytes>,
}

impl Kept<'_> {
    pub(super) fn decree(&self) -> Decree {
        self.vote.decree()
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &[u8]> + Clone {
        self.vote.request_slices().take(self.count as usize).chain(self.alarm.as_deref())
    }
}

impl LogsAfter {
    /// Whether the service is a `Replicated`. Only the state of such a service has a timestamp.
    pub(super) const fn is_replicated_service(&self) -> bool {
        self.time.is_some()
    }

    /// Calls `keep` with each decree to restore.
    ///
    /// # Errors
    /// When the logs do not cover all decrees from the backup to `until`. The caller must then discard the
    /// requests passed to `keep`.
    pub(super) fn walk(&self, until: Until, keep: &mut dyn FnMut(Kept<'_>)) -> Result<Cut, BackupError> {
        let limit = self.last_needed(until)?;
        let mut cut =
            Cut { position: CommandPosition::after(self.backup), cookie: None, unproved: Vec::new() };
        let mut time = self.time.unwrap_or(0);
        // Set from the first batch on that a cut by time excludes.
        let mut is_past_cut = false;
        let mut last_request_count = 0;
        let end = self.read(limit, &mut |vote| {
            if self.is_replicated_service() {
                time = (self.timekeeping.after)(time, vote);
            }
            if excludes(until, time) {
                is_past_cut = true;
            }
            if is_past_cut {
                return;
            }
            let mut kept = Kept { vote, count: vote.request_count(), alarm: None };
            cut.position = CommandPosition::after(vote.decree());
            last_request_count = vote.request_count();
            if let Until::Position(position) = until
                && position.decree == vote.decree()
                && position.index < last_request_count
            {
                cut.position = position;
                kept.count = position.index;
                // Preserve the batch's timestamp by appending a request that carries nothing else. The kept
                // requests were applied with that timestamp, but the request that supplied it may just have
                // been dropped.
                if time > 0 {
                    kept.alarm = Some((self.timekeeping.alarm)(time));
                }
            }
            if let Some(members) = vote.reconfiguration() {
                cut.cookie = Some(members.cookie.clone());
            }
            keep(kept);
        });

        // Check that the logs have reached the requested cut.
        let last_cut = CommandPosition::after(end.last);
        let no_time = || {
            let why = "the requests of this service carry no time: name a position or a decree, up to";
            self.offer(why, last_cut)
        };
        let decree_of = |position| CommandPosition { index: 0, ..position };
        match until {
            Until::Position(_) if end.last < limit => Err(self.cut_not_reached(&end)),
            Until::Position(position) if position.index > 0 && !self.is_replicated_service() => Err(self.offer(
                "only the log of a `Replicated` service can be cut inside a decree: name a decree, such as",
                decree_of(position),
            )),
            // The position may be that of a request, or directly after the last one.
            Until::Position(position) if position.index > last_request_count => {
                let why = format!(
                    "there is no position {position}: decree {} has {last_request_count} requests. The cut before \
                     that decree is",
                    position.decree
                );
                Err(self.offer(&why, decree_of(position)))
            }
            Until::Time(_) if !self.is_replicated_service() => Err(no_time()),
            // The logs were read to their end, and no batch had a timestamp.
            Until::Time(_) if time == 0 && end.problem.is_none() => Err(no_time()),
            Until::Time(_) if !is_past_cut => Err(self.cut_not_reached(&end)),
            Until::End => self.require_complete_logs(&end).map(|()| Cut { unproved: end.unproved, ..cut }),
            Until::Position(_) | Until::Time(_) => Ok(cut),
        }
    }

    /// A refusal that no other cut would cure.
    pub(super) fn refusal(&self, reason: String) -> BackupError {
        BackupError::Logs { path: self.dir.clone(), reason, cut: None }
    }

    /// A refusal that ends with a cut that works. `why` leads up to that cut.
    pub(super) fn offer(&self, why: &str, cut: CommandPosition) -> BackupError {
        BackupError::Logs { path: self.dir.clone(), reason: format!("{why} --until {cut}"), cut: Some(cut) }
    }

    fn read(&self, limit: Decree, each: &mut dyn FnMut(&Vote)) -> ChosenEnd {
        match &self.other_source {
            Some(source) => read_from(&**source, self.backup, limit, each),
            None => read_chosen(&self.disk, &self.dir, self.backup, limit, each),
        }
    }

    /// Returns the last decree to read for `until`, or the maximum decree if the end is not known in advance.
    fn last_needed(&self, until: Until) -> Result<Decree, BackupError> {
        let is_before_backup = matches!(until, Until::Position(position) if position.decree <= self.backup);
        if is_before_backup || self.time.is_some_and(|time| excludes(until, time)) {
            let why = format!(
                "the cut is before the backup, which has the state after decree {}: use an earlier backup, or keep \
                 all of this one with",
                self.backup
            );
            return Err(self.offer(&why, CommandPosition::after(self.backup)));
        }
        Ok(match until {
            Until::Position(position) if position.index == 0 => position.decree.previous(),
            Until::Position(position) => position.decree,
            Until::Time(_) | Until::End => Decree(u64::MAX),
        })
    }

    /// The reason, if any, why a part of the directory's history could not be read from the logs.
    fn problem(&self, end: &ChosenEnd) -> Option<String> {
        journal_problem(&*self.disk, &self.dir).or_else(|| end.problem.clone())
    }

    fn cut_not_reached(&self, end: &ChosenEnd) -> BackupError {
        if self.other_source.is_some() {
            let why = end.problem.clone().unwrap_or_else(|| format!("it has no decree after {}", end.last));
            return self.refusal(why);
        }
        let why = format!(
            "the logs do not reach the cut: they prove no decree after {} to be chosen{}. Use the directory of another \
             member. The last cut that works with this one is",
            end.last,
            self.problem(end).map(|problem| format!(" ({problem})")).unwrap_or_default(),
        );
        self.offer(&why, CommandPosition::after(end.last))
    }

    /// Fails if the logs could not be read to their end, or if they end before the backup. Requests may be
    /// dropped only if the operator explicitly gives a restore point.
    fn require_complete_logs(&self, end: &ChosenEnd) -> Result<(), BackupError> {
        let why = match (self.problem(end), end.newest.filter(|newest| *newest < self.backup)) {
            (Some(problem), _) => format!(
                "the logs cannot be followed after decree {} ({problem}). Use the directory of another member, or give up the \
                 rest with",
                end.last
            ),
            (None, Some(newest)) => format!(
                "the logs end with decree {newest}, and the backup has the state after decree {}. Use the directory of \
                 another member, or keep only the backup with",
                self.backup
            ),
            (None, None) => return Ok(()),
        };
        Err(self.offer(&why, CommandPosition::after(end.last)))
    }
}

/// Returns whether `until` excludes a batch with the timestamp `time` from the restore.
fn excludes(until: Until, time: u64) -> bool {
    let Until::Time(cut) = until else { return false };
    Duration::from_micros(time) >= cut.duration_since(UNIX_EPOCH).unwrap_or_default()
}
