//! The schema builder.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use indexmap::IndexMap;

use super::{Field, Schema, SchemaRef, Type};
use crate::data::{Value, logical, validate};
use crate::error::{ConnectorError, Result};

/// Builds a [`Schema`]. Setters consume and return the builder. Errors are deferred until [`SchemaBuilder::build`].
#[derive(Debug)]
pub struct SchemaBuilder {
    schema: Schema,
    /// The names of the set-once attributes that have already been set.
    set: Vec<&'static str>,
    error: Option<String>,
}

impl SchemaBuilder {
    /// Starts a required schema of this type with no other attributes.
    pub fn new(kind: Type) -> Self {
        let schema = Schema {
            kind,
            optional: false,
            default: None,
            name: None,
            version: None,
            doc: None,
            parameters: IndexMap::new(),
            fields: Vec::new(),
            index_by_name: HashMap::new(),
            key_schema: None,
            value_schema: None,
            scale: None,
            json_fields: OnceLock::new(),
        };
        Self {
            schema,
            set: Vec::new(),
            error: None,
        }
    }

    /// Starts a struct schema with no fields.
    pub fn new_struct() -> Self {
        Self::new(Type::Struct)
    }

    /// Starts an array schema with this element schema.
    pub fn array(elements: SchemaRef) -> Self {
        let mut builder = Self::new(Type::Array);
        builder.schema.value_schema = Some(elements);
        builder
    }

    /// Starts a map schema with these key and value schemas.
    pub fn map(keys: SchemaRef, values: SchemaRef) -> Self {
        let mut builder = Self::new(Type::Map);
        builder.schema.key_schema = Some(keys);
        builder.schema.value_schema = Some(values);
        builder
    }

    /// Starts an array or map schema whose element schemas may be unknown, as when SimpleHeaderConverter infers a type.
    pub fn untyped(kind: Type, keys: Option<SchemaRef>, values: Option<SchemaRef>) -> Self {
        let mut builder = Self::new(kind);
        builder.schema.key_schema = keys;
        builder.schema.value_schema = values;
        builder
    }

    /// Copies the name, version, doc and parameters of `schema` to `builder`, like Kafka Connect's `copySchemaBasics`.
    /// Fields, element schemas, optionality and the default are not copied.
    #[doc(alias = "SchemaUtil#copySchemaBasics")]
    pub fn copy_basics(schema: &Schema, mut builder: Self) -> Self {
        builder.schema.name.clone_from(&schema.name);
        builder.schema.version = schema.version;
        builder.schema.doc.clone_from(&schema.doc);
        builder.schema.parameters.clone_from(&schema.parameters);
        builder
    }

    /// Starts from a full copy of `schema`.
    pub fn like(schema: &Schema) -> Self {
        let mut builder = Self::copy_basics(schema, Self::new(schema.kind));
        builder.schema.optional = schema.optional;
        builder.schema.default.clone_from(&schema.default);
        builder.schema.fields.clone_from(&schema.fields);
        builder.schema.index_by_name.clone_from(&schema.index_by_name);
        builder.schema.key_schema.clone_from(&schema.key_schema);
        builder.schema.value_schema.clone_from(&schema.value_schema);
        builder
    }

    /// Makes the schema optional, so that null is a valid value.
    pub fn optional(self) -> Self {
        self.with_optional(true)
    }

    /// Sets whether null is a valid value.
    pub fn with_optional(mut self, optional: bool) -> Self {
        self.schema.optional = optional;
        self
    }

    /// Sets the name of the logical type or struct.
    pub fn name(mut self, name: impl Into<Arc<str>>) -> Self {
        self.set_once("name");
        self.schema.name = Some(name.into());
        self
    }

    /// Sets the version.
    pub fn version(mut self, version: i32) -> Self {
        self.set_once("version");
        self.schema.version = Some(version);
        self
    }

    /// Sets the documentation text.
    pub fn doc(mut self, doc: impl Into<Arc<str>>) -> Self {
        self.set_once("doc");
        self.schema.doc = Some(doc.into());
        self
    }

    /// Adds or replaces a parameter.
    pub fn parameter(mut self, key: impl Into<Arc<str>>, value: impl Into<Arc<str>>) -> Self {
        self.schema.parameters.insert(key.into(), value.into());
        self
    }

    /// Sets the default value that replaces null.
    pub fn default_value(mut self, value: Value) -> Self {
        self.set_once("default");
        self.schema.default = Some(value);
        self
    }

    /// Appends a field to a struct schema.
    pub fn field(mut self, name: impl Into<Arc<str>>, schema: SchemaRef) -> Self {
        let name = name.into();
        let index = self.schema.fields.len();
        if self.schema.kind != Type::Struct {
            self.error
                .get_or_insert(format!("Cannot create fields on type {}", self.schema.kind));
        } else if name.is_empty() {
            self.error.get_or_insert("fieldName cannot be null.".to_owned());
        } else if self
            .schema
            .index_by_name
            .insert(Arc::clone(&name), index)
            .is_some()
        {
            self.error.get_or_insert(format!(
                "Cannot create field because of field name duplication {name}"
            ));
        }
        self.schema.fields.push(Field { name, index, schema });
        self
    }

    fn set_once(&mut self, what: &'static str) {
        if self.set.contains(&what) {
            self.error.get_or_insert(format!(
                "Invalid SchemaBuilder call: {what} has already been set."
            ));
        }
        self.set.push(what);
    }

    /// Builds the schema.
    ///
    /// # Errors
    /// `Data`, with the message of Kafka Connect's `SchemaBuilderException`, if:
    /// - a field name is empty or duplicated,
    /// - a field was added to a schema that is not a struct,
    /// - the name, version, doc or default was set twice, or
    /// - the default does not match the schema.
    pub fn build(mut self) -> Result<SchemaRef> {
        if let Some(error) = self.error {
            return Err(ConnectorError::data(error));
        }
        if self.schema.default.as_ref().is_some_and(Value::is_null) {
            // A null default means no default, and is only allowed for an optional schema.
            self.schema.default = None;
            if !self.schema.optional {
                return Err(ConnectorError::data("Invalid default value"));
            }
        }
        if let Some(default) = &self.schema.default {
            validate::value(&self.schema, default)
                .map_err(|cause| ConnectorError::data("Invalid default value").with_source(cause))?;
        }
        let scale = self.schema.parameter(logical::SCALE);
        self.schema.scale = scale.and_then(|text| text.parse().ok());
        Ok(Arc::new(self.schema))
    }

    /// Builds the schema without validation. Only for hard-coded schemas.
    pub(super) fn into_schema(self) -> Schema {
        self.schema
    }
}
