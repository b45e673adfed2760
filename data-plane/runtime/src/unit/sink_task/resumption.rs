//! Decides whether a sink task that regains its lost partitions can continue after the records that it has written.
//!
//! A task cannot commit during a Kafka outage, and a long one ends its session. When the partitions return, the task
//! commits the offsets that `pre_commit` had confirmed, provided that nothing else has happened to the partitions. In
//! any doubt it starts at the committed offsets, which repeats records but loses none.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::timeout;
use towpath_connect::{ConfigMap, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{AssignedTopic, ClientError, ClientOwner, ReadAs, TopicReader};
use tracing::info;

use super::batch::partition_of;
use super::consumer::Consumer;
use super::fingerprint::Fingerprint;
use crate::unit::rerun::confirm_assignment;
use crate::unit::supervise::UnitContext;

/// How long a rebalance waits for the control plane to confirm the task's assignment.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Resumption {
    context: UnitContext,
    owner: ClientOwner,
    /// Whether the consumer group is meant to have no other member.
    is_sole_member: bool,
    /// The generation of the last assignment. `None` if it is unknown or not needed.
    generation: Option<i32>,
    /// The partitions that were lost with uncommitted records. The next assignment clears them.
    lost: BTreeMap<TopicPartition, LostPartition>,
}

/// The state of a partition when it was lost.
struct LostPartition {
    written: i64,
    committed: Option<i64>,
    topic_id: Option<String>,
    last_consumed: Fingerprint,
}

impl Resumption {
    pub(super) fn new(context: &UnitContext, owner: ClientOwner, config: &ConfigMap) -> Self {
        let has_one_task = config.get("tasks.max").is_none_or(|max| max.trim() == "1")
            && config
                .get("tasks.max.enforce")
                .is_none_or(|enforce| enforce.trim().eq_ignore_ascii_case("true"));
        Self {
            context: context.clone(),
            is_sole_member: has_one_task && !owner.overrides.contains_key("group.id"),
            owner,
            generation: None,
            lost: BTreeMap::new(),
        }
    }

    /// Remembers the written offsets of lost partitions. Call it before they are released.
    pub(super) fn note_lost(&mut self, consumer: &Consumer, partitions: &[TopicPartition]) {
        let written = consumer.assignment.written();
        let states = partitions.iter().filter_map(|partition| {
            let state = LostPartition {
                written: *written.get(partition)?,
                committed: consumer.last_committed(partition),
                topic_id: topic_id(consumer, partition),
                last_consumed: consumer.assignment.last_consumed(partition)?,
            };
            // The last record says nothing about the log after it.
            (state.written <= state.last_consumed.offset + 1).then(|| (partition.clone(), state))
        });
        self.lost.extend(states);
    }

    /// Returns the written offsets that are safe to commit in newly assigned `partitions`, whose current offsets are
    /// `committed`. Call it for every assignment.
    pub(super) async fn take_offsets(
        &mut self,
        consumer: &mut Consumer,
        partitions: &[TopicPartition],
        committed: &TopicPartitionOffsets,
    ) -> TopicPartitionOffsets {
        let is_next_owner = self.note_assignment(consumer).await;

        let assigned = BTreeSet::from_iter(partitions);
        let mut regained = std::mem::take(&mut self.lost);
        regained.retain(|partition, lost| {
            assigned.contains(partition)
                && committed.get(partition).copied() == lost.committed
                && topic_id(consumer, partition) == lost.topic_id
        });
        if regained.is_empty() {
            return TopicPartitionOffsets::new();
        }

        // Another owner may have written only the first of these records again, without a commit. Skipping the others
        // would then leave old values in the target.
        consumer.keep_alive();
        if !is_next_owner || !self.is_current_run().await {
            info!(
                "records since the last commit are delivered again, because another task may have had their partitions"
            );
            return TopicPartitionOffsets::new();
        }

        consumer.keep_alive();
        let intact = self.intact_partitions(&regained).await;
        if intact.len() < regained.len() {
            info!(
                partitions = regained.len() - intact.len(),
                "records since the last commit are delivered again, because the last one is unreadable or has changed"
            );
        }

        let offsets = regained
            .into_iter()
            .map(|(partition, lost)| (partition, lost.written));
        offsets
            .filter(|(partition, _)| intact.contains(partition))
            .collect()
    }

    /// Notes an assignment, and returns whether no other member can have had its partitions since the previous one.
    async fn note_assignment(&mut self, consumer: &mut Consumer) -> bool {
        if self.is_sole_member {
            return true;
        }
        let generation = consumer.generation().await;
        let previous = std::mem::replace(&mut self.generation, generation);
        previous
            .zip(generation)
            .is_some_and(|(previous, current)| matches!(current - previous, 0 | 1))
    }

    /// Whether the task has not been started elsewhere. The group would not show that, because a static member replaces
    /// its predecessor without a rebalance.
    async fn is_current_run(&self) -> bool {
        let confirmed = confirm_assignment(&self.context, "sink", Vec::new());
        matches!(timeout(CONFIRM_TIMEOUT, confirmed).await, Ok(Ok(())))
    }

    /// Returns the partitions that still have their last consumed record. A broker that crashed may have lost the end
    /// of its log, and stored other records at those offsets.
    async fn intact_partitions(
        &self,
        regained: &BTreeMap<TopicPartition, LostPartition>,
    ) -> BTreeSet<TopicPartition> {
        let expected = regained
            .iter()
            .map(|(partition, lost)| (partition.clone(), lost.last_consumed))
            .collect();
        let clients = Arc::clone(&self.context.environment.clients);
        let owner = self.owner.clone();
        let search =
            spawn_blocking(move || find_records(&*clients.reader(&owner, ReadAs::Consumer)?, &expected));

        match self.context.stop.run_until_cancelled(search).await {
            Some(Ok(Ok(intact))) => intact,
            Some(Ok(Err(error))) => {
                info!(%error, "cannot read the last consumed records again");
                BTreeSet::new()
            }
            Some(Err(_)) | None => BTreeSet::new(),
        }
    }
}

fn topic_id(consumer: &Consumer, partition: &TopicPartition) -> Option<String> {
    let AssignedTopic { id, .. } = consumer.assigned_topic(&partition.topic)?;
    Some(id)
}

/// Returns the partitions that have their expected record. Blocks the thread.
fn find_records(
    reader: &dyn TopicReader,
    expected: &BTreeMap<TopicPartition, Fingerprint>,
) -> Result<BTreeSet<TopicPartition>, ClientError> {
    let ranges = expected
        .iter()
        .map(|(partition, record)| (partition.clone(), record.offset..record.offset + 1));

    let mut found = BTreeSet::new();
    reader.read(ranges.collect(), &mut |record| {
        let partition = partition_of(&record);
        if expected.get(&partition) == Some(&Fingerprint::new(&record)) {
            found.insert(partition);
        }
        ControlFlow::Continue(())
    })?;
    Ok(found)
}
