//! The recent status samples of all replicas.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use rsl_core::wire::{Announcement, StatusResponse};

use crate::ask::Answer;

/// The number of samples kept: ten minutes at the default interval.
const MOST_SAMPLES: usize = 300;

/// The role numbers of a StatusResponse [WIRE-96].
pub(super) const INACTIVE: u32 = 0;
pub(super) const PRIMARY: u32 = 1;
pub(super) const SECONDARY: u32 = 2;

/// The status that one replica reported.
#[derive(Clone, Debug)]
pub(super) struct Said {
    pub(super) member: String,
    /// The number of its role.
    pub(super) role: u32,
    pub(super) decree: u64,
    pub(super) ballot: u32,
    pub(super) ballot_of: String,
    pub(super) configuration: u32,
    pub(super) version: u16,
    /// The first decree in its log.
    pub(super) log_from: u64,
    /// The decree and size of its newest checkpoint.
    pub(super) checkpoint: Option<(u64, u64)>,
    /// The set that it belongs to, once its members have agreed on it. Legacy replicas do not know it.
    pub(super) set: Option<String>,
    pub(super) is_legacy: bool,
}

impl Said {
    fn new(status: &StatusResponse, announcement: Option<&Announcement>) -> Said {
        let header = &status.header;
        let log = &status.log;
        Said {
            member: header.member.to_string(),
            role: status.state,
            decree: header.decree.0,
            ballot: header.ballot.id,
            ballot_of: header.ballot.member.to_string(),
            configuration: header.configuration,
            version: header.version.number(),
            log_from: log.min_decree_in_log.0,
            checkpoint: (log.checkpointed_decree.0 > 0)
                .then_some((log.checkpointed_decree.0, log.checkpoint_size)),
            set: announcement.and_then(|announcement| announcement.claim.settled).map(|set| set.to_string()),
            is_legacy: announcement.is_none(),
        }
    }
}

/// The answers of all replicas at one time, in the order of their addresses.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) at: Instant,
    pub(super) replicas: Vec<Result<Said, String>>,
}

impl Sample {
    pub(super) fn new(at: Instant, answers: Vec<Result<Answer, String>>) -> Sample {
        let said = |(status, announcement): Answer| Said::new(&status, announcement.as_ref());
        let replicas = answers.into_iter().map(|answer| answer.map(said).map_err(reason));
        Sample { at, replicas: replicas.collect() }
    }

    /// The replicas that answered.
    pub(super) fn answered(&self) -> impl Iterator<Item = &Said> {
        self.replicas.iter().filter_map(|replica| replica.as_ref().ok())
    }

    /// The newest decree that any replica knows.
    pub(super) fn newest(&self) -> u64 {
        self.answered().map(|said| said.decree).max().unwrap_or(0)
    }
}

/// Strips the address from an error message, because every view shows it already.
fn reason(error: String) -> String {
    let without_address = error.strip_prefix("learn port ").and_then(|rest| rest.split_once(": "));
    without_address.map(|(_, reason)| reason.to_owned()).unwrap_or(error)
}

/// The replicas' addresses and their most recent samples.
#[derive(Debug)]
pub(super) struct History {
    pub(super) addresses: Vec<String>,
    pub(super) samples: VecDeque<Sample>,
    /// The id that each address has given last, however long ago.
    pub(super) ids: Vec<Option<String>>,
}

impl History {
    pub(super) fn new(addresses: Vec<String>) -> History {
        History { ids: vec![None; addresses.len()], addresses, samples: VecDeque::new() }
    }

    pub(super) fn add(&mut self, sample: Sample) {
        if self.samples.len() == MOST_SAMPLES {
            self.samples.pop_front();
        }
        for (id, replica) in self.ids.iter_mut().zip(&sample.replicas) {
            if let Ok(said) = replica {
                *id = Some(said.member.clone());
            }
        }
        self.samples.push_back(sample);
    }

    pub(super) fn last(&self) -> Option<&Sample> {
        self.samples.back()
    }

    /// How long `holds` has been true without interruption, up to the latest sample.
    pub(super) fn since(&self, holds: impl Fn(&Sample) -> bool) -> Duration {
        let Some(last) = self.last() else { return Duration::ZERO };
        let first = self.samples.iter().rev().take_while(|sample| holds(sample)).last();
        first.map_or(Duration::ZERO, |first| last.at - first.at)
    }
}
