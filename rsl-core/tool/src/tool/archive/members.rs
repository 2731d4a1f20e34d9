//! Finds the members of the set, and asks all of them once a second, on a thread of its own.
//!
//! What they say chooses sources and tells whether the archive is behind. It never proves an entry.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use rsl_core::replica::Tls;
use rsl_core::types::{Ballot, Decree, MemberId, MemberSet, SetId};
use rsl_core_net::admin::{self, Way};
use rsl_core_protocol::wire::admin::{Answer, Description, Findings, Request};

use super::legacy::{Sighting, Sightings};
use crate::tool::ask;

/// How long a member may be silent before the next one is asked.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
const INTERVAL: Duration = Duration::from_secs(1);
/// No base is copied before the second round, which is the first that sees who is behind.
const FIRST_INTERVAL: Duration = Duration::from_millis(10);
/// How long a primary may ask for its majority.
const CONFIRMATION_MS: u32 = 1000;
/// The name of a silent member is resolved again after this many queries.
const QUERIES_PER_LOOKUP: u32 = 5;

// The roles in a status [WIRE-96].
const PRIMARY: u32 = 1;
const SECONDARY: u32 = 2;
const PREPARING: u32 = 3;

/// A replica that has answered.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) port: SocketAddr,
    pub(super) answer: ask::Answer,
    description: Option<Description>,
    /// The ballot under which a majority follows it.
    ballot: Option<Ballot>,
    applied: Option<Decree>,
}

impl Member {
    fn ask(port: SocketAddr, answer: ask::Answer) -> Member {
        let mut member = Member { port, answer, description: None, ballot: None, applied: None };
        if answer.is_legacy() {
            return member;
        }
        let asked =
            admin::ask(Way::Port(port, &Tls::process()), &Request::Leadership(CONFIRMATION_MS), TIMEOUT);
        if let Ok((Answer::Leadership(found), _)) = asked {
            member.ballot = found.ballot;
            member.applied = Some(found.applied);
            member.description = Some(found.description);
        }
        member
    }

    pub(super) const fn id(&self) -> MemberId {
        self.answer.status.header.member
    }

    pub(super) const fn is_primary(&self) -> bool {
        self.answer.status.state == PRIMARY
    }

    pub(super) const fn is_secondary(&self) -> bool {
        self.answer.status.state == SECONDARY
    }

    /// The random number of its process.
    pub(super) fn incarnation(&self) -> Option<u64> {
        self.answer.announcement.map(|announced| announced.incarnation)
    }

    pub(super) fn findings(&self) -> Option<Findings> {
        match admin::ask(Way::Port(self.port, &Tls::process()), &Request::Findings, TIMEOUT) {
            Ok((Answer::Findings(findings), _)) => Some(*findings),
            _ => None,
        }
    }

    /// Like [`status`](Self::status), but fails too if the member has restarted.
    pub(super) fn status_of_process(&self, set: SetId) -> Result<ask::Answer, String> {
        let answer = self.status(set)?;
        if answer.announcement.map(|announced| announced.incarnation) != self.incarnation() {
            return Err("it has just restarted".to_owned());
        }
        Ok(answer)
    }

    /// Asks for its status again. Fails if another replica has taken its port.
    pub(super) fn status(&self, set: SetId) -> Result<ask::Answer, String> {
        let answer = ask::query_status(self.port, TIMEOUT).map_err(|error| error.to_string())?;
        if answer.settled_set() != Some(set) || answer.status.header.member != self.id() {
            return Err("another replica answers at its port".to_owned());
        }
        Ok(answer)
    }
}

/// The decree of the checkpoint that a replica offers.
pub(super) fn checkpoint_of(answer: &ask::Answer) -> Option<Decree> {
    let log = answer.status.log;
    (log.checkpointed_decree > Decree::ZERO && log.checkpoint_size > 0).then_some(log.checkpointed_decree)
}

/// The answers of one round.
#[derive(Debug)]
pub(super) struct View {
    /// The time for which `target` holds: when the round began, or an earlier one under a legacy primary.
    pub(super) as_of: SystemTime,
    /// When the round began, and when it ended.
    pub(super) begun: Instant,
    pub(super) ended: Instant,
    /// The replicas with the identity of the set, secondaries first, and witnesses last. Some may be former
    /// members.
    pub(super) members: Vec<Member>,
    /// The last decree that one of them knows to be chosen.
    pub(super) passed: Decree,
    /// Set if a majority has followed a primary since `as_of`.
    pub(super) ballot: Option<Ballot>,
    /// A legacy member claims to be the primary.
    pub(super) has_legacy_primary: bool,
    /// With `ballot`, this decree covers every request that was acknowledged before `as_of`.
    pub(super) target: Decree,
    /// The number of members in the newest configuration, and whether all of them have answered.
    pub(super) size: usize,
    pub(super) is_complete: bool,
    /// A member that may need the copy of a state more than the archive does.
    pub(super) catching_up: Option<MemberId>,
    /// Whether an earlier round lets this one see who is behind.
    pub(super) sees_lag: bool,
    /// The first address at which another set answers, with its identity.
    pub(super) stranger: Option<(String, SetId)>,
    /// Why the other addresses have not answered.
    pub(super) failures: Vec<String>,
}

