//! The first tables of docs/PERFORMANCE.md, from one run. The libraries of a row take turns, and the
//! row is printed when its ratio is known.

use std::error::Error;
use std::time::Duration;

use crate::http::{self, Server};
use crate::pauses::{Event, Failure};
use crate::ratio::Ratio;
use crate::report::range;
use crate::setting::{Build, Setting};
use crate::{Args, Library, Load, etcd, fail, picture};

/// One measurement of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cell {
    /// A library, and the number of requests in flight.
    Load(Build, Setting, Library, usize),
    /// A server, and the number of requests in flight.
    Http(Server, usize),
    Pause(Build, Event),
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
    /// `ideal` under the same load. It is no contestant.
    ideal: Option<Cell>,
    /// rsl in the build of `--beside`.
    beside: Option<Cell>,
}

impl Figure {
    fn ours(&self) -> Cell {
        self.cells[0].1
    }

    fn is_pause(&self) -> bool {
        matches!(self.ours(), Cell::Pause(..))
    }

    /// Everything that the row shows. The two builds of rsl are neighbours.
    fn all(&self) -> impl Iterator<Item = Cell> {
        self.beside.into_iter().chain(self.cells.iter().map(|&(_, cell)| cell)).chain(self.ideal)
    }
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

    /// One cell over another within each round, so that a slow minute of the machine cancels out.
    fn ratio(&self, cells: [Cell; 2], shown: Shown) -> Ratio {
        Ratio::of(self.of(cells, shown).map(|[above, below]| above / below))
    }

    /// The cells that the next round of a row measures. The first rounds measure all, together with those of
    /// each row that shares one, so that the peers run once for all of these rows. Further rounds measure
    /// only rsl and whoever has no known ratio to it: the best other, or the other build.
    fn next_round(&self, figure: &Figure, figures: &[Figure], args: &Args) -> Option<Vec<Cell>> {
        let is_new =
            |figure: &Figure| figure.all().any(|cell| self.rounds(figure, cell) < args.rounds as usize);
        if is_new(figure) {
            let shares = |other: &Figure| other.all().any(|cell| figure.all().any(|own| own == cell));
            let mut cells = Vec::new();
            for cell in figures.iter().filter(|other| shares(other) && is_new(other)).flat_map(Figure::all) {
                if !cells.contains(&cell) {
                    cells.push(cell);
                }
            }
            return Some(cells);
        }
        // The spread of a pause comes from random timers, and is itself the result.
        if figure.is_pause() {
            return None;
        }
        let is_open = |cell: &Cell| {
            self.rounds(figure, *cell) < args.most_rounds as usize
                && !self.ratio([figure.ours(), *cell], figure.shown).is_within(PRECISION)
        };
        let best = self.others(figure).first().map(|&best| figure.cells[best].1);
        let cells = [figure.beside.filter(is_open), Some(figure.ours()), best.filter(is_open)];
        Some(Vec::from_iter(cells.into_iter().flatten())).filter(|cells| cells.len() > 1)
    }

    /// How many rounds have measured both this cell and rsl.
    fn rounds(&self, figure: &Figure, cell: Cell) -> usize {
        self.of([figure.ours(), cell], figure.shown).count()
    }
}

