//! Tests authentication methods, TLS modes and a shutdown, on a server of their own.

use std::path::Path;

use openssl::asn1::Asn1Time;
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::PKey;
use openssl::symm::Cipher;
use openssl::x509::{X509, X509NameBuilder};
use towpath_postgres_wire::{Connection, Error, Lsn, Received, Settings};
use towpath_testkit::{Service, Services, wait_until};

use crate::database::{self, DEADLINE};

const ROLES: &str = "CREATE ROLE trusted LOGIN; CREATE ROLE certified LOGIN; CREATE ROLE tls_only LOGIN; \
    CREATE ROLE no_tls LOGIN; SET password_encryption = md5; \
    CREATE ROLE clear LOGIN PASSWORD 'secret'; CREATE ROLE hashed LOGIN PASSWORD 'secret'";
const HBA: &str = "host all postgres all scram-sha-256\nhost all trusted all trust\nhost all clear all password\n\
    host all hashed all md5\nhostssl all certified all cert\nhostssl all tls_only all trust\nhostnossl all no_tls all trust\n";

/// Writes a self-signed certificate to `FILE.crt`, and its key to `FILE.key` and, encrypted, to `FILE.enc`.
fn write_identity(folder: &Path, file: &str, common_name: &str) {
    let group = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).unwrap();
    let key = PKey::from_ec_key(EcKey::generate(&group).unwrap()).unwrap();
    let mut name = X509NameBuilder::new().unwrap();
    name.append_entry_by_text("CN", common_name).unwrap();
    let name = name.build();
    let mut certificate = X509::builder().unwrap();
    certificate.set_subject_name(&name).unwrap();
    certificate.set_issuer_name(&name).unwrap();
    certificate.set_pubkey(&key).unwrap();
    certificate
        .set_not_before(&Asn1Time::from_unix(0).unwrap())
        .unwrap();
    certificate
        .set_not_after(&Asn1Time::days_from_now(2).unwrap())
        .unwrap();
    certificate.sign(&key, MessageDigest::sha384()).unwrap();
    for (extension, pem) in [
        ("crt", certificate.build().to_pem()),
        ("key", key.private_key_to_pem_pkcs8()),
        (
            "enc",
            key.private_key_to_pem_pkcs8_passphrase(Cipher::aes_256_cbc(), b"hush"),
        ),
    ] {
        std::fs::write(folder.join(format!("{file}.{extension}")), pem.unwrap()).unwrap();
    }
}

struct Server {
    services: Services,
    folder: tempfile::TempDir,
}

impl Server {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        for (file, name) in [
            ("server", "localhost"),
            ("client", "certified"),
            ("stranger", "stranger"),
        ] {
            write_identity(folder.path(), file, name);
        }
        std::fs::write(folder.path().join("pg_hba.conf"), HBA).unwrap();
        let server = Self {
            services: Services::private(&[Service::Postgres]).await.unwrap(),
            folder,
        };
        let mut admin = Connection::open(&server.settings("")).await.unwrap();
        for file in ["server.crt", "server.key", "client.crt", "pg_hba.conf"] {
            let text = std::fs::read_to_string(server.folder.path().join(file)).unwrap();
            let lines = format!("SELECT unnest(string_to_array('{text}', E'\\n'))");
            admin
                .query(&format!("COPY ({lines}) TO PROGRAM 'umask 077; cat > {file}'"))
                .await
                .unwrap();
        }
        for sql in [
            ROLES,
            "ALTER SYSTEM SET ssl = on",
            "ALTER SYSTEM SET ssl_ca_file = 'client.crt'",
            "SELECT pg_reload_conf()",
        ] {
            admin.query(sql).await.unwrap();
        }
        wait_until("the server to offer TLS", DEADLINE, || {
            server.is_encrypted("sslmode=require")
        })
        .await
        .unwrap();
        server
    }

    /// `properties` is a list of `name=value`. `@` stands for the folder with the certificates.
    fn settings(&self, properties: &str) -> Settings {
        let properties = properties.replace('@', &format!("{}/", self.folder.path().display()));
        let pairs: Vec<_> = properties
            .split(' ')
            .filter_map(|pair| pair.split_once('='))
            .collect();
        let address = self.services.postgres();
        database::settings(&address.host, address.port, &pairs)
    }

    async fn is_encrypted(&self, properties: &str) -> Result<bool, Error> {
        let mut connection = Connection::open(&self.settings(properties)).await?;
        let sql = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
        Ok(database::value(&mut connection, sql).await == "t")
    }
}

