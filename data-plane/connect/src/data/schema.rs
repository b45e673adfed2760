//! Schemas, which describe the structure of values and are shared between records.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use indexmap::IndexMap;

use crate::data::Value;

mod builder;

pub use builder::SchemaBuilder;

/// The largest struct for which comparing field names is faster than hashing the name.
const MAX_LINEAR_SCAN: usize = 8;

/// A schema shared between records. Compare with [`Schema::same`], which checks pointer equality first.
pub type SchemaRef = Arc<Schema>;

/// The type of a value. The names match Kafka Connect's `Schema.Type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "each is named after what it is")]
pub enum Type {
    Int8,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    Boolean,
    String,
    Bytes,
    Array,
    Map,
    Struct,
}

impl Type {
    /// The upper-case name that Kafka Connect uses in messages, for example `INT32`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Int8 => "INT8",
            Self::Int16 => "INT16",
            Self::Int32 => "INT32",
            Self::Int64 => "INT64",
            Self::Float32 => "FLOAT32",
            Self::Float64 => "FLOAT64",
            Self::Boolean => "BOOLEAN",
            Self::String => "STRING",
            Self::Bytes => "BYTES",
            Self::Array => "ARRAY",
            Self::Map => "MAP",
            Self::Struct => "STRUCT",
        }
    }

    /// Whether the type is anything other than an array, map or struct.
    pub fn is_primitive(self) -> bool {
        !matches!(self, Self::Array | Self::Map | Self::Struct)
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A field of a struct schema. Equality includes the index, as in Kafka Connect.
#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    /// The name, which is unique within the struct.
    pub name: Arc<str>,
    /// The zero-based position of the field's value in a [`Struct`](crate::Struct).
    pub index: usize,
    /// The schema of the field's value.
    pub schema: SchemaRef,
}

/// Describes a value: its type, whether it is optional, its default, and the name of its logical type, if any.
///
/// A schema is built with [`SchemaBuilder`] and is then immutable and shared.
// The alignment keeps the fields off the cache line of the reference count, which another thread may change per record.
#[repr(align(64))]
pub struct Schema {
    kind: Type,
    optional: bool,
    default: Option<Value>,
    name: Option<Arc<str>>,
    version: Option<i32>,
    doc: Option<Arc<str>>,
    parameters: IndexMap<Arc<str>, Arc<str>>,
    fields: Vec<Field>,
    index_by_name: HashMap<Arc<str>, usize>,
    key_schema: Option<SchemaRef>,
    value_schema: Option<SchemaRef>,
    /// The parsed `scale` parameter, cached because every decimal value needs it.
    scale: Option<i32>,
    json_fields: OnceLock<Box<[JsonField]>>,
}

/// Field metadata cached for the JSON writer, so that the writer rarely has to load the field's schema. No other code
/// should use this.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct JsonField {
    /// The text `,"name":`, padded.
    pub name: [u8; 32],
    /// The length of that text, or 0 if the name is too long or needs escaping.
    pub name_length: u8,
    /// The field's type, or `None` if the field has one of the logical types.
    pub plain: Option<Type>,
    /// Whether the field is optional and has no default.
    pub keeps_null: bool,
}

impl Schema {
    /// The type of the values.
    pub fn kind(&self) -> Type {
        self.kind
    }

    /// Whether null is a valid value.
    pub fn is_optional(&self) -> bool {
        self.optional
    }

    /// The default value that replaces null, if any.
    pub fn default_value(&self) -> Option<&Value> {
        self.default.as_ref()
    }

    /// The name of a logical type or of a struct, for example `org.apache.kafka.connect.data.Timestamp`.
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// The version assigned by the schema's author.
    pub fn version(&self) -> Option<i32> {
        self.version
    }

    /// The documentation text.
    pub fn doc(&self) -> Option<&str> {
        self.doc.as_deref()
    }

    /// The schema's string parameters, in insertion order.
    pub fn parameters(&self) -> &IndexMap<Arc<str>, Arc<str>> {
        &self.parameters
    }

    /// Looks up a parameter by key.
    pub fn parameter(&self, key: &str) -> Option<&str> {
        self.parameters.get(key).map(AsRef::as_ref)
    }

    /// The parameter `scale`, if it is a number.
    pub(super) fn scale(&self) -> Option<i32> {
        self.scale
    }

    /// The fields of a struct schema in order; empty for other types.
    pub fn fields(&self) -> &[Field] {
        &self.fields
    }

