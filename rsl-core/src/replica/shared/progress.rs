//! The progress of a replica. Many threads read it from atomic values without a lock.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU16, AtomicU64, Ordering};
use std::time::Duration;

use crate::engine::Role;
use crate::types::{Decree, Instant, ProtocolVersion};

/// The progress of a replica. The loop writes the chosen decree and the role; the execution thread writes the
/// executed decree and the saving flag.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// Never decreases while a replica runs [API-103].
    executed: AtomicU64,
    passed: AtomicU64,
    /// The decree of the newest vote. Kept only while `lacks_state` is set.
    accepted: AtomicU64,
    /// A state on disk has to be copied from another member.
    lacks_state: AtomicBool,
    /// The end of the primary's lease in microseconds of the replica's clock, or 0.
    lease: AtomicU64,
    saving: AtomicBool,
    leading: AtomicBool,
    pipelining: AtomicBool,
    /// Since when the loop has not answered a probe, in microseconds of the replica's clock; 0 means that it has.
    probed: AtomicU64,
    role: AtomicU8,
    /// The current protocol version, as a number.
    version: AtomicU16,
    /// The number of decrees that were passed to the execution thread but not executed, and of other jobs that count
    /// like decrees [PROTO-138].
    pending: AtomicU64,
    /// How often the replica has stopped being primary without the application knowing that yet.
    untold_demotions: AtomicU64,
    /// The first decree whose vote may not be in the log yet, stored as the distance to the last possible decree. 0
    /// means that all votes are in the log.
    unlogged: AtomicU64,
    /// The size of the records that are not written yet.
    unwritten: AtomicU64,
    /// The start of the current write to the log in microseconds of the replica's clock; 0 means that there is none.
    writing: AtomicU64,
}

impl Progress {
    pub(crate) fn executed(&self) -> Decree {
        Decree(self.executed.load(Ordering::SeqCst))
    }

    pub(crate) fn set_executed(&self, decree: Decree) {
        self.executed.store(decree.0, Ordering::SeqCst);
    }

    /// The last decree known to be chosen. It is never below the executed one [API-103].
    pub(crate) fn passed(&self) -> Decree {
        Decree(self.passed.load(Ordering::Acquire)).max(self.executed())
    }

    pub(crate) fn set_passed(&self, decree: Decree) {
        self.passed.store(decree.0, Ordering::Release);
    }

    pub(crate) fn set_accepted(&self, decree: Decree) {
        self.accepted.store(decree.0, Ordering::SeqCst);
    }

    /// Whether the log reaches this chosen decree for good.
    pub(crate) fn holds(&self, decree: Decree) -> bool {
        self.accepted.load(Ordering::SeqCst) >= decree.0
            && self.passed().next() >= decree
            && self.is_logged(decree)
    }

    pub(crate) fn lacks_state(&self) -> bool {
        self.lacks_state.load(Ordering::SeqCst)
    }

    pub(crate) fn set_lacks_state(&self, yes: bool) {
        self.lacks_state.store(yes, Ordering::SeqCst);
    }

    pub(crate) fn lease(&self) -> Option<Instant> {
        Some(Instant(self.lease.load(Ordering::SeqCst))).filter(|until| until.0 > 0)
    }

    pub(crate) fn set_lease(&self, until: Option<Instant>) {
        self.lease.store(until.map_or(0, |until| until.0), Ordering::SeqCst);
    }

    /// Whether a checkpoint is being saved.
    pub(crate) fn is_saving(&self) -> bool {
        self.saving.load(Ordering::SeqCst)
    }

    pub(crate) fn set_saving(&self, saving: bool) {
        self.saving.store(saving, Ordering::SeqCst);
    }

    /// Whether the engine's role is Primary. The application may not have been notified yet.
    pub(crate) fn is_leading(&self) -> bool {
        self.leading.load(Ordering::SeqCst)
    }

    #[cfg(test)]
    pub(crate) fn set_leading(&self, leading: bool) {
        self.leading.store(leading, Ordering::SeqCst);
    }

