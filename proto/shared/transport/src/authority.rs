//! A small certificate authority, for `towpath certs` and for join tokens. Its keys are ECDSA P-256.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, PublicKeyData,
    RevokedCertParams, SerialNumber, SignatureAlgorithm,
};
use ring::{hkdf, hmac};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use towpath_types::SettingError;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use crate::subject::common_name;
use crate::{ClientAuth, PemFile, Subject, Tls, TlsSettings, random_bytes, unix_seconds};

const NAME_PREFIX: &str = "Towpath CA ";
/// The validity period of the authority's certificate and of in-process certificates: ten years.
const LIFETIME_SECONDS: u64 = 3_650 * 86_400;
/// How far certificates are backdated, to tolerate clock skew.
const BACKDATED_SECONDS: u64 = 3_600;

#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error("the certificate cannot be made")]
    Signing(#[from] rcgen::Error),
    #[error("the public key must be an uncompressed P-256 point")]
    PublicKey,
    #[error(transparent)]
    File(#[from] SettingError),
}

#[derive(Debug, Clone)]
pub struct CertificateRequest {
    pub subject: Subject,
    /// The host names and addresses for which the certificate is valid. Ignored for users, who run no server.
    pub hosts: Vec<String>,
    /// The expiry time, in seconds since the Unix epoch.
    pub expires: u64,
}

/// A private key. `Debug` omits the secret part.
#[derive(Debug)]
pub struct PrivateKey(KeyPair);

#[derive(Debug)]
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
}

struct PublicKey<'a>(&'a [u8]);

impl PublicKeyData for PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

impl PrivateKey {
    pub fn generate() -> Result<Self, AuthorityError> {
        Ok(Self(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?))
    }

    pub fn public_key(&self) -> &[u8] {
        self.0.public_key_raw()
    }

    pub fn to_pem(&self) -> String {
        to_pem("PRIVATE KEY", self.0.serialized_der())
    }
}

impl Authority {
    pub fn generate() -> Result<Self, AuthorityError> {
        Self::expiring_at(unix_seconds() + LIFETIME_SECONDS)
    }

    /// Generates an authority that expires at this time, in seconds since the Unix epoch.
    pub fn expiring_at(expires: u64) -> Result<Self, AuthorityError> {
        // Use a unique name, so that both authorities can be trusted during a CA rotation.
        let name = format!("{NAME_PREFIX}{:08x}", u32::from_be_bytes(random_bytes()));
        let params = authority_params(&name, expires);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.self_signed(&key)?.der().clone();
        Ok(Self {
            issuer: Issuer::new(params, key),
            certificate,
        })
    }

    /// Opens an authority created by [`Self::generate`]. `certificates` may also contain other authorities.
    pub fn open(certificates: &PemFile, key_file: &PemFile) -> Result<Self, SettingError> {
        let key: PrivateKeyDer<'_> = key_file.read("an unencrypted private key")?.remove(0);
        Self::find(certificates.read("a certificate")?, &key)
            .ok_or_else(|| key_file.error("is not the key of a trusted authority made by `towpath certs`"))
    }

