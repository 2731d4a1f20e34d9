//! A replicated lock service with leases. Run `rsl init locks-data/1 locks-data/2 locks-data/3` once. Start
//! `cargo run -- 1`, `cargo run -- 2` and `cargo run -- 3`, and type `lock printer anna`,
//! `renew printer anna`, `unlock printer anna`, `watch printer` or `show` into any of them. `README.md`
//! explains how the locks stay right through an outage and a restore.

mod state;
#[cfg(test)]
mod tests;
mod watch;

use std::error::Error;
use std::io;
use std::time::Duration;

use rsl_core::replicated::{Member, ReadError, Replicated, Settings};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use state::{Command, Locks, Refusal};
use watch::Watcher;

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
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["lock", name, owner] => {
                write(locks, Command::Lock { name: name.into(), owner: owner.into() }).await;
            }
            ["renew", name, owner] => {
                write(locks, Command::Renew { name: name.into(), owner: owner.into() }).await;
            }
            ["unlock", name, owner] => {
                write(locks, Command::Unlock { name: name.into(), owner: owner.into() }).await;
            }
            ["watch", name] => {
                tokio::spawn(print_changes(Watcher::new(locks, name), name.to_owned()));
            }
            ["show"] => {
                let shown = locks.read(|locks| format!("{:#?}", locks.locks)).await;
                println!("{}", shown.unwrap_or_else(|error| error.to_string()));
            }
            _ => println!("type lock, renew or unlock with NAME OWNER, watch NAME, or show"),
        }
    }
    Ok(())
}

async fn write(locks: &Replicated<Locks>, command: Command) {
    match locks.write_anywhere(&command, Duration::from_secs(10)).await {
        Ok(Ok(fencing)) => println!("done; fencing number {fencing}"),
        Ok(Err(Refusal::HeldBy(owner))) => println!("no: {owner} has the lock"),
        Ok(Err(Refusal::NotHeld)) => println!("no: nobody has the lock"),
        Err(error) => println!("{error}"),
    }
}

async fn print_changes(mut watcher: Watcher, name: String) {
    loop {
        match watcher.next().await {
            Ok(Some(holder)) => {
                println!("{name}: {} has it; fencing number {}", holder.owner, holder.fencing)
            }
            Ok(None) => println!("{name}: free"),
            Err(ReadError::TimedOut) => println!("{name}: unknown while this member has no leader"),
            Err(error) => return println!("{name}: {error}"),
        }
    }
}
