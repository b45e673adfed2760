//! Runs records through new instances of a connector's transforms and converters, and blocks for their schema lookups.

use std::sync::Arc;

use towpath_config::tenant::{Tenant, TopicAccess};
use towpath_connect::{ConfigMap, ConnectRecord, ConnectorError, ErrorKind, Result, SinkRecord};
use towpath_kafka_api::{ConsumedRecord, OutgoingRecord};
use towpath_plugin_catalog::{Constructor, InstalledPlugin, InstalledPlugins, PluginCatalog};
use towpath_runtime::pipeline::{Failure, Plugins, SinkPipeline, SourcePipeline};
use towpath_verify::{Decoder, Encoder};

use super::caller::Caller;
use super::host::Connector;

const REGISTRY: &str = "the schema registry";

pub(super) struct SourceEncoder {
    pipeline: SourcePipeline,
    tenant: Option<Arc<Tenant>>,
    caller: Caller,
}

pub(super) struct SinkDecoder {
    pipeline: SinkPipeline,
    /// Holds at most one record.
    decoded: Vec<SinkRecord>,
    caller: Caller,
}

impl SourceEncoder {
    pub(super) fn new(source: &Connector) -> Result<Self> {
        let plugins = native_only(&source.environment.plugins);
        let build = || Ok(plugins.source_pipeline(&source.resolved.config)?);
        let mut pipeline = source.caller.call(build)?;
        let tenant = source.environment.tenant.clone();

        if let Some(tenant) = &tenant {
            pipeline.restrict_to(Arc::clone(tenant));
        }
        Ok(Self {
            pipeline,
            tenant,
            caller: source.caller.clone(),
        })
    }
}

impl Encoder for SourceEncoder {
    fn encode(&mut self, record: ConnectRecord) -> Result<Option<OutgoingRecord>> {
        let pipeline = &mut self.pipeline;
        let caller = &self.caller;
        let encoded = caller.call(|| {
            let mut outcome = pipeline.process(record);
            loop {
                let mut failure = match outcome {
                    Ok(encoded) => return Ok(encoded),
                    Err(failure) => failure,
                };
                let Some(reached) = failure.reached.take() else {
                    return Err(to_error(failure));
                };
                let Some(lookup) = pipeline.lookup(&failure) else {
                    return Err(to_error(failure));
                };
                caller.wait(REGISTRY, lookup)?;
                outcome = pipeline.process_again(*reached);
            }
        })?;

        // The pipeline leaves a record empty if the tenant may not write to its topic.
        if let (Some(tenant), Some(record)) = (&self.tenant, &encoded)
            && record.key.is_none()
            && record.value.is_none()
        {
            tenant.check_topic(&record.topic, TopicAccess::Write)?;
        }
        Ok(encoded)
    }
}

impl SinkDecoder {
    pub(super) fn for_sink(sink: &Connector) -> Result<Self> {
        Self::new(
            &native_only(&sink.environment.plugins),
            &sink.resolved.config,
            &sink.caller,
        )
    }

    /// Creates a decoder that reads records with the converters that the source writes them with.
    pub(super) fn for_source(source: &Connector) -> Result<Self> {
        let mut plugins = native_only(&source.environment.plugins);
        plugins.worker = Arc::new(reading_as_written(&plugins.worker));
        Self::new(
            &plugins,
            &reading_as_written(&source.resolved.config),
            &source.caller,
        )
    }

    fn new(plugins: &Plugins, config: &ConfigMap, caller: &Caller) -> Result<Self> {
        Ok(Self {
            pipeline: caller.call(|| Ok(plugins.sink_pipeline(config)?))?,
            decoded: Vec::with_capacity(1),
            caller: caller.clone(),
        })
    }
}

impl Decoder for SinkDecoder {
    fn decode(&mut self, record: &ConsumedRecord) -> Result<Option<SinkRecord>> {
        let pipeline = &mut self.pipeline;
        let decoded = &mut self.decoded;
        let caller = &self.caller;
        caller.call(|| {
            // Repeating the whole pipeline after a lookup is safe. Only converters have lookups, and they run first, so
            // no transform sees the record twice.
            while let Err(failure) = pipeline.process(record, decoded) {
                let Some(lookup) = pipeline.lookup(&failure, std::iter::empty()) else {
                    return Err(to_error(failure));
                };
                caller.wait(REGISTRY, lookup)?;
            }
            Ok(decoded.pop())
        })
    }
}

/// Returns the configuration of a source or a worker without the settings that would change records as they are read.
fn reading_as_written(config: &ConfigMap) -> ConfigMap {
    let mut config = config.clone();
    config.remove("transforms");
    for converter in ["key.converter", "value.converter"] {
        config.insert(format!("{converter}.replace.null.with.default"), "false");
        config.remove(&format!("{converter}.schema.content"));
    }
    config
}

/// Returns the same plugins, except that hosted transforms, predicates and converters cannot be created, even as
/// delegates, and that no JVM is started. They stay listed, so that no native plugin is chosen in their place.
fn native_only(plugins: &Plugins) -> Plugins {
    let disable = |plugin: &InstalledPlugin| {
        let mut plugin = plugin.clone();
        if plugin.is_hosted() {
            plugin.stage_host = None;
            plugin.constructor = match &plugin.constructor {
                Constructor::Converter(_) => Constructor::Converter(Arc::new(|_, _| not_native())),
                Constructor::HeaderConverter(_) => Constructor::HeaderConverter(Arc::new(|_| not_native())),
                Constructor::Transform(_) => Constructor::Transform(Arc::new(|_| not_native())),
                Constructor::Predicate(_) => Constructor::Predicate(Arc::new(|_| not_native())),
                connector @ (Constructor::Source(_) | Constructor::Sink(_)) => connector.clone(),
            };
        }
        plugin
    };
    let installed = plugins.set.current();
    Plugins {
        set: PluginCatalog::new(InstalledPlugins::of(installed.list(false).iter().map(disable))),
        worker: Arc::clone(&plugins.worker),
    }
}

fn not_native<T>() -> Result<T> {
    Err(ConnectorError::config(
        "a verification runs only native transforms, predicates and converters, because a Java or other hosted plugin \
         might write to external systems; use a native plugin instead",
    ))
}

fn to_error(failure: Failure) -> ConnectorError {
    let kind = match failure.error.kind() {
        // Treat both kinds as data errors, because `errors.tolerance` skips both.
        ErrorKind::Data | ErrorKind::External => ErrorKind::Data,
        kind @ (ErrorKind::Retriable | ErrorKind::Config | ErrorKind::Bug) => kind,
    };
    ConnectorError::new(kind, format!("{} cannot process a record", failure.class)).with_source(failure.error)
}
