//! An operator runs a set under load with `rsl` commands alone: it grows from one member to five and shrinks
//! to three, hands over, and is restored from a backup. Every acknowledged request is executed once, in the
//! order of the answers.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use compat_tests::managed::{self, Runtime};
use compat_tests::{native, windows};
use migration::exec_log::{self, History};
use migration::host::ports::{self, PortLease};
use migration::host::{Cluster, Control, HostSettings, Member, Template};
use rsl_core::net::tls::Thumbprint;
use serde_json::Value;
use tempfile::TempDir;
use test_support::until_ok;

const READY_TIMEOUT: Duration = Duration::from_secs(120);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(120);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[test]
#[cfg(unix)]
fn a_rust_service_over_ipv6() {
    let template = rust().with_arguments(["--admin", "--pipelining"]);
    Set::new(template, true, tempfile::tempdir().unwrap()).operate();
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
    let mut set = Set::new(template, false, base);
    assert!(set.refused(&["checkpoint"], &[]).contains("it uses TLS"));
    set.options = as_member;
    assert!(set.refused(&["checkpoint"], &[]).contains("URI:rsl:admin"));
    assert!(set.refused(&["member", "remove"], &["1"]).contains("URI:rsl:admin"));
    set.options = as_operator;
    set.operate();
}

#[test]
#[cfg(unix)]
#[ignore = "it needs mono and its compiler: `cargo xtask nightly` runs it"]
fn a_managed_service() {
    managed::build_framework(false).unwrap();
    let template =
        Template::parse(&format!("env RSL_ADMIN=socket {}", Runtime::mono().host_template())).unwrap();
    Set::new(template, false, tempfile::tempdir().unwrap()).operate();
}

/// The members and the tool run under Wine, and meet at named pipes.
#[test]
#[cfg(unix)]
#[ignore = "needs the Windows build"]
fn windows_service_without_tls() {
    let rsl = windows::built("rsl.exe").unwrap();
    let template = Template::parse(&windows::host_template(&rsl, "replica --admin socket")).unwrap();
    let mut set = Set::new(template, false, tempfile::tempdir().unwrap());
    set.tool = Box::new(move || windows::wine(&rsl));
    let directory = set.base.path().join("1");
    let name = directory.to_str().unwrap();
    set.cluster.wait_primary(ELECTION_TIMEOUT, || false).unwrap().unwrap();
    assert_eq!(set.run(&["checkpoint", name])["member"], "1");
    set.cluster.kill(0);
    assert!(directory.join("admin.sock").is_file());
    let why = set.run(&["member", "list", name])["error"].to_string();
    assert!(why.contains("its replica must run"), "{why}");
    set.cluster.restart(0, READY_TIMEOUT).unwrap();
    set.cluster.wait_primary(ELECTION_TIMEOUT, || false).unwrap().unwrap();
    assert_eq!(set.run(&["member", "list", name])["primary"], "1");
    set.operate();
}

#[test]
fn administration_is_off_by_default() {
    let mut set = Set::new(rust(), false, tempfile::tempdir().unwrap());
    assert!(set.refused(&["checkpoint"], &[]).contains("administration is off"));
    assert_eq!(set.done(&["member", "list"], &[])["members"][0]["id"], "1");
}

