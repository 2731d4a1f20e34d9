//! The learn port with TLS.

use super::*;
use crate::tls::Tls;
use crate::tls::fixture::{Authority, OTHER_SECRET, SECRET, pinned, with_secrets};

/// A source that is served with TLS.
struct Protected(Source, Tls);

impl LearnSource for Protected {
    fn status(&self, query: &Header, from: SocketAddr) -> Option<Bytes> {
        self.0.status(query, from)
    }

    fn votes(&self, decree: Decree) -> Vec<Segment> {
        self.0.votes(decree)
    }

    fn checkpoint(&self, decree: Decree) -> Option<Segment> {
        self.0.checkpoint(decree)
    }

    fn tls(&self) -> Tls {
        self.1.clone()
    }
}

/// A status and a large checkpoint arrive whole. The end of the stream is that of the
/// socket [WIRE-44] [TLS-25] [TLS-26] [TLS-27].
#[test]
fn answers_arrive_encrypted() {
    let authority = Authority::new("root");
    let (a, b) = (authority.issue("a"), authority.issue("b"));
    let ((client, _kept), (server, _also)) = (pinned(&a, &b), pinned(&b, &a));
    let content: Vec<u8> = (0..3_000_001_u32).map(|at| at.to_le_bytes()[1]).collect();
    let source = Source { checkpoint: Some((5, content.clone())), ..Source::default() };
    let source = Arc::new(Protected(source, server));
    let server = LearnServer::start(settings(70), source, &AtomicBool::new(false)).unwrap();
    let address = server.local_address();
    let (response, _) = status_with(address, &Message::StatusQuery(header(1)), timeouts(), &client).unwrap();
    assert_eq!(response.log.checkpointed_decree, Decree(5));
    let request = Message::FetchCheckpoint(header(5));
    let mut stream = open_with(address, &request, timeouts(), &LearnCanceller::default(), &client).unwrap();
    let mut arrived = Vec::new();
    stream.read_to_end(&mut arrived).unwrap();
    assert!(arrived == content, "{} bytes arrived", arrived.len());

    // Without TLS, or with a certificate that the server does not know.
    let query = Message::StatusQuery(header(1));
    status_with(address, &query, timeouts(), &Tls::plain()).unwrap_err();
    let stranger = authority.issue("c");
    let (stranger, _place) = pinned(&stranger, &b);
    status_with(address, &query, timeouts(), &stranger).unwrap_err();
    status_with(address, &query, timeouts(), &client).unwrap();
}

/// A server with a secret, and a checkpoint of decree 5 with `size` bytes.
fn serve_with(tls: Tls, last: u8, size: usize) -> LearnServer {
    let source = Source { checkpoint: Some((5, vec![0xAB; size])), ..Source::default() };
    LearnServer::start(settings(last), Arc::new(Protected(source, tls)), &AtomicBool::new(false)).unwrap()
}

fn open_checkpoint(server: &LearnServer, tls: &Tls) -> Result<LearnStream, LearnError> {
    let request = Message::FetchCheckpoint(header(5));
    open_with(server.local_address(), &request, timeouts(), &LearnCanceller::default(), tls)
}

/// [TLS-38]
#[test]
fn a_wrong_secret_gets_no_data_but_the_cause() {
    let ((right, _a), (wrong, _b)) = (with_secrets(SECRET), with_secrets(OTHER_SECRET));
    let (presents_wrong, _c) = with_secrets(format!("{OTHER_SECRET}\n{SECRET}"));
    let server = serve_with(right.clone(), 75, 1000);
    let received = |tls: &Tls| {
        let mut bytes = Vec::new();
        drop(open_checkpoint(&server, tls).map(|mut stream| stream.read_to_end(&mut bytes)));
        bytes.iter().filter(|byte| **byte == 0xAB).count()
    };
    assert_eq!(received(&right), 1000);
    let query = Message::StatusQuery(header(1));
    for (tls, cause) in
        [(wrong, "another secret"), (presents_wrong, "refused the secret"), (Tls::plain(), "--secret-file")]
    {
        assert_eq!(received(&tls), 0, "{cause}");
        let way = crate::admin::Way::Port(server.local_address(), &tls);
        let of_tool = crate::admin::ask(way, &crate::wire::admin::Request::Describe, TEST_TIMEOUT);
        let of_member = status_with(server.local_address(), &query, timeouts(), &tls);
        for error in [of_tool.err().unwrap().to_string(), of_member.unwrap_err().to_string()] {
            assert!(error.contains(cause), "{error}");
        }
    }
    let (plain, _) = serve(settings(75), Source::default());
    let error = status_with(plain.local_address(), &query, timeouts(), &right).unwrap_err().to_string();
    assert!(error.contains("may have no secret_file"), "{error}");
}

