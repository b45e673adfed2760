//! The converters that ship with Kafka Connect. Each can also be used as a header converter.

mod boolean;
mod byte_array;
mod charset;
mod header;
mod json;
mod number;
pub(crate) mod simple_header;
mod string;

pub use boolean::BooleanConverter;
pub use byte_array::ByteArrayConverter;
pub use header::AsHeaderConverter;
pub use json::JsonConverter;
pub use number::{NumberConverter, NumberKind};
pub use simple_header::SimpleHeaderConverter;
pub use string::StringConverter;

use towpath_connect::config_def::Validator;
use towpath_connect::converter::{NewConverter, NewHeaderConverter};
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, Converter, ConverterRole, HeaderConverter, KAFKA_CONNECT_VERSION,
    ParsedConfig, Plugin, PluginFactory, Result,
};

const CONVERTER_TYPE: &str = "converter.type";

/// Returns SimpleHeaderConverter, and every other converter twice: as a converter and as a header converter.
pub fn plugins() -> Vec<Plugin> {
    let mut plugins = Vec::new();
    for class in classes() {
        let plugin = |factory| Plugin {
            class: class.name,
            aliases: &[],
            version: KAFKA_CONNECT_VERSION,
            config_def: class.config_def,
            factory,
        };
        plugins.push(plugin(PluginFactory::Converter(class.converter)));
        plugins.push(plugin(PluginFactory::HeaderConverter(class.header_converter)));
    }
    plugins.push(Plugin {
        class: "org.apache.kafka.connect.storage.SimpleHeaderConverter",
        aliases: &[],
        version: KAFKA_CONNECT_VERSION,
        config_def: simple_header::config_def,
        factory: PluginFactory::HeaderConverter(|config| Ok(Box::new(SimpleHeaderConverter::new(config)?))),
    });
    plugins
}

struct Class {
    name: &'static str,
    config_def: fn() -> ConfigDef,
    converter: NewConverter,
    header_converter: NewHeaderConverter,
}

/// Derives the converter and header converter factories from a constructor that takes a configuration and a role.
macro_rules! class {
    ($name:literal, $config_def:expr, $new:expr) => {
        Class {
            name: $name,
            config_def: $config_def,
            converter: |config, role| boxed($new(config, role)?),
            header_converter: |config| boxed_header($new(config, ConverterRole::Header)?),
        }
    };
}

fn classes() -> Vec<Class> {
    vec![
        class!(
            "org.apache.kafka.connect.json.JsonConverter",
            json::config_def,
            JsonConverter::new
        ),
        class!(
            "org.apache.kafka.connect.storage.StringConverter",
            string::config_def,
            StringConverter::new
        ),
        class!(
            "org.apache.kafka.connect.converters.ByteArrayConverter",
            plain_config_def,
            ByteArrayConverter::new
        ),
        class!(
            "org.apache.kafka.connect.converters.BooleanConverter",
            plain_config_def,
            BooleanConverter::new
        ),
        class!(
            "org.apache.kafka.connect.converters.ShortConverter",
            plain_config_def,
            |config, role| NumberConverter::new(NumberKind::Short, config, role)
        ),
        class!(
            "org.apache.kafka.connect.converters.IntegerConverter",
            plain_config_def,
            |config, role| NumberConverter::new(NumberKind::Integer, config, role)
        ),
        class!(
            "org.apache.kafka.connect.converters.LongConverter",
            plain_config_def,
            |config, role| NumberConverter::new(NumberKind::Long, config, role)
        ),
        class!(
            "org.apache.kafka.connect.converters.FloatConverter",
            plain_config_def,
            |config, role| NumberConverter::new(NumberKind::Float, config, role)
        ),
        class!(
            "org.apache.kafka.connect.converters.DoubleConverter",
            plain_config_def,
            |config, role| NumberConverter::new(NumberKind::Double, config, role)
        ),
    ]
}

fn boxed(converter: impl Converter + 'static) -> Result<Box<dyn Converter>> {
    Ok(Box::new(converter))
}

fn boxed_header(converter: impl Converter + 'static) -> Result<Box<dyn HeaderConverter>> {
    Ok(Box::new(AsHeaderConverter::new(converter)))
}

/// Defines `converter.type`. The worker sets this key; users do not.
fn converter_type() -> ConfigKey {
    ConfigKey::string(CONVERTER_TYPE)
        .low()
        .valid(Validator::OneOf(&["key", "value", "header"]))
        .doc("Whether the converter handles keys, values or headers. The worker sets this automatically.")
}

/// The `ConfigDef` of a converter whose only key is `converter.type`.
fn plain_config_def() -> ConfigDef {
    ConfigDef::new().define(converter_type())
}

/// Parses a converter's configuration, with `converter.type` set from `role`.
fn parse(def: &ConfigDef, config: &ConfigMap, role: ConverterRole) -> Result<ParsedConfig> {
    let mut config = config.clone();
    config.insert(CONVERTER_TYPE, role.name());
    def.parse(&config)
}

#[cfg(test)]
mod tests;
