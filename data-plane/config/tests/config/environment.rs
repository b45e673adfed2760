//! Tests how the variables of Confluent's and Debezium's images become worker keys.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use towpath_config::environment::{
    DEBEZIUM_FILE, Image, Merged, convert_rest_keys, merge, merge_with_mounted, to_properties,
};
use towpath_connect::{ConfigMap, properties};

const CONFLUENT: (&str, &str) = ("CONNECT_BOOTSTRAP_SERVERS", "broker:29092");
const TOPICS: [(&str, &str); 2] = [("CONFIG_STORAGE_TOPIC", "c"), ("OFFSET_STORAGE_TOPIC", "o")];
const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

fn merged(file: &str, variables: &[(&str, &str)]) -> Option<Merged> {
    let variables = variables.iter();
    let variables = variables.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    merge(&properties::parse(file).unwrap(), &variables.collect())
}

fn debezium(file: &str, variables: &[(&str, &str)]) -> Merged {
    merged(file, &[&TOPICS[..], variables].concat()).unwrap()
}

#[test]
fn variable_names_follow_the_rules_of_their_image() {
    let variables = [("CONNECT_A_B__C___D-E", "1")];
    let confluent = merged("", &[CONFLUENT, variables[0]]).unwrap();
    assert_eq!(confluent.config.get("a.b_c-d-e"), Some("1"));
    assert_eq!(debezium("", &variables).config.get("a.b..c...d-e"), Some("1"));
}

#[test]
fn variable_values_have_the_escapes_of_a_properties_file() {
    for (value, expected) in [
        (
            "Module required \\\n  user=\"a\\\\b\";\n",
            "Module required user=\"a\\b\";",
        ),
        ("-----BEGIN\nabc\n-----END", "-----BEGIN\nabc\n-----END"),
        ("", ""),
    ] {
        let merged = merged("", &[CONFLUENT, ("CONNECT_X", value)]).unwrap();
        assert_eq!(merged.config.get("x"), Some(expected));
    }
}

#[test]
fn complete_file_is_unaffected_by_unrelated_or_referenced_variables() {
    let unrelated = [
        ("BOOTSTRAP_SERVERS", "a:1"),
        ("GROUP_ID", "g"),
        ("CONNECT_PORT", "tcp://10.0.0.1:8083"),
        ("CONNECT_PASSWORD", "secret"),
    ];
    assert!(merged("bootstrap.servers=${env:BOOTSTRAP_SERVERS}", &unrelated).is_none());
    assert!(merged("bootstrap.servers=${env:CONNECT_BOOTSTRAP_SERVERS}", &[CONFLUENT]).is_none());
    assert!(merged("", &unrelated[1..]).is_none());
    assert_eq!(merged("", &unrelated).unwrap().image, Image::Debezium);
}

#[test]
fn file_takes_precedence_and_turns_off_the_defaults_if_it_names_the_brokers() {
    let variables = [("GROUP_ID", "from-variable"), ("SHUTDOWN_TIMEOUT", "7")];
    let partial = debezium("group.id=from-file", &variables);
    assert_eq!(partial.config.get("group.id"), Some("from-file"));
    assert_eq!(partial.overridden, ["GROUP_ID"]);
    assert_eq!(partial.config.get("key.converter"), Some(JSON));
    assert_eq!(partial.config.get("offset.storage.replication.factor"), Some("1"));

    let complete = debezium("bootstrap.servers=a:1", &variables);
    assert_eq!(
        complete.config.get("task.shutdown.graceful.timeout.ms"),
        Some("7")
    );
    assert_eq!(complete.config.get("key.converter"), None);
    assert!(complete.from_defaults.is_empty());
}

#[test]
fn mounted_file_applies_where_debeziums_start_script_keeps_it() {
    let variables = [TOPICS[0], TOPICS[1], ("CONNECT_CLIENT_ID", "variable")];
    let variables = variables
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();
    for (key, value, expected) in [
        ("value.converter.schemas.enable", "false", Some("false")),
        ("ssl.key.password", "a\\b", Some("a\\b")),
        ("offset.storage.replication.factor", "3", Some("3")),
        ("status.storage.topic", "s", Some("s")),
        ("key.converter", JSON, Some(JSON)),
        ("client.id", "file", Some("variable")),
        ("value.converter", "StringConverter", Some(JSON)),
        ("group.id", "connect-cluster", Some("1")),
        ("plugin.path", "/plugins", Some("/kafka/connect")),
        // The script leaves the previous container's address in the file.
        ("rest.host.name", "172.17.0.5", None),
    ] {
        let mut mounted = ConfigMap::default();
        mounted.insert(key, value);
        let merged = merge_with_mounted(&ConfigMap::default(), &variables, &mounted).unwrap();
        assert_eq!(merged.config.get(key), expected, "{key}");
        let is_reported = merged.overridden.contains(&format!("{key} in {DEBEZIUM_FILE}"));
        assert_eq!(is_reported, expected != Some(value), "{key}");
    }
}

