//! Drives the task of a change data capture (CDC) connector in the runtime's place, and reads its records. A test thereby
//! decides exactly which offsets are stored before a task is killed.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep, timeout};
use towpath_connect::metrics::SourceMetrics;
use towpath_connect::source::SourceActivity;
use towpath_connect::topic_log::TopicLogs;
use towpath_connect::verify::{Repair, RowReader, SourceRow};
use towpath_connect::{
    ConfigMap, ConnectRecord, ConnectorError, ErrorKind, Finding, FindingKind, OffsetMap, OffsetReader,
    Result, Severity, SourceRecord, SourceTask, SourceTaskContext, Value,
};

/// How long a test waits for a state.
pub const DEADLINE: Duration = Duration::from_secs(120);
/// The longest wait of one poll.
pub const POLL: Duration = Duration::from_millis(20);
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

struct Stored(Option<OffsetMap>);

#[async_trait]
impl OffsetReader for Stored {
    async fn offsets(&self, _partitions: &[OffsetMap]) -> Result<Vec<Option<OffsetMap>>> {
        Ok(vec![self.0.clone()])
    }
}

/// A running task. Dropping it is like killing its worker.
pub struct Task {
    task: Box<dyn SourceTask>,
    /// The offset after everything that has been polled.
    pub offset: Option<OffsetMap>,
    /// The number of the run in progress, or 0.
    run: Arc<AtomicU64>,
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Task({:?})", self.offset)
    }
}

impl Task {
    /// Starts the task at a stored offset. `logs` holds its schema history.
    pub async fn start(
        mut task: Box<dyn SourceTask>,
        config: &ConfigMap,
        logs: Option<Arc<dyn TopicLogs>>,
        offset: Option<OffsetMap>,
    ) -> Result<Self> {
        let stored = serde_json::from_value(json!(offset)).expect("an offset can be stored as JSON");
        let run = Arc::new(AtomicU64::new(0));
        let seen = Arc::clone(&run);
        let mut context = SourceTaskContext::new("cdc", 0, Arc::new(Stored(stored)))
            .with_current_run(move || Some(seen.load(Ordering::Relaxed)).filter(|run| *run > 0));
        if let Some(logs) = logs {
            context = context.with_topic_logs(logs);
        }
        task.start(context, config).await?;
        Ok(Self { task, offset, run })
    }

