//! Signed session cookies for the web UI. The cookie holds the whole session, so any node with the key can verify it
//! and no node stores anything.
//!
//! The signature also covers a random proof, which the web UI keeps in local storage and sends in a header. Neither
//! half is a credential without the other. That prevents cross-site request forgery (CSRF), and makes the cookie
//! useless to servers on other ports of the host, to which browsers send it too.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::COOKIE;
use http::{HeaderMap, HeaderName};
use ring::hmac;
use serde::{Deserialize, Serialize};
use serde_json::json;
use towpath_transport::{Reloading, random_bytes};
use towpath_types::SettingError;

use super::denial::Denial;
use super::secrets::watch_secret_file;

/// The header with the session's proof. It has no `towpath-` prefix, because workers do not forward such headers.
pub(super) const PROOF: HeaderName = HeaderName::from_static("x-towpath-session");
/// The default session lifetime: a working day.
const DEFAULT_MINUTES: u32 = 8 * 60;
/// The longest session lifetime: thirty days.
const MAX_MINUTES: u32 = 30 * 24 * 60;
const MIN_KEY_CHARS: usize = 32;
/// The largest cookie. Browsers silently drop a larger one.
const MAX_COOKIE_BYTES: usize = 4_096;
const ATTRIBUTES: &str = "Path=/; Secure; HttpOnly; SameSite=Strict";

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a map with `key_file`")]
pub(super) struct SessionSettings {
    key_file: PathBuf,
    minutes: Option<u32>,
}

impl SessionSettings {
    pub(super) fn with_key_file(key_file: &Path) -> Self {
        Self {
            key_file: key_file.to_owned(),
            minutes: None,
        }
    }

    pub(super) fn minutes(&self) -> Result<u32, SettingError> {
        let minutes = self.minutes.unwrap_or(DEFAULT_MINUTES);
        if !(1..=MAX_MINUTES).contains(&minutes) {
            let problem = format!("must be between 1 and {MAX_MINUTES}");
            return Err(SettingError::new("sessions.minutes", problem));
        }
        Ok(minutes)
    }
}

pub(super) struct Cookies {
    key: Reloading<SessionKey>,
    lifetime_seconds: u64,
}

pub(super) struct SessionKey(hmac::Key);

/// The user of a session. Roles are not stored: each request looks them up in the current access file.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Identity {
    pub(super) user: String,
    /// Identifies the password, token or OIDC client of the login, so that replacing it ends the session.
    pub(super) fingerprint: String,
    /// The user's groups at the identity provider. `None` for a user of the access file.
    pub(super) groups: Option<Vec<String>>,
}

#[derive(Serialize, Deserialize)]
struct Payload {
    /// The expiry time, in seconds since the Unix epoch.
    expires: u64,
    identity: Identity,
}

pub(crate) struct NewSession {
    /// The value of the `Set-Cookie` header.
    pub(crate) cookie: String,
    pub(crate) proof: String,
}

impl SessionKey {
    /// Returns the signature of `parts` in Base64. The first part names the purpose.
    pub(super) fn sign(&self, parts: &[&str]) -> String {
        URL_SAFE_NO_PAD.encode(hmac::sign(&self.0, json!(parts).to_string().as_bytes()))
    }

    pub(super) fn verify(&self, parts: &[&str], signature: &str) -> bool {
        let tag = URL_SAFE_NO_PAD.decode(signature);
        tag.is_ok_and(|tag| hmac::verify(&self.0, json!(parts).to_string().as_bytes(), &tag).is_ok())
    }

    /// Returns the cookie's name. It depends on the signing key, so that clusters on one host do not overwrite each
    /// other's cookies.
    fn cookie_name(&self) -> String {
        let suffix: String = self.sign(&["name"]).chars().take(8).collect();
        format!("__Host-Http-towpath-{suffix}")
    }
}

impl Cookies {
    pub(super) fn new(settings: &SessionSettings, folder: &Path) -> Result<Self, SettingError> {
        let minutes = settings.minutes()?;
        let key = watch_secret_file("sessions.key_file", folder.join(&settings.key_file), |text| {
            if text.len() < MIN_KEY_CHARS {
                return Err("has fewer than 32 characters: create it with `openssl rand -base64 32`");
            }
            Ok(SessionKey(hmac::Key::new(hmac::HMAC_SHA256, text.as_bytes())))
        })?;
        Ok(Self {
            key,
            lifetime_seconds: u64::from(minutes) * 60,
        })
    }

    pub(super) fn key(&self) -> Arc<SessionKey> {
        self.key.get()
    }

