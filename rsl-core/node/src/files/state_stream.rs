//! The stream that carries a state to another member or to a backup. The size of the state is unknown in
//! advance, so it is sent in chunks. Each chunk consists of a four-byte length, the data, and the checksum of
//! all data so far. An empty chunk ends the stream. Keep-alives may appear between the chunks.

use std::io::{self, BufWriter, Read, Write};

use byteorder::{LE, ReadBytesExt as _, WriteBytesExt as _};

use super::Watch;
use rsl_core_protocol::wire::Checksum;
use rsl_core_protocol::wire::admin::{Answer, KEEP_ALIVE};

/// The maximum length of one chunk of the stream, in bytes.
const MAX_CHUNK_LEN: usize = 256 << 10;

/// Sends the bytes that the closure `state` writes, split into chunks. Each chunk is passed to `into` in a
/// single write.
pub fn send_state(
    into: &mut dyn Write,
    state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let mut chunks = BufWriter::with_capacity(MAX_CHUNK_LEN, ChunkWriter { into, sum: Checksum::new() });
    state(&mut chunks)?;
    chunks.into_inner().map_err(io::IntoInnerError::into_error)?.put(&[])
}

struct ChunkWriter<'a> {
    into: &'a mut dyn Write,
    sum: Checksum,
}

impl ChunkWriter<'_> {
    fn put(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.sum.update(chunk);
        let mut bytes = Vec::with_capacity(chunk.len() + 12);
        bytes.write_u32::<LE>(u32::try_from(chunk.len()).map_err(io::Error::other)?)?;
        bytes.extend_from_slice(chunk);
        bytes.write_u64::<LE>(self.sum.value())?;
        self.into.write_all(&bytes)
    }
}

impl Write for ChunkWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(MAX_CHUNK_LEN)];
        if !chunk.is_empty() {
            self.put(chunk)?;
        }
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads the state data that follows the source's reply, and writes the data to `into`.
///
/// # Errors
/// When the state is damaged, ends early, or cannot be written.
pub fn receive_state(from: &mut dyn Read, into: &mut dyn Write) -> io::Result<()> {
    Watch::default().receive_state(from, into)
}

impl Watch {
    /// Reads the source's reply, which precedes the state data in the stream.
    ///
    /// # Errors
    /// When the answer is malformed, or the stream fails.
    pub fn receive_answer(&self, from: &mut dyn Read) -> io::Result<Answer> {
        Answer::read(&mut self.skip_keep_alives(from)?.as_slice().chain(from))
    }

    /// Like [`receive_state`], but also counts the keep-alives.
    ///
    /// # Errors
    /// Like [`receive_state`].
    pub fn receive_state(&self, from: &mut dyn Read, into: &mut dyn Write) -> io::Result<()> {
        let mut sum = Checksum::new();
        let mut chunk = Vec::new();
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "the copy of the state is damaged");
        loop {
            let length = u32::from_le_bytes(self.skip_keep_alives(from)?) as usize;
            if length > MAX_CHUNK_LEN {
                return Err(damaged());
            }
            chunk.resize(length, 0);
            from.read_exact(&mut chunk)?;
            sum.update(&chunk);
            if from.read_u64::<LE>()? != sum.value() {
                return Err(damaged());
            } else if chunk.is_empty() {
                return Ok(());
            }
            into.write_all(&chunk)?;
        }
    }

    /// Returns the first four bytes that are not a keep-alive.
    fn skip_keep_alives(&self, from: &mut dyn Read) -> io::Result<[u8; 4]> {
        let mut bytes = [0; 4];
        loop {
            from.read_exact(&mut bytes)?;
            if bytes != KEEP_ALIVE {
                return Ok(bytes);
            }
            self.note_keep_alive();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [XFER-52]
    #[test]
    fn keep_alives_are_no_part_of_the_state() {
        let mut chunks = Vec::new();
        send_state(&mut chunks, |into| into.write_all(&KEEP_ALIVE)).unwrap();
        let (first, end) = chunks.split_at(16);
        let pause = KEEP_ALIVE.repeat(10_000);
        let sent = [&pause, &Answer::Done.encode().unwrap()[..], &pause, first, &pause, end].concat();
        let (watch, mut state) = (Watch::default(), Vec::new());
        let mut stream = watch.reader(&sent[..]);
        assert_eq!(watch.receive_answer(&mut stream).unwrap(), Answer::Done);
        watch.receive_state(&mut stream, &mut state).unwrap();
        assert_eq!((&state[..], watch.steps(), watch.is_kept_alive()), (&KEEP_ALIVE[..], 0, true));
    }

    #[test]
    fn a_state_arrives_whole_or_not_at_all() {
        let received = |sent: &[u8]| {
            let mut state = Vec::new();
            receive_state(&mut &sent[..], &mut state).map(|()| state).ok()
        };
        for length in [0, 5, 2 * MAX_CHUNK_LEN + 1] {
            let (state, mut sent) = (vec![7; length], Vec::new());
            send_state(&mut sent, |into| into.write_all(&state)).unwrap();
            assert_eq!(received(&sent), Some(state));
            assert_eq!(received(&sent[..sent.len() - 12]), None);
            let middle = sent.len() / 2;
            sent[middle] ^= 1;
            assert_eq!(received(&sent), None);
        }
        let mut sent = Vec::new();
        send_state(&mut sent, |into| into.write_all(b"part").and(Err(io::Error::other("disk")))).unwrap_err();
        assert_eq!(received(&sent), None);
    }
}
