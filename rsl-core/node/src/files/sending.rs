//! Sends logs and checkpoints, and verifies each record and block before it leaves [XFER-56].

use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rsl_core_protocol::format::{
    BLOCK_CHECKSUM, FaultReason, FileName, LogScanner, ReadAt, Step, read_exact_at,
};
use rsl_core_protocol::types::Decree;
use rsl_core_protocol::wire::admin::Answer;
use rsl_core_protocol::wire::{Header, Message, checksum};
use rsl_core_storage::{CheckpointError, CheckpointReader, DiskFile, OpenMode};

use super::{Files, Sending};
use crate::shared::NodeState;

/// How many bytes are sent at a time where a file has no blocks.
const PIECE_LEN: u64 = 128 << 10;

/// The number of an error of the device on Unix, for which `ErrorKind` has no name.
const EIO: i32 = 5;

/// Why a file was not sent to its end.
#[derive(Debug)]
pub(super) enum SendError {
    Damaged {
        offset: u64,
        reason: String,
    },
    /// A read has failed, which says nothing about the stored bytes.
    Unreadable {
        offset: u64,
        error: io::Error,
    },
    Receiver(io::Error),
}

impl SendError {
    fn of_read(offset: u64, error: io::Error) -> SendError {
        if error.kind() == ErrorKind::UnexpectedEof {
            SendError::Damaged { offset, reason: "the file ends too early".to_owned() }
        } else {
            SendError::Unreadable { offset, error }
        }
    }

    fn of_header(error: CheckpointError) -> SendError {
        match error {
            CheckpointError::Io(error) => SendError::of_read(0, error),
            error => SendError::Damaged { offset: 0, reason: error.to_string() },
        }
    }
}

/// Gets the number of bytes to send from a file, and the time that it took to open the file.
type OnOpened<'a> = &'a dyn Fn(u64, Duration);

impl Files {
    /// Answers a FetchVotes or a FetchCheckpoint. The answer ends early where a file is gone, damaged or
    /// unreadable, and the receiver then asks again [XFER-3] [XFER-5] [XFER-7].
    ///
    /// # Errors
    /// When `into` fails.
    pub fn answer_fetch(
        &self,
        state: &NodeState,
        request: &Message,
        into: &mut dyn Write,
        on_opened: OnOpened<'_>,
    ) -> io::Result<()> {
        match request {
            Message::FetchVotes(header) => self.answer_with_votes(header.decree, into, on_opened),
            Message::FetchCheckpoint(header) if state.service.serves_checkpoints() => {
                self.answer_with_checkpoint(header, into, on_opened)
            }
            _ => Ok(()),
        }
    }

    fn answer_with_votes(
        &self,
        from: Decree,
        into: &mut dyn Write,
        on_opened: OnOpened<'_>,
    ) -> io::Result<()> {
        // One file is open at a time, so that a long log does not exhaust the file descriptors.
        for (name, range) in self.logs_from(from) {
            let started = self.timer.elapsed();
            let opened = self.open(name).inspect_err(|error| self.note_open_error(name, range.start, error));
            let Ok(file) = opened else { break };
            on_opened(range.end - range.start, self.timer.elapsed().saturating_sub(started));
            if let Err(error) = send_log(&*file, range.clone(), into) {
                return self.end_answer(name, error);
            }
            self.note_readable(name, range);
        }
        Ok(())
    }

