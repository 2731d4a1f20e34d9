//! `rsl archive` keeps a set's states and committed log entries in a directory, from which `rsl restore`
//! makes a new set. It is no member, and reads only what the learn port tells anybody (docs/spec/archive.md).
//!
//! | file | duty |
//! |---|---|
//! | `names.rs`, `segment.rs`, `index.rs` | the formats of the files |
//! | `outline.rs` | what the files hold, and which are damaged, cut or missing |
//! | `store.rs`, `resume.rs` | appends and syncs, and continues after an earlier run |
//! | `retention.rs`, `clock.rs` | what has expired, and by which date |
//! | `standing.rs`, `confirm.rs` | whether the set stands by a base |
//! | `members.rs` | finds and asks the members |
//! | `legacy.rs` | as of when a legacy primary has had a majority |
//! | `proof.rs` | which votes in a log are chosen |
//! | `witnesses.rs` | whether a log has the history of the archive |
//! | `follower.rs` | fetches the log, changes the source, and decides on a gap |
//! | `bases.rs`, `copy.rs` | when and how a base is copied |
//! | `archiver.rs`, `progress.rs` | the main loop, and its lines and metrics |
//! | `plan.rs`, `by_time.rs`, `pick.rs` | a restore, its cut for a time, and its base |
//! | `show.rs` | `rsl inspect` and `rsl verify` |

mod archiver;
mod bases;
mod by_time;
mod clock;
mod confirm;
mod copy;
mod follower;
mod index;
mod legacy;
mod members;
mod names;
mod outline;
mod pick;
mod plan;
mod progress;
mod proof;
mod resume;
mod retention;
mod segment;
mod show;
mod standing;
mod store;
#[cfg(test)]
mod tests;
mod witnesses;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::builder::{PathBufValueParser, TypedValueParser as _};
use rsl_core_storage::{Disk, ToolDisk};

pub(crate) use names::is_archive;
pub(crate) use plan::{Refusal, plan};
#[cfg(test)]
pub(crate) use progress::Figures;
use progress::Progress;
pub(crate) use show::{inspect, read_votes, verify};

use crate::common::text_input::values::{address, duration, listen_address};
use crate::common::tls::TlsArgs;
use crate::common::{output, signals};

const SECOND: Duration = Duration::from_secs(1);
const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Keep a continuous backup of a running set in a directory.
///
/// It copies a whole state (a base), and then follows the log, until it is stopped. The archive lags by the
/// set's heartbeat_interval and about a second, and holds only what is committed. `rsl restore DIR` makes a
/// new set from it, `rsl inspect DIR` lists what can be restored, and `rsl verify DIR` reads all of it. Run
/// it on another machine or volume than the members. It is no member, and no write waits for it.
///
/// A base is a member's newest checkpoint, or a secondary's copy of a state on disk. If the archive needs a
/// checkpoint that no member has, the archiver asks for one. That needs the right to administer, such as the
/// secret; without it, run `rsl checkpoint`. No base is copied while a member catches up.
///
/// If the members delete log entries before they are archived, the archive has a gap, and continues from a
/// new base at once. The setting `max_logs` decides how long the archiver may be away. A set without an
/// identity is refused, and so is one with another identity or history than the archive, such as a restored
/// set. Protocol versions 1 and 2 cannot be archived. Under a legacy primary, the archive lags by three more
/// heartbeats.
///
/// Archive on a disk, and copy from there: a mounted bucket takes a file only when it is closed, and so would
/// lack the newest log. The files can be copied while the archiver runs; `rclone` needs
/// --local-no-check-updated for that. They are unencrypted, and only their owner can read them. On a full
/// disk the archiver waits. Exit code 0: stopped, or caught up with --once; 1: refused, or not caught up.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Some members: HOST:PORT (a packet port or a learn port). It finds the others, and follows their
    /// changes.
    #[arg(value_name = "MEMBER", required = true, num_args = 1.., value_parser = member_list)]
    members: Vec<MemberList>,
    /// The archive. It is created if it is missing.
    #[arg(value_parser = PathBufValueParser::new().try_map(directory))]
    dir: PathBuf,
    /// Catch up and exit, for cron. That leaves a gap if the members delete logs between two runs.
    #[arg(long)]
    once: bool,
    /// With --once, give up when nothing has moved for this long. If only a digest that confirms the new base
    /// is missing then, it warns and exits with 0.
    #[arg(long, default_value = "1m", value_name = "TIME", requires = "once", value_parser = duration(SECOND..=CENTURY))]
    timeout: Duration,
    /// Take a new base at most this often. A restore applies all entries after its base.
    #[arg(long, default_value = "1d", value_name = "TIME", value_parser = every)]
    every: Duration,
    /// Keep the newest base that is older than this, and everything after it. The default is 7d, or the time
    /// of the previous run if that is longer. 0 keeps one base, the newest.
    #[arg(long, value_name = "TIME", value_parser = keep)]
    keep: Option<Duration>,
    /// Serve /metrics for Prometheus at this address, without authentication.
    #[arg(long, value_name = "HOST:PORT", value_parser = listen_address)]
    listen: Option<SocketAddr>,
    #[command(flatten)]
    tls: TlsArgs,
}

