//! The first tables of docs/PERFORMANCE.md, from one run. This file says what each row shows, and
//! `rounds.rs` decides what is measured next.

use std::error::Error;
use std::time::Duration;

use crate::http::{self, Server};
use crate::pauses::{Event, Failure};
use crate::rounds::{self, Values};
use crate::setting::{Build, Setting, Started};
use crate::{Args, Library, etcd, picture};

/// One measurement of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cell {
    /// A library, and the number of requests in flight.
    Load(Build, Setting, Library, usize),
    /// A server, and the number of requests in flight.
    Http(Server, usize),
    Pause(Build, Event),
    Etcd(Failure),
}

/// What a row shows of its measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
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
    pub shown: Shown,
    /// rsl, then the others. The ratio is taken to the best of those.
    pub cells: Vec<(&'static str, Cell)>,
    /// The others that are not installed.
    skipped: Vec<&'static str>,
    /// `ideal` under the same load. It is no contestant.
    pub ideal: Option<Cell>,
    /// rsl in the build of `--beside`.
    pub beside: Option<Cell>,
}

impl Figure {
    pub fn ours(&self) -> Cell {
        self.cells[0].1
    }

    pub fn is_pause(&self) -> bool {
        matches!(self.ours(), Cell::Pause(..))
    }

    /// The cells of all contestants but rsl.
    pub fn others(&self) -> impl Iterator<Item = Cell> {
        self.cells[1..].iter().map(|&(_, cell)| cell)
    }

    /// Of the libraries that bring their own log, network and recovery, libraft is the fastest. So its ratio
    /// is shown even where it is not the best other.
    pub fn libraft(&self) -> Option<Cell> {
        self.others().find(|cell| cell.library() == Some(Library::Libraft))
    }

    /// Leaves out the others that this run does not measure.
    fn narrow(&mut self, args: &Args) {
        if args.no_peers {
            self.cells.truncate(1);
            self.ideal = None;
        }
        let is_missing = |cell: Cell| cell.library().is_some_and(|who| !args.is_installed(who));
        self.skipped =
            self.cells.extract_if(1.., |(_, cell)| is_missing(*cell)).map(|(who, _)| who).collect();
    }
}

/// The bytes of a request.
const SIZE: usize = 100;

fn figures(has_beside: bool) -> Vec<Figure> {
    use Library::{Libraft, OmnipaxosAsync, Openraft, OpenraftReads, RaftAsync, RaftReads, RslAsync};
    use Library::{RslForwarded, RslJson, RslKeyed, RslLeaseReads, RslMany, RslOnLoop, RslReads};
    use Library::{RslSecret, RslTls};
    use Setting::{OwnDevices, Profiled, SharedDisk, Tmpfs};
    use Shown::{Amount, Median, Percentile99, Percentile999};
    let mut figures = Vec::new();
    let mut add = |name: &str, drawn, shown, cells: Vec<(&'static str, Cell)>| {
        let (ideal, beside) = (cells[0].1.ideal(), cells[0].1.beside().filter(|_| has_beside));
        let ideal = ideal.filter(|_| shown == Amount);
        figures.push(Figure {
            name: name.to_owned(),
            drawn,
            shown,
            cells,
            skipped: Vec::new(),
            ideal,
            beside,
        });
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
                .filter(|(_, who)| Setting::admits(setting, *who))
                .map(|&(name, who)| (name, Cell::Load(Build::Own, setting, who, inflight)))
                .collect();
            add(&format!("{name}, {label}"), panel.map(|panel| (panel, label)), shown, cells);
        }
    };
    let rate = (Amount, SharedDisk);
    let peers = [
        ("libraft", Libraft),
        ("raft", RaftAsync),
        ("omnipaxos", OmnipaxosAsync),
        ("openraft", Openraft),
        ("etcd", Library::Etcd),
    ];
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
        ("writes/s under `apply_on_loop`", RslOnLoop, &[1, 16][..]),
        ("writes/s of JSON commands", RslJson, &[256]),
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
        let all =
            [("rsl", who), ("libraft", Libraft), ("raft", Library::Raft), ("omnipaxos", Library::Omnipaxos)];
        loads(name, None, rate, &[1, 16, 256, 4096], &all);
    }
    for (name, who, inflight, without) in [
        ("writes/s with TLS", RslTls, 256, RslAsync),
        ("writes/s with `write_many`", RslMany, 4096, RslAsync),
        ("reads/s with a lease", RslLeaseReads, 1, RslReads),
    ] {
        loads(name, None, rate, &[inflight], &[("rsl", who), ("without", without)]);
    }
    figures
}

