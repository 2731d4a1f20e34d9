//! Performs the steps of a scenario. A step that cannot apply, such as a checkpoint without a primary, is skipped and counted.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::account::{Loss, Witnesses};
use super::healing::Phase;
use super::hosts::empty_disk;
use super::scenario::Step;
use super::{Driver, Event};
use crate::checker::Violation;
use crate::disk::SimDisk;
use crate::plan::member_set;
use crate::process::DIRECTORY;
use crate::world::Check;
use rsl_core_node::start::StartError;
use rsl_core_protocol::format::IDENTITY_FILE;
use rsl_core_protocol::types::{Decree, MemberSet, Node};

/// A copy of a directory, kept to be put back later.
pub(super) struct Snapshot {
    pub(super) host: usize,
    disk: SimDisk,
    /// The files that are still to be copied, and the pause after each.
    pending: Vec<PathBuf>,
    pause: Option<Duration>,
    /// The highest decree that the copy may hold, and the members when the copying began. `members` is `None` for an empty directory.
    pub(super) end: Decree,
    members: Option<Arc<MemberSet>>,
    /// How the host was started at that time.
    list: Option<Arc<MemberSet>>,
    was_used: bool,
    pub(super) witnesses: Witnesses,
}

fn copy_of(disk: &SimDisk) -> SimDisk {
    let copy = empty_disk();
    copy.copy_from(disk, Path::new(DIRECTORY), Path::new(DIRECTORY));
    copy
}

