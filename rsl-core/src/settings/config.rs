//! Builds and checks the parameters of a replica, and derives values from them.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::{ByteSize, Config, Setting};
use crate::engine::Parameters;
use crate::types::{Node, ProtocolVersion};
use crate::wire::{PACKET_HEADER_SIZE, packet_limit};

/// The way out for a service that has long used such a variable for its own purposes.
const OWN_VARIABLE: &str = ". If that variable is not meant for this library, turn on the setting ignore_environment, \
                            in code or with RSL_IGNORE_ENVIRONMENT=on";

fn hint_for(name: &str) -> &'static str {
    if name.starts_with("RSL_") && name != "RSL_IGNORE_ENVIRONMENT" { OWN_VARIABLE } else { "" }
}

/// Why a configuration is invalid. The message names the setting as the caller has spelled it [API-24].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The argument of a method is outside its range.
    #[error("{} is {value}, allowed is {low} to {high}", Setting::find(field).map_or(*field, |setting| setting.name))]
    OutOfRange {
        /// The legacy name of the parameter.
        field: &'static str,
        /// The value that is out of range.
        value: String,
        /// The smallest value allowed.
        low: String,
        /// The largest value allowed.
        high: String,
    },
    /// No working directory was given.
    #[error("m_workingDir is empty")]
    NoWorkingDirectory,
    /// No setting has this name.
    #[error("there is no setting {0:?}; `rsl settings` lists them")]
    Unknown(String),
    /// The text given for a setting cannot be parsed.
    #[error("{name} is {value:?}, expected is {expected}{}", hint_for(name))]
    Malformed {
        /// The setting.
        name: String,
        /// The text.
        value: String,
        /// A description of the expected format.
        expected: &'static str,
    },
    /// The text given for a setting is well-formed, but its value is out of range.
    #[error("{name} is {value}, allowed is {allowed}{}", hint_for(name))]
    NotAllowed {
        /// The setting.
        name: String,
        /// The text.
        value: String,
        /// The allowed range.
        allowed: String,
    },
    /// The path or name given for this setting begins with a quote. The message omits it, because it could
    /// be a secret in the wrong place.
    #[error("{0} is in quotes, which would count as part of its value: remove them{hint}", hint = hint_for(.0))]
    Quoted(String),
    /// The replica would run without TLS, although this unknown variable seems to ask for TLS or a secret.
    #[error("{0}. The replica does not start, because it would run without TLS or a secret{OWN_VARIABLE}")]
    UnknownTlsVariable(String),
    /// The version of the set could rise, although this unknown variable seems to hold it back.
    #[error(
        "{0}. The replica does not start, because a rise of the set's version cannot be undone{OWN_VARIABLE}"
    )]
    UnknownHoldVariable(String),
    /// A new service would listen on this address beyond loopback, with nothing to keep strangers out.
    #[error(
        "anybody who reaches {0} could read and change the data of this member. Set one of three: secret_file \
         (RSL_SECRET_FILE), the path of a secret that all members share, as from \
         `(umask 077; openssl rand -base64 32 >secret)`; \
         tls_thumbprints or tls_subjects, for TLS with certificates; or trust_network = on \
         (RSL_TRUST_NETWORK=on, unless the program ignores the environment), if only trusted machines reach \
         the address. On Linux, a set on one machine needs none of them at 127.0.0.1 or localhost"
    )]
    OpenToStrangers(SocketAddr),
    /// A new service on loopback could not keep the other users of its machine out, for this reason.
    #[error(
        "every user of this machine could read and change the data of this member, because {0}. Set one of two: \
         secret_file (RSL_SECRET_FILE), the path of a secret that all members share, as from \
         `(umask 077; openssl rand -base64 32 >secret)`; or trust_network = on (RSL_TRUST_NETWORK=on, unless the \
         program ignores the environment), if you trust all users of this machine"
    )]
    OpenToOtherUsers(String),
    /// The TLS settings are inconsistent, or no certificate matches them.
    #[error("the settings for TLS cannot be used: {0}")]
    Tls(String),
    /// A setting requires special hardware, but the program has not called the function that opens that
    /// hardware.
    #[error("{setting} is set: call {function} with the setup")]
    NotApplied {
        /// The setting.
        setting: &'static str,
        /// The name of the function that opens the hardware.
        function: &'static str,
    },
    /// The replica ignores the environment, and would be less protected than this variable asks.
    #[error(
        "{variable} is ignored because of ignore_environment. The replica does not start, because it would be less \
         protected than that variable asks. Set {setting} by name in the program: to that value, or to off if the \
         variable is not meant for this replica"
    )]
    IgnoredProtection {
        /// The variable.
        variable: String,
        /// The name of its setting.
        setting: &'static str,
    },
}

