//! A subscriber that keeps a copy of the sums, and goes from member to member with its position.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use super::member::TIMEOUT;
use crate::languages::cluster::Cluster;

/// How many changes each member must continue with.
const CHANGES: usize = 10;

/// Takes the state from member 0, and then each next part from another member, beside a load. Fails if a
/// member cannot continue, or if a change is missing or repeated.
pub(super) fn follow(cluster: &Cluster<'_>) -> Result<()> {
    let (mut position, mut sums) =
        update(&cluster.member(0).insist_for::<String>("subscribe 0 0")?, "state")?;
    let deadline = Instant::now() + TIMEOUT;
    let mut counts = [0; 3];
    for id in (0..3).cycle().skip(1) {
        let text: String = cluster.member(id).insist_for(&format!("subscribe {position}"))?;
        let (next, changes) = update(&text, "changes").with_context(|| format!("member {id}"))?;
        counts[id] += apply(&mut sums, &changes).with_context(|| format!("member {id}, from {position}"))?;
        position = next;
        if counts.iter().all(|count| *count >= CHANGES) {
            break;
        }
        ensure!(Instant::now() < deadline, "the members give too few changes: {counts:?}");
    }
    Ok(())
}

/// Splits an update of the expected kind into its next position and its numbers.
fn update(text: &str, kind: &str) -> Result<(String, Vec<u64>)> {
    let (position, numbers) = text.split_once(kind).with_context(|| format!("`{text}` has no {kind}"))?;
    Ok((position.trim().to_owned(), numbers.split_whitespace().map(str::parse).collect::<Result<_, _>>()?))
}

/// Each change has a key, an amount, and as its answer the sum before. Returns how many there are.
fn apply(sums: &mut [u64], changes: &[u64]) -> Result<usize> {
    let (changes, _) = changes.as_chunks();
    for &[key, amount, before] in changes {
        let sum = sums.get_mut(usize::try_from(key)?).context("no such key")?;
        ensure!(*sum == before, "the subscriber has {sum} for key {key}, and a change follows {before}");
        *sum += amount;
    }
    Ok(changes.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_change_a_repeat_and_a_new_state_are_found() {
        let mut sums = [5, 0];
        assert_eq!(apply(&mut sums, &[0, 2, 5, 1, 3, 0]).unwrap(), 2);
        assert_eq!(sums, [7, 3]);
        assert!(apply(&mut sums, &[1, 3, 0]).is_err());
        assert!(apply(&mut sums, &[0, 1, 9]).is_err());
        assert!(update("17 0 state 7 3", "changes").is_err());
    }
}
