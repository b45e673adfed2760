//! Queues a source's records for the storage thread.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::timeout;
use towpath_kafka_api::{ClientError, Delivery, OutgoingRecord, RecordProducer};
use uuid::Uuid;

use crate::frame::content_bytes;
use crate::state::{Outbox, Shared, State};

/// A producer waits while this many of its bytes are unwritten.
const MAX_QUEUED_BYTES: usize = 4 << 20;
/// How often a waiting `send` returns, so that the task can report a stall.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Producer {
    shared: Arc<Shared>,
    id: Uuid,
}

impl Producer {
    /// Creates a producer, and fences the connector's earlier ones. Records that they have already queued are written
    /// before this producer's.
    pub(crate) fn new(shared: Arc<Shared>, connector: &Arc<str>) -> Self {
        let id = Uuid::new_v4();
        let mut state = shared.lock();
        for outbox in state.producers.values_mut() {
            if outbox.connector == *connector {
                outbox.restart_reason = Some("a newer task of this connector writes to the local log");
            }
        }
        let outbox = Outbox {
            connector: Arc::clone(connector),
            limit_bytes: state.limit_bytes,
            ..Outbox::default()
        };
        state.producers.insert(id, outbox);
        drop(state);
        Self { shared, id }
    }

    fn outbox<'a>(&self, state: &'a mut State) -> &'a mut Outbox {
        state.producers.entry(self.id).or_default()
    }

    fn enqueue(&self, state: &mut State, records: &[OutgoingRecord]) -> Result<usize, ClientError> {
        state.check_open()?;
        if let Some(reason) = self.outbox(state).restart_reason {
            return Err(ClientError::RestartTask(reason.to_owned()));
        }
        for (count, record) in records.iter().enumerate() {
            let outbox = self.outbox(state);
            if outbox.queued_bytes >= MAX_QUEUED_BYTES {
                return Ok(count);
            }
            outbox.topic = Arc::clone(&record.topic);
            outbox.queued_bytes += queued_bytes(record);
            state.queue.push_back((self.id, record.clone()));
        }
        Ok(records.len())
    }
}

#[async_trait]
impl RecordProducer for Producer {
    async fn send(&mut self, records: &[OutgoingRecord]) -> Result<usize, ClientError> {
        let has_room = |state: &mut State| (self.outbox(state).queued_bytes < MAX_QUEUED_BYTES).then_some(());
        let _elapsed = timeout(SEND_TIMEOUT, self.shared.wait_for(has_room)).await;
        self.shared.submit(|state| self.enqueue(state, records))
    }

    fn drain_deliveries(&mut self, out: &mut Vec<Delivery>) {
        out.append(&mut self.outbox(&mut self.shared.lock()).deliveries);
    }

    async fn delivered(&mut self) {
        let has_report = |state: &mut State| (!self.outbox(state).deliveries.is_empty()).then_some(());
        self.shared.wait_for(has_report).await;
    }

    fn flush(&mut self) {}

    fn stall(&self) -> Option<String> {
        self.shared.lock().stall.clone()
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        state.producers.remove(&self.id);
        state.queue.retain(|(producer, _)| *producer != self.id);
    }
}

pub(crate) fn queued_bytes(record: &OutgoingRecord) -> usize {
    size_of::<OutgoingRecord>() + content_bytes([&record.key, &record.value])
}
