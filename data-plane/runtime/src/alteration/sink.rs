//! Alters a sink's offsets, which are those of its consumer group. The group must be empty.

use std::collections::BTreeSet;
use std::sync::Arc;

use towpath_config::tenant::TopicAccess;
use towpath_connect::{ConfigMap, SinkConnector, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{ClientError, ClientOwner, Mark, ReadAs, SinkGroup, Subscription, TopicReader};

use super::{AlterOffsetsError, Alteration, Altered, Change, await_connector, input};
use crate::unit::Environment;

type GroupChange = (TopicPartition, Option<i64>);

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

    check_ends(environment, &group, &changes, &request).await?;

    let is_complete = await_connector(connector.alter_offsets(config, &changes), "sink", &request).await;
    connector.stop().await;
    let is_complete = is_complete?;

    let clients = &environment.clients;
    let done = match request.change {
        Change::Alter(_) => with_deadline(clients.alter_group_offsets(&group, &changes), &request).await,
        Change::Reset => with_deadline(clients.delete_group(&group), &request).await,
    };
    done.map_err(|error| refused(error, &request))?;

    Ok(Altered {
        changes: Vec::new(),
        in_kafka: Vec::new(),
        is_complete,
    })
}

/// Refuses an offset beyond the end of its partition. The consumer would apply `auto.offset.reset`, and so read
/// everything again.
async fn check_ends(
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
        beyond_the_end(&*clients.reader(&owner, ReadAs::Consumer)?, &wanted)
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

/// Describes the first offset that its partition has not reached. Partitions that do not exist are ignored.
fn beyond_the_end(
    reader: &dyn TopicReader,
    wanted: &TopicPartitionOffsets,
) -> Result<Option<String>, ClientError> {
    let topics: BTreeSet<_> = wanted
        .keys()
        .map(|partition| partition.topic.to_string())
        .collect();
    let mut partitions = reader.partitions(&Subscription::Topics(topics.into_iter().collect()))?;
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
