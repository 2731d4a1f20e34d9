//! Takes a checkpoint when a restart would have to replay for long. Costly commands fill no log, so a member
//! could otherwise return so far behind a busy set that all its writes time out [V7-64].

use std::time::Duration;

use super::{Checkpointing, PendingSave};
use crate::engine::context::Context;
use crate::engine::credit::QUEUE_TIME;

/// A shorter replay is worth no checkpoint.
const MIN_REPLAY: Duration = Duration::from_secs(10);
/// Nor is one that takes less than this many times as long as the last save.
const REPLAY_OVER_SAVE: u32 = 10;
/// Nor one of less than a second for this many bytes of the state. A restart forgets how long a save takes.
const BYTES_PER_SECOND: u64 = 2 << 20;

impl Checkpointing {
    /// `lag` is the time that the committed decrees will take here.
    pub(in crate::engine) fn schedule_for_replay(&mut self, cx: &Context, lag: Duration) {
        let replay = cx.apply_time.all - self.applied_at_newest;
        if replay < MIN_REPLAY || !cx.settings.spaces_checkpoints || cx.settings.stores_state || cx.stopped {
            return;
        }
        let is_worthwhile = replay >= self.last_save_duration * REPLAY_OVER_SAVE
            && replay.as_secs() >= self.newest_size() / BYTES_PER_SECOND;
        let is_scheduled = self.pending.is_some() || self.copy_decree.is_some() || self.is_saving();
        // A member reports no progress while a save waits for its backlog, so the set would not yield to it.
        let is_behind = lag > QUEUE_TIME * 2;
        let decree = self.newest_decree().next();
        if !is_worthwhile || is_scheduled || is_behind || !cx.has_usable_state() || decree > cx.executed {
            return;
        }
        if self.copies_checkpoints(cx) {
            self.schedule_copy(cx, decree);
        } else {
            self.pending = Some(PendingSave { decree, is_explicit: false });
        }
    }
}
