//! AWS Signature Version 4 (SigV4). reqsign's signer is not used, because it reads the clock itself and orders the
//! parameters differently than Amazon's libraries.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqsign_aws_v4::{Credential, EMPTY_STRING_SHA256};
use reqsign_core::hash;
use reqsign_core::time::Timestamp;
use reqsign_crypto_rustcrypto::RustCryptoProvider;

pub(crate) const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// How long a presigned token is valid.
pub(crate) const LIFETIME_SECONDS: i64 = 900;
/// The characters that SigV4 encodes.
pub(crate) const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

const INFALLIBLE: &str = "RustCrypto hashes any input with any key";

pub(crate) fn hex_sha256(bytes: &[u8]) -> String {
    hash::hex_sha256(&RustCryptoProvider, bytes).expect(INFALLIBLE)
}

/// Returns the signature in hexadecimal. `scope` is `DATE/REGION/SERVICE/aws4_request`.
pub fn signature(credential: &Credential, scope: &str, now: Timestamp, canonical_request: &str) -> String {
    let time = now.format_iso8601();
    let digest = hex_sha256(canonical_request.as_bytes());
    let secret = format!("AWS4{}", credential.secret_access_key).into_bytes();
    let key = scope.split('/').fold(secret, |key, part| {
        hash::hmac_sha256(&RustCryptoProvider, &key, part.as_bytes())
            .expect(INFALLIBLE)
            .to_vec()
    });
    let signed = format!("{ALGORITHM}\n{time}\n{scope}\n{digest}");
    hash::hex_hmac_sha256(&RustCryptoProvider, &key, signed.as_bytes()).expect(INFALLIBLE)
}

/// Returns the query string of a presigned `GET /`: the parameters that have a value, in order, and the signature.
pub(crate) fn presigned_query(
    credential: &Credential,
    scope: &str,
    now: Timestamp,
    host: &str,
    parameters: &[(&str, Option<String>)],
) -> String {
    let encoded = parameters.iter().filter_map(|(name, value)| {
        Some(format!(
            "{name}={}",
            utf8_percent_encode(value.as_ref()?, RESERVED)
        ))
    });
    let mut parameters: Vec<_> = encoded.collect();
    let query = parameters.join("&");
    parameters.sort();
    let request = format!(
        "GET\n/\n{}\nhost:{host}\n\nhost\n{EMPTY_STRING_SHA256}",
        parameters.join("&")
    );
    let signature = signature(credential, scope, now, &request);
    format!("{query}&X-Amz-Signature={signature}")
}

/// Creates the token with which `user` logs in to the RDS database at `endpoint` (`HOST:PORT`).
pub fn rds_token(
    credential: &Credential,
    region: &str,
    now: Timestamp,
    endpoint: &str,
    user: &str,
) -> String {
    let scope = format!("{}/{region}/rds-db/aws4_request", now.format_date());
    let key_id = &credential.access_key_id;
    let parameters = [
        ("Action", Some("connect".to_owned())),
        ("DBUser", Some(user.to_owned())),
        ("X-Amz-Algorithm", Some(ALGORITHM.to_owned())),
        ("X-Amz-Credential", Some(format!("{key_id}/{scope}"))),
        ("X-Amz-Date", Some(now.format_iso8601())),
        ("X-Amz-Expires", Some(LIFETIME_SECONDS.to_string())),
        ("X-Amz-SignedHeaders", Some("host".to_owned())),
        ("X-Amz-Security-Token", credential.session_token.clone()),
    ];
    let host = endpoint.to_ascii_lowercase();
    let query = presigned_query(credential, &scope, now, &host, &parameters);
    format!("{endpoint}/?{query}")
}
