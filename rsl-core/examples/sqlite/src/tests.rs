//! Statements that could stop the set or make its members differ, in one batch and on three members.

use std::path::Path;

use rsl_core::testing::TestSet;
use rusqlite::Connection;

use super::*;
use crate::statement::Transaction;

const SCHEMA: [&str; 12] = [
    "create table author (id integer primary key, name unique check (name != ''))",
    "create table book (author references author (id))",
    "create table strict_keys (key unique on conflict rollback)",
    "create table counted (id integer primary key autoincrement, must not null)",
    "create table stamped (text, at default current_timestamp, luck default (random()))",
    "create table guarded (number)",
    "create trigger forbid before insert on guarded when new.number = 1 begin select raise(rollback, 'forbidden'); end",
    "create trigger track after insert on guarded begin insert into book values (last_insert_rowid()); end",
    "create view dice as select random() as number",
    "create view endless as with recursive up (n) as (values (1) union all select n + 1 from up) select n from up",
    "insert into author values (1, 'anna')",
    "insert into strict_keys values (1)",
];

/// Each statement, and a part of its answer.
const REFUSED: &[(&str, &str)] = &[
    ("insert into book values (7)", "FOREIGN KEY"),
    ("insert or fail into book values (7), (abs(-9223372036854775808))", "overflow"),
    (
        "create table late (author references author (id) deferrable initially/**/DEFERRED)",
        "cannot be deferred",
    ),
    ("pragma defer_foreign_keys = on", "begins with"),
    ("delete from book; pragma query_only = on", "not authorized"),
    ("delete from author; commit", "Multiple statements"),
    ("commit", "begins with"),
    ("rollback", "begins with"),
    ("savepoint statement", "begins with"),
    ("attach ':memory:' as other", "begins with"),
    ("vacuum", "begins with"),
    ("analyze", "begins with"),
    ("", "begins with"),
    ("insert into strict_keys values (2), (1)", "UNIQUE"),
    ("insert or rollback into author values (1, 'again')", "UNIQUE"),
    ("insert into guarded values (1)", "forbidden"),
    ("drop table \"RSL_notes\"", "rsl_notes"),
    ("create table child (key references rsl_notes (note))", "rsl_notes"),
    ("create table pages as select rootpage from sqlite_schema", "sqlite_"),
    ("create table pages as select * from dbstat", "dbstat"),
    ("create table pages as select * from pragma_page_count", "pragma_"),
    ("create temp table scratch (a)", "not authorized"),
    ("create table temp.scratch (a)", "not authorized"),
    ("create trigger temp.scratch after insert on author begin select 1; end", "not authorized"),
    ("create virtual table words using fts5 (text)", "not authorized"),
    ("insert into author (name) select n from endless", "steps"),
    ("insert into author (name) select count(*) from endless", "steps"),
    ("insert into author (name) values (zeroblob(900000000))", "too big"),
    ("with many as (select zeroblob(9000) from endless) select * from many", "an answer has"),
    ("insert into author (name) values (last_insert_rowid())", "last_insert_rowid()"),
    ("insert into author (name) values (changes())", "changes()"),
    ("insert into author (name) values (total_changes())", "total_changes()"),
    ("insert into author (name) values (randomblob(4))", "randomblob()"),
    ("insert into author (name) values (datetime('n' || 'ow'))", "datetime()"),
    ("insert into author (name) values (unixepoch())", "unixepoch()"),
    ("insert into author (name) select number from dice", "random()"),
    ("insert into guarded values (2)", "last_insert_rowid()"),
    ("insert into stamped (luck) values (1)", "current_timestamp()"),
    ("insert into stamped (at) values (1)", "random()"),
    ("create index lucky on stamped (random())", "non-deterministic"),
    ("insert into author (id) values (9223372036854775807), (null)", "largest row id"),
    ("update author set id = 9223372036854775807", "largest row id"),
    ("insert or ignore into counted values (9223372036854775807, null), (null, 1)", "full"),
    ("insert into author (name) values (?)", "parameters"),
];

fn open(directory: &Path) -> StoreResult<Database> {
    Database::open(&directory.join("test.db"), None)
}

