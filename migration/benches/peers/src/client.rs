//! A single-threaded client, closed-loop or open-loop, that measures latency from submission to
//! acknowledgement.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::Load;
use crate::setting::wait_for_turn;

/// The library counts as stuck if it acknowledges nothing for this long.
pub const STUCK: Duration = Duration::from_secs(10);

/// The time in which the disk finishes the writes of the nodes' start.
const SETTLING: Duration = Duration::from_millis(200);

impl Load {
    /// The pause before a closed loop. The disk also settles during the warm-up.
    pub fn rest(self) -> Duration {
        SETTLING.saturating_sub(self.warm_up)
    }
}

/// One measurement.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub struct Sample {
    pub ops_per_s: f64,
    pub p50_us: u64,
    pub p99_us: u64,
    pub p999_us: u64,
}

impl Sample {
    /// The sample of a measurement that has lasted `elapsed`, with the latency of each request.
    pub fn of(latencies: impl Iterator<Item = Duration>, elapsed: Duration) -> Result<Sample, String> {
        let mut recorder = Recorder::start()?;
        latencies.for_each(|took| recorder.record(took));
        Ok(recorder.sample(elapsed))
    }
}

/// Records latencies in a histogram.
struct Recorder {
    histogram: Histogram<u64>,
    begin: Instant,
}

impl Recorder {
    fn start() -> Result<Recorder, String> {
        // Up to one hour, in microseconds.
        let histogram = Histogram::new_with_bounds(1, 3_600_000_000, 3).map_err(|error| error.to_string())?;
        Ok(Recorder { histogram, begin: Instant::now() })
    }

    fn record(&mut self, took: Duration) {
        self.histogram.saturating_record(took.as_micros() as u64);
    }

    fn finish(&self) -> Sample {
        self.sample(self.begin.elapsed())
    }

    fn sample(&self, elapsed: Duration) -> Sample {
        Sample {
            ops_per_s: self.histogram.len() as f64 / elapsed.as_secs_f64(),
            p50_us: self.histogram.value_at_quantile(0.5),
            p99_us: self.histogram.value_at_quantile(0.99),
            p999_us: self.histogram.value_at_quantile(0.999),
        }
    }
}

/// A payload that differs from request to request.
pub fn payload(number: u64, size: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(size.max(8));
    bytes.extend_from_slice(&number.to_le_bytes());
    bytes.resize(size.max(8), number as u8);
    bytes
}

/// The unmeasured start of an open loop, during which leaders are elected and rsl starts
/// pipelining.
const WARM_UP: Duration = Duration::from_millis(500);

/// Submits each request when it is due, however many are still unacknowledged.
fn open_loop(
    load: Load,
    rate: u32,
    mut submit: impl FnMut(Vec<u8>) -> Result<(), String>,
    acknowledged: &Receiver<usize>,
) -> Result<Sample, String> {
    submit(payload(0, load.size))?;
    acknowledged.recv_timeout(STUCK).map_err(|error| format!("nothing is acknowledged: {error}"))?;
    let (begin, mut number, mut starts) = (Instant::now(), 0_u32, VecDeque::new());
    let mut recorder = Recorder::start()?;
    recorder.begin = begin + WARM_UP;
    while begin.elapsed() < WARM_UP + load.duration {
        let due = begin + Duration::from_secs_f64(f64::from(number) / f64::from(rate));
        let now = Instant::now();
        if due <= now {
            number += 1;
            starts.push_back(due);
            submit(payload(number.into(), load.size))?;
            continue;
        }
        match acknowledged.recv_timeout(due - now) {
            Ok(done) => {
                let now = Instant::now();
                let measured = starts.drain(..done).filter(|start| *start >= recorder.begin);
                measured.collect::<Vec<_>>().into_iter().for_each(|start| recorder.record(now - start));
            }
            Err(RecvTimeoutError::Timeout) if starts.front().is_some_and(|first| first.elapsed() > STUCK) => {
                return Err("nothing is acknowledged".into());
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Err("the leader has ended".into()),
        }
    }
    Ok(recorder.finish())
}

/// Keeps the window of requests full. `submit` sends a request. `acknowledged` receives the number
/// of further requests that have completed, in order.
pub fn closed_loop(
    load: Load,
    mut submit: impl FnMut(Vec<u8>) -> Result<(), String>,
    acknowledged: &Receiver<usize>,
) -> Result<Sample, String> {
    if let Some(rate) = load.rate {
        return open_loop(load, rate, submit, acknowledged);
    }
    // The election is not measured.
    submit(payload(0, load.size))?;
    acknowledged.recv_timeout(STUCK).map_err(|error| format!("nothing is acknowledged: {error}"))?;
    wait_for_turn()?;
    std::thread::sleep(load.rest());
    let mut starts = VecDeque::with_capacity(load.inflight);
    let mut number = 0;
    let mut run_for = |duration| {
        let mut recorder = Recorder::start()?;
        while recorder.begin.elapsed() < duration {
            while starts.len() < load.inflight {
                number += 1;
                starts.push_back(Instant::now());
                submit(payload(number, load.size))?;
            }
            let mut done = match acknowledged.recv_timeout(STUCK) {
                Ok(done) => done,
                Err(RecvTimeoutError::Timeout) => return Err("nothing is acknowledged".to_owned()),
                Err(RecvTimeoutError::Disconnected) => return Err("the leader has ended".to_owned()),
            };
            done += acknowledged.try_iter().sum::<usize>();
            let now = Instant::now();
            for start in starts.drain(..done) {
                recorder.record(now - start);
            }
        }
        Ok(recorder.finish())
    };
    run_for(load.warm_up)?;
    run_for(load.duration)
}
