//! The settings of a replica. Most have a method of [`ConfigBuilder`] or [`Setup`], and each has a name for
//! [`Setup::set`]. `docs/SETTINGS.md` lists them, and so does [`ALL`].
//!
//! All values are in one table, the [`Config`]. It begins with the defaults, the program's calls change it,
//! and the environment has the last word when the replica starts.

mod addresses;
mod config;
mod declare;
mod environment;
#[doc(hidden)]
pub mod forms;
mod memory;
mod new_service;
mod resolve;
mod setup;
mod table;
mod tls;
mod value;
mod wall_clock;

use std::ffi::OsStr;

pub(crate) use addresses::Admin;
pub use config::{ConfigBuilder, ConfigError};
#[doc(hidden)]
pub use environment::unknown_variables;
#[cfg(test)]
pub(crate) use setup::FileSystem;
pub use setup::Setup;
pub use table::{ALL, Config};
#[doc(hidden)]
pub use tls::configure_tls;
pub use value::{ByteSize, FinishUpgrades};
use value::{OFF, Range, ValueError, is_among, is_blank};
pub(crate) use wall_clock::WallClock;

/// The part of the manual that lists a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Group {
    /// The settings that a service is most likely to need.
    First,
    /// Encryption, and which peers are accepted.
    Tls,
    /// Timeouts, limits and alerts whose defaults suit nearly every service.
    Tuning,
    /// For many replicas in one process.
    Many,
    /// For services that were written for the legacy library.
    Ported,
    /// For special hardware.
    Hardware,
    /// Settings that have no effect, and are accepted only because the legacy library has them.
    NoEffect,
    /// Settings that only `Replicated` uses. Their methods are in `replicated::Settings`.
    Replicated,
}

/// A row of the table of settings. Values are in the form that [`Setup::set`] takes; an empty one means "not
/// set".
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// The name of the setting, which is also the name of its method.
    pub name: &'static str,
    /// The default value for ported services.
    pub default: &'static str,
    /// The default for new services, if it differs from `default`, which applies to ported services.
    pub for_new_services: Option<&'static str>,
    /// The lowest and the highest value.
    pub range: Option<(&'static str, &'static str)>,
    /// The setting's name in the legacy library, or its second name as a flag. Under a name that ends in
    /// `Sec`, `MB` or `GB`, the value is a number in that unit.
    pub other_name: Option<&'static str>,
    /// A description of the value's format, such as "a path".
    pub form: &'static str,
    /// The value that the setting takes when it is given as a flag without a value.
    pub alone: Option<&'static str>,
    /// Where the manual lists the setting.
    pub group: Group,
    about: &'static str,
    /// Whether the setting's method belongs to [`ConfigBuilder`].
    is_parameter: bool,
    /// Parses a text, checks its range, and stores the value in a configuration.
    store: fn(&mut Config, &OsStr, Range) -> Result<(), ValueError>,
    /// Formats the setting's value in a configuration, for the diagnostic log.
    show: fn(&Config) -> String,
}

/// Normalizes the name of a setting by removing what differs between programming languages: letter case, `-`,
/// `_` and the `m_` prefix of C++.
pub(crate) fn normalized(name: &str) -> String {
    let name = name.trim().to_lowercase();
    name.strip_prefix("m_").unwrap_or(&name).replace(['-', '_'], "")
}

impl Setting {
    /// What the setting does, without the references to the specification.
    #[must_use]
    pub fn about(&self) -> String {
        let mut parts = self.about.trim().split(" [");
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            text += part.split_once(']').map_or(part, |(_, after_reference)| after_reference);
        }
        text
    }

    /// The environment variable of this setting.
    #[must_use]
    pub fn variable(&self) -> String {
        format!("RSL_{}", self.name.to_uppercase())
    }

    /// Returns true if the setting's default is zero. For such a setting, zero means off.
    fn is_off_at_zero(&self) -> bool {
        self.default.split(' ').next() == Some("0")
    }

    pub(crate) fn find(name: &str) -> Option<&'static Setting> {
        Setting::row(name).map(|row| &ALL[row])
    }

    fn row(name: &str) -> Option<usize> {
        let wanted = normalized(name);
        ALL.iter().position(|setting| {
            std::iter::once(setting.name).chain(setting.other_name).any(|name| normalized(name) == wanted)
        })
    }
}

/// Whether [`Setup::set`] would take this name and value.
///
/// # Errors
/// Like [`Setup::set`].
pub fn check(name: &str, value: impl AsRef<OsStr>) -> Result<(), ConfigError> {
    Config::defaults(Default::default()).set(name, name, value.as_ref())
}

/// The unit that a legacy name ends in, as the text to append to the value. For example, `electionDelaySec`
/// with `3` becomes `3 s`.
fn unit_in_name(name: &str) -> Option<&'static str> {
    let name = normalized(name);
    let units = [("sec", " s"), ("mb", " MiB"), ("gb", " GiB")];
    units.into_iter().find(|(ending, _)| name.ends_with(ending)).map(|(_, unit)| unit)
}

impl Config {
    /// Sets the setting `name`. `spelled` is the name as the user wrote it, and appears in error messages.
    pub(crate) fn set(&mut self, name: &str, spelled: &str, value: &OsStr) -> Result<(), ConfigError> {
        let row = Setting::row(name).ok_or_else(|| ConfigError::Unknown(spelled.to_owned()))?;
        let setting = &ALL[row];
        let unit = unit_in_name(name);
        let is_off = is_among(value, OFF);
        let mut text = value.to_owned();
        if is_off {
            if setting.is_off_at_zero() {
                text = setting.default.into();
            }
        } else if !is_blank(value) {
            text.push(unit.unwrap_or_default());
        } else if self.is_new_service && setting.default.is_empty() {
            // A blank value means "not set", which for a new service may differ from `off`.
            text = setting.for_new_services.unwrap_or_default().into();
        }

        if let Err(error) = (setting.store)(self, &text, setting.range) {
            let name = spelled.to_owned();
            let value = text.to_string_lossy().trim().to_owned();
            return Err(match (error, unit) {
                // The message shows the value without the unit that was appended to it.
                (ValueError::Form, Some(unit)) => {
                    let value = value.trim_end_matches(unit).to_owned();
                    ConfigError::Malformed { name, value, expected: "a number" }
                }
                (ValueError::Form, None) => ConfigError::Malformed { name, value, expected: setting.form },
                (ValueError::Range(allowed), _) => ConfigError::NotAllowed { name, value, allowed },
                (ValueError::Quoted, _) => ConfigError::Quoted(name),
            });
        }
        self.note_choice(row);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
