//! Protects the library's file descriptors, which live in the service's process. A forked child must not keep
//! them, and none may get the number of stdin, stdout or stderr.

#[cfg(unix)]
pub use unix::{NotInherited, fill_standard_streams, for_each_not_inherited, placeholder};

#[cfg(unix)]
mod unix {
    use std::fs::File;
    use std::io;
    use std::os::fd::{AsRawFd, IntoRawFd as _, RawFd};
    use std::sync::atomic::{AtomicU64, Ordering};

    /// A bitmap of the descriptors that a forked child must not keep, sized for Linux's usual limit. It is a
    /// fixed array of atomics, because a forked child may neither lock nor allocate.
    static NOT_INHERITED: [AtomicU64; 1 << 14] = [const { AtomicU64::new(0) }; 1 << 14];

    /// Marks a descriptor that a forked child process must not keep, so that [`for_each_not_inherited`]
    /// reports it. Drop this value before closing the descriptor.
    ///
    /// If the parent dies, a child that still holds a lock or a listening socket prevents the parent from
    /// restarting. A child that still holds a connection keeps the peer from noticing that the parent has
    /// died.
    #[derive(Debug)]
    pub struct NotInherited(usize);

    impl NotInherited {
        /// Marks a descriptor as one that a forked child process must not inherit.
        pub fn new(open: &impl AsRawFd) -> NotInherited {
            let number = usize::try_from(open.as_raw_fd()).unwrap_or(usize::MAX);
            if let Some(bits) = NOT_INHERITED.get(number / 64) {
                bits.fetch_or(1 << (number % 64), Ordering::SeqCst);
            }
            NotInherited(number)
        }
    }

    impl Drop for NotInherited {
        fn drop(&mut self) {
            if let Some(bits) = NOT_INHERITED.get(self.0 / 64) {
                bits.fetch_and(!(1 << (self.0 % 64)), Ordering::SeqCst);
            }
        }
    }

    /// Calls `give_up` with each descriptor that a forked child process must not keep, and forgets them,
    /// because the child may reuse their numbers and fork again. Call this in the child.
    pub fn for_each_not_inherited(mut give_up: impl FnMut(RawFd)) {
        for (first, bits) in (0..).step_by(64).zip(&NOT_INHERITED) {
            // Reading first spares the child a copy of the pages without a mark.
            let mut bits = if bits.load(Ordering::SeqCst) == 0 { 0 } else { bits.swap(0, Ordering::SeqCst) };
            while bits != 0 {
                give_up(first + bits.trailing_zeros().cast_signed());
                bits &= bits - 1;
            }
        }
    }

    /// Opens `/dev/null` read-only, to occupy a file descriptor. Falls back to `/`, because a `chroot` may
    /// have no `/dev`.
    pub fn placeholder() -> io::Result<File> {
        File::open("/dev/null").or_else(|_| File::open("/"))
    }

    /// Opens a placeholder file for each standard stream that the process has closed. Otherwise a log file
    /// could get the descriptor number of that stream, and anything that the process prints would damage the
    /// file.
    pub fn fill_standard_streams() {
        while let Some(stream) = placeholder().ok().filter(|file| file.as_raw_fd() <= 2) {
            // The descriptor is leaked on purpose, so that it stays open.
            let _ = stream.into_raw_fd();
        }
    }
}

/// A stub that does nothing, because Windows has no `fork`.
#[cfg(not(unix))]
#[derive(Debug)]
pub struct NotInherited;

#[cfg(not(unix))]
impl NotInherited {
    /// Does nothing, because this guard has an effect only on Unix.
    pub const fn new<T>(_: &T) -> NotInherited {
        NotInherited
    }
}

/// Does nothing: on Windows, a new file cannot take the place of a closed standard stream.
#[cfg(not(unix))]
pub const fn fill_standard_streams() {}

#[cfg(all(test, unix))]
mod tests {
    use std::os::fd::AsRawFd as _;

    use super::*;

    #[test]
    fn a_descriptor_is_named_once_while_it_is_noted() {
        let files: Vec<_> = (0..70).map(|_| placeholder().unwrap()).collect();
        let named = || {
            let mut named = Vec::new();
            for_each_not_inherited(|number| named.push(number));
            named
        };
        drop(NotInherited::new(&files[1]));
        let _noted = [NotInherited::new(&files[0]), NotInherited::new(&files[69])];
        assert_eq!(named(), [files[0].as_raw_fd(), files[69].as_raw_fd()]);
        assert_eq!(named(), []);
    }
}
