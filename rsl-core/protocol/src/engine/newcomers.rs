//! Members that a change adds. A primary that has heard from their directories before it proposes the change tells them so:
//! they cannot have voted in the new configuration, and need not ask anybody whether they may [HARD-395].

use std::collections::BTreeMap;

use super::core::Engine;
use crate::types::{Decree, MemberId, ProtocolVersion};
use crate::wire::{Message, Numbered, StatusResponse};

/// The runs of the added members that this replica knows.
#[derive(Debug, Default)]
pub(super) struct Newcomers {
    /// For the next change: the run of each, and the newest decree here when it answered.
    heard: BTreeMap<MemberId, (u64, Decree)>,
    /// The runs that began before the present configuration.
    known: BTreeMap<MemberId, u64>,
}

impl Newcomers {
    /// The configuration changes by the vote of `decree`. `is_own`: this replica was the first to propose it. A
    /// change that it has only repeated or learned may have been chosen before the answers.
    pub(super) fn change(&mut self, decree: Decree, is_own: bool) {
        let heard = std::mem::take(&mut self.heard).into_iter();
        let before = heard.filter(|(_, (_, newest))| is_own && *newest < decree);
        self.known = before.map(|(member, (run, _))| (member, run)).collect();
    }

    /// The run that an invitation to this member names; 0 if none.
    pub(super) fn run_of(&self, member: MemberId) -> u64 {
        self.known.get(&member).copied().unwrap_or(0)
    }
}

impl Engine {
    /// The message for the learn port of each member that a change adds. Its answer is a [`Event`](super::Event).
    #[must_use]
    pub const fn question_for_newcomers(version: ProtocolVersion) -> Message {
        Message::StatusQuery(Numbered::Inquiry(0).query(version))
    }

    /// Takes the answer of a member of the set of the next [`ChangeConfiguration`](super::Command::ChangeConfiguration).
    pub(super) fn on_newcomer(&mut self, answer: &StatusResponse) {
        if let Some(doubt) = answer.doubt() {
            self.membership.newcomers.heard.insert(answer.header.member, (doubt.run, self.accepted.decree()));
        }
    }
}
