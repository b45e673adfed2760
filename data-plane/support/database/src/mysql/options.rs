//! Interprets the properties of the MySQL and MariaDB Java drivers.

use crate::properties::{Properties, PropertyError};
use crate::tls::{self, TlsMode, TlsSettings};

/// The known properties: first the supported ones, then those that only tune a Java driver.
pub const KNOWN: [&[&str]; 2] = [
    &[
        "sslMode",
        "useSSL",
        "ssl",
        "requireSSL",
        "verifyServerCertificate",
        "trustServerCertificate",
        "disableSslHostnameVerification",
        "serverSslCert",
        "sslrootcert",
        "trustStore",
        "trustStorePassword",
        "trustStoreType",
        "trustCertificateKeyStoreUrl",
        "trustCertificateKeyStorePassword",
        "trustCertificateKeyStoreType",
        "javax.net.ssl.trustStore",
        "javax.net.ssl.trustStorePassword",
        "javax.net.ssl.trustStoreType",
        "sslcert",
        "sslkey",
        "keyPassword",
        "keyStore",
        "keyStorePassword",
        "keyStoreType",
        "clientCertificateKeyStoreUrl",
        "clientCertificateKeyStorePassword",
        "clientCertificateKeyStoreType",
        "javax.net.ssl.keyStore",
        "javax.net.ssl.keyStorePassword",
        "javax.net.ssl.keyStoreType",
        "tinyInt1isBit",
        "transformedBitIsBoolean",
        "yearIsDateType",
        "zeroDateTimeBehavior",
        "sessionVariables",
        "connectionTimeZone",
        "serverTimezone",
        "forceConnectionTimeZoneToSession",
        "timezone",
        "connectTimeout",
        "socketTimeout",
        "useCompression",
        "nullDatabaseMeansCurrent",
        "nullCatalogMeansCurrent",
        "preserveInstants",
        "jdbcCompliantTruncation",
    ],
    &[
        "useCursorFetch",
        "defaultFetchSize",
        "useUnicode",
        "characterEncoding",
        "connectionCollation",
        "allowPublicKeyRetrieval",
        "autoReconnect",
        "failOverReadOnly",
        "maxReconnects",
        "tcpKeepAlive",
        "netTimeoutForStreamingResults",
        "useServerPrepStmts",
        "cachePrepStmts",
        "prepStmtCacheSize",
        "prepStmtCacheSqlLimit",
        "rewriteBatchedStatements",
        "useLegacyDatetimeCode",
        "sendFractionalSeconds",
        "noDatetimeStringSync",
        "useInformationSchema",
        "cacheServerConfiguration",
        "useLocalSessionState",
        "elideSetAutoCommits",
        "maintainTimeStats",
        "permitMysqlScheme",
        "allowMultiQueries",
        "allowLoadLocalInfile",
        "treatUtilDateAsTimestamp",
        "paranoid",
    ],
];

/// The property names for a CA location, each paired with the property for its store password. They come from the
/// MariaDB driver, the MySQL driver and the JVM.
const AUTHORITIES: [(&str, &str); 5] = [
    ("serverSslCert", ""),
    ("sslrootcert", ""),
    ("trustStore", "trustStorePassword"),
    ("trustCertificateKeyStoreUrl", "trustCertificateKeyStorePassword"),
    ("javax.net.ssl.trustStore", "javax.net.ssl.trustStorePassword"),
];
const KEYS: [(&str, &str); 4] = [
    ("sslkey", "keyPassword"),
    ("keyStore", "keyStorePassword"),
    (
        "clientCertificateKeyStoreUrl",
        "clientCertificateKeyStorePassword",
    ),
    ("javax.net.ssl.keyStore", "javax.net.ssl.keyStorePassword"),
];