/// Builds a [`Config`]. It starts with the legacy defaults, and [`build`](Self::build) checks the ranges.
#[derive(Clone, Debug)]
pub struct ConfigBuilder(pub(crate) Config);

impl ConfigBuilder {
    /// Returns a builder with all defaults and the given data directory, which the legacy library calls
    /// `m_workingDir`.
    pub fn new(working_dir: impl Into<PathBuf>) -> ConfigBuilder {
        ConfigBuilder(Config::defaults(working_dir.into()))
    }

    /// Returns a builder with the defaults for a new service: a failed primary is replaced within a second,
    /// and the replica never asks the application whether to accept a message. All other parameters have
    /// their legacy defaults.
    pub fn for_new_service(working_dir: impl Into<PathBuf>) -> ConfigBuilder {
        let mut builder = ConfigBuilder::new(working_dir);
        builder.0.for_new_service(|setting| setting.is_parameter);
        builder
    }

    /// Checks every range [API-23].
    ///
    /// # Errors
    /// Names the first parameter that is out of range.
    pub fn build(self) -> Result<Config, ConfigError> {
        self.0.check_ranges()?;
        if self.0.working_dir.as_os_str().is_empty() {
            return Err(ConfigError::NoWorkingDirectory);
        }
        Ok(self.0)
    }
}

impl Config {
    /// A builder with all defaults.
    pub fn builder(working_dir: impl Into<PathBuf>) -> ConfigBuilder {
        ConfigBuilder::new(working_dir)
    }

    /// The working directory.
    #[must_use]
    pub fn working_dir(&self) -> &Path {
        &self.working_dir
    }

    /// The maximum total size of the committed log entries that stay in memory until their execution.
    #[must_use]
    pub const fn execution_queue_limit(&self) -> ByteSize {
        if self.execution_queue_size.as_bytes() == 0 { self.max_cache_len } else { self.execution_queue_size }
    }

    /// The largest packet in bytes [WIRE-50].
    #[must_use]
    pub const fn packet_limit(&self) -> u64 {
        packet_limit(self.max_message_size.as_bytes() / ByteSize::MIB)
    }

    /// The maximum size of a log entry in bytes. It is chosen so that a `PrepareAccepted` message with such
    /// an entry fits in one packet in every protocol version [HARD-558].
    #[must_use]
    pub const fn max_vote_len(&self) -> u64 {
        self.packet_limit() - (PACKET_HEADER_SIZE + ProtocolVersion::V6.base_size()) as u64
    }

    /// The actual number of reader threads.
    #[must_use]
    pub fn reader_thread_count(&self) -> u32 {
        match self.reader_threads {
            0 => u32::try_from(crate::threads::processors()).unwrap_or(100),
            count => count,
        }
    }

