//! Builds a chain with `CertGetCertificateChain`, and checks it with the SSL policy.

use std::io;
use std::ptr::{null, null_mut};
use std::time::Duration;

use windows_sys::Win32::Foundation::{CERT_E_REVOCATION_FAILURE, FILETIME};
use windows_sys::Win32::Security::Cryptography::{
    AUTHTYPE_CLIENT, AUTHTYPE_SERVER, CERT_CHAIN_CONTEXT, CERT_CHAIN_ENGINE_CONFIG, CERT_CHAIN_PARA,
    CERT_CHAIN_POLICY_IGNORE_ALL_REV_UNKNOWN_FLAGS, CERT_CHAIN_POLICY_PARA, CERT_CHAIN_POLICY_SSL,
    CERT_CHAIN_POLICY_STATUS, CERT_CHAIN_REVOCATION_ACCUMULATIVE_TIMEOUT,
    CERT_CHAIN_REVOCATION_CHECK_CHAIN_EXCLUDE_ROOT, CERT_CONTEXT, CERT_STORE_ADD_ALWAYS,
    CERT_STORE_PROV_MEMORY, CERT_TRUST_IS_NOT_SIGNATURE_VALID, CERT_TRUST_IS_OFFLINE_REVOCATION,
    CERT_TRUST_IS_REVOKED, CERT_TRUST_REVOCATION_STATUS_UNKNOWN, CertAddEncodedCertificateToStore,
    CertCloseStore, CertCreateCertificateChainEngine, CertCreateCertificateContext, CertFreeCertificateChain,
    CertFreeCertificateChainEngine, CertFreeCertificateContext, CertGetCertificateChain, CertOpenStore,
    CertVerifyCertificateChainPolicy, HCERTCHAINENGINE, HCERTSTORE, HTTPSPolicyCallbackData,
    HTTPSPolicyCallbackData_0, USAGE_MATCH_TYPE_OR, X509_ASN_ENCODING, szOID_PKIX_KP_CLIENT_AUTH,
    szOID_PKIX_KP_SERVER_AUTH, szOID_SERVER_GATED_CRYPTO, szOID_SGC_NETSCAPE,
};

/// The flags of a chain whose revocation lists are unavailable.
const STATUS_UNKNOWN: u32 = CERT_TRUST_REVOCATION_STATUS_UNKNOWN | CERT_TRUST_IS_OFFLINE_REVOCATION;
/// From 1601, where the time of Windows starts, to 1970.
const BEFORE_UNIX_EPOCH: Duration = Duration::from_secs(11_644_473_600);

/// What the owner of a certificate does in the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The owner has opened the connection.
    Client,
    /// The owner has accepted the connection.
    Server,
}

/// What is known about the revocation of a valid chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Revocation {
    /// No certificate is revoked, or revocation was not checked.
    Clear,
    /// A certificate names no revocation list, or its list is unavailable.
    Unknown,
}

/// Decides which roots are trusted.
#[derive(Clone, Debug, Default)]
pub struct Engine {
    /// The trusted roots in DER form, or `None` for those of the system.
    roots: Option<Vec<Vec<u8>>>,
}

impl Engine {
    /// An engine that trusts these roots instead of those of the system.
    #[must_use]
    pub fn with_roots(roots: Vec<Vec<u8>>) -> Engine {
        Engine { roots: Some(roots) }
    }

