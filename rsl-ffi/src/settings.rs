//! Settings by name and from the environment.

use std::ffi::c_char;

use rsl_core::replica::{ConfigError, Setup};

use crate::codes::{RSL_E_CONFIG, rsl_status};
use crate::guard::Fail;
use crate::machine::{Machine, rsl_machine};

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

/// Adds the settings of the machine and of the environment, and opens the hardware that they name.
pub(crate) fn apply(machine: &Machine, setup: Setup) -> Result<Setup, ConfigError> {
    let settings = machine.settings.lock().clone();
    let setup = settings.iter().try_fold(setup, |setup, (name, value)| setup.set(name, value))?;
    let setup = rsl_persistent_memory::apply(setup.environment());
    rsl_rdma::apply(setup.clone()).or_else(|error| {
        tracing::error!(%error, "RSL_RDMA is ignored: all packets go over TCP");
        setup.set("rdma", "")
    })
}
