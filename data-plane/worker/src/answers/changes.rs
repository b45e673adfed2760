//! Alters or resets the offsets of a stopped connector, or reads or checks those of a running source.

use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ConnectorError, ErrorKind};
use towpath_plugin_catalog::ConnectorInstance;
use towpath_runtime::alteration::{Alteration, Altered, Change, Entry, alter};
use towpath_runtime::offsets::{KeptOffsets, current_offsets};
use towpath_types::Epoch;
use towpath_wire::v1;
use towpath_wire::v1::change_offsets::Change as Wanted;
use towpath_wire::v1::worker_answer::Answer;

use super::{Answering, error};
use crate::session::{config_map, json, kept_offsets};

impl Answering {
    pub(super) async fn change_offsets(&self, question: v1::ChangeOffsets, timeout: Duration) -> Answer {
        let deadline = Instant::now() + timeout;
        let connector = question.connector.clone();
        let config = config_map(question.config.unwrap_or_default());
        let kept = match kept_offsets(question.kept, question.in_kafka) {
            Ok(kept) => kept,
            Err(cause) => return error(500, Chain(&cause).to_string()),
        };

        let change = match question.change {
            Some(Wanted::Alter(changes)) => match entries(changes.changes) {
                Ok(entries) => Change::Alter(entries),
                Err(cause) => return error(400, format!("Malformed JSON: {cause}")),
            },
            Some(Wanted::Reset(_)) => Change::Reset,
            Some(Wanted::Read(_)) => return self.read_offsets(&connector, &config, kept, timeout).await,
            Some(Wanted::Check(offsets)) => {
                return match tokio::time::timeout(timeout, self.check_offsets(&config, offsets)).await {
                    Ok(Ok(())) => Answer::OffsetsChanged(v1::OffsetsChanged::default()),
                    Ok(Err(cause)) if cause.kind() == ErrorKind::Config => {
                        error(400, Chain(&cause).to_string())
                    }
                    Ok(Err(cause)) => error(500, Chain(&cause).to_string()),
                    Err(_) => error(500, "Request timed out".to_owned()),
                };
            }
            None => return error(500, "the request does not say what to change".to_owned()),
        };

        let request = Alteration {
            connector: &connector,
            config: &config,
            change,
            kept,
            epoch: Epoch(question.epoch),
            fence_below: question.fence_below,
            deadline,
        };
        match alter(&self.environment, request).await {
            Ok(altered) => Answer::OffsetsChanged(message(altered)),
            Err(refused) => {
                tracing::warn!(connector, error = %Chain(&refused), "offsets were not changed");
                error(u32::from(refused.status), refused.to_string())
            }
        }
    }

    async fn read_offsets(
        &self,
        connector: &str,
        config: &ConfigMap,
        kept: KeptOffsets,
        timeout: Duration,
    ) -> Answer {
        let read = current_offsets(&self.environment, connector, config, kept);
        let cause = match tokio::time::timeout(timeout, read).await {
            Ok(Ok(offsets)) => {
                let offsets = offsets.iter().map(|(partition, offset)| v1::Offset {
                    partition_json: json(partition),
                    offset_json: Some(json(offset)),
                });
                return Answer::Offsets(v1::OffsetsAnswer {
                    offsets: offsets.collect(),
                });
            }
            Ok(Err(cause)) => Chain(&cause).to_string(),
            Err(_elapsed) => {
                "the read timed out; check the brokers, and for an open transaction on the offsets topic"
                    .to_owned()
            }
        };

        error(
            500,
            format!("Failed to retrieve offsets for source connector {connector}: {cause}"),
        )
    }

    /// Checks a source's offsets. The control plane asks this only of the native CDC connectors, whose `alter_offsets`
    /// changes nothing.
    async fn check_offsets(&self, raw: &ConfigMap, offsets: v1::OffsetChanges) -> Result<(), ConnectorError> {
        let config = self.environment.resolved(raw)?.config;
        let plugin = self.environment.plugins.set.connector(&config)?;
        let ConnectorInstance::Source(mut source) = ConnectorInstance::new(&plugin)? else {
            return Err(ConnectorError::config(
                "only the offsets of a source can be checked",
            ));
        };

        let offsets = kept_offsets(offsets.changes, None)?.offsets.into_vec();
        let changes: Vec<_> = offsets
            .into_iter()
            .map(|(partition, offset)| (Some(partition), Some(offset)))
            .collect();
        let outcome = source.alter_offsets(&config, &changes).await;
        source.stop().await;
        outcome.map(drop)
    }
}

fn entries(changes: Vec<v1::Offset>) -> Result<Vec<Entry>, serde_json::Error> {
    let entry = |change: v1::Offset| {
        let offset = change.offset_json.as_deref().map(serde_json::from_str);
        Ok(Entry {
            partition: serde_json::from_str(&change.partition_json)?,
            offset: offset.transpose()?.unwrap_or(Value::Null),
        })
    };
    changes.into_iter().map(entry).collect()
}

fn message(altered: Altered) -> v1::OffsetsChanged {
    let change = |(partition, offset): &(Option<_>, Option<_>)| v1::Offset {
        partition_json: partition.as_ref().map_or_else(|| "null".to_owned(), json),
        offset_json: offset.as_ref().map(json),
    };
    v1::OffsetsChanged {
        changes: altered.changes.iter().map(change).collect(),
        in_kafka: altered.in_kafka,
        is_complete: altered.is_complete,
    }
}
