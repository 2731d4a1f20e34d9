//! The state of the model: members, their directories, the messages in flight, and what has been chosen.

use std::fmt;
use std::hash::{Hash, Hasher};

pub(crate) const MAX_MEMBERS: usize = 5;
/// Decrees are below this number.
pub(crate) const DECREES: usize = 6;

pub(crate) type Id = usize;

/// A set of members.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Set(pub(crate) u8);

impl Set {
    pub(crate) const fn of(members: &[Id]) -> Set {
        match members {
            [] => Set(0),
            [first, rest @ ..] => Set(1 << *first | Set::of(rest).0),
        }
    }

    pub(crate) fn has(self, member: Id) -> bool {
        self.0 & (1 << member) != 0
    }

    pub(crate) fn add(&mut self, member: Id) {
        self.0 |= 1 << member;
    }

    pub(crate) fn remove(&mut self, member: Id) {
        self.0 &= !(1 << member);
    }

    pub(crate) fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub(crate) fn is_within(self, other: Set) -> bool {
        self.0 & !other.0 == 0
    }

    pub(crate) fn members(self) -> impl Iterator<Item = Id> {
        (0..MAX_MEMBERS).filter(move |member| self.has(*member))
    }
}

impl fmt::Debug for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.members()).finish()
    }
}

/// Configuration, round and owner, in this order of rank. Round 0 has no owner: it begins a configuration.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Ballot(u8);

impl Ballot {
    pub(crate) const EMPTY: Ballot = Ballot(0);

    #[expect(clippy::cast_possible_truncation, reason = "the assertion bounds the owner")]
    pub(crate) const fn new(configuration: u8, round: u8, owner: Id) -> Ballot {
        assert!(configuration < 4 && round < 8 && owner < MAX_MEMBERS);
        Ballot(configuration << 6 | round << 3 | owner as u8)
    }

    pub(crate) fn configuration(self) -> u8 {
        self.0 >> 6
    }

    pub(crate) fn round(self) -> u8 {
        self.0 >> 3 & 7
    }

    pub(crate) fn owner(self) -> Option<Id> {
        if self.round() == 0 { None } else { Some((self.0 & 7) as Id) }
    }
}

impl fmt::Debug for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}r{}m{}", self.configuration(), self.round(), self.0 & 7)
    }
}

/// How many votes a primary may have in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flight {
    /// Versions 1 to 6. A candidate is behind if its decree is lower.
    One,
    /// Version 7. Logs compare as in Raft: first by the ballot of the newest vote, then by its decree.
    Several,
}

const VALUE_BITS: u8 = 10;

/// A vote, which stands for the log that ends with it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Vote {
    pub(crate) decree: u8,
    pub(crate) ballot: Ballot,
    /// The value of each decree up to this one. A value is named after its first proposal.
    pub(crate) values: u64,
    /// When this vote is chosen, the next configuration begins. It has the same members.
    pub(crate) is_change: bool,
}

impl Vote {
    /// Whether a member with this newest vote must learn a vote at that position.
    pub(crate) fn is_below(self, flight: Flight, decree: u8, ballot: Ballot) -> bool {
        if ballot.0 == self.ballot.0 {
            decree > self.decree
        } else {
            ballot.0 > self.ballot.0 && (decree >= self.decree || matches!(flight, Flight::Several))
        }
    }

    /// This vote, followed by a new value. `losses` tells the values of two directories of one proposer
    /// apart.
    pub(crate) fn followed(self, losses: u8, is_change: bool) -> Vote {
        assert!(losses < 4 && usize::from(self.decree) + 1 < DECREES);
        let value = u64::from(self.ballot.0) << 2 | u64::from(losses);
        Vote {
            decree: self.decree + 1,
            values: self.values | value << (VALUE_BITS * self.decree),
            is_change,
            ..self
        }
    }

