//! The messages, log records and checkpoint headers that legacy replicas know, in every version.
//!
//! The samples have the names and the field values of recorded legacy messages, so that
//! `migration/tests/golden/formats.rs` can compare the snapshots with the recordings.

use std::net::Ipv4Addr;
use std::sync::Arc;

use bytes::Bytes;
use rsl_core::types::{Ballot, Configuration, Decree, MemberId, MemberSet, Node, Position, ProtocolVersion};
use rsl_core_protocol::format::{CheckpointHeader, Record};
use rsl_core_protocol::wire::{
    Bootstrap, Header, Join, LogRange, Message, Prepare, PrepareAccepted, StatusResponse, Vote, VoteContent,
    encode_packet,
};

use crate::{Dump, member};

const DECREE: u64 = 0x1122_3344_5566_7788;
const CONFIGURATION: u32 = 0xa1b2_c3d4;
const BALLOT: u32 = 0x0102_0304;
const LOG: LogRange = LogRange {
    min_decree_in_log: Decree(0x5152_5354_5556_5758),
    checkpointed_decree: Decree(0x6162_6364_6566_6768),
    checkpoint_size: 0x7172_7374_7576_7778,
};

#[test]
fn every_version_keeps_its_bytes() {
    for number in 1..=6 {
        let samples = Samples::new(ProtocolVersion::from_number(number).unwrap());
        let mut dump = Dump::default();
        for (name, message) in samples.messages() {
            dump.add(&name, message.encode().unwrap());
        }
        dump.add("Vote.three.packet", encode_packet(samples.vote(samples.header, false).encoded()).unwrap());
        for (name, record) in samples.records() {
            let mut pages = Vec::new();
            record.append_to(&mut pages).unwrap();
            dump.add(name, pages);
        }
        dump.add("CheckpointHeader0", samples.checkpoint().encode().unwrap());
        dump.check(&format!("version_{number}"));
    }
}

fn pattern(length: u8, first: u8) -> Bytes {
    (0..length).map(|index| index.wrapping_mul(31).wrapping_add(first)).collect()
}

/// Values in which every field differs from its neighbours.
pub(crate) struct Samples {
    version: ProtocolVersion,
    sender: MemberId,
    other: MemberId,
    pub(crate) header: Header,
}

impl Samples {
    pub(crate) fn new(version: ProtocolVersion) -> Samples {
        let (sender, other) = if version.has_string_ids() {
            (member("member-A.example"), member("B"))
        } else {
            (MemberId::from_number(0xfedc_ba98_7654_3210), MemberId::from_number(0x0123_4567_89ab_cdef))
        };
        let header = Header::new(version, sender, Decree(DECREE), CONFIGURATION, Ballot::new(BALLOT, other));
        Samples { version, sender, other, header }
    }

    pub(crate) fn members(&self) -> MemberSet {
        let node = |index: u8| Node {
            id: if self.version.has_string_ids() {
                member(&format!("node{index}_0{index}"))
            } else {
                MemberId::from_number(u64::from(index + 1) * 1_000_000_000_000 + u64::from(index))
            },
            ip: Ipv4Addr::new(127, 0, 0, index + 1),
            rsl_port: 20_000 + 10 * u16::from(index),
            learn_port: [20_001, 20_011, 0][usize::from(index)],
            app_port: 30_000 + u16::from(index),
            host_name: if index == 1 { "host-1.test.example".into() } else { Bytes::new() },
        };
        MemberSet { nodes: (0..3).map(node).collect(), cookie: pattern(21, 0x61) }
    }

    fn with_payload(&self) -> Header {
        Header { payload: 0xdead_beef_cafe_f00d, ..self.header }
    }

    fn cookie(&self) -> Bytes {
        if self.version.has_primary_cookie() { pattern(13, 0x41) } else { Bytes::new() }
    }

    fn prepare(&self) -> Prepare {
        Prepare { header: self.header, cookie: self.cookie() }
    }

    /// A vote with three requests.
    fn vote(&self, header: Header, has_cookie: bool) -> Vote {
        let requests = vec![pattern(1, b'a'), pattern(64, 1), pattern(33, 2)];
        let cookie = if has_cookie { self.cookie() } else { Bytes::new() };
        Vote::new(header, &VoteContent { cookie, requests, ..VoteContent::default() }).unwrap()
    }

    fn messages(&self) -> Vec<(String, Message)> {
        let Samples { version, sender, other, header } = *self;
        let promise = PrepareAccepted {
            header: Header { member: other, ballot: Ballot::new(BALLOT + 1, sender), ..header },
            vote: self.vote(header, true),
        };
        let status = StatusResponse {
            header,
            query: Position::new(Decree(0x2122_2324_2526_2728), Ballot::new(0x3132_3334, sender)),
            last_received_ago: 0x4142_4344_4546_4748,
            log: LOG,
            max_ballot: Ballot::new(0x8182_8384, other),
            state: 2,
        };
        let join = Join { header: Header { ballot: Ballot::EMPTY, ..header }, learn_port: 0x1234, log: LOG };
        let bootstrap = Bootstrap {
            header: Header::new(version, sender, Decree::ZERO, 0, Ballot::EMPTY),
            members: self.members(),
        };
        let mut all = vec![
            (".cookie", Message::Vote(self.vote(header, true))),
            (".cookie", Message::Prepare(self.prepare())),
            ("", Message::PrepareAccepted(promise)),
            ("", Message::StatusResponse(status)),
            ("", Message::Join(join)),
            ("3", Message::Bootstrap(bootstrap)),
        ];
        let without_body = [
            Message::VoteAccepted,
            Message::NotAccepted,
            Message::StatusQuery,
            Message::FetchVotes,
            Message::FetchCheckpoint,
            Message::ReconfigurationDecision,
            Message::DefunctConfiguration,
            Message::JoinRequest,
        ];
        all.extend(without_body.map(|message| ("", message(self.with_payload()))));
        let vote = |content| Message::Vote(Vote::new(header, &content).unwrap());
        if version.has_configuration() {
            let reconfiguration = Some(Arc::new(self.members()));
            all.push((".reconfig3.cookie", vote(VoteContent { reconfiguration, ..VoteContent::default() })));
        }
        if version.has_relinquish() {
            all.push((".relinquish", vote(VoteContent { relinquish: true, ..VoteContent::default() })));
        }
        all.into_iter().map(|(variant, message)| (format!("{:?}{variant}", message.id()), message)).collect()
    }

    fn records(&self) -> [(&'static str, Record); 3] {
        [
            ("Vote.three.disk", Record::Vote(self.vote(self.header, false))),
            ("Prepare.cookie.disk", Record::Prepare(self.prepare())),
            ("ReconfigurationDecision.disk", Record::Decision(self.with_payload())),
        ]
    }

    pub(crate) fn configuration(&self, cookie: Bytes) -> Configuration {
        let members = Arc::new(MemberSet { cookie, ..self.members() });
        Configuration { number: CONFIGURATION, initial_decree: Decree(DECREE - 100), members }
    }

    pub(crate) fn checkpoint(&self) -> CheckpointHeader {
        CheckpointHeader {
            version: self.version,
            member: self.sender,
            executed: Decree(DECREE - 1),
            promised: Ballot::new(BALLOT + 5, self.sender),
            configuration: self.version.has_configuration().then(|| self.configuration(Bytes::new())),
            state_saved: true,
            size: 0x01_0203_0405,
            block_size: CheckpointHeader::block_size_for(self.version),
            next_vote: self.vote(Header { member: self.other, ..self.header }, false),
        }
    }
}
