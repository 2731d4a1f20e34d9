//! The process of a member, and the calls to it.

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

use super::Program;

/// What takes longer has failed.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// Between two calls of a client.
pub(crate) const PAUSE: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(crate) enum Failure {
    /// Nothing was executed.
    Refused(String),
    Unknown(String),
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The calls that wait, by their tags. `None` when the process has ended.
type Waiting = Mutex<Option<HashMap<u64, mpsc::Sender<String>>>>;

/// It is killed when it is dropped.
pub(crate) struct Member {
    child: Mutex<Child>,
    waiting: Arc<Waiting>,
    tags: AtomicU64,
    log: PathBuf,
}

impl Drop for Member {
    fn drop(&mut self) {
        drop(self.kill());
    }
}

impl Member {
    /// `place` is the setting `members` of a founder, or the `address` of a member that joins.
    pub(crate) fn spawn(
        program: &Program,
        (id, place): (usize, String),
        directory: &Path,
        settings: &[&str],
        restore: Option<&Path>,
    ) -> Result<Member> {
        std::fs::create_dir_all(directory)?;
        let (mut command, log) = (program.command(), directory.join(format!("{id}.txt")));
        command.envs(restore.map(|file| ("RESTORE", file)));
        command.args([format!("id={id}"), place]).args(settings);
        command.arg(format!("directory={}", directory.display()));
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::options().create(true).append(true).open(&log)?);
        let mut child = command.spawn().with_context(|| format!("{command:?}"))?;
        let (output, waiting) =
            (child.stdout.take().context("it is piped")?, Arc::new(Waiting::new(Some(HashMap::new()))));
        let callers = Arc::clone(&waiting);
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let (tag, answer) = line.split_once(' ').unwrap_or_default();
                let caller = tag.parse().ok().and_then(|tag| locked(&callers).as_mut()?.remove(&tag));
                caller.into_iter().for_each(|caller| drop(caller.send(answer.to_owned())));
            }
            *locked(&callers) = None;
        });
        Ok(Member { child: Mutex::new(child), waiting, tags: AtomicU64::new(0), log })
    }

    pub(crate) fn call(&self, line: &str) -> Result<u64, Failure> {
        self.call_for(line)
    }

    fn call_for<T: FromStr>(&self, line: &str) -> Result<T, Failure> {
        let (tag, (sender, answer)) = (self.tags.fetch_add(1, Ordering::Relaxed), mpsc::channel());
        let ended = || "the process has ended".to_owned();
        locked(&self.waiting).as_mut().ok_or_else(|| Failure::Refused(ended()))?.insert(tag, sender);
        let line = format!("{tag} {line}\n");
        let sent = locked(&self.child).stdin.as_mut().and_then(|input| input.write_all(line.as_bytes()).ok());
        let answer = sent
            .and_then(|()| answer.recv_timeout(STEP_TIMEOUT).ok())
            .ok_or_else(|| Failure::Unknown(ended()))?;
        match answer.split_once(' ') {
            Some(("ok", value)) if let Ok(value) = value.parse() => Ok(value),
            Some(("refused", why)) => Err(Failure::Refused(why.to_owned())),
            _ => Err(Failure::Unknown(answer)),
        }
    }

    /// Repeats a call until it succeeds.
    pub(crate) fn insist(&self, line: &str) -> Result<u64> {
        self.insist_for(line)
    }

    /// The same for a call with another value than a number.
    pub(crate) fn insist_for<T: FromStr>(&self, line: &str) -> Result<T> {
        let end = Instant::now() + STEP_TIMEOUT;
        loop {
            match self.call_for(line) {
                Ok(value) => return Ok(value),
                Err(Failure::Refused(why) | Failure::Unknown(why))
                    if Instant::now() > end || self.has_ended() =>
                {
                    bail!("{line}: {why}; see {}", self.log.display())
                }
                Err(_) => std::thread::sleep(10 * PAUSE),
            }
        }
    }

    /// Where Linux describes the process.
    pub(crate) fn process_directory(&self) -> PathBuf {
        format!("/proc/{}", locked(&self.child).id()).into()
    }

    pub(crate) fn has_ended(&self) -> bool {
        locked(&self.waiting).is_none()
    }

    /// Fails if it has ended by itself, as it does at a finding of a sanitizer.
    pub(crate) fn kill(&self) -> Result<()> {
        let mut child = locked(&self.child);
        let ended = child.try_wait()?;
        child.kill().and_then(|()| child.wait())?;
        ensure!(ended.is_none(), "a member has ended by itself; see {}", self.log.display());
        Ok(())
    }

    /// Ends it in order. A leak shows only then.
    pub(crate) fn end(&self) -> Result<()> {
        drop(locked(&self.child).stdin.take());
        let end = Instant::now() + STEP_TIMEOUT;
        while !self.has_ended() {
            ensure!(Instant::now() < end, "a member does not end; see {}", self.log.display());
            std::thread::sleep(PAUSE);
        }
        let status = locked(&self.child).wait()?;
        ensure!(status.success(), "a member has ended with {status}; see {}", self.log.display());
        Ok(())
    }
}
