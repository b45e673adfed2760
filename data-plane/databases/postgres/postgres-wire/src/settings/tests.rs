//! Tests how configuration keys become connection settings.

use super::*;

fn parse(pairs: &[(&str, &str)]) -> Result<Settings, SettingError> {
    let base = [
        ("database.hostname", "db"),
        ("database.user", "app"),
        ("database.dbname", "shop"),
    ];
    Settings::from_config(&base.iter().chain(pairs).copied().collect())
}

#[test]
fn hosts_are_read_as_in_a_jdbc_url() {
    for (hostname, expected) in [
        ("db", "db:7/shop"),
        ("a,b:6, c", "a:5432,b:6,c:7/shop"),
        ("::1", "[::1]:7/shop"),
        ("[::1]:6,[::2]", "[::1]:6,[::2]:7/shop"),
    ] {
        let settings = parse(&[("database.hostname", hostname), ("database.port", "7")]);
        assert_eq!(settings.unwrap().to_string(), expected);
    }
}

#[test]
fn an_invalid_value_is_reported_on_its_key() {
    for (key, value) in [
        ("database.hostname", ""),
        ("database.hostname", "jdbc:postgresql://db/shop"),
        ("database.hostname", "a:x"),
        ("database.port", "70000"),
        ("database.user", " "),
        ("database.sslmode", "always"),
        ("driver.channelBinding", "perhaps"),
        ("database.query.timeout.ms", "soon"),
    ] {
        assert_eq!(parse(&[(key, value)]).unwrap_err().key, key, "{value}");
    }
}

#[test]
fn the_password_keeps_its_spaces_and_is_not_printed() {
    let settings = parse(&[("database.password", " hush "), ("database.sslpassword", "hush")]).unwrap();
    assert!(!format!("{settings} {settings:?}").contains("hush"));
    assert_eq!(settings.password.unwrap().expose(), " hush ");
}

#[test]
fn tls_mode_follows_driver_sslmode_and_sslfactory() {
    let mode = |pairs| parse(pairs).unwrap().tls.mode;
    assert_eq!(
        mode(&[("database.sslmode", "disable"), ("driver.sslmode", "require")]),
        TlsMode::Require
    );
    let verifying = ("database.sslfactory", "org.postgresql.ssl.DefaultJavaSSLFactory");
    let pairs = [("database.sslmode", "require"), verifying];
    assert_eq!(mode(&pairs), TlsMode::VerifyAuthority);
}

#[test]
fn statements_are_split_at_single_semicolons() {
    assert_eq!(split_statements(" a; b ';;' c;;;d; "), ["a", "b ';' c;", "d"]);
    assert!(split_statements("").is_empty());
}

#[test]
fn properties_without_effect_cause_warnings() {
    let settings = parse(&[
        ("database.socketFactory", "com.example.Factory"),
        ("driver.sslfactory", "com.example.Tls"),
        ("database.prepareThreshold", "0"),
        ("database.history.kafka.topic", "t"),
        ("database.tcpKeepAlive", "false"),
    ]);
    let settings = settings.unwrap();
    let keys = settings.warnings().iter().map(|warning| warning.key.as_str());
    assert_eq!(
        keys.collect::<Vec<_>>(),
        [
            "database.socketFactory",
            "database.prepareThreshold",
            "driver.sslfactory"
        ]
    );
    assert!(!settings.has_keepalive);
}

/// The allowlist is global, so it includes the hosts of the other tests.
#[test]
fn every_host_must_be_allowed_by_the_worker() {
    let allowed: hosts::AllowedHosts = "db,a,b,c,[::1],[::2]".parse().unwrap();
    allowed.enforce();
    let error = parse(&[("database.hostname", "a,elsewhere")]).unwrap_err();
    assert!(error.to_string().contains("elsewhere:5432"), "{error}");
    assert!(error.to_string().contains("connector.allowed.hosts"), "{error}");
}
