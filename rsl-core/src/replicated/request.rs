//! Encodes typed commands as requests for the log, and decodes them again.

use std::cell::Cell;
use std::io::{self, Write};

use bytes::{Bytes, BytesMut};

use super::budget::{Budget, Reservation};
use super::{Codec, WriteError};
use crate::node::replicated::{Kind, Time, UNREADABLE_COMMAND, ValueCheck};

/// Requests are built in shared buffers of this size, so that most of them need no allocation of their own.
const BUFFER_LEN: usize = 64 << 10;
/// A buffer with less free space than this is replaced.
const MIN_FREE_LEN: usize = BUFFER_LEN / 64;

thread_local! {
    static BUFFER: Cell<BytesMut> = Cell::default();
}

/// Decodes a command, or panics. All replicas have to apply the same commands, so a replica must stop if it
/// cannot read a command.
pub(super) fn decode<C: Codec>(command: &[u8]) -> C {
    C::decode(command).unwrap_or_else(|error| unreadable(&C::locate_error(command, error)))
}

/// Like `decode`, but also panics if decoding has dropped a field or an item of the command [V7-84] [V7-89].
pub(super) fn decode_whole<C: Codec>(bytes: &[u8]) -> C {
    let (command, is_whole) =
        C::decode_watched(bytes).unwrap_or_else(|error| unreadable(&C::locate_error(bytes, error)));
    if !is_whole {
        command.check_whole(bytes).unwrap_or_else(|error| unreadable(&error));
    }
    command
}

/// Reports the values that decoding has dropped from `bytes`, and panics if the member must stop for
/// one [V7-86].
pub(super) fn check_values(command: &impl Codec, bytes: &[u8], check: &ValueCheck) {
    for name in command.values_without_a_field(bytes) {
        check.note_dropped(&name).unwrap_or_else(|error| unreadable(&error));
    }
}

fn unreadable(error: &io::Error) -> ! {
    panic!("{UNREADABLE_COMMAND}: {error}")
}

/// A writer for a request, which refuses bytes beyond the limit before it allocates memory for them.
struct LimitedWriter<'a> {
    buffer: &'a mut BytesMut,
    limit: u64,
    /// The budget that must have room before the buffer grows. `None` if the command has a reservation.
    unreserved: Option<&'a Budget>,
    head_len: usize,
    /// The number of bytes that were only counted, because the budget has no room for the command.
    discarded: u64,
}

impl LimitedWriter<'_> {
    #[inline]
    fn command_len(&self) -> u64 {
        (self.buffer.len() - self.head_len) as u64 + self.discarded
    }

    /// Whether the buffer may take `more` bytes although it is full.
    #[cold]
    fn may_grow(&self, more: usize) -> bool {
        let has_room = |budget: &Budget| budget.check([self.command_len() + more as u64]).is_ok();
        self.discarded == 0 && self.unreserved.is_none_or(has_room)
    }
}

impl Write for LimitedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        let total = (self.buffer.len() + bytes.len()) as u64 + self.discarded;
        if total > self.limit {
            return Err(too_large());
        }
        if total <= self.buffer.capacity() as u64 || self.may_grow(bytes.len()) {
            self.buffer.extend_from_slice(bytes);
        } else {
            // Keep counting, so that a command that can never fit is `Invalid`, and not `Busy`.
            self.discarded += bytes.len() as u64;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) fn too_large() -> io::Error {
    io::Error::other("it is too large")
}

/// The part of a request that precedes its command, and whether a seal may follow the command.
#[derive(Clone, Copy)]
pub(super) struct Envelope {
    pub(super) kind: Kind,
    pub(super) time: Option<Time>,
    pub(super) wants_seal: bool,
}

/// Why a command has become no request. A `WriteError` would be slow to pass on, because it is large.
#[derive(Debug)]
pub(super) enum NotEncoded {
    NoRoom,
    Invalid(io::Error),
}

impl From<NotEncoded> for WriteError {
    fn from(why: NotEncoded) -> WriteError {
        match why {
            NotEncoded::NoRoom => WriteError::Busy,
            NotEncoded::Invalid(error) => WriteError::Invalid(error),
        }
    }
}

