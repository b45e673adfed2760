//! Creates the signed assertions of Kafka's `sasl.oauthbearer.assertion.*` settings.

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use towpath_connect::SettingError;
use towpath_key_stores::private_key;

use crate::options::Options;
use crate::{LoginError, jwt, read_file, read_text};

pub(crate) const KEY_FILE: &str = "sasl.oauthbearer.assertion.private.key.file";
const ALGORITHM: &str = "sasl.oauthbearer.assertion.algorithm";
const TEMPLATE_FILE: &str = "sasl.oauthbearer.assertion.template.file";

/// The settings from which an assertion is built. The files are read for each assertion, so they can be rotated.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Assertion {
    algorithm: String,
    key_file: String,
    passphrase: Option<String>,
    template_file: Option<String>,
    claims: Vec<(String, String)>,
    seconds_after: u32,
    seconds_before: u32,
    has_id: bool,
}

impl Assertion {
    pub(crate) fn read(options: &Options<'_>) -> Result<Self, SettingError> {
        let algorithm = options.setting(ALGORITHM).unwrap_or("RS256").to_ascii_uppercase();
        if !["RS256", "ES256"].contains(&algorithm.as_str()) {
            return Err(SettingError::new(ALGORITHM, "must be `RS256` or `ES256`"));
        }

        let missing = || {
            SettingError::new(
                KEY_FILE,
                "must be set, unless `sasl.oauthbearer.assertion.file` is",
            )
        };
        let claim = |name: &str| {
            let value = options.setting(&format!("sasl.oauthbearer.assertion.claim.{name}"))?;
            Some((name.to_owned(), value.to_owned()))
        };
        let seconds = |key| options.parsed(key, "a number of seconds");

        Ok(Self {
            algorithm,
            key_file: options.file(KEY_FILE)?.ok_or_else(missing)?,
            passphrase: options
                .setting("sasl.oauthbearer.assertion.private.key.passphrase")
                .map(str::to_owned),
            template_file: options.file(TEMPLATE_FILE)?,
            claims: ["aud", "iss", "sub"].into_iter().filter_map(claim).collect(),
            seconds_after: seconds("sasl.oauthbearer.assertion.claim.exp.seconds")?.unwrap_or(300),
            seconds_before: seconds("sasl.oauthbearer.assertion.claim.nbf.seconds")?.unwrap_or(60),
            has_id: options.flag("sasl.oauthbearer.assertion.claim.jti.include")?,
        })
    }

    /// Creates a signed assertion. As in Kafka, the template takes precedence over the configured claims, and the
    /// generated values over both.
    pub(crate) fn sign(&self) -> Result<String, LoginError> {
        let mut header = json!({});
        let mut claims: Json = self.claims.iter().cloned().collect();
        if let Some(path) = &self.template_file {
            let template: Json = serde_json::from_str(&read_text(path)?)
                .map_err(|_| LoginError::permanent(format!("`{TEMPLATE_FILE}` must name a JSON file")))?;
            for (target, part) in [(&mut header, "header"), (&mut claims, "payload")] {
                for (name, value) in template[part].as_object().into_iter().flatten() {
                    target[name] = value.clone();
                }
            }
        }

        let now = towpath_clock::now_ms() / 1000;
        header["alg"] = self.algorithm.as_str().into();
        header["typ"] = "JWT".into();
        claims["iat"] = now.into();
        claims["exp"] = (now + i64::from(self.seconds_after)).into();
        claims["nbf"] = (now - i64::from(self.seconds_before)).into();
        if self.has_id {
            claims["jti"] = uuid::Uuid::new_v4().to_string().into();
        }

        let key = private_key(&read_file(&self.key_file)?, self.passphrase.as_deref())
            .map_err(|cause| LoginError::permanent(format!("`{KEY_FILE}` {cause}")))?;
        jwt::sign(&header, &claims, key.secret_der())
    }
}
