//! The decrees in which the hashes of the history cannot show that a member has forked (its *blind spots*).
//! `docs/GUARANTEES.md` names them under "The last line of defence".

use std::ops::RangeInclusive;

use crate::checks::excuses::Excuse;
use crate::faults::belonging::histories::State;
use crate::world::World;
use rsl_core_protocol::types::Decree;

pub(super) struct BlindSpot {
    /// The state with which a member has started. All states that follow from it have the blind spot, also
    /// at the members that have copied one.
    state: State,
    decrees: RangeInclusive<Decree>,
    excuse: Excuse,
}

impl World<'_> {
    /// Records the blind spots of a host that has just started.
    pub(super) fn note_blind_spots(&mut self, host: usize) {
        let machine = &mut self.nodes[host];
        let Some(process) = &machine.process else { return };
        let state = machine.observed.state;
        let spots = &mut self.account.blind_spots;

        // The hash begins anew at the checkpoint, and what came before counts as equal.
        if std::mem::take(&mut machine.observed.has_lost_hashes)
            && let Some(checkpoint) = process.files.current_checkpoint()
        {
            spots.push(BlindSpot { state, decrees: Decree::ZERO..=checkpoint, excuse: Excuse::LostHashes });
        }

        // The log lets a primary replace these entries, and the hash covers the log. The store skips what
        // takes their place.
        let unconfirmed = process.node.passed().next()..=process.state.stored.skips_through();
        if !unconfirmed.is_empty() && !process.state.progress.lacks_state() {
            spots.push(BlindSpot { state, decrees: unconfirmed, excuse: Excuse::StoreAhead });
        }
    }

    /// The excuse of a host whose state has forked from that of `other` in a blind spot of its own.
    pub(in crate::faults::belonging) fn blind_spot_of(&self, host: usize, other: usize) -> Option<Excuse> {
        let histories = &self.checker.histories;
        let hosts = [host, other].map(|host| &self.nodes[host].observed);
        let fork = histories.fork_decree(hosts[0].position(), hosts[1].position())?;
        let hides_fork = |spot: &&BlindSpot| {
            spot.decrees.contains(&fork) && histories.contains(hosts[0].state, spot.state)
        };
        self.account.blind_spots.iter().find(hides_fork).map(|spot| spot.excuse)
    }
}
