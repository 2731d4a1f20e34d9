//! A set of hosts with an archive, the archiver's process, and the tool.

use std::ffi::OsString;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{SystemTime, UNIX_EPOCH};
use std::{env, fs};

use migration::host::ports::{PortLease, lease};
use migration::host::{Member, Template};
use migration::tls::make_certificate;
use serde_json::Value;
use tempfile::{NamedTempFile, TempDir};
use test_support::until_ok;

use crate::fixture::{Plan, RSL, Set, State, ours, state};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Service {
    /// The callbacks of a ported service, at protocol version 6 or 7.
    Ported,
    Pipelined,
    /// A `Replicated`.
    InMemory,
    OnDisk,
    /// A state on disk with a digest.
    Checked,
}

/// What protects the connections of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protection {
    Nothing,
    /// All share one certificate, which gives no right to administer.
    Tls,
    Secret,
}

impl Protection {
    /// Makes a new certificate or secret in `dir`. Returns the template of the hosts that use it, and the
    /// tool's variables for it.
    pub(crate) fn apply(self, service: Service, dir: &Path) -> (Template, Vec<(&'static str, OsString)>) {
        let template = service.template();
        match self {
            Protection::Nothing => (template, Vec::new()),
            Protection::Tls => {
                let thumbprint = make_certificate(dir).unwrap();
                fs::set_permissions(dir.join("rsl.pem"), fs::Permissions::from_mode(0o600)).unwrap();
                let template = template.with_tls(&thumbprint, dir);
                (template, vec![("RSL_TLS_CERTS", dir.into()), ("RSL_TLS_THUMBPRINTS", thumbprint.into())])
            }
            Protection::Secret => {
                fs::create_dir(dir).unwrap();
                // The file is for its owner alone.
                let (mut file, path) = NamedTempFile::new_in(dir).unwrap().keep().unwrap();
                write!(file, "{:032x}", rsl_core::checksum(path.as_os_str().as_encoded_bytes())).unwrap();
                let template = template.with_arguments(["--secret-file", path.to_str().unwrap()]);
                (template, vec![("RSL_SECRET_FILE", path.into())])
            }
        }
    }
}

impl Service {
    fn template(self) -> Template {
        let own = |kind| {
            let program =
                shlex::try_quote(env::current_exe().unwrap().to_str().unwrap()).unwrap().into_owned();
            Template::parse(&format!(
                "{program} member {kind} {{id}} {{dir}} {{version}} {{members}} {{control}}"
            ))
        };
        let quick = "--heartbeat-interval 200ms --election-delay 2s --new-leader-grace-period 2s \
                     --initialize-retry-interval 200ms --checkpoint-query-interval 200ms --wait-for-all-founders";
        match self {
            Service::Ported => ours().with_arguments(quick.split_whitespace()),
            Service::Pipelined => Service::Ported.template().with_arguments(["--pipelining"]),
            Service::InMemory => own("memory").unwrap(),
            Service::OnDisk => own("disk").unwrap(),
            Service::Checked => own("checked").unwrap(),
        }
    }
}

pub(crate) struct Scene {
    pub(crate) set: Set,
    archiver: Option<Child>,
    pub(crate) template: Template,
    /// The tool's variables for TLS.
    tls: Vec<(&'static str, OsString)>,
    metrics: PortLease,
    writes: u64,
    home: TempDir,
}

impl Drop for Scene {
    fn drop(&mut self) {
        self.kill_archiver();
        self.set.kill_all();
        if std::thread::panicking() {
            for place in 0..self.set.cluster.len() {
                let printed =
                    fs::read_to_string(self.set.cluster.host(place).settings().output()).unwrap_or_default();
                let last: Vec<&str> = printed.lines().rev().take(15).collect();
                eprintln!("host {place}, newest line first:\n{}", last.join("\n"));
            }
            eprintln!("the archiver:\n{}", self.said());
        }
    }
}

impl Scene {
    pub(crate) fn start(service: Service, size: usize) -> Scene {
        Scene::start_with(service, size, 0, Protection::Nothing)
    }

