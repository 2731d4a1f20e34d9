//! A service in a process of its own, which has environment variables and no subscriber.

#![cfg(feature = "testing")]

use std::io::{self, Write};
use std::net::TcpListener;
use std::path::Path;

use rsl_core::replicated::{Application, Member, Replicated, Settings};
use rsl_core::testing::TestSet;

use crate::child::in_child;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Nothing;

impl Application for Nothing {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, _: u64) {}

    rsl_core::serde_state!(Nothing);
}

/// The only member of a set, on two free ports.
fn member() -> Member {
    let free_port = || TcpListener::bind("127.0.0.1:0").unwrap();
    let ports = [free_port(), free_port()].map(|listener| listener.local_addr().unwrap().port());
    Member::new("1", &format!("127.0.0.1:{}:{}", ports[0], ports[1])).unwrap()
}

fn alone(directory: &Path) -> Settings {
    Settings::new(directory, "1", &[member()]).unwrap()
}

async fn start(settings: Settings) -> Result<Replicated<Nothing>, String> {
    Replicated::start(settings, Nothing::default).await.map_err(|error| error.to_string())
}

/// [DEC-30]
#[test]
fn every_constructor_reads_the_environment_unless_it_is_told_not_to() {
    in_child(&[("RSL_MAX_SET_VERSION", "1 # until Friday")], async {
        let place = tempfile::tempdir().unwrap();
        let directory = place.path();
        let pairs = [("directory", directory.to_str().unwrap()), ("id", "1"), ("address", "127.0.0.1:4000")];
        for settings in
            [alone(directory), Settings::joining(directory, member()), Settings::named(pairs).unwrap()]
        {
            let refusal = start(settings).await.unwrap_err();
            assert!(refusal.starts_with("RSL_MAX_SET_VERSION is \"1 # until Friday\""), "{refusal}");
        }
        assert_eq!(std::fs::read_dir(directory).unwrap().count(), 0);

        let ignoring = alone(directory).ignore_environment().setup(rsl_core::replica::Setup::environment);
        start(ignoring).await.unwrap().shutdown().await;
        TestSet::start(1, Nothing::default).await.write(&1).await;
    });
}

const OWN_VARIABLES: [(&str, &str); 2] = [("RSL_ELECTION_DELAY", "10"), ("RSL_TLS_ENABLED", "false")];

/// [DEC-30]
#[test]
fn a_refusal_names_the_setting_that_ignores_the_variables_of_the_service() {
    in_child(&OWN_VARIABLES, async {
        let place = tempfile::tempdir().unwrap();
        let refusal = start(alone(place.path())).await.unwrap_err();
        assert!(refusal.ends_with("RSL_IGNORE_ENVIRONMENT=on"), "{refusal}");
        let ignoring = alone(place.path()).setup(|setup| setup.set("ignore_environment", "on").unwrap());
        start(ignoring).await.unwrap().shutdown().await;
    });
}

/// [DEC-30]
#[test]
fn one_variable_turns_the_others_off() {
    in_child(&[OWN_VARIABLES[0], OWN_VARIABLES[1], ("RSL_IGNORE_ENVIRONMENT", "on")], async {
        let place = tempfile::tempdir().unwrap();
        start(alone(place.path())).await.unwrap().shutdown().await;
    });
}

/// [DEC-30]
#[test]
fn an_ignored_secret_fails_the_start_except_in_a_test_set() {
    in_child(&[("RSL_SECRET_FILE", "secret"), ("RSL_IGNORE_ENVIRONMENT", "on")], async {
        let place = tempfile::tempdir().unwrap();
        let refusal = start(alone(place.path())).await.unwrap_err();
        assert!(refusal.starts_with("RSL_SECRET_FILE is ignored"), "{refusal}");
        TestSet::start(1, Nothing::default).await.write(&1).await;
    });
}

/// Marks each line of a subscriber.
struct Marked;

impl Write for Marked {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        write!(io::stderr(), "subscriber: {}", String::from_utf8_lossy(line))?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// [DEC-33]
#[test]
fn warnings_reach_standard_error_until_the_program_has_a_subscriber() {
    let variables = [("RSL_JURNAL", "j"), ("RSL_MAX_LOGS", "7"), ("RSL_MAX_CHECKPOINTS", "2")];
    let Some(said) = in_child(&variables, async {
        let place = tempfile::tempdir().unwrap();
        let settings = |name| alone(&place.path().join(name)).config(|config| config.max_logs(3));
        start(settings("before")).await.unwrap().shutdown().await;
        assert!(!tracing::dispatcher::has_been_set());

        tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(|| Marked).init();
        start(settings("after")).await.unwrap().shutdown().await;
    }) else {
        return;
    };
    for warning in ["\"RSL_JURNAL\" is ignored", "RSL_MAX_LOGS overrides the value that the program has set"]
    {
        let lines = said.lines().filter(|line| line.contains(warning));
        let first_words: Vec<_> = lines.filter_map(|line| line.split(' ').next()).collect();
        assert_eq!(first_words, ["WARN", "subscriber:"], "{said}");
    }
    assert!(said.contains("has set old=3 new=7\n") && !said.contains("RSL_MAX_CHECKPOINTS"), "{said}");
}

/// [DEC-32]
#[cfg(unix)]
#[tokio::test]
async fn only_a_socket_that_was_asked_for_can_fail_the_start() {
    let place = tempfile::tempdir().unwrap();
    let short = start(alone(place.path())).await.unwrap();
    assert!(place.path().join("1/admin.sock").exists());
    short.shutdown().await;

    let long = place.path().join("x".repeat(110));
    start(alone(&long)).await.unwrap().shutdown().await;
    let asked = alone(&long).setup(|setup| setup.set("admin", "socket").unwrap());
    let refusal = start(asked).await.unwrap_err();
    assert!(refusal.contains("too long for a socket"), "{refusal}");
}
