//! What a seed determines: the cluster, its settings, the network's delays and losses, and the faults with
//! their times.

mod decay;
mod defaults;
mod durations;
mod fault;
mod limits;
mod node;
mod service;
mod sites;
mod slips;
mod swarm;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::rng::Rng;
use crate::faults::loss::losses;
pub use defaults::Defaults;
use defaults::is_recommended;
pub(super) use durations::Durations;
pub(super) use fault::{Fault, Stop};
use fault::{draw_liar, faults, stops_and_copies, storage_damage};
use node::NodePlan;
use rsl_core_protocol::engine::{Parameters, Window};
use rsl_core_protocol::types::{MemberId, MemberSet, Node, ProtocolVersion};
use rsl_core_storage::Retention;
pub(super) use service::{Incident, Service};
use sites::Sites;
pub(super) use slips::{Slips, Step};

/// Learn port of every member.
pub(super) const LEARN_PORT: u16 = 20001;

/// A packet of at least this size counts as long, and takes [`Plan::long_packet_takes`] to arrive.
pub(super) const LONG_PACKET: usize = 30_000;
/// How long a healed cluster without legacy members may take for each goal of the liveness phase.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(120);

/// How much is simulated for a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// Short runs, for every change.
    Ci,
    /// Longer runs.
    Nightly,
    /// Clusters of three and five, in which some members run the model of the legacy library. Any 240
    /// consecutive seeds cover every split in every version. Faults that a legacy replica is known not to
    /// survive are left out, see `docs/spec/verification.md`.
    Mixed,
    /// Short runs with many votes in flight. Configurations change and logs are deleted often, so that
    /// deposed primaries with a long tail of votes have to copy checkpoints.
    Pipelining,
    /// Short runs of three members, one of them with a disk that often damages what it has stored. Even seeds
    /// are otherwise like [`Pipelining`](Self::Pipelining).
    Damage,
    /// Short runs in which a minority stays broken when the other faults end, so that a bare majority has to
    /// make progress. Even seeds are otherwise like [`Pipelining`](Self::Pipelining).
    Minority,
    /// Short runs in which each seed draws its own kinds of faults, in any combination, also beyond the fault
    /// model.
    Swarm,
    /// Small sets with the shipped defaults, and an operator's mistakes: two processes with one id, differing
    /// lists of members, old and wiped directories, restored machines, and a second set.
    Belonging,
    /// Like [`Swarm`](Self::Swarm), and an operator rolls right and wrong builds of a `Replicated` out and
    /// back.
    Releases,
    /// Sets without faults, whose workload runs with and without the limit on a member's writes.
    Overload,
}

/// Delays and losses of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Weather {
    pub(super) delay: Duration,
    pub(super) jitter: Duration,
    /// This rate and the following ones are per 1000 messages.
    pub(super) lost: u64,
    pub(super) doubled: u64,
    pub(super) damaged: u64,
    /// Messages that take up to a hundred times longer.
    pub(super) late: u64,
    /// Messages of which a copy arrives at any later time, out of order.
    pub(super) echoed: u64,
}

impl Weather {
    /// The network of the liveness phase: short delays, and no faults.
    pub(super) const FAIR: Weather = Weather {
        delay: Duration::from_micros(200),
        jitter: Duration::from_micros(300),
        lost: 0,
        doubled: 0,
        damaged: 0,
        late: 0,
        echoed: 0,
    };
}

