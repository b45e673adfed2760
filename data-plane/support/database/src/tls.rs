//! TLS for database connections: translates driver properties to OpenSSL settings. OpenSSL is used, as in the
//! databases' own clients, because it accepts certificates that are common in practice: version 1, self-signed, or
//! without a subject alternative name. The default root certificates are trusted unless a CA is configured.

use std::path::Path;
use std::sync::OnceLock;

use openssl::error::ErrorStack;
use openssl::pkcs12::Pkcs12;
use openssl::pkey::{PKey, Private};
use openssl::ssl::{SslConnector, SslMethod, SslVerifyMode};
use openssl::stack::Stack;
use openssl::x509::X509;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::X509VerifyFlags;
use towpath_key_stores::{KeyStoreError, Passwords};

use crate::properties::{Properties, PropertyError};

/// Whether TLS is used, and how strictly the server's certificate is verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsMode {
    Off,
    /// Use TLS if the server supports it, without verifying the certificate.
    Prefer,
    /// Require TLS, without verifying the certificate.
    Require,
    /// The certificate must be signed by a known authority.
    VerifyAuthority,
    /// The certificate must also match the host name.
    VerifyHost,
}

impl TlsMode {
    pub fn verifies(self) -> bool {
        matches!(self, Self::VerifyAuthority | Self::VerifyHost)
    }
}

/// A PEM, DER, PKCS#12 or JKS file with certificates or a key. `Debug` omits the password.
#[derive(Clone, PartialEq, Eq)]
pub struct Store {
    /// The driver property that configures this store.
    property: &'static str,
    /// A path, or PEM text.
    place: String,
    password: Option<String>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.property)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    pub mode: TlsMode,
    /// The trusted CA certificates.
    pub authority: Option<Store>,
    /// The client certificate. If it is `None`, the store in `key` holds both the key and the certificate.
    pub certificate: Option<Store>,
    pub key: Option<Store>,
}

/// The names of a store's location property and password property.
type StoreNames = (&'static str, &'static str);

/// The first of these stores that is set.
pub fn store(properties: &Properties, names: &[StoreNames]) -> Option<Store> {
    let text = |name| properties.get(name).filter(|value| !value.is_empty());
    names.iter().find_map(|(property, password)| {
        let place = text(property)?;
        // Connector/J expects `file:` URLs.
        let place = place
            .strip_prefix("file:")
            .map_or(place, |path| match path.strip_prefix("//") {
                Some(path) => path,
                None => path,
            });
        Some(Store {
            property,
            place: place.to_owned(),
            password: text(password).map(str::to_owned),
        })
    })
}

impl Store {
    /// Returns the file's contents, or the value itself if it is inline PEM.
    async fn bytes(&self) -> Result<Vec<u8>, PropertyError> {
        if self.place.contains("-----BEGIN") {
            return Ok(self.place.as_bytes().to_vec());
        }
        let read = tokio::fs::read(Path::new(&self.place)).await;
        read.map_err(|error| {
            let Self { property, place, .. } = self;
            PropertyError {
                property: Some(self.property),
                message: format!(
                    "could not read the file `{place}` of the connection property `{property}`: {error}"
                ),
            }
        })
    }

    fn refused(&self, error: &KeyStoreError) -> PropertyError {
        PropertyError::new(self.property, format_args!("names a file that {error}"))
    }

    fn passwords(&self) -> Passwords<'_> {
        Passwords {
            store: self.password.as_deref(),
            key: None,
        }
    }

    /// Whether the file extension indicates a store with both a key and certificates. The content is not used, because
    /// a bare PKCS#8 key looks much like a PKCS#12 store.
    fn is_key_store(&self) -> bool {
        let end = Path::new(&self.place).extension().unwrap_or_default();
        ["p12", "pfx", "jks"]
            .iter()
            .any(|known| end.eq_ignore_ascii_case(known))
    }
}

/// Certificates and a key, ready for OpenSSL.
#[derive(Debug)]
pub struct Material {
    pub roots: Vec<X509>,
    identity: Option<Identity>,
}

#[derive(Debug)]
struct Identity {
    key: PKey<Private>,
    certificate: X509,
    chain: Vec<X509>,
}

pub fn unusable(what: &'static str) -> impl Fn(ErrorStack) -> PropertyError {
    move |error| PropertyError {
        property: None,
        message: format!("could not use {what} for TLS: {error}"),
    }
}

/// Reads the files that the settings name.
pub async fn material(settings: &TlsSettings) -> Result<Material, PropertyError> {
    let roots = match &settings.authority {
        _ if !settings.mode.verifies() => Vec::new(),
        Some(store) => {
            let found = towpath_key_stores::trusted(&store.bytes().await?, store.password.as_deref());
            found.map_err(|error| store.refused(&error))?
        }
        None => towpath_key_stores::default_roots().to_vec(),
    };
    Ok(Material {
        roots: parsed(&roots).map_err(unusable("the certificate authority"))?,
        identity: identity(settings).await?,
    })
}

