//! The encryption with which a password is sent over a connection without TLS.

use openssl::error::ErrorStack;
use openssl::rsa::{Padding, Rsa};

/// # Errors
/// If the public key is malformed, or too short for the data.
pub fn encrypt(pem: &[u8], data: &[u8]) -> Result<Vec<u8>, ErrorStack> {
    let key = Rsa::public_key_from_pem(pem)?;
    let mut encrypted = vec![0; key.size() as usize];
    let length = key.public_encrypt(data, &mut encrypted, Padding::PKCS1_OAEP)?;
    encrypted.truncate(length);
    Ok(encrypted)
}
