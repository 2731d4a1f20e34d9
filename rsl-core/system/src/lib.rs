//! Operating system support for the Replicated State Library: [`threads`], the [`limits`] of the process,
//! waits for [`sockets`], their [`owners`], and who can read [`files`]. Services depend on `rsl-core`, not on
//! this crate.

#![forbid(unsafe_code)]
// The print macros panic if the output is closed or the disk is full [HARD-581].
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod descriptors;
pub mod files;
pub mod limits;
pub mod owners;
pub mod sockets;
pub mod threads;

/// The id of the user whose process has connected to a local socket. Only Linux provides this id without
/// unsafe code.
#[cfg(unix)]
#[must_use]
pub fn peer_user(stream: &std::os::unix::net::UnixStream) -> Option<u32> {
    #[cfg(target_os = "linux")]
    return rustix::net::sockopt::socket_peercred(stream).ok().map(|peer| peer.uid.as_raw());
    #[cfg(not(target_os = "linux"))]
    {
        let _ = stream;
        None
    }
}
