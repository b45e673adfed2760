//! Tests for the settings of `sasl.mechanism=GSSAPI`. The end-to-end tests perform the login.

use towpath_connect::ConfigMap;
use towpath_kafka_api::Client;

use crate::config::{ConfigError, Layer, Translated, translate};

const KEYTAB: &str = r#"useKeyTab=true keyTab="/k" principal="a@R" serviceName=kafka"#;

fn translated(prefix: &str, options: &str, more: &[(&str, &str)]) -> Result<Translated, ConfigError> {
    let jaas = format!("com.sun.security.auth.module.Krb5LoginModule required {options};");
    let login = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.jaas.config", &jaas),
    ];
    let settings: ConfigMap = login.iter().chain(more).copied().collect();
    let layer = Layer {
        prefix,
        settings: &settings,
    };
    translate(Client::Producer, &[], &[layer])
}

#[cfg(not(feature = "kerberos"))]
#[test]
fn missing_kerberos_support_error_names_the_cargo_feature() {
    let error = translated("producer.", KEYTAB, &[]).unwrap_err().to_string();
    assert!(error.contains("--features programs,kerberos"), "{error}");
}

#[cfg(feature = "kerberos")]
#[test]
fn kinit_command_settings_are_not_passed_to_librdkafka() {
    let done = translated("producer.", KEYTAB, &[("sasl.kerberos.kinit.cmd", "/opt/kinit")]).unwrap();
    let get = |name| done.librdkafka.get(&format!("sasl.kerberos.{name}"));
    assert_eq!(get("min.time.before.relogin"), Some("0"));
    assert_eq!(get("service.name"), Some("kafka"));
    assert_eq!(["kinit.cmd", "keytab", "principal"].map(get), [None; 3]);
}

#[cfg(feature = "kerberos")]
#[test]
fn incomplete_conflicting_or_connector_supplied_login_is_rejected() {
    let other_service = [("sasl.kerberos.service.name", "other")];
    for (prefix, options, more, expected) in [
        (
            "",
            "useKeyTab=true serviceName=kafka",
            &[][..],
            "`keyTab` and `principal`",
        ),
        (
            "",
            "useTicketCache=true",
            &[],
            "`sasl.kerberos.service.name`: must be set",
        ),
        (
            "",
            KEYTAB,
            &other_service,
            "must equal the JAAS option `serviceName`",
        ),
        (
            "producer.override.",
            KEYTAB,
            &[],
            "only if the worker configuration has",
        ),
    ] {
        let error = translated(prefix, options, more).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
