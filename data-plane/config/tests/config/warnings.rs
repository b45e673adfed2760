//! Tests of the warnings about unsupported settings. Each such setting is reported, and a new connector is rejected if
//! the setting would affect the written data.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use towpath_config::validation::{
    Options, Request, SettingsCheck, Validation, Warning, WarningKind, WorkerContext, validate_with,
};
use towpath_connect::config_def::{ConfigWarning, UnsupportedKey};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, ConnectorError};
use towpath_plugin_catalog::{Constructor, InstalledPlugin, InstalledPlugins};
use towpath_types::Implementation;

use crate::fixture::{self, JSON, config, source_config};

const FILTER: &str = "org.apache.kafka.connect.transforms.Filter";
const MIRROR: &str = "org.apache.kafka.connect.mirror.MirrorSourceConnector";
const REPLACE: &str = "org.apache.kafka.connect.transforms.ReplaceField$Value";
const TOMBSTONE: &str = "org.apache.kafka.connect.transforms.predicates.RecordIsTombstone";

fn partial_def() -> ConfigDef {
    ConfigDef::new()
        .define(ConfigKey::string("db.user").default_null())
        .define(ConfigKey::string("encrypt").default_null())
        .pass_through("db.")
        .unsupported(UnsupportedKey::ignored("cache.size", "there is no cache"))
        .unsupported(UnsupportedKey::blocking("encrypt", "records are not encrypted"))
        .warn_with(|config| {
            let quoted = |value| ConfigWarning::new("db.user", format!("`{value}` is ignored"));
            Vec::from_iter(config.get("db.user").map(quoted))
        })
}

/// Adds a source, a converter and a transform with unsupported keys, and sources that simulate JARs.
fn plugins() -> InstalledPlugins {
    let mut all = fixture::plugins().list(false).to_vec();
    let constructor = |name| fixture::plugins().find_any(name).unwrap().constructor.clone();
    let source = || constructor("FileStreamSource");
    let transform = Arc::new(|_: &ConfigMap| Err(ConnectorError::bug("only validated")));
    let converter = Arc::new(|_: &ConfigMap, _| Err(ConnectorError::bug("only validated")));
    let java_def = || ConfigDef::new().define(ConfigKey::string("database.hostname").default_null());
    all.extend([
        InstalledPlugin::new("test.Partial", "1", partial_def, source()),
        InstalledPlugin::new("test.Step", "1", partial_def, Constructor::Transform(transform)),
        InstalledPlugin::new(
            "test.Format",
            "1",
            partial_def,
            Constructor::Converter(converter.clone()),
        ),
        InstalledPlugin::new(
            "test.Dual",
            "1",
            partial_def,
            Constructor::Converter(converter.clone()),
        ),
        InstalledPlugin::new(
            "test.Dual",
            "undefined",
            java_def,
            Constructor::Converter(converter),
        )
        .in_java(),
        InstalledPlugin::new(MIRROR, "4.3.1", java_def, source()).in_java(),
        InstalledPlugin::new("test.Both", "1", partial_def, source()),
        InstalledPlugin::new("test.Both", "2", java_def, source()).in_java(),
        InstalledPlugin::new("test.Ported", env!("CARGO_PKG_VERSION"), partial_def, source()),
        InstalledPlugin::new("test.Ported", "10.8", java_def, source()).in_java(),
        InstalledPlugin::new("test.Jar", "1", java_def, source()).in_java(),
    ]);
    InstalledPlugins::of(all)
}

fn check(raw: &ConfigMap, resolved: &ConfigMap, worker: &Value) -> Vec<Warning> {
    let check = SettingsCheck {
        raw,
        resolved: Some(resolved),
        plugins: &plugins(),
        worker: WorkerContext {
            config: Some(&config(worker)),
            ..WorkerContext::default()
        },
    };
    check.warnings()
}

/// The warnings of a file source with these keys.
fn warnings(more: &Value) -> Vec<Warning> {
    let config = config(&source_config(more));
    check(&config, &config, &json!({}))
}

fn kinds(warnings: &[Warning]) -> Vec<(&str, WarningKind)> {
    warnings
        .iter()
        .map(|found| (found.key.as_str(), found.kind))
        .collect()
}

async fn validate(object: &Value, options: Options<'_>) -> Validation {
    let config = config(object);
    let request = Request {
        raw: &config,
        resolved: &config,
        timeout: Duration::from_secs(60),
    };
    validate_with(options, request, &plugins(), &fixture::worker())
        .await
        .unwrap()
}

