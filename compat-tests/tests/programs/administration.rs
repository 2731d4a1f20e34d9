//! An operator runs a set under load with `rsl` commands alone: it grows from one member to five and shrinks
//! to three, hands over, and is restored from a backup. Every acknowledged request is executed once, in the
//! order of the answers.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use compat_tests::managed::{self, Runtime};
use compat_tests::{native, windows};
use migration::host::ports;
use migration::host::{Control, Member, Template};
use rsl_core_net::tls::Thumbprint;
use serde_json::Value;
use tempfile::TempDir;

use crate::set::{ANSWER_TIMEOUT, Plan, Set};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[test]
#[cfg(unix)]
fn a_rust_service_over_ipv6() {
    let template = rust().with_arguments(["--admin", "--pipelining"]);
    Operator::new(template, true, tempfile::tempdir().unwrap()).operate();
}

#[test]
fn a_rust_service_with_tls() {
    let base = tempfile::tempdir().unwrap();
    let (member, operator) =
        (certificate(&base, "member", None), certificate(&base, "operator", Some("rsl:admin")));
    let accepted = format!("{member},{operator}");
    let template = rust().with_arguments(["--admin", "tls"]).with_tls(&accepted, &base.path().join("member"));
    let options = |holder: &str| -> Vec<String> {
        let source = format!("dir:{}", base.path().join(holder).display());
        ["--ssl-thumbs", &accepted, "--ssl-certificates", &source].map(str::to_owned).into()
    };
    let (as_member, as_operator) = (options("member"), options("operator"));
    let mut operator = Operator::new(template, false, base);
    assert!(operator.refused(&["checkpoint"], &[]).contains("it uses TLS"));
    operator.options = as_member;
    assert!(operator.refused(&["checkpoint"], &[]).contains("URI:rsl:admin"));
    assert!(operator.refused(&["member", "remove"], &["1"]).contains("URI:rsl:admin"));
    operator.options = as_operator;
    operator.operate();
}

#[test]
#[cfg(unix)]
#[ignore = "it needs mono and its compiler: `cargo xtask nightly` runs it"]
fn a_managed_service() {
    managed::build_framework(false).unwrap();
    let template =
        Template::parse(&format!("env RSL_ADMIN=socket {}", Runtime::mono().host_template())).unwrap();
    Operator::new(template, false, tempfile::tempdir().unwrap()).operate();
}

/// The members and the tool run under Wine, and meet at named pipes.
#[test]
#[cfg(unix)]
#[ignore = "needs the Windows build"]
fn windows_service_without_tls() {
    let rsl = windows::built("rsl.exe").unwrap();
    let template = Template::parse(&windows::host_template(&rsl, "replica --admin socket")).unwrap();
    let mut operator = Operator::new(template, false, tempfile::tempdir().unwrap());
    operator.tool = Box::new(move || windows::wine(&rsl));
    let directory = operator.set.path("1");
    let name = directory.to_str().unwrap();
    operator.set.wait_for_primary();
    assert_eq!(operator.run(&["checkpoint", name])["member"], "1");
    operator.set.cluster.kill(0);
    assert!(directory.join("admin.sock").is_file());
    let why = operator.run(&["member", "list", name])["error"].to_string();
    assert!(why.contains("its replica must run"), "{why}");
    operator.set.restart(0);
    operator.set.wait_for_primary();
    assert_eq!(operator.run(&["member", "list", name])["primary"], "1");
    operator.operate();
}

#[test]
fn administration_is_off_by_default() {
    let mut operator = Operator::new(rust(), false, tempfile::tempdir().unwrap());
    assert!(operator.refused(&["checkpoint"], &[]).contains("administration is off"));
    assert_eq!(operator.done(&["member", "list"], &[])["members"][0]["id"], "1");
}

