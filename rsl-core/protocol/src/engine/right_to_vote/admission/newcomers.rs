//! Members that a change adds. They cannot have voted in a configuration that begins after their process has, so they need not ask
//! anybody whether they may [HARD-395].
//!
//! The primary hears from their processes, gets a vote chosen, and tells them before it proposes the change. The vote proves that the
//! next configuration has not begun. The receivers keep that in their directories, so it outlives every process. For members of
//! earlier releases, the invitations of the primary say the same after the change.

use std::collections::BTreeMap;
use std::mem;

use super::Admission;
use crate::engine::context::{Context, Role, Term};
use crate::engine::proposer::Proposer;
use crate::types::{Decree, MemberId};
use crate::wire::{Header, InquiryResponse, Message, Named};

/// The answer of a new directory.
#[derive(Clone, Copy, Debug)]
struct Heard {
    run: u64,
    /// The newest decree here at that time, and the term if this replica had got a vote chosen in it.
    newest: Decree,
    term: Option<Term>,
}

/// The runs of the added members that this replica knows.
#[derive(Debug, Default)]
pub(super) struct Newcomers {
    /// For the next change.
    heard: BTreeMap<MemberId, Heard>,
    /// The runs that began before the present configuration.
    known: BTreeMap<MemberId, u64>,
}

impl Admission {
    /// Takes the answer of a member of the set of the next [`ChangeConfiguration`](crate::engine::Command::ChangeConfiguration).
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

    /// Whether the primary has proposed nothing since an answer.
    pub(in crate::engine) fn needs_vote(&self, cx: &Context) -> bool {
        self.heard_in_this_term(cx).any(|(_, heard)| heard.newest == cx.accepted.decree())
    }

    /// See [`Engine::introductions`](crate::engine::Engine::introductions).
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

    /// A primary says that the run `run` began before this configuration.
    pub(in crate::engine) fn note_introduction(&mut self, cx: &Context, run: u64, configuration: u32) {
        if let Some(loss) = self.loss.as_mut().filter(|_| run == cx.run && configuration > 0) {
            loss.known_from.get_or_insert(configuration);
        }
    }

    /// The configuration changes by the vote of `decree`. `is_own`: this replica was the first to propose it. A
    /// change that it has only repeated or learned may have been chosen before the answers.
    pub(in crate::engine) fn introduce_newcomers(&mut self, decree: Decree, is_own: bool) {
        let heard = mem::take(&mut self.newcomers.heard).into_iter();
        let before = heard.filter(|(_, heard)| is_own && heard.newest < decree);
        self.newcomers.known = before.map(|(member, heard)| (member, heard.run)).collect();
    }

    /// The run that an invitation to this member names; 0 if none.
    pub(in crate::engine) fn run_of(&self, member: MemberId) -> u64 {
        self.newcomers.known.get(&member).copied().unwrap_or(0)
    }
}
