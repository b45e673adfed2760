//! Interprets the properties of the PostgreSQL Java driver (pgjdbc).

use std::time::Duration;

use crate::properties::{Properties, PropertyError};
use crate::tls::{self, TlsMode, TlsSettings};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a connection is idle before TCP keepalive probes start.
pub const TCP_KEEPALIVE: Duration = Duration::from_secs(30);

/// The known properties: first the supported ones, then those that only tune a Java driver.
pub const KNOWN: [&[&str]; 2] = [
    &[
        "ssl",
        "sslmode",
        "sslfactory",
        "sslfactoryarg",
        "sslrootcert",
        "sslcert",
        "sslkey",
        "sslpassword",
        "javax.net.ssl.trustStore",
        "javax.net.ssl.trustStorePassword",
        "javax.net.ssl.trustStoreType",
        "javax.net.ssl.keyStore",
        "javax.net.ssl.keyStorePassword",
        "javax.net.ssl.keyStoreType",
        "ApplicationName",
        "currentSchema",
        "options",
        "connectTimeout",
        "loginTimeout",
        "socketTimeout",
        "targetServerType",
        "loadBalanceHosts",
        "channelBinding",
    ],
    &[
        "prepareThreshold",
        "preparedStatementCacheQueries",
        "preparedStatementCacheSizeMiB",
        "databaseMetadataCacheFields",
        "databaseMetadataCacheFieldsMiB",
        "defaultRowFetchSize",
        "adaptiveFetch",
        "stringtype",
        "preferQueryMode",
        "cancelSignalTimeout",
        "tcpKeepAlive",
        "tcpNoDelay",
        "reWriteBatchedInserts",
        "binaryTransfer",
        "assumeMinServerVersion",
        "loggerLevel",
        "loggerFile",
        "logUnclosedConnections",
        "autosave",
        "readOnly",
        "gssEncMode",
        "hostRecheckSeconds",
        "sslResponseTimeout",
        "unknownLength",
        "allowEncodingChanges",
        "charSet",
    ],
];

/// The property names for a CA location, each paired with the property for its store password. `sslfactoryarg` names
/// the certificate for the driver's single-certificate SSL factory.
const AUTHORITIES: [(&str, &str); 3] = [
    ("sslrootcert", ""),
    ("sslfactoryarg", ""),
    ("javax.net.ssl.trustStore", "javax.net.ssl.trustStorePassword"),
];
const KEYS: [(&str, &str); 2] = [
    ("sslkey", "sslpassword"),
    ("javax.net.ssl.keyStore", "javax.net.ssl.keyStorePassword"),
];

/// The kind of server that `targetServerType` asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerKind {
    Any,
    ReadWrite,
    ReadOnly,
}

/// Whether SCRAM authentication is bound to the TLS session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelBinding {
    Disable,
    Prefer,
    Require,
}

pub fn tls(properties: &Properties) -> Result<TlsSettings, PropertyError> {
    // As in libpq, `system` selects the default root certificates, and makes `verify-full` the default mode.
    let uses_system_roots = properties.get("sslrootcert") == Some("system");
    let authority = tls::store(properties, &AUTHORITIES).filter(|_| !uses_system_roots);
    let mode = match properties.get("sslmode") {
        Some(word) => mode_of(word)?,
        None if uses_system_roots || properties.flag("ssl") == Some(true) => TlsMode::VerifyHost,
        // A CA has no other purpose.
        None if authority.is_some() => TlsMode::VerifyAuthority,
        None => TlsMode::Prefer,
    };
    let trusts_all = properties
        .get("sslfactory")
        .is_some_and(|class| class.ends_with("NonValidatingFactory"));
    let verifies = matches!(mode, TlsMode::VerifyAuthority | TlsMode::VerifyHost);
    Ok(TlsSettings {
        mode: if trusts_all && verifies {
            TlsMode::Require
        } else {
            mode
        },
        authority,
        certificate: tls::store(properties, &[("sslcert", "")]),
        key: tls::store(properties, &KEYS),
    })
}

fn mode_of(word: &str) -> Result<TlsMode, PropertyError> {
    Ok(match word.to_ascii_lowercase().as_str() {
        "disable" => TlsMode::Off,
        "allow" | "prefer" => TlsMode::Prefer,
        "require" => TlsMode::Require,
        "verify-ca" => TlsMode::VerifyAuthority,
        "verify-full" => TlsMode::VerifyHost,
        _ => {
            return Err(PropertyError::new(
                "sslmode",
                format_args!(
                    "is `{word}`; use `disable`, `prefer`, `require`, `verify-ca` or \
                 `verify-full`"
                ),
            ));
        }
    })
}

/// Parses `targetServerType` into the preferred kind of server and an optional fallback.
pub fn servers(properties: &Properties) -> Result<(ServerKind, Option<ServerKind>), PropertyError> {
    use ServerKind::{Any, ReadOnly, ReadWrite};
    let word = properties.get("targetServerType").unwrap_or_default();
    Ok(match word.to_ascii_lowercase().as_str() {
        "" | "any" => (Any, None),
        "primary" | "master" => (ReadWrite, None),
        "secondary" | "slave" => (ReadOnly, None),
        "preferprimary" => (ReadWrite, Some(Any)),
        "prefersecondary" | "preferslave" => (ReadOnly, Some(Any)),
        _ => {
            return Err(PropertyError::new(
                "targetServerType",
                format_args!(
                    "is `{word}`; use `any`, `primary`, `secondary`, \
                 `preferPrimary` or `preferSecondary`"
                ),
            ));
        }
    })
}

/// Returns a warning if GSS encryption is required, since it is not supported.
pub fn gss_warning(properties: &Properties) -> Option<String> {
    let word = properties.get("gssEncMode")?;
    word.eq_ignore_ascii_case("require").then(|| {
        "the connection property `gssEncMode` has no effect: connections are encrypted by TLS alone, as `sslmode` says"
            .to_owned()
    })
}

pub fn channel_binding(properties: &Properties) -> Result<ChannelBinding, PropertyError> {
    let word = properties.get("channelBinding").unwrap_or_default();
    Ok(match word.to_ascii_lowercase().as_str() {
        "" | "prefer" => ChannelBinding::Prefer,
        "disable" => ChannelBinding::Disable,
        "require" => ChannelBinding::Require,
        _ => {
            return Err(PropertyError::new(
                "channelBinding",
                format_args!("is `{word}`; use `disable`, `prefer` or `require`"),
            ));
        }
    })
}

pub fn connect_timeout(properties: &Properties) -> Duration {
    let seconds = |name| properties.seconds(name).filter(|limit| !limit.is_zero());
    seconds("connectTimeout")
        .or_else(|| seconds("loginTimeout"))
        .unwrap_or(CONNECT_TIMEOUT)
}

/// Combines the `options` property with the search path from `currentSchema`.
pub fn server_options(properties: &Properties) -> Option<String> {
    let mut options: Vec<String> = properties.get("options").map(str::to_owned).into_iter().collect();
    if let Some(schema) = properties
        .get("currentSchema")
        .filter(|schema| !schema.is_empty())
    {
        let escaped = schema.replace('\\', "\\\\").replace(' ', "\\ ");
        options.push(format!("-c search_path={escaped}"));
    }
    (!options.is_empty()).then(|| options.join(" "))
}
