//! Polls each replica's status throughout a rehearsal, with one thread per replica.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::Value;

use crate::hosts::host::Control;

/// The interval between polls.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
/// A replica that takes longer to answer counts as down.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The observed state of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Observed {
    /// No process, or no answer.
    Down,
    Inactive,
    Initializing,
    Preparing,
    Secondary,
    /// Elected, but still executing votes from earlier primaries.
    Elected,
    /// It serves requests.
    Primary,
    /// It claims to be primary, but is cut off from the others in at least one direction.
    CutOff,
}

impl Observed {
    /// The state's name in reports.
    pub(super) const fn word(self) -> &'static str {
        match self {
            Observed::Down => "down",
            Observed::Inactive => "outside the set",
            Observed::Initializing => "initializing",
            Observed::Preparing => "preparing",
            Observed::Secondary => "secondary",
            Observed::Elected => "elected, recovering",
            Observed::Primary => "primary",
            Observed::CutOff => "primary, cut off",
        }
    }

    fn of(status: &Value) -> Observed {
        match status["state"].as_str().unwrap_or_default() {
            "StablePrimary" if status["isPrimary"] == true && status["recovered"] == true => {
                Observed::Primary
            }
            "StablePrimary" => Observed::Elected,
            "StableSecondary" => Observed::Secondary,
            "Preparing" => Observed::Preparing,
            "Initializing" => Observed::Initializing,
            "PaxosInactive" => Observed::Inactive,
            _ => Observed::Down,
        }
    }
}

/// The result of polling one replica once.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) at: Instant,
    pub(super) seen: Observed,
    /// The last decree it has executed; 0 while it is down.
    pub(super) decree: u64,
}

pub(super) type Samples = Arc<Mutex<Vec<Sample>>>;

/// The polling threads. They stop shortly after this is dropped.
#[derive(Debug, Default)]
pub(super) struct Sampler {
    stop: Arc<AtomicBool>,
    /// For each replica, by index, its samples so far.
    replicas: Vec<Samples>,
    /// For each replica, whether it is cut off from a majority.
    cut_off: Vec<Arc<AtomicBool>>,
    threads: Vec<JoinHandle<()>>,
}

impl Sampler {
    /// Starts polling another replica.
    pub(super) fn add(&mut self, id: &str, control_port: u16) {
        let samples = Samples::default();
        let stop = Arc::clone(&self.stop);
        let id = id.to_owned();
        let cut_off = Arc::new(AtomicBool::new(false));
        self.replicas.push(Arc::clone(&samples));
        self.cut_off.push(Arc::clone(&cut_off));
        self.threads.push(std::thread::spawn(move || {
            poll_until_stopped(&id, control_port, &stop, &cut_off, &samples)
        }));
    }

    /// Marks a replica as cut off from a majority, so that it does not count as the serving primary.
    pub(super) fn mark_cut_off(&self, index: usize) {
        self.set_cut_off(index, true);
    }

    /// Undoes [`mark_cut_off`](Self::mark_cut_off).
    pub(super) fn mark_connected(&self, index: usize) {
        self.set_cut_off(index, false);
    }

    fn set_cut_off(&self, index: usize, is_cut_off: bool) {
        if let Some(cut_off) = self.cut_off.get(index) {
            cut_off.store(is_cut_off, Ordering::Relaxed);
        }
    }

    /// Returns shared handles to each replica's samples, oldest first, for the live view.
    pub(super) fn watch(&self) -> Vec<Samples> {
        self.replicas.clone()
    }

    /// Stops polling and returns each replica's samples, oldest first.
    pub(super) fn end(&mut self) -> Vec<Vec<Sample>> {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // The thread cannot fail, and its samples so far are valid either way.
            let _ = thread.join();
        }
        self.replicas.iter().map(|samples| samples.lock().clone()).collect()
    }
}

impl Drop for Sampler {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn poll_until_stopped(
    id: &str,
    port: u16,
    stop: &AtomicBool,
    cut_off: &AtomicBool,
    samples: &Mutex<Vec<Sample>>,
) {
    let mut control: Option<Control> = None;
    while !stop.load(Ordering::Relaxed) {
        if control.is_none() {
            control = Control::connect(id, port, ANSWER_TIMEOUT).ok();
        }
        let status = control.as_mut().and_then(|control| control.ask("status", ANSWER_TIMEOUT).ok());
        if status.is_none() {
            // Reconnect for the next sample.
            control = None;
        }

        let mut seen = status.as_ref().map_or(Observed::Down, Observed::of);
        if seen == Observed::Primary && cut_off.load(Ordering::Relaxed) {
            seen = Observed::CutOff;
        }
        let decree = status.and_then(|status| status["seq"].as_u64()).unwrap_or_default();
        samples.lock().push(Sample { at: Instant::now(), seen, decree });
        std::thread::sleep(SAMPLE_INTERVAL);
    }
}

/// The total time between `from` and `to` in which no replica was seen as the serving primary. Each
/// sample holds until the next one of the same replica.
pub(super) fn without_primary(replicas: &[Vec<Sample>], from: Instant, to: Instant) -> Duration {
    let mut served: Vec<(Instant, Instant)> = Vec::new();
    for samples in replicas {
        for (index, sample) in samples.iter().enumerate() {
            let until = samples.get(index + 1).map_or(to, |next| next.at).min(to);
            let since = sample.at.max(from);
            if sample.seen == Observed::Primary && since < until {
                served.push((since, until));
            }
        }
    }

    // Add up the gaps between the served intervals, which may overlap.
    served.sort_unstable();
    let mut covered_until = from;
    let mut gaps = Duration::ZERO;
    for (since, until) in served {
        gaps += since.saturating_duration_since(covered_until);
        covered_until = covered_until.max(until);
    }
    gaps + to.saturating_duration_since(covered_until)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn time_without_a_primary_is_what_no_replica_covers() {
        let zero = Instant::now();
        let at = |ms: u64| zero + Duration::from_millis(ms);
        let sample = |ms: u64, seen| Sample { at: at(ms), seen, decree: 0 };
        let first = vec![sample(0, Observed::Primary), sample(100, Observed::Down)];
        let second = vec![
            sample(0, Observed::Secondary),
            sample(300, Observed::Primary),
            sample(400, Observed::Primary),
        ];
        let both = [first, second];
        let without = |from, to| without_primary(&both, at(from), at(to)).as_millis();
        assert_eq!(without(0, 500), 200);
        assert_eq!(without(50, 150), 50);
        assert_eq!(without(120, 180), 60);
        assert_eq!(without(300, 900), 0);
        assert_eq!(without_primary(&[], at(0), at(70)).as_millis(), 70);
    }

    #[test]
    fn an_elected_primary_serves_when_it_has_recovered() {
        let status = |recovered| json!({"state": "StablePrimary", "isPrimary": true, "recovered": recovered});
        assert_eq!(Observed::of(&status(true)), Observed::Primary);
        assert_eq!(Observed::of(&status(false)), Observed::Elected);
        assert_eq!(Observed::of(&json!({"state": "x"})), Observed::Down);
    }
}
