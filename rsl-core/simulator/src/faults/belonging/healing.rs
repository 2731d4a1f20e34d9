//! The liveness checks after an operator's mistakes (*slips*). Once the mistakes are corrected, a majority
//! that has lost nothing must serve, and members on old directories must catch up. Then the primary is
//! killed, and the set must elect another.
//!
//! A slip may be a wrong *list* of members at a start, or a directory that is wiped or put back from an old
//! snapshot. `self.account` records what each machine (*host*) has lost by that. An *excuse* is a documented
//! reason for which a rule need not hold.

use std::time::Duration;

use super::checks::FORK_DETECTION_TIMEOUT;
use super::steps::ListAfterWipe;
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
    began_at: Instant,
    /// How many checkpoints and states had been copied when the stage began.
    earlier_copies: u64,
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
        self.phase = Phase::Recovery(Recovery {
            stage,
            began_at: self.pending_work_ends_at(|_| true),
            earlier_copies: self.counts.copied,
        });
    }

    /// Begins the next stage once this one has reached its goal, or has used up its time.
    pub(crate) fn watch_recovery(&mut self, recovery: Recovery) -> Check {
        // The operator helps wherever a member's message asks for that.
        self.empty_misled_directories()?;
        self.unlist_newcomers()?;
        self.follow_addresses()?;

        let Recovery { stage, began_at, earlier_copies } = recovery;
        let lasted = self.now.since(began_at);
        let copies = self.counts.copied - earlier_copies;
        let limit = self.time_bound(copies) + COPY_ALLOWANCE + self.plan.load * 2;
        // A request that was under way when the stage began proves nothing.
        let counts_after = began_at + Duration::from_millis(100);
        let history_of_set = self.account.branches.first();
        let has_served = history_of_set.is_some_and(|history| history.acknowledged_at > counts_after);
        match stage {
            Stage::Healed if has_served => self.begin_stage(Stage::Settling),
            Stage::Healed if lasted > limit => {
                self.judge_outage("no service", "when the slips have ended")?;
                self.begin_stage(Stage::Settling);
            }
            Stage::Settling if lasted > FORK_DETECTION_TIMEOUT + Duration::from_secs(2) => {
                let is_overdue = lasted > FORK_DETECTION_TIMEOUT + limit;
                self.settle(is_overdue)?;
            }
            Stage::FailOver if has_served => self.phase = Phase::Done,
            Stage::FailOver if lasted > limit => {
                self.judge_outage("no fail-over", "after the death of the primary")?;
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
        for host in self.account.ran_with_wrong_list.clone() {
            let process = self.nodes[host].process.as_ref();
            let why = process.and_then(|process| process.node.unready(process.clock.shows(self.now)));
            let refuses_list = why.is_some_and(|why| why.contains("that the given list lacks"));
            let is_first_configuration = self.account.configuration_number <= 1;
            if refuses_list && is_first_configuration {
                self.excuse(Excuse::WrongList, "liveness");
                self.wipe_machine(host, ListAfterWipe::OnlyIfContested);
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
            let machine = &self.nodes[host];
            let is_listed_newcomer = machine.list.is_some() && machine.observed.accepted == Decree::ZERO;
            if machine.is_used && is_listed_newcomer {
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
        self.allow_forks();
        self.retire_twin();
        self.settle_second_set();
        for host in 0..self.plan.size() {
            // The operator replaces a build that has refused a checkpoint, and restarts a replica whose files
            // are deleted.
            if self.nodes[host].has_refused_checkpoint {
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

    /// Whether the set has no excuse for an outage.
    fn must_serve_after_slips(&self) -> bool {
        self.excuse_for_outage().is_none()
    }

    /// Whether a host has lost nothing and has not forked, so that it counts for the majority that must
    /// serve.
    fn has_lost_nothing(&self, host: usize) -> bool {
        let account = &self.account;
        let machine = &self.nodes[host];
        let can_run = machine.is_used && !machine.is_stranded;
        let awaits_admission = self.process_at(host).is_some_and(|process| process.must_relearn());
        let is_outdated_by_twin = account.replaced_by_twin == Some(host) && awaits_admission;
        let can_vote = self.is_intact(host) && !self.is_exposed_late(host) && !is_outdated_by_twin;
        if !can_run || !can_vote {
            return false;
        }

        // A checkpoint may have made a wrong list permanent.
        let keeps_wrong_list = account.ran_with_wrong_list.contains(&host)
            && machine.observed.configuration.as_ref().is_none_or(|own| own.members != account.members);

        // Before the first request the founders have had nothing to lose. They cannot know that once a
        // directory shows a loss.
        let shows_loss = account.has_loss || self.nodes.iter().any(|node| node.soundness == Soundness::Lost);
        let is_new_founder = account.branches.is_empty() && !shows_loss && host < self.plan.initial;
        let has_all_data = machine.observed.loss.is_none() || is_new_founder;

        // An unnoticed old directory may have committed empty decrees in place of the decrees that this
        // member has.
        let is_misled_primary = account.misled_primaries.contains(&host) && !self.is_current(host);
        let is_contradicted = !account.ran_unnoticed.is_empty() && machine.has_stopped();
        let is_outvoted = is_misled_primary || is_contradicted;

        let has_replaced_it = |other: usize| self.is_current(other) && self.is_of_replaced_set(host, other);
        let is_left_behind = !self.is_current(host) && self.first_set().any(has_replaced_it);

        has_all_data && !is_outvoted && !keeps_wrong_list && !is_left_behind && self.follows_set(host)
    }

    /// Whether a host has served from an old directory, or from a wiped one as a founder, and has given up
    /// its vote because a member that remembers the lost directory has returned.
    pub(crate) fn is_exposed_late(&self, host: usize) -> bool {
        let had_old_directory = self.account.is_restored || self.account.ran_unnoticed.contains(&host);
        let machine = &self.nodes[host];
        let has_voted_after_loss = had_old_directory || machine.observed.has_founded_blindly;
        has_voted_after_loss && machine.process.as_ref().is_some_and(|member| member.must_relearn())
    }

    /// Why the set need not serve. `None` if the hosts that have lost nothing are a majority, also in each
    /// proposed configuration.
    fn excuse_for_outage(&self) -> Option<Excuse> {
        let account = &self.account;
        // After a restore every member has lost something, and a late one may truthfully tell the others so.
        let is_old = |machine: &Node| machine.is_used && machine.observed.has_old_directory();
        let has_forked = self.first_set().any(|host| !self.follows_set(host));
        if account.is_restored && (has_forked || self.nodes.iter().any(is_old)) {
            return Some(Excuse::UnevenSnapshots);
        }
        if account.has_short_fork {
            return Some(Excuse::ShortFork);
        }

        let mut undecided =
            account.proposed.iter().filter(|(number, _)| *number > account.configuration_number);
        let has_every_majority = self.has_lossless_majority(&account.members)
            && undecided.all(|(_, members)| self.has_lossless_majority(members));
        if has_every_majority {
            return None;
        }

        let has_exposed_host = account.ran_unnoticed.iter().any(|host| self.is_exposed_late(*host));
        let has_misled_election = !account.misled_primaries.is_empty() || has_exposed_host;
        Some(if has_misled_election { Excuse::MisledElection } else { Excuse::NoMajority })
    }

    /// Whether a majority of these members runs at its listed addresses, and has lost nothing.
    fn has_lossless_majority(&self, members: &MemberSet) -> bool {
        members.has_majority(|id| {
            members.get(id).is_some_and(|entry| self.is_at_listed_address(entry))
                && (0..self.plan.size()).any(|host| self.id_of(host) == id && self.has_lost_nothing(host))
        })
    }

    /// Reports that the set does not serve, which is a violation unless the set has an excuse.
    fn judge_outage(&mut self, rule: &'static str, when: &str) -> Check {
        let text =
            format!("a majority that has lost nothing does not serve {when}: {}", self.describe_nodes());
        self.forgive(Violation::new(rule, text), self.excuse_for_outage().as_slice())
    }

    /// Wipes the members that have forked, waits for the other old directories, and then kills the primary.
    fn settle(&mut self, is_overdue: bool) -> Check {
        let must_serve = self.must_serve_after_slips();
        let primary = match self.primary() {
            Some(primary) if must_serve => primary,
            // The set still has time to elect a primary.
            None if must_serve && !is_overdue => return Ok(()),
            // The set has an excuse, or has found no primary in time. The run ends either way.
            _ => {
                self.judge_outage("no service", "for long with the members that it had")?;
                self.phase = Phase::Done;
                return Ok(());
            }
        };

        // An unfinished change of the members delays the kill too.
        let mut must_wait = false;
        if let Some(why) = self.overdue_wish(primary) {
            if is_overdue {
                return Err(Violation::new("wish never ends", format!("{why}: {}", self.describe_nodes())));
            }
            must_wait = true;
        }
        for host in 0..self.plan.size() {
            let machine = &self.nodes[host];
            let is_member = machine.is_used && self.account.members.contains(self.id_of(host));
            if is_member && machine.observed.has_old_directory() {
                must_wait |= self.attend_old_directory(host, primary, is_overdue)?;
            }
        }
        if must_wait {
            return Ok(());
        }

        self.retire(primary);
        if self.must_serve_after_slips() {
            self.begin_stage(Stage::FailOver);
        } else {
            self.phase = Phase::Done;
        }
        Ok(())
    }

    /// Deals with a member on an old directory that has not caught up yet. Returns whether the stage has to
    /// wait for it.
    fn attend_old_directory(
        &mut self,
        host: usize,
        primary: usize,
        is_overdue: bool,
    ) -> Result<bool, Violation> {
        if self.cannot_rejoin(host, primary, is_overdue) {
            self.wipe_forked_member(host, primary)?;
            return Ok(false);
        }
        if !is_overdue {
            return Ok(true);
        }
        if self.is_outrun_by_log_deletion(host) {
            self.excuse(Excuse::ShortRetention, "old directory stays out");
            return Ok(false);
        }
        let process = self.process_at(host);
        let why = process.and_then(|process| process.node.unready(process.clock.shows(self.now)));
        let text = format!("node {host} does not take part again: {why:?}");
        Err(Violation::new("old directory stays out", text))
    }

    /// Whether a member on an old directory has forked, so that only a wipe brings it back. Some signs of
    /// that count only once the member is overdue.
    fn cannot_rejoin(&self, host: usize, primary: usize, is_overdue: bool) -> bool {
        let machine = &self.nodes[host];
        let fork = self
            .checker
            .histories
            .fork_decree(machine.observed.position(), self.nodes[primary].observed.position());
        if fork.is_some() {
            return true;
        }
        if is_overdue && (self.has_saved_wrong_list(host) || self.is_of_replaced_set(host, primary)) {
            return true;
        }
        // Empty decrees of the member's own are a fork too. No state shows that fork, but the member stops
        // for it.
        let has_stopped = machine.has_stopped();
        // The member has also forked if it won an election alone, with a ballot above those in the log that
        // it has to fetch.
        let has_outbid = is_overdue && machine.observed.first_election_at.is_some();
        (has_stopped || has_outbid) && self.could_go_unnoticed(host)
    }

    /// Whether empty members have founded another set without this host. No state shows that as a fork if the
    /// first set has never executed a request.
    fn is_of_replaced_set(&self, host: usize, primary: usize) -> bool {
        let has_other_identity = self.nodes[host].set_identity() != self.nodes[primary].set_identity();
        has_other_identity && self.excuse_for_fork(primary) == Some(Excuse::BlindFounders)
    }

    /// Whether the others delete the log after each checkpoint before this host has loaded its copy. That
    /// excuses the host only while it says so, and only if the others may keep no spare logs.
    pub(crate) fn is_outrun_by_log_deletion(&self, host: usize) -> bool {
        let one_round = self.plan.durations.load + self.plan.durations.digest + COPY_ALLOWANCE;
        let has_just_reported =
            self.nodes[host].copied_again_at.is_some_and(|at| self.now.since(at) <= one_round);
        has_just_reported && self.plan.spare_logs() == 0
    }

    /// Whether a checkpoint has made a wrong list permanent, so that correcting the list does not help.
    fn has_saved_wrong_list(&self, host: usize) -> bool {
        let account = &self.account;
        let Some(own) = &self.nodes[host].observed.configuration else { return false };
        account.ran_with_wrong_list.contains(&host)
            && own.number == account.configuration_number
            && own.members != account.members
    }

    fn wipe_forked_member(&mut self, host: usize, primary: usize) -> Check {
        self.trace.note(self.now, &[53, host as u64], || format!("node {host} has forked, and is wiped"));
        let excuse = if self.has_saved_wrong_list(host) {
            Excuse::WrongList
        } else if self.is_of_replaced_set(host, primary) {
            Excuse::BlindFounders
        } else {
            Excuse::MisledElection
        };
        self.excuse(excuse, "old directory stays out");
        self.wipe_machine(host, ListAfterWipe::OnlyIfContested);
        self.start_machine(host)
    }
}