impl Cell {
    /// Who is measured, unless it is rsl in a pause or over HTTP.
    const fn library(self) -> Option<Library> {
        match self {
            Cell::Load(_, _, who, _) => Some(who),
            Cell::Http(Server::Etcd, _) | Cell::Etcd(_) => Some(Library::Etcd),
            Cell::Http(Server::Store, _) | Cell::Pause(..) => None,
        }
    }

    /// Whether it takes seconds, however short the others are.
    pub const fn is_long(self) -> bool {
        matches!(self.library(), Some(Library::RslKeyed | Library::Etcd))
    }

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

    /// Starts the nodes ahead of their measurement, if they can wait for it. If that fails, `measure` tries
    /// again and has the error.
    pub fn start(self, args: &Args) -> Option<Started> {
        let Cell::Load(build, setting, who, inflight) = self else { return None };
        if who.is_packaged() {
            return None;
        }
        setting.start(build, who, args.load(inflight, SIZE), args).ok()
    }

    pub fn measure(self, started: Option<&mut Started>, args: &Args) -> Result<[f64; 4], Box<dyn Error>> {
        let load = |inflight| args.load(inflight, SIZE);
        let of_pause = |pause: Duration| [pause.as_secs_f64() * 1e3, f64::NAN, f64::NAN, f64::NAN];
        let sample = match self {
            _ if let Some(started) = started => started.finish()?,
            Cell::Load(build, setting, who, inflight) => setting.measure(build, who, load(inflight), args)?,
            Cell::Http(server, inflight) => {
                http::measure(server, load(inflight), args, args.directory()?.path())?
            }
            Cell::Pause(build, event) => return build.measure_pause(event, args).map(of_pause),
            Cell::Etcd(failure) => {
                return etcd::measure_pause(&args.etcd, failure, args.directory()?.path()).map(of_pause);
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
    let mut figures = figures(args.beside.is_some());
    figures.retain(|figure| args.only.is_empty() || args.only.iter().any(|part| figure.name.contains(part)));
    figures.retain(|figure| !args.without.iter().any(|part| figure.name.contains(part)));
    figures.retain(|figure| !args.no_peers || figure.beside.is_some());
    if figures.is_empty() {
        return Err("no figure has such a name".into());
    }
    figures.iter_mut().for_each(|figure| figure.narrow(args));
    let values = rounds::measure(&figures, args);

    let rows = Vec::from_iter(figures.iter().map(|figure| row(figure, &values)));
    let is_used = |column: &usize| rows.iter().any(|row| !row[*column].is_empty());
    let columns = Vec::from_iter((0..HEADER.len()).filter(is_used));
    for row in [HEADER, ["---"; _]].map(|row| row.map(str::to_owned)).iter().chain(&rows) {
        println!("| {} |", Vec::from_iter(columns.iter().map(|&column| &*row[column])).join(" | "));
    }
    if let Some(file) = &args.svg {
        std::fs::write(file, picture::draw(&figures, &values))?;
    }
    Ok(())
}

/// The names of the columns. One that is empty in every row is not printed.
const HEADER: [&str; 11] = [
    "figure",
    "rsl",
    "the best other",
    "ratio",
    "rsl over libraft",
    "others",
    "ideal",
    "ideal over the best other",
    "the other build",
    "rsl over it",
    "rounds",
];

fn row(figure: &Figure, values: &Values) -> [String; HEADER.len()] {
    // A pause depends on random timers, so the ratio of two pauses says nothing.
    let ratio = |above: Option<Cell>, below: Option<Cell>| match (above, below) {
        (Some(above), Some(below)) if !figure.is_pause() => {
            values.ratio([above, below], figure.shown).to_string()
        }
        _ => String::new(),
    };
    let spread = |cell: Cell| {
        let [low, median, high] = values.range(cell, figure.shown).map(number);
        format!("{median} ({low} to {high})")
    };
    let ranked = values.ranked(figure);
    let (ours, best) = (Some(figure.ours()), ranked.first().map(|&(_, cell)| cell));
    let measured =
        ranked.iter().map(|&(who, cell)| format!("{who} {}", number(values.range(cell, figure.shown)[1])));
    let mut others = measured.chain(figure.skipped.iter().map(|who| format!("{who} SKIPPED")));
    [
        figure.name.clone(),
        spread(figure.ours()),
        others.next().unwrap_or_default(),
        ratio(ours, best),
        if figure.skipped.contains(&"libraft") {
            "SKIPPED".to_owned()
        } else {
            ratio(ours, figure.libraft())
        },
        others.collect::<Vec<_>>().join("; "),
        figure.ideal.map(spread).unwrap_or_default(),
        ratio(figure.ideal, best),
        figure.beside.map(spread).unwrap_or_default(),
        ratio(ours, figure.beside),
        values.rounds(figure, best.or(figure.beside).unwrap_or(figure.ours())).to_string(),
    ]
}
