//! Decrypts password-protected PKCS#8 keys. Supports the scheme that current OpenSSL and keytool use, and the older
//! schemes that the manuals of the PostgreSQL and Kafka Java clients recommend.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, KeyInit, KeyIvInit as _};
use der::asn1::{ObjectIdentifier, OctetString};
use der::{Decode as _, Encode as _, Sequence};
use des::{Des, TdesEde3};
use md5::{Digest, Md5};
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use rustls_pki_types::PrivateKeyDer;
use sha1::Sha1;

use crate::KeyStoreError;

const PBES2: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.5.13");
const MD5_DES: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.5.3");
const SHA1_DES: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.5.10");
const SHA1_TRIPLE_DES: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.1.3");

const DES_BYTES: usize = 8;
const TRIPLE_DES_BYTES: usize = 24;

/// The key derivation parameters of every scheme except PBES2.
#[derive(Sequence)]
struct PbeParameters {
    salt: OctetString,
    rounds: i32,
}

pub(crate) fn decrypt(der: &[u8], password: Option<&str>) -> Result<PrivateKeyDer<'static>, KeyStoreError> {
    let damaged = |error: der::Error| KeyStoreError::Damaged(error.to_string());
    let info = EncryptedPrivateKeyInfo::from_der(der).map_err(damaged)?;
    let password = password.ok_or(KeyStoreError::NoPassword)?;
    let algorithm = info.encryption_algorithm;
    let parameters = algorithm.parameters.to_der().map_err(damaged)?;
    let data = info.encrypted_data.as_bytes();

    let key = if algorithm.oid == PBES2 {
        let parameters = pkcs5::pbes2::Parameters::from_der(&parameters);
        let parameters = parameters.map_err(|_| KeyStoreError::Encryption("PBES2".to_owned()))?;
        parameters.decrypt(password, data).ok()
    } else {
        let salted = PbeParameters::from_der(&parameters).map_err(damaged)?;
        match algorithm.oid {
            MD5_DES => decrypt_pbes1::<Md5>(password, &salted, data),
            SHA1_DES => decrypt_pbes1::<Sha1>(password, &salted, data),
            SHA1_TRIPLE_DES => decrypt_pkcs12_pbe(password, &salted, data),
            other => return Err(KeyStoreError::Encryption(other.to_string())),
        }
    };

    // Decrypting with a wrong password can produce valid padding by chance, so also check that the key parses.
    let key = key.filter(|key| p12_keystore::PrivateKey::from_der(key).is_ok());
    key.map(|key| PrivateKeyDer::Pkcs8(key.into()))
        .ok_or(KeyStoreError::Password)
}

/// Decrypts with PBES1, which derives a DES key by repeatedly hashing the password and salt (PBKDF1).
fn decrypt_pbes1<D: Digest>(password: &str, salted: &PbeParameters, data: &[u8]) -> Option<Vec<u8>> {
    let mut hash = D::new()
        .chain_update(password)
        .chain_update(salted.salt.as_bytes())
        .finalize();
    for _ in 1..salted.rounds {
        hash = D::digest(&hash);
    }
    let (key, rest) = hash.split_at(DES_BYTES);
    decrypt_cbc::<Des>(key, rest.get(..DES_BYTES)?, data)
}

fn decrypt_pkcs12_pbe(password: &str, salted: &PbeParameters, data: &[u8]) -> Option<Vec<u8>> {
    let derived = |kind, bytes| {
        derive_key_utf8::<Sha1>(password, salted.salt.as_bytes(), kind, salted.rounds, bytes).ok()
    };
    let key = derived(Pkcs12KeyType::EncryptionKey, TRIPLE_DES_BYTES)?;
    let iv = derived(Pkcs12KeyType::Iv, DES_BYTES)?;
    decrypt_cbc::<TdesEde3>(&key, &iv, data)
}

fn decrypt_cbc<C: KeyInit + BlockCipherDecrypt>(key: &[u8], iv: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let cipher = cbc::Decryptor::<C>::new_from_slices(key, iv).ok()?;
    cipher.decrypt_padded_vec::<Pkcs7>(data).ok()
}
