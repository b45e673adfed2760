//! Helpers for converter tests. They run conversions with registry lookups, as the runtime does, and register
//! third-party schemas.

use std::sync::Arc;

use bytes::Bytes;
use towpath_connect::{
    ConfigMap, ConnectorError, Converter, ConverterRole, ErrorKind, Plugin, PluginFactory, Result,
    SchemaAndValue, SchemaRef, Value,
};

use crate::registry_serde::{Format, RegistrySerde};
use crate::schema::SchemaText;

/// The keys shared by all of Confluent's converters, plus some of their prefixed forms.
pub const CONFLUENT_KEYS: &str = "schema.registry.url schema.registry.url.randomize max.schemas.per.subject
    normalize.schemas auto.register.schemas propagate.schema.tags use.schema.id use.schema.guid id.compatibility.strict
    use.latest.version use.latest.with.metadata latest.compatibility.strict latest.cache.size latest.cache.ttl.sec
    schema.format schema.reflection execution.environment rule.executors rule.actions rule.service.loader.enable
    rule.metrics.enable validation.rules.execution validation.rules.executor.class validation.rules.fail.fast
    context.name.strategy key.subject.name.strategy key.schema.id.serializer key.schema.id.deserializer
    value.subject.name.strategy value.schema.id.serializer value.schema.id.deserializer basic.auth.credentials.source
    basic.auth.user.info http.connect.timeout.ms http.read.timeout.ms max.retries retries.wait.ms retries.max.wait.ms
    proxy.host proxy.port missing.cache.size missing.id.cache.ttl.sec missing.version.cache.ttl.sec
    missing.schema.cache.ttl.sec url.randomize use.apache.http.client bearer.auth.credentials.source bearer.auth.token
    bearer.auth.issuer.endpoint.url bearer.auth.client.id bearer.auth.client.secret bearer.auth.scope
    bearer.auth.scope.claim.name bearer.auth.sub.claim.name bearer.auth.logical.cluster bearer.auth.identity.pool.id
    bearer.auth.cache.expiry.buffer.seconds bearer.auth.custom.provider.class bearer.auth.uami.endpoint.url
    generalized.sum.type.support ignore.default.for.nullables schemas.cache.config
    schema.registry.basic.auth.credentials.source schema.registry.basic.auth.user.info schema.registry.proxy.host
    schema.registry.bearer.auth.token schema.registry.bearer.auth.scope.claim.name schema.registry.ssl.protocol";

/// Returns a random topic name, so tests do not collide with earlier runs on the same server.
pub fn new_topic(what: &str) -> String {
    format!("{what}-{:08x}", rand::random::<u32>())
}

/// Creates a value converter of this class.
///
/// # Errors
/// `Config` if the class is unknown or the configuration is invalid.
pub fn converter(plugins: &[Plugin], class: &str, config: &[(&str, &str)]) -> Result<Box<dyn Converter>> {
    let config: ConfigMap = config.iter().copied().collect();
    match plugins.iter().find(|plugin| plugin.class == class) {
        Some(Plugin {
            factory: PluginFactory::Converter(new),
            ..
        }) => new(&config, ConverterRole::Value),
        _ => Err(ConnectorError::config(format!("there is no converter {class}"))),
    }
}

/// # Errors
/// Any error from the converter or its registry lookup.
pub async fn write(
    converter: &mut dyn Converter,
    topic: &str,
    schema: Option<&SchemaRef>,
    value: &Value,
) -> Result<Option<Bytes>> {
    loop {
        match converter.from_connect(topic, schema, value) {
            Err(error) if error.kind() == ErrorKind::Retriable => look_up(converter, error).await?,
            outcome => return outcome,
        }
    }
}

/// # Errors
/// Any error from the converter or its registry lookup.
pub async fn read(converter: &mut dyn Converter, topic: &str, bytes: &Bytes) -> Result<SchemaAndValue> {
    loop {
        match converter.to_connect(topic, Some(bytes)) {
            Err(error) if error.kind() == ErrorKind::Retriable => look_up(converter, error).await?,
            outcome => return outcome,
        }
    }
}

async fn look_up(converter: &mut dyn Converter, lacking: ConnectorError) -> Result<()> {
    match converter.lookup() {
        Some(lookup) => lookup.await,
        None => Err(lacking),
    }
}

/// Registers a value schema for `topic` and returns its ID.
///
/// # Errors
/// Fails if the registry rejects the schema.
pub async fn register(url: &str, topic: &str, schema: SchemaText) -> Result<i32> {
    let format = Format {
        schema_type: schema.schema_type,
        record_name: |_| None,
        can_read: |_, _| Ok(()),
    };
    let config = [("schema.registry.url", url)].into_iter().collect();
    let mut serde = RegistrySerde::new(&config, ConverterRole::Value, format)?;
    let schema = Arc::new(schema);
    loop {
        match serde.writer_schema(topic, None, &schema) {
            Ok(known) => return Ok(known.id),
            Err(error) if error.kind() == ErrorKind::Retriable => match serde.lookup() {
                Some(lookup) => lookup.await?,
                None => return Err(error),
            },
            Err(error) => return Err(error),
        }
    }
}
