//! Converts paths from the application. They may contain backslashes on any platform. They must be UTF-8 on
//! Windows, and may have any encoding elsewhere.

use std::ffi::{CStr, CString, c_char};
use std::path::{Path, PathBuf};

use crate::guard::Fail;

/// Borrows the bytes of a C string. Fails for NULL.
///
/// # Safety
/// `pointer` is NULL or points at a NUL-terminated string that is valid during `'a`.
pub(crate) unsafe fn string<'a>(pointer: *const c_char) -> Result<&'a [u8], Fail> {
    if pointer.is_null() {
        return Err(Fail::argument("is NULL"));
    }
    // SAFETY: `pointer` is not NULL, and the caller guarantees that it points to a valid C string.
    Ok(unsafe { CStr::from_ptr(pointer) }.to_bytes())
}

/// Converts a C string to a path.
///
/// # Safety
/// As [`string`].
pub(crate) unsafe fn path(pointer: *const c_char) -> Result<PathBuf, Fail> {
    // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
    from_bytes(unsafe { string(pointer) }?)
}

/// Converts a C string to a path, or returns `None` for NULL.
///
/// # Safety
/// As [`string`].
pub(crate) unsafe fn path_or_null(pointer: *const c_char) -> Result<Option<PathBuf>, Fail> {
    if pointer.is_null() {
        return Ok(None);
    }
    // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
    unsafe { path(pointer) }.map(Some)
}

/// Converts the path of the working directory. The legacy library uses that path as a `printf` format, so
/// services write `%%` for a percent sign. An existing directory that really has `%%` in its name is still
/// found [HARD-516].
///
/// # Safety
/// As [`string`].
pub(crate) unsafe fn working_directory(pointer: *const c_char) -> Result<PathBuf, Fail> {
    // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
    let given = unsafe { string(pointer) }?;
    let literal = from_bytes(given)?;
    if literal.exists() {
        return Ok(literal);
    }
    let mut bytes = given.iter().copied().peekable();
    let mut formatted = Vec::new();
    while let Some(byte) = bytes.next() {
        formatted.push(byte);
        if byte == b'%' && bytes.peek() == Some(&b'%') {
            bytes.next();
        }
    }
    from_bytes(&formatted)
}

/// Converts a path, and treats backslashes as separators. If a prefix of the path exists on disk with literal
/// backslashes, that prefix is kept unchanged. Without this exception, a replica with a backslash in its
/// directory name would start empty in another directory.
#[cfg(unix)]
#[expect(clippy::unnecessary_wraps, reason = "it can fail on Windows")]
fn from_bytes(bytes: &[u8]) -> Result<PathBuf, Fail> {
    use std::ffi::{OsStr, OsString};
    use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};

    let mut converted = bytes.to_vec();
    if bytes.contains(&b'\\') {
        let existing = Path::new(OsStr::from_bytes(bytes)).ancestors().find(|part| part.exists());
        let prefix_len = existing.map_or(0, |part| part.as_os_str().len());
        for byte in converted.iter_mut().skip(prefix_len).filter(|byte| **byte == b'\\') {
            *byte = b'/';
        }
    }
    Ok(OsString::from_vec(converted).into())
}

#[cfg(not(unix))]
fn from_bytes(bytes: &[u8]) -> Result<PathBuf, Fail> {
    std::str::from_utf8(bytes).map(PathBuf::from).map_err(|_| Fail::argument("is not UTF-8"))
}

/// Converts a path to a C string. The path is derived from one that the application supplied, so it has the
/// application's encoding and contains no NUL.
pub(crate) fn c_path(path: &Path) -> CString {
    CString::new(path.as_os_str().as_encoded_bytes()).unwrap_or_default()
}

/// Whether two paths refer to the same file.
pub(crate) fn is_same_file(one: &Path, other: &Path) -> bool {
    let same = || Some(one.canonicalize().ok()? == other.canonicalize().ok()?);
    one == other || same().unwrap_or(false)
}