    /// As [`Self::open`], from the files' contents. Returns `None` if the key belongs to no such authority.
    pub fn from_pem(certificates: &str, key: &str) -> Option<Self> {
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).ok()?;
        let certificates = CertificateDer::pem_slice_iter(certificates.as_bytes());
        Self::find(certificates.flatten().collect(), &key)
    }

    fn find(certificates: Vec<CertificateDer<'static>>, key: &PrivateKeyDer<'_>) -> Option<Self> {
        let key = KeyPair::try_from(key).ok()?;
        let has_key = |certificate: &CertificateDer<'_>| {
            parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| {
                *parsed.public_key().subject_public_key.data == *key.public_key_raw()
            })
        };

        let certificate = certificates.into_iter().find(has_key)?;
        let name = common_name(&certificate).filter(|name| name.starts_with(NAME_PREFIX))?;
        Some(Self {
            issuer: Issuer::new(own_params(&name), key),
            certificate,
        })
    }

    pub fn certificate_pem(&self) -> String {
        to_pem("CERTIFICATE", &self.certificate)
    }

    pub fn key_pem(&self) -> String {
        to_pem("PRIVATE KEY", self.issuer.key().serialized_der())
    }

    /// Generates a key and issues a certificate for it. Returns both in PEM format.
    pub fn issue(&self, request: &CertificateRequest) -> Result<String, AuthorityError> {
        let key = PrivateKey::generate()?;
        Ok(self.certify(request, key.public_key())? + &key.to_pem())
    }

    /// Issues a PEM certificate for a public key. The private key stays with its holder.
    pub fn certify(&self, request: &CertificateRequest, public_key: &[u8]) -> Result<String, AuthorityError> {
        Ok(to_pem("CERTIFICATE", &self.sign(request, public_key)?))
    }

    /// Sets up mutual TLS over loopback between the parts of one process. The key exists only in memory.
    pub fn in_process_tls(&self, subject: Subject) -> Result<Tls, AuthorityError> {
        let request = CertificateRequest {
            subject,
            hosts: vec!["127.0.0.1".to_owned()],
            expires: unix_seconds() + LIFETIME_SECONDS,
        };

        let key = PrivateKey::generate()?;
        let own = self.sign(&request, key.public_key())?;
        let authority = self.certificate.clone();
        let key = PrivatePkcs8KeyDer::from(key.0.serialize_der());

        let settings = move || {
            Ok(TlsSettings {
                identity: Some((vec![own.clone()], key.clone_key().into())),
                authorities: vec![authority.clone()],
                client_auth: ClientAuth::Required,
                ..TlsSettings::default()
            })
        };
        Ok(Tls::new(request.subject.to_string(), Vec::new(), settings)?)
    }

    /// Returns an empty certificate revocation list (CRL) in PEM format.
    pub fn empty_revocation_list(&self) -> Result<String, AuthorityError> {
        self.revocation_list(Vec::new())
    }

    /// Returns `list` with `certificate` added, in PEM format.
    pub fn revoke(&self, list: &PemFile, certificate: &PemFile) -> Result<String, AuthorityError> {
        let (_, own) = parse_x509_certificate(&self.certificate).expect("it was made or parsed here");
        let der: CertificateDer<'_> = certificate.read("a certificate")?.remove(0);
        let parsed = parse_x509_certificate(&der)
            .ok()
            .filter(|(_, parsed)| parsed.issuer() == own.subject() && !parsed.is_ca());
        let (_, revoked) = parsed.ok_or_else(|| certificate.error("was not issued by this authority"))?;

        let lists: Vec<CertificateRevocationListDer<'_>> = list.read("a certificate revocation list")?;
        let parsed = parse_x509_crl(&lists[0])
            .ok()
            .filter(|(_, parsed)| lists.len() == 1 && parsed.issuer() == own.subject());
        let (_, before) = parsed.ok_or_else(|| list.error("must hold this authority's list and no other"))?;

        let entry = |serial, revocation_time| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial),
            revocation_time,
            reason_code: None,
            invalidity_date: None,
        };
        let others = before
            .iter_revoked_certificates()
            .filter(|other| other.raw_serial() != revoked.raw_serial());
        let mut entries: Vec<_> = others
            .map(|other| entry(other.raw_serial(), other.revocation_date.to_datetime()))
            .collect();
        entries.push(entry(
            revoked.raw_serial(),
            x509_parser::time::ASN1Time::now().to_datetime(),
        ));
        self.revocation_list(entries)
    }

    /// The key that signs join tokens. It is derived from the CA's private key, so only a holder of that key can create
    /// tokens.
    pub(crate) fn token_key(&self) -> hmac::Key {
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, &[]).extract(self.issuer.key().serialized_der());
        secret
            .expand(&[b"towpath join token"], hmac::HMAC_SHA256)
            .expect("HKDF can give one block")
            .into()
    }

    fn revocation_list(&self, revoked_certs: Vec<RevokedCertParams>) -> Result<String, AuthorityError> {
        let period = own_params(NAME_PREFIX);
        let params = CertificateRevocationListParams {
            this_update: period.not_before,
            next_update: period.not_after,
            crl_number: (revoked_certs.len() as u64 + 1).into(),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        Ok(to_pem("X509 CRL", params.signed_by(&self.issuer)?.der()))
    }

    fn sign(
        &self,
        request: &CertificateRequest,
        public_key: &[u8],
    ) -> Result<CertificateDer<'static>, AuthorityError> {
        if !matches!(public_key, [4, coordinates @ ..] if coordinates.len() == 64) {
            return Err(AuthorityError::PublicKey);
        }

        let mut params = params(&request.subject.to_string(), request.expires);
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !matches!(request.subject, Subject::User(_)) {
            params.subject_alt_names = CertificateParams::new(request.hosts.clone())?.subject_alt_names;
            params
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ServerAuth);
        }

        Ok(params
            .signed_by(&PublicKey(public_key), &self.issuer)?
            .der()
            .clone())
    }
}

fn own_params(name: &str) -> CertificateParams {
    authority_params(name, unix_seconds() + LIFETIME_SECONDS)
}

fn authority_params(name: &str, expires: u64) -> CertificateParams {
    let mut params = params(name, expires);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn params(name: &str, expires: u64) -> CertificateParams {
    let time = |seconds| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(SerialNumber::from_slice(&random_bytes::<16>()));
    params.not_before = time(unix_seconds().saturating_sub(BACKDATED_SECONDS));
    params.not_after = time(expires);
    params
}

pub(crate) fn to_pem(label: &str, der: &[u8]) -> String {
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    pem::encode_config(&pem::Pem::new(label, der), config)
}

#[cfg(test)]
mod tests {
    use rustls::CertificateError::Revoked;

    use super::*;
    use crate::PemFiles;

    #[test]
    fn revocation_applies_regardless_of_crl_order_in_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, text: String| {
            std::fs::write(folder.path().join(name), text).unwrap();
            PemFile::new(name, folder.path().join(name))
        };

        let authority = Authority::generate().unwrap();
        let request = CertificateRequest {
            subject: Subject::User("ann".to_owned()),
            hosts: Vec::new(),
            expires: u32::MAX.into(),
        };
        let ann = file("ann", authority.issue(&request).unwrap());
        let old = authority.empty_revocation_list().unwrap();
        let new = authority.revoke(&file("old", old.clone()), &ann).unwrap();

        for lists in [format!("{old}{new}"), format!("{new}{old}")] {
            let files = PemFiles {
                certificate: Some(ann.clone()),
                key: None,
                authorities: Some(file("ca", authority.certificate_pem())),
                revocations: Some(file("crl", lists)),
            };
            let verified = files.load(ClientAuth::Required).unwrap().verify_own_certificate();
            assert_eq!(verified, Err(rustls::Error::InvalidCertificate(Revoked)));
        }
    }
}
