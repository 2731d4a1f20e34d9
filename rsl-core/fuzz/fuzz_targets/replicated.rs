//! Any bytes as what `Replicated` reads: the envelope of a request, the clients in a checkpoint, and the
//! notes in a store. What is read is written as the same again, and takes no more space than was there.

#![no_main]

use libfuzzer_sys::fuzz_target;
use rsl_core::node::replicated::{Clients, Notebook, Request, Time, read_head};
use rsl_core_fuzz::NOTE_SEPARATOR;

fuzz_target!(|data: &[u8]| {
    if let Ok(Request { kind, time, command }) = Request::parse(data) {
        assert_eq!([&kind.bare(time)[..], command].concat(), data);
        assert_eq!(time.map(|time| Time::reaching(time.system())), time);
    }
    if let Ok((clients, time)) = Clients::load(&mut &data[..]) {
        check_clients(&clients, time, data.len());
    }
    let notes: Vec<&[u8]> = data.split(|byte| *byte == NOTE_SEPARATOR).collect();
    let note = |key: u32| Ok(notes.get(key as usize).map(|note| note.to_vec()));
    if let Ok((_, time, clients)) = Notebook::read(&note) {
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
