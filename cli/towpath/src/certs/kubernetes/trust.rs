//! The certificate authorities (CAs) that a release trusts, and the replacement of one that expires or has lost its key.
//!
//! Pods see a changed Secret at different times, so a rotation has three steps, and each waits until every pod has the
//! previous one: trust the next CA too, issue from it, and stop trusting the old one.

use towpath_transport::{
    Authority, AuthorityError, CertificateRequest, ParsedCertificate, ParsedRevocationList,
};

use super::plan::{DAY_SECONDS, LIFETIME_SECONDS, Purpose, SecretData, Secrets};
use crate::certs::{CA, CA_KEY, CRL};

const NEXT_KEY: &str = "next.key";

const CA_LIFETIME_SECONDS: u64 = 3_650 * DAY_SECONDS;
/// A CA stops issuing this long before it expires, so that no certificate outlives it.
const RETIREMENT_SECONDS: u64 = LIFETIME_SECONDS;
/// The next CA is trusted a year before that, because clients outside the cluster have their own copies of `ca.pem`.
const ANNOUNCEMENT_SECONDS: u64 = RETIREMENT_SECONDS + 365 * DAY_SECONDS;

/// After [`Self::rotate`], there is a current CA, a next one, or both.
#[derive(Debug)]
pub(super) struct Trust {
    trusted: Vec<Trusted>,
    /// The CA that issues certificates.
    current: Option<Issuer>,
    next: Option<Issuer>,
}

#[derive(Debug)]
struct Trusted {
    certificate: ParsedCertificate,
    revocations: ParsedRevocationList,
}

/// A CA whose key is known.
#[derive(Debug)]
struct Issuer {
    authority: Authority,
    certificate: ParsedCertificate,
}

impl Trust {
    /// Takes certificates and revocation lists from the CA's Secret, or else from their copies in the other Secrets.
    pub(super) fn read(secrets: &Secrets, now: u64) -> Result<Self, AuthorityError> {
        let copies = |key: &'static str| secrets.values().filter_map(move |data| data.get(key));
        let mut certificates = copies(CA)
            .map(|text| ParsedCertificate::all_from_pem(text))
            .find(|certificates| !certificates.is_empty())
            .unwrap_or_default();
        certificates.retain(|certificate| certificate.expires > now);
        let lists: Vec<_> = copies(CRL)
            .flat_map(|text| ParsedRevocationList::all_from_pem(text))
            .collect();

        let open = |key: &str| Issuer::open(&certificates, secrets.get(&Purpose::Authority)?.get(key)?);
        let current = open(CA_KEY);
        let next = open(NEXT_KEY);

        let mut trusted = Vec::new();
        for certificate in certificates {
            let list = lists.iter().find(|list| list.issuer == certificate.name);
            let mut issuers = current.iter().chain(&next);
            let issuer = issuers.find(|issuer| issuer.certificate == certificate);
            match (list, issuer) {
                (Some(list), _) => trusted.push(Trusted {
                    certificate,
                    revocations: list.clone(),
                }),
                (None, Some(issuer)) => trusted.push(issuer.without_revocations()?),
                // Nodes reject every certificate of a CA that has no revocation list.
                (None, None) => {}
            }
        }

        Ok(Self {
            trusted,
            current,
            next,
        })
    }

    /// Takes the next step of a rotation, if one is due.
    pub(super) fn rotate(&mut self, now: u64, is_settled: bool) -> Result<(), AuthorityError> {
        let expires = self.current.as_ref().map_or(0, |ca| ca.certificate.expires);
        let remaining_seconds = expires.saturating_sub(now);

        if self.next.is_some() {
            if is_settled && remaining_seconds < RETIREMENT_SECONDS {
                self.current = self.next.take();
            }
        } else if remaining_seconds < ANNOUNCEMENT_SECONDS {
            let next = Issuer::generate(now)?;
            self.trusted.push(next.without_revocations()?);
            self.next = Some(next);
        } else if is_settled && let Some(current) = &self.current {
            self.trusted.retain(|ca| ca.certificate == current.certificate);
        }

        // Without an older CA, no pod has a working certificate, so there is nothing to wait for.
        if self.current.is_none() && self.trusted.len() == 1 {
            self.current = self.next.take();
        }
        Ok(())
    }

    /// Whether the certificate may stay: it is not revoked, and is from the current CA, or from any trusted one while
    /// there is no current CA.
    pub(super) fn keeps(&self, certificate: &ParsedCertificate) -> bool {
        let is_issuer = |ca: &ParsedCertificate| ca.name == certificate.issuer;
        let is_valid = self
            .trusted
            .iter()
            .any(|ca| is_issuer(&ca.certificate) && !ca.revocations.serials.contains(&certificate.serial));
        is_valid && self.current.as_ref().is_none_or(|ca| is_issuer(&ca.certificate))
    }

    pub(super) fn issue(&self, request: &CertificateRequest) -> Result<String, AuthorityError> {
        let issuer = self.current.as_ref().or(self.next.as_ref());
        let issuer = issuer.expect("`rotate` generates a CA if there is none");
        issuer.authority.issue(request)
    }

    pub(super) fn certificates_pem(&self) -> String {
        let parts = self.trusted.iter().map(|ca| ca.certificate.pem.as_str());
        parts.collect()
    }

    pub(super) fn revocations_pem(&self) -> String {
        let parts = self.trusted.iter().map(|ca| ca.revocations.pem.as_str());
        parts.collect()
    }

    pub(super) fn store_keys(&self, data: &mut SecretData) {
        for (key, issuer) in [(CA_KEY, &self.current), (NEXT_KEY, &self.next)] {
            match issuer {
                Some(issuer) => data.insert(key.to_owned(), issuer.authority.key_pem()),
                None => data.remove(key),
            };
        }
    }
}

impl Issuer {
    fn generate(now: u64) -> Result<Self, AuthorityError> {
        let authority = Authority::expiring_at(now + CA_LIFETIME_SECONDS)?;
        let certificate = ParsedCertificate::all_from_pem(&authority.certificate_pem()).pop();
        Ok(Self {
            authority,
            certificate: certificate.expect("a new CA's certificate can be parsed"),
        })
    }

    /// Finds the CA that has this key.
    fn open(certificates: &[ParsedCertificate], key: &str) -> Option<Self> {
        certificates.iter().find_map(|certificate| {
            Some(Self {
                authority: Authority::from_pem(&certificate.pem, key)?,
                certificate: certificate.clone(),
            })
        })
    }

    fn without_revocations(&self) -> Result<Trusted, AuthorityError> {
        let list = ParsedRevocationList::all_from_pem(&self.authority.empty_revocation_list()?).pop();
        Ok(Trusted {
            certificate: self.certificate.clone(),
            revocations: list.expect("a new revocation list can be parsed"),
        })
    }
}
