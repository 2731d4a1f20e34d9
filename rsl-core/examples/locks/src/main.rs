//! A replicated lock service with leases. Start `cargo run -- 1`, `cargo run -- 2` and `cargo run -- 3`, and
//! type `lock printer anna`, `unlock printer anna` or `show` into any of them.
//!
//! Each lock has a *fencing number* that rises with every owner. Who uses the locked thing checks it, because
//! an owner that was paused may not know that its lease is over.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::time::{Duration, SystemTime};

use rsl_core::replicated::{Application, Member, Replicated, Settings, Timed};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader};

/// A lock is free again after this time without renewal.
const LEASE: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Lock {
    owner: String,
    fencing: u64,
    expires: SystemTime,
}

#[derive(Default, Serialize, Deserialize)]
struct Locks {
    locks: BTreeMap<String, Lock>,
    fencing: u64,
    /// The time that the members agree on. Their own clocks would give each another result.
    now: Option<SystemTime>,
}

/// `Lock` also renews a lock.
#[derive(Serialize, Deserialize)]
enum Command {
    Lock { name: String, owner: String },
    Unlock { name: String, owner: String },
}

rsl_core::json_codec!(Command);

impl Application for Locks {
    type Command = Command;
    /// The fencing number, if the owner has the lock.
    type Answer = Option<u64>;

    fn apply(&mut self, command: Command) -> Option<u64> {
        match command {
            Command::Lock { name, owner } => {
                let expires = self.now? + LEASE;
                if let Some(lock) = self.locks.get_mut(&name) {
                    let renews = lock.owner == owner;
                    lock.expires = if renews { expires } else { lock.expires };
                    return renews.then_some(lock.fencing);
                }
                self.fencing += 1;
                self.locks.insert(name, Lock { owner, fencing: self.fencing, expires });
                Some(self.fencing)
            }
            Command::Unlock { name, owner } => {
                let lock = self.locks.get(&name).filter(|lock| lock.owner == owner)?.fencing;
                self.locks.remove(&name);
                Some(lock)
            }
        }
    }

    rsl_core::serde_state!(Locks);

    fn timed(&mut self) -> Option<&mut dyn Timed> {
        Some(self)
    }
}

impl Timed for Locks {
    fn advance(&mut self, now: SystemTime) {
        self.now = Some(now);
        self.locks.retain(|_, lock| lock.expires > now);
    }

    fn alarm(&self) -> Option<SystemTime> {
        self.locks.values().map(|lock| lock.expires).min()
    }
}

/// Waits for Ctrl-C, or for the SIGTERM of a service manager.
async fn stop_signal() -> io::Result<()> {
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            interrupt = tokio::signal::ctrl_c() => interrupt,
            _ = terminate.recv() => Ok(()),
        }
    }
    #[cfg(not(unix))]
    tokio::signal::ctrl_c().await
}

#[tokio::main]
async fn main() {
    rsl_core::log::to_stderr(rsl_core::log::Level::WARN).expect("no other subscriber is installed");
    let result = run().await.inspect_err(|error| eprintln!("{error}"));
    // A return would wait for the next line of input.
    std::process::exit(result.is_err().into())
}

async fn run() -> Result<(), Box<dyn Error>> {
    let id = std::env::args().nth(1).ok_or("which member: 1, 2 or 3?")?;
    let member = |id: &str| Member::new(id, &format!("127.0.0.1:42{id}0"));
    let members = [member("1")?, member("2")?, member("3")?];
    let settings = Settings::new("locks-data", &id, &members)?;
    let mut stop = std::pin::pin!(stop_signal());
    let locks = tokio::select! {
        started = Replicated::start(settings, Locks::default) => started?,
        stopped = &mut stop => return Ok(stopped?),
    };
    let work = async {
        tokio::select! { typed = console(&locks) => typed, stopped = stop => stopped }
    };
    serve(&locks, work).await
}

/// Runs `work` to its end. A replica that cannot continue ends the process, so that a service manager starts
/// it again.
async fn serve(
    locks: &Replicated<Locks>,
    work: impl Future<Output = io::Result<()>>,
) -> Result<(), Box<dyn Error>> {
    tokio::select! {
        reason = locks.ended() => return Err(format!("the replica has ended: {reason:?}").into()),
        done = work => done?,
    }
    // A leader hands over first.
    locks.shutdown().await;
    Ok(())
}

/// Executes what is typed, until the input ends.
async fn console(locks: &Replicated<Locks>) -> io::Result<()> {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let command = match &words[..] {
            [command, name, owner] if command == "lock" => {
                Command::Lock { name: name.clone(), owner: owner.clone() }
            }
            [command, name, owner] if command == "unlock" => {
                Command::Unlock { name: name.clone(), owner: owner.clone() }
            }
            _ => {
                let shown = locks.read(|locks| format!("{:#?}", locks.locks)).await;
                println!("{}", shown.unwrap_or_else(|error| error.to_string()));
                continue;
            }
        };
        match locks.write_anywhere(&command, Duration::from_secs(10)).await {
            Ok(Some(fencing)) => println!("done; fencing number {fencing}"),
            Ok(None) => println!("no: somebody else has the lock, or nobody"),
            Err(error) => println!("{error}"),
        }
    }
    Ok(())
}
