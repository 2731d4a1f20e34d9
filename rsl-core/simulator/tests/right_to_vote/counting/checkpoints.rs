//! Three members found a set on a checkpoint. Members 1 and 2 may then be wiped, and copy the checkpoint of
//! another member.

use super::{Harm, Members, Rules, ids, majorities};

/// When a sound member whose log ends at a checkpoint says that the set has not begun.
#[derive(Clone, Copy, Debug, PartialEq)]
enum New {
    WhereAdmitted,
    Always,
    Never,
}

#[derive(Clone, Copy, Debug)]
struct Checkpoints {
    new: New,
    /// Nobody is wiped before member 0 has left the position at which it was admitted.
    has_witness: bool,
    /// An operator may vouch for member 0 while it holds everything.
    vouches: bool,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Member {
    is_sound: bool,
    held: u8,
    /// The log has entries after the checkpoint.
    has_entries: bool,
    admitted_at: u8,
    heard_begun: bool,
    /// The position at which each other member has said that the set has not begun.
    answers: [Option<u8>; 3],
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct State {
    members: [Member; 3],
    committed: u8,
    wiped: Members,
    is_lost: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    /// The first member hears the second, and copies its checkpoint if that is ahead.
    Hear(usize, usize),
    Found(usize),
    Commit(Members),
    Checkpoint(usize),
    Wipe(usize),
    Vouch,
}

impl Checkpoints {
    fn states_begun(&self, member: &Member) -> bool {
        let is_new = match self.new {
            New::WhereAdmitted => member.held == member.admitted_at,
            New::Always => true,
            New::Never => false,
        };
        member.heard_begun || member.has_entries || (member.is_sound && !is_new)
    }
}

impl Rules for Checkpoints {
    type State = State;
    type Step = Step;

    fn starts(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        let mut steps = vec![Step::Checkpoint(0)];
        for id in (0..3).filter(|id| !state.members[*id].is_sound) {
            steps.extend([Step::Hear(id, (id + 1) % 3), Step::Hear(id, (id + 2) % 3), Step::Found(id)]);
        }
        if state.committed < 3 {
            let is_sound = |quorum: &Members| ids(*quorum).all(|id| state.members[id].is_sound);
            steps.extend(majorities(0b111).filter(is_sound).map(Step::Commit));
        }
        if state.members[0].held > 0 || (!self.has_witness && state.committed > 0) {
            steps.extend(ids(0b110 & !state.wiped).map(Step::Wipe));
        }
        let is_complete = state.members[0].is_sound && state.members[0].held == state.committed;
        steps.extend((self.vouches && is_complete).then_some(Step::Vouch));
        steps
    }

    fn take(&self, mut state: State, step: Step) -> Option<State> {
        match step {
            Step::Hear(id, other) => {
                let stated = state.members[other];
                let member = &mut state.members[id];
                member.heard_begun |= self.states_begun(&stated);
                member.answers[other] = Some(stated.held);
                if member.heard_begun {
                    member.answers = [None; 3];
                }
                if !stated.has_entries {
                    member.held = member.held.max(stated.held);
                }
            }
            Step::Found(id) => {
                let Member { held, answers, .. } = state.members[id];
                if answers.iter().filter(|answer| **answer == Some(held)).count() < 2 {
                    return None;
                }
                state.members[id] = Member { is_sound: true, held, admitted_at: held, ..Member::default() };
            }
            Step::Commit(quorum) => {
                state.is_lost |= ids(quorum).all(|id| state.members[id].held < state.committed);
                state.committed += 1;
                for id in ids(quorum) {
                    (state.members[id].held, state.members[id].has_entries) = (state.committed, true);
                }
            }
            Step::Checkpoint(id) => state.members[id].has_entries = false,
            Step::Wipe(id) => {
                state.members[id] = Member::default();
                state.wiped |= 1 << id;
            }
            Step::Vouch => state.members[0].admitted_at = state.members[0].held,
        }
        Some(state)
    }

    fn shows(&self, state: &State, harm: Harm) -> bool {
        let cannot_begin = state.committed == 0 && state.members.iter().any(|member| member.heard_begun);
        (harm == Harm::Lost && state.is_lost) || (harm == Harm::ShutOut && cannot_begin)
    }

    /// Both wiped members have copied a checkpoint that lacks a commit, and wait.
    fn has_reached_event(&self, state: &State) -> bool {
        let waits = |member: &Member| member.heard_begun && (1..state.committed).contains(&member.held);
        state.wiped == 0b110 && state.members[1..].iter().all(waits)
    }
}

const DESIGN: Checkpoints = Checkpoints { new: New::WhereAdmitted, has_witness: true, vouches: false };

#[test]
fn a_checkpoint_is_new_only_where_the_member_was_admitted() {
    DESIGN.holds();
    Checkpoints { new: New::Always, ..DESIGN }.breaks(Harm::Lost);
    Checkpoints { new: New::Never, ..DESIGN }.breaks(Harm::ShutOut);
}

#[test]
fn a_founder_that_has_missed_everything_is_no_witness() {
    Checkpoints { has_witness: false, ..DESIGN }.breaks(Harm::Lost);
}

/// The operator's word outlasts the loss that it was meant for, and covers a later one.
#[test]
fn vouching_must_not_take_back_begun() {
    Checkpoints { vouches: true, ..DESIGN }.breaks(Harm::Lost);
}
