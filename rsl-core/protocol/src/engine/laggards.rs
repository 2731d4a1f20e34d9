//! Members that catch up. The log files that they still need stay served, also after newer checkpoints.
//!
//! Otherwise a member whose copy takes longer than the time between two checkpoints would find the log after its copy gone, and
//! copy again for ever. Every member keeps the files, because the laggard may learn from any of them.

use std::collections::BTreeMap;

use super::core::{Engine, Role};
use super::effect::{Destination, Effect};
use super::input::{Direction, Origin};
use super::report::Report;
use crate::types::{Decree, Instant, MemberId, RareBranch};
use crate::wire::{Header, Numbered, StatusResponse};

#[derive(Debug, Default)]
pub(super) struct Laggards {
    /// The first decree that each of them may ask this replica for.
    needs: BTreeMap<MemberId, Decree>,
    /// When to ask them how far they are.
    ask_at: Instant,
    /// The bytes of log files that may be kept for them, if that is more than twice the checkpoint.
    pub(super) limit: u64,
    /// The disk is full, so the next step gives the files up.
    pub(super) lacks_space: bool,
}

impl Laggards {
    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.needs.is_empty()).then_some(self.ask_at)
    }
}

impl Engine {
    /// A member whose status query names a decree that the checkpoint covers has to catch up.
    pub(super) fn note_laggard(&mut self, from: &Origin, query: &Header) {
        let checkpoint = self.checkpoints.current().0;
        let lags = checkpoint > Decree::ZERO && query.decree <= checkpoint;
        if lags && from.direction == Direction::Inbound && self.is_peer(query.member, from) {
            self.keep_logs_for(query.member, query.decree);
        }
    }

    /// Keeps what this member needs from `decree` on, as far as it is still served.
    pub(super) fn keep_logs_for(&mut self, member: MemberId, decree: Decree) {
        let first = self.log.min_decree().min(self.checkpoints.current().0.next());
        if self.laggards.needs.is_empty() {
            self.laggards.ask_at = self.now;
        }
        self.laggards.needs.insert(member, decree.max(first));
    }

    /// Takes a laggard's answer, from whatever configuration.
    pub(super) fn note_laggard_answer(&mut self, from: &Origin, response: &StatusResponse) {
        let header = &response.header;
        if Numbered::of(response.query) != Some(Numbered::Inquiry(0)) || !self.is_peer(header.member, from) {
            return;
        }
        let works = [Role::Primary, Role::Secondary, Role::Preparing].map(|role| role as u32);
        if works.contains(&response.state) && header.configuration == self.configuration.number {
            self.laggards.needs.remove(&header.member);
        } else if let Some(needs) = self.laggards.needs.get_mut(&header.member) {
            *needs = header.decree.max(*needs);
        }
    }

    /// Asks the laggards how far they are. A legacy member would not say it by itself, and a secondary sees no acknowledgement.
    pub(super) fn watch_laggards(&mut self) {
        let is_full = std::mem::take(&mut self.laggards.lacks_space);
        if self.laggards.needs.is_empty() || self.stopped {
            return;
        }
        self.laggards
            .needs
            .retain(|member, _| self.role != Role::Inactive && self.peers.contains_key(member));
        if is_full {
            self.give_up_laggards(0);
            self.trim_logs();
        }
        if self.now >= self.laggards.ask_at {
            self.laggards.ask_at = self.now + self.settings.initialize_retry_interval;
            for member in self.laggards.needs.keys() {
                let message = Engine::question_for_newcomers(self.version);
                self.out.push(Effect::Send { to: Destination::Peer(*member), message, after: None });
            }
        }
    }

    /// Stops serving the log files that neither a restart nor a laggard needs [XFER-42].
    pub(super) fn trim_logs(&mut self) {
        // A member that copies faster than the set writes falls back by less than the size of the checkpoint.
        self.give_up_laggards(self.laggards.limit.max(self.checkpoints.current().1.saturating_mul(2)));
        let own = self.needed_by_restart();
        let needed = self.laggards.needs.values().copied().fold(own, Decree::min);
        if self.log.len_between(needed, own) > 0 {
            RareBranch::LogsKept.reached();
        }
        let serve_from = self.log.trim(needed);
        self.out.push(Effect::CleanUp { serve_from });
    }

    fn needed_by_restart(&self) -> Decree {
        self.checkpoints.current().0.min(self.executed).next()
    }

    /// Forgets the laggards that need more than `limit` bytes of old log files.
    fn give_up_laggards(&mut self, limit: u64) {
        let (log, own) = (&self.log, self.needed_by_restart());
        let lost = self.laggards.needs.extract_if(.., |_, needs| log.len_between(*needs, own) > limit);
        self.out.extend(lost.map(|(member, _)| Effect::Report(Report::CannotGain(member))));
    }
}
