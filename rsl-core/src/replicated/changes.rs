//! Changes of the members.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::handle::blocking;
use super::machine::Change;
use super::settings::member_set;
use super::{ChangeError, Member, Replicable, Replicated, WriteError};
use crate::net::tls::Tls;
use crate::replica::{ChangeRefused, Check, Refused, Role, ask_one, describe};
use crate::types::{Decree, MemberId, Node, ProtocolVersion};
use crate::wire::Announcement;

/// The pause between two looks at another member, or at the leadership.
const LOOK: Duration = Duration::from_millis(50);
/// How long a member to add may take to answer, and an election to end.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long a member that catches up may be silent. It answers nobody while it loads its state.
const LOADING: Duration = Duration::from_secs(600);

/// Why a change was not made.
enum Failure {
    /// A member does not or may not know non-voting members, or something else that the set uses.
    EarlierRelease(String),
    Other(ChangeError),
}

impl From<ChangeError> for Failure {
    fn from(error: ChangeError) -> Failure {
        Failure::Other(error)
    }
}

impl From<Failure> for ChangeError {
    fn from(failure: Failure) -> ChangeError {
        match failure {
            Failure::EarlierRelease(why) => ChangeError::Member(why),
            Failure::Other(error) => error,
        }
    }
}

impl<A: Replicable> Replicated<A> {
    /// Adds a member and waits until it is up to date. Its replica has started with
    /// [`Settings::joining`](super::Settings::joining). It has no vote until then, so that it cannot stop the set; one that is
    /// [`non_voting`](Member::non_voting) stays so. Only the leader can do this. Dropping the future does not take a change back,
    /// and another call continues where one has ended.
    ///
    /// # Errors
    /// When there is such a member already, it does not answer, or this member does not lead.
    pub async fn add_member(&self, member: Member) -> Result<(), ChangeError> {
        let id = member.id();
        let exists = move || ChangeError::Member(format!("there is a member {id} already"));
        let without_vote = member.clone().non_voting();
        match self.members().into_iter().find(|known| known.id() == id) {
            Some(known) if known == without_vote && member.is_voting() => {
                return self.promote_member(id).await;
            }
            Some(_) => return Err(exists()),
            None if !self.0.replica.is_primary() => return Err(WriteError::NotLeader(self.leader()).into()),
            None => {}
        }
        if self.check() > Check::Nothing {
            self.wait_for(&member, PATIENCE, |node, tls| {
                Ok(ask_one(node, ProtocolVersion::V6, tls).map(|_| true))
            })
            .await?;
        }
        let status = self.0.replica.status();
        if status
            .is_some_and(|status| status.is_primary && status.log_range.checkpointed_decree == Decree::ZERO)
        {
            // The new member starts from a checkpoint.
            self.checkpoint().await?;
        }
        let add = |added: Member| {
            move |members: Vec<Member>| match members.iter().any(|known| known.id() == id) {
                true => Err(exists()),
                false => Ok([members, vec![added]].concat()),
            }
        };
        let decree = match self.change(add(without_vote)).await {
            Ok(_) if member.is_voting() => return self.promote_member(id).await,
            Err(Failure::EarlierRelease(_)) if member.is_voting() => self.change(add(member.clone())).await?,
            added => added?,
        };
        self.wait_for_decree(&member, decree).await
    }

