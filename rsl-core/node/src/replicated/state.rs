//! The replicated state: an application in memory or on disk, together with its time, its `Rules` and its log
//! position.

use std::io::{self, Read};
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::RwLock;
use rsl_core_protocol::types::{Decree, Instant, RareBranch};
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::StoredPosition;

use super::notes::read_position;
use super::state_check::answers::Answers;
use super::streams::Watched;
use super::{Batch, ByteApplication, CoreHost, Done, Notebook, Notes, ValueCheck, read_head};
use crate::service_data::request::Head;
use crate::service_data::rules::TooOld;
use crate::service_data::{Clients, DigestRecord, Fingerprint, Position, Rules, SavedHead, Time};
use crate::shared::{ServiceState, Traits};
use crate::state_check::StoredVerdict;

/// A state on disk is made durable this often, so that a restarted member has little to replay.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// The loaded application, together with the library's metadata about its state.
pub struct State<A> {
    pub(super) application: A,
    /// 0 unless the last load of this object has succeeded.
    pub(super) run: u64,
    /// The last decree whose commands the state contains.
    pub(super) decree: Decree,
    pub(super) time: Time,
    /// When the application wants to be woken, as it has said after the last batch or load.
    pub(super) alarm: Option<Time>,
    pub(super) rules: Rules,
    pub(super) answers: Answers,
    fingerprint: fn(&[u8]) -> Fingerprint,
    /// The application has failed in the middle of a batch.
    pub(super) is_torn: bool,
    /// True if the store may hold a part of a failed batch, and waits for another member's state.
    pub(super) is_given_up: bool,
    /// The digest that a save or a snapshot has yielded since the last batch. It spares the proof a walk.
    pub(super) saved_digest: OnceLock<u64>,
    /// `None` for a state in memory.
    on_disk: Option<OnDisk>,
}

/// What the library tracks for a state on disk.
struct OnDisk {
    /// Which of the library's metadata entries the store has.
    notebook: Notebook,
    synced_at: Instant,
}

/// The parts of a [`Batch`] that do not come from the state.
pub(super) struct BatchInput<'a> {
    pub(super) vote: &'a Vote,
    /// See [`Batch::is_trusted`].
    pub(super) is_trusted: bool,
    pub(super) value_check: Option<ValueCheck>,
    pub(super) service: &'a ServiceState,
    pub(super) clients: &'a RwLock<Clients>,
}

pub(super) fn fingerprint_of<A: ByteApplication>(traits: Traits) -> fn(&[u8]) -> Fingerprint {
    if traits.has_unordered_commands { Fingerprint::of_unordered } else { A::fingerprint }
}

impl<A: ByteApplication> State<A> {
    pub(super) fn new(mut application: A) -> State<A> {
        State {
            fingerprint: fingerprint_of::<A>(application.traits()),
            application,
            run: 0,
            decree: Decree::ZERO,
            time: Time::default(),
            alarm: None,
            rules: Rules::default(),
            answers: Answers::default(),
            is_torn: false,
            is_given_up: false,
            saved_digest: OnceLock::new(),
            on_disk: None,
        }
    }

    /// Whether the application has failed in the middle of a batch. Consistent reads must not see such a
    /// state.
    pub const fn is_torn(&self) -> bool {
        self.is_torn
    }

    /// A number that changes whenever the replica restarts. While it stays the same, the state only advances.
    pub const fn run(&self) -> u64 {
        self.run
    }

    /// Whether a load has made this state. It has not before the first one, or after one that has failed.
    pub const fn is_loaded(&self) -> bool {
        self.run != 0
    }

    /// Read access to the application.
    pub const fn application(&self) -> &A {
        &self.application
    }

    /// The last decree whose commands the state contains.
    pub const fn decree(&self) -> Decree {
        self.decree
    }

    /// The first log position that this state does not contain. A stream of later commands starts here.
    pub const fn next_position(&self) -> Position {
        Position::after(self.decree)
    }

    /// The time of the last batch.
    pub const fn time(&self) -> Time {
        self.time
    }

    /// The version of the set, and the commands that it has skipped.
    pub const fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Applies a decree's time, version and skipped commands to the state, before the decree's batch is
    /// applied.
    pub(super) fn enter(&mut self, decree: Decree, head: Head, skips: Vec<Position>) {
        let turns_time_back = head.time < self.time;
        let raises_version = head.version > self.rules.version;
        // The store holds the rules, and the clock by which idempotency keys expire. Setting the time back
        // shifts that clock.
        let outdates_notes = turns_time_back || raises_version || !skips.is_empty();
        if outdates_notes && let Some(OnDisk { notebook, .. }) = &mut self.on_disk {
            notebook.rewrite();
        }

        // The batch is about to change the state, so its digest no longer holds.
        self.saved_digest.take();
        self.decree = decree;
        self.time = head.time;
        if raises_version {
            RareBranch::VersionRaised.reached();
            tracing::info!(version = head.version, %decree, "the set has a new version of its service");
            self.rules.version = head.version;
        }
        self.rules.skipped.extend(skips);
    }

