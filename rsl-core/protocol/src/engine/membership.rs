//! Tracks the configurations other than the one in which this replica votes, and invites members to join the
//! current one.
//!
//! The application lags the log, so its state may still belong to an earlier configuration. An
//! earlier configuration is *defunct* (retired) once a vote of the next one exists. Until that is known, a
//! member may have missed the change, so this replica keeps sending *invitations* (Join messages).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;

use super::checkpointing::Checkpointing;
use super::context::{Context, Peer, Role, is_due};
use super::effect::{AppendSeq, Destination, Effect};
use super::emitter::Emitter;
use super::input::{Origin, PeerLink};
use super::learner::is_worth_measuring;
use super::recovered::Recovered;
use super::right_to_vote::Admission;
use crate::types::{Ballot, Configuration, Decree, Instant, MemberId};
use crate::wire::{Header, Join, Message, Named, Vote, message_checksum};

/// What this replica knows about the members, and about configurations other than the one in which it
/// currently votes.
#[derive(Debug, Default)]
pub(super) struct Membership {
    /// The configuration of the applied state, followed by the configurations that are committed but not yet
    /// applied. Never empty.
    state_configurations: VecDeque<Configuration>,
    /// The highest configuration number known to be defunct. Messages of that configuration and earlier ones
    /// are refused.
    defunct: u32,
    /// The connection states from the last `Event::Links`. They are kept to initialize the peers of a later
    /// configuration.
    links: Vec<PeerLink>,
    /// The addresses of the members of all earlier configurations that this process has seen since it
    /// started.
    former_members: BTreeSet<IpAddr>,
    /// Maps each replica to the configuration that it last reported as defunct (retired). Such a report takes
    /// effect only when a second replica confirms it [HARD-307].
    defunct_reports: BTreeMap<MemberId, u32>,
    /// When to invite the members of a new configuration again.
    invite_at: Instant,
    /// Times the wait in `invite_again`. The next commit restarts it. A change of role does not, because a
    /// replica that may not lead changes its role with every round of status queries.
    stall: Option<Stall>,
}

/// A period without commits, during which a member is known to be still in a retired configuration.
#[derive(Clone, Copy, Debug)]
struct Stall {
    /// When a status reply first showed that member.
    since: Instant,
    /// The last committed decree at that time.
    passed: Decree,
}

impl Membership {
    pub(super) fn recover(disk: &Recovered, now: Instant) -> Membership {
        let mut state_configurations = VecDeque::from([disk.state_configuration.clone()]);
        if disk.voting_configuration.number > disk.state_configuration.number {
            state_configurations.push_back(disk.voting_configuration.clone());
        }
        // The file `defunct.txt` is only a hint. If it names this replica's own configuration, it is wrong,
        // and the engine would refuse every message [HARD-343].
        let defunct = disk.defunct.min(disk.voting_configuration.number.saturating_sub(1));
        Membership { state_configurations, defunct, invite_at: now, ..Membership::default() }
    }

    pub(super) const fn defunct(&self) -> u32 {
        self.defunct
    }

    pub(super) fn state_configuration(&self) -> &Configuration {
        self.state_configurations.front().expect("the executed state has a configuration")
    }

    /// Returns the configuration that is in effect once `decree` has been applied.
    pub(super) fn configuration_of_state(&self, decree: Decree) -> Configuration {
        let last_begun =
            self.state_configurations.iter().rfind(|known| known.initial_decree <= decree.next());
        last_begun.unwrap_or_else(|| self.state_configuration()).clone()
    }

    /// Starts tracking the first configuration of a newly founded set as the configuration of the applied
    /// state.
    pub(super) fn on_founded(&mut self, cx: &Context) {
        self.state_configurations = [cx.configuration.clone()].into();
    }

