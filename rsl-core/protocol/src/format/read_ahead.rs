//! Reads a file in long pieces, for a reader that wants many short ranges of it.

use std::io;
use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::scan::{ReadAt, read_exact_at};

/// How many bytes are read at once.
pub(super) const WINDOW: usize = 256 * 1024;

/// The piece of a file that was read last.
#[derive(Debug)]
pub struct ReadAhead {
    /// Nothing is read at or after this offset.
    end: u64,
    window: Bytes,
    /// The offset of `window` in the file.
    offset: u64,
}

impl ReadAhead {
    /// For a file that has at least `end` bytes.
    #[must_use]
    pub const fn up_to(end: u64) -> ReadAhead {
        ReadAhead { end, window: Bytes::new(), offset: 0 }
    }

    /// The bytes in `range`. They share the memory of the whole piece, so copy what you keep for long.
    ///
    /// # Errors
    /// If the device reports an I/O error, or if the bytes end early.
    pub fn read<S: ReadAt + ?Sized>(&mut self, source: &S, range: Range<u64>) -> io::Result<Bytes> {
        let wanted = usize::try_from(range.end - range.start).map_err(io::Error::other)?;
        if wanted > WINDOW {
            let mut bytes = vec![0; wanted];
            read_exact_at(source, range.start, &mut bytes)?;
            return Ok(bytes.into());
        }
        // An offset before the window wraps around, and so lies outside of the window too.
        let start = usize::try_from(range.start.wrapping_sub(self.offset)).unwrap_or(usize::MAX);
        if self.window.len().checked_sub(start).is_some_and(|rest| rest >= wanted) {
            return Ok(self.window.slice(start..start + wanted));
        }

        let rest = usize::try_from(self.end.saturating_sub(range.start)).unwrap_or(WINDOW);
        let length = rest.clamp(wanted, WINDOW);
        let unshared = std::mem::take(&mut self.window).try_into_mut();
        let mut window = unshared.unwrap_or_else(|_| BytesMut::new());
        window.resize(length, 0);
        read_exact_at(source, range.start, &mut window)?;
        self.window = window.freeze();
        self.offset = range.start;
        Ok(self.window.slice(..wanted))
    }

    /// Whether the file has only zeroes in `range`.
    ///
    /// # Errors
    /// Like [`read`](Self::read).
    pub fn is_zero<S: ReadAt + ?Sized>(&mut self, source: &S, mut range: Range<u64>) -> io::Result<bool> {
        while !range.is_empty() {
            let end = range.end.min(range.start.saturating_add(WINDOW as u64));
            if !is_zero(&self.read(source, range.start..end)?) {
                return Ok(false);
            }
            range.start = end;
        }
        Ok(true)
    }
}

/// Whether every byte is zero.
#[must_use]
pub fn is_zero(bytes: &[u8]) -> bool {
    // A comparison of slices uses vector instructions, unlike a loop that can end at any byte.
    const ZEROES: [u8; 512] = [0; 512];
    bytes.chunks(ZEROES.len()).all(|chunk| chunk == &ZEROES[..chunk.len()])
}
