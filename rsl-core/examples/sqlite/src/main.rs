//! An SQLite database that is replicated. Run `rsl init sqlite-data/1 sqlite-data/2 sqlite-data/3` once, and
//! then `cargo run -- 1 existing.db`, and the same with 2 and 3. Type statements into any member, one to a
//! line. Each is a transaction of its own. `statement.rs` says which ones are refused. Member 1 keeps its
//! database in `sqlite-data/1.store`, and logs to `sqlite-1.log`.

mod database;
mod statement;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use database::Database;
use rsl_core::replicated::{Member, OnDisk, Replicated, Settings, StoreResult};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::signal;

type Handle = Replicated<OnDisk<Database>>;

#[tokio::main]
async fn main() {
    let result = run().await.inspect_err(|error| eprintln!("{error}"));
    // A return would wait for the next line of input.
    std::process::exit(result.is_err().into())
}

async fn run() -> StoreResult<()> {
    let id = std::env::args().nth(1).ok_or("which member: 1, 2 or 3?")?;
    let member = |id: &str| Member::new(id, &format!("127.0.0.1:43{id}0"));
    let members = [member("1")?, member("2")?, member("3")?];
    let settings = Settings::new("sqlite-data", &id, &members)?;
    // The log has a file, so that a script gets exactly one line for each statement.
    let log = fs::File::options().create(true).append(true).open(format!("sqlite-{id}.log"))?;
    rsl_core::log::to(log, rsl_core::log::Level::INFO)?;
    let open = |store: &Path| Database::open(&store.join("state.db"), std::env::args().nth(2));
    let mut stop = std::pin::pin!(stop_signal());
    let database = tokio::select! {
        started = Replicated::start_on_disk(settings, open) => started?,
        stopped = &mut stop => return Ok(stopped?),
    };
    let work = async {
        tokio::select! { typed = console(&database) => typed, stopped = stop => stopped }
    };
    serve(&database, work).await
}

/// Runs `work` to its end. A replica that cannot continue ends the process, so that a service manager starts
/// it again.
async fn serve(database: &Handle, work: impl Future<Output = io::Result<()>>) -> StoreResult<()> {
    tokio::select! {
        reason = database.ended() => return Err(format!("the replica has ended: {reason:?}").into()),
        done = work => done?,
    }
    // A leader hands over first.
    database.shutdown().await;
    Ok(())
}

/// Waits for Ctrl-C, or for the SIGTERM of a service manager.
async fn stop_signal() -> io::Result<()> {
    #[cfg(unix)]
    if let Ok(mut terminate) = signal::unix::signal(signal::unix::SignalKind::terminate()) {
        return tokio::select! { stop = signal::ctrl_c() => stop, _ = terminate.recv() => Ok(()) };
    }
    signal::ctrl_c().await
}

/// Executes what is typed, until the input ends.
async fn console(database: &Handle) -> io::Result<()> {
    let mut lines = BufReader::new(tokio::io::stdin()).split(b'\n');
    while let Some(line) = lines.next_segment().await? {
        println!("{}", execute(database, line).await.unwrap_or_else(|error| error.to_string()));
    }
    Ok(())
}

async fn execute(database: &Handle, line: Vec<u8>) -> StoreResult<String> {
    let sql = String::from_utf8(line)?;
    if sql.trim_start().to_lowercase().starts_with("select") {
        database.read(|database| database.query(&sql)).await?
    } else {
        Ok(database.write_anywhere(&sql, Duration::from_secs(10)).await?)
    }
}