/// Everything that is drawn before a run starts.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) seed: u64,
    /// The protocol version in which each node first starts.
    pub(super) versions: Vec<ProtocolVersion>,
    /// Which nodes begin as the model of the legacy library.
    pub(super) begins_as_legacy: Vec<bool>,
    /// The size of the first configuration. The other nodes may join later.
    pub(super) initial: usize,
    /// The replicas start without a list of members, and a Bootstrap call supplies it.
    pub(super) bootstrap: bool,
    /// The set is a new service, which begins only after `rsl init` at its founders.
    pub(super) needs_marks: bool,
    /// The lowest protocol version that any node uses.
    pub(super) lowest: ProtocolVersion,
    /// A restart may change the node's protocol version.
    pub(super) upgrades: bool,
    pub(super) settings: Parameters,
    /// The shipped defaults that supply the timers and switches. `None`: they are drawn.
    pub(super) defaults: Option<Defaults>,
    /// Half of the starts, drawn at random, use these defaults instead of `settings`.
    pub(super) other_defaults: Option<Defaults>,
    pub(super) retention: Retention,
    pub(super) weather: Weather,
    /// Mean time between client calls.
    pub(super) load: Duration,
    /// Consistent reads in 1000 client calls.
    pub(super) reads: u64,
    /// Requests in 1000 client calls, until the faults end.
    pub(super) writes: u64,
    pub(super) long_requests: bool,
    /// The usual duration of a sync.
    pub(super) sync: Duration,
    pub(super) durations: Durations,
    /// Turns continue while the log is written, as the contract of effects allows. Otherwise the loop waits
    /// for the write.
    pub(super) writes_aside: bool,
    /// How many bytes of a log are preallocated with zeroes at a time. It is 0 in a cluster with legacy
    /// replicas [DEC-20].
    pub(super) zeroes_ahead: usize,
    /// Logs are made durable by a journal, whose files have this size.
    pub(super) journal: Option<u64>,
    /// The journal is in persistent memory.
    pub(super) journal_in_memory: bool,
    /// How long faults are injected.
    pub(super) safety: Duration,
    /// The nodes whose application often fails to load a checkpoint.
    pub(super) frail: Vec<usize>,
    /// A primary that hands over continues as a secondary.
    pub(super) steps_down_in_place: bool,
    /// Replicas repair damaged logs.
    pub(super) repairs: bool,
    /// How many votes a primary may have in flight (version 7).
    pub(super) window: Option<Window>,
    /// The node that may report one wrong value. There is one only if the other members are a majority, and
    /// none of them is legacy.
    pub(super) liar: Option<usize>,
    /// A minority stays broken when the other faults end.
    pub(super) loses_minority: bool,
    /// Any number of members may lose data at once. The set may then stop serving, but the safety rules still
    /// hold.
    pub(super) exceeds_model: bool,
    /// Per 1000 members of a new configuration, how many are non-voting.
    pub(super) non_voting: u64,
    pub(super) service: Service,
    pub(super) node: NodePlan,
    pub(super) sites: Sites,
    /// A primary refuses a change of members unless a majority of the new members runs.
    pub(super) checks_changes: bool,
    /// The node that asks for leadership.
    pub(super) preferred: Option<usize>,
    /// How long the copy of a checkpoint takes, also when the faults have ended.
    pub(super) copy_takes: Duration,
    /// How long a packet with a [`Fault::LongRequest`] takes, also when the faults have ended.
    pub(super) long_packet_takes: Duration,
    /// Per 1000 ends of a process, how often another fault of the plan then hits the same node.
    pub(super) follow_ups: u64,
    /// Per 1000 role changes, how often the node's outgoing messages are then blocked for a moment.
    pub(super) interruptions: u64,
    /// `Some` if the faults include an operator's slips.
    pub(super) slips: Option<Slips>,
    /// The faults with their times since the beginning of the run, in that order.
    pub(super) faults: Vec<(Duration, Fault)>,
}

impl Plan {
    pub(super) fn new(seed: u64, profile: Profile) -> Plan {
        Plan::at_one_site(seed, profile).with_sites()
    }

    /// The plan of a seed without witnesses, ranks and compression.
    pub(super) fn at_one_site(seed: u64, profile: Profile) -> Plan {
        let mut plan = Plan::of_profile(seed, profile).with_decay(profile);
        plan.needs_marks = profile != Profile::Mixed && Rng::new(seed, 91).chance(400);
        plan
    }

