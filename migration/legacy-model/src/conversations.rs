//! Tests that record whole protocol exchanges as text in `conversations/`. Reading those is the
//! quickest way to see how the protocol works.
//!
//! Each line has the time in seconds, the members involved, and a message, a log record or an
//! execution. `7@4.1` is decree 7 under ballot 4 of member 1. A protocol change alters these texts:
//! review the diff, then accept it with `INSTA_UPDATE=always`.

use std::time::Duration;

use super::cluster::{Cluster, member_set};
use rsl_core_protocol::engine::{BootstrapToken, ChangeToken, Command, Event, Fate, Role};
use rsl_core_protocol::types::{Configuration, Decree, MemberId, ProtocolVersion};

/// Compares the recorded conversation with its snapshot.
fn check(name: &str, about: &str, cluster: &mut Cluster) {
    cluster.agrees();
    let text = cluster.recorded();
    assert!(!text.is_empty(), "{name}: nothing was recorded");
    insta::with_settings!({
        snapshot_path => "../conversations",
        prepend_module_to_snapshot => false,
        omit_expression => true,
        description => about,
    }, {
        insta::assert_snapshot!(name, text);
    });
}

/// Three members in version 6, with the first as primary. Member i is a legacy replica if bit i of
/// `models` is set.
fn led_by_first(models: u32) -> Cluster {
    let mut cluster = Cluster::new(3, models, ProtocolVersion::V6);
    cluster.replicate("start");
    while cluster.primary() != Some(0) {
        cluster.command(0, Command::AttemptPromotion);
        cluster.run(Duration::from_secs(1));
    }
    cluster.replicate("ready");
    cluster.run(Duration::from_millis(10));
    cluster
}

/// [PROTO-116] [PROTO-119] [PROTO-128]
#[test]
fn election() {
    let mut cluster = Cluster::new(3, 0, ProtocolVersion::V6);
    cluster.record();
    cluster.until("a primary", 120, |cluster| cluster.primary().is_some());
    cluster.run(Duration::from_millis(5));
    check("election", "Three members start with empty logs and elect a primary.", &mut cluster);
}

/// [PROTO-87] [PROTO-110]: the secondaries learn from the next vote that a decree is chosen.
#[test]
fn requests() {
    let mut cluster = led_by_first(0);
    cluster.record();
    cluster.submit("a".to_owned());
    cluster.run(Duration::from_millis(1));
    cluster.submit("b".to_owned());
    cluster.submit("c".to_owned());
    cluster.until("all executed", 10, |cluster| (0..3).all(|member| cluster.has(member, "c")));
    let about =
        "Three requests. One vote is in flight at a time; the requests that wait for it share the next one.";
    check("requests", about, &mut cluster);
}

/// [PROTO-107] [PROTO-175]: the primary repeats a vote that has no majority.
#[test]
fn lost_answers() {
    let mut cluster = led_by_first(0);
    cluster.record();
    cluster.blocked.extend([(1, 0), (2, 0)]);
    cluster.submit("a".to_owned());
    cluster.run(Duration::from_millis(100));
    cluster.blocked.clear();
    cluster.until("executed", 10, |cluster| cluster.has(0, "a"));
    check("lost_answers", "Both answers to a vote are lost; the primary sends the vote again.", &mut cluster);
}

/// [XFER-10] [XFER-14]
#[test]
fn learning() {
    let mut cluster = led_by_first(0);
    cluster.blocked.insert((0, 2));
    cluster.record();
    cluster.submit("a".to_owned());
    cluster.run(Duration::from_millis(3));
    cluster.submit("b".to_owned());
    cluster.run(Duration::from_millis(3));
    cluster.blocked.clear();
    cluster.submit("c".to_owned());
    cluster.until("all executed", 30, |cluster| (0..3).all(|member| cluster.has(member, "c")));
    let about = "Member 3 misses two votes. The next one shows the gap; it fetches what is missing from the log of another.";
    check("learning", about, &mut cluster);
}

