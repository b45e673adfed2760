//! Alters and resets the offsets of a stopped connector. A worker first calls the connector and updates Kafka: the
//! consumer group of a sink, or the offsets topics of an exactly-once source. The source offsets in the control plane
//! are changed last, so that an earlier failure leaves them intact.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;
use towpath_state::{ApplyError, Change, ClusterState, LossChange, LossStep, SaveOffsets, SavedOffsets};
use towpath_types::{Chain, ConnectorKind, ConnectorName};
use towpath_wire::v1;
use towpath_wire::v1::change_offsets::Change as Operation;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::asking::error_from_answer;
use super::{App, unexpected};
use crate::error::ApiError;
use crate::runs::usable_copy;
use crate::sessions::{kafka_offsets_of, offset_change, offsets_of};

/// How long to wait for stopping tasks. Most stop quickly, and a worker aborts a hung task sooner than this.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// The prefix of a sink's notes about its target. A reset removes these notes, because the sink then refills the
/// target. The notes with its topics' IDs are kept, because a replay cannot bring back the records of a deleted topic.
const TARGET_NOTES: &str = "target/";
/// The prefix of the notes with which a sink replaces expired offsets. They must not undo the user's change.
const STOP_NOTES: &str = "stopped/";

/// The requested offset change.
#[derive(Debug)]
pub(crate) enum OffsetRequest {
    /// Sets the given offsets. A partition without an offset has its offset removed.
    Alter(Vec<v1::Offset>),
    Reset,
    /// Resets a sink whose consumer group has no offsets. The group is not deleted, so no ACL for deleting it is
    /// needed. The connector treats an empty alteration the same as this reset.
    ResetTarget,
}

/// A connector that is confirmed to be stopped, so its offsets can be changed. `question` is the `ChangeOffsets`
/// request to send to a worker, with its `change` field still to be filled in.
pub(super) struct Stopped {
    name: ConnectorName,
    kind: ConnectorKind,
    class: String,
    selector: String,
    question: v1::ChangeOffsets,
    /// A sink's offsets after its last run.
    saved: SavedOffsets,
    has_notes: bool,
}

impl App {
    /// Alters or resets the offsets. Returns the success message for the user.
    pub(crate) async fn change_offsets(
        &self,
        name: &str,
        request: OffsetRequest,
    ) -> Result<String, ApiError> {
        if matches!(&request, OffsetRequest::Alter(changes) if changes.is_empty()) {
            return Err(ApiError::NoOffsetsGiven);
        }

        let stopped = self.await_stopped(name).await?;
        let unchanged = match &request {
            OffsetRequest::Alter(changes) => without_partitions(stopped.saved.clone(), changes),
            OffsetRequest::Reset | OffsetRequest::ResetTarget => SavedOffsets::default(),
        };
        let is_reset = !matches!(request, OffsetRequest::Alter(_));
        let (change, done) = match request {
            OffsetRequest::Alter(changes) => (Operation::Alter(v1::OffsetChanges { changes }), "altered"),
            OffsetRequest::Reset => (Operation::Reset(v1::ResetOffsets {}), "reset"),
            OffsetRequest::ResetTarget => (Operation::Alter(v1::OffsetChanges::default()), "reset"),
        };

        let question = v1::ChangeOffsets {
            change: Some(change),
            ..stopped.question
        };
        let workers = self.chosen_first(self.workers_with(&stopped.class).await?, &stopped.selector);
        let answer = match self
            .ask_first(&workers, &Request::ChangeOffsets(question))
            .await?
        {
            Answer::OffsetsChanged(answer) => answer,
            other => return Err(error_from_answer(other)),
        };

        let message = message(done, answer.is_complete);
        match stopped.kind {
            ConnectorKind::Source => self.keep(stopped.name, is_reset, answer).await?,
            ConnectorKind::Sink | ConnectorKind::Unknown => {
                let outdated_notes: &[&str] = match (stopped.has_notes, is_reset) {
                    (false, _) => &[],
                    (true, false) => &[STOP_NOTES],
                    (true, true) => &[STOP_NOTES, TARGET_NOTES],
                };
                self.note_change(stopped.name.clone(), &stopped.saved, unchanged, outdated_notes)
                    .await?;
                if !is_reset {
                    self.node.runs.save_altered_offsets(&stopped.name).await;
                }
            }
        }
        Ok(message)
    }

    /// Records the event for a sink's offset change, since sink offsets are not stored in the control plane. Also
    /// replaces the `saved` offsets with the `unchanged` ones, and removes the notes with the `outdated_notes`
    /// prefixes. If it does either, it must not fail.
    async fn note_change(
        &self,
        connector: ConnectorName,
        saved: &SavedOffsets,
        mut unchanged: SavedOffsets,
        outdated_notes: &[&str],
    ) -> Result<(), ApiError> {
        let origin = self.origin();
        let is_only_event = saved.topics.is_empty() && outdated_notes.is_empty();
        let losses = outdated_notes.iter().map(|&prefix| LossChange {
            connector: connector.clone(),
            step: LossStep::RemoveNotes {
                prefix: prefix.to_owned(),
            },
        });
        let losses = losses.collect();

        unchanged.as_of_ms = origin.at_ms;
        let save = (!unchanged.topics.is_empty()).then(|| SaveOffsets {
            connector: connector.clone(),
            offsets: Arc::new(unchanged),
        });

        let change = Change::AlterSinkOffsets {
            connector,
            save,
            losses,
        };
        let noted = match self.propose_from(change, origin).await {
            Ok(outcome) => outcome.map(drop).map_err(error_of),
            Err(error) => Err(error),
        };
        match noted {
            Err(error) if is_only_event => {
                tracing::warn!(error = %Chain(&error), "could not record the event for an offset change");
                Ok(())
            }
            noted => noted,
        }
    }

