//! Derives the ordered configurations of a pipeline in the default format. Storing them performs the switch. Each connector
//! is converted separately, so that an interrupted switch can be repeated.

use std::collections::BTreeSet;

use towpath_types::debezium::topics::{NAMESPACES, UNIQUE};
use towpath_types::{ConnectorConfig, TargetState, copy};

use crate::check::Checker;
use crate::cluster::{Cluster, ClusterError, StoredConnectors};
use crate::endpoint::Engine;
use crate::pipeline::{Connector, Pipeline, TASKS, target_format};
use crate::report::{Finding, Report, listed};
use crate::settings::{AIVEN_SINK, SINK_CLIENTS, SOURCE_CLIENTS, needed};
use crate::tables::Implied;
use crate::targets::INDEX_PREFIX;

const SCHEMA: &str = "connection.currentSchema";
const OTHER_NAMES: &str = "gives the copies other names than an ordered copy would";
const NEW_PIPELINE: &str =
    "keep a topic per table, or create an ordered pipeline with its own NAME and target";

pub(crate) fn is_needed(pipeline: &Pipeline) -> bool {
    pipeline
        .connectors()
        .any(|connector| !connector.config.is_ordered_copy())
}

/// Converts the pipeline's configurations, and checks them.
pub(crate) async fn plan(
    cluster: &dyn Cluster,
    stored: &StoredConnectors,
    pipeline: &mut Pipeline,
    report: &mut Report,
) -> Result<(), ClusterError> {
    if !pipeline.is_ordered() {
        check_other_readers(cluster, stored, pipeline, report).await?;
    }

    convert_source(pipeline, report);
    let mut converted = BTreeSet::new();
    for sink in pipeline
        .sinks
        .iter_mut()
        .filter(|sink| !sink.config.is_ordered_copy())
    {
        convert_sink(sink, pipeline.from, report);
        sink.config.insert(copy::SOURCE, &pipeline.source.name);
        sink.config.insert("topics", copy::topic(&pipeline.name));
        converted.insert(sink.name.clone());
    }

    if !report.is_valid() {
        return Ok(());
    }

    let mut checker = Checker::new(cluster, stored, report);
    let preparation = checker.check_ordered_loads(pipeline).await?;
    let schemas: BTreeSet<_> = checker
        .tables()
        .iter()
        .map(|table| table.schema.clone())
        .collect();
    let schemas: Vec<_> = schemas.into_iter().collect();

    for sink in &mut pipeline.sinks {
        let keeps_schemas =
            pipeline.from == Engine::Postgres && Engine::from_sink(&sink.config) == Some(Engine::Postgres);
        // The default format omits every schema from the names, but the ordered one omits only one.
        match schemas.as_slice() {
            _ if keeps_schemas || !converted.contains(&sink.name) => {}
            [] => {}
            [schema] => sink.config.insert(copy::DEFAULT_SCHEMA, schema),
            _ => {
                let message = format!(
                    "the tables are in {}, and an ordered copy would keep the names of the copies for only one of these",
                    listed(&schemas)
                );
                let fix = format!("first omit the others with `--remove-tables`, {NEW_PIPELINE}");
                report.error(Finding::new(&sink.name, message).with_fix(fix));
                return Ok(());
            }
        }
        checker.check_ordered_sink(sink, &preparation).await?;
    }

    report.warning(Finding::general(format!(
        "after the switch, only the topic \"{}\" gets records; the tables' topics get no more, also for other \
         consumers, and remain until the pipeline is deleted",
        copy::topic(&pipeline.name)
    )));
    Ok(())
}

