//! A running source task: converts input lines to batches of records.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytestring::ByteString;
use tokio::time::Instant;
use towpath_clock::now_ms;
use towpath_connect::{
    ConnectRecord, ConnectorError, Finding, FindingKind, OffsetMap, OffsetValue, Result, Schema, SchemaRef,
    Severity, SourceRecord, Topic, Type, Value,
};
use towpath_connector_kit::{Backoff, Jitter};

use crate::follower::Follower;
use crate::text_file::Checkpoint;

pub(crate) const FILENAME_FIELD: &str = "filename";
pub(crate) const POSITION_FIELD: &str = "position";
/// The offset field that identifies the file by its content. Kafka Connect ignores it.
pub(crate) const FINGERPRINT_FIELD: &str = "fingerprint";

/// The maximum bytes read per batch, regardless of `batch.size`, so that long lines cannot exhaust memory.
const MAX_BATCH_BYTES: usize = 4 * 1024 * 1024;
/// The maximum initial capacity of a batch. With a larger `batch.size`, the vector grows on demand.
const BATCH_CAPACITY: usize = 4096;
/// The initial wait at end of file. It doubles up to `LONGEST_IDLE_WAIT`.
const FIRST_IDLE_WAIT: Duration = Duration::from_millis(20);
/// The maximum wait before an idle or missing file is checked again.
const LONGEST_IDLE_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Job {
    /// The file to read, or `None` for standard input.
    pub(crate) file: Option<String>,
    pub(crate) start: Checkpoint,
    pub(crate) topic: Topic,
    pub(crate) partition: OffsetMap,
    pub(crate) batch_size: usize,
    pub(crate) max_line: usize,
}

/// Values shared by all records of a task.
#[derive(Debug)]
struct Shared {
    topic: Topic,
    schema: SchemaRef,
    partition: Arc<OffsetMap>,
    /// Whether lines have positions: standard input has none.
    positions: bool,
}

impl Shared {
    fn record(&self, text: ByteString, checkpoint: Checkpoint, timestamp: i64) -> SourceRecord {
        let schema = Some(Arc::clone(&self.schema));
        let mut record = ConnectRecord::of_value(Arc::clone(&self.topic), schema, Value::String(text));
        record.timestamp = Some(timestamp);
        SourceRecord {
            record,
            source_partition: Some(Arc::clone(&self.partition)),
            source_offset: Some(self.offset(checkpoint)),
        }
    }

    fn offset(&self, checkpoint: Checkpoint) -> OffsetMap {
        let position = if self.positions {
            OffsetValue::Long(checkpoint.position)
        } else {
            OffsetValue::Null
        };
        let mut offset = OffsetMap::new();
        offset.insert_static(POSITION_FIELD, position);
        if let Some(fingerprint) = checkpoint.fingerprint {
            offset.insert_static(FINGERPRINT_FIELD, fingerprint);
        }
        offset
    }
}

#[derive(Debug)]
pub(crate) struct Reader {
    file: Option<String>,
    batch_size: usize,
    shared: Shared,
    follower: Follower,
    idle_backoff: Backoff,
}

impl Reader {
    pub(crate) fn new(job: Job) -> Self {
        Self {
            batch_size: job.batch_size.max(1),
            shared: Shared {
                topic: job.topic,
                schema: Schema::required(Type::String),
                partition: Arc::new(job.partition),
                positions: job.file.is_some(),
            },
            follower: Follower::new(job.file.as_ref().map(PathBuf::from), job.start, job.max_line),
            file: job.file,
            idle_backoff: Backoff::new(FIRST_IDLE_WAIT, LONGEST_IDLE_WAIT).with_jitter(Jitter::None),
        }
    }

    pub(crate) async fn poll(&mut self, max_wait: Duration) -> Result<Vec<SourceRecord>> {
        let deadline = Instant::now() + max_wait.min(LONGEST_IDLE_WAIT);
        let mut batch = Vec::new();
        let mut bytes_read = 0;
        self.take_lines(&mut batch);
        if batch.len() >= self.batch_size {
            return Ok(batch);
        }

        let ready = self.follower.ensure_open();
        if !ready.map_err(|cause| self.error("could not be opened", cause))? {
            if batch.is_empty() {
                tokio::time::sleep_until(deadline).await;
            }
            return Ok(batch);
        }

        loop {
            self.take_lines(&mut batch);
            if batch.len() >= self.batch_size || bytes_read >= MAX_BATCH_BYTES {
                break;
            }

            let wait_until = if batch.is_empty() { Some(deadline) } else { None };
            let read = self.follower.read(wait_until).await;
            let count = read.map_err(|cause| self.error("could not be read", cause))?;
            let has_more = count > 0
                || self
                    .follower
                    .switch_if_rotated()
                    .map_err(|cause| self.error("could not be read", cause))?;
            if !has_more {
                break;
            }
            bytes_read += count;
            // Yield explicitly, because file reads never do, and a long line would otherwise starve other tasks.
            tokio::task::yield_now().await;
        }

        if batch.is_empty() && bytes_read == 0 {
            self.idle(deadline).await;
        } else {
            self.idle_backoff.reset();
        }
        Ok(batch)
    }

    pub(crate) fn missing_file(&self) -> Option<Finding> {
        let file = self.file.as_ref().filter(|_| self.follower.is_missing())?;
        let message = format!("file \"{file}\" does not exist on the task's worker");
        let finding = Finding::new(
            FindingKind::MissingInput,
            Severity::Failing,
            message,
            "create it, or correct `file`",
        );
        Some(finding.with_key(crate::FILE))
    }

    /// Moves complete lines into the batch until it is full or no lines remain.
    fn take_lines(&mut self, batch: &mut Vec<SourceRecord>) {
        let Some((text, checkpoint)) = self.follower.next() else {
            return;
        };
        if batch.is_empty() {
            batch.reserve(self.batch_size.min(BATCH_CAPACITY));
        }
        let timestamp = now_ms();
        batch.push(self.shared.record(text, checkpoint, timestamp));
        while batch.len() < self.batch_size {
            let Some((text, checkpoint)) = self.follower.next() else {
                return;
            };
            batch.push(self.shared.record(text, checkpoint, timestamp));
        }
    }

    /// Waits at end of file, with exponential backoff while no data arrives.
    async fn idle(&mut self, deadline: Instant) {
        tokio::time::sleep_until(deadline.min(Instant::now() + self.idle_backoff.next_wait())).await;
    }

    fn error(&self, problem: &str, cause: io::Error) -> ConnectorError {
        let input = match &self.file {
            Some(file) => format!("file \"{file}\""),
            None => "standard input".to_owned(),
        };
        ConnectorError::external(format!(
            "{input} {problem} by FileStreamSourceTask; check that it is a readable text file and restart the task"
        ))
        .with_source(cause)
    }
}
