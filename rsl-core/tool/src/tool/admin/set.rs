//! A running set as the commands see it: its members, its primary, and waiting for either.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use rsl_core::types::{Decree, MemberId, MemberSet, Node, SetId};
use rsl_core_protocol::wire::admin::Request;

use super::contact::{Contact, MIN_CONFIRMATION_TIMEOUT, RUNS_LEGACY, shows_life, with_reasons};
use crate::common::output;
use crate::common::polling::pause_after;
use crate::tool::ask::{check_release, for_all, learn_address};

/// The pause between two lines of progress.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// The longest wait for a primary.
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The primary of a set.
pub(super) enum Primary {
    /// A primary that takes commands.
    Ours(Box<Contact>),
    /// A primary that takes no commands, with its newest accepted decree.
    Legacy(MemberId, Decree),
}

/// Why a command that needs the primary is refused.
pub(super) fn legacy_primary_error(primary: MemberId) -> String {
    format!(
        "the primary, member {primary}, {RUNS_LEGACY}, which takes no commands: swap it, or have the service call \
         AttemptPromotion at a member that runs this library"
    )
}

pub(super) struct Set {
    /// The replica that the operator has named. It may be reached through its local socket instead of its
    /// address.
    named: Contact,
    /// Caches the result of [`identity`](Self::identity).
    identity: OnceLock<Option<SetId>>,
    /// The newest configuration that any replica has reported.
    pub(super) configuration: u32,
    pub(super) members: MemberSet,
    /// The member that was last known to be primary.
    last_primary: MemberId,
    /// How long the next [`confirm`](Self::confirm) lets a primary wait for its majority.
    confirmation_timeout: Duration,
    /// When the latest [`wait`](Self::wait) gives up.
    deadline: Instant,
    /// The value of `--timeout`, which limits every wait.
    pub(super) timeout: Duration,
    pub(super) shows_progress: bool,
}

/// The result of one poll in a wait: what is still missing, or the final value.
pub(super) enum Step<T> {
    Waits(String),
    /// Like `Waits`, but there has been progress, so the time limit of the wait starts again.
    Advances(String),
    Done(T),
}

impl Set {
    pub(super) fn open(named: Contact, timeout: Duration, shows_progress: bool) -> Result<Set, String> {
        // A replica that is too busy to name its release may still take the command.
        if let Ok(findings) = named.findings_of_any_release() {
            check_release(named.id(), &findings.release)?;
        }
        let description = named.description.clone();
        if description.members.nodes.is_empty() {
            return Err(format!("replica {} knows no set yet: name a member", description.member));
        }
        Ok(Set {
            named,
            identity: OnceLock::new(),
            configuration: description.configuration,
            members: description.members,
            last_primary: description.primary,
            confirmation_timeout: MIN_CONFIRMATION_TIMEOUT,
            deadline: Instant::now(),
            timeout,
            shows_progress,
        })
    }

    pub(super) fn progress(&self, text: impl std::fmt::Display) {
        if self.shows_progress {
            output::print_error(text);
        }
    }

    /// Makes an error with several findings. A printed error has only one line, so the findings are printed
    /// before it, one per line.
    pub(super) fn with_findings(&self, error: &str, findings: &[String]) -> String {
        for finding in findings {
            self.progress(finding);
        }
        if self.shows_progress { error.to_owned() } else { format!("{error}\n{}", findings.join("\n")) }
    }

    pub(super) fn node(&self, id: MemberId) -> Result<&Node, String> {
        self.members.get(id).ok_or_else(|| {
            let ids: Vec<String> = self.members.nodes.iter().map(|node| node.id.to_string()).collect();
            format!("there is no member {id}: the members are {}", ids.join(", "))
        })
    }

    /// Fails if this member is a witness. `lack` says what it therefore cannot do.
    pub(super) fn refuse_witness(&self, id: MemberId, lack: &str) -> Result<(), String> {
        if self.members.is_witness(id) {
            return Err(format!(
                "member {id} is a witness, which {lack}: name a member that runs the service"
            ));
        }
        Ok(())
    }

    /// The member that a typed id means. Typed ids lose their spaces, but a service may have given a member
    /// an id that has some.
    pub(super) fn resolve_id(&self, typed: MemberId) -> MemberId {
        if self.members.contains(typed) {
            return typed;
        }
        let mut ids = self.members.nodes.iter().map(|node| node.id);
        ids.find(|id| id.as_bytes().trim_ascii() == typed.as_bytes()).unwrap_or(typed)
    }

