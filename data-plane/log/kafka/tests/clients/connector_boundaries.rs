//! Tests a source task that defines its own transaction boundaries, against a real broker.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use towpath_config::worker_config::{ExactlyOnceSource, OffsetsInKafka, RuntimeSettings};
use towpath_connect::{
    ConfigDef, ConfigMap, ConnectRecord, ConnectorContext, OffsetMap, Plugin, PluginFactory, Result, Schema,
    SourceConnector, SourceRecord, SourceTask, SourceTaskContext, Topic, TransactionContext, TransactionEnd,
    Type, Value,
};
use towpath_kafka_api::{KafkaClients, NewTopic};
use towpath_memory_kafka::MemoryOffsetStore;
use towpath_plugin_catalog::{InstalledPlugins, PluginCatalog};
use towpath_runtime::pipeline::Plugins;
use towpath_runtime::unit::{Environment, Reports, TaskConfigsReport, UnitReport, UnitSpec, Units};
use towpath_types::{ConnectorName, Epoch, Revision, TargetState, UnitId};

use crate::support::{DEADLINE, assigned, clients, kafka, map, numbers, owner, read, topic, topics, unique};

/// Records per batch.
const BATCH: i64 = 10;
/// The total number of records.
const END: i64 = 300;
/// The batch that is aborted (`ABORTED`), and the batch whose transaction is left open (`OPEN`).
const ABORTED: i64 = 7;
const OPEN: i64 = 11;

/// State of `WAITS_AT`: no task has reached the open batch yet.
const NOT_YET: i64 = -1;
/// State of `WAITS_AT`: the restarted task commits the open batch.
const OVER: i64 = -2;

/// The batch before which the task stalls, because the previous batch's transaction was left open.
static WAITS_AT: AtomicI64 = AtomicI64::new(NOT_YET);

/// A source that commits twice per batch: after the fourth record and at the end.
struct Numbers;

#[derive(Default)]
struct NumbersTask {
    topic: String,
    partition: Arc<OffsetMap>,
    next: i64,
    transactions: Option<TransactionContext>,
}

#[async_trait]
impl SourceConnector for Numbers {
    async fn start(&mut self, _context: ConnectorContext, _config: &ConfigMap) -> Result<()> {
        Ok(())
    }
    async fn task_configs(&mut self, _max_tasks: usize) -> Result<Vec<ConfigMap>> {
        Ok(vec![ConfigMap::new()])
    }
    async fn stop(&mut self) {}
    fn new_task(&self) -> Box<dyn SourceTask> {
        Box::new(NumbersTask::default())
    }
    fn task_class(&self) -> &'static str {
        "test.NumbersTask"
    }
}

#[async_trait]
impl SourceTask for NumbersTask {
    async fn start(&mut self, context: SourceTaskContext, config: &ConfigMap) -> Result<()> {
        self.topic = config.get("topic").expect("the test sets it").to_owned();
        self.transactions = context.transactions().cloned();
        let offset = context.offset(&self.partition).await?;
        self.next = offset
            .and_then(|offset| offset.get_long("n"))
            .map_or(0, |n| n + 1);
        Ok(())
    }

    async fn poll(&mut self, max_wait: Duration) -> Result<Vec<SourceRecord>> {
        let transactions = self
            .transactions
            .as_ref()
            .expect("the boundary is the connector's");
        let batch = self.next / BATCH;
        if self.next >= END || WAITS_AT.load(Ordering::SeqCst) == batch {
            tokio::time::sleep(max_wait).await;
            return Ok(Vec::new());
        }
        let until = (batch + 1) * BATCH;
        let records: Vec<_> = (self.next..until).map(|n| self.record(n)).collect();
        if records.len() > 4 {
            transactions.end_after_record(3, TransactionEnd::Commit);
        }
        match batch {
            // Only the first run leaves the transaction open. The restarted task commits it.
            OPEN if WAITS_AT.load(Ordering::SeqCst) == NOT_YET => WAITS_AT.store(OPEN + 1, Ordering::SeqCst),
            ABORTED => transactions.end_after_batch(TransactionEnd::Abort),
            _ => transactions.end_after_batch(TransactionEnd::Commit),
        }
        self.next = until;
        Ok(records)
    }

    async fn stop(&mut self) {}
}

impl NumbersTask {
    fn record(&self, n: i64) -> SourceRecord {
        let schema = Some(Schema::required(Type::String));
        let topic = Topic::from(self.topic.as_str());
        SourceRecord {
            record: ConnectRecord::of_value(topic, schema, Value::string(n.to_string())),
            source_partition: Some(Arc::clone(&self.partition)),
            source_offset: Some(OffsetMap::new().with("n", n)),
        }
    }
}

#[derive(Default)]
pub(crate) struct Seen {
    pub(crate) traces: Mutex<Vec<String>>,
}

