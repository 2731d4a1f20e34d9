//! The first table of docs/PERFORMANCE.md, from one run of interleaved rounds.

use std::error::Error;
use std::time::Duration;

use crate::pauses::{self, Event, Failure};
use crate::report::range;
use crate::{Args, Library, Load, etcd, picture};

/// One measurement of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cell {
    /// Requests per second, with so many in flight and of so many bytes.
    Rate(Library, usize, usize),
    /// The median latency of one client in microseconds.
    Latency(Library),
    /// Milliseconds.
    Pause(Event),
    Etcd(Failure),
}

/// A row of the table.
pub struct Figure {
    pub name: String,
    /// The panel of the picture that shows it, with its label there.
    pub drawn: Option<(usize, String)>,
    /// rsl, then what its ratio is taken to, then others.
    cells: Vec<(&'static str, Cell)>,
}

/// The values of each cell, by round.
#[derive(Default)]
pub struct Values(Vec<(Cell, Vec<f64>)>);

impl Values {
    fn of(&self, cell: Cell) -> &[f64] {
        self.0.iter().find(|(known, _)| *known == cell).map_or(&[], |(_, values)| values)
    }

    /// The lowest, median and highest value of everybody in a row.
    pub fn ranges(&self, figure: &Figure) -> Vec<(&'static str, [f64; 3])> {
        figure.cells.iter().map(|&(who, cell)| (who, range(self.of(cell).iter().copied()))).collect()
    }
}

fn figures() -> Vec<Figure> {
    use Library::{Floor, Omnipaxos, Openraft, OpenraftReads, Raft, RaftReads, Rsl, RslAsync};
    use Library::{RslForwarded, RslLeaseReads, RslMany, RslReads};
    let mut figures = Vec::new();
    let mut add = |name: &str, drawn, cells| figures.push(Figure { name: name.to_owned(), drawn, cells });
    for (failure, how) in [(Failure::Killed, "is killed"), (Failure::Silent, "goes silent")] {
        let cells = vec![("rsl", Cell::Pause(Event::Fails(failure, 1))), ("etcd", Cell::Etcd(failure))];
        add(&format!("pause after the leader {how}, ms"), Some((2, how.to_owned())), cells);
    }
    for (name, event) in [
        ("pause after the leader of 100 sets is killed, ms", Event::Fails(Failure::Killed, 100)),
        ("pause at a handover, ms", Event::Handover),
        ("pause at a change of members, ms", Event::Change),
        ("a follower applies the last write after, ms", Event::LastWrite),
    ] {
        add(name, None, vec![("rsl", Cell::Pause(event))]);
    }
    let mut rates =
        |name: &str, panel: Option<usize>, size, windows: &[usize], all: &[(&'static str, Library)]| {
            for &inflight in windows {
                let label = format!("{} in flight", commas(inflight.to_string()));
                let cells = all.iter().map(|&(name, who)| (name, Cell::Rate(who, inflight, size))).collect();
                add(&format!("{name}, {label}"), panel.map(|panel| (panel, label)), cells);
            }
        };
    let all = [("rsl", RslAsync), ("raft", Raft), ("omnipaxos", Omnipaxos), ("openraft", Openraft)];
    rates("awaited writes/s", Some(0), 100, &[1, 16, 256, 4096], &all);
    rates("writes/s with `write_many`", None, 100, &[4096], &[("rsl", RslMany), ("raft", Raft)]);
    rates(
        "writes/s with callbacks",
        None,
        100,
        &[1, 4096],
        &[("rsl", Rsl), ("floor", Floor), ("raft", Raft)],
    );
    rates("writes/s of 64 KiB with callbacks", None, 64 << 10, &[64], &[("rsl", Rsl), ("raft", Raft)]);
    let all = [("rsl", RslReads), ("raft", RaftReads), ("openraft", OpenraftReads)];
    rates("linearizable reads/s", Some(1), 100, &[1, 64, 1024], &all);
    rates("reads/s with a lease", None, 100, &[1], &[("rsl", RslLeaseReads), ("raft", RaftReads)]);
    rates(
        "writes/s at a follower",
        None,
        100,
        &[1024],
        &[("rsl", RslForwarded), ("at the leader", RslAsync)],
    );
    let all = [("rsl", RslForwarded), ("at the leader", RslAsync), ("a round trip", RslReads)];
    add("one write at a follower, us", None, all.map(|(name, who)| (name, Cell::Latency(who))).to_vec());
    figures
}

impl Cell {
    fn measure(self, args: &Args) -> Result<f64, Box<dyn Error>> {
        let (dir, duration) = (args.directory()?, Duration::from_secs(args.seconds));
        let load = |inflight, size| Load { inflight, rate: None, size, duration };
        Ok(match self {
            Cell::Rate(who, inflight, size) => who.measure(load(inflight, size), dir.path())?.ops_per_s,
            Cell::Latency(who) => who.measure(load(1, 100), dir.path())?.p50_us as f64,
            Cell::Pause(event) => pauses::measure(event, dir.path())?.as_secs_f64() * 1e3,
            Cell::Etcd(failure) => etcd::measure(&args.etcd, failure, dir.path())?.as_secs_f64() * 1e3,
        })
    }
}

/// A value with at most three digits that count, and commas between the thousands.
pub fn number(value: f64) -> String {
    if value < 9.95 {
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
            values.push(cell.measure(args).map_err(|error| format!("{cell:?}: {error}"))?);
        }
        eprintln!("round {round} of {}: done", args.rounds);
    }
    if let Some(file) = &args.svg {
        std::fs::write(file, picture::draw(&figures, &values))?;
    }
    let mut table = comfy_table::Table::new();
    table.load_preset(comfy_table::presets::ASCII_MARKDOWN);
    table.set_header(["figure", "rsl", "beside", "ratio", "others"]);
    table.add_rows(figures.iter().map(|figure| row(figure, &values)));
    Ok(table)
}

fn row(figure: &Figure, values: &Values) -> [String; 5] {
    let ranges = values.ranges(figure);
    let spread = |[low, median, high]: [String; 3]| format!("{median} ({low} to {high})");
    let mut peers = ranges[1..].iter().map(|(who, [_, median, _])| format!("{who} {}", number(*median)));
    // Within each round, so that a slow minute of the machine cancels out.
    let ratio = figure.cells.get(1).map(|&(_, peer)| {
        let ratios =
            values.of(figure.cells[0].1).iter().zip(values.of(peer)).map(|(ours, theirs)| ours / theirs);
        spread(range(ratios).map(|ratio| if ratio < 10.0 { format!("{ratio:.2}") } else { number(ratio) }))
    });
    let (ours, beside) = (spread(ranges[0].1.map(number)), peers.next().unwrap_or_default());
    [figure.name.clone(), ours, beside, ratio.unwrap_or_default(), peers.collect::<Vec<_>>().join("; ")]
}
