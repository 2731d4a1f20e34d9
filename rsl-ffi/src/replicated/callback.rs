//! Invokes the application's callbacks, and provides the functions with which they read input, write output
//! and report failures.

use std::cell::{Cell, RefCell};
use std::ffi::{c_char, c_void};
use std::io::{self, Read, Write};

use rsl_core::replicated::bindings::ValueCheck;
use rsl_core::replicated::{Applying, bindings};

use super::application::microseconds;
use super::rsl_applying;
use crate::codes::{RSL_E_CALLBACK, RSL_E_IO, RSL_E_REENTRANT, RSL_E_STATE, rsl_status};
use crate::guard::Fail;

/// The kind of callback that the calling thread is inside. The variants are ordered: the later the variant,
/// the fewer library functions the callback may call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Inside {
    Nothing,
    /// A completion callback. Later completions wait until it returns.
    Completion,
    /// A callback that runs while the application's state is locked.
    State,
    /// The log callback. The thread may be holding any lock of a replica.
    Log,
}

thread_local! {
    static INSIDE: Cell<Inside> = const { Cell::new(Inside::Nothing) };
    // The reason that the running callback has passed to `rsl_callback_failed`.
    static FAILURE: Cell<Option<String>> = const { Cell::new(None) };
    // The result of `rsl_command_is_trusted` for the batch that is being applied.
    pub(super) static IS_TRUSTED: Cell<bool> = const { Cell::new(false) };
    // It takes the values that the batch that is being applied drops, if that batch is checked.
    static VALUE_CHECK: RefCell<Option<ValueCheck>> = const { RefCell::new(None) };
}

/// Offers the check of a batch to the `apply` callbacks on this thread, until it is dropped.
pub(super) struct ValueChecking(());

impl ValueChecking {
    pub(super) fn begin(check: Option<ValueCheck>) -> ValueChecking {
        // The thread-local is already destroyed if the thread is ending.
        let _ = VALUE_CHECK.try_with(|current| current.replace(check));
        ValueChecking(())
    }
}

impl Drop for ValueChecking {
    fn drop(&mut self) {
        let _ = VALUE_CHECK.try_with(RefCell::take);
    }
}

fn value_check() -> Option<ValueCheck> {
    VALUE_CHECK.try_with(|check| check.borrow().clone()).ok().flatten()
}

impl Inside {
    pub(super) fn now() -> Inside {
        INSIDE.get()
    }

    /// Runs `callback`, and meanwhile marks this thread as being inside a callback of the kind `self`.
    /// `callback` is foreign code, which does not unwind.
    pub(super) fn call<T>(self, callback: impl FnOnce() -> T) -> T {
        let outer = INSIDE.replace(self.max(Inside::now()));
        let result = callback();
        INSIDE.set(outer);
        result
    }

    /// Fails if this thread is inside a kind of callback that is more restrictive than `self`. A library call
    /// from there could deadlock by waiting for that callback.
    pub(super) fn at_most(self) -> Result<(), Fail> {
        if Inside::now() <= self {
            return Ok(());
        }
        Err(Fail::new(
            RSL_E_REENTRANT,
            "this call must not be made from this callback, because it would wait for it",
        ))
    }
}

/// An opaque pointer from the application. The library only passes it back, and never dereferences it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Opaque(*mut c_void);

// SAFETY: the C header specifies that callbacks may run on any thread, and lists those that may run
// concurrently.
unsafe impl Send for Opaque {}
// SAFETY: the C header specifies that callbacks may run on any thread, and lists those that may run
// concurrently.
unsafe impl Sync for Opaque {}

impl Opaque {
    pub(super) const fn new(pointer: *mut c_void) -> Opaque {
        Opaque(pointer)
    }

    pub(super) const fn get(self) -> *mut c_void {
        self.0
    }
}

/// Calls a callback that can fail.
pub(super) fn checked(name: &str, callback: impl FnOnce() -> i32) -> io::Result<()> {
    let code = Inside::State.call(callback);
    // The reason is taken after a success too, so that no later failure reports it.
    let why = FAILURE.try_with(Cell::take).ok().flatten();
    if code == 0 {
        return Ok(());
    }
    Err(io::Error::other(why.unwrap_or_else(|| format!("the callback {name} has returned {code}"))))
}

