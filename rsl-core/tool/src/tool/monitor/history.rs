//! The recent status samples of all replicas.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use rsl_core::types::MemberSet;
use rsl_core_protocol::wire::admin::Description;

use crate::common::text_input::values::resolve;
use crate::tool::ask::{self, Answer};

/// The number of samples kept: ten minutes at the default interval.
const MAX_SAMPLES: usize = 300;

/// The role numbers of a StatusResponse [WIRE-96].
pub(in crate::tool) const INACTIVE: u32 = 0;
pub(in crate::tool) const PRIMARY: u32 = 1;
pub(in crate::tool) const SECONDARY: u32 = 2;

/// The status that one replica reported.
#[derive(Clone, Debug)]
pub(in crate::tool) struct ReplicaStatus {
    pub(in crate::tool) member: String,
    /// The number of its role.
    pub(in crate::tool) role: u32,
    pub(in crate::tool) decree: u64,
    /// The number of decrees that it lacks. [`History::add`] sets it.
    pub(in crate::tool) lag: u64,
    pub(in crate::tool) ballot: u32,
    pub(in crate::tool) ballot_of: String,
    pub(in crate::tool) configuration: u32,
    pub(in crate::tool) version: u16,
    /// The first decree in its log.
    pub(in crate::tool) log_from: u64,
    /// The decree and size of its newest checkpoint.
    pub(in crate::tool) checkpoint: Option<(u64, u64)>,
    /// The set that it belongs to, once its members have agreed on it. Legacy replicas do not know it.
    pub(in crate::tool) set: Option<String>,
    pub(in crate::tool) is_legacy: bool,
    pub(in crate::tool) is_witness: bool,
    /// Why it is not ready, if it has described itself.
    pub(in crate::tool) unready: Option<String>,
    /// It has described itself, which a legacy replica cannot do.
    pub(in crate::tool) is_described: bool,
    /// The random number of its process. A legacy replica has none.
    pub(in crate::tool) process: Option<u64>,
    /// If it leads, the members that have recently acknowledged a log entry.
    pub(in crate::tool) followers: Vec<String>,
}

impl ReplicaStatus {
    pub(in crate::tool) fn new(answer: &Answer, description: Option<&Description>) -> ReplicaStatus {
        let Answer { status, announcement } = answer;
        let header = &status.header;
        let log = &status.log;
        ReplicaStatus {
            member: header.member.to_string(),
            role: status.state,
            decree: header.decree.0,
            lag: 0,
            ballot: header.ballot.id,
            ballot_of: header.ballot.member.to_string(),
            configuration: header.configuration,
            version: ask::version(answer),
            log_from: log.min_decree_in_log.0,
            checkpoint: (log.checkpointed_decree.0 > 0)
                .then_some((log.checkpointed_decree.0, log.checkpoint_size)),
            set: answer.settled_set().map(|set| set.to_string()),
            is_legacy: announcement.is_none(),
            is_witness: answer.is_witness(),
            is_described: description.is_some(),
            process: announcement.map(|announced| announced.incarnation),
            followers: description
                .iter()
                .flat_map(|it| &it.followers)
                .map(|(id, _)| id.to_string())
                .collect(),
            unready: description.map(|description| description.unready.clone()).filter(|why| !why.is_empty()),
        }
    }
}

/// The answers of all replicas at one time, in the order of their addresses.
#[derive(Clone, Debug)]
pub(in crate::tool) struct Sample {
    pub(in crate::tool) at: Instant,
    pub(in crate::tool) replicas: Vec<Result<ReplicaStatus, String>>,
}

impl Sample {
    /// The replicas that answered.
    pub(in crate::tool) fn answered(&self) -> impl Iterator<Item = &ReplicaStatus> {
        self.replicas.iter().filter_map(|replica| replica.as_ref().ok())
    }

    /// The newest decree that any replica knows.
    pub(in crate::tool) fn newest(&self) -> u64 {
        self.answered().map(|status| status.decree).max().unwrap_or(0)
    }
}

/// Strips the address from an error message, because every view shows it already.
pub(in crate::tool) fn reason(error: String) -> String {
    let with_address = error.strip_prefix("learn port ").or_else(|| error.strip_prefix("port "));
    let without_address = with_address.and_then(|rest| rest.split_once(": "));
    without_address.map(|(_, reason)| reason.to_owned()).unwrap_or(error)
}

/// Whether an address is one of `others`, as it is written or resolved.
fn is_among(address: &str, others: &[String]) -> bool {
    let resolved = |name: &str| resolve(name).unwrap_or_default();
    let own = resolved(address);
    others.iter().any(|other| other == address || resolved(other).iter().any(|found| own.contains(found)))
}

/// The replicas' addresses and their most recent samples. A replica has the same index in `addresses`, in
/// `ids`, and in the `replicas` of each sample.
#[derive(Debug)]
pub(in crate::tool) struct History {
    pub(in crate::tool) addresses: Vec<String>,
    pub(in crate::tool) samples: VecDeque<Sample>,
    /// The id that each address has given last, however long ago.
    pub(in crate::tool) ids: Vec<Option<String>>,
    /// The members, if a replica has told them.
    pub(in crate::tool) members: Option<MemberSet>,
    /// The number of addresses from the command line. They come first, followed by the discovered members.
    named: usize,
}

impl History {
    pub(in crate::tool) fn new(addresses: Vec<String>) -> History {
        let named = addresses.len();
        History { ids: vec![None; named], addresses, samples: VecDeque::new(), members: None, named }
    }

    /// Replaces the discovered members with these. The addresses from the command line stay.
    pub(in crate::tool) fn follow(&mut self, members: MemberSet) {
        self.drop_former_members(&members);
        self.add_new_members(&members);
        self.members = Some(members);
    }

