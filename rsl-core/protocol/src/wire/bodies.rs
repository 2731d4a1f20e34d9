//! The bodies of parcels, which are messages that only this library knows. Fields travel in the order in
//! which they are declared; a new field is an `Option` at the end [V7-31].

use std::time::Duration;

use bytes::Bytes;

use super::parcel::bodies;
use super::{Checked, Obstacle, Refusal, Statement};
use crate::types::{CommandPosition, Decree, Instant, MemberId, MemberSet};

bodies! {
    /// The message that a primary sends, several times per election delay, to each secondary that has asked
    /// for heartbeats.
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct Heartbeat {
        /// The primary's clock. Later heartbeats have later times.
        pub at: Instant,
        /// The decree of the primary's newest vote.
        pub accepted: Decree,
        /// The decree of the primary's last chosen vote, or 0 before its first vote is chosen.
        pub chosen: Decree,
        /// An upper bound on the decrees at which a proposal of an earlier primary can be chosen. The field
        /// is 0 until this primary's first vote is chosen.
        pub fence: Decree,
        /// Whether the primary asks for a lease. If not, it has given up all earlier leases.
        pub asks_for_lease: bool,
        /// It is the receiver's turn to save a checkpoint.
        pub may_save: bool,
    }

    /// A secondary's answer to a heartbeat.
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct HeartbeatResponse {
        /// The `at` of the heartbeat that this message answers.
        pub at: Instant,
        /// Echoes the heartbeat's `accepted` decree if the secondary has persisted that vote and needs no
        /// further vote. Otherwise it is 0.
        pub durable_decree: Decree,
        /// For this long, the secondary promises not to help elect another primary.
        pub lease: Duration,
        /// The secondary is saving a checkpoint, or waits for its turn to save one.
        pub wants_to_save: bool,
        /// The vote payload of the secondary's application, as in a `VoteAccepted`.
        pub payload: u64,
        /// The longest pause between two heartbeats that the secondary's settings allow.
        pub period: Option<Duration>,
        /// The last decree that the secondary has executed. `None` while it saves or copies a state.
        pub executed: Option<Decree>,
    }

    /// Identifies a batch of forwarded requests. It is embedded in other bodies, so no field can be added.
    #[derive(Copy)]
    pub struct BatchId {
        /// A random number that the sender chooses anew each time it starts.
        pub run: u64,
        /// The number of the batch. Numbering restarts at 1 with each new ballot.
        pub number: u64,
    }

    /// A batch of requests for the primary.
    #[non_exhaustive]
    pub struct Forward {
        /// The id of the batch.
        pub id: BatchId,
        /// The requests, each at least one byte long.
        pub requests: Vec<Bytes>,
        /// What the primary needs to schedule the batch. `None` if the sender uses no credit.
        pub timing: Option<BatchTiming>,
    }

    /// Says how urgent and how costly a batch is [V7-68]. It is embedded in `Forward`, so no field can be
    /// added.
    #[derive(Copy)]
    pub struct BatchTiming {
        /// How long the first request has waited at the sender.
        pub waited: Duration,
        /// After this time, some request would need over half its timeout.
        pub pressed_in: Duration,
        /// After this time, no request could be answered in time.
        pub late_in: Duration,
        /// The timeout of the request that expires first.
        pub timeout: Duration,
        /// The time that the requests are expected to take in `apply`.
        pub work: Duration,
        /// The sender sends no further batch until one is placed or refused.
        pub fills_window: bool,
    }

    /// Says which log entry contains the batches that a secondary has forwarded to the primary.
    #[non_exhaustive]
    pub struct Placement {
        /// The decree of the vote.
        pub decree: Decree,
        /// The forwarded batches, each with the index of its first request in the vote for `decree`.
        pub batches: Vec<(BatchId, u32)>,
    }

    /// A periodic update of a member's configuration and history hashes, which also says how far the member's
    /// log reaches. The member sends a summary about once a second while its log grows.
    #[non_exhaustive]
    pub struct Summary {
        /// The random id of the member's process, as in `Announcement::incarnation`.
        pub incarnation: u64,
        /// The generation of the member's directory: a counter that rises whenever the member regains its
        /// right to vote [V7-46].
        pub generation: u64,
        /// A chosen decree that the member's log holds durably. 0 while the member may not vote.
        pub held: Decree,
        /// Hashes of the member's committed history, taken at several decrees of its current configuration,
        /// in ascending order. The receiver compares them together with the hashes in `statement`.
        pub checksums: Vec<(Decree, u64)>,
        /// If not 0, the member's files were deleted, and it needs to copy a checkpoint at this decree or
        /// later.
        pub wants_checkpoint: Decree,
        /// The address at which clients reach the member's service.
        pub client_address: Option<Bytes>,
        /// The member's configuration, and hashes of its committed log entries.
        pub statement: Option<Statement>,
        /// The ballot of the member's newest durable entry, encoded as a sortable number (its
        /// [rank](super::Reach::rank)).
        pub ballot: Option<u64>,
        /// The member's setting `lead_priority`, unless that has its default [V7-71].
        pub lead_priority: Option<u32>,
        /// Set if the member compresses its checkpoints [V7-75].
        pub compresses: Option<()>,
    }

    /// What the members tell each other several times a second while an operator wants to change the
    /// members [V7-90].
    #[non_exhaustive]
    pub struct MemberNote {
        /// The number of the sender's configuration. The other fields refer to that configuration.
        pub configuration: u32,
        /// True if the sender may vote, and has applied nearly all committed entries.
        pub is_ready: bool,
        /// True if the sender requests `MemberNote` messages in return, because one of its callers is waiting
        /// for a membership change.
        pub is_asking: bool,
        /// The member list that a caller has requested through the sending replica. This field is sent to the
        /// primary.
        pub offer: Option<WishOffer>,
        /// Sent by the primary: what the requested change of the members is waiting for.
        pub obstacle: Option<Obstacle>,
        /// Identifies the member whose `offer` is blocked by `obstacle`. `None` if the blocked change is
        /// already stored in the configuration.
        pub obstacle_of: Option<MemberId>,
        /// Which `MemberNote` messages the sender has received. Every sender fills it in.
        pub echo: Option<Echo>,
    }

    /// The part of a `MemberNote` that acknowledges such messages from the other members. No field can be
    /// added, because this struct is embedded in another message body.
    pub struct Echo {
        /// The sequence number of this `MemberNote`. Each process starts at a random number, and counts up by
        /// one.
        pub round: u64,
        /// The owner of the ballot that the sender has promised.
        pub promised: MemberId,
        /// True if the sender does not need to copy the application's state from another member, for example
        /// because it already has that state.
        pub has_state: bool,
        /// The members from which the sender receives `MemberNote` messages, each with the last `round`
        /// received.
        pub heard: Vec<(MemberId, u64)>,
        /// The `MemberNote` messages that the primary confirms, each given by its sender and `round`. Only
        /// the primary fills this list. It confirms a message if, after that message, a majority has followed
        /// it in this configuration and no change was in progress.
        ///
        /// The confirmed member then knows that its configuration is the latest. Only then may it apply a
        /// caller's edit to the list of members, and send the result as its `offer`.
        pub confirmed: Vec<(MemberId, u64)>,
    }

    /// A caller's request for a new list of members. No field can be added, because this struct is embedded
    /// in another message body.
    pub struct WishOffer {
        /// The requested members, with the application's configuration cookie.
        pub members: MemberSet,
        /// If true, the primary stores the requested list in the configuration even if no majority of the new
        /// voters is available.
        pub is_patient: bool,
        /// If true, the change is carried out even if no majority of the new voters is available.
        pub is_forced: bool,
        /// Each new member, with the feature bits that it has announced.
        pub newcomers: Vec<(MemberId, u64)>,
    }

    /// What a member that runs a `Replicated` tells each of the others about its application and its clock.
    #[non_exhaustive]
    pub struct ServiceReport {
        /// The random id of the sender's process, as in `Announcement::incarnation`.
        pub incarnation: u64,
        /// The sender's monotonic clock. Later reports of a process have later times.
        pub sent_at: Instant,
        /// The sender lacks a recent report from the receiver, and asks for one on the same connection.
        pub wants_answer: bool,
        /// The version of the sender's application.
        pub version: u32,
        /// The sender's wall clock, in microseconds since 1970.
        pub clock: u64,
        /// The latest time that the clocks of a majority have reached. It is 0 unless the sender is in
        /// contact with a majority.
        pub majority_clock: u64,
        /// Pairs of a decree and the sender's running checksum of the application's answers up to that
        /// decree, in ascending order.
        pub answers: Vec<(Decree, u64)>,
        /// Running checksums of the application's answers, one per command. They cover a few commands around
        /// the point where the answers of the sender and the receiver first differ.
        pub command_checksums: Vec<(CommandPosition, u32)>,
        /// The newest digests of the sender's state, ordered by decree.
        pub digests: Vec<(Decree, u64)>,
        /// The commands that the members have agreed to skip.
        pub skips: Vec<CommandPosition>,
        /// The command at which the sender has paused, while it waits for the members to agree to skip that
        /// command.
        pub waits_to_skip: Option<CommandPosition>,
        /// The last decree at which the sender's digest matched the digest in the log, or 0 if none has
        /// matched. `None` if the sender computes no digests.
        pub reproduced: Option<Decree>,
        /// A decree after which the sender needs a digest of the state, even if the set is idle. For example,
        /// it is the decree of the sender's newest checkpoint, or of a digest that it has skipped. `None` if
        /// the sender needs no digest.
        pub wants_digest_after: Option<Decree>,
        /// The error text of the sender's last checkpoint, if that checkpoint failed. Either the
        /// application's `save` failed, or the *proof* did: the trial load that verifies a saved checkpoint.
        pub failed_proof: Option<Bytes>,
        /// What the sender knows about its state. A report without it is ignored.
        pub state: Option<StateReport>,
        /// How long the sender took to compute its last digest [V7-65].
        pub digest_took: Option<Duration>,
        /// The result of comparing the sender's state with the digests in the log: `Matched`, `Contradicted`,
        /// still `Unchecked`, or impossible (`NoDigest` or `NotComparable`).
        pub checked: Option<Checked>,
        /// Why the sender's last digest has failed.
        pub failed_digest: Option<Bytes>,
        /// The version above which the set must not rise now. To a tool, a member reports only its setting
        /// `max_set_version` here [V7-80].
        pub max_set_version: Option<u32>,
        /// Whether a build with the version of the set could start on the sender's files. `None` if the
        /// sender keeps no files for a rollback [V7-63].
        pub has_way_back: Option<bool>,
        /// Set if the sender holds the version until an operator's order. No order lifts `max_set_version`
        /// above this value, which is the sender's setting of that name, or else the highest number.
        pub max_by_order: Option<u32>,
        /// The version to which an operator, or the founding of the set, wants it to rise now.
        pub ordered_version: Option<u32>,
    }

    /// The part of a [`ServiceReport`] about the sender's state. No field can be added, because this struct
    /// lies in the middle of the report [V7-58].
    pub struct StateReport {
        /// The service version that the whole set has agreed to use, as stored in the sender's state.
        pub set_version: u32,
        /// The highest service version that has applied commands since the state was last verified against a
        /// digest in the log.
        pub applied_by: u32,
        /// The oldest service version whose digests are comparable with the sender's.
        pub digest_since: u32,
        /// Identifies the algorithm with which a helper type of this library computes the digest for the
        /// application. It is 0 if no such helper computes the digest.
        pub digest_scheme: u32,
        /// The sender's application has a state, and no check has found that state to differ. This says
        /// nothing about the sender's log, which is what *sound* describes elsewhere.
        pub is_sound: bool,
        /// An operator has picked the sender's state as the correct one, so its digest outranks those of a
        /// majority. Here *chosen* does not mean committed.
        pub is_chosen: bool,
        /// The sender's log shows that the commands up to this decree are readable, so they need not be
        /// checked for fields that the application does not know [V7-85].
        pub readable_through: Decree,
        /// The last decree in the sender's log when the sender's process started.
        pub started_after: Decree,
        /// If `digest_scheme` is not 0, `ServiceReport::digests` is transmitted in this field instead. See
        /// `ServiceReport::with_digests_moved`.
        pub digests: Vec<(Decree, u64)>,
        /// Carries `ServiceReport::reproduced` if `digest_scheme` is not 0.
        pub reproduced: Option<Decree>,
    }

    /// Tells the receiver what the sender remembers of the receiver's data directory. If the sender refuses
    /// to work with the receiver, the message also gives the reason [V7-27].
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct Reminder {
        /// The random id of the receiver's process, copied from the announcement that this message replies
        /// to.
        pub incarnation: u64,
        /// The highest directory generation that the receiver has announced (see `Summary::generation`).
        pub generation: u64,
        /// A committed decree that the receiver has reported as stored in that `generation`. The receiver
        /// compares it with the log that it had *at startup*. If that log was shorter, the directory is an
        /// old copy. Ignored if `held_in_this_run` is set.
        pub held: Decree,
        /// The reason why the sender refuses the receiver. `None` if the message only reports `generation` to
        /// a receiver whose directory is new or may have lost data.
        pub refusal: Option<Refusal>,
        /// The sender's configuration and history hashes. The hashes are taken at the same decrees as the
        /// receiver's hashes.
        pub statement: Option<Statement>,
        /// The ballot that the receiver reported together with `held`, encoded as a sortable number (its
        /// [rank](super::Reach::rank)). It applies to `held_in_this_run` too.
        pub ballot: Option<u64>,
        /// Replaces `held` if the receiver has reported the decree since its last start, and its directory is
        /// not in doubt. The receiver compares this decree with its *present* log, which may have grown since
        /// startup.
        pub held_in_this_run: Option<Decree>,
        /// True if the identity of the sender's set is not final yet, and the sender's history extends the
        /// receiver's history. Present only if `refusal` is `OtherSet` [V7-48].
        pub continues_history: Option<bool>,
    }
}

impl ServiceReport {
    /// On the wire, the digests are inside `state` if `digest_scheme` is not 0. The sender's call moves them
    /// there, and the receiver's call moves them back.
    #[must_use]
    pub fn with_digests_moved(mut self) -> ServiceReport {
        if let Some(state) = self.state.as_mut().filter(|state| state.digest_scheme != 0) {
            std::mem::swap(&mut self.digests, &mut state.digests);
            std::mem::swap(&mut self.reproduced, &mut state.reproduced);
        }
        self
    }
}
