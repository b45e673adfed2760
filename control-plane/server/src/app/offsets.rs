//! Reads offsets from where they are committed: the state, a sink's consumer group, or the offsets topics of an
//! exactly-once source. Only a worker can reach the last two.

use std::sync::Arc;

use towpath_state::{ClusterState, SourcePartition};
use towpath_types::{ConnectorConfig, ConnectorKind, UnitId, WorkerId};
use towpath_wire::v1::change_offsets::Change;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;
use towpath_wire::v1::{ChangeOffsets, ConsumerGroupOffsets, Offset, ReadOffsets};

use super::App;
use super::asking::error_from_answer;
use crate::error::ApiError;
use crate::sessions::{LiveSession, kafka_offsets_of, offsets_of};

/// Where a connector's offsets are stored.
enum OffsetLocation {
    Here(Vec<Offset>),
    InGroup {
        config: Arc<ConnectorConfig>,
        owner: Option<WorkerId>,
    },
    InTopics {
        request: Box<ChangeOffsets>,
        owner: Option<WorkerId>,
    },
}

impl App {
    /// Returns a connector's offsets. If it was just stopped, first waits for its tasks' final commits.
    pub(crate) async fn offsets(&self, name: &str) -> Result<Vec<Offset>, ApiError> {
        match self.await_stopped(name).await {
            Ok(_) | Err(ApiError::NotStopped(_)) => {}
            Err(error) => return Err(error),
        }

        let kept = self.read(|state| kept(state, name)).await?;
        match kept.ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))? {
            OffsetLocation::Here(offsets) => Ok(offsets),
            OffsetLocation::InGroup { config, owner } => {
                let question = Request::GroupOffsets(ConsumerGroupOffsets {
                    connector: name.to_owned(),
                    config: Some(config.as_ref().into()),
                });
                let workers = || self.owner_first(owner.as_ref());
                match self.ask_with_retries(workers, &question).await? {
                    Answer::Offsets(answer) => Ok(answer.offsets),
                    other => Err(error_from_answer(other)),
                }
            }
            OffsetLocation::InTopics { request, owner } => {
                self.read_offsets_topics(*request, owner.as_ref()).await
            }
        }
    }

    /// Reads the offsets from the offsets topics, through a worker. A failure is an error, because the state's
    /// copy may be older than an earlier response.
    async fn read_offsets_topics(
        &self,
        request: ChangeOffsets,
        owner: Option<&WorkerId>,
    ) -> Result<Vec<Offset>, ApiError> {
        let workers = || self.owner_first(owner);
        let mut offsets = match self
            .ask_with_retries(workers, &Request::ChangeOffsets(request))
            .await?
        {
            Answer::Offsets(answer) => answer.offsets,
            other => return Err(error_from_answer(other)),
        };
        offsets.sort_by_cached_key(|offset| SourcePartition::parse(&offset.partition_json).ok());
        Ok(offsets)
    }

    /// Returns the connected workers. The one that runs the connector comes first, because it is known to reach Kafka.
    pub(super) async fn owner_first(
        &self,
        owner: Option<&WorkerId>,
    ) -> Result<Vec<Arc<LiveSession>>, ApiError> {
        let mut workers = self.connected_workers().await?;
        workers.sort_by_key(|worker| Some(&worker.reporter.worker) != owner);
        Ok(workers)
    }
}

fn kept(state: &ClusterState, name: &str) -> Option<OffsetLocation> {
    let info = state.connector_info(name)?;
    let owner = state.owner_of(&UnitId::Connector(info.name.clone())).cloned();
    if info.kind == ConnectorKind::Sink {
        return Some(OffsetLocation::InGroup {
            config: Arc::clone(info.config),
            owner,
        });
    }

    if state.kafka_offsets(name).is_none_or(|marks| marks.tasks == 0) {
        let offsets = state.offsets(name).map(|(partition, offset)| Offset {
            partition_json: partition.as_str().to_owned(),
            offset_json: Some(offset.as_str().to_owned()),
        });
        return Some(OffsetLocation::Here(offsets.collect()));
    }

    let request = ChangeOffsets {
        connector: name.to_owned(),
        config: Some((&*state.connector(name)?.config_for_workers()).into()),
        change: Some(Change::Read(ReadOffsets {})),
        kept: offsets_of(state, name),
        in_kafka: kafka_offsets_of(state, name),
        ..ChangeOffsets::default()
    };
    Some(OffsetLocation::InTopics {
        request: Box::new(request),
        owner,
    })
}
