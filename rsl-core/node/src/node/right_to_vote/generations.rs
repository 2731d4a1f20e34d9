//! Detects outdated member directories, from what the members remember about their peers [V7-46].
//!
//! A replica cannot tell that its directory is an old copy, or that its member has since voted from another
//! directory. The other members can. Each directory has a counter, its *generation*, which rises whenever the
//! member gets the right to vote. Members report their generation and how far their log reaches. If a member
//! returns with a lower generation or a shorter log, the others refuse it and tell it why. That member then
//! catches up before it votes. A host that is restored from a memory snapshot loses data without restarting
//! its replica. To detect that, the messages of a running member are also compared with its earlier reports.
//!
//! `Generations` has both sides: what this member announces about its own directory, and the `Minimum` that
//! it expects of each peer. A member is *in doubt* while it may have lost data, and otherwise *sound*. An
//! *incarnation* is the random id of one process.

use std::collections::BTreeSet;

use crate::engine::{Caller, Engine};
use crate::format::{DirectoryRecord, MemberRecord};
use crate::node::context::Context;
use crate::types::{Decree, DirectoryId, MemberId, MemberMap};
use crate::wire::{Kind, Message, Reach, Reminder, VotingStatus};

/// An upper bound for directory generations, which is higher than any real decree. Without it, a huge value
/// from a peer could cause an overflow when the next generation is computed.
const MAX_GENERATION: u64 = 1 << 62;

/// Stands in for the log position at startup when that position must not be compared. It meets every minimum,
/// so that only the generation can make the directory look outdated.
const EXEMPT_FROM_LOG_CHECK: Reach = Reach::ALL;

/// The lowest [rank](Reach::rank) of a ballot with this number. A rank has the ballot's number in its upper
/// half, and the index of the ballot's owner in its lower half.
fn lowest_rank(ballot_number: u32) -> u64 {
    u64::from(ballot_number) << 32
}

/// The highest rank of a ballot with this number, whoever owns it.
fn highest_rank(ballot_number: u32) -> u64 {
    lowest_rank(ballot_number) | u64::from(u32::MAX)
}

fn ballot_number_of(rank: u64) -> u32 {
    u32::try_from(rank >> 32).unwrap_or(0)
}

/// Another member's report about its log: a committed decree that is durable there, and the
/// [rank](Reach::rank) of the newest entry's ballot (0 if unknown).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Held {
    pub(crate) decree: Decree,
    pub(crate) ballot_rank: u64,
}

/// The minimum generation and log position that a member's directory must have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Minimum {
    generation: u64,
    held: Held,
}

impl Minimum {
    /// A higher generation always suffices, because the member has caught up to get it.
    fn is_met_by(self, generation: u64, reach: Reach) -> bool {
        generation > self.generation
            || (generation == self.generation && reach.holds(self.held.decree, self.held.ballot_rank))
    }
}

/// The generation and log position that a peer last reported, and the process that sent the report.
#[derive(Clone, Copy, Debug)]
struct LastReport {
    minimum: Minimum,
    incarnation: u64,
}

#[derive(Debug)]
pub(crate) struct Generations {
    own_generation: u64,
    /// The highest generation that any peer remembers for this member.
    remembered: Option<u64>,
    /// The highest generation and log position that a peer expected of this directory, and that the directory
    /// did not have.
    highest_unmet: Option<Minimum>,
    /// The log position at startup. It becomes `EXEMPT_FROM_LOG_CHECK` when the member loses or regains the
    /// right to vote, because catching up makes that position obsolete.
    began_with: Reach,
    /// The member may have lost data, and does not vote until it has caught up.
    is_in_doubt: bool,
    /// The other members of the configuration.
    peers: BTreeSet<MemberId>,
    /// What each of them has last reported.
    reports: MemberMap<LastReport>,
    /// For each peer, the id of the directory that its remembered generation belongs to. Covers only the
    /// reports received since this replica started.
    directories: MemberMap<DirectoryId>,
    /// The identity file must be written soon, for example because a peer has a new generation.
    needs_write: bool,
    /// A peer has a new log position, which may wait for a later write.
    has_new_position: bool,
}

