//! Settings from environment variables, and warnings about variables that name no setting.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::path::PathBuf;

use super::table::Row;
use super::value::is_blank;
use super::{ALL, Admin, Config, ConfigError, Setting, Setup};

/// The environment variables that the library or the `rsl` tool reads, but that are not settings.
const NON_SETTINGS: [&str; 3] = ["RSL_LOG", "RSL_TLS_CERTS", "RSL_TLS_PASSWORD"];
/// The environment variables that this project's own builds and tests use. Names that begin with `RSL_TEST_`
/// or end in `_DIR` also count as such variables, and are not listed.
const BUILD_VARIABLES: [&str; 4] = ["RSL_IS_BUILT", "RSL_LEGACY_SOURCE", "RSL_PANIC_THREAD", "RSL_SONAME"];

/// Whether a replica reads the environment, and what it has found there.
#[derive(Clone, Debug, Default)]
pub(crate) struct Environment {
    reading: Reading,
    /// Why a variable makes the start fail.
    refusal: Option<ConfigError>,
    /// Why a variable makes the start fail, unless the replica has TLS.
    pub(super) refusal_without_tls: Option<ConfigError>,
    /// Why a variable makes the start of a new service fail, unless it holds back the version of its set.
    pub(super) refusal_without_hold: Option<ConfigError>,
    /// Whether it is a variable that lets RDMA bypass TLS.
    pub(super) trusts_rdma_network: bool,
    /// Whether the replica belongs to a `TestSet`, for which no variable is meant.
    pub(crate) is_for_test: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Reading {
    /// Nobody has asked for the environment, or it has been read.
    #[default]
    NotDue,
    Due,
    Never,
}

/// Returns a warning for each environment variable that begins with `RSL_` but is unknown to the library.
#[must_use]
pub fn unknown_variables() -> Vec<String> {
    std::env::vars_os().filter_map(|(name, _)| Some(Unknown::of(&name)?.to_string())).collect()
}

/// An `RSL_` variable that names no setting. Its description omits the value, which could be a password.
struct Unknown {
    name: String,
    /// The setting that the name resembles, as `RSL_JOURNAL_DIR` resembles `journal`.
    similar_setting: Option<&'static Setting>,
    /// Whether the name seems to ask for TLS or a secret.
    is_about_tls: bool,
    /// Whether the name seems to hold back the version of the set.
    is_about_hold: bool,
}

impl Unknown {
    fn of(written: &OsStr) -> Option<Unknown> {
        let written = written.to_string_lossy();
        let capitals = written.to_uppercase();
        // The first name in a file of variables may begin with the file's byte-order mark.
        let unprefixed = super::forms::unquoted(&capitals).strip_prefix("RSL_")?;
        // A name with two underscores is a key of a .NET configuration, such as `Rsl__Id`.
        if unprefixed.starts_with('_') {
            return None;
        }
        // Windows ignores the case of a variable's name.
        let name = if cfg!(windows) { &*capitals } else { &*written };
        let is_setting = ALL.iter().any(|setting| setting.variable() == name);
        let is_listed = NON_SETTINGS.contains(&name) || BUILD_VARIABLES.contains(&name);
        if is_setting || is_listed {
            return None;
        }

        let has_word = |is_it: fn(&str) -> bool| unprefixed.split('_').any(is_it);
        let is_about_hold = ["MAXSETV", "MAXVERS"]
            .iter()
            .any(|start| unprefixed.replace('_', "").starts_with(start))
            || unprefixed.split('_').take(2).eq(["MAX", "SET"])
            || (has_word(|word| word.starts_with("VERS")) && has_word(|word| word == "MAX" || word == "SET"));
        let similar_setting = Setting::find(unprefixed)
            .or_else(|| Setting::find(unprefixed.strip_suffix("_DIR")?))
            .or_else(|| is_about_hold.then(|| &ALL[Row::max_set_version as usize]));
        let is_about_tls = unprefixed == "TLS"
            || unprefixed.starts_with("TLS_")
            || unprefixed.starts_with("SECRET")
            || similar_setting.is_some_and(Setting::is_for_tls);
        let is_directory = name.ends_with("_DIR") && similar_setting.is_none() && !is_about_tls;
        if name.starts_with("RSL_TEST_") || is_directory {
            return None;
        }
        Some(Unknown { name: written.into_owned(), similar_setting, is_about_tls, is_about_hold })
    }
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the variable {:?} is ignored, because no setting has this name; ", self.name)?;
        match self.similar_setting {
            Some(setting) => write!(f, "write {} instead", setting.variable()),
            None => f.write_str("`rsl settings` lists them"),
        }
    }
}

