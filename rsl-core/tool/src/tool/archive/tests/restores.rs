//! What every restore must give, whatever has happened to the files.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use rsl_core::types::{CommandPosition, DirectoryId};
use rsl_core_node::replicated::Time;
use rsl_core_storage::tools::{NewMember, read_chosen};

use super::super::outline::{Depth, NO_LIMIT, Outline};
use super::super::plan::{Plan, Refusal, plan};
use super::super::show::Purpose;
use super::schedules::Dice;
use super::*;
use crate::common::text_input::Moment;

pub(super) struct Batch {
    pub(super) vote: Vote,
    /// By a right clock.
    pub(super) committed: Time,
    /// The timestamp of its request.
    pub(super) stamp: Option<Time>,
    pub(super) has_command: bool,
    /// It records that an operator has chosen the state after this decree.
    pub(super) choice: Option<Decree>,
}

/// What has really happened.
pub(super) struct Truth {
    pub(super) batches: Vec<Batch>,
    pub(super) has_right_clocks: bool,
    /// The decrees at which the archive has only a withdrawn base.
    pub(super) withdrawn: Vec<Decree>,
    /// For a decree and the time of its receipt, when that run of the archiver was last caught up without it.
    pub(super) lacked: BTreeMap<(Decree, Time), Time>,
}

/// How far a restore without a cut gets, or the one that its refusal offers.
#[derive(Debug)]
pub(super) struct Restorable {
    pub(super) last: Decree,
    pub(super) is_whole: bool,
    _said: String,
}

