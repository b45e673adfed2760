//! Tests of a tenant's allowlists in validation, secrets, hosts and `topics.regex`.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use towpath_config::secrets::SecretScope;
use towpath_config::tenant::{Allowlists, Tenant};
use towpath_config::validation::{Options, Request, WorkerContext, validate_with};
use towpath_connect::target::TargetDeclaration;
use towpath_connect::{ConfigDef, ConfigMap, Pattern, PluginKind, hosts, identities};
use towpath_kafka_api::Subscription;
use towpath_plugin_catalog::{InstalledPlugin, InstalledPlugins};

use crate::fixture::{JSON, ROUTER, config, plugins, worker};

fn orders() -> Tenant {
    let list = |entries: &[&str]| entries.iter().map(|&entry| entry.to_owned()).collect();
    Tenant {
        name: "orders".to_owned(),
        allow: Allowlists {
            topics: list(&["orders.*"]),
            read_only_topics: list(&["customers"]),
            groups: list(&["orders-*"]),
            classes: list(&["*", "FileStreamSinkConnector"]),
            java_classes: list(&["Trusted", "*.FileStreamSourceConnector"]),
            secrets: list(&["file:/orders/*"]),
            files: list(&["/orders/*"]),
            hosts: list(&["db:5432"]),
            client_overrides: list(&["ssl.truststore.*"]),
            identities: list(&["arn:aws:iam::1:role/orders-*"]),
        },
    }
}

fn worker_config() -> ConfigMap {
    config(
        &json!({"bootstrap.servers": "kafka:9092", "config.providers": "file", "config.providers.file.class": "File"}),
    )
}

/// Validates an allowed file sink with these keys added.
async fn errors(more: Value) -> Vec<String> {
    let native = plugins();
    let file = native.find_connector("FileStreamSink").unwrap();
    let router = native.find(PluginKind::Transformation, ROUTER).unwrap();
    let mut all = native.list(false).to_vec();
    for (class, like) in [
        ("a.Mirror", file),
        (file.class, file),
        ("a.Script", router),
        ("a.Format", native.find(PluginKind::Converter, JSON).unwrap()),
        ("a.Trusted", file),
    ] {
        all.push(InstalledPlugin::new(class, "9", ConfigDef::new, like.constructor.clone()).in_java());
    }
    let mut object = json!({"name": "x", "connector.class": "FileStreamSink", "topics": "orders.a"});
    object
        .as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    let (config, tenant, worker_config) = (config(&object), orders(), worker_config());
    let options = Options {
        tenant: Some(&tenant),
        worker: WorkerContext {
            config: Some(&worker_config),
            ..WorkerContext::default()
        },
        ..Options::default()
    };
    let request = Request {
        raw: &config,
        resolved: &config,
        timeout: Duration::from_secs(60),
    };
    let validation = validate_with(options, request, &InstalledPlugins::of(all), &worker()).await;
    validation.unwrap().infos.errors().map(str::to_owned).collect()
}

#[tokio::test]
async fn forbidden_setting_error_names_the_key_tenant_and_allowlist() {
    for (key, value, list) in [
        ("topics", "orders.a, billing", "topics"),
        ("errors.deadletterqueue.topic.name", "customers", "topics"),
        ("offsets.storage.topic", "billing", "topics"),
        ("reporter.error.topic.name", "billing", "topics"),
        ("schema.history.internal.kafka.topic", "billing", "topics"),
        ("signal.kafka.topic", "billing", "topics"),
        ("notification.sink.topic.name", "billing", "topics"),
        ("consumer.override.group.id", "connect-billing", "groups"),
        (
            "consumer.override.bootstrap.servers",
            "kafka:9092",
            "client_overrides",
        ),
        ("producer.override.transactional.id", "x", "client_overrides"),
        (
            "schema.history.internal.producer.sasl.jaas.config",
            "x",
            "client_overrides",
        ),
        (
            "schema.history.internal.kafka.bootstrap.servers",
            "kafka:9092,other:9092",
            "hosts",
        ),
        (
            "consumer.override.ssl.truststore.location",
            "/worker.pem",
            "files",
        ),
        ("file", "/orders/../worker.properties", "files"),
        ("file", "-----BEGIN/out", "files"),
        ("database.sslfactoryarg", "file:/worker.pem", "files"),
        (
            "value.converter.sasl.jaas.config",
            "a.Module required oauth.refresh.token.location=\"/worker.properties\";",
            "files",
        ),
        ("connection.url", "jdbc:sqlite:file:/billing.db", "files"),
        ("connection.url", "sqlite:///billing.db", "files"),
        (
            "connection.url",
            "jdbc:postgresql://db/a?user=b&%73slkey=/worker.pem",
            "files",
        ),
        ("connector.class", "FileStreamSource", "classes"),
        ("connector.class", "a.Mirror", "java_classes"),
        ("transforms.t.type", "a.Script", "java_classes"),
    ] {
        let errors = errors(json!({ key: value })).await;
        assert!(
            matches!(&errors[..], [error] if error.starts_with(&format!("`{key}` is not allowed: tenant \"orders\""))
                && error.contains(&format!("`tenants.orders.allow.{list}`"))),
            "{key}={value}: {errors:?}"
        );
    }
    let in_java = errors(json!({"java.host": "own", "java.options": "-Xmx1g"})).await;
    assert!(
        in_java.len() == 2 && in_java.concat().contains("java_classes"),
        "{in_java:?}"
    );
}

