//! The replicated state: an application of either kind, with the time and the position that belong to it.

use std::io::{self, Read};
use std::time::Duration;

use parking_lot::RwLock;
use rsl_core_protocol::types::{Decree, Instant};
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::StoredPosition;

use super::notes::read_position;
use super::{Application, Batch, Clients, Done, Host, Notebook, Notes, Position, Time, read_head};

/// A state on disk is made durable this often, so that a restart has little to repeat.
const SYNC: Duration = Duration::from_secs(1);

/// The application as it was loaded last.
pub struct State<A> {
    pub(super) application: A,
    /// The run of the replica that loaded it. Within a run the state only advances.
    pub(super) run: u64,
    /// It has no command after this decree.
    pub(super) decree: Decree,
    pub(super) time: Time,
    /// The application has failed in the middle of a batch.
    pub(super) is_torn: bool,
    /// Of a state on disk, with the time of its last sync.
    notebook: Option<(Notebook, Instant)>,
}

impl<A: Application> State<A> {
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

    /// Whether the application has failed in the middle of a batch. No consistent read may see it then.
    pub const fn is_torn(&self) -> bool {
        self.is_torn
    }

    /// The application, to read it.
    pub const fn application(&self) -> &A {
        &self.application
    }

    /// The state has no command after this decree.
    pub const fn decree(&self) -> Decree {
        self.decree
    }

    /// Where a stream of the commands after this state begins.
    pub const fn next_position(&self) -> Position {
        Position::after(self.decree)
    }

    /// The time of the last batch.
    pub const fn time(&self) -> Time {
        self.time
    }

    pub(super) fn apply(
        &mut self,
        vote: &Vote,
        host: &impl Host,
        clients: &RwLock<Clients>,
        done: &mut dyn FnMut(Done<A::Answer>),
    ) -> io::Result<()> {
        (self.decree, self.time) = (vote.decree(), self.time.after(vote));
        let notebook = self.notebook.as_mut().map(|(notebook, _)| {
            (notebook, StoredPosition { set: host.set_identity(), decree: vote.decree() })
        });
        let batch = Batch { vote, time: self.time, clients, notebook, done };
        self.application.apply(batch)
    }

    pub(super) fn sync_if_due(&mut self, host: &impl Host) -> io::Result<()> {
        let is_due = self.notebook.as_ref().is_some_and(|(_, synced)| host.now().since(*synced) >= SYNC);
        if is_due { self.stored_position(host).map(drop) } else { Ok(()) }
    }

    /// Makes a state on disk durable, and asks it how far it is.
    pub(super) fn stored_position(&mut self, host: &impl Host) -> io::Result<Option<StoredPosition>> {
        let Some(store) = self.application.as_store() else { return Ok(None) };
        store.sync(Notes::default())?;
        self.notebook.iter_mut().for_each(|(_, synced)| *synced = host.now());
        read_position(&|key| store.note(key)).map(Some)
    }

    /// Takes the state of a checkpoint at this position. Without one, a state on disk continues as it is. Returns its clients.
    pub(super) fn load(
        &mut self,
        from: Option<&mut dyn Read>,
        position: StoredPosition,
        host: &impl Host,
    ) -> io::Result<Clients> {
        let (mut clients, application) = (Clients::default(), &mut self.application);
        self.decree = position.decree;
        if let Some(from) = from {
            (clients, self.time) = Clients::load(from)?;
            // A crash from here on leaves a part of a state, and `read_position` recognizes these notes.
            let mut notebook = Notebook::default();
            let loading = notebook.notes(StoredPosition::default(), Time::default(), &clients);
            application.as_store().map_or(Ok(()), |store| store.sync(loading))?;
            application.load(from)?;
            if let Some(store) = application.as_store() {
                notebook.rewrite();
                store.sync(notebook.notes(position, self.time, &clients))?;
            }
        }
        if let Some(store) = application.as_store() {
            let (note, notebook) = (|key| store.note(key), &mut self.notebook);
            let read;
            (read, self.time, clients) = Notebook::read(&note)?;
            *notebook = Some((read, host.now()));
            self.decree = read_head(&note)?.0.decree;
        }
        Ok(clients)
    }
}
