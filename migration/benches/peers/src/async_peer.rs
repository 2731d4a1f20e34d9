//! Benchmarks `Replicated` of rsl-core in three processes. Each client is a task in the leader's
//! process that awaits its answers.

use std::io::{self, Read, Write};
use std::path::Path;
use std::time::Duration;

use rsl_core::replicated::{Application, Member, Replicated, Settings};

use crate::Load;
use crate::client::{Sample, payload};
use crate::mesh::{NODES, Processes};
use crate::tasks::{Caller, runtime, tasks};

const PORT: u16 = 23_600;

/// Counts the commands, and answers with the count.
#[derive(Default)]
struct Counter(u64);

impl Application for Counter {
    type Command = Vec<u8>;
    type Answer = u64;

    fn apply(&mut self, _command: Vec<u8>) -> u64 {
        self.0 += 1;
        self.0
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(&self.0.to_le_bytes())
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        from.read_exact(&mut bytes)?;
        self.0 = u64::from_le_bytes(bytes);
        Ok(())
    }
}

async fn start(id: u64, zeroed_log: bool, dir: &Path) -> Result<Replicated<Counter>, String> {
    let member = |id: u64| Member::new(&id.to_string(), &format!("127.0.24.{id}:{PORT}"));
    let members =
        (1..=NODES).map(member).collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?;
    let settings = Settings::new(dir, &id.to_string(), &members).map_err(|error| error.to_string())?;
    let settings = settings.setup(move |setup| setup.zeroed_log(zeroed_log));
    Replicated::start(settings, Counter::default).await.map_err(|error| error.to_string())
}

/// A task that writes, or reads at the leader.
struct Client {
    counter: Replicated<Counter>,
    size: usize,
    reads: bool,
}

impl Caller for Client {
    async fn call(&mut self, number: u64) -> Result<u64, String> {
        if self.reads {
            self.counter.read(|counter| counter.0).await.map_err(|error| error.to_string())
        } else {
            let command = payload(number, self.size);
            self.counter.write(&command).await.map_err(|error| error.to_string())
        }
    }
}

/// Runs a node without clients until its standard input is closed.
pub fn run(id: u64, zeroed_log: bool, dir: &Path) -> Result<(), String> {
    let counter = runtime(1)?.block_on(start(id, zeroed_log, dir))?;
    io::stdin().read_to_end(&mut Vec::new()).map_err(|error| error.to_string())?;
    counter.replica().unload();
    Ok(())
}

/// Measures writes, or linearizable reads.
pub fn measure(
    library: &str,
    load: Load,
    zeroed_log: bool,
    reads: bool,
    dir: &Path,
) -> Result<Sample, String> {
    let mut others = Processes::default();
    for id in 2..=NODES {
        others.start(library, dir, id, &[]).map_err(|error| error.to_string())?;
    }
    let sample = runtime(1)?.block_on(async {
        let counter = start(1, zeroed_log, dir).await?;
        counter.ready().await.map_err(|error| error.to_string())?;
        while !counter.is_leader() {
            counter.replica().attempt_promotion();
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
        let client = |_| Client { counter: counter.clone(), size: load.size, reads };
        let sample = tasks(load, client).await?;
        counter.replica().unload();
        Ok::<_, String>(sample)
    })?;
    others.wait()?;
    Ok(sample)
}
