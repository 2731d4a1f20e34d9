//! The requests of a [`Replicated`](super::Replicated) in the log: a kind, a time if the kind says so, a client and a number for the
//! numbered kinds, and the command.

use std::cell::RefCell;
use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::{BufMut as _, Bytes, BytesMut};

use super::{Codec, RequestId};

const COMMAND: u8 = 0;
const NUMBERED: u8 = 1;
const CHECKPOINT: u8 = 2;
const ALARM: u8 = 3;
const CHECKED: u8 = 4;
/// Added to the kind of a request with a time.
const TIMED: u8 = 0x80;

/// Requests are built in pieces of this size, so that most of them need no memory of their own.
const PIECE: usize = 64 << 10;

thread_local! {
    static SPACE: RefCell<BytesMut> = RefCell::default();
}

/// A time of the log, in microseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Time(pub(super) u64);

impl Time {
    pub(super) fn now() -> Time {
        Time::reaching(SystemTime::now())
    }

    /// The first one that is not before `time`.
    pub(super) fn reaching(time: SystemTime) -> Time {
        let nanos = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        Time(u64::try_from(nanos.div_ceil(1000)).unwrap_or(u64::MAX))
    }

    pub(super) fn system(self) -> SystemTime {
        UNIX_EPOCH + Duration::from_micros(self.0)
    }
}

/// What a request wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Command,
    /// A command that is applied once. Its leader has kept it out of the log if the client was forgotten.
    Numbered(RequestId),
    /// The same from any member. Whether the client was forgotten is decided when it is executed.
    Checked(RequestId),
    Checkpoint,
    /// It only brings its time.
    Alarm,
}

/// A request as it is read.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Request<'a> {
    pub(super) kind: Kind,
    pub(super) time: Option<Time>,
    command: &'a [u8],
}

impl Request<'_> {
    /// All replicas have to apply the same commands, so one that cannot read a request ends.
    pub(super) fn read(bytes: &[u8]) -> Request<'_> {
        let (kind, mut rest) = bytes.split_first().expect("requests are not empty");
        let mut number = || {
            let number;
            (number, rest) = rest.split_first_chunk().expect("a request has the numbers of its kind");
            u64::from_le_bytes(*number)
        };
        let time = (kind & TIMED != 0).then(|| Time(number()));
        let kind = match kind & !TIMED {
            COMMAND => Kind::Command,
            NUMBERED => Kind::Numbered(RequestId { client: number(), number: number() }),
            CHECKED => Kind::Checked(RequestId { client: number(), number: number() }),
            CHECKPOINT => Kind::Checkpoint,
            ALARM => Kind::Alarm,
            kind => panic!("a request of kind {kind} needs a later version of this library"),
        };
        Request { kind, time, command: rest }
    }

    pub(super) fn command<C: Codec>(&self) -> C {
        self.try_command().unwrap_or_else(|error| {
            panic!("a command that another version of the service has written cannot be read: {error}")
        })
    }

    pub(super) fn try_command<C: Codec>(&self) -> io::Result<C> {
        C::decode(self.command)
    }
}

/// The bytes of a request. A command that cannot be read again would end every replica, so it is refused.
pub(super) fn encode<C: Codec>(kind: Kind, time: Option<Time>, command: &C) -> io::Result<Bytes> {
    let (byte, id) = match kind {
        Kind::Command => (COMMAND, None),
        Kind::Numbered(id) => (NUMBERED, Some(id)),
        Kind::Checked(id) => (CHECKED, Some(id)),
        Kind::Checkpoint => (CHECKPOINT, None),
        Kind::Alarm => (ALARM, None),
    };
    let (request, head) = SPACE.with_borrow_mut(|space| {
        if space.capacity() < PIECE / 64 {
            *space = BytesMut::with_capacity(PIECE);
        }
        space.put_u8(if time.is_some() { byte | TIMED } else { byte });
        let numbers =
            time.map(|time| time.0).into_iter().chain(id.into_iter().flat_map(|id| [id.client, id.number]));
        numbers.for_each(|number| space.put_u64_le(number));
        let head = space.len();
        let encoded = command.encode(&mut space.writer());
        // Also after an error, so that the next request does not begin with the rest of this one.
        let request = space.split().freeze();
        encoded.map(|()| (request, head))
    })?;
    C::decode(&request[head..])?;
    Ok(request)
}

/// A request without a command.
pub(super) fn bare(kind: Kind, time: Option<Time>) -> Bytes {
    encode(kind, time, &()).expect("nothing can always be encoded")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Logs of every release hold these bytes.
    #[test]
    fn requests_keep_their_bytes() {
        let id = RequestId { client: 1, number: 2 };
        for (kind, time, bytes) in [
            (Kind::Command, None, &b"\x00x"[..]),
            (Kind::Numbered(id), None, b"\x01\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0x"),
            (Kind::Checkpoint, None, b"\x02x"),
            (Kind::Alarm, Some(Time(3)), b"\x83\x03\0\0\0\0\0\0\0x"),
            (
                Kind::Checked(id),
                Some(Time(3)),
                b"\x84\x03\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0x",
            ),
        ] {
            assert_eq!(encode(kind, time, &"x".to_owned()).unwrap(), bytes);
            assert_eq!(Request::read(bytes), Request { kind, time, command: b"x" });
        }
    }
}
