//! Changes of the members. The primary first asks the proposed members for their status: to tell the added ones that it knew their
//! directories [HARD-395], and to refuse a change that would stop the set.

use std::net::{IpAddr, SocketAddrV4};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use super::handle::Replica;
use super::names::{addresses, reaches};
use crate::engine::{Absence, Engine, Probe};
use crate::net::address::real_ip;
use crate::net::learn::{LearnTimeouts, status_with};
use crate::net::tls::Tls;
use crate::replica::shared::{Cookie, LoopMessage, Refused, Shared};
use crate::settings::without_stand_ins;
use crate::types::{Ballot, MemberId, MemberSet, MemberSetError, Node, ProtocolVersion};
use crate::wire::admin::Edit;
use crate::wire::{Announcement, StatusResponse};

/// The change does not wait longer. A member that is not known then needs an answer from all others before it votes.
const PATIENCE: Duration = Duration::from_secs(1);

/// The number of a configuration, and the ballot of a primary in it.
pub(super) type Term = (u32, Ballot);

/// What has to hold for a change of the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Check {
    /// Nothing: the change is forced.
    Nothing,
    /// A majority of the new voting members takes part at present.
    Majority,
    /// So does each member that is added or gets its vote.
    Newcomers,
}

/// Why a change of the members was not proposed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeRefused {
    /// The replica takes no change.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The set cannot be used.
    #[error(transparent)]
    Members(#[from] MemberSetError),
    /// The member to add is one already, or the one to change is none.
    #[error("{0}")]
    Edit(String),
    /// These members would not take part, and the others are no majority.
    #[error("the new set would have no majority: {}", absences(.0))]
    NoMajority(Vec<(MemberId, Absence)>),
    /// These new members would not take part.
    #[error("{}", absences(.0))]
    Newcomers(Vec<(MemberId, Absence)>),
    /// A member lacks a feature that the set uses.
    #[error("member {0} runs the legacy library or an earlier release, which does not know {1}")]
    EarlierRelease(MemberId, &'static str),
    /// A member does not answer, and would count a non-voting member if it were a legacy replica or an earlier release.
    #[error(
        "member {0} does not answer: start or remove it first, because it may not know non-voting members"
    )]
    UnknownRelease(MemberId),
    /// A new member has this address, and the primary uses only the other of IPv4 and IPv6.
    #[error(
        "member {0} is at {1}, but the primary listens in the other address family; for IPv4 and IPv6, set listen to ::"
    )]
    OtherFamily(MemberId, IpAddr),
}

fn absences(absent: &[(MemberId, Absence)]) -> String {
    absent.iter().map(|(member, why)| format!("member {member} {why}")).collect::<Vec<_>>().join("; ")
}

impl Replica {
    /// Proposes another member set [API-90..92]. After `Ok`, exactly one `notify_configuration_changed` or
    /// `abort_change_configuration` returns the cookie.
    ///
    /// A call that adds members first asks them, and the connected ones that stay, for their status, and waits up to a second for
    /// them. One that answers votes as soon as it has caught up. Any other one needs an answer from all members first [HARD-395].
    ///
    /// # Errors
    /// `InvalidParameter` for the reasons of [`propose_members`](Self::propose_members), which the log names; `NotPrimary`, or
    /// `ShuttingDown`. The setting [`check_changes`](crate::replica::Setup::check_changes) says whether a majority is demanded.
    pub fn change_configuration(&self, members: MemberSet, cookie: Cookie) -> Result<(), Refused> {
        let check = if self.shared().config.check_changes { Check::Majority } else { Check::Nothing };
        self.propose_members(members, cookie, check).map_err(|why| match why {
            ChangeRefused::Refused(refused) => refused,
            why => {
                self.shared().span.in_scope(|| tracing::warn!(error = %why, "configuration change refused"));
                Refused::InvalidParameter
            }
        })
    }

