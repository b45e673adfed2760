//! Reads and writes PEM. Like Java, accepts PEM that is indented or has spaces in place of line breaks, as is common in
//! settings and Kubernetes manifests.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use der::Decode as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::{KeyStoreError, encrypted};

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
const LINE: usize = 64;

pub(crate) fn is_pem(text: &[u8]) -> bool {
    text.windows(BEGIN.len()).any(|window| window == BEGIN.as_bytes())
}

pub(crate) fn certificates(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, KeyStoreError> {
    let text = String::from_utf8_lossy(text);
    let certificates = sections(&text)
        .filter(|(label, _)| matches!(*label, "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE"));
    certificates
        .map(|(_, body)| Ok(CertificateDer::from(first_element(decoded(body)?))))
        .collect()
}

/// Strips the trust settings that OpenSSL appends to a `TRUSTED CERTIFICATE`.
fn first_element(mut der: Vec<u8>) -> Vec<u8> {
    let rest = der::asn1::AnyRef::from_der_partial(&der).map_or(0, |(_, rest)| rest.len());
    der.truncate(der.len() - rest);
    der
}

/// Returns the first private key in `text`.
pub(crate) fn private_key(
    text: &[u8],
    password: Option<&str>,
) -> Result<PrivateKeyDer<'static>, KeyStoreError> {
    let text = String::from_utf8_lossy(text);
    let key = sections(&text).find(|(label, _)| label.ends_with("PRIVATE KEY"));
    let (label, body) = key.ok_or(KeyStoreError::NoKey)?;
    // This header marks OpenSSL's legacy key encryption, which Java does not support either.
    if body.contains("ENCRYPTED") {
        return Err(KeyStoreError::Encryption("`Proc-Type: 4,ENCRYPTED`".to_owned()));
    }
    let der = decoded(body)?;
    match label {
        "PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs8(der.into())),
        "RSA PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs1(der.into())),
        "EC PRIVATE KEY" => Ok(PrivateKeyDer::Sec1(der.into())),
        "ENCRYPTED PRIVATE KEY" => encrypted::decrypt(&der, password),
        other => Err(KeyStoreError::Damaged(format!(
            "`{other}` is not a supported key type"
        ))),
    }
}

/// Iterates over the label and body of each `BEGIN`/`END` section.
fn sections(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut rest = text;
    std::iter::from_fn(move || {
        let (_, begun) = rest.split_once(BEGIN)?;
        let (label, body) = begun.split_once(DASHES)?;
        let (body, after) = body.split_once("-----END ")?;
        rest = after;
        Some((label, body))
    })
}

fn decoded(body: &str) -> Result<Vec<u8>, KeyStoreError> {
    let letters: String = body.split_whitespace().collect();
    let not_base64 = |_| KeyStoreError::Damaged("a PEM section is not valid Base64".to_owned());
    STANDARD.decode(letters).map_err(not_base64)
}

/// Encodes certificates as standard PEM.
pub fn certificates_to_pem(certificates: &[CertificateDer<'_>]) -> String {
    certificates
        .iter()
        .map(|certificate| section("CERTIFICATE", certificate))
        .collect()
}

/// Encodes a private key as standard, unencrypted PEM.
pub fn key_to_pem(key: &PrivateKeyDer<'_>) -> String {
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    section(label, key.secret_der())
}

fn section(label: &str, der: &[u8]) -> String {
    let mut text = format!("{BEGIN}{label}{DASHES}\n");
    for (index, letter) in STANDARD.encode(der).chars().enumerate() {
        if index > 0 && index.is_multiple_of(LINE) {
            text.push('\n');
        }
        text.push(letter);
    }
    text.push_str(&format!("\n-----END {label}{DASHES}\n"));
    text
}
