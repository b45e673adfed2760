//! Reads certificates and private keys in the formats that Java programs use: JKS and PKCS#12 stores, PEM with any
//! indentation, DER, and encrypted keys. The output is plain DER, which any TLS library accepts.
//!
//! This crate also interprets the `ssl.*` settings of Kafka clients, and parses JAAS login entries and `KAFKA_OPTS`.

mod encrypted;
mod jaas;
mod java_options;
mod jks;
mod pem;
mod pkcs12;
mod settings;

use std::fmt;

use rustls_pki_types::{CertificateDer, PrivateKeyDer};

pub use jaas::Login;
pub use java_options::JavaOptions;
pub use pem::{certificates_to_pem, key_to_pem};
pub use settings::{SslSettingError, client_identity, trusted_authorities};
pub use towpath_tls_roots::default_roots;

/// The error from reading a keystore or truststore. The message is meant to be prefixed with the name of the setting or
/// file, such as `ssl.truststore.location`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyStoreError {
    #[error("cannot be opened: the password is wrong, or the file is damaged")]
    Password,
    #[error("cannot be read without its password")]
    NoPassword,
    #[error("has no certificate in it")]
    NoCertificate,
    #[error("has no private key in it")]
    NoKey,
    #[error("has no certificate for its private key")]
    NoChain,
    #[error("must be PEM, PKCS#12 or JKS, but it is none of them")]
    UnknownKind,
    #[error("is damaged: {0}")]
    Damaged(String),
    #[error(
        "has a private key that uses an unsupported encryption scheme ({0}): convert it with `openssl pkcs8 -topk8`"
    )]
    Encryption(String),
}

/// The passwords for a store and for the key inside it. As in Java, the store password is used if there is no key
/// password.
#[derive(Clone, Copy, Default)]
pub struct Passwords<'a> {
    pub store: Option<&'a str>,
    pub key: Option<&'a str>,
}

/// A client's private key and certificate chain.
#[derive(Debug)]
pub struct Identity {
    pub key: PrivateKeyDer<'static>,
    /// The certificate chain, leaf first.
    pub chain: Vec<CertificateDer<'static>>,
}

/// Returns the trusted certificates in a truststore. A single DER certificate is also accepted.
///
/// # Errors
/// If the store cannot be read or contains no certificate.
pub fn trusted(store: &[u8], password: Option<&str>) -> Result<Vec<CertificateDer<'static>>, KeyStoreError> {
    let certificates = match Kind::detect(store) {
        Kind::Pem => pem::certificates(store)?,
        Kind::Jks => jks::trusted(store, password)?,
        Kind::Pkcs12 => pkcs12::trusted(store, password)?,
        Kind::Der => vec![CertificateDer::from(store.to_vec())],
        Kind::Unknown => return Err(KeyStoreError::UnknownKind),
    };
    if certificates.is_empty() {
        return Err(KeyStoreError::NoCertificate);
    }
    Ok(certificates)
}

/// Returns the first private key in a keystore, with its certificate chain.
///
/// # Errors
/// If the store cannot be read, or contains no key or no certificate for it.
pub fn identity(store: &[u8], passwords: Passwords<'_>) -> Result<Identity, KeyStoreError> {
    let identity = match Kind::detect(store) {
        Kind::Pem => Identity {
            key: private_key(store, passwords.key)?,
            chain: pem::certificates(store)?,
        },
        Kind::Jks => jks::identity(store, passwords)?,
        Kind::Pkcs12 => pkcs12::identity(store, passwords)?,
        Kind::Der | Kind::Unknown => return Err(KeyStoreError::UnknownKind),
    };
    if identity.chain.is_empty() {
        return Err(KeyStoreError::NoChain);
    }
    Ok(identity)
}

/// Reads a standalone private key in PEM or PKCS#8 DER format, decrypting it if necessary.
///
/// # Errors
/// If the input contains no key, or the key cannot be decrypted.
pub fn private_key(key: &[u8], password: Option<&str>) -> Result<PrivateKeyDer<'static>, KeyStoreError> {
    match Kind::detect(key) {
        Kind::Pem => pem::private_key(key, password),
        // `Kind::detect` sees only the first ASN.1 tags, so it reports an encrypted DER key as `Der` and an unencrypted
        // one as `Pkcs12`.
        Kind::Der => encrypted::decrypt(key, password),
        Kind::Pkcs12 => Ok(PrivateKeyDer::Pkcs8(key.to_vec().into())),
        Kind::Jks | Kind::Unknown => Err(KeyStoreError::UnknownKind),
    }
}

/// A store's format, detected from its contents. `ssl.*.type` is unreliable: users leave it at its default of JKS even
/// for PKCS#12 stores, because Java reads those anyway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Pem,
    Jks,
    Pkcs12,
    Der,
    Unknown,
}

impl Kind {
    fn detect(store: &[u8]) -> Self {
        const SEQUENCE: u8 = 0x30;
        const NUMBER: u8 = 0x02;
        if jks::is_jks(store) {
            return Self::Jks;
        }
        if store.first() == Some(&SEQUENCE) {
            // In the long form of a DER length, the first byte gives the number of length bytes that follow.
            let more = store.get(1).map_or(0, |length| length.saturating_sub(0x80));
            return match store.get(2 + usize::from(more)) {
                Some(&SEQUENCE) => Self::Der,
                Some(&NUMBER) => Self::Pkcs12,
                _ => Self::Unknown,
            };
        }
        if pem::is_pem(store) {
            Self::Pem
        } else {
            Self::Unknown
        }
    }
}

impl fmt::Debug for Passwords<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passwords").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
