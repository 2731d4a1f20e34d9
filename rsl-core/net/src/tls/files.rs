//! Certificates, private keys and revocation lists from files.

use std::cmp::Reverse;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::{CertifiedKey, SigningKey};

use super::exposure::warn_if_readable_by_all;
use super::formats::{self, Item, Kind};
use super::pkcs12;
use super::revocation::Lists;
use super::x509::{expiry, is_self_signed, is_signed_by, is_valid_at, parse};
use super::{Thumbprint, TlsError};

/// The default source of certificates. On Windows, it is the store that the legacy library uses [TLS-9].
const DEFAULT: &str = if cfg!(windows) { "winstore:LocalMachine/MY" } else { "dir:/etc/rsl/certs" };
const WINDOWS_STORE: &str = "winstore:";
/// The environment variable that overrides the default certificate source.
const VARIABLE: &str = "RSL_TLS_CERTS";
/// The maximum size of a certificate, key or revocation list file. It is high because the revocation list of
/// a large authority can reach tens of megabytes.
const MAX_FILE: u64 = 64 << 20;
/// A file with an unrecognized name is searched for revocation lists only if the file is no larger than this.
const MAX_OTHER_FILE: u64 = 1 << 20;
const MAX_FILES: usize = 1024;
const EXTENSIONS: [&str; 14] =
    ["pem", "crt", "cer", "cert", "ca-bundle", "der", "key", "p8", "pk8", "crl", "p7b", "p7c", "pfx", "p12"];
/// The maximum number of certificates in a chain that is sent or validated, not counting the root.
pub(super) const MAX_CHAIN: usize = 8;

/// Where a process finds its certificates and keys.
///
/// A directory can contain PEM, DER, PKCS#7 and PKCS#12 files with the usual extensions. A key belongs to the
/// certificate with the same public key, whatever the files are called. Self-signed certificates are trusted
/// as issuers, in addition to the roots of the system. Keys and certificates that cannot be used are ignored
/// with a warning. While a revocation list is unusable, all peers whose certificates it might revoke are
/// refused.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CertificateSource {
    /// All files of a directory: `dir:/path`.
    Directory(PathBuf),
    /// One PEM or PKCS#12 file: `file:/path`.
    File(PathBuf),
    /// A certificate store of Windows: `winstore:LocalMachine/MY`. Private keys stay in it, and Windows
    /// validates chains.
    WindowsStore(String),
}

impl CertificateSource {
    /// The source that the environment variable `RSL_TLS_CERTS` names. The default is `/etc/rsl/certs`; on
    /// Windows it is the store `MY` of the machine.
    ///
    /// # Errors
    /// When the variable has an unknown form.
    pub fn from_environment() -> Result<CertificateSource, TlsError> {
        match std::env::var_os(VARIABLE) {
            None => DEFAULT.parse(),
            Some(text) => text.to_string_lossy().parse(),
        }
    }

    pub(super) fn path(&self) -> &Path {
        match self {
            CertificateSource::Directory(path) | CertificateSource::File(path) => path,
            CertificateSource::WindowsStore(name) => Path::new(name),
        }
    }

    /// Reads the whole content of the source.
    pub(super) fn read(&self) -> Result<Content, TlsError> {
        let content = match self {
            CertificateSource::Directory(path) => read_directory(path),
            CertificateSource::File(path) => read_file(path, MAX_FILE).map(|bytes| {
                let files = vec![File { path: path.clone(), bytes: Ok(bytes), lists_only: false }];
                Content::Files { files, skipped: Vec::new() }
            }),
            #[cfg(windows)]
            CertificateSource::WindowsStore(name) => {
                super::windows_store::Store::read(name).map(Content::Store)
            }
            #[cfg(not(windows))]
            CertificateSource::WindowsStore(_) => {
                Err(io::Error::other("certificate stores exist on Windows only"))
            }
        };
        content.map_err(|error| TlsError::Source { path: self.path().to_owned(), error })
    }
}

pub(super) struct File {
    path: PathBuf,
    bytes: io::Result<Vec<u8>>,
    /// Whether only revocation lists are read from the file. This is set for unrecognized file names, so that
    /// a certificate renamed to `root.pem.old` is no longer trusted.
    lists_only: bool,
}

