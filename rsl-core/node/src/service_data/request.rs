//! The log format of a `Replicated` request: a kind byte, an optional timestamp, a client id and request
//! number if the kind has them, and the command.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::{BufMut as _, Bytes, BytesMut};
use rsl_core_protocol::types::{CommandPosition as Position, Decree};
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::tools::Timekeeping;

use super::DigestRecord;

const COMMAND: u8 = 0;
const NUMBERED: u8 = 1;
const CHECKPOINT: u8 = 2;
const ALARM: u8 = 3;
const CHECKED: u8 = 4;
const VERSION: u8 = 5;
const RESET_TIME: u8 = 6;
const KEYED: u8 = 7;
const KEYED_WITH_REQUEST: u8 = 8;
/// A request of kind `ALARM` that holds one of these markers instead of a command asks the members to compute
/// a digest.
const CHECK: &[u8] = b"RSLCHECK";
const DEMANDED_CHECK: &[u8] = b"RSLCHECK!";
/// A request of kind `ALARM` that holds this prefix and a position orders the members to skip the command at
/// that position.
const SKIP: &[u8] = b"RSLSKIP!";
/// A request of kind `ALARM` with this prefix holds a `DigestRecord`, in its short or its long encoding.
const DIGEST: &[u8] = b"RSLAGREE";
/// A request of kind `ALARM` with this prefix and a decree says that the commands up to that decree need no
/// check for unknown fields.
const READABLE: &[u8] = b"RSLKNOWN";
/// A command that ends with this byte must be checked for unknown fields [V7-84].
const SEAL: u8 = b' ';
/// This bit is set in a request's kind byte if a timestamp follows that byte.
const TIMED: u8 = 0x80;
const TIMED_COMMAND: u8 = COMMAND | TIMED;

/// Identifies a request, so that it can be repeated without being executed twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    /// The client's id. Each client must choose a unique number, for instance a random one.
    pub client: u64,
    /// The request's sequence number, which must increase with each request of the client. Only the answer to
    /// the client's last request is kept. Use the current time in microseconds, or the last number plus one
    /// if that is higher. Low numbers fail after a million clients; see `Replicated::write_once`.
    pub number: u64,
}

/// The SHA-256 of the bytes that the caller of `write_idempotent` has passed as its client's request. It is
/// kept whole, because a client that found a collision would get one request's answer for another.
pub type RequestHash = [u8; 32];

/// The idempotency key of a request. The request also carries the retention period and the memory limit, so
/// all members treat the key alike even if their settings differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    /// A hash of the idempotency key that the client has chosen.
    pub hash: [u64; 2],
    /// How long the set keeps the idempotency key, in microseconds.
    pub retention: u64,
    /// The memory limit, in bytes, for all idempotency keys and their answers.
    pub memory: u64,
    /// An offset in microseconds that converts the request's timestamp to the clock of the key table, to
    /// compute the request's age. The submitter estimates it. It is nonzero after an operator has set the
    /// time back, and while timestamps come from a slow clock.
    pub turned_back: u64,
    /// What a repeat must match. With `None` (kind 7), the commands are compared instead.
    pub request: Option<RequestHash>,
}

/// A timestamp in the log, in microseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(pub u64);

impl Time {
    /// Converts `time`, rounded up to a microsecond.
    pub fn reaching(time: SystemTime) -> Time {
        Time::since_1970(time.duration_since(UNIX_EPOCH).unwrap_or_default())
    }

    /// Converts a duration since 1970, rounded up to a microsecond.
    pub fn since_1970(time: Duration) -> Time {
        Time(u64::try_from(time.as_nanos().div_ceil(1000)).unwrap_or(u64::MAX))
    }

    /// Returns the time of the batch in the given log entry. `self` must be the time of the previous batch.
    /// Malformed requests are ignored.
    #[must_use]
    pub fn after(self, vote: &Vote) -> Time {
        Head::of(vote, self).time
    }

    /// Converts to a `SystemTime`.
    pub fn system(self) -> SystemTime {
        UNIX_EPOCH + Duration::from_micros(self.0)
    }
}

/// The functions with which the tools read and write timestamps, without knowing the formats of requests and
/// states.
pub const TIMEKEEPING: Timekeeping = Timekeeping {
    of_state: |state| super::load_head(state).ok().map(|(_, _, time)| time.0),
    after: |time, vote| Time(time).after(vote).0,
    alarm: |time| Kind::Alarm.bare(Some(Time(time))),
    skips: |vote| vote.request_slices().filter_map(Kind::skip_in).collect(),
};

