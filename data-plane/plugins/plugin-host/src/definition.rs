//! Converts the plugin host's description of configuration keys to a `ConfigDef`.

use towpath_connect::config_def::{ConfigType, Default};
use towpath_connect::{ConfigDef, ConfigKey, Importance, Width};

use crate::messages::DescribedKey;

/// Builds a plugin's `ConfigDef`. Values are validated in the plugin host process.
pub(crate) fn config_def(keys: Vec<DescribedKey>) -> ConfigDef {
    keys.into_iter()
        .map(key)
        .fold(ConfigDef::new(), ConfigDef::define)
}

fn key(described: DescribedKey) -> ConfigKey {
    let mut key = ConfigKey::new(described.name, kind(&described.kind));
    key.default = match (described.default, described.required) {
        (Some(text), _) => Default::Text(text),
        (None, true) => Default::Required,
        (None, false) => Default::Null,
    };
    key.importance = match described.importance.as_str() {
        "HIGH" => Importance::High,
        "LOW" => Importance::Low,
        _ => Importance::Medium,
    };

    key.documentation = described.documentation.unwrap_or_default();
    key.group = described.group;
    key.order_in_group = described.order.unwrap_or(key.order_in_group);
    key.width = match described.width.as_str() {
        "SHORT" => Width::Short,
        "MEDIUM" => Width::Medium,
        "LONG" => Width::Long,
        _ => Width::None,
    };
    key.display_name = described.display_name.unwrap_or(key.display_name);
    key.dependents = described.dependents;
    key.internal = described.internal;
    key
}

fn kind(name: &str) -> ConfigType {
    match name {
        "BOOLEAN" => ConfigType::Boolean,
        "INT" => ConfigType::Int,
        "SHORT" => ConfigType::Short,
        "LONG" => ConfigType::Long,
        "DOUBLE" => ConfigType::Double,
        "LIST" => ConfigType::List,
        "CLASS" => ConfigType::Class,
        "PASSWORD" => ConfigType::Password,
        _ => ConfigType::String,
    }
}
