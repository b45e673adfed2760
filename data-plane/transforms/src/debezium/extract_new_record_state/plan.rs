//! Describes how change events are unwrapped. Computed once per envelope schema.

use std::sync::Arc;

use towpath_connect::{ConnectorError, Field, Result, Schema, SchemaBuilder, SchemaRef, Struct, Type, Value};

use super::Additions;
use super::reference::Reference;
use crate::debezium::envelope::{AFTER, BEFORE};

/// The name of the field that says whether a row was deleted.
const DELETED: &str = "__deleted";

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) before: Row,
    pub(super) after: Row,
    /// The source of each field that is added to the row, in order.
    pub(super) fields: Vec<FieldPosition>,
    /// The name and schema of each added header, and the position of its value in the envelope.
    pub(super) headers: Vec<(Arc<str>, SchemaRef, FieldPosition)>,
}

/// The `before` or `after` row of an envelope.
#[derive(Debug)]
pub(super) struct Row {
    /// The index of the row's field in the envelope.
    pub(super) index: usize,
    /// The row's schema in the envelope.
    pub(super) stored: SchemaRef,
    /// The row's schema in the output record.
    pub(super) schema: SchemaRef,
}

/// The position of a field in the envelope, or in a struct within it.
#[derive(Clone, Copy, Debug)]
pub(super) enum FieldPosition {
    Envelope(usize),
    Inner { parent: usize, index: usize },
}

impl FieldPosition {
    /// Returns the stored value, or null if the enclosing struct is null.
    pub(super) fn value(self, event: &Struct) -> Value {
        match self {
            Self::Envelope(index) => event.values()[index].clone(),
            Self::Inner { parent, index } => event.values()[parent]
                .as_struct()
                .map_or(Value::Null, |parent| parent.values()[index].clone()),
        }
    }
}

impl Plan {
    pub(super) fn new(envelope: &SchemaRef, additions: &Additions, rewrites: bool) -> Result<Self> {
        let mut added = Vec::new();
        let mut fields = Vec::new();
        for reference in &additions.fields {
            if let Some((position, schema)) = find(envelope, reference)? {
                fields.push(position);
                added.push((&reference.new_name, schema));
            }
        }

        let mut headers = Vec::new();
        for reference in &additions.headers {
            if let Some((position, schema)) = find(envelope, reference)? {
                headers.push((Arc::clone(&reference.new_name), schema, position));
            }
        }

        let row = |name| -> Result<Row> {
            let field = required_field(envelope, name)?;
            let mut builder = SchemaBuilder::copy_basics(&field.schema, SchemaBuilder::new_struct());
            for field in field.schema.fields() {
                builder = builder.field(Arc::clone(&field.name), Arc::clone(&field.schema));
            }
            if rewrites {
                builder = builder.field(DELETED, Schema::optional(Type::String));
            }
            for (name, schema) in &added {
                builder = builder.field(Arc::clone(name), Arc::clone(schema));
            }
            Ok(Row {
                index: field.index,
                stored: Arc::clone(&field.schema),
                schema: builder.build()?,
            })
        };

        Ok(Self {
            before: row(BEFORE)?,
            after: row(AFTER)?,
            fields,
            headers,
        })
    }
}

fn required_field<'s>(envelope: &'s Schema, name: &str) -> Result<&'s Field> {
    envelope
        .field(name)
        .ok_or_else(|| ConnectorError::data(format!("Unknown field: {name}")))
}

/// Returns a field's position and a copy of its schema that is made optional, or `None` if there is no such field. A
/// missing field is not an error, because events from other sources may have it.
fn find(envelope: &Schema, reference: &Reference) -> Result<Option<(FieldPosition, SchemaRef)>> {
    let of_envelope = |name: &str| {
        envelope
            .field(name)
            .map(|field| (FieldPosition::Envelope(field.index), field))
    };
    let found = match &reference.parent {
        None => of_envelope(&reference.field),
        Some(name) => {
            let parent = envelope.field(name).ok_or_else(|| {
                ConnectorError::data(format!(
                    "the change event has no `{name}`, so its field `{}` cannot be added; look at `add.fields` and \
                     `add.headers`",
                    reference.field
                ))
            })?;
            let inner = parent.schema.field(&reference.field).map(|field| {
                let position = FieldPosition::Inner {
                    parent: parent.index,
                    index: field.index,
                };
                (position, field)
            });
            inner.or_else(|| of_envelope(&reference.field))
        }
    };

    found
        .map(|(position, field)| Ok((position, optional(&field.schema)?)))
        .transpose()
}

/// Returns a copy of the schema that is optional and has no default.
fn optional(schema: &Schema) -> Result<SchemaRef> {
    SchemaBuilder::like(schema)
        .optional()
        .default_value(Value::Null)
        .build()
}