/// Its state may hold changes that are not replicated yet. It copies what a new member starts from.
#[test]
#[cfg(unix)]
fn a_primary_with_voting_peers_does_not_save_unasked() {
    let mut operator =
        Operator::founded_by(2, rust().with_arguments(["--admin"]), false, tempfile::tempdir().unwrap());
    let primary = operator.set.wait_for_primary();
    let dirs = [primary, 1 - primary].map(|place| operator.set.dir(place));
    let has_checkpoint = |dir: &PathBuf| {
        dir.read_dir().unwrap().any(|file| file.unwrap().path().extension().is_some_and(|end| end == "codex"))
    };
    // As on another machine.
    let (socket, hidden) = (dirs[1].join("admin.sock"), operator.set.path("hidden"));
    std::fs::rename(&socket, &hidden).unwrap();
    let new = format!("3@{}", operator.address(2));
    assert!(operator.refused(&["checkpoint"], &[]).contains("on the machine of a secondary"));
    assert!(!dirs.iter().any(has_checkpoint));
    operator.done(&["member", "add"], &[&new]);
    std::fs::rename(&hidden, &socket).unwrap();
    assert_eq!(operator.set.cluster.status(primary).unwrap()["saves"], 0);
    assert!(dirs.iter().all(has_checkpoint), "the secondary has saved, and the primary has copied");
    let primary = operator.done(&["member", "list"], &[])["primary"].clone();
    assert_eq!(operator.done(&["checkpoint"], &["--on", primary.as_str().unwrap()])["member"], primary);
}

#[test]
#[cfg(unix)]
fn under_a_legacy_primary_a_backup_works_and_other_commands_refuse_at_once() {
    let mut operator = beside_legacy(1, &["--admin"]);
    let answer = operator.set.ask(1, "replicate-random 20 32");
    assert_eq!(answer["executed"], 20);
    let backup = operator.set.path("backup");
    let copied = operator.done(&["backup"], &[backup.to_str().unwrap()]);
    assert!(copied["member"] == "1" && copied["decree"].as_u64() >= answer["seq"].as_u64(), "{copied}");
    assert_eq!(operator.done(&["checkpoint"], &["--on", "1"])["member"], "1");
    assert_eq!(operator.done(&["member", "list"], &[])["primary"], "2");
    assert_eq!(operator.done(&["transfer"], &["2"])["primary"], "2");
    let new = format!("3@{}", operator.address(2));
    for (name, arguments) in [
        (&["transfer"][..], &["1"][..]),
        (&["member", "add"], &[&new]),
        (&["member", "promote"], &["1"]),
        (&["member", "remove"], &["1"]),
        (&["checkpoint"], &["--on", "2"]),
    ] {
        let why = operator.refused(name, arguments);
        assert!(why.contains("runs the legacy library") && !why.contains("after "), "{name:?}: {why}");
    }
}

#[test]
#[cfg(unix)]
fn a_legacy_successor_and_a_closed_secondary_are_refused_at_once() {
    let why = beside_legacy(0, &["--admin"]).refused(&["transfer"], &["2"]);
    assert!(why.starts_with("member 2 runs the legacy library"), "{why}");
    let why = beside_legacy(1, &[]).refused(&["checkpoint"], &[]);
    assert!(why.starts_with("administration is off at member 1"), "{why}");
}

/// A set of one of ours and a legacy member, in which the one at `place` leads.
#[cfg(unix)]
fn beside_legacy(place: usize, arguments: &[&str]) -> Operator {
    let legacy = Template::rsl_legacy_model(&native::rsl().unwrap());
    let mixed = rust().with_arguments(arguments.iter().copied()).mixed_with(vec![legacy]);
    let mut operator = Operator::founded_by(2, mixed, false, tempfile::tempdir().unwrap());
    operator.set.promote(place);
    operator
}

fn rust() -> Template {
    Template::rsl_replica(&native::rsl().unwrap())
}

/// Makes a certificate in the directory `name`, and returns its thumbprint.
fn certificate(base: &TempDir, name: &str, uri: Option<&str>) -> String {
    let (key, mut parameters) = (rcgen::KeyPair::generate().unwrap(), rcgen::CertificateParams::default());
    parameters.subject_alt_names.extend(uri.map(|uri| rcgen::SanType::URI(uri.try_into().unwrap())));
    let certificate = parameters.self_signed(&key).unwrap();
    std::fs::create_dir(base.path().join(name)).unwrap();
    test_support::write_private(
        base.path().join(name).join("own.pem"),
        certificate.pem() + &key.serialize_pem(),
    )
    .unwrap();
    Thumbprint::sha1(certificate.der()).to_string()
}

/// Runs `rsl` commands against five hosts, of which the first have founded a set. The others wait.
struct Operator {
    set: Set,
    /// The place of the member that commands name.
    named: usize,
    /// Of every command.
    options: Vec<String>,
    /// Gives the command that starts `rsl`.
    tool: Box<dyn Fn() -> Command>,
    _base: TempDir,
}

impl Operator {
    fn new(template: Template, ipv6: bool, base: TempDir) -> Operator {
        Operator::founded_by(1, template, ipv6, base)
    }

