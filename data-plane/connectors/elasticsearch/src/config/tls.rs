//! Parses the TLS keys, which are the Kafka client `ssl.*` keys with a prefix. Keys and certificates come from any of
//! Java's store formats or from inline PEM.

use towpath_connect::ConfigMap;
use towpath_connector_kit::SettingError;
use towpath_http_client::{Tls, Verification};

use super::check::Values;
use crate::flavour::Flavour;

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

/// Reads the TLS settings and loads the stores they refer to.
pub(super) fn read(flavour: Flavour, config: &ConfigMap) -> Result<Tls, SettingError> {
    let prefix = flavour.tls_prefix();
    let get = |key: &str| config.get(key).map(str::trim);
    let trusts_all =
        get("connection.trust.all.certificates").is_some_and(|text| text.eq_ignore_ascii_case("true"));
    let verification = if trusts_all && flavour == Flavour::OpenSearch {
        Verification::Off
    } else if get(&format!("{prefix}ssl.endpoint.identification.algorithm")) == Some("") {
        Verification::WithoutHostName
    } else {
        Verification::Full
    };
    Tls::read(
        prefix,
        |key| get(key).filter(|text| !text.is_empty()),
        verification,
    )
}
