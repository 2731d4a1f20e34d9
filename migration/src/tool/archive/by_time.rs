//! Turns the time of `--until` into a cut, by the timestamps of the log or by the times of receipt.

use std::ops::ControlFlow;

use rsl_core::node::replicated::{Time, TimePlace, TimeSearch};
use rsl_core::types::{CommandPosition, Decree};

use super::outline::{NO_LIMIT, Outline};
use super::plan::NoPlan;

/// What a time was compared with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    Timestamps,
    /// With a warning if the last requests before the cut may have come after the time.
    Receipt(Option<String>),
}

const WRONG_CLOCK: &str = "the archiver's clock was wrong for a while";

impl Outline {
    pub(super) fn cut_at(&self, time: Time) -> Result<(CommandPosition, Rule), NoPlan> {
        let Some(search) = self.search_timestamps(time).map_err(NoPlan::Unreadable)? else {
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
                return Ok((cut, rule));
            }
        };
        Ok((cut, Rule::Timestamps))
    }

    /// Reads all spans, because a reset of the time may be anywhere. `None` unless the service is a
    /// `Replicated`.
    fn search_timestamps(&self, time: Time) -> Result<Option<TimeSearch>, String> {
        let mut search = TimeSearch::new(time);
        for span in self.spans() {
            let base = self.bases.iter().find(|base| base.decree == span.first).expect("it begins the span");
            let Some((_, clients, time_of_state)) = self.head_of(base)? else { return Ok(None) };
            // A service with a state on disk stamps all its commands.
            let is_dated = base.taken <= time.system() || self.held(base)?.is_copy;
            search.add_state(base.decree, &clients, time_of_state, is_dated);
            self.entries(span.first, span.last, |entry| {
                search.add_vote(&entry.vote);
                ControlFlow::Continue(())
            })?;
        }
        Ok(Some(search))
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
