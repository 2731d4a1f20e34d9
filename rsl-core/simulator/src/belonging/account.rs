//! The simulator's own records: what each directory has lost, who could know that, and so whether a row of "What nobody
//! can detect" in `docs/GUARANTEES.md` applies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::Driver;
use super::histories::State;
use super::hosts::Host;
use super::scenario::Scenario;
use crate::plan::member_set;
use rsl_core_protocol::engine::Role;
use rsl_core_protocol::types::{Decree, Instant, MemberId, MemberSet, SetId};

/// After this much contact a member knows how far another member's log reaches. The next constant is the time to store that.
const TIME_TO_REPORT: Duration = Duration::from_secs(3);
const TIME_TO_STORE_REPORT: Duration = Duration::from_secs(65);
/// After this much contact an empty member knows that another member has a history.
const TIME_TO_MEET_HISTORY: Duration = Duration::from_secs(1);

/// The hosts that know that a member's log has advanced beyond a snapshot of its directory.
#[derive(Clone, Debug, Default)]
pub(super) struct Witnesses {
    /// Since when the log has been two committed entries beyond the snapshot.
    passed_at: Option<Instant>,
    /// For each such host: since when it has known, and until when it was running.
    known: BTreeMap<usize, (Instant, Instant)>,
}

/// What a directory lacks.
#[derive(Clone, Debug)]
pub(super) enum Loss {
    /// The directory is new or wiped. The flag says that it has been in contact with a member that has a history.
    Empty {
        has_met_history: bool,
    },
    /// The directory is a snapshot from a time with these members. A torn one was copied file by file.
    Old {
        members: Arc<MemberSet>,
        witnesses: Witnesses,
        is_torn: bool,
    },
    /// The directory is the copy on which a twin runs: a second process with a member's id.
    Copy,
    Identity,
}

impl Loss {
    pub(super) const EMPTY: Loss = Loss::Empty { has_met_history: false };
}

/// A history in which requests were acknowledged.
#[derive(Clone, Copy)]
pub(super) struct Branch {
    /// The state after the last acknowledged request.
    pub(super) tip: State,
    pub(super) acknowledged_at: Instant,
}

pub(super) struct Account {
    /// The first branch is the history of the set.
    pub(super) branches: Vec<Branch>,
    /// The newest configuration in which that history has grown: its members, number and first decree.
    pub(super) members: Arc<MemberSet>,
    pub(super) number: u32,
    pub(super) begins: Decree,
    /// The hosts that had an entry of that configuration when the set last acknowledged a request.
    pub(super) voters: Vec<usize>,
    /// The configurations that primaries were asked for, with their numbers.
    pub(super) proposed: Vec<(u32, Arc<MemberSet>)>,
    /// The identities under which each set has acknowledged requests.
    pub(super) identities: [Vec<SetId>; 2],
    /// The hosts that have run with a wrong list of members, once for each such run.
    pub(super) relisted: Vec<usize>,
    pub(super) is_restored: bool,
    restored_at: Instant,
    /// The hosts that became primary with the help of an old directory, although they lacked acknowledged requests.
    pub(super) misled: BTreeSet<usize>,
    /// A fault that nobody can detect has let a member serve another history.
    pub(super) is_beyond: bool,
    /// Empty members, or an only voter without its identity, have founded another set, and could not know better.
    pub(super) is_refounded: bool,
    /// A member has met a fork that was so short that it may not notice it.
    pub(super) has_short_fork: bool,
    /// A member has run on an old directory while too few members could know that it was old.
    pub(super) was_blind: bool,
    /// A wiped member has founded a set, and could not know better.
    has_blind_founder: bool,
    /// For each pair of hosts whose states have forked, since when they have been in contact.
    pub(super) forked: BTreeMap<(usize, usize), Instant>,
}

impl Account {
    pub(super) fn new(scenario: &Scenario) -> Account {
        Account {
            branches: Vec::new(),
            members: member_set(0..scenario.founders),
            number: 0,
            begins: Decree::ZERO,
            voters: Vec::new(),
            proposed: Vec::new(),
            identities: Default::default(),
            relisted: Vec::new(),
            is_restored: false,
            restored_at: Instant(0),
            misled: BTreeSet::new(),
            is_beyond: false,
            is_refounded: false,
            has_short_fork: false,
            was_blind: false,
            has_blind_founder: false,
            forked: BTreeMap::new(),
        }
    }
}

