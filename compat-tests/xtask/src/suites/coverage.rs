//! `cargo xtask coverage`: which lines of the deterministic core the simulator runs.
//!
//! The simulator is built with `-C instrument-coverage`; every profile runs as in the other checks, but with
//! fewer seeds. Only lines that the compiler has made code of count; unit tests are not part of that program.
//! A covered line was run, not checked.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::base::cargo::cargo;
use crate::base::llvm;
use crate::base::sources::root;

/// The parts that are measured, each with its folder below `rsl-core`.
const PARTS: [(&str, &str); 5] = [
    ("engine", "protocol/src/engine/"),
    ("node", "node/src/"),
    ("storage", "storage/src/"),
    ("format", "protocol/src/format/"),
    ("wire", "protocol/src/wire/"),
];

/// What to run and to print.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Seeds of the profile `ci`.
    #[arg(long, default_value_t = 300, value_name = "COUNT")]
    ci: u64,
    /// Seeds of the profile `mixed`.
    #[arg(long, default_value_t = 100, value_name = "COUNT")]
    mixed: u64,
    /// Seeds of the profile `swarm`.
    #[arg(long, default_value_t = 1000, value_name = "COUNT")]
    swarm: u64,
    /// Seeds of the profile `belonging`.
    #[arg(long, default_value_t = 500, value_name = "COUNT")]
    belonging: u64,
    /// Seeds of each of the profiles `pipelining`, `damage`, `minority` and `releases`.
    #[arg(long, default_value_t = 50, value_name = "COUNT")]
    others: u64,
    /// Print every line that was not run.
    #[arg(long)]
    missed: bool,
}

/// How often each line was run, by file below `rsl-core`.
type Lines = BTreeMap<String, BTreeMap<usize, u64>>;

/// Builds, runs, counts and prints.
pub(crate) fn run(args: &Args) -> Result<()> {
    let llvm_profdata = llvm::tool("llvm-profdata")?;
    let llvm_cov = llvm::tool("llvm-cov")?;
    let place = root().join("target/coverage");
    let program = build(&place, &llvm::host()?)?;
    let profiles = place.join("profiles");
    if profiles.exists() {
        std::fs::remove_dir_all(&profiles)?;
    }
    let named =
        [("ci", args.ci), ("mixed", args.mixed), ("swarm", args.swarm), ("belonging", args.belonging)];
    let others = ["pipelining", "damage", "minority", "releases"].map(|profile| (profile, args.others));
    for (profile, seeds) in named.into_iter().chain(others) {
        if seeds == 0 {
            continue;
        }
        let status = Command::new(&program)
            .args(["--seeds", &format!("0..{seeds}"), "--profile", profile])
            .env("LLVM_PROFILE_FILE", profiles.join(format!("{profile}.profraw")))
            .status()?;
        ensure!(status.success(), "the simulator fails");
    }
    let merged = place.join("merged.profdata");
    let mut merge = Command::new(llvm_profdata);
    merge.args(["merge", "--sparse", "--output"]).arg(&merged).arg(&profiles);
    ensure!(merge.status()?.success(), "llvm-profdata fails");
    let mut export = Command::new(llvm_cov);
    export.args(["export", "--format=lcov", "--instr-profile"]).arg(&merged).arg(&program);
    let exported = export.output()?;
    ensure!(exported.status.success(), "llvm-cov fails: {}", String::from_utf8_lossy(&exported.stderr));
    let lines = parse(&String::from_utf8(exported.stdout)?, &root().join("rsl-core"))?;
    print(&lines, args.missed)
}

fn build(place: &Path, host: &str) -> Result<PathBuf> {
    let mut build = cargo();
    build.args(["build", "--quiet", "--locked", "--release", "--package", "rsl-sim"]);
    // With a target named, build scripts and macros are not instrumented.
    build.args(["--bin", "rsl-sim", "--target", host]);
    build.env("CARGO_TARGET_DIR", place).env("RUSTFLAGS", "-C instrument-coverage");
    // In one unit, or the linker drops what is never called, and its lines do not count as missed.
    build.env("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "1");
    build.env("CARGO_PROFILE_RELEASE_LTO", "off").env("CARGO_PROFILE_RELEASE_DEBUG", "false");
    ensure!(build.status()?.success(), "rsl-sim does not build");
    Ok(place.join(host).join("release").join(format!("rsl-sim{}", std::env::consts::EXE_SUFFIX)))
}

/// Takes the lines of the looked-at parts out of an lcov report.
fn parse(report: &str, sources: &Path) -> Result<Lines> {
    let mut lines = Lines::new();
    let mut current: Option<String> = None;
    for line in report.lines() {
        if let Some(path) = line.strip_prefix("SF:") {
            let relative = Path::new(path).strip_prefix(sources).ok();
            let relative = relative.map(|path| path.to_string_lossy().replace('\\', "/"));
            current = relative.filter(|path| part_of(path).is_some());
        } else if let Some(counted) = line.strip_prefix("DA:")
            && let Some(path) = &current
        {
            let (number, count) = counted.split_once(',').context("a line without count")?;
            *lines.entry(path.clone()).or_default().entry(number.parse()?).or_default() +=
                count.parse::<u64>()?;
        }
    }
    Ok(lines)
}

fn part_of(path: &str) -> Option<&'static str> {
    PARTS.iter().find(|(_, folder)| path.starts_with(folder)).map(|(part, _)| *part)
}

fn print(lines: &Lines, missed: bool) -> Result<()> {
    let mut parts: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    println!("{:<48} {:>6} {:>6} {:>7}", "file", "lines", "run", "share");
    for (path, counts) in lines {
        let run = counts.values().filter(|count| **count > 0).count();
        row(path, counts.len(), run);
        let part = parts.entry(part_of(path).unwrap_or_default()).or_default();
        *part = (part.0 + counts.len(), part.1 + run);
        if missed {
            let source = std::fs::read_to_string(root().join("rsl-core").join(path))?;
            let text: Vec<&str> = source.lines().collect();
            for (number, _) in counts.iter().filter(|(_, count)| **count == 0) {
                println!("{number:>6}: {}", text.get(number - 1).copied().unwrap_or_default());
            }
        }
    }
    for (part, _) in PARTS {
        ensure!(parts.contains_key(part), "no line of {part} was counted");
    }
    println!();
    for (part, (all, run)) in &parts {
        row(part, *all, *run);
    }
    let (all, run) = parts.values().fold((0, 0), |sum, part| (sum.0 + part.0, sum.1 + part.1));
    row("all", all, run);
    Ok(())
}

fn row(name: &str, all: usize, run: usize) {
    println!("{name:<48} {all:>6} {run:>6} {:>6.1}%", 100.0 * run as f64 / all as f64);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_counted_by_file() {
        let report = "SF:/r/protocol/src/engine/core.rs\nDA:3,0\nDA:4,7\nend_of_record\nSF:/r/sim/mod.rs\nDA:1,1\nend_of_record\n\
                      SF:/other/engine/x.rs\nDA:1,1\nend_of_record\nSF:/r/storage/src/disk.rs\nDA:9,1\n";
        let lines = parse(report, Path::new("/r")).unwrap();
        let paths: Vec<_> = lines.keys().map(String::as_str).collect();
        assert_eq!(paths, ["protocol/src/engine/core.rs", "storage/src/disk.rs"]);
        assert_eq!(lines["protocol/src/engine/core.rs"], BTreeMap::from([(3, 0), (4, 7)]));
        assert!(parse("SF:/r/storage/src/disk.rs\nDA:x\n", Path::new("/r")).is_err());
    }
}
