//! Measures the time of a batch in `apply`, and how much of it this member's own writes have taken [V7-68].

use std::cell::Cell;
use std::time::Duration;

use rsl_core_protocol::types::Instant;

use super::CoreHost;
use crate::shared::BatchTime;

/// Times one batch. It reads the clock only around the commands, and where own writes begin or end.
pub(super) struct Meter<'a, Host> {
    pub(super) host: &'a Host,
    began_at: Instant,
    /// When the first command began, and when the last one ended. Some batches have none.
    commands_from: Cell<Option<Instant>>,
    commands_until: Cell<Instant>,
    /// The index of the first of the present run of own writes, and when it began.
    own_run: Cell<Option<(u32, Instant)>>,
    own_writes: Cell<u32>,
    own: Cell<Duration>,
}

impl<'a, Host: CoreHost> Meter<'a, Host> {
    /// Call this with the state's lock, so that the wait for reads does not count.
    pub(super) fn begin(host: &'a Host, is_first_own: bool) -> Self {
        let began_at = host.now();
        Meter {
            host,
            began_at,
            commands_from: Cell::new(None),
            commands_until: Cell::new(began_at),
            own_run: Cell::new(is_first_own.then_some((0, began_at))),
            own_writes: Cell::new(0),
            own: Cell::default(),
        }
    }

    pub(super) fn begin_commands(&self) {
        let now = self.host.now();
        self.commands_from.set(Some(now));
        self.own_run.set(self.own_run.get().map(|(first, _)| (first, now)));
    }

    /// Notes who has submitted the request with this `index`, which is about to begin.
    #[inline]
    pub(super) fn begin_request(&self, index: u32, is_own: bool) {
        if is_own != self.own_run.get().is_some() {
            let now = self.host.now();
            self.end_own_run(index, now);
            self.own_run.set(is_own.then_some((index, now)));
        }
    }

    /// Notes that all `count` requests are done.
    pub(super) fn end_requests(&self, count: u32) {
        let now = self.host.now();
        self.commands_until.set(now);
        self.end_own_run(count, now);
    }

    fn end_own_run(&self, end: u32, now: Instant) {
        if let Some((first, since)) = self.own_run.take() {
            self.own_writes.set(self.own_writes.get() + end - first);
            self.own.set(self.own.get() + now.since(since));
        }
    }

    /// Ends the batch, which had this many `requests`.
    pub(super) fn end(self, requests: u32) -> BatchTime {
        let ended_at = self.host.now();
        let all = ended_at.since(self.began_at);
        let commands = self.commands_from.get().map(|from| self.commands_until.get().since(from));
        BatchTime {
            ended_at,
            requests,
            own_writes: self.own_writes.get(),
            all,
            own: self.own.get(),
            overhead: commands.map(|commands| all.saturating_sub(commands)),
        }
    }
}
