//! As of when a legacy primary is believed.

use super::super::legacy::{Sighting, Sightings};
use super::files::arrival;
use super::*;

/// Takes the decree and the ballot that a primary shows in each minute. Returns for each minute the one that
/// it proves.
fn proved(votes: &[(u64, u32)]) -> Vec<Option<u64>> {
    let mut sightings = Sightings::default();
    let add = |(minute, (decree, ballot)): (u64, &(u64, u32))| {
        let proved = sightings.add(Sighting { vote: header(*decree, *ballot), asked: arrival(minute) })?;
        (0..minute).find(|minute| arrival(*minute) == proved.asked)
    };
    (0..).zip(votes).map(add).collect()
}

/// [PROTO-103]
#[test]
fn only_votes_that_a_majority_has_accepted_since_prove_a_time() {
    let cut_off = [(5, 1), (6, 1), (6, 1), (6, 1), (6, 1)];
    assert_eq!(proved(&cut_off), [None; 5]);
    let idle = [(5, 1), (5, 1), (6, 1), (7, 1), (8, 1), (8, 1), (9, 1)];
    assert_eq!(proved(&idle), [None, None, None, None, Some(1), None, Some(2)]);
    let busy = [(5, 1), (6, 1), (50, 1), (90, 1)];
    assert_eq!(proved(&busy), [None, None, Some(1), Some(2)]);
    let elected_again = [(5, 1), (50, 3), (90, 3)];
    assert_eq!(proved(&elected_again), [None, None, Some(1)]);
}