    /// The parameters of the engine.
    #[doc(hidden)]
    #[must_use]
    pub fn parameters(&self, node: &Node, version: ProtocolVersion) -> Parameters {
        let mut engine = Parameters::new(node.id, node.effective_learn_port(), version);
        engine.new_leader_grace_period = self.new_leader_grace_period;
        engine.heartbeat_interval = self.heartbeat_interval_in_use();
        engine.election_delay = self.election_delay;
        engine.election_randomize_percent = self.election_randomize_percent;
        engine.max_election_randomize = self.max_election_randomize;
        engine.initialize_retry_interval = self.initialize_retry_interval;
        engine.prepare_retry_interval = self.prepare_retry_interval;
        engine.vote_retry_interval = self.vote_retry_interval;
        engine.receive_timeout = self.receive_timeout;
        engine.vote_max_outstanding_interval = self.vote_max_outstanding_interval;
        engine.checkpoint_query_interval = self.checkpoint_query_interval;
        engine.join_messages_interval = self.join_messages_interval;
        engine.max_checkpoint_interval = self.max_checkpoint_interval;
        engine.max_log_len = self.max_log_len.as_bytes();
        engine.log_len_randomize_percent = self.log_len_randomize_percent;
        engine.max_cache_len = self.max_cache_len.as_bytes();
        engine.max_vote_len = self.max_vote_len();
        engine.promote_while_catching_up = self.promote_while_catching_up;
        engine.remote_bootstrap = self.remote_bootstrap;
        engine.use_global_accept_flag = self.use_global_accept_flag;
        engine.majority_timeout = self.majority_timeout;
        engine.steps_down_in_place = self.step_down_in_place;
        // Keeping this many bytes of log costs nothing extra, because the retention settings keep them on
        // disk anyway.
        engine.spare_logs = u64::from(self.max_logs).saturating_mul(self.max_log_len.as_bytes());
        engine.prefers_to_lead = self.preferred_primary == Some(node.id);
        engine.spreads_primaries = self.spread_primaries && self.preferred_primary.is_none();
        engine.fast_failover = self.fast_failover;
        engine.watches_execution = self.watch_execution;
        engine.waits_for_all_founders = self.wait_for_all_founders;
        engine.read_lease = self.read_lease;
        engine.saves_in_turn = self.save_in_turn;
        engine.spaces_checkpoints = self.space_checkpoints;
        engine
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    fn builder() -> ConfigBuilder {
        Config::builder("data")
    }

    fn field(result: Result<Config, ConfigError>) -> &'static str {
        match result {
            Err(ConfigError::OutOfRange { field, .. }) => field,
            other => panic!("expected a range error, got {other:?}"),
        }
    }

    /// The defaults of the legacy table [API-23].
    #[test]
    fn defaults_are_those_of_legacy() {
        let config = builder().build().unwrap();
        let secs = |duration: Duration| duration.as_secs();
        assert_eq!(secs(config.new_leader_grace_period()), 15);
        assert_eq!(secs(config.heartbeat_interval()), 2);
        assert_eq!(secs(config.election_delay()), 10);
        assert_eq!(secs(config.max_election_randomize()), 1);
        assert_eq!(secs(config.initialize_retry_interval()), 1);
        assert_eq!(secs(config.prepare_retry_interval()), 1);
        assert_eq!(secs(config.vote_retry_interval()), 3);
        assert_eq!(secs(config.vote_max_outstanding_interval()), 480);
        assert_eq!(secs(config.checkpoint_query_interval()), 5);
        assert_eq!(secs(config.max_checkpoint_interval()), 0);
        assert_eq!(secs(config.join_messages_interval()), 1);
        assert_eq!(config.max_log_len(), ByteSize::mib(100));
        assert_eq!((secs(config.send_timeout()), secs(config.receive_timeout())), (5, 5));
        assert_eq!(config.max_cache_len(), ByteSize::mib(50));
        assert_eq!(config.max_votes_in_log(), 10_000);
        assert_eq!(config.max_outstanding_per_replica(), 10);
        assert_eq!((config.max_checkpoints(), config.max_logs()), (4, 10));
        assert_eq!(config.max_checkpoint_size(), ByteSize::bytes(0));
        assert_eq!(config.min_checkpoint_space_file_count(), 0);
        assert_eq!((config.log_len_randomize_percent(), config.election_randomize_percent()), (20, 10));
        assert_eq!(config.fast_read_threshold(), 0);
        assert_eq!(config.execution_queue_limit(), ByteSize::mib(50));
        assert_eq!(config.reader_thread_count(), 1);
        assert_eq!(config.max_message_size(), ByteSize::mib(100));
        assert_eq!(config.max_message_alert_size(), ByteSize::bytes(0));
        assert!(config.cancel_disk_io() && config.member_id_in_working_dir);
        assert!(!config.promote_while_catching_up && !config.use_global_accept_flag);
    }

