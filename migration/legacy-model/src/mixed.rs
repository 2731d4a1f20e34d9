//! Tests every mix of models and engines in sets of 3 and 5 members, across the versions. The first
//! primary is cut off and returns. All members must execute the same values, and nothing executed
//! may be lost.

use super::cluster::Cluster;
use rsl_core_protocol::engine::Prng;
use rsl_core_protocol::types::ProtocolVersion;

fn run(count: usize, models: u32, version: ProtocolVersion) {
    let mut cluster = Cluster::new(count, models, version);
    cluster.replicate("first");
    cluster.cut = cluster.primary();
    cluster.replicate("second");
    cluster.cut = None;
    // A legacy primary does not step down before its successor reaches it.
    let primaries = |cluster: &Cluster| (0..count).filter(|index| cluster.status(*index).is_primary).count();
    cluster.until("one primary", 120, |cluster| primaries(cluster) == 1);
    cluster.replicate("third");
    let seen =
        (0..count).all(|index| ["first", "second", "third"].iter().all(|text| cluster.has(index, text)));
    assert!(seen, "{count} members, models {models:b}, {version}");
    cluster.agrees();
}

/// [PROTO-11] [PROTO-12] [PROTO-116] [XFER-14] [SCN-28]: every split of three, every version.
#[test]
fn every_split_of_three() {
    for version in ProtocolVersion::ALL {
        for models in 0..8 {
            run(3, models, version);
        }
    }
}

/// [PROTO-11] [PROTO-12]: every split of five.
#[test]
fn every_split_of_five() {
    for models in 0..32 {
        run(5, models, ProtocolVersion::V6);
    }
}

/// Five members in a random mix of legacy and new suffer random kills and one-way partitions. Once
/// the network heals, the set makes progress. A member that fails a legacy assertion is restarted
/// like a killed one. Clock jumps are not tested, because nothing here reads a wall clock [SCN-51]
/// [PROTO-11] [PROTO-12].
#[test]
fn a_mixed_set_survives_kills_and_partitions() {
    for seed in 0..3 {
        let mut chance = Prng::new(seed);
        let mut pick = |count: usize| usize::try_from(chance.below(count as u64)).unwrap();
        let models = u32::try_from(1 + pick(30)).unwrap();
        let version = ProtocolVersion::ALL[pick(6)];
        let mut cluster = Cluster::new(5, models, version);
        let mut submitted = 0;
        for _ in 0..25 {
            match pick(4) {
                0 => cluster.restart(pick(5)),
                1 => cluster.blocked.clear(),
                _ => {
                    let pair = (pick(5), pick(5));
                    cluster.blocked.insert(pair);
                }
            }
            for _ in 0..500 + pick(2500) {
                if pick(50) == 0 {
                    cluster.submit(format!("{seed}-{submitted}"));
                    submitted += 1;
                }
                cluster.step();
            }
            for index in 0..5 {
                if cluster.members[index].stopped.is_some() {
                    assert!(
                        cluster.members[index].is_model,
                        "seed {seed}: {:?}",
                        cluster.members[index].stopped
                    );
                    cluster.restart(index);
                }
            }
            cluster.agrees();
        }
        cluster.blocked.clear();
        cluster.replicate("progress");
        cluster.agrees();
        let executed: Vec<usize> = cluster.members.iter().map(|member| member.executed.len()).collect();
        assert!(executed.iter().all(|count| *count > 20), "seed {seed}: the load came through: {executed:?}");
    }
}
