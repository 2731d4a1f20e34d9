//! The thread that makes the log records of many replicas durable with one write and one sync.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Weak};
use std::thread::Builder;

use parking_lot::{Condvar, Mutex};

use super::Setup;
use super::hosted_loop::TRANSFERS;
use crate::format::{JournalKey, JournalMark};
use crate::storage::{
    Directory, DirectoryError, Disk, EarlierRuns, FullJournal, JOURNAL_SIZE, Journal, LockError,
    SpareJournal, data_directory, give_up_damaged_journal, journal_path_from, set_damaged_journal_aside,
};
use crate::threads::{Sleeper, spawn, wake, wake_together};

/// A replica whose log records a journal makes durable.
pub(super) trait Journaled: Send + Sync {
    /// Writes the waiting records to the log and adds them to the journal. Returns whether there were any.
    fn write(&self, journal: &mut Journal) -> bool;

    /// The journal has committed these records, or failed to.
    fn committed(&self, result: Result<(), &io::Error>);

    /// The log cannot be synced.
    fn failed(&self, error: &io::Error);
}

/// A journal in use. It stays open until the process ends.
pub(super) struct JournalThread {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    /// The number of the current file, or an earlier one.
    number: AtomicU64,
    pub(super) earlier: Mutex<EarlierRuns>,
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    /// The replicas with waiting records.
    waiting: Vec<Arc<dyn Journaled>>,
    /// The runs that have ended in order.
    left: Vec<JournalKey>,
    members: BTreeMap<JournalKey, Weak<dyn Journaled>>,
    /// Whether the thread should end if no replica uses the journal.
    dismissed: bool,
    /// What the next thread needs, while there is none.
    unattended: Option<(Journal, Option<Receiver<SpareJournal>>)>,
}

impl std::fmt::Debug for JournalThread {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JournalThread").field("directory", &self.directory).finish_non_exhaustive()
    }
}

/// The journals of this process.
static JOURNALS: Mutex<Vec<&'static JournalThread>> = Mutex::new(Vec::new());

/// Ends the threads of the journals that no replica uses. The next one starts them again.
pub(super) fn dismiss() {
    for journal in JOURNALS.lock().iter() {
        journal.queue.lock().dismissed = true;
        journal.changed.notify_one();
    }
}

impl Sleeper for JournalThread {
    fn wake_now(&'static self) {
        self.changed.notify_one();
    }
}

