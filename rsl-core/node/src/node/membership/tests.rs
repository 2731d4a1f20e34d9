//! The judge and the steps [V7-90] [V7-93].

use std::sync::Arc;

use super::Wishes;
use super::judge::{EditError, Lists, edited, is_met, is_settled};
use super::review::ChangeRefused;
use super::step::{Facts, Step, needs_known_releases, next_step};
use super::wish::{OpenWish, View, Wish, WishState};
use crate::engine::{Role, Status};
use crate::node::queries::questions_for;
use crate::shared::{CallbackLock, NodeState, RequestQueue};
use crate::types::{
    Ballot, Configuration, Decree, Instant, MemberId, MemberSet, Node, Position, ProtocolVersion,
};
use crate::wire::admin::{Edit, MAX_LISTED};
use crate::wire::{Announcement, Echo, Header, LogRange, MemberNote, Obstacle, StatusResponse};

/// "4" is member 4, "4n" has no vote, "4a" has an application port, and "4m" is at another address. "4h" has
/// a host name too, and "4hu" has only that name.
fn node(word: &str) -> Node {
    let id = word[..1].parse().unwrap();
    let ip: [u8; 4] =
        if word.contains('u') { [0; 4] } else { [10, 0, word.contains('m').into(), word.as_bytes()[0]] };
    let name = if word.contains('h') { "a.example" } else { "" };
    let app_port = u16::from(word.contains('a'));
    Node { id, ip: ip.into(), rsl_port: 1, learn_port: 0, app_port, host_name: name.into() }
        .voting(!word.contains('n'))
}

fn set(text: &str) -> MemberSet {
    MemberSet { nodes: text.split_whitespace().map(node).collect(), ..MemberSet::default() }
}

fn ids(text: &str) -> Vec<MemberId> {
    set(text).nodes.iter().map(|node| node.id).collect()
}

/// "1 2 + 4n > 1 4": the members 1 and 2 have added 4 without a vote, and want 1 and 4.
fn lists(text: &str) -> Lists {
    let (present, wanted) = text.split_once('>').unzip();
    let (present, before) = (present.unwrap_or(text), text.split(['+', '>']).next().unwrap());
    let present = set(&present.replace('+', ""));
    let members = wanted.map_or(present.clone(), |wanted| {
        present.with_wish_from(5, &set(wanted).nodes, &set(before)).unwrap()
    });
    Lists::of(&Configuration { number: 5, initial_decree: Decree(9), members: Arc::new(members) })
}

/// The primary is member 1. The members in `failed` have not taken over.
fn step(present: &str, wanted: &str, members: [&str; 4]) -> Step {
    step_with(present, wanted, members, |_| {})
}