    fn founded_by(count: usize, template: Template, ipv6: bool, base: TempDir) -> Operator {
        let mut plan = Plan::with_ids(base.path(), &["1", "2", "3", "4", "5"], &[]);
        if ipv6 {
            plan = plan.over_ipv6();
        }
        let (founders, others) = plan.hosts.split_at_mut(count);
        for host in founders {
            host.members.truncate(count);
        }
        for host in others {
            host.members = vec![host.member.clone()];
            host.extra.push("--new-api".to_owned());
        }
        let tool = Box::new(|| Command::new(native::rsl().unwrap()));
        Operator { set: plan.start(&template), named: 0, options: Vec::new(), tool, _base: base }
    }

    /// The host and the packet port.
    fn address(&self, place: usize) -> String {
        let member = &self.set.members[place];
        let port = member.address.port();
        if member.host_name.is_some() { format!("[::1]:{port}") } else { member.address.to_string() }
    }

    /// Runs a command while hosts that ask for a restart get one.
    fn run(&mut self, words: &[&str]) -> Value {
        let mut command = (self.tool)();
        let mut child = command.args(words).arg("--json").stdout(Stdio::piped()).spawn().unwrap();
        while child.try_wait().unwrap().is_none() {
            self.set.cluster.watch().unwrap();
            std::thread::sleep(POLL_INTERVAL);
        }
        let output = child.wait_with_output().unwrap();
        let answer: Value = serde_json::from_slice(&output.stdout).unwrap();
        println!("{words:?}: {answer}");
        assert_eq!(answer["ok"], output.status.success());
        answer
    }

    fn command(&mut self, name: &[&str], arguments: &[&str]) -> Value {
        let (address, options) = (self.address(self.named), self.options.clone());
        let options: Vec<&str> = options.iter().map(String::as_str).collect();
        self.run(&[name, &[&address, "--timeout", "120"], arguments, &options].concat())
    }

    fn done(&mut self, name: &[&str], arguments: &[&str]) -> Value {
        let answer = self.command(name, arguments);
        assert_eq!(answer["ok"], true, "{answer}");
        answer
    }

    fn refused(&mut self, name: &[&str], arguments: &[&str]) -> String {
        self.command(name, arguments)["error"].as_str().expect("it is refused").to_owned()
    }

    /// The ids of the members, with `-` after a non-voting one.
    fn listed(&mut self) -> String {
        let shown = |member: &Value| {
            format!("{}{}", member["id"].as_str().unwrap(), if member["voting"] == true { "" } else { "-" })
        };
        self.done(&["member", "list"], &[])["members"]
            .as_array()
            .unwrap()
            .iter()
            .map(shown)
            .collect::<Vec<_>>()
            .join(" ")
    }

    fn operate(mut self) {
        let control_ports = self.set.cluster.hosts().iter().map(|host| host.settings().control_port);
        let load = Load::start(control_ports.collect());
        self.change_members(&load);
        let backup = self.set.path("my backup");
        let calls = load.stop();
        self.done(&["backup"], &[backup.to_str().unwrap()]);
        let primary = self.set.wait_for_primary();
        let state = self.set.cluster.status(primary).unwrap();
        self.set.kill_all();
        self.check(&calls);

        let (into, members) = (self.set.path("restored"), self.set.members[..3].to_vec());
        let words = [
            "restore",
            backup.to_str().unwrap(),
            "--members",
            &Member::list(&members),
            "--into",
            into.to_str().unwrap(),
        ];
        assert_eq!(self.run(&words)["ok"], true);
        assert!(self.run(&words)["error"].as_str().unwrap().contains("not empty"));
        for (place, member) in members.iter().enumerate() {
            let settings = self.set.cluster.settings_mut(place);
            (settings.dir, settings.members, settings.extra) =
                (into.join(&member.id), members.clone(), Vec::new());
            self.set.restart(place);
        }
        let primary = self.set.wait_for_primary();
        let restored = self.set.cluster.status(primary).unwrap();
        assert_eq!([&restored["count"], &restored["hash"]], [&state["count"], &state["hash"]]);
    }