    /// Builds the best chain for `certificate`, from the intermediates in `others` and the system's stores.
    /// All are in DER form. Validity is judged at `time`, counted from 1970. The call may download issuers
    /// and, with `check_revocation`, revocation lists, and waits about `timeout` for each.
    ///
    /// # Errors
    /// When the certificate is malformed. A chain that is not trusted is no error here.
    pub fn chain<'a>(
        &self,
        certificate: &[u8],
        others: impl IntoIterator<Item = &'a [u8]>,
        purpose: Purpose,
        time: Duration,
        check_revocation: bool,
        timeout: Duration,
    ) -> io::Result<Chain> {
        let (certificate, others) = (Certificate::new(certificate)?, Store::new(others)?);
        let engine = self.roots.as_deref().map(Handle::new).transpose()?;
        let usages: &[*const u8] = match purpose {
            Purpose::Client => &[szOID_PKIX_KP_CLIENT_AUTH],
            Purpose::Server => &[szOID_PKIX_KP_SERVER_AUTH, szOID_SERVER_GATED_CRYPTO, szOID_SGC_NETSCAPE],
        };
        let mut parameters = CERT_CHAIN_PARA {
            cbSize: size::<CERT_CHAIN_PARA>(),
            dwUrlRetrievalTimeout: u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX),
            ..Default::default()
        };
        parameters.RequestedUsage.dwType = USAGE_MATCH_TYPE_OR;
        parameters.RequestedUsage.Usage.cUsageIdentifier = length(usages)?;
        parameters.RequestedUsage.Usage.rgpszUsageIdentifier = usages.as_ptr().cast_mut().cast();
        let flags = if check_revocation {
            CERT_CHAIN_REVOCATION_CHECK_CHAIN_EXCLUDE_ROOT | CERT_CHAIN_REVOCATION_ACCUMULATIVE_TIMEOUT
        } else {
            0
        };
        let ticks = (BEFORE_UNIX_EPOCH + time).as_nanos() / 100;
        #[expect(clippy::cast_possible_truncation, reason = "the two halves of 64 bits")]
        let time = FILETIME { dwLowDateTime: ticks as u32, dwHighDateTime: (ticks >> 32) as u32 };
        let handle = engine.as_ref().map_or(null_mut(), |engine| engine.0);
        let mut context = null_mut();
        // SAFETY: the handles are open, a null engine is the default one, and all that the pointers name
        // outlives the call, which writes only `context`.
        succeeded(unsafe {
            CertGetCertificateChain(
                handle,
                certificate.0,
                &time,
                others.0,
                &parameters,
                flags,
                null(),
                &mut context,
            )
        })?;
        Ok(Chain { context, purpose, _others: others, _engine: engine })
    }
}

/// A certificate with its issuers, and what is wrong with them.
#[derive(Debug)]
pub struct Chain {
    context: *mut CERT_CHAIN_CONTEXT,
    purpose: Purpose,
    _others: Store,
    _engine: Option<Handle>,
}

impl Chain {
    /// The certificate whose key has signed the first one, in DER form.
    #[must_use]
    pub fn issuer(&self) -> Option<Vec<u8>> {
        // SAFETY: the context lives as long as `self` and owns all that it points to. The counts are checked
        // before the arrays are read.
        unsafe {
            let context = &*self.context;
            let chain = (context.cChain > 0).then(|| &**context.rgpChain)?;
            let (own, issuer) =
                (chain.cElement > 1).then(|| (&**chain.rgpElement, &**chain.rgpElement.add(1)))?;
            let issuer = &*issuer.pCertContext;
            let der = std::slice::from_raw_parts(issuer.pbCertEncoded, issuer.cbCertEncoded as usize);
            (own.TrustStatus.dwErrorStatus & CERT_TRUST_IS_NOT_SIGNATURE_VALID == 0).then(|| der.to_vec())
        }
    }

    /// The `CERT_TRUST_*` error flags of the whole chain.
    fn flaws(&self) -> u32 {
        // SAFETY: the context lives as long as `self`.
        unsafe { (*self.context).TrustStatus.dwErrorStatus }
    }

    /// Whether a certificate of the chain is known to be revoked.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.flaws() & CERT_TRUST_IS_REVOKED != 0
    }

    /// Applies the SSL policy, without a host name.
    ///
    /// # Errors
    /// When anything is wrong but missing information about revocation.
    pub fn validate(&self) -> io::Result<Revocation> {
        let flaws = self.flaws();
        if self.is_revoked() {
            return Err(io::Error::other("Windows reports a certificate of the chain as revoked"));
        }
        let mut ssl = HTTPSPolicyCallbackData {
            Anonymous: HTTPSPolicyCallbackData_0 { cbSize: size::<HTTPSPolicyCallbackData>() },
            dwAuthType: match self.purpose {
                Purpose::Client => AUTHTYPE_CLIENT,
                Purpose::Server => AUTHTYPE_SERVER,
            },
            ..Default::default()
        };
        let policy = CERT_CHAIN_POLICY_PARA {
            cbSize: size::<CERT_CHAIN_POLICY_PARA>(),
            dwFlags: CERT_CHAIN_POLICY_IGNORE_ALL_REV_UNKNOWN_FLAGS,
            pvExtraPolicyPara: (&raw mut ssl).cast(),
        };
        let mut status =
            CERT_CHAIN_POLICY_STATUS { cbSize: size::<CERT_CHAIN_POLICY_STATUS>(), ..Default::default() };
        // SAFETY: the context is alive, and the structures have their sizes and outlive the call.
        succeeded(unsafe {
            CertVerifyCertificateChainPolicy(CERT_CHAIN_POLICY_SSL, self.context, &policy, &mut status)
        })?;
        // Wine reports missing revocation information despite the flag.
        let is_unknown =
            status.dwError.cast_signed() == CERT_E_REVOCATION_FAILURE && flaws & STATUS_UNKNOWN != 0;
        if status.dwError != 0 && !is_unknown {
            let error = io::Error::from_raw_os_error(status.dwError.cast_signed());
            return Err(io::Error::other(format!("Windows reports {:#x}: {error}", status.dwError)));
        }
        // The policy names one error only, so an ignored one could hide others.
        match (flaws & STATUS_UNKNOWN, flaws & !STATUS_UNKNOWN) {
            (0, _) => Ok(Revocation::Clear),
            (_, 0) => Ok(Revocation::Unknown),
            _ => Err(io::Error::other(format!("Windows reports the trust status {flaws:#x}"))),
        }
    }
}

