//! Answers the requests of `rsl member`, `rsl backup` and the other commands for a running set.
//!
//! A *query* changes nothing, and anyone may send it. A *command* needs an operator's permission, and is
//! recorded in the audit log. The members can be changed in two ways. A *wish* is a goal that the set stores
//! and pursues in several steps. A *change* is a single step that this primary proposes at once.

mod audit;
mod keep_alive;
mod own_move;

pub(crate) use keep_alive::RECONNECT_TIMEOUT;

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};

use crate::engine::{DEFAULT_PRIORITY, Event, Role};
use crate::net::admin::{Caller, Requester};
use crate::node::{Order, Recipient, Wish, WishState, named_by};
use crate::replica::api::{ChangeRefused, Check, Replica, ReplicaHost};
use crate::replica::files::Files;
use crate::replica::shared::{self, Cookie, LoopMessage, Reading, Refused, Shared};
use crate::settings::Admin;
use crate::types::{Ballot, MemberId, Node};
use crate::wire::Obstacle;
use crate::wire::admin::{Answer, Description, Edit, Leadership, Request};
use audit::Audit;

/// The name of the local socket in the member directory.
const SOCKET: &str = "admin.sock";
/// How long to wait until this replica has executed a change of the members, and how often to poll meanwhile.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);
const CHANGE_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The minimum timeout for a request to change the members. When the timeout expires, the replica tells the
/// `rsl` tool what blocks the change, and the tool retries.
const WISH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a moved member waits to hear from a primary, before it asks another member to request the move.
const OWN_MOVE_DELAY: Duration = Duration::from_secs(1);
/// The longest wait for a majority that a caller can ask of a primary, and how often the primary checks
/// meanwhile that it still has its role.
const MAX_CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(30);
const ROLE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a stopping replica waits until the commands in progress have been answered.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const CHANGES_UNSUPPORTED: &str = "protocol versions 1 and 2 cannot change members";
const HAS_NO_STATE: &str = "it is a witness, and has no state: ask a member that runs the service";

/// Answers a replica's administrative requests, until the replica stops or restarts within its process.
pub(crate) struct Administration {
    replica: Replica,
    machine: Arc<dyn ReplicaHost>,
    files: Arc<Files>,
    /// Held during a change of the members, because each change must start from the result of the previous
    /// change.
    change_lock: Mutex<()>,
    /// The new entry that an operator has ordered for this member, while it is passed on to another one.
    ordered_move: Mutex<Option<Node>>,
    /// Each administrative command holds a read lock until its reply is written. A stopping replica takes the
    /// write lock to wait for these replies.
    answer_lock: RwLock<()>,
    audit: Audit,
    last_transfer: keep_alive::LastTransfer,
    /// The path of the local socket, once it is open.
    open_socket: OnceLock<PathBuf>,
}

/// Identifies one period in which a replica is primary.
#[derive(Clone, Copy, PartialEq)]
struct Term {
    configuration: u32,
    ballot: Ballot,
}

impl std::fmt::Debug for Administration {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Administration")
    }
}

impl Administration {
    pub(crate) fn new(
        replica: &Replica,
        machine: &Arc<dyn ReplicaHost>,
        files: &Arc<Files>,
    ) -> Administration {
        Administration {
            machine: Arc::clone(machine),
            replica: replica.bound_to_current_run(),
            files: Arc::clone(files),
            change_lock: Mutex::default(),
            ordered_move: Mutex::default(),
            answer_lock: RwLock::default(),
            audit: Audit::default(),
            last_transfer: keep_alive::LastTransfer::default(),
            open_socket: OnceLock::new(),
        }
    }

    /// The path of the local socket for administrative requests, or `None` if the settings enable no such
    /// socket.
    pub(crate) fn socket(&self) -> Option<PathBuf> {
        let path = match self.replica.shared().config.admin.as_ref()? {
            Admin::Auto | Admin::Socket => self.files.directory().path().join(SOCKET),
            Admin::SocketAt(path) => path.clone(),
            Admin::Tls => return None,
        };
        Some(std::path::absolute(&path).unwrap_or(path))
    }

