//! The example http-store and etcd under one load generator: connections of HTTP/1.1 that each write a key of
//! their own at the leader.

use std::error::Error;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::client::{STUCK, Sample};
use crate::mesh::{NODES, Processes, address};
use crate::tasks::{Caller, runtime, tasks};
use crate::{Args, Load, etcd};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Server {
    Store,
    /// Through its gateway for JSON.
    Etcd,
}

/// A connection that repeats one request.
struct Client {
    server: SocketAddrV4,
    request: String,
    connection: Option<BufReader<TcpStream>>,
}

impl Client {
    fn new(server: SocketAddrV4, first_line: &str, body: &str) -> Client {
        let request = format!(
            "{first_line} HTTP/1.1\r\nHost: {server}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        Client { server, request, connection: None }
    }

    /// Returns the body of an answer with the status 200.
    async fn ask(&mut self) -> io::Result<String> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => BufReader::new(TcpStream::connect(self.server).await?),
        };
        connection.write_all(self.request.as_bytes()).await?;
        let mut head = String::new();
        // An empty line ends the headers.
        while connection.read_line(&mut head).await? > 2 {}
        head.make_ascii_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let length =
            length.filter(|_| head.starts_with("http/1.1 200")).ok_or_else(|| io::Error::other(head))?;
        let mut body = vec![0; length];
        connection.read_exact(&mut body).await?;
        self.connection = Some(connection);
        String::from_utf8(body).map_err(io::Error::other)
    }
}

impl Caller for Client {
    async fn call(&mut self, number: u64) -> Result<u64, String> {
        self.ask().await.map(|_| number).map_err(|error| error.to_string())
    }
}

/// Starts the example, and returns the address of its leader. Its ports are fixed.
async fn start_store(program: &Path, dir: &Path) -> Result<(Processes, SocketAddrV4), Box<dyn Error>> {
    let program = program
        .canonicalize()
        .map_err(|error| format!("{}: {error}; see --http-store", program.display()))?;
    let (mut nodes, begun) = (Processes::default(), Instant::now());
    for id in 1..=NODES {
        nodes
            .0
            .push(Command::new(&program).arg(id.to_string()).current_dir(dir).stderr(Stdio::null()).spawn()?);
    }
    for port in (8001..=8003).cycle().take_while(|_| begun.elapsed() < STUCK) {
        tokio::time::sleep(Duration::from_millis(100)).await;
        // Another program may have the port, and must get no load.
        if nodes.0.iter_mut().any(|node| !matches!(node.try_wait(), Ok(None))) {
            return Err("a member of http-store has ended: are its ports in use?".into());
        }
        let server = SocketAddrV4::new(Ipv4Addr::LOCALHOST, port);
        if Client::new(server, "GET /status", "")
            .ask()
            .await
            .is_ok_and(|status| status.contains(r#""leads":true"#))
        {
            return Ok((nodes, server));
        }
    }
    Err("http-store has no leader".into())
}

pub fn measure(server: Server, load: Load, args: &Args, dir: &Path) -> Result<Sample, Box<dyn Error>> {
    let runtime = runtime(1)?;
    let (_nodes, leader) = match server {
        Server::Store => runtime.block_on(start_store(&args.http_store, dir))?,
        Server::Etcd => etcd::start(&args.etcd, dir)
            .map(|(nodes, id)| (nodes, SocketAddrV4::new(address(id), etcd::CLIENTS)))?,
    };
    // etcd takes base64. Any eight digits are a valid key, and "dnZ2" encodes "vvv".
    let client = |task| match server {
        Server::Store => Client::new(leader, &format!("PUT /keys/{task:06}"), &"v".repeat(load.size)),
        Server::Etcd => {
            let body = format!(r#"{{"key":"{task:08}","value":"{}"}}"#, "dnZ2".repeat(load.size.div_ceil(3)));
            Client::new(leader, "POST /v3/kv/put", &body)
        }
    };
    Ok(runtime.block_on(tasks(load, client))?)
}
