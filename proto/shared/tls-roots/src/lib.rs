//! The certificate authorities that TLS clients trust when no trust store is configured: Mozilla's list, which is
//! compiled in, and the operating system's bundle. [`Verifier`] checks a server's certificate against them or
//! against a trust store.

mod verifier;

use std::path::Path;
use std::sync::{Arc, OnceLock};

use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};

pub use verifier::{Verification, Verifier};

/// Returns the bundled and the system's root certificates. The system's come from the file that `SSL_CERT_FILE` names,
/// or else from the distribution's bundle, and are read once per process.
pub fn default_roots() -> &'static [CertificateDer<'static>] {
    static ROOTS: OnceLock<Vec<CertificateDer<'static>>> = OnceLock::new();
    ROOTS.get_or_init(|| load(openssl_probe::probe().cert_file.as_deref()))
}

/// Returns [`default_roots`] as a rustls store, which all clients share.
pub fn default_root_store() -> Arc<RootCertStore> {
    static STORE: OnceLock<Arc<RootCertStore>> = OnceLock::new();
    Arc::clone(STORE.get_or_init(|| {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(default_roots().iter().map(|root| CertificateDer::from(&root[..])));
        Arc::new(store)
    }))
}

/// Returns the cryptography that all of Towpath's rustls clients and servers use.
#[expect(
    deprecated,
    reason = "rustls's other provider would build a third cryptography library, beside ring and OpenSSL"
)]
pub fn crypto_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Returns the configuration of a client that trusts [`default_roots`] and has no certificate of its own.
pub fn default_client_config() -> ClientConfig {
    ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .with_root_certificates(default_root_store())
        .with_no_client_auth()
}

fn load(system_bundle: Option<&Path>) -> Vec<CertificateDer<'static>> {
    let mut roots = webpki_root_certs::TLS_SERVER_ROOT_CERTS.to_vec();
    let pem = system_bundle.and_then(|path| {
        std::fs::read(path)
            .inspect_err(|error| {
                tracing::warn!(path = %path.display(), %error, "cannot read the system's root certificates");
            })
            .ok()
    });
    for root in CertificateDer::pem_slice_iter(&pem.unwrap_or_default()).flatten() {
        // Skip a damaged entry, so that it cannot disable TLS for every client.
        if !roots.contains(&root) && RootCertStore::empty().add(root.clone()).is_ok() {
            roots.push(root);
        }
    }
    roots
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    #[test]
    fn system_roots_are_loaded_without_duplicate_or_invalid_certificates() {
        let bundled = webpki_root_certs::TLS_SERVER_ROOT_CERTS;
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("bundle.pem");
        assert_eq!(load(Some(&path)), bundled);

        let own = rcgen::generate_simple_self_signed(["localhost".to_owned()])
            .unwrap()
            .cert;
        let section =
            |text: &str| format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
        let valid = section(&STANDARD.encode(own.der()));
        std::fs::write(&path, [section("AAAA"), valid.clone(), valid].concat()).unwrap();
        assert_eq!(
            load(Some(&path)),
            [bundled, std::slice::from_ref(own.der())].concat()
        );
    }
}
