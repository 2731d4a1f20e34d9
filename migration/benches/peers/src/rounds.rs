//! Decides what the summary measures next, and keeps the results.
//!
//! A *pass* gives one round to each row that needs one, so the rounds of a row are spread over the whole run.
//! Rows that share a measurement share their round too. The first rounds measure everybody. Later ones
//! measure only the two sides of each ratio that may be shown and is still uncertain.

use std::time::Instant;

use crate::ratio::Ratio;
use crate::report::range;
use crate::setting::Started;
use crate::summary::{Cell, Figure, Shown};
use crate::{Args, fail};

/// A peer within this factor of the best other may still overtake it, and then needs as many rounds.
const CLOSE: f64 = 1.1;
/// A peer that is slower than the best other by this factor in each of its rounds cannot be the best.
const FAR_BEHIND: f64 = 1.5;
/// By this factor, one round is enough.
const OUT_OF_SIGHT: f64 = 5.0;
/// The comparison of two builds asks whether this one has less than this share of the other one's speed.
const WORSE: f64 = 0.9;
/// Small rounds start their nodes together, up to this many measurements.
const STARTED_TOGETHER: usize = 8;

/// The rounds so far. Each has values by [`Shown`] for the cells that took turns in it. Those of a failed
/// measurement are NaN.
#[derive(Default)]
pub struct Values(Vec<Vec<(Cell, [f64; 4])>>);

impl Values {
    /// The values of `cells` in each round that has measured all of them.
    fn of<const N: usize>(&self, cells: [Cell; N], shown: Shown) -> impl Iterator<Item = [f64; N]> {
        self.0.iter().filter_map(move |round| {
            let value =
                |cell| round.iter().find(|(known, _)| *known == cell).map(|(_, all)| all[shown as usize]);
            cells.map(value).into_iter().collect::<Option<Vec<_>>>()?.try_into().ok()
        })
    }

    /// The lowest, median and highest value of a cell.
    pub fn range(&self, cell: Cell, shown: Shown) -> [f64; 3] {
        range(self.of([cell], shown).map(|[value]| value))
    }

    /// The same for everybody in a row.
    pub fn ranges(&self, figure: &Figure) -> Vec<(&'static str, [f64; 3])> {
        figure.cells.iter().map(|&(who, cell)| (who, self.range(cell, figure.shown))).collect()
    }

    /// One cell over another within each round, so that a slow minute of the machine cancels out.
    pub fn ratio(&self, cells: [Cell; 2], shown: Shown) -> Ratio {
        Ratio::of(self.of(cells, shown).map(|[above, below]| above / below))
    }

    /// How many rounds have measured both this cell and rsl.
    pub fn rounds(&self, figure: &Figure, cell: Cell) -> usize {
        self.of([figure.ours(), cell], figure.shown).count()
    }

    /// How many times as fast as `cell` rsl is. Infinite if they have no round together that has succeeded.
    fn lead(&self, figure: &Figure, cell: Cell) -> f64 {
        let lead = self.ratio(faster_over_slower(figure, [figure.ours(), cell]), figure.shown).mean();
        if lead.is_nan() { f64::INFINITY } else { lead }
    }

    /// All but rsl. The best comes first, and one that has failed last. They have different numbers of
    /// rounds, so their ratios to rsl decide.
    pub fn ranked(&self, figure: &Figure) -> Vec<(&'static str, Cell)> {
        let mut others = figure.cells[1..].to_vec();
        others.sort_by(|one, other| self.lead(figure, one.1).total_cmp(&self.lead(figure, other.1)));
        others
    }

    /// Whether the rounds so far show that `cell` will not overtake `best`.
    fn is_beaten(&self, figure: &Figure, cell: Cell, best: Cell) -> bool {
        let rounds = self.of(faster_over_slower(figure, [best, cell]), figure.shown);
        let leads = Vec::from_iter(rounds.map(|[above, below]| above / below));
        let needed = if leads.len() == 1 { OUT_OF_SIGHT } else { FAR_BEHIND };
        !leads.is_empty() && leads.iter().all(|lead| *lead >= needed)
    }

    /// Whether the interval of the ratio to the other build lies on one side of [`WORSE`].
    fn is_decided(&self, figure: &Figure, beside: Cell) -> bool {
        let [low, high] =
            self.ratio(faster_over_slower(figure, [figure.ours(), beside]), figure.shown).interval();
        low > WORSE || high < WORSE
    }