    /// If the committed `vote` changes the members, queues the new configuration until that vote is executed.
    pub(super) fn note_passed(&mut self, cx: &Context, vote: &Vote) {
        if let Some(members) = vote.reconfiguration() {
            let number = cx.configuration.number.saturating_add(1);
            self.state_configurations.push_back(Configuration {
                number,
                initial_decree: vote.decree().next(),
                members: members.clone(),
            });
        }
    }

    /// Updates the configuration of the applied state, now that the application has executed `decree`.
    pub(super) fn note_executed(&mut self, decree: Decree) {
        while self.state_configurations.get(1).is_some_and(|next| next.initial_decree.previous() <= decree) {
            self.state_configurations.pop_front();
        }
    }

    /// Prepares for a configuration change. Remembers the current members' addresses, and schedules the
    /// invitations to join the next configuration for immediate sending.
    pub(super) fn leave_configuration(&mut self, cx: &Context) {
        self.former_members.extend(cx.peers.values().map(Peer::ip));
        self.invite_at = cx.now;
        self.links.clear();
    }

    pub(super) fn keep_links(&mut self, links: Vec<PeerLink>) {
        self.links = links;
    }

    pub(super) fn links(&self) -> &[PeerLink] {
        &self.links
    }

    /// Marks configuration `number` as defunct (retired), as proved by a vote of the next configuration. The
    /// driver stores that once the append `after` is durable. The specification names this step
    /// DEFUNCT [PROTO-75].
    pub(super) fn note_defunct(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        number: u32,
        after: Option<AppendSeq>,
    ) {
        let is_in_use = number >= cx.configuration.number && cx.role != Role::Inactive;
        if number > self.defunct && !is_in_use {
            self.defunct = number;
            self.defunct_reports.clear();
            out.push(Effect::PersistDefunct { through: number, after });
        }
    }

    /// Handles a report that an earlier configuration is defunct (retired). One report is enough for the
    /// oldest configuration that is not yet defunct. Any other configuration needs reports from two
    /// members [HARD-307].
    pub(super) fn count_defunct_report(&mut self, cx: &Context, out: &mut Emitter, header: &Header) {
        let number = header.configuration;
        let is_oldest = number == self.defunct.saturating_add(1);
        let has_second_report = self
            .defunct_reports
            .iter()
            .any(|(other, reported)| *reported == number && *other != header.member);
        if is_oldest || has_second_report {
            self.note_defunct(cx, out, number, None);
        } else {
            let is_member = |other| cx.configuration.members.contains(other);
            let worth = |reported: &u32| *reported;
            cx.settings.limits.make_room(&mut self.defunct_reports, header.member, is_member, worth);
            self.defunct_reports.insert(header.member, number);
        }
    }

    /// Whether the message comes from the address of a member, of the current configuration or an earlier
    /// one.
    pub(super) fn is_known_address(&self, cx: &Context, from: &Origin) -> bool {
        let ip = from.address.ip();
        cx.peers.values().any(|peer| peer.ip() == ip)
            || cx.configuration.members.nodes.iter().any(|node| node.ip == ip)
            || self.former_members.contains(&ip)
    }

    pub(super) fn answer_defunct(&self, cx: &Context, out: &mut Emitter, from: &Origin) {
        let header = Header::new(cx.version, cx.settings.member, Decree::ZERO, self.defunct, Ballot::EMPTY);
        out.answer(cx, from, Named::DefunctConfiguration(header));
    }

    /// Returns true if this replica must still invite the members to join the current configuration.
    /// Invitations stop once the previous configuration is known to be defunct (retired) [PROTO-150].
    pub(super) fn invites_members(&self, cx: &Context) -> bool {
        cx.configuration.number > self.defunct.saturating_add(1)
    }

    pub(super) fn deadline(&self, cx: &Context) -> Option<Instant> {
        if self.invites_members(cx) && !cx.has_diverged { Some(self.invite_at) } else { None }
    }

