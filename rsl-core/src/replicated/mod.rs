//! A replicated application with async calls: writes that return their answer, and consistent reads at every member.
//!
//! ```no_run
//! use std::collections::BTreeMap;
//! use std::io::{self, Read, Write};
//!
//! use rsl_core::replicated::{Application, Member, Replicated, Settings};
//!
//! #[derive(Default)]
//! struct Numbers(BTreeMap<String, u64>);
//!
//! impl Application for Numbers {
//!     type Command = String;
//!     type Answer = u64;
//!
//!     fn apply(&mut self, name: String) -> u64 {
//!         let number = self.0.entry(name).or_default();
//!         *number += 1;
//!         *number
//!     }
//!
//!     fn save(&self, into: &mut dyn Write) -> io::Result<()> {
//!         self.0.iter().try_for_each(|(name, number)| writeln!(into, "{number} {name}"))
//!     }
//!
//!     fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
//!         let parts = io::read_to_string(from)?;
//!         let parts = parts.lines().filter_map(|line| line.split_once(' '));
//!         self.0 = parts.filter_map(|(number, name)| Some((name.to_owned(), number.parse().ok()?))).collect();
//!         Ok(())
//!     }
//! }
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let members = ["1", "2", "3"].map(|id| Member::new(id, &format!("127.0.0.1:420{id}0")).unwrap());
//! let numbers = Replicated::start(Settings::new("data", "1", &members)?, Numbers::default).await?;
//! numbers.ready().await?;
//! let count = numbers.write(&"visits".to_owned()).await?; // On the leader.
//! let same = numbers.read(|numbers| numbers.0["visits"]).await?; // On any member.
//! # Ok(()) }
//! ```
//!
//! | file | job |
//! |---|---|
//! | `application.rs` | [`Application`] and [`Codec`]: what a service implements |
//! | `settings.rs` | [`Settings`] and [`Member`] |
//! | `handle.rs` | [`Replicated`]: writes, reads, roles |
//! | `control.rs` | [`ReplicaControl`]: status, counters and settings of the replica below |
//! | `changes.rs` | adding and removing members, checkpoints, backups |
//! | `machine.rs` | the application behind the callbacks of a [`StateMachine`](crate::replica::StateMachine) |
//! | `calls.rs` | the calls that wait for the answer to a request |
//! | `reads.rs` | consistent reads that ask the replica together |
//! | `clients.rs` | the last requests of clients that number them |
//! | `error.rs` | why a call failed |
//!
//! The calls need no particular async runtime.

mod application;
mod backups;
mod calls;
mod changes;
mod clients;
mod control;
mod error;
mod handle;
mod machine;
mod reads;
mod settings;

#[cfg(test)]
mod tests;

pub use crate::replica::BackupError;
pub use application::{Application, Codec};
pub use backups::restore_backup;
pub use control::ReplicaControl;
pub use error::{ChangeError, ReadError, WriteError};
pub use handle::{Leader, Progress, Replicated, RequestId};
pub use settings::{Member, Settings, SettingsError, StartFailure};
