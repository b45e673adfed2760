//! The transactional producer of an exactly-once source task. It is never shared.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::Instant;
use towpath_kafka_api::{
    ClientError, ClientIdentity, ConnectionFailure, Delivery, OutgoingRecord, RecordProducer,
    TransactionalProducer,
};
use towpath_librdkafka::{ErrorCode, TransactionError};

use crate::batches::BatchSizes;
use crate::config::Translated;
use crate::errors::{is_permanent, is_unrecoverable};
use crate::pool::PooledLane;
use crate::producer::{
    OnFatalError, TaskProducer, is_record_error, is_transient, not_written, position, restart_error,
    with_topic,
};
use crate::takeovers;

/// How long one librdkafka call may block its thread while brokers are unreachable. The call is then retried.
const STEP: Duration = Duration::from_secs(10);
/// The backoff before a librdkafka call is retried.
const STEP_BACKOFF: Duration = Duration::from_millis(100);

pub(crate) struct TaskTransactions {
    producer: TaskProducer,
    id: String,
    begun: Instant,
    timeout: Duration,
    /// The cached reason why the transaction must be aborted. `None` until a delivery report first shows the abort.
    cause: Option<Option<TransactionError>>,
}

impl TaskTransactions {
    /// Creates the producer and initializes transactions, which fences earlier producers with this id.
    pub(crate) async fn open(
        mut translated: Translated,
        id: &str,
        batch_sizes: Arc<BatchSizes>,
        lane: impl FnOnce(Translated) -> Result<PooledLane, ClientError>,
    ) -> Result<Self, ClientError> {
        let timeout = translated.local.transaction_timeout;
        if let Some(bytes) = batch_sizes.transactional_batch_bytes(id) {
            translated.librdkafka.set("batch.size", bytes.to_string());
        }
        let lane = lane(translated)?;

        let mut this = Self {
            producer: TaskProducer::new(lane, OnFatalError::Fail, batch_sizes),
            id: id.to_owned(),
            begun: Instant::now(),
            timeout,
            cause: None,
        };

        let producer = this.producer.pooled().producer().clone();
        let turn = takeovers::turn(id).await;
        let Err(error) = producer.init_transactions(STEP, turn).await else {
            return Ok(this);
        };
        // Check the last connection error too, because librdkafka reports a rejected login only as a timeout.
        Err(match producer.connection_error() {
            Some(trouble) if is_unrecoverable(trouble.code, &trouble.text) => {
                ClientError::Fatal(format!("transactional id \"{id}\": {}", trouble.text))
            }
            _ => this.judge(&error),
        })
    }

    /// Converts a transaction error into the task's error.
    fn judge(&mut self, error: &TransactionError) -> ClientError {
        if let Some(lost) = self.lost() {
            return lost;
        }

        let text = format!("transactional id \"{}\": {error}", self.id);
        // Restart the task if a whole batch was refused. The error code is not enough to tell, because librdkafka uses
        // the same code for an oversized record and an oversized batch.
        if is_record_error(error.code) && !self.producer.pooled().producer().refused_by().is_empty() {
            self.producer.learn_batches();
            return ClientError::RestartTask(text);
        }

        match error.code {
            ErrorCode::Fenced | ErrorCode::ProducerFenced => ClientError::RestartTask(text),
            ErrorCode::InvalidProducerIdMapping | ErrorCode::UnknownProducerId => self.forgotten(),
            // This transaction cannot be committed, but the next one may succeed after a restart.
            code if error.requires_abort && !is_permanent(code) && !is_record_error(code) => {
                ClientError::RestartTask(text)
            }
            code if error.is_retriable && !is_permanent(code) => ClientError::Retriable(text),
            // Two producers are initializing the same id concurrently. The later one wins.
            ErrorCode::OperationTimedOut | ErrorCode::ConcurrentTransactions => ClientError::Retriable(text),
            code if is_record_error(code) => ClientError::Refused(text),
            _ => ClientError::Fatal(text),
        }
    }

    /// Returns an error if this producer has failed but a new one could succeed: it was fenced, its transaction timed
    /// out (Kafka uses the same code for both), its transactional id expired, or a topic was recreated.
    fn lost(&mut self) -> Option<ClientError> {
        if let Some(recreated) = self.recreated() {
            return Some(recreated);
        }

        let code = self.producer.pooled().producer().fatal_code()?;
        let id = &self.id;
        match code {
            ErrorCode::Fenced | ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch => {}
            ErrorCode::InvalidProducerIdMapping | ErrorCode::UnknownProducerId => {
                return Some(self.forgotten());
            }
            code if is_permanent(code) => return None,
            code => {
                let text = format!("the producer of \"{id}\" had a fatal error: {code}");
                return Some(ClientError::RestartTask(text));
            }
        }

        if self.begun.elapsed() >= self.timeout {
            return Some(self.too_late());
        }
        Some(ClientError::RestartTask(format!(
            "another producer has taken over the transactional id \"{id}\""
        )))
    }

    fn recreated(&mut self) -> Option<ClientError> {
        let topic = self.producer.pooled().producer().recreated_topic()?;
        Some(ClientError::RestartTask(format!(
            "topic \"{topic}\" was deleted and created again"
        )))
    }

    /// Builds the error for an expired id. Kafka expires an id after `transactional.id.expiration.ms` without use, or
    /// when its records have been deleted.
    fn forgotten(&self) -> ClientError {
        ClientError::RestartTask(format!(
            "Kafka no longer knows the transactional id \"{}\"",
            self.id
        ))
    }