/// Its state may hold changes that are not replicated yet. It copies what a new member starts from.
#[test]
#[cfg(unix)]
fn a_primary_with_voting_peers_does_not_save_unasked() {
    let mut set = Set::founded_by(2, rust().with_arguments(["--admin"]), false, tempfile::tempdir().unwrap());
    let primary = set.cluster.wait_primary(ELECTION_TIMEOUT, || false).unwrap().unwrap();
    let dirs = [primary, 1 - primary].map(|place| set.base.path().join(&set.members[place].id));
    let has_checkpoint = |dir: &PathBuf| {
        dir.read_dir().unwrap().any(|file| file.unwrap().path().extension().is_some_and(|end| end == "codex"))
    };
    // As on another machine.
    let (socket, hidden) = (dirs[1].join("admin.sock"), set.base.path().join("hidden"));
    std::fs::rename(&socket, &hidden).unwrap();
    let new = format!("3@{}", set.address(2));
    assert!(set.refused(&["checkpoint"], &[]).contains("on the machine of a secondary"));
    assert!(!dirs.iter().any(has_checkpoint));
    set.done(&["member", "add"], &[&new]);
    std::fs::rename(&hidden, &socket).unwrap();
    assert_eq!(set.cluster.status(primary).unwrap()["saves"], 0);
    assert!(dirs.iter().all(has_checkpoint), "the secondary has saved, and the primary has copied");
    let primary = set.done(&["member", "list"], &[])["primary"].clone();
    assert_eq!(set.done(&["checkpoint"], &["--on", primary.as_str().unwrap()])["member"], primary);
}

