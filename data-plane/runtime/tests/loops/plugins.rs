//! A scripted source and sink that record the calls they receive.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::metrics::{SourceMetrics, SourceProgress};
use towpath_connect::source::{RecordEnd, RecordFollower};
use towpath_connect::*;

use crate::converter_lookups::Service;

/// A plugin's scripted behaviour and recorded calls. The `script` configuration key selects it.
#[derive(Debug, Default)]
pub(crate) struct Script {
    state: Mutex<ScriptState>,
}

#[derive(Debug, Default)]
pub(crate) struct ScriptState {
    /// How many numbers the source emits. It resumes after its stored offset.
    pub(crate) numbers: i64,
    /// Errors that the next connector or task starts return.
    pub(crate) start_errors: Vec<ConnectorError>,
    /// Whether `start` hangs forever.
    pub(crate) start_hangs: bool,
    pub(crate) starts: u64,
    pub(crate) poll_errors: Vec<ConnectorError>,
    pub(crate) poll_panics: bool,
    /// If set, the source may be polled ahead, and returns batches of this size instead of ten.
    pub(crate) backlog_batch: Option<i64>,
    /// Whether the poll after the last number fails.
    pub(crate) fails_when_drained: bool,
    pub(crate) transform_threads: HashSet<std::thread::ThreadId>,
    /// The findings of the connector and of its tasks.
    pub(crate) findings: Vec<Finding>,
    /// What the sink finds in `open`.
    pub(crate) open_findings: Vec<Finding>,
    pub(crate) keeps_copy: bool,
    pub(crate) has_kafka_connect_calls: bool,
    pub(crate) accepts_large_batches: bool,
    /// The configuration of the source task that started last.
    pub(crate) source_config: ConfigMap,
    /// The contexts of the tasks that started last, if `keeps_contexts` is set.
    pub(crate) source_context: Option<SourceTaskContext>,
    pub(crate) sink_context: Option<SinkTaskContext>,
    pub(crate) keeps_contexts: bool,
    /// How long each `put` with records takes.
    pub(crate) put_duration: Duration,
    /// Whether the sink keeps its partitions paused.
    pub(crate) pauses: bool,
    pub(crate) open_errors: Vec<ConnectorError>,
    /// Errors that the next `put` calls return.
    pub(crate) put_errors: Vec<ConnectorError>,
    pub(crate) pre_commit_errors: Vec<ConnectorError>,
    /// The offset that the sink seeks to in `open`.
    pub(crate) seek_to: Option<i64>,
    /// The offset that the sink seeks to in the next `put` with records.
    pub(crate) seek_in_put: Option<i64>,
    /// The highest offset that the sink reports as written.
    pub(crate) written_up_to: Option<i64>,
    /// The offsets passed to `SourceTask::commit`.
    pub(crate) durable: Vec<i64>,
    /// The calls that the sink received, or the repairs that the source accepted, in order.
    pub(crate) events: Vec<String>,
    /// The values that `put` accepted.
    pub(crate) taken: Vec<String>,
    pub(crate) polls: u64,
    /// If set, records have no source offset. Instead, `take_offset` returns the last number polled after every poll,
    /// with this many numbers added once the source has no more records.
    pub(crate) passed_over: Option<i64>,
    /// The numbers whose records have a source partition but no offset.
    pub(crate) without_offset: Vec<i64>,
    /// The numbers after which the source commits or aborts its transaction.
    pub(crate) ends_after: Vec<(i64, TransactionEnd)>,
    /// Values that the sink reports as errant instead of accepting.
    pub(crate) refused: Vec<String>,
    /// Values that the sink accepts in `put` but reports as errant in the next `pre_commit`, ignoring the report's
    /// result.
    pub(crate) refused_late: Vec<String>,
    /// A topic to which the sink also writes each accepted value.
    pub(crate) echoes_to: Option<&'static str>,
    /// Values that the converter cannot serialize.
    pub(crate) unwritable: Vec<&'static str>,
    /// The topics for which the converter has serialized a value.
    pub(crate) converted_topics: Vec<String>,
    /// The values that the transform saw, in order.
    pub(crate) transformed: Vec<String>,
    /// Errors that the transform returns, each with the value that triggers it. They are used last to first.
    pub(crate) transform_errors: Vec<(&'static str, ConnectorError)>,
    /// Whether the source commits or aborts its transaction after each batch.
    pub(crate) end_after_batches: Option<TransactionEnd>,
    /// The lookup service that the converter uses.
    pub(crate) service: Service,
    /// Whether the source has a `RecordFollower`.
    pub(crate) follows: bool,
    /// The outcomes reported to the follower, with their record numbers.
    pub(crate) ended: Vec<(u64, RecordEnd)>,
}

impl RecordFollower for Script {
    fn ended(&self, record: u64, end: RecordEnd) {
        self.with(|s| s.ended.push((record, end)));
    }
}

impl Script {
    pub(crate) fn with<R>(&self, f: impl FnOnce(&mut ScriptState) -> R) -> R {
        f(&mut self.state.lock().unwrap())
    }

