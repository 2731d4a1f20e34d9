//! Polls the replicas of a set, and finds the members that were not named.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rsl_core::types::{Decree, MemberSet};
use rsl_core_protocol::wire::admin::Description;

use super::history::{History, ReplicaStatus, Sample, reason};
use super::swap::LAG_TOLERANCE;
use crate::tool::ask;

/// The timeout for polling one replica.
pub(in crate::tool) const TIMEOUT: Duration = Duration::from_secs(3);

/// Adds samples to a history.
pub(in crate::tool) struct Watcher {
    pub(in crate::tool) history: Arc<Mutex<History>>,
    /// The configuration, and the newest checkpoint, at which the members were last looked for.
    source: Option<MemberSource>,
    /// The latest sample shows a lag, but has compared answers from different moments.
    doubts_lag: bool,
}

impl Watcher {
    pub(in crate::tool) fn new(history: History) -> Watcher {
        Watcher { history: Arc::new(Mutex::new(history)), source: None, doubts_lag: false }
    }

    /// Asks every replica. Asks again if they tell of further members, and if a lag may be overstated.
    pub(in crate::tool) fn poll(&mut self) {
        let addresses_have_changed = self.sample();
        if addresses_have_changed {
            self.sample();
        }
        if self.doubts_lag {
            self.sample();
        }
    }

    /// Adds a sample, and looks for the members if they are unknown or the configuration has changed. Returns
    /// whether the addresses have changed.
    fn sample(&mut self) -> bool {
        let addresses = self.history.lock().addresses.clone();
        let replies = ask::for_all(&addresses, |name| {
            let (port, answer) = ask::find(name, TIMEOUT)?;
            Ok(Reply { port, answer, description: ask::describe_at(port, &answer, TIMEOUT) })
        });
        let replicas = replies.iter().map(|reply| match reply {
            Ok(reply) => Ok(ReplicaStatus::new(&reply.answer, reply.description.as_ref())),
            Err(why) => Err(reason(why.clone())),
        });
        let may_overstate =
            self.history.lock().add(Sample { at: Instant::now(), replicas: replicas.collect() });
        let shows_lag = |sample: &Sample| sample.answered().any(|status| status.lag > LAG_TOLERANCE);
        self.doubts_lag = may_overstate && self.history.lock().last().is_some_and(shows_lag);

        let replies: Vec<Reply> = replies.into_iter().flatten().collect();
        let Some(members) = self.discover_members(&replies) else { return false };
        if members.nodes.is_empty() {
            return false;
        }
        let mut history = self.history.lock();
        history.follow(members);
        history.addresses != addresses
    }

    /// The members of the newest configuration. `None` if the history has them already, or no replica tells
    /// them.
    fn discover_members(&mut self, replies: &[Reply]) -> Option<MemberSet> {
        let newest = replies.iter().map(Reply::source).max()?;
        let previous = self.source.replace(newest);
        let is_new_configuration =
            previous.is_none_or(|previous| previous.configuration != newest.configuration);
        if is_new_configuration {
            // The known members are out of date.
            self.history.lock().members = None;
        } else if self.history.lock().members.is_some() {
            return None;
        }

        let mut descriptions = replies.iter().filter_map(|reply| reply.description.as_ref());
        if let Some(current) =
            descriptions.find(|description| description.configuration == newest.configuration)
        {
            return Some(current.members.clone());
        }

        // A legacy replica shows its members only in a checkpoint, which is not worth reading twice.
        if previous == Some(newest) {
            return None;
        }
        replies
            .iter()
            .filter(|reply| reply.source().configuration == newest.configuration)
            .find_map(|reply| ask::members_in_checkpoint(reply.port, &reply.answer.status, TIMEOUT))
    }
}

/// What one replica has answered to a poll.
struct Reply {
    /// Its learn port.
    port: SocketAddr,
    answer: ask::Answer,
    description: Option<Description>,
}

impl Reply {
    fn source(&self) -> MemberSource {
        let status = &self.answer.status;
        MemberSource {
            configuration: status.header.configuration,
            checkpoint: status.log.checkpointed_decree,
        }
    }
}

/// The configuration and the newest checkpoint of a replica, from which its members can be learned.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct MemberSource {
    configuration: u32,
    checkpoint: Decree,
}
