//! A proxy that adds a fixed delay to all traffic between the nodes.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;

/// The delay in each direction, for all connections of this process.
pub static DELAY: OnceLock<Duration> = OnceLock::new();

/// The delay, or `None` if it is unset or zero.
pub fn delay() -> Option<Duration> {
    DELAY.get().copied().filter(|delay| !delay.is_zero())
}

/// The ports that this process already forwards.
static KNOWN: Mutex<Vec<u16>> = Mutex::new(Vec::new());

/// Forwards connections from port `from` to port `to` until the process exits. If `from` is 0,
/// picks a free port. Returns the listening port.
pub fn forward(from: u16, to: u16, delay: Duration) -> io::Result<u16> {
    let mut known = KNOWN.lock().expect("nobody panics here");
    if known.contains(&from) {
        return Ok(from);
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, from))?;
    let port = listener.local_addr()?.port();
    known.push(port);
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            // If the server is not up yet, the client retries.
            let Ok(server) = TcpStream::connect((Ipv4Addr::LOCALHOST, to)) else { continue };
            let ends = [(client.try_clone(), server.try_clone()), (Ok(server), Ok(client))];
            for (from, to) in ends {
                let (Ok(from), Ok(to)) = (from, to) else { continue };
                std::thread::spawn(move || {
                    // The nodes see an error as a closed connection.
                    let _ = pass_on(&from, &to, delay);
                    let _ = to.shutdown(Shutdown::Both);
                });
            }
        }
    });
    Ok(port)
}

/// Forwards one direction of a connection. It uses a single thread, because every wake-up takes CPU
/// time from the nodes.
fn pass_on(mut from: &TcpStream, mut to: &TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let mut buffer = vec![0; 256 << 10];
    let mut under_way = VecDeque::<(Instant, Vec<u8>)>::new();
    loop {
        let left = under_way.front().map(|(at, _)| at.saturating_duration_since(Instant::now()));
        let timeout = left.map(Timespec::try_from).transpose().map_err(io::Error::other)?;
        if retry_on_intr(|| poll(&mut [PollFd::new(&from, PollFlags::IN)], timeout.as_ref()))? > 0 {
            match from.read(&mut buffer)? {
                0 => return Ok(()),
                count => under_way.push_back((Instant::now() + delay, buffer[..count].to_vec())),
            }
        }
        while let Some((_, bytes)) = under_way.pop_front_if(|(at, _)| *at <= Instant::now()) {
            to.write_all(&bytes)?;
        }
    }
}
