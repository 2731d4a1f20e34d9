//! `rsl legacy-model`: a host that runs the model of the legacy library. As in legacy, a failed
//! assertion ends the process immediately.

use std::sync::Arc;

use legacy_model::{LegacyModel, NoStart};
use rsl_core::replica::{Config, Replica, Setup, StartError, StateMachine};
use rsl_core::types::{Instant, MemberId, ProtocolVersion};
use rsl_core_protocol::engine::{
    Consensus, Direction, Effect, Event, Output, Parameters, Restart, Role, Status, StopReason,
};
use rsl_core_storage::{Directory, RestoreError, RestoreSettings, RestoreTarget, Restored, data_directory};
use rsl_tool::common::output;
use rsl_tool::tool::inspect::dir::WorkingDir;

/// Exit code of a failed assertion [API-118].
const ASSERTION: i32 = 1;

/// Wraps the model so that a failed assertion ends the process, without aborting requests or
/// running further callbacks.
///
/// Effects from earlier in the same turn still take place, because legacy's appends are synchronous
/// and its messages are already with the network thread. The process therefore exits on the next
/// turn, which is scheduled immediately.
#[derive(Debug)]
struct MortalModel {
    model: LegacyModel,
    /// The time and message of the failed assertion.
    death: Option<(Instant, String)>,
}

impl Consensus for MortalModel {
    fn open(parameters: Parameters, restart: Restart, seed: u64, now: Instant) -> Self {
        MortalModel { model: LegacyModel::open(parameters, restart, seed, now), death: None }
    }

    fn handle(&mut self, now: Instant, mut events: Vec<Event>, output: &mut Output) {
        if let Some((_, why)) = &self.death {
            die(why);
        }
        // Status queries on the learn port run no turn, because a paused replica gets them too. A due timer
        // still runs one, since the driver then adds the state of the links to the events.
        events.retain(LegacyModel::knows);
        let is_query = |event: &Event| matches!(event, Event::Message { from, .. } if from.direction == Direction::Learn);
        if !events.is_empty() && events.iter().all(is_query) {
            self.model.take_aside(now, events, &mut output.effects);
        } else {
            self.model.handle(now, events, output);
        }
        output.effects.retain(|effect| match effect {
            Effect::Stop(StopReason::Panicked(why)) => {
                self.death = Some((now, why.clone()));
                false
            }
            _ => true,
        });
    }

    fn deadline(&self) -> Option<Instant> {
        self.death.as_ref().map(|(at, _)| *at).or_else(|| self.model.deadline())
    }

    fn version(&self) -> ProtocolVersion {
        self.model.version()
    }

    fn status(&self) -> Status {
        self.model.status()
    }

    fn role(&self) -> Role {
        self.model.role()
    }

    fn is_primary(&self) -> bool {
        self.model.is_primary()
    }
}

/// Starts the replica `member` with the model as its consensus core.
pub(super) fn start(
    setup: Setup,
    member: MemberId,
    machine: Arc<dyn StateMachine>,
) -> Result<Replica, StartError> {
    check_names(setup.config(), member)?;
    Replica::start_core::<MortalModel>(setup, machine, restore)
}

/// Fails if a file name, such as the guard file's, would make legacy fail. This must run first,
/// because opening the directory would replay the journal and remove the guard [STOR-5].
fn check_names(config: &Config, member: MemberId) -> Result<(), StartError> {
    let path = data_directory(config.working_dir(), member, config.member_id_in_working_dir())?;
    // The start creates a missing directory, and reports one that cannot be read.
    let Ok(dir) = WorkingDir::open(&path) else { return Ok(()) };
    let refused =
        |name| StartError::Restore(format!("{}: a name without a number", path.join(name).display()));
    dir.legacy_numbers().map(drop).map_err(refused)
}

/// Restores as legacy does, and exits the process where legacy would crash.
fn restore(
    directory: &Directory,
    settings: &RestoreSettings,
    target: &mut dyn RestoreTarget,
) -> Result<Restored, RestoreError> {
    legacy_model::restore(directory, settings, target).map_err(|no_start| match no_start {
        NoStart::Failed(error) => error,
        NoStart::Died(why) => die(&why),
    })
}

fn die(why: &str) -> ! {
    output::announce(format_args!("Assert -- legacy model, 0: {why}"));
    output::print_error(format_args!("rsl legacy-model: {why}"));
    std::process::exit(ASSERTION)
}
