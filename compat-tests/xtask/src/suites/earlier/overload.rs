//! Reduces what the callers of an overloaded program have seen to the facts that hold at any speed.
//!
//! Which of the writes with a short timeout were sent differs from run to run. What their errors promise
//! does not. `compat-tests/earlier/rust/overloaded.rs` describes the report.

use anyhow::{Context as _, Result, bail, ensure};

const SOME_ARE_BUSY: &str = "all outcomes are true, and some writes are Busy";
pub(super) const NONE_IS_BUSY: &str = "all outcomes are true, and no write is Busy";

/// Leaves every other answer as it is.
pub(super) fn comparable(answer: &str) -> String {
    let Some((calls, applied)) = answer.split_once('|') else { return answer.to_owned() };
    summary(calls, applied).map_or_else(|fault| format!("{fault}: {answer}"), str::to_owned)
}

fn summary(calls: &str, applied: &str) -> Result<&'static str> {
    let applied: Vec<u64> = applied.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
    let mut keyed = Vec::new();
    let mut summary = NONE_IS_BUSY;
    for call in calls.split_whitespace() {
        let [job, caller, outcome] =
            <[&str; 3]>::try_from(call.split(':').collect::<Vec<_>>()).ok().context("a word is wrong")?;
        let job: u64 = job.parse()?;
        let times = applied.iter().filter(|other| **other == job).count();
        match (caller, outcome, times) {
            ("patient", "answered", 1)
            | ("hasty" | "keyed", "refused", 0)
            | ("hasty" | "keyed", "unknown", 0 | 1) => {}
            ("hasty" | "keyed", "busy", 0) => summary = SOME_ARE_BUSY,
            _ => bail!("{call} was applied {times} times"),
        }
        if caller == "keyed" {
            keyed.push(job);
        }
    }
    // The library may repeat a write with a key, or let it wait for the time of the set.
    ensure!(applied.iter().filter(|job| !keyed.contains(job)).is_sorted(), "the order has changed");
    Ok(summary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_true_outcomes_are_reduced() {
        assert_eq!(comparable("1:hasty:unknown 2:keyed:unknown 3:patient:answered | 3 2"), NONE_IS_BUSY);
        assert_eq!(comparable("1:hasty:busy 2:keyed:refused 3:patient:answered | 3"), SOME_ARE_BUSY);
        assert_eq!(comparable("60 jobs, sum 7770"), "60 jobs, sum 7770");
        for wrong in [
            "1:hasty:busy | 1",
            "1:hasty:refused | 1",
            "2:keyed:unknown | 2 2",
            "3:patient:busy |",
            "3:patient:answered |",
            "1:hasty:unknown 3:patient:answered | 3 1",
            // The stall lasts until this write has ended, so an answer shows that there was no overload.
            "1:hasty:answered | 1",
        ] {
            assert!(comparable(wrong).ends_with(wrong), "{wrong}");
        }
    }
}
