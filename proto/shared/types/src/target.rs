//! What the target of an ordered copy declares about its URLs. Workers report it with their plugins, so that the
//! control plane can turn `--to URL` into a sink's configuration.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ConnectorConfig;
use crate::secrets::is_password_key;

/// The sink's key for the URL without its login and parameters. It is `SCHEME://HOST:PORT/DATABASE` with a
/// percent-encoded database, or `SCHEME:///PATH` with a path that is not encoded.
pub const URL: &str = "connection.url";

/// The URLs of one kind of target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetDeclaration {
    /// The product's name, such as `SQLite`.
    pub title: String,
    /// In lower case, without `://`.
    pub schemes: Vec<String>,
    /// A URL for help texts.
    pub example: String,
    /// `None` if the URL has no host, and names a file on the worker.
    pub default_port: Option<u16>,
    /// The accepted query parameters. Those named `user` and `password` also receive the URL's login.
    pub parameters: Vec<UrlParameter>,
    /// The schemes whose default port is not `default_port`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub scheme_ports: BTreeMap<String, u16>,
    /// See [`Self::with_removal_advice`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removal_advice: Option<String>,
}

/// A URL's parameter, and the sink's key that receives its decoded value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UrlParameter {
    pub name: String,
    pub key: String,
}

impl TargetDeclaration {
    /// Declares URLs of the form `SCHEME:///PATH`.
    pub fn file(title: &str, schemes: &[&str], example: &str) -> Self {
        Self {
            title: title.to_owned(),
            schemes: schemes.iter().map(|scheme| scheme.to_ascii_lowercase()).collect(),
            example: example.to_owned(),
            default_port: None,
            parameters: Vec::new(),
            scheme_ports: BTreeMap::new(),
            removal_advice: None,
        }
    }

    /// Declares URLs of the form `SCHEME://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE]`. The login goes to
    /// `connection.user` and `connection.password`.
    pub fn server(title: &str, schemes: &[&str], example: &str, default_port: u16) -> Self {
        let mut declaration = Self::file(title, schemes, example);
        declaration.default_port = Some(default_port);
        declaration
            .with_parameter("user", "connection.user")
            .with_secret("password", "connection.password")
    }

    /// Maps the query parameter `name` to the sink's `key`.
    #[must_use]
    pub fn with_parameter(mut self, name: &str, key: &str) -> Self {
        self.parameters.push(UrlParameter {
            name: name.to_owned(),
            key: key.to_owned(),
        });
        self
    }

    /// Maps a parameter whose value must be masked.
    ///
    /// # Panics
    /// Unless `key` ends in a word such as `password`, `secret` or `token`. Secrets are recognized by their keys, so that
    /// they stay masked while no worker reports the declaration.
    #[must_use]
    pub fn with_secret(self, name: &str, key: &str) -> Self {
        assert!(
            is_password_key(key),
            "`{key}` must end in `password`, `secret` or `token`"
        );
        self.with_parameter(name, key)
    }

    /// Adds a scheme that has its own default port, such as one for TLS.
    #[must_use]
    pub fn with_scheme(mut self, scheme: &str, default_port: u16) -> Self {
        let scheme = scheme.to_ascii_lowercase();
        self.schemes.push(scheme.clone());
        self.scheme_ports.insert(scheme, default_port);
        self
    }

    /// Sets the instruction for removing a deleted sink's state. `{sink}` stands for the sink's name.
    #[must_use]
    pub fn with_removal_advice(mut self, advice: &str) -> Self {
        self.removal_advice = Some(advice.to_owned());
        self
    }

    /// The default port of `scheme`, or `None` if the URL names a file.
    pub fn port_of(&self, scheme: &str) -> Option<u16> {
        let own = self.scheme_ports.get(&scheme.to_ascii_lowercase());
        own.copied().or(self.default_port)
    }

    /// Whether URLs with this scheme, in any case, belong to the target.
    pub fn has_scheme(&self, scheme: &str) -> bool {
        self.schemes.iter().any(|own| own.eq_ignore_ascii_case(scheme))
    }
}

/// The built-in targets. They are declared here because the control plane must know them even if its workers are too
/// old to report them. The control plane also maps their parameters itself, as it does for sources and for
/// topic-per-table sinks.
impl TargetDeclaration {
    pub fn postgres() -> Self {
        Self::server(
            "PostgreSQL",
            &["postgresql", "postgres"],
            "postgresql://USER@HOST/DATABASE",
            5432,
        )
    }

    pub fn mysql() -> Self {
        Self::server("MySQL", &["mysql", "mariadb"], "mysql://USER@HOST/DATABASE", 3306)
    }

    pub fn search() -> Self {
        let schemes = [
            "elasticsearch",
            "opensearch",
            "elasticsearch+https",
            "opensearch+https",
        ];
        Self::server(
            "Elasticsearch",
            &schemes,
            "elasticsearch://HOST/INDEX_PREFIX",
            9200,
        )
    }
}

/// Whether a stored sink writes to Elasticsearch or OpenSearch. Other targets can have HTTP URLs too.
pub fn is_search_sink(sink: &ConnectorConfig) -> bool {
    let class = sink.get("connector.class").unwrap_or_default().to_lowercase();
    class.contains("elasticsearch") || class.contains("opensearch")
}
