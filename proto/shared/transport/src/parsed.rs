//! The fields of certificates and revocation lists, for deciding when to replace them. No signature is verified.

use std::net::IpAddr;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::extensions::GeneralName;
use x509_parser::x509::X509Name;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use crate::authority::to_pem;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParsedCertificate {
    /// The subject's common name.
    pub name: String,
    /// The issuer's common name.
    pub issuer: String,
    pub serial: Vec<u8>,
    /// The host names and addresses that the certificate is valid for.
    pub hosts: Vec<String>,
    /// The expiry time, in seconds since the Unix epoch.
    pub expires: u64,
    pub pem: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParsedRevocationList {
    /// The issuer's common name.
    pub issuer: String,
    /// The serial numbers of the revoked certificates.
    pub serials: Vec<Vec<u8>>,
    pub pem: String,
}

impl ParsedCertificate {
    /// Returns the certificates in `text`, skipping any that is damaged.
    pub fn all_from_pem(text: &str) -> Vec<Self> {
        let items = CertificateDer::pem_slice_iter(text.as_bytes()).flatten();
        items.filter_map(|der| Self::from_der(&der)).collect()
    }

    pub(crate) fn from_der(der: &[u8]) -> Option<Self> {
        let (_, parsed) = parse_x509_certificate(der).ok()?;
        let extension = parsed.subject_alternative_name().ok()?;
        let names = extension
            .iter()
            .flat_map(|extension| &extension.value.general_names);

        Some(Self {
            name: first_common_name(parsed.subject()),
            issuer: first_common_name(parsed.issuer()),
            serial: parsed.raw_serial().to_vec(),
            hosts: names.filter_map(host).collect(),
            expires: parsed.validity().not_after.timestamp().try_into().unwrap_or(0),
            pem: to_pem("CERTIFICATE", der),
        })
    }
}

impl ParsedRevocationList {
    /// Returns the revocation lists in `text`, skipping any that is damaged.
    pub fn all_from_pem(text: &str) -> Vec<Self> {
        let items = CertificateRevocationListDer::pem_slice_iter(text.as_bytes()).flatten();
        items.filter_map(|der| Self::from_der(&der)).collect()
    }

    fn from_der(der: &[u8]) -> Option<Self> {
        let (_, parsed) = parse_x509_crl(der).ok()?;
        let revoked = parsed.iter_revoked_certificates();
        Some(Self {
            issuer: first_common_name(parsed.issuer()),
            serials: revoked.map(|entry| entry.raw_serial().to_vec()).collect(),
            pem: to_pem("X509 CRL", der),
        })
    }
}

fn first_common_name(name: &X509Name<'_>) -> String {
    let first = name.iter_common_name().next();
    let text = first.and_then(|first| first.as_str().ok());
    text.unwrap_or_default().to_owned()
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(bytes) => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
        _ => None,
    }
}