/// The kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A command without duplicate detection. It is applied each time that it appears in the log.
    Command,
    /// A command that is applied at most once. Only release 2.0.0 and earlier ones write it. Their leader has
    /// not proposed it if the client was evicted from the table of clients.
    Numbered(RequestId),
    /// Like `Numbered`, but execution checks whether the client was evicted from the table of clients.
    Checked(RequestId),
    /// A command with an idempotency key. Duplicates are not applied until the key expires. The request
    /// always has a timestamp.
    Keyed(Key),
    /// Every member takes a checkpoint after this request's decree.
    Checkpoint,
    /// The request carries only a timestamp, and no command.
    Alarm,
    /// The members take a digest of their state after this request's decree.
    Check {
        /// An operator or a member waits for the digest, so no member skips it to save time.
        is_demanded: bool,
    },
    /// Raises the set's service version to this value, starting with this decree. Has no effect if the set's
    /// version is already higher.
    Version(u32),
    /// The request's time replaces the time of the set, even if it is earlier.
    ResetTime,
    /// Tells the members to skip the command at this earlier position. Members read ahead in the log, so that
    /// they see this request before they apply that command.
    Skip(Position),
    /// Records the digest that members have computed after an earlier decree.
    Digest(DigestRecord),
    /// Declares that the commands up to this decree need no check for unknown fields. A service with a digest
    /// does not use this request, because each digest in the log has the same effect.
    Readable(Decree),
}

/// A summary of all requests in one log entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
    pub(crate) time: Time,
    /// The highest service version that any `Kind::Version` request in the entry sets.
    pub(crate) version: u32,
    /// `Some` if a request asks for a digest. The value is true if no member may skip that digest to save
    /// time.
    pub(crate) check: Option<bool>,
    /// True if at least one request is of kind `Digest` or `Readable`.
    pub(crate) has_records: bool,
    /// True if every request is of kind `Digest` or `Readable`.
    pub(crate) only_records: bool,
    /// True if at least one command is flagged to be checked for unknown fields.
    pub(crate) is_sealed: bool,
}

impl Head {
    /// Summarizes the requests in `vote`. `before` is the time of the previous batch.
    pub(crate) fn of(vote: &Vote, before: Time) -> Head {
        let mut head = Head {
            time: before,
            version: 0,
            check: None,
            has_records: false,
            only_records: true,
            is_sealed: false,
        };
        let mut reset = None;
        for request in vote.request_slices().filter_map(|request| Request::parse(request).ok()) {
            head.time = head.time.max(request.time.unwrap_or_default());
            head.only_records &= matches!(request.kind, Kind::Digest(_) | Kind::Readable(_));
            head.is_sealed |= request.command.last() == Some(&SEAL);
            match request.kind {
                Kind::Digest(_) | Kind::Readable(_) => head.has_records = true,
                Kind::Check { is_demanded } => head.check = head.check.max(Some(is_demanded)),
                Kind::Version(version) => head.version = head.version.max(version),
                Kind::ResetTime => reset = request.time,
                _ => {}
            }
        }
        Head { time: reset.unwrap_or(head.time), ..head }
    }
}

impl Kind {
    /// Writes the part of a request that precedes its command.
    #[inline]
    pub fn write_head(self, time: Option<Time>, into: &mut BytesMut) {
        let (byte, id) = match self {
            Kind::Command => (COMMAND, None),
            Kind::Numbered(id) => (NUMBERED, Some(id)),
            Kind::Checked(id) => (CHECKED, Some(id)),
            Kind::Keyed(Key { request: None, .. }) => (KEYED, None),
            Kind::Keyed(Key { request: Some(_), .. }) => (KEYED_WITH_REQUEST, None),
            Kind::Checkpoint => (CHECKPOINT, None),
            Kind::Alarm | Kind::Check { .. } | Kind::Skip(_) | Kind::Digest(_) | Kind::Readable(_) => {
                (ALARM, None)
            }
            Kind::Version(_) => (VERSION, None),
            Kind::ResetTime => (RESET_TIME, None),
        };
        if let Some(time) = time {
            // One append is cheaper than two.
            let mut start = [byte | TIMED; 9];
            start[1..].copy_from_slice(&time.0.to_le_bytes());
            into.extend_from_slice(&start);
        } else {
            into.put_u8(byte);
        }
        if let Some(id) = id {
            into.put_u64_le(id.client);
            into.put_u64_le(id.number);
        }
        match self {
            Kind::Check { is_demanded } => into.put_slice(if is_demanded { DEMANDED_CHECK } else { CHECK }),
            Kind::Version(version) => into.put_u64_le(version.into()),
            Kind::Keyed(Key { hash: [first, second], retention, memory, turned_back, request }) => {
                for number in [first, second, retention, memory, turned_back] {
                    into.put_u64_le(number);
                }
                if let Some(request) = request {
                    into.put_slice(&request);
                }
            }
            Kind::Skip(at) => {
                into.put_slice(&[SKIP, &at.decree.0.to_le_bytes(), &at.index.to_le_bytes()].concat())
            }
            Kind::Digest(record) => into.put_slice(&[DIGEST, &record.encode()].concat()),
            Kind::Readable(through) => into.put_slice(&[READABLE, &through.0.to_le_bytes()].concat()),
            _ => {}
        }
    }

