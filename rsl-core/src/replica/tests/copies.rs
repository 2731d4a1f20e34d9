//! The files of a replica that starts from a copied checkpoint.

use std::fs;

use test_support::until;

use super::three::TestCluster;
use crate::types::ProtocolVersion;

/// [XFER-42]
#[test]
fn a_start_from_a_copied_checkpoint_deletes_the_oldest_one() {
    let mut cluster = TestCluster::start(ProtocolVersion::V6);
    let primary = cluster.settle(b"first", 1);
    let late = (primary + 1) % 3;
    let newest = |index: usize| cluster.replicas[index].0.status().unwrap().log_range.checkpointed_decree;
    let save = |cookie: u64, on: &[usize]| {
        let before = newest(primary);
        cluster.serve(b"save", cookie, None);
        until(|| on.iter().all(|index| newest(*index) > before));
        format!("{}.codex", newest(primary))
    };
    // This is as many checkpoints as a replica keeps.
    let saved: Vec<String> = (2..6).map(|cookie| save(cookie, &[0, 1, 2])).collect();
    cluster.replicas[late].0.unload();
    cluster.serve(b"missed", 6, None);
    let copied = save(7, &[primary]);

    let [from, to] = [primary, late]
        .map(|index| cluster.place.path().join(cluster.replicas[index].0.node().id.to_string()));
    fs::copy(from.join(&copied), to.join(&copied)).unwrap();
    assert!(to.join(&saved[0]).exists());
    cluster.rejoin(late);
    assert!(!to.join(&saved[0]).exists() && to.join(&saved[1]).exists());
    cluster.unload();
}
