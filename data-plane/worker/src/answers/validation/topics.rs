//! Checks what Kafka would refuse of a source that `kcctl replicate` is about to create. Nothing is created.

use std::collections::BTreeMap;
use std::time::Duration;

use towpath_config::secrets::masked;
use towpath_config::tenant::TopicAccess;
use towpath_config::validation::{Warning, WarningKind};
use towpath_connect::ConfigMap;
use towpath_connect::error::Chain;
use towpath_runtime::topic_creation::refusals;
use towpath_runtime::unit::Environment;
use towpath_types::copy::ORDERED;
use towpath_types::debezium::topics::{CHECK, CHECK_OVERRIDES, CHECK_REFUSED};

/// A rejected setting concerns every topic.
const MAX_REFUSALS: usize = 5;
const NEEDS_KAFKA: &str = "the built-in broker of `towpath dev` cannot run the default format, because it cannot create \
    the topics and would lose records beyond 5 MB; add `--ordered`, or use Kafka with \
    `towpath dev --bootstrap-servers HOST:PORT`";

/// The configuration must have passed validation, including its tenant's allowlists.
pub(super) async fn check(
    environment: &Environment,
    config: &ConfigMap,
    list: &str,
    timeout: Duration,
) -> Vec<Warning> {
    let (mut warnings, mut refused, mut topics) = (
        replaced_settings(environment, config),
        Vec::new(),
        BTreeMap::new(),
    );
    for topic in list.split(',').map(str::trim).filter(|topic| !topic.is_empty()) {
        if let Err(error) = environment.check_topic(topic, TopicAccess::Write) {
            refused.push(Chain(&error).to_string());
            continue;
        }
        // The brokers compare a name only with the topics that exist.
        let first = *topics.entry(topic.replace('.', "_")).or_insert(topic);
        if first != topic {
            refused.push(format!(
                "topics \"{first}\" and \"{topic}\" collide, because Kafka does not distinguish `.` from `_`; exclude or \
                 rename one of their tables"
            ));
        }
    }
    let topics = Vec::from_iter(topics.into_values());
    let unchecked = |cause: &str| {
        warning(
            CHECK,
            &format!("could not check whether Kafka accepts the topics: {cause}"),
        )
    };
    if !environment.writes_to_built_in_broker(config) {
        match tokio::time::timeout(timeout, refusals(environment, config, &topics)).await {
            Ok(Ok(found)) => refused.extend(found),
            Ok(Err(error)) => warnings.push(unchecked(&Chain(&error).to_string())),
            Err(_elapsed) => warnings.push(unchecked("no broker responded in time")),
        }
    } else if !config.is_ordered_copy() && environment.settings.topic_creation {
        // Without topic creation, the broker auto-creates the topics, and small tables can be copied.
        warnings.push(warning(ORDERED, NEEDS_KAFKA));
    }
    if refused.len() > MAX_REFUSALS {
        let more = refused.split_off(MAX_REFUSALS).len();
        refused.push(format!("{more} more topic(s) would be refused"));
    }
    warnings.extend(refused.iter().map(|reason| warning(CHECK_REFUSED, reason)));
    warnings
}

/// Names only keys, and compares no values, because the worker's may be secret.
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
