//! Counts how often rare code paths run in the engine and in the replay of the log, so that a simulation can
//! report the paths that it never reaches.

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
    /// A new member may vote, because the primary saw that member's process running before adding the member
    /// to the set.
    AdmittedAsKnown,
    /// A replica that may have lost data votes again, because all other members have answered.
    Returned,
    /// A replica's damaged log is complete again, because the replica has caught up to the last vote that it
    /// held before the damage.
    RelearnedAll,
    /// A new set or configuration starts after all its members have answered.
    BeganWithAll,
    /// A new set starts although only a majority of its founders has answered.
    BeganWithMajority,
    /// A replica votes because an operator vouches for it.
    Vouched,
    /// A replica does not start a new set, because a member of another set has contacted it.
    FoundingRefused,
    /// A replica that may have lost data does not vote yet, because too many other members may have lost data
    /// too.
    TooFewSound,
    /// A replica that may have lost data waits until a change of members is decided.
    AwaitedChange,
    /// A replica that may have lost data queries the other members again, because their replies may predate a
    /// second member's data loss.
    AskedAgain,
    /// A duplicate of a vote arrives after later votes from the same primary.
    LateVote,
    /// A new vote replaces different values that the replica had accepted earlier.
    ValuesReplaced,
    /// A secondary commits its newest vote, because an answer from the primary says that the vote is chosen.
    ChosenByAnswer,
    /// A replica continues to catch up although a re-proposed vote is missing from the log of the member that
    /// it fetches from.
    LearnedOverReproposal,
    /// A replica that catches up from another member needs that member's checkpoint, because that member's
    /// log does not show which votes were committed.
    LearnedOverCheckpoint,
    /// While catching up, a replica fetches a vote with a higher ballot than its newest local vote. It logs a
    /// filler vote between the two, to keep its log in order.
    SyntheticVote,
    /// At startup, a replica finds that the logs are missing, or end before its own checkpoint.
    LogsMissing,
    /// At startup, a replica finds that its log ends before the point that it had recorded in `progress.dat`.
    Shortfall,
    /// At startup, a replica sets a damaged log aside.
    LogRepaired,
    /// At startup, a replica finds a gap in its logs. A checkpoint covers the missing decrees, but that
    /// checkpoint is unusable.
    GapInLogs,
    /// At startup, a replica finds complete log records after a partly written record.
    RecordsAfterTorn,
    /// At startup, a replica replaces the file that stores its promise, because the file is damaged.
    PromiseRepaired,
    /// A replica keeps serving log files from before its checkpoint, because another member is catching up.
    LogsKept,
    /// Timeouts are postponed while a long message is in transit.
    LongMessage,
    /// An idle primary sends only a heartbeat, instead of proposing an empty vote.
    Rested,
    /// A secondary loses its connection to the primary.
    PrimaryClosed,
    /// A member does not stand for election, because other members still receive messages from a primary.
    StillLed,
    /// A member that catches up waits until the others have written the votes in flight.
    AwaitedDisks,
    /// A primary answers a consistent read without asking the others, because it holds a lease.
    LeaseRead,
    /// A forwarded request goes to the next primary.
    ForwardedAgain,
    /// A member holds writes back for lack of credit.
    WritesHeld,
    /// A primary refuses a batch that it has held for too long.
    HeldBatchRefused,
    /// A write has waited for the clocks or the version, and gets its time from the node.
    StampedByNode,
    /// A report of a clock has arrived late, so the member asks for another.
    ClockAskedAgain,
    /// A member stands for election because the primary asks it to.
    TookOver,
    /// A primary cannot commit any vote, and lets the others elect a successor.
    VotesStalled,
    /// A primary lets the others elect a successor, because its execution makes no progress.
    ExecutionStalled,
    /// A primary throttles writes, because all secondaries lag too far behind to take over quickly.
    Throttled,
    /// A primary starts an election with a higher ballot, to exceed the ballot that another member has
    /// promised. It remains the leader meanwhile.
    Outbid,
    /// A primary moves to a new ballot, because a member has restarted too often. To handle forwarded
    /// requests, the primary tracks each member's restarts, but only a limited number per ballot.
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
    /// A replica that may have lost data votes again, because a primary has committed later decrees without
    /// that replica.
    AdmittedAsServed,
    /// A member's directory turns out to be outdated: another member remembers that the directory once held
    /// more data.
    Outdated,
    /// A running replica finds that its files were deleted.
    FilesDeleted,
    /// A replica does not offer its newest checkpoint, because it is damaged.
    CheckpointWithdrawn,
    /// A replica offers its checkpoint in place of a damaged log.
    LogWithdrawn,
    /// A secondary stops waiting for its turn to save, because an operator is waiting.
    SavedOutOfTurn,
    /// A forwarded batch is queued again for the next primary, because the old primary gave up its
    /// leadership.
    ForwardTakenBack,
    /// The members of a set switch to a higher version of their service.
    VersionRaised,
    /// A replica stops, because it has diverged from a majority of the members.
    StoppedForDifference,
    /// A replica stops serving, because its digest differs from the digest in the log.
    Refuted,
    /// A replica with a newer build of the service waits, because a member with an older build computes a
    /// different digest.
    Disputed,
    /// A replica copies the state of the member that an operator has chosen.
    StateChosen,
    /// A replica completes a repair by copying the state of another member.
    StateTaken,
    /// The members agree to skip a command.
    SkipAgreed,
    /// A primary asks the secondaries to compute a digest in its place.
    DigestDelegated,
    /// The primary has asked the secondaries to compute a digest in its place, and they have not agreed on
    /// the value.
    DelegationFailed,
    /// The application fails to compute a digest.
    DigestFailed,
    /// A state contradicts the first digest that it meets after it was loaded or copied.
    LoadRefuted,
    /// A primary slows the writes, so that the successor of a handover catches up.
    SlowedForSuccessor,
    /// A replica does not start a new set, because its directory lacks the mark of `rsl init`.
    AwaitedMark,
    /// A member delays its election, so that one with a higher rank can win.
    LeftElectionToHigherRank,
    /// A primary hands over to a member with a higher priority.
    YieldedToHigherRank,
    /// A primary keeps the lead from a member with a higher priority, because that one has lost it lately.
    PutOffFailingMember,
    /// A witness leads for one empty entry, because no full member could be elected without that.
    WitnessLed,
    /// A witness copies a checkpoint, so that it can delete logs.
    WitnessCopied,
    /// A digest enters the log without a majority of the full voters, because a witness stands in for them.
    DigestUnopposed,
    /// The log records that the full voters beside a witness differ, and have no majority.
    DigestsTied,
    /// A replica passes over a source of a copy, because another one is nearer.
    FarSourceAvoided,
}

thread_local! {
    static COUNTS: [Cell<u64>; RareBranch::ALL.len()] = const { [const { Cell::new(0) }; RareBranch::ALL.len()] };
}

impl RareBranch {
    /// Increments this thread's counter for the branch. The counters never affect the behaviour of a replica.
    pub fn reached(self) {
        COUNTS.with(|counts| counts[self as usize].update(|count| count + 1));
    }

    /// How often this thread has reached the branch since the last call.
    #[must_use]
    pub fn take_count(self) -> u64 {
        COUNTS.with(|counts| counts[self as usize].take())
    }
}
