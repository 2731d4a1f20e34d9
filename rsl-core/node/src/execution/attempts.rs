//! Decides which sources a replica asks for a copy of the state, and for how long [XFER-52].
//!
//! If a source sends only keep-alives, the receiver cannot tell whether the source's application is slow or
//! hangs. So the receiver keeps waiting for that source, asks the next source in parallel, and takes the copy
//! that arrives first.
//!
//! Each request to one source is an `Attempt`. The thread that receives the copy reports its progress in a
//! `Watch`, through which the attempt is also cancelled. A source is *silent* if no bytes arrive at all, and
//! *stalled* if the copy does not grow, even though keep-alives may arrive.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::engine::Limits;
use crate::files::Watch;
use crate::types::Instant;

/// A replica that needs a copy of the state asks its sources in passes. This is the minimum time between the
/// starts of two passes.
const PASS_INTERVAL: Duration = Duration::from_millis(200);
/// How long a replica that needs a copy of the state waits for a source that sends only keep-alives. After
/// that, the primary must also supply a copy, even if the primary has to pause execution.
pub const SPARES_PRIMARY: Duration = Duration::from_secs(60);

/// Tracks a replica's attempts to fetch a copy of the application's state. A value of type `S` identifies a
/// source of the copy.
#[derive(Debug)]
pub struct Attempts<S> {
    timeout: Duration,
    /// The sources that have not been asked yet in the current pass over all sources.
    untried: VecDeque<S>,
    next_pass_at: Instant,
    /// The sources that have stalled, the most recent last.
    stalled: VecDeque<S>,
    /// The attempts in progress, the oldest first.
    running: Vec<Attempt<S>>,
    /// When any copy last made progress. Initially the time of the first call of `poll`.
    last_progress_at: Option<Instant>,
}

#[derive(Debug)]
struct Attempt<S> {
    source: S,
    watch: Arc<Watch>,
    /// The bytes received so far, and when the last of them arrived.
    arrived: u64,
    heard_at: Instant,
    /// How much of the copy has arrived, in units of 16 KiB. See `Watch::steps`.
    steps: u64,
    /// The start of the current period of uninterrupted progress.
    steady_since: Instant,
    /// Without further progress, the attempt counts as stalled from this time. Until then, no further source
    /// is asked.
    stalls_at: Instant,
}

impl<S: Copy + PartialEq> Attempts<S> {
    /// Creates a tracker with no attempts. `timeout` is the receive timeout.
    #[must_use]
    pub fn new(timeout: Duration) -> Attempts<S> {
        let untried = VecDeque::new();
        let stalled = VecDeque::new();
        Attempts {
            timeout,
            untried,
            next_pass_at: Instant(0),
            stalled,
            running: Vec::new(),
            last_progress_at: None,
        }
    }

    /// Returns the time since any attempt to copy the state last made progress.
    #[must_use]
    pub fn standstill(&self, now: Instant) -> Duration {
        now.since(self.last_progress_at.unwrap_or(now))
    }

    /// Cancels the attempts to copy the state that are no longer useful, and may start a new attempt. The
    /// caller must call this often, and report received bytes to each attempt's [`Watch`]. Once all sources
    /// have been tried, `sources` supplies a new list, best first.
    pub fn poll(&mut self, now: Instant, sources: impl FnOnce() -> Vec<S>) -> Option<(S, Arc<Watch>)> {
        self.note_progress(now);
        self.cancel_silent(now);
        if self.running.iter().any(|attempt| now < attempt.stalls_at) {
            return None;
        }
        // Begin a new pass, in which the sources that have stalled come last.
        if self.untried.is_empty() && now >= self.next_pass_at {
            let mut sources = sources();
            self.forget_former_sources(&sources);
            sources.sort_by_key(|source| self.stalled.iter().position(|stalled| stalled == source));
            self.untried = sources.into();
            self.next_pass_at = now + PASS_INTERVAL;
        }
        let source = self.next_idle_source()?;

        // If this source has stalled before, ask the next source at once instead of waiting for another
        // timeout.
        let stalls_at = if self.stalled.contains(&source) { now } else { now + self.timeout };
        // While another source prepares a copy, the request is a *spare* one, which a primary may refuse.
        let is_other_preparing = self.running.iter().any(|attempt| attempt.watch.is_kept_alive());
        let watch = Arc::new(Watch::new(is_other_preparing && self.standstill(now) < SPARES_PRIMARY));
        let attempt = Attempt {
            source,
            watch: Arc::clone(&watch),
            arrived: 0,
            heard_at: now,
            steps: 0,
            steady_since: now,
            stalls_at,
        };
        self.running.push(attempt);
        Some((source, watch))
    }

