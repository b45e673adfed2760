//! Remembers that a CDC source's topics have earlier records, because its offset was reset or it replaces another
//! connector. A task without an offset cannot otherwise distinguish these cases from a first start. The task itself
//! decides whether it has missed changes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use towpath_types::debezium::{PREVIOUS_POSITION, native_connector};
use towpath_types::{ConnectorConfig, ConnectorName, TargetState};

use crate::{ClusterState, Connector, SourceOffset, SourcePartition, Task};

/// The fields of an offset that name a position in a server's log. Only these are kept, because the other fields can be
/// large.
const POSITION_FIELDS: [&str; 9] = [
    "file",
    "pos",
    "lsn",
    "lsn_proc",
    "lsn_commit",
    "towpath_system_id",
    "towpath_timeline",
    "towpath_server_start_ms",
    "towpath_gap",
];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Predecessor {
    /// The `topic.prefix` of the earlier records.
    prefix: String,
    /// The value of [`PREVIOUS_POSITION`].
    position: String,
}

impl Connector {
    /// Returns a task's configuration as workers get it, with `PREVIOUS_POSITION` added if the source has a
    /// predecessor. That key is not in the stored configuration, which the REST API shows.
    pub(crate) fn task_config_for_workers(&self, task: &Task) -> Arc<ConnectorConfig> {
        let mut config = Arc::clone(&task.config);
        if let Some(predecessor) = self.current_predecessor().filter(|_| !self.runs_in_java()) {
            Arc::make_mut(&mut config).insert(PREVIOUS_POSITION, predecessor.position.as_str());
        }
        config
    }

    fn current_predecessor(&self) -> Option<&Predecessor> {
        let predecessor = self.predecessor.as_deref()?;
        (self.cdc_prefix()? == predecessor.prefix).then_some(predecessor)
    }

    fn cdc_prefix(&self) -> Option<&str> {
        native_connector(self.class())?;
        self.config.get("topic.prefix").map(str::trim)
    }

    /// Whether `new` may be this source's replacement: this source is stopped, has no schedule, and shares tables with
    /// `new`. The same prefix is not enough, because several sources can divide its tables among them.
    fn can_be_replaced_by(&self, new: &Self) -> bool {
        let [own, others, schedule] = [
            (self, "table.include.list"),
            (new, "table.include.list"),
            (self, "run.schedule"),
        ]
        .map(|(connector, key)| connector.config.get(key).unwrap_or_default().trim());
        let is_shared = |entry: &str| others.split(',').any(|other| other.trim() == entry.trim());
        self.target == TargetState::Stopped
            && schedule.is_empty()
            && (own.is_empty() || others.is_empty() || own.split(',').any(is_shared))
    }
}

impl ClusterState {
    /// Remembers the position of a CDC source whose offset is being removed. Call this before the offsets are changed.
    pub(crate) fn note_removed_offset(
        &mut self,
        name: &ConnectorName,
        is_removed: &dyn Fn(&SourcePartition) -> bool,
    ) {
        let Some((connector, prefix, partition)) = self.cdc_source(name) else {
            return;
        };
        // Require earlier tasks or an active topic, because a new connector can inherit the offset of a deleted
        // connector whose whole pipeline is gone.
        if let Some(offset) = self.tables.offsets.get(name).and_then(|own| own.get(&partition))
            && is_removed(&partition)
            && (connector.most_tasks > 0 || self.has_active_topic(prefix))
        {
            self.set_predecessor(name, prefix.to_owned(), position(offset));
        }
    }

    /// Remembers that a CDC source replaces another one with the same prefix. Call this when a connector gets new
    /// tasks. Offsets outlive their connector, so they also reveal a deleted source.
    pub(crate) fn note_replaced_source(&mut self, name: &ConnectorName) {
        let Some((connector, prefix, partition)) = self.cdc_source(name) else {
            return;
        };

        let connectors = &self.tables.connectors;
        let offsets = &self.tables.offsets;
        if !connector.topics.is_empty()
            || connector.current_predecessor().is_some()
            || offsets.contains_key(name)
        {
            return;
        }

        let writers = offsets
            .iter()
            .filter(|(_, offsets)| offsets.contains_key(&partition));
        let writers: Vec<_> = writers.map(|(writer, _)| connectors.get(writer)).collect();
        let is_replacement = if writers.iter().all(Option::is_none) {
            !writers.is_empty() && self.has_active_topic(prefix)
        } else {
            writers
                .iter()
                .flatten()
                .any(|old| !old.topics.is_empty() && old.can_be_replaced_by(connector))
        };

        if is_replacement {
            self.set_predecessor(name, prefix.to_owned(), "{}".to_owned());
        }
    }

    fn cdc_source(&self, name: &ConnectorName) -> Option<(&Connector, &str, SourcePartition)> {
        let connector = self.tables.connectors.get(name)?;
        let prefix = connector.cdc_prefix()?;
        let partition = SourcePartition::parse(json!({ "server": prefix }).to_string()).ok()?;
        Some((connector, prefix, partition))
    }

    fn has_active_topic(&self, prefix: &str) -> bool {
        let start = format!("{prefix}.");
        let mut topics = self
            .tables
            .connectors
            .values()
            .flat_map(|connector| &connector.topics);
        topics.any(|topic| topic.starts_with(&start))
    }

    fn set_predecessor(&mut self, name: &ConnectorName, prefix: String, position: String) {
        if let Some(connector) = self.tables.connectors.get_mut(name) {
            connector.predecessor = Some(Arc::new(Predecessor { prefix, position }));
        }
    }
}

fn position(offset: &SourceOffset) -> String {
    let mut fields: Map<String, Value> = serde_json::from_str(offset.as_str()).unwrap_or_default();
    fields.retain(|key, _| POSITION_FIELDS.contains(&key.as_str()));
    // Escape `$`, because users can alter offsets, and a worker would resolve a config provider reference in this text.
    Value::Object(fields).to_string().replace('$', r"\u0024")
}