/// [SCN-28] [PROTO-125]
#[test]
fn fail_over() {
    let mut cluster = led_by_first(0);
    cluster.record();
    cluster.cut = Some(0);
    cluster.replicate("a");
    cluster.cut = None;
    cluster.replicate("b");
    let about =
        "The primary is cut off. Another member is elected; the former primary returns and follows it.";
    check("fail_over", about, &mut cluster);
}

/// [PROTO-21]: a vote that may be chosen is proposed again under the new ballot.
#[test]
fn unfinished_vote() {
    let mut cluster = led_by_first(0);
    cluster.record();
    cluster.blocked.extend([(0, 2), (1, 0)]);
    cluster.submit("a".to_owned());
    cluster.run(Duration::from_millis(3));
    cluster.cut = Some(0);
    cluster.blocked.clear();
    cluster.until("all executed", 60, |cluster| (1..3).all(|member| cluster.has(member, "a")));
    let about = "The primary is lost while one member has accepted its last vote. The next primary proposes the same value.";
    check("unfinished_vote", about, &mut cluster);
}

/// [PROTO-113] [PROTO-114]
#[test]
fn promotion() {
    let mut cluster = led_by_first(0);
    cluster.record();
    cluster.command(1, Command::AttemptPromotion);
    cluster.until("member 2 leads", 10, |cluster| cluster.primary() == Some(1));
    cluster.run(Duration::from_millis(5));
    check("promotion", "An operator makes member 2 the primary.", &mut cluster);
}

/// [PROTO-141] [PROTO-147] [PROTO-149]
#[test]
fn smaller_set() {
    let mut cluster = led_by_first(0);
    cluster.record();
    let (members, token) = (member_set(2), ChangeToken(1));
    cluster.command(0, Command::ChangeConfiguration { members, token });
    cluster.until("a primary of the new set", 20, |cluster| {
        cluster.status(0).configuration == 2 && cluster.primary().is_some()
    });
    cluster.submit("a".to_owned());
    cluster.until("executed", 10, |cluster| (0..2).all(|member| cluster.has(member, "a")));
    check("smaller_set", "A configuration change removes member 3.", &mut cluster);
}

/// [SCN-1] [PROTO-159] [PROTO-162] [PROTO-164]
#[test]
fn bootstrap() {
    let kinds = [(false, ProtocolVersion::V6); 3];
    let mut cluster = Cluster::of(&kinds, Configuration::empty(0));
    cluster.record();
    let (members, timeout, token) = (member_set(3), Duration::from_secs(30), BootstrapToken(1));
    cluster.command(0, Command::Bootstrap { members, timeout, token });
    cluster.until("a primary", 60, |cluster| cluster.primary().is_some());
    cluster.run(Duration::from_millis(5));
    check(
        "bootstrap",
        "Three replicas without a member set; one call at the first gives them one.",
        &mut cluster,
    );
}

/// [PROTO-41] [PROTO-42] [PROTO-43] [WIRE-109]
#[test]
fn version_rises() {
    let versions = [ProtocolVersion::V6, ProtocolVersion::V4, ProtocolVersion::V4];
    let members = member_set(3);
    let configuration = Configuration { number: 1, initial_decree: Decree::ZERO, members };
    let mut cluster = Cluster::of(&versions.map(|version| (false, version)), configuration);
    cluster.until("a primary", 120, |cluster| cluster.primary().is_some());
    cluster.command(0, Command::AttemptPromotion);
    cluster.record();
    cluster.until("version 6", 30, |cluster| {
        (0..3).all(|index| cluster.status(index).version == ProtocolVersion::V6)
    });
    let about = "The operator has set version 6 at member 1 alone. As primary it raises the others.";
    check("version_rises", about, &mut cluster);
}

#[test]
fn version_7() {
    let mut cluster = led_by_first(0);
    cluster.record();
    cluster.members[0].inbox.push(Event::MayPipeline(true));
    cluster.replicate("a");
    for text in ["b", "c", "d"] {
        cluster.submit(text.to_owned());
        cluster.step();
    }
    cluster.until("all executed", 10, |cluster| (0..3).all(|member| cluster.has(member, "d")));
    let about = "The primary begins version 7. From then on a vote does not wait for the one before it.";
    check("version_7", about, &mut cluster);
}

