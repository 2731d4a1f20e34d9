//! Settings by name, and the table itself.

use std::time::Duration;

use super::value::Value as _;
use super::*;
use crate::types::{MemberId, Node, ProtocolVersion};

pub(super) fn setup() -> Setup {
    let (id, ip) = (MemberId::from_number(1), std::net::Ipv4Addr::LOCALHOST);
    let node = Node { id, ip, rsl_port: 1, learn_port: 0, app_port: 0, host_name: "".into() };
    Setup::new(Config::builder("data").build().unwrap(), ProtocolVersion::V6, node)
}

#[test]
fn every_value_of_the_table_is_valid_and_every_name_is_unique() {
    for setting in ALL {
        let (low, high) = setting.range.unzip();
        for value in
            [Some(setting.default), setting.for_new_services, low, high, setting.alone].into_iter().flatten()
        {
            assert_eq!(check(setting.name, value), Ok(()));
        }
        for name in std::iter::once(setting.name).chain(setting.other_name) {
            assert_eq!(Setting::find(name).unwrap().name, setting.name);
        }
        assert!(
            setting.about().ends_with('.') && !setting.about().contains(['[', '|']),
            "{}",
            setting.about()
        );
    }
}

#[test]
fn names_and_values_may_be_spelled_in_any_usual_way() {
    let spellings = [
        ("election_delay", "90s"),
        ("--election-delay", " 1 min 30 S\r"),
        ("ElectionDelay", "90000ms"),
        ("m_electionDelaySec", "90"),
        (" election_delay_sec ", "90 "),
    ];
    for (name, value) in spellings {
        assert_eq!(
            setup().set(name, value).unwrap().config.election_delay,
            Duration::from_secs(90),
            "{name}"
        );
    }
    for (name, value) in [("max_log_len", "2GiB"), ("max_log_len", "2048 mb"), ("maxLogLenMB", "2048")] {
        assert_eq!(setup().set(name, value).unwrap().config.max_log_len, ByteSize::gib(2), "{value}");
    }
    for (value, yes) in
        [("ON", true), ("true", true), ("1", true), (" off ", false), ("No", false), ("0", false)]
    {
        assert_eq!(setup().set("trunks", value).unwrap().config.trunks, yes, "{value}");
    }
}

#[test]
fn off_takes_back_every_optional_setting() {
    let optional = [
        ("listen", "::"),
        ("admin", "tls"),
        ("preferred_primary", "no"),
        ("read_lease", "1 s"),
        ("majority_timeout", "3 s"),
        ("disk-hang-limit-sec", "3"),
        ("journal", "./off"),
        ("memory_journal", "j"),
        ("rdma", "auto"),
        ("polling", "any"),
        ("tls_certificates", "dir:d"),
        ("maxCheckpointSizeGB", "1"),
        ("max_checkpoint_interval", "1 h"),
        ("checkpoint_rate", "1 MiB"),
    ];
    for (name, value) in optional {
        let on = setup().set(name, value).unwrap();
        assert_ne!(on.config, setup().config, "{name}");
        assert_eq!(on.set(name, " Off\r").unwrap().config, setup().config, "{name}");
    }
    for setting in ALL.iter().filter(|setting| setting.default.is_empty() && setting.form != bool::FORM) {
        assert_eq!(setup().set(setting.name, "off").unwrap().config, setup().config, "{}", setting.name);
    }
    assert_eq!(setup().set("journal", "False").unwrap().config.journal, None);
    assert_eq!(setup().set("shared_threads", "off").unwrap().config.shared_threads, Some(false));
    assert!(check("election_delay", "off").is_err() && check("reader_threads", "off").is_err());
}

#[test]
fn ten_settings_come_first() {
    assert_eq!(ALL.iter().filter(|setting| setting.group == Group::First).count(), 10);
}

#[test]
fn errors_name_a_setting_as_the_caller_spelled_it() {
    let error = |name, value| check(name, value).unwrap_err().to_string();
    assert_eq!(error("--maxLogs", "0"), "--maxLogs is 0, allowed is 1 to 2147483647");
    assert_eq!(error("ElectionDelaySec", "-1"), "ElectionDelaySec is -1 s, allowed is 0.01 s to 3600 s");
    assert_eq!(error("max_logs", "4294967296"), "max_logs is 4294967296, allowed is 1 to 2147483647");
    assert_eq!(
        error("election-delay", "3"),
        "election-delay is \"3\", expected is a time, such as 3 s or 500 ms"
    );
    assert_eq!(error("maxLogLenMB", "x"), "maxLogLenMB is \"x\", expected is a number");
    assert_eq!(error("queue_limit", "-1 MiB"), "queue_limit is -1 MiB, allowed is 0 to 2^64 - 1");
    assert_eq!(error("elektion\n", "1"), "there is no setting \"elektion\\n\"; `rsl settings` lists them");
}

