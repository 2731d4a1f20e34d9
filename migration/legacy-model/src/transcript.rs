//! A conversation as text: one line for each message, log record and execution.

use std::fmt::Write as _;
use std::time::Duration;

use rsl_core_protocol::engine::Role;
use rsl_core_protocol::format::Record;
use rsl_core_protocol::types::{Ballot, Instant};
use rsl_core_protocol::wire::{Message, Vote};

/// The lines since the start of the recording.
pub(super) struct Transcript {
    since: Instant,
    lines: Vec<Line>,
}

#[derive(PartialEq, Eq)]
struct Line {
    time: Duration,
    from: u8,
    /// The recipients. Empty if the line is not a message.
    to: Vec<u8>,
    what: String,
}

impl Transcript {
    pub(super) const fn new(now: Instant) -> Transcript {
        Transcript { since: now, lines: Vec::new() }
    }

    /// Records an action of a member.
    pub(super) fn add(&mut self, now: Instant, member: u8, what: String) {
        self.lines.push(Line { time: now.since(self.since), from: member, to: Vec::new(), what });
    }

    /// Records a message. Copies sent to several members share one line.
    pub(super) fn add_message(&mut self, now: Instant, from: u8, to: u8, what: String) {
        let time = now.since(self.since);
        let same = |line: &&mut Line| line.time == time && line.from == from && line.what == what;
        match self.lines.iter_mut().rev().take(2).find(same) {
            Some(line) => line.to.push(to),
            None => self.lines.push(Line { time, from, to: vec![to], what }),
        }
    }

    pub(super) fn into_text(self) -> String {
        let mut text = String::new();
        for Line { time, from, to, what } in self.lines {
            let to: Vec<String> = to.iter().map(u8::to_string).collect();
            let arrow = if to.is_empty() { "" } else { " -> " };
            let who = format!("{from}{arrow}{}", to.join(", "));
            writeln!(text, "{:>7.3}  {who:<9} {what}", time.as_secs_f64()).unwrap();
        }
        text
    }
}

/// Describes a message: its name, decree and ballot, and the other fields that matter to its
/// receiver.
pub(super) fn describe(message: &Message) -> String {
    let name = format!("{:?}", message.id());
    let header = message.header();
    match message {
        Message::Vote(vote) => format!("{name} {}", describe_vote(vote)),
        Message::PrepareAccepted(promise) => {
            format!("{name} {}, has accepted {}", header.position(), describe_vote(&promise.vote))
        }
        Message::StatusQuery(query) if query.member.is_empty() => format!("{name} (numbered)"),
        Message::StatusResponse(status) if status.state > Role::Initializing as u32 => {
            format!("{name} {}, is new or has lost something", header.position())
        }
        Message::StatusResponse(status) => {
            let roles = [Role::Inactive, Role::Primary, Role::Secondary, Role::Preparing, Role::Initializing];
            let role = roles.into_iter().find(|role| *role as u32 == status.state).unwrap();
            let mut text = format!("{name} {}, is {role:?}", header.position());
            // Omit the age before the first vote, when it is only the system's uptime.
            if header.ballot != Ballot::EMPTY {
                write!(text, ", vote received {} ms ago", status.last_received_ago).unwrap();
            }
            text
        }
        Message::Join(_) | Message::JoinRequest(_) | Message::DefunctConfiguration(_) => {
            format!("{name} configuration {}", header.configuration)
        }
        Message::Bootstrap(bootstrap) => {
            let members: Vec<String> =
                bootstrap.members.nodes.iter().map(|node| node.id.to_string()).collect();
            format!("{name} members {}", members.join(", "))
        }
        Message::FetchVotes(_) | Message::FetchCheckpoint(_) => format!("{name} from {}", header.decree),
        Message::VoteAccepted(_)
        | Message::Prepare(_)
        | Message::NotAccepted(_)
        | Message::StatusQuery(_)
        | Message::ReconfigurationDecision(_) => format!("{name} {}", header.position()),
    }
}

/// A vote: its decree and ballot, and its value.
pub(super) fn describe_vote(vote: &Vote) -> String {
    let mut text = vote.position().to_string();
    if let Some(members) = vote.reconfiguration() {
        let members: Vec<String> = members.nodes.iter().map(|node| node.id.to_string()).collect();
        write!(text, " (new members: {})", members.join(", ")).unwrap();
    } else if vote.relinquish() {
        text.push_str(" (gives up leadership)");
    } else if vote.is_empty() {
        text.push_str(" (empty)");
    }
    if vote.is_linked() {
        text.push_str(" (linked)");
    }
    for request in vote.requests() {
        write!(text, " [{}]", String::from_utf8_lossy(&request)).unwrap();
    }
    text
}

/// A log record.
pub(super) fn describe_record(record: &Record) -> String {
    match record {
        Record::Vote(vote) => format!("Vote {}", describe_vote(vote)),
        Record::Prepare(prepare) => format!("Prepare {}", prepare.header.position()),
        Record::Decision(header) => format!("ReconfigurationDecision {}", header.position()),
    }
}
