//! Shows the receiver of a state that its source runs, while the application has nothing to send [XFER-52].

use std::io::{self, Write};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::Duration;
use std::{panic, thread};

use crate::wire::admin::KEEP_ALIVE;

/// A receiver cannot ask for more keep-alives than this.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);

/// Sends what `write` writes on another thread. A keep-alive comes first, and between any two writes that are `pause` apart.
pub(super) fn kept_alive(
    pause: Duration,
    into: &mut dyn Write,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send,
) -> io::Result<()> {
    // A receiver that has given up while this process stood still may show here, before the application begins.
    into.write_all(&KEEP_ALIVE)?;
    thread::scope(|scope| {
        let ((sender, parts), span) = (mpsc::sync_channel(1), tracing::Span::current());
        let writer = thread::Builder::new()
            .name("rsl state".to_owned())
            .spawn_scoped(scope, move || span.in_scope(|| write(&mut Parts(sender))))?;
        let sent = send(parts, pause.max(SHORTEST_PAUSE), into);
        sent.and(writer.join().unwrap_or_else(|payload| panic::resume_unwind(payload)))
    })
}

/// Dropping `parts` makes the next write of the application fail.
#[expect(clippy::needless_pass_by_value, reason = "it is dropped here")]
fn send(parts: Receiver<Vec<u8>>, pause: Duration, into: &mut dyn Write) -> io::Result<()> {
    loop {
        match parts.recv_timeout(pause) {
            Ok(part) => into.write_all(&part)?,
            Err(RecvTimeoutError::Timeout) => into.write_all(&KEEP_ALIVE)?,
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
    }
}

struct Parts(SyncSender<Vec<u8>>);

impl Write for Parts {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let gone = |_| io::Error::new(io::ErrorKind::BrokenPipe, "the receiver of the state is gone");
        self.0.send(bytes.to_vec()).map(|()| bytes.len()).map_err(gone)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [XFER-52]
    #[test]
    fn keep_alives_fill_a_pause_and_a_receiver_that_is_gone_ends_the_application() {
        let (sender, sent) = mpsc::sync_channel(0);
        let (go, may_go) = mpsc::channel();
        let receiver = thread::spawn(move || {
            assert_eq!(sent.iter().take(3).collect::<Vec<_>>(), [KEEP_ALIVE; 3]);
            go.send(()).unwrap();
            assert_eq!(sent.iter().find(|part| *part != KEEP_ALIVE).unwrap(), b"state");
        });
        let ended = kept_alive(Duration::ZERO, &mut Parts(sender), move |into| {
            may_go.recv().unwrap();
            loop {
                into.write_all(b"state")?;
            }
        });
        assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
        receiver.join().unwrap();
    }
}