    /// Draws a plan. Many features draw from a numbered random stream of their own, so that a change to one
    /// leaves the other draws of a seed alone.
    fn of_profile(seed: u64, profile: Profile) -> Plan {
        let is_recommended = profile != Profile::Mixed && is_recommended(seed);
        if matches!(profile, Profile::Swarm | Profile::Releases) {
            return Plan::swarm(seed, is_recommended)
                .with_node()
                .with_recommendation(is_recommended)
                .with_defaults()
                .with_mistakes(profile)
                .with_durations()
                .with_slips()
                .with_defect();
        }
        if profile == Profile::Belonging {
            return Plan::belonging(seed);
        }
        Plan::common(seed, profile, is_recommended)
    }

    /// Draws the plan of a profile whose faults come from the common kinds.
    fn common(seed: u64, profile: Profile, is_recommended: bool) -> Plan {
        let mut rng = Rng::new(seed, 1);
        let mixture = (profile == Profile::Mixed).then(|| Mixture::of(seed));
        let damages_disk = profile == Profile::Damage;
        let loses_minority = profile == Profile::Minority;
        let has_long_tails = match profile {
            Profile::Pipelining => true,
            Profile::Damage | Profile::Minority => seed.is_multiple_of(2),
            _ => false,
        };

        // The members. Each draw is made even if the profile overrides it, so that later draws stay the same.
        let drawn_size = rng.pick(&[1, 2, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5, 7]);
        let initial = match mixture {
            Some(mixture) => mixture.members,
            None if damages_disk => 3,
            None => drawn_size,
        };
        // New members need string ids, so a mixed cluster must have version 4 or higher.
        let can_change_members = mixture.is_none_or(|mixture| mixture.version >= ProtocolVersion::V4);
        let reconfigures = rng.chance(if has_long_tails { 600 } else { 300 }) && can_change_members;
        let bootstrap = rng.chance(if reconfigures { 500 } else { 50 }) && can_change_members;
        let joiners = if reconfigures { rng.index(4) } else { 0 };
        let members = initial + joiners;

        // The votes in flight, and the protocol versions.
        let mut window_rng = Rng::new(seed, 8);
        let has_window = mixture.is_none() && (has_long_tails || is_recommended || window_rng.chance(300));
        let window = has_window.then(|| Window {
            votes: window_rng.pick(&[1, 2, 4, 16, 1024]),
            bytes: window_rng.pick(&[1, 1 << 20]),
        });
        // Votes are in flight together only when the requests come faster than the answers.
        let load_factor = if has_window { window_rng.pick(&[1, 3, 10]) } else { 1 };
        let lowest = match mixture {
            Some(mixture) => mixture.version,
            None if has_window => ProtocolVersion::V6,
            None if reconfigures || bootstrap => ProtocolVersion::V4,
            None => ProtocolVersion::V1,
        };
        let versions = match mixture {
            Some(mixture) if mixture.uniform => vec![mixture.version; members],
            Some(_) => (0..members).map(|_| rng.pick(&at_least(lowest))).collect(),
            None => versions(&mut rng, members, lowest),
        };

        // The length of the run, the settings, and the faults.
        let safety = if profile == Profile::Nightly {
            rng.millis(60_000, 300_000)
        } else {
            rng.millis(20_000, 60_000)
        };
        let defaults = Defaults::of(seed, is_recommended);
        let settings = settings(defaults, &mut rng);
        let mut faults = faults(&mut rng, members, safety, reconfigures);
        let can_spare_a_disk = initial >= 3 && mixture.is_none();
        // The node whose disk damages what it has stored.
        let mut frail = None;
        if can_spare_a_disk && (damages_disk || rng.chance(300)) {
            let node = rng.index(members);
            let count = 1 + rng.below(if damages_disk { 16 } else { 6 });
            for _ in 0..count {
                faults.push(storage_damage(&mut rng, node, safety));
            }
            frail = Some(node);
        }
        faults.extend(stops_and_copies(&mut Rng::new(seed, 3), members, safety));
        let begins_as_legacy: Vec<bool> =
            (0..members).map(|node| mixture.is_some_and(|mixture| mixture.is_legacy(node))).collect();
        // A liar needs a set that can spare a member, which a set before its bootstrap cannot. And no other
        // node may be legacy, not even one that joins later, because legacy replicas believe the liar.
        let mut liar = None;
        if let Some((node, time, says)) =
            draw_liar(&mut Rng::new(seed, 5), &begins_as_legacy[..initial], frail, safety)
        {
            let is_other_legacy = (0..members).any(|other| other != node && begins_as_legacy[other]);
            let can_spare_a_member = !bootstrap && !loses_minority;
            if can_spare_a_member && !is_other_legacy {
                liar = Some(node);
                faults.push((time, Fault::Misreport { node, says }));
            }
        }
        // Legacy members do not notice that a member has lost data, and a liar would mislead that member
        // during its admission.
        let reconfigures_with_legacy = mixture.is_some() && reconfigures;
        if liar.is_none() && !reconfigures_with_legacy {
            faults.extend(losses(&mut Rng::new(seed, 6), members, safety));
        }
        faults.sort_by_key(|(at, _)| *at);

        // The kind of log.
        let mut log_rng = Rng::new(seed, 4);
        let preallocates = mixture.is_none() && log_rng.chance(300);
        let zeroes_ahead = if preallocates { log_rng.pick(&[1, 8, 64]) * 4096 } else { 0 };
        let mut journal_rng = Rng::new(seed, 9);
        let has_journal = mixture.is_none() && journal_rng.chance(300);
        let journal = has_journal.then(|| journal_rng.pick(&[8, 64, 1024]) * 1024);
        let journal_in_memory = journal_rng.chance(500);

        let mut plan = Plan {
            seed,
            upgrades: rng.chance(300),
            begins_as_legacy,
            versions,
            initial,
            bootstrap,
            needs_marks: false,
            lowest,
            settings,
            defaults,
            other_defaults: None,
            retention: Retention { max_checkpoints: 1 + rng.index(4), max_logs: 1 + rng.index(5) },
            weather: weather(&mut rng),
            load: rng.pick(&[30, 100, 100, 300, 1000]) * Duration::from_millis(1) / load_factor,
            reads: Rng::new(seed, 12).pick(&[10, 10, 100, 1000]),
            writes: 1000,
            long_requests: rng.chance(400),
            sync: rng.pick(&[0, 1, 3, 10]) * Duration::from_millis(1),
            durations: Durations::default(),
            writes_aside: rng.chance(300),
            zeroes_ahead,
            journal,
            journal_in_memory,
            safety,
            frail: frail.into_iter().collect(),
            steps_down_in_place: Rng::new(seed, 13).chance(300),
            repairs: Rng::new(seed, 7).chance(500),
            window,
            liar,
            loses_minority,
            exceeds_model: false,
            non_voting: 0,
            service: Service::default(),
            node: NodePlan::default(),
            sites: Sites::default(),
            checks_changes: false,
            preferred: None,
            copy_takes: Duration::ZERO,
            long_packet_takes: Duration::ZERO,
            follow_ups: 0,
            interruptions: 0,
            slips: None,
            faults,
        }
        .with_node()
        .with_recommendation(is_recommended);
        if mixture.is_some() {
            plan = plan.with_features_beside_legacy();
        }
        plan = plan.with_defaults();
        if has_long_tails {
            plan = plan.with_long_tails();
        }
        plan.with_durations()
    }

