//! The one path that ends the process after a failed assertion or a panic [CABI-25] [API-118].

use std::ffi::CString;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ThreadId};
use std::time::Duration;

use parking_lot::Mutex;

use crate::log::{LEVEL_ASSERT, LOG_COMMON, notify};
use crate::process::exit_policy;
use crate::standard::output_line;
use crate::types::{RSL_EXIT_REASON_FATAL, RSL_EXIT_REASON_SHUTDOWN};

/// Whether the application has minidumps turned on. If so, a failed assertion exits with code 1. Otherwise
/// the process aborts, so that the system can write a dump.
pub(crate) static MINIDUMPS: AtomicBool = AtomicBool::new(true);

/// The thread that ends the process.
static ENDING: Mutex<Option<ThreadId>> = Mutex::new(None);

/// Ends the process. It writes a log entry, notifies the application, prints a line on standard output, calls
/// the exit policy, and exits with code 1. If the application has turned minidumps off, it aborts instead, so
/// that the system can write a dump. A second thread that comes here waits for the first.
pub(crate) fn fatal(what: &str) -> ! {
    let this_thread = thread::current().id();
    let ending_thread = {
        let mut ending = ENDING.lock();
        *ending.get_or_insert(this_thread)
    };
    if ending_thread != this_thread {
        loop {
            thread::sleep(Duration::from_secs(1));
        }
    }
    static HAS_REPORTED: AtomicBool = AtomicBool::new(false);
    // Report only once, because a callback below may call `fatal` again.
    if !HAS_REPORTED.swap(true, Ordering::Relaxed) {
        tracing::error!(assert = true, "{what}");
        notify(LEVEL_ASSERT, LOG_COMMON, what);
        crate::log::flush();
        output_line(&format!("Assert -- librsl, 0: {what}"));
        exit_policy().ask(std::ptr::null_mut(), RSL_EXIT_REASON_FATAL, 1);
    }
    // A process that is already exiting cannot call `exit` again.
    if MINIDUMPS.load(Ordering::Relaxed) && !is_exiting() {
        EXITING.store(true, Ordering::Relaxed);
        std::process::exit(1);
    }
    fail_fast(what);
}

/// Aborts the process, so that the operating system writes a core file if core files are enabled.
#[cfg(not(windows))]
fn fail_fast(_: &str) -> ! {
    std::process::abort();
}

/// Ends the process so that Windows Error Reporting sees it: raises exception 1653, with the text as its
/// parameter [API-116].
#[cfg(windows)]
fn fail_fast(what: &str) -> ! {
    use windows_sys::Win32::Foundation::ERROR_FAIL_FAST_EXCEPTION;
    use windows_sys::Win32::System::Diagnostics::Debug::{EXCEPTION_RECORD, RaiseFailFastException};
    /// A flag for `RaiseFailFastException`, which makes Windows use the caller's address as the exception
    /// address.
    const FAIL_FAST_GENERATE_EXCEPTION_ADDRESS: u32 = 1;
    let what = c_text(what);
    let mut record = EXCEPTION_RECORD {
        ExceptionCode: ERROR_FAIL_FAST_EXCEPTION.cast_signed(),
        NumberParameters: 1,
        ..EXCEPTION_RECORD::default()
    };
    record.ExceptionInformation[0] = what.as_ptr().expose_provenance();
    // SAFETY: `record` and the string that it points to are valid. A NULL context means the caller's context.
    unsafe {
        RaiseFailFastException(&raw const record, std::ptr::null(), FAIL_FAST_GENERATE_EXCEPTION_ADDRESS)
    };
    std::process::abort();
}

/// Whether the process is exiting. The application's destructors then run while other machines are still
/// running.
static EXITING: AtomicBool = AtomicBool::new(false);

pub(crate) fn is_exiting() -> bool {
    EXITING.load(Ordering::Relaxed)
}

/// Ends the process with code 0. Returns if the exit policy wants to keep the process [CABI-26].
pub(crate) fn orderly_exit(machine: *mut crate::rsl_machine) {
    if exit_policy().ask(machine, RSL_EXIT_REASON_SHUTDOWN, 0) == 0 {
        exit_now();
    }
}

/// Ends the process with code 0.
pub(crate) fn exit_now() -> ! {
    EXITING.store(true, Ordering::Relaxed);
    crate::log::flush();
    crate::system::exit_process(0);
}

/// Converts text to a C string, and cuts it at the first NUL.
pub(crate) fn c_text(text: &str) -> CString {
    let text = text.split('\0').next().unwrap_or_default();
    CString::new(text).unwrap_or_default()
}
