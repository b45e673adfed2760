//! Creates MSK's token: a URL for the action `kafka-cluster:Connect`, presigned with Signature Version 4 (SigV4).

use reqsign_aws_v4::Credential;
use reqsign_core::time::Timestamp;

use crate::aws::sigv4::{ALGORITHM, LIFETIME_SECONDS, presigned_query};
use crate::{Token, jwt};

const USER_AGENT: &str = concat!("towpath%2F", env!("CARGO_PKG_VERSION"));

/// Signs a token at the time `now`. The parameters are in the order of the Java library.
pub(crate) fn token(credential: &Credential, region: &str, now: Timestamp) -> Token {
    let host = format!("kafka.{region}.amazonaws.com");
    let scope = format!("{}/{region}/kafka-cluster/aws4_request", now.format_date());
    let parameters = [
        ("Action", Some("kafka-cluster:Connect".to_owned())),
        ("X-Amz-Security-Token", credential.session_token.clone()),
        ("X-Amz-Algorithm", Some(ALGORITHM.to_owned())),
        ("X-Amz-Date", Some(now.format_iso8601())),
        ("X-Amz-SignedHeaders", Some("host".to_owned())),
        ("X-Amz-Expires", Some(LIFETIME_SECONDS.to_string())),
        (
            "X-Amz-Credential",
            Some(format!("{}/{scope}", credential.access_key_id)),
        ),
    ];
    let query = presigned_query(credential, &scope, now, &host, &parameters);
    let url = format!("https://{host}?{query}&User-Agent={USER_AGENT}");
    // A signature is valid no longer than the credentials that made it.
    let credential_expiry = credential.expires_in.map_or(i64::MAX, Timestamp::as_second);
    let expiry = credential_expiry.min(now.as_second() + LIFETIME_SECONDS);
    Token::new(jwt::encode(url), expiry * 1000)
}
