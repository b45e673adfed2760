//! The Protobuf converter. It converts between Connect values and Protobuf messages, stores schemas in a schema
//! registry, and is compatible with Confluent's converter and serializers.

mod calendar;
mod compatible;
mod converter;
mod decimal;
mod field_meta;
mod files;
mod from_schema;
mod input;
mod known;
mod limits;
mod names;
mod null_marker;
mod output;
mod parameters;
mod proto_file;
mod read;
mod read_plan;
mod readers;
mod scalar;
mod settings;
mod value_error;
mod write;
mod write_plan;
mod written;

#[doc(hidden)]
pub use converter::{payload_reader, read_payload};

use towpath_connect::{Plugin, PluginFactory};
use towpath_schema_registry::RegistryConverter;

use converter::ProtobufConverter;

/// The plugins of this crate.
pub fn plugins() -> Vec<Plugin> {
    vec![Plugin {
        class: "io.confluent.connect.protobuf.ProtobufConverter",
        aliases: &[],
        version: env!("CARGO_PKG_VERSION"),
        config_def: settings::config_def,
        factory: PluginFactory::Converter(|config, role| {
            let payloads = ProtobufConverter::new(config, role)?;
            Ok(Box::new(RegistryConverter::new(payloads)))
        }),
    }]
}

#[cfg(test)]
mod tests;
