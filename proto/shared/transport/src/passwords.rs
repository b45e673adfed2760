//! Basic authentication, and the password file of Kafka Connect's basic-auth extension.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use ring::hmac;
use towpath_config_files::{properties, text};
use towpath_types::SettingError;

use crate::{Reloading, random_bytes};

#[derive(Clone)]
pub struct BasicLogin {
    pub user: String,
    pub password: String,
}

/// A properties file of `user=password` lines, reloaded when it changes.
#[derive(Debug, Clone)]
pub struct PasswordFile(Arc<Reloading<Passwords>>);

/// The passwords, stored as HMACs so that they are compared in constant time.
struct Passwords {
    key: hmac::Key,
    users: HashMap<String, hmac::Tag>,
}

impl BasicLogin {
    /// The value of the `WWW-Authenticate` header.
    pub const CHALLENGE: &str = "Basic realm=\"towpath\", charset=\"UTF-8\"";

    pub fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }
        let decoded = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
        let (user, password) = decoded.split_once(':')?;
        Some(Self {
            user: user.to_owned(),
            password: password.to_owned(),
        })
    }
}

impl std::fmt::Debug for BasicLogin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BasicLogin")
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

impl PasswordFile {
    pub fn open(setting: &'static str, path: &Path) -> Result<Self, SettingError> {
        let path = path.to_owned();
        let passwords = Reloading::new(vec![path.clone()], move || {
            let error = |problem: &str| {
                SettingError::new(
                    setting,
                    format!("leads to the password file `{}`, which {problem}", path.display()),
                )
            };
            let text = text::read(&path).map_err(|cause| error(&format!("cannot be read: {cause}")))?;
            let entries =
                properties::parse(&text).map_err(|cause| error(&format!("is malformed: {cause}")))?;
            let key = hmac::Key::new(hmac::HMAC_SHA256, &random_bytes::<32>());
            let users = entries
                .into_iter()
                .map(|(user, password)| (user, hmac::sign(&key, password.as_bytes())))
                .collect();
            Ok(Passwords { key, users })
        })?;
        Ok(Self(Arc::new(passwords)))
    }

    /// Whether the credentials match. An empty file or an empty password never matches.
    pub fn accepts(&self, login: &BasicLogin) -> bool {
        let passwords = self.0.get();
        let expected = passwords.users.get(&login.user).map_or(&[][..], AsRef::as_ref);
        !login.password.is_empty()
            && hmac::verify(&passwords.key, login.password.as_bytes(), expected).is_ok()
    }
}