    async fn start(&self) -> Result<()> {
        let (hangs, error) = self.with(|s| {
            s.starts += 1;
            (s.start_hangs, s.start_errors.pop())
        });
        if hangs {
            std::future::pending::<()>().await;
        }
        error.map_or(Ok(()), Err)
    }
}

static SCRIPTS: OnceLock<Mutex<HashMap<String, Arc<Script>>>> = OnceLock::new();

/// Returns the script with this name, creating it on first use.
pub(crate) fn script(name: &str) -> Arc<Script> {
    let all = SCRIPTS.get_or_init(Mutex::default);
    Arc::clone(all.lock().unwrap().entry(name.to_owned()).or_default())
}

pub(crate) fn plugins() -> Vec<Plugin> {
    let config_def = || {
        ConfigDef::new()
            .define(ConfigKey::boolean(copy::ORDERED).default("false"))
            .define(ConfigKey::string("password").default_null())
    };
    vec![
        Plugin {
            class: "test.NumberSourceConnector",
            aliases: &[],
            version: "1",
            config_def,
            factory: PluginFactory::Source(|| Box::new(NumberSource)),
        },
        Plugin {
            class: "test.JdbcSourceConnector",
            aliases: &[],
            version: "1",
            config_def,
            factory: PluginFactory::Source(|| Box::new(NumberSource)),
        },
        Plugin {
            class: "test.ListSinkConnector",
            aliases: &[],
            version: "1",
            config_def,
            factory: PluginFactory::Sink(|| Box::new(ListSink)),
        },
        Plugin {
            class: "test.ScriptedConverter",
            aliases: &[],
            version: "1",
            config_def,
            factory: PluginFactory::Converter(|config, _role| {
                Ok(Box::new(Scripted(script(config.get("script").unwrap()))))
            }),
        },
        Plugin {
            class: "test.Scripted",
            aliases: &[],
            version: "1",
            config_def,
            factory: PluginFactory::Transform(|config| {
                Ok(Box::new(Scripted(script(config.get("script").unwrap()))))
            }),
        },
    ]
}

/// A converter and transform that fails according to the script.
#[derive(Debug)]
struct Scripted(Arc<Script>);

impl Converter for Scripted {
    fn from_connect(
        &mut self,
        topic: &str,
        _schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<bytes::Bytes>> {
        self.0
            .with(|script| script.converted_topics.push(topic.to_owned()));
        let text = value.as_str().unwrap();
        if self.0.with(|script| script.unwritable.contains(&text)) {
            return Err(ConnectorError::data("no bytes for this"));
        }
        Ok(Some(text.to_owned().into()))
    }

    fn to_connect(&mut self, _topic: &str, _bytes: Option<&bytes::Bytes>) -> Result<SchemaAndValue> {
        Err(ConnectorError::bug("only sources use it"))
    }
}

impl Transform for Scripted {
    fn apply(
        &mut self,
        record: ConnectRecord,
        _origin: transform::RecordOrigin,
    ) -> Result<Option<ConnectRecord>> {
        let value = record.value.as_str().unwrap().to_owned();
        self.0.with(|script| {
            script.transformed.push(value.clone());
            let errors = &mut script.transform_errors;
            match errors.iter().rposition(|(about, _)| *about == value) {
                Some(index) => Err(errors.remove(index).1),
                None => Ok(Some(record)),
            }
        })
    }
}

struct NumberSource;
struct ListSink;

#[async_trait]
impl SourceConnector for NumberSource {
    async fn start(&mut self, context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        let script = script(config.get("name").unwrap());
        context.report_findings(script.with(|s| s.findings.clone()));
        script.start().await
    }
    async fn task_configs(&mut self, _max_tasks: usize) -> Result<Vec<ConfigMap>> {
        Ok(vec![ConfigMap::new()])
    }
    async fn stop(&mut self) {}
    fn new_task(&self) -> Box<dyn SourceTask> {
        Box::new(NumberTask::default())
    }
    fn task_class(&self) -> &'static str {
        "test.NumberTask"
    }
}

#[derive(Default)]
struct NumberTask {
    script: Arc<Script>,
    partition: Arc<OffsetMap>,
    next: i64,
    transactions: Option<TransactionContext>,
    metrics: Option<Arc<dyn SourceMetrics>>,
}

/// Reports the number of polls as the lag.
struct PollsAsLag(Arc<Script>);

impl SourceMetrics for PollsAsLag {
    fn progress(&self) -> SourceProgress {
        SourceProgress {
            lag_bytes: Some(self.0.with(|s| s.polls)),
            ..SourceProgress::default()
        }
    }
}

#[async_trait]
impl SourceTask for NumberTask {
    async fn start(&mut self, context: SourceTaskContext, config: &ConfigMap) -> Result<()> {
        self.script = script(config.get("script").unwrap());
        self.partition = Arc::new(OffsetMap::new().with("source", "numbers"));
        self.metrics = Some(Arc::new(PollsAsLag(Arc::clone(&self.script))));
        self.transactions = context.transactions().cloned();
        self.script.with(|s| s.source_config = config.clone());
        self.script
            .with(|s| s.source_context = s.keeps_contexts.then(|| context.clone()));
        self.next = context
            .offset(&self.partition)
            .await?
            .and_then(|o| o.get_long("n"))
            .map_or(0, |n| n + 1);
        self.script.start().await
    }

