//! Members that a change adds. A primary that has heard from their directories before it proposes the change tells them so:
//! they cannot have voted in the new configuration, and need not ask anybody whether they may [HARD-395].

use std::collections::BTreeMap;
use std::mem;

use super::Admission;
use crate::engine::context::Context;
use crate::types::{Decree, MemberId};
use crate::wire::InquiryResponse;

/// The runs of the added members that this replica knows.
#[derive(Debug, Default)]
pub(super) struct Newcomers {
    /// For the next change: the run of each, and the newest decree here when it answered.
    heard: BTreeMap<MemberId, (u64, Decree)>,
    /// The runs that began before the present configuration.
    known: BTreeMap<MemberId, u64>,
}

impl Admission {
    /// Takes the answer of a member of the set of the next [`ChangeConfiguration`](crate::engine::Command::ChangeConfiguration).
    pub(in crate::engine) fn on_newcomer(&mut self, cx: &Context, answer: &InquiryResponse) {
        if let Some(doubt) = answer.doubt {
            self.newcomers.heard.insert(answer.status.header.member, (doubt.run, cx.accepted.decree()));
        }
    }

    /// The configuration changes by the vote of `decree`. `is_own`: this replica was the first to propose it. A
    /// change that it has only repeated or learned may have been chosen before the answers.
    pub(in crate::engine) fn introduce_newcomers(&mut self, decree: Decree, is_own: bool) {
        let heard = mem::take(&mut self.newcomers.heard).into_iter();
        let before = heard.filter(|(_, (_, newest))| is_own && *newest < decree);
        self.newcomers.known = before.map(|(member, (run, _))| (member, run)).collect();
    }

    /// The run that an invitation to this member names; 0 if none.
    pub(in crate::engine) fn run_of(&self, member: MemberId) -> u64 {
        self.newcomers.known.get(&member).copied().unwrap_or(0)
    }
}