fn read_directory(directory: &Path) -> io::Result<Content> {
    let mut files = Vec::new();
    let mut skipped = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        // Editors, copying programs and macOS store their own data in files whose names begin with a dot.
        let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        // A resource fork of macOS has the extension of its file, so it needs a test of its own.
        let is_resource_fork =
            path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"._"));
        if path.is_dir() || is_resource_fork {
            continue;
        }
        if has_known_name(&path) {
            files.push(File { bytes: read_file(&path, MAX_FILE), path, lists_only: false });
        } else if is_hidden {
            continue;
        } else if let Ok(bytes) = read_file(&path, MAX_OTHER_FILE)
            && formats::has_list(&bytes)
        {
            files.push(File { path, bytes: Ok(bytes), lists_only: true });
        } else {
            skipped.push(path);
        }
        if files.len() > MAX_FILES {
            return Err(io::Error::other(format!("more than {MAX_FILES} certificate files")));
        }
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    skipped.sort();
    Ok(Content::Files { files, skipped })
}

pub(super) fn read_file(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(path)?;
    // Read only regular files, because reading a pipe could block forever.
    if !metadata.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    if metadata.len() > limit {
        return Err(io::Error::other(format!("the file has more than {limit} bytes")));
    }
    fs::read(path)
}

/// Says so if `path` still leads to a file that was deleted. That happens to a file that is mounted alone,
/// when the host puts another in its place.
pub(super) fn flaw_of_deleted(path: &Path) -> Option<String> {
    #[cfg(unix)]
    let is_deleted = fs::metadata(path).is_ok_and(|found| std::os::unix::fs::MetadataExt::nlink(&found) == 0);
    #[cfg(not(unix))]
    let is_deleted = false;
    is_deleted.then(|| {
        format!(
            "{} was deleted or replaced, but this process still sees the old file. Mount its directory instead \
             of the file, and restart the member",
            path.display()
        )
    })
}

fn extension(path: &Path) -> String {
    path.extension().unwrap_or_default().to_string_lossy().to_lowercase()
}

fn has_known_name(path: &Path) -> bool {
    EXTENSIONS.contains(&extension(path).as_str()) || has_name_of_list(path)
}

/// Whether the file is named like a revocation list: `ca.crl`, `crl.pem`, `ca-crl.der`, or `1a2b3c4d.r0` from
/// `openssl rehash`.
fn has_name_of_list(path: &Path) -> bool {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy().to_lowercase();
    match extension(path).as_str() {
        "crl" => true,
        "pem" | "der" => stem.contains("crl") && !stem.contains("key"),
        other => other.strip_prefix('r').is_some_and(|number| number.parse::<u8>().is_ok()),
    }
}

impl FromStr for CertificateSource {
    type Err = TlsError;

    /// Parses a certificate source of the form `dir:/path`, `file:/path` or `winstore:LocalMachine/NAME`, or
    /// a plain path.
    fn from_str(text: &str) -> Result<CertificateSource, TlsError> {
        let path = |path: &str| -> PathBuf { path.into() };
        let strip_scheme = |kind: &str| {
            let (start, remainder) = text.trim_start().split_at_checked(kind.len())?;
            start.eq_ignore_ascii_case(kind).then_some(remainder)
        };
        if let Some(directory) = strip_scheme("dir:") {
            return Ok(CertificateSource::Directory(path(directory)));
        }
        if let Some(file) = strip_scheme("file:") {
            return Ok(CertificateSource::File(path(file)));
        }
        if let Some(name) = strip_scheme(WINDOWS_STORE) {
            return Ok(CertificateSource::WindowsStore(name.to_owned()));
        }
        if text.is_empty() {
            return Err(TlsError::UnknownSource(text.to_owned()));
        }
        let is_file = Path::new(text).is_file();
        let source = if is_file { CertificateSource::File } else { CertificateSource::Directory };
        Ok(source(path(text)))
    }
}