    fn answer_with_checkpoint(
        &self,
        request: &Header,
        into: &mut dyn Write,
        on_opened: OnOpened<'_>,
    ) -> io::Result<()> {
        let decree = request.decree;
        let name = FileName::Checkpoint(decree);
        let started = self.timer.elapsed();
        // The file is opened first, so that it cannot disappear after the checks [HARD-366].
        let Ok(file) = self.open_to_send(decree) else { return Ok(()) };
        // A resumed copy may finish an older checkpoint. A new copy gets only one that is on offer.
        let from = if let Some((head, offset)) = self.resume_point(request, &*file) {
            into.write_all(&head)?;
            offset
        } else if self.is_current(decree) {
            on_opened(file.size().unwrap_or(0), self.timer.elapsed().saturating_sub(started));
            0
        } else {
            return Ok(());
        };
        // Only a receiver of this library can resume, and only such a receiver names its set in this field.
        let can_resume = request.checksum != 0;
        if can_resume {
            self.note_sending(decree, Sending::Begins);
        }
        let sent = send_checkpoint(&file, decree, from, into);
        if sent.is_ok() {
            self.note_readable(name, from..u64::MAX);
        }
        if can_resume {
            self.note_sending(decree, if sent.is_ok() { Sending::Done } else { Sending::Broken });
        }
        sent.or_else(|error| self.end_answer(name, error))
    }

    /// Answers the request for a backup with the current checkpoint.
    ///
    /// # Errors
    /// The outer error says why nothing was written. The inner one is an error of `into`.
    pub fn answer_backup(&self, state: &NodeState, into: &mut dyn Write) -> io::Result<io::Result<()>> {
        if !state.service.serves_checkpoints() {
            return Err(io::Error::other(
                "this member has given up its state, and takes that of another one",
            ));
        }
        let decree = self.current_checkpoint().ok_or(ErrorKind::NotFound)?;
        let name = FileName::Checkpoint(decree);
        if self.is_damaged(name) {
            return Err(io::Error::other(format!("{name} is damaged, and has not been replaced yet")));
        }
        let file = self.open_to_send(decree)?;
        let head = Answer::File(file.size()?).encode().map_err(io::Error::other)?;
        let sent = send(&head, into).and_then(|()| send_checkpoint(&file, decree, 0, into));
        if sent.is_ok() {
            self.note_readable(name, 0..u64::MAX);
        }
        Ok(sent.or_else(|error| self.end_answer(name, error)))
    }

    /// Opens a checkpoint. If somebody has deleted the current one, that counts as damage, because the
    /// replica would otherwise keep offering it.
    fn open_to_send(&self, decree: Decree) -> io::Result<Arc<dyn DiskFile>> {
        let name = FileName::Checkpoint(decree);
        let opened = self.open(name).inspect_err(|error| self.note_open_error(name, 0, error));
        let is_gone = opened.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound);
        let is_current = self.current_checkpoint() == Some(decree);
        if is_gone && is_current && !self.has_checkpoint_after(decree, &self.listing_or_empty()) {
            self.note_damage(name, 0, "the file is missing");
        }
        opened
    }

    /// Counts a failure to open a file as a read error, if the file itself is the cause. A lack of file
    /// descriptors or another program's lock passes by itself.
    fn note_open_error(&self, name: FileName, offset: u64, error: &io::Error) {
        let is_device_error = cfg!(unix) && error.raw_os_error() == Some(EIO);
        if is_device_error || error.kind() == ErrorKind::PermissionDenied {
            self.note_read_error(name, offset, error);
        }
    }

    /// Opens a file, and fails at once if another program has locked it. If it waited, each repeated request
    /// would block one more thread of the learn port, until none is left for a status query.
    pub(super) fn open(&self, name: FileName) -> io::Result<Arc<dyn DiskFile>> {
        self.directory.disk().try_open(&self.directory.file(name), OpenMode::Read)
    }

    /// The parts of the logs that a member gets if it asks for the votes from this decree on.
    pub(super) fn logs_from(&self, decree: Decree) -> impl Iterator<Item = (FileName, Range<u64>)> {
        self.index.places(decree).map_while(|place| {
            let name = FileName::parse(place.path.file_name()?.to_str()?)?;
            Some((name, place.offset..place.offset + place.length))
        })
    }

    /// Reports why a file was not sent to its end. Only a failure of the receiver is the caller's concern.
    pub(super) fn end_answer(&self, name: FileName, error: SendError) -> io::Result<()> {
        match error {
            SendError::Damaged { offset, reason } => self.note_damage(name, offset, &reason),
            SendError::Unreadable { offset, error } => self.note_read_error(name, offset, &error),
            SendError::Receiver(error) => return Err(error),
        }
        Ok(())
    }
}