    /// Like [`change_configuration`](Self::change_configuration), with a check of the caller's choice and the reason of a refusal.
    ///
    /// # Errors
    /// When the set cannot be used, the version is below 3 [HARD-568], a member does not know several votes in flight or
    /// non-voting members although the set has them, the check fails, or this replica is not primary. With non-voting members,
    /// `NotPrimary` also means that an earlier change has not been executed yet.
    pub fn propose_members(
        &self,
        members: MemberSet,
        cookie: Cookie,
        check: Check,
    ) -> Result<(), ChangeRefused> {
        self.propose_after(self.configuration(), members, cookie, check)
    }

    /// Proposes one change of the present members. Returns the number of their configuration, and the new set.
    pub(crate) fn propose_edit(
        &self,
        edit: &Edit,
        cookie: Cookie,
        check: Check,
    ) -> Result<(u32, MemberSet), ChangeRefused> {
        if !self.is_primary() {
            return Err(Refused::NotPrimary.into());
        }
        let present = self.configuration();
        let (number, members) = (present.0, edited(&present.1, edit).map_err(ChangeRefused::Edit)?);
        self.propose_after(present, members.clone(), cookie, check).map(|()| (number, members))
    }

    fn propose_after(
        &self,
        (number, present): (u32, Arc<MemberSet>),
        members: MemberSet,
        cookie: Cookie,
        check: Check,
    ) -> Result<(), ChangeRefused> {
        let shared = self.run();
        let _span = shared.span.enter();
        let version = shared.progress.version();
        members.verify(version)?;
        if !version.has_configuration() {
            return Err(Refused::InvalidParameter.into());
        }
        let members = without_stand_ins(members);
        if self.is_primary() {
            let own = shared.config.local_ip(&shared.node);
            for node in
                members.nodes.iter().filter(|node| check > Check::Nothing && !present.contains(node.id))
            {
                if let Some(ip) = literal_address(node).filter(|ip| !reaches(own, *ip)) {
                    return Err(ChangeRefused::OtherFamily(node.id, ip));
                }
            }
            let probes = self.probe(&present, &members, check, &shared);
            self.check_releases(&members, &probes)?;
            let unknown = of_unknown_release(&present, &members, &probes).filter(|_| check > Check::Nothing);
            let proposed = Arc::new(members.clone());
            // The loop cannot ask itself, from the handler of a log line.
            let absent = self.ask(|done| LoopMessage::Introduce(proposed, probes, done)).unwrap_or_default();
            if self.configuration().0 != number {
                // The caller has made its list from members that another change has replaced meanwhile.
                return Err(Refused::NotPrimary.into());
            }
            let has_state = |id| present.contains(id) && absent.iter().all(|(member, _)| *member != id);
            let is_kept = members.nodes.iter().any(|node| node.is_voting() && has_state(node.id));
            judge(&present, &members, absent, check)?;
            if shared.stored.is_on() && !is_kept {
                // Members that leave serve no copy, and a checkpoint has none of the state.
                let why = "no new voter has the state: add a member first, and remove the last old one when that has caught up";
                return Err(ChangeRefused::Edit(why.to_owned()));
            }
            if let Some(member) = unknown {
                return Err(ChangeRefused::UnknownRelease(member));
            }
        }
        let is_guarded = has_non_voting(&present) || has_non_voting(&members);
        self.in_turn(number, is_guarded, || shared.admission.change(Arc::new(members), version, cookie))?;
        shared.mailbox.wake();
        Ok(())
    }

    /// Submits a change of configuration `number`, unless an earlier one with non-voting members may still be executed. A sole
    /// voter stays primary across a change and keeps its queue, so the later change would undo the earlier one. Sets without
    /// non-voting members queue their changes as legacy does.
    fn in_turn(
        &self,
        number: u32,
        is_guarded: bool,
        submit: impl FnOnce() -> Result<(), Refused>,
    ) -> Result<(), Refused> {
        let follows_one = |last: Option<Term>| last.is_some_and(|(earlier, _)| earlier >= number);
        let is_watched = is_guarded || follows_one(*self.last_change.lock());
        // The loop is asked without the lock, because the handler of one of its log lines may come here too.
        let term = is_watched.then(|| self.status()).flatten().map(|now| (now.configuration, now.promised));
        let mut last = self.last_change.lock();
        // A change that was not chosen has ended with its term.
        let is_next = term.is_some_and(|term| term.0 == number && *last < Some(term));
        if (is_guarded || follows_one(*last)) && !is_next {
            return Err(Refused::NotPrimary);
        }
        submit()?;
        if is_guarded {
            *last = term;
        }
        Ok(())
    }

