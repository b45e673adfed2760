//! Warnings about the settings of a connector's Kafka clients: its overrides, and what it inherits from the worker.

use towpath_connect::{ConfigMap, PluginKind};
use towpath_kafka_api::{Client, ClientSettings};
use towpath_types::spelling;

use super::{Warning, WarningKind, WorkerContext};
use crate::validation::framework::OFFSETS_TOPIC;
use crate::validation::sink;

pub(super) const CLIENTS: [Client; 3] = [Client::Producer, Client::Consumer, Client::Admin];

pub(super) fn check(config: &ConfigMap, kind: PluginKind, worker: WorkerContext<'_>) -> Vec<Warning> {
    let is_source = kind == PluginKind::Source;
    let has_consumer = !is_source || worker.is_exactly_once || config.get(OFFSETS_TOPIC).is_some();
    let mut warnings = if has_consumer {
        Vec::new()
    } else {
        unused_consumer_overrides(config)
    };
    let Some(clients) = worker.clients else {
        return warnings;
    };

    for client in CLIENTS {
        if client == Client::Consumer && !has_consumer {
            continue;
        }

        let carries_records = match client {
            Client::Producer => is_source || sink::dead_letter_topic(config).is_some(),
            Client::Consumer => !is_source,
            Client::Admin => false,
        };
        let overrides = config.with_prefix(client.override_prefix());
        if !carries_records && overrides.is_empty() {
            continue;
        }

        let found = clients.setting_warnings(ClientSettings {
            client,
            overrides: &overrides,
            is_transactional: client == Client::Producer && is_source && worker.is_exactly_once,
        });
        for mut warning in found {
            warning.is_blocking &= carries_records;
            let warning = Warning::from_plugin("", warning);
            if warning.key.starts_with(client.override_prefix()) {
                warnings.push(with_suggestion(warning, client));
            } else if carries_records {
                warnings.push(warning.inherited());
            }
        }
    }
    warnings
}

fn unused_consumer_overrides(config: &ConfigMap) -> Vec<Warning> {
    let warning = |(key, _): (&str, _)| {
        let name = key.strip_prefix(Client::Consumer.override_prefix())?;
        let mut message = format!(
            "has no effect, because a source has a consumer only with `{OFFSETS_TOPIC}` or exactly-once"
        );
        let meant = format!("{}{name}", Client::Producer.override_prefix());
        if Client::Producer.keys().knows(name) && !config.contains_key(&meant) {
            message = format!("{message}; did you mean `{meant}`?");
        }
        Some(Warning::new(key, message, WarningKind::Advisory))
    };
    config.iter().filter_map(warning).collect()
}

fn with_suggestion(warning: Warning, client: Client) -> Warning {
    let prefix = client.override_prefix();
    let known = client.keys();
    let name = warning.key.strip_prefix(prefix).unwrap_or_default();
    if CLIENTS.iter().any(|any| any.keys().knows(name)) {
        return warning;
    }
    match spelling::closest(name, known.keys().iter().map(|key| key.name.as_str())) {
        Some(meant) => {
            let message = format!("unknown key, so it has no effect; did you mean `{prefix}{meant}`?");
            Warning::new(warning.key, message, WarningKind::Unknown)
        }
        None => warning,
    }
}
