//! Encodes typed commands as requests for the log, and decodes them again.

use std::cell::Cell;
use std::io::{self, Write};
use std::time::SystemTime;

use bytes::{Bytes, BytesMut};

use super::Codec;
use crate::node::replicated::{Kind, Time, UNREADABLE_COMMAND, ValueCheck};

/// Requests are built in shared buffers of this size, so that most of them need no allocation of their own.
const BUFFER_LEN: usize = 64 << 10;
/// A buffer with less free space than this is replaced.
const MIN_FREE_LEN: usize = BUFFER_LEN / 64;

thread_local! {
    static BUFFER: Cell<BytesMut> = Cell::default();
}

pub(super) fn wall_time() -> Time {
    Time::reaching(SystemTime::now())
}

/// Decodes a command, or panics. All replicas have to apply the same commands, so a replica must stop if it
/// cannot read a command.
pub(super) fn decode<C: Codec>(command: &[u8]) -> C {
    C::decode(command).unwrap_or_else(|error| unreadable(&C::locate_error(command, error)))
}

/// Like `decode`, but also panics if decoding has dropped a field of the command [V7-53].
pub(super) fn decode_whole<C: Codec>(bytes: &[u8]) -> C {
    let command: C = decode(bytes);
    command.check_whole(bytes).unwrap_or_else(|error| unreadable(&error));
    command
}

/// Reports the values that decoding has dropped from `bytes`, and panics if the member must stop for
/// one [V7-53].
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
}

impl Write for LimitedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if (self.buffer.len() + bytes.len()) as u64 > self.limit {
            return Err(too_large());
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) fn too_large() -> io::Error {
    io::Error::other("it is too large")
}

/// Encodes a request of at most `limit` bytes. Fails if the command cannot be decoded back, because such a
/// command would stop every replica.
pub(super) fn encode<C: Codec>(
    kind: Kind,
    time: Option<Time>,
    command: &C,
    limit: u64,
    wants_seal: bool,
) -> io::Result<Bytes> {
    // Take the buffer out of `BUFFER`, because the user's codec may panic or submit another command. Use
    // `try_with`, because a destructor may submit a command after `BUFFER` has been destroyed.
    let mut buffer = BUFFER.try_with(Cell::take).unwrap_or_default();
    if buffer.capacity() < MIN_FREE_LEN {
        buffer = BytesMut::with_capacity(BUFFER_LEN);
    }

    kind.write_head(time, &mut buffer);
    let head_len = buffer.len();
    command.encode(&mut LimitedWriter { buffer: &mut buffer, limit })?;
    let seal = command.seal(&buffer[head_len..], wants_seal)?;
    buffer.extend_from_slice(seal);

    let request = buffer.split().freeze();
    // A large request has enlarged the buffer, and keeping the buffer would keep all that memory.
    if request.len() <= BUFFER_LEN {
        let _ = BUFFER.try_with(|kept| kept.set(buffer));
    }
    Ok(request)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_destructor_can_write_while_its_thread_ends() {
        struct Writer(mpsc::Sender<Bytes>);
        impl Drop for Writer {
            fn drop(&mut self) {
                self.0.send(encode(Kind::Command, None, &7, 100, false).unwrap()).unwrap();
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
