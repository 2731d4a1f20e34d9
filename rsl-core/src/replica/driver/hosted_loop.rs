//! Runs a replica's loop on an event loop that several replicas share. Log writes and callbacks also run on
//! shared threads.
//!
//! The event loop polls the sockets, and calls [`Client::turn`] when this replica has work. Nothing here may
//! block, because the other replicas would wait too.

use std::sync::Arc;
use std::time::Duration;

use mio::Token;
use mio::event::Event;

use super::TurnOutcome;
use super::loop_threads::LoopThreads;
use crate::engine::{Role, StopReason};
use crate::runtime::Membership;
use crate::threads::event_loop::{Client, Turn};

/// The maximum number of consecutive loop iterations for a busy replica. Running them back to back keeps its
/// state in the processor's cache.
const MAX_TURNS_IN_A_ROW: u32 = 2;

/// A replica's loop.
pub(super) struct HostedLoop {
    /// The loop's state, which holds the directory lock. It is set to `None` when the replica stops, so that
    /// the replica can restart immediately.
    threads: Option<Arc<LoopThreads>>,
    /// A guard that counts this loop as a running thread in the replica's `ThreadGroup`.
    membership: Option<Membership>,
}

impl HostedLoop {
    pub(super) const fn new(threads: Arc<LoopThreads>, membership: Membership) -> HostedLoop {
        HostedLoop { threads: Some(threads), membership: Some(membership) }
    }

    /// Stops the replica by running `end` on a worker thread. Stopping waits for the disk, which would block
    /// the shared event loop.
    fn end_on_worker(&mut self, end: impl FnOnce(&LoopThreads) + Send + 'static) {
        let Some(threads) = self.threads.take() else { return };
        let membership = self.membership.take();
        let workers = Arc::clone(&threads.log.shared.runtime.resources.endings);
        let body = move || {
            threads.log.shared.span.in_scope(|| end(&threads));
            // Release the directory before the group counts this loop as ended.
            drop(threads);
            drop(membership);
        };
        if let Err(error) = workers.run(Box::new(body)) {
            tracing::error!(%error, "cannot create a thread to end a replica");
        }
    }
}

impl Client for HostedLoop {
    fn ready(&mut self, event: &Event) {
        if let Some(threads) = &self.threads {
            threads.driver.lock().net.ready(event);
        }
    }

    fn notified(&mut self, token: Token) {
        if let Some(threads) = &self.threads {
            threads.driver.lock().net.lane_ready(token);
        }
    }

    fn turn(&mut self) -> Turn {
        let Some(threads) = &self.threads else { return Turn::End };
        let span = threads.log.shared.span.enter();
        let mut driver = threads.driver.lock();
        let mut turns = 0;
        let timeout = loop {
            let next_hang_check = if driver.node.is_writing() { threads.log.check_for_hang() } else { None };
            let TurnOutcome { batch, is_urgent: _, stop } = driver.turn();
            if let Some(batch) = batch {
                let may_block = false;
                let writes_here = threads.log.submit(batch, may_block);
                assert!(!writes_here, "the event loop never writes");
            }
            if let Some(reason) = stop {
                drop((driver, span));
                self.end_on_worker(move |threads| threads.end(&reason));
                return Turn::End;
            }

            turns += 1;
            let timeout = driver.timeout(next_hang_check);
            let has_more_work = timeout == Some(Duration::ZERO);
            if !has_more_work || turns == MAX_TURNS_IN_A_ROW {
                break timeout;
            }
        };
        // A primary's timeout may be rounded, so that the heartbeats of many replicas are batched. Other
        // timeouts stay exact, because rounded election timers would make candidates start at the same time.
        if driver.node.role() == Role::Primary { Turn::About(timeout) } else { Turn::Within(timeout) }
    }

    fn panicked(&mut self, text: String) {
        self.end_on_worker(|threads| threads.end_after_panic(StopReason::Panicked(text)));
    }
}