    pub async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let records = self.task.poll(POLL).await?;
        if let Some((_, offset)) = self.task.take_offset() {
            self.offset = Some(offset);
        }
        Ok(records)
    }

    /// Polls until at least `count` records have arrived. Like the runtime, it polls again after a retriable error.
    pub async fn take(&mut self, count: usize) -> Vec<SourceRecord> {
        let mut records = Vec::new();
        let deadline = Instant::now() + DEADLINE;
        while records.len() < count {
            assert!(
                Instant::now() < deadline,
                "only {} of {count} records arrived",
                records.len()
            );
            match self.poll().await {
                Ok(polled) => records.extend(polled),
                Err(error) => {
                    assert_eq!(error.kind(), ErrorKind::Retriable, "{error:?}");
                    sleep(POLL).await;
                }
            }
        }
        records
    }

    /// Polls until the initial snapshot is complete and `is_reached` accepts the offset. No error may occur.
    pub async fn stream_until(&mut self, is_reached: impl Fn(&OffsetMap) -> bool) -> Vec<SourceRecord> {
        let mut records = Vec::new();
        let deadline = Instant::now() + DEADLINE;
        let is_done = |offset: &OffsetMap| offset.get("snapshot").is_none() && is_reached(offset);
        while !self.offset.as_ref().is_some_and(is_done) {
            assert!(
                Instant::now() < deadline,
                "the task is still at {:?}",
                self.offset
            );
            records.extend(self.poll().await.expect("the task streams without an error"));
        }
        records
    }

    /// Polls until the task returns nothing and says that it is idle, which lets a run succeed.
    pub async fn until_idle(&mut self) -> Vec<SourceRecord> {
        let mut records = Vec::new();
        let deadline = Instant::now() + DEADLINE;
        loop {
            let polled = self.poll().await.expect("the task streams without an error");
            let activity = self.task.activity();
            if polled.is_empty() && activity == SourceActivity::Idle {
                return records;
            }
            assert!(Instant::now() < deadline, "the task is still {activity:?}");
            records.extend(polled);
        }
    }

    /// Begins the next run, and returns the records of its first poll.
    pub async fn begin_run(&mut self) -> Vec<SourceRecord> {
        self.run.fetch_add(1, Ordering::Relaxed);
        self.poll().await.expect("the task streams without an error")
    }

    /// Polls until the task says that it has reached the end of the run.
    pub async fn finish_run(&mut self) -> Vec<SourceRecord> {
        let mut records = Vec::new();
        let deadline = Instant::now() + DEADLINE;
        let run = self.run.load(Ordering::Relaxed);
        while self.task.activity() != (SourceActivity::CaughtUp { run }) {
            assert!(
                Instant::now() < deadline,
                "the task is still {:?}",
                self.task.activity()
            );
            records.extend(self.poll().await.expect("the task streams without an error"));
        }
        records
    }

    pub fn repair(&mut self, repair: Repair) -> Result<()> {
        self.task.repair(repair)
    }

    /// Polls until the offset has passed the reader's current position, as a verification does.
    pub async fn pass_position(&mut self, reader: &mut dyn RowReader) -> Vec<SourceRecord> {
        let position = reader.position().await.expect("the server has a position");
        let lag = |offset: &OffsetMap| reader.lag(offset, &position).expect("the offset is valid");
        self.stream_until(|offset| lag(offset).is_none()).await
    }

    pub fn findings(&self) -> Vec<Finding> {
        self.task.findings()
    }

    /// See [`missing_data`].
    pub fn missing_data(&self) -> Option<String> {
        missing_data(&self.findings())
    }

    /// Polls until `is_reached` accepts the task's findings, and returns them.
    pub async fn until_findings(&mut self, is_reached: impl Fn(&[Finding]) -> bool) -> Vec<Finding> {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let findings = self.findings();
            if is_reached(&findings) {
                return findings;
            }
            assert!(Instant::now() < deadline, "the findings are still {findings:?}");
            self.poll().await.expect("the task streams without an error");
        }
    }

    /// Polls until an error occurs, and returns the records before it too.
    pub async fn until_error(&mut self) -> (Vec<SourceRecord>, ConnectorError) {
        let mut records = Vec::new();
        let deadline = Instant::now() + DEADLINE;
        loop {
            assert!(
                Instant::now() < deadline,
                "no error occurred after {:?}",
                lines(&records)
            );
            match self.poll().await {
                Ok(polled) => records.extend(polled),
                Err(error) => return (records, error),
            }
        }
    }

    pub fn metrics(&self) -> Arc<dyn SourceMetrics> {
        self.task.metrics().expect("a running task has metrics")
    }

    /// Tells the task that an offset is durably stored.
    pub async fn commit(&mut self, offset: &OffsetMap) {
        let partition = Arc::new(OffsetMap::new().with("server", "db"));
        let committed = self.task.commit(&[(partition, offset.clone())]).await;
        committed.expect("the task accepts its own offset");
    }

    pub async fn stop(mut self) {
        self.task.stop().await;
    }
}

/// Opens a table, and returns all of its rows.
pub async fn scan_all(reader: &mut dyn RowReader, table: &str) -> Vec<SourceRow> {
    reader.open(table).await.expect("the table can be compared");
    let mut rows = Vec::new();
    loop {
        let next = reader.scan(table).await.expect("the table can be read");
        if next.is_empty() {
            return rows;
        }
        rows.extend(next);
    }
}

