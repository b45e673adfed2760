//! Manages a task's successive transactions, each of which holds records and their source offsets.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use towpath_connect::ConnectorError;
use towpath_connect::source::Position;
use towpath_kafka_api::{ClientError, Delivery, OutgoingRecord, TransactionalProducer};
use tracing::warn;

use super::Ended;
use super::offsets::{NewestOffsets, PartitionOffset};
use super::stored::StoredOffsets;
use crate::meter::{Step, TaskMeter};
use crate::tracker::Committable;
use crate::unit::source_task::pacing::size_of_record;
use crate::unit::source_task::processing::Processed;
use crate::unit::source_task::sending::Sending;
use crate::unit::supervise::UnitContext;

/// The token of an offset record. Ordinary source records have the token 0.
pub(super) const OFFSET_TOKEN: u64 = 1;
/// The token of a dead letter.
const DEAD_LETTER_TOKEN: u64 = 2;
/// The token of record number 0. Records are numbered if they are traced or the task has a `RecordFollower`.
pub(super) const FIRST_FOLLOWED_TOKEN: u64 = 3;

/// The interval between checks of a transaction whose delivery reports are overdue. It leaves time for status updates.
const RECHECK: Duration = Duration::from_secs(3);

const SEND_FAILED: &str = "Unrecoverable exception trying to send";

/// Records to be sent, each with its source offset.
#[derive(Default)]
pub(super) struct Batch {
    records: Vec<OutgoingRecord>,
    offsets: Vec<PartitionOffset>,
    /// For each record that a transform dropped, the length of `records` at that time.
    filtered: Vec<usize>,
}

impl Batch {
    pub(super) fn sizes(&self) -> impl ExactSizeIterator<Item = usize> {
        self.records.iter().map(size_of_record)
    }

    /// Adds the offset of a record that a transform dropped.
    pub(super) fn push_filtered(&mut self, offset: PartitionOffset) {
        self.filtered.push(self.records.len());
        self.offsets.push(offset);
    }

    pub(super) fn push(&mut self, mut processed: Processed) {
        if processed.is_dead_letter {
            processed.record.token = DEAD_LETTER_TOKEN;
        }
        self.records.push(processed.record);
        self.offsets
            .push((processed.source_partition, processed.source_offset));
    }
}

pub(super) struct Transaction {
    sending: Sending<dyn TransactionalProducer>,
    reports: DeliveryReports,
    stored: Arc<StoredOffsets>,
    /// Whether a transaction has begun and has not been committed or aborted.
    is_open: bool,
    /// Whether an open transaction was abandoned. Nothing may be committed afterwards, even if the abort failed.
    is_abandoned: bool,
    /// The latest offsets of the sent records, and those that the task returned without a record.
    offsets: NewestOffsets,
    /// The minimum time between a commit and a transaction that holds only offsets.
    offsets_interval: Duration,
    /// When the last commit ended. `None` after a request to commit, which does not wait for `offsets_interval`.
    committed_at: Option<Instant>,
    /// The number of records in the open transaction.
    sent: usize,
    /// The task id, such as `connector-0`, for messages.
    task: String,
    /// How long a commit may still take once the task is asked to stop.
    stop_grace: Duration,
}

impl Transaction {
    pub(super) fn new(
        context: &UnitContext,
        producer: Box<dyn TransactionalProducer>,
        stored: Arc<StoredOffsets>,
    ) -> Self {
        Self {
            sending: Sending::new(producer, context),
            reports: DeliveryReports::default(),
            stored,
            is_open: false,
            is_abandoned: false,
            offsets: NewestOffsets::default(),
            offsets_interval: context.environment.settings.offset_flush_interval,
            committed_at: Some(Instant::now()),
            sent: 0,
            task: context.spec.unit.to_string(),
            stop_grace: context.environment.settings.offset_flush_timeout,
        }
    }

    pub(super) fn producer(&self) -> &dyn TransactionalProducer {
        &*self.sending.producer
    }

    /// Takes the Kafka positions of the numbered records.
    pub(super) fn take_positions(&mut self) -> HashMap<u64, Position> {
        std::mem::take(&mut self.reports.positions)
    }

    /// See [`Sending::allows_work_ahead`].
    pub(super) fn allows_work_ahead(&self) -> bool {
        self.sending.allows_work_ahead()
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.is_abandoned
    }

