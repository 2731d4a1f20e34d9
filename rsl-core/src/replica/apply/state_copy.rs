//! The connections and pauses of a replica that copies a state on disk from another member.

use std::io;
use std::net::SocketAddrV4;
use std::sync::mpsc;
use std::time::Duration;

use crate::net::address::real;
use crate::net::admin;
use crate::node::{CopyPosition, CopyStep, Executor};
use crate::replica::files::Files;
use crate::replica::shared::{LoopMessage, Shared};
use crate::storage::TemporaryCheckpoint;
use crate::types::LogLimit;

/// The longest silence of a source. Its application may prepare the copy for a while.
const SILENCE: Duration = Duration::from_secs(300);
/// The pause between two rounds over the members, and between two looks at the log.
const RETRY: Duration = Duration::from_millis(200);
const LOOK: Duration = Duration::from_millis(5);

/// Returns when the application has its state, or the replica ends.
pub(super) fn copy_state(shared: &Shared, executor: Executor<'_>, files: &Files) {
    let (executed, mut limit) = (shared.progress.executed(), LogLimit::default());
    tracing::info!(%executed, "the application's state is older than the checkpoint, and is copied from another member");
    let runs = || executor.wants_state();
    while runs() {
        let (sender, sources) = mpsc::channel();
        shared.mailbox.post(LoopMessage::Sources(sender));
        let sources = sources.recv().unwrap_or_default();
        if sources.is_empty() && runs() && limit.allows(shared.clock.now(), None).is_some() {
            tracing::warn!("the state cannot be copied: this replica reaches no other member of its set");
        }
        for source in sources {
            match fetch(shared, executor, files, source) {
                Ok((mut copy, position)) => {
                    let arrived = shared.clock.now();
                    while runs() {
                        match position.next_step(shared, shared.clock.now().since(arrived)) {
                            CopyStep::Load => return executor.load_state(&mut copy),
                            CopyStep::Wait => std::thread::sleep(LOOK),
                            CopyStep::Discard => break,
                        }
                    }
                }
                Err(error) if runs() && limit.allows(shared.clock.now(), Some(source)).is_some() => {
                    tracing::warn!(from = %real(source), %error, "the state cannot be copied from this member");
                }
                Err(_) => {}
            }
        }
        std::thread::sleep(RETRY);
    }
}

fn fetch<'a>(
    shared: &Shared,
    executor: Executor<'_>,
    files: &'a Files,
    source: SocketAddrV4,
) -> io::Result<(TemporaryCheckpoint<'a>, CopyPosition)> {
    let (request, timeouts) = (executor.state_request(), (shared.config.send_timeout, SILENCE));
    let (answer, mut stream) =
        admin::ask_member(source, &shared.tls, &request, timeouts, &shared.state_copy)?;
    executor.receive_state(answer, &mut stream, files)
}
