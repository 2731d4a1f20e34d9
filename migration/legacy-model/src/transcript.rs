//! A conversation as text: one line for each message, log record and execution.

use std::fmt::Write as _;
use std::time::Duration;

use rsl_core_protocol::engine::Role;
use rsl_core_protocol::format::Record;
use rsl_core_protocol::types::{Ballot, Decree, Instant};
use rsl_core_protocol::wire::{Message, Named, StatusResponse, Vote};

/// The clock of a cluster at its start. An age above it counts from the clock's zero, and means "never".
pub(super) const START: Instant = Instant(1_000_000_000);

/// The lines since the start of the recording.
pub(super) struct Transcript {
    since: Instant,
    lines: Vec<Line>,
    /// Each with the index of the line that follows it.
    explanations: Vec<(usize, String)>,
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
        Transcript { since: now, lines: Vec::new(), explanations: Vec::new() }
    }

    /// Records an action of a member.
    pub(super) fn add(&mut self, now: Instant, member: u8, what: String) {
        self.lines.push(Line { time: now.since(self.since), from: member, to: Vec::new(), what });
    }

    /// Adds a paragraph that tells the reader what comes next.
    pub(super) fn explain(&mut self, text: &str) {
        self.explanations.push((self.lines.len(), text.to_owned()));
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
        for (index, Line { time, from, to, what }) in self.lines.into_iter().enumerate() {
            for (_, explanation) in self.explanations.iter().filter(|(before, _)| *before == index) {
                writeln!(text, "{}# {explanation}", if index == 0 { "" } else { "\n" }).unwrap();
            }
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
    let named = Named::from(message.clone());
    let (position, configuration) = (named.header().position(), named.header().configuration);
    let mention = |holds: bool, text: &str| if holds { format!(", {text}") } else { String::new() };
    let details = match &named {
        Named::Vote(vote) => describe_vote(vote),
        Named::PrepareAccepted(promise) => {
            format!("{position}, has accepted {}", describe_vote(&promise.vote))
        }
        Named::StatusResponse(status) => describe_status(status),
        Named::ReadIndexQuery(..) | Named::Inquiry(..) | Named::Subscribe(_) => {
            return named.kind().to_string();
        }
        Named::ReadIndexResponse(response) => {
            format!("{position}{}", mention(response.is_chosen, "is chosen"))
        }
        Named::InquiryResponse(response) if response.doubt.is_some() => {
            format!("{position}, is new or has lost something")
        }
        Named::InquiryResponse(response) => describe_status(&response.status),
        Named::Join(_) | Named::JoinRequest(_) | Named::DefunctConfiguration(_) => {
            format!("configuration {configuration}")
        }
        Named::Bootstrap(bootstrap) => {
            let members: Vec<String> =
                bootstrap.members.nodes.iter().map(|node| node.id.to_string()).collect();
            format!("members {}", members.join(", "))
        }
        Named::FetchVotes(_) | Named::FetchCheckpoint(_) => format!("from {}", position.decree),
        Named::Heartbeat(_, heartbeat) => {
            let fence = mention(heartbeat.fence > heartbeat.chosen, &format!("fence {}", heartbeat.fence));
            let lease = mention(heartbeat.asks_for_lease, "asks for a lease");
            format!("accepted {}, chosen {}{fence}{lease}", heartbeat.accepted, heartbeat.chosen)
        }
        Named::HeartbeatResponse(_, response) => {
            let lease =
                mention(!response.lease.is_zero(), &format!("grants {} ms", response.lease.as_millis()));
            match response.durable_decree {
                Decree::ZERO => format!("not idle{lease}"),
                decree => format!("idle at {decree}{lease}"),
            }
        }
        Named::Chosen(_, decree) => decree.to_string(),
        Named::Forward(_, forward) => {
            format!("batch {}{}", forward.id.number, describe_requests(&forward.requests))
        }
        Named::ForwardPlaced(_, placement) => {
            let batches: Vec<String> =
                placement.batches.iter().map(|(id, _)| id.number.to_string()).collect();
            format!("batch {} in decree {}", batches.join(", "), placement.decree)
        }
        Named::ForwardRepeated(_, id) | Named::ForwardRefused(_, id) => format!("batch {}", id.number),
        _ => position.to_string(),
    };
    format!("{} {details}", named.kind())
}

fn describe_status(status: &StatusResponse) -> String {
    let roles = [Role::Inactive, Role::Primary, Role::Secondary, Role::Preparing, Role::Initializing];
    let role = roles.into_iter().find(|role| *role as u32 == status.state).unwrap();
    let text = format!("{}, is {role:?}", status.header.position());
    match status.last_received_ago {
        _ if status.header.ballot == Ballot::EMPTY => text,
        age if age.unsigned_abs() >= START.0 / 1000 => format!("{text}, hears no primary"),
        age => format!("{text}, heard a primary {age} ms ago"),
    }
}

/// Each request in brackets, after a space.
pub(super) fn describe_requests(requests: impl IntoIterator<Item = impl AsRef<[u8]>>) -> String {
    requests.into_iter().map(|request| format!(" [{}]", String::from_utf8_lossy(request.as_ref()))).collect()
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
    text + &describe_requests(vote.requests())
}

/// A log record.
pub(super) fn describe_record(record: &Record) -> String {
    match record {
        Record::Vote(vote) => format!("Vote {}", describe_vote(vote)),
        Record::Prepare(prepare) => format!("Prepare {}", prepare.header.position()),
        Record::Decision(header) => format!("ReconfigurationDecision {}", header.position()),
    }
}
