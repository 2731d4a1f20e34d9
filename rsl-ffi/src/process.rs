//! Settings of the whole process.

use std::ffi::{c_char, c_void};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use rsl_core::replica::{Tls, TlsError, end_idle_threads};

use crate::callbacks::rsl_callbacks;
use crate::codes::{RSL_E_NOT_FOUND, RSL_E_TLS, rsl_status};
use crate::convert;
use crate::fatal::{MINIDUMPS, fatal};
use crate::guard::{Fail, Inside, inside_process_callback, last_error};
use crate::log;
use crate::machine::{Life, Machine, rsl_machine};
use crate::types::{
    RSL_EXIT_REASON_FATAL, rsl_config, rsl_engine_status, rsl_exit_policy, rsl_health, rsl_init_params,
    rsl_log_file, rsl_log_record, rsl_member_view, rsl_node, rsl_spawn, rsl_stats,
};

/// The major version of the ABI. It rises with changes that break callers.
pub const RSL_ABI_MAJOR: u32 = 1;
/// The minor version of the ABI. It rises with additions.
pub const RSL_ABI_MINOR: u32 = 23;

/// The longest wait for idle threads to end. A thread may hang on a disk or in a name look-up.
const IDLE_THREADS_TIMEOUT: Duration = Duration::from_secs(5);

/// Machines listen on all addresses.
pub(crate) static LISTEN_ON_ALL: AtomicBool = AtomicBool::new(false);

static EXIT_POLICY: RwLock<ExitPolicy> = RwLock::new(ExitPolicy { policy: None });

/// The application's callback that decides whether the library may end the process.
#[derive(Clone, Copy)]
pub(crate) struct ExitPolicy {
    pub(crate) policy: Option<rsl_exit_policy>,
}

// SAFETY: the function and its context may be used from any thread, as `rsl_set_exit_policy` demands.
unsafe impl Send for ExitPolicy {}
// SAFETY: `rsl_set_exit_policy` requires that the function and its context can be used from any thread.
unsafe impl Sync for ExitPolicy {}

pub(crate) fn exit_policy() -> ExitPolicy {
    *EXIT_POLICY.read()
}

impl ExitPolicy {
    /// Calls the application's `on_exit` callback. A result other than zero means that the application does
    /// not want the process to end.
    pub(crate) fn ask(self, machine: *mut rsl_machine, reason: i32, exit_code: i32) -> i32 {
        let policy = crate::domains::policy_of(machine).unwrap_or(self).policy;
        let Some(policy) = policy else { return 0 };
        let Some(on_exit) = policy.on_exit else { return 0 };
        let _inside = Inside::enter();
        // SAFETY: `rsl_set_exit_policy` requires a function that is callable with its context from any
        // thread.
        let keep = unsafe { on_exit(policy.ctx, machine, reason, exit_code) };
        if reason == RSL_EXIT_REASON_FATAL { 0 } else { keep }
    }
}

/// Returns the ABI version of the library, as `major << 16 | minor`. A caller should compare it with the
/// version that the caller was compiled for, and refuse to run if the library's major version differs or its
/// minor version is lower.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_abi_version() -> u32 {
    RSL_ABI_MAJOR << 16 | RSL_ABI_MINOR
}

/// Returns the size of a struct, so that callers can test their own definitions. `which` selects the struct:
/// 0 rsl_node, 1 rsl_member_view, 2 rsl_config, 3 rsl_health, 4 rsl_stats, 5 rsl_callbacks, 6 rsl_spawn, 7
/// rsl_log_record, 8 rsl_init_params, 9 rsl_exit_policy, 10 rsl_engine_status, 11 rsl_log_file. For any other
/// value, the result is 0.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_struct_size(which: i32) -> u64 {
    let sizes = [
        size_of::<rsl_node>(),
        size_of::<rsl_member_view>(),
        size_of::<rsl_config>(),
        size_of::<rsl_health>(),
        size_of::<rsl_stats>(),
        size_of::<rsl_callbacks>(),
        size_of::<rsl_spawn>(),
        size_of::<rsl_log_record>(),
        size_of::<rsl_init_params>(),
        size_of::<rsl_exit_policy>(),
        size_of::<rsl_engine_status>(),
        size_of::<rsl_log_file>(),
    ];
    usize::try_from(which).ok().and_then(|which| sizes.get(which)).map_or(0, |size| *size as u64)
}