    /// Takes the next source of this pass, skipping those that are still answering an earlier attempt.
    fn next_idle_source(&mut self) -> Option<S> {
        while let Some(source) = self.untried.pop_front() {
            if self.running.iter().all(|attempt| attempt.source != source) {
                return Some(source);
            }
        }
        None
    }

    /// Cancels all attempts, because a copy is complete or is not needed.
    pub fn give_up(&mut self) {
        for attempt in self.running.drain(..) {
            attempt.watch.end();
        }
    }

    /// Updates the progress of each attempt to copy the state. Once an attempt has made steady progress for a
    /// whole timeout, the attempts that are behind it are cancelled. The progress must be steady, so that a
    /// nearly stalled attempt cannot displace one that is catching up.
    fn note_progress(&mut self, now: Instant) {
        // The most steps among the attempts that make steady progress.
        let mut most_steady_steps = 0;
        let last_progress_at = self.last_progress_at.get_or_insert(now);
        for attempt in &mut self.running {
            let watch = &attempt.watch;
            let steps = watch.steps();
            // The receiver does not read from the source while it is busy with its own disk. Do not count
            // that time as silence from the source.
            if watch.arrived() > attempt.arrived || watch.is_busy() {
                attempt.arrived = watch.arrived();
                attempt.heard_at = now;
            }
            // A stall ends the period of steady progress.
            if now >= attempt.stalls_at {
                attempt.steady_since = now;
            }
            if steps > attempt.steps || watch.is_busy() {
                attempt.stalls_at = now + self.timeout;
                // Count this as progress only if part of the state has arrived, because `is_busy` is also
                // true while the receiver reads a reply that refuses the copy.
                if steps > 0 {
                    *last_progress_at = now;
                }
            }
            let is_steady = now.since(attempt.steady_since) >= self.timeout && !watch.has_ended();
            if steps > attempt.steps && is_steady {
                most_steady_steps = most_steady_steps.max(steps);
            }
            attempt.steps = steps;
            if now >= attempt.stalls_at && !self.stalled.contains(&attempt.source) {
                self.stalled.push_back(attempt.source);
            }
        }
        for behind in self.running.iter().filter(|attempt| attempt.steps < most_steady_steps) {
            behind.watch.end();
        }
        self.running.retain(|attempt| !attempt.watch.has_ended());
    }

    /// Removes the oldest entries of `stalled` that are not among the current sources in `present`. A few
    /// such entries are kept, because a former source becomes a source again if it invites this replica
    /// again.
    fn forget_former_sources(&mut self, present: &[S]) {
        let former = self.stalled.iter().filter(|stalled| !present.contains(stalled)).count();
        let mut excess = former.saturating_sub(Limits::DEFAULT.non_members);
        self.stalled.retain(|stalled| {
            let is_dropped = excess > 0 && !present.contains(stalled);
            if is_dropped {
                excess -= 1;
            }
            !is_dropped
        });
    }

