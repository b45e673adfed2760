//! Applies the `ssl.*` settings to an HTTP client.

use reqwest::{Certificate, ClientBuilder, Identity};

/// Configures TLS on an HTTP client. `authorities` (DER) replaces the default trusted CAs, and `identity` (PEM) is the
/// client's private key and certificate chain. `None` keeps the default. Get both from [`crate::trusted_authorities`]
/// and [`crate::client_identity`].
///
/// # Errors
/// A description of the unusable certificate or key, and the cause.
pub fn with_tls(
    mut builder: ClientBuilder,
    authorities: Option<&[Vec<u8>]>,
    identity: Option<&str>,
) -> Result<ClientBuilder, (&'static str, reqwest::Error)> {
    builder = builder.use_rustls_tls();
    if let Some(authorities) = authorities {
        // As in Java, a custom truststore replaces the built-in root certificates.
        builder = builder.tls_built_in_root_certs(false);
        for der in authorities {
            let certificate = Certificate::from_der(der)
                .map_err(|cause| ("a certificate of the trust store cannot be used", cause))?;
            builder = builder.add_root_certificate(certificate);
        }
    }
    if let Some(pem) = identity {
        let identity = Identity::from_pem(pem.as_bytes()).map_err(|cause| {
            let what = "the private key and certificates of the key store cannot be used";
            (what, cause)
        })?;
        builder = builder.identity(identity);
    }
    Ok(builder)
}