    /// Records that the socket is open, so that descriptions send the tools there.
    pub(crate) fn note_open_socket(&self, path: PathBuf) {
        self.open_socket.get_or_init(|| path);
    }

    /// Waits until all commands in progress are answered. This matters for a command such as `TakeState`,
    /// which stops the replica itself.
    pub(crate) fn finish_answers(&self) {
        drop(self.answer_lock.try_write_for(ANSWER_TIMEOUT));
    }

    /// Handles a request, and writes the answer and any file or state that follows the answer.
    pub(crate) fn answer(
        &self,
        request: &Request,
        sender: &Requester,
        into: &mut dyn Write,
    ) -> io::Result<()> {
        let shared = self.replica.current_run();
        let _span = shared.span.enter();
        // Queries and the requests of other members need no operator's permission.
        match request {
            Request::Describe => {
                let description = self.describe().map(Box::new);
                return send(&description.map_or_else(shutting_down, Answer::Description), into);
            }
            Request::Leadership(limit_ms) => {
                let limit = Duration::from_millis((*limit_ms).into()).min(MAX_CONFIRMATION_TIMEOUT);
                let leadership = self.leadership(limit).map(Box::new);
                return send(&leadership.map_or_else(shutting_down, Answer::Leadership), into);
            }
            Request::OwnMove { moved, .. } => return send(&self.answer_move(request, moved, sender), into),
            Request::Resume(offset) => return self.last_transfer.resume(&sender.name, *offset, into),
            Request::Wanted => return send(&self.wanted(), into),
            Request::WrittenBytes => return send(&Answer::WrittenBytes(self.files.written_bytes()), into),
            Request::Findings => return send(&self.findings(), into),
            _ => {}
        }
        // Another member asks for a copy of the state.
        if let Some(member) = Recipient::member(request) {
            return self.send_state(request, member, Some(&sender.name), into);
        }
        self.answer_command(&shared, request, sender, into)
    }

    /// Carries out a request that only an operator may send.
    fn answer_command(
        &self,
        shared: &Shared,
        request: &Request,
        sender: &Requester,
        into: &mut dyn Write,
    ) -> io::Result<()> {
        if let Err(why) = permit(shared.config.admin.as_ref(), shared.tls.has_secret(), sender.caller) {
            self.audit.not_permitted(shared.clock.now(), sender, request, why);
            return send(&failed(why), into);
        }
        self.audit.accepted(sender, request);

        // A backup may take hours and changes nothing, so a stopping replica does not wait for it.
        let is_backup = matches!(request, Request::Copy { .. } | Request::UncheckedBackup(_));
        let _answering = if is_backup { None } else { Some(self.answer_lock.read()) };

        let answer = match request {
            Request::Wish { edit, is_repeated } => self.wish(edit, *is_repeated),
            Request::Change { edit, force: true } => self.change(edit, Check::Nothing),
            // The tool sends every other change that is not forced as a wish.
            Request::Change { edit: edit @ Edit::Add(_), .. } => self.change(edit, Check::Newcomers),
            Request::Transfer(member) | Request::TransferForRestart(member)
                if self.replica.configuration().1.is_witness(*member) =>
            {
                failed(format_args!("member {member} is a witness, which cannot be handed the lead"))
            }
            Request::Checkpoint(_) | Request::UncheckedBackup(_) if shared.config.is_witness => {
                failed(HAS_NO_STATE)
            }
            // Either the primary or the successor can begin a handover.
            Request::Transfer(member) if self.replica.is_primary() || *member == shared.node.id => {
                self.replica.hand_over_to(*member);
                Answer::Done
            }
            Request::TransferForRestart(member) if self.replica.is_primary() || *member == shared.node.id => {
                shared.mailbox.event(Event::HandOverForRestart(*member));
                Answer::Done
            }
            Request::Transfer(_) | Request::TransferForRestart(_) => Answer::NotPrimary,
            Request::Checkpoint(decree) => {
                shared.mailbox.event(Event::OrderCheckpoint(*decree));
                Answer::Done
            }
            Request::CopyCheckpoint(decree) => {
                shared.mailbox.event(Event::CopyCheckpoint(*decree));
                Answer::Done
            }
            Request::Check | Request::ResetTime if !self.replica.is_primary() => Answer::NotPrimary,
            Request::Check => self.order(Order::Check),
            Request::ResetTime => self.order(Order::ResetTime),
            Request::FinishUpgrade => self.order(Order::FinishUpgrade),
            Request::ChooseState => self.order(Order::ChooseState),
            Request::TakeState(source) => self.order(Order::TakeState(*source)),
            Request::UncheckedBackup(_) => {
                return self.send_state(request, Recipient::UncheckedBackup, None, into);
            }
            // A state on disk is sent itself. For a state in memory, the backup is the newest checkpoint.
            Request::Copy { .. } if shared.stored.is_on() => {
                return self.send_state(request, Recipient::Backup, None, into);
            }
            Request::Copy { .. } => match self.files.answer_backup(shared, into) {
                Ok(sent) => return sent,
                Err(error) => failed(format_args!("the checkpoint cannot be read: {error}")),
            },
            _ => failed("this release does not know that request"),
        };
        audit::log_outcome(sender, request, &answer);
        send(&answer, into)
    }

