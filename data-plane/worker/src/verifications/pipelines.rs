//! Runs records through new instances of a connector's transforms and converters, and blocks for their schema lookups.

use std::sync::Arc;

use towpath_config::tenant::{Tenant, TopicAccess};
use towpath_connect::{ConfigMap, ConnectRecord, Result, SinkRecord};
use towpath_kafka_api::{ConsumedRecord, OutgoingRecord};
use towpath_runtime::blocking::Caller;
use towpath_runtime::pipeline::{Plugins, SinkPipeline, SourcePipeline};
use towpath_verify::{Decoder, Encoder};

use super::host::Connector;

const REGISTRY: &str = "the schema registry";
const NOT_NATIVE: &str = "a verification runs only native transforms, predicates and converters, because a Java or other \
                          hosted plugin might write to external systems; use a native plugin instead";

pub(super) struct SourceEncoder {
    pipeline: SourcePipeline,
    tenant: Option<Arc<Tenant>>,
    caller: Caller,
}

pub(super) struct SinkDecoder {
    pipeline: SinkPipeline,
    caller: Caller,
}

impl SourceEncoder {
    pub(super) fn new(source: &Connector) -> Result<Self> {
        let plugins = source.environment.plugins.native_only(NOT_NATIVE);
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
                    return Err(failure.into_error());
                };
                let Some(lookup) = pipeline.lookup(&failure) else {
                    return Err(failure.into_error());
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
            &sink.environment.plugins.native_only(NOT_NATIVE),
            &sink.resolved.config,
            &sink.caller,
        )
    }

    /// Creates a decoder that reads records with the converters that the source writes them with.
    pub(super) fn for_source(source: &Connector) -> Result<Self> {
        let mut plugins = source.environment.plugins.native_only(NOT_NATIVE);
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
            caller: caller.clone(),
        })
    }
}

impl Decoder for SinkDecoder {
    fn decode(&mut self, record: &ConsumedRecord) -> Result<Option<SinkRecord>> {
        self.caller
            .call(|| self.caller.convert(&mut self.pipeline, record))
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