fn step_with(
    present: &str,
    wanted: &str,
    [down, behind, legacy, failed]: [&str; 4],
    adjust: impl Fn(&mut Facts<'_>),
) -> Step {
    let lists = lists(present);
    let mut facts = Facts {
        primary: node("1").id,
        has_checkpoint: true,
        failed: &ids(failed),
        is_pausing: false,
        is_new: false,
        lot: 0,
        turn: 0,
        early_voter: lists.early_voter(),
        is_forced: false,
        is_unforced_list: true,
        follows: &|member| !ids(down).contains(&member),
        is_ready: &|member| !ids(behind).contains(&member),
        lacks_non_voting: &|member| ids(legacy).contains(&member),
        takes_wishes: &|member| !ids(legacy).contains(&member),
    };
    adjust(&mut facts);
    next_step(&lists, &set(wanted), &facts)
}

/// The status of a secondary that has executed the configuration of `lists`.
fn secondary(lists: &Lists) -> Status {
    Status {
        role: Role::Secondary,
        is_primary: false,
        version: ProtocolVersion::V6,
        accepted: Position::default(),
        accepted_configuration: lists.number,
        promised: Ballot::EMPTY,
        passed: Decree::ZERO,
        executed: Decree::ZERO,
        log_range: LogRange::default(),
        configuration: lists.number,
        state_configuration: lists.number,
        state_members: Arc::new(lists.present.clone()),
        defunct: 0,
        logs: Vec::new(),
        save_at: None,
        copy_at: None,
        saving: false,
        current_primary: None,
        received_at: None,
        votes: Vec::new(),
    }
}

fn change(text: &str) -> Step {
    Step::Change(set(text).nodes)
}

fn refusal(present: &str, edit: &Edit) -> String {
    lists(present).judge(edit).unwrap_err().into()
}

/// [V7-93]
#[test]
fn a_dead_machine_is_replaced_without_a_fourth_voter() {
    assert_eq!(step("1 2 3", "1 2 4", ["3", "", "", ""]), change("1 2 3 4n"));
    assert_eq!(step("1 2 3 4n", "1 2 4", ["3", "4", "", ""]), Step::Wait(Obstacle::CatchUp(ids("4"))));
    assert_eq!(step("1 2 3 4n", "1 2 4", ["3", "", "", ""]), change("1 2 4"));
    assert_eq!(step("1 2 3 9n + 4n > 1 2 4", "1 2 5", ["3", "4", "", ""]), change("1 2 3 9n 5n"));
}

#[test]
fn a_primary_that_leaves_hands_over_to_a_voter_that_stays() {
    assert_eq!(step("1 2 3", "2 3", ["", "2", "", ""]), Step::HandOver(node("3").id));
    assert_eq!(step("1 2 3", "2 3", ["", "", "2", ""]), Step::HandOver(node("3").id));
    assert_eq!(step("1 2 3", "2 3", ["", "2 3", "", ""]), Step::HandOver(node("2").id));
    assert_eq!(step("1 2 3", "1 2", ["", "1 2 3", "", ""]), change("1 2"));
}

/// The writes would be slowed until the voter has applied its backlog [V7-95].
#[test]
fn a_ready_newcomer_is_a_better_successor_than_a_voter_that_lags() {
    let present = "1 2 3 + 4n 5n > 2 4 5";
    assert_eq!(step(present, "2 4 5", [""; 4]), Step::HandOver(node("2").id));
    assert_eq!(step(present, "2 4 5", ["", "2", "", ""]), change("1 2 3 4 5n"));
    assert_eq!(step(present, "2 4 5", ["", "2", "", "4 5"]), Step::HandOver(node("2").id));
}

/// [V7-94]
#[test]
fn only_force_or_a_legacy_successor_skips_the_handover() {
    assert_eq!(step("1 2 3", "2 3", ["", "", "2 3", ""]), change("2 3"));
    assert_eq!(step("1 2 3", "2 3", ["", "", "2", "3"]), change("2 3"));
    assert_eq!(step_with("1 2 3", "2 3", [""; 4], |facts| facts.is_forced = true), change("2 3"));
    assert_eq!(step("1 2 3", "2 3", ["", "", "", "3 2"]), Step::HandOver(node("3").id));
}

/// [V7-94] [V7-96]
#[test]
fn a_new_voter_takes_over_before_the_old_ones_leave() {
    assert_eq!(step("1 2 3 + 4n 5n 6n > 4 5 6", "4 5 6", [""; 4]), change("1 2 3 4 5n 6n"));
    let promoted = "1 2 3 + 4 5n 6n > 4 5 6";
    assert_eq!(step(promoted, "4 5 6", ["", "4 5 6", "", ""]), Step::HandOver(node("4").id));
    let at_4 = |down| step_with(promoted, "4 5 6", [down, "", "", ""], |facts| facts.primary = node("4").id);
    assert_eq!(at_4(""), change("4 5 6"));
    assert_eq!(at_4("5 6"), Step::Wait(Obstacle::CatchUp(ids("5 6"))));
}

/// [V7-96]
#[test]
fn a_failed_handover_takes_the_early_vote_back() {
    let pausing = |present| step_with(present, "3 4 5", ["", "", "", "3 4"], |facts| facts.is_pausing = true);
    assert_eq!(pausing("1 2 3 + 4 5n > 3 4 5"), change("1 2 3 4n 5n"));
    assert_eq!(pausing("1 2 3 + 4n 5n > 3 4 5"), Step::Wait(Obstacle::NoSuccessor(ids("3 4"))));
    assert_eq!(step("1 2 3 + 4n 5n > 3 4 5", "3 4 5", ["", "", "", "3 4"]), change("1 2 3 4n 5"));
}

/// [V7-95]
#[test]
fn primaries_that_know_of_no_failure_try_different_successors() {
    let joined = "1 2 3 + 4n 5n 6n > 4 5 6";
    let in_turn = |turn| step_with(joined, "4 5 6", [""; 4], |facts| facts.turn = turn);
    assert_eq!([4, 5, 6].map(in_turn), ["1 2 3 4n 5 6n", "1 2 3 4n 5n 6", "1 2 3 4 5n 6n"].map(change));
    let by_lot = |lot| step_with("1 2 3", "2 3", [""; 4], |facts| facts.lot = lot);
    assert_eq!([8, u64::MAX].map(by_lot), ["2", "3"].map(|word| Step::HandOver(node(word).id)));
}

/// [V7-96]
#[test]
fn a_new_primary_delays_only_an_early_vote() {
    let as_new = |present, wanted| step_with(present, wanted, [""; 4], |facts| facts.is_new = true);
    assert_eq!(as_new("1 2 3 + 4n 5n > 4 5", "4 5"), Step::Wait(Obstacle::Changing));
    assert_eq!(as_new("1 2 3 + 4 5n > 4 5", "4 5"), Step::HandOver(node("4").id));
    assert_eq!(as_new("1 2 3", "2 3"), Step::HandOver(node("2").id));
    assert_eq!(as_new("1 2 3 + 4n > 1 2 4", "1 2 4"), change("1 2 4"));
}

/// Reviews the addition of member 4, whose status reply has this announcement.
fn review_of_newcomer(
    state: &NodeState,
    announcement: Option<Announcement>,
    is_forced: bool,
) -> Result<Vec<(MemberId, u64)>, ChangeRefused> {
    let newcomer = node("4");
    let status = StatusResponse {
        header: Header::new(ProtocolVersion::V6, newcomer.id, Decree::ZERO, 0, Ballot::EMPTY),
        query: Position::default(),
        last_received_ago: 0,
        log: LogRange::default(),
        max_ballot: Ballot::EMPTY,
        state: 0,
    };
    let shown = lists("1 2 3").shown(None);
    let change = questions_for(shown, ProtocolVersion::V6, &Edit::Add(node("4")), is_forced).unwrap();
    change.review_newcomers(state, vec![(newcomer.id, Some((status, announcement)))], |_, _| Vec::new())
}

/// [V7-102]
#[test]
fn a_newcomer_is_refused_if_its_features_show_a_release_that_is_too_old() {
    let state = NodeState::new(RequestQueue::new(1, 1), 0, CallbackLock::default());
    let directory = crate::types::DirectoryId::from_bytes([1; 16]).unwrap();
    let mut announcement = Announcement::new(1, directory, [127, 0, 0, 1].into(), 1, 2);
    announcement.features = Announcement::REQUEST_HASHES - 1;
    assert_eq!(
        review_of_newcomer(&state, Some(announcement), true),
        Err(ChangeRefused::TooOld(node("4").id))
    );
    announcement.features |= Announcement::REQUEST_HASHES;
    assert!(review_of_newcomer(&state, Some(announcement), true).is_ok());
}

/// Each configuration begins at version 6, but a legacy member could not read what came before.
#[test]
fn a_legacy_newcomer_is_refused_after_pipelining_has_paused() {
    let state = NodeState::new(RequestQueue::new(1, 1), 0, CallbackLock::default());
    let newcomer = node("4");
    let review = |is_forced| review_of_newcomer(&state, None, is_forced);
    assert_eq!(review(false), Ok(vec![(newcomer.id, 0)]));
    state.progress.set_pipelining(true);
    state.progress.set_pipelining(false);
    for is_forced in [false, true] {
        assert_eq!(
            review(is_forced),
            Err(ChangeRefused::LegacyMember(newcomer.id, "several votes in flight"))
        );
    }
}

#[test]
fn an_early_vote_completes_no_command() {
    let shown = lists("1 2 + 4 5n > 2 4 5").shown(None);
    let is_done = |edit| is_settled(&shown.members, shown.early_voter, &edit);
    assert!(!is_done(Edit::Add(node("4"))));
    assert!(!is_done(Edit::Promote(node("4").id)));
    assert!(is_done(Edit::Promote(node("2").id)));
}

#[test]
fn another_list_gives_no_second_early_vote() {
    assert_eq!(step("1 + 4 5n > 4 5", "5", [""; 4]), change("1 4n 5n"));
    assert_eq!(step("1 + 4 5n > 4 5", "1 4 5", ["", "5", "", ""]), change("1 4n 5n"));
    assert_eq!(step("2 + 1 > 1", "5", [""; 4]), change("2 1 5n"));
    assert_eq!(step("2 + 1 5n > 5", "5", [""; 4]), Step::HandOver(node("2").id));
    assert!(refusal("1 + 4 5n > 4 5", &Edit::Remove(node("4").id)).contains("take the vote of 1"));
}

#[test]
fn a_cancellation_takes_the_early_vote_of_a_standby_back() {
    let members = Arc::new(set("1 2 9").with_wish_from(5, &set("9").nodes, &set("1 2 9n")).unwrap());
    let lists = Lists::of(&Configuration { number: 5, initial_decree: Decree(9), members });
    assert_eq!(lists.early_voter(), Some(node("9").id));
    for edit in [Edit::Cancel, Edit::Set(set("1 2").nodes)] {
        assert_eq!(lists.judge(&edit), Ok(set("1 2 9n")));
    }
}

#[test]
fn non_voting_members_leave_a_legacy_member_one_at_a_time() {
    for wanted in ["1 2 3 4n", "1 2 3 4 5n"] {
        assert_eq!(step("1 2 3 4n 5n", wanted, ["", "", "2", ""]), change(wanted));
    }
}

/// [V7-97] [V7-99]
#[test]
fn no_step_costs_the_working_majority() {
    assert_eq!(step("1 2 3", "1 3", ["3", "", "", ""]), Step::Wait(Obstacle::NoMajority(ids("3"))));
    assert_eq!(step("1 2 3", "1 2 3 4", ["", "", "2", ""]), change("1 2 3 4"));
    for (wanted, down) in [("1 2 3 4", "3"), ("1 2 3 4n", ""), ("1 2 3n", "")] {
        assert_eq!(step("1 2 3", wanted, [down, "", "2", ""]), Step::Wait(Obstacle::LegacyMembers(ids("2"))));
    }
}

/// [V7-99]
#[test]
fn beside_a_legacy_member_the_old_one_leaves_when_the_new_one_follows() {
    assert_eq!(step("1 2 3 4", "1 2 4", ["4", "", "3", ""]), Step::Wait(Obstacle::CatchUp(ids("4"))));
    assert_eq!(step("1 2 3 4", "1 2 4", ["", "", "3", ""]), change("1 2 4"));
}

/// [V7-98]
#[test]
fn beside_an_unheard_member_at_most_one_new_voter_catches_up() {
    // Whether the step waits in a set that has had no legacy members, and in one that has.
    for (present, next, wanted, waits) in [
        ("1 2 3", "1 2 3 4n", "1 2 4", [false, true]),
        ("1 2 3", "1 2 3 4n", "1 2 3 4n", [true, true]),
        ("1 2 3", "1 2n 3", "1 2n 3", [true, true]),
        ("1 2 3", "1 2 3 4n 5n", "1 4 5", [true, true]),
        ("1 2 3 4", "1 2 3", "1 2 3", [false, false]),
        ("1 2 3 9n", "1 2 3 9n 4n", "1 2 4 9n", [false, false]),
        ("1 2 3 > 1 4 5", "1 2 3 4n 5n", "1 4 5", [false, false]),
    ] {
        let needs = |legacy| needs_known_releases(&lists(present), &set(next).nodes, &set(wanted), legacy);
        assert_eq!([false, true].map(needs), waits, "{present} to {next}");
    }
}

/// [V7-93] [V7-97]
#[test]
fn a_move_comes_first() {
    assert_eq!(step("1 2 3 + 4n > 1 2 4", "1 2 4m", ["3 4", "4", "", ""]), change("1 2 3 4mn"));
    assert_eq!(step("1 + 2n > 1 2", "1m 2", ["2", "2", "", ""]), change("1m 2n"));
    assert_eq!(step("1 2 3", "1 2m 3", ["3", "", "", ""]), Step::Wait(Obstacle::NoMajority(ids("2 3"))));
    assert_eq!(step("1 2 3", "1 2m 3m", ["3", "", "", ""]), change("1 2 3m"));
}

#[test]
fn a_member_that_keeps_only_its_host_name_moves() {
    assert_eq!(step("1 2h 3", "1 2hu 3", ["3", "", "", ""]), Step::Wait(Obstacle::NoMajority(ids("2 3"))));
    assert_eq!(step("1 2h 3", "1 2hu 3", ["", "", "", ""]), change("1 2hu 3"));
    assert_eq!(step("1 2hu 3", "1 2h 3", ["3", "", "", ""]), change("1 2h 3"));
    let asked = |edit: Edit| {
        let change = questions_for(lists("1 2h 3").shown(None), ProtocolVersion::V6, &edit, false).unwrap();
        (change.members.nodes.len(), change.left_behind().count())
    };
    assert_eq!(asked(Edit::Move(node("2hu"))), (1, 1));
    assert_eq!(asked(Edit::Set(set("1 2hu 3").nodes)), (0, 0), "a list keeps the IP address");
}

#[test]
fn a_member_has_to_answer_at_an_added_ip_address() {
    for edit in [Edit::Move(node("2h")), Edit::Set(set("1 2h 3").nodes)] {
        let change = questions_for(lists("1 2hu 3").shown(None), ProtocolVersion::V6, &edit, false).unwrap();
        assert_eq!(change.members.nodes, [node("2h")]);
        assert!(!change.keeps(&node("2h")), "the query must not go to the address of the host name");
        assert_eq!(change.left_behind().count(), 1, "a copy of the member may run at that address");
    }
}

#[test]
fn a_primary_moves_only_if_the_others_are_a_majority() {
    assert_eq!(step("1 2 3", "1m 2m 3m", ["", "", "", ""]), change("1m 2 3"));
    assert_eq!(step("1 2 3", "1m 2m 3", ["", "", "", ""]), change("1m 2 3"));
    assert_eq!(step("1 2 3m", "1m 2 3m", ["3", "", "", ""]), Step::Wait(Obstacle::NoMajority(ids("1 3"))));
}

/// [V7-90]
#[test]
fn a_note_from_before_a_move_shows_no_connection() {
    let configuration =
        |number, text| Configuration { number, initial_decree: Decree(9), members: Arc::new(set(text)) };
    let note = |number| {
        let mut note = MemberNote::default();
        note.configuration = number;
        note.echo = Some(Echo::default());
        note
    };
    let moved = node("1").id;
    let mut wishes = Wishes::new(node("3").id, &configuration(5, "1 2 3"), 0, Instant(0));
    wishes.take_note(Instant(1), moved, note(6));
    wishes.enter(Instant(2), &configuration(6, "1m 2 3"));
    assert!(wishes.notes.heard(Instant(2)).is_empty(), "the receiver had the old addresses");
    wishes.take_note(Instant(3), moved, note(5));
    assert!(wishes.notes.heard(Instant(3)).is_empty(), "the sender had the old addresses");
    wishes.take_note(Instant(4), moved, note(6));
    assert_eq!(wishes.notes.heard(Instant(4)), [(moved, 0)]);
}

/// Member 2 has missed that member 4 was added. It must not answer that the set already has the wanted
/// members [V7-90].
#[test]
fn a_member_judges_a_change_only_after_the_primary_has_confirmed_its_view() {
    let wish = Wish {
        edit: Edit::Set(set("1 2 3").nodes),
        cookie: None,
        is_repeated: false,
        is_forced: false,
        newcomers: Vec::new(),
        watch: Box::new(|_| true),
    };
    let mut open = OpenWish::new(wish, 1);
    let mut follow = |present, is_confirmed| {
        let lists = lists(present);
        let view = View {
            now: Instant(1),
            own: node("2").id,
            status: &secondary(&lists),
            lists: &lists,
            obstacle: Obstacle::Changing,
            asker: None,
            is_confirmed: &|_| is_confirmed,
            is_ready: &|_| true,
            participates: true,
        };
        let mut offer = None;
        let state = open.advance(&view, &mut offer);
        (state, offer.map(|offer| offer.members))
    };
    assert_eq!(follow("1 2 3", false), (WishState::Offered(Obstacle::Changing), None));
    assert_eq!(follow("1 2 3 4", true), (WishState::Offered(Obstacle::Changing), Some(set("1 2 3"))));
    assert_eq!(follow("1 2 3", true), (WishState::Done, None));
}

/// [WIRE-70]
#[test]
fn members_keep_their_application_ports() {
    assert_eq!(step("1a 2a 3a", "1 2", ["", "", "", ""]), change("1a 2a"));
    assert_eq!(step("1a 2a 3a", "1 2 3m", ["", "", "", ""]), change("1a 2a 3ma"));
}

#[test]
fn an_edit_does_no_more_than_it_says() {
    let (three, four) = (node("3").id, node("4").id);
    for edit in [Edit::Remove(four), Edit::Demote(four), Edit::Add(node("4n"))] {
        assert!(refusal("1 2 3 + 4n > 1 4", &edit).contains("would still take the vote of 2, 3"));
    }
    assert!(refusal("1 2 3 + 4n > 1 2 4", &Edit::Promote(three)).contains("removes member 3"));
    assert!(refusal("1 2 3", &Edit::Set(set("1 1 2 3").nodes)).contains("names member 1 twice"));
    assert!(refusal("1", &Edit::Set(vec![node("1"); MAX_LISTED + 1])).contains("may have 64"));
    let adding = lists("1 2 3 + 4n > 1 2 3 4");
    assert_eq!(adding.judge(&Edit::Remove(four)), Ok(set("1 2 3")));
    assert_eq!(adding.judge(&Edit::Add(node("4n"))), Ok(set("1 2 3 4n")));
    assert_eq!(adding.judge(&Edit::Move(node("4m"))), Ok(set("1 2 3 4m")));
}

/// Only an edit whose result holds may be the repeat of a successful one.
#[test]
fn an_existing_member_is_not_added() {
    let judge = |edit| lists("1 2").judge(&edit).unwrap_err();
    assert!(matches!(
        [judge(Edit::Add(node("2"))), judge(Edit::Remove(node("3").id))],
        [EditError::AlreadyDone(_), EditError::AlreadyDone(_)]
    ));
    assert!(matches!(
        [judge(Edit::Add(node("2n"))), judge(Edit::Add(node("2m")))],
        [EditError::Invalid(_), EditError::Invalid(_)]
    ));
}

/// [V7-91]
#[test]
fn a_cancellation_returns_to_the_members_from_before_the_wish() {
    let unfinished = lists("1 2 3 9n + 4n > 1 4 9");
    for edit in [Edit::Cancel, Edit::Set(set("3 2 1").nodes)] {
        assert_eq!(unfinished.judge(&edit), Ok(set("1 2 3 9n")));
    }
    assert_eq!(step("1 2 3 9n + 4n > 1 4 9", "1 2 3 9n", ["2 3", "", "", ""]), change("1 2 3 9n"));
    assert!(refusal("1 2 9n", &Edit::Cancel).ends_with("is unfinished: the members are 1, 2, 9"));
    for present in ["1 2 9n", "1 2 9n > 1 2"] {
        assert_eq!(lists(present).judge(&Edit::Set(set("1 2").nodes)), Ok(set("1 2")));
    }
}

#[test]
fn a_list_changes_the_host_name_beside_an_ip_address() {
    let named = |name: &'static str| vec![Node { host_name: name.into(), ..node("1") }];
    let present = MemberSet { nodes: named("a.example"), ..MemberSet::default() };
    for (given, stored) in [
        ("b.example", "b.example"),
        ("A.Example", "a.example"),
        ("", "a.example"),
        ("10.0.0.49", "a.example"),
    ] {
        let edit = Edit::Set(named(given));
        assert_eq!(edited(&present, &edit).unwrap().nodes, named(stored));
        assert_eq!(is_met(&present, &edit), stored == "a.example");
    }
}

#[test]
fn a_list_adds_an_ip_address_to_a_host_name() {
    let edit = Edit::Set(set("1h").nodes);
    assert_eq!(edited(&set("1hu"), &edit), Ok(set("1h")));
    assert!(!is_met(&set("1hu"), &edit));
    assert_eq!(edited(&set("1h"), &Edit::Set(set("1hu").nodes)), Ok(set("1h")));
}