/// The addresses to ask.
#[derive(Default)]
struct Roster {
    given: Vec<String>,
    configuration: u32,
    members: Arc<MemberSet>,
    /// The members before the last change. They may be the only ones with the log that leads to it.
    former: Vec<String>,
}

impl Roster {
    fn present(&self) -> Vec<String> {
        self.members.nodes.iter().map(ask::learn_address).collect()
    }

    fn learn(&mut self, configuration: u32, members: &MemberSet) {
        if configuration > self.configuration && !members.nodes.is_empty() {
            if self.configuration > 0 {
                self.former = self.present();
            }
            self.configuration = configuration;
            self.members = Arc::new(members.clone());
        }
    }
}

/// The learn port that an address has led to, and how often it has been silent since.
type Ports = BTreeMap<String, (SocketAddr, u32)>;
pub(super) type Replies = Vec<(String, Result<Member, String>)>;

/// Asks each replica once, even if several addresses lead to it.
fn ask_all(addresses: Vec<String>, ports: &mut Ports) -> Replies {
    ports.retain(|address, _| addresses.contains(address));
    let mut targets = Vec::<(String, Option<SocketAddr>)>::new();
    for address in addresses {
        let port =
            ports.get(&address).filter(|(_, silent)| *silent < QUERIES_PER_LOOKUP).map(|(port, _)| *port);
        if !targets.iter().any(|other| other.0 == address || (port.is_some() && other.1 == port)) {
            targets.push((address, port));
        }
    }
    let replies = ask::for_all(&targets, |(address, port)| {
        let (port, answer) = match *port {
            Some(port) => (port, ask::query_status(port, TIMEOUT).map_err(|error| error.to_string())?),
            None => ask::find(address, TIMEOUT)?,
        };
        if answer.lacks_features() {
            return Err(ask::too_old(answer.status.header.member));
        }
        Ok(Member::ask(port, answer))
    });
    for ((address, _), reply) in targets.iter().zip(&replies) {
        if let Ok(member) = reply {
            ports.insert(address.clone(), (member.port, 0));
        } else if let Some((_, silent)) = ports.get_mut(address) {
            *silent = (*silent + 1) % (QUERIES_PER_LOOKUP + 1);
        }
    }
    targets.into_iter().map(|(address, _)| address).zip(replies).collect()
}

/// Asks the addresses of the command line, before the identity of the set is settled.
#[derive(Default)]
pub(super) struct FirstContact(Ports);

impl FirstContact {
    pub(super) fn ask(&mut self, given: &[String]) -> Replies {
        ask_all(given.to_vec(), &mut self.0)
    }
}

/// The thread ends when the last clone of this is dropped.
#[derive(Clone)]
pub(super) struct Members(Arc<Shared>);

struct Shared {
    set: SetId,
    roster: Mutex<Roster>,
    view: Mutex<Option<Arc<View>>>,
}

impl Members {
    /// `remembered` are the members that the index names.
    pub(super) fn watch(
        set: SetId,
        given: Vec<String>,
        remembered: Vec<String>,
        FirstContact(mut ports): FirstContact,
    ) -> io::Result<Members> {
        let roster = Mutex::new(Roster { given, former: remembered, ..Roster::default() });
        let shared = Arc::new(Shared { set, roster, view: Mutex::default() });
        let weak = Arc::downgrade(&shared);
        std::thread::Builder::new().name("members".to_owned()).spawn(move || {
            let mut sightings = Sightings::default();
            while let Some(shared) = weak.upgrade() {
                let view = Arc::new(shared.survey(&mut ports, &mut sightings));
                let interval = if view.sees_lag { INTERVAL } else { FIRST_INTERVAL };
                *shared.view.lock() = Some(view);
                drop(shared);
                std::thread::sleep(interval);
            }
        })?;
        Ok(Members(shared))
    }

    pub(super) fn view(&self) -> Option<Arc<View>> {
        self.0.view.lock().clone()
    }