    pub(super) fn apply(
        &mut self,
        BatchInput { vote, is_trusted, value_check, service, clients }: BatchInput<'_>,
        host: &impl CoreHost,
        applying: &mut dyn FnMut(Option<u32>),
        done: &mut dyn FnMut(Done<A::Answer>),
    ) -> io::Result<()> {
        let notebook = self.on_disk.as_mut().map(|OnDisk { notebook, .. }| {
            (notebook, StoredPosition { set: host.set_identity(), decree: vote.decree() })
        });
        let time = self.time;
        let rules = &self.rules;
        let answers = &mut self.answers;
        self.application.apply(Batch {
            vote,
            time,
            rules,
            is_trusted,
            value_check,
            service,
            clients,
            fingerprint: self.fingerprint,
            answers,
            applying,
            notebook,
            done,
        })
    }

    /// The result of comparing a state on disk with the digests in the log. The next batch writes this result
    /// to the store.
    pub(super) fn stored_verdict(&mut self) -> Option<&mut StoredVerdict> {
        self.on_disk.as_mut().map(|OnDisk { notebook, .. }| &mut notebook.verdict)
    }

    /// Writes `record`, a digest from the log that matches the current state, to the store's metadata. Does
    /// nothing for a state in memory.
    pub(super) fn store_covering(
        &mut self,
        record: DigestRecord,
        host: &impl CoreHost,
        clients: &Clients,
    ) -> io::Result<()> {
        let (Some(OnDisk { notebook, synced_at }), Some(store)) =
            (&mut self.on_disk, self.application.as_store())
        else {
            return Ok(());
        };
        notebook.verdict.record = Some(record);
        let position = StoredPosition { set: host.set_identity(), decree: self.decree };
        store.sync(notebook.notes(position, self.time, &self.rules, clients))?;
        *synced_at = host.now();
        Ok(())
    }

    pub(super) fn is_sync_due(&self, host: &impl CoreHost) -> bool {
        self.on_disk
            .as_ref()
            .is_some_and(|OnDisk { synced_at, .. }| host.now().since(*synced_at) >= SYNC_INTERVAL)
    }

    /// Makes a state on disk durable, and returns its position.
    pub(super) fn stored_position(&mut self, host: &impl CoreHost) -> io::Result<Option<StoredPosition>> {
        let Some(store) = self.application.as_store() else { return Ok(None) };
        if self.is_given_up {
            // A sync could make the part of the batch durable.
            return Ok(Some(StoredPosition::LOADING));
        }
        store.sync(Notes::default())?;
        if let Some(OnDisk { synced_at, .. }) = &mut self.on_disk {
            *synced_at = host.now();
        }
        read_position(&|key| store.note(key)).map(Some)
    }

    /// Loads a checkpoint at this position, and returns its table of clients. Without a checkpoint, a state
    /// on disk stays as it is.
    pub(super) fn load(
        &mut self,
        from: Option<&mut dyn Read>,
        position: StoredPosition,
        own_version: u32,
        host: &impl CoreHost,
    ) -> io::Result<Clients> {
        let mut clients = Clients::default();
        let application = &mut self.application;
        // A store is loaded in place, so a failure leaves a half of it behind.
        self.run = 0;
        self.decree = position.decree;
        if let Some(from) = from {
            let head = SavedHead::load(own_version, from)?;
            // Mark the store as loading first, so that `read_position` recognizes the partial state if the
            // load crashes.
            let mut notebook = Notebook::default();
            let loading =
                notebook.notes(StoredPosition::default(), Time::default(), &Rules::default(), &head.clients);
            if let Some(store) = application.as_store() {
                store.sync(loading)?;
                self.is_given_up = false;
            }

            let service = host.service();
            head.read_state(from, |from| {
                let mut from = Watched::new(from, &service);
                let loaded = application.load(&mut from);
                from.finish(loaded)
            })?;
            (self.rules, clients, self.time) = (head.rules, head.clients, head.time);
            if let Some(store) = application.as_store() {
                notebook.rewrite();
                notebook.verdict.applied_by = service.copy_applied_by.load(Ordering::Relaxed);
                store.sync(notebook.notes(position, self.time, &self.rules, &clients))?;
            }
        }
        if let Some(store) = application.as_store() {
            // A store's own notes say what it holds, whether or not a checkpoint was loaded into it.
            let note = |key| store.note(key);
            let notebook;
            (notebook, self.time, self.rules, clients) = Notebook::read(&note, host.seed())?;
            TooOld::check(self.rules.version, own_version)?;
            self.on_disk = Some(OnDisk { notebook, synced_at: host.now() });
            let (stored, ..) = read_head(&note)?;
            self.decree = stored.decree;
        } else {
            clients.keys.build_index(host.seed());
        }
        application.loaded(self.rules.version);
        Ok(clients)
    }

    pub(super) fn check_notes(&self) {
        if let Some(OnDisk { notebook, .. }) = &self.on_disk {
            notebook.check_invariants();
        }
    }
}
