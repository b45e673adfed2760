//! Tests the reading of Debezium's connection keys.

use super::*;

fn read(entries: &str) -> Result<Settings, SettingError> {
    let entries = "database.hostname=db database.user=cdc"
        .split(' ')
        .chain(entries.split(' '));
    Settings::from_config(&entries.filter_map(|entry| entry.split_once('=')).collect())
}

#[test]
fn tls_mode_defaults_by_connector_and_accepts_mysql_and_mariadb_names() {
    const MARIADB: &str = "connector.class=io.debezium.connector.mariadb.MariaDbConnector";
    for (class, entries, expected) in [
        ("", "", TlsMode::Prefer),
        (MARIADB, "", TlsMode::Off),
        ("", "database.ssl.mode=disabled", TlsMode::Off),
        (
            "",
            "database.ssl.mode=verify_identity driver.useSSL=false",
            TlsMode::VerifyHost,
        ),
        (MARIADB, "database.ssl.mode=trust", TlsMode::Require),
        (MARIADB, "database.ssl.mode=verify-ca", TlsMode::VerifyAuthority),
        ("", "database.useSSL=false", TlsMode::Prefer),
        ("", "driver.sslMode=REQUIRED", TlsMode::Require),
    ] {
        assert_eq!(
            read(&format!("{class} {entries}")).unwrap().tls.mode,
            expected,
            "{entries}"
        );
    }
}

#[test]
fn an_invalid_value_names_its_key() {
    for entry in [
        "database.ssl.mode=sometimes",
        "driver.sslMode=sometimes",
        "database.port=0",
        "database.hostname=db:3306",
        "connect.timeout.ms=0",
        "database.query.timeout.ms=soon",
    ] {
        assert_eq!(read(entry).unwrap_err().key, entry.split_once('=').unwrap().0);
    }
}

#[test]
fn unknown_properties_are_listed_and_secrets_do_not_print() {
    let settings = read(
        "database.hostname=::1 database.password=hush database.ssl.keystore=/k.jks database.ssl.keystore.password=hush \
         database.server.id=7 database.history.kafka.topic=t database.connectionTimeZone=UTC driver.mystery=hush \
         database.socketTimeout=5 database.useCompression=false database.useCursorFetch=true database.tinyInt1isBit=false \
         database.tcpKeepAlive=false",
    )
    .unwrap();
    assert_eq!(
        settings.ignored_properties(),
        [
            "database.useCursorFetch",
            "driver.mystery",
            "database.tinyInt1isBit",
            "database.socketTimeout"
        ]
    );
    assert_eq!(settings.properties.get("connectiontimezone"), Some("UTC"));
    assert_eq!(settings.to_string(), "[::1]:3306");
    assert!(!format!("{settings:?}").contains("hush"));
}
