//! Passes a requested change of the members (a wish) to the node, together with the status of the new members. The node checks the request
//! and the status [V7-56].

use super::handle::Replica;
use crate::engine::Engine;
use crate::node::{ChangeRefused, Wish};
use crate::replica::shared::{LoopMessage, Refused};
use crate::settings::{forms, without_stand_ins};
use crate::types::MemberSet;
use crate::wire::admin::Edit;

impl Replica {
    /// Queries each member that the requested change adds or moves, and then passes the request to the node. If the replica ends, the
    /// request is dropped.
    ///
    /// # Errors
    /// When the edit is invalid, or an added or moved member does not answer under its own id or would be unable to read the logs.
    pub(crate) fn wish(&self, mut wish: Wish) -> Result<(), ChangeRefused> {
        let shared = self.run();
        let _span = shared.span.enter();
        let portable = |nodes| without_stand_ins(MemberSet { nodes, ..MemberSet::default() }).nodes;
        match &mut wish.edit {
            Edit::Add(node) | Edit::Move(node) => *node = portable(vec![node.clone()]).remove(0),
            Edit::Set(nodes) => *nodes = portable(std::mem::take(nodes)),
            _ => {}
        }
        let questions = self.ask(|done| LoopMessage::Questions(wish.edit.clone(), wish.is_forced, done));
        let change = questions.ok_or(Refused::ShuttingDown)??;
        if let Edit::Set(nodes) = &wish.edit {
            forms::warn_about(nodes);
        }
        (!wish.is_forced).then(|| Replica::check_families(&change, &shared)).transpose()?;
        let question = Engine::question_for_newcomers(shared.progress.version());
        let asked = change.members.nodes.iter().map(|node| (node, question.clone()));
        let probes = Replica::ask_all(&change, &shared, asked.collect());
        wish.newcomers = change.review_newcomers(&shared, probes.clone(), |members, probes| {
            self.ask(|done| LoopMessage::Introduce(members, probes, done)).unwrap_or_default()
        })?;
        // Check the old addresses last. The advice in that error assumes that the moved member already runs at its new address, with its
        // own directory.
        Replica::check_old_addresses(&change, &shared, &probes)?;
        shared.mailbox.post(LoopMessage::Wish(wish));
        Ok(())
    }
}
