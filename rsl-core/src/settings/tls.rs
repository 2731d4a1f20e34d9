//! The settings for TLS and for a secret: their types, and how they become a [`Tls`].

use std::ffi::OsStr;

use super::value::{Value, ValueError, refuse_quotes};
use super::{ALL, Config, ConfigError, Setting, Setup};
use crate::net::tls::Tls;

const SECRET_FILE: &str = "secret_file";
const BOTH: &str = "secret_file is set beside settings for TLS certificates; use one or the other";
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
        refuse_quotes(text)?;
        refuse_quotes(text.split_once(':').map_or("", |(_, path)| path))?;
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
    /// Whether this is `secret_file` or a `tls_` setting, which the `rsl` tool needs just as a replica does.
    #[doc(hidden)]
    #[must_use]
    pub fn is_for_tls(&self) -> bool {
        self.name.starts_with("tls_") || self.name == SECRET_FILE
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
    /// Gives the replica its own TLS configuration, if its settings ask for TLS or name a secret.
    pub(crate) fn with_named_tls(mut self) -> Result<Setup, ConfigError> {
        self.apply_tls_variables()?;
        if self.has_secret() && self.has_certificates() {
            return Err(ConfigError::Tls(BOTH.to_owned()));
        }
        if self.config.asks_for_tls()? {
            self.tls = Tls::plain();
            self.config.enable_tls(&self.tls)?;
        }
        Ok(self)
    }

    pub(super) fn has_secret(&self) -> bool {
        self.tls.has_secret() || self.config.secret_file.is_some()
    }

    pub(super) fn has_certificates(&self) -> bool {
        let is_on_by_call = self.tls.is_enabled() && !self.tls.has_secret();
        is_on_by_call || self.tls.is_refusing() || self.config.names_accepted_peers()
    }

    /// Applies the environment variables for TLS and for the secret, unless the program has settings of the
    /// same kind. A stale variable, or one meant for the `rsl` tool, must not weaken those settings.
    fn apply_tls_variables(&mut self) -> Result<(), ConfigError> {
        let has_program_secret = self.has_secret();
        let has_program_certificates = self.has_certificates();
        for (row, text) in std::mem::take(&mut self.tls_variables) {
            let variable = ALL[row].variable();
            let is_secret = ALL[row].name == SECRET_FILE;
            let is_taken = if is_secret { has_program_secret } else { has_program_certificates };
            if is_taken || (!is_secret && self.named.contains(&row)) {
                let own = if is_secret { SECRET_FILE } else { "settings for TLS" };
                tracing::warn!("{variable} is ignored, because the program has its own {own}");
                continue;
            }
            self.config.set(ALL[row].name, &variable, &text)?;
            // By mistake, the variable may hold the secret itself.
            let new = (!is_secret).then(|| tracing::field::display(text.to_string_lossy().trim().to_owned()));
            tracing::info!(new, "{variable} overrides the default");
        }
        Ok(())
    }
}

impl Config {
    /// Whether the settings name any certificates to accept. That is what turns TLS on.
    pub(super) const fn names_accepted_peers(&self) -> bool {
        self.tls_thumbprints.is_some() || self.tls_subjects.is_some()
    }

