//! Describes what a deleted connector of an ordered copy leaves behind, apart from a slot. This module reads only the
//! configuration. Nothing is removed, because a recreated connector resumes from what is left.

use towpath_pipelines::DeclaredTarget;
use towpath_state::ClusterState;
use towpath_types::sql::postgres::quote_identifier;
use towpath_types::target::is_search_sink;
use towpath_types::{ConnectorConfig, ConnectorKind, copy};

/// PostgreSQL's limit for names. The sink shortens its schema's name if it is longer.
const MAX_NAME_BYTES: usize = 63;

/// Describes what the connector leaves behind. Returns `None` if it is not part of an ordered copy, or has never
/// started.
pub(super) fn retained_copy(state: &ClusterState, name: &str, targets: &[DeclaredTarget]) -> Option<String> {
    let connector = state.connector(name)?;
    let has_started = connector.tasks_made_from.is_some() || !connector.topics.is_empty();
    if !connector.config.is_ordered_copy() || !has_started {
        return None;
    }
    let (what, removal) = if connector.kind == ConnectorKind::Sink {
        (
            "the copy and the sink's state remain in the target",
            sink_removal(name, &connector.config, targets),
        )
    } else {
        (
            "the copy's stream remains in Kafka",
            source_removal(&connector.config)?,
        )
    };
    Some(format!("{what}; unless the copy will continue, {removal}"))
}

fn source_removal(config: &ConnectorConfig) -> Option<String> {
    let mut text = format!("delete topic \"{}\"", copy::topic(config.get("topic.prefix")?));
    // Mention the publication only if `kcctl replicate` has named it, because any other may have other subscribers.
    if let Some(name) = config
        .get("publication.name")
        .filter(|name| name.starts_with("towpath_"))
    {
        text += &format!(
            ", and run `DROP PUBLICATION {};` in the source database",
            quote_identifier(name)
        );
    }
    Some(text)
}

pub(super) fn sink_removal(name: &str, config: &ConnectorConfig, targets: &[DeclaredTarget]) -> String {
    let url = config.get("connection.url").unwrap_or_default().trim();
    let schema = format!("_towpath_{name}");
    let class = config.get("connector.class");
    let declared = targets.iter().find(|target| class == Some(&target.class));
    if let Some(advice) = declared.and_then(|target| target.declaration.removal_advice.as_ref()) {
        advice.replace("{sink}", name)
    } else if is_search_sink(config) {
        format!(
            "delete the hidden index whose name ends in \"towpath-{}\"",
            name.to_lowercase()
        )
    } else if url.starts_with("jdbc:postgresql:") && schema.len() <= MAX_NAME_BYTES {
        format!(
            "remove the state with `DROP SCHEMA {} CASCADE;`",
            quote_identifier(&schema)
        )
    } else {
        "drop the objects whose names start with \"_towpath_\", once no other sink writes there".to_owned()
    }
}
