//! The settings for TLS: their types, and how they become a [`Tls`].

use std::ffi::OsStr;

use super::value::{Bad, Value};
use super::{Config, ConfigError, Setting, Setup};
use crate::net::tls::Tls;

/// The digits of the shortest thumbprint.
const SHA1_DIGITS: usize = 40;

/// Thumbprints as they were written, so that an error can name a wrong character.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd)]
pub(crate) struct Thumbprints(Vec<String>);

impl Value for Thumbprints {
    const FORM: &str = "a list of thumbprints, each with 40 or 64 hexadecimal digits";

    fn parse(text: &str) -> Result<Option<Thumbprints>, Bad> {
        let mut list = Vec::new();
        for item in items(text, &[',', ';', '\n'])? {
            // Spaces may stand between thumbprints, or between the bytes of one.
            if item.split_whitespace().all(|word| word.len() >= SHA1_DIGITS) {
                list.extend(item.split_whitespace().map(str::to_owned));
            } else {
                list.push(item);
            }
        }
        #[cfg(feature = "tls")]
        for item in &list {
            crate::net::tls::Thumbprint::from_setting(item).map_err(|_| Bad::Form)?;
        }
        Ok(Some(Thumbprints(list)))
    }
}

/// The subjects of certificates.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd)]
pub(crate) struct Subjects(Vec<String>);

impl Value for Subjects {
    const FORM: &str = "a list of common names";

    fn parse(text: &str) -> Result<Option<Subjects>, Bad> {
        let separator = if text.contains(';') { ';' } else { ',' };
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

    fn parse(text: &str) -> Result<Option<Source>, Bad> {
        Ok(Some(Source(text.to_owned())))
    }
}

/// The items of a list, of which there must be one.
fn items(text: &str, separators: &[char]) -> Result<Vec<String>, Bad> {
    let items = text.split(separators).map(str::trim).filter(|item| !item.is_empty());
    Some(items.map(str::to_owned).collect::<Vec<_>>()).filter(|items| !items.is_empty()).ok_or(Bad::Form)
}

impl Setting {
    /// Whether it configures TLS itself, so that the tool needs it as a replica does.
    #[doc(hidden)]
    #[must_use]
    pub fn is_for_tls(&self) -> bool {
        self.name.starts_with("tls_")
    }
}

/// For the tool: turns `tls` on as these settings say. Of two with the same name, the later one counts.
///
/// # Errors
/// When a value is wrong, the settings do not fit together, or no certificate fits them.
pub fn configure_tls<'a>(
    tls: &Tls,
    settings: impl IntoIterator<Item = (&'a str, &'a OsStr)>,
) -> Result<(), ConfigError> {
    let mut config = Config::defaults(Default::default());
    for (name, value) in settings {
        config.set(name.strip_prefix("RSL_").unwrap_or(name), name, value)?;
    }
    if config.asks_for_tls()? { config.turn_on(tls) } else { Ok(()) }
}

impl Setup {
    /// Gives the replica a TLS of its own, if its settings ask for one.
    pub(crate) fn with_named_tls(mut self) -> Result<Setup, ConfigError> {
        self.wrong_variable.take().map_or(Ok(()), Err)?;
        if self.config.asks_for_tls()? {
            self.tls = Tls::plain();
            self.config.turn_on(&self.tls)?;
        }
        Ok(self)
    }
}

impl Config {
    /// Incomplete settings are an error: whoever has given them expects TLS, and must not get plain text.
    fn asks_for_tls(&self) -> Result<bool, ConfigError> {
        let accepts_somebody = self.tls_thumbprints.is_some() || self.tls_subjects.is_some();
        let has_others = self.tls_certificates.is_some()
            || self.tls_validate_chain == Some(true)
            || self.tls_member_names
            || self.tls_end_refused;
        let why = match (&self.tls_subjects, &self.tls_issuers) {
            (Some(_), None) => "tls_issuers is not set, and tls_subjects needs it",
            (None, Some(_)) => "tls_subjects is not set, and tls_issuers needs it",
            _ if has_others && !accepts_somebody => {
                "tls_thumbprints is not set, and neither is tls_subjects; without one of them the other settings have no effect"
            }
            _ => return Ok(accepts_somebody),
        };
        Err(ConfigError::Tls(why.to_owned()))
    }

    #[cfg(feature = "tls")]
    fn turn_on(&self, tls: &Tls) -> Result<(), ConfigError> {
        let refused = |error: crate::net::tls::TlsError| ConfigError::Tls(error.to_string());
        tls.set_member_names(self.tls_member_names);
        tls.set_end_refused(self.tls_end_refused);
        if let Some(Source(source)) = &self.tls_certificates {
            source.parse().and_then(|source| tls.set_source(source)).map_err(refused)?;
        }
        // A subject outlives each of its certificates, so dates and revocations have to count.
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
    fn turn_on(&self, _: &Tls) -> Result<(), ConfigError> {
        Err(ConfigError::Tls("the library was built without TLS".to_owned()))
    }
}

#[cfg(all(test, feature = "tls"))]
mod tests {
    use super::super::tests::setup;
    use super::*;
    use crate::net::tls::fixture::{Authority, Place};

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
}
