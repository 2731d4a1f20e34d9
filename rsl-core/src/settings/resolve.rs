//! Turns the arguments of a start into the settings with which the replica runs, or refuses them.

use super::table::Row;
use super::{ByteSize, Config, ConfigError, Setup};
use crate::limits;
use crate::net::address::real;

impl Setup {
    /// Applies the environment, sets TLS up, and derives the values that depend on the process.
    pub(crate) fn resolve(self) -> Result<Setup, ConfigError> {
        let mut setup = self.with_environment()?.with_absolute_paths();
        setup.keep_rdma_from_bypassing_tls();
        let mut setup = setup.with_named_tls()?;
        setup.refuse_plain_text()?;
        setup.refuse_misspelt_hold()?;

        let container = if setup.config.is_new_service { limits::container_memory() } else { None };
        if let Some(memory) = limits::memory().into_iter().chain(container).min() {
            setup.config.fit_into(memory);
        }
        Ok(setup)
    }

    /// RDMA is not encrypted, so a variable must not open it to a program that has asked for TLS.
    fn keep_rdma_from_bypassing_tls(&mut self) {
        if self.environment.trusts_rdma_network && (self.has_secret() || self.has_certificates()) {
            tracing::warn!(
                "RSL_TRUST_RDMA_NETWORK is ignored, because the program has its own settings for TLS: all packets \
                 go over TCP"
            );
            self.config.trust_rdma_network = false;
            self.config.rdma = None;
            self.lanes = None;
        }
    }

    /// Refuses to run without TLS where that cannot be what the operator wants [DEC-30] [DEC-31].
    fn refuse_plain_text(&mut self) -> Result<(), ConfigError> {
        if self.tls.is_enabled() || self.tls.is_refusing() {
            return Ok(());
        }
        if let Some(refusal) = self.environment.refusal_without_tls.take() {
            return Err(refusal);
        }
        if self.config.is_new_service && self.binds_beyond_loopback() && !self.config.trust_network {
            let [packet_address, _] = self.listeners();
            return Err(ConfigError::OpenToStrangers(real(packet_address)));
        }
        Ok(())
    }

    /// The version of the set would rise within seconds, and nothing takes that back [DEC-30].
    fn refuse_misspelt_hold(&mut self) -> Result<(), ConfigError> {
        let may_rise = self.config.is_new_service && self.config.max_set_version.is_none();
        self.environment.refusal_without_hold.take().filter(|_| may_rise).map_or(Ok(()), Err)
    }
}

impl Config {
    /// Bounds the queues and the open writes by a quarter of `memory` each. Full queues then leave half of it
    /// free. A `queue_limit` that has been chosen is the only limit [DEC-16].
    pub(super) fn fit_into(&mut self, memory: u64) {
        if self.is_chosen(Row::queue_limit) {
            return;
        }
        let quarter = ByteSize::bytes(memory / 4);
        self.queue_limit = self.queue_limit.min(quarter);
        self.memory_for_writes = Some(quarter.as_bytes());
        tracing::info!(
            memory_limit = %ByteSize::bytes(memory),
            bound = %quarter,
            queue_limit = %self.queue_limit,
            "open writes are bounded by a quarter of the memory limit"
        );
    }
}

#[cfg(test)]
mod tests;
