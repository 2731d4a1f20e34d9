//! `rsl restore` of an archive: settles the cut and the base, or refuses and names what works.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use rsl_core::types::{CommandPosition, Decree, SetId};
use rsl_core_node::replicated::TIMEKEEPING;
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::Disk;
use rsl_core_storage::tools::{BackupError, ChosenVotes, RestorePoint};

use super::names::Base;
use super::outline::{Depth, NO_LIMIT, Outline, reach};
use super::pick::Exactness;
use crate::common::text_input::Moment;

pub(crate) struct Plan {
    pub(crate) point: RestorePoint,
    /// What is wrong with files that this restore does without, and what speaks against its base.
    pub(crate) warnings: Vec<String>,
}

/// Why there is no restore, and the options that its text offers.
#[derive(Debug, Default)]
pub(crate) struct Refusal {
    pub(crate) text: String,
    /// The values of `--until` that work, in ascending order.
    pub(crate) cuts: Vec<CommandPosition>,
    /// The `--base` that those cuts need.
    pub(crate) base: Option<Decree>,
}

impl Refusal {
    pub(super) fn offering(text: String, cuts: impl IntoIterator<Item = CommandPosition>) -> Refusal {
        Refusal { text, cuts: Vec::from_iter(cuts), base: None }
    }
}

impl From<String> for Refusal {
    fn from(text: String) -> Refusal {
        Refusal { text, ..Refusal::default() }
    }
}

impl From<BackupError> for Refusal {
    fn from(error: BackupError) -> Refusal {
        let cut = if let BackupError::Logs { cut, .. } = error { cut } else { None };
        Refusal::offering(error.to_string(), cut)
    }
}

/// Plans the restore of everything before `until`, from the base of the decree `base` if that is given.
pub(crate) fn plan(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    until: Option<Moment>,
    base: Option<Decree>,
) -> Result<Plan, Refusal> {
    let attempt = |depth| {
        let mut outline = Outline::require(disk, dir, depth)?;
        if let Some(decree) = base {
            outline.admit(decree);
        }
        Arc::new(outline).plan(disk, until, base)
    };
    // Only the reading of all files shows which cuts work, or another base that leads to the cut.
    let planned = attempt(Depth::Headers).or_else(|_| attempt(Depth::Everything));
    planned.map_err(|refusal| {
        let prefix = format!("{}: ", dir.display());
        let text = format!("{prefix}{}", refusal.text.strip_prefix(&prefix).unwrap_or(&refusal.text));
        Refusal { text, ..refusal }
    })
}

impl Outline {
    fn plan(
        self: Arc<Outline>,
        disk: &Arc<dyn Disk>,
        until: Option<Moment>,
        base: Option<Decree>,
    ) -> Result<Plan, Refusal> {
        let (cut, exactness) = match until {
            None => (self.whole()?, Exactness::OfState),
            Some(Moment::Position(position)) => (position, Exactness::OfPosition),
            Some(Moment::Time(time)) => (self.cut_at(time)?, Exactness::OfState),
        };
        let pick = self.pick(cut, exactness, base)?;
        let source = Arc::<Outline>::clone(&self);
        let point = RestorePoint::find_in(disk, &self.path_of(&pick.base), source, pick.cut, TIMEKEEPING)?;
        let mut warnings = self.problems.clone();
        warnings.extend(self.note_on_index());
        warnings.extend(pick.warnings);
        Ok(Plan { point, warnings })
    }

    /// A refusal that names the damaged files, and the cuts next to `decree` that work.
    pub(super) fn refusal(&self, why: &str, decree: Decree) -> Refusal {
        let spans = self.spans();
        let before = spans.iter().rfind(|span| span.first < decree).map(|span| span.last);
        let after = spans.iter().find(|span| span.first >= decree).map(|span| span.first);
        let cuts = [before, after].map(|decree| decree.map(CommandPosition::after));
        let advice = match cuts {
            [Some(before), Some(after)] => {
                format!("The nearest cuts that work are --until {before} and --until {after}")
            }
            [Some(before), None] => format!("The last sound point is --until {before}"),
            [None, Some(after)] => format!("The earliest cut that works is --until {after}"),
            [None, None] if self.withdrawn.is_empty() => {
                "It has no sound base, so nothing can be restored".to_owned()
            }
            [None, None] => "It has no sound base".to_owned(),
        };
        let mut problems = self.problems.clone();
        problems.extend(self.withdrawn.last().map(|base| self.note_on_withdrawn(base)));
        let problems =
            if problems.is_empty() { String::new() } else { format!(" ({})", problems.join("; ")) };
        let text = format!("{why}{problems}. {advice}");
        match self.withdrawn.last().filter(|_| spans.is_empty()) {
            Some(base) => {
                let cuts = vec![CommandPosition::after(reach(&self.runs, base.decree))];
                Refusal { text, cuts, base: Some(base.decree) }
            }
            None => Refusal::offering(text, cuts.into_iter().flatten()),
        }
    }

    pub(super) fn note_on_withdrawn(&self, base: &Base) -> String {
        format!(
            "the base of decree {0} is withdrawn, because the state of its source was in doubt: only --base {0} \
             --until {1} takes it",
            base.decree,
            CommandPosition::after(reach(&self.runs, base.decree))
        )
    }

    /// The cut after the last entry. Entries are given up only if the operator names an earlier cut.
    fn whole(&self) -> Result<CommandPosition, Refusal> {
        if let Some(doubt) = self.note_on_index() {
            return Err(self.refusal(&doubt, self.end.next()));
        }
        if self.spans().last().is_none_or(|span| span.last < self.end) {
            return Err(self.refusal("the archive cannot be restored to its end", self.end.next()));
        }
        Ok(CommandPosition::after(self.end))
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
        for base in self.bases.iter().chain(&self.withdrawn).filter(|base| base.decree > after) {
            skips.extend(self.head_of(base)?.into_iter().flat_map(|(rules, ..)| rules.skipped));
        }
        skips.retain(|skip| skip.decree > after && *skip < cut);
        skips.sort_unstable();
        skips.dedup();
        Ok(skips)
    }
}
