//! Avro converters that store schemas in a schema registry, compatible with Confluent's and Apicurio's AvroConverter.
//! Apicurio's ExtJsonConverter is here too, because it shares the keys of Apicurio's AvroConverter.

mod anything;
mod apicurio;
mod connect_names;
mod container;
mod converter;
mod default_value;
mod from_connect;
mod input;
mod names;
mod output;
mod read;
mod schema;
mod settings;
mod to_connect;
mod value_error;
mod write;
mod written;

pub use connect_names::UNION;
pub use container::Container;
#[doc(hidden)]
pub use converter::read_payload;

use towpath_connect::{Plugin, PluginFactory};
use towpath_schema_registry::RegistryConverter;

use apicurio::ext_json::{self, ExtJsonConverter};
use converter::AvroConverter;
use settings::Dialect;

/// The plugins of this crate: Confluent's converter, and Apicurio's two with their own keys.
pub fn plugins() -> Vec<Plugin> {
    let plugin = |class, aliases, config_def, factory| Plugin {
        class,
        aliases,
        version: env!("CARGO_PKG_VERSION"),
        config_def,
        factory: PluginFactory::Converter(factory),
    };
    vec![
        plugin(
            "io.confluent.connect.avro.AvroConverter",
            // The short names resolve to Confluent's converter, because most Kafka Connect workers have only that one.
            &["AvroConverter", "Avro"],
            converter::config_def,
            |config, role| {
                let payloads = AvroConverter::new(config, role, Dialect::Confluent)?;
                Ok(Box::new(RegistryConverter::new(payloads)))
            },
        ),
        plugin(
            "io.apicurio.registry.utils.converter.AvroConverter",
            &[],
            apicurio::config_def,
            |config, role| {
                let payloads = apicurio::avro_converter(config, role)?;
                Ok(Box::new(RegistryConverter::new(payloads)))
            },
        ),
        plugin(
            "io.apicurio.registry.utils.converter.ExtJsonConverter",
            &[],
            ext_json::config_def,
            |config, role| Ok(Box::new(ExtJsonConverter::new(config, role)?)),
        ),
    ]
}

#[cfg(test)]
mod tests;
