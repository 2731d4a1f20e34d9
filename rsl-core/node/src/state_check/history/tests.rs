//! Tests of the hash of the committed history.

use std::sync::Arc;

use super::*;
use crate::types::{Ballot, MemberId, MemberSet, Node, ProtocolVersion};
use crate::wire::{Header, VoteContent};

fn vote(decree: u64, content: &VoteContent) -> Vote {
    let header = Header::new(ProtocolVersion::V6, MemberId::from_number(1), Decree(decree), 1, Ballot::EMPTY);
    Vote::new(header, content).unwrap()
}

fn request(decree: u64, text: &'static str) -> Vote {
    vote(decree, &VoteContent { requests: vec![text.into()], ..VoteContent::default() })
}

/// Continues up to `last`, with another request in the decree `odd`.
fn grown(mut history: History, last: u64, odd: u64) -> History {
    for decree in history.last().0 + 1..=last {
        history.add(&request(decree, if decree == odd { "odd" } else { "usual" }));
    }
    history
}

fn new(last: u64, odd: u64) -> History {
    grown(History::resume(Decree::ZERO, &[]), last, odd)
}

/// [V7-47]
#[test]
fn a_difference_outlives_a_restart_from_a_later_checkpoint() {
    let (sound, checkpoint) = (new(5000, 0), Decree(3001));
    for odd in [0, 7] {
        let restarted = History::resume(checkpoint, &new(3500, odd).to_store([checkpoint]));
        assert_eq!(sound.differs_from(&restarted.stated(Some(checkpoint))), odd > 0);
        assert_eq!(sound.refutes(checkpoint.next(), restarted.proof(checkpoint.next())), odd > 0);
    }
}

/// [V7-48]
#[test]
fn only_equal_requests_up_to_the_end_confirm_a_history() {
    let confirms =
        |set: &History, old: &History| old.is_confirmed_by(&set.answer(&old.stated(None)).unwrap());
    let (old, set) = (new(165, 0), new(1500, 0));
    assert!(confirms(&set, &old) && !confirms(&new(1500, 150), &old));
    let restarted = History::resume(Decree(1500), &new(1500, 150).to_store([Decree(1500)]));
    assert!(!confirms(&restarted, &old), "it has no hash for the end");

    let idle = |mut history: History| {
        (101..=120).for_each(|decree| history.add(&vote(decree, &VoteContent::default())));
        history
    };
    assert!(!confirms(&idle(new(100, 7)), &idle(History::resume(Decree(100), &[]))));
}

/// [V7-47]
#[test]
fn what_precedes_a_checkpoint_without_a_hash_is_unknown() {
    let (sound, stale) = (new(200, 0), new(90, 7).to_store([Decree(90)]));
    let restarted = |odd| grown(History::resume(Decree(101), &stale), 150, odd);
    assert!(!sound.differs_from(&restarted(0).stated(None)));
    assert!(!sound.refutes(Decree(151), restarted(0).proof(Decree(151))));
    assert!(sound.differs_from(&restarted(120).stated(None)));
}

/// [V7-47]
#[test]
fn a_member_that_is_behind_can_compare_the_answer_to_its_statement() {
    let (ahead, behind) = (new(900, 0), new(21, 21));
    assert!(!behind.differs_from(&ahead.stated(None)));
    assert!(behind.differs_from(&ahead.answer(&behind.stated(None)).unwrap()));
}

/// [V7-47]
#[test]
fn changes_of_the_members_count_except_in_the_checksums_of_a_summary() {
    let changed = |member| {
        let (id, ip, host_name) = (MemberId::from_number(member), [10, 0, 0, 1].into(), "".into());
        let nodes = vec![Node { id, ip, rsl_port: 1, learn_port: 2, app_port: 0, host_name }];
        let reconfiguration = Some(Arc::new(MemberSet { nodes, ..MemberSet::default() }));
        let mut history = new(4, 0);
        history.add(&vote(5, &VoteContent { reconfiguration, ..VoteContent::default() }));
        grown(history, 9, 0)
    };
    assert!(changed(1).differs_from(&changed(2).stated(None)));
    assert_eq!(
        compare(|at| changed(1).after(at), &changed(2).sample()),
        Some(Comparison::Same(Decree(6), Decree(9)))
    );
}

/// [V7-47]
#[test]
fn every_entry_that_can_be_read_back_is_checked() {
    let mut history = new(5000, 0);
    history.trim(Decree(1001), &Limits::DEFAULT);
    for decree in 1001..=5000 {
        assert!(
            history.contradicts(&request(decree, "odd")) && !history.contradicts(&request(decree, "usual"))
        );
    }
    assert!(history.recent.len() <= 4001);
}
