//! Typed commands as requests of the log, and back.

use std::cell::RefCell;
use std::io;
use std::time::SystemTime;

use bytes::{BufMut as _, Bytes, BytesMut};

use super::Codec;
use crate::node::replicated::{Kind, Time};

/// Requests are built in pieces of this size, so that most of them need no memory of their own.
const PIECE: usize = 64 << 10;

thread_local! {
    static SPACE: RefCell<BytesMut> = RefCell::default();
}

pub(super) fn wall_time() -> Time {
    Time::reaching(SystemTime::now())
}

/// All replicas have to apply the same commands, so one that cannot read a command ends.
pub(super) fn decode<C: Codec>(command: &[u8]) -> C {
    C::decode(command).unwrap_or_else(|error| {
        panic!("a command that another version of the service has written cannot be read: {error}")
    })
}

/// The bytes of a request. A command that cannot be read again would end every replica, so it is refused.
pub(super) fn encode<C: Codec>(kind: Kind, time: Option<Time>, command: &C) -> io::Result<Bytes> {
    let (request, head) = SPACE.with_borrow_mut(|space| {
        if space.capacity() < PIECE / 64 {
            *space = BytesMut::with_capacity(PIECE);
        }
        kind.write_head(time, space);
        let head = space.len();
        let encoded = command.encode(&mut space.writer());
        // Also after an error, so that the next request does not begin with the rest of this one.
        let request = space.split().freeze();
        encoded.map(|()| (request, head))
    })?;
    C::decode(&request[head..])?;
    Ok(request)
}
