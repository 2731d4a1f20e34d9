//! How a loop with threads of its own waits between two turns: it may poll for a moment, and then it sleeps.

use std::io;
use std::time::Duration;

use super::Driver;
use crate::types::Instant;

impl Driver {
    /// Waits until there is work, or until `wake_at`.
    pub(super) fn wait(&mut self, wake_at: Option<Instant>) -> io::Result<()> {
        let has_work = self.may_run_node() && self.poll_briefly(wake_at)?;
        if !has_work {
            self.sleep(wake_at)?;
        }
        self.read_poll.arrived(self.shared.clock.now());
        Ok(())
    }

    /// Polls for expected input, if that is worthwhile. Returns whether there is work. The mailbox counts the
    /// loop as awake meanwhile, so a client submits its request without a system call.
    fn poll_briefly(&mut self, wake_at: Option<Instant>) -> io::Result<bool> {
        let clock = self.shared.clock;
        let begun = clock.now();
        let Some(until) = self.read_poll.begin_wait(begun).max(self.request_poll.begin_wait(begun)) else {
            return Ok(false);
        };
        let until = self.timeout(wake_at).map_or(until, |timeout| until.min(begun + timeout));
        let mut now = begun;
        let mut has_work = false;
        while !has_work && now < until {
            has_work = self.net.wait(Some(Duration::ZERO))? || self.shared.request_queue.is_due();
            if !has_work {
                // The input may have to come from a thread that waits for this processor.
                std::thread::yield_now();
                now = clock.now();
            }
        }
        self.read_poll.polled(begun, now);
        self.request_poll.polled(begun, now);
        Ok(has_work)
    }

    fn sleep(&mut self, wake_at: Option<Instant>) -> io::Result<()> {
        let timeout = self.timeout(wake_at);
        let takes_requests = self.may_run_node();
        let Driver { shared, net, .. } = self;
        shared.mailbox.sleep(|| {
            let has_requests = takes_requests && shared.request_queue.is_due();
            net.wait(if has_requests { Some(Duration::ZERO) } else { timeout }).map(drop)
        })
    }
}
