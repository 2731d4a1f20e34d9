//! Defines the macro that guards every exported function. Also tracks each thread's last error, and which
//! handles are alive.

use std::any::Any;
use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ffi::{CStr, c_char, c_void};
use std::panic::{AssertUnwindSafe, catch_unwind};

use parking_lot::Mutex;
use rsl_core::replica::Refused;

use crate::codes::{RSL_E_ARGUMENT, RSL_E_REENTRANT, RSL_INVALID_PARAMETER, RSL_OK, rsl_status};
use crate::fatal::fatal;
pub(crate) use crate::paths::{path, path_or_null, string};
pub(crate) use crate::sized::{out_sized, sized, sized_or_null};

/// Why a call fails.
#[derive(Debug)]
pub(crate) struct Fail {
    pub(crate) code: rsl_status,
    pub(crate) text: String,
}

impl Fail {
    pub(crate) fn new(code: rsl_status, text: impl Into<String>) -> Fail {
        Fail { code, text: text.into() }
    }

    pub(crate) fn argument(text: impl Into<String>) -> Fail {
        Fail::new(RSL_E_ARGUMENT, text)
    }
}

impl From<Refused> for Fail {
    fn from(refused: Refused) -> Fail {
        Fail::new(refused.code(), refused.to_string())
    }
}

thread_local! {
    static LAST_ERROR: RefCell<String> = const { RefCell::new(String::new()) };
    // The number of nested process-wide callbacks that this thread is in.
    static PROCESS_CALLBACK_DEPTH: Cell<u32> = const { Cell::new(0) };
}

/// Returns the error message of the last call on this thread that returned a negative code or
/// `RSL_INVALID_PARAMETER`.
pub(crate) fn last_error() -> String {
    LAST_ERROR.try_with(|text| text.borrow().clone()).unwrap_or_default()
}

/// Wraps the body of an exported function. The macro converts the pointer arguments with this module's
/// functions, and catches panics. For example:
/// `guard!(status, [machine = handle(machine), text = text(path)] { ... })`.
///
/// With `status` as the first argument, the body returns `Result<(), Fail>`, and a panic ends the process.
/// With `caught`, a panic becomes an error instead. Any other first argument is the value to return on
/// failure, and the body then returns `Result<T, Fail>`.
macro_rules! guard {
    (status, $($rest:tt)*) => { guard!(@with status, $($rest)*) };
    (caught, $($rest:tt)*) => { guard!(@with caught, $($rest)*) };
    (@with $run:ident, [$($name:ident = $how:ident($($argument:expr),*)),* $(,)?] $body:block) => {
        $crate::guard::$run(|| {
            $(
                // SAFETY: the caller of the exported function guarantees that each pointer is NULL or valid
                // during the call, as the function's documentation and the crate's rules require. The
                // conversion checks for NULL.
                let $name = unsafe { $crate::guard::$how($($argument),*) }
                    .map_err(|fail| fail.about(stringify!($name)))?;
            )*
            $body
        })
    };
    ($otherwise:expr, [$($name:ident = $how:ident($($argument:expr),*)),* $(,)?] $body:block) => {
        $crate::guard::value($otherwise, || {
            $(
                // SAFETY: the caller of the exported function guarantees that each pointer is NULL or valid
                // during the call. The conversion checks for NULL.
                let $name = unsafe { $crate::guard::$how($($argument),*) }
                    .map_err(|fail| fail.about(stringify!($name)))?;
            )*
            $body
        })
    };
}

impl Fail {
    /// Prefixes the error text with the name of the argument.
    pub(crate) fn about(self, name: &str) -> Fail {
        Fail { text: format!("{name}: {}", self.text), ..self }
    }
}

/// Runs the body of an exported function that returns a status.
pub(crate) fn status(body: impl FnOnce() -> Result<(), Fail>) -> rsl_status {
    match no_panic(body) {
        Ok(()) => RSL_OK,
        Err(fail) => {
            let code = fail.code;
            // Record the error text for negative codes, and also for two positive codes. The caller has no
            // other way to find out why a start has failed or why a read is stale.
            if code < 0 || code == RSL_INVALID_PARAMETER || code == crate::RSL_FAST_READ_STALE {
                set_last_error(fail);
            }
            code
        }
    }
}

/// Runs the body of an exported function as [`status`] does, but turns a panic into an error instead of
/// ending the process.
pub(crate) fn caught(body: impl FnOnce() -> Result<(), Fail>) -> rsl_status {
    let failed = |payload: Box<dyn Any + Send>| Err(Fail::new(crate::RSL_E_FAILED, panic_text(&*payload)));
    status(|| catch_unwind(AssertUnwindSafe(body)).unwrap_or_else(failed))
}

