//! Times each feature of `Replicated` in each language, beside plain writes in Rust in the same run.

use std::path::PathBuf;

use anyhow::{Result, bail, ensure};
use compat_support::managed::Sdk;

use super::Program;
use super::cluster::Cluster;
use super::member::Failure;

/// The bytes of a command or of what a read returns, their name, and the calls in flight. A subscriber falls
/// behind if the writes in flight exceed the setting `stream_memory`.
const LOADS: [(u32, &str, u32); 4] =
    [(100, "100 B", 1), (100, "100 B", 256), (64 << 10, "64 KiB", 1), (64 << 10, "64 KiB", 16)];
/// The features, as the call `load` names them. The others are compared with the first.
const FEATURES: [&str; 6] = ["write", "keyed", "read", "recent", "local", "subscription"];
/// These block their thread, so only one is in flight.
const BLOCKING: [&str; 2] = ["recent", "local"];
/// The members that get the load, by their ids.
const PLACES: [&str; 2] = ["leader", "follower"];
/// .NET compiles its code anew while it runs. This is how long each feature runs at first.
const WARM_UP_MILLISECONDS: u32 = 500;

/// The options of `--speed`.
#[derive(Debug, clap::Args)]
pub(crate) struct SpeedArgs {
    /// Measure only the rows whose name contains this, such as `64 KiB, follower`. May be repeated.
    #[arg(long, value_name = "TEXT", requires = "speed")]
    only: Vec<String>,
    /// The length of one measurement.
    #[arg(long, default_value_t = 200, requires = "speed", value_parser = clap::value_parser!(u32).range(1..))]
    milliseconds: u32,
    /// How often each row is measured, after one round that does not count.
    #[arg(long, default_value_t = 5, requires = "speed", value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Run the debug builds of the checked load. Their figures say nothing about speed.
    #[arg(long, requires = "speed")]
    debug: bool,
    /// Build nothing, and run the members that an earlier run has left in this `target/release`. That can be
    /// the directory of another checkout.
    #[arg(long, value_name = "DIRECTORY", requires = "speed", conflicts_with = "debug")]
    built: Option<PathBuf>,
}

/// One feature under one load at one member.
struct Row {
    name: String,
    feature: &'static str,
    size: u32,
    tasks: u32,
    member: usize,
    /// For each language, the calls per second in each round.
    rates: [Vec<f64>; 3],
}

impl Row {
    fn measure(&self, set: &Cluster<'_>, milliseconds: u32) -> Result<f64> {
        // On a busy machine, another member may have taken over.
        set.lead(0)?;
        let Row { name, feature, size, tasks, .. } = self;
        match set.member(self.member).call(&format!("load {tasks} {milliseconds} {size} {feature}")) {
            Ok(rate) => Ok(rate as f64),
            Err(Failure::Refused(why) | Failure::Unknown(why)) => {
                bail!("{name}, {}: {why}", set.programs[0].language)
            }
        }
    }

    /// `plain` has the rates of Rust's plain writes at the leader.
    fn print(&self, plain: &[f64]) {
        let rates = self.rates.each_ref().map(|own| format!("{:.0}", range(own.clone())[1]));
        let over_plain = self.rates.each_ref().map(|own| format!("{:.2}", ratios(own, plain)[1]));
        let over_rust = [1, 2].map(|language| {
            let [least, median, most] = ratios(&self.rates[language], &self.rates[0]);
            format!("{median:.2} ({least:.2} to {most:.2})")
        });
        println!("| {} | {} |", self.name, [&rates[..], &over_plain, &over_rust].concat().join(" | "));
    }
}

/// The lowest value, the median and the highest.
fn range(mut values: Vec<f64>) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    [0, values.len() / 2, values.len() - 1].map(|place| values[place])
}

/// The range of the ratios within each round.
fn ratios(above: &[f64], below: &[f64]) -> [f64; 3] {
    range(above.iter().zip(below).map(|(above, below)| above / below).collect())
}

impl SpeedArgs {
    /// The members in Rust, C++ and C#.
    pub(super) fn programs(&self, sdk: &Sdk) -> Result<[Program; 3]> {
        let Some(library) = &self.built else { return super::build(sdk, !self.debug) };
        Ok([
            Program::native("Rust", library.join("examples/sums")),
            Program::native("C++", library.join("languages/sums")),
            Program::built_csharp("Sums", sdk, library),
        ])
    }

    /// The selected rows of one load. Unless there are none, the plain write at the leader is the first.
    fn rows(&self, (size, size_name, tasks): (u32, &str, u32)) -> Vec<Row> {
        let mut rows = Vec::new();
        for feature in FEATURES.into_iter().filter(|feature| tasks == 1 || !BLOCKING.contains(feature)) {
            for (member, place) in PLACES.into_iter().enumerate() {
                let name = format!("{feature}, {size_name}, {place}, {tasks} in flight");
                rows.push(Row { name, feature, size, tasks, member, rates: Default::default() });
            }
        }
        let is_selected =
            |row: &Row| self.only.is_empty() || self.only.iter().any(|part| row.name.contains(part));
        if !rows.iter().any(is_selected) {
            return Vec::new();
        }
        let plain = rows.remove(0);
        std::iter::once(plain).chain(rows.into_iter().filter(is_selected)).collect()
    }

    /// Three processes of each language are a set. All rows of a load take turns, so that a busy moment of
    /// the machine meets all of them.
    pub(super) fn measure(&self, programs: &[Program; 3]) -> Result<()> {
        let loads: Vec<_> =
            LOADS.into_iter().map(|load| self.rows(load)).filter(|rows| !rows.is_empty()).collect();
        ensure!(!loads.is_empty(), "no row has such a name");
        let directory = tempfile::tempdir()?;
        let place = |program: &Program| directory.path().join(program.language);
        let sets = programs.iter().map(|program| Cluster::start([program; 3], &place(program), &[], None));
        let sets = sets.collect::<Result<Vec<_>>>()?;
        for set in &sets {
            set.members().iter().try_for_each(|member| member.insist("read 0").map(drop))?;
        }
        let mut warmed = Vec::new();
        for row in loads.iter().flatten() {
            if !warmed.contains(&(row.feature, row.member)) {
                warmed.push((row.feature, row.member));
                row.measure(&sets[2], WARM_UP_MILLISECONDS)?;
            }
        }

        let columns =
            "Rust, per second | C++ | C# | Rust over its plain write | C++ over that | C# over that";
        println!("| row | {columns} | C++ over Rust | C# over Rust |\n{}|", "|---".repeat(9));
        for mut rows in loads {
            for round in 0..=self.rounds as usize {
                for row in &mut rows {
                    // A measurement may leave work to the disk, so the first turn goes round.
                    for language in (round..round + 3).map(|turn| turn % 3) {
                        let rate = row.measure(&sets[language], self.milliseconds)?;
                        row.rates[language].extend((round > 0).then_some(rate));
                    }
                }
            }
            for row in &rows {
                row.print(&rows[0].rates[0]);
            }
        }
        sets.iter().try_for_each(Cluster::end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selected_row_comes_with_the_plain_write_of_its_load() {
        let only = vec!["local, 64 KiB, follower".to_owned()];
        let args = SpeedArgs { only, milliseconds: 1, rounds: 1, debug: true, built: None };
        let names: Vec<_> = LOADS.into_iter().flat_map(|load| args.rows(load)).map(|row| row.name).collect();
        assert_eq!(names, ["write, 64 KiB, leader, 1 in flight", "local, 64 KiB, follower, 1 in flight"]);
    }
}
