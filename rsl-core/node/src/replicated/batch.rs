//! Passes the commands of one decree to the application.

use parking_lot::RwLock;
use rsl_core_protocol::types::Decree;
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::StoredPosition;

use super::notes::{Notebook, Notes};
use super::state_check::answers::Answers;
use super::{Answer, ValueCheck};
use crate::service_data::clients::Known;
use crate::service_data::{
    Clients, Fingerprint, Key, KeyedCommand, Kind, NoAnswer, PREFETCHED_KEYS, Position, Request, RequestId,
    Rules, Time,
};

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done<Answer> {
    /// The application has applied the request's command. Holds the answer.
    Applied(Answer),
    /// The request has a request number or an idempotency key, and was not applied, usually because it is a
    /// duplicate.
    Repeated(Result<Answer, NoAnswer>),
    /// The request asks for a checkpoint after its decree.
    Checkpoint,
    /// The request has no command. It carries only a timestamp, or is an internal request of the library.
    Alarm,
    /// The command was skipped on an operator's order.
    Skipped,
}

/// Commands that are applied together. Every member gets the same batches with the same times. A batch
/// without commands only carries a time.
pub struct Batch<'a, Answer> {
    pub(super) vote: &'a Vote,
    pub(super) time: Time,
    pub(super) rules: &'a Rules,
    pub(super) is_trusted: bool,
    pub(super) value_check: Option<ValueCheck>,
    pub(super) service: &'a crate::shared::ServiceState,
    pub(super) clients: &'a RwLock<Clients>,
    pub(super) fingerprint: fn(&[u8]) -> Fingerprint,
    pub(super) answers: &'a mut Answers,
    /// Called with the index of each command before it is applied, and with `None` after the last command.
    pub(super) applying: &'a mut dyn FnMut(Option<u32>),
    /// For a state on disk: the tracker of the store's metadata entries, and the state's position after this
    /// batch.
    pub(super) notebook: Option<(&'a mut Notebook, StoredPosition)>,
    /// Takes the result of each request, in order.
    pub(super) done: &'a mut dyn FnMut(Done<Answer>),
}

impl<T> Batch<'_, T> {
    /// The decree of the batch's commands.
    pub fn decree(&self) -> Decree {
        self.vote.decree()
    }

    /// The version of the set.
    pub const fn version(&self) -> u32 {
        self.rules.version
    }

    /// Returns true if the batch's commands need not be checked for unknown fields. That holds if the set has
    /// applied them before, or if the service uses versions to admit commands [V7-84] [V7-85].
    pub const fn is_trusted(&self) -> bool {
        self.is_trusted
    }

    /// Takes the values that decoding drops from the batch's commands. `None` if they need no check.
    pub fn value_check(&self) -> Option<ValueCheck> {
        self.value_check.clone()
    }

    /// The time that all members agree on. Only an operator can set it back.
    pub const fn time(&self) -> Time {
        self.time
    }
}

