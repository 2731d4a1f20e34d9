//! The files in which a transfer or a scrub has found damage, and what the replica offers in their place. A
//! file that transfers repeatedly fail to read counts as damaged too [XFER-56].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::{io, mem};

use rsl_core_protocol::format::FileName;
use rsl_core_protocol::types::{Decree, RareBranch};
use rsl_core_protocol::wire::LogRange;
use rsl_core_storage::Listing;

use super::Files;

/// A file counts as damaged when this many transfers in a row have failed to read it. A single error may
/// pass, and says nothing about the stored bytes.
const READ_ERRORS_FOR_DAMAGE: u32 = 3;

/// An unreadable checkpoint that no other one stands in for is offered again after this many checks of the
/// directory, which take about ten seconds.
const CHECKS_BEFORE_RETRY: u32 = 7;

#[derive(Clone, Copy, Debug, Default)]
struct ReadErrors {
    count: u32,
    last_offset: u64,
    /// The checks of the directory since the last error at which the replica has offered no checkpoint.
    checks_without_offer: u32,
}

impl ReadErrors {
    const fn is_repeated(self) -> bool {
        self.count >= READ_ERRORS_FOR_DAMAGE
    }
}

/// The part of the runbook for trouble with this file.
const fn runbook_for(name: FileName) -> &'static str {
    match name {
        FileName::Log(_) => "docs/RECOVERY.md#a-damaged-log",
        FileName::Checkpoint(_) => "docs/RECOVERY.md#a-damaged-checkpoint",
    }
}

#[derive(Debug, Default)]
pub(super) struct Damage {
    /// Each damaged file, with the offset of the last damage that is known in it.
    files: BTreeMap<FileName, u64>,
    /// The failed reads of each file, since a transfer last got past the place of the failure. A file with
    /// wrong bytes has no entry.
    read_errors: BTreeMap<FileName, ReadErrors>,
    /// The files that the last scrub could not read.
    unreadable: BTreeSet<FileName>,
    /// What the replica offers in place of its current checkpoint and its logs.
    substitute: Option<LogRange>,
    /// A log that a restart may need is damaged, and the engine has not been told.
    needs_new_log: bool,
}

impl Damage {
    /// Puts the current checkpoint on offer again if only read errors have withdrawn it, and no other one has
    /// stood in for a while. The errors may have passed, and a new checkpoint may need the very member that
    /// waits for this one. The next error withdraws it at once.
    fn retry_unreadable(&mut self, current: FileName) {
        let offers_none = self.substitute.is_some_and(|offer| offer.checkpoint_size == 0);
        if offers_none && let Some(errors) = self.read_errors.get_mut(&current) {
            errors.checks_without_offer += 1;
            if errors.checks_without_offer >= CHECKS_BEFORE_RETRY {
                self.files.remove(&current);
            }
        }
    }
}

impl Files {
    /// Whether a restart may need this file.
    pub(super) fn is_needed(&self, name: FileName) -> bool {
        match name {
            FileName::Log(log) => log >= self.index.oldest(),
            FileName::Checkpoint(decree) => Some(decree) == self.current_checkpoint(),
        }
    }

    pub(super) fn note_damage(&self, name: FileName, offset: u64, reason: &str) {
        self.damage.lock().read_errors.remove(&name);
        self.withdraw(name, offset, reason);
    }

    fn withdraw(&self, name: FileName, offset: u64, reason: &str) {
        let is_needed_log = matches!(name, FileName::Log(_)) && self.is_needed(name);
        let mut damage = self.damage.lock();
        let known_offset = damage.files.get(&name).copied();
        let is_new = known_offset.is_none();
        damage.files.insert(name, offset.max(known_offset.unwrap_or(0)));
        damage.needs_new_log |= is_needed_log && is_new;
        drop(damage);
        if is_new {
            self.alert_damage(name, &format!("offset {offset}: {reason}"));
        }
    }

