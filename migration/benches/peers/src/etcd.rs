//! Three etcd processes with their defaults: their writes over gRPC, and their fail-over as a client of a
//! follower sees it.

use std::error::Error;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use crate::Load;
use crate::client::{Sample, payload};
use crate::mesh::{NODES, Processes, address};
use crate::pauses::{Failure, LONGEST, SETTLE};
use crate::tasks::{Caller, runtime, tasks};

pub const CLIENTS: u16 = 23_300;
const PEERS: u16 = 23_301;
/// etcd loses a write that it has forwarded to a failed leader, and says so only after seconds. So the client
/// tries anew this often.
const ATTEMPT: Duration = Duration::from_millis(20);
/// How many clients share a connection. The benchmark in the manual of etcd has this ratio.
const CLIENTS_PER_CONNECTION: usize = 10;

fn post(id: u64, path: &str, body: &str, timeout: Duration) -> io::Result<String> {
    let mut stream = TcpStream::connect((address(id), CLIENTS))?;
    stream.set_read_timeout(Some(timeout))?;
    let request = format!("POST /v3/{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    if answer.split(' ').nth(1) == Some("200") { Ok(answer) } else { Err(io::Error::other(answer)) }
}

/// Writes at a member until it answers.
fn write(id: u64) -> io::Result<()> {
    let begun = Instant::now();
    loop {
        match post(id, "kv/put", r#"{"key":"a2V5","value":"dmFsdWU="}"#, ATTEMPT) {
            Err(_) if begun.elapsed() < LONGEST => sleep(Duration::from_millis(1)),
            result => return result.map(drop),
        }
    }
}

fn leads(id: u64) -> bool {
    let status = post(id, "maintenance/status", "{}", LONGEST).unwrap_or_default();
    let field = |name: &str| status.split_once(&format!("\"{name}\":\""))?.1.split('"').next();
    field("leader").is_some_and(|leader| field("member_id") == Some(leader))
}

/// Returns the members when they work, and the one that leads.
pub fn start(program: &Path, dir: &Path) -> Result<(Processes, u64), Box<dyn Error>> {
    let url = |id, port| format!("http://{}:{port}", address(id));
    let members: Vec<_> = (1..=NODES).map(|id| format!("{id}={}", url(id, PEERS))).collect();
    let mut nodes = Processes::default();
    for id in 1..=NODES {
        let (clients, peers, mut command) = (url(id, CLIENTS), url(id, PEERS), Command::new(program));
        command.args(["--name", &id.to_string(), "--initial-cluster", &members.join(",")]);
        command.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
        command.args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers]);
        command.arg("--data-dir").arg(dir.join(id.to_string())).stdout(Stdio::null()).stderr(Stdio::null());
        nodes.0.push(command.spawn().map_err(|error| format!("{}: {error}; see --etcd", program.display()))?);
    }
    (1..=NODES).try_for_each(write)?;
    Ok((nodes, (1..=NODES).find(|id| leads(*id)).ok_or("etcd has no leader")?))
}

/// The time from the failure of the leader until a write is answered.
pub fn measure_pause(program: &Path, failure: Failure, dir: &Path) -> Result<Duration, Box<dyn Error>> {
    let (nodes, leader) = start(program, dir)?;
    sleep(SETTLE);
    let follower = leader % NODES + 1;
    write(follower)?;
    let begun = Instant::now();
    failure.strike(&nodes.0[leader as usize - 1])?;
    sleep(Duration::from_millis(1));
    write(follower)?;
    Ok(begun.elapsed())
}

/// The two fields of etcd's `PutRequest` that a write needs. A client crate with all messages would need
/// `protoc` to build.
#[derive(prost::Message)]
struct Put {
    #[prost(bytes, tag = 1)]
    key: Vec<u8>,
    #[prost(bytes, tag = 2)]
    value: Vec<u8>,
}

/// A task that writes a key of its own.
struct Client {
    leader: Grpc<Channel>,
    key: [u8; 8],
    size: usize,
}

impl Caller for Client {
    async fn call(&mut self, number: u64) -> Result<u64, String> {
        let put = tonic::Request::new(Put { key: self.key.to_vec(), value: payload(number, self.size) });
        let method = "/etcdserverpb.KV/Put".try_into().expect("a valid path");
        self.leader.ready().await.map_err(|error| error.to_string())?;
        let answer = self.leader.unary(put, method, ProstCodec::<Put, ()>::default()).await;
        answer.map(|_| number).map_err(|status| status.to_string())
    }
}

/// Measures writes at the leader.
pub fn measure_writes(program: &Path, load: Load, dir: &Path) -> Result<Sample, Box<dyn Error>> {
    let (_nodes, leader) = start(program, dir)?;
    let endpoint = Endpoint::from_shared(format!("http://{}:{CLIENTS}", address(leader)))?;
    runtime(1)?.block_on(async {
        let mut connections = Vec::new();
        for _ in 0..load.inflight.div_ceil(CLIENTS_PER_CONNECTION) {
            connections.push(Grpc::new(endpoint.connect().await?));
        }
        let client = |task: usize| Client {
            leader: connections[task / CLIENTS_PER_CONNECTION].clone(),
            key: (task as u64).to_be_bytes(),
            size: load.size,
        };
        Ok(tasks(load, client).await?)
    })
}