/// Asserts that the reader returns the rows of these snapshot records, and finds each by the values of its record key.
pub async fn assert_reads_as_snapshot(reader: &mut dyn RowReader, table: &str, snapshot: &[SourceRecord]) {
    let content = |event: &ConnectRecord| {
        let after = event
            .value
            .as_struct()
            .and_then(|envelope| envelope.get("after").ok());
        (event.topic.to_string(), event.key.clone(), after.cloned())
    };

    let rows = scan_all(reader, table).await;
    assert_eq!(
        rows.iter().map(|row| content(&row.event)).collect::<Vec<_>>(),
        snapshot
            .iter()
            .map(|one| content(&one.record))
            .collect::<Vec<_>>()
    );

    for row in rows {
        let values = row.event.key.as_struct().expect("the table has a key").values();
        let deletion = reader.deletion(table, values).await.expect("the table is open");
        let deletion = deletion.expect("the values are a key");
        assert_eq!(deletion.events[0].key, row.event.key);
        let before = deletion.events[0]
            .value
            .as_struct()
            .expect("a delete has an envelope");
        before.validate().expect("the delete fits its schema");

        for key in [row.key, deletion.key] {
            let found = reader.fetch(table, &[key]).await.expect("the table can be read");
            assert_eq!(
                found.iter().map(|one| content(&one.event)).collect::<Vec<_>>(),
                [content(&row.event)]
            );
        }
    }
}

/// The findings that fail a run, one on each line.
pub fn missing_data(findings: &[Finding]) -> Option<String> {
    let missing = findings.iter().filter(|finding| finding.means_missing_data());
    let lines: Vec<String> = missing.map(Finding::to_string).collect();
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// Whether one of the findings has this kind and severity, and these words in its message or fix.
pub fn has_finding(findings: &[Finding], kind: FindingKind, severity: Severity, words: &str) -> bool {
    let is_wanted =
        |one: &Finding| (one.kind, one.severity) == (kind, severity) && one.to_string().contains(words);
    findings.iter().any(is_wanted)
}

/// Runs a cleanup from `Drop`, where the test's own runtime cannot be blocked on. Errors are ignored, because some tests
/// stop their server.
pub fn clean_up(cleanup: impl Future + Send) {
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.expect("a thread can have a runtime");
            drop(runtime.block_on(async { timeout(CLEANUP_TIMEOUT, cleanup).await }));
        });
    });
}

/// Asserts that keeping the last record of each key gives `rows`. Each row is written as `ID=V`, from the integer
/// columns `id` and `v`, and rows are sorted by `id`.
pub fn assert_folds_to(records: &[SourceRecord], rows: &[String]) {
    let mut folded = BTreeMap::new();
    for record in records {
        let id = to_json(&record.record.key)["id"]
            .as_i64()
            .expect("the key has an integer `id`");
        match &to_json(&record.record.value)["after"]["v"] {
            Json::Null => folded.remove(&id),
            value => folded.insert(id, format!("{id}={value}")),
        };
    }
    assert!(
        folded.values().eq(rows),
        "{} folded rows differ from the table's {}",
        folded.len(),
        rows.len()
    );
}

/// The offset that the runtime would store if exactly these records were acknowledged.
pub fn offset_after(records: &[SourceRecord]) -> Option<OffsetMap> {
    records
        .iter()
        .rev()
        .find_map(|record| record.source_offset.clone())
}

/// A value without its schema.
pub fn to_json(value: &Value) -> Json {
    match value {
        Value::Null => Json::Null,
        Value::Boolean(flag) => json!(flag),
        Value::String(text) => json!(&**text),
        Value::Bytes(bytes) => json!(String::from_utf8_lossy(bytes)),
        Value::Array(elements) => elements.iter().map(to_json).collect(),
        Value::Struct(fields) => {
            let names = fields
                .schema()
                .fields()
                .iter()
                .map(|field| field.name.to_string());
            names.zip(fields.values().iter().map(to_json)).collect()
        }
        other => other
            .as_integer()
            .map_or_else(|| json!(format!("{other:?}")), Json::from),
    }
}

/// One line for each record: the last part of its topic, its operation or status, and its row or else its key.
pub fn lines(records: &[SourceRecord]) -> Vec<String> {
    let line = |SourceRecord { record, .. }: &SourceRecord| {
        let topic = record.topic.rsplit('.').next().unwrap_or_default();
        let value = to_json(&record.value);
        if let Some(status) = value["status"].as_str() {
            return format!("{status} {}", value["event_count"]);
        }
        let content = [&value["after"], &value["message"]]
            .into_iter()
            .find(|content| !content.is_null());
        let content = content.cloned().unwrap_or_else(|| to_json(&record.key));
        format!(
            "{topic} {} {content}",
            value["op"].as_str().unwrap_or("tombstone")
        )
    };
    records.iter().map(line).collect()
}
