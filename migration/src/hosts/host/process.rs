//! One host process: start, readiness, exit codes, restart, kill.

use std::fs::{File, OpenOptions};
use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::template::Values;
use super::{Control, HostError, Member, Template};
use crate::hosts::exec_log::cut_torn_line;

/// Everything a host is started with. A restart uses the same settings.
#[derive(Clone, Debug)]
pub struct HostSettings {
    /// The replica itself; its id is the `{id}` of the template.
    pub member: Member,
    /// Its working directory.
    pub dir: PathBuf,
    /// Protocol version, 1 to 6.
    pub version: u16,
    /// The member set.
    pub members: Vec<Member>,
    /// Port of the control connection.
    pub control_port: u16,
    /// Where event lines, the exec log and the output of the process go; must exist.
    pub log_dir: PathBuf,
    /// Extra arguments, appended after the template's. An [old host](Template::of_old_host) gets only some.
    pub extra: Vec<String>,
}

impl HostSettings {
    /// The file with one line per executed request.
    pub fn exec_log(&self) -> PathBuf {
        self.log_dir.join(format!("{}.exec.txt", self.member.id))
    }

    /// The file with one line per callback.
    pub fn events(&self) -> PathBuf {
        self.log_dir.join(format!("{}.events.txt", self.member.id))
    }

    /// The file with the process's standard output and standard error, across all restarts.
    pub fn output(&self) -> PathBuf {
        self.log_dir.join(format!("{}.output.txt", self.member.id))
    }
}

/// What [`Host::watch`] found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watch {
    /// The process is running.
    Running,
    /// The process exited with code 0, which requests a restart, and was restarted.
    Restarted,
    /// The driver killed or stopped the process and has not restarted it.
    Stopped,
}

/// A host process. Dropping it kills the process.
#[derive(Debug)]
pub struct Host {
    template: Template,
    settings: HostSettings,
    running: Option<Running>,
}

#[derive(Debug)]
struct Running {
    child: Child,
    output: Arc<Output>,
}

/// What the process printed so far.
#[derive(Debug, Default)]
struct Output {
    state: Mutex<OutputState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct OutputState {
    /// The last lines of standard output.
    lines: Vec<String>,
    /// The last lines of standard error.
    errors: Vec<String>,
    /// The process has printed `READY`.
    ready: bool,
    /// Both streams are closed.
    ended: bool,
}

/// The number of lines of each stream that are kept for error messages.
const KEPT_LINES: usize = 100;
/// How long the last lines of a process that has ended are waited for. A child of the host may keep the pipes
/// open.
const LAST_LINES_TIMEOUT: Duration = Duration::from_millis(200);

impl Host {
    /// Starts the process. Use [`wait_ready`](Self::wait_ready) to wait until it is ready.
    pub fn start(template: &Template, settings: HostSettings) -> Result<Self, HostError> {
        let mut host = Self::stopped(template, settings);
        host.launch()?;
        Ok(host)
    }

    /// Creates a host without starting it. [`restart`](Self::restart) starts it.
    pub(super) fn stopped(template: &Template, settings: HostSettings) -> Self {
        Self { template: template.clone(), settings, running: None }
    }

    /// The settings it was started with.
    pub fn settings(&self) -> &HostSettings {
        &self.settings
    }

    /// Changes the program that runs from the next start.
    pub(super) fn set_template(&mut self, template: &Template) {
        self.template = template.clone();
    }

    /// The settings of its next start.
    pub(super) fn settings_mut(&mut self) -> &mut HostSettings {
        &mut self.settings
    }

    /// The replica's id.
    pub fn id(&self) -> &str {
        &self.settings.member.id
    }

    /// The process id, while it runs.
    pub fn pid(&self) -> Option<u32> {
        self.running.as_ref().map(|running| running.child.id())
    }

    /// Starts the process again with the same arguments, after [`kill`](Self::kill) or an exit.
    pub fn restart(&mut self) -> Result<(), HostError> {
        self.kill();
        self.launch()
    }