    /// The `spares` are hosts outside of the set, which do not run yet.
    pub(crate) fn start_with(service: Service, size: usize, spares: usize, protection: Protection) -> Scene {
        let home = tempfile::tempdir().unwrap();
        let (template, tls) = protection.apply(service, &home.path().join("keys"));
        let mut plan = Plan::new(size + spares, &[]);
        plan.hosts[..size].iter_mut().for_each(|host| host.members.truncate(size));
        plan.marks_directories = !matches!(service, Service::Ported | Service::Pipelined);
        let set = plan.start_first(size, &template);
        Scene { set, archiver: None, template, tls, metrics: lease(1).unwrap().remove(0), writes: 0, home }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub(crate) fn address(&self, place: usize) -> String {
        self.set.members[place].learn_address().to_string()
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(RSL);
        command.current_dir(self.home.path()).args(words).envs(self.tls.clone());
        command
    }

    /// Runs the tool beside the directory `archive`. Returns all that it prints.
    pub(crate) fn rsl(&self, words: &[&str]) -> Result<String, String> {
        let done = self.command(words).output().unwrap();
        let text = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
        if done.status.success() { Ok(text) } else { Err(text) }
    }

    pub(crate) fn json(&self, words: &[&str]) -> Value {
        let text = self.rsl(&[words, &["--json"]].concat()).unwrap_or_else(|text| text);
        serde_json::from_str(&text).unwrap_or_else(|_| panic!("{text}"))
    }

    pub(crate) fn archive_once(&self) -> Result<String, String> {
        self.rsl(&["archive", &self.address(0), "archive", "--once"])
    }

    /// It is told only the first member.
    pub(crate) fn start_archiver(&mut self, options: &[&str]) {
        self.kill_archiver();
        let said = fs::File::options().create(true).append(true).open(self.path("said")).unwrap();
        let listen = format!("127.0.0.1:{}", self.metrics.first());
        let mut command = self.command(&["archive", &self.address(0), "archive", "--listen", &listen]);
        command.args(options).stdout(said.try_clone().unwrap()).stderr(said);
        self.archiver = Some(command.spawn().unwrap());
    }

    pub(crate) fn kill_archiver(&mut self) {
        if let Some(mut archiver) = self.archiver.take() {
            archiver.kill().and_then(|()| archiver.wait()).unwrap();
        }
    }

    /// Asks it to stop, as a service manager does.
    pub(crate) fn stop_archiver(&mut self) {
        let mut archiver = self.archiver.take().unwrap();
        assert!(
            Command::new("sh").arg("-c").arg(format!("kill {}", archiver.id())).status().unwrap().success()
        );
        assert!(archiver.wait().unwrap().success());
    }

    pub(crate) fn said(&self) -> String {
        fs::read_to_string(self.path("said")).unwrap_or_default()
    }

    pub(crate) fn metric(&self, name: &str) -> Option<f64> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.metrics.first())).ok()?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
        let mut page = String::new();
        stream.read_to_string(&mut page).ok()?;
        page.lines().find_map(|line| line.strip_prefix(&format!("rsl_archive_{name} "))?.parse().ok())
    }