#[test]
#[cfg(unix)]
fn under_a_legacy_primary_a_backup_works_and_other_commands_refuse_at_once() {
    let mut set = beside_legacy(1, &["--admin"]);
    let answer = set.cluster.control(1).unwrap().ask("replicate-random 20 32", ANSWER_TIMEOUT).unwrap();
    assert_eq!(answer["executed"], 20);
    let backup = set.base.path().join("backup");
    let copied = set.done(&["backup"], &[backup.to_str().unwrap()]);
    assert!(copied["member"] == "1" && copied["decree"].as_u64() >= answer["seq"].as_u64(), "{copied}");
    assert_eq!(set.done(&["checkpoint"], &["--on", "1"])["member"], "1");
    assert_eq!(set.done(&["member", "list"], &[])["primary"], "2");
    assert_eq!(set.done(&["transfer"], &["2"])["primary"], "2");
    let new = format!("3@{}", set.address(2));
    for (name, arguments) in [
        (&["transfer"][..], &["1"][..]),
        (&["member", "add"], &[&new]),
        (&["member", "promote"], &["1"]),
        (&["member", "remove"], &["1"]),
        (&["checkpoint"], &["--on", "2"]),
    ] {
        let why = set.refused(name, arguments);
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
fn beside_legacy(place: usize, arguments: &[&str]) -> Set {
    let legacy = Template::rsl_legacy_model(&native::rsl().unwrap());
    let mixed = rust().with_arguments(arguments.iter().copied()).mixed_with(vec![legacy]);
    let mut set = Set::founded_by(2, mixed, false, tempfile::tempdir().unwrap());
    let mut asked = None::<Instant>;
    set.until("the member leads", |set| {
        let leads = set.cluster.wait_primary(ELECTION_TIMEOUT, || false).unwrap() == Some(place);
        // Asking is easily lost [HARD-332].
        if !leads && asked.is_none_or(|at| at.elapsed() > Duration::from_secs(2)) {
            asked = Some(Instant::now());
            set.cluster.control(place).unwrap().ask("promote", ANSWER_TIMEOUT).unwrap();
        }
        leads
    });
    set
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
    std::fs::write(base.path().join(name).join("own.pem"), certificate.pem() + &key.serialize_pem()).unwrap();
    Thumbprint::sha1(certificate.der()).to_string()
}

/// Five hosts, of which the first have founded a set. The others wait.
struct Set {
    cluster: Cluster,
    members: Vec<Member>,
    /// The place of the member that commands name.
    named: usize,
    /// Of every command.
    options: Vec<String>,
    /// Gives the command that starts `rsl`.
    tool: Box<dyn Fn() -> Command>,
    base: TempDir,
    leases: Vec<PortLease>,
}

impl Set {
    fn new(template: Template, ipv6: bool, base: TempDir) -> Set {
        Set::founded_by(1, template, ipv6, base)
    }

    fn founded_by(count: usize, template: Template, ipv6: bool, base: TempDir) -> Set {
        let leases = ports::lease(11).unwrap();
        let member = |(id, lease): (u32, &PortLease)| {
            let member = Member::on_loopback(id.to_string(), lease.first());
            let address = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, lease.first());
            if ipv6 { Member { address, host_name: Some("::1".to_owned()), ..member } } else { member }
        };
        let members: Vec<Member> = (1..=5).zip(&leases).map(member).collect();
        let settings = |(member, control): (&Member, &PortLease)| HostSettings {
            member: member.clone(),
            dir: base.path().join(&member.id),
            version: 6,
            members: if members[..count].contains(member) {
                members[..count].to_vec()
            } else {
                vec![member.clone()]
            },
            control_port: control.first(),
            log_dir: base.path().to_owned(),
            extra: (!members[..count].contains(member)).then(|| "--new-api".to_owned()).into_iter().collect(),
        };
        let cluster = Cluster::start(
            &template,
            members.iter().zip(&leases[5..]).map(settings).collect(),
            READY_TIMEOUT,
        )
        .unwrap();
        let tool = Box::new(|| Command::new(native::rsl().unwrap()));
        Set { cluster, members, named: 0, options: Vec::new(), tool, base, leases }
    }

    /// The host and the packet port.
    fn address(&self, place: usize) -> String {
        let member = &self.members[place];
        let port = member.address.port();
        if member.host_name.is_some() { format!("[::1]:{port}") } else { member.address.to_string() }
    }

    /// Runs a command while hosts that ask for a restart get one.
    fn run(&mut self, words: &[&str]) -> Value {
        let mut command = (self.tool)();
        let mut child = command.args(words).arg("--json").stdout(Stdio::piped()).spawn().unwrap();
        while child.try_wait().unwrap().is_none() {
            self.cluster.watch().unwrap();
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

    /// Also supervises the processes.
    #[track_caller]
    fn until(&mut self, what: &str, mut holds: impl FnMut(&mut Set) -> bool) {
        until_ok(|| {
            if holds(self) {
                return Ok(());
            }
            self.cluster.watch().unwrap();
            Err(what)
        });
    }

    fn operate(mut self) {
        let load = Load::start(self.leases[5..10].iter().map(PortLease::first).collect());
        self.change_members(&load);
        let backup = self.base.path().join("my backup");
        let calls = load.stop();
        self.done(&["backup"], &[backup.to_str().unwrap()]);
        let primary = self.cluster.wait_primary(ELECTION_TIMEOUT, || false).unwrap().unwrap();
        let state = self.cluster.status(primary).unwrap();
        (0..5).for_each(|place| self.cluster.kill(place));
        self.check(&calls);

        let (into, members) = (self.base.path().join("restored"), self.members[..3].to_vec());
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
            let settings = self.cluster.settings_mut(place);
            (settings.dir, settings.members, settings.extra) =
                (into.join(&member.id), members.clone(), Vec::new());
            self.cluster.restart(place, READY_TIMEOUT).unwrap();
        }
        let primary = self.cluster.wait_primary(ELECTION_TIMEOUT, || false).unwrap().unwrap();
        let restored = self.cluster.status(primary).unwrap();
        assert_eq!([&restored["count"], &restored["hash"]], [&state["count"], &state["hash"]]);
    }

    fn change_members(&mut self, load: &Load) {
        let serves = |set: &mut Set| {
            let before = load.answered.load(Ordering::SeqCst);
            set.until("the set serves", |_| load.answered.load(Ordering::SeqCst) > before + 5);
        };
        let entry = |set: &Set, place: usize| format!("{}@{}", place + 1, set.address(place));
        serves(self);
        let (unused, learn) = (self.leases[10].first(), self.members[1].learn_address().port());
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
        self.cluster.kill(2);
        assert!(
            self.refused(&["member", "remove"], &["4"]).contains("no majority: member 3 does not answer")
        );
        serves(self);
    }

    /// All replicas tell one history. It has each request at most once, and each acknowledged one after all
    /// that were answered before it began.
    fn check(&self, calls: &[Call]) {
        let mut history = History::default();
        for host in self.cluster.hosts() {
            let text = std::fs::read_to_string(host.settings().exec_log()).unwrap();
            history.add(host.id(), &exec_log::parse(&text).unwrap()).unwrap();
        }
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
