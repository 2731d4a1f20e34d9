//! The first table of docs/PERFORMANCE.md, from one run of interleaved rounds.

use std::error::Error;
use std::time::Duration;

use crate::http::{self, Server};
use crate::pauses::{self, Event, Failure};
use crate::report::range;
use crate::{Args, Library, Load, etcd, fail, picture};

/// One measurement of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cell {
    /// With so many requests in flight, of so many bytes.
    Load(Library, usize, usize),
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
    Tail,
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

/// The values of each cell, by round and by [`Shown`]. Those of a failed round are NaN.
#[derive(Default)]
pub struct Values(Vec<(Cell, Vec<[f64; 3]>)>);

impl Values {
    fn of(&self, cell: Cell, shown: Shown) -> impl Iterator<Item = f64> {
        let rounds = self.0.iter().filter(move |(known, _)| *known == cell).flat_map(|(_, rounds)| rounds);
        rounds.map(move |values| values[shown as usize])
    }

    /// The lowest, median and highest value of everybody in a row.
    pub fn ranges(&self, figure: &Figure) -> Vec<(&'static str, [f64; 3])> {
        figure.cells.iter().map(|&(who, cell)| (who, range(self.of(cell, figure.shown)))).collect()
    }
}

fn figures() -> Vec<Figure> {
    use Library::{Floor, Omnipaxos, Openraft, OpenraftReads, Raft, RaftReads, Rsl, RslAsync};
    use Library::{RslForwarded, RslLeaseReads, RslMany, RslReads, RslTls};
    use Shown::{Amount, Median, Tail};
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
    let mut loads = |name: &str,
                     panel: Option<usize>,
                     (shown, size),
                     windows: &[usize],
                     all: &[(&'static str, Library)]| {
        for &inflight in windows {
            let label = format!("{} in flight", commas(inflight.to_string()));
            let cells = all.iter().map(|&(name, who)| (name, Cell::Load(who, inflight, size))).collect();
            add(&format!("{name}, {label}"), panel.map(|panel| (panel, label)), shown, cells);
        }
    };
    let (rate, peers) = ((Amount, 100), [("raft", Raft), ("omnipaxos", Omnipaxos), ("openraft", Openraft)]);
    let beside_peers = |who| [&[("rsl", who)], &peers[..]].concat();
    loads("awaited writes/s", Some(0), rate, &[1, 16, 256, 4096], &beside_peers(RslAsync));
    loads("their median latency in us", None, (Median, 100), &[1, 16, 256], &beside_peers(RslAsync));
    loads("their 99th percentile in us", None, (Tail, 100), &[1], &beside_peers(RslAsync));
    loads("awaited writes/s with TLS", None, rate, &[1, 256], &[("rsl", RslTls), ("without", RslAsync)]);
    loads("writes/s with `write_many`", None, rate, &[4096], &beside_peers(RslMany));
    loads("writes/s with callbacks", None, rate, &[1, 4096], &[("rsl", Rsl), ("floor", Floor)]);
    loads("writes/s of 64 KiB with callbacks", None, (Amount, 64 << 10), &[64], &beside_peers(Rsl));
    let all = [("rsl", RslReads), ("raft", RaftReads), ("openraft", OpenraftReads)];
    loads("linearizable reads/s", Some(1), rate, &[1, 64, 1024], &all);
    loads("reads/s with a lease", None, rate, &[1], &[("rsl", RslLeaseReads), ("without", RslReads)]);
    let all = [("rsl", RslForwarded), ("at the leader", RslAsync)];
    loads("writes/s at a follower", None, rate, &[1024], &all);
    loads("median latency at a follower in us", None, (Median, 100), &[1], &all);
    figures
}

impl Cell {
    fn measure(self, args: &Args) -> Result<[f64; 3], Box<dyn Error>> {
        let (dir, duration) = (args.directory()?, Duration::from_secs(args.seconds));
        let load = |inflight, size| Load { inflight, rate: None, size, duration };
        let of_pause = |pause: Duration| [pause.as_secs_f64() * 1e3, f64::NAN, f64::NAN];
        let sample = match self {
            Cell::Load(who, inflight, size) => who.measure(load(inflight, size), dir.path())?,
            Cell::Http(server, inflight) => http::measure(server, load(inflight, 100), args, dir.path())?,
            Cell::Pause(event) => return pauses::measure(event, dir.path()).map(of_pause),
            Cell::Etcd(failure) => return etcd::measure(&args.etcd, failure, dir.path()).map(of_pause),
        };
        Ok([sample.ops_per_s, sample.p50_us as f64, sample.p99_us as f64])
    }
}

/// A value with at most three digits that count, and commas between the thousands.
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

pub fn run(args: &Args) -> Result<comfy_table::Table, Box<dyn Error>> {
    let (mut figures, mut values) = (figures(), Values::default());
    figures.retain(|figure| args.only.as_ref().is_none_or(|only| figure.name.contains(only)));
    for &(_, cell) in figures.iter().flat_map(|figure| &figure.cells) {
        if values.0.iter().all(|(known, _)| *known != cell) {
            values.0.push((cell, Vec::new()));
        }
    }
    for round in 1..=args.rounds {
        for (cell, values) in &mut values.0 {
            let measured = cell.measure(args).inspect_err(|error| fail(format_args!("{cell:?}: {error}")));
            values.push(measured.unwrap_or([f64::NAN; 3]));
        }
        eprintln!("round {round} of {}: done", args.rounds);
    }
    if let Some(file) = &args.svg {
        std::fs::write(file, picture::draw(&figures, &values))?;
    }
    let mut table = comfy_table::Table::new();
    table.load_preset(comfy_table::presets::ASCII_MARKDOWN);
    table.set_header(["figure", "rsl", "the best other", "ratio", "others"]);
    table.add_rows(figures.iter().map(|figure| row(figure, &values)));
    Ok(table)
}

fn row(figure: &Figure, values: &Values) -> [String; 5] {
    let ranges = values.ranges(figure);
    let spread = |[low, median, high]: [String; 3]| format!("{median} ({low} to {high})");
    // The best comes first, and one that has failed last. A row of pauses has one other at most.
    let badness =
        |median: f64| if figure.shown == Shown::Amount && !median.is_nan() { -median } else { median };
    let mut others: Vec<usize> = (1..ranges.len()).collect();
    others.sort_by(|a, b| badness(ranges[*a].1[1]).total_cmp(&badness(ranges[*b].1[1])));
    // Within each round, so that a slow minute of the machine cancels out.
    let ratio = others.first().map(|best| {
        let [ours, theirs] = [0, *best].map(|place| values.of(figure.cells[place].1, figure.shown));
        let ratios = ours.zip(theirs).map(|(ours, theirs)| ours / theirs);
        spread(range(ratios).map(|ratio| if ratio < 10.0 { format!("{ratio:.2}") } else { number(ratio) }))
    });
    let mut others =
        others.into_iter().map(|place| format!("{} {}", ranges[place].0, number(ranges[place].1[1])));
    let (ours, best) = (spread(ranges[0].1.map(number)), others.next().unwrap_or_default());
    [figure.name.clone(), ours, best, ratio.unwrap_or_default(), others.collect::<Vec<_>>().join("; ")]
}
