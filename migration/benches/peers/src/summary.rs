//! The first tables of docs/PERFORMANCE.md, from one run. The libraries of a row take turns, and the
//! row is printed when its ratio is known.

use std::error::Error;
use std::time::Duration;

use crate::http::{self, Server};
use crate::pauses::{self, Event, Failure};
use crate::ratio::Ratio;
use crate::report::range;
use crate::setting::Setting;
use crate::{Args, Library, Load, etcd, fail, picture};

/// One measurement of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cell {
    /// A library, and the number of requests in flight.
    Load(Setting, Library, usize),
    /// A server, and the number of requests in flight.
    Http(Server, usize),
    Pause(Event),
    Etcd(Failure),
}

/// What a row shows of its measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shown {
    /// Requests per second, or the milliseconds of a pause.
    Amount,
    /// Latencies in microseconds.
    Median,
    Percentile99,
    Percentile999,
}

/// A row of the table.
pub struct Figure {
    pub name: String,
    /// The panel of the picture that shows it, with its label there.
    pub drawn: Option<(usize, String)>,
    shown: Shown,
    /// rsl, then the others. The ratio is taken to the best of those.
    cells: Vec<(&'static str, Cell)>,
}

/// The bytes of a request.
const SIZE: usize = 100;
/// A ratio is known when its 95 % confidence interval reaches no further than this from its mean.
const PRECISION: f64 = 0.1;

/// The rounds so far. Each has values by [`Shown`] for the cells that took turns in it. Those of a
/// failed measurement are NaN.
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

    /// The lowest, median and highest value of everybody in a row.
    pub fn ranges(&self, figure: &Figure) -> Vec<(&'static str, [f64; 3])> {
        let of_cell = |cell| range(self.of([cell], figure.shown).map(|[value]| value));
        figure.cells.iter().map(|&(who, cell)| (who, of_cell(cell))).collect()
    }

    /// The indexes in `cells` of all but rsl. The best comes first, and one that has failed last.
    fn others(&self, figure: &Figure) -> Vec<usize> {
        // A higher amount counts as better. That is wrong for pauses, but their rows have nothing to sort.
        let badness =
            |median: f64| if figure.shown == Shown::Amount && !median.is_nan() { -median } else { median };
        let (ranges, mut others) = (self.ranges(figure), Vec::from_iter(1..figure.cells.len()));
        others.sort_by(|a, b| badness(ranges[*a].1[1]).total_cmp(&badness(ranges[*b].1[1])));
        others
    }

    /// Ours over the cell at `place`, within each round, so that a slow minute of the machine cancels out.
    fn ratio(&self, figure: &Figure, place: usize) -> Ratio {
        let pairs = self.of([figure.cells[0].1, figure.cells[place].1], figure.shown);
        Ratio::of(pairs.map(|[ours, theirs]| ours / theirs))
    }

    /// The cells that the next round of a row measures. The first rounds measure all. Further ones
    /// measure only rsl and the best other, while their ratio is not known.
    fn next_round(&self, figure: &Figure, args: &Args) -> Option<Vec<Cell>> {
        let rounds = |cell| self.of([figure.cells[0].1, cell], figure.shown).count();
        let all = figure.cells.iter().map(|&(_, cell)| cell);
        if all.clone().any(|cell| rounds(cell) < args.rounds as usize) {
            return Some(all.collect());
        }
        let best = *self.others(figure).first()?;
        let (ours, theirs) = (figure.cells[0].1, figure.cells[best].1);
        // The spread of a pause comes from random timers, and is itself the result.
        let is_open = !matches!(ours, Cell::Pause(_)) && !self.ratio(figure, best).is_within(PRECISION);
        (is_open && rounds(theirs) < args.most_rounds as usize).then(|| vec![ours, theirs])
    }
}