    async fn poll(&mut self, max_wait: Duration) -> Result<Vec<SourceRecord>> {
        let (panics, error, numbers) = self.script.with(|s| {
            s.polls += 1;
            (s.poll_panics, s.poll_errors.pop(), s.numbers)
        });
        assert!(!panics, "the script says so");
        if let Some(error) = error {
            return Err(error);
        }
        let (size, fails) = self.script.with(|s| (s.backlog_batch, s.fails_when_drained));
        if fails && self.next >= numbers {
            return Err(ConnectorError::external("the source is gone"));
        }
        if size.is_some_and(|size| self.next / size % 8 == 0) {
            // A backlog would otherwise occupy the runtime's only thread.
            tokio::task::yield_now().await;
        }
        let batch: Vec<SourceRecord> = (self.next..numbers.min(self.next + size.unwrap_or(10)))
            .map(|n| self.record(n))
            .collect();
        self.mark_ends(batch.len());
        self.next += i64::try_from(batch.len()).unwrap();
        if batch.is_empty() {
            tokio::time::sleep(max_wait.min(Duration::from_millis(50))).await;
        }
        Ok(batch)
    }

    fn findings(&self) -> Vec<Finding> {
        self.script.with(|s| s.findings.clone())
    }

    fn take_offset(&mut self) -> Option<(Arc<OffsetMap>, OffsetMap)> {
        let (passed_over, numbers) = self.script.with(|s| (s.passed_over, s.numbers));
        let last = self.next - 1 + passed_over? * i64::from(self.next >= numbers);
        (last >= 0).then(|| (Arc::clone(&self.partition), OffsetMap::new().with("n", last)))
    }

