//! Files on Windows, where each program that opens a file decides what the others may do with it.
//!
//! | file | job |
//! |---|---|
//! | `sharing.rs` | what others may do with our files, and the error for a file that is in use |
//! | `waiting.rs` | the disk of a member, which waits for such a file |

pub(super) mod sharing;
pub(super) mod waiting;