    /// Both ends of a range are allowed, and the values beyond them are not. The error names the
    /// field [API-23] [API-24] [WIRE-113].
    #[test]
    fn ranges_are_checked() {
        let ok = |builder: ConfigBuilder| builder.build().is_ok();
        assert!(ok(builder().election_delay(seconds(1))) && ok(builder().election_delay(seconds(3600))));
        assert_eq!(field(builder().election_delay(seconds(0)).build()), "m_electionDelaySec");
        assert_eq!(field(builder().election_delay(seconds(3601)).build()), "m_electionDelaySec");
        assert!(ok(builder().max_election_randomize(Duration::ZERO)));
        assert_eq!(
            field(builder().max_election_randomize(seconds(1 << 31)).build()),
            "m_maxElectionRandomizeSec"
        );
        assert!(ok(builder().max_checkpoint_interval(seconds(i64::MAX as u64))));
        assert_eq!(
            field(builder().max_checkpoint_interval(seconds(1 << 63)).build()),
            "m_maxCheckpointIntervalSec"
        );
        assert_eq!(field(builder().max_log_len(ByteSize::mib(102_401)).build()), "m_maxLogLenMB");
        assert_eq!(field(builder().max_log_len(ByteSize::bytes(1)).build()), "m_maxLogLenMB");
        assert_eq!(field(builder().max_cache_len(ByteSize::mib(1025)).build()), "m_maxCacheLengthMB");
        assert_eq!(field(builder().max_checkpoints(0).build()), "m_maxCheckpoints");
        assert_eq!(field(builder().max_logs(1 << 31).build()), "m_maxLogs");
        assert_eq!(field(builder().election_randomize_percent(101).build()), "m_electionRandomize");
        assert_eq!(field(builder().log_len_randomize_percent(101).build()), "m_logLenRandomize");
        assert_eq!(field(builder().reader_threads(101).build()), "m_numReaderThreads");
        assert_eq!(field(builder().max_message_size(ByteSize::bytes(0)).build()), "m_maxMessageSizeMB");
        assert_eq!(Config::builder("").build(), Err(ConfigError::NoWorkingDirectory));
        // The error names the first wrong field of the table.
        let both = builder().max_logs(0).heartbeat_interval(Duration::ZERO).build();
        assert_eq!(field(both), "m_heartBeatIntervalSec");
        let text = builder().max_logs(0).build().unwrap_err().to_string();
        assert_eq!(text, "max_logs is 0, allowed is 1 to 2147483647");
    }

    /// Sizes are computed in 64 bits; a promise with the largest vote fits a
    /// packet [HARD-518] [HARD-2] [HARD-558].
    #[test]
    fn size_limits_do_not_overflow() {
        let limits = |mib| builder().max_message_size(ByteSize::mib(mib)).build().unwrap();
        assert_eq!(limits(1).packet_limit(), (1 << 20) + 1024);
        assert_eq!(limits(1).max_vote_len(), (1 << 20) + 1024 - 20 - 172);
        assert_eq!(limits(4096).packet_limit(), 2047 * (1 << 20) + 1024);
        let queue = builder().execution_queue_size(ByteSize::mib(4096)).build().unwrap();
        assert_eq!(queue.execution_queue_limit().as_bytes(), 1 << 32);
    }
}
