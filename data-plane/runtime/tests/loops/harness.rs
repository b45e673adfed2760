//! A test harness that runs one worker's connectors and tasks against an in-memory Kafka.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use towpath_config::tenant::Tenant;
use towpath_config::worker_config::{ExactlyOnceSource, OffsetsInKafka, RuntimeSettings};
use towpath_connect::{ConfigMap, ConnectorError, Result, Topic};
use towpath_kafka_api::NewTopic;
use towpath_memory_kafka::{MemoryKafka, MemoryOffsetStore};
use towpath_plugin_catalog::{InstalledPlugins, PluginCatalog};
use towpath_runtime::diagnostics::UnitDiagnostics;
use towpath_runtime::offsets::{KeptOffsets, OffsetCommit, OffsetStore, RetainedOffsets};
use towpath_runtime::pipeline::Plugins;
use towpath_runtime::unit::{
    Environment, FenceOrder, Reports, TaskConfigsReport, UnitReport, UnitSpec, Units,
};
use towpath_types::{ConnectorName, Epoch, Revision, TargetState, UnitId, UnitState};

use crate::plugins::{Script, plugins, script};

/// The timeout for `until`, on Tokio's paused clock. No passing test waits this long.
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Seen {
    pub(crate) reports: Mutex<Vec<UnitReport>>,
    pub(crate) task_configs: Mutex<Vec<TaskConfigsReport>>,
    pub(crate) topics: Mutex<Vec<Topic>>,
}

impl Reports for Seen {
    fn unit(&self, report: UnitReport) {
        self.reports.lock().unwrap().push(report);
    }
    fn task_configs(&self, report: TaskConfigsReport) {
        self.task_configs.lock().unwrap().push(report);
    }
    fn topics(&self, _task: &UnitId, topics: Vec<Topic>) {
        self.topics.lock().unwrap().extend(topics);
    }
}

/// An offset store that can be made unavailable.
#[derive(Default)]
pub(crate) struct FlakyStore {
    pub(crate) inner: MemoryOffsetStore,
    pub(crate) is_down: AtomicBool,
    pub(crate) is_unreadable: AtomicBool,
    pub(crate) notes: Mutex<BTreeMap<String, String>>,
    refuses: AtomicBool,
}

impl FlakyStore {
    /// Rejects commits as if the run had ended.
    pub(crate) fn refuse_commits(&self) {
        self.refuses.store(true, Ordering::SeqCst);
    }
}

#[async_trait]
impl OffsetStore for FlakyStore {
    async fn commit(&self, commit: OffsetCommit) -> Result<()> {
        if self.is_down.load(Ordering::SeqCst) {
            return Err(ConnectorError::retriable("the store is down"));
        }
        if self.refuses.load(Ordering::SeqCst) {
            return Err(ConnectorError::external("this run of it is over"));
        }
        self.inner.commit(commit).await
    }
    async fn read(&self, connector: &str) -> Result<KeptOffsets> {
        if self.is_unreadable.load(Ordering::SeqCst) {
            return Err(ConnectorError::retriable("the store is down"));
        }
        let kept = self.inner.read(connector).await?;
        let notes = self.notes.lock().unwrap().clone();
        Ok(KeptOffsets { notes, ..kept })
    }
}

pub(crate) struct Harness {
    pub(crate) kafka: MemoryKafka,
    pub(crate) store: Arc<FlakyStore>,
    pub(crate) seen: Arc<Seen>,
    pub(crate) units: Units,
    pub(crate) script: Arc<Script>,
    pub(crate) environment: Environment,
    name: &'static str,
    epoch: u64,
    /// The fence order for the next start.
    pub(crate) fence: Option<FenceOrder>,
    /// The tenant for the next start.
    pub(crate) tenant: Option<Arc<Tenant>>,
    /// The retained offsets of the last started run.
    pub(crate) retained: RetainedOffsets,
}

impl Harness {
    /// Creates a harness. `name` identifies both the connector and its script, so it must be unique to the test.
    pub(crate) fn new(name: &'static str) -> Self {
        let kafka = MemoryKafka::new();
        let store = Arc::new(FlakyStore::default());
        let seen = Arc::new(Seen::default());
        let mut all = plugins();
        all.extend([
            crate::backlog::plugin(),
            crate::converter_lookups::plugin(),
            crate::last_poll::plugin(),
        ]);
        all.extend(towpath_builtins::plugins());
        let string = "org.apache.kafka.connect.storage.StringConverter";
        let worker: ConfigMap = [
            ("key.converter", string),
            ("value.converter", string),
            ("header.converter", string),
        ]
        .into_iter()
        .collect();
        let environment = Environment {
            plugins: Plugins {
                set: PluginCatalog::new(InstalledPlugins::of(all)),
                worker: Arc::new(worker),
            },
            clients: Arc::new(kafka.clone()),
            offsets: Arc::clone(&store) as _,
            reports: Arc::clone(&seen) as _,
            resolve: Arc::new(|config| Ok(config.clone().into())),
            settings: RuntimeSettings {
                offset_flush_interval: Duration::from_secs(1),
                ..Default::default()
            },
            offsets_in_kafka: None,
            fences: Arc::default(),
            tenant: None,
            topic_reads: Arc::default(),
            local_log: None,
            limits: Arc::default(),
            diagnostics: Arc::default(),
            requests: Arc::default(),
            traces: None,
        };
        Self {
            kafka,
            store,
            seen,
            units: Units::new(),
            script: script(name),
            environment,
            name,
            epoch: 0,
            fence: None,
            tenant: None,
            retained: RetainedOffsets::default(),
        }
    }

