//! What `rsl member list` says about the secrets that the members accept. It names each by a fingerprint.

pub(super) fn names(fingerprints: &[u32]) -> Vec<String> {
    fingerprints.iter().map(|fingerprint| format!("{fingerprint:08x}")).collect()
}

/// A member that is down, or runs release 2.0.0, names no secrets.
pub(super) fn cell(fingerprints: &[u32]) -> String {
    if fingerprints.is_empty() { "not known".to_owned() } else { names(fingerprints).join(", ") }
}

/// The line below the table. `own` is empty if this command has no secret file.
pub(super) fn summary(own: &[u32], members: &[&[u32]]) -> String {
    let first = members.first().copied().unwrap_or_default();
    let verdict = if members.iter().any(|accepted| accepted.is_empty()) {
        "not every member names its secrets".to_owned()
    } else if members.iter().any(|accepted| *accepted != first) {
        "the members have different secret files".to_owned()
    } else if first.len() == 1 {
        format!("all members accept only the secret {}", cell(first))
    } else {
        format!("all members accept the secrets {}", cell(first))
    };
    if own.is_empty() {
        verdict
    } else {
        format!("{verdict}; the secret file of this command has {}", cell(own))
    }
}

#[cfg(test)]
mod tests {
    use super::summary;

    /// [TLS-38]
    #[test]
    fn only_a_finished_replacement_reads_as_one() {
        let own = "; the secret file of this command has 00000002";
        assert_eq!(summary(&[2], &[&[2], &[2]]), format!("all members accept only the secret 00000002{own}"));
        assert_eq!(summary(&[], &[&[2, 1], &[2, 1]]), "all members accept the secrets 00000002, 00000001");
        assert_eq!(summary(&[], &[&[2], &[2, 1]]), "the members have different secret files");
        assert_eq!(summary(&[], &[&[2], &[]]), "not every member names its secrets");
    }
}
