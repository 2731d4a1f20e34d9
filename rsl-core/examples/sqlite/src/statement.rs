//! Runs the statements of users so that none stops the set or makes its members differ. All members need the
//! same version of SQLite.
//!
//! | danger | rule |
//! |---|---|
//! | `commit`, `pragma`, `attach`, `vacuum`, `analyze` | a write is one of [`KINDS`] |
//! | tables that differ between members | a write names none of [`RESERVED`] |
//! | what a connection remembers, and a restart forgets | each batch has a new connection; temporary and virtual tables are refused |
//! | `random()`, `changes()`, the clock and the like | they fail in a write, also in a trigger, a view or a default |
//! | SQLite draws row ids at random after the largest one | that one is refused |
//! | a deferred foreign key would fail the commit | it cannot be created, because each statement stands alone anyway; an imported one is not enforced |
//! | a conflict or a trigger rolls the whole batch back | the statements before it are repeated |
//! | no end, or no bound on the size | [`MOST_STEPS`] and [`MOST_BYTES`], which are the same on every machine |

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rusqlite::config::DbConfig;
use rusqlite::functions::FunctionFlags;
use rusqlite::hooks::{Action, AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, Error, ErrorCode, Result, ffi};

const KINDS: [&str; 8] = ["insert", "replace", "update", "delete", "with", "create", "alter", "drop"];
/// The notes, and the tables that show or change the layout of the file. SQL cannot compute a name, so a
/// search of the text finds all.
const RESERVED: [&str; 4] = ["rsl_notes", "sqlite_", "pragma_", "dbstat"];
/// The instructions of one statement, enough for some ten thousand rows. Times `MOST_BYTES`, it bounds what a
/// statement can write.
const MOST_STEPS: i32 = 1_000_000;
/// The length of a statement, a value or a row.
const MOST_BYTES: u16 = 10_000;
/// The length of an answer.
const MOST_ANSWER: usize = 1 << 20;

/// The functions that may give another result at another member. SQLite calls those for dates deterministic,
/// although an argument can make them read the clock or the time zone.
const UNSTABLE_FUNCTIONS: &str =
    "select name, narg, flags from pragma_function_list where type = 's' and (flags & 0x800 = 0
    or name in ('date', 'time', 'datetime', 'julianday', 'unixepoch', 'strftime', 'timediff'))";

fn refusal(text: impl Into<String>) -> Error {
    Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_ERROR), Some(text.into()))
}

/// Whether every member gets this error. Any other, such as that of a disk, must end this member and is no
/// answer.
fn is_answer(error: &Error) -> bool {
    use ErrorCode::*;
    // A statement writes to memory alone, so "full" means that `autoincrement` has no number left.
    let common =
        [Unknown, ConstraintViolation, TypeMismatch, TooBig, AuthorizationForStatementDenied, DiskFull];
    error.sqlite_error_code().is_none_or(|code| common.contains(&code))
}

/// The transaction of one batch. Dropping it rolls it back.
pub struct Transaction {
    pub db: Connection,
    accepted: Vec<String>,
    wrote_largest_id: Arc<AtomicBool>,
}

impl Transaction {
    pub fn begin(file: &Path) -> Result<Transaction> {
        let (mut db, wrote_largest_id) = (Connection::open(file)?, Arc::<AtomicBool>::default());
        db.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
        db.execute_batch("pragma foreign_keys = on; pragma cache_spill = off; pragma temp_store = memory")?;
        disable_unstable_functions(&db)?;
        let wrote = Arc::clone(&wrote_largest_id);
        db.update_hook(Some(move |_: Action, _: &str, _: &str, id: i64| {
            wrote.fetch_or(id == i64::MAX, Ordering::Relaxed);
        }))?;
        db.execute_batch("begin")?;
        Ok(Transaction { db, accepted: Vec::new(), wrote_largest_id })
    }

    /// Returns the answer. A statement that fails changes nothing.
    pub fn execute(&mut self, sql: String) -> Result<String> {
        self.db.execute_batch("savepoint statement")?;
        match self.write(&sql) {
            Ok(answer) => {
                self.accepted.push(sql);
                self.db.execute_batch("release statement").map(|()| answer)
            }
            Err(error) if is_answer(&error) => self.undo().map(|()| error.to_string()),
            Err(error) => Err(error),
        }
    }

    /// Undoes the failed statement. If SQLite has rolled back the whole transaction, repeats the accepted
    /// ones.
    fn undo(&mut self) -> Result<()> {
        if !self.db.is_autocommit() {
            return self.db.execute_batch("rollback to statement; release statement");
        }
        self.db.execute_batch("begin")?;
        self.accepted.clone().iter().try_for_each(|sql| self.write(sql).map(drop))
    }

