//! Which digest goes into the log, and whether this member has reproduced one [V7-58].

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Service;
use crate::engine::Consensus;
use crate::node::context::Context;
use crate::node::peers::Peers;
use crate::shared::{AgreedDigest, Applied, MIN_DIGEST_PAUSE};
use crate::types::{Decree, Instant, MemberId};

/// A member that has had no primary for this long saves its first checkpoint without waiting for an agreed digest.
const FIRST_AGREEMENT_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether the state that this run has loaded and replayed is the one that the set has agreed on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Confirmation {
    /// The member is still catching up.
    #[default]
    Early,
    /// The member needs an agreed digest that covers the commands up to this decree.
    Awaits(Decree),
    Given,
}

/// The digest on which the voters agree, and the lowest version that has it. `voters` has the version and the digest of each voter, if
/// known. A newer build can only support a digest, so it never outvotes an older build.
fn agree(voters: &[(Option<u32>, Option<u64>)]) -> Option<(u64, u32)> {
    let lowest =
        voters.iter().filter(|(_, digest)| digest.is_some()).filter_map(|(version, _)| *version).min()?;
    let has_majority = |candidate: &u64| {
        let agreeing = voters.iter().filter(|(_, digest)| *digest == Some(*candidate)).count();
        let others =
            voters.iter().filter(|(version, digest)| *digest != Some(*candidate) && *version <= Some(lowest));
        agreeing > others.count()
    };
    let candidates = voters.iter().filter(|(version, _)| *version == Some(lowest));
    candidates.filter_map(|(_, digest)| *digest).find(has_majority).map(|digest| (digest, lowest))
}

/// Whether this member's build has a higher version than the set.
fn is_newer(cx: &Context<impl Consensus>, applied: &Applied) -> bool {
    Some(applied.rules.version) < cx.state.service.traits.get().map(|traits| traits.version)
}

impl Service {
    /// The newest digest that the voters agree on, unless the log has it.
    pub(super) fn unrecorded_digest(&self, cx: &Context<impl Consensus>) -> Option<AgreedDigest> {
        let (shared, own) = (&cx.state.service, cx.settings.engine.member);
        let (version, applied) = (shared.traits.get()?.version, shared.applied.lock());
        let own_digests = Vec::from_iter(applied.digests.iter().copied());
        let mut known = BTreeMap::new();
        for member in &self.present {
            known.extend(self.report_of(*member).map(|report| (*member, (report.version, &*report.digests))));
        }
        known.insert(own, (version, &own_digests));
        let agreed_at = |decree: Decree| {
            let word = |id| {
                let (version, digests) = known.get(&id).copied().unzip();
                (version, digests.and_then(|all| Some(all.iter().find(|(at, _)| *at == decree)?.1)))
            };
            let voters = cx.members.nodes.iter().filter(|node| node.is_voting());
            let (digest, version) = agree(&Vec::from_iter(voters.map(|node| word(node.id))))?;
            Some(AgreedDigest { decree, digest, version })
        };
        let newest = own_digests.iter().rev().find_map(|(decree, _)| agreed_at(*decree))?;
        newest.replaces(applied.agreement.newest).then_some(newest)
    }

    /// The decree after which this member wants another digest, even in an idle set. A restart can check a checkpoint only against a later
    /// digest. A member that has left a digest out needs another one to be confirmed, and asks for it once it has the time.
    pub(super) fn wanted_digest(&self, cx: &Context<impl Consensus>, applied: &Applied) -> Option<Decree> {
        cx.state.service.reproduced(applied)?;
        // An upgrade waits for this member's confirmation, and under load the digest for its start has come too early for that.
        let unconfirmed = match self.confirmation {
            Confirmation::Awaits(needed) if self.is_unconfirmed && is_newer(cx, applied) => {
                Some(needed).filter(|needed| applied.checked_at < applied.changed_at.min(*needed))
            }
            Confirmation::Early | Confirmation::Awaits(_) | Confirmation::Given => None,
        };
        let missing = applied.left_out.max(unconfirmed).filter(|_| self.rest.has_lasted(MIN_DIGEST_PAUSE));
        let saved = cx.files.current_checkpoint().filter(|_| !cx.state.stored.is_on());
        saved.max(applied.to_cover).max(missing)
    }