    /// The kind of the request, if it concerns an earlier decree: `Skip`, `Digest` or `Readable`. Returns
    /// quickly for all other requests.
    #[inline]
    pub(crate) fn about_the_past(request: &[u8]) -> Option<Kind> {
        let rest = request.strip_prefix(&[ALARM])?;
        Kind::about_the_past_in_alarm(request, rest)
    }

    /// Apart from `about_the_past`, so that the test of every ordinary request stays small enough to inline.
    #[cold]
    fn about_the_past_in_alarm(request: &[u8], rest: &[u8]) -> Option<Kind> {
        if let Some(record) = rest.strip_prefix(DIGEST) {
            DigestRecord::decode(record).map(Kind::Digest)
        } else if let Some(decree) = rest.strip_prefix(READABLE) {
            Some(Kind::Readable(Decree(u64::from_le_bytes(decree.try_into().ok()?))))
        } else {
            Kind::skip_in(request).map(Kind::Skip)
        }
    }

    /// If this is a `Skip` request, returns the position of the command to skip. Returns `None` quickly for
    /// all other requests.
    #[inline]
    pub(crate) fn skip_in(request: &[u8]) -> Option<Position> {
        let (decree, index) = request.strip_prefix(&[ALARM])?.strip_prefix(SKIP)?.split_first_chunk()?;
        Some(Position {
            decree: Decree(u64::from_le_bytes(*decree)),
            index: u32::from_le_bytes(index.try_into().ok()?),
        })
    }

    /// Whether a request of this kind has a command for the application.
    #[must_use]
    pub const fn has_command(self) -> bool {
        matches!(self, Kind::Command | Kind::Numbered(_) | Kind::Checked(_) | Kind::Keyed(_))
    }

    /// A request without a command.
    pub fn bare(self, time: Option<Time>) -> Bytes {
        let mut request = BytesMut::new();
        self.write_head(time, &mut request);
        request.freeze()
    }
}

/// Why bytes are not a valid request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRequest {
    /// The request ends before its command begins.
    #[error("a request is too short for its kind")]
    Short,
    /// The kind of the request is unknown.
    #[error("a request of kind {0} needs a later version of this library")]
    Kind(u8),
}

/// A parsed request.
#[derive(Debug, PartialEq, Eq)]
pub struct Request<'a> {
    /// The kind of the request.
    pub kind: Kind,
    /// When the request was submitted. Every command has it, unless release 1.5.0 or an earlier one wrote it.
    pub time: Option<Time>,
    /// The bytes for the application.
    pub command: &'a [u8],
}

/// Removes the next field from the bytes of a request.
#[inline]
fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], BadRequest> {
    let (field, rest) = bytes.split_first_chunk().ok_or(BadRequest::Short)?;
    *bytes = rest;
    Ok(*field)
}