    /// Adds the offset that the task returned after a batch to the next commit. Must be called after the batch has been
    /// sent. This does not begin a transaction.
    pub(super) async fn end_batch(&mut self, offset: Option<Committable>, stop: &CancellationToken) {
        let Some((partition, offset)) = offset else { return };
        if stop.is_cancelled() {
            // Abandon the transaction, because only part of the batch may have been sent, possibly with no offset that
            // covers that part.
            self.abandon().await;
        } else {
            self.offsets.put((Some(partition), Some(offset)));
        }
    }

    /// Returns whether offsets without records are due for a transaction of their own, because they have waited long
    /// enough or the task is stopping.
    pub(super) fn are_offsets_alone_due(&self, stop: &CancellationToken) -> bool {
        let is_over = |since: Instant| since.elapsed() >= self.offsets_interval;
        !self.is_open
            && !self.offsets.is_empty()
            && (stop.is_cancelled() || self.committed_at.is_none_or(is_over))
    }

    /// Lets the next commit write offsets that have no records, however recent the last commit is.
    pub(super) fn make_offsets_due(&mut self) {
        self.committed_at = None;
    }

    /// Sends the batch in order, beginning a transaction if none is open. A stopping task may send only part of the
    /// batch, and then keeps only that part's offsets, or abandons the transaction if no offset covers that part.
    pub(super) async fn send(
        &mut self,
        batch: Batch,
        meter: &TaskMeter,
        stop: &CancellationToken,
    ) -> Result<(), Ended> {
        if batch.offsets.is_empty() || self.is_abandoned {
            return Ok(());
        }
        if batch
            .records
            .iter()
            .any(|record| self.stored.is_offsets_topic(&record.topic))
        {
            return Err(ConnectorError::external(
                "Source tasks may not produce to their own offsets topics when exactly-once support is enabled",
            )
            .into());
        }

        if !self.is_open {
            // A stopping task skips `prepare`, and `enqueue` then sends only the records that it can send without
            // waiting.
            let prepared = stop
                .run_until_cancelled(self.sending.producer.prepare(&batch.records))
                .await;
            prepared
                .transpose()
                .map_err(|error| Ended::from_client_error(error, SEND_FAILED, &self.task))?;
        }

        self.begin().await?;
        let sent = self.enqueue(&batch.records, meter, stop).await?;
        self.sent += sent;
        meter.set_active(self.sending.in_flight());

        let filtered = batch.filtered.partition_point(|before| *before <= sent);
        let mut offsets = batch.offsets;
        offsets.truncate(sent + filtered);
        if sent < batch.records.len() && matches!(offsets.last(), Some((Some(_), None))) {
            self.abandon().await;
            return Ok(());
        }
        // A record without an offset leaves the stored offset as it is.
        let offsets = offsets.into_iter().filter(|(_, offset)| offset.is_some());
        offsets.for_each(|offset| self.offsets.put(offset));
        Ok(())
    }

    async fn enqueue(
        &mut self,
        records: &[OutgoingRecord],
        meter: &TaskMeter,
        stop: &CancellationToken,
    ) -> Result<usize, Ended> {
        let sent = self
            .sending
            .send(records, meter, stop, |delivery| {
                self.reports.take(delivery);
                self.reports.failed.is_some()
            })
            .await;
        self.count(meter);
        self.check()?;
        sent.map_err(|error| Ended::from_client_error(error, SEND_FAILED, &self.task))
    }

    fn count(&mut self, meter: &TaskMeter) {
        let delivered = std::mem::take(&mut self.reports.delivered);
        if delivered > 0 {
            meter.record_delivered(delivered, None);
        }
    }

    fn check(&mut self) -> Result<(), Ended> {
        match self.reports.failed.take() {
            Some(error) => Err(Ended::from_client_error(
                error,
                &flush_failed(&self.task),
                &self.task,
            )),
            None => Ok(()),
        }
    }

    async fn begin(&mut self) -> Result<(), Ended> {
        if !self.is_open {
            self.sending.producer.begin().await.map_err(|error| {
                Ended::from_client_error(error, "Failed to begin a transaction", &self.task)
            })?;
            self.is_open = true;
        }
        Ok(())
    }

