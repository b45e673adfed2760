//! Stops a connector here if Kafka Connect, with the same `group.id`, runs it too.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_kafka::Group;
use towpath_kafka_api::ClientError;
use towpath_types::TargetState;

use super::CheckError;
use super::kafka::Kafka;
use super::local::Local;

/// The interval between checks. Each check asks for the config topic's end offset, and reads the topic only if that has
/// changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between checks after a permanent error. It is long because the broker logs every such error.
const DENIED_INTERVAL: Duration = Duration::from_secs(300);

pub(super) struct Guard<'a> {
    kafka: &'a Kafka,
    local: &'a Local,
    /// The end offset at which the config topic was last read.
    read_at: Option<i64>,
    /// The connectors that the config topic does not show as stopped.
    active_there: Vec<String>,
}

impl<'a> Guard<'a> {
    pub(super) fn new(kafka: &'a Kafka, local: &'a Local) -> Self {
        Self {
            kafka,
            local,
            read_at: None,
            active_there: Vec::new(),
        }
    }

    /// Checks regularly, and cancels `checked` after the first attempt.
    pub(super) async fn watch(mut self, checked: &CancellationToken) {
        let topic = self.kafka.config_topic.as_deref();
        // Give up silently if the client cannot be created, because the worker reports invalid client settings.
        let Some((topic, Ok(group))) = topic.map(|topic| (topic, self.kafka.connect_group(topic))) else {
            return checked.cancel();
        };

        let mut has_warned = false;
        loop {
            let interval = match self.check(topic, &group).await {
                Ok(()) => CHECK_INTERVAL,
                Err(CheckError::Kafka(ClientError::Fatal(error))) => {
                    if !std::mem::replace(&mut has_warned, true) {
                        tracing::warn!(
                            error,
                            "cannot check whether Kafka Connect runs the same connectors; grant READ on \
                             `config.storage.topic` and DESCRIBE on the group `group.id`, or remove `config.storage.topic`"
                        );
                    }
                    DENIED_INTERVAL
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot check whether Kafka Connect runs the same connectors");
                    CHECK_INTERVAL
                }
            };
            checked.cancel();
            tokio::time::sleep(interval).await;
        }
    }

    async fn check(&mut self, topic: &str, group: &Group) -> Result<(), CheckError> {
        if self.active_in_both(topic, group).await?.is_empty() {
            return Ok(());
        }
        let Some(worker) = group.members().await?.pop() else {
            return Ok(());
        };

        // Look twice: `kcctl migrate` may have moved a connector between the reads of the two sides.
        let suspects = self.active_in_both(topic, group).await?;
        let confirmed = self.active_in_both(topic, group).await?;
        for name in confirmed.iter().filter(|name| suspects.contains(name)) {
            if let Err(status) = self.local.set_state(name, TargetState::Stopped).await {
                tracing::error!(
                    connector = name,
                    error = status.message(),
                    "connector also runs in Kafka Connect, and cannot be stopped here; stop it in one of the clusters"
                );
                continue;
            }
            tracing::error!(
                connector = name,
                group_id = self.kafka.group_id,
                host = worker.host,
                "connector stopped here, because a Kafka Connect worker with the same `group.id` runs it too; to run it \
                 here, stop it in Kafka Connect or stop those workers, and then resume it"
            );
        }
        Ok(())
    }

    async fn active_in_both(&mut self, topic: &str, group: &Group) -> Result<Vec<String>, CheckError> {
        let end = group.end_offset().await?;
        if end != self.read_at {
            let connectors = self.kafka.connectors(topic).await?.into_iter();
            let active = connectors.filter(|(_, connector)| connector.state != TargetState::Stopped);
            self.active_there = active.map(|(name, _)| name).collect();
            self.read_at = end;
        }
        if self.active_there.is_empty() {
            return Ok(Vec::new());
        }
        let here = self.local.list().await?;
        let is_active = |name: &&String| here.get(*name).is_some_and(|existing| !existing.is_stopped);
        Ok(self.active_there.iter().filter(is_active).cloned().collect())
    }
}