    /// Creates a session. Returns `None` if the identity does not fit into a cookie.
    pub(super) fn issue(&self, identity: Identity, now: u64) -> Option<NewSession> {
        let key = self.key();
        let lifetime = self.lifetime_seconds;
        let expires = now + lifetime;
        let payload = URL_SAFE_NO_PAD.encode(json!(Payload { expires, identity }).to_string());
        let proof = URL_SAFE_NO_PAD.encode(random_bytes::<32>());

        let signature = key.sign(&["session", &payload, &proof]);
        let name = key.cookie_name();
        let cookie = format!("{name}={payload}.{signature}; Max-Age={lifetime}; {ATTRIBUTES}");
        (cookie.len() <= MAX_COOKIE_BYTES).then_some(NewSession { cookie, proof })
    }

    /// Returns the `Set-Cookie` value that deletes the cookie.
    pub(super) fn removal(&self) -> String {
        format!("{}=; Max-Age=0; {ATTRIBUTES}", self.key().cookie_name())
    }

    pub(super) fn verify(&self, headers: &HeaderMap, now: u64) -> Result<Identity, Denial> {
        let key = self.key();
        let read = || -> Option<Payload> {
            let proof = headers.get(PROOF)?.to_str().ok()?;
            let (payload, signature) = find_cookie(headers, &key.cookie_name())?.split_once('.')?;
            if !key.verify(&["session", payload, proof], signature) {
                return None;
            }
            serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).ok()?).ok()
        };
        let payload = read().filter(|payload| now < payload.expires);
        payload
            .map(|payload| payload.identity)
            .ok_or(Denial::SessionEnded)
    }
}

/// Returns the value of the named cookie. It splits the header as bytes rather than text, because the cookies of other
/// applications on the host need not be ASCII.
fn find_cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let lines = headers.get_all(COOKIE).into_iter();
    lines
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b';'))
        .filter_map(|pair| std::str::from_utf8(pair).ok())
        .find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    const KEY: &str = "0123456789abcdef0123456789abcdef";

    fn cookies(key: &str) -> (Cookies, tempfile::TempDir) {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("key"), key).unwrap();
        let settings = yaml_serde::from_str("{key_file: key, minutes: 2}").unwrap();
        (Cookies::new(&settings, folder.path()).unwrap(), folder)
    }

    fn identity(groups: usize) -> Identity {
        Identity {
            user: "zoë; a=b".to_owned(),
            fingerprint: "f".to_owned(),
            groups: Some(vec!["platform".to_owned(); groups]),
        }
    }

    /// The headers of a browser that also has the cookies of other applications.
    fn request(cookie: &[u8], proof: &str) -> HeaderMap {
        let line = [b"other=\xff; ".as_slice(), cookie, b"; last=1".as_slice()].concat();
        HeaderMap::from_iter([
            (COOKIE, HeaderValue::from_static("first=1")),
            (COOKIE, HeaderValue::from_bytes(&line).unwrap()),
            (PROOF, proof.parse().unwrap()),
        ])
    }

    fn pair(session: &NewSession) -> &[u8] {
        session.cookie.split(';').next().unwrap().as_bytes()
    }

    #[test]
    fn session_cookie_is_valid_until_expiry_on_nodes_with_the_same_key() {
        let session = cookies(KEY).0.issue(identity(1), 1_000).unwrap();
        let headers = request(pair(&session), &session.proof);
        let (other_node, _folder) = cookies(&format!("{KEY}\n"));
        assert_eq!(other_node.verify(&headers, 1_119).unwrap(), identity(1));
        assert!(other_node.verify(&headers, 1_120).is_err());
        assert!(cookies(&KEY.to_uppercase()).0.verify(&headers, 1_000).is_err());
    }

    #[test]
    fn tampered_cookie_or_mismatched_session_proof_is_rejected() {
        let (cookies, _folder) = cookies(KEY);
        let [session, other] = [(); 2].map(|()| cookies.issue(identity(1), 0).unwrap());
        let is_valid = |cookie: &[u8], proof: &str| cookies.verify(&request(cookie, proof), 0).is_ok();
        assert!(is_valid(pair(&session), &session.proof));
        assert!(!is_valid(pair(&session), &other.proof));
        for index in 0..pair(&session).len() {
            let mut changed = pair(&session).to_vec();
            changed[index] ^= 1;
            assert!(!is_valid(&changed, &session.proof), "byte {index}");
            assert!(
                !is_valid(&pair(&session)[..index], &session.proof),
                "{index} bytes"
            );
        }
    }

    #[test]
    fn a_cookie_that_browsers_would_drop_is_not_issued() {
        assert!(cookies(KEY).0.issue(identity(400), 0).is_none());
    }
}
