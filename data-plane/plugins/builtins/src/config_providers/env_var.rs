//! EnvVarConfigProvider: values from environment variables.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use towpath_connect::{ConfigMap, ConnectorError, Pattern, Result};

use super::{ConfigData, ConfigProvider};

const ALLOWLIST: &str = "allowlist.pattern";

type Lookup = dyn Fn(&str) -> Option<String> + Send + Sync;

/// Looks up environment variables. Only the binary reads the process environment, and it passes the lookup function in.
#[derive(Clone)]
pub struct Environment(Arc<Lookup>);

impl Environment {
    /// Creates an environment backed by `lookup`.
    pub fn new(lookup: impl Fn(&str) -> Option<String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(lookup))
    }
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Environment")
    }
}

/// Resolves a placeholder whose key is the name of an environment variable. Paths are not supported.
#[derive(Debug)]
pub struct EnvVarConfigProvider {
    environment: Environment,
    /// The compiled `allowlist.pattern`, or `None` to allow every variable.
    allowed: Option<Pattern>,
}

impl EnvVarConfigProvider {
    /// Creates a provider. The only parameter is `allowlist.pattern`.
    ///
    /// # Errors
    /// `Config` if the pattern is not a valid regular expression.
    pub fn new(params: &ConfigMap, environment: Environment) -> Result<Self> {
        let allowed = params.get(ALLOWLIST).map(Pattern::compile).transpose();
        Ok(Self {
            environment,
            allowed: allowed.map_err(|cause| {
                ConnectorError::config(format!("`{ALLOWLIST}` is not a valid regular expression"))
                    .with_source(cause)
            })?,
        })
    }
}

impl ConfigProvider for EnvVarConfigProvider {
    fn get(&self, path: &str, keys: &BTreeSet<&str>) -> Result<ConfigData> {
        if !path.is_empty() {
            return Err(ConnectorError::config(format!(
                "Path is not supported for EnvVarConfigProvider, invalid value '{path}'"
            )));
        }
        let is_allowed = |key: &&&str| {
            self.allowed
                .as_ref()
                .is_none_or(|allowed| allowed.is_full_match(key))
        };
        let value = |key: &&str| Some(((*key).to_owned(), (self.environment.0)(key)?));
        let values: HashMap<_, _> = keys.iter().filter(is_allowed).filter_map(value).collect();
        Ok(values.into())
    }
}
