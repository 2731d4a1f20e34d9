//! Brings the identity record up to date after the engine has run, and decides how soon it must be written.
//!
//! The record is the contents of the identity file. The field `past` has what this member has done so far.
//! The record also has hashes of the *history*, the sequence of committed entries, at each checkpoint. A set
//! identity is *provisional* while the set may still return to the legacy library.

use super::IdentityState;
use crate::engine::{Engine, Role};
use crate::node::Action;
use crate::state_check::History;
use crate::types::Decree;

impl IdentityState {
    /// Updates the identity record and the announcement. Called before any vote that the engine has just
    /// produced is logged or sent. `is_periodic` adds the periodic work.
    pub(crate) fn update(&mut self, core: &Engine, is_periodic: bool, actions: &mut Vec<Action>) {
        if is_periodic {
            self.remember_releases();
        }
        let voting_status_changed = self.generations.update_voting_status(core);
        let has_regained_vote = voting_status_changed && !core.must_relearn();
        let has_founded = has_regained_vote && core.has_founded();
        if has_founded {
            let (newest, _) = core.reached();
            self.record.past.found(newest);
        }
        // A wrong list of members is never recorded: the other members refuse a replica with such a list, so
        // it never reaches these roles.
        let is_active =
            has_founded || matches!(core.role(), Role::Preparing | Role::Secondary | Role::Primary);
        let has_voted = self.record_vote(core, is_active);
        let past_changed = self.update_past(core);
        self.update_provisional(core);
        let has_new_generation = self.generations.own() != self.record.generation;

        let current = self.facts_to_announce(core);
        let mut was_copied = false;
        let mut lacks_hash = false;
        if let Some(checkpoint) = current.checkpoint
            && (is_periodic || current.checkpoint != self.announced.checkpoint)
        {
            was_copied = self.resume_history_if_copied(checkpoint);
            lacks_hash = self.files.take_overdue_identity() || !self.has_recorded_hash(checkpoint);
        }
        // The file ties a provisional identity to the current checkpoint, so each new one needs a write.
        let has_new_provisional_checkpoint =
            self.record.is_provisional && self.provisional_checkpoint != current.checkpoint;
        if has_new_provisional_checkpoint {
            self.provisional_checkpoint = current.checkpoint;
        }

        // The changes in the first branch must be durable before the next message. The others are written in
        // the background.
        if has_founded || past_changed || has_new_generation || was_copied {
            self.write_urgently();
        } else if has_voted || has_new_provisional_checkpoint || lacks_hash {
            self.write_in_background();
        }
        let announcement_changed = voting_status_changed || has_voted || current != self.announced;
        if is_periodic || announcement_changed {
            actions.push(self.announce(core));
        }
        // The query carries the new generation to the peers.
        if has_new_generation {
            actions.push(self.query_peers(core));
        }
    }

    /// Records that this member has voted in its configuration. Returns whether the record has changed.
    fn record_vote(&mut self, core: &Engine, is_active: bool) -> bool {
        let (newest, number) = core.reached();
        let may_vote = !core.must_relearn() && !self.has_other_list_for(number);
        if !may_vote || number != self.configuration.number {
            return false;
        }
        self.record.past.note_vote(newest, &self.configuration, is_active)
    }

    /// Updates the fields of the member's past that follow the engine. Returns whether one has changed.
    fn update_past(&mut self, core: &Engine) -> bool {
        let past = &mut self.record.past;
        // The highest ballot later reveals a run of the legacy library. Pipelining excludes that library.
        let highest_ballot = if core.is_pipelining() {
            None
        } else {
            Some(core.promised().id.max(past.highest_ballot.unwrap_or(0)))
        };
        // A member whose history was deleted may join another set only until it votes again.
        let is_cleaned = past.is_cleaned && core.must_relearn();
        // A set that is founded from this directory pipelines at once, if this one ever has.
        let resumes_pipelining =
            self.founds_with_pipelining && (past.resumes_pipelining || core.is_pipelining());

        let has_changed = past.highest_ballot != highest_ballot
            || past.is_cleaned != is_cleaned
            || past.resumes_pipelining != resumes_pipelining;
        past.highest_ballot = highest_ballot;
        past.is_cleaned = is_cleaned;
        past.resumes_pipelining = resumes_pipelining;
        has_changed
    }

    /// The set identity is provisional only while a return to the legacy library is possible. Pipelining ends
    /// that.
    fn update_provisional(&mut self, core: &Engine) {
        let record = &mut self.record;
        let is_provisional =
            !core.is_pipelining() && (record.is_provisional || record.past.has_legacy_member());
        if record.is_provisional != is_provisional {
            record.is_provisional = is_provisional;
            self.write_in_background();
        }
    }

    /// A checkpoint beyond the end of the history was copied, so the history continues from a peer's hashes.
    /// Returns whether that was the case.
    fn resume_history_if_copied(&self, checkpoint: Decree) -> bool {
        let was_copied = checkpoint > self.history.lock().last();
        if was_copied {
            *self.history.lock() = History::resume(checkpoint, &self.copied_checkpoint_hashes);
        }
        was_copied
    }

    fn has_recorded_hash(&self, checkpoint: Decree) -> bool {
        self.record.past.history.iter().any(|(decree, _)| *decree == checkpoint)
    }
}
