//! The event counters of a run.

/// How often each kind of event happened in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Engine turns.
    pub turns: u64,
    /// Messages decoded.
    pub messages: u64,
    /// Replicas started.
    pub starts: u64,
    /// Ends of a process: by a kill, a power failure or an orderly stop, or during its start.
    pub crashes: u64,
    /// Faults of the plan that came due before the healing, crashes included.
    pub faults: u64,
    /// The highest decree that any replica has executed.
    pub decrees: u64,
    /// Requests in the history.
    pub requests: u64,
    /// Requests executed on behalf of their client.
    pub acknowledged: u64,
    /// Requests aborted.
    pub aborted: u64,
    /// Promotions.
    pub promotions: u64,
    /// Fetches of votes that returned data.
    pub learned: u64,
    /// Digests that the primary has asked for and a member has taken.
    pub digests: u64,
    /// Saves of a checkpoint that have begun.
    pub saves_begun: u64,
    /// Checkpoints saved.
    pub saved: u64,
    /// Checkpoints and states copied from another member.
    pub copied: u64,
    /// Replicas that restarted to load a copied checkpoint.
    pub reloads: u64,
    /// Primaries that stepped down on request.
    pub relinquished: u64,
    /// Replicas that the operator stopped in an orderly way.
    pub unloaded: u64,
    /// Checkpoints copied for the application.
    pub installed: u64,
    /// Executions of configuration changes, on all replicas.
    pub reconfigured: u64,
    /// Log files started.
    pub logs: u64,
    /// Stored pages that were damaged.
    pub harmed: u64,
    /// Starts that were refused because of damaged or lost files, a rejected checkpoint, or a store that did
    /// not fit.
    pub refused: u64,
    /// Replicas that started with a gap in their history, which they had to fetch again.
    pub relearned: u64,
    /// Replicas that started with a damaged log.
    pub repaired: u64,
    /// Losses of a whole directory or of log files, and returns of an old directory.
    pub lost: u64,
    /// New sets that an operator has made from copies of directories.
    pub new_sets: u64,
    /// New sets that were restored from a backup and the logs after it.
    pub cuts: u64,
    /// Members that stayed down or broken while the others had to make progress.
    pub absent: u64,
    /// Updates of a replica's announcement that carry a settled identity of its set.
    pub settled: u64,
    /// Reads at any replica.
    pub reads: u64,
    /// Consistent reads that were answered.
    pub consistent: u64,
    /// Legacy replicas that died of a failed assertion.
    pub legacy_deaths: u64,
    /// Cookies that a legacy replica delivered twice.
    pub legacy_cookies: u64,
    /// Legacy replicas that an operator had to restart, because they made no progress in a healed cluster.
    pub legacy_restarts: u64,
    /// Restarts of legacy replicas that would have forgotten a promise or a vote, or that fail an assertion.
    pub legacy_forgets: u64,
    /// Restarts of legacy replicas that found the remains of a torn record.
    pub legacy_remains: u64,
    /// Faults that were drawn and not injected.
    pub skipped: u64,
    /// Workloads that do not overload their set, and so have also run with the limit on its writes.
    pub fitting: u64,
    /// Those of them that the limit promises not to harm.
    pub promised: u64,
}

impl Counts {
    /// All counts with their names.
    #[must_use]
    pub const fn named(&self) -> [(&'static str, u64); 40] {
        [
            ("turns", self.turns),
            ("messages", self.messages),
            ("starts", self.starts),
            ("crashes", self.crashes),
            ("faults", self.faults),
            ("decrees", self.decrees),
            ("requests", self.requests),
            ("acknowledged", self.acknowledged),
            ("aborted", self.aborted),
            ("promotions", self.promotions),
            ("learned", self.learned),
            ("digests", self.digests),
            ("saves_begun", self.saves_begun),
            ("saved", self.saved),
            ("copied", self.copied),
            ("reloads", self.reloads),
            ("relinquished", self.relinquished),
            ("unloaded", self.unloaded),
            ("installed", self.installed),
            ("reconfigured", self.reconfigured),
            ("logs", self.logs),
            ("harmed", self.harmed),
            ("refused", self.refused),
            ("relearned", self.relearned),
            ("repaired", self.repaired),
            ("lost", self.lost),
            ("new sets", self.new_sets),
            ("cuts", self.cuts),
            ("absent", self.absent),
            ("settled", self.settled),
            ("reads", self.reads),
            ("consistent reads", self.consistent),
            ("legacy deaths", self.legacy_deaths),
            ("legacy cookies", self.legacy_cookies),
            ("legacy restarts", self.legacy_restarts),
            ("legacy forgets", self.legacy_forgets),
            ("legacy remains", self.legacy_remains),
            ("faults not injected", self.skipped),
            ("fitting workloads", self.fitting),
            ("promised workloads", self.promised),
        ]
    }
}
