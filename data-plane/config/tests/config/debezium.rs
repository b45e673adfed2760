//! Tests the choice between a native Debezium connector and Debezium's JAR. The file connectors stand in for both.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use towpath_config::secrets::SecretScope;
use towpath_config::tenant::{Allowlists, Tenant};
use towpath_config::validation::{Mode, Options, Request, Validation, validate_with};
use towpath_connect::config_def::{ConfigValue, Validator};
use towpath_connect::{ConfigDef, ConfigKey, UnsupportedKey, hosts};
use towpath_plugin_catalog::{InstalledPlugin, InstalledPlugins};
use towpath_types::Implementation::{self, Java, Native};

use crate::fixture::{config, plugins, source, worker};

const CLASS: &str = "io.debezium.connector.postgresql.PostgresConnector";
const OLD: &str = "3.1.3.Final";
const NEW: &str = "3.7.1.Final";

#[derive(Clone, Copy, Default)]
struct Worker {
    jar: Option<&'static str>,
    is_standalone: bool,
    is_sink: bool,
    kept: Option<Implementation>,
    has_tenant: bool,
}

/// Reports a forbidden host in words of its own, as a plugin may.
fn check_host(_key: &str, value: &ConfigValue) -> Result<(), String> {
    let ConfigValue::String(host) = value else {
        return Ok(());
    };
    hosts::check(Some(host), Some(5432)).map_err(|_| "choose another server".to_owned())
}

fn tenant() -> Arc<Tenant> {
    Arc::new(Tenant {
        name: "shop".to_owned(),
        allow: Allowlists {
            classes: vec!["*".to_owned()],
            java_classes: vec![CLASS.to_owned()],
            hosts: vec!["listed.invalid".to_owned()],
            ..Allowlists::default()
        },
    })
}

fn with_jar(version: &'static str) -> Worker {
    Worker {
        jar: Some(version),
        ..Worker::default()
    }
}

impl Worker {
    fn plugins(self) -> InstalledPlugins {
        let class = if self.is_sink {
            "FileStreamSink"
        } else {
            "FileStreamSource"
        };
        let file = plugins().find_connector(class).unwrap().clone();
        let native = || {
            let release = ConfigKey::string("debezium.version").default_null();
            let host = ConfigKey::string("database.hostname").default_null();
            let plugin = ConfigKey::string("plugin.name").default("pgoutput");
            ConfigDef::new()
                .unsupported(UnsupportedKey::ignored("max.queue.size", "there is no queue"))
                .unsupported(UnsupportedKey::blocking("post.processors", "it needs Java"))
                .define(release)
                .define(host.valid(Validator::Custom(check_host)))
                .define(ConfigKey::string("offsets.table").default(""))
                .define(ConfigKey::string("change.events.evolve").default("false"))
                .define(
                    ConfigKey::string("database.user")
                        .default("cdc")
                        .valid(Validator::OneOf(&["cdc"])),
                )
                .define(plugin.valid(Validator::OneOf(&["pgoutput"])))
        };
        let java = || {
            let keys = ["converters", "max.queue.size", "post.processors"]
                .map(|name| ConfigKey::string(name).default_null());
            keys.into_iter().fold(ConfigDef::new(), ConfigDef::define)
        };
        let mut all = plugins().list(false).to_vec();
        all.push(InstalledPlugin::new(
            CLASS,
            env!("CARGO_PKG_VERSION"),
            native,
            file.constructor.clone(),
        ));
        all.extend(
            self.jar
                .map(|version| InstalledPlugin::new(CLASS, version, java, file.constructor).in_java()),
        );
        InstalledPlugins::of(all)
    }

    async fn validate(self, more: Value) -> Validation {
        let mut config = config(&more);
        config.insert("name", "shop");
        config.insert("connector.class", CLASS);
        if self.is_sink {
            config.insert("topics", "orders");
        }
        let mut worker = worker();
        if self.is_standalone {
            worker.mode = Mode::Standalone;
        }
        let request = Request {
            raw: &config,
            resolved: &config,
            timeout: Duration::from_secs(60),
        };
        let tenant = self.has_tenant.then(tenant);
        let options = Options {
            kept: self.kept,
            tenant: tenant.as_deref(),
            ..Options::default()
        };
        let scope = SecretScope::request().with_tenant(tenant.as_ref());
        scope
            .around(validate_with(options, request, &self.plugins(), &worker))
            .await
            .unwrap()
    }

