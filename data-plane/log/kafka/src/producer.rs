//! The producer of a source task. It sends through a lane: the task's own handle on a producer that may be shared.

mod topics;

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use towpath_connect::Topic;
use towpath_connect::source::Position;
use towpath_kafka_api::{
    ClientError, ClientIdentity, ConnectionFailure, Delivery, OutgoingRecord, RecordProducer,
};
use towpath_librdkafka::{
    Delivery as Report, ErrorCode, LARGE_VALUE_BYTES, Payload, RecordRef, SendError, Stop,
};

use self::topics::KnownTopics;
use crate::batches::BatchSizes;
use crate::errors::{is_permanent, is_unrecoverable};
use crate::pool::PooledLane;
use crate::quota::QuotaWatch;
use crate::screening::Screening;

/// The timeout for one topic metadata request.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
/// The initial backoff between metadata requests.
const METADATA_BACKOFF: Duration = Duration::from_millis(100);
/// How often a send that waits for buffer space checks whether the cause of the stall is known.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct TaskProducer {
    /// The lane in use. No other lane of the task has records in flight, so records keep their order.
    pooled: PooledLane,
    /// Whether `pooled` sends one record per batch, as it does for suspect records (see [`crate::screening`]).
    sends_singly: bool,
    /// The inactive lane: the batching one if `sends_singly`, otherwise the single-record one. Created on first use.
    spare: Option<PooledLane>,
    screening: Screening,
    /// Decides when the task moves to its own producer. `None` unless the task uses the shared client id.
    quota: Option<QuotaWatch>,
    known: KnownTopics,
    /// Delivery reports that are not drained yet, such as those of a previous lane. The buffer is reused between polls.
    reports: Vec<Report>,
    on_fatal_error: OnFatalError,
    batch_sizes: Arc<BatchSizes>,
    /// Whether a record is waiting for its topic to exist.
    waits: bool,
    /// When the task last sent a record while none was in flight or waiting.
    busy_since: Instant,
}

/// What to do when the producer has a fatal error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnFatalError {
    /// Switch to a new producer, provided that none of the task's records would be lost.
    Replace,
    /// Return the error, because a new producer could not continue the transaction.
    Fail,
}

impl TaskProducer {
    pub(crate) fn new(
        pooled: PooledLane,
        on_fatal_error: OnFatalError,
        batch_sizes: Arc<BatchSizes>,
    ) -> Self {
        Self {
            pooled,
            sends_singly: false,
            spare: None,
            screening: Screening::default(),
            quota: None,
            known: KnownTopics::default(),
            reports: Vec::new(),
            on_fatal_error,
            batch_sizes,
            waits: false,
            busy_since: Instant::now(),
        }
    }

    pub(crate) fn with_quota_watch(mut self, quota: Option<QuotaWatch>) -> Self {
        self.quota = quota;
        self
    }

    pub(crate) fn pooled(&mut self) -> &mut PooledLane {
        &mut self.pooled
    }

    fn is_idle(&self) -> bool {
        !self.waits && self.pooled.in_flight() == 0
    }

    /// Switches to the producer that has this setting. Cancel safe.
    async fn change_setting(&mut self, name: &str, value: &str) -> Result<(), ClientError> {
        self.send_singly(false).await?;
        self.empty_lane().await?;
        self.pooled = self.pooled.with_setting(name, value)?;
        self.spare = None;
        Ok(())
    }

    /// Switches between the lane that sends one record per batch and the normal lane. Cancel safe.
    async fn send_singly(&mut self, singly: bool) -> Result<(), ClientError> {
        if singly == self.sends_singly {
            return Ok(());
        }
        self.empty_lane().await?;
        let other = match self.spare.take() {
            Some(spare) => spare,
            None => self.pooled.with_setting("batch.num.messages", "1")?,
        };
        self.spare = Some(std::mem::replace(&mut self.pooled, other));
        self.sends_singly = singly;
        Ok(())
    }

    /// Waits for all delivery reports of the current lane, so that switching lanes cannot reorder records.
    async fn empty_lane(&mut self) -> Result<(), ClientError> {
        self.pooled.lane().start_flush();
        while tokio::time::timeout(METADATA_TIMEOUT, self.pooled.lane().flushed())
            .await
            .is_err()
        {
            if let Some(topic) = self.known.last() {
                self.fail_if_unrecoverable(topic)?;
            }
        }
        self.collect_reports();
        // Stop on a failure: the restarted task resends the failed record, and later ones must not overtake it.
        let mut codes = self.reports.iter().filter_map(|report| report.result.err());
        match codes.find(|code| !is_record_error(*code)) {
            Some(code) => Err(self.judge_delivery(code)),
            None => Ok(()),
        }
    }