impl Setup {
    /// Lets environment variables, such as `RSL_ELECTION_DELAY`, override the program's settings when the
    /// replica starts. A new service needs no such call. An empty variable counts as not set. Each variable
    /// that changes a setting is logged, with a warning if it overrides a value that the program has chosen.
    ///
    /// An invalid value makes the start fail. An unknown name is only a warning, because Kubernetes sets such
    /// names. But if it seems to ask for TLS or a secret, a replica without either does not start. Nor does a
    /// new service without `max_set_version`, if the name resembles that one.
    ///
    /// The variables for TLS are ignored with a warning if the program turns TLS on itself, by a call or by a
    /// setting, or has set the same setting. The same holds for the secret.
    #[must_use]
    pub fn environment(mut self) -> Setup {
        if self.environment.reading == Reading::NotDue {
            self.environment.reading = Reading::Due;
        }
        self
    }

    /// Makes the replica ignore all environment variables that name settings, whatever other calls say. This
    /// is for a process with members of several sets, which one variable would change all at once.
    ///
    /// The start still fails if the replica would be less protected than `RSL_SECRET_FILE`,
    /// `RSL_TLS_THUMBPRINTS`, `RSL_TLS_SUBJECTS` or `RSL_ADMIN` asks. If such a variable is meant for
    /// something else, [`set`](Self::set) its setting by name, for example to `off`.
    #[must_use]
    pub const fn ignore_environment(mut self) -> Setup {
        self.environment.reading = Reading::Never;
        self
    }

    /// Applies the environment if that is due. The start does so, and so does whoever needs a final value
    /// before the start.
    #[doc(hidden)]
    #[must_use]
    pub fn read_environment(mut self) -> Setup {
        if self.environment.reading != Reading::Due {
            return self;
        }
        self.environment.reading = Reading::NotDue;
        if !self.config.ignore_environment {
            let switch = ALL[Row::ignore_environment as usize].variable();
            self = self.variables(|name| std::env::var_os(name).filter(|_| name == switch));
        }
        if self.config.ignore_environment {
            return self;
        }
        self.note_unknown(std::env::vars_os()).variables(|name| std::env::var_os(name))
    }

    /// Like [`read_environment`](Self::read_environment), and fails if a variable is invalid.
    pub(crate) fn with_environment(self) -> Result<Setup, ConfigError> {
        let mut setup = self.read_environment();
        setup.environment.refusal.take().map_or(Ok(setup), Err)
    }

    /// Refuses to start less protected than an ignored variable asks, unless the program has decided that
    /// setting by name [DEC-30]. `read` looks a variable up by its name.
    pub(super) fn check_ignored(&self, read: impl Fn(&str) -> Option<OsString>) -> Result<(), ConfigError> {
        let ignores = self.config.ignore_environment || self.environment.reading == Reading::Never;
        if !ignores || self.environment.is_for_test {
            return Ok(());
        }
        let is_plain = !self.has_secret() && !self.has_certificates();
        for (row, setting) in ALL.iter().enumerate() {
            let is_admin = row == Row::admin as usize;
            if !(setting.is_for_tls() || is_admin) || self.named.contains(&row) {
                continue;
            }
            let variable = setting.variable();
            let Some(text) = read(&variable).filter(|text| !is_blank(text)) else { continue };
            let mut asked = Config::defaults(PathBuf::new());
            let is_valid = asked.set(setting.name, &variable, &text).is_ok();
            let is_weaker = if is_admin {
                let admits_callers = self.config.admin == Some(Admin::Auto) && self.has_secret();
                is_valid
                    && match asked.admin {
                        None => self.config.admin.is_some(),
                        Some(Admin::Socket | Admin::SocketAt(_)) => admits_callers,
                        Some(Admin::Auto | Admin::Tls) => false,
                    }
            } else {
                let can_turn_on =
                    [Row::secret_file as usize, Row::tls_thumbprints as usize, Row::tls_subjects as usize]
                        .contains(&row);
                let is_off = is_valid && asked.secret_file.is_none() && !asked.names_accepted_peers();
                is_plain && can_turn_on && !is_off
            };
            if is_weaker {
                return Err(ConfigError::IgnoredProtection { variable, setting: setting.name });
            }
            tracing::warn!(
                "{variable} is ignored because of ignore_environment; set {} in code",
                setting.name
            );
        }
        Ok(())
    }

