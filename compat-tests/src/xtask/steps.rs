//! Runs the steps of a check and sums up what they counted.

use std::fmt;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

/// Tests that ran.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) passed: u64,
    pub(crate) failed: u64,
    pub(crate) skipped: u64,
    /// Of those that passed: failed at first, and passed when they were run again.
    pub(crate) flaky: u64,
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
        self.flaky += other.flaky;
    }

    /// Counts in a closing line of `cargo test`, in whose words the C# tests report too:
    /// `test result: ok. 12 passed; 0 failed; 3 ignored; 0 measured; 0 filtered out; ...`.
    fn from_closing_line(line: &str) -> Option<Self> {
        let rest = line.trim_start().strip_prefix("test result: ")?;
        let count = |word: &str| -> Option<u64> {
            rest.split([';', '.']).find_map(|part| part.trim().strip_suffix(word)?.trim().parse().ok())
        };
        let (passed, failed) = (count("passed")?, count("failed")?);
        Some(Self { passed, failed, skipped: count("ignored")?, flaky: 0 })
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
        Steps { only: parts, done: Vec::new() }
    }

    /// Whether the step of this name runs.
    pub(crate) fn includes(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|part| name.contains(part))
    }

    /// Runs `step` and notes its result; a failing step does not stop the later ones.
    pub(crate) fn run(&mut self, name: &str, step: impl FnOnce() -> Result<Outcome>) {
        if !self.includes(name) {
            return;
        }
        println!("\n== {name}");
        let start = Instant::now();
        let outcome = step().unwrap_or_else(|error| {
            println!("{error:#}");
            Outcome::check(false)
        });
        let Outcome { ok, counts } = outcome;
        self.done.push(Step { name: name.to_owned(), ok, counts, took: start.elapsed() });
    }

    /// Runs commands that mostly wait, a few at a time and each as a step, while `meanwhile` runs other steps. Their output
    /// follows in one piece each.
    pub(crate) fn beside(
        &mut self,
        mut commands: Vec<(String, Command)>,
        meanwhile: impl FnOnce(&mut Steps),
    ) {
        const AT_A_TIME: usize = 3;
        commands.retain(|(name, _)| self.includes(name));
        let queue = Mutex::new(commands.into_iter());
        let next = || queue.lock().expect("nothing panics under this lock").next();
        let (sender, ended) = mpsc::channel();
        std::thread::scope(|scope| {
            for sender in vec![sender; AT_A_TIME] {
                scope.spawn(move || {
                    while let Some((name, mut command)) = next() {
                        let (start, output) = (Instant::now(), command.output());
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
                let ok = output.as_ref().is_ok_and(|output| output.status.success());
                match output {
                    Ok(output) => {
                        print!("{}", String::from_utf8_lossy(&[output.stderr, output.stdout].concat()))
                    }
                    Err(error) => println!("it cannot be started: {error}"),
                }
                self.done.push(Step { name, ok, counts: Counts::one(ok), took });
            }
        });
    }

    /// Like [`Steps::beside`], after `build`. Nothing is built unless one of the commands is selected.
    pub(crate) fn after_build(
        &mut self,
        build: impl FnOnce() -> Result<()>,
        commands: Vec<(String, Command)>,
    ) {
        let Some((first, _)) = commands.iter().find(|(name, _)| self.includes(name)) else { return };
        match build() {
            Ok(()) => self.beside(commands, |_| ()),
            Err(error) => self.run(first, || Err(error.context("no step that needs this build was run"))),
        }
    }

    /// Prints one line per step and the sum. True when all went well, and there was something to do.
    pub(crate) fn summary(&self) -> bool {
        println!("\n== summary");
        let mut total = Counts::default();
        for step in &self.done {
            let verdict = if step.ok { "ok" } else { "FAILED" };
            println!("{verdict:<7} {:<34} {:>6.1} s   {}", step.name, step.took.as_secs_f64(), step.counts);
            total.add(step.counts);
        }
        if total.flaky > 0 {
            println!("{} of those that passed did so only when run again: see FLAKY above", total.flaky);
        }
        // Readers of the output look for this line as it is.
        println!("{total}");
        !self.done.is_empty() && self.done.iter().all(|step| step.ok)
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
    command.args(arguments.split_whitespace()).current_dir(super::sources::root());
    (name.into(), command)
}

/// Runs a command to its end; the step passes when it exits 0.
pub(crate) fn command(command: &mut Command) -> Result<Outcome> {
    announce(command);
    Ok(Outcome::check(command.status().with_context(|| format!("starting {command:?}"))?.success()))
}

/// Runs a test runner whose output holds the closing lines of `cargo test`, shows that output, and counts.
pub(crate) fn test_command(command: &mut Command) -> Result<Outcome> {
    Ok(run_tests(command)?.0)
}

/// Like `test_command`, with a second try for a few that failed: `again` makes the command for the one with this name.
pub(crate) fn test_command_twice(command: &mut Command, again: impl Fn(&str) -> Command) -> Result<Outcome> {
    let (outcome, failed) = run_tests(command)?;
    second_try(outcome, failed.into_iter().map(|name| (again(&name), name)).collect())
}

/// Runs tests that failed, if they are few, once more, one by one, each with its command. On a busy machine one of 1,500
/// tests may come too late for a reason of its own. Those that pass then are counted and named, with what they printed at
/// first above.
pub(crate) fn second_try(outcome: Outcome, failed: Vec<(Command, String)>) -> Result<Outcome> {
    const FEW: usize = 3;
    let all_known = usize::try_from(outcome.counts.failed).is_ok_and(|count| count == failed.len());
    if outcome.ok || !all_known || failed.len() > FEW {
        return Ok(outcome);
    }
    let mut counts = outcome.counts;
    for (mut again, name) in failed {
        println!("\n{name} failed; once more, alone");
        let second = run_tests(&mut again)?.0;
        if second.ok {
            println!("FLAKY: {name} failed at first; what it said is above");
            counts.failed -= 1;
            counts.passed += 1;
            counts.flaky += 1;
        }
    }
    Ok(Outcome { ok: counts.failed == 0, counts })
}

/// The outcome, and the names of the tests that failed.
fn run_tests(command: &mut Command) -> Result<(Outcome, Vec<String>)> {
    announce(command);
    let (outcome, failed) = watch_tests(command, |line| println!("{line}"))?;
    Ok((outcome.with_tests(), failed))
}

/// Runs a test runner and gives each line of its output to `show`: the outcome, which is good without a test, too, and the
/// names of the tests that failed.
pub(crate) fn watch_tests(
    command: &mut Command,
    mut show: impl FnMut(&str),
) -> Result<(Outcome, Vec<String>)> {
    let mut child =
        command.stdout(Stdio::piped()).spawn().with_context(|| format!("starting {command:?}"))?;
    let mut counts = Counts::default();
    let mut failed = Vec::new();
    let output = BufReader::new(child.stdout.take().expect("stdout is piped"));
    for line in output.split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        show(&line);
        counts.add(Counts::from_closing_line(&line).unwrap_or_default());
        failed.extend(failed_test(&line).map(str::to_owned));
    }
    let ok = child.wait()?.success();
    if !ok && counts.failed == 0 {
        counts.failed = 1;
    }
    Ok((Outcome { ok, counts }, failed))
}

/// The name in a line like `test storage::tests::x ... FAILED`, or of a quiet run, `storage::tests::x --- FAILED`.
fn failed_test(line: &str) -> Option<&str> {
    let loud = line.strip_prefix("test ").and_then(|line| line.strip_suffix(" ... FAILED"));
    // Some runners fill names up to the length of the longest.
    let name = loud.or_else(|| line.strip_suffix(" --- FAILED"))?.trim_end();
    Some(name.strip_suffix(" - should panic").unwrap_or(name))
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
        assert_eq!(
            Counts::from_closing_line(line),
            Some(Counts { passed: 11, failed: 1, skipped: 2, flaky: 0 })
        );
        assert_eq!(Counts::from_closing_line("test wire::x ... ok"), None);
        assert_eq!(Counts::from_closing_line("test result: odd"), None);
        for line in ["test a::b   ... FAILED", "a::b --- FAILED", "test a::b - should panic ... FAILED"] {
            assert_eq!(failed_test(line), Some("a::b"));
        }
        assert_eq!(failed_test("test a::b ... ok"), None);
    }

    #[test]
    fn failures_and_empty_runs_fail_the_step() {
        let shell = |script: &str| test_command(Command::new("sh").args(["-c", script])).unwrap();
        let good = "test result: ok. 1 passed; 0 failed; 1 ignored; 0 measured";
        let outcome = shell(&format!("echo '{good}'; echo '{good}'"));
        assert!(outcome.ok);
        assert_eq!(outcome.counts, Counts { passed: 2, failed: 0, skipped: 2, flaky: 0 });
        assert!(!shell(&format!("echo '{good}'; exit 1")).ok);
        assert!(!shell("true").ok);
        let mut steps = Steps::default();
        steps.run("x", || anyhow::bail!("broken"));
        assert!(!steps.summary());
        let mut some = Steps::only(vec!["other".to_owned(), "good".to_owned()]);
        assert!(!some.summary());
        some.run("bad", || anyhow::bail!("left out"));
        some.run("a good one", || Ok(Outcome::check(true)));
        assert!(some.summary());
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
    fn steps_beside_others_count() {
        for (program, ok) in [("true", true), ("false", false), ("no-such-program", false)] {
            let mut steps = Steps::only(vec!["wanted".to_owned()]);
            let commands = [("wanted", program), ("left out", "false")];
            let commands = commands.map(|(name, program)| (name.to_owned(), Command::new(program)));
            steps.beside(commands.into(), |steps| steps.run("wanted too", || Ok(Outcome::check(true))));
            assert_eq!((steps.summary(), steps.done.len()), (ok, 2), "{program}");
        }
    }

    #[test]
    fn a_few_failures_are_looked_at_again_and_told() {
        let run = |first: &str, again: &str| {
            let shell = |script: &str| {
                let mut command = Command::new("sh");
                command.args(["-c", script]);
                command
            };
            let first = format!("printf '{first}'; exit 1");
            test_command_twice(&mut shell(&first), |name| {
                assert_eq!(name, "a::late one");
                shell(again)
            })
            .unwrap()
        };
        let late = "test a::late one    ... FAILED\ntest result: FAILED. 7 passed; 1 failed; 0 ignored;";
        let good = "echo 'test result: ok. 1 passed; 0 failed; 0 ignored;'";
        let passed = run(late, good);
        assert!(passed.ok);
        assert_eq!(passed.counts, Counts { passed: 8, failed: 0, skipped: 0, flaky: 1 });

        let failed = run(late, "echo 'test result: FAILED. 0 passed; 1 failed; 0 ignored;'; exit 1");
        assert!(!failed.ok);
        assert_eq!(failed.counts.failed, 1);
        assert!(!run(late, "echo 'test result: ok. 0 passed; 0 failed; 0 ignored;'").ok, "nothing was run");
        // A failure without a name, and many failures, are not a matter of luck.
        assert!(!run("test result: FAILED. 7 passed; 1 failed; 0 ignored;", good).ok);
        let many = "test result: FAILED. 7 passed; 4 failed; 0 ignored;".to_owned();
        assert!(!run(&("test a::late one ... FAILED\n".repeat(4) + &many), good).ok);
    }
}
