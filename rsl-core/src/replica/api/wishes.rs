//! Submits a request for a membership change (a `Wish`). This module queries the status of the new members,
//! and the node validates the request against their replies [V7-92] [V7-101].

use super::changes::Replies;
use super::handle::Replica;
use crate::engine::Engine;
use crate::node::{ChangeRefused, Wish};
use crate::replica::shared::{LoopMessage, Refused};
use crate::settings::forms;
use crate::wire::admin::Edit;

impl Replica {
    /// Submits a membership change to the node, after querying the status of each added or moved member. If
    /// the replica stops, the request is dropped.
    ///
    /// # Errors
    /// When the change is invalid. Also when an added or moved member does not answer with the expected id,
    /// or would be unable to read the logs.
    pub(crate) fn wish(&self, mut wish: Wish) -> Result<(), ChangeRefused> {
        let shared = self.current_run();
        let _span = shared.span.enter();
        let questions = self.ask(|done| LoopMessage::Questions(wish.edit.clone(), wish.is_forced, done));
        let mut change = questions.ok_or(Refused::ShuttingDown)??;
        if let Edit::Set(nodes) = &wish.edit {
            forms::warn_about(nodes);
        }
        if !wish.is_forced {
            Replica::check_own_family(&change, &shared)?;
        }

        let question = Engine::question_for_newcomers(shared.progress.version());
        Replica::look_up_names(&mut change, &shared);
        let asked = change.to_ask_for_wish(&shared).into_iter().map(|node| (node, question.clone()));
        let Replies { probes, handshakes } = Replica::query_in_parallel(&change, &shared, asked.collect());
        let reviewed = change.review_newcomers(&shared, probes.clone(), |members, probes| {
            self.ask(|done| LoopMessage::Introduce(members, probes, done)).unwrap_or_default()
        });
        wish.newcomers = reviewed.map_err(|why| handshakes.explain(why, &shared))?;

        // Check the old addresses last. The error message of this check assumes that the moved member already
        // runs at its new address with its own directory, which the previous check verifies.
        Replica::check_old_addresses(&change, &shared, &probes)?;
        shared.mailbox.post(LoopMessage::Wish(wish));
        Ok(())
    }
}