/// Runs the body of an exported function that returns a value instead of a status. Returns `otherwise` if the
/// body fails.
pub(crate) fn value<T>(otherwise: T, body: impl FnOnce() -> Result<T, Fail>) -> T {
    no_panic(body).unwrap_or_else(|fail| {
        set_last_error(fail);
        otherwise
    })
}

fn set_last_error(fail: Fail) {
    // `LAST_ERROR` may already be destroyed, if the application calls the library from a destructor during
    // thread or process exit.
    let _ = LAST_ERROR.try_with(|text| *text.borrow_mut() = fail.text);
}

/// Runs `body`; a panic ends the process [CABI-24] [CABI-25].
pub(crate) fn no_panic<T>(body: impl FnOnce() -> T) -> T {
    catch_unwind(AssertUnwindSafe(body))
        .unwrap_or_else(|payload| fatal(&format!("panic: {}", panic_text(&*payload))))
}

pub(crate) fn panic_text(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().copied();
    let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("(no text)").to_owned()
}

/// While this guard exists, the thread is marked as being inside a process-wide callback: the log, notify or
/// exit-policy callback. Any thread of any machine may run such a callback [CABI-20].
pub(crate) struct Inside(());

impl Inside {
    pub(crate) fn enter() -> Inside {
        PROCESS_CALLBACK_DEPTH.with(|depth| depth.set(depth.get() + 1));
        Inside(())
    }
}

impl Drop for Inside {
    fn drop(&mut self) {
        PROCESS_CALLBACK_DEPTH.with(|depth| depth.set(depth.get() - 1));
    }
}

/// Whether the calling thread is inside a process-wide callback: for a log entry, a notification or the exit
/// policy.
pub(crate) fn inside_process_callback() -> bool {
    PROCESS_CALLBACK_DEPTH.with(Cell::get) > 0
}

/// Fails if the calling thread is inside a process-wide callback, such as the log callback.
pub(crate) fn outside_process_callback(what: &str) -> Result<(), Fail> {
    if inside_process_callback() { Err(reentrant(what)) } else { Ok(()) }
}

/// Logs and returns `RSL_E_REENTRANT`. This error means that a callback has called a function that would wait
/// for the same callback, and so deadlock.
pub(crate) fn reentrant(what: &str) -> Fail {
    tracing::error!("{what} must not be called from this callback");
    Fail::new(RSL_E_REENTRANT, format!("{what} must not be called from this callback"))
}

/// Borrows the caller's struct. Fails for NULL.
///
/// # Safety
/// `pointer` is NULL or valid for reading during `'a`.
pub(crate) unsafe fn borrow<'a, T>(pointer: *const T) -> Result<&'a T, Fail> {
    // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
    unsafe { pointer.as_ref() }.ok_or_else(|| Fail::argument("is NULL"))
}

/// Mutably borrows the caller's struct. Fails for NULL.
///
/// # Safety
/// `pointer` is NULL or valid during `'a`, and nothing else uses it meanwhile.
pub(crate) unsafe fn borrow_mut<'a, T>(pointer: *mut T) -> Result<&'a mut T, Fail> {
    // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
    unsafe { pointer.as_mut() }.ok_or_else(|| Fail::argument("is NULL"))
}

/// Borrows a handle, and fails for NULL. In debug builds, a handle that was already released ends the
/// process [CABI-16].
///
/// # Safety
/// `pointer` is NULL or a handle that lives during `'a`.
pub(crate) unsafe fn handle<'a, T>(pointer: *const T) -> Result<&'a T, Fail> {
    check_live(pointer);
    // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
    unsafe { borrow(pointer) }
}

/// Mutably borrows a handle. Fails for NULL.
///
/// # Safety
/// `pointer` is NULL or a handle that lives during `'a` and is used by one thread at a time.
pub(crate) unsafe fn handle_mut<'a, T>(pointer: *mut T) -> Result<&'a mut T, Fail> {
    check_live(pointer);
    // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
    unsafe { borrow_mut(pointer) }
}

/// Borrows a C string. Fails if it is NULL or not UTF-8.
///
/// # Safety
/// `pointer` is NULL or points at a NUL-terminated string that is valid during `'a`.
pub(crate) unsafe fn text<'a>(pointer: *const c_char) -> Result<&'a str, Fail> {
    // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
    unsafe { text_or_null(pointer) }?.ok_or_else(|| Fail::argument("is NULL"))
}

/// Reads a C string, or returns `None` for NULL. Invalid UTF-8 is replaced with U+FFFD, so the caller must
/// validate the text itself.
///
/// # Safety
/// As [`text`].
pub(crate) unsafe fn any_text_or_null<'a>(pointer: *const c_char) -> Result<Option<Cow<'a, str>>, Fail> {
    if pointer.is_null() {
        return Ok(None);
    }
    // SAFETY: `pointer` is not NULL, and the caller guarantees that it points to a valid C string.
    Ok(Some(unsafe { CStr::from_ptr(pointer) }.to_string_lossy()))
}

