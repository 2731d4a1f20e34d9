//! Turns the time of `--until` into a cut, or refuses it.
//!
//! Only timestamps choose the cut. The archiver's clock merely vouches for the commands before that cut which
//! have no timestamp, or one that is provably too early: what it had received before the time was committed
//! before the time.

use std::ops::ControlFlow;
use std::time::Duration;

use rsl_core::types::{CommandPosition, Decree};
use rsl_core_node::replicated::{Dating, Request, Time, TimePlace, TimeSearch};

use super::outline::{NO_LIMIT, Outline};
use super::plan::Refusal;
use super::segment::Entry;
use super::show::format_time_exactly;

/// Something that the cut of the timestamps would keep, although it may follow the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Doubt {
    decree: Decree,
    cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    /// A request without a timestamp was received at or after the time.
    ReceivedLate,
    /// Such a request was received earlier than an entry before it.
    ClockFell,
    /// A command whose timestamp is too early was not received in time.
    StampedEarly,
}

/// Dates what its timestamp does not, by the archiver's clock.
#[derive(Default)]
struct Receipts {
    /// What was received before this is earlier than the wanted time.
    limit: Time,
    highest: Time,
    /// The first such request that was received at or after `limit`.
    late: Option<Doubt>,
    /// The first such request since the clock fell, unless a later entry was received in time.
    fallen: Option<Doubt>,
    /// The first base that was written too late, unless a later entry was received in time.
    undated_base: Option<Decree>,
}

/// Whether a command is stamped over the tolerance before a time at which the set had not acknowledged it.
/// Its write has waited, or a slow clock has stamped it, as happens in a bare majority [V7-51].
fn is_stamped_early(entry: &Entry) -> bool {
    let Some(caught_up) = entry.caught_up else { return false };
    let requests = entry.vote.request_slices().flat_map(Request::parse);
    let mut stamps = requests.filter(|request| request.kind.has_command()).filter_map(|request| request.time);
    stamps.any(|stamp| Duration::from_micros(caught_up.0.saturating_sub(stamp.0)) > TimeSearch::TOLERANCE)
}

impl Receipts {
    fn is_in_time(&self, time: Time) -> bool {
        (self.highest..self.limit).contains(&time)
    }

    fn add_base(&mut self, decree: Decree, taken: Time) {
        // The name of a base has the next whole second.
        if !self.is_in_time(Time(taken.0.saturating_sub(1))) {
            self.undated_base.get_or_insert(decree);
        }
    }

    fn add_entry(&mut self, entry: &Entry, has_unstamped: bool) {
        let doubt = |cause| {
            let cause = has_unstamped.then_some(cause);
            let cause = cause.or_else(|| is_stamped_early(entry).then_some(Cause::StampedEarly));
            cause.map(|cause| Doubt { decree: entry.vote.decree(), cause })
        };
        if self.is_in_time(entry.received) {
            self.fallen = None;
            self.undated_base = None;
        } else if entry.received >= self.limit {
            self.late = self.late.or_else(|| doubt(Cause::ReceivedLate));
        } else {
            self.fallen = self.fallen.or_else(|| doubt(Cause::ClockFell));
        }
        self.highest = self.highest.max(entry.received);
    }

    fn first_doubt(&self) -> Option<Doubt> {
        self.late.into_iter().chain(self.fallen).min()
    }
}

/// What all spans say about a time.
struct Evidence {
    search: TimeSearch,
    receipts: Receipts,
    /// The last batch with a timestamp that the cut keeps.
    last_stamped: Option<Decree>,
    /// How many microseconds before its timestamp the first batch after the cut was received.
    lag: Option<u64>,
    /// The last request without a timestamp that the cut drops, although it was received before the time.
    dropped_early: Option<Decree>,
}

impl Evidence {
    fn add(&mut self, entry: &Entry, is_replicated: bool) {
        let Dating { has_unstamped, stamp, is_kept } = if is_replicated {
            self.search.add_vote(&entry.vote)
        } else {
            Dating { has_unstamped: !entry.vote.is_empty(), stamp: None, is_kept: true }
        };
        if is_kept {
            self.receipts.add_entry(entry, has_unstamped);
            self.last_stamped = stamp.map(|_| entry.vote.decree()).or(self.last_stamped);
            return;
        }
        self.lag = self.lag.or(stamp.map(|stamp| stamp.0.saturating_sub(entry.received.0)));
        if has_unstamped && self.search.is_clearly_earlier(entry.received) {
            self.dropped_early = Some(entry.vote.decree());
        }
    }
}

const fn before(decree: Decree) -> CommandPosition {
    CommandPosition { decree, index: 0 }
}