/// Interprets the TLS properties. The two drivers have different defaults.
pub fn tls(properties: &Properties, is_mariadb: bool) -> Result<TlsSettings, PropertyError> {
    let authority = tls::store(properties, &AUTHORITIES);
    // Unlike in the drivers, a truststore alone turns verification on, because it has no other purpose.
    let names_certificate = authority.is_some();
    let mode = match properties.get("sslMode") {
        Some(word) => parse_tls_mode(word).ok_or_else(|| {
            PropertyError::new(
                "sslMode",
                format_args!(
                    "is `{word}`; use `DISABLED`, `PREFERRED`, `REQUIRED`, `VERIFY_CA` or `VERIFY_IDENTITY`"
                ),
            )
        })?,
        None if is_mariadb => mode_of_mariadb(properties, names_certificate),
        None => mode_of_mysql(properties, names_certificate),
    };
    Ok(TlsSettings {
        mode,
        authority,
        certificate: tls::store(properties, &[("sslcert", "")]),
        key: tls::store(properties, &KEYS),
    })
}

/// Interprets the MySQL driver's legacy TLS flags. Only `useSSL=false` (or `ssl=false`) turns TLS off.
fn mode_of_mysql(properties: &Properties, names_certificate: bool) -> TlsMode {
    let trusts = properties.flag("trustServerCertificate");
    let verifies = properties
        .flag("verifyServerCertificate")
        .or(trusts.map(|trusts| !trusts));
    let is_required = properties.flag("requireSSL") == Some(true);
    match properties.any_flag(&["useSSL", "ssl"]) {
        Some(false) => TlsMode::Off,
        _ if verifies.unwrap_or(names_certificate) => TlsMode::VerifyAuthority,
        Some(true) => TlsMode::Require,
        None if is_required => TlsMode::Require,
        None => TlsMode::Prefer,
    }
}

/// Interprets the MariaDB driver's legacy TLS flags. That driver does full verification by default.
fn mode_of_mariadb(properties: &Properties, names_certificate: bool) -> TlsMode {
    let is_on = |name| properties.flag(name) == Some(true);
    let switch = properties.any_flag(&["useSSL", "ssl"]);
    let is_wanted = names_certificate || is_on("requireSSL") || is_on("verifyServerCertificate");
    if !switch.unwrap_or(is_wanted) {
        return TlsMode::Off;
    }
    let trusts_all =
        is_on("trustServerCertificate") || properties.flag("verifyServerCertificate") == Some(false);
    if trusts_all {
        TlsMode::Require
    } else if is_on("disableSslHostnameVerification") || switch.is_none() {
        TlsMode::VerifyAuthority
    } else {
        TlsMode::VerifyHost
    }
}

/// Accepts the spellings of both drivers.
pub fn parse_tls_mode(word: &str) -> Option<TlsMode> {
    Some(match word.to_ascii_uppercase().replace('-', "_").as_str() {
        "DISABLED" | "DISABLE" => TlsMode::Off,
        "PREFERRED" => TlsMode::Prefer,
        "REQUIRED" | "TRUST" => TlsMode::Require,
        "VERIFY_CA" => TlsMode::VerifyAuthority,
        "VERIFY_IDENTITY" | "VERIFY_FULL" => TlsMode::VerifyHost,
        _ => return None,
    })
}

/// The statements that apply `sessionVariables`.
pub fn session_variables(properties: &Properties) -> Vec<String> {
    let mut statements = Vec::new();
    let variables = properties.get("sessionVariables").unwrap_or_default();
    for variable in split_outside_quotes(variables) {
        let variable = variable.trim_start_matches("@@").trim_start_matches("session.");
        statements.push(format!("SET SESSION {variable}"));
    }
    statements
}

/// Splits at commas and semicolons outside quotes.
fn split_outside_quotes(text: &str) -> impl Iterator<Item = &str> {
    let mut quote = None;
    let parts = text.split(move |c: char| match (quote, c) {
        (None, '\'' | '"') => {
            quote = Some(c);
            false
        }
        (None, ',' | ';') => true,
        (Some(open), c) if open == c => {
            quote = None;
            false
        }
        _ => false,
    });
    parts.map(str::trim).filter(|part| !part.is_empty())
}
