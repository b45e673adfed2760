//! BinaryDataConverter: writes binary values, such as outbox payloads, unchanged. A delegate converter writes all
//! others, such as heartbeats.

use bytes::Bytes;
use towpath_builtins::converters::AsHeaderConverter;
use towpath_connect::converter::NewDelegate;
use towpath_connect::{
    ConfigDef, ConfigMap, ConnectorError, Converter, ConverterRole, Lookup, Plugin, PluginFactory, RawHeader,
    Result, Schema, SchemaAndValue, SchemaRef, Type, Value,
};
use towpath_connector_kit::key::optional;

const DELEGATE: &str = "delegate.converter.type";

#[derive(Debug)]
struct BinaryDataConverter {
    role: ConverterRole,
    config: ConfigMap,
    delegate: Option<Box<dyn Converter>>,
    schema: SchemaRef,
}

pub(super) fn plugins() -> [Plugin; 2] {
    let plugin = |factory| Plugin {
        class: "io.debezium.converters.BinaryDataConverter",
        // This name is only an alias, because a separate plugin class would make the short name of Kafka's
        // `ByteArrayConverter` ambiguous.
        aliases: &["io.debezium.converters.ByteArrayConverter"],
        version: env!("CARGO_PKG_VERSION"),
        config_def,
        factory,
    };
    [
        plugin(PluginFactory::Converter(|config, role| {
            Ok(Box::new(BinaryDataConverter::new(config, role)))
        })),
        plugin(PluginFactory::HeaderConverter(|config| {
            let converter = BinaryDataConverter::new(config, ConverterRole::Header);
            Ok(Box::new(AsHeaderConverter::new(converter)))
        })),
    ]
}

fn config_def() -> ConfigDef {
    let delegate = optional(DELEGATE).low().doc(
        "The converter for keys or values that are not binary, such as heartbeats; without it they are errors. \
         Prefix its keys with `delegate.converter.type.`. A header converter has no delegate.",
    );
    ConfigDef::new().define(delegate)
}

impl BinaryDataConverter {
    fn new(config: &ConfigMap, role: ConverterRole) -> Self {
        Self {
            role,
            config: config.clone(),
            delegate: None,
            schema: Schema::optional(Type::Bytes),
        }
    }
}

fn not_binary(role: ConverterRole, topic: &str) -> ConnectorError {
    let name = role.name();
    let advice = match role {
        ConverterRole::Header => "use another `header.converter`".to_owned(),
        ConverterRole::Key | ConverterRole::Value => {
            format!("set `{name}.converter.{DELEGATE}` to a converter such as JsonConverter")
        }
    };
    ConnectorError::data(format!("a {name} for topic \"{topic}\" is not binary; {advice}"))
}

impl Converter for BinaryDataConverter {
    fn from_connect(
        &mut self,
        topic: &str,
        schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        self.from_connect_with_headers(topic, &mut Vec::new(), schema, value)
    }

    fn from_connect_with_headers(
        &mut self,
        topic: &str,
        headers: &mut Vec<RawHeader>,
        schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        let is_binary = schema.is_none_or(|schema| schema.kind() == Type::Bytes);
        match (value, &mut self.delegate) {
            (Value::Bytes(bytes), _) if is_binary => Ok(Some(bytes.clone())),
            (Value::Null, _) if is_binary => Ok(None),
            (_, Some(delegate)) => delegate.from_connect_with_headers(topic, headers, schema, value),
            (_, None) => Err(not_binary(self.role, topic)),
        }
    }

    fn to_connect(&mut self, _topic: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        Ok(SchemaAndValue {
            schema: Some(SchemaRef::clone(&self.schema)),
            value: bytes.cloned().map_or(Value::Null, Value::Bytes),
        })
    }

    fn lookup(&mut self) -> Option<Lookup<'_>> {
        self.delegate.as_mut()?.lookup()
    }

    fn create_delegates(&mut self, new: NewDelegate<'_>) -> Result<()> {
        let Some(class) = self.config.get(DELEGATE) else {
            return Ok(());
        };
        let own = self.config.with_prefix(&format!("{DELEGATE}."));
        let delegate = new(class, &own, self.role).map_err(|cause| {
            let message = format!("cannot create the converter that `{DELEGATE}` names");
            ConnectorError::new(cause.kind(), message).with_source(cause)
        })?;
        self.delegate = Some(delegate);
        Ok(())
    }
}
