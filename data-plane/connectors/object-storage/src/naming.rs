//! Object naming. Each name contains the original topic, partition and offset (before transforms) of the object's first
//! record, so objects with different records never get the same name.

mod partitioner;
mod path_format;
mod template;
mod timestamps;

pub(crate) use timestamps::Timestamps;

use std::borrow::Cow;

use object_store::path::Path;
use towpath_connect::{ConfigKey, ConnectRecord, ConnectorError, Result, Schema, SinkRecord, Type, Value};
use towpath_connector_kit::SettingError;

use crate::keys::Flavour;
use crate::settings::Values;
use partitioner::Partitioner;
use template::Template;

/// The maximum name length without offset and extension. The stores allow 1,024 bytes in total.
const MAX_NAME_BYTES: usize = 960;
/// The maximum path segment length on MinIO and other file-backed servers. The cloud providers have no such limit.
const MAX_SEGMENT_BYTES: usize = 255;

pub(crate) struct Naming {
    scheme: Scheme,
    max_segment_bytes: usize,
}

enum Scheme {
    Confluent(Partitioner),
    Aiven(Template),
}

/// An object name, stored as the text before and after its first offset.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    before: String,
    digits: usize,
    after: String,
}

pub(crate) fn keys(flavour: Flavour) -> Vec<ConfigKey> {
    flavour.pick(partitioner::keys(), template::keys())
}

impl Naming {
    pub(crate) fn read(values: &Values<'_>) -> Result<Self, SettingError> {
        let scheme = if values.flavour == Flavour::Aiven {
            Scheme::Aiven(Template::read(values)?)
        } else {
            Scheme::Confluent(Partitioner::read(values)?)
        };
        let max_segment_bytes = if crate::bucket::is_third_party(values) {
            MAX_SEGMENT_BYTES
        } else {
            MAX_NAME_BYTES
        };
        Ok(Self {
            scheme,
            max_segment_bytes,
        })
    }

    /// The timestamp extractor, if the partitioner is time-based.
    pub(crate) fn timestamps(&self) -> Option<&Timestamps> {
        match &self.scheme {
            Scheme::Confluent(partitioner) => partitioner.timestamps(),
            Scheme::Aiven(_) => None,
        }
    }

    /// Returns the name of the record's object, and the timestamp that time-based rotation uses for the record.
    pub(crate) fn place(&mut self, record: &SinkRecord, now: i64) -> Result<(Name, i64)> {
        match &mut self.scheme {
            Scheme::Confluent(partitioner) => partitioner.place(record, now),
            Scheme::Aiven(template) => Ok((template.name(record, now)?, now)),
        }
    }

    /// Rejects a name that the store would refuse, so that one record fails instead of the whole upload.
    pub(crate) fn check(&self, name: &Name) -> Result<()> {
        let path = name.path(0, 0, "")?;
        let too_long = |what: &str, limit: usize| {
            Err(ConnectorError::data(format!(
                "{what} of the record's object is over {limit} bytes long; partition by shorter values"
            )))
        };
        if path.as_ref().len() > MAX_NAME_BYTES {
            return too_long("the name", MAX_NAME_BYTES);
        }
        if path
            .parts()
            .any(|part| part.as_ref().len() > self.max_segment_bytes)
        {
            return too_long("a directory or the file name", self.max_segment_bytes);
        }
        Ok(())
    }
}

impl Name {
    /// Inserts `suffix` after the offset.
    pub(crate) fn add_suffix(&mut self, suffix: &str) {
        self.after.insert_str(0, suffix);
    }

    pub(crate) fn path(&self, offset: i64, copy: usize, extension: &str) -> Result<Path> {
        let Self {
            before,
            digits,
            after,
        } = self;
        let copy = if copy == 0 {
            String::new()
        } else {
            format!("_{copy}")
        };
        Path::parse(format!("{before}{offset:0digits$}{copy}{after}{extension}"))
            .map_err(|_| ConnectorError::data(format!("the name of the record's object {NOT_IN_NAMES}")))
    }
}

const NOT_IN_NAMES: &str = "must not have control characters, `//`, or `.` or `..` as a directory";

/// Checks text from the configuration that becomes part of every name.
pub(crate) fn usable(key: &str, text: &str) -> Result<String, SettingError> {
    Path::parse(text)
        .map(|_| text.to_owned())
        .map_err(|_| SettingError::new(key, NOT_IN_NAMES))
}

/// Percent-encodes record data so that it forms a single path segment. Hive, Spark and DuckDB decode this escaping.
fn escape_path_segment(text: &str) -> Cow<'_, str> {
    let is_special = |c: char| matches!(c, '/' | '\\' | '%') || c.is_ascii_control();
    if !text.contains(is_special) {
        return text.into();
    }
    text.chars()
        .map(|c| {
            if is_special(c) {
                format!("%{:02X}", u32::from(c))
            } else {
                c.to_string()
            }
        })
        .collect()
}

/// Finds a field by its exact name, or else by treating `name` as a dotted path to a nested field.
fn field<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    let child = |value: &'a Value, name: &str| match value {
        Value::Struct(inner) => inner.values().get(inner.schema().field(name)?.index),
        Value::Map(map) => map.get(name),
        Value::Null => Some(value),
        _ => None,
    };
    child(value, name).or_else(|| name.split('.').try_fold(value, child))
}

/// Returns the schemas that `name` may refer to, in the order in which [`field`] tries them.
fn field_schemas<'a>(schema: &'a Schema, name: &str) -> impl Iterator<Item = &'a Schema> + use<'a> {
    fn child<'a>(schema: &'a Schema, name: &str) -> Option<&'a Schema> {
        match schema.kind() {
            Type::Struct => Some(&schema.field(name)?.schema),
            Type::Map => Some(schema.value_schema()?),
            _ => None,
        }
    }

    let declared = [child(schema, name), name.split('.').try_fold(schema, child)];
    declared.into_iter().flatten()
}

/// Builds the error for an unusable field: a configuration error if the schema rules it out, otherwise a data error.
fn field_error(
    record: &ConnectRecord,
    name: &str,
    message: String,
    is_usable: fn(&Schema) -> bool,
) -> ConnectorError {
    let Some(schema) = record.value_schema.as_deref() else {
        return ConnectorError::data(message);
    };

    if field_schemas(schema, name).any(is_usable) {
        ConnectorError::data(message)
    } else if schema.kind().is_primitive() {
        ConnectorError::config(format!(
            "{message}, but the value has no fields; use a `value.converter` that parses it, such as `JsonConverter`"
        ))
    } else {
        ConnectorError::config(format!("{message}, but the value's schema has no such field"))
    }
}

#[cfg(test)]
mod tests {
    use towpath_connect::ConfigMap;

    use super::*;

    #[test]
    fn directory_name_length_is_limited_only_for_non_aws_endpoints() {
        let name = |length| Name {
            before: format!("{}/t", "x".repeat(length)),
            ..Name::default()
        };
        for (endpoint, is_accepted) in [
            ("", true),
            ("s3.eu-west-1.amazonaws.com", true),
            ("minio.invalid", false),
        ] {
            let config = ConfigMap::from_iter([("aws.s3.endpoint", endpoint)]);
            let naming = Naming::read(&Values::parse(Flavour::Aiven, &config).unwrap()).unwrap();
            assert_eq!(naming.check(&name(300)).is_ok(), is_accepted, "{endpoint}");
            assert!(naming.check(&name(1024)).is_err());
        }
    }
}