    /// Asks a member to describe itself. Fails if another replica answers at its address.
    pub(super) fn contact(&self, id: MemberId) -> Result<Contact, String> {
        let contact = if id == self.named.id() {
            self.named.refreshed()?
        } else {
            Contact::at(&learn_address(self.node(id)?))?
        };
        if contact.id() != id {
            return Err(format!("member {} answers at its address", contact.id()));
        }
        if let Some(their_set) = contact.set
            && let Some(own_set) = self.identity()
            && their_set != own_set
        {
            return Err("the replica at its address belongs to another set (see docs/RECOVERY.md#a-member-of-another-set)".to_owned());
        }
        Ok(contact)
    }

    /// The identity of the named replica's set.
    fn identity(&self) -> Option<SetId> {
        *self.identity.get_or_init(|| self.named.set.or_else(|| self.ask_identity_at_address()))
    }

    /// Asks the named replica at its network address, because a local socket does not tell the identity.
    fn ask_identity_at_address(&self) -> Option<SetId> {
        let named = &self.named;
        let node = named.description.members.get(named.id())?;
        let found = Contact::at(&learn_address(node)).ok()?;
        // The replica may have moved, and left its address to another one.
        let is_same_replica = found.id() == named.id() && found.description.admin == named.description.admin;
        if is_same_replica { found.set } else { None }
    }

    pub(super) const fn named(&self) -> MemberId {
        self.named.id()
    }

    /// Adopts these members if their configuration is newer than the known one.
    pub(super) fn learn(&mut self, configuration: u32, members: &MemberSet) {
        if configuration > self.configuration {
            self.configuration = configuration;
            self.members = members.clone();
        }
    }

    fn learn_from(&mut self, contact: &Contact) {
        self.learn(contact.description.configuration, &contact.description.members);
    }

    /// Asks all members to describe themselves, and repeats that if one reports a newer configuration.
    pub(super) fn survey(&mut self) -> BTreeMap<MemberId, Result<Contact, String>> {
        loop {
            let before = self.configuration;
            let ids: Vec<MemberId> = self.members.nodes.iter().map(|node| node.id).collect();
            let contacts = for_all(&ids, |id| self.contact(*id));
            for contact in contacts.iter().flatten() {
                self.learn_from(contact);
            }
            if self.configuration == before {
                return ids.into_iter().zip(contacts).collect();
            }
        }
    }

    /// Like [`survey`](Self::survey), for the members that run the service.
    pub(super) fn survey_full_members(&mut self) -> BTreeMap<MemberId, Result<Contact, String>> {
        let mut contacts = self.survey();
        contacts.retain(|id, _| !self.members.is_witness(*id));
        contacts
    }

    /// The members that show no sign of life: they answer neither here nor to a primary.
    pub(super) fn down(&mut self) -> Vec<MemberId> {
        let survey = self.survey();
        let followers = survey.values().flatten().flat_map(|member| &member.description.followers);
        let followers: Vec<MemberId> = followers.map(|(id, _)| *id).collect();
        let is_silent = |reply: &Result<Contact, String>| reply.as_ref().is_err_and(|why| !shows_life(why));
        let down = survey.iter().filter(|(id, reply)| is_silent(reply) && !followers.contains(id));
        down.map(|(id, _)| *id).collect()
    }

    /// Waits for a primary of the newest configuration that takes commands. Fails at once at a legacy
    /// primary, which may lead for months.
    pub(super) fn primary(&mut self) -> Result<Contact, String> {
        match self.any_primary()? {
            Primary::Ours(contact) => Ok(*contact),
            Primary::Legacy(id, _) => Err(legacy_primary_error(id)),
        }
    }

    /// Waits for a primary of the newest configuration, whichever library it runs.
    pub(super) fn any_primary(&mut self) -> Result<Primary, String> {
        self.wait(ELECTION_TIMEOUT, |set| Ok(set.look_for_primary()))
    }