    /// Looks up a field of a struct schema by name.
    pub fn field(&self, name: &str) -> Option<&Field> {
        if self.fields.len() <= MAX_LINEAR_SCAN {
            return self.fields.iter().find(|field| *field.name == *name);
        }
        self.index_by_name.get(name).map(|&index| &self.fields[index])
    }

    /// Returns the cached JSON metadata of each field, which the first call computes with `prepare`. Only for Towpath's
    /// JSON writer.
    #[doc(hidden)]
    #[inline]
    pub fn json_fields(&self, prepare: fn(&Field) -> JsonField) -> &[JsonField] {
        self.json_fields
            .get_or_init(|| self.fields.iter().map(prepare).collect())
    }

    /// The key schema of a map.
    pub fn key_schema(&self) -> Option<&SchemaRef> {
        self.key_schema.as_ref()
    }

    /// The value schema of a map, or the element schema of an array.
    pub fn value_schema(&self) -> Option<&SchemaRef> {
        self.value_schema.as_ref()
    }

    /// Whether two shared schemas are equal. Pointers are compared first, so the common case is cheap.
    pub fn same(a: &SchemaRef, b: &SchemaRef) -> bool {
        Arc::ptr_eq(a, b) || a == b
    }

    /// Like [`Schema::same`], for schemas that may be absent.
    pub fn same_option(a: Option<&SchemaRef>, b: Option<&SchemaRef>) -> bool {
        match (a, b) {
            (Some(a), Some(b)) => Self::same(a, b),
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        }
    }

    /// Returns the shared schema for a required primitive type with no other attributes.
    pub fn required(kind: Type) -> SchemaRef {
        plain(kind, false)
    }

    /// Returns the shared schema for an optional primitive type with no other attributes.
    pub fn optional(kind: Type) -> SchemaRef {
        plain(kind, true)
    }
}

/// Returns the process-wide singleton for a schema without attributes, so that comparisons only compare pointers.
fn plain(kind: Type, optional: bool) -> SchemaRef {
    const KINDS: [Type; 9] = [
        Type::Int8,
        Type::Int16,
        Type::Int32,
        Type::Int64,
        Type::Float32,
        Type::Float64,
        Type::Boolean,
        Type::String,
        Type::Bytes,
    ];
    static PLAIN: OnceLock<Vec<[SchemaRef; 2]>> = OnceLock::new();
    let plain = PLAIN.get_or_init(|| {
        let one = |kind, optional| Arc::new(SchemaBuilder::new(kind).with_optional(optional).into_schema());
        KINDS
            .iter()
            .map(|&kind| [one(kind, false), one(kind, true)])
            .collect()
    });

    match KINDS.iter().position(|&k| k == kind) {
        Some(index) => Arc::clone(&plain[index][usize::from(optional)]),
        None => Arc::new(SchemaBuilder::new(kind).with_optional(optional).into_schema()),
    }
}

impl Schema {
    /// Returns whether the default value is NaN. NaN is not equal to itself, but a schema with a NaN default must still
    /// equal its copy, as in Java.
    fn has_nan_default(&self) -> bool {
        match self.default {
            Some(Value::Float32(number)) => number.is_nan(),
            Some(Value::Float64(number)) => number.is_nan(),
            _ => false,
        }
    }
}

impl PartialEq for Schema {
    fn eq(&self, other: &Self) -> bool {
        self.kind == other.kind
            && self.optional == other.optional
            && self.version == other.version
            && self.name == other.name
            && self.doc == other.doc
            && (self.default == other.default || (self.has_nan_default() && other.has_nan_default()))
            && self.fields == other.fields
            && self.key_schema == other.key_schema
            && self.value_schema == other.value_schema
            && self.parameters == other.parameters
    }
}

#[expect(clippy::missing_fields_in_debug, reason = "the other fields are caches")]
impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Schema")
            .field("kind", &self.kind)
            .field("optional", &self.optional)
            .field("default", &self.default)
            .field("name", &self.name)
            .field("version", &self.version)
            .field("doc", &self.doc)
            .field("parameters", &self.parameters)
            .field("fields", &self.fields)
            .field("index_by_name", &self.index_by_name)
            .field("key_schema", &self.key_schema)
            .field("value_schema", &self.value_schema)
            .finish()
    }
}

impl fmt::Display for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, "Schema{{{name}:{}}}", self.kind),
            None => write!(f, "Schema{{{}}}", self.kind),
        }
    }
}

#[cfg(test)]
mod tests;
