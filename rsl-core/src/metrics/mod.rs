//! The metrics of all replicas of a runtime, in the formats that Prometheus reads.
//!
//! [`text`] returns the metrics, for services that have their own HTTP server. Other services can use the
//! small [`Server`] (feature `metrics-server`). The functions of this module report on the default runtime;
//! for another runtime, use the methods of [`Runtime`]. `docs/ADMINISTRATION.md` lists the metrics.

mod encode;
mod health;
#[cfg(feature = "metrics-server")]
mod page_thread;
#[cfg(feature = "metrics-server")]
mod server;

use prometheus_client::encoding::{prometheus_text, text as openmetrics};
use prometheus_client::registry::Registry;

pub use health::{Health, health};
#[cfg(feature = "metrics-server")]
pub(crate) use server::has_inherited_server;
#[cfg(feature = "metrics-server")]
pub use server::{Page, Server};

use crate::runtime::Runtime;

/// The metrics in the Prometheus text format 0.0.4. Waits at most a second for replicas that are busy.
#[must_use]
pub fn text() -> String {
    Runtime::process().metrics_text()
}

/// The metrics in the OpenMetrics text format 1.0.
#[must_use]
pub fn openmetrics_text() -> String {
    Runtime::process().openmetrics_text()
}

impl Runtime {
    /// Like [`text`], for the replicas of this runtime.
    #[must_use]
    pub fn metrics_text(&self) -> String {
        self.encode_metrics(prometheus_text::encode)
    }

    /// Like [`openmetrics_text`], for the replicas of this runtime.
    #[must_use]
    pub fn openmetrics_text(&self) -> String {
        self.encode_metrics(openmetrics::encode)
    }

    fn encode_metrics(&self, encode: fn(&mut String, &Registry) -> std::fmt::Result) -> String {
        let mut registry = Registry::with_prefix("rsl");
        registry.register_collector(Box::new(encode::Readings(self.resources.replicas.read())));
        let mut text = String::new();
        encode(&mut text, &registry).expect("writing to a string succeeds");
        text
    }
}
