//! A node's security settings, and the resulting protection of its ports. `guard` enforces them on requests.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::Arc;

use towpath_transport::{Authority, ClientAuth, Dialer, PemFile, PemFiles, Protection, Subject, Tls};
use towpath_types::SettingError;

/// Security settings. The default has no TLS and no authentication.
#[derive(Debug, Clone, Default)]
pub struct Security {
    /// TLS for all ports, and for connections to other nodes.
    pub tls: Option<Tls>,
    /// Also accepts plain text, while a cluster migrates to TLS.
    pub allows_plain_text: bool,
    /// The file of users and their roles. Without it, any client may do anything.
    pub access_file: Option<PathBuf>,
    /// Replaces the access file in `towpath replicate`.
    pub owner_token: Option<OwnerToken>,
    pub audit_log: Option<PathBuf>,
    /// Issues certificates for join tokens.
    pub authority: Option<Arc<Authority>>,
    /// The rate limit per user, or per address for anonymous clients.
    pub max_requests_per_second: Option<NonZeroU32>,
    pub max_concurrent_requests: Option<NonZeroU32>,
}

/// The login of an API with one user, who may use plain text and is never shown a password. Anyone may read the status.
/// Only the process itself has certificates, so no other can act as a worker or a node.
#[derive(Debug, Clone)]
pub struct OwnerToken {
    pub file: PathBuf,
}

/// The TLS flags and files.
#[derive(Debug)]
pub(crate) struct TlsFlags {
    pub(crate) certificate: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    pub(crate) ca: Option<PathBuf>,
    pub(crate) crl: Option<PathBuf>,
    pub(crate) ca_key: Option<PathBuf>,
    pub(crate) requires_tls: bool,
    pub(crate) requires_client_certificate: bool,
    pub(crate) allows_plain_text: bool,
}

const NEEDS_TLS: &str =
    "needs TLS: set `--tls-cert` and `--tls-ca` (`towpath certs` makes certificates to start with)";
const NOT_WITH_PLAIN_TEXT: &str = "cannot be combined with `--allow-plain-text`, which lets anyone act as a node: finish the move to TLS first";

impl TlsFlags {
    pub(crate) fn load(self) -> Result<Security, SettingError> {
        let strict = [
            ("--require-tls", self.requires_tls),
            ("--require-client-cert", self.requires_client_certificate),
            ("--tls-ca-key", self.ca_key.is_some()),
        ];
        let (Some(certificate), Some(ca)) = (&self.certificate, &self.ca) else {
            let others = [
                ("--tls-key", self.key.is_some()),
                ("--tls-crl", self.crl.is_some()),
                ("--allow-plain-text", self.allows_plain_text),
            ];
            refuse(
                &[("--tls-cert", self.certificate.is_some())],
                "needs `--tls-ca`, the authority that issues the cluster's certificates",
            )?;
            refuse(
                &[("--tls-ca", self.ca.is_some())],
                "needs `--tls-cert`, this node's certificate",
            )?;
            refuse(&[strict, others].concat(), NEEDS_TLS)?;
            return Ok(Security::default());
        };

        if self.allows_plain_text {
            refuse(&strict, NOT_WITH_PLAIN_TEXT)?;
        }

        let ca = PemFile::new("--tls-ca", ca);
        let files = PemFiles {
            certificate: Some(PemFile::new("--tls-cert", certificate)),
            key: self.key.map(|key| PemFile::new("--tls-key", key)),
            authorities: Some(ca.clone()),
            revocations: self.crl.map(|crl| PemFile::new("--tls-crl", crl)),
        };
        let tls = files.load(if self.requires_client_certificate {
            ClientAuth::Required
        } else {
            ClientAuth::Requested
        })?;
        let authority = self
            .ca_key
            .map(|key| Authority::open(&ca, &PemFile::new("--tls-ca-key", key)));

        Ok(Security {
            tls: Some(tls),
            allows_plain_text: self.allows_plain_text,
            authority: authority.transpose()?.map(Arc::new),
            ..Security::default()
        })
    }
}

/// Fails for the first of these flags that is set.
fn refuse(flags: &[(&str, bool)], problem: &str) -> Result<(), SettingError> {
    let set = flags.iter().find(|(_, is_set)| *is_set);
    set.map_or(Ok(()), |(flag, _)| Err(SettingError::new(flag, problem)))
}

impl Security {
    /// Validates the settings. Authentication requires TLS, because without it anyone can register as a worker or send
    /// Raft messages.
    pub(crate) fn check(&self) -> Result<(), SettingError> {
        let logins = [("--access-file", self.access_file.is_some())];
        let Some(tls) = &self.tls else {
            return refuse(&logins, NEEDS_TLS);
        };
        if self.allows_plain_text {
            refuse(&logins, NOT_WITH_PLAIN_TEXT)?;
        }
        if !tls.subject().as_ref().is_some_and(Subject::is_node) {
            return Err(SettingError::new(
                "--tls-cert",
                "is not a node's certificate: its common name must start with `node:`, as in `node:1`",
            ));
        }
        tls.verify_own_certificate().map_err(|error| {
            SettingError::new("--tls-cert", format!(
                "would be refused by the other nodes ({error}): it must come from an authority in `--tls-ca` and allow client \
                 authentication, and `--tls-crl`, if set, needs a list from each authority"
            ))
        })
    }

    pub(crate) fn protection(&self) -> Protection {
        Protection {
            tls: self.tls.clone(),
            allows_plain_text: self.allows_plain_text || self.owner_token.is_some(),
            passwords: None,
            cors: None,
        }
    }

    pub(crate) fn dialer(&self) -> Dialer {
        match self.tls.clone() {
            None => Dialer::default(),
            Some(tls) if self.allows_plain_text => Dialer::to_node_or_plain_text(tls),
            Some(tls) => Dialer::to_node(tls),
        }
    }
}
