//! What a start makes of the program's settings and the environment, and what it refuses.

use std::ffi::OsString;

use super::*;
use crate::settings::ByteSize;
use crate::settings::forms::Address;
use crate::settings::{ALL, Admin, ConfigBuilder};
use crate::types::{MemberId, ProtocolVersion};

fn ported(address: &str) -> Setup {
    let node = address.parse::<Address>().unwrap().node(MemberId::from_number(1));
    Setup::new(ConfigBuilder::new("data").build().unwrap(), ProtocolVersion::V6, node)
}

fn new_service(address: &str) -> Setup {
    ported(address).with_new_service_defaults()
}

/// Resolves the settings in an environment that has only these variables.
fn resolve(setup: Setup, variables: &[(&str, &str)]) -> Result<Setup, String> {
    let all = variables.iter().map(|(name, value)| (OsString::from(name), OsString::from(value)));
    let read = |name: &str| all.clone().find(|(known, _)| known == name).map(|(_, value)| value);
    setup.note_unknown(all.clone()).variables(read).resolve().map_err(|error| error.to_string())
}

/// [DEC-31]
#[test]
fn a_new_service_binds_beyond_loopback_only_on_purpose() {
    let near = || new_service("127.0.0.1:4000");
    for (setup, bound) in [
        (new_service("10.0.0.1:4000"), "10.0.0.1:4000"),
        (new_service("[fd00::1]:4000"), "[fd00::1]:4000"),
        (new_service("a.example:4000"), "0.0.0.0:4000"),
        (near().set("listen", "[::]:5000").unwrap(), "[::]:5000"),
        (near().listen_on_all(true), "0.0.0.0:4000"),
    ] {
        let refusal = resolve(setup.clone(), &[]).unwrap_err();
        for part in [bound, "secret_file", "TLS", "trust_network = on"] {
            assert!(refusal.contains(part), "{part}: {refusal}");
        }
        resolve(setup.clone(), &[("RSL_TRUST_NETWORK", "on")]).unwrap();
        assert!(!resolve(setup.trust_network(true), &[]).unwrap().is_exposed());
    }
}

/// [DEC-31]
#[test]
fn loopback_and_ported_services_need_no_permission() {
    for setup in [
        new_service("localhost:4000"),
        new_service("[::1]:4000"),
        new_service("10.0.0.1:4000").set("listen", "127.0.0.1").unwrap(),
        ported("localhost:4000").legacy_main_thread(true).listen_on_all(true).with_new_service_defaults(),
        ported("10.0.0.1:4000"),
        ported("a.example:4000").with_fast_defaults(),
    ] {
        resolve(setup, &[]).unwrap();
    }
}

/// [DEC-30]
#[test]
fn an_invalid_variable_fails_the_start_of_every_service() {
    for (name, value, cause) in [
        ("RSL_MAX_SET_VERSION", "1 # until Friday", "expected is a number"),
        ("RSL_MAX_SET_VERSION", "\"1\"", "expected is a number"),
        ("RSL_MAX_LOGS", "0", "allowed is 1"),
        ("RSL_JOURNAL", "\"/var/journal\"", "is in quotes"),
        ("RSL_MEMORY_JOURNAL", " '/mnt/memory' # fast", "is in quotes"),
        ("RSL_ADMIN", "“/run/admin.sock”", "is in quotes"),
        ("RSL_SECRET_FILE", "\"/etc/secret\"", "is in quotes"),
        ("RSL_TLS_CERTIFICATES", "\"dir:/etc/certs\"", "is in quotes"),
        ("RSL_TLS_CERTIFICATES", "dir:\"/etc/certs\"", "is in quotes"),
        ("RSL_PREFERRED_PRIMARY", "'1'", "is in quotes"),
        ("RSL_RDMA", "\"auto\"", "is in quotes"),
    ] {
        for setup in [ported("127.0.0.1:4000"), new_service("127.0.0.1:4000")] {
            let refusal = resolve(setup, &[(name, value)]).unwrap_err();
            assert!(refusal.starts_with(name) && refusal.contains(cause), "{refusal}");
        }
    }
    // No setting takes whatever it is given.
    for setting in ALL.iter().filter(|setting| setting.name != "tls_subjects") {
        resolve(ported("127.0.0.1:4000"), &[(&setting.variable(), "\"x\"")]).expect_err(setting.name);
    }
}

