//! Tests of the agreement on a set's identity, and of the filter before the engine.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::engine::{Founding, Prng};
use crate::types::{Decree, DirectoryId, MemberSet, Node, Position, ProtocolVersion};
use crate::wire::{Header, Join, ListHash, LogRange, Statement, StatusResponse};

impl SetIdentity {
    /// Whether the engine gets the message. Anybody may ask for the status.
    fn admits(
        &mut self,
        now: Instant,
        view: View,
        from: &Origin,
        message: &Message,
        announcement: Option<&Announcement>,
    ) -> bool {
        self.check(now, view, from, message, announcement).is_ok()
            || matches!(message, Message::StatusQuery(_))
    }
}

fn id(number: usize) -> MemberId {
    MemberId::from_number(number as u64)
}

fn port(member: usize) -> u16 {
    1000 + u16::try_from(member).unwrap()
}

fn configuration(number: u32, members: &[usize]) -> Configuration {
    let node = |member: &usize| Node {
        id: id(*member),
        ip: Ipv4Addr::LOCALHOST,
        rsl_port: port(*member),
        learn_port: 0,
        app_port: 0,
        host_name: bytes::Bytes::new(),
    };
    let members = MemberSet { nodes: members.iter().map(node).collect(), ..MemberSet::default() };
    Configuration { number, initial_decree: Decree(1), members: Arc::new(members) }
}

fn set(number: u8) -> SetId {
    SetId::from_bytes([number; 16]).unwrap()
}

fn announcement(member: usize, incarnation: u64, claim: SetClaim) -> Announcement {
    let directory = DirectoryId::from_bytes([u8::try_from(member).unwrap(); 16]).unwrap();
    let port = port(member);
    let mut announcement = Announcement::new(incarnation, directory, Ipv4Addr::LOCALHOST, port, 0);
    announcement.claim = claim;
    announcement
}

fn machine(member: usize, claim: SetClaim, members: &[usize]) -> SetIdentity {
    let mut machine = SetIdentity::new(id(member), announcement(member, 1, claim), member as u64);
    machine.enter(&configuration(1, members));
    machine
}

fn settled(number: u8) -> SetClaim {
    SetClaim { settled: Some(set(number)), proposal: None }
}

fn origin(connection: u64, direction: Direction, member: usize) -> Origin {
    let address = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port(member));
    Origin { connection: ConnectionId(connection), direction, address }
}

fn header(member: usize, configuration: u32) -> Header {
    Header::new(ProtocolVersion::V6, id(member), Decree(5), configuration, Ballot::new(1, id(1)))
}

fn answer(member: usize, configuration: u32, promised: Ballot, role: Role) -> Message {
    Message::StatusResponse(StatusResponse {
        header: header(member, configuration),
        query: Position::default(),
        last_received_ago: 0,
        log: LogRange::default(),
        max_ballot: promised,
        state: role as u32,
    })
}

const FOLLOWS: View = View { role: Role::Secondary, promised: Ballot::EMPTY };
const STARTS: View = View { role: Role::Initializing, promised: Ballot::EMPTY };

/// A replica as far as the agreement needs one. Its promises survive a crash.
struct Replica {
    machine: SetIdentity,
    promised: Ballot,
    leads: bool,
    configuration: Configuration,
    is_legacy: bool,
}

impl Replica {
    fn new(member: usize, is_legacy: bool, configuration: &Configuration) -> Replica {
        let mut machine = machine(member, SetClaim::default(), &[]);
        machine.enter(configuration);
        Replica {
            machine,
            promised: Ballot::EMPTY,
            leads: false,
            configuration: configuration.clone(),
            is_legacy,
        }
    }

    fn view(&self) -> View {
        let role = if self.leads { Role::Primary } else { Role::Secondary };
        View { role, promised: self.promised }
    }

    fn members(&self) -> Vec<usize> {
        let nodes = self.configuration.members.nodes.iter();
        nodes.map(|node| usize::try_from(node.id.as_number().unwrap()).unwrap()).collect()
    }
}

struct Packet {
    from: usize,
    to: usize,
    message: Message,
    announcement: Option<Announcement>,
}

/// Replicas 1 to N with lost, repeated and reordered messages, crashes, elections and configuration changes.
struct Cluster {
    replicas: Vec<Replica>,
    packets: Vec<Packet>,
    prng: Prng,
    now: Instant,
}

