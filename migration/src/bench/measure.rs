//! The parameters and results of a benchmark measurement.

use serde_json::Value;

use super::checkpoint::Checkpoint;
use super::raw::Raw;

/// The parameters of one measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    /// The zero-based index of the host among those given.
    pub(crate) host: usize,
    /// The number of requests in flight, for a closed loop.
    pub(crate) inflight: u32,
    /// Requests per second, for an open loop. An open loop does not limit requests in flight.
    pub(crate) rate: Option<u32>,
    /// The request size in bytes.
    pub(crate) size: u32,
    pub(crate) replicas: u16,
    pub(crate) protocol: u16,
}

/// All rounds of one setting; there is at least one.
#[derive(Clone, Debug)]
pub(crate) struct Measured {
    pub(crate) setting: Setting,
    /// Ordered by [`sort`](Self::sort).
    pub(crate) samples: Vec<Sample>,
    pub(crate) raw: Raw,
    /// Present only with `--checkpoint-mb`.
    pub(crate) checkpoint: Option<Checkpoint>,
}

/// The result of one round.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    pub(crate) executed: u64,
    pub(crate) seconds: f64,
    pub(crate) ops_per_s: f64,
    pub(crate) p50_us: u64,
    pub(crate) p99_us: u64,
    /// `None` if the host does not report it.
    pub(crate) p999_us: Option<u64>,
    pub(crate) max_us: u64,
    /// `None` if the host lacks this library's counters.
    pub(crate) stages: Option<Stages>,
    /// The number of decrees executed during the round.
    decrees: u64,
}

/// Latency broken down by stage, as means in microseconds.
#[derive(Clone, Debug)]
pub(crate) struct Stages {
    /// From submission until the engine takes the first request of a batch.
    pub(crate) queue_us: f64,
    /// The primary's write and sync of the log.
    pub(crate) log_us: f64,
    /// The other replicas' write and sync of the log.
    pub(crate) peer_log_us: f64,
    /// From the proposal until a majority has accepted it.
    pub(crate) quorum_us: f64,
    /// From acceptance by a majority until execution starts.
    pub(crate) execution_wait_us: f64,
    /// Executing a decree.
    pub(crate) execute_us: f64,
    pub(crate) requests_per_decree: f64,
    /// The number of syncs of the primary's log.
    pub(crate) syncs: u64,
}

/// The size in bytes of a version 6 vote without requests or a cookie.
const ENVELOPE: u64 = 178;

impl Measured {
    /// Sorts the rounds by throughput. Open-loop rounds all have the same throughput, so they are
    /// sorted by latency.
    pub(crate) fn sort(&mut self) {
        if self.setting.rate.is_some() {
            self.samples.sort_by_key(|sample| sample.p50_us);
        } else {
            self.samples.sort_by(|a, b| a.ops_per_s.total_cmp(&b.ops_per_s));
        }
    }

    /// The median round.
    pub(crate) fn median(&self) -> &Sample {
        &self.samples[self.samples.len() / 2]
    }

    /// The difference between the best and the worst throughput, as a fraction of the median.
    pub(crate) fn spread(&self) -> f64 {
        let throughputs = || self.samples.iter().map(|sample| sample.ops_per_s);
        let best = throughputs().fold(0.0, f64::max);
        let worst = throughputs().fold(f64::MAX, f64::min);
        let spread = (best - worst) / self.median().ops_per_s.max(1.0);
        (spread * 100.0).round() / 100.0
    }

    /// Payload replicated per second.
    pub(crate) fn bytes_per_s(&self) -> f64 {
        self.median().ops_per_s * f64::from(self.setting.size)
    }
}

impl Sample {
    /// Parses the answer to `replicate-random` and the `stats` of all replicas. Returns `None`
    /// unless every request was executed.
    pub(crate) fn read(answer: &Value, primary: &Value, others: &[Value]) -> Option<Sample> {
        let executed = answer["executed"].as_u64()?;
        if executed == 0 || answer["executed"] != answer["issued"] {
            return None;
        }
        Some(Sample {
            executed,
            seconds: answer["secs"].as_f64()?,
            ops_per_s: answer["ops"].as_f64()?,
            p50_us: micros(&answer["p50us"])?,
            p99_us: micros(&answer["p99us"])?,
            p999_us: micros(&answer["p999us"]),
            max_us: micros(&answer["maxus"])?,
            stages: Stages::read(executed, primary, others),
            decrees: primary["decreesExecuted"].as_u64().unwrap_or(0),
        })
    }

    /// The size in bytes of an average log record with requests of `size` bytes, padded to whole
    /// pages.
    pub(crate) fn record_bytes(&self, size: u32) -> u64 {
        let requests = self.executed.div_ceil(self.decrees.max(1));
        // Each request is preceded by its length in four bytes.
        (ENVELOPE + requests * (4 + u64::from(size))).next_multiple_of(512)
    }
}

impl Stages {
    fn read(executed: u64, primary: &Value, others: &[Value]) -> Option<Stages> {
        let mean = |stats: &Value, total: &str, count: &str| {
            Some(stats[total].as_f64()? / stats[count].as_f64()?.max(1.0))
        };
        let decrees = primary["executions"].as_f64()?;
        let peers = others
            .iter()
            .map(|stats| mean(stats, "syncMicroseconds", "syncs"))
            .collect::<Option<Vec<_>>>()?;
        Some(Stages {
            queue_us: mean(primary, "queueingMicroseconds", "queueings")?,
            log_us: mean(primary, "syncMicroseconds", "syncs")?,
            peer_log_us: peers.iter().sum::<f64>() / peers.len().max(1) as f64,
            quorum_us: mean(primary, "votingTimeMicroseconds", "votings")?,
            execution_wait_us: mean(primary, "executionWaitMicroseconds", "executions")?,
            execute_us: mean(primary, "executingMicroseconds", "executions")?,
            requests_per_decree: executed as f64 / decrees.max(1.0),
            syncs: primary["syncs"].as_u64()?,
        })
    }

    /// Quorum time minus the slower of the two log writes that it needs. This leaves the network
    /// round trip, wake-ups and encoding. It is an estimate, because clocks of different processes
    /// are not compared.
    pub(crate) fn network_us(&self) -> f64 {
        (self.quorum_us - self.log_us.max(self.peer_log_us)).max(0.0)
    }
}

/// Reads whole microseconds from an integer or a floating-point value.
fn micros(value: &Value) -> Option<u64> {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a time in microseconds")]
    value.as_u64().or_else(|| value.as_f64().map(|micros| micros.max(0.0) as u64))
}