    /// Sends the application's whole state. Only a receiver with a name can resume a broken transfer.
    fn send_state(
        &self,
        request: &Request,
        recipient: Recipient,
        receiver_name: Option<&str>,
        into: &mut dyn Write,
    ) -> io::Result<()> {
        let shared = self.replica.current_run();
        let executor = shared.executor(&*self.machine);
        if !recipient.is_backup()
            && let Some(refusal) = executor.refuse_member(request)
        {
            return send(&refusal, into);
        }
        let serve = |into: &mut dyn Write| shared.executor(&*self.machine).serve_state(recipient, into);
        let (Request::Copy { pause_ms, .. }
        | Request::CopyWithin { pause_ms, .. }
        | Request::UncheckedBackup(pause_ms)) = request
        else {
            unreachable!("only these requests ask for a state")
        };
        let keep_alive_interval = Duration::from_millis((*pause_ms).into());
        self.last_transfer.send(receiver_name, keep_alive_interval, into, serve)
    }

    fn order(&self, order: Order) -> Answer {
        match self.replica.ask(|done| LoopMessage::Order(order, done)) {
            Some(Ok(())) => Answer::Done,
            Some(Err(why)) => failed(format_args!("member {} refuses: {why}", self.replica.node().id)),
            None => shutting_down(),
        }
    }

    /// Runs the round of a consistent read, if this replica is primary. It does not wait for the application,
    /// because an operator must be able to replace a primary whose application hangs.
    fn leadership(&self, limit: Duration) -> Option<Leadership> {
        // The confirmation holds only if the whole round lies within one term.
        let first_term = self.term();
        let is_same_term = || self.term() == first_term;
        let is_confirmed = first_term.is_some()
            && self.wait_for_read_index(limit, is_same_term)
            && self.replica.status().is_some_and(|status| status.role == Role::Primary);

        let description = self.describe()?;
        let ballot = match first_term {
            Some(term) if is_confirmed && is_same_term() => Some(term.ballot),
            _ => None,
        };
        Some(Leadership { description, ballot, applied: self.replica.current_run().progress.finished() })
    }

    /// Returns `None` unless this replica is primary.
    fn term(&self) -> Option<Term> {
        let status = self.replica.status().filter(|status| status.is_primary)?;
        Some(Term { configuration: status.configuration, ballot: status.promised })
    }

    /// Asks for a read index, and waits for it while `still_leads` holds.
    fn wait_for_read_index(&self, limit: Duration, still_leads: impl Fn() -> bool) -> bool {
        let begun = Instant::now();
        let (asker, found) = mpsc::channel();
        if self.replica.submit_consistent_read(shared::ReadCompletion::Index(asker), limit).is_err() {
            return false;
        }
        loop {
            match found.recv_timeout(ROLE_POLL_INTERVAL) {
                Err(mpsc::RecvTimeoutError::Timeout) if begun.elapsed() < limit && still_leads() => {}
                result => return result.is_ok(),
            }
        }
    }