fn parsed(certificates: &[impl AsRef<[u8]>]) -> Result<Vec<X509>, ErrorStack> {
    certificates
        .iter()
        .map(|der| X509::from_der(der.as_ref()))
        .collect()
}

async fn identity(settings: &TlsSettings) -> Result<Option<Identity>, PropertyError> {
    let Some(key_store) = &settings.key else {
        if let Some(store) = &settings.certificate {
            let property = store.property;
            tracing::warn!(
                property,
                "the client certificate is not used because no key is configured"
            );
        }
        return Ok(None);
    };

    let bytes = key_store.bytes().await?;
    let refused = |error| key_store.refused(&error);
    let (key, chain) = match &settings.certificate {
        Some(store) if !key_store.is_key_store() => {
            let chain = towpath_key_stores::trusted(&store.bytes().await?, store.password.as_deref());
            let key = towpath_key_stores::private_key(&bytes, key_store.password.as_deref());
            (
                key.map_err(refused)?,
                chain.map_err(|error| store.refused(&error))?,
            )
        }
        _ => {
            let found = towpath_key_stores::identity(&bytes, key_store.passwords()).map_err(refused)?;
            (found.key, found.chain)
        }
    };

    let key = PKey::private_key_from_der(key.secret_der()).map_err(unusable("the client's key"))?;
    let mut chain = parsed(&chain).map_err(unusable("the client's certificate"))?;
    if chain.is_empty() {
        return Ok(None);
    }
    let certificate = chain.remove(0);
    Ok(Some(Identity {
        key,
        certificate,
        chain,
    }))
}

impl Material {
    /// Packs the key and certificates into a PKCS#12 store without a password. It never leaves this process.
    pub fn identity_store(&self) -> Result<Option<Vec<u8>>, PropertyError> {
        let Some(identity) = &self.identity else {
            return Ok(None);
        };
        let store = || {
            let mut authorities = Stack::new()?;
            for certificate in &identity.chain {
                authorities.push(certificate.clone())?;
            }
            let mut builder = Pkcs12::builder();
            builder
                .pkey(&identity.key)
                .cert(&identity.certificate)
                .ca(authorities);
            builder.build2("")?.to_der()
        };
        store()
            .map(Some)
            .map_err(unusable("the client's certificate or its key"))
    }
}

/// Reads the files that the settings name and builds a client. The caller turns host name verification on or off for
/// each connection.
pub async fn connector(settings: &TlsSettings) -> Result<SslConnector, PropertyError> {
    // Reuse one connector for all clients without certificates or verification. Building a connector costs far more
    // than a login, because it parses the system's CA bundle even though the bundle is then replaced.
    static ANONYMOUS: OnceLock<SslConnector> = OnceLock::new();
    let material = material(settings).await?;
    let is_anonymous = !settings.mode.verifies() && material.roots.is_empty() && material.identity.is_none();
    if is_anonymous && let Some(shared) = ANONYMOUS.get() {
        return Ok(shared.clone());
    }
    let built = ssl_connector(settings.mode, material).map_err(unusable("the certificates or the key"))?;
    Ok(if is_anonymous {
        ANONYMOUS.get_or_init(|| built).clone()
    } else {
        built
    })
}

fn ssl_connector(mode: TlsMode, material: Material) -> Result<SslConnector, ErrorStack> {
    let mut builder = SslConnector::builder(SslMethod::tls_client())?;
    builder.set_verify(if mode.verifies() {
        SslVerifyMode::PEER
    } else {
        SslVerifyMode::NONE
    });
    let mut roots = X509StoreBuilder::new()?;
    for root in material.roots {
        roots.add_cert(root)?;
    }
    // As in Java, a directly trusted certificate does not need a chain to a root.
    roots.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    builder.set_cert_store(roots.build());
    if let Some(identity) = &material.identity {
        builder.set_certificate(&identity.certificate)?;
        builder.set_private_key(&identity.key)?;
        for certificate in &identity.chain {
            builder.add_extra_chain_cert(certificate.clone())?;
        }
    }
    Ok(builder.build())
}

/// Whether a connection failed certificate verification, which retrying cannot fix.
pub fn is_certificate_error(error: &(dyn std::error::Error + 'static)) -> bool {
    let stack = openssl_error(error);
    stack.is_some_and(|stack| {
        let mut reasons = stack.errors().iter().filter_map(openssl::error::Error::reason);
        reasons.any(|reason| reason.contains("certificate verify failed"))
    })
}

/// The reason, if a read or write failed because the server rejected the client certificate.
pub fn certificate_rejection(error: &std::io::Error) -> Option<String> {
    openssl_error(error)?.errors().iter().find_map(|error| {
        let reason = error.reason()?;
        let is_about_certificate = ["certificate", "unknown ca"]
            .iter()
            .any(|word| reason.contains(word));
        (reason.contains("alert") && is_about_certificate).then(|| reason.to_owned())
    })
}

/// Returns the OpenSSL error in the source chain, if any.
pub fn openssl_error<'e>(error: &'e (dyn std::error::Error + 'static)) -> Option<&'e ErrorStack> {
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    causes.find_map(|error| error.downcast_ref())
}