impl Generations {
    pub(crate) fn new(record: &DirectoryRecord, core: &Engine) -> Generations {
        let last_report = |stored: &MemberRecord| {
            // The file does not have the ballot's owner, so expect no more than the lowest rank.
            let ballot_rank = record.ballots.get(&stored.member).copied().map_or(0, lowest_rank);
            let minimum =
                Minimum { generation: stored.generation, held: Held { decree: stored.held, ballot_rank } };
            (stored.member, LastReport { minimum, incarnation: stored.incarnation })
        };
        // Count the entries that this member already knows it has lost as part of its log. Otherwise that
        // known loss would make its directory look outdated.
        let reach = core.reach();
        let highest_lost_decree = core.has_held();
        Generations {
            own_generation: record.generation,
            remembered: None,
            highest_unmet: None,
            began_with: Reach {
                committed: reach.committed.max(highest_lost_decree),
                newest: reach.newest.max(highest_lost_decree),
                ..reach
            },
            is_in_doubt: core.must_relearn(),
            peers: BTreeSet::new(),
            reports: record.members.iter().map(last_report).collect(),
            directories: MemberMap::default(),
            needs_write: false,
            has_new_position: false,
        }
    }

    pub(crate) const fn own(&self) -> u64 {
        self.own_generation
    }

    pub(crate) const fn voting_status(&self) -> VotingStatus {
        if self.is_in_doubt {
            VotingStatus::InDoubt
        } else {
            VotingStatus::Sound { generation: self.own_generation, began_with: self.began_with.newest }
        }
    }

    /// Returns the startup log position to announce to peers. A member in doubt already knows that its log
    /// may be incomplete, and catches up before it votes again, so its peers need not check that log.
    pub(crate) const fn began_with(&self) -> Reach {
        if self.is_in_doubt { EXEMPT_FROM_LOG_CHECK } else { self.began_with }
    }

    /// Updates the voting status when the engine loses or regains the right to vote. Returns whether that
    /// status has changed.
    pub(crate) fn update_voting_status(&mut self, core: &Engine) -> bool {
        if core.must_relearn() == self.is_in_doubt {
            return false;
        }
        self.is_in_doubt = !self.is_in_doubt;
        self.began_with = EXEMPT_FROM_LOG_CHECK;
        // Also make the new generation higher than the newest decree. The generation then exceeds all earlier
        // generations of this member, even those that no peer has reported. A founder has no earlier
        // generation, so it skips this step.
        let is_founder = core.accepted() == Decree::ZERO && self.remembered.is_none();
        if !self.is_in_doubt && !is_founder {
            let highest = self.own_generation.max(core.accepted().0).max(self.remembered.unwrap_or(0));
            self.own_generation = highest.min(MAX_GENERATION) + 1;
        }
        true
    }

    /// Compares this directory with the generation and log position that a peer remembers for this member.
    /// Returns true if the comparison reveals new data loss. `reach` is the current end of the log.
    pub(crate) fn detect_loss(&mut self, reminder: &Reminder, reach: Reach) -> bool {
        // A report of this process is compared with the present log. That of an earlier process is compared
        // with the log at startup, which may have grown since.
        let (decree, reach) = match reminder.held_in_this_run {
            Some(held) => (held, reach),
            None => (reminder.held, self.began_with),
        };
        let held = Held { decree, ballot_rank: reminder.ballot.unwrap_or(0) };
        let minimum = Minimum { generation: reminder.generation, held };
        self.remembered = self.remembered.max(Some(minimum.generation));
        // Peers repeat their reminders, and each loss counts only once.
        let is_known = self.highest_unmet.is_some_and(|unmet| unmet >= minimum);
        let is_new_loss = !minimum.is_met_by(self.own_generation, reach) && !is_known;
        if is_new_loss {
            self.highest_unmet = Some(minimum);
        }
        is_new_loss
    }

    /// Takes the other members of a new configuration, and forgets those that have left.
    pub(crate) fn set_peers(&mut self, peers: BTreeSet<MemberId>) {
        self.reports.retain(|member, _| peers.contains(member));
        self.directories.retain(|member, _| peers.contains(member));
        self.peers = peers;
    }