    /// Cuts members off under load, while the others save checkpoints and delete their logs.
    fn with_long_tails(mut self) -> Plan {
        let mut rng = Rng::new(self.seed, 10);
        self.window = Some(Window { votes: rng.pick(&[8, 1024]), ..Window::default() });
        self.load = rng.millis(30, 200);
        self.settings.max_log_len = rng.pick(&[1, 4, 8]) * 1024;
        self.retention = Retention { max_checkpoints: 1 + rng.index(2), max_logs: 1 + rng.index(2) };
        let reconfigures = self.faults.iter().any(|(_, fault)| *fault == Fault::Reconfigure);
        let delay = self.settings.election_delay;
        let mut at = delay;
        while at + delay * 2 < self.safety {
            let node = rng.index(self.initial);
            let lasts = rng.between(delay, delay * 2);
            let isolate = Fault::Isolate { node, inbound: true, outbound: true, stop: Stop::Lose, lasts };
            self.faults.push((at, isolate));
            self.faults.push((at + rng.between(delay, lasts), Fault::SaveState));
            if reconfigures {
                self.faults.push((at + rng.between(delay, lasts), Fault::Reconfigure));
            }
            at += lasts + rng.between(Duration::ZERO, delay);
        }
        self.faults.sort_by_key(|(at, _)| *at);
        self
    }

