//! An archive that the previous `rsl` has begun, and that this one continues and restores.
//!
//! Each restore ends before a round. The restored set plays that round, and must answer as the original did.

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::releases::Release::{self, Current, Previous};
use super::services::{CONVERSIONS, member_list};
use super::set::{self, Exchange, Program, Set};

/// The answers to one round, of the original set and of a restored one.
pub(super) struct Restore {
    pub(super) name: &'static str,
    pub(super) original: Vec<Exchange>,
    pub(super) restored: Vec<Exchange>,
}

/// A point between two rounds.
struct Cut {
    name: &'static str,
    /// The value of `--until`.
    until: Option<String>,
    next_round: usize,
    next_answers: Vec<Exchange>,
}

impl Cut {
    /// Cuts here, and plays the next round.
    fn before_round(set: &mut Set<'_>, name: &'static str, until: Option<String>) -> Result<Cut> {
        let (next_round, first_answer) = (set.round, set.exchanges.len());
        set.play_round(name)?;
        Ok(Cut { name, until, next_round, next_answers: set.exchanges.split_off(first_answer) })
    }
}

pub(super) fn run() -> Result<Vec<Restore>> {
    let on_old = CONVERSIONS.build(Previous)?;
    let on_new = CONVERSIONS.build(Current)?;
    set::attempt(|files| {
        let archive = files.join("archive");
        let cuts = fill(&archive, &files.join("original"), &on_old, &on_new)?;
        let restore = |cut: Cut| {
            let restored = restore(&archive, &files.join(cut.name), &cut, &on_new).context(cut.name)?;
            Ok(Restore { name: cut.name, original: cut.next_answers, restored })
        };
        cuts.into_iter().map(restore).collect()
    })
}

/// Archives a set before and after the upgrade of its library. The only base is that of the old tool.
fn fill(archive: &Path, files: &Path, old: &Program, new: &Program) -> Result<[Cut; 3]> {
    let mut set = Set::new(&CONVERSIONS, files)?;
    let addresses: Vec<_> = set.ports().iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let catch_up =
        |release: Release| output(release.tool().args(["archive", "--once"]).args(&addresses).arg(archive));
    set.found(old)?;
    set.play_round_and_checkpoint("at the start")?;
    catch_up(old.library)?;
    set.play_round("after the base")?;
    catch_up(old.library)?;
    let at_time = Cut::before_round(&mut set, "restore to a time", Some(quiet_second()?))?;
    let mut at_position = Cut::before_round(&mut set, "restore to a position", None)?;
    catch_up(old.library)?;

    set.roll(new, "upgrade")?;
    catch_up(Current)?;
    let at_end = Cut::before_round(&mut set, "restore of everything", None)?;

    // After a gap, a new base would hide whether the two parts fit together.
    let faults = output(Current.tool().arg("verify").arg(archive))?;
    ensure!(faults.is_empty(), "`rsl verify` says: {faults}");
    at_position.until = Some(position_of_round(archive, at_position.next_round)?);
    Ok([at_time, at_position, at_end])
}

/// A time that is after all that the archiver has received, and before all that it will receive.
fn quiet_second() -> Result<String> {
    thread::sleep(Duration::from_secs(2));
    let time = output(Command::new("date").args(["--utc", "+%FT%TZ"]))?;
    thread::sleep(Duration::from_secs(2));
    Ok(time.trim().to_owned())
}

/// The first command of a round that changes the ledger is the only one with the name of that round.
fn position_of_round(archive: &Path, round: usize) -> Result<String> {
    let commands = output(Current.tool().args(["inspect", "--commands"]).arg(archive))?;
    let line = commands.lines().find(|line| line.contains(&format!("name{round}")));
    let position = line.and_then(|line| line.split_whitespace().next());
    Ok(position.with_context(|| format!("round {round} is not among these commands: {commands}"))?.to_owned())
}

fn restore(archive: &Path, files: &Path, cut: &Cut, program: &Program) -> Result<Vec<Exchange>> {
    let mut set = Set::new(&CONVERSIONS, files)?;
    for index in 0..CONVERSIONS.members {
        let mut tool = Current.tool();
        tool.arg("restore").arg(archive).args(["--members", &member_list(&set.ports())]);
        tool.args(["--id", &(index + 1).to_string(), "--into"]).arg(set.files_of(index).join("data"));
        output(tool.args(cut.until.iter().flat_map(|until| ["--until", until])))?;
    }
    set.round = cut.next_round;
    set.start_all(program)?;
    set.play_round(cut.name)?;
    Ok(set.exchanges)
}

pub(super) fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    let [text, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(output.status.success(), "{command:?} ended with {}\n{text}{errors}", output.status);
    Ok(text.into_owned())
}
