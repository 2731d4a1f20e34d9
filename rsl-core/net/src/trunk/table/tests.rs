//! Flow control and limits, between two tables without sockets.

use std::sync::mpsc::Receiver;
use std::time::Duration;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

/// One process with the lanes 0, 1 and 2 on one trunk.
struct Side {
    table: Table,
    trunk: TrunkId,
    place: Place,
    notified: Receiver<Token>,
    /// What it has sent, and the other side has not taken yet.
    wire: Vec<u8>,
}

impl Side {
    fn new(has_offered: bool) -> Side {
        let ((place, notified), mut table) = (crate::tests::forwarding::forwarding_place(), Table::default());
        let trunk = table.add_trunk(place.clone(), None, Vec::new());
        for lane in 0..3_u8 {
            table.add_end(lane.into());
            table.set_owner(lane.into(), Some((place.clone(), Token(lane.into()))));
            table.connect(lane.into(), lane.into(), has_offered.then_some(trunk));
        }
        Side { table, trunk, place, notified, wire: Vec::new() }
    }

    /// Writes as much as the lane takes.
    fn write(&mut self, lane: u64, mut bytes: &[u8]) -> usize {
        let offered = bytes.len();
        while !bytes.is_empty() {
            let (first, second) = bytes.split_at(bytes.len() / 3);
            match self.table.write(lane, &[IoSlice::new(first), IoSlice::new(second)]) {
                Ok(count) => bytes = &bytes[count..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => panic!("{error}"),
            }
        }
        offered - bytes.len()
    }

    /// All bytes that have arrived, and whether the lane has ended after them.
    fn read(&mut self, lane: u64) -> (Vec<u8>, bool) {
        let (mut all, mut buffer) = (Vec::new(), vec![0; 50_000]);
        loop {
            match self.table.read(lane, &mut buffer) {
                Ok(count) => all.extend_from_slice(&buffer[..count]),
                Err(error) => return (all, NoLane::of(&error).is_some()),
            }
        }
    }

    /// Lets the first `most` bytes on the wire arrive.
    fn send_to(&mut self, other: &mut Side, most: usize) {
        let mut output = Vec::new();
        self.table.take_output(self.trunk, &mut output);
        self.wire.extend(output);
        let used = other.table.receive(other.trunk, &self.wire[..most.min(self.wire.len())]).unwrap();
        self.wire.drain(..used);
    }

    /// Receives a frame that no table would send.
    fn receive(&mut self, trunk: TrunkId, lane: u64, read: u64, bytes: &[u8]) {
        let mut frame = Vec::new();
        Frame::put_header(&mut frame, lane, read, Some(bytes.len()));
        frame.extend_from_slice(bytes);
        assert_eq!(self.table.receive(trunk, &frame).unwrap(), frame.len());
    }

    /// The lanes that were notified since the last call.
    fn notified(&self) -> Vec<usize> {
        const LAST: usize = 99;
        self.place.notify(Token(LAST));
        let next = || self.notified.recv_timeout(Duration::from_secs(60)).unwrap().0;
        std::iter::repeat_with(next).take_while(|lane| *lane != LAST).collect()
    }
}

fn sides() -> (Side, Side) {
    (Side::new(true), Side::new(false))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// Each lane is a stream of its own, however writes, frames and reads are cut [V7-28].
    #[test]
    fn lanes_keep_their_bytes_apart(steps in prop::collection::vec((0..3_u8, 1..100_000_usize, 0..200_000_usize), 1..20)) {
        let (mut one, mut other) = sides();
        let (mut written, mut read) = ([const { Vec::new() }; 3], [const { Vec::new() }; 3]);
        for (number, (lane, length, arriving)) in (0..=u8::MAX).zip(steps) {
            let bytes: Vec<u8> = (number..251).cycle().take(length).collect();
            let count = one.write(lane.into(), &bytes);
            written[usize::from(lane)].extend_from_slice(&bytes[..count]);
            one.send_to(&mut other, arriving);
            read[usize::from(number % 3)].extend(other.read((number % 3).into()).0);
        }
        one.send_to(&mut other, usize::MAX);
        (0..).zip(&mut read).for_each(|(lane, read)| read.extend(other.read(lane).0));
        prop_assert!(read == written);
    }

    /// Whatever a peer says in its frames, a lane holds no more than a window, confirms nothing that it has
    /// not written, and the lane that no frame names continues [V7-28].
    #[test]
    fn any_frames_keep_the_limits(
        frames in prop::collection::vec(
            (0..2_u64, prop_oneof![400 => Just(0), 1 => 0..200_u64, 1 => any::<u64>()], prop::option::weighted(0.998, 0..=MAX_PAYLOAD)),
            1..400,
        ),
        rest in prop::collection::vec(any::<u8>(), 0..64),
    ) {
        let (mut one, _) = sides();
        prop_assert_eq!(one.write(0, &[1; 100]), 100);
        let mut input = Vec::new();
        for (lane, read, length) in frames {
            Frame::put_header(&mut input, lane, read, length);
            input.resize(input.len() + length.unwrap_or(0), 7);
        }
        let complete = input.len();
        input.extend(rest);
        // An error ends the trunk, which is the business of its carrier.
        prop_assert!(one.table.receive(one.trunk, &input).map_or(true, |taken| taken >= complete));
        prop_assert!(one.table.confirmed(0) <= 100 && one.table.confirmed(1) == 0);
        prop_assert!((0..2).all(|lane| one.read(lane).0.len() as u64 <= WINDOW));
        prop_assert_eq!((one.read(2), one.write(2, b"abc")), ((Vec::new(), false), 3));
    }
}

/// A replica that reads nothing gets no more than a window, and holds up no other. When it reads, the sender
/// is told.
#[test]
fn a_full_lane_blocks_no_other() {
    let (mut one, mut other) = sides();
    let (long, mut total) = (vec![1; QUOTA_PER_WRITE], 0);
    for _ in 0..2 * WINDOW / QUOTA_PER_WRITE as u64 {
        total += one.write(0, &long) as u64;
        assert_eq!(one.write(1, b"short"), 5);
        one.send_to(&mut other, usize::MAX);
        assert_eq!(other.read(1), (b"short".to_vec(), false));
        other.send_to(&mut one, usize::MAX);
    }
    assert_eq!(total, WINDOW);
    one.notified();
    assert_eq!(other.read(0).0.len() as u64, WINDOW);
    other.send_to(&mut one, usize::MAX);
    assert_eq!(one.notified(), [0]);
    assert_eq!(one.write(0, &long), QUOTA_PER_WRITE);
}

/// Short packets wait behind one share of a long one at most.
#[test]
fn a_lane_takes_its_share_of_a_write() {
    let (mut one, mut other) = sides();
    let long = vec![1; 2 * QUOTA_PER_WRITE];
    assert_eq!((one.write(0, &long), one.write(0, &long), one.write(1, b"short")), (QUOTA_PER_WRITE, 0, 5));
    assert_eq!(one.notified(), [0; 0]);
    one.send_to(&mut other, usize::MAX);
    assert_eq!((one.notified(), other.notified()), (vec![0], vec![0, 1]));
    assert_eq!(one.write(0, &long), QUOTA_PER_WRITE);
}

/// Bytes count as confirmed when the other end has read them, and has said so with its answer.
#[test]
fn answers_confirm() {
    let (mut one, mut other) = sides();
    one.write(0, b"vote");
    one.send_to(&mut other, usize::MAX);
    assert_eq!(one.table.confirmed(0), 0);
    other.read(0);
    other.write(0, b"yes");
    other.send_to(&mut one, usize::MAX);
    assert_eq!(one.table.confirmed(0), 4);
}

/// The last bytes of a lane arrive before its end. The trunk stays until its last lane is gone.
#[test]
fn a_lane_ends_alone() {
    let (mut one, mut other) = sides();
    one.write(0, b"last");
    one.table.remove_end(0);
    one.write(1, b"more");
    one.send_to(&mut other, usize::MAX);
    assert_eq!((other.read(0), other.read(1)), ((b"last".to_vec(), true), (b"more".to_vec(), false)));
    assert!(other.table.write(0, &[IoSlice::new(b"late")]).is_err());
    one.table.remove_end(1);
    assert!(!one.table.remove_if_unused(one.trunk));
    one.table.remove_end(2);
    assert!(one.table.remove_if_unused(one.trunk));
    other.notified();
    assert_eq!(other.table.remove_trunk(other.trunk), 2);
    assert_eq!((other.read(1).1, other.notified().contains(&1)), (true, true));
}

/// A peer that exceeds the window, or confirms what was not written, loses that lane. Other trunks cannot
/// speak on a lane [V7-28].
#[test]
fn impossible_frames_end_their_lane() {
    let mut side = Side::new(true);
    for _ in 0..2 * WINDOW / MAX_PAYLOAD as u64 {
        side.receive(side.trunk, 0, 0, &vec![1; MAX_PAYLOAD]);
    }
    let (bytes, has_ended) = side.read(0);
    assert_eq!((bytes.len() as u64, has_ended), (WINDOW, true));
    side.receive(side.trunk, 1, 1, b"x");
    assert_eq!(side.read(1), (Vec::new(), true));
    let another = side.table.add_trunk(side.place.clone(), None, Vec::new());
    side.receive(another, 2, 0, b"stranger");
    side.receive(side.trunk, 77, 0, b"for nobody");
    side.receive(side.trunk, 2, 0, b"member");
    assert_eq!(side.read(2), (b"member".to_vec(), false));
}

/// Sets on different networks do not share a trunk.
#[test]
fn routes_follow_the_addresses() {
    let route = |process, local: &str, remote: &str| {
        Route::new(process, local.parse().unwrap(), remote.parse().unwrap())
    };
    assert_eq!(route(1, "127.0.0.1", "127.0.0.2"), route(1, "127.9.0.1", "127.9.0.2"));
    let usual = route(1, "10.0.0.1", "10.0.0.2");
    for other in
        [route(2, "10.0.0.1", "10.0.0.2"), route(1, "10.1.0.1", "10.0.0.2"), route(1, "10.0.0.1", "10.1.0.2")]
    {
        assert_ne!(usual, other);
    }
}
