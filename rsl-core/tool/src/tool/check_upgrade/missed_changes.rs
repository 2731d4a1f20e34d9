//! Asks the other members whether a stopped member has missed a change of the members.
//!
//! This matters before a rollback to the legacy library, and the member's own files cannot show it. The
//! legacy program would fetch the missed entries. Those may hold lists that only this library understands,
//! such as one with a non-voting member, and the service would get them unchanged [V7-56].

use std::time::Duration;

use rsl_core::types::{Configuration, MemberId};
use rsl_core_protocol::format::Identity;

use crate::common::tls::TlsArgs;
use crate::tool::ask;

const TIMEOUT: Duration = Duration::from_secs(2);
/// The role numbers of a primary and a secondary [WIRE-96].
const WORKING_ROLES: [u32; 2] = [1, 2];

#[derive(Debug, clap::Args)]
pub(super) struct Others {
    /// Ask these members whether this one has missed a change, in place of those that its files list.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    ask: Vec<String>,
    /// Ask no other member.
    #[arg(long, conflicts_with = "ask")]
    pub(super) offline: bool,
    #[command(flatten)]
    tls: TlsArgs,
}

/// Whether a member has missed a change of the members. Each text is a line of the report.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Missed {
    #[default]
    Nothing,
    Change(String),
    Unknown(String),
}

impl Missed {
    fn unknown(why: &str) -> Missed {
        Missed::Unknown(format!(
            "if the members have changed while this one was down, it first has to catch up with this library. That is not checked: {why}"
        ))
    }
}

impl Others {
    /// Compares the newest configuration in the directory of `own` with those of the other members.
    pub(super) fn compare(&self, own: &Identity, configuration: &Configuration) -> Missed {
        let nodes = &configuration.members.nodes;
        // Each address to ask, and the member that is expected there if the files name one.
        let asked: Vec<(String, Option<MemberId>)> = if self.ask.is_empty() {
            let others = nodes.iter().filter(|node| node.id != own.member);
            others.map(|node| (ask::learn_address(node), Some(node.id))).collect()
        } else {
            self.ask.iter().map(|address| (address.clone(), None)).collect()
        };
        if nodes.is_empty() && asked.is_empty() {
            return Missed::unknown("the files list no members, so name one with --ask");
        }
        let is_only_member = asked.is_empty();
        if is_only_member {
            return Missed::Nothing;
        }
        if self.offline {
            return Missed::unknown("--offline is given");
        }
        if let Err(why) = self.tls.apply_with_environment() {
            return Missed::unknown(&why);
        }

        // An answer counts only if it comes from the expected member and set.
        let answers = ask::for_all(&asked, |(address, id)| {
            let (_, answer) = ask::find(address, TIMEOUT)?;
            let is_other_member = id.is_some_and(|id| id != answer.status.header.member);
            let sets = own.claim.settled.zip(answer.settled_set());
            let is_other_set = sets.is_some_and(|(own, other)| own != other);
            Ok(if is_other_member || is_other_set { None } else { Some(answer.status) })
        });
        let statuses = || answers.iter().flatten().flatten();
        let number = configuration.number;
        if let Some(ahead) = statuses().find(|status| status.header.configuration > number) {
            Missed::Change(format!(
                "this member has configuration {number}, and member {} has {}: start this library again, and let it catch up first",
                ahead.header.member, ahead.header.configuration
            ))
        } else if statuses()
            .any(|status| status.header.configuration == number && WORKING_ROLES.contains(&status.state))
        {
            Missed::Nothing
        } else {
            Missed::unknown("no primary or secondary of its set answers (see --ask and the options for TLS)")
        }
    }
}
