//! Waits for an overlapped operation until it ends, its time is up, or another thread stops it.

use std::io;
use std::os::windows::io::{AsRawHandle as _, BorrowedHandle, FromRawHandle as _, OwnedHandle};
use std::ptr::null;
use std::time::Duration;

use windows_sys::Win32::Foundation::{ERROR_IO_PENDING, ERROR_OPERATION_ABORTED, WAIT_OBJECT_0};
use windows_sys::Win32::System::IO::{CancelIoEx, GetOverlappedResult, OVERLAPPED};
use windows_sys::Win32::System::Threading::{
    CreateEventW, INFINITE, SetEvent, WaitForMultipleObjects, WaitForSingleObject,
};
use windows_sys::core::BOOL;

use crate::{check, is};

/// A flag that threads can wait for. Once it is set, it stays so.
#[derive(Debug)]
pub(crate) struct Event(OwnedHandle);

impl Event {
    pub(crate) fn new() -> io::Result<Event> {
        // SAFETY: the attributes and the name may be null.
        let handle = unsafe { CreateEventW(null(), 1, 0, null()) };
        check((!handle.is_null()).into())?;
        // SAFETY: the handle is open, and nobody else has it.
        Ok(Event(unsafe { OwnedHandle::from_raw_handle(handle) }))
    }

    pub(crate) fn set(&self) -> io::Result<()> {
        // SAFETY: the handle is that of an open event.
        check(unsafe { SetEvent(self.0.as_raw_handle()) })
    }

    pub(crate) fn is_set(&self) -> bool {
        // SAFETY: the handle is that of an open event.
        unsafe { WaitForSingleObject(self.0.as_raw_handle(), 0) == WAIT_OBJECT_0 }
    }
}

/// Runs the operation that `begin` starts on `pipe`, and returns how many bytes it has moved. The error is
/// `TimedOut` after `timeout`, and `ConnectionAborted` once `stop` is set.
///
/// The operation is over when this returns, so it may use a buffer that the caller has borrowed.
///
/// # Safety
/// `begin` starts one operation on `pipe` with the structure that it is given, and returns the result of that
/// call.
pub(crate) unsafe fn complete(
    pipe: BorrowedHandle<'_>,
    stop: &Event,
    timeout: Option<Duration>,
    begin: impl FnOnce(*mut OVERLAPPED) -> BOOL,
) -> io::Result<usize> {
    // Check `stop` first. With a fast peer every operation completes at once, and never reaches the wait
    // below.
    if stop.is_set() {
        return Err(io::ErrorKind::ConnectionAborted.into());
    }
    let (pipe, done) = (pipe.as_raw_handle(), Event::new()?);
    let mut overlapped = OVERLAPPED { hEvent: done.0.as_raw_handle(), ..OVERLAPPED::default() };
    let overlapped = &raw mut overlapped;
    match check(begin(overlapped)) {
        Ok(()) => {}
        Err(error) if is(&error, ERROR_IO_PENDING) => {
            let events = [done.0.as_raw_handle(), stop.0.as_raw_handle()];
            let millis = timeout.and_then(|time| u32::try_from(time.as_millis()).ok()).unwrap_or(INFINITE);
            // SAFETY: the array holds two open events.
            if unsafe { WaitForMultipleObjects(2, events.as_ptr(), 0, millis) } != WAIT_OBJECT_0 {
                // SAFETY: the handle is open, and the structure is that of the operation, which may have
                // ended meanwhile.
                unsafe { CancelIoEx(pipe, overlapped) };
            }
        }
        Err(error) => return Err(error),
    }
    let mut moved = 0;
    // SAFETY: the operation has begun with this structure. The call waits for its end, also after a
    // cancellation, so the system uses neither the structure nor a buffer afterwards.
    match check(unsafe { GetOverlappedResult(pipe, overlapped, &raw mut moved, 1) }) {
        // An operation that was quicker than its cancellation counts, so a read that timed out has lost
        // nothing.
        Ok(()) => Ok(moved as usize),
        Err(error) if !is(&error, ERROR_OPERATION_ABORTED) => Err(error),
        Err(_) if stop.is_set() => Err(io::ErrorKind::ConnectionAborted.into()),
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}
