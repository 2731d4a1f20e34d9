//! Changes of the members. Each call only hands the requested change (a `Wish`) to the node, and watches its
//! progress.
//!
//! The set stores a wish, and pursues it step by step. The node reports each `WishState`, with the `Obstacle`
//! that the next step waits for. A wish is *offered* until the set has stored it, and then *recorded*.
//! This file only decides when a caller stops waiting.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;

use super::handle::run_blocking;
use super::settings::{member_set, members_of};
use super::{ChangeError, Member, Replicable, Replicated, WriteError};
use crate::engine::Absence;
use crate::node::replicated::{LeaderTransfer, TransferStep};
use crate::node::{Wish, WishState};
use crate::replica::{ChangeRefused, Refused, Replica};
use crate::types::{MemberId, MemberSet};
use crate::wire::Obstacle;
use crate::wire::admin::Edit;

/// The pause between two attempts to reach a new member.
const MEMBER_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait for a new member to answer, or for an election to end.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a membership change waits for an unresponsive member that is catching up. The timeout is long,
/// because a member does not reply while it loads its state.
const CATCH_UP_SILENCE_LIMIT: Duration = Duration::from_secs(600);
/// How many times within its silence limit a member that is catching up is asked for its status.
const PROBES_PER_SILENCE_LIMIT: u32 = 100;
/// How long a change waits while the set has no primary.
const NO_PRIMARY_TIMEOUT: Duration = STEP_TIMEOUT.saturating_mul(3);
/// The pause between two steps of a transfer of the leadership.
const TRANSFER_POLL_INTERVAL: Duration = Duration::from_millis(5);

impl<A: Replicable> Replicated<A> {
    /// Changes the members of the set to `members`, and waits until the change is complete. Call it at any
    /// member. New replicas must have been started with [`Settings::joining`](super::Settings::joining). They
    /// are non-voting until they are up to date. Then one change makes them voting members, and removes the
    /// members that are not listed. A step is postponed while it would leave the set without a working
    /// majority.
    ///
    /// The set continues the change after a fail-over, and also if you drop the future. A later call replaces
    /// the list, and [`cancel_member_change`](Self::cancel_member_change) cancels the change. A call that
    /// lists exactly the voters from before the change cancels it too.
    ///
    /// The list may have 64 members. To move an existing member, list its id with a new address. That member
    /// must already be running at the new address, with its own member directory.
    ///
    /// # Errors
    /// When a new member does not answer at first, or later for ten minutes, when another change has replaced
    /// this one, or when the set has no leader. If the outcome is [unknown](WriteError::Unknown), repeat the
    /// call.
    pub async fn set_members(&self, members: Vec<Member>) -> Result<(), ChangeError> {
        self.wish(Edit::Set(member_set(&members).nodes), members).await
    }

    /// Adds a member as [`set_members`](Self::set_members) does, and waits until the new member is up to
    /// date. Until then the member does not vote, so that it cannot stall the set. A
    /// [`non_voting`](Member::non_voting) member does not vote afterwards either. A repeated call resumes an
    /// interrupted change.
    ///
    /// # Errors
    /// Like `set_members`, and when there is such a member already.
    pub async fn add_member(&self, member: Member) -> Result<(), ChangeError> {
        self.wish(Edit::Add(member.node.clone()), vec![member]).await
    }

    /// Makes a non-voting member a voting member, as soon as it is up to date.
    ///
    /// # Errors
    /// Like [`set_members`](Self::set_members), and when there is no such member.
    pub async fn promote_member(&self, id: MemberId) -> Result<(), ChangeError> {
        self.wish(Edit::Promote(id), Vec::new()).await
    }

    /// Removes a member from the set. The removed replica keeps running in the inactive role until it is
    /// stopped. If the member is the leader, it hands over its leadership first.
    ///
    /// # Errors
    /// Like [`set_members`](Self::set_members). Also fails if there is no such member, or if the remaining
    /// members would have no working majority.
    pub async fn remove_member(&self, id: MemberId) -> Result<(), ChangeError> {
        self.wish(Edit::Remove(id), Vec::new()).await
    }

    /// Cancels an unfinished change of the members, and waits until the set has its previous members again.
    /// Members that the change has moved keep their new addresses.
    ///
    /// # Errors
    /// When no change is in progress (it may have just finished), or when the set has no leader.
    pub async fn cancel_member_change(&self) -> Result<(), ChangeError> {
        self.wish(Edit::Cancel, Vec::new()).await
    }