    /// Notes the members of a configuration, unless a later one is known.
    pub(super) fn learn(&self, configuration: u32, members: &MemberSet) {
        self.0.roster.lock().learn(configuration, members);
    }

    /// The addresses for the index.
    pub(super) fn addresses(&self) -> Vec<String> {
        let roster = self.0.roster.lock();
        if roster.configuration == 0 { roster.former.clone() } else { roster.present() }
    }
}

impl Shared {
    fn survey(&self, ports: &mut Ports, sightings: &mut Sightings) -> View {
        let (asked, begun) = (SystemTime::now(), Instant::now());
        loop {
            let roster = self.roster.lock();
            let configuration = roster.configuration;
            let addresses = [roster.present(), roster.given.clone(), roster.former.clone()].concat();
            drop(roster);
            let replies = ask_all(addresses, ports);

            let mut roster = self.roster.lock();
            let answered = replies.iter().filter_map(|(_, reply)| reply.as_ref().ok());
            for member in answered.filter(|member| member.answer.settled_set() == Some(self.set)) {
                if let Some(description) = &member.description {
                    roster.learn(description.configuration, &description.members);
                }
            }
            // After news of other members, the round is repeated with them.
            if roster.configuration == configuration {
                let passed_before = self.view.lock().as_ref().map(|view| view.passed);
                return View::new(self.set, asked, begun, replies, &roster.members, passed_before, sightings);
            }
        }
    }
}

/// Says why `address` gives no answer. The error of a look-up names it already.
pub(super) fn failure(address: &str, why: &str) -> String {
    if why.starts_with(address) { why.to_owned() } else { format!("{address}: {why}") }
}

impl View {
    fn new(
        set: SetId,
        asked: SystemTime,
        begun: Instant,
        replies: Replies,
        listed: &MemberSet,
        passed_before: Option<Decree>,
        sightings: &mut Sightings,
    ) -> View {
        let mut members = Vec::<Member>::new();
        let mut failures = Vec::new();
        let mut stranger = None;
        let mut catching_up = None;
        let mut legacy_primaries = Vec::new();
        for (address, reply) in replies {
            let member = match reply {
                Ok(member) => member,
                Err(why) => {
                    // A member can be both given and listed.
                    let failure = failure(&address, &why);
                    if !failures.contains(&failure) {
                        failures.push(failure);
                    }
                    continue;
                }
            };
            let identity = member.answer.settled_set();
            if let Some(other) = identity.filter(|identity| *identity != set) {
                stranger.get_or_insert((address, other));
                continue;
            }
            // A secondary may learn of a commit only with the next vote.
            let lags = member.applied.is_some_and(|applied| Some(applied.next()) < passed_before);
            let has_role = [PRIMARY, SECONDARY, PREPARING].contains(&member.answer.status.state);
            if listed.contains(member.id()) && (lags || !has_role) {
                catching_up = Some(member.id());
            }
            if identity.is_none() {
                if member.answer.announcement.is_none() && member.is_primary() && listed.contains(member.id())
                {
                    legacy_primaries.push(member.answer.status.header);
                }
                failures.push(format!("{address}: it has no identity"));
            } else if members.iter().all(|known| known.id() != member.id()) {
                members.push(member);
            }
        }
        members
            .sort_by_key(|member| (member.answer.is_witness(), !member.is_secondary(), !member.is_primary()));

        let passed = members.iter().filter_map(|member| Some(member.description.as_ref()?.passed)).max();
        let passed = passed.unwrap_or_default();
        let confirmed = members.iter().filter_map(|member| member.ballot).max();
        // A legacy primary names no set, so its follower vouches for that.
        let newest_ballot = members.iter().map(|member| member.answer.status.header.ballot).max();
        let legacy =
            legacy_primaries.iter().find(|vote| confirmed.is_none() && Some(vote.ballot) == newest_ballot);
        let proved = legacy.and_then(|vote| sightings.add(Sighting { vote: *vote, asked }));
        View {
            as_of: proved.map_or(asked, |proved| proved.asked),
            begun,
            ended: Instant::now(),
            passed,
            ballot: confirmed.or(proved.map(|proved| proved.vote.ballot)),
            has_legacy_primary: legacy.is_some(),
            target: proved.map_or(passed, |proved| proved.vote.decree.max(passed)),
            size: listed.nodes.len(),
            is_complete: listed.nodes.iter().all(|node| members.iter().any(|member| member.id() == node.id)),
            members,
            catching_up,
            sees_lag: passed_before.is_some(),
            stranger,
            failures,
        }
    }

    pub(super) fn newest_checkpoint(&self) -> Option<Decree> {
        self.members.iter().filter_map(|member| checkpoint_of(&member.answer)).max()
    }
}