    async fn commit(&mut self, durable: &[(Arc<OffsetMap>, OffsetMap)]) -> Result<()> {
        let offsets = durable.iter().filter_map(|(_, o)| o.get_long("n"));
        self.script.with(|s| s.durable.extend(offsets));
        Ok(())
    }

    fn metrics(&self) -> Option<Arc<dyn SourceMetrics>> {
        self.metrics.clone()
    }

    fn repair(&mut self, repair: verify::Repair) -> Result<()> {
        if repair.table.is_empty() {
            return Err(ConnectorError::config("no such table"));
        }
        self.script
            .with(|s| s.events.push(format!("repair {}", repair.table)));
        Ok(())
    }

    fn can_replay(&self) -> bool {
        true
    }

    fn can_poll_ahead(&self) -> bool {
        self.script.with(|s| s.backlog_batch.is_some())
    }

    fn follower(&self) -> Option<Arc<dyn RecordFollower>> {
        let follows = self.script.with(|s| s.follows);
        follows.then(|| Arc::clone(&self.script) as _)
    }

    async fn stop(&mut self) {}
}

impl NumberTask {
    fn mark_ends(&self, batch: usize) {
        let Some(transactions) = self.transactions.as_ref().filter(|_| batch > 0) else {
            return;
        };
        let (ends, all) = self.script.with(|s| (s.ends_after.clone(), s.end_after_batches));
        for (number, end) in ends {
            let index = usize::try_from(number - self.next)
                .ok()
                .filter(|index| *index < batch);
            index
                .into_iter()
                .for_each(|index| transactions.end_after_record(index, end));
        }
        all.into_iter().for_each(|end| transactions.end_after_batch(end));
    }

    fn record(&self, n: i64) -> SourceRecord {
        let schema = Some(Schema::required(Type::String));
        let has_offset = self.script.with(|s| s.passed_over.is_none());
        SourceRecord {
            record: ConnectRecord::of_value("numbers".into(), schema, Value::string(n.to_string())),
            source_partition: has_offset.then(|| Arc::clone(&self.partition)),
            source_offset: (has_offset && !self.script.with(|s| s.without_offset.contains(&n)))
                .then(|| OffsetMap::new().with("n", n)),
        }
    }
}

#[async_trait]
impl SinkConnector for ListSink {
    async fn start(&mut self, _context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        script(config.get("name").unwrap()).start().await
    }
    async fn task_configs(&mut self, max_tasks: usize) -> Result<Vec<ConfigMap>> {
        Ok(vec![ConfigMap::new(); max_tasks])
    }
    async fn stop(&mut self) {}
    fn new_task(&self) -> Box<dyn SinkTask> {
        Box::new(ListTask::default())
    }
    fn task_class(&self) -> &'static str {
        "test.ListTask"
    }
}

#[derive(Default)]
struct ListTask {
    script: Arc<Script>,
    context: Option<SinkTaskContext>,
    to_report: Vec<RecordReference>,
    paused: Vec<TopicPartition>,
}

impl ListTask {
    fn event(&self, text: String) {
        self.script.with(|s| s.events.push(text));
    }

    fn echo(&self, value: &str) {
        if let Some(topic) = self.script.with(|s| s.echoes_to) {
            self.context.as_ref().unwrap().write(TopicRecord {
                topic: topic.into(),
                key: None,
                value: Some(value.to_owned().into()),
                headers: Vec::new(),
            });
        }
    }

    fn take(&mut self, records: &[SinkRecord], values: Vec<String>) -> Result<()> {
        let refused = self.script.with(|s| s.refused.clone());
        for (record, value) in records.iter().zip(values) {
            if refused.contains(&value) {
                let context = self.context.as_ref().unwrap();
                context.report(&record.reference(), ConnectorError::data("the list is picky"))?;
            } else {
                if self.script.with(|s| s.refused_late.contains(&value)) {
                    self.to_report.push(record.reference());
                }
                self.echo(&value);
                self.script.with(|s| s.taken.push(value));
            }
        }
        Ok(())
    }
}

