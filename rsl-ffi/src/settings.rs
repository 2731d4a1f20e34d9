//! The calls that configure a machine before it starts: settings by name, settings from the environment, and
//! whether its state is on disk.

use std::ffi::{c_char, c_void};
use std::sync::atomic::Ordering;

use rsl_core::replica::{ConfigError, Setup, StoredPosition};
use rsl_core::types::{Decree, SetId};

use crate::codes::{RSL_E_CONFIG, RSL_E_STATE, rsl_status};
use crate::guard::Fail;
use crate::machine::{Context, Life, Machine, rsl_machine};
use crate::queries::RSL_SET_ID_SIZE;

/// Changes a setting by name, for example "election_delay" to "3 s". docs/SETTINGS.md lists the names. The
/// value applies to every later `rsl_machine_initialize` of this machine, and overrides the value in
/// `rsl_config`. An environment variable such as `RSL_ELECTION_DELAY` overrides both.
///
/// Errors: RSL_E_CONFIG when no setting has the name, or the value does not suit it.
///
/// # Safety
/// All pointers follow the rules of this library.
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

/// Makes every later rsl_machine_initialize of this machine use the defaults for new services (see
/// docs/SETTINGS.md). They are overridden by rsl_machine_set, by the environment, and by any value in
/// rsl_config that differs from its legacy default. Use this only in sets without legacy members.
///
/// These defaults change the contract of the callbacks, so a ported service should call
/// rsl_machine_use_fast_defaults instead. The process still ends after a handover or the copy of a
/// checkpoint, unless you set reload_in_place.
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

/// Like rsl_machine_use_new_service_defaults, but for a ported service. It applies only the defaults that
/// speed up writes and fail-overs without changing any callback's contract (see docs/FFI.md). Use it only in
/// sets without legacy members. If the service's own leases depend on the election delay, set election_delay
/// with rsl_machine_set, which keeps fast_failover off.
///
/// # Safety
/// `machine` is a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_use_fast_defaults(machine: *mut rsl_machine) -> rsl_status {
    guard!(status, [machine = handle(machine)] {
        machine.machine.has_fast_defaults.store(true, Ordering::SeqCst);
        Ok(())
    })
}

/// Persists all executed requests, and returns the stored sequence number, or 0 for an empty state. On
/// failure, the callback must call rsl_machine_fail. The library calls it before each load_state, after
/// loading a copied state, and instead of try_save_state when a checkpoint is due. No request is executed
/// during the call.
pub type rsl_make_durable_fn = Option<unsafe extern "C" fn(ctx: *mut c_void) -> u64>;

/// Declares that the application persists its own state on disk. This applies to every later
/// rsl_machine_initialize, and a NULL function switches back to a state in memory. All members of a set must
/// use the same mode. The application stores a decree's requests and rsl_machine_current_sequence in one
/// transaction, and commits it in after_execute. The callbacks change as follows:
///
/// - load_state without a reader means "continue with what is committed", and only later decrees are
///   executed. A start fails when the state is ahead of the log.
/// - try_save_state is called only for a member that needs the whole state, and for a backup.
/// - load_state with a reader replaces the state. It may also be called while the machine runs, on the thread
///   that executes requests. Unless the whole load is one transaction, first store `UINT64_MAX` ("half
///   loaded") as the sequence number. In either case, store the result of `rsl_reader_sequence` last.
///
/// The state of another set is recognized only with rsl_machine_set_state_on_disk_with_id.
///
/// Errors: RSL_E_STATE while the machine starts or runs.
///
/// # Safety
/// `machine` is a handle; the function is callable with `ctx` from any thread while the machine starts and
/// runs.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_set_state_on_disk(
    machine: *mut rsl_machine,
    make_durable: rsl_make_durable_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(status, [machine = handle(machine)] {
        set_store(&machine.machine, make_durable.map(|function| Store::WithoutId(function, Context(ctx))))
    })
}

/// As rsl_make_durable_fn. It also fills set_id with the id of the set, which the application has stored
/// together with the sequence number. The RSL_SET_ID_SIZE bytes of set_id are zero on entry, and stay zero if
/// no id is stored.
pub type rsl_make_durable_with_id_fn = Option<unsafe extern "C" fn(ctx: *mut c_void, set_id: *mut u8) -> u64>;

/// Like `rsl_machine_set_state_on_disk`, but the application also stores the id of the set, from
/// `rsl_machine_get_set_id`. It must write that id in every transaction that stores a sequence number. A
/// start then fails when the state belongs to another set. If both functions are called, the later call wins.
///
/// Errors: RSL_E_STATE while the machine starts or runs.
///
/// # Safety
/// `machine` is a handle; the function is callable with `ctx` from any thread while the machine starts and
/// runs.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_machine_set_state_on_disk_with_id(
    machine: *mut rsl_machine,
    make_durable: rsl_make_durable_with_id_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(status, [machine = handle(machine)] {
        set_store(&machine.machine, make_durable.map(|function| Store::WithId(function, Context(ctx))))
    })
}

