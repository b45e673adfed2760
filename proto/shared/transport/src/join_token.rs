//! Join tokens. A token is the authority's signed permission to obtain one certificate for one name. The control plane
//! records which tokens have been used.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::{Authority, CertificateRequest, Subject, random_bytes};

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinTokenError {
    #[error(
        "The join token is damaged, or belongs to another cluster: make a new one with `towpath certs token`"
    )]
    Unknown,
    #[error("The join token has expired: make a new one with `towpath certs token`")]
    Expired,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    pub id: String,
    /// The expiry time, in seconds since the Unix epoch.
    pub expires: u64,
    name: String,
    hosts: Vec<String>,
    certificate_expires: u64,
}

impl JoinToken {
    pub fn new(request: CertificateRequest, expires: u64) -> Self {
        Self {
            id: URL_SAFE_NO_PAD.encode(random_bytes::<12>()),
            expires,
            name: request.subject.to_string(),
            hosts: request.hosts,
            certificate_expires: request.expires,
        }
    }

    pub fn request(&self) -> CertificateRequest {
        CertificateRequest {
            subject: Subject::from_name(&self.name),
            hosts: self.hosts.clone(),
            expires: self.certificate_expires,
        }
    }

    pub fn sign(&self, authority: &Authority) -> String {
        let body = URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).expect("a token has a JSON form"));
        let signature = hmac::sign(&authority.token_key(), body.as_bytes());
        format!("{body}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    pub fn verify(text: &str, authority: &Authority, now: u64) -> Result<Self, JoinTokenError> {
        let read = || -> Option<Self> {
            let (body, signature) = text.split_once('.')?;
            hmac::verify(
                &authority.token_key(),
                body.as_bytes(),
                &URL_SAFE_NO_PAD.decode(signature).ok()?,
            )
            .ok()?;
            serde_json::from_slice(&URL_SAFE_NO_PAD.decode(body).ok()?).ok()
        };
        let token = read().ok_or(JoinTokenError::Unknown)?;
        if now >= token.expires {
            return Err(JoinTokenError::Expired);
        }
        Ok(token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_token_is_rejected_if_modified_expired_or_from_another_ca() {
        let authority = Authority::generate().unwrap();
        let other = Authority::generate().unwrap();
        let request = CertificateRequest {
            subject: Subject::from_name("worker:w1"),
            hosts: Vec::new(),
            expires: 500,
        };
        let token = JoinToken::new(request, 100);
        let text = token.sign(&authority);

        assert_eq!(JoinToken::verify(&text, &authority, 99), Ok(token));
        assert_eq!(
            JoinToken::verify(&text, &authority, 100),
            Err(JoinTokenError::Expired)
        );
        assert_eq!(JoinToken::verify(&text, &other, 99), Err(JoinTokenError::Unknown));

        for index in 0..text.len() {
            let mut changed = text.clone().into_bytes();
            changed[index] ^= 1;
            let changed = String::from_utf8(changed).unwrap();
            assert_eq!(
                JoinToken::verify(&changed, &authority, 99),
                Err(JoinTokenError::Unknown)
            );
        }
    }
}
