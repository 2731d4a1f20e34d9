//! How a legacy replica executes decrees and saves checkpoints (protocol.md section 14, transfer.md section
//! 5).

use super::{LegacyModel, PendingSave};
use rsl_core_protocol::engine::{Apply, CheckpointInfo, Effect, SaveOutcome, SaveRequest};
use rsl_core_protocol::types::{Ballot, Decree};
use rsl_core_protocol::wire::Vote;

impl LegacyModel {
    /// Whether execution has caught up far enough for an election [PROTO-120].
    pub(super) fn execution_allows_election(&self) -> bool {
        self.executed == self.passed || self.settings.promote_while_catching_up
    }

    pub(super) fn on_executed(&mut self, decree: Decree, save_state: bool) {
        self.executed = self.executed.max(decree);
        if save_state {
            // The application asks for a checkpoint, and its executor waits at this decree [XFER-35].
            self.pending_save = Some(PendingSave { decree, by_application: true });
            if self.allow_save {
                self.executor_waits_after = Some(decree);
            } else {
                self.emit(Effect::Apply(Apply::Release { decree }));
            }
        }
        self.try_save();
    }

    /// Starts a pending save as soon as the vote that follows the state is known [XFER-33]
    /// [XFER-34].
    pub(super) fn try_save(&mut self) {
        let Some(PendingSave { decree: wanted, .. }) = self.pending_save else { return };
        // Do not start a second save while one runs, unless the executor is waiting at a decree
        // that requested it.
        if self.saving && self.executor_waits_after.is_none() {
            return;
        }
        if !self.allow_save {
            if let Some(decree) = self.executor_waits_after.take() {
                self.emit(Effect::Apply(Apply::Release { decree }));
            }
            return;
        }

        let at = self.executor_waits_after.unwrap_or(self.passed);
        // The vote after `at` is the head of the execution queue, or the accepted vote if the queue is empty.
        let next_vote = if self.passed > at {
            None
        } else if self.accepted.decree().follows(at) {
            Some(self.accepted.clone())
        } else {
            return;
        };
        if at < wanted {
            return;
        }
        if next_vote.as_ref().is_some_and(is_placeholder_of_change) {
            return self.crash("the checksum of the next vote was never computed [HARD-339]");
        }

        self.executor_waits_after = None;
        self.saving = true;
        let request = SaveRequest {
            at,
            next_vote,
            promised: self.promised,
            version: self.version,
            configuration: self.state_configuration(at),
        };
        self.emit(Effect::Apply(Apply::Save(request)));
    }

    pub(super) fn on_saved(&mut self, outcome: SaveOutcome) {
        self.saving = false;
        match outcome {
            SaveOutcome::Done { decree, size } => {
                self.pending_save = None;
                self.checkpoint_done(decree, size);
            }
            // [XFER-38]
            SaveOutcome::Refused => self.allow_save = false,
            SaveOutcome::Failed => self.crash("a checkpoint cannot be saved [HARD-361] [HARD-362]"),
        }
    }

    /// Records a saved or copied checkpoint, schedules the next one, and drops the logs that it covers
    /// [XFER-41] [XFER-42].
    pub(super) fn checkpoint_done(&mut self, decree: Decree, size: u64) {
        if decree > self.checkpoint.decree {
            self.checkpoint = CheckpointInfo { decree, size };
            let interval = self.settings.max_checkpoint_interval;
            if !interval.is_zero() {
                let limit = interval / 5;
                self.checkpoint_due = Some(self.now + self.prng.randomize_duration(interval, 20, limit));
            }
        }
        let serve_from = self.logs.trim(self.checkpoint.decree.min(self.executed));
        self.emit(Effect::CleanUp { serve_from });
    }
}

/// Whether this is the empty placeholder vote of a new configuration [PROTO-148].
fn is_placeholder_of_change(vote: &Vote) -> bool {
    vote.ballot() == Ballot::EMPTY && vote.header().configuration == 0
}
