//! Creates MSK's token: a URL for the action `kafka-cluster:Connect`, presigned with Signature Version 4 (SigV4).

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqsign_aws_v4::{Credential, EMPTY_STRING_SHA256};
use reqsign_core::hash::{hex_hmac_sha256, hex_sha256, hmac_sha256};
use reqsign_core::time::Timestamp;

use crate::{Token, jwt};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const LIFETIME_SECONDS: i64 = 900;
const USER_AGENT: &str = concat!("towpath%2F", env!("CARGO_PKG_VERSION"));
/// The characters that SigV4 encodes.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
const AREAS: [&str; 11] = ["af", "ap", "ca", "cn", "eu", "eusc", "il", "me", "mx", "sa", "us"];
const DIRECTIONS: [&str; 5] = ["central", "east", "north", "south", "west"];

/// Signs a token at the time `now`. reqsign's signer is not used, because it reads the clock itself and orders the
/// parameters differently than the Java library.
pub(crate) fn token(credential: &Credential, region: &str, now: Timestamp) -> Token {
    let host = format!("kafka.{region}.amazonaws.com");
    let time = now.format_iso8601();
    let scope = format!("{}/{region}/kafka-cluster/aws4_request", now.format_date());
    let parameters = [
        ("Action", Some("kafka-cluster:Connect".to_owned())),
        ("X-Amz-Security-Token", credential.session_token.clone()),
        ("X-Amz-Algorithm", Some(ALGORITHM.to_owned())),
        ("X-Amz-Date", Some(time.clone())),
        ("X-Amz-SignedHeaders", Some("host".to_owned())),
        ("X-Amz-Expires", Some(LIFETIME_SECONDS.to_string())),
        (
            "X-Amz-Credential",
            Some(format!("{}/{scope}", credential.access_key_id)),
        ),
    ];
    let encoded = |(name, value): (&str, Option<String>)| {
        Some(format!("{name}={}", utf8_percent_encode(&value?, RESERVED)))
    };
    let mut parameters: Vec<_> = parameters.into_iter().filter_map(encoded).collect();
    let query = parameters.join("&");
    parameters.sort();
    let request = format!(
        "GET\n/\n{}\nhost:{host}\n\nhost\n{EMPTY_STRING_SHA256}",
        parameters.join("&")
    );
    let content = format!("{ALGORITHM}\n{time}\n{scope}\n{}", hex_sha256(request.as_bytes()));
    let secret = format!("AWS4{}", credential.secret_access_key).into_bytes();
    let key = scope
        .split('/')
        .fold(secret, |key, part| hmac_sha256(&key, part.as_bytes()));
    let signature = hex_hmac_sha256(&key, content.as_bytes());
    let url = format!("https://{host}?{query}&X-Amz-Signature={signature}&User-Agent={USER_AGENT}");
    // A signature is valid no longer than the credentials that made it.
    let credential_expiry = credential.expires_in.map_or(i64::MAX, Timestamp::as_second);
    let expiry = credential_expiry.min(now.as_second() + LIFETIME_SECONDS);
    Token::new(jwt::encode(url), expiry * 1000)
}

/// Finds a region such as `eu-west-1` or `us-gov-east-1` in the first host name that has one.
pub(crate) fn region_in(bootstrap_servers: &str) -> Option<String> {
    let is_region = |words: &&[&str]| match words {
        [area, .., direction, number] => {
            AREAS.contains(area)
                && DIRECTIONS.iter().any(|start| direction.starts_with(start))
                && number.parse::<u8>().is_ok()
        }
        _ => false,
    };
    // Search from the right, because the labels on the left contain the cluster's name.
    let mut labels = bootstrap_servers
        .split(',')
        .flat_map(|server| server.trim().rsplit(['.', ':']));
    labels.find_map(|label| {
        let words: Vec<_> = label.split('-').collect();
        let region = words.windows(3).chain(words.windows(4)).find(is_region)?;
        Some(region.join("-"))
    })
}
