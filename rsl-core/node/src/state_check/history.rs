//! The hash of the committed history [V7-47].
//!
//! The hash covers requests and changes of the members, and continues across restarts and copies of
//! checkpoints. It begins anew only at a checkpoint that came without a hash. The history before that
//! checkpoint is then unknown.

use std::collections::VecDeque;

use super::checksums::{Checksums, Comparison, compare, term};
use crate::engine::Limits;
use crate::types::Decree;
use crate::wire::{HistorySample, ListHash, Vote};

/// The approximate number of hashes in the identity file.
const STORED_HASHES: usize = 128;

#[derive(Debug, Default)]
pub(crate) struct History {
    /// A sparse sample of the hashes, which reaches back to where hashing began.
    sums: Checksums,
    /// One hash for each decree that is still readable from the log, oldest first.
    recent: VecDeque<u64>,
    /// The membership has not changed since this decree.
    unchanged_from: Decree,
}

fn checksum_of(vote: &Vote) -> u64 {
    match vote.reconfiguration() {
        Some(members) => ListHash::of(members).sum(),
        None if vote.request_count() > 0 => vote.checksum_of_requests(),
        None => 0,
    }
}

impl History {
    /// Resumes the history hash at the checkpoint of `decree`. If `known` has no hash for that decree,
    /// hashing restarts from 0.
    pub(crate) fn resume(decree: Decree, known: &[(Decree, u64)]) -> History {
        let known = known.iter().position(|(at, _)| *at == decree).map(|place| &known[..=place]);
        let sums = Checksums::resume(known.unwrap_or(&[(decree, 0)]));
        History { recent: sums.after(decree).into_iter().collect(), sums, unchanged_from: decree }
    }

    /// Adds a committed entry.
    pub(crate) fn add(&mut self, vote: &Vote) {
        let decree = vote.decree();
        if decree.follows(self.last()) {
            let hash = self.sums.add(decree, checksum_of(vote));
            self.recent.push_back(hash);
            if vote.reconfiguration().is_some() {
                self.unchanged_from = decree;
            }
        } else if decree > self.last() {
            *self = History::resume(decree, &[]);
        }
    }

    /// Drops the hashes before `first`, because those entries are not read from the log again.
    pub(crate) fn trim(&mut self, first: Decree, limits: &Limits) {
        let needed = usize::try_from(self.last().0.saturating_sub(first.0)).unwrap_or(usize::MAX);
        // Add one for `first` itself, and one for the hash before it, which `contradicts` needs.
        let kept = needed.saturating_add(2).max(limits.history_hashes);
        self.recent.drain(..self.recent.len().saturating_sub(kept));
    }

    pub(crate) const fn last(&self) -> Decree {
        self.sums.last()
    }

    /// The hash of the log up to and including `decree`, if it is known.
    pub(crate) fn after(&self, decree: Decree) -> Option<u64> {
        let back = usize::try_from(self.last().0.checked_sub(decree.0)?).ok()?;
        self.recent.iter().rev().nth(back).copied().or_else(|| self.sums.after(decree))
    }

    /// Returns true if the hashes show that a different entry was committed at the decree of `vote`.
    pub(crate) fn contradicts(&self, vote: &Vote) -> bool {
        let decree = vote.decree();
        let hashes = self.after(decree).zip(self.after(decree.previous()));
        hashes.is_some_and(|(after, before)| after.wrapping_sub(before) != term(decree, checksum_of(vote)))
    }

    /// Returns true if another member's hashes show that its committed entries differ from this replica's.
    pub(crate) fn differs_from(&self, theirs: &[(Decree, u64)]) -> bool {
        matches!(compare(|decree| self.after(decree), theirs), Some(Comparison::Different(..)))
    }

    /// Returns whether another member's hashes prove that its history equals this replica's. The matching
    /// range must contain a request or cover the whole history, because two diverged sets also match while
    /// both are idle.
    pub(crate) fn is_confirmed_by(&self, theirs: &[(Decree, u64)]) -> bool {
        let Some(Comparison::Same(first, last)) = compare(|decree| self.after(decree), theirs) else {
            return false;
        };
        let covers_everything = first.previous() == Decree::ZERO;
        let has_request = self.after(first.previous()) != self.after(last);
        last == self.last() && (covers_everything || has_request)
    }

