//! `Replicated` over bytes. `include/rsl_replicated_c.h` is generated from this module, and begins with its
//! rules.
//!
//! | file | job |
//! |---|---|
//! | `types.rs` | the structs and codes that cross the boundary |
//! | `callback.rs` | how a callback is called, and how it reads, writes and fails |
//! | `application.rs` | the application's table as a state |
//! | `caller.rs` | the thread that completes calls, and their outcomes |
//! | `replica.rs` | a replica: its start, its end, and what it is asked |
//! | `calls.rs` | writes and reads |
//! | `reads.rs` | how consistent reads share a task |
//! | `watching.rs` | the stream, and the waits for another leader or more progress |
//! | `waits.rs` | how a call that only waits is cancelled |
//! | `administration.rs` | changes of the members, checkpoints and backups |
//! | `test_set.rs` | a whole set inside one test |
//! | `logs.rs` | the log of each replica |

mod administration;
mod application;
mod callback;
mod caller;
mod calls;
pub(crate) mod logs;
mod reads;
mod replica;
mod test_set;
mod turns;
mod types;
mod waits;
mod watching;

pub use administration::*;
pub use callback::*;
pub use calls::*;
pub use replica::*;
pub use test_set::*;
pub use types::*;
pub use waits::*;
pub use watching::*;
