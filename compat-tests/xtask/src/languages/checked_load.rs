//! One set of all three languages under load, with kills, copies of the state and a restore. Its history must
//! be linearizable. Each write has another amount, so one that is applied twice gives a sum that no order of
//! the calls explains.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};

use super::Program;
use super::cluster::Cluster;
use super::history::{Call, History};
use super::member::{Failure, PAUSE, STEP_TIMEOUT};
use super::store::{Add, KEYS};

/// Logs are deleted soon, and a member that differs stops.
pub(crate) const SETTINGS: [&str; 6] = [
    "max_checkpoints=1",
    "max_logs=1",
    "max_log_len=1 MiB",
    "checkpoint_query_interval=200 ms",
    "read_timeout=2 s",
    "stop_if_answers_differ=on",
];
/// The first writer numbers no request, and repeats none that may have been executed.
const WRITERS: u16 = 4;
/// What each member answers between two faults: so many writes, and so many reads.
const CALLS: u64 = 15;

/// How the clients call.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) first_writer: u16,
    /// Between two calls of a client.
    pub(crate) pause: Duration,
}

const LOAD: Load = Load { first_writer: 0, pause: PAUSE };

/// The writers and readers of a cluster, which record their calls.
pub(crate) struct Clients<'a> {
    cluster: &'a Cluster<'a>,
    load: Load,
    history: &'a History,
    /// The last number of any request.
    number: &'a AtomicU64,
    /// The answered writes and reads of each member.
    answered: [[AtomicU64; 2]; 3],
    is_over: AtomicBool,
}

impl<'a> Clients<'a> {
    pub(crate) fn new(
        cluster: &'a Cluster<'a>,
        load: Load,
        history: &'a History,
        number: &'a AtomicU64,
    ) -> Clients<'a> {
        let (answered, is_over) = Default::default();
        Clients { cluster, load, history, number, answered, is_over }
    }

    /// The keys of a client's calls, until the load is over.
    fn keys(&self, client: u16) -> impl Iterator<Item = u8> {
        let goes_on = |_: &u8| !self.is_over.load(Ordering::SeqCst);
        (0..KEYS)
            .cycle()
            .skip(client.into())
            .inspect(|_| std::thread::sleep(self.load.pause))
            .take_while(goes_on)
    }

    /// Each attempt goes to the next member.
    fn write_all(&self, client: u16) {
        let mut members = (0..3).cycle().skip(client.into());
        for key in self.keys(client) {
            let (amount, began) = (self.number.fetch_add(1, Ordering::SeqCst) + 1, self.history.now());
            let line = format!("write {client} {} {key} {amount} 0", if client == 0 { 0 } else { amount });
            let mut before = None;
            for id in members.by_ref().take_while(|_| !self.is_over.load(Ordering::SeqCst)) {
                match self.cluster.member(id).call(&line) {
                    Ok(sum) => {
                        before = Some(sum);
                        self.answered[id][0].fetch_add(1, Ordering::SeqCst);
                        break;
                    }
                    Err(Failure::Unknown(_)) if client == 0 => break,
                    Err(_) => std::thread::sleep(PAUSE),
                }
            }
            self.history.record(client, began, Call::Write { add: Add { key, amount }, before });
        }
    }

    fn read_all(&self, id: usize, client: u16) {
        for key in self.keys(client) {
            let began = self.history.now();
            if let Ok(sum) = self.cluster.member(id).call(&format!("read {key}")) {
                self.history.record(client, began, Call::Read { key, sum });
                self.answered[id][1].fetch_add(1, Ordering::SeqCst);
            }
        }
    }

    /// Waits until all members but one have answered more writes and more reads.
    pub(crate) fn progress(&self, without: Option<usize>) -> Result<()> {
        let counts = (0..3).filter(|id| Some(*id) != without).flat_map(|id| &self.answered[id]);
        let goals: Vec<_> = counts.map(|count| (count, count.load(Ordering::SeqCst) + CALLS)).collect();
        let end = Instant::now() + STEP_TIMEOUT;
        while goals.iter().any(|(count, goal)| count.load(Ordering::SeqCst) < *goal) {
            ensure!(Instant::now() < end, "a member answers nothing: {:?}", self.answered);
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Runs the clients beside these faults. Then every member reads every key, so that a lost last write
    /// shows too.
    pub(crate) fn under_load(&self, faults: impl FnOnce() -> Result<()>) -> Result<()> {
        std::thread::scope(|scope| {
            for client in self.load.first_writer..WRITERS {
                scope.spawn(move || self.write_all(client));
            }
            for (id, client) in (0..3).zip(WRITERS..) {
                scope.spawn(move || self.read_all(id, client));
            }
            let result = self.progress(None).and_then(|()| faults());
            self.is_over.store(true, Ordering::SeqCst);
            result
        })?;
        for (id, key) in (0..3).flat_map(|id| (0..KEYS).map(move |key| (id, key))) {
            let (began, sum) = (self.history.now(), self.cluster.member(id).insist(&format!("read {key}"))?);
            self.history.record(WRITERS, began, Call::Read { key, sum });
        }
        Ok(())
    }

    /// Kills a member as the leader. Then it stays away until it needs the checkpoint of another language.
    fn harm(&self, id: usize) -> Result<()> {
        println!("the {} member leads, and is killed", self.cluster.programs[id].language);
        self.cluster.lead(id)?;
        self.progress(None)?;
        self.cluster.member(id).kill()?;
        self.progress(Some(id))?;
        self.cluster.restart(id)?;
        self.progress(None)?;
        self.copy_state(id)
    }

    /// Keeps a member away until it has to copy the state of another one.
    pub(crate) fn copy_state(&self, id: usize) -> Result<()> {
        println!("member {id} stays away until it has to copy a state");
        for _ in 0..5 {
            self.cluster.member(id).kill()?;
            let leader = self.cluster.lead((id + 1) % 3)?;
            for _ in 0..3 {
                // It changes no sum, so the history need not know it.
                leader.insist("write 0 0 0 0 1100000")?;
                self.cluster.lead((id + 1) % 3)?.insist("checkpoint")?;
            }
            self.cluster.restart(id)?;
            self.progress(None)?;
            // The others delete their logs in the background, and may still have had them.
            if self.cluster.member(id).insist("run")? > 1 {
                return Ok(());
            }
        }
        Err(anyhow!("it has never copied a state"))
    }
}

/// Its directory stays when it fails.
pub(super) fn run(programs: &[Program; 3]) -> Result<()> {
    let directory = tempfile::Builder::new().prefix("rsl-languages-").tempdir()?.keep();
    println!("files and logs are in {}", directory.display());
    let (history, number, backup) = (History::default(), AtomicU64::new(0), directory.join("backup"));
    let first = Cluster::start(programs.each_ref(), &directory.join("first"), &SETTINGS, None)?;
    let clients = Clients::new(&first, LOAD, &history, &number);
    clients.under_load(|| (0..3).try_for_each(|id| clients.harm(id)))?;

    println!("each member restores a backup of the C# one");
    first.lead(2)?.insist(&format!("backup {}", backup.display()))?;
    first.end()?;
    let restored =
        Cluster::start(programs.each_ref(), &directory.join("restored"), &SETTINGS, Some(&backup))?;
    Clients::new(&restored, LOAD, &history, &number).under_load(|| Ok(()))?;
    restored.end()?;
    println!("{} calls are linearizable", history.check(&directory));
    Ok(std::fs::remove_dir_all(directory)?)
}
