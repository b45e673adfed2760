//! Parses the TLS keys, which are the Kafka client `ssl.*` keys with a prefix. Keys and certificates come from any of
//! Java's store formats or from inline PEM.

use towpath_connect::{ConfigMap, ConnectorError, Password, Result};
use towpath_connector_kit::SettingError;
use towpath_key_stores::{SslSettingError, client_identity, trusted_authorities};

use super::check::Values;
use crate::flavour::Flavour;

/// Settings for server verification and client authentication.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tls {
    /// DER-encoded CA certificates to trust instead of the default roots.
    pub(crate) authorities: Option<Vec<Vec<u8>>>,
    /// The client's private key and certificate chain, in PEM.
    pub(crate) identity: Option<Password>,
    pub(crate) check_host_name: bool,
    pub(crate) trust_all: bool,
}

/// Whether any TLS key has a non-default value.
pub(crate) fn is_configured(flavour: Flavour, values: &Values<'_>) -> bool {
    let prefix = flavour.tls_prefix();
    let set = |name: &str| values.optional(&format!("{prefix}ssl.{name}")).is_some();
    let keys = [
        "truststore.location",
        "truststore.password",
        "truststore.certificates",
        "keystore.location",
        "keystore.password",
        "keystore.key",
        "keystore.certificate.chain",
        "key.password",
    ];
    keys.iter().any(|key| set(key))
        || !values.is(&format!("{prefix}ssl.endpoint.identification.algorithm"), "https")
}

/// Checks that the trust store and the key store are readable.
pub(super) fn check(flavour: Flavour, values: &Values<'_>) -> Result<(), SettingError> {
    let prefix = flavour.tls_prefix();
    let get = |name: &str| values.optional(&format!("{prefix}{name}")).map(str::trim);
    let named = |(name, problem): SslSettingError| SettingError::new(&format!("{prefix}{name}"), problem);
    trusted_authorities(get).map_err(named)?;
    client_identity(get).map_err(named)?;
    Ok(())
}

/// Reads the TLS settings and loads the stores they refer to.
pub(super) fn read(flavour: Flavour, config: &ConfigMap) -> Result<Tls> {
    let prefix = flavour.tls_prefix();
    let keys = config.with_prefix(prefix);
    let get = |name: &str| keys.get(name).map(str::trim).filter(|text| !text.is_empty());
    let refused =
        |(name, problem): SslSettingError| ConnectorError::config(format!("`{prefix}{name}` {problem}"));
    let algorithm = keys
        .get("ssl.endpoint.identification.algorithm")
        .unwrap_or("https");
    Ok(Tls {
        authorities: trusted_authorities(get).map_err(refused)?,
        identity: client_identity(get).map_err(refused)?.map(Password::new),
        check_host_name: !algorithm.trim().is_empty(),
        trust_all: flavour == Flavour::OpenSearch
            && config
                .get("connection.trust.all.certificates")
                .is_some_and(|text| text.trim().eq_ignore_ascii_case("true")),
    })
}
