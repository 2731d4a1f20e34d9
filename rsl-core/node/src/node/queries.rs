//! What other threads ask the loop of a node.

use std::net::SocketAddrV4;
use std::time::Duration;

use super::{ReplicaNode, Sources};
use crate::engine::{Absence, Consensus, Event, PeerLink, Probe, Role, Wait};
use crate::format::{Repair, Subject};
use crate::types::{Instant, MemberId, MemberSet, Node};
use crate::wire::Message;

impl<C: Consensus> ReplicaNode<C> {
    /// The engine, for its status.
    pub const fn core(&self) -> &C {
        &self.core
    }

    /// Whether records are on their way to the disk.
    pub fn is_writing(&self) -> bool {
        self.appends.are_pending() || self.marks.are_unwritten()
    }

    /// Whether answers may be waiting for a small file to be written.
    pub const fn holds_messages(&self) -> bool {
        self.marks.are_unwritten()
    }

    /// Whether a turn would read the sockets.
    pub const fn takes_messages(&self) -> bool {
        !self.is_persisting
    }

    /// Why the set cannot count on this replica at present: to vote, and to lead within an election delay.
    pub fn unready(&self, now: Instant) -> Option<String> {
        let (lately, progress) = (self.absences.lately(), &self.state.progress);
        let own = self.difference().or_else(|| self.presence.problem()).or_else(|| self.awaited_repair());
        let own = own.or_else(|| self.awaited_identity());
        let own = own.or_else(|| self.core.unready(now).map(|why| why.to_string()));
        own.or_else(|| self.awaited_confirmation()).or_else(|| {
            let lags = self.lag.exceeds(lately, now, progress.finished());
            lags.then(|| {
                format!(
                    "its execution lags: {} committed log entries wait for the application \
                     (see docs/RECOVERY.md#the-application-is-slow-or-hangs)",
                    progress.pending()
                )
            })
        })
    }

    /// Why a directory without an identity takes nothing from a set that has one [V7-45].
    fn awaited_identity(&self) -> Option<String> {
        let (member, _) =
            self.identity.as_ref()?.machine.doubts().filter(|_| self.core.role() != Role::Inactive)?;
        let has_other_list = self.core.waits_for() == Some(Wait::OtherMembers);
        (!has_other_list).then(|| {
            format!(
                "its directory has no identity, and takes that of member {member} only when more than half of the other members have it \
                 (see docs/RECOVERY.md#a-replica-waits-for-its-identity; as a last resort, `rsl vouch DIR` lets it take that identity)"
            )
        })
    }

    /// In what this replica knows to differ from other members, unless a majority agrees with it [V7-47].
    pub fn difference(&self) -> Option<String> {
        self.summaries.findings.iter().find(|finding| finding.is_unready()).map(ToString::to_string)
    }

    /// Whether it has executed other requests than another member, and no majority agrees with it.
    pub fn has_other_history(&self) -> bool {
        self.summaries
            .findings
            .iter()
            .any(|finding| finding.subject == Subject::Requests && finding.is_unready())
    }

    /// Whether files are missing that a restart needs.
    pub const fn has_lost_files(&self) -> bool {
        self.presence.has_lost()
    }

    /// For how long the oldest chosen decree has waited for the end of its execution.
    pub fn execution_lag(&self, now: Instant) -> Duration {
        self.lag.waited(now, self.state.progress.finished())
    }

    /// The learn ports to ask for a state on disk in the next round.
    pub fn state_sources(&mut self, mut links: Vec<PeerLink>) -> Vec<SocketAddrV4> {
        // An earlier release gives its state to anybody, and the address of a silent member may belong to another set by now.
        links.retain(|link| {
            self.identity.as_ref().is_none_or(|identity| identity.machine.is_of_this_set(link.member))
        });
        if let Some(Repair::TakeState(source)) = self.state.service.repairs.lock().pending
            && self.summaries.members.contains(source)
        {
            links.retain(|link| link.member == source);
            return self.learn_ports(links);
        }
        let peers = self.learn_ports(links);
        peers.iter().copied().chain(self.inviters.take().filter(|port| !peers.contains(port))).collect()
    }

    /// Those of the peers of this set with a known address. The primary comes last, because it has the most to do.
    fn learn_ports(&self, mut links: Vec<PeerLink>) -> Vec<SocketAddrV4> {
        let is_known =
            |member| self.identity.as_ref().is_none_or(|identity| identity.machine.is_known(member));
        links.retain(|link| !link.ip.is_unspecified() && is_known(link.member));
        let primary = self.core.promised().member;
        links.sort_by_key(|link| link.member == primary);
        links.iter().map(|link| SocketAddrV4::new(link.ip, link.learn_port)).collect()
    }

    /// The peers from which the application can have a checkpoint copied.
    pub fn checkpoint_sources(&self, links: Vec<PeerLink>) -> Sources {
        let status = self.core.status();
        Sources {
            // The checkpoint of another member's state on disk points to that member's disk.
            peers: if self.state.stored.is_on() { Vec::new() } else { self.learn_ports(links) },
            own: self.settings.engine.member,
            version: status.version,
            promised: status.promised,
            at_least: status.log_range.checkpointed_decree,
            fingerprint: self.state.fingerprint(),
        }
    }

    /// Takes the answers of the members of the next change. Returns those that would not participate.
    pub fn introduce(&mut self, members: &MemberSet, probes: &[Probe]) -> Vec<(MemberId, Absence)> {
        let own = *self.state.set_identity.lock();
        let features = |node: &Node| Some((node.id, self.identity.as_ref()?.features_of(node.id)?));
        *self.state.features.lock() = members.nodes.iter().filter_map(features).collect();
        for (member, probe) in probes {
            match probe {
                // A member of another set may have taken the address.
                Some((_, Some(word))) if word.claim.settled.is_some_and(|set| Some(set) != own) => {}
                Some((answer, _)) if answer.header.member == *member => {
                    self.events.push(Event::Newcomer(Box::new(*answer)))
                }
                _ => {
                    tracing::warn!(%member, "a member of the new set does not answer: if its directory is new, it votes only when a majority serves without it, or all other members have answered it")
                }
            }
        }
        let mut absent = self.core.absent_from(members, probes);
        // The application is notified of a checkpoint before the engine is, and may add a member at once.
        absent.retain(|(_, why)| *why != Absence::NoCheckpoint || self.files.checkpoints().saved == 0);
        absent
    }

    /// What the new directories among those members have to be told before the change. `None`: ask again after the next turn.
    pub fn introductions(&self) -> Option<Vec<(MemberId, Message)>> {
        let has_answers = self.events.iter().any(|event| matches!(event, Event::Newcomer(_)));
        self.core.introductions().filter(|_| !has_answers)
    }
}