    /// Like `new`, with exactly-once source support enabled.
    pub(crate) fn exactly_once(name: &'static str) -> Self {
        let mut harness = Self::new(name);
        harness.support(ExactlyOnceSource::Enabled);
        harness
    }

    /// Sets `exactly.once.source.support` for later starts.
    pub(crate) fn support(&mut self, support: ExactlyOnceSource) {
        self.environment.offsets_in_kafka = Some(Arc::new(OffsetsInKafka {
            support,
            group_id: "g".to_owned(),
            topic: Some(NewTopic {
                name: "offsets".to_owned(),
                partitions: 1,
                replication_factor: 1,
                configs: ConfigMap::new(),
            }),
        }));
    }

    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the epoch of the last started run.
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    fn start(&mut self, class: &str, extra: &[(&str, &str)]) {
        self.start_unit(self.unit(), class, extra);
    }

    pub(crate) fn start_unit(&mut self, unit: UnitId, class: &str, extra: &[(&str, &str)]) {
        self.epoch += 1;
        let mut config: ConfigMap = [("name", self.name), ("connector.class", class)]
            .into_iter()
            .collect();
        for (key, value) in extra {
            config.insert(*key, *value);
        }
        let spec = UnitSpec {
            unit,
            epoch: Epoch(self.epoch),
            target: TargetState::Running,
            connector_config: config,
            revision: Revision(1),
            task_count: None,
            run: None,
            hold: Default::default(),
            task_config: Some([("script", self.name)].into_iter().collect()),
            fence: self.fence,
            tenant: self.tenant.clone(),
            trace: None,
        };
        self.retained = self.units.start(&self.environment, spec);
    }

    pub(crate) fn start_source(&mut self, extra: &[(&str, &str)]) {
        self.start("test.NumberSourceConnector", extra);
    }

    /// Starts the connector instance without a task.
    pub(crate) fn start_connector(&mut self) {
        self.start_unit(self.connector(), "test.NumberSourceConnector", &[]);
    }

    /// Starts the instance of a sink with at most eight tasks.
    pub(crate) fn start_sink_connector(&mut self) {
        let extra = [("topics", "in"), ("tasks.max", "8")];
        self.start_unit(self.connector(), "test.ListSinkConnector", &extra);
    }

    pub(crate) fn request_tasks(&self, epoch: u64, tasks: u32) -> bool {
        let requests = &self.environment.requests;
        requests.request_tasks(self.connector().connector_name(), Epoch(epoch), tasks)
    }

    pub(crate) fn start_sink(&mut self) {
        self.start_sink_with(&[]);
    }

    pub(crate) fn start_sink_with(&mut self, extra: &[(&str, &str)]) {
        let mut all = vec![("topics", "in")];
        all.extend(extra);
        self.start("test.ListSinkConnector", &all);
    }

    /// Returns the settings that add the scripted transform to a connector.
    pub(crate) fn scripted_transform(&self) -> [(&'static str, &'static str); 3] {
        [
            ("transforms", "t"),
            ("transforms.t.type", "test.Scripted"),
            ("transforms.t.script", self.name),
        ]
    }

    pub(crate) fn unit(&self) -> UnitId {
        UnitId::task(&ConnectorName::new(self.name).unwrap(), 0)
    }

    pub(crate) fn connector(&self) -> UnitId {
        UnitId::Connector(ConnectorName::new(self.name).unwrap())
    }

    /// Ends the unit as a crash would: nothing is committed or closed.
    pub(crate) async fn crash(&mut self) {
        self.units.abort(&self.unit());
        self.units.next_ended().await;
    }

    pub(crate) async fn stop(&mut self) {
        self.units.stop_all(Duration::from_secs(30)).await;
    }

    /// The offset that is stored for the source.
    pub(crate) fn stored(&self) -> Option<i64> {
        self.store
            .inner
            .of(self.name)
            .first()
            .and_then(|(_, offset)| offset.get_long("n"))
    }

    pub(crate) fn last_state(&self) -> Option<UnitState> {
        self.seen
            .reports
            .lock()
            .unwrap()
            .last()
            .map(|report| report.state)
    }

    pub(crate) fn trace(&self) -> String {
        self.seen
            .reports
            .lock()
            .unwrap()
            .iter()
            .filter_map(|report| report.trace.clone())
            .collect()
    }

    /// Whether the current status has a trace.
    pub(crate) fn has_trace(&self) -> bool {
        let reports = self.seen.reports.lock().unwrap();
        reports.last().is_some_and(|report| report.trace.is_some())
    }

    pub(crate) fn diagnostics(&self) -> UnitDiagnostics {
        let name = ConnectorName::new(self.name).unwrap();
        self.environment.diagnostics.for_connector(&name).remove(0)
    }

    /// Returns the produced values as numbers.
    pub(crate) fn produced(&self) -> Vec<i64> {
        let number =
            |value: Option<bytes::Bytes>| std::str::from_utf8(&value.unwrap()).unwrap().parse().unwrap();
        self.kafka.values("numbers").into_iter().map(number).collect()
    }

    /// Returns the values that the sink has accepted, joined with spaces.
    pub(crate) fn taken(&self) -> String {
        self.script.with(|s| s.taken.join(" "))
    }

    pub(crate) fn events(&self) -> Vec<String> {
        self.script.with(|s| s.events.clone())
    }

    pub(crate) async fn until(&self, what: &str, ready: impl Fn(&Self) -> bool) {
        let all = async {
            while !ready(self) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let waited = tokio::time::timeout(WAIT_TIMEOUT, all).await;
        assert!(
            waited.is_ok(),
            "{what} did not come true; state {:?}, trace {}",
            self.last_state(),
            self.trace()
        );
    }
}
