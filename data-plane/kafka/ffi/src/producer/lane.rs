//! A lane: one user's handle to a shared producer.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

use super::lanes::{FlushAction, LaneIndex};
use super::{BatchProducer, CHUNK, Delivery, MAX_TOKEN, RecordRef, Sent, Shared, Stop, cost_of, enqueue};
use crate::error::SendError;
use crate::native::Topic;

/// The duration of each flush call in [`Lane::start_flush`]. It is short and repeated because a flush wakes librdkafka's
/// threads only at its start, so a partition that has no known leader at that moment keeps lingering.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(100);

/// One user's handle to a shared producer. Its records keep their order within each partition, including across
/// retries, if the producer's settings guarantee that. Dropping a lane discards its outstanding delivery reports but
/// does not cancel the records.
pub struct Lane {
    shared: Arc<Shared>,
    index: LaneIndex,
    delivered: Arc<Notify>,
    /// The producer's count of completed messages when this lane last tried to reserve space.
    drained_seen: u64,
    /// Caches the last topic handle, because most records go to the same topic as the previous one.
    last_topic: Option<(Arc<str>, Option<Arc<Topic>>)>,
}

impl Lane {
    pub(super) fn open(shared: &Arc<Shared>) -> Result<Self, SendError> {
        let (index, delivered) = shared.lanes().open()?;
        let shared = Arc::clone(shared);
        Ok(Self {
            shared,
            index,
            delivered,
            drained_seen: 0,
            last_topic: None,
        })
    }

    /// Enqueues as many leading records as fit into the buffer. Never waits.
    ///
    /// A record that can never be sent (too large, no such partition) is accepted too, and gets a failed delivery
    /// report. Reports accumulate until they are drained, so drain them between calls.
    pub fn try_send<'r, R>(
        &mut self,
        records: &'r [R],
        view: impl Fn(&'r R) -> RecordRef<'r>,
    ) -> Result<Sent, SendError> {
        self.shared.pump();
        let mut count = 0;
        while count < records.len() {
            let rest = records.get(count..).unwrap_or_default();
            let chunk = self.reserve(rest, &view)?;
            if chunk.is_empty() {
                return Ok(Sent {
                    count,
                    stop: Stop::Full,
                });
            }
            let sent = self.enqueue(chunk, &view)?;
            count += sent.count;
            if sent.stop != Stop::Done {
                return Ok(Sent {
                    count,
                    stop: sent.stop,
                });
            }
        }
        Ok(Sent {
            count,
            stop: Stop::Done,
        })
    }

    /// Waits until a delivery on any lane has freed space since the last send that found the buffer full. Cancel safe.
    pub async fn room(&self) {
        loop {
            let freed = self.shared.freed.notified();
            tokio::pin!(freed);
            freed.as_mut().enable();
            self.shared.pump();
            if self.shared.lanes().drained() != self.drained_seen {
                return;
            }
            tokio::select! {
                () = freed => {}
                () = self.shared.queue.ready().notified() => {}
            }
        }
    }

    /// Appends the available delivery reports to `out`. Never waits.
    pub fn drain_deliveries(&mut self, out: &mut Vec<Delivery>) {
        self.shared.pump();
        self.shared.lanes().drain(self.index, out);
    }

    /// Whether there are delivery reports to drain.
    pub fn has_deliveries(&self) -> bool {
        self.shared.lanes().has_deliveries(self.index)
    }

    /// Waits until there is a delivery report to drain. Cancel safe.
    pub async fn delivered(&self) {
        loop {
            self.shared.pump();
            if self.shared.lanes().has_deliveries(self.index) {
                return;
            }
            // No wakeup is lost: both store a permit if they were notified since the check above.
            tokio::select! {
                () = self.delivered.notified() => {}
                () = self.shared.queue.ready().notified() => {}
            }
        }
    }

    /// How many records of this lane have no report yet.
    pub fn in_flight(&self) -> usize {
        self.shared.lanes().in_flight(self.index)
    }

