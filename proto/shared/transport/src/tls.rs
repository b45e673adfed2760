//! Builds rustls configurations from certificates, keys and revocation lists.

use std::cmp::Reverse;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};
use tokio_util::sync::CancellationToken;
use towpath_config_files::text;
use towpath_types::SettingError;

use crate::{ParsedCertificate, Reloading, Subject, unix_seconds};

const DAY_SECONDS: u64 = 86_400;
/// The alert `CertificateExpiresSoon` has the same threshold.
const EXPIRY_WARNING_DAYS: u64 = 30;

/// Whether a server asks its clients for a certificate. A certificate that is presented must be valid.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClientAuth {
    #[default]
    None,
    Requested,
    Required,
}

#[derive(Debug, Default)]
pub struct TlsSettings {
    /// The local certificate chain, leaf first, and its private key.
    pub identity: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
    /// The trusted CAs. If empty, the default roots are trusted for servers, and none for clients.
    pub authorities: Vec<CertificateDer<'static>>,
    pub revocations: Vec<CertificateRevocationListDer<'static>>,
    pub client_auth: ClientAuth,
    /// The enabled TLS versions. Empty means TLS 1.2 and 1.3.
    pub versions: Vec<&'static SupportedProtocolVersion>,
    /// The enabled cipher suites. Empty means all that rustls supports.
    pub cipher_suites: Vec<rustls::SupportedCipherSuite>,
}

/// A PEM file, and the setting that names it.
#[derive(Debug, Clone)]
pub struct PemFile {
    setting: String,
    path: PathBuf,
}

#[derive(Debug, Clone, Default)]
pub struct PemFiles {
    pub certificate: Option<PemFile>,
    /// The private key's file. If `None`, the key is read from the certificate file.
    pub key: Option<PemFile>,
    pub authorities: Option<PemFile>,
    pub revocations: Option<PemFile>,
}

/// A process's TLS configuration, as both server and client. It is reloaded when its files change.
#[derive(Debug, Clone)]
pub struct Tls(Arc<Reloading<Configs>>);

pub(crate) struct Configs {
    /// The server-side configuration. `None` without a local certificate.
    pub(crate) server: Option<ServerConfig>,
    pub(crate) client: ClientConfig,
    pub(crate) client_auth: ClientAuth,
    chain: Vec<CertificateDer<'static>>,
    clients: Option<Arc<dyn ClientCertVerifier>>,
    servers: Arc<WebPkiServerVerifier>,
}

impl PemFile {
    pub fn new(setting: impl Into<String>, path: impl Into<PathBuf>) -> Self {
        Self {
            setting: setting.into(),
            path: path.into(),
        }
    }

    /// Reads the revocation lists, newest first, because rustls uses only the first list of each authority.
    pub fn read_revocations(&self) -> Result<Vec<CertificateRevocationListDer<'static>>, SettingError> {
        let mut lists: Vec<CertificateRevocationListDer<'static>> =
            self.read("a certificate revocation list")?;
        lists.sort_by_cached_key(|list| {
            let parsed = x509_parser::parse_x509_crl(list).ok();
            Reverse(
                parsed.map(|(_, parsed)| (parsed.last_update().timestamp(), parsed.crl_number().cloned())),
            )
        });
        Ok(lists)
    }

    /// The host names and addresses that the first certificate is valid for.
    pub fn read_hosts(&self) -> Result<Vec<String>, SettingError> {
        let der: CertificateDer<'_> = self.read("a certificate")?.remove(0);
        let parsed = ParsedCertificate::from_der(&der);
        let parsed = parsed.ok_or_else(|| self.error("holds a certificate that cannot be read"))?;
        Ok(parsed.hosts)
    }

    /// Reads the file's items, and fails if there are none. `what` describes the expected item in errors.
    pub fn read<T: PemObject>(&self, what: &str) -> Result<Vec<T>, SettingError> {
        let text =
            text::read(&self.path).map_err(|error| self.error(&format!("cannot be read as PEM: {error}")))?;
        // Discard the parser's errors: they quote the file, which may contain a key.
        let items: Result<Vec<T>, _> = T::pem_slice_iter(text.as_bytes()).collect();
        let items = items.ok().filter(|items| !items.is_empty());
        items.ok_or_else(|| self.error(&format!("must hold {what} in PEM format")))
    }

    pub(crate) fn error(&self, problem: &str) -> SettingError {
        SettingError::new(
            &self.setting,
            format!("names `{}`, which {problem}", self.path.display()),
        )
    }
}

