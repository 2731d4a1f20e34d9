//! What the core of a `Replicated` shares with the loop of its node, which compares it with the other members.

use std::collections::VecDeque;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::{AgreedDigest, Agreement, Breadcrumb, Checksums, MajorityClock, Trail};
use crate::format::{Repair, Repairs};
use crate::replicated::{Kind, Position, Rules, Time};
use crate::types::{Decree, Instant};
use crate::wire::Vote;

/// The number of newest digests that a member keeps and reports.
pub(crate) const MAX_DIGESTS: usize = 8;

/// After a digest, a member leaves further ones out for this many times as long as it took, unless they are demanded.
pub(crate) const MIN_DIGEST_PAUSE: u32 = 10;

/// What an application says about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traits {
    /// The application's requests carry a time.
    pub keeps_time: bool,
    /// The application offers a digest of its state.
    pub has_digest: bool,
    /// The highest version of the set that the application can run.
    pub version: u32,
}

/// The settings for the checks of an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checks {
    /// A checkpoint of a state in memory is published only after a fresh object has loaded it.
    pub proves_checkpoints: bool,
    /// This build need not reproduce the digests of builds below this version.
    pub digest_since_version: u32,
}

impl Default for Checks {
    fn default() -> Checks {
        Checks { proves_checkpoints: true, digest_since_version: 0 }
    }
}

/// What the application has done so far.
#[derive(Debug, Default)]
pub(crate) struct Applied {
    /// The last decree whose commands the state contains, and the state's time and rules.
    pub(crate) decree: Decree,
    pub(crate) time: Time,
    pub(crate) rules: Rules,
    /// The running checksum of the answers: after decrees, and after each of the newest commands.
    pub(crate) answers: Checksums,
    pub(crate) trail: Trail,
    /// The checksum of the answers in the present decree.
    pub(crate) of_decree: u64,
    /// The answers cannot be encoded, so there are no checksums of them.
    pub(crate) lacks_answers: bool,
    /// The newest digests.
    pub(crate) digests: VecDeque<(Decree, u64)>,
    /// How often the application has been asked for a digest, and how long it took the last time.
    pub(crate) digest_count: u64,
    pub(crate) digest_took: Duration,
    /// The last decree whose request for a digest has ended: the digest is taken, has failed, or is left out.
    pub(crate) ended_check: Decree,
    /// The decree whose digest this member has left out, unless it has taken a later one. A digest in progress is not left out.
    pub(crate) left_out: Option<Decree>,
    /// The application has applied a batch since the members last took a digest.
    pub(crate) is_unchecked: bool,
    /// The last decree that asked for a digest, and the last one that may have changed the state.
    pub(crate) checked_at: Decree,
    pub(crate) changed_at: Decree,
    /// The last attempt to take a digest has failed.
    pub(crate) lacks_digest: bool,
    pub(crate) agreement: Agreement,
    /// The decree of the newest checkpoint that has waited for an agreed digest.
    pub(crate) to_cover: Option<Decree>,
}

impl Applied {
    /// Begins new checksums after this decree, because this process has not computed the earlier answers.
    pub(crate) fn restart(&mut self, decree: Decree) {
        self.answers.restart(decree);
        self.trail.restart(decree);
    }
}

/// The part of a node for a `Replicated`. With any other application it stays empty.
#[derive(Debug, Default)]
pub struct ServiceState {
    checks: OnceLock<Checks>,
    pub(crate) traits: OnceLock<Traits>,
    pub(crate) applied: Mutex<Applied>,
    /// `None` while too few clocks are known.
    pub(crate) clock: Mutex<Option<MajorityClock>>,
    /// The contents of the repairs file.
    pub(crate) repairs: Mutex<Repairs>,
    pub(crate) breadcrumb: Breadcrumb,
    /// Why the last load has failed.
    pub(crate) load_error: Mutex<Option<String>>,
    /// Why the replica has started without a state, if its application has refused the checkpoint [HARD-374].
    pub(crate) refusal: OnceLock<String>,
    /// The lowest version of the service among the other members that this replica is connected to.
    pub(crate) lowest_version: Mutex<Option<u32>>,
    /// Whether every member is known to read idempotency keys, and whether any member is known not to.
    pub(crate) knows_keys: AtomicBool,
    pub(crate) lacks_keys: AtomicBool,
    /// There is a new digest, or a checkpoint needs one, so the next turn sends reports at once.
    pub(crate) has_news: AtomicBool,
    /// No agreement on a digest can be expected, so checkpoints do not wait for one.
    pub(crate) cannot_agree: AtomicBool,
    /// Why the last checkpoint has failed its proof at this member. The second is set if it has failed at all other reachable members.
    pub(crate) failed_proof: Mutex<Option<String>>,
    pub(crate) failed_proof_of_others: Mutex<Option<String>>,
}

impl ServiceState {
    /// Whether the application is a `Replicated`.
    pub fn is_on(&self) -> bool {
        self.traits.get().is_some()
    }