#[async_trait]
impl SinkTask for ListTask {
    async fn start(&mut self, context: SinkTaskContext, config: &ConfigMap) -> Result<()> {
        self.script = script(config.get("script").unwrap());
        if self.script.with(|s| s.keeps_copy) {
            context.keep_copy();
        }
        if self.script.with(|s| s.accepts_large_batches) {
            context.accept_large_batches();
        }
        self.script
            .with(|s| s.sink_context = s.keeps_contexts.then(|| context.clone()));
        self.context = Some(context);
        self.script.start().await
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.event(format!("open {}", partitions.len()));
        self.script.with(|s| s.open_errors.pop()).map_or(Ok(()), Err)?;
        self.script.with(|s| s.findings.append(&mut s.open_findings));
        if self.script.with(|s| s.pauses) {
            self.paused = partitions.to_vec();
            self.context.as_ref().unwrap().pause(partitions);
        }
        let offset = self.script.with(|script| script.seek_to);
        if let (Some(offset), Some(context)) = (offset, &self.context) {
            let offsets = partitions.iter().map(|partition| (partition.clone(), offset));
            context.seek(&offsets.collect());
            context.use_own_offsets();
        }
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        if !self.paused.is_empty() && !self.script.with(|s| s.pauses) {
            let paused = std::mem::take(&mut self.paused);
            self.context.as_ref().unwrap().resume(&paused);
        }
        if records.is_empty() {
            return Ok(());
        }
        if let Some(offset) = self.script.with(|s| s.seek_in_put.take()) {
            let partition = TopicPartition {
                topic: records[0].original_topic().clone(),
                partition: 0,
            };
            self.context.as_ref().unwrap().seek(&[(partition, offset)].into());
        }
        if let Some(duration) = Some(self.script.with(|s| s.put_duration)).filter(|time| !time.is_zero()) {
            tokio::time::sleep(duration).await;
        }
        let values: Vec<String> = records
            .iter()
            .map(|r| match &r.record.value {
                Value::Bytes(bytes) => format!("{bytes:?}"),
                text => text.as_str().unwrap().to_owned(),
            })
            .collect();
        self.event(format!("put {}", values.join(" ")));
        let has_refused = self
            .script
            .with(|s| values.iter().any(|value| s.refused.contains(value)));
        if has_refused && self.context.as_ref().unwrap().is_large_batch() {
            return Err(ConnectorError::data("the list declines the batch"));
        }
        match self.script.with(|s| s.put_errors.pop()) {
            Some(error) => Err(error),
            None => self.take(records, values),
        }
    }

    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets> {
        let (error, limit) = self.script.with(|s| (s.pre_commit_errors.pop(), s.written_up_to));
        self.event("pre_commit".to_owned());
        for record in self.to_report.drain(..) {
            let context = self.context.as_ref().unwrap();
            let _ignored = context.report_or_fail(&record, ConnectorError::data("the list is picky"));
        }
        if let Some(error) = error {
            return Err(error);
        }
        let limit = limit.unwrap_or(i64::MAX);
        Ok(delivered
            .iter()
            .map(|(partition, offset)| (partition.clone(), (*offset).min(limit)))
            .collect())
    }

    fn findings(&self) -> Vec<Finding> {
        self.script.with(|s| s.findings.clone())
    }

    fn calls(&self) -> sink::SinkCalls {
        if self.script.with(|s| s.has_kafka_connect_calls) {
            sink::SinkCalls::KafkaConnect
        } else {
            sink::SinkCalls::Native
        }
    }

    async fn close(&mut self, partitions: &[TopicPartition]) {
        self.event(format!("close {}", partitions.len()));
    }

    async fn stop(&mut self) {
        self.event("stop".to_owned());
    }
}
