//! Tests of the table of clients.

use super::*;

#[test]
fn the_last_answer_is_known() {
    let mut clients = Clients::default();
    assert_eq!(clients.find(1, 1), Known::New);
    clients.answered(1, 5, Some(b"five".to_vec()));
    assert_eq!(clients.find(1, 5), Known::Answered(Some(b"five")));
    assert_eq!(
        (clients.find(1, 4), clients.find(1, 6), clients.find(2, 5)),
        (Known::Outdated, Known::New, Known::New)
    );
}

/// Memory is bounded, and the state after loading is the one that was saved, down to who is forgotten
/// next.
#[test]
fn silent_clients_are_forgotten() {
    let mut clients = Clients::default();
    for client in 0..MAX_CLIENTS as u64 {
        clients.answered(client, 1, Some(vec![7]));
    }
    clients.answered(0, 2, Some(vec![8]));
    clients.answered(3, 2, None);
    let mut saved = Vec::new();
    clients.save(Time::default(), &mut saved).unwrap();
    let mut loaded = Clients::load(&mut &saved[..]).unwrap().0;
    for clients in [&mut clients, &mut loaded] {
        clients.answered(u64::MAX, 1, Some(Vec::new()));
        assert_eq!((clients.find(0, 2), clients.find(1, 1)), (Known::Answered(Some(&[8])), Known::New));
        assert_eq!(clients.find(2, 1), Known::Answered(Some(&[7])));
        assert_eq!(clients.find(3, 2), Known::Answered(None));
        assert_eq!([1, 2, 1 << 40].map(|client| clients.forgotten_up_to(client)), [Some(1), None, None]);
    }
    for length in 0..40 {
        Clients::load(&mut &saved[..length]).unwrap_err();
    }
    saved[8..16].copy_from_slice(&u64::MAX.to_le_bytes());
    Clients::load(&mut &saved[..]).unwrap_err();
}

fn saved(clients: &Clients) -> Vec<u8> {
    let mut saved = Vec::new();
    clients.save(Time::default(), &mut saved).unwrap();
    saved
}

/// The layout that every release reads: client 7 with its request 3.
fn first_layout(answer: &[u8]) -> Vec<u8> {
    [b"RSLAPP01", [1, 7, 3, answer.len() as u64].map(u64::to_le_bytes).as_flattened(), answer].concat()
}

/// A checkpoint has this layout as long as nobody is forgotten.
#[test]
fn the_first_layout_is_read_and_written() {
    let clients = Clients::load(&mut &first_layout(b"yes")[..]).unwrap().0;
    assert_eq!(clients.find(7, 3), Known::Answered(Some(b"yes")));
    assert_eq!(saved(&clients), first_layout(b"yes"));

    let long = [&first_layout(&vec![1; MAX_ANSWER_BYTES + 100])[..], b"state"].concat();
    let mut rest = &long[..];
    assert_eq!(Clients::load(&mut rest).unwrap().0.find(7, 3), Known::Answered(None));
    assert_eq!(rest, b"state");
}

/// [V7-61]
#[test]
fn a_checkpoint_has_as_many_fingerprints_as_fit() {
    for (count, kept) in [(3, 3), (MAX_CLIENTS as u64 - 2, 2)] {
        let mut clients = Clients::default();
        for client in 0..count {
            clients.answered(client, 1, Some(vec![7; 8]));
            clients.set_fingerprint(client, Some(client.into()));
        }
        let loaded = Clients::load(&mut &saved(&clients)[..]).unwrap().0;
        for client in 0..count {
            let same_and_other = [client, u64::MAX].map(|hash| loaded.check_repeat(client, hash.into()));
            if client < count - kept {
                assert_eq!(same_and_other, [Err(NoAnswer::MaybeOtherCommand); 2]);
            } else {
                assert_eq!(same_and_other, [Ok(()), Err(NoAnswer::OtherCommand)]);
            }
            assert_eq!(loaded.find(client, 1), Known::Answered(Some(&[7; 8])));
        }
    }
    let mut clients = Clients::default();
    clients.answered(7, 3, Some(b"yes".to_vec()));
    clients.set_fingerprint(7, Some(9.into()));
    let records = [2, 7, 3, 8, 9, 7, 3, 3].map(u64::to_le_bytes);
    assert_eq!(saved(&clients), [b"RSLAPP01", records.as_flattened(), b"yes"].concat());
}

/// A checkpoint as a later release may write it: each client has its id as its fingerprint.
fn with_every_fingerprint(clients: u64) -> Vec<u8> {
    let mut saved = [*MAGIC, (2 * clients).to_le_bytes()].concat();
    for client in 0..clients {
        write_records(RequestId { client, number: 1 }, Some(client), Some(b"yes"), &mut saved).unwrap();
    }
    saved
}

/// [V7-61]
#[test]
fn the_fingerprints_of_a_full_table_are_read() {
    let saved = [&with_every_fingerprint(MAX_CLIENTS as u64)[..], b"state"].concat();
    let mut rest = &saved[..];
    let loaded = Clients::load(&mut rest).unwrap().0;
    assert_eq!(rest, b"state");
    for client in 0..MAX_CLIENTS as u64 {
        assert_eq!(loaded.check_repeat(client, client.into()), Ok(()));
        assert_eq!(loaded.find(client, 1), Known::Answered(Some(b"yes")));
    }
}