/// Member 3 restarts without its log from decree `lost` on, while member 2 is cut off for two seconds.
fn after_a_loss(lost: fn(Decree) -> Decree) -> Cluster {
    let mut cluster = led_by_first(0);
    cluster.record();
    cluster.cut = Some(1);
    cluster.restart_without(2, lost(cluster.status(2).accepted.decree));
    cluster.submit("a".to_owned());
    cluster.run(Duration::from_secs(2));
    assert!(!cluster.has(0, "a"), "member 3 has voted");
    cluster.cut = None;
    cluster.until("member 3 votes", 30, |cluster| {
        cluster.has(2, "a") && cluster.status(2).role == Role::Secondary
    });
    cluster
}

#[test]
fn returning_member() {
    let about = "Member 3 returns with an empty directory. It votes when it has heard from both others, and learned what they hold.";
    check("returning_member", about, &mut after_a_loss(|_| Decree::ZERO));
}

/// [HARD-375]
#[test]
fn repair() {
    let about = "Member 3 has set the damaged end of its log aside. It learns that part again, and votes when both others have answered.";
    check("repair", about, &mut after_a_loss(Decree::previous));
}

/// [SCN-51]
#[test]
fn old_primary() {
    let mut cluster = led_by_first(0b001);
    cluster.record();
    cluster.replicate("a");
    cluster.cut = Some(0);
    cluster.replicate("b");
    let about = "Member 1 is a legacy replica and leads; then it is cut off, and the new ones continue.";
    check("old_primary", about, &mut cluster);
}

/// [SCN-51]
#[test]
fn new_primary() {
    let mut cluster = led_by_first(0b110);
    cluster.record();
    cluster.replicate("a");
    cluster.cut = Some(0);
    cluster.replicate("b");
    let about = "A new replica leads two legacy ones; then it is cut off, and they elect one of themselves.";
    check("new_primary", about, &mut cluster);
}

/// Three members with fast fail-over and an election delay of one second, led by the first. The recording has
/// begun.
fn new_service(read_lease: Option<Duration>) -> Cluster {
    let mut cluster = Cluster::new(3, 0, ProtocolVersion::V6).with(|settings| {
        (settings.fast_failover, settings.read_lease) = (true, read_lease);
        (settings.election_delay, settings.election_randomize_percent) = (Duration::from_secs(1), 0);
        settings.heartbeat_interval = Duration::from_millis(500);
    });
    cluster.replicate("start");
    cluster.members[0].inbox.push(Event::HandOver(MemberId::from_number(1)));
    cluster.until("member 1 leads", 10, |cluster| cluster.primary() == Some(0));
    cluster.run(Duration::from_millis(1100));
    cluster.record();
    cluster
}

/// Cuts the first member off, in a way that the others notice.
fn disconnect_first(cluster: &mut Cluster) {
    cluster.cut = Some(0);
    cluster.close(1, 0);
    cluster.close(2, 0);
}

/// [V7-32] [V7-33] [V7-34]
#[test]
fn fast_fail_over() {
    let mut cluster = new_service(None);
    let (accepted, promised) = (cluster.status(0).accepted, cluster.status(2).promised);
    cluster.explain("An idle set exchanges heartbeats, and logs nothing.");
    cluster.run(Duration::from_millis(625));
    assert_eq!(cluster.status(0).accepted, accepted);
    cluster.explain("Only member 3 loses its connection. The others refuse its pre-votes, until a heartbeat reaches it again.");
    cluster.close(2, 0);
    cluster.run(Duration::from_millis(100));
    assert_eq!(cluster.status(2).promised, promised, "member 3 has started an election");
    cluster.explain(
        "Both lose the primary. Member 3 grants the pre-vote of member 2, which has the first turn.",
    );
    disconnect_first(&mut cluster);
    cluster.run(Duration::from_millis(20));
    assert_eq!(cluster.primary(), Some(1));
    let about = "A closed connection starts a status round, which is a pre-vote: only a majority without a primary elects one.";
    check("fast_fail_over", about, &mut cluster);
}

