//! Draws the damage under running members, and the saves that hang.

use std::time::Duration;

use super::{Fault, Plan, Profile};
use crate::rng::Rng;
use crate::world::disk::Harm;

impl Plan {
    pub(super) fn with_decay(mut self, profile: Profile) -> Plan {
        let mut rng = Rng::new(self.seed, 1051);
        let rots = rng.chance(if profile == Profile::Damage { 500 } else { 120 });
        let mut faults = Vec::new();
        // Like all damage, this stays out of the sets with legacy members.
        if rots && profile != Profile::Mixed {
            for _ in 0..=rng.below(4) {
                let fault = if rng.chance(600) {
                    Fault::RotInTransfer { is_checkpoint: rng.chance(600) }
                } else {
                    let harm = rng.pick(&[Harm::Flip, Harm::Zero, Harm::Misdirected]);
                    Fault::Rot { node: rng.index(self.size()), harm }
                };
                faults.push((rng.between(Duration::ZERO, self.safety), fault));
            }
        }
        // One member hangs in a save, and all members are asked for checkpoints afterwards.
        if rng.chance(80) {
            let node = rng.index(self.size());
            let at = rng.between(Duration::ZERO, self.safety);
            faults.push((at, Fault::HangSave { node, lasts: rng.most_of(self.safety) }));
            faults.push((at, Fault::Checkpoint { node }));
            for node in 0..self.size() {
                faults.push((rng.between(at, self.safety), Fault::Checkpoint { node }));
            }
        }
        self.faults.extend(faults);
        self
    }
}
