//! What the overview shows of each connector in addition to its load: its class, its topics and its schedule.

use std::collections::{BTreeSet, HashMap};

use towpath_state::Connector;
use towpath_types::ConnectorKind;
use towpath_wire::v1;

use super::App;
use crate::error::ApiError;

#[derive(Debug)]
pub(crate) struct ConnectorDetails {
    pub(crate) class: String,
    pub(crate) topics: BTreeSet<String>,
    pub(crate) topics_regex: Option<String>,
    pub(crate) dead_letter_topic: Option<String>,
    /// `None` without a schedule.
    pub(crate) runs: Option<v1::ListRunsResponse>,
}

impl App {
    /// Returns the details of the connectors that the caller may view, by name.
    pub(crate) async fn connector_details(&self) -> Result<HashMap<String, ConnectorDetails>, ApiError> {
        self.read(|state| {
            let names = state.list().map(|name| name.as_str().to_owned());
            let details = names
                .filter(|name| self.permit.may_view(name))
                .filter_map(|name| {
                    let connector = state.connector(&name)?;
                    let sink_setting = |key| {
                        let value = literal(connector, key).filter(|_| connector.kind == ConnectorKind::Sink);
                        value.map(str::to_owned)
                    };
                    let has_schedule = connector.config.contains_key(towpath_schedule::SCHEDULE);
                    let details = ConnectorDetails {
                        class: connector.class().to_owned(),
                        topics: topics(connector),
                        topics_regex: sink_setting("topics.regex"),
                        // Only editors may read this setting.
                        dead_letter_topic: sink_setting("errors.deadletterqueue.topic.name")
                            .filter(|_| self.permit.may_edit(&name)),
                        runs: has_schedule.then(|| self.listed_runs(state, &name)).flatten(),
                    };
                    Some((name, details))
                });
            details.collect()
        })
        .await
    }
}

/// Returns a setting, unless it is empty or refers to a config provider.
fn literal<'c>(connector: &'c Connector, key: &str) -> Option<&'c str> {
    let value = connector.config.get(key)?.trim();
    (!value.is_empty() && !value.contains("${")).then_some(value)
}

/// Returns the topics that a sink reads or a source writes. The active topics alone would omit a connector that has not
/// processed a record yet, and would include the topics to which a sink no longer subscribes.
fn topics(connector: &Connector) -> BTreeSet<String> {
    let configured = if connector.kind == ConnectorKind::Sink {
        literal(connector, "topics")
    } else {
        // Use `topic` only if there are no transforms, because a transform may route a source's records to another
        // topic.
        literal(connector, "topic")
            .filter(|_| connector.topics.is_empty() && literal(connector, "transforms").is_none())
    };
    let Some(list) = configured else {
        return connector.topics.clone();
    };
    let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
    names.map(str::to_owned).collect()
}
