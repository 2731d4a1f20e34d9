//! Follows the guide of each language. The programs, the commands and the answers come from its page.
//!
//! The three machines are three directories and three addresses on loopback.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use compat_support::managed::Sdk;
use compat_support::native::{self, Build, Language};
use compat_support::ports::{PortLease, lease};
use compat_support::sample::Sample;
use serde_json::Value;

use super::Program;
use crate::base::prerequisites::with_dotnet;
use crate::base::roll;
use crate::base::sources::root;
use crate::base::steps::{Outcome, Steps};

const PATIENCE: Duration = Duration::from_secs(60);

/// A step for each guide.
pub(crate) fn add_steps(steps: &mut Steps) {
    steps.run("guide: Rust", || follow("RUST", "rust", build_rust));
    steps.run("guide: C++", || follow("CPP", "cpp", build_cpp));
    with_dotnet(steps, "guide: C#", |sdk| follow_csharp(sdk, Ok));
}

/// Follows the C# guide with the programs that `convert` makes of those for this system.
pub(crate) fn follow_csharp(sdk: &Sdk, convert: impl Fn(Program) -> Result<Program>) -> Result<Outcome> {
    follow("CSHARP", "csharp", |name, sources| convert(build_csharp(sdk, name, sources)?))
}

/// The blocks of a text that have this language.
fn blocks<'a>(text: &'a str, language: &str) -> Vec<&'a str> {
    let fenced = text.split("```").skip(1).step_by(2);
    fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// The first line of shell that has these words, without its comment.
fn command_in<'a>(text: &'a str, words: &str) -> Result<&'a str> {
    let mut lines = blocks(text, "sh").into_iter().flat_map(str::lines);
    let line = lines.find(|line| line.contains(words)).with_context(|| format!("no {words:?}"))?;
    Ok(line.split(" #").next().unwrap_or(line).trim())
}

struct Page(String);

impl Page {
    fn section(&self, heading: &str) -> Result<&str> {
        let mut sections = self.0.split("\n## ");
        sections.find(|text| text.lines().next() == Some(heading)).with_context(|| format!("no {heading:?}"))
    }

    fn command(&self, words: &str) -> Result<&str> {
        command_in(&self.0, words)
    }

    /// The requests of a section, with their answers.
    fn requests(&self, heading: &str) -> Result<Vec<(&str, &str)>> {
        let lines = blocks(self.section(heading)?, "text").into_iter().flat_map(str::lines);
        let pairs = lines.map(|line| line.split_once(" # ").with_context(|| format!("no answer: {line}")));
        let requests: Vec<_> = pairs.collect::<Result<_>>()?;
        ensure!(!requests.is_empty(), "{heading:?} has no request");
        Ok(requests)
    }
}

/// The state, and the program or the test that uses it.
#[derive(Clone)]
struct Sources {
    state: String,
    main: String,
    is_test: bool,
}

impl Sources {
    /// Applies a diff whose hunks have no line numbers, and must each fit one place.
    fn with(mut self, diff: &str) -> Result<Sources> {
        for hunk in diff.split("@@\n") {
            let side = |other: char| -> String {
                hunk.split_inclusive('\n').filter(|line| !line.starts_with(other)).map(|l| &l[1..]).collect()
            };
            let (old, new) = (side('+'), side('-'));
            let places = self.state.matches(&old).count() + self.main.matches(&old).count();
            ensure!(places == 1, "this hunk fits {places} places:\n{hunk}");
            self.state = self.state.replace(&old, &new);
            self.main = self.main.replace(&old, &new);
        }
        Ok(self)
    }
}

/// Writes the files of a project. A file that is unchanged keeps its time, so that nothing is built again.
fn write_project(name: &str, files: &[(&str, &str)]) -> Result<PathBuf> {
    let directory = native::target().join("guides").join(name);
    fs::create_dir_all(&directory)?;
    for (file, text) in files {
        if fs::read_to_string(directory.join(file)).ok().as_deref() != Some(text) {
            fs::write(directory.join(file), text)?;
        }
    }
    Ok(directory)
}

