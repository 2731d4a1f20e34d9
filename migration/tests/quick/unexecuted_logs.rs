//! A secondary executes slowly, so that chosen votes wait in its logs. Copying a checkpoint
//! meanwhile must not make it delete those logs [STOR-56] [STOR-57].

use rsl_core_storage::{Listing, OsDisk};
use test_support::until;

use crate::fixture::{Plan, ours};

#[test]
fn a_copied_checkpoint_leaves_the_logs_that_are_not_executed() {
    let mut set = Plan::new(3, &["--inMemoryExecutionQueueSizeMB", "1"]).start(&ours());
    let dirs = set.dirs();
    let listing = |place: usize| Listing::read(&OsDisk, &dirs[place]).unwrap();
    let primary = set.wait_for_settled_primary();
    let slow = (primary + 1) % 3;
    set.ask(slow, "canbecome 0");
    set.ask(slow, "exec-delay 1000");
    assert_eq!(set.ask(primary, "replicate-random 150 100000 1")["executed"], 150);
    let has_late_checkpoint = |place| listing(place).checkpoints.last().is_some_and(|decree| decree.0 > 100);
    until(|| has_late_checkpoint(primary));
    set.ask(slow, "copystate");
    until(|| has_late_checkpoint(slow));
    set.ask(slow, "exec-delay 0");
    until(|| set.ask(slow, "status")["count"] == 150);
}