    /// Returns the minimum generation and log position that the directory of the peer `caller` must have. If
    /// the peer now uses a different directory, its generation must be higher than the remembered one.
    /// Generation 0 is exempt, because it belongs to a founder, which may have lost nothing but its identity
    /// file.
    fn minimum(&self, caller: &Caller) -> Option<Minimum> {
        let Minimum { generation, held } = self.reports.get(&caller.member)?.minimum;
        let has_other_directory =
            self.directories.get(&caller.member).is_some_and(|first| *first != caller.directory);
        let must_rise = has_other_directory && generation > 0;
        Some(Minimum { generation: if must_rise { generation + 1 } else { generation }, held })
    }

    /// Whether the last stored report for this member came from the same process as `caller`.
    fn is_last_reporter(&self, caller: &Caller) -> bool {
        self.reports.get(&caller.member).is_some_and(|last| last.incarnation == caller.incarnation)
    }

    /// Whether the peer `caller` started with a lower directory generation or a shorter log than this replica
    /// remembers for that member.
    pub(crate) fn is_old(&self, caller: &Caller) -> bool {
        let Some(VotingStatus::Sound { generation, began_with }) = caller.voting_status else { return false };
        // Without the supplement, only the length of the log is known.
        let by_length = Reach { committed: began_with, newest: began_with, ballot: 0 };
        let reach = caller.supplement.map_or(by_length, |supplement| supplement.began_with);
        // If the remembered report comes from this very process, it is newer than the position at startup,
        // so the two must not be compared.
        if self.is_last_reporter(caller) {
            return false;
        }
        self.minimum(caller).is_some_and(|minimum| !minimum.is_met_by(generation, reach))
    }

    /// Whether this message implies a shorter log than the same process has reported before. Such a message
    /// must be ignored. It does not prove data loss, because it may just have been delayed. Only the sender
    /// can tell whether its directory is outdated.
    pub(crate) fn has_shrunk(&self, caller: &Caller, message: &Message) -> bool {
        let (decree, linked_ballot) = match (message, message.kind()) {
            (Message::Vote(vote), _) => (vote.decree(), vote.is_linked().then(|| vote.ballot().id)),
            (Message::PrepareAccepted(promise), _) => {
                (promise.vote.decree(), promise.vote.is_linked().then(|| promise.vote.ballot().id))
            }
            (_, Kind::Prepare | Kind::StatusResponse | Kind::InquiryResponse) => {
                (message.header().decree, message.header().linked_ballot().map(|(number, _)| number))
            }
            _ => return false,
        };
        let Some(VotingStatus::Sound { generation, .. }) = caller.voting_status else { return false };
        // Compare ballots only for linked entries (protocol version 7). In earlier versions, a later entry
        // may have a lower ballot. Only the ballot's number is compared, so any owner passes.
        let ballot = linked_ballot.map_or(Reach::ALL.ballot, highest_rank);
        let reach = Reach { committed: Decree::ZERO, newest: decree, ballot };
        // Compare only the log position. The sender's generation may be stale, because announcements can
        // arrive late.
        let is_unmet = |minimum: Minimum| !minimum.is_met_by(generation.max(minimum.generation), reach);
        self.is_last_reporter(caller) && self.minimum(caller).is_some_and(is_unmet)
    }

    /// Adds to `reminder` the generation and log position that this replica remembers for the peer `caller`.
    /// Returns false if it remembers nothing.
    pub(crate) fn add_minimum_to(&self, reminder: &mut Reminder, caller: &Caller) -> bool {
        let Some(Minimum { generation, held }) = self.minimum(caller) else { return false };
        reminder.generation = generation;
        reminder.ballot = Some(held.ballot_rank);
        // The field tells the peer which log to compare with: its present one, or the one at its startup.
        if self.is_last_reporter(caller) && caller.voting_status != Some(VotingStatus::InDoubt) {
            reminder.held_in_this_run = Some(held.decree);
        } else {
            reminder.held = held.decree;
        }
        true
    }

