//! How the `Core` loads, saves and verifies the state of its application.
//!
//! A state in memory is loaded into a new object, which `create` makes. A state on disk (a *store*) is loaded
//! in place. A *proof* verifies a checkpoint by loading it into a second object and comparing the digests.
//! That is safe only if the objects share no data, which the `Canary` watches.

use std::io::{self, BufWriter, IntoInnerError, Read, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::RwLockWriteGuard;
use rsl_core_protocol::types::Decree;
use rsl_core_storage::StoredPosition;

use super::{Core, DueDigest};
use crate::execution::Proof;
use crate::replicated::state_check::canary::{Canary, Sharing};
use crate::replicated::state_check::proof::{caught, proof};
use crate::replicated::streams::Saver;
use crate::replicated::{ByteApplication, CoreHost, Objects, Snapshot, State, unknown_values};
use crate::service_data::Clients;
use crate::service_data::rules::{OfNewerBuild, TooOld};
use crate::state_check::Agreement;

const CLEARED: &str = "a new object of the state has changed the one that executes, because they share their data. The files are sound, \
                       so start the member again (see docs/SERVICES.md#what-the-library-checks)";

/// A state that has been loaded, and that no reader has seen yet.
struct Loaded<'a, A> {
    state: RwLockWriteGuard<'a, State<A>>,
    clients: Clients,
    /// The object that held the previous state, if it is still to be discarded.
    replaced: Option<A>,
}

impl<A: ByteApplication> Core<A> {
    /// Loads `saved`, which holds a saved state and its decree. If `saved` is `None`, a state in memory
    /// starts empty, and a state on disk stays unchanged. `run` is a number that changes with every restart
    /// of the replica.
    ///
    /// # Errors
    /// See [`failed_load_is_fatal`](Self::failed_load_is_fatal).
    pub fn load(
        &self,
        saved: Option<(&mut dyn Read, Decree)>,
        run: u64,
        host: &impl CoreHost,
    ) -> io::Result<()> {
        let decree = saved.as_ref().map_or(Decree::ZERO, |(_, decree)| *decree);
        let service = host.service();
        unknown_values::watch(&service, || self.try_load(saved, run, host)).inspect_err(|error| {
            *service.load_error.lock() = Some(error.to_string());
            *service.load_of_newer_build.lock() = OfNewerBuild::is(error).then(|| error.to_string());
            // A later checkpoint must supersede this one, or the next upgrade would load it [V7-63].
            if OfNewerBuild::is(error) {
                let mut applied = service.applied.lock();
                applied.withdrawn_checkpoint = applied.withdrawn_checkpoint.max(decree);
            }
        })
    }

    fn try_load(
        &self,
        saved: Option<(&mut dyn Read, Decree)>,
        run: u64,
        host: &impl CoreHost,
    ) -> io::Result<()> {
        let (from, decree) = saved.unzip();
        let position = StoredPosition { set: host.set_identity(), decree: decree.unwrap_or(Decree::ZERO) };
        let service = host.service();
        let version = self.traits.version;
        service.attach(self.traits);
        *self.saver.lock() = Saver { service: Arc::clone(&service), makes_checkpoints: !self.is_on_disk() };
        let load = |state: &mut State<A>| state.load(from, position, version, host);
        // A service that verifies its checkpoints has memory for two states. A store has no `create`, and is
        // loaded in place.
        let Loaded { clients, mut state, replaced } = match &self.create {
            Some(create) if service.checks().proves_checkpoints => self.load_beside(&**create, load)?,
            Some(create) => self.drop_and_load(&**create, load)?,
            None => {
                let mut state = self.state.write();
                Loaded { clients: load(&mut state)?, state, replaced: None }
            }
        };
        let replaced_clients = std::mem::replace(&mut *self.clients.write(), clients);
        state.run = run;
        self.recent.restart(state.decree);
        let no_batch = None;
        self.publish(&mut state, &service, no_batch);

        // Begin the check of the state anew.
        let mut applied = service.applied.lock();
        applied.restart_answers(state.decree);
        // The digests of the replaced state say nothing about the loaded state.
        applied.digests.clear();
        applied.earlier_digests.clear();
        // The loaded state has no digest for the last request, as if the member had skipped it.
        applied.skipped_digest = Some(applied.digest_requested_at);
        applied.delegated = None;
        applied.last_delegated = None;
        applied.agreement = Agreement::new(service.digest_kind());
        let digest_to_verify = state.stored_verdict().and_then(|stored| applied.agreement.resume(*stored));
        applied.joined_at = None;
        applied.must_match_from = digest_to_verify.unwrap_or(state.decree);
        drop(applied);
        self.set_alarm(&mut state, host)?;
        drop(state);
        // Freeing a large state takes seconds, for which no read should wait.
        drop(replaced_clients);
        if let Some(replaced) = replaced {
            replaced.discard();
        }
        // Verify a state on disk now, before it is served. It is not rebuilt from the log, so no replay will
        // check it [V7-58].
        if let Some(decree) = digest_to_verify {
            self.take_digest(DueDigest { decree, due_at: host.now() }, host);
        }
        Ok(())
    }