    /// Invites the members of a new configuration to join it [PROTO-150] [WIRE-105].
    pub(super) fn invite_members(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        admission: &Admission,
        checkpoints: &Checkpointing,
    ) {
        if cx.stopped || !is_due(self.deadline(cx), cx.now) {
            return;
        }
        self.invite_at = cx.now + cx.settings.join_messages_interval;

        // An added member whose process id is known gets its own invitation first, which lets it vote at
        // once.
        for member in cx.peers.keys().copied() {
            let knows_its_process = admission.run_of(member) != 0;
            if knows_its_process {
                let join = invitation(cx, admission, checkpoints, member);
                out.send(cx, Destination::Peer(member), Named::Join(join));
            }
        }
        let anybody = MemberId::EMPTY;
        let join = invitation(cx, admission, checkpoints, anybody);
        out.send(cx, Destination::AllPeers, Named::Join(join));
    }

    /// Invites a member that is still in a defunct (retired) configuration, once the status rounds have made
    /// no progress for two election delays. Normally the member requests an invitation when it receives a
    /// vote or a Prepare. But those are sent only if there is a majority, which may be impossible without
    /// that member [HARD-396].
    ///
    /// A secondary also invites such a member while a long vote is in transit. The primary's invitation would
    /// be queued behind that vote, and the checkpoint that it names would be gone by the time it arrived.
    /// And it does so if the checkpoint is large, because it may be the nearer source [XFER-61].
    pub(super) fn invite_again(
        &mut self,
        cx: &Context,
        out: &mut Emitter,
        admission: &Admission,
        checkpoints: &Checkpointing,
        member: MemberId,
    ) {
        let needs_invitation = match cx.role {
            Role::Initializing => {
                if self.stall.is_some_and(|stall| stall.passed != cx.passed) {
                    self.stall = None;
                }
                let stall = self.stall.get_or_insert(Stall { since: cx.now, passed: cx.passed });
                cx.now.since(stall.since) >= 2 * cx.election_delay
            }
            Role::Secondary => {
                let progress_at =
                    cx.peers.get(&cx.promised.member).and_then(|primary| primary.long_message_progress_at);
                progress_at.is_some_and(|at| cx.now.since(at) < cx.election_delay)
                    || is_worth_measuring(cx, &checkpoints.offered_to_newcomer(cx))
            }
            Role::Inactive | Role::Preparing | Role::Primary => false,
        };
        if needs_invitation {
            let join = invitation(cx, admission, checkpoints, member);
            out.send(cx, Destination::Peer(member), Named::Join(join));
        }
    }
}

/// Answers a `JoinRequest` by inviting the sender to join this replica's configuration [PROTO-153].
pub(super) fn on_join_request(
    cx: &Context,
    out: &mut Emitter,
    admission: &Admission,
    checkpoints: &Checkpointing,
    from: &Origin,
    header: &Header,
) {
    if header.configuration == cx.configuration.number {
        let join = invitation(cx, admission, checkpoints, header.member);
        out.answer(cx, from, Named::Join(join));
    }
}

/// Builds the Join message that invites the member `to` to catch up from this replica [PROTO-154]. The
/// message includes the random id of the member's process, if this replica knew that id before the
/// configuration changed [V7-29].
fn invitation(cx: &Context, admission: &Admission, checkpoints: &Checkpointing, to: MemberId) -> Join {
    // The header names the last decree of the previous configuration.
    let decree = Decree(cx.configuration.initial_decree.0.wrapping_sub(1));
    let header = Header::new(cx.version, cx.settings.member, decree, cx.configuration.number, Ballot::EMPTY);
    Join { header, learn_port: cx.settings.learn_port, log: checkpoints.offered_to_newcomer(cx) }
        .with_known_run(admission.run_of(to))
}

/// Returns the checksum of an outgoing message. Returns 0 if the message cannot be encoded, which is harmless
/// because it is then never sent.
pub(super) fn checksum_of(message: &Message) -> u64 {
    message.encode().map_or(0, |bytes| message_checksum(&bytes))
}