#[test]
fn unknown_key_warning_suggests_the_intended_key() {
    for (key, advice) in [
        ("flie", "did you mean `file`?"),
        ("task.max", "did you mean `tasks.max`?"),
        ("errors.tolerence", "did you mean `errors.tolerance`?"),
        (
            "errors.deadletterqueue.topic.nam",
            "did you mean `errors.deadletterqueue.topic.name`?",
        ),
        (
            "producer.linger.ms",
            "did you mean `producer.override.linger.ms`?",
        ),
        ("topic.creation.group", "did you mean `topic.creation.groups`?"),
        (
            "topic.creation.big.partitions",
            "`topic.creation.groups` does not list `big`",
        ),
        (
            "transforms.drop.excludes",
            "did you mean `transforms.drop.exclude`?",
        ),
        (
            "transforms.dorp.exclude",
            "does not list `dorp`; did you mean `drop`?",
        ),
        ("predicates.p.negate", "unknown key of RecordIsTombstone"),
        (
            "value.converter.schema.enable",
            "did you mean `value.converter.schemas.enable`?",
        ),
        (
            "key.converter.schemas.enable",
            "set `key.converter` in the connector too",
        ),
        ("colour", "unknown key of FileStreamSourceConnector"),
    ] {
        let found = warnings(&json!({
            "transforms": "drop", "transforms.drop.type": REPLACE, "predicates": "p", "predicates.p.type": TOMBSTONE,
            "value.converter": JSON, key: "1",
        }));
        assert_eq!(kinds(&found), [(key, WarningKind::Unknown)]);
        assert!(found[0].message.contains(advice), "{found:?}");
    }
}

#[test]
fn misspelled_errors_key_gets_a_warning_for_java_connectors_too() {
    for (key, meant) in [
        (
            "errors.deadletterqueue.topic",
            "errors.deadletterqueue.topic.name",
        ),
        ("errors.retry.timeout.ms", "errors.retry.timeout"),
    ] {
        let found = warnings(&json!({"connector.class": "Jar", key: "1", "errors.max.retries": "1"}));
        assert_eq!(kinds(&found), [(key, WarningKind::Unknown)]);
        assert!(
            found[0].message.ends_with(&format!("did you mean `{meant}`?")),
            "{found:?}"
        );
    }
}

#[test]
fn java_options_get_a_warning_unless_the_connector_has_its_own_jvm() {
    let mut config = json!({"connector.class": "Jar", "java.options": "-Xmx2g"});
    assert_eq!(
        kinds(&warnings(&config)),
        [("java.options", WarningKind::Advisory)]
    );
    config["java.host"] = json!("own");
    assert_eq!(warnings(&config), []);
}

#[test]
fn consumer_override_gets_a_warning_if_the_source_has_no_consumer() {
    let key = "consumer.override.bootstrap.servers";
    let found = warnings(&json!({key: "other:9092"}));
    assert_eq!(kinds(&found), [(key, WarningKind::Advisory)]);
    assert!(
        found[0]
            .message
            .ends_with("did you mean `producer.override.bootstrap.servers`?"),
        "{found:?}"
    );
    assert_eq!(
        warnings(&json!({key: "other:9092", "offsets.storage.topic": "own"})),
        []
    );
    let exactly_once = SettingsCheck {
        raw: &config(&source_config(&json!({key: "other:9092"}))),
        resolved: None,
        plugins: &plugins(),
        worker: WorkerContext {
            is_exactly_once: true,
            ..WorkerContext::default()
        },
    };
    assert_eq!(exactly_once.warnings(), []);
}

#[test]
fn a_correct_configuration_has_no_warning() {
    let found = warnings(&json!({
        "file": "in", "errors.deadletterqueue.topic.name": "dead", "restart.policy": "none", "kcctl.source": "a/x",
        "transforms": "a, a.b", "transforms.a.type": FILTER, "transforms.a.predicate": "p", "transforms.a.negate": "true",
        "transforms.a.b.type": REPLACE, "transforms.a.b.blacklist": "x", "transforms.a.b.renames": "${topic}:y",
        "predicates": "p", "predicates.p.type": TOMBSTONE,
        "value.converter": JSON, "value.converter.schemas.enable": "false", "producer.override.linger.ms": "1",
        "topic.creation.groups": "g", "topic.creation.g.include": "x", "topic.creation.default.partitions": "1",
    }));
    assert_eq!(found, []);
}

#[test]
fn misspelled_filter_predicate_key_warns_of_typo_and_dropped_records() {
    let found = warnings(
        &json!({"transforms": "skip", "transforms.skip.type": FILTER, "transforms.skip.predicat": "p"}),
    );
    let messages: Vec<_> = found.iter().map(|found| &found.message).collect();
    assert_eq!(
        messages,
        [
            "unknown key, so it has no effect; did you mean `transforms.skip.predicate`?",
            "Filter without a predicate drops every record; set `transforms.skip.predicate`",
        ]
    );
}