    /// Loads the state into a new object, so that readers can use the old state meanwhile.
    fn load_beside(
        &self,
        create: &dyn Fn() -> A,
        load: impl FnOnce(&mut State<A>) -> io::Result<Clients>,
    ) -> io::Result<Loaded<'_, A>> {
        self.create_canary();
        let mut loaded = State::new(create());
        if let Some(canary) = self.canary.lock().as_mut() {
            canary.see_new(&loaded.application);
        }
        let clients = load(&mut loaded)?;
        let mut state = self.state.write();
        let replaced = std::mem::replace(&mut *state, loaded).application;
        let replaced = match &mut *self.canary.lock() {
            Some(canary) => canary.keep_first(replaced),
            None => Some(replaced),
        };
        Ok(Loaded { state, clients, replaced })
    }

    /// Drops the old state and then loads the new one, for a service that lacks the memory for two states.
    /// Reads wait meanwhile. If the load fails, the state is left empty.
    fn drop_and_load(
        &self,
        create: &dyn Fn() -> A,
        load: impl FnOnce(&mut State<A>) -> io::Result<Clients>,
    ) -> io::Result<Loaded<'_, A>> {
        let empty = State::new(create());
        let mut state = self.state.write();
        std::mem::replace(&mut *state, empty).application.discard();
        match load(&mut state) {
            Ok(clients) => Ok(Loaded { state, clients, replaced: None }),
            Err(error) => {
                *state = State::new(create());
                Err(error)
            }
        }
    }

    /// Creates the `Canary`, which detects shared data, from the application's first state object. Runs
    /// before any other state object exists.
    fn create_canary(&self) {
        if self.objects == Objects::OneAtATime {
            return;
        }
        self.canary.lock().get_or_insert_with(|| {
            if !self.traits.has_digest {
                tracing::warn!(
                    "the state has no digest. With one, the library would notice a `save` or `load` that loses data, and a build that \
                     reads the log differently (see docs/SERVICES.md#what-the-library-checks)"
                );
            }
            Canary::new(&self.state.read().application)
        });
    }

    /// The check that verifies a checkpoint of the current state. `None` if the checkpoint cannot be
    /// verified. Call [`check_intact`](Self::check_intact) afterwards [V7-59].
    pub fn proof(&self) -> Option<Proof>
    where
        A: 'static,
    {
        let create = Arc::clone(self.create.as_ref()?);
        let state = self.state.read();
        let sharing = self.canary.lock().as_ref()?.sharing(&state.application, &*create);
        match sharing {
            // Nothing suggests that the objects share data.
            Sharing::Unseen => {
                let digest = match state.saved_digest.get() {
                    Some(digest) => Ok(Some(*digest)),
                    None if self.traits.has_digest => caught(|| state.application.digest()).map(Some),
                    None => Ok(None),
                };
                Some(proof(create, digest, self.objects))
            }
            Sharing::Seen => {
                tracing::warn!(
                    see = "docs/SERVICES.md#what-the-library-checks",
                    "this checkpoint gets no proof, because the objects of the state share their data"
                );
                None
            }
            // Creating another object has changed the live state, so that state must not be used again.
            Sharing::Cleared => {
                drop(state);
                self.state.write().is_torn = true;
                self.is_cleared.store(true, Ordering::Relaxed);
                Some(Proof { run: Box::new(|_| Err(CLEARED.to_owned())), needs_no_pause: false })
            }
        }
    }

    /// Checks that the live state was not changed when `proof` created a new state object.
    ///
    /// # Errors
    /// When the application's factory has changed the live state. The member must stop.
    pub fn check_intact(&self) -> io::Result<()> {
        if self.is_cleared.load(Ordering::Relaxed) { Err(io::Error::other(CLEARED)) } else { Ok(()) }
    }

    /// Whether the member must stop after a failed load. It must if its store cannot be opened. It also must
    /// if the state's version is too new for this build, because a replay from an older checkpoint would
    /// reach the same version.
    pub fn failed_load_is_fatal(&self, error: &io::Error, had_saved_state: bool) -> bool {
        TooOld::is(error) || (self.is_on_disk() && !had_saved_state)
    }

    /// Makes a state on disk durable, and returns its position. `None` for a state in memory.
    pub fn stored_position(&self, host: &impl CoreHost) -> io::Result<Option<StoredPosition>> {
        if self.is_on_disk() { self.state.write().stored_position(host) } else { Ok(None) }
    }

    /// Treats a store in which a batch has failed like a half-loaded one, until a state is loaded into it.
    /// Nothing is written to it, so another build can still catch up from what it has committed [XFER-60].
    pub fn give_up_store(&self) {
        let mut state = self.state.write();
        (state.is_given_up, state.is_torn) = (true, false);
        // The next batch would pass the answers of the failed one off as its own.
        state.answers = Default::default();
    }

    /// Writes the part of a checkpoint that precedes the application's state.
    fn save_head(&self, state: &State<A>, is_compressed: bool, into: &mut dyn Write) -> io::Result<()> {
        state.rules.save_as(self.traits.version, is_compressed, into)?;
        self.clients.read().save(state.time, into)
    }

    /// Writes the whole state. Execution waits meanwhile.
    pub fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        let state = self.state.read();
        let saver = self.saver.lock().clone();
        let compresses = saver.compresses();
        // The head has many short fields, and with millions of keys it is too long for a copy.
        let mut head = BufWriter::new(&mut *into);
        self.save_head(&state, compresses, &mut head)?;
        head.into_inner().map_err(IntoInnerError::into_error)?;
        saver.save(into, compresses, |into| {
            if let Some(digest) = state.application.save_with_digest(into)? {
                state.saved_digest.get_or_init(|| digest);
            }
            Ok(())
        })
    }

    /// Returns a snapshot of the whole state, which can be written while execution continues. `None` if the
    /// application does not support snapshots.
    pub fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        let state = self.state.read();
        let saver = self.saver.lock().clone();
        let taken = state.application.snapshot_with_digest().inspect_err(|error| saver.note(Some(error)))?;
        // A digest that comes with the snapshot saves the checkpoint's proof from computing one.
        let Some((snapshot, digest)) = taken else { return Ok(None) };
        if let Some(digest) = digest {
            state.saved_digest.get_or_init(|| digest);
        }
        let compresses = saver.compresses();
        let mut head = Vec::new();
        self.save_head(&state, compresses, &mut head)?;
        Ok(Some(Box::new(move |into| {
            into.write_all(&head).and_then(|()| saver.save(into, compresses, snapshot))
        })))
    }
}
