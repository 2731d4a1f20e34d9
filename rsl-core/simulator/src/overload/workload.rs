//! Draws what a set is asked to do, and the machines and links that it has for that.

use std::time::Duration;

use super::calls::Command;
use crate::rng::Rng;

const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// The default timeout, and those that callers often choose.
const TIMEOUTS: [u32; 7] = [30, 30, 30, 30, 10, 5, 2];

/// The call that a group of callers makes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Call {
    /// `write_anywhere` at a member. The first leader is 0.
    Timed { member: usize, timeout: Duration },
    /// `write` or `write_many`, at whichever member leads.
    AtLeader,
}

/// When a group of callers writes again.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rhythm {
    /// After this time, whatever the answers are. Users and periodic bursts do that.
    Every(Duration),
    /// This long after its last write has ended. An import does that.
    AfterAnswers(Duration),
}

/// A group of callers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Source {
    pub(super) call: Call,
    pub(super) rhythm: Rhythm,
    /// How many writes it begins at once.
    pub(super) writes: u32,
    pub(super) command: Command,
    /// Only one of this many commands has a cost, which makes up for the others.
    pub(super) costly_every: u32,
    pub(super) from: Duration,
    pub(super) until: Duration,
}

impl Source {
    /// The command with this number.
    pub(super) fn command(&self, number: u32) -> Command {
        let factor = if number.is_multiple_of(self.costly_every) { self.costly_every } else { 0 };
        Command { cost: self.command.cost * factor, ..self.command }
    }
}

/// Something other than a write that takes time.
#[derive(Clone, Copy, Debug)]
pub(super) enum Delay {
    /// A read holds the lock of a member's state.
    Read {
        member: usize,
        lasts: Duration,
    },
    Save {
        member: usize,
        lasts: Duration,
    },
    /// From now on, every sync takes this long. `None` is the usual time.
    Syncs(Option<Duration>),
}

#[derive(Clone, Debug)]
pub(super) struct Workload {
    pub(super) members: usize,
    pub(super) stores_state: bool,
    /// The seed may draw a witness, ranks and compression.
    pub(super) has_sites: bool,
    pub(super) lasts: Duration,
    pub(super) sources: Vec<Source>,
    /// In the order of their times.
    pub(super) delays: Vec<(Duration, Delay)>,
    pub(super) digest: Duration,
    pub(super) cost_per_batch: Duration,
    /// This member needs twice as long for each command.
    pub(super) slow_member: Option<usize>,
    pub(super) distance: Duration,
    pub(super) byte_takes: Duration,
}

impl Workload {
    pub(super) fn new(seed: u64) -> Workload {
        let rng = &mut Rng::new(seed, 127);
        let members = rng.pick(&[3, 3, 5]);
        let timeout = SECOND * rng.pick(&TIMEOUTS);
        let sometimes =
            |rng: &mut Rng, low, high| if rng.chance(250) { scaled(rng, low, high) } else { Duration::ZERO };
        let mut workload = Workload {
            members,
            stores_state: rng.chance(250),
            has_sites: true,
            lasts: rng.between(SECOND * 20, SECOND * 60),
            sources: Vec::new(),
            delays: Vec::new(),
            digest: sometimes(rng, MILLISECOND, timeout / 16),
            cost_per_batch: sometimes(rng, MILLISECOND, timeout / 16),
            slow_member: rng.chance(150).then(|| rng.index(members)),
            distance: sometimes(rng, MILLISECOND * 10, MILLISECOND * 250),
            byte_takes: if rng.chance(250) { SECOND / rng.pick(&[50_000, 200_000]) } else { Duration::ZERO },
        };
        for _ in 0..=rng.below(3) {
            workload.add_users(rng, timeout);
        }
        for _ in 0..rng.pick(&[0, 1, 1, 2]) {
            workload.add_job(rng, timeout);
        }
        for _ in 0..rng.pick(&[0, 0, 1, 2]) {
            workload.add_delays(rng, timeout);
        }
        workload.split_imports(&mut Rng::new(seed, 128));
        workload.delays.sort_by_key(|(at, _)| *at);
        workload
    }

    /// The shortest and the longest timeout. If no write has one, the default stands for both.
    pub(super) fn timeouts(&self) -> (Duration, Duration) {
        let timeouts = self.sources.iter().filter_map(|source| match source.call {
            Call::Timed { timeout, .. } => Some(timeout),
            Call::AtLeader => None,
        });
        let default = SECOND * TIMEOUTS[0];
        timeouts.clone().min().zip(timeouts.max()).unwrap_or((default, default))
    }

    /// Callers that arrive at a fixed rate.
    fn add_users(&mut self, rng: &mut Rng, timeout: Duration) {
        let mut period = scaled(rng, MILLISECOND * 10, SECOND);
        // Such a set takes few batches, and has few users.
        if rng.chance(700) {
            period = period.max(self.cost_per_batch * 4);
        }
        let takes = rng.between(Duration::ZERO, period * 3 / 4);
        let source = self.source(rng, timeout, 150, (Rhythm::Every(period), 1), takes);
        self.sources.push(source);
    }

