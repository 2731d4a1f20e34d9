//! The *account*: the simulator's own record of what each directory has lost through an operator's mistake (a
//! *slip*).
//!
//! A slip may let the history fork even with a correct library. For example, a machine (*host*) returns on an
//! old snapshot of its disk, or wiped members *found* a new set because they see no history. The library is
//! to blame only if enough members could know of the loss (the *witnesses*). If too few could, a row of "What
//! nobody can detect" in `docs/GUARANTEES.md` applies, and excuses the run.
//!
//! This file has the records, and enters events such as a start or a loss into them. `account/review.rs` adds
//! what the members learn from each other over time, and `account/excuses.rs` draws the conclusions.

mod blind_spots;
mod excuses;
mod review;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use self::blind_spots::BlindSpot;
use super::histories::State;
use super::second_set::SecondSet;
use super::snapshots::Snapshot;
use crate::checks::excuses::Excuse;
use crate::faults::slips::record_of;
use crate::plan::Plan;
use crate::world::{FIRST_SET, Node, World};
use rsl_core_protocol::types::{Configuration, Decree, Instant, MemberSet, SetId};
use rsl_core_protocol::wire::Vote;

/// After this much contact a member knows how far another member's log reaches.
const TIME_TO_REPORT: Duration = Duration::from_secs(3);
/// After this much longer it has stored that, and so still knows it after a restart.
const TIME_TO_STORE_REPORT: Duration = Duration::from_secs(65);

/// The hosts that know that a member's log has advanced beyond a snapshot of its directory.
#[derive(Clone, Debug, Default)]
pub(super) struct Witnesses {
    /// Since when the log has been two committed entries beyond the snapshot.
    outgrown_at: Option<Instant>,
    /// The witnesses, by host.
    known: BTreeMap<usize, Witness>,
}

#[derive(Clone, Copy, Debug)]
struct Witness {
    knows_since: Instant,
    ran_until: Instant,
}

impl Witness {
    /// Whether the witness has run long enough to store what it knows.
    fn has_stored(&self) -> bool {
        self.ran_until.since(self.knows_since) >= TIME_TO_STORE_REPORT
    }
}

/// What a directory lacks.
#[derive(Clone, Debug)]
pub(super) enum Loss {
    /// The directory is new or wiped. The flag says that it has been in contact with a member that has a
    /// history.
    Empty { has_met_history: bool },
    /// The directory is a snapshot from a time with these members.
    Old { members: Arc<MemberSet>, witnesses: Witnesses },
    /// The directory is the copy on which a twin runs: a second process with a member's id.
    Copy,
    /// Only the identity file is lost.
    Identity,
}

impl Loss {
    pub(super) const EMPTY: Loss = Loss::Empty { has_met_history: false };
}

/// What the account knows of one machine.
pub(crate) struct Observations {
    /// The application's state in the machine's latest process.
    pub(super) state: State,
    /// The last decree that this process has executed.
    pub(super) executed: Decree,
    /// The last decree in its log.
    pub(super) accepted: Decree,
    /// Its configuration. `None` until a process has run on the present directory.
    pub(super) configuration: Option<Configuration>,
    /// What the directory has lost, and when. Every directory begins as empty at time 0.
    pub(super) loss: Option<(Loss, Instant)>,
    /// The directory has lost some of its files, or is a copy whose files may not fit each other.
    pub(super) is_damaged: bool,
    /// The identity file, which has the hashes of the history, was lost since the last start.
    has_lost_hashes: bool,
    /// A state that the set has acknowledged since the loss. The loss is over once the member has that state
    /// and is ready.
    catch_up_target: Option<State>,
    /// When the member first participated in an election since its last loss.
    pub(super) first_election_at: Option<Instant>,
    /// The member was wiped, and then took the right to vote by founding a set. Unlike `loss`, this outlasts
    /// the catching up, because a member that remembers the earlier directory can still take that right away.
    pub(super) has_founded_blindly: bool,
    pub(super) started_at: Instant,
    /// The founders (the first members) with which the directory has been in touch since its last loss.
    founders_met: BTreeSet<usize>,
    /// The vote that is being executed has answered a client.
    pub(super) has_answered: bool,
}

impl Observations {
    pub(crate) fn new() -> Observations {
        Observations {
            state: State::default(),
            executed: Decree::ZERO,
            accepted: Decree::ZERO,
            configuration: None,
            loss: Some((Loss::EMPTY, Instant(0))),
            is_damaged: false,
            has_lost_hashes: false,
            catch_up_target: None,
            first_election_at: None,
            has_founded_blindly: false,
            started_at: Instant(0),
            founders_met: BTreeSet::new(),
            has_answered: false,
        }
    }

