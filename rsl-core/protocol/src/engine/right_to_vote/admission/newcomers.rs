//! Admits the members that a configuration change adds. If a member's process started before the
//! configuration began, the member cannot have lost any vote of that configuration. It may therefore vote
//! without querying the other members [HARD-395].
//!
//! Before it proposes the change, the primary gets an answer from each added member, commits a vote, and
//! sends each added member an *introduction*. That message says that the receiver's process started before
//! the next configuration. The committed vote proves that the next configuration has not begun. The receiver
//! stores the introduction on disk, so that a restart does not lose it. Members of earlier releases get the
//! same information from the primary's invitations after the change.

use std::collections::BTreeMap;
use std::mem;

use super::Admission;
use crate::engine::context::{Context, Role, Term};
use crate::engine::proposer::Proposer;
use crate::types::{Decree, MemberId};
use crate::wire::{Header, InquiryResponse, Message, Named};

/// The answer of an added member whose data directory is new.
#[derive(Clone, Copy, Debug)]
struct Heard {
    run: u64,
    /// This replica's newest decree when the reply arrived.
    newest: Decree,
    /// The term in which the reply arrived. Set only if this replica was primary and had committed a vote.
    term: Option<Term>,
}

/// The run numbers of the added members, as far as this replica knows them. A run number is a random id that
/// a member draws at each start.
#[derive(Debug, Default)]
pub(super) struct Newcomers {
    /// The replies from the members that the next membership change will add.
    heard: BTreeMap<MemberId, Heard>,
    /// Maps each added member to the random id of its process. Only processes that started before the current
    /// configuration are listed.
    known: BTreeMap<MemberId, u64>,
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
            let heard = Heard { run: doubt.run, newest: cx.accepted.decree(), term };
            self.newcomers.heard.insert(answer.status.header.member, heard);
        }
    }

    fn heard_in_this_term<'a>(&'a self, cx: &'a Context) -> impl Iterator<Item = (&'a MemberId, &'a Heard)> {
        self.newcomers
            .heard
            .iter()
            .filter(|(_, heard)| cx.role == Role::Primary && heard.term == Some(cx.term()))
    }

    /// Returns true if the primary must propose a vote, because it has proposed none since an added member
    /// replied. Committing that vote proves that the member's process started before the next configuration.
    pub(in crate::engine) fn needs_vote(&self, cx: &Context) -> bool {
        self.heard_in_this_term(cx).any(|(_, heard)| heard.newest == cx.accepted.decree())
    }

    /// Returns the messages that let added members vote in the next configuration. See
    /// [`Engine::introductions`](crate::engine::Engine::introductions).
    pub(in crate::engine) fn introductions(&self, cx: &Context) -> Option<Vec<(MemberId, Message)>> {
        let header = Header {
            configuration: cx.configuration.number.saturating_add(1),
            ..Header::anonymous(cx.version)
        };
        let introduction = |(member, heard): (&MemberId, &Heard)| {
            (cx.passed > heard.newest).then(|| (*member, Named::Inquiry(header, heard.run).into()))
        };
        self.heard_in_this_term(cx).map(introduction).collect()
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
        let heard = mem::take(&mut self.newcomers.heard).into_iter();
        let before = heard.filter(|(_, heard)| is_own && heard.newest < decree);
        self.newcomers.known = before.map(|(member, heard)| (member, heard.run)).collect();
    }

    /// The run number (the random id of the member's process) to put into an invitation to `member`; 0 if
    /// unknown.
    pub(in crate::engine) fn run_of(&self, member: MemberId) -> u64 {
        self.newcomers.known.get(&member).copied().unwrap_or(0)
    }
}
