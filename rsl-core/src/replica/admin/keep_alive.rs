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
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
/// How many of the last sent bytes are kept for resending, because they may be lost in network buffers.
const TAIL: u64 = 32 << 20;
/// How long the sender of a state waits for the receiver to reconnect. A transfer can be resumed only if it
/// has already run for this long. A transfer that breaks earlier starts over.
pub(crate) const RECONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the last bytes of a transfer remain available for resending after the whole transfer has been
/// sent.
const LINGER: Duration = Duration::from_secs(30);

/// One transfer of a state, with the bytes that can still be resent.
struct Stream {
    /// The interval between keep-alives.
    pause: Duration,
    tail: Mutex<Tail>,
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

struct Tail {
    /// Receives the bytes that the application writes. Set to `None` when the transfer is abandoned, so that
    /// the application's next write fails.
    coming: Option<Receiver<Bytes>>,
    /// The most recently sent chunks of the state, each with its offset.
    parts: VecDeque<(u64, Bytes)>,
    /// The offset after the last chunk.
    end: u64,
}

impl Stream {
    /// Returns the chunk of the stream that starts at `offset`, or `None` at the end of the stream.
    fn at(&self, offset: u64) -> io::Result<Option<Bytes>> {
        let gone = || io::Error::other("the transfer cannot continue there");
        let mut tail = self.tail.lock();
        // All chunks are sent, so wait for the next one. A keep-alive counts as a part of the stream.
        if offset == tail.end {
            let part = match tail.coming.as_ref().ok_or_else(gone)?.recv_timeout(self.pause) {
                Ok(part) => part,
                Err(RecvTimeoutError::Timeout) => Bytes::from_static(&KEEP_ALIVE),
                Err(RecvTimeoutError::Disconnected) => return Ok(None),
            };
            tail.end += part.len() as u64;
            tail.parts.push_back((offset, part));
            while tail.parts.get(1).is_some_and(|(start, _)| start + TAIL < offset) {
                tail.parts.pop_front();
            }
        }
        if offset >= tail.end {
            return Err(gone());
        }
        let (start, part) = tail.parts.iter().rfind(|(start, _)| *start <= offset).ok_or_else(gone)?;
        Ok(Some(part.slice(usize::try_from(offset - start).map_err(io::Error::other)?..)))
    }

    /// Sends the stream from `offset` to its end on one connection.
    fn send(&self, mut offset: u64, into: &mut dyn Write) -> io::Result<()> {
        self.senders.lock().count += 1;
        let mut send = || {
            while let Some(part) = self.at(offset)? {
                into.write_all(&part)?;
                offset += part.len() as u64;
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
    fn await_return(&self) -> bool {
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
    /// whenever `write` produces no output for the duration `pause`.
    pub(super) fn send(
        &self,
        (receiver, pause): (Option<&str>, Duration),
        into: &mut dyn Write,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send,
    ) -> io::Result<()> {
        // Send a keep-alive first. If the receiver has already disconnected, this write may fail, which
        // spares the application from saving its state.
        into.write_all(&KEEP_ALIVE)?;
        let (sender, parts) = mpsc::sync_channel(1);
        let span = tracing::Span::current();
        let begun = Instant::now();
        let tail = Tail { coming: Some(parts), parts: VecDeque::new(), end: KEEP_ALIVE.len() as u64 };
        let stream = Arc::new(Stream {
            pause: pause.max(SHORTEST_PAUSE),
            tail: Mutex::new(tail),
            senders: Mutex::default(),
            changed: Condvar::new(),
        });
        let mut last = self.0.lock();
        // Make this transfer resumable only if no other transfer is running. Otherwise a request that is
        // later refused could overwrite the record of the running transfer.
        let receiver = if last.is_running() { None } else { receiver };
        if let Some(name) = receiver {
            *last = Transfer { receiver: name.to_owned(), stream: Arc::downgrade(&stream), linger: None };
        }
        drop(last);
        let sent = thread::scope(|scope| {
            let writer = thread::Builder::new()
                .name("rsl state".to_owned())
                .spawn_scoped(scope, move || span.in_scope(|| write(&mut ChunkSender(sender))))?;
            let may_return = || receiver.is_some() && begun.elapsed() >= RECONNECT_TIMEOUT;
            let sent = stream.send(KEEP_ALIVE.len() as u64, into);
            let sent =
                sent.or_else(|error| if may_return() && stream.await_return() { Ok(()) } else { Err(error) });
            if sent.is_err() {
                let coming = stream.tail.lock().coming.take();
                drop(coming);
            }
            sent.and(writer.join().unwrap_or_else(|payload| panic::resume_unwind(payload)))
        });
        if receiver.is_some() && sent.is_ok() {
            self.0.lock().linger = Some(Timer::start(Instant::now() + LINGER, move || drop(stream)));
        }
        sent
    }

    /// Continues the transfer to this receiver.
    pub(super) fn resume(&self, receiver: &str, offset: u64, into: &mut dyn Write) -> io::Result<()> {
        let last = self.0.lock();
        let stream = if last.receiver == receiver { last.stream.upgrade() } else { None };
        drop(last);
        stream.map_or(Ok(()), |stream| stream.send(offset, into))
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
            assert!(sent.iter().take(3).all(|part| part == KEEP_ALIVE[..]));
            go.send(()).unwrap();
            assert_eq!(sent.iter().find(|part| *part != KEEP_ALIVE[..]).unwrap(), "state");
        });
        let ended =
            LastTransfer::default().send((None, Duration::ZERO), &mut ChunkSender(sender), move |into| {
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
        last.send((Some("a"), Duration::from_secs(60)), &mut whole, write).unwrap();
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