    /// Returns the initial hash, and the hash after each of `decrees` where it is known, in order of decree.
    fn hashes_at(&self, decrees: impl IntoIterator<Item = Decree>) -> Vec<(Decree, u64)> {
        let decrees = decrees.into_iter().chain([self.sums.first()]);
        let mut hashes: Vec<_> = decrees.filter_map(|decree| Some((decree, self.after(decree)?))).collect();
        hashes.sort_unstable();
        hashes.dedup();
        hashes
    }

    /// The log hashes that this replica reports to other members. They are taken at the checkpoint's decree,
    /// at the last decree, and at the last decree rounded down to multiples of 4, 16, 64 and so on.
    pub(crate) fn stated(&self, checkpoint: Option<Decree>) -> HistorySample {
        let without_low_bits = |bits: usize| Decree(self.last().0 >> bits << bits);
        // Two places of the sample are reserved for the checkpoint's hash and the initial hash.
        let rounded = (0..HistorySample::MAX - 2).map(|step| without_low_bits(2 * step));
        self.hashes_at(rounded.chain(checkpoint)).into_iter().collect()
    }

    /// Returns this replica's hashes at the decrees in `theirs`, so that a lagging member has hashes to
    /// compare. Returns `None` if that member is ahead.
    pub(crate) fn answer(&self, theirs: &[(Decree, u64)]) -> Option<HistorySample> {
        let is_behind = theirs.last().is_some_and(|(last, _)| *last <= self.last());
        is_behind.then(|| theirs.iter().filter_map(|(at, _)| Some((*at, self.after(*at)?))).collect())
    }

    /// The hashes that a restarted replica needs to continue from one of these checkpoints.
    pub(crate) fn to_store(&self, checkpoints: impl IntoIterator<Item = Decree>) -> Vec<(Decree, u64)> {
        self.hashes_at(
            self.sums.sample_of(STORED_HASHES).into_iter().map(|(decree, _)| decree).chain(checkpoints),
        )
    }

    /// Removes from `sample` the hashes that precede the last membership change, because
    /// `Summary::checksums` covers only the current configuration.
    pub(crate) fn since_change(&self, mut sample: Vec<(Decree, u64)>) -> Vec<(Decree, u64)> {
        sample.retain(|(decree, _)| *decree >= self.unchanged_from);
        sample
    }

    /// A sample of the history hashes for `Summary::checksums`.
    pub(crate) fn sample(&self) -> Vec<(Decree, u64)> {
        self.since_change(
            self.hashes_at(self.sums.sample().into_iter().map(|(at, _)| at).chain([self.unchanged_from])),
        )
    }

    /// A value that identifies this history when the replica fetches entries starting at `from`. It combines
    /// the decree at which hashing began with the hash of the entries before `from`. 0 means unknown.
    pub(crate) fn proof(&self, from: Decree) -> u64 {
        let Some(hash) = self.after(from.previous()) else { return 0 };
        let lower_half = hash & u64::from(u32::MAX);
        self.sums.first().0 << 32 | lower_half
    }

    /// Whether another member's [history value](Self::proof) shows that it has committed different entries
    /// before `from`.
    pub(crate) fn refutes(&self, from: Decree, proof: u64) -> bool {
        let own = self.proof(from);
        // The upper halves say where hashing began. The hashes are comparable only if those are equal.
        let are_comparable = own != 0 && proof != 0 && own >> 32 == proof >> 32;
        are_comparable && own != proof
    }

    /// `executed` is the last decree that the application has finished, and `passed` the last chosen one.
    pub(crate) fn check_invariants(&self, executed: Decree, passed: Decree, checkpoint: Decree) {
        let last = self.last();
        assert!(last >= passed, "the hash covers every chosen decree [V7-47]");
        // After a copy of a later checkpoint, the hash continues from there.
        assert!(last == passed || last == checkpoint, "the hash covers only chosen decrees [V7-47]");
        let unchecked_through = executed.max(checkpoint);
        let can_check_backlog = last.0.saturating_sub(unchecked_through.0) < self.recent.len() as u64;
        assert!(can_check_backlog, "a vote after the checkpoint can be checked when read back [V7-47]");
        assert!(self.recent.back().copied() == self.sums.after(last), "there is one hash of the history");
        assert!((self.sums.first()..=last).contains(&self.unchanged_from), "samples begin at a known hash");
        self.sums.check_invariants();
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests;
