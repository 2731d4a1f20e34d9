//! A program that has chosen its election delay.

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

/// The end of the leader closes its connections, and the others still wait.
#[tokio::test(flavor = "multi_thread")]
async fn a_delay_that_is_changed_later_is_kept() {
    let mut set = TestSet::start(3, Texts::default).await;
    set.leader().await;
    (0..3).for_each(|member| set.member(member).replica().change_election_delay(HOUR));
    set.write(&"a=1".to_owned()).await;
    set.same_state(|_| ()).await;
    // Fast fail-over would need a heartbeat first, and then milliseconds.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let leader = set.leader().await;
    set.stop(leader).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!((0..3).all(|member| member == leader || !set.member(member).is_leader()));
}

/// The others would wait for an hour, so only a handover can give them a leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_shuts_down_hands_over() {
    let mut wait = test_support::Wait::begin();
    // A shutdown gives up a handover that a busy machine delays. The test then tries another set.
    loop {
        let set = TestSet::start(3, Texts::default).await;
        set.leader().await;
        (0..3).for_each(|member| set.member(member).replica().change_election_delay(HOUR));
        set.write(&"a=1".to_owned()).await;
        set.same_state(|_| ()).await;
        let leader = set.leader().await;
        set.member(leader).shutdown().await;
        let succession = until(|| (0..3).any(|member| member != leader && set.member(member).is_leader()));
        if tokio::time::timeout(TEST_TIMEOUT / 3, succession).await.is_ok() {
            return;
        }
        tokio::time::sleep(wait.next_pause("no member takes over")).await;
    }
}
