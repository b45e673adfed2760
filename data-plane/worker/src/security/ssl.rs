//! Builds TLS settings for the listeners or the control plane connection from Kafka's `ssl.*` keys under a prefix.

use std::path::PathBuf;

use rustls::crypto::ring::ALL_CIPHER_SUITES;
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};
use towpath_connect::ConfigMap;
use towpath_key_stores::{Passwords, client_identity, identity, trusted_authorities};
use towpath_transport::{ClientAuth, PemFile, Tls, TlsSettings};
use towpath_types::SettingError;

const LISTENERS: &str = "listeners.https.";
const CONTROL_PLANE: &str = "control.plane.";
const KEYSTORE: &str = "ssl.keystore.location";
const TRUSTSTORE: &str = "ssl.truststore.location";
const CRL: &str = "ssl.crl.location";
const CLIENT_AUTH: &str = "ssl.client.auth";
const PROTOCOLS: &str = "ssl.enabled.protocols";
const CIPHER_SUITES: &str = "ssl.cipher.suites";

struct SslKeys {
    prefix: &'static str,
    /// The settings, with the prefix removed.
    keys: ConfigMap,
}

/// Builds the listeners' TLS settings. As in Kafka Connect, `ssl.*` applies only if no `listeners.https.*` key is set.
pub(super) fn for_listeners(file: &ConfigMap) -> Result<Tls, SettingError> {
    let plain = SslKeys::under("", file);
    let prefixed = SslKeys::under(LISTENERS, file);
    if prefixed.keys.is_empty() && !plain.keys.is_empty() {
        return plain.load();
    }
    if plain.client_auth()? != ClientAuth::None && prefixed.get(CLIENT_AUTH).is_none() {
        return Err(plain.error(
            CLIENT_AUTH,
            "has no effect when `listeners.https.*` keys are set: set `listeners.https.ssl.client.auth`",
        ));
    }
    prefixed.load()
}

pub(super) fn for_control_plane(file: &ConfigMap) -> Result<Option<Tls>, SettingError> {
    let keys = SslKeys::under(CONTROL_PLANE, file);
    (!keys.keys.is_empty()).then(|| keys.load()).transpose()
}

impl SslKeys {
    fn under(prefix: &'static str, file: &ConfigMap) -> Self {
        let all = file.with_prefix(prefix);
        // With a prefix, take every key rather than only `ssl.*`, so that a misspelled one is rejected.
        let is_taken = |key: &str| key.starts_with("ssl.") || (!prefix.is_empty() && key != "endpoints");
        let keys = all.iter().filter(|(key, _)| is_taken(key));
        Self {
            prefix,
            keys: keys
                .map(|(key, value)| (key, value.unwrap_or_default().trim()))
                .collect(),
        }
    }

    fn load(self) -> Result<Tls, SettingError> {
        if let Some((key, _)) = self
            .keys
            .iter()
            .find(|(key, value)| !self.is_supported(key, value.unwrap_or_default()))
        {
            return Err(self.error(key, "is not supported, or not with this value: remove it; the manual's page on security lists the keys"));
        }
        let files = [KEYSTORE, TRUSTSTORE, CRL]
            .into_iter()
            .filter_map(|key| self.get(key))
            .map(PathBuf::from)
            .collect();
        Tls::new(format!("{}ssl.*", self.prefix), files, move || self.read())
    }

    fn is_supported(&self, key: &str, value: &str) -> bool {
        let is_one_of = |known: &[&str]| known.iter().any(|known| known.eq_ignore_ascii_case(value));
        let is_server = self.prefix != CONTROL_PLANE;
        match key {
            KEYSTORE
            | TRUSTSTORE
            | CRL
            | PROTOCOLS
            | CIPHER_SUITES
            | "ssl.keystore.password"
            | "ssl.key.password"
            | "ssl.keystore.key"
            | "ssl.keystore.certificate.chain"
            | "ssl.truststore.password"
            | "ssl.truststore.certificates" => true,
            CLIENT_AUTH => is_server,
            "ssl.keystore.type" | "ssl.truststore.type" => is_one_of(&["JKS", "PKCS12", "PEM"]),
            "ssl.protocol" => is_one_of(&["TLS", "TLSv1.2", "TLSv1.3"]),
            "ssl.keymanager.algorithm" | "ssl.trustmanager.algorithm" => is_one_of(&["SunX509", "PKIX"]),
            // Servers ignore this key. The worker's client always verifies host names, so it accepts only `https`.
            "ssl.endpoint.identification.algorithm" => is_server || is_one_of(&["https"]),
            _ => value.is_empty(),
        }
    }

