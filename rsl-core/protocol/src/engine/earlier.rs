//! The methods through which drivers of earlier releases change the engine. `step.rs` has their successors.

use std::time::Duration;

use super::{Engine, Notice, ReadToken, Window};
use crate::format::Progress;
use crate::types::{Decree, Position};
use crate::wire::{StatusResponse, Vote};

#[doc(hidden)]
#[deprecated = "use `Engine::start`, `Engine::notice` and `Engine::step`"]
#[rustfmt::skip]
impl Engine {
    pub fn restore_votes(&mut self, votes: Vec<Vote>) { self.keep_unpassed(votes) }
    pub const fn restore_progress(&mut self, progress: Progress) { self.note_proved(progress) }
    pub const fn set_majority_timeout(&mut self, limit: Duration) { self.proposer.leadership.limit = Some(limit) }
    pub const fn step_down_in_place(&mut self, yes: bool) { self.proposer.steps_down_in_place = yes }
    pub const fn set_window(&mut self, window: Window) { self.flight.window = window }
    pub fn begin_read(&mut self, read: ReadToken) { self.notice(Notice::Read(read)) }
    pub const fn set_read_interval(&mut self, interval: Duration) { self.reads.interval = interval }
    pub fn copy_checkpoint_at(&mut self, at: Decree) { self.notice(Notice::CopyCheckpoint(at)) }
    pub const fn renew_files(&mut self) { self.want_new_files() }
    pub const fn allow_pipelining(&mut self, yes: bool) { self.flight.begins = yes }
    pub const fn vouch(&mut self) { self.on_vouched() }
    pub fn introduce(&mut self, answer: &StatusResponse) { self.notice(Notice::Newcomer(answer)) }
    pub const fn note_chosen(&mut self, chosen: Position) { self.reads.chosen = Some(chosen) }
    pub const fn take_reads(&mut self) -> Option<(ReadToken, Decree)> { self.reads.found.take() }
    pub fn take_progress(&mut self) -> Option<Progress> { self.progress_to_note() }
}
