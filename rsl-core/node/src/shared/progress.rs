//! The progress of a replica. Many threads read it from atomic values without a lock.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU16, AtomicU64, Ordering};
use std::time::Duration;

use crate::engine::Role;
use crate::types::{Decree, Instant, ProtocolVersion};

/// The progress of a replica. The event loop writes the committed decree and the role; the execution thread
/// writes the executed decree and the saving flag.
#[derive(Debug, Default)]
pub struct Progress {
    /// The last decree whose execution has begun. It never decreases while a replica runs [API-103].
    executed: AtomicU64,
    /// The last decree whose execution is complete.
    finished: AtomicU64,
    passed: AtomicU64,
    /// A state on disk has to be copied from another member.
    lacks_state: AtomicBool,
    /// True if the state has failed to match a digest in the log.
    is_refuted: AtomicBool,
    /// The end of the primary's lease in microseconds of the replica's clock, or 0.
    lease: AtomicU64,
    saving: AtomicBool,
    taking_snapshot: AtomicBool,
    pipelining: AtomicBool,
    has_pipelined: AtomicBool,
    holds_own_writes: AtomicBool,
    awaits_credit: AtomicBool,
    /// When the oldest unanswered liveness check of the event loop began, in microseconds of the replica's
    /// clock. 0 if there is no such check.
    probed: AtomicU64,
    role: AtomicU8,
    /// The current protocol version, as a number.
    version: AtomicU16,
    /// The number of decrees that were passed to the execution thread but are not executed yet [PROTO-138].
    pending: AtomicU64,
    /// The number of demotions of which the application has not been notified yet.
    untold_demotions: AtomicU64,
    /// `u64::MAX` minus the first decree whose entry may not have been written to the log yet. 0 means that
    /// all entries have been written.
    unlogged: AtomicU64,
    /// The size of the records that are not written yet.
    unwritten: AtomicU64,
    /// When the current write to the log began, in microseconds of the replica's clock. It is 0 if no write
    /// is in progress.
    writing: AtomicU64,
}

impl Progress {
    /// The last decree whose execution has begun.
    pub fn executed(&self) -> Decree {
        Decree(self.executed.load(Ordering::SeqCst))
    }

    /// Records that the execution of `decree` has begun. Called before the decree's first request is
    /// executed.
    pub fn set_executed(&self, decree: Decree) {
        self.executed.store(decree.0, Ordering::SeqCst);
    }

    /// The last decree whose execution is complete.
    pub fn finished(&self) -> Decree {
        Decree(self.finished.load(Ordering::SeqCst))
    }

    /// Records that `decree` is fully executed. Called after the decree's last request.
    pub fn set_finished(&self, decree: Decree) {
        self.finished.store(decree.0, Ordering::SeqCst);
    }

    /// Returns whether a read at decree `at` may run. A consistent read sets `whole`, and waits until the
    /// decree is fully executed. A fast read waits only until execution of the decree has begun.
    pub fn is_readable(&self, at: Decree, whole: bool) -> bool {
        let reached = if whole { self.finished() } else { self.executed() };
        reached >= at && self.has_usable_state()
    }

    /// Whether the lease guarantees that the state contains every write that was acknowledged before this
    /// call.
    pub fn is_current(&self, now: impl FnOnce() -> Instant) -> bool {
        // Read the lease before `passed`. In the opposite order, `passed` could miss decrees that were
        // committed before the lease began.
        self.lease().is_some_and(|until| now() < until) && self.finished() >= self.passed()
    }

    /// The last decree known to be committed. It is never below the last executed decree [API-103].
    pub fn passed(&self) -> Decree {
        Decree(self.passed.load(Ordering::Acquire)).max(self.executed())
    }

    pub(crate) fn set_passed(&self, decree: Decree) {
        self.passed.store(decree.0, Ordering::Release);
    }

    /// Whether a state on disk has to be copied from another member.
    pub fn lacks_state(&self) -> bool {
        self.lacks_state.load(Ordering::SeqCst)
    }

    pub(crate) fn set_lacks_state(&self, yes: bool) {
        self.lacks_state.store(yes, Ordering::SeqCst);
    }

    /// Whether the state contradicts a digest in the log, so that it must not be served [V7-58].
    pub fn is_refuted(&self) -> bool {
        self.is_refuted.load(Ordering::SeqCst)
    }

    pub(crate) fn set_refuted(&self, yes: bool) {
        self.is_refuted.store(yes, Ordering::SeqCst);
    }

    /// Whether the application has a state from which it may answer clients.
    pub fn has_usable_state(&self) -> bool {
        !self.lacks_state() && !self.is_refuted()
    }

    /// When the lease of this primary ends.
    pub fn lease(&self) -> Option<Instant> {
        Some(Instant(self.lease.load(Ordering::SeqCst))).filter(|until| until.0 > 0)
    }

    pub(crate) fn set_lease(&self, until: Option<Instant>) {
        self.lease.store(until.map_or(0, |until| until.0), Ordering::SeqCst);
    }

    /// Whether a checkpoint is being saved.
    pub fn is_saving(&self) -> bool {
        self.saving.load(Ordering::SeqCst)
    }

    /// Records the beginning or the end of a save that pauses execution.
    pub fn set_saving(&self, saving: bool) {
        self.saving.store(saving, Ordering::SeqCst);
    }

    /// Whether execution pauses for a checkpoint's snapshot, or for the digest that its proof needs. Unlike a
    /// save, this aborts no fast read.
    pub fn is_taking_snapshot(&self) -> bool {
        self.taking_snapshot.load(Ordering::SeqCst)
    }