    /// Transfers the leadership to the voting member `id`. Call this on the current leader or on member `id`.
    /// Returns whether member `id` becomes the leader within 15 seconds. A witness never does.
    pub async fn transfer_leadership_to(&self, id: MemberId) -> bool {
        if self.members().iter().any(|member| member.id() == id && member.is_witness()) {
            return false;
        }
        let member = self.clone();
        let run_transfer = move || {
            let replica = &member.inner.replica;
            let begun = Instant::now();
            // A member that leads by chance needs the order too, or it would yield to a higher priority.
            if member.is_leader() && member.leader().is_some_and(|leader| leader.id == id) {
                replica.hand_over_to(id);
            }
            let mut transfer = LeaderTransfer::new(id);
            loop {
                // A new leader shows itself to the service only after it has applied the earlier writes.
                let shown_leader = member.leader().map(|leader| leader.id);
                let leader = replica.leader().map(|leader| leader.id);
                match transfer.step(begun.elapsed(), leader, shown_leader) {
                    TransferStep::Done => return true,
                    TransferStep::TimedOut => return false,
                    _ if has_ended(replica) => return false,
                    TransferStep::HandOver(successor) => replica.hand_over_to(successor),
                    TransferStep::Wait => std::thread::sleep(TRANSFER_POLL_INTERVAL),
                }
            }
        };
        run_blocking(run_transfer).await.unwrap_or(false)
    }

    /// Requests a change of the members, and waits for it. `given_members` supplies the client addresses to
    /// store in the list of members.
    async fn wish(&self, edit: Edit, given_members: Vec<Member>) -> Result<(), ChangeError> {
        self.wish_with(edit, given_members, CATCH_UP_SILENCE_LIMIT).await
    }

    /// Requests a membership change, and waits until it is complete. Returns an error if a member that is
    /// catching up does not respond for `silence_limit`. That error does not cancel the change.
    pub(super) async fn wish_with(
        &self,
        edit: Edit,
        given_members: Vec<Member>,
        silence_limit: Duration,
    ) -> Result<(), ChangeError> {
        let replica = self.inner.replica.clone();
        let begun = Instant::now();
        let report_interval = silence_limit / PROBES_PER_SILENCE_LIMIT;
        let submit = move || submit_wish(&replica, &edit, &given_members, begun, report_interval);
        let states = match run_blocking(submit).await.map_err(refused)? {
            Ok(states) => states,
            Err(ChangeRefused::Refused(Refused::ShuttingDown)) => {
                return Err(WriteError::Unknown(self.leader()).into());
            }
            Err(why) => return Err(refused(why)),
        };
        self.wait_for_change(states, silence_limit).await
    }

    /// Follows the `states` of a change until it ends, and meanwhile checks that the members that are
    /// catching up still answer.
    async fn wait_for_change(
        &self,
        mut states: mpsc::Receiver<WishState>,
        silence_limit: Duration,
    ) -> Result<(), ChangeError> {
        let mut silent_since = BTreeMap::new();
        loop {
            let catching_up = match states.recv().await {
                Some(WishState::Done) => return Ok(()),
                // A legacy primary takes no wishes.
                Some(WishState::Refused(Obstacle::LegacyPrimary(_))) => {
                    return Err(WriteError::NotLeader(self.leader()).into());
                }
                Some(WishState::Refused(why)) => return Err(refused(why)),
                Some(WishState::Invalid(why)) => return Err(refused(why)),
                Some(
                    WishState::Offered(Obstacle::CatchUp(catching_up))
                    | WishState::Recorded(Obstacle::CatchUp(catching_up)),
                ) => catching_up,
                // `forward_states` sends any other obstacle only if the set has had no primary for too long.
                // The channel closes if the replica stops.
                Some(WishState::Offered(_) | WishState::Recorded(_)) | None => {
                    return Err(WriteError::Unknown(self.leader()).into());
                }
            };

            self.check_still_answering(&catching_up, &mut silent_since, silence_limit).await?;
        }
    }