/// Fills `config` with the legacy defaults, and sets `working_dir` to NULL. The caller must set `struct_size`
/// first.
///
/// # Safety
/// `config` is valid for as many bytes as its `struct_size` says.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_config_defaults(config: *mut rsl_config) -> rsl_status {
    guard!(status, [config = out_sized(config)] {
        config.set(&convert::default_config(0));
        Ok(())
    })
}

/// Installs logging and notifications. A later call replaces the settings. The call is optional: without it,
/// the diagnostic log goes to standard error. The library copies the strings in `params`, and keeps the
/// function pointers.
///
/// Errors: RSL_E_IO when the log files cannot be opened: nothing is logged then, but notifications are still
/// delivered.
///
/// # Safety
/// `params` follows the pointer rules of this library; its functions are callable from any thread until the
/// process ends or they are replaced.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_init(params: *const rsl_init_params) -> rsl_status {
    guard!(status, [params = sized(params)] {
        // SAFETY: the caller passes a string or NULL.
        let path = unsafe { crate::guard::path_or_null(params.log_path) };
        let path = path.map_err(|fail| fail.about("log_path"))?;
        log::install(&params, path.as_deref())
    })
}

/// Sets whether log entries of the levels Warning, Error and Alert are also passed to the notify function (1)
/// or not (0), regardless of the log's destination. The entry's fields become the message. The notify
/// function may then run on any thread of the library, and blocks that thread. The setting applies to the
/// whole process, and may be changed at any time.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_notify_warnings(yes: i32) {
    guard!((), [] {
        log::notify_warnings(yes != 0);
        Ok(())
    });
}

/// Turns the diagnostic log off until the next rsl_init. If all machines have stopped, it also stops all
/// threads of the library. When called from a log, notify or exit-policy callback, it only logs an error.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_shutdown() {
    guard!((), [] {
        if inside_process_callback() {
            tracing::error!("shutdown must not be called from this callback");
            return Ok(());
        }
        crate::metrics::stop();
        if Machine::all().iter().all(|machine| machine.life() == Life::Idle) {
            Tls::process().stop_watching();
            if let Err(threads) = end_idle_threads(IDLE_THREADS_TIMEOUT) {
                tracing::warn!(?threads, "threads of the library are left");
            }
        }
        log::uninstall();
        Ok(())
    });
}

/// Sets the exit policy, which is asked before the library ends the process; NULL removes it. The struct is
/// copied.
///
/// # Safety
/// `policy_or_null` follows the pointer rules of this library; its function is callable from any thread until
/// it is replaced.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_set_exit_policy(policy_or_null: *const rsl_exit_policy) -> rsl_status {
    guard!(status, [policy = sized_or_null(policy_or_null)] {
        EXIT_POLICY.write().policy = policy;
        Ok(())
    })
}

/// Sets how a failed assertion ends the process. With 1, the default, it exits with code 1. With 0, it
/// aborts, so that the system can write a dump; on Windows it raises exception 1653.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_set_minidump_enabled(on: i32) {
    MINIDUMPS.store(on != 0, Ordering::Relaxed);
}

/// Machines that are initialised from now on listen on all addresses, and connect from any address. This
/// cannot be undone.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_enable_listen_on_all_ips() {
    LISTEN_ON_ALL.store(true, Ordering::Relaxed);
}