/// The raw contents of a `CertificateSource` at the time it was read.
pub(super) enum Content {
    Files {
        files: Vec<File>,
        /// The files that were skipped because they have an unrecognized name and hold no revocation list.
        /// Such a file may have held a revocation list earlier.
        skipped: Vec<PathBuf>,
    },
    #[cfg(windows)]
    Store(super::windows_store::Store),
}

impl Content {
    /// Returns a hash of the content, for detecting changes. Modification times and sizes are not enough:
    /// they can stay the same when a file is replaced by a copy, or when its permissions are fixed.
    pub(super) fn digest(&self) -> Thumbprint {
        match self {
            Content::Files { files, skipped } => {
                let line = |File { path, bytes, .. }: &File| {
                    format!("{path:?} {:?}", bytes.as_deref().map(Thumbprint::sha256))
                };
                let lines: String = files.iter().map(line).collect();
                Thumbprint::sha256(format!("{lines}{skipped:?}").as_bytes())
            }
            #[cfg(windows)]
            Content::Store(store) => store.digest(),
        }
    }

    /// The [flaw](flaw_of_deleted) of the first file that was deleted.
    pub(super) fn flaw_of_deleted(&self) -> Option<String> {
        match self {
            Content::Files { files, .. } => files.iter().find_map(|file| flaw_of_deleted(&file.path)),
            #[cfg(windows)]
            Content::Store(_) => None,
        }
    }

    pub(super) fn decode(&self) -> Certificates {
        match self {
            Content::Files { files, skipped } => {
                let mut found = DecodedItems { unusable_files: skipped.clone(), ..DecodedItems::default() };
                for file in files.iter() {
                    found.add(file);
                }
                found.into_certificates()
            }
            #[cfg(windows)]
            Content::Store(store) => store.decode(),
        }
    }
}

/// The certificates, keys and revocation lists that were read from a `CertificateSource`.
#[derive(Clone, Debug, Default)]
pub(super) struct Certificates {
    /// Certificates with their private keys. Each chain starts with this process's certificate.
    pub(super) own: Vec<Arc<CertifiedKey>>,
    /// The files that hold the key of a certificate without a password, each with that certificate.
    pub(super) key_files: Vec<(PathBuf, CertificateDer<'static>)>,
    /// The self-signed certificates for which this process has no private key.
    pub(super) roots: Vec<CertificateDer<'static>>,
    /// Self-signed certificates whose private keys this process has. Having the key does not make such a
    /// certificate trusted when a peer presents it.
    pub(super) own_roots: Vec<CertificateDer<'static>>,
    /// The certificates that are not self-signed. They may be the issuers of peers' certificates.
    pub(super) intermediates: Vec<CertificateDer<'static>>,
    pub(super) lists: Lists,
    /// The files, or the entries of a Windows store, with keys or certificates that cannot be used, and why.
    pub(super) ignored: Vec<String>,
    /// The files that hold no usable certificate, key or revocation list. A reload keeps the revocation lists
    /// that such a file had before.
    pub(super) unusable_files: Vec<PathBuf>,
    /// The Windows certificate chain engine. If set, it validates chains, and the roots and revocation lists
    /// in this struct are not used for that.
    #[cfg(windows)]
    pub(super) engine: Option<rsl_windows_chain::Engine>,
}

/// The items of all files, before keys are matched with certificates.
#[derive(Default)]
struct DecodedItems {
    certificates: Vec<CertificateDer<'static>>,
    /// Each key with its file, unless a password protects that.
    keys: Vec<(Arc<dyn SigningKey>, Option<PathBuf>)>,
    lists: Lists,
    ignored: Vec<String>,
    unusable_files: Vec<PathBuf>,
}

impl DecodedItems {
    /// Adds the items of one file. An unusable item is ignored unless it may be a revocation list, in which
    /// case it makes the revocation check fail.
    fn add(&mut self, File { path, bytes, lists_only }: &File) {
        let mut items = match bytes {
            Ok(bytes) => formats::decode(path, bytes),
            Err(error) => vec![Item::Unusable(Kind::Unknown, error.to_string())],
        };
        if items.iter().all(|item| matches!(item, Item::Unusable(..))) {
            self.unusable_files.push(path.clone());
        }
        let has_list = items.iter().any(|item| matches!(item, Item::List(_)));
        let is_empty_list_file = items.is_empty() && has_name_of_list(path);
        let should_have_list = extension(path) == "crl" || is_empty_list_file;
        if should_have_list && !has_list {
            items.push(Item::Unusable(Kind::List, "the file has no revocation list".to_owned()));
        }
        // A truncated `.der` file may have held anything, including a revocation list.
        let is_truncated = extension(path) == "der" && bytes.as_deref().is_ok_and(formats::is_cut_short);
        let may_be_list = has_list || is_truncated || has_name_of_list(path);
        let may_hide_list = |kind| match kind {
            Kind::List => true,
            Kind::Unknown => may_be_list,
            Kind::Other => false,
        };

        for item in items {
            match item {
                Item::List(list) => self.lists.usable.push(list.into()),
                Item::Unusable(kind, reason) if may_hide_list(kind) => {
                    self.lists.unusable.push(format!("{}: {reason}", path.display()));
                }
                // Of a file with an unrecognized name, only revocation lists count.
                Item::Unusable(..) | Item::Certificate(_) | Item::Key(_) if *lists_only => {}
                Item::Unusable(_, reason) => self.ignored.push(format!("{}: {reason}", path.display())),
                Item::Certificate(der) if self.certificates.contains(&der) => {}
                Item::Certificate(der) => self.certificates.push(der),
                Item::Key(key) => {
                    let is_bare = !bytes.as_deref().is_ok_and(pkcs12::needs_password);
                    if is_bare {
                        warn_if_readable_by_all(path, "private key");
                    }
                    self.keys.push((key, is_bare.then(|| path.clone())));
                }
            }
        }
    }

