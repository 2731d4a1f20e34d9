//! Keeps the version of the set from rising until somebody wants that [V7-80] [V7-81].
//!
//! Each member reports a maximum, and the primary raises the version no higher than the lowest. By default a
//! member reports the present version of the set. An *order* to finish the upgrade can be given at any
//! member. It travels in that member's reports, and makes all members report the ordered version instead. So
//! it also works under a primary of release 2.0.0, which knows only the maximum. No order lifts the setting
//! `max_set_version`.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Service;
use super::leading::others;
use crate::engine::Role;
use crate::node::context::Context;
use crate::types::{Decree, Instant, MemberId};
use crate::wire::ServiceReport;

/// An order lasts only this long, so that a command that has failed does not take effect days later.
const ORDER_LIFETIME: Duration = Duration::from_secs(3);
/// An upgrade that stays unfinished raises an alert this often.
const ALERT_INTERVAL: Duration = Duration::from_hours(24);

/// A new set has the version 0, and must rise to that of its founders without an operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Founding {
    /// This process has not been allowed to vote yet.
    #[default]
    Unknown,
    /// This process has had a vote in an empty set, which may not have its first version yet.
    InProgress,
    Over,
}

#[derive(Debug, Default)]
pub(super) struct Hold {
    /// The setting `max_set_version` of each other member that has one. An entry outlasts the report that it
    /// comes from, because the version cannot rise while that member is away either.
    settings: BTreeMap<MemberId, u32>,
    founding: Founding,
    order_expires_at: Option<Instant>,
    /// The version that this member orders.
    pub(super) own_order: Option<u32>,
    /// The maximum that this member reports.
    pub(super) maximum: Option<u32>,
    alert_at: Option<Instant>,
}

impl Hold {
    /// Finds out whether this process is among the founders. Returns true when that becomes known.
    #[inline]
    pub(super) fn note_role(&mut self, cx: &Context) -> bool {
        let is_news =
            self.founding == Founding::Unknown && matches!(cx.core.role(), Role::Primary | Role::Secondary);
        if is_news {
            let is_empty = cx.core.accepted() <= Decree(1) && cx.configuration_number() <= 1;
            self.founding = if is_empty { Founding::InProgress } else { Founding::Over };
        }
        is_news
    }
}

/// The sender's setting `max_set_version`.
fn setting_of(report: &ServiceReport) -> Option<u32> {
    report.max_by_order.map_or(report.max_set_version, |max| Some(max).filter(|max| *max < u32::MAX))
}

impl Service {
    /// Decides which maximum this member reports, and tells the other threads why the version is held.
    pub(super) fn watch_hold(&mut self, cx: &Context, now: Instant) {
        let shared = &cx.state.service;
        let Some(own) = shared.traits.get().map(|traits| traits.version) else { return };
        let settings = &mut self.hold.settings;
        settings.retain(|member, _| cx.members.contains(*member));
        for (member, heard) in &self.heard {
            match setting_of(&heard.report) {
                Some(max) => settings.insert(*member, max),
                None => settings.remove(member),
            };
        }
        *shared.max_set_version_of_others.lock() = settings.values().copied().min();

        let applied = shared.applied.lock();
        let (version, joined_at) = (applied.rules.version, applied.joined_at);
        drop(applied);
        let lowest = self.lowest_version(cx, own);
        let hold = &mut self.hold;
        if hold.founding == Founding::InProgress && (version > 0 || lowest.is_ok_and(|lowest| lowest == 0)) {
            hold.founding = Founding::Over;
        }
        hold.order_expires_at.take_if(|at| *at <= now);
        let is_ordering = hold.order_expires_at.is_some() || hold.founding == Founding::InProgress;
        hold.own_order = (is_ordering && own > version).then_some(own);

        let reports = || self.reports_of_others(cx);
        let order = reports().filter_map(|report| report.ordered_version).chain(self.hold.own_order).max();
        let checks = shared.checks();
        let until_order = checks.awaits_order.then(|| order.map_or(version, |order| order.max(version)));
        // A member that is behind does not know the version of the set, and must let its writes wait.
        let is_current = joined_at.is_some_and(|joined| cx.state.progress.finished() >= joined)
            && reports().filter_map(|report| report.state.as_ref()).all(|state| state.set_version <= version);
        let needs_order = checks.awaits_order || reports().any(|report| report.max_by_order.is_some());
        let is_pending = own > version && needs_order && order.is_none() && is_current;
        self.hold.maximum = checks.max_set_version.into_iter().chain(until_order).min();
        shared.is_upgrade_pending.store(is_pending, Ordering::Relaxed);

        let is_held = shared.is_version_held();
        cx.files.note_held_version(is_held);
        self.alert_about_long_hold(is_held, now);
    }

    /// The lowest version of any member, or a member that has sent no report.
    fn lowest_version(&self, cx: &Context, own: u32) -> Result<u32, MemberId> {
        others(cx).try_fold(own, |lowest, id| Ok(lowest.min(self.report_of(id).ok_or(id)?.version)))
    }

    fn alert_about_long_hold(&mut self, is_held: bool, now: Instant) {
        let alert_at = self.hold.alert_at.take().unwrap_or(now + ALERT_INTERVAL);
        let is_due = is_held && now >= alert_at;
        if is_due {
            tracing::warn!(
                alert = true,
                see = "docs/RECOVERY.md#an-upgrade-is-not-finished",
                "an upgrade of the service has been unfinished for a day. Meanwhile the logs grow, and the archive \
                 gets no new base: run `rsl finish-upgrade`, or go back to the earlier build"
            );
        }
        self.hold.alert_at = is_held.then_some(if is_due { now + ALERT_INTERVAL } else { alert_at });
    }

    /// Starts or renews the order to raise the set to the version of this build.
    pub(super) fn finish_upgrade(&mut self, cx: &Context, now: Instant) -> Result<(), String> {
        let shared = &cx.state.service;
        let own = shared.traits.get().map_or(0, |traits| traits.version);
        if own <= shared.applied.lock().rules.version {
            return Ok(());
        }
        if let Some(max) = shared.max_set_version().filter(|max| *max < own) {
            return Err(format!("a member has the setting max_set_version = {max}"));
        }
        if let Some(lowest) =
            self.reports_of_others(cx).map(|report| report.version).find(|other| *other < own)
        {
            return Err(format!("a member still has version {lowest}, and not {own}"));
        }
        self.hold.order_expires_at = Some(now + ORDER_LIFETIME);
        Ok(())
    }

    pub(super) fn check_hold(&self, cx: &Context) {
        assert!(cx.are_members(self.hold.settings.keys()), "a maximum ends with its member");
    }
}
