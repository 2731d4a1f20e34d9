//! The simulated world: machines, disks, the network, processes, clients and operators.
//!
//! | module | duty |
//! |---|---|
//! | `scheduler`, `event` | the queue of events, and what happens at each |
//! | `booting`, `start`, `endings`, `handover` | the start of a process; its stops and crashes |
//! | `perform`, `messages`, `writing`, `log` | the turns of a node, and their actions on network and disk |
//! | `apply`, `state_copy` | the threads of a process that call the application |
//! | `process`, `machine`, `app`, `service`, `witness` | one running replica and its application |
//! | `disk`, `network`, `addresses`, `transfer` | the disk, the network, its addresses and the learn port |
//! | `clients` | requests, reads and alarms |
//! | `wishes`, `operator`, `vouching`, `founding` | changes of the members; `rsl vouch`; `rsl init` |
//! | `tools`, `new_set` | the tools that make a new set; the run of that set |

mod addresses;
pub(crate) mod app;
mod apply;
mod booting;
pub(crate) mod clients;
pub(crate) mod disk;
mod endings;
mod event;
mod founding;
mod handover;
mod log;
pub(crate) mod machine;
mod messages;
pub(crate) mod network;
pub(crate) mod new_set;
mod operator;
mod perform;
pub(crate) mod process;
mod scheduler;
pub(crate) mod service;
mod start;
mod state_copy;
pub(crate) mod tools;
mod transfer;
mod vouching;
mod wishes;
mod witness;
mod writing;

pub(crate) use self::event::Event;
pub(crate) use self::scheduler::{Check, Conditions, FIRST_SET, MAX_SPINS, Node, Phase, SECOND_SET, World};
