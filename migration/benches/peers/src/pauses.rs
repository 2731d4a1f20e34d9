//! How long clients wait when the leader fails or changes. They are in the process of the first node, which
//! always survives.

use std::error::Error;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::Child;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

use rsl_core::replicated::{Replicated, WriteError};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use crate::Library;
use crate::async_peer::{Counter, lead, member, start};
use crate::client::payload;
use crate::mesh::{NODES, Processes};
use crate::tasks::runtime;

/// After this time all members follow the leader, and nothing is under way.
pub const SETTLE: Duration = Duration::from_millis(400);
/// A longer pause is an error.
pub const LONGEST: Duration = Duration::from_secs(30);

/// How the process of a leader fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Failure {
    /// Its connections close.
    Killed,
    /// They stay open, as when its machine or network fails.
    Silent,
}

impl Failure {
    pub fn strike(self, process: &Child) -> std::io::Result<()> {
        let signal = if self == Failure::Killed { Signal::KILL } else { Signal::STOP };
        Ok(kill_process(Pid::from_child(process), signal)?)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Event {
    /// The process that leads the given number of sets fails. The pause lasts until each set has answered a
    /// write.
    Fails(Failure, u16),
    /// The longest wait of a client that writes every millisecond, during `transfer_leadership_to`.
    Handover,
    /// The same while a fourth member is added and removed.
    Change,
    /// From the answer to the only write of an idle set until a follower has applied it.
    LastWrite,
}

pub fn measure(event: Event, dir: &Path) -> Result<Duration, Box<dyn Error>> {
    let sets = if let Event::Fails(_, sets) = event { sets } else { 1 };
    let mut others = Processes::default();
    for id in 2..=NODES + u64::from(event == Event::Change) {
        others.start(Library::RslAsync, dir, id, &[format!("--sets={sets}")])?;
    }
    runtime(1)?.block_on(async {
        let counters = start::<Counter>(Library::RslAsync, 1, sets, dir).await?;
        // Member 2 leads if its process is to fail or to write.
        for counter in &counters {
            lead(counter, if matches!(event, Event::Handover | Event::Change) { 1 } else { 2 }).await?;
        }
        sleep(SETTLE).await;
        let (counter, second) = (&counters[0], &mut others.0[0]);
        let pause = match event {
            Event::Fails(failure, _) => fail_over(&counters, failure, second).await,
            Event::Handover => longest_wait(counter, lead(counter, 2)).await,
            Event::Change => longest_wait(counter, add_and_remove(counter)).await,
            Event::LastWrite => last_write(counter, second).await,
        };
        counters.iter().for_each(|counter| counter.replica().unload());
        pause
    })
}

/// Writes, and again while the outcome is unknown.
async fn write(counter: Replicated<Counter>) -> Result<(), WriteError> {
    let begun = Instant::now();
    loop {
        match counter.write_anywhere(&payload(0, 100), LONGEST).await {
            Err(WriteError::Unknown(_)) if begun.elapsed() < LONGEST => {}
            result => return result.map(drop),
        }
    }
}

async fn write_to_all(counters: &[Replicated<Counter>]) -> Result<(), Box<dyn Error>> {
    for written in counters.iter().map(|counter| tokio::spawn(write(counter.clone()))).collect::<Vec<_>>() {
        written.await??;
    }
    Ok(())
}

async fn fail_over(
    counters: &[Replicated<Counter>],
    failure: Failure,
    leader: &Child,
) -> Result<Duration, Box<dyn Error>> {
    // The followers have just heard from their leader, so their timers run in full.
    write_to_all(counters).await?;
    let second = member(2, 0)?.id();
    if counters.iter().any(|counter| counter.leader().is_none_or(|leader| leader.id != second)) {
        return Err("there was an election before the failure".into());
    }
    let begun = Instant::now();
    failure.strike(leader)?;
    // A signal takes a moment, in which the leader could still answer.
    sleep(Duration::from_millis(1)).await;
    write_to_all(counters).await.map(|()| begun.elapsed())
}

async fn add_and_remove(counter: &Replicated<Counter>) -> Result<(), Box<dyn Error>> {
    let fourth = member(NODES + 1, 0)?;
    counter.add_member(fourth.clone()).await?;
    lead(counter, 1).await?;
    Ok(counter.remove_member(fourth.id()).await?)
}

async fn longest_wait(
    counter: &Replicated<Counter>,
    event: impl Future<Output = Result<(), Box<dyn Error>>>,
) -> Result<Duration, Box<dyn Error>> {
    let is_over = Arc::new(AtomicBool::new(false));
    let (counter, ends) = (counter.clone(), Arc::clone(&is_over));
    let client = tokio::spawn(async move {
        let mut longest = Duration::ZERO;
        while !ends.load(Ordering::Relaxed) {
            let begun = Instant::now();
            write(counter.clone()).await?;
            longest = longest.max(begun.elapsed());
            sleep(Duration::from_millis(1)).await;
        }
        Ok::<_, WriteError>(longest)
    });
    sleep(Duration::from_millis(20)).await;
    event.await?;
    sleep(Duration::from_millis(50)).await;
    is_over.store(true, Ordering::Relaxed);
    Ok(client.await??)
}

/// A line of input makes the leader's process write once, and print the time of the answer.
async fn last_write(follower: &Replicated<Counter>, leader: &mut Child) -> Result<Duration, Box<dyn Error>> {
    let ((), mut stream) = follower.follow(|_| ()).await?;
    writeln!(leader.stdin.as_mut().ok_or("no pipe")?)?;
    tokio::time::timeout(LONGEST, stream.next()).await??;
    let (applied, mut answered) = (UNIX_EPOCH.elapsed()?, String::new());
    BufReader::new(leader.stdout.as_mut().ok_or("no pipe")?).read_line(&mut answered)?;
    Ok(applied.saturating_sub(Duration::from_micros(answered.trim().parse()?)))
}
