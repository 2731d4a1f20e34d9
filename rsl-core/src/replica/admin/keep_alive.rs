//! Streams the application's state to a receiver while the application writes it. Keep-alives show the
//! receiver that the sender is still running [XFER-52]. If the connection is reset, the receiver resumes the
//! transfer on a new connection [XFER-55].

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{panic, thread};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use crate::replica::timer::Timer;
use crate::wire::admin::KEEP_ALIVE;

/// The shortest interval between keep-alives that a receiver can ask for.
const MIN_KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(50);
/// How many of the last sent bytes are kept for resending, because they may be lost in network buffers.
const RESEND_BUFFER_LEN: u64 = 32 << 20;
/// How long the sender of a state waits for the receiver to reconnect. A transfer can be resumed only if it
/// has already run for this long. A transfer that breaks earlier starts over.
pub(crate) const RECONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the last bytes of a transfer remain available for resending after the whole transfer has been
/// sent.
const LINGER: Duration = Duration::from_secs(30);

/// One transfer of a state, with the bytes that can still be resent.
struct Stream {
    keep_alive_interval: Duration,
    buffer: Mutex<ResendBuffer>,
    senders: Mutex<Senders>,
    changed: Condvar,
}

/// The connections that are sending a stream.
#[derive(Default)]
struct Senders {
    count: u32,
    /// Some connection has sent the stream to its end.
    has_finished: bool,
}

struct ResendBuffer {
    /// Receives the bytes that the application writes. Set to `None` when the transfer is abandoned, so that
    /// the application's next write fails.
    incoming: Option<Receiver<Bytes>>,
    /// The most recently sent chunks of the state, each with its offset.
    chunks: VecDeque<(u64, Bytes)>,
    /// The offset after the last chunk.
    end: u64,
}

impl ResendBuffer {
    /// Appends a chunk, and drops the chunks that are too old to be resent.
    fn push(&mut self, chunk: Bytes) {
        let offset = self.end;
        self.end += chunk.len() as u64;
        self.chunks.push_back((offset, chunk));
        // The oldest chunk ends where the second one starts.
        while self.chunks.get(1).is_some_and(|(start, _)| start + RESEND_BUFFER_LEN < offset) {
            self.chunks.pop_front();
        }
    }
}

impl Stream {
    /// Returns the chunk of the stream that starts at `offset`, or `None` at the end of the stream.
    fn chunk_at(&self, offset: u64) -> io::Result<Option<Bytes>> {
        let unavailable = || io::Error::other("the transfer cannot continue there");
        let mut buffer = self.buffer.lock();
        // All chunks are sent, so wait for the next one. A keep-alive counts as a part of the stream.
        if offset == buffer.end {
            let incoming = buffer.incoming.as_ref().ok_or_else(unavailable)?;
            let chunk = match incoming.recv_timeout(self.keep_alive_interval) {
                Ok(chunk) => chunk,
                Err(RecvTimeoutError::Timeout) => Bytes::from_static(&KEEP_ALIVE),
                Err(RecvTimeoutError::Disconnected) => return Ok(None),
            };
            buffer.push(chunk);
        }

        if offset >= buffer.end {
            return Err(unavailable());
        }
        let (start, chunk) =
            buffer.chunks.iter().rfind(|(start, _)| *start <= offset).ok_or_else(unavailable)?;
        let already_sent = usize::try_from(offset - start).map_err(io::Error::other)?;
        Ok(Some(chunk.slice(already_sent..)))
    }

    /// Sends the stream from `offset` to its end on one connection.
    fn send(&self, mut offset: u64, into: &mut dyn Write) -> io::Result<()> {
        self.senders.lock().count += 1;
        let mut send = || {
            while let Some(chunk) = self.chunk_at(offset)? {
                into.write_all(&chunk)?;
                offset += chunk.len() as u64;
            }
            Ok(())
        };
        let sent = send();
        let mut senders = self.senders.lock();
        senders.count -= 1;
        senders.has_finished |= sent.is_ok();
        self.changed.notify_all();
        sent
    }

    /// Waits for the receiver to reconnect. Returns whether a new connection has sent the rest of the stream.
    fn wait_for_reconnect(&self) -> bool {
        let mut senders = self.senders.lock();
        while !senders.has_finished {
            let wait = self.changed.wait_for(&mut senders, RECONNECT_TIMEOUT);
            if wait.timed_out() && senders.count == 0 {
                break;
            }
        }
        senders.has_finished
    }
}

#[derive(Default)]
struct Transfer {
    receiver: String,
    stream: Weak<Stream>,
    /// Keeps a finished stream available.
    linger: Option<Timer>,
}

impl Transfer {
    fn is_running(&self) -> bool {
        self.stream.strong_count() > 0 && self.linger.is_none()
    }
}

/// The latest state transfer.
#[derive(Default)]
pub(super) struct LastTransfer(Mutex<Transfer>);