/// Records why the callback that is running on this thread has failed. Returns the value that the callback
/// should return.
///
/// # Safety
/// `why` is NULL or a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_callback_failed(why: *const c_char) -> i32 {
    guard!(caught, [why = any_text_or_null(why)] {
        // The thread-local is already destroyed if the thread is ending.
        let _ = FAILURE.try_with(|failure| failure.set(why.map(Into::into)));
        Ok(())
    });
    RSL_E_CALLBACK
}

/// Reports that the `load` callback on this thread has met a saved value for which the program has no field.
/// The member raises an alert with the name, whether or not the load then fails.
///
/// # Safety
/// `name` is NULL or a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_note_unknown_value(name: *const c_char) -> rsl_status {
    guard!(caught, [name = text(name)] {
        bindings::note_unknown_value(name);
        Ok(())
    })
}

/// Returns 1 if the apply callback can skip checking the current command for unknown fields, and otherwise 0.
/// The check is unnecessary if the set has applied the command before, or if the service declares versions.
/// Call this only inside apply.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_command_is_trusted() -> i32 {
    let mut is_trusted = false;
    guard!(caught, [] {
        is_trusted = IS_TRUSTED.get();
        Ok(())
    });
    is_trusted.into()
}

/// Returns 1 if the apply callback should look for values of the current command that the program has no
/// field for, and otherwise 0. That mostly concerns the commands of earlier versions of the service. The
/// callback reports each such value with `rsl_note_dropped_value`.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_command_needs_value_check() -> i32 {
    let mut is_needed = false;
    guard!(caught, [] {
        is_needed = value_check().is_some();
        Ok(())
    });
    is_needed.into()
}

/// Reports that the program has no field for a value of the command that is being applied. Leave out a value
/// that is zero or empty, or that the program drops on purpose. If the result is `RSL_E_STATE`, the apply
/// callback must fail with the text of `rsl_last_error`, and must not apply the command.
///
/// # Safety
/// `name` is NULL or a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_note_dropped_value(name: *const c_char) -> rsl_status {
    guard!(caught, [name = text(name)] {
        let Some(check) = value_check() else { return Ok(()) };
        check.note_dropped(name).map_err(|error| Fail::new(RSL_E_STATE, error.to_string()))
    })
}

/// Fills in the position and the time of the command that is being applied, and the service version that the
/// set uses. Outside the `apply` callback, it returns `RSL_E_STATE`.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_get_applying(applying: *mut rsl_applying) -> rsl_status {
    guard!(caught, [applying = out_sized(applying)] {
        let now = Applying::current().ok_or_else(|| Fail::new(RSL_E_STATE, "this thread applies no command"))?;
        let position = now.position.into();
        let time_us = microseconds(now.time);
        applying.set(&rsl_applying { struct_size: 0, version: now.version, position, time_us });
        Ok(())
    })
}

/// A stream to which a callback writes its output. The stream is valid until the callback returns, and only
/// one thread at a time may use it.
pub struct rsl_output {
    into: *mut dyn Write,
    failure: Option<io::Error>,
}

/// A stream from which a callback reads its input. The stream is valid until the callback returns, and only
/// one thread at a time may use it.
pub struct rsl_input {
    from: *mut dyn Read,
    failure: Option<io::Error>,
}

/// Calls a callback that writes. A failed write is an error, whatever the callback returns.
pub(super) fn writing(
    name: &str,
    into: &mut dyn Write,
    callback: impl FnOnce(*mut rsl_output) -> i32,
) -> io::Result<()> {
    // SAFETY: only the lifetime changes, and the `rsl_output` does not outlive this call.
    let into = unsafe { std::mem::transmute::<*mut (dyn Write + '_), *mut (dyn Write + 'static)>(into) };
    let mut output = rsl_output { into, failure: None };
    let result = checked(name, || callback(&raw mut output));
    output.failure.map_or(result, Err)
}

/// Runs a callback, and returns the bytes that it has written.
pub(super) fn written(name: &str, callback: impl FnOnce(*mut rsl_output) -> i32) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    writing(name, &mut bytes, callback).map(|()| bytes)
}

