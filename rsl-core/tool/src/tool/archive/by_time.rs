//! Turns the time of `--until` into a cut, by the timestamps of the log or by the times of receipt.

use std::ops::ControlFlow;
use std::time::Duration;

use rsl_core::types::{CommandPosition, Decree};
use rsl_core_node::replicated::{Dating, Time, TimePlace, TimeSearch};

use super::outline::{NO_LIMIT, Outline};
use super::plan::NoPlan;
use super::segment::Entry;

/// What a time was compared with. Each has a warning if requests may be on the wrong side of the cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    Timestamps(Option<String>),
    Receipt(Option<String>),
}

const WRONG_CLOCK: &str = "the archiver's clock was wrong for a while";
const WRITE_WAITED: &str = "a write with an earlier timestamp seems to have waited behind later commands";
const RECEIVED_LATE: &str =
    "the cut drops writes with an earlier timestamp, which the archiver received later";
const LATE: &str = "the cut is right unless a write with a key has waited for its commit, as in an outage. But \
                    the archiver received some kept commands without a timestamp after that time";

/// An archiver that receives nothing for this long has probably had all that was committed.
const PAUSE: Duration = Duration::from_secs(1);

/// Commands without a timestamp that the archiver has received at or after the wanted time. A write is
/// stamped when it is called, and may wait long for its commit. So an earlier timestamp among or after them
/// does not prove that they are earlier too.
#[derive(Default)]
struct LateCommands {
    /// The cut before the first of them.
    first: Option<CommandPosition>,
    /// When the last entry since then was received.
    last_received: Option<Time>,
    has_paused: bool,
    /// An earlier timestamp has come after a pause, so its write has probably waited beyond the wanted time.
    is_timestamp_stale: bool,
    /// The last batch with an earlier timestamp, if it too was received at or after the wanted time.
    last_earlier: Option<Decree>,
}

impl LateCommands {
    fn add(&mut self, entry: &Entry, dating: Dating, wanted: Time) {
        if entry.received < wanted {
            // Any later time of receipt before this one came from a wrong clock.
            *self = LateCommands::default();
            return;
        }
        if dating.has_unstamped {
            self.first.get_or_insert(CommandPosition { decree: entry.vote.decree(), index: 0 });
        }
        if dating.is_earlier {
            self.last_earlier = Some(entry.vote.decree());
        }
        if self.first.is_some() {
            let last = self.last_received.replace(entry.received);
            self.has_paused |= last.is_some_and(|last| entry.received.system() >= last.system() + PAUSE);
            self.is_timestamp_stale |= self.has_paused && dating.is_earlier;
        }
    }
}

impl Outline {
    pub(super) fn cut_at(&self, time: Time) -> Result<(CommandPosition, Rule), NoPlan> {
        let Some((search, late)) = self.search_timestamps(time).map_err(NoPlan::Unreadable)? else {
            return self.cut_by_receipt(time);
        };
        let cut = match search.place() {
            TimePlace::Before(decree) => CommandPosition { decree, index: 0 },
            TimePlace::AfterAll => self.cut_at_end(time, self.spans().last().map(|span| span.last))?,
            TimePlace::InState(decree) if self.bases.first().is_some_and(|oldest| oldest.decree < decree) => {
                return Err(self.refusal("the time is inside a gap", decree));
            }
            TimePlace::InState(_) => {
                return Err(self.refusal("the time is before the oldest sound base", Decree::ZERO));
            }
            TimePlace::SetBack(cuts) => {
                return Err(self.ambiguity("the clock of the set was set back across that time", cuts));
            }
            TimePlace::Unstamped(_) | TimePlace::MaybeInState(_) | TimePlace::NoTimestamps => {
                let (cut, rule) = self.cut_by_receipt(time)?;
                // A batch with a later timestamp cannot have arrived before the time.
                if let Some(latest) = search.latest_cut().filter(|latest| *latest < cut) {
                    return Err(
                        self.ambiguity("the archiver's clock was behind that of the set", [latest, cut])
                    );
                }
                if late.last_earlier >= Some(cut.decree) && rule == Rule::Receipt(None) {
                    let latest = search.latest_cut().unwrap_or(CommandPosition::after(self.end));
                    return Ok((cut, Rule::Receipt(self.lies_between(RECEIVED_LATE, [cut, latest]))));
                }
                return Ok((cut, rule));
            }
        };
        match late.first.filter(|first| *first < cut) {
            Some(first) if late.is_timestamp_stale => Err(self.ambiguity(WRITE_WAITED, [first, cut])),
            Some(first) => Ok((cut, Rule::Timestamps(self.lies_between(LATE, [first, cut])))),
            None => Ok((cut, Rule::Timestamps(None))),
        }
    }

