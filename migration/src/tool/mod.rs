//! The operator's commands: they ask a running set, or read and repair the directory of a stopped member.

pub(crate) mod admin;
pub(crate) mod archive;
pub(crate) mod ask;
pub mod check_upgrade;
pub mod convert;
pub(crate) mod decode;
pub(crate) mod fields;
pub mod inspect;
pub(crate) mod monitor;
pub mod recover;
pub(crate) mod settings;
pub(crate) mod status;
pub mod verify;
pub mod vouch;
