//! Counts the rare branches of the engine and the replay, so that a simulation can name those that it never reaches.

use std::cell::Cell;

macro_rules! branches {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A branch that only faults, or an unusual order of events, lead to.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum RareBranch {
            $($(#[$doc])* $name,)*
        }

        impl RareBranch {
            /// Every rare branch.
            pub const ALL: &[RareBranch] = &[$(RareBranch::$name,)*];
        }
    };
}

branches! {
    /// A replica may vote, because the primary knew its process before the member was added.
    AdmittedAsKnown,
    /// A replica that may have lost data votes again, because all other members have answered.
    Returned,
    /// A damaged log counts as complete again, because the replica has relearned the log's newest vote.
    RelearnedAll,
    /// A set or a configuration begins with all its members.
    BeganWithAll,
    /// A set begins with a majority of its founders.
    BeganWithMajority,
    /// A replica votes because an operator vouches for it.
    Vouched,
    /// A replica does not found a set, because a member of another set has contacted it.
    FoundingRefused,
    /// A replica that may have lost data does not vote yet, because too many other members may have lost data too.
    TooFewSound,
    /// A replica that may have lost data waits until a change of members is decided.
    AwaitedChange,
    /// Answers to inquiries are void, because they may be older than another member's loss of data.
    AskedAgain,
    /// A copy of a vote arrives after later votes of its primary.
    LateVote,
    /// A vote replaces accepted values.
    ValuesReplaced,
    /// A secondary passes its newest vote because the primary's answer says that it is chosen.
    ChosenByAnswer,
    /// A learner continues over a re-proposal that the log of its source lacks.
    LearnedOverReproposal,
    /// A learner needs the checkpoint of its source, because the source's log alone does not show which votes were chosen.
    LearnedOverCheckpoint,
    /// A learner adds a synthetic vote between two ballots.
    SyntheticVote,
    /// At startup, a replica finds that the logs are missing, or end before its own checkpoint.
    LogsMissing,
    /// At startup, a replica finds that its log is shorter than the progress file says.
    Shortfall,
    /// At startup, a replica sets a damaged log aside.
    LogRepaired,
    /// At startup, a replica finds a gap in its logs that only an unusable checkpoint covers.
    GapInLogs,
    /// At startup, a replica finds complete records after a torn one.
    RecordsAfterTorn,
    /// At startup, a replica replaces a damaged promise file.
    PromiseRepaired,
    /// Log files before the checkpoint stay served for a member that catches up.
    LogsKept,
    /// Timers wait for a long message.
    LongMessage,
    /// An idle primary leaves out its empty vote.
    Rested,
    /// A secondary loses its connection to the primary.
    PrimaryClosed,
    /// A member does not stand for election, because others still hear a primary.
    StillLed,
    /// A member that catches up waits until the others have written the votes in flight.
    AwaitedDisks,
    /// A primary answers a read by its lease.
    LeaseRead,
    /// A forwarded request goes to the next primary.
    ForwardedAgain,
    /// A member stands for election because the primary asks it to.
    TookOver,
    /// A primary gets nothing chosen, and lets the others elect a successor.
    VotesStalled,
    /// A primary lets the others elect a successor, because its execution makes no progress.
    ExecutionStalled,
    /// A primary slows its writes, because no secondary could take over soon.
    Throttled,
    /// A primary outbids the promise of a member without giving up its leadership.
    Outbid,
    /// A primary begins a new term, because a member has restarted more often than the primary can remember in one term.
    TermRenewed,
    /// A primary whose execution has fallen behind hands over to a member that has kept up.
    BacklogHandedOver,
    /// A primary changes the configuration as one step towards the members that an operator wants.
    ChangedForWish,
    /// A primary hands over its leadership, because it is not among the voters that an operator wants.
    LeftForWish,
    /// A vote is sent again on a new connection.
    SentAgain,
    /// A connection is replaced, because its questions get no answer.
    Redialed,
    /// A replica that may have lost data votes, because a primary has got later decrees chosen without it.
    AdmittedAsServed,
    /// Another member remembers that a directory held more than it holds now.
    Outdated,
    /// A running replica finds that its files were deleted.
    FilesDeleted,
    /// A primary that gives up its leadership returns a forwarded batch.
    ForwardTakenBack,
    /// A set gets a higher version of its service.
    VersionRaised,
    /// A replica stops, because it differs from a majority.
    StoppedForDifference,
    /// A replica stops serving, because its digest differs from the digest in the log.
    Refuted,
    /// A newer build of the service waits, because an older build has another digest.
    Disputed,
    /// A replica takes the state of the member that an operator has chosen.
    StateChosen,
    /// A repair ends with the state of another member.
    StateTaken,
    /// The members agree to skip a command.
    SkipAgreed,
    /// A primary asks the secondaries to compute a digest in its place.
    DigestDelegated,
    /// The secondaries alone have not agreed on a digest.
    DelegationFailed,
}

thread_local! {
    static COUNTS: [Cell<u64>; RareBranch::ALL.len()] = const { [const { Cell::new(0) }; RareBranch::ALL.len()] };
}

impl RareBranch {
    /// A non-voting member is admitted like any other.
    #[deprecated(note = "use `RareBranch::Returned`")]
    #[expect(non_upper_case_globals, reason = "programs name it like a variant")]
    pub const FollowsWithoutVote: RareBranch = RareBranch::Returned;

    /// Counts the branch. No decision depends on the counts.
    pub fn reached(self) {
        COUNTS.with(|counts| counts[self as usize].update(|count| count + 1));
    }

    /// How often this thread has reached the branch since the last call.
    #[must_use]
    pub fn take_count(self) -> u64 {
        COUNTS.with(|counts| counts[self as usize].take())
    }
}
