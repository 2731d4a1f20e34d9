//! Counts the rare branches of the engine and the replay, so that a simulation can name those that it never reaches.

use std::cell::Cell;

macro_rules! branches {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A code path that is reached only after a fault or an unusual order of events.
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
    /// A new member may vote, because the primary saw its process running before it was added.
    AdmittedAsKnown,
    /// A replica that may have lost data votes again, because all other members have answered.
    Returned,
    /// A replica's damaged log is complete again, because the replica has caught up to the last vote that it held.
    RelearnedAll,
    /// A new set or configuration starts after all its members have answered.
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
    /// A replica repeats its inquiries, because the replies may predate another member's data loss.
    AskedAgain,
    /// A duplicate of a vote arrives after later votes from the same primary.
    LateVote,
    /// A new vote replaces different values that the replica had accepted earlier.
    ValuesReplaced,
    /// A secondary commits its newest vote, because an answer from the primary says that the vote is chosen.
    ChosenByAnswer,
    /// A replica continues to catch up although a re-proposed vote is missing from the source's log.
    LearnedOverReproposal,
    /// A replica needs the source's checkpoint to catch up, because the source's log does not show which votes were committed.
    LearnedOverCheckpoint,
    /// While catching up, a replica logs a synthetic vote, because the next fetched vote has a higher ballot than its newest local vote.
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
    /// A replica keeps serving log files from before its checkpoint, because another member is catching up.
    LogsKept,
    /// Timeouts are postponed while a long message is in transit.
    LongMessage,
    /// An idle primary sends only a heartbeat, instead of proposing an empty vote.
    Rested,
    /// A secondary loses its connection to the primary.
    PrimaryClosed,
    /// A member does not stand for election, because others still hear a primary.
    StillLed,
    /// A member that catches up waits until the others have written the votes in flight.
    AwaitedDisks,
    /// A primary answers a consistent read without asking the others, because it holds a lease.
    LeaseRead,
    /// A forwarded request goes to the next primary.
    ForwardedAgain,
    /// A member stands for election because the primary asks it to.
    TookOver,
    /// A primary cannot commit any vote, and lets the others elect a successor.
    VotesStalled,
    /// A primary lets the others elect a successor, because its execution makes no progress.
    ExecutionStalled,
    /// A primary throttles writes, because all secondaries lag too far behind to take over quickly.
    Throttled,
    /// A primary prepares a ballot above the one that a member has promised, without giving up its leadership.
    Outbid,
    /// A primary begins a new term, because a member has restarted too often. The primary can track only a limited number of restarts per
    /// term.
    TermRenewed,
    /// A primary whose execution has fallen behind hands over to a member that has kept up.
    BacklogHandedOver,
    /// A primary changes the configuration as one step towards the members that an operator wants.
    ChangedForWish,
    /// A primary hands over its leadership, because it is not among the voters that an operator wants.
    LeftForWish,
    /// A vote is sent again on a new connection.
    SentAgain,
    /// A connection is replaced, because queries on it get no answer.
    Redialed,
    /// A replica that may have lost data votes again, because a primary has committed later decrees without that replica.
    AdmittedAsServed,
    /// A member's directory turns out to be outdated: another member remembers that it once held more.
    Outdated,
    /// A running replica finds that its files were deleted.
    FilesDeleted,
    /// A forwarded batch is queued again for the next primary, because the old primary gave up its leadership.
    ForwardTakenBack,
    /// A set gets a higher version of its service.
    VersionRaised,
    /// A replica stops, because it differs from a majority.
    StoppedForDifference,
    /// A replica stops serving, because its digest differs from the digest in the log.
    Refuted,
    /// A newer build of the service waits, because an older build computes a different digest.
    Disputed,
    /// A replica takes the state of the member that an operator has chosen.
    StateChosen,
    /// A replica completes a repair by copying the state of another member.
    StateTaken,
    /// The members agree to skip a command.
    SkipAgreed,
    /// A primary asks the secondaries to compute a digest in its place.
    DigestDelegated,
    /// The primary has delegated a digest to the secondaries, and they have not agreed on its value.
    DelegationFailed,
}

thread_local! {
    static COUNTS: [Cell<u64>; RareBranch::ALL.len()] = const { [const { Cell::new(0) }; RareBranch::ALL.len()] };
}

impl RareBranch {
    /// An alias of `Returned`, because a non-voting member is admitted like any other member.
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
