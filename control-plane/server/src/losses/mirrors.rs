//! Finds the *mirrors* of a CDC source: the sinks that apply its deletes, and so are wrong if a delete has no record.

use std::collections::{BTreeMap, BTreeSet};

use towpath_state::{ClusterState, Connector};
use towpath_wire::v1::ReportedGap;

use super::advice::{copy_sinks, is_copy_sink, writes_topic};
use super::holds::table_note;
use crate::copies::Named;
use crate::transforms::may_rename_topic;

/// The settings with which a sink deletes rows or documents.
const DELETING: [(&str, &str); 3] = [
    ("delete.enabled", "true"),
    ("behavior.on.null.values", "delete"),
    ("change.events.unwrap", "true"),
];

pub(super) fn is_mirror(sink: &Connector) -> bool {
    let has = |(key, value): &(&str, &str)| {
        sink.config
            .get(key)
            .is_some_and(|given| given.trim().eq_ignore_ascii_case(value))
    };
    is_copy_sink(sink) && DELETING.iter().any(has)
}

pub(super) fn sinks<'a>(state: &'a ClusterState, source: &'a Connector) -> impl Iterator<Item = Named<'a>> {
    let named = copy_sinks(state, source).filter_map(|name| Some((name, state.connector(name.as_str())?)));
    named.filter(|(_, sink)| is_mirror(sink))
}

/// Turns the gaps of a source's tables into gaps of the topics that a sink has `read`.
pub(super) fn gaps_by_topic(
    source: &Connector,
    read: &BTreeSet<String>,
    gaps: &[ReportedGap],
) -> Vec<ReportedGap> {
    let written = written_topics(source, read);
    let mut ids = BTreeMap::<&str, u64>::new();
    for gap in gaps {
        // The ID of a gap must be unique within its connector.
        for (index, topic) in (0_u64..).zip(topics_of(source, &written, &gap.name)) {
            let id = ids.entry(topic).or_default();
            *id = id.wrapping_add(gap.id).wrapping_add(index);
        }
    }

    ids.into_iter()
        .filter(|(topic, _)| read.contains(*topic))
        .map(|(topic, id)| ReportedGap {
            name: topic.to_owned(),
            partition: None,
            id,
        })
        .collect()
}

/// Returns the sink's notes on the truncated tables that have one known topic.
pub(super) fn table_notes(
    source: &Connector,
    sink: &Connector,
    gaps: &[ReportedGap],
) -> Vec<(String, String)> {
    let written = written_topics(source, &sink.topics);
    let tables = gaps.iter().map(|gap| &gap.name).filter(|table| !table.is_empty());
    tables
        .filter_map(|table| match topics_of(source, &written, table)[..] {
            [topic] if sink.topics.contains(topic) => Some((table_note(topic, table), table.clone())),
            _ => None,
        })
        .filter(|(key, _)| sink.notes.get(key).is_empty())
        .collect()
}

fn written_topics<'c>(source: &'c Connector, read: &'c BTreeSet<String>) -> BTreeSet<&'c str> {
    let topics = source.topics.iter().chain(read).map(String::as_str);
    topics.filter(|topic| writes_topic(source, topic)).collect()
}

/// Returns the `written` topics that can have a table's rows. If the source may have renamed the table's topic, those
/// are the ones that end with the table's name, or else all of them. An empty name stands for every table.
fn topics_of<'t>(source: &Connector, written: &BTreeSet<&'t str>, table: &str) -> Vec<&'t str> {
    let matching = |matches: &dyn Fn(String) -> bool| -> Vec<&str> {
        let topics = written.iter().copied();
        topics
            .filter(|topic| table.is_empty() || matches(normalized(topic)))
            .collect()
    };

    let prefix = source.config.get("topic.prefix").unwrap_or_default().trim();
    let default_name = normalized(&format!("{prefix}.{table}"));
    let named = matching(&|topic| topic == default_name);
    if !named.is_empty() || !may_rename_topics(source) {
        return named;
    }

    let ending = format!("_{}", normalized(table.rsplit('.').next().unwrap_or_default()));
    let renamed = matching(&|topic| format!("_{topic}").ends_with(&ending));
    if renamed.is_empty() {
        matching(&|_| true)
    } else {
        renamed
    }
}

fn may_rename_topics(source: &Connector) -> bool {
    let config = &source.config;
    let aliases = config.get("transforms").unwrap_or_default().split(',');
    let mut aliases = aliases.map(str::trim).filter(|alias| !alias.is_empty());
    config.contains_key("topic.naming.strategy") || aliases.any(|alias| may_rename_topic(config, alias))
}

/// In a topic's name, most other characters than letters and digits have become underscores.
fn normalized(name: &str) -> String {
    name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
        .to_ascii_lowercase()
}