    /// Stores the settings. Called before the start.
    pub fn configure(&self, checks: Checks) {
        self.checks.get_or_init(|| checks);
    }

    pub(crate) fn checks(&self) -> Checks {
        self.checks.get().copied().unwrap_or_default()
    }

    /// Whether this build must reproduce the agreed digest. It need not if a newer build, whose digest may differ, has made it [V7-58].
    pub(crate) fn is_bound_by(&self, agreed: AgreedDigest) -> bool {
        let versions =
            |traits: &Traits| self.checks().digest_since_version.min(traits.version)..=traits.version;
        self.traits
            .get()
            .is_some_and(|traits| traits.has_digest && versions(traits).contains(&agreed.version))
    }

    /// The newest decree at which the state has matched the agreed digest. `None` if the application gives no digests.
    pub(crate) fn reproduced(&self, applied: &Applied) -> Option<Decree> {
        let has_digest = self.traits.get().is_some_and(|traits| traits.has_digest) && !applied.lacks_digest;
        has_digest.then(|| {
            if applied.agreement.refuted.is_some() { Decree::ZERO } else { applied.agreement.reproduced }
        })
    }

    /// Whether the state has failed to match an agreed digest in the log.
    pub(crate) fn is_refuted(&self) -> bool {
        self.applied.lock().agreement.refuted.is_some()
    }

    /// Whether the checkpoint of this decree may be published. If not, the member asks for a later digest. That digest exposes a state that
    /// only this build produces, and lets every start check what it has loaded [V7-58].
    pub(crate) fn may_publish(&self, decree: Decree) -> bool {
        let mut applied = self.applied.lock();
        let is_excused = self.cannot_agree.load(Ordering::Relaxed) && applied.agreement.refuted.is_none();
        let may = is_excused || self.reproduced(&applied).is_none_or(|reproduced| reproduced > decree);
        if !may && applied.to_cover.replace(decree) != Some(decree) {
            self.has_news.store(true, Ordering::Relaxed);
        }
        may
    }

    /// The failed proof that keeps the leader from getting a checkpoint, if any. `saves_here`: the leader saves the checkpoint itself.
    pub fn failed_proof(&self, saves_here: bool) -> Option<String> {
        if saves_here { &self.failed_proof } else { &self.failed_proof_of_others }.lock().clone()
    }

    pub(crate) fn attach(&self, traits: Traits) {
        self.traits.get_or_init(|| traits);
    }

    /// Whether the set has a time: for its application, or for idempotency keys.
    pub(crate) fn has_time(&self) -> bool {
        self.traits.get().is_some_and(|traits| traits.keeps_time)
            || self.applied.lock().time > Time::default()
    }

    /// The time for a new request, if the wall clock here shows `own` at `now`. `None` while too few clocks are known.
    pub fn time(&self, own: Time, now: Instant) -> Option<Time> {
        self.clock.lock().map(|clock| clock.time_for_request(own, now))
    }

    /// Whether the replica may give its checkpoints to others. It may not while it replaces its state with another member's.
    pub fn serves_checkpoints(&self) -> bool {
        !matches!(self.repairs.lock().pending, Some(Repair::TakeState(_)))
    }

    /// The first decree that a copied state has to contain. With an earlier state, the replica would fail at the same command again.
    pub(crate) fn needed_decree(&self) -> Decree {
        match self.repairs.lock().pending {
            Some(Repair::Skip { position, .. }) => position.decree,
            _ => Decree::ZERO,
        }
    }

    /// Records the skips that a committed vote orders. Returns whether any is new [V7-52].
    pub(crate) fn note_skips(&self, vote: &Vote) -> bool {
        if !self.is_on() {
            return false;
        }
        let skips: Vec<Position> = vote.request_slices().filter_map(Kind::skip_in).collect();
        !skips.is_empty() && self.repairs.lock().add_skips(&skips)
    }

    /// Records the agreed digests in a vote of the log, before a replay reaches their decrees.
    pub(crate) fn note_agreed(&self, vote: &Vote) {
        for agreed in
            vote.request_slices().filter_map(Kind::agreed_in).filter(|agreed| self.is_bound_by(*agreed))
        {
            self.applied.lock().agreement.expect(agreed);
        }
    }

    /// The commands of this decree that are skipped.
    pub(crate) fn skips_in(&self, decree: Decree) -> Vec<Position> {
        self.repairs.lock().skips.iter().copied().filter(|skip| skip.decree == decree).collect()
    }

    /// Records an executed decree, with or without commands. `is_given` is false if the state contained the decree already.
    pub(crate) fn finish(&self, decree: Decree, is_given: bool) {
        if !self.is_on() {
            return;
        }
        let applied = &mut *self.applied.lock();
        if is_given {
            applied.answers.add(decree, std::mem::take(&mut applied.of_decree));
            applied.trail.reach(decree);
        } else {
            applied.restart(decree);
        }
    }
}
