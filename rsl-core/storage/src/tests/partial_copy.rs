//! A copy that breaks off continues, also after a restart, but only with the same bytes [XFER-55].

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::*;

const SOURCE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 4001);

/// A source whose checkpoint has two blocks, the first of which is filled with this byte.
fn source(fill: u8) -> (MemDisk, Vec<u8>) {
    let (disk, state) = (disk(), [vec![fill; 4 << 20], vec![1; 100_000]].concat());
    checkpoint(&disk, 9, vote_of(ProtocolVersion::V4, 10, 1), ballot(1), &state[8..]);
    let bytes = disk.get(&path("9.codex")).unwrap();
    (disk, bytes)
}

/// Receives at most `limit` bytes after a restart.
fn receive(own: &MemDisk, (source, bytes): &(MemDisk, Vec<u8>), limit: usize) -> bool {
    let directory = open(own);
    let sent = directory.partial_copy().map_or(bytes.clone(), |partial| {
        let file = source.open(&path("9.codex"), OpenMode::Read).unwrap();
        let (head, from) = continuation(&*file, partial.offset).unwrap();
        [&head, &bytes[usize::try_from(from).unwrap()..]].concat()
    });
    let request =
        CopyRequest { decree: Decree(9), size: bytes.len() as u64, promised: ballot(1), max_header: 1 << 20 };
    directory.copy_resumably(SOURCE, request, &mut &sent[..limit.min(sent.len())]).is_ok()
}

#[test]
fn no_byte_is_sent_twice() {
    let (own, source) = (disk(), source(7));
    assert_eq!([0; 3].map(|_| receive(&own, &source, 1_500_000)), [false, false, true]);
    assert_eq!((own.get(&path("9.codex")), open(&own).partial_copy()), (Some(source.1), None));
}

/// Each block would have a valid checksum.
#[test]
fn the_blocks_of_two_sources_are_not_mixed() {
    let (own, first, second) = (disk(), source(7), source(8));
    assert!(!receive(&own, &first, first.1.len() - 10_000));
    assert!(!receive(&own, &second, usize::MAX));
    assert!(receive(&own, &second, usize::MAX));
    assert_eq!(own.get(&path("9.codex")), Some(second.1));
}
