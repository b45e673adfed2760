//! Gives a verification the plugins, clients and offsets of its two connectors, each with its own tenant and secrets.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use tokio::runtime::Handle;
use towpath_config::secrets::{Resolved, SecretScope};
use towpath_config::worker_config::keys::SPILL_DIRECTORY;
use towpath_connect::verify::{Repair, RowReader, TargetReader};
use towpath_connect::{ConfigMap, ConnectorError, OffsetMap, Result, TopicPartitionOffsets};
use towpath_copy::verify::Reader;
use towpath_kafka_api::{ClientError, ClientOwner, GroupReader, ReadAs, TopicReader};
use towpath_plugin_catalog::Constructor;
use towpath_runtime::blocking::Caller;
use towpath_runtime::debezium::{format_partition, is_default, version_in_offset};
use towpath_runtime::unit::{Environment, read_from_store};
use towpath_schema_registry::ScratchRegistry;
use towpath_types::RECORD_RATE_LIMIT;
use towpath_types::debezium::DEBEZIUM_VERSION;
use towpath_verify::{CopyReaders, Decoder, Encoder, Host, Origin, Side};

use super::pipelines::{SinkDecoder, SourceEncoder};
use super::topics::SourceTopics;
use super::verification::Verification;

/// One of the two connectors, with its secrets unresolved.
pub(super) struct Participant {
    name: String,
    raw: ConfigMap,
    /// The environment, restricted to the connector's tenant.
    environment: Environment,
}

/// One of the two connectors, with its secrets resolved.
pub(super) struct Connector {
    name: String,
    pub(super) resolved: Resolved,
    pub(super) environment: Environment,
    pub(super) caller: Caller,
}

pub(super) struct WorkerHost {
    verification: Arc<Verification>,
    source: Connector,
    sink: Option<Connector>,
    scratch: ScratchRegistry,
    /// The sink's consumer group, opened on first use.
    group: OnceLock<Box<dyn GroupReader>>,
}

impl Participant {
    pub(super) fn new(name: &str, raw: ConfigMap, environment: Environment) -> Self {
        Self {
            name: name.to_owned(),
            environment: environment.for_connector(&raw),
            raw,
        }
    }

    pub(super) fn scope(&self) -> SecretScope {
        SecretScope::connector(&self.name).with_tenant(self.environment.tenant.as_ref())
    }

    fn resolve(self, verification: &Verification, runtime: &Handle) -> Result<Connector> {
        let caller = Caller {
            scope: self.scope(),
            runtime: runtime.clone(),
            cancellation: verification.progress.cancellation().clone(),
        };
        let resolved = caller
            .call(|| self.environment.resolved(&self.raw))
            .map_err(|cause| {
                let message = format!("the configuration of connector \"{}\" cannot be used", self.name);
                ConnectorError::new(cause.kind(), message).with_source(cause)
            })?;
        Ok(Connector {
            name: self.name,
            resolved,
            environment: self.environment,
            caller,
        })
    }
}

impl Connector {
    fn owner(&self, prefix: &str) -> ClientOwner {
        ClientOwner {
            connector: self.name.as_str().into(),
            task: 0,
            overrides: self.resolved.config.with_prefix(prefix),
        }
    }

    /// Opens the connector's reader, which `select` must accept.
    fn copy_reader<R>(&self, select: fn(Reader) -> Option<R>) -> Result<R> {
        let caller = &self.caller;
        let config = &self.resolved.config;
        let reader = caller.call(|| match self.native_constructor()? {
            Some(Constructor::Source(new)) => {
                caller.wait("the source's database", Reader::open(new().copy(), config))
            }
            Some(Constructor::Sink(new)) => {
                caller.wait("the sink's target", Reader::open(new().copy(), config))
            }
            _ => Ok(None),
        })?;

        reader.and_then(select).ok_or_else(|| {
            ConnectorError::config(format!(
                "connector \"{}\" cannot be verified, because its plugin cannot read an ordered copy",
                self.name
            ))
        })
    }

    /// Returns the plugin's constructor, or `None` for a hosted plugin, which has no reader.
    fn native_constructor(&self) -> Result<Option<Constructor>> {
        let plugin = self.environment.plugins.set.connector(&self.resolved.config)?;
        Ok((!plugin.is_hosted()).then_some(plugin.constructor))
    }
}

impl WorkerHost {
    /// Resolves the secrets, which may block.
    pub(super) fn new(
        verification: &Arc<Verification>,
        runtime: &Handle,
        source: Participant,
        sink: Option<Participant>,
    ) -> Result<Self> {
        let mut host = Self {
            verification: Arc::clone(verification),
            source: source.resolve(verification, runtime)?,
            sink: sink.map(|sink| sink.resolve(verification, runtime)).transpose()?,
            scratch: ScratchRegistry::default(),
            group: OnceLock::new(),
        };
        // Apply the record format stored in the source's offsets, because rows must be converted as the task converts
        // them.
        if let Some(partition) = format_partition(&host.source.environment, &host.source.resolved.config)
            && let Some(offset) = host.source_offset(&partition)?
            && let Some(version) = version_in_offset(&offset).filter(|version| !is_default(version))
        {
            host.source.resolved.config.insert(DEBEZIUM_VERSION, version);
        }
        Ok(host)
    }

    pub(super) fn source_rate_limit(&self) -> Option<u64> {
        let limit = self.source.resolved.config.get(RECORD_RATE_LIMIT)?;
        limit.trim().parse().ok().filter(|limit| *limit > 0)
    }

