//! openraft 0.10 in three processes, with a log that it syncs.

mod network;
mod store;

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::{Config, EmptyNode, ReadPolicy, SnapshotPolicy};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use self::network::Network;
use self::store::{Counter, Log};
use crate::client::{STUCK, Sample, payload};
use crate::mesh::{NODES, Processes};
use crate::tasks::{Caller, runtime, tasks};
use crate::wal::Wal;
use crate::{Library, Load};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Command(ByteBuf);

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

openraft::declare_raft_types!(pub Types: D = Command, R = u64, Node = EmptyNode);

type Raft = openraft::Raft<Types, Counter>;

async fn start(id: u64, dir: &Path) -> Result<(Raft, Arc<AtomicU64>), Box<dyn Error>> {
    let config = Config {
        snapshot_policy: SnapshotPolicy::Never,
        // The first node stays the leader. The interval is also the timeout of its calls, which a long queue
        // must not exceed.
        enable_elect: false,
        heartbeat_interval: 1000,
        election_timeout_min: 2000,
        election_timeout_max: 4000,
        max_payload_entries: 4096,
        ..Config::default()
    };
    let (log, counter) = (Log::new(Wal::create(&dir.join(format!("openraft-{id}")))?), Counter::default());
    let (count, listener) = (Arc::clone(&counter.count), network::listen(id).await?);
    let network = if id == 1 { Network::connect(2..=NODES).await? } else { Network::default() };
    let raft = Raft::new(id, Arc::new(config.validate()?), network, log, counter).await?;
    tokio::spawn(network::serve(listener, raft.clone()));
    Ok((raft, count))
}

/// A task that writes, or reads at the leader.
struct Client {
    leader: Raft,
    count: Arc<AtomicU64>,
    size: usize,
    reads: bool,
}

impl Caller for Client {
    async fn call(&mut self, number: u64) -> Result<u64, String> {
        if self.reads {
            self.leader
                .ensure_linearizable(ReadPolicy::ReadIndex)
                .await
                .map_err(|error| error.to_string())?;
            return Ok(self.count.load(Ordering::Acquire));
        }
        let written = self.leader.client_write(Command(payload(number, self.size).into())).await;
        written.map(|written| written.data).map_err(|error| error.to_string())
    }
}

/// Runs a node without clients until its standard input is closed.
pub fn run(id: u64, dir: &Path) -> Result<(), Box<dyn Error>> {
    let runtime = runtime(1)?;
    let _node = runtime.block_on(start(id, dir))?;
    io::stdin().read_to_end(&mut Vec::new())?;
    Ok(())
}

/// Measures writes, or linearizable reads.
pub fn measure(who: Library, load: Load, dir: &Path) -> Result<Sample, Box<dyn Error>> {
    let others = Processes::others(who, dir)?;
    let sample = runtime(1)?.block_on(async {
        let (leader, count) = start(1, dir).await?;
        leader.initialize((1..=NODES).collect::<BTreeSet<_>>()).await?;
        leader.wait(Some(STUCK)).applied_index_at_least(Some(1), "the first node leads").await?;
        let (size, reads) = (load.size, who.reads());
        let client = |_| Client { leader: leader.clone(), count: Arc::clone(&count), size, reads };
        let sample = tasks(load, client).await?;
        leader.shutdown().await?;
        Ok::<_, Box<dyn Error>>(sample)
    })?;
    others.wait()?;
    Ok(sample)
}