fn figures() -> Vec<Figure> {
    use Library::{OmnipaxosAsync, Openraft, OpenraftReads, RaftAsync, RaftReads, RslAsync};
    use Library::{RslForwarded, RslJson, RslKeyed, RslLeaseReads, RslMany, RslOnLoop, RslReads, RslTls};
    use Setting::{OwnDevices, Profiled, SharedDisk, Tmpfs};
    use Shown::{Amount, Median, Percentile99, Percentile999};
    let mut figures = Vec::new();
    let mut add =
        |name: &str, drawn, shown, cells| figures.push(Figure { name: name.to_owned(), drawn, shown, cells });
    for (failure, how) in [(Failure::Killed, "is killed"), (Failure::Silent, "goes silent")] {
        let cells = vec![("rsl", Cell::Pause(Event::Fails(failure, 1))), ("etcd", Cell::Etcd(failure))];
        add(&format!("pause after the leader {how}, ms"), Some((2, how.to_owned())), Amount, cells);
    }
    for (name, event) in [
        ("pause after the leader of 100 sets is killed, ms", Event::Fails(Failure::Killed, 100)),
        ("pause at a handover, ms", Event::Handover),
        ("pause at a change of members, ms", Event::Change),
        ("a follower applies the last write after, ms", Event::LastWrite),
    ] {
        add(name, None, Amount, vec![("rsl", Cell::Pause(event))]);
    }
    for inflight in [1, 64] {
        let cells =
            vec![("rsl", Cell::Http(Server::Store, inflight)), ("etcd", Cell::Http(Server::Etcd, inflight))];
        add(&format!("writes/s over HTTP, {inflight} in flight"), None, Amount, cells);
    }
    // Adds a row for each number of requests in flight in `windows`.
    let mut loads = |name: &str,
                     panel: Option<usize>,
                     (shown, setting),
                     windows: &[usize],
                     all: &[(&'static str, Library)]| {
        for &inflight in windows {
            let label = format!("{} in flight", commas(inflight.to_string()));
            let cells = all.iter().map(|&(name, who)| (name, Cell::Load(setting, who, inflight))).collect();
            add(&format!("{name}, {label}"), panel.map(|panel| (panel, label)), shown, cells);
        }
    };
    let (rate, peers) =
        ((Amount, SharedDisk), [("raft", RaftAsync), ("omnipaxos", OmnipaxosAsync), ("openraft", Openraft)]);
    let all = [&[("rsl", RslAsync)], &peers[..]].concat();
    loads("writes/s", Some(0), rate, &[1, 16, 256, 4096], &all);
    loads("their median latency in us", None, (Median, SharedDisk), &[1], &all);
    loads("their 99th percentile in us", None, (Percentile99, SharedDisk), &[1, 16], &all);
    loads("their 99.9th percentile in us", None, (Percentile999, SharedDisk), &[16], &all);
    loads("writes/s on simulated own devices", None, (Amount, OwnDevices), &[1, 16, 256, 4096], &all);
    loads("writes/s, all built by profile", None, (Amount, Profiled), &[1, 256], &all);
    loads("writes/s on tmpfs", None, (Amount, Tmpfs), &[1, 256], &all);
    for (name, who) in [("writes/s of JSON commands", RslJson), ("writes/s of keyed JSON commands", RslKeyed)]
    {
        loads(name, None, rate, &[256], &[("rsl", who), ("raw bytes", RslAsync)]);
    }
    let all = [("rsl", RslReads), ("raft", RaftReads), ("openraft", OpenraftReads)];
    loads("linearizable reads/s", Some(1), rate, &[1, 64, 1024], &all);
    loads(
        "writes/s at a follower",
        None,
        rate,
        &[1024],
        &[("rsl", RslForwarded), ("at the leader", RslAsync)],
    );
    for (name, who) in [
        ("writes/s of a ported service", Library::RslV6),
        ("writes/s of a ported service after `UseRSLFastDefaults`", Library::RslV6Fast),
    ] {
        let all = [("rsl", who), ("raft", Library::Raft), ("omnipaxos", Library::Omnipaxos)];
        loads(name, None, rate, &[1, 16, 256, 4096], &all);
    }
    for (name, who, inflight, without) in [
        ("writes/s with `apply_on_loop`", RslOnLoop, 1, RslAsync),
        ("writes/s with TLS", RslTls, 256, RslAsync),
        ("writes/s with `write_many`", RslMany, 4096, RslAsync),
        ("reads/s with a lease", RslLeaseReads, 1, RslReads),
    ] {
        loads(name, None, rate, &[inflight], &[("rsl", who), ("without", without)]);
    }
    figures
}

impl Cell {
    fn measure(self, args: &Args) -> Result<[f64; 4], Box<dyn Error>> {
        let load = |inflight| Load { inflight, rate: None, size: SIZE, duration: args.seconds };
        let of_pause = |pause: Duration| [pause.as_secs_f64() * 1e3, f64::NAN, f64::NAN, f64::NAN];
        let sample = match self {
            Cell::Load(setting, who, inflight) => setting.measure(who, load(inflight), args)?,
            Cell::Http(server, inflight) => {
                http::measure(server, load(inflight), args, args.directory()?.path())?
            }
            Cell::Pause(event) => return pauses::measure(event, args.directory()?.path()).map(of_pause),
            Cell::Etcd(failure) => {
                return etcd::measure(&args.etcd, failure, args.directory()?.path()).map(of_pause);
            }
        };
        Ok([sample.ops_per_s, sample.p50_us as f64, sample.p99_us as f64, sample.p999_us as f64])
    }
}

/// Formats a value with at most three significant digits, and commas between the thousands.
pub fn number(value: f64) -> String {
    if value.is_nan() {
        return "failed".to_owned();
    } else if value < 9.95 {
        return format!("{value:.1}");
    }
    let unit = 10_f64.powf((value.log10().floor() - 2.0).max(0.0));
    commas(format!("{:.0}", (value / unit).round() * unit))
}

fn commas(mut digits: String) -> String {
    for place in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(place, ',');
    }
    digits
}

