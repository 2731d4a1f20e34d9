//! Who can read a file. Only Unix is judged.

use std::path::Path;

/// Whether users who are neither the owner nor in the group can read the file, and pass all directories
/// above it.
#[must_use]
pub fn is_readable_by_all(path: &Path) -> bool {
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt as _;
        let allows = |path: &Path, bit: u32| path.metadata().is_ok_and(|found| found.mode() & bit != 0);
        let Ok(real) = path.canonicalize() else { return false };
        allows(&real, 0o004) && real.ancestors().skip(1).all(|directory| allows(directory, 0o001))
    }
    #[cfg(not(unix))]
    {
        let _ = path;
        false
    }
}

/// Whether the file seems to be mounted into a container, as Docker and Kubernetes do with secrets. Its mode
/// then says nothing about the users of the host.
#[must_use]
pub fn is_mounted_into_container(path: &Path) -> bool {
    #[cfg(unix)]
    {
        use rustix::fs::{StatVfsMountFlags, statvfs};
        // With `ProtectSystem`, systemd shows a service the files of its own machine as read-only.
        let is_whole_machine = Path::new("/run/systemd/system").exists();
        !is_whole_machine && statvfs(path).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY))
    }
    #[cfg(not(unix))]
    {
        let _ = path;
        false
    }
}
