//! Asks the members of a growing set for their status, before the change is proposed [HARD-395].

use std::net::SocketAddrV4;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use super::state_machine::addresses;
use crate::engine::Engine;
use crate::net::learn::{LearnTimeouts, status_with};
use crate::net::tls::Tls;
use crate::replica::shared::{Newcomer, Shared};
use crate::types::{Node, ProtocolVersion};
use crate::wire::Announcement;

/// The change does not wait longer. A member that is not known then needs an answer from all others before it votes.
const PATIENCE: Duration = Duration::from_secs(1);

/// Asks all at once, and returns the answers that come in time.
pub(crate) fn ask(added: Vec<Node>, version: ProtocolVersion, shared: &Shared) -> Vec<Newcomer> {
    let until = Instant::now() + PATIENCE;
    let (sender, receiver) = mpsc::channel();
    for node in added {
        let (sender, tls) = (sender.clone(), shared.tls.clone());
        // A look-up of a name has no timeout, so the thread is not joined. The receiver may be gone by then.
        let body = move || {
            let _ = ask_one(&node, version, &tls).map(|newcomer| sender.send(newcomer).is_ok());
        };
        if let Err(error) =
            shared.runtime.0.threads.start(std::thread::Builder::new().name("rsl newcomer".to_owned()), body)
        {
            tracing::warn!(%error, "cannot create a thread to ask an added member");
        }
    }
    drop(sender);
    std::iter::from_fn(|| receiver.recv_timeout(until.saturating_duration_since(Instant::now())).ok())
        .collect()
}

fn ask_one(node: &Node, version: ProtocolVersion, tls: &Tls) -> Option<Newcomer> {
    let ip = if node.ip.is_unspecified() { *addresses(node).first()? } else { node.ip };
    let server = SocketAddrV4::new(ip, node.effective_learn_port());
    let timeouts = LearnTimeouts { connect: PATIENCE, send: PATIENCE, receive: PATIENCE };
    let asked = status_with(server, &Engine::question_for_newcomers(version), timeouts, tls);
    let (answer, announcement) = asked
        .inspect_err(|error| {
            tracing::warn!(member = %node.id, %error, "a member of the new set does not answer: if its directory is new, it votes only after all other members have answered it");
        })
        .ok()?;
    let knows_links =
        announcement.is_some_and(|announcement| announcement.features & Announcement::LINKS != 0);
    (answer.header.member == node.id).then_some(Newcomer { answer, knows_links })
}