    /// Waits until all tasks have stopped, so that no commit can overwrite the offset change.
    pub(super) async fn await_stopped(&self, name: &str) -> Result<Stopped, ApiError> {
        let known = ConnectorName::new(name).map_err(|_| ApiError::ConnectorNotFound(name.to_owned()))?;
        let deadline = Instant::now() + STOP_TIMEOUT;
        let mut changes = self.node.store.subscribe();
        loop {
            changes.borrow_and_update();
            match self.read(|state| stopped(state, &known)).await? {
                Ok(stopped) => return Ok(stopped),
                Err(ApplyError::StillStopping { unit }) => {
                    let changed = tokio::time::timeout_at(deadline, changes.changed()).await;
                    if !matches!(changed, Ok(Ok(()))) {
                        let unit = unit.to_string();
                        return Err(ApiError::StillStopping { unit });
                    }
                }
                Err(refusal) => return Err(error_of(refusal)),
            }
        }
    }

    async fn keep(
        &self,
        connector: ConnectorName,
        is_reset: bool,
        answer: v1::OffsetsChanged,
    ) -> Result<(), ApiError> {
        let in_kafka = answer.in_kafka;
        let change = if is_reset {
            Change::ResetOffsets { connector, in_kafka }
        } else {
            let changes = answer.changes.into_iter().map(offset_change);
            Change::AlterOffsets {
                connector,
                changes: changes
                    .collect::<Result<_, _>>()
                    .map_err(|error| ApiError::Internal(Box::new(error)))?,
                in_kafka,
            }
        };
        match self.propose(change).await? {
            Ok(_) => Ok(()),
            Err(refusal) => {
                tracing::warn!(error = %Chain(&refusal), "offsets were changed in Kafka only: the connector was started meanwhile");
                Err(error_of(refusal))
            }
        }
    }
}

fn stopped(state: &ClusterState, name: &ConnectorName) -> Result<Stopped, ApplyError> {
    state.check_offsets_can_change(name)?;
    let connector = state
        .connector(name.as_str())
        .expect("it was just found to be stopped");

    let mut question = v1::ChangeOffsets {
        connector: name.as_str().to_owned(),
        config: Some((&*connector.config_for_workers()).into()),
        epoch: state.revision().get(),
        ..v1::ChangeOffsets::default()
    };
    if connector.kind == ConnectorKind::Source {
        question.kept = offsets_of(state, name.as_str());
        question.in_kafka = kafka_offsets_of(state, name.as_str());
        question.fence_below = state.task_numbers_in_use(name.as_str());
    }

    Ok(Stopped {
        name: name.clone(),
        kind: connector.kind,
        class: connector
            .config
            .get("connector.class")
            .unwrap_or_default()
            .to_owned(),
        selector: connector
            .config
            .get("worker.selector")
            .unwrap_or_default()
            .to_owned(),
        question,
        saved: usable_copy(connector).cloned().unwrap_or_default(),
        has_notes: !connector.notes.is_empty(),
    })
}

/// Removes the partitions that a request names from the saved offsets, so that the saved offsets cannot undo the
/// request.
fn without_partitions(mut saved: SavedOffsets, changes: &[v1::Offset]) -> SavedOffsets {
    let named: BTreeSet<(String, i32)> = changes.iter().filter_map(sink_partition).collect();
    saved.topics.retain_mut(|topic| {
        let name = &topic.topic;
        topic
            .offsets
            .retain(|(partition, _)| !named.contains(&(name.clone(), *partition)));
        !topic.offsets.is_empty()
    });
    saved
}

/// Parses the partition as the worker does, which accepts both fields as strings or numbers and rejects a request
/// without them.
fn sink_partition(change: &v1::Offset) -> Option<(String, i32)> {
    let partition: Value = serde_json::from_str(&change.partition_json).ok()?;
    let text = |key: &str| {
        let value = partition.get(key)?;
        Some(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    };
    Some((text("kafka_topic")?, text("kafka_partition")?.parse().ok()?))
}

fn error_of(refusal: ApplyError) -> ApiError {
    match refusal {
        ApplyError::ConnectorNotFound { connector } => ApiError::ConnectorNotFound(connector.into()),
        ApplyError::NotStopped { connector } => ApiError::NotStopped(connector.into()),
        ApplyError::StillStopping { unit } => ApiError::StillStopping {
            unit: unit.to_string(),
        },
        other => unexpected(other),
    }
}

fn message(done: &str, is_complete: bool) -> String {
    if is_complete {
        return format!("The offsets for this connector have been {done} successfully");
    }
    format!(
        "The Connect framework-managed offsets for this connector have been {done} successfully. However, if this \
         connector manages offsets externally, they will need to be manually {done} in the system that the connector uses."
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn success_message_mentions_external_offsets_unless_connector_handled_them() {
        assert_eq!(
            message("altered", true),
            "The offsets for this connector have been altered successfully"
        );
        assert_eq!(
            message("reset", false),
            "The Connect framework-managed offsets for this connector have been reset successfully. However, if this \
             connector manages offsets externally, they will need to be manually reset in the system that the connector \
             uses."
        );
    }
}