#[test]
fn a_count_beyond_the_bytes_or_a_client_beyond_the_table_is_an_error() {
    let mut saved = with_every_fingerprint(3);
    saved[8..16].copy_from_slice(&u64::MAX.to_le_bytes());
    assert_eq!(Clients::load(&mut &saved[..]).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);

    let saved = with_every_fingerprint(MAX_CLIENTS as u64 + 1);
    let error = Clients::load(&mut &saved[..]).unwrap_err();
    assert_eq!(error.to_string(), "more than 10000 clients are remembered");
}

/// [V7-61]
#[test]
fn only_equal_stored_hashes_pass_as_a_repeat() {
    const OTHER: Result<(), NoAnswer> = Err(NoAnswer::OtherCommand);
    const MAYBE: Result<(), NoAnswer> = Err(NoAnswer::MaybeOtherCommand);
    // The results while the first command is known, and after a load.
    for (first, repeat, results) in [
        (r#"{"a":5,"b":false}"#, r#"{"b":false,"a":5}"#, [Ok(()), Ok(())]),
        (r#"{"a":5}"#, r#"{"a":900}"#, [OTHER, OTHER]),
        (r#"{"a":5,"b":false}"#, r#"{"a":900,"b":false}"#, [OTHER, MAYBE]),
        (r#"{"from,to":["x","y"]}"#, r#"{"from,to":["y","x"]}"#, [MAYBE, MAYBE]),
        (r#"{"a":5}"#, r#"{"a":5,"b":null}"#, [MAYBE, MAYBE]),
        (r#"{"a":5}"#, r#"{"a":5,"times":3}"#, [MAYBE, OTHER]),
    ] {
        let mut clients = Clients::default();
        clients.answered(7, 1, Some(b"paid".to_vec()));
        clients.set_fingerprint(7, Some(Fingerprint::of(first.as_bytes())));
        let loaded = Clients::load(&mut &saved(&clients)[..]).unwrap().0;
        let check = |clients: Clients| clients.check_repeat(7, Fingerprint::of(repeat.as_bytes()));
        assert_eq!([clients, loaded].map(check), results, "{first} {repeat}");
    }
}

/// A key without the hash of a request has the shorter form [V7-62].
#[test]
fn the_notes_of_keys_keep_their_bytes() {
    let numbers = |all: &[u64]| all.iter().flat_map(|number| number.to_le_bytes()).collect::<Vec<u8>>();
    for (request, start, magic) in [
        (None, numbers(&[1, 2, u64::MAX - 1]), b"RSLAPP05"),
        (Some([9; 32]), [numbers(&[1, 2, u64::MAX - 2]), vec![9; 32]].concat(), b"RSLAPP07"),
    ] {
        let key = Key { hash: [1, 2], retention: 4, memory: 512, turned_back: 0, request };
        let mut note = Vec::new();
        write_key((key, 7), Time(6), Some(b"yes"), &mut note).unwrap();
        assert_eq!(note, [&start[..], &numbers(&[4, 512, 7, 6, 3]), b"yes"].concat());

        let mut applied = Clients::default();
        applied.keys.remember((key, 7.into()), Time(6), Some(b"yes"));
        let mut read = Clients::default();
        read.read_record(&mut &note[..]).unwrap();
        assert_eq!(read, applied);
        assert!(saved(&read).starts_with(magic));
        for length in 0..note.len() {
            Clients::default().read_record(&mut &note[..length]).unwrap_err();
        }

        // A checkpoint has its keys in a section of their own.
        let table_with_key = [&MAGIC[..], &numbers(&[1]), &note].concat();
        Clients::load(&mut &table_with_key[..]).unwrap_err();
    }
}

/// The oldest answers are dropped first. Their requests remain known.
#[test]
fn answers_have_a_limit_in_bytes() {
    let mut clients = Clients::default();
    clients.answered(100, 1, Some(Vec::new()));
    for client in [0, 1, 2, 3, 0, 4, 5] {
        clients.answered(client, 1, Some(vec![0; MAX_ANSWER_BYTES / 4]));
    }
    clients.answered(6, 1, Some(vec![0; MAX_ANSWER_BYTES + 1]));
    let lost: Vec<u64> = (0..7).filter(|client| clients.find(*client, 1) == Known::Answered(None)).collect();
    assert_eq!((lost, clients.answer_bytes), (vec![1, 2, 6], MAX_ANSWER_BYTES));
    assert_eq!(clients.find(100, 1), Known::Answered(Some(&[])));
}

/// The manual tells clients to take their numbers from the clock.
#[test]
fn the_floor_stays_far_behind_numbers_from_the_clock() {
    let mut forgotten = Forgotten::default();
    let now = MAX_FORGOTTEN as u64;
    for time in 0..=now {
        forgotten.add(time, time);
    }
    assert_eq!(forgotten.up_to(u64::MAX), Some(now / 2));
}

/// However many clients are forgotten, no number that one of them has used counts as new, also after
/// loading.
#[test]
fn forgotten_numbers_stay_covered() {
    let mut clients = Clients::default();
    let all = 0..=MAX_FORGOTTEN as u64;
    all.clone()
        .for_each(|client| clients.forgotten.add(client, if client < 3 { 50 } else { client % 3 / 2 }));
    assert!(clients.forgotten.last.len() < MAX_FORGOTTEN / 2);
    clients.forgotten.add(1, 40);
    clients.answered(2, 51, None);
    let saved = saved(&clients);
    let loaded = Clients::load(&mut &saved[..]).unwrap().0;
    assert!(loaded == clients);
    let bounds = [1, 2, 3, 5, u64::MAX].map(|client| loaded.forgotten_up_to(client));
    assert_eq!(bounds, [Some(50), None, Some(0), Some(1), Some(0)]);
    for length in 0..100 {
        Clients::load(&mut &saved[..length]).unwrap_err();
    }
}
