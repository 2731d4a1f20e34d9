//! Admits the members that a configuration change adds. If a member's process started before the
//! configuration began, the member cannot have lost any vote of that configuration. It may therefore vote
//! without querying the other members [HARD-395].
//!
//! Before it proposes the change, the primary gets an answer from each added member, commits a vote, and
//! sends each added member an *introduction*. That message says that the receiver's process started before
//! the next configuration. The committed vote proves that the next configuration has not begun. The receiver
//! stores the introduction on disk, so that a restart does not lose it. The primary's invitations after the
//! change carry the same information.

use std::collections::BTreeMap;
use std::mem;

use super::Admission;
use crate::engine::context::{Context, Role, Term};
use crate::engine::proposer::Proposer;
use crate::types::{Decree, MemberId};
use crate::wire::{Header, InquiryResponse, Message, Named};

/// The answer of an added member whose data directory is new.
#[derive(Clone, Copy, Debug)]
struct NewcomerReply {
    /// The random id of the member's process.
    run: u64,
    /// This replica's newest decree when the reply arrived.
    own_decree: Decree,
    /// The term in which the reply arrived. Set only if this replica was primary and had committed a vote.
    term: Option<Term>,
}

/// The run numbers of the added members, as far as this replica knows them. A run number is a random id that
/// a member draws at each start.
#[derive(Debug, Default)]
pub(super) struct Newcomers {
    /// The replies from the members that the next membership change will add.
    replies: BTreeMap<MemberId, NewcomerReply>,
    /// Maps each added member to the random id of its process. Only processes that started before the current
    /// configuration are listed.
    introduced: BTreeMap<MemberId, u64>,
}

impl Admission {
    /// Records the reply of a member that is listed in the next
    /// [`ChangeConfiguration`](crate::engine::Command::ChangeConfiguration).
    pub(in crate::engine) fn on_newcomer(
        &mut self,
        cx: &Context,
        proposer: &Proposer,
        answer: &InquiryResponse,
    ) {
        if let Some(doubt) = answer.doubt {
            let term = proposer.is_established(cx).then(|| cx.term());
            let reply = NewcomerReply { run: doubt.run, own_decree: cx.accepted.decree(), term };
            self.newcomers.replies.insert(answer.status.header.member, reply);
        }
    }

    fn replies_of_this_term<'a>(
        &'a self,
        cx: &'a Context,
    ) -> impl Iterator<Item = (&'a MemberId, &'a NewcomerReply)> {
        self.newcomers
            .replies
            .iter()
            .filter(|(_, reply)| cx.role == Role::Primary && reply.term == Some(cx.term()))
    }

    /// Returns true if the primary must propose a vote, because it has proposed none since an added member
    /// replied. Committing that vote proves that the member's process started before the next configuration.
    pub(in crate::engine) fn needs_vote(&self, cx: &Context) -> bool {
        self.replies_of_this_term(cx).any(|(_, reply)| reply.own_decree == cx.accepted.decree())
    }

    /// Returns the introductions for the added members, or `None` until a vote has been committed since each
    /// of their replies. See [`Engine::introductions`](crate::engine::Engine::introductions).
    pub(in crate::engine) fn introductions(&self, cx: &Context) -> Option<Vec<(MemberId, Message)>> {
        let header = Header {
            configuration: cx.configuration.number.saturating_add(1),
            ..Header::anonymous(cx.version)
        };
        let mut introductions = Vec::new();
        for (member, reply) in self.replies_of_this_term(cx) {
            let has_committed_since = cx.passed > reply.own_decree;
            if !has_committed_since {
                return None;
            }
            // An introduction is an `Inquiry` that has the receiver's run number in place of its own number.
            introductions.push((*member, Named::Inquiry(header, reply.run).into()));
        }
        Some(introductions)
    }

    /// Records a primary's confirmation that this process started before the configuration with the number
    /// `configuration` began. The confirmation is ignored unless `run` is this process's random id.
    pub(in crate::engine) fn note_introduction(&mut self, cx: &Context, run: u64, configuration: u32) {
        if let Some(loss) = self.loss.as_mut()
            && run == cx.run
            && configuration > 0
        {
            loss.known_from.get_or_insert(configuration);
        }
    }

    /// Called when the vote for `decree` changes the configuration. Saves the random process ids of the added
    /// members that replied before that vote, for use in invitations. Saves nothing unless this replica was
    /// the original proposer (`is_own`), because a re-proposed or fetched change may have been committed
    /// before the replies.
    pub(in crate::engine) fn introduce_newcomers(&mut self, decree: Decree, is_own: bool) {
        self.newcomers.introduced.clear();
        for (member, reply) in mem::take(&mut self.newcomers.replies) {
            if is_own && reply.own_decree < decree {
                self.newcomers.introduced.insert(member, reply.run);
            }
        }
    }

    /// The run number (the random id of the member's process) to put into an invitation to `member`; 0 if
    /// unknown.
    pub(in crate::engine) fn run_of(&self, member: MemberId) -> u64 {
        self.newcomers.introduced.get(&member).copied().unwrap_or(0)
    }
}
