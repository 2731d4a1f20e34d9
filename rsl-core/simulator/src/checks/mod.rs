//! The rules that a run must keep. The documentation of the crate lists each rule with its function.
//!
//! | module | duty |
//! |---|---|
//! | `checker`, `history`, `written`, `identity` | the safety rules |
//! | `forwards` | a forwarded request gets its answer while the primary stays |
//! | `tables` | a replica forgets what has ended |
//! | `liveness`, `outage`, `examination` | liveness: a majority alone, then all members, then each |
//! | `quiet` | the library's own work under a light load, and in an idle set |
//! | `sites` | what a member with the role of a witness proposes and holds |
//! | `soundness` | the fault model: which members are sound, and when the set has to serve |
//! | `witnesses` | who could know of a loss, and so whether anybody can detect it |
//! | `excuses` | the one list of what is forgiven, and the ceilings of the profiles |

pub(crate) mod checker;
pub(crate) mod examination;
pub(crate) mod excuses;
pub(crate) mod forwards;
pub(crate) mod history;
pub(crate) mod identity;
mod liveness;
pub(crate) mod outage;
pub(crate) mod quiet;
pub(crate) mod sites;
pub(crate) mod soundness;
mod tables;
pub(crate) mod witnesses;
pub(crate) mod written;
