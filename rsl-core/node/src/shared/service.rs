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

/// A member keeps and reports so many of its newest digests.
pub(crate) const DIGESTS: usize = 8;

/// What an application says about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traits {
    /// Its requests carry a time.
    pub keeps_time: bool,
    /// It offers a digest of its state.
    pub has_digest: bool,
    /// The highest version of the set that it can run.
    pub version: u32,
}

/// The settings for the checks of an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checks {
    /// A checkpoint of a state in memory counts only after a fresh object has loaded it.
    pub proves_checkpoints: bool,
    /// The digests of builds below this version do not bind this one.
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
    /// Its state has no command after this decree, and has this time and these rules.
    pub(crate) decree: Decree,
    pub(crate) time: Time,
    pub(crate) rules: Rules,
    /// The running checksum of its answers: after decrees, and after the newest commands.
    pub(crate) answers: Checksums,
    pub(crate) trail: Trail,
    /// The checksum of the answers in the present decree.
    pub(crate) of_decree: u64,
    /// Its answers cannot be encoded, so there are no checksums of them.
    pub(crate) lacks_answers: bool,
    /// Its newest digests, and how long the last one has taken.
    pub(crate) digests: VecDeque<(Decree, u64)>,
    pub(crate) digest_took: Duration,
    /// It has applied a batch since the members last took a digest.
    pub(crate) is_unchecked: bool,
    /// The last decree that asked for a digest, and the last one that may have changed the state.
    pub(crate) checked_at: Decree,
    pub(crate) changed_at: Decree,
    /// Its last digest has failed.
    pub(crate) lacks_digest: bool,
    pub(crate) agreement: Agreement,
    /// The decree of the newest checkpoint that has waited for an agreed digest.
    pub(crate) to_cover: Option<Decree>,
}

impl Applied {
    /// The answers up to this decree were given elsewhere, or by an earlier process.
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
    /// The lowest version among the other members that this one hears.
    pub(crate) lowest_version: Mutex<Option<u32>>,
    /// Every member is known to read idempotency keys, or one is known not to.
    pub(crate) knows_keys: AtomicBool,
    pub(crate) lacks_keys: AtomicBool,
    /// There is a new digest, or a checkpoint needs one, so the reports do not wait for their time.
    pub(crate) has_news: AtomicBool,
    /// No agreement on a digest can be expected, so checkpoints do not wait for one.
    pub(crate) cannot_agree: AtomicBool,
    /// Why the last checkpoint has failed its proof: here, and at all other members that this one hears.
    pub(crate) failed_proof: Mutex<Option<String>>,
    pub(crate) failed_proof_of_others: Mutex<Option<String>>,
}

impl ServiceState {
    /// Whether the application is a `Replicated`.
    pub fn is_on(&self) -> bool {
        self.traits.get().is_some()
    }

    /// Takes the settings, before the start.
    pub fn configure(&self, checks: Checks) {
        self.checks.get_or_init(|| checks);
    }

    pub(crate) fn checks(&self) -> Checks {
        self.checks.get().copied().unwrap_or_default()
    }

    /// Whether this build must have an agreed digest too. It cannot know how a newer one computes its digest [V7-58].
    pub(crate) fn is_bound_by(&self, agreed: AgreedDigest) -> bool {
        let versions =
            |traits: &Traits| self.checks().digest_since_version.min(traits.version)..=traits.version;
        self.traits
            .get()
            .is_some_and(|traits| traits.has_digest && versions(traits).contains(&agreed.version))
    }

    /// The newest decree at which the state has had the agreed digest. `None` if the application gives no digests.
    pub(crate) fn reproduced(&self, applied: &Applied) -> Option<Decree> {
        let has_digest = self.traits.get().is_some_and(|traits| traits.has_digest) && !applied.lacks_digest;
        has_digest.then(|| {
            if applied.agreement.refuted.is_some() { Decree::ZERO } else { applied.agreement.reproduced }
        })
    }

    /// Whether the state lacks a digest that the log has.
    pub(crate) fn is_refuted(&self) -> bool {
        self.applied.lock().agreement.refuted.is_some()
    }

    /// Whether the checkpoint of this decree may count. If not, the member asks for a digest after it. That shows a state that only
    /// this build has, and lets every start check what it has loaded [V7-58].
    pub(crate) fn may_publish(&self, decree: Decree) -> bool {
        let mut applied = self.applied.lock();
        let is_excused = self.cannot_agree.load(Ordering::Relaxed) && applied.agreement.refuted.is_none();
        let may = is_excused || self.reproduced(&applied).is_none_or(|reproduced| reproduced > decree);
        if !may && applied.to_cover.replace(decree) != Some(decree) {
            self.has_news.store(true, Ordering::Relaxed);
        }
        may
    }

    /// Why the leader waits for a checkpoint in vain, if it does. `saves_here`: it makes its own.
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

    /// Whether the replica may give its checkpoints to others. One that takes another state has given up its own.
    pub fn serves_checkpoints(&self) -> bool {
        !matches!(self.repairs.lock().pending, Some(Repair::TakeState(_)))
    }

    /// The first decree that the copy of a state has to contain. An earlier state would end in the same command again.
    pub(crate) fn needed_decree(&self) -> Decree {
        match self.repairs.lock().pending {
            Some(Repair::Skip { position, .. }) => position.decree,
            _ => Decree::ZERO,
        }
    }

    /// Takes the skips that a committed vote orders. Returns whether any is new [V7-52].
    pub(crate) fn note_skips(&self, vote: &Vote) -> bool {
        if !self.is_on() {
            return false;
        }
        let skips: Vec<Position> = vote.request_slices().filter_map(Kind::skip_in).collect();
        !skips.is_empty() && self.repairs.lock().add_skips(&skips)
    }

    /// Takes the digests that a vote of the log records, before a replay gets to their decrees.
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

    /// A decree is executed, with or without commands. `is_given`: the application did not have it already.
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