    /// Records that a transfer has failed to read a file at `offset`.
    pub(super) fn note_read_error(&self, name: FileName, offset: u64, error: &io::Error) {
        let mut damage = self.damage.lock();
        if damage.files.contains_key(&name) && !damage.read_errors.contains_key(&name) {
            // The file has wrong bytes, which no later read can refute.
            drop(damage);
            return self.withdraw(name, offset, &error.to_string());
        }
        let errors = damage.read_errors.entry(name).or_default();
        let count = errors.count.saturating_add(1);
        *errors = ReadErrors { count, last_offset: offset, checks_without_offer: 0 };
        let is_repeated = errors.is_repeated();
        drop(damage);
        if is_repeated {
            self.withdraw(name, offset, &format!("reading fails repeatedly: {error}"));
        } else {
            let path = self.directory.file(name);
            let see = runbook_for(name);
            tracing::warn!(path = %path.display(), %error, see, "a file cannot be read, so it is not sent");
        }
    }

    /// Records that this part of a file has been read. That refutes an earlier read error in it.
    pub(super) fn note_readable(&self, name: FileName, part: Range<u64>) {
        let mut damage = self.damage.lock();
        if damage.read_errors.get(&name).is_some_and(|errors| part.contains(&errors.last_offset)) {
            damage.read_errors.remove(&name);
            damage.files.remove(&name);
        }
    }

    pub(super) fn alert_damage(&self, name: FileName, reason: &str) {
        let see = runbook_for(name);
        let path = self.directory.file(name);
        tracing::error!(alert = true, path = %path.display(), reason, see, "a file is damaged; check the disk");
    }

    /// Records that a file has been verified from its beginning to its end.
    pub(super) fn note_intact(&self, name: FileName) {
        let mut damage = self.damage.lock();
        damage.files.remove(&name);
        damage.read_errors.remove(&name);
        damage.unreadable.remove(&name);
        if self.current_checkpoint().map(FileName::Checkpoint) == Some(name) {
            damage.substitute = None;
        }
    }

    pub(super) fn is_damaged(&self, name: FileName) -> bool {
        self.damage.lock().files.contains_key(&name)
    }

    pub(super) fn set_unreadable(&self, files: BTreeSet<FileName>) {
        self.damage.lock().unreadable = files;
    }

    /// The number of files that are damaged, or that the last scrub or repeated transfers could not read.
    pub(super) fn count_damaged(&self) -> u64 {
        let damage = self.damage.lock();
        let mut names: BTreeSet<_> = damage.files.keys().chain(&damage.unreadable).collect();
        names.extend(
            damage.read_errors.iter().filter(|(_, errors)| errors.is_repeated()).map(|(name, _)| name),
        );
        names.len() as u64
    }

    /// Whether a member that fetches the votes from this decree on would meet known damage.
    pub(super) fn has_damage_from(&self, decree: Decree) -> bool {
        let files = self.damage.lock().files.clone();
        if files.is_empty() {
            return false;
        }
        self.logs_from(decree)
            .any(|(name, range)| files.get(&name).is_some_and(|offset| range.contains(offset)))
    }

    /// Returns true once for each damaged log that a new log and a checkpoint have to replace.
    pub(crate) fn take_need_for_new_log(&self) -> bool {
        mem::take(&mut self.damage.lock().needs_new_log)
    }

    /// What the replica offers because its current checkpoint or one of its logs is damaged.
    pub(crate) fn substitute(&self) -> Option<LogRange> {
        self.damage.lock().substitute
    }