/// Microseconds since the system has started, on a monotonic clock.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_tick_count_us() -> u64 {
    static ORIGIN: OnceLock<(Duration, Instant)> = OnceLock::new();
    let (uptime, at) = ORIGIN.get_or_init(|| (crate::system::uptime(), Instant::now()));
    u64::try_from((*uptime + at.elapsed()).as_micros()).unwrap_or(u64::MAX)
}

/// Computes the 64-bit checksum of `data`, with the algorithm that protects messages, log entries and
/// checkpoints. Returns 0 if data is NULL and len is not 0.
///
/// # Safety
/// `data` is valid for `len` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_checksum(data: *const c_void, len: usize) -> u64 {
    guard!(0, [data = bytes(data, len)] { Ok(rsl_core::checksum(data)) })
}

/// Copies the message for the last negative result on this thread into buffer. RSL_INVALID_PARAMETER has a
/// message too. The message is truncated to fit, and NUL-terminated. Returns its full length
/// without the NUL.
///
/// # Safety
/// `buffer` is NULL or valid for `cap` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_last_error(buffer: *mut c_char, cap: usize) -> usize {
    let text = last_error();
    if !buffer.is_null() {
        copy_text(&text, buffer, cap);
    }
    text.len()
}

/// Copies as much of `text` as fits into the caller's buffer, and ends it with a NUL.
pub(crate) fn copy_text(text: &str, buffer: *mut c_char, cap: usize) {
    guard!((), [target = buffer(buffer.cast::<u8>(), cap)] {
        if let Some(max_len) = target.len().checked_sub(1) {
            let len = text.len().min(max_len);
            target[..len].copy_from_slice(&text.as_bytes()[..len]);
            target[len] = 0;
        }
        Ok(())
    });
}

/// Ends the process in the same way as a failed assertion of the library. It writes a log entry, sends a
/// notification, prints a line on standard output, calls the exit policy, and exits with code 1. Use it if
/// the caller cannot continue, for example after a callback has caught an exception. It does not return.
///
/// # Safety
/// `what` is a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_fatal(what: *const c_char) {
    let text = guard!(None, [what = text(what)] { Ok(Some(what.to_owned())) });
    fatal(text.as_deref().unwrap_or("rsl_fatal"));
}

/// Lets a language binding write an entry to the log. level: 0 Debug, 1 Info, 3 Warning, 4 Error; others are
/// taken as Error.
///
/// # Safety
/// `title` is a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_log(level: i32, title: *const c_char) -> rsl_status {
    guard!(status, [title = text(title)] {
        match level {
            log::LEVEL_DEBUG => tracing::debug!("{title}"),
            log::LEVEL_INFO => tracing::info!("{title}"),
            log::LEVEL_WARNING => tracing::warn!("{title}"),
            _ => tracing::error!("{title}"),
        }
        Ok(())
    })
}

/// Runs the built-in resolver, which looks up the node's host name unless the node already has an address.
/// Returns RSL_E_NOT_FOUND if no address is found, or if the node has no port. If the first address is an
/// IPv6 address, the call succeeds and `ip` stays 0.
///
/// # Safety
/// `node` can be read and written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_resolve_node(node: *mut rsl_node) -> rsl_status {
    guard!(status, [given = borrow(node), target = out(node)] {
        let mut found = convert::node(given)?;
        if !rsl_core::replica::default_resolve(&mut found) {
            return Err(Fail::new(RSL_E_NOT_FOUND, "no address"));
        }
        let ip = u32::from_ne_bytes(found.ip.octets());
        target.set(rsl_node { ip, ..*given });
        Ok(())
    })
}

