//! Certificates, and mock servers that present them.

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use towpath_testkit::http::{Mock, reply};

pub(crate) struct Identity {
    pub(crate) certificate: CertificateDer<'static>,
    pub(crate) key: PrivateKeyDer<'static>,
}

/// The parameters that `openssl req -x509` uses, which mark the certificate as a CA.
pub(crate) fn authority(common_name: &str, alternative_names: &[&str]) -> CertificateParams {
    let mut params = leaf(common_name, alternative_names);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

pub(crate) fn leaf(common_name: &str, alternative_names: &[&str]) -> CertificateParams {
    let names: Vec<String> = alternative_names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

impl Identity {
    pub(crate) fn self_signed(params: &CertificateParams) -> Self {
        let key = KeyPair::generate().unwrap();
        Self::new(&params.self_signed(&key).unwrap(), &key)
    }

    /// Returns a new CA and the certificate that it issued.
    pub(crate) fn issued(params: &CertificateParams) -> (Self, Self) {
        let (ca, ca_key, key) = (
            authority("CA", &[]),
            KeyPair::generate().unwrap(),
            KeyPair::generate().unwrap(),
        );
        let root = Self::new(&ca.self_signed(&ca_key).unwrap(), &ca_key);
        (
            root,
            Self::new(&params.signed_by(&key, &Issuer::new(ca, ca_key)).unwrap(), &key),
        )
    }

    fn new(certificate: &rcgen::Certificate, key: &KeyPair) -> Self {
        Self {
            certificate: certificate.der().clone(),
            key: PrivateKeyDer::Pkcs8(key.serialize_der().into()),
        }
    }

    pub(crate) fn pem(&self) -> String {
        towpath_key_stores::certificates_to_pem(std::slice::from_ref(&self.certificate))
    }

    /// Returns a certificate resolver. Unlike `with_single_cert`, it checks neither the certificate nor that the key
    /// matches.
    pub(crate) fn resolver(&self) -> Arc<SingleCertAndKey> {
        let key = rustls::crypto::ring::sign::any_supported_type(&self.key).unwrap();
        Arc::new(CertifiedKey::new(vec![self.certificate.clone()], key).into())
    }

    pub(crate) fn serve(&self, version: &'static rustls::SupportedProtocolVersion) -> Mock {
        let config = ServerConfig::builder_with_provider(Arc::new(towpath_tls_roots::crypto_provider()))
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth();
        let config = config.with_cert_resolver(self.resolver());
        Mock::with_tls(Some(config), |_| reply(200, ""))
    }
}
