//! Checks a starting unit's configuration, and keeps the warnings as its findings. It uses the configuration that the
//! unit has resolved, and so calls no config provider.

use towpath_config::secrets::references;
use towpath_config::validation::{SettingsCheck, Warning, WarningKind, WorkerContext};
use towpath_connect::ConfigMap;
use towpath_kafka_api::KafkaClients;
use tracing::warn;

use super::supervise::UnitContext;

/// Checks a connector instance's configuration and logs the warnings, whatever state the instance starts in. `resolved`
/// is `None` if a config provider failed.
pub(super) fn check_connector(context: &UnitContext, resolved: Option<&ConfigMap>) {
    let clients = &*context.environment.clients;
    context
        .monitor
        .set_warnings(warnings(context, resolved, Some(clients)));

    // Warnings about Kafka clients and the worker configuration are logged elsewhere.
    for Warning { key, message, kind } in warnings(context, resolved, None) {
        if kind != WarningKind::Worker {
            warn!(key, "check this setting of the connector: {message}");
        }
    }
}

/// Checks only a task's config provider references, which may resolve differently on each worker. The connector
/// instance reports all other warnings.
pub(super) fn check_task(context: &UnitContext, resolved: &ConfigMap) {
    let has_reference =
        |(_, value): (&str, Option<&str>)| references(value.unwrap_or_default()).next().is_some();
    let mut found = Vec::new();
    if resolved.iter().any(has_reference) {
        found = warnings(context, Some(resolved), None);
        found.retain(|warning| warning.kind == WarningKind::Unresolved);
    }
    context.monitor.set_warnings(found);
}

fn warnings(
    context: &UnitContext,
    resolved: Option<&ConfigMap>,
    clients: Option<&dyn KafkaClients>,
) -> Vec<Warning> {
    let plugins = &context.environment.plugins;
    let check = SettingsCheck {
        raw: &context.spec.connector_config,
        resolved,
        plugins: &plugins.set.current(),
        worker: WorkerContext {
            config: Some(&plugins.worker),
            clients,
            is_exactly_once: context
                .environment
                .uses_transactions(&context.spec.connector_config),
        },
    };
    check.warnings()
}