impl Cluster {
    fn new(seed: u64) -> Cluster {
        let mut prng = Prng::new(seed);
        let first = configuration(1, &[1, 2, 3]);
        let legacy = prng.below(2) == 0;
        let replica = |member| Replica::new(member, legacy && member == 3, &first);
        Cluster { replicas: (1..=5).map(replica).collect(), packets: Vec::new(), prng, now: Instant(1) }
    }

    fn replica(&mut self, member: usize) -> &mut Replica {
        &mut self.replicas[member - 1]
    }

    fn send(&mut self, from: usize, to: usize, message: Message) {
        let replica = &self.replicas[from - 1];
        let announcement = (!replica.is_legacy).then(|| *replica.machine.announcement());
        self.packets.push(Packet { from, to, message, announcement });
    }

    /// A status round, with which every replica starts.
    fn ask(&mut self, member: usize) {
        let replica = self.replica(member);
        let query = Message::StatusQuery(header(member, replica.configuration.number));
        for other in replica.members().into_iter().filter(|other| *other != member) {
            self.send(member, other, query.clone());
        }
    }

    fn steps(&mut self, member: usize) {
        let now = self.now;
        loop {
            let fails = self.prng.below(20) == 0;
            let replica = self.replica(member);
            if replica.is_legacy {
                return;
            }
            match replica.machine.step(now, replica.view()) {
                Some(Step::Store(_)) if fails => return replica.machine.not_stored(now),
                Some(Step::Store(claim)) => replica.machine.stored(now, claim),
                Some(Step::Ask) => self.ask(member),
                None => return,
            }
        }
    }

    fn deliver(&mut self) {
        if self.packets.is_empty() {
            return;
        }
        let index = usize::try_from(self.prng.below(self.packets.len() as u64)).unwrap();
        let packet = self.packets.swap_remove(index);
        let now = self.now;
        let replica = self.replica(packet.to);
        let from = origin(packet.from as u64, Direction::Inbound, packet.from);
        let view = replica.view();
        let admitted =
            replica.machine.admits(now, view, &from, &packet.message, packet.announcement.as_ref());
        assert!(admitted, "{} drops {:?} of {}", packet.to, packet.message, packet.from);
        self.steps(packet.to);
        if matches!(packet.message, Message::StatusQuery(_)) {
            let replica = self.replica(packet.to);
            let (promised, number) = (replica.promised, replica.configuration.number);
            self.send(packet.to, packet.from, answer(packet.to, number, promised, Role::Secondary));
        }
        if self.prng.below(10) == 0 {
            self.packets.push(packet);
        }
    }

    /// A majority promises a ballot. The others may learn of it later, for example from its votes.
    fn elect(&mut self, member: usize) {
        let members = self.replica(member).members();
        let number = self.replica(member).configuration.number;
        if !members.contains(&member) {
            return;
        }
        let highest = self.replicas.iter().map(|replica| replica.promised.id).max().unwrap_or(0);
        let ballot = Ballot::new(highest + 1, id(member));
        let mut promises = 0;
        for other in &members {
            let heard = *other == member || self.prng.below(3) > 0;
            let replica = self.replica(*other);
            if heard && replica.configuration.number == number {
                (replica.promised, replica.leads) = (ballot, false);
                promises += 1;
            }
        }
        self.replica(member).leads = 2 * promises > members.len();
    }

    fn crash(&mut self, member: usize) {
        let replica = self.replica(member);
        let claim = *replica.machine.announcement();
        replica.machine = SetIdentity::new(id(member), claim, u64::from(replica.promised.id));
        replica.machine.enter(&replica.configuration);
        replica.leads = false;
        self.ask(member);
    }

