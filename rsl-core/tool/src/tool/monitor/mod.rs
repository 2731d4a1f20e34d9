//! `rsl monitor`: polls the status of legacy and new replicas without changing anything on them.

pub(super) mod advice;
mod health;
pub(super) mod history;
pub(super) mod swap;
mod terminal;
pub(super) mod watcher;
mod web;

use std::io::IsTerminal as _;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::common::output;
use crate::common::text_input::values::{duration, listen_address};
use crate::common::tls::TlsArgs;
use history::History;
use watcher::Watcher;

/// Watch a set of replicas, old or new: who leads, who lags, and what to do about it.
///
/// Each HOST:PORT is a member's learn port or packet port. The other members are added as far as the set
/// tells them. In a terminal the view is renewed until `q` is typed. With --listen it is a web page, which
/// also has /metrics for Prometheus, so that legacy replicas get metrics without being touched.
///
/// If you redirect the output, the monitor prints one report and exits. Legacy members delay that by a few
/// seconds. The set is `down` if it has no primary, or the monitor reaches no majority. It is `degraded` if a
/// member is not ready or the report has a warning, and `healthy` otherwise.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Members of the set.
    #[arg(required = true, value_name = "HOST:PORT", value_delimiter = ',')]
    replicas: Vec<String>,
    /// The time between two looks at the replicas, such as 2s or 500ms.
    #[arg(long, default_value = "2s", value_name = "TIME", value_parser = duration(Duration::from_millis(200)..=Duration::from_secs(3600)))]
    interval: Duration,
    /// Serve a web page and /metrics at this address, such as 127.0.0.1:9465. There is no authentication.
    #[arg(long, value_name = "HOST:PORT", value_parser = listen_address)]
    listen: Option<SocketAddr>,
    /// Say whether one replica may be stopped now: exit code 0, or 1 with the reasons. `rsl roll` makes this
    /// check before each restart.
    #[arg(long, conflicts_with = "listen")]
    ready_for_swap: bool,
    #[command(flatten)]
    tls: TlsArgs,
}

impl Args {
    /// Monitors the replicas until the user quits.
    pub fn run(self) -> ExitCode {
        if let Err(why) = self.tls.apply_with_environment() {
            output::print_error(format_args!("rsl monitor: {why}"));
            return ExitCode::from(2);
        }
        let mut watcher = Watcher::new(History::new(self.replicas.clone()));
        let history = Arc::clone(&watcher.history);
        let interval = self.interval;
        watcher.poll();
        if self.ready_for_swap {
            return report_swap_readiness(watcher, interval);
        }
        if self.listen.is_none() && !std::io::stdout().is_terminal() {
            return report_once(watcher, interval);
        }
        let poller = std::thread::Builder::new().spawn(move || {
            // This thread runs until the process exits.
            loop {
                std::thread::sleep(interval);
                watcher.poll();
            }
        });
        let shown = poller.and_then(|_| match self.listen {
            Some(address) => web::serve(address, history),
            None => terminal::show(&history),
        });
        match shown {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                output::print_error(format_args!("rsl monitor: {error}"));
                ExitCode::FAILURE
            }
        }
    }
}

/// Prints one report. It may first take more samples, because only a rising decree shows that a legacy member
/// works.
fn report_once(mut watcher: Watcher, interval: Duration) -> ExitCode {
    let begun = Instant::now();
    let awaits_progress =
        |history: &History| swap::obstacles(history).is_empty() && !swap::stalls(history).is_empty();
    while begun.elapsed() < swap::PROGRESS_WINDOW && awaits_progress(&watcher.history.lock()) {
        std::thread::sleep(interval);
        watcher.poll();
    }
    output::print(terminal::plain(&watcher.history.lock()));
    ExitCode::SUCCESS
}

/// Decides whether the set is ready for a swap. It looks at least twice, and until every member has advanced.
fn report_swap_readiness(mut watcher: Watcher, interval: Duration) -> ExitCode {
    let begun = Instant::now();
    let history = Arc::clone(&watcher.history);
    let mut reasons = swap::obstacles(&history.lock());
    loop {
        std::thread::sleep(interval);
        watcher.poll();
        let history = history.lock();
        // An obstacle counts if any sample has shown it.
        let new_obstacles: Vec<String> =
            swap::obstacles(&history).into_iter().filter(|obstacle| !reasons.contains(obstacle)).collect();
        reasons.extend(new_obstacles);

        // A stall counts only after the whole window, because the member may still advance.
        let stalls = swap::stalls(&history);
        if begun.elapsed() >= swap::PROGRESS_WINDOW {
            reasons.extend(stalls);
            break;
        }
        let has_obstacle = !reasons.is_empty();
        let all_have_advanced = stalls.is_empty();
        if has_obstacle || all_have_advanced {
            break;
        }
    }

    let is_ready = reasons.is_empty();
    output::print_line(if is_ready {
        "ready: any one replica may be stopped and swapped; secondaries first"
    } else {
        "not ready:"
    });
    for reason in &reasons {
        output::print_line(format_args!("  {reason}"));
    }
    if history.lock().members.is_none() {
        output::print_line(
            "note: no replica can tell the present members, so this holds only if all of them were named",
        );
    }
    if is_ready { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
