//! Holds the name of a pipe, and accepts its clients.

use std::io;
use std::os::windows::io::{AsHandle as _, AsRawHandle as _, FromRawHandle as _, OwnedHandle};
use std::sync::Arc;

use windows_sys::Win32::Foundation::{ERROR_NO_DATA, ERROR_PIPE_CONNECTED, INVALID_HANDLE_VALUE};
use windows_sys::Win32::Security::SECURITY_ATTRIBUTES;
use windows_sys::Win32::Storage::FileSystem::{
    FILE_FLAG_FIRST_PIPE_INSTANCE, FILE_FLAG_OVERLAPPED, PIPE_ACCESS_DUPLEX,
};
use windows_sys::Win32::System::Pipes::{
    ConnectNamedPipe, CreateNamedPipeW, DisconnectNamedPipe, PIPE_REJECT_REMOTE_CLIENTS, PIPE_TYPE_BYTE,
    PIPE_UNLIMITED_INSTANCES,
};

use crate::event::{Event, complete};
use crate::pipe::BUFFER;
use crate::{Account, Pipe, check, is, wide};

/// A pipe that only the account of this process and administrators may open, and only from this machine.
#[derive(Debug)]
pub struct Listener {
    name: String,
    owner: Account,
    /// The instance for the next client. There always is one, so the name is never free for somebody else.
    next: Pipe,
    stop: Arc<Event>,
}

/// Ends the waiting of a [`Listener`] from another thread.
#[derive(Debug)]
pub struct Stopper(Arc<Event>);

impl Stopper {
    /// The listener accepts nobody from now on.
    ///
    /// # Errors
    /// When the system refuses.
    pub fn stop(&self) -> io::Result<()> {
        self.0.set()
    }
}

impl Listener {
    /// Makes the pipe `name`, which begins with `\\.\pipe\`.
    ///
    /// # Errors
    /// When a pipe has that name already. Its maker would have chosen the rights.
    pub fn bind(name: &str) -> io::Result<(Listener, Stopper)> {
        let (owner, stop) = (Account::of_process()?, Arc::new(Event::new()?));
        let next = instance(name, &owner, FILE_FLAG_FIRST_PIPE_INSTANCE)?;
        Ok((Listener { name: name.to_owned(), owner, next, stop: Arc::clone(&stop) }, Stopper(stop)))
    }

    /// The account that owns the pipe. Clients see it through [`Pipe::owner`].
    #[must_use]
    pub const fn owner(&self) -> &Account {
        &self.owner
    }

    /// Waits for a client. `None` means that the listener was stopped.
    ///
    /// # Errors
    /// When the system lacks resources. That client is turned away, and the call may be repeated.
    pub fn accept(&mut self) -> io::Result<Option<Pipe>> {
        let pipe = self.next.handle.as_handle();
        // SAFETY: this starts one operation on the pipe, which has no buffer.
        let connected = unsafe {
            complete(pipe, &self.stop, None, |overlapped| ConnectNamedPipe(pipe.as_raw_handle(), overlapped))
        };
        if self.stop.is_set() {
            return Ok(None);
        }
        let following = match connected {
            // Two errors count as a connection: the client came before the call (`ERROR_PIPE_CONNECTED`), or
            // has already left again (`ERROR_NO_DATA`).
            Err(error) if !is(&error, ERROR_PIPE_CONNECTED) && !is(&error, ERROR_NO_DATA) => Err(error),
            Ok(_) | Err(_) => instance(&self.name, &self.owner, 0),
        };
        let following = following.inspect_err(|_| {
            // SAFETY: the handle is the open end of a server, and no operation runs on it.
            unsafe { DisconnectNamedPipe(pipe.as_raw_handle()) };
        })?;
        Ok(Some(std::mem::replace(&mut self.next, following)))
    }
}

/// Makes the server's end for one more client.
fn instance(name: &str, owner: &Account, flags: u32) -> io::Result<Pipe> {
    let (name, rights) = (wide(name), owner.exclusive_rights()?);
    let attributes = SECURITY_ATTRIBUTES {
        nLength: u32::try_from(size_of::<SECURITY_ATTRIBUTES>()).expect("it has three fields"),
        lpSecurityDescriptor: rights.0,
        bInheritHandle: 0,
    };
    // SAFETY: the name ends with a zero, and it, the attributes and their descriptor outlive the call.
    let handle = unsafe {
        CreateNamedPipeW(
            name.as_ptr(),
            PIPE_ACCESS_DUPLEX | FILE_FLAG_OVERLAPPED | flags,
            PIPE_TYPE_BYTE | PIPE_REJECT_REMOTE_CLIENTS,
            PIPE_UNLIMITED_INSTANCES,
            BUFFER,
            BUFFER,
            0,
            &raw const attributes,
        )
    };
    check((handle != INVALID_HANDLE_VALUE).into())?;
    // SAFETY: the handle is open, and nobody else has it.
    Pipe::new(unsafe { OwnedHandle::from_raw_handle(handle) })
}
