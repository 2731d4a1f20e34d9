//! Defines each metric, and encodes its values for every replica.

use std::fmt::Result;
use std::time::{Duration, UNIX_EPOCH};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    CounterValueEncoder, DescriptorEncoder, EncodeCounterValue, EncodeGaugeValue, GaugeValueEncoder,
    NoLabelSet,
};
use prometheus_client::metrics::MetricType;

use crate::replica::Role;
use crate::replica::shared::{Histogram, Life, LoopReading, PeerHealth, Reading};

/// The metrics of all replicas, ready to be encoded.
#[derive(Debug)]
pub(super) struct Readings(pub(super) Vec<Reading>);

impl Collector for Readings {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> Result {
        let mut out = MetricWriter { encoder, readings: &self.0 };
        out.replicas()?;
        out.service()?;
        out.requests()?;
        out.storage()?;
        out.network()?;
        out.peers()
    }
}

type Label = (&'static str, String);

/// A function that selects one histogram from the metrics of a replica.
type HistogramOf<'a, const LOWEST: u32, const BUCKETS: usize> =
    &'a dyn Fn(&Reading) -> Histogram<LOWEST, BUCKETS>;

#[derive(Clone, Copy)]
enum Value {
    Whole(u64),
    Real(f64),
}

impl From<u64> for Value {
    fn from(value: u64) -> Value {
        Value::Whole(value)
    }
}

impl From<f64> for Value {
    fn from(value: f64) -> Value {
        Value::Real(value)
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Value {
        Value::Whole(value.into())
    }
}

impl From<Duration> for Value {
    fn from(value: Duration) -> Value {
        Value::Real(value.as_secs_f64())
    }
}

impl EncodeGaugeValue for Value {
    fn encode(&self, encoder: &mut GaugeValueEncoder<'_>) -> Result {
        match self {
            Value::Whole(value) => EncodeGaugeValue::encode(value, encoder),
            Value::Real(value) => EncodeGaugeValue::encode(value, encoder),
        }
    }
}

impl EncodeCounterValue for Value {
    fn encode(&self, encoder: &mut CounterValueEncoder<'_>) -> Result {
        match self {
            Value::Whole(value) => EncodeCounterValue::encode(value, encoder),
            Value::Real(value) => EncodeCounterValue::encode(value, encoder),
        }
    }
}

/// Writes metrics, each with the values of all replicas.
struct MetricWriter<'e, 'r> {
    encoder: DescriptorEncoder<'e>,
    readings: &'r [Reading],
}

/// The labels that tell the replicas of a process apart.
fn labels(reading: &Reading) -> [Label; 2] {
    let node = &reading.node;
    [("replica", node.id.to_string()), ("address", crate::settings::forms::address_of(node))]
}

impl MetricWriter<'_, '_> {
    /// Writes a metric that has any number of values per replica. An extra label distinguishes the values of
    /// one replica.
    fn metric<V: Into<Value>>(
        &mut self,
        kind: MetricType,
        name: &str,
        help: &str,
        values: impl Fn(&Reading) -> Vec<(Option<Label>, V)>,
    ) -> Result {
        let mut metric = self.encoder.encode_descriptor(name, help, None, kind)?;
        for reading in self.readings {
            for (label, value) in values(reading) {
                let labels = (labels(reading), Vec::from_iter(label));
                let mut metric = metric.encode_family(&labels)?;
                let value = value.into();
                match kind {
                    MetricType::Counter => metric.encode_counter::<NoLabelSet, _, f64>(&value, None)?,
                    _ => metric.encode_gauge(&value)?,
                }
            }
        }
        Ok(())
    }

    fn gauge<V: Into<Value>>(&mut self, name: &str, help: &str, value: impl Fn(&Reading) -> V) -> Result {
        self.metric(MetricType::Gauge, name, help, |reading| vec![(None, value(reading))])
    }

    fn counter<V: Into<Value>>(&mut self, name: &str, help: &str, value: impl Fn(&Reading) -> V) -> Result {
        self.metric(MetricType::Counter, name, help, |reading| vec![(None, value(reading))])
    }

    /// Writes a gauge whose value comes from the replica's event loop. A replica that is not running, or has
    /// no such value, is left out.
    fn loop_gauge<V: Into<Value>>(
        &mut self,
        name: &str,
        help: &str,
        value: impl Fn(&LoopReading) -> Option<V>,
    ) -> Result {
        self.metric(MetricType::Gauge, name, help, |reading| {
            match reading.from_loop.as_deref().and_then(&value) {
                Some(value) => vec![(None, value)],
                None => Vec::new(),
            }
        })
    }

    /// Writes a metric with several values per replica. The label named `label` distinguishes the values.
    fn labelled<V: Into<Value>>(
        &mut self,
        kind: MetricType,
        name: &str,
        help: &str,
        label: &'static str,
        values: impl Fn(&Reading) -> Vec<(String, V)>,
    ) -> Result {
        self.metric(kind, name, help, |reading| {
            values(reading).into_iter().map(|(name, value)| (Some((label, name)), value)).collect()
        })
    }

    /// Like `labelled`, for values that only the replica's event loop knows.
    fn loop_labelled<V: Into<Value>>(
        &mut self,
        kind: MetricType,
        name: &str,
        help: &str,
        label: &'static str,
        values: impl Fn(&LoopReading) -> Vec<(String, V)>,
    ) -> Result {
        self.labelled(kind, name, help, label, |reading| {
            reading.from_loop.as_deref().map(&values).unwrap_or_default()
        })
    }

    /// Writes a histogram for each replica. The values are multiplied by `unit`.
    fn histogram<const LOWEST: u32, const BUCKETS: usize>(
        &mut self,
        name: &str,
        help: &str,
        unit: f64,
        values: &[(Option<&str>, HistogramOf<'_, LOWEST, BUCKETS>)],
    ) -> Result {
        let mut metric = self.encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for reading in self.readings {
            for (stage, histogram) in values {
                let histogram = histogram(reading);
                let scale = |(bound, count)| (bound as f64 * unit, count);
                let mut buckets: Vec<(f64, u64)> = histogram.buckets().map(scale).collect();
                let in_buckets: u64 = buckets.iter().map(|(_, count)| count).sum();
                buckets.push((f64::INFINITY, histogram.count - in_buckets));

                let labels =
                    (labels(reading), Vec::from_iter(stage.map(|stage| ("stage", stage.to_owned()))));
                let sum = histogram.sum as f64 * unit;
                let mut metric = metric.encode_family(&labels)?;
                metric.encode_histogram::<NoLabelSet>(sum, histogram.count, &buckets, None)?;
            }
        }
        Ok(())
    }

    fn replicas(&mut self) -> Result {
        let help = "Version, protocol version and identity of the replica's set";
        let mut metric = self.encoder.encode_descriptor("replica", help, None, MetricType::Info)?;
        for reading in self.readings {
            let protocol = reading.from_loop.as_ref().map(|sample| {
                if sample.is_pipelining { 7 } else { sample.status.version.number() }.to_string()
            });
            let set = reading.set_identity.map(|set| set.to_string());
            let facts = [
                ("version", env!("CARGO_PKG_VERSION").to_owned()),
                ("protocol", protocol.unwrap_or_default()),
                ("set", set.unwrap_or_default()),
                ("commit", env!("BUILT_COMMIT").to_owned()),
            ];
            metric.encode_info(&(labels(reading), facts))?;
        }
        self.gauge("running", "1 while the replica runs, 0 after its end", |r| {
            matches!(r.life, Life::Running)
        })?;
        self.loop_gauge("ready", "1 while the set can count on the replica", |sample| {
            Some(sample.unready.is_none())
        })?;
        let help = "1 while the replica has executed other requests than another member, and no majority agrees with it";
        self.loop_gauge("history_differs", help, |sample| Some(sample.differs))?;
        let help = "1 while files are missing that a restart needs";
        self.loop_gauge("files_missing", help, |sample| Some(sample.has_lost_files))?;
        let help = "1 while the set is on its way to other members";
        self.loop_gauge("member_change_unfinished", help, |sample| Some(sample.has_unfinished_change))?;
        let help = "1 for the current role, 0 for the others";
        self.labelled(MetricType::Gauge, "role", help, "role", |reading| {
            let roles = [
                ("primary", Role::Primary),
                ("secondary", Role::Secondary),
                ("preparing", Role::Preparing),
                ("initializing", Role::Initializing),
                ("inactive", Role::Inactive),
            ];
            roles.map(|(name, role)| (name.to_owned(), reading.role == role)).into()
        })?;
        self.counter("elections", "Elections that this replica started, without planned ones", |r| {
            r.totals.elections
        })?;
        self.loop_gauge("ballot", "The highest ballot number promised", |sample| {
            Some(u64::from(sample.status.promised.id))
        })?;
        let help = "The newest decree that is accepted, known to be committed, or executed";
        self.labelled(MetricType::Gauge, "decree", help, "state", |reading| {
            let mut decrees = Vec::new();
            if let Some(sample) = &reading.from_loop {
                decrees.push(("accepted".to_owned(), sample.status.accepted.decree.0));
            }
            decrees.push(("committed".to_owned(), reading.passed.0));
            decrees.push(("executed".to_owned(), reading.executed.0));
            decrees
        })?;
        self.loop_gauge("pipelining", "1 once the set has several votes in flight", |sample| {
            Some(sample.is_pipelining)
        })?;
        self.loop_gauge("configuration", "The number of the configuration", |sample| {
            Some(u64::from(sample.status.configuration))
        })?;
        self.loop_gauge("members", "The number of members", |sample| {
            Some(sample.status.state_members.nodes.len() as u64)
        })
    }

    /// Writes the metrics that only a `Replicated` has.
    fn service(&mut self) -> Result {
        let help = "1 while members are known to have given different answers";
        self.loop_gauge("answers_differ", help, |sample| Some(sample.service?.answers_differ))?;
        let help = "1 while members are known to have different states";
        self.loop_gauge("states_differ", help, |sample| Some(sample.service?.states_differ))?;
        let help = "The version of the service at this member, and that of the set";
        self.loop_labelled(MetricType::Gauge, "service_version", help, "of", |sample| {
            let Some(service) = sample.service else { return Vec::new() };
            vec![
                ("member".to_owned(), u64::from(service.own_version)),
                ("set".to_owned(), u64::from(service.set_version)),
            ]
        })?;
        let help = "1 while the set stays below the version of this member, until the upgrade is finished";
        self.loop_gauge("set_version_held", help, |sample| Some(sample.service?.is_version_held))?;
        let help = "1 while the version is held, and this member lacks the files for the earlier build";
        self.loop_gauge("cannot_go_back", help, |sample| Some(sample.service?.cannot_go_back))?;
        let help =
            "How far the clock of this member is ahead of those of a majority; negative if it is behind";
        self.loop_gauge("clock_skew_seconds", help, |sample| sample.service?.skew)?;
        let help = "How far the time of the set is ahead of the clocks of a majority";
        self.loop_gauge("set_time_ahead_seconds", help, |sample| sample.service?.time_ahead)
    }

    fn requests(&mut self) -> Result {
        self.gauge("waiting_requests", "Requests that are in no vote yet", |r| r.waiting_requests)?;
        self.counter("busy_writes", "Writes that were refused as Busy or QueueFull", |r| {
            r.totals.busy_writes
        })?;
        self.gauge("unexecuted_bytes", "Size of the requests that are accepted but not executed", |r| {
            r.unexecuted_bytes
        })?;
        self.gauge("pending_decrees", "Committed decrees that are not executed yet", |r| r.pending_decrees)?;
        let help = "For how long the oldest committed decree has waited for the end of its execution";
        self.loop_gauge("execution_lag_seconds", help, |sample| Some(sample.execution_lag))?;
        let help = "Time that a decree spends in each stage: waiting for a vote, write and sync of the log, answers \
                    of a majority, waiting for execution, execution";
        self.histogram(
            "stage_seconds",
            help,
            1e-6,
            &[
                (Some("queue"), &|r| r.totals.queueing),
                (Some("log"), &|r| r.totals.log_writes),
                (Some("vote"), &|r| r.totals.voting),
                (Some("execution_queue"), &|r| r.totals.execution_wait),
                (Some("execution"), &|r| r.totals.executing),
            ],
        )?;
        self.histogram("decree_requests", "Requests per decree", 1.0, &[(None, &|r| r.totals.requests)])
    }

    fn storage(&mut self) -> Result {
        self.counter("log_written_bytes", "Size of the votes written to the log", |r| r.totals.log_bytes)?;
        self.gauge("log_unwritten_bytes", "Size of the records that wait for the disk", |r| {
            r.unwritten_bytes
        })?;
        self.gauge(
            "log_write_running_seconds",
            "For how long the current write to the log has been running",
            |r| r.writing_for,
        )?;
        self.loop_gauge(
            "log_bytes",
            "Size of the logs that a restart or a lagging member needs",
            |sample| Some(sample.status.logs.iter().map(|log| log.len).sum::<u64>()),
        )?;
        self.metric(MetricType::Gauge, "disk_free_bytes", "Free space for the directory", |reading| {
            reading.free_space.map(|bytes| (None, bytes)).into_iter().collect()
        })?;
        let help = "How many more files the volume of the directory can hold, if it has such a limit";
        self.metric(MetricType::Gauge, "disk_free_inodes", help, |reading| {
            reading.free_inodes.map(|count| (None, count)).into_iter().collect()
        })?;
        self.loop_gauge("checkpoint_decree", "The decree of the newest checkpoint", |sample| {
            sample.checkpoints.newest.map(|(decree, ..)| decree.0)
        })?;
        self.loop_gauge("checkpoint_bytes", "Size of the newest checkpoint", |sample| {
            sample.checkpoints.newest.map(|(_, size, _)| size)
        })?;
        self.loop_gauge("checkpoint_timestamp_seconds", "When the newest checkpoint was made", |sample| {
            let (.., at) = sample.checkpoints.newest?;
            at.duration_since(UNIX_EPOCH).ok()
        })?;
        self.loop_gauge("checkpoint_saving", "1 while a checkpoint is being saved", |sample| {
            Some(sample.status.saving)
        })?;
        self.loop_gauge("damaged_files", "Damaged logs and checkpoints at the last check", |sample| {
            Some(sample.checkpoints.damaged_files)
        })?;
        let help = "Checkpoints by result";
        self.loop_labelled(MetricType::Counter, "checkpoints", help, "result", |sample| {
            let counts = &sample.checkpoints;
            let results = [
                ("saved", counts.saved),
                ("copied", counts.copied),
                ("refused", counts.refused),
                ("failed", counts.failed),
            ];
            results.map(|(result, count)| (result.to_owned(), count)).into()
        })?;
        let help = "Time spent on saving and copying checkpoints";
        self.metric(MetricType::Counter, "checkpoint_seconds", help, |reading| {
            reading.from_loop.iter().map(|sample| (None, sample.checkpoints.time)).collect()
        })
    }

    fn network(&mut self) -> Result {
        self.loop_gauge("tls", "1 if new connections use TLS", |sample| Some(sample.tls.is_enabled()))?;
        let help = "When the own certificate expires";
        self.loop_gauge("tls_certificate_expiry_timestamp_seconds", help, |sample| {
            sample.tls.certificate_expires()?.duration_since(UNIX_EPOCH).ok()
        })?;
        let help = "1 if the certificate that a restart would present is missing, invalid or refused";
        self.loop_gauge("tls_certificate_flawed", help, |sample| Some(sample.tls.is_flawed()))?;
        self.counter("messages_received", "Messages from other replicas", |r| r.totals.messages_in)?;
        self.counter("messages_sent", "Messages to other replicas", |r| r.totals.messages_out)?;
        let help = "Messages and packets that were dropped";
        self.loop_labelled(MetricType::Counter, "messages_dropped", help, "reason", |sample| {
            let net = &sample.net;
            let reasons = [
                ("malformed", net.malformed_messages + net.malformed_packets),
                ("unexpected", net.unexpected_messages),
                ("timeout", net.packets_timed_out + net.packets_aborted),
                ("answer_undeliverable", net.answers_dropped),
                ("peer_unavailable", net.requests_skipped),
            ];
            reasons.map(|(reason, count)| (reason.to_owned(), count)).into()
        })?;
        self.loop_gauge("connections", "Open connections from other replicas", |sample| {
            Some(sample.net.inbound)
        })?;
        self.loop_gauge("lanes", "Connections whose packets take a lane, such as RDMA", |sample| {
            Some(sample.lanes)
        })?;
        let help = "Connections that failed, or were refused because of a limit or a certificate";
        self.loop_labelled(MetricType::Counter, "connection_failures", help, "direction", |sample| {
            vec![("in".to_owned(), sample.net.refused), ("out".to_owned(), sample.net.connect_failures)]
        })
    }

    /// Writes the metrics that a primary has for each of its peers.
    fn peers(&mut self) -> Result {
        let help = "On a primary: 1 while the peer is connected";
        self.peer_gauge("peer_connected", help, |_, peer| peer.connected.into())?;
        let help = "On a primary: 1 while the peer acknowledges its votes";
        self.loop_labelled(MetricType::Gauge, "peer_acknowledging", help, "peer", |sample| {
            sample
                .acknowledging
                .iter()
                .map(|(member, acknowledges)| (member.to_string(), *acknowledges))
                .collect()
        })?;
        let help = "On a primary: how many decrees the peer has not accepted yet";
        self.peer_gauge("peer_lag_decrees", help, |sample, peer| {
            sample.status.accepted.decree.0.saturating_sub(peer.last_request_voted_decree.0)
        })?;
        let help = "On a primary: failed sends to the peer since the last one that worked";
        self.peer_gauge("peer_failures", help, |_, peer| peer.consecutive_failures.into())
    }

    fn peer_gauge(&mut self, name: &str, help: &str, value: fn(&LoopReading, &PeerHealth) -> u64) -> Result {
        self.loop_labelled(MetricType::Gauge, name, help, "peer", |sample| {
            let peers = sample.health.iter().filter(|peer| !peer.is_primary);
            peers.map(|peer| (peer.member.to_string(), value(sample, peer))).collect()
        })
    }
}
