//! Finds the *mirrors* of a CDC source: the sinks that apply its deletes, and so are wrong if a delete has no record.

use towpath_state::{ClusterState, Connector};
use towpath_wire::v1::ReportedGap;

use super::advice::{copy_sinks, writes_topic};
use crate::copies::Named;

/// The settings with which a sink deletes rows or documents.
const DELETING: [(&str, &str); 3] = [
    ("delete.enabled", "true"),
    ("behavior.on.null.values", "delete"),
    ("change.events.unwrap", "true"),
];

pub(super) fn sinks<'a>(state: &'a ClusterState, source: &'a Connector) -> impl Iterator<Item = Named<'a>> {
    let deletes = |sink: &Connector| {
        let has = |(key, value): &(&str, &str)| {
            sink.config
                .get(key)
                .is_some_and(|given| given.trim().eq_ignore_ascii_case(value))
        };
        DELETING.iter().any(has)
    };
    let named = copy_sinks(state, source).filter_map(|name| Some((name, state.connector(name.as_str())?)));
    named.filter(move |(_, sink)| deletes(sink))
}

/// Turns the gaps of a source's tables into gaps of the topics that the sink reads. If the source has renamed its
/// topics, each of them may have the table's rows.
pub(super) fn gaps_by_topic(source: &Connector, sink: &Connector, gaps: &[ReportedGap]) -> Vec<ReportedGap> {
    let prefix = format!(
        "{}.",
        source.config.get("topic.prefix").unwrap_or_default().trim()
    );
    let has_own_naming = source.config.contains_key("topic.naming.strategy");

    let mut found = Vec::new();
    for (index, topic) in (0_u64..).zip(&sink.topics) {
        let table = topic
            .strip_prefix(&prefix)
            .filter(|table| !has_own_naming && table.contains('.'));
        let affects =
            |gap: &&ReportedGap| gap.name.is_empty() || table.is_none_or(|table| is_named(table, &gap.name));
        let ids = gaps.iter().filter(affects).map(|gap| gap.id);

        if let Some(id) = ids
            .reduce(u64::wrapping_add)
            .filter(|_| writes_topic(source, topic))
        {
            found.push(ReportedGap {
                name: topic.clone(),
                partition: None,
                // The ID of a gap must be unique within its connector.
                id: if table.is_some() {
                    id
                } else {
                    id.wrapping_add(index)
                },
            });
        }
    }
    found
}

/// Compares a table's name with its part of a topic's name, in which other characters have become underscores.
fn is_named(in_topic: &str, table: &str) -> bool {
    let letters = |name: &str| name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
    letters(in_topic).eq_ignore_ascii_case(&letters(table))
}