/// [V7-35] [V7-36]
#[test]
fn lease() {
    let mut cluster = new_service(Some(Duration::from_secs(1)));
    cluster.explain("Each heartbeat renews the lease.");
    cluster.run(Duration::from_millis(160));
    cluster.explain("The primary reads at once. A secondary has to ask.");
    cluster.read(0);
    cluster.step();
    assert_eq!(cluster.members[0].reads, 1);
    cluster.read(1);
    cluster.until("member 2 reads", 1, |cluster| cluster.members[1].reads == 1);
    cluster.explain("The primary is cut off. The pre-votes are granted, but the lease forbids an election.");
    disconnect_first(&mut cluster);
    cluster.run(Duration::from_millis(750));
    cluster
        .explain("So the primary can still read, for four fifths of the lease. The second read is too late.");
    for _ in 0..2 {
        cluster.read(0);
        cluster.run(Duration::from_millis(100));
        assert_eq!((cluster.members[0].reads, cluster.primary()), (2, None));
    }
    cluster.explain("The lease ends, and the others elect a primary.");
    cluster.until("a primary", 1, |cluster| cluster.primary().is_some());
    assert_eq!(cluster.members[0].reads, 2);
    check(
        "lease",
        "A lease of one second lets the primary read alone, and delays the next election.",
        &mut cluster,
    );
}

/// The outcome of a forwarded request at a member, and how often that member has executed it.
fn outcome(cluster: &mut Cluster, index: usize, text: &str) -> (Result<(), Fate>, usize) {
    cluster.until(text, 5, |cluster| cluster.members[index].outcomes.contains_key(text.as_bytes()));
    cluster.run(Duration::from_millis(10));
    let member = &cluster.members[index];
    let executed = member.executed.values().flat_map(|vote| vote.requests());
    (member.outcomes[text.as_bytes()], executed.filter(|request| request == text).count())
}

/// [V7-37]
#[test]
fn forwarding() {
    let mut cluster = new_service(None);
    cluster.explain("Member 3 answers its caller when it has executed the request itself.");
    cluster.forward(2, "a");
    assert_eq!(outcome(&mut cluster, 2, "a"), (Ok(()), 1));
    cluster.explain(
        "A receipt is lost. Member 3 sends the batch again, and the primary does not take it twice. Its place stays unknown.",
    );
    cluster.blocked.insert((0, 2));
    cluster.forward(2, "b");
    cluster.run(Duration::from_millis(10));
    cluster.blocked.clear();
    assert_eq!(outcome(&mut cluster, 2, "b"), (Err(Fate::Unknown), 1));
    check("forwarding", "A secondary forwards requests to the primary.", &mut cluster);
}

/// [V7-38] [V7-39]
#[test]
fn forwarding_across_fail_over() {
    let mut cluster = new_service(None);
    cluster.explain("The primary proposes [a], and is lost before [b] reaches it.");
    cluster.forward(2, "a");
    cluster.run(Duration::from_millis(2));
    cluster.blocked.extend([(1, 0), (2, 0)]);
    cluster.forward(2, "b");
    cluster.run(Duration::from_millis(2));
    disconnect_first(&mut cluster);
    cluster.until("a primary", 1, |cluster| cluster.primary().is_some());
    cluster.explain("[a] is chosen under another ballot, so it may be somebody else's. [b] is not chosen up to the fence, and is sent again.");
    assert_eq!(outcome(&mut cluster, 2, "b"), (Ok(()), 1));
    assert_eq!(outcome(&mut cluster, 2, "a"), (Err(Fate::Unknown), 1));
    let about = "The primary changes while two forwarded requests are open. Each is executed once.";
    check("forwarding_across_fail_over", about, &mut cluster);
}