    /// Commits the sent records and their source offsets. Returns the offsets, which are empty if no transaction was
    /// open and none was due.
    pub(super) async fn commit(
        &mut self,
        meter: &TaskMeter,
        stop: &CancellationToken,
    ) -> Result<Vec<Committable>, Ended> {
        if self.is_abandoned || (!self.is_open && !self.are_offsets_alone_due(stop)) {
            return Ok(Vec::new());
        }
        let _timer = meter.steps.time(Step::Write);

        let stop_grace = self.stop_grace;
        let began = Instant::now();
        let too_late = async {
            stop.cancelled().await;
            tokio::time::sleep(stop_grace).await;
        };
        let flush_failed = flush_failed(&self.task);
        tokio::select! {
            written = self.write(meter) => written?,
            () = too_late => {
                return Err(ConnectorError::external(flush_failed).with_source("Kafka has not answered in time").into());
            }
        }

        self.is_open = false;
        self.committed_at = Some(Instant::now());
        meter.committed(began.elapsed(), true);
        meter.transaction(std::mem::take(&mut self.sent));
        meter.set_active(0);

        let offsets = self.offsets.take().into_iter();
        Ok(offsets
            .filter_map(|(partition, offset)| Some((partition?, offset?)))
            .collect())
    }

    async fn write(&mut self, meter: &TaskMeter) -> Result<(), Ended> {
        self.begin().await?;
        self.send_offsets(meter).await?;
        self.await_deliveries(meter).await?;
        // At this point every record of the transaction, including its offsets, has been acknowledged.
        self.sending
            .producer
            .commit()
            .await
            .map_err(|error| Ended::from_client_error(error, &flush_failed(&self.task), &self.task))
    }

    async fn send_offsets(&mut self, meter: &TaskMeter) -> Result<(), Ended> {
        let records: Vec<OutgoingRecord> = self
            .offsets
            .iter()
            .flat_map(|offset| self.stored.records(offset))
            .collect();
        // Use a token that is never cancelled, since all offsets must be sent. `commit` limits the wait on a stop.
        let to_the_end = CancellationToken::new();
        self.enqueue(&records, meter, &to_the_end).await.map(drop)
    }

    /// Waits for all delivery reports, unless the transaction turns out to be lost.
    async fn await_deliveries(&mut self, meter: &TaskMeter) -> Result<(), Ended> {
        let began = Instant::now();
        loop {
            let recheck = Instant::now() + RECHECK;
            let take = |delivery| self.reports.take(delivery);
            let is_settled = self.sending.settle_all(recheck, take).await;
            self.count(meter);
            self.check()?;
            if is_settled {
                return Ok(());
            }
            self.reports.failed = self.sending.producer.check_open(began.elapsed()).err();
            self.check()?;
        }
    }

    /// Aborts the transaction and begins a new one. The aborted records' source offsets are kept for the next commit.
    pub(super) async fn drop_records(&mut self) -> Result<(), Ended> {
        let aborted = self.sending.producer.abort().await;
        aborted.map_err(|error| Ended::from_client_error(error, &flush_failed(&self.task), &self.task))?;
        self.is_open = false;
        self.sending.forget();
        self.sent = 0;
        self.begin().await
    }

    /// Aborts the open transaction, so that it does not block `read_committed` consumers. If the abort fails, Kafka
    /// aborts the transaction when the next run starts or the timeout expires.
    pub(super) async fn abandon(&mut self) {
        if !self.is_open || std::mem::replace(&mut self.is_abandoned, true) {
            return;
        }
        self.offsets.take();
        match tokio::time::timeout(self.stop_grace, self.sending.producer.abort()).await {
            Ok(Ok(())) => self.is_open = false,
            Ok(Err(error)) => {
                warn!(error = %error, "the open transaction could not be aborted; Kafka will do it");
            }
            Err(_elapsed) => warn!("the open transaction could not be aborted in time; Kafka will do it"),
        }
    }
}

#[derive(Default)]
struct DeliveryReports {
    /// The first delivery failure. It prevents the commit regardless of `errors.tolerance`.
    failed: Option<ClientError>,
    /// The number of records acknowledged since the metrics were last updated.
    delivered: usize,
    /// The Kafka positions of the written records, by record number. Only numbered records have one.
    positions: HashMap<u64, Position>,
}

impl DeliveryReports {
    fn take(&mut self, delivery: Delivery) {
        match delivery.result {
            Ok(_) if matches!(delivery.token, OFFSET_TOKEN | DEAD_LETTER_TOKEN) => {}
            Ok(position) => {
                self.delivered += 1;
                if let Some(number) = delivery.token.checked_sub(FIRST_FOLLOWED_TOKEN) {
                    self.positions.insert(number, position);
                }
            }
            Err(error) => {
                self.failed.get_or_insert(error);
            }
        }
    }
}

fn flush_failed(task: &str) -> String {
    format!("Failed to flush offsets and/or records for task {task}")
}
