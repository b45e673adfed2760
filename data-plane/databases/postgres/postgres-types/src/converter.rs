//! Converts the cells of one column to Connect values.

use bytes::Bytes;
use towpath_cdc::modes::FailureMode;
use towpath_connect::{Schema, SchemaRef, Type, Value};
use towpath_postgres_wire::Cell;

use crate::column::{self, Origin};
use crate::mapping::{Kind, Shape};
use crate::queries::Attribute;
use crate::types::PgType;
use crate::{TypeOptions, ValueError, lossless, parse, placeholder};

/// Converts the cells of one column.
#[derive(Clone, Debug)]
pub struct Converter {
    /// `None` if the type has no mapping.
    kind: Option<Kind>,
    schema: SchemaRef,
    is_required: bool,
    check: Option<Check>,
    unchanged: Option<Value>,
}

/// Which values are errors because parsing would change them.
#[derive(Clone, Copy, Debug)]
enum Check {
    /// Arrays that would lose their dimensions or lower bounds.
    Dimensions,
    /// Every value that the schema cannot hold exactly.
    Lossless,
}

impl Converter {
    pub(crate) fn new(kind: Kind, schema: SchemaRef, is_required: bool, options: &TypeOptions) -> Self {
        let modes = &options.modes;
        let check = match kind {
            _ if modes.keeps_lossy_as_text => Some(Check::Lossless),
            // With `warn` and `skip`, an error would become null, which loses more than flattening does.
            Kind::Array { .. } if modes.on_conversion_failure == FailureMode::Fail => Some(Check::Dimensions),
            _ => None,
        };

        Self {
            unchanged: placeholder::unchanged(&kind, &schema, modes),
            kind: Some(kind),
            schema,
            is_required,
            check,
        }
    }

    pub(crate) fn unmapped() -> Self {
        Self {
            kind: None,
            schema: Schema::optional(Type::String),
            is_required: false,
            check: None,
            unchanged: Some(Value::Null),
        }
    }

    /// Creates the converter of a required column without a connection. `name` is the name that `pg_type` has for a
    /// base type or its array, such as `int4` or `_hstore`. Returns `None` if the type has no mapping.
    pub fn for_type(name: &str, modifier: i32, options: &TypeOptions) -> Option<Self> {
        let attribute = Attribute {
            modifier,
            is_required: true,
            ..Attribute::default()
        };
        let (column, converter) = column::describe(
            &attribute,
            &PgType::from_name(name),
            None,
            Origin::Stream,
            options,
        )
        .ok()?;
        column.schema.map(|_| converter)
    }

    /// The schema that the values are valid for.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Converts a cell. Strings are slices of `buffer` if the cell lies in it. NULL in a required column, which the old
    /// row of an update or delete can have, becomes the column's default or else the type's zero value. A column
    /// without a schema yields null.
    ///
    /// # Errors
    /// If the column's schema cannot represent the value. Converting `Cell::Null` does not fail.
    #[inline]
    pub fn convert(&self, cell: Cell<'_>, buffer: &Bytes) -> Result<Value, ValueError> {
        match (cell, &self.kind) {
            (Cell::Text(text), Some(kind)) => {
                match self.check {
                    Some(Check::Lossless) => lossless::check(kind, text)?,
                    Some(Check::Dimensions) if lossless::loses_dimensions(text) => {
                        return Err(ValueError::LossyDimensions);
                    }
                    Some(Check::Dimensions) | None => {}
                }
                parse::value(kind, &self.schema, text, buffer)
            }
            (Cell::Unchanged, _) => self.unchanged.clone().ok_or(ValueError::NoPlaceholder),
            (Cell::Null, Some(kind)) if self.is_required => match self.schema.default_value() {
                Some(default) => Ok(default.clone()),
                None => placeholder::zero(kind, &self.schema),
            },
            _ => Ok(Value::Null),
        }
    }

    /// The zero value of the column's type, or null if it has none.
    pub fn zero(&self) -> Value {
        let zero = self
            .kind
            .as_ref()
            .map(|kind| placeholder::zero(kind, &self.schema));
        zero.and_then(Result::ok).unwrap_or_default()
    }

    /// Whether the type's values are often large, and nothing can stand in for one that an update did not change.
    pub fn lacks_placeholder(&self) -> bool {
        let is_large = matches!(
            self.kind,
            Some(
                Kind::Array { .. }
                    | Kind::DoubleVector
                    | Kind::FloatVector
                    | Kind::SparseVector
                    | Kind::Geometry
                    | Kind::Geography
                    | Kind::Shape(Shape::Path | Shape::Polygon)
            )
        );
        is_large && self.unchanged.is_none()
    }

    /// Whether the column's type is an enum or a domain over one.
    pub fn is_enum(&self) -> bool {
        matches!(self.kind, Some(Kind::Enum(_)))
    }

    /// Returns false if the cell has an enum label that the column's schema does not list.
    pub fn knows_label(&self, cell: Cell<'_>) -> bool {
        match (cell, &self.kind) {
            (Cell::Text(text), Some(Kind::Enum(labels))) => {
                labels.iter().any(|label| label.as_bytes() == text)
            }
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests;
