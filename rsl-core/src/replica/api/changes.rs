//! The methods that change the members. They first ask the proposed members for their status. [`Change`]
//! implements the rules for a change.
//!
//! A *probe* is a member's answer to that question, or its silence. A new member with an empty directory may
//! not vote at once, because it could be an old member that has lost its disk. An *introduction* is the
//! primary's message that allows it to vote.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use super::handle::Replica;
use super::names::{addresses, reaches};
use crate::engine::{Engine, Probe};
use crate::net::hosts::try_each;
use crate::net::learn::{LearnError, LearnTimeouts, status_with};
use crate::net::tls::Tls;
use crate::node::{Change, ChangeRefused, Check, edited};
use crate::replica::shared::{Cookie, Located, LoopMessage, Refused, Shared};
use crate::settings::forms;
use crate::threads::is_loop_thread;
use crate::types::{MemberId, MemberSet, Node};
use crate::wire::admin::Edit;
use crate::wire::{Announcement, Message, StatusResponse};

/// The timeout for each of two waits in a membership change. The first wait is for the members' status
/// replies. The second is for the messages that allow new members to vote, which in turn wait for a log
/// entry.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

impl Replica {
    /// Proposes another member set [API-90..92]. After `Ok`, exactly one `notify_configuration_changed` or
    /// `abort_change_configuration` returns the cookie.
    ///
    /// A call that adds members first queries the status of the added members and of the connected members
    /// that stay, and waits up to a second for the answers. If an added member has an empty directory, the
    /// call can take two seconds more. An added member that has answered may vote as soon as it has caught
    /// up. Any other added member may vote only after a majority has committed entries without it, or after
    /// all members have answered its queries [HARD-395].
    ///
    /// # Errors
    /// `InvalidParameter` for the reasons listed at [`propose_members`](Self::propose_members); the
    /// diagnostic log gives the reason. The other errors are `NotPrimary` and `ShuttingDown`. The setting
    /// [`check_changes`](crate::replica::Setup::check_changes) says whether a majority of the proposed
    /// members must be available.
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

    /// Like [`change_configuration`](Self::change_configuration), but the caller chooses the safety check,
    /// and the error gives the reason for a refusal.
    ///
    /// # Errors
    /// When `members` is invalid, the protocol version is below 3 [HARD-568], a member would lack a feature
    /// that the set uses, the check fails, or this replica is not primary. With non-voting members,
    /// `NotPrimary` can also mean that an earlier change has not been executed yet.
    pub fn propose_members(
        &self,
        members: MemberSet,
        cookie: Cookie,
        check: Check,
    ) -> Result<(), ChangeRefused> {
        self.propose_after(self.configuration(), members, cookie, check)
    }

    /// Proposes one change of the members. Returns the number of the current configuration, and the proposed
    /// member set.
    pub(crate) fn propose_edit(
        &self,
        edit: &Edit,
        cookie: Cookie,
        check: Check,
    ) -> Result<(u32, MemberSet), ChangeRefused> {
        if !self.is_primary() {
            return Err(Refused::NotPrimary.into());
        }
        let (number, present_members) = self.configuration();
        let members = edited(&present_members, edit).map_err(ChangeRefused::Edit)?;
        self.propose_after((number, present_members), members.clone(), cookie, check)?;
        Ok((number, members))
    }

    /// Checks and proposes a change from the configuration `present`, which is its number and members.
    fn propose_after(
        &self,
        present: (u32, Arc<MemberSet>),
        members: MemberSet,
        cookie: Cookie,
        check: Check,
    ) -> Result<(), ChangeRefused> {
        let shared = self.current_run();
        let _span = shared.span.enter();
        let mut change = Change::new(&shared, present, members, check)?;
        forms::warn_about(&change.members.nodes);
        // At any other replica, `submit` refuses the change, so no member needs to be asked.
        if self.is_primary() {
            self.check_proposed_members(&mut change, &shared, check)?;
        }
        change.submit(&shared, &self.last_change, cookie, || self.status())?;
        shared.mailbox.wake();
        Ok(())
    }

    /// Asks the proposed members for their status, and refuses the change if their answers show it to be
    /// unsafe.
    fn check_proposed_members(
        &self,
        change: &mut Change,
        shared: &Shared,
        check: Check,
    ) -> Result<(), ChangeRefused> {
        if check > Check::Nothing {
            Replica::check_own_family(change, shared)?;
        }
        Replica::look_up_names(change, shared);

        // `introduce` passes the answers to the node, and returns the members that would not participate.
        // `ask` returns `None` if the event loop's own thread calls it, which can happen in a log handler.
        let introduce = |members, probes| {
            self.ask(|done| LoopMessage::Introduce(members, probes, done)).unwrap_or_default()
        };
        let Replies { probes, handshakes } = self.probe(change, shared);
        change.review(shared, probes.clone(), introduce).map_err(|why| handshakes.explain(why, shared))?;
        Replica::check_old_addresses(change, shared, &probes)?;

        // Review again if a new member has missed its permission to vote, because it then does not count.
        let introduced = self.deliver_introductions(change, shared);
        if let Some(probes) = change.without_untold(&probes, &introduced) {
            change.review(shared, probes, introduce)?;
        }
        Ok(())
    }

