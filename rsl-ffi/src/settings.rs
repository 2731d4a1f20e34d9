//! What a machine is told before its start: settings by name and from the environment, and where its state is.

use std::ffi::{c_char, c_void};
use std::sync::atomic::Ordering;

use rsl_core::replica::{ConfigError, Setup};

use crate::codes::{RSL_E_CONFIG, RSL_E_STATE, rsl_status};
use crate::guard::Fail;
use crate::machine::{Context, Life, Machine, rsl_machine};

/// Sets any setting of docs/SETTINGS.md by its name, such as "election_delay" to "3 s", for every later rsl_machine_initialize
/// of this machine. It replaces the value in rsl_config, and an environment variable such as RSL_ELECTION_DELAY replaces both.
///
/// RSL_E_CONFIG when no setting has the name, or the value does not suit it.
///
/// # Safety
/// Pointers as the rules of this library say.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_set(
    machine: *mut rsl_machine,
    name: *const c_char,
    value: *const c_char,
) -> rsl_status {
    guard!(status, [machine = handle(machine), name = text_or_null(name), value = text_or_null(value)] {
        let (name, value) = name.zip(value).ok_or_else(|| Fail::argument("name or value is NULL"))?;
        rsl_core::settings::check(name, value).map_err(|error| Fail::new(RSL_E_CONFIG, error.to_string()))?;
        let mut settings = machine.machine.settings.lock();
        settings.retain(|(earlier, _)| earlier != name);
        settings.push((name.to_owned(), value.to_owned()));
        Ok(())
    })
}

/// Takes the defaults for new services of docs/SETTINGS.md in every later rsl_machine_initialize of this machine. Values of rsl_config
/// that differ from their legacy defaults win, and so do rsl_machine_set and the environment. Only for sets without legacy members.
/// Since ABI 1.10.
///
/// # Safety
/// `machine` is a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_use_new_service_defaults(machine: *mut rsl_machine) -> rsl_status {
    guard!(status, [machine = handle(machine)] {
        machine.machine.is_new_service.store(true, Ordering::SeqCst);
        Ok(())
    })
}

/// Makes everything durable that was executed, and returns the sequence number that is stored with it; 0 for an empty state. If it
/// cannot, it calls rsl_machine_fail. Called before each load_state, after that of a copied state, and in place of try_save_state
/// when a checkpoint is due. Nothing is executed meanwhile.
pub type rsl_make_durable_fn = Option<unsafe extern "C" fn(ctx: *mut c_void) -> u64>;

/// Says that the application keeps its state on its own disk, for every later rsl_machine_initialize; NULL takes that back. All
/// members of a set must be of one kind. The application stores the requests of a decree and rsl_machine_current_sequence in one
/// transaction, which after_execute ends. Then:
///
/// - load_state without a reader means "continue with what is committed", and only later decrees are executed. A start fails
///   when the state is ahead of the log.
/// - try_save_state is called only for a member that needs the whole state, and for a backup.
/// - load_state with a reader replaces the state, also on the thread that executes while the machine runs. Store
///   rsl_reader_sequence last, and UINT64_MAX ("half loaded") first unless all is one transaction.
///
/// RSL_E_STATE while the machine starts or runs. Since ABI 1.10.
///
/// # Safety
/// `machine` is a handle; the function is callable with `ctx` from any thread while the machine starts and runs.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_set_state_on_disk(
    machine: *mut rsl_machine,
    make_durable: rsl_make_durable_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(status, [machine = handle(machine)] {
        if matches!(machine.machine.life(), Life::Starting | Life::Running { .. }) {
            return Err(Fail::new(RSL_E_STATE, "the machine runs already"));
        }
        *machine.machine.make_durable.lock() = (make_durable, Context(ctx));
        Ok(())
    })
}

/// Adds the settings of the machine and of the environment, and opens the hardware that they name.
pub(crate) fn apply(machine: &Machine, setup: Setup) -> Result<Setup, ConfigError> {
    // rsl_config does not say which values were chosen, so those that differ from the legacy defaults count as chosen.
    let setup =
        if machine.is_new_service.load(Ordering::SeqCst) { setup.with_new_service_defaults() } else { setup };
    let settings = machine.settings.lock().clone();
    let setup = settings.iter().try_fold(setup, |setup, (name, value)| setup.set(name, value))?;
    let setup = rsl_persistent_memory::apply(setup.environment());
    rsl_rdma::apply(setup.clone()).or_else(|error| {
        tracing::error!(%error, "RSL_RDMA is ignored: all packets go over TCP");
        setup.set("rdma", "")
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rsl_core::replica::ConfigBuilder;
    use rsl_core::types::ProtocolVersion;

    use super::*;
    use crate::convert;

    /// [CABI-47] The defaults are those of Rust, and a chosen value stays.
    #[test]
    fn new_services_have_the_defaults_of_rust() {
        let node = convert::node(&convert::unknown_node()).unwrap();
        let mut given = convert::default_config(0);
        given.heart_beat_interval_sec = 7;
        let setup = Setup::new(convert::config(&given, "d").unwrap(), ProtocolVersion::V6, node.clone());
        let expected = ConfigBuilder::for_new_service("d").heartbeat_interval(Duration::from_secs(7));
        let expected = Setup::for_new_service(expected.build().unwrap(), node);
        assert_eq!(setup.with_new_service_defaults().config(), expected.config());
    }
}