/// [TLS-40]
#[test]
fn a_removed_secret_ends_a_transfer() {
    // More than the buffers of both sockets hold.
    const SIZE: usize = 48 << 20;
    let (client, _kept) = with_secrets(SECRET);
    let (tls, place) = with_secrets(SECRET);
    let server = serve_with(tls.clone(), 76, SIZE);
    let mut stream = open_checkpoint(&server, &client).unwrap();
    stream.read_exact(&mut [0]).unwrap();
    place.write("secret", OTHER_SECRET);
    tls.refresh(rustls::pki_types::UnixTime::now());
    let rest = io::copy(&mut stream, &mut io::sink()).unwrap();
    assert!(rest < SIZE as u64 - 1, "{rest} bytes arrived");
}

/// A silent peer of either side costs its own time and nobody else's [TLS-28] [TLS-30] [HARD-716].
#[test]
fn a_silent_peer_ends_at_its_timeout() {
    let authority = Authority::new("root");
    let (a, b) = (authority.issue("a"), authority.issue("b"));
    let ((client, _kept), (server, _also)) = (pinned(&a, &b), pinned(&b, &a));
    let short = Duration::from_millis(300);
    // Long enough for a handshake in an emulator.
    let settings = LearnSettings { receive_timeout: Duration::from_secs(3), ..settings(71) };
    let source = Arc::new(Protected(Source::default(), server));
    let server = LearnServer::start(settings, source, &AtomicBool::new(false)).unwrap();
    let mut silent = TcpStream::connect(server.local_address()).unwrap();
    silent.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let query = Message::StatusQuery(header(1));
    status_with(server.local_address(), &query, timeouts(), &client).unwrap();
    assert_eq!(silent.read(&mut [0; 8]).unwrap_or(0), 0, "closed by the server");

    let mute = TcpListener::bind((Ipv4Addr::new(127, 0, 1, 72), 0)).unwrap();
    let address = mute.local_addr().unwrap();
    let timeouts = LearnTimeouts { receive: short, ..timeouts() };
    let error = status_with(address, &query, timeouts, &client).unwrap_err();
    assert!(error.to_string().contains("in time"), "{error}");
}

/// The port follows the settings of the moment, for every connection anew [TLS-5] [TLS-15] [HARD-702].
#[test]
fn the_port_follows_the_settings() {
    let authority = Authority::new("root");
    let (a, b) = (authority.issue("a"), authority.issue("b"));
    let ((client, _kept), (protected, _also)) = (pinned(&a, &b), pinned(&b, &a));
    let thumbprints = [b.thumbprint(), a.thumbprint()];
    protected.set_thumbprints(None, None, false, false).unwrap();
    let source = Arc::new(Protected(Source::default(), protected.clone()));
    let server = LearnServer::start(settings(73), source, &AtomicBool::new(false)).unwrap();
    let ask = |tls: &Tls| {
        let query = Message::StatusQuery(header(1));
        status_with(server.local_address(), &query, timeouts(), tls).is_ok()
    };
    assert!(ask(&Tls::plain()) && !ask(&client));
    protected.set_thumbprints(Some(&thumbprints[0]), Some(&thumbprints[1]), false, false).unwrap();
    assert!(ask(&client) && !ask(&Tls::plain()));
    // The client was accepted a moment ago; nothing of that is remembered.
    protected.set_thumbprints(Some(&thumbprints[0]), None, false, false).unwrap();
    assert!(!ask(&client));
    protected.set_thumbprints(None, None, false, false).unwrap();
    assert!(ask(&Tls::plain()));
}

#[test]
fn a_certificate_passes_on_the_move_of_its_own_member_only() {
    use crate::admin::{Caller, Way, ask};
    use crate::types::Node;
    use crate::wire::admin::{Answer, Request};

    struct Obliging(Tls);
    impl LearnSource for Obliging {
        fn status(&self, _: &Header, _: SocketAddr) -> Option<Bytes> {
            None
        }

        fn tls(&self) -> Tls {
            self.0.clone()
        }

        fn administer(&self, _: &Request, _: Caller, into: &mut dyn std::io::Write) -> std::io::Result<()> {
            into.write_all(&Answer::Done.encode().unwrap())
        }
    }

    let holder = Authority::new("root").issue_with("holder", |parameters| {
        parameters.subject_alt_names.push(rcgen::SanType::URI("rsl:member:1".try_into().unwrap()));
    });
    let (tls, _kept) = pinned(&holder, &holder);
    tls.set_member_names(true);
    let server =
        LearnServer::start(settings(74), Arc::new(Obliging(tls.clone())), &AtomicBool::new(false)).unwrap();
    let is_answered = |number| {
        let id = MemberId::from_number(number);
        let moved = Node {
            id,
            ip: Ipv4Addr::new(127, 0, 1, 74),
            rsl_port: 1,
            learn_port: 0,
            app_port: 0,
            host_name: Bytes::new(),
        };
        let request = Request::OwnMove { sender: id, moved };
        ask(Way::Port(server.local_address(), &tls), &request, Duration::from_secs(60)).is_ok()
    };
    assert_eq!([1, 2].map(is_answered), [true, false]);
}
