//! A primary whose application has no snapshots, as the source of a state on disk.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use test_support::until;

use super::super::testing::TestDirectory;
use super::lifecycle::replicate;
use crate::net::admin::{Way, open_copy};
use crate::net::learn::LearnTimeouts;
use crate::net::tls::Tls;
use crate::node::files::Watch;
use crate::replica::{Execution, Replica, StateMachine, StateReader};
use crate::settings::Setup;
use crate::storage::StoredPosition;
use crate::types::{Decree, MemberSet, ProtocolVersion};
use crate::wire::admin::{Answer, Request};

/// Its state is the last decree that it has executed.
#[derive(Default)]
struct Store(AtomicU64);

impl StateMachine for Store {
    fn load_state(&self, _: Option<&mut dyn StateReader>) -> bool {
        true
    }

    fn execute(&self, _: &[u8], execution: &mut Execution) {
        self.0.store(execution.decree().0, Ordering::SeqCst);
    }

    fn stored_position(&self) -> io::Result<Option<StoredPosition>> {
        Ok(Some(StoredPosition { set: None, decree: Decree(self.0.load(Ordering::SeqCst)) }))
    }

    fn try_save_state(&self, writer: &mut dyn Write) -> bool {
        writer.write_all(b"state").is_ok()
    }
}

/// [XFER-52]
#[test]
fn a_primary_stops_executing_for_a_copy_only_if_no_other_source_is_at_work() {
    let (place, store) = (TestDirectory::new(), Arc::new(Store::default()));
    let (node, tls) = (place.node(0), Tls::process());
    let port = SocketAddr::new(node.ip.into(), node.effective_learn_port());
    let members = MemberSet { nodes: vec![node.clone()], ..MemberSet::default() };
    let setup = Setup::new(place.config().build().unwrap(), ProtocolVersion::V6, node).members(members);
    let replica = Replica::start(setup, Arc::clone(&store) as _).unwrap();
    until(|| replicate(&replica, b"request", 1).is_ok());
    until(|| store.0.load(Ordering::SeqCst) > 0);
    let ask = |is_spare| {
        let (request, watch) =
            (Request::copy(Some(Decree(1)), Duration::from_secs(5), is_spare), Watch::default());
        let stream = open_copy(Way::Port(port, &tls), &request, LearnTimeouts::default()).unwrap();
        watch.receive_answer(&mut watch.reader(stream)).unwrap()
    };
    until(|| matches!(ask(true), Answer::Failed(why) if why.starts_with("it is primary")));
    until(|| matches!(ask(false), Answer::State(..)));
}
