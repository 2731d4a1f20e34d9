//! Opens the private key of a certificate through CNG, or says why that is not possible.

use std::ptr::{null, null_mut};
use std::{fmt, io};

use rustls_cng::cert::CertContext;
use rustls_cng::key::NCryptKey;
use windows_sys::Win32::Security::Cryptography::{
    CERT_KEY_PROV_INFO_PROP_ID, CERT_NCRYPT_KEY_SPEC, CRYPT_ACQUIRE_ONLY_NCRYPT_KEY_FLAG,
    CRYPT_ACQUIRE_SILENT_FLAG, CRYPT_KEY_PROV_INFO, CertGetCertificateContextProperty,
    CryptAcquireCertificatePrivateKey, CryptReleaseContext,
};

/// Why there is no key with which a certificate can sign.
#[derive(Debug)]
pub enum KeyError {
    /// The certificate refers to no private key.
    Absent,
    /// Windows has returned a handle of CryptoAPI.
    OnlyCryptoApi {
        /// The name of the provider that has the key.
        provider: String,
    },
    /// The key is gone, this account may not read it, or CNG does not know its provider.
    Unavailable {
        /// The name of the provider that the certificate refers to.
        provider: String,
        /// What Windows reports.
        error: io::Error,
    },
}

impl fmt::Display for KeyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const ADVICE: &str = "import it again into the \"Microsoft Software Key Storage Provider\"";
        match self {
            KeyError::Absent => write!(f, "it has no private key"),
            KeyError::OnlyCryptoApi { provider } => {
                write!(f, "its private key in {provider:?} opens only through CryptoAPI, so {ADVICE}")
            }
            KeyError::Unavailable { provider, error } => write!(
                f,
                "its private key in {provider:?} does not open through CNG, so let this account read the key, or \
                 {ADVICE} (Windows reports {:#x}: {error})",
                error.raw_os_error().unwrap_or_default()
            ),
        }
    }
}

impl std::error::Error for KeyError {}

/// Opens the private key of `certificate`. It shows no prompt, because a service has no interactive user.
/// CNG also opens the keys in Microsoft's software providers for CryptoAPI.
///
/// # Errors
/// When the certificate has no key, or CNG cannot open it.
pub fn private_key(certificate: &CertContext) -> Result<NCryptKey, KeyError> {
    // `CertContext::acquire_key` does not look at the kind of the handle. Wine ignores the flag for CNG, and
    // returns a handle of CryptoAPI, which crashes the functions of CNG.
    let flags = CRYPT_ACQUIRE_SILENT_FLAG | CRYPT_ACQUIRE_ONLY_NCRYPT_KEY_FLAG;
    let mut handle = Default::default();
    let mut kind = 0;
    // SAFETY: the context is alive, and the call writes only `handle` and `kind`. Without a flag for caching,
    // the caller owns the handle.
    let is_open = unsafe {
        CryptAcquireCertificatePrivateKey(
            certificate.inner(),
            flags,
            null(),
            &mut handle,
            &mut kind,
            null_mut(),
        )
    } != 0;
    if !is_open {
        let error = io::Error::last_os_error();
        let provider = provider(certificate).ok_or(KeyError::Absent)?;
        return Err(KeyError::Unavailable { provider, error });
    }
    if kind != CERT_NCRYPT_KEY_SPEC {
        // SAFETY: a handle of any other kind is a provider of CryptoAPI, and nothing else has it.
        unsafe { CryptReleaseContext(handle, 0) };
        return Err(KeyError::OnlyCryptoApi { provider: provider(certificate).unwrap_or_default() });
    }
    Ok(NCryptKey::new_owned(handle))
}

/// The name of the provider of the certificate's key, or `None` if the certificate refers to no key.
fn provider(certificate: &CertContext) -> Option<String> {
    let (context, property) = (certificate.inner(), CERT_KEY_PROV_INFO_PROP_ID);
    let mut size = 0;
    // SAFETY: the context is alive. Without a buffer, the call writes only `size`.
    if unsafe { CertGetCertificateContextProperty(context, property, null_mut(), &mut size) } == 0 {
        return None;
    }
    // The strings follow the structure in the same buffer, which needs the structure's alignment.
    let count = (size as usize).div_ceil(size_of::<CRYPT_KEY_PROV_INFO>());
    let mut buffer = vec![CRYPT_KEY_PROV_INFO::default(); count];
    // SAFETY: the context is alive, and the buffer has at least `size` bytes.
    if unsafe { CertGetCertificateContextProperty(context, property, buffer.as_mut_ptr().cast(), &mut size) }
        == 0
    {
        return None;
    }
    let name = buffer.first()?.pwszProvName;
    if name.is_null() {
        return Some("the default provider".to_owned());
    }
    // SAFETY: the name is in `buffer`, and nothing after its terminating 0 is read.
    let units = (0..).map(|index| unsafe { name.add(index).read() }).take_while(|unit| *unit != 0);
    Some(String::from_utf16_lossy(&units.collect::<Vec<_>>()))
}