    /// The primary replaces one member by another and invites it. The others learn of the change later.
    fn reconfigure(&mut self, member: usize) {
        let replica = self.replica(member);
        if !replica.leads {
            return;
        }
        let (mut members, number) = (replica.members(), replica.configuration.number + 1);
        let latest = self.replicas.iter().map(|replica| replica.configuration.number).max();
        if latest >= Some(number) {
            return;
        }
        let joins = usize::try_from(self.prng.below(5)).unwrap() + 1;
        let leaves = usize::try_from(self.prng.below(3)).unwrap();
        if members.contains(&joins) || members[leaves] == member {
            return;
        }
        let old = members.clone();
        members[leaves] = joins;
        let next = configuration(number, &members);
        let ballot = self.replica(member).promised.id + 1;
        for other in old.into_iter().chain([joins]) {
            if other == joins {
                // Every new member gets an invitation first, which contains what its sender knows.
                let join = Join { header: header(member, number), learn_port: 1, log: LogRange::default() };
                let (now, from) = (self.now, origin(member as u64, Direction::Inbound, member));
                let known =
                    (!self.replica(member).is_legacy).then(|| *self.replica(member).machine.announcement());
                let replica = self.replica(joins);
                replica.machine.admits(now, replica.view(), &from, &Message::Join(join), known.as_ref());
                self.steps(joins);
            }
            let replica = self.replica(other);
            replica.configuration = next.clone();
            replica.machine.enter(&next);
            replica.leads = false;
            replica.promised = replica.promised.max(Ballot::new(ballot, MemberId::EMPTY));
        }
    }

    fn settled(&self) -> Vec<SetId> {
        self.replicas.iter().filter_map(|replica| replica.machine.settled()).collect()
    }

    fn run(&mut self, events: usize) {
        for _ in 0..events {
            let member = usize::try_from(self.prng.below(5)).unwrap() + 1;
            match self.prng.below(60) {
                0 => self.elect(member),
                1 => self.crash(member),
                2 => self.packets.clear(),
                3 => self.reconfigure(member),
                4..=9 => {
                    let pause = self.prng.below(40_000_000);
                    self.now = self.now + Duration::from_micros(pause);
                }
                10..=20 => self.steps(member),
                _ => self.deliver(),
            }
            let settled = self.settled();
            assert!(settled.windows(2).all(|pair| pair[0] == pair[1]), "{settled:?}");
        }
    }
}

/// Messages are lost, repeated and reordered, and members crash, become primary or are replaced. Two members
/// of a set never settle on different identities, and never take each other for members of another set.
/// Without faults, all members settle [V7-26].
#[test]
fn a_set_settles_on_one_identity() {
    let mut at_once = 0;
    for seed in 0..3_000 {
        let mut cluster = Cluster::new(seed);
        cluster.run(600);
        at_once += usize::from(!cluster.settled().is_empty());
        let number = cluster.replicas.iter().map(|replica| replica.configuration.number).max().unwrap();
        let leader = |replica: &&Replica| replica.configuration.number == number && !replica.is_legacy;
        let members = cluster.replicas.iter().find(leader).unwrap().members();
        let leader = *members.iter().find(|member| !cluster.replicas[**member - 1].is_legacy).unwrap();
        let ballot = Ballot::new(1_000, id(leader));
        for member in &members {
            let replica = cluster.replica(*member);
            (replica.promised, replica.leads) = (ballot, *member == leader);
            cluster.ask(*member);
        }
        for _ in 0..100 {
            cluster.now = cluster.now + Duration::from_secs(10);
            members.iter().for_each(|member| cluster.steps(*member));
            (0..40).for_each(|_| cluster.deliver());
        }
        let settled = cluster.settled();
        assert!(settled.windows(2).all(|pair| pair[0] == pair[1]), "{seed}: {settled:?}");
        for member in members {
            let replica = cluster.replica(member);
            assert!(replica.is_legacy || replica.machine.settled().is_some(), "{seed}: {member}");
        }
    }
    assert!(at_once > 500, "{at_once}");
}

/// If only a minority announces itself, nothing is settled. A sole member settles alone [V7-26].
#[test]
fn a_majority_has_to_announce_itself() {
    let view = |member| View { role: Role::Primary, promised: Ballot::new(4, id(member)) };
    let mut machine = machine(1, SetClaim::default(), &[1, 2, 3]);
    for minute in 0..10 {
        let now = Instant(0) + Duration::from_secs(60 * minute);
        assert_eq!(machine.step(now, view(1)), Some(Step::Ask));
        assert_eq!(machine.step(now, view(1)), None);
        for member in [2, 3] {
            let from = origin(member as u64, Direction::Outbound, member);
            let answer = answer(member, 1, view(1).promised, Role::Secondary);
            assert!(machine.admits(now, view(1), &from, &answer, None));
        }
    }
    let mut alone = super::tests::machine(1, SetClaim::default(), &[1]);
    while let Some(step) = alone.step(Instant(5), view(1)) {
        let Step::Store(claim) = step else { break };
        alone.stored(Instant(5), claim);
    }
    assert!(alone.settled().is_some());
}