    fn launch(&mut self) -> Result<(), HostError> {
        let output_path = self.settings.output();
        let log = open_append(&output_path)?;
        let log_of_errors = log.try_clone().map_err(|source| file_error(&output_path, source))?;
        let members = Member::list(&self.settings.members);
        let self_member = self.settings.member.to_string();
        let events = self.settings.events();
        let execlog = self.settings.exec_log();
        // A host that was stopped may have left a torn line, and the old host would append to it.
        for path in [&events, &execlog] {
            cut_torn_line(path).map_err(|source| file_error(path, source))?;
        }
        let arguments = self.template.arguments(&Values {
            id: &self.settings.member.id,
            dir: &self.settings.dir,
            version: self.settings.version,
            members: &members,
            self_member: &self_member,
            control: self.settings.control_port,
            events: &events,
            execlog: &execlog,
        });

        let mut command = Command::new(self.template.program());
        command.args(arguments).args(self.template.dialect.select(&self.settings.extra));
        command.envs(self.template.environment.iter().map(|(name, value)| (name, value)));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(|source| HostError::Start {
            id: self.id().to_owned(),
            program: self.template.program().to_string_lossy().into_owned(),
            source,
        })?;

        let output = Arc::new(Output::default());
        if let (Some(stdout), Some(stderr)) = (child.stdout.take(), child.stderr.take()) {
            output.collect_in_background(stdout, log, stderr, log_of_errors);
        }
        self.running = Some(Running { child, output });
        Ok(())
    }

    /// Waits until the host has printed `READY`.
    pub fn wait_ready(&mut self, timeout: Duration) -> Result<(), HostError> {
        let deadline = Instant::now() + timeout;
        let Some(running) = &mut self.running else { return Err(self.not_ready(timeout, String::new())) };
        let mut state = running.output.state.lock();
        while !state.ready && !state.ended {
            if running.output.changed.wait_until(&mut state, deadline).timed_out() {
                let output = state.text();
                drop(state);
                return Err(self.not_ready(timeout, output));
            }
        }
        let ready = state.ready;
        let output = state.text();
        drop(state);
        if ready {
            return Ok(());
        }

        // The process has closed its output without printing `READY`.
        let id = self.settings.member.id.clone();
        match running.child.wait() {
            Ok(status) => Err(HostError::Ended { id, status, output }),
            Err(source) => Err(HostError::Control { id, source }),
        }
    }

    fn not_ready(&self, timeout: Duration, output: String) -> HostError {
        HostError::NotReady { id: self.id().to_owned(), seconds: timeout.as_secs(), output }
    }

    /// Opens a control connection.
    pub fn control(&self, timeout: Duration) -> Result<Control, HostError> {
        Control::connect(self.id(), self.settings.control_port, timeout)
    }

    /// Supervises the process as a service manager would: restarts it after exit code 0, and treats
    /// any other exit as an error.
    pub fn watch(&mut self) -> Result<Watch, HostError> {
        match self.exit_status() {
            None if self.running.is_some() => Ok(Watch::Running),
            None => Ok(Watch::Stopped),
            Some(status) if status.success() => {
                self.restart()?;
                Ok(Watch::Restarted)
            }
            Some(status) => {
                if let Some(running) = &self.running {
                    running.output.wait_for_end();
                }
                let output = self.last_output();
                self.kill();
                Err(HostError::Ended { id: self.id().to_owned(), status, output })
            }
        }
    }

    /// The exit status, or `None` if the process is running, was killed or was never started.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.running.as_mut()?.child.try_wait().ok().flatten()
    }

