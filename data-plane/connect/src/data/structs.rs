//! Structs: values with named fields.

use std::sync::Arc;

use crate::data::{Field, SchemaRef, Type, Value, validate};
use crate::error::{ConnectorError, Result};

/// A value with a struct schema. Fields are stored by position: `values[field.index]`.
#[derive(Clone, Debug)]
pub struct Struct {
    schema: SchemaRef,
    values: Vec<Value>,
}

impl Struct {
    /// Creates a struct with every field set to null.
    ///
    /// # Errors
    /// `Data` if `schema` is not a struct schema.
    pub fn new(schema: SchemaRef) -> Result<Self> {
        if schema.kind() != Type::Struct {
            return Err(ConnectorError::data(format!("Not a struct schema: {schema}")));
        }
        let values = vec![Value::Null; schema.fields().len()];
        Ok(Self { schema, values })
    }

    /// Creates a struct from one value per field, in field order. The values are not validated, which makes this the
    /// fast path for a source that built the schema itself.
    ///
    /// # Errors
    /// `Bug` if the number of values differs from the number of fields.
    #[inline]
    pub fn of(schema: SchemaRef, values: Vec<Value>) -> Result<Self> {
        if values.len() != schema.fields().len() {
            return Err(wrong_length(schema.fields().len(), values.len()));
        }
        Ok(Self { schema, values })
    }

    /// The schema of this struct.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// The stored values in field order, without defaults applied.
    pub fn values(&self) -> &[Value] {
        &self.values
    }

    /// Consumes the struct and returns the stored values in field order.
    #[inline]
    pub fn into_values(self) -> Vec<Value> {
        self.values
    }

    /// Returns the value of the field at `index`, or the field's default if the stored value is null.
    ///
    /// # Panics
    /// If `index` is out of range. Take indexes from the struct's own schema.
    pub fn get_at(&self, index: usize) -> &Value {
        let value = &self.values[index];
        match (value, self.schema.fields()[index].schema.default_value()) {
            (Value::Null, Some(default)) => default,
            _ => value,
        }
    }

    /// Returns the value of the named field, or the field's default if the stored value is null.
    ///
    /// # Errors
    /// `Data` if there is no such field.
    pub fn get(&self, name: &str) -> Result<&Value> {
        Ok(self.get_at(self.lookup(name)?.index))
    }

    /// Returns the stored value of the named field, which is null if it was not set.
    ///
    /// # Errors
    /// `Data` if there is no such field.
    pub fn get_without_default(&self, name: &str) -> Result<&Value> {
        Ok(&self.values[self.lookup(name)?.index])
    }

    /// Like [`Struct::get`], but also checks the field's type.
    ///
    /// # Errors
    /// `Data` if there is no such field or it has a different type.
    pub fn get_of_type(&self, name: &str, kind: Type) -> Result<&Value> {
        let field = self.lookup(name)?;
        if field.schema.kind() != kind {
            return Err(ConnectorError::data(format!(
                "Field '{name}' is not of type {kind}"
            )));
        }
        Ok(self.get_at(field.index))
    }

    /// Validates the value against the field's schema and sets the field.
    ///
    /// # Errors
    /// `Data` if there is no such field or the value does not match its schema.
    pub fn put(&mut self, name: &str, value: Value) -> Result<&mut Self> {
        let (index, schema) = {
            let field = self.lookup(name)?;
            (field.index, Arc::clone(&field.schema))
        };
        validate::named(&validate::Place::Field(name), &schema, &value)?;
        self.values[index] = value;
        Ok(self)
    }

    /// Validates every field against its schema.
    ///
    /// # Errors
    /// `Data`, naming the first invalid field.
    pub fn validate(&self) -> Result<()> {
        for field in self.schema.fields() {
            validate::named(
                &validate::Place::Field(&field.name),
                &field.schema,
                &self.values[field.index],
            )?;
        }
        Ok(())
    }

    fn lookup(&self, name: &str) -> Result<&Field> {
        self.schema
            .field(name)
            .ok_or_else(|| ConnectorError::data(format!("{name} is not a valid field name")))
    }
}

#[cold]
fn wrong_length(fields: usize, values: usize) -> ConnectorError {
    ConnectorError::bug(format!("a struct of {fields} fields was given {values} values"))
}

impl PartialEq for Struct {
    fn eq(&self, other: &Self) -> bool {
        crate::Schema::same(&self.schema, &other.schema) && self.values == other.values
    }
}

#[cfg(test)]
mod tests;
