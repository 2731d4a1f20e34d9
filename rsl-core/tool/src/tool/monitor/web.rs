//! The monitor's web page, and Prometheus metrics for replicas that export none themselves.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use prometheus_client::encoding::prometheus_text;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use rsl_core::metrics::{Page, Server};
use serde_json::{Value, json};

use super::advice::advice;
use super::health::health;
use super::history::{History, PRIMARY, ReplicaStatus};
use super::swap::reasons_against_swap;
use crate::common::output;
use crate::tool::ask::role;

type Shared = Arc<Mutex<History>>;

/// The content security policy. The page needs no external resources, so it allows none.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'; \
                      img-src data:";

/// Serves the page until the process ends.
pub(super) fn serve(address: SocketAddr, history: Shared) -> io::Result<()> {
    let pages = move |path: &str| match path {
        "/" => Some(Page {
            kind: "text/html; charset=utf-8",
            headers: &[("content-security-policy", POLICY)],
            text: include_str!("page.html").to_owned(),
        }),
        "/state" => Some(Page {
            kind: "application/json",
            headers: &[("cache-control", "no-store")],
            text: state(&history.lock()).to_string(),
        }),
        "/metrics" => Some(Page {
            kind: prometheus_text::CONTENT_TYPE,
            headers: &[],
            text: metrics_text(&history.lock()),
        }),
        _ => None,
    };
    let server = Server::start_pages(pages, address)?;
    output::announce(format_args!("http://{}/", server.address()));
    loop {
        std::thread::park();
    }
}

/// The data that the page displays.
fn state(history: &History) -> Value {
    let replicas: Vec<Value> = match history.last() {
        None => Vec::new(),
        Some(latest) => {
            // The three lists have one entry for each address, in the same order.
            let named = history.addresses.iter().zip(&history.ids).zip(&latest.replicas);
            named.map(|((address, id), replica)| replica_state(address, id.as_deref(), replica)).collect()
        }
    };
    let now = Instant::now();
    let samples: Vec<Value> = history
        .samples
        .iter()
        .map(|sample| {
            let role_and_lag = |replica: &Result<ReplicaStatus, String>| match replica {
                Ok(status) => json!([status.role, status.lag]),
                Err(_) => Value::Null,
            };
            json!({
                "ago": now.duration_since(sample.at).as_secs_f64(),
                "newest": sample.newest(),
                "replicas": sample.replicas.iter().map(role_and_lag).collect::<Vec<_>>(),
            })
        })
        .collect();
    let advice: Vec<Value> = advice(history)
        .into_iter()
        .map(|advice| json!({ "urgency": advice.urgency.to_string(), "text": advice.text }))
        .collect();
    let against = reasons_against_swap(history);
    let health = health(history);
    json!({
        "health": { "state": health.state.to_string(), "text": health.text },
        "replicas": replicas,
        "samples": samples,
        "advice": advice,
        "againstSwap": against,
    })
}

fn replica_state(address: &str, id: Option<&str>, replica: &Result<ReplicaStatus, String>) -> Value {
    match replica {
        Err(why) => json!({ "address": address, "member": id, "error": why }),
        Ok(status) => json!({
            "address": address,
            "member": status.member,
            "role": role(status.role),
            "witness": status.is_witness,
            "decree": status.decree.to_string(),
            "lag": status.lag,
            "ballot": format!("{} of {}", status.ballot, status.ballot_of),
            "configuration": status.configuration,
            "version": status.version,
            "legacy": status.is_legacy,
            "logFrom": status.log_from.to_string(),
            "checkpoint": status.checkpoint.map(|(decree, size)| json!([decree.to_string(), size])),
        }),
    }
}

