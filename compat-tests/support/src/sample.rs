//! A program of the samples with its standard input and output.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use crate::native;

/// How long a program may take for a line: an election with the library's defaults takes 10 s.
const LINE_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs `rsl init` for these members, as the user of a sample does once. `data` is their data directory.
///
/// # Errors
/// When the tool cannot be built, or refuses.
pub fn init(data: &Path, ids: &[&str]) -> Result<()> {
    native::run(Command::new(native::rsl()?).arg("init").args(ids.iter().map(|id| data.join(id))))
}

/// A running sample; killed when it is dropped.
#[derive(Debug)]
pub struct Sample {
    name: String,
    child: Child,
    lines: mpsc::Receiver<String>,
}

impl Sample {
    /// Starts it.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start(command: &mut Command) -> Result<Sample> {
        let name = format!("{command:?}");
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = piped.spawn().with_context(|| name.clone())?;
        let (sender, lines) = mpsc::channel();
        let output = BufReader::new(child.stdout.take().context("stdout is piped")?);
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Sample { name, child, lines })
    }

    /// The id of its process.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Types a line.
    ///
    /// # Errors
    /// When it has closed its input.
    pub fn say(&mut self, line: &str) -> Result<()> {
        Ok(writeln!(self.child.stdin.as_mut().context("stdin is piped")?, "{line}")?)
    }

    /// Waits for a line that begins so.
    ///
    /// # Errors
    /// When none comes.
    pub fn expect(&mut self, begin: &str) -> Result<String> {
        let line = self.line(LINE_TIMEOUT, |line| line.starts_with(begin));
        line.with_context(|| format!("{}: no line {begin:?}", self.name))
    }

    /// The next line as wanted, if it comes in time; the lines before it are forgotten.
    pub fn line(&mut self, patience: Duration, wanted: impl Fn(&str) -> bool) -> Option<String> {
        let end = Instant::now() + patience;
        loop {
            let line = self.lines.recv_timeout(end.saturating_duration_since(Instant::now())).ok()?;
            if wanted(&line) {
                return Some(line);
            }
        }
    }

    /// Closes its input; it ends by itself with code 0.
    ///
    /// # Errors
    /// When it ends in another way.
    pub fn end(mut self) -> Result<()> {
        drop(self.child.stdin.take());
        while self.lines.recv_timeout(LINE_TIMEOUT).is_ok() {}
        let has_closed_output = self.lines.try_recv() == Err(mpsc::TryRecvError::Disconnected);
        ensure!(has_closed_output, "{} does not end", self.name);
        let status = self.child.wait()?;
        ensure!(status.success(), "{}: {status}", self.name);
        Ok(())
    }
}

impl Drop for Sample {
    fn drop(&mut self) {
        // It has ended already, unless something failed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Three counters of one set: the primary is asked to add 5 and 7, all of them come to 12, all end with
/// code 0.
///
/// Replicas that start together may outbid the first primary, and nobody knows then which of its numbers
/// count. So the next one gets numbers that are a hundred times as large.
///
/// # Errors
/// When not.
pub fn counters_agree(mut counters: Vec<Sample>) -> Result<()> {
    const MOST_PRIMARIES: u32 = 4;
    let end = Instant::now() + 2 * LINE_TIMEOUT;
    let (mut primaries, mut unit) = (0, 1);
    let mut sums = vec![0; counters.len()];
    let mut said = Vec::new();
    while !sums.iter().all(|sum| *sum == sums[0] && sum / unit == 12) {
        ensure!(Instant::now() < end, "the counters do not come to {}: {said:#?}", 12 * unit);
        for (place, counter) in counters.iter_mut().enumerate() {
            let Some(line) = counter.line(Duration::from_millis(20), |_| true) else { continue };
            if matches!(line.as_str(), "primary" | "primary: true" | "primary: 1") {
                ensure!(primaries < MOST_PRIMARIES, "no primary lasts: {said:#?}");
                unit = 100_u64.pow(primaries);
                primaries += 1;
                counter.say(&format!("{}\n{}", 5 * unit, 7 * unit))?;
            } else if let Some(sum) = sum_in(&line) {
                sums[place] = sum;
            }
            said.push(format!("counter {place}: {line}"));
        }
    }
    counters.into_iter().try_for_each(Sample::end)
}

/// The sum in `decree 3: 12`, or in `3: 12 (asked here)`.
fn sum_in(line: &str) -> Option<u64> {
    let (decree, rest) = line.split_once(": ")?;
    decree.trim_start_matches("decree ").parse::<u64>().ok()?;
    rest.split(' ').next()?.parse().ok()
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    fn counter(script: &str) -> Sample {
        Sample::start(Command::new("sh").args(["-c", &format!("{script}; cat >/dev/null")])).unwrap()
    }

    /// The first primary executes one of its two numbers, and loses its role.
    #[test]
    fn a_later_primary_is_asked_again() {
        let script = "echo primary; read a; read b; echo \"1: $a\"; echo 'not primary'; \
                      echo primary; read c; read d; echo \"2: $((a + c + d)) (asked here)\"";
        counters_agree(vec![counter(script), counter("echo 'decree 2: 1205'")]).unwrap();
    }
}