/// A project of its own would compile the library once more, so rustc gets the crates of the workspace.
fn build_rust(name: &str, sources: &Sources) -> Result<Program> {
    let directory = write_project(name, &[("main.rs", &format!("{}{}", sources.state, sources.main))])?;
    let mut cargo = native::cargo();
    let built = cargo.args(["build", "--message-format=json"]).args(native::AS_FOR_TESTS).output()?;
    ensure!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    let messages: Vec<Value> =
        serde_json::Deserializer::from_slice(&built.stdout).into_iter().collect::<Result<_, _>>()?;

    let program = directory.join("leases");
    let mut rustc = Command::new("rustc");
    rustc.current_dir(root()).arg("--edition=2024");
    rustc.arg(directory.join("main.rs")).arg("-o").arg(&program);
    rustc.arg(if sources.is_test { "--test" } else { "-Dwarnings" });
    for message in &messages {
        let name = message["target"]["name"].as_str().unwrap_or_default();
        let is_used = ["rsl_core", "tokio", "serde", "serde_json"].contains(&name);
        // Cargo builds each crate in a directory of its own.
        for file in message["filenames"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            rustc.arg("-L").arg(Path::new(file).parent().context("a file in a directory")?);
            rustc.args(is_used.then(|| format!("--extern={name}={file}")));
        }
    }
    native::run(&mut rustc).map(|()| Program::native("Rust", program))
}

fn build_cpp(name: &str, sources: &Sources) -> Result<Program> {
    let directory = write_project(name, &[("leases.h", &sources.state), ("main.cc", &sources.main)])?;
    let (build, program) = (Build::new(Language::Cpp(17)), directory.join("leases"));
    build.program(&[directory.join("main.cc")], &native::library(false)?, &program)?;
    Ok(Program::native("C++", program))
}

/// The project is that of `dotnet new web`, with the sources of the package.
fn build_csharp(sdk: &Sdk, name: &str, sources: &Sources) -> Result<Program> {
    let library = root().join("csharp-bindings/Replicated/Library");
    let project = fs::read_to_string(library.join("../OnDisk/OnDisk.csproj"))?;
    let project = project.replace("../Library", &library.to_string_lossy());
    let files = [
        (&format!("{name}.csproj")[..], &project[..]),
        ("Leases.cs", &sources.state),
        ("Program.cs", &sources.main),
    ];
    Program::csharp_in(&write_project(name, &files)?, name, sdk, &native::library(false)?)
}

fn follow(name: &str, language: &str, build: impl Fn(&str, &Sources) -> Result<Program>) -> Result<Outcome> {
    native::build_workspace()?;
    let page = Page(fs::read_to_string(root().join(format!("docs/{name}.md")))?);
    let code = |heading| Ok::<_, anyhow::Error>(blocks(page.section(heading)?, language).concat());
    let (state, test) = (code("The state")?, code("Test it")?);
    let main = code("Write and read")? + &code("Watch")? + &code("Run three members")?;
    let all = blocks(&page.0, language).concat();
    ensure!(all == format!("{state}{main}{test}"), "some code is in a section that is not compiled");

    let test = Sources { state: state.clone(), main: test, is_test: true };
    native::run(&mut build(&format!("{language}-test"), &test)?.command())?;
    let first = Sources { state, main, is_test: false };
    let second = first.clone().with(&blocks(&page.0, "diff").concat())?;
    let (first, second) =
        (build(&format!("{language}-1"), &first)?, build(&format!("{language}-2"), &second)?);

    let mut set = Set::new(&page, language == "csharp")?;
    set.begin(&first)?;
    set.back_up_and_restore(&first)?;
    set.upgrade(&second)?;
    Ok(Outcome::check(true))
}

