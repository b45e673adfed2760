//! Creates the log's clients, and administers its topics and groups.

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use towpath_connect::config_def::ConfigWarning;
use towpath_connect::{TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{
    ClientError, ClientOwner, ClientSettings, CompactedTopic, GroupConsumer, GroupReader, KafkaClients,
    LogUsage, NewTopic, ReadAs, RecordProducer, SinkGroup, Subscription, TopicReader, TransactionalProducer,
};
use tracing::warn;

use crate::LocalLog;
use crate::consumer::Consumer;
use crate::producer::Producer;
use crate::reader::{GroupView, Reader};
use crate::state::partition_of;

type Result<T> = std::result::Result<T, ClientError>;

pub(crate) fn kafka_required_error(feature: &str) -> ClientError {
    ClientError::Fatal(format!(
        "{feature} needs Kafka; the local log supports only ordered copies"
    ))
}

impl LocalLog {
    fn view(&self, owner: &ClientOwner, subscription: &Subscription) -> Result<GroupView> {
        match subscription {
            Subscription::Topics(topics) if topics.len() == 1 => Ok(GroupView {
                shared: Arc::clone(&self.shared),
                connector: Arc::clone(&owner.connector),
                topic: topics[0].as_str().into(),
            }),
            Subscription::Topics(_) | Subscription::Pattern(_) => {
                Err(kafka_required_error("a sink of several topics"))
            }
        }
    }

    fn set_offsets(&self, connector: &Arc<str>, offsets: &[(TopicPartition, Option<i64>)]) -> Result<()> {
        let mut state = self.shared.lock();
        if state.consumers.contains_key(connector) {
            let message = format!("connector \"{connector}\" is still reading the local log");
            return Err(ClientError::GroupInUse(message));
        }
        for (TopicPartition { topic, partition }, offset) in offsets {
            let Some(found) = state.topics.get_mut(topic).filter(|_| *partition == 0) else {
                let message = format!("the local log has no partition {partition} of topic \"{topic}\"");
                return Err(ClientError::Fatal(message));
            };
            if offset.is_some() {
                found.groups.entry(Arc::clone(connector)).or_default().committed = *offset;
            } else {
                found.groups.remove(connector);
            }
        }
        Ok(())
    }
}

#[async_trait]
impl KafkaClients for LocalLog {
    async fn producer(&self, owner: &ClientOwner) -> Result<Box<dyn RecordProducer>> {
        Ok(Box::new(Producer::new(
            Arc::clone(&self.shared),
            &owner.connector,
        )))
    }

    async fn transactional_producer(
        &self,
        _: &ClientOwner,
        _: &str,
    ) -> Result<Box<dyn TransactionalProducer>> {
        Err(kafka_required_error("a transactional producer"))
    }

    async fn ensure_topic(&self, _: &ClientOwner, topic: &NewTopic) -> Result<()> {
        Err(kafka_required_error(&format!(
            "compacted topic \"{}\"",
            topic.name
        )))
    }

    async fn topic_exists(&self, _: &ClientOwner, topic: &str) -> Result<bool> {
        Ok(self.shared.lock().topics.contains_key(topic))
    }

    async fn create_topic(&self, owner: &ClientOwner, topic: &NewTopic) -> Result<bool> {
        for (key, _) in topic.configs.iter().filter(|(key, _)| *key != "cleanup.policy") {
            warn!(
                topic = topic.name,
                key, "the local log ignores this topic setting"
            );
        }
        let is_new = !self.topic_exists(owner, &topic.name).await?;
        self.shared
            .lock()
            .topics
            .entry(topic.name.as_str().into())
            .or_default();
        self.shared.flush().await;
        Ok(is_new)
    }

    async fn list_topics(&self, _: &ClientOwner) -> Result<Vec<String>> {
        Ok(self
            .shared
            .lock()
            .topics
            .keys()
            .map(ToString::to_string)
            .collect())
    }

    async fn delete_topics(&self, _: &ClientOwner, topics: &[String]) -> Result<Vec<(String, String)>> {
        for topic in topics {
            self.shared.lock().topics.remove(topic.as_str());
        }
        self.shared.flush().await;
        Ok(Vec::new())
    }

    async fn read_compacted(
        &self,
        _: &ClientOwner,
        topic: &str,
        _: &(dyn for<'k> Fn(&'k [u8]) -> bool + Send + Sync),
    ) -> Result<CompactedTopic> {
        Err(kafka_required_error(&format!("compacted topic \"{topic}\"")))
    }

    async fn consumer(&self, owner: &ClientOwner, topics: &Subscription) -> Result<Box<dyn GroupConsumer>> {
        Ok(Box::new(Consumer::new(self.view(owner, topics)?)))
    }

    fn reader(&self, _: &ClientOwner, role: ReadAs) -> Result<Box<dyn TopicReader>> {
        Ok(Box::new(Reader::new(Arc::clone(&self.shared), role)))
    }

    async fn cluster_id(&self) -> Result<String> {
        Ok("local-log".to_owned())
    }

    async fn group_offsets(
        &self,
        owner: &ClientOwner,
        topics: &Subscription,
    ) -> Result<TopicPartitionOffsets> {
        Ok(self.view(owner, topics)?.offsets())
    }

    fn group_reader(&self, owner: &ClientOwner, topics: &Subscription) -> Result<Box<dyn GroupReader>> {
        Ok(Box::new(self.view(owner, topics)?))
    }

    async fn topic_ids(&self, _: &ClientOwner, names: &[String]) -> Result<HashMap<String, String>> {
        let topics = &self.shared.lock().topics;
        let find = |name: &String| Some((name.clone(), topics.get(name.as_str())?.id.clone()));
        Ok(names.iter().filter_map(find).collect())
    }

    async fn alter_group_offsets(
        &self,
        group: &SinkGroup,
        offsets: &[(TopicPartition, Option<i64>)],
    ) -> Result<()> {
        self.set_offsets(&group.consumer.connector, offsets)
    }

    async fn delete_group(&self, group: &SinkGroup) -> Result<()> {
        let unset = |topic: &Arc<str>| (partition_of(topic), None);
        let offsets: Vec<_> = self.shared.lock().topics.keys().map(unset).collect();
        self.set_offsets(&group.consumer.connector, &offsets)
    }

    fn setting_warnings(&self, settings: ClientSettings<'_>) -> Vec<ConfigWarning> {
        let prefix = settings.client.override_prefix();
        let message = "has no effect, because the connector uses the local log instead of Kafka";
        // Do not warn about `max.request.size`, because the source itself keeps its records below that size.
        let ignored = settings
            .overrides
            .iter()
            .filter(|(key, _)| *key != "max.request.size");
        ignored
            .map(|(key, _)| ConfigWarning::new(format!("{prefix}{key}"), message))
            .collect()
    }

    fn capacity_bytes(&self) -> Option<u64> {
        Some(self.shared.lock().limit_bytes)
    }

    fn local_usage(&self) -> Option<LogUsage> {
        let state = self.shared.lock();
        let mut groups = state.topics.values().flat_map(|topic| topic.groups.values());
        Some(LogUsage {
            bytes: state.space.log_bytes,
            limit_bytes: state.limit_bytes,
            disk_free_bytes: state.space.free_bytes,
            is_disk_full: state.space.is_disk_full,
            is_filling: groups.any(|group| group.is_at_risk),
            is_stalled: state.stall.is_some(),
        })
    }
}
