//! A flag for each setting, from the table of the library. The legacy names lack their `m_`, as in the host
//! contract.

use std::ffi::OsString;

use clap::builder::{OsStringValueParser, TypedValueParser as _};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, FromArgMatches};
use rsl_core::settings::{self, ALL, ConfigError, Group, Setting, Setup};

/// The defaults of the host contract, where they differ from those of the library.
const FOR_TESTS: [(&str, &str); 13] = [
    ("new_leader_grace_period", "3 s"),
    ("heartbeat_interval", "1 s"),
    ("election_delay", "4 s"),
    ("vote_retry_interval", "1 s"),
    ("vote_max_outstanding_interval", "300 s"),
    ("checkpoint_query_interval", "1 s"),
    ("max_log_len", "1 MiB"),
    ("log_len_randomize_percent", "0"),
    ("election_randomize_percent", "50"),
    ("fast_read_threshold", "5"),
    ("execution_queue_size", "10 MiB"),
    ("reader_threads", "2"),
    ("member_id_in_working_dir", "off"),
];

/// The flag of a removed setting. It is passed on, so that the library's error names the successor.
const REMOVED_FLAG: &str = "digest-since-version";

/// The flags given on the command line, in their order.
#[derive(Clone, Debug, Default)]
pub(super) struct SettingArgs(Vec<(String, OsString)>);

impl SettingArgs {
    /// Applies the requested defaults, and then the flags. A default for new services wins over one for
    /// tests.
    pub(super) fn apply(
        &self,
        setup: Setup,
        for_tests: bool,
        is_new_service: bool,
    ) -> Result<Setup, ConfigError> {
        // The counter's load replaces its whole state, as that of a `Replicated` does.
        let mut setup =
            if is_new_service { setup.with_new_service_defaults().reload_in_place(true) } else { setup };
        let has_new_default = |name| {
            is_new_service
                && ALL.iter().any(|setting| setting.name == name && setting.for_new_services.is_some())
        };
        for (name, value) in FOR_TESTS {
            if for_tests && !has_new_default(name) {
                setup = setup.set(name, value)?;
            }
        }
        // A host takes no other variable. Unlike its flag, this one can be set before an upgrade.
        if let Some(value) = std::env::var_os("RSL_TRUST_NETWORK").filter(|value| !value.is_empty()) {
            setup = setup.set("trust_network", value)?;
        }
        for (flag, value) in &self.0 {
            setup = setup.set(flag, value)?;
        }
        Ok(setup)
    }
}

/// The settings that get a flag here. Those for TLS have theirs in
/// [`TlsArgs`](rsl_tool::common::tls::TlsArgs), and those of `Replicated` do not apply to a host.
fn settings_with_flags() -> impl Iterator<Item = &'static Setting> {
    ALL.iter().filter(|setting| !setting.is_for_tls() && setting.group != Group::Replicated)
}

/// The flag of a setting, and that of its other name. They are separate because the other name may imply a
/// unit.
fn flags(setting: &Setting) -> (String, Option<String>) {
    (setting.name.replace('_', "-"), setting.other_name.map(|name| name.trim_start_matches("m_").to_owned()))
}

fn arg(setting: &Setting, flag: &str) -> Arg {
    let spelled = format!("--{flag}");
    // The contract makes a value outside the range a failed start, not a usage error.
    let well_formed = move |value: OsString| match settings::check(&spelled, &value) {
        Err(error @ ConfigError::Malformed { .. }) => Err(error),
        _ => Ok(value),
    };
    let arg =
        Arg::new(flag.to_owned()).long(flag.to_owned()).value_name("VALUE").allow_negative_numbers(true);
    let arg = arg.value_parser(OsStringValueParser::new().try_map(well_formed));
    match setting.alone {
        Some(value) => arg.num_args(0..=1).default_missing_value(value),
        None => arg,
    }
}

impl FromArgMatches for SettingArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<SettingArgs, clap::Error> {
        let all = settings_with_flags().map(flags).flat_map(|(flag, other)| other.into_iter().chain([flag]));
        let mut given: Vec<String> =
            all.chain([REMOVED_FLAG.to_owned()]).filter(|flag| matches.contains_id(flag)).collect();
        given.sort_by_key(|flag| matches.index_of(flag));
        let value = |flag: &String| Some((format!("--{flag}"), matches.get_one::<OsString>(flag)?.clone()));
        Ok(SettingArgs(given.iter().filter_map(value).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = SettingArgs::from_arg_matches(matches)?;
        Ok(())
    }
}

impl clap::Args for SettingArgs {
    fn augment_args(mut command: Command) -> Command {
        for setting in settings_with_flags() {
            let (flag, other) = flags(setting);
            let also = other.as_ref().map(|other| format!(" Also --{other}.")).unwrap_or_default();
            let help = format!("{} VALUE is {}.{also}", setting.about().replace("**", ""), setting.form);
            command =
                command.arg(arg(setting, &flag).help(help).help_heading("Settings").hide_short_help(true));
            if let Some(other) = other {
                command = command.arg(arg(setting, &other).hide(true));
            }
        }
        command
            .arg(
                Arg::new(REMOVED_FLAG).long(REMOVED_FLAG).value_parser(OsStringValueParser::new()).hide(true),
            )
            .mut_arg("memory-journal", |arg| arg.conflicts_with("journal"))
            .mut_arg("simulated-memory", |arg| arg.requires("memory-journal"))
            .mut_arg("trust-rdma-network", |arg| arg.requires("rdma"))
    }