impl Reports for Seen {
    fn unit(&self, report: UnitReport) {
        self.traces
            .lock()
            .expect("nobody panics with it")
            .extend(report.trace);
    }
    fn task_configs(&self, _report: TaskConfigsReport) {}
    fn topics(&self, _task: &UnitId, _topics: Vec<Topic>) {}
}

/// Returns a worker environment without an offsets topic, with `factory` installed as the plugin `test.Numbers`.
pub(crate) fn environment(
    factory: PluginFactory,
    clients: Arc<dyn KafkaClients>,
    seen: &Arc<Seen>,
) -> Environment {
    let mut plugins = vec![Plugin {
        class: "test.Numbers",
        aliases: &[],
        version: "1",
        config_def: ConfigDef::new,
        factory,
    }];
    plugins.extend(towpath_builtins::plugins());
    let string = "org.apache.kafka.connect.storage.StringConverter";
    let worker = map(&[
        ("key.converter", string),
        ("value.converter", string),
        ("header.converter", string),
    ]);
    Environment {
        plugins: Plugins {
            set: PluginCatalog::new(InstalledPlugins::of(plugins)),
            worker: Arc::new(worker),
        },
        clients,
        offsets: Arc::new(MemoryOffsetStore::default()),
        reports: Arc::clone(seen) as _,
        resolve: Arc::new(|config| Ok(config.clone().into())),
        settings: RuntimeSettings::default(),
        offsets_in_kafka: None,
        fences: Arc::default(),
        tenant: None,
        topic_reads: Arc::default(),
        local_log: None,
        limits: Arc::default(),
        diagnostics: Arc::default(),
        requests: Arc::default(),
        traces: None,
    }
}

fn exactly_once(offsets: &Topic) -> OffsetsInKafka {
    OffsetsInKafka {
        support: ExactlyOnceSource::Enabled,
        group_id: "boundaries".to_owned(),
        topic: Some(NewTopic {
            name: offsets.to_string(),
            partitions: 1,
            replication_factor: 1,
            configs: ConfigMap::new(),
        }),
    }
}

pub(crate) fn spec(name: &str, topic: &Topic, epoch: u64) -> UnitSpec {
    UnitSpec {
        unit: UnitId::task(&ConnectorName::new(name).expect("a good name"), 0),
        epoch: Epoch(epoch),
        target: TargetState::Running,
        connector_config: map(&[
            ("name", name),
            ("connector.class", "test.Numbers"),
            ("transaction.boundary", "connector"),
        ]),
        revision: Revision(1),
        task_count: None,
        run: None,
        hold: Default::default(),
        task_config: Some(map(&[("topic", topic.as_ref())])),
        fence: None,
        tenant: None,
        trace: None,
    }
}

#[tokio::test]
async fn connector_defined_transactions_stay_atomic_when_the_task_is_killed() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "boundaries", 1).await;
    let name = unique("boundaries");
    let seen = Arc::new(Seen::default());
    let clients: Arc<dyn KafkaClients> =
        Arc::new(clients(&kafka, &[("consumer.isolation.level", "read_committed")]));
    let factory = PluginFactory::Source(|| Box::new(Numbers));
    let mut environment = environment(factory, Arc::clone(&clients), &seen);
    environment.offsets_in_kafka = Some(Arc::new(exactly_once(&unique("boundaries-offsets"))));
    let mut units = Units::new();
    units.start(&environment, spec(&name, &topic, 1));
    let mut consumer = clients
        .consumer(&owner(&name, &[]), &topics(&[&topic]))
        .await
        .unwrap();
    assigned(consumer.as_mut(), &[&topic]).await;
    // The first four records of the aborted batch are committed, and so are those of the open batch.
    let dropped = ABORTED * BATCH + 4..(ABORTED + 1) * BATCH;
    let first: Vec<i64> = (0..OPEN * BATCH + 4).filter(|n| !dropped.contains(n)).collect();
    let committed = tokio::time::timeout(DEADLINE, read(consumer.as_mut(), first.len())).await;
    let as_numbers = |numbers: Vec<u64>| -> Vec<i64> { numbers.into_iter().map(u64::cast_signed).collect() };
    let committed = committed.unwrap_or_else(|_| panic!("{:?}", seen.traces.lock().unwrap()));
    assert_eq!(as_numbers(numbers(&committed)), first);

    let unit = spec(&name, &topic, 1).unit;
    units.abort(&unit);
    units.next_ended().await;
    WAITS_AT.store(OVER, Ordering::SeqCst);
    units.start(&environment, spec(&name, &topic, 2));
    let rest: Vec<i64> = (OPEN * BATCH + 4..END).collect();
    let committed = tokio::time::timeout(DEADLINE, read(consumer.as_mut(), rest.len())).await;
    let committed = committed.unwrap_or_else(|_| panic!("{:?}", seen.traces.lock().unwrap()));
    assert_eq!(as_numbers(numbers(&committed)), rest);
    units.stop_all(DEADLINE).await;
    consumer.close().await;
}
