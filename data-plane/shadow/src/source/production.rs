//! The topics of a source in Kafka Connect, from the start of the shadow on.

use std::collections::{BTreeMap, HashSet};
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use towpath_config::tenant::TopicAccess;
use towpath_connect::{Result, Topic, TopicPartition};
use towpath_kafka_api::{ClientOwner, ConsumedRecord, KeyPartitioner, Mark, ReadAs, Subscription};

use super::documents::Document;
use crate::from_kafka;
use crate::plan::Plan;
use crate::topics::Follower;

/// How often new topics and partitions are looked up.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Production<'a> {
    plan: &'a Plan,
    follower: Follower,
    partitioner: Option<KeyPartitioner>,
    /// The topics of either runtime, each with its number of partitions if it exists.
    topics: BTreeMap<Topic, Option<NonZeroU32>>,
    /// All partitions that existed when the shadow began.
    old_partitions: HashSet<TopicPartition>,
    began_ms: i64,
    refresh_at: Instant,
}

impl<'a> Production<'a> {
    pub(super) fn open(plan: &'a Plan, topics: &[String]) -> Result<Self> {
        let clients = &plan.environment.clients;
        let owner = ClientOwner {
            connector: plan.name.as_str().into(),
            task: 0,
            overrides: plan.original.config.with_prefix("producer.override."),
        };
        let reader = clients.reader(&owner, ReadAs::Producer).map_err(from_kafka)?;
        let all = reader.partitions(&Subscription::Pattern(".*".to_owned()));

        let mut production = Self {
            plan,
            follower: Follower::new(reader),
            partitioner: clients.key_partitioner(&owner),
            topics: BTreeMap::new(),
            old_partitions: all.map_err(from_kafka)?.into_iter().collect(),
            began_ms: towpath_clock::now_ms(),
            refresh_at: Instant::now(),
        };
        for topic in topics {
            production.include(&topic.as_str().into())?;
        }
        production.refresh(None)?;
        Ok(production)
    }

    /// Follows a topic from the next read on.
    pub(super) fn include(&mut self, topic: &Topic) -> Result<()> {
        if !self.topics.contains_key(topic) {
            self.plan.environment.check_topic(topic, TopicAccess::Read)?;
            self.topics.insert(Topic::clone(topic), None);
            self.refresh_at = Instant::now();
        }
        Ok(())
    }

    pub(super) fn topics(&self) -> Vec<String> {
        self.topics.keys().map(ToString::to_string).collect()
    }

    pub(super) fn read(&mut self) -> Result<Vec<ConsumedRecord>> {
        if Instant::now() >= self.refresh_at {
            self.refresh(Some(self.began_ms))?;
        }
        self.follower.read()
    }

    /// Follows the partitions that have appeared. An old one starts at the time `since_ms`, or else at its end.
    fn refresh(&mut self, since_ms: Option<i64>) -> Result<()> {
        let follower = &self.follower;
        let partitions = follower.reader.partitions(&Subscription::Topics(self.topics()));
        let mut partitions = partitions.map_err(from_kafka)?;
        for of_topic in partitions.chunk_by(|one, other| one.topic == other.topic) {
            let count = u32::try_from(of_topic.len()).ok().and_then(NonZeroU32::new);
            self.topics.insert(Topic::clone(&of_topic[0].topic), count);
        }

        partitions.retain(|partition| !follower.positions.contains_key(partition));
        let (old, new): (Vec<_>, Vec<_>) = partitions
            .into_iter()
            .partition(|partition| self.old_partitions.contains(partition));
        let mut starts = follower.offsets(&new, Mark::Start)?;
        starts.extend(follower.offsets(&old, Mark::End)?);
        if let Some(since_ms) = since_ms {
            starts.extend(follower.offsets(&old, Mark::Time(since_ms))?);
        }

        self.follower.positions.extend(starts);
        self.refresh_at = Instant::now() + REFRESH_INTERVAL;
        Ok(())
    }

    /// Returns the partition to which Towpath would write a record, unless its producer may choose any.
    pub(super) fn partition_for(&self, document: &Document) -> Option<i32> {
        document.partition.or_else(|| {
            let partitions = (*self.topics.get(&document.topic)?)?;
            Some(self.partitioner?(document.key.bytes.as_ref()?, partitions))
        })
    }
}