    /// Waits until the archiver says that it has all that was acknowledged so far.
    #[track_caller]
    pub(crate) fn catch_up(&mut self) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64();
        until_ok(|| {
            assert_eq!(self.archiver.as_mut().unwrap().try_wait().unwrap(), None, "the archiver has ended");
            self.set.cluster.watch().unwrap();
            let caught_up = self.metric("caught_up_timestamp_seconds");
            if caught_up > Some(now) { Ok(()) } else { Err(format!("caught up at {caught_up:?}")) }
        });
    }

    /// The control command for `count` new requests.
    pub(crate) fn next_writes(&mut self, count: u64) -> String {
        let first = self.writes;
        self.writes += count;
        (first..self.writes).fold("replicate".to_owned(), |line, number| format!("{line} ff{number:014x}"))
    }

    /// Repeats a command until a primary answers with this value.
    #[track_caller]
    pub(crate) fn insist(&mut self, line: impl Fn(&mut Scene) -> String, field: &str, value: Value) {
        until_ok(|| {
            let primary = self.set.wait_for_primary();
            let line = line(self);
            let answer = self.set.try_ask(primary, &line).map_err(|error| error.to_string())?;
            if answer[field] == value { Ok(()) } else { Err(answer.to_string()) }
        });
    }

    #[track_caller]
    pub(crate) fn write(&mut self, count: u64) {
        self.insist(|scene| scene.next_writes(count), "executed", count.into());
    }

    #[track_caller]
    pub(crate) fn checkpoint(&mut self) {
        self.insist(|_| "checkpoint".to_owned(), "executed", 1.into());
    }

    /// The state after one more write, and so with every earlier one that can still be committed.
    #[track_caller]
    pub(crate) fn last_state(&mut self) -> State {
        until_ok(|| {
            self.write(1);
            let primary = self.set.wait_for_primary();
            let before = state(&self.set.cluster.status(primary).unwrap());
            let line = self.next_writes(1);
            let answer = self.set.ask(primary, &line);
            let after = state(&self.set.cluster.status(primary).unwrap());
            let is_applied = answer["executed"] == 1 && after.0 == before.0.map(|count| count + 1);
            if is_applied { Ok(after) } else { Err(answer) }
        })
    }

    /// Ends all members, and deletes their directories and stores.
    pub(crate) fn lose_all(&mut self) {
        self.set.kill_all();
        for dir in self.set.dirs().into_iter().filter(|dir| dir.exists()) {
            fs::remove_dir_all(&dir).unwrap();
            drop(fs::remove_file(crate::service::store_of(&dir)));
        }
    }

    /// Restores a set as its machines would, each for itself, and starts it. Returns it with what the first
    /// machine has printed.
    #[track_caller]
    pub(crate) fn restore(&self, size: usize, options: &[&str]) -> (Set, Value) {
        let plan = Plan::new(size, &[]);
        let members = Member::list(&plan.hosts[0].members);
        let into = plan.hosts[0].dir.parent().unwrap().to_str().unwrap();
        let restore = |id: &str, options: &[&str]| {
            let words = ["restore", "archive", "--members", &members, "--into", into, "--id", id];
            self.json(&[&words, options].concat())
        };
        let first = restore("101", options);
        assert_eq!(first["ok"], true, "{first}");
        for host in &plan.hosts[1..] {
            let base = first["base"].to_string();
            let other =
                restore(&host.member.id, &["--base", &base, "--until", first["until"].as_str().unwrap()]);
            assert_eq!(other["set"], first["set"], "{other}");
        }
        (plan.start(&self.template), first)
    }

    /// Asserts that a restored set has exactly this state.
    #[track_caller]
    pub(crate) fn assert_restores(&self, size: usize, options: &[&str], expected: &State) -> Value {
        let (mut set, printed) = self.restore(size, options);
        let primary = set.wait_for_primary();
        // A primary has applied its whole log, so it would show a request too many.
        set.agreed_on(|(count, _)| *count >= expected.0);
        assert_eq!(state(&set.cluster.status(primary).unwrap()), *expected, "{printed}");
        printed
    }

    /// The files of the archive with this beginning of their name, in order.
    pub(crate) fn files(&self, prefix: &str) -> Vec<PathBuf> {
        let all = fs::read_dir(self.path("archive")).unwrap().map(|entry| entry.unwrap().path());
        let mut files: Vec<PathBuf> = all.filter(|path| name(path).starts_with(prefix)).collect();
        files.sort();
        files
    }
}

pub(crate) fn name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

#[track_caller]
pub(crate) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text}");
}

pub(crate) fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for path in fs::read_dir(from).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_file()) {
        fs::write(to.join(name(&path)), fs::read(&path).unwrap()).unwrap();
    }
}
