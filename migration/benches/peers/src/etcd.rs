//! Three etcd processes with their defaults, and their fail-over as a client of a follower sees it.

use std::error::Error;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::mesh::{NODES, Processes, address};
use crate::pauses::{Failure, LONGEST, SETTLE};

pub const CLIENTS: u16 = 23_300;
const PEERS: u16 = 23_301;
/// etcd loses a write that it has forwarded to a failed leader, and says so only after seconds. So the client
/// tries anew this often.
const ATTEMPT: Duration = Duration::from_millis(20);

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
    sleep(SETTLE);
    Ok((nodes, (1..=NODES).find(|id| leads(*id)).ok_or("etcd has no leader")?))
}

/// The time from the failure of the leader until a write is answered.
pub fn measure(program: &Path, failure: Failure, dir: &Path) -> Result<Duration, Box<dyn Error>> {
    let (nodes, leader) = start(program, dir)?;
    let follower = leader % NODES + 1;
    write(follower)?;
    let begun = Instant::now();
    failure.strike(&nodes.0[leader as usize - 1])?;
    sleep(Duration::from_millis(1));
    write(follower)?;
    Ok(begun.elapsed())
}