    /// Records the directory generation and log position of the peer `caller`. The peer must have passed the
    /// sender check and must run at its listed address. Otherwise a copy of its directory that runs elsewhere
    /// could raise these values.
    pub(crate) fn remember(&mut self, caller: &Caller, held: Held) {
        let Some(VotingStatus::Sound { generation, .. }) = caller.voting_status else { return };
        let Caller { member, incarnation, .. } = *caller;
        let minimum = Minimum { generation, held };
        if !self.peers.contains(&member) || generation > MAX_GENERATION {
            return;
        }
        self.directories.insert(member, caller.directory);
        let previous = self.reports.get(&member).map(|report| report.minimum);
        if previous.is_none_or(|previous| previous < minimum) {
            let has_new_generation = generation > previous.map_or(0, |previous| previous.generation);
            self.needs_write |= has_new_generation;
            self.has_new_position |= held.decree > Decree::ZERO;
            self.reports.insert(member, LastReport { minimum, incarnation });
        }
    }

    /// Forgets the directory generation of a member that runs the legacy library, which does not update
    /// the generation.
    pub(crate) fn forget(&mut self, member: MemberId) {
        self.needs_write |= self.reports.remove(&member).is_some();
    }

    /// Whether the identity file needs a write for more than the peers' log positions.
    pub(crate) const fn is_unwritten(&self) -> bool {
        self.needs_write
    }

    /// Whether the identity file lacks a peer's new log position.
    pub(crate) const fn has_unwritten_progress(&self) -> bool {
        self.has_new_position
    }

    pub(crate) const fn note_unwritten(&mut self) {
        self.needs_write = true;
    }

    /// Copies the generations and the peers' positions into `record`, which the caller is about to write.
    pub(crate) fn write_into(&mut self, record: &mut DirectoryRecord) {
        record.generation = self.own_generation;
        record.members.clear();
        record.ballots = Default::default();
        for (&member, report) in self.reports.iter() {
            let LastReport { minimum: Minimum { generation, held }, incarnation } = *report;
            let demands_anything = generation > 0 || held.decree > Decree::ZERO;
            if demands_anything {
                record.members.push(MemberRecord { member, generation, held: held.decree, incarnation });
                record.ballots.insert(member, ballot_number_of(held.ballot_rank));
            }
        }
        self.needs_write = false;
        self.has_new_position = false;
    }

