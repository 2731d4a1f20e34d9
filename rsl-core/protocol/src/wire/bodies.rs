//! The bodies of parcels. Fields travel in the order in which they are declared; a new one is an `Option` at the end [V7-31].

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
        /// Its newest vote.
        pub accepted: Decree,
        /// Its last chosen vote, or 0 before its first.
        pub chosen: Decree,
        /// No proposal of an earlier primary is chosen after this decree. 0 before its first chosen vote.
        pub fence: Decree,
        /// It asks for a lease. Otherwise it has given up all earlier ones.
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
        /// The newest vote of the heartbeat, if the secondary has it on disk and needs no further one. Otherwise 0.
        pub durable_decree: Decree,
        /// For this time it helps to elect nobody.
        pub lease: Duration,
        /// It saves a checkpoint, or waits for its turn.
        pub wants_to_save: bool,
        /// The application's number, as in an acknowledgement.
        pub payload: u64,
        /// The longest pause between two heartbeats that its own settings allow.
        pub period: Option<Duration>,
        /// The last decree that it has executed. `None` while it saves or copies a state.
        pub executed: Option<Decree>,
    }

    /// Names a batch of forwarded requests. It stands inside other bodies, so it cannot grow.
    #[derive(Copy)]
    pub struct BatchId {
        /// The run of the sender.
        pub run: u64,
        /// Counts from 1 for each primary.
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

    /// Repeats a member's statement about once a second while its log grows, and says how far that log reaches.
    #[non_exhaustive]
    pub struct Summary {
        /// The incarnation in its announcement.
        pub incarnation: u64,
        /// The generation of its directory [V7-46].
        pub generation: u64,
        /// A chosen decree that its log holds durably. 0 while it may not vote.
        pub held: Decree,
        /// For a release without statements: the hash of its history after some decrees of its configuration, in ascending order.
        pub checksums: Vec<(Decree, u64)>,
        /// Its files were deleted, and it wants to copy a checkpoint of this decree or a later one. Otherwise 0.
        pub wants_checkpoint: Decree,
        /// Where the clients of its service reach it.
        pub client_address: Option<Bytes>,
        /// Its configuration and its history.
        pub statement: Option<Statement>,
        /// The [rank](super::Reach::rank) of the ballot of its newest durable entry.
        pub ballot: Option<u64>,
    }

    /// What the members tell each other several times a second while an operator wants other members [V7-56].
    #[non_exhaustive]
    pub struct MemberNote {
        /// The number of the sender's configuration. The other fields hold for that.
        pub configuration: u32,
        /// The sender may vote, and has applied nearly everything.
        pub is_ready: bool,
        /// A caller waits at the sender, which therefore wants notes in return.
        pub is_asking: bool,
        /// For the primary: what that caller wants.
        pub offer: Option<WishOffer>,
        /// From the primary: what the wish waits for.
        pub obstacle: Option<Obstacle>,
        /// The member whose offer that is, unless it is the recorded wish.
        pub obstacle_of: Option<MemberId>,
        /// Release 1.1.0 sends none.
        pub echo: Option<Echo>,
    }

    /// What a note says about the notes of the others. It stands inside another body, so it cannot grow.
    pub struct Echo {
        /// The number of this note. It rises by one, from a random number at the start of the process.
        pub round: u64,
        /// The owner of the ballot that the sender has promised.
        pub promised: MemberId,
        /// Its application has a state, or needs no copy of one.
        pub has_state: bool,
        /// The members whose notes arrive, each with its last round.
        pub heard: Vec<(MemberId, u64)>,
        /// From the primary: rounds after which a majority has followed it in this configuration, with no change under way.
        pub confirmed: Vec<(MemberId, u64)>,
    }

    /// The members that a caller wants. It stands inside another body, so it cannot grow.
    pub struct WishOffer {
        /// They have the cookie of the application.
        pub members: MemberSet,
        /// The wish is recorded even if the new voters have no working majority.
        pub is_patient: bool,
        /// The change is made even then.
        pub is_forced: bool,
        /// The features that the new members have announced.
        pub newcomers: Vec<(MemberId, u64)>,
    }

    /// What a member that runs a `Replicated` tells each of the others about its application and its clock.
    #[non_exhaustive]
    pub struct ServiceReport {
        /// The incarnation in its announcement.
        pub incarnation: u64,
        /// Its monotonic clock. Later reports of a process have later times.
        pub sent_at: Instant,
        /// It lacks a recent report of the receiver, and asks for one on the same connection.
        pub wants_answer: bool,
        /// The version of its application.
        pub version: u32,
        /// Its wall clock, in microseconds since 1970.
        pub clock: u64,
        /// The time that a majority of the clocks has reached, if it hears a majority. Otherwise 0.
        pub majority_clock: u64,
        /// Its running checksum of the answers after some decrees, in ascending order.
        pub answers: Vec<(Decree, u64)>,
        /// The same after some commands, around the first one that the receiver has answered otherwise.
        pub trail: Vec<(CommandPosition, u32)>,
        /// The newest digests of its state, in ascending order of their decrees.
        pub digests: Vec<(Decree, u64)>,
        /// The commands that the members have agreed to skip.
        pub skips: Vec<CommandPosition>,
        /// The command that it has not applied and waits to skip.
        pub waits_to_skip: Option<CommandPosition>,
        /// The newest decree at which its state has had the digest in the log, or 0. `None` if it gives no digests.
        pub reproduced: Option<Decree>,
        /// It wants a digest after this decree: that of its newest checkpoint, or of a digest that it has left out.
        pub wants_digest_after: Option<Decree>,
        /// Why its last checkpoint has failed: in the application's `save`, or in the proof.
        pub failed_proof: Option<Bytes>,
        /// What it knows about its state. Releases before 1.2.0 do not send it.
        pub state: Option<StateReport>,
        /// How long its last digest has taken [V7-65].
        pub digest_took: Option<Duration>,
    }

    /// The part of a [`ServiceReport`] about the state. It stands inside that body, so it cannot grow [V7-58].
    pub struct StateReport {
        /// The version of the set in its state.
        pub set_version: u32,
        /// The newest version that has applied commands to its state since that has matched a digest in the log.
        pub applied_by: u32,
        /// The oldest version that computes the digest as this build does.
        pub digest_since: u32,
        /// The way in which a state helper of the library computes the digest, or 0.
        pub digest_scheme: u32,
        /// It has a state, and nothing has been found wrong with it.
        pub is_sound: bool,
        /// An operator has said that its state is the right one.
        pub is_chosen: bool,
        /// Its log says that the commands up to this decree need no check for unknown fields [V7-53].
        pub readable_through: Decree,
        /// The last decree in its log when its process started.
        pub started_after: Decree,
        /// Between members, these replace the report's own fields if the scheme is not 0.
        pub digests: Vec<(Decree, u64)>,
        /// See `digests`.
        pub reproduced: Option<Decree>,
    }

    /// The result of a member's check of the receiver: why it refuses the receiver, and what it remembers of its directory [V7-27].
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct Reminder {
        /// The incarnation in the announcement that it answers.
        pub incarnation: u64,
        /// The highest generation that the receiver has announced.
        pub generation: u64,
        /// A chosen decree that its log has held in that generation.
        pub held: Decree,
        /// `None` for a directory in doubt, which has passed and only has to know the generation.
        pub refusal: Option<Refusal>,
        /// The sender's configuration, and its history at the decrees that the receiver has stated.
        pub statement: Option<Statement>,
        /// The [rank](super::Reach::rank) of the ballot that the receiver has reported with that decree.
        pub ballot: Option<u64>,
        /// In place of `held`, if the receiver's present process has reported the decree. Earlier releases compare `held` with the start
        /// of their process, and would take themselves for old.
        pub held_in_this_run: Option<Decree>,
        /// With the refusal of another set: the sender's identity is provisional, and its history continues the receiver's [V7-48].
        pub continues_history: Option<bool>,
    }
}

impl ServiceReport {
    /// Hides digests from release 1.1.0, which would compare them with its own whatever their scheme. A second call brings them back.
    #[must_use]
    pub fn with_digests_moved(mut self) -> ServiceReport {
        if let Some(state) = self.state.as_mut().filter(|state| state.digest_scheme != 0) {
            std::mem::swap(&mut self.digests, &mut state.digests);
            std::mem::swap(&mut self.reproduced, &mut state.reproduced);
        }
        self
    }
}
