//! A member with a large state, which `cargo xtask large` and `cargo xtask bulk` start and drive. Its
//! arguments are settings as `NAME=VALUE`. It reads one call per line, `TAG VERB ARGUMENTS`, and answers with
//! the tag and the result.

use std::any::Any;
use std::collections::BTreeMap;
use std::hint::black_box;
use std::io::{self, BufRead as _, BufReader, BufWriter, Read, Write};
use std::ops::Range;
use std::time::{Duration, Instant};

use rpds::RedBlackTreeMapSync;
use rsl_core::replicated::{
    Application, Codec, Position, Replicated, Settings, Snapshot, StateDigest, StoreResult, Update,
};
use rsl_core::types::Decree;
use serde::{Deserialize, Serialize};

const WRITE_TIMEOUT: Duration = Duration::from_secs(100);
/// The length of a command of `burst`.
const COMMAND_LEN: usize = 100;

/// The keys that a command sets. It holds the first key and the count, followed by padding.
fn keys_in(command: &[u8]) -> Range<u64> {
    let [first, count] = [0, 8].map(|at| u64::decode(&command[at..at + 8]).expect("eight bytes"));
    first..first + count
}

#[derive(Default, Serialize, Deserialize)]
struct Entries {
    values: BTreeMap<u64, String>,
}

impl Application for Entries {
    type Command = Vec<u8>;
    type Answer = u64;

    fn apply(&mut self, command: Vec<u8>) -> u64 {
        for key in keys_in(&command) {
            self.values.insert(key, "x".repeat(100));
        }
        self.values.len() as u64
    }

    rsl_core::serde_state!(Entries);
}

/// The same state with a snapshot.
#[derive(Default, Serialize, Deserialize)]
struct WithSnapshot(Entries);

impl Application for WithSnapshot {
    type Command = Vec<u8>;
    type Answer = u64;

    fn apply(&mut self, command: Vec<u8>) -> u64 {
        self.0.apply(command)
    }

    rsl_core::serde_state!(WithSnapshot, snapshot: copy);
}

/// The same state without a digest.
#[derive(Default)]
struct Unchecked(Entries);

impl Application for Unchecked {
    type Command = Vec<u8>;
    type Answer = u64;

    fn apply(&mut self, command: Vec<u8>) -> u64 {
        self.0.apply(command)
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        self.0.save(into)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        self.0.load(from)
    }
}

/// The same entries with a pause that does not grow with their number. A clone of a persistent map shares its
/// nodes, and each change updates the digest. The price is `save` and `load` by hand.
#[derive(Clone, Default)]
struct Persistent {
    values: RedBlackTreeMapSync<u64, String>,
    /// The sum of the hashes of all entries.
    digest: u64,
}

impl Persistent {
    /// Every change passes through here, also those of a load. So the proof of a checkpoint notices if the
    /// digest has drifted from the entries.
    fn set(&mut self, key: u64, value: String) {
        let replaced = self.values.get(&key).map_or(0, |old| entry_hash(key, old));
        self.digest = self.digest.wrapping_sub(replaced).wrapping_add(entry_hash(key, &value));
        self.values.insert_mut(key, value);
    }
}

/// A hash that is the same in every process and build.
fn entry_hash(key: u64, value: &str) -> u64 {
    twox_hash::XxHash64::oneshot(key, value.as_bytes())
}

impl Application for Persistent {
    type Command = Vec<u8>;
    type Answer = u64;

    fn apply(&mut self, command: Vec<u8>) -> u64 {
        for key in keys_in(&command) {
            self.set(key, "x".repeat(100));
        }
        self.values.size() as u64
    }

    /// Writes one line of JSON for each entry.
    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        let mut into = BufWriter::new(into);
        for entry in &self.values {
            serde_json::to_writer(&mut into, &entry)?;
            into.write_all(b"\n")?;
        }
        into.flush()
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        for line in BufReader::new(from).lines() {
            let (key, value) = serde_json::from_str(&line?)?;
            self.set(key, value);
        }
        Ok(())
    }

    fn snapshot(&self) -> Option<Snapshot> {
        let copy = self.clone();
        Some(Box::new(move |into| copy.save(into)))
    }

    fn state_digest(&self) -> Option<&dyn StateDigest> {
        Some(self)
    }
}

impl StateDigest for Persistent {
    fn digest(&self) -> StoreResult<u64> {
        Ok(self.digest)
    }
}

/// The microseconds that `work` takes, without the drop of its result.
fn time<T>(work: impl FnOnce() -> StoreResult<T>) -> StoreResult<u64> {
    let begun = Instant::now();
    let _result = black_box(work()?);
    Ok(begun.elapsed().as_micros().try_into()?)
}

fn time_digest(state: &impl Application) -> StoreResult<u64> {
    time(|| state.state_digest().ok_or("it has no digest")?.digest())
}

