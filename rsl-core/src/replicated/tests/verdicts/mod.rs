//! Builds of a service that disagree, rollbacks, and the operator's choice of a state.
//! This file has the builds, which the tests install with a state in memory or on disk.

mod in_memory;
mod on_disk;
mod with_witness;

use super::*;
use crate::node::Order;
use crate::replica::shared::LoopMessage;
use crate::wire::admin::Findings;

/// The command that a build may get wrong.
const RARE: u64 = 13;

#[derive(Clone, Copy, Debug, Default)]
struct Build {
    version: u32,
    /// What it adds to a rare command.
    mistake: u64,
    digest_time: Duration,
    /// The version in which it declares that its digest has changed.
    digest_since: u32,
    digest_fails: bool,
}

const OLD: Build =
    Build { version: 1, mistake: 0, digest_time: Duration::ZERO, digest_since: 0, digest_fails: false };
const NEW: Build = Build { version: 2, ..OLD };
const WRONG: Build = Build { mistake: 1000, ..NEW };
/// Its digest is too slow for the check of a store at the start.
const SLOW: Build = Build { digest_time: Duration::from_millis(300), ..NEW };

/// A sum, which version 2 saves in a form that version 1 reads as 0.
struct Sum(u64, Build);

impl Application for Sum {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, more: u64) {
        self.0 += more + if more == RARE { self.1.mistake } else { 0 };
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        write!(into, "{}{}", if self.1.version > 1 { "sum " } else { "" }, self.0)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let text = io::read_to_string(from)?;
        self.0 = text.trim_start_matches(if self.1.version > 1 { "sum " } else { "" }).parse().unwrap_or(0);
        Ok(())
    }

    fn state_digest(&self) -> Option<&dyn StateDigest> {
        Some(self)
    }

    fn service_version(&self) -> u32 {
        self.1.version
    }

    fn digest_changed_in_service_version(&self) -> u32 {
        self.1.digest_since
    }
}

impl StateDigest for Sum {
    fn digest(&self) -> StoreResult<u64> {
        std::thread::sleep(self.1.digest_time);
        if self.1.digest_fails {
            return Err("no such column".into());
        }
        Ok(self.0)
    }
}

pub(super) fn findings<A: Replicable>(member: &Replicated<A>) -> Findings {
    *member.inner.replica.ask(LoopMessage::Findings).unwrap_or_default()
}

/// Repeats the order, as the tool does, until all these members have this sum and nothing is left to do.
async fn choose<A: Replicable>(members: &[&Replicated<A>], sum: fn(&A) -> u64, right: u64) {
    until(|| {
        members[0].inner.replica.ask(|done| LoopMessage::Order(Order::ChooseState, done)).unwrap().unwrap();
        members.iter().all(|member| {
            let found = findings(member);
            let is_confirmed =
                found.service.is_some_and(|report| report.reproduced > Some(crate::types::Decree::ZERO));
            is_confirmed
                && found.differences.is_empty()
                && !found.is_under_repair
                && member.read_local(sum) == Ok(right)
        })
    })
    .await;
}