    async fn choice(self, more: Value) -> Implementation {
        let validation = self.validate(more).await;
        assert_eq!(validation.infos.errors().next(), None);
        validation.implementation.unwrap()
    }
}

#[tokio::test]
async fn new_connector_is_native_unless_its_format_or_settings_need_the_jar() {
    for (worker, config, expected) in [
        (Worker::default(), json!({}), Native),
        (with_jar(NEW), json!({}), Native),
        (with_jar(OLD), json!({}), Java),
        (with_jar(OLD), json!({"debezium.version": "3.1"}), Native),
        (with_jar(NEW), json!({"max.queue.size": "1"}), Native),
        (with_jar(NEW), json!({"post.processors": "again"}), Java),
        (with_jar(NEW), json!({"converters": "isbn"}), Java),
        (with_jar(NEW), json!({"plugin.name": "decoderbufs"}), Java),
    ] {
        assert_eq!(
            worker.choice(config.clone()).await,
            expected,
            "{config} {:?}",
            worker.jar
        );
    }
}

#[tokio::test]
async fn new_sink_is_native_beside_a_3_1_jar_regardless_of_debezium_version() {
    let sink = |jar| Worker {
        is_sink: true,
        ..with_jar(jar)
    };
    let standalone = Worker {
        is_standalone: true,
        ..sink(OLD)
    };
    let stored = Worker {
        kept: Some(Java),
        ..sink(OLD)
    };
    for (worker, expected) in [
        (sink(OLD), Native),
        (sink(NEW), Java),
        (standalone, Java),
        (stored, Java),
    ] {
        assert_eq!(worker.choice(json!({})).await, expected);
        assert_eq!(worker.choice(json!({"debezium.version": "3.1"})).await, expected);
        assert_eq!(worker.choice(json!({"java.host": "none"})).await, Native);
    }
}

#[tokio::test]
async fn sink_key_that_the_jar_would_ignore_is_reported() {
    let sink = |jar| Worker {
        is_sink: true,
        ..with_jar(jar)
    };
    let standalone = Worker {
        is_standalone: true,
        ..sink(OLD)
    };
    let stored = Worker {
        kept: Some(Java),
        ..sink(OLD)
    };
    for (key, default) in [("offsets.table", ""), ("change.events.evolve", "false")] {
        for (worker, config, words) in [
            (sink(NEW), json!({key: "true"}), [key, "`java.host=none`"]),
            (standalone, json!({key: "true"}), [key, "`java.host=none`"]),
            (
                sink(OLD),
                json!({key: "true", "java.host": "shared"}),
                [key, "`java.host=none`"],
            ),
            (
                sink(OLD),
                json!({key: "true", "plugin.name": "other"}),
                ["plugin.name", "pgoutput"],
            ),
        ] {
            let refused = worker.validate(config).await;
            let errors: Vec<_> = refused.infos.errors().collect();
            assert!(
                matches!(errors[..], [error] if words.iter().all(|word| error.contains(word))),
                "{errors:?}"
            );
        }
        assert_eq!(sink(OLD).choice(json!({key: "true"})).await, Native);
        assert_eq!(
            sink(NEW).choice(json!({key: "true", "java.host": "none"})).await,
            Native
        );
        assert_eq!(sink(NEW).choice(json!({key: default})).await, Java);
        assert_eq!(stored.choice(json!({key: "true"})).await, Java);
        let warnings = stored.validate(json!({key: "true"})).await.warnings;
        assert!(warnings.iter().any(|warning| warning.key == key), "{warnings:?}");
    }
}