    /// Sets the role and returns whether it has changed.
    pub(crate) fn set_role(&self, role: Role) -> bool {
        self.leading.store(role == Role::Primary, Ordering::SeqCst);
        self.role.swap(role as u8, Ordering::Release) != role as u8
    }

    /// The engine's role after its last turn.
    pub(crate) fn role(&self) -> Role {
        let role = self.role.load(Ordering::Acquire);
        [Role::Primary, Role::Secondary, Role::Preparing, Role::Initializing]
            .into_iter()
            .find(|known| *known as u8 == role)
            .unwrap_or(Role::Inactive)
    }

    /// The current protocol version.
    pub(crate) fn version(&self) -> ProtocolVersion {
        ProtocolVersion::from_number(self.version.load(Ordering::Acquire)).unwrap_or(ProtocolVersion::V1)
    }

    pub(crate) fn set_version(&self, version: ProtocolVersion) {
        self.version.store(version.number(), Ordering::Release);
    }

    /// Whether the set has several votes in flight.
    pub(crate) fn is_pipelining(&self) -> bool {
        self.pipelining.load(Ordering::Relaxed)
    }

    pub(crate) fn set_pipelining(&self, yes: bool) {
        self.pipelining.store(yes, Ordering::Relaxed);
    }

    /// Notes a question to the loop. Returns how long the oldest one has waited.
    pub(crate) fn probe(&self, now: Instant) -> Duration {
        let earlier = self.probed.compare_exchange(0, now.0, Ordering::SeqCst, Ordering::SeqCst).err();
        earlier.map_or(Duration::ZERO, |since| now.since(Instant(since)))
    }

    pub(crate) fn answer_probe(&self) {
        self.probed.store(0, Ordering::SeqCst);
    }

    /// Whether the role is stable primary or stable secondary [API-88].
    pub(crate) fn is_stable(&self) -> bool {
        matches!(self.role(), Role::Primary | Role::Secondary)
    }

    /// The size of the records that are not written yet.
    pub(crate) fn unwritten(&self) -> u64 {
        self.unwritten.load(Ordering::Relaxed)
    }

    pub(crate) fn add_unwritten(&self, bytes: u64) {
        self.unwritten.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn remove_unwritten(&self, bytes: u64) {
        self.unwritten.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Sets the start of the current write to the log. `None` means that it has ended.
    pub(crate) fn set_writing(&self, since: Option<Instant>) {
        self.writing.store(since.map_or(0, |since| since.0), Ordering::Relaxed);
    }

    /// For how long the current write to the log has been under way.
    pub(crate) fn writing_for(&self, now: Instant) -> Duration {
        match self.writing.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            since => now.since(Instant(since)),
        }
    }

    /// Whether the vote of this decree can be read from the log.
    pub(crate) fn is_logged(&self, decree: Decree) -> bool {
        decree.0 < u64::MAX - self.unlogged.load(Ordering::Acquire)
    }

    /// Sets the first decree whose vote is not in the log yet.
    pub(crate) fn set_unlogged(&self, first: Option<Decree>) {
        self.unlogged.store(first.map_or(0, |first| u64::MAX - first.0), Ordering::Release);
    }

    /// Whether a chosen decree waits for execution or is being executed [PROTO-138].
    pub(crate) fn is_pending(&self) -> bool {
        self.pending() > 0
    }

    /// The number of chosen decrees that are not executed yet.
    pub(crate) fn pending(&self) -> u64 {
        self.pending.load(Ordering::Acquire)
    }

    pub(crate) fn demoted(&self) {
        self.untold_demotions.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn told_demotion(&self) {
        self.untold_demotions.fetch_sub(1, Ordering::SeqCst);
    }

    #[cfg(feature = "replicated")]
    pub(crate) fn has_untold_demotion(&self) -> bool {
        self.untold_demotions.load(Ordering::SeqCst) > 0
    }

    pub(crate) fn add_pending(&self, decrees: u64) {
        self.pending.fetch_add(decrees, Ordering::AcqRel);
    }

    pub(crate) fn remove_pending(&self, decrees: u64) {
        self.pending.fetch_sub(decrees, Ordering::AcqRel);
    }
}