    /// Whether the directory is new or wiped, and has not caught up since.
    pub(super) const fn has_empty_directory(&self) -> bool {
        matches!(self.loss, Some((Loss::Empty { .. }, _)))
    }

    /// Whether the directory is a snapshot, and has not caught up since.
    pub(super) const fn has_old_directory(&self) -> bool {
        matches!(self.loss, Some((Loss::Old { .. }, _)))
    }

    /// Whether the directory has suffered its present loss after `time`.
    pub(super) fn has_lost_after(&self, time: Instant) -> bool {
        self.loss.as_ref().is_some_and(|(_, lost_at)| *lost_at > time)
    }

    pub(super) const fn position(&self) -> (State, Decree) {
        (self.state, self.executed)
    }
}

impl Node {
    /// Whether something other than a slip may keep the directory from starting.
    pub(super) fn has_damaged_directory(&self) -> bool {
        self.observed.is_damaged || self.disk.has_been_harmed() || self.slips.has_deleted_files()
    }
}

/// A history in which requests were acknowledged.
#[derive(Clone, Copy)]
pub(super) struct Branch {
    /// The state after the last acknowledged request.
    pub(super) tip: State,
    pub(super) acknowledged_at: Instant,
}

pub(crate) struct Account {
    /// The machine of a second process with a member's id.
    pub(super) twin: Option<usize>,
    /// An unrelated set that reuses addresses of the *first set*, which the plan describes.
    pub(super) second_set: Option<SecondSet>,
    /// The snapshots that have not been put back, by their number in the plan.
    pub(super) snapshots: BTreeMap<usize, Snapshot>,
    /// Since when a machine has been in undisturbed contact with another one, to which it has connected.
    pub(super) contacts: BTreeMap<(usize, usize), Instant>,
    /// Some directory has lost something.
    pub(super) has_loss: bool,
    /// The first branch is the history of the set.
    pub(super) branches: Vec<Branch>,
    /// The newest configuration in which that history has grown: its members, number and first decree.
    pub(crate) members: Arc<MemberSet>,
    pub(super) configuration_number: u32,
    pub(super) first_decree: Decree,
    /// The hosts that had an entry of that configuration when the set last acknowledged a request.
    pub(super) hosts_with_entry: Vec<usize>,
    /// The configurations that primaries have proposed, with their numbers.
    pub(super) proposed: Vec<(u32, Arc<MemberSet>)>,
    /// The configurations that members have entered since the first slip, with their numbers.
    pub(super) entered: Vec<(u32, Arc<MemberSet>)>,
    /// The identities under which the first and the second set have acknowledged requests.
    pub(super) identities: [Vec<SetId>; 2],
    /// The hosts that have run with a wrong list of members, once for each such run.
    pub(super) ran_with_wrong_list: Vec<usize>,
    /// The hosts whose start with a wrong list has died. A start records a longer list before it uses
    /// it [V7-54].
    pub(super) died_with_list: Vec<usize>,
    /// All machines were put back from snapshots, at `restored_at`.
    pub(super) is_restored: bool,
    restored_at: Instant,
    /// The hosts that became primary with the help of an old directory, although they lacked acknowledged
    /// requests.
    pub(super) misled_primaries: BTreeSet<usize>,
    /// The fault that has let a member serve another history.
    pub(super) cause_of_fork: Option<Excuse>,
    /// Empty members, or an only voter without its identity, have founded another set, and could not know
    /// better.
    pub(super) is_refounded: bool,
    /// When the operator last put a machine at the address that the set wants for it.
    pub(super) moved_at: Option<Instant>,
    /// A member has met a fork that was so short that it may not notice it.
    pub(super) has_short_fork: bool,
    blind_spots: Vec<BlindSpot>,
    /// The host in whose place the set has admitted the twin, so that its own directory is an old one.
    pub(super) replaced_by_twin: Option<usize>,
    /// The hosts that have run on an old directory while too few members could know that it was old.
    pub(super) ran_unnoticed: BTreeSet<usize>,
    /// A wiped member has founded a set, and could not know better.
    has_blind_founder: bool,
    /// For each pair of hosts whose states have forked, since when they have been in contact.
    pub(super) forked_since: BTreeMap<(usize, usize), Instant>,
}

impl Account {
    pub(crate) fn is_twin(&self, host: usize) -> bool {
        self.twin == Some(host)
    }

    /// The state after the last request that the set has acknowledged.
    pub(crate) fn acknowledged_state(&self) -> State {
        self.branches.first().map(|main| main.tip).unwrap_or_default()
    }