/// Finds the other sinks that would silently get no more records.
async fn check_other_readers(
    cluster: &dyn Cluster,
    stored: &StoredConnectors,
    pipeline: &Pipeline,
    report: &mut Report,
) -> Result<(), ClusterError> {
    let prefix = format!("{}.", pipeline.name);
    for (name, other) in stored {
        let is_sink = is_set(&other.config, "topics") || is_set(&other.config, "topics.regex");
        if !is_sink
            || other.state == TargetState::Stopped
            || pipeline.sinks.iter().any(|sink| sink.name == *name)
        {
            continue;
        }

        let mut topics = cluster.active_topics(name).await?;
        topics.retain(|topic| topic.starts_with(&prefix));
        if !topics.is_empty() {
            let message = format!(
                "connector \"{name}\" uses {}, which would get no more records",
                listed(&topics)
            );
            report.error(
                Finding::general(message).with_fix(format!("stop that connector first, {NEW_PIPELINE}")),
            );
        }
    }
    Ok(())
}

fn convert_source(pipeline: &mut Pipeline, report: &mut Report) {
    if pipeline.is_ordered() {
        return;
    }
    let selection = pipeline.selection();
    convert(
        &mut pipeline.source,
        &[UNIQUE, NAMESPACES, "schema.history.internal.kafka.topic"],
        report,
    );
    if let Some(mut selection) = selection {
        selection.implied = Implied::new(pipeline.from, true);
        pipeline.select(&selection);
    }
}

fn convert_sink(sink: &mut Connector, from: Engine, report: &mut Report) {
    let Some(to) = Engine::from_sink(&sink.config) else {
        let reason = "must name PostgreSQL, MySQL, MariaDB or a search engine, without a config provider";
        report.error(refusal(sink, "connection.url", reason));
        return;
    };

    let (format_key, default) = target_format(from, to, "");
    let prefix = sink
        .config
        .get(format_key)
        .and_then(|format| format.strip_suffix(&default));
    match prefix.map(str::to_owned) {
        Some(prefix) if prefix.is_empty() => {}
        Some(prefix) if to.is_search() && !prefix.contains("${") => sink.config.insert(INDEX_PREFIX, prefix),
        _ => report.error(refusal(sink, format_key, OTHER_NAMES)),
    }

    if from.is_mysql()
        && sink
            .config
            .get(SCHEMA)
            .is_some_and(|schema| schema.trim() != "public")
    {
        report.error(refusal(sink, SCHEMA, OTHER_NAMES));
    }

    let reloads = sink.config.get("change.events.reload").unwrap_or_default().trim();
    for (key, hides_owner) in [
        ("change.events.reload", !reloads.eq_ignore_ascii_case("true")),
        (
            "offsets.table",
            !to.is_search() && !is_set(&sink.config, "offsets.table"),
        ),
        ("pk.fields", is_set(&sink.config, "pk.fields")),
    ] {
        if hides_owner {
            report.error(refusal(
                sink,
                key,
                "was changed, so the sink cannot recognize its copies",
            ));
        }
    }

    convert(sink, &[TASKS, "topics.regex", format_key], report);
    sink.config.insert(copy::REPLACES, &sink.name);
}

/// Removes the `obsolete` keys and the default format's fixed settings. A value that the user has replaced stays, so that
/// validation reports it if an ordered copy cannot honor it.
fn convert(connector: &mut Connector, obsolete: &[&str], report: &mut Report) {
    if is_set(&connector.config, "transforms") {
        report.error(refusal(
            connector,
            "transforms",
            "does not apply to an ordered copy",
        ));
    }
    let config = &mut connector.config;
    let clients = SOURCE_CLIENTS
        .iter()
        .chain(SINK_CLIENTS)
        .map(|client| (client.key, client.value));
    for (key, value) in clients.chain(needed()).chain(AIVEN_SINK.iter().copied()) {
        if config.get(key) == Some(value) {
            config.remove(key);
        }
    }
    for key in obsolete {
        config.remove(key);
    }
    config.insert(copy::ORDERED, "true");
}

fn is_set(config: &ConnectorConfig, key: &str) -> bool {
    config.get(key).is_some_and(|value| !value.trim().is_empty())
}

fn refusal(connector: &Connector, key: &str, reason: &str) -> Finding {
    let message = format!("it cannot switch to `--ordered`, because `{key}` {reason}");
    Finding::new(&connector.name, message)
        .with_key(key)
        .with_fix(NEW_PIPELINE)
}