    pub(crate) fn set_taking_snapshot(&self, yes: bool) {
        self.taking_snapshot.store(yes, Ordering::SeqCst);
    }

    /// Whether the engine's role is Primary. The application may not have been notified yet.
    pub fn is_leading(&self) -> bool {
        self.role() == Role::Primary
    }

    /// Sets the role and returns whether it has changed.
    pub fn set_role(&self, role: Role) -> bool {
        self.role.swap(role as u8, Ordering::SeqCst) != role as u8
    }

    /// The engine's role after the last iteration of the event loop.
    pub fn role(&self) -> Role {
        let role = self.role.load(Ordering::SeqCst);
        [Role::Primary, Role::Secondary, Role::Preparing, Role::Initializing]
            .into_iter()
            .find(|known| *known as u8 == role)
            .unwrap_or(Role::Inactive)
    }

    /// The current protocol version.
    pub fn version(&self) -> ProtocolVersion {
        ProtocolVersion::from_number(self.version.load(Ordering::Acquire)).unwrap_or(ProtocolVersion::V1)
    }

    /// Sets the current protocol version.
    pub fn set_version(&self, version: ProtocolVersion) {
        self.version.store(version.number(), Ordering::Release);
    }

    /// Whether the set has several log entries in flight at once.
    pub fn is_pipelining(&self) -> bool {
        self.pipelining.load(Ordering::Relaxed)
    }

    pub(crate) fn set_pipelining(&self, yes: bool) {
        self.pipelining.store(yes, Ordering::Relaxed);
        if yes {
            self.note_pipelined();
        }
    }

    /// Whether writes that were submitted here wait for credit [V7-68].
    pub fn holds_own_writes(&self) -> bool {
        self.holds_own_writes.load(Ordering::Relaxed)
    }

    /// Whether this primary holds writes of any member, which an applied decree may release.
    pub(crate) fn awaits_credit(&self) -> bool {
        self.awaits_credit.load(Ordering::Relaxed)
    }

    pub(crate) fn set_held(&self, holds_own_writes: bool, awaits_credit: bool) {
        self.holds_own_writes.store(holds_own_writes, Ordering::Relaxed);
        self.awaits_credit.store(awaits_credit, Ordering::Relaxed);
    }

    /// Whether the set is known to have used pipelining. Each configuration begins without it, but the legacy
    /// library cannot read the earlier entries and checkpoints.
    pub(crate) fn has_pipelined(&self) -> bool {
        self.has_pipelined.load(Ordering::Relaxed)
    }

    pub(crate) fn note_pipelined(&self) {
        self.has_pipelined.store(true, Ordering::Relaxed);
    }

    /// Records the start of a liveness check of the event loop. Returns how long the oldest unanswered check
    /// has waited.
    pub fn probe(&self, now: Instant) -> Duration {
        let earlier = self.probed.compare_exchange(0, now.0, Ordering::SeqCst, Ordering::SeqCst).err();
        earlier.map_or(Duration::ZERO, |since| now.since(Instant(since)))
    }

    /// Records that the event loop has answered its liveness checks.
    pub fn answer_probe(&self) {
        self.probed.store(0, Ordering::SeqCst);
    }

    /// Whether the role is stable primary or stable secondary [API-88].
    pub fn is_stable(&self) -> bool {
        matches!(self.role(), Role::Primary | Role::Secondary)
    }

    /// The size of the records that are not written yet.
    pub fn unwritten(&self) -> u64 {
        self.unwritten.load(Ordering::Relaxed)
    }

    /// Adds `bytes` to the amount of log data that is waiting to be written to disk.
    pub fn add_unwritten(&self, bytes: u64) {
        self.unwritten.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Subtracts `bytes` from the amount of unwritten log data, because those bytes have reached the disk.
    pub fn remove_unwritten(&self, bytes: u64) {
        self.unwritten.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Records when the current write to the log began. `None` means that the write has ended.
    pub fn set_writing(&self, since: Option<Instant>) {
        self.writing.store(since.map_or(0, |since| since.0), Ordering::Relaxed);
    }

    /// For how long the current write to the log has been under way.
    pub fn writing_for(&self, now: Instant) -> Duration {
        match self.writing.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            since => now.since(Instant(since)),
        }
    }

    /// Whether the entry with this decree can be read from the log.
    pub(crate) fn is_logged(&self, decree: Decree) -> bool {
        decree.0 < u64::MAX - self.unlogged.load(Ordering::Acquire)
    }

    /// Sets the first decree whose entry has not been written to the log yet.
    pub(crate) fn set_unlogged(&self, first: Option<Decree>) {
        self.unlogged.store(first.map_or(0, |first| u64::MAX - first.0), Ordering::Release);
    }

    /// Whether a committed decree waits for execution or is being executed [PROTO-138].
    pub fn is_pending(&self) -> bool {
        self.pending() > 0
    }

    /// The number of committed decrees that are not executed yet.
    pub fn pending(&self) -> u64 {
        self.pending.load(Ordering::Acquire)
    }

    pub(crate) fn demoted(&self) {
        self.untold_demotions.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn told_demotion(&self) {
        self.untold_demotions.fetch_sub(1, Ordering::SeqCst);
    }

    /// Whether the replica has lost leadership, and the application has not been notified yet.
    pub fn has_untold_demotion(&self) -> bool {
        self.untold_demotions.load(Ordering::SeqCst) > 0
    }

    pub(crate) fn add_pending(&self, decrees: u64) {
        self.pending.fetch_add(decrees, Ordering::AcqRel);
    }

    pub(crate) fn remove_pending(&self, decrees: u64) {
        self.pending.fetch_sub(decrees, Ordering::AcqRel);
    }
}