/// Borrows a C string, or returns `None` for NULL. Fails if the string is not UTF-8.
///
/// # Safety
/// As [`text`].
pub(crate) unsafe fn text_or_null<'a>(pointer: *const c_char) -> Result<Option<&'a str>, Fail> {
    if pointer.is_null() {
        return Ok(None);
    }
    // SAFETY: `pointer` is not NULL, and the caller guarantees that it points to a valid C string.
    let text = unsafe { CStr::from_ptr(pointer) }.to_str();
    text.map(Some).map_err(|_| Fail::argument("is not UTF-8"))
}

/// Borrows `len` bytes. NULL is an error unless `len` is 0.
///
/// # Safety
/// `pointer` is NULL or valid for reading `len` bytes during `'a`.
pub(crate) unsafe fn bytes<'a>(pointer: *const c_void, len: usize) -> Result<&'a [u8], Fail> {
    // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
    unsafe { items(pointer.cast(), len) }
}

/// Borrows an array. NULL is an error unless `len` is 0.
///
/// # Safety
/// `pointer` is NULL or valid for reading `len` items during `'a`.
pub(crate) unsafe fn items<'a, T>(pointer: *const T, len: usize) -> Result<&'a [T], Fail> {
    if len == 0 {
        return Ok(&[]);
    }
    if pointer.is_null() {
        return Err(Fail::argument("is NULL"));
    }
    if len.checked_mul(size_of::<T>()).is_none_or(|bytes| isize::try_from(bytes).is_err()) {
        return Err(Fail::argument("is longer than memory"));
    }
    // SAFETY: the checks above show that `pointer` is not NULL, and that the size fits in `isize`. The caller
    // guarantees valid memory.
    Ok(unsafe { std::slice::from_raw_parts(pointer, len) })
}

/// Borrows a buffer to fill. NULL is an error unless `len` is 0.
///
/// # Safety
/// `pointer` is NULL or valid for writing `len` items during `'a`, and nothing else uses them meanwhile. The
/// items are already valid values of `T`, or every bit pattern is a valid `T`.
pub(crate) unsafe fn buffer<'a, T>(pointer: *mut T, len: usize) -> Result<&'a mut [T], Fail> {
    if len == 0 {
        return Ok(&mut []);
    }
    if pointer.is_null() {
        return Err(Fail::argument("is NULL"));
    }
    if len.checked_mul(size_of::<T>()).is_none_or(|bytes| isize::try_from(bytes).is_err()) {
        return Err(Fail::argument("is longer than memory"));
    }
    // SAFETY: the checks above show that `pointer` is not NULL, and that the size fits in `isize`. The caller
    // guarantees valid memory.
    Ok(unsafe { std::slice::from_raw_parts_mut(pointer, len) })
}

/// Wraps an out-parameter. Fails for NULL.
///
/// # Safety
/// `pointer` is NULL or valid for writing until the result is dropped.
pub(crate) unsafe fn out<T>(pointer: *mut T) -> Result<Out<T>, Fail> {
    if pointer.is_null() { Err(Fail::argument("is NULL")) } else { Ok(Out(pointer)) }
}

/// Wraps an optional out-parameter. Returns `None` for NULL.
///
/// # Safety
/// As [`out`].
pub(crate) unsafe fn out_or_null<T>(pointer: *mut T) -> Result<Option<Out<T>>, Fail> {
    Ok(if pointer.is_null() { None } else { Some(Out(pointer)) })
}

/// An out-parameter: written, never read.
#[derive(Debug)]
pub(crate) struct Out<T>(*mut T);

impl<T> Out<T> {
    pub(crate) fn set(&self, value: T) {
        // SAFETY: the caller of `out` or `out_or_null` promised that the pointer is valid for writing.
        unsafe { self.0.write(value) }
    }
}

/// Addresses of the handles that are alive; kept in debug builds only.
static LIVE: Mutex<BTreeSet<usize>> = Mutex::new(BTreeSet::new());

/// Records that a handle is given to the application.
pub(crate) fn register_handle<T>(handle: *const T) {
    if cfg!(debug_assertions) {
        LIVE.lock().insert(handle.addr());
    }
}

/// Records that a handle is released, or that the callback for which it was made has ended.
pub(crate) fn unregister_handle<T>(handle: *const T) {
    if cfg!(debug_assertions) {
        LIVE.lock().remove(&handle.addr());
    }
}

fn check_live<T>(handle: *const T) {
    if cfg!(debug_assertions) && !handle.is_null() && !LIVE.lock().contains(&handle.addr()) {
        fatal("an invalid handle was used: the library did not create it, or it was released");
    }
}
