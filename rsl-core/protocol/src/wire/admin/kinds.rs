//! The byte that gives the kind of a request or an answer.

/// The kinds of requests. Each `Edit` has a kind too, which a `Request::Change` uses as its own.
pub(super) mod request {
    pub(in crate::wire::admin) const DESCRIBE: u8 = 1;
    pub(in crate::wire::admin) const ADD: u8 = 2;
    pub(in crate::wire::admin) const PROMOTE: u8 = 3;
    pub(in crate::wire::admin) const REMOVE: u8 = 4;
    pub(in crate::wire::admin) const TRANSFER: u8 = 5;
    pub(in crate::wire::admin) const CHECKPOINT: u8 = 6;
    pub(in crate::wire::admin) const BACKUP: u8 = 7;
    pub(in crate::wire::admin) const COPY_CHECKPOINT: u8 = 8;
    pub(in crate::wire::admin) const STATE: u8 = 9;
    pub(in crate::wire::admin) const FINDINGS: u8 = 10;
    pub(in crate::wire::admin) const CHECK: u8 = 11;
    pub(in crate::wire::admin) const TAKE_STATE: u8 = 12;
    pub(in crate::wire::admin) const RESET_TIME: u8 = 13;
    pub(in crate::wire::admin) const DEMOTE: u8 = 14;
    pub(in crate::wire::admin) const MOVE: u8 = 15;
    pub(in crate::wire::admin) const SET: u8 = 16;
    pub(in crate::wire::admin) const WISH: u8 = 17;
    pub(in crate::wire::admin) const WANTED: u8 = 18;
    pub(in crate::wire::admin) const RESUME: u8 = 19;
    pub(in crate::wire::admin) const CANCEL: u8 = 20;
    pub(in crate::wire::admin) const CHOOSE_STATE: u8 = 21;
    pub(in crate::wire::admin) const FINISH_UPGRADE: u8 = 22;
    pub(in crate::wire::admin) const UNCHECKED_BACKUP: u8 = 30;
    pub(in crate::wire::admin) const WRITTEN_BYTES: u8 = 31;
    pub(in crate::wire::admin) const OWN_MOVE: u8 = 32;
}

/// The kinds of answers.
pub(super) mod answer {
    pub(in crate::wire::admin) const DESCRIPTION: u8 = 1;
    pub(in crate::wire::admin) const DONE: u8 = 2;
    pub(in crate::wire::admin) const NOT_PRIMARY: u8 = 3;
    pub(in crate::wire::admin) const FAILED: u8 = 4;
    pub(in crate::wire::admin) const FILE: u8 = 5;
    pub(in crate::wire::admin) const STATE: u8 = 6;
    pub(in crate::wire::admin) const FINDINGS: u8 = 7;
    pub(in crate::wire::admin) const WANTED: u8 = 8;
    pub(in crate::wire::admin) const WAITS: u8 = 9;
    pub(in crate::wire::admin) const REFUSED: u8 = 10;
    pub(in crate::wire::admin) const WRITTEN_BYTES: u8 = 30;
    pub(in crate::wire::admin) const LEADERSHIP: u8 = 31;
}