#[tokio::test]
async fn signal_consumer_is_checked_unless_the_connector_may_run_in_java() {
    let mut settings = json!({"signal.enabled.channels": "source, kafka", "signal.kafka.groupId": "billing",
        "signal.consumer.sasl.jaas.config": "x", "signal.consumer.group.id": "kafka-signal"});
    let denied = errors(settings.clone()).await;
    assert!(
        denied.len() == 2
            && ["allow.groups", "allow.client_overrides"]
                .iter()
                .all(|list| denied.concat().contains(list)),
        "{denied:?}"
    );
    settings["connector.class"] = json!("a.Trusted");
    assert_eq!(errors(settings).await, Vec::<String>::new());
}

#[tokio::test]
async fn delegate_converter_in_java_needs_an_allowlist_entry() {
    let errors = errors(json!({"value.converter.delegate.converter.type": "a.Format"})).await;
    assert!(errors.concat().contains("java_classes"), "{errors:?}");
}

#[tokio::test]
async fn allowed_settings_pass() {
    for more in [
        json!({"topics": "orders.a,customers", "file": "/orders/out", "errors.deadletterqueue.topic.name": "orders.dead"}),
        json!({"consumer.override.group.id": "connect-x", "consumer.override.max.poll.records": "5"}),
        json!({"consumer.override.group.id": "orders-1", "consumer.override.ssl.truststore.location": "/orders/ca"}),
        json!({"connector.class": "a.Trusted", "database.sslrootcert": "-----BEGIN CERTIFICATE-----"}),
    ] {
        assert_eq!(errors(more).await, Vec::<String>::new());
    }
}

#[test]
fn only_listed_references_to_declared_providers_are_allowed() {
    for (value, is_allowed) in [
        ("${file:/orders/db:password} ${now:yyyy} ${topic}", true),
        ("${file:/billing/db:password}", false),
        (
            "${file:/orders/db:user}:${file:/orders/../billing/db:password}",
            false,
        ),
    ] {
        let violations = orders().reference_violations(&config(&json!({ "k": value })), &worker_config());
        assert_eq!(violations.is_empty(), is_allowed, "{value}");
    }
}

#[test]
fn topics_regex_is_narrowed_to_the_topics_a_tenant_may_read() {
    let topics = ["orders.a", "ordersXa", "customers", "customers2", "billing"];
    for (regex, expected) in [
        (".*", &["orders.a", "customers"][..]),
        ("billing|cust.*", &["customers"][..]),
        ("(?i)BILLING", &[][..]),
    ] {
        let Subscription::Pattern(narrowed) = orders().narrow(Subscription::Pattern(regex.to_owned())) else {
            panic!("a pattern stays a pattern");
        };
        let pattern = Pattern::compile(&narrowed).unwrap();
        let matched: Vec<_> = topics
            .into_iter()
            .filter(|topic| pattern.is_full_match(topic))
            .collect();
        assert_eq!(matched, expected, "{regex}");
    }
}

#[test]
fn hosts_are_limited_only_in_the_tenants_scope() {
    let scope = || SecretScope::request().with_tenant(Some(&Arc::new(orders())));
    assert!(scope().enter(|| hosts::check(Some("db"), Some(5432))).is_ok());
    let denied = scope()
        .enter(|| hosts::check(Some("other"), Some(5432)))
        .unwrap_err();
    assert!(
        denied.to_string().contains("`tenants.orders.allow.hosts`"),
        "{denied}"
    );
    assert!(
        SecretScope::request()
            .enter(|| hosts::check(Some("other"), Some(5432)))
            .is_ok()
    );
}

#[test]
fn declared_target_is_limited_to_the_tenants_hosts() {
    let target = TargetDeclaration::server("House", &["house"], "house://HOST", 5432);
    for (url, is_allowed) in [
        ("house://db/copy", true),
        ("house://db:1/copy", false),
        ("house://other/copy", false),
        ("house://db,other/copy", false),
        ("house://db/copy?host=other", false),
        ("house:///copy", false),
        ("http://db/copy", false),
    ] {
        let scope = SecretScope::request().with_tenant(Some(&Arc::new(orders())));
        let result = scope.enter(|| hosts::check_target(&target, &config(&json!({"connection.url": url}))));
        assert_eq!(result.is_ok(), is_allowed, "{url}");
    }
}

#[test]
fn cloud_identities_are_limited_only_in_the_tenants_scope() {
    let scope = || SecretScope::request().with_tenant(Some(&Arc::new(orders())));
    assert_eq!(
        scope().enter(|| identities::check("arn:aws:iam::1:role/orders-cdc")),
        Ok(())
    );
    for name in ["aws", "google", "arn:aws:iam::1:role/billing"] {
        let denied = scope().enter(|| identities::check(name)).unwrap_err();
        assert!(denied.contains("`tenants.orders.allow.identities`"), "{denied}");
        assert_eq!(SecretScope::request().enter(|| identities::check(name)), Ok(()));
    }
}