type Labels = Vec<(&'static str, String)>;

/// Renders the replicas' status as Prometheus metrics.
fn metrics_text(history: &History) -> String {
    let mut registry = Registry::with_prefix("rsl_monitor");
    let mut gauge = |name: &str, help: &str| {
        let family = Family::<Labels, Gauge>::default();
        registry.register(name, help, family.clone());
        family
    };
    let up = gauge("up", "1 if the replica answers");
    let primary = gauge("primary", "1 if the replica says that it is primary");
    let stable = gauge("stable", "1 if the replica is primary or secondary");
    let decree = gauge("decree", "The newest decree that the replica has accepted");
    let lag =
        gauge("lag_decrees", "The distance to the newest decree that any replica had at the previous poll");
    let ballot = gauge("ballot", "The number of its ballot");
    let configuration = gauge("configuration", "The number of its configuration");
    let version = gauge("protocol_version", "The protocol version that it speaks");
    let log_from = gauge("log_first_decree", "The first decree in its log");
    let checkpoint = gauge("checkpoint_decree", "The decree of its newest checkpoint");
    let size = gauge("checkpoint_bytes", "The size of its newest checkpoint");
    let swap = gauge("ready_for_swap", "1 if one replica may be stopped for a swap");

    swap.get_or_create(&Vec::new()).set(reasons_against_swap(history).is_empty().into());
    let Some(latest) = history.last() else { return encode(&registry) };
    for (address, replica) in history.addresses.iter().zip(&latest.replicas) {
        let labels = vec![("address", address.clone())];
        up.get_or_create(&labels).set(replica.is_ok().into());
        let Ok(status) = replica else { continue };
        let set = |family: &Family<Labels, Gauge>, value: u64| {
            family.get_or_create(&labels).set(i64::try_from(value).unwrap_or(i64::MAX));
        };
        set(&primary, (status.role == PRIMARY).into());
        set(&stable, (status.role == PRIMARY || status.role == super::history::SECONDARY).into());
        set(&decree, status.decree);
        set(&lag, status.lag);
        set(&ballot, status.ballot.into());
        set(&configuration, status.configuration.into());
        set(&version, status.version.into());
        set(&log_from, status.log_from);
        if let Some((decree, bytes)) = status.checkpoint {
            set(&checkpoint, decree);
            set(&size, bytes);
        }
    }
    encode(&registry)
}

fn encode(registry: &Registry) -> String {
    let mut text = String::new();
    prometheus_text::encode(&mut text, registry).expect("writing to a string succeeds");
    text
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::history::Sample;
    use super::*;

    /// Finds the metric names that start with `rsl_`, and strips histogram suffixes.
    fn names(text: &str) -> impl Iterator<Item = &str> {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        words.filter(|word| word.starts_with("rsl_")).map(|word| {
            let endings = ["_bucket", "_sum", "_count"];
            endings.iter().find_map(|ending| word.strip_suffix(ending)).unwrap_or(word)
        })
    }

    /// An alert or a dashboard that uses a missing metric would fail silently.
    #[test]
    fn alerts_and_dashboard_use_metrics_that_exist() {
        let status = ReplicaStatus {
            member: "1".to_owned(),
            role: PRIMARY,
            decree: 1,
            lag: 0,
            ballot: 1,
            ballot_of: "1".to_owned(),
            configuration: 1,
            version: 6,
            log_from: 0,
            checkpoint: Some((1, 1)),
            set: None,
            is_legacy: true,
            is_witness: false,
            unready: None,
            is_described: false,
            process: None,
            followers: Vec::new(),
        };
        let mut history = History::new(vec!["host:1".to_owned()]);
        history.add(Sample { at: Instant::now(), replicas: vec![Ok(status)] });
        let of_archive = crate::tool::archive::Figures::default().metrics();
        let known = rsl_core::metrics::text() + &metrics_text(&history) + &of_archive;
        let known: Vec<&str> =
            known.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect();
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/monitoring");
        for file in ["rules.yml", "dashboard.json"] {
            let text = std::fs::read_to_string(directory.join(file)).unwrap();
            let used: Vec<&str> = names(&text).collect();
            assert!(used.len() > 10, "{file}: {used:?}");
            for name in used {
                assert!(known.contains(&name), "{file}: there is no {name}");
            }
        }
    }
}
