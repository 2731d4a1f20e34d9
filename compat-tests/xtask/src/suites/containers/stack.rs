//! A Compose project of one of the example's files, with a name, a secret and a closed network of its own.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use compat_support::native;
use tempfile::TempDir;

use super::http::{self, Answer};
use super::image::Image;
use super::{docker, output_of};

pub(super) type Member = u8;

const CLIENT_PORT: u16 = 8000;
const PROBE_PORT: u16 = 9464;
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// The command of Compose, which is a plug-in or a program. The error says why the check cannot run.
pub(super) fn find_compose() -> Result<&'static [&'static str]> {
    ensure!(cfg!(target_os = "linux"), "it needs Linux");
    docker(&["info"]).ok().context("no Docker Engine answers")?;
    let works = |words: &&[&str]| output_of(Command::new(words[0]).args(&words[1..]).arg("version")).is_ok();
    let commands: [&[&str]; 2] = [&["docker", "compose"], &["docker-compose"]];
    commands.into_iter().find(works).context("Docker Compose is not installed")
}

/// Its containers, volumes and network end with it.
pub(super) struct Stack {
    compose: &'static [&'static str],
    name: String,
    directory: TempDir,
    addresses: Mutex<BTreeMap<Member, IpAddr>>,
}

impl Stack {
    /// `file` is the text of a Compose file, and `members` are all its services.
    pub(super) fn new(
        compose: &'static [&'static str],
        image: &Image,
        file: &str,
        members: &[Member],
    ) -> Result<Stack> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("rsl-check-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let stack = Stack { compose, name, directory: tempfile::tempdir()?, addresses: Mutex::default() };
        let directory = stack.directory.path();
        let make_secret = file.lines().find_map(|line| line.strip_prefix("#   mkdir "));
        let make_secret = format!("mkdir {}", make_secret.context("the file makes no secret")?);
        native::run(Command::new("sh").args(["-c", &make_secret]).current_dir(directory))?;
        fs::write(directory.join("compose.yaml"), file)?;

        // Nothing leaves the network, not even a question for the name of a stopped member. Such a network
        // publishes no ports, so the clients use the containers' addresses.
        let service = |id| format!("  store-{id}: {{image: '{}', dns: [127.0.0.1]}}\n", image.tag);
        let services: String = members.iter().map(service).collect();
        let closed = format!("networks: {{default: {{internal: true}}}}\nservices:\n{services}");
        fs::write(directory.join("closed.yaml"), closed)?;
        Ok(stack)
    }

    pub(super) fn network(&self) -> String {
        format!("{}_default", self.name)
    }

    pub(super) fn volume(&self, member: Member) -> String {
        format!("{}_data-{member}", self.name)
    }

    pub(super) fn container(&self, member: Member) -> Result<String> {
        let project = format!("--filter=label=com.docker.compose.project={}", self.name);
        let service = format!("--filter=label=com.docker.compose.service=store-{member}");
        let not_beside = "--filter=label=com.docker.compose.oneoff=False";
        docker(&["ps", "--all", "--quiet", &project, &service, not_beside])
    }

    fn compose_command(&self) -> Command {
        let mut command = Command::new(self.compose[0]);
        command.args(&self.compose[1..]).args(["--project-name", &self.name]);
        command.args(["--file", "compose.yaml", "--file", "closed.yaml"]).current_dir(&self.directory);
        command
    }

    /// The arguments are separated by spaces.
    pub(super) fn compose(&self, arguments: &str) -> Result<String> {
        output_of(self.compose_command().args(arguments.split(' ')))
    }

    /// Runs `rsl` in a further container, which has the member's volume and the directory `private`.
    pub(super) fn rsl_beside(&self, member: Member, arguments: &str) -> Result<String> {
        output_of(&mut self.rsl_command(member, arguments))
    }

    pub(super) fn private_directory(&self) -> PathBuf {
        self.directory.path().join("private")
    }

    /// The command that [`rsl_beside`](Self::rsl_beside) runs.
    pub(super) fn rsl_command(&self, member: Member, arguments: &str) -> Command {
        let mut command = self.compose_command();
        let private = format!("{}:/private", self.private_directory().display());
        command.args(["run", "-T", "--rm", "--user", "0", "--volume", &private, "--entrypoint", "rsl"]);
        command.arg(format!("store-{member}")).args(arguments.split(' '));
        command
    }

    pub(super) fn start(&self, members: &[Member]) -> Result<()> {
        let services: Vec<String> = members.iter().map(|member| format!("store-{member}")).collect();
        self.compose(&format!("up -d {}", services.join(" ")))?;
        members.iter().try_for_each(|member| self.find_address(*member))
    }

    /// A container gets its address anew each time that it joins the network.
    pub(super) fn find_address(&self, member: Member) -> Result<()> {
        let format = "--format={{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        let address = docker(&["inspect", format, &self.container(member)?])?;
        let address = address.parse().with_context(|| format!("member {member} has no address"))?;
        self.addresses.lock().expect("nothing panics under this lock").insert(member, address);
        Ok(())
    }

    pub(super) fn log(&self, member: Member) -> Result<String> {
        self.compose(&format!("logs --no-color store-{member}"))
    }

    pub(super) fn print_logs(&self) {
        println!("{}", self.compose("logs --no-color --tail=40").unwrap_or_else(|error| error.to_string()));
    }

    pub(super) fn probe(&self, member: Member, path: &str) -> Answer {
        http::get((self.address(member), PROBE_PORT).into(), path, TIMEOUT)
    }

    pub(super) fn get(&self, member: Member, path: &str) -> Answer {
        http::get((self.address(member), CLIENT_PORT).into(), path, TIMEOUT)
    }

    /// Like [`get`](Self::get) for a key, when the member must answer.
    pub(super) fn get_patiently(&self, member: Member, key: &str) -> Answer {
        http::get((self.address(member), CLIENT_PORT).into(), &format!("keys/{key}"), super::PATIENCE)
    }

    pub(super) fn put(&self, member: Member, key: &str, value: &str, timeout: Duration) -> Answer {
        http::put((self.address(member), CLIENT_PORT).into(), &format!("keys/{key}"), value, timeout, TIMEOUT)
    }

    pub(super) fn address(&self, member: Member) -> IpAddr {
        self.addresses.lock().expect("nothing panics under this lock")[&member]
    }
}

impl Drop for Stack {
    fn drop(&mut self) {
        if let Err(error) = self.compose("down --volumes --timeout 0") {
            println!("{error:#}");
        }
    }
}
