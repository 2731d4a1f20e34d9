//! Collects the effects of one call (turn) of the engine. Every message of the engine leaves through the
//! emitter, which packs it for the wire.

use std::mem;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::acceptor::MAX_BALLOT_ID;
use super::context::{Context, Peer, Role};
use super::effect::{
    AbortReason, AppendSeq, Apply, BootstrapResult, BootstrapToken, Destination, Effect, FetchId, FetchKind,
    Question, QuestionId,
};
use super::input::{Command, Origin};
use super::report::Report;
use crate::types::{Ballot, Decree, Instant, MemberId, TopicLimits};
use crate::wire::{Header, LogRange, Message, Named};

#[derive(Debug, Default)]
pub(super) struct Emitter {
    effects: Vec<Effect>,
    last_question_id: u64,
    last_fetch_id: u64,
    /// Rate-limits the warnings caused by other replicas' messages, separately for each warning text and IP
    /// address [HARD-101].
    warning_limit: TopicLimits<&'static str, IpAddr>,
}

impl Emitter {
    /// Swaps the emitter's list of effects with `effects`. This lets the engine borrow the driver's list for
    /// the duration of each call.
    pub(super) const fn swap(&mut self, effects: &mut Vec<Effect>) {
        mem::swap(&mut self.effects, effects);
    }

    pub(super) fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(super) fn apply(&mut self, apply: Apply) {
        self.push(Effect::Apply(apply));
    }

    pub(super) fn report(&mut self, report: Report) {
        self.push(Effect::Report(report));
    }

    pub(super) fn ask(&mut self, ask: Question) -> QuestionId {
        self.last_question_id += 1;
        let question = QuestionId(self.last_question_id);
        self.push(Effect::Ask { question, ask });
        question
    }

    /// Sends a message. A message that reports this replica's state leaves only when the log records of that
    /// state are durable; see [`MessageTraits::waits_for_log`](crate::wire::MessageTraits) [PROTO-27].
    pub(super) fn send(&mut self, cx: &Context, to: Destination, message: Named) {
        let after = if message.traits().waits_for_log { cx.log.last_pending() } else { None };
        self.send_after(to, message, after);
    }

    /// Sends a message once the log append `after` is durable. Normally the kind of a message determines
    /// whether it waits for the log, but here the caller decides.
    #[inline]
    pub(super) fn send_after(&mut self, to: Destination, message: Named, after: Option<AppendSeq>) {
        self.push(Effect::Send { to, message: message.into(), after });
    }

    pub(super) fn answer(&mut self, cx: &Context, from: &Origin, message: Named) {
        self.send(cx, Destination::Connection(from.connection), message);
    }

    pub(super) fn answer_not_accepted(&mut self, cx: &Context, to: &Origin, payload: u64) {
        if cx.promised.id > MAX_BALLOT_ID {
            // The promised ballot exceeds `MAX_BALLOT_ID`, so do not send it. A legacy primary would adopt
            // it, and every replica that then chose a higher ballot would crash [HARD-306].
            return self.report(Report::BallotsExhausted);
        }
        let header = Header { payload, ..cx.own_header(cx.promised) };
        self.answer(cx, to, Named::NotAccepted(header));
    }

    pub(super) fn answer_join_request(&mut self, cx: &Context, from: &Origin, configuration: u32) {
        let header = Header::new(cx.version, cx.settings.member, Decree::ZERO, configuration, Ballot::EMPTY);
        self.answer(cx, from, Named::JoinRequest(header));
    }

    pub(super) fn query_status(&mut self, cx: &Context, to: Destination) {
        if cx.log_hangs() {
            // Skip the query, because the replica cannot act on replies while its log hangs. The query is
            // retried in the next round of status queries.
            return;
        }
        let query = cx.own_header(cx.accepted.ballot());
        self.send(cx, to, Named::StatusQuery(query));
    }

    pub(super) fn ask_for_leadership(&mut self, cx: &Context, request: impl FnOnce(Header) -> Named) {
        let primary = cx.promised.member;
        if cx.role == Role::Secondary && cx.is_voting && cx.peers.contains_key(&primary) {
            self.send(cx, Destination::Peer(primary), request(cx.term_header()));
        }
    }

    /// Resends a message to each voting peer that has not replied [PROTO-106]. A resend is due one retry
    /// interval after the last send to the peer, or one interval after `broadcast_at`, the time of the last
    /// broadcast of this message.
    pub(super) fn resend(
        &mut self,
        cx: &Context,
        message: &Named,
        retry_interval: Duration,
        broadcast_at: Instant,
        has_answered: impl Fn(&MemberId) -> bool,
    ) {
        for (member, peer) in cx.peers.iter() {
            if peer.is_voting
                && !has_answered(member)
                && resend_is_due(cx, peer, retry_interval, broadcast_at)
            {
                self.send(cx, Destination::Peer(*member), message.clone());
            }
        }
    }