    /// Asks each member in `catching_up` for its status. Fails if one has been silent for `silence_limit`.
    /// `silent_since` carries the start of each member's silence from one call to the next.
    async fn check_still_answering(
        &self,
        catching_up: &[MemberId],
        silent_since: &mut BTreeMap<MemberId, Instant>,
        silence_limit: Duration,
    ) -> Result<(), ChangeError> {
        for Member { node, .. } in self.members() {
            if !catching_up.contains(&node.id) {
                continue;
            }
            let replica = self.inner.replica.clone();
            let id = node.id;
            let port = node.effective_learn_port();
            let is_answering = run_blocking(move || replica.is_answering(&node)).await.unwrap_or(false);
            if is_answering {
                silent_since.remove(&id);
                continue;
            }
            let silent_for = silent_since.entry(id).or_insert_with(Instant::now).elapsed();
            if silent_for >= silence_limit {
                return Err(refused(format_args!(
                    "member {id} does not answer at its learn port {port}: start it, or state other members"
                )));
            }
        }
        Ok(())
    }
}

/// Whether the replica has stopped for good. One that restarts in place still accepts reads.
fn has_ended(replica: &Replica) -> bool {
    !replica.shared().accepts_reads()
}

fn refused(why: impl std::fmt::Display) -> ChangeError {
    ChangeError::Member(why.to_string())
}

/// Submits a change, and returns the channel of its states. Blocks while the new members are asked for their
/// status.
fn submit_wish(
    replica: &Replica,
    edit: &Edit,
    given_members: &[Member],
    begun: Instant,
    report_interval: Duration,
) -> Result<mpsc::Receiver<WishState>, ChangeRefused> {
    let is_forced = !replica.shared().config.check_changes;
    loop {
        // One slot is for a report of the progress, and one for the final state.
        let (sender, states) = mpsc::channel(2);
        let given_members = given_members.to_vec();
        // The cookie of a member list stores the client addresses.
        let cookie =
            Box::new(move |members: &MemberSet| with_client_addresses(members, &given_members).cookie);
        let wish = Wish {
            edit: edit.clone(),
            cookie: Some(cookie),
            is_repeated: false,
            is_forced,
            newcomers: Vec::new(),
            watch: Box::new(forward_states(sender, report_interval)),
        };
        let Err(refusal) = replica.wish(wish) else { return Ok(states) };

        // The process of a silent new member may have only just started, so try again.
        let are_newcomers_silent = match &refusal {
            ChangeRefused::Newcomers(absent) => absent.iter().all(|(_, why)| *why == Absence::Silent),
            // The member may be about to read its new certificate or secret.
            ChangeRefused::Handshake(..) => true,
            _ => false,
        };
        let may_retry = are_newcomers_silent && begun.elapsed() < STEP_TIMEOUT && !has_ended(replica);
        if !may_retry {
            return Err(refusal);
        }
        std::thread::sleep(MEMBER_POLL_INTERVAL);
    }
}

/// Returns a callback that forwards the state of a membership change to `sender`. The state is sent when the
/// change ends, when the set has had no primary for too long, and once per `period` while members are
/// catching up. The callback returns whether it wants further states.
fn forward_states(
    sender: mpsc::Sender<WishState>,
    period: Duration,
) -> impl FnMut(&WishState) -> bool + Send {
    // The newest state that has not been sent, and when it first appeared.
    let mut unsent: Option<(WishState, Instant)> = None;
    move |state| {
        let since = match &unsent {
            Some((known, since)) if known == state => *since,
            _ => {
                let now = Instant::now();
                unsent = Some((state.clone(), now));
                now
            }
        };
        let obstacle = match state {
            WishState::Offered(obstacle) | WishState::Recorded(obstacle) => Some(obstacle),
            WishState::Done | WishState::Refused(_) | WishState::Invalid(_) => None,
        };

        let is_final = match obstacle {
            None => true,
            Some(Obstacle::NoPrimary) => since.elapsed() >= NO_PRIMARY_TIMEOUT,
            Some(_) => false,
        };
        let is_report_due = matches!(obstacle, Some(Obstacle::CatchUp(_))) && since.elapsed() >= period;
        // The last slot of the channel is reserved for the final state.
        if is_final || (is_report_due && sender.capacity() > 1) {
            // The next report needs another full `period`.
            unsent = None;
            // A failed send is ignored, because the caller may have stopped waiting.
            let _ = sender.try_send(state.clone());
        }

        !is_final && !sender.is_closed()
    }
}

/// Returns a copy of `members` in which the client addresses from `given_members` replace the stored
/// addresses.
fn with_client_addresses(members: &MemberSet, given_members: &[Member]) -> MemberSet {
    let stated =
        |id| given_members.iter().find(|member| member.id() == id && !member.client_address().is_empty());
    let updated = |known: Member| stated(known.id()).cloned().unwrap_or(known);
    member_set(&members_of(members).into_iter().map(updated).collect::<Vec<_>>())
}
