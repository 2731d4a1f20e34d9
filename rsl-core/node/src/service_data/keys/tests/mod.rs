//! Which requests the table of idempotency keys lets pass, and what it saves.

mod model;

use super::*;

/// A command whose fingerprint is its first byte.
fn command(bytes: &[u8]) -> KeyedCommand<'_> {
    KeyedCommand { bytes, fingerprint_of: |bytes| u64::from(bytes[0]).into() }
}

impl Keys {
    fn apply(&mut self, (key, command): (Key, KeyedCommand<'_>), time: Time, answer: Option<&[u8]>) {
        self.remember((key, command.to_keep(key)), time, answer);
    }

    fn saved(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.save(&mut bytes).unwrap();
        bytes
    }

    fn loaded(&self, seed: u64) -> Keys {
        let mut keys = Keys::load(&mut &self.saved()[..], self.has_request_hashes).unwrap();
        keys.build_index(seed);
        keys
    }
}

/// A key with a retention of 10 microseconds, in a table for two keys.
fn key(number: u64) -> (Key, KeyedCommand<'static>) {
    (
        Key { hash: [number, 0], retention: 10, memory: 2 * KEY_COST, turned_back: 0, request: None },
        command(&[7]),
    )
}

/// [V7-62]
#[test]
fn a_key_lasts_for_its_retention_and_a_full_table_says_so() {
    let mut keys = Keys::default();
    keys.apply(key(1), Time(100), Some(b"one"));
    keys.apply(key(2), Time(105), None);
    for (request, written, time, outcome) in [
        (key(1), 100, 109, Some(Ok(&b"one"[..]))),
        ((key(1).0, command(&[8])), 109, 109, Some(Err(NoAnswer::OtherCommand))),
        (key(2), 109, 109, Some(Err(NoAnswer::Lost))),
        (key(3), 109, 109, Some(Err(NoAnswer::KeysFull))),
        (key(3), 110, 110, None),
        (key(1), 100, 110, Some(Err(NoAnswer::KeyExpired))),
        (key(1), 101, 110, None),
    ] {
        assert_eq!(keys.find(request, Time(written), Time(time)), outcome, "{:?} at {time}", request.0);
    }
    keys.apply(key(1), Time(115), Some(b"again"));
    assert_eq!(keys.table.len(), 1);
    keys.check_invariants();
}

/// [V7-62]
#[test]
fn the_commands_count_only_if_a_request_has_no_hash() {
    let with = |request: Option<u8>| Key { request: request.map(|byte| [byte; 32]), ..key(1).0 };
    // Whether the later request is a repeat if it has the same command, and if it has another one.
    for (first, later, is_repeat) in [
        (Some(1), Some(1), [true, true]),
        (Some(1), Some(2), [false, false]),
        (Some(1), None, [true, false]),
        (None, Some(1), [true, false]),
    ] {
        let mut keys = Keys::default();
        keys.apply((with(first), command(&[7])), Time(1), Some(b"one"));
        let found = [7, 8].map(|byte| keys.find((with(later), command(&[byte])), Time(2), Time(2)));
        let due = is_repeat.map(|is| Some(if is { Ok(&b"one"[..]) } else { Err(NoAnswer::OtherCommand) }));
        assert_eq!(found, due, "{first:?}, then {later:?}");
    }
}

/// [V7-62]
#[test]
fn a_repeat_without_its_request_hash_is_compared_with_what_any_release_has_kept() {
    let json = |text: &'static str| KeyedCommand { bytes: text.as_bytes(), fingerprint_of: Fingerprint::of };
    let first = json(r#"{"a":[1,2],"b":2}"#);
    let hashed = Key { request: Some([9; 32]), ..key(1).0 };
    // Whether the later command is a repeat if this release has kept the first one, and if 1.5.0 has.
    for (later, is_repeat) in [
        (r#"{"a":[1,2],"b":2}"#, [true, true]),
        (r#"{"b":2,"a":[1,2]}"#, [false, true]),
        (r#"{"a":[1,3],"b":2}"#, [false, false]),
    ] {
        for (kept, is_repeat) in [first.to_keep(hashed), first.fingerprint()].into_iter().zip(is_repeat) {
            let mut keys = Keys::default();
            keys.remember((hashed, kept), Time(1), Some(b"one"));
            let due = if is_repeat { Ok(&b"one"[..]) } else { Err(NoAnswer::OtherCommand) };
            for keys in [keys.loaded(1), keys] {
                assert_eq!(keys.find((key(1).0, json(later)), Time(2), Time(2)), Some(due), "{later}");
            }
        }
    }
}

#[test]
fn requests_with_hashes_need_no_fingerprint() {
    let command = KeyedCommand { bytes: b"{}", fingerprint_of: |_| panic!("it decides nothing") };
    let request = (Key { request: Some([9; 32]), ..key(1).0 }, command);
    let mut keys = Keys::default();
    assert_eq!(keys.find(request, Time(1), Time(1)), None);
    keys.apply(request, Time(1), Some(b"one"));
    assert_eq!(keys.find(request, Time(2), Time(2)), Some(Ok(&b"one"[..])));
}

/// The form of the saved table does not depend on which keys have expired.
#[test]
fn request_hashes_stay_in_use_when_the_last_one_has_expired() {
    let hashed = Key { request: Some([9; 32]), ..key(2).0 };
    let mut keys = Keys::default();
    keys.apply(key(1), Time(1), None);
    assert!(keys.is_on() && !keys.has_request_hashes());
    for (request, time) in [((hashed, command(&[7])), 2), (key(3), 100)] {
        keys.apply(request, Time(time), Some(b"yes"));
        assert!(keys.has_request_hashes());
        let mut saved = Vec::new();
        keys.save(&mut saved).unwrap();
        assert_eq!(Keys::load(&mut &saved[..], true).unwrap(), keys);
        for length in 0..saved.len() {
            Keys::load(&mut &saved[..length], true).unwrap_err();
            Keys::skip(&mut &saved[..length], true).unwrap_err();
        }
    }
}

/// The right time is 1000, and the request has the time of a slow clock [V7-62].
#[test]
fn a_slow_clock_neither_ends_nor_prolongs_a_key() {
    for time_of_set in [0, 100, 500, 1000] {
        let (mut keys, written) = (Keys::default(), Time(100));
        let request = (key(1).0.written_at(written, Time(1000), Time(time_of_set)), command(&[7]));
        let time = written.max(Time(time_of_set));
        assert_eq!(keys.find(request, written, time), None, "{time_of_set}");
        keys.apply(request, time, Some(b"one"));
        assert_eq!(keys.find(key(1), Time(1009), Time(1009)), Some(Ok(&b"one"[..])), "{time_of_set}");
        assert_eq!(keys.find(key(1), Time(1010), Time(1010)), None, "{time_of_set}");
        assert_eq!(keys.find(request, written, Time(1010)), Some(Err(NoAnswer::KeyExpired)), "{time_of_set}");
    }
    // If the time is certain, the key stays as it is.
    for time_of_set in [0, 100, 9000] {
        assert_eq!(key(1).0.written_at(Time(100), Time(100), Time(time_of_set)), key(1).0);
    }
}

#[test]
fn a_reset_of_the_time_neither_ends_nor_prolongs_a_key() {
    let mut keys = Keys::default();
    keys.apply(key(1), Time(1000), Some(b"one"));
    keys.turn_back(1005 - 50);
    let later = (Key { turned_back: keys.turned_back(), ..key(1).0 }, command(&[7]));
    assert_eq!(keys.find(later, Time(54), Time(54)), Some(Ok(&b"one"[..])));
    assert_eq!(keys.find(later, Time(55), Time(55)), None);
    // A late copy of the first request carries its old time, which makes the key expire.
    assert_eq!(keys.find(key(1), Time(1000), Time(1000)), Some(Err(NoAnswer::KeyExpired)));
}

#[test]
fn answers_make_room_in_the_order_of_their_end_and_keys_keep_their_bytes() {
    let mut keys = Keys::default();
    keys.apply(key(2), Time(1), Some(&[0; 254]));
    keys.apply(key(1), Time(2), Some(b"one"));
    let numbers = |all: &[u64]| all.iter().flat_map(|number| number.to_le_bytes()).collect::<Vec<u8>>();
    let bytes = [&numbers(&[0, 2, 1, 0, 12, 7, 3])[..], b"one", &numbers(&[2, 0, 11, 7, u64::MAX])].concat();
    let mut saved = Vec::new();
    keys.save(&mut saved).unwrap();
    assert_eq!((&saved, Keys::load(&mut &bytes[..], false).unwrap()), (&bytes, keys));
    for length in 0..bytes.len() {
        Keys::load(&mut &bytes[..length], false).unwrap_err();
    }
}
