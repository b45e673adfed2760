//! The environment of a shadow's tasks. Everything through which a task could write to Kafka, to a schema registry or to
//! the control plane is replaced.

mod clients;
mod idle_sink;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use towpath_config::worker_config::RuntimeSettings;
use towpath_connect::{ConfigMap, ConverterRole, OffsetMap, Result};
use towpath_plugin_catalog::{Constructor, InstalledPlugin, InstalledPlugins, PluginCatalog};
use towpath_runtime::offsets::{KeptOffsets, OffsetCommit, OffsetStore};
use towpath_runtime::pipeline::Plugins;
use towpath_runtime::unit::{Environment, Reports};
use towpath_schema_registry::ScratchRegistry;

use self::clients::ShadowClients;
pub(crate) use self::clients::{Channel, Sent};
use self::idle_sink::IdleSink;
use crate::plan::{Plan, Role};

/// How long a converter waits for Kafka Connect to register a new schema. A PostgreSQL source loses its temporary slot
/// if it is not polled for 15 seconds.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a sink reports what it has written, which the comparison of rows waits for.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the plugins of a shadow. Converters register no schema, and a sink without a scratch target writes nothing.
pub(crate) fn plugins(plan: &Plan) -> Plugins {
    let registry = ScratchRegistry::beside_a_writer(REGISTRATION_TIMEOUT.min(plan.lag_timeout));
    let writes = matches!(&plan.role, Role::Sink(sink) if sink.scratch.is_some());
    let isolate = |plugin: &InstalledPlugin| {
        let mut plugin = plugin.clone();
        match plugin.constructor.clone() {
            Constructor::Converter(new) => {
                let registry = registry.clone();
                let new =
                    move |config: &ConfigMap, role: ConverterRole| registry.attach(|| new(config, role));
                plugin.constructor = Constructor::Converter(Arc::new(new));
            }
            Constructor::Sink(_) if !writes => {
                plugin.constructor = Constructor::Sink(Arc::new(|| Box::new(IdleSink)));
                plugin.stage_host = None;
            }
            _ => {}
        }
        plugin
    };

    let Plugins { set, worker } = &plan.environment.plugins;
    Plugins {
        set: PluginCatalog::new(InstalledPlugins::of(
            set.current().list(false).iter().map(isolate),
        )),
        worker: Arc::clone(worker),
    }
}

/// Builds the environment. It names every field, so that a new service of the worker cannot reach a shadow unnoticed.
pub(crate) fn environment(
    plan: &Plan,
    plugins: Plugins,
    channel: Channel,
    reports: Arc<dyn Reports>,
) -> Environment {
    let worker = &plan.environment;
    let offsets = match &plan.role {
        Role::Source(source) => source.offsets.clone().unwrap_or_default(),
        Role::Sink(_) => Vec::new(),
    };
    Environment {
        plugins,
        clients: Arc::new(ShadowClients::new(Arc::clone(&worker.clients), channel)),
        local_log: None,
        offsets: Arc::new(FixedOffsets(offsets)),
        reports,
        resolve: Arc::clone(&worker.resolve),
        settings: RuntimeSettings {
            offset_flush_interval: COMMIT_INTERVAL,
            topic_creation: false,
            tracks_resources: false,
            is_shadow: true,
            ..worker.settings
        },
        offsets_in_kafka: None,
        fences: Arc::default(),
        topic_reads: Arc::default(),
        diagnostics: Arc::default(),
        requests: Arc::default(),
        limits: Arc::clone(&worker.limits),
        traces: None,
        tenant: worker.tenant.clone(),
    }
}

/// The offsets at which a source starts. Commits are discarded.
struct FixedOffsets(Vec<(OffsetMap, OffsetMap)>);

#[async_trait]
impl OffsetStore for FixedOffsets {
    async fn commit(&self, _commit: OffsetCommit) -> Result<()> {
        Ok(())
    }

    async fn read(&self, _connector: &str) -> Result<KeptOffsets> {
        Ok(KeptOffsets {
            offsets: self.0.iter().cloned().collect(),
            ..KeptOffsets::default()
        })
    }
}