/// Protects all connections from now on: packets, log and checkpoint transfers. Accepts peers whose
/// certificate has one of the two thumbprints (40 hexadecimal digits, or 64 of SHA-256), and presents the
/// first of these certificates that is available locally with its private key. Passing NULL for both
/// thumbprints turns TLS off, unless accepted certificate subjects are configured.
///
/// RSL_E_TLS: a thumbprint is malformed, or no usable certificate matches a thumbprint. Earlier settings stay
/// in force; if there are none, every connection is refused and no machine starts until a call succeeds.
///
/// # Safety
/// The strings are NULL or end with a NUL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_tls_set_thumbprints(
    a_or_null: *const c_char,
    b_or_null: *const c_char,
    validate_chain: i32,
    check_revocation: i32,
) -> rsl_status {
    // Pass invalid UTF-8 on as a malformed thumbprint. Rejecting the argument here could leave the
    // connections unencrypted.
    guard!(status, [a = any_text_or_null(a_or_null), b = any_text_or_null(b_or_null)] {
        // Treat an empty string, such as a blank entry in a configuration file, as no thumbprint [HARD-704].
        let [a, b] = [a.as_deref(), b.as_deref()].map(|text| text.filter(|text| !text.is_empty()));
        Tls::process().set_thumbprints(a, b, validate_chain != 0, check_revocation != 0).map_err(refused)
    })
}

/// Accepts peers by the subject and the issuer of their certificate. For each subject, a `parents` argument
/// lists the thumbprints of the allowed issuers, separated by semicolons. A subject without such a list is
/// rejected. If consider_whitelist is set, peers that match rsl_tls_set_thumbprints are accepted too. The
/// result codes are the same as for rsl_tls_set_thumbprints.
///
/// # Safety
/// The strings are NULL or end with a NUL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_tls_set_subjects(
    subject_a_or_null: *const c_char,
    parents_a_or_null: *const c_char,
    subject_b_or_null: *const c_char,
    parents_b_or_null: *const c_char,
    consider_whitelist: i32,
) -> rsl_status {
    guard!(status, [
        a = any_text_or_null(subject_a_or_null),
        parents_a = any_text_or_null(parents_a_or_null),
        b = any_text_or_null(subject_b_or_null),
        parents_b = any_text_or_null(parents_b_or_null)
    ] {
        let a = with_issuers(a.as_deref(), parents_a.as_deref());
        let b = with_issuers(b.as_deref(), parents_b.as_deref());
        Tls::process().set_subjects(a, b, consider_whitelist != 0).map_err(refused)
    })
}

/// Pairs a subject with its list of issuers. A missing list becomes an empty list, which is rejected later.
/// Ignoring the subject instead could leave TLS off although the service has asked for it.
fn with_issuers<'a>(subject: Option<&'a str>, issuers: Option<&'a str>) -> Option<(&'a str, &'a str)> {
    subject.filter(|subject| !subject.is_empty()).map(|subject| (subject, issuers.unwrap_or_default()))
}

/// Sets where certificates and private keys are: dir:/path or file:/path. The default is the environment
/// variable RSL_TLS_CERTS, or else /etc/rsl/certs. Returns `RSL_E_TLS` if TLS is on and the source has no
/// suitable certificate.
///
/// # Safety
/// `source` is a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_tls_set_certificate_source(source: *const c_char) -> rsl_status {
    guard!(status, [source = text(source)] {
        let source = source.parse().map_err(refused)?;
        Tls::process().set_source(source).map_err(refused)
    })
}

/// Enables stricter checks of peers, which are off by default. With member_names, a member's certificate must
/// contain the alternative name URI:rsl:member:ID, so that a stolen certificate cannot impersonate another
/// member. With end_refused, a change of the TLS settings closes the connections whose peers are no longer
/// accepted.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_tls_set_checks(member_names: i32, end_refused: i32) {
    let tls = Tls::process();
    tls.set_member_names(member_names != 0);
    tls.set_end_refused(end_refused != 0);
}

fn refused(error: TlsError) -> Fail {
    Fail::new(RSL_E_TLS, error.to_string())
}

/// Returns 1 if connections are protected by TLS.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_tls_is_enabled() -> i32 {
    i32::from(Tls::process().is_enabled())
}