    /// How long a healed cluster may take to acknowledge requests again. It then gets as long again to
    /// converge.
    pub(super) fn patience(&self) -> Duration {
        let timeout = LIVENESS_TIMEOUT + self.durations.checkpoint() * 10;
        if self.has_legacy() {
            // A legacy candidate whose Prepare cannot win gives up after 30 election delays [HARD-325].
            timeout + self.slowest_delay() * 45
        } else {
            // An election may need several long packets in a row.
            timeout + (self.copy_takes + self.long_packet_takes) * 10
        }
    }

    /// Whether any node begins as the model of the legacy library.
    pub(super) fn has_legacy(&self) -> bool {
        self.begins_as_legacy.contains(&true)
    }

    /// The number of machines that may become members. A twin and a second set get further ones.
    pub(super) const fn size(&self) -> usize {
        self.begins_as_legacy.len()
    }

    /// The first members. Their ids are 1, 2, and so on, which every protocol version can encode.
    pub(super) fn members(&self) -> Arc<MemberSet> {
        self.list_of(0..self.initial)
    }
}

/// The makeup of a mixed cluster: which nodes are legacy, and the protocol version.
#[derive(Clone, Copy, Debug)]
struct Mixture {
    members: usize,
    /// Bit i is set if node i runs the model of the legacy library.
    legacy_bits: u64,
    version: ProtocolVersion,
    /// All nodes start in `version`. Otherwise each starts in that version or a higher one.
    uniform: bool,
}

impl Mixture {
    /// Consecutive seeds enumerate all mixtures: the splits of three members in all versions, then the splits
    /// of five.
    fn of(seed: u64) -> Mixture {
        // Six versions, each with 8 splits of three members and 32 of five.
        let index = seed % 240;
        let round = seed / 240;
        let (members, index) = if index < 48 { (3, index) } else { (5, index - 48) };
        let splits = 1 << members;
        let version = ProtocolVersion::ALL[usize::try_from(index / splits).unwrap_or(0)];
        Mixture { members, legacy_bits: index % splits, version, uniform: round.is_multiple_of(2) }
    }

    /// Whether a node is legacy. Nodes that join later repeat the pattern of the first members.
    const fn is_legacy(&self, node: usize) -> bool {
        self.legacy_bits >> (node % self.members) & 1 == 1
    }
}

/// The member set of some nodes.
pub(super) fn member_set(nodes: impl IntoIterator<Item = usize>) -> Arc<MemberSet> {
    let nodes = nodes.into_iter().map(node).collect();
    Arc::new(MemberSet { nodes, cookie: Bytes::from_static(b"set") })
}

pub(super) fn member(node: usize) -> MemberId {
    MemberId::from_number(node as u64 + 1)
}

pub(super) fn node_of(member: MemberId) -> Option<usize> {
    usize::try_from(member.as_number()?).ok()?.checked_sub(1)
}