    /// Gives a non-voting member its vote, as soon as it is up to date. This member takes the leadership for that.
    ///
    /// # Errors
    /// When there is no such member, it does not answer, or this member cannot lead.
    pub async fn promote_member(&self, id: MemberId) -> Result<(), ChangeError> {
        let find = move |members: &[Member]| {
            members
                .iter()
                .position(|member| member.id() == id)
                .ok_or_else(|| unknown(id, "promoted", members))
        };
        let members = self.members();
        let member = members[find(&members)?].clone();
        let promote = move |mut members: Vec<Member>| {
            let place = find(&members)?;
            members[place].node = members[place].node.voting(true);
            Ok(members)
        };
        self.wait_for_decree(&member, self.0.replica.highest_passed_sequence_number()).await?;
        let begun = Instant::now();
        loop {
            // Every change is followed by an election, also that of another caller.
            self.transfer_leadership_to(self.0.replica.node().id).await;
            match self.change(promote).await.map_err(ChangeError::from) {
                Ok(decree) => return self.wait_for_decree(&member, decree).await,
                Err(_) if begun.elapsed() < PATIENCE && !self.has_ended() => pause().await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Removes a member. Its replica stays inactive until it is ended. Only the leader can do this; to remove the leader, transfer
    /// the leadership first.
    ///
    /// # Errors
    /// When there is no such member, no majority of the others takes part, or this member does not lead.
    pub async fn remove_member(&self, id: MemberId) -> Result<(), ChangeError> {
        let remove = move |members: Vec<Member>| {
            let left: Vec<Member> = members.iter().filter(|member| member.id() != id).cloned().collect();
            if left.len() == members.len() || left.is_empty() {
                Err(unknown(id, "removed", &members))
            } else {
                Ok(left)
            }
        };
        Ok(self.change(remove).await.map(drop)?)
    }

    /// Hands the leadership to a voting member, when called on the leader or on that member. Returns whether it leads within ten
    /// seconds.
    pub async fn transfer_leadership_to(&self, id: MemberId) -> bool {
        let replica = self.0.replica.clone();
        let transfer = move || {
            let (begun, mut asked) = (Instant::now(), None::<Instant>);
            while replica.leader().is_none_or(|leader| leader.id != id) {
                if begun.elapsed() >= PATIENCE || !replica.shared().takes_reads() {
                    return false;
                }
                if replica.leader().is_some() && asked.is_none_or(|at| at.elapsed() >= PATIENCE / 4) {
                    asked = Some(Instant::now());
                    replica.hand_over_to(id);
                }
                std::thread::sleep(LOOK / 10);
            }
            true
        };
        blocking(transfer).await.unwrap_or(false)
    }

    fn check(&self) -> Check {
        if self.0.replica.shared().config.check_changes { Check::Newcomers } else { Check::Nothing }
    }

    /// Proposes what `edit` makes of the members. It gets them after all waiting, because a list from before would undo the changes
    /// that were made meanwhile.
    async fn change(
        &self,
        edit: impl FnOnce(Vec<Member>) -> Result<Vec<Member>, ChangeError> + Send + 'static,
    ) -> Result<Decree, Failure> {
        let turn = Arc::clone(&self.0.changing).lock_owned().await;
        let (sender, changed) = oneshot::channel();
        let this = self.clone();
        let propose = move || {
            let (replica, machine) = (&this.0.replica, &this.0.machine);
            let not_leader = || ChangeError::from(WriteError::NotLeader(this.leader()));
            // Only a leader is sure to know the present members.
            let leads = replica.is_primary();
            let members = member_set(&edit(this.members())?);
            if !leads {
                return Err(not_leader().into());
            }
            let cookie = machine.expect_change(Change { sender, _turn: turn });
            replica.propose_members(members, cookie, this.check()).map_err(|why| {
                machine.end_change(cookie, Err(not_leader()));
                match why {
                    ChangeRefused::Refused(Refused::NotPrimary | Refused::ShuttingDown) => {
                        not_leader().into()
                    }
                    ChangeRefused::EarlierRelease(..) | ChangeRefused::UnknownRelease(_) => {
                        Failure::EarlierRelease(why.to_string())
                    }
                    why => ChangeError::Member(why.to_string()).into(),
                }
            })
        };
        // The replica may ask the members before it returns.
        blocking(propose).await.map_err(|error| ChangeError::Member(error.to_string()))??;
        Ok(changed.await.unwrap_or_else(|_| Err(WriteError::Unknown(self.leader()).into()))?)
    }

    /// Waits until a member has accepted everything up to `decree` and is ready, unless it is removed meanwhile.
    async fn wait_for_decree(&self, member: &Member, decree: Decree) -> Result<(), ChangeError> {
        let works = |state| [Role::Primary, Role::Secondary].map(|role| role as u32).contains(&state);
        let (id, replica) = (member.id(), self.0.replica.clone());
        self.wait_for(member, LOADING, move |node, tls| {
            if !replica.configuration().1.contains(id) {
                return Err(ChangeError::Member(format!("member {id} was removed meanwhile")));
            }
            let Some((answer, announcement)) = ask_one(node, ProtocolVersion::V6, tls) else {
                return Ok(None);
            };
            let follows = works(answer.state) && answer.header.decree >= decree;
            let describes = announcement.is_some_and(|own| own.features & Announcement::OPERATIONS != 0);
            Ok(match follows && describes {
                true => describe(node, tls).map(|said| said.unready.is_empty()),
                false => Some(follows),
            })
        })
        .await
    }

    /// Waits until `look` finds a member as it is wanted, unless it gets no answer at all for `silence`.
    async fn wait_for(
        &self,
        member: &Member,
        silence: Duration,
        look: impl Fn(&Node, &Tls) -> Result<Option<bool>, ChangeError> + Send + 'static,
    ) -> Result<(), ChangeError> {
        let (node, tls, progress) = (member.node.clone(), self.0.tls.clone(), self.watch());
        // Dropped with this future.
        let caller = Arc::new(());
        let waits = Arc::downgrade(&caller);
        let wait = move || {
            let mut heard = Instant::now();
            while waits.strong_count() > 0 && !progress.borrow().has_ended {
                match look(&node, &tls)? {
                    Some(true) => return Ok(()),
                    Some(false) => heard = Instant::now(),
                    None if heard.elapsed() < silence => {}
                    None => {
                        let port = node.effective_learn_port();
                        let text = format!(
                            "member {} does not answer at its learn port {port}: start it, or correct its address",
                            node.id
                        );
                        return Err(ChangeError::Member(text));
                    }
                }
                std::thread::sleep(LOOK);
            }
            // The member may be added, but nobody has seen it catch up.
            Err(WriteError::Unknown(None).into())
        };
        blocking(wait).await.map_err(|error| ChangeError::Member(error.to_string()))?
    }
}

/// Waits a moment. The caller's runtime may have no timer.
async fn pause() {
    // Without a thread there is no pause.
    let _ = blocking(|| std::thread::sleep(LOOK)).await;
}

fn unknown(id: MemberId, changed: &str, members: &[Member]) -> ChangeError {
    let ids: Vec<String> = members.iter().map(|member| member.id().to_string()).collect();
    ChangeError::Member(format!("member {id} cannot be {changed}: the members are {ids:?}"))
}
