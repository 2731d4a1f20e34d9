//! The async API under a load that checks every answer, while the set grows, shrinks and restarts member by member.
//!
//! | file | job |
//! |---|---|
//! | `store.rs` | the replicated application |
//! | `members.rs` | the members, which all run in this process |
//! | `clients.rs` | writers and readers, and what they check |

#![allow(clippy::disallowed_methods, reason = "a test reads the clock")]

mod clients;
mod members;
mod store;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clients::Clients;
use members::{Members, member};
use rsl_core::replicated::restore_backup;

/// A call that never ends fails the test.
const PATIENCE: Duration = Duration::from_secs(180);

/// Prints what comes next, with the time. Seen when the test fails.
struct Steps(Instant);

impl Steps {
    fn next(&self, what: &str) {
        println!("{:6.2} s: {what}", self.0.elapsed().as_secs_f64());
    }
}

/// No answered write is lost, and no read is older than what was known before it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask nightly"]
async fn nightly_answers_hold_while_the_set_changes() {
    let directory = std::env::temp_dir().join(format!("rsl-checked-load-{}", std::process::id()));
    std::fs::create_dir(&directory).unwrap();
    let steps = Steps(Instant::now());
    let set = Arc::new(Members::start(&directory, &[1, 2, 3]).await);
    let (clients, mut tasks) = Clients::start(&set, &[1, 2, 3, 4, 5]);
    tokio::select! {
        () = change(&set, &clients, &steps) => {}
        Some(ended) = tasks.join_next() => panic!("a client has ended: {ended:?}"),
        () = tokio::time::sleep(PATIENCE) => panic!("a step does not end"),
    }

    steps.next("compare");
    let last = clients.stop(tasks).await;
    let state = set.get(3).read(Clone::clone).await.unwrap();
    assert_eq!((0..).zip(&last).map(|(key, _)| state.get(key)).collect::<Vec<_>>(), last);
    assert_eq!(state.writes, last.iter().sum(), "each write is applied once");
    for (id, member) in set.all() {
        assert_eq!(member.read(Clone::clone).await.unwrap(), state, "member {id}");
    }
    steps.next("restore a backup");
    let copy = restored(&set, &directory).await;
    for (id, member) in copy.all() {
        assert_eq!(member.read(Clone::clone).await.unwrap(), state, "member {id}");
    }
    for set in [&*set, &copy] {
        for (_, member) in set.all() {
            // No handover: in the end there is no successor to wait for.
            member.replica().unload();
        }
    }
    steps.next("end");
    std::fs::remove_dir_all(directory).unwrap();
}

/// The set grows to five members and loses the two oldest, of which one leads. Then the others restart one by one.
async fn change(set: &Members, clients: &Clients, steps: &Steps) {
    steps.next("start");
    clients.progress(&[1, 2, 3]).await;
    for id in [4, 5] {
        steps.next(&format!("add member {id}"));
        set.run(id).await;
        set.add(id).await;
        clients.progress(&[1, 2, 3, 4, 5][..id.into()]).await;
    }

    steps.next("remove member 2");
    set.promote(1).await;
    set.remove(2).await;
    clients.progress(&[1, 3, 4, 5]).await;
    steps.next("remove member 1, which leads");
    set.promote(1).await;
    while set.leader().await.0 == 1 {
        set.get(1).transfer_leadership().await;
    }
    set.remove(1).await;
    clients.progress(&[3, 4, 5]).await;
    // Until here their readers have checked that they answer nothing old.
    set.end(1).await;
    set.end(2).await;

    for id in [3, 4, 5] {
        steps.next(&format!("restart member {id}"));
        set.end(id).await;
        set.run(id).await;
        clients.progress(&[3, 4, 5]).await;
    }
    let (leader, handle) = set.leader().await;
    steps.next(&format!("member {leader} leads, and ends without a handover"));
    handle.replica().unload();
    set.end(leader).await;
    set.run(leader).await;
    clients.progress(&[3, 4, 5]).await;
}

/// A new set with the contents of this one.
async fn restored(set: &Members, directory: &Path) -> Members {
    let (backup, copies) = (directory.join("backup"), directory.join("copies"));
    set.leader().await.1.backup(&backup).await.unwrap();
    std::fs::create_dir(&copies).unwrap();
    let members = [6, 7, 8].map(member);
    for member in &members {
        restore_backup(&backup, &copies, member.id(), &members).unwrap();
    }
    Members::start(&copies, &[6, 7, 8]).await
}
