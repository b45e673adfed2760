//! Checks whether Kafka would reject the topics or records of a source that `kcctl replicate` is about to create.
//! Nothing is created.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use towpath_config::ordered_copy::{inherit_broker_limits, source_topic};
use towpath_config::secrets::masked;
use towpath_config::tenant::TopicAccess;
use towpath_config::validation::{Warning, WarningKind};
use towpath_connect::ConfigMap;
use towpath_connect::error::Chain;
use towpath_copy::keys::RECORD_MAX_BYTES;
use towpath_copy::source::Settings;
use towpath_kafka_api::ClientOwner;
use towpath_runtime::topic_creation::refusals;
use towpath_runtime::unit::Environment;
use towpath_types::copy::ORDERED;
use towpath_types::debezium::topics::{CHECK, CHECK_OVERRIDES, CHECK_REFUSED};

/// The maximum number of refusals to list. A rejected setting would otherwise be listed for every topic.
const MAX_REFUSALS: usize = 5;
const NEEDS_KAFKA: &str = "the built-in broker of `towpath dev` cannot run a topic per table, because it \
    would lose records beyond 5 MB; use `--ordered`, or use Kafka with \
    `towpath dev --bootstrap-servers HOST:PORT`";

/// Returns warnings about the source's topics. The configuration must have passed validation, including its tenant's
/// allowlists.
pub(super) async fn check(
    environment: &Environment,
    config: &ConfigMap,
    list: &str,
    timeout: Duration,
) -> Vec<Warning> {
    let mut warnings = replaced_settings(environment, config);
    let mut refused = Vec::new();
    let mut topics = BTreeMap::new();

    for topic in list.split(',').map(str::trim).filter(|topic| !topic.is_empty()) {
        if let Err(error) = environment.check_topic(topic, TopicAccess::Write) {
            refused.push(Chain(&error).to_string());
            continue;
        }
        // Check for collisions among the new topics here, because the brokers compare a name only with topics that
        // already exist.
        let first = *topics.entry(topic.replace('.', "_")).or_insert(topic);
        if first != topic {
            refused.push(format!(
                "topics \"{first}\" and \"{topic}\" collide, because Kafka does not distinguish `.` from `_`; exclude or \
                 rename one of their tables"
            ));
        }
    }

    let topics: Vec<_> = topics.into_values().collect();
    let unchecked = |cause: &str| {
        warning(
            CHECK,
            &format!("could not check whether Kafka accepts the topics: {cause}"),
        )
    };
    if !environment.writes_to_built_in_broker(config) {
        let (missing, existing) = tokio::join!(
            tokio::time::timeout(timeout, refusals(environment, config, &topics)),
            tokio::time::timeout(timeout, check_copy_topic(environment, config, &topics)),
        );
        warnings.extend(existing.ok().flatten());
        match missing {
            Ok(Ok(found)) => refused.extend(found),
            Ok(Err(error)) => warnings.push(unchecked(&Chain(&error).to_string())),
            Err(_elapsed) => warnings.push(unchecked("no broker responded in time")),
        }
    } else if environment.settings.topic_creation {
        // Only warn. Without topic creation, the broker auto-creates the topics, and small tables can still be copied.
        warnings.push(warning(ORDERED, NEEDS_KAFKA));
    }

    if refused.len() > MAX_REFUSALS {
        let more = refused.split_off(MAX_REFUSALS).len();
        refused.push(format!("{more} more topic(s) would be refused"));
    }
    warnings.extend(refused.iter().map(|reason| warning(CHECK_REFUSED, reason)));
    warnings
}

/// Finds a setting with which the existing topic of an ordered copy would refuse records.
async fn check_copy_topic(
    environment: &Environment,
    config: &ConfigMap,
    allowed: &[&str],
) -> Option<Warning> {
    let topic = source_topic(config).filter(|topic| allowed.contains(&topic.as_str()))?;
    let admin = ClientOwner {
        connector: config.get("name").unwrap_or_default().into(),
        task: 0,
        overrides: config.with_prefix("admin.override."),
    };
    let settings = environment.clients.topic_settings(&admin, &topic).await?;

    if settings.get("cleanup.policy")?.contains("compact") {
        let message = format!(
            "topic \"{topic}\" is compacted, but the sink needs every record; set its `cleanup.policy` to `delete`"
        );
        return Some(warning(CHECK_REFUSED, &message));
    }

    let record_bytes = |config: &ConfigMap| {
        let writer = Settings::from_config(topic.as_str().into(), Arc::default(), config).ok()?;
        Some(writer.max_record_bytes)
    };
    let mut config = config.clone();
    inherit_broker_limits(&mut config, &environment.plugins.worker);
    let largest = record_bytes(&config)?;
    let limit = settings.get("max.message.bytes")?;
    config.insert("topic.creation.default.max.message.bytes", limit);
    let fitting = record_bytes(&config)?;

    let message = format!(
        "topic \"{topic}\" has `max.message.bytes={limit}`, so a record of {largest} bytes can fail the source; raise \
         that limit, or add `--source-config {RECORD_MAX_BYTES}={fitting}`"
    );
    (fitting < largest).then(|| warning(RECORD_MAX_BYTES, &message))
}

/// Warns about connector overrides that replace the worker's producer settings. It names only keys and compares no
/// values, because the worker's values may be secret.
fn replaced_settings(environment: &Environment, config: &ConfigMap) -> Vec<Warning> {
    let replaced = config.iter().filter(|(key, _)| {
        let name = key.strip_prefix("producer.override.");
        name.is_some_and(|name| {
            environment
                .plugins
                .worker
                .contains_key(&format!("producer.{name}"))
        })
    });
    replaced.map(|(key, _)| warning(CHECK_OVERRIDES, key)).collect()
}

fn warning(key: &str, message: &str) -> Warning {
    Warning {
        key: key.to_owned(),
        message: masked(message).into_owned(),
        kind: WarningKind::Advisory,
    }
}
