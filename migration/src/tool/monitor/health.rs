//! The headline of every view: whether the set works, and what it can still survive.

use std::fmt;

use super::advice::{Urgency, advice, makes_progress};
use super::history::{History, INACTIVE, PRIMARY, ReplicaStatus, SECONDARY};

/// The health of a set in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Healthy,
    /// It takes requests, but something needs attention.
    Degraded,
    /// It takes no requests.
    Down,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            State::Healthy => "healthy",
            State::Degraded => "degraded",
            State::Down => "down",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Health {
    pub(super) state: State,
    /// The whole headline, which begins with the state.
    pub(super) text: String,
}

/// The health of the set at the latest sample.
pub(super) fn health(history: &History) -> Health {
    let answered = || history.last().into_iter().flat_map(|now| now.answered());
    let count = history.addresses.len();
    let majority = history.voters().count() / 2 + 1;
    let voters = || history.voters().filter_map(|index| history.last()?.replicas[index].as_ref().ok());
    let is_stable =
        |status: &&ReplicaStatus| matches!(status.role, PRIMARY | SECONDARY) && status.unready.is_none();
    let up = answered().filter(|status| status.role != INACTIVE).count();
    let stable = answered().filter(is_stable).count();
    // Of two primaries, the one with the older ballot is about to step down.
    let primary = answered().filter(|status| status.role == PRIMARY).max_by_key(|status| status.ballot);
    let primary_text = primary.map(|status| format!("primary is {}", status.member));
    let primary_text =
        primary_text.or_else(|| makes_progress(history).then(|| "primary not among them".to_owned()));
    let has_only_notes = advice(history).iter().all(|advice| advice.urgency == Urgency::Note);
    let (state, detail) = match primary_text {
        _ if voters().count() < majority => (State::Down, "no majority, so no requests are taken".to_owned()),
        None => (State::Down, "no primary, so no requests are taken".to_owned()),
        Some(primary_text) if has_only_notes && stable == up && up == count => (State::Healthy, primary_text),
        Some(primary_text) if up < count && voters().filter(is_stable).count() <= majority => {
            (State::Degraded, primary_text + "; one more failure stops the set")
        }
        Some(primary_text) if stable < up => {
            (State::Degraded, format!("{primary_text}; {} not yet following", up - stable))
        }
        Some(primary_text) => (State::Degraded, primary_text),
    };
    Health { state, text: format!("{state}: {up} of {count} members up, {detail}") }
}

#[cfg(test)]
mod tests {
    use super::super::advice::tests::{history, status};
    use super::*;

    /// The headline for members in these roles. `None` does not answer.
    fn headline(roles: &[Option<u32>]) -> String {
        let replica = |(id, role): (u32, &Option<u32>)| {
            role.map_or(Err(String::new()), |role| status(&id.to_string(), role, 5))
        };
        health(&history(vec![(1..).zip(roles).map(replica).collect()])).text
    }

    #[test]
    fn the_headline_says_whether_the_set_works() {
        let leads = Some(PRIMARY);
        let follows = Some(SECONDARY);
        assert_eq!(headline(&[leads]), "healthy: 1 of 1 members up, primary is 1");
        assert_eq!(headline(&[follows, leads, follows]), "healthy: 3 of 3 members up, primary is 2");
        assert_eq!(
            headline(&[leads, follows, follows, follows, None]),
            "degraded: 4 of 5 members up, primary is 1"
        );
        assert_eq!(
            headline(&[leads, follows, None]),
            "degraded: 2 of 3 members up, primary is 1; one more failure stops the set"
        );
        assert_eq!(
            headline(&[leads, follows, Some(4)]),
            "degraded: 3 of 3 members up, primary is 1; 1 not yet following"
        );
        assert_eq!(
            headline(&[follows, Some(3), None]),
            "down: 2 of 3 members up, no primary, so no requests are taken"
        );
        assert_eq!(
            headline(&[leads, None, None]),
            "down: 1 of 3 members up, no majority, so no requests are taken"
        );
    }
}
