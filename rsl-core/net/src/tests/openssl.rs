//! An independent TLS 1.2 implementation at the other end, as legacy replicas have one: `openssl s_client`
//! and `s_server` with RSA and ECDSA certificates, on both ports.

use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use parking_lot::Mutex;
use test_support::until;

use super::*;
use crate::learn::{LearnServer, LearnSettings, LearnSource, LearnTimeouts, Segment, status_with};
use crate::tls::fixture::{Authority, Identity, Place};
use crate::tls::{Thumbprint, Tls};
use crate::wire::StatusResponse;

/// A program that is ended with the test, and what it has printed.
struct Program {
    child: Child,
    printed: Arc<Mutex<Vec<u8>>>,
}

impl Drop for Program {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

impl Program {
    /// Whether exactly these bytes have arrived. Fails at once if others have.
    fn has(&self, expected: &[u8]) -> bool {
        let printed = self.printed.lock();
        assert!(expected.starts_with(&printed), "{} other bytes arrived", printed.len());
        printed.len() == expected.len()
    }

    fn write(&mut self, bytes: &[u8]) {
        let input = self.child.stdin.as_mut().unwrap();
        input.write_all(bytes).and_then(|()| input.flush()).unwrap();
    }
}

/// A set of two: this library, and OpenSSL with its certificate in `place`.
struct Fixture {
    place: Place,
    ours: Tls,
}

impl Fixture {
    /// `key`: what `openssl req -newkey` takes. `slot`: whether the peer is thumbprint A or B.
    fn new(key: &[&str], slot: usize) -> Fixture {
        let place = Place::new();
        let (certificate, private) = (place.0.join("peer.crt"), place.0.join("peer.secret"));
        let made = Command::new("openssl")
            .args(["req", "-x509", "-nodes", "-days", "2", "-subj", "/CN=peer", "-newkey"])
            .args(key)
            .arg("-keyout")
            .arg(&private)
            .arg("-out")
            .arg(&certificate)
            .output()
            .expect("this test needs the program openssl");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let der = Command::new("openssl")
            .args(["x509", "-outform", "DER", "-in"])
            .arg(&certificate)
            .output()
            .unwrap();
        let peer = Thumbprint::sha1(&der.stdout).to_string();
        let own: Identity = Authority::new("root").issue("own");
        place.write("own.pem", own.both());
        let mut thumbprints = [peer.clone(), peer];
        thumbprints[1 - slot] = own.thumbprint();
        let ours = Tls::plain();
        ours.set_source(place.source()).unwrap();
        ours.set_thumbprints(Some(&thumbprints[0]), Some(&thumbprints[1]), false, false).unwrap();
        Fixture { place, ours }
    }

    fn openssl(&self, arguments: &[&str]) -> Program {
        let mut child = Command::new("openssl")
            .args(arguments)
            .args(["-tls1_2", "-quiet", "-cert"])
            .arg(self.place.0.join("peer.crt"))
            .arg("-key")
            .arg(self.place.0.join("peer.secret"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let printed = Arc::new(Mutex::new(Vec::new()));
        let (mut output, kept) = (child.stdout.take().unwrap(), Arc::clone(&printed));
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = output.read(&mut buffer) {
                kept.lock().extend_from_slice(&buffer[..count]);
            }
        });
        Program { child, printed }
    }

    /// A server that demands a certificate, and its address.
    fn server(&self, ip: IpAddr) -> (Program, SocketAddr) {
        let (socket, address) = reserved(ip);
        drop(socket);
        let program =
            self.openssl(&["s_server", "-Verify", "1", "-naccept", "1", "-accept", &address.to_string()]);
        (program, address)
    }
}

const KEYS: [&[&str]; 2] = [&["rsa:2048"], &["ec", "-pkeyopt", "ec_paramgen_curve:P-256"]];

/// [TLS-12] [TLS-13] [TLS-25] [TLS-35] [WIRE-43]
#[test]
fn packets_to_and_from_openssl() {
    for (slot, key) in KEYS.into_iter().enumerate() {
        let fixture = Fixture::new(key, slot);
        let mut host = Host::start(ip(64));
        host.net.set_tls(fixture.ours.clone());

        let (mut server, address) = fixture.server(ip(65));
        host.net.set_peers(1, &[node(2, address)]);
        host.send(Destination::Peer(member(2)), &vote(1, 40_000));
        let expected = packet(&vote(1, 40_000));
        host.until("the vote at the server", |_| server.has(&expected));
        server.write(&packet(&Message::NotAccepted(header(2))));
        assert_eq!(host.decrees(1), [2]);

        let mut client = fixture.openssl(&["s_client", "-connect", &host.address().to_string()]);
        // As much as a pipe holds: the program reads it after the handshake.
        client.write(&packets(&[vote(3, 50_000), query(4)]));
        assert_eq!(host.decrees(3), [2, 3, 4]);
        let connection = host.messages[1].0.connection;
        host.send(Destination::Connection(connection), &vote(5, 70_000));
        let expected = packet(&vote(5, 70_000));
        host.until("the vote at the client", |_| client.has(&expected));
    }
}

/// Answers every status query alike.
struct Source(Tls);

fn answer() -> Message {
    Message::StatusResponse(StatusResponse {
        header: header(7),
        query: header(1).position(),
        last_received_ago: 1,
        log: crate::wire::LogRange::default(),
        max_ballot: Ballot::default(),
        state: 2,
    })
}

impl LearnSource for Source {
    fn status(&self, _: &Header, _: SocketAddr) -> Option<Bytes> {
        Some(answer().encode().unwrap())
    }

    fn votes(&self, _: Decree) -> Vec<Segment> {
        Vec::new()
    }

    fn checkpoint(&self, _: Decree) -> Option<Segment> {
        None
    }

    fn tls(&self) -> Tls {
        self.0.clone()
    }
}

/// [TLS-12] [TLS-13] [TLS-27] [TLS-35] [WIRE-44]
#[test]
fn the_learn_port_speaks_with_openssl() {
    for (slot, key) in KEYS.into_iter().enumerate() {
        let fixture = Fixture::new(key, slot);
        let settings = LearnSettings::new(SocketAddr::new(ip(66), 0));
        let source = Arc::new(Source(fixture.ours.clone()));
        let server = LearnServer::start(settings, source, &AtomicBool::new(false)).unwrap();
        let mut client = fixture.openssl(&["s_client", "-connect", &server.local_address().to_string()]);
        client.write(&query(1).encode().unwrap());
        let expected = answer().encode().unwrap();
        until(|| client.has(&expected));

        let (mut server, address) = fixture.server(ip(67));
        server.write(&expected);
        let timeouts = LearnTimeouts { connect: TEST_TIMEOUT, send: TEST_TIMEOUT, receive: TEST_TIMEOUT };
        let end = std::time::Instant::now() + TEST_TIMEOUT;
        let (response, _) = loop {
            // The program needs a moment until it listens.
            match status_with(address, &query(1), timeouts, &fixture.ours) {
                Ok(answer) => break answer,
                Err(error) => assert!(std::time::Instant::now() < end, "{error}"),
            }
            std::thread::sleep(Duration::from_millis(20));
        };
        assert_eq!(response.header.decree, Decree(7));
        until(|| server.has(&query(1).encode().unwrap()));
    }
}