#[test]
fn undeclared_keys_that_a_plugin_may_read_warn_only_if_likely_typos() {
    let java = warnings(&json!({
        "connector.class": "Jar", "database.ssl.mode": "x", "database.hostnme": "x", "errors.tolerence": "all",
        "tasks.max": "1", "task.max": "2",
    }));
    let mut keys: Vec<_> = java.iter().map(|found| &found.key).collect();
    keys.sort();
    assert_eq!(keys, ["database.hostnme", "errors.tolerence"]);
    let native = config(&json!({"connector.class": "Partial", "db.sslmode": "x", "db.usr": "x"}));
    assert_eq!(
        kinds(&check(&native, &native, &json!({}))),
        [("db.usr", WarningKind::Unknown)]
    );
}

#[tokio::test]
async fn unsupported_blocking_key_is_an_error_unless_already_accepted() {
    for prefix in ["", "transforms.s.", "value.converter."] {
        let (blocking, ignored) = (format!("{prefix}encrypt"), format!("{prefix}cache.size"));
        let object = json!({
            "name": "x", "connector.class": "Partial", "transforms": "s", "transforms.s.type": "test.Step",
            "value.converter": "test.Format", &blocking: "true", &ignored: "1",
        });
        let new = validate(&object, Options::default()).await;
        let mut error =
            format!("Invalid configuration {blocking}: this key is not supported: records are not encrypted");
        if prefix == "value.converter." {
            error += ". To run the Java class instead, put its jars on `plugin.path` and set \
                      `value.converter.plugin.version` to their version";
        }
        assert_eq!(new.infos.errors().collect::<Vec<_>>(), [error]);
        assert_eq!(new.infos.error_count, 1);

        let options = Options {
            accepted_keys: std::slice::from_ref(&blocking),
            ..Options::default()
        };
        let stored = validate(&object, options).await;
        assert_eq!(stored.infos.error_count, 0);
        let found = kinds(&stored.warnings);
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found.contains(&(&blocking, WarningKind::Blocking)), "{found:?}");
        assert!(found.contains(&(&ignored, WarningKind::Advisory)), "{found:?}");
    }
}

#[tokio::test]
async fn new_connector_with_a_blocking_key_falls_back_to_the_java_plugin() {
    let object = json!({"name": "x", "connector.class": "test.Both", "encrypt": "true"});
    let found = validate(&object, Options::default()).await;
    assert_eq!(
        (found.implementation, found.infos.error_count),
        (Some(Implementation::Java), 0)
    );
}

#[tokio::test]
async fn aws_login_of_a_java_driver_keeps_the_installed_jar() {
    for (url, is_java) in [
        ("jdbc:aws-wrapper:mysql://h/d?wrapperPlugins=iam&password=x", true),
        (
            "jdbc:mariadb://h/d?credentialType=AWS-IAM&trustStorePassword=x",
            true,
        ),
        ("jdbc:mariadb://h/d?credentialType=AWS-IAM&password=x", false),
        ("jdbc:mysql://h/d?wrapperPlugins=iam", false),
    ] {
        let object = json!({"name": "x", "connector.class": "test.Both", "connection.url": url});
        let found = validate(&object, Options::default()).await;
        assert_eq!(
            found.implementation == Some(Implementation::Java),
            is_java,
            "{url}"
        );
    }
}

#[test]
fn the_workers_converter_is_checked_only_for_a_connector_that_uses_it() {
    let worker = json!({"value.converter": "test.Format", "value.converter.cache.size": "1", "value.converter.encrypt": "true"});
    let inheriting = config(&source_config(&json!({"value.converter.cache.size": "1"})));
    assert_eq!(
        kinds(&check(&inheriting, &inheriting, &worker)),
        [
            ("value.converter.cache.size", WarningKind::Worker),
            ("value.converter.encrypt", WarningKind::Blocking),
        ]
    );
    let own = config(&source_config(&json!({"value.converter": JSON})));
    assert_eq!(check(&own, &own, &worker), []);
}

#[test]
fn unresolved_reference_warning_names_the_key_but_not_the_value() {
    let worker = json!({"config.providers": "env", "config.providers.env.class": "EnvVar"});
    for (value, reason) in [
        ("${env:MISSING}", "config provider `env` has no value"),
        ("pa${ssw:MISSING}rd", "does not list its provider"),
    ] {
        let config = config(&source_config(&json!({"file": value})));
        let found = check(&config, &config, &worker);
        assert_eq!(kinds(&found), [("file", WarningKind::Unresolved)]);
        let message = &found[0].message;
        assert!(message.contains(reason), "{message}");
        assert!(
            !message.contains("MISSING") && !message.contains("ssw"),
            "{message}"
        );
    }
}

#[test]
fn plugin_warning_shows_the_placeholder_instead_of_the_resolved_value() {
    let with = |user| config(&json!({"connector.class": "Partial", "db.user": user}));
    let found = check(&with("${env:USER}"), &with("alice"), &json!({}));
    assert_eq!(kinds(&found), [("db.user", WarningKind::Advisory)]);
    assert_eq!(found[0].message, "`${env:USER}` is ignored");
}

