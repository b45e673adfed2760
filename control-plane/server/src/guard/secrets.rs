//! The secrets of the access file: hashed passwords, hashed static tokens, and the files that hold keys.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::OnceLock;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use ring::{digest, hmac, pbkdf2};
use serde::Deserialize;
use towpath_config_files::text;
use towpath_transport::{Reloading, random_bytes};
use towpath_types::SettingError;

const PASSWORD_PREFIX: &str = "pbkdf2-sha256:";
const TOKEN_PREFIX: &str = "sha256:";
/// The OWASP recommendation for PBKDF2 with SHA-256.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(600_000).expect("it is not zero");
const MAX_ITERATIONS: u32 = 10_000_000;

/// A password hash, as `pbkdf2-sha256:ITERATIONS:SALT:HASH`. The format avoids `$`, so that it is safe in shells and
/// templates.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub(super) struct PasswordHash {
    iterations: NonZeroU32,
    salt: Vec<u8>,
    hash: [u8; 32],
    /// A fast hash of the password, cached after the first successful check, because basic authentication sends the
    /// password with every request.
    seen: OnceLock<(hmac::Key, hmac::Tag)>,
}

/// The hash of a static token, as `sha256:HEX`. Tokens are random, so a fast hash is enough.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct TokenHash(String);

/// Hashes a password for the `password` field of an access file.
pub fn hash_password(password: &str) -> String {
    let salt = random_bytes::<16>();
    let mut hash = [0; 32];
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        ITERATIONS,
        &salt,
        password.as_bytes(),
        &mut hash,
    );
    format!(
        "{PASSWORD_PREFIX}{ITERATIONS}:{}:{}",
        STANDARD_NO_PAD.encode(salt),
        STANDARD_NO_PAD.encode(hash)
    )
}

/// Generates a random bearer token. Returns it with its hash for the `token` field of an access file.
pub fn new_token() -> (String, String) {
    let token = format!("towpath_{}", URL_SAFE_NO_PAD.encode(random_bytes::<32>()));
    let hash = hash_token(&token);
    (token, hash)
}

/// Hashes a bearer token for the `token` field of an access file.
pub fn hash_token(token: &str) -> String {
    format!("{TOKEN_PREFIX}{}", TokenHash::from_token(token).0)
}

/// Returns a digest that identifies `bytes` without revealing them.
pub(super) fn fingerprint(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(digest::digest(&digest::SHA256, bytes))
}

/// Reads the secret in the file that `setting` names, without surrounding whitespace, and rereads it whenever the file
/// changes.
pub(super) fn watch_secret_file<T: 'static>(
    setting: &'static str,
    file: PathBuf,
    parse: fn(&str) -> Result<T, &'static str>,
) -> Result<Reloading<T>, SettingError> {
    Reloading::new(vec![file.clone()], move || {
        let content = text::read(&file).map_err(|error| format!("cannot be read: {error}"));
        let secret = content.and_then(|content| parse(content.trim()).map_err(str::to_owned));
        secret.map_err(|problem| {
            SettingError::new(setting, format!("names `{}`, which {problem}", file.display()))
        })
    })
}

impl PasswordHash {
    /// Returns a fingerprint of this hash. It cannot be used to guess the password, because it does not reveal the
    /// salt.
    pub(super) fn fingerprint(&self) -> String {
        fingerprint(&self.hash)
    }

    pub(super) fn has_seen(&self, password: &str) -> bool {
        self.seen
            .get()
            .is_some_and(|(key, tag)| hmac::verify(key, password.as_bytes(), tag.as_ref()).is_ok())
    }

    /// Verifies the password with PBKDF2. Blocks, and is deliberately slow.
    pub(super) fn verify(&self, password: &str) -> bool {
        let password = password.as_bytes();
        let is_right = pbkdf2::verify(
            pbkdf2::PBKDF2_HMAC_SHA256,
            self.iterations,
            &self.salt,
            password,
            &self.hash,
        )
        .is_ok();
        if is_right {
            let key = hmac::Key::new(hmac::HMAC_SHA256, &random_bytes::<32>());
            let tag = hmac::sign(&key, password);
            self.seen.get_or_init(|| (key, tag));
        }
        is_right
    }
}

impl TryFrom<String> for PasswordHash {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let read = || {
            let (iterations, rest) = text.strip_prefix(PASSWORD_PREFIX)?.split_once(':')?;
            let (salt, hash) = rest.split_once(':')?;
            Some(Self {
                iterations: iterations
                    .parse()
                    .ok()
                    .filter(|count: &NonZeroU32| count.get() <= MAX_ITERATIONS)?,
                salt: STANDARD_NO_PAD.decode(salt).ok()?,
                hash: STANDARD_NO_PAD.decode(hash).ok()?.try_into().ok()?,
                seen: OnceLock::new(),
            })
        };
        read().ok_or("`password` must be a hash from `towpath credentials password`")
    }
}

impl TokenHash {
    pub(super) fn fingerprint(&self) -> String {
        fingerprint(self.0.as_bytes())
    }

    pub(super) fn from_token(token: &str) -> Self {
        let hash = digest::digest(&digest::SHA256, token.as_bytes());
        Self(hex::encode(hash))
    }
}

impl TryFrom<String> for TokenHash {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let hex = text
            .strip_prefix(TOKEN_PREFIX)
            .filter(|hex| hex.len() == 64 && hex.bytes().all(|byte| byte.is_ascii_hexdigit()));
        hex.map(|hex| Self(hex.to_ascii_lowercase()))
            .ok_or("`token` must be a hash from `towpath credentials token`")
    }
}