    /// The vote for this decree in the same log.
    pub(crate) fn at(self, decree: u8) -> Vote {
        let values = self.values & ((1 << (VALUE_BITS * decree)) - 1);
        Vote { decree, values, is_change: self.is_change && decree == self.decree, ..self }
    }

    /// Whether the log that ends with this vote has all values of the log that ends with `other`.
    pub(crate) fn holds(self, other: Vote) -> bool {
        self.decree >= other.decree && self.at(other.decree).values == other.values
    }
}

impl fmt::Debug for Vote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{:?}{}", self.decree, self.ballot, if self.is_change { " (change)" } else { "" })
    }
}

/// A Prepare or a vote, or the reply to one. It may arrive at any time, several times, or never.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Message {
    pub(crate) is_prepare: bool,
    pub(crate) ballot: Ballot,
    pub(crate) decree: u8,
    /// The newest vote of the sender. An acknowledgement has an empty one.
    pub(crate) vote: Vote,
    pub(crate) history: u8,
    /// The generation of the sender.
    pub(crate) generation: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    #[default]
    Secondary,
    Candidate,
    /// A primary whose votes from this decree on are in flight.
    Proposing(u8),
    /// A primary whose newest vote is chosen.
    Idle,
}

/// What a member has on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Directory {
    pub(crate) history: u8,
    pub(crate) newest: Vote,
    pub(crate) promised: Ballot,
    pub(crate) is_in_doubt: bool,
    /// The note of KNOWN: the member may vote in every configuration above this one.
    pub(crate) known_above: Option<u8>,
    pub(crate) generation: u8,
    /// The highest generation that each other member has announced.
    pub(crate) remembers: [u8; MAX_MEMBERS],
}

/// What some answers demand of a member in doubt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Demands {
    /// For each decree, the highest ballot of a vote that the member has yet to learn. Empty if there is
    /// none.
    pub(crate) votes: [Ballot; DECREES],
    pub(crate) promised: Ballot,
    /// The owners of all promises. Only founding by a majority keeps them.
    pub(crate) owners: Set,
}

/// What one run of a member in doubt has in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Evidence {
    pub(crate) of_sound: Demands,
    pub(crate) of_doubtful: Demands,
    /// SERVED: the ballot and the newest decree in the answer of a primary.
    pub(crate) served: Option<(Ballot, u8)>,
    /// KNOWN: the ballot and the newest decree of a primary when it heard this run.
    pub(crate) heard: Option<(Ballot, u8)>,
    /// The highest generation of this member that it has been told.
    pub(crate) told: u8,
}

/// Whatever refers to a member is kept here, so that the checker can treat interchangeable members as one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Member {
    pub(crate) disk: Directory,
    pub(crate) role: Role,
    pub(crate) evidence: Option<Evidence>,
    /// It has started with an old directory, and no majority has answered its status round yet.
    pub(crate) is_starting: bool,
    pub(crate) is_dead: bool,
    pub(crate) losses: u8,
    /// Its promises and acknowledgements, in flight or in their receiver's memory. They outlive its
    /// directory.
    pub(crate) replies: Vec<Message>,
    /// The members in doubt that hold an answer which it gave while it was sound.
    pub(crate) answered_sound: Set,
    /// The members in doubt that hold an answer which it gave while it was in doubt.
    pub(crate) answered_in_doubt: Set,
    /// The starting members whose status round it has answered.
    pub(crate) answered_status: Set,
}

impl Member {
    pub(crate) fn votes(&self) -> bool {
        !self.disk.is_in_doubt && !self.is_starting
    }

    pub(crate) fn is_primary(&self) -> bool {
        matches!(self.role, Role::Proposing(_) | Role::Idle)
    }

    pub(crate) fn configuration(&self) -> u8 {
        self.disk.newest.ballot.configuration()
    }

