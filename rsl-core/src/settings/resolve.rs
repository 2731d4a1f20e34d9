//! Turns the arguments of a start into the settings with which the replica runs, or refuses them.

use std::net::Ipv4Addr;

use rsl_core_system::owners;

use super::{Config, ConfigError, FinishUpgrades, Setup};

impl Setup {
    /// Applies the environment, sets TLS up, and derives the values that depend on the process.
    pub(crate) fn resolve(self) -> Result<Setup, ConfigError> {
        let mut setup = self.with_environment()?.with_absolute_paths();
        setup.keep_rdma_from_bypassing_tls();
        let mut setup = setup.with_named_tls()?;
        if let Some(exposure) = setup.tls.exposure() {
            return Err(ConfigError::Tls(exposure));
        }
        setup.check_ignored(|name| std::env::var_os(name))?;
        setup.refuse_plain_text()?;
        setup.refuse_misspelt_hold()?;
        let mut setup = setup.closed_to_other_users()?;
        setup.config.fit_into_memory();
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
            return Err(ConfigError::OpenToStrangers(packet_address));
        }
        Ok(())
    }

    /// Refuses to rely on the check of the caller's user where that check cannot work [DEC-31].
    fn closed_to_other_users(mut self) -> Result<Setup, ConfigError> {
        if !self.refuses_other_users() || self.tls.is_refusing() {
            return Ok(self);
        }
        // The member's own address may not exist yet, which the start waits for.
        let ip = if self.local_ip().is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { self.local_ip() };
        let Err(why) = owners::check_support(ip) else { return Ok(self) };
        self.config.secret_file = Some(self.spare_secret.take().ok_or(ConfigError::OpenToOtherUsers(why))?);
        self.with_named_tls()
    }

    /// The version of the set would rise within seconds, and nothing takes that back [DEC-30].
    fn refuse_misspelt_hold(&mut self) -> Result<(), ConfigError> {
        let Config { is_new_service, finish_upgrades, max_set_version, .. } = self.config;
        let may_rise = is_new_service && finish_upgrades == FinishUpgrades::Auto && max_set_version.is_none();
        self.environment.refusal_without_hold.take().filter(|_| may_rise).map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests;
