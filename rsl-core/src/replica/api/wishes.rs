//! Wishes for other members: the question to the new ones, and the hand-over to the node, which takes all steps [V7-56].

use std::sync::Arc;

use super::handle::Replica;
use crate::engine::Engine;
use crate::node::{Change, ChangeRefused, Check, Wish, is_same_place};
use crate::replica::shared::LoopMessage;
use crate::settings::{forms, without_stand_ins};
use crate::types::MemberSet;
use crate::wire::admin::Edit;

impl Replica {
    /// Gives the node a wish, after one question to each member that it adds or moves. If the replica ends, the wish is dropped.
    ///
    /// # Errors
    /// When such a member does not answer as itself, or could not read the logs.
    pub(crate) fn wish(&self, mut wish: Wish) -> Result<(), ChangeRefused> {
        let shared = self.run();
        let _span = shared.span.enter();
        let portable = |nodes| without_stand_ins(MemberSet { nodes, ..MemberSet::default() }).nodes;
        let mut nodes = match &mut wish.edit {
            Edit::Add(node) | Edit::Move(node) => {
                *node = portable(vec![node.clone()]).remove(0);
                vec![node.clone()]
            }
            Edit::Set(nodes) => {
                *nodes = portable(std::mem::take(nodes));
                forms::warn_about(nodes);
                nodes.clone()
            }
            _ => Vec::new(),
        };
        let (number, present) = self.configuration();
        let is_added = matches!(wish.edit, Edit::Add(_));
        // The node says what is wrong with an edit that names the wrong member.
        nodes.retain(|node| match present.get(node.id) {
            Some(known) => !is_added && !is_same_place(known, node),
            None => !matches!(wish.edit, Edit::Move(_)),
        });
        if !nodes.is_empty() {
            let members = MemberSet {
                nodes: nodes.iter().map(|node| node.voting(true)).collect(),
                ..MemberSet::default()
            };
            let check = if wish.is_forced { Check::Nothing } else { Check::Newcomers };
            let change = Change::new(&shared, (number, Arc::clone(&present)), members, check)?;
            (check > Check::Nothing).then(|| Replica::check_families(&change, &shared)).transpose()?;
            let question = Engine::question_for_newcomers(shared.progress.version());
            let probes = Replica::ask_all(
                &change,
                &shared,
                nodes.iter().map(|node| (node, question.clone())).collect(),
            );
            wish.newcomers = change.review_newcomers(&shared, probes, |members, probes| {
                self.ask(|done| LoopMessage::Introduce(members, probes, done)).unwrap_or_default()
            })?;
        }
        shared.mailbox.post(LoopMessage::Wish(wish));
        Ok(())
    }
}
