//! Reads the claims of JSON Web Tokens, and signs new ones.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use openssl::ecdsa::EcdsaSig;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{Id, PKey, Private};
use openssl::sign::Signer;
use serde_json::Value as Json;

use crate::LoginError;

pub(crate) fn encode(part: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(part)
}

/// Returns a token's claims without verifying its signature, which is the broker's job.
pub(crate) fn claims(token: &str) -> Option<Json> {
    let payload = token.split('.').nth(1)?.trim_end_matches('=');
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).ok()?).ok()
}

/// Returns the `exp` claim in milliseconds.
pub(crate) fn expiry_ms(token: &str) -> Option<i64> {
    seconds_as_ms(&claims(token)?["exp"])
}

/// Converts seconds to milliseconds. Some servers send a fraction, which is dropped, or a string.
pub(crate) fn seconds_as_ms(seconds: &Json) -> Option<i64> {
    let text = seconds
        .as_str()
        .map_or_else(|| seconds.to_string(), str::to_owned);
    let whole: i64 = text.split('.').next()?.parse().ok()?;
    Some(whole.saturating_mul(1000))
}

/// Signs a token with the algorithm that `header` names: ES256, or else RS256. `key` is DER. OpenSSL signs, because
/// ring rejects the EC keys that Java writes, which lack the public key.
pub(crate) fn sign(header: &Json, claims: &Json, key: &[u8]) -> Result<String, LoginError> {
    let content = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
    let key = PKey::private_key_from_der(key).ok();
    let signature = if header["alg"] == "ES256" {
        key.and_then(|key| es256(&key, &content))
            .ok_or("ES256 needs a P-256 private key")
    } else {
        let key = key.filter(|key| key.id() == Id::RSA);
        key.and_then(|key| sha256_signature(&key, &content))
            .ok_or("RS256 needs an RSA private key")
    };
    let signature =
        signature.map_err(|need| LoginError::permanent(format!("cannot sign the assertion: {need}")))?;
    Ok(format!("{content}.{}", encode(signature)))
}

fn sha256_signature(key: &PKey<Private>, content: &str) -> Option<Vec<u8>> {
    let mut signer = Signer::new(MessageDigest::sha256(), key).ok()?;
    signer.sign_oneshot_to_vec(content.as_bytes()).ok()
}

/// Returns the signature in the format of RFC 7518: its two numbers with 32 bytes each.
fn es256(key: &PKey<Private>, content: &str) -> Option<Vec<u8>> {
    if key.ec_key().ok()?.group().curve_name() != Some(Nid::X9_62_PRIME256V1) {
        return None;
    }
    let signature = EcdsaSig::from_der(&sha256_signature(key, content)?).ok()?;
    Some(
        [
            signature.r().to_vec_padded(32).ok()?,
            signature.s().to_vec_padded(32).ok()?,
        ]
        .concat(),
    )
}
