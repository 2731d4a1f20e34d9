//! Liveness: the slips end, a majority that has lost nothing serves, old directories return, and the primary is killed.

use std::time::Duration;

use super::Driver;
use super::account::Loss;
use super::checks::FORK_DETECTION_TIMEOUT;
use super::hosts::Host;
use crate::checker::Violation;
use crate::world::Check;
use rsl_core_protocol::types::{Instant, MemberSet};

/// The time for copies and the restarts after them, which the set gets in addition to ten election delays.
const COPY_ALLOWANCE: Duration = Duration::from_secs(3);

/// The phase of a run. Each phase after the slips holds the time at which it began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Slips,
    /// The set has to serve.
    Healed(Instant),
    /// The members compare their histories, and old directories catch up.
    Settling(Instant),
    /// The set has to serve without its primary.
    FailOver(Instant),
    Done,
}

impl Driver<'_> {
    pub(super) fn advance(&mut self) -> Check {
        let (now, plan) = (self.now, &self.scenario.plan);
        let limit = plan.settings.election_delay * 10 + COPY_ALLOWANCE + plan.load * 2;
        // A request that was under way when the phase began proves nothing.
        let has_served = |since: Instant| {
            self.account
                .branches
                .first()
                .is_some_and(|branch| branch.acknowledged_at > since + Duration::from_millis(100))
        };
        match self.phase {
            Phase::Slips if now >= Instant(0) + self.scenario.heals_at => self.heal()?,
            Phase::Healed(since) if has_served(since) => self.phase = Phase::Settling(now),
            Phase::Healed(since) if now.since(since) > limit => {
                self.demand_service("no service", "when the slips have ended")?;
                self.phase = Phase::Settling(now);
            }
            Phase::Settling(since) if now.since(since) > FORK_DETECTION_TIMEOUT + Duration::from_secs(2) => {
                self.settle(now.since(since) > FORK_DETECTION_TIMEOUT + limit)?;
            }
            Phase::FailOver(since) if has_served(since) => self.phase = Phase::Done,
            Phase::FailOver(since) if now.since(since) > limit => {
                self.demand_service("no fail-over", "after the death of the primary")?;
                self.phase = Phase::Done;
            }
            Phase::Slips | Phase::Healed(_) | Phase::Settling(_) | Phase::FailOver(_) | Phase::Done => {}
        }
        Ok(())
    }

    fn heal(&mut self) -> Check {
        self.trace.note(self.now, &[], || "the slips end".to_owned());
        (self.phase, self.quiet_until) = (Phase::Healed(self.now), self.now);
        for host in self.scenario.twin()..self.hosts.len() {
            self.retire(host);
        }
        for host in 0..self.scenario.twin() {
            self.hosts[host].isolated_until = self.now;
            if host < self.scenario.founders {
                self.correct_list(host)?;
            }
            self.start(host)?;
        }
        Ok(())
    }

    /// Whether the hosts that have lost nothing and have not forked are a majority, also in each proposed configuration.
    fn has_sound_majority(&self) -> bool {
        let account = &self.account;
        let is_sound = |host: usize| {
            let known = &self.hosts[host];
            // A checkpoint may have made a wrong list permanent.
            let keeps_list = account.relisted.contains(&host)
                && known.configuration.as_ref().is_none_or(|own| own.members != account.members);
            // Before the first request the founders have had nothing to lose.
            let is_founder =
                account.branches.is_empty() && self.counts.lost == 0 && host < self.scenario.founders;
            // An unnoticed old directory may have committed empty decrees in place of the decrees that this member has.
            let is_outvoted = (account.misled.contains(&host) && !self.is_current(host))
                || (account.was_blind && known.member().is_some_and(|member| member.machine.state.differs()));
            // After a restore, a member that starts late may still tell a ready member that its snapshot was older.
            let is_told =
                account.is_restored && known.member().is_some_and(|member| member.node.core().must_relearn());
            known.is_used
                && !is_told
                && !is_outvoted
                && (known.loss.is_none() || is_founder)
                && !keeps_list
                && self.follows_set(host)
        };
        let has_majority = |members: &MemberSet| {
            members.has_majority(|id| {
                (0..self.scenario.twin()).any(|host| self.hosts[host].node.id == id && is_sound(host))
            })
        };
        let mut open = account.proposed.iter().filter(|(number, _)| *number > account.number);
        // After a restore every member has lost something, and a late one may truthfully tell the others so.
        let is_old = |host: &Host| host.is_used && matches!(host.loss, Some((Loss::Old { .. }, _)));
        let has_forked = self.first_set().any(|host| !self.follows_set(host));
        let is_restoring = account.is_restored && (has_forked || self.hosts.iter().any(is_old));
        !is_restoring
            && !account.has_short_fork
            && has_majority(&account.members)
            && open.all(|(_, members)| has_majority(members))
    }

    fn demand_service(&mut self, rule: &'static str, when: &str) -> Check {
        if self.has_sound_majority() {
            return Err(Violation::new(
                rule,
                format!("a majority that has lost nothing does not serve {when}"),
            ));
        }
        self.counts.beyond += 1;
        Ok(())
    }

    /// Wipes the members that have forked, waits for the other old directories, and then kills the primary.
    fn settle(&mut self, is_overdue: bool) -> Check {
        let Some(primary) = self.primary().filter(|_| self.has_sound_majority()) else {
            if is_overdue || !self.has_sound_majority() {
                self.demand_service("no service", "for long with the members that it had")?;
                self.phase = Phase::Done;
            }
            return Ok(());
        };
        let mut waits = false;
        for host in 0..self.scenario.twin() {
            let known = &self.hosts[host];
            let is_member = known.is_used && self.account.members.contains(known.node.id);
            if !is_member || !matches!(known.loss, Some((Loss::Old { .. }, _))) {
                continue;
            }
            // Empty decrees of the member's own are a fork too. No state shows that fork, but the member stops for it.
            let has_stopped = known.member().is_some_and(|member| member.machine.state.differs());
            // The member has also forked if it won an election alone, with a ballot above those in the log that it has to fetch.
            let has_outbid = is_overdue && known.worked_at.is_some();
            // "Neither counts the other, and no new set begins, until you correct the list". Here a checkpoint has made the list permanent.
            let keeps_list = self.account.relisted.contains(&host)
                && known.configuration.as_ref().is_some_and(|own| {
                    own.number == self.account.number && own.members != self.account.members
                });
            if self.histories.fork(known.position(), self.hosts[primary].position()).is_some()
                || (is_overdue && keeps_list)
                || (has_stopped || has_outbid) && self.could_go_unnoticed(host)
            {
                self.note(host, || "has forked, and is wiped".to_owned());
                self.wipe(host, false);
                self.start(host)?;
            } else if is_overdue {
                let why = known.member().and_then(|member| member.node.unready(self.now));
                return Err(Violation::new(
                    "old directory stays out",
                    format!("host {host} does not take part again: {why:?}"),
                ));
            } else {
                waits = true;
            }
        }
        if !waits {
            self.retire(primary);
            self.phase = if self.has_sound_majority() { Phase::FailOver(self.now) } else { Phase::Done };
        }
        Ok(())
    }
}