    /// Checks whether an agreed digest has confirmed the state that the member has loaded and replayed, and whether one is possible.
    pub(super) fn watch_confirmation(
        &mut self,
        cx: &Context<impl Consensus>,
        peers: Peers<'_>,
        now: Instant,
    ) {
        let shared = &cx.state.service;
        let (reproduced, changed_at) = {
            let applied = shared.applied.lock();
            (shared.reproduced(&applied), applied.changed_at)
        };
        let progress = &cx.state.progress;
        let is_served = cx.core.unready(now).is_none();
        self.served_at = self.served_at.filter(|_| !is_served).or(Some(now));
        if self.confirmation == Confirmation::Early && is_served {
            self.confirmation = Confirmation::Awaits(cx.core.accepted());
        }
        let is_given = match self.confirmation {
            Confirmation::Early => false,
            Confirmation::Awaits(needed) => {
                progress.finished() >= needed && reproduced >= Some(needed.min(changed_at))
            }
            Confirmation::Given => true,
        };
        if is_given {
            self.confirmation = Confirmation::Given;
        }
        // With a member of an earlier release, or a build without digests, the set may never agree on a digest.
        let gives_none = |member: &MemberId| {
            peers.links.is_earlier_release(*member)
                || self.report_of(*member).is_some_and(|report| report.reproduced.is_none())
        };
        // The set cannot agree either while its new members need a first checkpoint to form a majority.
        let is_first_needed = cx.files.current_checkpoint().is_none()
            && cx.state.configuration.lock().number > 1
            && self.served_at.is_some_and(|at| now.since(at) >= FIRST_AGREEMENT_TIMEOUT);
        let cannot_agree = is_first_needed || self.connected.iter().any(gives_none);
        shared.cannot_agree.store(cannot_agree, Ordering::Relaxed);
        self.is_unconfirmed = !is_given && reproduced.is_some() && !cannot_agree && !cx.state.stored.is_on();
    }

    /// Why a rolling upgrade must not continue with the next member.
    pub(crate) fn awaited_confirmation(&self, cx: &Context<impl Consensus>) -> Option<String> {
        (self.is_unconfirmed && is_newer(cx, &cx.state.service.applied.lock())).then(|| {
            "its build is newer than the set, and has yet to reproduce an agreed digest of the state \
             (see docs/RECOVERY.md#a-build-reads-the-history-differently)"
                .to_owned()
        })
    }

    /// Records whether the proof of a checkpoint has failed at all other present members, so that a waiting caller can give up.
    pub(super) fn note_failed_proofs(&self, cx: &Context<impl Consensus>) {
        let reports = self.present.iter().filter_map(|member| Some((member, self.report_of(*member)?)));
        let failures: Option<Vec<_>> =
            reports.map(|(member, report)| Some((member, report.failed_proof.as_ref()?))).collect();
        let first = failures.and_then(|failures| failures.first().copied());
        *cx.state.service.failed_proof_of_others.lock() =
            first.map(|(member, why)| format!("at member {member}, {}", String::from_utf8_lossy(why)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [V7-58]
    #[test]
    fn a_newer_build_never_outvotes_an_older_one() {
        let (silent, has) = ((None, None), |version, digest| (Some(version), Some(digest)));
        for (voters, agreed) in [
            (&[has(1, 7)][..], Some((7, 1))),
            (&[has(1, 7), has(1, 7), silent], Some((7, 1))),
            (&[has(1, 7), has(1, 8), silent], None),
            (&[has(1, 7), silent, silent], None),
            (&[has(1, 7), has(2, 8), has(2, 8)], Some((7, 1))),
            (&[has(1, 7), has(2, 7), silent], Some((7, 1))),
            (&[has(1, 7), has(2, 8), silent], None),
            (&[has(1, 7), has(1, 8), has(2, 8)], Some((8, 1))),
            (&[(Some(1), None), has(2, 8), has(2, 8)], Some((8, 2))),
        ] {
            assert_eq!(agree(voters), agreed, "{voters:?}");
        }
    }
}
