//! Hands records to the producer in order and collects their delivery reports. Waiting for producer buffer space
//! provides backpressure for every source.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use towpath_connect::ConnectorError;
use towpath_kafka_api::{ClientError, Delivery, OutgoingRecord, RecordProducer};
use tracing::warn;

use super::pacing::size_of_record;
use crate::diagnostics::{NO_PROGRESS_AFTER, NoProgress, UnitMonitor};
use crate::limits::{TaskMemory, ThrottledBy};
use crate::meter::{Step, TaskMeter};
use crate::unit::connection::Connection;
use crate::unit::supervise::UnitContext;

/// The delay before a send is retried after a retriable error.
const SEND_RETRY: Duration = Duration::from_millis(100);
/// The memory that a record in flight uses in addition to its content: librdkafka's descriptor and the source offset.
const RECORD_OVERHEAD_BYTES: usize = 300;
/// How often a task that waits for memory checks whether its share has grown or its connection has failed.
const MEMORY_RECHECK: Duration = Duration::from_millis(500);
/// How often a task that waits for delivery reports checks why they have not arrived.
const STATUS_RECHECK: Duration = Duration::from_secs(1);

pub(super) struct Sending<P: ?Sized> {
    pub(super) producer: Box<P>,
    /// The number of sent records that have no delivery report yet.
    in_flight: usize,
    /// A buffer for delivery reports, reused between calls.
    deliveries: Vec<Delivery>,
    /// When the last delivery report was taken.
    last_delivery: Option<Instant>,
    monitor: Arc<UnitMonitor>,
    connection: Connection,
    /// `None` if the worker has no memory budget.
    memory: Option<Arc<TaskMemory>>,
    /// The mean memory use of a record in flight.
    record_bytes: usize,
    /// Since when records have been in flight without any delivery report.
    unacknowledged_since: Option<Instant>,
    /// The producer's `linger.ms`: how long it deliberately holds records before sending them.
    linger: Duration,
}

fn linger(context: &UnitContext) -> Duration {
    let own = context.spec.connector_config.get("producer.override.linger.ms");
    let text = own.or_else(|| context.environment.plugins.worker.get("producer.linger.ms"));
    Duration::from_millis(text.and_then(|text| text.trim().parse().ok()).unwrap_or(0))
}

