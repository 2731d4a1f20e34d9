//! Holds the TLS settings, and derives the TLS configuration for new connections from them.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, LazyLock, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::pki_types::UnixTime;
use rustls::{ClientConfig, ServerConfig};

use super::active::Active;
use super::files::CertificateSource;
use super::own::SelfCheck;
use super::policy::{Policy, Rules, SubjectRule};
use super::{Thumbprint, ThumbprintError};
use crate::types::MemberId;

/// How often the certificates are reloaded and this process's own certificate is selected again.
const REFRESH: Duration = Duration::from_secs(5);
const WATCHER: &str = "rsl-certificates";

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
        /// The policy that decides which peers are accepted. It is `None` if the caller supplied its own
        /// rustls configurations, which then make that decision.
        policy: Option<Arc<Policy>>,
        /// When this process's certificate expires. `None` if the caller supplied the rustls configurations.
        expires: Option<SystemTime>,
        /// See [`Tls::is_flawed`].
        is_flawed: bool,
    },
}

/// Whether connections use TLS, with which certificate, and which peers are accepted. Clones share the
/// settings.
///
/// A change affects the connections that are opened after it [TLS-22]. By default all replicas of a process
/// use [`Tls::process`], as in the legacy library [TLS-1].
#[derive(Clone, Debug)]
pub struct Tls(Arc<Switch>);

#[derive(Debug)]
struct Switch {
    mode: ArcSwap<Mode>,
    settings: Mutex<Settings>,
    checks_members: AtomicBool,
    ends_refused: AtomicBool,
    /// Whether the thread that watches the certificates was stopped. If so, the next connection restarts that
    /// thread.
    is_paused: AtomicBool,
}

