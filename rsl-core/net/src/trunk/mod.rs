//! Trunks: one TCP connection carries the packets of many replicas between two processes.
//!
//! Without trunks, a process with a hundred sets spends a third of its processor time on system calls for
//! packets. On a trunk, all packets of a round of the event loop share one system call. Each pair of replicas
//! keeps its own connection, and has a [lane](super::lane) on the trunk.
//!
//! | file | job |
//! |---|---|
//! | `frame.rs` | the bytes on a trunk |
//! | `table.rs` | all lanes and trunks of a process: buffers and flow control |
//! | `lane.rs` | one end of a lane, as its connection uses it |
//! | `carrier.rs` | the socket of a trunk |

mod carrier;
mod frame;
mod lane;
mod table;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use mio::net::TcpStream;
use parking_lot::Mutex;

use self::carrier::Carrier;
pub(super) use self::frame::is_hello;
use self::lane::TrunkLane;
pub(super) use self::table::NoLane;
use self::table::Table;
use super::lane::Lane;
use crate::threads::event_loop::Place;

/// The minimum number of replicas in a process for it to offer trunks. With fewer replicas, packets could
/// seldom share a write, so a trunk would only add overhead.
pub const FEWEST_REPLICAS: usize = 8;

/// All trunks of one runtime. Two runtimes in the same process are treated as separate processes.
pub struct Trunks {
    /// A random id that distinguishes this process from others.
    id: u64,
    table: Mutex<Table>,
    replicas: AtomicUsize,
}

impl std::fmt::Debug for Trunks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Trunks").field("replicas", &self.replicas).finish_non_exhaustive()
    }
}

impl Trunks {
    /// Creates an empty set of trunks. Fails if the system has no random numbers.
    pub fn new() -> io::Result<Arc<Trunks>> {
        Ok(Arc::new(Trunks { id: random()?, table: Mutex::default(), replicas: AtomicUsize::new(0) }))
    }

    /// Creates a `Trunks` that simulates a separate process with `FEWEST_REPLICAS` replicas, which is enough
    /// for it to offer trunks to its peers.
    pub fn of_busy_process() -> io::Result<Arc<Trunks>> {
        Trunks::new().inspect(|trunks| trunks.replicas.store(FEWEST_REPLICAS, Ordering::Relaxed))
    }

    /// The number of trunks, and of lanes on them.
    pub fn counts(&self) -> (usize, usize) {
        self.table.lock().counts()
    }

    /// Breaks all trunks, and drops the data in transit.
    pub fn cut(&self) {
        self.table.lock().cut();
    }
}

fn random() -> io::Result<u64> {
    getrandom::u64().map_err(|error| io::Error::other(error.to_string()))
}

/// A replica's handle to the trunks of its process.
#[derive(Debug)]
pub(super) struct Access {
    trunks: Arc<Trunks>,
    /// The replica's handle to the event loop on which it runs.
    place: Place,
}

impl Access {
    pub(super) fn new(trunks: Arc<Trunks>, place: Place) -> Access {
        trunks.replicas.fetch_add(1, Ordering::Relaxed);
        Access { trunks, place }
    }

    /// Whether this process has enough replicas to gain from trunks.
    pub(super) fn is_worthwhile(&self) -> bool {
        self.trunks.replicas.load(Ordering::Relaxed) >= FEWEST_REPLICAS
    }

    /// Creates one end of a lane. The replica that offers the lane passes the local and remote address of its
    /// packet connection as `path`, so that the trunk uses the same network.
    pub(super) fn open(&self, path: Option<(IpAddr, SocketAddr)>) -> io::Result<Box<dyn Lane>> {
        Ok(Box::new(TrunkLane::new(Arc::clone(&self.trunks), self.place.clone(), random()?, path)))
    }

    /// Turns an accepted connection into a trunk. `socket` must not be registered with a poller. `received`
    /// holds the bytes already read.
    ///
    /// # Errors
    /// When `received` does not hold the number of a lane (a stream between two replicas) that waits for a
    /// trunk. This keeps strangers out, because only the member that has offered the lane knows that number.
    pub(super) fn accept(&self, socket: TcpStream, remote: SocketAddr, received: &[u8]) -> io::Result<()> {
        let (lane, after_hello) = frame::read_hello(received).ok_or(io::ErrorKind::InvalidData)?;
        let mut table = self.trunks.table.lock();
        if !table.is_waiting(lane) {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "it names no lane that was offered"));
        }
        let place = self.place.beside();
        // Only a trunk that this process has opened has a route.
        let route = None;
        let trunk = table.add_trunk(place.clone(), route, Vec::new());
        table.bind(lane, trunk);
        drop(table);
        Carrier::new(Arc::clone(&self.trunks), trunk, socket, remote, after_hello).start(place);
        Ok(())
    }
}

impl Drop for Access {
    fn drop(&mut self) {
        self.trunks.replicas.fetch_sub(1, Ordering::Relaxed);
    }
}
