//! Asks the members of a growing set for their status, before the change is proposed [HARD-395].

use std::net::SocketAddrV4;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use super::resolver::addresses;
use crate::engine::Engine;
use crate::net::learn::{LearnTimeouts, status_with};
use crate::net::tls::Tls;
use crate::types::{Node, ProtocolVersion};
use crate::wire::{Announcement, StatusResponse};

/// The change does not wait longer. A member that is not known then needs an answer from all others before it votes.
const PATIENCE: Duration = Duration::from_secs(1);

/// The answer of an added member.
#[derive(Debug)]
pub(super) struct Newcomer {
    pub(super) answer: StatusResponse,
    /// Whether it can read the votes of a set that has several in flight.
    pub(super) knows_links: bool,
}

/// Asks all at once, and returns the answers that come in time.
pub(super) fn ask(added: Vec<Node>, version: ProtocolVersion, tls: &Tls) -> Vec<Newcomer> {
    let until = Instant::now() + PATIENCE;
    let (sender, receiver) = mpsc::channel();
    for node in added {
        let (sender, tls) = (sender.clone(), tls.clone());
        // A look-up of a name has no timeout, so the thread is not joined. The receiver may be gone by then.
        let body = move || {
            let _ = ask_one(&node, version, &tls).map(|newcomer| sender.send(newcomer).is_ok());
        };
        if let Err(error) =
            crate::threads::spawn(std::thread::Builder::new().name("rsl newcomer".to_owned()), body)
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
