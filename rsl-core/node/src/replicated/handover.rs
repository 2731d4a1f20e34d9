//! The steps of a shutdown, and of a leadership transfer.
//!
//! The caller calls `step` repeatedly, and carries out each step that it returns. Times are measured from the
//! start of the shutdown or transfer, because a replica that restarts within its process gets a new clock.

use std::time::Duration;

use crate::engine::MAX_DRAIN;
use crate::shared::Progress;
use crate::types::MemberId;

/// How long a shutdown waits for the replies to the writes that are sent. It is short because Docker kills a
/// process after ten seconds, and a connection attempt may delay the shutdown by another five.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a leader waits for a successor during its shutdown.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_millis(1500);
/// A leadership transfer may take up to `TRANSFER_TIMEOUT`, which includes the wait for the held writes.
/// Meanwhile the handover request is repeated every `RETRY_INTERVAL`.
const TRANSFER_TIMEOUT: Duration = MAX_DRAIN.saturating_add(Duration::from_secs(5));
const RETRY_INTERVAL: Duration = Duration::from_millis(2500);

/// The orderly end of a member: it sends the writes that wait for credit, waits for their answers, hands
/// over its leadership, and unloads.
#[derive(Debug)]
pub struct Shutdown {
    own: MemberId,
    has_other_voters: bool,
    /// When writes were last seen to wait for credit.
    held_at: Duration,
    relinquished_at: Option<Duration>,
}

/// The writes that were submitted at a member, and have not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenWrites {
    /// There are none.
    None,
    /// They wait for their answers, or for a leader.
    Unanswered,
    /// Some wait for credit.
    Held,
}

impl OpenWrites {
    /// The writes of a member that has made this `progress`.
    #[must_use]
    pub fn of(progress: &Progress, has_waiting_callers: bool) -> OpenWrites {
        if progress.holds_own_writes() {
            OpenWrites::Held
        } else if has_waiting_callers {
            OpenWrites::Unanswered
        } else {
            OpenWrites::None
        }
    }
}

/// What the driver of a [`Shutdown`] does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownStep {
    /// Ask again soon.
    Wait,
    /// Pass [`Event::GiveUpHeld`](crate::engine::Event::GiveUpHeld) to the engine, and ask again soon.
    GiveUpHeld,
    /// Give up the leadership, and then ask for the next step.
    Relinquish,
    /// End the replica. This is the last step.
    Unload,
}

impl Shutdown {
    /// Begins the shutdown of the member `own`.
    #[must_use]
    pub const fn new(own: MemberId, has_other_voters: bool) -> Shutdown {
        Shutdown { own, has_other_voters, held_at: Duration::ZERO, relinquished_at: None }
    }

    /// Returns the next step of the shutdown. `leader` is this member's own id while it accepts requests, and
    /// otherwise the id of its primary.
    pub fn step(&mut self, elapsed: Duration, leader: Option<MemberId>, writes: OpenWrites) -> ShutdownStep {
        let leads = leader == Some(self.own);
        if let Some(at) = self.relinquished_at {
            let waits = leads && elapsed < at + SUCCESSOR_TIMEOUT;
            return if waits { ShutdownStep::Wait } else { ShutdownStep::Unload };
        }
        if writes == OpenWrites::Held && self.held_at < MAX_DRAIN {
            self.held_at = elapsed;
            return if elapsed < MAX_DRAIN { ShutdownStep::Wait } else { ShutdownStep::GiveUpHeld };
        }
        // The member also waits while it knows no leader, because even a planned handover has such a moment.
        if writes != OpenWrites::None && elapsed < self.held_at + ANSWER_TIMEOUT {
            ShutdownStep::Wait
        } else if leads && self.has_other_voters {
            self.relinquished_at = Some(elapsed);
            ShutdownStep::Relinquish
        } else {
            ShutdownStep::Unload
        }
    }
}

/// A transfer of leadership to a given member. The handover is requested repeatedly, because the engine makes
/// only one attempt for each request.
#[derive(Debug)]
pub struct LeaderTransfer {
    successor: MemberId,
    next_request: Duration,
}

/// What the driver of a [`LeaderTransfer`] does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferStep {
    /// Ask again soon.
    Wait,
    /// Pass [`Event::HandOver`](crate::engine::Event::HandOver) with the given successor to the engine, and
    /// then ask for the next step.
    HandOver(MemberId),
    /// The successor leads.
    Done,
    /// The successor has not taken over in time.
    TimedOut,
}

impl LeaderTransfer {
    /// Begins a leadership transfer. It may be started at the leader or at the successor.
    #[must_use]
    pub const fn new(successor: MemberId) -> LeaderTransfer {
        LeaderTransfer { successor, next_request: Duration::ZERO }
    }

