//! What `Replicated` puts into log entries and checkpoints beside the bytes of the application.

use std::io::{self, Read, Write};
use std::sync::Arc;

use rsl_core::types::{CommandPosition, Decree, Instant, ProtocolVersion, SetId};
use rsl_core_node::ServiceState;
use rsl_core_node::replicated::{
    Alarm, Batch, ByteApplication, Callers, Clients, Core, CoreHost, Done, Key, Kind, RequestId, Rules,
    Snapshot, Store, Time, Traits,
};
use rsl_core_protocol::wire::{Vote, VoteContent};
use rsl_core_storage::StoredPosition;

use crate::legacy::Samples;
use crate::{Dump, SET};

#[test]
fn requests_and_states_keep_their_bytes() {
    let (mut dump, id) = (Dump::default(), RequestId { client: 1, number: 2 });
    for (name, kind) in [
        ("command", Kind::Command),
        ("write_once", Kind::Numbered(id)),
        ("write_once_anywhere", Kind::Checked(id)),
        ("checkpoint", Kind::Checkpoint),
        ("alarm", Kind::Alarm),
        ("check", Kind::Check { is_demanded: true }),
        ("version", Kind::Version(3)),
        ("reset time", Kind::ResetTime),
    ] {
        dump.add(&format!("request: {name}"), kind.bare(Some(Time(0x7171))));
    }

    let mut head = Vec::new();
    let skipped = vec![CommandPosition { decree: Decree(33), index: 1 }];
    Rules { version: 3, skipped }.save(&mut head).unwrap();
    let (clients, time) = Clients::load(&mut &every_kind_of_client()[..]).unwrap();
    clients.save(time, &mut head).unwrap();
    dump.add("checkpoint, before the state of the application", head);

    let mut pointer = Vec::new();
    StoredPosition { set: Some(SET), decree: Decree(40) }.write_pointer(Decree(41), &mut pointer).unwrap();
    dump.add("checkpoint of a state on disk", pointer);
    dump.check("service");
}

#[test]
fn idempotency_keys_keep_their_bytes() {
    let mut dump = Dump::default();
    for (name, request) in [("write_with_key", None), ("write_idempotent", Some([0x99; 32]))] {
        let key = Key { hash: [1, 2], retention: 4, memory: 5, turned_back: 6, request };
        dump.add(&format!("request: {name}"), Kind::Keyed(key).bare(Some(Time(0x7171))));
    }

    let first = [&numbers(&[6, 2, 1, 2, 0x7175, 7, 3])[..], b"yes"].concat();
    let second = numbers(&[3, 4, 0x7176, 8, u64::MAX]);
    for (name, keys) in [
        ("write_with_key", [b"RSLAPP05", &first[..], &second].concat()),
        ("both calls", [b"RSLAPP07", &first[..], &[1], &[0x99; 32], &second, &[0]].concat()),
    ] {
        let bytes = [&keys[..], b"RSLAPP01", &numbers(&[0])].concat();
        let (clients, time) = Clients::load(&mut &bytes[..]).unwrap();
        let mut saved = Vec::new();
        clients.save(time, &mut saved).unwrap();
        assert_eq!(saved, bytes);
        dump.add(&format!("checkpoint with keys of {name}"), saved);
    }
    for (name, request) in [("fingerprint", None), ("checksum", Some([0x99; 32]))] {
        let key = Key { hash: [1, 2], retention: 4, memory: 512, turned_back: 0, request };
        let request = [&Kind::Keyed(key).bare(Some(Time(0x7171)))[..], br#"{"a":[1],"b":2}"#].concat();
        dump.add(&format!("checkpoint with the {name} of a command"), saved_after(request));
    }
    dump.check("keys");
}

/// The checkpoint of a member that has applied this request.
fn saved_after(request: Vec<u8>) -> Vec<u8> {
    let core = Core::new(Idle, Some(Box::new(|| Idle)), 0);
    let content = VoteContent { requests: vec![request.into()], ..VoteContent::default() };
    let vote = Vote::new(Samples::new(ProtocolVersion::V6).header, &content).unwrap();
    core.execute(&vote, &Idle, &mut Idle).unwrap();
    let mut saved = Vec::new();
    core.save(&mut saved).unwrap();
    saved
}

/// An application without a state, its member and its callers.
struct Idle;

#[rustfmt::skip]
impl ByteApplication for Idle {
    type Answer = Vec<u8>;
    fn traits(&mut self) -> Traits { Traits::default() }
    fn loaded(&mut self, _: u32) {}
    fn digest(&self) -> io::Result<u64> { unreachable!() }
    fn apply(&mut self, batch: Batch<'_, Vec<u8>>) -> io::Result<()> {
        batch.run(|_, _| Ok(b"yes".to_vec())).map(drop)
    }
    fn alarm(&mut self) -> io::Result<Option<Time>> { Ok(None) }
    fn snapshot(&self) -> io::Result<Option<Snapshot>> { Ok(None) }
    fn save(&self, _: &mut dyn Write) -> io::Result<()> { Ok(()) }
    fn load(&mut self, _: &mut dyn Read) -> io::Result<()> { Ok(()) }
    fn as_store(&mut self) -> Option<&mut dyn Store> { None }
}

#[rustfmt::skip]
impl CoreHost for Idle {
    fn now(&self) -> Instant { Instant(0) }
    fn seed(&self) -> u64 { 0 }
    fn set_identity(&self) -> Option<SetId> { None }
    fn set_alarm(&self, _: Alarm) {}
    fn service(&self) -> Arc<ServiceState> { Arc::default() }
}

impl Callers<Vec<u8>> for Idle {
    fn hold(&mut self, _: Done<Vec<u8>>) {}
    fn release(&mut self) {}
    fn applied(&mut self, _: Decree) {}
}

fn numbers(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

/// Only executed requests fill the lists of clients, so these bytes follow docs/spec/files.md.
fn every_kind_of_client() -> Vec<u8> {
    let forgotten = |client| [&[1][..], &numbers(&[3, 1, client, 9])].concat();
    let time = [b"RSLAPP03", &numbers(&[0x7171])[..], &[1], &forgotten(7)].concat();
    let remembered = [b"RSLAPP02", &numbers(&[2, 1, 2, 3])[..], b"yes", &numbers(&[4, 5, u64::MAX])].concat();
    [time, remembered, forgotten(8)].concat()
}