    fn collect_reports(&mut self) {
        let known = self.reports.len();
        self.pooled.lane().drain_deliveries(&mut self.reports);
        if self.sends_singly {
            for report in self.reports.iter().skip(known) {
                self.screening.note_answer(report.result.is_ok());
            }
        }
    }

    /// Moves a busy task from a throttled shared producer to one with its own client id. Cancel safe.
    async fn leave_if_throttled(&mut self) -> Result<(), ClientError> {
        let Some(quota) = self.quota.as_ref().filter(|quota| quota.must_leave()) else {
            return Ok(());
        };
        let client_id = quota.client_id().to_owned();
        self.change_setting("client.id", &client_id).await?;
        tracing::info!(
            client_id,
            "a broker throttles the shared producer: the task continues with its own"
        );
        if let Some(quota) = self.quota.take() {
            quota.mark_left();
        }
        Ok(())
    }

    /// Fails if the broker refuses the producer id that idempotence needs. Idempotence is not disabled automatically,
    /// because librdkafka could then reorder retries.
    fn check_idempotence(&self) -> Result<(), ClientError> {
        let code = self.pooled.producer().fatal_code();
        let remedy = match code.filter(|_| self.on_fatal_error == OnFatalError::Replace) {
            Some(ErrorCode::ClusterAuthorizationFailed) => {
                "grant IDEMPOTENT_WRITE on the cluster to the producer's user (brokers before 2.8 require it)"
            }
            Some(ErrorCode::UnsupportedFeature) => "use brokers that support idempotence",
            _ => return Ok(()),
        };
        Err(ClientError::Fatal(format!(
            "the broker does not accept an idempotent producer: {remedy}, or set `producer.enable.idempotence=false` in the \
             worker configuration, with which a retry can duplicate or reorder records"
        )))
    }

    /// Waits for buffer space and returns `true`, or returns `false` as soon as there is a [`RecordProducer::stall`] to
    /// report. Fails on a permanent connection error.
    async fn room(&mut self, topic: &Topic) -> Result<bool, ClientError> {
        let began = tokio::time::Instant::now();
        loop {
            let room = self.pooled.lane().room();
            if tokio::time::timeout(STALL_CHECK_INTERVAL, room).await.is_ok() {
                return Ok(true);
            }
            if began.elapsed() >= METADATA_TIMEOUT {
                self.fail_if_unrecoverable(topic)?;
            }
            if self.stall().is_some() {
                return Ok(false);
            }
        }
    }

    /// Fails if the cluster is unreachable because it rejects this client.
    fn fail_if_unrecoverable(&self, topic: &Topic) -> Result<(), ClientError> {
        match self.pooled.producer().connection_error() {
            Some(trouble) if is_unrecoverable(trouble.code, &trouble.text) => {
                let text = format!(
                    "topic \"{topic}\" cannot be written: {}: {}",
                    trouble.code, trouble.text
                );
                Err(ClientError::Fatal(text))
            }
            _ => Ok(()),
        }
    }

    /// Replaces a producer after a fatal error, provided that the task has no records in flight and no undrained
    /// delivery reports.
    fn recover(&mut self, error: &SendError) -> Result<(), ClientError> {
        self.check_idempotence()?;
        let lane = self.pooled.lane();
        let has_nothing_there = lane.in_flight() == 0 && !lane.has_deliveries();
        match error {
            SendError::Fatal { .. } if self.on_fatal_error == OnFatalError::Replace && has_nothing_there => {
                tracing::warn!(%error, "replacing the producer after a fatal error");
                self.pooled.replace()
            }
            SendError::Fatal { .. } if self.is_lost() => Err(ClientError::RestartTask(error.to_string())),
            SendError::Fatal { .. } | SendError::Token { .. } | SendError::TooManyLanes { .. } => {
                Err(ClientError::Fatal(error.to_string()))
            }
        }
    }