    /// Cancels the attempts to copy the state that have timed out.
    fn cancel_silent(&mut self, now: Instant) {
        for attempt in &self.running {
            if now.since(attempt.heard_at) >= self.timeout {
                attempt.watch.end_as_silent();
            }
        }
        self.running.retain(|attempt| !attempt.watch.has_ended());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Drives `Attempts` with a timeout of five seconds, and calls `poll` ten times a second.
    struct Run {
        attempts: Attempts<char>,
        sources: &'static str,
        tenths: u64,
        /// When each source was asked.
        asked: Vec<(char, u64)>,
        watches: Vec<Arc<Watch>>,
    }

    impl Run {
        fn new(sources: &'static str) -> Run {
            let attempts = Attempts::new(Duration::from_secs(5));
            Run { attempts, sources, tenths: 0, asked: Vec::new(), watches: Vec::new() }
        }

        /// `send` is what the source of each open attempt does between two calls of `poll`.
        fn until(&mut self, tenths: u64, send: impl Fn(char, &Watch)) {
            while self.tenths < tenths {
                let now = Instant(0) + Duration::from_millis(100 * self.tenths);
                if let Some((source, watch)) = self.attempts.poll(now, || self.sources.chars().collect()) {
                    self.asked.push((source, self.tenths));
                    self.watches.push(watch);
                }
                let all = self.asked.iter().zip(&self.watches).filter(|(_, watch)| !watch.has_ended());
                all.for_each(|((source, _), watch)| send(*source, watch));
                self.tenths += 1;
            }
        }

        fn open(&self) -> Vec<(char, u64)> {
            let all = self.asked.iter().zip(&self.watches);
            all.filter(|(_, watch)| !watch.has_ended()).map(|(asked, _)| *asked).collect()
        }
    }

    fn keep_alive(_: char, watch: &Watch) {
        watch.count(4);
        watch.note_keep_alive();
    }

    fn refuse(watch: &Watch) {
        std::io::Read::read_exact(&mut watch.reader(&b"no"[..]), &mut [0; 2]).unwrap();
        watch.end();
    }

    fn send(_: char, watch: &Watch) {
        watch.count(1 << 20);
    }

    /// [XFER-52]
    #[test]
    fn a_stalled_member_goes_last_however_many_inviters_have_stalled() {
        let mut attempts = Attempts::new(Duration::from_secs(5));
        attempts.stalled.extend(0..200);
        assert_eq!(attempts.poll(Instant(0), || vec![0, 200]).map(|(source, _)| source), Some(200));
        assert_eq!((attempts.stalled.len(), attempts.stalled[0]), (1 + Limits::DEFAULT.non_members, 0));
    }

    /// [XFER-52]
    #[test]
    fn a_source_that_moves_is_the_only_one() {
        let mut run = Run::new("ab");
        run.until(10_000, send);
        assert_eq!(run.asked, [('a', 0)]);
    }

    /// [XFER-52]
    #[test]
    fn a_silent_source_costs_one_timeout_and_then_goes_last() {
        let mut run = Run::new("abc");
        run.until(1, keep_alive);
        run.until(10, send);
        run.until(61, |_, _| ());
        assert_eq!((&run.asked[..], run.open()), (&[('a', 0), ('b', 60)][..], vec![('b', 60)]));
        // The other sources refuse. They are asked repeatedly, and so is the silent source.
        run.until(70, |source, watch| {
            if source != 'a' {
                watch.end();
            }
        });
        assert_eq!(run.asked.iter().map(|(source, _)| source).collect::<String>()[..7], *"abcbcab");
    }

    /// [XFER-52]
    #[test]
    fn keep_alives_hide_no_other_source_and_lose_no_slow_one() {
        let mut run = Run::new("ab");
        run.until(10_000, keep_alive);
        assert_eq!(run.open(), [('a', 0), ('b', 50)]);
        run.until(
            10_060,
            |source, watch| if source == 'b' { send(source, watch) } else { keep_alive(source, watch) },
        );
        assert_eq!((run.open(), run.asked.len()), (vec![('b', 50)], 2));
    }

    #[test]
    fn a_pause_in_the_middle_loses_nothing_to_a_source_that_is_behind() {
        let mut run = Run::new("ab");
        run.until(100, send);
        run.until(
            200,
            |source, watch| if source == 'b' { send(source, watch) } else { keep_alive(source, watch) },
        );
        assert_eq!(run.open(), [('a', 0), ('b', 150)]);
        run.until(260, send);
        assert_eq!(run.open(), [('a', 0)]);
    }

    /// [XFER-52]
    #[test]
    fn a_source_that_has_become_slow_does_not_end_one_that_catches_up() {
        let mut run = Run::new("ab");
        run.until(1_000, send);
        for piece in 1..=12 {
            let only_b = |source, watch: &Watch| {
                if source == 'b' { send(source, watch) } else { keep_alive(source, watch) }
            };
            run.until(1_000 + 100 * piece - 1, only_b);
            run.until(1_000 + 100 * piece, send);
        }
        assert_eq!((run.open(), run.asked.len()), (vec![('b', 1_050)], 2));
    }

    /// [XFER-52]
    #[test]
    fn a_request_is_spare_for_a_minute_beside_a_source_that_keeps_alive() {
        let spare_until = |first: fn(char, &Watch)| {
            let mut run = Run::new("ab");
            run.until(
                1_000,
                |source, watch| if source == 'a' { first(source, watch) } else { refuse(watch) },
            );
            run.asked.iter().zip(&run.watches).rfind(|(_, watch)| watch.is_spare()).map(|(asked, _)| asked.1)
        };
        assert!((598..600).contains(&spare_until(keep_alive).unwrap()));
        assert_eq!(spare_until(|_, _| ()), None);
    }

    #[test]
    fn a_source_that_never_answers_is_asked_again_after_the_timeout() {
        let mut run = Run::new("a");
        run.until(60, |_, _| ());
        assert_eq!((&run.asked[..], run.open()), (&[('a', 0), ('a', 50)][..], vec![('a', 50)]));
    }
}
