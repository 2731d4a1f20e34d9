//! One end of a connection through a named pipe.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::windows::fs::OpenOptionsExt as _;
use std::os::windows::io::{AsHandle as _, AsRawHandle as _, OwnedHandle};
use std::ptr::null_mut;
use std::time::{Duration, Instant};

use windows_sys::Win32::Foundation::{ERROR_BROKEN_PIPE, ERROR_PIPE_BUSY};
use windows_sys::Win32::Storage::FileSystem::{
    FILE_FLAG_OVERLAPPED, ReadFile, SECURITY_IDENTIFICATION, WriteFile,
};

use crate::event::{Event, complete};
use crate::{Account, is};

/// The size of the buffer in each direction. No read or write transfers more, so a timeout means that the
/// peer has stalled.
pub(crate) const BUFFER: u32 = 64 * 1024;
/// How long a client waits before it retries, while the listener is accepting another client.
const BUSY_PAUSE: Duration = Duration::from_millis(2);

/// A connection. After it is dropped the peer still reads what was written, and then the end.
#[derive(Debug)]
pub struct Pipe {
    pub(crate) handle: OwnedHandle,
    shut: Event,
    timeout: Option<Duration>,
}

impl Pipe {
    /// `handle` was opened for overlapped operations.
    pub(crate) fn new(handle: OwnedHandle) -> io::Result<Pipe> {
        Ok(Pipe { handle, shut: Event::new()?, timeout: None })
    }

    /// Connects to the pipe `name`. Its server may learn who calls, but cannot act in the caller's name.
    ///
    /// # Errors
    /// When there is no such pipe, this account may not open it, or its listener takes nobody for `patience`.
    pub fn connect(name: &str, patience: Duration) -> io::Result<Pipe> {
        let (mut options, begun) = (File::options(), Instant::now());
        options.read(true).write(true).custom_flags(FILE_FLAG_OVERLAPPED);
        options.security_qos_flags(SECURITY_IDENTIFICATION);
        loop {
            match options.open(name) {
                Err(error) if is(&error, ERROR_PIPE_BUSY) && begun.elapsed() < patience => {
                    std::thread::sleep(BUSY_PAUSE);
                }
                opened => return Pipe::new(opened?.into()),
            }
        }
    }

    /// The account that has made the pipe.
    ///
    /// # Errors
    /// When the system does not tell.
    pub fn owner(&self) -> io::Result<Account> {
        Account::owner_of(self.handle.as_handle())
    }

    /// Lets each read and write fail with `TimedOut` after this time. A read may be repeated then, and a
    /// write may not.
    pub const fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = Some(timeout);
    }

    /// Lets all reads and writes at this end fail, also those that wait on other threads.
    ///
    /// # Errors
    /// When the system refuses.
    pub fn shutdown(&self) -> io::Result<()> {
        self.shut.set()
    }
}

fn at_most_a_buffer(length: usize) -> u32 {
    u32::try_from(length).map_or(BUFFER, |length| length.min(BUFFER))
}

impl Read for &Pipe {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if into.is_empty() {
            return Ok(0);
        }
        let (pipe, length) = (self.handle.as_handle(), at_most_a_buffer(into.len()));
        // SAFETY: this starts one read on the pipe, into at most all of `into`, which is borrowed until the
        // read is over.
        let read = unsafe {
            complete(pipe, &self.shut, self.timeout, |overlapped| {
                ReadFile(pipe.as_raw_handle(), into.as_mut_ptr(), length, null_mut(), overlapped)
            })
        };
        // That is how a pipe reports its end.
        read.or_else(|error| if is(&error, ERROR_BROKEN_PIPE) { Ok(0) } else { Err(error) })
    }
}

impl Write for &Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // The peer could mistake an empty write for the end of the stream.
        if bytes.is_empty() {
            return Ok(0);
        }
        let (pipe, length) = (self.handle.as_handle(), at_most_a_buffer(bytes.len()));
        // SAFETY: this starts one write on the pipe, of at most all of `bytes`, which is borrowed until the
        // write is over.
        unsafe {
            complete(pipe, &self.shut, self.timeout, |overlapped| {
                WriteFile(pipe.as_raw_handle(), bytes.as_ptr(), length, null_mut(), overlapped)
            })
        }
    }

    /// Does nothing, because this type buffers nothing. `FlushFileBuffers` would wait for the peer without a
    /// timeout.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Pipe {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        (&*self).read(into)
    }
}
