//! The replicated state: an application of either kind, with the time and the position that belong to it.

use std::convert::Infallible;
use std::io::{self, Read, Write};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::RwLock;

use super::batch::Done;
use super::clients::Clients;
use super::notes::{Notebook, read_head};
use super::request::{Request, Time};
use super::{Application, Batch, Codec, Notes, Snapshot};
use crate::replica::StoredPosition;
use crate::types::{Decree, SetId};
use crate::wire::Vote;

/// A state on disk is made durable this often, so that a restart has little to repeat.
const SYNC: Duration = Duration::from_secs(1);

/// What a [`Replicated`](super::Replicated) can hold: every [`Application`], and [`OnDisk`](super::OnDisk). Do not implement it.
pub trait Replicable: Send + Sync + 'static {
    /// What changes the state.
    type Command: Codec;
    /// What a write returns.
    type Answer: Codec;

    #[doc(hidden)]
    fn keeps_time(&mut self) -> bool;
    #[doc(hidden)]
    fn run_batch(&mut self, batch: Batch<'_, Self::Command, Self::Answer>) -> io::Result<()>;
    #[doc(hidden)]
    fn next_alarm(&mut self) -> io::Result<Option<SystemTime>>;
    #[doc(hidden)]
    fn take_snapshot(&self) -> io::Result<Option<Snapshot>>;
    #[doc(hidden)]
    fn write_state(&self, into: &mut dyn Write) -> io::Result<()>;
    #[doc(hidden)]
    fn read_state(&mut self, from: &mut dyn Read) -> io::Result<()>;
    #[doc(hidden)]
    fn as_store(&mut self) -> Option<&mut dyn Store>;
}

/// The notes of a state on disk.
pub trait Store {
    fn sync(&mut self, notes: Notes) -> io::Result<()>;
    fn note(&self, key: u32) -> io::Result<Option<Vec<u8>>>;
}

impl<A: Application> Replicable for A {
    type Command = A::Command;
    type Answer = A::Answer;

    fn keeps_time(&mut self) -> bool {
        self.timed().is_some()
    }

    fn run_batch(&mut self, batch: Batch<'_, A::Command, A::Answer>) -> io::Result<()> {
        self.timed().into_iter().for_each(|timed| timed.advance(batch.time()));
        drop(batch.run(|command, _| Ok::<_, Infallible>(self.apply(command))));
        Ok(())
    }

    fn next_alarm(&mut self) -> io::Result<Option<SystemTime>> {
        Ok(self.timed().and_then(|timed| timed.alarm()))
    }

    fn take_snapshot(&self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshot())
    }

    fn write_state(&self, into: &mut dyn Write) -> io::Result<()> {
        self.save(into)
    }

    fn read_state(&mut self, from: &mut dyn Read) -> io::Result<()> {
        self.load(from)
    }

    fn as_store(&mut self) -> Option<&mut dyn Store> {
        None
    }
}

/// The application as it was loaded last.
pub(super) struct State<A> {
    pub(super) application: A,
    /// The [`Progress::run`](super::Progress::run) that loaded it. Within a run the state only advances.
    pub(super) run: u64,
    /// It has no command after this decree.
    pub(super) decree: Decree,
    pub(super) time: Time,
    /// The application has failed in the middle of a batch.
    pub(super) is_torn: bool,
    /// Of a state on disk, with the time of its last sync.
    notebook: Option<(Notebook, Instant)>,
}

impl<A: Replicable> State<A> {
    pub(super) fn new(application: A) -> State<A> {
        State {
            application,
            run: 0,
            decree: Decree::ZERO,
            time: Time::default(),
            is_torn: false,
            notebook: None,
        }
    }

    /// Applies a decree of the set `set`.
    pub(super) fn apply(
        &mut self,
        (vote, set): (&Vote, impl FnOnce() -> Option<SetId>),
        clients: &RwLock<Clients>,
        done: &mut dyn FnMut(Done<A::Answer>),
    ) -> io::Result<()> {
        let times = vote.request_slices().filter_map(|request| Request::read(request).time);
        (self.decree, self.time) = (vote.decree(), times.fold(self.time, Time::max));
        let notebook = self
            .notebook
            .as_mut()
            .map(|(notebook, _)| (notebook, StoredPosition { set: set(), decree: vote.decree() }));
        let batch =
            Batch { vote, time: self.time, clients, notebook, done, command: std::marker::PhantomData };
        self.application.run_batch(batch)
    }

    pub(super) fn sync_if_due(&mut self) -> io::Result<()> {
        let is_due = self.notebook.as_ref().is_some_and(|(_, synced)| synced.elapsed() >= SYNC);
        if is_due { self.stored_position().map(drop) } else { Ok(()) }
    }

    /// Makes a state on disk durable, and asks it how far it is.
    pub(super) fn stored_position(&mut self) -> io::Result<Option<StoredPosition>> {
        let Some(store) = self.application.as_store() else { return Ok(None) };
        store.sync(Notes::default())?;
        self.notebook.iter_mut().for_each(|(_, synced)| *synced = Instant::now());
        Ok(Some(read_head(&|key| store.note(key))?.0))
    }

    /// Takes the state of a checkpoint at this position. Without one, a state on disk continues as it is. Returns its clients.
    pub(super) fn load(
        &mut self,
        from: Option<&mut dyn Read>,
        position: StoredPosition,
    ) -> io::Result<Clients> {
        let (mut clients, application) = (Clients::default(), &mut self.application);
        self.decree = position.decree;
        if let Some(from) = from {
            (clients, self.time) = Clients::load(from)?;
            // Until the load is complete, the store counts as empty.
            let mut notebook = Notebook::default();
            let empty = notebook.notes(StoredPosition::default(), Time::default(), &clients);
            application.as_store().map_or(Ok(()), |store| store.sync(empty))?;
            application.read_state(from)?;
            if let Some(store) = application.as_store() {
                notebook.rewrite();
                store.sync(notebook.notes(position, self.time, &clients))?;
            }
        }
        if let Some(store) = application.as_store() {
            let (note, notebook) = (|key| store.note(key), &mut self.notebook);
            let read;
            (read, self.time, clients) = Notebook::read(&note)?;
            *notebook = Some((read, Instant::now()));
            self.decree = read_head(&note)?.0.decree;
        }
        Ok(clients)
    }
}
