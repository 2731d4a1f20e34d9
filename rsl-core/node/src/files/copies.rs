//! Sends and receives a checkpoint between members. An interrupted copy resumes where it stopped [XFER-55].
//!
//! The receiver keeps the bytes that have arrived (the *partial copy*), and asks for the rest. The legacy
//! request has no field for an offset, so the offset travels in other header fields (see `RESUME_MARKER`).
//! Meanwhile the sender does not delete the checkpoint, which is then called *lent*.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use rsl_core_protocol::engine::CheckpointInfo;
use rsl_core_protocol::types::{Ballot, Decree, MemberId};
use rsl_core_protocol::wire::Header;
use rsl_core_storage::{CopyRequest, DiskFile, PartialCopy, PublishError, continuation, copy_checkpoint};

use super::Files;

/// How long the source keeps a checkpoint after a transfer of it was interrupted.
const RESUME_WINDOW: Duration = Duration::from_secs(120);
/// A request to resume a copy carries this marker as the member id of its ballot. The request's ballot number
/// and configuration number together encode the byte offset.
const RESUME_MARKER: &str = "RSLresume";

#[derive(Debug, Default)]
pub(super) struct Copies {
    /// Held during a resumable copy, so that only one runs at a time.
    copying: Mutex<()>,
    partial: Mutex<Option<Partial>>,
    /// The checkpoints that transfers protect from deletion.
    lent: Mutex<BTreeMap<Decree, Loan>>,
}

#[derive(Debug)]
struct Partial {
    copy: PartialCopy,
    /// The source, if its address is known and it has answered the last attempt.
    live_source: Option<SocketAddr>,
}

/// The transfers of one checkpoint to other members.
#[derive(Debug, Default)]
struct Loan {
    running_transfers: u32,
    /// The deadline for resuming an interrupted transfer.
    resumable_until: Duration,
}

impl Loan {
    fn is_active(&self, now: Duration) -> bool {
        self.running_transfers > 0 || self.resumable_until > now
    }
}

/// An event in an outgoing checkpoint transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sending {
    /// The transfer begins.
    Begins,
    /// All bytes were sent.
    Done,
    /// The transfer was interrupted.
    Broken,
}

/// Which checkpoint a member can use.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CheckpointNeed {
    /// Only the one that its request names.
    Requested,
    /// Any one that is newer than this decree.
    AnyAfter(Decree),
}

/// Where a partial copy has come from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CopySource {
    pub(crate) address: SocketAddr,
    /// The size of the whole checkpoint.
    pub(crate) size: u64,
}

/// Makes `request` ask for the bytes that `partial` lacks.
fn ask_for_remainder(request: &mut Header, partial: &PartialCopy) {
    let [a, b, c, d, upper_half @ ..] = partial.offset.to_le_bytes();
    let lower_half = [a, b, c, d];
    let marker = RESUME_MARKER.parse().unwrap_or(MemberId::EMPTY);
    request.decree = partial.decree;
    request.ballot = Ballot::new(u32::from_le_bytes(lower_half), marker);
    request.configuration = u32::from_le_bytes(upper_half);
}

/// The offset that [`ask_for_remainder`] has put into `request`. `None` for an ordinary request.
fn requested_offset(request: &Header) -> Option<u64> {
    if request.ballot.member.as_bytes() != RESUME_MARKER.as_bytes() {
        return None;
    }
    Some(u64::from(request.configuration) << 32 | u64::from(request.ballot.id))
}

impl Copies {
    pub(super) fn new(partial: Option<PartialCopy>) -> Copies {
        let partial = partial.map(|copy| {
            // No host has an address in 0.0.0.0/8.
            let is_source_known = copy.source.ip().octets()[0] != 0;
            Partial { copy, live_source: is_source_known.then_some(copy.source.into()) }
        });
        Copies { partial: Mutex::new(partial), ..Copies::default() }
    }
}

impl Files {
    /// Rewrites a checkpoint request so that it resumes the partial copy, if that is possible. Returns the
    /// source of that copy if the request must go there, instead of to the member that the engine has chosen.
    /// Does no disk I/O.
    pub(crate) fn resume_copy(&self, request: &mut Header, need: CheckpointNeed) -> Option<CopySource> {
        let mut partial = self.copies.partial.lock();
        let Partial { copy, live_source } = partial.as_mut()?;
        // `RESUME_MARKER` is a text, so it does not fit into a numeric member id.
        let can_carry_marker = request.version.has_string_ids();
        if !can_carry_marker {
            return None;
        }

        let is_requested_checkpoint = copy.decree == request.decree;
        let is_useful = match need {
            CheckpointNeed::Requested => is_requested_checkpoint,
            CheckpointNeed::AnyAfter(decree) => copy.decree > decree,
        };
        // The source has to answer this attempt too, or the next one goes elsewhere.
        if is_useful && let Some(address) = live_source.take() {
            ask_for_remainder(request, copy);
            return Some(CopySource { address, size: copy.size });
        }
        // The engine's source can continue the copy only if it offers the same checkpoint.
        if is_requested_checkpoint {
            ask_for_remainder(request, copy);
        }
        None
    }

