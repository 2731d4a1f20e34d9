//! Runs the steps of a check and sums up what they counted.

use std::fmt;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use crate::base::progress::Work;

/// Tests that ran.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) passed: u64,
    pub(crate) failed: u64,
    pub(crate) skipped: u64,
}

impl Counts {
    /// One check that is not a test of a test runner.
    pub(crate) fn one(ok: bool) -> Self {
        Self { passed: u64::from(ok), failed: u64::from(!ok), ..Self::default() }
    }

    fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
    }

    /// Counts in a closing line of `cargo test`, in whose words the C# tests report too:
    /// `test result: ok. 12 passed; 0 failed; 3 ignored; 0 measured; 0 filtered out; ...`.
    fn from_closing_line(line: &str) -> Option<Self> {
        let rest = line.trim_start().strip_prefix("test result: ")?;
        let count = |word: &str| -> Option<u64> {
            rest.split([';', '.']).find_map(|part| part.trim().strip_suffix(word)?.trim().parse().ok())
        };
        let (passed, failed) = (count("passed")?, count("failed")?);
        Some(Self { passed, failed, skipped: count("ignored")? })
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped)
    }
}

/// The steps done so far.
#[derive(Default)]
pub(crate) struct Steps {
    only: Vec<String>,
    /// No step begins after this time.
    end: Option<Instant>,
    done: Vec<Step>,
}

struct Step {
    name: String,
    ok: bool,
    counts: Counts,
    took: Duration,
}

impl Steps {
    /// Only the steps with one of these in their name; none = all.
    pub(crate) fn only(parts: Vec<String>) -> Steps {
        Steps { only: parts, ..Steps::default() }
    }

    /// Steps whose turn comes after `budget` are skipped, and the run is then no success.
    pub(crate) fn within(self, budget: Option<Duration>) -> Steps {
        Steps { end: budget.and_then(|budget| Instant::now().checked_add(budget)), ..self }
    }

    /// Whether the time is up. The step is then noted as skipped, and as not successful.
    fn skips(&mut self, name: &str) -> bool {
        let is_late = self.end.is_some_and(|end| end <= Instant::now());
        if is_late {
            self.note_skipped(name, "no time left", false);
        }
        is_late
    }

    /// Notes a step that cannot run, with the reason for the summary.
    pub(crate) fn skip(&mut self, name: &str, why: &str) {
        self.note_skipped(name, why, true);
    }

    fn note_skipped(&mut self, name: &str, why: &str, ok: bool) {
        let counts = Outcome::skipped().counts;
        self.done.push(Step { name: format!("{name} ({why})"), ok, counts, took: Duration::ZERO });
    }

    /// Whether the step of this name runs.
    pub(crate) fn includes(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|part| name.contains(part))
    }

    /// Runs `step` and notes its result; a failing step does not stop the later ones.
    pub(crate) fn run(&mut self, name: &str, step: impl FnOnce() -> Result<Outcome>) {
        if !self.includes(name) || self.skips(name) {
            return;
        }
        println!("\n== {name}");
        let _work = Work::begin(name);
        let start = Instant::now();
        let outcome = step().unwrap_or_else(|error| {
            println!("{error:#}");
            Outcome::check(false)
        });
        let Outcome { ok, counts } = outcome;
        self.done.push(Step { name: name.to_owned(), ok, counts, took: start.elapsed() });
    }

    /// Runs commands, a few at a time and each as a step, while `meanwhile` runs other steps. Their output
    /// follows in one piece each. They should mostly wait, or be [`when_idle`].
    pub(crate) fn beside(
        &mut self,
        mut commands: Vec<(String, Command)>,
        meanwhile: impl FnOnce(&mut Steps),
    ) {
        const AT_A_TIME: usize = 3;
        commands.retain(|(name, _)| self.includes(name) && !self.skips(name));
        let queue = Mutex::new(commands.into_iter());
        let next = || queue.lock().expect("nothing panics under this lock").next();
        let (sender, ended) = mpsc::channel();
        std::thread::scope(|scope| {
            for sender in vec![sender; AT_A_TIME] {
                scope.spawn(move || {
                    while let Some((name, mut command)) = next() {
                        let _work = Work::begin(&name);
                        let start = Instant::now();
                        let output = command.output();
                        sender
                            .send((name, command, output, start.elapsed()))
                            .expect("the receiver outlives us");
                    }
                });
            }
            meanwhile(self);
            for (name, command, output, took) in &ended {
                println!("\n== {name}");
                announce(&command);
                let Outcome { ok, counts } = match output {
                    Ok(output) => {
                        let text = [output.stderr, output.stdout].concat();
                        let text = String::from_utf8_lossy(&text);
                        print!("{text}");
                        Outcome::of_output(output.status.success(), &text)
                    }
                    Err(error) => {
                        println!("it cannot be started: {error}");
                        Outcome::check(false)
                    }
                };
                self.done.push(Step { name, ok, counts, took });
            }
        });
    }

    /// Runs two lists of steps at the same time. Their lines of output may mix, so both should mostly wait.
    pub(crate) fn side_by_side(
        &mut self,
        first: impl FnOnce(&mut Steps),
        second: impl FnOnce(&mut Steps) + Send,
    ) {
        let mut others = Steps { only: self.only.clone(), end: self.end, done: Vec::new() };
        std::thread::scope(|scope| {
            scope.spawn(|| second(&mut others));
            first(self);
        });
        self.done.append(&mut others.done);
    }

    /// Like [`Steps::beside`], after `build`. Nothing is built unless one of the commands is selected.
    pub(crate) fn after_build(
        &mut self,
        build: impl FnOnce() -> Result<()>,
        mut commands: Vec<(String, Command)>,
    ) {
        commands.retain(|(name, _)| self.includes(name) && !self.skips(name));
        let Some((first, _)) = commands.first() else { return };
        match build() {
            Ok(()) => self.beside(commands, |_| ()),
            Err(error) => self.run(first, || Err(error.context("no step that needs this build was run"))),
        }
    }

    /// Prints one line per step and the sum. True when all went well, and each selection has found a step.
    pub(crate) fn summary(&self) -> bool {
        println!("\n== summary");
        let mut total = Counts::default();
        for step in &self.done {
            let verdict = match step.counts {
                Counts { passed: 0, failed: 0, skipped: 1.. } => "SKIPPED",
                _ if !step.ok => "FAILED",
                Counts { .. } => "ok",
            };
            println!("{verdict:<7} {:<34} {:>6.1} s   {}", step.name, step.took.as_secs_f64(), step.counts);
            total.add(step.counts);
        }
        let has_step = |part: &&String| self.done.iter().any(|step| step.name.contains(*part));
        let unknown_parts: Vec<&String> = self.only.iter().filter(|part| !has_step(part)).collect();
        for part in &unknown_parts {
            println!("FAILED  no step has {part:?} in its name");
        }
        // Readers of the output look for this line as it is.
        println!("{total}");
        unknown_parts.is_empty() && !self.done.is_empty() && self.done.iter().all(|step| step.ok)
    }
}