    /// Reads all spans, because a reset of the time may be anywhere. `None` unless the service is a
    /// `Replicated`.
    fn search_timestamps(&self, time: Time) -> Result<Option<(TimeSearch, LateCommands)>, String> {
        let mut search = TimeSearch::new(time);
        let mut late = LateCommands::default();
        for span in self.spans() {
            let base = self.bases.iter().find(|base| base.decree == span.first).expect("it begins the span");
            let Some((_, clients, time_of_state)) = self.head_of(base)? else { return Ok(None) };
            // A service with a state on disk stamps all its commands.
            let is_dated = base.taken <= time.system() || self.held(base)?.is_copy;
            search.add_state(base.decree, &clients, time_of_state, is_dated);
            self.entries(span.first, span.last, |entry| {
                late.add(&entry, search.add_vote(&entry.vote), time);
                ControlFlow::Continue(())
            })?;
        }
        Ok(Some((search, late)))
    }

    /// The cut after all that the archiver had received before `time`.
    fn cut_by_receipt(&self, time: Time) -> Result<(CommandPosition, Rule), NoPlan> {
        // A base can be ahead of the log, but then the archiver is about to get the requests in it.
        let base = self.bases.iter().rfind(|base| base.taken <= time.system()).map(|base| base.decree);
        let mut last_before = None;
        let mut first_after = None;
        let mut has_base_later_request = false;
        let mut highest = Time::default();
        // The first request since the clock fell, unless the clock has passed `highest` again.
        let mut first_doubted = None;
        let read = self.entries(Decree::ZERO, NO_LIMIT, |entry| {
            let decree = entry.vote.decree();
            if entry.received < time {
                last_before = Some(decree);
                if entry.received >= highest {
                    highest = entry.received;
                    first_doubted = None;
                } else if !entry.vote.is_empty() {
                    first_doubted.get_or_insert(decree);
                }
            } else {
                first_after.get_or_insert(decree);
                has_base_later_request |= Some(decree) <= base && !entry.vote.is_empty();
            }
            ControlFlow::Continue(())
        });
        read.map_err(NoPlan::Unreadable)?;

        let Some(last) = last_before.max(base) else {
            return Err(self.refusal("the archiver had received nothing by that time", Decree::ZERO));
        };
        // The cut may well be right, because the times of receipt still split the entries in two.
        let rule = Rule::Receipt(first_doubted.and_then(|decree| {
            let cuts = [CommandPosition { decree, index: 0 }, CommandPosition::after(last)];
            self.lies_between("the archiver's clock had fallen when it received the last requests", cuts)
        }));
        let Some(first_after) = first_after else { return Ok((self.cut_at_end(time, Some(last))?, rule)) };
        let between = [CommandPosition { decree: first_after, index: 0 }, CommandPosition::after(last)];
        if last_before > Some(first_after) {
            return Err(self.ambiguity(WRONG_CLOCK, between));
        }
        let is_base_beyond_gap = first_after <= last && !self.has_entries(first_after, last);
        if has_base_later_request || is_base_beyond_gap {
            let why =
                format!("a base from before that time has later requests, perhaps because {WRONG_CLOCK}");
            return Err(self.ambiguity(&why, between));
        }
        if first_after.previous() > last {
            return Err(self.refusal("the time is inside a gap", last.next()));
        }
        Ok((CommandPosition::after(last), rule))
    }

    fn has_entries(&self, first: Decree, last: Decree) -> bool {
        self.runs.iter().any(|run| run.first <= first && last <= run.last)
    }

    /// The cut for a time that follows all that is known, which ends with the decree `last`.
    fn cut_at_end(&self, time: Time, last: Option<Decree>) -> Result<CommandPosition, NoPlan> {
        let last = last.unwrap_or_default();
        if last < self.end {
            Err(self.refusal("the time is inside a gap", last.next()))
        } else if self.caught_up().is_some_and(|caught_up| caught_up >= time.system()) {
            Ok(CommandPosition::after(last))
        } else {
            Err(self.refusal("the time is after the end of the archive", last.next()))
        }
    }

    /// A refusal of a time that may mean any cut between these two.
    fn ambiguity(&self, why: &str, cuts: [CommandPosition; 2]) -> NoPlan {
        self.lies_between(why, cuts).map_or_else(|| self.refusal(why, Decree::ZERO), NoPlan::Refused)
    }

    /// Names the nearest cuts around these two that work. `None` if no cut works.
    fn lies_between(&self, why: &str, [first, last]: [CommandPosition; 2]) -> Option<String> {
        let spans = self.spans();
        let (oldest, newest) = spans.first().zip(spans.last())?;
        let [first, last] = [first, last].map(|cut| cut.decree.previous());
        let before = spans.iter().rfind(|span| span.first <= first).map(|span| span.last.min(first));
        let after = spans.iter().find(|span| span.last >= last).map(|span| span.first.max(last));
        let [first, last] =
            [before.unwrap_or(oldest.first), after.unwrap_or(newest.last)].map(CommandPosition::after);
        Some(format!(
            "{why}, so the time lies between --until {first} and --until {last}. `rsl inspect ARCHIVE --commands` \
             lists the commands there"
        ))
    }
}