impl Drop for Chain {
    fn drop(&mut self) {
        // SAFETY: `self` owns the context.
        unsafe { CertFreeCertificateChain(self.context) };
    }
}

struct Certificate(*mut CERT_CONTEXT);

impl Certificate {
    fn new(der: &[u8]) -> io::Result<Certificate> {
        // SAFETY: the call copies the bytes of the slice.
        let context = unsafe { CertCreateCertificateContext(X509_ASN_ENCODING, der.as_ptr(), length(der)?) };
        succeeded((!context.is_null()).into()).map(|()| Certificate(context))
    }
}

impl Drop for Certificate {
    fn drop(&mut self) {
        // SAFETY: `self` owns a reference to the context.
        unsafe { CertFreeCertificateContext(self.0) };
    }
}

/// A certificate store in memory.
#[derive(Debug)]
struct Store(HCERTSTORE);

impl Store {
    fn new<'a>(certificates: impl IntoIterator<Item = &'a [u8]>) -> io::Result<Store> {
        // SAFETY: a store in memory takes no parameter.
        let handle = unsafe { CertOpenStore(CERT_STORE_PROV_MEMORY, 0, 0, 0, null()) };
        let store = succeeded((!handle.is_null()).into()).map(|()| Store(handle))?;
        for der in certificates {
            let (bytes, count) = (der.as_ptr(), length(der)?);
            // SAFETY: the store is open, and the call copies the bytes of the slice.
            succeeded(unsafe {
                CertAddEncodedCertificateToStore(
                    store.0,
                    X509_ASN_ENCODING,
                    bytes,
                    count,
                    CERT_STORE_ADD_ALWAYS,
                    null_mut(),
                )
            })?;
        }
        Ok(store)
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // SAFETY: `self` owns a reference to the store. Without flags, it lives on while others refer to it.
        unsafe { CertCloseStore(self.0, 0) };
    }
}

/// A chain engine with roots of its own.
#[derive(Debug)]
struct Handle(HCERTCHAINENGINE);

impl Handle {
    fn new(roots: &[Vec<u8>]) -> io::Result<Handle> {
        let roots = Store::new(roots.iter().map(Vec::as_slice))?;
        // Pass the size that the structure had in Windows 7, because Wine accepts no later layout.
        let known = std::mem::offset_of!(CERT_CHAIN_ENGINE_CONFIG, dwExclusiveFlags);
        let config = CERT_CHAIN_ENGINE_CONFIG {
            cbSize: u32::try_from(known).map_err(io::Error::other)?,
            hExclusiveRoot: roots.0,
            ..Default::default()
        };
        let mut handle = null_mut();
        // SAFETY: the store is open, and the engine takes a reference of its own to it.
        succeeded(unsafe { CertCreateCertificateChainEngine(&config, &mut handle) })?;
        Ok(Handle(handle))
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // SAFETY: `self` owns the engine.
        unsafe { CertFreeCertificateChainEngine(self.0) };
    }
}

fn succeeded(result: i32) -> io::Result<()> {
    if result == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn length<T>(slice: &[T]) -> io::Result<u32> {
    u32::try_from(slice.len()).map_err(io::Error::other)
}

fn size<T>() -> u32 {
    u32::try_from(size_of::<T>()).expect("a structure of Windows is small")
}
