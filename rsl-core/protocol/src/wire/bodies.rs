//! The bodies of parcels, which are messages that only this library knows. Fields travel in the order in which they are declared; a new
//! field is an `Option` at the end [V7-31].

use std::time::Duration;

use bytes::Bytes;

use super::parcel::bodies;
use super::{Obstacle, Refusal, Statement};
use crate::types::{CommandPosition, Decree, Instant, MemberId, MemberSet};

bodies! {
    /// What a primary tells a subscribed secondary several times in each election delay.
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct Heartbeat {
        /// The primary's clock. Later heartbeats have later times.
        pub at: Instant,
        /// The decree of the primary's newest vote.
        pub accepted: Decree,
        /// The decree of the primary's last chosen vote, or 0 before its first vote is chosen.
        pub chosen: Decree,
        /// No proposal of an earlier primary is chosen after this decree. 0 before this primary's first vote is chosen.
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
        /// The time in the heartbeat.
        pub at: Instant,
        /// The heartbeat's `accepted`, if the secondary has that vote on disk and needs no further vote. Otherwise 0.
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
        /// The sender's run number, which it draws anew at each start.
        pub run: u64,
        /// The number of the batch. It counts from 1 in each term.
        pub number: u64,
    }

    /// A batch of requests for the primary.
    #[non_exhaustive]
    pub struct Forward {
        /// The name of the batch.
        pub id: BatchId,
        /// The requests. None is empty.
        pub requests: Vec<Bytes>,
    }

    /// Where the primary has put forwarded batches.
    #[non_exhaustive]
    pub struct Placement {
        /// The decree of the vote.
        pub decree: Decree,
        /// Each batch, with the index of its first request in that vote.
        pub batches: Vec<(BatchId, u32)>,
    }

    /// Repeats a member's statement (its configuration and history), and says how far its log reaches. The member sends a summary about
    /// once a second while its log grows.
    #[non_exhaustive]
    pub struct Summary {
        /// The incarnation (the random number of the process) in the member's announcement.
        pub incarnation: u64,
        /// The generation of the member's directory [V7-46].
        pub generation: u64,
        /// A chosen decree that the member's log holds durably. 0 while the member may not vote.
        pub held: Decree,
        /// For receivers of a release that does not know the field `statement`: the hash of the member's history after some decrees of its
        /// configuration, in ascending order.
        pub checksums: Vec<(Decree, u64)>,
        /// The member wants to copy a checkpoint of this decree or a later one, because its files were deleted. It is 0
        /// if the member wants none.
        pub wants_checkpoint: Decree,
        /// The address at which clients reach the member's service.
        pub client_address: Option<Bytes>,
        /// The member's configuration and history.
        pub statement: Option<Statement>,
        /// The [rank](super::Reach::rank) of the ballot of the member's newest durable entry.
        pub ballot: Option<u64>,
    }

    /// What the members tell each other several times a second while an operator wants to change the members [V7-56].
    #[non_exhaustive]
    pub struct MemberNote {
        /// The number of the sender's configuration. The other fields refer to that configuration.
        pub configuration: u32,
        /// The sender may vote, and has applied nearly everything.
        pub is_ready: bool,
        /// A caller at the sender waits for a change of the members, so the sender wants notes in return.
        pub is_asking: bool,
        /// For the primary: the members that the sender's caller wants.
        pub offer: Option<WishOffer>,
        /// From the primary: what the change to the wanted members waits for.
        pub obstacle: Option<Obstacle>,
        /// The member whose offer `obstacle` refers to. `None` if it refers to the wanted members that are already
        /// recorded.
        pub obstacle_of: Option<MemberId>,
        /// Which notes the sender has received. Release 1.1.0 does not send this field.
        pub echo: Option<Echo>,
    }

    /// What a `MemberNote` says about the notes of the other members. It is embedded in another body, so no field can
    /// be added.
    pub struct Echo {
        /// The number of this note. It rises by one, from a random number at the start of the process.
        pub round: u64,
        /// The owner of the ballot that the sender has promised.
        pub promised: MemberId,
        /// The sender's application has a state, or needs no copy of a state.
        pub has_state: bool,
        /// The members whose notes reach the sender, each with the `round` of its last note.
        pub heard: Vec<(MemberId, u64)>,
        /// From the primary: for each member, the `round` of one of that member's notes. Since that note, a majority has followed the
        /// primary in this configuration, with no change under way.
        pub confirmed: Vec<(MemberId, u64)>,
    }

    /// The members that a caller wants. It is embedded in another body, so no field can be added.
    pub struct WishOffer {
        /// The wanted members, with the application's configuration cookie.
        pub members: MemberSet,
        /// The wanted members are recorded even if the new voters have no working majority.
        pub is_patient: bool,
        /// The change is made even if the new voters have no working majority.
        pub is_forced: bool,
        /// The features that the new members have announced.
        pub newcomers: Vec<(MemberId, u64)>,
    }

    /// What a member that runs a `Replicated` tells each of the others about its application and its clock.
    #[non_exhaustive]
    pub struct ServiceReport {
        /// The incarnation (the random number of the process) in the sender's announcement.
        pub incarnation: u64,
        /// The sender's monotonic clock. Later reports of a process have later times.
        pub sent_at: Instant,
        /// The sender lacks a recent report from the receiver, and asks for one on the same connection.
        pub wants_answer: bool,
        /// The version of its application.
        pub version: u32,
        /// Its wall clock, in microseconds since 1970.
        pub clock: u64,
        /// The time that a majority of the clocks has reached, if the sender hears a majority. Otherwise 0.
        pub majority_clock: u64,
        /// The sender's running checksum of the answers after some decrees, in ascending order.
        pub answers: Vec<(Decree, u64)>,
        /// The running checksum of the answers after single commands, around the first command that the receiver has
        /// answered differently.
        pub command_checksums: Vec<(CommandPosition, u32)>,
        /// The newest digests of its state, in ascending order of their decrees.
        pub digests: Vec<(Decree, u64)>,
        /// The commands that the members have agreed to skip.
        pub skips: Vec<CommandPosition>,
        /// The command that the sender has not applied and waits to skip.
        pub waits_to_skip: Option<CommandPosition>,
        /// The newest decree at which the sender's state has matched the digest in the log, or 0. `None` if the sender
        /// computes no digests.
        pub reproduced: Option<Decree>,
        /// The sender wants a digest after this decree, which is the decree of its newest checkpoint or of a digest
        /// that it has left out.
        pub wants_digest_after: Option<Decree>,
        /// Why the sender's last checkpoint has failed: in the application's `save`, or in the check of the saved checkpoint.
        pub failed_proof: Option<Bytes>,
        /// What the sender knows about its state. Releases before 1.2.0 do not send this field.
        pub state: Option<StateReport>,
        /// How long the sender took to compute its last digest [V7-65].
        pub digest_took: Option<Duration>,
    }

    /// The part of a [`ServiceReport`] about the sender's state. It is embedded in that body, so no field can be
    /// added [V7-58].
    pub struct StateReport {
        /// The version of the set, as the sender's state records it.
        pub set_version: u32,
        /// The newest version that has applied commands to the state since the state last matched a digest in the log.
        pub applied_by: u32,
        /// The oldest version that computes the digest as this build does.
        pub digest_since: u32,
        /// The way in which a state helper of the library computes the digest, or 0.
        pub digest_scheme: u32,
        /// The sender has a state, and nothing has been found wrong with that state.
        pub is_sound: bool,
        /// An operator has declared the sender's state the right one.
        pub is_chosen: bool,
        /// The sender's log says that the commands up to this decree need no check for unknown fields [V7-53].
        pub readable_through: Decree,
        /// The last decree in the sender's log when the sender's process started.
        pub started_after: Decree,
        /// If `digest_scheme` is not 0, the report's `digests` travel here between members.
        /// `ServiceReport::with_digests_moved` says why.
        pub digests: Vec<(Decree, u64)>,
        /// See `digests`.
        pub reproduced: Option<Decree>,
    }

    /// The result of the sender's check of the receiver: why it refuses the receiver, and what it remembers of the
    /// receiver's directory [V7-27].
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct Reminder {
        /// The incarnation (the random number of the process) in the announcement that this reminder answers.
        pub incarnation: u64,
        /// The highest generation that the receiver has announced.
        pub generation: u64,
        /// A chosen decree that the receiver's log has held in that generation.
        pub held: Decree,
        /// Why the sender refuses the receiver. `None` if the receiver's directory is new or may have lost data. Such a receiver has passed
        /// the check, and only has to learn the generation.
        pub refusal: Option<Refusal>,
        /// The sender's configuration, and its history at the decrees that the receiver has stated.
        pub statement: Option<Statement>,
        /// The [rank](super::Reach::rank) of the ballot that the receiver has reported with the decree `held`.
        pub ballot: Option<u64>,
        /// Replaces `held` if the receiver's present process has reported the decree. Earlier releases compare `held`
        /// with their log at the start of the process, and would wrongly conclude that their directory is an old copy.
        pub held_in_this_run: Option<Decree>,
        /// If the refusal is `OtherSet`: whether the sender's identity is provisional, and its history continues the
        /// receiver's history [V7-48].
        pub continues_history: Option<bool>,
    }
}

impl ServiceReport {
    /// Hides the digests from release 1.1.0, which would compare them with its own digests whatever their scheme. A
    /// second call restores them.
    #[must_use]
    pub fn with_digests_moved(mut self) -> ServiceReport {
        if let Some(state) = self.state.as_mut().filter(|state| state.digest_scheme != 0) {
            std::mem::swap(&mut self.digests, &mut state.digests);
            std::mem::swap(&mut self.reproduced, &mut state.reproduced);
        }
        self
    }
}
