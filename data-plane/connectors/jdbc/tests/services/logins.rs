//! Tests MySQL and MariaDB authentication and certificate verification against a handshake-only server.

use towpath_connect::error::Chain;

use crate::certificates::Identity;
use crate::fake_mysql::{FakeMySql, Received};
use crate::pipeline::{CONFLUENT, Pipeline, config};

/// Returns what the server received and the connector's error.
async fn log_in(server: FakeMySql, scheme: &str, parameters: &str) -> (Option<Received>, String) {
    let url = format!(
        "jdbc:{scheme}://localhost:{}/db?user=app&password=secret&{parameters}",
        server.port
    );
    let started = Pipeline::start_connector(CONFLUENT, &config(&url, &[]), &Default::default()).await;
    let error = Chain(&started.err().unwrap()).to_string();
    (server.received().await, error)
}

#[tokio::test]
async fn login_supports_ed25519_parsec_and_native_password_plugins() {
    let identity = Identity::self_signed("localhost");
    for (plugin, more, length) in [
        ("client_ed25519", &[] as &[&[u8]], 64),
        ("parsec", &[b"\x01P\0saltsaltsaltsaltsa"], 96),
        ("mysql_native_password", &[], 20),
    ] {
        let server = FakeMySql::start(Some(&identity), plugin, more);
        let (received, error) = log_in(server, "mariadb", "sslMode=trust").await;
        let answer = received.and_then(|received| received.answers.last().map(Vec::len));
        assert_eq!(answer, Some(length), "{plugin}: {error}");
        assert!(
            error.contains("access was denied for user \"app\""),
            "{plugin}: {error}"
        );
    }
}

#[tokio::test]
async fn cleartext_password_is_sent_only_over_tls() {
    let identity = Identity::self_signed("localhost");
    let server = FakeMySql::start(Some(&identity), "mysql_clear_password", &[]);
    let (received, _) = log_in(server, "mysql", "").await;
    let received = received.unwrap();
    assert!(received.is_encrypted);
    assert_eq!(received.answers, [b"secret\0"]);

    let server = FakeMySql::start(None, "mysql_clear_password", &[]);
    let (received, error) = log_in(server, "mysql", "sslMode=DISABLED").await;
    let answers = received.unwrap_or_default().answers;
    assert!(
        answers.iter().all(|answer| !answer.starts_with(b"secret")),
        "{answers:?}"
    );
    assert!(error.contains("only sent over TLS"), "{error}");
}

#[tokio::test]
async fn unsupported_authentication_plugin_is_named_in_the_error() {
    for (plugin, words) in [
        ("auth_gssapi_client", "Kerberos"),
        ("sha256_password", "`sha256_password`"),
    ] {
        let server = FakeMySql::start(None, plugin, &[]);
        let (_, error) = log_in(server, "mysql", "sslMode=DISABLED").await;
        assert!(
            error.contains(words) && error.contains("not supported"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn server_certificate_is_verified_with_pem_jks_and_pkcs12_truststores() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, content: &[u8]| {
        let path = folder.path().join(name);
        std::fs::write(&path, content).unwrap();
        path.display().to_string()
    };
    let authority = Identity::self_signed("authority");
    let old = Identity::signed_by(&authority, "localhost");
    let own_root = Identity::self_signed("localhost");
    let indented = authority.certificate_pem().replace('\n', "\n    ");
    let stores = [
        (
            &old,
            format!("serverSslCert={}", file("ca.pem", indented.as_bytes())),
        ),
        (&old, format!("trustStore={}", file("ca.jks", &authority.jks()))),
        (
            &old,
            format!(
                "trustCertificateKeyStoreUrl=file:{}&trustCertificateKeyStorePassword=changeit",
                file("ca.p12", &authority.pkcs12("changeit"))
            ),
        ),
        (
            &own_root,
            format!(
                "serverSslCert={}",
                file("own.pem", own_root.certificate_pem().as_bytes())
            ),
        ),
    ];
    for (identity, store) in &stores {
        let server = FakeMySql::start(Some(identity), "mysql_native_password", &[]);
        let (received, error) = log_in(server, "mysql", &format!("sslMode=VERIFY_IDENTITY&{store}")).await;
        assert!(
            received.is_some_and(|received| received.is_encrypted),
            "{store}: {error}"
        );
    }
    let stranger = Identity::self_signed("localhost");
    let elsewhere = Identity::signed_by(&authority, "elsewhere");
    for identity in [&stranger, &elsewhere] {
        let server = FakeMySql::start(Some(identity), "mysql_native_password", &[]);
        let (received, error) = log_in(
            server,
            "mysql",
            &format!("sslMode=VERIFY_IDENTITY&{}", stores[0].1),
        )
        .await;
        assert_eq!(received, None);
        assert!(error.contains("certificate is not trusted"), "{error}");
    }
}

#[tokio::test]
async fn client_certificate_is_presented_from_pem_and_pkcs12_keystores() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, content: &[u8]| {
        let path = folder.path().join(name);
        std::fs::write(&path, content).unwrap();
        path.display().to_string()
    };
    let server_identity = Identity::self_signed("localhost");
    let client = Identity::signed_by(&server_identity, "towpath");
    let key = file("key.pem", &client.encrypted_key("hush"));
    let certificate = file("certificate.pem", client.certificate_pem().as_bytes());
    for parameters in [
        format!("sslcert={certificate}&sslkey={key}&keyPassword=hush"),
        format!(
            "keyStore={}&keyStorePassword=hush",
            file("key.p12", &client.pkcs12("hush"))
        ),
    ] {
        let server = FakeMySql::start(Some(&server_identity), "mysql_native_password", &[]);
        let (received, error) = log_in(server, "mariadb", &format!("sslMode=trust&{parameters}")).await;
        let shown = received.and_then(|received| received.certificate);
        assert_eq!(shown.as_deref(), Some("towpath"), "{parameters}: {error}");
    }
}
