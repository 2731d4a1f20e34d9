//! Changes with non-voting members that meet a silent member, or each other.

use super::*;
use crate::net::tls::fixture::Place;
use crate::replica::{ChangeRefused, Check, Cookie, Refused};
use crate::wire::admin::Edit;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

async fn joining(directory: &Place, own: &Member) -> Replicated<Texts> {
    Replicated::start(Settings::joining(&directory.0, own.clone()), Texts::default).await.unwrap()
}

fn add(member: &Member) -> Edit {
    Edit::Add(member.node.voting(false))
}

async fn three_with_one_dead(directory: &Place, all: &[Member]) -> Vec<Replicated<Texts>> {
    let mut set = Vec::new();
    for id in 1..=3 {
        set.push(start(&directory.0, id, &all[..3]).await);
    }
    write(&set, "a=1").await;
    set.remove((leader(&set).await + 1) % 3).shutdown().await;
    set
}

/// The silent member has announced before that it knows non-voting members [V7-98] [V7-103].
#[tokio::test(flavor = "multi_thread")]
async fn silence_does_not_mean_a_legacy_member() {
    let (directory, all) = (Place::new(), members(5));
    let set = three_with_one_dead(&directory, &all).await;
    let joiners = [joining(&directory, &all[3]).await, joining(&directory, &all[4]).await];
    // Nobody has taken a checkpoint, and the call is made at a follower.
    set[1 - leader(&set).await].add_member(all[3].clone().non_voting()).await.unwrap();
    assert_eq!(joiners[0].members().iter().filter(|member| member.is_voting()).count(), 3);
    set.iter().chain(&joiners).for_each(|member| member.replica().unload());
}

