//! Copies a state on disk from another member, when the own one is older than the checkpoint. Nothing is executed before, but the
//! replica follows the log meanwhile. So catching up ends, however long the copy takes.

use std::io;
use std::net::SocketAddrV4;
use std::sync::mpsc;
use std::time::Duration;

use crate::engine::Notice;
use crate::net::address::real;
use crate::net::admin;
use crate::replica::api::{LoadedState, StateMachine};
use crate::replica::files::{Files, receive_state};
use crate::replica::shared::{LoopMessage, Shared};
use crate::storage::TemporaryCheckpoint;
use crate::types::{Configuration, Decree, LogLimit};
use crate::wire::admin::{Answer, Request};

/// The longest silence of a source. Its application may prepare the copy for a while.
const SILENCE: Duration = Duration::from_secs(300);
/// The pause between two rounds over the members, and between two looks at the log.
const RETRY: Duration = Duration::from_millis(200);
const LOOK: Duration = Duration::from_millis(5);

/// Returns when the application has its state, or the replica ends.
pub(super) fn copy_state(shared: &Shared, machine: &dyn StateMachine, files: &Files) {
    let (executed, mut limit) = (shared.progress.executed(), LogLimit::default());
    tracing::info!(%executed, "the application's state is older than the checkpoint, and is copied from another member");
    let runs = || !shared.mailbox.is_closed();
    while runs() {
        let (sender, sources) = mpsc::channel();
        shared.mailbox.post(LoopMessage::Sources(sender));
        for source in sources.recv().unwrap_or_default() {
            match fetch(shared, files, source, executed) {
                Ok(mut copy) => {
                    // A restart refuses a state that is ahead of the log.
                    while runs() && !shared.progress.holds(copy.reader.header().executed) {
                        std::thread::sleep(LOOK);
                    }
                    return if runs() {
                        load(shared, machine, &mut copy)
                    };
                }
                Err(error) if runs() && limit.allows(shared.clock.now(), source).is_some() => {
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
    files: &'a Files,
    source: SocketAddrV4,
    at_least: Decree,
) -> io::Result<TemporaryCheckpoint<'a>> {
    let request = Request::State(at_least);
    match admin::ask_member(
        source,
        &shared.tls,
        &request,
        (shared.config.send_timeout, SILENCE),
        &shared.stored.canceller,
    )? {
        (Answer::State(decree, number, members), mut stream) if decree >= at_least => {
            let configuration = Configuration { number, initial_decree: decree, members: members.into() };
            files
                .keep_copy(decree, configuration, |into| receive_state(&mut stream, into))
                .map_err(io::Error::other)
        }
        (Answer::Failed(why), _) => Err(io::Error::other(why)),
        (other, _) => Err(io::Error::other(format!("unexpected answer {other:?}"))),
    }
}

fn load(shared: &Shared, machine: &dyn StateMachine, copy: &mut TemporaryCheckpoint<'_>) {
    let (decree, path) = (copy.reader.header().executed, copy.path().to_owned());
    let lock = shared.callbacks.exclusive();
    let is_loaded = machine.load_state(Some(&mut LoadedState { reader: &mut copy.reader, path: &path }));
    if !is_loaded || copy.reader.has_failed() {
        return shared.fail("it cannot load the state of another member".to_owned());
    }
    shared.stored.give(decree);
    if let Err(error) = machine.stored_position().and_then(|said| shared.stored.check(said)) {
        return shared.fail(format!("its state is not durable: {error}"));
    }
    shared.stored.skip_through(decree);
    drop(lock);
    tracing::info!(%decree, "the application has loaded the state of another member");
    shared.progress.set_lacks_state(false);
    shared.reads.executed(shared.progress.executed());
    shared.mailbox.post(LoopMessage::Notice(Notice::StateArrived));
}
