//! Zombie fencing: fences the producers of a connector's previous task set (generation of task configurations). Each
//! worker does this once per task set.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use futures::{StreamExt, TryStreamExt, stream};
use tokio::sync::OnceCell;
use towpath_config::worker_config::OffsetsInKafka;
use towpath_kafka_api::{ClientError, ClientOwner, KafkaClients};
use towpath_types::Epoch;
use tracing::info;

use crate::unit::FenceOrder;

/// The number of producers fenced concurrently. Each needs a short-lived client.
const MAX_CONCURRENT_FENCES: usize = 8;
/// The maximum number of connectors in the cache. At the limit the cache is cleared, which only costs an extra fencing.
const MAX_CACHED_CONNECTORS: usize = 10_000;

/// Records the task sets for which this worker has completed fencing. Tasks that start together share one round of
/// fencing, because separate rounds would fence each other's new producers.
#[derive(Debug, Default)]
pub struct Fences {
    /// The latest fencing of each connector. A std mutex: never held across an await.
    done: Mutex<HashMap<Arc<str>, Fence>>,
}

/// The epoch of a task set, and a cell that is set once fencing has completed.
type Fence = (Epoch, Arc<OnceCell<()>>);

impl Fences {
    /// Returns once no producer of an earlier task set can write.
    ///
    /// # Errors
    /// When a producer could not be fenced.
    pub(crate) async fn pass(
        &self,
        order: FenceOrder,
        clients: &dyn KafkaClients,
        owner: &ClientOwner,
        settings: &OffsetsInKafka,
    ) -> Result<(), ClientError> {
        let cell = self.cell(&owner.connector, order.task_set);
        cell.get_or_try_init(|| fence(0..order.below, clients, owner, settings))
            .await
            .copied()
    }

    fn cell(&self, connector: &Arc<str>, task_set: Epoch) -> Arc<OnceCell<()>> {
        let mut done = self.done.lock().unwrap_or_else(PoisonError::into_inner);
        if done.len() >= MAX_CACHED_CONNECTORS {
            done.clear();
        }
        let entry = done
            .entry(Arc::clone(connector))
            .or_insert_with(|| (task_set, Arc::default()));
        if entry.0 != task_set {
            *entry = (task_set, Arc::default());
        }
        Arc::clone(&entry.1)
    }
}

/// Fences the tasks by creating a producer with each transactional id and dropping it.
///
/// # Errors
/// When a producer could not be fenced.
pub(crate) async fn fence(
    tasks: Range<u32>,
    clients: &dyn KafkaClients,
    owner: &ClientOwner,
    settings: &OffsetsInKafka,
) -> Result<(), ClientError> {
    info!(tasks = tasks.end, "fencing the producers of earlier tasks");
    stream::iter(tasks)
        .map(|number| async move {
            let id = settings.transactional_id(&owner.connector, number);
            clients.transactional_producer(owner, &id).await.map(drop)
        })
        .buffer_unordered(MAX_CONCURRENT_FENCES)
        .try_collect::<()>()
        .await
}
