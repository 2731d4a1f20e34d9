//! An SQLite database that is replicated: `cargo run -- 1 existing.db`, and the same with 2 and 3. Type statements into any member.
//! Each must give the same result everywhere, also after a restart: no `random()`, `current_timestamp` or temporary tables.

use std::io::{self, Read};
use std::{sync::Mutex, time::Duration};

use rsl_core::replicated::*;
use rusqlite::ErrorCode::{ConstraintViolation, TooBig, TypeMismatch, Unknown};
use rusqlite::{Connection, OptionalExtension as _, Transaction, types::Value};
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::signal;

struct Database(Mutex<Connection>);

/// A new file begins as a copy of `existing`, which is the same for every member.
fn open(file: &str, existing: Option<String>) -> StoreResult<Database> {
    let mut db = Connection::open(file)?;
    if !db.table_exists(None, "rsl_notes")? {
        existing.map_or(Ok(()), |existing| db.restore("main", existing, None::<fn(_)>))?;
        db.execute_batch("pragma journal_mode = wal; create table rsl_notes (key primary key, note)")?;
    }
    Ok(Database(Mutex::new(db)))
}

fn execute(db: &Connection, sql: &str) -> rusqlite::Result<String> {
    let (low, kinds) = (sql.trim().to_lowercase(), ["insert", "update", "delete", "create", "alter", "drop"]);
    // Nothing may end the batch's transaction, or touch the notes.
    let is_harmful = low.contains("rollback") || low.contains("rsl_notes");
    if is_harmful || !kinds.iter().any(|kind| low.starts_with(kind)) {
        return Ok(format!("only {kinds:?}, without rollback and rsl_notes"));
    }
    let answer = |error: rusqlite::Error| match error.sqlite_error_code() {
        None | Some(Unknown | ConstraintViolation | TypeMismatch | TooBig) => Ok(error.to_string()),
        Some(_) => Err(error), // A failure of this member's disk is no answer.
    };
    db.execute(sql, []).map(|rows| format!("{rows} rows changed")).or_else(answer)
}

fn commit(db: Transaction<'_>, notes: Notes) -> StoreResult<()> {
    notes
        .into_iter()
        .try_for_each(|row| db.execute("replace into rsl_notes values (?, ?)", row).map(drop))?;
    Ok(db.commit()?)
}

impl DiskApplication for Database {
    type Command = String;
    type Answer = String;

    fn apply(&mut self, batch: Batch<'_, String, String>) -> StoreResult<()> {
        let transaction = self.0.get_mut().unwrap().transaction()?;
        let notes = batch.run(|sql, _| execute(&transaction, &sql))?;
        commit(transaction, notes)
    }

    /// SQLite makes every transaction durable.
    fn sync(&mut self, notes: Notes) -> StoreResult<()> {
        commit(self.0.get_mut().unwrap().transaction()?, notes)
    }

    fn note(&self, key: u32) -> StoreResult<Option<Vec<u8>>> {
        let sql = "select note from rsl_notes where key = ?";
        Ok(self.0.lock().unwrap().query_row(sql, [key], |row| row.get(0)).optional()?)
    }

    fn snapshot(&self) -> StoreResult<Snapshot> {
        let reader = Connection::open(self.0.lock().unwrap().path().ok_or("no file")?)?;
        // The first read fixes what the transaction sees.
        reader.execute_batch("begin; select 1 from rsl_notes where key < 0")?;
        Ok(Box::new(move |into| {
            let mut copy = NamedTempFile::new_in(".")?;
            reader.backup("main", &copy, None).map_err(io::Error::other)?;
            // The notes are this member's own.
            let cleared = Connection::open(&copy).and_then(|db| db.execute("delete from rsl_notes", []));
            cleared.map_err(io::Error::other).and_then(|_| io::copy(&mut copy, into)).map(drop)
        }))
    }

    fn load(&mut self, from: &mut dyn Read) -> StoreResult<()> {
        let mut copy = NamedTempFile::new_in(".")?;
        io::copy(from, &mut copy)?;
        Ok(self.0.get_mut().unwrap().restore("main", &copy, None::<fn(_)>)?)
    }
}

/// Waits for Ctrl-C, or for the SIGTERM of a service manager.
async fn stop_signal() -> io::Result<()> {
    #[cfg(unix)]
    if let Ok(mut terminate) = signal::unix::signal(signal::unix::SignalKind::terminate()) {
        return tokio::select! { stop = signal::ctrl_c() => stop, _ = terminate.recv() => Ok(()) };
    }
    signal::ctrl_c().await
}

#[tokio::main]
async fn main() -> StoreResult<()> {
    let id = std::env::args().nth(1).ok_or("which member: 1, 2 or 3?")?;
    let member = |id: &str| Member::new(id, &format!("127.0.0.1:43{id}0"));
    let settings = Settings::new("sqlite-data", &id, &[member("1")?, member("2")?, member("3")?])?.wait_for_all_founders();
    let database = open(&format!("sqlite-{id}.db"), std::env::args().nth(2))?;
    let mut stop = std::pin::pin!(stop_signal());
    let database = tokio::select! {
        started = Replicated::start_on_disk(settings, database) => started?,
        stopped = &mut stop => return Ok(stopped?),
    };
    tokio::select! {
        typed = console(&database) => typed?,
        stopped = stop => stopped?,
    }
    // A leader hands over first. A return would wait for the next line of input.
    database.shutdown().await;
    std::process::exit(0)
}

/// Executes what is typed, until the input ends.
async fn console(database: &Replicated<OnDisk<Database>>) -> StoreResult<()> {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(sql) = lines.next_line().await? {
        let answer = match sql.trim_start().to_lowercase().starts_with("select") {
            true => database.read(|database| query(database, &sql)).await?,
            false => database.write_anywhere(&sql, Duration::from_secs(10)).await.map_err(Into::into),
        };
        println!("{}", answer.unwrap_or_else(|error| error.to_string()));
    }
    Ok(())
}

fn query(Database(db): &Database, sql: &str) -> StoreResult<String> {
    let db = db.lock().unwrap();
    let mut statement = db.prepare(sql)?;
    let columns = 0..statement.column_count();
    let rows = statement.query_map([], |row| columns.clone().map(|column| row.get(column)).collect())?;
    Ok(format!("{:?}", rows.collect::<Result<Vec<Vec<Value>>, _>>()?))
}
