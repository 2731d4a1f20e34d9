//! A member with a large state, which `cargo xtask large` starts and drives. Its arguments are settings as
//! `NAME=VALUE`. It reads one call per line, `TAG VERB ARGUMENTS`, and answers with the tag and the result.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::time::{Duration, Instant};

use rsl_core::replicated::bindings::Named;
use rsl_core::replicated::{Application, Codec, Replicated, StoreResult};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Entries {
    values: BTreeMap<u64, String>,
}

impl Application for Entries {
    type Command = Vec<u8>;
    type Answer = u64;

    /// Inserts a range of keys. The command holds the first key and the count, followed by padding.
    fn apply(&mut self, command: Vec<u8>) -> u64 {
        let [first, count] = [0, 8].map(|at| u64::decode(&command[at..at + 8]).expect("eight bytes"));
        for key in first..first + count {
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

fn time_digest(state: &impl Application) -> StoreResult<u64> {
    let begun = Instant::now();
    state.state_digest().ok_or("it has no digest")?.digest()?;
    Ok(begun.elapsed().as_micros().try_into()?)
}

async fn answer<A>(member: &Replicated<A>, verb: &str, words: &[&str]) -> StoreResult<u64>
where
    A: Application<Command = Vec<u8>, Answer = u64>,
{
    Ok(match (verb, words) {
        ("write", [first, count, padding]) => {
            let mut command = [first.parse()?, count.parse()?].map(u64::to_le_bytes).concat();
            command.resize(command.len() + padding.parse::<usize>()?, 0);
            member.write_anywhere(&command, Duration::from_secs(100)).await?
        }
        ("read", _) => member.read(|_| 0).await?,
        ("digest", _) => member.read_local(time_digest)?,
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
    let settings = Named::new(std::env::args().skip(1).filter_map(pair).collect())?.settings()?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let member = runtime.block_on(Replicated::start(settings, A::default))?;
    for line in io::stdin().lines() {
        let line = line?;
        let [tag, verb, words @ ..] = &Vec::from_iter(line.split(' '))[..] else { continue };
        match runtime.block_on(answer(&member, verb, words)) {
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
    } else {
        serve::<Entries>()
    }
}
