//! The liveness checks after an operator's mistakes (*slips*). Once the mistakes are corrected, a majority
//! that has lost nothing must serve, and members on old directories must catch up. Then the primary is
//! killed, and the set must elect another.

use std::time::Duration;

use super::account::Loss;
use super::checks::FORK_DETECTION_TIMEOUT;
use crate::checks::checker::Violation;
use crate::checks::excuses::Excuse;
use crate::checks::soundness::Soundness;
use crate::world::{Check, Node, Phase, World};
use rsl_core_protocol::engine::Wait;
use rsl_core_protocol::types::{Decree, Instant, MemberSet};

/// The time for copies and the restarts after them, which the set gets in addition to the bound of an outage.
const COPY_ALLOWANCE: Duration = Duration::from_secs(3);

/// The liveness phase of a run with slips.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Recovery {
    stage: Stage,
    /// When the stage began, and how many checkpoints and states had been copied by then.
    since: Instant,
    copied: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The set has to serve.
    Healed,
    /// The members compare their histories, and old directories catch up.
    Settling,
    /// The set has to serve without its primary.
    FailOver,
}

impl World<'_> {
    fn begin_stage(&mut self, stage: Stage) {
        self.phase =
            Phase::Recovery(Recovery { stage, since: self.calm_at(|_| true), copied: self.counts.copied });
    }

    /// Begins the next stage once this one has reached its goal, or has used up its time.
    pub(crate) fn watch_recovery(&mut self, Recovery { stage, since, copied }: Recovery) -> Check {
        self.empty_misled_directories()?;
        self.unlist_newcomers()?;
        self.follow_addresses()?;
        let lasted = self.now.since(since);
        let limit = self.time_bound(self.counts.copied - copied) + COPY_ALLOWANCE + self.plan.load * 2;
        // A request that was under way when the stage began proves nothing.
        let main = self.account.branches.first();
        let has_served = main.is_some_and(|main| main.acknowledged_at > since + Duration::from_millis(100));
        match stage {
            Stage::Healed if has_served => self.begin_stage(Stage::Settling),
            Stage::Healed if lasted > limit => {
                self.demand_service("no service", "when the slips have ended")?;
                self.begin_stage(Stage::Settling);
            }
            Stage::Settling if lasted > FORK_DETECTION_TIMEOUT + Duration::from_secs(2) => {
                self.settle(lasted > FORK_DETECTION_TIMEOUT + limit)?;
            }
            Stage::FailOver if has_served => self.phase = Phase::Done,
            Stage::FailOver if lasted > limit => {
                self.demand_service("no fail-over", "after the death of the primary")?;
                self.phase = Phase::Done;
            }
            Stage::Healed | Stage::Settling | Stage::FailOver => {}
        }
        Ok(())
    }

    /// Empties the directories that have recorded a longer list of members by mistake. Such a member refuses
    /// to work with the right list, and says so. If the members have changed since, it must recover without
    /// help.
    fn empty_misled_directories(&mut self) -> Check {
        for host in self.account.relisted.clone() {
            let process = self.nodes[host].process.as_ref();
            let why = process.and_then(|process| process.node.unready(process.clock.shows(self.now)));
            if self.account.number <= 1 && why.is_some_and(|why| why.contains("that the given list lacks")) {
                self.excuse(Excuse::WrongList, "liveness");
                self.wipe_machine(host, false);
                self.start_machine(host)?;
            }
        }
        Ok(())
    }

    /// Restarts the newcomers without their lists, if their calls keep the founders from beginning the set. A
    /// founder cannot tell such a caller from a member of an existing set.
    fn unlist_newcomers(&mut self) -> Check {
        let suspects_other_set = |node: &Node| {
            let engine = node.process.as_ref().and_then(|process| process.node.engine());
            engine.is_some_and(|engine| engine.waits_for() == Some(Wait::OtherSet))
        };
        let has_begun = !self.account.branches.is_empty();
        if has_begun || !self.nodes[..self.plan.initial].iter().any(suspects_other_set) {
            return Ok(());
        }
        for host in self.plan.initial..self.plan.size() {
            let known = &self.nodes[host];
            if known.is_used && known.list.is_some() && known.seen.accepted == Decree::ZERO {
                self.excuse(Excuse::WrongList, "liveness");
                self.stop_machine(host);
                self.wipe(host);
                self.nodes[host].list = None;
                self.start_machine(host)?;
            }
        }
        Ok(())
    }

    /// Stops the twin (a second process with a member's id), corrects the lists, and starts all members.
    pub(crate) fn end_slips(&mut self) -> Check {
        self.mix_up();
        self.retire_twin();
        self.settle_second_set();
        for host in 0..self.plan.size() {
            // The operator replaces a build that has refused a checkpoint, and restarts a replica whose files
            // are deleted.
            if self.nodes[host].has_refused {
                self.excuse(Excuse::RefusedCheckpoint, "no service");
                self.stop_machine(host);
            } else if self.nodes[host].slips.has_deleted_files() {
                self.excuse(Excuse::DeletedLog, "no service");
                self.stop_machine(host);
            }
            self.correct_list(host)?;
            self.start_machine(host)?;
        }
        self.begin_stage(Stage::Healed);
        Ok(())
    }

    fn has_whole_majority(&self) -> bool {
        self.excuse_for_outage().is_none()
    }

    /// Whether a host has lost nothing and has not forked, so that it counts for the majority that must serve.
    fn has_lost_nothing(&self, host: usize) -> bool {
        let account = &self.account;
        let known = &self.nodes[host];
        // A checkpoint may have made a wrong list permanent.
        let keeps_wrong_list = account.relisted.contains(&host)
            && known.seen.configuration.as_ref().is_none_or(|own| own.members != account.members);
        // Before the first request the founders have had nothing to lose. They cannot know that once a
        // directory shows a loss.
        let shows_loss = account.has_loss || self.nodes.iter().any(|node| node.soundness == Soundness::Lost);
        let is_founder = account.branches.is_empty() && !shows_loss && host < self.plan.initial;
        // An unnoticed old directory may have committed empty decrees in place of the decrees that this member
        // has.
        let is_outvoted = (account.misled.contains(&host) && !self.is_current(host))
            || (!account.unnoticed.is_empty() && known.has_stopped());
        known.is_used
            && !known.is_stranded
            && self.is_intact(host)
            && !self.is_exposed_late(host)
            && !is_outvoted
            && (known.seen.loss.is_none() || is_founder)
            && !keeps_wrong_list
            && self.follows_set(host)
    }

    /// Whether a host has served from an old directory, and has given up its vote because a member that
    /// remembers the newer directory has returned.
    pub(crate) fn is_exposed_late(&self, host: usize) -> bool {
        let had_old_directory = self.account.is_restored || self.account.unnoticed.contains(&host);
        had_old_directory && self.nodes[host].process.as_ref().is_some_and(|member| member.must_relearn())
    }

    /// Why the set need not serve. `None` if the hosts that have lost nothing are a majority, also in each
    /// proposed configuration.
    fn excuse_for_outage(&self) -> Option<Excuse> {
        let account = &self.account;
        // A member counts only if it runs at its listed address.
        let has_majority = |members: &MemberSet| {
            members.has_majority(|id| {
                members.get(id).is_some_and(|entry| self.is_at(entry))
                    && (0..self.plan.size()).any(|host| self.id_of(host) == id && self.has_lost_nothing(host))
            })
        };
        let mut undecided = account.proposed.iter().filter(|(number, _)| *number > account.number);
        // After a restore every member has lost something, and a late one may truthfully tell the others so.
        let is_old = |host: &Node| host.is_used && matches!(host.seen.loss, Some((Loss::Old { .. }, _)));
        let has_forked = self.first_set().any(|host| !self.follows_set(host));
        let is_restoring = account.is_restored && (has_forked || self.nodes.iter().any(is_old));
        if is_restoring {
            Some(Excuse::UnevenSnapshots)
        } else if account.has_short_fork {
            Some(Excuse::ShortFork)
        } else if has_majority(&account.members) && undecided.all(|(_, members)| has_majority(members)) {
            None
        } else if !account.misled.is_empty()
            || account.unnoticed.iter().any(|host| self.is_exposed_late(*host))
        {
            Some(Excuse::MisledElection)
        } else {
            Some(Excuse::NoMajority)
        }
    }

    fn demand_service(&mut self, rule: &'static str, when: &str) -> Check {
        let text =
            format!("a majority that has lost nothing does not serve {when}: {}", self.describe_nodes());
        self.forgive(Violation::new(rule, text), self.excuse_for_outage().as_slice())
    }

    /// Wipes the members that have forked, waits for the other old directories, and then kills the primary.
    fn settle(&mut self, is_overdue: bool) -> Check {
        let Some(primary) = self.primary().filter(|_| self.has_whole_majority()) else {
            if is_overdue || !self.has_whole_majority() {
                self.demand_service("no service", "for long with the members that it had")?;
                self.phase = Phase::Done;
            }
            return Ok(());
        };
        // An unfinished change of the members delays the kill too.
        let mut waits = match self.overdue_wish(primary) {
            Some(why) if is_overdue => {
                return Err(Violation::new("wish never ends", format!("{why}: {}", self.describe_nodes())));
            }
            why => why.is_some(),
        };
        for host in 0..self.plan.size() {
            let known = &self.nodes[host];
            let is_member = known.is_used && self.account.members.contains(self.id_of(host));
            if !is_member || !matches!(known.seen.loss, Some((Loss::Old { .. }, _))) {
                continue;
            }
            // Empty decrees of the member's own are a fork too. No state shows that fork, but the member
            // stops for it.
            let has_stopped = known.has_stopped();
            // The member has also forked if it won an election alone, with a ballot above those in the log
            // that it has to fetch.
            let has_outbid = is_overdue && known.seen.worked_at.is_some();
            // A checkpoint has made a wrong list permanent, so correcting the list does not help.
            let keeps_list = self.account.relisted.contains(&host)
                && known.seen.configuration.as_ref().is_some_and(|own| {
                    own.number == self.account.number && own.members != self.account.members
                });
            if self
                .checker
                .histories
                .fork(known.seen.position(), self.nodes[primary].seen.position())
                .is_some()
                || (is_overdue && keeps_list)
                || (has_stopped || has_outbid) && self.could_go_unnoticed(host)
            {
                self.trace
                    .note(self.now, &[53, host as u64], || format!("node {host} has forked, and is wiped"));
                let excuse = if keeps_list { Excuse::WrongList } else { Excuse::MisledElection };
                self.excuse(excuse, "old directory stays out");
                self.wipe_machine(host, false);
                self.start_machine(host)?;
            } else if is_overdue {
                let why = known
                    .process
                    .as_ref()
                    .and_then(|member| member.node.unready(member.clock.shows(self.now)));
                return Err(Violation::new(
                    "old directory stays out",
                    format!("node {host} does not take part again: {why:?}"),
                ));
            } else {
                waits = true;
            }
        }
        if !waits {
            self.retire(primary);
            if self.has_whole_majority() {
                self.begin_stage(Stage::FailOver)
            } else {
                self.phase = Phase::Done
            }
        }
        Ok(())
    }
}