    /// Refuses an address that this replica cannot use, given the address that it listens on.
    pub(super) fn check_own_family(change: &Change, shared: &Shared) -> Result<(), ChangeRefused> {
        let own_ip = shared.config.local_ip(&shared.node);
        let mut nodes: Vec<&Node> = change.added().collect();
        // A replica on IPv6 can still connect to a member that moves to IPv4, but not the other way round.
        if own_ip.is_ipv4() {
            nodes.extend(change.moved());
        }

        for node in nodes {
            if let Some(ip) = literal_address(node)
                && !reaches(own_ip, ip)
            {
                return Err(ChangeRefused::OtherFamily(node.id, ip));
            }
        }
        Ok(())
    }

    /// Gives a change what it needs to compare the address families of its members.
    pub(super) fn look_up_names(change: &mut Change, shared: &Shared) {
        change.is_known_by_certificate = shared.config.known_by_certificate && shared.tls.is_enabled();
        // A replica on IPv4 gets no answer from a name with only IPv6 addresses, which refuses the change.
        if shared.config.local_ip(&shared.node).is_ipv4() {
            return;
        }
        let deadline = Instant::now() + PROBE_TIMEOUT;
        let (sender, receiver) = mpsc::channel();
        for node in change.to_look_up() {
            let node = node.clone();
            let sender = sender.clone();
            let is_own = node.id == shared.node.id;
            let body = move || {
                let found = addresses(&node);
                // Many systems map their own name to a loopback address, which is not what the others find.
                let has_loopback = found.iter().any(|ip| ip.is_ipv4() && ip.is_loopback());
                if is_own && has_loopback {
                    return;
                }
                let _ = sender.send((node.host().to_vec(), found));
            };
            let thread = std::thread::Builder::new().name("rsl newcomer".to_owned());
            if let Err(error) = shared.runtime.resources.threads.start(thread, body) {
                tracing::warn!(%error, "cannot create a thread to look up a member");
            }
        }
        drop(sender);
        change.names.0.extend(receive_until(&receiver, deadline));
    }

    /// Queries the old address of each moved member, to detect a replica that still runs there. `probes`
    /// holds the replies from the new addresses.
    pub(super) fn check_old_addresses(
        change: &Change,
        shared: &Shared,
        probes: &[Probe],
    ) -> Result<(), ChangeRefused> {
        let question = Engine::question_for_newcomers(shared.progress.version());
        let queries = change.left_behind().map(|node| (node, question.clone())).collect();
        let old_address_probes = Replica::query_in_parallel(change, shared, queries).probes;
        change.review_moves(probes, &old_address_probes)
    }

    /// Queries, in parallel, the status of the proposed members whose answers the change needs.
    fn probe(&self, change: &Change, shared: &Shared) -> Replies {
        let connected_members = || {
            let peers = self.replicas_information().into_iter();
            peers.filter(|peer| peer.connected).map(|peer| peer.member).collect()
        };
        let nodes = change.to_ask(shared.node.id, connected_members);
        let question = Engine::question_for_newcomers(shared.progress.version());
        let queries = nodes.into_iter().map(|node| (node, question.clone())).collect();
        Replica::query_in_parallel(change, shared, queries)
    }

    /// Tells the members with new directories that they may vote in the next configuration. Returns the
    /// members that have answered.
    fn deliver_introductions(&self, change: &Change, shared: &Shared) -> Vec<MemberId> {
        let (sender, receiver) = mpsc::channel();
        // Skip the request on an event loop thread, because that thread would wait for an answer that it has
        // to produce itself.
        if is_loop_thread() {
            drop(sender);
        } else {
            shared.mailbox.post(LoopMessage::Introductions(sender));
        }
        let introductions = receiver.recv_timeout(PROBE_TIMEOUT).unwrap_or_default();
        let mut queries = Vec::new();
        for (id, introduction) in introductions {
            if let Some(node) = change.members.get(id) {
                queries.push((node, introduction));
            }
        }
        let answers = Replica::query_in_parallel(change, shared, queries).probes;
        answers.into_iter().filter(|(_, answer)| answer.is_some()).map(|(member, _)| member).collect()
    }

    /// Whether a member answers a status query.
    pub(crate) fn is_answering(&self, node: &Node) -> bool {
        let shared = self.current_run();
        let peer = shared.locate(node);
        let question = Engine::question_for_newcomers(shared.progress.version());
        query_status(node.id, learn_addresses(&peer), &question, &shared.tls).is_some_and(|it| it.is_ok())
    }

