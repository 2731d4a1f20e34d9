//! The replica of rsl-core with callbacks, and an application that counts what it executes.

use std::io::{Read as _, Write};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rsl_core::replica::{
    Config, ConfigBuilder, Cookie, CookieSink, Execution, Grouping, Replica, Setup, StateMachine, StateReader,
};
use rsl_core::types::{MemberSet, Node, ProtocolVersion};

use crate::client::{Sample, closed_loop};
use crate::delay::{delay, forward};
use crate::mesh::{NODES, Processes, address};
use crate::{Library, Load};

const PORT: u16 = 23_500;
/// With a delay, a proxy takes a replica's port in the member set, and the replica listens on that
/// port plus this offset.
const BEHIND: u16 = 100;

/// How long to wait for a primary.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

struct Counter {
    leads: bool,
    /// The number of requests in the current decree that were submitted on this replica.
    own: AtomicUsize,
    acknowledged: Sender<usize>,
}

impl StateMachine for Counter {
    fn load_state(&self, _checkpoint: Option<&mut dyn StateReader>) -> bool {
        true
    }

    fn execute(&self, _request: &[u8], execution: &mut Execution) {
        let own = usize::from(!execution.cookie().is_none());
        self.own.fetch_add(own, Ordering::Relaxed);
    }

    fn after_execute(&self) {
        let own = self.own.swap(0, Ordering::Relaxed);
        if own > 0 {
            // The client may have stopped.
            let _ = self.acknowledged.send(own);
        }
    }

    fn can_become_primary(&self, _sink: &mut CookieSink) -> bool {
        self.leads
    }

    fn try_save_state(&self, _writer: &mut dyn Write) -> bool {
        true
    }
}

fn start(id: u64, who: Library, dir: &Path, acknowledged: Sender<usize>) -> Result<Replica, String> {
    let node = |id: u64| {
        let member = id.to_string().parse().map_err(|error| format!("{error:?}"))?;
        let (ip, port) = match delay() {
            Some(_) => (Ipv4Addr::LOCALHOST, PORT + 10 * id as u16),
            None => (address(id), PORT),
        };
        let host_name = Bytes::new();
        Ok::<_, String>(Node { id: member, ip, rsl_port: port, learn_port: port + 1, app_port: 0, host_name })
    };
    let mut own = node(id)?;
    if let Some(delay) = delay() {
        for port in [own.rsl_port, own.learn_port] {
            forward(port, port + BEHIND, delay).map_err(|error| error.to_string())?;
        }
        own.rsl_port += BEHIND;
        own.learn_port += BEHIND;
    }
    let nodes = (1..=NODES).map(node).collect::<Result<Vec<_>, _>>()?;
    let dir = dir.join(format!("rsl-{id}"));
    std::fs::create_dir(&dir).map_err(|error| error.to_string())?;
    let setup = if matches!(who, Library::RslV6 | Library::RslV6Fast) {
        let config = Config::builder(dir).build().map_err(|error| error.to_string())?;
        let legacy = Setup::new(config, ProtocolVersion::V6, own).accept_all_messages(true);
        if who == Library::RslV6Fast { legacy.with_fast_defaults() } else { legacy }
    } else {
        mark(&dir.join(id.to_string()))?;
        let config = ConfigBuilder::for_new_service(dir).build().map_err(|error| error.to_string())?;
        Setup::for_new_service(config, own)
    };
    let setup = setup.members(MemberSet { nodes, cookie: Bytes::new() });
    // Only node 1 may become primary, because the client is in its process.
    let machine = Counter { leads: id == 1, own: AtomicUsize::new(0), acknowledged };
    Replica::start(setup, Arc::new(machine)).map_err(|error| error.to_string())
}

/// Does the work of `rsl init`, unless the member is being restarted.
pub fn mark(member_directory: &Path) -> Result<(), String> {
    match rsl_core::replica::init_directory(member_directory) {
        Ok(()) | Err(rsl_core::replica::InitError::HasHistory) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

/// Runs a node without a client until its standard input is closed.
pub fn run(id: u64, who: Library, dir: &Path) -> Result<(), String> {
    let replica = start(id, who, dir, channel().0)?;
    std::io::stdin().read_to_end(&mut Vec::new()).map_err(|error| error.to_string())?;
    replica.unload();
    Ok(())
}

/// Measures with three processes. The client runs in the process of the first node, which is the
/// primary.
pub fn measure(who: Library, load: Load, dir: &Path) -> Result<Sample, String> {
    let others = Processes::others(who, dir).map_err(|error| error.to_string())?;
    let (acknowledged, acks) = channel();
    let replica = start(1, who, dir, acknowledged)?;
    let begun = Instant::now();
    while !(replica.is_primary() && replica.is_in_stable_state()) {
        if begun.elapsed() > ELECTION_TIMEOUT {
            return Err("no primary".into());
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    let submit = |request: Vec<u8>| {
        replica.replicate(request, Cookie(1), Grouping::Batched).map_err(|error| format!("{error:?}"))
    };
    let sample = closed_loop(load, submit, &acks);
    replica.unload();
    others.wait()?;
    sample
}
