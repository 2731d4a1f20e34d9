//! `rsl restore` of an archive: turns `--until` into a position, and picks the base and the entries for it.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use rsl_core::node::replicated::{TIMEKEEPING, Time, saved_by};
use rsl_core::storage::tools::{ChosenVotes, RestorePoint};
use rsl_core::storage::{CheckpointReader, Disk};
use rsl_core::types::{CommandPosition, Decree, SetId};
use rsl_core::wire::Vote;

use super::names::Base;
use super::outline::{Depth, Outline, reach};
use crate::common::text_input::Moment;

const NO_LIMIT: Decree = Decree(u64::MAX);

pub(crate) struct Plan {
    pub(crate) point: RestorePoint,
    /// The time of `--until` was compared with the times at which the archiver received the entries.
    pub(crate) is_by_receipt: bool,
    /// What is wrong with files that this restore does without, and which build its base needs.
    pub(crate) warnings: Vec<String>,
}

enum NoPlan {
    /// The archive does not have what is asked for.
    Refused(String),
    /// A file is damaged where its header did not show it.
    Unreadable(String),
}

/// Plans the restore of everything before `until`, from the base of the decree `base` if that is given.
pub(crate) fn plan(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    until: Option<Moment>,
    base: Option<Decree>,
) -> Result<Plan, String> {
    let attempt = |depth| {
        let outline = Arc::new(Outline::require(disk, dir, depth).map_err(NoPlan::Refused)?);
        let (cut, is_by_receipt) = match until {
            None => (outline.whole()?, false),
            Some(Moment::Position(position)) => (position, false),
            Some(Moment::Time(time)) => outline.cut_at(time)?,
        };
        let base = outline.path_of(&outline.base_for(cut, base)?);
        let source = Arc::<Outline>::clone(&outline);
        let point = RestorePoint::find_in(disk, &base, source, cut, TIMEKEEPING);
        let point = point.map_err(|why| NoPlan::Unreadable(why.to_string()))?;
        let mut warnings = outline.problems.clone();
        warnings.extend(outline.note_on_index());
        warnings.extend(note_on_newer_build(&**disk, &base));
        Ok(Plan { point, is_by_receipt, warnings })
    };
    // Only the reading of all files shows the last sound point, or another base that leads to the cut.
    let planned = match attempt(Depth::Headers) {
        Err(NoPlan::Unreadable(_)) => attempt(Depth::Everything),
        planned => planned,
    };
    planned.map_err(|(NoPlan::Refused(why) | NoPlan::Unreadable(why))| {
        let prefix = format!("{}: ", dir.display());
        format!("{prefix}{}", why.strip_prefix(&prefix).unwrap_or(&why))
    })
}

/// Warns of a base that the service's earlier build refuses. The archive does not show whether the operator
/// has gone back to that build [V7-63].
fn note_on_newer_build(disk: &dyn Disk, base: &Path) -> Option<String> {
    let version = saved_by(&mut CheckpointReader::open(disk, base).ok()?).ok()?;
    (version > 0).then(|| {
        format!(
            "the base was saved during an upgrade of the service, so the new members need a build of version \
             {version} or later. If you have gone back to the earlier build, remove the new directories, and \
             restore with an older --base, which `rsl inspect` lists"
        )
    })
}

impl Outline {
    /// A refusal that names the damaged files, and the cuts next to `decree` that work.
    fn refusal(&self, why: &str, decree: Decree) -> NoPlan {
        let spans = self.spans();
        let before = spans.iter().rfind(|span| span.first < decree).map(|span| span.last);
        let after = spans.iter().find(|span| span.first >= decree).map(|span| span.first);
        let advice = match [before, after].map(|decree| decree.map(CommandPosition::after)) {
            [Some(before), Some(after)] => {
                format!("The nearest cuts that work are --until {before} and --until {after}")
            }
            [Some(before), None] => format!("The last sound point is --until {before}"),
            [None, Some(after)] => format!("The earliest cut that works is --until {after}"),
            [None, None] => "It has no sound base, so nothing can be restored".to_owned(),
        };
        let problems =
            if self.problems.is_empty() { String::new() } else { format!(" ({})", self.problems.join("; ")) };
        NoPlan::Refused(format!("{why}{problems}. {advice}"))
    }

    /// The cut after the last entry. Entries are given up only if the operator names an earlier cut.
    fn whole(&self) -> Result<CommandPosition, NoPlan> {
        if self.spans().last().is_none_or(|span| span.last < self.end) {
            return Err(self.refusal("the archive cannot be restored to its end", self.end.next()));
        }
        Ok(CommandPosition::after(self.end))
    }

