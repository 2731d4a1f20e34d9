//! Holds the TLS settings, and derives the TLS configuration for new connections from them.
//!
//! New connections are in one of three modes: `Plain`, `Tls` or `Refused`. A setter that fails leaves `Tls`
//! as it is, but turns `Plain` into `Refused`, so that a mistake never leads to unencrypted traffic. Only
//! working settings, or an explicit request to turn TLS off, end `Refused`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, LazyLock, Weak};
use std::time::{Instant, SystemTime};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{ClientConfig, ServerConfig};

use super::active::Active;
use super::exposure::warn_if_readable_by_all;
use super::files::CertificateSource;
use super::own::SelfCheck;
use super::policy::{Peers, Rules, SubjectRule};
use super::secret::{Secrets, fingerprint};
use super::watcher::{NO_PROCESS, Watcher};
use super::{Thumbprint, ThumbprintError, x509};
use crate::types::MemberId;

/// Why TLS settings are refused. The previous settings stay in force [TLS-7].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A thumbprint is malformed.
    #[error(transparent)]
    Thumbprint(#[from] ThumbprintError),
    /// The certificates cannot be read.
    #[error("cannot read the certificates in {}: {error}", path.display())]
    Source {
        /// The directory or file.
        path: PathBuf,
        /// The reason.
        error: io::Error,
    },
    /// The text cannot be parsed as a `CertificateSource`.
    #[error(
        "{0:?} is no certificate source; dir:/path, file:/path or winstore:LocalMachine/NAME is expected"
    )]
    UnknownSource(String),
    /// No certificate with a private key fits the settings.
    #[error("no certificate with a private key in {} has {wanted}; found: {found}", path.display())]
    NoCertificate {
        /// The directory or file.
        path: PathBuf,
        /// The thumbprints or subjects that were looked for.
        wanted: String,
        /// The thumbprints of the certificates that were found, and the files that cannot be used.
        found: String,
    },
    /// The certificate or its key cannot be used.
    #[error("the TLS certificate cannot be used: {0}")]
    Unusable(#[from] rustls::Error),
    /// The secret file cannot be read, or has a line that is no secret.
    #[error("secret_file: {0}")]
    Secret(String),
    /// Both a secret and certificates were asked for.
    #[error("secret_file is set beside settings for TLS certificates; use one or the other")]
    SecretBesideCertificates,
}

/// All rules for accepting peers, as passed to [`Tls::set_accepted`].
#[derive(Clone, Copy, Debug)]
pub struct Accepted<'a> {
    /// The thumbprints of the accepted certificates. This process presents the first of them for which it has
    /// the private key.
    pub thumbprints: &'a [String],
    /// The accepted certificate subjects. A certificate with such a subject must also be issued by one of the
    /// `issuers`.
    pub subjects: &'a [String],
    /// The thumbprints of the certificates that may issue a certificate with one of the `subjects`.
    pub issuers: &'a [String],
    /// As in [`Tls::set_thumbprints`].
    pub validate_chain: bool,
    /// As in [`Tls::set_thumbprints`].
    pub check_revocation: bool,
}

/// The TLS configuration for new connections.
#[derive(Clone, Debug)]
pub(crate) enum Mode {
    /// TLS was never requested, or was turned off.
    Plain,
    /// TLS was requested but cannot be set up, so all connections are refused [DEC-7].
    Refused,
    Tls {
        client: Arc<ClientConfig>,
        server: Arc<ServerConfig>,
        /// Which peers are accepted. It is `None` if the caller supplied its own rustls configurations, which
        /// then make that decision.
        peers: Option<Peers>,
        /// See [`Tls::certificate_expires`].
        expires: Option<SystemTime>,
        /// See [`Tls::is_flawed`].
        is_flawed: bool,
    },
}

