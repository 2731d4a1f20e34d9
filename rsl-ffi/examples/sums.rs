//! A member that keeps four sums, which `cargo xtask languages` starts and drives. Its arguments are settings
//! as `NAME=VALUE`. It reads one call per line, `TAG VERB ARGUMENTS`, and answers with the tag and the
//! result.

use std::io::{self, Read, Write};
use std::path::Path;
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use rsl_core::replicated::bindings::for_restore;
use rsl_core::replicated::{
    Application, Codec, Member, Position, Replicated, RequestId, Settings, StateDigest, StoreResult,
    WriteError, restore_backup,
};
use rsl_core::types::Decree;

const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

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

/// Measures the writes per second of `tasks` tasks, each with one write in flight.
async fn load(sums: &Replicated<Sums>, tasks: u64, time: Duration) -> StoreResult<u64> {
    let (begun, mut running) = (Instant::now(), tokio::task::JoinSet::new());
    for sums in (0..tasks).map(|_| sums.clone()) {
        running.spawn(async move {
            let (command, mut count) = (vec![0; 100], 0);
            while begun.elapsed() < time {
                sums.write_anywhere(&command, 30 * WRITE_TIMEOUT).await?;
                count += 1;
            }
            Ok::<u64, WriteError>(count)
        });
    }
    let count: u64 = running.join_all().await.into_iter().sum::<Result<_, _>>()?;
    Ok(count * 1_000_000 / u64::try_from(begun.elapsed().as_micros())?)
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
        ("load", &[tasks, milliseconds]) => load(sums, tasks, Duration::from_millis(milliseconds)).await?,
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
