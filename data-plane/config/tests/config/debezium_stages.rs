//! Tests the warnings for Debezium's native transforms, and for the delegate of BinaryDataConverter.

use serde_json::{Value, json};
use towpath_config::validation::{SettingsCheck, Warning, WarningKind, WorkerContext};
use towpath_connect::{ConfigDef, ConfigKey, PluginKind};
use towpath_plugin_catalog::{InstalledPlugin, InstalledPlugins};

use crate::fixture::{JSON, ROUTER, config, plugins, source_config};

const ZONE: &str = "io.debezium.transforms.TimezoneConverter";
const BINARY: &str = "io.debezium.converters.BinaryDataConverter";
const DELEGATE: &str = "value.converter.delegate.converter.type";

/// Returns the warnings of a file source with these keys, on a worker that has this version of Debezium's JAR.
fn warnings(jar: &str, more: &Value) -> Vec<(String, WarningKind)> {
    let found = warnings_on(&json!({}), jar, more).into_iter();
    found.map(|warning| (warning.key, warning.kind)).collect()
}

fn warnings_on(worker: &Value, jar: &str, more: &Value) -> Vec<Warning> {
    let native = plugins();
    let like = |kind, class| native.find(kind, class).unwrap().constructor.clone();
    let transform = || like(PluginKind::Transformation, ROUTER);
    let delegating = || ConfigDef::new().define(ConfigKey::string("delegate.converter.type").default_null());
    let mut all = native.list(false).to_vec();
    all.extend([
        InstalledPlugin::new(ZONE, "1", ConfigDef::new, transform()),
        InstalledPlugin::new(ZONE, jar, ConfigDef::new, transform()).in_java(),
        InstalledPlugin::new("test.Binary", "1", delegating, like(PluginKind::Converter, JSON)),
        InstalledPlugin::new(BINARY, "1", ConfigDef::new, like(PluginKind::Converter, JSON)),
        InstalledPlugin::new(BINARY, jar, ConfigDef::new, like(PluginKind::Converter, JSON)).in_java(),
    ]);
    let worker = config(worker);
    let config = config(&source_config(more));
    let check = SettingsCheck {
        raw: &config,
        resolved: Some(&config),
        plugins: &InstalledPlugins::of(all),
        worker: WorkerContext {
            config: Some(&worker),
            ..WorkerContext::default()
        },
    };
    check.warnings()
}

#[test]
fn native_transform_that_replaces_an_older_jar_gets_a_warning() {
    let mut object = json!({"transforms": "t", "transforms.t.type": ZONE});
    assert_eq!(warnings("3.7.1.Final", &object), []);
    let expected = ("transforms.t.type".to_owned(), WarningKind::Advisory);
    assert_eq!(warnings("3.1.3.Final", &object), [expected]);
    object["debezium.version"] = "3.1".into();
    assert_eq!(warnings("3.1.3.Final", &object), []);
}

#[test]
fn delegate_converter_has_its_class_and_keys_checked() {
    let (known, unknown) = (
        format!("{DELEGATE}.schemas.enable"),
        format!("{DELEGATE}.schema.enable"),
    );
    let object =
        json!({"value.converter": "test.Binary", DELEGATE: JSON, &known: "false", &unknown: "false"});
    assert_eq!(warnings("1", &object), [(unknown, WarningKind::Unknown)]);
    let object = json!({"value.converter": "test.Binary", DELEGATE: "test.Absent"});
    assert_eq!(
        warnings("1", &object),
        [(DELEGATE.to_owned(), WarningKind::Blocking)]
    );
}
