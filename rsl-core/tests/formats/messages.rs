//! What only this library sends: linked votes, the envelopes of its own messages, trailers, administration
//! and copies of a state.

use std::net::Ipv4Addr;
use std::num::NonZeroU32;

use rsl_core::types::{Ballot, Decree, ProtocolVersion};
use rsl_core_node::files::send_state;
use rsl_core_protocol::wire::admin::{Answer, Description, Edit, Findings, Leadership, Request};
use rsl_core_protocol::wire::{
    Announcement, Header, LaneAddress, Link, ListHash, Message, Named, Reach, Refusal, Reminder,
    ServiceReport, Statement, Supplement, Vote, VoteContent, VotingStatus, offer_lane,
};

use crate::legacy::Samples;
use crate::{DIRECTORY, Dump, SET, claim, member};

/// [V7-1] [V7-79]
#[test]
fn messages_between_members_keep_their_bytes() {
    let (mut dump, header) = (Dump::default(), Samples::new(ProtocolVersion::V6).header);
    let content = VoteContent { requests: vec!["a".into(), "bc".into()], ..VoteContent::default() };
    let activation = Vote::with_link(header, &VoteContent::default(), Some(Link::Activation)).unwrap();
    dump.add("vote that activates version 7", activation.encoded());
    let next = Header { decree: Decree(header.decree.0 + 1), ..header };
    dump.add("linked vote", Vote::with_link(next, &content, Some(Link::to(&activation))).unwrap().encoded());
    for named in [Named::Busy(header), Named::Chosen(header, Decree(3)), Named::Inquiry(header, 5)] {
        dump.add(&named.kind().to_string(), Message::from(named).encode_announcing(None).unwrap());
    }

    let (query, lane) = (Message::StatusQuery(header), LaneAddress([0x1a; 32]));
    let mut announcement = Announcement::new(9, DIRECTORY, Ipv4Addr::new(10, 0, 0, 1), 7000, 7001);
    // A new feature or release changes these bits, and leaves the format as it is.
    announcement.features = 3;
    dump.add("query with the shortest announcement", query.encode_announcing(Some(&announcement)).unwrap());
    let mut announcement = announcement.with_lane(Some(lane));
    (announcement.claim, announcement.max_vote_len) = (claim(), NonZeroU32::new(0x10_0000));
    announcement.voting_status = Some(VotingStatus::Sound { generation: 2, began_with: Decree(30) });
    dump.add("announcement with every field", announcement.encode());
    let mut statement = Statement::default();
    (statement.incarnation, statement.configuration, statement.voted_in, statement.has_majority) =
        (9, 3, 2, true);
    statement.list = ListHash::of(&Samples::new(ProtocolVersion::V6).members());
    statement.history = [(Decree(10), 0), (Decree(40), 0x4141)].into_iter().collect();
    announcement.statement = Some(statement);
    dump.add("announcement with a statement", announcement.encode());
    let mut supplement = Supplement::default();
    supplement.began_with = Reach { committed: Decree(25), newest: Decree(30), ballot: 7 << 32 | 1 };
    supplement.met = 0b110;
    announcement.supplement = Some(supplement);
    dump.add("announcement with a supplement", announcement.encode());
    // Release 3.2, with the features that every member has.
    announcement.features = 0x2_0739;
    dump.add("announcement with a release", announcement.encode());
    let mut reminder = Reminder::default();
    (reminder.refusal, reminder.statement) = (Some(Refusal::OtherHistory), Some(statement));
    dump.add("refusal", Message::from(Named::Reminder(header, reminder)).encode().unwrap());
    dump.add("query that offers a lane", offer_lane(&query.encode().unwrap(), &lane));

    let mut stream = Vec::new();
    send_state(&mut stream, |into| into.write_all(b"the state")).unwrap();
    dump.add("copy of a state on disk", stream);
    dump.check("messages");
}

#[test]
fn administration_keeps_its_bytes() {
    let (mut dump, members) = (Dump::default(), Samples::new(ProtocolVersion::V6).members());
    let (id, decree) = (member("2"), Decree(41));
    let change = |edit| Request::Change { edit, force: true };
    for (name, request) in [
        ("describe", Request::Describe),
        ("add", change(Edit::Add(members.nodes[1].clone()))),
        ("promote", change(Edit::Promote(id))),
        ("remove", change(Edit::Remove(id))),
        ("demote", change(Edit::Demote(id))),
        ("move", change(Edit::Move(members.nodes[1].clone()))),
        ("transfer", Request::Transfer(id)),
        ("checkpoint", Request::Checkpoint(decree)),
        ("backup", Request::Copy { at_least: None, pause_ms: 500, is_spare: false }),
        ("unchecked backup", Request::UncheckedBackup(500)),
        ("written bytes", Request::WrittenBytes),
        ("copy checkpoint", Request::CopyCheckpoint(decree)),
        ("copy", Request::Copy { at_least: Some(decree), pause_ms: 500, is_spare: true }),
        ("copy within", Request::CopyWithin { set: SET, at_least: decree, pause_ms: 500, is_spare: true }),
        ("findings", Request::Findings),
        ("check", Request::Check),
        ("take state", Request::TakeState(id)),
        ("reset time", Request::ResetTime),
        ("finish upgrade", Request::FinishUpgrade),
        ("choose state", Request::ChooseState),
        ("leadership", Request::Leadership(2000)),
        ("own move", Request::OwnMove { sender: id, moved: members.nodes[1].clone() }),
    ] {
        dump.add(&format!("request: {name}"), request.encode().unwrap());
    }

    let description = Description {
        member: id,
        configuration: 3,
        members: members.clone(),
        primary: member("1"),
        accepted: Decree(42),
        passed: decree,
        checkpoint: Decree(30),
        unready: "why".into(),
        admin: "tls".into(),
        followers: vec![(member("3"), Decree(40))],
    };
    let mut findings = Findings::default();
    (findings.requests, findings.service) = (vec![(decree, 0xc5)], Some(ServiceReport::default()));
    (findings.has_digest, findings.differences, findings.is_under_repair) = (true, "where".into(), true);
    (findings.knows_position, findings.release) = (true, "1.2.3".into());
    let leadership =
        Leadership { description: description.clone(), applied: Decree(3), ballot: Some(Ballot::new(7, id)) };
    for (name, answer) in [
        ("description", Answer::Description(Box::new(description))),
        ("done", Answer::Done),
        ("not primary", Answer::NotPrimary),
        ("failed", Answer::Failed("why".into())),
        ("file", Answer::File(1536)),
        ("written bytes", Answer::WrittenBytes(1536)),
        ("state", Answer::State(decree, 3, members)),
        ("findings", Answer::Findings(Box::new(findings))),
        ("leadership", Answer::Leadership(Box::new(leadership))),
    ] {
        dump.add(&format!("answer: {name}"), answer.encode().unwrap());
    }
    dump.check("administration");
}