/// Times a save into `bytes` or a load from there, by the state helper or by `serde_json` alone.
fn time_bytes(state: &dyn Any, verb: &str, bytes: &mut Vec<u8>) -> StoreResult<u64> {
    let state: &Entries = state.downcast_ref().ok_or("only the plain state is timed")?;
    if verb.ends_with("save") {
        bytes.clear();
    }
    let mut loaded = Entries::default();
    match verb {
        "save" => time(|| Ok(state.save(bytes)?)),
        "load" => time(|| Ok(loaded.load(&mut &bytes[..])?)),
        "plain-save" => time(|| Ok(serde_json::to_writer(bytes, state)?)),
        _ => time(|| Ok(serde_json::from_slice::<Entries>(bytes)?)),
    }
}

/// Writes `count` commands that change nothing. Returns a decree from which a stream has them all.
async fn burst<A>(member: &Replicated<A>, count: u64, writers: u64) -> StoreResult<u64>
where
    A: Application<Command = Vec<u8>, Answer = u64>,
{
    let ((), stream) = member.follow(|_| ()).await?;
    let mut running = tokio::task::JoinSet::<StoreResult<()>>::new();
    for writer in 0..writers {
        let member = member.clone();
        running.spawn(async move {
            let mut command = vec![b'x'; COMMAND_LEN];
            command[..16].fill(0);
            for _ in 0..(count + writer) / writers {
                member.write_anywhere(&command, WRITE_TIMEOUT).await?;
            }
            Ok(())
        });
    }
    running.join_all().await.into_iter().collect::<StoreResult<()>>()?;
    Ok(stream.position().decree.0)
}

/// The microseconds that a subscriber takes for `count` commands that are applied already.
async fn time_backlog<A: Application>(member: &Replicated<A>, from: Decree, count: u64) -> StoreResult<u64> {
    let begun = Instant::now();
    let mut subscription = member.subscribe(Some(Position { decree: from, index: 0 }), |_| ());
    for _ in 0..count {
        if let Update::State(()) = black_box(subscription.next().await?) {
            return Err("the backlog exceeds the setting stream_memory".into());
        }
    }
    Ok(begun.elapsed().as_micros().try_into()?)
}

/// The microseconds that it takes to copy `count` commands, each into a `Vec` of its own.
fn time_plain_backlog(count: usize) -> StoreResult<u64> {
    let commands = vec![b'x'; count * COMMAND_LEN];
    time(|| {
        for command in commands.chunks(COMMAND_LEN) {
            black_box(command.to_vec());
        }
        Ok(())
    })
}

/// `saved` has the bytes of the last timed save.
async fn answer<A>(
    member: &Replicated<A>,
    verb: &str,
    words: &[&str],
    saved: &mut Vec<u8>,
) -> StoreResult<u64>
where
    A: Application<Command = Vec<u8>, Answer = u64>,
{
    Ok(match (verb, words) {
        ("write", [first, count, padding]) => {
            let mut command = [first.parse()?, count.parse()?].map(u64::to_le_bytes).concat();
            command.resize(command.len() + padding.parse::<usize>()?, 0);
            member.write_anywhere(&command, WRITE_TIMEOUT).await?
        }
        ("read", _) => member.read(|_| 0).await?,
        ("digest", _) => member.read_local(time_digest)??,
        ("save" | "load" | "plain-save" | "plain-load", _) => {
            member.read_local(|state| time_bytes(state, verb, saved))??
        }
        ("burst", [count, writers]) => burst(member, count.parse()?, writers.parse()?).await?,
        ("backlog", [from, count]) => time_backlog(member, Decree(from.parse()?), count.parse()?).await?,
        ("plain-backlog", [count]) => time_plain_backlog(count.parse()?)?,
        ("run", _) => member.watch().borrow().run,
        ("lead", [id]) => {
            member.transfer_leadership_to(id.parse()?).await.then_some(0).ok_or("it does not lead")?
        }
        _ => return Err("no such call".into()),
    })
}

fn serve<A: Application<Command = Vec<u8>, Answer = u64> + Default>() -> StoreResult<()> {
    let pair =
        |argument: String| argument.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
    let settings = Settings::named(std::env::args().skip(1).filter_map(pair))?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let member = runtime.block_on(Replicated::start(settings, A::default))?;
    let mut saved = Vec::new();
    for line in io::stdin().lines() {
        let line = line?;
        let [tag, verb, words @ ..] = &Vec::from_iter(line.split(' '))[..] else { continue };
        match runtime.block_on(answer(&member, verb, words, &mut saved)) {
            Ok(value) => println!("{tag} ok {value}"),
            Err(error) => println!("{tag} unknown {error}"),
        }
    }
    runtime.block_on(member.shutdown());
    Ok(())
}

fn main() -> StoreResult<()> {
    if std::env::args().any(|argument| argument == "prove_checkpoints=off") {
        serve::<Unchecked>()
    } else if std::env::args().any(|argument| argument == "snapshot") {
        serve::<WithSnapshot>()
    } else if std::env::args().any(|argument| argument == "persistent") {
        serve::<Persistent>()
    } else {
        serve::<Entries>()
    }
}