/// The function that makes a state on disk durable, with its context.
#[derive(Clone, Copy)]
pub(crate) enum Store {
    WithoutId(unsafe extern "C" fn(*mut c_void) -> u64, Context),
    WithId(unsafe extern "C" fn(*mut c_void, *mut u8) -> u64, Context),
}

impl Store {
    /// Calls the application's function that makes its state durable, and returns the stored position that
    /// the function reports.
    ///
    /// # Safety
    /// The machine is starting or running, and the application still takes callbacks.
    pub(crate) unsafe fn make_durable(self) -> StoredPosition {
        let mut set = [0; RSL_SET_ID_SIZE];
        // SAFETY: the application promised that the function is callable with its context now; `set` has the
        // size that the function expects.
        let sequence = unsafe {
            match self {
                Store::WithoutId(function, ctx) => function(ctx.0),
                Store::WithId(function, ctx) => function(ctx.0, set.as_mut_ptr()),
            }
        };
        StoredPosition { set: SetId::from_bytes(set), decree: Decree(sequence) }
    }
}

fn set_store(machine: &Machine, store: Option<Store>) -> Result<(), Fail> {
    if matches!(machine.life(), Life::Starting | Life::Running { .. }) {
        return Err(Fail::new(RSL_E_STATE, "the machine runs already"));
    }
    *machine.store.lock() = store;
    Ok(())
}

/// Adds the machine's settings and the environment's settings to `setup`. Also sets up persistent memory and
/// RDMA, if the settings ask for them.
pub(crate) fn apply(machine: &Machine, setup: Setup) -> Result<Setup, ConfigError> {
    // rsl_config does not say which values the application has set, so a value counts as set if it differs
    // from the legacy default.
    let setup = if machine.is_new_service.load(Ordering::SeqCst) {
        setup.with_new_service_defaults()
    } else if machine.has_fast_defaults.load(Ordering::SeqCst) {
        setup.with_fast_defaults()
    } else {
        setup
    };
    let settings = machine.settings.lock().clone();
    let setup = settings.iter().try_fold(setup, |setup, (name, value)| setup.set(name, value))?;
    let setup = rsl_persistent_memory::apply(setup.environment().read_environment());
    rsl_rdma::apply(setup.clone()).or_else(|error| {
        tracing::error!(%error, "RSL_RDMA is ignored: all packets go over TCP");
        setup.set("rdma", "")
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rsl_core::replica::{ConfigBuilder, StateMachine};
    use rsl_core::types::ProtocolVersion;

    use super::*;
    use crate::convert;

    /// [CABI-49] [CABI-51] The later declaration counts, and the one without `_with_id` reports no id.
    #[test]
    fn a_position_has_an_id_only_if_the_application_reports_one() {
        unsafe extern "C" fn without_id(_: *mut c_void) -> u64 {
            5
        }
        unsafe extern "C" fn with_id(_: *mut c_void, set_id: *mut u8) -> u64 {
            // SAFETY: the library passes that many bytes.
            unsafe { set_id.write_bytes(7, RSL_SET_ID_SIZE) };
            6
        }
        let ctx = std::ptr::null_mut();
        // SAFETY: zeroes are a table without callbacks, and the other pointers are valid.
        unsafe {
            let mut handle = rsl_machine { machine: Machine::new(std::mem::zeroed(), ctx) };
            let machine = std::sync::Arc::clone(&handle.machine);
            let position = || machine.stored_position().unwrap().map(|found| (found.set, found.decree.0));
            crate::guard::register_handle(&raw const handle);
            rsl_machine_set_state_on_disk_with_id(&raw mut handle, Some(with_id), ctx);
            assert_eq!(position(), Some((SetId::from_bytes([7; 16]), 6)));
            rsl_machine_set_state_on_disk(&raw mut handle, Some(without_id), ctx);
            assert_eq!(position(), Some((None, 5)));
            rsl_machine_set_state_on_disk_with_id(&raw mut handle, None, ctx);
            assert_eq!(position(), None);
            crate::guard::unregister_handle(&raw const handle);
        }
    }

    /// [CABI-54] Nothing else changes: above all, no `reload_in_place`, and the application is still asked
    /// about messages.
    #[test]
    fn the_fast_defaults_leave_the_callbacks_alone() {
        let node = convert::node(&convert::unknown_node()).unwrap();
        let setup =
            Setup::new(convert::config(&convert::default_config(0), "d").unwrap(), ProtocolVersion::V6, node);
        let fast = [
            ("new_leader_grace_period", "2 s"),
            ("heartbeat_interval", "1 s"),
            ("election_delay", "0.7 s"),
            ("vote_retry_interval", "1 s"),
            ("checkpoint_query_interval", "1 s"),
            ("fast_failover", "on"),
            ("zeroed_log", "on"),
        ];
        let expected =
            fast.iter().fold(setup.clone(), |setup, (name, value)| setup.set(name, value).unwrap());
        assert_eq!(setup.clone().with_fast_defaults().config(), expected.config());
        let with_leases = setup.with_fast_defaults().set("election_delay", "10 s").unwrap();
        let expected = expected.fast_failover(false).set("election_delay", "10 s").unwrap();
        assert_eq!(with_leases.config(), expected.config());
    }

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
