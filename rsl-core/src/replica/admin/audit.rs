//! Logs who has sent each administrative request, and whether the request was accepted.

use parking_lot::Mutex;

use crate::net::admin::Requester;
use crate::types::{Escaped, Instant, LogLimit, Node};
use crate::wire::admin::{Answer, Edit, Request};

/// Logs administrative requests, and suppresses repeated lines so that no sender can fill the diagnostic log.
#[derive(Debug, Default)]
pub(super) struct Audit {
    /// Limits how many refusals are logged per sender. If each distinct request had its own limit, one sender
    /// could fill the table and hide the refusals of all other senders.
    refusals: Mutex<LogLimit<String>>,
    /// The log line of the last accepted request.
    last: Mutex<String>,
}

impl Audit {
    /// Logs a request that is not permitted. Anybody who can reach the port can send such requests, so at
    /// most one line per minute is logged for each sender.
    pub(super) fn not_permitted(&self, now: Instant, sender: &Requester, request: &Request, why: &str) {
        let allowed = self.refusals.lock().allows(now, sender.name.clone());
        if let Some(left_out) = allowed {
            tracing::warn!(left_out, "administration refused: {}: {why}", line(sender, request));
        }
    }

    pub(super) fn accepted(&self, sender: &Requester, request: &Request) {
        let line = line(sender, request);
        let previous = std::mem::replace(&mut *self.last.lock(), line.clone());
        if previous == line && is_polling(request) {
            return;
        }
        tracing::info!("administration accepted: {line}");
    }
}

/// Whether the tool repeats this request until it has taken effect. For example, the tool asks for a
/// checkpoint ten times a second until the checkpoint exists.
const fn is_polling(request: &Request) -> bool {
    matches!(
        request,
        Request::Checkpoint(_)
            | Request::CopyCheckpoint(_)
            | Request::ChooseState
            | Request::Wish { is_repeated: true, .. }
    )
}

/// Logs why an accepted request was not carried out.
pub(super) fn log_outcome(sender: &Requester, request: &Request, answer: &Answer) {
    if let Answer::Failed(why) = answer {
        tracing::warn!("administration refused or failed: {}: {}", line(sender, request), Escaped(why));
    } else if let Answer::Refused(why) = answer {
        tracing::warn!("administration refused or failed: {}: {}", line(sender, request), Escaped(why));
    } else if *answer == Answer::NotPrimary {
        tracing::info!("administration refused: {}: this replica is not the primary", line(sender, request));
    }
}

/// Describes a request for the log. The sender's text is quoted and escaped, so that it cannot begin a new
/// line.
fn line(sender: &Requester, request: &Request) -> String {
    let what = match request {
        Request::Change { edit, force } => {
            format!("{}{}", describe_edit(edit), if *force { ", by force" } else { "" })
        }
        Request::Wish { edit, .. } => describe_edit(edit),
        Request::OwnMove { moved, .. } => {
            format!("{}, for the operator there", describe_edit(&Edit::Move(moved.clone())))
        }
        Request::Transfer(id) | Request::TransferForRestart(id) => {
            format!("transfer leadership to member {id:?}")
        }
        Request::Checkpoint(decree) => format!("save a checkpoint of decree {decree}"),
        Request::CopyCheckpoint(decree) => format!("copy a checkpoint of decree {decree}"),
        Request::Copy { .. } => "take a backup".to_owned(),
        Request::UncheckedBackup(_) => "take an unchecked backup".to_owned(),
        Request::Check => "check the states of the members".to_owned(),
        Request::TakeState(id) => format!("take the state of member {id:?}"),
        Request::ChooseState => "make this member's state the right one".to_owned(),
        Request::ResetTime => "reset the time".to_owned(),
        Request::FinishUpgrade => "finish the upgrade".to_owned(),
        other => format!("do {other:?}"),
    };
    Escaped(format_args!("{} asks to {what}", sender.name)).to_string()
}

fn describe_edit(edit: &Edit) -> String {
    let address = |node: &Node| match String::from_utf8_lossy(node.host()) {
        name if name.is_empty() => format!("{}:{}", node.ip, node.rsl_port),
        name => format!("{}:{} with the name {name:?}", node.ip, node.rsl_port),
    };
    match edit {
        Edit::Add(node) => format!("add member {:?} at {}", node.id, address(node)),
        Edit::Move(node) => format!("move member {:?} to {}", node.id, address(node)),
        Edit::Set(nodes) => {
            let each: Vec<String> =
                nodes.iter().map(|node| format!("{:?} at {}", node.id, address(node))).collect();
            format!("make these the members: {}", each.join(", "))
        }
        Edit::Promote(id) => format!("promote member {id:?}"),
        Edit::Demote(id) => format!("demote member {id:?}"),
        Edit::Remove(id) => format!("remove member {id:?}"),
        Edit::Cancel => "cancel the change of the members".to_owned(),
        other => format!("do {other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::admin::Caller;
    use crate::types::MemberId;

    #[test]
    fn the_text_of_a_sender_stays_text() {
        let sender = Requester { caller: Caller::Other, name: "a\n\u{1b}[2J".to_owned() };
        let edit = Edit::Remove("1\"\nINFO forged".parse().unwrap());
        assert_eq!(
            line(&sender, &Request::Change { edit, force: true }),
            r#"a\n\u001b[2J asks to remove member "1\"\nINFO forged", by force"#
        );
    }

    #[test]
    fn one_sender_cannot_hide_the_refusals_of_another() {
        let (audit, sender) = (Audit::default(), Requester { caller: Caller::Other, name: "a".to_owned() });
        for number in 1..100 {
            audit.not_permitted(Instant(0), &sender, &Request::Transfer(MemberId::from_number(number)), "no");
        }
        let allows = |name: &str| audit.refusals.lock().allows(Instant(0), name.to_owned());
        assert_eq!([allows("a"), allows("b")], [None, Some(0)]);
    }
}
