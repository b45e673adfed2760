//! Alters a sink's offsets, which are those of its consumer group. The group must be empty.

use towpath_config::tenant::TopicAccess;
use towpath_connect::{ConfigMap, SinkConnector, TopicPartition};
use towpath_kafka_api::{ClientError, ClientOwner, SinkGroup};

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