    fn describe(&self) -> Option<Description> {
        let shared = self.replica.current_run();
        let reading = self.replica.ask(LoopMessage::Metrics)?;
        let (configuration, members) = self.replica.configuration();
        let status = &reading.status;
        let now = shared.clock.now();
        let max_vote_age = shared.max_vote_age();
        let mut followers = Vec::new();
        if status.is_primary {
            for (member, vote) in &status.votes {
                if now.since(vote.at) < max_vote_age {
                    followers.push((*member, vote.decree));
                }
            }
        }

        let is_tls = permit(shared.config.admin.as_ref(), shared.tls.has_secret(), Caller::Certified).is_ok();
        let socket = self.open_socket.get().map(|path| path.to_string_lossy().into_owned());

        let mut unready_reasons = Vec::new();
        unready_reasons.extend(Reading::at_once(&shared).stall());
        unready_reasons.extend(reading.unready.clone());

        Some(Description {
            member: shared.node.id,
            configuration,
            members: (*members).clone(),
            primary: self.replica.leader().map_or(MemberId::EMPTY, |node| node.id),
            accepted: status.accepted.decree,
            passed: status.passed,
            checkpoint: status.log_range.checkpointed_decree,
            unready: unready_reasons.join("; "),
            admin: if is_tls { "tls".to_owned() } else { socket.unwrap_or_default() },
            followers,
        })
    }

    fn findings(&self) -> Answer {
        let Some(mut findings) = self.replica.ask(LoopMessage::Findings) else { return shutting_down() };
        findings.release = crate::RELEASE.to_owned();
        let shared = self.replica.shared();
        findings.secrets = shared.tls.secret_fingerprints();
        findings.lead_priority = Some(shared.config.lead_priority).filter(|own| *own != DEFAULT_PRIORITY);
        // A witness reports only for its clock. A tool would read that as a lost state of version 0 [V7-74].
        if shared.config.is_witness {
            findings.service = None;
        }
        Answer::Findings(findings)
    }

    /// Describes the change of the members that is in progress.
    fn wanted(&self) -> Answer {
        let Some(wanted) = self.replica.ask(LoopMessage::Wanted) else { return shutting_down() };
        Answer::Wanted(Box::new(wanted))
    }

    /// Requests a membership change from the replica, and waits until the set has stored or refused the
    /// request.
    fn wish(&self, edit: &Edit, is_repeated: bool) -> Answer {
        let (sender, states) = mpsc::channel();
        let watch = Box::new(move |state: &WishState| sender.send(state.clone()).is_ok());
        let wish = Wish {
            edit: edit.clone(),
            cookie: None,
            is_repeated,
            is_forced: false,
            newcomers: Vec::new(),
            watch,
        };
        match self.replica.wish(wish) {
            Err(why @ ChangeRefused::Newcomers(_)) => {
                return failed(format_args!("{why} (--force makes the change all the same)"));
            }
            Err(ChangeRefused::Refused(Refused::InvalidParameter)) => return failed(CHANGES_UNSUPPORTED),
            // The replica may be restarting in place, so have the tool try again.
            Err(ChangeRefused::Refused(Refused::ShuttingDown)) => return Answer::Waits(Obstacle::NoPrimary),
            Err(why) => return failed(why),
            Ok(()) => {}
        }
        self.wait_for_wish(edit, &states)
    }

    /// Follows the `states` of a requested change, until the change is stored or refused, or the time is up.
    fn wait_for_wish(&self, edit: &Edit, states: &mpsc::Receiver<WishState>) -> Answer {
        let begun = Instant::now();
        let deadline = begun + self.wish_timeout();
        let mut obstacle = Obstacle::Changing;
        // A member that has moved hears no primary, so it tries once through another member (`own_move.rs`).
        let mut may_move_itself =
            matches!(edit, Edit::Move(_) | Edit::Set(_)) && named_by(edit).contains(&self.replica.node().id);

        while let Some(time_left) = deadline.checked_duration_since(Instant::now()) {
            let Ok(state) = states.recv_timeout(time_left) else { break };
            match state {
                WishState::Offered(current) => obstacle = current,
                WishState::Recorded(_) | WishState::Done => return self.wanted(),
                WishState::Refused(why) => return Answer::Refused(why),
                WishState::Invalid(why) => return Answer::Failed(why),
            }

            let hears_no_primary = obstacle == Obstacle::NoPrimary && begun.elapsed() >= OWN_MOVE_DELAY;
            if hears_no_primary && may_move_itself {
                may_move_itself = false;
                let Some(answer) = self.request_move_through_peers(edit) else { continue };
                // The rest of a list follows when the tool repeats its request.
                let is_partial = matches!(answer, Answer::Wanted(_)) && !matches!(edit, Edit::Move(_));
                return if is_partial { Answer::Waits(Obstacle::Changing) } else { answer };
            }
        }
        Answer::Waits(obstacle)
    }