    pub(crate) fn check_invariants(&self, cx: &Context) {
        assert!(self.is_in_doubt == cx.core.must_relearn(), "the voting status is the engine's [V7-46]");
        if let Some(unmet) = self.highest_unmet {
            let has_risen = self.own_generation > unmet.generation;
            assert!(self.is_in_doubt || has_risen, "an old directory votes with a new generation [V7-46]");
        }
        // The identity file has reports before the engine has a configuration.
        if cx.has_members() {
            assert!(cx.are_members(self.reports.keys()), "a report ends with its member [V7-46]");
        }
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::types::{Ballot, ProtocolVersion};
    use crate::wire::{Announcement, Header, Prepare, PrimaryCookie, Supplement};

    fn member() -> MemberId {
        "2".parse().unwrap()
    }

    fn reach(committed: u64, newest: u64, ballot: u64) -> Reach {
        Reach { committed: Decree(committed), newest: Decree(newest), ballot: ballot << 32 }
    }

    fn held(decree: u64, ballot: u64) -> Held {
        Held { decree: Decree(decree), ballot_rank: ballot << 32 }
    }

    /// A directory of generation 5 whose log reached decree 100 at its start, uncommitted after 10, under
    /// ballot 3.
    fn generations(is_in_doubt: bool) -> Generations {
        Generations {
            own_generation: 5,
            remembered: None,
            highest_unmet: None,
            began_with: reach(10, 100, 3),
            is_in_doubt,
            peers: [member()].into(),
            reports: MemberMap::default(),
            directories: MemberMap::default(),
            needs_write: false,
            has_new_position: false,
        }
    }

    fn process(incarnation: u64, directory: u8, generation: u64) -> Caller {
        let directory = DirectoryId::from_bytes([directory; 16]).unwrap();
        let mut word = Announcement::new(incarnation, directory, Ipv4Addr::LOCALHOST, 1, 2);
        word.voting_status = Some(VotingStatus::Sound { generation, began_with: Decree(1) });
        Caller::of(member(), &word)
    }

    /// A second process of generation 5.
    fn restarted(began_with: Reach) -> Caller {
        let (mut caller, mut supplement) = (process(2, 1, 5), Supplement::default());
        supplement.began_with = began_with;
        caller.voting_status = Some(VotingStatus::Sound { generation: 5, began_with: began_with.newest });
        caller.supplement = Some(supplement);
        caller
    }

    fn reminder_for(witness: &Generations, caller: &Caller) -> Reminder {
        let mut reminder = Reminder::default();
        assert!(witness.add_minimum_to(&mut reminder, caller));
        reminder
    }

    /// [V7-46]
    #[test]
    fn a_lower_generation_is_old_and_so_is_a_second_directory_of_the_same() {
        let mut own = generations(false);
        own.remember(&process(1, 1, 7), held(1, 0));
        let is_old =
            [(1, 6), (1, 7), (2, 7), (2, 8)].map(|(id, generation)| own.is_old(&process(2, id, generation)));
        assert_eq!(is_old, [true, false, true, false]);
        own.remember(&process(1, 1, 7), held(2, 0));
        assert!(own.is_old(&process(2, 1, 7)) && !own.is_old(&process(1, 1, 7)));
    }

    /// The witness and the member itself come to the same result [V7-46].
    #[test]
    fn a_long_tail_under_an_earlier_ballot_is_old() {
        let mut witness = generations(false);
        witness.remember(&process(1, 1, 5), held(20, 4));
        for (began_with, is_old) in [
            (reach(10, 100, 3), true),
            (reach(10, 19, 4), true),
            // A restart may find less committed than the process knew, and a new configuration begins without
            // a ballot.
            (reach(10, 21, 4), false),
            (reach(20, 21, 0), false),
        ] {
            let (caller, mut own) = (restarted(began_with), Generations { began_with, ..generations(false) });
            assert_eq!(witness.is_old(&caller), is_old, "{began_with:?}");
            assert_eq!(own.detect_loss(&reminder_for(&witness, &caller), Reach::ALL), is_old);
        }
    }

    /// A late message looks like a shrunken log to its receiver, but must not cost its sender the right to
    /// vote [V7-46].
    #[test]
    fn a_process_whose_log_has_shrunk_is_old() {
        let (mut witness, caller) = (generations(false), process(1, 1, 5));
        witness.remember(&caller, held(200, 4));
        let prepare = |decree, linked| {
            let header =
                Header::new(ProtocolVersion::V6, member(), Decree(decree), 1, Ballot::new(9, member()));
            let header = header.with_linked_ballot(linked, Some(0));
            Message::Prepare(Prepare { header, cookie: PrimaryCookie::new() })
        };
        let has_shrunk = [(199, 4), (300, 3), (200, 4)]
            .map(|(at, linked)| witness.has_shrunk(&caller, &prepare(at, linked)));
        assert_eq!(has_shrunk, [true, true, false]);
        let reminder = reminder_for(&witness, &caller);
        assert_eq!(reminder.held, Decree::ZERO, "a length alone would prove no loss");
        assert!(!generations(false).detect_loss(&reminder, reach(200, 201, 4)));
        assert!(generations(false).detect_loss(&reminder, reach(150, 151, 4)));
    }

    /// An old directory may be damaged too. Repairing the damage is not enough then [V7-46].
    #[test]
    fn a_reminder_counts_once_and_also_in_doubt() {
        for is_in_doubt in [false, true] {
            for (generation, held, is_outdated) in
                [(5, 100, false), (4, 900, false), (5, 101, true), (6, 0, true)]
            {
                let (mut own, mut reminder) = (generations(is_in_doubt), Reminder::default());
                (reminder.generation, reminder.held) = (generation, Decree(held));
                assert_eq!(own.detect_loss(&reminder, Reach::ALL), is_outdated);
                assert!(!own.detect_loss(&reminder, Reach::ALL));
            }
        }
    }
}