impl<P: RecordProducer + ?Sized> Sending<P> {
    pub(super) fn new(producer: Box<P>, context: &UnitContext) -> Self {
        Self {
            producer,
            in_flight: 0,
            deliveries: Vec::new(),
            last_delivery: None,
            monitor: Arc::clone(&context.monitor),
            memory: context.join_memory_budget(),
            record_bytes: RECORD_OVERHEAD_BYTES,
            connection: Connection::default(),
            unacknowledged_since: None,
            linger: linger(context),
        }
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Whether the memory budget lets the task convert further batches before it sends them.
    pub(super) fn allows_work_ahead(&self) -> bool {
        self.memory
            .as_ref()
            .is_none_or(|memory| memory.allows_work_ahead())
    }

    /// Updates the task's status from the producer's connection. Fails if a certificate, credential or ACL must be
    /// fixed.
    pub(super) fn check_connection(&mut self) -> Result<(), ConnectorError> {
        self.connection.check(
            self.producer.connection_failure(),
            self.producer.stall(),
            &self.monitor,
        )
    }

    fn report_connection(&mut self) {
        let failure = self.producer.connection_failure();
        self.connection
            .report(failure.as_ref(), self.producer.stall(), &self.monitor);
    }

    /// Stops expecting delivery reports for the records sent so far.
    pub(super) fn forget(&mut self) {
        self.in_flight = 0;
        self.unacknowledged_since = None;
    }

    /// Sends the records and returns how many were sent, which is fewer than all only if the task is stopping or
    /// failing. Delivery reports that arrive meanwhile are passed to `delivered`, which returns whether the task fails.
    pub(super) async fn send(
        &mut self,
        records: &[OutgoingRecord],
        meter: &TaskMeter,
        stop: &CancellationToken,
        mut delivered: impl FnMut(Delivery) -> bool,
    ) -> Result<usize, ClientError> {
        let _timer = meter.steps.time(Step::Write);
        self.measure(records);
        let mut sent = 0;
        while let Some(rest) = records.get(sent..).filter(|rest| !rest.is_empty()) {
            if let Some(first) = rest.first().filter(|_| !self.connection.is_blocked()) {
                self.monitor.set_waiting_for_producer(&first.topic);
            }

            let fitting = rest.get(..self.room(stop)).unwrap_or(rest);
            let taken = tokio::select! {
                // Prefer sending to stopping: records that fit in the buffer are sent, since not every source can
                // reread them.
                biased;
                taken = self.send_or_wait(fitting, meter) => taken,
                () = stop.cancelled() => if fitting.is_empty() { continue } else { return Ok(sent) },
            };
            match taken {
                Ok(0) => self.report_connection(),
                Ok(taken) => {
                    // Check the connection anyway, because the producer's buffer accepts records even while Kafka is
                    // unreachable.
                    if self.connection.is_blocked() {
                        self.report_connection();
                    } else {
                        self.monitor.clear_wait();
                    }
                    meter.record_bytes(rest.iter().take(taken).map(|record| [&record.key, &record.value]));
                    sent += taken;
                    self.in_flight += taken;
                }
                Err(ClientError::Retriable(what)) => {
                    meter.repeats.add(1);
                    warn!(
                        error = what,
                        "records could not be handed to the producer; trying again"
                    );
                    self.monitor.set_waiting(&ConnectorError::retriable(what));
                    tokio::time::sleep(SEND_RETRY).await;
                }
                Err(error) => return Err(error),
            }

            let mut has_failed = false;
            self.settle(|delivery| has_failed |= delivered(delivery));
            if has_failed {
                // Stop sending, because later records would overtake the failed one, and be written again at each
                // restart.
                break;
            }
        }
        Ok(sent)
    }

    /// Updates the mean size of the records in flight with those that are about to be sent.
    fn measure(&mut self, records: &[OutgoingRecord]) {
        if self.memory.is_none() || records.is_empty() {
            return;
        }
        let added: usize = records
            .iter()
            .map(|record| size_of_record(record) + RECORD_OVERHEAD_BYTES)
            .sum();
        self.record_bytes = (self.in_flight * self.record_bytes + added) / (self.in_flight + records.len());
    }

    /// Returns how many more records fit in the task's share of the memory budget. One always fits, however large.
    fn room(&self, stop: &CancellationToken) -> usize {
        let Some(memory) = &self.memory else {
            return usize::MAX;
        };
        let room = (memory.share() / self.record_bytes)
            .max(1)
            .saturating_sub(self.in_flight);
        // Do not wait for delivery reports that cannot arrive. The producer reports why.
        let has_failed = || {
            self.producer
                .connection_failure()
                .is_some_and(|failure| failure.needs_user_action)
        };
        if room == 0 && (stop.is_cancelled() || has_failed()) {
            usize::MAX
        } else {
            room
        }
    }

    /// Enqueues records, or waits for delivery reports if none fits in the task's memory. Cancel-safe.
    async fn send_or_wait(
        &mut self,
        fitting: &[OutgoingRecord],
        meter: &TaskMeter,
    ) -> Result<usize, ClientError> {
        if !fitting.is_empty() {
            return self.producer.send(fitting).await;
        }
        let began = Instant::now();
        self.producer.flush();
        if tokio::time::timeout(MEMORY_RECHECK, self.producer.delivered())
            .await
            .is_ok()
        {
            meter.record_throttled(ThrottledBy::Memory, began.elapsed());
        }
        Ok(0)
    }

    /// Returns the last time at which records were in flight.
    pub(super) fn last_write(&self) -> Option<Instant> {
        (self.in_flight > 0).then(Instant::now).or(self.last_delivery)
    }

    /// Passes the available delivery reports to `delivered`.
    pub(super) fn settle(&mut self, delivered: impl FnMut(Delivery)) {
        self.producer.drain_deliveries(&mut self.deliveries);
        if !self.deliveries.is_empty() {
            self.last_delivery = Some(Instant::now());
        }
        self.in_flight = self.in_flight.saturating_sub(self.deliveries.len());
        if let Some(memory) = &self.memory {
            memory.set_buffered(self.in_flight * self.record_bytes);
        }
        self.check_acknowledgements();
        self.deliveries.drain(..).for_each(delivered);
    }

    /// Reports overdue delivery reports, unless their cause is known and is reported as a wait.
    fn check_acknowledgements(&mut self) {
        if self.in_flight == 0 || !self.deliveries.is_empty() || self.connection.is_blocked() {
            self.unacknowledged_since = None;
            return;
        }
        let since = self.unacknowledged_since.get_or_insert_with(Instant::now);
        if since.elapsed() >= NO_PROGRESS_AFTER + self.linger {
            self.monitor
                .note_no_progress(NoProgress::Unacknowledged, Vec::new());
        }
    }

    /// Waits for all delivery reports. Returns `false` if the deadline passes first.
    pub(super) async fn settle_all(
        &mut self,
        deadline: Instant,
        mut delivered: impl FnMut(Delivery),
    ) -> bool {
        self.producer.flush();
        self.settle(&mut delivered);

        while self.in_flight > 0 {
            let recheck = Instant::now() + STATUS_RECHECK;
            let until = deadline.min(recheck);
            if tokio::time::timeout_at(until, self.producer.delivered())
                .await
                .is_err()
            {
                if deadline == until {
                    return false;
                }
                self.report_connection();
            }
            self.settle(&mut delivered);
        }

        if self.connection.is_blocked() {
            self.report_connection();
        }
        true
    }
}
