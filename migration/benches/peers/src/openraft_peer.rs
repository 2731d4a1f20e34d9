//! openraft 0.9 in three processes, with a log that it syncs.

mod network;
mod store;

use std::collections::BTreeSet;
use std::error::Error;
use std::io::{self, Cursor, Read as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::{Config, EmptyNode, Raft, SnapshotPolicy};
use serde_bytes::ByteBuf;

use self::network::Network;
use self::store::{Counter, Log};
use crate::client::{STUCK, Sample, payload};
use crate::mesh::{NODES, Processes};
use crate::tasks::{Caller, runtime, tasks};
use crate::wal::Wal;
use crate::{Library, Load};

openraft::declare_raft_types!(Types: D = ByteBuf, R = u64, NodeId = u64, Node = EmptyNode);

async fn start(id: u64, dir: &Path) -> Result<(Raft<Types>, Arc<AtomicU64>), Box<dyn Error>> {
    let config = Config {
        snapshot_policy: SnapshotPolicy::Never,
        // The first node stays the leader. The interval is also the timeout of its calls, which a long queue must not exceed.
        enable_elect: false,
        heartbeat_interval: 1000,
        election_timeout_min: 2000,
        election_timeout_max: 4000,
        ..Config::default()
    };
    let listener = network::listen(id).await?;
    let (log, counter) = (Log::new(Wal::create(&dir.join(format!("openraft-{id}")))?), Counter::default());
    let count = Arc::clone(&counter.count);
    let network = if id == 1 { Network::connect(2..=NODES).await? } else { Network::default() };
    let raft = Raft::new(id, Arc::new(config.validate()?), network, log, counter).await?;
    tokio::spawn(network::serve(listener, raft.clone()));
    Ok((raft, count))
}

/// A task that writes, or reads at the leader.
struct Client {
    leader: Raft<Types>,
    count: Arc<AtomicU64>,
    size: usize,
    reads: bool,
}

impl Caller for Client {
    async fn call(&mut self, number: u64) -> Result<u64, String> {
        if self.reads {
            self.leader.ensure_linearizable().await.map_err(|error| error.to_string())?;
            return Ok(self.count.load(Ordering::Acquire));
        }
        let written = self.leader.client_write(payload(number, self.size).into()).await;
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
