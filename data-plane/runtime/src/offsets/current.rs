//! Reads the offsets from which a source would resume, for the API. Exactly-once tasks send copies of their offsets to
//! the control plane late and in no common order, so only the offsets topics show which offset is the latest.

use towpath_config::secrets::references;
use towpath_connect::{ConfigMap, OffsetMap, Result};

use super::KeptOffsets;
use super::newest::newest;
use super::partitions::first_occurrences;
use super::topics::{OffsetsTopics, TopicsError};
use crate::unit::{Environment, client_error};

/// Returns each source partition's latest offset, chosen by the same rules as when a task starts. The secrets in
/// `config` are unresolved. Waits for open transactions on the offsets topics.
///
/// # Errors
/// When a secret of the Kafka clients cannot be resolved, or an offsets topic cannot be read.
pub async fn current_offsets(
    environment: &Environment,
    connector: &str,
    config: &ConfigMap,
    kept: KeptOffsets,
) -> Result<Vec<(OffsetMap, OffsetMap)>> {
    let (Some(settings), Some(marks)) = (environment.offsets_in_kafka.as_deref(), &kept.in_kafka) else {
        return Ok(kept.offsets.into_vec());
    };

    // Resolve only the secrets in the Kafka client overrides, because those of the external system are not needed here
    // and may be unavailable.
    let needed = config
        .iter()
        .filter_map(|(key, value)| Some((key, value?)))
        .filter(|(key, value)| key.contains(".override.") || references(value).next().is_none());
    let config = environment.resolved(&needed.collect())?.config;

    let topics = OffsetsTopics {
        clients: environment.clients.as_ref(),
        fences: &environment.fences,
        settings,
        connector: connector.into(),
        task: 0,
        config: &config,
    };
    let in_kafka = topics
        .read_existing(&marks.topics)
        .await
        .map_err(|error| match error {
            TopicsError::Client(error) => client_error(error),
            TopicsError::Offset(error) => error,
        })?;

    let stored = kept.offsets.iter().map(|(partition, _)| partition);
    let written = in_kafka.iter().flat_map(|(_, offsets)| offsets.iter());
    let mut is_first = first_occurrences();
    let offsets = stored
        .chain(written.map(|(partition, _)| partition))
        .filter(|partition| is_first(Some(*partition)))
        .filter_map(|partition| {
            Some((
                partition.clone(),
                newest(&in_kafka, &kept, partition)?.offset.clone(),
            ))
        });
    Ok(offsets.collect())
}
