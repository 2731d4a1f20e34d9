//! A liar: a member that reports one wrong value, and is correct in everything else.
//!
//! No majority protocol survives a wrong acknowledgement, promise, proposal or decision, so these stay
//! correct. The answer to a consistent read says how far the member's log reaches, so it counts as an
//! acknowledgement. All other values are hints, and only hints may be wrong here [HARD-391].

use crate::rng::Rng;
use rsl_core_protocol::engine::Status;
use rsl_core_protocol::types::{Ballot, Decree, ProtocolVersion};
use rsl_core_protocol::wire::{Header, Join, Kind, LogRange, Message};

/// Whether the message answers a consistent read, or the inquiry of a member that wants to know whether it
/// may vote.
fn answers_a_read(message: &Message) -> bool {
    matches!(message.kind(), Kind::ReadIndexResponse | Kind::InquiryResponse)
}

/// Which value is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Configuration,
    Defunct,
    Decree,
    Ballot,
    LogStart,
    Checkpoint,
    CheckpointSize,
    Version,
}

/// How it is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wrong {
    FarTooHigh,
    OneTooHigh,
    OneTooLow,
    FarTooLow,
    Zero,
}

/// What one member reports wrongly from a point in time on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Misreport {
    pub(crate) value: Value,
    pub(crate) wrong: Wrong,
}

impl Misreport {
    pub(crate) fn draw(rng: &mut Rng) -> Misreport {
        let value = rng.pick(&[
            Value::Configuration,
            Value::Defunct,
            Value::Decree,
            Value::Ballot,
            Value::LogStart,
            Value::Checkpoint,
            Value::CheckpointSize,
            Value::Version,
        ]);
        let wrong = rng.pick(&[
            Wrong::FarTooHigh,
            Wrong::OneTooHigh,
            Wrong::OneTooLow,
            Wrong::FarTooLow,
            Wrong::Zero,
        ]);
        Misreport { value, wrong }
    }

    /// The message that the member sends instead of `message`, or `None` if that cannot be encoded. `status`
    /// is the member's real state, and `first_decree` is the first decree of its configuration.
    pub(crate) fn apply(self, message: &Message, status: &Status, first_decree: Decree) -> Option<Message> {
        let mut outgoing = message.clone();
        // This special age claims that the newest vote is chosen. That is a decision, so the answer stays
        // correct [V7-29].
        if matches!(message, Message::StatusResponse(response) if response.last_received_ago == i64::MIN) {
            return Some(outgoing);
        }
        match self.value {
            Value::Configuration => self.falsify_configuration(&mut outgoing, status, first_decree),
            Value::Defunct => self.claim_defunct(&mut outgoing, status),
            Value::Decree => {
                if self.is_too_low() && answers_a_read(&outgoing) {
                    return Some(outgoing);
                }
                if let Some(header) = hint_header(&mut outgoing) {
                    header.decree = Decree(self.falsify(header.decree.0, 1 << 40));
                }
            }
            // A promise that is too low would confirm a deposed primary.
            Value::Ballot if self.is_too_low() && outgoing.kind() == Kind::ReadIndexResponse => {}
            Value::Ballot => self.falsify_ballot(&mut outgoing),
            Value::LogStart => self.falsify_log_range(&mut outgoing, |log| &mut log.min_decree_in_log.0),
            Value::Checkpoint => self.falsify_log_range(&mut outgoing, |log| &mut log.checkpointed_decree.0),
            Value::CheckpointSize => self.falsify_log_range(&mut outgoing, |log| &mut log.checkpoint_size),
            Value::Version => {
                if let Some(header) = hint_header(&mut outgoing) {
                    let number = self.falsify(header.version.number().into(), 1 << 15);
                    // A message with an unknown version cannot be decoded, so it is dropped.
                    header.version = ProtocolVersion::from_number(u16::try_from(number).ok()?)?;
                }
            }
        }
        Some(outgoing)
    }

