//! Member sets that the library returns to the application.

use std::ffi::c_void;

use rsl_core::types::MemberSet;

use crate::convert::c_node;
use crate::guard::unregister_handle;
use crate::types::rsl_node;

/// An immutable member set that the library has returned.
pub struct rsl_member_set {
    _opaque: (),
}

/// The data that an `rsl_member_set` handle points to.
pub(crate) struct MemberList {
    nodes: Vec<rsl_node>,
    cookie: Vec<u8>,
}

impl MemberList {
    pub(crate) fn new(members: &MemberSet) -> MemberList {
        MemberList { nodes: members.nodes.iter().map(c_node).collect(), cookie: members.cookie.to_vec() }
    }

    pub(crate) fn into_handle(self) -> *mut rsl_member_set {
        Box::into_raw(Box::new(self)).cast()
    }
}

/// The number of members.
///
/// # Safety
/// `set` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_member_set_count(set: *const rsl_member_set) -> usize {
    guard!(0, [set = handle(set.cast::<MemberList>())] { Ok(set.nodes.len()) })
}

/// Returns the member at index, or NULL if index is past the end. The pointer is valid as long as the set
/// lives.
///
/// # Safety
/// `set` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_member_set_node(set: *const rsl_member_set, index: usize) -> *const rsl_node {
    guard!(std::ptr::null(), [set = handle(set.cast::<MemberList>())] {
        Ok(set.nodes.get(index).map_or(std::ptr::null(), |node| &raw const *node))
    })
}

/// Returns the configuration cookie and its length, or NULL and 0 if there is none. The pointer is valid as
/// long as the set lives. len may be NULL.
///
/// # Safety
/// `set` is NULL or a handle; `len_or_null` can be written unless it is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_member_set_cookie(
    set: *const rsl_member_set,
    len_or_null: *mut u32,
) -> *const c_void {
    guard!(std::ptr::null(), [set = handle(set.cast::<MemberList>()), len = out_or_null(len_or_null)] {
        if let Some(len) = len {
            len.set(u32::try_from(set.cookie.len()).unwrap_or(u32::MAX));
        }
        Ok(if set.cookie.is_empty() { std::ptr::null() } else { set.cookie.as_ptr().cast() })
    })
}

/// Frees a list of members that the library has returned. NULL is allowed.
///
/// # Safety
/// `set` is NULL or a handle that nobody uses any more.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_member_set_free(set: *mut rsl_member_set) {
    guard!((), [] {
        if !set.is_null() {
            // SAFETY: the caller passes a handle. In debug builds, this call also detects a handle that was
            // already released.
            unsafe { crate::guard::handle(set.cast::<MemberList>()) }?;
            unregister_handle(set);
            // SAFETY: the handle was made by `into_handle`, and is released once, as the caller promises.
            drop(unsafe { Box::from_raw(set.cast::<MemberList>()) });
        }
        Ok(())
    });
}
