//! The settings for TLS: their types, and how they become a [`Tls`].

use std::ffi::OsStr;

use super::value::{Value, ValueError};
use super::{ALL, Config, ConfigError, Setting, Setup};
use crate::net::tls::Tls;

/// The number of digits of the shortest thumbprint.
const SHA1_DIGITS: usize = 40;

/// Certificate thumbprints as the user typed them, so that an error message can point out an invalid
/// character.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd)]
pub(crate) struct Thumbprints(Vec<String>);

impl Value for Thumbprints {
    const FORM: &str = "a list of thumbprints, each with 40 or 64 hexadecimal digits";

    fn parse(text: &str) -> Result<Option<Thumbprints>, ValueError> {
        let mut list = Vec::new();
        for item in items(text, &[',', ';', '\n'])? {
            // A space can separate two thumbprints, or two bytes of one thumbprint. The length of the words
            // decides which.
            if item.split_whitespace().all(|word| word.len() >= SHA1_DIGITS) {
                list.extend(item.split_whitespace().map(str::to_owned));
            } else {
                list.push(item);
            }
        }
        #[cfg(feature = "tls")]
        for item in &list {
            crate::net::tls::Thumbprint::from_setting(item).map_err(|_| ValueError::Form)?;
        }
        Ok(Some(Thumbprints(list)))
    }
}

/// A list of certificate subjects, given as common names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd)]
pub(crate) struct Subjects(Vec<String>);

impl Value for Subjects {
    const FORM: &str = "a list of common names";

    fn parse(text: &str) -> Result<Option<Subjects>, ValueError> {
        // A common name may contain a comma. Its list is then written with semicolons.
        let separator = if text.contains(';') { ';' } else { ',' };
        // Strip a leading `CN=` or `/CN=`.
        let without_label = |subject: String| match subject.split_once('=') {
            Some((label, name)) if label.trim_matches(['/', ' ']).eq_ignore_ascii_case("cn") => {
                name.trim().to_owned()
            }
            _ => subject,
        };
        Ok(Some(Subjects(items(text, &[separator, '\n'])?.into_iter().map(without_label).collect())))
    }
}

/// Where certificates and keys are.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd)]
pub(crate) struct Source(String);

impl Value for Source {
    const FORM: &str = "dir:PATH, file:PATH or winstore:LocalMachine/NAME";

    fn parse(text: &str) -> Result<Option<Source>, ValueError> {
        Ok(Some(Source(text.to_owned())))
    }
}

/// The items of a list. An empty list is an error.
fn items(text: &str, separators: &[char]) -> Result<Vec<String>, ValueError> {
    let items = text.split(separators).map(str::trim).filter(|item| !item.is_empty());
    let items: Vec<String> = items.map(str::to_owned).collect();
    if items.is_empty() { Err(ValueError::Form) } else { Ok(items) }
}

impl Setting {
    /// Whether this is one of the `tls_` settings, which the `rsl` tool needs just as a replica does.
    #[doc(hidden)]
    #[must_use]
    pub fn is_for_tls(&self) -> bool {
        self.name.starts_with("tls_")
    }
}

/// For the `rsl` tool: configures and enables `tls` from the given settings. If a name occurs twice, the
/// later value is used.
///
/// # Errors
/// When a value is invalid, the settings are inconsistent, or no certificate matches them.
pub fn configure_tls<'a>(
    tls: &Tls,
    settings: impl IntoIterator<Item = (&'a str, &'a OsStr)>,
) -> Result<(), ConfigError> {
    let mut config = Config::defaults(Default::default());
    for (name, value) in settings {
        config.set(name.strip_prefix("RSL_").unwrap_or(name), name, value)?;
    }
    if config.asks_for_tls()? { config.enable_tls(tls) } else { Ok(()) }
}

impl Setup {
    /// Gives the replica its own TLS configuration, if its settings ask for TLS.
    pub(crate) fn with_named_tls(mut self) -> Result<Setup, ConfigError> {
        self.apply_tls_variables()?;
        if self.config.asks_for_tls()? {
            self.tls = Tls::plain();
            self.config.enable_tls(&self.tls)?;
        }
        Ok(self)
    }

