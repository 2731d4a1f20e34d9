//! The answers to an operator's commands.

use std::thread;
use std::time::Duration;

use super::three::TestCluster;
use crate::net::admin::{Way, ask};
use crate::types::ProtocolVersion;
use crate::wire::admin::{Answer, Edit, Request};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// A command may end the run that carries it out, as `rsl take-state` does. Here the run ends while a wish
/// waits for a majority.
#[test]
fn a_command_is_answered_although_the_replica_ends() {
    let set = TestCluster::set_up(
        ProtocolVersion::V6,
        |config| config,
        |setup| setup.set("admin", "socket").unwrap(),
    );
    let primary = set.settle(b"request", 1);
    let [replica, other, third] = [0, 1, 2].map(|step| &set.replicas[(primary + step) % 3].0);
    let socket = set.place.path().join(replica.node().id.to_string()).join("admin.sock");
    let ask = |request| ask(Way::Socket(&socket), &request, ANSWER_TIMEOUT).map(|(answer, _)| answer);
    let wish = Request::Wish { edit: Edit::Remove(third.node().id), is_repeated: false };
    other.unload();
    third.unload();
    let answer = thread::scope(|scope| {
        let tool = scope.spawn(|| ask(wish));
        // The wish waits for three seconds. Nothing shows that it has arrived.
        thread::sleep(Duration::from_secs(2));
        replica.unload();
        tool.join().unwrap()
    });
    assert!(matches!(answer, Ok(Answer::Waits(_))), "{answer:?}");
}
