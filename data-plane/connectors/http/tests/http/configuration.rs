//! Conformance, and which configurations are accepted.

use towpath_testkit::conformance;

use crate::harness::{Server, aiven, confluent};

#[tokio::test]
async fn sinks_pass_the_conformance_suite() {
    for plugin in towpath_http::plugins() {
        let server = Server::accepting();
        let config = server.config(&[("batching.enabled", "true"), ("batch.max.size", "7")]);
        let written = async || {
            let all = server.bodies().concat();
            all.split(|c: char| !c.is_ascii_digit())
                .flat_map(str::parse)
                .collect()
        };
        conformance::sink(&plugin, &config, written)
            .await
            .expect(plugin.class);
    }
}

#[tokio::test]
async fn typical_configurations_are_accepted() {
    let undefined = conformance::examples(towpath_http::plugins(), include_str!("configurations.jsonl"));
    assert_eq!(undefined.await.unwrap(), [""; 0]);
}

#[tokio::test]
async fn validation_error_names_the_key_but_not_its_value() {
    let server = Server::accepting();
    for (key, value, blamed) in [
        ("http.api.url", "ftp://api.invalid/hush", None),
        ("http.api.url", "http://api.invalid${key}/hush", None),
        ("http.api.url", "http:///api.invalid${key}", None),
        ("http.api.url", "SERVER/hush/${key", None),
        ("headers", "hush", None),
        ("headers", "A: hush\r\nB: 2", None),
        ("headers.from.record", "Content-Length", None),
        ("retry.on.status.codes", "500-400", None),
        ("regex.patterns", "(", None),
        ("https.ssl.truststore.location", "missing.jks", None),
        ("oauth2.jwt.enabled", "true", None),
        ("headers", "Connection: hush", None),
        ("connection.disallow.cidr.ranges", "hush", None),
        (
            "connection.disallow.cidr.ranges",
            "127.0.0.0/8",
            Some("http.api.url"),
        ),
        ("connection.disallow.local.ips", "true", Some("http.api.url")),
        ("regex.patterns", "a~b", Some("regex.replacements")),
        ("auth.type", "BEARER", Some("bearer.token")),
        ("http.proxy.host", "proxy.invalid", Some("http.proxy.port")),
    ] {
        let problems = conformance::validate(&confluent(), &server.config(&[(key, value)])).await;
        let blamed = blamed.unwrap_or(key);
        assert!(
            matches!(&problems[..], [(name, text)] if name == blamed && !text.contains("hush")),
            "{value}: {problems:?}"
        );
    }
    assert!(server.seen().is_empty());
}

#[test]
fn every_key_of_the_java_connectors_is_known() {
    conformance::original_keys(&confluent(), include_str!("confluent_keys.txt")).unwrap();
    conformance::original_keys(&aiven(), include_str!("aiven_keys.txt")).unwrap();
}

#[test]
fn settings_without_effect_give_warnings() {
    for (key, value, is_blocking) in [
        ("csfle.enabled", "true", Some(true)),
        ("csfle.enabled", "false", None),
        ("https.ssl.cipher.suites", "TLS_AES_256_GCM_SHA384", Some(false)),
        ("https.ssl.truststore.type", "JKS", None),
        (
            "confluent.topic.bootstrap.servers",
            "broker.invalid:9092",
            Some(false),
        ),
        ("reporter.bootstrap.servers", "broker.invalid:9092", Some(false)),
        ("reporter.error.topic.value.format", "string", None),
        ("regex.patterns", "a", Some(false)),
    ] {
        let entries = [
            ("http.api.url", "http://api.invalid"),
            ("request.body.format", "json"),
            (key, value),
        ];
        let warnings = (confluent().config_def)().warnings(&entries.into_iter().collect());
        let found = Vec::from_iter(
            warnings
                .iter()
                .map(|warning| (warning.key.as_str(), warning.is_blocking)),
        );
        assert_eq!(
            found,
            Vec::from_iter(is_blocking.map(|is_blocking| (key, is_blocking)))
        );
    }
}

#[test]
fn auth_and_batch_keys_get_a_warning_if_their_feature_is_disabled() {
    for (plugin, key, switch, value) in [
        (confluent(), "connection.user", "auth.type", "BASIC"),
        (confluent(), "bearer.token", "auth.type", "BEARER"),
        (
            aiven(),
            "http.headers.authorization",
            "http.authorization.type",
            "static",
        ),
        (aiven(), "batch.max.size", "batching.enabled", "true"),
    ] {
        let warnings =
            |entries: &[(&str, &str)]| (plugin.config_def)().warnings(&entries.iter().copied().collect());
        let found = warnings(&[(key, "5")]);
        assert!(
            matches!(&found[..], [only] if only.key == key && only.message.contains(&format!("`{switch}={value}`"))),
            "{found:?}"
        );
        let found = warnings(&[(key, "5"), (switch, &value.to_lowercase())]);
        assert!(found.is_empty(), "{found:?}");
    }
}
