//! Saves a copy of a sink's offsets between runs, and passes it to the tasks of the next run.

use std::sync::Arc;
use std::time::Duration;

use towpath_raft::{ClusterStore, Reads as _, StoreError};
use towpath_state::{Change, Connector, SaveOffsets, SavedOffsets, SavedTopic};
use towpath_types::{Chain, ConnectorName};
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::RunController;
use super::follow::ask_instance_worker;
use super::target::has_schedule;
use crate::clock::automatic_origin;
use crate::sessions::Directory;

const GROUP_ID: &str = "consumer.override.group.id";
/// The deadline for reading the offsets. A run does not end until the read has finished or timed out.
const DEADLINE: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
enum SaveError {
    #[error("could not read them: {0}")]
    Read(String),
    #[error("could not store them")]
    Store(#[from] StoreError),
}

/// Returns the run in which a connector's tasks start.
pub(crate) fn assigned_run(connector: &Connector) -> Option<v1::AssignedRun> {
    let number = match connector.run_in_progress() {
        Some(run) => run.number,
        // A connector with a schedule has tasks only in runs, but after a resume they can start before the run does.
        None if has_schedule(&connector.config) => {
            let last = connector.runs().and_then(|runs| runs.recent.back());
            last.map_or(1, |run| run.number + 1)
        }
        None => return None,
    };
    Some(v1::AssignedRun {
        number,
        saved_offsets: saved_offsets(connector),
    })
}

/// Returns the saved copy of the offsets, unless the connector now has another consumer group.
pub(crate) fn usable_copy(connector: &Connector) -> Option<&SavedOffsets> {
    stored(connector).filter(|saved| saved.group.as_deref() == connector.config.get(GROUP_ID))
}

/// Returns the usable copy in the form that workers receive.
pub(super) fn saved_offsets(connector: &Connector) -> Vec<v1::SavedTopic> {
    let topic = |topic: &SavedTopic| v1::SavedTopic {
        topic: topic.topic.clone(),
        topic_id: topic.id.clone(),
        offsets: (topic.offsets.iter())
            .map(|&(partition, offset)| v1::SavedOffset { partition, offset })
            .collect(),
    };
    usable_copy(connector)
        .into_iter()
        .flat_map(|saved| &saved.topics)
        .map(topic)
        .collect()
}

fn stored(connector: &Connector) -> Option<&SavedOffsets> {
    connector.runs()?.saved_offsets.as_deref()
}

/// Returns the `as_of_ms` for a copy that is read now. The current time would be wrong: an alteration that has been
/// proposed but not yet applied has an earlier time, so the copy would undo it.
pub(super) fn as_of_ms(connector: &Connector) -> u64 {
    let last_run = connector.runs().and_then(|runs| runs.recent.back());
    let started_ms = last_run.map_or(0, |run| run.started_ms);
    started_ms.max(stored(connector).map_or(0, |saved| saved.as_of_ms))
}

impl RunController {
    /// Saves the offsets of a sink that has had a run, after a user has altered them.
    pub(crate) async fn save_altered_offsets(&self, name: &ConnectorName) {
        let connector = self
            .store
            .read_local(|state| state.connector(name.as_str()).cloned());
        if let Some(connector) = connector.filter(|connector| connector.runs().is_some()) {
            save(&*self.store, &self.directory, name, &connector).await;
        }
    }
}

/// Replaces the copy with the group's offsets. The previous copy supplies those that the group has lost. A failure is
/// only logged, because the group still has the offsets.
pub(super) async fn save(
    store: &dyn ClusterStore,
    directory: &Directory,
    name: &ConnectorName,
    connector: &Connector,
) {
    let saved = async {
        let offsets = read(directory, name, connector).await?;
        if stored(connector) == Some(&offsets) {
            return Ok(());
        }

        let change = Change::SaveOffsets(SaveOffsets {
            connector: name.clone(),
            offsets: Arc::new(offsets),
        });
        store.propose_from(change, automatic_origin()).await.map(drop)?;
        Ok::<_, SaveError>(())
    };

    if let Err(error) = saved.await {
        tracing::warn!(
            connector = %name, error = %Chain(&error),
            "the sink's offsets were not saved; if Kafka deletes them before the next run, records are delivered again"
        );
    }
}

async fn read(
    directory: &Directory,
    name: &ConnectorName,
    connector: &Connector,
) -> Result<SavedOffsets, SaveError> {
    let request = Request::ReadSinkOffsets(v1::ReadSinkOffsets {
        connector: name.to_string(),
        config: Some((&*connector.config).into()),
        saved_offsets: saved_offsets(connector),
    });
    let answer = ask_instance_worker(directory, name, connector, request, DEADLINE).await;
    let Answer::SinkOffsetsRead(read) = answer.map_err(SaveError::Read)? else {
        return Err(SaveError::Read("the worker sent an unexpected answer".to_owned()));
    };

    let topic = |topic: v1::SavedTopic| SavedTopic {
        topic: topic.topic,
        id: topic.topic_id,
        offsets: topic
            .offsets
            .iter()
            .map(|saved| (saved.partition, saved.offset))
            .collect(),
    };
    Ok(SavedOffsets {
        as_of_ms: as_of_ms(connector),
        group: connector.config.get(GROUP_ID).map(str::to_owned),
        topics: read.topics.into_iter().map(topic).collect(),
    })
}