/// The result of one step.
pub(crate) struct Outcome {
    ok: bool,
    counts: Counts,
}

impl Outcome {
    /// A step that is one check.
    pub(crate) fn check(ok: bool) -> Self {
        Self { ok, counts: Counts::one(ok) }
    }

    /// The tests that a command has reported. Any other command is one check.
    fn of_output(ok: bool, output: &str) -> Self {
        let reported = output.lines().filter_map(Counts::from_closing_line).map(|counts| Self { ok, counts });
        match reported.reduce(Self::and) {
            Some(tests) => Self::of_runner(ok, tests.counts).with_tests(),
            None => Self::check(ok),
        }
    }

    /// A test runner that dies reports no failed test, so it counts as one.
    fn of_runner(ok: bool, mut counts: Counts) -> Self {
        if !ok && counts.failed == 0 {
            counts.failed = 1;
        }
        Self { ok, counts }
    }

    /// Nothing was run yet.
    pub(crate) fn none() -> Self {
        Self { ok: true, counts: Counts::default() }
    }

    pub(crate) fn is_ok(&self) -> bool {
        self.ok
    }

    /// This and another part of the same step.
    pub(crate) fn and(self, other: Self) -> Self {
        let mut counts = self.counts;
        counts.add(other.counts);
        Self { ok: self.ok && other.ok, counts }
    }

    /// A step that runs tests proves nothing without one.
    pub(crate) fn with_tests(self) -> Self {
        Self { ok: self.ok && self.counts.passed > 0, ..self }
    }

    /// A step that cannot run here.
    pub(crate) fn skipped() -> Self {
        Self { ok: true, counts: Counts { skipped: 1, ..Counts::default() } }
    }
}

/// A step for [`Steps::beside`]: a program with arguments that are separated by spaces.
pub(crate) fn named(name: impl Into<String>, program: &Path, arguments: &str) -> (String, Command) {
    let mut command = Command::new(program);
    command.args(arguments.split_whitespace()).current_dir(crate::base::sources::root());
    (name.into(), command)
}

/// The same command with the lowest priority. It computes while other steps wait, and does not delay their
/// timers.
pub(crate) fn when_idle(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(name, value),
            None => nice.env_remove(name),
        };
    }
    if let Some(directory) = command.get_current_dir() {
        nice.current_dir(directory);
    }
    nice
}

/// Runs a command to its end; the step passes when it exits 0.
pub(crate) fn command(command: &mut Command) -> Result<Outcome> {
    announce(command);
    Ok(Outcome::check(command.status().with_context(|| format!("starting {command:?}"))?.success()))
}

/// Runs a test runner whose output holds the closing lines of `cargo test`, shows that output, and counts.
pub(crate) fn test_command(command: &mut Command) -> Result<Outcome> {
    announce(command);
    Ok(watch_tests(command, |line| println!("{line}"))?.with_tests())
}