pub fn run(args: &Args) -> Result<(), Box<dyn Error>> {
    let (mut figures, mut values) = (figures(), Values::default());
    figures.retain(|figure| args.only.as_ref().is_none_or(|only| figure.name.contains(only)));
    figures.retain(|figure| !args.without.iter().any(|part| figure.name.contains(part)));
    println!("| figure | rsl | the best other | ratio | others |\n|---|---|---|---|---|");
    for figure in &figures {
        while let Some(cells) = values.next_round(figure, args) {
            let measure = |cell: Cell| {
                let measured =
                    cell.measure(args).inspect_err(|error| fail(format_args!("{cell:?}: {error}")));
                (cell, measured.unwrap_or([f64::NAN; 4]))
            };
            values.0.push(cells.into_iter().map(measure).collect());
        }
        println!("| {} |", row(figure, &values).join(" | "));
    }
    if let Some(file) = &args.svg {
        std::fs::write(file, picture::draw(&figures, &values))?;
    }
    Ok(())
}

fn row(figure: &Figure, values: &Values) -> [String; 5] {
    let (ranges, others) = (values.ranges(figure), values.others(figure));
    let [low, median, high] = ranges[0].1.map(number);
    // A pause depends on random timers, so the ratio of two pauses says nothing.
    let best = others.first().filter(|_| !matches!(figure.cells[0].1, Cell::Pause(_)));
    let ratio = best.map(|best| values.ratio(figure, *best).to_string()).unwrap_or_default();
    let mut others =
        others.into_iter().map(|place| format!("{} {}", ranges[place].0, number(ranges[place].1[1])));
    let (ours, best) = (format!("{median} ({low} to {high})"), others.next().unwrap_or_default());
    [figure.name.clone(), ours, best, ratio, others.collect::<Vec<_>>().join("; ")]
}