/// Encodes a request. Unless the call has a `reservation` already, it gets one for this command. Fails if the
/// command cannot be decoded back, because such a command would stop every replica.
pub(super) fn encode<'a, C: Codec>(
    envelope: Envelope,
    command: &C,
    budget: &'a Budget,
    reservation: &mut Option<Reservation<'a>>,
) -> Result<Bytes, NotEncoded> {
    // Take the buffer out of `BUFFER`, because the user's codec may panic or submit another command. Use
    // `try_with`, because a destructor may submit a command after `BUFFER` has been destroyed.
    let mut buffer = BUFFER.try_with(Cell::take).unwrap_or_default();
    if buffer.capacity() < MIN_FREE_LEN {
        buffer = new_buffer();
    }

    if let Err(why) = encode_into(&mut buffer, envelope, command, budget, reservation) {
        // A refused request must leave no gap, or each open write of a flood would hold a whole buffer.
        let length = buffer.len();
        buffer.clear();
        keep(buffer, length);
        return Err(why);
    }
    let request = buffer.split().freeze();
    keep(buffer, request.len());
    Ok(request)
}

/// An empty buffer in this processor's cache. The loop's thread has read that memory last. One pass over it
/// is quicker than a cache miss in each request.
#[cold]
fn new_buffer() -> BytesMut {
    let mut buffer = BytesMut::with_capacity(BUFFER_LEN);
    buffer.resize(BUFFER_LEN, 0);
    std::hint::black_box(&buffer);
    buffer.clear();
    buffer
}

/// Keeps the buffer for the next request, unless one of `length` bytes has enlarged it.
#[inline]
fn keep(buffer: BytesMut, length: usize) {
    if length <= BUFFER_LEN {
        let _ = BUFFER.try_with(|kept| kept.set(buffer));
    }
}

#[inline]
fn encode_into<'a, C: Codec>(
    buffer: &mut BytesMut,
    Envelope { kind, time, wants_seal }: Envelope,
    command: &C,
    budget: &'a Budget,
    reservation: &mut Option<Reservation<'a>>,
) -> Result<(), NotEncoded> {
    kind.write_head(time, buffer);
    let head_len = buffer.len();
    let unreserved = if reservation.is_none() { Some(budget) } else { None };
    let mut writer =
        LimitedWriter { buffer, limit: budget.longest_command, unreserved, head_len, discarded: 0 };
    command.encode(&mut writer).map_err(NotEncoded::Invalid)?;
    if writer.discarded > 0 {
        return Err(NotEncoded::NoRoom);
    }
    if reservation.is_none() {
        *reservation = Some(budget.take_length(writer.command_len()).ok_or(NotEncoded::NoRoom)?);
    }
    let seal = command.seal(&buffer[head_len..], wants_seal).map_err(NotEncoded::Invalid)?;
    if !seal.is_empty() {
        buffer.extend_from_slice(seal);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const PLAIN: Envelope = Envelope { kind: Kind::Command, time: None, wants_seal: false };

    /// [DEC-16]
    #[test]
    fn a_refused_command_takes_no_memory() {
        let budget = Budget::new(300, 1 << 20);
        let write = |length: usize| {
            let mut reservation = None;
            encode(PLAIN, &vec![1_u8; length], &budget, &mut reservation)
                .map(|request| (request, reservation))
        };
        let (first, _first_reservation) = write(100).unwrap();
        assert!(matches!(write(100), Err(NotEncoded::NoRoom)));
        assert!(matches!(write(10 * BUFFER_LEN), Err(NotEncoded::NoRoom)));
        assert!(matches!(write(2 << 20), Err(NotEncoded::Invalid(_))));
        let (second, _) = write(10).unwrap();
        assert_eq!(second.as_ptr(), first.as_ptr_range().end, "the buffer is the same, and has no gap");
        assert_eq!(second[1..], [1; 10]);
    }

    #[test]
    fn a_call_reserves_once() {
        let budget = Budget::new(300, 1 << 20);
        let long = vec![1_u8; 10 * BUFFER_LEN];
        let mut reservation = None;
        for _ in 0..2 {
            assert_eq!(encode(PLAIN, &long, &budget, &mut reservation).unwrap()[1..], long);
            assert!(budget.check([0]).is_err());
        }
        drop(reservation);
        assert!(budget.check([0]).is_ok());
    }

    #[test]
    fn a_destructor_can_write_while_its_thread_ends() {
        struct Writer(mpsc::Sender<Bytes>);
        impl Drop for Writer {
            fn drop(&mut self) {
                self.0.send(encode(PLAIN, &7_u64, &Budget::new(100, 100), &mut None).unwrap()).unwrap();
            }
        }
        thread_local!(static LAST: Cell<Option<Writer>> = const { Cell::new(None) });
        let (sender, requests) = mpsc::channel();
        let write = move || {
            // Destructors run in the opposite order of the first uses.
            LAST.set(Some(Writer(sender.clone())));
            drop(Writer(sender));
        };
        std::thread::spawn(write).join().unwrap();
        assert_eq!(requests.recv().unwrap(), requests.recv().unwrap());
    }
}
