//! The snapshots of our encoder in `rsl-core/tests/formats` have the bytes that legacy replicas wrote for the
//! same values.

use std::fs;
use std::path::Path;

use compat_tests::native;
use libtest_mimic::{Failed, Trial};
use rsl_core_protocol::wire::{CHECKSUM_FROM, message_checksum};
use serde_json::Value;

pub(crate) fn trials(dir: &Path) -> Vec<Trial> {
    let trial = |version| {
        let file = dir.join(format!("messages/v{version}.json"));
        file.exists().then(|| Trial::test(format!("version_{version}"), move || compare(version, &file)))
    };
    (1..=6).filter_map(trial).collect()
}

fn compare(version: u16, recordings: &Path) -> Result<(), Failed> {
    let recordings: Value = serde_json::from_slice(&fs::read(recordings)?)?;
    let recordings = recordings["messages"].as_array().ok_or("no messages")?;
    let snapshot = native::root().join(format!("rsl-core/tests/formats/snapshots/version_{version}.snap"));
    let samples = samples(&fs::read_to_string(snapshot)?)?;
    if samples.is_empty() {
        return Err("the snapshot has no sample".into());
    }
    for (sample, ours) in samples {
        let (name, key) =
            sample.strip_suffix(".packet").map_or((&*sample, "hex"), |name| (name, "packetHex"));
        let recorded = recordings.iter().find(|recorded| recorded["name"] == name);
        let theirs = recorded
            .and_then(|recorded| recorded[key].as_str())
            .ok_or(format!("{sample} is not recorded"))?;
        let theirs = without_leftovers(name, hex::decode(theirs)?);
        if let Some(at) = (0..ours.len().max(theirs.len())).find(|at| ours.get(*at) != theirs.get(*at)) {
            return Err(format!(
                "{sample}: byte {at} is {:?}, and {:?} in the recording",
                ours.get(at),
                theirs.get(at)
            )
            .into());
        }
    }
    Ok(())
}

/// In a member set, a legacy replica leaves arbitrary bytes after the end of an id, where we write zeroes.
/// The checksum of a vote covers them [HARD-14].
fn without_leftovers(name: &str, recorded: Vec<u8>) -> Vec<u8> {
    let mut bytes = recorded.clone();
    for id in (0..recorded.len()).filter(|at| recorded[*at..].starts_with(b"node")) {
        bytes[id + "node0_00".len()..id + 64].fill(0);
    }
    if bytes != recorded && name.starts_with("Vote.") {
        let checksum = message_checksum(&bytes).to_le_bytes();
        bytes[CHECKSUM_FROM - checksum.len()..CHECKSUM_FROM].copy_from_slice(&checksum);
    }
    bytes
}

/// The named bytes in a snapshot. It leaves out rows of zeroes.
fn samples(snapshot: &str) -> Result<Vec<(String, Vec<u8>)>, Failed> {
    let mut all: Vec<(String, Vec<u8>)> = Vec::new();
    for line in snapshot.lines() {
        if let Some((name, length)) = line.strip_suffix(" bytes").and_then(|line| line.split_once(": ")) {
            all.push((name.to_owned(), vec![0; length.parse()?]));
        } else if let (Some((_, bytes)), Some((offset, row))) = (all.last_mut(), line.trim().split_once(' '))
        {
            let (offset, row): (usize, _) = (offset.parse()?, hex::decode(row)?);
            bytes[offset..offset + row.len()].copy_from_slice(&row);
        }
    }
    Ok(all)
}