impl Driver<'_> {
    pub(super) fn take_step(&mut self, step: &Step) -> Check {
        if let Step::Start(host) = step {
            return self.start(*host);
        }
        let is_injected = self.phase == Phase::Slips && self.inject(step)?;
        self.trace.note(self.now, &[u64::from(is_injected)], || {
            format!("step {step:?}{}", if is_injected { "" } else { " is left out" })
        });
        self.counts.faults += u64::from(is_injected);
        self.counts.skipped += u64::from(!is_injected);
        Ok(())
    }

    fn inject(&mut self, step: &Step) -> Result<bool, Violation> {
        match *step {
            Step::Start(host) => self.start(host)?,
            Step::Kill(host) => return Ok(self.kill(host)),
            Step::KillPrimary { down } => {
                let Some(host) = self.primary() else { return Ok(false) };
                self.kill(host);
                self.after(down, Event::Step(Step::Start(host)));
            }
            Step::Isolate { host, lasts } => {
                self.hosts[host].isolated_until = self.now + lasts;
                self.cut(host);
            }
            Step::Quiet(lasts) => self.quiet_until = self.now + lasts,
            Step::Checkpoint => {
                return Ok(self.primary().map(|host| self.ask_for_checkpoint(host)).is_some());
            }
            Step::Change { add, remove, attempts } => {
                if let Some(host) = add.filter(|host| !self.hosts[*host].is_used) {
                    self.hosts[host].is_used = true;
                    self.start(host)?;
                }
                if !self.begin_change(add, remove) {
                    let Some(attempts) = attempts.checked_sub(1) else { return Ok(false) };
                    self.after(
                        self.scenario.plan.settings.election_delay / 2,
                        Event::Step(Step::Change { add, remove, attempts }),
                    );
                }
            }
            Step::Twin { of, has_same_ip, has_copy } => return self.start_twin(of, has_same_ip, has_copy),
            Step::EndTwin => return Ok(self.retire(self.scenario.twin())),
            Step::Newcomer { host, .. } if self.hosts[host].is_used => return Ok(false),
            Step::Newcomer { host, ref list } => {
                (self.hosts[host].is_used, self.hosts[host].list) =
                    (true, Some(member_set(list.iter().copied())));
                self.start(host)?;
            }
            Step::Relist { host, .. } if !self.hosts[host].is_used => return Ok(false),
            Step::Relist { host, ref list } => {
                let refusals = self.counts.refused;
                self.restart_with(host, member_set(list.iter().copied()))?;
                if self.counts.refused == refusals {
                    self.account_for_list(host);
                }
            }
            Step::CorrectList(host) => return self.correct_list(host),
            Step::Snapshot { host, number, pause } => self.take_snapshot(host, number, pause),
            Step::PutBack { number } => {
                let is_usable =
                    self.snapshots.get(&number).is_some_and(|snapshot| self.hosts[snapshot.host].is_used);
                return Ok(is_usable && self.put_back(number));
            }
            Step::RestoreAll { first } => {
                self.retire(self.scenario.twin());
                for host in 0..self.scenario.twin() {
                    self.hosts[host].is_used =
                        self.snapshots.get(&(first + host)).is_some_and(|snapshot| snapshot.was_used);
                    self.put_back(first + host);
                }
                self.account_for_restore();
            }
            Step::Wipe { host, .. } | Step::DamageIdentity { host, .. } if !self.hosts[host].is_used => {
                return Ok(false);
            }
            Step::Wipe { host, is_listed } => self.wipe(host, is_listed),
            Step::DamageIdentity { host, is_listed } => return Ok(self.damage_identity(host, is_listed)),
            Step::TakeOver => {
                // Sets without an identity cannot be told apart, so both must have served, which gives each an identity.
                let can_happen =
                    !self.network.is_joined && self.account.identities.iter().all(|known| !known.is_empty());
                let Some(second) = self.scenario.second_set.as_ref().filter(|_| can_happen) else {
                    return Ok(false);
                };
                self.kill(second.victim);
                self.network.is_joined = true;
            }
            Step::GiveBack => {
                let Some(second) = self.scenario.second_set.as_ref().filter(|_| self.network.is_joined)
                else {
                    return Ok(false);
                };
                self.retire(self.scenario.twin() + 1);
                self.start(second.victim)?;
            }
        }
        Ok(true)
    }

    /// Stops a host for good. Returns whether it was running.
    pub(super) fn retire(&mut self, host: usize) -> bool {
        self.hosts[host].is_used = false;
        self.kill(host)
    }

    fn start_twin(&mut self, of: usize, has_same_ip: bool, has_copy: bool) -> Result<bool, Violation> {
        let (twin, real) = (self.scenario.twin(), &self.hosts[of]);
        if self.hosts[twin].configuration.is_some() || !real.is_used {
            return Ok(false);
        }
        let place = if has_same_ip {
            (real.node.ip, 24_100)
        } else {
            (Ipv4Addr::new(10, 0, 2, 1), real.node.rsl_port)
        };
        let node = Node { ip: place.0, rsl_port: place.1, ..real.node.clone() };
        let mut list = MemberSet::clone(&self.account.members);
        list.nodes.iter_mut().filter(|known| known.id == node.id).for_each(|known| *known = node.clone());
        if !list.contains(node.id) {
            return Ok(false);
        }
        let (disk, loss) =
            if has_copy { (copy_of(&real.disk), Loss::Copy) } else { (empty_disk(), Loss::EMPTY) };
        let host = &mut self.hosts[twin];
        (host.node, host.disk, host.list, host.is_used) = (node, disk, Some(Arc::new(list)), true);
        host.loss = Some((loss, self.now));
        self.start(twin).map(|()| true)
    }

    fn restart_with(&mut self, host: usize, list: Arc<MemberSet>) -> Check {
        self.kill(host);
        self.hosts[host].list = Some(list);
        self.start(host)
    }

    /// Restarts a founder with the list of the founders, if it has another one.
    pub(super) fn correct_list(&mut self, host: usize) -> Result<bool, Violation> {
        let founders = member_set(0..self.scenario.founders);
        if self.hosts[host].list.as_ref().is_none_or(|list| *list == founders) {
            return Ok(false);
        }
        self.restart_with(host, founders).map(|()| true)
    }

    /// Handles a failed start. The operator reacts as the preceding slip requires, and any other failure is a violation.
    pub(super) fn refused(&mut self, host: usize, error: &StartError) -> Check {
        self.note(host, || format!("does not start: {error}"));
        self.counts.refused += 1;
        self.hosts[host].disk.end_process();
        let is_founder = host < self.scenario.founders;
        let has_other_list =
            self.hosts[host].list.as_ref().is_some_and(|list| *list != member_set(0..self.scenario.founders));
        if host == self.scenario.twin() {
            self.retire(host);
        } else if is_founder && has_other_list {
            // The step that corrects the list starts the host again.
        } else if matches!(self.hosts[host].loss, Some((Loss::Old { is_torn: true, .. }, _)))
            || self.account.relisted.contains(&host)
        {
            // The files of a torn copy may not fit each other, and a directory that has voted with a wrong list may insist on it.
            self.wipe(host, false);
            self.after(Duration::from_secs(1), Event::Step(Step::Start(host)));
        } else {
            return Err(Violation::new("refused start", format!("host {host} does not start: {error}")));
        }
        Ok(())
    }

    fn take_snapshot(&mut self, host: usize, number: usize, pause: Option<Duration>) {
        let known = &self.hosts[host];
        let (disk, mut pending) = if pause.is_some() {
            (empty_disk(), known.disk.paths())
        } else {
            (copy_of(&known.disk), Vec::new())
        };
        disk.state().directories.extend(known.disk.state().directories.iter().cloned());
        // A tool copies in the order of the directory, which may be any.
        pending.sort_by_cached_key(|_| self.rng.bits());
        let is_empty = matches!(known.loss, Some((Loss::Empty { .. }, _)));
        let members = known.configuration.as_ref().filter(|_| !is_empty).map(|own| Arc::clone(&own.members));
        let (end, list, was_used) = (known.accepted, known.list.clone(), known.is_used);
        let snapshot = Snapshot {
            host,
            disk,
            pending,
            pause,
            end,
            members,
            list,
            was_used,
            witnesses: Witnesses::default(),
        };
        self.snapshots.insert(number, snapshot);
        self.copy_file(number);
    }

    pub(super) fn copy_file(&mut self, number: usize) {
        let Some(snapshot) = self.snapshots.get_mut(&number) else { return };
        let (Some(path), Some(pause)) = (snapshot.pending.pop(), snapshot.pause) else { return };
        let host = &self.hosts[snapshot.host];
        host.disk.get(&path).into_iter().for_each(|bytes| snapshot.disk.put(&path, &bytes));
        (snapshot.end, snapshot.witnesses) = (snapshot.end.max(host.accepted), Witnesses::default());
        self.after(pause, Event::CopyFile(number));
    }

    fn put_back(&mut self, number: usize) -> bool {
        while self.snapshots.get(&number).is_some_and(|snapshot| !snapshot.pending.is_empty()) {
            self.copy_file(number);
        }
        let Some(Snapshot { host, disk, pause, members, list, witnesses, .. }) =
            self.snapshots.remove(&number)
        else {
            return false;
        };
        self.kill(host);
        (self.hosts[host].disk, self.hosts[host].list) = (disk, list);
        let loss =
            members.map_or(Loss::EMPTY, |members| Loss::Old { members, witnesses, is_torn: pause.is_some() });
        self.account_for_loss(host, loss);
        true
    }

    pub(super) fn wipe(&mut self, host: usize, is_listed: bool) {
        self.kill(host);
        self.hosts[host].disk = empty_disk();
        self.hosts[host].list =
            (is_listed || self.is_contested(host)).then(|| member_set(0..self.scenario.founders));
        self.account_for_loss(host, Loss::EMPTY);
    }

    /// Whether the second set connects to this host's address. Without a list, the host could not know which set is its own.
    fn is_contested(&self, host: usize) -> bool {
        self.phase == Phase::Slips
            && self.scenario.second_set.as_ref().is_some_and(|second| second.victim == host)
    }

    fn damage_identity(&mut self, host: usize, is_listed: bool) -> bool {
        self.kill(host);
        let (is_contested, known) = (self.is_contested(host), &mut self.hosts[host]);
        let Some(path) = known.disk.paths().into_iter().find(|path| path.ends_with(IDENTITY_FILE)) else {
            return false;
        };
        let Some(mut bytes) = known.disk.get(&path).filter(|bytes| !bytes.is_empty()) else { return false };
        bytes.iter_mut().for_each(|byte| *byte ^= 0x55);
        known.disk.put(&path, &bytes);
        // Before its first checkpoint a directory does not name its members.
        let needs_list =
            !known.disk.paths().iter().any(|path| path.extension().is_some_and(|kind| kind == "codex"));
        known.list = known.list.take().filter(|_| is_listed || needs_list || is_contested);
        self.account_for_loss(host, Loss::Identity);
        true
    }
}