#[test]
fn replace_field_blacklist_gets_a_warning_if_exclude_overrides_it() {
    let found = warnings(&json!({
        "transforms": "r", "transforms.r.type": REPLACE, "transforms.r.blacklist": "a", "transforms.r.exclude": "b",
    }));
    assert_eq!(kinds(&found), [("transforms.r.blacklist", WarningKind::Unknown)]);
}

#[tokio::test]
async fn java_plugin_version_does_not_block_a_native_connector() {
    let key = "connector.plugin.version";
    let ported = |version: &str| json!({"name": "x", "connector.class": "test.Ported", key: version});
    let native = validate(&ported("10.7"), Options::default()).await;
    assert_eq!(
        (native.infos.error_count, native.implementation),
        (0, Some(Implementation::Native))
    );
    assert_eq!(kinds(&native.warnings), [(key, WarningKind::Advisory)]);

    let installed = validate(&ported("10.8"), Options::default()).await;
    assert_eq!(
        (installed.implementation, installed.warnings),
        (Some(Implementation::Java), vec![])
    );

    let runs_in_java = Options {
        kept: Some(Implementation::Java),
        ..Options::default()
    };
    assert_eq!(validate(&ported("10.7"), runs_in_java).await.infos.error_count, 2);
}

#[tokio::test]
async fn rejected_converter_setting_names_the_key_that_selects_the_jar() {
    let mut object =
        source_config(&json!({"value.converter": "test.Dual", "value.converter.encrypt": "true"}));
    let native = validate(&object, Options::default()).await;
    let errors: Vec<_> = native.infos.errors().collect();
    let advice = "instead, set `value.converter.plugin.version=undefined`";
    assert!(
        matches!(errors[..], [error] if error.ends_with(advice)),
        "{errors:?}"
    );

    object["value.converter.plugin.version"] = json!("undefined");
    let java = validate(&object, Options::default()).await;
    assert_eq!((java.infos.error_count, java.warnings), (0, Vec::new()));
}

#[test]
fn default_converter_is_checked_as_native_even_if_the_worker_names_the_jar_version() {
    let worker = json!({
        "value.converter": "test.Dual", "value.converter.encrypt": "true", "value.converter.plugin.version": "undefined",
    });
    let inheriting = config(&source_config(&json!({})));
    let found = check(&inheriting, &inheriting, &worker);
    assert_eq!(
        kinds(&found),
        [("value.converter.encrypt", WarningKind::Blocking)]
    );
    assert!(
        found[0]
            .message
            .contains("copy the `value.converter` keys into the connector")
    );
}

#[test]
fn string_converter_rejects_an_encoding_that_only_java_would_apply() {
    for (key, value, is_rejected) in [
        ("value.converter.converter.encoding", "windows-1252", true),
        ("value.converter.converter.encoding", "latin1", false),
        ("value.converter.value.serializer.encoding", "UTF-16", true),
        ("value.converter.value.serializer.encoding", "UTF-8", false),
    ] {
        let found = warnings(&json!({"value.converter": "StringConverter", key: value}));
        let expected = Vec::from_iter(is_rejected.then_some((key, WarningKind::Blocking)));
        assert_eq!(kinds(&found), expected, "{value}");
    }
}

#[test]
fn mirror_maker_default_for_compression_gets_a_warning() {
    let compression = "producer.override.compression.type";
    let none = json!({});
    for (more, worker, expected) in [
        (&none, &none, &[compression][..]),
        (&json!({compression: "none"}), &none, &[]),
        (&none, &json!({"producer.compression.type": "lz4"}), &[]),
        // This key does not reach the client that copies the records.
        (
            &json!({"producer.compression.type": "lz4"}),
            &none,
            &[compression],
        ),
    ] {
        let mut config = config(more);
        config.insert("connector.class", MIRROR);
        let mut found = check(&config, &config, worker);
        found.retain(|warning| warning.kind == WarningKind::Advisory);
        let keys: Vec<_> = found.iter().map(|warning| warning.key.as_str()).collect();
        assert_eq!(keys, expected, "{more} {worker}");
    }
}

#[test]
fn value_filter_gets_a_warning_only_in_a_copy() {
    let by_value = "io.confluent.connect.transforms.Filter$Value";
    for (class, is_copy, expected) in [(by_value, true, 1), (by_value, false, 0), (FILTER, true, 0)] {
        let mut found = warnings(&json!({
            "auto.backfill": is_copy.to_string(), "transforms": "a, b", "transforms.b.type": class,
        }));
        found.retain(|warning| warning.message.contains("stays in the target"));
        assert_eq!(found.len(), expected, "{class} {is_copy}");
    }
}
