//! Accounts: that of this process, the owner of a pipe, and the rights that keep all others out.

use std::ffi::c_void;
use std::io;
use std::os::windows::io::{AsRawHandle as _, BorrowedHandle, FromRawHandle as _, OwnedHandle};
use std::ptr::null_mut;

use windows_sys::Win32::Foundation::LocalFree;
use windows_sys::Win32::Security::Authorization::{
    ConvertSidToStringSidW, ConvertStringSecurityDescriptorToSecurityDescriptorW, GetSecurityInfo,
    SDDL_REVISION_1, SE_KERNEL_OBJECT,
};
use windows_sys::Win32::Security::{
    GetTokenInformation, OWNER_SECURITY_INFORMATION, PSID, TOKEN_QUERY, TOKEN_USER, TokenUser,
};
use windows_sys::Win32::System::Threading::{GetCurrentProcess, OpenProcessToken};

use crate::{check, wide};

/// A user or a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account(String);

impl Account {
    /// Its security identifier, such as `S-1-5-18`.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.0
    }

    /// The account that this process runs under.
    pub(crate) fn of_process() -> io::Result<Account> {
        let mut token = null_mut();
        // SAFETY: the handle of the own process is always valid, and `token` can be written.
        check(unsafe { OpenProcessToken(GetCurrentProcess(), TOKEN_QUERY, &raw mut token) })?;
        // SAFETY: the handle is open, and nobody else has it.
        let token = unsafe { OwnedHandle::from_raw_handle(token) };
        // A `TOKEN_USER` and the identifier after it have 84 bytes at most.
        let (mut buffer, mut length) = ([0_u64; 16], 0);
        let user = buffer.as_mut_ptr().cast::<TOKEN_USER>();
        // SAFETY: the buffer has 128 bytes, and is aligned for pointers.
        check(unsafe {
            GetTokenInformation(token.as_raw_handle(), TokenUser, user.cast(), 128, &raw mut length)
        })?;
        // SAFETY: the call has filled in the structure, whose identifier lies in the same buffer.
        unsafe { Account::of_identifier((*user).User.Sid) }
    }

    /// The owner of an object. Only an administrator can make an object that another account owns.
    pub(crate) fn owner_of(object: BorrowedHandle<'_>) -> io::Result<Account> {
        let (mut owner, mut descriptor) = (null_mut(), Allocated(null_mut()));
        // SAFETY: the handle is open, both results can be written, and the parts that are not asked for may
        // be null.
        let code = unsafe {
            GetSecurityInfo(
                object.as_raw_handle(),
                SE_KERNEL_OBJECT,
                OWNER_SECURITY_INFORMATION,
                &raw mut owner,
                null_mut(),
                null_mut(),
                null_mut(),
                &raw mut descriptor.0,
            )
        };
        if code != 0 {
            return Err(io::Error::from_raw_os_error(code.cast_signed()));
        }
        if owner.is_null() {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "the pipe has no owner"));
        }
        // SAFETY: the identifier lies in `descriptor`, which lives until the end of this function.
        unsafe { Account::of_identifier(owner) }
    }

    /// # Safety
    /// `identifier` points to a valid security identifier.
    unsafe fn of_identifier(identifier: PSID) -> io::Result<Account> {
        let mut text = null_mut();
        // SAFETY: the caller answers for the identifier, and `text` can be written.
        check(unsafe { ConvertSidToStringSidW(identifier, &raw mut text) })?;
        // SAFETY: the call has allocated the text, and ended it with a zero.
        Ok(Account(unsafe { take_text(text) }))
    }

    /// The security descriptor of an object that this account owns, and that only it and administrators may
    /// open.
    pub(crate) fn exclusive_rights(&self) -> io::Result<Allocated> {
        // In SDDL: this account is the owner (`O:`), nothing is inherited (`D:P`), and full access (`FA`)
        // goes to the account and to administrators (`BA`). Without `O:`, an administrator's objects would
        // belong to the group.
        Allocated::descriptor(&format!("O:{0}D:P(A;;FA;;;{0})(A;;FA;;;BA)", self.0))
    }

    /// The security descriptor of a file or a directory for this account, administrators, and the system
    /// (`SY`), under which backup programs run. All that a directory contains inherits it (`OICI`).
    pub(crate) fn rights_for_files(&self) -> io::Result<Allocated> {
        Allocated::descriptor(&format!("D:P(A;OICI;FA;;;{})(A;OICI;FA;;;BA)(A;OICI;FA;;;SY)", self.0))
    }
}

impl Allocated {
    fn descriptor(sddl: &str) -> io::Result<Allocated> {
        let text = wide(sddl);
        let mut descriptor = Allocated(null_mut());
        // SAFETY: the text ends with a zero, the result can be written, and the place for its size may be
        // null.
        check(unsafe {
            ConvertStringSecurityDescriptorToSecurityDescriptorW(
                text.as_ptr(),
                SDDL_REVISION_1,
                &raw mut descriptor.0,
                null_mut(),
            )
        })?;
        Ok(descriptor)
    }
}

/// Copies a text that the system has allocated, and frees it.
///
/// # Safety
/// `text` comes from `LocalAlloc`, ends with a zero, and is not used afterwards.
pub(crate) unsafe fn take_text(text: *mut u16) -> String {
    let _freed = Allocated(text.cast());
    // SAFETY: nothing after the zero is read.
    let units = (0..).map(|at| unsafe { *text.add(at) }).take_while(|unit| *unit != 0);
    String::from_utf16_lossy(&units.collect::<Vec<_>>())
}

/// Memory that the system has allocated for us, or null.
pub(crate) struct Allocated(pub(crate) *mut c_void);

impl Drop for Allocated {
    fn drop(&mut self) {
        // SAFETY: the pointer is null or comes from `LocalAlloc`, and is freed only here.
        unsafe { LocalFree(self.0) };
    }
}
