//! The rules of a lease, and the service through an outage, a restore and random faults.

use std::time::SystemTime;

use rsl_core::replicated::{Application, Timed, restore_backup};
use rsl_core::testing::TestSet;

use super::state::{Holder, LEASE, TICK};
use super::*;

const START: SystemTime = SystemTime::UNIX_EPOCH;
const HOUR: Duration = Duration::from_secs(3600);
const TICKS_PER_LEASE: u64 = LEASE.as_secs() / TICK.as_secs();

fn lock(owner: &str) -> Command {
    Command::Lock { name: "printer".to_owned(), owner: owner.to_owned() }
}

fn renew(owner: &str) -> Command {
    Command::Renew { name: "printer".to_owned(), owner: owner.to_owned() }
}

fn unlock(owner: &str) -> Command {
    Command::Unlock { name: "printer".to_owned(), owner: owner.to_owned() }
}

fn held_by(owner: &str) -> Result<u64, Refusal> {
    Err(Refusal::HeldBy(owner.to_owned()))
}

fn locked_by_anna(at: SystemTime) -> Locks {
    let mut locks = Locks::default();
    locks.advance(at);
    locks.apply(lock("anna")).unwrap();
    locks
}

/// Delivers each alarm with this delay, and returns the time at which the lock is free.
fn end_of_lease(locks: &mut Locks, delay: Duration) -> SystemTime {
    for _ in 0..TICKS_PER_LEASE {
        let now = locks.alarm().unwrap() + delay;
        locks.advance(now);
        if locks.holder("printer").is_none() {
            return now;
        }
    }
    panic!("the lease does not end");
}

/// Lets the time of a whole lease pass. One jump would be an outage.
async fn idle_for_a_lease(set: &TestSet<Locks>) {
    for _ in 0..TICKS_PER_LEASE {
        set.advance_time(TICK).await;
    }
}

#[test]
fn only_the_owner_renews_and_unlocks() {
    let mut locks = locked_by_anna(START);
    for command in [lock("bo"), renew("bo"), unlock("bo")] {
        assert_eq!(locks.apply(command), held_by("anna"));
    }
    assert_eq!(locks.apply(renew("anna")), Ok(1));
    assert_eq!(locks.apply(unlock("anna")), Ok(1));
    assert_eq!(locks.apply(renew("anna")), Err(Refusal::NotHeld));
}

#[test]
fn a_lease_ends_on_time_after_its_last_renewal_and_the_ticks_stop() {
    let mut locks = locked_by_anna(START);
    locks.advance(START + TICK / 2);
    locks.apply(renew("anna")).unwrap();
    locks.advance(START + TICK);
    let end = end_of_lease(&mut locks, Duration::ZERO);
    assert_eq!(end, START + TICK / 2 + LEASE);
    assert_eq!(locks.alarm(), None);
}

#[test]
fn a_late_tick_extends_a_lease_by_its_delay() {
    let mut locks = locked_by_anna(START);
    locks.advance(START + TICK + HOUR);
    assert_eq!(end_of_lease(&mut locks, Duration::ZERO), START + HOUR + LEASE);
}

#[test]
fn an_idle_lease_ends_although_every_tick_is_late() {
    let end = end_of_lease(&mut locked_by_anna(START), HOUR);
    assert_eq!(end, START + LEASE + HOUR * u32::try_from(TICKS_PER_LEASE).unwrap());
}

#[test]
fn a_fencing_number_is_the_time_unless_that_has_stood_still_or_gone_back() {
    let mut locks = locked_by_anna(START + HOUR);
    assert_eq!(locks.apply(renew("anna")), Ok(3_600_000_000));
    assert_eq!(locks.apply(lock("anna")), Ok(3_600_000_001));
    locks.advance(START);
    assert_eq!(end_of_lease(&mut locks, Duration::ZERO), START + LEASE);
    assert_eq!(locks.apply(lock("bo")), Ok(3_600_000_002));
}

#[tokio::test]
async fn a_lease_survives_an_outage_of_an_hour_and_then_ends_when_idle() {
    let mut set = TestSet::start(3, Locks::default).await;
    let fencing = set.write(&lock("anna")).await.unwrap();
    for member in 0..3 {
        set.stop(member).await;
    }
    set.advance_time(HOUR).await;
    for member in 0..3 {
        set.restart(member).await;
    }
    assert_eq!(set.write(&lock("bo")).await, held_by("anna"));
    assert_eq!(set.write(&renew("anna")).await, Ok(fencing));

    idle_for_a_lease(&set).await;
    assert!(set.write(&lock("bo")).await.unwrap() > fencing);
}

#[tokio::test]
async fn after_a_restore_the_owner_gets_a_number_above_those_of_the_lost_history() {
    let mut set = TestSet::start(3, Locks::default).await;
    let members = set.member(0).members();
    let backup = set.directory(0).with_file_name("backup");
    let saved = set.write(&lock("anna")).await.unwrap();
    set.member(set.leader().await).backup(&backup).await.unwrap();
    set.write(&unlock("anna")).await.unwrap();
    let lost = set.write(&lock("bo")).await.unwrap();

    for (number, member) in members.iter().enumerate() {
        set.stop(number).await;
        let directory = set.directory(number).join("log");
        std::fs::remove_dir_all(&directory).unwrap();
        restore_backup(&backup, &directory, member.id(), &members).unwrap();
    }
    set.advance_time(HOUR).await;
    for member in 0..3 {
        set.restart(member).await;
    }

    assert_eq!(set.write(&renew("bo")).await, held_by("anna"));
    // A printer that has seen Bo's number refuses this one, so Anna locks again.
    assert_eq!(set.write(&renew("anna")).await, Ok(saved));
    let fresh = set.write(&lock("anna")).await.unwrap();
    assert!(saved < lost && lost < fresh, "{saved}, {lost}, {fresh}");
}

#[tokio::test]
async fn a_watcher_at_a_follower_learns_of_an_expiry_without_a_command() {
    let set = TestSet::start(3, Locks::default).await;
    let mut watcher = Watcher::new(set.member((set.leader().await + 1) % 3), "printer");
    let mut next = async || tokio::time::timeout(Duration::from_secs(60), watcher.next()).await.unwrap();
    assert_eq!(next().await, Ok(None));
    let fencing = set.write(&lock("anna")).await.unwrap();
    assert_eq!(next().await, Ok(Some(Holder { owner: "anna".to_owned(), fencing })));
    let (told, ()) = tokio::join!(next(), idle_for_a_lease(&set));
    assert_eq!(told, Ok(None));
}

#[tokio::test]
async fn the_locks_keep_the_contract_through_random_faults() {
    let command = |number: u64| {
        let name = format!("lock {}", number % 5);
        let owner = format!("owner {}", number / 5 % 2);
        match number / 10 % 3 {
            0 => Command::Lock { name, owner },
            1 => Command::Renew { name, owner },
            _ => Command::Unlock { name, owner },
        }
    };
    assert_eq!(TestSet::start(3, Locks::default).await.shake(1, 4, command, Locks::clone).await, Ok(()));
}

#[tokio::test]
async fn the_program_ends_with_its_replica() {
    let set = TestSet::start(1, Locks::default).await;
    set.member(0).shutdown().await;
    let error = serve(set.member(0), std::future::pending()).await.unwrap_err();
    assert!(error.to_string().contains("Unloaded"), "{error}");
}