    /// Applies the TLS environment variables, unless the program has its own TLS settings. A stale variable,
    /// or one meant for the `rsl` tool, must not weaken those settings.
    fn apply_tls_variables(&mut self) -> Result<(), ConfigError> {
        let has_program_tls =
            self.tls.is_enabled() || self.tls.is_refusing() || self.config.names_accepted_peers();
        for (row, text) in std::mem::take(&mut self.tls_variables) {
            let variable = ALL[row].variable();
            if has_program_tls || self.named.contains(&row) {
                tracing::warn!("{variable} is ignored, because the program has its own settings for TLS");
            } else {
                self.config.set(ALL[row].name, &variable, &text)?;
                tracing::info!(new = %text.to_string_lossy().trim(), "{variable} overrides the default");
            }
        }
        Ok(())
    }
}

impl Config {
    /// Whether the settings name any certificates to accept. That is what turns TLS on.
    const fn names_accepted_peers(&self) -> bool {
        self.tls_thumbprints.is_some() || self.tls_subjects.is_some()
    }

    /// Returns whether the settings enable TLS. Incomplete TLS settings are an error, so that the replica
    /// never falls back to plain text silently.
    fn asks_for_tls(&self) -> Result<bool, ConfigError> {
        let names_accepted_peers = self.names_accepted_peers();
        let has_dependent_settings = self.tls_certificates.is_some()
            || self.tls_validate_chain.is_some()
            || self.tls_member_names
            || self.tls_end_refused;
        let why = match (&self.tls_subjects, &self.tls_issuers) {
            (Some(_), None) => "tls_issuers is not set, and tls_subjects needs it",
            (None, Some(_)) => "tls_subjects is not set, and tls_issuers needs it",
            _ if has_dependent_settings && !names_accepted_peers => {
                "tls_thumbprints is not set, and neither is tls_subjects; without one of them the other settings have no effect"
            }
            _ => return Ok(names_accepted_peers),
        };
        Err(ConfigError::Tls(why.to_owned()))
    }

    #[cfg(feature = "tls")]
    fn enable_tls(&self, tls: &Tls) -> Result<(), ConfigError> {
        let refused = |error: crate::net::tls::TlsError| ConfigError::Tls(error.to_string());
        tls.set_member_names(self.tls_member_names);
        tls.set_end_refused(self.tls_end_refused);
        if let Some(Source(source)) = &self.tls_certificates {
            source.parse().and_then(|source| tls.set_source(source)).map_err(refused)?;
        }
        // If peers are accepted by subject, validate the certificate chain by default. Matching the subject
        // alone would accept expired and revoked certificates.
        let validate_chain = self.tls_validate_chain.unwrap_or(self.tls_subjects.is_some());
        tls.set_accepted(&crate::net::tls::Accepted {
            thumbprints: self.tls_thumbprints.as_ref().map_or(&[], |list| &list.0),
            subjects: self.tls_subjects.as_ref().map_or(&[], |list| &list.0),
            issuers: self.tls_issuers.as_ref().map_or(&[], |list| &list.0),
            validate_chain,
            check_revocation: validate_chain && self.tls_check_revocation,
        })
        .map_err(refused)
    }

    #[cfg(not(feature = "tls"))]
    fn enable_tls(&self, _: &Tls) -> Result<(), ConfigError> {
        Err(ConfigError::Tls("the library was built without TLS".to_owned()))
    }
}

#[cfg(all(test, feature = "tls"))]
mod tests {
    use super::super::tests::setup;
    use super::*;
    use crate::net::tls::fixture::{Authority, Place, pinned};