/// Calls a callback that reads. A failed read is an error whatever the callback returns, so that it is never
/// mistaken for the end of the state.
pub(super) fn reading(
    name: &str,
    from: &mut dyn Read,
    callback: impl FnOnce(*mut rsl_input) -> i32,
) -> io::Result<()> {
    // SAFETY: only the lifetime changes, and the `rsl_input` does not outlive this call.
    let from = unsafe { std::mem::transmute::<*mut (dyn Read + '_), *mut (dyn Read + 'static)>(from) };
    let mut input = rsl_input { from, failure: None };
    let result = checked(name, || callback(&raw mut input));
    input.failure.map_or(result, Err)
}

/// Runs one read or write, unless an earlier one has failed. An error or a panic is recorded in `failure`.
fn unless_failed<T>(
    failure: &mut Option<io::Error>,
    operation: impl FnOnce() -> io::Result<T>,
) -> Result<T, Fail> {
    // Store an error in advance, which remains if `operation` panics.
    let result = match failure.replace(io::ErrorKind::Other.into()) {
        Some(earlier) => Err(earlier),
        None => operation(),
    };
    match result {
        Ok(value) => {
            *failure = None;
            Ok(value)
        }
        Err(error) => {
            let fail = Fail::new(RSL_E_IO, error.to_string());
            *failure = Some(error);
            Err(fail)
        }
    }
}

/// Writes all of these bytes. After RSL_E_IO the callback should return, because the callback counts as
/// failed regardless of its result.
///
/// # Safety
/// `output` is NULL or was passed to a running callback; `bytes` is valid for `len` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_output_write(
    output: *mut rsl_output,
    bytes: *const c_void,
    len: usize,
) -> rsl_status {
    guard!(caught, [output = borrow_mut(output), bytes = bytes(bytes, len)] {
        // SAFETY: the function `writing`, which created `output`, is still running and still borrows the
        // writer.
        let into = unsafe { &mut *output.into };
        unless_failed(&mut output.failure, || into.write_all(bytes))
    })
}

/// Reads up to cap bytes, and sets count. A count below cap means that the input has ended. After RSL_E_IO
/// the callback should return, because the callback counts as failed regardless of its result.
///
/// # Safety
/// `input` is NULL or was passed to a running callback; `buffer` is valid for `cap` bytes; `count` can be
/// written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_input_read(
    input: *mut rsl_input,
    buffer: *mut c_void,
    cap: usize,
    count: *mut usize,
) -> rsl_status {
    guard!(caught, [input = borrow_mut(input), buffer = buffer(buffer.cast::<u8>(), cap), count = out(count)] {
        // SAFETY: the function `reading`, which created `input`, is still running and still borrows the
        // reader.
        let from = unsafe { &mut *input.from };
        let mut filled = 0;
        unless_failed(&mut input.failure, || {
            while filled < cap {
                match from.read(&mut buffer[filled..]) {
                    Ok(0) => break,
                    Ok(more) => filled += more,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        })?;
        count.set(filled);
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_does_not_report_the_reason_of_an_earlier_callback() {
        let recovers = || {
            FAILURE.set(Some("the first attempt".to_owned()));
            0
        };
        assert!(checked("save", recovers).is_ok());
        assert_eq!(checked("load", || 7).unwrap_err().to_string(), "the callback load has returned 7");
    }

    /// A load that takes the failure for the end would continue with a part of its state.
    #[test]
    fn a_failed_read_or_write_counts_although_the_callback_ignores_it() {
        struct Broken;
        impl Read for Broken {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(io::Error::other("damaged"))
            }
        }
        let (mut bytes, mut count) = ([0_u8; 4], 0);
        let loaded = reading("load", &mut b"ab".chain(Broken), |input| {
            // SAFETY: the pointers are valid.
            let status = unsafe { rsl_input_read(input, bytes.as_mut_ptr().cast(), 4, &raw mut count) };
            assert_eq!(status, RSL_E_IO);
            0
        });
        assert_eq!(loaded.unwrap_err().to_string(), "damaged");
        let saved = writing("save", &mut &mut [0_u8; 2][..], |output| {
            // SAFETY: the pointers are valid.
            let statuses = [4, 0].map(|len| unsafe { rsl_output_write(output, bytes.as_ptr().cast(), len) });
            assert_eq!(statuses, [RSL_E_IO; 2]);
            0
        });
        saved.unwrap_err();
    }
}