    /// One poll of [`any_primary`](Self::any_primary).
    fn look_for_primary(&mut self) -> Step<Primary> {
        let mut last_rejection = None;

        // The last known primary is asked first, which avoids waiting for members that are down.
        let first_claimant = self.contact(self.last_primary).ok().filter(Contact::leads);
        if let Some(primary) = self.first_confirmed(first_claimant.iter(), &mut last_rejection) {
            return Step::Done(Primary::Ours(Box::new(primary)));
        }

        let contacts = self.survey();
        let rejected_id = first_claimant.as_ref().map(Contact::id);
        let others = contacts.values().flatten().filter(|contact| Some(contact.id()) != rejected_id);
        if let Some(primary) = self.first_confirmed(others, &mut last_rejection) {
            return Step::Done(Primary::Ours(Box::new(primary)));
        }

        // No member that takes commands is confirmed. Look for a legacy primary.
        let in_newest_configuration: Vec<&Contact> = contacts
            .values()
            .flatten()
            .filter(|contact| contact.description.configuration == self.configuration)
            .collect();
        let none_takes_commands = contacts.values().all(Result::is_err);
        let legacy_primary = if none_takes_commands {
            self.primary_of_legacy_set()
        } else {
            self.legacy_primary(in_newest_configuration.iter().copied())
        };
        if let Some((id, accepted)) = legacy_primary {
            return Step::Done(Primary::Legacy(id, accepted));
        }

        // Say why the wait continues. A primary that others follow, but that does not answer, comes first.
        for follower in &in_newest_configuration {
            let id = follower.description.primary;
            if let Some(Err(why)) = contacts.get(&id) {
                return Step::Waits(format!("the primary is member {id}: {why}"));
            }
        }
        if none_takes_commands {
            return Step::Waits("no member takes commands, and none says yet that it leads".to_owned());
        }
        match last_rejection {
            Some(why) => Step::Waits(why),
            None => Step::Waits(with_reasons("the set has no primary", in_newest_configuration)),
        }
    }

    /// The first of these members that claims to lead the newest configuration, and is
    /// [confirmed](Contact::confirmed). `last_rejection` gets the reason why a claim has failed.
    fn first_confirmed<'a>(
        &mut self,
        members: impl Iterator<Item = &'a Contact>,
        last_rejection: &mut Option<String>,
    ) -> Option<Contact> {
        let newest = self.configuration;
        let claimants = members.filter(|member| member.leads() && member.description.configuration >= newest);
        for claimant in claimants {
            // It commits nothing but empty entries [V7-73].
            if claimant.is_witness() {
                let id = claimant.id();
                *last_rejection = Some(format!("the witness {id} leads until another member can take over"));
                continue;
            }
            match self.confirm(claimant) {
                Ok(primary) => {
                    self.last_primary = primary.id();
                    self.learn_from(&primary);
                    return Some(primary);
                }
                Err(why) => *last_rejection = Some(why),
            }
        }
        None
    }

    /// Has a member's claim to lead [confirmed](Contact::confirmed), as a step of a [`wait`](Self::wait).
    ///
    /// The first attempt is short, so that a primary that is cut off does not delay the search for its
    /// successor. An attempt that runs out of time doubles the next one, because the links may just be slow.
    pub(super) fn confirm(&mut self, member: &Contact) -> Result<Contact, String> {
        let begun = Instant::now();
        let remaining_time = self.deadline.saturating_duration_since(begun);
        let confirmed = member.confirmed(self.confirmation_timeout.min(remaining_time));
        if begun.elapsed() >= self.confirmation_timeout {
            self.confirmation_timeout = (2 * self.confirmation_timeout).min(ELECTION_TIMEOUT);
        }
        confirmed
    }

    /// Sends a request to the primary, and repeats it if the primary changes.
    pub(super) fn command_primary(&mut self, request: &Request) -> Result<(), String> {
        self.wait(ELECTION_TIMEOUT, |set| {
            let primary = set.primary()?;
            // Checked ahead of the command only to add the advice to the error.
            primary
                .command_endpoint_for(request)
                .map_err(|why| format!("{why}; or make a member here the primary with `rsl transfer`"))?;
            Ok(match primary.command_within(request, set.timeout)? {
                Some(_) => Step::Done(()),
                None => Step::Waits("the primary changes".to_owned()),
            })
        })
    }

    /// Repeats `step` until it is done, and shows what it waits for. Gives up after `limit` without
    /// progress, and after `--timeout` in any case.
    pub(super) fn wait<T>(
        &mut self,
        limit: Duration,
        mut step: impl FnMut(&mut Set) -> Result<Step<T>, String>,
    ) -> Result<T, String> {
        let begun = Instant::now();
        let mut allowed_time = limit.min(self.timeout);
        let mut last_progress_line = begun;
        loop {
            self.deadline = begun + allowed_time;
            let why = match step(self)? {
                Step::Done(result) => return Ok(result),
                Step::Waits(why) => why,
                Step::Advances(why) => {
                    // The time is rounded down to whole seconds. The error below prints the sum.
                    let waited = Duration::from_secs(begun.elapsed().as_secs());
                    allowed_time = (waited + limit).min(self.timeout);
                    why
                }
            };
            if begun.elapsed() >= allowed_time {
                return Err(format!("after {} s: {why}", allowed_time.as_secs_f64()));
            }
            if last_progress_line.elapsed() >= PROGRESS_INTERVAL {
                self.progress(format_args!("waiting: {why}"));
                last_progress_line = Instant::now();
            }
            std::thread::sleep(pause_after(begun.elapsed()));
        }
    }
}
