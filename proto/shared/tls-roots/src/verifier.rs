//! Verifies server certificates with rustls. Like Java, it also accepts two kinds of certificate that private servers
//! often have: one that is itself in the trust store, and one that names its host only in the common name.

use std::borrow::Cow;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::X509Version;

/// How much of a server's certificate is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verification {
    Full,
    /// Everything except the host name is checked, as with an empty `ssl.endpoint.identification.algorithm`.
    WithoutHostName,
    /// Any certificate is accepted.
    Off,
}

/// Decides whether a server's certificate is trusted.
#[derive(Debug)]
pub struct Verifier {
    /// The certificates of the trust store, or the default roots.
    trusted: Cow<'static, [CertificateDer<'static>]>,
    roots: Arc<RootCertStore>,
    has_trust_store: bool,
    verification: Verification,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Creates a verifier. A trust store, if given, replaces the default roots.
    ///
    /// # Errors
    /// If a certificate of the trust store cannot be parsed.
    pub fn new(
        trust_store: Option<Vec<CertificateDer<'static>>>,
        verification: Verification,
    ) -> Result<Self, Error> {
        let has_trust_store = trust_store.is_some();
        let (trusted, roots) = match trust_store {
            None => (Cow::Borrowed(crate::default_roots()), crate::default_root_store()),
            Some(certificates) => {
                let mut roots = RootCertStore::empty();
                for certificate in &certificates {
                    roots.add(certificate.clone())?;
                }
                (Cow::Owned(certificates), Arc::new(roots))
            }
        };
        Ok(Self {
            trusted,
            roots,
            has_trust_store,
            verification,
            algorithms: crate::crypto_provider().signature_verification_algorithms,
        })
    }

    /// Trusts `additional` as well as the default roots.
    ///
    /// # Errors
    /// If one of the certificates cannot be parsed.
    pub fn with_additional_roots(additional: &[CertificateDer<'static>]) -> Result<Self, Error> {
        let trusted = [crate::default_roots(), additional].concat();
        Ok(Self {
            has_trust_store: false,
            ..Self::new(Some(trusted), Verification::Full)?
        })
    }

    /// Starts the configuration of a client that uses this verifier.
    pub fn into_client_builder(self) -> ConfigBuilder<ClientConfig, WantsClientCert> {
        ClientConfig::builder_with_provider(Arc::new(crate::crypto_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self))
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.verification == Verification::Off {
            return Ok(ServerCertVerified::assertion());
        }

        let parsed = ParsedCertificate::try_from(certificate);
        // Skip path validation for a directly trusted certificate, because validation would reject one from `openssl
        // req -x509`, which is marked as a CA.
        let is_trusted_itself = self.trusted.iter().any(|trusted| trusted[..] == certificate[..]);
        if is_trusted_itself {
            check_validity(certificate, now)?;
        } else {
            let parsed = parsed.as_ref().map_err(Error::clone)?;
            verify_server_cert_signed_by_trust_anchor(
                parsed,
                &self.roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
        }

        // Match the host against the common name only if the user chose which certificates to trust, because a CA's
        // name constraints do not apply to the common name.
        let is_named = (is_trusted_itself || self.has_trust_store) && has_common_name(certificate, host);
        if self.verification == Verification::Full && !is_named {
            verify_server_name(&parsed.map_err(|_| CertificateError::NotValidForName)?, host)?;
        }

        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.verification == Verification::Off {
            return Ok(HandshakeSignatureValid::assertion());
        }

        let Some(old) = version_1(certificate) else {
            return crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms);
        };

        // Check the signature against the bare public key here, because rustls can do that only for TLS 1.3.
        let key = &old.public_key().subject_public_key.data;
        let mapping = self.algorithms.mapping.iter();
        let is_valid = mapping
            .filter(|(scheme, _)| *scheme == signed.scheme)
            .flat_map(|(_, algorithms)| algorithms.iter())
            .any(|algorithm| {
                algorithm
                    .verify_signature(key, message, signed.signature())
                    .is_ok()
            });
        is_valid
            .then(HandshakeSignatureValid::assertion)
            .ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.verification == Verification::Off {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let Some(old) = version_1(certificate) else {
            return crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms);
        };
        crypto::verify_tls13_signature_with_raw_key(
            message,
            &old.public_key().raw.into(),
            signed,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.algorithms.supported_schemes();
        if self.verification == Verification::Off {
            // Signatures are not verified in this mode, so also offer the schemes that ring does not implement.
            schemes.extend([
                SignatureScheme::ECDSA_NISTP521_SHA512,
                SignatureScheme::ED448,
                SignatureScheme::RSA_PKCS1_SHA1,
                SignatureScheme::ECDSA_SHA1_Legacy,
            ]);
        }
        schemes
    }
}

fn parse(certificate: &[u8]) -> Option<X509Certificate<'_>> {
    Some(x509_parser::parse_x509_certificate(certificate).ok()?.1)
}

/// Parses an X.509 version 1 certificate, which rustls does not support. Such a certificate must be trusted directly.
fn version_1(certificate: &[u8]) -> Option<X509Certificate<'_>> {
    parse(certificate).filter(|parsed| parsed.version() == X509Version::V1)
}

fn check_validity(certificate: &[u8], now: UnixTime) -> Result<(), CertificateError> {
    let parsed = parse(certificate).ok_or(CertificateError::BadEncoding)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < parsed.validity().not_before.timestamp() {
        Err(CertificateError::NotValidYet)
    } else if now > parsed.validity().not_after.timestamp() {
        Err(CertificateError::Expired)
    } else {
        Ok(())
    }
}

/// Whether the common name matches the host. As in Java and RFC 2818, the common name is ignored if the certificate has
/// a DNS name among its subject alternative names, or if the host is an IP address.
fn has_common_name(certificate: &[u8], host: &ServerName<'_>) -> bool {
    let (Some(parsed), ServerName::DnsName(host)) = (parse(certificate), host) else {
        return false;
    };

    let Ok(extension) = parsed.subject_alternative_name() else {
        return false;
    };
    let mut alternatives = extension
        .iter()
        .flat_map(|extension| &extension.value.general_names);
    if alternatives.any(|name| matches!(name, GeneralName::DNSName(_))) {
        return false;
    }

    let host: &str = host.as_ref();
    let name = parsed
        .subject()
        .iter_common_name()
        .last()
        .and_then(|name| name.as_str().ok());
    name.is_some_and(|name| match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, host_domain))) => domain.eq_ignore_ascii_case(host_domain),
        _ => name.eq_ignore_ascii_case(host),
    })
}
