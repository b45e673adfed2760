//! Every key that has no effect causes a warning when it is set.

use towpath_config::validation::{kafka_connect_keys, towpath_keys};
use towpath_config::worker_config::keys::definition;
use towpath_config::worker_config::{WorkerConfig, WorkerKind};
use towpath_connect::config_def::ConfigType;
use towpath_connect::{ConfigKey, ConfigMap, PluginKind};

use super::start;

/// Whether the description says that the key never has an effect.
fn has_no_effect(key: &ConfigKey) -> bool {
    let description = key.documentation.to_lowercase();
    let is_conditional = |rest: &str| {
        [" unless ", " with", " while ", " if "]
            .iter()
            .any(|word| rest.starts_with(word))
    };
    let mut claims = description.split("no effect").skip(1);
    claims.any(|rest| !is_conditional(rest)) || description.starts_with("ignored")
}

/// Values of the key's type, of which at least one differs from what Towpath does.
fn values(key: &ConfigKey) -> &'static [&'static str] {
    match key.kind {
        ConfigType::Boolean => &["true", "false"],
        ConfigType::Int | ConfigType::Short | ConfigType::Long | ConfigType::Double => &["17"],
        _ => &["http://other:17"],
    }
}

#[test]
fn every_plugin_key_without_effect_warns() {
    let mut checked = 0;
    let mut silent = Vec::new();

    for plugin in towpath_worker::plugins() {
        let def = (plugin.config_def)();
        for key in def.keys().iter().filter(|key| has_no_effect(key)) {
            let warns = |value: &&str| {
                let config = ConfigMap::from_iter([(key.name.as_str(), *value)]);
                def.warnings(&config)
                    .iter()
                    .any(|warning| warning.key == key.name)
            };
            checked += 1;
            if key.ignored.is_none() || !values(key).iter().any(warns) {
                silent.push(format!("{}: {}", plugin.class, key.name));
            }
        }
    }

    assert!(checked > 0);
    assert_eq!(silent, [""; 0], "declare these with `ConfigKey::without_effect`");
}

/// Validation takes warnings only from a plugin's definition.
#[test]
fn no_key_that_all_connectors_share_is_without_effect() {
    let shared = [PluginKind::Source, PluginKind::Sink]
        .map(kafka_connect_keys)
        .concat();

    for key in shared.iter().chain(&towpath_keys()) {
        assert!(!has_no_effect(key), "{}", key.name);
    }
}

#[test]
fn every_worker_key_without_effect_warns() {
    let plugins = towpath_plugin_catalog::InstalledPlugins::of(towpath_worker::plugins());
    let required = [
        ("bootstrap.servers", "broker.invalid:9092"),
        ("group.id", "g"),
        ("key.converter", "StringConverter"),
        ("value.converter", "StringConverter"),
        ("offset.storage.file.filename", "offsets"),
    ];

    for kind in [WorkerKind::Distributed, WorkerKind::Standalone] {
        let def = definition(kind);
        let keys: Vec<_> = def.keys().iter().filter(|key| has_no_effect(key)).collect();
        assert!(!keys.is_empty());
        for key in keys {
            let warns = |value: &&str| {
                let file = required
                    .into_iter()
                    .chain([(key.name.as_str(), *value)])
                    .collect();
                let worker = WorkerConfig::parse(file, kind, &plugins).unwrap();
                worker
                    .keys_without_effect()
                    .iter()
                    .any(|(name, _)| *name == key.name)
            };
            assert!(values(key).iter().any(warns), "{}", key.name);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_logs_its_unprefixed_client_keys_without_effect() {
    let cluster = start("metadata.cluster.check.enable=true\nbootstrap.resolve.timeout.ms=0\n").await;

    let is_logged = || async {
        let logs = cluster.logs();
        let mut lines = logs.lines();
        lines.any(|line| line.contains("does nothing") && line.contains("metadata.cluster.check.enable"))
    };
    let timeout = std::time::Duration::from_secs(60);
    towpath_testkit::wait_until("the warning", timeout, is_logged)
        .await
        .unwrap();

    let logs = cluster.logs();
    let mut warnings = logs.lines().filter(|line| line.contains("WARN"));
    assert!(warnings.all(|line| !line.contains("bootstrap.resolve")), "{logs}");
}