    /// The cells that the next round of a row measures, beginning with rsl. None if the row is complete.
    /// `may_add` allows rounds beyond the first `--rounds`.
    fn wanted(&self, figure: &Figure, args: &Args, may_add: bool) -> Vec<Cell> {
        let is_new = |cell: &Cell| self.rounds(figure, *cell) < args.rounds as usize;
        // The spread of a pause comes from random timers, and is itself the result.
        if figure.is_pause() {
            let all = [figure.ours()].into_iter().chain(figure.beside).chain(figure.others());
            return all.filter(is_new).collect();
        }
        // A cell that has always failed would only fail again.
        let is_open = |cell: &Cell| {
            let ratio = self.ratio([figure.ours(), *cell], figure.shown);
            may_add
                && self.rounds(figure, *cell) < args.most_rounds as usize
                && !ratio.mean().is_nan()
                && !ratio.is_within(f64::from(args.within) / 100.0)
        };
        let best = self.ranked(figure).first().map(|&(_, cell)| cell);
        let needs_round = |cell: &Cell| {
            let is_close =
                best.is_some_and(|best| self.lead(figure, *cell) <= CLOSE * self.lead(figure, best));
            if is_close || Some(*cell) == figure.libraft() {
                is_new(cell) || is_open(cell)
            } else {
                is_new(cell) && !best.is_some_and(|best| self.is_beaten(figure, *cell, best))
            }
        };
        let beside =
            figure.beside.filter(|cell| is_new(cell) || is_open(cell) && !self.is_decided(figure, *cell));
        let mut cells = vec![figure.ours()];
        cells.extend(beside);
        cells.extend(figure.others().filter(needs_round));
        cells.extend(figure.ideal.filter(is_new));
        if cells.len() == 1 && !is_new(&figure.ours()) {
            cells.clear();
        }
        cells
    }

    /// The rounds of the next pass.
    fn next_pass(&self, figures: &[Figure], args: &Args, may_add: bool) -> Vec<Vec<Cell>> {
        let mut rounds: Vec<Vec<Cell>> = Vec::new();
        for wanted in figures.iter().map(|figure| self.wanted(figure, args, may_add)) {
            let shares = |round: &mut Vec<Cell>| round.iter().any(|cell| wanted.contains(cell));
            let mut round = Vec::from_iter(rounds.extract_if(.., shares).flatten());
            let new = Vec::from_iter(wanted.into_iter().filter(|cell| !round.contains(cell)));
            // The shared peers stay in the middle, so that each row has its two sides close in time.
            let place = if round.len() % 2 == 0 { 0 } else { round.len() };
            round.splice(place..place, new);
            round.sort_by_key(|cell| cell.is_long());
            if !round.is_empty() {
                rounds.push(round);
            }
        }
        rounds
    }

    /// Measures these rounds. The first election of a set takes longer than a short measurement, so all sets
    /// start at once. Each then idles until its turn.
    fn measure(&mut self, rounds: &[Vec<Cell>], args: &Args) {
        let mut started = Vec::from_iter(rounds.iter().flatten().map(|cell| cell.start(args)));
        started.iter_mut().flatten().for_each(Started::wait_until_ready);
        // Deleting their files keeps the disk busy, so that waits until all have been measured.
        let mut started = started.iter_mut();
        for cells in rounds {
            let measure = |&cell: &Cell| {
                let measured = cell.measure(started.next().and_then(Option::as_mut), args);
                let measured = measured.inspect_err(|error| fail(format_args!("{cell:?}: {error}")));
                (cell, measured.unwrap_or([f64::NAN; 4]))
            };
            self.0.push(cells.iter().map(measure).collect());
        }
    }
}

/// Orders two cells so that their ratio is above 1 if the first one is faster.
fn faster_over_slower(figure: &Figure, [first, second]: [Cell; 2]) -> [Cell; 2] {
    if figure.shown == Shown::Amount && !figure.is_pause() { [first, second] } else { [second, first] }
}

/// Measures until each row is complete, or the time is over.
pub fn measure(figures: &[Figure], args: &Args) -> Values {
    let begun = Instant::now();
    let has_time = || args.minutes.is_none_or(|minutes| begun.elapsed().as_secs_f64() < 60.0 * minutes);
    let mut values = Values::default();
    for pass in 1.. {
        let is_extra = pass > args.rounds;
        let mut rounds = values.next_pass(figures, args, is_extra);
        if rounds.is_empty() || is_extra && !has_time() {
            break;
        }
        // A measurement may leave work to the disk, so nobody always follows the same neighbour.
        if pass % 2 == 0 {
            rounds.iter_mut().for_each(|cells| cells.reverse());
        }
        let count: usize = rounds.iter().map(Vec::len).sum();
        eprintln!("after {:.0} s: pass {pass}, with {count} measurements", begun.elapsed().as_secs_f64());
        while !rounds.is_empty() && (!is_extra || has_time()) {
            let mut cells = 0;
            let fitting = rounds.iter().take_while(|round| {
                cells += round.len();
                cells <= STARTED_TOGETHER
            });
            let together = fitting.count().max(1);
            values.measure(&rounds[..together], args);
            rounds.drain(..together);
        }
    }
    values
}
