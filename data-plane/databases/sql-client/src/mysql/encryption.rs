//! TLS for MySQL and MariaDB: builds the client's TLS options from the Java drivers' properties.

use mysql_async::{ClientIdentity, SslOpts};
use towpath_database::mysql::options;
use towpath_database::tls::{self, TlsMode, TlsSettings};

use crate::connection::Connection;
use crate::error::DbError;

pub(super) fn settings(connection: &Connection) -> Result<TlsSettings, DbError> {
    let tls = options::tls(&connection.properties, connection.url.is_mariadb)?;
    connection.secured(tls, "sslMode")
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
    use crate::connection::from_url;

    fn mode(scheme: &str, properties: &str) -> TlsMode {
        let url = format!("jdbc:{scheme}://h/db?{properties}");
        settings(&from_url(&url)).unwrap().mode
    }

    #[test]
    fn driver_ssl_properties_select_the_tls_mode() {
        for (properties, expected) in [
            ("", TlsMode::Prefer),
            ("useSSL=false", TlsMode::Off),
            ("useSSL=true", TlsMode::Require),
            ("requireSSL=false", TlsMode::Prefer),
            ("requireSSL=true", TlsMode::Require),
            ("verifyServerCertificate=true", TlsMode::VerifyAuthority),
            (
                "trustCertificateKeyStoreUrl=file:/ca.jks",
                TlsMode::VerifyAuthority,
            ),
            (
                "trustCertificateKeyStoreUrl=file:/ca.jks&sslMode=PREFERRED",
                TlsMode::Prefer,
            ),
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