fn figures(has_beside: bool) -> Vec<Figure> {
    use Library::{OmnipaxosAsync, Openraft, OpenraftReads, RaftAsync, RaftReads, RslAsync};
    use Library::{RslForwarded, RslJson, RslKeyed, RslLeaseReads, RslMany, RslOnLoop, RslReads};
    use Library::{RslSecret, RslTls};
    use Setting::{OwnDevices, Profiled, SharedDisk, Tmpfs};
    use Shown::{Amount, Median, Percentile99, Percentile999};
    let mut figures = Vec::new();
    let mut add = |name: &str, drawn, shown, cells: Vec<(&'static str, Cell)>| {
        let (ideal, beside) = (cells[0].1.ideal(), cells[0].1.beside().filter(|_| has_beside));
        let ideal = ideal.filter(|_| shown == Amount);
        figures.push(Figure { name: name.to_owned(), drawn, shown, cells, ideal, beside });
    };
    for (failure, how) in [(Failure::Killed, "is killed"), (Failure::Silent, "goes silent")] {
        let cells =
            vec![("rsl", Cell::Pause(Build::Own, Event::Fails(failure, 1))), ("etcd", Cell::Etcd(failure))];
        add(&format!("pause after the leader {how}, ms"), Some((2, how.to_owned())), Amount, cells);
    }
    for (name, event) in [
        ("pause after the leader of 100 sets is killed, ms", Event::Fails(Failure::Killed, 100)),
        ("pause at a handover, ms", Event::Handover),
        ("pause at a change of members, ms", Event::Change),
        ("a follower applies the last write after, ms", Event::LastWrite),
    ] {
        add(name, None, Amount, vec![("rsl", Cell::Pause(Build::Own, event))]);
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
            let cells = all
                .iter()
                .map(|&(name, who)| (name, Cell::Load(Build::Own, setting, who, inflight)))
                .collect();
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
    // The peers write raw bytes in the clear, as in the first rows.
    for (name, who, windows) in [
        ("writes/s of JSON commands", RslJson, &[256][..]),
        ("writes/s of keyed JSON commands", RslKeyed, &[1, 16, 256, 4096]),
        ("writes/s encrypted by a secret", RslSecret, &[1, 16, 256, 4096]),
    ] {
        loads(name, None, rate, windows, &[&[("rsl", who)], &peers[..]].concat());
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
    /// `ideal` under the same load, if this is rsl with raw bytes and its defaults.
    fn ideal(self) -> Option<Cell> {
        let Cell::Load(build, setting, Library::RslAsync, inflight) = self else { return None };
        Some(Cell::Load(build, setting, Library::Ideal, inflight))
    }

    /// The same in the other build. The rows over HTTP and with a profile run programs of their own.
    fn beside(self) -> Option<Cell> {
        match self {
            Cell::Load(_, Setting::Profiled, ..) | Cell::Http(..) | Cell::Etcd(_) => None,
            Cell::Load(_, setting, who, inflight) => Some(Cell::Load(Build::Beside, setting, who, inflight)),
            Cell::Pause(_, event) => Some(Cell::Pause(Build::Beside, event)),
        }
    }

    fn measure(self, args: &Args) -> Result<[f64; 4], Box<dyn Error>> {
        let load = |inflight| Load {
            inflight,
            rate: None,
            size: SIZE,
            warm_up: args.warm_up,
            duration: args.seconds,
        };
        let of_pause = |pause: Duration| [pause.as_secs_f64() * 1e3, f64::NAN, f64::NAN, f64::NAN];
        let sample = match self {
            Cell::Load(build, setting, who, inflight) => setting.measure(build, who, load(inflight), args)?,
            Cell::Http(server, inflight) => {
                http::measure(server, load(inflight), args, args.directory()?.path())?
            }
            Cell::Pause(build, event) => return build.measure_pause(event, args).map(of_pause),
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
    let (mut figures, mut values) = (figures(args.beside.is_some()), Values::default());
    figures.retain(|figure| args.only.is_empty() || args.only.iter().any(|part| figure.name.contains(part)));
    figures.retain(|figure| !args.without.iter().any(|part| figure.name.contains(part)));
    if figures.is_empty() {
        return Err("no figure has such a name".into());
    }
    let mut header =
        vec!["figure", "rsl", "the best other", "ratio", "others", "ideal", "ideal over the best other"];
    if args.beside.is_some() {
        header.extend(["the other build", "rsl over it"]);
    }
    println!("| {} |\n{}|", header.join(" | "), "|---".repeat(header.len()));
    for figure in &figures {
        while let Some(mut cells) = values.next_round(figure, &figures, args) {
            // A measurement may leave work to the disk, so nobody always follows the same neighbour.
            if values.0.len() % 2 == 1 {
                cells.reverse();
            }
            let measure = |cell: Cell| {
                let measured =
                    cell.measure(args).inspect_err(|error| fail(format_args!("{cell:?}: {error}")));
                (cell, measured.unwrap_or([f64::NAN; 4]))
            };
            values.0.push(cells.into_iter().map(measure).collect());
        }
        println!("| {} |", row(figure, &values)[..header.len()].join(" | "));
    }
    if let Some(file) = &args.svg {
        std::fs::write(file, picture::draw(&figures, &values))?;
    }
    Ok(())
}

fn row(figure: &Figure, values: &Values) -> [String; 9] {
    let (ranges, others) = (values.ranges(figure), values.others(figure));
    // A pause depends on random timers, so the ratio of two pauses says nothing.
    let ratio = |above: Option<Cell>, below: Option<Cell>| match (above, below) {
        (Some(above), Some(below)) if !figure.is_pause() => {
            values.ratio([above, below], figure.shown).to_string()
        }
        _ => String::new(),
    };
    let spread = |cell: Cell| {
        let [low, median, high] = range(values.of([cell], figure.shown).map(|[value]| value)).map(number);
        format!("{median} ({low} to {high})")
    };
    let (ours, best) = (Some(figure.ours()), others.first().map(|&best| figure.cells[best].1));
    let mut others =
        others.into_iter().map(|place| format!("{} {}", ranges[place].0, number(ranges[place].1[1])));
    [
        figure.name.clone(),
        spread(figure.ours()),
        others.next().unwrap_or_default(),
        ratio(ours, best),
        others.collect::<Vec<_>>().join("; "),
        figure.ideal.map(spread).unwrap_or_default(),
        ratio(figure.ideal, best),
        figure.beside.map(spread).unwrap_or_default(),
        ratio(ours, figure.beside),
    ]
}
