//! A blocking client that reads and updates the Secrets of its own namespace, for `towpath certs kubernetes`.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::StatusCode;
use serde_json::{Map, Value, json};
use towpath_connect::{ConnectorError, Result};

use crate::api::{Api, server_message};
use crate::object::{Kind, ObjectName};
use crate::settings::ApiSettings;

pub struct SecretClient {
    api: Api,
}

/// A Secret as it was read.
pub struct Secret {
    pub data: BTreeMap<String, String>,
    object: ObjectName,
    resource_version: String,
}

impl SecretClient {
    pub fn new(settings: ApiSettings) -> Self {
        Self {
            api: Api::new(settings),
        }
    }

    /// Reads a Secret. Returns `None` if it does not exist.
    pub fn get(&self, name: &str) -> Result<Option<Secret>> {
        let object = ObjectName::parse(Kind::Secret, name, || self.api.settings.namespace())?;
        let (status, body) = self.api.send(&object, None)?;
        if status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        if status != StatusCode::OK {
            return Err(status_error("read", &object, status, &body));
        }

        let response: Value = serde_json::from_slice(&body).unwrap_or_default();
        let version = response["metadata"]["resourceVersion"].as_str();
        let (Some(data), Some(version)) = (Kind::Secret.parse_data(&body), version) else {
            return Err(ConnectorError::config(format!(
                "cannot read {object}: the response is not a Secret"
            )));
        };
        Ok(Some(Secret {
            data,
            object,
            resource_version: version.to_owned(),
        }))
    }

    /// Replaces the Secret's data, and fails if the Secret has changed since it was read. Only the keys that differ are
    /// sent, so that labels, annotations and other managers' fields stay as they are.
    pub fn update(&self, secret: &Secret, data: &BTreeMap<String, String>) -> Result<()> {
        let mut changes = Map::new();
        for key in secret.data.keys().chain(data.keys()) {
            if secret.data.get(key) != data.get(key) {
                let value = data.get(key).map(|value| STANDARD.encode(value));
                changes.insert(key.clone(), json!(value));
            }
        }

        let patch = json!({"metadata": {"resourceVersion": secret.resource_version}, "data": changes});
        let (status, body) = self.api.send(&secret.object, Some(&patch))?;
        if status != StatusCode::OK {
            return Err(status_error("update", &secret.object, status, &body));
        }
        Ok(())
    }
}

fn status_error(verb: &str, object: &ObjectName, status: StatusCode, body: &[u8]) -> ConnectorError {
    ConnectorError::external(format!(
        "cannot {verb} {object}: the Kubernetes API server responded with {status}{}",
        server_message(body)
    ))
}

impl fmt::Debug for SecretClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretClient").finish_non_exhaustive()
    }
}

/// Omits the data.
impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Secret").field(&self.object).finish()
    }
}
