//! TLS for MySQL and MariaDB: interprets the Java drivers' many TLS properties and builds the client's TLS options.

use mysql_async::{ClientIdentity, SslOpts};
use towpath_database::properties::Properties;
use towpath_database::tls::{self, TlsMode, TlsSettings};

use crate::error::DbError;
use crate::settings::Connection;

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

pub(super) fn settings(connection: &Connection) -> Result<TlsSettings, DbError> {
    let properties = &connection.properties;
    let authority = tls::store(properties, &AUTHORITIES);
    // A truststore alone does not make the drivers verify the server's certificate.
    let names_certificate = tls::store(properties, &AUTHORITIES[..2]).is_some();
    let mode = match properties.get("sslMode") {
        Some(word) => mode_of(word)?,
        None if connection.url.is_mariadb => mode_of_mariadb(properties, names_certificate),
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

fn mode_of(word: &str) -> Result<TlsMode, DbError> {
    Ok(match word.to_ascii_uppercase().replace('-', "_").as_str() {
        "DISABLED" | "DISABLE" => TlsMode::Off,
        "PREFERRED" => TlsMode::Prefer,
        "REQUIRED" | "TRUST" => TlsMode::Require,
        "VERIFY_CA" => TlsMode::VerifyAuthority,
        "VERIFY_IDENTITY" | "VERIFY_FULL" => TlsMode::VerifyHost,
        _ => {
            return Err(DbError::Setting(format!(
                "the connection property `sslMode` is `{word}`; use `DISABLED`, `PREFERRED`, `REQUIRED`, `VERIFY_CA` or \
                 `VERIFY_IDENTITY`"
            )));
        }
    })
}

pub(super) async fn opts(tls: &TlsSettings) -> Result<SslOpts, DbError> {
    let material = tls::material(tls).await?;
    let roots = material.roots.iter().map(|root| Ok(root.to_der()?.into()));
    let roots = roots.collect::<Result<Vec<_>, _>>();
    let identity = material.identity_store()?;
    Ok(SslOpts::default()
        .with_danger_accept_invalid_certs(!tls.mode.verifies())
        .with_danger_skip_domain_validation(tls.mode != TlsMode::VerifyHost)
        .with_root_certs(roots.map_err(tls::unusable("the certificate authority"))?)
        .with_disable_built_in_roots(true)
        .with_client_identity(identity.map(|store| ClientIdentity::new(store.into()))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Flavour;
    use crate::settings::Settings;
    use towpath_connect::ConfigMap;

    fn mode(scheme: &str, properties: &str) -> TlsMode {
        let url = format!("jdbc:{scheme}://h/db?{properties}");
        let config: ConfigMap = [("connection.url", url.as_str()), ("mode", "bulk")]
            .into_iter()
            .collect();
        let connection = Settings::parse(Flavour::Confluent, &config).unwrap().connection;
        settings(&connection).unwrap().mode
    }

    #[test]
    fn the_drivers_ways_to_ask_for_tls_are_understood() {
        for (properties, expected) in [
            ("", TlsMode::Prefer),
            ("useSSL=false", TlsMode::Off),
            ("useSSL=true", TlsMode::Require),
            ("requireSSL=false", TlsMode::Prefer),
            ("requireSSL=true", TlsMode::Require),
            ("verifyServerCertificate=true", TlsMode::VerifyAuthority),
            ("trustCertificateKeyStoreUrl=file:/ca.jks", TlsMode::Prefer),
            (
                "useSSL=true&verifyServerCertificate=true",
                TlsMode::VerifyAuthority,
            ),
            ("useSsl=true&trustServerCertificate=true", TlsMode::Require),
            ("useSsl=true&serverSslCert=/ca.pem", TlsMode::VerifyAuthority),
            ("sslMode=DISABLED", TlsMode::Off),
            ("sslMode=preferred", TlsMode::Prefer),
            ("sslMode=trust", TlsMode::Require),
            ("sslMode=verify-ca", TlsMode::VerifyAuthority),
            ("sslMode=VERIFY_IDENTITY&useSSL=false", TlsMode::VerifyHost),
        ] {
            assert_eq!(mode("mysql", properties), expected, "{properties}");
        }
        for (properties, expected) in [
            ("", TlsMode::Off),
            ("useSsl=true", TlsMode::VerifyHost),
            (
                "useSsl=true&disableSslHostnameVerification=true",
                TlsMode::VerifyAuthority,
            ),
            ("useSsl=true&trustServerCertificate=true", TlsMode::Require),
            ("useSsl=false&serverSslCert=/ca.pem", TlsMode::Off),
            ("serverSslCert=/ca.pem", TlsMode::VerifyAuthority),
            ("sslMode=trust", TlsMode::Require),
        ] {
            assert_eq!(mode("mariadb", properties), expected, "{properties}");
        }
    }
}
