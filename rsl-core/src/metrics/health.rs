//! Health checks for the replicas of a runtime, with a line of text for each problem.
//!
//! Anybody may read these lines, so they never hold a text of the service, such as the message of an error.

use crate::replica::StopReason;
use crate::replica::shared::{Life, Reading, STUCK_AFTER};
use crate::runtime::Runtime;
use crate::settings::forms::address_of;
use crate::types::Escaped;

/// The result of a health check of all replicas of a runtime.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Why the process needs a restart, one line per replica: the replica has ended or is stuck, or its disk
    /// or its application is stuck. Empty if the process is healthy.
    pub faults: Vec<String>,
    /// The reasons why replicas are not ready, one line per replica. A replica is not ready if it has
    /// acknowledged no recent vote, or if its execution lags by more than an election delay. The list also
    /// includes all `faults`.
    pub not_ready: Vec<String>,
}

/// The health of all replicas of the default runtime. Waits at most a second for replicas that are busy.
#[must_use]
pub fn health() -> Health {
    Runtime::process().health()
}

impl Runtime {
    /// Like [`health`], for the replicas of this runtime.
    #[must_use]
    pub fn health(&self) -> Health {
        Health::of(&self.resources.replicas.read())
    }
}

impl Health {
    pub(crate) fn of(readings: &[Reading]) -> Health {
        let mut health = Health::default();
        if readings.is_empty() {
            health.not_ready.push("no replica was started".to_owned());
        }
        for reading in readings {
            let who = format!("replica {} at {}", reading.node.id, address_of(&reading.node));
            let line = |why| Escaped(format_args!("{who}: {why}")).to_string();
            match state(reading) {
                State::Ready => {}
                State::NotReady(why) => health.not_ready.push(line(why)),
                State::NeedsRestart(why) => health.faults.push(line(why)),
            }
        }
        health.not_ready.extend(health.faults.iter().cloned());
        health
    }
}

enum State {
    Ready,
    /// The replica is not ready, but a restart would not help.
    NotReady(String),
    NeedsRestart(String),
}

/// Says why and where a replica has ended.
fn without_text(reason: &StopReason, reading: &Reading) -> String {
    let what = match reason {
        StopReason::CheckpointCopied
        | StopReason::Relinquished
        | StopReason::LogFailed(_)
        | StopReason::NetworkFailed(_) => return format!("{reason:?}"),
        StopReason::ApplicationFailed(_) => "its application has failed",
        StopReason::Panicked(_) => "its application or the library has panicked",
        _ => "its restart inside the process has failed",
    };
    match reading.failed_in {
        Some(command) => format!("{what} in {command}, and its log says why"),
        None => format!("{what} at decree {}, and its log says why", reading.executed),
    }
}

fn state(reading: &Reading) -> State {
    match &reading.life {
        Life::Starting if let Some(address) = reading.awaited_port => {
            return State::NotReady(format!(
                "it cannot listen on {address} yet: another process uses that port, or this machine does not have that address"
            ));
        }
        Life::Starting | Life::Reloaded => return State::NotReady("it restores its state".to_owned()),
        Life::Ended { reason: StopReason::Unloaded, .. } => {
            return State::NotReady("it was unloaded".to_owned());
        }
        Life::Ended { reason, .. } => {
            return State::NeedsRestart(format!(
                "it has ended and must be started again ({}; see docs/RECOVERY.md#a-member-is-down)",
                without_text(reason, reading)
            ));
        }
        Life::Running => {}
    }
    if let Some(why) = reading.stall() {
        return State::NeedsRestart(why);
    }
    let Some(from_loop) = &reading.from_loop else {
        if reading.silent_for < STUCK_AFTER {
            return State::NotReady("it does not answer".to_owned());
        }
        let seconds = reading.silent_for.as_secs();
        return State::NeedsRestart(format!(
            "it has not answered for {seconds} s (see docs/RECOVERY.md#a-member-is-down)"
        ));
    };
    match &from_loop.unready {
        Some(why) => State::NotReady(why.clone()),
        None => State::Ready,
    }
}
