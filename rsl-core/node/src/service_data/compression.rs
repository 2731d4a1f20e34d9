//! Compresses the service's part of a checkpoint. The library's sections before it stay plain, because the
//! files are kept, offered and restored by them [V7-75].
//!
//! The format is gzip, in Rust: a C library would clash with a service's own copy in a static link.

use std::io::{self, BufReader, BufWriter, Read, Write};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

/// An empty section before the `Rules`, which says that the service's bytes are compressed.
pub(super) const MAGIC: &[u8; 8] = b"RSLAPP08";
/// The quickest level that fits its codes to the data.
const LEVEL: Compression = Compression::new(2);
const BUFFER_SIZE: usize = 64 << 10;

/// Ignores `flush`, which would end a block of the compressed stream.
struct Unflushed<W>(W);

impl<W: Write> Write for Unflushed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Compresses what `save` writes.
pub(crate) fn write(
    into: &mut dyn Write,
    save: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let mut stream = Unflushed(BufWriter::with_capacity(BUFFER_SIZE, GzEncoder::new(into, LEVEL)));
    save(&mut stream)?;
    stream.0.into_inner()?.finish().map(drop)
}

/// Lets `load` read the original bytes. The stream's checksum is verified even if `load` stops early.
pub(super) fn read<T>(
    from: &mut dyn Read,
    load: impl FnOnce(&mut dyn Read) -> io::Result<T>,
) -> io::Result<T> {
    let mut stream = BufReader::with_capacity(BUFFER_SIZE, GzDecoder::new(from));
    let loaded = load(&mut stream)?;
    io::copy(&mut stream, &mut io::sink())?;
    Ok(loaded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records() -> Vec<u8> {
        let record = |id: u64| {
            let cents = id.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 44;
            format!(r#"{{"id":{id},"customer":"customer-{}","status":"shipped","cents":{cents}}}"#, id % 977)
        };
        (0..2000).map(record).collect::<String>().into_bytes()
    }

    fn compressed(bytes: &[u8]) -> Vec<u8> {
        let mut stream = Vec::new();
        let save = |into: &mut dyn Write| {
            bytes.chunks(50).try_for_each(|part| into.write_all(part).and(into.flush()))
        };
        write(&mut stream, save).unwrap();
        stream
    }

    /// [V7-75]
    #[test]
    fn records_shrink_to_a_third_even_if_each_is_flushed() {
        let stream = compressed(&records());
        assert!(stream.len() * 3 <= records().len(), "{} of {}", stream.len(), records().len());
        assert_eq!(read(&mut &stream[..], |from| io::read_to_string(from)).unwrap().as_bytes(), records());
    }

    /// [V7-75]
    #[test]
    fn a_damaged_stream_is_an_error_even_if_the_service_reads_none_of_it() {
        let stream = compressed(&records());
        for place in [0, 20, stream.len() / 2, stream.len() - 6, stream.len() - 1] {
            let mut changed = stream.clone();
            changed[place] ^= 1;
            assert!(read(&mut &changed[..], |_| Ok(())).is_err(), "changed at {place}");
            assert!(read(&mut &stream[..place], |_| Ok(())).is_err(), "cut at {place}");
        }
    }
}