    fn augment_args_for_update(command: Command) -> Command {
        SettingArgs::augment_args(command)
    }
}

/// The names of all options on the command line of a host, without their dashes. It adds no option itself.
#[derive(Clone, Debug, Default)]
pub(super) struct GivenOptions(pub(super) Vec<String>);

impl FromArgMatches for GivenOptions {
    fn from_arg_matches(matches: &ArgMatches) -> Result<GivenOptions, clap::Error> {
        let host = <super::Args as clap::Args>::augment_args(Command::new("host"));
        let is_given =
            |arg: &&Arg| matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine);
        Ok(GivenOptions(
            host.get_arguments().filter(is_given).filter_map(Arg::get_long).map(str::to_owned).collect(),
        ))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = GivenOptions::from_arg_matches(matches)?;
        Ok(())
    }
}

impl clap::Args for GivenOptions {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rsl_core::settings::{ByteSize, Config};
    use rsl_core::types::ProtocolVersion;

    use super::*;

    fn parse(arguments: &str) -> Result<SettingArgs, clap::Error> {
        let command = <SettingArgs as clap::Args>::augment_args(Command::new("host").no_binary_name(true));
        SettingArgs::from_arg_matches(&command.try_get_matches_from(arguments.split_whitespace())?)
    }

    fn plain() -> Setup {
        let node = "1@127.0.0.1:1000".parse::<crate::hosts::host::Member>().unwrap().node().unwrap();
        Setup::new(Config::builder("d").build().unwrap(), ProtocolVersion::V6, node)
    }

    fn config(arguments: &str, for_tests: bool, is_new_service: bool) -> Result<Config, String> {
        let setup = parse(arguments).unwrap().apply(plain(), for_tests, is_new_service);
        setup.map(|setup| setup.config().clone()).map_err(|error| error.to_string())
    }

    /// Test defaults, library defaults and given values all apply. The library refuses out-of-range
    /// values [API-23].
    #[test]
    fn parameters_reach_the_configuration() {
        let seconds = Duration::from_secs;
        let test = config("", true, false).unwrap();
        assert_eq!((test.election_delay(), test.max_log_len()), (seconds(4), ByteSize::mib(1)));
        assert_eq!((test.reader_threads(), test.fast_read_threshold()), (2, 5));
        let original = config("--maxLogs 3", false, false).unwrap();
        assert_eq!((original.election_delay(), original.max_logs()), (seconds(10), 3));
        assert_eq!(
            config("--new-leader-grace-period 1m", true, true).unwrap().election_delay(),
            seconds(7) / 10
        );
        let later = config("--election-delay 9s --electionDelaySec 7", true, true).unwrap();
        assert_eq!(later.election_delay(), seconds(7));
        let refused = config("--electionDelaySec -1", true, false).unwrap_err();
        assert_eq!(refused, "--electionDelaySec is -1 s, allowed is 0.01 s to 3600 s");
        assert!(config("--maxLogs 4294967296", true, false).is_err());
        for wrong in ["--maxLogs x", "--m_maxLogs 1", "--simulated-memory", "--journal a --memory-journal b"]
        {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_own_election_delay_has_fast_failover_only_on_request() {
        let is_fast = |flags: &str| {
            config(flags, true, true) != config(&format!("{flags} --fast-failover off"), true, true)
        };
        assert!(is_fast("") && !is_fast("--election-delay 9s") && !is_fast("--electionDelaySec 10"));
        let asked = |value| config(&format!("--fast-failover {value} --election-delay 9s"), true, true);
        assert_ne!(asked("on"), asked("off"));
    }

    #[test]
    fn the_flags_of_the_host_mean_what_the_settings_do() {
        let flags = "--listen-all --zeroed-log --journal j --polling=2,3 --pipelining --repair-damage \
                     --checkpoint-rate-mb 5 --independent-heartbeat 1 --serialize-fastreads 0";
        let setup =
            plain().listen_on_all(true).zeroed_log(true).journal("j").polling([2, 3]).pipelining(true);
        let setup = setup.repair_damage(true).checkpoint_rate(ByteSize::mib(5)).independent_heartbeat(true);
        assert_eq!(&config(flags, false, false).unwrap(), setup.config());
        assert_eq!(&config("--polling", false, false).unwrap(), plain().polling([]).config());
    }
}