#[derive(Debug, Default)]
struct Settings {
    rules: Rules,
    /// Where certificates and keys are read from. `None` means that the environment determines the source.
    source: Option<CertificateSource>,
    /// The loaded certificates and the policy in use, or `None` without TLS.
    active: Option<Active>,
    /// The members that use these settings.
    members: Vec<Weak<MemberId>>,
    /// The thread that refreshes `active`. It ends when the sender is dropped.
    watcher: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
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
        Tls::with(Mode::Plain)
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
        Tls::with(Mode::Tls { client, server, policy: None, expires: None, is_flawed: false })
    }

    fn with(mode: Mode) -> Tls {
        Tls(Arc::new(Switch {
            mode: ArcSwap::from_pointee(mode),
            settings: Mutex::default(),
            checks_members: AtomicBool::new(false),
            ends_refused: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
        }))
    }

    pub(crate) fn mode(&self) -> Arc<Mode> {
        self.0.mode.load_full()
    }

    /// Whether new connections use TLS.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        matches!(*self.mode(), Mode::Tls { .. })
    }

    /// The expiry time of the certificate that this process presents. `None` without TLS, or if the caller
    /// supplied the rustls configurations.
    #[must_use]
    pub fn certificate_expires(&self) -> Option<SystemTime> {
        match &*self.mode() {
            Mode::Tls { expires, .. } => *expires,
            Mode::Plain | Mode::Refused => None,
        }
    }

    /// Whether the source lacks a valid certificate that peers with the same settings accept. Earlier
    /// certificates may still be in use, until a restart.
    #[must_use]
    pub fn is_flawed(&self) -> bool {
        matches!(*self.mode(), Mode::Tls { is_flawed: true, .. })
    }

    /// Tells the self-check that `member` presents the certificate, for as long as the result lives.
    #[doc(hidden)]
    #[must_use]
    pub fn register(&self, member: MemberId) -> Arc<MemberId> {
        let member = Arc::new(member);
        let mut settings = self.0.settings.lock();
        settings.members.retain(|other| other.strong_count() > 0);
        settings.members.push(Arc::downgrade(&member));
        drop(settings);
        if self.checks_members() {
            self.refresh(UnixTime::now());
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
    /// accepted [TLS-24]. By default such connections stay open, as in the legacy library.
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
            let active = Active::new(&settings.rules, source.clone(), None, check)?;
            self.activate(&mut settings, active)?;
        }
        settings.source = Some(source);
        Ok(())
    }

    /// Accepts peers whose certificate has one of two thumbprints, and presents the first of these
    /// certificates for which this process has the key [TLS-7] [TLS-11]. Passing `None` for both turns TLS
    /// off, unless subjects are set [TLS-4].
    ///
    /// With `validate_chain`, a peer's certificate must also chain to a trusted root and be valid now. With
    /// `check_revocation`, it must not be on a revocation list.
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
        let turns_off = a.is_none() && b.is_none();
        let changed = self.change(turns_off, |rules| {
            Ok(Rules {
                thumbprints: vec![read(a)?, read(b)?],
                validate_chain,
                check_revocation,
                ..rules.clone()
            })
        });
        // If a thumbprint is malformed, report that instead, because it explains why no certificate was
        // found.
        let malformed = [a, b].into_iter().flatten().find_map(Thumbprint::flaw);
        changed.map_err(|error| malformed.map_or(error, TlsError::from))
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
        self.change(false, |rules| {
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
        let changed = self.change(false, |_| {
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
        let malformed = thumbprints.iter().find_map(|text| Thumbprint::flaw(text));
        changed.map_err(|error| malformed.map_or(error, TlsError::from))
    }

    /// Applies the TLS rules that `new` returns. On failure, the previous TLS settings stay in force. If
    /// there are no working settings, all connections are refused. While connections are refused, `turns_off`
    /// allows this call to turn TLS off.
    fn change(
        &self,
        turns_off: bool,
        new: impl FnOnce(&Rules) -> Result<Rules, TlsError>,
    ) -> Result<(), TlsError> {
        let mut settings = self.0.settings.lock();
        let changed = new(&settings.rules).and_then(|mut rules| {
            if turns_off && self.is_refusing() {
                rules.subjects.clear();
            }
            self.apply(&mut settings, rules, turns_off)
        });
        changed.inspect_err(|error| {
            let in_force = self.is_enabled();
            tracing::error!(%error, in_force, "TLS settings refused");
            if !in_force {
                self.0.mode.store(Arc::new(Mode::Refused));
            }
        })
    }

    fn apply(&self, settings: &mut Settings, rules: Rules, turns_off: bool) -> Result<(), TlsError> {
        if rules.is_empty() {
            // If TLS was requested but could not be set up, merely clearing the subjects must not allow
            // unencrypted connections.
            if turns_off || !self.is_refusing() {
                self.0.mode.store(Arc::new(Mode::Plain));
            }
            settings.rules = rules;
            settings.active = None;
            return Ok(());
        }
        // Keep the subjects even if no certificate is found below. See `set_subjects`.
        if !self.is_enabled() && !rules.has_thumbprints() {
            settings.rules = rules.clone();
        }
        let source = settings.source.clone().map_or_else(CertificateSource::from_environment, Ok)?;
        let check = SelfCheck { now: UnixTime::now(), members: &self.members_to_name(settings) };
        let active = Active::new(&rules, source, settings.active.as_ref(), check)?;
        self.activate(settings, active)?;
        settings.rules = rules;
        Ok(())
    }

    fn activate(&self, settings: &mut Settings, active: Active) -> Result<(), TlsError> {
        self.0.mode.store(Arc::new(active.mode()?));
        settings.active = Some(active);
        self.watch(settings);
        Ok(())
    }

    /// Updates the certificates if their `CertificateSource` has changed, or if a certificate has become
    /// valid or has expired [TLS-37].
    pub(super) fn refresh(&self, now: UnixTime) {
        let mut settings = self.0.settings.lock();
        let check = SelfCheck { now, members: &self.members_to_name(&settings) };
        let Some(active) = &mut settings.active else { return };
        if active.refresh(check) {
            match active.mode() {
                Ok(mode) => self.0.mode.store(Arc::new(mode)),
                Err(error) => tracing::error!(%error, "changed TLS certificates are not used"),
            }
        }
    }

    fn watch(&self, settings: &mut Settings) {
        if settings.watcher.is_some() || settings.active.is_none() {
            return;
        }
        let switch = Arc::downgrade(&self.0);
        let (sender, stop) = mpsc::channel();
        let body = move || {
            while stop.recv_timeout(REFRESH) == Err(RecvTimeoutError::Timeout) {
                let Some(switch) = switch.upgrade() else { return };
                Tls(switch).refresh(UnixTime::now());
            }
        };
        match thread::Builder::new().name(WATCHER.to_owned()).spawn(body) {
            Ok(thread) => settings.watcher = Some((sender, thread)),
            Err(error) => tracing::warn!(%error, "changed and expired certificates are not noticed"),
        }
    }

    /// Stops the thread that watches the certificates, and waits for it to end. Call this before unloading
    /// the library. The settings are kept, and the next connection or settings change starts the thread
    /// again.
    pub fn stop_watching(&self) {
        // A log callback may call this function on the watcher thread. That thread holds the settings lock,
        // so continuing would deadlock.
        if thread::current().name() == Some(WATCHER) {
            return;
        }
        let Some((sender, watcher)) = self.0.settings.lock().watcher.take() else { return };
        self.0.is_paused.store(true, Ordering::Relaxed);
        drop(sender);
        if watcher.join().is_err() {
            tracing::error!("the thread that watches the TLS certificates has panicked");
        }
    }

    /// Reloads the certificates and restarts the watcher thread, if [`stop_watching`](Self::stop_watching)
    /// has stopped it.
    pub(super) fn resume_watching(&self) {
        if self.0.is_paused.load(Ordering::Relaxed) {
            self.refresh(UnixTime::now());
            self.0.is_paused.store(false, Ordering::Relaxed);
            self.watch(&mut self.0.settings.lock());
        }
    }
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
