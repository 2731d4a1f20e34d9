//! Checks that the connections to the peers deliver messages. A successful TCP write does not prove that: a
//! proxy may have lost its onward connection.
//!
//! Only an answer on the same connection proves delivery. After an unanswered question the replica sends a
//! status query, which every member answers at once. If that query gets no answer either and no bytes move,
//! the replica replaces the connection. Whenever a connection has ended, the engine resends its unanswered
//! messages.

use std::time::Duration;

use crate::engine::{Destination, Engine, Event, PeerLink};
use crate::node::Action;
use crate::node::context::{Context, Turn};
use crate::node::right_to_vote::REPEAT_INTERVAL;
use crate::types::{Ballot, Configuration, Decree, Instant, MemberId, MemberMap, RareBranch};
use crate::wire::{Announcement, Header, Kind, Message, Named};

/// The minimum time that a connection must be silent before it is replaced. It is long enough to tolerate one
/// or two lost packets.
const MIN_SILENCE: Duration = Duration::from_secs(2);
/// The pause before the second resend to a peer that answers nothing. Each further pause is twice as long.
const FIRST_RESEND_PAUSE: Duration = Duration::from_millis(20);
/// The interval between `Receipt` messages, which tell a peer that its large message is still arriving.
const RECEIPT_INTERVAL: Duration = Duration::from_millis(100);
/// The slowest transfer speed to assume for a peer that sends no `Receipt` messages, in microseconds per
/// byte. This equals 1 Mbit/s.
const MAX_MICROS_PER_BYTE: u64 = 8;

/// An action to take on a silent or closed connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remedy {
    /// Send a status query.
    Probe,
    /// Replace the connection.
    Redial,
    /// Have the engine resend its unanswered messages.
    SendAgain,
}

/// Tracks how long one connection has been waiting for a reply.
#[derive(Clone, Copy, Debug)]
struct ReplyWait {
    until: Instant,
    is_probed: bool,
}

#[derive(Debug, Default)]
struct Link {
    /// What the peer has announced in its last answer.
    announcement: Option<Announcement>,
    /// Another process than the announced one has reported from the peer's address since.
    has_other_process: bool,
    /// When the last answer arrived on the current connection. `None` until the peer has answered the
    /// greeting.
    answered_at: Option<Instant>,
    reply_wait: Option<ReplyWait>,
    /// When to tell the engine that the connection has ended, and the backoff delay for the next such event.
    reset_at: Option<Instant>,
    resend_pause: Duration,
    next_receipt_at: Instant,
}

impl Link {
    /// The legacy library, which announces nothing, knows no receipts.
    const fn has_receipts(&self) -> bool {
        self.announcement.is_some()
    }

    fn deadline(&self) -> Option<Instant> {
        Instant::earliest([self.reply_wait.map(|wait| wait.until), self.reset_at])
    }
}

#[derive(Debug)]
pub(crate) struct Links {
    links: MemberMap<Link>,
    /// How long the replica waits for an answer before it sends a probe, and then for the answer to the
    /// probe.
    reply_timeout: Duration,
    /// No link has a deadline before this time.
    due_at: Option<Instant>,
    /// The peers with which part of a large message was exchanged since the last iteration of the event loop.
    transferring: Vec<MemberId>,
}

