//! Digests and versions in a set of two full members and a witness.

use super::in_memory::InMemory;
use super::*;
use crate::net::tls::fixture::Place;

async fn start(place: Place, builds: [Build; 2]) -> (InMemory, Witness) {
    let mut members = members(3);
    members[2] = members[2].clone().witness();
    let witness = Witness::start(founder(&place.0, "3", &members).unwrap()).unwrap();
    let mut set = InMemory { place, members, running: vec![None; 2] };
    for (member, build) in builds.into_iter().enumerate() {
        set.install(member, build).await;
    }
    until_voting(&witness).await;
    (set, witness)
}

fn has_checkpoint(set: &InMemory, member: usize) -> bool {
    let files = set.place.0.join((member + 1).to_string()).read_dir().unwrap().flatten();
    files
        .map(|file| file.file_name())
        .any(|name| name.to_string_lossy().ends_with(".codex") && name != "0.codex")
}

/// [V7-74]
#[tokio::test(flavor = "multi_thread")]
async fn the_version_rises_without_the_witness_and_a_lone_member_gets_ready_and_saves() {
    let (mut set, _witness) = start(Place::new(), [OLD; 2]).await;
    set.write(0, 100).await;
    for member in 0..2 {
        set.install(member, NEW).await;
    }
    until(|| set.at(0).version() == 2).await;

    set.stop(1).await;
    set.write(0, 5).await;
    set.install(0, NEW).await;
    set.until_ready(&[0]).await;
    set.checkpoint().await;
    assert!(has_checkpoint(&set, 0));
    set.install(1, NEW).await;
    set.until_ready(&[0, 1]).await;
    set.all_have(105).await;
}

const MISTAKEN: Build = Build { mistake: 1000, ..OLD };

/// Being alone does not make the mistaken member right. Only the operator's choice ends the tie.
async fn ends_only_by_a_choice(mut set: InMemory) {
    set.stop(0).await;
    until(|| set.at(1).is_leader()).await;
    set.until_ready(&[1]).await;
    let _ = tokio::time::timeout(Duration::from_secs(5), set.at(1).checkpoint()).await;
    assert!(!has_checkpoint(&set, 0) && !has_checkpoint(&set, 1));

    set.install(0, OLD).await;
    // A member can be chosen only when it has its vote again.
    let order = |done| LoopMessage::Order(Order::ChooseState, done);
    until(|| set.at(0).inner.replica.ask(order).unwrap().is_ok()).await;
    choose(&[set.at(0), set.at(1)], |sum| sum.0, RARE + 1).await;
    set.checkpoint().await;
}

/// [V7-74]
#[tokio::test(flavor = "multi_thread")]
async fn two_members_that_differ_serve_and_keep_their_logs_until_a_state_is_chosen() {
    let (mut set, _witness) = start(Place::new(), [OLD, MISTAKEN]).await;
    set.write(0, RARE).await;
    // A start makes the members compare their digests.
    set.install(1, MISTAKEN).await;
    until(|| !findings(set.at(0)).differences.is_empty()).await;
    let links_to_tie = |member: &Replicated<Sum>| {
        bindings::health(member).not_ready.concat().contains("#the-full-members-differ")
    };
    until(|| set.running.iter().flatten().any(links_to_tie)).await;
    set.write(0, 1).await;
    let serves =
        |member: &Replicated<Sum>| member.is_leader() && bindings::health(member).not_ready.is_empty();
    until(|| set.running.iter().flatten().any(serves)).await;
    ends_only_by_a_choice(set).await;
}

/// The directories are never changed [V7-74].
#[tokio::test(flavor = "multi_thread")]
async fn a_kept_tie_still_holds() {
    let (place, kept) = (Place::new(), Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories/tie"));
    for member in ["1", "2", "3"] {
        std::fs::create_dir(place.0.join(member)).unwrap();
        for file in kept.join(member).read_dir().unwrap().map(Result::unwrap) {
            std::fs::copy(file.path(), place.0.join(member).join(file.file_name())).unwrap();
        }
    }
    let (set, _witness) = start(place, [OLD, MISTAKEN]).await;
    ends_only_by_a_choice(set).await;
}