/// The engine gets no messages of a member whose directory belongs to another set, on any connection. Its
/// status queries are answered, so that it learns the reason. The operator is informed once a minute [V7-27].
#[test]
fn members_of_another_set_are_not_heard() {
    let mut own = machine(1, settled(1), &[1, 2, 3]);
    let (inbound, outbound) = (origin(7, Direction::Inbound, 2), origin(8, Direction::Outbound, 2));
    let stranger = announcement(2, 9, settled(2));
    let (query, refusal) = (Message::StatusQuery(header(2, 1)), Message::NotAccepted(header(2, 1)));
    let at = |seconds| Instant(0) + Duration::from_secs(seconds);
    assert!(own.admits(at(0), FOLLOWS, &outbound, &refusal, None), "nothing is known yet");
    assert!(own.admits(at(1), FOLLOWS, &inbound, &query, Some(&stranger)));
    for (seconds, alerts) in [(1, 1), (2, 0), (60, 0), (61, 1)] {
        assert!(!own.admits(at(seconds), FOLLOWS, &outbound, &refusal, None));
        assert!(!own.admits(at(seconds), FOLLOWS, &inbound, &refusal, None));
        let told = own.take_alerts();
        assert_eq!(told.len(), alerts, "{seconds} s");
        assert!(told.iter().all(|alert| alert.to_string().contains("another replica set")));
    }
    assert!(!own.is_known(id(2)) && own.is_known(id(3)));
    // The member has its own directory again, or a legacy library without announcements.
    for word in [Some(&announcement(2, 10, settled(1))), None] {
        assert!(own.admits(at(70), FOLLOWS, &inbound, &query, Some(&stranger)));
        assert!(!own.admits(at(70), FOLLOWS, &outbound, &refusal, None));
        assert!(own.admits(at(70), FOLLOWS, &origin(9, Direction::Inbound, 2), &query, word));
        assert!(own.admits(at(70), FOLLOWS, &outbound, &refusal, None));
    }
}

/// Two standby machines run another set for a drill. They outnumber the members that a voter has heard, and
/// it counts those all the same [V7-27].
#[test]
fn no_member_judges_itself_by_counting_strangers() {
    let mut own = machine(1, settled(1), &[1, 2, 3, 4, 5]);
    for (member, claim) in [(4, settled(2)), (5, settled(2)), (2, settled(1))] {
        let (from, word) =
            (origin(member as u64, Direction::Outbound, member), announcement(member, 9, claim));
        let answer = answer(member, 1, Ballot::EMPTY, Role::Secondary);
        assert_eq!(own.admits(Instant(0), STARTS, &from, &answer, Some(&word)), member == 2);
    }
    assert!(own.is_known(id(2)) && !own.is_known(id(4)));
    assert!(own.take_alerts().iter().all(|alert| matches!(alert, IdentityAlert::OtherSet { .. })));
}

/// A single address that leads to a member of another set does not exclude a replica that its own set knows,
/// whoever answers first [V7-27].
#[test]
fn one_wrong_address_keeps_nobody_out() {
    let answers = [(2, settled(2), Role::Primary), (3, settled(1), Role::Initializing)];
    for order in [[0, 1], [1, 0]] {
        let mut own = machine(1, settled(1), &[1, 2, 3]);
        for (member, claim, role) in order.map(|index: usize| answers[index]) {
            let from = origin(member as u64, Direction::Outbound, member);
            let answer = answer(member, 1, Ballot::EMPTY, role);
            own.admits(Instant(0), STARTS, &from, &answer, Some(&announcement(member, 9, claim)));
        }
        for (member, is_admitted) in [(2, false), (3, true)] {
            let from = origin(member as u64, Direction::Outbound, member);
            let vote = Message::VoteAccepted(header(member, 1));
            assert_eq!(own.admits(Instant(0), STARTS, &from, &vote, None), is_admitted, "{member}");
        }
    }
}

