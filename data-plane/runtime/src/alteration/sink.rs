//! Alters a sink's offsets, which are those of its consumer group. The group must be empty.

use std::collections::BTreeSet;
use std::sync::Arc;

use towpath_config::tenant::TopicAccess;
use towpath_connect::{ConfigMap, SinkConnector, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{ClientError, ClientOwner, Mark, ReadAs, SinkGroup, Subscription, TopicReader};

use super::{AlterOffsetsError, Alteration, Altered, Change, await_connector, input};
use crate::unit::Environment;

type GroupChange = (TopicPartition, Option<i64>);

/// That broker accepts commits only from a group's members, and cannot delete a group.
const BUILT_IN_BROKER: &str = "The built-in broker of `towpath dev` cannot change or reset a sink's offsets. To read the \
                               topics again, create the sink under another name. To change offsets, start `towpath dev` \
                               with `--bootstrap-servers`.";

pub(super) async fn alter(
    environment: &Environment,
    mut connector: Box<dyn SinkConnector>,
    config: &ConfigMap,
    request: Alteration<'_>,
) -> Result<Altered, AlterOffsetsError> {
    let group = SinkGroup {
        consumer: ClientOwner {
            connector: request.connector.into(),
            task: 0,
            overrides: config.with_prefix("consumer.override."),
        },
        admin_overrides: config.with_prefix("admin.override."),
    };

    let changes = match &request.change {
        Change::Alter(entries) => input::sink_changes(entries)?,
        Change::Reset => all_deletions(environment, &group, config, &request).await?,
    };
    for (partition, _) in &changes {
        let checked = environment.check_topic(&partition.topic, TopicAccess::Read);
        checked.map_err(|denied| AlterOffsetsError::new(400, denied.to_string()))?;
    }

    check_positions(environment, &group, &changes, &request).await?;

    let is_complete = await_connector(connector.alter_offsets(config, &changes), "sink", &request).await;
    connector.stop().await;
    let is_complete = is_complete?;

    let clients = &environment.clients;
    let done = match request.change {
        Change::Alter(_) => with_deadline(clients.alter_group_offsets(&group, &changes), &request).await,
        Change::Reset => with_deadline(clients.delete_group(&group), &request).await,
    };
    done.map_err(|error| {
        if reads_built_in_broker(environment, config) {
            AlterOffsetsError::new(400, BUILT_IN_BROKER)
        } else {
            refused(error, &request)
        }
    })?;

    Ok(Altered {
        changes: Vec::new(),
        in_kafka: Vec::new(),
        is_complete,
    })
}

fn reads_built_in_broker(environment: &Environment, config: &ConfigMap) -> bool {
    let has_other_brokers = config.contains_key("consumer.override.bootstrap.servers")
        || environment
            .plugins
            .worker
            .contains_key("consumer.bootstrap.servers");
    environment.settings.has_built_in_broker && !has_other_brokers
}

/// Refuses an offset for a partition that does not exist, or beyond its end. With the latter, the consumer would apply
/// `auto.offset.reset`, and so read everything again.
async fn check_positions(
    environment: &Environment,
    group: &SinkGroup,
    changes: &[GroupChange],
    request: &Alteration<'_>,
) -> Result<(), AlterOffsetsError> {
    let wanted: TopicPartitionOffsets = changes
        .iter()
        .filter_map(|(partition, offset)| Some((partition.clone(), (*offset)?)))
        .collect();
    if wanted.is_empty() {
        return Ok(());
    }

    // An offset within an open transaction is valid.
    let mut owner = group.consumer.clone();
    owner.overrides.insert("isolation.level", "read_uncommitted");
    let clients = Arc::clone(&environment.clients);
    let search = tokio::task::spawn_blocking(move || {
        invalid_position(&*clients.reader(&owner, ReadAs::Consumer)?, &wanted)
    });
    let search = async {
        search
            .await
            .map_err(|error| ClientError::Fatal(error.to_string()))?
    };

    match with_deadline(search, request).await {
        Ok(None) => Ok(()),
        Ok(Some(problem)) => Err(AlterOffsetsError::new(400, problem)),
        Err(error) => Err(refused(error, request)),
    }
}

/// Describes the first offset whose partition does not exist, or has not reached it.
fn invalid_position(
    reader: &dyn TopicReader,
    wanted: &TopicPartitionOffsets,
) -> Result<Option<String>, ClientError> {
    let topics: BTreeSet<_> = wanted
        .keys()
        .map(|partition| partition.topic.to_string())
        .collect();
    let mut partitions = reader.partitions(&Subscription::Topics(topics.into_iter().collect()))?;
    let existing: BTreeSet<_> = partitions.iter().collect();
    if let Some(unknown) = wanted.keys().find(|partition| !existing.contains(partition)) {
        return Ok(Some(unknown_partition(unknown, &partitions)));
    }
    partitions.retain(|partition| wanted.contains_key(partition));

    let ends = reader.offsets(&partitions, Mark::End)?;
    let Some((partition, end)) = ends.into_iter().find(|(partition, end)| wanted[partition] > *end) else {
        return Ok(None);
    };
    let starts = reader.offsets(std::slice::from_ref(&partition), Mark::Start)?;
    let start = starts.get(&partition).copied().unwrap_or_default();
    Ok(Some(format!(
        "Offset {} is beyond the end of partition {} of topic {}. Give an offset from {start} to {end}, where {end} \
         skips all existing records.",
        wanted[&partition], partition.partition, partition.topic
    )))
}

fn unknown_partition(unknown: &TopicPartition, existing: &[TopicPartition]) -> String {
    let TopicPartition { topic, partition } = unknown;
    let of_topic = existing.iter().filter(|other| other.topic == *topic);
    match of_topic.map(|other| other.partition).max() {
        Some(last) => {
            format!("Topic {topic} has no partition {partition}. Give a `kafka_partition` from 0 to {last}.")
        }
        None => format!("Topic {topic} does not exist. Check `kafka_topic`."),
    }
}

/// Returns a deletion for every partition in which the group has a committed offset.
async fn all_deletions(
    environment: &Environment,
    group: &SinkGroup,
    config: &ConfigMap,
    request: &Alteration<'_>,
) -> Result<Vec<GroupChange>, AlterOffsetsError> {
    let connector = request.connector;
    let what = format!("Failed to list offsets prior to resetting offsets for sink connector {connector}");
    let subscription = match environment.subscription(config) {
        Ok(subscription) => subscription,
        Err(cause) => return Err(AlterOffsetsError::failed(what, cause)),
    };
    let found = environment.clients.group_offsets(&group.consumer, &subscription);
    match with_deadline(found, request).await {
        Ok(offsets) => Ok(offsets.into_keys().map(|partition| (partition, None)).collect()),
        Err(cause) => Err(AlterOffsetsError::failed(what, cause)),
    }
}

async fn with_deadline<T>(
    call: impl Future<Output = Result<T, ClientError>>,
    request: &Alteration<'_>,
) -> Result<T, ClientError> {
    let late = |_| Err(ClientError::Retriable("Kafka did not answer in time".to_owned()));
    tokio::time::timeout_at(request.deadline, call)
        .await
        .unwrap_or_else(late)
}

fn refused(error: ClientError, request: &Alteration<'_>) -> AlterOffsetsError {
    let connector = request.connector;
    let (verb, whose) = match request.change {
        Change::Alter(_) => ("alter", format!("connector {connector}")),
        Change::Reset => ("reset", format!("sink connector {connector}")),
    };
    if matches!(error, ClientError::GroupInUse(_)) {
        let what = format!(
            "Failed to {verb} consumer group offsets for connector {connector} either because its tasks haven't stopped \
             completely yet or the connector was resumed before the request to {verb} its offsets could be successfully \
             completed. If the connector is in a stopped state, this operation can be safely retried. If it doesn't \
             eventually succeed, the Connect cluster may need to be restarted to get rid of the zombie sink tasks."
        );
        return AlterOffsetsError::failed(what, error);
    }
    let what = format!("Failed to {verb} consumer group offsets for {whose}: {error}");
    AlterOffsetsError::new(500, what)
}
