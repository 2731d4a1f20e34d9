//! A network that can be partitioned: a proxy in front of each member.
//!
//! The set knows a member by the address of its proxy. The member itself has the same ports at another
//! loopback address.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;

/// The last byte of a member's addresses is its id plus these.
const PROXY: u8 = 100;
const OWN: u8 = 200;

/// What a partition does to the connections that cross it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// They break.
    Close,
    /// They fall silent. Their bytes arrive when the partition ends, also if the sender has given up.
    Hold,
}

/// The member that is cut off from all others.
type Partition = Option<(u8, Cut)>;

/// An address that only this process uses.
fn address(last: u8) -> Ipv4Addr {
    let [_, _, high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, high, low, last)
}

pub(crate) fn proxy_address(id: u8) -> Ipv4Addr {
    address(PROXY + id)
}

pub(crate) fn own_address(id: u8) -> Ipv4Addr {
    address(OWN + id)
}

/// The proxies of a set. They end with the runtime.
pub(crate) struct Network(watch::Sender<Partition>);

impl Network {
    /// All members have this packet port, and the next one as their learn port.
    pub(crate) async fn start(ids: &[u8], port: u16) -> Network {
        let network = Network(watch::Sender::new(None));
        for (id, port) in ids.iter().flat_map(|id| [(*id, port), (*id, port + 1)]) {
            let listener = TcpListener::bind((proxy_address(id), port)).await.unwrap();
            let partition = network.0.subscribe();
            tokio::spawn(async move {
                loop {
                    let (stream, from) = listener.accept().await.unwrap();
                    // An error closes the connection, which is all that its ends can learn.
                    tokio::spawn(forward(stream, from.ip(), (id, port), partition.clone()));
                }
            });
        }
        network
    }

    pub(crate) fn isolate(&self, id: u8, cut: Cut) {
        self.0.send_replace(Some((id, cut)));
    }

    pub(crate) fn heal(&self) {
        self.0.send_replace(None);
    }
}

async fn forward(
    mut near: TcpStream,
    from: IpAddr,
    (to, port): (u8, u16),
    mut partition: watch::Receiver<Partition>,
) -> io::Result<()> {
    // A connection to the learn port is not bound to the address of its member.
    let from = (1..=u8::MAX - OWN).find(|id| own_address(*id) == from);
    let cut = move |partition: &Partition| {
        partition.filter(|(id, _)| *id == to || Some(*id) == from).map(|(_, cut)| cut)
    };
    let open = partition.clone();
    let carry = async {
        let socket = TcpSocket::new_v4()?;
        if let Some(from) = from {
            // A member accepts packets only from the address that the set knows.
            socket.bind(SocketAddr::from((proxy_address(from), 0)))?;
        }
        let mut far = socket.connect((own_address(to), port).into()).await?;
        near.set_nodelay(true)?;
        far.set_nodelay(true)?;
        let ((from_near, to_near), (from_far, to_far)) = (near.split(), far.split());
        tokio::try_join!(copy(from_near, to_far, open.clone(), cut), copy(from_far, to_near, open, cut))
            .map(drop)
    };
    tokio::select! {
        biased;
        _ = partition.wait_for(|partition| cut(partition) == Some(Cut::Close)) => Ok(()),
        ended = carry => ended,
    }
}

/// Copies one direction of a connection while it is not cut.
async fn copy(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    mut partition: watch::Receiver<Partition>,
    cut: impl Fn(&Partition) -> Option<Cut>,
) -> io::Result<()> {
    let mut bytes = vec![0; 16 << 10];
    loop {
        let length = from.read(&mut bytes).await?;
        partition.wait_for(|partition| cut(partition).is_none()).await.map_err(io::Error::other)?;
        if length == 0 {
            return to.shutdown().await;
        }
        to.write_all(&bytes[..length]).await?;
    }
}
