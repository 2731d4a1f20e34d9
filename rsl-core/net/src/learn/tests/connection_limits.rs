//! Which requests are served when non-members connect too, and what happens when accepting fails.

use super::*;

/// Silent connections use no thread, so many are allowed [HARD-103].
#[test]
fn silent_connections_keep_nobody_waiting() {
    let settings = LearnSettings { max_connections: 1, receive_timeout: NEVER, ..settings(10) };
    let (server, _) = serve(settings, Source::default());
    let _silent: Vec<TcpStream> =
        (0..200).map(|_| TcpStream::connect(server.local_address()).unwrap()).collect();
    status(server.local_address(), &Message::StatusQuery(header(1)), timeouts()).unwrap();
}

/// Silent connections are closed after the receive timeout [HARD-102].
#[test]
fn silent_connections_are_closed() {
    let receive_timeout = Duration::from_millis(500);
    let (server, _) =
        serve(LearnSettings { max_connections: 1, receive_timeout, ..settings(10) }, Source::default());
    let mut silent: Vec<TcpStream> =
        (0..20).map(|_| TcpStream::connect(server.local_address()).unwrap()).collect();
    let started = Instant::now();
    for stream in &mut silent {
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        // The client sees an end or a reset.
        assert!(!matches!(stream.read(&mut [0]), Ok(1..)));
    }
    while server.connections() > 0 {
        assert!(started.elapsed() < TEST_TIMEOUT);
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// A member is served before non-members that came earlier. If all threads are busy, the transfer of a
/// non-member is ended. A member is recognized by its address or by the id in its request [HARD-103].
#[test]
fn members_are_served_first() {
    let members = vec![(MemberId::from_number(1), [127, 0, 9, 9].into())];
    let big = Source { checkpoint: Some((5, vec![3; 40 << 20])), members, ..Source::default() };
    // Wine does not always wake a blocked send when its socket is shut down. The timeout ends it there.
    let send_timeout = if cfg!(windows) { Duration::from_secs(5) } else { NEVER };
    let settings = LearnSettings { max_connections: 2, send_timeout, ..settings(11) };
    let (server, _) = serve(settings, big);
    let mut non_members = [held(&server, 8), held(&server, 9)];
    let _member = held(&server, 1);
    let _again = held(&server, 1);
    for non_member in &mut non_members {
        // The transfer ended early, whether the client sees an end or a reset.
        let received = io::copy(non_member, &mut io::sink()).unwrap_or(0);
        assert!(received < 39 << 20);
    }
}

/// If accepting fails, the server waits before it tries again [HARD-19] [HARD-365].
#[test]
fn accepting_backs_off() {
    let source = Arc::new(Source::default());
    let mut acceptor =
        acceptor::Acceptor::listen(settings(12), source, None, &AtomicBool::new(false)).unwrap();
    let at = |millis| crate::types::Instant(0) + Duration::from_millis(millis);
    assert_eq!(acceptor.deadline(), Some(at(0)), "somebody may be waiting already");
    acceptor.accept_failed(at(50), io::Error::other("no descriptors"));
    assert_eq!(acceptor.deadline(), Some(at(150)));
}