    /// Resends a short message to each voting peer that has not answered it, unless packets to that peer are
    /// still queued.
    pub(super) fn resend_to_idle(
        &mut self,
        cx: &Context,
        message: &Named,
        has_answered: impl Fn(&MemberId) -> bool,
    ) {
        for (member, peer) in cx.peers.iter() {
            if peer.is_voting && !has_answered(member) && !has_unsent_packets(peer) {
                self.send(cx, Destination::Peer(*member), message.clone());
            }
        }
    }

    pub(super) fn new_fetch(&mut self) -> FetchId {
        self.last_fetch_id += 1;
        FetchId(self.last_fetch_id)
    }

    pub(super) fn fetch_checkpoint(&mut self, cx: &Context, from: SocketAddr, log: &LogRange) -> FetchId {
        let fetch = self.new_fetch();
        let decree = log.checkpointed_decree;
        // A `FetchCheckpoint` request always carries configuration number 1 and the empty ballot [WIRE-38].
        let header = Header::new(cx.version, cx.settings.member, decree, 1, Ballot::EMPTY);
        self.push(Effect::Fetch {
            fetch,
            from,
            request: Message::FetchCheckpoint(header),
            kind: FetchKind::Checkpoint { decree, size: log.checkpoint_size, promised: cx.promised },
        });
        fetch
    }

    /// Rejects a `Command` that this replica cannot carry out, and reports the failure to the application.
    pub(super) fn refuse(&mut self, command: Command, reason: AbortReason) {
        match command {
            Command::Replicate(requests) => {
                for request in requests {
                    self.apply(Apply::Abort { token: request.token, reason });
                }
            }
            Command::ChangeConfiguration { token, .. } => self.apply(Apply::AbortChange { token, reason }),
            Command::Bootstrap { token, .. } => self.end_bootstrap(token, BootstrapResult::Failed),
            Command::AttemptPromotion
            | Command::RelinquishPrimary
            | Command::SetVotePayload(_)
            | Command::AllowSaveState(_)
            | Command::InstallCheckpoint(_)
            | Command::SetAcceptMessages(_)
            | Command::ChangeElectionDelay(_)
            | Command::Stop(_) => {}
        }
    }

    pub(super) fn end_bootstrap(&mut self, token: BootstrapToken, result: BootstrapResult) {
        self.push(Effect::BootstrapEnded { token, result });
    }

    /// Applies the rate limit to a warning. Returns `None` if the warning must be suppressed. Otherwise
    /// returns how many similar warnings were suppressed since the last one was logged.
    pub(super) fn may_warn(&mut self, cx: &Context, what: &'static str, ip: IpAddr) -> Option<u64> {
        self.warning_limit.allows(cx.now, (what, ip))
    }

    /// Logs a warning about a received message. The warnings are rate-limited, because a sender could cause
    /// one with every message.
    pub(super) fn warn_about(&mut self, cx: &Context, from: &Origin, member: MemberId, what: &'static str) {
        if let Some(left_out) = self.may_warn(cx, what, from.address.ip()) {
            tracing::warn!(%member, from = %from.address, left_out, "{what}");
        }
    }
}

fn has_unsent_packets(peer: &Peer) -> bool {
    peer.link.is_some_and(|link| link.unsent > 0)
}

/// Whether it is time to resend a message to `peer`. `retry_interval` applies to a peer that is not
/// connected.
fn resend_is_due(cx: &Context, peer: &Peer, retry_interval: Duration, broadcast_at: Instant) -> bool {
    if has_unsent_packets(peer) {
        return false;
    }
    let is_connected = peer.link.is_some_and(|link| link.connected);
    let interval = if is_connected { cx.settings.receive_timeout } else { retry_interval };

    // Back off before resending a long message: wait as long as all earlier attempts took together. Otherwise
    // a member that never replies would keep the link busy for ever.
    if let Some(progress_at) = peer.long_message_progress_at {
        let backoff = interval.max(progress_at.since(broadcast_at));
        if cx.now.since(progress_at) < backoff {
            return false;
        }
    }

    let Some(last_send) = peer.link.and_then(|link| link.last_send) else { return true };
    cx.now.since(last_send) >= interval || cx.now.since(broadcast_at) >= interval
}
