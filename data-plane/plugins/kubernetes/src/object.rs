//! The names and the data of Secrets and ConfigMaps.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use towpath_connect::{ConnectorError, Result};

/// An object's values, sorted by key.
pub(crate) type Data = BTreeMap<String, String>;

/// The kind of object that a provider reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    Secret,
    ConfigMap,
}

impl Kind {
    /// Returns the kind that one of Strimzi's provider classes reads. The package name is optional.
    pub fn from_class(class: &str) -> Option<Self> {
        match class.strip_prefix("io.strimzi.kafka.").unwrap_or(class) {
            "KubernetesSecretConfigProvider" => Some(Self::Secret),
            "KubernetesConfigMapConfigProvider" => Some(Self::ConfigMap),
            _ => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Secret => "Secret",
            Self::ConfigMap => "ConfigMap",
        }
    }

    /// The kind's resource name in URLs and RBAC rules.
    fn resource(self) -> &'static str {
        match self {
            Self::Secret => "secrets",
            Self::ConfigMap => "configmaps",
        }
    }

    /// Extracts `data` from an API response. Returns `None` if the response is not an object of this kind.
    pub(crate) fn parse_data(self, body: &[u8]) -> Option<Data> {
        let object: Value = serde_json::from_slice(body).ok()?;
        if object["kind"] != self.name() {
            return None;
        }
        let decode = |text: &str| match self {
            Self::Secret => Some(String::from_utf8_lossy(&STANDARD.decode(text).ok()?).into_owned()),
            Self::ConfigMap => Some(text.to_owned()),
        };
        let entries = object["data"].as_object().into_iter().flatten();
        entries
            .map(|(key, value)| Some((key.clone(), decode(value.as_str().unwrap_or_default())?)))
            .collect()
    }
}

/// Identifies one object. The namespace and the name are validated, so each is exactly one URL path segment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ObjectName {
    pub(crate) kind: Kind,
    namespace: String,
    name: String,
}

impl ObjectName {
    /// Parses the path of a reference: `namespace/name`, or `name` in the default namespace.
    pub(crate) fn parse(
        kind: Kind,
        path: &str,
        default_namespace: impl FnOnce() -> Option<String>,
    ) -> Result<Self> {
        let invalid = |path: &str| {
            ConnectorError::config(format!(
                "cannot read {} `{path}`: the path must be NAMESPACE/NAME or NAME, and names consist of lowercase \
                 letters, digits, `-` and `.`",
                kind.name()
            ))
        };

        let (namespace, name) = match path.split_once('/') {
            Some((namespace, name)) => (Some(namespace.to_owned()), name),
            None => (default_namespace(), path),
        };
        if !is_valid_name(name) {
            return Err(invalid(path));
        }

        let namespace = namespace.ok_or_else(|| {
            ConnectorError::config(format!(
                "cannot read {} `{name}`: the worker has no default namespace; write NAMESPACE/{name}, mount the \
                 service account's token, or set KUBERNETES_NAMESPACE",
                kind.name()
            ))
        })?;
        if !is_valid_name(&namespace) {
            return Err(invalid(&format!("{namespace}/{name}")));
        }

        Ok(Self {
            kind,
            namespace,
            name: name.to_owned(),
        })
    }

    pub(crate) fn url_path(&self) -> String {
        let resource = self.kind.resource();
        format!("/api/v1/namespaces/{}/{resource}/{}", self.namespace, self.name)
    }

    /// Describes the RBAC rule that allows reading this object.
    pub(crate) fn rbac_hint(&self) -> String {
        format!(
            "bind the worker's service account to a Role in namespace {} with the rule \
             {{apiGroups: [\"\"], resources: [{}], resourceNames: [{}], verbs: [get]}}",
            self.namespace,
            self.kind.resource(),
            self.name
        )
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.kind.name(), self.namespace, self.name)
    }
}

/// Checks a namespace or an object name. The first character must be alphanumeric, which rules out the path segments
/// `.` and `..`.
fn is_valid_name(name: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.starts_with(is_alphanumeric) && name.chars().all(|c| is_alphanumeric(c) || c == '-' || c == '.')
}