impl Mode {
    /// The certificates of the accepted secrets. The first is the one that this process presents.
    pub(super) const fn secrets(&self) -> Option<&Arc<[CertificateDer<'static>]>> {
        match self {
            Mode::Tls { peers: Some(Peers::Secret(secrets)), .. } => Some(secrets),
            _ => None,
        }
    }
}

/// Whether connections use TLS, with which certificate, and which peers are accepted. Clones share the
/// settings.
///
/// A change affects the connections that are opened after it, but a revoked certificate also loses its open
/// ones [TLS-22] [TLS-40]. By default all replicas of a process use [`Tls::process`], as in the legacy
/// library [TLS-1].
#[derive(Clone, Debug)]
pub struct Tls(pub(super) Arc<Switch>);

/// The state that all clones of a [`Tls`] share.
#[derive(Debug)]
pub(super) struct Switch {
    /// Derived from `settings`. Connections read it without the lock.
    mode: ArcSwap<Mode>,
    pub(super) settings: Mutex<Settings>,
    /// See [`Tls::set_member_names`].
    checks_members: AtomicBool,
    /// See [`Tls::set_end_refused`].
    ends_refused: AtomicBool,
    /// Whether there was an [`exposure`](Tls::exposure) when the files were last read again.
    pub(super) is_exposed: AtomicBool,
    /// The id of the process in which [`Settings::watcher`] runs.
    pub(super) watching_process: AtomicU32,
}

#[derive(Debug, Default)]
pub(super) struct Settings {
    rules: Rules,
    /// Where certificates and keys are read from. `None` means that the environment determines the source.
    source: Option<CertificateSource>,
    /// The loaded certificates and the policy in use, or `None` without TLS.
    pub(super) active: Option<Active>,
    /// The secrets in use, which exclude `active`.
    pub(super) secrets: Option<Secrets>,
    /// When the files were last read. `None` if they must be read before the next connection.
    pub(super) read_at: Option<Instant>,
    /// The members that use these settings.
    members: Vec<Weak<MemberId>>,
    pub(super) watcher: Option<Watcher>,
}

impl Settings {
    pub(super) const fn has_files(&self) -> bool {
        self.active.is_some() || self.secrets.is_some()
    }
}

/// What the caller of a setter asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Intent {
    SetRules,
    /// `set_thumbprints` was called without any thumbprint, which is the legacy way to turn TLS off [TLS-4].
    TurnOff,
}

impl Default for Tls {
    fn default() -> Tls {
        Tls::plain()
    }
}

impl Tls {
    /// Creates settings with TLS turned off. Connections are unencrypted until a setter turns TLS on.
    #[must_use]
    pub fn plain() -> Tls {
        Tls::with_mode(Mode::Plain)
    }

    /// Returns the process-wide TLS settings. The setters of the C, C++ and .NET interfaces change them.
    #[must_use]
    pub fn process() -> Tls {
        static PROCESS: LazyLock<Tls> = LazyLock::new(Tls::plain);
        PROCESS.clone()
    }

    /// Creates settings from your own rustls configurations, which decide which certificate is presented and
    /// which peers are accepted. The client uses the server's address as the server name.
    #[must_use]
    pub fn custom(client: Arc<ClientConfig>, server: Arc<ServerConfig>) -> Tls {
        Tls::with_mode(Mode::Tls { client, server, peers: None, expires: None, is_flawed: false })
    }

    fn with_mode(mode: Mode) -> Tls {
        Tls(Arc::new(Switch {
            mode: ArcSwap::from_pointee(mode),
            settings: Mutex::default(),
            checks_members: AtomicBool::new(false),
            ends_refused: AtomicBool::new(false),
            is_exposed: AtomicBool::new(false),
            watching_process: AtomicU32::new(NO_PROCESS),
        }))
    }

    pub(crate) fn mode(&self) -> Arc<Mode> {
        self.0.mode.load_full()
    }

    /// Whether `mode` is still the present one.
    pub(crate) fn has_mode(&self, mode: &Arc<Mode>) -> bool {
        Arc::ptr_eq(&self.0.mode.load(), mode)
    }