    /// Starts a background flush, which ends when as many records are reported as are in flight now, or when the lane
    /// is dropped. Other lanes' records do not linger during that time either.
    pub fn start_flush(&mut self) {
        if self.shared.lanes().start_flush(self.index) == FlushAction::Begin {
            let (shared, index) = (Arc::clone(&self.shared), self.index);
            let _ends_by_itself = tokio::task::spawn_blocking(move || {
                while shared.lanes().keep_flushing(index) {
                    enqueue::flush(&shared.client, FLUSH_TIMEOUT);
                    shared.pump();
                }
            });
        }
    }

    /// Waits until every record of this lane has a delivery report. The reports are not drained.
    pub async fn flushed(&self) {
        loop {
            let freed = self.shared.freed.notified();
            tokio::pin!(freed);
            freed.as_mut().enable();
            self.shared.pump();
            if self.in_flight() == 0 {
                return;
            }
            tokio::select! {
                () = freed => {}
                () = self.shared.queue.ready().notified() => {}
            }
        }
    }

    /// The producer behind this lane.
    pub fn producer(&self) -> BatchProducer {
        BatchProducer {
            shared: Arc::clone(&self.shared),
        }
    }

    /// Reserves buffer space for the leading records that fit, up to one chunk.
    fn reserve<'r, R>(
        &mut self,
        records: &'r [R],
        view: &impl Fn(&'r R) -> RecordRef<'r>,
    ) -> Result<&'r [R], SendError> {
        let mut lanes = self.shared.lanes();
        let mut count = 0;
        for record in records.iter().take(CHUNK) {
            let record = view(record);
            if record.token > MAX_TOKEN {
                lanes.unbook(self.index, records.iter().take(count).map(|r| cost_of(&view(r))));
                return Err(SendError::Token { token: record.token });
            }
            if !lanes.book(self.index, cost_of(&record)) {
                break;
            }
            count += 1;
        }
        self.drained_seen = lanes.drained();
        Ok(records.get(..count).unwrap_or_default())
    }

    /// Enqueues records that have space reserved, and releases the space of those that were not accepted.
    fn enqueue<'r, R>(
        &mut self,
        records: &'r [R],
        view: &impl Fn(&'r R) -> RecordRef<'r>,
    ) -> Result<Sent, SendError> {
        let mut sent = Sent {
            count: 0,
            stop: Stop::Done,
        };
        while sent.count < records.len() && sent.stop == Stop::Done {
            let rest = records.get(sent.count..).unwrap_or_default();
            let first = view(&rest[0]);
            let topic = self.topic_of(first.topic);
            let mut refused = Vec::new();
            let run = enqueue::run(topic.as_deref(), self.index, rest, view, &mut refused);
            if !refused.is_empty() {
                self.shared.lanes().refuse(self.index, &refused);
                refused.iter().for_each(|_| self.shared.not_written(first.topic));
            }
            sent.count += run.taken;
            sent.stop = match run.halt {
                None => Stop::Done,
                Some(enqueue::Halt::Full) => Stop::Full,
                Some(enqueue::Halt::UnknownTopic) => Stop::UnknownTopic(Arc::clone(first.topic)),
                Some(enqueue::Halt::Fatal) => {
                    self.give_back(records, sent.count, view);
                    let reason = self.shared.client.fatal_error().unwrap_or_default();
                    return Err(SendError::Fatal { reason });
                }
            };
        }
        self.give_back(records, sent.count, view);
        Ok(sent)
    }

    fn give_back<'r, R>(&self, records: &'r [R], taken: usize, view: &impl Fn(&'r R) -> RecordRef<'r>) {
        if taken < records.len() {
            let costs = records.iter().skip(taken).map(|record| cost_of(&view(record)));
            self.shared.lanes().unbook(self.index, costs);
        }
    }

    fn topic_of(&mut self, name: &Arc<str>) -> Option<Arc<Topic>> {
        match &self.last_topic {
            Some((last, topic)) if Arc::ptr_eq(last, name) || last == name => topic.clone(),
            _ => {
                let topic = self.shared.topic(name);
                self.last_topic = Some((Arc::clone(name), topic.clone()));
                topic
            }
        }
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        self.shared.lanes().close(self.index);
    }
}

impl fmt::Debug for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lane")
            .field("shared", &self.shared)
            .field("index", &self.index)
            .finish_non_exhaustive()
    }
}
