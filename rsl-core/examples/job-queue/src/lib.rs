//! A durable job queue. A worker takes a job for a time, and if it does not finish by then, the job waits
//! again.

use std::io::{self, BufRead as _, BufReader, Read};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use redb::{Database, Durability, ReadableDatabase, ReadableTable, Table, TableDefinition};
use rsl_core::replicated::{Batch, DiskApplication, Notes, Position, Snapshot, StoreResult};
use serde::{Deserialize, Serialize};

/// A job's key: the end of its lease in milliseconds (0 while it waits), then the decree and index of the
/// command that added it. So the oldest waiting job sorts first, and each lease has a new ticket.
pub type Ticket = (u64, u64, u32);
pub type Job = (Ticket, String);

const JOBS: TableDefinition<Ticket, &str> = TableDefinition::new("jobs");
const NOTES: TableDefinition<u32, &[u8]> = TableDefinition::new("notes");
const FIRST_LEASE: Ticket = (1, 0, 0);
const PIECE: usize = 1 << 20;

#[derive(Serialize, Deserialize)]
pub enum Command {
    Add(String),
    Take { millis: u32 },
    Finish(Ticket),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum Answer {
    Done,
    Taken(Job),
    Empty,
    LeaseOver,
}

rsl_core::json_codec!(Command, Answer);

pub struct Queue(Database);

impl Queue {
    pub fn open(directory: &Path) -> StoreResult<Queue> {
        let queue = Queue(Database::builder().set_cache_size(32 << 20).create(directory.join("jobs.redb"))?);
        queue.change(Durability::None, |_| Ok(Notes::default()))?;
        Ok(queue)
    }

    /// All jobs as they are now, whatever is applied later.
    pub fn jobs(&self) -> StoreResult<impl Iterator<Item = StoreResult<Job>> + use<>> {
        let jobs = self.0.begin_read()?.open_table(JOBS)?.range_owned(..)?;
        Ok(jobs.map(|job| Ok(job.map(|(ticket, text)| (ticket.value(), text.value().to_owned()))?)))
    }

    /// Changes the jobs and stores the notes, in one transaction.
    fn change(
        &self,
        durability: Durability,
        change: impl FnOnce(&mut Table<Ticket, &str>) -> StoreResult<Notes>,
    ) -> StoreResult<()> {
        let mut transaction = self.0.begin_write()?;
        transaction.set_durability(durability)?;
        // Without it, redb reads the whole file after a crash.
        transaction.set_quick_repair(matches!(durability, Durability::Immediate));
        let mut notes = transaction.open_table(NOTES)?;
        for (key, note) in change(&mut transaction.open_table(JOBS)?)? {
            notes.insert(key, &note[..])?;
        }
        drop(notes);
        Ok(transaction.commit()?)
    }
}

fn execute(jobs: &mut Table<Ticket, &str>, command: Command, at: Position, now: u64) -> StoreResult<Answer> {
    Ok(match command {
        Command::Add(text) => jobs.insert((0, at.decree.0, at.index), &*text).map(|_| Answer::Done)?,
        Command::Take { millis } => {
            let oldest = jobs.extract_if(..FIRST_LEASE, |_, _| true)?.next().transpose()?;
            let Some(((_, decree, index), text)) =
                oldest.map(|(key, text)| (key.value(), text.value().to_owned()))
            else {
                return Ok(Answer::Empty);
            };
            let ticket = (now + u64::from(millis.max(1)), decree, index);
            jobs.insert(ticket, &*text)?;
            Answer::Taken((ticket, text))
        }
        Command::Finish(ticket) if ticket >= FIRST_LEASE && jobs.remove(ticket)?.is_some() => Answer::Done,
        Command::Finish(_) => Answer::LeaseOver,
    })
}

impl DiskApplication for Queue {
    type Command = Command;
    type Answer = Answer;

    fn apply(&mut self, batch: Batch<'_, Command, Answer>) -> StoreResult<()> {
        let now = u64::try_from(batch.time().duration_since(UNIX_EPOCH)?.as_millis())?;
        // No sync is needed, because the log replays what a crash loses.
        self.change(Durability::None, |jobs| {
            // Jobs whose lease has expired wait again.
            let over = jobs.extract_if(FIRST_LEASE..(now + 1, 0, 0), |_, _| true)?;
            let over = over.map(|job| job.map(|(ticket, text)| (ticket.value(), text.value().to_owned())));
            for ((_, decree, index), text) in over.collect::<Result<Vec<Job>, _>>()? {
                jobs.insert((0, decree, index), &*text)?;
            }
            batch.run(|command, at| execute(jobs, command, at, now))
        })
    }

    fn sync(&mut self, notes: Notes) -> StoreResult<()> {
        self.change(Durability::Immediate, |_| Ok(notes))
    }

    fn note(&self, key: u32) -> StoreResult<Option<Vec<u8>>> {
        Ok(self.0.begin_read()?.open_table(NOTES)?.get(key)?.map(|note| note.value().to_vec()))
    }

    fn snapshot(&self) -> StoreResult<Snapshot> {
        let mut jobs = self.jobs()?;
        Ok(Box::new(move |into| {
            jobs.try_for_each(|job| {
                writeln!(into, "{}", serde_json::to_string(&job.map_err(io::Error::other)?)?)
            })
        }))
    }

    fn load(&mut self, from: &mut dyn Read) -> StoreResult<()> {
        self.change(Durability::Immediate, |jobs| {
            Ok(jobs.retain(|_, _| false).map(|()| Notes::default())?)
        })?;
        let mut lines = BufReader::new(from).lines().peekable();
        // In pieces, because one sync of everything would hold up the log on the same disk.
        while lines.peek().is_some() {
            self.change(Durability::Immediate, |jobs| {
                let mut bytes = 0;
                while bytes < PIECE
                    && let Some(line) = lines.next().transpose()?
                {
                    let (ticket, text): Job = serde_json::from_str(&line)?;
                    jobs.insert(ticket, &*text)?;
                    bytes += line.len();
                }
                Ok(Notes::default())
            })?;
        }
        Ok(())
    }

    fn alarm(&self) -> StoreResult<Option<SystemTime>> {
        let next = self.0.begin_read()?.open_table(JOBS)?.range_owned(FIRST_LEASE..)?.next().transpose()?;
        Ok(next.map(|(ticket, _)| UNIX_EPOCH + Duration::from_millis(ticket.value().0)))
    }
}
