//! Three empty directories found a set, while their lists differ or one of them is wiped.

use super::{Harm, Members, Rules, has, ids, is_majority, majorities};

const ALONE: Members = 0b001;
const ALL: Members = 0b111;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Quorum {
    Majority,
    All,
    /// As `All`, and nobody votes before all have recorded the list.
    AllRecorded,
}

/// What members 1 and 2 must have heard before they count each other. Founding by a majority is not safe
/// without it.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Warning {
    None,
    /// One of the two has heard member 0 state that the set has begun.
    Begun,
    /// One of the two has heard member 0 state another list.
    OtherList,
}

#[derive(Clone, Copy, Debug)]
struct Founding {
    /// Members 1 and 2 always have the list of all three.
    list_of_first: Members,
    quorum: Quorum,
    warning: Warning,
    stores_begun: bool,
    stores_other_list: bool,
    compares_lists: bool,
    wipes: bool,
    /// Member 0 may restart with another list while it is in doubt, because it has recorded none yet.
    relists: bool,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Member {
    list: Members,
    is_sound: bool,
    held: u8,
    heard_begun: bool,
    agreeing: Members,
    differing: Members,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct State {
    members: [Member; 3],
    committed: u8,
    is_warned: bool,
    has_wiped: bool,
    is_lost: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    /// The first member hears the second.
    Hear(usize, usize),
    Found(usize),
    Commit(Members),
    Restart(usize),
    Wipe(usize),
    Relist(Members),
}

impl Rules for Founding {
    type State = State;
    type Step = Step;

    fn starts(&self) -> Vec<State> {
        let members = [self.list_of_first, ALL, ALL].map(|list| Member { list, ..Member::default() });
        vec![State { members, ..State::default() }]
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        let mut steps = Vec::new();
        for (id, member) in state.members.iter().enumerate() {
            if !member.is_sound {
                steps.extend(ids(member.list & !(1 << id)).map(|other| Step::Hear(id, other)));
                steps.extend([Step::Found(id), Step::Restart(id)]);
            } else if state.committed < 2 {
                steps.extend(majorities(member.list).filter(|quorum| has(*quorum, id)).map(Step::Commit));
            }
        }
        steps.extend((self.wipes && !state.has_wiped).then_some(Step::Wipe(1)));
        if self.relists && !state.members[0].is_sound {
            steps.extend([Step::Relist(ALONE), Step::Relist(ALL)]);
        }
        steps
    }

    fn take(&self, mut state: State, step: Step) -> Option<State> {
        match step {
            Step::Hear(id, other) => {
                if id > 0 && other > 0 && self.warning != Warning::None && !state.is_warned {
                    return None;
                }
                let stated = state.members[other];
                let member = &mut state.members[id];
                let begun = stated.held > 0 || stated.heard_begun;
                let differs = stated.list != member.list;
                // A member that is refused for its list is still believed when it says that the set has
                // begun.
                member.heard_begun |= begun;
                if differs && self.compares_lists {
                    member.differing |= 1 << other;
                    member.agreeing &= !(1 << other);
                } else {
                    member.agreeing |= 1 << other;
                    member.differing &= !(1 << other);
                }
                state.is_warned |= match self.warning {
                    Warning::None => false,
                    Warning::Begun => other == 0 && begun && (!self.wipes || state.has_wiped),
                    Warning::OtherList => differs,
                };
            }
            Step::Found(id) => {
                let member = state.members[id];
                let agreeing = member.agreeing | (1 << id);
                let is_enough = match self.quorum {
                    Quorum::Majority => is_majority(agreeing, member.list),
                    Quorum::All | Quorum::AllRecorded => agreeing == member.list,
                };
                // The warning is of use only to a member that has not founded yet.
                let is_early = id == 2 && self.warning != Warning::None && !state.is_warned;
                if !is_enough || is_early || member.heard_begun || member.differing != 0 {
                    return None;
                }
                state.members[id] = Member { list: member.list, is_sound: true, ..Member::default() };
            }
            Step::Commit(quorum) => {
                let list = state.members[ids(quorum).next()?].list;
                let fits = |id: usize| state.members[id].is_sound && state.members[id].list == list;
                let has_begun = ids(quorum).any(|id| state.members[id].held > 0);
                let needed = if self.quorum == Quorum::AllRecorded && !has_begun { list } else { quorum };
                if !is_majority(quorum, list) || quorum & !list != 0 || !ids(needed).all(fits) {
                    return None;
                }
                state.is_lost |= ids(quorum).all(|id| state.members[id].held < state.committed);
                state.committed += 1;
                ids(quorum).for_each(|id| state.members[id].held = state.committed);
            }
            Step::Restart(id) => {
                let member = &mut state.members[id];
                member.agreeing = 0;
                member.heard_begun &= self.stores_begun;
                if !self.stores_other_list {
                    member.differing = 0;
                }
            }
            Step::Wipe(id) => {
                state.members[id] = Member { list: ALL, ..Member::default() };
                state.has_wiped = true;
            }
            Step::Relist(list) => {
                state.members[0] =
                    Member { list, heard_begun: state.members[0].heard_begun, ..Member::default() };
            }
        }
        Some(state)
    }

    fn shows(&self, state: &State, harm: Harm) -> bool {
        harm == Harm::Lost && state.is_lost
    }

    /// The set serves, and a member in doubt has been kept from founding.
    fn has_reached_event(&self, state: &State) -> bool {
        state.committed > 0 && state.members.iter().any(|member| member.heard_begun && member.agreeing != 0)
    }
}

/// Member 0 is a set of its own. Members 1 and 2 are started with the intended list before anybody has added
/// them.
const NEWCOMERS: Founding = Founding {
    list_of_first: ALONE,
    quorum: Quorum::Majority,
    warning: Warning::Begun,
    stores_begun: true,
    stores_other_list: false,
    compares_lists: true,
    wipes: false,
    relists: false,
};

const BY_ALL: Founding = Founding { quorum: Quorum::All, warning: Warning::None, ..NEWCOMERS };

#[test]
fn founding_by_all_needs_equal_lists() {
    BY_ALL.holds();
    Founding { compares_lists: false, ..BY_ALL }.breaks(Harm::Lost);
}

#[test]
fn begun_must_be_stored() {
    for check in [NEWCOMERS, Founding { list_of_first: ALL, wipes: true, ..NEWCOMERS }] {
        check.holds();
        Founding { stores_begun: false, ..check }.breaks(Harm::Lost);
    }
}

#[test]
fn a_majority_that_never_reached_the_existing_member_is_not_detected() {
    Founding { warning: Warning::None, ..NEWCOMERS }.breaks(Harm::Lost);
}

/// Member 0 may state its list before it has accepted anything, and then `begun` does not warn.
#[test]
fn another_list_must_be_stored_too() {
    let check = Founding { warning: Warning::OtherList, ..NEWCOMERS };
    check.breaks(Harm::Lost);
    Founding { stores_other_list: true, ..check }.holds();
}

/// An answer does not bind an empty directory, which can later found a set with another list.
#[test]
fn founding_by_all_survives_a_changed_list_only_if_all_have_recorded_theirs() {
    let check = Founding { relists: true, ..BY_ALL };
    check.breaks(Harm::Lost);
    Founding { quorum: Quorum::AllRecorded, ..check }.holds();
}
