//! Tests TLS with a real server. The certificates are test-only and valid only for `localhost`.

use towpath_connect::error::Chain;
use towpath_testkit::services::Database;
use towpath_testkit::{Service, Services, wait_until};

use crate::certificates::Identity;
use crate::databases::Postgres;
use crate::pipeline::{CONFLUENT, DEADLINE, Pipeline, config, field};

const CERTIFICATE: &str = include_str!("tls/server.pem");
const KEY: &str = include_str!("tls/server-key.pem");

/// Starts a dedicated server with TLS. The superuser writes the certificate files to its data directory.
async fn postgres_with_tls(services: &Services) -> Postgres {
    let superuser = Database {
        user: "postgres".to_owned(),
        ..services.postgres()
    };
    let db = Postgres::create_on(superuser).await;
    set_certificate(&db, CERTIFICATE, KEY).await;
    let is_on = || async {
        let config = over_tls(&db, "sslmode=require");
        match Pipeline::start_connector(CONFLUENT, &config, &Default::default()).await {
            Ok(pipeline) => {
                pipeline.stop().await;
                Ok(())
            }
            Err(error) => Err(Chain(&error).to_string()),
        }
    };
    wait_until("the server to speak TLS", DEADLINE, is_on)
        .await
        .unwrap();
    db
}

async fn set_certificate(db: &Postgres, certificate: &str, key: &str) {
    for (file, text) in [("server.crt", certificate), ("server.key", key)] {
        db.run(&format!(
            "COPY (SELECT unnest(string_to_array('{text}', E'\\n'))) TO PROGRAM 'umask 077; cat > {file}'"
        ))
        .await;
    }
    db.run("ALTER SYSTEM SET ssl = on").await;
    db.run("SELECT pg_reload_conf()").await;
}

fn over_tls(db: &Postgres, parameters: &str) -> towpath_connect::ConfigMap {
    let query = "SELECT ssl AS encrypted FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
    let url = db.url_with(&format!("&{parameters}"));
    config(&url, &[("query", query), ("topic.prefix", "q")])
}

#[tokio::test]
async fn sslmode_controls_server_certificate_verification() {
    let services = Services::private(&[Service::Postgres]).await.unwrap();
    let db = postgres_with_tls(&services).await;
    let authority = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/services/tls/authority.pem");
    let trusted = [
        "sslmode=prefer".to_owned(),
        "sslmode=require".to_owned(),
        format!("sslmode=verify-ca&sslrootcert={authority}"),
        "ssl=true&sslfactory=org.postgresql.ssl.NonValidatingFactory".to_owned(),
    ];
    for parameters in trusted {
        let mut pipeline = Pipeline::start(&over_tls(&db, &parameters)).await;
        let encrypted = field(&pipeline.take(1).await[0], "encrypted").clone();
        assert_eq!(encrypted, towpath_connect::Value::Boolean(true), "{parameters}");
        pipeline.stop().await;
    }
    let distrusted = [
        "sslmode=verify-ca".to_owned(),
        "ssl=true".to_owned(),
        format!("sslmode=verify-full&sslrootcert={authority}"),
    ];
    for parameters in distrusted {
        let started =
            Pipeline::start_connector(CONFLUENT, &over_tls(&db, &parameters), &Default::default()).await;
        let text = Chain(&started.err().unwrap()).to_string();
        assert!(
            text.contains("its certificate is not trusted"),
            "{parameters}: {text}"
        );
    }
    let mut by_name = over_tls(&db, &format!("sslmode=verify-full&sslrootcert={authority}"));
    let url = by_name
        .get("connection.url")
        .unwrap()
        .replace("127.0.0.1", "localhost");
    by_name.insert("connection.url", url);
    let pipeline = Pipeline::start(&by_name).await;
    pipeline.stop().await;

    old_certificates_are_trusted(&db).await;
}

/// Checks certificates made as in the server's manual: without a subject alternative name, and some self-signed.
async fn old_certificates_are_trusted(db: &Postgres) {
    let own_root = Identity::self_signed("localhost");
    let authority = Identity::self_signed("authority");
    let old = Identity::signed_by(&authority, "localhost");
    let folder = tempfile::tempdir().unwrap();
    let (pem, jks) = (folder.path().join("root.crt"), folder.path().join("trust.jks"));
    for (identity, root) in [(&own_root, &own_root), (&old, &authority)] {
        std::fs::write(&pem, root.certificate_pem()).unwrap();
        std::fs::write(&jks, root.jks()).unwrap();
        set_certificate(db, &identity.certificate_pem(), &identity.key_pem()).await;
        for store in [
            format!("sslrootcert={}", pem.display()),
            format!("javax.net.ssl.trustStore={}", jks.display()),
        ] {
            let config = over_tls(db, &format!("sslmode=verify-full&{store}"));
            let url = config
                .get("connection.url")
                .unwrap()
                .replace("127.0.0.1", "localhost");
            let mut by_name = config.clone();
            by_name.insert("connection.url", url);
            wait_until("the server to show its new certificate", DEADLINE, || async {
                let started = Pipeline::start_connector(CONFLUENT, &by_name, &Default::default()).await;
                match started {
                    Ok(pipeline) => {
                        pipeline.stop().await;
                        Ok(())
                    }
                    Err(error) => Err(Chain(&error).to_string()),
                }
            })
            .await
            .unwrap();
        }
    }
}
