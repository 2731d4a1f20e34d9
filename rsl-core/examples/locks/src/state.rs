//! The replicated state: who has which lock, with which fencing number, and until when.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use rsl_core::replicated::{Application, Timed};
use serde::{Deserialize, Serialize};

/// A lock is free again after this time without renewal. An outage of the set does not count.
pub const LEASE: Duration = Duration::from_secs(30);
/// While leases exist, the state asks for the time this often. A longer silence is therefore an outage.
pub const TICK: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Holder {
    pub owner: String,
    pub fencing: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Lock {
    holder: Holder,
    expires: SystemTime,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Locks {
    pub locks: BTreeMap<String, Lock>,
    last_fencing: u64,
    /// The time that the members agree on, since 1970. Their own clocks would give each another result.
    now: Duration,
}

#[derive(Serialize, Deserialize)]
pub enum Command {
    /// Takes a lock with a fresh fencing number. Its present owner may do that too, as after a restore.
    Lock { name: String, owner: String },
    /// Starts the lease again, and keeps the fencing number.
    Renew { name: String, owner: String },
    /// Ends the lease.
    Unlock { name: String, owner: String },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum Refusal {
    HeldBy(String),
    NotHeld,
}

rsl_core::json_codec!(Command, Refusal);

impl Locks {
    pub fn holder(&self, name: &str) -> Option<Holder> {
        self.locks.get(name).map(|lock| lock.holder.clone())
    }

    fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + self.now
    }

    /// A restore takes a counter back, so it would repeat its numbers. The time continues.
    fn next_fencing(&mut self) -> u64 {
        let micros = u64::try_from(self.now.as_micros()).expect("the time of a set has 64 bits");
        self.last_fencing = micros.max(self.last_fencing + 1);
        self.last_fencing
    }

    fn lock_of(&mut self, name: &str, owner: &str) -> Result<&mut Lock, Refusal> {
        let lock = self.locks.get_mut(name).ok_or(Refusal::NotHeld)?;
        if lock.holder.owner == owner { Ok(lock) } else { Err(Refusal::HeldBy(lock.holder.owner.clone())) }
    }
}

impl Application for Locks {
    type Command = Command;
    /// The fencing number of the lock.
    type Answer = Result<u64, Refusal>;

    fn apply(&mut self, command: Command) -> Result<u64, Refusal> {
        let expires = self.now() + LEASE;
        match command {
            Command::Lock { name, owner } => {
                if let Err(Refusal::HeldBy(other)) = self.lock_of(&name, &owner) {
                    return Err(Refusal::HeldBy(other));
                }
                let fencing = self.next_fencing();
                self.locks.insert(name, Lock { holder: Holder { owner, fencing }, expires });
                Ok(fencing)
            }
            Command::Renew { name, owner } => {
                let lock = self.lock_of(&name, &owner)?;
                lock.expires = expires;
                Ok(lock.holder.fencing)
            }
            Command::Unlock { name, owner } => {
                let fencing = self.lock_of(&name, &owner)?.holder.fencing;
                self.locks.remove(&name);
                Ok(fencing)
            }
        }
    }

    rsl_core::serde_state!(Locks);

    fn timed(&mut self) -> Option<&mut dyn Timed> {
        Some(self)
    }
}

impl Timed for Locks {
    fn advance(&mut self, now: SystemTime) {
        // No owner could renew while the alarm was overdue. The time before it still counts, so that an idle
        // lease ends even if every tick is late.
        let outage = self.alarm().and_then(|due| now.duration_since(due).ok()).unwrap_or_default();
        for lock in self.locks.values_mut() {
            // The limit matters after an operator has set the time back.
            lock.expires = (lock.expires + outage).min(now + LEASE);
        }
        self.locks.retain(|_, lock| lock.expires > now);
        self.now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    }

    fn alarm(&self) -> Option<SystemTime> {
        let first_expiry = self.locks.values().map(|lock| lock.expires).min()?;
        Some(first_expiry.min(self.now() + TICK))
    }
}