impl Driver<'_> {
    /// The hosts of the first set, with the twin.
    pub(super) fn first_set(&self) -> std::ops::Range<usize> {
        0..self.scenario.twin() + 1
    }

    /// The process that the operator takes for the primary.
    pub(super) fn primary(&self) -> Option<usize> {
        (0..self.scenario.twin()).find(|host| self.hosts[*host].admits_requests() && self.is_current(*host))
    }

    /// Whether a host has every acknowledged request of the set, and knows its members.
    pub(super) fn is_current(&self, host: usize) -> bool {
        let has_all = |main: &Branch| self.histories.contains(self.hosts[host].state, main.tip);
        self.knows_members(host) && self.account.branches.first().is_some_and(has_all)
    }

    fn knows_members(&self, host: usize) -> bool {
        let Account { number, members, .. } = &self.account;
        let own = self.hosts[host].configuration.as_ref();
        own.is_some_and(|own| own.number > *number || (own.number == *number && own.members == *members))
    }

    /// Whether the state of a host is in the history of the set, however far behind.
    pub(super) fn follows_set(&self, host: usize) -> bool {
        self.account.branches.first().is_none_or(|main| self.histories.fit(self.hosts[host].state, main.tip))
    }

    fn all_witnesses(&mut self) -> impl Iterator<Item = &mut Witnesses> {
        let returned = self.hosts.iter_mut().filter_map(|host| match &mut host.loss {
            Some((Loss::Old { witnesses, .. }, _)) => Some(witnesses),
            Some((Loss::Empty { .. } | Loss::Copy | Loss::Identity, _)) | None => None,
        });
        self.snapshots.values_mut().map(|snapshot| &mut snapshot.witnesses).chain(returned)
    }

    /// A restarted host is a witness only of what it had stored. While it was down that did not matter, as it was in no majority.
    pub(super) fn account_for_start(&mut self, host: usize) {
        for witnesses in self.all_witnesses() {
            witnesses.known.retain(|witness, (since, until)| {
                *witness != host || until.since(*since) >= TIME_TO_STORE_REPORT
            });
        }
    }

    pub(super) fn account_for_loss(&mut self, host: usize, loss: Loss) {
        self.counts.lost += 1;
        self.all_witnesses().for_each(|witnesses| witnesses.known.retain(|witness, _| *witness != host));
        let known = &mut self.hosts[host];
        // The only voter has nobody to learn the identity from, so it draws a new one. Older copies of its directory are then another set.
        let is_alone = known
            .configuration
            .as_ref()
            .is_some_and(|own| own.members.has_majority(|id| id == known.node.id));
        self.account.is_refounded |= is_alone && matches!(loss, Loss::Identity);
        (known.awaits, known.worked_at) = (None, None);
        if !matches!(loss, Loss::Identity) {
            (known.state, known.executed, known.accepted) = (State::default(), Decree::ZERO, Decree::ZERO);
            (known.configuration, known.loss) = (None, Some((loss, self.now)));
        } else if let Some((Loss::Empty { has_met_history }, _)) = &mut known.loss {
            *has_met_history = false;
        } else if let Some((Loss::Old { witnesses, .. }, _)) = &mut known.loss {
            // Without its identity file, the directory cannot be compared with what the others remember.
            witnesses.known.clear();
        } else {
            known.loss = Some((loss, self.now));
        }
    }

    /// Records that a host participates in an election. If it founded a set to do so, it counts as sound in any set that it meets later.
    pub(super) fn account_for_election(&mut self, host: usize) {
        if self.hosts[host].worked_at.is_none() {
            self.hosts[host].worked_at = Some(self.now);
            let has_lost = matches!(self.hosts[host].loss, Some((_, since)) if since > Instant(0));
            self.account.has_blind_founder |= has_lost && self.could_found(host);
        }
    }

    pub(super) fn account_for_list(&mut self, host: usize) {
        self.account.relisted.push(host);
        if let Some((Loss::Empty { has_met_history }, _)) = &mut self.hosts[host].loss {
            *has_met_history = false;
        }
    }

    /// Records a restore of all machines. Requests after the snapshots may be lost, so the first history to acknowledge one is the set's.
    pub(super) fn account_for_restore(&mut self) {
        let account = &mut self.account;
        (account.is_restored, account.number, account.begins) = (true, 0, Decree::ZERO);
        account.branches.clear();
        account.restored_at = self.now;
        self.all_witnesses().for_each(|witnesses| witnesses.known.clear());
    }

    /// Records what the members have learned from their contacts since the last call.
    pub(super) fn keep_account(&mut self) {
        let (now, mut snapshots) = (self.now, std::mem::take(&mut self.snapshots));
        for snapshot in snapshots.values_mut() {
            let (host, witnesses) = (snapshot.host, &mut snapshot.witnesses);
            let has_passed =
                self.hosts[host].executed.0 >= snapshot.end.0 + 2 && self.hosts[host].loss.is_none();
            witnesses.passed_at = has_passed.then(|| witnesses.passed_at.unwrap_or(now));
            if witnesses.passed_at.is_some_and(|at| now.since(at) >= TIME_TO_REPORT) {
                let is_told = |other: &usize| {
                    self.hosts[*other].loss.is_none() && self.contact(host, *other) >= TIME_TO_REPORT
                };
                for other in (0..self.scenario.twin()).filter(is_told) {
                    witnesses.known.entry(other).or_insert((now, now));
                }
            }
        }
        self.snapshots = snapshots;
        let running: Vec<bool> = self.hosts.iter().map(|host| host.run.is_some()).collect();
        for witnesses in self.all_witnesses() {
            witnesses
                .known
                .iter_mut()
                .filter(|(witness, _)| running[**witness])
                .for_each(|(_, (_, until))| *until = now);
        }
        for host in self.first_set().filter(|host| running[*host]) {
            self.account.was_blind |= self.could_go_unnoticed(host);
            let has_won =
                self.hosts[host].member().is_some_and(|member| member.node.core().role() == Role::Primary);
            if self.account.was_blind && has_won && !self.is_current(host) {
                self.account.misled.insert(host);
            }
            self.review_loss(host);
        }
        if self.account.is_restored {
            self.note_short_forks();
        }
    }

    fn review_loss(&mut self, host: usize) {
        let Some((_, since)) = self.hosts[host].loss else { return };
        // The host must reach one fixed state, not the newest, because a secondary may always lag by one decree.
        let news =
            self.account.branches.first().filter(|main| main.acknowledged_at > since).map(|main| main.tip);
        self.hosts[host].awaits = self.hosts[host].awaits.or(news);
        let known = &self.hosts[host];
        let has_news = known.awaits.is_some_and(|news| self.histories.contains(known.state, news));
        let is_member = host != self.scenario.twin() && self.account.members.contains(known.node.id);
        if has_news
            && is_member
            && self.knows_members(host)
            && self.follows_set(host)
            && known.is_ready(self.now)
        {
            self.hosts[host].loss = None;
            return self.note(host, || "has all that was acknowledged, and is ready".to_owned());
        }
        // Contact with a history does not count if the member has already founded a set.
        let has_history = |other: &Host| {
            let has_learned =
                known.state != State::default() && self.histories.contains(other.state, known.state);
            other.loss.is_none() && (known.accepted == Decree::ZERO || has_learned)
        };
        let is_in_time = |contact| {
            contact >= TIME_TO_MEET_HISTORY && known.worked_at.is_none_or(|at| self.now.since(at) < contact)
        };
        let meets_history = self
            .first_set()
            .any(|other| is_in_time(self.contact(host, other)) && has_history(&self.hosts[other]));
        if let Some((Loss::Empty { has_met_history }, _)) = &mut self.hosts[host].loss {
            *has_met_history |= meets_history;
        }
    }

    /// Records forks that may go unnoticed. A member whose checkpoint is beyond the other's last decree compares hashes only at sparse
    /// decrees. It is sure to notice a fork only if the other's branch is longer than a quarter of its own.
    fn note_short_forks(&mut self) {
        for &(from, to) in self.network.contacts.keys() {
            let (one, other) = (&self.hosts[from], &self.hosts[to]);
            if one.set != 0 || other.set != 0 {
                continue;
            }
            let (ahead, behind) = if one.executed > other.executed { (one, other) } else { (other, one) };
            let saved =
                ahead.member().and_then(|member| member.files.current_checkpoint()).unwrap_or_default();
            let is_short = |first: Decree| {
                saved > behind.executed && (behind.executed.0 - first.0) * 4 <= ahead.executed.0 - first.0
            };
            self.account.has_short_fork |=
                self.histories.fork(ahead.position(), behind.position()).is_some_and(is_short);
        }
    }

    fn has_host(&self, id: MemberId, is_meant: impl Fn(&Host) -> bool) -> bool {
        self.hosts[self.first_set()].iter().any(|host| host.node.id == id && is_meant(host))
    }

    /// Whether enough members of this host's configuration were empty and unaware of any history, so that they could found a set.
    pub(super) fn could_found(&self, host: usize) -> bool {
        let is_unaware = |host: &Host| matches!(host.loss, Some((Loss::Empty { has_met_history: false }, _)));
        let Some(own) = self.hosts[host].configuration.as_ref().filter(|_| is_unaware(&self.hosts[host]))
        else {
            return false;
        };
        if self.scenario.plan.node.waits_for_all_founders {
            own.members.nodes.iter().all(|node| self.has_host(node.id, is_unaware))
        } else {
            own.members.has_majority(|id| self.has_host(id, is_unaware))
        }
    }

    /// Whether this host runs on an old or copied directory, and some majority has no member that knows it.
    pub(super) fn could_go_unnoticed(&self, host: usize) -> bool {
        let known = &self.hosts[host];
        match &known.loss {
            Some((Loss::Old { members, witnesses, .. }, _)) => {
                let is_unaware =
                    |id| witnesses.known.keys().all(|witness| self.hosts[*witness].node.id != id);
                members.has_majority(is_unaware) || self.account.members.has_majority(is_unaware)
            }
            // Only a sole voter's twin goes unnoticed, because any other member sees that the twin has the wrong address.
            Some((Loss::Copy, _)) => known
                .configuration
                .as_ref()
                .is_some_and(|own| own.members.has_majority(|id| id == known.node.id)),
            Some((Loss::Empty { .. } | Loss::Identity, _)) | None => false,
        }
    }

    /// The undetectable fault, if any, that excuses this host for acknowledging another history.
    pub(super) fn excuse(&self, host: usize) -> Option<&'static str> {
        let account = &self.account;
        let has_voted = |host: usize| {
            let known = &self.hosts[host];
            let has_learned = known.executed > account.begins && self.follows_set(host);
            account.members.contains(known.node.id)
                && (has_learned || account.voters.contains(&host))
                && !matches!(known.loss, Some((Loss::Empty { .. }, _)))
        };
        let is_put_back = |host: usize| {
            self.hosts[host].loss.as_ref().is_some_and(|(_, since)| *since > account.restored_at)
                && self.could_go_unnoticed(host)
        };
        let own = self.hosts[host].configuration.as_ref().map(|own| &own.members);
        if account.is_beyond {
            Some("an earlier fault of this kind")
        } else if account.has_blind_founder || self.could_found(host) {
            Some("empty members have founded a set")
        } else if account.is_restored && own == Some(&account.members) && !self.first_set().any(is_put_back) {
            // After a restore all directories are old. Only contact with a member that has the newer requests reveals a fork.
            let has_met =
                |other: usize| self.is_current(other) && self.contact(host, other) >= TIME_TO_REPORT;
            let has_met = self.first_set().any(has_met)
                || account.forked.iter().any(|((one, other), since)| {
                    [*one, *other].contains(&host) && self.now.since(*since) >= TIME_TO_REPORT
                });
            (account.has_short_fork || !has_met).then_some("a restored member has had no chance to compare")
        } else if self.first_set().any(|host| self.could_go_unnoticed(host)) {
            Some("too few members could know that a directory is old")
        } else if !self.first_set().any(has_voted) {
            Some("every voter since the last change is wiped")
        } else {
            None
        }
    }
}
