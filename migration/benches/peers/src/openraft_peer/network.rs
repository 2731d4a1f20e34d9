//! The calls of openraft over TCP. All calls to a node share one connection, and those that wait together
//! share a system call.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use openraft::EmptyNode;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{LogIdOf, SnapshotOf, VoteOf};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader, BufWriter};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};

use super::{Raft, Types};
use crate::client::STUCK;
use crate::mesh::address;

const PORT: u16 = 23_400;

/// The most calls that a node handles concurrently.
const WINDOW: usize = 256;

type Failure = RPCError<Types>;
type Halves = (BufReader<OwnedReadHalf>, BufWriter<OwnedWriteHalf>);

#[derive(Serialize, Deserialize)]
enum Call {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
}

/// An `AppendError`, which has no encoding of its own.
#[derive(Serialize, Deserialize)]
enum Refusal {
    Conflict(LogIdOf<Types>),
    HigherVote(VoteOf<Types>),
}

/// The connections of the leader.
#[derive(Default)]
pub struct Network(BTreeMap<u64, Way>);

/// The connection to one node. It takes calls with the channels for their answers.
#[derive(Clone)]
pub struct Way(mpsc::UnboundedSender<(Vec<u8>, oneshot::Sender<Vec<u8>>)>);

fn halves(stream: TcpStream) -> io::Result<Halves> {
    stream.set_nodelay(true)?;
    let (from, to) = stream.into_split();
    Ok((BufReader::with_capacity(64 << 10, from), BufWriter::with_capacity(64 << 10, to)))
}

async fn read(from: &mut BufReader<OwnedReadHalf>) -> io::Result<Vec<u8>> {
    let mut message = vec![0; from.read_u32_le().await? as usize];
    from.read_exact(&mut message).await.map(|_| message)
}

async fn write(to: &mut BufWriter<OwnedWriteHalf>, message: &[u8], is_last: bool) -> io::Result<()> {
    to.write_u32_le(message.len() as u32).await?;
    to.write_all(message).await?;
    if is_last { to.flush().await } else { Ok(()) }
}

pub async fn listen(id: u64) -> io::Result<TcpListener> {
    TcpListener::bind((address(id), PORT)).await
}

async fn answer(raft: &Raft, call: Vec<u8>) -> io::Result<Vec<u8>> {
    let answer = match postcard::from_bytes(&call).map_err(io::Error::other)? {
        Call::Append(call) => {
            let result = raft.append_entries(call).await.map_err(io::Error::other)?;
            postcard::to_vec(&result.map_err(|error| match error {
                AppendError::Conflict { log_id, .. } => Refusal::Conflict(log_id),
                AppendError::HigherVote(vote) => Refusal::HigherVote(vote),
            }))
        }
        Call::Vote(call) => postcard::to_vec(&raft.vote(call).await.map_err(io::Error::other)?),
    };
    answer.map_err(io::Error::other)
}

/// Answers the calls of the leader, in order.
pub async fn serve(listener: TcpListener, raft: Raft) -> io::Result<()> {
    let (from, mut to) = halves(listener.accept().await?.0)?;
    let calls = stream::unfold(from, async |mut from| Some((read(&mut from).await.ok()?, from)));
    let answers = calls.map(|call| answer(&raft, call));
    let mut answers = std::pin::pin!(answers.buffered(WINDOW).ready_chunks(WINDOW));
    while let Some(ready) = answers.next().await {
        for answer in ready {
            write(&mut to, &answer?, false).await?;
        }
        to.flush().await?;
    }
    Ok(())
}

impl Network {
    /// Waits until these nodes listen.
    pub async fn connect(ids: impl Iterator<Item = u64>) -> io::Result<Network> {
        let (mut ways, begun) = (BTreeMap::new(), Instant::now());
        for id in ids {
            let stream = loop {
                match TcpStream::connect((address(id), PORT)).await {
                    Err(_) if begun.elapsed() < STUCK => tokio::time::sleep(Duration::from_millis(5)).await,
                    result => break result?,
                }
            };
            ways.insert(id, Way::over(halves(stream)?));
        }
        Ok(Network(ways))
    }
}

impl Way {
    /// Spawns a task that writes the calls, and one that pairs each answer with the oldest waiting caller. An
    /// error ends these tasks, and fails their calls.
    fn over((mut from, mut to): Halves) -> Way {
        let (way, mut calls) = mpsc::unbounded_channel::<(Vec<u8>, oneshot::Sender<Vec<u8>>)>();
        let (sent, mut callers) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Some((call, caller)) = calls.recv().await
                && sent.send(caller).is_ok()
                && write(&mut to, &call, calls.is_empty()).await.is_ok()
            {}
        });
        tokio::spawn(async move {
            while let Ok(answer) = read(&mut from).await
                && let Some(caller) = callers.recv().await
            {
                // The call may have timed out.
                let _ = caller.send(answer);
            }
        });
        Way(way)
    }

    async fn append(&self, call: AppendEntriesRequest<Types>) -> Result<AppendResult<Types>, Failure> {
        Ok(self.call::<Result<_, Refusal>>(Call::Append(call)).await?.map_err(|refusal| match refusal {
            Refusal::Conflict(log_id) => AppendError::Conflict { log_id, hint: None },
            Refusal::HigherVote(vote) => AppendError::HigherVote(vote),
        }))
    }

    async fn call<T: DeserializeOwned>(&self, call: Call) -> Result<T, Unreachable<Types>> {
        let (caller, answer) = oneshot::channel();
        let call = postcard::to_vec(&call).map_err(|error| Unreachable::new(&error))?;
        self.0.send((call, caller)).map_err(|error| Unreachable::new(&error))?;
        let answer = answer.await.map_err(|error| Unreachable::new(&error))?;
        postcard::from_bytes(&answer).map_err(|error| Unreachable::new(&error))
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Way;

    async fn new_client(&mut self, to: u64, _node: &EmptyNode) -> Way {
        self.0[&to].clone()
    }
}

/// It keeps the default of one append at a time. With more in flight the appends are shorter, which is slower
/// on loopback.
impl RaftNetworkV2<Types> for Way {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        call: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, Failure> {
        self.append(call).await
    }

    async fn vote(&mut self, call: VoteRequest<Types>, _: RPCOption) -> Result<VoteResponse<Types>, Failure> {
        Ok(self.call(Call::Vote(call)).await?)
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, ()>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        unreachable!("snapshots are off")
    }
}