    /// Returns the next step of the transfer. `leader` has the same meaning as in [`Shutdown::step`].
    /// `shown_leader` is the leader as reported to the service. A new leader reports itself only after it has
    /// applied the writes of earlier leaders.
    pub fn step(
        &mut self,
        elapsed: Duration,
        leader: Option<MemberId>,
        shown_leader: Option<MemberId>,
    ) -> TransferStep {
        if shown_leader == Some(self.successor) {
            TransferStep::Done
        } else if elapsed >= TRANSFER_TIMEOUT {
            TransferStep::TimedOut
        } else if leader.is_some_and(|leader| leader != self.successor) && elapsed >= self.next_request {
            self.next_request = elapsed + RETRY_INTERVAL;
            TransferStep::HandOver(self.successor)
        } else {
            TransferStep::Wait
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ShutdownStep::{GiveUpHeld, Relinquish, Unload, Wait};
    use super::*;

    fn members() -> [MemberId; 2] {
        ["1", "2"].map(|id| id.parse().unwrap())
    }

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn both_waits_of_a_shutdown_have_a_limit() {
        let [own, _] = members();
        let mut shutdown = Shutdown::new(own, true);
        let steps =
            [0, 2999, 3000, 4499, 4500].map(|at| shutdown.step(ms(at), Some(own), OpenWrites::Unanswered));
        assert_eq!(steps, [Wait, Wait, Relinquish, Wait, Unload]);
    }

    /// [V7-68]
    #[test]
    fn a_shutdown_sends_the_held_writes_for_ten_seconds() {
        let [own, _] = members();
        let mut shutdown = Shutdown::new(own, true);
        let steps =
            [0, 9999, 10_000, 10_001, 13_000].map(|at| shutdown.step(ms(at), Some(own), OpenWrites::Held));
        assert_eq!(steps, [Wait, Wait, GiveUpHeld, Wait, Relinquish]);
    }

    #[test]
    fn a_leader_unloads_as_soon_as_it_has_stepped_down() {
        let [own, other] = members();
        let mut shutdown = Shutdown::new(own, true);
        assert_eq!(shutdown.step(ms(0), Some(own), OpenWrites::None), Relinquish);
        assert_eq!(shutdown.step(ms(1), Some(own), OpenWrites::None), Wait);
        assert_eq!(shutdown.step(ms(2), Some(other), OpenWrites::Unanswered), Unload);
    }

    #[test]
    fn a_shutdown_waits_only_for_what_can_come() {
        let [own, other] = members();
        assert_eq!(Shutdown::new(own, true).step(ms(0), Some(other), OpenWrites::Unanswered), Wait);
        assert_eq!(Shutdown::new(own, true).step(ms(0), Some(other), OpenWrites::None), Unload);
        assert_eq!(Shutdown::new(own, true).step(ms(0), None, OpenWrites::None), Unload);
        assert_eq!(
            Shutdown::new(own, false).step(ms(0), Some(own), OpenWrites::None),
            Unload,
            "nobody could take over"
        );
    }

    #[test]
    fn a_shutdown_waits_for_its_writes_through_an_election() {
        let [own, _] = members();
        let mut shutdown = Shutdown::new(own, true);
        assert_eq!(shutdown.step(ms(0), None, OpenWrites::Unanswered), Wait);
        assert_eq!(shutdown.step(ms(50), Some(own), OpenWrites::None), Relinquish);
        assert_eq!(Shutdown::new(own, true).step(ms(3000), None, OpenWrites::Unanswered), Unload);
    }

    #[test]
    fn a_transfer_is_repeated_until_its_timeout() {
        let [own, other] = members();
        let mut transfer = LeaderTransfer::new(other);
        let steps = (0..=15_000).map(|at| (at, transfer.step(ms(at), Some(own), Some(own))));
        let steps: Vec<_> = steps.filter(|(_, step)| *step != TransferStep::Wait).collect();
        let ask = TransferStep::HandOver(other);
        assert_eq!(
            steps,
            [
                (0, ask),
                (2500, ask),
                (5000, ask),
                (7500, ask),
                (10_000, ask),
                (12_500, ask),
                (15_000, TransferStep::TimedOut)
            ]
        );
    }

    #[test]
    fn a_transfer_waits_for_an_election_and_for_the_recovery_of_the_successor() {
        let [own, other] = members();
        let mut transfer = LeaderTransfer::new(own);
        assert_eq!(transfer.step(ms(0), None, None), TransferStep::Wait);
        assert_eq!(transfer.step(ms(1), Some(other), Some(other)), TransferStep::HandOver(own));
        assert_eq!(transfer.step(ms(5000), Some(own), None), TransferStep::Wait);
        assert_eq!(transfer.step(ms(10_000), Some(own), Some(own)), TransferStep::Done);
    }
}