#[test]
fn service_links_set_no_keys_but_name_debeziums_brokers() {
    let links = [
        ("CONNECT_PORT", "tcp://10.0.0.1:8083"),
        ("CONNECT_PORT_8083_TCP_ADDR", "10.0.0.1"),
        ("CONNECT_SERVICE_HOST", "10.0.0.1"),
        ("CONNECT_SERVICE_PORT_HTTP", "8083"),
        ("CONNECT_REST_PORT", "tcp://10.0.0.2:80"),
        ("CONNECT_REST_ADVERTISED_PORT", "80"),
        ("KAFKA_PORT", "tcp://10.0.0.3:9092"),
        ("KAFKA_PORT_9092_TCP", "tcp://10.0.0.3:9092"),
    ];
    let merged = debezium("", &links);
    let expected = [
        "config.storage.topic",
        "offset.storage.topic",
        "rest.advertised.port",
    ];
    assert_eq!(merged.from_variables, expected);
    assert_eq!(merged.config.get("bootstrap.servers"), Some("10.0.0.3:9092"));
}

#[test]
fn debeziums_own_converter_variables_decide_the_record_format() {
    let merged = debezium("", &[("CONNECT_VALUE_CONVERTER", "Other")]);
    assert_eq!(merged.config.get("value.converter"), Some(JSON));
    assert_eq!(merged.overridden, ["CONNECT_VALUE_CONVERTER"]);

    let config = debezium("", &[("APICURIO_REGISTRY", "http://r")]).config;
    assert!(config.get("key.converter").unwrap().starts_with("io.apicurio."));
    assert_eq!(
        config.get("value.converter.apicurio.registry.url"),
        Some("http://r")
    );
}

#[test]
fn variables_that_set_no_key_are_reported_or_set_log_levels() {
    let monitoring = "io.confluent.monitoring.clients.interceptor.MonitoringProducerInterceptor";
    let variables = [
        CONFLUENT,
        (
            "CONNECT_CONSUMER_INTERCEPTOR_CLASSES",
            &format!("{monitoring}, my.Own"),
        ),
        ("CONNECT_CUB_KAFKA_TIMEOUT", "300"),
        ("CONNECT_INTERNAL_KEY_CONVERTER", JSON),
        (
            "CONNECT_LOG4J_LOGGERS",
            "io.debezium=debug, org.reflections=ERROR",
        ),
        ("CONNECT_LOG4J_ROOT_LOGLEVEL", "warn"),
        ("CONNECT_PRODUCER_INTERCEPTOR_CLASSES", monitoring),
        ("ENABLE_JOLOKIA", "false"),
        ("KAFKA_HEAP_OPTS", "-Xmx2g"),
    ];
    let merged = merged("", &variables).unwrap();
    assert_eq!(
        merged.from_variables,
        ["bootstrap.servers", "consumer.interceptor.classes"]
    );
    assert_eq!(merged.config.get("consumer.interceptor.classes"), Some("my.Own"));
    assert_eq!(merged.unneeded.len(), 4, "{:?}", merged.unneeded);
    assert_eq!(merged.for_jvm, ["KAFKA_HEAP_OPTS"]);
    assert_eq!(
        format!("{:?}", merged.log_levels),
        r#"{"io.debezium": "DEBUG", "org.reflections": "ERROR", "root": "WARN"}"#
    );
}

#[test]
fn rest_port_becomes_a_listener_unless_listeners_is_set() {
    let listeners = |file: &str| {
        let mut config = properties::parse(file).unwrap();
        let converted = convert_rest_keys(&mut config).map_err(|error| error.to_string());
        converted.map(|()| config.remove("listeners").unwrap_or_default())
    };
    assert_eq!(listeners("").unwrap(), "");
    assert_eq!(listeners("rest.port=28083").unwrap(), "http://:28083");
    assert_eq!(listeners("rest.host.name=h").unwrap(), "http://h:8083");
    assert_eq!(
        listeners("rest.port=1\nlisteners=https://:2").unwrap(),
        "https://:2"
    );
    assert!(listeners("rest.port=http").unwrap_err().contains("`rest.port`"));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn confluent_name_can_express_any_key(key in "[a-z0-9]{1,3}([._-][a-z0-9]{1,3}){0,5}") {
        let name = key.replace('_', "__").replace('-', "___").replace('.', "_").to_uppercase();
        let merged = merged("", &[CONFLUENT, (&format!("CONNECT_X_{name}"), "1")]).unwrap();
        prop_assert_eq!(merged.config.get(&format!("x.{key}")), Some("1"));
    }

    #[test]
    fn merged_configuration_round_trips_through_a_properties_file(name in "(?s).+", value in "(?s).*") {
        let config: ConfigMap = merged("", &[CONFLUENT, (&format!("CONNECT_{name}"), &value)]).unwrap().config;
        prop_assert_eq!(properties::parse(&to_properties(&config)).unwrap(), config);
    }
}
