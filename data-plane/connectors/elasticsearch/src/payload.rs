//! Serializes documents as JSON, like JsonConverter with schemas disabled. Unless schemas are ignored, values are adapted
//! to the mapping that is derived from the schema.

use towpath_connect::data::{Schema, Value};
use towpath_connect::{NullDefaults, Result, SchemaBuilder, Struct};
use towpath_connector_kit::change_events::Placeholder;
use towpath_json::{DecimalFormat, Format, MapFormat, Nulls, Text};

/// The format for records whose schema is ignored.
pub(crate) const PLAIN: Format = Format {
    nulls: Nulls::Checked(NullDefaults::Required),
    ..Format::LENIENT
};

/// The format that matches the mapping derived from the schema. Decimals become numbers, dates become epoch
/// milliseconds (as the `date` field type expects), and map entries get named key and value fields so that they can be
/// searched.
pub(crate) const fn mapped(compact_maps: bool) -> Format {
    Format {
        decimals: DecimalFormat::Numeric,
        dates_as_millis: true,
        maps: MapFormat::Entries {
            compact: compact_maps,
        },
        ..PLAIN
    }
}

/// Appends a value. A date is written as epoch milliseconds regardless of `format`.
pub(crate) fn write_time(
    out: &mut Text,
    schema: Option<&Schema>,
    value: &Value,
    format: Format,
) -> Result<()> {
    let format = Format {
        dates_as_millis: true,
        ..format
    };
    format.write(out, schema, value)
}

/// Returns the struct or map without its members that are `placeholder`, or `None` if it has no such member.
pub(crate) fn without_placeholders(value: &Value, placeholder: &Placeholder) -> Result<Option<Value>> {
    let is_kept = |member: &Value| !placeholder.matches(member);
    Ok(match value {
        Value::Struct(row) if !row.values().iter().all(is_kept) => {
            let mut schema = SchemaBuilder::new_struct();
            let mut values = Vec::new();
            for (field, member) in row.schema().fields().iter().zip(row.values()) {
                if is_kept(member) {
                    schema = schema.field(field.name.clone(), field.schema.clone());
                    values.push(member.clone());
                }
            }
            Some(Value::Struct(Struct::of(schema.build()?, values)?))
        }
        Value::Map(row) if !row.iter().all(|(_, member)| is_kept(member)) => {
            let kept = row.iter().filter(|(_, member)| is_kept(member));
            Some(Value::Map(
                kept.map(|(key, member)| (key.clone(), member.clone())).collect(),
            ))
        }
        _ => None,
    })
}

/// Returns the names of the members of a struct or map that are `placeholder`.
pub(crate) fn placeholders<'v>(value: &'v Value, placeholder: &Placeholder) -> Vec<&'v str> {
    let name_if_placeholder = |(name, member)| placeholder.matches(member).then_some(name).flatten();
    match value {
        Value::Struct(row) => {
            let names = row.schema().fields().iter().map(|field| Some(&*field.name));
            names.zip(row.values()).filter_map(name_if_placeholder).collect()
        }
        Value::Map(row) => {
            let members = row.iter().map(|(name, member)| (name.as_str(), member));
            members.filter_map(name_if_placeholder).collect()
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests;