    /// Whether the producer has a fatal error that replacing the producer would fix.
    fn is_lost(&self) -> bool {
        let code = self.pooled.producer().fatal_code();
        self.on_fatal_error == OnFatalError::Replace && code.is_some_and(|code| !is_permanent(code))
    }

    /// Converts a delivery error. Some errors restart the task, which then resends from its committed offsets. Examples
    /// are brokers that lose the end of a log or the producer's state, and a recreated topic. Kafka Connect's default
    /// producer is not idempotent, so it does not detect these events.
    ///
    /// Records sent after the failed one may already be written, and are written again after the restart.
    #[cold]
    fn judge_delivery(&self, code: ErrorCode) -> ClientError {
        if code == ErrorCode::MessageBatchTooLarge {
            self.learn_batches();
            return restart_error(code);
        }
        if code == ErrorCode::InvalidDifferentRecord {
            self.batch_sizes
                .learn_invalid(self.pooled.producer(), self.pooled.settings());
            return restart_error(code);
        }
        if let Err(error) = self.check_idempotence() {
            return error;
        }
        if is_transient(code) || self.is_lost() {
            return restart_error(code);
        }
        not_written(code)
    }

    /// Returns the delivery reports that arrived since the last call.
    pub(crate) fn take_reports(&mut self) -> Vec<Report> {
        self.collect_reports();
        std::mem::take(&mut self.reports)
    }

    pub(crate) fn learn_batches(&self) {
        self.batch_sizes
            .learn(self.pooled.producer(), self.pooled.settings());
    }
}

#[inline]
pub(crate) fn position(reported: towpath_librdkafka::Position) -> Position {
    Position {
        partition: reported.partition,
        offset: reported.offset,
    }
}

fn view(record: &OutgoingRecord) -> RecordRef<'_> {
    RecordRef {
        topic: &record.topic,
        partition: record.partition,
        key: record.key.as_deref(),
        value: record.value.as_ref().map(|value| {
            if record.owns_value && value.len() >= LARGE_VALUE_BYTES {
                Payload::Shared(value)
            } else {
                Payload::Borrowed(value)
            }
        }),
        timestamp: record.timestamp,
        headers: record.headers.as_shared(),
        token: record.token,
    }
}

#[async_trait]
impl RecordProducer for TaskProducer {
    fn identity(&self) -> ClientIdentity {
        self.pooled.settings().identity()
    }

    async fn send(&mut self, records: &[OutgoingRecord]) -> Result<usize, ClientError> {
        if self.is_idle() {
            self.busy_since = Instant::now();
        }

        let mut has_fetched_metadata = false;
        let mut has_prepared = false;
        let began = Instant::now();
        loop {
            let sendable = self.known.sendable(records);
            let Some(first) = records.first() else {
                return Ok(0);
            };

            if sendable == 0 {
                if !std::mem::replace(&mut has_prepared, true) {
                    self.prepare_topics(records).await?;
                    continue;
                }
                if self.topic_exists(&first.topic).await? {
                    continue;
                }
                self.reports.push(Report {
                    token: first.token,
                    result: Err(ErrorCode::InvalidTopic),
                    rejected_by: Some(Topic::clone(&first.topic)),
                });
                return Ok(1);
            }

            self.leave_if_throttled().await?;
            let run = self
                .screening
                .first_run(records.get(..sendable).unwrap_or_default());
            self.send_singly(run.is_suspect).await?;

            let sent = match self
                .pooled
                .lane()
                .try_send(records.get(..run.count).unwrap_or_default(), view)
            {
                Ok(sent) => sent,
                Err(error) => {
                    self.recover(&error)?;
                    continue;
                }
            };

            if sent.count > 0 {
                if let Some(quota) = &mut self.quota {
                    let taken = records.get(..sent.count).unwrap_or_default();
                    quota.count(taken, self.pooled.producer().throttled_at());
                }
                return Ok(sent.count);
            }

            match sent.stop {
                Stop::Full => {
                    // Also check the total time waited, because deliveries on other lanes can end each wait before it
                    // detects a stall.
                    let has_room = self.room(&first.topic).await?;
                    if !has_room || (began.elapsed() >= STALL_CHECK_INTERVAL && self.stall().is_some()) {
                        return Ok(0);
                    }
                }
                // Fetch the topic's metadata once. After a switch to another producer, that producer does not have the
                // metadata yet.
                Stop::UnknownTopic(topic) if !std::mem::replace(&mut has_fetched_metadata, true) => {
                    let _checked_by_next_send = self
                        .pooled
                        .producer()
                        .partition_count(&topic, METADATA_TIMEOUT)
                        .await;
                }
                // The topic was deleted, or the client's cached metadata still lacks it.
                Stop::UnknownTopic(topic) => {
                    self.known.forget(&topic);
                    tokio::time::sleep(METADATA_BACKOFF).await;
                }
                Stop::Done | Stop::TooLarge => {}
            }
        }
    }