    pub(crate) fn new(plan: &Plan) -> Account {
        Account {
            twin: None,
            second_set: None,
            snapshots: BTreeMap::new(),
            contacts: BTreeMap::new(),
            has_loss: false,
            branches: Vec::new(),
            members: plan.members(),
            configuration_number: 0,
            first_decree: Decree::ZERO,
            hosts_with_entry: Vec::new(),
            proposed: Vec::new(),
            entered: Vec::new(),
            identities: Default::default(),
            ran_with_wrong_list: Vec::new(),
            died_with_list: Vec::new(),
            is_restored: false,
            restored_at: Instant(0),
            misled_primaries: BTreeSet::new(),
            cause_of_fork: None,
            is_refounded: false,
            moved_at: None,
            has_short_fork: false,
            blind_spots: Vec::new(),
            replaced_by_twin: None,
            ran_unnoticed: BTreeSet::new(),
            has_blind_founder: false,
            forked_since: BTreeMap::new(),
        }
    }
}

impl World<'_> {
    /// The hosts of the first set, with the twin.
    pub(super) fn first_set(&self) -> impl Iterator<Item = usize> + use<> {
        (0..self.plan.size()).chain(self.account.twin)
    }

    /// Reads how far the process of a machine has come.
    pub(crate) fn update_observations(&mut self, host: usize) {
        let Node { process: Some(process), observed, .. } = &mut self.nodes[host] else { return };
        // Only the checks of slips read the observations.
        if self.plan.slips.is_some() {
            observed.state = self.checker.histories.state_of(host);
            observed.executed = process.state.progress.executed();
            observed.accepted = process.node.accepted();
            observed.configuration = Some(process.state.configuration.lock().clone());
        }
    }

    /// Records a vote that a member has appended, if it changes the members of the first set.
    pub(crate) fn account_for_vote(&mut self, host: usize, vote: &Vote) {
        if let Some(members) = vote.reconfiguration()
            && self.network.addresses.set_of(host) == FIRST_SET
        {
            let proposal = (vote.header().configuration + 1, Arc::clone(members));
            if !self.account.proposed.contains(&proposal) {
                self.account.proposed.push(proposal);
            }
        }
    }

    /// The process that the operator takes for the primary.
    pub(crate) fn primary(&self) -> Option<usize> {
        (0..self.plan.size()).find(|host| self.nodes[*host].admits_requests() && self.is_current(*host))
    }

    /// Whether a host has every acknowledged request of the set, and knows its members.
    pub(super) fn is_current(&self, host: usize) -> bool {
        let Some(main) = self.account.branches.first() else { return false };
        self.knows_members(host) && self.checker.histories.contains(self.nodes[host].observed.state, main.tip)
    }

    /// Whether a host has the newest configuration that the account knows, or a later one.
    fn knows_members(&self, host: usize) -> bool {
        let Account { configuration_number: number, members, .. } = &self.account;
        let Some(own) = &self.nodes[host].observed.configuration else { return false };
        let is_same = own.number == *number && own.members == *members;
        is_same || own.number > *number
    }

    /// Whether the state of a host is in the history of the set, however far behind.
    pub(super) fn follows_set(&self, host: usize) -> bool {
        let Some(main) = self.account.branches.first() else { return true };
        self.checker.histories.are_one_history(self.nodes[host].observed.state, main.tip)
    }

    /// The witnesses of every snapshot, whether it is still stored or a machine already runs on it.
    fn witnesses_of_all_snapshots(&mut self) -> impl Iterator<Item = &mut Witnesses> {
        let in_use = self.nodes.iter_mut().filter_map(|host| match &mut host.observed.loss {
            Some((Loss::Old { witnesses, .. }, _)) => Some(witnesses),
            Some((Loss::Empty { .. } | Loss::Copy | Loss::Identity, _)) | None => None,
        });
        self.account.snapshots.values_mut().map(|snapshot| &mut snapshot.witnesses).chain(in_use)
    }

    /// Records a start. The host stays a witness only of what it had stored. There is no need to record
    /// that at its crash, because a host that is down is in no majority.
    pub(crate) fn account_for_start(&mut self, host: usize) {
        self.update_observations(host);
        self.nodes[host].observed.started_at = self.now;
        if self.plan.slips.is_some() {
            self.note_blind_spots(host);
        }
        if self.has_other_list(host) {
            self.account_for_wrong_list(host);
        }
        for witnesses in self.witnesses_of_all_snapshots() {
            let has_forgotten = witnesses.known.get(&host).is_some_and(|witness| !witness.has_stored());
            if has_forgotten {
                witnesses.known.remove(&host);
            }
        }
    }

    pub(crate) fn account_for_wipe(&mut self, host: usize) {
        self.nodes[host].observed.is_damaged = false;
        self.account_for_loss(host, Loss::EMPTY);
    }

    /// Records a loss of files that the rest of the directory shows.
    pub(crate) fn account_for_damage(&mut self, host: usize) {
        self.nodes[host].observed.is_damaged = true;
        self.account.has_loss = true;
    }

    /// Records a loss that the directory does not show, and of which no other member is sure to know. The
    /// directory then counts as a snapshot without witnesses.
    pub(crate) fn account_for_hidden_loss(&mut self, host: usize) {
        let observed = &self.nodes[host].observed;
        // A directory that is empty already has nothing more to lose.
        if observed.has_empty_directory() {
            return;
        }
        let Some(configuration) = &observed.configuration else { return };
        let members = Arc::clone(&configuration.members);
        self.account_for_loss(host, Loss::Old { members, witnesses: Witnesses::default() });
    }

    /// Records damage to a small file, which may have been the identity file.
    pub(crate) fn account_for_small_file(&mut self, host: usize) {
        let has_lost_identity_file = record_of(&self.nodes[host].disk).is_none();
        if has_lost_identity_file {
            self.account_for_loss(host, Loss::Identity);
        }
    }

    /// Records a loss, after which the host is no longer a witness for others.
    pub(super) fn account_for_loss(&mut self, host: usize, loss: Loss) {
        self.account.has_loss = true;
        for witnesses in self.witnesses_of_all_snapshots() {
            witnesses.known.remove(&host);
        }
        let observed = &mut self.nodes[host].observed;
        observed.catch_up_target = None;
        observed.first_election_at = None;
        observed.has_founded_blindly = false;
        observed.founders_met.clear();
        observed.has_lost_hashes = matches!(loss, Loss::Identity);

        match loss {
            Loss::Identity => self.account_for_lost_identity(host),
            // The host has another directory, and no process has shown yet what is in it.
            Loss::Empty { .. } | Loss::Old { .. } | Loss::Copy => {
                observed.state = State::default();
                observed.executed = Decree::ZERO;
                observed.accepted = Decree::ZERO;
                observed.configuration = None;
                observed.loss = Some((loss, self.now));
            }
        }
    }

    /// Records the loss of the identity file, which leaves the log and the state as they are.
    fn account_for_lost_identity(&mut self, host: usize) {
        let id = self.id_of(host);
        let observed = &mut self.nodes[host].observed;

        // The only voter has nobody to learn the identity from, so it draws a new one. Older copies of its
        // directory are then another set.
        let is_only_voter =
            observed.configuration.as_ref().is_some_and(|own| own.members.has_majority(|voter| voter == id));
        self.account.is_refounded |= is_only_voter;

        match &mut observed.loss {
            // The directory stays empty, and its earlier contacts no longer count.
            Some((Loss::Empty { has_met_history }, _)) => *has_met_history = false,
            // The directory stays old, and cannot be compared with what the others remember any more.
            Some((Loss::Old { witnesses, .. }, _)) => witnesses.known.clear(),
            Some((Loss::Copy | Loss::Identity, _)) | None => observed.loss = Some((Loss::Identity, self.now)),
        }
    }

    /// Records that a host participates in an election. If it founded a set to do so, it counts as sound in
    /// any set that it meets later.
    pub(crate) fn account_for_election(&mut self, host: usize) {
        let observed = &mut self.nodes[host].observed;
        if observed.first_election_at.is_some() {
            return;
        }
        observed.first_election_at = Some(self.now);
        // The empty directories at time 0 are no mistake.
        let has_lost_by_mistake = observed.has_lost_after(Instant(0));
        let is_blind_founder = has_lost_by_mistake && self.could_found(host);
        self.nodes[host].observed.has_founded_blindly = is_blind_founder;
        self.account.has_blind_founder |= is_blind_founder;
    }

    /// Records a start with a wrong list of members. The host's earlier contacts then no longer count.
    fn account_for_wrong_list(&mut self, host: usize) {
        self.account.ran_with_wrong_list.push(host);
        self.nodes[host].observed.founders_met.clear();
        if let Some((Loss::Empty { has_met_history }, _)) = &mut self.nodes[host].observed.loss {
            *has_met_history = false;
        }
    }

    /// Records a restore of all machines. Requests after the snapshots may be lost, so the first history to
    /// acknowledge one is the set's.
    pub(super) fn account_for_restore(&mut self) {
        let account = &mut self.account;
        account.is_restored = true;
        account.configuration_number = 0;
        account.first_decree = Decree::ZERO;
        account.branches.clear();
        account.restored_at = self.now;
        self.operators.note_restore();
        for witnesses in self.witnesses_of_all_snapshots() {
            witnesses.known.clear();
        }
    }

    pub(super) fn are_of_first_set(&self, one: usize, other: usize) -> bool {
        self.network.addresses.set_of(one) == FIRST_SET && self.network.addresses.set_of(other) == FIRST_SET
    }
}
