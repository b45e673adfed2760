//! Finds the pipelines among a cluster's connectors.

use std::collections::BTreeMap;

use towpath_types::debezium::native_connector;
use towpath_types::{ConnectorConfig, copy};

/// The names of a pipeline's connectors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// The source's `topic.prefix`.
    pub name: String,
    pub source: String,
    /// Whether the source has the ordered format. A sink can have the other format if a switch was interrupted.
    pub is_ordered: bool,
    /// The sinks. Empty if they have been deleted.
    pub sinks: Vec<String>,
}

impl Members {
    /// The source, then the sinks.
    pub fn connectors(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.source)
            .chain(&self.sinks)
            .map(String::as_str)
    }
}

/// The `topics.regex` of a sink in the default format. It matches only table topics, which alone have two more name
/// parts after the prefix.
pub fn table_topics(name: &str) -> String {
    format!(r"{name}\..+\..+")
}

/// Returns the pipelines, sorted by name. Sources that write to different Kafka clusters can share a name.
pub fn find<'a>(connectors: impl IntoIterator<Item = (&'a str, &'a ConnectorConfig)>) -> Vec<Members> {
    let mut sources = Vec::new();
    let mut sinks: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (connector, config) in connectors {
        if config.get("connector.class").and_then(native_connector).is_some() {
            sources.push((connector, config));
        } else if let Some(source) = source_of(connector, config) {
            sinks.entry(source).or_default().push(connector.to_owned());
        }
    }

    let pipeline = |(source, config): (&str, &ConnectorConfig)| {
        let name = config.get("topic.prefix")?.trim();
        let sinks = sinks.remove(source).unwrap_or_default();
        let is_default =
            source.strip_suffix("-source") == Some(name) && (!sinks.is_empty() || is_planned(config));
        (config.is_ordered_copy() || is_default).then(|| Members {
            name: name.to_owned(),
            source: source.to_owned(),
            is_ordered: config.is_ordered_copy(),
            sinks,
        })
    };

    let mut pipelines: Vec<_> = sources.into_iter().filter_map(pipeline).collect();
    pipelines.sort_by(|one, other| one.name.cmp(&other.name));
    pipelines
}

fn source_of(sink: &str, config: &ConnectorConfig) -> Option<String> {
    if config.is_ordered_copy() {
        return Some(config.get(copy::SOURCE)?.trim().to_owned());
    }
    let name = sink.strip_suffix("-sink")?;
    (config.get("topics.regex")?.trim() == table_topics(name)).then(|| format!("{name}-source"))
}

/// Whether the source was created for a pipeline, judging by its filter: every generated filter excludes the sink's
/// offsets table. This distinguishes a pipeline that has lost its sink from an ordinary CDC source, whose topics must
/// not be deleted.
fn is_planned(source: &ConnectorConfig) -> bool {
    source
        .get("table.include.list")
        .is_some_and(|list| list.contains("(?-i)(?!") && list.contains("towpath_offsets"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(prefix: &str, more: &[(&str, &str)]) -> ConnectorConfig {
        let own = [("connector.class", "Postgres"), ("topic.prefix", prefix)];
        own.iter().chain(more).copied().collect()
    }

    fn found(connectors: &[(&str, ConnectorConfig)]) -> Vec<String> {
        let pipelines = find(connectors.iter().map(|(name, config)| (*name, config)));
        let show =
            |one: &Members| format!("{}: {}", one.name, one.connectors().collect::<Vec<_>>().join(" "));
        pipelines.iter().map(show).collect()
    }

    #[test]
    fn pipelines_of_both_formats_are_found_also_when_incomplete() {
        let ordered = (copy::ORDERED, "true");
        let planned = (
            "table.include.list",
            r"(?-i)(?!(?:.*\.towpath_offsets)$)public\..*",
        );
        let reads = |pattern| ConnectorConfig::from_iter([("topics.regex", pattern)]);
        let connectors = [
            ("by-hand", source("z", &[ordered])),
            (
                "first",
                [ordered, (copy::SOURCE, "by-hand")].into_iter().collect(),
            ),
            (
                "second",
                [ordered, (copy::SOURCE, "by-hand")].into_iter().collect(),
            ),
            ("shop-source", source("shop", &[])),
            ("shop-sink", reads(r"shop\..+\..+")),
            ("audit", reads(r"shop\..+\..+")),
            ("switching-source", source("switching", &[ordered])),
            ("switching-sink", reads(r"switching\..+\..+")),
            ("alone-source", source("alone", &[planned])),
        ];
        assert_eq!(
            found(&connectors),
            [
                "alone: alone-source",
                "shop: shop-source shop-sink",
                "switching: switching-source switching-sink",
                "z: by-hand first second"
            ]
        );
    }

    #[test]
    fn ordinary_cdc_source_with_a_similar_name_is_no_pipeline() {
        let sink = ConnectorConfig::from_iter([("topics.regex", r"shop\..*")]);
        let source = source("shop", &[("table.include.list", "public.orders")]);
        assert!(found(&[("shop-source", source), ("shop-sink", sink)]).is_empty());
    }
}