/// Members 4 and 5 were started with the intended list, but nobody has added them. They are a majority of
/// that list, and must not found a second set [V7-27] [V7-54].
#[test]
fn a_member_with_another_list_prevents_a_founding() {
    let stating = |member, members: &[usize]| {
        let list = ListHash::of(&configuration(1, members).members);
        let mut word = announcement(member, 9, SetClaim::default());
        word.statement = Some(Statement { configuration: 1, list, ..Statement::default() });
        word
    };
    let intended = [1, 4, 5];
    for (theirs, founding) in [(intended, Founding::Open), ([1, 2, 3], Founding::ListsDiffer)] {
        let mut own = SetIdentity::new(id(4), stating(4, &intended), 4);
        own.enter(&configuration(1, &intended));
        let (from, answer) =
            (origin(7, Direction::Outbound, 1), answer(1, 1, Ballot::EMPTY, Role::Initializing));
        let is_admitted = own.admits(Instant(0), STARTS, &from, &answer, Some(&stating(1, &theirs)));
        assert_eq!((own.founding(), is_admitted), (founding, theirs == intended));
    }
}

/// A process that uses a member's id but listens at another address is not accepted as that member. It is
/// accepted if the member's address leads to it, because its ports are then mapped. A member whose name
/// resolves to another port has moved [V7-27].
#[test]
fn a_copy_at_other_ports_is_not_the_member() {
    let mut own = machine(1, settled(1), &[1, 2, 3]);
    let mut copy = announcement(2, 9, settled(1));
    copy.rsl_port = 4444;
    let (query, prepare) = (Message::StatusQuery(header(2, 1)), Message::NotAccepted(header(2, 1)));
    let inbound = origin(7, Direction::Inbound, 2);
    let admits = |machine: &mut SetIdentity, message, word| {
        machine.admits(Instant(0), FOLLOWS, &inbound, message, word)
    };
    assert!(admits(&mut own, &query, Some(&copy)), "it gets an answer");
    assert!(!admits(&mut own, &prepare, None));
    assert!(own.take_alerts()[0].to_string().contains("claims to be member 2"));
    // The member itself, on its own connections.
    let (first, second) = (origin(8, Direction::Inbound, 2), origin(9, Direction::Inbound, 2));
    assert!(own.admits(Instant(0), FOLLOWS, &first, &query, Some(&announcement(2, 10, settled(1)))));
    assert!(own.admits(Instant(0), FOLLOWS, &first, &prepare, None));
    assert!(own.admits(Instant(0), FOLLOWS, &second, &prepare, None));
    assert!(!admits(&mut own, &prepare, None));
    // Its configured address leads to it.
    let answer = answer(2, 1, Ballot::EMPTY, Role::Secondary);
    assert!(own.admits(Instant(0), FOLLOWS, &origin(10, Direction::Outbound, 2), &answer, Some(&copy)));
    assert!(admits(&mut own, &prepare, None));
    // The member may have moved in a configuration that this replica does not know yet.
    let mut own = machine(1, settled(1), &[1, 2, 3]);
    assert!(admits(&mut own, &query, Some(&copy)) && !admits(&mut own, &prepare, None));
    let later = Message::NotAccepted(header(2, 2));
    assert!(admits(&mut own, &later, None));
    own.moved(id(2), 4444);
    assert!(admits(&mut own, &query, Some(&copy)) && admits(&mut own, &prepare, None));
}

/// A member in a crash loop leaves nothing behind, and the oldest connection stays checked [V7-27].
#[test]
fn what_a_connection_has_stated_lasts_as_long_as_the_connection() {
    let mut own = machine(1, settled(1), &[1, 2, 3]);
    let mut greet = |from: &Origin, member, incarnation| {
        let (message, word) = (
            answer(member, 1, Ballot::EMPTY, Role::Secondary),
            announcement(member, incarnation, settled(1)),
        );
        assert!(own.admits(Instant(0), FOLLOWS, from, &message, Some(&word)));
    };
    let healthy = origin(0, Direction::Outbound, 2);
    greet(&healthy, 2, 0);
    (1..3000).for_each(|run| greet(&origin(run, Direction::Outbound, 3), 3, run));
    assert!(own.has_checked(&healthy));
    (1..3000).for_each(|run| own.forget_connection(ConnectionId(run)));
    assert_eq!(own.connections().collect::<Vec<_>>(), [healthy.connection]);
}