    /// Returns whether the settings enable TLS, with certificates or with a secret. Incomplete TLS settings
    /// are an error, so that the replica never falls back to plain text silently.
    fn asks_for_tls(&self) -> Result<bool, ConfigError> {
        let names_accepted_peers = self.names_accepted_peers();
        let has_dependent_settings = self.tls_certificates.is_some()
            || self.tls_validate_chain.is_some()
            || self.tls_member_names
            || self.tls_end_refused;
        if self.secret_file.is_some() {
            let has_other = self.tls_issuers.is_some() || !self.tls_check_revocation;
            if names_accepted_peers || has_dependent_settings || has_other {
                return Err(ConfigError::Tls(BOTH.to_owned()));
            }
            return Ok(true);
        }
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
        if let Some(path) = &self.secret_file {
            return tls.set_secret_file(path).map_err(refused);
        }
        tls.set_member_names(self.tls_member_names);
        tls.set_end_refused(self.tls_end_refused);
        if let Some(Source(source)) = &self.tls_certificates {
            source.parse().and_then(|source| tls.set_source(source)).map_err(refused)?;
        }
        // If peers are accepted by subject, validate the certificate chain by default. Matching the subject
        // alone would accept expired certificates.
        let validate_chain = self.tls_validate_chain.unwrap_or(self.tls_subjects.is_some());
        tls.set_accepted(&crate::net::tls::Accepted {
            thumbprints: self.tls_thumbprints.as_ref().map_or(&[], |list| &list.0),
            subjects: self.tls_subjects.as_ref().map_or(&[], |list| &list.0),
            issuers: self.tls_issuers.as_ref().map_or(&[], |list| &list.0),
            validate_chain,
            check_revocation: self.tls_check_revocation,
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
    use crate::net::tls::fixture::{Authority, OTHER_SECRET, Place, SECRET, pinned, with_secrets};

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

    /// [TLS-20]
    #[test]
    fn thumbprints_alone_heed_a_revocation_list() {
        let (authority, place) = (Authority::new("root"), Place::new());
        let own = authority.issue("own");
        place.write("own.pem", own.both());
        place.write("ca.crl", authority.revoke(&own));
        let pinning = setup().set("tls_certificates", &place.0).unwrap();
        let pinning = pinning.set("tls_thumbprints", own.thumbprint()).unwrap();
        let refuses_itself = |setup: Setup| setup.with_named_tls().unwrap().tls.is_flawed();
        assert!(refuses_itself(pinning.clone()));
        assert!(!refuses_itself(pinning.set("tls_check_revocation", "off").unwrap()));
    }

    /// [TLS-42]
    #[cfg(unix)]
    #[test]
    fn a_member_does_not_start_with_a_secret_or_key_that_every_user_can_read() {
        use std::os::unix::fs::PermissionsExt as _;
        let (authority, place) = (Authority::new("root"), Place::new());
        let own = authority.issue("own");
        let chmod = |name, mode| {
            std::fs::set_permissions(place.0.join(name), std::fs::Permissions::from_mode(mode)).unwrap();
        };
        let foreign = authority.issue("another program").both();
        for (name, content) in [("secret", SECRET), ("own.pem", &own.both()), ("foreign.pem", &foreign)] {
            place.write(name, content);
            chmod(name, 0o644);
        }
        let certified = setup().set("tls_certificates", &place.0).unwrap();
        for (name, setup) in [
            ("secret", setup().set("secret_file", place.0.join("secret")).unwrap()),
            ("own.pem", certified.set("tls_thumbprints", own.thumbprint()).unwrap()),
        ] {
            chmod("", 0o750);
            let running = setup.clone().resolve().unwrap().tls;
            chmod("", 0o711);
            // The temporary directory may itself be private.
            if !rsl_core_system::files::is_readable_by_all(&place.0.join(name)) {
                assert!(
                    place.0.ancestors().any(|above| above.metadata().unwrap().permissions().mode() & 1 == 0)
                );
                return;
            }
            let refusal = setup.clone().resolve().unwrap_err().to_string();
            assert!(refusal.contains("chmod o-rwx") && refusal.contains(name), "{refusal}");
            running.stop_watching();
            assert!(running.is_flawed() && running.is_enabled());
            chmod(name, 0o640);
            setup.resolve().unwrap();
            running.stop_watching();
            assert!(!running.is_flawed());
        }
    }

    #[test]
    fn a_wrong_variable_does_not_leave_the_replica_in_plain_text() {
        let setup = setup().variables(|name| (name == "RSL_TLS_THUMBPRINTS").then(|| "12".into()));
        assert!(setup.resolve().unwrap_err().to_string().starts_with("RSL_TLS_THUMBPRINTS is"));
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

    /// [TLS-38]
    #[test]
    fn a_secret_beside_tls_fails_whoever_sets_which() {
        let own = Authority::new("root").issue("own");
        let ((certified, _kept), (secret, place)) = (pinned(&own, &own), with_secrets(SECRET));
        let (file, thumbprint) = (place.0.join("secret"), own.thumbprint());
        let path = file.to_str().unwrap();
        let named = || setup().set("secret_file", path).unwrap();
        for both in [
            named().set("tls_thumbprints", &thumbprint).unwrap(),
            named().set("tls_member_names", "on").unwrap(),
            named().set("tls_issuers", &thumbprint).unwrap(),
            named().tls(certified.clone()),
            with_variable(named(), "RSL_TLS_THUMBPRINTS", &thumbprint),
            with_variable(setup().tls(secret), "RSL_TLS_THUMBPRINTS", &thumbprint),
            with_variable(setup().tls(certified), "RSL_SECRET_FILE", path),
        ] {
            assert!(both.with_named_tls().unwrap_err().to_string().ends_with(BOTH));
        }
    }

    /// [TLS-38]
    #[test]
    fn a_variable_names_a_secret_but_replaces_none() {
        let place = Place::new();
        place.write("own", SECRET);
        place.write("other", OTHER_SECRET);
        let [own, other] = ["own", "other"].map(|name| place.0.join(name).to_str().unwrap().to_owned());
        assert!(with_variable(setup(), "RSL_SECRET_FILE", &own).with_named_tls().unwrap().tls.has_secret());
        for unset in ["", " ", "off"] {
            let without = setup().set("secret_file", unset).unwrap();
            let started = with_variable(without, "RSL_SECRET_FILE", &own).with_named_tls().unwrap();
            assert!(started.tls.has_secret(), "{unset:?}");
        }
        let by_name = setup().set("secret_file", &own).unwrap();
        for value in [&other, "off", "missing"] {
            let started = with_variable(by_name.clone(), "RSL_SECRET_FILE", value).with_named_tls().unwrap();
            assert!(started.tls.has_secret() && started.config == by_name.config, "{value}");
        }
        assert!(is_on(&[("secret_file", "missing")]).unwrap_err().contains("secret_file: "));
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