impl Outline {
    pub(super) fn cut_at(&self, time: Time) -> Result<CommandPosition, Refusal> {
        let mut evidence = self.gather(time, time)?;
        // No batch arrives before its timestamp, so the archiver's clock was behind by at least that much.
        if let Some(lag) = evidence.lag.filter(|lag| *lag > 0) {
            evidence = self.gather(time, Time(time.0.saturating_sub(lag)))?;
        }
        let doubt = evidence.receipts.first_doubt();
        let undated_base = evidence.receipts.undated_base;
        // Unless a timestamp suggests that the time follows such a base, nothing after that base matters.
        if let Some(base) = undated_base.filter(|base| evidence.last_stamped <= Some(*base))
            && doubt.is_none_or(|doubt| doubt.decree > base)
        {
            let why = format!("the time may be {}", self.place_before(base));
            return Err(self.refusal(&why, base));
        }

        let earliest = |cut| doubt.map_or(cut, |doubt| before(doubt.decree));
        let end = self.spans().last().map(|span| span.last).unwrap_or_default();
        let cut = match evidence.search.place() {
            TimePlace::Between(why, [first, last]) => {
                return Err(self.ambiguity(why, [earliest(first), last]));
            }
            TimePlace::InState(base) if doubt.is_none() => {
                return Err(self.refusal(&format!("the time is {}", self.place_before(base)), base));
            }
            TimePlace::Before(decree) | TimePlace::InState(decree) => before(decree),
            TimePlace::AfterAll if doubt.is_none() => self.cut_at_end(time, end)?,
            TimePlace::AfterAll => CommandPosition::after(end),
        };
        if let Some(last) = evidence.dropped_early {
            let why = "requests without a timestamp were received before that time and follow a later timestamp, \
                       because a clock was wrong";
            return Err(self.ambiguity(why, [earliest(cut), CommandPosition::after(last)]));
        }
        if let Some(Doubt { decree, cause }) = doubt {
            let why = match cause {
                Cause::ReceivedLate => {
                    "some requests carry no time, and the archiver got them after that time"
                }
                Cause::ClockFell => {
                    "some requests carry no time, and the archiver's clock had fallen at them"
                }
                Cause::StampedEarly => {
                    "some commands were acknowledged long after their timestamps, because they had to wait or the \
                     clocks differed"
                }
            };
            return Err(self.ambiguity(why, [before(decree), cut]));
        }
        if let Some(base) = undated_base {
            let text = format!(
                "the base of decree {base} was written after that time by the archiver's clock, so it may hold later \
                 commands that carry no time. If it holds none, the cut for that time is --until {cut}"
            );
            return Err(Refusal::offering(text, [cut]));
        }
        Ok(cut)
    }

    /// Reads all spans, because an earlier timestamp may be anywhere. `limit` is `time` by the archiver's
    /// clock.
    fn gather(&self, time: Time, limit: Time) -> Result<Evidence, String> {
        let mut evidence = Evidence {
            search: TimeSearch::new(time),
            receipts: Receipts { limit, ..Receipts::default() },
            last_stamped: None,
            lag: None,
            dropped_early: None,
        };
        for span in self.spans() {
            let base = self.bases.iter().find(|base| base.decree == span.first).expect("it begins the span");
            let time_of_state = self.head_of(base)?.map(|(_, _, time)| time);
            if let Some(time) = time_of_state {
                evidence.search.add_state(base.decree, time);
            }
            if evidence.search.place() == TimePlace::AfterAll {
                evidence.receipts.add_base(base.decree, Time::reaching(base.taken));
            }
            self.entries(span.first, span.last, |entry| {
                evidence.add(&entry, time_of_state.is_some());
                ControlFlow::Continue(())
            })?;
        }
        Ok(evidence)
    }

    /// What precedes a base that begins a span.
    fn place_before(&self, base: Decree) -> &'static str {
        let is_oldest = self.bases.first().is_none_or(|oldest| oldest.decree == base);
        if is_oldest { "before the oldest sound base" } else { "inside a gap" }
    }

    /// The cut for a time that follows all spans, which end with the decree `last`.
    fn cut_at_end(&self, time: Time, last: Decree) -> Result<CommandPosition, Refusal> {
        if last < self.end {
            Err(self.refusal("the time may be inside a gap", last.next()))
        } else if self.caught_up().is_some_and(|caught_up| caught_up >= time.system()) {
            Ok(CommandPosition::after(last))
        } else {
            Err(self.refusal("the time is after the end of the archive", last.next()))
        }
    }

    /// A refusal of a time that may mean any cut between these two. It names the nearest ones that work.
    fn ambiguity(&self, why: &str, cuts: [CommandPosition; 2]) -> Refusal {
        let spans = self.spans();
        let Some((oldest, newest)) = spans.first().zip(spans.last()) else {
            return self.refusal(why, Decree::ZERO);
        };
        let [first, last] = cuts.map(|cut| cut.decree.previous());
        let below = spans.iter().rfind(|span| span.first <= first).map(|span| span.last.min(first));
        let above = spans.iter().find(|span| span.last >= last).map(|span| span.first.max(last));
        let [first, last] =
            [below.unwrap_or(oldest.first), above.unwrap_or(newest.last)].map(CommandPosition::after);
        let receipts = self.receipts_around([first, last]).unwrap_or_else(|why| why);
        let text = format!(
            "{why}, so the time lies between --until {first} and --until {last}. The first may drop earlier \
             requests, and the second may keep later ones. {receipts}. `rsl inspect ARCHIVE --commands` \
             lists the commands of a `Replicated` there"
        );
        Refusal::offering(text, [first, last])
    }

    /// Says when the requests on both sides of each cut were received.
    fn receipts_around(&self, cuts: [CommandPosition; 2]) -> Result<String, String> {
        let mut sides = [[None; 2]; 2];
        self.entries(Decree::ZERO, NO_LIMIT, |entry| {
            for (cut, [kept, dropped]) in cuts.iter().zip(&mut sides).filter(|_| !entry.vote.is_empty()) {
                if entry.vote.decree() < cut.decree {
                    *kept = Some(entry.received);
                } else {
                    dropped.get_or_insert(entry.received);
                }
            }
            if sides[1][1].is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        let [first, last] = [0, 1].map(|place| {
            let [kept, dropped] =
                sides[place].map(|time| time.map(|time| format_time_exactly(time.system())));
            let kept =
                kept.map_or("only the base".to_owned(), |time| format!("a request received at {time}"));
            let dropped = dropped.map_or("nothing".to_owned(), |time| format!("one received at {time}"));
            format!("{} follows {kept}, and precedes {dropped}", cuts[place])
        });
        Ok(format!(
            "By the archiver's clock, {first}; {last}. After a pause of the archiver, a request is much older than \
             its receipt"
        ))
    }
}
