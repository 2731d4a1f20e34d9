//! Two members that run a service in this process, and witnesses that run `rsl witness`.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use migration::host::ports::{PortLease, lease};
use rsl_core::replicated::{Application, Replicated, Settings, StateDigest, StoreResult};
use serde_json::Value;
use tempfile::TempDir;
use test_support::until_ok;
use tokio::runtime::Runtime;

use crate::fixture::RSL;

const SECRET: &str = "0123456789abcdef0123456789abcdef";
const SETTINGS: [(&str, &str); 3] =
    [("heartbeat_interval", "200 ms"), ("max_log_len", "4 MiB"), ("max_logs", "2")];

/// All commands so far, one after the other.
#[derive(Default)]
pub(crate) struct Text {
    bytes: Vec<u8>,
    /// The member is faulty, and leaves out the command "luck".
    is_unlucky: bool,
}

impl StateDigest for Text {
    fn digest(&self) -> StoreResult<u64> {
        Ok(rsl_core::checksum(&self.bytes))
    }
}

impl Application for Text {
    type Command = String;
    type Answer = ();

    fn apply(&mut self, command: String) {
        if !(self.is_unlucky && command == "luck") {
            self.bytes.extend(command.as_bytes());
        }
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(&self.bytes)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        self.bytes.clear();
        from.read_to_end(&mut self.bytes).map(drop)
    }

    fn state_digest(&self) -> Option<&dyn StateDigest> {
        Some(self)
    }

    fn service_version(&self) -> u32 {
        5
    }
}

/// The ids are 1 to 5. Members 1 and 2 found the set, with the witness 3.
pub(crate) struct Sites {
    /// The sixth pair is for the probes.
    ports: Vec<PortLease>,
    members: [Option<Replicated<Text>>; 5],
    witnesses: [Option<Child>; 5],
    runtime: Runtime,
    base: TempDir,
    /// The directory below the base that holds those of the members.
    pub(crate) data: &'static str,
    /// The list of the founders.
    pub(crate) list: String,
    /// Further settings for the full members that start from now on.
    pub(crate) settings: Vec<(&'static str, &'static str)>,
    pub(crate) unlucky: Option<usize>,
}

impl Drop for Sites {
    fn drop(&mut self) {
        self.stop_all();
        if std::thread::panicking() {
            eprintln!("the witnesses:\n{}", self.output());
        }
    }
}

impl Sites {
    pub(crate) fn stopped() -> Sites {
        let mut sites = Sites {
            ports: lease(6).unwrap(),
            members: Default::default(),
            witnesses: Default::default(),
            runtime: tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap(),
            base: tempfile::tempdir().unwrap(),
            data: "data",
            list: String::new(),
            settings: Vec::new(),
            unlucky: None,
        };
        sites.list = sites.list_of([1, 2], 3);
        test_support::write_private(sites.path("secret"), SECRET).unwrap();
        sites
    }

    /// Starts the founders. Member 1 has the highest priority, and gets the lead without waiting for that.
    pub(crate) fn found(mut self) -> Sites {
        self.rsl("init data/1 data/2 data/3").unwrap();
        self.start_witness(3);
        self.start(2);
        self.settings.push(("lead_priority", "7"));
        self.start(1);
        self.settings.pop();
        until_ok(|| self.at(1, "transfer", "1"));
        self.until_ready(1, 3);
        self
    }

    pub(crate) fn list_of(&self, full: [usize; 2], witness: usize) -> String {
        format!("{},{},{}/#witness", self.entry(full[0]), self.entry(full[1]), self.entry(witness))
    }

    pub(crate) fn entry(&self, id: usize) -> String {
        format!("{id}@{}", self.address(id))
    }

