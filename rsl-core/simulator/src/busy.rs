//! Tests that a set does not mistake slow members or slow links for broken ones.

use std::time::Duration;

use super::plan::{Durations, Fault, Plan, Profile, Weather};
use super::trace::Trace;
use super::world::World;
use rsl_core_protocol::types::RareBranch;

/// Throughout the run, one member's syncs take up to 1.5 s, and another member executes slowly. Either may be
/// the primary. No primary steps down, and a run has fewer than two elections on average [HARD-323].
#[test]
fn a_busy_primary_stays_in_office() {
    let mut runs = 0;
    let mut promotions = 0;
    for seed in 0..20 {
        let mut plan = Plan::at_one_site(seed, Profile::Ci);
        // Use only sets of at least three, in which every machine is a member from the start.
        if plan.initial < 3 || plan.initial != plan.versions.len() || plan.bootstrap {
            continue;
        }
        plan.weather = Weather::FAIR;
        plan.frail = Vec::new();
        plan.liar = None;
        plan.durations = Durations::default();
        // The delay must exceed a sync, as in any real set, because only punctual heartbeats keep the others
        // from starting an election.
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

/// The only fault is a request that takes six election delays to arrive. Its sender sees no progress once the
/// last byte is in the network's buffers, so only the receiver's receipts keep it from replacing the
/// connection [V7-43].
#[test]
fn a_slow_link_keeps_its_connection() {
    let mut runs = 0;
    for seed in 0..20 {
        let mut plan = Plan::at_one_site(seed, Profile::Ci);
        if plan.initial < 3 || plan.initial != plan.versions.len() || plan.bootstrap {
            continue;
        }
        let delay = plan.settings.election_delay;
        plan.weather = Weather::FAIR;
        plan.frail = Vec::new();
        plan.liar = None;
        plan.long_packet_takes = delay * 6;
        plan.long_requests = false;
        plan.faults = vec![(delay * 4, Fault::LongRequest)];
        plan.safety = delay * 12;
        let result = World::new(&plan, Trace::new(None)).run();
        assert_eq!((result, RareBranch::Redialed.take_count()), (Ok(()), 0), "seed {seed}");
        runs += u32::from(RareBranch::LongMessage.take_count() > 0);
    }
    assert!(runs > 5, "only {runs} runs had a long message");
}
