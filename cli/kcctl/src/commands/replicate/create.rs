//! Creates all missing connectors or none, and makes sure that they do not continue an earlier pipeline of the same name.

use std::collections::BTreeSet;

use serde_json::Value;
use towpath_rest::health::Verdict;
use towpath_rest::shell_word;
use towpath_types::copy::CASTS;
use towpath_types::secrets::HIDDEN;
use towpath_types::{ConnectorConfig, TargetState};

use super::pipeline::{Connector, Pipeline, TASKS};
use super::strimzi::SECRET_REFERENCE;
use super::topics;
use crate::api::{
    ApiError, Change, NewConnector, Offset, Offsets, StoredConnector, StoredConnectors, if_found,
};
use crate::commands::apply::plan::SOURCE_KEY;
use crate::commands::copy::sinks_of;
use crate::commands::lifecycle::await_stopped;
use crate::failure::{CommandError, ReplicateError, listed};
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

/// The start of the error for a sink whose own offsets have been reset, but whose consumer group was not deleted.
const GROUP_NOT_DELETED: &str = "Failed to reset consumer group offsets";

/// Returns a clause for each connector of an existing pipeline that differs or is missing. Ordered sinks and their
/// cast rules can be added.
pub(super) fn differences(pipeline: &Pipeline, stored: &StoredConnectors) -> Vec<String> {
    let exists = pipeline
        .connectors()
        .any(|connector| stored.contains_key(&connector.name))
        || sinks_of(stored, &pipeline.source.name).next().is_some();
    let difference = |connector: &Connector| {
        let name = &connector.name;
        let Some(stored) = stored.get(name) else {
            let is_added = pipeline.is_ordered() && *name != pipeline.source.name;
            return (exists && !is_added).then(|| format!("connector \"{name}\" is missing"));
        };
        let keys = differing_keys(connector, stored);
        (!keys.is_empty()).then(|| format!("connector \"{name}\" differs in {}", listed(&keys)))
    };
    pipeline.connectors().filter_map(difference).collect()
}

/// Warns about the connectors that are paused or stopped, and returns whether there are any.
pub(super) fn warn_of_idle(session: &Session<'_>, pipeline: &Pipeline, stored: &StoredConnectors) -> bool {
    let mut has_idle = false;
    for Connector { name, .. } in pipeline.connectors() {
        if stored
            .get(name)
            .and_then(|stored| stored.state)
            .is_some_and(|state| state != TargetState::Running)
        {
            session.printer.warning(&format!(
                "{name} is not running; `kcctl resume connector {name}` resumes it"
            ));
            has_idle = true;
        }
    }
    has_idle
}

/// Also applies to a dry run, because applying its output would leave the target to a sink that has not created it.
pub(super) fn require_same_format(
    pipeline: &Pipeline,
    stored: &StoredConnectors,
) -> Result<(), ReplicateError> {
    let mut existing = pipeline
        .connectors()
        .filter_map(|connector| stored.get(&connector.name));
    if existing.all(|connector| connector.config.is_ordered_copy() == pipeline.is_ordered()) {
        return Ok(());
    }
    Err(ReplicateError::OtherFormat {
        name: pipeline.name.clone(),
        is_ordered: !pipeline.is_ordered(),
    })
}

pub(super) fn differing_keys(wanted: &Connector, stored: &StoredConnector) -> Vec<String> {
    let keys: BTreeSet<_> = wanted.config.keys().chain(stored.config.keys()).collect();
    let is_optional = |key: &str| wanted.optional.iter().any(|client| client.key == key);
    let is_secret = |key: &str| wanted.secrets().any(|(secret, _)| secret == key);
    let differs = |key: &&str| match stored.config.get(key) {
        _ if ["name", SOURCE_KEY].contains(key) => false,
        _ if *key == CASTS && extended_casts(wanted, stored).is_some() => false,
        None => wanted.config.contains_key(key) && !is_optional(key),
        // The resources of `--strimzi` spell out this default, and have references instead of passwords.
        Some("1") if *key == TASKS && !wanted.config.contains_key(key) => false,
        Some(value) if value.starts_with(SECRET_REFERENCE) && is_secret(key) => false,
        Some(HIDDEN) => !wanted.config.contains_key(key),
        value => value != wanted.config.get(key),
    };
    let quoted = |key: &str| match stored.config.get(key) {
        Some(rules) if key == CASTS && !["", HIDDEN].contains(&rules) => {
            let rules = sanitize_line(&shell_word(rules));
            format!("`{key}` (to keep its rules, add `--cast {rules}` before any new ones)")
        }
        _ => format!("`{}`", sanitize_line(key)),
    };
    keys.into_iter().filter(differs).map(quoted).collect()
}

/// Returns the sink's cast rules if they add to the stored ones. A forgotten rule must not retype or park a table.
fn extended_casts<'a>(sink: &'a Connector, stored: &StoredConnector) -> Option<&'a str> {
    let (new, old) = (
        sink.config.get(CASTS)?,
        stored.config.get(CASTS).unwrap_or_default(),
    );
    let is_kept = |rule: &str| new.split(',').any(|other| other.trim() == rule.trim());
    (new != old && old.split_terminator(',').all(is_kept)).then_some(new)
}

/// Whether the command creates the sink or changes it.
pub(super) fn is_affected(sink: &Connector, stored: &StoredConnectors) -> bool {
    stored
        .get(&sink.name)
        .is_none_or(|stored| extended_casts(sink, stored).is_some())
}