impl Request<'_> {
    /// Parses a request from arbitrary bytes.
    #[inline]
    pub fn parse(bytes: &[u8]) -> Result<Request<'_>, BadRequest> {
        match bytes.split_first_chunk::<9>() {
            Some(([TIMED_COMMAND, time @ ..], command)) => {
                Ok(Request { kind: Kind::Command, time: Some(Time(u64::from_le_bytes(*time))), command })
            }
            _ => Request::parse_fields(bytes),
        }
    }

    /// The part of `parse` that is too long to be inlined into the loops over a batch.
    fn parse_fields(bytes: &[u8]) -> Result<Request<'_>, BadRequest> {
        let (kind, mut rest) = bytes.split_first().ok_or(BadRequest::Short)?;
        let mut number = || take(&mut rest).map(u64::from_le_bytes);
        let time = if kind & TIMED == 0 { None } else { Some(Time(number()?)) };
        let kind = match kind & !TIMED {
            COMMAND => Kind::Command,
            NUMBERED => Kind::Numbered(RequestId { client: number()?, number: number()? }),
            CHECKED => Kind::Checked(RequestId { client: number()?, number: number()? }),
            kind @ (KEYED | KEYED_WITH_REQUEST) => Kind::Keyed(Key {
                hash: [number()?, number()?],
                retention: number()?,
                memory: number()?,
                turned_back: number()?,
                request: if kind == KEYED { None } else { Some(take(&mut rest)?) },
            }),
            CHECKPOINT => Kind::Checkpoint,
            ALARM => Kind::Alarm,
            VERSION => Kind::Version(u32::try_from(number()?).unwrap_or(u32::MAX)),
            RESET_TIME => Kind::ResetTime,
            kind => return Err(BadRequest::Kind(kind)),
        };
        if matches!(kind, Kind::Alarm) && [CHECK, DEMANDED_CHECK].contains(&rest) {
            return Ok(Request {
                kind: Kind::Check { is_demanded: rest == DEMANDED_CHECK },
                time,
                command: &[],
            });
        }
        if matches!(kind, Kind::Alarm)
            && let Some(kind) = Kind::about_the_past(bytes)
        {
            return Ok(Request { kind, time, command: &[] });
        }
        Ok(Request { kind, time, command: rest })
    }

    /// Parses a committed request. Panics if it is unreadable, because a replica must stop rather than
    /// diverge from the other members.
    #[inline]
    pub(crate) fn read(bytes: &[u8]) -> Request<'_> {
        Request::parse(bytes).unwrap_or_else(|error| panic!("{error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Logs of every release hold these bytes.
    #[test]
    fn requests_keep_their_bytes() {
        let id = RequestId { client: 1, number: 2 };
        let key = Key { hash: [1, 2], retention: 4, memory: 5, turned_back: 6, request: None };
        for (kind, time, bytes) in [
            (Kind::Command, None, &b"\x00x"[..]),
            (Kind::Command, Some(Time(3)), b"\x80\x03\0\0\0\0\0\0\0x"),
            (Kind::Numbered(id), None, b"\x01\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0x"),
            (Kind::Checkpoint, None, b"\x02x"),
            (Kind::Version(7), None, b"\x05\x07\0\0\0\0\0\0\0x"),
            (Kind::ResetTime, Some(Time(3)), b"\x86\x03\0\0\0\0\0\0\0x"),
            (
                Kind::Keyed(key),
                Some(Time(3)),
                &[b"\x87", [3, 1, 2, 4, 5, 6].map(u64::to_le_bytes).as_flattened(), b"x"].concat()[..],
            ),
            (
                Kind::Keyed(Key { request: Some([9; 32]), ..key }),
                Some(Time(3)),
                &[b"\x88", [3, 1, 2, 4, 5, 6].map(u64::to_le_bytes).as_flattened(), &[9; 32], b"x"].concat()
                    [..],
            ),
            (Kind::Alarm, Some(Time(3)), b"\x83\x03\0\0\0\0\0\0\0x"),
            (
                Kind::Checked(id),
                Some(Time(3)),
                b"\x84\x03\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0x",
            ),
        ] {
            assert_eq!([&kind.bare(time)[..], b"x"].concat(), bytes);
            for length in 0..bytes.len() - 1 {
                assert_eq!(Request::parse(&bytes[..length]), Err(BadRequest::Short));
            }
            assert_eq!(Request::read(bytes), Request { kind, time, command: b"x" });
        }
        let (skip, bytes) = (
            Kind::Skip(Position { decree: Decree(7), index: 2 }),
            b"\x03RSLSKIP!\x07\0\0\0\0\0\0\0\x02\0\0\0",
        );
        assert_eq!((&skip.bare(None)[..], Request::read(bytes).kind), (&bytes[..], skip));
        let (agreed, bytes) = (
            Kind::Digest(DigestRecord { decree: Decree(7), digest: 8, since: 9, ..DigestRecord::default() }),
            b"\x03RSLAGREE\x07\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\x09\0\0\0",
        );
        assert_eq!((&agreed.bare(None)[..], Request::read(bytes).kind), (&bytes[..], agreed));
        let objection = DigestRecord {
            decree: Decree(7),
            digest: 8,
            since: 9,
            scheme: 1,
            basis: crate::service_data::Basis::OlderBuild(10),
        };
        for (kind, bytes) in [
            (
                Kind::Digest(objection),
                &b"\x03RSLAGREE\x07\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\x09\0\0\0\x01\0\0\0\x01\0\0\0\x0a\0\0\0"
                    [..],
            ),
            (Kind::Readable(Decree(7)), b"\x03RSLKNOWN\x07\0\0\0\0\0\0\0"),
        ] {
            assert_eq!((&kind.bare(None)[..], Request::read(bytes).kind), (bytes, kind));
        }
        for (is_demanded, bytes) in [(false, &b"\x03RSLCHECK"[..]), (true, b"\x03RSLCHECK!")] {
            let kind = Kind::Check { is_demanded };
            assert_eq!(
                (&kind.bare(None)[..], Request::read(bytes)),
                (bytes, Request { kind, time: None, command: b"" })
            );
        }
    }
}
