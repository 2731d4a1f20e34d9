//! A new service begins a set only after `rsl init` at its founders [V7-69].

use super::{MOMENT, SECOND, reach, sets};
use crate::plan::{Fault, Plan};
use crate::trace::Trace;
use crate::world::World;
use crate::world::disk::Loss;
use rsl_core_protocol::engine::Wait;
use rsl_core_protocol::types::{Instant, RareBranch};

fn asks_for_mark(world: &World<'_>, node: usize) -> bool {
    let engine = world.process_at(node).and_then(|process| process.node.engine());
    engine.is_some_and(|engine| matches!(engine.waits_for(), Some(Wait::Mark { .. })))
}

#[test]
fn a_founder_waits_for_a_late_mark() {
    let plans = sets(3, &[]).map(|plan| Plan { needs_marks: true, ..plan });
    reach(plans, |_| RareBranch::AwaitedMark.take_count() > 0);
}

#[test]
fn no_set_begins_after_the_loss_of_all_disks() {
    let faults = [0, 1, 2].map(|node| (15, Fault::Lose { node, loss: Loss::Disk, down: MOMENT }));
    for plan in sets(3, &faults).take(5) {
        let mut world =
            World::new(&Plan { needs_marks: true, exceeds_model: true, ..plan }, Trace::new(None));
        let end = Instant(0) + SECOND * 29;
        while world.now < end {
            world.step_until(end).unwrap();
        }
        assert!(world.checker.acknowledged() > 0 && world.counts.lost == 3, "seed {}", world.plan.seed);
        assert!((0..3).all(|node| asks_for_mark(&world, node)), "{}", world.describe_nodes());
    }
}