/// The address of a node's learn port.
pub(super) fn address(node: usize) -> SocketAddr {
    SocketAddr::new(ip(node).into(), LEARN_PORT)
}

pub(super) fn node_at(address: SocketAddr) -> usize {
    let SocketAddr::V4(address) = address else { panic!("no node is at {address}") };
    usize::from(address.ip().octets()[3]).saturating_sub(1)
}

fn ip(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, u8::try_from(node + 1).unwrap_or(u8::MAX))
}

pub(super) fn node(node: usize) -> Node {
    Node {
        id: member(node),
        ip: ip(node),
        rsl_port: 20000,
        learn_port: 0,
        app_port: 0,
        host_name: Bytes::new(),
    }
}

fn versions(rng: &mut Rng, members: usize, lowest: ProtocolVersion) -> Vec<ProtocolVersion> {
    let all = at_least(lowest);
    match rng.below(3) {
        0 => vec![ProtocolVersion::V6; members],
        1 => vec![rng.pick(&all); members],
        _ => (0..members).map(|_| rng.pick(&all)).collect(),
    }
}

/// All protocol versions from `lowest` on.
pub(super) fn at_least(lowest: ProtocolVersion) -> Vec<ProtocolVersion> {
    ProtocolVersion::ALL.into_iter().filter(|version| *version >= lowest).collect()
}

fn settings(defaults: Option<Defaults>, rng: &mut Rng) -> Parameters {
    let drawn = drawn_settings(rng);
    defaults.map(|defaults| defaults.with_sizes_of(&drawn)).unwrap_or(drawn)
}

fn drawn_settings(rng: &mut Rng) -> Parameters {
    // The timeouts are multiples of the heartbeat interval, so that punctual heartbeats prevent elections
    // although the clocks differ.
    let heartbeat = rng.millis(200, 1_000);
    Parameters {
        new_leader_grace_period: heartbeat * 2 + rng.millis(0, 4_000),
        heartbeat_interval: heartbeat,
        election_delay: heartbeat * 3 + rng.millis(0, 3_000),
        election_randomize_percent: rng.pick(&[0, 10, 50]),
        max_election_randomize: Duration::from_secs(1),
        initialize_retry_interval: rng.millis(200, 1_500),
        prepare_retry_interval: rng.millis(200, 2_000),
        vote_retry_interval: rng.millis(200, 2_000),
        receive_timeout: rng.millis(500, 3_000),
        vote_max_outstanding_interval: rng.millis(5_000, 40_000),
        checkpoint_query_interval: rng.millis(300, 3_000),
        join_messages_interval: Duration::from_secs(1),
        max_checkpoint_interval: if rng.chance(300) { rng.millis(3_000, 20_000) } else { Duration::ZERO },
        max_log_len: rng.pick(&[1, 4, 16, 32, 64, 256, 1024]) * 1024,
        log_len_randomize_percent: rng.pick(&[0, 20]),
        max_cache_len: rng.pick(&[2, 64, 50 * 1024]) * 1024,
        max_vote_len: 100 << 20,
        promote_while_catching_up: rng.chance(300),
        remote_bootstrap: true,
        use_global_accept_flag: rng.chance(500),
        ..Parameters::new(MemberId::EMPTY, LEARN_PORT, ProtocolVersion::V6)
    }
}

fn weather(rng: &mut Rng) -> Weather {
    let is_rough = rng.chance(600);
    let rate = |rng: &mut Rng, limit: u64| if is_rough && rng.chance(600) { rng.below(limit) } else { 0 };
    Weather {
        delay: rng.between(Duration::from_micros(50), Duration::from_millis(10)),
        jitter: rng.between(Duration::ZERO, Duration::from_millis(20)),
        lost: rate(rng, 100),
        doubled: rate(rng, 100),
        damaged: rate(rng, 10),
        late: rate(rng, 50),
        echoed: 0,
    }
}
