//! The SQLite file as a replicated state: batches, notes and copies.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use rsl_core::replicated::{Batch, DiskApplication, Notes, Snapshot, StoreResult};
use rusqlite::{Connection, OpenFlags, OptionalExtension as _};
use tempfile::NamedTempFile;

use crate::statement::{self, Transaction};

pub struct Database {
    file: PathBuf,
    /// It never runs a user's statement.
    own: Mutex<Connection>,
}

impl Database {
    /// A new file begins as a copy of `existing`, which is the same for every member.
    pub fn open(file: &Path, existing: Option<String>) -> StoreResult<Database> {
        let mut db = Connection::open(file)?;
        if !db.table_exists(None, "rsl_notes")? {
            existing.map_or(Ok(()), |existing| db.restore("main", existing, None::<fn(_)>))?;
            db.execute_batch("pragma journal_mode = wal; create table rsl_notes (key primary key, note)")?;
        }
        Ok(Database { file: std::path::absolute(file)?, own: Mutex::new(db) })
    }

    /// Runs a statement at this member alone. It cannot write, so it may use any function.
    pub fn query(&self, sql: &str) -> StoreResult<String> {
        Ok(statement::run_limited(&mut self.reader()?, sql)?)
    }

    fn reader(&self) -> rusqlite::Result<Connection> {
        Connection::open_with_flags(&self.file, OpenFlags::SQLITE_OPEN_READ_ONLY)
    }

    /// A copy is as large as the database, so it belongs on the same disk.
    fn temporary_file(&self) -> io::Result<NamedTempFile> {
        NamedTempFile::new_in(self.file.with_file_name(""))
    }
}

/// Stores the notes in the open transaction, and ends that.
fn commit(db: &Connection, notes: Notes) -> StoreResult<()> {
    for row in notes {
        db.execute("replace into rsl_notes values (?, ?)", row)?;
    }
    Ok(db.execute_batch("commit")?)
}

impl DiskApplication for Database {
    type Command = String;
    type Answer = String;

    fn apply(&mut self, batch: Batch<'_, String, String>) -> StoreResult<()> {
        let mut transaction = Transaction::begin(&self.file)?;
        let notes = batch.run(|sql, _| transaction.execute(sql))?;
        commit(&transaction.db, notes)
    }

    /// SQLite makes every transaction durable.
    fn sync(&mut self, notes: Notes) -> StoreResult<()> {
        let db = self.own.get_mut().unwrap();
        db.execute_batch("begin")?;
        commit(db, notes)
    }

    fn note(&self, key: u32) -> StoreResult<Option<Vec<u8>>> {
        let sql = "select note from rsl_notes where key = ?";
        Ok(self.own.lock().unwrap().query_row(sql, [key], |row| row.get(0)).optional()?)
    }

    fn snapshot(&self) -> StoreResult<Snapshot> {
        let (reader, mut copy) = (self.reader()?, self.temporary_file()?);
        // The first read fixes what the transaction sees.
        reader.execute_batch("begin; select 1 from rsl_notes where key < 0")?;
        Ok(Box::new(move |into| {
            reader.backup("main", &copy, None::<fn(_)>).map_err(io::Error::other)?;
            // The notes are this member's own.
            let cleared = Connection::open(&copy).and_then(|db| db.execute("delete from rsl_notes", []));
            cleared.map_err(io::Error::other).and_then(|_| io::copy(&mut copy, into)).map(drop)
        }))
    }

    fn load(&mut self, from: &mut dyn Read) -> StoreResult<()> {
        let mut copy = self.temporary_file()?;
        io::copy(from, &mut copy)?;
        // The copy replaces the whole file, so it gets this member's notes first.
        let db = Connection::open(&copy)?;
        db.execute("attach ? as own", [self.file.to_str().ok_or("the path is not UTF-8")?])?;
        db.execute_batch("insert into main.rsl_notes select * from own.rsl_notes")?;
        db.close().map_err(|(_, error)| error)?;
        Ok(self.own.get_mut().unwrap().restore("main", &copy, None::<fn(_)>)?)
    }
}
