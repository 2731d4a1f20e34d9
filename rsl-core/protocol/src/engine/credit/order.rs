//! Decides whose waiting writes a primary admits next [V7-68].
//!
//! Usually the oldest write of the set goes first, as it would without credit. So a load that fits takes no
//! longer. Once a write is *pressed*, because it would need over half its timeout, the members take turns.
//! So a member that floods the set does not starve the others.

use std::time::Duration;

use crate::types::{Instant, MemberId};

/// The first of the writes that one member has waiting.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct Head {
    pub(in crate::engine) member: MemberId,
    /// When it was submitted.
    pub(in crate::engine) since: Instant,
    /// From when it, or a later write of the member, is pressed.
    pub(in crate::engine) pressed_at: Instant,
    pub(in crate::engine) timeout: Duration,
}

#[derive(Debug, Default)]
pub(in crate::engine) struct Order {
    last_turn: Option<MemberId>,
}

impl Order {
    pub(in crate::engine) fn is_pressed(now: Instant, heads: &[Head]) -> bool {
        heads.iter().any(|head| head.pressed_at <= now)
    }

    /// Returns `None` if no write waits.
    pub(in crate::engine) fn next(&mut self, is_pressed: bool, heads: &[Head]) -> Option<Head> {
        if !is_pressed {
            return heads.iter().min_by_key(|head| head.since).copied();
        }
        let has_had_turn = |head: &Head| Some(head.member) <= self.last_turn;
        let next = *heads.iter().min_by_key(|head| (has_had_turn(head), head.member))?;
        self.last_turn = Some(next.member);
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [V7-68]
    #[test]
    fn the_oldest_write_goes_first_until_one_is_pressed() {
        let head = |member: &str, since| Head {
            member: member.parse().unwrap(),
            since: Instant(since),
            pressed_at: Instant(since + 100),
            timeout: Duration::MAX,
        };
        let heads = [head("2", 10), head("3", 20), head("1", 30)];
        let mut order = Order::default();
        let chosen = [109, 109, 110, 110, 110, 110].map(|now| {
            let is_pressed = Order::is_pressed(Instant(now), &heads);
            order.next(is_pressed, &heads).unwrap().member.to_string()
        });
        assert_eq!(chosen, ["2", "2", "1", "2", "3", "1"]);
    }
}
