//! Whether the set stands by a base: what the base says of itself, what its source has shown, and what the
//! log has decided since.

use std::io::Seek as _;
use std::path::Path;

use rsl_core::types::Decree;
use rsl_core_node::replicated::{Basis, DigestRecord, Kind, Request, load_head, saved_by};
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::{CheckpointReader, Disk, OpenMode};
use serde::{Deserialize, Serialize};

use super::names::Base;

/// What is known about the source of a base.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Standing {
    /// A checkpoint, or a copy of a state that has matched the set's digest or has none.
    Confirmed,
    /// A copy of a state on disk, with the random number of the process that can confirm it.
    Awaits(u64),
    /// Such a copy whose source is unknown.
    Unconfirmed,
    /// The source had another state than the set. Only `--base` takes it.
    Withdrawn,
}

/// A base with what its file says.
#[derive(Clone, Copy, Debug)]
pub(super) struct Held {
    pub(super) base: Base,
    pub(super) standing: Standing,
    pub(super) len: u64,
    /// It is a copy of a state on disk, and no checkpoint.
    pub(super) is_copy: bool,
    /// The build that it needs, if that was newer than the set [V7-63].
    pub(super) newer_build: Option<u32>,
    /// The version of the set. `None` unless the service is a `Replicated`.
    pub(super) version: Option<u32>,
}

impl Held {
    /// `standing` is `None` if no index names the base.
    pub(super) fn read(
        disk: &dyn Disk,
        dir: &Path,
        base: Base,
        standing: Option<Standing>,
    ) -> Result<Held, String> {
        let failed = |why: &dyn std::fmt::Display| format!("{}: {why}", base.name());
        let file = disk.open(&dir.join(base.name()), OpenMode::Read).map_err(|why| failed(&why))?;
        let len = file.size().map_err(|why| failed(&why))?;
        let mut state = CheckpointReader::new(file).map_err(|why| failed(&why))?;
        let header = state.header();
        // Only a header that a tool has made begins a configuration with ballot 1.
        let is_copy = header.next_vote.ballot().id == 1
            && header.configuration.as_ref().is_some_and(|first| first.initial_decree == header.executed);
        let newer_build = saved_by(&mut state).ok().filter(|version| *version > 0);
        state.rewind().map_err(|why| failed(&why))?;
        let version = match load_head(&mut state) {
            Ok((rules, ..)) => Some(rules.version),
            Err(why) if state.has_failed() => return Err(failed(&why)),
            Err(_) => None,
        };
        let unnamed = if is_copy && version.is_some() { Standing::Unconfirmed } else { Standing::Confirmed };
        Ok(Held { base, standing: standing.unwrap_or(unnamed), len, is_copy, newer_build, version })
    }

    /// Whether it ranks first in a set that has reached `version`.
    pub(super) fn is_first(&self, version: u32) -> bool {
        self.standing == Standing::Confirmed && self.newer_build.is_none_or(|build| build <= version)
    }

    /// If this base may lack the chosen state, returns the lowest decree of one that has it. A member saves
    /// no checkpoint that contradicts the digest, but gives its state on disk away until it sees the record.
    pub(super) fn lacks(&self, choice: Choice) -> Option<Decree> {
        let lowest = Decree(if self.is_copy { choice.recorded } else { choice.decree });
        (self.version.is_some() && self.base.decree < lowest).then_some(lowest)
    }
}

/// A digest that `rsl choose-state` has put into the log [V7-58].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Choice {
    /// The decree of the chosen state, and that of the entry with its digest.
    pub(super) decree: u64,
    pub(super) recorded: u64,
}

/// What the log has decided about the states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Decisions {
    /// The last entry that was noted.
    pub(super) through: u64,
    pub(super) version: u32,
    /// The first record of the newest choice. The members save a checkpoint after it.
    pub(super) choice: Option<Choice>,
    /// The newest record that has changed the chosen digest. One choice lasts for some seconds of writes,
    /// but a second choice looks the same if no majority has agreed in between.
    pub(super) newest_chosen: Option<Choice>,
    /// The decree of the last digest, and its value if an operator has chosen it.
    digest_decree: u64,
    chosen_digest: Option<u64>,
}

impl Decisions {
    /// For a reading of the log that begins after `decree`.
    pub(super) fn after(decree: Decree) -> Decisions {
        Decisions { through: decree.0, ..Decisions::default() }
    }

    pub(super) fn note(&mut self, vote: &Vote) {
        self.through = vote.decree().0;
        for request in vote.request_slices().filter_map(|request| Request::parse(request).ok()) {
            match request.kind {
                Kind::Version(version) => self.version = self.version.max(version),
                // As for the members, only the first digest of a decree counts.
                Kind::Digest(record) if record.decree.0 > self.digest_decree => self.note_digest(record),
                _ => {}
            }
        }
    }

    fn note_digest(&mut self, record: DigestRecord) {
        let chosen = (record.basis == Basis::Operator).then_some(record.digest);
        if chosen.is_some() && chosen != self.chosen_digest {
            self.newest_chosen = Some(Choice { decree: record.decree.0, recorded: self.through });
            if self.chosen_digest.is_none() {
                self.choice = self.newest_chosen;
            }
        }
        self.digest_decree = record.decree.0;
        self.chosen_digest = chosen;
    }

    /// The version of the set, which a base shows too if the entry that has raised it is not archived.
    pub(super) fn version_with(&self, bases: &[Held]) -> u32 {
        bases.iter().filter_map(|held| held.version).fold(self.version, u32::max)
    }
}
