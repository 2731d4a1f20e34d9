//! The profile `belonging`: who counts as a member of a set, and of which history.
//!
//! In the main `World`, a node has one fixed id and address, and there is a single history. Here processes listen at addresses, ids may
//! occur twice, and histories form a tree. The driver only moves bytes and time. It injects each *slip*, an operator's mistake, at a random
//! time, and afterwards decides from its own records whether any member could have noticed.
//!
//! | file | duty |
//! |---|---|
//! | `scenario.rs` | what a seed determines |
//! | `hosts.rs`, `network.rs`, `transfers.rs` | processes and their clients; connections; the learn port |
//! | `slips.rs`, `changes.rs` | what the operator does |
//! | `histories.rs`, `account.rs` | the tree of states; what was lost, and who could know |
//! | `checks.rs`, `healing.rs` | safety; liveness |
//!
//! | rule | broken when |
//! |---|---|
//! | lost request | a request is acknowledged in a history that lacks an acknowledged one |
//! | two histories | a request is lost in that way, while a member with the other history still admits requests |
//! | stale leader | a request is lost in that way, and it was acknowledged since all machines were restored |
//! | own history | a member still acknowledges requests in its own fork 10 s after a serving member has connected to it |
//! | ready and different | two members are ready with different states for one decree, after 15 s of contact |
//! | foreign data, foreign identity | a member applies a request of another set, or takes the identity of that set |
//! | no service, no fail-over | a majority that has lost nothing does not serve after the slips, or after the death of its primary |
//! | old directory stays out | an old directory that has not forked does not become ready |
//! | refused start, needless stop | a process does not start or ends, and no slip explains it |

mod account;
mod changes;
mod checks;
mod healing;
mod histories;
mod hosts;
mod network;
mod scenario;
mod slips;
mod transfers;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use crate::rng::Rng;
use crate::trace::{Printer, Trace};
use crate::world::Check;
use crate::{Counts, Outcome, violation_of};
use account::Account;
use changes::Change;
use healing::Phase;
use histories::Histories;
use hosts::{Host, RunId};
use network::Network;
use rsl_core_protocol::types::{Instant, RareBranch};
use scenario::{Scenario, Step};
use slips::Snapshot;
use transfers::Fetch;

/// The pause between two rounds of checks, and between two attempts to reach an absent peer.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

enum Event {
    Step(Step),
    Turn(RunId),
    /// A message arrives on a connection: at the acceptor if `is_forward`, and otherwise at the opener.
    Deliver {
        connection: u64,
        is_forward: bool,
        bytes: Bytes,
    },
    Close(u64),
    Serve(Box<Fetch>),
    /// The change with this index takes its next stage.
    Change(usize),
    /// The next file of the snapshot with this number is copied.
    CopyFile(usize),
    Client,
    Look,
}

struct Driver<'a> {
    scenario: &'a Scenario,
    rng: Rng,
    trace: Trace<'a>,
    counts: Counts,
    now: Instant,
    /// The pending events, ordered by time, and then by the order in which they were planned.
    events: BTreeMap<(Instant, u64), Event>,
    planned: u64,
    hosts: Vec<Host>,
    network: Network,
    changes: Vec<Change>,
    snapshots: BTreeMap<usize, Snapshot>,
    /// The clients write nothing before this time.
    quiet_until: Instant,
    histories: Histories,
    account: Account,
    phase: Phase,
}

impl<'a> Driver<'a> {
    fn new(scenario: &'a Scenario, trace: Trace<'a>) -> Driver<'a> {
        Driver {
            scenario,
            rng: Rng::new(scenario.plan.seed, 41),
            trace,
            counts: Counts::default(),
            now: Instant(0),
            events: BTreeMap::new(),
            planned: 0,
            hosts: Host::all_of(scenario),
            network: Network::default(),
            changes: Vec::new(),
            snapshots: BTreeMap::new(),
            quiet_until: Instant(0),
            histories: Histories::new(),
            account: Account::new(scenario),
            phase: Phase::Slips,
        }
    }

    fn after(&mut self, pause: Duration, event: Event) {
        self.planned += 1;
        self.events.insert((self.now + pause, self.planned), event);
    }

    /// Adds a line to the trace.
    fn note(&mut self, host: usize, text: impl FnOnce() -> String) {
        self.trace.note(self.now, &[host as u64], || format!("host {host} {}", text()));
    }

    fn run(&mut self) -> Check {
        let scenario = self.scenario;
        self.trace.explain(|| vec![scenario.describe()]);
        for host in 0..self.hosts.len() {
            let boots = self.rng.millis(0, 1_500);
            self.after(boots, Event::Step(Step::Start(host)));
        }
        for (at, step) in scenario.incidents.iter().flat_map(|incident| &incident.steps) {
            self.after(*at, Event::Step(step.clone()));
        }
        self.after(CHECK_INTERVAL, Event::Look);
        self.after(CHECK_INTERVAL, Event::Client);
        while self.phase != Phase::Done
            && let Some(((at, _), event)) = self.events.pop_first()
        {
            self.now = at;
            match event {
                Event::Step(step) => self.take_step(&step)?,
                Event::Turn(run) => self.turn(run)?,
                Event::Deliver { connection, is_forward, bytes } => {
                    self.deliver(connection, is_forward, &bytes)?
                }
                Event::Close(connection) => self.close(connection),
                Event::Serve(fetch) => self.serve(&fetch)?,
                Event::Change(index) => self.continue_change(index),
                Event::CopyFile(number) => self.copy_file(number),
                Event::Client => self.client(),
                Event::Look => {
                    self.redial();
                    self.keep_account();
                    self.compare_members()?;
                    self.advance()?;
                    self.after(CHECK_INTERVAL, Event::Look);
                }
            }
        }
        Ok(())
    }
}

pub(super) fn simulate(seed: u64, print: Option<Printer<'_>>) -> Outcome {
    simulate_scenario(&Scenario::new(seed), print)
}

fn simulate_scenario(scenario: &Scenario, print: Option<Printer<'_>>) -> Outcome {
    // The printer may outlive the scenario, and the driver has one lifetime for both.
    let print = print.map(|print| -> Printer<'_> { print });
    let mut driver = Driver::new(scenario, Trace::new(print));
    let mut violation = violation_of(|| driver.run());
    if let Some(violation) = &mut violation {
        driver.explain_hosts();
        violation.text = format!("{} ({})", violation.text, scenario.describe());
    }
    Outcome {
        seed: scenario.plan.seed,
        trace: driver.trace.hash(),
        simulated: driver.now.since(Instant(0)),
        counts: driver.counts,
        rare: RareBranch::ALL.iter().map(|branch| branch.take_count()).collect(),
        violation,
    }
}

/// The steps of the incidents that a failing seed needs in order to break the same rule.
pub(super) fn shrink(seed: u64) -> Option<Vec<String>> {
    let mut scenario = Scenario::new(seed);
    let rule = simulate_scenario(&scenario, None).violation?.rule;
    for index in (0..scenario.incidents.len()).rev() {
        let left_out = scenario.incidents.remove(index);
        if simulate_scenario(&scenario, None).violation.is_none_or(|violation| violation.rule != rule) {
            scenario.incidents.insert(index, left_out);
        }
    }
    let mut steps: Vec<_> = scenario.incidents.iter().flat_map(|incident| &incident.steps).collect();
    steps.sort_by_key(|(at, _)| *at);
    Some(steps.iter().map(|(at, step)| format!("{:.3} {step:?}", at.as_secs_f64())).collect())
}
