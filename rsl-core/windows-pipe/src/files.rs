//! Files and directories that only the account of this process, administrators and the system may open.

use std::fs::File;
use std::io;
use std::os::windows::ffi::OsStrExt as _;
use std::os::windows::io::FromRawHandle as _;
use std::path::Path;
use std::ptr::null_mut;

use windows_sys::Win32::Foundation::{GENERIC_READ, GENERIC_WRITE, INVALID_HANDLE_VALUE};
use windows_sys::Win32::Security::Authorization::{SE_FILE_OBJECT, SetNamedSecurityInfoW};
use windows_sys::Win32::Security::{
    DACL_SECURITY_INFORMATION, GetSecurityDescriptorDacl, PROTECTED_DACL_SECURITY_INFORMATION,
    SECURITY_ATTRIBUTES,
};
use windows_sys::Win32::Storage::FileSystem::{
    CREATE_NEW, CreateFileW, FILE_ATTRIBUTE_NORMAL, FILE_SHARE_DELETE, FILE_SHARE_READ, FILE_SHARE_WRITE,
};

use crate::{Account, check};

fn wide(path: &Path) -> Vec<u16> {
    path.as_os_str().encode_wide().chain([0]).collect()
}

/// Replaces the access list of a directory. Its present and later files inherit the new one.
///
/// # Errors
/// When this process may not change the list, or the volume has none.
pub fn protect(directory: &Path) -> io::Result<()> {
    // A canonical path may have any length.
    let (name, rights) = (wide(&directory.canonicalize()?), Account::of_process()?.rights_for_files()?);
    let (mut is_present, mut list, mut is_default) = (0, null_mut(), 0);
    // SAFETY: the descriptor is valid, and the three results can be written.
    check(unsafe {
        GetSecurityDescriptorDacl(rights.0, &raw mut is_present, &raw mut list, &raw mut is_default)
    })?;
    let parts = DACL_SECURITY_INFORMATION | PROTECTED_DACL_SECURITY_INFORMATION;
    // SAFETY: the name ends with a zero, the list lies in `rights`, which outlives the call, and the parts
    // that are not set may be null.
    let code = unsafe {
        SetNamedSecurityInfoW(name.as_ptr(), SE_FILE_OBJECT, parts, null_mut(), null_mut(), list, null_mut())
    };
    if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code.cast_signed())) }
}

/// Creates a file that has such an access list from its first moment.
///
/// # Errors
/// When the file exists, or cannot be created.
pub fn create_private(path: &Path) -> io::Result<File> {
    let path = std::path::absolute(path)?;
    let (directory, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let (name, rights) =
        (wide(&directory.canonicalize()?.join(name)), Account::of_process()?.rights_for_files()?);
    let attributes = SECURITY_ATTRIBUTES {
        nLength: u32::try_from(size_of::<SECURITY_ATTRIBUTES>()).expect("it has three fields"),
        lpSecurityDescriptor: rights.0,
        bInheritHandle: 0,
    };
    // SAFETY: the name ends with a zero, and it, the attributes and their descriptor outlive the call.
    let handle = unsafe {
        CreateFileW(
            name.as_ptr(),
            GENERIC_READ | GENERIC_WRITE,
            FILE_SHARE_READ | FILE_SHARE_WRITE | FILE_SHARE_DELETE,
            &raw const attributes,
            CREATE_NEW,
            FILE_ATTRIBUTE_NORMAL,
            null_mut(),
        )
    };
    check((handle != INVALID_HANDLE_VALUE).into())?;
    // SAFETY: the handle is open, and nobody else has it.
    Ok(unsafe { File::from_raw_handle(handle) })
}
