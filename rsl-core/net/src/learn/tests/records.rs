//! The records of a stream of votes.

use super::*;

/// Records of every kind, in several versions, as they appear in a log.
fn records() -> (Vec<Record>, Vec<u8>) {
    let mut records = Vec::new();
    for version in ProtocolVersion::ALL {
        let header = Header { version, ..header(3) };
        let requests = vec![Bytes::from(vec![7; 3000])];
        let content = VoteContent { requests, ..VoteContent::default() };
        records.push(Message::Vote(Vote::new(header, &content).unwrap()));
        // The next record with the same decree replaces this one.
        records.push(Message::Vote(Vote::new(header, &VoteContent::default()).unwrap()));
        records.push(Message::Prepare(Prepare { header, cookie: Bytes::new() }));
        if version.has_configuration() {
            records.push(Message::ReconfigurationDecision(header));
        }
    }
    let mut stream = Vec::new();
    let mut expected = Vec::new();
    for message in records {
        let bytes = message.encode_with_checksum().unwrap();
        stream.extend_from_slice(&bytes);
        stream.resize(stream.len().next_multiple_of(512), 0);
        expected.push(match Message::decode(&bytes).unwrap() {
            Message::Vote(vote) => Record::Vote(vote),
            Message::Prepare(prepare) => Record::Prepare(prepare),
            Message::ReconfigurationDecision(header) => Record::Decision(header),
            other => unreachable!("{other:?}"),
        });
    }
    (expected, stream)
}

/// Reads all records, and returns whether the stream ended without an error.
fn read_all(input: impl Read) -> (Vec<Record>, bool, u64) {
    let mut stream = RecordStream::new(input, 104_858_604);
    let mut records = Vec::new();
    loop {
        match stream.next_record() {
            Ok(Some(record)) => records.push(record),
            Ok(None) => return (records, true, stream.offset()),
            Err(_) => {
                assert!(matches!(stream.next_record(), Ok(None)), "nothing follows an error");
                return (records, false, stream.offset());
            }
        }
    }
}

/// The client reads Vote, Prepare and decision records of all versions, and replaced votes too. The contents
/// of the padding [STOR-12] and the sizes of the received pieces do not matter [WIRE-36] [XFER-22].
#[test]
fn a_vote_stream_is_read_record_by_record() {
    struct Drip<'a>(&'a [u8]);
    impl Read for Drip<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let most = buffer.len().min(97);
            self.0.read(&mut buffer[..most])
        }
    }
    let (expected, mut stream) = records();
    let length = stream.len() as u64;
    assert_eq!(read_all(&stream[..]), (expected.clone(), true, length));
    *stream.last_mut().unwrap() = 0xFF;
    assert_eq!(read_all(Drip(&stream)), (expected, true, length));
    assert_eq!(read_all(io::empty()), (vec![], true, 0));
}

/// An incomplete, malformed, zero or unexpected record, or one with a wrong checksum, ends the transfer as
/// failed. The earlier records stay valid [WIRE-39] [XFER-7] [XFER-22].
#[test]
fn a_bad_record_ends_the_attempt() {
    let (expected, stream) = records();
    let first = usize::try_from(expected[0].padded_len()).unwrap();
    let mut changed = stream.clone();
    changed[first + 30] ^= 1;
    let other = Message::NotAccepted(header(1)).encode_with_checksum().unwrap();
    let no_sum = Message::Prepare(Prepare { header: header(1), cookie: Bytes::new() }).encode().unwrap();
    let page = |bytes: &[u8]| {
        let mut page = bytes.to_vec();
        page.resize(512, 0);
        [&stream[..first], &page, &stream[first..]].concat()
    };
    let mut endless = stream[first..first + 512].to_vec();
    endless[2..6].copy_from_slice(&104_858_605u32.to_le_bytes());
    let bad = [
        changed,
        stream[..first + 1].to_vec(),
        stream[..first + 511].to_vec(),
        page(&[]),
        page(&other),
        page(&no_sum),
        page(&endless),
    ];
    for (case, bytes) in bad.iter().enumerate() {
        assert_eq!(read_all(&bytes[..]), (expected[..1].to_vec(), false, first as u64), "case {case}");
    }
    assert!(matches!(read_all(&stream[..first - 512]), (none, false, 0) if none.is_empty()), "a torn record");
    // A timeout must not look like the end of the stream.
    struct Broken;
    impl Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::ErrorKind::TimedOut.into())
        }
    }
    let chained = read_all(stream[..first].chain(Broken));
    assert_eq!(chained, (expected[..1].to_vec(), false, first as u64));
}

/// A record that claims 100 MB but does not deliver them uses no such amount of memory [WIRE-36] [HARD-1].
#[test]
fn memory_follows_the_bytes_of_a_record() {
    struct Counting {
        bytes: Vec<u8>,
        given: usize,
        largest: usize,
    }
    impl Read for &mut Counting {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.largest = self.largest.max(buffer.len());
            let count = (&self.bytes[self.given..]).read(buffer)?;
            self.given += count;
            Ok(count)
        }
    }
    let mut bytes = records().1;
    bytes[2..6].copy_from_slice(&100_000_000u32.to_le_bytes());
    bytes.resize(300_000, 0);
    let mut input = Counting { bytes, given: 0, largest: 0 };
    assert_eq!(read_all(&mut input), (vec![], false, 0));
    assert_eq!(input.given, 300_000);
    assert!(input.largest <= 64 * 1024, "{}", input.largest);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    /// Whatever a stream contains, the client does not panic and returns only a prefix of complete
    /// records [WIRE-39].
    #[test]
    fn damaged_streams_give_a_prefix(at in 0usize..30_000, flip in 1u8.., cut in 0usize..30_000) {
        let (expected, mut stream) = records();
        stream.truncate(cut);
        if let Some(byte) = stream.get_mut(at) {
            *byte ^= flip;
        }
        let (found, _, offset) = read_all(&stream[..]);
        prop_assert!(offset <= stream.len() as u64);
        for (found, expected) in found.iter().zip(&expected) {
            // A changed byte in the padding has no effect. One in a record changes its checksum field or
            // makes the record invalid.
            prop_assert_eq!(found, expected);
        }
    }

    /// Random bytes never cause a panic [WIRE-32] [WIRE-39].
    #[test]
    fn noise_is_survived(noise in proptest::collection::vec(any::<u8>(), 0..2000)) {
        prop_assert_eq!(read_all(&noise[..]).0.len(), 0);
    }
}
