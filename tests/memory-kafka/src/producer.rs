//! An in-memory producer whose acknowledgements tests can withhold.

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;

use super::Shared;
use towpath_connect::source::Position;
use towpath_kafka_api::{ClientError, Delivery, OutgoingRecord, RecordProducer};

/// The maximum number of unacknowledged records. Beyond it, `send` blocks.
const MAX_IN_FLIGHT: usize = 1000;

#[derive(Debug)]
pub(super) struct MemoryProducer {
    shared: Arc<Shared>,
    /// Records that have been accepted but whose delivery has not been reported.
    in_flight: VecDeque<OutgoingRecord>,
    /// The tokens of discarded records whose delivery has not been reported.
    discarded: Vec<u64>,
    /// The value of `lost_producers` when this producer was created.
    made_after: u64,
    /// The acknowledged records of the open transaction. `None` outside a transaction, where acknowledged records are
    /// visible immediately.
    pub(super) uncommitted: Option<Vec<OutgoingRecord>>,
}

impl MemoryProducer {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let made_after = shared.lock().lost_producers;
        Self {
            shared,
            made_after,
            in_flight: VecDeque::new(),
            discarded: Vec::new(),
            uncommitted: None,
        }
    }

    /// Discards all in-flight and uncommitted records.
    pub(super) fn forget(&mut self) {
        self.in_flight.clear();
        if let Some(uncommitted) = &mut self.uncommitted {
            uncommitted.clear();
        }
    }

    async fn until(&self, ready: impl Fn(&Self) -> bool) {
        loop {
            let changed = self.shared.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if ready(self) {
                return;
            }
            changed.await;
        }
    }
}

#[async_trait]
impl RecordProducer for MemoryProducer {
    async fn send(&mut self, records: &[OutgoingRecord]) -> Result<usize, ClientError> {
        if let Some(count) = &mut self.shared.lock().discarded {
            *count += records.len();
            self.discarded.extend(records.iter().map(|record| record.token));
            return Ok(records.len());
        }
        self.until(|this| this.in_flight.len() < MAX_IN_FLIGHT && !this.shared.lock().sends_are_held)
            .await;
        if self.shared.lock().lost_producers > self.made_after {
            return Err(ClientError::RestartTask("the producer is lost".to_owned()));
        }
        let taken = records.len().min(MAX_IN_FLIGHT - self.in_flight.len());
        self.in_flight.extend(records.iter().take(taken).cloned());
        Ok(taken)
    }

    fn drain_deliveries(&mut self, out: &mut Vec<Delivery>) {
        out.extend(self.discarded.drain(..).map(|token| Delivery {
            token,
            result: Ok(Position {
                partition: 0,
                offset: 0,
            }),
        }));

        let mut state = self.shared.lock();
        let is_lost = state.lost_producers > self.made_after;
        if state.acks_are_held && !is_lost {
            return;
        }

        for record in self.in_flight.drain(..) {
            let result = if is_lost {
                Err(ClientError::RestartTask("the producer is lost".to_owned()))
            } else if state.poison.is_some() && state.poison == record.value {
                Err(ClientError::Refused(format!(
                    "a record for topic \"{}\" is refused",
                    record.topic
                )))
            } else {
                let written = state.topics.get(&*record.topic).map_or(0, Vec::len);
                let pending = self.uncommitted.iter().flatten();
                let pending = pending.filter(|other| other.topic == record.topic).count();
                Ok(Position {
                    partition: 0,
                    offset: i64::try_from(written + pending).unwrap_or(i64::MAX),
                })
            };

            out.push(Delivery {
                token: record.token,
                result,
            });
            if out.last().is_some_and(|delivery| delivery.result.is_ok()) {
                match &mut self.uncommitted {
                    Some(uncommitted) => uncommitted.push(record),
                    None => state.append(&record),
                }
            }
        }

        drop(state);
        self.shared.changed.notify_waiters();
    }

    async fn delivered(&mut self) {
        self.until(|this| {
            let state = this.shared.lock();
            let is_lost = state.lost_producers > this.made_after;
            !this.in_flight.is_empty() && (is_lost || !state.acks_are_held)
        })
        .await;
    }

    fn flush(&mut self) {}

    fn stall(&self) -> Option<String> {
        self.shared
            .lock()
            .stall
            .clone()
            .filter(|_| !self.in_flight.is_empty())
    }
}
