//! Verifies the signature of a JSON Web Token with a key of a JWKS. Only public-key algorithms are accepted.
//!
//! The `jsonwebtoken` crate does not replace this module. Its last release that uses ring has CVE-2026-25537, and later
//! ones need either a second cryptography library or a provider that makes the same calls to ring as the code below.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde::Deserialize;
use serde_json::Value;

/// The size limit of a bearer token. A limit is needed because anyone can send one.
pub(super) const MAX_TOKEN_BYTES: usize = 16 * 1024;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Jwk {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    r#use: Option<String>,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    typ: Option<Value>,
    /// Critical extensions. None is supported, so a token with this field is rejected.
    crit: Option<Value>,
}

pub(super) struct Jwt<'a> {
    header: Header,
    /// The signed part of the token: the encoded header and claims.
    signed: &'a str,
    claims: &'a str,
    signature: Vec<u8>,
}

impl<'a> Jwt<'a> {
    pub(super) fn parse(token: &'a str) -> Option<Self> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let header: Header = serde_json::from_slice(&decode(header)?).ok()?;
        let signature = decode(signature)?;
        header.crit.is_none().then_some(Self {
            header,
            signed,
            claims,
            signature,
        })
    }

    /// The `typ` of the header.
    pub(super) fn media_type(&self) -> Option<&str> {
        self.header.typ.as_ref()?.as_str()
    }

    /// Whether the token has a `kid` that none of these keys has.
    pub(super) fn names_unknown_key(&self, keys: &[Jwk]) -> bool {
        self.header.kid.is_some() && keys.iter().all(|key| key.kid != self.header.kid)
    }

    /// Returns the claims if one of these keys signed the token.
    pub(super) fn verify(&self, keys: &[Jwk]) -> Option<Value> {
        let fits = |key: &&Jwk| {
            (self.header.kid.is_none() || key.kid == self.header.kid)
                && key.alg.as_ref().is_none_or(|alg| *alg == self.header.alg)
                && key.r#use.as_ref().is_none_or(|usage| usage == "sig")
        };
        keys.iter().filter(fits).find_map(|key| self.verify_with(key))?;
        serde_json::from_slice(&decode(self.claims)?).ok()
    }

    fn verify_with(&self, key: &Jwk) -> Option<()> {
        let message = self.signed.as_bytes();
        let signature = &self.signature;
        let rsa = |parameters: &RsaParameters| {
            // Strip leading zeros: some providers prepend a sign byte, which ring rejects.
            let n = decode(&key.n)?
                .into_iter()
                .skip_while(|byte| *byte == 0)
                .collect();
            RsaPublicKeyComponents::<Vec<u8>> {
                n,
                e: decode(&key.e)?,
            }
            .verify(parameters, message, signature)
            .ok()
        };

        let ecdsa = |algorithm: &'static dyn VerificationAlgorithm| {
            let point = [vec![4], decode(&key.x)?, decode(&key.y)?].concat();
            UnparsedPublicKey::new(algorithm, point)
                .verify(message, signature)
                .ok()
        };

        match (self.header.alg.as_str(), key.kty.as_str(), key.crv.as_str()) {
            ("RS256", "RSA", _) => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            ("RS384", "RSA", _) => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            ("RS512", "RSA", _) => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            ("PS256", "RSA", _) => rsa(&signature::RSA_PSS_2048_8192_SHA256),
            ("ES256", "EC", "P-256") => ecdsa(&signature::ECDSA_P256_SHA256_FIXED),
            ("ES384", "EC", "P-384") => ecdsa(&signature::ECDSA_P384_SHA384_FIXED),
            _ => None,
        }
    }
}

fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

#[cfg(test)]
mod tests {
    use openssl::hash::MessageDigest;
    use openssl::pkey::PKey;
    use openssl::rsa::{Padding, Rsa};
    use openssl::sign::{RsaPssSaltlen, Signer};

    use super::*;

    #[test]
    fn openssl_signed_token_verifies_only_if_unmodified() {
        let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let rsa = Rsa::generate(2048).unwrap();
        let keys = [Jwk {
            kty: "RSA".into(),
            n: encode(&rsa.n().to_vec()),
            e: encode(&rsa.e().to_vec()),
            ..Jwk::default()
        }];

        let key = PKey::from_rsa(rsa).unwrap();
        let sign = |alg: &str, digest| {
            let signed = format!(
                "{}.{}",
                encode(format!(r#"{{"alg":"{alg}"}}"#).as_bytes()),
                encode(b"{}")
            );
            let mut signer = Signer::new(digest, &key).unwrap();
            if alg == "PS256" {
                signer.set_rsa_padding(Padding::PKCS1_PSS).unwrap();
                signer.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH).unwrap();
            }
            format!(
                "{signed}.{}",
                encode(&signer.sign_oneshot_to_vec(signed.as_bytes()).unwrap())
            )
        };

        let counts = |token: &str| Jwt::parse(token).and_then(|jwt| jwt.verify(&keys)).is_some();
        for (alg, digest, expected) in [
            ("RS256", MessageDigest::sha256(), true),
            ("RS384", MessageDigest::sha384(), true),
            ("RS512", MessageDigest::sha512(), true),
            ("PS256", MessageDigest::sha256(), true),
            ("HS256", MessageDigest::sha256(), false),
            ("none", MessageDigest::sha256(), false),
        ] {
            assert_eq!(counts(&sign(alg, digest)), expected, "{alg}");
        }

        let token = sign("RS256", MessageDigest::sha256());
        for index in 0..token.len() {
            let mut changed = token.clone().into_bytes();
            changed[index] ^= 1;
            assert!(!counts(&String::from_utf8(changed).unwrap()) && !counts(token.split_at(index).0));
        }
    }
}
