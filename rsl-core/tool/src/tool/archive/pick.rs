//! Picks the base of a restore: the newest one that leads to the cut, unless the set stands by an older one.

use std::cmp::Reverse;

use rsl_core::types::{CommandPosition, Decree};

use super::names::Base;
use super::outline::{Outline, reach};
use super::plan::Refusal;
use super::standing::{Choice, Decisions, Held, Standing};

/// What the operator has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exactness {
    OfPosition,
    /// Empty votes at the end may be left out.
    OfState,
}

pub(super) struct Pick {
    pub(super) base: Base,
    pub(super) cut: CommandPosition,
    /// What speaks against the base.
    pub(super) warnings: Vec<String>,
}

/// What a stretch of the log has decided.
struct Verdicts {
    version: u32,
    /// The first record of each choice before the cut, and each record that has changed the chosen digest.
    choices: Vec<Choice>,
    chosen: Vec<Choice>,
}

impl Outline {
    /// `wanted` is the decree of `--base`.
    pub(super) fn pick(
        &self,
        cut: CommandPosition,
        exactness: Exactness,
        wanted: Option<Decree>,
    ) -> Result<Pick, Refusal> {
        let Some(newest) = self.bases.iter().rfind(|base| self.leads(base, cut)) else {
            return Err(self.refusal(&format!("the cut {cut} is {}", self.place_of(cut)), cut.decree));
        };
        let shorter = self.before_idle_votes(cut).filter(|_| exactness == Exactness::OfState);
        let cut_for =
            |base: &Base| [Some(cut), shorter].into_iter().flatten().find(|cut| self.leads(base, *cut));
        let is_wanted = |base: &&Base| wanted.is_none_or(|wanted| base.decree == wanted);
        let candidates: Vec<&Base> =
            self.bases.iter().filter(is_wanted).filter(|base| cut_for(base).is_some()).collect();
        let Some(last) = candidates.last() else {
            return Err(self.refusal_of_base(wanted.unwrap_or_default(), cut, newest));
        };

        // Usually nothing speaks against the newest base, and the log before it need not be read.
        let mut best = self.held(last)?;
        let mut verdicts = self.verdicts(last.decree, cut)?;
        if !best.is_first(verdicts.version) || !verdicts.chosen.is_empty() {
            verdicts = self.verdicts(Decree::ZERO, cut)?;
            // A replay across a choice is known to go wrong, and a base that ranks second only may.
            let rank = |held: &Held| {
                let lacking = verdicts.chosen.iter().filter(|choice| held.lacks(**choice).is_some()).count();
                (Reverse(lacking), held.is_first(verdicts.version), held.base)
            };
            for base in candidates {
                let held = self.held(base)?;
                if rank(&held) > rank(&best) {
                    best = held;
                }
            }
        }
        let cut = cut_for(&best.base).expect("every candidate has a cut");
        Ok(Pick { base: best.base, cut, warnings: verdicts.warnings(&best) })
    }

    fn leads(&self, base: &Base, cut: CommandPosition) -> bool {
        base.decree < cut.decree && reach(&self.runs, base.decree) >= last_needed(cut)
    }

    fn place_of(&self, cut: CommandPosition) -> &'static str {
        if self.bases.first().is_some_and(|oldest| cut.decree <= oldest.decree) {
            "before the oldest sound base"
        } else if last_needed(cut) > self.end {
            "after the end of the archive"
        } else {
            "inside a gap"
        }
    }

    /// The end of the log, if only empty votes lie between it and `cut`. The base of an idle set may include
    /// such a vote, which the log gets only with the next one.
    fn before_idle_votes(&self, cut: CommandPosition) -> Option<CommandPosition> {
        let [after, last] = self.index.as_ref()?.notes.as_ref()?.idle?.map(Decree);
        let end = self.runs.last()?.last;
        (after <= end && end < last_needed(cut) && last_needed(cut) <= last)
            .then(|| CommandPosition::after(end))
    }

    fn refusal_of_base(&self, wanted: Decree, cut: CommandPosition, newest: &Base) -> Refusal {
        let text = format!(
            "no sound base of decree {wanted} leads to the cut {cut}, but --base {} does. Every machine needs the \
             same base",
            newest.decree
        );
        if self.bases.iter().all(|base| base.decree != wanted) {
            return Refusal { text, cuts: vec![cut], base: Some(newest.decree) };
        }
        let nearest =
            CommandPosition::after(if cut.decree <= wanted { wanted } else { reach(&self.runs, wanted) });
        let text = format!("{text}. The nearest cut from the base of decree {wanted} is --until {nearest}");
        Refusal { text, cuts: vec![nearest], base: Some(wanted) }
    }

    /// Reads the log after the decree `after`, also beyond the cut, where the version may rise.
    fn verdicts(&self, after: Decree, cut: CommandPosition) -> Result<Verdicts, String> {
        let mut choices = Vec::new();
        let mut chosen = Vec::new();
        let decisions = self.decide(Decisions::after(after), |decisions| {
            for (list, choice) in [(&mut choices, decisions.choice), (&mut chosen, decisions.newest_chosen)] {
                list.extend(
                    choice.filter(|new| new.recorded == decisions.through && new.recorded < cut.decree.0),
                );
            }
        })?;
        // The archiver has seen the records that retention has deleted since.
        let noted = self.index.as_ref().and_then(|index| index.notes.as_ref()).map(|notes| notes.decisions);
        if let Some(noted @ Decisions { choice: Some(first), newest_chosen: Some(newest), .. }) = noted {
            for (list, known) in [(&mut choices, first), (&mut chosen, newest)] {
                list.retain(|choice: &Choice| {
                    choice.recorded <= known.recorded || choice.recorded > noted.through
                });
            }
        }
        let newest = self.bases.last().map(|base| self.held(base)).transpose()?;
        let version = decisions.version_with(newest.as_slice()).max(noted.map_or(0, |noted| noted.version));
        Ok(Verdicts { version, choices, chosen })
    }
}

const fn last_needed(cut: CommandPosition) -> Decree {
    if cut.index == 0 { cut.decree.previous() } else { cut.decree }
}

impl Verdicts {
    fn warnings(&self, held: &Held) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(choice) = self.choices.iter().find(|choice| held.lacks(**choice).is_some()) {
            warnings.push(format!(
                "`rsl choose-state` has chosen a state at decree {}, after this base, so the new set may get another \
                 state than the old one had, and refuse to serve. A base or a backup from after the choice has \
                 the chosen state",
                choice.decree
            ));
        }
        // The archive does not show whether the operator has gone back to the earlier build [V7-63].
        if let Some(version) = held.newer_build.filter(|build| *build > self.version) {
            warnings.push(format!(
                "the base was saved during an upgrade of the service, so the new members need a build of version \
                 {version} or later. If you have gone back to the earlier build, remove the new directories, and \
                 restore with an older --base, which `rsl inspect` lists"
            ));
        }
        match held.standing {
            Standing::Confirmed => {}
            Standing::Awaits(_) | Standing::Unconfirmed => warnings.push(
                "the base is the copy of one member's state, and no digest is known to have confirmed it"
                    .to_owned(),
            ),
            Standing::Withdrawn => {
                warnings
                    .push("the base is withdrawn, because the state of its source was in doubt".to_owned());
            }
        }
        warnings
    }
}