impl LastTransfer {
    /// Runs `write` on another thread, and sends its output. Sends a keep-alive first, and another one
    /// whenever `write` produces no output for `keep_alive_interval`. Only a transfer with a named `receiver`
    /// can be resumed.
    pub(super) fn send(
        &self,
        receiver: Option<&str>,
        keep_alive_interval: Duration,
        into: &mut dyn Write,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send,
    ) -> io::Result<()> {
        // Send a keep-alive first. If the receiver has already disconnected, this write may fail, which
        // spares the application from saving its state.
        into.write_all(&KEEP_ALIVE)?;

        let (sender, chunks) = mpsc::sync_channel(1);
        let span = tracing::Span::current();
        let begun = Instant::now();
        let buffer =
            ResendBuffer { incoming: Some(chunks), chunks: VecDeque::new(), end: KEEP_ALIVE.len() as u64 };
        let stream = Arc::new(Stream {
            keep_alive_interval: keep_alive_interval.max(MIN_KEEP_ALIVE_INTERVAL),
            buffer: Mutex::new(buffer),
            senders: Mutex::default(),
            changed: Condvar::new(),
        });
        let is_resumable = receiver.is_some_and(|receiver| self.try_register(receiver, &stream));

        let sent = thread::scope(|scope| {
            let writer = thread::Builder::new()
                .name("rsl state".to_owned())
                .spawn_scoped(scope, move || span.in_scope(|| write(&mut ChunkSender(sender))))?;

            let mut sent = stream.send(KEEP_ALIVE.len() as u64, into);
            let may_reconnect = is_resumable && begun.elapsed() >= RECONNECT_TIMEOUT;
            if sent.is_err() && may_reconnect && stream.wait_for_reconnect() {
                sent = Ok(());
            }
            if sent.is_err() {
                // Closing the channel makes the application's next write fail.
                let incoming = stream.buffer.lock().incoming.take();
                drop(incoming);
            }

            let written = writer.join().unwrap_or_else(|payload| panic::resume_unwind(payload));
            sent.and(written)
        });

        if is_resumable && sent.is_ok() {
            self.0.lock().linger = Some(Timer::start(Instant::now() + LINGER, move || drop(stream)));
        }
        sent
    }

    /// Records `stream` as the transfer that `receiver` can resume. Returns false if another transfer is
    /// running, because a request that is later refused must not overwrite the record of that transfer.
    fn try_register(&self, receiver: &str, stream: &Arc<Stream>) -> bool {
        let mut last = self.0.lock();
        if last.is_running() {
            return false;
        }
        *last = Transfer { receiver: receiver.to_owned(), stream: Arc::downgrade(stream), linger: None };
        true
    }

    /// Continues the transfer to this receiver.
    pub(super) fn resume(&self, receiver: &str, offset: u64, into: &mut dyn Write) -> io::Result<()> {
        let last = self.0.lock();
        let stream = if last.receiver == receiver { last.stream.upgrade() } else { None };
        drop(last);
        match stream {
            Some(stream) => stream.send(offset, into),
            // There is nothing to resume, so the connection ends without data.
            None => Ok(()),
        }
    }
}

struct ChunkSender(SyncSender<Bytes>);

impl Write for ChunkSender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let gone = |_| io::Error::new(io::ErrorKind::BrokenPipe, "the receiver of the state is gone");
        if !bytes.is_empty() {
            self.0.send(Bytes::copy_from_slice(bytes)).map_err(gone)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [XFER-52]
    #[test]
    fn keep_alives_fill_a_pause_and_a_receiver_that_is_gone_ends_the_application() {
        let (sender, sent) = mpsc::sync_channel::<Bytes>(0);
        let (go, may_go) = mpsc::channel();
        let receiver = thread::spawn(move || {
            assert!(sent.iter().take(3).all(|chunk| chunk == KEEP_ALIVE[..]));
            go.send(()).unwrap();
            assert_eq!(sent.iter().find(|chunk| *chunk != KEEP_ALIVE[..]).unwrap(), "state");
        });
        let ended =
            LastTransfer::default().send(None, Duration::ZERO, &mut ChunkSender(sender), move |into| {
                may_go.recv().unwrap();
                loop {
                    into.write_all(b"state")?;
                }
            });
        assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
        receiver.join().unwrap();
    }

    /// [XFER-55]
    #[test]
    fn only_its_receiver_continues_a_transfer() {
        let (last, mut whole) = (LastTransfer::default(), Vec::new());
        let write = |into: &mut dyn Write| into.write_all(b"first").and_then(|()| into.write_all(b"second"));
        last.send(Some("a"), Duration::from_secs(60), &mut whole, write).unwrap();
        let rest = |name, offset| {
            let mut rest = Vec::new();
            last.resume(name, offset, &mut rest).ok().map(|()| rest)
        };
        assert_eq!(
            [rest("a", 7), rest("b", 7), rest("a", 99)],
            [Some(whole[7..].to_vec()), Some(Vec::new()), None]
        );
    }
}