    /// Asks the proposed members at once, as far as the change needs that.
    fn probe(&self, present: &MemberSet, members: &MemberSet, check: Check, shared: &Shared) -> Vec<Probe> {
        let is_new = |node: &Node| !present.contains(node.id);
        let asks_all = check > Check::Nothing || has_non_voting(members);
        if !asks_all && !members.nodes.iter().any(is_new) {
            return Vec::new();
        }
        // A member that stays may not have its right to vote yet, and the added ones cannot tell it what they never knew.
        let peers = self.replicas_information();
        let is_connected = |node: &Node| peers.iter().any(|peer| peer.member == node.id && peer.connected);
        let is_asked = |node: &&Node| match present.get(node.id) {
            Some(known) if node.id == shared.node.id => asks_all && known != *node,
            Some(_) => asks_all || is_connected(node),
            None => true,
        };
        let asked: Vec<&Node> = members.nodes.iter().filter(is_asked).collect();
        let until = Instant::now() + PATIENCE;
        let (sender, receiver) = mpsc::channel();
        for node in &asked {
            // The application has resolved the members that stay.
            let stays = present.get(node.id).is_some_and(|known| known.voting(true) == node.voting(true));
            let resolved = shared.resolved.lock().get(&node.id).filter(|_| stays).cloned();
            let (node, sender, tls) =
                (resolved.unwrap_or_else(|| Node::clone(node)), sender.clone(), shared.tls.clone());
            let (version, span) = (shared.progress.version(), shared.span.clone());
            // A look-up of a name has no timeout, so the thread is not joined. The receiver may be gone by then.
            let own = shared.config.local_ip(&shared.node);
            let body = move || {
                // An answer in the other address family would not show that packets arrive.
                let is_reached =
                    |server: &SocketAddrV4| !node.ip.is_unspecified() || reaches(own, real_ip(*server.ip()));
                let answer = span
                    .in_scope(|| ask_at(node.id, learn_addresses(&node).filter(is_reached), version, &tls));
                let _ = sender.send((node.id, answer));
            };
            let thread = std::thread::Builder::new().name("rsl newcomer".to_owned());
            if let Err(error) = shared.runtime.0.threads.start(thread, body) {
                tracing::warn!(%error, "cannot create a thread to ask a member");
            }
        }
        drop(sender);
        let answer = || receiver.recv_timeout(until.saturating_duration_since(Instant::now())).ok();
        let mut answers: std::collections::BTreeMap<_, _> = std::iter::from_fn(answer).collect();
        asked.iter().map(|node| (node.id, answers.remove(&node.id).flatten())).collect()
    }

    /// Refuses a member that could not read the logs of the set, or would count the wrong members.
    fn check_releases(&self, members: &MemberSet, probes: &[Probe]) -> Result<(), ChangeRefused> {
        let needed = [
            (self.is_pipelining(), Announcement::LINKS, "several votes in flight"),
            (has_non_voting(members), Announcement::OPERATIONS, "non-voting members"),
        ];
        for (member, probe) in probes {
            let Some((_, announcement)) = probe else { continue };
            let features = announcement.map_or(0, |announcement| announcement.features);
            if let Some((.., what)) =
                needed.iter().find(|(is_used, feature, _)| *is_used && features & feature == 0)
            {
                return Err(ChangeRefused::EarlierRelease(*member, what));
            }
        }
        Ok(())
    }
}

fn has_non_voting(members: &MemberSet) -> bool {
    members.nodes.iter().any(|node| !node.is_voting())
}

/// A silent member that may not know the non-voting members of the new set. Those of a set that has one have been asked before.
fn of_unknown_release(present: &MemberSet, members: &MemberSet, probes: &[Probe]) -> Option<MemberId> {
    let is_known = |member: MemberId| has_non_voting(present) && present.contains(member);
    let silent = probes.iter().find(|(member, answer)| answer.is_none() && !is_known(*member));
    silent.filter(|_| has_non_voting(members)).map(|(member, _)| *member)
}