    /// An import, or bursts.
    fn add_job(&mut self, rng: &mut Rng, timeout: Duration) {
        let takes = scaled(rng, timeout / 400, timeout / 3);
        let rhythm = match rng.below(4) {
            0 => Rhythm::Every(rng.between(takes, takes * 6)),
            1 => Rhythm::AfterAnswers(rng.between(Duration::ZERO, takes * 2)),
            _ => Rhythm::AfterAnswers(Duration::ZERO),
        };
        let writes = rng.pick(&[1, 5, 20, 60, 200]);
        let source = self.source(rng, timeout, 500, (rhythm, writes), takes);
        self.sources.push(source);
    }

    /// Turns some imports into workers that each await one write. They begin one after another, so that
    /// their writes do not share a batch.
    fn split_imports(&mut self, rng: &mut Rng) {
        for source in std::mem::take(&mut self.sources) {
            let is_import = matches!(source.rhythm, Rhythm::AfterAnswers(Duration::ZERO));
            if is_import && source.writes <= 60 && rng.chance(300) {
                let gap = source.command.cost.max(MILLISECOND * 2) / 2;
                let worker = |number| Source { writes: 1, from: source.from + gap * number, ..source };
                self.sources.extend((0..source.writes).map(worker));
            } else {
                self.sources.push(source);
            }
        }
    }

    /// Draws callers whose `writes` take a given time, in `apply` or on a narrow link. `untimed` of 1000 such
    /// groups have no timeout.
    fn source(
        &self,
        rng: &mut Rng,
        timeout: Duration,
        untimed: u64,
        (rhythm, writes): (Rhythm, u32),
        takes: Duration,
    ) -> Source {
        let timeout = if rng.chance(100) { SECOND * rng.pick(&TIMEOUTS) } else { timeout };
        let member = rng.index(self.members);
        let each = takes / writes;
        let usual_len = rng.pick(&[0, 0, 0, 200, 2_000]);
        let command = match each.as_nanos().checked_div(self.byte_takes.as_nanos()) {
            Some(len) if rng.chance(700) => {
                Command { len: usize::try_from(len).unwrap_or(0), ..Command::default() }
            }
            None if writes == 1 && rng.chance(100) => Command { cost: each, len: 40_000 },
            _ if writes == 1 && rng.chance(300) => Command { len: usual_len, ..Command::default() },
            _ => Command { cost: each, len: usual_len },
        };
        let from = if rng.chance(500) { Duration::ZERO } else { rng.between(Duration::ZERO, self.lasts / 2) };
        Source {
            call: if rng.chance(untimed) { Call::AtLeader } else { Call::Timed { member, timeout } },
            rhythm,
            writes,
            command,
            costly_every: rng.pick(&[1, 1, 1, 3, 20]),
            from,
            until: if rng.chance(750) { self.lasts } else { rng.between(from, self.lasts) },
        }
    }

    /// One kind of delay, once or again and again.
    fn add_delays(&mut self, rng: &mut Rng, timeout: Duration) {
        let member = rng.index(self.members);
        let lasts = scaled(rng, timeout / 50, timeout / 3);
        let period = if rng.chance(500) { self.lasts } else { rng.between(lasts * 5 / 4, lasts * 8) };
        let kind = rng.below(3);
        let mut at = if rng.chance(300) { Duration::ZERO } else { rng.between(Duration::ZERO, self.lasts) };
        while at < self.lasts {
            match kind {
                0 => self.delays.push((at, Delay::Read { member, lasts })),
                1 => self.delays.push((at, Delay::Save { member, lasts })),
                _ => {
                    self.delays.push((at, Delay::Syncs(Some(lasts / 5))));
                    self.delays.push((at + period * 3 / 4, Delay::Syncs(None)));
                }
            }
            at += period;
        }
    }
}

/// A duration between `low` and `high`. Each binary order of magnitude is about equally likely.
fn scaled(rng: &mut Rng, low: Duration, high: Duration) -> Duration {
    let orders = (high.as_micros() / low.as_micros()).max(2).ilog2();
    let scale = high / (1 << rng.below(orders.into()));
    rng.between(scale / 2, scale)
}

#[cfg(test)]
impl Source {
    /// Writes with the default timeout, at a follower.
    pub(super) fn users(period: Duration, cost: Duration) -> Source {
        let call = Call::Timed { member: 1, timeout: SECOND * 30 };
        Source { call, rhythm: Rhythm::Every(period), ..Source::worker(cost) }
    }

    /// A caller at the leader that awaits one write after another.
    pub(super) fn worker(cost: Duration) -> Source {
        Source {
            call: Call::AtLeader,
            rhythm: Rhythm::AfterAnswers(Duration::ZERO),
            writes: 1,
            command: Command { cost, len: 0 },
            costly_every: 1,
            from: Duration::ZERO,
            until: SECOND * 60,
        }
    }
}

#[cfg(test)]
impl Workload {
    /// Three members at which only the commands take time.
    pub(super) fn of(sources: Vec<Source>) -> Workload {
        Workload {
            members: 3,
            stores_state: false,
            has_sites: false,
            lasts: SECOND * 60,
            sources,
            delays: Vec::new(),
            digest: Duration::ZERO,
            cost_per_batch: Duration::ZERO,
            slow_member: None,
            distance: Duration::ZERO,
            byte_takes: Duration::ZERO,
        }
    }
}
