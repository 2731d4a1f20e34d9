//! Reads from blocking sockets that may time out and be repeated, or be cancelled.

use std::io;
use std::net::TcpStream;

/// Call this before a read. On Windows, it waits until the read will not block, and calls `check` meanwhile.
///
/// There, a read that has timed out leaves the connection in an undefined state, and `shutdown` only fails
/// later reads. On other systems the read itself can wait, so this returns at once.
///
/// # Errors
/// `WouldBlock` after the socket's read timeout, and the error of `check`.
#[cfg(windows)]
pub fn before_read(socket: &TcpStream, check: impl Fn() -> io::Result<()>) -> io::Result<()> {
    use std::time::{Duration, Instant};

    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    const CHECK_INTERVAL: Duration = Duration::from_millis(50);
    let timeout = socket.read_timeout()?.unwrap_or(Duration::MAX);
    let begun = Instant::now();
    loop {
        check()?;
        let left = timeout.saturating_sub(begun.elapsed());
        let wait = Timespec::try_from(left.min(CHECK_INTERVAL)).map_err(io::Error::other)?;
        if poll(&mut [PollFd::new(socket, PollFlags::RDNORM)], Some(&wait))? > 0 {
            return Ok(());
        }
        if left.is_zero() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
    }
}

/// Call this before a read. Only Windows has to wait here: elsewhere a read may be repeated after its
/// timeout, and `shutdown` wakes it.
///
/// # Errors
/// Only on Windows.
#[cfg(not(windows))]
pub fn before_read(_socket: &TcpStream, _check: impl Fn() -> io::Result<()>) -> io::Result<()> {
    Ok(())
}

#[cfg(all(test, windows))]
mod tests {
    use std::cell::Cell;
    use std::io::{ErrorKind, Read as _, Write as _};
    use std::net::TcpListener;
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_wait_ends_by_a_cancellation_a_timeout_data_or_the_end() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let mut peer = listener.accept().unwrap().0;
        let is_cancelled = Cell::new(false);
        let check =
            || if is_cancelled.replace(true) { Err(ErrorKind::ConnectionAborted.into()) } else { Ok(()) };
        assert_eq!(before_read(&socket, check).unwrap_err().kind(), ErrorKind::ConnectionAborted);
        socket.set_read_timeout(Some(Duration::from_millis(70))).unwrap();
        assert_eq!(before_read(&socket, || Ok(())).unwrap_err().kind(), ErrorKind::WouldBlock);
        socket.set_read_timeout(None).unwrap();
        peer.write_all(b"a").unwrap();
        drop(peer);
        for expected in [1, 0] {
            before_read(&socket, || Ok(())).unwrap();
            assert_eq!(socket.read(&mut [0; 8]).unwrap(), expected);
        }
    }
}