/// Runs a test runner and gives each line of its output to `show`. The outcome is good without a test, too.
pub(crate) fn watch_tests(command: &mut Command, mut show: impl FnMut(&str)) -> Result<Outcome> {
    let mut child =
        command.stdout(Stdio::piped()).spawn().with_context(|| format!("starting {command:?}"))?;
    let mut counts = Counts::default();
    let output = BufReader::new(child.stdout.take().expect("stdout is piped"));
    for line in output.split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        show(&line);
        counts.add(Counts::from_closing_line(&line).unwrap_or_default());
    }
    Ok(Outcome::of_runner(child.wait()?.success(), counts))
}

fn announce(command: &Command) {
    let words: Vec<_> = std::iter::once(command.get_program()).chain(command.get_args()).collect();
    println!("$ {}", words.join(" ".as_ref()).to_string_lossy());
    // The child writes to the same place, past our buffer.
    let _ = std::io::stdout().flush();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closing_lines_are_counted() {
        let line = "test result: FAILED. 11 passed; 1 failed; 2 ignored; 0 measured; 5 filtered out; finished in 0.16s";
        assert_eq!(Counts::from_closing_line(line), Some(Counts { passed: 11, failed: 1, skipped: 2 }));
        assert_eq!(Counts::from_closing_line("test wire::x ... ok"), None);
        assert_eq!(Counts::from_closing_line("test result: odd"), None);
    }

    #[test]
    fn failures_and_empty_runs_fail_the_step() {
        let shell = |script: &str| test_command(Command::new("sh").args(["-c", script])).unwrap();
        let good = "test result: ok. 1 passed; 0 failed; 1 ignored; 0 measured";
        let outcome = shell(&format!("echo '{good}'; echo '{good}'"));
        assert!(outcome.ok);
        assert_eq!(outcome.counts, Counts { passed: 2, failed: 0, skipped: 2 });
        assert!(!shell(&format!("echo '{good}'; exit 1")).ok);
        assert!(!shell("true").ok);
        let mut steps = Steps::default();
        steps.run("x", || anyhow::bail!("broken"));
        assert!(!steps.summary());
        let mut some = Steps::only(vec!["other".to_owned(), "good".to_owned()]);
        assert!(!some.summary());
        some.run("bad", || anyhow::bail!("left out"));
        some.run("a good one", || Ok(Outcome::check(true)));
        assert!(!some.summary(), "one selection has found no step");
        some.run("another", || Ok(Outcome::check(true)));
        assert!(some.summary());
    }

    #[test]
    fn tests_beside_other_steps_are_counted() {
        let two = "test result: ok. 2 passed; 0 failed; 1 ignored\n".repeat(2);
        assert_eq!(Outcome::of_output(true, &two).counts, Counts { passed: 4, failed: 0, skipped: 2 });
        assert_eq!(Outcome::of_output(false, &two).counts.failed, 1);
        assert!(!Outcome::of_output(true, "test result: ok. 0 passed; 0 failed; 0 ignored").ok);
    }

    #[test]
    fn only_selected_steps_need_their_build() {
        let mut steps = Steps::only(vec!["wanted".to_owned()]);
        let step = |name: &str| vec![(name.to_owned(), Command::new("true"))];
        steps.after_build(|| panic!("nothing is selected"), step("left out"));
        steps.after_build(|| Ok(()), step("wanted"));
        assert!(steps.summary());
        steps.after_build(|| anyhow::bail!("broken"), step("wanted too"));
        assert!(!steps.summary());
    }

    #[test]
    fn steps_beyond_the_budget_are_skipped_and_no_success() {
        let mut steps = Steps::default().within(Some(Duration::ZERO));
        steps.run("late", || panic!("it runs"));
        steps.after_build(|| panic!("it builds"), vec![("later".to_owned(), Command::new("false"))]);
        assert_eq!(steps.done.iter().map(|step| step.counts.skipped).collect::<Vec<_>>(), [1, 1]);
        assert!(!steps.summary());
    }

    #[test]
    fn an_idle_command_keeps_its_surroundings() {
        let mut command = Command::new("sh");
        command.args(["-c", "echo $(nice) $PWD $GIVEN ${HOME-none}"]).current_dir("/");
        let output = when_idle(command.env("GIVEN", "yes").env_remove("HOME")).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "19 / yes none\n");
    }

    #[test]
    fn steps_beside_others_count() {
        for (program, ok) in [("true", true), ("false", false), ("no-such-program", false)] {
            let mut steps = Steps::only(vec!["wanted".to_owned()]);
            let commands = [("wanted", program), ("left out", "false")];
            let commands = commands.map(|(name, program)| (name.to_owned(), Command::new(program)));
            steps.beside(commands.into(), |steps| steps.run("wanted too", || Ok(Outcome::check(true))));
            assert_eq!((steps.summary(), steps.done.len()), (ok, 2), "{program}");
        }
    }
}
