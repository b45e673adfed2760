//! Recognizes a source whose records get their trace context from an outbox row. For such a source, the context becomes
//! known only during the transforms.

use towpath_connect::ConfigMap;

/// The end of the class names of Debezium's outbox transforms.
const EVENT_ROUTER: &str = "EventRouter";

/// Which rows of an outbox table are traced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutboxRows {
    /// Only rows with a sampled trace context.
    WithContext,
    /// Rows with a sampled trace context, and a sample of the rows without a context.
    All,
}

impl OutboxRows {
    /// Returns `None` if the connector has no outbox transform.
    pub(crate) fn from_config(connector: &ConfigMap) -> Option<Self> {
        let setting = |alias: &str, key: &str| {
            let value = connector.get(&format!("transforms.{}.{key}", alias.trim()));
            value.unwrap_or_default().trim()
        };
        let mut aliases = connector.get("transforms")?.split(',');
        let router = aliases.find(|alias| setting(alias, "type").ends_with(EVENT_ROUTER))?;

        if setting(router, "tracing.with.context.field.only").eq_ignore_ascii_case("true") {
            Some(Self::WithContext)
        } else {
            Some(Self::All)
        }
    }
}

/// Stops the native outbox transform from reading its default trace context column, unless the connector's records are
/// traced. This avoids an unrequested trace header, and matches Debezium, which does not read the column without
/// OpenTelemetry.
pub(crate) fn limit_default_column(connector: &mut ConfigMap, exports_traces: bool) {
    if exports_traces && !super::is_disabled(connector) {
        return;
    }

    let aliases = connector.get("transforms").unwrap_or_default().to_owned();
    for alias in aliases.split(',') {
        let key = |name: &str| format!("transforms.{}.{name}", alias.trim());
        let class = connector.get(&key("type")).unwrap_or_default().trim();
        let is_native =
            class.rsplit('.').next() == Some(EVENT_ROUTER) && connector.get(&key("plugin.version")).is_none();

        let column = key("tracing.span.context.field");
        if is_native && !connector.contains_key(&column) {
            connector.insert(column, "");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_column_is_read_only_if_records_are_traced() {
        const COLUMN: &str = "transforms.outbox.tracing.span.context.field";
        for (exports_traces, setting, expected) in [
            (true, ("name", "a"), None),
            (false, ("name", "a"), Some("")),
            (true, ("tracing.enable", "false"), Some("")),
            (false, (COLUMN, "context"), Some("context")),
            (
                false,
                (
                    "transforms.outbox.type",
                    "io.debezium.connector.mongodb.transforms.outbox.MongoEventRouter",
                ),
                None,
            ),
        ] {
            let router = (
                "transforms.outbox.type",
                "io.debezium.transforms.outbox.EventRouter",
            );
            let mut config: ConfigMap = [("transforms", "first, outbox"), router].into_iter().collect();
            config.insert(setting.0, setting.1);

            limit_default_column(&mut config, exports_traces);
            assert_eq!(config.get(COLUMN), expected, "{setting:?}");
        }
    }
}
