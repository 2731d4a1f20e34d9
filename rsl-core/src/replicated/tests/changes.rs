//! Changes with non-voting members that meet a silent member, or each other.

use super::*;
use crate::net::tls::fixture::Place;
use crate::replica::{ChangeRefused, Check, Cookie, Refused};
use crate::wire::admin::Edit;

const PATIENCE: Duration = Duration::from_secs(60);

async fn joining(directory: &Place, own: &Member) -> Replicated<Texts> {
    Replicated::start(Settings::joining(&directory.0, own.clone()), Texts::default).await.unwrap()
}

fn add(member: &Member) -> Edit {
    Edit::Add(member.node.voting(false))
}

/// A silent member may be a legacy replica, which would count the new one.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_non_voting_member_needs_an_answer_of_all() {
    let (directory, all) = (Place::new(), members(4));
    let mut set = Vec::new();
    for id in 1..=3 {
        set.push(start(&directory.0, id, &all[..3]).await);
    }
    write(&set, "a=1").await;
    set[leader(&set).await].checkpoint().await.unwrap();
    let silent = (leader(&set).await + 1) % 3;
    set.remove(silent).shutdown().await;
    set.push(joining(&directory, &all[3]).await);
    let primary = &set[leader(&set).await];
    let refused = primary.0.replica.propose_edit(&add(&all[3]), Cookie::OPERATOR, Check::Newcomers);
    assert_eq!(refused, Err(ChangeRefused::UnknownRelease(all[silent].id())));
    // It gets its vote at once instead.
    primary.add_member(all[3].clone()).await.unwrap();
    set.iter().for_each(|member| member.replica().unload());
}

/// A sole voter keeps its queue across a change.
#[tokio::test(flavor = "multi_thread")]
async fn a_queued_change_undoes_no_other() {
    let (directory, all) = (Place::new(), members(3));
    let set = [start(&directory.0, 1, &all[..1]).await];
    write(&set, "a=1").await;
    let replica = &set[0].0.replica;
    let propose = |member| replica.propose_edit(&add(member), Cookie::OPERATOR, Check::Nothing).map(drop);
    replica.pause();
    propose(&all[1]).unwrap();
    assert_eq!(propose(&all[2]), Err(Refused::NotPrimary.into()));
    replica.resume();
    let until = Instant::now() + PATIENCE;
    while propose(&all[2]).is_err() {
        assert!(Instant::now() < until);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    write(&set, "a=2").await;
    assert_eq!(set[0].members().len(), 3);
    replica.unload();
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_waits_for_a_member_that_was_removed() {
    let (directory, all) = (Place::new(), members(2));
    let set = [start(&directory.0, 1, &all[..1]).await, joining(&directory, &all[1]).await];
    write(&set, "a=1").await;
    set[0].add_member(all[1].clone().non_voting()).await.unwrap();
    set[1].shutdown().await;
    let mut promoted = std::pin::pin!(set[0].promote_member(all[1].id()));
    late::begin(promoted.as_mut());
    set[0].remove_member(all[1].id()).await.unwrap();
    let error = tokio::time::timeout(PATIENCE, promoted).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("was removed meanwhile"), "{error}");
    set[0].shutdown().await;
}

/// Its learn port would answer, and no packet would arrive.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_the_other_address_family_is_refused() {
    let (directory, all) = (Place::new(), members(2));
    let set = [start(&directory.0, 1, &all[..1]).await];
    write(&set, "a=1").await;
    let node = crate::types::Node { ip: [0; 4].into(), host_name: "::1".into(), ..all[1].node.clone() };
    let refused = set[0].0.replica.propose_edit(&Edit::Add(node), Cookie::OPERATOR, Check::Majority);
    assert_eq!(refused, Err(ChangeRefused::OtherFamily(all[1].id(), "::1".parse().unwrap())));
    set[0].shutdown().await;
}

/// A restored set has the client addresses of the old one in its members. What each member is given for itself counts.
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