    /// Whether new connections use TLS, with certificates or with a secret.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        matches!(*self.mode(), Mode::Tls { .. })
    }

    /// Whether a shared secret takes the place of certificates. Every accepted peer then holds the secret.
    #[must_use]
    pub fn has_secret(&self) -> bool {
        self.mode().secrets().is_some()
    }

    /// The fingerprints of the accepted secrets, in the order of their lines. Empty without a secret.
    #[doc(hidden)]
    #[must_use]
    pub fn secret_fingerprints(&self) -> Vec<u32> {
        self.watch();
        self.mode().secrets().map_or_default(|secrets| secrets.iter().map(fingerprint).collect())
    }

    /// Whether the certificate that this process presents has the alternative name `URI:rsl:admin`.
    pub(crate) fn names_administrator(&self) -> bool {
        let Mode::Tls { client, .. } = &*self.mode() else { return false };
        let Some(own) = client.client_auth_cert_resolver.resolve(&[], &[]) else { return false };
        own.cert.first().and_then(x509::parse).is_some_and(|parsed| x509::names_administrator(&parsed))
    }

    /// The expiry time of the certificate that this process presents. `None` without TLS, with a secret, or
    /// if the caller supplied the rustls configurations.
    #[must_use]
    pub fn certificate_expires(&self) -> Option<SystemTime> {
        self.watch();
        match &*self.mode() {
            Mode::Tls { expires, .. } => *expires,
            Mode::Plain | Mode::Refused => None,
        }
    }

    /// Whether the source lacks a valid certificate that peers with the same settings accept, or the secret
    /// file is damaged. Earlier certificates or secrets may still be in use, until a restart. It is also a
    /// flaw if every user of the machine can read the secret or the key.
    #[must_use]
    pub fn is_flawed(&self) -> bool {
        self.watch();
        matches!(*self.mode(), Mode::Tls { is_flawed: true, .. }) || self.0.is_exposed.load(Ordering::Relaxed)
    }

    /// Registers `member` as a user of these settings, for as long as the result lives. If peers check member
    /// ids, this process prefers a certificate that names all registered members.
    #[doc(hidden)]
    #[must_use]
    pub fn register(&self, member: MemberId) -> Arc<MemberId> {
        let member = Arc::new(member);
        let mut settings = self.0.settings.lock();
        settings.members.retain(|other| other.strong_count() > 0);
        settings.members.push(Arc::downgrade(&member));
        self.start_watcher(&mut settings);
        // Select the certificate again, because the present one may not name the new member.
        if self.checks_members() {
            self.refresh_locked(&mut settings, UnixTime::now());
        }
        member
    }

    /// The members whose ids the peers look for in this process's certificate.
    fn members_to_name(&self, settings: &Settings) -> Vec<MemberId> {
        if !self.checks_members() {
            return Vec::new();
        }
        settings.members.iter().filter_map(Weak::upgrade).map(|member| *member).collect()
    }

    /// The rustls configurations that new connections use. The caller can use them for its own connections.
    /// `None` without TLS.
    #[must_use]
    pub fn configurations(&self) -> Option<(Arc<ClientConfig>, Arc<ServerConfig>)> {
        self.watch();
        match &*self.mode() {
            Mode::Tls { client, server, .. } => Some((Arc::clone(client), Arc::clone(server))),
            Mode::Plain | Mode::Refused => None,
        }
    }

    /// Sets whether a peer's certificate must contain the peer's member id, as the alternative name
    /// `URI:rsl:member:ID`. A certificate that several members on one machine share needs one such name for
    /// each. The check keeps a stolen certificate from being used to impersonate another member. It is off by
    /// default, because the certificates of legacy members have no such names.
    pub fn set_member_names(&self, yes: bool) {
        self.0.checks_members.store(yes, Ordering::Relaxed);
    }

    /// Returns whether a peer's certificate must contain its member id. See
    /// [`set_member_names`](Self::set_member_names).
    pub fn checks_members(&self) -> bool {
        self.0.checks_members.load(Ordering::Relaxed)
    }

    /// Sets whether a change of the TLS settings also closes open connections to peers that are no longer
    /// accepted [TLS-24]. By default such connections stay open, unless the peer's certificate is revoked.
    pub fn set_end_refused(&self, yes: bool) {
        self.0.ends_refused.store(yes, Ordering::Relaxed);
    }

    pub(crate) fn ends_refused(&self) -> bool {
        self.0.ends_refused.load(Ordering::Relaxed)
    }

    /// Whether TLS was requested but cannot be set up, so that there are no connections at all [DEC-7].
    #[must_use]
    pub fn is_refusing(&self) -> bool {
        matches!(*self.mode(), Mode::Refused)
    }

    /// Sets where certificates and keys come from, overriding `RSL_TLS_CERTS` and `/etc/rsl/certs`. If TLS is
    /// on, they are reloaded from `source`.
    ///
    /// # Errors
    /// When TLS is on and `source` has no suitable certificate. The settings then stay unchanged.
    pub fn set_source(&self, mut source: CertificateSource) -> Result<(), TlsError> {
        // Make the path absolute, because the working directory may change before the files are read again.
        if let CertificateSource::Directory(path) | CertificateSource::File(path) = &mut source {
            *path = std::path::absolute(&*path).unwrap_or_else(|_| path.clone());
        }
        let mut settings = self.0.settings.lock();
        if settings.active.is_some() {
            let check = SelfCheck { now: UnixTime::now(), members: &self.members_to_name(&settings) };
            // The certificates of the old source are no fallback for the new one.
            let previous = None;
            let active = Active::new(&settings.rules, source.clone(), previous, check)?;
            self.activate(&mut settings, active)?;
        }
        settings.source = Some(source);
        Ok(())
    }

    /// Presents the first secret of this file, and accepts the holders of any of its secrets [TLS-38].
    ///
    /// # Errors
    /// When the file is not valid, or certificates are in use. The rest is as with
    /// [`set_thumbprints`](Self::set_thumbprints).
    #[doc(hidden)]
    pub fn set_secret_file(&self, path: &Path) -> Result<(), TlsError> {
        self.update(|settings| {
            if !settings.rules.is_empty() {
                return Err(TlsError::SecretBesideCertificates);
            }
            let secrets = Secrets::read(path)?;
            warn_if_readable_by_all(path, "secret");
            let mode = secrets.mode()?;
            settings.secrets = Some(secrets);
            self.publish(settings, mode);
            Ok(())
        })
    }

    /// Accepts peers whose certificate has one of two thumbprints, and presents the first of these
    /// certificates for which this process has the key [TLS-7] [TLS-11]. Passing `None` for both turns TLS
    /// off, unless subjects are set [TLS-4].
    ///
    /// With `validate_chain`, a peer's certificate must also chain to a trusted root and be valid now. With
    /// `check_revocation`, it must not be on a revocation list. With a Windows store, that check also needs
    /// `validate_chain`.
    ///
    /// # Errors
    /// When a thumbprint is malformed, or none of them names a usable certificate here. Earlier settings stay
    /// in force; if there were none, every connection is refused until a call succeeds [DEC-7].
    pub fn set_thumbprints(
        &self,
        a: Option<&str>,
        b: Option<&str>,
        validate_chain: bool,
        check_revocation: bool,
    ) -> Result<(), TlsError> {
        let read = |text: Option<&str>| text.map(Thumbprint::from_setting).transpose();
        let intent = if a.is_none() && b.is_none() { Intent::TurnOff } else { Intent::SetRules };
        let changed = self.update_rules(intent, |rules| {
            Ok(Rules {
                thumbprints: vec![read(a)?, read(b)?],
                validate_chain,
                check_revocation,
                ..rules.clone()
            })
        });
        changed.map_err(|error| blame_malformed_thumbprint(error, [a, b].into_iter().flatten()))
    }

    /// Accepts peers by the subject and the issuer of their certificate. `a` and `b` each hold a subject, and
    /// the thumbprints of its allowed issuers, separated by semicolons. If `consider_thumbprints` is true,
    /// peers that match [`set_thumbprints`](Self::set_thumbprints) are accepted too.
    ///
    /// If peers are also accepted by thumbprint, a malformed entry in a list of issuers is only logged and
    /// skipped, because the legacy library relies on the thumbprints in that case [HARD-708].
    ///
    /// # Errors
    /// As with [`set_thumbprints`](Self::set_thumbprints). If TLS was not on and only this process's
    /// certificate is missing, the subjects are kept: thumbprints that are set next can name that
    /// certificate [HARD-701].
    pub fn set_subjects(
        &self,
        a: Option<(&str, &str)>,
        b: Option<(&str, &str)>,
        consider_thumbprints: bool,
    ) -> Result<(), TlsError> {
        self.update_rules(Intent::SetRules, |rules| {
            let has_thumbprints = consider_thumbprints && rules.has_thumbprints();
            let read = |given: Option<(&str, &str)>| {
                given.map(|(subject, issuers)| subject_rule(subject, issuers, has_thumbprints)).transpose()
            };
            Ok(Rules { subjects: vec![read(a)?, read(b)?], consider_thumbprints, ..rules.clone() })
        })
    }

    /// Sets all rules for accepting peers, with any number of thumbprints and subjects. They replace the
    /// rules from [`set_thumbprints`](Self::set_thumbprints) and [`set_subjects`](Self::set_subjects).
    ///
    /// # Errors
    /// As with [`set_thumbprints`](Self::set_thumbprints).
    #[doc(hidden)]
    pub fn set_accepted(&self, accepted: &Accepted<'_>) -> Result<(), TlsError> {
        let Accepted { thumbprints, subjects, issuers, validate_chain, check_revocation } = *accepted;
        let read = |list: &[String]| {
            list.iter().map(|text| Thumbprint::from_setting(text)).collect::<Result<Vec<_>, _>>()
        };
        let changed = self.update_rules(Intent::SetRules, |_| {
            let issuers = read(issuers)?;
            let rule =
                |subject: &String| Some(SubjectRule { subject: subject.clone(), issuers: issuers.clone() });
            Ok(Rules {
                thumbprints: read(thumbprints)?.into_iter().map(Some).collect(),
                subjects: subjects.iter().map(rule).collect(),
                validate_chain,
                check_revocation,
                consider_thumbprints: true,
            })
        });
        changed.map_err(|error| blame_malformed_thumbprint(error, thumbprints.iter().map(String::as_str)))
    }

    /// Applies the rules that `derive_rules` makes from the present ones.
    fn update_rules(
        &self,
        intent: Intent,
        derive_rules: impl FnOnce(&Rules) -> Result<Rules, TlsError>,
    ) -> Result<(), TlsError> {
        self.update(|settings| {
            if settings.secrets.is_some() {
                return Err(TlsError::SecretBesideCertificates);
            }
            let rules = derive_rules(&settings.rules)?;
            self.apply(settings, rules, intent)
        })
    }

    /// Runs `change`. If it fails, working TLS settings stay in force. If there are none, all connections are
    /// refused.
    fn update(&self, change: impl FnOnce(&mut Settings) -> Result<(), TlsError>) -> Result<(), TlsError> {
        let mut settings = self.0.settings.lock();
        let result = change(&mut settings);
        if let Err(error) = &result {
            let in_force = self.is_enabled();
            tracing::error!(%error, in_force, "TLS settings refused");
            if !in_force {
                self.0.mode.store(Arc::new(Mode::Refused));
            }
        }
        result
    }

    /// Turns TLS on with `rules`, or off if they are empty.
    fn apply(&self, settings: &mut Settings, mut rules: Rules, intent: Intent) -> Result<(), TlsError> {
        // While connections are refused, any subjects are left from a failed call. They must not keep TLS on.
        if intent == Intent::TurnOff && self.is_refusing() {
            rules.subjects.clear();
        }
        if rules.is_empty() {
            // If TLS was requested but could not be set up, merely clearing the subjects must not allow
            // unencrypted connections.
            let keeps_refusing = intent == Intent::SetRules && self.is_refusing();
            if !keeps_refusing {
                self.0.mode.store(Arc::new(Mode::Plain));
            }
            settings.rules = rules;
            settings.active = None;
            return Ok(());
        }

        // Rules are normally stored only on success, at the end. Subjects that come before any thumbprints
        // are stored even on failure, because the next call may name this process's certificate [HARD-701].
        let may_await_thumbprints = !self.is_enabled() && !rules.has_thumbprints();
        if may_await_thumbprints {
            settings.rules = rules.clone();
        }
        let source = match &settings.source {
            Some(source) => source.clone(),
            None => CertificateSource::from_environment()?,
        };
        let check = SelfCheck { now: UnixTime::now(), members: &self.members_to_name(settings) };
        let active = Active::new(&rules, source, settings.active.as_ref(), check)?;
        self.activate(settings, active)?;
        settings.rules = rules;
        Ok(())
    }

    fn activate(&self, settings: &mut Settings, active: Active) -> Result<(), TlsError> {
        let mode = active.mode()?;
        settings.active = Some(active);
        self.publish(settings, mode);
        Ok(())
    }

    /// Gives new connections `mode`, whose files were just read.
    fn publish(&self, settings: &mut Settings, mode: Mode) {
        self.0.mode.store(Arc::new(mode));
        settings.read_at = Some(Instant::now());
        if settings.members.iter().any(|member| member.strong_count() > 0) {
            self.start_watcher(settings);
        }
    }

    /// Follows a change of the files, and a certificate that has become valid or has expired [TLS-37].
    pub(crate) fn refresh(&self, now: UnixTime) {
        self.refresh_locked(&mut self.0.settings.lock(), now);
    }

    pub(super) fn refresh_locked(&self, settings: &mut Settings, now: UnixTime) {
        settings.read_at = Some(Instant::now());
        let check = SelfCheck { now, members: &self.members_to_name(settings) };
        let changed = match (&mut settings.active, &mut settings.secrets) {
            (Some(active), _) => active.refresh(check).then(|| active.mode()),
            (None, Some(secrets)) => secrets.refresh().then(|| secrets.mode()),
            (None, None) => None,
        };
        match changed {
            Some(Ok(mode)) => self.0.mode.store(Arc::new(mode)),
            Some(Err(error)) => tracing::error!(%error, "changed TLS certificates are not used"),
            None => {}
        }
        self.note_exposure(settings);
    }
}

/// Replaces `error` by the flaw of the first malformed thumbprint, if there is one, because that flaw
/// explains why no certificate was found.
fn blame_malformed_thumbprint<'a>(
    error: TlsError,
    mut thumbprints: impl Iterator<Item = &'a str>,
) -> TlsError {
    thumbprints.find_map(Thumbprint::flaw).map_or(error, TlsError::from)
}

/// Parses a subject and its list of issuers. `has_thumbprints` means that peers can also be accepted by
/// thumbprint. In that case, a malformed issuer is logged and skipped instead of causing an error.
fn subject_rule(subject: &str, list: &str, has_thumbprints: bool) -> Result<SubjectRule, ThumbprintError> {
    let mut issuers = Vec::new();
    for entry in list.split(';') {
        match Thumbprint::from_setting(entry) {
            Ok(issuer) => issuers.push(issuer),
            Err(error) if has_thumbprints => {
                tracing::error!(%error, subject, "an issuer of a subject is left out")
            }
            Err(error) => return Err(error),
        }
    }
    Ok(SubjectRule { subject: subject.to_owned(), issuers })
}
