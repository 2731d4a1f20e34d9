//! Any bytes as what `Replicated` reads: the envelope of a request, a digest in the log, the position of a
//! subscription, the clients in a checkpoint, and the notes in a store. What is read is written as the same
//! again, and takes no more space than was there.

#![no_main]

// The library keeps these two parsers to itself. They take `types` and `Position` from this module.
#[path = "../../node/src/service_data/digest_record.rs"]
mod digest_record;
#[path = "../../src/replicated/positions.rs"]
mod positions;

use libfuzzer_sys::fuzz_target;
use rsl_core::types::{self, Decree, SetId};
use rsl_core_fuzz::NOTE_SEPARATOR;
use rsl_core_node::replicated::{Clients, Kind, Notebook, Position, Request, Time, read_head};

use crate::digest_record::DigestRecord;
use crate::positions::SetHash;

fuzz_target!(|data: &[u8]| {
    if let Ok(Request { kind, time, command }) = Request::parse(data) {
        let again = [&kind.bare(time)[..], command].concat();
        assert_eq!(Request::parse(&again), Ok(Request { kind, time, command }));
        // A version of more than 32 bits is read as the highest one.
        if kind != Kind::Version(u32::MAX) {
            assert_eq!(again, data);
        }
        assert_eq!(time.map(|time| Time::reaching(time.system())), time);
    }
    if let Some(record) = DigestRecord::decode(data) {
        let again = record.encode();
        assert!(again.len() <= data.len());
        assert_eq!(DigestRecord::decode(&again), Some(record));
        assert_eq!(DigestRecord::decode(&again[1..]), None);
    }
    check_position(data);
    if let Ok((clients, time)) = Clients::load(&mut &data[..]) {
        check_clients(&clients, time, data.len());
    }
    let notes: Vec<&[u8]> = data.split(|byte| *byte == NOTE_SEPARATOR).collect();
    let note = |key: u32| Ok(notes.get(key as usize).map(|note| note.to_vec()));
    if let Ok((_, time, _, clients)) = Notebook::read(&note, 0) {
        let (position, head_time, last) = read_head(&note).expect("it was read before");
        assert_eq!(head_time, time);
        assert!(notes[0][8..].starts_with(&position.encode()));
        assert!((last as usize) < notes.len(), "a missing note is an error");
        check_clients(&clients, time, data.len());
    }
});

fn check_clients(clients: &Clients, time: Time, limit: usize) {
    let save = |clients: &Clients, time| {
        let mut bytes = Vec::new();
        clients.save(time, &mut bytes).expect("memory takes it");
        bytes
    };
    let saved = save(clients, time);
    assert!(saved.len() <= limit, "clients come from bytes that are there");
    assert!(Clients::load(&mut &saved[..saved.len() - 1]).is_err());
    let checkpoint = [&saved[..], b"state"].concat();
    let mut rest = &checkpoint[..];
    let (loaded, loaded_time) = Clients::load(&mut rest).expect("what was saved loads");
    assert_eq!(rest, b"state", "the application's state follows");
    assert_eq!((save(&loaded, loaded_time), loaded_time), (saved, time));
}

/// The two numbers come from a client, which may have stored anything.
fn check_position(data: &[u8]) {
    let Some((decree, rest)) = data.split_first_chunk() else { return };
    let Some(index) = rest.first_chunk() else { return };
    let given = Position { decree: Decree(u64::from_le_bytes(*decree)), index: u32::from_le_bytes(*index) };
    let (plain, history) = SetHash::split(given);
    assert_eq!(history.map_or(plain, |history| history.encode_into(plain)), given);
    let Some(set) = data.last_chunk().copied().and_then(SetId::from_bytes) else { return };
    let named = SetHash::of(set).encode_into(plain);
    if named != plain {
        assert_eq!(SetHash::split(named), (plain, Some(SetHash::of(set))));
    }
}