fn every(text: &str) -> Result<Duration, String> {
    period(text, SECOND, &["M"])
}

/// Other backup programs read `6m` as six months, and a time that is too short deletes files.
fn keep(text: &str) -> Result<Duration, String> {
    period(text, Duration::ZERO, &["M", "m"])
}

/// Refuses a bare number, which may mean days, and the units in `ambiguous`, which may mean months.
fn period(text: &str, least: Duration, ambiguous: &[&str]) -> Result<Duration, String> {
    let time = duration(least..=CENTURY)(text)?;
    let units: Vec<&str> =
        text.split(|letter: char| !letter.is_alphabetic()).filter(|unit| !unit.is_empty()).collect();
    if units.is_empty() && !time.is_zero() {
        Err("it needs a unit, as in 30d or 12h".to_owned())
    } else if let Some(unit) = units.iter().find(|unit| ambiguous.contains(unit)) {
        Err(format!("{unit} can mean minutes or months: write min or months"))
    } else {
        Ok(time)
    }
}

/// The addresses in one argument.
#[derive(Clone, Debug)]
struct MemberList(Vec<String>);

fn member_list(text: &str) -> Result<MemberList, String> {
    let is_separator = |letter: char| letter == ',' || letter == ';' || letter.is_whitespace();
    let words = text.split(is_separator).filter(|word| !word.is_empty());
    let list: Vec<String> =
        words.map(|word| address(word).map(|_| word.to_owned())).collect::<Result<_, _>>()?;
    if list.is_empty() { Err("it names no member".to_owned()) } else { Ok(MemberList(list)) }
}

/// Refuses an address, which is the last argument if the directory was forgotten.
fn directory(path: PathBuf) -> Result<PathBuf, &'static str> {
    let is_address = |text: &str| !text.contains(['/', '\\']) && member_list(text).is_ok();
    if path.to_str().is_some_and(is_address) && !path.exists() {
        return Err("the last argument must be the directory of the archive");
    }
    Ok(path)
}

impl Args {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        let progress = Progress::new();
        let result = self.archive(&progress);
        progress.clear();
        match result {
            Ok(summary) => {
                output::announce(summary);
                ExitCode::SUCCESS
            }
            Err(why) => {
                output::print_error(format_args!("rsl archive: {why}"));
                ExitCode::FAILURE
            }
        }
    }

    fn archive(&self, progress: &Progress) -> Result<String, String> {
        self.tls.apply_with_environment()?;
        progress.show_warnings_of_storage();
        let signalled = progress.clone();
        signals::on_stop(move || signalled.stop())?;
        let serve = |address| progress.serve(address).map_err(|error| format!("--listen {address}: {error}"));
        let _server = self.listen.map(serve).transpose()?;
        let disk: Arc<dyn Disk> = Arc::new(ToolDisk::Private);
        archiver::run(self, &disk, progress)
    }

    fn addresses(&self) -> Vec<String> {
        self.members.iter().flat_map(|list| list.0.clone()).collect()
    }
}