/// Repeats an attempt until it succeeds, as the reader does who waits for something.
fn until(mut attempt: impl FnMut() -> Result<()>) -> Result<()> {
    let end = Instant::now() + PATIENCE;
    loop {
        match attempt() {
            Err(_) if Instant::now() < end => std::thread::sleep(Duration::from_millis(100)),
            result => return result,
        }
    }
}

struct Set<'a> {
    page: &'a Page,
    /// Whether the requests go over HTTP, and not to the standard input.
    is_web: bool,
    running: [Option<Sample>; 3],
    /// Those of the members, and then those of their web servers.
    ports: Vec<PortLease>,
    home: tempfile::TempDir,
}

impl<'a> Set<'a> {
    fn new(page: &'a Page, is_web: bool) -> Result<Set<'a>> {
        Ok(Set { page, is_web, running: [None, None, None], ports: lease(6)?, home: tempfile::tempdir()? })
    }

    fn members(&self) -> String {
        [1, 2, 3].map(|id| format!("{id}@127.0.0.1:{}", self.ports[id - 1].first())).join(",")
    }

    fn web_address(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[id + 2].first())
    }

    fn machine(&self, id: usize) -> PathBuf {
        self.home.path().join(id.to_string())
    }

    /// A line of the page, as it is typed on the machine of this member.
    fn shell(&self, id: usize, line: &str) -> Result<Command> {
        let line = line.replace("data/1", &format!("data/{id}")).replace("--id 1", &format!("--id {id}"));
        let line = (1..=3).fold(line, |line, id| {
            line.replace(&format!("127.0.0.1:800{id}/"), &format!("{}/", self.web_address(id)))
        });
        let tool = native::rsl()?;
        let path = format!("{}:{}", tool.parent().unwrap_or(Path::new("")).display(), std::env::var("PATH")?);
        let mut shell = Command::new("sh");
        shell.args(["-ec", &line]).current_dir(self.machine(id)).env("PATH", path).env("no_proxy", "*");
        shell.env("MEMBERS", self.members()).env("RSL_SECRET_FILE", self.machine(1).join("secret"));
        Ok(shell)
    }

