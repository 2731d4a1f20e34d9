//! Members that a change of the configuration adds. Such a member cannot have voted in a configuration that begins after its process has
//! started, so it may vote there without asking anybody [HARD-395].
//!
//! Before it proposes the change, the primary gets an answer from each added member, commits a vote, and sends each added member an
//! *introduction*. That message says that the receiver's process started before the next configuration. The committed vote proves that the
//! next configuration has not begun. The receiver stores the introduction on disk, so that a restart does not lose it. Members of earlier
//! releases get the same information from the primary's invitations after the change.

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
    /// This replica's newest decree when the answer arrived. `term` is set if this replica was primary at that time, and had committed a
    /// vote.
    newest: Decree,
    term: Option<Term>,
}

/// The run numbers of the added members, as far as this replica knows them. A run number is a random id that a member draws at each start.
#[derive(Debug, Default)]
pub(super) struct Newcomers {
    /// The answers of the members that the next change adds.
    heard: BTreeMap<MemberId, Heard>,
    /// The run number (random id of the process) of each added member that started before the present configuration began.
    known: BTreeMap<MemberId, u64>,
}

impl Admission {
    /// Takes the answer of a member that the next [`ChangeConfiguration`](crate::engine::Command::ChangeConfiguration)
    /// lists.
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

    /// Whether the primary has to propose a vote, because it has proposed none since a new member answered.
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

    /// Records a primary's report that the process identified by `run` started before `configuration` began.
    pub(in crate::engine) fn note_introduction(&mut self, cx: &Context, run: u64, configuration: u32) {
        if let Some(loss) = self.loss.as_mut().filter(|_| run == cx.run && configuration > 0) {
            loss.known_from.get_or_insert(configuration);
        }
    }

    /// Called when the vote for `decree` changes the configuration. For the invitations, keeps the run numbers (random ids of the
    /// processes) of the added members that answered before that vote. Keeps none unless this replica first proposed the change (`is_own`),
    /// because a re-proposed or learned change may have been chosen before the answers.
    pub(in crate::engine) fn introduce_newcomers(&mut self, decree: Decree, is_own: bool) {
        let heard = mem::take(&mut self.newcomers.heard).into_iter();
        let before = heard.filter(|(_, heard)| is_own && heard.newest < decree);
        self.newcomers.known = before.map(|(member, heard)| (member, heard.run)).collect();
    }

    /// The run number (the random id of the member's process) to put into an invitation to `member`; 0 if unknown.
    pub(in crate::engine) fn run_of(&self, member: MemberId) -> u64 {
        self.newcomers.known.get(&member).copied().unwrap_or(0)
    }
}
