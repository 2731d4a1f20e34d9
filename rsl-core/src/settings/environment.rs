//! Settings from environment variables, and warnings about variables that name no setting.

use std::ffi::OsString;
use std::path::PathBuf;

use super::value::is_blank;
use super::{ALL, Config, ConfigError, Setting, Setup};

/// The environment variables that the library or the `rsl` tool reads, but that are not settings.
const NON_SETTINGS: [&str; 3] = ["RSL_LOG", "RSL_TLS_CERTS", "RSL_TLS_PASSWORD"];
/// The variable of a removed setting. It makes the start fail.
const DIGEST_SINCE_VERSION: &str = "RSL_DIGEST_SINCE_VERSION";
/// The environment variables that this project's own builds and tests use. Names that begin with `RSL_TEST_`
/// or end in `_DIR` also count as such variables, and are not listed.
const BUILD_VARIABLES: [&str; 4] = ["RSL_IS_BUILT", "RSL_LEGACY_SOURCE", "RSL_PANIC_THREAD", "RSL_SONAME"];

/// Returns a warning for each environment variable that begins with `RSL_` but is unknown to the library.
#[must_use]
pub fn unknown_variables() -> Vec<String> {
    std::env::vars_os().filter_map(|(name, _)| warning_for(&name.to_string_lossy())).collect()
}

/// Returns a warning if `written` is the name of an unknown `RSL_` variable. The warning omits the value,
/// which could be a password.
fn warning_for(written: &str) -> Option<String> {
    let capitals = written.to_uppercase();
    // A name with two underscores is a key of a .NET configuration, such as `Rsl__Id`.
    let unprefixed = capitals.strip_prefix("RSL_").filter(|unprefixed| !unprefixed.starts_with('_'))?;
    // Windows ignores the case of a variable's name.
    let name = if cfg!(windows) { &capitals } else { written };
    // The setting that the name resembles, as `RSL_JOURNAL_DIR` resembles `journal`.
    let similar_setting =
        Setting::find(unprefixed).or_else(|| Setting::find(unprefixed.strip_suffix("_DIR")?));

    let is_setting = ALL.iter().any(|setting| setting.variable() == name);
    let is_listed = NON_SETTINGS.iter().chain(&BUILD_VARIABLES).any(|other| *other == name);
    let is_for_tests = name.starts_with("RSL_TEST_") || (name.ends_with("_DIR") && similar_setting.is_none());
    if is_setting || is_listed || is_for_tests || name == DIGEST_SINCE_VERSION {
        return None;
    }

    let advice = match similar_setting {
        Some(similar_setting) => format!("write {} instead", similar_setting.variable()),
        None => "`rsl settings` lists them".to_owned(),
    };
    Some(format!("the variable {written:?} is ignored, because no setting has this name; {advice}"))
}

impl Setup {
    /// Takes settings from environment variables, such as `RSL_ELECTION_DELAY`. An empty variable counts as
    /// not set. Each variable that changes a setting is logged. The message is a warning if the variable
    /// overrides a value that the program has chosen. A variable with an unknown name or a wrong value is
    /// logged and ignored.
    ///
    /// The variables for TLS are read when the replica starts, and a wrong value makes the start fail. They
    /// are ignored with a warning if the program turns TLS on itself, by a call or by a setting, or has set
    /// the same setting.
    #[must_use]
    pub fn environment(self) -> Setup {
        for warning in unknown_variables() {
            tracing::warn!("{warning}");
        }
        self.variables(|name| std::env::var_os(name))
    }

    /// Applies the variable of each setting. `read` looks a variable up by its name.
    pub(crate) fn variables(mut self, read: impl Fn(&str) -> Option<OsString>) -> Setup {
        if read(DIGEST_SINCE_VERSION).is_some_and(|value| !is_blank(&value)) {
            self.refused_variable = Some(ConfigError::DigestSinceVersion(DIGEST_SINCE_VERSION.to_owned()));
        }
        let before = self.config.clone();
        let defaults = Config::defaults(PathBuf::new());
        for (row, setting) in ALL.iter().enumerate() {
            let variable = setting.variable();
            let Some(text) = read(&variable).filter(|value| !is_blank(value)) else { continue };
            if setting.is_for_tls() {
                self.tls_variables.push((row, text));
                continue;
            }
            if let Err(error) = self.config.set(setting.name, &variable, &text) {
                tracing::error!(%error, "{variable} is ignored");
                continue;
            }

            let [old, new, default] = [&before, &self.config, &defaults].map(setting.show);
            if old == new {
                continue;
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
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