    /// Copies a checkpoint from a learn stream. If `from` is given, an interrupted copy is kept so that it
    /// can be resumed.
    pub fn copy_from(
        &self,
        from: Option<SocketAddr>,
        (decree, size, promised): (Decree, u64, Ballot),
        source: &mut dyn io::Read,
    ) -> Result<CheckpointInfo, PublishError> {
        let request = CopyRequest { decree, size, promised, max_header: self.settings.max_header };
        let mut source = self.throttled(source);
        let started = self.timer.elapsed();
        let info = match from {
            None => copy_checkpoint(&self.directory, request, &mut source)?,
            Some(from) => self.copy_resumably(from, request, &mut source)?,
        };

        let mut checkpoints = self.checkpoints.lock();
        checkpoints.copied += 1;
        checkpoints.note_new(&info, &*self.timer, started);
        drop(checkpoints);
        self.alert_about_size(&info);
        Ok(info)
    }

    /// Copies a checkpoint, and remembers the partial copy that an interruption leaves.
    fn copy_resumably(
        &self,
        from: SocketAddr,
        request: CopyRequest,
        source: &mut impl io::Read,
    ) -> Result<CheckpointInfo, PublishError> {
        // Wait for the previous copy, which may still be running although it was cancelled.
        let _copying = self.copies.copying.lock();
        let partial_before = self.copies.partial.lock().take().map(|partial| partial.copy);
        let copied = self.directory.copy_resumably(from, request, source);

        // The source counts as answering if the partial copy has changed, and no read has timed out.
        let is_timeout =
            |error: &io::Error| matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock);
        let has_timed_out = matches!(&copied, Err(PublishError::Io(error)) if is_timeout(error));
        let partial_after = self.directory.partial_copy();
        let is_source_alive = partial_after != partial_before && !has_timed_out;
        let live_source = is_source_alive.then_some(from);
        *self.copies.partial.lock() = partial_after.map(|copy| Partial { copy, live_source });
        copied
    }

    /// Deletes the partial copy unless it is newer than the current checkpoint.
    pub(super) fn drop_overtaken_copy(&self) {
        // A running copy is using the file.
        let Some(_copying) = self.copies.copying.try_lock() else { return };
        let is_overtaken = |partial: &mut Partial| self.has_checkpoint_from(partial.copy.decree);
        let overtaken = self.copies.partial.lock().take_if(is_overtaken);
        if overtaken.is_some() {
            self.directory.drop_partial_copy();
        }
    }

    /// Handles a request to resume a copy. Returns the prefix of the reply, and the file offset at which
    /// sending continues.
    pub(super) fn resume_point(&self, request: &Header, file: &dyn DiskFile) -> Option<([u8; 16], u64)> {
        let offset = requested_offset(request)?;
        if !self.has_checkpoint_from(request.decree) {
            return None;
        }
        continuation(file, offset).ok()
    }

    /// Whether the current checkpoint is that of `decree` or a later one.
    fn has_checkpoint_from(&self, decree: Decree) -> bool {
        self.current_checkpoint().is_some_and(|current| current >= decree)
    }

    /// Protects a checkpoint from deletion while it is sent, and for a while after an interrupted transfer.
    pub fn note_sending(&self, decree: Decree, news: Sending) {
        let mut lent = self.copies.lent.lock();
        let now = self.timer.elapsed();
        let loan = lent.entry(decree).or_default();
        loan.running_transfers = match news {
            Sending::Begins => loan.running_transfers + 1,
            Sending::Done | Sending::Broken => loan.running_transfers.saturating_sub(1),
        };
        loan.resumable_until = if news == Sending::Broken { now + RESUME_WINDOW } else { Duration::ZERO };
        lent.retain(|_, loan| loan.is_active(now));
    }

    /// Returns the checkpoints that must not be deleted, because other members are still copying them.
    pub(super) fn lent(&self) -> Vec<Decree> {
        let lent = self.copies.lent.lock();
        let now = self.timer.elapsed();
        lent.iter().filter(|(_, loan)| loan.is_active(now)).map(|(decree, _)| *decree).collect()
    }
}
