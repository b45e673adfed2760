//! Loads the stores or PEM text that a Kafka client's `ssl.*` settings refer to.

use rustls::server::ParsedCertificate;

use crate::{Passwords, certificates_to_pem, identity, key_to_pem, private_key, trusted};

/// The name of an invalid setting, and a message that is meant to follow that name.
pub type SslSettingError = (&'static str, String);

/// Returns the CA certificates (DER) to trust instead of the defaults, or `None` if none are configured. `get` looks up
/// settings such as `ssl.truststore.location` and must return `None` for empty values.
///
/// # Errors
/// If the store cannot be read.
pub fn trusted_authorities<'a>(
    get: impl Fn(&str) -> Option<&'a str>,
) -> Result<Option<Vec<Vec<u8>>>, SslSettingError> {
    const TEXT: &str = "ssl.truststore.certificates";
    const PATH: &str = "ssl.truststore.location";
    let (key, store) = match (get(TEXT), get(PATH)) {
        (Some(pem), _) => (TEXT, pem.as_bytes().to_vec()),
        (None, Some(path)) => (PATH, file(PATH, path)?),
        (None, None) => return Ok(None),
    };
    let trusted =
        trusted(&store, get("ssl.truststore.password")).map_err(|error| (key, error.to_string()))?;
    Ok(Some(
        trusted
            .into_iter()
            .map(|certificate| certificate.to_vec())
            .collect(),
    ))
}

/// Returns the client's private key and certificate chain as PEM, or `None` if none is configured. The result is a
/// secret. `get` is as for [`trusted_authorities`].
///
/// # Errors
/// If the store cannot be read, or contains a certificate that TLS libraries reject.
pub fn client_identity<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Result<Option<String>, SslSettingError> {
    const KEY: &str = "ssl.keystore.key";
    const CHAIN: &str = "ssl.keystore.certificate.chain";
    const PATH: &str = "ssl.keystore.location";
    let passwords = Passwords {
        store: get("ssl.keystore.password"),
        key: get("ssl.key.password"),
    };

    let (source, key, chain) = match (get(KEY), get(CHAIN), get(PATH)) {
        (Some(key), Some(chain), _) => {
            let key = private_key(key.as_bytes(), passwords.key).map_err(|error| (KEY, error.to_string()))?;
            let chain = trusted(chain.as_bytes(), None).map_err(|error| (CHAIN, error.to_string()))?;
            (CHAIN, key, chain)
        }
        (_, _, Some(path)) => {
            let store = file(PATH, path)?;
            let identity = identity(&store, passwords).map_err(|error| (PATH, error.to_string()))?;
            (PATH, identity.key, identity.chain)
        }
        (_, _, None) => return Ok(None),
    };

    if let Some(own) = chain.first() {
        ParsedCertificate::try_from(own).map_err(|error| {
            let hint = "it must be an X.509 version 3 certificate: pass `-extfile` to `openssl x509 -req`";
            (
                source,
                format!("has a certificate that cannot be used ({error}); {hint}"),
            )
        })?;
    }

    Ok(Some(format!(
        "{}\n{}",
        key_to_pem(&key),
        certificates_to_pem(&chain)
    )))
}

fn file(key: &'static str, path: &str) -> Result<Vec<u8>, SslSettingError> {
    std::fs::read(path).map_err(|cause| (key, format!("names `{path}`, which could not be read: {cause}")))
}
