//! Whether the replicas of a runtime work, in words.

use crate::replica::shared::{HANGS, Life, Reading};
use crate::replica::{Role, StopReason};
use crate::runtime::Runtime;
use crate::types::Escaped;

/// The state of all replicas of a runtime.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Why the process needs help, a line each: a replica has ended, or its disk hangs. Empty if it is healthy.
    pub faults: Vec<String>,
    /// Why the process should get no traffic yet, a line each: a replica is neither primary nor secondary. Faults count too.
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
        let readings = self.0.replicas.read();
        let mut health = Health::default();
        if readings.is_empty() {
            health.not_ready.push("no replica was started".to_owned());
        }
        for reading in &readings {
            let who = format!("replica {} at {}:{}", reading.node.id, reading.node.ip, reading.node.rsl_port);
            let line = |why| Escaped(format_args!("{who}: {why}")).to_string();
            match state(reading) {
                State::Ready => {}
                State::Waits(why) => health.not_ready.push(line(why)),
                State::Fails(why) => health.faults.push(line(why)),
            }
        }
        health.not_ready.extend(health.faults.iter().cloned());
        health
    }
}

enum State {
    Ready,
    /// A restart would not help.
    Waits(String),
    Fails(String),
}

fn state(reading: &Reading) -> State {
    match &reading.life {
        Life::Starting | Life::Reloaded => return State::Waits("it restores its state".to_owned()),
        Life::Ended { reason: StopReason::Unloaded, .. } => {
            return State::Waits("it was unloaded".to_owned());
        }
        Life::Ended { reason, .. } => {
            return State::Fails(format!("it has ended and must be started again ({reason:?})"));
        }
        Life::Running => {}
    }
    if reading.writing_for >= HANGS {
        let seconds = reading.writing_for.as_secs();
        return State::Fails(format!("a write to the log has been running for {seconds} s"));
    }
    let Some(of_loop) = &reading.of_loop else { return State::Fails("it does not answer".to_owned()) };
    if let Some(wait) = &of_loop.wait {
        return State::Waits(wait.to_string());
    }
    match reading.role {
        Role::Primary | Role::Secondary => State::Ready,
        Role::Preparing => State::Waits("it tries to become primary".to_owned()),
        Role::Initializing => State::Waits("it catches up with the others".to_owned()),
        Role::Inactive => State::Waits("it is not a member, or knows no members".to_owned()),
    }
}