/// [DEC-30]
#[test]
fn a_line_end_after_a_path_does_not_count() {
    let variables = [("RSL_JOURNAL", "/a b \r\n"), ("RSL_ADMIN", "/run/admin.sock\r")];
    let config = ported("127.0.0.1:4000")
        .variables(|name| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| value.into()))
        .config;
    assert_eq!(config.journal, Some("/a b ".into()));
    assert_eq!(config.admin, Some(Admin::SocketAt("/run/admin.sock".into())));
}

const ASKING_FOR_TLS: [&str; 7] = [
    "RSL_TLS_THUMBPRINT",
    "RSL_TLS",
    "RSL_TLS_CERTS_DIR",
    "RSL_SSL_THUMBS",
    "RSL_SECRET",
    "RSL_SECRETFILE",
    "\u{FEFF}RSL_SECRET_FILE",
];

/// [DEC-30]
#[test]
fn an_unknown_variable_fails_only_a_start_that_it_would_leave_without_tls() {
    let plain = || ported("127.0.0.1:4000");
    for name in ASKING_FOR_TLS {
        let refusal = resolve(plain(), &[(name, "hunter2")]).unwrap_err();
        assert!(refusal.contains(&format!("{name:?}")) && !refusal.contains("hunter2"), "{refusal}");
        resolve(plain(), &[(name, "")]).unwrap();
    }
    for name in ["RSL_PORT", "RSL_SERVICE_HOST", "RSL_JURNAL", "RSL_TLS_CERTS", "Rsl__Tls__Issuers"] {
        resolve(plain(), &[(name, "x")]).unwrap();
    }
}

/// [DEC-30]
#[test]
fn a_misspelt_hold_fails_only_a_start_that_could_raise_the_version() {
    let new = || new_service("127.0.0.1:4000").finish_upgrades(FinishUpgrades::Auto);
    for name in
        ["RSL_MAX_SETVERSION", "RSL_MAX_SET_VERISON", "RSL_MAXVERSION", "RSL_MAX_SET", "rsl_set_version"]
    {
        let refusal = resolve(new(), &[(name, "1")]).unwrap_err();
        assert!(refusal.contains(name) && refusal.contains("write RSL_MAX_SET_VERSION"), "{refusal}");
        resolve(new(), &[(name, "")]).unwrap();
        resolve(new_service("127.0.0.1:4000"), &[(name, "1")]).unwrap();
        resolve(new(), &[(name, "1"), ("RSL_MAX_SET_VERSION", "1")]).unwrap();
        resolve(ported("127.0.0.1:4000"), &[(name, "1")]).unwrap();
    }
    for name in
        ["RSL_VERSION", "RSL_SERVICE_VERSION", "RSL_MAX_SERVERS", "RSL_DATASET_VERSION", "RSL_MAX_SETS"]
    {
        resolve(new(), &[(name, "1")]).unwrap();
    }
}

/// [DEC-31]
#[test]
fn only_a_new_service_without_other_protection_refuses_other_users() {
    let refuses = |setup| resolve(setup, &[]).unwrap().refuses_other_users();
    assert!(refuses(new_service("127.0.0.1:4000")));
    assert!(!refuses(new_service("127.0.0.1:4000").trust_network(true)));
    assert!(!refuses(ported("127.0.0.1:4000").with_fast_defaults()));
}

/// [CABI-55]
#[test]
fn no_default_loads_into_a_used_state() {
    assert!(!new_service("127.0.0.1:4000").config.reload_in_place);
}

/// [DEC-30] [DEC-31]
#[cfg(feature = "tls")]
#[test]
fn tls_or_a_secret_permits_any_address_and_unknown_names() {
    use crate::net::tls::fixture::{Authority, SECRET, pinned, with_secrets};
    let own = Authority::new("root").issue("own");
    let (certified, _certificates) = pinned(&own, &own);
    let (_, place) = with_secrets(SECRET);
    let secret_file = format!("{}\r\n", place.0.join("secret").display());
    for name in ASKING_FOR_TLS {
        let far = || new_service("10.0.0.1:4000");
        resolve(far().tls(certified.clone()), &[(name, "x")]).unwrap();
        assert!(resolve(far(), &[(name, "x"), ("RSL_SECRET_FILE", &secret_file)]).unwrap().tls.has_secret());
    }
}

/// [DEC-30]
#[cfg(feature = "tls")]
#[test]
fn no_variable_sends_the_packets_of_a_program_with_tls_over_rdma() {
    use crate::net::tls::fixture::{Authority, pinned};
    let own = Authority::new("root").issue("own");
    let (tls, _certificates) = pinned(&own, &own);
    let uses_rdma = |setup: Setup| {
        let config =
            resolve(setup, &[("RSL_RDMA", "auto"), ("RSL_TRUST_RDMA_NETWORK", "on")]).unwrap().config;
        config.rdma.is_some() && config.trust_rdma_network
    };
    let plain = || ported("127.0.0.1:4000");
    assert!(!uses_rdma(plain().tls(tls.clone())));
    assert!(uses_rdma(plain().tls(tls).set("trust_rdma_network", "on").unwrap()));
    assert!(uses_rdma(plain()));
}

