//! Turns the `ssl.*` settings of a Kafka client into the TLS configuration of an HTTP client.

use std::fmt;

use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use towpath_connector_kit::SettingError;
use towpath_key_stores::{
    JavaOptions, Passwords, SslSettingError, client_identity, identity, trusted_authorities,
};
use towpath_tls_roots::{Verification, Verifier};

/// A client's TLS configuration: the certificates it trusts, and its own certificate.
#[derive(Clone)]
pub struct Tls(ClientConfig);

impl Tls {
    /// Loads the stores that `{prefix}ssl.truststore.*` and `{prefix}ssl.keystore.*` name. `get` looks up a full key, and
    /// must return `None` for an empty value. As in Java, a trust store replaces the default roots, and the
    /// `javax.net.ssl.*` options in `KAFKA_OPTS` supply a store that the settings do not name.
    ///
    /// # Errors
    /// If a store cannot be read, or holds an unusable certificate or key.
    pub fn read<'a>(
        prefix: &str,
        get: impl Fn(&str) -> Option<&'a str>,
        verification: Verification,
    ) -> Result<Self, SettingError> {
        Self::load(|name| get(&format!("{prefix}{name}")), verification)
            .map_err(|(name, rest)| SettingError::new(&format!("{prefix}{name}"), rest))
    }

    fn load<'a>(
        get: impl Fn(&str) -> Option<&'a str>,
        verification: Verification,
    ) -> Result<Self, SslSettingError> {
        let unusable = |inline: &'static str, location: &'static str, cause: &dyn fmt::Display| {
            let key = if get(inline).is_some() { inline } else { location };
            (key, format!("cannot be used for TLS: {cause}"))
        };
        let unusable_key =
            |cause: &dyn fmt::Display| unusable("ssl.keystore.key", "ssl.keystore.location", cause);
        let java = |key: &str| JavaOptions::from_env().ssl_setting(key);

        let trust_store = match trusted_authorities(&get)? {
            None => trusted_authorities(java).map_err(|error| in_kafka_opts("trustStore", error))?,
            own => own,
        };
        let key_store = match client_identity(&get)? {
            None => client_identity(java).map_err(|error| in_kafka_opts("keyStore", error))?,
            own => own,
        };

        let trust_store = trust_store.map(|store| store.into_iter().map(CertificateDer::from).collect());
        let verifier = Verifier::new(trust_store, verification)
            .map_err(|cause| unusable("ssl.truststore.certificates", "ssl.truststore.location", &cause))?;
        let builder = verifier.into_client_builder();

        let mut config = match key_store {
            None => builder.with_no_client_auth(),
            Some(pem) => {
                let own =
                    identity(pem.as_bytes(), Passwords::default()).map_err(|cause| unusable_key(&cause))?;
                builder
                    .with_client_auth_cert(own.chain, own.key)
                    .map_err(|cause| unusable_key(&cause))?
            }
        };
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self(config))
    }

    pub(crate) fn client_config(&self) -> ClientConfig {
        self.0.clone()
    }
}

fn in_kafka_opts(store: &str, (key, problem): SslSettingError) -> SslSettingError {
    (
        key,
        format!("is not set, and `-Djavax.net.ssl.{store}` in `KAFKA_OPTS` {problem}"),
    )
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}