impl PemFiles {
    pub fn load(self, client_auth: ClientAuth) -> Result<Tls, SettingError> {
        let files = [&self.certificate, &self.key, &self.authorities, &self.revocations];
        let (settings, paths): (Vec<_>, Vec<_>) = files
            .into_iter()
            .flatten()
            .map(|file| (file.setting.clone(), file.path.clone()))
            .unzip();
        Tls::new(settings.join("`, `"), paths, move || self.read(client_auth))
    }

    fn read(&self, client_auth: ClientAuth) -> Result<TlsSettings, SettingError> {
        let mut settings = TlsSettings {
            client_auth,
            ..TlsSettings::default()
        };
        if let Some(file) = &self.certificate {
            let chain = file.read("a certificate")?;
            let mut keys = self
                .key
                .as_ref()
                .unwrap_or(file)
                .read("an unencrypted private key")?;
            settings.identity = Some((chain, keys.remove(0)));
        } else if let Some(key) = &self.key {
            return Err(key.error("cannot be used without its certificate"));
        }

        if let Some(file) = &self.authorities {
            settings.authorities = file.read("a certificate")?;
        }
        if let Some(file) = &self.revocations {
            settings.revocations = file.read_revocations()?;
        }
        Ok(settings)
    }
}

impl Tls {
    /// Calls `read` now and whenever one of the files changes. Errors name `setting` if the files are inconsistent.
    pub fn new(
        setting: String,
        files: Vec<PathBuf>,
        read: impl Fn() -> Result<TlsSettings, SettingError> + Send + Sync + 'static,
    ) -> Result<Self, SettingError> {
        let began_as = OnceLock::new();
        let load = move || {
            let configs = Configs::new(read()?)
                .map_err(|error| SettingError::new(&setting, format!("cannot be used for TLS: {error}")))?;

            // Reject a reload whose files are inconsistent. Otherwise, copying another authority's files to every node
            // and worker would close all their connections.
            let fitting = configs.fitting_member();
            if let Some(member) = *began_as.get_or_init(|| fitting)
                && fitting != Some(member)
            {
                return Err(SettingError::new(
                    &setting,
                    format!(
                        "must hold a {member}'s certificate, its authority and that authority's revocation list"
                    ),
                ));
            }
            Ok(configs)
        };
        Ok(Self(Arc::new(Reloading::new(files, load)?)))
    }

    /// The subject of the local certificate.
    pub fn subject(&self) -> Option<Subject> {
        Subject::from_certificate(self.configs().chain.first()?)
    }

    /// The expiry time of the local certificate, in seconds since the Unix epoch.
    pub fn expires(&self) -> Option<u64> {
        Some(ParsedCertificate::from_der(self.configs().chain.first()?)?.expires)
    }

    /// Logs a warning once a day while the local certificate is about to expire. Runs until `stop` is cancelled.
    pub async fn warn_before_expiry(self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            if let Some(expires) = self.expires() {
                let days_left = expires.saturating_sub(unix_seconds()) / DAY_SECONDS;
                if days_left < EXPIRY_WARNING_DAYS {
                    tracing::warn!(
                        days_left,
                        "this process's TLS certificate is expiring: renew it and replace its file, or the cluster will reject it"
                    );
                }
            }

            let day = tokio::time::sleep(Duration::from_secs(DAY_SECONDS));
            stop.run_until_cancelled(day).await;
        }
    }

    /// Checks that a server with these settings would accept the local certificate from a client.
    pub fn verify_own_certificate(&self) -> Result<(), rustls::Error> {
        let configs = self.configs();
        configs.verify(&configs.chain, None)
    }

    /// Returns a configuration for an HTTP client. It is a snapshot and is not reloaded.
    pub fn client_config(&self) -> ClientConfig {
        self.configs().client.clone()
    }

    pub(crate) fn configs(&self) -> Arc<Configs> {
        self.0.get()
    }
}

