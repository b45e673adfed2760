//! Decides which nulls become their schema's default.
//!
//! Kafka Connect replaces every null that has a default, so a NULL in a column with `DEFAULT true` arrives as `true`.
//! Towpath does that only if a key asks for it.

use super::{Field, Schema, Struct, Value};
use crate::config_def::ConfigValue;
use crate::{ConfigKey, ParsedConfig};

/// Which nulls a converter, transform or sink replaces with their schema's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NullDefaults {
    /// Those that their schema does not allow. A null in an optional field is a value, and is kept.
    #[default]
    Required,
    /// All of them.
    All,
    /// None of them.
    Never,
}

impl NullDefaults {
    /// Kafka Connect's key, whose `true` means [`Self::All`].
    pub const REPLACE_KEY: &str = "replace.null.with.default";
    /// The key of Confluent's converters, whose `true` means [`Self::Never`].
    pub const IGNORE_KEY: &str = "ignore.default.for.nullables";

    /// Defines [`Self::REPLACE_KEY`].
    pub fn replace_key() -> ConfigKey {
        ConfigKey::boolean(Self::REPLACE_KEY).default_null().doc(
            "Whether a null is replaced with its schema's default value. If unset, only a null in a required field is.",
        )
    }

    /// Defines [`Self::IGNORE_KEY`].
    pub fn ignore_key() -> ConfigKey {
        ConfigKey::boolean(Self::IGNORE_KEY).default_null().doc(
            "Whether a null stays null although its schema has a default value. If unset, a null in an optional field does.",
        )
    }

    /// Reads [`Self::REPLACE_KEY`].
    pub fn from_replace_key(config: &ParsedConfig) -> Self {
        Self::from_key(config, Self::REPLACE_KEY, true)
    }

    /// Reads [`Self::IGNORE_KEY`].
    pub fn from_ignore_key(config: &ParsedConfig) -> Self {
        Self::from_key(config, Self::IGNORE_KEY, false)
    }

    fn from_key(config: &ParsedConfig, key: &str, value_for_all: bool) -> Self {
        match config.value(key) {
            ConfigValue::Null => Self::Required,
            _ if config.boolean(key) == value_for_all => Self::All,
            _ => Self::Never,
        }
    }

    /// Returns the value that replaces a null of this schema, if any.
    #[inline]
    pub fn replacement(self, schema: &Schema) -> Option<&Value> {
        schema.default_value().filter(|_| match self {
            Self::Required => !schema.is_optional() || is_snapshot_marker(schema),
            Self::All => true,
            Self::Never => false,
        })
    }

    /// Returns the value of a struct's field, or its replacement.
    ///
    /// # Panics
    /// If `index` is out of range.
    #[inline]
    pub fn field(self, parent: &Struct, index: usize) -> &Value {
        match &parent.values()[index] {
            null @ Value::Null => self
                .replacement(&parent.schema().fields()[index].schema)
                .unwrap_or(null),
            value => value,
        }
    }

    /// Replaces the nulls among the values of these fields.
    #[inline]
    pub fn replace(self, fields: &[Field], values: &mut [Value]) {
        for (field, value) in fields.iter().zip(values) {
            if value.is_null()
                && let Some(default) = self.replacement(&field.schema)
            {
                value.clone_from(default);
            }
        }
    }
}

/// Whether this is the schema of `source.snapshot` in a change event. Debezium leaves that field unset for a streamed
/// change, and consumers expect its default, `false`.
fn is_snapshot_marker(schema: &Schema) -> bool {
    let is_marker = |allowed: &str| allowed.starts_with("true,") && allowed.contains("last,false");
    schema.name() == Some("io.debezium.data.Enum") && schema.parameter("allowed").is_some_and(is_marker)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigDef, ConfigMap, SchemaBuilder, Type};

    #[test]
    fn null_in_an_optional_field_is_replaced_only_if_a_key_asks_for_it() {
        let text = || SchemaBuilder::new(Type::String).default_value("false".into());
        let choice = |allowed| {
            text()
                .name("io.debezium.data.Enum")
                .parameter("allowed", allowed)
                .optional()
        };
        let schemas = [
            text(),
            text().optional(),
            choice("true,false"),
            choice("true,last,false,incremental"),
        ]
        .map(|schema| schema.build().unwrap());
        let def = ConfigDef::new()
            .define(NullDefaults::replace_key())
            .define(NullDefaults::ignore_key());

        for (replace, ignore, expected) in [
            (None, None, [true, false, false, true]),
            (Some("true"), Some("false"), [true; 4]),
            (Some("false"), Some("true"), [false; 4]),
        ] {
            let keys = [
                (NullDefaults::REPLACE_KEY, replace),
                (NullDefaults::IGNORE_KEY, ignore),
            ];
            let config: ConfigMap = keys
                .into_iter()
                .filter_map(|(key, value)| Some((key, value?)))
                .collect();
            let parsed = def.parse(&config).unwrap();

            for nulls in [
                NullDefaults::from_replace_key(&parsed),
                NullDefaults::from_ignore_key(&parsed),
            ] {
                let replaced = schemas
                    .each_ref()
                    .map(|schema| nulls.replacement(schema).is_some());
                assert_eq!(replaced, expected, "{replace:?}");
            }
        }
    }
}