    /// The newest base from which the entries lead to `cut`.
    fn base_for(&self, cut: CommandPosition, wanted: Option<Decree>) -> Result<Base, NoPlan> {
        let last_needed = if cut.index == 0 { cut.decree.previous() } else { cut.decree };
        let leads_to_cut =
            |base: &&Base| base.decree < cut.decree && reach(&self.runs, base.decree) >= last_needed;
        let Some(newest) = self.bases.iter().rfind(leads_to_cut) else {
            let place = if self.bases.first().is_some_and(|oldest| cut.decree <= oldest.decree) {
                "before the oldest sound base"
            } else if last_needed > self.end {
                "after the end of the archive"
            } else {
                "inside a gap"
            };
            return Err(self.refusal(&format!("the cut {cut} is {place}"), cut.decree));
        };
        let Some(wanted) = wanted else { return Ok(*newest) };
        self.bases.iter().filter(leads_to_cut).find(|base| base.decree == wanted).copied().ok_or_else(|| {
            NoPlan::Refused(format!(
                "no sound base of decree {wanted} leads to the cut {cut}, but that of decree {} does. Every machine needs \
                 the same base",
                newest.decree
            ))
        })
    }

    /// Returns the cut for a time, and whether it follows from the times of receipt.
    fn cut_at(&self, time: Time) -> Result<(CommandPosition, bool), NoPlan> {
        match self.cut_by_timestamps(time)? {
            Some(cut) => Ok((cut, false)),
            None => Ok((self.cut_by_receipt(time)?, true)),
        }
    }

    /// The first batch whose timestamp is at or after `cut`. `None` if the log has no timestamps there.
    fn cut_by_timestamps(&self, cut: Time) -> Result<Option<CommandPosition>, NoPlan> {
        let mut start = None;
        for base in self.bases.iter().rev() {
            let Some((_, time)) = self.head_of(base).map_err(NoPlan::Unreadable)? else { return Ok(None) };
            if time < cut {
                start = Some((base.decree, time));
                break;
            }
        }
        let Some((base, mut time)) = start else {
            return Err(self.refusal("the time is before the oldest sound base", Decree::ZERO));
        };
        let last = reach(&self.runs, base);
        let mut found = None;
        let read = self.entries(base, last, |entry| {
            let later = time.after(&entry.vote);
            if later >= cut {
                found = Some(CommandPosition { decree: entry.vote.decree(), index: 0 });
                return ControlFlow::Break(());
            }
            time = later;
            ControlFlow::Continue(())
        });
        read.map_err(NoPlan::Unreadable)?;

        if found.is_some() || time == Time::default() {
            Ok(found)
        } else if last < self.end {
            Err(self.refusal("the time is inside a gap", last.next()))
        } else if self.caught_up().is_some_and(|caught_up| caught_up >= cut.system()) {
            Ok(Some(CommandPosition::after(last)))
        } else {
            Err(self.refusal("the time is after the end of the archive", last.next()))
        }
    }

    /// The cut after all that the archiver had received before `cut`.
    fn cut_by_receipt(&self, cut: Time) -> Result<CommandPosition, NoPlan> {
        let mut start = Decree::ZERO;
        for segment in &self.segments {
            if self.received(segment.first).map_err(NoPlan::Unreadable)? >= Some(cut) {
                break;
            }
            start = segment.first.previous();
        }
        let mut last_before = None;
        let mut first_after = None;
        let read = self.entries(start, NO_LIMIT, |entry| {
            if entry.received >= cut {
                first_after = Some(entry.vote.decree());
                return ControlFlow::Break(());
            }
            last_before = Some(entry.vote.decree());
            ControlFlow::Continue(())
        });
        read.map_err(NoPlan::Unreadable)?;

        let base = self.bases.iter().take_while(|base| base.taken <= cut.system()).last();
        let Some(last) = last_before.max(base.map(|base| base.decree)) else {
            return Err(self.refusal("the archiver had received nothing by that time", Decree::ZERO));
        };
        if first_after.map_or(self.end, Decree::previous) > last {
            return Err(self.refusal("the time is inside a gap", last.next()));
        }
        Ok(CommandPosition::after(last))
    }
}

impl ChosenVotes for Outline {
    fn path(&self) -> &Path {
        &self.dir
    }

    fn set(&self) -> SetId {
        self.set
    }

    fn read(&self, after: Decree, limit: Decree, each: &mut dyn FnMut(&Vote)) -> Result<(), String> {
        self.entries(after, limit.min(reach(&self.runs, after)), |entry| {
            each(&entry.vote);
            ControlFlow::Continue(())
        })
    }

    /// The request that skips a command may come after the cut, or lie in a gap. In the second case, the
    /// state of a later base has noted it.
    fn skips(&self, after: Decree, cut: CommandPosition) -> Result<Vec<CommandPosition>, String> {
        let mut skips = Vec::new();
        self.entries(after, NO_LIMIT, |entry| {
            skips.extend((TIMEKEEPING.skips)(&entry.vote));
            ControlFlow::Continue(())
        })?;
        for base in self.bases.iter().filter(|base| base.decree > after) {
            skips.extend(self.head_of(base)?.into_iter().flat_map(|(rules, _)| rules.skipped));
        }
        skips.retain(|skip| skip.decree > after && *skip < cut);
        skips.sort_unstable();
        skips.dedup();
        Ok(skips)
    }
}
