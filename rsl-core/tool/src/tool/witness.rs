//! `rsl witness`: runs a voter that needs neither the service's program nor memory for its state [V7-72].

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use rsl_core::log::Level;
use rsl_core::metrics;
use rsl_core::replica::StopReason;
use rsl_core::replicated::{Member, Settings, Witness};
use rsl_core::types::MemberId;

use crate::common::text_input::values::{listen_address, member_id};
use crate::common::tls::TlsArgs;
use crate::common::{log, output, signals};

/// A start cannot be cancelled, and may wait for minutes for a port. After a signal it gets this long.
const START_TIMEOUT: Duration = Duration::from_secs(2);

/// Run a witness, which votes without the service's program.
///
/// It breaks the tie between two sites of a `Replicated` service whose state is in memory. It stores the log
/// and copies of the checkpoints, and so all data, but never loads a state and takes no calls. See
/// docs/SITES.md#the-witness.
///
/// A founder gets the same --members as the other founders. To join a running set, start it with --address,
/// and run `rsl member add MEMBER ID@HOST:PORT --witness`. Like every member, it takes its settings from
/// variables such as RSL_SECRET_FILE. It logs to standard error, filtered by RSL_LOG (default: info). Exit
/// code 0: stopped by SIGINT or SIGTERM; 1: it could not start or continue.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("start").required(true))]
pub struct Args {
    /// The data directory. The files are in its subdirectory ID.
    directory: String,
    /// The id of the witness.
    #[arg(long, value_parser = member_id)]
    id: MemberId,
    /// The founders of the set, among them this one as ID@HOST:PORT/#witness. The list is ignored once the
    /// directory holds one.
    #[arg(long, value_name = "LIST", group = "start")]
    members: Option<String>,
    /// The address of a witness that joins a running set.
    #[arg(long, value_name = "HOST:PORT", group = "start")]
    address: Option<String>,
    /// Serve /metrics, /healthz and /readyz at this address, without authentication.
    #[arg(long, value_name = "HOST:PORT", value_parser = listen_address)]
    probes: Option<SocketAddr>,
    /// A setting of `rsl settings`, such as max_logs=20. It may be repeated. As in a service, the setting's
    /// variable overrides it.
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = setting)]
    settings: Vec<(String, String)>,
    #[command(flatten)]
    tls: TlsArgs,
}

fn setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("NAME=VALUE is expected")?;
    let name = name.trim();
    rsl_core::settings::check(name, value).map_err(|error| error.to_string())?;
    Ok((name.to_owned(), value.to_owned()))
}

impl Args {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        output::limit_waits();
        let result =
            log::to_stderr(Level::INFO).map_err(|error| format!("the log: {error}")).and_then(|log| {
                let result = self.serve();
                log.finish();
                result
            });
        let Err(why) = result else { return ExitCode::SUCCESS };
        output::print_error(format_args!("rsl witness: {why}"));
        ExitCode::FAILURE
    }

    fn settings(&self) -> Result<Settings, String> {
        // The other founders have the same list, and would take this member for one with a state.
        let founders = self.members.as_deref().and_then(|list| Member::list(list).ok()).unwrap_or_default();
        if founders.iter().any(|member| member.id() == self.id && !member.is_witness()) {
            return Err(format!(
                "--members does not mark member {0} as a witness: write {0}@HOST:PORT/#witness, in the list of \
                 every founder",
                self.id
            ));
        }
        let own = [
            ("directory", self.directory.clone()),
            ("id", self.id.to_string()),
            ("members", self.members.clone().unwrap_or_default()),
            ("address", self.address.clone().unwrap_or_default()),
        ];
        let own = own.map(|(name, value)| (name.to_owned(), value));
        let pairs = own.into_iter().chain(self.settings.clone()).chain(self.tls.as_settings()?);
        Settings::named(pairs).map_err(|error| error.to_string())
    }

    fn serve(&self) -> Result<(), String> {
        let settings = self.settings()?;
        let (sender, started) = mpsc::channel::<Arc<Witness>>();
        signals::on_stop(move || match started.recv_timeout(START_TIMEOUT) {
            Ok(witness) => witness.replica().unload(),
            Err(RecvTimeoutError::Timeout) => std::process::exit(0),
            // The process is ending already.
            Err(RecvTimeoutError::Disconnected) => {}
        })?;
        // The probes answer while the directory is still being read.
        let listen =
            |address| metrics::Server::start(address).map_err(|error| format!("--probes {address}: {error}"));
        let _probes = self.probes.map(listen).transpose()?;

        let witness = Arc::new(Witness::start(settings).map_err(|error| error.to_string())?);
        let _ = sender.send(Arc::clone(&witness));
        drop(sender);
        match witness.wait() {
            Some(StopReason::Unloaded) | None => Ok(()),
            Some(reason) => Err(format!(
                "it has ended and must be started again ({reason:?}; see docs/RECOVERY.md#a-member-is-down)"
            )),
        }
    }
}
