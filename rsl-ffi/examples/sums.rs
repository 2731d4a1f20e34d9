//! A member that keeps four sums, which `cargo xtask languages` starts and drives. Its arguments are settings
//! as `NAME=VALUE`. It reads one call per line, `TAG VERB ARGUMENTS`, and answers with the tag and the
//! result.

use std::hint::black_box;
use std::io::{self, Read, Write};
use std::path::Path;
use std::task::{Context, Waker};
use std::time::{Duration, Instant, UNIX_EPOCH};

use rsl_core::replicated::bindings::for_restore;
use rsl_core::replicated::{
    Application, Codec, Member, Position, ReadError, Replicated, RequestId, Settings, StateDigest,
    StoreResult, Update, WriteError, restore_backup,
};
use rsl_core::types::Decree;

const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);
const RETENTION: Duration = Duration::from_secs(10);
const MAX_AGE: Duration = Duration::from_secs(5);
/// A read that blocks costs about as much as reading the clock.
const READS_PER_CLOCK: u64 = 100;

#[derive(Default)]
struct Sums([u64; 4]);

impl Application for Sums {
    type Command = Vec<u8>;
    type Answer = u64;

    /// Adds to a sum, and returns its old value. The command holds the sum's index (1 byte), the amount (8
    /// bytes) and padding.
    fn apply(&mut self, command: Vec<u8>) -> u64 {
        let (sum, amount) = (&mut self.0[usize::from(command[0])], u64::decode(&command[1..9]));
        std::mem::replace(sum, *sum + amount.expect("eight bytes"))
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        self.0.iter().try_for_each(|sum| sum.encode(into))
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        self.0
            .iter_mut()
            .try_for_each(|sum| from.read_exact(&mut bytes).map(|()| *sum = u64::from_le_bytes(bytes)))
    }

    fn state_digest(&self) -> Option<&dyn StateDigest> {
        Some(self)
    }
}

impl StateDigest for Sums {
    fn digest(&self) -> StoreResult<u64> {
        Ok(self.0.iter().fold(0, |digest, sum| digest.wrapping_mul(31).wrapping_add(*sum)))
    }
}

/// What `load` repeats.
#[derive(Clone, Copy)]
enum Operation {
    Write,
    Keyed,
    Read,
}

/// Repeats an operation in `tasks` tasks until `end`, and returns how many were answered.
async fn repeat(
    sums: &Replicated<Sums>,
    operation: Operation,
    tasks: u64,
    bytes: &[u8],
    end: Instant,
) -> StoreResult<u64> {
    // The keys differ from those of every other load.
    let run = UNIX_EPOCH.elapsed()?.as_micros();
    let mut running = tokio::task::JoinSet::<StoreResult<u64>>::new();
    for task in 0..tasks {
        let (sums, bytes, prefix) = (sums.clone(), bytes.to_vec(), format!("{run}-{task}-"));
        running.spawn(async move {
            let mut count = 0;
            while Instant::now() < end {
                match operation {
                    Operation::Write => _ = sums.write_anywhere(&bytes, LOAD_TIMEOUT).await?,
                    Operation::Keyed => {
                        let key = format!("{prefix}{count}");
                        sums.write_idempotent(key, &bytes, RETENTION, &bytes, LOAD_TIMEOUT).await?;
                    }
                    Operation::Read => drop(black_box(sums.read(|_| bytes.clone()).await?)),
                }
                count += 1;
            }
            Ok(count)
        });
    }
    running.join_all().await.into_iter().sum()
}

/// Repeats a read that blocks until `end`, and returns how often.
fn repeat_here(read: impl Fn() -> Result<Vec<u8>, ReadError>, end: Instant) -> StoreResult<u64> {
    let mut count = 0;
    while Instant::now() < end {
        for _ in 0..READS_PER_CLOCK {
            black_box(read()?);
        }
        count += READS_PER_CLOCK;
    }
    Ok(count)
}

/// Returns how many commands a subscriber gets until `end`, while `tasks` tasks write.
async fn subscribe(sums: &Replicated<Sums>, tasks: u64, bytes: &[u8], end: Instant) -> StoreResult<u64> {
    let mut subscription = sums.subscribe(None, |sums| sums.0);
    subscription.next().await?;
    let subscriber = tokio::spawn(async move {
        let mut count = 0;
        while Instant::now() < end {
            count += u64::from(matches!(subscription.next().await?, Update::Applied(..)));
        }
        Ok::<u64, ReadError>(count)
    });
    repeat(sums, Operation::Write, tasks, bytes, end).await?;
    // The subscriber may be waiting for a command.
    sums.write_anywhere(&bytes.to_vec(), LOAD_TIMEOUT).await?;
    Ok(subscriber.await??)
}