    fn is_on(settings: &[(&str, &str)]) -> Result<bool, String> {
        let setup = settings.iter().try_fold(setup(), |setup, (name, value)| setup.set(name, value));
        setup
            .and_then(Setup::with_named_tls)
            .map(|setup| setup.tls.is_enabled())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn thumbprints_or_subjects_turn_tls_on_and_nothing_less_does() {
        let (authority, place) = (Authority::new("root"), Place::new());
        let own = authority.issue("Set, Inc.");
        place.write("own.pem", own.both() + &authority.pem);
        let (source, issuer) = (format!(" DIR:{} ", place.0.display()), authority.thumbprint());
        let source = ("tls_certificates", &*source);
        let list = format!("{issuer}, {issuer} {issuer};{}\r\n", own.thumbprint().to_uppercase());
        assert_eq!(is_on(&[source, ("TlsThumbprints", &list)]), Ok(true));
        assert_eq!(
            is_on(&[source, ("tls_subjects", "a; /CN=Set, Inc."), ("tls_issuers", &issuer)]),
            Ok(true)
        );
        assert_eq!(is_on(&[("tls_thumbprints", &list), ("tls_thumbprints", "off")]), Ok(false));
        for (settings, cause) in [
            (&[source][..], "tls_thumbprints is not set"),
            (&[("tls_member_names", "on")], "tls_thumbprints is not set"),
            (&[("tls_validate_chain", "false")], "tls_thumbprints is not set"),
            (&[("tls_validate_chain", "false"), ("tls_thumbprints", " ")], "tls_thumbprints is not set"),
            (&[source, ("tls_subjects", "a")], "tls_issuers is not set"),
            (&[source, ("tls_thumbprints", &issuer)], "no certificate with a private key"),
            (&[("tls_thumbprints", ",")], "40 or 64"),
        ] {
            assert!(is_on(settings).unwrap_err().contains(cause), "{settings:?}");
        }
    }

    #[test]
    fn a_wrong_variable_does_not_leave_the_replica_in_plain_text() {
        let setup = setup().variables(|name| (name == "RSL_TLS_THUMBPRINTS").then(|| "12".into()));
        assert!(setup.with_named_tls().unwrap_err().to_string().starts_with("RSL_TLS_THUMBPRINTS is"));
    }

    fn with_variable(setup: Setup, name: &str, value: &str) -> Setup {
        setup.variables(|asked| (asked == name).then(|| value.into()))
    }

    #[test]
    fn a_variable_changes_nothing_in_the_tls_of_a_program() {
        let (own, other) = (Authority::new("root").issue("own"), Authority::new("root").issue("other"));
        let (_, place) = pinned(&own, &own);
        let refusing = Tls::plain();
        refusing.set_thumbprints(Some("12"), None, false, false).unwrap_err();
        let by_name = setup().set("tls_certificates", &place.0).unwrap();
        let by_name = by_name.set("tls_thumbprints", own.thumbprint()).unwrap();
        for (name, value) in [
            ("RSL_TLS_THUMBPRINTS", &*other.thumbprint()),
            ("RSL_TLS_THUMBPRINTS", "off"),
            ("RSL_TLS_THUMBPRINTS", "12"),
            ("RSL_TLS_SUBJECTS", "other"),
            ("RSL_TLS_VALIDATE_CHAIN", "off"),
            ("RSL_TLS_CHECK_REVOCATION", "off"),
            ("RSL_TLS_CERTIFICATES", "dir:elsewhere"),
            ("RSL_TLS_MEMBER_NAMES", "on"),
        ] {
            let started = with_variable(by_name.clone(), name, value).with_named_tls().unwrap();
            assert!(started.tls.is_enabled() && started.config == by_name.config, "{name}");

            let (tls, _certificates) = pinned(&own, &own);
            for tls in [tls, refusing.clone()] {
                let before = with_variable(setup().tls(tls.clone()), name, value);
                let after = with_variable(setup(), name, value).tls(tls.clone());
                for started in [before, after].map(|setup| setup.with_named_tls().unwrap()) {
                    // The program's later calls still reach the replica.
                    for yes in [true, false] {
                        tls.set_member_names(yes);
                        assert_eq!(started.tls.checks_members(), yes, "{name}");
                    }
                }
            }
        }
    }

    #[test]
    fn variables_turn_tls_on_and_keep_what_the_program_has_set() {
        let own = Authority::new("root").issue("own");
        let (_, place) = pinned(&own, &own);
        let read = |name: &str| match name {
            "RSL_TLS_THUMBPRINTS" => Some(own.thumbprint().into()),
            "RSL_TLS_CERTIFICATES" => Some(place.0.clone().into()),
            "RSL_TLS_MEMBER_NAMES" => Some("off".into()),
            _ => None,
        };
        let setup = setup().set("tls_member_names", "on").unwrap().variables(read);
        let started = setup.with_named_tls().unwrap();
        assert!(started.tls.is_enabled() && started.tls.checks_members());
    }
}
