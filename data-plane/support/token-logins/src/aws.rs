//! A connector's AWS identity: its own access key or else the worker's credentials, and optionally a role to assume.

pub(crate) mod lookup;
pub(crate) mod sigv4;
mod transport;

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use reqsign_core::{Context, OsEnv};
use tokio::sync::OnceCell;
use towpath_aws_credentials::{Cache, DefaultChain};
use towpath_connect::{Password, identities};

use crate::LoginError;
use lookup::{Lookup, Role, region_in};

pub use reqsign_aws_v4::Credential;
pub use reqsign_core::time::Timestamp;
pub use sigv4::{rds_token, signature};

/// A boxed future, which keeps the providers' large futures out of the callers' futures.
type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, LoginError>> + Send + 'a>>;

#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The AWS region. Defaults to the region in the service's host name, and then to the worker's region.
    pub region: Option<String>,
    pub access_key_id: Option<String>,
    pub secret_access_key: Option<Password>,
    pub session_token: Option<Password>,
    pub role_arn: Option<String>,
    pub external_id: Option<Password>,
    pub session_name: Option<String>,
    pub session_seconds: Option<u32>,
}

/// Why [`Settings`] cannot be used. The message is meant to be prefixed with the configuration key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    #[error("must be an AWS region, such as `eu-west-1`")]
    Region,
    #[error("is incomplete: set both the access key ID and its secret, or neither")]
    IncompleteKey,
    #[error("{0}")]
    Forbidden(String),
}

/// Provides current credentials. Clones share their cache.
#[derive(Clone)]
pub struct Identity(Arc<Shared>);

struct Shared {
    settings: Settings,
    environment: Context,
    region: OnceCell<String>,
    cache: Cache,
}

impl Identity {
    /// Creates the identity for the service at `host`, without any I/O. Call it while reading the configuration, because
    /// the connector's tenant is unknown in a spawned task.
    ///
    /// # Errors
    /// If a setting is invalid, or the tenant may not use the worker's credentials.
    pub fn new(settings: Settings, host: &str) -> Result<Self, IdentityError> {
        if settings.access_key_id.is_none() {
            let name = settings.role_arn.as_deref().unwrap_or("aws");
            identities::check(name).map_err(IdentityError::Forbidden)?;
        }
        Self::with_environment(settings, host, Context::new().with_env(OsEnv))
    }

    /// Like [`Self::new`], but takes the environment and does not check the tenant.
    pub(crate) fn with_environment(
        settings: Settings,
        host: &str,
        environment: Context,
    ) -> Result<Self, IdentityError> {
        let region = settings.region.clone().or_else(|| region_in(host));
        // Validate the region, because it becomes part of the STS host name.
        let is_label = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        if !region.as_deref().is_none_or(is_label) {
            return Err(IdentityError::Region);
        }
        if settings.access_key_id.is_some() != settings.secret_access_key.is_some() {
            return Err(IdentityError::IncompleteKey);
        }
        Ok(Self(Arc::new(Shared {
            settings,
            environment,
            region: OnceCell::new_with(region),
            cache: Cache::default(),
        })))
    }

    /// # Errors
    /// If neither the settings, the host name nor the worker have a region.
    pub async fn region(&self) -> Result<&str, LoginError> {
        let find: Pending<'_, String> = Box::pin(async { Lookup::new(&self.0.environment).region().await });
        Ok(self.0.region.get_or_try_init(|| find).await?.as_str())
    }

    /// # Errors
    /// If there are no unexpired credentials, and new ones cannot be fetched.
    pub async fn credential(&self) -> Result<Credential, LoginError> {
        let fetch: Pending<'_, Credential> = Box::pin(self.fetch());
        self.0.cache.get(fetch).await
    }

    /// Drops the cached credentials, which may have been revoked or rotated.
    pub async fn discard_credential(&self) {
        self.0.cache.clear().await;
    }

    async fn fetch(&self) -> Result<Credential, LoginError> {
        let settings = self.0.settings.clone();
        let exposed = |secret: Option<Password>| secret.map(|secret| secret.expose().to_owned());
        let key = settings.access_key_id.zip(exposed(settings.secret_access_key));
        let session_token = exposed(settings.session_token);

        let lookup = Lookup::new(&self.0.environment);
        let (found, advice) = match (settings.role_arn, key) {
            (None, Some((access_key_id, secret_access_key))) => {
                return Ok(Credential {
                    access_key_id,
                    secret_access_key,
                    session_token,
                    expires_in: None,
                });
            }
            (None, None) => (
                lookup.find("the worker", DefaultChain::default()).await,
                "give the worker an IAM role, or the connector an access key",
            ),
            (Some(arn), key) => {
                let source = format!("role `{arn}`");
                let role = Role {
                    arn,
                    session_name: settings.session_name.unwrap_or_else(|| "towpath".to_owned()),
                    session_seconds: settings.session_seconds,
                    external_id: exposed(settings.external_id),
                    sts_region: Some(self.region().await?.to_owned()),
                    key,
                    session_token,
                };
                let advice =
                    "check the credentials that assume the role, its trust policy and its external ID";
                (lookup.find(&source, role.provider(&lookup)).await, advice)
            }
        };

        found.map_err(|error| LoginError::new(format!("{error}; {advice}"), error.is_transient))
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Identity").field(&self.0.settings).finish()
    }
}
