//! Decides what each Secret of a release must hold, from what the Secrets hold now. It keeps whatever is still good.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use towpath_server::new_token;
use towpath_transport::{AuthorityError, CertificateRequest, ParsedCertificate, Subject, random_bytes};

use super::access::{AccessFile, BACKUP_USER, SESSION_KEY};
use super::trust::Trust;
use crate::certs::{CA, CRL};

pub(super) const ACCESS_FILE: &str = "access.yaml";
/// The key of the last valid version of the user's part of the access file. No pod mounts it.
const LAST_VALID_ACCESS: &str = "last-valid-access.yaml";
pub(super) const CERTIFICATE: &str = "cert.pem";
pub(super) const TOKEN: &str = "token";

pub(super) const DAY_SECONDS: u64 = 86_400;
pub(super) const LIFETIME_SECONDS: u64 = 365 * DAY_SECONDS;
/// A certificate is renewed when a third of its lifetime is left.
const RENEWAL_SECONDS: u64 = LIFETIME_SECONDS / 3;

pub(super) type SecretData = BTreeMap<String, String>;
/// The Secrets that exist.
pub(super) type Secrets = BTreeMap<Purpose, SecretData>;

/// What a Secret is for. Secrets are written in this order, so that nothing depends on a key or token that is not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    Authority,
    Admin,
    Node,
    Worker,
    Backup,
    /// Only the CA's certificates, for clients that must get no token or key, such as Prometheus.
    Trust,
}

#[derive(Debug)]
pub(super) struct Inputs<'a> {
    pub(super) release: &'a str,
    /// The nodes' host names and addresses.
    pub(super) hosts: &'a [String],
    /// The user's part of the access file. `None` keeps the last valid one.
    pub(super) access: Option<AccessFile>,
    /// Seconds since the Unix epoch.
    pub(super) now: u64,
    /// Whether the Secrets have been unchanged for so long that every pod has their contents.
    pub(super) is_settled: bool,
}

impl Purpose {
    pub(super) const ALL: [Self; 6] = [
        Self::Authority,
        Self::Admin,
        Self::Node,
        Self::Worker,
        Self::Backup,
        Self::Trust,
    ];

    /// The end of the Secret's name in the chart.
    pub(super) fn suffix(self) -> &'static str {
        match self {
            Self::Authority => "ca",
            Self::Admin => "admin",
            Self::Node => "node-tls",
            Self::Worker => "worker-tls",
            Self::Backup => "backup-tls",
            Self::Trust => "trust",
        }
    }
}

pub(super) fn plan(mut secrets: Secrets, inputs: &Inputs<'_>) -> Result<Secrets, AuthorityError> {
    let mut trust = Trust::read(&secrets, inputs.now)?;
    trust.rotate(inputs.now, inputs.is_settled)?;

    let mut token = None;
    for (purpose, data) in &mut secrets {
        let old_authorities = data.insert(CA.to_owned(), trust.certificates_pem());
        match purpose {
            Purpose::Authority => {
                data.insert(CRL.to_owned(), trust.revocations_pem());
                trust.store_keys(data);
            }
            Purpose::Admin => token = Some(keep_or_generate(data, TOKEN, || new_token().0)),
            Purpose::Node => {
                data.insert(CRL.to_owned(), trust.revocations_pem());
                let subject = Subject::Node(inputs.release.to_owned());
                renew(data, &trust, subject, inputs.hosts, inputs.now)?;

                // The CA may have been replaced because this Secret has leaked, and the key can forge any session.
                if old_authorities.as_ref() != data.get(CA) {
                    data.remove(SESSION_KEY);
                }
                keep_or_generate(data, SESSION_KEY, || STANDARD.encode(random_bytes::<32>()));
                if let Some(token) = &token {
                    update_access_file(data, inputs.access.clone(), token);
                }
            }
            Purpose::Worker => {
                data.insert(CRL.to_owned(), trust.revocations_pem());
                // Any ID, so that workers outside the release can mount the same Secret.
                renew(data, &trust, Subject::Worker("*".to_owned()), &[], inputs.now)?;
            }
            Purpose::Backup => renew(
                data,
                &trust,
                Subject::User(BACKUP_USER.to_owned()),
                &[],
                inputs.now,
            )?,
            Purpose::Trust => {}
        }
    }
    Ok(secrets)
}

/// A replaced admin token takes effect even while the user's part is invalid.
fn update_access_file(data: &mut SecretData, access: Option<AccessFile>, token: &str) {
    let last_valid = || AccessFile::parse(data.get(LAST_VALID_ACCESS)?).ok();
    if let Some(access) = access.or_else(last_valid) {
        data.insert(LAST_VALID_ACCESS.to_owned(), access.text.clone());
        data.insert(ACCESS_FILE.to_owned(), access.complete(token));
    }
}

/// Generates the key's value if it is missing or blank. Returns the value without surrounding whitespace.
fn keep_or_generate(data: &mut SecretData, key: &str, generate: impl FnOnce() -> String) -> String {
    let value = data.entry(key.to_owned()).or_default();
    if value.trim().is_empty() {
        *value = generate();
    }
    value.trim().to_owned()
}

/// Issues a certificate, unless the Secret has a good one for this subject and these hosts.
fn renew(
    data: &mut SecretData,
    trust: &Trust,
    subject: Subject,
    hosts: &[String],
    now: u64,
) -> Result<(), AuthorityError> {
    let text = data.get(CERTIFICATE).map_or("", String::as_str);
    let has_key = text.contains("-----END PRIVATE KEY-----");
    let is_good = |old: &ParsedCertificate| {
        old.name == subject.to_string()
            && normalized(&old.hosts) == normalized(hosts)
            && old.expires > now + RENEWAL_SECONDS
            && trust.keeps(old)
    };
    if has_key && ParsedCertificate::all_from_pem(text).first().is_some_and(is_good) {
        return Ok(());
    }

    let request = CertificateRequest {
        subject,
        hosts: normalized(hosts).into_iter().collect(),
        expires: now + LIFETIME_SECONDS,
    };
    data.insert(CERTIFICATE.to_owned(), trust.issue(&request)?);
    Ok(())
}

/// An IPv6 address has many spellings, and a certificate keeps none of them.
fn normalized(hosts: &[String]) -> BTreeSet<String> {
    let normalize = |host: &String| match host.parse::<IpAddr>() {
        Ok(address) => address.to_string(),
        Err(_) => host.clone(),
    };
    hosts.iter().map(normalize).collect()
}
