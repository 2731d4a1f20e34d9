//! Handles log damage that other members can repair. The replay stops before the damage, and the replica does
//! not vote until it has fetched the rest. The caller must enable this repair. Otherwise startup fails, as in
//! the legacy library [STOR-30] [HARD-375].

use super::records::CurrentLog;
use super::{Replay, ScannedLog};
use crate::format::{LogEnd, PAGE, Promise, ReadAt, Tail, TailRecord, read_exact_at};
use crate::outcome::{Note, RestoreError, RestoreReason};
use crate::types::{Position, RareBranch};

/// Which missing data a replica can fetch from other members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PeerRepair {
    /// Nothing can be fetched: the replica is alone, or the caller is a tool.
    #[default]
    None,
    /// The replica may start despite a damaged checkpoint, and fetch the missing decrees from other
    /// members [HARD-374]. Repairing a damaged log requires `All`.
    Checkpoints,
    /// The replica can fetch any missing data.
    All,
}

impl Replay<'_> {
    /// Whether other members, if the set has any, can repair this error.
    fn can_repair(&self, error: &RestoreError) -> bool {
        let is_damage = matches!(
            *error.reason,
            RestoreReason::Damaged(_)
                | RestoreReason::DamagedTail(_)
                | RestoreReason::PartialPage
                | RestoreReason::TornInside(_)
                | RestoreReason::EmptyBallot
                | RestoreReason::Gap { .. }
                | RestoreReason::NotNext { .. }
                | RestoreReason::DecisionWithoutVote(_)
        );
        self.peer_repair == PeerRepair::All && is_damage
    }

    fn has_peers(&self) -> bool {
        self.voting_configuration.members.nodes.len() > 1
    }

    /// Stops the replay at the damage at `offset` in `log`. Returns `error` if other members cannot repair
    /// the damage.
    ///
    /// The rest of the log may have held votes and promises that are now unknown, so the directory is marked
    /// as having lost data. The progress file keeps the facts gathered from the intact records after the
    /// damage [HARD-395].
    pub(super) fn stop_at_damage(
        &mut self,
        error: RestoreError,
        log: CurrentLog<'_>,
        offset: u64,
    ) -> Result<(), RestoreError> {
        if !self.can_repair(&error) {
            return Err(error);
        }
        let after_damage = self.read_after_damage(log.name, offset)?;
        // Fail if this is the only member, because nobody can supply the lost entries. Former members lack
        // the decrees that were committed after they left.
        let has_peers = match after_damage.member_count {
            Some(count) => count > 1,
            None => self.has_peers(),
        };
        if !has_peers {
            return Err(error);
        }
        RareBranch::LogRepaired.reached();

        if !self.has_lost_data() {
            // If this damage is the only loss, the newest intact vote after it is this member's last vote.
            // The member has all its votes again once it has fetched that one.
            self.progress.newest = after_damage.newest.filter(|vote| !self.may_have_lost_vote_after(*vote));
        }
        self.progress.chosen = self.progress.chosen.max(after_damage.chosen);
        self.progress.configuration = self.progress.configuration.max(after_damage.configuration);
        self.promised = self.promised.max(after_damage.promised);
        self.require_relearning(Promise::all_lost(after_damage.configuration));
        self.stopped_at_damage = true;
        if self.torn_vote.take().is_some()
            && let Some(previous_log) = self.logs.last_mut()
        {
            // The previous log ended in a bad record that might have been a torn write. Treat that record as
            // damage too.
            previous_log.is_damaged = true;
        }

        let name = log.name;
        let path = log.path.to_owned();
        // Keep this log up to the damage, unless none of it was replayed. All later logs are set aside.
        let is_unreplayed = offset == 0 || log.repeats_earlier_log || self.is_past_gap();
        if is_unreplayed {
            self.logs_after_gap.push(name);
        } else {
            let end = LogEnd { offset, tail: Tail::Clean, size: offset };
            self.logs.push(ScannedLog { is_damaged: true, ..log.scanned(end) });
        }
        self.logs_after_gap.extend(self.listing.logs.iter().filter(|later| **later > name));
        self.notes.push(Note::LogDamaged { path, offset, reason: error.reason.to_string() });
        Ok(())
    }

    /// Whether other files suggest that the log once held a vote after `vote`.
    fn may_have_lost_vote_after(&self, vote: Position) -> bool {
        vote.decree < self.progress.chosen || self.lacks_recorded_log() || self.relearn.is_some()
    }

    /// Decides whether a complete last record with a wrong checksum is damage (true) or an interrupted write
    /// (false). A damaged record may have been acknowledged.
    ///
    /// A record with an all-zero page is an interrupted write. In a log with preallocated zeroes, a write
    /// that stopped within its last page cannot be told from damage. A replica with peers then assumes
    /// damage, and fetches the record again. A sole member assumes an interrupted write, because it could
    /// never start otherwise.
    pub(super) fn counts_as_damage<S: ReadAt + ?Sized>(
        &self,
        log: &CurrentLog<'_>,
        file: &S,
        offset: u64,
        tail: &TailRecord,
    ) -> bool {
        // Without a repair by other members, the caller drops or refuses the record as the settings say.
        if self.peer_repair != PeerRepair::All {
            return false;
        }
        let mut record = vec![0; usize::try_from(tail.length).unwrap_or_default()];
        if read_exact_at(file, offset, &mut record).is_err() {
            return false;
        }

        let page_size = usize::try_from(PAGE).unwrap_or(usize::MAX);
        let has_zero_page = record.chunks(page_size).any(|page| page.iter().all(|&byte| byte == 0));
        if has_zero_page {
            return false;
        }
        let may_be_interrupted = self.may_be_preallocated(log) && record.last() == Some(&0);
        self.has_peers() || !may_be_interrupted
    }
}
