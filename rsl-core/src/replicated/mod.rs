//! A replicated application with async calls: writes that return their answer, and consistent reads at every
//! member.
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
//! let settings = Settings::new("data", "1", &members)?; // A new set waits for `rsl init data/1`.
//! let numbers = Replicated::start(settings, Numbers::default).await?;
//! numbers.ready().await?;
//! let count = numbers.write(&"visits".to_owned()).await?; // On the leader.
//! let same = numbers.read(|numbers| numbers.0["visits"]).await?; // On any member.
//! # Ok(()) }
//! ```
//!
//! | to | use |
//! |---|---|
//! | write at any member | [`Replicated::write_anywhere`] |
//! | take the idempotency key of a web client | [`Replicated::write_idempotent`] |
//! | write many commands at once | [`Replicated::write_many`] |
//! | get `save`, `load` and a digest from `serde` | [`serde_state!`](crate::serde_state) |
//! | keep the state in a database | [`DiskApplication`] |
//! | save checkpoints without a pause | [`Application::snapshot`] |
//! | let something expire | [`Timed`], [`DiskApplication::alarm`] |
//! | follow the applied commands | [`Replicated::subscribe`] |
//! | notice members whose states differ | [`StateDigest`] |
//! | break the tie between two sites | [`Witness`] |
//! | upgrade the service while it runs | [`Application::service_version`] |
//!
//! The calls need no particular async runtime. None of them blocks its thread for more than a millisecond,
//! apart from your own code in it and the [local reads](Replicated::read_recent). Every future may be dropped
//! at any time:
//!
//! | call | if its future is dropped |
//! |---|---|
//! | `start`, `start_on_disk` | the start continues, and the replica then ends. Until then its directory and its ports are in use |
//! | `write`, `write_many`, `write_anywhere` | the commands may still be applied, once at most |
//! | `write_once`, `write_once_anywhere`, `write_idempotent` | the same, and nothing is repeated any more. A call with the same id or key tells the outcome |
//! | `read`, `follow`, `ready`, `ended`, `leader_changed`, [`Stream::next`], [`Subscription::next`] | nothing has happened, and nothing is lost |
//! | `checkpoint`, `backup` | the checkpoint may still be taken. The backup is written whole, or not at all |
//! | `set_members`, `add_member` | the set continues the change if it has committed the request. A repeated call waits for the change |
//! | `finish_upgrade` | the version can still rise for three seconds |
//! | `promote_member`, `remove_member`, `cancel_member_change` | the change may still be made |
//! | `transfer_leadership`, `transfer_leadership_to`, `shutdown` | it continues to its end |

mod alarm;
mod anywhere;
mod application;
mod backups;
mod batch;
#[doc(hidden)]
pub mod bindings;
mod budget;
mod calls;
mod changes;
mod codec;
mod command_hash;
mod control;
mod dropped_values;
mod error;
mod freshness;
mod handle;
#[doc(hidden)]
pub mod json;
mod keys;
mod machine;
mod many;
mod named;
mod on_disk;
mod positions;
#[cfg(feature = "testing")]
pub(crate) mod probe;
mod reads;
mod request;
#[doc(hidden)]
pub mod saved;
mod settings;
mod state;
mod stream;
mod submission;
mod subscription;
#[cfg(test)]
mod tests;
mod turnstile;
mod upgrade;
mod watchers;
mod witness;

pub use crate::replica::{BackupError, InitError, Snapshot, init_directory};
pub use application::{Application, StateDigest, Timed};
pub use backups::{restore_backup, restore_backup_until, restore_backup_with_token};
pub use batch::{Applying, Batch};
pub use codec::Codec;
pub use control::ReplicaControl;
pub use error::{Advice, ChangeError, ReadError, WriteError};
pub use handle::{Leader, Progress, Replicated};
pub use on_disk::{DiskApplication, OnDisk, StoreResult};
#[doc(inline)]
pub use rsl_core_node::replicated::{Notes, Position, RequestId};
#[doc(inline)]
pub use rsl_core_storage::tools::Until;
pub use settings::{Member, Settings, SettingsError, StartFailure};
pub use state::Replicable;
pub use stream::{Applied, Stream, StreamError};
pub use subscription::{Subscription, Update};
pub use witness::Witness;
