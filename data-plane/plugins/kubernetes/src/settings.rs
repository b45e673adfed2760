//! Finds the API server and the credentials: Kubernetes' in-cluster configuration, overridden by the environment
//! variables of the fabric8 client that Strimzi's providers use.

use std::fmt;
use std::path::Path;

use reqwest::header::HeaderValue;
use towpath_connect::{ConnectorError, Result};
use towpath_http_client::{Tls, Verification};

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The API server's address, and where the credentials are. Files are read on each use, because the kubelet rotates
/// them.
pub struct ApiSettings {
    server: Option<String>,
    /// False if `KUBERNETES_MASTER` names a server, which may be a proxy that needs no token.
    is_in_cluster: bool,
    token: Option<String>,
    token_file: Option<String>,
    ca_file: Option<String>,
    namespace: Option<String>,
    namespace_file: Option<String>,
}

impl ApiSettings {
    /// Reads the settings through `lookup`, which returns an environment variable.
    pub fn from_environment(lookup: impl Fn(&str) -> Option<String>) -> Self {
        let get = |name| lookup(name).filter(|value| !value.is_empty());
        let in_cluster = get("KUBERNETES_SERVICE_HOST").map(|host| {
            let port = get("KUBERNETES_SERVICE_PORT").unwrap_or_else(|| "443".to_owned());
            if host.contains(':') && !host.starts_with('[') {
                format!("https://[{host}]:{port}")
            } else {
                format!("https://{host}:{port}")
            }
        });
        let master = get("KUBERNETES_MASTER").map(|url| {
            let scheme = if url.contains("://") { "" } else { "https://" };
            format!("{scheme}{}", url.trim_end_matches('/'))
        });

        Self {
            is_in_cluster: master.is_none(),
            server: master.or(in_cluster),
            token: get("KUBERNETES_AUTH_TOKEN"),
            token_file: get("KUBERNETES_AUTH_SERVICEACCOUNT_TOKEN"),
            ca_file: get("KUBERNETES_CERTS_CA_FILE"),
            namespace: get("KUBERNETES_NAMESPACE"),
            namespace_file: get("KUBENAMESPACE"),
        }
    }

    /// Whether the environment names an API server.
    pub fn has_server(&self) -> bool {
        self.server.is_some()
    }

    pub(crate) fn server(&self) -> Result<&str> {
        self.server.as_deref().ok_or_else(|| {
            ConnectorError::config(
                "KUBERNETES_SERVICE_HOST is not set; outside a pod, set KUBERNETES_MASTER to the API server's URL",
            )
        })
    }

    pub(crate) fn namespace(&self) -> Option<String> {
        self.namespace.clone().or_else(|| {
            let file = self
                .namespace_file
                .clone()
                .or_else(|| service_account_file("namespace"))?;
            Some(std::fs::read_to_string(file).ok()?.trim().to_owned())
        })
    }

    /// The value of the `Authorization` header, or `None` for a request without credentials.
    pub(crate) fn authorization(&self) -> Result<Option<HeaderValue>> {
        let token = match (
            &self.token,
            self.token_file.clone().or_else(|| service_account_file("token")),
        ) {
            (Some(token), _) => token.clone(),
            (None, Some(file)) => read("token", &file)?,
            (None, None) if self.is_in_cluster => {
                return Err(ConnectorError::config(format!(
                    "there is no service account token in {SERVICE_ACCOUNT}; set `automountServiceAccountToken: true` \
                     in the worker's pod"
                )));
            }
            (None, None) => return Ok(None),
        };
        let mut header = HeaderValue::try_from(format!("Bearer {}", token.trim()))
            .map_err(|_| ConnectorError::config("the token contains invalid characters"))?;
        header.set_sensitive(true);
        Ok(Some(header))
    }

    /// The cluster's CA certificates in PEM, or `None` to trust the default CAs.
    pub(crate) fn ca(&self) -> Result<Option<String>> {
        let file = self.ca_file.clone().or_else(|| service_account_file("ca.crt"));
        file.map(|file| read("CA", &file)).transpose()
    }
}

impl fmt::Debug for ApiSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiSettings").finish_non_exhaustive()
    }
}

/// Returns a TLS configuration that trusts the result of [`ApiSettings::ca`].
pub(crate) fn tls(ca: Option<&str>) -> Result<Tls> {
    let get = |key: &str| ca.filter(|_| key == "ssl.truststore.certificates");
    Tls::read("", get, Verification::Full).map_err(|_| {
        ConnectorError::config(
            "the cluster's CA file (`ca.crt` or KUBERNETES_CERTS_CA_FILE) has no valid certificate",
        )
    })
}

/// Returns the path of one of the service account's files, if it exists.
fn service_account_file(name: &str) -> Option<String> {
    Some(format!("{SERVICE_ACCOUNT}/{name}")).filter(|file| Path::new(file).exists())
}

fn read(what: &str, file: &str) -> Result<String> {
    std::fs::read_to_string(file)
        .map_err(|cause| ConnectorError::config(format!("the {what} file {file} cannot be read: {cause}")))
}