    fn drain_deliveries(&mut self, out: &mut Vec<Delivery>) {
        let mut reports = self.take_reports();
        out.extend(reports.drain(..).map(|report| {
            Delivery {
                token: report.token,
                result: report
                    .result
                    .map(position)
                    .map_err(|code| with_topic(self.judge_delivery(code), report.rejected_by.as_deref())),
            }
        }));
        self.reports = reports;
    }

    async fn delivered(&mut self) {
        if self.reports.is_empty() {
            self.pooled.lane().delivered().await;
        }
    }

    fn flush(&mut self) {
        self.pooled.lane().start_flush();
    }

    fn stall(&self) -> Option<String> {
        let reason = self.pooled.stall()?;
        Some(format!("Kafka is not accepting records: {reason}"))
    }

    fn connection_failure(&self) -> Option<ConnectionFailure> {
        if self.is_idle() {
            return None;
        }
        let trouble = self.pooled.producer().connection_error()?;
        Some(ConnectionFailure {
            // Date the outage no earlier than `busy_since`. An idle producer does not reconnect, so an older error does
            // not prove that the outage has lasted since that error.
            since: trouble.since.max(self.busy_since),
            needs_user_action: is_unrecoverable(trouble.code, &trouble.text),
            reason: trouble.text,
        })
    }
}

/// Whether the error is caused by the record itself.
pub(crate) fn is_record_error(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::MessageSizeTooLarge
            | ErrorCode::InvalidRecord
            | ErrorCode::InvalidTimestamp
            | ErrorCode::InvalidTopic
    )
}

/// Whether a restarted task may be able to write the record.
pub(crate) fn is_transient(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::InvalidProducerEpoch
            | ErrorCode::OutOfOrderSequenceNumber
            | ErrorCode::UnknownTopic
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::BrokerDestroy
            // Event Hubs answers so when it throttles a producer.
            | ErrorCode::PolicyViolation
    )
}

#[cold]
pub(crate) fn restart_error(code: ErrorCode) -> ClientError {
    let hint = match code {
        ErrorCode::OutOfOrderSequenceNumber => {
            "; the broker has lost this producer's earlier records, for example because a topic was recreated"
        }
        ErrorCode::PolicyViolation => "; on Event Hubs, the namespace has exceeded its throughput quota",
        _ => "",
    };
    ClientError::RestartTask(format!("a record was not written to Kafka: {code}{hint}"))
}

/// Prefixes a permanent delivery error with the record's topic, which the task no longer knows.
#[cold]
pub(crate) fn with_topic(mut error: ClientError, topic: Option<&str>) -> ClientError {
    if let (ClientError::Refused(text) | ClientError::Fatal(text), Some(topic)) = (&mut error, topic) {
        *text = format!("topic \"{topic}\": {text}");
    }
    error
}

/// Builds the error for a record that failed after librdkafka exhausted its retries.
#[cold]
pub(crate) fn not_written(code: ErrorCode) -> ClientError {
    let hint = match code {
        ErrorCode::MessageSizeTooLarge => {
            ": raise `max.request.size` of the producer and `max.message.bytes` of the topic if it is to be written, \
             even to a dead letter topic"
        }
        ErrorCode::MessageTimedOut => " (`delivery.timeout.ms`)",
        ErrorCode::InvalidTopic => {
            ": its topic name is invalid; check the connector's topic settings and transforms"
        }
        ErrorCode::InvalidRecord | ErrorCode::InvalidTimestamp => {
            ": a record of a compacted topic needs a key, and its timestamp must be within the topic's \
             `message.timestamp.before.max.ms` and `message.timestamp.after.max.ms` (is the worker's clock correct?)"
        }
        _ => "",
    };
    let text = format!("a record could not be written to Kafka: {code}{hint}");
    if is_record_error(code) {
        ClientError::Refused(text)
    } else {
        ClientError::Fatal(text)
    }
}
