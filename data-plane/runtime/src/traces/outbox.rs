//! Recognizes a source whose records get their trace context from an outbox row, and so only during the transforms.

use towpath_connect::ConfigMap;

/// The end of the class names of Debezium's outbox transforms.
const EVENT_ROUTER: &str = "EventRouter";

/// Which rows of an outbox table are traced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutboxRows {
    /// Only those with a sampled trace context.
    WithContext,
    /// Those with a sampled trace context, and a sample of those without a context.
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
