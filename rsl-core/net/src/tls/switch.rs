//! Holds the TLS settings, and derives the TLS configuration for new connections from them.
//!
//! New connections are in one of three modes: `Plain`, `Tls` or `Refused`. A setter that fails leaves `Tls`
//! as it is, but turns `Plain` into `Refused`, so that a mistake never leads to unencrypted traffic. Only
//! working settings, or an explicit request to turn TLS off, end `Refused`.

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
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const WATCHER_THREAD_NAME: &str = "rsl-certificates";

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

/// The state that all clones of a [`Tls`] share.
#[derive(Debug)]
struct Switch {
    /// Derived from `settings`. Connections read it without the lock.
    mode: ArcSwap<Mode>,
    settings: Mutex<Settings>,
    /// See [`Tls::set_member_names`].
    checks_members: AtomicBool,
    /// See [`Tls::set_end_refused`].
    ends_refused: AtomicBool,
    /// Whether the thread that watches the certificates was stopped. If so, the next connection restarts that
    /// thread.
    is_watcher_stopped: AtomicBool,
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
    watcher: Option<Watcher>,
}

/// The thread that refreshes the certificates in [`Settings::active`].
#[derive(Debug)]
struct Watcher {
    /// The thread ends when this sender is dropped.
    keep_running: mpsc::Sender<()>,
    thread: JoinHandle<()>,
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
        Tls::with_mode(Mode::Tls { client, server, policy: None, expires: None, is_flawed: false })
    }

    fn with_mode(mode: Mode) -> Tls {
        Tls(Arc::new(Switch {
            mode: ArcSwap::from_pointee(mode),
            settings: Mutex::default(),
            checks_members: AtomicBool::new(false),
            ends_refused: AtomicBool::new(false),
            is_watcher_stopped: AtomicBool::new(false),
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

    /// Registers `member` as a user of these settings, for as long as the result lives. If peers check member
    /// ids, this process prefers a certificate that names all registered members.
    #[doc(hidden)]
    #[must_use]
    pub fn register(&self, member: MemberId) -> Arc<MemberId> {
        let member = Arc::new(member);
        let mut settings = self.0.settings.lock();
        settings.members.retain(|other| other.strong_count() > 0);
        settings.members.push(Arc::downgrade(&member));
        drop(settings);
        // Select the certificate again, because the present one may not name the new member.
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
            // The certificates of the old source are no fallback for the new one.
            let previous = None;
            let active = Active::new(&settings.rules, source.clone(), previous, check)?;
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

    /// Applies the rules that `derive_rules` makes from the present ones. On failure, working TLS settings
    /// stay in force. If there are none, all connections are refused.
    fn update_rules(
        &self,
        intent: Intent,
        derive_rules: impl FnOnce(&Rules) -> Result<Rules, TlsError>,
    ) -> Result<(), TlsError> {
        let mut settings = self.0.settings.lock();
        let result = derive_rules(&settings.rules).and_then(|rules| self.apply(&mut settings, rules, intent));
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
        self.0.mode.store(Arc::new(active.mode()?));
        settings.active = Some(active);
        self.start_watcher(settings);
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

    /// Starts the watcher thread, unless it runs already or TLS is off.
    fn start_watcher(&self, settings: &mut Settings) {
        if settings.watcher.is_some() || settings.active.is_none() {
            return;
        }
        let switch = Arc::downgrade(&self.0);
        let (keep_running, stop) = mpsc::channel();
        let body = move || {
            while stop.recv_timeout(REFRESH_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let Some(switch) = switch.upgrade() else { return };
                Tls(switch).refresh(UnixTime::now());
            }
        };
        match thread::Builder::new().name(WATCHER_THREAD_NAME.to_owned()).spawn(body) {
            Ok(thread) => settings.watcher = Some(Watcher { keep_running, thread }),
            Err(error) => tracing::warn!(%error, "changed and expired certificates are not noticed"),
        }
    }

    /// Stops the thread that watches the certificates, and waits for it to end. Call this before unloading
    /// the library. The settings are kept, and the next connection or settings change starts the thread
    /// again.
    pub fn stop_watching(&self) {
        // A log callback may call this function on the watcher thread. That thread holds the settings lock,
        // so continuing would deadlock.
        if thread::current().name() == Some(WATCHER_THREAD_NAME) {
            return;
        }
        let Some(watcher) = self.0.settings.lock().watcher.take() else { return };
        self.0.is_watcher_stopped.store(true, Ordering::Relaxed);
        drop(watcher.keep_running);
        if watcher.thread.join().is_err() {
            tracing::error!("the thread that watches the TLS certificates has panicked");
        }
    }

    /// Reloads the certificates and restarts the watcher thread, if [`stop_watching`](Self::stop_watching)
    /// has stopped it.
    pub(super) fn resume_watching(&self) {
        if self.0.is_watcher_stopped.load(Ordering::Relaxed) {
            self.refresh(UnixTime::now());
            self.0.is_watcher_stopped.store(false, Ordering::Relaxed);
            self.start_watcher(&mut self.0.settings.lock());
        }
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
