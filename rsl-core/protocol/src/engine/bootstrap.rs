//! Bootstrap: how a replica without a configuration gets its first member set [PROTO-159..164].
//!
//! The list comes from the application's call, or from a peer's message. It is first *staged*, then written
//! as checkpoint 0, and only then used. The call sends it to the other members until the set has a primary.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::context::{Context, Role};
use super::effect::{BootstrapResult, BootstrapToken, Destination, Effect, SaveRequest};
use super::emitter::Emitter;
use super::input::Origin;
use crate::types::{Ballot, Configuration, Decree, Instant, MemberSet, Node};
use crate::wire::{Bootstrap, EncodeError, Header, Named, Vote, VoteContent};

/// How often a pending `Bootstrap` call sends the member list to the other members and checks for
/// success [WIRE-98].
const BOOTSTRAP_INTERVAL: Duration = Duration::from_secs(1);

/// A call of Bootstrap that waits for the first primary.
#[derive(Debug)]
struct PendingCall {
    members: Arc<MemberSet>,
    /// When the `Bootstrap` call times out.
    expires_at: Instant,
    /// When to resend the member list and check whether the bootstrap has succeeded.
    resend_at: Instant,
    token: BootstrapToken,
}

/// The state of bootstrapping, which gives a new set its first configuration.
#[derive(Debug, Default)]
pub(super) struct Bootstrapping {
    /// A valid member set that is not persisted yet.
    staged: Option<Arc<MemberSet>>,
    /// The driver is writing the checkpoint that persists the first member list.
    persisting: bool,
    /// The application's pending `Bootstrap` call, if any.
    call: Option<PendingCall>,
}

impl Bootstrapping {
    /// Handles the application's `Bootstrap` call [PROTO-159]. The result is reported in
    /// `Effect::BootstrapEnded`.
    pub(super) fn on_call(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        members: Arc<MemberSet>,
        timeout: Duration,
        token: BootstrapToken,
    ) {
        if let Err(result) = self.stage(cx, &members) {
            return out.end_bootstrap(token, result);
        }
        if let Some(earlier) = self.call.take() {
            out.end_bootstrap(earlier.token, BootstrapResult::Failed);
        }
        let expires_at = cx.now + timeout;
        self.call = Some(PendingCall { members, expires_at, resend_at: cx.now, token });
    }

    /// Handles a peer's `Bootstrap` message [PROTO-164]. The message is ignored unless `remote_bootstrap` is
    /// set and the sender is in the proposed member list [HARD-308].
    pub(super) fn on_message(&mut self, cx: &Context, out: &mut Emitter, from: &Origin, message: &Bootstrap) {
        let sender = message.members.get(message.header.member);
        // A member that is listed without an IP address may send from any address.
        let sent_by_member =
            sender.is_some_and(|node| node.ip.is_unspecified() || node.ip == from.address.ip());
        if !cx.settings.remote_bootstrap || !sent_by_member {
            out.warn_about(cx, from, message.header.member, "a Bootstrap message was ignored");
            return;
        }
        // A `Bootstrap` message gets no reply, so the result is ignored.
        let _ = self.stage(cx, &Arc::new(message.members.clone()));
    }

    /// Validates a proposed first member list, and stores it in `staged`. The checks run in the order given
    /// by PROTO-160.
    fn stage(&mut self, cx: &Context, members: &Arc<MemberSet>) -> Result<(), BootstrapResult> {
        if members.verify(cx.version).is_err() {
            return Err(BootstrapResult::InvalidParameter);
        }
        if is_bootstrapped(cx) {
            return Err(BootstrapResult::AlreadyBootstrapped);
        }
        if !members.contains(cx.settings.member) {
            return Err(BootstrapResult::Failed);
        }
        let known = self.staged.as_ref().unwrap_or(&cx.configuration.members);
        if !known.nodes.is_empty() && !is_same_set(known, members) {
            return Err(BootstrapResult::Failed);
        }
        if self.staged.is_none() {
            self.staged = Some(members.clone());
        }
        Ok(())
    }

