//! Reads Java KeyStore (JKS) files, keytool's default format up to Java 8. The format is documented only by the JDK
//! source: integers are big-endian, names have a two-byte length prefix, and certificates and keys have a four-byte
//! one.
//!
//! The related JCEKS format encrypts keys differently, so only its certificates can be read.

use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use sha1::{Digest as _, Sha1};

use crate::{Identity, KeyStoreError, Passwords};

const JKS: &[u8] = &[0xfe, 0xed, 0xfe, 0xed];
const JCEKS: &[u8] = &[0xce, 0xce, 0xce, 0xce];
const KEY: u32 = 1;
const CERTIFICATE: u32 = 2;
/// A fixed string that the JDK includes in the store's integrity hash, between the password and the contents.
const SEAL: &[u8] = b"Mighty Aphrodite";
const HASH_BYTES: usize = 20;

struct Entry<'a> {
    /// The encrypted private key, or `None` for a trusted certificate entry.
    key: Option<&'a [u8]>,
    chain: Vec<CertificateDer<'static>>,
}

pub(crate) fn is_jks(store: &[u8]) -> bool {
    store.starts_with(JKS) || store.starts_with(JCEKS)
}

/// Returns the trusted certificates. Like Java, this includes the leaf certificate of each key entry but not the rest
/// of its chain.
pub(crate) fn trusted(
    store: &[u8],
    password: Option<&str>,
) -> Result<Vec<CertificateDer<'static>>, KeyStoreError> {
    let entries = entries(store, password)?.into_iter();
    Ok(entries
        .filter_map(|entry| entry.chain.into_iter().next())
        .collect())
}

pub(crate) fn identity(store: &[u8], passwords: Passwords<'_>) -> Result<Identity, KeyStoreError> {
    let mut entries = entries(store, passwords.store)?.into_iter();
    let found = entries.find_map(|entry| Some((entry.key?, entry.chain)));
    let (key, chain) = found.ok_or(KeyStoreError::NoKey)?;
    if store.starts_with(JCEKS) {
        return Err(KeyStoreError::Encryption("JCEKS".to_owned()));
    }
    let password = passwords.key.or(passwords.store);
    let key = decrypt_private_key(key, password.ok_or(KeyStoreError::NoPassword)?)?;
    let key = PrivateKeyDer::Pkcs8(key.into());
    Ok(Identity { key, chain })
}

/// Parses the store's entries. As in Java, the integrity check is skipped if there is no password.
fn entries<'a>(store: &'a [u8], password: Option<&str>) -> Result<Vec<Entry<'a>>, KeyStoreError> {
    let short = || KeyStoreError::Damaged("it ends too early".to_owned());
    let (content, seal) = store.split_last_chunk::<HASH_BYTES>().ok_or_else(short)?;
    if let Some(password) = password {
        let hash = Sha1::new().chain_update(utf16(password)).chain_update(SEAL);
        if hash.chain_update(content).finalize().as_slice() != seal {
            return Err(KeyStoreError::Password);
        }
    }
    let mut reader = Reader(content.get(JKS.len()..).unwrap_or_default());
    let version = reader.number().ok_or_else(short)?;
    let count = reader.number().ok_or_else(short)?;
    let mut entries = Vec::new();
    for _ in 0..count {
        let kind = reader.number().ok_or_else(short)?;
        if !matches!(kind, KEY | CERTIFICATE) {
            return Err(KeyStoreError::Damaged(format!("it has an entry of kind {kind}")));
        }
        entries.push(reader.entry(kind == KEY, version).ok_or_else(short)?);
    }
    Ok(entries)
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    fn number(&mut self) -> Option<u32> {
        let bytes = self.bytes(4)?.try_into().ok()?;
        Some(u32::from_be_bytes(bytes))
    }

    fn name(&mut self) -> Option<&'a [u8]> {
        let length = self.bytes(2)?.try_into().ok()?;
        self.bytes(u16::from_be_bytes(length).into())
    }

    fn block(&mut self) -> Option<&'a [u8]> {
        let length = self.number()?;
        self.bytes(usize::try_from(length).ok()?)
    }

    fn entry(&mut self, has_key: bool, version: u32) -> Option<Entry<'a>> {
        let _alias = self.name()?;
        let _created = self.bytes(8)?;
        let (key, certificates) = if has_key {
            (Some(self.block()?), self.number()?)
        } else {
            (None, 1)
        };
        let mut chain = Vec::new();
        for _ in 0..certificates {
            if version > 1 {
                let _kind = self.name()?;
            }
            chain.push(CertificateDer::from(self.block()?.to_vec()));
        }
        Some(Entry { key, chain })
    }
}

/// Decrypts a JKS private key. The data is a salt, then the key XORed with a SHA-1 keystream, then a hash of the
/// password and the plaintext key.
fn decrypt_private_key(key: &[u8], password: &str) -> Result<Vec<u8>, KeyStoreError> {
    use der::Decode as _;
    use pkcs12::pbe_params::EncryptedPrivateKeyInfo;

    let damaged = |error: der::Error| KeyStoreError::Damaged(error.to_string());
    let info = EncryptedPrivateKeyInfo::from_der(key).map_err(damaged)?;
    let parts = info.encrypted_data.as_bytes().split_first_chunk::<HASH_BYTES>();
    let parts = parts.and_then(|(start, rest)| Some((start, rest.split_last_chunk::<HASH_BYTES>()?)));
    let (start, (hidden, check)) =
        parts.ok_or_else(|| KeyStoreError::Damaged("its key is too short".to_owned()))?;
    let password = utf16(password);
    let mut hash = start.to_vec();
    let mut plain = Vec::with_capacity(hidden.len());
    for chunk in hidden.chunks(HASH_BYTES) {
        hash = Sha1::new()
            .chain_update(&password)
            .chain_update(&hash)
            .finalize()
            .to_vec();
        plain.extend(chunk.iter().zip(&hash).map(|(hidden, hash)| hidden ^ hash));
    }
    let found = Sha1::new()
        .chain_update(&password)
        .chain_update(&plain)
        .finalize();
    if found.as_slice() != check {
        return Err(KeyStoreError::Password);
    }
    Ok(plain)
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}
