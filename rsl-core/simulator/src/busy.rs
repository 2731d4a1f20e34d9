//! Slow members do not depose a primary.

use std::time::Duration;

use super::plan::{Fault, Plan, Profile, Weather};
use super::trace::Trace;
use super::world::World;

/// Throughout the run, one member's syncs take up to 1.5 s, and another member executes slowly. Either may be the primary. No primary steps
/// down, and a run has fewer than two elections on average [HARD-323].
#[test]
fn a_busy_primary_stays_in_office() {
    let (mut runs, mut promotions) = (0, 0);
    for seed in 0..20 {
        let mut plan = Plan::new(seed, Profile::Ci);
        if plan.initial < 3 || plan.initial != plan.versions.len() || plan.bootstrap {
            continue;
        }
        plan.weather = Weather::FAIR;
        (plan.frail, plan.liar) = (Vec::new(), None);
        // The delay must exceed a sync, as in any real set, because only punctual heartbeats keep the others from starting an election.
        plan.settings.election_delay = plan.settings.election_delay.max(Duration::from_secs(4));
        plan.settings.vote_max_outstanding_interval = Duration::from_secs(480);
        let lasts = Duration::from_millis(900);
        let slow = |step: u32| {
            let at = lasts * step;
            [(at, Fault::SlowDisk { node: 0, lasts }), (at, Fault::SlowExecution { node: 1, lasts })]
        };
        plan.faults = (0..1000).flat_map(slow).filter(|(at, _)| *at < plan.safety).collect();
        let mut world = World::new(&plan, Trace::new(None));
        let result = world.run();
        assert_eq!((result, world.deposed), (Ok(()), 0), "seed {seed}");
        runs += 1;
        promotions += world.elected;
    }
    assert!(runs > 5 && promotions < runs * 2, "{promotions} promotions in {runs} runs");
}