impl<T: Answer> Batch<'_, T> {
    /// Calls `apply` for each command. Returns the library's metadata, which a state on disk must store in
    /// the same transaction as the commands.
    ///
    /// # Errors
    /// The first error that `apply` returns.
    pub fn run<E>(mut self, mut apply: impl FnMut(&[u8], Position) -> Result<T, E>) -> Result<Notes, E> {
        // The positions that an operator has ordered to skip, from this decree on.
        let all_skipped = &self.rules.skipped;
        let skipped = &all_skipped[all_skipped.partition_point(|skip| skip.decree < self.vote.decree())..];
        let mut keys_ahead =
            self.vote.request_slices().filter_map(|request| match Request::parse(request).ok()?.kind {
                Kind::Keyed(key) => Some(key),
                _ => None,
            });
        let mut keys_seen = 0;
        for (index, request) in (0..).zip(self.vote.request_slices().map(Request::read)) {
            // Only a state in memory may stop in the middle of a batch. A state on disk would commit the
            // partial batch.
            let is_in_memory = self.notebook.is_none();
            if is_in_memory && self.service.is_abandoned() {
                break;
            }
            let position = Position { decree: self.vote.decree(), index };
            let id = match request.kind {
                Kind::Numbered(id) | Kind::Checked(id) => {
                    Some(DedupId::Numbered(id, (self.fingerprint)(request.command)))
                }
                Kind::Keyed(key) => {
                    if keys_seen % PREFETCHED_KEYS == 0 {
                        self.clients.read().keys.prefetch(keys_ahead.by_ref());
                    }
                    keys_seen += 1;
                    let command = KeyedCommand { bytes: request.command, fingerprint_of: self.fingerprint };
                    Some(DedupId::Keyed(key, command))
                }
                _ => None,
            };
            let done = match request.kind {
                Kind::Checkpoint => Done::Checkpoint,
                kind if !kind.has_command() => Done::Alarm,
                _ if let Some(answer) = id.and_then(|id| self.outcome_if_duplicate(id, &request)) => {
                    Done::Repeated(answer)
                }
                _ if skipped.contains(&position) => {
                    tracing::warn!(
                        "the command at position {position} is skipped, as an operator has ordered"
                    );
                    // Remember the skipped request. Otherwise the command would be applied when the client
                    // retries it.
                    if let Some(id) = id {
                        id.remember(self.time, None, self.clients, &mut self.notebook);
                    }
                    Done::Skipped
                }
                _ => {
                    (self.applying)(Some(index));
                    let answer = apply(request.command, position)?;
                    self.note_answer(index, id, &answer);
                    Done::Applied(answer)
                }
            };
            (self.done)(done);
        }
        (self.applying)(None);
        let notes = self.notebook.map(|(notebook, position)| {
            notebook.notes(position, self.time, self.rules, &self.clients.read())
        });
        Ok(notes.unwrap_or_default())
    }

    /// Returns the outcome for a request that must not be applied, such as a duplicate. `None` if the request
    /// is to be applied.
    fn outcome_if_duplicate(
        &mut self,
        dedup_id: DedupId<'_>,
        request: &Request<'_>,
    ) -> Option<Result<T, NoAnswer>> {
        let (id, fingerprint) = match dedup_id {
            DedupId::Numbered(id, fingerprint) => (id, fingerprint),
            DedupId::Keyed(key, command) => {
                let clients = self.clients.read();
                let found = clients.keys.find((key, command), request.time.unwrap_or_default(), self.time)?;
                return Some(found.and_then(|answer| T::decode(answer).map_err(|_| NoAnswer::Lost)));
            }
        };
        let mut clients = self.clients.write();
        // The first `Checked` request changes the table of clients, so a store must rewrite it.
        let is_first_checked = matches!(request.kind, Kind::Checked(_)) && clients.begin_checking();
        if is_first_checked && let Some((notebook, _)) = &mut self.notebook {
            notebook.rewrite();
        }
        if let Some(outcome) = duplicate_outcome(&clients, id, fingerprint) {
            return Some(outcome);
        }
        refuse_if_evicted(id, clients.agreed_forgotten(id.client)).map(Err)
    }

    fn note_answer(&mut self, index: u32, id: Option<DedupId<'_>>, answer: &T) {
        let encoded = self.answers.add(index, answer);
        let Some(id) = id else { return };
        if let Err(error) = &encoded {
            tracing::warn!(%error, "an answer cannot be encoded, so it cannot be repeated");
        }
        id.remember(self.time, encoded.ok(), self.clients, &mut self.notebook);
    }
}

/// What identifies a request for the detection of duplicates, with its command or that command's fingerprint.
#[derive(Clone, Copy)]
enum DedupId<'a> {
    Numbered(RequestId, Fingerprint),
    Keyed(Key, KeyedCommand<'a>),
}

impl DedupId<'_> {
    /// Records the request and its answer for later duplicates, in memory and in the notes of a store.
    fn remember(
        self,
        time: Time,
        answer: Option<&[u8]>,
        clients: &RwLock<Clients>,
        notebook: &mut Option<(&mut Notebook, StoredPosition)>,
    ) {
        let (id, fingerprint) = match self {
            DedupId::Numbered(id, fingerprint) => (id, fingerprint),
            DedupId::Keyed(key, command) => {
                let fingerprint = command.to_keep(key);
                if let Some((notebook, _)) = notebook {
                    notebook.keyed((key, fingerprint.stored), time, answer);
                }
                return clients.write().keys.remember((key, fingerprint), time, answer);
            }
        };
        if let Some((notebook, _)) = notebook {
            notebook.answered(id, Some(fingerprint.stored), answer);
        }
        let answer = answer.map(<[u8]>::to_vec);
        let mut clients = clients.write();
        clients.answered(id.client, id.number, answer);
        clients.set_fingerprint(id.client, Some(fingerprint));
    }
}

/// Returns the stored answer or an error for a duplicate request, and `None` for a new request.
fn duplicate_outcome<T: Answer>(
    clients: &Clients,
    id: RequestId,
    fingerprint: Fingerprint,
) -> Option<Result<T, NoAnswer>> {
    match clients.find(id.client, id.number) {
        Known::New => None,
        Known::Answered(_) if let Err(refusal) = clients.check_repeat(id.client, fingerprint) => {
            Some(Err(refusal))
        }
        Known::Answered(answer) => {
            Some(answer.and_then(|answer| T::decode(answer).ok()).ok_or(NoAnswer::Lost))
        }
        Known::Outdated => Some(Err(NoAnswer::Outdated)),
    }
}

/// Refuses a request from an evicted client if the request number is at most `up_to`, the highest number that
/// the client may have used.
pub(super) fn refuse_if_evicted(id: RequestId, up_to: Option<u64>) -> Option<NoAnswer> {
    up_to.filter(|up_to| id.number <= *up_to).map(|up_to| NoAnswer::Forgotten { up_to })
}