    const fn is_too_low(self) -> bool {
        matches!(self.wrong, Wrong::OneTooLow | Wrong::FarTooLow | Wrong::Zero)
    }

    /// The value to report instead of `true_value`. `large_error` is what `FarTooHigh` adds.
    fn falsify(self, true_value: u64, large_error: u64) -> u64 {
        match self.wrong {
            Wrong::FarTooHigh => true_value.saturating_add(large_error),
            Wrong::OneTooHigh => true_value.saturating_add(1),
            Wrong::OneTooLow => true_value.saturating_sub(1),
            Wrong::FarTooLow => true_value / 8,
            Wrong::Zero => 0,
        }
    }

    fn configuration_number(self, true_value: u32) -> u32 {
        u32::try_from(self.falsify(true_value.into(), 1 << 22)).unwrap_or(u32::MAX)
    }

    /// The member claims another configuration: it sends an invitation to that one in place of each
    /// acknowledgement.
    fn falsify_configuration(self, outgoing: &mut Message, status: &Status, first_decree: Decree) {
        let number = self.configuration_number(status.configuration);
        if let Message::VoteAccepted(header) = outgoing {
            let decree = Decree(first_decree.0.wrapping_sub(1));
            let header = Header { configuration: number, decree, ballot: Ballot::EMPTY, ..*header };
            *outgoing =
                Message::Join(Join { header, learn_port: crate::plan::LEARN_PORT, log: status.log_range });
        } else if let Some(header) = hint_header(outgoing) {
            header.configuration = number;
        }
    }

    /// The member claims that a configuration is defunct, and sends that claim in place of its answers to
    /// votes and Prepares.
    fn claim_defunct(self, outgoing: &mut Message, status: &Status) {
        let number = self.configuration_number(status.configuration);
        let is_answer = matches!(
            outgoing,
            Message::VoteAccepted(_)
                | Message::NotAccepted(_)
                | Message::PrepareAccepted(_)
                | Message::DefunctConfiguration(_)
        );
        if is_answer && number > 0 {
            let header = Header {
                configuration: number,
                decree: Decree::ZERO,
                ballot: Ballot::EMPTY,
                ..*outgoing.header()
            };
            *outgoing = Message::DefunctConfiguration(header);
        }
    }

    fn falsify_ballot(self, outgoing: &mut Message) {
        let large_error = 1 << 19;
        if let Message::StatusResponse(response) = outgoing {
            response.max_ballot.id =
                u32::try_from(self.falsify(response.max_ballot.id.into(), large_error)).unwrap_or(u32::MAX);
        }
        if let Some(header) = hint_header(outgoing) {
            header.ballot.id =
                u32::try_from(self.falsify(header.ballot.id.into(), large_error)).unwrap_or(u32::MAX);
        }
    }

    fn falsify_log_range(self, outgoing: &mut Message, value: impl Fn(&mut LogRange) -> &mut u64) {
        let log = match outgoing {
            Message::StatusResponse(response) => &mut response.log,
            Message::Join(join) => &mut join.log,
            _ => return,
        };
        let wrong = self.falsify(*value(log), 1 << 40);
        *value(log) = wrong;
    }
}

/// The header of a message whose values are only hints: a question, or a report of the sender's status.
fn hint_header(message: &mut Message) -> Option<&mut Header> {
    match message {
        Message::StatusQuery(header)
        | Message::NotAccepted(header)
        | Message::JoinRequest(header)
        | Message::DefunctConfiguration(header) => Some(header),
        Message::StatusResponse(response) => Some(&mut response.header),
        Message::Join(join) => Some(&mut join.header),
        Message::Prepare(prepare) => Some(&mut prepare.header),
        Message::Vote(_)
        | Message::VoteAccepted(_)
        | Message::PrepareAccepted(_)
        | Message::ReconfigurationDecision(_)
        | Message::FetchVotes(_)
        | Message::FetchCheckpoint(_)
        | Message::Bootstrap(_) => None,
    }
}
