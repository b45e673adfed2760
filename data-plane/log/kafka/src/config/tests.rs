//! Tests for every row of the key table, and for rules that depend on several keys.

mod clients;
mod kerberos;
mod security;
mod transactions;

use towpath_connect::ConfigMap;
use towpath_kafka_api::Client;

use super::table::ROWS;
use super::{ConfigError, Layer, Translated, translate};

/// Translates `settings` as connector overrides.
fn overrides(client: Client, settings: &[(&str, &str)]) -> Result<Translated, ConfigError> {
    let mut map = ConfigMap::new();
    for (key, value) in settings {
        map.insert(*key, *value);
    }
    translate(
        client,
        &[],
        &[Layer {
            prefix: "x.override.",
            settings: &map,
        }],
    )
}

/// Translates one valid setting. Returns librdkafka's value for `name`, and the warnings.
fn one(client: Client, key: &str, value: &str, name: &str) -> (Option<String>, Vec<String>) {
    let done = overrides(client, &[(key, value)]).unwrap_or_else(|error| panic!("{key}={value}: {error}"));
    let warnings = done.warnings.iter().map(ToString::to_string).collect();
    (done.librdkafka.get(name).map(str::to_owned), warnings)
}

/// Returns the error messages for invalid settings.
fn problems(client: Client, settings: &[(&str, &str)]) -> Vec<String> {
    let error = overrides(client, settings).unwrap_err();
    error
        .problems
        .into_iter()
        .map(|problem| format!("{}: {}", problem.key, problem.reason()))
        .collect()
}

#[test]
fn translation_table_lists_exactly_the_kafka_client_keys() {
    for client in [Client::Producer, Client::Consumer, Client::Admin] {
        let mut kafkas: Vec<&str> = client.keys().keys().iter().map(|key| key.name.as_ref()).collect();
        let mut listed: Vec<&str> = ROWS
            .iter()
            .filter(|row| row.clients.contains(&client))
            .map(|row| row.key)
            .collect();
        kafkas.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, kafkas, "{client:?}");
    }
}

#[test]
fn later_config_layers_win_and_messages_name_the_prefixed_key() {
    let map = |pairs: &[(&str, &str)]| {
        let mut map = ConfigMap::new();
        pairs.iter().for_each(|(key, value)| map.insert(*key, *value));
        map
    };
    let worker = map(&[("linger.ms", "1"), ("batch.size", "7"), ("metric.reporters", "a")]);
    let own = map(&[("linger.ms", " 2 "), ("retries", "x"), ("nonsense", "1")]);
    let layers = |own| {
        [
            Layer {
                prefix: "producer.",
                settings: &worker,
            },
            Layer {
                prefix: "producer.override.",
                settings: own,
            },
        ]
    };

    let error = translate(Client::Producer, &[], &layers(&own))
        .unwrap_err()
        .to_string();
    let expected =
        "the settings of a Kafka client cannot be used: `producer.override.retries`: must be a whole number";
    assert_eq!(error, expected);

    let own = map(&[("linger.ms", " 2 "), ("nonsense", "1")]);
    let done = translate(
        Client::Producer,
        &[("linger.ms", "0"), ("acks", "all")],
        &layers(&own),
    )
    .unwrap();
    let values = ["linger.ms", "batch.size", "acks"].map(|name| done.librdkafka.get(name).unwrap());
    assert_eq!(values, ["2", "7", "-1"]);
    let keys: Vec<_> = done.warnings.iter().map(|warning| warning.key.as_str()).collect();
    assert_eq!(keys, ["producer.metric.reporters", "producer.override.nonsense"]);
}

#[test]
fn bootstrap_servers_override_without_a_port_is_rejected() {
    for wrong in ["nobroker", "a:1,b", "a:", ":1", "a:1,"] {
        let found = problems(Client::Producer, &[("bootstrap.servers", wrong)]);
        assert_eq!(found.len(), 1, "{wrong}");
        assert!(found[0].starts_with("x.override.bootstrap.servers: must be a list of `host:port`"));
    }
    for right in ["a:1, b:2", "[::1]:9092", "PLAINTEXT://a:9092"] {
        overrides(Client::Producer, &[("bootstrap.servers", right)]).unwrap();
    }
    let worker = [("bootstrap.servers", "localhost")];
    translate(Client::Producer, &worker, &[]).unwrap();
}

#[test]
fn debug_output_and_errors_hide_setting_values() {
    let secret = "hunter2";
    let jaas = format!("PlainLoginModule required username=\"{secret}\" password=\"{secret}\";");
    let settings = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", &jaas),
        ("ssl.key.password", secret),
        ("nonsense", secret),
    ];
    let done = overrides(Client::Producer, &settings).unwrap();
    assert_eq!(done.librdkafka.get("sasl.password"), Some(secret));
    assert!(!format!("{done:?}").contains(secret));

    let broken = format!("PlainLoginModule required username=\"{secret}\" password={secret} x");
    let settings = [
        settings[0],
        settings[1],
        ("sasl.jaas.config", &broken),
        ("linger.ms", secret),
        ("acks", secret),
    ];
    let error = overrides(Client::Producer, &settings).unwrap_err();
    assert_eq!(error.problems.len(), 3, "{error}");
    assert!(!error.to_string().contains(secret) && !format!("{error:?}").contains(secret));
}