/// Stores the cast rules that the command adds to existing sinks, and returns them.
pub(super) async fn add_casts<'a>(
    session: &Session<'_>,
    pipeline: &'a Pipeline,
    stored: &StoredConnectors,
) -> Result<Option<&'a str>, ApiError> {
    let mut added = None;
    for sink in &pipeline.sinks {
        if let Some(casts) = stored
            .get(&sink.name)
            .and_then(|stored| extended_casts(sink, stored))
        {
            let patch = ConnectorConfig::from_iter([(CASTS, casts)]);
            session.cluster.patch_config(&sink.name, &patch).await?;
            added = Some(casts);
        }
    }
    Ok(added)
}

/// Creates and starts the connectors that are not stored. After an error, it deletes those that it has created.
pub(super) async fn run(
    session: &Session<'_>,
    pipeline: &Pipeline,
    stored: &StoredConnectors,
) -> Result<(), CommandError> {
    session.printer.waiting_for("the connectors to be created");
    let mut created = Vec::new();
    let Err(error) = Box::pin(start(session, pipeline, stored, &mut created)).await else {
        return Ok(());
    };
    let mut left = Vec::new();
    for name in created {
        if if_found(session.cluster.change(name, Change::Delete).await).is_err() {
            left.push(name.to_owned());
        }
    }
    let source = Box::new(error);
    Err(ReplicateError::NotCreated { left, source }.into())
}

/// The API shows topics and offsets only for a connector that exists, so all are created stopped.
async fn start<'a>(
    session: &Session<'_>,
    pipeline: &'a Pipeline,
    stored: &StoredConnectors,
    created: &mut Vec<&'a str>,
) -> Result<(), CommandError> {
    let is_new = |connector: &&Connector| !stored.contains_key(&connector.name);
    for connector in pipeline.connectors().filter(is_new) {
        let new = NewConnector {
            name: connector.name.clone(),
            config: connector.config.clone(),
            initial_state: Some(TargetState::Stopped),
        };
        let result = session
            .with_worker(async || session.cluster.create(&new).await)
            .await;
        // A request that was not answered may have taken effect.
        if result.as_ref().map_or_else(ApiError::is_transient, |()| true) {
            created.push(&connector.name);
        }
        result?;
    }
    if !stored.contains_key(&pipeline.source.name) {
        check_topics(session, pipeline).await?;
        clear_source_offset(session, pipeline).await?;
    }
    for sink in pipeline.sinks.iter().filter(is_new) {
        clear_sink_offsets(session, sink).await?;
    }
    for connector in pipeline.sinks.iter().chain([&pipeline.source]).filter(is_new) {
        clear_losses(session, &connector.name).await?;
        session.cluster.change(&connector.name, Change::Resume).await?;
    }
    Ok(())
}

/// Empty topics are accepted, because some clusters do not let connectors create them.
async fn check_topics(session: &Session<'_>, pipeline: &Pipeline) -> Result<(), CommandError> {
    let ends = async || topics::ends(session, &pipeline.sink().name).await;
    let ends = session.with_worker(ends).await?.into_iter();
    let used = ends.filter(|((_, partition), end)| *end > 0 || *partition > 0);
    let mut topics: Vec<_> = used.map(|((topic, _), _)| sanitize_line(&topic)).collect();
    topics.dedup();
    if topics.is_empty() {
        Ok(())
    } else {
        Err(ReplicateError::UsedTopics(topics).into())
    }
}

/// With an earlier pipeline's offset, the source would skip its snapshot.
async fn clear_source_offset(session: &Session<'_>, pipeline: &Pipeline) -> Result<(), CommandError> {
    let name = &pipeline.source.name;
    let mut offsets = read_offsets(session, name).await?;
    offsets.retain(|entry| entry.partition["server"] == pipeline.name);
    if offsets.is_empty() {
        return Ok(());
    }
    offsets.iter_mut().for_each(|entry| entry.offset = Value::Null);
    await_stopped(session, name).await?;
    let offsets = Offsets { offsets };
    session
        .with_worker(async || session.cluster.alter_offsets(name, &offsets).await)
        .await?;
    session.printer.warning(&format!(
        "{name}: removed the offset of an earlier pipeline whose topics are gone; the tables are copied again"
    ));
    Ok(())
}

/// Kafka forgets a group's offsets when their topic is deleted, but the JDBC sink's offsets table does not, and the sink
/// would report lost records, or without topic IDs skip as many records of the new topic.
async fn clear_sink_offsets(session: &Session<'_>, sink: &Connector) -> Result<(), CommandError> {
    let name = &sink.name;
    if sink.config.get("offsets.table").is_none_or(str::is_empty) && !sink.config.is_ordered_copy() {
        return Ok(());
    }
    await_stopped(session, name).await?;
    let reset = async || {
        session
            .with_worker(async || session.cluster.reset_offsets(name).await)
            .await
    };
    // The sink deletes all of its rows only in a reset that finds no offsets in the group.
    if !read_offsets(session, name).await?.is_empty() {
        reset().await?;
    }
    match reset().await {
        // The group has no offsets, so the pipeline does not need the ACL to delete it.
        Err(ApiError::Refused { message, .. }) if message.starts_with(GROUP_NOT_DELETED) => Ok(()),
        result => Ok(result.map(drop)?),
    }
}

/// A connector inherits the known loss of a deleted one, but this pipeline starts with empty topics and targets.
async fn clear_losses(session: &Session<'_>, name: &str) -> Result<(), ApiError> {
    let health = session.cluster.verdict(name).await?;
    if health.is_none_or(|health| health.verdict == Verdict::Healthy) {
        return Ok(());
    }
    match session.cluster.acknowledge_loss(name, Vec::new()).await {
        Ok(_) | Err(ApiError::NeedsTowpath { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

async fn read_offsets(session: &Session<'_>, name: &str) -> Result<Vec<Offset>, ApiError> {
    let read = async || session.cluster.offsets(name).await;
    Ok(session.with_worker(read).await?.offsets)
}