/// [DEC-32]
#[test]
fn only_a_new_service_has_administration_by_default() {
    let near = "127.0.0.1:4000";
    assert_eq!(new_service(near).config.admin, Some(Admin::Auto));
    assert_eq!(new_service(near).set("admin", "").unwrap().config.admin, Some(Admin::Auto));
    assert_eq!(new_service(near).set("admin", "off").unwrap().config.admin, None);
    assert_eq!(ported(near).with_fast_defaults().config.admin, None);
    assert_eq!(ported(near).set("admin", "").unwrap().config.admin, None);
}

/// [DEC-16]
#[test]
fn only_the_default_queue_limit_follows_the_memory_limit() {
    let bounds = |mut setup: Setup, mib: u64| {
        setup.config.fit_into(mib << 20);
        (setup.config.queue_limit.as_bytes() >> 20, setup.config.memory_for_writes.map(|bytes| bytes >> 20))
    };
    let plain = || new_service("127.0.0.1:4000");
    assert_eq!(bounds(plain(), 384), (12, Some(32)));
    assert_eq!(bounds(plain(), 24_000), (512, Some(2000)));
    assert_eq!(bounds(ported("127.0.0.1:4000"), 400), (100, Some(100)));
    assert_eq!(bounds(plain().queue_limit(ByteSize::mib(512)), 400), (512, None));
    assert_eq!(bounds(plain().set("queue_limit", "512 MiB").unwrap(), 400), (512, None));
    let by_variable = plain().variables(|name| (name == "RSL_QUEUE_LIMIT").then(|| "200 MiB".into()));
    assert_eq!(bounds(by_variable, 400), (200, None));
}

/// [DEC-16]
#[test]
fn the_buffers_and_the_keys_of_a_new_service_follow_the_memory_limit() {
    let mib = |mut setup: Setup| {
        setup.config.fit_into(192 << 20);
        let Config { max_cache_len, stream_memory, key_memory, max_message_size, key_share, .. } =
            setup.config;
        let sizes = [max_cache_len, stream_memory, key_memory, max_message_size];
        (sizes.map(|size| size.as_bytes() >> 20), key_share.map(|bytes| bytes >> 20))
    };
    let near = "127.0.0.1:4000";
    assert_eq!(mib(new_service(near)), ([4, 3, 512, 100], Some(24)));
    assert_eq!(mib(ported(near)), ([50, 8, 512, 100], None));
    let choices = [("max_cache_len", "40 MiB"), ("stream_memory", "8 MiB"), ("key_memory", "512 MiB")];
    let chosen =
        choices.iter().fold(new_service(near), |setup, (name, value)| setup.set(name, value).unwrap());
    assert_eq!(mib(chosen), ([40, 8, 512, 100], None));
}

/// [DEC-30]
#[test]
fn an_ignored_variable_leaves_no_member_less_protected() {
    let check = |setup: &Setup, name: &str, value: &str| {
        setup.check_ignored(|asked| (asked == name).then(|| value.into())).is_ok()
    };
    let near = "127.0.0.1:4000";
    let old = ported(near).set("ignore_environment", "on").unwrap();
    let new = new_service(near).ignore_environment();
    for (name, value) in
        [("RSL_SECRET_FILE", "secret"), ("RSL_TLS_THUMBPRINTS", "12"), ("RSL_TLS_SUBJECTS", "a")]
    {
        for setup in [&old, &new] {
            assert!(
                !check(setup, name, value) && check(setup, name, "off") && check(setup, name, " "),
                "{name}"
            );
            assert!(check(&setup.clone().set(&name["RSL_".len()..], "off").unwrap(), name, value), "{name}");
        }
    }
    let with_secret = new.clone().set("secret_file", "secret").unwrap();
    assert!(check(&with_secret, "RSL_TLS_SUBJECTS", "a") && check(&old, "RSL_TLS_VALIDATE_CHAIN", "false"));
    assert!(check(&old, "RSL_ADMIN", "socket") && check(&new, "RSL_ADMIN", "socket"));
    assert!(!check(&with_secret, "RSL_ADMIN", "socket") && !check(&new, "RSL_ADMIN", "off"));
}
