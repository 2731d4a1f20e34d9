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
    let answered: Vec<&ReplicaStatus> =
        history.last().into_iter().flat_map(|sample| sample.answered()).collect();
    let member_count = history.addresses.len();
    let up_count = answered.iter().filter(|status| status.role != INACTIVE).count();
    let stable_count = answered.iter().filter(|status| is_stable(status)).count();
    let all_are_up_and_stable = up_count == member_count && stable_count == up_count;

    let majority = history.voters().count() / 2 + 1;
    let answering_voters: Vec<&ReplicaStatus> =
        history.voters().filter_map(|index| history.last()?.replicas[index].as_ref().ok()).collect();
    let has_spare_voter = answering_voters.iter().filter(|status| is_stable(status)).count() > majority;
    let has_only_notes = advice(history).iter().all(|advice| advice.urgency == Urgency::Note);

    let (state, detail) = if answering_voters.len() < majority {
        (State::Down, "no majority, so no requests are taken".to_owned())
    } else if let Some(primary_text) = describe_primary(history, &answered) {
        if all_are_up_and_stable && has_only_notes {
            (State::Healthy, primary_text)
        } else if up_count < member_count && !has_spare_voter {
            (State::Degraded, primary_text + "; one more failure stops the set")
        } else if stable_count < up_count {
            (State::Degraded, format!("{primary_text}; {} not yet following", up_count - stable_count))
        } else {
            (State::Degraded, primary_text)
        }
    } else {
        (State::Down, "no primary, so no requests are taken".to_owned())
    };
    Health { state, text: format!("{state}: {up_count} of {member_count} members up, {detail}") }
}

fn is_stable(status: &ReplicaStatus) -> bool {
    matches!(status.role, PRIMARY | SECONDARY) && status.unready.is_none()
}

/// Says who the primary is, or `None` if there is no sign of one.
fn describe_primary(history: &History, answered: &[&ReplicaStatus]) -> Option<String> {
    // Of two primaries, the one with the older ballot is about to step down.
    let primary = answered.iter().filter(|status| status.role == PRIMARY).max_by_key(|status| status.ballot);
    if let Some(primary) = primary {
        return Some(format!("primary is {}", primary.member));
    }
    // If the set makes progress, it has a primary that the monitor does not reach.
    makes_progress(history).then(|| "primary not among them".to_owned())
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