    fn run(&self, id: usize, line: &str) -> Result<String> {
        let output: Output = self.shell(id, line)?.output()?;
        ensure!(output.status.success(), "{line}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Kills the member if it runs, and starts it.
    fn start(&mut self, id: usize, program: &Program) -> Result<()> {
        self.running[id - 1] = None;
        let mut command = program.command();
        command.current_dir(self.machine(id));
        command.env("RSL_SECRET_FILE", self.machine(1).join("secret"));
        if self.is_web {
            command.args(["--urls", &format!("http://{}", self.web_address(id))]);
            command.args([format!("--Rsl:Id={id}"), format!("--Rsl:Members={}", self.members())]);
        } else {
            command.args([id.to_string(), self.members()]);
        }
        self.running[id - 1] = Some(Sample::start(&mut command)?);
        Ok(())
    }

    fn wait_until_ready(&self) -> Result<()> {
        until(|| self.run(1, "rsl monitor $MEMBERS --ready-for-swap --interval 200ms").map(drop))?;
        for id in (1..=3).filter(|_| self.is_web) {
            until(|| self.run(1, &format!("curl --fail {}/readyz", self.web_address(id))).map(drop))?;
        }
        Ok(())
    }

    fn wait_for_version(&self, version: u32) -> Result<()> {
        until(|| {
            let list = self.run(1, "rsl member list $MEMBERS")?;
            ensure!(list.contains(&format!("the set has service version {version}")), "{list}");
            Ok(())
        })
    }

    /// A request over HTTP names its member itself.
    fn ask(&mut self, id: usize, request: &str) -> Result<String> {
        if self.is_web {
            return self.run(id, request);
        }
        let member = self.running[id - 1].as_mut().context("it does not run")?;
        member.say(request.trim())?;
        let answer = member.line(PATIENCE, |line| !line.starts_with("watch: "));
        answer.with_context(|| format!("no answer to {request}"))
    }

    fn check(&mut self, id: usize, (request, expected): (&str, &str)) -> Result<()> {
        let answer = self.ask(id, request)?;
        ensure!(answer.trim() == expected, "{request}: {answer}");
        Ok(())
    }

    /// Members 1 and 2 take the requests in turn, and member 3 watches.
    fn begin(&mut self, program: &Program) -> Result<()> {
        (1..=3).try_for_each(|id| fs::create_dir(self.machine(id)))?;
        self.run(1, self.page.command("openssl rand")?)?;
        let init = |heading| command_in(self.page.section(heading)?, "rsl init");
        // No member uses the directories of the line for one machine.
        native::run(self.shell(1, init("Run three members")?)?.current_dir(&self.home))?;
        let on_own_machine = init("Three machines")?;
        for id in 1..=3 {
            self.run(id, on_own_machine)?;
            self.start(id, program)?;
        }
        self.wait_until_ready()?;
        let mut curl = self.shell(3, "exec curl -sN 127.0.0.1:8003/watch")?;
        let mut watcher = self.is_web.then(|| Sample::start(&mut curl)).transpose()?;
        let mut sees = |set: &mut Set<'_>, what: &str, wanted: fn(&str) -> bool| {
            let output = watcher.as_mut().or(set.running[2].as_mut()).context("no watcher")?;
            let line = output.line(PATIENCE, |line| line.contains("watch:") && wanted(line));
            line.with_context(|| format!("the watcher does not see {what}"))
        };
        sees(self, "the state", |_| true)?;
        for (turn, request) in self.page.requests("Run three members")?.into_iter().enumerate() {
            self.check(1 + turn % 2, request)?;
        }
        sees(self, "the short lease", |line| line.contains("bell"))?;
        sees(self, "its end", |line| line.contains("door=ann") && !line.contains("bell")).map(drop)
    }

    fn back_up_and_restore(&mut self, program: &Program) -> Result<()> {
        self.run(1, &format!("{} --once; rsl verify archive", self.page.command("rsl archive")?))?;
        self.run(1, self.page.command("rsl backup")?)?;
        self.run(1, "cp monday.backup ../2; cp monday.backup ../3")?;
        self.running = [None, None, None];
        for id in 1..=3 {
            self.run(id, &format!("mv data old; {}", self.page.command("rsl restore")?))?;
            self.start(id, program)?;
        }
        self.wait_until_ready()?;
        let requests = self.page.requests("Run three members")?;
        self.check(1, requests.into_iter().find(|(_, answer)| answer.contains('=')).context("no read")?)
    }

    fn upgrade(&mut self, program: &Program) -> Result<()> {
        let release = self.page.requests("Upgrade")?[0];
        self.wait_for_version(1)?;
        self.run(1, self.page.command("rsl checkpoint")?)?;
        let line = self
            .page
            .command("rsl roll")?
            .replace("ssh $MEMBER_HOST ./deploy.sh", "echo $MEMBER_ID >>orders");
        ensure!(!line.contains("ssh"), "{line} would leave this machine");
        let mut command = self.shell(1, &format!("{line} --lock lock --settle 0 --timeout 2m"))?;
        let orders = self.machine(1).join("orders");
        roll::serve(|| native::run(&mut command).map(drop), &orders, |id| self.start(id.into(), program))?;
        self.wait_until_ready()?;
        let refusal = self.ask(1, release.0)?;
        let is_held = refusal.contains("needs version 2") && refusal.contains("finish-upgrade");
        ensure!(is_held, "while the version is held: {refusal}");
        self.run(1, self.page.command("rsl finish-upgrade")?)?;
        self.wait_for_version(2)?;
        self.check(1, release)
    }
}
