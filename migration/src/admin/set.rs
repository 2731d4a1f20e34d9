//! A running set as the commands see it: its members, its primary, and waiting for either.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use migration::output;
use rsl_core::types::{MemberId, MemberSet, Node};
use rsl_core::wire::admin::Request;

use super::contact::Contact;
use crate::ask::{for_all, learn_address};

/// The pause between two looks, and between two lines of progress.
const LOOK: Duration = Duration::from_millis(100);
const PROGRESS: Duration = Duration::from_secs(2);
/// The longest wait for a primary.
pub(super) const ELECTION: Duration = Duration::from_secs(30);

pub(super) struct Set {
    /// The replica that the operator has named, which may have a way of its own.
    named: Contact,
    /// The newest configuration that a replica has told of.
    pub(super) configuration: u32,
    pub(super) members: MemberSet,
    /// The member that has led last.
    led: MemberId,
    pub(super) timeout: Duration,
    shows_progress: bool,
}

/// What a step waits for, or its result.
pub(super) enum Step<T> {
    Waits(String),
    Done(T),
}

impl Set {
    pub(super) fn open(name: &str, timeout: Duration, shows_progress: bool) -> Result<Set, String> {
        let named = Contact::open(name)?;
        let said = named.said.clone();
        if said.members.nodes.is_empty() {
            return Err(format!("replica {} knows no set yet: name a member", said.member));
        }
        Ok(Set {
            named,
            configuration: said.configuration,
            members: said.members,
            led: said.primary,
            timeout,
            shows_progress,
        })
    }

    pub(super) fn progress(&self, text: impl std::fmt::Display) {
        if self.shows_progress {
            output::print_error(text);
        }
    }

    pub(super) fn node(&self, id: MemberId) -> Result<&Node, String> {
        self.members.get(id).ok_or_else(|| {
            let ids: Vec<String> = self.members.nodes.iter().map(|node| node.id.to_string()).collect();
            format!("there is no member {id}: the members are {}", ids.join(", "))
        })
    }

    /// What a member says now.
    pub(super) fn contact(&self, id: MemberId) -> Result<Contact, String> {
        let contact = if id == self.named.id() {
            self.named.again()
        } else {
            Contact::at(&learn_address(self.node(id)?))
        }?;
        if contact.id() == id {
            Ok(contact)
        } else {
            Err(format!("member {} answers at its address", contact.id()))
        }
    }

    fn learn_from(&mut self, contact: &Contact) {
        if contact.said.configuration > self.configuration {
            (self.configuration, self.members) = (contact.said.configuration, contact.said.members.clone());
        }
    }

    /// What all members say now.
    pub(super) fn survey(&mut self) -> BTreeMap<MemberId, Result<Contact, String>> {
        loop {
            let (before, ids): (_, Vec<MemberId>) =
                (self.configuration, self.members.nodes.iter().map(|node| node.id).collect());
            let contacts = for_all(&ids, |id| self.contact(*id));
            contacts.iter().flatten().for_each(|contact| self.learn_from(contact));
            if self.configuration == before {
                return ids.into_iter().zip(contacts).collect();
            }
        }
    }

    /// Waits for a primary of the newest configuration.
    pub(super) fn primary(&mut self) -> Result<Contact, String> {
        self.wait(ELECTION, |set| {
            // Asking only this one saves the wait for members that are down.
            if let Some(last) = set
                .contact(set.led)
                .ok()
                .filter(|last| last.leads() && last.said.configuration >= set.configuration)
            {
                set.learn_from(&last);
                return Ok(Step::Done(last));
            }
            let all = set.survey();
            let current =
                || all.values().flatten().filter(|contact| contact.said.configuration == set.configuration);
            if let Some(primary) = current().find(|contact| contact.leads()) {
                set.led = primary.id();
                return Ok(Step::Done(primary.clone()));
            }
            let is_silent = |contact: &Contact| {
                Some((contact.said.primary, all.get(&contact.said.primary)?.as_ref().err()?))
            };
            Ok(Step::Waits(match current().find_map(is_silent) {
                Some((id, why)) => format!("the primary is member {id}: {why}"),
                None => "the set has no primary; `rsl member list` says why".to_owned(),
            }))
        })
    }

    /// Sends a request to the primary, whoever that is by then.
    pub(super) fn command_primary(&mut self, request: &Request) -> Result<(), String> {
        self.wait(ELECTION, |set| {
            let primary = set.primary()?;
            primary
                .takes_commands()
                .map_err(|why| format!("{why}; or make a member here the primary with `rsl transfer`"))?;
            let answer = primary.command(request)?;
            Ok(answer.map_or_else(|| Step::Waits("the primary changes".to_owned()), |_| Step::Done(())))
        })
    }

    /// Repeats `step` until it is done, and shows what it waits for.
    pub(super) fn wait<T>(
        &mut self,
        limit: Duration,
        mut step: impl FnMut(&mut Set) -> Result<Step<T>, String>,
    ) -> Result<T, String> {
        let (begun, limit) = (Instant::now(), limit.min(self.timeout));
        let mut shown = begun;
        loop {
            match step(self)? {
                Step::Done(result) => return Ok(result),
                Step::Waits(why) if begun.elapsed() >= limit => {
                    return Err(format!("after {} s: {why}", limit.as_secs()));
                }
                Step::Waits(why) if shown.elapsed() >= PROGRESS => {
                    self.progress(format_args!("waiting: {why}"));
                    shown = Instant::now();
                }
                Step::Waits(_) => {}
            }
            std::thread::sleep(LOOK);
        }
    }
}
