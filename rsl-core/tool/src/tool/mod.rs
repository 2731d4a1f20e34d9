//! The operator's commands: they ask a running set, or read and repair the directory of a stopped member.

pub mod admin;
pub mod archive;
pub(crate) mod ask;
pub mod check_upgrade;
pub mod convert;
pub mod decode;
pub(crate) mod fields;
pub mod init;
pub mod inspect;
pub mod monitor;
mod new_members;
pub mod recover;
pub mod roll;
mod service_version;
pub mod settings;
pub mod status;
pub mod verify;
pub mod vouch;
pub mod witness;
