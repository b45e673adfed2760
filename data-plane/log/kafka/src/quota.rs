//! The client ids of task producers, to which brokers apply quotas.
//!
//! Kafka Connect gives each task its own producer and client id. Towpath's tasks share a producer to save threads and
//! memory. If a broker throttles that producer, each busy task moves to its own, with Kafka Connect's client id.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use towpath_kafka_api::{ClientOwner, OutgoingRecord};

/// The client id of the producers that tasks share.
pub(crate) const SHARED_CLIENT_ID: &str = "connector-producer";

/// A producer counts as throttled for this long after the last throttled response. Brokers measure quotas over 11 s by
/// default.
const THROTTLE_WINDOW: Duration = Duration::from_secs(30);
/// A task that sends this many bytes through a throttled shared producer moves to its own producer.
const BUSY_BYTES: usize = 64 << 10;
/// The maximum size of [`BusyTasks`]. A task that is not remembered is detected again when it is throttled.
const REMEMBERED_TASKS: usize = 10_000;

pub(crate) fn task_client_id(owner: &ClientOwner) -> String {
    format!("{SHARED_CLIENT_ID}-{}-{}", owner.connector, owner.task)
}

/// Client ids of the tasks that have left the shared producer. These tasks keep their own producer and quota after a
/// restart.
#[derive(Debug, Default)]
pub(crate) struct BusyTasks(Mutex<HashSet<String>>);

impl BusyTasks {
    pub(crate) fn contains(&self, client_id: &str) -> bool {
        self.ids().contains(client_id)
    }

    fn ids(&self) -> MutexGuard<'_, HashSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Decides when one task leaves the shared producer.
#[derive(Debug)]
pub(crate) struct QuotaWatch {
    client_id: String,
    busy: Arc<BusyTasks>,
    /// Bytes sent since the shared producer became throttled.
    bytes: usize,
}

impl QuotaWatch {
    pub(crate) fn new(client_id: String, busy: Arc<BusyTasks>) -> Self {
        Self {
            client_id,
            busy,
            bytes: 0,
        }
    }

    /// Counts the bytes of records that the shared producer has accepted.
    pub(crate) fn count(&mut self, records: &[OutgoingRecord], throttled_at: Option<Instant>) {
        if throttled_at.is_none_or(|at| at.elapsed() > THROTTLE_WINDOW) {
            self.bytes = 0;
            return;
        }
        let parts = records
            .iter()
            .flat_map(|record| [&record.key, &record.value])
            .flatten();
        self.bytes += parts.map(bytes::Bytes::len).sum::<usize>();
    }

    pub(crate) fn must_leave(&self) -> bool {
        self.bytes >= BUSY_BYTES
    }

    pub(crate) fn client_id(&self) -> &str {
        &self.client_id
    }

    pub(crate) fn mark_left(self) {
        let mut ids = self.busy.ids();
        if ids.len() >= REMEMBERED_TASKS {
            ids.clear();
        }
        ids.insert(self.client_id);
    }
}