fn rows(database: &Database) -> Vec<String> {
    let tables = ["author", "book", "strict_keys", "counted", "stamped", "guarded"];
    let rows = tables.map(|table| format!("select rowid, * from {table}"));
    let queries = rows.iter().map(String::as_str).chain(["select name from sqlite_schema"]);
    queries.map(|sql| database.query(sql).unwrap()).collect()
}

/// Applies the schema and these statements as one batch. Returns their answers and the rows.
fn batch(statements: &[&str]) -> (Vec<String>, Vec<String>) {
    let directory = tempfile::tempdir().unwrap();
    let database = open(directory.path()).unwrap();
    let mut transaction = Transaction::begin(&directory.path().join("test.db")).unwrap();
    let answers = SCHEMA.iter().chain(statements).map(|sql| transaction.execute(sql.to_string()).expect(sql));
    let answers = answers.skip(SCHEMA.len()).collect();
    transaction.db.execute_batch("commit").unwrap();
    (answers, rows(&database))
}

#[test]
fn a_refused_statement_leaves_the_rest_of_its_batch_intact() {
    let after = "insert into book values (1)";
    let (_, expected) = batch(&[after]);
    for (sql, words) in REFUSED {
        let (answers, rows) = batch(&[sql, after]);
        assert!(answers[0].contains(words), "{sql}: {answers:?}");
        assert_eq!(rows, expected, "{sql}");
    }
}

#[test]
fn ordinary_statements_work() {
    let deep = format!("update author set name = 1{}", "+1".repeat(990));
    let table = [
        (
            "insert into author (name) values (upper('bo')) returning id, name",
            r#"[[Integer(2), Text("BO")]]"#,
        ),
        ("insert into book select value from json_each('[1, 2]')", "2 rows changed"),
        ("with odd as (select cast(x'ff' as text)) select * from odd", "[[Text(\"\u{fffd}\")]]"),
        ("alter table author add column born check (born > 0)", "0 rows changed"),
        ("alter table counted rename to numbered", "0 rows changed"),
        ("alter table numbered rename to counted", "0 rows changed"),
        ("create index births on author (born)", "0 rows changed"),
        ("drop view dice", "0 rows changed"),
        (&format!("{deep} where id = 1"), "1 rows changed"),
    ];
    assert_eq!(batch(&table.map(|(sql, _)| sql)).0, table.map(|(_, answer)| answer));
}

#[tokio::test]
async fn the_set_survives_faults_and_any_statement() {
    let mut set = TestSet::start_on_disk(3, open).await;
    for sql in SCHEMA {
        set.write(&sql.to_owned()).await;
    }
    // The endless ones would take most of the time.
    let refused: Vec<_> =
        REFUSED.iter().map(|(sql, _)| *sql).filter(|sql| !sql.contains("endless")).collect();
    let command = |number: u64| match (number % 5, number / 5 % 1000) {
        (0, id) => format!("replace into author values ({}, 'name {id}')", id % 8),
        (1, id) => format!("insert into book values ({})", id % 8),
        (2, id) => format!("delete from book where author = {}", id % 8),
        (_, index) => refused[index as usize % refused.len()].to_owned(),
    };
    assert_eq!(set.shake(1, 4, command, |database| rows(database)).await, Ok(()));

    let typed = async |sql: &str| execute(set.member(0), sql.into()).await.map_err(|error| error.to_string());
    assert_eq!(typed("select typeof(random())").await.unwrap(), r#"[[Text("integer")]]"#);
    assert!(typed("select count(*) from endless").await.unwrap_err().contains("steps"));
    assert!(typed("select 1; pragma cache_size = 1").await.unwrap_err().contains("not authorized"));
}

#[tokio::test]
async fn the_program_ends_with_its_replica() {
    let set = TestSet::start_on_disk(1, open).await;
    Connection::open(set.directory(0).join("store/test.db"))
        .unwrap()
        .execute_batch("drop table rsl_notes")
        .unwrap();
    assert!(execute(set.member(0), "create table any (a)".into()).await.is_err());
    let error = serve(set.member(0), std::future::pending()).await.unwrap_err();
    assert!(error.to_string().contains("no such table: rsl_notes"), "{error}");
}