#[tokio::test]
async fn all_auth_methods_and_tls_modes_work_and_shutdown_is_a_transient_error() {
    let server = Server::start().await;
    for (properties, expected) in [
        ("user=trusted password=", true),
        ("user=clear", true),
        ("user=hashed sslmode=disable", false),
        ("channelBinding=require", true),
        ("channelBinding=disable", true),
        ("user=trusted sslmode=allow", false),
        ("user=tls_only sslmode=allow", true),
        ("user=no_tls sslmode=prefer", false),
        ("user=trusted sslmode=verify-ca sslrootcert=@server.crt", true),
        (
            "user=trusted sslmode=verify-full sslrootcert=@server.crt hostname=localhost",
            true,
        ),
        (
            "user=trusted sslmode=verify-full sslfactory=org.postgresql.ssl.NonValidatingFactory",
            true,
        ),
        ("user=certified sslcert=@client.crt sslkey=@client.key", true),
        (
            "user=certified sslcert=@client.crt sslkey=@client.enc sslpassword=hush",
            true,
        ),
    ] {
        let is_encrypted = server.is_encrypted(properties).await;
        assert_eq!(
            is_encrypted.map_err(|error| error.to_string()),
            Ok(expected),
            "{properties}"
        );
    }
    for (properties, key) in [
        ("user=clear password=wrong", "password"),
        ("user=hashed password=wrong", "password"),
        ("user=hashed channelBinding=require", "sslmode"),
        ("user=no_tls sslmode=require", "user"),
        ("user=certified", "user"),
        (
            "user=certified sslcert=@stranger.crt sslkey=@stranger.key",
            "sslcert",
        ),
        (
            "user=certified sslcert=@client.crt sslkey=@client.enc sslpassword=wrong",
            "sslkey",
        ),
        ("sslmode=verify-ca sslrootcert=@stranger.crt", "sslrootcert"),
        ("sslmode=verify-ca sslrootcert=@absent.crt", "sslrootcert"),
        ("sslmode=verify-full sslrootcert=@server.crt", "sslrootcert"),
    ] {
        let error = server.is_encrypted(properties).await.unwrap_err();
        assert_eq!(
            error.key(),
            Some(format!("database.{key}").as_str()),
            "{properties}: {error}"
        );
        assert!(!error.is_transient(), "{properties}: {error}");
    }
    stream_until_shutdown(&server).await;
}

/// Streams over TLS while the server shuts down, which waits for the client to confirm what it has received.
async fn stream_until_shutdown(server: &Server) {
    let mut connection = Connection::open_replication(&server.settings("sslmode=require"))
        .await
        .unwrap();
    let rows = connection
        .query("SELECT repeat('x', 1000) FROM generate_series(1, 2000)")
        .await;
    assert_eq!(rows.unwrap().len(), 2000);
    connection
        .query("CREATE_REPLICATION_SLOT s LOGICAL pgoutput")
        .await
        .unwrap();
    let start = "START_REPLICATION SLOT s LOGICAL 0/0 (proto_version '1', publication_names 'p')";
    let (mut reader, mut writer) = connection.start_replication(start).await.unwrap();
    let mut stream = async || -> Result<Lsn, Error> {
        loop {
            match reader.try_next()? {
                Some(Received::Keepalive { wal_end, .. }) => writer.send(wal_end, wal_end, false).await?,
                Some(Received::Data { lsn, .. }) => return Ok(lsn),
                None => reader.fill().await?,
            }
        }
    };
    let (stopped, ended) = tokio::join!(server.services.stop(Service::Postgres), stream());
    stopped.unwrap();
    assert!(ended.unwrap_err().is_transient());
    assert!(server.is_encrypted("").await.unwrap_err().is_transient());
}