/// A legacy program may accept the next connection, and pipelining cannot be undone [V7-2].
#[test]
fn pipelining_needs_an_announcement_on_an_open_connection() {
    let mut own = machine(1, settled(1), &[1, 2]);
    let links = [PeerLink {
        ip: Ipv4Addr::LOCALHOST.into(),
        learn_port: 0,
        member: id(2),
        connected: true,
        unsent: 0,
        last_send: None,
    }];
    let message = answer(2, 1, Ballot::EMPTY, Role::Secondary);
    for run in [1, 2] {
        let from = origin(run, Direction::Outbound, 2);
        assert!(own.admits(Instant(0), FOLLOWS, &from, &message, Some(&announcement(2, run, settled(1)))));
        assert!(own.may_pipeline(&links));
        own.forget_connection(from.connection);
        assert!(!own.may_pipeline(&links));
    }
}

/// A directory without an identity must not give its set a new one because the caller that has one hangs
/// up [V7-45].
#[test]
fn the_identity_of_a_caller_outlasts_its_connection() {
    let mut own = machine(1, SetClaim::default(), &[1]);
    own.set_adrift(true);
    assert!(own.is_set_nameless());
    let (from, query) = (origin(7, Direction::Inbound, 4), Message::StatusQuery(header(4, 2)));
    own.admits(Instant(0), STARTS, &from, &query, Some(&announcement(4, 9, settled(1))));
    own.forget_connection(from.connection);
    assert_eq!((own.is_set_nameless(), own.doubts()), (false, Some((id(4), set(1)))));
}

/// Alerts about non-members are limited for a minute, and those about members are never held back [V7-27].
#[test]
fn many_strangers_silence_no_later_alert() {
    let mut own = machine(1, settled(1), &[1, 2, 3]);
    let mut alerts = |seconds, member| {
        let (now, query) =
            (Instant(0) + Duration::from_secs(seconds), Message::StatusQuery(header(member, 1)));
        let word = announcement(2, 9, settled(2));
        own.admits(now, FOLLOWS, &origin(7, Direction::Inbound, 2), &query, Some(&word));
        own.take_alerts().len()
    };
    assert_eq!((10..1000).map(|member| alerts(0, member)).sum::<usize>(), Limits::DEFAULT.non_members);
    assert_eq!([alerts(1, 2), alerts(59, 1000), alerts(60, 1000)], [1, 0, 1]);
}

/// Another set has the same ids at other ports, and still has this wiped member among its own [V7-45].
#[test]
fn an_invitation_does_not_overrule_a_list() {
    let invites = |own: &mut SetIdentity, member: usize, connection: u64, port: u16| {
        let join = Join { header: header(member, 2), learn_port: 1, log: LogRange::default() };
        let (from, join) = (origin(connection, Direction::Inbound, member), Message::Join(join));
        let mut word = announcement(member, connection, settled(2));
        word.rsl_port = port;
        own.admits(Instant(0), STARTS, &from, &join, Some(&word));
        assert!(own.is_source(&from, &join) || own.step(Instant(0), STARTS).is_none());
        own.is_source(&from, &join)
    };
    let wiped = |members: &[usize], is_asking| {
        let mut own = machine(1, SetClaim::default(), members);
        own.set_adrift(true);
        own.set_asking_list(is_asking);
        own
    };
    let mut own = wiped(&[1, 2, 3], true);
    assert!(
        !invites(&mut own, 2, 7, 4444) && !invites(&mut own, 3, 8, 5555) && !invites(&mut own, 9, 9, 6666)
    );
    assert!(invites(&mut wiped(&[1, 2, 3], true), 2, 7, port(2)), "a listed member");
    assert!(invites(&mut wiped(&[], true), 2, 7, 4444), "no list");
    assert!(invites(&mut wiped(&[1, 2, 3], false), 2, 7, 4444), "the list is silent");

    // One answer is too few to take the identity from, and enough to refuse the other set.
    let mut own = wiped(&[1, 2, 3], false);
    let (from, answer) = (origin(5, Direction::Outbound, 3), answer(3, 1, Ballot::EMPTY, Role::Secondary));
    own.admits(Instant(0), STARTS, &from, &answer, Some(&announcement(3, 5, settled(1))));
    assert!(!own.is_source(&from, &answer) && !invites(&mut own, 2, 7, 4444));
}
