//! The sources that have gone silent in a transfer. Each has cost a receive timeout, so it is asked last [XFER-53].

use super::Answer;
use crate::types::MemberId;

/// So many are remembered. Inviters need not be members.
const MAX_SILENT: usize = 64;

#[derive(Debug, Default)]
pub(super) struct SilentSources {
    /// Those whose last transfer has ended so, the latest last.
    members: Vec<MemberId>,
    wait: Wait,
}

/// A round is decided by its first answers, and a silent source may well be the quickest to answer. So it waits for the others once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Wait {
    #[default]
    NotBegun,
    InThisRound,
    Over,
}

impl SilentSources {
    pub(super) fn add(&mut self, member: MemberId) {
        self.ask(member);
        self.members.push(member);
        self.members.drain(..self.members.len().saturating_sub(MAX_SILENT));
    }

    pub(super) fn has(&self, member: MemberId) -> bool {
        self.members.contains(&member)
    }

    /// A transfer from this member begins.
    pub(super) fn ask(&mut self, member: MemberId) {
        self.members.retain(|silent| *silent != member);
        self.wait = Wait::NotBegun;
    }

    pub(super) fn start_round(&mut self) {
        if self.wait == Wait::InThisRound {
            self.wait = Wait::Over;
        }
    }

    /// The candidates that were not silent, or else the one whose silence is the oldest. `None`: wait, because more answers
    /// `may_come`.
    pub(super) fn best(&mut self, mut candidates: Vec<Answer>, may_come: bool) -> Option<Vec<Answer>> {
        let rank = |answer: &Answer| self.members.iter().position(|silent| *silent == answer.member);
        let best = candidates.iter().map(rank).min().flatten();
        candidates.retain(|answer| rank(answer) == best);
        if best.is_some() && may_come && self.wait != Wait::Over {
            self.wait = Wait::InThisRound;
            return None;
        }
        Some(candidates)
    }
}
