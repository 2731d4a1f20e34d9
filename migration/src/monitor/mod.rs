//! `rsl monitor`: polls the status of legacy and new replicas without changing anything on them.

mod advice;
mod health;
mod history;
mod terminal;
mod web;

use std::io::IsTerminal as _;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use migration::output;
use migration::tls::TlsArgs;
use parking_lot::Mutex;

use crate::ask::ask_all;
use advice::against_swap;
use history::{History, Sample};

/// Watch a set of replicas, old or new: who leads, who lags, and what to do about it.
///
/// Each HOST:PORT is a learn port (the packet port + 1 unless configured otherwise). Name all members of the set. In a
/// terminal the view is renewed until `q` is typed. With --listen it is a web page, which also has /metrics for
/// Prometheus, so that legacy replicas get metrics without being touched.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Learn ports of all members.
    #[arg(required = true, value_name = "HOST:PORT")]
    replicas: Vec<String>,
    /// Seconds between two looks at the replicas.
    #[arg(long, default_value_t = 2.0, value_name = "SECONDS", value_parser = interval)]
    interval: f64,
    /// Serve a web page and /metrics at this address, such as 127.0.0.1:9465. There is no authentication.
    #[arg(long, value_name = "ADDRESS:PORT")]
    listen: Option<SocketAddr>,
    /// Say whether one replica may be stopped now and swapped for another version: exit code 0, or 1 with the reasons.
    #[arg(long, conflicts_with = "listen")]
    ready_for_swap: bool,
    #[command(flatten)]
    tls: TlsArgs,
}

fn interval(text: &str) -> Result<f64, String> {
    let seconds: f64 = text.trim().parse().map_err(|_| "not a number".to_owned())?;
    if (0.2..=3600.0).contains(&seconds) { Ok(seconds) } else { Err("it has to be 0.2 to 3600".to_owned()) }
}

/// The timeout for polling one replica.
const TIMEOUT: Duration = Duration::from_secs(3);

impl Args {
    /// Monitors the replicas until the user quits.
    pub(crate) fn run(self) -> ExitCode {
        if let Err(why) = self.tls.apply() {
            output::print_error(format_args!("rsl monitor: {why}"));
            return ExitCode::from(2);
        }
        let history = History::new(self.replicas.clone());
        if self.ready_for_swap {
            return self.judge(history);
        }
        let history = Arc::new(Mutex::new(history));
        let (watched, interval) = (Arc::clone(&history), Duration::from_secs_f64(self.interval));
        look(&history);
        let looking = std::thread::Builder::new().spawn(move || {
            // This thread runs until the process exits.
            loop {
                std::thread::sleep(interval);
                look(&watched);
            }
        });
        let shown = match self.listen {
            _ if looking.is_err() => looking.map(drop),
            Some(address) => web::serve(address, history),
            None if std::io::stdout().is_terminal() => terminal::show(&history),
            None => {
                output::print(terminal::plain(&history.lock()));
                return ExitCode::SUCCESS;
            }
        };
        match shown {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                output::print_error(format_args!("rsl monitor: {error}"));
                ExitCode::FAILURE
            }
        }
    }

    /// Decides whether the set is ready for a swap. Polls twice, because a hung replica can still
    /// answer once.
    fn judge(&self, mut history: History) -> ExitCode {
        let mut reasons = Vec::new();
        for look in 0..2 {
            if look > 0 {
                std::thread::sleep(Duration::from_secs_f64(self.interval));
            }
            history.add(sample(&self.replicas));
            for reason in against_swap(&history) {
                if !reasons.contains(&reason) {
                    reasons.push(reason);
                }
            }
        }
        if reasons.is_empty() {
            output::print_line("ready: any one replica may be stopped and swapped; secondaries first");
            return ExitCode::SUCCESS;
        }
        output::print_line("not ready:");
        for reason in reasons {
            output::print_line(format_args!("  {reason}"));
        }
        ExitCode::FAILURE
    }
}

fn sample(addresses: &[String]) -> Sample {
    let answers = ask_all(addresses, TIMEOUT);
    Sample::new(Instant::now(), answers)
}

fn look(history: &Mutex<History>) {
    let addresses = history.lock().addresses.clone();
    let sample = sample(&addresses);
    history.lock().add(sample);
}