/// Applies the check to the members that would not take part.
fn judge(
    present: &MemberSet,
    members: &MemberSet,
    mut absent: Vec<(MemberId, Absence)>,
    check: Check,
) -> Result<(), ChangeRefused> {
    if !members.has_majority(|id| absent.iter().all(|(member, _)| *member != id)) {
        if check > Check::Nothing {
            return Err(ChangeRefused::NoMajority(absent));
        }
        tracing::warn!(
            absent = absences(&absent),
            "the set stops after this change until a majority of the new members runs; the setting check_changes refuses such changes"
        );
    }
    let votes = |set: &MemberSet, member| set.get(member).map(Node::is_voting);
    absent.retain(|(member, _)| votes(members, *member) > votes(present, *member));
    if check == Check::Newcomers && !absent.is_empty() {
        Err(ChangeRefused::Newcomers(absent))
    } else {
        Ok(())
    }
}

/// The members after one change. The cookie is the application's, and stays.
pub(crate) fn edited(present: &MemberSet, edit: &Edit) -> Result<MemberSet, String> {
    let mut members = present.clone();
    let place = |id: MemberId| {
        present.nodes.iter().position(|node| node.id == id).ok_or_else(|| {
            let ids: Vec<String> = present.nodes.iter().map(|node| node.id.to_string()).collect();
            format!("there is no member {id}: the members are {}", ids.join(", "))
        })
    };
    match edit {
        Edit::Add(node) if present.contains(node.id) => {
            return Err(format!("there is a member {} already", node.id));
        }
        Edit::Add(node) => members.nodes.push(node.clone()),
        Edit::Promote(id) => members.nodes[place(*id)?] = present.nodes[place(*id)?].voting(true),
        Edit::Remove(id) => drop(members.nodes.remove(place(*id)?)),
        _ => return Err("this release does not know that change".to_owned()),
    }
    Ok(members)
}

/// The address of a node that needs no look-up.
fn literal_address(node: &Node) -> Option<IpAddr> {
    if node.ip.is_unspecified() {
        std::str::from_utf8(node.host()).ok()?.parse().ok()
    } else {
        Some(node.ip.into())
    }
}

/// Asks a node at the first address that answers.
#[cfg(feature = "replicated")]
pub(crate) fn ask_one(
    node: &Node,
    version: ProtocolVersion,
    tls: &Tls,
) -> Option<(StatusResponse, Option<Announcement>)> {
    ask_at(node.id, learn_addresses(node), version, tls)
}

fn ask_at(
    member: MemberId,
    mut servers: impl Iterator<Item = SocketAddrV4>,
    version: ProtocolVersion,
    tls: &Tls,
) -> Option<(StatusResponse, Option<Announcement>)> {
    let timeouts = LearnTimeouts { connect: PATIENCE, send: PATIENCE, receive: PATIENCE };
    servers.find_map(|server| {
        let asked = status_with(server, &Engine::question_for_newcomers(version), timeouts, tls);
        asked.inspect_err(|error| tracing::info!(%member, %error, "a proposed member does not answer")).ok()
    })
}

/// What a node with [`Announcement::OPERATIONS`] says of itself.
#[cfg(feature = "replicated")]
pub(crate) fn describe(node: &Node, tls: &Tls) -> Option<crate::wire::admin::Description> {
    use crate::net::admin::{Way, ask};
    use crate::wire::admin::{Answer, Request};

    learn_addresses(node).find_map(|server| match ask(Way::Port(server, tls), &Request::Describe, PATIENCE) {
        Ok((Answer::Description(description), _)) => Some(*description),
        _ => None,
    })
}

fn learn_addresses(node: &Node) -> impl Iterator<Item = SocketAddrV4> {
    let ips = if node.ip.is_unspecified() { addresses(node) } else { vec![node.ip] };
    ips.into_iter().map(|ip| SocketAddrV4::new(ip, node.effective_learn_port()))
}