    /// Matches keys with certificates, and separates roots from intermediates.
    fn into_certificates(mut self) -> Certificates {
        // Sort valid and later-expiring certificates first. The order matters because an issuer that was
        // renewed with the same key has two certificates, and the first match is sent to peers.
        let now = UnixTime::now();
        self.certificates.sort_by_cached_key(|der| {
            Reverse((parse(der).is_some_and(|parsed| is_valid_at(&parsed, now)), expiry(der)))
        });
        let mut sorted = Certificates {
            lists: self.lists,
            ignored: self.ignored,
            unusable_files: self.unusable_files,
            ..Certificates::default()
        };
        for certificate in &self.certificates {
            let Some(parsed) = parse(certificate) else { continue };
            let public = parsed.public_key().raw;
            let copies = self
                .keys
                .iter()
                .filter(|(key, _)| key.public_key().is_some_and(|known| known.as_ref() == public));
            let files = copies.clone().filter_map(|(_, path)| path.clone());
            sorted.key_files.extend(files.map(|path| (path, certificate.clone())));
            let key = copies.map(|(key, _)| key).next();
            if let Some(key) = key {
                let chain = chain(certificate, &self.certificates);
                sorted.own.push(Arc::new(CertifiedKey::new(chain, Arc::clone(key))));
            }
            let kind = match (is_self_signed(&parsed), key) {
                (true, None) => &mut sorted.roots,
                (true, Some(_)) => &mut sorted.own_roots,
                (false, _) => &mut sorted.intermediates,
            };
            kind.push(certificate.clone());
        }
        sorted
    }
}

/// Builds the chain to send to peers: `leaf`, followed by its intermediate issuers. The root is left out.
fn chain(leaf: &CertificateDer<'static>, all: &[CertificateDer<'static>]) -> Vec<CertificateDer<'static>> {
    let mut chain = vec![leaf.clone()];
    while chain.len() < MAX_CHAIN {
        let last = chain[chain.len() - 1].clone();
        let signs =
            |issuer: &&CertificateDer<'static>| !chain.contains(issuer) && is_signed_by(&last, issuer);
        let Some(issuer) = all.iter().find(signs) else { break };
        let is_root = is_signed_by(issuer, issuer);
        if is_root {
            break;
        }
        chain.push(issuer.clone());
    }
    chain
}
