//! Tests that every security setting is either enforced or rejected.

use towpath_config::worker_config::WorkerKind;
use towpath_transport::{Authority, BasicLogin, CertificateRequest, Subject, unix_seconds};

use super::*;

#[test]
fn unsupported_security_setting_is_named_in_the_error() {
    let store = tempfile::NamedTempFile::new().unwrap();
    let request = CertificateRequest {
        subject: Subject::from_name("worker:w"),
        hosts: Vec::new(),
        expires: unix_seconds() + 600,
    };
    std::fs::write(&store, Authority::generate().unwrap().issue(&request).unwrap()).unwrap();
    let store = store.path().display();
    let https = format!("listeners=https://:1 listeners.https.ssl.keystore.location={store}");
    let tls =
        format!("control.plane.ssl.keystore.location={store} control.plane.ssl.truststore.location={store}");

    let read = |lines: &str| {
        let lines = format!(
            "bootstrap.servers=a:1 group.id=g key.converter=JsonConverter value.converter=JsonConverter {lines}"
        );
        WorkerSettings::new(
            lines.split(' ').filter_map(|line| line.split_once('=')).collect(),
            WorkerKind::Distributed,
        )
    };

    assert!(
        read(&format!("{https} {tls}"))
            .unwrap()
            .refuse_plain_text()
            .is_ok()
    );
    assert!(read(&https).unwrap().refuse_plain_text().is_err());

    for (base, line) in [
        ("", "rest.extension.classes=com.example.Ldap"),
        ("", "rest.extension.basic.auth.file=/no/such/file"),
        ("", "admin.listeners=https://:2"),
        ("", "control.plane.endpoints=https://a:1"),
        ("", "control.plane.tls.cert=x"),
        ("listeners=https://:1", "listeners.https.ssl.keystore.location="),
        (&tls, "control.plane.endpoints=http://a:1"),
        (&tls, "control.plane.ssl.endpoint.identification.algorithm="),
        (&https, "ssl.client.auth=required"),
        (&https, "listeners.https.ssl.client.auth=yes"),
        (&https, "listeners.https.ssl.provider=BCFIPS"),
        (&https, "listeners.https.ssl.enabled.protocols=TLSv1.1"),
        (&https, "listeners.https.ssl.cipher.suites=TLS_RSA_WITH_NULL_MD5"),
    ] {
        let error = match read(&format!("listeners=http://:1 {base} {line}")) {
            Ok(settings) => {
                assert!(settings.rest_listeners.is_empty(), "{line}");
                assert!(!line.starts_with("control.plane."), "{line}");
                settings.refuse_plain_text().unwrap_err().to_string()
            }
            Err(error) => {
                assert!(line.starts_with("control.plane."), "{line}");
                error.to_string()
            }
        };
        assert!(
            error.starts_with(&format!("`{}`", line.split_once('=').unwrap().0)),
            "{line}: {error}"
        );
    }
}

#[test]
fn the_password_file_is_found_through_the_jaas_file() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().display();
    std::fs::write(format!("{folder}/users"), "\u{feff}# team\r\nann: s3cret\r\n").unwrap();

    let read = |module: &str| {
        let jaas = format!(
            "Other {{ a.B required; }};\n/* KafkaConnect {{ }}; */ KafkaConnect {{ // logins\n {module} required file=\"{folder}//users\"; }};"
        );
        std::fs::write(format!("{folder}/jaas"), jaas).unwrap();
        let file = [("rest.extension.classes", "BasicAuthSecurityRestExtension")]
            .into_iter()
            .collect();
        basic_auth::passwords(
            &file,
            &format!("-Xmx1g -Djava.security.auth.login.config={folder}/jaas"),
        )
    };

    let passwords = read("org.apache.kafka.connect.rest.basic.auth.extension.PropertyFileLoginModule")
        .unwrap()
        .unwrap();
    let accepts = |user: &str, password: &str| {
        passwords.accepts(&BasicLogin {
            user: user.into(),
            password: password.into(),
        })
    };
    assert!(accepts("ann", "s3cret") && !accepts("ann", "s3cre") && !accepts("bob", "s3cret"));
    assert!(
        read("a.LdapLoginModule")
            .unwrap_err()
            .to_string()
            .contains("not supported")
    );
}
