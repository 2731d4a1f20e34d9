//! How a legacy replica gets its first members (bootstrap; protocol.md sections 15 and 16). Later
//! configuration changes are in `procedures.rs`.

use super::LegacyModel;
use rsl_core_protocol::engine::{Apply, BootstrapResult, Effect, SaveRequest};
use rsl_core_protocol::types::{Configuration, Decree, MemberSet, Node};
use rsl_core_protocol::wire::{Bootstrap, Header, Message};

impl LegacyModel {
    /// Whether the replica has accepted anything beyond the placeholder vote of a bootstrap [PROTO-161].
    pub(super) fn is_bootstrapped(&self) -> bool {
        self.accepted.ballot().id > 0 || self.accepted.decree() > Decree(1)
    }

    /// Remembers the members of a Bootstrap call or message for `check_bootstrap`, unless they differ from
    /// members that are already known [PROTO-160].
    pub(super) fn stage(&mut self, members: &MemberSet) -> BootstrapResult {
        if members.verify(self.version).is_err() {
            return BootstrapResult::InvalidParameter;
        }
        if self.is_bootstrapped() {
            return BootstrapResult::AlreadyBootstrapped;
        }
        if !members.contains(self.settings.member) {
            return BootstrapResult::Failed;
        }
        let persisted = (self.configuration.number > 0).then(|| &*self.configuration.members);
        if let Some(known) = persisted.or(self.staged.as_ref())
            && !have_same_addresses(known, members)
        {
            return BootstrapResult::Failed;
        }
        self.staged = Some(members.clone());
        BootstrapResult::Success
    }

    pub(super) fn send_bootstrap(&mut self, members: &MemberSet) {
        if self.peers.is_empty() {
            // The members are not peers yet, so connect to them first.
            self.emit(Effect::Peers(first_configuration(members)));
        }
        let header = Header { configuration: 0, ..self.header(Decree::ZERO) };
        self.send_all(Message::Bootstrap(Bootstrap { header, members: members.clone() }));
    }

    /// Saves the staged members as the first configuration. An inactive replica that is a member of its
    /// configuration starts initializing [PROTO-162].
    pub(super) fn check_bootstrap(&mut self) {
        if self.configuration.number == 0
            && let Some(members) = self.staged.take()
        {
            self.configuration = first_configuration(&members);
            self.configurations.push(self.configuration.clone());
            if !self.set_placeholder(1) {
                return;
            }
            self.persisting = true;
            return self.emit(Effect::PersistMembers(SaveRequest {
                at: Decree::ZERO,
                next_vote: Some(self.accepted.clone()),
                promised: self.promised,
                version: self.version,
                configuration: self.configuration.clone(),
            }));
        }
        if self.configuration.members.contains(self.settings.member) {
            self.make_peers();
            self.start_status_round();
        }
    }

    pub(super) fn members_persisted(&mut self, members: &MemberSet, written: bool) {
        if !self.persisting || *members != *self.configuration.members {
            return;
        }
        self.persisting = false;
        if !written {
            return self.crash("the bootstrap checkpoint cannot be written [HARD-362]");
        }
        self.emit(Effect::Apply(Apply::MembersPersisted));
        if self.configuration.members.contains(self.settings.member) {
            self.make_peers();
            self.start_status_round();
        }
    }
}

fn have_same_addresses(known: &MemberSet, members: &MemberSet) -> bool {
    let is_unchanged = |old: &Node| {
        let Some(new) = members.get(old.id) else { return false };
        let is_same_name = new.host_name.eq_ignore_ascii_case(&old.host_name);
        new.ip == old.ip && new.rsl_port == old.rsl_port && is_same_name
    };
    known.nodes.len() == members.nodes.len() && known.nodes.iter().all(is_unchanged)
}

/// The first configuration of a bootstrapped cluster.
fn first_configuration(members: &MemberSet) -> Configuration {
    Configuration { number: 1, initial_decree: Decree(1), members: std::sync::Arc::new(members.clone()) }
}
