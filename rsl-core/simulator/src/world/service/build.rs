//! The program of the service at one node: its version, and the mistakes that are planted in it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use rsl_core_node::replicated::Objects;
use rsl_core_protocol::types::Decree;

use super::lock;
use crate::plan::{Incident, Plan, Service};

/// The highest version of a service.
pub(crate) const NEWEST_VERSION: u32 = 3;
/// Start of a command at which the application fails.
pub(crate) const POISON: &[u8; 4] = b"\0BAD";
/// Start of a command that has a different answer and effect at one member.
pub(crate) const STRAY: &[u8; 4] = b"\0ODD";
/// The error of a digest that is made to fail.
pub(crate) const FAILED_DIGEST: &str = "this build has no digest of this state";

/// Ends a stray command's difference: after this decree, digests ignore `has_strayed`, which an old
/// checkpoint may still have. It is 0 until all members have the same state again.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mended(Arc<AtomicU64>);

impl Mended {
    pub(crate) fn after(&self, decree: Decree) {
        self.0.store(decree.0, Ordering::Relaxed);
    }

    /// Whether the difference has ended before `decree`.
    pub(super) fn has_ended_before(&self, decree: Decree) -> bool {
        let ended_after = self.0.load(Ordering::Relaxed);
        ended_after != 0 && ended_after < decree.0
    }

    pub(super) fn is_done(&self) -> bool {
        self.has_ended_before(Decree(u64::MAX))
    }
}

/// What a new build gets wrong. All flaws but `Nothing`, `SavesWhatNobodyLoads` and `FailsToSave` spoil the
/// state, which only the digest shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    Nothing,
    Saves,
    SavesWhatNobodyLoads,
    FailsToSave,
    Loads,
    /// The build misinterprets the commands from before its release.
    Replays,
    /// The build applies some new commands wrongly. Only one member gets this build, so a rollback is enough.
    Applies,
    /// The same at any number of members. The operator may have to choose the right state.
    AppliesAtSeveral,
}

/// What a build gets wrong without having a new version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    /// A store loses data in its snapshots, when it loads one, or when it is opened.
    Snapshot,
    Load,
    Open,
    /// The digest fails whenever the number of applied commands is a multiple of this one.
    DigestFails {
        every: u64,
    },
}

/// The defect of one process, which can end while the process runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Planted(Arc<Mutex<Option<Defect>>>);

impl Planted {
    pub(crate) fn new(defect: Option<Defect>) -> Planted {
        Planted(Arc::new(Mutex::new(defect)))
    }

    pub(super) fn get(&self) -> Option<Defect> {
        *lock(&self.0)
    }

    pub(crate) fn correct(&self) {
        *lock(&self.0) = None;
    }
}

/// Why each version computes the digest in its own way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DigestChange {
    /// The service has changed it, and says so in its settings.
    OfService,
    /// The build has another release of a state helper.
    OfHelper,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Build {
    /// The flaw, and the last decree before the release of the build.
    pub(crate) flaw: Option<(Flaw, Decree)>,
    pub(crate) planted: Planted,
    pub(crate) digest_change: Option<DigestChange>,
    pub(crate) objects: Objects,
    pub(crate) stream_memory: usize,
    pub(crate) version: u32,
    /// The setting with which the operator starts this build.
    pub(crate) max_set_version: Option<u32>,
    pub(crate) has_digest: bool,
    pub(crate) fails_at_poison: bool,
    /// This build gives a `STRAY` command another answer and effect.
    pub(crate) strays: bool,
    pub(crate) mended: Mended,
}

impl Build {
    pub(crate) fn first(plan: &Plan, mended: &Mended) -> Build {
        let Service { has_digest, digest_change, objects, stream_memory, .. } = plan.service;
        Build {
            has_digest,
            digest_change,
            objects,
            stream_memory,
            mended: mended.clone(),
            ..Build::default()
        }
    }

    pub(crate) fn newest(plan: &Plan) -> Build {
        let version = match plan.service.incident {
            // Each bad release may raise the version of the set.
            Some(Incident::BadRelease(_)) => u32::MAX,
            _ if plan.service.has_versions => NEWEST_VERSION,
            _ => 0,
        };
        Build { version, ..Build::first(plan, &Mended::default()) }
    }

    pub(crate) fn digest_since(&self) -> u32 {
        if self.digest_change == Some(DigestChange::OfService) { self.version } else { 0 }
    }

    pub(super) fn digest_scheme(&self) -> u32 {
        if self.digest_change == Some(DigestChange::OfHelper) { self.version } else { 0 }
    }

    pub(crate) fn has(&self, flaw: Flaw) -> bool {
        self.flaw.is_some_and(|(own, _)| own == flaw)
    }

    /// Whether the flaw of this build spoils the state when it applies a command of `decree`.
    pub(super) fn spoils_commands_of(&self, decree: Decree) -> bool {
        let Some((flaw, released_after)) = self.flaw else { return false };
        let is_new = decree > released_after;
        match flaw {
            Flaw::Replays => !is_new,
            Flaw::Applies | Flaw::AppliesAtSeveral => is_new && decree.0.is_multiple_of(16),
            _ => false,
        }
    }

    /// Whether this build explains why a member ends with the message `why`.
    pub(crate) fn may_end_with(&self, why: &str) -> bool {
        (self.fails_at_poison && why.starts_with("poison")) || why.starts_with("the set has version")
    }
}

/// The version that a client's command needs. The payload's random length decides it.
pub(super) fn needed_version(payload: &[u8]) -> u32 {
    let version = u32::try_from(payload.len() % 8).unwrap_or_default();
    if payload.starts_with(b"request ") && version <= NEWEST_VERSION { version } else { 0 }
}

/// Pads a command until it needs no particular version.
pub(crate) fn without_version(mut payload: Vec<u8>) -> Vec<u8> {
    while needed_version(&payload) > 0 {
        payload.push(b'x');
    }
    payload
}
