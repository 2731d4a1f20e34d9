//! Answers that take a lane.

use super::*;
use crate::lane::Lanes;
use crate::tests::lanes::Sockets;
use crate::tls::Tls;

/// A source that accepts lanes from its members.
struct WithLanes(Source, Option<Arc<dyn Lanes>>);

impl LearnSource for WithLanes {
    fn status(&self, query: &Header, from: SocketAddr) -> Option<Bytes> {
        self.0.status(query, from)
    }

    fn members(&self) -> Vec<(MemberId, IpAddr)> {
        self.0.members()
    }

    fn votes(&self, decree: Decree) -> Vec<Segment> {
        self.0.votes(decree)
    }

    fn checkpoint(&self, decree: Decree) -> Option<Segment> {
        self.0.checkpoint(decree)
    }

    fn lanes(&self) -> Option<Arc<dyn Lanes>> {
        self.1.clone()
    }
}

/// A checkpoint takes the lane if the server accepts it, and arrives whole either way. So does an empty
/// answer.
#[test]
fn copies_take_the_lane() {
    let content: Vec<u8> = (0..1_000_001_u32).map(|at| at.to_le_bytes()[1]).collect();
    for (last, accepts) in [(80, true), (81, false)] {
        let lanes = Arc::new(Sockets::default());
        let sent = lanes.sent.clone();
        let members = vec![(MemberId::from_number(1), Ipv4Addr::LOCALHOST.into())];
        let source = Source { checkpoint: Some((5, content.clone())), members, ..Source::default() };
        let source = Arc::new(WithLanes(source, accepts.then_some(lanes as _)));
        let server = LearnServer::start(settings(last), source, &AtomicBool::new(false)).unwrap();
        for (decree, expected) in [(5, &content[..]), (4, &[])] {
            let request = Message::FetchCheckpoint(header(decree));
            let (canceller, own) = (LearnCanceller::default(), Sockets::default());
            let address = server.local_address();
            let mut stream =
                open_through(address, &request, timeouts(), &canceller, &Tls::plain(), Some(&own)).unwrap();
            let mut arrived = Vec::new();
            stream.read_to_end(&mut arrived).unwrap();
            assert!(arrived == expected, "{} bytes arrived", arrived.len());
        }
        assert_eq!(sent.load(Ordering::Relaxed) > content.len(), accepts);
    }
}