    /// Forgets the damaged files that are gone, and updates the substitute. Blocks on disk I/O.
    pub(super) fn review_damage(&self) {
        let mut damage = self.damage.lock();
        if damage.files.is_empty() && damage.read_errors.is_empty() {
            damage.substitute = None;
            return;
        }
        let current = self.current_checkpoint();
        if let Some(current) = current {
            damage.retry_unreadable(FileName::Checkpoint(current));
        }
        let mut files = damage.files.clone();
        drop(damage);
        let Ok(listing) = Listing::read(&**self.directory.disk(), self.directory.path()) else { return };

        // The index also serves older logs that no restart needs. Stop serving each damaged one, and those
        // before it, which a gap now follows. `drop_older` includes `log` itself, and never drops a log that
        // a restart needs.
        for name in files.keys() {
            if let FileName::Log(log) = *name {
                self.index.drop_older(log);
            }
        }
        let substitute = current.and_then(|current| self.find_substitute(current, &listing));

        let mut damage = self.damage.lock();
        // New damage or a new checkpoint makes the result obsolete.
        if damage.files == files && self.current_checkpoint() == current {
            let is_present = |name: &FileName| match name {
                FileName::Log(log) => listing.logs.contains(log),
                // The current checkpoint still needs a substitute if somebody has deleted it.
                FileName::Checkpoint(decree) => {
                    listing.checkpoints.contains(decree) || Some(*decree) == current
                }
            };
            files.retain(|name, _| is_present(name));
            damage.files = files;
            damage.read_errors.retain(|name, _| is_present(name));
            damage.substitute = substitute;
        }
    }

    /// Chooses what to offer. After damage in a log, that is the current checkpoint and only the votes after
    /// it. After damage in that checkpoint, it is the logs, with an older checkpoint if one is usable.
    /// Returns `None` if the replica keeps its ordinary offer.
    fn find_substitute(&self, current: Decree, listing: &Listing) -> Option<LogRange> {
        let offer = |checkpoint: Option<Decree>, min_decree_in_log| LogRange {
            min_decree_in_log,
            checkpointed_decree: checkpoint.unwrap_or_default(),
            checkpoint_size: checkpoint.map_or(0, |decree| listing.size(FileName::Checkpoint(decree))),
        };
        if !self.is_damaged(FileName::Checkpoint(current)) {
            let has_damaged_log =
                self.index.files().iter().any(|log| self.is_damaged(FileName::Log(log.name)));
            if !has_damaged_log {
                // Nothing that the replica offers is damaged.
                return None;
            }
            if self.has_damage_from(current.next()) {
                // No offer avoids this damage. Until a checkpoint leads past it, the votes before it are
                // better than nothing.
                return None;
            }
            RareBranch::LogWithdrawn.reached();
            return Some(offer(Some(current), current.next()));
        }

        // The current checkpoint is damaged, so the other members need the logs before it.
        RareBranch::CheckpointWithdrawn.reached();
        if self.index.first_served().is_none() {
            self.directory.serve_older_logs(&self.index);
        }
        // Offer nothing older than the checkpoint that was loaded at startup. Older logs may hold votes that
        // were never chosen, and older checkpoints a state that a repair has replaced [V7-21] [V7-50].
        let first = self.index.first_served().unwrap_or(current.next());
        let first = first.max(self.startup_checkpoint.map_or(Decree::ZERO, Decree::next));
        let older = listing.checkpoints.iter().copied().rfind(|&decree| {
            let logs_continue_it = (first..=current).contains(&decree.next());
            // The checkpoint loaded at startup may hold the very state that an operator's repair replaces.
            let is_replaced_by_repair =
                self.had_pending_repair_at_startup && Some(decree) == self.startup_checkpoint;
            let is_withdrawn = is_replaced_by_repair || self.checkpoints_skipped_at_startup.contains(&decree);
            logs_continue_it && !is_withdrawn && !self.is_damaged(FileName::Checkpoint(decree))
        });
        Some(offer(older, first))
    }

    /// The invariants of what the replica offers in place of a damaged file.
    pub(crate) fn check_invariants(&self) {
        let Some(offer) = self.substitute().filter(|offer| offer.checkpoint_size > 0) else { return };
        let checkpoint = offer.checkpointed_decree;
        assert!(offer.min_decree_in_log <= checkpoint.next(), "the logs continue a substitute [XFER-56]");
        assert!(Some(checkpoint) <= self.current_checkpoint(), "no withdrawn checkpoint is offered [V7-63]");
        assert!(Some(checkpoint) >= self.startup_checkpoint, "no replaced state is offered [V7-50]");
    }
}