    /// Builds the error for a transaction timeout. If brokers or replicas were unavailable, returns `RestartTask`,
    /// because the task's settings are not the cause.
    fn too_late(&mut self) -> ClientError {
        let text = format!(
            "the transaction of \"{}\" was open for longer than `transaction.timeout.ms` ({} ms)",
            self.id,
            self.timeout.as_millis()
        );
        let producer = self.producer.pooled().producer();
        match producer
            .last_stall()
            .or_else(|| Some(producer.connection_error()?.text))
        {
            Some(cause) => ClientError::RestartTask(format!("{text}: {cause}")),
            None => ClientError::TransactionExpired(text),
        }
    }

    /// Converts a delivery error, taking the producer's state into account.
    fn judge_delivery(&mut self, code: ErrorCode) -> ClientError {
        if let Some(lost) = self.lost() {
            return lost;
        }

        let is_aborted = matches!(
            code,
            ErrorCode::PurgeQueue | ErrorCode::PurgeInflight | ErrorCode::State
        );
        if is_aborted && let Some(cause) = self.cause() {
            return self.judge(&cause);
        }

        match code {
            ErrorCode::MessageTimedOut => self.too_late(),
            ErrorCode::MessageBatchTooLarge => {
                self.producer.learn_batches();
                restart_error(code)
            }
            // The brokers have lost some of this producer's records, so only a new producer can continue.
            ErrorCode::UnknownProducerId | ErrorCode::InvalidProducerIdMapping => restart_error(code),
            code if is_transient(code) => restart_error(code),
            // Some record of the batch is invalid, and the transaction cannot be committed without it.
            ErrorCode::InvalidDifferentRecord => not_written(ErrorCode::InvalidRecord),
            code => not_written(code),
        }
    }

    /// Returns why the transaction must be aborted. The result is cached.
    fn cause(&mut self) -> Option<TransactionError> {
        let producer = self.producer.pooled().producer();
        let cause = self.cause.get_or_insert_with(|| match producer.fatal_code() {
            Some(_) => None,
            None => producer.abort_cause(),
        });
        cause.clone()
    }
}

#[async_trait]
impl RecordProducer for TaskTransactions {
    async fn send(&mut self, records: &[OutgoingRecord]) -> Result<usize, ClientError> {
        if let Some(recreated) = self.recreated() {
            return Err(recreated);
        }
        match self.producer.send(records).await {
            Err(error) => Err(self.lost().unwrap_or(error)),
            taken => taken,
        }
    }

    fn drain_deliveries(&mut self, out: &mut Vec<Delivery>) {
        let reports = self.producer.take_reports();
        out.extend(reports.into_iter().map(|report| {
            Delivery {
                token: report.token,
                result: report
                    .result
                    .map(position)
                    .map_err(|code| with_topic(self.judge_delivery(code), report.rejected_by.as_deref())),
            }
        }));
    }

    async fn delivered(&mut self) {
        self.producer.delivered().await;
    }

    fn flush(&mut self) {
        self.producer.flush();
    }

    fn identity(&self) -> ClientIdentity {
        self.producer.identity()
    }

    fn stall(&self) -> Option<String> {
        self.producer.stall()
    }

    fn connection_failure(&self) -> Option<ConnectionFailure> {
        self.producer.connection_failure()
    }
}

#[async_trait]
impl TransactionalProducer for TaskTransactions {
    async fn prepare(&mut self, records: &[OutgoingRecord]) -> Result<(), ClientError> {
        self.producer.prepare_topics(records).await
    }

    async fn begin(&mut self) -> Result<(), ClientError> {
        self.begun = Instant::now();
        self.cause = None;
        let producer = self.producer.pooled().producer().clone();
        producer
            .begin_transaction()
            .await
            .map_err(|error| self.judge(&error))
    }

    /// Fails if the open transaction has been lost or has waited too long. The time limit is needed because, if a
    /// partition is deleted while a request for it is in flight, librdkafka reports the failure only after the
    /// transaction has ended.
    fn check_open(&mut self, waited: Duration) -> Result<(), ClientError> {
        if let Some(lost) = self.lost() {
            return Err(lost);
        }
        // Allow twice the timeout, so that records that are stuck for other reasons time out first, with a more precise
        // error.
        if waited >= self.timeout.saturating_mul(2) {
            return Err(ClientError::RestartTask(format!(
                "the transaction of \"{}\" has expired with unacknowledged records; check that their topics exist",
                self.id
            )));
        }
        Ok(())
    }

    async fn commit(&mut self) -> Result<(), ClientError> {
        let producer = self.producer.pooled().producer().clone();
        loop {
            let Err(error) = producer.commit_transaction(STEP).await else {
                return Ok(());
            };
            match self.judge(&error) {
                ClientError::Retriable(what) => {
                    tracing::warn!(error = what, "a transaction is not committed yet; trying again");
                    tokio::time::sleep(STEP_BACKOFF).await;
                }
                lost => return Err(lost),
            }
        }
    }

    async fn abort(&mut self) -> Result<(), ClientError> {
        let pooled = self.producer.pooled();
        let producer = pooled.producer().clone();
        pooled.lane().start_flush();
        pooled.lane().flushed().await;
        pooled.lane().drain_deliveries(&mut Vec::new());
        loop {
            match producer.abort_transaction(STEP).await {
                Err(error) if error.is_retriable => tokio::time::sleep(STEP_BACKOFF).await,
                done => return done.map_err(|error| self.judge(&error)),
            }
        }
    }
}
