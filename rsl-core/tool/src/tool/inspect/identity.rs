//! Formats set and member identities for `rsl inspect`, `rsl verify` and `rsl status`.

use std::io::{self, Write};
use std::path::Path;

use rsl_core::types::SetClaim;
use rsl_core_protocol::format::{IDENTITY_FILE, Identity};
use rsl_core_storage::{IdentityAtStart, ToolDisk, read_lineage};
use serde_json::{Value, json};

use super::json::{Fields, ballot};

/// What is known about a set's identity, in one line.
#[must_use]
pub fn claim_text(claim: &SetClaim) -> String {
    match (claim.settled, claim.proposal) {
        (Some(set), _) => set.to_string(),
        (None, Some(proposal)) => format!("{} (identity proposed, not agreed yet)", proposal.set),
        (None, None) => "without an identity yet".to_owned(),
    }
}

/// Explains a claim without a settled identity, which is no fault [V7-26].
pub const NO_IDENTITY: [&str; 3] = [
    "Nothing to do. The identity keeps members of other sets out. The members agree on",
    "one when the primary and a majority run this library, not the legacy one. Beside",
    "legacy members a set takes requests without it.",
];

/// A set's identity as JSON fields. `state` is `settled`, `proposed` or `open`.
#[must_use]
pub fn claim_fields(claim: &SetClaim) -> Fields {
    let state = match (claim.settled, claim.proposal) {
        (Some(_), _) => "settled",
        (None, Some(_)) => "proposed",
        (None, None) => "open",
    };
    let proposal = claim.proposal.map(|proposal| {
        let set = proposal.set.to_string();
        let accepted = proposal.accepted;
        json!({ "set": set, "ballot": ballot(proposal.ballot), "accepted": accepted })
    });
    let mut fields = Fields::new();
    fields.insert("state".into(), state.into());
    fields.insert("set".into(), claim.settled.map(|set| set.to_string()).into());
    fields.insert("proposal".into(), proposal.into());
    fields
}

/// The contents of a directory's identity file as JSON, or what is wrong with the file.
pub(crate) fn to_json(found: &IdentityAtStart) -> Value {
    let state = match found {
        IdentityAtStart::Kept(identity) => return file_fields(identity).into(),
        IdentityAtStart::Absent => "absent",
        IdentityAtStart::NewSet(set) => {
            return json!({ "state": "new set", "set": set.to_string(), "atStart": found.to_string() });
        }
        IdentityAtStart::Damaged(_) => "damaged",
        // This also covers variants that a later version of the library may add.
        _ => "unreadable",
    };
    json!({ "state": state, "atStart": found.to_string() })
}

fn file_fields(identity: &Identity) -> Fields {
    let mut fields = claim_fields(&identity.claim);
    fields.insert("settledAt".into(), Some(identity.settled_at).filter(|&at| at > 0).into());
    fields.insert("directory".into(), identity.directory.to_string().into());
    fields.insert("memberId".into(), identity.member.to_string().into());
    fields.insert("ip".into(), identity.ip.to_string().into());
    fields.insert("rslPort".into(), identity.rsl_port.into());
    fields.insert("learnPort".into(), identity.learn_port.into());
    fields
}

/// Writes the contents of a directory's identity file as text.
pub(super) fn write_text(found: &IdentityAtStart, path: &Path, out: &mut impl Write) -> io::Result<()> {
    let mut pair = |name: &str, value: String| writeln!(out, "  {name:<16} {value}");
    if let IdentityAtStart::Kept(identity) = found {
        let Identity { directory, member, ip, rsl_port, learn_port, .. } = identity;
        pair("set", claim_text(&identity.claim))?;
        if identity.claim.settled.is_none() {
            for line in NO_IDENTITY {
                pair("", line.to_owned())?;
            }
        }
        pair("directory", directory.to_string())?;
        pair("member", format!("{member}, last started at {ip}:{rsl_port}, learn port {learn_port}"))?;
    } else {
        pair("at a start", found.to_string())?;
    }
    if let Ok(Some(lineage)) = read_lineage(&ToolDisk::InPlace, path) {
        for fork in lineage.forks.iter().rev() {
            pair("continues", format!("set {} after decree {}", fork.parent, fork.decree))?;
        }
    }
    writeln!(out)
}

/// Returns a problem line if the identity file is damaged. An unreadable file makes the start fail,
/// which is reported separately.
pub(crate) fn damage(found: &IdentityAtStart) -> Option<String> {
    matches!(found, IdentityAtStart::Damaged(_)).then(|| format!("{IDENTITY_FILE}: {found}"))
}
