//! An SQLite database that is replicated: `cargo run -- 1 existing.db`, and the same with 2 and 3. Statements that change the
//! database are typed into the leader; `select` works at every member.
//!
//! All members execute the same statements, so these must give the same result everywhere: no `random()`, no
//! `current_timestamp`.

use std::error::Error;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Mutex;

use rsl_core::replicated::{Application, Member, Replicated, Settings};
use rusqlite::Connection;
use tokio::io::{AsyncBufReadExt as _, BufReader};

struct Database {
    connection: Mutex<Connection>,
    /// Where a checkpoint is taken and loaded.
    copy: PathBuf,
}

impl Database {
    /// Begins with a copy of an existing file, the same for every member. The log and the checkpoints are the durable state, so
    /// the working copy is in memory.
    fn create(existing: Option<&PathBuf>, copy: PathBuf) -> Database {
        let mut connection = Connection::open_in_memory().expect("SQLite has memory");
        if let Some(file) = existing {
            connection.restore("main", file, None::<fn(_)>).expect("the database can be read");
        }
        Database { connection: Mutex::new(connection), copy }
    }

    fn query(&self, sql: &str) -> rusqlite::Result<String> {
        let connection = self.connection.lock().expect("no thread panics");
        let mut statement = connection.prepare(sql)?;
        let columns = statement.column_count();
        let row = |row: &rusqlite::Row<'_>| -> rusqlite::Result<String> {
            let values: Result<Vec<String>, _> =
                (0..columns).map(|column| row.get_ref(column).map(|value| format!("{value:?}"))).collect();
            Ok(values?.join(" | "))
        };
        let rows: Result<Vec<String>, _> = statement.query_map([], row)?.collect();
        Ok(rows?.join("\n"))
    }
}

impl Application for Database {
    /// An SQL statement.
    type Command = String;
    /// How many rows have changed, or why none.
    type Answer = String;

    fn apply(&mut self, sql: String) -> String {
        let connection = self.connection.get_mut().expect("no thread panics");
        match connection.execute_batch(&sql) {
            Ok(()) => format!("{} rows changed", connection.changes()),
            Err(error) => error.to_string(),
        }
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        let connection = self.connection.lock().expect("no thread panics");
        connection.backup("main", &self.copy, None).map_err(io::Error::other)?;
        drop(connection);
        io::copy(&mut std::fs::File::open(&self.copy)?, &mut &mut *into)?;
        std::fs::remove_file(&self.copy)
    }

    fn load(&mut self, mut from: &mut dyn Read) -> io::Result<()> {
        io::copy(&mut from, &mut std::fs::File::create(&self.copy)?)?;
        let connection = self.connection.get_mut().expect("no thread panics");
        connection.restore("main", &self.copy, None::<fn(_)>).map_err(io::Error::other)?;
        std::fs::remove_file(&self.copy)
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
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let id = arguments.next().ok_or("which member: 1, 2 or 3?")?;
    let existing = arguments.next().map(PathBuf::from);
    let member = |id: &str| Member::new(id, &format!("127.0.0.1:43{id}0"));
    let members = [member("1")?, member("2")?, member("3")?];
    let settings = Settings::new("sqlite-data", &id, &members)?;
    let copy = std::env::temp_dir().join(format!("sqlite-copy-{id}-{}", std::process::id()));
    let create = move || Database::create(existing.as_ref(), copy.clone());
    let mut stop = std::pin::pin!(stop_signal());
    let database = tokio::select! {
        started = Replicated::start(settings, create) => started?,
        stopped = &mut stop => return Ok(stopped?),
    };

    tokio::select! {
        typed = console(&database) => typed?,
        stopped = stop => stopped?,
    }
    // A leader hands over first.
    database.shutdown().await;
    // A return would wait for the next line of input.
    std::process::exit(0)
}

/// Executes what is typed, until the input ends.
async fn console(database: &Replicated<Database>) -> Result<(), Box<dyn Error>> {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(sql) = lines.next_line().await? {
        if sql.trim_start().to_lowercase().starts_with("select") {
            match database.read(|database| database.query(&sql)).await? {
                Ok(rows) => println!("{rows}"),
                Err(error) => println!("{error}"),
            }
        } else {
            match database.write(&sql).await {
                Ok(answer) => println!("{answer}"),
                Err(error) => println!("{error}"),
            }
        }
    }
    Ok(())
}
