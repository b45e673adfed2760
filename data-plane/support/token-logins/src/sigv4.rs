//! Signs HTTP requests for AWS services other than S3, in their headers. reqsign's signer is not used, because it reads
//! the clock itself, so its signatures cannot be compared with recorded ones.

use std::collections::BTreeMap;

use http::{HeaderMap, HeaderValue, Method};
use percent_encoding::utf8_percent_encode;
use url::{Position, Url};

use crate::LoginError;
use crate::aws::sigv4::{RESERVED, hex_sha256};
use crate::aws::{Credential, Timestamp, signature};

#[derive(Debug)]
pub struct Signer<'a> {
    pub credential: &'a Credential,
    pub region: &'a str,
    pub service: &'a str,
    pub now: Timestamp,
}

impl Signer<'_> {
    /// Returns the headers to send, and rewrites the query as it was signed. With a `body`, its hash gets a header too,
    /// which OpenSearch Serverless requires.
    ///
    /// # Errors
    /// If the credentials cannot be sent in a header.
    pub fn sign(&self, method: &Method, url: &mut Url, body: Option<&[u8]>) -> Result<HeaderMap, LoginError> {
        let mut pairs: Vec<_> = url
            .query_pairs()
            .map(|(name, value)| [encode(&name), encode(&value)])
            .collect();
        pairs.sort();
        let query = pairs
            .iter()
            .map(|pair| pair.join("="))
            .collect::<Vec<_>>()
            .join("&");
        url.set_query((!query.is_empty()).then_some(query.as_str()));

        let path = url.path().split('/').map(encode).collect::<Vec<_>>().join("/");
        let hash = hex_sha256(body.unwrap_or_default());
        let mut headers = BTreeMap::from([
            ("host", url[Position::BeforeHost..Position::AfterPort].to_owned()),
            ("x-amz-date", self.now.format_iso8601()),
        ]);
        headers.extend(body.map(|_| ("x-amz-content-sha256", hash.clone())));
        headers.extend(
            self.credential
                .session_token
                .clone()
                .map(|token| ("x-amz-security-token", token)),
        );

        let lines = headers
            .iter()
            .map(|(name, value)| format!("{name}:{value}"))
            .collect::<Vec<_>>()
            .join("\n");
        let names = headers.keys().copied().collect::<Vec<_>>().join(";");
        let scope = format!(
            "{}/{}/{}/aws4_request",
            self.now.format_date(),
            self.region,
            self.service
        );

        let request = format!("{method}\n{path}\n{query}\n{lines}\n\n{names}\n{hash}");
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={}",
            self.credential.access_key_id,
            signature(self.credential, &scope, self.now, &request)
        );
        headers.insert("authorization", authorization);

        let mut sent = HeaderMap::new();
        for (name, value) in headers {
            let mut value = HeaderValue::try_from(value)
                .map_err(|_| LoginError::permanent("the AWS credentials contain control characters"))?;
            value.set_sensitive(true);
            sent.insert(name, value);
        }
        Ok(sent)
    }
}

pub(crate) fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are from `SigV4Auth` in botocore 1.45.11.
    #[test]
    fn request_signature_equals_that_of_botocore() {
        for (method, url, body, token, service, expected) in [
            (
                Method::GET,
                "https://search.invalid:443",
                "",
                None,
                "es",
                ", Signature=526583834c184609cfb415f12c2a0c68e2c31810b50826f999eb6950304f46a9",
            ),
            (
                Method::POST,
                "https://search.invalid:9200/gr%C3%BC%20n~*,b/_bulk?filter_path=errors,items.*.status&a-b=1&a=x%20y",
                "{}\n",
                Some("made/up+token="),
                "aoss",
                ";x-amz-security-token, Signature=9289e5b62531c2b6019ca6349e4c5bc390119c42c1e02f5469fe71af12946d02",
            ),
        ] {
            let credential = &Credential {
                access_key_id: "MADEUP".to_owned(),
                secret_access_key: "made-up-secret".to_owned(),
                session_token: token.map(str::to_owned),
                expires_in: None,
            };
            let signer = Signer {
                credential,
                region: "eu-west-1",
                service,
                now: "2026-12-26T18:46:03Z".parse().unwrap(),
            };

            let headers = signer
                .sign(&method, &mut url.parse().unwrap(), Some(body.as_bytes()))
                .unwrap();
            let expected = format!(
                "AWS4-HMAC-SHA256 Credential=MADEUP/20261226/eu-west-1/{service}/aws4_request, \
                 SignedHeaders=host;x-amz-content-sha256;x-amz-date{expected}"
            );
            assert_eq!(headers["authorization"].to_str().unwrap(), expected);
        }
    }
}