/// Measures how often a feature works per second.
async fn load(
    sums: &Replicated<Sums>,
    feature: &str,
    [tasks, milliseconds, size]: [u64; 3],
) -> StoreResult<u64> {
    let bytes = vec![0; size.try_into()?];
    let begun = Instant::now();
    let end = begun + Duration::from_millis(milliseconds);
    let count = match feature {
        "write" => repeat(sums, Operation::Write, tasks, &bytes, end).await?,
        "keyed" => repeat(sums, Operation::Keyed, tasks, &bytes, end).await?,
        "read" => repeat(sums, Operation::Read, tasks, &bytes, end).await?,
        "recent" => repeat_here(|| sums.read_recent(MAX_AGE, |_| bytes.clone()), end)?,
        "local" => repeat_here(|| sums.read_local(|_| bytes.clone()), end)?,
        "subscription" => subscribe(sums, tasks, &bytes, end).await?,
        _ => return Err("no such feature".into()),
    };
    Ok(count * 1_000_000 / u64::try_from(begun.elapsed().as_micros())?.max(1))
}

/// Begins a call, and drops it.
fn give_up(call: impl Future) {
    drop(std::pin::pin!(call).poll(&mut Context::from_waker(Waker::noop())));
}

/// Abandons one call of each kind.
fn cancel(sums: &Replicated<Sums>) {
    give_up(sums.leader_changed(sums.leader().map(|leader| leader.id)));
    give_up(sums.ended());
    give_up(sums.watch().changed());
    give_up(sums.stream(Position { decree: Decree(1 << 40), index: 0 }).next());
    give_up(sums.subscribe(None, |sums| sums.0).next());
    give_up(sums.read(|sums| sums.0));
    give_up(sums.write_anywhere(&vec![0; 9], WRITE_TIMEOUT));
}

async fn answer(sums: &Replicated<Sums>, verb: &str, rest: &str) -> StoreResult<u64> {
    let numbers: Vec<u64> = rest.split(' ').filter_map(|word| word.parse().ok()).collect();
    Ok(match (verb, &numbers[..]) {
        ("write", &[client, number, key, amount, padding]) => {
            let command =
                [&[key.try_into()?][..], &amount.to_le_bytes(), &vec![0; padding.try_into()?]].concat();
            match number {
                0 => sums.write_anywhere(&command, WRITE_TIMEOUT).await?,
                _ => sums.write_once_anywhere(RequestId { client, number }, &command, WRITE_TIMEOUT).await?,
            }
        }
        ("read", &[key]) => sums.read(|sums| usize::try_from(key).map(|key| sums.0[key])).await??,
        ("run", _) => sums.watch().borrow().run,
        ("lead", _) => {
            sums.transfer_leadership_to(rest.parse()?).await.then_some(0).ok_or("it does not lead")?
        }
        ("cancel", _) => {
            cancel(sums);
            0
        }
        ("members", _) => sums.set_members(Member::list(rest)?).await.map(|()| 0)?,
        ("checkpoint", _) => sums.checkpoint().await.map(|_| 0)?,
        ("backup", _) => sums.backup(rest).await.map(|()| 0)?,
        ("load", &[tasks, milliseconds, size]) => {
            load(sums, rest.rsplit(' ').next().unwrap_or_default(), [tasks, milliseconds, size]).await?
        }
        _ => return Err("no such call".into()),
    })
}

fn main() -> StoreResult<()> {
    let pair =
        |argument: String| argument.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
    let settings = Settings::named(std::env::args().skip(1).filter_map(pair))?;
    if let Some(backup) = std::env::var_os("RESTORE") {
        let (directory, id, members) = for_restore(settings.clone())?;
        restore_backup(Path::new(&backup), &directory, id, &members)?;
    }
    let (sender, mut lines) = tokio::sync::mpsc::unbounded_channel();
    std::thread::spawn(move || {
        io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
        let sums = Replicated::start(settings, Sums::default).await?;
        while let Some(line) = lines.recv().await {
            let sums = sums.clone();
            tokio::spawn(async move {
                let mut words = line.splitn(3, ' ');
                let [tag, verb, rest] = [(); 3].map(|()| words.next().unwrap_or_default());
                match answer(&sums, verb, rest).await {
                    Ok(value) => println!("{tag} ok {value}"),
                    Err(error) if error.downcast_ref().is_some_and(WriteError::is_not_executed) => {
                        println!("{tag} refused {error}");
                    }
                    Err(error) => println!("{tag} unknown {error}"),
                }
            });
        }
        sums.shutdown().await;
        Ok(())
    })
}
