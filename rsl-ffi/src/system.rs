//! Operating system facilities that the C ABI needs and the standard library does not offer.

use std::sync::atomic::{AtomicBool, Ordering};

static IS_FORKED: AtomicBool = AtomicBool::new(false);

/// Whether this process is a child that `fork` has made after [`notice_forks`].
pub(crate) fn is_forked() -> bool {
    IS_FORKED.load(Ordering::Relaxed)
}

#[cfg(unix)]
pub(crate) fn notice_forks() {
    static ONCE: std::sync::Once = std::sync::Once::new();
    extern "C" fn in_child() {
        IS_FORKED.store(true, Ordering::Relaxed);
    }
    // SAFETY: the handler only stores to an atomic, which a child of `fork` may do.
    ONCE.call_once(|| _ = unsafe { libc::pthread_atfork(None, None, Some(in_child)) });
}

#[cfg(windows)]
pub(crate) const fn notice_forks() {}

/// Makes each child of `fork` close the library's lock files, listeners and connections, because the child
/// may outlive this process.
#[cfg(unix)]
pub(crate) fn keep_descriptors_from_children() {
    static ONCE: std::sync::Once = std::sync::Once::new();
    extern "C" fn in_child() {
        rsl_core_system::descriptors::for_each_not_inherited(|number| {
            // SAFETY: a child of `fork` may make these calls, and has no thread that uses the descriptor. A
            // placeholder keeps the descriptor's number in use, so that a destructor in the child cannot
            // close an unrelated file under that number.
            unsafe {
                let placeholder = libc::open(c"/".as_ptr(), libc::O_RDONLY);
                if libc::dup2(placeholder, number) < 0 {
                    libc::close(number);
                }
                libc::fcntl(number, libc::F_SETFD, libc::FD_CLOEXEC);
                libc::close(placeholder);
            }
        });
    }
    // SAFETY: the handler neither locks nor allocates.
    ONCE.call_once(|| _ = unsafe { libc::pthread_atfork(None, None, Some(in_child)) });
}

#[cfg(windows)]
pub(crate) const fn keep_descriptors_from_children() {}

/// The minimum stack size for threads that run callbacks. It equals the default of Rust's standard library.
const MIN_STACK_SIZE: usize = 2 << 20;

/// The stack size for threads that run callbacks. As in the legacy library, it is the default of the
/// process [API-51].
pub(crate) fn stack_size() -> usize {
    default_stack_size().max(MIN_STACK_SIZE)
}

#[cfg(unix)]
fn default_stack_size() -> usize {
    let mut attributes = std::mem::MaybeUninit::uninit();
    let mut size = 0;
    // SAFETY: the attributes are used only between their initialisation and their release.
    unsafe {
        if libc::pthread_attr_init(attributes.as_mut_ptr()) == 0 {
            libc::pthread_attr_getstacksize(attributes.as_ptr(), &raw mut size);
            libc::pthread_attr_destroy(attributes.as_mut_ptr());
        }
    }
    size
}

/// The stack size that the linker has written into the header of the program.
#[cfg(windows)]
fn default_stack_size() -> usize {
    /// The position, in the DOS header, of the field that holds the offset of the PE header.
    const PE_HEADER: usize = 0x3c;
    /// The offset of SizeOfStackReserve in a 64-bit PE header.
    const STACK_RESERVE: usize = 0x60;
    // SAFETY: the program's module handle is the address of its PE headers, which stay mapped. The program is
    // 64-bit, like this library.
    unsafe {
        let image =
            windows_sys::Win32::System::LibraryLoader::GetModuleHandleW(std::ptr::null()).cast::<u8>();
        let header = image.add(image.add(PE_HEADER).cast::<u32>().read_unaligned() as usize);
        header.add(STACK_RESERVE).cast::<usize>().read_unaligned()
    }
}

/// The time since the system has started.
#[cfg(unix)]
pub(crate) fn uptime() -> std::time::Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the struct can be written.
    unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC, &raw mut time) };
    std::time::Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// The time since the system has started.
#[cfg(windows)]
pub(crate) fn uptime() -> std::time::Duration {
    // SAFETY: the function has no preconditions.
    std::time::Duration::from_millis(unsafe {
        windows_sys::Win32::System::SystemInformation::GetTickCount64()
    })
}

/// Ends the process as `ExitProcess` does on Windows. Exit handlers and static destructors are skipped,
/// because the program's other threads are still running. The C streams are flushed first.
#[cfg(unix)]
pub(crate) fn exit_process(code: i32) -> ! {
    /// The time limit for flushing the C streams. The flush can hang, because a thread that waits for input
    /// holds the lock of standard input. That stream is flushed last, so the other streams are already
    /// written.
    const FLUSH_TIMEOUT: std::time::Duration = std::time::Duration::from_millis(500);
    let (flushing, flushed) = std::sync::mpsc::channel::<()>();
    let flush = move || {
        // SAFETY: NULL means all streams.
        unsafe { libc::fflush(std::ptr::null_mut()) };
        drop(flushing);
    };
    if std::thread::Builder::new().name("rsl exit".to_owned()).spawn(flush).is_ok() {
        let _ = flushed.recv_timeout(FLUSH_TIMEOUT);
    }
    // SAFETY: the function has no preconditions.
    unsafe { libc::_exit(code) }
}

/// Ends the process with ExitProcess.
#[cfg(windows)]
pub(crate) fn exit_process(code: i32) -> ! {
    std::process::exit(code)
}
