//! An import at the leader, and users with cheap writes at another member. It is written against the
//! interface of release 1.3.0, for the release check "earlier releases".
//!
//! The import awaits each chunk, so the set is never overloaded. The arguments are settings, as `NAME=VALUE`.
//!
//! | line | what it does |
//! |---|---|
//! | `begin import` | imports one chunk after the other, if this member leads |
//! | `users` | makes the users' writes, if this member does not lead, and says whether any was refused |
//! | `end import` | awaits the last chunk, if this member imports |
//! | `show` | reads the number of commands |
//! | `checkpoint` | takes a checkpoint, if this member leads |

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rsl_core::replicated::{Application, Replicated, Settings, StoreResult, WriteError};
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// A command is the number of milliseconds that it takes. A chunk outlasts the majority timeout.
const CHUNK: [u64; 50] = [50; 50];
const USER_WRITES: usize = 1000;
const USER_PAUSE: Duration = Duration::from_millis(10);
/// It is enough for four chunks.
const USER_TIMEOUT: Duration = Duration::from_secs(10);

/// Until it is set, commands take no time, so that a restart does not sit through all imports again.
static HAS_CAUGHT_UP: AtomicBool = AtomicBool::new(false);
static IS_IMPORTING: AtomicBool = AtomicBool::new(false);

#[derive(Default)]
struct Commands(u64);

impl Application for Commands {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, milliseconds: u64) {
        if HAS_CAUGHT_UP.load(Ordering::SeqCst) {
            thread::sleep(Duration::from_millis(milliseconds));
        }
        self.0 += 1;
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        Ok(serde_json::to_writer(into, &self.0)?)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        self.0 = serde_json::from_reader(from)?;
        Ok(())
    }
}

type Member = Replicated<Commands>;
type Import = JoinHandle<Result<(), WriteError>>;

async fn import(member: Member) -> Result<(), WriteError> {
    while IS_IMPORTING.load(Ordering::SeqCst) {
        member.write_many(&CHUNK).await?;
    }
    Ok(())
}

async fn users(member: &Member) -> StoreResult<String> {
    let mut writes = Vec::new();
    for _ in 0..USER_WRITES {
        let member = member.clone();
        writes.push(tokio::spawn(async move { member.write_anywhere(&0, USER_TIMEOUT).await }));
        sleep(USER_PAUSE).await;
    }
    let mut outcomes = BTreeSet::new();
    for write in writes {
        match write.await? {
            Ok(()) => outcomes.insert("answered"),
            Err(WriteError::Busy) => outcomes.insert("busy"),
            Err(error) if error.is_not_executed() => outcomes.insert("refused"),
            // On a slow machine, any library lets a write time out.
            Err(_) => continue,
        };
    }
    let report = if !outcomes.contains("answered") {
        "no write is answered"
    } else if outcomes.contains("busy") {
        "some writes are Busy"
    } else if outcomes.contains("refused") {
        "some writes are refused, but not as Busy"
    } else {
        "no write is refused"
    };
    Ok(report.to_owned())
}

async fn answer(member: &Member, running: &mut Option<Import>, line: &str) -> StoreResult<String> {
    Ok(match line {
        "begin import" if member.is_leader() => {
            IS_IMPORTING.store(true, Ordering::SeqCst);
            *running = Some(tokio::spawn(import(member.clone())));
            "begun".to_owned()
        }
        "users" if running.is_none() && !member.is_leader() => users(member).await?,
        "end import" if let Some(import) = running.take() => {
            IS_IMPORTING.store(false, Ordering::SeqCst);
            // After an election, the users have had no import beside them.
            import.await?.map_or_else(|error| format!("perhaps done: {error}"), |()| "ended".to_owned())
        }
        "begin import" | "users" | "end import" => "not done: that is for another member".to_owned(),
        "show" => match member.read(|commands| commands.0).await {
            Ok(count) => {
                HAS_CAUGHT_UP.store(true, Ordering::SeqCst);
                count.to_string()
            }
            Err(error) => format!("not done: {error}"),
        },
        "checkpoint" => match member.checkpoint().await {
            Ok(_) => "0".to_owned(),
            Err(error) => format!("not done: {error}"),
        },
        _ => return Err(format!("no such request: {line}").into()),
    })
}

#[tokio::main]
async fn main() -> StoreResult<()> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let settings = Settings::named(arguments.iter().filter_map(|setting| setting.split_once('=')))?;
    let member = Replicated::start(settings, Commands::default).await?;
    let mut import = None;
    for line in io::stdin().lines() {
        println!("{}", answer(&member, &mut import, &line?).await?);
    }
    member.shutdown().await;
    Ok(())
}