    /// Forgets the discovered replicas that `members` does not list at their address, and those that have
    /// turned out to be at an address from the command line.
    fn drop_former_members(&mut self, members: &MemberSet) {
        for index in (self.named..self.addresses.len()).rev() {
            let is_listed = members.nodes.iter().any(|node| {
                ask::learn_address(node) == self.addresses[index]
                    && Some(node.id.to_string()) == self.ids[index]
            });
            if is_listed && !self.ids[..self.named].contains(&self.ids[index]) {
                continue;
            }
            self.addresses.remove(index);
            self.ids.remove(index);
            for sample in &mut self.samples {
                drop(sample.replicas.remove(index));
            }
        }
    }

    fn add_new_members(&mut self, members: &MemberSet) {
        for node in &members.nodes {
            let address = ask::learn_address(node);
            let id = Some(node.id.to_string());
            if self.ids.contains(&id) {
                continue;
            }
            // The member may be at an address from the command line that has never answered.
            let ports = [address.clone(), format!("{}:{}", ask::host(node), node.rsl_port)];
            let is_named =
                |index: &usize| self.ids[*index].is_none() && is_among(&self.addresses[*index], &ports);
            if let Some(index) = (0..self.named).find(is_named) {
                self.ids[index] = id;
                continue;
            }
            self.addresses.push(address);
            self.ids.push(id);
            for sample in &mut self.samples {
                sample.replicas.push(Err("it was not asked yet".to_owned()));
            }
        }
    }

    /// The indexes in `addresses` of all replicas but those known to have no vote.
    pub(in crate::tool) fn voters(&self) -> impl Iterator<Item = usize> {
        let non_voters = self.members.iter().flat_map(|set| &set.nodes).filter(|node| !node.is_voting());
        let non_voters: Vec<_> = non_voters.map(|node| Some(node.id.to_string())).collect();
        (0..self.ids.len()).filter(move |index| !non_voters.contains(&self.ids[*index]))
    }

    /// Names the replica at `index` by its address, and by its id if that is known.
    pub(in crate::tool) fn name(&self, index: usize) -> String {
        let address = &self.addresses[index];
        self.ids[index].as_ref().map_or_else(|| address.clone(), |id| format!("{id} at {address}"))
    }

    /// Adds a sample, and measures each replica's lag. Replicas answer at different moments, so a lag is the
    /// distance to what any of them had in the previous sample. One that did not answer then counts with its
    /// present decree, which can only overstate a lag. Returns whether there is such a replica.
    pub(in crate::tool) fn add(&mut self, mut sample: Sample) -> bool {
        let earlier = |index: usize| self.last()?.replicas[index].as_ref().ok();
        let newcomers = sample.replicas.iter().enumerate().filter(|(index, _)| earlier(*index).is_none());
        let of_newcomers = newcomers.filter_map(|(_, replica)| Some(replica.as_ref().ok()?.decree)).max();
        let expected = of_newcomers.max(self.last().map(Sample::newest)).unwrap_or(0);
        for status in sample.replicas.iter_mut().flatten() {
            status.lag = expected.saturating_sub(status.decree);
        }

        if self.samples.len() == MAX_SAMPLES {
            self.samples.pop_front();
        }
        for (id, replica) in self.ids.iter_mut().zip(&sample.replicas) {
            if let Ok(status) = replica {
                *id = Some(status.member.clone());
            }
        }
        self.samples.push_back(sample);
        of_newcomers.is_some()
    }

    pub(in crate::tool) fn last(&self) -> Option<&Sample> {
        self.samples.back()
    }

    /// How long `holds` has been true without interruption, up to the latest sample.
    pub(in crate::tool) fn duration_while(&self, holds: impl Fn(&Sample) -> bool) -> Duration {
        let Some(last) = self.last() else { return Duration::ZERO };
        let first = self.samples.iter().rev().take_while(|sample| holds(sample)).last();
        first.map_or(Duration::ZERO, |first| last.at - first.at)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use bytes::Bytes;
    use rsl_core::types::Node;

    use super::*;

    fn one_member() -> MemberSet {
        let node = Node {
            id: "1".parse().unwrap(),
            ip: Ipv4Addr::LOCALHOST,
            rsl_port: 4000,
            learn_port: 4001,
            app_port: 0,
            host_name: Bytes::new(),
        };
        MemberSet { nodes: vec![node], cookie: Bytes::new() }
    }

    #[test]
    fn a_named_member_that_has_never_answered_counts_once() {
        for address in ["127.0.0.1:4000", "127.0.0.1:4001", "1@127.0.0.1:4000"] {
            let mut history = History::new(vec![address.to_owned()]);
            history.follow(one_member());
            assert_eq!(history.addresses, [address]);
        }
    }

    #[test]
    fn a_member_at_another_named_address_counts_once_when_it_has_answered() {
        let mut history = History::new(vec!["127.0.0.2:4000".to_owned()]);
        history.follow(one_member());
        assert_eq!(history.addresses.len(), 2);
        history.ids[0] = Some("1".to_owned());
        history.follow(one_member());
        assert_eq!(history.addresses, ["127.0.0.2:4000"]);
    }

    #[test]
    fn a_reason_loses_its_address_and_nothing_else() {
        for (error, expected) in [
            ("port 127.0.0.1:4000: Connection refused", "Connection refused"),
            ("learn port [::1]:4001: bad answer: too short", "bad answer: too short"),
            ("no thread to ask it: out of memory", "no thread to ask it: out of memory"),
        ] {
            assert_eq!(reason(error.to_owned()), expected);
        }
    }
}