    pub(crate) fn address(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[id - 1].first())
    }

    /// The tool gets an answer sooner there.
    pub(crate) fn learn_address(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[id - 1].second())
    }

    pub(crate) fn probes(&self) -> String {
        self.address(6)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.base.path().join(name)
    }

    pub(crate) fn output(&self) -> String {
        fs::read_to_string(self.path("output")).unwrap_or_default()
    }

    /// The setting with which this member founds the set, or joins it.
    fn way_in(&self, id: usize) -> (&'static str, String) {
        let is_founder = self.list.contains(&self.entry(id));
        if is_founder { ("members", self.list.clone()) } else { ("address", self.address(id)) }
    }

    pub(crate) fn start(&mut self, id: usize) {
        let path = |name| self.path(name).display().to_string();
        let own = [("directory", path(self.data)), ("id", id.to_string()), ("secret_file", path("secret"))];
        let shared = SETTINGS.iter().chain(&self.settings).map(|(name, value)| (*name, (*value).to_owned()));
        let settings = Settings::named(own.into_iter().chain([self.way_in(id)]).chain(shared)).unwrap();
        let is_unlucky = self.unlucky == Some(id);
        let create = move || Text { is_unlucky, ..Text::default() };
        self.members[id - 1] = Some(self.runtime.block_on(Replicated::start(settings, create)).unwrap());
    }

    /// Only the witness 3 has probes.
    pub(crate) fn start_witness(&mut self, id: usize) {
        let (name, value) = self.way_in(id);
        let mut command = self.command(&format!("witness {} --id {id} --{name} {value}", self.data));
        for (name, value) in SETTINGS {
            command.arg(format!("--set={name}={value}"));
        }
        if id == 3 {
            command.args(["--probes", &self.probes()]);
        }
        let output = File::options().create(true).append(true).open(self.path("output")).unwrap();
        self.witnesses[id - 1] = Some(command.stderr(output).spawn().unwrap());
    }

    pub(crate) fn process(&self, id: usize) -> u32 {
        self.witnesses[id - 1].as_ref().unwrap().id()
    }

    pub(crate) fn until_ended(&mut self, id: usize) -> ExitStatus {
        let child = self.witnesses[id - 1].as_mut().unwrap();
        until_ok(|| child.try_wait().unwrap().ok_or("the witness runs"))
    }

    pub(crate) fn stop(&mut self, id: usize) {
        if let Some(member) = self.members[id - 1].take() {
            member.replica().unload();
        }
        if let Some(mut child) = self.witnesses[id - 1].take() {
            child.kill().and_then(|()| child.wait()).unwrap();
        }
    }

    pub(crate) fn stop_all(&mut self) {
        (1..=5).for_each(|id| self.stop(id));
    }

    pub(crate) fn member(&self, id: usize) -> &Replicated<Text> {
        self.members[id - 1].as_ref().unwrap()
    }

    pub(crate) fn write(&self, id: usize, command: &str) {
        let command = command.to_owned();
        self.runtime.block_on(self.member(id).write_anywhere(&command, Duration::from_secs(60))).unwrap();
    }

    pub(crate) fn write_many(&self, id: usize, commands: &[String]) {
        self.runtime.block_on(self.member(id).write_many(commands)).unwrap();
    }

    pub(crate) fn text(&self, id: usize) -> String {
        let read = self.member(id).read(|text| text.bytes.clone());
        String::from_utf8(self.runtime.block_on(read).unwrap()).unwrap()
    }

    pub(crate) fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(RSL);
        command.args(arguments.split(' ')).current_dir(&self.base).env("RSL_SECRET_FILE", "secret");
        command
    }

    /// Runs the tool. Returns all that it prints.
    pub(crate) fn rsl(&self, arguments: &str) -> Result<String, String> {
        let done = self.command(arguments).output().unwrap();
        let text = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
        if done.status.success() { Ok(text) } else { Err(text) }
    }

    /// Runs a command for a running set, at the member `id`.
    pub(crate) fn at(&self, id: usize, command: &str, arguments: &str) -> Result<Value, String> {
        let line = format!("{command} {} --json --timeout 60s {arguments}", self.learn_address(id));
        self.rsl(line.trim_end()).map(|text| serde_json::from_str(&text).unwrap())
    }

    /// Waits until member `id` lists a primary, and `count` members that are ready by their own word.
    pub(crate) fn until_ready(&self, id: usize, count: usize) -> Value {
        until_ok(|| {
            let list = self.at(id, "member list", "")?;
            let is_ready = |member: &&Value| member["state"] == "primary" || member["state"] == "secondary";
            let ready = list["members"].as_array().unwrap().iter().filter(is_ready).count();
            if ready == count && list["primary"].is_string() { Ok(list) } else { Err(list.to_string()) }
        })
    }
}