    /// Asks the driver to write the member list in `staged` as checkpoint 0, if this replica has no
    /// configuration yet [PROTO-162] [STOR-52].
    pub(super) fn persist_members(&mut self, cx: &Context, out: &mut Emitter) {
        if !self.wants_members_persisted(cx) {
            return;
        }
        let Some(members) = self.staged.clone() else { return };
        let configuration = Configuration { number: 1, initial_decree: Decree(1), members };
        match first_vote(cx) {
            Ok(next_vote) => {
                self.persisting = true;
                out.push(Effect::PersistMembers(SaveRequest {
                    at: Decree::ZERO,
                    next_vote: Some(next_vote),
                    promised: cx.promised,
                    version: cx.version,
                    configuration,
                }));
            }
            Err(error) => tracing::error!(%error, "the first vote cannot be encoded"),
        }
    }

    pub(super) fn wants_members_persisted(&self, cx: &Context) -> bool {
        let has_no_members = cx.configuration.members.nodes.is_empty();
        has_no_members && self.staged.is_some() && !self.persisting
    }

    /// Handles the result of writing checkpoint 0. On success, returns the initial configuration and the
    /// initial vote.
    pub(super) fn end_persisting(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        members: Arc<MemberSet>,
        written: bool,
    ) -> Option<(Configuration, Vote)> {
        self.persisting = false;
        if !written {
            self.staged = None;
            self.abort(out);
            return None;
        }
        if cx.configuration.number > 0 || cx.role != Role::Inactive {
            return None;
        }
        let first = first_vote(cx).ok()?;
        assert!(!is_bootstrapped(cx), "nothing was accepted without a configuration");
        Some((Configuration { number: 1, initial_decree: Decree(1), members }, first))
    }

    /// Completes the pending `Bootstrap` call if it has succeeded or timed out. Otherwise resends the member
    /// list to the other members [PROTO-159].
    pub(super) fn run_timer(&mut self, cx: &Context, out: &mut Emitter) {
        let bootstrapped = is_bootstrapped(cx);
        let Some(call) = &mut self.call else { return };
        if cx.now < call.resend_at {
            return;
        }
        call.resend_at = cx.now + BOOTSTRAP_INTERVAL;
        if bootstrapped || cx.now >= call.expires_at {
            if !bootstrapped && cx.settings.is_new_service {
                tracing::warn!(
                    "Bootstrap has timed out. A new set also needs `rsl init DIR` for the member directory of each founder \
                     (see docs/RECOVERY.md#a-member-asks-for-rsl-init)"
                );
            }
            let result = if bootstrapped { BootstrapResult::Success } else { BootstrapResult::Failed };
            if let Some(call) = self.call.take() {
                out.end_bootstrap(call.token, result);
            }
        } else if cx.role != Role::Inactive {
            let header = Header::new(cx.version, cx.settings.member, Decree::ZERO, 0, Ballot::EMPTY);
            let members = MemberSet::clone(&call.members);
            let message = Named::Bootstrap(Bootstrap { header, members });
            out.send(cx, Destination::AllPeers, message);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.call.as_ref().map(|call| call.resend_at)
    }

    /// Fails the pending `Bootstrap` call, if there is one.
    pub(super) fn abort(&mut self, out: &mut Emitter) {
        if let Some(call) = self.call.take() {
            out.end_bootstrap(call.token, BootstrapResult::Failed);
        }
    }
}

/// Whether the set has had a primary [PROTO-161].
pub(super) fn is_bootstrapped(cx: &Context) -> bool {
    cx.accepted.ballot().id > 0 || cx.accepted.decree() > Decree(1)
}

/// The empty vote for decree 1 that a new set starts from.
fn first_vote(cx: &Context) -> Result<Vote, EncodeError> {
    let header = Header::new(cx.version, cx.settings.member, Decree(1), 1, Ballot::EMPTY);
    Vote::new(header, &VoteContent::default())
}

/// Returns true if both lists have the same members. Members are compared by id, IP address, packet port and
/// host name. Learn ports and application ports are ignored.
fn is_same_set(earlier: &MemberSet, proposed: &MemberSet) -> bool {
    let same = |a: &Node, b: &Node| {
        a.ip == b.ip && a.rsl_port == b.rsl_port && a.host_name.eq_ignore_ascii_case(&b.host_name)
    };
    let by_id: BTreeMap<_, _> = proposed.nodes.iter().map(|node| (node.id, node)).collect();
    earlier.nodes.len() == proposed.nodes.len()
        && earlier.nodes.iter().all(|old| by_id.get(&old.id).is_some_and(|new| same(old, new)))
}