    fn sink(&self) -> Result<&Connector> {
        let sink = self.sink.as_ref();
        sink.ok_or_else(|| ConnectorError::bug("the verification has no sink"))
    }

    fn group(&self) -> Result<&dyn GroupReader> {
        if let Some(group) = self.group.get() {
            return Ok(&**group);
        }

        let sink = self.sink()?;
        let group = sink.caller.call(|| {
            let environment = &sink.environment;
            let owner = sink.owner("consumer.override.");
            let subscription = environment.subscription(&sink.resolved.config)?;
            environment
                .clients
                .group_reader(&owner, &subscription)
                .map_err(from_kafka)
        })?;

        Ok(&**self.group.get_or_init(|| group))
    }
}

impl Host for WorkerHost {
    fn runtime(&self) -> &Handle {
        &self.source.caller.runtime
    }

    fn scope(&self, side: Side) -> SecretScope {
        let sink = self.sink.as_ref().filter(|_| side == Side::Sink);
        sink.unwrap_or(&self.source).caller.scope.clone()
    }

    fn config(&self, side: Side) -> ConfigMap {
        let connector = match side {
            Side::Source => Some(&self.source),
            Side::Sink => self.sink.as_ref(),
        };
        connector.map_or_else(ConfigMap::new, |connector| connector.resolved.config.clone())
    }

    fn spill_directory(&self) -> PathBuf {
        let directory = self.source.environment.plugins.worker.get(SPILL_DIRECTORY);
        let directory = directory.map(str::trim).filter(|directory| !directory.is_empty());
        directory.map_or_else(std::env::temp_dir, PathBuf::from)
    }

    fn is_under_memory_pressure(&self) -> bool {
        self.source.environment.limits.memory.is_under_pressure()
    }

    fn copy_readers(&self) -> Result<Option<CopyReaders>> {
        if !self.source.resolved.config.is_ordered_copy() {
            return Ok(None);
        }
        Ok(Some(CopyReaders {
            source: self.source.copy_reader(Reader::into_source)?,
            target: self.sink()?.copy_reader(Reader::into_target)?,
        }))
    }

    fn row_reader(&self) -> Result<Box<dyn RowReader>> {
        let source = &self.source;
        let reader = source.caller.call(|| {
            let Some(Constructor::Source(new)) = source.native_constructor()? else {
                return Ok(None);
            };
            let connector = new();
            source.caller.wait(
                "the source's database",
                connector.row_reader(&source.resolved.config),
            )
        })?;
        reader.ok_or_else(|| {
            ConnectorError::config(format!(
                "connector \"{}\" cannot be verified, because its plugin cannot read the current rows of its tables; \
                 name a native CDC source for PostgreSQL, MySQL or MariaDB",
                source.name
            ))
        })
    }

    fn target_reader(&self) -> Result<Option<Box<dyn TargetReader>>> {
        let Some(sink) = &self.sink else { return Ok(None) };
        sink.caller.call(|| {
            let Some(Constructor::Sink(new)) = sink.native_constructor()? else {
                return Ok(None);
            };
            let connector = new();
            sink.caller.wait(
                "the sink's target",
                connector.target_reader(&sink.resolved.config),
            )
        })
    }

    fn topic_reader(&self) -> Result<Box<dyn TopicReader>> {
        let source = &self.source;
        let environment = &self.source.environment;
        let owner = source.owner("producer.override.");
        let open = || {
            environment
                .clients
                .reader(&owner, ReadAs::Verifier)
                .map_err(from_kafka)
        };

        Ok(Box::new(SourceTopics {
            reader: source.caller.call(open)?,
            environment: environment.clone(),
            verification: Arc::clone(&self.verification),
        }))
    }

    fn encoder(&self) -> Result<Box<dyn Encoder>> {
        Ok(Box::new(
            self.scratch.attach(|| SourceEncoder::new(&self.source))?,
        ))
    }

    fn decoder(&self, side: Side, origin: Origin) -> Result<Box<dyn Decoder>> {
        let create = || match side {
            Side::Source => SinkDecoder::for_source(&self.source),
            Side::Sink => SinkDecoder::for_sink(self.sink()?),
        };
        Ok(Box::new(match origin {
            Origin::Encoder => self.scratch.attach(create)?,
            Origin::Topic => create()?,
        }))
    }

    fn sink_reads(&self, topic: &str) -> Result<bool> {
        Ok(self.sink.is_some() && self.group()?.subscribes_to(topic))
    }

    /// Reads the source's offset from the control plane. For an exactly-once source, that is a copy of the offset in
    /// Kafka. The copy is never ahead, and each requested commit updates it. Reading the offsets topic instead would
    /// wait for all open transactions.
    fn source_offset(&self, partition: &OffsetMap) -> Result<Option<OffsetMap>> {
        let source = &self.source;
        let read = read_from_store(&source.environment, &source.name);
        let kept = source
            .caller
            .call(|| source.caller.wait("the control plane", read))?;
        Ok(kept.get(partition).cloned())
    }

    fn sink_offsets(&self) -> Result<TopicPartitionOffsets> {
        let group = self.group()?;
        self.sink()?.caller.call(|| group.committed().map_err(from_kafka))
    }

    fn request_commit(&self, side: Side) {
        self.verification.request_commit(side);
    }

    fn repair(&self, repair: Repair) -> Result<()> {
        let caller = &self.source.caller;
        caller.call(|| caller.wait("the source task", self.verification.repair(repair)))
    }
}

fn from_kafka(error: ClientError) -> ConnectorError {
    match error {
        ClientError::Retriable(what) => ConnectorError::retriable(what),
        other => ConnectorError::external(other.to_string()),
    }
}