    fn read(&self) -> Result<TlsSettings, SettingError> {
        let named = |(key, problem): (&str, String)| self.error(key, problem);
        let own = client_identity(|key| self.get(key)).map_err(named)?;
        let own = own.ok_or_else(|| {
            self.error(
                KEYSTORE,
                "is needed for TLS: name a store with this worker's certificate and key",
            )
        })?;
        let own = identity(own.as_bytes(), Passwords::default())
            .map_err(|error| self.error(KEYSTORE, error.to_string()))?;

        let authorities = trusted_authorities(|key| self.get(key))
            .map_err(named)?
            .unwrap_or_default();
        let client_auth = self.client_auth()?;
        if authorities.is_empty() && (client_auth != ClientAuth::None || self.prefix == CONTROL_PLANE) {
            return Err(self.error(
                TRUSTSTORE,
                "is needed to check the other side's certificate: name a store with its authority",
            ));
        }

        let revocations = self
            .get(CRL)
            .map(|path| PemFile::new(format!("{}{CRL}", self.prefix), path).read_revocations());
        Ok(TlsSettings {
            identity: Some((own.chain, own.key)),
            authorities: authorities.into_iter().map(Into::into).collect(),
            revocations: revocations.transpose()?.unwrap_or_default(),
            client_auth,
            versions: self.versions()?,
            cipher_suites: self.cipher_suites()?,
        })
    }

    fn client_auth(&self) -> Result<ClientAuth, SettingError> {
        match self.get(CLIENT_AUTH).map(str::to_ascii_lowercase).as_deref() {
            None | Some("none") => Ok(ClientAuth::None),
            Some("requested") => Ok(ClientAuth::Requested),
            Some("required") => Ok(ClientAuth::Required),
            Some(_) => Err(self.error(CLIENT_AUTH, "must be `required`, `requested` or `none`")),
        }
    }

    fn versions(&self) -> Result<Vec<&'static SupportedProtocolVersion>, SettingError> {
        self.chosen(
            PROTOCOLS,
            &[("TLSv1.3".to_owned(), &TLS13), ("TLSv1.2".to_owned(), &TLS12)],
        )
    }

    fn cipher_suites(&self) -> Result<Vec<SupportedCipherSuite>, SettingError> {
        let named =
            |suite: &SupportedCipherSuite| Some((suite.suite().as_str()?.replace("TLS13_", "TLS_"), *suite));
        self.chosen(
            CIPHER_SUITES,
            &ALL_CIPHER_SUITES.iter().filter_map(named).collect::<Vec<_>>(),
        )
    }

    /// Returns the entries of the list in `key` that rustls supports, or none if the key is not set. Skipping the
    /// unsupported entries is safe, because that only narrows what is allowed.
    fn chosen<T: Copy>(&self, key: &str, known: &[(String, T)]) -> Result<Vec<T>, SettingError> {
        let Some(list) = self.get(key) else {
            return Ok(Vec::new());
        };
        let chosen: Vec<T> = list
            .split(',')
            .filter_map(|wanted| Some(known.iter().find(|(name, _)| name == wanted.trim())?.1))
            .collect();
        if chosen.is_empty() {
            let names: Vec<&str> = known.iter().map(|(name, _)| name.as_str()).collect();
            return Err(self.error(key, format!("must include one of {}", names.join(", "))));
        }
        Ok(chosen)
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.keys.get(key).filter(|value| !value.is_empty())
    }

    fn error(&self, key: &str, problem: impl Into<String>) -> SettingError {
        SettingError::new(&format!("{}{key}", self.prefix), problem.into())
    }
}
