//! The progress of one attempt to copy a state. The receiving thread updates it, and the thread that runs
//! `Attempts` reads it.

use std::io::{self, ErrorKind, Read};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use rsl_core_protocol::wire::admin::KEEP_ALIVE;

/// A copy has made progress when it has grown by this many bytes.
const PROGRESS_STEP_BYTES: u64 = 16 << 10;

/// The progress of one attempt to copy a state. See [`Attempts`](crate::Attempts).
#[derive(Debug, Default)]
pub struct Watch {
    arrived: AtomicU64,
    keep_alives: AtomicU64,
    is_busy: AtomicBool,
    has_ended: AtomicBool,
    was_silent: AtomicBool,
    is_spare: bool,
}

impl Watch {
    pub(crate) fn new(is_spare: bool) -> Watch {
        Watch { is_spare, ..Watch::default() }
    }

    /// Returns true if this attempt is only a fallback, because another source is already preparing a copy. A
    /// source does not have to pause the set in order to serve a fallback request.
    pub(crate) const fn is_spare(&self) -> bool {
        self.is_spare
    }

    /// Wraps `stream` in a reader that counts the received bytes, and fails once the attempt has ended.
    /// `stream` must have a short read timeout.
    pub fn reader<'a>(&'a self, stream: impl Read + 'a) -> impl Read + 'a {
        Watched(stream, self)
    }

    /// Counts received bytes, including keep-alives.
    pub fn count(&self, bytes: usize) {
        self.arrived.fetch_add(bytes as u64, SeqCst);
    }

    /// Records that the last bytes were a keep-alive.
    pub fn note_keep_alive(&self) {
        self.is_busy.store(false, SeqCst);
        self.keep_alives.fetch_add(1, SeqCst);
    }

    /// Marks the attempt as finished or cancelled.
    pub fn end(&self) {
        self.has_ended.store(true, SeqCst);
    }

    /// Whether the attempt is finished or cancelled.
    pub fn has_ended(&self) -> bool {
        self.has_ended.load(SeqCst)
    }

    /// The amount of data that has arrived, in units of 16 KiB. Keep-alives are not counted.
    pub(crate) fn steps(&self) -> u64 {
        let keep_alives = self.keep_alives.load(SeqCst) * KEEP_ALIVE.len() as u64;
        self.arrived().saturating_sub(keep_alives) / PROGRESS_STEP_BYTES
    }

    pub(crate) fn end_as_silent(&self) {
        self.was_silent.store(true, SeqCst);
        self.end();
    }

    pub(crate) fn arrived(&self) -> u64 {
        self.arrived.load(SeqCst)
    }

    pub(crate) fn is_kept_alive(&self) -> bool {
        self.keep_alives.load(SeqCst) > 0
    }

    /// Whether the receiver is processing received bytes, instead of waiting for more.
    pub fn is_busy(&self) -> bool {
        self.is_busy.load(SeqCst)
    }
}

struct Watched<'a, R>(R, &'a Watch);

impl<R: Read> Read for Watched<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Watched(stream, watch) = self;
        watch.is_busy.store(false, SeqCst);
        while !watch.has_ended() {
            match stream.read(into) {
                Ok(count) => {
                    watch.count(count);
                    watch.is_busy.store(count > 0, SeqCst);
                    return Ok(count);
                }
                Err(error) if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock) => {}
                Err(error) => return Err(error),
            }
        }
        Err(if watch.was_silent.load(SeqCst) {
            io::Error::new(ErrorKind::TimedOut, "nothing was received within the receive timeout")
        } else {
            io::Error::new(ErrorKind::ConnectionAborted, "another source was faster")
        })
    }
}