impl Links {
    pub(crate) fn new(election_delay: Duration) -> Links {
        Links {
            links: MemberMap::default(),
            reply_timeout: election_delay.max(MIN_SILENCE) / 2,
            due_at: None,
            transferring: Vec::new(),
        }
    }

    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.due_at
    }

    /// Replaces the tracked peers with the members of `configuration`, except `own`.
    pub(crate) fn enter(&mut self, configuration: &Configuration, own: MemberId) {
        let mut earlier = std::mem::take(&mut self.links);
        let peers = configuration.members.nodes.iter().map(|node| node.id).filter(|member| *member != own);
        self.links = peers.map(|member| (member, earlier.remove(&member).unwrap_or_default())).collect();
    }

    /// Sends the `Receipt` messages and liveness probes that are due, and replaces unresponsive connections.
    pub(crate) fn watch(&mut self, cx: &mut Context, turn: Turn<'_>, actions: &mut Vec<Action>) {
        let Turn { now, environment, .. } = turn;
        if self.transferring.is_empty() && self.deadline().is_none_or(|at| now < at) {
            return;
        }
        let peers = environment.links();
        let version = cx.core.version();
        for peer in &peers {
            if self.transferring.contains(&peer.member) && self.claim_receipt(now, peer) {
                let header = Header::new(version, cx.settings.engine.member, Decree::ZERO, 0, Ballot::EMPTY);
                actions.push(Action::Send(Destination::Peer(peer.member), Named::Receipt(header, ()).into()));
            }
        }
        self.transferring.clear();
        for (member, remedy) in self.take_due(now, &peers) {
            match remedy {
                Remedy::Probe => actions.push(probe(&cx.core, member)),
                Remedy::Redial => {
                    cx.reports.tell_silent_connection(now, member);
                    actions.push(Action::Redial(member));
                }
                Remedy::SendAgain => cx.events.push(Event::Reset(member)),
            }
        }
    }

    /// Limits the size of log entries to the lowest limit of any member, because a member closes the
    /// connection if it receives a larger packet.
    pub(crate) fn agree_on_limit(&self, cx: &mut Context, now: Instant) {
        let own = cx.settings.engine.max_vote_len;
        for (limit, member) in self.limits().filter(|(limit, _)| *limit != own) {
            cx.reports.tell_other_limit(now, member, limit, own);
        }
        let limit = self.limits().map(|(limit, _)| limit).fold(own, u64::min);
        let previous_limit = cx.state.request_queue.set_limit(limit);
        if previous_limit != limit {
            cx.events.push(Event::VoteLimit(limit));
        }
    }

    /// Like [`extend_timeout`](Self::extend_timeout), but also schedules a receipt, which tells the member
    /// that its long message is arriving.
    pub(crate) fn note_traffic(&mut self, now: Instant, member: MemberId) {
        self.extend_timeout(now, member);
        self.transferring.push(member);
    }

    /// Returns the maximum size of a log entry that each peer accepts, for the peers that have announced a
    /// limit.
    pub(crate) fn limits(&self) -> impl Iterator<Item = (u64, MemberId)> {
        self.links
            .iter()
            .filter_map(|(member, link)| Some((link.announcement?.max_vote_len?.get().into(), *member)))
    }

    /// Starts the reply timeout for each recipient, if `message` expects a reply. Only outbound connections
    /// are tracked.
    pub(crate) fn sent(&mut self, now: Instant, to: Destination, message: &Message) {
        if matches!(to, Destination::Connection(_)) || !is_question(message.kind()) {
            return;
        }
        let until = now + self.reply_timeout;
        let start_wait = |link: &mut Link| {
            let has_receipts = link.has_receipts();
            let reply_wait = link.reply_wait.get_or_insert(ReplyWait { until, is_probed: false });
            // Nothing shows that a long message is still arriving at such a peer, so allow for a slow
            // transfer.
            if !has_receipts && !reply_wait.is_probed {
                let transfer_time = Duration::from_micros(message.encoded_len() * MAX_MICROS_PER_BYTE);
                reply_wait.until = reply_wait.until.max(now + transfer_time);
            }
        };
        if let Destination::Peer(member) = to {
            if let Some(link) = self.links.get_mut(&member) {
                start_wait(link);
            }
        } else {
            for (_, link) in self.links.iter_mut() {
                start_wait(link);
            }
        }
        self.due_at = Instant::earliest([self.due_at, Some(until)]);
    }

    /// Starts the wait for the answer to a probe of this member.
    pub(crate) fn expect_answer(&mut self, now: Instant, member: MemberId) {
        let until = now + self.reply_timeout;
        // Start no timeout if the peer has never replied on this connection. Its messages may be refused or
        // undecodable, and reconnecting would not help.
        if let Some(link) = self.links.get_mut(&member).filter(|link| link.answered_at.is_some()) {
            link.reply_wait.get_or_insert(ReplyWait { until, is_probed: false });
            self.due_at = Instant::earliest([self.due_at, Some(until)]);
        }
    }

    /// Records a reply on the connection to a member. Returns whether the reply announces a new maximum size
    /// for log entries.
    pub(crate) fn answered(
        &mut self,
        now: Instant,
        message: &Message,
        announcement: Option<&Announcement>,
    ) -> bool {
        let Some(link) = self.links.get_mut(&message.header().member) else { return false };
        link.reply_wait = None;
        link.resend_pause = Duration::ZERO;
        let limit = |link: &Link| link.announcement.and_then(|peer| peer.max_vote_len);
        let before = limit(link);
        if link.answered_at.is_some() {
            link.answered_at = Some(now);
        }
        // Only a message that can carry an announcement counts as the first answer on a connection.
        if Announcement::fits(message) {
            link.announcement = announcement.copied();
            link.has_other_process = false;
            link.answered_at = Some(now);
        }
        limit(link) != before
    }

    /// Notes which process has sent a report. If it is not the announced one, either message may be a late
    /// one from before a restart, so a probe has to find out which process runs [V7-43].
    pub(crate) fn note_process(&mut self, member: MemberId, incarnation: u64) {
        if let Some(link) = self.links.get_mut(&member) {
            link.has_other_process |= link.announcement.is_none_or(|peer| peer.incarnation != incarnation);
        }
    }

    /// Whether the connection to this member needs a probe. Secondaries send each other only summaries, which
    /// nobody answers, so nothing else would reveal a dead connection. Legacy members get no summaries and
    /// log each query, so they are not probed periodically.
    pub(crate) fn needs_probe(&self, now: Instant, member: MemberId) -> bool {
        let Some(link) = self.links.get(&member) else { return false };
        // The peer has not answered the greeting yet.
        let Some(answered_at) = link.answered_at else { return true };
        let is_stale = now.since(answered_at) >= REPEAT_INTERVAL;
        link.has_other_process || (is_stale && self.summarized_process(member).is_some())
    }

    /// The incarnation (process identifier) of the replica at this member's address, if it takes `Summary`
    /// messages.
    pub(crate) fn summarized_process(&self, member: MemberId) -> Option<u64> {
        let announcement = self.links.get(&member)?.announcement?;
        announcement.voting_status.map(|_| announcement.incarnation)
    }

    /// Returns the incarnation (process identifier) of the replica that answers at this member's address.
    pub(crate) fn process(&self, member: MemberId) -> Option<u64> {
        Some(self.links.get(&member)?.announcement?.incarnation)
    }

    /// Whether the process that last answered at this member's address knows no configuration yet, so that it
    /// has no state either.
    pub(crate) fn has_yet_to_join(&self, member: MemberId) -> bool {
        let statement = self.links.get(&member).and_then(|link| link.announcement?.statement);
        statement.is_some_and(|statement| statement.configuration == 0)
    }

    /// Extends the reply timeout for `member`, because the reply may be queued behind a large message that is
    /// still being sent or received.
    pub(crate) fn extend_timeout(&mut self, now: Instant, member: MemberId) {
        if let Some(reply_wait) = self.links.get_mut(&member).and_then(|link| link.reply_wait.as_mut()) {
            *reply_wait =
                ReplyWait { until: reply_wait.until.max(now + self.reply_timeout), is_probed: false };
        }
    }

    /// Whether to tell the peer now that its long message is arriving. No such receipt is sent while packets
    /// are queued, because it would arrive too late.
    pub(crate) fn claim_receipt(&mut self, now: Instant, peer: &PeerLink) -> bool {
        let Some(link) = self.links.get_mut(&peer.member) else { return false };
        let is_due = link.has_receipts() && link.next_receipt_at <= now && peer.unsent == 0;
        if is_due {
            link.next_receipt_at = now + RECEIPT_INTERVAL;
        }
        is_due
    }

    /// Schedules the resend after a connection has ended. The backoff avoids sending the same long message
    /// over and over to a peer that closes every connection.
    pub(crate) fn ended(&mut self, now: Instant, member: MemberId) {
        let Some(link) = self.links.get_mut(&member) else { return };
        link.reply_wait = None;
        link.answered_at = None;
        if link.reset_at.is_none() {
            link.reset_at = Some(now + link.resend_pause);
            link.resend_pause = (link.resend_pause * 2).clamp(FIRST_RESEND_PAUSE, self.reply_timeout);
        }
        self.due_at = Instant::earliest([self.due_at, link.reset_at]);
    }

    /// Returns the actions that are due for silent connections. Skips connections that are closed or have
    /// unsent packets, because a probe would only wait in the queue. The send timeout handles those
    /// connections.
    pub(crate) fn take_due(&mut self, now: Instant, peers: &[PeerLink]) -> Vec<(MemberId, Remedy)> {
        let mut remedies = Vec::new();
        for (member, link) in self.links.iter_mut() {
            if link.reset_at.take_if(|at| *at <= now).is_some() {
                remedies.push((*member, Remedy::SendAgain));
            }
            let Some(expired) = link.reply_wait.take_if(|wait| wait.until <= now) else { continue };
            let has_sent_all = |peer: &PeerLink| peer.member == *member && peer.connected && peer.unsent == 0;
            if !peers.iter().any(has_sent_all) {
                continue;
            }
            if expired.is_probed {
                RareBranch::Redialed.reached();
                remedies.push((*member, Remedy::Redial));
            } else {
                link.reply_wait = Some(ReplyWait { until: now + self.reply_timeout, is_probed: true });
                remedies.push((*member, Remedy::Probe));
            }
        }
        self.due_at = self.links.values().filter_map(Link::deadline).min();
        remedies
    }

    pub(crate) fn check_invariants(&self, cx: &Context) {
        let peers = cx.members.nodes.iter().filter(|node| node.id != cx.settings.engine.member);
        assert!(self.links.len() == peers.count(), "each other member has one link");
        for link in self.links.values() {
            let is_timed = |at| self.due_at.is_some_and(|due_at| due_at <= at);
            assert!(link.deadline().is_none_or(is_timed), "the loop wakes for a silent connection [V7-43]");
            assert!(link.resend_pause <= self.reply_timeout, "the pause before a resend is capped [V7-43]");
        }
        let smallest = self.limits().map(|(limit, _)| limit).fold(cx.settings.engine.max_vote_len, u64::min);
        if cx.has_members() {
            assert!(cx.state.request_queue.limit() == smallest, "the smallest size limit counts [V7-44]");
        }
    }
}

/// Sends a status query, which every member answers at once, to test the connection.
pub(crate) fn probe(core: &Engine, member: MemberId) -> Action {
    Action::Send(Destination::Peer(member), Message::StatusQuery(Header::anonymous(core.version())))
}

/// Whether a message of this kind expects an answer. The kinds below are excluded, because an idle set would
/// otherwise send probes all the time.
const fn is_question(kind: Kind) -> bool {
    !matches!(
        kind,
        Kind::Heartbeat
            | Kind::HeartbeatResponse
            | Kind::Chosen
            | Kind::ForwardPlaced
            | Kind::ForwardRepeated
            | Kind::ForwardRefused
            | Kind::Busy
            | Kind::Summary
            | Kind::MemberNote
            | Kind::Reminder
            | Kind::ServiceReport
            | Kind::ServiceAnswer
            | Kind::ForwardsEnded
            | Kind::Successor
            | Kind::Ping
            | Kind::Pong
    )
}

#[cfg(all(test, not(rsl_loom)))]
mod tests;