/// [V7-93]
#[tokio::test(flavor = "multi_thread")]
async fn one_call_replaces_all_members_and_the_set_continues_without_its_caller() {
    let (directory, all) = (Place::new(), members(6));
    let old = three_with_one_dead(&directory, &all).await;
    let mut new = Vec::new();
    for member in &all[3..] {
        new.push(joining(&directory, member).await);
    }
    let has_joiners = || old[0].members().len() == 6 || !old[0].members().contains(&all[0]);
    tokio::select! {
        ended = old[0].set_members(all[3..].to_vec()) => ended.unwrap(),
        () = until(has_joiners) => {}
    }
    until(|| new.iter().all(|member| member.members() == all[3..])).await;
    old.iter().for_each(|member| member.replica().unload());
    write(&new, "b=2").await;
    assert_eq!(new[0].inner.replica.configuration().1, super::super::settings::member_set(&all[3..]).into());
    new.iter().for_each(|member| member.replica().unload());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_ends_when_its_member_stays_silent() {
    let (directory, all) = (Place::new(), members(2));
    let (first, second) = (start(&directory.0, 1, &all[..1]).await, joining(&directory, &all[1]).await);
    write(std::slice::from_ref(&first), "a=1").await;
    first.add_member(all[1].clone().non_voting()).await.unwrap();
    second.shutdown().await;
    let promotion = first.wish_with(Edit::Promote(all[1].id()), Vec::new(), Duration::from_secs(2));
    let error = promotion.await.unwrap_err().to_string();
    assert!(error.starts_with("member 2 does not answer at its learn port"), "{error}");
    first.replica().unload();
}

/// [V7-91]
#[tokio::test(flavor = "multi_thread")]
async fn a_cancellation_ends_the_call_that_waits() {
    let (directory, all) = (Place::new(), members(2));
    let (first, second) = (start(&directory.0, 1, &all[..1]).await, joining(&directory, &all[1]).await);
    write(std::slice::from_ref(&first), "a=1").await;
    first.add_member(all[1].clone().non_voting()).await.unwrap();
    second.shutdown().await;
    let before = first.inner.replica.configuration().0;
    let cancel = async {
        until(|| first.inner.replica.configuration().0 > before).await;
        first.cancel_member_change().await
    };
    let (promoted, cancelled) = tokio::join!(first.promote_member(all[1].id()), cancel);
    cancelled.unwrap();
    assert!(promoted.unwrap_err().to_string().contains("has taken the place of this one"));
    assert_eq!(first.members(), [all[0].clone(), all[1].clone().non_voting()]);
    assert!(
        first
            .cancel_member_change()
            .await
            .unwrap_err()
            .to_string()
            .starts_with("no change of the members is unfinished")
    );
    first.replica().unload();
}

/// The set would give up its only data [V7-92].
#[tokio::test(flavor = "multi_thread")]
async fn a_new_machine_does_not_take_the_id_of_a_voter() {
    let (directory, other, all) = (Place::new(), Place::new(), members(2));
    let first = start(&directory.0, 1, &all[..1]).await;
    write(std::slice::from_ref(&first), "a=1").await;
    let mut namesake = all[1].clone();
    namesake.node.id = all[0].id();
    let second = joining(&other, &namesake).await;
    let error = first.set_members(vec![namesake]).await.unwrap_err().to_string();
    assert!(error.starts_with("member 1 does not have its directory at the new address"), "{error}");
    assert_eq!(first.members(), all[..1]);
    [first, second].iter().for_each(|member| member.replica().unload());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_removes_itself() {
    let (directory, all) = (Place::new(), members(3));
    let mut set = Vec::new();
    for id in 1..=3 {
        set.push(start(&directory.0, id, &all).await);
    }
    write(&set, "a=1").await;
    let leaving = set.remove(leader(&set).await);
    leaving.remove_member(leaving.inner.replica.node().id).await.unwrap();
    write(&set, "b=2").await;
    assert_eq!(leaving.members().len(), 2);
    set.iter().chain([&leaving]).for_each(|member| member.replica().unload());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_would_cost_the_majority_is_refused() {
    let (directory, all) = (Place::new(), members(3));
    let set = three_with_one_dead(&directory, &all).await;
    let (primary, follower) = (&set[leader(&set).await], &set[1 - leader(&set).await]);
    let error = follower.remove_member(follower.inner.replica.node().id).await.unwrap_err();
    assert!(error.to_string().starts_with("the new set would have no majority"), "{error}");
    assert_eq!(primary.members().len(), 3);
    set.iter().for_each(|member| member.replica().unload());
}

/// A sole voter keeps its queue across a change.
#[tokio::test(flavor = "multi_thread")]
async fn a_queued_change_undoes_no_other() {
    let (directory, all) = (Place::new(), members(3));
    let set = [start(&directory.0, 1, &all[..1]).await];
    write(&set, "a=1").await;
    let replica = &set[0].inner.replica;
    let propose = |member| replica.propose_edit(&add(member), Cookie::OPERATOR, Check::Nothing).map(drop);
    replica.pause();
    propose(&all[1]).unwrap();
    assert_eq!(propose(&all[2]), Err(Refused::NotPrimary.into()));
    replica.resume();
    let until = Instant::now() + TEST_TIMEOUT;
    while propose(&all[2]).is_err() {
        assert!(Instant::now() < until);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    write(&set, "a=2").await;
    // The write may have overtaken the change.
    super::until(|| set[0].members().len() == 3).await;
    replica.unload();
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_waits_for_a_member_that_was_removed() {
    let (directory, all) = (Place::new(), members(2));
    let set = [start(&directory.0, 1, &all[..1]).await, joining(&directory, &all[1]).await];
    write(&set, "a=1").await;
    set[0].add_member(all[1].clone().non_voting()).await.unwrap();
    set[1].shutdown().await;
    let before = set[0].inner.replica.configuration().0;
    let mut promoted = std::pin::pin!(set[0].promote_member(all[1].id()));
    late::begin(promoted.as_mut());
    until(|| set[0].inner.replica.configuration().0 > before).await;
    set[0].remove_member(all[1].id()).await.unwrap();
    let error = tokio::time::timeout(TEST_TIMEOUT, promoted).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("has taken the place of this one"), "{error}");
    set[0].shutdown().await;
}

/// Its learn port would answer, and no packet would arrive.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_the_other_address_family_is_refused() {
    let (directory, all) = (Place::new(), members(2));
    let set = [start(&directory.0, 1, &all[..1]).await];
    write(&set, "a=1").await;
    let node = crate::types::Node { ip: [0; 4].into(), host_name: "::1".into(), ..all[1].node.clone() };
    let refused = set[0].inner.replica.propose_edit(&Edit::Add(node), Cookie::OPERATOR, Check::Majority);
    assert_eq!(refused, Err(ChangeRefused::OtherFamily(all[1].id(), "::1".parse().unwrap())));
    set[0].shutdown().await;
}

/// A restored set has the client addresses of the old one in its members. What each member is given for
/// itself counts.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_announces_its_own_client_address() {
    let (directory, listed) = (crate::net::tls::fixture::Place::new(), members(3));
    let mut set = Vec::new();
    for id in 1..=3 {
        let mut given = listed.clone();
        given[id - 1] = given[id - 1].clone().with_client_address(format!("own {id}"));
        set.push(start(&directory.0, id, &given).await);
    }
    let primary = leader(&set).await;
    let own = format!("own {}", primary + 1);
    until(|| set.iter().all(|member| member.leader().is_some_and(|leader| leader.client_address == own)))
        .await;
}
