//! The readers of records make few reads and few buffers, however short the records are.

use std::cell::Cell;
use std::io::{self, Read};

use super::*;

/// Bytes that count their reads. As a stream, they yield at most `piece` bytes at a time.
struct Counted<'a> {
    bytes: &'a [u8],
    piece: u64,
    reads: Cell<u32>,
}

impl Counted<'_> {
    fn new(bytes: &[u8], piece: u64) -> Counted<'_> {
        Counted { bytes, piece, reads: Cell::new(0) }
    }
}

impl ReadAt for Counted<'_> {
    fn size(&self) -> io::Result<u64> {
        self.bytes.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.reads.update(|reads| reads + 1);
        self.bytes.read_at(offset, into)
    }
}

impl Read for Counted<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.reads.update(|reads| reads + 1);
        (&mut self.bytes).take(self.piece).read(into)
    }
}

fn votes(sizes: impl IntoIterator<Item = usize>) -> Vec<Record> {
    (1..).zip(sizes).map(|(decree, size)| Record::Vote(vote(ProtocolVersion::V6, decree, size))).collect()
}

/// The number of records that do not lie directly behind their predecessor in memory.
fn count_buffers(records: &[Record]) -> usize {
    let start = |record: &Record| record.encode().unwrap().as_ptr().addr() as u64;
    1 + records.windows(2).filter(|pair| start(&pair[0]) + pair[0].padded_len() != start(&pair[1])).count()
}

fn receive(source: &mut Counted<'_>) -> Vec<Record> {
    let mut stream = RecordStream::new(source, u64::MAX);
    std::iter::from_fn(|| stream.next_record().unwrap()).collect()
}

#[test]
fn a_stream_of_short_records_takes_few_reads_and_buffers() {
    let sent = votes([100; 2048]);
    let bytes = log(&sent);
    let mut source = Counted::new(&bytes, u64::MAX);
    let received = receive(&mut source);
    assert_eq!(received, sent);
    assert!(source.reads.get() <= 25, "{} reads", source.reads.get());
    assert!(count_buffers(&received) <= 25);
}

/// [WIRE-39] [HARD-360]
#[test]
fn a_stream_gives_the_same_records_in_pieces_of_any_size() {
    let sent = votes([100, 70_000, 1, 65_000, 700, 200_000, 100, 30_000, 40_000, 100]);
    let bytes = log(&sent);
    for piece in [1, 511, 512, 4097, 65_536, u64::MAX] {
        assert!(receive(&mut Counted::new(&bytes, piece)) == sent, "{piece}");
    }
}

#[test]
fn no_record_keeps_a_long_one_alive() {
    let bytes = log(&votes([200_000, 100]));
    let mut received = receive(&mut Counted::new(&bytes, u64::MAX));
    let long = received.remove(0).encode().unwrap();
    assert!(long.is_unique());
}

#[test]
fn a_scan_takes_few_reads_and_shares_memory_only_when_told() {
    let written = votes([100; 2048]);
    let bytes = [log(&written), vec![0; 1 << 20]].concat();
    for shares_memory in [false, true] {
        let file = Counted::new(&bytes, 0);
        let scanner = LogScanner::new(&file).unwrap();
        let mut scanner = if shares_memory { scanner.without_copies() } else { scanner };
        let mut found = Vec::new();
        while let Step::Record { record, .. } = scanner.step().unwrap() {
            found.push(record);
        }
        assert_eq!(found, written);
        assert_eq!(file.reads.get(), 8);
        assert_eq!(count_buffers(&found) <= 4, shares_memory);
    }
}

#[test]
fn one_byte_anywhere_is_no_zero() {
    let mut bytes = vec![0; 600_000];
    let is_zero_after =
        |bytes: &[u8], start| ReadAhead::up_to(600_000).is_zero(bytes, start..600_000).unwrap();
    assert!(is_zero_after(&bytes, 0));
    for at in [0, 511, 512, 262_143, 262_144, 599_999] {
        bytes[at] = 1;
        assert!(!is_zero_after(&bytes, 0) && is_zero_after(&bytes, at as u64 + 1), "{at}");
        bytes[at] = 0;
    }
}
