//! The producer of an exactly-once source task: alone with its connection, and in transactions.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::Instant;
use towpath_librdkafka::{ErrorCode, TransactionError};
use towpath_runtime::clients::{
    ClientError, Delivery, OutgoingRecord, RecordProducer, TransactionalProducer, Trouble,
};

use crate::batches::BatchSizes;
use crate::config::Translated;
use crate::pool::PooledLane;
use crate::producer::{
    BeyondRepair, TaskProducer, has_passed_by, is_of_record, not_written, passed_by, position,
};
use crate::trouble::is_permanent;

/// How long one call to librdkafka blocks its thread while brokers are away; it is repeated.
const STEP: Duration = Duration::from_secs(10);
/// The pause between two such calls that end early.
const STEP_BACKOFF: Duration = Duration::from_millis(100);

pub(crate) struct TaskTransactions {
    producer: TaskProducer,
    id: String,
    begun: Instant,
    timeout: Duration,
    /// Why the transaction can only be aborted, once a record's report has told that it is so and it was asked for.
    cause: Option<Option<TransactionError>>,
}

impl TaskTransactions {
    /// Takes the id over.
    pub(crate) async fn open(
        mut translated: Translated,
        id: &str,
        batch_sizes: Arc<BatchSizes>,
        lane: impl FnOnce(Translated) -> Result<PooledLane, ClientError>,
    ) -> Result<Self, ClientError> {
        let timeout = translated.ours.transaction_timeout;
        if let Some(bytes) = batch_sizes.of_transactional(id) {
            translated.librdkafka.set("batch.size", bytes.to_string());
        }
        let lane = lane(translated)?;
        let mut this = Self {
            producer: TaskProducer::new(lane, BeyondRepair::Fail, batch_sizes),
            id: id.to_owned(),
            begun: Instant::now(),
            timeout,
            cause: None,
        };
        let producer = this.producer.pooled().producer().clone();
        match producer.init_transactions(STEP).await {
            Ok(()) => Ok(this),
            Err(error) => Err(this.judge(&error)),
        }
    }

    /// What an error means for the task.
    fn judge(&mut self, error: &TransactionError) -> ClientError {
        if let Some(lost) = self.lost() {
            return lost;
        }
        let text = format!("transactional id \"{}\": {error}", self.id);
        // librdkafka does not tell a record that is too large from a batch that is.
        if is_of_record(error.code) && !self.producer.pooled().producer().refused_by().is_empty() {
            self.producer.learn_batches();
            return ClientError::Fenced(text);
        }
        match error.code {
            ErrorCode::Fenced | ErrorCode::ProducerFenced => ClientError::Fenced(text),
            ErrorCode::InvalidProducerIdMapping | ErrorCode::UnknownProducerId => self.forgotten(),
            // Nothing of it can be committed, and the next one may go well.
            code if error.requires_abort && !is_permanent(code) && !is_of_record(code) => {
                ClientError::Fenced(text)
            }
            code if error.is_retriable && !is_permanent(code) => ClientError::Retriable(text),
            // Two who take the id over at once; the later one wins.
            ErrorCode::OperationTimedOut | ErrorCode::ConcurrentTransactions => ClientError::Retriable(text),
            code if is_of_record(code) => ClientError::Refused(text),
            _ => ClientError::Fatal(text),
        }
    }

    /// Why this producer can write nothing more, if another one could. Kafka says the same whether the id was taken over or
    /// the transaction's time is over, and forgets an id that was not used for long.
    fn lost(&mut self) -> Option<ClientError> {
        let code = self.producer.pooled().producer().fatal_code()?;
        let id = &self.id;
        match code {
            ErrorCode::Fenced | ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch => {}
            ErrorCode::InvalidProducerIdMapping | ErrorCode::UnknownProducerId => {
                return Some(self.forgotten());
            }
            code if is_permanent(code) => return None,
            code => {
                let text = format!("the producer of \"{id}\" can write nothing more: {code}");
                return Some(ClientError::Fenced(text));
            }
        }
        if self.begun.elapsed() >= self.timeout {
            return Some(self.too_late());
        }
        Some(ClientError::Fenced(format!(
            "another producer has taken over the transactional id \"{id}\""
        )))
    }

    /// As it does when an id was not used for `transactional.id.expiration.ms`, or what was written with it is gone.
    fn forgotten(&self) -> ClientError {
        ClientError::Fenced(format!(
            "Kafka has forgotten the transactional id \"{}\"",
            self.id
        ))
    }

    /// The time of the transaction is over. If brokers were away meanwhile, the task's settings are not to blame.
    fn too_late(&mut self) -> ClientError {
        let text = format!(
            "the transaction of \"{}\" was open for longer than `transaction.timeout.ms` ({} ms)",
            self.id,
            self.timeout.as_millis()
        );
        match self.producer.pooled().producer().trouble() {
            Some(trouble) => ClientError::Fenced(format!("{text}: {}", trouble.text)),
            None => ClientError::TransactionExpired(text),
        }
    }

    /// What a record's error means, given what is known of the producer.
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
                passed_by(code)
            }
            // Brokers have lost records of this producer, which cannot go on; a new one can.
            ErrorCode::OutOfOrderSequenceNumber
            | ErrorCode::UnknownProducerId
            | ErrorCode::InvalidProducerIdMapping => passed_by(code),
            code if has_passed_by(code) => passed_by(code),
            // Some record of the batch is invalid, and the transaction cannot be committed without it.
            ErrorCode::InvalidDifferentRecord => not_written(ErrorCode::InvalidRecord),
            code => not_written(code),
        }
    }

    /// Why the transaction can only be aborted. Asked for once.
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
                    .map_err(|code| self.judge_delivery(code)),
            }
        }));
    }

    async fn delivered(&mut self) {
        self.producer.delivered().await;
    }

    fn flush(&mut self) {
        self.producer.flush();
    }

    fn trouble(&self) -> Option<Trouble> {
        self.producer.trouble()
    }
}

#[async_trait]
impl TransactionalProducer for TaskTransactions {
    async fn begin(&mut self) -> Result<(), ClientError> {
        self.begun = Instant::now();
        self.cause = None;
        let producer = self.producer.pooled().producer().clone();
        producer
            .begin_transaction()
            .await
            .map_err(|error| self.judge(&error))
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
        pooled.lane().hurry();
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