    /// Sends each member in `queries` the query that is paired with it, in parallel, and returns the answers.
    pub(super) fn query_in_parallel(
        change: &Change,
        shared: &Shared,
        queries: Vec<(&Node, Message)>,
    ) -> Replies {
        let deadline = Instant::now() + PROBE_TIMEOUT;
        let (sender, receiver) = mpsc::channel();
        let members: Vec<MemberId> = queries.iter().map(|(node, _)| node.id).collect();
        for (node, question) in queries {
            // For a member that stays in the set, use the address that the application has already resolved.
            let peer = if change.keeps(node) { shared.locate(node) } else { Located::as_listed(node) };
            let member = node.id;
            let sender = sender.clone();
            let tls = shared.tls.clone();
            let span = shared.span.clone();
            let own_ip = shared.config.local_ip(&shared.node);
            // The query thread is not joined, because a name look-up has no timeout. The thread may therefore
            // outlive the channel's receiver.
            let body = move || {
                // For a host name, query only addresses in this replica's address family (IPv4 or IPv6). An
                // answer over the other family would not show that consensus packets can reach the member.
                let has_ip = !peer.ip.is_unspecified();
                let is_reachable = |server: &SocketAddr| has_ip || reaches(own_ip, server.ip());
                let answer = span.in_scope(|| {
                    query_status(member, learn_addresses(&peer).filter(is_reachable), &question, &tls)
                });
                let _ = sender.send((member, answer));
            };
            let thread = std::thread::Builder::new().name("rsl newcomer".to_owned());
            if let Err(error) = shared.runtime.resources.threads.start(thread, body) {
                tracing::warn!(%error, "cannot create a thread to ask a member");
            }
        }
        drop(sender);

        let mut answers: BTreeMap<_, _> = receive_until(&receiver, deadline).collect();
        let mut replies = Replies::default();
        for member in members {
            let answer = answers.remove(&member).flatten();
            if let Some(Err(error)) = &answer {
                replies.handshakes.note(member, error);
            }
            replies.probes.push((member, answer.and_then(Result::ok)));
        }
        replies
    }
}

/// The results of asking members for their status.
#[derive(Default)]
pub(super) struct Replies {
    pub(super) probes: Vec<Probe>,
    pub(super) handshakes: FailedHandshakes,
}

/// The members that are silent only because the TLS handshake has failed, with the reasons.
#[derive(Default)]
pub(super) struct FailedHandshakes(BTreeMap<MemberId, String>);

impl FailedHandshakes {
    fn note(&mut self, member: MemberId, error: &LearnError) {
        if let Some(reason) = error.failed_handshake() {
            self.0.insert(member, reason);
        }
    }

    /// Replaces the advice to start a silent newcomer, if that member runs.
    pub(super) fn explain(&self, refusal: ChangeRefused, shared: &Shared) -> ChangeRefused {
        let ChangeRefused::Newcomers(absent) = &refusal else { return refusal };
        let Some((&member, reason)) = absent.iter().find_map(|(member, _)| self.0.get_key_value(member))
        else {
            return refusal;
        };
        let own = shared.node.id;
        ChangeRefused::Handshake(member, format!("member {own} fails in the TLS handshake with it: {reason}"))
    }
}

/// Yields what the channel receives, until it is closed or `deadline` has passed.
fn receive_until<T>(receiver: &mpsc::Receiver<T>, deadline: Instant) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok())
}

/// Returns the IP address of `node`, or `None` if only a name look-up can find the address.
fn literal_address(node: &Node) -> Option<IpAddr> {
    if node.ip.is_unspecified() {
        std::str::from_utf8(node.host()).ok()?.parse().ok().map(|ip: IpAddr| ip.to_canonical())
    } else {
        Some(node.ip.into())
    }
}

/// `None` if the member has no address.
fn query_status(
    member: MemberId,
    servers: impl Iterator<Item = SocketAddr>,
    question: &Message,
    tls: &Tls,
) -> Option<Result<(StatusResponse, Option<Announcement>), LearnError>> {
    let outcome = try_each(&servers.collect::<Vec<_>>(), PROBE_TIMEOUT, |server, limit| {
        let timeouts = LearnTimeouts { connect: limit, send: limit, receive: limit };
        status_with(server, question, timeouts, tls)
    });
    Some(outcome?.inspect_err(|error| tracing::info!(%member, %error, "a proposed member does not answer")))
}

pub(crate) fn learn_addresses(Located { node, ip }: &Located) -> impl Iterator<Item = SocketAddr> {
    let ips = if ip.is_unspecified() { addresses(node) } else { vec![*ip] };
    ips.into_iter().map(|ip| SocketAddr::new(ip, node.effective_learn_port()))
}