    fn change_members(&mut self, load: &Load) {
        let serves = |operator: &mut Operator| {
            let before = load.answered.load(Ordering::SeqCst);
            operator.set.until("the set serves", |_| load.answered.load(Ordering::SeqCst) > before + 5);
        };
        let entry = |operator: &Operator, place: usize| format!("{}@{}", place + 1, operator.address(place));
        serves(self);
        let lease = ports::lease(1).unwrap();
        let (unused, learn) = (lease[0].first(), self.set.members[1].learn_address().port());
        let host = self.address(1).rsplit_once(':').unwrap().0.to_owned();
        assert!(
            self.refused(&["member", "add"], &[&format!("2@{host}:{unused}")]).contains("does not answer")
        );
        assert!(
            self.refused(&["member", "add"], &[&format!("2@{host}:{unused}:{learn}")])
                .contains("takes packets on port")
        );
        assert!(
            self.refused(&["member", "add"], &[&format!("2@{}", self.address(2))])
                .contains("address of member 3")
        );
        for place in 1..4 {
            self.done(&["member", "add"], &[&entry(self, place)]);
            serves(self);
        }
        self.done(&["member", "add"], &[&entry(self, 4), "--non-voting"]);
        self.named = 4;
        assert_eq!(self.listed(), "1 2 3 4 5-");
        assert!(self.refused(&["transfer"], &["5"]).contains("no vote"));
        self.done(&["member", "promote"], &["5"]);
        self.done(&["transfer"], &["5"]);
        assert_eq!(self.done(&["member", "list"], &[])["primary"], "5");
        serves(self);
        for id in ["1", "2"] {
            self.done(&["member", "remove"], &[id]);
            serves(self);
        }
        assert_eq!(self.listed(), "3 4 5");
        self.done(&["transfer"], &["5"]);
        self.set.cluster.kill(2);
        assert!(
            self.refused(&["member", "remove"], &["4"]).contains("no majority: member 3 does not answer")
        );
        serves(self);
    }

    /// All replicas tell one history. It has each request at most once, and each acknowledged one after all
    /// that were answered before it began.
    fn check(&self, calls: &[Call]) {
        let history = self.set.history();
        let places: BTreeMap<&str, usize> =
            history.rows().enumerate().map(|(place, row)| (row.head.as_str(), place)).collect();
        assert_eq!(places.len(), history.len(), "a request was executed twice");
        let place =
            |call: &Call| *places.get(call.request.as_str()).expect("an acknowledged request is lost");
        let mut ordered: Vec<&Call> = calls.iter().collect();
        ordered.sort_by_cached_key(|call| place(call));
        let mut latest_begin = ordered[0].began;
        for call in ordered {
            assert!(
                call.ended >= latest_begin,
                "{} was executed after a request that began later",
                call.request
            );
            latest_begin = latest_begin.max(call.began);
        }
    }
}

/// An acknowledged request.
struct Call {
    request: String,
    began: Instant,
    ended: Instant,
}

/// Two clients that send unique requests to whichever host takes them.
struct Load {
    answered: Arc<AtomicU64>,
    ends: Arc<AtomicBool>,
    clients: Vec<std::thread::JoinHandle<Vec<Call>>>,
}

impl Load {
    fn start(ports: Vec<u16>) -> Load {
        let (answered, ends) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let client = |number: u8| {
            let (ports, answered, ends) = (ports.clone(), Arc::clone(&answered), Arc::clone(&ends));
            std::thread::spawn(move || {
                let (mut calls, mut sent) = (Vec::new(), 0_u64);
                for port in ports.iter().cycle().take_while(|_| !ends.load(Ordering::SeqCst)) {
                    let mut control = Control::connect("host", *port, POLL_INTERVAL).ok();
                    while let Some(host) = control.as_mut().filter(|_| !ends.load(Ordering::SeqCst)) {
                        sent += 1;
                        let (request, began) = (format!("11{number:02x}{sent:016x}"), Instant::now());
                        if host
                            .ask(&format!("replicate {request}"), ANSWER_TIMEOUT)
                            .is_ok_and(|answer| answer["executed"] == 1)
                        {
                            calls.push(Call { request, began, ended: Instant::now() });
                            answered.fetch_add(1, Ordering::SeqCst);
                        } else {
                            control = None;
                        }
                        std::thread::sleep(POLL_INTERVAL / 2);
                    }
                }
                calls
            })
        };
        Load { clients: [1, 2].map(client).into(), answered, ends }
    }

    fn stop(mut self) -> Vec<Call> {
        self.ends.store(true, Ordering::SeqCst);
        std::mem::take(&mut self.clients).into_iter().flat_map(|client| client.join().unwrap()).collect()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::SeqCst);
    }
}