    /// Warns about each variable that names no setting.
    pub(super) fn note_unknown(mut self, variables: impl IntoIterator<Item = (OsString, OsString)>) -> Setup {
        for (name, value) in variables {
            let Some(unknown) = Unknown::of(&name) else { continue };
            tracing::warn!("{unknown}");
            if unknown.is_about_tls && !is_blank(&value) {
                self.environment.refusal_without_tls =
                    Some(ConfigError::UnknownTlsVariable(unknown.to_string()));
            }
            if unknown.is_about_hold && !is_blank(&value) {
                self.environment.refusal_without_hold =
                    Some(ConfigError::UnknownHoldVariable(unknown.to_string()));
            }
        }
        self
    }

    /// Applies the variable of each setting. `read` looks a variable up by its name.
    pub(crate) fn variables(mut self, read: impl Fn(&str) -> Option<OsString>) -> Setup {
        if let Err(error) = self.apply_variables(|name| read(name).filter(|value| !is_blank(value))) {
            self.environment.refusal = Some(error);
        }
        self
    }

    fn apply_variables(&mut self, read: impl Fn(&str) -> Option<OsString>) -> Result<(), ConfigError> {
        let before = self.config.clone();
        let defaults = Config::defaults(PathBuf::new());
        for (row, setting) in ALL.iter().enumerate() {
            let variable = setting.variable();
            let Some(text) = read(&variable) else { continue };
            if setting.is_for_tls() {
                // Whether it counts is decided later, but it must be valid in any case.
                defaults.clone().set(setting.name, &variable, &text)?;
                self.tls_variables.retain(|(earlier, _)| *earlier != row);
                self.tls_variables.push((row, text));
                continue;
            }
            self.config.set(setting.name, &variable, &text)?;

            let [old, new, default] = [&before, &self.config, &defaults].map(setting.show);
            if old == new {
                continue;
            }
            if row == Row::trust_rdma_network as usize {
                self.environment.trusts_rdma_network = self.config.trust_rdma_network;
            }
            // Log every override, because a stale or unrelated environment variable must not change a service
            // silently.
            let had_default = old == default || before.has_new_default(row);
            let was_set_by_program = self.named.contains(&row) || !had_default;
            if was_set_by_program {
                tracing::warn!(%old, %new, "{variable} overrides the value that the program has set");
            } else {
                tracing::info!(%old, %new, "{variable} overrides the default");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning_for(name: &str) -> Option<String> {
        Some(Unknown::of(name.as_ref())?.to_string())
    }

    #[test]
    fn only_a_variable_without_a_meaning_gets_a_warning() {
        for known in
            ["PATH", "RSL", "RSL_JOURNAL", "RSL_KEY_MEMORY", "RSL_LOG", "RSL_TLS_CERTS", "RSL_GOLDEN_DIR"]
        {
            assert_eq!(warning_for(known), None);
        }
        assert_eq!(warning_for("Rsl__Tls__Issuers"), None);
        let warning = warning_for("RSL_JURNAL").unwrap();
        assert!(warning.contains("\"RSL_JURNAL\" is ignored, because no setting has this name"), "{warning}");
        for (near, similar_setting) in [
            ("RSL_MAXLOGS", "RSL_MAX_LOGS"),
            ("RSL_JOURNAL_DIR", "RSL_JOURNAL"),
            ("RSL_SSL_THUMBS", "RSL_TLS_THUMBPRINTS"),
        ] {
            assert!(
                warning_for(near).unwrap().ends_with(&format!("write {similar_setting} instead")),
                "{near}"
            );
        }
        assert_eq!(warning_for("rsl_journal").is_none(), cfg!(windows));
    }
}
