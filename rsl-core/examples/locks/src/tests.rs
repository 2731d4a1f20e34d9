//! The rules of a lease, and the service on three members.

use rsl_core::testing::TestSet;

use super::*;

fn lock(name: &str, owner: &str) -> Command {
    Command::Lock { name: name.to_owned(), owner: owner.to_owned() }
}

#[test]
fn a_lease_ends_unless_it_is_renewed_and_the_next_owner_gets_a_higher_number() {
    let (mut locks, start) = (Locks::default(), SystemTime::UNIX_EPOCH);
    let mut lock_at = |after, owner| {
        locks.advance(start + after);
        locks.apply(lock("printer", owner))
    };
    assert_eq!(lock_at(Duration::ZERO, "anna"), Some(1));
    assert_eq!(lock_at(LEASE / 2, "anna"), Some(1));
    assert_eq!(lock_at(LEASE, "bo"), None);
    assert_eq!(lock_at(LEASE / 2 + LEASE, "bo"), Some(2));
    assert_eq!(locks.alarm(), Some(start + LEASE / 2 + 2 * LEASE));
}

#[tokio::test]
async fn the_locks_keep_the_contract_through_random_faults() {
    let command = |number: u64| {
        let (name, owner) = (format!("lock {}", number % 5), format!("owner {}", number / 5 % 2));
        if (number / 10).is_multiple_of(3) { Command::Unlock { name, owner } } else { lock(&name, &owner) }
    };
    let view = |locks: &Locks| (locks.locks.clone(), locks.fencing);
    assert_eq!(TestSet::start(3, Locks::default).await.shake(1, 4, command, view).await, Ok(()));
}

#[tokio::test]
async fn the_program_ends_with_its_replica() {
    let set = TestSet::start(1, Locks::default).await;
    set.member(0).shutdown().await;
    let error = serve(set.member(0), std::future::pending()).await.unwrap_err();
    assert!(error.to_string().contains("Unloaded"), "{error}");
}
