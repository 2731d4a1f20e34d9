//! The requests that the library itself submits at the primary: for digests and their record, for a higher version of the set, and for a reset of its
//! time [V7-49] [V7-51] [V7-53].

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::engine::Consensus;
use crate::node::ReplicaNode;
use crate::replicated::{Kind, Time};
use crate::shared::{AgreedDigest, Cookie, Grouping};
use crate::types::{Decree, Instant, MemberId};
use crate::wire::Announcement;

/// The shortest pause between two digests. It grows so that they take a hundredth of the time at most.
const CHECK_PAUSE: Duration = Duration::from_secs(2);
const CHECK_SHARE: u32 = 100;
/// The pause before a version or an agreed digest is submitted again. The request may have been lost.
const REPEAT_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Leading {
    /// The version that all members have, if the set has a lower one.
    higher_version: Option<u32>,
    version_at: Instant,
    /// The agreed digest that all members have to reproduce before that.
    to_reproduce: Option<Decree>,
    /// The digest that the log lacks, and the one that was submitted last, with the time.
    unrecorded: Option<AgreedDigest>,
    submitted: (AgreedDigest, Instant),
    /// The state has changed since the last digests.
    is_unchecked: bool,
    /// A member has loaded its state since then.
    has_new_process: bool,
    check_at: Instant,
    /// The decree after which a member waits for a digest, and the last such decree for which one was demanded.
    awaited_after: Option<Decree>,
    demanded_after: Option<Decree>,
}

impl Leading {
    pub(super) fn note_new_process(&mut self, now: Instant) {
        (self.has_new_process, self.to_reproduce) = (true, None);
        self.check_at = self.check_at.min(now + CHECK_PAUSE);
    }
}

impl<C: Consensus> ReplicaNode<C> {
    fn others(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.summaries
            .members
            .nodes
            .iter()
            .map(|node| node.id)
            .filter(|member| *member != self.settings.engine.member)
    }

    /// Says whether the members can read idempotency keys. One that is down counts with the release that it had last [V7-62].
    pub(super) fn watch_releases(&self) {
        let has_keys = || self.others().map(|member| self.has_feature(member, Announcement::KEYS));
        let all_have = !self.summaries.members.nodes.is_empty() && has_keys().all(|has| has == Some(true));
        self.state.service.knows_keys.store(all_have, Ordering::Release);
        self.state.service.lacks_keys.store(has_keys().any(|has| has == Some(false)), Ordering::Release);
    }

    pub(super) fn watch_versions(&mut self) {
        let (shared, service) = (&self.state.service, &self.service);
        let Some(traits) = shared.traits.get() else { return };
        let version_of = |member| match service.report_of(member) {
            Some(report) => Some(report.version),
            None => {
                (service.connected.contains(&member) && self.links.is_earlier_release(member)).then_some(0)
            }
        };
        let of_others = self.others().filter_map(version_of).min();
        *shared.lowest_version.lock() = of_others;
        let lowest = of_others.unwrap_or(u32::MAX).min(traits.version);
        // A silent member may have any version.
        let are_all_known = self.others().all(|member| version_of(member).is_some())
            && !self.summaries.members.nodes.is_empty();
        // The oldest releases end at a request that has no command.
        let are_all_able = !service.connected.iter().any(|member| self.links.is_earlier_release(*member));
        let unrecorded =
            (are_all_able && self.state.admission.is_open()).then(|| self.unrecorded_digest()).flatten();
        let applied = shared.applied.lock();
        let reports = || self.others().filter_map(|member| service.report_of(member));
        let to_reproduce = (are_all_known && lowest > applied.rules.version).then(|| {
            service
                .leading
                .to_reproduce
                .unwrap_or(applied.agreement.newest.decree.max(applied.agreement.expected.decree))
        });
        let reproduced =
            reports().filter_map(|report| report.reproduced).chain(shared.reproduced(&applied)).min();
        let is_reproduced = reproduced.is_none() || reproduced >= to_reproduce;
        let after = reports()
            .filter_map(|report| report.wants_digest_after)
            .chain(self.wanted_digest(&applied))
            .max()
            .filter(|at| *at >= applied.checked_at.max(Decree(1)));
        let is_wanted = applied.is_unchecked || !is_reproduced || after.is_some();
        let leading = &mut self.service.leading;
        leading.awaited_after = after;
        (leading.to_reproduce, leading.unrecorded) = (to_reproduce, unrecorded);
        leading.higher_version = (to_reproduce.is_some() && is_reproduced).then_some(lowest);
        leading.is_unchecked = traits.has_digest && are_all_able && (is_wanted || leading.has_new_process);
    }

    /// It runs in every turn, so that a new primary raises the version at once.
    pub(super) fn submit_own_requests(&mut self, now: Instant) {
        if let Some(version) = self.service.leading.higher_version
            && now >= self.service.leading.version_at
            && self.submit_own(Kind::Version(version), None).is_ok()
        {
            (self.service.leading.higher_version, self.service.leading.version_at) =
                (None, now + REPEAT_PAUSE);
        }
        let (last, again_at) = self.service.leading.submitted;
        if let Some(agreed) = self.service.leading.unrecorded.take()
            && (agreed != last || now >= again_at)
            && self.submit_own(Kind::Agreed(agreed), None).is_ok()
        {
            self.service.leading.submitted = (agreed, now + REPEAT_PAUSE);
        }
        let is_demanded = self.service.leading.awaited_after > self.service.leading.demanded_after;
        if self.service.leading.is_unchecked
            && (is_demanded || now >= self.service.leading.check_at)
            && self.submit_own(Kind::Check { is_demanded }, None).is_ok()
        {
            let (leading, took) = (&mut self.service.leading, self.state.service.applied.lock().digest_took);
            (leading.is_unchecked, leading.has_new_process) = (false, false);
            leading.demanded_after = leading.demanded_after.max(leading.awaited_after);
            leading.check_at = now + CHECK_PAUSE.max(took * CHECK_SHARE);
        }
    }

    fn submit_own(&self, kind: Kind, time: Option<Time>) -> Result<(), crate::Refused> {
        if !self.state.admission.is_open() {
            return Err(crate::Refused::NotPrimary);
        }
        self.state.admission.submit(kind.bare(time), Cookie::NONE, Grouping::Batched)
    }

    pub(super) fn demand_check(&self) -> Result<(), String> {
        if !self.state.service.traits.get().is_some_and(|traits| traits.has_digest) {
            return Err("its application offers no digest".to_owned());
        } else if let Some(member) =
            self.service.connected.iter().find(|member| self.links.is_earlier_release(**member))
        {
            return Err(format!("member {member} runs an earlier release, which takes no digests"));
        }
        self.submit_own(Kind::Check { is_demanded: true }, None).map_err(|why| why.to_string())
    }

    pub(super) fn reset_time(&self, now: Instant) -> Result<(), String> {
        let shared = &self.state.service;
        if !shared.has_time() {
            return Err("its application keeps no time".to_owned());
        } else if let Some(member) = self.others().find(|member| self.service.report_of(*member).is_none()) {
            return Err(format!(
                "member {member} is silent or runs an earlier release, which would end at this request"
            ));
        }
        let time = shared.time(self.service.clock.shows(now), now).ok_or("too few clocks are known")?;
        tracing::warn!(
            from = shared.applied.lock().time.0,
            to = time.0,
            "an operator resets the time of the set, in microseconds"
        );
        self.submit_own(Kind::ResetTime, Some(time)).map_err(|why| why.to_string())
    }
}