#[test]
fn values_just_above_64_bits_are_refused() {
    for (name, value) in [
        ("election_delay", "18446744073709551615s 1000ms"),
        ("election_delay", "0.5s18446744073709551615.5s"),
        ("queue_limit", "18446744073709551615.9"),
        ("queue_limit", "0184_467_440_737_095_516_155"),
    ] {
        assert!(matches!(check(name, value), Err(ConfigError::NotAllowed { .. })), "{value}");
    }
    assert_eq!(check("queue_limit", "18446744073709551615"), Ok(()));
}

/// `set NAME=value ` in a Windows script keeps the space. Only a path may end with one.
#[test]
fn the_environment_overrides_the_program() {
    let variables = [
        ("RSL_JOURNAL", "a b "),
        ("RSL_TRUNKS", "Off "),
        ("RSL_POLLING", "2, 3"),
        ("RSL_RDMA", " mlx5_0 "),
        ("RSL_HEARTBEAT_INTERVAL", "7 s"),
        ("RSL_PIPELINING", " "),
    ];
    let read = |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| value.into());
    let config = setup().pipelining(true).variables(read).config;
    assert_eq!(
        (config.journal, config.trunks, config.polling),
        (Some("a b ".into()), false, Some(vec![2, 3]))
    );
    assert_eq!((config.rdma.as_deref(), config.heartbeat_interval), (Some("mlx5_0"), Duration::from_secs(7)));
    assert!(config.pipelining);
}

fn new_service(change: impl FnOnce(ConfigBuilder) -> ConfigBuilder) -> Setup {
    Setup::for_new_service(change(ConfigBuilder::for_new_service("data")).build().unwrap(), setup().node)
}

#[test]
fn an_own_election_delay_has_fast_failover_only_on_request() {
    let (plain, delay) = (|| new_service(|config| config), Duration::from_secs(10));
    assert!(plain().config.fast_failover && setup().with_new_service_defaults().config.fast_failover);
    let own = [
        new_service(|config| config.election_delay(delay)),
        new_service(|config| config.election_delay(plain().config.election_delay)),
        Setup::for_new_service(setup().config, setup().node),
        plain().set("electionDelaySec", "10").unwrap(),
        plain().variables(|name| (name == "RSL_ELECTION_DELAY").then(|| "10 s".into())),
        setup().set("election_delay", "9 s").unwrap().with_new_service_defaults(),
        setup().with_new_service_defaults().set("election_delay", "10 s").unwrap(),
    ];
    for (way, setup) in own.into_iter().enumerate() {
        assert!(!setup.config.fast_failover, "{way}");
        assert!(setup.fast_failover(true).config.fast_failover, "{way}");
    }
    for asked in [plain().fast_failover(true), plain().set("fast_failover", "on").unwrap()] {
        assert!(asked.set("election_delay", "10 s").unwrap().config.fast_failover);
    }
}

#[test]
fn defaults_of_new_services_give_way_to_choices() {
    let limited = setup().queue_limit(ByteSize::mib(3)).config;
    assert_eq!(Setup::for_new_service(limited, setup().node).config.queue_limit, ByteSize::mib(3));
    let heartbeat =
        |setup: Setup| setup.config.parameters(&setup.node, setup.version).heartbeat_interval.as_millis();
    let short = || new_service(|config| config.election_delay(Duration::from_millis(600)));
    assert_eq!(heartbeat(short()), 200);
    assert_eq!(heartbeat(short().fast_failover(true)), 1000);
    assert_eq!(heartbeat(short().set("heartbeat_interval", "1 s").unwrap()), 1000);
    assert_eq!(heartbeat(setup().set("election_delay", "1 s").unwrap()), 2000);
    let later =
        |setup: Setup| setup.config.heartbeat_interval_with_delay(Duration::from_millis(300)).as_millis();
    assert_eq!([new_service(|config| config), short(), setup()].map(later), [100, 100, 2000]);
}
