//! A lane: one user's handle to a shared producer.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::HashMap;
use rdkafka_sys::types::RDKafkaErrorCode;
use tokio::sync::Notify;

use super::enqueue::{self, Outgoing};
use super::lanes::{FlushAction, LaneIndex};
use super::layout::UNASSIGNED;
use super::load::Allowance;
use super::topic::ProducerTopic;
use super::{BatchProducer, Delivery, MAX_TOKEN, MESSAGE_OVERHEAD_BYTES, RecordRef, Sent, Shared, Stop};
use crate::error::SendError;
use crate::native::Client;

/// Records are accepted in runs of at most this many records and about this many bytes. A run is long enough to give
/// each of many partitions several records, and short enough to stay in the CPU cache.
const RUN_RECORDS: usize = 1024;
const RUN_BYTES: usize = 1 << 20;

/// The duration of each flush call in [`Lane::start_flush`]. It is short and repeated because a flush wakes librdkafka's
/// threads only at its start, so a partition that has no known leader at that moment keeps lingering.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(100);

/// One user's handle to a shared producer. Its records keep their order within each partition, including across
/// retries, if the producer's settings guarantee that. Dropping a lane cancels its records, except those that are on
/// their way to a broker.
pub struct Lane {
    shared: Arc<Shared>,
    index: LaneIndex,
    delivered: Arc<Notify>,
    /// The producer's count of completed messages when this lane last tried to reserve space.
    drained_seen: u64,
    allowance: Allowance,
    /// The topics that this lane has used. The producer forgets a topic that no lane holds.
    topics: HashMap<Arc<str>, Arc<ProducerTopic>>,
    /// Caches the last topic handle, because most records go to the same topic as the previous one.
    last_topic: Option<(Arc<str>, Option<Arc<ProducerTopic>>)>,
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
            allowance: Allowance::of_lane(Instant::now()),
            topics: HashMap::default(),
            last_topic: None,
        })
    }

    /// Accepts as many leading records as fit into the buffer. Never waits. Must be called within a Tokio runtime.
    ///
    /// A record that can never be sent (too large, no such partition) is accepted too, and gets a failed delivery
    /// report. Reports accumulate until they are drained, so drain them between calls.
    pub fn try_send<'r, R>(
        &mut self,
        records: &'r [R],
        view: impl Fn(&'r R) -> RecordRef<'r>,
    ) -> Result<Sent, SendError> {
        self.shared.pump();
        self.shared.start_maintenance();
        if let Some(reason) = self.shared.fatal(Client::fatal_error) {
            return Err(SendError::Fatal { reason });
        }

        let mut count = 0;
        let mut run = Vec::with_capacity(records.len().min(RUN_RECORDS));
        while let Some(first) = records.get(count) {
            let topic = view(first).topic;
            let mut bytes = 0;
            run.clear();
            for record in records[count..].iter().take(RUN_RECORDS).map(&view) {
                if bytes >= RUN_BYTES || !(Arc::ptr_eq(record.topic, topic) || record.topic == topic) {
                    break;
                }

                let outgoing = self.outgoing(&record)?;
                if outgoing.exceeds(self.shared.max_record_bytes) {
                    if run.is_empty() {
                        let rejected = self.reject(topic, &[outgoing], RDKafkaErrorCode::MessageSizeTooLarge);
                        let stop = if rejected == 0 { Stop::Full } else { Stop::TooLarge };
                        return Ok(Sent {
                            count: count + rejected,
                            stop,
                        });
                    }
                    break;
                }
                bytes += outgoing.bytes();
                run.push(outgoing);
            }

            let Some(accepted) = self.accept(topic, &mut run) else {
                let stop = Stop::UnknownTopic(Arc::clone(topic));
                return Ok(Sent { count, stop });
            };
            count += accepted;
            if accepted < run.len() {
                let stop = Stop::Full;
                return Ok(Sent { count, stop });
            }
        }

        Ok(Sent {
            count,
            stop: Stop::Done,
        })
    }

    /// Keeps the producer from forgetting topics that this lane is about to write to.
    pub fn hold_topics(&mut self, names: &[Arc<str>]) {
        for name in names {
            self.topic_of(name);
        }
    }

    /// Waits until a delivery on any lane has freed space since the last send that found the buffer full. Cancel safe.
    pub async fn room(&self) {
        self.shared.hasten_round();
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
                () = self.shared.ready.notified() => {}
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
            // No wakeup is lost: both `Notify`s store a permit if they were notified since the check above.
            tokio::select! {
                () = self.delivered.notified() => {}
                () = self.shared.ready.notified() => {}
            }
        }
    }

    /// How many records of this lane have no report yet.
    pub fn in_flight(&self) -> usize {
        self.shared.lanes().in_flight(self.index)
    }

    /// Starts a background flush. It ends when the number of delivery reports reaches the number of records now in
    /// flight, or when the lane is dropped. During the flush, other lanes' records do not linger either.
    pub fn start_flush(&mut self) {
        if self.in_flight() > 0 {
            self.shared.end_round();
        }
        if self.shared.lanes().start_flush(self.index) == FlushAction::Begin {
            let shared = Arc::clone(&self.shared);
            let index = self.index;
            let _ends_by_itself = tokio::task::spawn_blocking(move || {
                while shared.lanes().keep_flushing(index) {
                    let clients = shared.clients();
                    let timeout = FLUSH_TIMEOUT / u32::try_from(clients.len()).unwrap_or(1);
                    clients
                        .iter()
                        .for_each(|native| enqueue::flush(&native.client, timeout));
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
                () = self.shared.ready.notified() => {}
            }
        }
    }

    /// Returns why the brokers do not accept this lane's records, once that is known. Call it regularly while records
    /// are in flight, within a Tokio runtime.
    pub fn stall(&self) -> Option<String> {
        if self.in_flight() == 0 {
            return None;
        }
        self.shared.stall(|topic| self.topics.contains_key(topic))
    }

    /// The producer behind this lane.
    pub fn producer(&self) -> BatchProducer {
        BatchProducer {
            shared: Arc::clone(&self.shared),
        }
    }

    #[inline]
    fn outgoing<'r>(&self, record: &RecordRef<'r>) -> Result<Outgoing<'r>, SendError> {
        if record.token > MAX_TOKEN {
            return Err(SendError::Token { token: record.token });
        }
        Ok(Outgoing {
            opaque: self.index.opaque(record.token),
            partition: record.partition.unwrap_or(UNASSIGNED),
            key: record.key,
            value: record.value,
            timestamp: record.timestamp,
            headers: record.headers,
        })
    }

    /// Accepts the leading records of a run that fit, and returns how many. Returns `None` if the topic is unknown.
    fn accept(&mut self, name: &Arc<str>, run: &mut [Outgoing<'_>]) -> Option<usize> {
        let Some(topic) = self.topic_of(name) else {
            return Some(self.reject(name, run, RDKafkaErrorCode::InvalidTopic));
        };
        let mut state = topic.lock();
        let now = Instant::now();
        match state.refresh(now) {
            Ok(()) => {}
            Err(RDKafkaErrorCode::UnknownTopic) => return None,
            Err(code) => return Some(self.reject(name, run, code)),
        }

        let count = self.reserve(run, (!state.has_backlog()).then_some(now));
        let mut rejected = Vec::new();
        let urgency = self.shared.load.urgency(&mut self.allowance, count, now);
        if state.accept(&mut run[..count], urgency, &mut rejected) {
            self.shared.pump_in_background();
        }
        drop(state);

        self.shared.report_rejected(name, &rejected);
        Some(count)
    }

    /// Accepts the leading records that fit, only to report them as failed.
    fn reject(&mut self, topic: &str, run: &[Outgoing<'_>], code: RDKafkaErrorCode) -> usize {
        let count = self.reserve(run, None);
        let rejected: Vec<_> = run[..count].iter().map(|record| record.rejected(code)).collect();
        self.shared.report_rejected(topic, &rejected);
        count
    }

    /// Reserves buffer space for the leading records that fit. If `grow_at` holds the current time, the lane may exceed
    /// its fixed window. Headers are not counted, because delivery reports do not include their size.
    fn reserve(&mut self, run: &[Outgoing<'_>], grow_at: Option<Instant>) -> usize {
        let mut lanes = self.shared.lanes();
        let allowance = grow_at.map_or(0, |now| lanes.recently_delivered(self.index, now));
        lanes.note_topics(self.index, self.topics.len());
        self.drained_seen = lanes.drained();
        let costs = run.iter().map(|record| MESSAGE_OVERHEAD_BYTES + record.bytes());
        lanes.book(self.index, costs, allowance)
    }

    fn topic_of(&mut self, name: &Arc<str>) -> Option<Arc<ProducerTopic>> {
        match &self.last_topic {
            Some((last, topic)) if Arc::ptr_eq(last, name) || last == name => topic.clone(),
            _ => {
                let topic = self.topics.get(name).cloned().or_else(|| {
                    let topic = self.shared.topic(name)?;
                    self.topics.insert(Arc::clone(name), Arc::clone(&topic));
                    self.shared.replacement.note_new_topic();
                    Some(topic)
                });
                self.last_topic = Some((Arc::clone(name), topic.clone()));
                topic
            }
        }
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        self.shared.pump();
        let mut lanes = self.shared.lanes();
        let has_records = lanes.in_flight(self.index) > 0;
        lanes.close(self.index);
        drop(lanes);
        if has_records && !self.shared.is_transactional {
            self.shared.begin_purge();
        }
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