impl Configs {
    /// Returns `node` or `worker` if the files hold such a certificate with its authority and revocation list. A
    /// revoked or expired certificate still qualifies, so that new revocation lists keep loading.
    fn fitting_member(&self) -> Option<&'static str> {
        use rustls::CertificateError::{Expired, ExpiredContext, Revoked};
        let member = match Subject::from_certificate(self.chain.first()?)? {
            Subject::Node(_) => "node",
            Subject::Worker(_) => "worker",
            Subject::User(_) => return None,
        };
        let fits = matches!(
            self.verify(&self.chain, None),
            Ok(())
                | Err(rustls::Error::InvalidCertificate(
                    Revoked | Expired | ExpiredContext { .. }
                ))
        );
        fits.then_some(member)
    }

    fn new(settings: TlsSettings) -> Result<Self, Box<dyn std::error::Error>> {
        let mut provider = towpath_tls_roots::crypto_provider();
        if !settings.cipher_suites.is_empty() {
            provider.cipher_suites.clone_from(&settings.cipher_suites);
        }
        let provider = Arc::new(provider);
        let versions = if settings.versions.is_empty() {
            rustls::DEFAULT_VERSIONS
        } else {
            &settings.versions
        };

        let mut roots = RootCertStore::empty();
        for authority in &settings.authorities {
            roots.add(authority.clone())?;
        }
        let clients = client_verifier(&settings, roots.clone(), &provider)?;
        let roots = if roots.is_empty() {
            towpath_tls_roots::default_root_store()
        } else {
            Arc::new(roots)
        };
        let servers = WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&provider))
            .with_crls(settings.revocations)
            .build()?;

        let client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(versions)?
            .with_webpki_verifier(Arc::clone(&servers));
        let (mut client, server, chain) = match settings.identity {
            None => (client.with_no_client_auth(), None, Vec::new()),
            Some((chain, key)) => {
                let mut server = ServerConfig::builder_with_provider(provider)
                    .with_protocol_versions(versions)?
                    .with_client_cert_verifier(
                        clients
                            .clone()
                            .filter(|_| settings.client_auth != ClientAuth::None)
                            .unwrap_or_else(WebPkiClientVerifier::no_client_auth),
                    )
                    .with_single_cert(chain.clone(), key.clone_key())?;
                // Disable TLS session resumption, which would skip the check for expiry and revocation.
                server.session_storage = Arc::new(NoServerSessionStorage {});
                server.send_tls13_tickets = 0;
                (
                    client.with_client_auth_cert(chain.clone(), key)?,
                    Some(server),
                    chain,
                )
            }
        };
        client.resumption = Resumption::disabled();

        Ok(Self {
            server,
            client,
            client_auth: settings.client_auth,
            chain,
            clients,
            servers,
        })
    }

    /// Verifies the certificate chain of the named server, or of a client if `server` is `None`.
    pub(crate) fn verify(
        &self,
        chain: &[CertificateDer<'_>],
        server: Option<&ServerName<'_>>,
    ) -> Result<(), rustls::Error> {
        let (own, others) = chain
            .split_first()
            .ok_or(rustls::Error::NoCertificatesPresented)?;
        let now = UnixTime::now();
        match (server, &self.clients) {
            (Some(name), _) => self
                .servers
                .verify_server_cert(own, others, name, &[], now)
                .map(drop),
            (None, Some(clients)) => clients.verify_client_cert(own, others, now).map(drop),
            (None, None) => Err(rustls::CertificateError::UnknownIssuer.into()),
        }
    }
}

fn client_verifier(
    settings: &TlsSettings,
    roots: RootCertStore,
    provider: &Arc<CryptoProvider>,
) -> Result<Option<Arc<dyn ClientCertVerifier>>, rustls::server::VerifierBuilderError> {
    let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(provider))
        .with_crls(settings.revocations.clone());
    match settings.client_auth {
        ClientAuth::None if settings.authorities.is_empty() => Ok(None),
        ClientAuth::Requested => builder.allow_unauthenticated().build().map(Some),
        // Even without client authentication, this verifier is needed to check the local certificate.
        ClientAuth::None | ClientAuth::Required => builder.build().map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Authority, CertificateRequest};

    #[test]
    fn ca_or_crl_of_another_authority_does_not_match_the_member_certificate() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, text: String| {
            std::fs::write(folder.path().join(name), text).unwrap();
            Some(PemFile::new(name, folder.path().join(name)))
        };

        let [ours, other] = [(); 2].map(|()| Authority::generate().unwrap());
        for (member, client_auth) in [("node", ClientAuth::Required), ("worker", ClientAuth::None)] {
            let request = CertificateRequest {
                subject: Subject::from_name(&format!("{member}:1")),
                hosts: vec!["localhost".to_owned()],
                expires: u32::MAX.into(),
            };
            let fitting = |trusted: &Authority, revoking: &Authority| {
                let files = PemFiles {
                    certificate: file("own", ours.issue(&request).unwrap()),
                    key: None,
                    authorities: file("ca", trusted.certificate_pem()),
                    revocations: file("crl", revoking.empty_revocation_list().unwrap()),
                };
                files.load(client_auth).unwrap().configs().fitting_member()
            };
            assert_eq!(fitting(&ours, &ours), Some(member));
            assert_eq!(fitting(&ours, &other), None);
            assert_eq!(fitting(&other, &other), None);
        }
    }
}
