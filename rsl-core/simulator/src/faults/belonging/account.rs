//! The *account*: the simulator's own record of what each directory has lost through an operator's mistake (a
//! *slip*), and of which members could know that (the *witnesses*). If too few could, a row of "What nobody
//! can detect" in `docs/GUARANTEES.md` applies, and excuses the run.

mod excuses;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::histories::State;
use super::second_set::SecondSet;
use super::snapshots::Snapshot;
use crate::checks::excuses::Excuse;
use crate::faults::slips::record_of;
use crate::plan::Plan;
use crate::world::{FIRST_SET, Node, World};
use rsl_core_protocol::engine::Role;
use rsl_core_protocol::types::{Configuration, Decree, Instant, MemberId, MemberSet, SetId};
use rsl_core_protocol::wire::Vote;

/// After this much contact a member knows how far another member's log reaches.
const TIME_TO_REPORT: Duration = Duration::from_secs(3);
/// After this much longer it has stored that, and so still knows it after a restart.
const TIME_TO_STORE_REPORT: Duration = Duration::from_secs(65);
/// After this much contact an empty member knows that another member has a history.
const TIME_TO_MEET_HISTORY: Duration = Duration::from_secs(1);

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
    /// The state and the last executed decree of the machine's latest process, and the last decree in its
    /// log.
    pub(super) state: State,
    pub(super) executed: Decree,
    pub(super) accepted: Decree,
    pub(super) configuration: Option<Configuration>,
    /// What the directory has lost, and when.
    pub(super) loss: Option<(Loss, Instant)>,
    /// The directory has lost some of its files, or is a copy whose files may not fit each other.
    pub(super) is_damaged: bool,
    /// A state that the set has acknowledged since that loss. The loss is over once the member has that state
    /// and is ready.
    catch_up_target: Option<State>,
    /// When the member first participated in an election since its last loss.
    pub(super) first_election_at: Option<Instant>,
    pub(super) started_at: Instant,
    /// The machines with which the directory has been in touch since its last loss.
    met: BTreeSet<usize>,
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
            catch_up_target: None,
            first_election_at: None,
            started_at: Instant(0),
            met: BTreeSet::new(),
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
    pub(super) second_set: Option<SecondSet>,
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
    /// The identities under which each set has acknowledged requests.
    pub(super) identities: [Vec<SetId>; 2],
    /// The hosts that have run with a wrong list of members, once for each such run.
    pub(super) relisted: Vec<usize>,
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
    /// A member has met a fork that was so short that it may not notice it.
    pub(super) has_short_fork: bool,
    /// The hosts that have run on an old directory while too few members could know that it was old.
    pub(super) unnoticed: BTreeSet<usize>,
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
            relisted: Vec::new(),
            died_with_list: Vec::new(),
            is_restored: false,
            restored_at: Instant(0),
            misled_primaries: BTreeSet::new(),
            cause_of_fork: None,
            is_refounded: false,
            has_short_fork: false,
            unnoticed: BTreeSet::new(),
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
        // Only the checks of slips read this.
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

    /// Records a start. The host stays a witness only of what it had stored. While it was down that did not
    /// matter, as it was in no majority.
    pub(crate) fn account_for_start(&mut self, host: usize) {
        self.update_observations(host);
        self.nodes[host].observed.started_at = self.now;
        if self.has_other_list(host) {
            self.account_for_list(host);
        }
        for witnesses in self.witnesses_of_all_snapshots() {
            witnesses.known.retain(|other, witness| *other != host || witness.has_stored());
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

    /// Records a loss that the directory does not show, and of which no other member is sure to know.
    pub(crate) fn account_for_hidden_loss(&mut self, host: usize) {
        let observed = &self.nodes[host].observed;
        if let Some(own) = observed.configuration.as_ref()
            && !observed.has_empty_directory()
        {
            let members = Arc::clone(&own.members);
            self.account_for_loss(host, Loss::Old { members, witnesses: Witnesses::default() });
        }
    }

    /// Records damage to a small file, which may have been the identity file.
    pub(crate) fn account_for_small_file(&mut self, host: usize) {
        if record_of(&self.nodes[host].disk).is_none() {
            self.account_for_loss(host, Loss::Identity);
        }
    }

    /// Records a loss, after which the host is no longer a witness for others.
    pub(super) fn account_for_loss(&mut self, host: usize, loss: Loss) {
        self.account.has_loss = true;
        let id = self.id_of(host);
        for witnesses in self.witnesses_of_all_snapshots() {
            witnesses.known.retain(|witness, _| *witness != host);
        }
        let observed = &mut self.nodes[host].observed;
        observed.catch_up_target = None;
        observed.first_election_at = None;
        observed.met.clear();
        if !matches!(loss, Loss::Identity) {
            observed.state = State::default();
            observed.executed = Decree::ZERO;
            observed.accepted = Decree::ZERO;
            observed.configuration = None;
            observed.loss = Some((loss, self.now));
            return;
        }

        // The only voter has nobody to learn the identity from, so it draws a new one. Older copies of its
        // directory are then another set.
        let is_only_voter =
            observed.configuration.as_ref().is_some_and(|own| own.members.has_majority(|voter| voter == id));
        self.account.is_refounded |= is_only_voter;

        // A lost identity file leaves the state as it is, and only worsens an empty or old directory.
        match &mut observed.loss {
            Some((Loss::Empty { has_met_history }, _)) => *has_met_history = false,
            // Without its identity file, the directory cannot be compared with what the others remember.
            Some((Loss::Old { witnesses, .. }, _)) => witnesses.known.clear(),
            Some((Loss::Copy | Loss::Identity, _)) | None => observed.loss = Some((loss, self.now)),
        }
    }

    /// Records that a host participates in an election. If it founded a set to do so, it counts as sound in
    /// any set that it meets later.
    pub(crate) fn account_for_election(&mut self, host: usize) {
        if self.nodes[host].observed.first_election_at.is_none() {
            self.nodes[host].observed.first_election_at = Some(self.now);
            // Every directory begins as empty at time 0, which is no mistake.
            let has_lost = self.nodes[host].observed.has_lost_after(Instant(0));
            self.account.has_blind_founder |= has_lost && self.could_found(host);
        }
    }

    /// Records a start with a wrong list of members. The host's earlier contacts then no longer count.
    fn account_for_list(&mut self, host: usize) {
        self.account.relisted.push(host);
        self.nodes[host].observed.met.clear();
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

    /// Records what the members have learned from their contacts since the last call.
    pub(super) fn keep_account(&mut self) {
        let mut snapshots = std::mem::take(&mut self.account.snapshots);
        for snapshot in snapshots.values_mut() {
            self.add_witnesses(snapshot);
        }
        self.account.snapshots = snapshots;

        // A witness that keeps running gains the time to store what it knows.
        let now = self.now;
        let is_running: Vec<bool> = self.nodes.iter().map(|host| host.process.is_some()).collect();
        for witnesses in self.witnesses_of_all_snapshots() {
            for (host, witness) in &mut witnesses.known {
                if is_running[*host] {
                    witness.ran_until = now;
                }
            }
        }

        for host in self.first_set().filter(|host| is_running[*host]) {
            self.note_unnoticed_directory(host);
            self.note_founders_met(host);
            self.review_loss(host);
        }
        if self.account.is_restored {
            self.note_short_forks();
        }
        self.end_excuses();
    }

    /// Once a host's log is beyond its snapshot, each member in contact with it becomes a witness.
    fn add_witnesses(&self, snapshot: &mut Snapshot) {
        let now = self.now;
        if !self.has_outgrown(snapshot) {
            snapshot.witnesses.outgrown_at = None;
            return;
        }
        let outgrown_at = *snapshot.witnesses.outgrown_at.get_or_insert(now);
        if now.since(outgrown_at) < TIME_TO_REPORT {
            return;
        }
        for other in 0..self.plan.size() {
            let has_report = self.contact_time(snapshot.host, other) >= TIME_TO_REPORT;
            if has_report && self.nodes[other].observed.loss.is_none() {
                snapshot.witnesses.known.entry(other).or_insert(Witness { knows_since: now, ran_until: now });
            }
        }
    }

    /// Whether the host of a snapshot has lost nothing, and has executed two entries that the snapshot lacks.
    fn has_outgrown(&self, snapshot: &Snapshot) -> bool {
        let machine = &self.nodes[snapshot.host];
        if machine.observed.loss.is_some() {
            return false;
        }
        let is_two_beyond = |decree: Decree| machine.observed.executed.0 >= decree.0 + 2;
        // Entries under a later ballot have replaced the uncommitted tail of the snapshot, however long that
        // is.
        let has_replaced_tail = match (snapshot.tail, machine.newest_ballot()) {
            (Some(tail), Some(ballot)) => ballot.id > tail.ballot.id && is_two_beyond(tail.executed),
            _ => false,
        };
        is_two_beyond(snapshot.highest_decree) || has_replaced_tail
    }

    /// Records that a host's old directory could go unnoticed. From then on, also records each primary that
    /// lacks acknowledged requests.
    fn note_unnoticed_directory(&mut self, host: usize) {
        if self.could_go_unnoticed(host) {
            self.account.unnoticed.insert(host);
        }
        let is_primary = self.process_at(host).is_some_and(|process| process.node.role() == Role::Primary);
        let is_outdated_primary = is_primary && !self.is_current(host);
        if !self.account.unnoticed.is_empty() && is_outdated_primary {
            self.account.misled_primaries.insert(host);
        }
    }

    /// Records the founders with which a founder is in contact. Those with a wrong list do not count.
    fn note_founders_met(&mut self, host: usize) {
        if host >= self.plan.initial || self.account.relisted.contains(&host) {
            return;
        }
        for other in 0..self.plan.initial {
            if self.contact_time(host, other) >= TIME_TO_MEET_HISTORY
                && !self.account.relisted.contains(&other)
            {
                self.nodes[host].observed.met.insert(other);
            }
        }
    }

    /// Ends a host's loss once it is ready and has a request that was acknowledged after the loss. Until
    /// then, records whether an empty host has met a member with a history.
    fn review_loss(&mut self, host: usize) {
        let Some((_, lost_at)) = self.nodes[host].observed.loss else { return };
        // The host must reach one fixed state, not the newest, because a secondary may always lag by one
        // decree.
        if let Some(main) = self.account.branches.first()
            && main.acknowledged_at > lost_at
        {
            self.nodes[host].observed.catch_up_target.get_or_insert(main.tip);
        }

        if self.has_caught_up(host) && self.nodes[host].is_ready(self.now) {
            self.nodes[host].observed.loss = None;
            self.trace.note(self.now, &[50, host as u64], || {
                format!("node {host} has all that was acknowledged, and is ready")
            });
            return;
        }

        let meets_history = self.first_set().any(|other| self.meets_history_at(host, other));
        if let Some((Loss::Empty { has_met_history }, _)) = &mut self.nodes[host].observed.loss {
            *has_met_history |= meets_history;
        }
    }

    /// Whether a host is a member, and has reached its `catch_up_target` in the history of the set.
    fn has_caught_up(&self, host: usize) -> bool {
        let observed = &self.nodes[host].observed;
        let Some(target) = observed.catch_up_target else { return false };
        let has_reached_target = self.checker.histories.contains(observed.state, target);
        let is_member = !self.account.is_twin(host) && self.account.members.contains(self.id_of(host));
        let agrees_with_set = self.knows_members(host) && self.follows_set(host);
        has_reached_target && is_member && agrees_with_set
    }

    /// Whether an empty host must have learned from `other` that the set has a history.
    fn meets_history_at(&self, host: usize, other: usize) -> bool {
        let own = &self.nodes[host].observed;
        let theirs = &self.nodes[other].observed;
        let contact = self.contact_time(host, other);
        if contact < TIME_TO_MEET_HISTORY {
            return false;
        }
        if !self.is_intact(other) || theirs.loss.is_some() {
            return false;
        }
        // The contact comes too late if the host has already founded a set. An earlier election shows that,
        // and so do log entries that did not come from the other's history.
        let precedes_election =
            own.first_election_at.is_none_or(|first_election_at| self.now.since(first_election_at) < contact);
        let has_empty_log = own.accepted == Decree::ZERO;
        let has_their_entries =
            own.state != State::default() && self.checker.histories.contains(theirs.state, own.state);
        precedes_election && (has_empty_log || has_their_entries)
    }

    /// Records forks that may go unnoticed. A member whose checkpoint is beyond the other's last decree
    /// compares hashes only at sparse decrees. It is sure to notice a fork only if the other's branch is
    /// longer than a quarter of its own.
    fn note_short_forks(&mut self) {
        for &(from, to) in self.account.contacts.keys() {
            let one = &self.nodes[from];
            let other = &self.nodes[to];
            if !self.are_of_first_set(from, to) {
                continue;
            }
            let (ahead, behind) =
                if one.observed.executed > other.observed.executed { (one, other) } else { (other, one) };
            let fork =
                self.checker.histories.fork_decree(ahead.observed.position(), behind.observed.position());
            let Some(fork) = fork else { continue };
            let checkpoint = ahead.process.as_ref().and_then(|process| process.files.current_checkpoint());
            let compares_sparsely = checkpoint.unwrap_or_default() > behind.observed.executed;
            let long_branch = ahead.observed.executed.0 - fork.0;
            let short_branch = behind.observed.executed.0 - fork.0;
            self.account.has_short_fork |= compares_sparsely && short_branch * 4 <= long_branch;
        }
    }

    /// Whether the member with this id, or its twin, is selected.
    fn has_host(&self, id: MemberId, is_selected: impl Fn(&Node) -> bool) -> bool {
        self.first_set().any(|host| self.id_of(host) == id && is_selected(&self.nodes[host]))
    }

    pub(super) fn are_of_first_set(&self, one: usize, other: usize) -> bool {
        self.network.addresses.set_of(one) == FIRST_SET && self.network.addresses.set_of(other) == FIRST_SET
    }
}