/// How often the schedules have reached each situation.
#[derive(Debug, Default)]
pub(super) struct Reached(BTreeMap<&'static str, u64>);

const REFUSALS: [&str; 14] = [
    "inside a gap",
    "after the end",
    "to its end",
    "clock was wrong",
    "clock had fallen",
    "got them after that time",
    "long after their timestamps",
    "was written after that time",
    "a write has waited",
    "was set back",
    "index.json is missing",
    "it is missing",
    "it is cut",
    "is withdrawn",
];

impl Reached {
    pub(super) fn note(&mut self, what: &'static str) {
        *self.0.entry(what).or_default() += 1;
    }

    pub(super) fn assert_all(&self) {
        let others = [
            "a promise",
            "a time",
            "a time with unstamped commands",
            "a time with early timestamps",
            "across a choice",
            "an older base",
            "a new log",
        ];
        for what in REFUSALS.into_iter().chain(others) {
            assert!(self.0.contains_key(what), "no schedule reaches {what:?}");
        }
    }
}

fn try_plan(disk: &MemDisk, until: Option<Moment>, base: Option<Decree>) -> Result<Plan, Refusal> {
    plan(&shared(disk), Path::new(DIR), until, base)
}

impl Truth {
    pub(super) fn batch(&self, decree: Decree) -> &Batch {
        &self.batches[usize::try_from(decree.0 - 1).unwrap()]
    }

    /// A restore without a cut must have the requests up to `floor`.
    pub(super) fn check_restores(
        &self,
        disk: &MemDisk,
        floor: Decree,
        dice: &mut Dice,
        reached: &mut Reached,
    ) -> Restorable {
        let outline = Outline::read(&shared(disk), Path::new(DIR), Depth::Everything).ok().flatten();
        let restorable = match try_plan(disk, None, None) {
            Ok(plan) => {
                let last = self.with_empty_votes(plan.point.cut().decree.previous());
                assert!(last >= floor, "a restore of all ends with {last}, and not with {floor}");
                self.check_plan(disk, &plan, dice, reached);
                if outline.as_ref().unwrap().bases.last().unwrap().decree > plan.point.backup_decree() {
                    reached.note("an older base");
                }
                Restorable { last, is_whole: true, _said: plan.warnings.join("; ") }
            }
            Err(why) => {
                let problems = outline.as_ref().map(|outline| outline.all_problems(Purpose::Verify));
                assert!(problems != Some(Vec::new()), "verify passes, but {why:?}");
                let last = Truth::check_offers(disk, &why, outline.as_ref(), reached);
                Restorable { last, is_whole: false, _said: why.text }
            }
        };
        let Some(outline) = outline.filter(|_| dice.one_in(2)) else { return restorable };

        let around = dice.pick(&Vec::from_iter(&self.batches)).unwrap();
        let near = dice.pick(&[around.committed, around.stamp.unwrap_or(around.committed)]).unwrap();
        let time = Time(near.0 + dice.pick(&[0, 1, 3000, 700_000, 5_000_000, 200_000_000]).unwrap());
        let position = CommandPosition { decree: around.vote.decree(), index: 0 };
        for until in [Moment::Time(time), Moment::Position(position)] {
            match try_plan(disk, Some(until), None) {
                Ok(plan) if until == Moment::Time(time) => self.check_time(&outline, &plan, time, reached),
                Ok(plan) => {
                    assert_eq!(plan.point.cut(), position);
                    self.check_plan(disk, &plan, dice, reached);
                }
                Err(why) => drop(Truth::check_offers(disk, &why, Some(&outline), reached)),
            }
        }
        restorable
    }

    fn with_empty_votes(&self, last: Decree) -> Decree {
        let later = self.batches.iter().skip(usize::try_from(last.0).unwrap());
        Decree(last.0 + later.take_while(|batch| batch.vote.is_empty()).count() as u64)
    }

    /// Each command that a refusal names must work. Returns the last decree that one restores without
    /// `--base`.
    fn check_offers(
        disk: &MemDisk,
        refusal: &Refusal,
        outline: Option<&Outline>,
        reached: &mut Reached,
    ) -> Decree {
        let why = &refusal.text;
        REFUSALS.into_iter().filter(|what| why.contains(what)).for_each(|what| reached.note(what));
        let words: Vec<&str> = why.split(' ').map(|word| word.trim_end_matches('.')).collect();
        let mut offers = Vec::new();
        for place in (0..words.len()).filter(|place| words[*place] == "--until") {
            let base = (words[place - 2] == "--base").then(|| Decree(words[place - 1].parse().unwrap()));
            let cut: CommandPosition = words[place + 1].parse().unwrap();
            if let Err(again) = try_plan(disk, Some(Moment::Position(cut)), base) {
                panic!("{why}\nbut then {again:?}");
            }
            offers.push((base, cut));
        }
        let has_base = outline.is_some_and(|outline| outline.bases.len() + outline.withdrawn.len() > 0);
        assert!(!has_base || !refusal.cuts.is_empty(), "no command is named: {why}");
        assert!(refusal.cuts.iter().all(|cut| offers.contains(&(refusal.base, *cut))), "{refusal:?}");
        let plain = offers.into_iter().filter(|(base, _)| base.is_none());
        plain.map(|(_, cut)| cut.decree.previous()).max().unwrap_or_default()
    }

    fn check_plan(&self, disk: &MemDisk, plan: &Plan, dice: &mut Dice, reached: &mut Reached) {
        let base = plan.point.backup_decree();
        let last = plan.point.cut().decree.previous();
        assert!(!self.withdrawn.contains(&base), "the base of decree {base} is withdrawn");
        let batches = (base.0 + 1..=last.0).map(|decree| self.batch(Decree(decree)));
        if batches.clone().any(|batch| batch.choice > Some(base)) {
            reached.note("across a choice");
            assert!(plan.warnings.concat().contains("choose-state"), "{:?}", plan.warnings);
        }
        if !dice.one_in(8) {
            return;
        }

        reached.note("a new log");
        let members = members();
        let directory = DirectoryId::from_bytes([1; 16]).unwrap();
        let member = NewMember { id: members.nodes[0].id, members: &members, token: "", directory, now: 0 };
        let new = Path::new(DIR).join(format!("new-{}", disk.changes()));
        plan.point.make(&new, member).unwrap();
        let mut restored = Vec::new();
        read_chosen(&shared(disk), &new, base, NO_LIMIT, &mut |vote| restored.extend(vote.requests()));
        assert_eq!(restored, Vec::from_iter(batches.flat_map(|batch| batch.vote.requests())));
    }

    fn check_time(&self, outline: &Outline, plan: &Plan, time: Time, reached: &mut Reached) {
        reached.note("a time");
        let cut = plan.point.cut().decree;
        let spans = outline.spans();
        let is_in_span = |decree| spans.iter().any(|span| span.first < decree && decree <= span.last);
        let mut highest = Time::default();
        let mut undated = None;
        // Whatever the clocks were, the cut must agree with all times that the archive has.
        let read = outline.entries(Decree::ZERO, NO_LIMIT, |entry| {
            let decree = entry.vote.decree();
            let batch = self.batch(decree);
            if !is_in_span(decree) {
                return ControlFlow::Continue(());
            }
            if self.has_right_clocks && batch.has_command {
                assert!(
                    entry.caught_up < Some(batch.committed),
                    "decree {decree} is older than {entry:?} says"
                );
            }
            let lacked = self.lacked.get(&(decree, entry.received));
            let is_early =
                batch.stamp.zip(lacked).is_some_and(|(stamp, lacked)| stamp.0 + 2_000_000 < lacked.0);
            if decree < cut && batch.has_command && is_early {
                reached.note("a time with early timestamps");
                assert!(
                    entry.received < time,
                    "the cut {cut} for {time:?} trusts the timestamp of {entry:?}"
                );
                undated = Some(decree);
            }
            let known = batch.stamp.unwrap_or(entry.received);
            if batch.has_command && decree < cut {
                assert!(known < time, "the cut {cut} for {time:?} keeps decree {decree} of {known:?}");
            } else if batch.has_command {
                assert!(
                    known.0 + 2_000_000 >= time.0,
                    "the cut {cut} for {time:?} drops decree {decree} of {known:?}"
                );
            }
            if decree < cut && batch.has_command && batch.stamp.is_none() {
                reached.note("a time with unstamped commands");
                undated = Some(decree);
            }
            undated.take_if(|_| decree < cut && highest <= entry.received && entry.received < time);
            highest = highest.max(entry.received);
            ControlFlow::Continue(())
        });
        read.unwrap();
        assert_eq!(undated, None, "the cut {cut} for {time:?} relies on a clock that had fallen");

        for batch in self.batches.iter().filter(|batch| self.has_right_clocks && batch.has_command) {
            let decree = batch.vote.decree();
            if batch.stamp.unwrap_or(batch.committed) >= time {
                assert!(decree >= cut, "the cut {cut} for {time:?} keeps the later decree {decree}");
            } else if batch.committed < time {
                assert!(decree < cut, "the cut {cut} for {time:?} lacks the earlier decree {decree}");
            }
        }
    }
}
