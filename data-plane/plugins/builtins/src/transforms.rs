//! The single message transforms (SMTs) and predicates that ship with Kafka Connect.

mod cast;
mod drop_headers;
mod extract_field;
mod filter;
mod flatten;
mod header_from;
mod hoist_field;
mod insert_field;
mod insert_header;
mod mask_field;
mod predicates;
mod regex_router;
mod replace_field;
mod schema_cache;
mod set_schema_metadata;
mod side;
mod timestamp_converter;
mod timestamp_router;
mod value_to_key;

pub use regex_router::RegexRouter;
pub use replace_field::ReplaceField;
pub use schema_cache::SchemaCache;
pub use side::{Side, not_a_struct, require_struct};
pub use timestamp_router::{TimestampRouter, week_year_warning};

use towpath_connect::config_def::{ConfigValue, Validator, invalid};
use towpath_connect::transform::NewTransform;
use towpath_connect::{
    ConfigDef, ConnectorError, Field, KAFKA_CONNECT_VERSION, NullDefaults, Plugin, PluginFactory, Result,
    Value,
};

use self::cast::Cast;
use self::drop_headers::DropHeaders;
use self::extract_field::ExtractField;
use self::filter::Filter;
use self::flatten::Flatten;
use self::header_from::HeaderFrom;
use self::hoist_field::HoistField;
use self::insert_field::InsertField;
use self::insert_header::InsertHeader;
use self::mask_field::MaskField;
use self::set_schema_metadata::SetSchemaMetadata;
use self::timestamp_converter::TimestampConverter;
use self::value_to_key::ValueToKey;

/// Defines a transform plugin from its class name (without the package), its config definition, its constructor and,
/// optionally, the side it operates on.
macro_rules! transform {
    ($($class:literal)+, $config_def:expr, $new:expr $(, $side:expr)?) => {
        plugin(
            concat!("org.apache.kafka.connect.transforms.", $($class),+),
            $config_def,
            |config| Ok(Box::new($new($($side,)? config)?)),
        )
    };
}

/// Defines the `$Key` and `$Value` plugins of a transform that operates on either [`Side`] of a record.
macro_rules! sides {
    ($class:literal, $config_def:expr, $new:expr) => {
        [
            transform!($class "$Key", $config_def, $new, Side::Key),
            transform!($class "$Value", $config_def, $new, Side::Value),
        ]
    };
}

/// The plugins of this module.
pub fn plugins() -> Vec<Plugin> {
    let mut plugins = vec![
        transform!("DropHeaders", drop_headers::config_def, DropHeaders::new),
        plugin(
            "org.apache.kafka.connect.transforms.Filter",
            ConfigDef::new,
            |_| Ok(Box::new(Filter)),
        ),
        transform!("InsertHeader", insert_header::config_def, InsertHeader::new),
        transform!("RegexRouter", regex_router::config_def, RegexRouter::new),
        transform!(
            "TimestampRouter",
            timestamp_router::config_def,
            TimestampRouter::new
        ),
        transform!("ValueToKey", value_to_key::config_def, ValueToKey::new),
    ];

    let of_sides = [
        sides!("Cast", cast::config_def, Cast::new),
        sides!("ExtractField", extract_field::config_def, ExtractField::new),
        sides!("Flatten", flatten::config_def, Flatten::new),
        sides!("HeaderFrom", header_from::config_def, HeaderFrom::new),
        sides!("HoistField", hoist_field::config_def, HoistField::new),
        sides!("InsertField", insert_field::config_def, InsertField::new),
        sides!("MaskField", mask_field::config_def, MaskField::new),
        sides!("ReplaceField", replace_field::config_def, ReplaceField::new),
        sides!(
            "SetSchemaMetadata",
            set_schema_metadata::config_def,
            SetSchemaMetadata::new
        ),
        sides!(
            "TimestampConverter",
            timestamp_converter::config_def,
            TimestampConverter::new
        ),
    ];

    plugins.extend(of_sides.into_iter().flatten());
    plugins.extend(predicates::plugins());
    plugins
}

fn plugin(class: &'static str, config_def: fn() -> ConfigDef, new: NewTransform) -> Plugin {
    Plugin {
        class,
        aliases: &[],
        version: KAFKA_CONNECT_VERSION,
        config_def,
        factory: PluginFactory::Transform(new),
    }
}

/// Validates a regular expression. A null value gets the `NullPointerException` message that Kafka Connect gives.
fn regex(key: &str, value: &ConfigValue) -> Result<(), String> {
    if *value == ConfigValue::Null {
        let problem = "Invalid regex: Cannot invoke \"String.isEmpty()\" because \"this.pattern\" is null";
        return Err(invalid(key, value, problem));
    }
    Validator::Regex.check(key, value)
}

/// Prepares values for a new struct with the same fields. Some nulls become their field's default.
///
/// # Errors
/// See [`check_required`].
#[inline]
fn resolve_nulls(fields: &[Field], values: &mut [Value], null_defaults: NullDefaults) -> Result<()> {
    if !have_nulls(values) {
        return Ok(());
    }
    null_defaults.replace(fields, values);
    check_required(fields, values)
}

/// Whether any value is null. Most records have no nulls, so checking this first avoids reading the field schemas.
#[inline]
fn have_nulls(values: &[Value]) -> bool {
    values.iter().any(Value::is_null)
}

/// Checks that no required field is null.
///
/// # Errors
/// `Data` if a required field is null, even if the field has a default.
fn check_required(fields: &[Field], values: &[Value]) -> Result<()> {
    if !have_nulls(values) {
        return Ok(());
    }
    let refused = fields
        .iter()
        .zip(values)
        .find(|(field, value)| value.is_null() && !field.schema.is_optional());
    match refused {
        None => Ok(()),
        Some((field, _)) => Err(ConnectorError::data(format!(
            "Invalid value: null used for required field: \"{}\", schema type: {}",
            field.name,
            field.schema.kind()
        ))),
    }
}

#[cfg(test)]
mod tests;