    /// Waits for the process to exit on its own.
    pub fn wait_exit(&mut self, timeout: Duration) -> Option<ExitStatus> {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(status) = self.exit_status() {
                return Some(status);
            }
            if Instant::now() >= deadline || self.running.is_none() {
                return None;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// The last lines the process printed on standard output and on standard error.
    pub fn last_output(&self) -> String {
        self.running.as_ref().map(|running| running.output.state.lock().text()).unwrap_or_default()
    }

    /// Kills the process at once (SIGKILL; TerminateProcess on Windows) and waits until it is gone.
    pub fn kill(&mut self) {
        if let Some(mut running) = self.running.take() {
            // Fails only for a process that has ended already.
            let _ = running.child.kill();
            let _ = running.child.wait();
            running.output.wait_for_end();
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Output {
    /// Starts a thread for each stream of the process, which keeps its last lines and copies it to its log.
    fn collect_in_background(
        self: &Arc<Self>,
        stdout: ChildStdout,
        stdout_log: File,
        stderr: ChildStderr,
        stderr_log: File,
    ) {
        let output = Arc::clone(self);
        let stderr_thread = std::thread::spawn(move || {
            copy_lines(stderr, stderr_log, |line| keep_recent(&mut output.state.lock().errors, line));
        });
        let output = Arc::clone(self);
        std::thread::spawn(move || {
            copy_lines(stdout, stdout_log, |line| output.add_stdout_line(line));
            // Report the end only once the log has both streams. The copying thread does not panic.
            let _ = stderr_thread.join();
            output.end();
        });
    }

    fn add_stdout_line(&self, line: String) {
        let mut state = self.state.lock();
        state.ready |= line == "READY";
        keep_recent(&mut state.lines, line);
        self.changed.notify_all();
    }

    /// Waits briefly until the last lines are here and in the log.
    fn wait_for_end(&self) {
        let deadline = Instant::now() + LAST_LINES_TIMEOUT;
        let mut state = self.state.lock();
        while !state.ended {
            if self.changed.wait_until(&mut state, deadline).timed_out() {
                return;
            }
        }
    }

    fn end(&self) {
        self.state.lock().ended = true;
        self.changed.notify_all();
    }
}

impl OutputState {
    /// Both streams in one line.
    fn text(&self) -> String {
        let lines = if self.lines.is_empty() { "none".to_owned() } else { self.lines.join(" | ") };
        if self.errors.is_empty() {
            lines
        } else {
            format!("{lines}; on standard error: {}", self.errors.join(" | "))
        }
    }
}

fn keep_recent(lines: &mut Vec<String>, line: String) {
    if lines.len() == KEPT_LINES {
        lines.remove(0);
    }
    lines.push(line);
}

/// Copies a stream of the process to the log until it closes. Writes whole lines, so that the two
/// streams do not interleave within a line.
fn copy_lines(stream: impl Read, mut log: File, mut on_line: impl FnMut(String)) {
    for line in BufReader::new(stream).split(b'\n') {
        let Ok(line) = line else { break };
        // The log is only for debugging, so a failed write does not stop the run.
        let _ = log.write_all(&[&line, b"\n".as_slice()].concat());
        on_line(String::from_utf8_lossy(&line).trim_end().to_owned());
    }
}

fn open_append(path: &Path) -> Result<File, HostError> {
    OpenOptions::new().create(true).append(true).open(path).map_err(|source| file_error(path, source))
}

fn file_error(path: &Path, source: std::io::Error) -> HostError {
    HostError::File { path: path.display().to_string(), source }
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// A host that is a shell script; the placeholders are its arguments.
    fn host(script: &str) -> (tempfile::TempDir, Host) {
        let dir = tempfile::tempdir().unwrap();
        let text = format!("sh -c '{script}' {{id}} {{dir}} {{version}} {{members}} {{control}} {{execlog}}");
        let settings = HostSettings {
            member: Member::on_loopback("a", 1),
            dir: dir.path().to_owned(),
            version: 3,
            members: vec![Member::on_loopback("a", 1)],
            control_port: 9,
            log_dir: dir.path().to_owned(),
            extra: vec!["--extra".to_owned()],
        };
        let host = Host::start(&Template::parse(&text).unwrap(), settings).unwrap();
        (dir, host)
    }

    /// Waits until the log contains `words` and returns its text. The copying threads may lag.
    fn printed(host: &Host, words: &str) -> String {
        let deadline = Instant::now() + LONG;
        loop {
            let text = std::fs::read_to_string(host.settings().output()).unwrap();
            if text.contains(words) || Instant::now() >= deadline {
                return text;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    #[test]
    fn a_ready_host_runs_until_killed_and_its_output_is_kept() {
        let (_dir, mut host) = host("echo id $0 v $2 $3 $6; echo warn >&2; echo READY; exec sleep 100");
        host.wait_ready(LONG).unwrap();
        assert_eq!(host.watch().unwrap(), Watch::Running);
        let pid = host.pid().unwrap();
        host.kill();
        assert_eq!(host.watch().unwrap(), Watch::Stopped);
        assert!(!Path::new(&format!("/proc/{pid}/exe")).exists(), "still alive");
        let printed = printed(&host, "warn\n");
        assert!(printed.contains("id a v 3 a@127.0.0.1:1:2 --extra\n"), "{printed}");
        assert!(printed.contains("READY\n") && printed.contains("warn\n"), "{printed}");
    }

    #[test]
    fn the_two_streams_of_a_host_do_not_mix_within_a_line() {
        // The script finishes its stderr line only after its stdout line is in the log.
        let (_dir, mut host) = host(
            "printf \"rsl replica\" >&2; echo INIT FAILED; until grep -q INIT $1/a.output.txt; do sleep 0.01; done; \
             echo \": why\" >&2; exit 5",
        );
        assert_eq!(host.wait_exit(LONG).unwrap().code(), Some(5));
        host.kill();
        let printed = printed(&host, "why\n");
        assert_eq!(printed, "INIT FAILED\nrsl replica: why\n");
    }

    #[test]
    fn exit_code_0_asks_for_a_restart_and_any_other_is_an_error() {
        let script = "echo READY; if [ -e $1/second ]; then sleep 0.1; exit 7; fi; touch $1/second";
        let (_dir, mut host) = host(script);
        host.wait_ready(LONG).unwrap();
        assert!(host.wait_exit(LONG).unwrap().success());
        assert_eq!(host.watch().unwrap(), Watch::Restarted);
        host.wait_ready(LONG).unwrap();
        assert_eq!(host.wait_exit(LONG).unwrap().code(), Some(7));
        let error = host.watch().unwrap_err().to_string();
        assert!(error.contains("exit status: 7") && error.contains("READY"), "{error}");
    }

    #[test]
    fn the_standard_error_of_a_host_that_fails_is_shown() {
        let (_dir, mut refusing) = host("echo unknown option >&2; echo READY >&2; exit 2");
        let error = refusing.wait_ready(LONG).unwrap_err().to_string();
        assert!(error.contains("standard error: unknown option"), "{error}");
        let (_dir, mut dying) = host("echo READY; echo out of memory >&2; exit 7");
        dying.wait_exit(LONG).unwrap();
        printed(&dying, "out of memory\n");
        let error = dying.watch().unwrap_err().to_string();
        assert!(error.contains("standard error: out of memory"), "{error}");
    }

    /// The old host appends to its logs without looking at them.
    #[test]
    fn a_torn_line_is_cut_before_the_next_start() {
        let (_dir, mut host) = host("printf \"2 0 1 578be62969f42978 1 a1\\n3 0 1 c6f\" >> $5");
        host.wait_exit(LONG).unwrap();
        host.restart().unwrap();
        host.wait_exit(LONG).unwrap();
        let text = std::fs::read_to_string(host.settings().exec_log()).unwrap();
        assert_eq!(crate::hosts::exec_log::parse(&text).map(|rows| rows.len()), Ok(2), "{text}");
    }

    #[test]
    fn a_host_that_fails_hangs_or_is_missing_is_reported() {
        let (_dir, mut failing) = host("echo INIT FAILED; exit 5");
        let error = failing.wait_ready(LONG).unwrap_err().to_string();
        assert!(error.contains("INIT FAILED") && error.contains("exit status: 5"), "{error}");
        let (_dir, mut hanging) = host("echo starting; exec sleep 100");
        let error = hanging.wait_ready(Duration::from_millis(300)).unwrap_err();
        assert!(matches!(error, HostError::NotReady { .. }), "{error}");
        let (_dir, mut crashing) = host("echo READY; kill -9 $$");
        crashing.wait_ready(LONG).unwrap();
        assert_eq!(crashing.wait_exit(LONG).unwrap().signal(), Some(9));
        let template = Template::parse("./no-such-host {id} {dir} {version} {members} {control}").unwrap();
        let error = Host::start(&template, crashing.settings().clone()).unwrap_err().to_string();
        assert!(error.contains("no-such-host"), "{error}");
    }
}