#[tokio::test]
async fn rejected_database_user_does_not_cause_a_fallback_to_the_jar() {
    let refused = with_jar(NEW).validate(json!({"database.user": "reader"})).await;
    let errors: Vec<_> = refused.infos.errors().collect();
    assert!(
        matches!(errors[..], [error] if error.contains("database.user")),
        "{errors:?}"
    );
}

#[tokio::test]
async fn unsupported_key_is_named_in_an_error_if_no_jar_is_installed() {
    for is_standalone in [false, true] {
        let worker = Worker {
            is_standalone,
            ..Worker::default()
        };
        let refused = worker.validate(json!({"post.processors": "again"})).await;
        let errors: Vec<_> = refused.infos.errors().collect();
        assert!(
            errors.len() == 1 && errors[0].contains("post.processors"),
            "{errors:?}"
        );
    }
}

#[tokio::test]
async fn a_connector_that_ran_in_java_stays_there_until_it_is_switched() {
    let stored = Worker {
        kept: Some(Java),
        ..with_jar(NEW)
    };
    let standalone = Worker {
        is_standalone: true,
        ..with_jar(NEW)
    };
    for worker in [stored, standalone] {
        assert_eq!(worker.choice(json!({})).await, Java);
        assert_eq!(worker.choice(json!({"java.host": "none"})).await, Native);
    }
    assert_eq!(stored.choice(json!({"debezium.version": "3.7"})).await, Java);
    assert_eq!(
        standalone.choice(json!({"debezium.version": "3.7"})).await,
        Native
    );
}

#[tokio::test]
async fn switch_to_native_from_an_older_jar_requires_debezium_version() {
    let refused = with_jar(OLD).validate(json!({"java.host": "none"})).await;
    let errors: Vec<_> = refused.infos.errors().collect();
    let advice = "set `debezium.version` to `3.1.3.Final`";
    assert!(errors.len() == 1 && errors[0].contains(advice), "{errors:?}");
    let named = json!({"java.host": "none", "debezium.version": "3.7"});
    assert_eq!(with_jar(OLD).choice(named).await, Native);
}

#[tokio::test]
async fn jar_that_differs_from_debezium_version_gets_a_warning() {
    for (jar, count) in [(OLD, 0), (NEW, 1)] {
        let config = json!({"debezium.version": "3.1", "converters": "isbn"});
        let warnings = with_jar(jar).validate(config).await.warnings;
        let about_release = warnings
            .iter()
            .filter(|warning| warning.key == "debezium.version");
        assert_eq!(about_release.count(), count, "{warnings:?}");
    }
}

#[tokio::test]
async fn stored_native_connector_stays_native_when_a_matching_jar_is_added() {
    let config = json!({"connector.plugin.version": NEW});
    assert_eq!(with_jar(NEW).choice(config.clone()).await, Java);
    let stored = Worker {
        kept: Some(Native),
        ..with_jar(NEW)
    };
    assert_eq!(stored.choice(config).await, Native);
}

#[test]
fn debezium_version_is_validated_for_any_connector() {
    assert_eq!(source(json!({"debezium.version": "2.5.4.Final"})).count(), 0);
    assert_eq!(
        source(json!({"debezium.version": "latest"}))
            .errors("debezium.version")
            .len(),
        1
    );
}

#[tokio::test]
async fn connector_with_a_forbidden_host_does_not_fall_back_to_the_jar() {
    let worker = Worker {
        has_tenant: true,
        ..with_jar(NEW)
    };
    for (key, allowed, forbidden) in [
        ("database.hostname", "listed.invalid", "unlisted.invalid"),
        (
            "other.bootstrap.servers",
            "listed.invalid:9092",
            "unlisted.invalid:9092",
        ),
    ] {
        // The native connector rejects this plugin, so an allowed host leads to the JAR.
        let config = |host| json!({"plugin.name": "decoderbufs", key: host});
        assert_eq!(worker.choice(config(allowed)).await, Java, "{key}");

        let refused = worker.validate(config(forbidden)).await;
        assert_eq!(refused.implementation, Some(Native), "{key}");
        assert_ne!(refused.infos.error_count, 0, "{key}");
    }
}
