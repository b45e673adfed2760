//! Metadata and offset queries through a consumer.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::Offset;
use rdkafka::consumer::Consumer as _;

use super::listing::{Listing, MANY_TOPICS};
use super::{BatchConsumer, TopicPartition, blocking, partitions};
use crate::context;
use crate::error::ConsumerError;
use crate::native::{self, TopicDescriptions};
use crate::rebootstrap::ResilientConsumer;

impl BatchConsumer {
    /// Returns the names of all topics, including internal ones.
    pub fn topics(
        &self,
        timeout: Duration,
    ) -> impl Future<Output = Result<Vec<String>, ConsumerError>> + Send + use<> {
        let assigned: HashSet<_> = self.positions.partitions().map(|own| &own.topic).collect();
        let listing = (assigned.len() >= MANY_TOPICS).then(|| Arc::clone(&self.listing));
        list_topics(Arc::clone(&self.inner), listing, timeout)
    }

    /// Whether a topic exists. With `allow.auto.create.topics`, this request lets the broker auto-create the topic,
    /// which subscribing alone does not.
    pub fn has_topic(
        &self,
        topic: &str,
        timeout: Duration,
    ) -> impl Future<Output = Result<bool, ConsumerError>> + Send + use<> {
        let inner = Arc::clone(&self.inner);
        let topic = topic.to_owned();
        async move {
            let found = blocking(move || inner.fetch_metadata(Some(&topic), timeout)).await?;
            let metadata = found.map_err(|source| ConsumerError::Metadata { source })?;
            let mut topics = metadata.topics().iter();
            Ok(topics.any(|topic| topic.error().is_none() && !topic.partitions().is_empty()))
        }
    }

    /// Describes those topics that exist, or returns `None` if no broker responds. The names must be distinct.
    pub fn describe_topics(
        &self,
        names: &[String],
        timeout: Duration,
    ) -> impl Future<Output = Option<TopicDescriptions>> + Send + use<> {
        describe_topics(Arc::clone(&self.inner), names, timeout)
    }

    /// Returns the cluster's ID from the last metadata response. It is empty if there is none.
    pub fn cluster_id(&self) -> String {
        native::cluster_id(self.inner.client())
    }

    /// Returns the end offsets of these partitions, or `None` if the request fails or times out.
    pub fn ends(
        &self,
        wanted: Vec<TopicPartition>,
        timeout: Duration,
    ) -> impl Future<Output = Option<Vec<(TopicPartition, i64)>>> + Send + use<> {
        let inner = Arc::clone(&self.inner);
        async move {
            let found = blocking(move || partitions::ends(&inner, &wanted, timeout));
            found.await.ok()?.ok()
        }
    }

    /// Returns the log start offsets of these partitions, or `None` if the request fails or times out.
    pub fn starts(
        &self,
        wanted: Vec<TopicPartition>,
        timeout: Duration,
    ) -> impl Future<Output = Option<Vec<(TopicPartition, i64)>>> + Send + use<> {
        let inner = Arc::clone(&self.inner);
        async move {
            let found = blocking(move || partitions::look_up(&inner, &wanted, Offset::Beginning, timeout));
            found.await.ok()?.ok()
        }
    }

    /// Whether a broker responds within `timeout` to a metadata request for `topic`, which should be a subscribed one.
    pub fn answers(&self, topic: String, timeout: Duration) -> impl Future<Output = bool> + Send + use<> {
        let inner = Arc::clone(&self.inner);
        async move {
            let answered = blocking(move || context::answers(inner.client(), &topic, timeout));
            answered.await.unwrap_or(false)
        }
    }
}

pub(super) fn describe_topics(
    consumer: Arc<ResilientConsumer>,
    names: &[String],
    timeout: Duration,
) -> impl Future<Output = Option<TopicDescriptions>> + Send + use<> {
    // SAFETY: the second argument owns the client.
    unsafe { native::describe_topics(consumer.client().native_ptr(), consumer, names, timeout) }
}

pub(super) async fn list_topics(
    consumer: Arc<ResilientConsumer>,
    listing: Option<Arc<Listing>>,
    timeout: Duration,
) -> Result<Vec<String>, ConsumerError> {
    let fetch = move || match listing {
        Some(listing) => listing.fetch(&consumer, timeout),
        None => consumer.fetch_metadata(None, timeout),
    };
    let found = blocking(fetch).await?;
    let metadata = found.map_err(|source| ConsumerError::Metadata { source })?;
    Ok(metadata
        .topics()
        .iter()
        .map(|topic| topic.name().to_owned())
        .collect())
}
