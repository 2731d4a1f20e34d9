//! openraft 0.9 over its in-memory store: three nodes as tasks that call each other. Nothing is durable.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::error::{InstallSnapshotError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::storage::Adaptor;
use openraft::{Config, Raft, RaftStorage as _};
use openraft_memstore::{ClientRequest, MemNodeId, MemStore, TypeConfig};

use crate::Load;
use crate::client::Sample;
use crate::tasks::{Caller, runtime, tasks};

type Node = Raft<TypeConfig>;

/// The nodes by id.
#[derive(Clone, Default)]
struct Router(Arc<Mutex<BTreeMap<MemNodeId, Node>>>);

/// A client connection to one node.
struct Way {
    router: Router,
    to: MemNodeId,
}

type Failure<E = openraft::error::Infallible> = RPCError<MemNodeId, (), RaftError<MemNodeId, E>>;

impl Way {
    fn node(&self) -> Result<Node, Unreachable> {
        let node = self.router.0.lock().expect("no task panics").get(&self.to).cloned();
        node.ok_or_else(|| Unreachable::new(&std::io::Error::other("not started")))
    }
}

impl RaftNetworkFactory<TypeConfig> for Router {
    type Network = Way;

    async fn new_client(&mut self, to: MemNodeId, _node: &()) -> Way {
        Way { router: self.clone(), to }
    }
}

impl RaftNetwork<TypeConfig> for Way {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<MemNodeId>, Failure> {
        let answer = self.node()?.append_entries(rpc).await;
        answer.map_err(|error| RPCError::RemoteError(RemoteError::new(self.to, error)))
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<InstallSnapshotResponse<MemNodeId>, Failure<InstallSnapshotError>> {
        let answer = self.node()?.install_snapshot(rpc).await;
        answer.map_err(|error| RPCError::RemoteError(RemoteError::new(self.to, error)))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<MemNodeId>,
        _option: RPCOption,
    ) -> Result<VoteResponse<MemNodeId>, Failure> {
        let answer = self.node()?.vote(rpc).await;
        answer.map_err(|error| RPCError::RemoteError(RemoteError::new(self.to, error)))
    }
}

/// A task that writes, or reads at the leader.
struct Client {
    leader: Node,
    store: Arc<MemStore>,
    name: String,
    size: usize,
    reads: bool,
}

impl Caller for Client {
    async fn call(&mut self, number: u64) -> Result<u64, String> {
        if self.reads {
            self.leader.ensure_linearizable().await.map_err(|error| error.to_string())?;
            let (applied, _) = self.store.last_applied_state().await.map_err(|error| error.to_string())?;
            return Ok(applied.map_or(0, |applied| applied.index));
        }
        let (client, status) = (self.name.clone(), "x".repeat(self.size));
        let request = ClientRequest { client, serial: number + 1, status };
        let written = self.leader.client_write(request).await.map_err(|error| error.to_string())?;
        Ok(written.log_id.index)
    }
}

/// Measures writes, or linearizable reads.
pub fn measure(load: Load, reads: bool) -> Result<Sample, String> {
    runtime(2)?.block_on(run(load, reads))
}

async fn run(load: Load, reads: bool) -> Result<Sample, String> {
    let router = Router::default();
    let config = Config { snapshot_policy: openraft::SnapshotPolicy::Never, ..Config::default() };
    let config = Arc::new(config.validate().map_err(|error| error.to_string())?);
    let stores = [(); 3].map(|()| Arc::new(MemStore::new()));
    for (id, store) in (0..).zip(&stores) {
        let (log, machine) = Adaptor::new(Arc::clone(store));
        let node = Raft::new(id, Arc::clone(&config), router.clone(), log, machine);
        let node = node.await.map_err(|error| error.to_string())?;
        router.0.lock().expect("no task panics").insert(id, node);
    }
    let nodes: Vec<Node> = router.0.lock().expect("no task panics").values().cloned().collect();
    let leader = &nodes[0];
    let members = BTreeMap::from([(0, ()), (1, ()), (2, ())]);
    leader.initialize(members).await.map_err(|error| error.to_string())?;
    let patience = Some(Duration::from_secs(10));
    let leads = leader.wait(patience).current_leader(0, "the first node leads").await;
    leads.map_err(|error| error.to_string())?;

    let client = |task: usize| Client {
        leader: leader.clone(),
        store: Arc::clone(&stores[0]),
        name: task.to_string(),
        size: load.size,
        reads,
    };
    let sample = tasks(load, client).await?;
    for node in nodes {
        node.shutdown().await.map_err(|error| error.to_string())?;
    }
    Ok(sample)
}