impl JournalThread {
    /// The journal in this directory. The first call opens it; see [`open`].
    ///
    /// # Errors
    /// When another process uses the directory, or the disk fails.
    pub(super) fn of(
        disk: &Arc<dyn Disk>,
        directory: &Path,
        repairs: bool,
    ) -> Result<&'static JournalThread, LockError> {
        let directory = std::path::absolute(directory)?;
        let mut journals = JOURNALS.lock();
        let known =
            journals.iter().find(|known| known.directory == directory && Arc::ptr_eq(&known.disk, disk));
        if let Some(known) = known {
            return Ok(*known);
        }
        let (journal, earlier) = open(disk, &directory, repairs)?;
        let thread = &*Box::leak(Box::new(JournalThread {
            disk: Arc::clone(disk),
            directory,
            number: AtomicU64::new(journal.number()),
            earlier: Mutex::new(earlier),
            queue: Mutex::new(Queue { unattended: Some((journal, None)), ..Queue::default() }),
            changed: Condvar::new(),
        }));
        journals.push(thread);
        Ok(thread)
    }

    /// Adds a run of a replica. The mark must be durable in its directory before the first record is.
    ///
    /// # Errors
    /// When the journal has no thread, and none can be created.
    pub(super) fn enter(&'static self, key: JournalKey, member: Weak<dyn Journaled>) -> io::Result<()> {
        let mut queue = self.queue.lock();
        if queue.unattended.is_some() {
            // Of two threads that start at once, the second one finds nothing.
            spawn(Builder::new().name("rsl journal".to_owned()), move || {
                let unattended = self.queue.lock().unattended.take();
                unattended.into_iter().for_each(|(journal, releasing)| self.run(journal, releasing));
            })?;
        }
        queue.dismissed = false;
        queue.members.insert(key, member);
        Ok(())
    }

    /// The mark for the data directory of the run.
    pub(super) fn mark(&self, key: JournalKey, directory: &Path) -> io::Result<JournalMark> {
        let (since, directory) = (self.number.load(Ordering::Acquire), std::path::absolute(directory)?);
        Ok(JournalMark { key, since, journal: journal_path_from(&directory, &self.directory) })
    }

    /// The replica has records to write.
    pub(super) fn submit(&'static self, member: Arc<dyn Journaled>) {
        self.queue.lock().waiting.push(member);
        wake(self);
    }

    /// The run has ended, and its logs are synced.
    pub(super) fn leave(&self, key: JournalKey) {
        let mut queue = self.queue.lock();
        queue.members.remove(&key);
        queue.left.push(key);
        self.changed.notify_one();
    }

    fn run(&self, mut journal: Journal, mut releasing: Option<Receiver<SpareJournal>>) {
        loop {
            let mut queue = self.queue.lock();
            while queue.waiting.is_empty() && queue.left.is_empty() {
                if queue.dismissed && queue.members.values().all(|member| member.strong_count() == 0) {
                    queue.unattended = Some((journal, releasing));
                    return;
                }
                self.changed.wait(&mut queue);
            }
            let (mut members, left) = (std::mem::take(&mut queue.waiting), std::mem::take(&mut queue.left));
            drop(queue);
            members.retain(|member| member.write(&mut journal));
            left.into_iter().for_each(|key| journal.leave(key));
            let committed = journal.commit();
            // A replica that ends now may start again at once, so nothing here may keep its directory locked.
            wake_together(|| {
                members.into_iter().for_each(|member| member.committed(committed.as_ref().copied()));
            });
            if let Err(error) = committed {
                tracing::error!(%error, journal = %self.directory.display(), "the journal cannot be written");
                // Replicas that start again open it anew.
                drop(journal);
                return self.fail(&error);
            }
            if journal.is_full() {
                releasing = self.switch(&mut journal, releasing);
                self.number.store(journal.number(), Ordering::Release);
            }
        }
    }

    /// Continues with another file while the logs with records in the full one are synced. The file before that is used again.
    fn switch(
        &self,
        journal: &mut Journal,
        releasing: Option<Receiver<SpareJournal>>,
    ) -> Option<Receiver<SpareJournal>> {
        let spare = releasing.and_then(|releasing| releasing.recv().ok());
        let full = match journal.switch(spare) {
            Ok(full) => full,
            Err(error) => {
                tracing::warn!(%error, journal = %self.directory.display(), "no other journal file: this one grows");
                journal.grow();
                return None;
            }
        };
        let members = self.queue.lock().members.clone();
        release(full, move |key, error| {
            if let Some(member) = members.get(&key).and_then(Weak::upgrade) {
                member.failed(error);
            }
        })
    }

    /// Ends all replicas that use this journal, now and later.
    fn fail(&self, error: &io::Error) {
        JOURNALS.lock().retain(|journal| !std::ptr::eq(*journal, self));
        let mut queue = self.queue.lock();
        loop {
            let members = std::mem::take(&mut queue.members);
            queue.waiting.clear();
            parking_lot::MutexGuard::unlocked(&mut queue, || {
                members.values().filter_map(Weak::upgrade).for_each(|member| member.failed(error));
            });
            self.changed.wait(&mut queue);
        }
    }
}

/// Opens a journal. A new one gets a random id. With `repairs`, a new one takes the place of a damaged one.
pub(super) fn open(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    repairs: bool,
) -> Result<(Journal, EarlierRuns), LockError> {
    if repairs && let Some(damage) = set_damaged_journal_aside(&**disk, directory)? {
        tracing::error!(alert = true, "the journal is set aside: {damage}");
    }
    let id = (super::start::seed() >> 33) as u32;
    Journal::open_with_id(Arc::clone(disk), &std::path::absolute(directory)?, JOURNAL_SIZE, id)
}

/// Opens the data directory, with the records of its journal. If that is damaged and the setup allows repairs, the replica learns
/// them from the other members instead.
pub(super) fn open_directory(
    setup: &Setup,
    mut earlier: Option<&mut EarlierRuns>,
) -> Result<Directory, DirectoryError> {
    let (disk, id) = (&setup.disk.0, setup.node.id);
    let (working, add_member_id) = (setup.config.working_dir(), setup.config.member_id_in_working_dir());
    let mut open =
        || Directory::open_after(Arc::clone(disk), working, id, add_member_id, earlier.as_deref_mut());
    let error = match open() {
        Ok(directory) => return Ok(directory),
        Err(error) => error,
    };
    let is_damage =
        matches!(&error, DirectoryError::Io { source, .. } if source.kind() == io::ErrorKind::InvalidData);
    let path = data_directory(working, id, add_member_id)?;
    if !(is_damage
        && setup.repair_interval.is_some()
        && give_up_damaged_journal(disk, &path, setup.members.as_ref())?)
    {
        return Err(error);
    }
    tracing::error!(alert = true, %error, "the replica starts without its journal, and learns before it votes");
    open()
}

/// Syncs the logs of a full journal file in the background. The file then arrives as a spare one. If a log cannot be synced,
/// `failed` is called, and the file stays: the next start of the replica needs it.
pub(super) fn release(
    full: FullJournal,
    failed: impl FnOnce(JournalKey, &io::Error) + Send + 'static,
) -> Option<Receiver<SpareJournal>> {
    let (sender, receiver) = mpsc::channel();
    let release = move || match full.release() {
        Ok(spare) => drop(sender.send(spare)),
        Err((key, error)) => failed(key, &error),
    };
    TRANSFERS.run(Box::new(release)).is_ok().then_some(receiver)
}
