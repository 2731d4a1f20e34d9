//! Copies an application's on-disk state from another member. This module does the networking and the
//! waiting.

use std::io::{self, ErrorKind, Read};
use std::net::SocketAddr;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::net::admin::{self, Way};
use crate::node::files::Watch;
use crate::node::{CopyStep, Executor};
use crate::replica::admin::RECONNECT_TIMEOUT;
use crate::replica::api::ReplicaHost;
use crate::replica::files::{Copying, Files};
use crate::replica::shared::{LoopMessage, Shared};
use crate::types::LogLimit;
use crate::wire::admin::Request;

/// How long to sleep before checking the log again, while a copied state is waiting to be loaded.
const LOG_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A replica that has just started needs a moment to connect, so only a longer lack of sources is a warning.
const NO_SOURCE_WARNING_DELAY: Duration = Duration::from_secs(5);

/// Copies the application's state from another member. Blocks until the application has the state, or the
/// replica stops.
pub(super) fn copy_state(shared: &Shared, machine: &dyn ReplicaHost, files: &Files) {
    let executed = shared.progress.executed();
    let timeouts = shared.learn_timeouts();
    tracing::info!(%executed, "the application's state is older than the checkpoint or under repair, and is copied from another member");
    let executor = shared.executor(machine);
    let fetch = |source: SocketAddr, watch: &Watch| {
        let request = shared.executor(machine).state_request(timeouts.receive, watch);
        let open = |request: &Request| admin::open_copy(Way::Port(source, &shared.tls), request, timeouts);
        let stream = ResumingReader {
            stream: open(&request)?,
            open: &open,
            begun: Instant::now(),
            received: 0,
            received_before_connection: 0,
        };
        shared.executor(machine).receive_state(&mut watch.reader(stream), watch, files)
    };

    thread::scope(|scope| {
        let mut copying = Copying::new(scope, timeouts.receive, &fetch);
        let mut log_limit = LogLimit::default();
        let mut alone_since = None;
        while executor.wants_state() {
            let Some((source, result)) =
                copying.poll(|| sources(shared, executor, &mut log_limit, &mut alone_since))
            else {
                continue;
            };
            let (mut copy, position) = match result {
                Ok(copied) => copied,
                Err(error) => {
                    if log_limit.allows(shared.clock.now(), Some(source)).is_some() {
                        tracing::warn!(from = %source, %error, "the state cannot be copied from this member");
                    }
                    continue;
                }
            };

            // The copy may be ahead of the local log, and then waits for it.
            let arrived = shared.clock.now();
            while executor.wants_state() {
                match position.next_step(shared, shared.clock.now().since(arrived)) {
                    CopyStep::Load => return executor.load_state(&mut copy, position),
                    CopyStep::Wait => thread::sleep(LOG_POLL_INTERVAL),
                    CopyStep::Discard => break,
                }
            }
        }
    });
}

/// Reads a state from another member, and resumes on a new connection if the current connection ends too
/// early [XFER-55].
struct ResumingReader<'a> {
    stream: Box<dyn Read>,
    open: &'a dyn Fn(&Request) -> io::Result<Box<dyn Read>>,
    begun: Instant,
    /// The number of bytes received so far.
    received: u64,
    received_before_connection: u64,
}

impl ResumingReader<'_> {
    /// Whether this connection has delivered something, and the transfer has run long enough for the sender
    /// to keep it.
    fn can_resume(&self) -> bool {
        self.received > self.received_before_connection && self.begun.elapsed() >= RECONNECT_TIMEOUT
    }
}

impl Read for ResumingReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.stream.read(into);
            let has_ended = match &read {
                Ok(count) => *count == 0 && !into.is_empty(),
                Err(error) => !matches!(
                    error.kind(),
                    ErrorKind::TimedOut | ErrorKind::WouldBlock | ErrorKind::Interrupted
                ),
            };
            let resumes = has_ended && self.can_resume();
            if !resumes {
                if let Ok(count) = &read {
                    self.received += *count as u64;
                }
                return read;
            }

            self.received_before_connection = self.received;
            match (self.open)(&Request::Resume(self.received)) {
                Ok(stream) => self.stream = stream,
                Err(_) => return read,
            }
        }
    }
}

/// Asks the loop for the learn ports from which the state can be copied. `alone_since` is since when there
/// are none.
fn sources(
    shared: &Shared,
    executor: Executor<'_>,
    log_limit: &mut LogLimit<Option<SocketAddr>>,
    alone_since: &mut Option<Instant>,
) -> Vec<SocketAddr> {
    let (sender, sources) = mpsc::channel();
    shared.mailbox.post(LoopMessage::Sources(sender));
    let sources = sources.recv().unwrap_or_default();
    *alone_since = sources.is_empty().then(|| alone_since.unwrap_or_else(Instant::now));
    let has_lasted = alone_since.is_some_and(|since| since.elapsed() >= NO_SOURCE_WARNING_DELAY);
    if has_lasted && executor.wants_state() && log_limit.allows(shared.clock.now(), None).is_some() {
        tracing::warn!("the state cannot be copied: this replica reaches no other member of its set");
    }
    sources
}