    /// Whether this member waits for replies to `message`, or for that reply.
    pub(crate) fn awaits(&self, message: &Message) -> bool {
        let role_fits = match self.role {
            Role::Candidate => message.is_prepare && message.decree == self.disk.newest.decree,
            Role::Proposing(first) => {
                !message.is_prepare && (first..=self.disk.newest.decree).contains(&message.decree)
            }
            Role::Secondary | Role::Idle => false,
        };
        role_fits && message.ballot == self.disk.promised && message.history == self.disk.history
    }
}

/// How often each event may still happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Budget {
    pub(crate) elections: u8,
    pub(crate) wipes: u8,
    /// A wipe that keeps the directory, which may return later.
    pub(crate) unmounts: u8,
    pub(crate) restores: u8,
    pub(crate) changes: u8,
    pub(crate) deaths: u8,
}

/// A directory that its member has lost, and that may return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Unmounted {
    pub(crate) member: Id,
    pub(crate) disk: Directory,
    /// The generation of the last directory of that member that was admitted since.
    pub(crate) later: Option<u8>,
}

/// What a check may have to reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Served,
    Known,
    Answered,
    Founded,
    Vouched,
    /// A member is told that its directory is an old one.
    Exposed,
    /// An old directory passes its status round, although a later one was admitted.
    OldDirectoryVotes,
    /// A decree is chosen with the help of a member that was wiped and admitted again.
    ChosenWithAdmitted,
    ChosenInRestoredHistory,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) members: Vec<Member>,
    /// All Prepares and votes that may still arrive.
    pub(crate) messages: Vec<Message>,
    pub(crate) budget: Budget,
    pub(crate) unmounted: Option<Unmounted>,
    /// The member that runs with a returned directory, if a later one was admitted.
    pub(crate) outdated: Option<Id>,
    /// The history and the vote, whenever a primary has counted a majority. No member reads this.
    pub(crate) chosen: Vec<(u8, Vote)>,
    /// What the last step did.
    pub(crate) event: Option<Event>,
    /// The members that the check does not tell apart.
    pub(crate) interchangeable: Set,
}

impl State {
    pub(crate) fn majority(&self) -> usize {
        self.members.len() / 2 + 1
    }

    pub(crate) fn those(&self, property: impl Fn(&Member) -> bool) -> Set {
        let mut set = Set(0);
        for (id, member) in self.members.iter().enumerate() {
            if property(member) {
                set.add(id);
            }
        }
        set
    }

    /// A copy for the next step to change.
    pub(crate) fn next(&self) -> State {
        State { event: None, ..self.clone() }
    }
}

/// Adds an item to a sorted list that does not have it.
pub(crate) fn insert<T: Ord>(list: &mut Vec<T>, item: T) {
    if let Err(place) = list.binary_search(&item) {
        list.insert(place, item);
    }
}

/// The checker knows a state by its hash. States that differ only in the order of interchangeable members get
/// the same one.
impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let (mut named, mut unnamed) = (Mixer(1), 0_u64);
        for (id, member) in self.members.iter().enumerate() {
            if self.interchangeable.has(id) {
                let mut own = Mixer(2);
                member.hash(&mut own);
                unnamed = unnamed.wrapping_add(own.finish());
            } else {
                member.hash(&mut named);
            }
        }
        let event = self.event.map(|event| event as u8);
        (&self.messages, self.budget, self.unmounted, self.outdated, &self.chosen, event).hash(&mut named);
        hasher.write_u64(named.finish());
        hasher.write_u64(unnamed);
    }
}

/// A hasher for many small numbers that is quick in a debug build.
struct Mixer(u64);

impl Hasher for Mixer {
    fn write_u64(&mut self, number: u64) {
        let product = (self.0 ^ number).wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_add(1);
        self.0 = product ^ (product >> 29);
    }

    fn write_u8(&mut self, number: u8) {
        self.write_u64(number as u64);
    }

    fn write_usize(&mut self, number: usize) {
        self.write_u64(number as u64);
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(*byte as u64);
        }
    }

    fn finish(&self) -> u64 {
        let mut last = Mixer(self.0);
        last.write_u64(0);
        last.write_u64(0);
        last.0
    }
}