/// Sends the records in `range`, up to the first that is damaged.
pub(super) fn send_log(
    file: &dyn DiskFile,
    range: Range<u64>,
    into: &mut dyn Write,
) -> Result<(), SendError> {
    let mut scanner = LogScanner::within(file, range.start, range.end).without_copies();
    let mut buffer = Vec::new();
    while scanner.offset() < range.end {
        let from = scanner.offset();
        let verified = verify_records(&mut scanner, range.end.min(from + PIECE_LEN));
        // Send the intact records first, and only then report the damage after them.
        send_range(file, from..scanner.offset(), &mut buffer, into)?;
        verified?;
    }
    Ok(())
}

/// Advances `scanner` over the records that begin before `end`.
fn verify_records(scanner: &mut LogScanner<'_, impl ReadAt + ?Sized>, end: u64) -> Result<(), SendError> {
    while scanner.offset() < end {
        let offset = scanner.offset();
        let reason = match scanner.step().map_err(|fault| fault.reason) {
            Ok(Step::Record { .. }) => continue,
            Ok(Step::End(_)) => "a damaged record".to_owned(),
            Err(FaultReason::Io(error)) => return Err(SendError::of_read(offset, error)),
            Err(reason) => reason.to_string(),
        };
        return Err(SendError::Damaged { offset, reason });
    }
    Ok(())
}

/// Sends a checkpoint from the offset `from` on, up to the first block that is damaged. No part of that block
/// leaves, so the receiver can resume its copy at another source.
pub(super) fn send_checkpoint(
    file: &Arc<dyn DiskFile>,
    decree: Decree,
    from: u64,
    into: &mut dyn Write,
) -> Result<(), SendError> {
    let reader = CheckpointReader::new(Arc::clone(file)).map_err(SendError::of_header)?;
    reader.expect_decree(decree).map_err(SendError::of_header)?;
    let size = reader.file_size();
    let mut buffer = Vec::new();
    let Some(data_len) = reader.block_len() else {
        // A body without blocks has no checksums [STOR-47].
        return send_range(&**file, from..size, &mut buffer, into);
    };
    let body_start = reader.header_len();
    send_range(&**file, from..body_start, &mut buffer, into)?;
    // Begin with the block that contains `from`. It is verified whole, but sent only from there on.
    let block_len = data_len + BLOCK_CHECKSUM;
    let mut offset = body_start + from.saturating_sub(body_start) / block_len * block_len;
    while offset < size {
        read(&**file, offset..size.min(offset + block_len), &mut buffer)?;
        let is_intact =
            buffer.split_last_chunk().is_some_and(|(data, sum)| checksum(data) == u64::from_le_bytes(*sum));
        if !is_intact {
            return Err(SendError::Damaged { offset, reason: "a damaged block".to_owned() });
        }
        let already_received = usize::try_from(from.saturating_sub(offset)).unwrap_or(usize::MAX);
        send(buffer.get(already_received..).unwrap_or_default(), into)?;
        offset += block_len;
    }
    Ok(())
}

fn send_range(
    file: &dyn DiskFile,
    mut range: Range<u64>,
    buffer: &mut Vec<u8>,
    into: &mut dyn Write,
) -> Result<(), SendError> {
    while !range.is_empty() {
        let end = range.end.min(range.start + PIECE_LEN);
        read(file, range.start..end, buffer)?;
        send(buffer, into)?;
        range.start = end;
    }
    Ok(())
}

fn read(file: &dyn DiskFile, range: Range<u64>, buffer: &mut Vec<u8>) -> Result<(), SendError> {
    let length = usize::try_from(range.end - range.start).map_err(io::Error::other);
    buffer.resize(length.map_err(|error| SendError::of_read(range.start, error))?, 0);
    read_exact_at(file, range.start, buffer).map_err(|error| SendError::of_read(range.start, error))
}

fn send(bytes: &[u8], into: &mut dyn Write) -> Result<(), SendError> {
    into.write_all(bytes).map_err(SendError::Receiver)
}