    fn write(&mut self, sql: &str) -> Result<String> {
        let text = sql.trim_start().to_lowercase();
        if !KINDS.iter().any(|kind| text.starts_with(kind)) {
            return Err(refusal(format!("a statement begins with select, {}", KINDS.join(", "))));
        }
        if let Some(name) = RESERVED.iter().find(|name| text.contains(*name)) {
            return Err(refusal(format!("only a select may contain {name}")));
        }
        if ["create", "alter"].iter().any(|kind| text.starts_with(kind)) && text.contains("deferred") {
            return Err(refusal(
                "a foreign key cannot be deferred, because each statement is a transaction of its own",
            ));
        }
        let answer = run_limited(&mut self.db, sql);
        // This comes first, because the answer may depend on a random id.
        if self.wrote_largest_id.swap(false, Ordering::Relaxed) {
            return Err(refusal("the largest row id is reserved"));
        }
        let answer = answer?;
        // This resets the count of deferred violations, which an imported key can raise.
        self.db.execute_batch("pragma defer_foreign_keys = off").map(|()| answer)
    }
}

/// Replaces the functions, because an authorizer is not asked about the default of a column.
fn disable_unstable_functions(db: &Connection) -> Result<()> {
    let mut list = db.prepare(UNSTABLE_FUNCTIONS)?;
    let functions: Result<Vec<(String, i32, i32)>> = list.query_map([], |row| row.try_into())?.collect();
    functions?.into_iter().try_for_each(|(name, arguments, flags)| {
        // With other arguments or flags, this connection could create a schema that no other can read.
        let flags = FunctionFlags::from_bits_truncate(flags) | FunctionFlags::SQLITE_UTF8;
        let why = format!("{name}() may differ between members; select its value and write that");
        db.create_scalar_function(&*name, arguments, flags, move |_| Err::<Value, _>(refusal(&why)))
    })
}

/// Runs one statement within the limits. They do not hold for the notes, which can be long.
pub fn run_limited(db: &mut Connection, sql: &str) -> Result<String> {
    if sql.len() > MOST_BYTES.into() {
        return Err(refusal(format!("a statement has at most {MOST_BYTES} bytes")));
    }
    let usual_length = db.set_limit(Limit::SQLITE_LIMIT_LENGTH, MOST_BYTES.into())?;
    db.progress_handler(MOST_STEPS, Some(|| true))?;
    db.authorizer(Some(authorize))?;
    let answer = run(db, sql).map_err(|error| match error.sqlite_error_code() {
        Some(ErrorCode::OperationInterrupted) => {
            refusal(format!("a statement has at most {MOST_STEPS} steps"))
        }
        _ => error,
    });
    db.authorizer(None::<fn(AuthContext<'_>) -> Authorization>)?;
    db.progress_handler(0, None::<fn() -> bool>)?;
    db.set_limit(Limit::SQLITE_LIMIT_LENGTH, usual_length)?;
    answer
}

fn authorize(context: AuthContext<'_>) -> Authorization {
    match context.action {
        // `alter table` checks the rows with it.
        AuthAction::Pragma { pragma_name: "quick_check", .. } => Authorization::Allow,
        // A second statement on the line never runs, but a pragma takes effect when it is parsed.
        AuthAction::Pragma { .. } | AuthAction::CreateVtable { .. } => Authorization::Deny,
        AuthAction::Insert { .. } if context.database_name == Some("temp") => Authorization::Deny,
        _ => Authorization::Allow,
    }
}

/// Shows the rows of a statement, or how many it has changed.
fn run(db: &Connection, sql: &str) -> Result<String> {
    let (mut statement, before) = (db.prepare(sql)?, db.total_changes());
    let (columns, mut shown, mut length) = (statement.column_count(), Vec::new(), 0);
    let only_reads = statement.readonly();
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        let values: Result<Vec<_>> = (0..columns).map(|column| row.get_ref(column).and_then(value)).collect();
        let row = format!("{:?}", values?);
        length += row.len();
        if length > MOST_ANSWER {
            return Err(refusal(format!("an answer has at most {MOST_ANSWER} bytes")));
        }
        shown.push(row);
    }
    if only_reads || !shown.is_empty() {
        return Ok(format!("[{}]", shown.join(", ")));
    }
    Ok(format!("{} rows changed", db.total_changes() - before))
}

/// The conversion of rusqlite fails at text that is not UTF-8.
fn value(value: ValueRef<'_>) -> Result<Value> {
    match value {
        ValueRef::Text(bytes) => Ok(Value::Text(String::from_utf8_lossy(bytes).into_owned())),
        other => Ok(other.try_into()?),
    }
}