    fn wish_timeout(&self) -> Duration {
        // In an idle set, legacy members need one heartbeat to confirm the configuration, and another to
        // confirm a step of the change.
        (3 * self.replica.shared().config.heartbeat_interval).clamp(WISH_TIMEOUT, CHANGE_TIMEOUT)
    }

    /// Proposes a change of the members in a single step, and waits until it is executed.
    fn change(&self, edit: &Edit, check: Check) -> Answer {
        let Some(_changing) = self.change_lock.try_lock() else {
            return failed("another change of the members is under way");
        };
        let (old_number, proposed_members) = match self.replica.propose_edit(edit, Cookie::OPERATOR, check) {
            Ok(proposed) => proposed,
            Err(ChangeRefused::Refused(Refused::NotPrimary)) => return Answer::NotPrimary,
            Err(ChangeRefused::Refused(Refused::InvalidParameter)) => {
                return failed(CHANGES_UNSUPPORTED);
            }
            Err(why @ (ChangeRefused::NoMajority(_) | ChangeRefused::Newcomers(_))) => {
                return failed(format_args!("{why} (--force makes the change all the same)"));
            }
            Err(why) => return failed(why),
        };
        let begun = Instant::now();
        while begun.elapsed() < CHANGE_TIMEOUT && !self.replica.shared().mailbox.is_closed() {
            let (number, members) = self.replica.configuration();
            if number > old_number {
                let is_ours = *members == proposed_members;
                return if is_ours {
                    Answer::Done
                } else {
                    failed("another change of the members came first")
                };
            }
            std::thread::sleep(CHANGE_POLL_INTERVAL);
        }
        failed(
            "the change was proposed, and it is not known whether it will be committed: see `rsl member list`",
        )
    }
}

fn send(answer: &Answer, into: &mut dyn Write) -> io::Result<()> {
    into.write_all(&answer.encode().map_err(io::Error::other)?)
}

fn shutting_down() -> Answer {
    failed(Refused::ShuttingDown)
}

fn failed(why: impl std::fmt::Display) -> Answer {
    Answer::Failed(why.to_string())
}

/// Checks whether the setting `admin` allows this caller to send administrative commands. Queries need no
/// permission. In a set with a secret, the certified callers are the holders of that secret [DEC-32].
const fn permit(setting: Option<&Admin>, has_secret: bool, caller: Caller) -> Result<(), &'static str> {
    match (setting, caller) {
        (Some(Admin::Auto | Admin::Socket | Admin::SocketAt(_)), Caller::Local)
        | (Some(Admin::Tls), Caller::Certified) => Ok(()),
        (Some(Admin::Auto), Caller::Certified) if has_secret => Ok(()),
        (Some(Admin::Tls), _) => {
            Err("administration needs TLS and a certificate with the alternative name URI:rsl:admin")
        }
        (Some(_), _) => Err("this member is administered through its local socket only"),
        (None, _) => Err("administration is off: start the member with the setting admin"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [DEC-32]
    #[test]
    fn only_the_chosen_way_is_open() {
        let allowed = |setting: Option<Admin>, has_secret| {
            [Caller::Local, Caller::Certified, Caller::Other]
                .map(|caller| permit(setting.as_ref(), has_secret, caller).is_ok())
        };
        for has_secret in [false, true] {
            assert_eq!(allowed(None, has_secret), [false; 3]);
            assert_eq!(allowed(Some(Admin::Auto), has_secret), [true, has_secret, false]);
            assert_eq!(allowed(Some(Admin::Socket), has_secret), [true, false, false]);
            assert_eq!(allowed(Some(Admin::Tls), has_secret), [false, true, false]);
        }
    }
}
